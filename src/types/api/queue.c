#include "store/reading/barrier.h"
#include "store/documents/lane.h"
#include "store/reading/read.h"
#include "store/writing/write.h"
#include "types/api/forwarding.h"

#define BATCH_CALLS 1024u
#define TRIES       10u /* A call whose reads keep becoming stale is repeated this often. */

#define JOIN_POLL_MS 50u

#define BIT(access) (1u << (access))

/* These are the calls for one key. A call is *active* from when it joins a batch until its write is on the local
 * disk. */
typedef struct cake__key_queue {
    cake__list_t ready_link;
    cake__list_t waiting;
    uint32_t active[CAKE__ACCESS_COUNT];
    size_t len;
    uint8_t name[]; /* This is the type, followed by the key. */
} key_queue_t;

/* These calls share one write of the store. */
typedef struct {
    cake__queue_t *queue;
    cake__list_t calls;
    size_t engine_edits;    /* So many edits precede those of the caller. */
    unsigned refused_ahead; /* This is the counter of store/documents/lane.h before the write. */
    bool is_committed;
} write_t;

static cake__call_t *call_of(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__call_t, link);
}

/* ---- the calls of one key -----------------------------------------------------------------------------------------*/

/* Returns the kinds of earlier calls that a call has to wait for. */
static unsigned conflicts_of(cake__access_t access)
{
    switch (access) {
    case CAKE__ACCESS_PUT:
        return BIT(CAKE__ACCESS_DELETE) | BIT(CAKE__ACCESS_EXCLUSIVE);
    case CAKE__ACCESS_DELETE:
        return BIT(CAKE__ACCESS_PUT) | BIT(CAKE__ACCESS_EXCLUSIVE);
    case CAKE__ACCESS_EXCLUSIVE:
    case CAKE__ACCESS_READ:
        return BIT(CAKE__ACCESS_READ) - 1;
    case CAKE__ACCESS_UNORDERED:
        return 0;
    default:
        return BIT(access) | BIT(CAKE__ACCESS_EXCLUSIVE);
    }
}

static unsigned active_of(const key_queue_t *key)
{
    unsigned active = 0;
    for (unsigned access = 0; access < CAKE__ACCESS_COUNT; access++)
        active |= key->active[access] > 0 ? BIT(access) : 0;
    return active;
}

static void want_batch(cake__queue_t *queue)
{
    cake_env_t *env = queue->types->store->env;
    if (queue->is_wanted || queue->is_reading || cake__list_is_empty(&queue->ready))
        return;
    queue->is_wanted = true;
    queue->types->store->lanes->reads_running += queue->types->is_shard;
    env->ops->post(env, &queue->post);
}

/* The store frees the handle of a shard, so it has to wait for the end of each batch. */
static void end_batch(const cake__queue_t *queue)
{
    if (!queue->types->is_shard)
        return;
    queue->types->store->lanes->reads_running--;
    cake__store_check_stopped(queue->types->store);
}

static void mark_ready(cake__queue_t *queue, key_queue_t *key)
{
    if (!cake__list_is_linked(&key->ready_link))
        cake__list_push_back(&queue->ready, &key->ready_link);
    want_batch(queue);
}

/* Unordered calls have a queue of their own, so that they never wait behind other calls. */
static key_queue_t *find_key(cake__queue_t *queue, const cake__call_t *call)
{
    uint8_t name[1 + CAKE_KEY_MAX];
    const size_t len = 1 + call->key.len;
    name[0] = call->access == CAKE__ACCESS_UNORDERED ? CAKE__KEY_NONE : (uint8_t)call->kind;
    memcpy(name + 1, call->key.data, call->key.len);
    key_queue_t *key = cake__map_get(&queue->keys, cake__slice(name, len));
    if (key != NULL || (key = cake__calloc(queue->txn.alloc, 1, sizeof *key + len)) == NULL)
        return key;
    key->len = len;
    memcpy(key->name, name, len);
    cake__list_init(&key->ready_link);
    cake__list_init(&key->waiting);
    if (cake__map_put(&queue->keys, cake__slice(key->name, len), key) == 0)
        return key;
    cake__free(queue->txn.alloc, key);
    return NULL;
}

