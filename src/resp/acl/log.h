/* log.h: the recent denials and failed logins of this node's clients, which ACL LOG reports. */
#ifndef CAKE_RESP_ACL_LOG_H
#define CAKE_RESP_ACL_LOG_H

#include "resp/acl/check.h"
#include "resp/protocol/reply.h"

#define CAKE__ACL_LOG_ENTRIES 128u
#define CAKE__ACL_LOG_TEXT    256u /* Longer user names, keys and channels are truncated. */

typedef enum cake__acl_context { CAKE__ACL_TOP_LEVEL, CAKE__ACL_IN_MULTI, CAKE__ACL_IN_SCRIPT } cake__acl_context_t;

typedef struct cake__acl_denial {
    cake__acl_reason_t reason;
    cake__acl_context_t context;
    cake_slice_t object; /* The object is the name of the command, the key or the channel. */
    cake_slice_t user;
    cake_slice_t client; /* The text is the line of CLIENT INFO. */
} cake__acl_denial_t;

/* A zeroed log is empty. */
typedef struct cake__acl_log {
    struct cake__acl_entry *entries[CAKE__ACL_LOG_ENTRIES]; /* The newest entry comes first. */
    size_t count;
    uint64_t next_id;
} cake__acl_log_t;

/* Adds an entry, or counts a repetition of a recent one. The denial is lost if there is no memory. */
void cake__acl_log_add(cake__acl_log_t *log, const cake_alloc_t *alloc, const cake__acl_denial_t *denial,
                       uint64_t now_ms);
void cake__acl_log_reply(const cake__acl_log_t *log, const cake__reply_t *reply, uint64_t count, uint64_t now_ms);
void cake__acl_log_clear(cake__acl_log_t *log, const cake_alloc_t *alloc);

#endif
