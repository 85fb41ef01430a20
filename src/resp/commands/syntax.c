/* syntax.c converts the syntax in a command's row into the tree of arguments that COMMAND DOCS returns.
 *
 *      value       an argument                     TOKEN       a literal word
 *      [a b]       an optional sequence            (a b)       a required sequence
 *      (a|b c)     a choice of sequences           a...        a repetition
 *
 * For example, "key [NX|XX] (score member)..." is a key, an optional "oneof" of two tokens, and a repeated "block". The
 * only input comes from the rows, so the brackets are known to be balanced. */
#include "resp/commands/syntax.h"

#include "resp/commands/args.h"

typedef struct syntax_span {
    const char *start;
    const char *end;
} syntax_span_t;

typedef struct syntax_argument {
    syntax_span_t token; /* The token precedes the argument, and may be empty. */
    bool is_optional;
    bool is_repeated;
    bool repeats_token;
} syntax_argument_t;

static void reply_sequence(const cake__reply_t *reply, syntax_span_t sequence, syntax_argument_t argument);

static syntax_span_t span_of_syntax(const char *syntax)
{
    return (syntax_span_t){syntax, syntax + strlen(syntax)};
}

static cake_slice_t slice_of_span(syntax_span_t span)
{
    return cake__slice(span.start, (size_t)(span.end - span.start));
}

static bool is_bracket(char letter)
{
    return letter == '[' || letter == '(';
}

static bool is_value(syntax_span_t item)
{
    return *item.start >= 'a' && *item.start <= 'z';
}

/* Removes and returns the text before the first separator that is outside of all brackets. */
static syntax_span_t take_part(syntax_span_t *rest, char separator)
{
    syntax_span_t part = {rest->start, rest->start};
    for (int depth = 0; part.end < rest->end && (depth > 0 || *part.end != separator); part.end++)
        depth += is_bracket(*part.end) - (*part.end == ']' || *part.end == ')');
    rest->start = part.end + (part.end < rest->end);
    return part;
}

static size_t count_parts(syntax_span_t rest, char separator)
{
    size_t count = 0;
    for (; rest.start < rest.end; count++)
        (void)take_part(&rest, separator);
    return count;
}

/* Removes "..." from the end of an item, and returns whether the item had it. */
static bool take_ellipsis(syntax_span_t *item)
{
    const bool is_repeated = item->end[-1] == '.';
    item->end -= is_repeated ? 3 : 0;
    return is_repeated;
}

/* The name of a value decides its type. */
static const char *type_of_value(cake_slice_t name)
{
    static const char *const keys[] = {"key", "other-key", "source", "destination", NULL};
    static const char *const integers[] = {
        "amount", "bit",     "bits",     "client-id", "count",       "cursor",       "db",   "end",
        "index",  "length",  "offset",   "other-db",  "protocol",    "min-idle-ms",  "rank", "seconds",
        "start",  "numkeys", "numlocal", "numfields", "numreplicas", "milliseconds", NULL};
    static const char *const doubles[] = {"height", "increment", "latitude", "longitude", "radius",
                                          "score",  "timeout",   "weight",   "width",     NULL};
    return cake__arg_index(name, keys) >= 0       ? "key"
           : cake__arg_index(name, integers) >= 0 ? "integer"
           : cake__arg_index(name, doubles) >= 0  ? "double"
           : strncmp(name.data, "unix-", 5) == 0  ? "unix-time"
           : cake__arg_is(name, "pattern")        ? "pattern"
                                                  : "string";
}

/* Writes the COMMAND DOCS map of one argument, whose name is the first word of `text`. If the argument has nested
 * arguments, the caller must write that many maps next. */
static void reply_argument(const cake__reply_t *reply, syntax_span_t text, const char *type, syntax_argument_t argument,
                           size_t children)
{
    const char *const flags[] = {argument.is_optional ? "optional" : NULL, argument.is_repeated ? "multiple" : NULL,
                                 argument.repeats_token ? "multiple_token" : NULL};
    const bool has_token = argument.token.start != NULL, has_flags = argument.is_optional || argument.is_repeated;
    text.start += strspn(text.start, "[(");
    cake__reply_map(reply, 2 + (size_t)has_token + has_flags + (children > 0));
    cake__reply_text(reply, "name");
    cake__reply_bulk(reply, cake__slice(text.start, strcspn(text.start, " |.])")));
    cake__reply_pair(reply, "type", type);
    if (has_token) {
        cake__reply_text(reply, "token");
        cake__reply_bulk(reply, slice_of_span(argument.token));
    }
    if (has_flags) {
        cake__reply_text(reply, "flags");
        cake__reply_flags(reply, flags, CAKE_COUNT_OF(flags));
    }
    if (children > 0) {
        cake__reply_text(reply, "arguments");
        cake__reply_array(reply, children);
    }
}

static void reply_item(const cake__reply_t *reply, syntax_span_t item, syntax_argument_t argument)
{
    argument.is_repeated |= take_ellipsis(&item);
    if (!is_bracket(*item.start)) {
        argument.token = is_value(item) ? argument.token : item;
        reply_argument(reply, item, is_value(item) ? type_of_value(slice_of_span(item)) : "pure-token", argument, 0);
        return;
    }
    syntax_span_t choice = {item.start + 1, item.end - 1};
    const size_t alternatives = count_parts(choice, '|');
    argument.is_optional |= *item.start == '[';
    if (alternatives == 1) {
        reply_sequence(reply, choice, argument);
        return;
    }
    reply_argument(reply, choice, "oneof", argument, alternatives);
    while (choice.start < choice.end)
        reply_sequence(reply, take_part(&choice, '|'), (syntax_argument_t){0});
}

static void reply_items(const cake__reply_t *reply, syntax_span_t rest)
{
    while (rest.start < rest.end)
        reply_item(reply, take_part(&rest, ' '), (syntax_argument_t){0});
}

/* A sequence becomes one argument. If the sequence starts with a token, that is the token of the argument. */
static void reply_sequence(const cake__reply_t *reply, syntax_span_t sequence, syntax_argument_t argument)
{
    syntax_span_t rest = sequence;
    if (count_parts(rest, ' ') > 1 && !is_value(rest) && !is_bracket(*rest.start)) {
        argument.token = take_part(&rest, ' ');
        argument.repeats_token = argument.is_repeated;
    }
    const size_t items = count_parts(rest, ' ');
    if (items == 1 && (argument.token.start == NULL || is_value(rest))) {
        reply_item(reply, rest, argument);
        return;
    }
    reply_argument(reply, sequence, "block", argument, items);
    reply_items(reply, rest);
}

void cake__syntax_reply(const cake__reply_t *reply, const char *syntax)
{
    cake__reply_array(reply, count_parts(span_of_syntax(syntax), ' '));
    reply_items(reply, span_of_syntax(syntax));
}
