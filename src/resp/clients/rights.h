/* rights.h: what the user of a connection may do (datacake/users.h). Names of channels count as keys of its database.
 */
#ifndef CAKE_RESP_RIGHTS_H
#define CAKE_RESP_RIGHTS_H

#include "resp/server.h"

/* It has to say who it is. */
static inline bool cake__is_stranger(const cake__resp_client_t *client)
{
    return client->server->users != NULL && client->user == NULL;
}

static inline const char *cake__user_name(const cake__resp_client_t *client)
{
    return client->user == NULL ? "default" : cake_user_name(client->user);
}

bool cake__may_read(const cake__resp_client_t *client, unsigned db, cake_slice_t key);
bool cake__may_update(const cake__resp_client_t *client, unsigned db, cake_slice_t key);
bool cake__may_administer(const cake__resp_client_t *client);
bool cake__may_see_db(const cake__resp_client_t *client, unsigned db);

/* These answer with an error, and return false. */
bool cake__has_rights(cake__resp_call_t *call, unsigned db);
bool cake__is_admin(cake__resp_call_t *call);
bool cake__may_use_channel(cake__resp_call_t *call, unsigned rights, cake_slice_t name, bool is_pattern);
bool cake__login(cake__resp_call_t *call, cake_slice_t name, cake_slice_t password);

void cake__users_renew(cake__resp_server_t *server); /* between steps: takes server->next_users */

#endif
