/* args.c: flags of subcommands, by getopt_long from each command's table, and from configuration files. */
#include "command.h"

#include "common/output.h"
#include "input/plain.h"

#include <assert.h>
#include <ctype.h>
#include <errno.h>
#include <getopt.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#define CONFIG_FILE_MAX_BYTES (64u << 10)
#define NAME_MAX_BYTES        40u /* No flag has a longer name. */
#define HELP_COLUMNS          100u
#define HELP_FLAG_COLUMNS     30u /* A flag's description starts one space after this column. */

int fail(const args_t *args, int status, const char *format, ...)
{
    static const char no_memory[] = "datacake: out of memory\n";
    text_t line = TEXT_INIT(0); /* whole, however long: it may have what is to be typed again */
    va_list list;
    if (args != NULL && args->message != NULL) {
        va_start(list, format);
        vsnprintf(args->message, ARGS_MESSAGE_MAX, format, list);
        va_end(list);
        return status;
    }
    text_printf(&line, "datacake%s%s: ", args == NULL ? "" : " ", args == NULL ? "" : args->command->name);
    va_start(list, format);
    text_vprintf(&line, format, list);
    va_end(list);
    text_add(&line, "\n");
    output_line(STDERR_FILENO, line.failed ? no_memory : line.data, line.failed ? sizeof(no_memory) - 1 : line.len);
    text_free(&line);
    return status;
}

void end_without_reader(void)
{
    if (errno != EPIPE)
        return;
    signal(SIGPIPE, SIG_DFL);
    raise(SIGPIPE);
}

int args_add(args_t *args, const flag_t *flag, const char *value, unsigned line)
{
    if (args->given_count == ARGS_VALUES_MAX)
        return fail(args, EXIT_USAGE, "too many flags; the limit is %u", ARGS_VALUES_MAX);
    args->given[args->given_count].flag = flag;
    args->given[args->given_count].value = value;
    args->given[args->given_count].line = line;
    args->given_count++;
    return 0;
}

static bool is_repeatable(const command_t *command, const flag_t *flag)
{
    return strstr(flag->help, "Repeatable.") != NULL ||
           (command->tries_several_nodes && strcmp(flag->name, "http") == 0);
}

const flag_t *args_find_repeated(const args_t *args, size_t *position)
{
    for (; *position < args->given_count; ++*position) {
        const flag_t *flag = args->given[*position].flag;
        if (flag->value == NULL || args->given[*position].line != 0 || is_repeatable(args->command, flag))
            continue;
        if (strcmp(args->given[*position].value, args_value(args, flag->name, "")) != 0)
            return args->given[(*position)++].flag;
    }
    return NULL;
}

/* A wrapper often sets a default for these flags, which its caller overrides. They select no data. */
static bool is_overridable(const flag_t *flag)
{
    return strcmp(flag->name, "progress") == 0 || strcmp(flag->name, "timeout") == 0;
}

/* The messages omit the values, which may be secrets. */
static int check_repeats(const args_t *args)
{
    size_t position = 0;
    for (const flag_t *flag;
         !args->command->allows_overrides && (flag = args_find_repeated(args, &position)) != NULL;) {
        if (!is_overridable(flag))
            return fail(args, EXIT_USAGE,
                        "--%s is given with different values, but accepts only one; remove the other values, or run "
                        "the command once for each value",
                        flag->name);
    }
    return 0;
}

static int check_operands(const args_t *args)
{
    const command_t *command = args->command;
    if (args->operand_count >= command->least && args->operand_count <= command->most)
        return 0;
    return fail(args, EXIT_USAGE, "%s; usage: datacake %s%s%s [flags]",
                args->operand_count < command->least ? "too few arguments" : "too many arguments", command->name,
                *command->operands != 0 ? " " : "", command->operands);
}

