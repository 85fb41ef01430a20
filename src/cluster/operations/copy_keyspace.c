/* copy_keyspace.c implements cake_keyspace_copy. The target serves nothing until the copy has finished, so a failed
 * copy leaves no partial keyspace, and the next attempt starts from an empty target.
 *
 *     copy the pages ──▶ follow the changes ──▶ compare, if the source is idle ──▶ open the target
 *
 * A mirror (mirror.h) applies the changes of the source during all these steps. */
#include <datacake/backup.h>

#include <stdio.h>

#include "cluster/mirror.h"
#include "store/documents/keyspace.h"
#include "store/sharding/lineage.h"

#define EXPIRY_MARGIN_MS 10000u
#define IDLE_TRIES       500u
#define IDLE_MS          1000u  /* A source that has changed is compared after this time without a change. */
#define FOLLOW_MS        60000u /* Without idle_ms, a copy works off a backlog of changes for at most this long. */
#define COMPARISONS      3u     /* A difference may stem from a change that the watch has not reported yet. */

typedef struct {
    cake__transfer_t transfer;
    cake_copy_options_t options;
    cake__sharded_t *source; /* This is NULL for an unsharded keyspace. */
    cake__sharded_t *target;
    cake__planned_keyspace_t existing; /* The target had this definition before the copy, or the member is zeroed. */
    uint64_t load;
    const char *local; /* If `source` is NULL, the copy reads the local keyspace with this name. */
    cake__mirror_t mirror;
} copy_t;

static int refuse_difference(copy_t *copy)
{
    if (copy->source != NULL && cake__transfer_load_of(&copy->transfer, copy->source) == CAKE__LOAD_DELETED)
        return cake__outcome_say(
            &copy->transfer.outcome, CAKE_ECONFLICT,
            "keyspace %s was deleted during the copy, so keyspace %s stays unavailable; delete it, "
            "or fill it with another copy",
            copy->options.from, copy->options.to);
    copy->transfer.outcome.needs_confirm = true;
    return cake__outcome_say(&copy->transfer.outcome, CAKE_ECONFLICT,
                             "the copy has missed changes of keyspace %s, so keyspace %s stays unavailable; copy "
                             "again, or pass --confirm to accept that the copy may differ",
                             copy->options.from, copy->options.to);
}

static int refuse_changing_source(copy_t *copy)
{
    copy->transfer.outcome.needs_confirm = true;
    return cake__outcome_say(&copy->transfer.outcome, CAKE_ECONFLICT,
                             "keyspace %s has changed until the end of the copy, so keyspace %s stays unavailable; "
                             "copy again with --until-idle, or pass --unverified to accept that the copy lacks the "
                             "latest writes",
                             copy->options.from, copy->options.to);
}

/* After a gap, a comparison can still verify the copy, but nothing can show that the source is idle. */
static int apply_changes(copy_t *copy)
{
    const int err = cake__mirror_apply(&copy->mirror, copy->target, copy->load);
    const bool is_futile = copy->mirror.has_gap && copy->options.idle_ms != 0 && !copy->options.confirm;
    return err == 0 && is_futile ? refuse_difference(copy) : err;
}

/* Reads the target or the source as of now, and adds to *tally. CAKE__PAGE_READ also writes each page to the target. */
static int walk(copy_t *copy, bool is_target, cake__page_verb_t verb, uint64_t lasting_ms, cake__page_tally_t *tally)
{
    cake__transfer_t *transfer = &copy->transfer;
    cake__sharded_t *keyspace = is_target ? copy->target : copy->source;
    cake__pager_t pager = {.lasting_ms = lasting_ms, .records.alloc = transfer->store->alloc};
    int err = 0;
    transfer->started_ns = cake__now_ns(transfer->node->env);
    for (unsigned i = 0; err == 0 && i < (keyspace != NULL ? keyspace->definition.shard_count : 1);) {
        err = cake__transfer_read(transfer, keyspace != NULL ? &keyspace->shards[i] : NULL, copy->local,
                                  is_target ? copy->load : 0, verb, &pager);
        if (err == 0 && verb == CAKE__PAGE_READ)
            err = cake__transfer_write(transfer, copy->target, copy->load, cake__buf_slice(&pager.records));
        err = err != 0 ? err : apply_changes(copy);
        i += pager.is_at_end;
        pager.after_len = pager.is_at_end ? 0 : pager.after_len;
    }
    *tally = pager.tally;
    cake__buf_free(&pager.records);
    return err;
}

static int catch_up(copy_t *copy)
{
    cake__transfer_t *transfer = &copy->transfer;
    const int err =
        copy->source != NULL ? 0 : cake_store_sync_cancelable(transfer->store, transfer->is_canceled, transfer->arg);
    return err == 0 ? 0
                    : cake__outcome_say(&transfer->outcome, err, "cannot fetch the documents of the other nodes: %s",
                                        cake_strerror(err));
}

