/* service_clients.c has the clients of the workload in services.h.
 *
 * The default clients write too seldom to keep a state behind. These clients therefore also write bursts to a few keys.
 * The first half of those keys is never deleted, unless the run drops keyspaces, so an answer must always have them. */
#include <stdio.h>

#include "sim/workloads/services.h"

#define BURST_MAX 24u

/* A write covers one key, or all keys if it drops the keyspace. */
typedef struct {
    cake__list_t link;
    cake__hot_key_t *keys;
    uint32_t count;
    bool removes;
} write_t;

static bool is_own(const cake__trial_t *trial, uint32_t space)
{
    return space >= trial->services->hot_space;
}

/* Returns the node for the next request, or NULL. The callback runs again as long as the clients do. */
static cake__trial_node_t *next_client(cake__trial_t *trial, uint32_t mean_ms, cake_event_fn again)
{
    if (cake__has_failed(trial) || !(trial->is_chaotic || trial->services->is_calm))
        return NULL;
    const uint64_t delay_ms = 1 + cake__services_below(trial, 2 * (uint64_t)mean_ms);
    cake__world_at(trial->world, cake__world_now_ns(trial->world) + delay_ms * CAKE_NS_PER_MS, again, trial);
    cake__trial_node_t *node = trial->nodes[cake__services_below(trial, trial->node_count)];
    return node->state == CAKE__IS_UP && !node->is_drained && node->store->sharded != NULL ? node : NULL;
}

/* ---- Writes ------------------------------------------------------------------------------------------------------ */

static void on_written(const cake_result_t *result, void *arg)
{
    const write_t *write = arg;
    for (cake__hot_key_t *key = write->keys; result->err == 0 && key < write->keys + write->count; key++) {
        key->removing -= write->removes;
        key->removed = write->removes ? cake__max_u64(key->removed, result->timestamp) : key->removed;
        key->floor = cake__max_u64(key->floor, result->timestamp);
    }
}

/* The shards of a drop have different timestamps, so the outcome stays unknown. */
static void on_sharded_drop(const cake_result_t *result, void *arg)
{
}

static void send_write(cake__trial_node_t *node, uint32_t space, uint32_t key)
{
    cake__trial_t *trial = node->trial;
    struct cake__trial_services *all = trial->services;
    const cake_write_options_t options = {.size = sizeof options, .level = CAKE_QUORUM};
    const bool drops = all->has_drops && cake__services_below(trial, 60) == 0;
    const uint32_t kind = key < CAKE__HOT_KEYS / 2 ? 2 : cake__services_below(trial, 3);
    char text[64];
    const cake_slice_t name = cake__served_key(trial, space, key, text);
    const cake_edit_t edit = {cake_key_bytes(name.data, name.len), "value", 5, .is_delete = kind == 0,
                              .ttl_ms = kind == 1 ? 1 + cake__services_below(trial, 3000) : 0};
    write_t *write = cake__sim_alloc(sizeof *write);
    *write = (write_t){.keys = &all->keys[space - all->hot_space][drops ? 0 : key],
                       .count = drops ? CAKE__HOT_KEYS : 1,
                       .removes = drops || kind < 2};
    cake__list_init(&write->link);
    cake__list_push_back(&all->writes, &write->link);
    for (uint32_t i = 0; i < write->count; i++)
        write->keys[i].removing += write->removes;
    const char *keyspace = cake__served_keyspace(trial, space);
    if (drops)
        (void)cake_store_drop_async(node->store, keyspace, &options,
                                    space == all->plain_space ? on_written : on_sharded_drop, write);
    else
        (void)cake_store_write_async(node->store, keyspace, &edit, 1, &options, on_written, write);
}

typedef struct {
    cake__list_t link;
    cake__trial_node_t *node;
    uint32_t starts, space, key, left;
} burst_t;

static void continue_burst(void *arg)
{
    burst_t *burst = arg;
    cake__trial_node_t *node = burst->node;
    cake__trial_t *trial = node->trial;
    if (node->state != CAKE__IS_UP || node->starts != burst->starts || burst->left-- == 0)
        return;
    const bool is_same = cake__services_below(trial, 2) == 0;
    send_write(node, burst->space, is_same ? burst->key : cake__services_below(trial, CAKE__HOT_KEYS));
    cake__world_at(trial->world, cake__world_now_ns(trial->world) + cake__services_below(trial, 2 * CAKE_NS_PER_MS),
                   continue_burst, burst);
}

static void on_writer(void *arg)
{
    cake__trial_t *trial = arg;
    cake__trial_node_t *node = next_client(trial, trial->services->write_ms, on_writer);
    if (node == NULL || cake__sharded_find(node->store, cake__slice_str(CAKE__HOT_KEYSPACE)) == NULL)
        return;
    burst_t *burst = cake__sim_alloc(sizeof *burst);
    *burst = (burst_t){
        .node = node, .starts = node->starts, .space = trial->services->hot_space + cake__services_below(trial, 2)};
    burst->key = cake__services_below(trial, CAKE__HOT_KEYS);
    burst->left = cake__services_below(trial, 4) == 0 ? BURST_MAX : 1;
    cake__list_init(&burst->link);
    cake__list_push_back(&trial->services->writes, &burst->link);
    continue_burst(burst);
}

