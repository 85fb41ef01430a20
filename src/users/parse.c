/* parse.c: a set of users from its text. A word that is not understood refuses all of it: a limit that was passed over
 * would give a user more than was meant. */
#include "users/users.h"

#include <openssl/evp.h>
#include <stdio.h>

#include "base/sort.h"

#define ALL_RIGHTS (CAKE_MAY_READ | CAKE_MAY_WRITE | CAKE_MAY_ADMIN)

/* One line, while it is read. Its words are cut and decoded where they lie. */
typedef struct line {
    char *at; /* what is left of it, up to a zero */
    char *message;
    unsigned word_count;
    cake_user_t user;
    bool has_password;
    cake_slice_t keyspaces[CAKE_USER_LIMITS_MAX], prefixes[CAKE_USER_LIMITS_MAX];
} line_t;

static int refuse(const line_t *line, const char *format, ...) CAKE_PRINTF(2, 3);

static int refuse(const line_t *line, const char *format, ...)
{
    va_list list;
    int len = snprintf(line->message, CAKE_USERS_MESSAGE_MAX, "line %zu: ", line->user.line);
    va_start(list, format);
    vsnprintf(line->message + len, CAKE_USERS_MESSAGE_MAX - (size_t)len, format, list);
    va_end(list);
    return CAKE_EPARSE;
}

/* ---- words ------------------------------------------------------------------------------------------------------- */

/* Bytes of the space that text begins with, or 0. Text copied from a page has no-break ones. */
static size_t space_len(const char *text)
{
    if (text[0] == '\xc2' && text[1] == '\xa0')
        return 2;
    return text[0] == ' ' || text[0] == '\t' || text[0] == '\r';
}

/* NULL at the end of the line, or where its comment begins. */
static char *next_word(line_t *line)
{
    while (space_len(line->at) > 0)
        line->at += space_len(line->at);
    char *word = line->at;
    if (*word == '\0' || *word == '#')
        return NULL;
    char *end = word;
    while (*end != '\0' && space_len(end) == 0)
        end++;
    line->at = end + space_len(end);
    *end = '\0';
    line->word_count++;
    return word;
}

/* What follows, if the word begins so in whatever capitals; else NULL. */
static char *behind(char *word, const char *start)
{
    for (; *start != '\0'; word++, start++)
        if ((*word >= 'A' && *word <= 'Z' ? *word | 0x20 : *word) != *start)
            return NULL;
    return word;
}