static int find_source(void *arg)
{
    const copy_t *copy = arg;
    const cake__held_t *held = cake__keyspace_get(copy->transfer.store, cake__slice_str(copy->local));
    if (held != NULL && held->shard != NULL)
        return cake__shard_is_set_aside(held->shard) ? 0 : CAKE_ENOTFOUND;
    return held != NULL && !held->is_erasing && cake_orswot_live(held->set) > 0 ? 0 : CAKE_ENOTFOUND;
}

/* ---- Hidden documents -------------------------------------------------------------------------------------------- */

/* The eraser removes the rows afterward (store/sharding/erase.h). */
static int discard_hidden(void *arg)
{
    const copy_t *copy = arg;
    cake__held_t *held = cake__keyspace_get(copy->transfer.store, cake__slice_str(copy->local));
    if (held->shard != NULL && !cake__shard_is_set_aside(held->shard))
        return 0;
    return held->is_erasing ? 0 : cake__keyspace_is_idle(held) ? cake__keyspace_discard(held) : CAKE_EBUSY;
}

static int move_local(copy_t *copy, uint64_t *records)
{
    cake__transfer_t *transfer = &copy->transfer;
    cake__page_tally_t tally;
    int err = walk(copy, false, CAKE__PAGE_READ, 0, &tally);
    for (unsigned tries = 0; err == 0 && (err = cake__run_on_loop(transfer->node->env, discard_hidden, copy)) != 0;)
        if (err == CAKE_EBUSY && tries++ < IDLE_TRIES)
            err = cake__transfer_pause(transfer);
    *records += tally.records;
    return err;
}

/* Nothing writes to a hidden keyspace, or to a copy that is set aside. The shards keep serving, and their newer
 * documents win. */
static int move_hidden(copy_t *copy)
{
    cake__transfer_t *transfer = &copy->transfer;
    const char *name = copy->options.from;
    uint64_t records = 0;
    bool has_source = false;
    int err = 0;
    if (copy->target == NULL)
        return cake__outcome_say(&transfer->outcome, CAKE_EINVAL,
                                 "keyspace %s cannot become sharded under its own name; copy it to another name", name);
    for (unsigned i = 0; err == 0 && i <= copy->target->definition.shard_count; i++) {
        copy->local = i == 0 ? name : copy->target->shards[i - 1].name;
        if (cake__run_on_loop(transfer->node->env, find_source, copy) != 0)
            continue;
        has_source = true;
        err = move_local(copy, &records);
    }
    if (!has_source)
        return cake__outcome_say(&transfer->outcome, 0, "node %u has no hidden documents of keyspace %s",
                                 transfer->node->id, name);
    return err != 0 ? err
                    : cake__outcome_say(&transfer->outcome, 0,
                                        "moved %llu hidden records of node %u into the shards of keyspace %s",
                                        (unsigned long long)records, transfer->node->id, name);
}

/* ---- Another keyspace -------------------------------------------------------------------------------------------- */

static int read_target(void *arg)
{
    copy_t *copy = arg;
    if (copy->target != NULL)
        copy->existing = copy->target->definition;
    return 0;
}

static int create_target(copy_t *copy)
{
    const cake__planned_keyspace_t *existing = &copy->existing;
    cake_data_center_replicas_t data_centers[CAKE__QUOTAS_MAX];
    (void)cake__run_on_loop(copy->transfer.node->env, read_target, copy);
    for (unsigned i = 0; i < existing->quota_count; i++)
        data_centers[i] = (cake_data_center_replicas_t){existing->quotas[i].data_center, existing->quotas[i].replicas};
    cake_cluster_operation_t create = CAKE_CLUSTER_OPERATION_INIT;
    create.action = CAKE_CLUSTER_CREATE_KEYSPACE;
    create.keyspace = copy->options.to;
    create.shards = copy->options.shards != 0 ? copy->options.shards : existing->shard_count;
    create.count =
        copy->options.replicas != 0 || existing->quota_count > 0 ? copy->options.replicas : existing->replicas;
    create.data_centers = data_centers;
    create.data_center_count = create.count == 0 ? existing->quota_count : 0;
    create.is_canceled = copy->options.is_canceled;
    create.arg = copy->options.arg;
    const int err = cake_cluster_operate(copy->transfer.node, &create, &copy->transfer.outcome);
    copy->target = cake__sharded_find(copy->transfer.store, cake__slice_str(copy->options.to));
    if (err == 0 && copy->target == NULL)
        return cake__outcome_say(&copy->transfer.outcome, CAKE_ECONFLICT, "keyspace %s was deleted", copy->options.to);
    return err;
}