/* Returns true if the flag names the file of a secret, and the value may be the secret instead of a path. */
static bool may_be_secret(const char *name, const char *value)
{
    const char *dash = strrchr(name, '-'), *noun = dash == NULL ? name : dash + 1;
    bool is_secret = strcmp(noun, "key") == 0 || strcmp(noun, "token") == 0;
    bool is_path = (*value == '/' || *value == '.') && strpbrk(value, "+=") == NULL;
    return is_secret && !is_path && strcmp(value, "-") != 0;
}

/* A leading ~ is rejected, not expanded: an earlier version may have stored data in a directory that is named "~". */
int args_check_paths(const args_t *args)
{
    for (const flag_t *flag = args->command->flags; flag->name != NULL; flag++) {
        bool is_path = flag->value != NULL && (strcmp(flag->value, "FILE") == 0 || strcmp(flag->value, "DIR") == 0);
        const char *value = is_path ? args_value(args, flag->name, NULL) : NULL;
        if (value == NULL)
            continue;
        if (*value == '~' || *value == '$')
            return fail(args, EXIT_USAGE,
                        "the path of --%s begins with %c, which is not expanded; write the full path, or put ./ before "
                        "a name that really begins with %c",
                        flag->name, *value, *value);
        if (may_be_secret(flag->name, value) && access(value, F_OK) != 0)
            return fail(args, EXIT_USAGE,
                        "cannot read the file of --%s: %s; the value must be the path of a file, not the secret itself",
                        flag->name, strerror(errno));
    }
    return 0;
}

/* Returns how much of an unknown --name=value an error may show. The value of a mistyped flag may be a secret. */
static int shown_len(const command_t *command, const char *word)
{
    size_t len = strcspn(word, "=");
    for (const flag_t *flag = command->flags; flag->name != NULL; flag++)
        if (len == strlen(flag->name) + 2 && strncmp(word + 2, flag->name, len - 2) == 0)
            return (int)strlen(word); /* The flag exists, but accepts no value. */
    return (int)len;
}

int args_parse(args_t *args, const command_t *command, int argc, char **argv)
{
    struct option options[ARGS_FLAGS_MAX + 2];
    memset(args, 0, sizeof(*args));
    memset(options, 0, sizeof(options));
    args->command = command;
    if (command->parses_arguments) {
        args->operands = argv + 1;
        args->operand_count = (size_t)argc - 1;
        return 0;
    }
    size_t count = 0;
    for (const flag_t *flag = command->flags; flag->name != NULL; flag++) {
        assert(count < ARGS_FLAGS_MAX);
        options[count++] =
            (struct option){.name = flag->name, .has_arg = flag->value != NULL ? required_argument : no_argument};
    }
    options[count] = (struct option){.name = "help", .val = 'h'};
    opterr = 0;
    optind = 1;
    for (;;) {
        int index = -1;
        int found = getopt_long(argc, argv, ":h", options, &index);
        if (found == -1)
            break;
        if (found == 'h') {
            command_help(command);
            exit(EXIT_DONE);
        }
        if (found == ':')
            return fail(args, EXIT_USAGE, "%s requires a value; see: datacake help %s", argv[optind - 1],
                        command->name);
        if (found == '?' && optopt != 0)
            return fail(args, EXIT_USAGE,
                        "unknown flag -%c; put an argument that starts with a dash after --, or see: datacake help %s",
                        optopt, command->name);
        if (found == '?' || index < 0)
            return fail(args, EXIT_USAGE, "unknown flag %.*s; see: datacake help %s",
                        shown_len(command, argv[optind - 1]), argv[optind - 1], command->name);
        int err = args_add(args, &command->flags[index], optarg, 0);
        if (err != 0)
            return err;
    }
    args->operands = argv + optind;
    args->operand_count = (size_t)(argc - optind);
    return check_operands(args) != 0 || check_repeats(args) != 0 ? EXIT_USAGE : args_check_paths(args);
}

static const flag_t *find_flag(const command_t *command, const char *name)
{
    for (const flag_t *flag = command->flags; flag->name != NULL; flag++)
        if (strcmp(flag->name, name) == 0)
            return flag;
    return NULL;
}

