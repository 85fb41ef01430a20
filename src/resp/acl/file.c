#include "resp/acl/file.h"

#include "resp/commands/registry.h"
#include "storage/storage.h"

#define SPACES " \t\r"

typedef struct {
    const cake__acl_file_t *file;
    cake__command_table_t commands;
    cake_slice_t words[CAKE__ACL_WORDS_MAX]; /* These are the words of the current line. */
    cake__acl_set_t *set;                    /* The set has the users of the previous lines. */
} file_parser_t;

/* Returns the number of words of the line, of which only the first CAKE__ACL_WORDS_MAX are stored. */
static size_t split_line(const char *line, cake_slice_t *words)
{
    size_t count = 0;
    for (size_t len; (len = strcspn(line += strspn(line, SPACES), SPACES "\n")) > 0; line += len, count++) {
        if (count < CAKE__ACL_WORDS_MAX)
            words[count] = cake__slice(line, len);
    }
    return count;
}

static bool replace_set(file_parser_t *parser, const cake__buf_t *bytes, cake__acl_outcome_t *outcome)
{
    cake__acl_set_t *set;
    if (bytes->err != 0 || cake__acl_set_decode(cake__buf_slice(bytes), bytes->alloc, &set) != 0)
        return cake__acl_fail(outcome, "out of memory");
    cake__acl_set_release(parser->set);
    parser->set = set;
    return true;
}

static bool define_user(file_parser_t *parser, size_t count, cake__buf_t *bytes, cake__acl_outcome_t *outcome)
{
    const cake__acl_edit_t edit = {CAKE__ACL_DEFINE_USER,
                                   parser->words + 1,
                                   count - 1,
                                   &parser->commands,
                                   .opens_channels = parser->file->opens_channels,
                                   .denials = parser->file->denials,
                                   .password_rule = parser->file->password_rule};
    cake__acl_outcome_t result;
    bytes->len = 0;
    if (cake__acl_apply(parser->set, &edit, CAKE__ACL_CONFIGURED, 0, bytes, &result))
        return replace_set(parser, bytes, outcome);
    const cake_slice_t name = parser->words[1];
    return cake__acl_fail(outcome, "user %.*s: %s", (int)cake__min_u64(name.len, 40), (const char *)name.data,
                          strchr(result.error, ' ') + 1); /* The first word of an error reply is its code. */
}

/* A malformed line may contain a password, so its error has only the number of the line. */
static bool parse_lines(file_parser_t *parser, const char *text, cake__buf_t *bytes, cake__acl_outcome_t *outcome)
{
    for (size_t number = 1; *text != '\0'; number++) {
        const size_t count = split_line(text, parser->words);
        text += strcspn(text, "\n");
        text += *text == '\n';
        if (count == 0 || cake__slice_has_prefix(parser->words[0], cake__slice_str("#")))
            continue;
        if (count < 2 || count > CAKE__ACL_WORDS_MAX || !cake__slice_equal(parser->words[0], cake__slice_str("user")) ||
            strchr("><#", *(const char *)parser->words[1].data) != NULL)
            return cake__acl_fail(outcome, "line %zu must have the word \"user\", a name, and at most %u rules", number,
                                  CAKE__ACL_WORDS_MAX - 2);
        if (!define_user(parser, count, bytes, outcome))
            return false;
    }
    return true;
}

static bool add_missing_default(file_parser_t *parser, cake__buf_t *bytes, cake__acl_outcome_t *outcome)
{
    return cake__acl_find(parser->set, cake__slice_str(CAKE__ACL_DEFAULT)) != &cake__acl_initial_default ||
           parse_lines(parser, "user " CAKE__ACL_DEFAULT " on nopass ~* &* +@all", bytes, outcome);
}

static cake__acl_set_t *parse_file(const cake__acl_file_t *file, const cake_alloc_t *alloc,
                                   cake__acl_outcome_t *outcome)
{
    file_parser_t *parser = cake__malloc(alloc, sizeof *parser);
    if (parser == NULL) {
        (void)cake__acl_fail(outcome, "out of memory");
        return NULL;
    }
    parser->file = file;
    parser->set = NULL;
    cake__command_table_init(&parser->commands);
    cake__command_table_add(&parser->commands, cake__data_commands);
    cake__command_table_add(&parser->commands, file->command_lists);
    cake__buf_t bytes = {.alloc = alloc};
    cake__acl_put_header(&bytes, CAKE__ACL_CONFIGURED);
    const bool is_valid = replace_set(parser, &bytes, outcome) && parse_lines(parser, file->text, &bytes, outcome) &&
                          add_missing_default(parser, &bytes, outcome);
    cake__acl_set_t *set = is_valid ? cake__acl_set_retain(parser->set) : NULL;
    cake__acl_set_release(parser->set);
    cake__buf_free(&bytes);
    cake__free(alloc, parser);
    return set;
}