/* A target that serves requests is checked again after it is closed, so that a racing write is not erased. The load
 * records that this check is pending, in case the copy is interrupted. */
static int empty_target(copy_t *copy)
{
    cake__transfer_t *transfer = &copy->transfer;
    uint64_t previous = cake__transfer_load_of(transfer, copy->target);
    const bool is_open = previous == 0;
    cake__page_tally_t tally = {0};
    if ((previous & CAKE__LOAD_RESTORES) != 0 && !copy->options.confirm) {
        transfer->outcome.needs_confirm = true;
        return cake__outcome_say(&transfer->outcome, CAKE_ECONFLICT,
                                 "keyspace %s is waiting for its data from a backup; run datacake restore --shards, or "
                                 "pass --confirm to fill it with the copy instead",
                                 copy->options.to);
    }
    int err = is_open ? walk(copy, true, CAKE__PAGE_TALLY, 0, &tally) : 0;
    if (err == 0 && tally.records == 0 && (is_open || (previous & CAKE__LOAD_UNCHECKED) != 0)) {
        err = cake__transfer_close(transfer, copy->target, previous, CAKE__LOAD_UNCHECKED, &copy->load);
        previous = copy->load;
        err = err != 0 ? err : walk(copy, true, CAKE__PAGE_TALLY, 0, &tally);
        err = err == 0 && tally.records > 0 ? cake__transfer_open(transfer, copy->target, copy->load) : err;
    }
    if (err == 0 && tally.records > 0)
        return cake__outcome_say(&transfer->outcome, CAKE_ECONFLICT,
                                 "keyspace %s already has documents; copy into a new or empty keyspace",
                                 copy->options.to);
    err = err != 0 ? err : cake__transfer_close(transfer, copy->target, previous, 0, &copy->load);
    CAKE_ASSERT(err != 0 || (copy->load != 0 && (copy->load & CAKE__LOAD_UNCHECKED) == 0));
    return err != 0 ? err : cake__transfer_empty(transfer, copy->target, copy->load);
}

/* Applies changes until the source has been idle for idle_ms, and sets *is_idle then. Unless the caller has asked to
 * wait for that, the function also returns when the source keeps changing. */
static int follow(copy_t *copy, uint64_t idle_ms, bool *is_idle)
{
    cake__mirror_t *mirror = &copy->mirror;
    cake_env_t *env = copy->transfer.node->env;
    const uint64_t started_ns = cake__now_ns(env);
    for (;;) {
        int err = apply_changes(copy);
        const uint64_t now_ns = cake__now_ns(env), followed_ms = (now_ns - started_ns) / CAKE_NS_PER_MS;
        *is_idle = (now_ns - mirror->changed_ns) / CAKE_NS_PER_MS >= idle_ms;
        const bool gives_up =
            copy->options.idle_ms == 0 && followed_ms >= (mirror->has_backlog ? FOLLOW_MS : 2 * IDLE_MS);
        if (err != 0 || *is_idle || gives_up || mirror->has_gap)
            return err;
        if (!mirror->has_backlog && (err = cake__transfer_pause(&copy->transfer)) != 0)
            return err;
    }
}

/* Records that may expire during the comparison are left out of it. Reading the source took at most walk_ms. */
static int compare(copy_t *copy, uint64_t walk_ms, bool *is_equal)
{
    const uint64_t lasting_ms = cake__wall_ms(copy->transfer.node->env) + 3 * walk_ms + EXPIRY_MARGIN_MS;
    cake__page_tally_t source = {0}, target;
    int err = walk(copy, true, CAKE__PAGE_TALLY, lasting_ms, &target);
    err = err != 0 ? err : catch_up(copy);
    err = err != 0 ? err : walk(copy, false, CAKE__PAGE_TALLY, lasting_ms, &source);
    *is_equal = source.lasting == target.lasting && source.digest == target.digest;
    return err;
}

typedef enum { VERIFIED, STILL_CHANGING, DIFFERENT } verdict_t;

static int finish(copy_t *copy, uint64_t walk_ms, verdict_t *verdict)
{
    cake__mirror_t *mirror = &copy->mirror;
    for (unsigned differences = 0, rounds = 1;; rounds++) {
        const uint64_t idle_ms = mirror->changes > 0 || differences > 0 ? IDLE_MS : 0;
        bool is_idle, is_equal = false;
        int err = follow(copy, cake__max_u64(idle_ms, copy->options.idle_ms), &is_idle);
        const uint64_t changes = mirror->changes;
        if (err == 0 && (is_idle || mirror->has_gap))
            err = compare(copy, walk_ms, &is_equal);
        const bool is_changing = !mirror->has_gap && (!is_idle || mirror->changes != changes);
        *verdict = is_changing ? STILL_CHANGING : is_equal ? VERIFIED : DIFFERENT;
        *verdict = mirror->has_gap && copy->options.idle_ms != 0 ? DIFFERENT : *verdict;
        differences += *verdict == DIFFERENT;
        if (err != 0 || *verdict == VERIFIED || mirror->has_gap || differences == COMPARISONS ||
            (is_changing && copy->options.idle_ms == 0 && (!is_idle || rounds >= COMPARISONS)))
            return err;
        if (*verdict == DIFFERENT)
            mirror->changed_ns = cake__now_ns(copy->transfer.node->env);
    }
}

