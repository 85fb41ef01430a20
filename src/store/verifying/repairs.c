/* repairs.c implements repairs.h. A round counts as a call of the application, so the store outlives it. */
#include "store/verifying/repairs.h"

#include "store/documents/lane.h"
#include "store/for_server.h"
#include "store/verifying/verify.h"

#define RETRY_MS    2000u
#define DAMAGE_META "damage"

typedef struct cake__damaged_row {
    cake_id_t id;
    bool has_failed; /* A repair has failed, and the log has reported that. */
    size_t key_len;
    uint8_t key[CAKE_KEY_MAX];
    char keyspace[];
} damaged_row_t;

/* ---- On the worker lane ------------------------------------------------------------------------------------------ */

static damaged_row_t *begin_row(cake__repairs_t *repairs, size_t index)
{
    cake__lock_take(&repairs->lock);
    damaged_row_t *row = repairs->current = index < repairs->count ? repairs->rows[index] : NULL;
    cake__lock_give(&repairs->lock);
    return row;
}

/* Returns the index of the next row. */
static size_t end_row(cake_store_t *store, size_t index, bool has_failed)
{
    cake__repairs_t *repairs = store->repairs;
    cake__lock_take(&repairs->lock);
    CAKE_ASSERT(repairs->current == repairs->rows[index]);
    repairs->current->has_failed = has_failed;
    if (!has_failed) {
        cake__free(store->alloc, repairs->current);
        repairs->rows[index] = repairs->rows[--repairs->count];
    }
    repairs->current = NULL;
    cake__lock_give(&repairs->lock);
    return index + has_failed;
}

/* A round has a limit, because other threads keep adding rows. */
static void run_round(void *arg)
{
    cake_store_t *store = arg;
    const damaged_row_t *row;
    int err = 0;
    for (size_t index = 0, tries = 0;
         err != CAKE_ECLOSED && tries < CAKE__REPAIRS_MAX && (row = begin_row(store->repairs, index)) != NULL;
         tries++) {
        err = cake__verify_repair(store, row->keyspace, &row->id);
        const bool has_failed = err != 0 && err != CAKE_ENOTFOUND;
        if (err == 0)
            cake__log(store->log, CAKE_LOG_WARN,
                      "a document in keyspace %s did not match its checksum, and has been repaired", row->keyspace);
        else if (has_failed && err != CAKE_ECLOSED && !row->has_failed)
            cake__log(store->log, CAKE_LOG_ERROR,
                      "a document in keyspace %s does not match its checksum, and no replica has sent an intact copy; "
                      "start the replicas that are down, or run datacake verify",
                      row->keyspace);
        index = end_row(store, index, has_failed);
    }
}

/* ---- On the loop ------------------------------------------------------------------------------------------------- */

static void store_state(cake_store_t *store);

/* After an error, the next round or the next loss tries again. */
static void on_stored(cake__task_t *task, int err)
{
    cake__repairs_t *repairs = CAKE_CONTAINER_OF(task, cake__repairs_t, task);
    repairs->is_storing = false;
    if (err != 0)
        cake__buf_clear(&repairs->stored);
    else
        store_state(repairs->listener.arg);
}

static void store_state(cake_store_t *store)
{
    cake__repairs_t *repairs = store->repairs;
    cake__buf_t state = {.alloc = store->alloc};
    if (repairs->is_storing || cake__store_is_stopping(store))
        return;
    cake__put_u64(&state, repairs->loss_ms);
    cake__put_varint(&state, repairs->lost_count);
    cake__lock_take(&repairs->lock);
    for (size_t i = 0; i < repairs->count; i++) {
        cake__put_string(&state, cake__slice_str(repairs->rows[i]->keyspace));
        cake__put_bytes(&state, &repairs->rows[i]->id, sizeof(cake_id_t));
    }
    cake__lock_give(&repairs->lock);
    if (state.err != 0 || cake__slice_equal(cake__buf_slice(&state), cake__buf_slice(&repairs->stored))) {
        cake__buf_free(&state);
        return;
    }
    cake__buf_free(&repairs->stored);
    repairs->stored = state;
    repairs->is_storing = true;
    repairs->meta = (cake_meta_write_t){cake__slice_str(DAMAGE_META), cake__buf_slice(&state)};
    repairs->task = (cake__task_t){.finish = on_stored, .metas = &repairs->meta, .meta_count = 1};
    cake__lane_submit(&store->lanes->all[0], &repairs->task);
}

