#include "group/log/row_batch.h"
#include "group/replica.h"

#define RECENT_SHARE 8u          /* The recent log is this fraction of the log between two snapshots. */
#define AHEAD_SHARE  2u          /* A follower's unsent entries stay up to this fraction of the default for that log. */
#define IDLE_BYTES   (16u << 10) /* An idle replica keeps at most this much of its log. */
#define IDLE_MS      1000u
#define HOLD_MS      2000u /* A listener asks again well within this time. */
#define HOLD_BYTES   (16u << 20)
#define DAMAGE_MS    1000u

/* A reader needs the entry `first`, and the later entries that begin within `bytes` of it. */
typedef struct {
    uint64_t first;
    uint64_t bytes;
} window_t;

typedef struct {
    unsigned count;
    window_t windows[CAKE__RAFT_MEMBERS_MAX + 3];
} readers_t;

typedef struct {
    cake__row_batch_t batch; /* This member comes first. */
    uint64_t group_id; /* A replica of this group waits for the entry with this index, which is in the first row. */
    uint64_t index;
} refetch_t;

uint64_t cake__log_cache_recent_bytes(const cake_groups_t *groups)
{
    return cake__min_u64(cake__group_snapshot_threshold(groups), cake__group_default_threshold(groups)) / RECENT_SHARE;
}

uint64_t cake__log_cache_find_evicted(const cake__group_replica_t *replica, uint64_t after, uint64_t until)
{
    const cake__raft_log_t *log = &replica->raft.log;
    until = cake__min_u64(until, cake__min_u64(log->last, replica->residency.evicted));
    for (uint64_t index = cake__max_u64(after, log->base) + 1; index <= until; index++) {
        if (cake__raft_is_evicted(cake__raft_log_at(log, index)))
            return index;
    }
    return 0;
}

/* ---- Readers ----------------------------------------------------------------------------------------------------- */

static bool is_held(const cake__group_replica_t *replica)
{
    return replica->residency.held_ns > replica->group->groups->now_ns;
}

bool cake__log_cache_hold(cake__group_replica_t *replica, uint64_t index)
{
    cake__residency_t *residency = &replica->residency;
    if (cake__log_cache_find_evicted(replica, index - 1, replica->applied) == 0)
        return true;
    residency->held = is_held(replica) ? cake__min_u64(residency->held, index) : index;
    residency->held_ns = cake__groups_after_ms(replica->group->groups, HOLD_MS);
    cake__group_touch(replica->group);
    return false;
}

/* Returns the next entry for the member at this position, or 0 if the member is not receiving entries. */
static uint64_t next_for_follower(const cake__group_replica_t *replica, unsigned position)
{
    const cake__raft_t *raft = &replica->raft;
    const cake__raft_id_t member = raft->config.members[position].id;
    const cake__group_peer_t *peer = cake__replica_peer(replica, member);
    const cake__raft_progress_t *progress = &raft->leading->progress[position];
    return member != raft->self && peer != NULL && peer->is_up && progress->flow == CAKE__RAFT_PIPELINING
               ? progress->next
               : 0;
}

static readers_t list_readers(const cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    const uint64_t ahead_bytes = cake__group_default_threshold(replica->group->groups) / AHEAD_SHARE;
    readers_t readers = {1, {{replica->applied + 1, CAKE__GROUP_BACKLOG_BYTES}}};
    for (unsigned i = 0; raft->leading != NULL && i < raft->config.count; i++) {
        const uint64_t next = next_for_follower(replica, i);
        if (next > raft->log.base)
            readers.windows[readers.count++] = (window_t){next, ahead_bytes};
    }
    if (is_held(replica))
        readers.windows[readers.count++] = (window_t){replica->residency.held, HOLD_BYTES};
    if (replica->group->is_copy_due)
        readers.windows[readers.count++] = (window_t){raft->snapshot.index + 1, UINT64_MAX};
    return readers;
}

static bool is_needed(const readers_t *readers, const cake__raft_log_t *log, uint64_t index)
{
    for (const window_t *window = readers->windows; window < readers->windows + readers->count; window++) {
        if (index >= window->first && cake__raft_log_bytes(log, window->first - 1, index - 1) <= window->bytes)
            return true;
    }
    return false;
}

