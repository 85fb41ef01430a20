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

cake__acl_set_t *cake__acl_file_parse(const cake__acl_file_t *file, const cake_alloc_t *alloc,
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
