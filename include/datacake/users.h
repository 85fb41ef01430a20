/* datacake/users.h: who may do what with which keys. One set serves clients of Redis and of HTTP (docs/operators.md).
 *
 *   # a user a line: the name, then in any order the hash of its password, its rights and its limits
 *   anna     sha256:SALT:HASH  admin
 *   shop     sha256:SALT:HASH  read write  keyspace=web  prefix=session/ prefix=cart/
 *
 * Without keyspace= a user has all keyspaces, without prefix= all keys. In both, %XX stands for a byte.
 *
 * The hash is a fast one, so that a node's loop can check a password, and every HTTP request bring one. That protects
 * passwords that nobody can guess: make them of random bytes.
 *
 * A set never changes, and any thread may use it. To replace it, parse another, and look for each user with
 * cake_users_renew. */
#ifndef DATACAKE_USERS_H
#define DATACAKE_USERS_H

#include <datacake/base.h>

#ifdef __cplusplus
extern "C" {
#endif

typedef struct cake_users cake_users_t;
typedef struct cake_user cake_user_t; /* lives as long as its set */

/* Bits. Who has admin has the others too, and no limits. */
enum cake_right { CAKE_MAY_READ = 1, CAKE_MAY_WRITE = 2, CAKE_MAY_ADMIN = 4 };

#define CAKE_USERS_MAX         10000u
#define CAKE_USERS_MESSAGE_MAX 200u
#define CAKE_USER_NAME_MAX     64u /* letters, digits and _ - . @ + */
#define CAKE_USER_LIMITS_MAX   32u /* keyspaces and prefixes of one user together */
#define CAKE_PASSWORD_MAX      512u
#define CAKE_PASSWORD_SALT_LEN 16u
#define CAKE_PASSWORD_HASH_MAX 105u /* as text, with its zero */

/* The text is not needed afterwards; alloc, which may be NULL, is copied. CAKE_EPARSE: message names the line and the
 * cause, and never quotes what may be a password. CAKE_ENOTFOUND: it has no user. CAKE_ENOMEM. */
CAKE_API int cake_users_parse(cake_slice_t text, const cake_alloc_t *alloc, cake_users_t **users,
                              char message[CAKE_USERS_MESSAGE_MAX]);
/* A set is freed when it was released once more than it was retained. Both take NULL. */
CAKE_API cake_users_t *cake_users_retain(cake_users_t *users);
CAKE_API void cake_users_release(cake_users_t *users);

CAKE_API size_t cake_users_count(const cake_users_t *users);
CAKE_API const cake_user_t *cake_users_at(const cake_users_t *users, size_t index); /* by name; NULL: past the end */
CAKE_API const cake_user_t *cake_users_find(const cake_users_t *users, cake_slice_t name); /* NULL: there is none */

/* CAKE_EUNAUTHENTICATED, after the same hash and comparison whether the name or the password is wrong. CAKE_ENOMEM. */
CAKE_API int cake_users_login(const cake_users_t *users, cake_slice_t name, cake_slice_t password,
                              const cake_user_t **user);
/* A user of another set, with the rights that it has in this one. NULL: it is gone, or has another password. */
CAKE_API const cake_user_t *cake_users_renew(const cake_users_t *users, const cake_user_t *user);

CAKE_API const char *cake_user_name(const cake_user_t *user);
CAKE_API unsigned cake_user_rights(const cake_user_t *user);
CAKE_API size_t cake_user_line(const cake_user_t *user); /* of the text, from 1 */
/* Whether it has all these rights (0 asks for none) on a key, and so on all keys that begin with it. The empty key
 * stands for the whole keyspace, keyspace NULL for all of them. */
CAKE_API bool cake_user_may(const cake_user_t *user, unsigned rights, const char *keyspace, cake_slice_t key);
/* Whether it may use a keyspace at all, if only some keys of it. */
CAKE_API bool cake_user_has_keyspace(const cake_user_t *user, const char *keyspace);
/* Its limits in the order of its line. Past the last one: NULL, and an empty slice. */
CAKE_API const char *cake_user_keyspace(const cake_user_t *user, size_t index);
CAKE_API cake_slice_t cake_user_prefix(const cake_user_t *user, size_t index);

/* "sha256:SALT:HASH", for a user's line. salt: random bytes. CAKE_EINVAL: the password is empty or too long.
 * CAKE_ENOMEM. */
CAKE_API int cake_password_hash(cake_slice_t password, const uint8_t salt[CAKE_PASSWORD_SALT_LEN],
                                char out[CAKE_PASSWORD_HASH_MAX]);

#ifdef __cplusplus
}
#endif

#endif
