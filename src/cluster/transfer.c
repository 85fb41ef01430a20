/* transfer.c implements transfer.h. Each step starts its work on the event loop thread, and waits at a gate. */
#include "cluster/transfer.h"

#include "base/random.h"
#include "register/voters.h"
#include "store/documents/lane.h"
#include "store/reading/read.h"
#include "store/replicas/features.h"
#include "store/replicas/peers.h"
#include "store/sharding/route.h"
#include "store/writing/write.h"

#define REQUEST_MS 15000u
#define RETRY_MS   60000u /* A request is repeated for this long, so a load survives the restart of a node. */
#define PAUSE_MS   20u
#define STEP_MS    600000u /* Erasing large shards takes time. */
#define ABSENCE_MS 10000u  /* Nodes that are starting get this long to appear. */

/* One struct serves all steps, and each step uses only some of its members. */
typedef struct {
    cake__transfer_t *transfer;
    cake_gate_t gate;
    cake_timer_t timer;
    cake_work_t work;
    size_t pending;
    int err;
    uint64_t started_ns;
    cake__sharded_t *keyspace;
    uint64_t load;
    uint64_t expected_load; /* A step of a load starts from this load. */
    cake__load_step_t step;
    const char *name;
    cake__pager_t *pager;
    struct transfer_part *parts;
    size_t part_count;
} call_t;

/* A part is the request to one shard. */
typedef struct transfer_part {
    call_t *call;
    cake__store_shard_t *shard;
    cake__buf_t body;
} part_t;

static uint64_t ms_since(const cake__transfer_t *transfer, uint64_t ns)
{
    return (cake__now_ns(transfer->node->env) - ns) / CAKE_NS_PER_MS;
}

static int enter_store(void *arg)
{
    cake__transfer_t *transfer = arg;
    transfer->store = cake__cluster_parts(transfer->node).store;
    return transfer->store == NULL ? CAKE_ENOTFOUND : cake__store_enter(transfer->store);
}

int cake__transfer_run(cake__transfer_t *transfer, int (*fn)(cake__transfer_t *transfer),
                       cake_cluster_outcome_t *outcome)
{
    if (!cake__outcome_is_valid(outcome))
        return CAKE_EINVAL;
    transfer->outcome = (cake_cluster_outcome_t)CAKE_CLUSTER_OUTCOME_INIT;
    int err = cake__node_hold(transfer->node);
    if (err == 0) {
        cake_env_t *env = transfer->node->env;
        err = env->ops->on_loop(env) ? CAKE_EDEADLK : cake__run_on_loop(env, enter_store, transfer);
        if (err == 0) {
            err = fn(transfer);
            cake__store_leave(transfer->store);
        }
        cake__node_release(transfer->node);
    }
    return cake__outcome_deliver(&transfer->outcome, err, outcome);
}

static void release(void *arg)
{
    call_t *call = arg;
    cake_env_t *env = call->transfer->node->env;
    CAKE_ASSERT(call->pending > 0);
    if (--call->pending == 0)
        env->ops->gate_open(env, &call->gate);
}

static int check_canceled(const cake__transfer_t *transfer)
{
    if (cake__store_is_stopping(transfer->store))
        return CAKE_ECLOSED;
    return transfer->is_canceled != NULL && transfer->is_canceled(transfer->arg) ? CAKE_ECANCELED : 0;
}

/* If `start` returns 0, it must lead to one call of release. */
static int run_call(call_t *call, cake__loop_fn start)
{
    call->pending = 1;
    call->err = 0;
    call->transfer->outcome.message[0] = 0;
    const int err = cake__run_and_wait(call->transfer->node->env, start, call, &call->gate);
    return err != 0 ? err : call->err;
}

static int start_pause(void *arg)
{
    call_t *call = arg;
    const int err = check_canceled(call->transfer);
    call->timer = CAKE_TIMER_INIT(release, call);
    if (err == 0)
        cake__timer_arm_ms(call->transfer->node->env, &call->timer, PAUSE_MS);
    return err;
}

int cake__transfer_pause(cake__transfer_t *transfer)
{
    return run_call(&(call_t){.transfer = transfer}, start_pause);
}

/* ---- Pages ------------------------------------------------------------------------------------------------------- */

static void fail_part(const part_t *part, int err, const char *message)
{
    char text[CAKE__SHARD_TEXT_MAX];
    const bool names_shard = strncmp(message, "shard ", strlen("shard ")) == 0;
    if (part->call->err == 0)
        part->call->err = cake__outcome_say(&part->call->transfer->outcome, err, "%s",
                                            names_shard ? message : cake__shard_say(part->shard, text, "%s", message));
}

