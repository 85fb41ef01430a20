/* retire.c: see retire.h. Empty queues would not prove a delivery, because a restart drops them. The store therefore
 * copies the context of each keyspace, and waits until the other replicas report contexts that cover the copies. */
#include "store/replicas/retire.h"

#include "store/catching_up/pulse.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/task.h"
#include "store/replicas/peers.h"
#include "store/writing/write.h"

#define MARK_ATTEMPTS 10u

typedef struct {
    cake__held_t *keyspace;
    cake__context_t context;
} undelivered_t;

typedef struct cake__retirement {
    cake__task_t task;
    cake_meta_write_t mark;
    bool has_written;
    uint64_t version; /* The documents had this version when the contexts were copied. */
    size_t count;
    undelivered_t undelivered[];
} retirement_t;

void cake__retirement_free(cake_store_t *store)
{
    for (size_t i = 0; store->retirement != NULL && i < store->retirement->count; i++)
        cake__context_free(&store->retirement->undelivered[i].context);
    cake__free(store->alloc, store->retirement);
    store->retirement = NULL;
}

/* store->retirement stays NULL if there is no memory. */
static void copy_contexts(cake_store_t *store)
{
    cake__map_t *keyspaces = &store->documents->keyspaces;
    retirement_t *retirement =
        cake__calloc(store->alloc, 1, sizeof *retirement + keyspaces->count * sizeof(undelivered_t));
    if (retirement == NULL)
        return;
    store->retirement = retirement;
    retirement->version = store->documents->version;
    cake__held_t *keyspace;
    for (size_t cursor = 0; (keyspace = cake__map_next(keyspaces, &cursor)) != NULL;) {
        if (keyspace->is_unlisted)
            continue;
        undelivered_t *undelivered = &retirement->undelivered[retirement->count++];
        undelivered->keyspace = keyspace;
        cake__context_init(&undelivered->context, store->alloc);
        if (cake__context_copy(&undelivered->context, cake__keyspace_context(keyspace)) != 0) {
            cake__retirement_free(store);
            return;
        }
    }
}

static bool has_received(const cake__peer_t *peer, const retirement_t *retirement)
{
    if (peer->equal_version != 0 && peer->equal_version >= retirement->version)
        return true;
    for (size_t i = 0; i < retirement->count; i++) {
        const undelivered_t *undelivered = &retirement->undelivered[i];
        const cake__acked_t *acked = cake__keyspace_acked(undelivered->keyspace, peer->node_id, false);
        const bool is_equal = peer->equal_version != 0 && undelivered->keyspace->changed_version <= peer->equal_version;
        if (!is_equal && (acked == NULL || !cake__context_covers(&acked->context, &undelivered->context)))
            return false;
    }
    return true;
}

static void on_retiring_mark_written(cake__task_t *task, int err)
{
    cake__retiring_mark_t *mark = CAKE_CONTAINER_OF(task, cake__retiring_mark_t, task);
    mark->is_writing = false;
    mark->failures = err == 0 ? 0 : mark->failures + 1;
    if (err == 0)
        mark->is_stored = mark->write.value.data != NULL;
}

/* Starts to store or delete the mark, so that it matches store->is_retiring. Returns true once it matches, and also
 * after MARK_ATTEMPTS failed writes, because a node with a broken disk must still be able to leave. */
static bool save_retiring_mark(cake_store_t *store)
{
    cake__retiring_mark_t *mark = store->retiring_mark;
    if (mark->is_writing)
        return false;
    if (mark->is_stored == store->is_retiring && mark->failures == 0)
        return true;
    mark->is_writing = true;
    mark->write = (cake_meta_write_t){.name = cake__slice_str(CAKE__RETIRING_META)};
    if (store->is_retiring)
        mark->write.value = cake__slice_str("1");
    mark->task = (cake__task_t){.finish = on_retiring_mark_written, .metas = &mark->write, .meta_count = 1};
    cake__lane_submit(&store->lanes->all[0], &mark->task);
    return mark->failures >= MARK_ATTEMPTS;
}

bool cake__store_deliver(cake_store_t *store)
{
    store->is_retiring = true;
    const bool is_saved = save_retiring_mark(store);
    if (store->retirement == NULL && cake__list_is_empty(&store->writing->calls))
        copy_contexts(store);
    if (store->retirement == NULL)
        return false;
    unsigned live = 0, lacking = 0;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (!peer->is_replica || !cake__peer_is_there(peer))
            continue;
        live++;
        if (!has_received(peer, store->retirement)) {
            lacking++;
            cake__pulse_peer(peer);
        }
    }
    return is_saved && live > 0 && lacking == 0;
}

/* A later drain has to copy the contexts again. */
void cake__store_stay(cake_store_t *store)
{
    if (store->is_retired)
        return;
    store->is_retiring = false;
    (void)save_retiring_mark(store);
    cake__retirement_free(store);
}

/* A broken disk must not keep its node in the cluster. Without the mark, the node leaves again after a restart. */
static void on_marked(cake__task_t *task, int err)
{
    CAKE_CONTAINER_OF(task, retirement_t, task)->has_written = true;
}

bool cake__store_retire(cake_store_t *store)
{
    retirement_t *retirement = store->retirement;
    if (!store->is_retired) {
        store->is_retired = true;
        retirement->mark = (cake_meta_write_t){cake__slice_str(CAKE__RETIRED_META), cake__slice_str("1")};
        retirement->task = (cake__task_t){.finish = on_marked, .metas = &retirement->mark, .meta_count = 1};
        cake__lane_submit(&store->lanes->all[0], &retirement->task);
    }
    return retirement->has_written;
}

int cake__retirement_refuse(const cake_store_t *store)
{
    cake__log(store->log, CAKE_LOG_ERROR,
              "node %u was drained and removed from the cluster; to add it again, start it with an empty data "
              "directory",
              cake_node_id(store->node));
    return CAKE_ENOTJOINED;
}
