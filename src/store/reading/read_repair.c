/* read_repair.c updates the replicas that a read with a consistency level has found outdated. */
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/wipe.h"
#include "store/reading/read_at.h"
#include "store/replicas/peers.h"
#include "store/sending/distributor.h"
#include "store/sending/receive.h"

static bool is_stale(const cake__read_at_t *read, size_t index)
{
    const struct asked *asked = &read->asked[index];
    const cake_record_t *best = &read->best.record;
    return asked->has_answered && !cake__dot_equal(asked->dot, best->dot);
}

static int stage_repair(cake__task_t *task, cake__set_change_t *change)
{
    cake__read_at_t *read = CAKE_CONTAINER_OF(task, cake__read_at_t, repair);
    return cake__stage_received(change, &read->best.record, &read->best.value, 1, &read->is_here);
}

static void send_to_stale(cake__read_at_t *read)
{
    cake_store_t *store = read->store;
    cake__unit_t *unit = NULL;
    for (size_t i = 1; i < read->asked_count; i++) {
        cake__peer_t *peer = cake__peer_find(store, read->asked[i].node_id);
        if (!is_stale(read, i) || peer == NULL || !cake__peer_is_there(peer))
            continue;
        if (unit == NULL)
            unit = cake__unit_of(store, cake__read_at_keyspace(read), &read->best.record, &read->best.value);
        if (unit != NULL)
            cake__peer_enqueue(peer, unit, false);
    }
    if (unit != NULL)
        cake__unit_release(store, unit);
}

static void finish_repair(cake__task_t *task, int err)
{
    cake__read_at_t *read = CAKE_CONTAINER_OF(task, cake__read_at_t, repair);
    if (err == 0 && read->is_here && !cake__store_is_stopping(read->store))
        send_to_stale(read);
    cake__read_at_release(read);
}

/* This node writes the newest answer first, and only then sends it to others. A node that sends a write must have it on
 * disk, since storages may fetch the rest of the value from there. */
void cake__read_repair(cake__read_at_t *read)
{
    cake_store_t *store = read->store;
    cake__wipe_key_t wipe;
    if (cake__may_be_swept(&read->best.record, &read->best.value, &wipe))
        return; /* A sync session delivers the record together with its collection tombstone. */
    if (read->asked[0].has_answered && !is_stale(read, 0)) {
        send_to_stale(read);
        return;
    }
    cake__held_t *keyspace; /* created only for a document: reading names that nobody has leaves nothing here */
    if (cake__keyspace_find(store, cake__read_at_keyspace(read), true, &keyspace) != 0)
        return;
    read->running++;
    cake__origin_init(&read->origin, store, read->best.node_id);
    read->best.value.origin = &read->origin;
    read->repair = (cake__task_t){.keyspace = keyspace,
                                  .bytes = read->best.value.value.len,
                                  .stage = stage_repair,
                                  .finish = finish_repair,
                                  .origin = &read->origin};
    cake__lane_submit(keyspace->lane, &read->repair);
}