static void on_reply(const cake__forward_outcome_t *forwarded, void *arg)
{
    const part_t *part = arg;
    cake__reader_t reader;
    cake_result_t result;
    char text[CAKE__SHARD_TEXT_MAX];
    cake__open_result(forwarded, &reader, &result, text);
    const int err = result.err == 0 && part->call->pager != NULL ? cake__get_page_reply(&reader, part->call->pager) : 0;
    if (result.err != 0 || err != 0)
        fail_part(part, err != 0 ? err : result.err, err != 0 ? cake_strerror(err) : result.message);
    release(part->call);
}

static void send_part(part_t *part)
{
    const cake__forward_request_t request = {.kind = CAKE__FORWARD_EXPORT,
                                             .body = cake__buf_slice(&part->body),
                                             .timeout_ms = REQUEST_MS,
                                             .is_repeatable = true};
    if (part->shard->layout.load != part->call->load) {
        char text[CAKE__SHARD_TEXT_MAX];
        const bool is_taken_over = part->call->load != 0 && !cake__layout_is_deleted(&part->shard->layout);
        fail_part(part, CAKE_ECONFLICT,
                  is_taken_over ? "another restore or copy has taken it over"
                                : cake__shard_say_closed(part->shard, text));
        return;
    }
    const int err = part->body.err != 0 ? part->body.err : cake__shard_forward(part->shard, &request, on_reply, part);
    if (err != 0)
        fail_part(part, err, cake_strerror(err));
    part->call->pending += err == 0;
}

static int send_parts(void *arg)
{
    call_t *call = arg;
    call->err = check_canceled(call->transfer);
    for (part_t *part = call->parts; part < call->parts + call->part_count && call->err == 0; part++) {
        if (part->shard != NULL)
            send_part(part);
    }
    release(call);
    return 0;
}

static bool is_busy(int err)
{
    return err == CAKE_EBUSY;
}

static bool is_transient(int err)
{
    return err == CAKE_ECONSISTENCY || err == CAKE_EUNCERTAIN || err == CAKE_EBUSY || err == CAKE_ENOTJOINED ||
           err == CAKE_ENOTENOUGHNODES;
}

static int send_patiently(call_t *call, bool (*may_repeat)(int err))
{
    const uint64_t started_ns = cake__now_ns(call->transfer->node->env);
    int err = run_call(call, send_parts);
    while (may_repeat(err) && ms_since(call->transfer, started_ns) < RETRY_MS &&
           (err = cake__transfer_pause(call->transfer)) == 0)
        err = run_call(call, send_parts);
    return err;
}

static void begin_part(part_t *part, call_t *call, cake__store_shard_t *shard, cake__page_verb_t verb)
{
    CAKE_ASSERT(part >= call->parts && part < call->parts + call->part_count);
    *part = (part_t){call, shard, {.alloc = shard->store->alloc}};
    cake__put_u8(&part->body, (uint8_t)verb);
    cake__put_varint(&part->body, call->load);
}

static void read_local(void *arg)
{
    call_t *call = arg;
    call->err = cake__page_read(call->transfer->store, cake__slice_str(call->name), call->pager);
}

static void end_local_read(void *arg)
{
    call_t *call = arg;
    cake_store_t *store = call->transfer->store;
    store->lanes->reads_running--;
    release(call);
    cake__store_check_stopped(store);
}

static int start_local_read(void *arg)
{
    call_t *call = arg;
    const int err = check_canceled(call->transfer);
    if (err != 0)
        return err;
    call->transfer->store->lanes->reads_running++;
    call->work = (cake_work_t){.run = read_local, .done = end_local_read, .arg = call};
    cake__store_read(call->transfer->store, cake__slice_str(call->name), &call->work);
    return 0;
}

int cake__transfer_read(cake__transfer_t *transfer, cake__store_shard_t *shard, const char *name, uint64_t load,
                        cake__page_verb_t verb, cake__pager_t *pager)
{
    part_t part;
    call_t call = {.transfer = transfer, .load = load, .name = name, .pager = pager, .parts = &part, .part_count = 1};
    if (shard == NULL)
        return run_call(&call, start_local_read);
    begin_part(&part, &call, shard, verb);
    cake__put_page_request(&part.body, pager, ms_since(transfer, transfer->started_ns) + REQUEST_MS);
    const int err = send_patiently(&call, is_busy);
    cake__buf_free(&part.body);
    return err;
}

