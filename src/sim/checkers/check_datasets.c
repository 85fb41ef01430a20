/* check_datasets.c implements the checker "datasets" for the workload of consistent.h.
 *
 * The index and the term of a log entry identify the whole log up to that entry (the Log Matching Property of Raft), so
 * they also identify a dataset. The checker can therefore compare replicas that reach an entry at different times, and
 * a leader that is ahead of its commit index. It reads every key itself, and does not use the replicas' checksums. */
#include "sim/workloads/consistent.h"
#include "sim/waivers.h"

#include "group/replica.h"
#include "resp/modes/consistent/leader/runner.h"

#include <inttypes.h>

typedef struct dataset_summary {
    uint64_t hash;
    uint64_t volatile_bytes;
} dataset_summary_t;

static uint64_t add_to_hash(uint64_t hash, cake_slice_t bytes, uint64_t number)
{
    return cake__mix64(hash ^ cake__hash_bytes(bytes.data, bytes.len)) + number;
}

/* The form of a collection depends on its history, so neither its memory nor the sequence of its members counts. After
 * SWAPDB, a key has at least the version of its database, and only that maximum survives a snapshot. */
static uint64_t hash_object(const cake__database_t *database, const cake__object_t *object)
{
    const uint64_t version = cake__max_u64(object->version, database->version);
    uint64_t hash =
        add_to_hash(cake__mix64(object->kind) + version, cake__object_key(object), cake__object_expiry(object));
    if (object->kind == CAKE__KEY_STRING)
        return add_to_hash(hash, cake__object_string(object), 0);
    for (cake__order_walk_t walk = cake__object_walk(object); walk.left > 0;) {
        const cake__scored_t *member = cake__order_next(&walk);
        hash += cake__mix64(add_to_hash(add_to_hash(0, member->name, member->expires_ms), member->value, 0));
    }
    return hash;
}

static dataset_summary_t summarize_dataset(const cake__dataset_t *dataset)
{
    dataset_summary_t summary = {.hash = cake__mix64(dataset->version)};
    for (unsigned db = 0; db < CAKE__DATASET_DBS; db++) {
        const cake__database_t *database = dataset->dbs[db];
        cake__key_walk_t keys = cake__key_table_walk(&database->objects, 0, CAKE__HASH_END);
        summary.hash =
            cake__mix64(cake__mix64(summary.hash) + database->by_expiry.count) + database->by_field_expiry.count;
        for (const cake__object_t *object; (object = cake__key_table_next(&keys)) != NULL;) {
            summary.hash += cake__mix64(hash_object(database, object));
            summary.volatile_bytes += cake__object_expiry(object) != 0 ? cake__object_bytes(object) : 0;
        }
    }
    return summary;
}

const cake__dataset_t *cake__dataset_of_group(const cake_group_t *group)
{
    const cake__group_replica_t *replica = cake__group_active(group);
    return replica != NULL && replica->phase == CAKE__MACHINE_IDLE ? replica->machine.state : NULL;
}

const cake__dataset_t *cake__agreed_dataset(const cake__consistent_run_t *run)
{
    const cake__dataset_t *first = NULL;
    uint32_t count = 0;
    for (uint32_t i = 0; i < run->trial->node_count; i++) {
        const cake__dataset_t *dataset =
            run->ports[i] == NULL ? NULL : cake__executor_state(&run->ports[i]->consistent.home.executor);
        if (dataset != NULL && first != NULL && summarize_dataset(dataset).hash != summarize_dataset(first).hash)
            return NULL;
        first = first != NULL ? first : dataset;
        count += dataset != NULL;
    }
    return count >= cake__min_u64(run->replicas, cake__member_count(run->trial)) ? first : NULL;
}

