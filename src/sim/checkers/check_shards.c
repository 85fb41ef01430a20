/* check_shards.c implements the checker "shards" for the workload of sharded.h. */
#include "sim/workloads/sharded.h"
#include "sim/waivers.h"

#include "group/replica.h"
#include "resp/modes/consistent/leader/runner.h"
#include "store/frontend.h"

#include <stdio.h>

#define TOLERANCE_PARTS 25u /* A shard of a database with large buckets may be 4% away from its share. */

const cake__object_t *cake__find_in_shards(const cake__consistent_run_t *run, unsigned db, cake_slice_t key)
{
    CAKE__MEMBERS_FOR_EACH(node, run->trial)
    {
        CAKE__GROUPS_FOR_EACH(group, node->group_host->groups)
        {
            const cake__dataset_t *dataset = cake__dataset_of_group(group);
            const cake__object_t *object = dataset != NULL ? cake__dataset_find(dataset, db, key) : NULL;
            if (object != NULL)
                return object;
        }
    }
    return NULL;
}

void cake__trace_envelope(const cake__shard_t *shard, const cake__execution_t *execution,
                          cake__execution_outcome_t outcome)
{
    static const char *const verbs[] = {"run",    "validate", "prepare", "decide", "commit", "abort", "resolve",
                                        "forget", "open",     "pull",    "stage",  "seal",   "take"};
    static const char *const refusals[] = {"accepted", "moved", "locked", "changed", "fenced",
                                           "vetoed",   "full",  "failed", "remote"};
    const cake__invocation_t *invocation = &shard->runner->shard_state.invocation;
    const size_t verb = invocation->envelope.verb, refusal = invocation->verdict.refusal;
    if (invocation->is_wrapped && verb < CAKE_COUNT_OF(verbs))
        cake__log(shard->consistent->store->node->log, CAKE_LOG_DEBUG, "shard %u: %s %04x of node %u: %s%s",
                  shard->number, verbs[verb], (unsigned)(invocation->envelope.id >> 48), execution->node_id,
                  outcome != CAKE__EXECUTED           ? "postponed"
                  : refusal < CAKE_COUNT_OF(refusals) ? refusals[refusal]
                                                      : "refused",
                  invocation->verdict.flag ? ", true" : "");
}

/* ---- Owners ------------------------------------------------------------------------------------------------------ */

/* A leader's state has all committed entries once it has reached the end of its log, unless a later term exists. */
static const cake__shard_state_t *current_shard_state(cake__trial_t *trial, const cake__shard_t *shard)
{
    const cake__shard_state_t *shard_state = cake__shard_state_of(shard);
    if (shard_state == NULL)
        return NULL;
    const cake__group_replica_t *replica = shard->executor.group->replica;
    const cake__observed_group_t *observed = cake__observed_group(trial, shard->executor.group->name);
    for (uint32_t i = 0; i < trial->node_count; i++) {
        const bool has_left = (observed->holders >> i & 1) == 0 && trial->nodes[i]->state == CAKE__IS_UP;
        if (!has_left && observed->states[i].term > replica->raft.hard.term)
            return NULL;
    }
    return cake__replica_is_speculating(replica) || replica->applied == replica->raft.log.last ? shard_state : NULL;
}

size_t cake__list_leaders(const cake__consistent_run_t *run, const cake__shard_t *out[CAKE__LEADERS_MAX])
{
    size_t count = 0;
    CAKE__MEMBERS_FOR_EACH(node, run->trial)
    {
        if (node->state != CAKE__IS_UP || run->ports[node->id - 1] == NULL)
            continue;
        CAKE__SHARDS_FOR_EACH(shard, &run->ports[node->id - 1]->consistent.sharding)
        {
            if (count < CAKE__LEADERS_MAX && current_shard_state(run->trial, shard) != NULL)
                out[count++] = shard;
        }
    }
    return count;
}

static bool may_serve(const cake__shard_state_t *shard_state, unsigned db, unsigned bucket)
{
    const cake__prepared_t *move = shard_state->bucket_lock;
    return cake__shard_state_owns(shard_state, db, bucket) && !cake__shard_state_is_swapping(shard_state) &&
           (move == NULL || move->db != db || !cake__bucket_set_has(&move->buckets, bucket));
}

void cake__check_owners(cake__consistent_run_t *run)
{
    const cake__shard_t *leaders[CAKE__LEADERS_MAX];
    const size_t count = cake__waive_second_group(run->trial) ? 0 : cake__list_leaders(run, leaders);
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        for (unsigned bucket = 0; (run->sharded->dbs >> db & 1) != 0 && bucket < CAKE__BUCKETS; bucket++) {
            const cake__shard_t *owner = NULL;
            for (size_t i = 0; i < count; i++) {
                if (!may_serve(&leaders[i]->runner->shard_state, db, bucket))
                    continue;
                if (owner != NULL)
                    cake__violation(run->trial, "shards", "the shards %u and %u both serve bucket %u of database %u",
                                    owner->number, leaders[i]->number, bucket, db);
                owner = leaders[i];
            }
        }
    }
}

/* ---- The final state --------------------------------------------------------------------------------------------- */

static uint32_t wanted_dbs(const cake__consistent_run_t *run)
{
    return run->sharded->wants_option ? run->sharded->dbs : 0;
}

