/* The nodes of a trial: production code on simulated hosts, with a disk each that survives them.
 *
 *      DOWN --up--> STARTING --> UP --leave--> LEAVING --> DOWN
 *                      |         +---crash------------------^
 *                      +--failed: DOWN, and another try a little later
 *
 * Starting a node waits at gates, in an event of the scenario. Other events run meanwhile, but none of them crashes,
 * stops or pauses a host that is starting. */
#include "cluster/for_server.h"
#include "node/node.h"
#include "sim/env/faults.h"
#include "sim/workloads/groups.h"
#include "sim/workloads/registers.h"
#include "sim/workloads/services.h"
#include "sim/signals.h"
#include "sim/workloads/store_shards.h"
#include "store/replicas/peers.h"
#include "store/documents/release.h"

#include <stdio.h>

#define RETRY_MS 700u

/* ---- starting -----------------------------------------------------------------------------------------------------*/

static void on_membership(void *arg, cake_membership_kind_t kind, const cake_member_t *member)
{
    cake__check_membership_change(arg, kind, member);
}

static void on_change(void *arg, const cake_change_t *change)
{
    cake__check_change(arg, change);
    cake__kinds_changed(arg, change);
    cake__redis_changed(arg, change);
}

static size_t key_count(const cake__trial_t *trial)
{
    return (size_t)trial->plan.keyspaces * trial->plan.keys;
}

/* All other nodes, or a few of them. The very first node starts without seeds, which begins the cluster. */
static size_t gather_seeds(cake__trial_node_t *node, const char **seeds)
{
    cake__trial_t *trial = node->trial;
    size_t count = 0;
    uint32_t most = trial->scenes != NULL && trial->scenes->seeds > 0 ? trial->scenes->seeds : trial->node_count;
    for (uint32_t i = 0; i < most; i++) {
        if (trial->nodes[i] != node && !trial->nodes[i]->is_out_of_service)
            seeds[count++] = trial->nodes[i]->address;
    }
    return count;
}

/* A node may come back as the older version or the newer one. */
static cake__version_t draw_version(const cake__trial_node_t *node)
{
    const cake__trial_t *trial = node->trial;
    uint64_t drawn = cake__mix64(trial->seed ^ (uint64_t)node->id << 32 ^ node->starts);
    cake__version_t own = cake__version_own();
    if (cake__is_old_node(node))
        return cake__old_version();
    if (cake__has_previous_version(node))
        return cake__previous_version();
    if (cake__lacks_settings(node))
        own.features &= ~(UINT64_C(1) << CAKE__FEATURE_SETTINGS);
    return trial->plan.has_versions && (drawn & 1) != 0 ? CAKE__VERSION_RELEASED : own;
}

/* Version 0.1.0 counted by its registry, and did not write by which one. So the disk of a node that counts may as well
 * be of that version. One in eight is. */
static bool draw_upgrade(const cake__trial_node_t *node)
{
    uint64_t drawn = cake__mix64(node->trial->seed ^ (uint64_t)node->id << 32 ^ node->starts);
    return drawn % 8 == 0 && !cake__has_operator_workload(node->trial) && cake__scene_does_count(node) &&
           node->store->settling->is_settled[CAKE__HERE];
}

static int start_workloads(cake__trial_node_t *node)
{
    int err = cake__follower_start(node);
    if (err == 0)
        err = cake__calls_serve(node);
    if (err == 0)
        err = cake__streams_serve(node);
    if (err == 0)
        err = cake__kinds_open(node);
    if (err == 0)
        err = cake__redis_open(node);
    if (err == 0)
        err = cake__registers_open(node);
    if (err == 0)
        err = cake__trial_groups_open(node);
    if (err == 0)
        err = cake__settings_open(node);
    if (err == 0)
        err = cake__services_open(node);
    if (err == 0 && node->node->is_preparing)
        err = cake__cluster_admit_peers(node->node);
    return err == 0 ? cake__workload_started(node) : err;
}