/* A round takes records for at most half of the memory that the store grants its pending writes. A larger record gets
 * a round of its own, and so fits wherever a client could write it. */
static int write_round(call_t *call, cake__sharded_t *keyspace, cake__reader_t *reader)
{
    const size_t limit = call->transfer->store->options.pending_bytes / 2;
    cake__page_record_t record;
    for (size_t bytes = 0;;) {
        const cake__reader_t before = *reader;
        if (!cake__get_page_record(reader, &record))
            break;
        const size_t size = sizeof(cake__write_item_t) + record.key.len + record.value.len;
        if (bytes > 0 && bytes + size > limit) {
            *reader = before;
            break;
        }
        cake__store_shard_t *shard = cake__shard_of_record(keyspace, record.key);
        if (call->parts[shard->index].shard == NULL)
            begin_part(&call->parts[shard->index], call, shard, CAKE__PAGE_LOAD);
        cake__put_page_record(&call->parts[shard->index].body, &record);
        bytes += size;
    }
    const int err = reader->err != 0 ? reader->err : send_patiently(call, is_transient);
    for (size_t i = 0; i < call->part_count; i++) {
        cake__buf_free(&call->parts[i].body);
        call->parts[i].shard = NULL;
    }
    return err;
}

int cake__transfer_write(cake__transfer_t *transfer, cake__sharded_t *keyspace, uint64_t load, cake_slice_t records)
{
    cake__reader_t reader = cake__reader(records.data, records.len);
    call_t call = {.transfer = transfer, .load = load, .part_count = keyspace->definition.shard_count};
    if ((call.parts = cake__calloc(transfer->store->alloc, call.part_count, sizeof *call.parts)) == NULL)
        return CAKE_ENOMEM;
    int err = 0;
    while (err == 0 && !cake__reader_done(&reader))
        err = write_round(&call, keyspace, &reader);
    cake__free(transfer->store->alloc, call.parts);
    return err;
}

/* ---- The steps of a load ----------------------------------------------------------------------------------------- */

static int read_load(void *arg)
{
    call_t *call = arg;
    call->load = call->keyspace->shards[0].layout.load;
    return 0;
}

uint64_t cake__transfer_load_of(const cake__transfer_t *transfer, cake__sharded_t *keyspace)
{
    call_t call = {.keyspace = keyspace};
    (void)cake__run_on_loop(transfer->node->env, read_load, &call);
    return call.load;
}

typedef struct {
    const cake_store_t *store;
    uint64_t hash;
} census_t;

static int take_census(void *arg)
{
    census_t *census = arg;
    for (const cake__sharded_t *keyspace = census->store->sharded; keyspace != NULL; keyspace = keyspace->next)
        census->hash += cake__sharded_is_deleted(keyspace)
                            ? 0
                            : cake__mix64(2 * keyspace->serial + (keyspace->shards[0].layout.load != 0));
    return 0;
}

uint64_t cake__sharded_census(const cake_store_t *store)
{
    census_t census = {.store = store};
    (void)cake__run_on_loop(store->env, take_census, &census);
    return census.hash;
}

/* The surveys of the planner tell the nodes about the plan, and tell this node who has stored it. */
static bool is_step_done(call_t *call)
{
    const cake_store_t *store = call->transfer->store;
    const cake__layout_t *layout = &call->keyspace->shards[0].layout;
    const uint64_t wanted = call->step == CAKE__LOAD_OPEN ? 0 : call->load;
    bool is_done = layout->load == wanted &&
                   (call->step == CAKE__LOAD_CLOSE || (layout->count == 0) == (call->step == CAKE__LOAD_EMPTY));
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        is_done &= !peer->is_replica || !cake__peer_is_there(peer) || peer->sharding.stored_version >= layout->epoch ||
                   !cake__peer_understands(peer, CAKE__FEATURE_STORE_SHARDS);
    }
    return is_done;
}

