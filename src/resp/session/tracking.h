/* tracking.h: client-side caching. A client is notified when a key that it has read changes on any node.
 *
 * Keys are tracked by name, regardless of their database. A client may get an invalidation for a key that has not
 * changed, but never misses a change. */
#ifndef CAKE_RESP_SESSION_TRACKING_H
#define CAKE_RESP_SESSION_TRACKING_H

#include "resp/session/context.h"

#define CAKE__INVALIDATIONS  "__redis__:invalidate" /* RESP2 clients receive invalidations on this channel. */
#define CAKE__CACHED_MAX     1000000u               /* Beyond this many keys, the oldest ones are invalidated. */
#define CAKE__NO_TARGET      "The client ID you want redirect to does not exist"
#define CAKE__FOREIGN_TARGET "the client to redirect to belongs to another user"

/* Returns whether the client will cache what its next command reads. */
bool cake__will_cache(const cake__session_t *session);
/* Returns whether a read is cached. has_caching_flag says whether CLIENT CACHING precedes that read. */
bool cake__tracking_applies(const cake__tracking_t *tracking, bool has_caching_flag);
void cake__track(cake__resp_call_t *call); /* Call this before the command runs. */
void cake__tracking_end(cake__session_t *session);

/* ---- Between steps. The author has changed the key, and may be NULL. --------------------------------------------- */
/* The number is that of cake__changed_t. */
void cake__invalidate(struct cake__resp_context *context, cake_slice_t key, const cake__session_t *author,
                      uint64_t number);
/* The changes have the encoding of changes.h. */
void cake__invalidate_prefixes(struct cake__resp_context *context, cake_slice_t changes);
/* The next two functions notify only this session. */
void cake__tracking_invalidate(cake__session_t *session, cake_slice_t key);
void cake__tracking_invalidate_all(cake__session_t *session);
void cake__invalidate_all(struct cake__resp_context *context);
void cake__tracking_trim(struct cake__resp_context *context);
/* Returns the topic of all sessions that have turned tracking on, or NULL if there are none. */
cake__topic_t *cake__trackers(cake__resp_context_t *context);
/* Sends an invalidation to the target of a redirection. `keys` is an array in RESP. No bytes mean all keys. */
void cake__tracking_push(cake__session_t *target, cake_slice_t keys);
/* Sends the invalidations that have waited in the buffer, and frees it. */
void cake__tracking_push_postponed(cake__session_t *session, cake__buf_t *postponed);
/* Notifies a session that the target of its redirection is gone. */
void cake__tracking_report_broken(cake__session_t *session);

void cake__run_tracking(cake__resp_call_t *call);
void cake__run_trackinginfo(cake__resp_call_t *call);
void cake__run_caching(cake__resp_call_t *call);
void cake__run_getredir(cake__resp_call_t *call);

static inline int64_t cake__redirect_of(const cake__session_t *session)
{
    return session->tracking.is_on ? (int64_t)session->tracking.redirect : -1;
}

#endif