static int start_node(cake__trial_node_t *node, bool with_seeds)
{
    cake__trial_t *trial = node->trial;
    cake_env_t *env = cake__host_env(node->host);
    const char *seeds[CAKE__TRIAL_NODES_MAX];
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    uint64_t wall_ms = cake__wall_ms(env);
    node->generation = cake__max_u64(node->generation + 1, wall_ms);
    config.env = env;
    config.node_id = node->id;
    config.listen_addr = node->address;
    config.seeds = seeds;
    config.seed_count = with_seeds ? gather_seeds(node, seeds) : 0;
    config.cluster_id = "trial";
    config.data_center = node->data_center;
    config.generation = node->generation;
    const cake__version_t version = draw_version(node);
    int err = cake__node_start_as(&config, &version, &node->node);
    if (err != 0)
        return err;
    /* Servers and instances prepare their nodes, whereas other programs open one part after the other. */
    node->node->is_preparing = trial->redis != NULL || trial->services != NULL || (node->id + node->starts) % 2 == 0;
    cake_store_options_t options = {.size = sizeof options, .machine_name = cake__machine_of(node)};
    options.tombstone_min_age_ms = trial->plan.tombstone_min_age_ms;
    options.hole_age_ms = trial->plan.hole_age_ms;
    options.timeout_ms = trial->plan.timeout_ms;
    options.chunk_records = trial->plan.chunk_records;
    options.queue_bytes = trial->plan.queue_bytes;
    options.batch_bytes = trial->plan.batch_bytes;
    options.pending_bytes = trial->plan.pending_bytes;
    options.max_sessions = trial->plan.max_sessions;
    options.forget_after_ms = trial->plan.forget_after_ms;
    options.max_tombstones = trial->plan.max_tombstones;
    options.no_compression = (trial->plan.unpacked >> node->id & 1) != 0;
    memset(node->told, 0, key_count(trial) * sizeof *node->told);
    err = cake__fetches_serve(node);
    if (err == 0)
        err = cake__disk_open(&node->disk);
    if (err != 0)
        return err;
    if (node->is_upgraded)
        cake__disk_age(&node->disk);
    node->is_upgraded = false;
    err = cake_store_open(node->node, &node->disk.base, &options, &node->store);
    if (err != 0)
        cake__disk_crash(&node->disk, false); /* the store has not taken it */
    if (err == 0) {
        node->store->releases->is_enabled |= cake__frees_expired_values(trial);
        cake__check_counted(node);
        cake__store_shards_open(node);
    }
    if (err == 0 && (trial->shards == NULL || trial->shards->has_watches))
        err = cake_store_watch(node->store, NULL, on_change, node, &node->changes);
    memset(node->written, 0, key_count(trial) * sizeof *node->written); /* watches tell only of later writes */
    if (err == 0)
        err = cake_node_watch(node->node, on_membership, node, &node->watch);
    return err == 0 ? start_workloads(node) : err;
}

static void retry_later(cake__trial_node_t *node);

static void retry(void *arg)
{
    cake__trial_node_t *node = arg;
    node->is_retrying = false;
    if (node->trial->is_over || node->is_out_of_service || node->state == CAKE__IS_UP)
        return;
    if (node->state == CAKE__IS_DOWN)
        cake__node_up(node, true);
    else
        retry_later(node);
}

static void retry_later(cake__trial_node_t *node)
{
    cake__world_t *world = node->trial->world;
    if (!node->is_retrying)
        cake__world_at(world, cake__world_now_ns(world) + RETRY_MS * CAKE_NS_PER_MS, retry, node);
    node->is_retrying = true;
}

static void forget_process(cake__trial_node_t *node)
{
    node->state = CAKE__IS_DOWN;
    node->node = NULL;
    node->store = NULL;
    cake__workload_gone(node);
    cake__disk_crash(&node->disk, cake__host_is_silent(node->host));
    node->watch = node->changes = NULL;
    cake__follower_gone(node);
    cake__names_gone(node);
    cake__kinds_gone(node);
    cake__registers_gone(node);
    cake__settings_gone(node);
    node->is_forgetting = node->is_asking = node->is_streaming = node->is_changing_keyspace = false;
    node->pauses = 0;
    node->read_floor = 0; /* reads may give other nodes' stamps: no promise across restarts */
    node->is_paused = node->is_slow = node->is_stopped = false;
    cake__picture_look(node->trial, node->id, CAKE__LOOKS_DOWN);
    cake__clients_node_gone(node);
}