static void deactivate(cake__queue_t *queue, cake__call_t *call)
{
    key_queue_t *key = call->queue;
    key->active[call->access]--;
    if (!cake__list_is_empty(&key->waiting)) {
        mark_ready(queue, key);
    } else if (active_of(key) == 0) {
        cake__list_remove(&key->ready_link);
        (void)cake__map_remove(&queue->keys, cake__slice(key->name, key->len));
        cake__free(queue->txn.alloc, key);
    }
}

/* ---- finishing calls ----------------------------------------------------------------------------------------------*/

static void free_call(cake__call_t *call)
{
    cake_types_t *types = call->types;
    __atomic_fetch_sub(&types->queue.bytes, call->size, __ATOMIC_RELAXED);
    cake__free(types->alloc, call);
    cake__callers_leave(&types->callers);
}

/* An error of the call itself takes precedence over the result of the write. */
static void finish_call(cake__call_t *call, const cake_result_t *written)
{
    cake_result_t result = call->result.err != 0 ? call->result : *written;
    if (result.message == NULL)
        result.message = cake_strerror(result.err);
    if (call->on_value != NULL)
        call->on_value(&result, result.err == 0 ? call->value : 0, call->arg);
    else
        call->on_done(&result, call->arg);
    free_call(call);
}

static void finish_merged(cake__call_t *call, const cake_result_t *written)
{
    cake__list_t merged, *link;
    cake__list_init(&merged);
    cake__list_splice(&merged, &call->merged);
    finish_call(call, written);
    while ((link = cake__list_pop_front(&merged)) != NULL)
        finish_call(call_of(link), written);
}

/* The call returns to the front of its key's queue. */
static void repeat_call(cake__queue_t *queue, cake__call_t *call)
{
    cake__list_t *waiting = &call->queue->waiting;
    cake__list_splice(&call->merged, waiting);
    cake__list_splice(waiting, &call->merged);
    cake__list_push_front(waiting, &call->link);
    deactivate(queue, call);
}

static void on_committed(void *arg)
{
    write_t *write = arg;
    write->is_committed = true;
    CAKE_LIST_FOR_EACH(link, &write->calls)
    deactivate(write->queue, call_of(link));
}

/* Peers may have received a write that the local disk has rejected, so its runs must not be used again. */
static void on_written(const cake_result_t *written, void *arg)
{
    write_t *write = arg;
    cake__queue_t *queue = write->queue;
    cake_store_t *store = queue->types->store;
    cake_result_t result = *written;
    bool is_stale =
        result.err == CAKE_ECONFLICT && (result.conflict == CAKE__STALE_READS || result.conflict < write->engine_edits);
    result.conflict = result.err != CAKE_ECONFLICT || is_stale ? 0 : result.conflict - write->engine_edits;
    if (is_stale)
        result = (cake_result_t){.err = CAKE_EBUSY};
    if (result.err != 0 && !write->is_committed && write->refused_ahead != store->lanes->refused_ahead)
        queue->run = cake__run_renew(store, queue->run);
    CAKE_LIST_FOR_EACH_SAFE(link, &write->calls)
    {
        cake__call_t *call = call_of(link);
        cake__list_remove(link);
        if (is_stale && call->tries++ < TRIES) {
            repeat_call(queue, call);
            continue;
        }
        if (!write->is_committed)
            deactivate(queue, call);
        finish_merged(call, &result);
    }
    cake__free(store->alloc, write);
}

/* ---- running a batch ----------------------------------------------------------------------------------------------*/

static void limit_stamps(cake__txn_t *txn, const cake__call_t *call)
{
    txn->stamp_limit = cake__min_u64(txn->stamp_limit, call->stamp_limit);
    for (cake__list_t *link = call->merged.next; link != &call->merged; link = link->next)
        txn->stamp_limit = cake__min_u64(txn->stamp_limit, call_of(link)->stamp_limit);
}

