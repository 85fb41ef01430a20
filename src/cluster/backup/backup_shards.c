/* backup_shards.c implements backup_shards.h. An attempt sends the steps of group/remote/export.h to the leaders:
 *
 *      HOLD      until no leader is saving an earlier snapshot
 *      lock      No shard changes its keys or its buckets from now on.
 *      FREEZE    until every leader has begun a snapshot
 *      unlock    The attempt fails unless the lock has held throughout.
 *      FETCH     one chunk from each leader in turn, which also renews the holds
 *
 * A backup holds the groups in order, and the group of the databases first, so concurrent backups take turns.
 * The snapshots contain the lock, which a restored cluster releases when the lock's patience has passed. */
#include "cluster/backup/backup_shards.h"

#include "cluster/cluster.h"
#include "cluster/outcome.h"
#include "group/remote/remote.h"

#include <stdio.h>

#define PATIENCE_MS      2000u /* This time doubles with each lock that has not held. */
#define PATIENCE_DOUBLES 3u
#define FREEZE_POLL_MS   1u
#define POLL_MS          50u
#define ATTEMPTS_MIN     4u
#define RETRY_MS         10000u /* Further attempts follow for this long after the first failure. */

typedef struct {
    cake__export_fetch_t fetch;
    bool is_done; /* The leader has completed the current step. */
    char name[CAKE_GROUP_NAME_MAX + 1];
} shard_copy_t;

typedef struct {
    cake__export_fetch_t common; /* Each fetch starts as a copy of this one. */
    shard_copy_t *shards;
    size_t count, capacity;
    const char *culprit; /* The attempt has failed at the group with this name, or at the lock if it is NULL. */
    unsigned lost_locks;
    bool is_unlocking;
    bool is_unserved; /* This node does not serve the consistent databases. */
    int result;       /* The event loop thread stores its result here. */
    cake_gate_t gate;
} shard_backup_t;

static cake__executor_t *find_locker(shard_backup_t *backup)
{
    const cake_group_t *database = cake__groups_database(cake__cluster_parts(backup->common.node).groups);
    backup->is_unserved = database == NULL || database->executor->locker == NULL;
    return backup->is_unserved ? NULL : database->executor;
}

/* ---- The list of the shards -------------------------------------------------------------------------------------- */

static void add_shard(void *arg, const cake__executor_t *executor)
{
    shard_backup_t *backup = arg;
    shard_copy_t *shards =
        cake__grow(backup->common.node->alloc, backup->shards, backup->count, &backup->capacity, sizeof *shards);
    if (shards == NULL) {
        backup->result = CAKE_ENOMEM;
        return;
    }
    backup->shards = shards;
    shard_copy_t *shard = &shards[backup->count++];
    *shard = (shard_copy_t){.fetch = backup->common};
    shard->fetch.leader = cake__executor_leader(executor);
    shard->fetch.request.holder = backup->common.node->id;
    shard->fetch.request.group_id = executor->group->id;
    (void)snprintf(shard->name, sizeof shard->name, "%s", executor->group->name);
}

static int list_on_loop(void *arg)
{
    shard_backup_t *backup = arg;
    cake__executor_t *executor = find_locker(backup);
    backup->count = 0;
    backup->result = executor == NULL ? CAKE_EUNAVAILABLE : 0;
    if (executor != NULL)
        executor->locker->list(executor, add_shard, backup);
    return backup->result;
}

static int list_shards(shard_backup_t *backup)
{
    backup->culprit = NULL;
    return cake__node_call(backup->common.node, list_on_loop, backup);
}

/* ---- The lock ---------------------------------------------------------------------------------------------------- */

static uint64_t patience_ms(const shard_backup_t *backup)
{
    return (uint64_t)PATIENCE_MS << cake__min_u64(backup->lost_locks, PATIENCE_DOUBLES);
}

static void on_lock_changed(int err, void *arg)
{
    shard_backup_t *backup = arg;
    backup->result = err;
    backup->common.node->env->ops->gate_open(backup->common.node->env, &backup->gate);
}

static int change_lock_on_loop(void *arg)
{
    shard_backup_t *backup = arg;
    cake__executor_t *executor = find_locker(backup);
    if (executor == NULL)
        return CAKE_EUNAVAILABLE;
    if (backup->is_unlocking)
        executor->locker->unlock(executor, on_lock_changed, backup);
    else
        executor->locker->lock(executor, patience_ms(backup), on_lock_changed, backup);
    return 0;
}

static int change_lock(shard_backup_t *backup, bool is_unlocking)
{
    cake_env_t *env = backup->common.node->env;
    backup->is_unlocking = is_unlocking;
    env->ops->gate_init(env, &backup->gate);
    const int err = cake__node_call(backup->common.node, change_lock_on_loop, backup);
    if (err == 0)
        env->ops->gate_wait(env, &backup->gate);
    env->ops->gate_destroy(env, &backup->gate);
    return err != 0 ? err : backup->result;
}

/* ---- Attempts ---------------------------------------------------------------------------------------------------- */

/* Sends one request to each leader that has not completed the step. A hold is never complete, because it expires.
 * Returns 0 if no leader has replied with CAKE_EBUSY, and otherwise that error or another one. */
