/* hooks.h: how the documents tell the modules above them what has happened. hooks.c in the store's folder has the only
 * table. All callbacks run on the event loop thread. */
#ifndef CAKE_STORE_DOCUMENTS_HOOKS_H
#define CAKE_STORE_DOCUMENTS_HOOKS_H

#include "store/documents/task.h"
#include "store/documents/wipe.h"

typedef struct cake__document_hooks {
    /* Returns true if the thread that waits for this task has been woken, and runs lane->work itself. */
    bool (*offer_batch)(cake__task_t *task, cake__commit_lane_t *lane);
    /* The storage backend is writing these tasks, and peers may receive them meanwhile. */
    void (*on_writing)(cake_store_t *store, cake__list_t *batch);
    /* keyspace->change is durable. This callback notifies the plain watches. */
    void (*on_written)(cake__held_t *keyspace);
    /* The durable change is about to take effect. This callback serves the resumable watches. */
    void (*on_committing)(cake__held_t *keyspace);
    /* A document has expired. `change` is NULL if its key could not be read. */
    void (*on_expired)(cake__held_t *keyspace, const cake_change_t *change);
    /* The TTL of a collection has run out. Works like cake__wipe_as_of_async. */
    int (*delete_collection)(cake_store_t *store, const char *keyspace, const cake__wipe_key_t *wipe, cake_hlc_t as_of,
                             cake_done_fn fn, void *arg);
    /* A read waits for these writes of a peer. Works like cake__want with CAKE__WANT_URGENT. */
    int (*fetch_writes)(cake__held_t *keyspace, uint16_t node_id, const cake__context_t *context);
    /* This node has declined a peer's write, which only a session may bring. Works like cake__want_declined. */
    void (*on_declined)(cake__held_t *keyspace, uint16_t node_id);
    /* A peer has declined a committed write that waits for its level. Works like cake__pulse_all. */
    void (*send_contexts)(cake_store_t *store);
    /* A hidden keyspace has become an ordinary one again. */
    void (*on_relisted)(cake__held_t *keyspace);
    void (*on_discarded)(cake__held_t *keyspace);
    void (*on_freeing)(cake__held_t *keyspace);

    bool (*has_watches)(const cake__held_t *keyspace);
    /* Returns whether purges have to wait for a watch. */
    bool (*holds_purges)(const cake__held_t *keyspace);
} cake__document_hooks_t;

extern const cake__document_hooks_t cake__document_hooks;

#endif