static void check_entry_sizes(const cake__consistent_run_t *run, const cake__group_replica_t *replica)
{
    const cake_groups_t *groups = replica->group->groups;
    const cake__raft_log_t *log = &replica->raft.log;
    for (uint64_t index = log->base + 1; index <= log->last; index++) {
        const size_t len = cake__raft_log_at(log, index)->data.len;
        if (len > groups->peers->limits.entry_bytes)
            cake__violation(run->trial, "datasets",
                            "entry %" PRIu64 " of node %u has %zu bytes, but followers accept only %zu", index,
                            groups->node->id, len, groups->peers->limits.entry_bytes);
    }
}

static void check_state(cake__consistent_run_t *run, const cake__group_replica_t *replica,
                        const cake__dataset_t *dataset)
{
    const bool is_speculating = cake__replica_is_speculating(replica);
    if (!is_speculating && replica->applied < replica->raft.log.base) /* The replica is about to load a snapshot. */
        return;
    const dataset_summary_t summary = summarize_dataset(dataset);
    const cake__known_state_t state = {
        .group_id = run->sharded != NULL ? replica->group->id : 0,
        .index = is_speculating ? replica->speculation->index : replica->applied,
        .term = is_speculating ? replica->speculation->term : cake__raft_log_term(&replica->raft.log, replica->applied),
        .hash = summary.hash,
        .node_id = replica->group->groups->node->id};
    cake__known_state_t *known = &run->states[(state.group_id + state.index) % CAKE__KNOWN_STATES];
    if (known->node_id != 0 && known->group_id == state.group_id && known->index == state.index &&
        known->term == state.term && known->hash != state.hash)
        cake__violation(run->trial, "datasets",
                        "node %u has another dataset than node %u had after entry %" PRIu64 " of term %" PRIu64,
                        state.node_id, known->node_id, state.index, state.term);
    *known = state;
    if (cake__replica_leads(replica))
        run->permanent_bytes = cake__dataset_bytes(dataset) - summary.volatile_bytes;
}

/* The dataset must be committed. */
static void note_memory_limit(const cake__consistent_run_t *run, const cake__runner_t *runner,
                              const cake__dataset_t *dataset)
{
    cake__dataset_status_t status;
    cake__runner_describe(runner, dataset, &status);
    const uint64_t bytes = status.settings[CAKE__SETTING_MAX_MEMORY];
    for (uint32_t i = 1; i < run->demand_count && bytes != 0; i++) {
        cake__demand_t *demand = run->demands[i];
        demand->is_found |= demand->kind == CAKE__DEMAND_LIMIT_MEMORY && demand->target == bytes;
    }
}

static void check_replica(cake__consistent_run_t *run, const cake__consistent_t *consistent, const cake_group_t *group)
{
    const cake__group_replica_t *replica = group->replica;
    const cake__dataset_t *dataset = cake__dataset_of_group(group);
    check_entry_sizes(run, replica);
    if (dataset == NULL)
        return;
    check_state(run, replica, dataset);
    if (group == consistent->home.executor.group && !cake__replica_is_speculating(replica))
        note_memory_limit(run, consistent->home.runner, dataset);
}

/* A replica that finds its state wrong rebuilds it, possibly before this checker has seen that state. No simulated
 * fault damages memory, so every such alert shows a bug. */
static void check_alerts(const cake__consistent_run_t *run, const cake_group_t *group)
{
    const cake_groups_t *groups = group->groups;
    if (groups->stats.divergences > 0 ||
        (group->replica != NULL && cake__state_checksum_problem(group->replica) != NULL))
        cake__violation(run->trial, "datasets", "node %u reports that its dataset was wrong", groups->node->id);
}

void cake__check_datasets(cake__consistent_run_t *run)
{
    for (uint32_t i = 0; i < run->trial->node_count && !cake__waive_second_group(run->trial); i++) {
        const cake__resp_server_t *port = run->trial->nodes[i]->state == CAKE__IS_UP ? run->ports[i] : NULL;
        if (port == NULL || run->trial->nodes[i]->is_out_of_service)
            continue;
        CAKE__GROUPS_FOR_EACH(group, port->consistent.groups)
        {
            if (group->replica != NULL)
                check_replica(run, &port->consistent, group);
            check_alerts(run, group);
        }
    }
}
