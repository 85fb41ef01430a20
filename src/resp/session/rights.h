/* rights.h: what the user of a connection may do (datacake/users.h). Names of channels count as keys of its database.
 */
#ifndef CAKE_RESP_SESSION_RIGHTS_H
#define CAKE_RESP_SESSION_RIGHTS_H

#include "resp/session/context.h"

/* It has to say who it is. */
static inline bool cake__needs_auth(const cake__session_t *session)
{
    return session->context->users != NULL && session->user == NULL;
}

static inline const char *cake__user_name(const cake__session_t *session)
{
    return session->user == NULL ? "default" : cake_user_name(session->user);
}

bool cake__may_read(const cake__session_t *session, unsigned db, cake_slice_t key);
bool cake__may_update(const cake__session_t *session, unsigned db, cake_slice_t key);
bool cake__may_administer(const cake__session_t *session);
bool cake__may_see_db(const cake__session_t *session, unsigned db);

/* These answer with an error, and return false. */
bool cake__has_rights(cake__resp_call_t *call, unsigned db);
bool cake__is_admin(cake__resp_call_t *call);
bool cake__may_use_channel(cake__resp_call_t *call, unsigned rights, cake_slice_t name, bool is_pattern);
/* Returns whether the user may still receive everything to which the session has subscribed. */
bool cake__may_keep_subscriptions(const cake__session_t *session);

#endif
