/* auth.h: logins, and the users of the port. auth.c applies new users to the connections, and acl_command.c has ACL. */
#ifndef CAKE_RESP_SERVER_AUTH_H
#define CAKE_RESP_SERVER_AUTH_H

#include "resp/server/server.h"

/* Reads the configured users. Returns 0 or CAKE_EINVAL. */
int cake__users_init(cake__resp_server_t *server, const cake__redis_extras_t *extras);
/* Loads the replicated users. Call cake__users_stop even after an error. */
int cake__users_start(cake__resp_server_t *server);
void cake__users_stop(cake__resp_server_t *server);
/* Returns whether cake__users_renew has work. */
bool cake__users_have_changed(const cake__resp_server_t *server);

/* The next three functions return NULL unless the name stands for this kind of user on this node. A configured user
 * (acl/file.h) hides a user of the users file, who hides a replicated user. The third function finds both configured
 * and replicated users. */
const cake__acl_user_t *cake__find_configured_user(const cake__resp_context_t *context, cake_slice_t name);
const cake_user_t *cake__find_file_user(const cake__resp_context_t *context, cake_slice_t name);
const cake__acl_user_t *cake__find_acl_user(const cake__resp_context_t *context, cake_slice_t name);

static inline bool cake__user_exists(const cake__resp_context_t *context, cake_slice_t name)
{
    return cake__find_file_user(context, name) != NULL || cake__find_acl_user(context, name) != NULL;
}

/* Runs CONFIG SET requirepass. An empty password lets clients work without a login. */
void cake__set_default_password(cake__resp_call_t *call, cake_slice_t password);

/* acl_load.c. Call the second function whenever the port has applied new users. */
void cake__run_acl_load(cake__resp_call_t *call);
void cake__acl_load_resume(cake__resp_server_t *server);

#endif
