#include "redis_client/problem.h"

#include <stdarg.h>
#include <stdio.h>

bool problem_set(problem_t *problem, problem_kind_t kind, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    problem->kind = kind;
    vsnprintf(problem->message, sizeof(problem->message), format, list);
    va_end(list);
    return false;
}

bool problem_no_memory(problem_t *problem)
{
    return problem_set(problem, PROBLEM_FATAL, "out of memory");
}

int problem_report(const args_t *args, const problem_t *problem, const char *consequence)
{
    const bool is_down = problem->kind == PROBLEM_SOURCE_DOWN || problem->kind == PROBLEM_NODE_DOWN;
    return fail(args, is_down ? EXIT_UNREACHABLE : EXIT_OTHER, "%s; %s", problem->message, consequence);
}

const char *key_quote(cake_slice_t key, quoted_key_t *out)
{
    const unsigned char *bytes = key.data;
    size_t len = 0, shown = 0;
    out->text[len++] = '"';
    for (; shown < key.len && len + sizeof("\\xff...\"") <= sizeof(out->text); shown++) {
        const unsigned char byte = bytes[shown];
        if (byte >= ' ' && byte <= '~' && byte != '"' && byte != '\\')
            out->text[len++] = (char)byte;
        else
            len += (size_t)snprintf(out->text + len, sizeof(out->text) - len, "\\x%02x", byte);
    }
    snprintf(out->text + len, sizeof(out->text) - len, "%s\"", shown < key.len ? "..." : "");
    return out->text;
}
