/* for_server.h: what the server needs in order to rotate `requirepass`. Other programs use only <datacake/users.h>. */
#ifndef CAKE_USERS_FOR_SERVER_H
#define CAKE_USERS_FOR_SERVER_H

#include <datacake/users.h>

/* Creates a set whose only user is the administrator "default", who accepts the passwords of both hashes. The second
 * hash may be NULL. cake_users_renew keeps a login if the two sets have a hash in common. Returns 0, CAKE_EPARSE or
 * CAKE_ENOMEM. */
int cake__users_of_passwords(const char *hash, const char *second_hash, cake_users_t **users);

#endif