/* After a start that failed the process still has to stop as it should, and to leak nothing. */
static void give_up_start(cake__trial_node_t *node, int err)
{
    cake__note_of(node, CAKE__MARK_EVENT, "cannot start: %s", cake_err_name(err));
    retry_later(node);
    if (node->node != NULL) {
        node->was_refused_at_start |= node->node->is_duplicate;
        node->state = CAKE__IS_UP;
        cake__node_leave(node);
        return;
    }
    cake_env_t *env = cake__host_env(node->host);
    env->ops->close(env);
    cake__check_heap(node, true);
    forget_process(node);
}

void cake__node_up(cake__trial_node_t *node, bool with_seeds)
{
    cake__trial_t *trial = node->trial;
    CAKE_ASSERT(node->state == CAKE__IS_DOWN);
    node->state = CAKE__IS_STARTING;
    node->starts++;
    node->started_ns = cake__world_now_ns(trial->world);
    if (cake__host_env(node->host) == NULL)
        (void)cake__host_start(node->host);
    cake__note_of(node, CAKE__MARK_EVENT, "starts");
    cake__picture_look(trial, node->id, CAKE__LOOKS_UP);
    trial->blocking++;
    int err = start_node(node, with_seeds);
    if (node->started_ns > 0) /* Other blocking events can delay the end of a start for seconds. */
        cake__host_record_fault(node->host, CAKE__FAULT_HOST);
    if (err != 0)
        give_up_start(node, err);
    else
        node->state = CAKE__IS_UP;
    trial->blocking--;
}

/* ---- ending -------------------------------------------------------------------------------------------------------*/

bool cake__node_has_waiter(const cake__trial_node_t *node)
{
    return node->waiting > 0 || cake__host_has_waiting_thread(node->host);
}

void cake__node_crash(cake__trial_node_t *node, cake__crash_t how)
{
    CAKE_ASSERT(node->state == CAKE__IS_UP || node->state == CAKE__IS_LEAVING);
    cake__note_of(node, CAKE__MARK_DEATH, "crashes%s",
                  how == CAKE__CRASH_SILENT  ? " together with its machine"
                  : how == CAKE__CRASH_RESET ? ", its connections are reset"
                                             : "");
    cake__host_record_fault(node->host, CAKE__FAULT_HOST); /* The clients of the node fail before its host does. */
    cake__check_heap(node, false);
    if (node->state == CAKE__IS_UP) {
        node->is_upgraded = draw_upgrade(node);
        cake__note_counted(node);
        cake__kinds_gone(node);
    }
    cake__services_crash(node);
    cake__host_crash(node->host, how);
    forget_process(node);
}

static void close_env(void *arg)
{
    cake__trial_node_t *node = arg;
    if (!node->is_stopped)
        return; /* it crashed just now */
    cake_env_t *env = cake__host_env(node->host);
    env->ops->close(env);
    cake__check_heap(node, true);
    if (node->disk.is_open)
        cake__violation(node->trial, "resources", "node %u stopped without closing its storage backend", node->id);
    cake__note_of(node, CAKE__MARK_EVENT, "has stopped");
    forget_process(node);
}

static void on_stopped(void *arg)
{
    cake__trial_node_t *node = arg;
    cake__world_t *world = node->trial->world;
    node->is_stopped = true;
    cake__world_at(world, cake__world_now_ns(world), close_env, node);
}

static void begin_stop(void *arg)
{
    cake__trial_node_t *node = arg;
    cake_watch_stop(node->watch);
    cake_watch_stop(node->changes);
    cake__follower_stop(node);
    cake__settings_close(node);
    node->watch = node->changes = NULL;
    cake__node_stop(node->node, on_stopped, node);
}

void cake__node_leave(cake__trial_node_t *node)
{
    CAKE_ASSERT(node->state == CAKE__IS_UP);
    cake_env_t *env = cake__host_env(node->host);
    cake__note_of(node, CAKE__MARK_EVENT, "stops");
    node->state = CAKE__IS_LEAVING;
    node->stop_post = (cake_post_t){.fn = begin_stop, .arg = node};
    env->ops->post(env, &node->stop_post);
}

/* ---- a second node with an id that is taken -------------------------------------------------------------------------
 * As if somebody had copied a configuration: it has the same generation, another address, and an empty storage of its
 * own. No client knows it. It is refused, and must do no harm. */