static void run_calls(cake__queue_t *queue, cake__list_t *calls)
{
    cake__txn_t *txn = &queue->txn;
    const cake__call_t *first = call_of(calls->next);
    (first->uses_directory ? cake__db_open : cake__db_open_unindexed)(&queue->types->db, txn);
    txn->run = queue->batch_run + (first->writes_documents ? CAKE__RUN_OF_DOCUMENTS : first->options.level);
    if (first->writes_documents && !queue->was_joined)
        cake__txn_fail(txn, CAKE_ENOTJOINED);
    CAKE_LIST_FOR_EACH(link, calls)
    {
        cake__call_t *call = call_of(link);
        call->result = (cake_result_t){0};
        call->edit_count = 0;
        txn->may_pause = call->uses_directory;
        if (call->stamp_limit != 0)
            limit_stamps(txn, call);
        if (call->output != NULL)
            cake__buf_clear(call->output);
        txn->as_of = call->options.as_of;
        if (txn->err == 0)
            call->run(call, txn);
        if (call->output != NULL)
            cake__txn_fail(txn, call->output->err);
        cake__txn_release(txn);
    }
}

/* If the function returns 0, the write owns the calls, and may already be finishing them on the event loop thread. */
static int start_write(cake__queue_t *queue, cake__list_t *calls)
{
    const cake__call_t *first = call_of(calls->next);
    const cake__commit_t commit = {first->options, first->edits, first->edit_count, on_committed};
    write_t *write = cake__malloc(queue->txn.alloc, sizeof *write);
    if (write == NULL)
        return CAKE_ENOMEM;
    *write = (write_t){.queue = queue, .engine_edits = queue->txn.count, .refused_ahead = queue->txn.refused_ahead};
    cake__list_init(&write->calls);
    cake__list_splice(&write->calls, calls);
    int err = cake__txn_commit(&queue->txn, &commit, on_written, write);
    if (err != 0) {
        cake__list_splice(calls, &write->calls);
        cake__free(queue->txn.alloc, write);
    }
    return err;
}

/* Runs the calls in one transaction, and empties the list. Returns false, and leaves the calls in the list, if there
 * are several and one of them has made the transaction fail. */
static bool run_transaction(cake__queue_t *queue, cake__list_t *calls)
{
    cake__txn_t *txn = &queue->txn;
    run_calls(queue, calls);
    int err = txn->err;
    const char *problem = txn->problem;
    bool must_split = err != 0 && calls->next != calls->prev;
    if (err == 0 && txn->count + call_of(calls->next)->edit_count > 0)
        err = start_write(queue, calls);
    if (err == CAKE_ECLOSED && queue->types->is_shard)
        err = CAKE_ENOTJOINED; /* The write has not started, so another voter may run it. */
    cake__txn_clear(txn);
    CAKE_LIST_FOR_EACH(link, calls)
    {
        cake__call_t *call = call_of(link);
        call->txn_err = err;
        if (err != 0)
            call->result = (cake_result_t){.err = err, .message = problem};
    }
    if (!must_split)
        cake__list_splice(&queue->unwritten, calls);
    return !must_split;
}

static void run_separately(cake__queue_t *queue, cake__list_t *calls)
{
    cake__list_t one, *link;
    cake__list_init(&one);
    while ((link = cake__list_pop_front(calls)) != NULL) {
        cake__list_push_back(&one, link);
        (void)run_transaction(queue, &one);
    }
}

static void read_batch(void *arg)
{
    cake__queue_t *queue = arg;
    run_separately(queue, &queue->others);
    for (cake__list_t *calls = queue->increments; calls <= &queue->increments[CAKE_ALL]; calls++) {
        if (!cake__list_is_empty(calls) && !run_transaction(queue, calls))
            run_separately(queue, calls);
    }
}

