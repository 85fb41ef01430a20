#include "group/log/disk_reserve.h"

#include <stdio.h>

#include "group/placement/fitness.h"
#include "group/replica.h"

#define MEASURE_MS        1000u
#define CREDIT_MIN_BYTES  (64u << 10)
#define CREDIT_SHARE      32u /* The next measurement starts when the log has used this fraction of the room. */
#define SMALL_RESERVE_MAX (16u << 20)
#define RESERVE_MAX       (256u << 20)
#define OVERDRAFT_SHARE   8u /* The last write may use this fraction of the reserve, so that the disk becomes full. */
#define PLENTY_BYTES      (INT64_C(1) << 60)

enum { LOG_DISK, SNAPSHOT_DISK };

typedef struct {
    int64_t snapshot_bytes; /* This is the size of all snapshots, plus a second copy of the largest one. */
    int64_t log_bytes;
} holdings_t;

static int64_t min_i64(int64_t a, int64_t b)
{
    return a < b ? a : b;
}

static int64_t to_signed(uint64_t bytes)
{
    return (int64_t)cake__min_u64(bytes, PLENTY_BYTES);
}

/* ---- The room of this node --------------------------------------------------------------------------------------- */

static holdings_t sum_holdings(const cake_groups_t *groups)
{
    uint64_t snapshots = 0, largest = 0, log = 0;
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        const cake__group_replica_t *replica = group->replica;
        if (replica == NULL)
            continue;
        snapshots += replica->file.bytes;
        largest = cake__max_u64(largest, replica->file.bytes);
        log += cake__raft_log_bytes(&replica->raft.log, replica->raft.snapshot.index, replica->raft.log.last);
    }
    return (holdings_t){to_signed(snapshots + largest), to_signed(log)};
}

/* The log's reserve is an eighth of a small disk, and a 64th of a larger one. */
static int64_t log_reserve_of(const cake__space_t *disk)
{
    const uint64_t small = cake__min_u64(disk->total_bytes / 8, SMALL_RESERVE_MAX);
    return to_signed(cake__min_u64(cake__max_u64(disk->total_bytes / 64, small), RESERVE_MAX));
}

/* Some space stays free for the other files on the disk, such as those of the registers. */
static int64_t usable_bytes_of(const cake__space_t *disk)
{
    const int64_t bytes = to_signed(disk->free_bytes);
    return bytes - min_i64(bytes, log_reserve_of(disk) / 2);
}

/* Each further byte needs one byte in the log and two in the snapshots. The files of SQLite never shrink, and neither
 * backend can use the gaps of the other. If deletes have left gaps among the snapshots, the log keeps a smaller
 * reserve, because the disk could otherwise stay full without any data. */
static int64_t compute_room(const cake__space_t *disks, holdings_t holdings, unsigned *tightest)
{
    const cake__space_t *log = &disks[LOG_DISK], *snapshots = &disks[SNAPSHOT_DISK];
    const int64_t reserve = log_reserve_of(log);
    const int64_t wanted = holdings.snapshot_bytes + 2 * (holdings.log_bytes + reserve / OVERDRAFT_SHARE);
    const int64_t snapshot_growth = wanted + wanted / 64 - to_signed(snapshots->held_bytes);
    const int64_t gaps = snapshot_growth < 0 ? -snapshot_growth : 0;
    const int64_t log_growth = reserve - min_i64(gaps, reserve / 4 * 3) - to_signed(log->reusable_bytes);
    const int64_t log_room = usable_bytes_of(log) - log_growth;
    const int64_t snapshot_room = (usable_bytes_of(snapshots) - snapshot_growth) / 2;
    const bool is_shared = log->disk_id != 0 && log->disk_id == snapshots->disk_id;
    *tightest = is_shared || log_room <= snapshot_room ? LOG_DISK : SNAPSHOT_DISK;
    return min_i64(min_i64(log_room, snapshot_room), is_shared ? (log_room - snapshot_growth) / 3 : PLENTY_BYTES);
}

/* Early snapshots keep the disk busy for at most half of the time. */
static void save_early(cake_groups_t *groups)
{
    cake__group_room_t *room = &groups->wal->room;
    if (room->saving_since_ns != 0 || groups->now_ns < room->save_ns)
        return;
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        cake__group_replica_t *replica = cake__group_active(group);
        if (replica == NULL || replica->applied <= replica->raft.snapshot.index)
            continue;
        replica->is_snapshot_due = true;
        room->saving_since_ns = groups->now_ns;
        cake__group_touch(group);
    }
}

static void use_measurement(cake_groups_t *groups)
{
    cake__group_room_t *room = &groups->wal->room;
    const cake__group_peer_t *self = groups->peers->self;
    const holdings_t holdings = sum_holdings(groups);
    const int64_t overdraft = log_reserve_of(&room->disks[LOG_DISK]) / OVERDRAFT_SHARE;
    unsigned tightest;
    const int64_t bytes = compute_room(room->disks, holdings, &tightest);
    const bool is_full = bytes <= (self->room_bytes == 0 ? overdraft / 4 : 0);
    const char *path = room->disks[tightest].path;
    if (is_full != (self->room_bytes == 0))
        cake__log(groups->node->log, is_full ? CAKE_LOG_WARN : CAKE_LOG_INFO,
                  is_full ? "the disk of %s has only its reserve left; delete data or enlarge the disk"
                          : "the disk of %s has room again",
                  path);
    cake__room_note(groups->peers->self, is_full ? 0 : (uint64_t)(bytes + overdraft), cake__slice_str(path));
    room->credit_bytes = cake__max_u64(self->room_bytes / CREDIT_SHARE, CREDIT_MIN_BYTES);
    if (!is_full && bytes >= holdings.log_bytes / 2)
        return;
    room->measure_ns = 0;
    save_early(groups);
    cake__wal_release_rows(groups);
}

