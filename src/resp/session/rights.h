/* rights.h: checks the rights of a session's user (datacake/users.h). The name of a channel counts as a key of the
 * selected database. */
#ifndef CAKE_RESP_SESSION_RIGHTS_H
#define CAKE_RESP_SESSION_RIGHTS_H

#include "resp/session/context.h"

#define CAKE__USERS_LOADING "LOADING this node is still fetching the users of the cluster"

static inline bool cake__needs_auth(const cake__session_t *session)
{
    return session->user == NULL && session->access.user == NULL;
}

static inline bool cake__has_all_rights(const cake__session_t *session)
{
    return session->access.user != NULL && session->access.user->is_unrestricted;
}

static inline const char *cake__user_name(const cake__session_t *session)
{
    if (session->user != NULL)
        return cake_user_name(session->user);
    return session->access.user != NULL ? session->access.user->name.data : CAKE__ACL_DEFAULT;
}

/* Returns how old the state may be that a read in a consistent database sees. With 0, reads are linearizable. */
static inline uint32_t cake__max_staleness_ms(const cake__session_t *session)
{
    if (session->has_max_staleness)
        return session->max_staleness_ms;
    return session->access.user != NULL ? session->access.user->max_staleness_ms : 0;
}

/* Returns whether a pipeline in a sharded database needs only the order of the commands on each slot. */
static inline bool cake__has_slot_order(const cake__session_t *session)
{
    if (session->has_pipeline_order)
        return session->has_slot_order;
    return session->access.user != NULL && session->access.user->has_slot_order;
}

/* Returns the bytes that tell the leader of the consistent databases what the user may do. */
static inline cake_slice_t cake__user_for_leader(const cake__session_t *session)
{
    if (session->user != NULL)
        return cake__slice_str(cake_user_name(session->user));
    if (cake__has_all_rights(session))
        return cake__slice("", 0);
    /* An empty slice would grant all rights, and no user has the name "?". */
    const bool has_ticket = session->access.user != NULL && session->access.user->ticket.len > 0;
    return has_ticket ? session->access.user->ticket : cake__slice_str("?");
}

/* Returns whether the current command has started a change of users. No check may reject that command anymore. */
static inline bool cake__is_changing_users(const cake__session_t *session)
{
    return (session->access.change != NULL || session->access.load_number != 0) &&
           session->access.changing_command == session->state.commands + 1;
}

/* Gives the session the user of a new connection. */
void cake__log_out(cake__session_t *session);
/* Reports a denial for ACL LOG. */
void cake__report_denial(const cake__resp_call_t *call, cake__acl_reason_t reason, cake_slice_t user,
                         cake_slice_t object);

bool cake__may_read(const cake__session_t *session, unsigned db, cake_slice_t key);
bool cake__may_update(const cake__session_t *session, unsigned db, cake_slice_t key);
bool cake__may_administer(const cake__session_t *session);
bool cake__may_see_db(const cake__session_t *session, unsigned db);

/* The next three functions return false after an error reply. */
bool cake__has_rights(cake__resp_call_t *call, unsigned db);
bool cake__is_admin(cake__resp_call_t *call);
bool cake__may_use_channel(cake__resp_call_t *call, unsigned rights, cake_slice_t name, bool is_pattern);
/* Returns the verdict of cake__has_rights on a known command with a valid arity, without a reply or a log entry. */
bool cake__would_have_rights(cake__session_t *session, const cake_slice_t *argv, size_t argc);
/* Returns whether the user may still receive everything to which the session has subscribed. */
bool cake__may_keep_subscriptions(const cake__session_t *session);

#endif
