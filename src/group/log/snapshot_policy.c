#include "group/remote/remote.h"
#include "group/replica.h"

#define SAMPLE_BYTES (1u << 20) /* A smaller snapshot says little about the bytes that each live byte needs on disk. */
#define DENSITY_UNIT 64u
#define HELD_SHARE   16u /* A save hurries once it holds this fraction of the live bytes, plus HELD_BYTES. */
#define HELD_BYTES   (4u << 20)
#define BYTE_NS      16u  /* At first, each newly held byte delays the writers this long, which allows 60 MiB/s. */
#define DOUBLES      8u   /* That delay doubles this many times while the held bytes grow by half. */
#define DELAY_MAX_MS 200u /* Slowing the writers also delays reads, so a request waits at most this long. */
#define QUIET_MS     3000u
#define PURGE_MS     60000u

/* ---- Memory ------------------------------------------------------------------------------------------------------ */

static void charge_writers(cake__group_replica_t *replica, uint64_t growth)
{
    const cake_groups_t *groups = replica->group->groups;
    cake__snapshot_policy_t *snapshot_policy = &replica->speculation->snapshot_policy;
    const uint64_t option = groups->options.snapshot_after_bytes;
    const uint64_t share = snapshot_policy->live_bytes / HELD_SHARE +
                           (option == 0 ? HELD_BYTES : cake__min_u64(option / 4 + 1, HELD_BYTES));
    if (snapshot_policy->held_bytes > share)
        atomic_store_explicit(&replica->is_save_urgent, true, memory_order_relaxed);
    if (snapshot_policy->held_bytes <= 2 * share)
        return;
    const uint64_t doubles = cake__min_u64(DOUBLES * (snapshot_policy->held_bytes - 2 * share) / share, DOUBLES);
    const uint64_t resume_ns =
        cake__max_u64(snapshot_policy->resume_ns, groups->now_ns) + (growth * BYTE_NS << doubles);
    snapshot_policy->resume_ns = cake__min_u64(resume_ns, cake__groups_after_ms(groups, DELAY_MAX_MS));
}

void cake__snapshot_policy_update(cake__group_replica_t *replica)
{
    if (replica->speculation == NULL)
        return;
    cake__snapshot_policy_t *snapshot_policy = &replica->speculation->snapshot_policy;
    const cake__state_summary_t *summary = &replica->speculation->checks.summary;
    const uint64_t growth = summary->held_bytes - cake__min_u64(summary->held_bytes, snapshot_policy->held_bytes);
    snapshot_policy->is_known = summary->has_sizes;
    snapshot_policy->live_bytes = summary->live_bytes;
    snapshot_policy->held_bytes = summary->held_bytes;
    if (snapshot_policy->applied != replica->applied) {
        snapshot_policy->applied = replica->applied;
        snapshot_policy->applied_ns = replica->group->groups->now_ns;
    }
    if (replica->is_saving)
        charge_writers(replica, growth);
}

/* Timers are coarse, so short delays add up until they are worth a pause. */
bool cake__snapshot_policy_delays_writers(cake__group_replica_t *replica)
{
    if (replica->speculation == NULL || !replica->is_saving)
        return false;
    const uint64_t resume_ns = replica->speculation->snapshot_policy.resume_ns;
    return resume_ns > cake__groups_after_ms(replica->group->groups, 1) &&
           !cake__group_is_due(replica->group, resume_ns);
}

/* ---- Disk space -------------------------------------------------------------------------------------------------- */

/* The estimate starts from the previous snapshot, so a replica has no garbage directly after a snapshot. */
uint64_t cake__snapshot_policy_next_snapshot(const cake__group_replica_t *replica)
{
    const uint64_t bytes = replica->file.bytes;
    if (replica->speculation == NULL || !replica->speculation->snapshot_policy.is_known)
        return bytes;
    const uint64_t live = replica->speculation->snapshot_policy.live_bytes;
    const uint64_t saved = replica->speculation->snapshot_policy.saved_bytes;
    const uint64_t measured = saved < SAMPLE_BYTES ? DENSITY_UNIT * 3 / 4 : bytes * DENSITY_UNIT / saved;
    const uint64_t density = cake__min_u64(cake__max_u64(measured, DENSITY_UNIT / 4), UINT64_C(2) * DENSITY_UNIT);
    if (live >= saved)
        return bytes + (live - saved) * density / DENSITY_UNIT;
    return bytes - cake__min_u64(bytes, (saved - live) * density / DENSITY_UNIT);
}

bool cake__snapshot_policy_is_quiet(cake__group_replica_t *replica)
{
    return cake__group_is_due(replica->group,
                              replica->speculation->snapshot_policy.applied_ns + QUIET_MS * CAKE_NS_PER_MS);
}

/* ---- Purging ----------------------------------------------------------------------------------------------------- */

typedef struct {
    cake_groups_t *groups;
    bool has_begun;
    uint64_t row; /* The rows up to this one have to be erased. */
} purge_t;

static bool can_save(const cake__group_replica_t *replica)
{
    return replica != NULL && replica->failure == 0 && replica->snapshot_ns == 0 &&
           replica->group->groups->wal->failure == 0 && !cake__repair_holds_snapshot(replica);
}

/* Returns whether the snapshot covers the entries that the replica had at the first step. A replica without a leader
 * cannot learn whether its last entries are committed. */
static bool is_purged(cake__group_replica_t *replica, bool is_first_step)
{
    uint64_t *index = &replica->speculation->snapshot_policy.purge_index;
    const uint64_t last = replica->raft.leader != 0 ? replica->raft.log.last : replica->raft.commit;
    *index = is_first_step ? last : cake__min_u64(*index, last);
    if (replica->raft.snapshot.index >= *index)
        return true;
    replica->is_snapshot_due |= replica->applied >= *index && !replica->is_saving;
    atomic_store(&replica->is_save_urgent, true);
    cake__group_touch(replica->group);
    return false;
}

/* Returns CAKE_EBUSY until the end. */
static int continue_purge(void *arg)
{
    purge_t *purge = arg;
    cake_groups_t *groups = purge->groups;
    bool has_replica = false, is_saved = true;
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        cake__group_replica_t *replica = group->executor == NULL ? NULL : cake__group_active(group);
        if (!can_save(replica))
            continue;
        has_replica = true;
        is_saved &= is_purged(replica, !purge->has_begun);
    }
    if (!purge->has_begun)
        *purge = (purge_t){groups, true, groups->wal->position.row};
    return !has_replica || (is_saved && cake__wal_purge(groups, purge->row) && groups->garbage_count == 0) ? 0
                                                                                                           : CAKE_EBUSY;
}

int cake__groups_purge(cake_groups_t *groups)
{
    const uint64_t deadline_ns = cake__deadline_ns(groups->env, PURGE_MS);
    const cake_groups_operation_t uncanceled = {.size = sizeof uncanceled};
    purge_t purge = {.groups = groups};
    int err;
    while ((err = cake__groups_run(groups, continue_purge, &purge)) == CAKE_EBUSY) {
        if (cake__groups_pause(groups->node, &uncanceled, deadline_ns) == 0)
            continue;
        cake__log(groups->node->log, CAKE_LOG_WARN,
                  "the snapshot for a backup is not complete after %u seconds, so the backup may contain deleted data",
                  PURGE_MS / 1000);
        return 0;
    }
    return err;
}