/* "a value" in quotes, or one up to a comment. NULL: a quote is not closed. */
static char *value_of(char *text)
{
    text = plain_trim(text);
    char quote = *text;
    if (quote != '"' && quote != '\'') {
        size_t space = 1;
        for (char *c = text; *c != 0; c += space > 0 ? space : 1) {
            if (*c == '#' && space > 0) {
                *c = 0;
                break;
            }
            space = plain_space(c);
        }
        return plain_trim(text);
    }
    char *end = strchr(text + 1, quote);
    if (end == NULL)
        return NULL;
    const char *rest = plain_trim(end + 1);
    if (*rest != 0 && *rest != '#')
        return NULL;
    *end = 0;
    return text + 1;
}

/* Returns the Levenshtein distance, ignoring case and treating _ as -. len is at most NAME_MAX_BYTES. */
static size_t name_distance(const char *typed, size_t len, const char *name)
{
    size_t row[NAME_MAX_BYTES + 1];
    for (size_t i = 0; i <= NAME_MAX_BYTES; i++)
        row[i] = i;
    for (; *name != 0; name++) {
        size_t diagonal = row[0]++;
        for (size_t i = 0; i < len; i++) {
            size_t replaced = diagonal + ((typed[i] == '_' ? '-' : tolower((unsigned char)typed[i])) != *name);
            size_t shifted = (row[i] < row[i + 1] ? row[i] : row[i + 1]) + 1;
            diagonal = row[i + 1];
            row[i + 1] = replaced < shifted ? replaced : shifted;
        }
    }
    return row[len];
}

static const flag_t *find_similar_flag(const command_t *command, const char *typed, size_t len)
{
    const flag_t *best = NULL;
    size_t limit = len > 4 ? 3 : 2;
    for (const flag_t *flag = command->flags; flag->name != NULL && len <= NAME_MAX_BYTES; flag++) {
        size_t distance = name_distance(typed, len, flag->name);
        if (distance < limit && strcmp(flag->name, "config") != 0 && strcmp(flag->name, "check") != 0) {
            limit = distance;
            best = flag;
        }
    }
    return best;
}

/* A malformed line may contain a secret, as in "requirepass hunter2", so the error shows only a plausible name. */
static int refuse_setting(const args_t *args, const char *path, unsigned number, const char *name, bool has_value)
{
    size_t len = strcspn(name, " \t:");
    const flag_t *similar = find_similar_flag(args->command, name, len);
    if (similar != NULL && name[len] == 0)
        return fail(args, EXIT_USAGE, "%s:%u: unknown setting %s; did you mean %s?", path, number, name, similar->name);
    if (has_value && len > 0 && len <= NAME_MAX_BYTES && name[strspn(name, "abcdefghijklmnopqrstuvwxyz-_.")] == 0)
        return fail(args, EXIT_USAGE, "%s:%u: unknown setting %s; see: datacake help %s", path, number, name,
                    args->command->name);
    return fail(args, EXIT_USAGE,
                "%s:%u: the line is not a known setting; write \"%s = value\", or begin a comment with #", path, number,
                similar != NULL ? similar->name : "name");
}

static int read_file_line(args_t *args, const char *path, unsigned number, char *line)
{
    line = plain_trim(line);
    if (*line == 0 || *line == '#')
        return 0;
    char *equals = strchr(line, '=');
    const char *value = equals == NULL ? "" : value_of(equals + 1);
    if (equals != NULL)
        *equals = 0;
    char *name = plain_trim(line);
    const flag_t *flag = find_flag(args->command, name);
    if (flag != NULL && strcmp(name, "check") == 0)
        return fail(args, EXIT_USAGE,
                    "%s:%u: check would prevent every start; remove the line, and pass --check instead", path, number);
    if (flag == NULL || strcmp(name, "config") == 0)
        return refuse_setting(args, path, number, name, value == NULL || (*value != 0 && *value != '='));
    for (size_t i = 0; i < args->given_count && !is_repeatable(args->command, flag); i++)
        if (args->given[i].flag == flag && args->given[i].line != 0)
            return fail(args, EXIT_USAGE, "%s:%u: %s is already set on line %u; remove one of the two lines", path,
                        number, name, args->given[i].line);
    if (value == NULL)
        return fail(args, EXIT_USAGE, "%s:%u: the value of %s has unbalanced quotes, or text after the closing quote",
                    path, number, name);
    if ((flag->value != NULL) != (*value != 0))
        return fail(args, EXIT_USAGE,
                    flag->value != NULL ? "%s:%u: %s requires a value"
                                        : "%s:%u: %s does not accept a value; write the name alone",
                    path, number, name);
    return args_add(args, flag, flag->value == NULL ? NULL : value, number);
}