/* ---- Calls ------------------------------------------------------------------------------------------------------- */

static void on_answers(int err, const char *message, const cake_shard_answer_t *const *answers, size_t count, void *arg)
{
    cake__service_call_t *call = arg;
    if (!call->is_running)
        cake__violation(call->node->trial, "answers", "a call has ended twice");
    call->is_running = false;
    call->node->trial->successes += err == 0;
    cake__note_of(call->node, CAKE__MARK_NONE, "a call of %s at %s ends: %s %.300s", call->spec.keyspace,
                  cake_consistency_name(call->spec.level), err == 0 ? "ok" : cake_err_name(err), message);
    cake__check_shard_answers(call, err, message, answers, count);
}

static void send_call(void *arg)
{
    cake__service_call_t *call = arg;
    cake__trial_node_t *node = call->node;
    cake__trial_t *trial = node->trial;
    char text[64];
    if (node->state != CAKE__IS_UP || node->starts != call->starts)
        return;
    const cake_slice_t name =
        call->key < 0 ? cake__slice(NULL, 0) : cake__served_key(trial, call->space, (uint32_t)call->key, text);
    const cake_key_t key = cake_key_bytes(name.data, name.len);
    cake_shard_call_t spec = call->spec;
    spec.key = call->key < 0 ? NULL : &key;
    trial->requests++;
    call->issued_ns = cake__world_now_ns(trial->world);
    const int err = cake_shard_call_async(node->store, &spec, on_answers, call);
    call->is_running = err == 0;
    if (err != 0 && call->must_succeed)
        cake__violation(trial, "availability", "node %u cannot start a call: %s", node->id, cake_err_name(err));
}

/* A call with a maximum age is checked against the writes of that much earlier. */
static void on_caller(void *arg)
{
    cake__trial_t *trial = arg;
    struct cake__trial_services *all = trial->services;
    cake__trial_node_t *node = next_client(trial, all->call_ms, on_caller);
    if (node == NULL)
        return;
    const uint32_t space = cake__services_below(trial, 2) == 0 ? all->hot_space + cake__services_below(trial, 2)
                                                               : cake__services_below(trial, all->hot_space);
    const uint32_t key_count = cake__served_key_count(trial, space);
    const bool is_calm = all->is_calm || trial->options.faults == 0;
    const bool is_quorum = is_calm || cake__services_below(trial, 2) == 0;
    cake__service_call_t *call = cake__sim_alloc(sizeof *call + key_count * sizeof *call->floors);
    *call = (cake__service_call_t){.node = node,
                                   .starts = node->starts,
                                   .space = space,
                                   .spec = CAKE_SHARD_CALL_INIT,
                                   .must_succeed = is_calm && trial->plan.pending_bytes == 0};
    call->spec.service = CAKE__SERVICE_NAME;
    call->spec.keyspace = cake__served_keyspace(trial, space);
    call->spec.level = is_quorum ? CAKE_QUORUM : (cake_consistency_t)cake__services_below(trial, CAKE_ALL + 1);
    call->spec.max_age_ms = cake__services_below(trial, 3) == 0 ? 1 + cake__services_below(trial, 1000) : 0;
    call->spec.timeout_ms = is_calm ? 0 : 100u << cake__services_below(trial, 6);
    call->key = key_count > 0 && cake__services_below(trial, 4) == 0 ? (int)cake__services_below(trial, key_count) : -1;
    call->center = (uint8_t)node->center;
    const bool asks_majority = call->spec.level >= CAKE_QUORUM && call->spec.level != CAKE_LOCAL_QUORUM;
    for (uint32_t key = 0; key < key_count; key++) {
        cake__op_t read;
        cake__call_as_read(call, key, &read);
        call->floors[key] = !is_own(trial, space) ? cake__floor_of_read(trial, &read)
                            : asks_majority       ? all->keys[space - all->hot_space][key].floor
                                                  : 0;
    }
    cake__list_init(&call->link);
    cake__list_push_back(&all->calls, &call->link);
    if (call->spec.max_age_ms == 0)
        send_call(call);
    else
        cake__world_at(trial->world, cake__world_now_ns(trial->world) + call->spec.max_age_ms * CAKE_NS_PER_MS,
                       send_call, call);
}

void cake__service_clients_start(cake__trial_t *trial)
{
    if (trial->services == NULL)
        return;
    on_writer(trial);
    on_caller(trial);
}

/* Each of these structs begins with its link. */
void cake__service_clients_free(cake__trial_t *trial)
{
    cake__list_splice(&trial->services->writes, &trial->services->calls);
    for (cake__list_t *link; (link = cake__list_pop_front(&trial->services->writes)) != NULL;)
        cake__free(&cake__libc_alloc, link);
}
