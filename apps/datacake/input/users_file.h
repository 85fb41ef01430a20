/* users_file.h: the file of users (datacake/users.h), and a file with one password, as people save them. */
#ifndef DATACAKE_APP_USERS_FILE_H
#define DATACAKE_APP_USERS_FILE_H

#include <datacake/users.h>

#include "input/plain.h"

#define USERS_FILE_MAX (16u << 20)

/* Both return 0, or an error with the reason in message, which never shows a password. */
int users_file_read(const char *path, cake_users_t **users, char message[PLAIN_MESSAGE_MAX]);
/* One line; the spaces around it are no part of the password. */
int password_read(const char *path, char password[CAKE_PASSWORD_MAX + 1], char message[PLAIN_MESSAGE_MAX]);

#define PASSWORD_RULE_MAX 66u /* The rule has # and a SHA-256 digest in hexadecimal. */
/* Writes the ACL rule that adds the password. Returns false if the process is out of memory. */
bool password_to_rule(const char *password, char out[PASSWORD_RULE_MAX]);

#endif