/* This function runs on the lane of the log. */
static void run_measurement(void *arg)
{
    cake_groups_t *groups = arg;
    cake__group_room_t *room = &groups->wal->room;
    const bool may_read = (groups->disk.storage->ops->flags & CAKE_STORAGE_CONCURRENT_READS) != 0;
    room->errs[SNAPSHOT_DISK] =
        may_read ? cake__storage_space(groups->disk.storage, &room->disks[SNAPSHOT_DISK]) : CAKE_ENOTFOUND;
    room->errs[LOG_DISK] = cake__storage_space(groups->wal->storage, &room->disks[LOG_DISK]);
}

static void finish_measurement(void *arg)
{
    cake_groups_t *groups = arg;
    cake__group_room_t *room = &groups->wal->room;
    bool has_failed = false;
    groups->pending--;
    groups->now_ns = cake__now_ns(groups->env);
    room->is_measuring = false;
    room->is_unknown = room->errs[LOG_DISK] == CAKE_ENOTFOUND && room->errs[SNAPSHOT_DISK] == CAKE_ENOTFOUND;
    for (size_t i = 0; i < CAKE_COUNT_OF(room->disks); i++) {
        if (room->errs[i] == CAKE_ENOTFOUND)
            room->disks[i] = (cake__space_t){.free_bytes = PLENTY_BYTES};
        else
            has_failed |= room->errs[i] != 0;
    }
    if (!has_failed && !room->is_unknown && groups->phase == CAKE__GROUPS_RUNNING)
        use_measurement(groups);
}

void cake__room_advance(cake_groups_t *groups, uint64_t written_bytes)
{
    cake__group_room_t *room = &groups->wal->room;
    if (room->saving_since_ns != 0 && groups->save_count == 0 && written_bytes == 0) {
        room->save_ns = groups->now_ns + (groups->now_ns - room->saving_since_ns);
        room->saving_since_ns = 0;
    }
    room->credit_bytes -= cake__min_u64(room->credit_bytes, written_bytes);
    const bool is_due = written_bytes == 0 ? room->measure_ns <= groups->now_ns : room->credit_bytes == 0;
    if (!is_due || room->is_measuring || room->is_unknown || groups->phase != CAKE__GROUPS_RUNNING)
        return;
    room->is_measuring = true;
    room->measure_ns = cake__groups_after_ms(groups, MEASURE_MS);
    room->work = (cake_work_t){.run = run_measurement, .done = finish_measurement, .arg = groups};
    groups->pending++;
    groups->env->ops->lane_submit(groups->wal->lane, &room->work);
}

/* ---- The room of a group ----------------------------------------------------------------------------------------- */

void cake__room_note(cake__group_peer_t *peer, uint64_t bytes, cake_slice_t path)
{
    const bool has_changed = (bytes == 0) != (peer->room_bytes == 0);
    peer->room_bytes = bytes;
    cake__copy(peer->disk_path, path.data, path.len);
    peer->disk_path[path.len] = '\0';
    if (has_changed)
        cake__groups_review_fitness(peer->groups);
}

/* Returns the room that a majority has. A member that is unreachable has none. *tightest receives the reachable voter
 * with the least room, and is the local node unless another voter has less. */
static uint64_t majority_room(const cake__group_replica_t *replica, const cake__group_peer_t **tightest)
{
    const cake__raft_config_t *config = &replica->raft.config;
    const cake__raft_set_t voters = cake__replica_reachable(replica) & (config->old_voters | config->new_voters);
    uint64_t rooms[CAKE__RAFT_MEMBERS_MAX] = {0};
    *tightest = replica->group->groups->peers->self;
    for (unsigned i = 0; i < config->count; i++) {
        const cake__group_peer_t *peer = cake__replica_peer(replica, config->members[i].id);
        if ((voters & cake__raft_bit(i)) == 0)
            continue;
        rooms[i] = peer->room_bytes;
        if (peer->room_bytes < (*tightest)->room_bytes)
            *tightest = peer;
    }
    return cake__raft_config_quorum_value(config, rooms);
}

bool cake__replica_is_crowded(const cake__group_replica_t *replica)
{
    const cake__group_peer_t *tightest;
    return replica->group->groups->peers->self->room_bytes == 0 && majority_room(replica, &tightest) > 0;
}

/* The reports of the voters do not include the entries that are not committed yet. */
uint64_t cake__replica_room(const cake__group_replica_t *replica, char problem[CAKE__FULL_DISK_BYTES])
{
    const cake__raft_t *raft = &replica->raft;
    const cake__group_peer_t *tightest;
    const uint64_t reported = majority_room(replica, &tightest);
    const uint64_t bytes = cake__max_u64(reported, tightest->room_bytes); /* The lack of a majority is no full disk. */
    const uint64_t left = bytes - cake__min_u64(bytes, cake__raft_log_bytes(&raft->log, raft->commit, raft->log.last));
    if (left <= CAKE__GROUP_ENTRY_MAX)
        (void)snprintf(problem, CAKE__FULL_DISK_BYTES,
                       "the disk of node %u (%s) is %s, so nothing was written; delete keys or enlarge the disk",
                       tightest->node_id, tightest->disk_path, bytes == 0 ? "full" : "too full for this data");
    return left;
}
