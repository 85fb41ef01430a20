/* datacake/users.h: users, passwords and access control lists (ACLs). The HTTP API and the Redis port use the same set
 * of users. See docs/operations/users.md for how to manage the users of a server.
 *
 * A set of users is parsed from text that has one user per line. A line contains the user's name, followed in any order
 * by the password hash, the rights and the access restrictions. The character # starts a comment.
 *
 *   anna     sha256:SALT:HASH  admin
 *   shop     sha256:SALT:HASH  read write  keyspace=web  prefix=session/ prefix=cart/
 *
 * A user without a keyspace= restriction may access all keyspaces, and a user without a prefix= restriction may access
 * all keys. In both restrictions, %XX stands for the byte with the hexadecimal value XX.
 *
 * Passwords are hashed with salted SHA-256. This hash is fast enough for the event loop thread to check a password on
 * every HTTP request, but it protects only passwords that cannot be guessed. Generate passwords from random bytes.
 *
 * A set of users is immutable, and any thread may call these functions. To change the users, parse a new set and look
 * up each logged-in user in the new set with cake_users_renew. */
#ifndef DATACAKE_USERS_H
#define DATACAKE_USERS_H

#include <datacake/base.h>

#ifdef __cplusplus
extern "C" {
#endif

/* This handle represents an immutable, reference-counted set of users. cake_users_parse creates it. */
typedef struct cake_users cake_users_t;

/* This handle represents one user. The set of users owns the handle, which stays valid until the set is freed. */
typedef struct cake_user cake_user_t;

/* These bits are the rights that a user can have. Combine them with the | operator. */
enum cake_right {
    /* The user may read, list and watch keys. */
    CAKE_MAY_READ = 1,
    /* The user may write and delete keys, and change their TTLs. */
    CAKE_MAY_WRITE = 2,
    /* The user may administer the cluster. Such a user also has the other rights and has no restrictions. */
    CAKE_MAY_ADMIN = 4
};

/* This is the maximum number of users in a set. */
#define CAKE_USERS_MAX 10000u

/* This is the size of the message buffer of cake_users_parse, including the terminating zero byte. */
#define CAKE_USERS_MESSAGE_MAX 200u

/* This is the maximum length of a user name. A name consists of letters, digits and the characters _ - . @ and +. */
#define CAKE_USER_NAME_MAX 64u

/* This is the maximum combined number of keyspace= and prefix= restrictions of one user. */
#define CAKE_USER_LIMITS_MAX 32u

/* This is the maximum length of a password, in bytes. */
#define CAKE_PASSWORD_MAX 512u

/* This is the length of a password's salt, in bytes. */
#define CAKE_PASSWORD_SALT_LEN 16u

/* This is the size of a password hash in text form, including the terminating zero byte. */
#define CAKE_PASSWORD_HASH_MAX 105u

/* Parses text and stores a new set of users in *users. The caller owns one reference to the set and gives it up with
 * cake_users_release. The function copies text and *alloc. If alloc is NULL, the C library's allocator is used. message
 * must not be NULL, and receives an explanation of any error.
 *
 * Returns 0 or one of these errors:
 *
 * - CAKE_EPARSE: A line is invalid. The message names the line and the cause, and never quotes text that could be a
 *   password.
 * - CAKE_ENOTFOUND: The text defines no users.
 * - CAKE_ENOMEM: The process is out of memory. */
CAKE_API int cake_users_parse(cake_slice_t text, const cake_alloc_t *alloc, cake_users_t **users,
                              char message[CAKE_USERS_MESSAGE_MAX]);

/* Adds a reference to the set and returns users. users may be NULL. */
CAKE_API cake_users_t *cake_users_retain(cake_users_t *users);

/* Removes a reference from the set, and frees the set when the last reference is gone. users may be NULL. */
CAKE_API void cake_users_release(cake_users_t *users);

/* Returns the number of users in the set. */
CAKE_API size_t cake_users_count(const cake_users_t *users);

/* Returns the user at a zero-based index, or NULL if the index is out of range. Users are sorted by name. */
CAKE_API const cake_user_t *cake_users_at(const cake_users_t *users, size_t index);

/* Returns the user with the given name, or NULL if the set has no such user. */
CAKE_API const cake_user_t *cake_users_find(const cake_users_t *users, cake_slice_t name);

/* Checks a name and a password, and stores the matching user in *user. After an error, *user is NULL. The function
 * computes and compares a hash even if the name is unknown, so a wrong name takes as long as a wrong password.
 *
 * Returns 0, CAKE_EUNAUTHENTICATED if the name or the password is wrong, or CAKE_ENOMEM. */
CAKE_API int cake_users_login(const cake_users_t *users, cake_slice_t name, cake_slice_t password,
                              const cake_user_t **user);

/* Looks up a user of an older set in the set users. Returns the user's entry in users, which carries the new rights.
 * Returns NULL if the user was removed or has a different password hash. */
CAKE_API const cake_user_t *cake_users_renew(const cake_users_t *users, const cake_user_t *user);

/* Returns the user's name. The set owns the string. */
CAKE_API const char *cake_user_name(const cake_user_t *user);

/* Returns the user's rights as a combination of the bits in enum cake_right. */
CAKE_API unsigned cake_user_rights(const cake_user_t *user);

/* Returns the number of the line that defines the user. The first line of the text is line 1. */
CAKE_API size_t cake_user_line(const cake_user_t *user);

/* This keyspace holds the Lua functions of the Redis port. Writing to it requires the admin right. */
#define CAKE_FUNCTIONS_KEYSPACE "redis-functions"

/* These are the kinds of access to which the HTTP API maps its routes, and the Redis port its commands. */
typedef enum cake_access {
    /* The request reads a key, or all keys with a prefix. */
    CAKE_ACCESS_READ = 1,
    /* The request writes or deletes a key, or all keys with a prefix. */
    CAKE_ACCESS_WRITE = 2,
    /* The request both reads and writes, as an increment does. */
    CAKE_ACCESS_UPDATE = 3,
    /* The request selects a keyspace, or reveals that the keyspace exists. */
    CAKE_ACCESS_SELECT = 4,
    /* The request starts to watch a keyspace. Check each reported key with CAKE_ACCESS_READ. */
    CAKE_ACCESS_WATCH = 5,
    /* The request starts a bulk write to a keyspace. Check each key with CAKE_ACCESS_WRITE. */
    CAKE_ACCESS_BULK_WRITE = 6,
    /* The request lists the keyspaces. Check each keyspace with CAKE_ACCESS_SELECT. */
    CAKE_ACCESS_LIST_KEYSPACES = 7,
    /* The request reads the state of the whole node, such as its metrics. */
    CAKE_ACCESS_STATUS = 8,
    /* The request administers the node or the cluster. */
    CAKE_ACCESS_ADMIN = 9
} cake_access_t;

/* This is the result of cake_user_check. If there are several reasons for a denial, the first in this list applies. */
typedef enum cake_permission {
    /* The user may make the request. */
    CAKE_PERMITTED = 0,
    /* The user lacks the admin right. */
    CAKE_DENIED_ADMIN = 1,
    /* The user lacks the write right. */
    CAKE_DENIED_WRITE = 2,
    /* The user lacks the read right. */
    CAKE_DENIED_READ = 3,
    /* The request covers the whole node, but the user has restrictions. */
    CAKE_DENIED_NODE = 4,
    /* The user's keyspace= restrictions exclude the keyspace. */
    CAKE_DENIED_KEYSPACE = 5,
    /* The user's prefix= restrictions exclude the key. */
    CAKE_DENIED_KEY = 6
} cake_permission_t;

/* Checks a kind of access against the user's rights and restrictions, and returns CAKE_PERMITTED or the reason for the
 * denial. An empty key stands for the whole keyspace, and a NULL keyspace stands for all keyspaces. An unknown kind
 * requires the admin right. */
CAKE_API cake_permission_t cake_user_check(const cake_user_t *user, cake_access_t kind, const char *keyspace,
                                           cake_slice_t key);

/* Returns true if the user has all of the given rights on a key, and therefore on every key that begins with that key.
 * If rights is 0, the function checks only the user's restrictions. An empty key stands for the whole keyspace, and a
 * NULL keyspace stands for all keyspaces. */
CAKE_API bool cake_user_may(const cake_user_t *user, unsigned rights, const char *keyspace, cake_slice_t key);

/* Returns true if the user's keyspace= restrictions allow the keyspace, even if the user may access only some of its
 * keys. */
CAKE_API bool cake_user_has_keyspace(const cake_user_t *user, const char *keyspace);

/* Returns the user's keyspace= restriction at a zero-based index, in the order of the user's line. Returns NULL if the
 * index is out of range. The set owns the string. */
CAKE_API const char *cake_user_keyspace(const cake_user_t *user, size_t index);

/* Returns the user's prefix= restriction at a zero-based index, in the order of the user's line. Returns an empty slice
 * if the index is out of range. The set owns the bytes. */
CAKE_API cake_slice_t cake_user_prefix(const cake_user_t *user, size_t index);

/* Hashes a password and writes the string "sha256:SALT:HASH" to out, for use in a user's line. Fill salt with random
 * bytes before the call.
 *
 * Returns 0, CAKE_EINVAL if the password is empty or longer than CAKE_PASSWORD_MAX, or CAKE_ENOMEM. */
CAKE_API int cake_password_hash(cake_slice_t password, const uint8_t salt[CAKE_PASSWORD_SALT_LEN],
                                char out[CAKE_PASSWORD_HASH_MAX]);

#ifdef __cplusplus
}
#endif

#endif
