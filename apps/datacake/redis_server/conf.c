/* conf.c parses the syntax of redis.conf. A line has a directive and its values, which spaces separate. A value in
 * double quotes may contain the escapes \n, \r, \t, \b, \a and \xHH, and a value in single quotes may contain \'. */
#include "redis_server/conf.h"

#include "datadir/for_server.h"
#include "command.h"
#include "common/escape.h"
#include "input/plain.h"
#include "input/users_file.h"

#include <ctype.h>
#include <glob.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#define FILE_MAX_BYTES    (1u << 20)
#define FILES_MAX         256u
#define INCLUDE_DEPTH_MAX 8u
#define NAME_MAX_BYTES    48u
#define MIB               (UINT64_C(1) << 20)

/* A directive comes from a line of a file, or from the command line if path is NULL. */
typedef struct origin {
    const char *path;
    unsigned line;
    unsigned depth; /* The file is included through this many other files. */
} origin_t;

static int read_file(redis_conf_t *conf, const origin_t *parent, const char *path);

static int refuse(redis_conf_t *conf, const origin_t *origin, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

static int refuse(redis_conf_t *conf, const origin_t *origin, const char *format, ...)
{
    conf->message[0] = 0;
    if (origin->path != NULL)
        (void)snprintf(conf->message, sizeof conf->message, "%.400s:%u: ", origin->path, origin->line);
    const size_t len = strlen(conf->message);
    va_list list;
    va_start(list, format);
    (void)vsnprintf(conf->message + len, sizeof conf->message - len, format, list);
    va_end(list);
    for (char *at = conf->message; *at != 0; at++)
        if (iscntrl((unsigned char)*at))
            *at = '?';
    return CAKE_EPARSE;
}

static int run_out_of_memory(redis_conf_t *conf)
{
    (void)snprintf(conf->message, sizeof conf->message, "out of memory");
    return CAKE_ENOMEM;
}

/* ---- Values ------------------------------------------------------------------------------------------------------ */

const char *redis_conf_get(const redis_conf_t *conf, setting_t setting, const char *otherwise)
{
    const char *value = conf->values[setting];
    return value == NULL || *value == 0 ? otherwise : value;
}

void redis_conf_path(const redis_conf_t *conf, const char *path, text_t *out)
{
    const char *dir = redis_conf_get(conf, SETTING_DIR, NULL);
    if (dir != NULL && *path != '/')
        text_printf(out, "%s%s", dir, dir[strlen(dir) - 1] == '/' ? "" : "/");
    text_add(out, path);
}

static void free_value(char *value)
{
    if (value != NULL)
        explicit_bzero(value, strlen(value));
    free(value);
}

static int store(redis_conf_t *conf, setting_t setting, const char *value)
{
    char *copy = strdup(value);
    if (copy == NULL)
        return run_out_of_memory(conf);
    conf->has_replaced |= conf->values[setting] != NULL && strcmp(conf->values[setting], copy) != 0;
    free_value(conf->values[setting]);
    conf->values[setting] = copy;
    return 0;
}

/* As in Redis, k is 1,000 bytes and kb is 1,024 bytes. The result is rounded up, so that a limit never becomes 0. */
static bool parse_size(const char *text, uint64_t *mib)
{
    static const struct {
        const char *unit;
        uint64_t bytes;
    } units[] = {{"", 1},        {"b", 1},    {"k", 1000},       {"kb", 1024},
                 {"m", 1000000}, {"mb", MIB}, {"g", 1000000000}, {"gb", 1024 * MIB}};
    const size_t digits = strspn(text, "0123456789");
    const uint64_t number = strtoull(text, NULL, 10);
    for (size_t i = 0; digits > 0 && i < sizeof units / sizeof units[0]; i++) {
        if (strcasecmp(text + digits, units[i].unit) == 0 && number <= INT64_MAX / units[i].bytes) {
            *mib = (number * units[i].bytes + MIB - 1) / MIB;
            return true;
        }
    }
    return false;
}

static int store_number(redis_conf_t *conf, const origin_t *origin, const directive_t *directive, const char *value)
{
    uint64_t number = 0;
    char text[24];
    if (directive->kind == DIRECTIVE_NUMBER && parse_number(value, directive->least, directive->most, &number) != 0)
        return refuse(conf, origin, "%s must be a number from %llu to %llu, not \"%.40s\"", directive->name,
                      (unsigned long long)directive->least, (unsigned long long)directive->most, value);
    if (directive->kind == DIRECTIVE_SIZE &&
        (!parse_size(value, &number) || number < directive->least || number > directive->most))
        return refuse(conf, origin, "%s must be a size such as 512mb or 4gb, up to %llugb, not \"%.40s\"",
                      directive->name, (unsigned long long)directive->most / 1024, value);
    (void)snprintf(text, sizeof text, "%llu", (unsigned long long)number);
    return store(conf, directive->setting, text);
}

static int store_choice(redis_conf_t *conf, const origin_t *origin, const directive_t *directive, const char *value)
{
    for (const char *choice = directive->words; *choice != 0; choice += strspn(choice, " ")) {
        char word[NAME_MAX_BYTES];
        (void)snprintf(word, sizeof word, "%.*s", (int)strcspn(choice, " "), choice);
        if (strcasecmp(word, value) == 0)
            return store(conf, directive->setting, word);
        choice += strlen(word);
    }
    return refuse(conf, origin, "%s cannot be \"%.40s\"; use one of: %s", directive->name, value, directive->words);
}

static int add_to_sum(redis_conf_t *conf, setting_t setting, const char *value)
{
    const char *before = redis_conf_get(conf, setting, "");
    text_t sum = TEXT_INIT(FILE_MAX_BYTES);
    text_printf(&sum, "%s%s%s", before, *before == 0 ? "" : " ", value);
    const int err = sum.failed ? run_out_of_memory(conf) : store(conf, setting, sum.data == NULL ? "" : sum.data);
    text_free(&sum);
    return err;
}

static int store_port_value(redis_conf_t *conf, const char *name, const char *value)
{
    const cake__redis_setting_t *setting = cake__redis_find_setting(name);
    char *copy = strdup(value);
    size_t kept = 0;
    if (copy == NULL)
        return run_out_of_memory(conf);
    for (size_t i = 0; i < conf->port_value_count; i++) {
        conf->has_replaced |= conf->port_values[i].setting == setting && strcmp(conf->port_values[i].text, copy) != 0;
        if (conf->port_values[i].setting == setting)
            free(conf->port_values[i].text);
        else
            conf->port_values[kept++] = conf->port_values[i];
    }
    conf->port_values[kept].setting = setting;
    conf->port_values[kept].text = copy;
    conf->port_value_count = kept + 1;
    return 0;
}

static int note_ignored(redis_conf_t *conf, text_t *list, const char *name)
{
    const size_t len = strlen(name);
    for (const char *at = list->data; at != NULL && *at != 0; at += strcspn(at, ",") + 2)
        if (strncasecmp(at, name, len) == 0 && at[len] == ',')
            return 0;
    text_printf(list, "%s, ", name);
    return list->failed ? run_out_of_memory(conf) : 0;
}

/* ---- Directives -------------------------------------------------------------------------------------------------- */

/* As in Redis, a pattern may match no file, but a plain path must exist. */
static int include(redis_conf_t *conf, const origin_t *origin, const char *pattern)
{
    text_t path = TEXT_INIT(0);
    glob_t found = {0};
    redis_conf_path(conf, pattern, &path);
    int err = 0;
    if (*pattern == 0 || origin->depth >= INCLUDE_DEPTH_MAX)
        err = refuse(conf, origin, "include has no path or is nested too deeply; check that no file includes itself");
    else if (!path.failed && strpbrk(pattern, "*?[") == NULL)
        err = read_file(conf, origin, path.data);
    else if (path.failed || glob(path.data, 0, NULL, &found) == GLOB_NOSPACE)
        err = run_out_of_memory(conf);
    for (size_t i = 0; err == 0 && i < found.gl_pathc; i++)
        err = read_file(conf, origin, found.gl_pathv[i]);
    globfree(&found);
    text_free(&path);
    return err;
}

static bool is_plausible_name(const char *name)
{
    const size_t len = strlen(name);
    return len > 0 && len <= NAME_MAX_BYTES &&
           strspn(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.") == len;
}

/* An ACL file has no quotes, so a password, which may contain spaces, becomes its digest. */
static int add_user(redis_conf_t *conf, const origin_t *origin, char *const *words, size_t count)
{
    text_t *lines = &conf->user_lines;
    if (*words[0] == 0 || strchr("><#", *words[0]) != NULL)
        return refuse(conf, origin, "user requires a name before the rules");
    text_add(lines, "user");
    for (size_t i = 0; i < count; i++) {
        char rule[PASSWORD_RULE_MAX];
        const bool is_password = *words[i] == '>' || *words[i] == '<';
        if (is_password && !password_to_rule(words[i] + 1, rule))
            return run_out_of_memory(conf);
        if (!is_password && strchr(words[i], '\n') != NULL)
            return refuse(conf, origin, "a rule of the user contains a line break; remove it");
        if (*words[i] == '<')
            rule[0] = '!';
        text_printf(lines, " %s", is_password ? rule : words[i]);
    }
    text_add(lines, "\n");
    return lines->failed ? run_out_of_memory(conf) : 0;
}

static int deny_command(redis_conf_t *conf, const origin_t *origin, char *const *words, size_t count)
{
    char rule[1 + NAME_MAX_BYTES + 1];
    if (count != 2 || !is_plausible_name(words[0]))
        return refuse(conf, origin, "rename-command requires a command and its new name, which may be \"\"");
    (void)snprintf(rule, sizeof rule, "-%s", words[0]);
    return strcasecmp(words[0], words[1]) == 0 ? 0 : add_to_sum(conf, SETTING_DENIALS, rule);
}

/* A line with one word may be a password that has slipped to the next line, so the error does not show that word. */
static int refuse_unknown(redis_conf_t *conf, const origin_t *origin, const char *name, size_t count)
{
    if (origin->path == NULL)
        return refuse(conf, origin, "unknown flag --%s; see: datacake help redis", name);
    if (count == 0 || !is_plausible_name(name))
        return refuse(conf, origin, "the line is not a directive; write \"name value\", or begin a comment with #");
    return refuse(conf, origin, "unknown directive %s; correct or remove the line", name);
}

static bool is_harmless(const directive_t *directive, const char *value)
{
    return directive->words != NULL && strcasecmp(value, directive->words) == 0;
}

static int store_value(redis_conf_t *conf, const origin_t *origin, const directive_t *directive, const char *name,
                       const char *value)
{
    switch (directive->kind) {
    case DIRECTIVE_NUMBER:
    case DIRECTIVE_SIZE:
        return store_number(conf, origin, directive, value);
    case DIRECTIVE_CHOICE:
        return store_choice(conf, origin, directive, value);
    case DIRECTIVE_SUM:
        return add_to_sum(conf, directive->setting, value);
    case DIRECTIVE_INCLUDE:
        return include(conf, origin, value);
    case DIRECTIVE_OF_PORT:
        return store_port_value(conf, name, value);
    case DIRECTIVE_NO_EFFECT:
        return note_ignored(conf, &conf->without_effect, name);
    case DIRECTIVE_UNSUPPORTED:
        return is_harmless(directive, value) ? 0 : note_ignored(conf, &conf->unsupported, name);
    case DIRECTIVE_REFUSED:
        return is_harmless(directive, value)
                   ? 0
                   : refuse(conf, origin, "%s is not supported; %s", directive->name, directive->advice);
    default:
        return store(conf, directive->setting, value);
    }
}

static int apply_value(redis_conf_t *conf, const origin_t *origin, const directive_t *directive, const char *name,
                       const char *value)
{
    conf->has_replaced = false;
    const int err = store_value(conf, origin, directive, name, value);
    const bool adds = directive->kind == DIRECTIVE_SUM || directive->kind == DIRECTIVE_INCLUDE;
    return err == 0 && conf->has_replaced && !adds ? note_ignored(conf, &conf->repeated, name) : err;
}

static int apply(redis_conf_t *conf, const origin_t *origin, const char *name, char *const *words, size_t count)
{
    directive_t found;
    const directive_t *directive = is_plausible_name(name) && directive_find(name, &found) ? &found : NULL;
    if (count > 1 && strcmp(words[0], "=") == 0)
        return refuse(conf, origin, "write a directive without =, or pass a file of datacake serve with --config");
    if (directive == NULL)
        return refuse_unknown(conf, origin, name, count);
    const bool is_ignored = directive->kind == DIRECTIVE_NO_EFFECT || directive->kind == DIRECTIVE_UNSUPPORTED;
    if (count == 0 && !is_ignored && directive->kind != DIRECTIVE_REFUSED)
        return refuse(conf, origin, "%s requires a value", name);
    if (directive->kind == DIRECTIVE_USER)
        return add_user(conf, origin, words, count);
    if (directive->kind == DIRECTIVE_RENAME)
        return deny_command(conf, origin, words, count);
    if (count > 1 && directive_has_one_value(directive))
        return refuse(conf, origin, "%s accepts only one value; put a value that contains spaces in quotes", name);
    text_t value = TEXT_INIT(0);
    for (size_t i = 0; i < count; i++)
        text_printf(&value, "%s%s", i == 0 ? "" : " ", words[i]);
    const int err = value.failed ? run_out_of_memory(conf)
                                 : apply_value(conf, origin, directive, name, value.data == NULL ? "" : value.data);
    text_free_secret(&value);
    return err;
}

int redis_conf_set(redis_conf_t *conf, const char *name, char *const *words, size_t count)
{
    return apply(conf, &(origin_t){0}, name, words, count);
}

/* ---- Lines ------------------------------------------------------------------------------------------------------- */

/* Unquotes the word at *at in place, and advances *at past the word. Returns false if the word is malformed. */
static bool read_word(char **at)
{
    char *in = *at, *out = *at, quote = 0;
    while (*in != 0 && (quote != 0 || !isspace((unsigned char)*in))) {
        char byte = *in++;
        if (quote == 0 && (byte == '"' || byte == '\'')) {
            quote = byte;
            continue;
        }
        if (byte == quote) {
            quote = 0;
            break;
        }
        if (byte == '\\' && quote == '"' && *in != 0) {
            const char *rest = in;
            byte = redis_unescape(&rest, in + strnlen(in, sizeof "xHH" - 1));
            in += rest - in;
        } else if (byte == '\\' && quote == '\'' && *in == '\'') {
            byte = *in++;
        }
        if (byte == 0)
            return false;
        *out++ = byte;
    }
    const bool is_complete = quote == 0 && (*in == 0 || isspace((unsigned char)*in));
    *at = in + (*in != 0);
    *out = 0;
    return is_complete;
}

static char *skip_spaces(char *text)
{
    while (plain_space(text) > 0 || isspace((unsigned char)*text))
        text += plain_space(text) > 0 ? plain_space(text) : 1;
    return text;
}

/* A comment may follow the values. The first value never begins a comment, because a password may begin with #. The
 * digest of a password in the rules of a user also begins with #. */
static bool is_comment(const char *text, char *const *words, size_t count)
{
    if (*text != '#' || count == 1)
        return false;
    return count == 0 || strcasecmp(words[0], "user") != 0 || strspn(text + 1, "0123456789abcdef") != CAKE__DIGEST_LEN;
}

static int read_line(redis_conf_t *conf, const origin_t *origin, char *line)
{
    char *words[CONF_WORDS_MAX + 1];
    size_t count = 0;
    for (char *at = skip_spaces(line); *at != 0 && !is_comment(at, words, count); at = skip_spaces(at)) {
        if (count > CONF_WORDS_MAX)
            return refuse(conf, origin, "the line has more than %u values; remove some", CONF_WORDS_MAX);
        words[count++] = at;
        if (!read_word(&at))
            return refuse(conf, origin, "a value has unbalanced quotes, text after its closing quote, or a zero byte");
    }
    return count == 0 ? 0 : apply(conf, origin, words[0], words + 1, count - 1);
}

static int read_lines(redis_conf_t *conf, origin_t origin, char *text)
{
    int err = 0;
    while (err == 0 && text != NULL) {
        origin.line++;
        err = read_line(conf, &origin, strsep(&text, "\n"));
    }
    return err;
}

static int read_file(redis_conf_t *conf, const origin_t *parent, const char *path)
{
    text_t text = TEXT_INIT(0);
    char why[PLAIN_MESSAGE_MAX];
    int err;
    if (++conf->file_count > FILES_MAX)
        err = refuse(conf, parent, "more than %u files are included; combine some of them", FILES_MAX);
    else if (plain_read_file(path, FILE_MAX_BYTES, &text, why) != 0)
        err = refuse(conf, parent, "cannot read %s: %s", path, why);
    else if (text.len > 0 && strlen(text.data) != text.len)
        err = refuse(conf, parent, "%s is not a configuration file: it contains binary data", path);
    else
        err = read_lines(conf, (origin_t){.path = path, .depth = parent->depth + 1}, text.data);
    text_free_secret(&text);
    return err;
}

int redis_conf_read_file(redis_conf_t *conf, const char *path)
{
    return read_file(conf, &(origin_t){0}, path);
}

int redis_conf_read_text(redis_conf_t *conf, const char *path, char *text)
{
    return read_lines(conf, (origin_t){.path = path}, text);
}

void redis_conf_free(redis_conf_t *conf)
{
    for (size_t i = 0; i < SETTING_COUNT; i++)
        free_value(conf->values[i]);
    for (size_t i = 0; i < conf->port_value_count; i++)
        free(conf->port_values[i].text);
    text_free(&conf->user_lines);
    text_free(&conf->without_effect);
    text_free(&conf->unsupported);
    text_free(&conf->repeated);
    *conf = (redis_conf_t){0};
}
