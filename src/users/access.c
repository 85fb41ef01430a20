/* access.c: the access check of the HTTP API and the Redis port. Each port maps its routes or commands to a kind of
 * access, and the table in this file says what that kind requires of a user. */
#include "users/users.h"

#define LIBRARY_PREFIX "datacake."
#define LOCKS_KEYSPACE "datacake.locks" /* This is CAKE_LOCKS, which belongs to a higher layer. */

/* A scope says which of a user's restrictions apply. */
typedef enum access_scope {
    SCOPE_NONE,     /* No restriction applies. */
    SCOPE_KEYSPACE, /* The keyspace must be allowed. */
    SCOPE_KEY,      /* The keyspace and the key must be allowed. */
    SCOPE_NODE      /* The user must have no restrictions. */
} access_scope_t;

typedef struct access_rule {
    unsigned rights;
    access_scope_t scope;
} access_rule_t;

static const access_rule_t RULES[] = {
    [CAKE_ACCESS_READ] = {CAKE_MAY_READ, SCOPE_KEY},
    [CAKE_ACCESS_WRITE] = {CAKE_MAY_WRITE, SCOPE_KEY},
    [CAKE_ACCESS_UPDATE] = {CAKE_MAY_READ | CAKE_MAY_WRITE, SCOPE_KEY},
    [CAKE_ACCESS_SELECT] = {0, SCOPE_KEYSPACE},
    [CAKE_ACCESS_WATCH] = {CAKE_MAY_READ, SCOPE_KEYSPACE},
    [CAKE_ACCESS_BULK_WRITE] = {CAKE_MAY_WRITE, SCOPE_KEYSPACE},
    [CAKE_ACCESS_LIST_KEYSPACES] = {CAKE_MAY_READ, SCOPE_NONE},
    [CAKE_ACCESS_STATUS] = {CAKE_MAY_READ, SCOPE_NODE},
    [CAKE_ACCESS_ADMIN] = {CAKE_MAY_ADMIN, SCOPE_NODE},
};

bool cake_user_has_keyspace(const cake_user_t *user, const char *keyspace)
{
    for (size_t i = 0; i < user->keyspace_count && keyspace != NULL; i++)
        if (strcmp(user->limits[i].data, keyspace) == 0)
            return true;
    return user->keyspace_count == 0;
}

static bool user_has_key(const cake_user_t *user, cake_slice_t key)
{
    for (size_t i = 0; i < user->prefix_count; i++) {
        cake_slice_t prefix = cake_user_prefix(user, i);
        if (key.len >= prefix.len && cake__slice_equal(cake__slice(key.data, prefix.len), prefix))
            return true;
    }
    return user->prefix_count == 0;
}

/* A function runs with the rights of its caller, so a user who could replace it would gain those rights. The keyspaces
 * of the library describe the cluster itself, such as its groups. Only the locks among them belong to clients. */
static bool is_written_by_admins(const char *keyspace)
{
    return strcmp(keyspace, CAKE_FUNCTIONS_KEYSPACE) == 0 ||
           (strncmp(keyspace, LIBRARY_PREFIX, strlen(LIBRARY_PREFIX)) == 0 && strcmp(keyspace, LOCKS_KEYSPACE) != 0);
}

static cake_permission_t rule_check(access_rule_t rule, const cake_user_t *user, const char *keyspace, cake_slice_t key)
{
    if ((rule.rights & CAKE_MAY_WRITE) != 0 && keyspace != NULL && is_written_by_admins(keyspace))
        rule.rights |= CAKE_MAY_ADMIN;
    const unsigned missing = rule.rights & ~user->rights;
    if (missing >= CAKE_MAY_ADMIN)
        return CAKE_DENIED_ADMIN;
    if (missing != 0)
        return missing >= CAKE_MAY_WRITE ? CAKE_DENIED_WRITE : CAKE_DENIED_READ;
    if (rule.scope == SCOPE_NODE && user->keyspace_count + user->prefix_count > 0)
        return CAKE_DENIED_NODE;
    if (rule.scope != SCOPE_NONE && !cake_user_has_keyspace(user, keyspace))
        return CAKE_DENIED_KEYSPACE;
    return rule.scope == SCOPE_KEY && !user_has_key(user, key) ? CAKE_DENIED_KEY : CAKE_PERMITTED;
}

cake_permission_t cake_user_check(const cake_user_t *user, cake_access_t kind, const char *keyspace, cake_slice_t key)
{
    const bool is_known = kind >= CAKE_ACCESS_READ && (size_t)kind < CAKE_COUNT_OF(RULES);
    return rule_check(RULES[is_known ? kind : CAKE_ACCESS_ADMIN], user, keyspace, key);
}

bool cake_user_may(const cake_user_t *user, unsigned rights, const char *keyspace, cake_slice_t key)
{
    return rule_check((access_rule_t){rights, SCOPE_KEY}, user, keyspace, key) == CAKE_PERMITTED;
}