static int ask_leaders(shard_backup_t *backup, cake__export_step_t step, bool *has_more_chunks)
{
    CAKE_ASSERT(step != CAKE__EXPORT_FREEZE || !backup->is_unlocking); /* Snapshots begin only under the lock. */
    int result = 0;
    for (shard_copy_t *shard = backup->shards; shard < backup->shards + backup->count; shard++) {
        cake__export_fetch_t *fetch = &shard->fetch;
        if (shard->is_done && fetch->request.step == step)
            continue;
        fetch->request.step = step;
        const int err =
            fetch->leader == 0 || fetch->request.group_id == 0 ? CAKE_ENOTENOUGHNODES : cake__export_advance(fetch);
        shard->is_done = step == CAKE__EXPORT_FETCH ? fetch->is_complete : step == CAKE__EXPORT_FREEZE && err == 0;
        *has_more_chunks |= step == CAKE__EXPORT_FETCH && err == 0 && !fetch->is_complete;
        if (err == 0)
            continue;
        backup->culprit = shard->name;
        if ((result = err) != CAKE_EBUSY || step == CAKE__EXPORT_HOLD)
            break;
    }
    return result;
}

static int run_step(shard_backup_t *backup, cake__export_step_t step, uint64_t timeout_ms)
{
    cake_node_t *node = backup->common.node;
    uint64_t deadline_ns = cake__deadline_ns(node->env, timeout_ms);
    for (;;) {
        bool has_more_chunks = false;
        int err = ask_leaders(backup, step, &has_more_chunks);
        if (err != CAKE_EBUSY && (err != 0 || !has_more_chunks))
            return err;
        if (has_more_chunks)
            deadline_ns = cake__deadline_ns(node->env, timeout_ms);
        else if ((err = cake__groups_pause_ms(node, backup->common.cancellation, deadline_ns,
                                              step == CAKE__EXPORT_FREEZE ? FREEZE_POLL_MS : POLL_MS)) != 0)
            return err;
    }
}

/* The shards may have changed before the lock, so they are listed again. */
static int freeze_shards(shard_backup_t *backup)
{
    backup->culprit = NULL;
    int err = change_lock(backup, false);
    if (err != 0)
        return err;
    if ((err = list_shards(backup)) == 0)
        err = run_step(backup, CAKE__EXPORT_FREEZE, patience_ms(backup));
    const int unlock_err = change_lock(backup, true);
    backup->lost_locks += err == CAKE_ETIMEDOUT || (err == 0 && unlock_err != 0);
    if (err == 0)
        backup->culprit = NULL;
    return err != 0 ? err : unlock_err;
}

static int attempt_copy(shard_backup_t *backup)
{
    int err = list_shards(backup);
    if (err == 0)
        err = run_step(backup, CAKE__EXPORT_HOLD, CAKE__EXPORT_WAIT_MS);
    if (err == 0)
        err = freeze_shards(backup);
    if (err == 0)
        err = run_step(backup, CAKE__EXPORT_FETCH, CAKE__EXPORT_WAIT_MS);
    for (size_t i = 0; err != 0 && i < backup->count; i++) {
        const int undo_err = cake__export_undo(&backup->shards[i].fetch);
        err = undo_err != 0 ? undo_err : err;
    }
    return err;
}

static bool is_transient(const shard_backup_t *backup, int err)
{
    return !backup->is_unserved &&
           (err == CAKE_ENOTENOUGHNODES || err == CAKE_ECONNECTION || err == CAKE_EUNAVAILABLE || err == CAKE_EBUSY ||
            err == CAKE_ETIMEDOUT || err == CAKE_ECONFLICT || err == CAKE_EUNCERTAIN || err == CAKE_ENOTFOUND);
}

static int explain_failure(const shard_backup_t *backup, int err, cake_cluster_outcome_t *outcome)
{
    if (backup->is_unserved)
        return cake__outcome_say(outcome, CAKE_EUNAVAILABLE,
                                 "cannot back up the sharded databases, because this node does not serve them; back up "
                                 "another node");
    if (backup->culprit != NULL && err == CAKE_EINVAL)
        return cake__outcome_say(outcome, CAKE_ECONFLICT,
                                 "cannot back up the group \"%s\", because it is split; run datacake recover",
                                 backup->culprit);
    if (!is_transient(backup, err))
        return cake__outcome_say(outcome, err, "cannot back up the sharded databases: %s", cake_strerror(err));
    if (backup->culprit == NULL)
        return cake__outcome_say(outcome, CAKE_ENOTENOUGHNODES,
                                 "cannot back up the sharded databases, because a lock on all shards has not held; "
                                 "check datacake doctor, and run the backup again");
    return cake__outcome_say(outcome, CAKE_ENOTENOUGHNODES,
                             "cannot back up the sharded databases, because the group \"%s\" %s; check datacake "
                             "doctor, and run the backup again",
                             backup->culprit,
                             err == CAKE_ECONFLICT   ? "keeps replacing its snapshot"
                             : err == CAKE_ETIMEDOUT ? "has not taken a snapshot in time"
                                                     : "has no leader");
}

int cake__back_up_shards(cake_node_t *node, const cake_groups_operation_t *cancellation, cake__snapshot_disk_t *disk,
                         cake_cluster_outcome_t *outcome)
{
    shard_backup_t backup = {.common = {.node = node, .cancellation = cancellation, .disk = disk}};
    int err = attempt_copy(&backup);
    const uint64_t deadline_ns = cake__deadline_ns(node->env, RETRY_MS);
    for (unsigned attempts = 1; is_transient(&backup, err); attempts++) {
        const int pause_err =
            cake__groups_pause(node, cancellation, attempts < ATTEMPTS_MIN ? CAKE_NEVER : deadline_ns);
        if (pause_err == CAKE_ETIMEDOUT)
            break;
        err = pause_err != 0 ? pause_err : attempt_copy(&backup);
    }
    if (err != 0)
        err = explain_failure(&backup, err, outcome);
    cake__free(node->alloc, backup.shards);
    return err;
}