int cake__repairs_note_loss(void *arg)
{
    cake_store_t *store = arg;
    cake__repairs_t *repairs = store->repairs;
    const uint64_t now_ms = cake__wall_ms(store->env);
    repairs->lost_count = now_ms < repairs->loss_ms + CAKE__LOSS_SHOWN_MS ? repairs->lost_count + 1 : 1;
    repairs->loss_ms = now_ms;
    store_state(store);
    return 0;
}

static void end_round(void *arg)
{
    cake_store_t *store = arg;
    cake__repairs_t *repairs = store->repairs;
    cake__lock_take(&repairs->lock);
    const bool has_rows = repairs->count > 0;
    const bool has_new_row = has_rows && repairs->lane != NULL && !repairs->rows[repairs->count - 1]->has_failed;
    repairs->is_active = has_rows;
    cake__lock_give(&repairs->lock);
    repairs->lane = NULL;
    store_state(store);
    if (has_rows && !cake__store_is_stopping(store))
        cake__timer_arm_ms(store->env, &repairs->timer, has_new_row ? 0 : RETRY_MS);
    cake__store_leave(store);
}

static void close_lane(void *arg)
{
    cake_store_t *store = arg;
    store->env->ops->lane_close(store->repairs->lane, end_round, store);
}

/* The caller has entered the store. */
static void begin_round(void *arg)
{
    cake_store_t *store = arg;
    cake__repairs_t *repairs = store->repairs;
    CAKE_ASSERT(repairs->lane == NULL);
    const int err = cake__store_is_stopping(store)
                        ? CAKE_ECLOSED
                        : store->env->ops->lane_open(store->env, "cake-repair", &repairs->lane);
    if (err != 0) {
        if (err != CAKE_ECLOSED)
            cake__log(store->log, CAKE_LOG_ERROR, "cannot start the repair of damaged documents: %s; retrying",
                      cake_strerror(err));
        end_round(store);
        return;
    }
    repairs->work = (cake_work_t){.run = run_round, .done = close_lane, .arg = store};
    store->env->ops->lane_submit(repairs->lane, &repairs->work);
}

static void on_timer(void *store)
{
    if (cake__store_enter(store) == 0)
        begin_round(store);
}

/* ---- On any thread ----------------------------------------------------------------------------------------------- */

/* The caller of the next three functions holds the lock. */
static const damaged_row_t *find_row(const cake__repairs_t *repairs, cake_slice_t keyspace, const cake_id_t *id)
{
    for (size_t i = 0; i < repairs->count; i++) {
        const damaged_row_t *row = repairs->rows[i];
        if (memcmp(&row->id, id, sizeof *id) == 0 && cake__slice_equal(cake__slice_str(row->keyspace), keyspace))
            return row;
    }
    return NULL;
}

/* In a full list, a new row replaces the rows in turn, so that rows without a copy cannot keep the others out. */
static size_t make_place(cake_store_t *store)
{
    cake__repairs_t *repairs = store->repairs;
    if (repairs->count < CAKE__REPAIRS_MAX)
        return repairs->count++;
    do
        repairs->replaced = (repairs->replaced + 1) % CAKE__REPAIRS_MAX;
    while (repairs->rows[repairs->replaced] == repairs->current);
    cake__free(store->alloc, repairs->rows[repairs->replaced]);
    return repairs->replaced;
}

static void add_row(cake_store_t *store, cake_slice_t keyspace, const cake_row_t *found)
{
    damaged_row_t *row = cake__calloc(store->alloc, 1, sizeof *row + keyspace.len + 1);
    if (row == NULL)
        return;
    row->id = found->id;
    row->key_len = cake__min_u64(found->key.len, sizeof row->key);
    memcpy(row->key, found->key.data, row->key_len);
    memcpy(row->keyspace, keyspace.data, keyspace.len);
    store->repairs->rows[make_place(store)] = row;
}

