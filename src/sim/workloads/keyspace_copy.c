/* keyspace_copy.c copies a keyspace of documents during the faults, while the clients write to it. If that attempt
 * fails, the operator repeats it after the recovery.
 *
 * Checker "copies": the repetition succeeds. The target has only documents that clients have written, with their
 * timestamps, and has every write that a quorum had acknowledged before the call. The copy of an idle source equals
 * that source. */
#include <stdio.h>

#include "sim/waivers.h"
#include "sim/workloads/groups.h"
#include "sim/workloads/store_shards.h"
#include "store/documents/keyspace.h"

#define COPY_ONE_IN 4u
#define ATTEMPT_NS  (20 * CAKE__SECOND_NS)
#define FINISH_NS   (60 * CAKE__SECOND_NS)

static uint32_t below(cake__trial_t *trial, uint64_t bound)
{
    return (uint32_t)cake__below(trial, CAKE__TRIAL_DRAW_SHARDS, bound);
}

static bool is_canceled(void *arg)
{
    const cake__trial_t *trial = arg;
    return cake__has_failed(trial) || cake__world_now_ns(trial->world) >= trial->shards->copy.cancel_ns;
}

static int attempt(cake__trial_node_t *node, uint64_t cancel_ns, cake_cluster_outcome_t *outcome)
{
    cake__trial_copy_t *copy = &node->trial->shards->copy;
    char source[32];
    cake__keyspace_name(copy->source, source);
    cake_copy_options_t options = copy->options;
    options.from = source;
    copy->cancel_ns = cancel_ns;
    copy->attempts++;
    cake__note_of(node, CAKE__MARK_EVENT, "copies keyspace %s", source);
    node->waiting++;
    const int err = cake_keyspace_copy(node->node, &options, outcome);
    node->waiting--;
    cake__note_of(node, CAKE__MARK_EVENT, "the copy has ended with %s: %.300s", cake_err_name(err), outcome->message);
    copy->is_done = err == 0;
    return err;
}

/* The call blocks the main thread of the run. Inside an event, it could stall a client that waits for a scan. */
void cake__keyspace_copy_run(cake__trial_t *trial)
{
    if (trial->shards == NULL || trial->services != NULL || trial->workload.sharded_keyspace != NULL ||
        below(trial, COPY_ONE_IN) != 0)
        return;
    cake__trial_copy_t *copy = &trial->shards->copy;
    const uint64_t left_ms = (trial->chaos_ends_ns - cake__world_now_ns(trial->world)) / CAKE_NS_PER_MS;
    cake__world_run_for(trial->world, below(trial, left_ms + 1) * CAKE_NS_PER_MS);
    cake__trial_node_t *node = cake__draw_member(trial, CAKE__TRIAL_DRAW_SHARDS);
    if (cake__has_failed(trial) || node->state != CAKE__IS_UP || node->store->sharded == NULL)
        return;
    copy->source = below(trial, trial->plan.keyspaces);
    copy->options = (cake_copy_options_t){
        .size = sizeof copy->options, .to = CAKE__COPY_KEYSPACE, .is_canceled = is_canceled, .arg = trial};
    copy->options.shards = 1 + below(trial, 3);
    copy->options.replicas = (uint32_t)cake__min_u64(2 + below(trial, 2), trial->first_count);
    copy->options.idle_ms = below(trial, 2) == 0 ? 0 : 50 + below(trial, 500);
    copy->options.may_be_unverified = true;
    copy->floors = cake__sim_alloc(trial->plan.keys * sizeof *copy->floors);
    memcpy(copy->floors, cake__floor_of(trial, 0, (size_t)copy->source * trial->plan.keys),
           trial->plan.keys * sizeof *copy->floors);
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    (void)attempt(node, trial->chaos_ends_ns + CAKE__SECOND_NS, &outcome);
}

/* An attempt that has failed may still have opened the target, which must then be complete. */
static bool has_finished(cake__trial_t *trial, char *why, size_t size)
{
    cake__trial_copy_t *copy = &trial->shards->copy;
    cake__trial_node_t *node = cake__draw_member(trial, CAKE__TRIAL_DRAW_SHARDS);
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    if (!copy->is_done && node->state == CAKE__IS_UP) {
        const int err = attempt(node, cake__world_now_ns(trial->world) + ATTEMPT_NS, &outcome);
        copy->is_exact = err == 0;
        copy->is_done |= err == CAKE_ECONFLICT && strstr(outcome.message, "already has documents") != NULL;
    }
    snprintf(why, size, "the copy fails: %.130s", outcome.message);
    return copy->is_done;
}

/* ---- The target -------------------------------------------------------------------------------------------------- */

typedef struct {
    cake__trial_t *trial;
    cake__stamp_t *found; /* The array has an element for each key. */
} reading_t;