/* The file is parsed twice, because the rules of a user do not show which of their limits come from the denials. */
cake__acl_set_t *cake__acl_file_parse(const cake__acl_file_t *file, const cake_alloc_t *alloc,
                                      cake__acl_outcome_t *outcome)
{
    const cake_slice_t name = cake__slice_str(CAKE__ACL_DEFAULT);
    cake__acl_file_t without_denials = *file;
    without_denials.denials = NULL;
    cake__acl_set_t *plain = parse_file(&without_denials, alloc, outcome);
    cake__acl_set_t *set = plain == NULL ? NULL : parse_file(file, alloc, outcome);
    for (size_t i = 0; i < cake__acl_count(set); i++) {
        if (cake__acl_is_default(set->users[i].name))
            set->users[i].inherits_permissions = cake__acl_find(plain, name)->is_unrestricted;
    }
    cake__acl_set_release(plain);
    return set;
}

/* ---- The composed default user ----------------------------------------------------------------------------------- */

/* The root selector of a user who inherits permissions has the rule "+@all", and then the denials. The result begins
 * with the space between the two. */
static cake_slice_t denials_of(const cake__acl_user_t *configured)
{
    const size_t skipped = strlen("+@all");
    cake__reader_t reader = cake__reader(configured->permissions.data, configured->permissions.len);
    cake__acl_selector_t root = {0};
    (void)cake__acl_next_selector(&reader, &root);
    CAKE_ASSERT(cake__slice_has_prefix(root.commands, cake__slice_str("+@all")));
    return cake__slice((const char *)root.commands.data + skipped, root.commands.len - skipped);
}

/* The last rule that matches decides, so every selector ends with the denials. A selector only adds rights, so the
 * selectors that exceed the limit of the buffer can safely be omitted. Returns the selectors that fit. */
static cake_slice_t subtract_denials(cake_slice_t permissions, cake_slice_t denials, cake__buf_t *out)
{
    cake__reader_t reader = cake__reader(permissions.data, permissions.len);
    size_t complete_len = 0;
    for (cake__acl_selector_t selector; cake__acl_next_selector(&reader, &selector);) {
        cake__put_varint(out, selector.commands.len + denials.len);
        cake__put_bytes(out, selector.commands.data, selector.commands.len);
        cake__put_bytes(out, denials.data, denials.len);
        cake__put_string(out, selector.keys);
        cake__put_string(out, selector.channels);
        complete_len = out->err == 0 ? out->len : complete_len;
    }
    return complete_len == 0 ? cake__acl_nobody.permissions : cake__slice(out->data, complete_len);
}

static void inherit_permissions(const cake__acl_user_t *configured, const cake__acl_user_t *replicated,
                                cake__acl_composed_t *out)
{
    uint8_t bytes[CAKE__ACL_PERMISSIONS_MAX];
    cake__buf_t permissions = {.data = bytes, .capacity = sizeof bytes, .max = sizeof bytes};
    cake__buf_t ticket = {.data = out->ticket, .capacity = sizeof out->ticket, .max = sizeof out->ticket};
    cake__acl_put_ticket(&ticket, configured->name,
                         subtract_denials(replicated->permissions, denials_of(configured), &permissions));
    const bool is_ticket = cake__acl_read_ticket(cake__buf_slice(&ticket), &out->user);
    CAKE_ASSERT(is_ticket);
    out->user.inherits_permissions = true;
    out->user.has_slot_order = configured->has_slot_order || replicated->has_slot_order;
    out->user.max_staleness_ms =
        configured->max_staleness_ms != 0 ? configured->max_staleness_ms : replicated->max_staleness_ms;
}

void cake__acl_compose(const cake__acl_user_t *configured, const cake__acl_user_t *replicated,
                       cake__acl_composed_t *out)
{
    if (configured->inherits_permissions)
        inherit_permissions(configured, replicated, out);
    else
        out->user = *configured;
    out->user.created = CAKE__ACL_CONFIGURED;
    out->user.is_on = replicated->is_on;
    out->user.needs_no_password = replicated->needs_no_password;
    out->user.passwords = replicated->passwords;
}