static void on_join_polled(void *arg)
{
    cake__call_t *call = arg;
    repeat_call(&call->types->queue, call);
}

static uint64_t timeout_of(const cake__call_t *call)
{
    return call->options.timeout_ms != 0 ? call->options.timeout_ms : call->types->store->options.timeout_ms;
}

/* Returns false if the call has to fail instead. */
static bool wait_for_join(cake__call_t *call)
{
    const cake_store_t *store = call->types->store;
    if (!call->writes_documents || call->waited_ms >= timeout_of(call) || call->types->closed != NULL ||
        call->types->is_shard)
        return false;
    call->waited_ms += JOIN_POLL_MS;
    call->timer = CAKE_TIMER_INIT(on_join_polled, call);
    cake__timer_arm_ms(store->env, &call->timer, JOIN_POLL_MS);
    return true;
}

static void on_batch_read(void *arg)
{
    cake__queue_t *queue = arg;
    cake__list_t *link;
    queue->is_reading = false;
    cake__db_catch_up(&queue->types->db);
    while ((link = cake__list_pop_front(&queue->unwritten)) != NULL) {
        cake__call_t *call = call_of(link);
        if (call->txn_err == CAKE__PAUSED) {
            repeat_call(queue, call);
        } else if (call->txn_err != CAKE_ENOTJOINED || !wait_for_join(call)) {
            deactivate(queue, call);
            finish_merged(call, &(cake_result_t){.err = call->txn_err});
        }
    }
    want_batch(queue);
    end_batch(queue);
}

/* A forwarded call that has passed its limit would make the write of the other increments fail. */
static bool take_overdue(cake__queue_t *queue, cake__call_t *call)
{
    const cake_store_t *store = queue->types->store;
    if (call->stamp_limit == 0 || cake__max_u64(cake_hlc_from_parts(cake__wall_ms(store->env), 0),
                                                cake_clock_last(cake_node_clock(store->node))) < call->stamp_limit)
        return false;
    call->result = (cake_result_t){0};
    call->txn_err = CAKE_EBUSY;
    call->queue->active[call->access]++;
    cake__list_remove(&call->link);
    cake__list_push_back(&queue->unwritten, &call->link);
    return true;
}

/* Calls start in their order. Only an increment may overtake increments that are waiting. Returns how many calls have
 * joined the batch, which is at most `most`. */
static size_t take_calls(cake__queue_t *queue, key_queue_t *key, size_t most)
{
    cake__call_t *leaders[CAKE_ALL + 1] = {0};
    unsigned active = active_of(key), overtaken = 0;
    size_t count = 0;
    CAKE_LIST_FOR_EACH_SAFE(link, &key->waiting)
    {
        cake__call_t *call = call_of(link),
                     **leader = call->access <= (unsigned)CAKE_ALL ? &leaders[call->access] : NULL;
        bool is_merged = leader != NULL && *leader != NULL;
        bool must_wait = !is_merged && (conflicts_of(call->access) & (active | overtaken)) != 0;
        if (count == most || (must_wait && (leader == NULL || (active & BIT(CAKE__ACCESS_EXCLUSIVE)) != 0)))
            break;
        overtaken |= must_wait ? BIT(call->access) : 0;
        if (must_wait)
            continue;
        count++;
        if (take_overdue(queue, call))
            continue;
        cake__list_remove(link);
        cake__list_push_back(is_merged        ? &(*leader)->merged
                             : leader != NULL ? &queue->increments[call->access]
                                              : &queue->others,
                             link);
        key->active[call->access] += !is_merged;
        active |= BIT(call->access);
        if (leader != NULL && !is_merged)
            *leader = call;
    }
    return count;
}

static void set_deadline(cake__call_t *call)
{
    call->deadline_ns = cake__deadline_ns(call->types->store->env, cake__min_u64(timeout_of(call), CAKE__TIME_MAX_MS));
}