void cake__node_impersonate(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    cake_store_options_t options = CAKE_STORE_OPTIONS_INIT;
    const char *seeds[CAKE__TRIAL_NODES_MAX];
    char address[CAKE_ADDR_TEXT_MAX];
    cake_storage_t *storage;
    cake_addr_t addr;
    trial->impostor = cake__world_add_host(trial->world);
    trial->is_impostor_starting = node->had_duplicate = true;
    cake__host_addr(trial->impostor, CAKE__TRIAL_PORT, &addr);
    cake_addr_format(&addr, address);
    memcpy(trial->impostor_address, address, sizeof address);
    config.env = cake__host_env(trial->impostor);
    config.node_id = node->id;
    config.listen_addr = address;
    config.seeds = seeds;
    config.seed_count = gather_seeds(node, seeds);
    config.cluster_id = "trial";
    config.data_center = node->data_center;
    config.generation = trial->scenes != NULL ? cake__wall_ms(config.env) : node->generation;
    options.tombstone_min_age_ms = trial->plan.tombstone_min_age_ms;
    cake__note(trial, "a duplicate of node %u starts at %s", node->id, address);
    trial->blocking++;
    bool has_store = (trial->plan.kinds & CAKE_SIM_DUPLICATE_STORE) != 0;
    if (cake_node_start(&config, &trial->impostor_node) == 0 && has_store && cake_memory_open(&storage) == 0 &&
        cake_store_open(trial->impostor_node, storage, &options, &trial->impostor_store) != 0)
        cake_storage_close(storage);
    cake_registers_t *registers;
    if (trial->impostor_store != NULL && trial->registers != NULL && cake_memory_open(&trial->impostor_votes) == 0)
        (void)cake_registers_open(trial->impostor_node, trial->impostor_votes, NULL, &registers);
    trial->blocking--;
    trial->is_impostor_starting = false;
}

/* While the first of two nodes with one id was cut off or down, the second may have taken its place. Then the first is
 * refused, and has to be started again. */
void cake__node_unrefuse(cake__trial_node_t *node)
{
    if (node->was_refused_at_start) { /* On slow links, each start fails in this way while the other process runs. */
        node->was_refused_at_start = false;
        cake__replaced_end(node->trial);
    }
    if (node->state != CAKE__IS_UP || cake__node_has_waiter(node) || !node->node->is_duplicate ||
        node->trial->impostor != NULL)
        return;
    cake__check_refusal(node);
    cake__replaced_end(node->trial); /* the old process has come back while this one was out of sight */
    cake__note_of(node, CAKE__MARK_EVENT, "is rejected as a duplicate, and restarts");
    cake__node_crash(node, CAKE__CRASH_RESET);
}

/* Switches its machine off. */
void cake__impostor_end(cake__trial_t *trial)
{
    if (trial->impostor == NULL || trial->is_impostor_starting)
        return;
    cake_storage_t *storage = trial->impostor_store != NULL ? trial->impostor_store->storage : NULL;
    trial->result->ids_doubled += trial->impostor_node != NULL && trial->impostor_node->is_duplicate;
    cake__note(trial, "the duplicate node is gone");
    cake__host_crash(trial->impostor, CAKE__CRASH_DRAWN);
    cake_storage_close(storage);
    cake_storage_close(trial->impostor_votes);
    trial->impostor_votes = NULL;
    trial->impostor = NULL;
    trial->impostor_node = NULL;
    trial->impostor_store = NULL;
}

/* ---- the cluster --------------------------------------------------------------------------------------------------*/

bool cake__node_is_ready(const cake__trial_node_t *node)
{
    const cake__trial_t *trial = node->trial;
    if (node->state != CAKE__IS_UP || !node->store->is_joined)
        return false;
    CAKE__MEMBERS_FOR_EACH(member, trial)
    {
        uint16_t id = member->id;
        if (id == node->id)
            continue;
        const cake__peer_t *peer = cake__peer_find(node->store, id);
        if (peer == NULL || !peer->is_replica)
            return false;
    }
    return true;
}

cake__trial_node_t *cake__next_member(const cake__trial_t *trial, const cake__trial_node_t *node)
{
    for (uint32_t i = node == NULL ? 0 : node->id; i < trial->node_count; i++) {
        if (!trial->nodes[i]->is_out_of_service)
            return trial->nodes[i];
    }
    return NULL;
}