int args_read_file(args_t *args, const char *path)
{
    text_t text = TEXT_INIT(0);
    char message[PLAIN_MESSAGE_MAX];
    int err = plain_read_file(path, CONFIG_FILE_MAX_BYTES, &text, message);
    args->file = text.data; /* which values point into */
    if (err != 0)
        return fail(args, EXIT_USAGE, "cannot read %s: %s", path, message);
    if (text.len > 0 && strlen(text.data) != text.len)
        return fail(args, EXIT_USAGE, "%s is not a configuration file: it contains binary data", path);
    unsigned number = 0;
    for (char *line = args->file, *next; line != NULL; line = next) {
        next = strchr(line, '\n');
        if (next != NULL)
            *next++ = 0;
        err = read_file_line(args, path, ++number, line);
        if (err != 0)
            return err;
    }
    return args_check_paths(args);
}

void args_free(args_t *args)
{
    free(args->file);
    args->file = NULL;
}

size_t args_values(const args_t *args, const char *name, const char **out, size_t max)
{
    const flag_t *flag = find_flag(args->command, name);
    assert(flag != NULL);
    bool in_file = true;
    for (size_t i = 0; i < args->given_count; i++)
        if (args->given[i].flag == flag && args->given[i].line == 0)
            in_file = false;
    size_t count = 0;
    for (size_t i = 0; i < args->given_count; i++) {
        if (args->given[i].flag != flag || (args->given[i].line != 0) != in_file)
            continue;
        if (count < max)
            out[count] = args->given[i].value;
        count++;
    }
    return count;
}

int args_replace(args_t *args, const char *name, const char *const *values, size_t count)
{
    const flag_t *flag = find_flag(args->command, name);
    size_t kept = 0;
    assert(flag != NULL);
    for (size_t i = 0; i < args->given_count; i++)
        if (args->given[i].flag != flag)
            args->given[kept++] = args->given[i];
    args->given_count = kept;
    int status = 0;
    for (size_t i = 0; i < count && status == 0; i++)
        status = args_add(args, flag, values[i], 0);
    return status;
}

bool args_has(const args_t *args, const char *name)
{
    return args_values(args, name, NULL, 0) > 0;
}

const char *args_value(const args_t *args, const char *name, const char *otherwise)
{
    const char *values[ARGS_VALUES_MAX];
    size_t count = args_values(args, name, values, ARGS_VALUES_MAX);
    return count == 0 ? otherwise : values[count - 1];
}

static int read_number(const args_t *args, const char *name, const char *text, uint64_t least, uint64_t most,
                       uint64_t *out)
{
    if (text == NULL || cake__flag_read_number(name, text, least, most, out) == 0)
        return 0;
    return fail(args, EXIT_USAGE, "--%s must be a number from %llu to %llu, not \"%s\"", name,
                (unsigned long long)least, (unsigned long long)most, text);
}

int args_number(const args_t *args, const char *name, uint64_t least, uint64_t most, uint64_t *out)
{
    return read_number(args, name, args_value(args, name, NULL), least, most, out);
}

const char *args_setting(const args_t *args, const char *name)
{
    const flag_t *flag = find_flag(args->command, name);
    assert(flag != NULL);
    return args_value(args, name, flag->fallback);
}