void cake__call_end_forwarding(cake__call_t *call, const cake_result_t *result)
{
    cake_result_t told = *result;
    told.timeout_ms = told.err == CAKE_ECONSISTENCY ? timeout_of(call) : 0;
    call->result.err = 0;
    deactivate(&call->types->queue, call);
    finish_call(call, &told);
}

/* A request that a voter refuses is overtaken by later requests, so a write waits here for the earlier writes that
 * conflict with it. Only the voter orders increments among each other, and reads. */
static void forward_calls(key_queue_t *key, cake__sharded_t *keyspace)
{
    cake__list_t started, *link;
    cake__list_init(&started);
    while (!cake__list_is_empty(&key->waiting)) {
        cake__call_t *call = call_of(key->waiting.next);
        const unsigned ignored = call->access <= (unsigned)CAKE_ALL ? BIT(call->access) : 0;
        if (call->access != CAKE__ACCESS_READ && (conflicts_of(call->access) & ~ignored & active_of(key)) != 0)
            break;
        if (call->deadline_ns == 0)
            set_deadline(call); /* The keyspace was not sharded yet when the call was queued. */
        key->active[call->access]++;
        cake__list_push_back(&started, cake__list_pop_front(&key->waiting));
    }
    while ((link = cake__list_pop_front(&started)) != NULL)
        cake__call_forward(call_of(link), keyspace);
}

static void start_batch(void *arg)
{
    cake__queue_t *queue = arg;
    cake__list_t *link;
    size_t count = 0;
    queue->is_wanted = false;
    cake__sharded_t *keyspace = cake__types_sharded(queue->types);
    while (keyspace != NULL && (link = cake__list_pop_front(&queue->ready)) != NULL)
        forward_calls(CAKE_CONTAINER_OF(link, key_queue_t, ready_link), keyspace);
    while (count < BATCH_CALLS && (link = cake__list_pop_front(&queue->ready)) != NULL)
        count += take_calls(queue, CAKE_CONTAINER_OF(link, key_queue_t, ready_link), BATCH_CALLS - count);
    if (count == 0) {
        end_batch(queue);
        return;
    }
    queue->is_reading = true;
    queue->batch_run = queue->run;
    queue->was_joined = queue->types->store->is_joined;
    queue->work = (cake_work_t){.run = read_batch, .done = on_batch_read, .arg = queue};
    cake__db_copy_context(&queue->types->db);
    cake__txn_begin(&queue->txn);
    cake__store_read(queue->types->store, queue->types->db.name, &queue->work);
}

void cake__queue_init(cake__queue_t *queue, cake_types_t *types)
{
    queue->types = types;
    queue->post = (cake_post_t){.fn = start_batch, .arg = queue};
    cake__txn_init(&queue->txn, types->store);
    queue->run = queue->txn.run;
    cake__map_init_unordered(&queue->keys, types->alloc);
    cake__list_init(&queue->ready);
    cake__list_init(&queue->others);
    cake__list_init(&queue->unwritten);
    for (size_t i = 0; i < CAKE_COUNT_OF(queue->increments); i++)
        cake__list_init(&queue->increments[i]);
}

bool cake__queue_is_idle(const cake__queue_t *queue)
{
    return !queue->is_wanted && !queue->is_reading;
}

void cake__queue_free(cake__queue_t *queue)
{
    cake__map_free(&queue->keys);
    cake__txn_free(&queue->txn);
}

/* ---- making calls -------------------------------------------------------------------------------------------------*/