static int find_obstacle(call_t *call, const cake_registers_t *registers)
{
    cake__transfer_t *transfer = call->transfer;
    const char *name = call->keyspace->definition.name;
    const uint64_t load = call->keyspace->shards[0].layout.load, waited_ms = ms_since(transfer, call->started_ns);
    if (load == CAKE__LOAD_DELETED)
        return cake__outcome_say(&transfer->outcome, CAKE_ECONFLICT, "keyspace %s was deleted", name);
    if (load != call->expected_load && load != (call->step == CAKE__LOAD_OPEN ? 0 : call->load))
        return cake__outcome_say(&transfer->outcome, CAKE_ECONFLICT, "another restore or copy has %s keyspace %s",
                                 load == 0 ? "already loaded" : "taken over", name);
    if (waited_ms > ABSENCE_MS && !cake__has_majority(registers))
        return cake__outcome_say(&transfer->outcome, CAKE_ENOTENOUGHNODES,
                                 "loading keyspace %s requires a majority of the voters; check datacake doctor", name);
    CAKE_LIST_FOR_EACH(link, &transfer->store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (waited_ms > ABSENCE_MS && call->step != CAKE__LOAD_OPEN && peer->is_replica && !cake__peer_is_there(peer))
            return cake__outcome_say(&transfer->outcome, CAKE_ENOTENOUGHNODES,
                                     "node %u is down, but loading keyspace %s requires all nodes; start that node, or "
                                     "remove it with datacake forget",
                                     peer->node_id, name);
    }
    if (waited_ms > STEP_MS)
        return cake__outcome_say(&transfer->outcome, CAKE_ETIMEDOUT,
                                 "the nodes are not ready to load keyspace %s; check their free space and datacake "
                                 "doctor, and run the command again",
                                 name);
    return check_canceled(transfer);
}

static const char *const step_reports[] = {
    [CAKE__LOAD_CLOSE] = "rejects all requests until a restore or a copy has loaded it",
    [CAKE__LOAD_PLACE] = "has been emptied and placed on the present nodes",
    [CAKE__LOAD_OPEN] = "serves requests again",
};

/* Returns CAKE_EBUSY while the step is unfinished. */
static int push_step(void *arg)
{
    call_t *call = arg;
    CAKE_ASSERT(call->step != CAKE__LOAD_NONE);
    cake_registers_t *registers = cake__cluster_parts(call->transfer->node).registers;
    if (registers == NULL || registers->options.store != call->transfer->store)
        return cake__outcome_say(&call->transfer->outcome, CAKE_EINVAL,
                                 "a sharded keyspace requires registers that were opened with the store");
    const bool is_done = is_step_done(call);
    const int err = is_done ? 0 : find_obstacle(call, registers);
    const bool waits = !is_done && err == 0;
    if (is_done && step_reports[call->step] != NULL)
        cake__log(call->transfer->store->log, CAKE_LOG_INFO, "keyspace %s %s", call->keyspace->definition.name,
                  step_reports[call->step]);
    cake__shard_planner_load(registers, &call->keyspace->definition, waits ? call->step : CAKE__LOAD_NONE,
                             call->expected_load, call->load);
    return waits ? CAKE_EBUSY : err;
}

static int take_step(cake__transfer_t *transfer, cake__sharded_t *keyspace, cake__load_step_t step,
                     uint64_t expected_load, uint64_t load)
{
    cake_env_t *env = transfer->node->env;
    call_t call = {.transfer = transfer,
                   .keyspace = keyspace,
                   .load = load,
                   .expected_load = expected_load,
                   .step = step,
                   .started_ns = cake__now_ns(env)};
    int err;
    while ((err = cake__run_on_loop(env, push_step, &call)) == CAKE_EBUSY)
        (void)cake__transfer_pause(transfer);
    return err;
}

static int draw_load(void *arg)
{
    call_t *call = arg;
    call->load = ((uint32_t)cake__draw_u64(call->transfer->node->env) | 1) << 2;
    return 0;
}

int cake__transfer_close(cake__transfer_t *transfer, cake__sharded_t *keyspace, uint64_t previous, uint64_t bits,
                         uint64_t *load)
{
    call_t call = {.transfer = transfer};
    const int err = cake__run_on_loop(transfer->node->env, draw_load, &call);
    *load = call.load | bits;
    return err != 0 ? err : take_step(transfer, keyspace, CAKE__LOAD_CLOSE, previous, *load);
}

int cake__transfer_empty(cake__transfer_t *transfer, cake__sharded_t *keyspace, uint64_t load)
{
    const int err = take_step(transfer, keyspace, CAKE__LOAD_EMPTY, load, load);
    return err != 0 ? err : take_step(transfer, keyspace, CAKE__LOAD_PLACE, load, load);
}

int cake__transfer_open(cake__transfer_t *transfer, cake__sharded_t *keyspace, uint64_t load)
{
    return take_step(transfer, keyspace, CAKE__LOAD_OPEN, load, load);
}
