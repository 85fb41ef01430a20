/* Whether the storage takes documents, as this node has to know before it says that it is ready.
 *
 * A batch with documents that was refused may only have been too large. And on a full disk deletes go on. So after a
 * refusal, and when the store opens on a disk, the lane writes a row and erases it in one batch, which changes nothing.
 * While that is refused, this node is not ready, and the lane tries again each second.
 *
 * A full disk keeps accepting small rows for as long as the files have spare pages. On a disk, the row is therefore as
 * large as the largest refused document, up to 1 MiB. */
#include "store/documents/room.h"

#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/task.h"
#include "store/store.h"

#define TRY_AGAIN_MS    1000u
#define LARGE_VALUE_MAX (1u << 20)

static const uint8_t value[16384]; /* as large as most documents: a few bytes may fit on a disk that is full */

/* No document may have the row's key. Nothing else is in the batch, so the set is as the storage is. */
static int stage(cake__task_t *task, cake__set_change_t *change)
{
    cake__room_t *room = CAKE_CONTAINER_OF(task, cake__room_t, task);
    cake_record_t record;
    cake_id_t id;
    (void)change;
    for (uint32_t i = 0;; i++) {
        room->key_len = (size_t)snprintf(room->key, sizeof room->key, "datacake %u", (unsigned)i);
        if (cake__key_id(cake__slice(room->key, room->key_len), &id) != 0)
            return CAKE_EINTERNAL;
        if (!cake_orswot_get(room->keyspace->set, &id, &record))
            break;
    }
    if (room->refused_len > sizeof value && room->large_value == NULL &&
        (room->large_value = cake__calloc(room->keyspace->store->alloc, 1, room->refused_len)) == NULL)
        return CAKE_ENOMEM;
    const cake_write_t put = {.kind = CAKE_WRITE_PUT,
                              .keyspace = cake__slice_str(room->keyspace->name),
                              .key = cake__slice(room->key, room->key_len),
                              .value = room->large_value != NULL ? cake__slice(room->large_value, room->refused_len)
                                                                 : cake__slice(value, sizeof value),
                              .id = id,
                              .hlc = 1,
                              .dot = {1, 1}};
    room->rows[0] = room->rows[1] = put;
    room->rows[1].kind = CAKE_WRITE_ERASE;
    room->rows[1].value = cake__slice(NULL, 0);
    return 0;
}

static void try(void *arg)
{
    cake__room_t *room = arg;
    cake__commit_lane_t *lane = room->keyspace->lane;
    if (lane->store->state != CAKE__STORE_RUNNING || room->is_trying)
        return;
    room->is_trying = true;
    cake__lane_submit(lane, &room->task);
}

static void finish(cake__task_t *task, int err)
{
    cake__room_t *room = CAKE_CONTAINER_OF(task, cake__room_t, task);
    cake_store_t *store = room->keyspace->store;
    room->is_trying = false;
    room->err = err;
    cake__free(store->alloc, room->large_value);
    room->large_value = NULL;
    if (err == 0)
        room->refused_len = 0;
    if (err != 0 && store->state == CAKE__STORE_RUNNING)
        cake__timer_arm_ms(store->env, &room->timer, TRY_AGAIN_MS);
}

void cake__room_look(cake__held_t *keyspace)
{
    const cake__commit_lane_t *lane = keyspace->lane;
    cake__room_t *room = &keyspace->lane->room;
    if (room->is_trying || room->timer.is_armed)
        return;
    for (size_t i = 0; !keyspace->store->is_inline && i < lane->write_count; i++)
        room->refused_len = cake__max_u64(room->refused_len, cake__min_u64(lane->writes[i].value.len, LARGE_VALUE_MAX));
    room->keyspace = keyspace;
    room->timer = CAKE_TIMER_INIT(try, room);
    room->task = (cake__task_t){
        .stage = stage, .finish = finish, .rows = room->rows, .row_count = CAKE_COUNT_OF(room->rows), .is_apart = true};
    try(room);
}

/* One in memory begins with room. */
void cake__room_start(cake_store_t *store)
{
    cake__held_t *keyspace;
    for (size_t cursor = 0;
         !store->is_inline && (keyspace = cake__map_next(&store->documents->keyspaces, &cursor)) != NULL;)
        if (keyspace->lane->room.keyspace == NULL)
            cake__room_look(keyspace);
}

void cake__room_stop(cake_store_t *store)
{
    for (unsigned i = 0; i < store->lanes->count; i++)
        store->env->ops->timer_cancel(store->env, &store->lanes->all[i].room.timer);
}