size_t cake__repairs_find_key(cake_store_t *store, const char *keyspace, const cake_id_t *id, uint8_t key[CAKE_KEY_MAX])
{
    cake__lock_take(&store->repairs->lock);
    const damaged_row_t *row = find_row(store->repairs, cake__slice_str(keyspace), id);
    const size_t len = row != NULL ? row->key_len : 0;
    if (row != NULL)
        memcpy(key, row->key, len);
    cake__lock_give(&store->repairs->lock);
    return len;
}

static void on_damage(void *arg, cake_slice_t keyspace, const cake_row_t *row)
{
    cake_store_t *store = arg;
    cake__repairs_t *repairs = store->repairs;
    cake__lock_take(&repairs->lock);
    if (find_row(repairs, keyspace, &row->id) == NULL)
        add_row(store, keyspace, row);
    const bool begins = !repairs->is_active && cake__store_enter(store) == 0;
    repairs->is_active |= begins;
    cake__lock_give(&repairs->lock);
    if (!begins)
        return;
    repairs->post = (cake_post_t){.fn = begin_round, .arg = store};
    store->env->ops->post(store->env, &repairs->post);
}

uint64_t cake__store_damaged_documents(cake_store_t *store)
{
    cake__lock_take(&store->repairs->lock);
    const uint64_t count = store->repairs->count;
    cake__lock_give(&store->repairs->lock);
    return count;
}

/* ---- Opening and closing ----------------------------------------------------------------------------------------- */

static int copy_meta(void *out, cake_slice_t name, cake_slice_t value)
{
    if (cake__slice_equal(name, cake__slice_str(DAMAGE_META)))
        cake__put_bytes(out, value.data, value.len);
    return ((cake__buf_t *)out)->err;
}

static int ignore_row(void *arg, const cake_row_t *row)
{
    return 0;
}

/* A row that is still damaged enters the list through the listener. No round begins before cake__repairs_start. */
int cake__repairs_load(cake_store_t *store)
{
    cake__repairs_t *repairs = store->repairs;
    cake_storage_t *storage = store->storage;
    repairs->is_active = true;
    int err = storage->ops->metas(storage, 0, cake__slice_str(DAMAGE_META), copy_meta, &repairs->stored);
    if (err != 0 || repairs->stored.len == 0)
        return err;
    cake__reader_t reader = cake__reader(repairs->stored.data, repairs->stored.len);
    repairs->loss_ms = cake__get_u64(&reader);
    repairs->lost_count = cake__get_varint(&reader);
    while ((err == 0 || err == CAKE_ECORRUPT) && reader.err == 0 && cake__reader_left(&reader) > 0) {
        const cake_slice_t keyspace = cake__get_string(&reader, CAKE_KEYSPACE_NAME_MAX);
        const cake_id_t *id = (const cake_id_t *)cake__get_bytes(&reader, sizeof *id);
        err = reader.err == 0 ? storage->ops->fetch(storage, keyspace, id, 1, ignore_row, NULL) : 0;
    }
    return err == CAKE_ECORRUPT ? 0 : err;
}

void cake__repairs_start(cake_store_t *store)
{
    cake__repairs_t *repairs = store->repairs;
    cake__lock_take(&repairs->lock);
    const bool has_rows = repairs->is_active = repairs->count > 0;
    cake__lock_give(&repairs->lock);
    if (has_rows)
        cake__timer_arm_ms(store->env, &repairs->timer, RETRY_MS);
}

void cake__repairs_init(cake_store_t *store)
{
    store->repairs->stored.alloc = store->alloc;
    cake__lock_init(&store->repairs->lock);
    store->repairs->listener = (cake__damage_listener_t){on_damage, store};
    store->repairs->timer = CAKE_TIMER_INIT(on_timer, store);
}

/* Without a listener, the backend logs the damage, and a verification still repairs it. */
void cake__repairs_listen(cake_store_t *store, bool listens)
{
    (void)cake__storage_listen(store->storage, listens ? &store->repairs->listener : NULL);
}

void cake__repairs_free(cake_store_t *store)
{
    while (store->repairs->count > 0)
        cake__free(store->alloc, store->repairs->rows[--store->repairs->count]);
    cake__buf_free(&store->repairs->stored);
    cake__lock_destroy(&store->repairs->lock);
}
