/* A text of users is refused with a reason, or gives users that can be found and keep to their limits. */
#include "users/users.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    char message[CAKE_USERS_MESSAGE_MAX];
    cake_users_t *users;
    int err = cake_users_parse(cake__slice(data, size), NULL, &users, message);
    CAKE_ASSERT(err == 0 ? cake_users_count(users) > 0 : users == NULL && message[0] != '\0');
    for (size_t i = 0; err == 0 && i < cake_users_count(users); i++) {
        const cake_user_t *user = cake_users_at(users, i);
        const char *keyspace = cake_user_keyspace(user, 0);
        cake_slice_t prefix = cake_user_prefix(user, 0);
        CAKE_ASSERT(cake_users_find(users, cake_slice_str(cake_user_name(user))) == user);
        /* Only an admin may write to the keyspaces of the library. */
        const bool is_reserved = keyspace != NULL && (strncmp(keyspace, "datacake.", strlen("datacake.")) == 0 ||
                                                      strcmp(keyspace, CAKE_FUNCTIONS_KEYSPACE) == 0);
        const unsigned rights = cake_user_rights(user);
        CAKE_ASSERT(rights != 0 &&
                    cake_user_may(user, is_reserved ? rights & ~(unsigned)CAKE_MAY_WRITE : rights, keyspace, prefix));
        CAKE_ASSERT(cake_user_may(user, 0, NULL, cake_slice_str("")) == (keyspace == NULL && prefix.len == 0));
    }
    cake_users_release(users);
    return 0;
}
