/* repairs.c implements repairs.h. A round counts as a call of the application, so the store outlives it. */
#include "store/verifying/repairs.h"

#include "store/for_server.h"
#include "store/verifying/verify.h"

#define RETRY_MS 2000u

typedef struct cake__damaged_row {
    cake_id_t id;
    bool has_failed; /* A repair has failed, and the log has said so. */
    char keyspace[];
} damaged_row_t;

/* ---- On the worker lane ------------------------------------------------------------------------------------------ */

static damaged_row_t *row_at(cake__repairs_t *repairs, size_t index)
{
    cake__lock_take(&repairs->lock);
    damaged_row_t *row = index < repairs->count ? repairs->rows[index] : NULL;
    cake__lock_give(&repairs->lock);
    return row;
}

static void remove_row(cake_store_t *store, size_t index)
{
    cake__repairs_t *repairs = store->repairs;
    cake__lock_take(&repairs->lock);
    cake__free(store->alloc, repairs->rows[index]);
    repairs->rows[index] = repairs->rows[--repairs->count];
    cake__lock_give(&repairs->lock);
}

/* A round has a limit, because other threads keep adding rows. */
static void run_round(void *arg)
{
    cake_store_t *store = arg;
    damaged_row_t *row;
    for (size_t index = 0, tries = 0; tries < CAKE__REPAIRS_MAX && (row = row_at(store->repairs, index)) != NULL;
         tries++) {
        const int err = cake__verify_repair(store, row->keyspace, &row->id);
        if (err == CAKE_ECLOSED)
            return;
        if (err == 0) {
            cake__log(store->log, CAKE_LOG_WARN,
                      "a document in keyspace %s did not match its checksum, and has been repaired", row->keyspace);
            remove_row(store, index);
            continue;
        }
        if (!row->has_failed)
            cake__log(store->log, CAKE_LOG_ERROR,
                      "a document in keyspace %s does not match its checksum, and no replica has sent an intact copy; "
                      "start the replicas that are down, or run datacake verify",
                      row->keyspace);
        row->has_failed = true;
        index++;
    }
}

/* ---- On the loop ------------------------------------------------------------------------------------------------- */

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
    if (cake__store_is_stopping(store) || store->env->ops->lane_open(store->env, "cake-repair", &repairs->lane) != 0) {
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

static void add_row(cake_store_t *store, cake_slice_t keyspace, const cake_id_t *id)
{
    cake__repairs_t *repairs = store->repairs;
    for (size_t i = 0; i < repairs->count; i++) {
        const damaged_row_t *row = repairs->rows[i];
        if (memcmp(&row->id, id, sizeof *id) == 0 && cake__slice_equal(cake__slice_str(row->keyspace), keyspace))
            return;
    }
    damaged_row_t *row =
        repairs->count < CAKE__REPAIRS_MAX ? cake__calloc(store->alloc, 1, sizeof *row + keyspace.len + 1) : NULL;
    if (row == NULL)
        return;
    row->id = *id;
    memcpy(row->keyspace, keyspace.data, keyspace.len);
    repairs->rows[repairs->count++] = row;
}

static void on_damage(void *arg, cake_slice_t keyspace, const cake_id_t *id)
{
    cake_store_t *store = arg;
    cake__repairs_t *repairs = store->repairs;
    cake__lock_take(&repairs->lock);
    add_row(store, keyspace, id);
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

void cake__repairs_init(cake_store_t *store)
{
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
        remove_row(store, 0);
    cake__lock_destroy(&store->repairs->lock);
}