/* Returns an evicted entry that a reader needs now, or 0. */
static uint64_t find_awaited(const cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    uint64_t index = 0;
    if (replica->phase == CAKE__MACHINE_IDLE && replica->applied < raft->commit && cake__replica_is_active(replica))
        index = cake__log_cache_find_evicted(replica, replica->applied, replica->applied + 1);
    for (unsigned i = 0; index == 0 && raft->leading != NULL && i < raft->config.count; i++) {
        const uint64_t next = next_for_follower(replica, i);
        index = next == 0 ? 0 : cake__log_cache_find_evicted(replica, next - 1, next);
    }
    if (index == 0 && replica->group->is_copy_due)
        index = cake__log_cache_find_evicted(replica, raft->snapshot.index, raft->log.last);
    if (index != 0 || !is_held(replica))
        return index;
    const uint64_t after = replica->residency.held - 1;
    index = cake__log_cache_find_evicted(replica, after, replica->applied);
    return index != 0 && cake__raft_log_bytes(&raft->log, after, index - 1) <= HOLD_BYTES ? index : 0;
}

/* ---- Evicting ---------------------------------------------------------------------------------------------------- */

/* An entry that is being copied forward already names a row that is not on disk yet. */
static void evict_entries(cake__group_replica_t *replica, uint64_t recent_bytes)
{
    cake__residency_t *residency = &replica->residency;
    cake__raft_log_t *log = &replica->raft.log;
    const readers_t readers = list_readers(replica);
    const uint64_t until = cake__min_u64(log->stable, cake__max_u64(replica->applied, residency->refetched));
    const uint64_t durable_row = replica->group->groups->wal->position.row;
    uint64_t covered = 0;
    residency->trimmed = cake__max_u64(residency->trimmed, log->base);
    for (uint64_t index = residency->trimmed + 1;
         index <= until && cake__raft_log_bytes(log, index - 1, log->last) > recent_bytes; index++) {
        const cake__raft_entry_t *entry = cake__raft_log_at(log, index);
        if (entry->kind == CAKE__RAFT_COMMAND && entry->data.data != NULL) {
            if (entry->row > durable_row || is_needed(&readers, log, index))
                continue;
            cake__raft_log_evict(log, index);
            residency->evicted = cake__max_u64(residency->evicted, index);
            covered = index <= replica->raft.snapshot.index ? index : covered;
        }
        residency->trimmed += residency->trimmed + 1 == index && index <= replica->raft.commit;
    }
    cake__raft_log_compact(log, covered);
    residency->applied = replica->applied;
    residency->has_grown = false;
}

/* Returns an upper limit for the size of the applied entries in memory. */
static uint64_t untrimmed_bytes(const cake__group_replica_t *replica)
{
    return cake__raft_log_bytes(&replica->raft.log, replica->residency.trimmed,
                                cake__min_u64(replica->applied, replica->raft.log.last));
}

static void evict_if_due(cake__group_replica_t *replica)
{
    cake__residency_t *residency = &replica->residency;
    const cake__raft_log_t *log = &replica->raft.log;
    const uint64_t recent_bytes = cake__log_cache_recent_bytes(replica->group->groups);
    const uint64_t idle_bytes = cake__min_u64(recent_bytes, IDLE_BYTES);
    residency->applied = cake__min_u64(residency->applied, replica->applied);
    if (residency->check_ns != 0 && cake__group_is_due(replica->group, residency->check_ns)) {
        evict_entries(replica, residency->last == log->last ? idle_bytes : recent_bytes);
        residency->check_ns = 0;
    } else if (residency->has_grown ||
               cake__raft_log_bytes(log, residency->applied, cake__min_u64(replica->applied, log->last)) >
                   recent_bytes / 4) {
        evict_entries(replica, recent_bytes);
    }
    if (residency->check_ns == 0 && untrimmed_bytes(replica) > idle_bytes) {
        residency->check_ns = cake__group_wake_after(replica->group, IDLE_MS);
        residency->last = log->last;
    }
}

/* ---- Refetching -------------------------------------------------------------------------------------------------- */

static bool is_evicted_to(const cake__group_replica_t *replica, uint64_t index, uint64_t row)
{
    return cake__log_cache_find_evicted(replica, index - 1, index) != 0 &&
           cake__raft_log_at(&replica->raft.log, index)->row == row;
}

/* Without memory, the entry stays evicted. */
static void restore_entry(cake__group_replica_t *replica, uint64_t index, const cake__raft_entry_t *stored, void *arg)
{
    cake__residency_t *residency = &replica->residency;
    if (!is_evicted_to(replica, index, stored->row))
        return;
    const readers_t readers = list_readers(replica);
    if (!is_needed(&readers, &replica->raft.log, index) || !cake__raft_log_restore(&replica->raft.log, index, stored))
        return;
    residency->trimmed = cake__min_u64(residency->trimmed, index - 1);
    residency->refetched = cake__max_u64(residency->refetched, index);
    residency->has_grown = true;
    replica->group->is_member_dirty |= replica->group->is_copy_due;
}

