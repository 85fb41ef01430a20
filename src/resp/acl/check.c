#include "resp/acl/check.h"

#include "resp/commands/args.h"
#include "resp/commands/registry.h"
#include "storage/storage.h"

enum { NEEDS_READ = 1, NEEDS_WRITE = 2 };

typedef struct {
    const cake__command_t *command;
    const cake__command_t *row; /* The row is that of the subcommand, or else of the command. */
    const cake_slice_t *argv;
    size_t argc;
} request_t;

static cake_slice_t skip(cake_slice_t text, size_t count)
{
    return cake__slice((const char *)text.data + count, text.len - count);
}

static bool is_text(cake_slice_t slice, const char *text)
{
    return cake__slice_equal(slice, cake__slice_str(text));
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

static bool has_category(const cake__command_t *row, cake_slice_t name)
{
    for (unsigned left = cake__command_categories(row); left != 0; left &= left - 1) {
        if (is_text(name, cake__acl_category_names[__builtin_ctz(left)]))
            return true;
    }
    return false;
}

static bool equals_in_any_case(cake_slice_t lowercase, cake_slice_t text)
{
    const uint8_t *expected = lowercase.data, *bytes = text.data;
    bool is_equal = lowercase.len == text.len;
    for (size_t i = 0; is_equal && i < text.len; i++)
        is_equal = expected[i] == (bytes[i] >= 'A' && bytes[i] <= 'Z' ? bytes[i] + 32 : bytes[i]);
    return is_equal;
}

/* The target is "@category", "command" or "command|first argument". */
static bool target_matches(cake_slice_t target, const request_t *request)
{
    const cake_slice_t name = cake__slice_str(request->command->name);
    if (cake__slice_has_prefix(target, cake__slice_str("@")))
        return is_text(target, "@all") || has_category(request->row, target);
    if (!cake__slice_has_prefix(target, name)) /* The name may be that of a subcommand, like "cluster|getkeysinslot". */
        return cake__slice_has_prefix(name, target) && request->command->name[target.len] == '|';
    return target.len == name.len || (((const char *)target.data)[name.len] == '|' && request->argc > 1 &&
                                      equals_in_any_case(skip(target, name.len + 1), request->argv[1]));
}

/* The last rule that matches decides. */
static bool allows_command(cake_slice_t rules, const request_t *request)
{
    bool allows = false;
    for (cake_slice_t rule; cake__acl_next_word(&rules, &rule) && rule.len > 0;) {
        const bool grants = *(const char *)rule.data == '+';
        if (grants != allows && target_matches(skip(rule, 1), request))
            allows = grants;
    }
    return allows;
}

/* ---- Keys and channels ------------------------------------------------------------------------------------------- */

/* One pattern has to grant all needs. A NULL key stands for every key. */
static bool allows_key(cake_slice_t rules, const cake_slice_t *key, unsigned needs)
{
    for (cake_slice_t rule; cake__acl_next_word(&rules, &rule) && rule.len > 0;) {
        const char *text = rule.data;
        const bool is_partial = rule.len >= 3 && text[0] == '%';
        const unsigned grants = !is_partial ? NEEDS_READ | NEEDS_WRITE : text[1] == 'R' ? NEEDS_READ : NEEDS_WRITE;
        const cake_slice_t pattern = skip(rule, is_partial ? 3 : 1);
        if ((needs & ~grants) == 0 && (is_text(pattern, "*") || (key != NULL && cake__glob_match(pattern, *key))))
            return true;
    }
    return false;
}

/* A pattern of PSUBSCRIBE has to equal one of the user's patterns. */
static bool allows_channel(cake_slice_t rules, cake_slice_t name, bool is_pattern)
{
    for (cake_slice_t rule; cake__acl_next_word(&rules, &rule) && rule.len > 0;) {
        const cake_slice_t pattern = skip(rule, 1);
        if (is_text(pattern, "*") || (is_pattern ? cake__slice_equal(pattern, name) : cake__glob_match(pattern, name)))
            return true;
    }
    return false;
}

static unsigned needs_of_key(const request_t *request, size_t position)
{
    const unsigned flags = cake__command_key_flags(request->command, request->argv, request->argc, position);
    return ((flags & KEY_ACCESS) != 0 ? NEEDS_READ : 0u) |
           ((flags & (KEY_INSERT | KEY_UPDATE | KEY_DELETE)) != 0 ? NEEDS_WRITE : 0u);
}

/* Returns the position of the first key that is denied, or 0. The patterns of SORT can name any key. */
static size_t find_denied_key(cake_slice_t rules, const request_t *request)
{
    const cake_slice_t *argv = request->argv;
    for (size_t at = 0; (at = cake__command_next_key(request->row, argv, request->argc, at)) != 0;) {
        if (!allows_key(rules, &argv[at], needs_of_key(request, at)))
            return at;
    }
    for (size_t at = 3; (request->row->flags & CMD_ANY_KEY) != 0 && at < request->argc; at++) {
        const bool is_lookup = (cake__arg_is(argv[at - 1], "by") || cake__arg_is(argv[at - 1], "get")) &&
                               argv[at].len > 0 && memchr(argv[at].data, '*', argv[at].len) != NULL;
        if (is_lookup && !allows_key(rules, NULL, NEEDS_READ))
            return at;
    }
    return 0;
}

static size_t find_denied_channel(cake_slice_t rules, const request_t *request)
{
    const cake__command_role_t role = request->command->role;
    const size_t end = role == ROLE_SUBSCRIBE ? request->argc : role == ROLE_PUBLISH ? 2 : 0;
    for (size_t at = 1; at < end && at < request->argc; at++) {
        if (!allows_channel(rules, request->argv[at], strcmp(request->command->name, "psubscribe") == 0))
            return at;
    }
    return 0;
}

/* ---- Selectors --------------------------------------------------------------------------------------------------- */

static cake__acl_verdict_t check_selector(const cake__acl_selector_t *selector, const request_t *request)
{
    if (!allows_command(selector->commands, request))
        return (cake__acl_verdict_t){CAKE__ACL_DENIED_COMMAND, 0};
    const bool has_channels = request->command->group == GROUP_PUBSUB;
    const size_t at =
        has_channels ? find_denied_channel(selector->channels, request) : find_denied_key(selector->keys, request);
    if (at == 0)
        return (cake__acl_verdict_t){CAKE__ACL_ALLOWED, 0};
    return (cake__acl_verdict_t){has_channels ? CAKE__ACL_DENIED_CHANNEL : CAKE__ACL_DENIED_KEY, at};
}

cake__acl_verdict_t cake__acl_check(cake_slice_t permissions, const cake__command_t *command, const cake_slice_t *argv,
                                    size_t argc)
{
    const request_t request = {command, cake__command_resolve(command, argv, argc), argv, argc};
    cake__acl_verdict_t result = {CAKE__ACL_DENIED_COMMAND, 0};
    cake__reader_t reader = cake__reader(permissions.data, permissions.len);
    if ((command->flags & CMD_NO_AUTH) != 0)
        return (cake__acl_verdict_t){CAKE__ACL_ALLOWED, 0};
    for (cake__acl_selector_t selector; cake__acl_next_selector(&reader, &selector);) {
        const cake__acl_verdict_t verdict = check_selector(&selector, &request);
        if (verdict.reason == CAKE__ACL_ALLOWED)
            return verdict;
        if (verdict.reason > result.reason || (verdict.reason == result.reason && verdict.position > result.position))
            result = verdict;
    }
    return result;
}

bool cake__acl_has_channel(cake_slice_t permissions, cake_slice_t name, bool is_pattern)
{
    cake__reader_t reader = cake__reader(permissions.data, permissions.len);
    for (cake__acl_selector_t selector; cake__acl_next_selector(&reader, &selector);) {
        if (allows_channel(selector.channels, name, is_pattern))
            return true;
    }
    return false;
}