int args_setting_number(const args_t *args, const char *name, uint64_t *out)
{
    const flag_t *flag = find_flag(args->command, name);
    assert(flag != NULL && flag->most != 0);
    return read_number(args, name, args_value(args, name, flag->fallback), flag->least, flag->most, out);
}

int args_time(const args_t *args, const char *name, uint64_t least_ms, uint64_t most_ms, uint64_t *ms)
{
    const char *text = args_setting(args, name);
    uint64_t seconds;
    if (text == NULL)
        return 0;
    if (cake__flag_read_number("ttl", text, (least_ms + 999) / 1000, most_ms / 1000, &seconds) == 0) {
        *ms = seconds * 1000;
        return 0;
    }
    if (strcasestr(text, "ms") != NULL && cake__flag_read_number("-ms", text, least_ms, most_ms, ms) == 0)
        return 0;
    return fail(args, EXIT_USAGE,
                "--%s must be a duration from %llums to %llus (seconds, or with a unit: 500ms, 30m, 12h), not \"%s\"",
                name, (unsigned long long)least_ms, (unsigned long long)most_ms / 1000, text);
}

const flag_t no_flags[] = {{NULL, NULL, NULL}};

/* Prints a flag's description and wraps it at spaces. `column` is the width already used on the current line. */
static void print_wrapped(const char *text, size_t column)
{
    while (*text != 0) {
        size_t label = strncmp(text, "Default: ", 9) == 0 ? 9 : 0; /* The label stays with the word after it. */
        size_t len = label + strcspn(text + label, " ");
        if (column > HELP_FLAG_COLUMNS && column + 1 + len > HELP_COLUMNS) {
            printf("\n%*s", (int)HELP_FLAG_COLUMNS, "");
            column = HELP_FLAG_COLUMNS;
        }
        printf(" %.*s", (int)len, text);
        column += 1 + len;
        text += len + strspn(text + len, " ");
    }
    putchar('\n');
}

static void add_fact(char out[FLAG_HELP_MAX], const char *label, const char *value)
{
    const size_t len = strlen(out);
    if (value != NULL)
        snprintf(out + len, FLAG_HELP_MAX - len, " %s: %s.", label, value);
}

void flag_describe(const flag_t *flag, char out[FLAG_HELP_MAX])
{
    char range[48];
    const char *stored_name = flag->kind == CAKE__FLAG_DATASET    ? flag->redis_names[0]
                              : flag->kind == CAKE__FLAG_DATABASE ? "db.N"
                                                                  : flag->name;
    snprintf(out, FLAG_HELP_MAX, "%s", flag->help);
    snprintf(range, sizeof range, "%llu to %llu", (unsigned long long)flag->least, (unsigned long long)flag->most);
    add_fact(out, "Default", flag->fallback);
    add_fact(out, "Range", flag->most != 0 ? range : NULL);
    add_fact(out, "In redis.conf", flag->redis_names[0]);
    add_fact(out, "Cluster setting", flag->kind != CAKE__FLAG_NODE ? stored_name : NULL);
    assert(strlen(out) < FLAG_HELP_MAX - 1);
}

void command_help(const command_t *command)
{
    bool has_flags = command->flags[0].name != NULL;
    printf("usage: datacake %s%s%s%s\n\n%s\n", command->name, *command->operands != 0 ? " " : "", command->operands,
           has_flags ? " [flags]" : "", command->summary);
    if (command->details != NULL)
        printf("\n%s\n", command->details);
    if (has_flags)
        printf("\nFlags:\n");
    for (const flag_t *flag = command->flags; flag->name != NULL; flag++) {
        char left[64], help[FLAG_HELP_MAX];
        snprintf(left, sizeof(left), "  --%s%s%s", flag->name, flag->value != NULL ? " " : "",
                 flag->value != NULL ? flag->value : "");
        printf("%-*s", (int)HELP_FLAG_COLUMNS, left);
        flag_describe(flag, help);
        print_wrapped(help, strlen(left) > HELP_FLAG_COLUMNS ? strlen(left) : HELP_FLAG_COLUMNS);
    }
}