static bool is_user_name(const char *word)
{
    size_t len = strspn(word, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-.@+");
    return word[len] == '\0' && len <= CAKE_USER_NAME_MAX;
}

/* ---- what a word says -------------------------------------------------------------------------------------------- */

/* "read", or several with commas: "read,write". 0: it is something else. */
static unsigned rights_of(char *word)
{
    unsigned rights = 0;
    while (*word != '\0') {
        char *end;
        if ((end = behind(word, "read")) != NULL)
            rights |= CAKE_MAY_READ;
        else if ((end = behind(word, "write")) != NULL)
            rights |= CAKE_MAY_WRITE;
        else if ((end = behind(word, "admin")) != NULL)
            rights |= ALL_RIGHTS;
        if (end == NULL || (*end != '\0' && *end != ','))
            return 0;
        word = end + (*end == ',');
    }
    return rights;
}

/* Quotes, stars and commas would be taken as they stand, which whoever writes them does not mean. */
static int take_limit(line_t *line, const char *what, char *text, cake_slice_t *out)
{
    size_t len = 0;
    if (text[strcspn(text, "\"'*,")] != '\0')
        return refuse(
            line,
            "%s= does not accept quotes, * or commas: repeat it for each value, and write these characters as %%XX",
            what);
    for (const char *from = text; *from != '\0';) {
        int byte = *from != '%' ? (unsigned char)*from : from[1] == '\0' ? -1 : cake__users_hex_byte(from + 1);
        if (byte < 0)
            return refuse(line,
                          "%s= has a %% that is not followed by two hexadecimal digits; write %%25 for a percent sign",
                          what);
        from += *from == '%' ? 3 : 1;
        text[len++] = (char)byte;
    }
    text[len] = '\0';
    *out = cake__slice(text, len);
    return len > 0 ? 0 : refuse(line, "%s= needs a value; omit it for no restriction", what);
}

static int take_keyspace(line_t *line, char *text)
{
    cake_slice_t *keyspace = &line->keyspaces[line->user.keyspace_count++];
    int err = take_limit(line, "keyspace", text, keyspace);
    if (err == 0 && !cake__is_name(*keyspace, CAKE_KEYSPACE_NAME_MAX))
        return refuse(line, "a keyspace name must be at most %u bytes of UTF-8 without control characters",
                      CAKE_KEYSPACE_NAME_MAX);
    return err;
}

static int take_password(line_t *line, const char *word)
{
    if (line->has_password)
        return refuse(line, "a user can have only one password hash");
    line->has_password = cake__password_parse(cake__slice_str(word), &line->user.password);
    if (!line->has_password)
        return refuse(line, "the password hash is truncated or damaged: expected sha256:, 32 hexadecimal digits, a "
                            "colon and 64 hexadecimal digits");
    return 0;
}

static int take_word(line_t *line, char *word)
{
    cake_user_t *user = &line->user;
    char *keyspace = behind(word, "keyspace="), *prefix = behind(word, "prefix=");
    if (behind(word, CAKE__PASSWORD_SCHEME) != NULL)
        return take_password(line, word);
    if (keyspace == NULL && prefix == NULL) {
        unsigned rights = rights_of(word);
        user->rights |= rights;
        if (rights == 0)
            return refuse(line,
                          "word %u is not recognized: expected sha256:SALT:HASH, read, write, admin, keyspace=NAME or "
                          "prefix=TEXT",
                          line->word_count);
        return 0;
    }
    if (user->keyspace_count + user->prefix_count == CAKE_USER_LIMITS_MAX)
        return refuse(line, "a user cannot have more than %u keyspaces and prefixes", CAKE_USER_LIMITS_MAX);
    if (keyspace != NULL)
        return take_keyspace(line, keyspace);
    return take_limit(line, "prefix", prefix, &line->prefixes[user->prefix_count++]);
}

/* ---- lines ------------------------------------------------------------------------------------------------------- */

static int add_user(cake_users_t *users, line_t *line)
{
    cake_user_t *user = &line->user;
    size_t limit_count = user->keyspace_count + user->prefix_count;
    if (!line->has_password)
        return refuse(line, "the password hash is missing (sha256:SALT:HASH)");
    if (user->rights == 0)
        return refuse(line, "the rights are missing: add read, write, both, or admin");
    if ((user->rights & CAKE_MAY_ADMIN) != 0 && limit_count > 0)
        return refuse(line, "admin cannot be restricted by keyspace= or prefix=; use read write instead");
    if (users->count == CAKE_USERS_MAX)
        return refuse(line, "the file has more than %u users", CAKE_USERS_MAX);
    cake_user_t *grown = cake__grow(&users->alloc, users->users, users->count, &users->capacity, sizeof(*grown));
    if (grown == NULL)
        return CAKE_ENOMEM;
    users->users = grown;
    if (limit_count > 0) {
        memcpy(line->keyspaces + user->keyspace_count, line->prefixes, user->prefix_count * sizeof(cake_slice_t));
        user->limits = cake__memdup(&users->alloc, line->keyspaces, limit_count * sizeof(cake_slice_t));
        if (user->limits == NULL)
            return CAKE_ENOMEM;
    }
    users->users[users->count++] = *user;
    return 0;
}

static int take_line(cake_users_t *users, line_t *line, size_t len)
{
    for (size_t i = 0; i < len; i++)
        if (((unsigned char)line->at[i] < ' ' && space_len(line->at + i) == 0) || line->at[i] == 0x7f)
            return refuse(line, "found a control character; is this a text file?");
    char *word = next_word(line);
    if (word == NULL)
        return 0;
    if (!is_user_name(word))
        return refuse(
            line, "a line must begin with a user name (up to %u letters, digits and _ - . @ +), followed by a space",
            CAKE_USER_NAME_MAX);
    line->user.name = cake__slice_str(word);
    int err = 0;
    while (err == 0 && (word = next_word(line)) != NULL)
        err = take_word(line, word);
    return err != 0 ? err : add_user(users, line);
}

static int compare_users(const void *a, const void *b)
{
    const cake_user_t *first = a, *second = b;
    int order = cake__slice_compare(first->name, second->name);
    return order != 0 ? order : (first->line > second->line) - (first->line < second->line);
}

static int take_lines(cake_users_t *users, size_t len, char *message)
{
    size_t number = 0;
    for (char *at = users->text, *end = at + len; at < end;) {
        char *line_end = memchr(at, '\n', (size_t)(end - at));
        line_end = line_end != NULL ? line_end : end;
        *line_end = '\0';
        line_t line = {.at = at, .message = message, .user = {.line = ++number}};
        int err = take_line(users, &line, (size_t)(line_end - at));
        if (err != 0)
            return err;
        at = line_end + 1;
    }
    if (users->count == 0) {
        snprintf(message, CAKE_USERS_MESSAGE_MAX, "the file contains no users");
        return CAKE_ENOTFOUND;
    }
    cake__sort(users->users, users->count, sizeof(cake_user_t), compare_users);
    for (const cake_user_t *user = users->users + 1; user < users->users + users->count; user++)
        if (cake__slice_equal(user->name, user[-1].name))
            return refuse(&(line_t){.message = message, .user = *user}, "user %s is already defined on line %zu",
                          cake_user_name(user), user[-1].line);
    return 0;
}

int cake_users_parse(cake_slice_t text, const cake_alloc_t *alloc, cake_users_t **out,
                     char message[CAKE_USERS_MESSAGE_MAX])
{
    *out = NULL;
    snprintf(message, CAKE_USERS_MESSAGE_MAX, "%s", cake_strerror(CAKE_ENOMEM));
    alloc = cake__alloc_or_default(alloc);
    cake_users_t *users = cake__calloc(alloc, 1, sizeof(*users));
    if (users == NULL)
        return CAKE_ENOMEM;
    atomic_init(&users->references, 1);
    users->alloc = *alloc;
    users->sha256 = EVP_MD_fetch(NULL, "SHA256", NULL);
    users->text = cake__malloc(alloc, text.len + 1);
    if (users->text != NULL && text.len > 0)
        memcpy(users->text, text.data, text.len);
    int err = users->text == NULL || users->sha256 == NULL ? CAKE_ENOMEM : take_lines(users, text.len, message);
    if (err != 0) {
        cake_users_release(users);
        return err;
    }
    message[0] = '\0';
    *out = users;
    return 0;
}
