#include "resp/acl/rules.h"

#include <stdio.h>

#include <datacake/users.h>

#include "resp/acl/check.h"
#include "resp/commands/args.h"
#include "resp/commands/registry.h"
#include "resp/protocol/request.h"
#include "storage/storage.h"

#define TARGET_MAX 96u /* The limit applies to "command|subcommand". */

#define BAD_SYNTAX "Syntax error"
#define BAD_NAME   "Unknown command or category name in ACL"
#define STALENESS  "max-staleness="
#define NO_MEMORY  "out of memory"

/* The functions that apply a rule return NULL, or the reason why the rule is refused. */

typedef struct {
    cake__buf_t commands;
    cake__buf_t keys;
    cake__buf_t channels;
} selector_draft_t;

typedef struct {
    cake__command_table_t *table;
    bool opens_channels;
    cake__acl_user_t user; /* The passwords and the permissions are in the members below. */
    uint8_t digests[CAKE__ACL_PASSWORDS_MAX][CAKE__ACL_DIGEST_LEN];
    size_t digest_count;
    selector_draft_t root;
    cake__buf_t selectors; /* The further selectors are already encoded. */
} user_draft_t;

bool cake__acl_fail(cake__acl_outcome_t *outcome, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    (void)vsnprintf(outcome->error, sizeof outcome->error, format, list);
    va_end(list);
    return false;
}

/* ---- Lists of rules ---------------------------------------------------------------------------------------------- */

static char first_byte(cake_slice_t text)
{
    if (text.len == 0)
        return '\0';
    return *(const char *)text.data;
}

static cake_slice_t skip(cake_slice_t text, size_t count)
{
    return cake__slice((const char *)text.data + count, text.len - count);
}

static bool has_space_or_zero(cake_slice_t text)
{
    for (size_t i = 0; i < text.len; i++) {
        const uint8_t byte = ((const uint8_t *)text.data)[i];
        if (byte == 0 || byte == ' ' || (byte >= '\t' && byte <= '\r'))
            return true;
    }
    return false;
}

static void list_append(cake__buf_t *list, const char *prefix, cake_slice_t text)
{
    if (list->len > 0)
        cake__put_u8(list, ' ');
    cake__put_bytes(list, prefix, strlen(prefix));
    cake__put_bytes(list, text.data, text.len);
}

/* An earlier allocation failure stays in the buffer. */
static void list_replace(cake__buf_t *list, const char *rule)
{
    list->len = 0;
    cake__put_bytes(list, rule, strlen(rule));
}

static bool list_is(const cake__buf_t *list, const char *rule)
{
    return cake__slice_equal(cake__buf_slice(list), cake__slice_str(rule));
}