static int on_document(void *arg, const cake_doc_t *doc)
{
    const reading_t *reading = arg;
    cake__trial_t *trial = reading->trial;
    uint32_t key, number, item;
    const bool is_known = cake__key_parse(trial, cake_doc_key(doc), &key) && key < trial->plan.keys &&
                          cake__value_parse(cake_doc_value(doc), &number, &item) && number < trial->op_count;
    const cake__op_t *op = is_known ? trial->ops[number] : NULL;
    if (op == NULL || op->state == CAKE__OP_REFUSED || op->keyspace != trial->shards->copy.source ||
        item >= op->count || op->keys[item] != key) {
        cake__violation(trial, "copies", "the target has a document that was never written to the source");
        return CAKE_ECORRUPT;
    }
    reading->found[key] = (cake__stamp_t){.hlc = cake_doc_timestamp(doc), .op = number};
    return 0;
}

static cake__stamp_t source_row(cake__trial_t *trial, uint32_t key)
{
    cake__stamp_t row = {0};
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        if (node->state == CAKE__IS_UP && cake__is_replica_of_key(node, trial->shards->copy.source, key) &&
            cake__disk_row(&node->disk, trial->shards->copy.source, key, &row))
            break;
    }
    return row.is_tombstone ? (cake__stamp_t){0} : row;
}

static void check_key(cake__trial_t *trial, uint32_t key, const cake__stamp_t *found)
{
    const cake__trial_copy_t *copy = &trial->shards->copy;
    const cake_hlc_t floor = copy->floors[key];
    const cake__stamp_t source = source_row(trial, key);
    const bool is_deleted = found->hlc == 0 && trial->deleted[(size_t)copy->source * trial->plan.keys + key] >= floor;
    if (found->hlc < floor && !is_deleted)
        cake__violation(trial, "copies", "key %u has timestamp %llx in the target, but %llx had been acknowledged",
                        (unsigned)key, (unsigned long long)found->hlc, (unsigned long long)floor);
    if (copy->is_exact && (found->hlc != source.hlc || found->op != source.op))
        cake__violation(trial, "copies", "key %u has timestamp %llx in the target, but %llx in the idle source",
                        (unsigned)key, (unsigned long long)found->hlc, (unsigned long long)source.hlc);
}

static bool has_read_target(cake__trial_t *trial, char *why, size_t size)
{
    cake__trial_node_t *node = cake__draw_member(trial, CAKE__TRIAL_DRAW_SHARDS);
    snprintf(why, size, "node %u cannot scan the target", node->id);
    if (node->state != CAKE__IS_UP)
        return false;
    reading_t reading = {trial, cake__sim_alloc(trial->plan.keys * sizeof *reading.found)};
    node->waiting++;
    const int err = cake_store_scan(node->store, CAKE__COPY_KEYSPACE, NULL, on_document, &reading);
    node->waiting--;
    const bool is_checked =
        err == 0 && !cake__waive(trial, "unchecked-copy", !cake__do_quorums_hold(trial, trial->shards->copy.source));
    for (uint32_t key = 0; is_checked && key < trial->plan.keys; key++)
        check_key(trial, key, &reading.found[key]);
    cake__free(&cake__libc_alloc, reading.found);
    return err == 0;
}

/* The scan uses no level, because nodes of version 0.4.0 would reject it. All replicas of the target must be equal. */
static bool has_target_converged(cake__trial_t *trial, char *why, size_t size)
{
    const cake__sharded_t *first = NULL;
    uint64_t hashes[CAKE__SPACE_SHARDS_MAX] = {0};
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        snprintf(why, size, "the target has not converged on node %u", node->id);
        const cake__sharded_t *target =
            node->state == CAKE__IS_UP ? cake__sharded_find(node->store, cake__slice_str(CAKE__COPY_KEYSPACE)) : NULL;
        if (target == NULL)
            return false;
        first = first != NULL ? first : target;
        for (unsigned i = 0; i < target->definition.shard_count; i++) {
            const cake__store_shard_t *shard = &target->shards[i];
            const uint64_t hash = cake__context_hash(cake__keyspace_context(shard->held)) | 1;
            if (shard->layout.epoch != first->shards[i].layout.epoch || shard->layout.phase != CAKE__SHARD_STABLE ||
                (shard->own != 0 && hashes[i] != 0 && hashes[i] != hash))
                return false;
            hashes[i] = shard->own != 0 ? hash : hashes[i];
        }
    }
    return true;
}

void cake__keyspace_copy_check(cake__trial_t *trial)
{
    if (trial->shards != NULL && trial->shards->copy.attempts > 0 &&
        cake__await(trial, "copies", has_finished, FINISH_NS) &&
        cake__await(trial, "copies", has_target_converged, FINISH_NS))
        (void)cake__await(trial, "copies", has_read_target, FINISH_NS);
}