uint32_t cake__member_count(const cake__trial_t *trial)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < trial->node_count; i++)
        count += !trial->nodes[i]->is_out_of_service;
    return count;
}

void cake__node_move(cake__trial_node_t *node)
{
    cake_addr_t addr;
    const cake__host_t *former = node->host;
    node->host = cake__world_add_host(node->trial->world);
    if (former != NULL) /* A reply of the former host may still be on its way to a client. */
        cake__host_inherit_faults(node->host, former);
    cake__host_addr(node->host, CAKE__TRIAL_PORT, &addr);
    cake_addr_format(&addr, node->address);
}

void cake__node_place(cake__trial_node_t *node, uint32_t center)
{
    node->center = center;
    snprintf(node->data_center, sizeof node->data_center, "dc-%u", (unsigned)center + 1);
}

static cake__trial_node_t *new_node(cake__trial_t *trial, uint32_t id)
{
    cake__trial_node_t *node = cake__sim_alloc(sizeof *node);
    node->trial = trial;
    node->id = (uint16_t)id;
    cake__node_move(node);
    cake__node_place(node, (id - 1) % trial->plan.data_centers);
    node->told = cake__sim_alloc(key_count(trial) * sizeof *node->told);
    node->written = cake__sim_alloc(key_count(trial) * sizeof *node->written);
    cake__disk_new(trial, node);
    return node;
}

cake__trial_node_t *cake__cluster_add(cake__trial_t *trial)
{
    CAKE_ASSERT(trial->node_count < CAKE__TRIAL_NODES_MAX);
    cake__trial_node_t *node = new_node(trial, trial->node_count + 1);
    trial->nodes[trial->node_count++] = node;
    return node;
}

void cake__cluster_new(cake__trial_t *trial)
{
    trial->first_count = trial->options.nodes;
    for (uint32_t i = 0; i < trial->first_count; i++)
        cake__cluster_add(trial);
    for (uint32_t i = 0; i < trial->first_count; i++)
        cake__node_up(trial->nodes[i], i > 0 || trial->plan.all_have_seeds);
}

/* ---- a process that stands still for so long that another machine gets its id, with an empty disk -------------------
 * Some time later the old process goes on, and its clients with it. It has to give way, and what it has acknowledged
 * has to stay. */

void cake__node_replace(cake__trial_node_t *old)
{
    cake__trial_t *trial = old->trial;
    cake__trial_node_t *node = new_node(trial, old->id);
    node->starts = old->starts; /* starting adds one, so runs of the two processes differ */
    node->has_lost_disk = node->had_duplicate = old->had_duplicate = true;
    trial->nodes[old->id - 1] = node;
    trial->replaced = old;
    memcpy(trial->impostor_address, old->address, sizeof old->address);
    cake__note_of(node, CAKE__MARK_EVENT, "is replaced by another machine, %s", node->address);
    cake__node_up(node, true);
}

bool cake__has_given_way(cake__trial_t *trial, char *why, size_t size)
{
    const cake__trial_node_t *old = trial->replaced;
    if (old == NULL || old->state != CAKE__IS_UP || cake_node_is_duplicate(old->node))
        return true;
    snprintf(why, size, "node %u is still running, although it was replaced while paused", (unsigned)old->id);
    return false;
}

void cake__replaced_end(cake__trial_t *trial)
{
    if (trial->replaced == NULL || trial->replaced->state != CAKE__IS_UP)
        return;
    cake__node_crash(trial->replaced, CAKE__CRASH_DRAWN);
    cake__picture_look(trial, trial->replaced->id, CAKE__LOOKS_UP); /* of the node that has its id now */
}

static void free_node(cake__trial_node_t *node)
{
    cake__disk_free(&node->disk);
    cake__follower_free(node);
    cake__services_free_node(node);
    cake__free(&cake__libc_alloc, node->told);
    cake__free(&cake__libc_alloc, node->written);
    cake__free(&cake__libc_alloc, node);
}

/* To be called once the world is gone, and all that ran in it. */
void cake__cluster_free(cake__trial_t *trial)
{
    for (uint32_t i = 0; i < trial->node_count; i++)
        free_node(trial->nodes[i]);
    if (trial->replaced != NULL)
        free_node(trial->replaced);
}