int cake__call_create(cake_types_t *types, cake__key_kind_t kind, const cake_key_t *key, cake_consistency_t level,
                      size_t extra, cake__call_t **out)
{
    const cake_slice_t name = cake_key_slice(key);
    cake__record_key_t prefix;
    if (types == NULL || kind == CAKE__KEY_NONE || cake_consistency_name(level) == NULL ||
        !cake__prefix_of(kind, name, &prefix))
        return CAKE_EINVAL;
    int err = cake__callers_enter(&types->callers);
    if (err != 0)
        return err;
    const size_t size = sizeof **out + extra + name.len;
    cake__call_t *call = cake__call_new(types->store, &types->queue.bytes, size, &err);
    if (call == NULL) {
        cake__callers_leave(&types->callers);
        return err;
    }
    *call = (cake__call_t){
        .options = CAKE_WRITE_OPTIONS_INIT, .context = call + 1, .types = types, .kind = kind, .size = size};
    call->options.level = level;
    call->key = cake__slice(memcpy((uint8_t *)(call + 1) + extra, name.data, name.len), name.len);
    cake__list_init(&call->merged);
    cake__list_init(&call->link);
    *out = call;
    return 0;
}

void cake__call_enqueue(cake__call_t *call)
{
    cake__queue_t *queue = &call->types->queue;
    const bool is_sharded = cake__types_sharded(call->types) != NULL;
    if (is_sharded)
        set_deadline(call);
    call->queue = find_key(queue, call);
    if (call->queue == NULL) {
        finish_call(call, &(cake_result_t){.err = CAKE_ENOMEM});
        return;
    }
    cake__list_push_back(&call->queue->waiting, &call->link);
    if (is_sharded || (conflicts_of(call->access) & active_of(call->queue)) == 0)
        mark_ready(queue, call->queue);
}

static void on_barrier(const cake_result_t *result, void *arg)
{
    cake__call_t *call = arg;
    cake__store_note_failure(call->types->store, result);
    if (result->err == 0)
        cake__call_enqueue(call);
    else
        finish_call(call, result);
}

/* In a sharded keyspace, the voter runs the read barrier. */
static void on_posted(void *arg)
{
    cake__call_t *call = arg;
    cake_types_t *types = call->types;
    if (types->read_level == CAKE_NONE || cake__types_sharded(types) != NULL || !cake__call_only_reads(call)) {
        cake__call_enqueue(call);
        return;
    }
    const int err = cake__read_barrier(types->store, types->db.name, types->read_level, on_barrier, call);
    if (err != 0)
        finish_call(call, &(cake_result_t){.err = err});
}

void cake__call_post(cake__call_t *call)
{
    cake_env_t *env = call->types->store->env;
    call->post = (cake_post_t){.fn = on_posted, .arg = call};
    env->ops->post(env, &call->post);
}

typedef struct {
    const cake_types_t *types;
    cake_env_t *env;
    cake_gate_t gate;
    cake_result_t result;
    int64_t value;
} waiting_t;

static void wake_caller(const cake_result_t *result, int64_t value, void *arg)
{
    waiting_t *waiting = arg;
    waiting->result = *result;
    waiting->value = value;
    const bool is_sharded = cake__types_sharded(waiting->types) != NULL;
    if (is_sharded)
        cake__store_note_failure(waiting->types->store, result);
    if (is_sharded || result->err == CAKE_EVERSION) /* These messages do not outlive the callback. */
        waiting->result.message = cake_strerror(result->err);
    waiting->env->ops->gate_open(waiting->env, &waiting->gate);
}

/* The call is freed before this thread wakes up, so the thread keeps the handle open itself. */
int cake__call_wait(cake__call_t *call, cake_result_t *result, int64_t *value)
{
    cake_types_t *types = call->types;
    waiting_t waiting = {.types = types, .env = types->store->env};
    if (waiting.env->ops->on_loop(waiting.env)) {
        waiting.result.err = CAKE_EDEADLK;
        free_call(call);
    } else {
        cake__callers_retain(&types->callers);
        call->on_value = wake_caller;
        call->arg = &waiting;
        waiting.env->ops->gate_init(waiting.env, &waiting.gate);
        cake__call_post(call);
        waiting.env->ops->gate_wait(waiting.env, &waiting.gate);
        waiting.env->ops->gate_destroy(waiting.env, &waiting.gate);
        cake__callers_leave(&types->callers);
    }
    if (result != NULL)
        *result = waiting.result;
    if (value != NULL)
        *value = waiting.value;
    return waiting.result.err;
}
