/* access.h: the state of sessions and contexts that concerns replicated users (acl/users.h). */
#ifndef CAKE_RESP_SESSION_ACCESS_H
#define CAKE_RESP_SESSION_ACCESS_H

#include "resp/acl/log.h"
#include "resp/acl/replica.h"

/* A session that has logged in has either this user or a user of the users file. */
typedef struct cake__session_access {
    const cake__acl_user_t *user;
    cake__acl_login_t login;
    cake__acl_change_t *change; /* The session has started this change of users. */
    uint64_t load_number;       /* This is the sequence number of the session's pending ACL LOAD, or 0. */
    uint64_t changing_command;  /* The change or the load belongs to this command, counting from 1. */
    bool is_probing;            /* A check only asks what the user may do, so its denial is not logged. */
} cake__session_access_t;

typedef struct cake__context_access {
    cake__acl_replica_t *replica;      /* The event loop owns the replica. The runner and a closing port have none. */
    cake__acl_set_t *set;              /* The users of the sessions point into this set. */
    const cake__acl_user_t *open_user; /* A new session has this user. NULL means that it has to log in. */
    bool is_loading;                   /* The replicated users are not known yet, so none of them can log in. */
    cake__acl_log_t log;
    /* The server adds a denial to the log, and the runner reports it to the client's node. */
    void (*on_denial)(const cake__resp_call_t *call, cake__acl_denial_t denial);
} cake__context_access_t;

#endif