static int open_target(copy_t *copy, uint64_t records, verdict_t verdict)
{
    static const char *const endings[] = {
        [VERIFIED] = ", and verified them",
        [STILL_CHANGING] =
            (", but the source is still changing, so the copy lacks its latest writes; to switch clients "
             "without a loss, copy with --until-idle"),
        [DIFFERENT] = ", but the source has changed meanwhile, so the copy may differ"};
    cake__transfer_t *transfer = &copy->transfer;
    if (verdict == DIFFERENT && !copy->options.confirm)
        return refuse_difference(copy);
    if (verdict == STILL_CHANGING && !copy->options.confirm && !copy->options.may_be_unverified)
        return refuse_changing_source(copy);
    char changes[64] = "";
    if (copy->mirror.changes > 0)
        (void)snprintf(changes, sizeof changes, " and %llu concurrent changes",
                       (unsigned long long)copy->mirror.changes);
    const int err = cake__transfer_open(transfer, copy->target, copy->load);
    return err != 0
               ? err
               : cake__outcome_say(&transfer->outcome, 0, "copied %llu records%s from keyspace %s to keyspace %s%s",
                                   (unsigned long long)records, changes, copy->options.from, copy->options.to,
                                   endings[verdict]);
}

/* The mirror opens first, so that it reports every write that the pages lack. */
static int fill_target(copy_t *copy)
{
    cake_env_t *env = copy->transfer.node->env;
    const uint64_t started_ns = cake__now_ns(env);
    cake__page_tally_t copied = {0};
    verdict_t verdict = DIFFERENT;
    int err = cake__mirror_open(&copy->mirror, &copy->transfer, copy->options.from);
    err = err != 0 ? err : walk(copy, false, CAKE__PAGE_READ, 0, &copied);
    const uint64_t walk_ms = (cake__now_ns(env) - started_ns) / CAKE_NS_PER_MS;
    if (err == 0 && copy->options.idle_ms != 0)
        cake__log(copy->transfer.store->log, CAKE_LOG_INFO,
                  "keyspace %s has been copied to keyspace %s, and the copy now follows its changes until it is idle",
                  copy->options.from, copy->options.to);
    err = err != 0 ? err : finish(copy, walk_ms, &verdict);
    cake__mirror_close(&copy->mirror);
    return err != 0 ? err : open_target(copy, copied.records, verdict);
}

static int run_copy(cake__transfer_t *transfer)
{
    copy_t *copy = CAKE_CONTAINER_OF(transfer, copy_t, transfer);
    cake_env_t *env = transfer->node->env;
    copy->target = cake__sharded_find(transfer->store, cake__slice_str(copy->options.to));
    if (strcmp(copy->options.from, copy->options.to) == 0)
        return move_hidden(copy);
    copy->source = cake__sharded_find(transfer->store, cake__slice_str(copy->options.from));
    int err = catch_up(copy);
    if (err == 0 && copy->source == NULL &&
        (cake__is_shard_keyspace(cake__slice_str(copy->options.from)) ||
         cake__run_on_loop(env, find_source, copy) != 0))
        return cake__outcome_say(&transfer->outcome, CAKE_ENOTFOUND, "keyspace %s does not exist, or is empty",
                                 copy->options.from);
    if (err == 0 && copy->source != NULL && cake__transfer_load_of(transfer, copy->source) != 0)
        return cake__outcome_say(&transfer->outcome, CAKE_ECONFLICT,
                                 "keyspace %s cannot be read, because it was deleted or is not loaded yet",
                                 copy->options.from);
    err = err != 0 ? err : create_target(copy);
    err = err != 0 ? err : empty_target(copy);
    return err != 0 ? err : fill_target(copy);
}

int cake_keyspace_copy(cake_node_t *node, const cake_copy_options_t *options, cake_cluster_outcome_t *outcome)
{
    copy_t copy = {.transfer.node = node};
    if (node == NULL || options == NULL || cake__options_copy(&copy.options, sizeof copy.options, options) != 0 ||
        copy.options.from == NULL || copy.options.to == NULL)
        return CAKE_EINVAL;
    copy.local = copy.options.from;
    copy.transfer.is_canceled = copy.options.is_canceled;
    copy.transfer.arg = copy.options.arg;
    return cake__transfer_run(&copy.transfer, run_copy, outcome);
}