static bool has_foreign_key(const cake__shard_state_t *shard_state, unsigned db)
{
    cake__key_walk_t keys = cake__key_table_walk(&shard_state->dataset->dbs[db]->objects, 0, CAKE__HASH_END);
    for (const cake__object_t *object; (object = cake__key_table_next(&keys)) != NULL;) {
        if (!cake__shard_state_owns(shard_state, db, cake__bucket_of(cake__object_key(object))))
            return true;
    }
    return false;
}

/* Returns the sum of the weights (bucket_map.h) of these buckets, or of all buckets if the set is NULL. */
static uint64_t weigh_buckets(const cake__bucket_weights_t *weights, const cake__bucket_set_t *buckets)
{
    uint64_t sum = 0, known = 0, load = 0, unknown = 0;
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        const uint32_t weight = weights == NULL ? 0 : weights->of[bucket];
        sum += weight;
        known += weight != 0;
        if (buckets == NULL || cake__bucket_set_has(buckets, bucket)) {
            load += weight;
            unknown += weight == 0;
        }
    }
    return load + unknown * (known == 0 ? 1 : sum / known);
}

/* The shards share a database by size, so a shard with a large bucket owns fewer buckets. The weights are those of the
 * planner, because a shard does not weigh its buckets again after a small change. */
static bool has_share(const cake__bucket_weights_t *weights, const cake__bucket_set_t *owned, unsigned holders)
{
    const uint64_t total = weigh_buckets(weights, NULL), load = weigh_buckets(weights, owned), share = total / holders;
    const uint64_t tolerance = share * holders > CAKE__BUCKETS ? share / TOLERANCE_PARTS : 0;
    return load + tolerance >= share && load <= cake__max_u64(share + tolerance, (total + holders - 1) / holders);
}

/* Returns what the shard still has to do, or NULL. The function adds the shard's buckets to *total. */
static const char *find_problem(const cake__consistent_run_t *run, const cake__planner_t *planner,
                                const cake__shard_state_t *shard_state, unsigned *total)
{
    const uint32_t dbs = wanted_dbs(run);
    const unsigned nodes = cake__member_count(run->trial);
    if (cake__records_count(shard_state->dataset, CAKE__PREPARED_RECORDS) > 0)
        return "holds a lock";
    if (cake__records_count(shard_state->dataset, CAKE__COMMIT_RECORDS) > 0)
        return "has a commit record";
    if (cake__records_count(shard_state->dataset, CAKE__STAGED_RECORDS) > 0)
        return "has a staged key";
    if (shard_state->inflow.id != 0 || shard_state->outflow.move.id != 0 || shard_state->order.id != 0)
        return "takes part in a move";
    if (shard_state->number == CAKE__HOME && shard_state->sharded_dbs != dbs)
        return "does not follow the option";
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const cake__bucket_set_t owned = cake__buckets_of(&shard_state->maps, db, shard_state->number);
        const unsigned count = cake__bucket_set_count(&owned);
        const bool is_sharded = (dbs >> db & 1) != 0, is_home = shard_state->number == CAKE__HOME;
        if (is_sharded && !is_home ? !has_share(planner == NULL ? NULL : planner->weights[db], &owned, nodes)
                                   : count != (is_home && !is_sharded ? CAKE__BUCKETS : 0))
            return "does not own its share of the buckets";
        if (has_foreign_key(shard_state, db))
            return "has a key that it does not own";
        *total += count;
    }
    return NULL;
}

/* Returns NULL if the home group has no leader. */
static const cake__planner_t *find_planner(const cake__shard_t *const *leaders, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (leaders[i]->number == CAKE__HOME)
            return &leaders[i]->consistent->sharding.planner;
    }
    return NULL;
}

static size_t count_groups(const cake__trial_t *trial, uint64_t min_replicas)
{
    size_t count = 0;
    CAKE_LIST_FOR_EACH(link, &trial->groups->observed)
    {
        const uint64_t holders = CAKE_CONTAINER_OF(link, cake__observed_group_t, link)->holders;
        count += (uint64_t)__builtin_popcountll(holders) >= min_replicas;
    }
    return count;
}

bool cake__are_shards_settled(cake__trial_t *trial, char *why, size_t size)
{
    cake__consistent_run_t *run = trial->run;
    const cake__shard_t *leaders[CAKE__LEADERS_MAX];
    const size_t expected = 1 + (run->sharded->wants_option ? cake__member_count(trial) : 0);
    unsigned total = 0;
    cake__check_owners(run);
    if (!cake__are_groups_recovered(trial, why, size))
        return false;
    const size_t count = cake__list_leaders(run, leaders), groups = count_groups(trial, 1);
    snprintf(why, size, "a shard has too few replicas");
    if (count_groups(trial, cake__min_u64(run->replicas, cake__member_count(trial))) < groups)
        return false;
    for (size_t i = 0; i < count; i++) {
        const char *problem = find_problem(run, find_planner(leaders, count), &leaders[i]->runner->shard_state, &total);
        if (problem != NULL) {
            snprintf(why, size, "shard %u %s", leaders[i]->number, problem);
            return false;
        }
    }
    snprintf(why, size, "%zu groups with %zu leaders own %u buckets, but %zu groups are expected", groups, count, total,
             expected);
    /* The leader of an unsharded home group need not have loaded its shard state. */
    if (groups != expected || (count == expected ? total != CAKE_REDIS_DBS_MAX * CAKE__BUCKETS : expected > 1))
        return false;
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        snprintf(why, size, "node %u does not know which databases are sharded", node->id);
        if (atomic_load(&run->ports[node->id - 1]->consistent.sharding.dbs) != wanted_dbs(run))
            return false;
    }
    return true;
}