/* Removes a word that cake__acl_next_word has found. Returns the rules after that word. */
static cake_slice_t list_remove(cake__buf_t *list, cake_slice_t word)
{
    const size_t at = (size_t)((const uint8_t *)word.data - list->data), end = at + word.len;
    if (end == list->len) {
        list->len = at - (at > 0);
        return cake__slice(NULL, 0);
    }
    memmove(list->data + at, list->data + end + 1, list->len - end - 1);
    list->len -= word.len + 1;
    return cake__slice(list->data + at, list->len - at);
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

/* Rules that are written for Redis 8.8 or Valkey 9.1 may name these commands, which this server does not have. */
static bool is_absent_command(cake_slice_t name)
{
    static const char *const names[] = {
        "arcount",     "ardel",      "ardelrange",     "arget",      "argetrange",  "argrep",  "arinfo", "arinsert",
        "arlastitems", "arlen",      "armget",         "armset",     "arnext",      "arop",    "arring", "arscan",
        "arseek",      "arset",      "clusterscan",    "commandlog", "debug",       "hotkeys", "increx", "lolwut",
        "pfdebug",     "pfselftest", "restore-asking", "trimslots",  "vadd",        "vcard",   "vdim",   "vemb",
        "vgetattr",    "vinfo",      "vismember",      "vlinks",     "vrandmember", "vrange",  "vrem",   "vsetattr",
        "vsim",        "xcfgset",    "xidmprecord",    "xnack",      NULL};
    return cake__arg_index(name, names) >= 0;
}

static bool is_absent_subcommand(cake_slice_t target)
{
    static const char *const names[] = {"acl|save",      "client|import-source", "latency|doctor",
                                        "latency|graph", "script|debug",         NULL};
    return cake__arg_index(target, names) >= 0;
}

static const char *check_target(cake__command_table_t *table, cake_slice_t target, bool grants)
{
    if (first_byte(target) == '@')
        return cake__arg_index(target, cake__acl_category_names) >= 0 ? NULL : BAD_NAME;
    const char *bar = memchr(target.data, '|', target.len);
    const cake_slice_t name =
        bar == NULL ? target : cake__slice(target.data, (size_t)(bar - (const char *)target.data));
    const cake__command_t *command = cake__command_find(table, name);
    if (command == NULL && !is_absent_command(name))
        return BAD_NAME;
    if (bar == NULL)
        return NULL;
    const cake_slice_t argument = skip(target, name.len + 1);
    if (argument.len == 0 || has_space_or_zero(argument))
        return BAD_SYNTAX;
    if (memchr(argument.data, '|', argument.len) != NULL)
        return "Allowing first-arg of a subcommand is not supported";
    if (command == NULL || command->group == GROUP_UNSUPPORTED || command->group == GROUP_CLUSTER)
        return NULL; /* Redis has more subcommands of CLUSTER than this server. */
    if (command->subcommands != NULL)
        return cake__command_search(command->subcommands, argument) != NULL || is_absent_subcommand(target) ? NULL
                                                                                                            : BAD_NAME;
    return grants ? NULL : "A first argument can be allowed but not denied, unless it is a subcommand";
}

/* A rule makes the earlier rules for its target, and for the subcommands of its target, irrelevant. */
static const char *add_command_rule(cake__buf_t *list, cake__command_table_t *table, cake_slice_t rule)
{
    const bool grants = first_byte(rule) == '+';
    uint8_t lowercase[TARGET_MAX];
    const cake_slice_t target = cake__slice(lowercase, rule.len - 1);
    if (target.len == 0 || target.len > sizeof lowercase)
        return BAD_NAME;
    for (size_t i = 0; i < target.len; i++) {
        const uint8_t byte = ((const uint8_t *)rule.data)[i + 1];
        lowercase[i] = (uint8_t)(byte >= 'A' && byte <= 'Z' ? byte + 32 : byte);
    }
    if (cake__arg_is(target, "@array")) /* This server has no command of that category. */
        return NULL;
    const char *problem = check_target(table, target, grants);
    if (problem != NULL)
        return problem;
    for (cake_slice_t left = cake__buf_slice(list), word; cake__acl_next_word(&left, &word) && word.len > 0;) {
        const cake_slice_t old = skip(word, 1);
        if (cake__slice_has_prefix(old, target) && (old.len == target.len || first_byte(skip(old, target.len)) == '|'))
            left = list_remove(list, word);
    }
    list_append(list, grants ? "+" : "-", target);
    return NULL;
}

/* ---- Keys and channels ------------------------------------------------------------------------------------------- */

enum { READS = 1, WRITES = 2 };

/* Splits "~pattern" or "%RW~pattern". Returns the access, or 0 if the rule is malformed. */
static unsigned split_key_rule(cake_slice_t rule, cake_slice_t *pattern)
{
    const char *text = rule.data;
    unsigned access = first_byte(rule) == '~' ? READS | WRITES : 0;
    size_t at = access == 0 ? 1 : 0;
    for (; at < rule.len && text[at] != '~'; at++) {
        if ((text[at] | 0x20) != 'r' && (text[at] | 0x20) != 'w')
            return 0;
        access |= (text[at] | 0x20) == 'r' ? READS : WRITES;
    }
    if (at >= rule.len)
        return 0;
    *pattern = skip(rule, at + 1);
    return access;
}

static const char *add_key_rule(cake__buf_t *list, cake_slice_t rule)
{
    static const char *const prefixes[] = {[READS] = "%R~", [WRITES] = "%W~", [READS | WRITES] = "~"};
    cake_slice_t pattern, old;
    unsigned access = split_key_rule(rule, &pattern);
    if (access == 0 || has_space_or_zero(pattern))
        return BAD_SYNTAX;
    const bool is_star = cake__slice_equal(pattern, cake__slice_str("*"));
    if (list_is(list, "~*") && !(is_star && access == (READS | WRITES)))
        return "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any "
               "effect. Try 'resetkeys' to start with an empty list of patterns";
    for (cake_slice_t left = cake__buf_slice(list), word; cake__acl_next_word(&left, &word);) {
        const unsigned old_access = split_key_rule(word, &old);
        if (old_access == 0 || !cake__slice_equal(old, pattern))
            continue;
        if ((access & ~old_access) == 0)
            return NULL;
        access |= old_access;
        left = list_remove(list, word);
    }
    if (is_star && access == (READS | WRITES))
        list->len = 0;
    list_append(list, prefixes[access], pattern);
    return NULL;
}

static const char *add_channel_rule(cake__buf_t *list, cake_slice_t rule)
{
    if (has_space_or_zero(rule))
        return BAD_SYNTAX;
    if (list_is(list, "&*"))
        return "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any "
               "effect. Try 'resetchannels' to start with an empty list of channels";
    for (cake_slice_t left = cake__buf_slice(list), word; cake__acl_next_word(&left, &word);) {
        if (cake__slice_equal(word, rule))
            return NULL;
    }
    list_append(list, "", rule);
    return NULL;
}

/* ---- Selectors --------------------------------------------------------------------------------------------------- */

static void selector_init(selector_draft_t *selector, const cake_alloc_t *alloc)
{
    *selector = (selector_draft_t){.commands.alloc = alloc, .keys.alloc = alloc, .channels.alloc = alloc};
}

static void selector_reset(selector_draft_t *selector, bool opens_channels)
{
    list_replace(&selector->commands, "-@all");
    list_replace(&selector->channels, opens_channels ? "&*" : "");
    selector->keys.len = 0;
}

/* Appends the encoding of a selector, and frees the selector. */
static void selector_finish(selector_draft_t *selector, cake__buf_t *out)
{
    cake__buf_t *const lists[] = {&selector->commands, &selector->keys, &selector->channels};
    for (size_t i = 0; i < CAKE_COUNT_OF(lists); i++) {
        cake__put_string(out, cake__buf_slice(lists[i]));
        out->err = out->err != 0 ? out->err : lists[i]->err;
        cake__buf_free(lists[i]);
    }
}

static const char *apply_selector_rule(selector_draft_t *selector, cake__command_table_t *table, cake_slice_t rule)
{
    const char sign = first_byte(rule);
    if (cake__arg_is(rule, "allkeys"))
        list_replace(&selector->keys, "~*");
    else if (cake__arg_is(rule, "resetkeys"))
        selector->keys.len = 0;
    else if (cake__arg_is(rule, "allchannels") || cake__arg_is(rule, "&*"))
        list_replace(&selector->channels, "&*");
    else if (cake__arg_is(rule, "resetchannels"))
        selector->channels.len = 0;
    else if (cake__arg_is(rule, "allcommands") || cake__arg_is(rule, "+@all"))
        list_replace(&selector->commands, "+@all");
    else if (cake__arg_is(rule, "nocommands") || cake__arg_is(rule, "-@all"))
        list_replace(&selector->commands, "-@all");
    else if (sign == '~' || sign == '%')
        return add_key_rule(&selector->keys, rule);
    else if (sign == '&')
        return add_channel_rule(&selector->channels, rule);
    else
        return sign == '+' || sign == '-' ? add_command_rule(&selector->commands, table, rule) : BAD_SYNTAX;
    return NULL;
}

/* A command is allowed if any selector allows it, so every selector has to end with the denials. */
static const char *apply_denials(selector_draft_t *selector, const cake__acl_edit_t *edit, cake_slice_t *rule)
{
    const char *problem = NULL;
    cake_slice_t rules = cake__slice_str(edit->denials != NULL ? edit->denials : "");
    while (problem == NULL && cake__acl_next_word(&rules, rule))
        problem = apply_selector_rule(selector, edit->commands, *rule);
    return problem;
}

/* Returns the position of the argument that closes the selector at `start`, or edit->count. A pattern may end with a
 * parenthesis too. ACL LIST ends each selector with a command rule, so such a rule takes precedence over a pattern. */
static size_t find_selector_end(const cake__acl_edit_t *edit, size_t start)
{
    size_t end = edit->count;
    for (size_t at = start; at < edit->count && (at == start || first_byte(edit->words[at]) != '('); at++) {
        const cake_slice_t word = edit->words[at];
        const bool may_close = word.len > 0 && first_byte(skip(word, word.len - 1)) == ')';
        /* An argument such as "(+get ~a)" closes its selector, whatever follows. A line of ACL LIST never yields
         * such an argument, because the line is split at its spaces. */
        if (may_close && has_space_or_zero(word) && end == edit->count)
            return at;
        if (may_close && (end == edit->count || first_byte(word) == '+' || first_byte(word) == '-'))
            end = at;
    }
    return end;
}

/* A selector is in parentheses, and may span several arguments. The function advances *at to the last of them. */
static const char *add_selector(user_draft_t *draft, const cake__acl_edit_t *edit, size_t *at)
{
    const size_t start = *at;
    selector_draft_t selector;
    const char *problem = NULL;
    *at = find_selector_end(edit, start);
    if (*at == edit->count)
        return "Unmatched parenthesis in acl selector";
    selector_init(&selector, draft->selectors.alloc);
    selector_reset(&selector, draft->opens_channels);
    for (size_t i = start; i <= *at; i++) {
        cake_slice_t rules = skip(edit->words[i], i == start), rule;
        rules.len -= i == *at;
        while (problem == NULL && cake__acl_next_word(&rules, &rule))
            problem = rule.len == 0 ? NULL : apply_selector_rule(&selector, draft->table, rule);
    }
    cake_slice_t denial;
    if (problem == NULL)
        problem = apply_denials(&selector, edit, &denial);
    selector_finish(&selector, &draft->selectors);
    return problem;
}

/* ---- Passwords --------------------------------------------------------------------------------------------------- */

bool cake__acl_is_password_rule(cake_slice_t rule)
{
    return first_byte(rule) != '\0' && strchr("><#!", first_byte(rule)) != NULL;
}

static const char *read_digest(cake_slice_t rule, uint8_t digest[CAKE__ACL_DIGEST_LEN])
{
    const char *text = (const char *)rule.data + 1;
    if (first_byte(rule) == '>' || first_byte(rule) == '<') {
        _Static_assert(CAKE_PASSWORD_MAX == 512, "the message names the limit");
        if (rule.len - 1 > CAKE_PASSWORD_MAX)
            return "A password can have at most 512 bytes";
        return cake__acl_digest(skip(rule, 1), digest) == 0 ? NULL : NO_MEMORY;
    }
    bool is_valid = rule.len == 1 + 2 * CAKE__ACL_DIGEST_LEN;
    for (size_t i = 0; is_valid && i < CAKE__ACL_DIGEST_LEN; i++) {
        const int high = cake__hex_digit(text[2 * i]), low = cake__hex_digit(text[2 * i + 1]);
        is_valid = high >= 0 && low >= 0;
        digest[i] = (uint8_t)(high * 16 + low);
    }
    return is_valid ? NULL
                    : "The password hash must be exactly 64 characters and contain only lowercase hexadecimal "
                      "characters";
}

static const char *apply_password_rule(user_draft_t *draft, cake_slice_t rule)
{
    uint8_t digest[CAKE__ACL_DIGEST_LEN];
    const char *problem = read_digest(rule, digest);
    size_t at = 0;
    if (problem != NULL)
        return problem;
    while (at < draft->digest_count && memcmp(draft->digests[at], digest, sizeof digest) != 0)
        at++;
    if (first_byte(rule) == '<' || first_byte(rule) == '!') {
        if (at == draft->digest_count)
            return "The password you are trying to remove from the user does not exist";
        memmove(draft->digests + at, draft->digests + at + 1, (--draft->digest_count - at) * sizeof digest);
        return NULL;
    }
    _Static_assert(CAKE__ACL_PASSWORDS_MAX == 8, "the message names the limit");
    if (at == CAKE__ACL_PASSWORDS_MAX)
        return "A user can have at most 8 passwords";
    memcpy(draft->digests[at], digest, sizeof digest);
    draft->digest_count += at == draft->digest_count;
    draft->user.needs_no_password = false;
    return NULL;
}

static const char *apply_password_rules(user_draft_t *draft, cake_slice_t rules)
{
    const char *problem = NULL;
    for (cake_slice_t rule; problem == NULL && cake__acl_next_word(&rules, &rule);)
        problem = apply_password_rule(draft, rule);
    return problem;
}

/* ---- One user ---------------------------------------------------------------------------------------------------- */

bool cake__acl_is_staleness_rule(cake_slice_t rule)
{
    return rule.len >= strlen(STALENESS) && cake__arg_is(cake__slice(rule.data, strlen(STALENESS)), STALENESS);
}

static const char *apply_staleness_rule(user_draft_t *draft, cake_slice_t rule)
{
    int64_t ms;
    _Static_assert(CAKE__MAX_STALENESS_MS == 3600000, "the message names the limit");
    if (!cake__resp_integer(skip(rule, strlen(STALENESS)), &ms) || ms < 0 || ms > CAKE__MAX_STALENESS_MS)
        return "The staleness must be a number of milliseconds from 0 to 3600000";
    draft->user.max_staleness_ms = (uint32_t)ms;
    return NULL;
}

static const char *apply_user_rule(user_draft_t *draft, cake_slice_t rule)
{
    if (cake__acl_is_staleness_rule(rule))
        return apply_staleness_rule(draft, rule);
    if (cake__acl_is_password_rule(rule))
        return apply_password_rule(draft, rule);
    if (cake__arg_is(rule, "skip-sanitize-payload"))
        return "RESTORE always checks its payload";
    if (cake__arg_is(rule, "on") || cake__arg_is(rule, "off")) {
        draft->user.is_on = cake__arg_is(rule, "on");
    } else if (cake__arg_is(rule, "nopass") || cake__arg_is(rule, "resetpass")) {
        draft->user.needs_no_password = cake__arg_is(rule, "nopass");
        draft->digest_count = 0;
    } else if (cake__arg_is(rule, CAKE__SLOT_ORDER_RULE) || cake__arg_is(rule, "pipeline-order=connection")) {
        draft->user.has_slot_order = cake__arg_is(rule, CAKE__SLOT_ORDER_RULE);
    } else if (cake__arg_is(rule, "clearselectors")) {
        draft->selectors.len = 0;
    } else if (cake__arg_is(rule, "reset")) {
        draft->user.is_on = draft->user.needs_no_password = draft->user.has_slot_order = false;
        draft->digest_count = draft->selectors.len = 0;
        draft->user.max_staleness_ms = 0;
        selector_reset(&draft->root, draft->opens_channels);
    } else if (rule.len > 0 && !cake__arg_is(rule, "sanitize-payload") && !cake__arg_is(rule, "alldbs")) {
        return apply_selector_rule(&draft->root, draft->table, rule);
    }
    return NULL;
}

static void draft_init(user_draft_t *draft, const cake__acl_user_t *old, const cake_alloc_t *alloc)
{
    cake__reader_t reader = cake__reader(old->permissions.data, old->permissions.len);
    cake__acl_selector_t root = {0};
    *draft = (user_draft_t){
        .user = *old, .digest_count = old->passwords.len / CAKE__ACL_DIGEST_LEN, .selectors.alloc = alloc};
    if (old->passwords.len > 0)
        memcpy(draft->digests, old->passwords.data, old->passwords.len);
    (void)cake__acl_next_selector(&reader, &root);
    selector_init(&draft->root, alloc);
    list_append(&draft->root.commands, "", root.commands);
    list_append(&draft->root.keys, "", root.keys);
    list_append(&draft->root.channels, "", root.channels);
    cake__put_bytes(&draft->selectors, reader.at, cake__reader_left(&reader));
}

/* Returns whether the old user accepts a login that the new user refuses. */
static bool revokes(const cake__acl_user_t *old, const cake__acl_user_t *user)
{
    bool has_lost = old->needs_no_password && !(user->is_on && user->needs_no_password);
    for (size_t at = 0; at < old->passwords.len; at += CAKE__ACL_DIGEST_LEN)
        has_lost |= !cake__acl_accepts(user, (const uint8_t *)old->passwords.data + at);
    return old->is_on && has_lost;
}

/* Afterward, draft->user points into the draft and into `permissions`. */
static bool edit_user(user_draft_t *draft, const cake__acl_edit_t *edit, cake__buf_t *permissions,
                      cake__acl_outcome_t *outcome)
{
    const char *problem = NULL;
    cake_slice_t rule = {0};
    for (size_t at = 1; at < edit->count && problem == NULL; at++) {
        rule = edit->words[at];
        problem = first_byte(rule) == '(' ? add_selector(draft, edit, &at) : apply_user_rule(draft, rule);
    }
    if (problem == NULL)
        problem = apply_denials(&draft->root, edit, &rule);
    if (problem == NULL && edit->password_rule != NULL && draft->user.needs_no_password &&
        cake__acl_is_default(draft->user.name))
        problem = apply_password_rules(draft, cake__slice_str(edit->password_rule));
    selector_finish(&draft->root, permissions);
    cake__put_bytes(permissions, draft->selectors.data, draft->selectors.len);
    const bool has_memory = permissions->err == 0 && draft->selectors.err == 0;
    cake__buf_free(&draft->selectors);
    draft->user.passwords = cake__slice(draft->digests, draft->digest_count * CAKE__ACL_DIGEST_LEN);
    draft->user.permissions = cake__buf_slice(permissions);
    if (!has_memory)
        return cake__acl_fail(outcome, "OOM " NO_MEMORY);
    /* A selector may hold a misplaced password. The error of a file goes to the log, so it shows no unknown word. */
    if (cake__acl_is_password_rule(rule) || first_byte(rule) == '(' ||
        (edit->verb == CAKE__ACL_DEFINE_USER && strchr("+-~%&", first_byte(rule)) == NULL))
        rule = cake__slice_str(first_byte(rule) == '(' ? "(...)" : "(redacted)");
    if (problem != NULL)
        return cake__acl_fail(outcome, "ERR Error in ACL SETUSER modifier '%.*s': %s", CAKE__QUOTED(rule), problem);
    if (permissions->len > CAKE__ACL_PERMISSIONS_MAX)
        return cake__acl_fail(outcome, "ERR the rules of a user can have at most %u bytes; use categories and patterns",
                              CAKE__ACL_PERMISSIONS_MAX);
    if (cake__acl_is_ignored(&draft->user, edit->has_file))
        return cake__acl_fail(outcome, "ERR a node with a users file requires a password for the default user; give it "
                                       "a password, or disable it with ACL SETUSER default off");
    return true;
}

/* ---- The set ----------------------------------------------------------------------------------------------------- */

static bool put_with_user(const cake__acl_set_t *set, const cake__acl_user_t *user, cake__buf_t *out,
                          cake__acl_outcome_t *outcome)
{
    const size_t count = cake__acl_count(set);
    size_t at = 0;
    for (; at < count && cake__slice_compare(set->users[at].name, user->name) < 0; at++)
        cake__acl_put_user(out, &set->users[at]);
    cake__acl_put_user(out, user);
    if (at < count && cake__slice_equal(set->users[at].name, user->name))
        at++;
    else if (count >= CAKE__ACL_USERS_MAX && !cake__acl_is_default(user->name))
        return cake__acl_fail(outcome, "ERR the cluster already has the maximum of %u users", CAKE__ACL_USERS_MAX);
    for (; at < count; at++)
        cake__acl_put_user(out, &set->users[at]);
    outcome->changed = 1;
    return true;
}

static bool set_user(const cake__acl_set_t *set, const cake__acl_edit_t *edit, uint64_t revision, uint64_t now_ms,
                     cake__buf_t *out, cake__acl_outcome_t *outcome)
{
    const cake_slice_t name = edit->words[0];
    if (has_space_or_zero(name))
        return cake__acl_fail(outcome, "ERR Usernames can't contain spaces or null characters");
    if (!cake__is_name(name, CAKE__ACL_NAME_MAX))
        return cake__acl_fail(outcome, "ERR a user name must be 1 to %u bytes of UTF-8 without control characters",
                              CAKE__ACL_NAME_MAX);
    const cake__acl_user_t fresh = {.name = name, .created = revision, .permissions = cake__acl_nobody.permissions};
    const cake__acl_user_t *found = cake__acl_find(set, name);
    const bool is_definition = edit->verb == CAKE__ACL_DEFINE_USER;
    if (is_definition && found != NULL && found != &cake__acl_initial_default)
        return cake__acl_fail(outcome, "ERR the user is defined twice; merge the two lines");
    const cake__acl_user_t *old = found != NULL && !is_definition ? found : &fresh;
    cake__buf_t permissions = {.alloc = out->alloc};
    user_draft_t draft;
    draft_init(&draft, old, out->alloc);
    draft.table = edit->commands;
    draft.opens_channels = edit->opens_channels;
    if (old == &fresh)
        selector_reset(&draft.root, draft.opens_channels);
    bool is_done = edit_user(&draft, edit, &permissions, outcome);
    if (is_done && revokes(old, &draft.user)) {
        draft.user.revocations++;
        draft.user.revoked_ms = now_ms;
    }
    is_done = is_done && put_with_user(set, &draft.user, out, outcome);
    cake__buf_free(&permissions);
    return is_done;
}

static bool delete_users(const cake__acl_set_t *set, const cake__acl_edit_t *edit, cake__buf_t *out,
                         cake__acl_outcome_t *outcome)
{
    for (size_t i = 0; i < edit->count; i++) {
        if (cake__acl_is_default(edit->words[i]))
            return cake__acl_fail(outcome, "ERR The 'default' user cannot be removed");
    }
    for (size_t at = 0; at < cake__acl_count(set); at++) {
        size_t i = 0;
        while (i < edit->count && !cake__slice_equal(edit->words[i], set->users[at].name))
            i++;
        if (i == edit->count)
            cake__acl_put_user(out, &set->users[at]);
        else
            outcome->changed++;
    }
    return true;
}

/* An administrator can log in and run ACL SETUSER, and can therefore undo any other change. */
static bool is_administrator(const cake__acl_user_t *user, const cake__acl_edit_t *edit)
{
    const cake_slice_t argv[] = {cake__slice_str("acl"), cake__slice_str("setuser"), user->name};
    const cake__command_t *command = cake__command_find(edit->commands, argv[0]);
    return user->is_on && (user->needs_no_password || user->passwords.len > 0) &&
           !cake__acl_is_ignored(user, edit->has_file) &&
           cake__acl_check(user->permissions, command, argv, CAKE_COUNT_OF(argv)).reason == CAKE__ACL_ALLOWED;
}

static bool check_result(const cake__buf_t *bytes, const cake__acl_edit_t *edit, cake__acl_outcome_t *outcome)
{
    cake__acl_set_t *set;
    if (bytes->len > CAKE__ACL_SET_MAX)
        return cake__acl_fail(outcome, "ERR all users together can have at most %u KiB of rules; delete unused users",
                              CAKE__ACL_SET_MAX >> 10);
    if (edit->verb == CAKE__ACL_DEFINE_USER) /* An operator who can edit the file needs no administrator. */
        return true;
    if (bytes->err != 0 || cake__acl_set_decode(cake__buf_slice(bytes), bytes->alloc, &set) != 0)
        return cake__acl_fail(outcome, "OOM " NO_MEMORY);
    bool has_admin =
        edit->has_file_admin || is_administrator(cake__acl_find(set, cake__slice_str(CAKE__ACL_DEFAULT)), edit);
    for (size_t at = 0; at < set->count && !has_admin; at++)
        has_admin = is_administrator(&set->users[at], edit);
    cake__acl_set_release(set);
    return has_admin || cake__acl_fail(outcome, "ERR the change would remove the last administrator; first create "
                                                "another enabled user who has a password and may run ACL SETUSER");
}

bool cake__acl_apply(const cake__acl_set_t *set, const cake__acl_edit_t *edit, uint64_t revision, uint64_t now_ms,
                     cake__buf_t *out, cake__acl_outcome_t *outcome)
{
    *outcome = (cake__acl_outcome_t){0};
    cake__acl_put_header(out, revision);
    const bool is_done = edit->verb != CAKE__ACL_DELETE_USERS ? set_user(set, edit, revision, now_ms, out, outcome)
                                                              : delete_users(set, edit, out, outcome);
    return is_done && check_result(out, edit, outcome);
}
