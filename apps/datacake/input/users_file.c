/* users_file.c: see users_file.h. */
#include "input/users_file.h"

#include "datadir/for_server.h"

#include <stdio.h>
#include <string.h>

_Static_assert(CAKE_USERS_MESSAGE_MAX <= PLAIN_MESSAGE_MAX, "one message for both");

int users_file_read(const char *path, cake_users_t **users, char message[PLAIN_MESSAGE_MAX])
{
    text_t text = TEXT_INIT(0);
    *users = NULL;
    int err = plain_read_file(path, USERS_FILE_MAX, &text, message);
    if (err == 0)
        err = cake_users_parse((cake_slice_t){text.data, text.len}, NULL, users, message);
    text_free(&text);
    return err;
}

int password_read(const char *path, char password[CAKE_PASSWORD_MAX + 1], char message[PLAIN_MESSAGE_MAX])
{
    text_t text = TEXT_INIT(0);
    int err = plain_read_file(path, 8 * CAKE_PASSWORD_MAX, &text, message);
    bool is_text = err == 0 && text.len > 0 && strlen(text.data) == text.len;
    while (is_text && text.len > 0 && text.data[text.len - 1] == '\n')
        text.data[--text.len] = 0;
    const char *line = is_text ? plain_trim(text.data) : "";
    size_t len = strlen(line);
    if (err == 0 && (len == 0 || len > CAKE_PASSWORD_MAX || !is_utf8_name(line, len))) {
        snprintf(message, PLAIN_MESSAGE_MAX,
                 "the file must contain the password as one line of text, at most %u bytes long", CAKE_PASSWORD_MAX);
        err = CAKE_EPARSE;
    }
    snprintf(password, CAKE_PASSWORD_MAX + 1, "%s", err == 0 ? line : "");
    text_free_secret(&text);
    return err;
}

bool password_to_rule(const char *password, char out[PASSWORD_RULE_MAX])
{
    _Static_assert(PASSWORD_RULE_MAX == 1 + CAKE__DIGEST_LEN + 1, "The rule must fit.");
    cake__digest_t digest = cake__digest_begin();
    cake__digest_add(&digest, password, strlen(password));
    out[0] = '#';
    return cake__digest_end(&digest, out + 1);
}