/* The replica does not lead until its state machine continues. */
static void mark_unreadable(cake__group_replica_t *replica, uint64_t index, int err)
{
    if (replica->failure != 0)
        return;
    cake__log(replica->group->groups->node->log, CAKE_LOG_ERROR,
              "cannot read log entry %llu of group \"%s\": %s; the replica applies nothing until a read succeeds",
              (unsigned long long)index, replica->group->name, cake_strerror(err));
    replica->failure = err;
}

/* A state that includes the entry makes the row unnecessary by a snapshot. Otherwise the node has lost an entry that it
 * has acknowledged, and acts as it does when it finds such a row at startup. */
static void handle_failure(cake__group_replica_t *replica, uint64_t index, int err)
{
    cake_group_t *group = replica->group;
    const bool is_damaged = err == CAKE_ECORRUPT;
    replica->residency.retry_ns = cake__group_wake_after(group, is_damaged ? DAMAGE_MS : CAKE__GROUP_RETRY_MS);
    group->is_copy_due = false;
    if (err == 0 || err == CAKE_ENOMEM || !cake__replica_is_active(replica))
        return;
    if (index > replica->applied) {
        if (is_damaged)
            cake__wal_renew_identity(group->groups, "has missing or damaged rows");
        else if (index <= replica->raft.commit)
            mark_unreadable(replica, index, err);
        return;
    }
    if (!replica->is_snapshot_due)
        cake__log(group->groups->node->log, CAKE_LOG_WARN,
                  "cannot read log entry %llu of group \"%s\": %s; the replica takes a snapshot that replaces it",
                  (unsigned long long)index, group->name, cake_strerror(err));
    replica->is_snapshot_due = true;
}

static void use_rows(const refetch_t *refetch)
{
    const cake__row_batch_t *batch = &refetch->batch;
    cake_groups_t *groups = batch->groups;
    cake__row_batch_visit(batch, restore_entry, NULL);
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        cake__group_replica_t *replica = group->replica;
        if (replica == NULL || replica->residency.evicted <= replica->raft.log.base)
            continue;
        if (group->id == refetch->group_id && is_evicted_to(replica, refetch->index, batch->rows[0].number))
            handle_failure(replica, refetch->index, batch->read_count == 0 ? batch->err : 0);
        cake__group_touch(group);
    }
}

static void finish_refetch(void *arg)
{
    refetch_t *refetch = arg;
    cake_groups_t *groups = refetch->batch.groups;
    groups->now_ns = cake__now_ns(groups->env);
    groups->wal->is_refetching = false;
    if (groups->phase < CAKE__GROUPS_CLOSING)
        use_rows(refetch);
    cake__row_batch_end(&refetch->batch);
    cake__free(groups->alloc, refetch);
}

static void start_refetch(cake__group_replica_t *replica, uint64_t first)
{
    cake_groups_t *groups = replica->group->groups;
    const cake__raft_log_t *log = &replica->raft.log;
    const readers_t readers = list_readers(replica);
    refetch_t *refetch = cake__malloc(groups->alloc, sizeof *refetch);
    if (refetch == NULL) {
        replica->residency.retry_ns = cake__group_wake_after(replica->group, CAKE__GROUP_RETRY_MS);
        return;
    }
    *refetch = (refetch_t){{groups}, replica->group->id, first};
    for (uint64_t index = first; index <= log->last; index++) {
        const cake__raft_entry_t *entry = cake__raft_log_at(log, index);
        if (cake__raft_log_bytes(log, first - 1, index - 1) > CAKE__ROW_BATCH_BYTES ||
            !is_needed(&readers, log, index) ||
            (cake__raft_is_evicted(entry) && !cake__row_batch_add(&refetch->batch, entry->row)))
            break;
    }
    cake__groups_expect_copies(groups, cake__raft_log_at(log, first)->data.len);
    groups->wal->is_refetching = true;
    cake__row_batch_submit(&refetch->batch, finish_refetch);
}

void cake__log_cache_advance(cake__group_replica_t *replica)
{
    evict_if_due(replica);
    if (replica->residency.evicted <= replica->raft.log.base || replica->group->groups->wal->is_refetching)
        return;
    const uint64_t index = find_awaited(replica);
    if (index != 0 && cake__group_is_due(replica->group, replica->residency.retry_ns))
        start_refetch(replica, index);
}
