/* wal.c appends rows to the write-ahead log, and erases the rows that no group needs. */
#include "group/replica.h"
#include "storage/storage.h"
#include "store/histogram.h"

#define ROW_BYTES      (8u << 20) /* A row takes no further group once it has this size. */
#define ERASE_ROWS     128u       /* This limit and the next one bound the latency of a write that erases rows. */
#define ERASE_BYTES    (16u << 20)
#define IDLE_ROWS      2u   /* Erasing writes a row too, so a log of this length is left alone. */
#define GROUP_BYTES    256u /* This is an estimate for the size of a member record. */
#define CHECK_BYTES    (1u << 20)
#define LOOP_ROW_BYTES (256u << 10)
#define COPY_BYTES     (1u << 20)  /* A longer log is shortened by a snapshot, if possible, instead of being copied. */
#define COPY_BYTES_MAX (96u << 20) /* A longer log is never copied. */

/* A row has the records of earlier groups, the copied entries of its last group, and that group's new entries. */
_Static_assert(2 * ROW_BYTES + COPY_BYTES_MAX + CAKE__GROUP_ENTRY_MAX < CAKE__VALUE_HARD_MAX,
               "a row with the largest entry must fit into a value of every storage backend");

void cake__wal_renew_identity(cake_groups_t *groups, const char *cause)
{
    cake__wal_t *wal = groups->wal;
    if (cause != NULL)
        cake__log(groups->node->log, CAKE_LOG_WARN,
                  "the write-ahead log of this node's groups %s, so its replicas do not vote; each group replaces its "
                  "replica, or needs datacake recover if it has lost its majority",
                  cause);
    wal->position.storage = cake__draw_u64(groups->env) | 1;
    wal->identity_row = wal->position.row + (wal->state == CAKE__WAL_IDLE ? 1 : 2);
}

bool cake__wal_is_stalled(const cake_groups_t *groups)
{
    const cake__wal_t *wal = groups->wal;
    return wal->state != CAKE__WAL_IDLE && wal->stall_ns <= groups->now_ns;
}

bool cake__wal_reserve_row(cake_groups_t *groups)
{
    cake__wal_t *wal = groups->wal;
    if (wal->first_row > wal->row_count / 2) {
        wal->row_count -= wal->first_row;
        memmove(wal->rows, wal->rows + wal->first_row, wal->row_count * sizeof *wal->rows);
        wal->first_row = 0;
    }
    cake__wal_row_t *rows = cake__grow(groups->alloc, wal->rows, wal->row_count, &wal->row_capacity, sizeof *rows);
    if (rows != NULL)
        wal->rows = rows;
    return rows != NULL;
}

void cake__wal_offer(cake_group_t *group)
{
    const bool has_changes = group->replica != NULL && cake__raft_needs_write(&group->replica->raft);
    if ((has_changes || group->is_member_dirty) && !cake__list_is_linked(&group->wal_link))
        cake__list_push_back(&group->groups->wal->waiting, &group->wal_link);
}

/* ---- Compaction -------------------------------------------------------------------------------------------------- */

static uint64_t live_bytes(const cake_group_t *group)
{
    const cake__raft_t *raft = group->replica == NULL ? NULL : &group->replica->raft;
    return GROUP_BYTES + (raft == NULL ? 0 : cake__raft_log_bytes(&raft->log, raft->snapshot.index, raft->log.last));
}

static uint64_t oldest_pinned_row(const cake_group_t *group)
{
    const cake__raft_t *raft = group->replica == NULL ? NULL : &group->replica->raft;
    const uint64_t row =
        cake__min_u64(group->member_row != 0 ? group->member_row : UINT64_MAX, cake__salvage_first_row(group->replica));
    if (raft == NULL || raft->log.written == raft->snapshot.index)
        return row;
    return cake__min_u64(row, cake__raft_log_at(&raft->log, raft->snapshot.index + 1)->row);
}

static void unpin_group(cake_group_t *group)
{
    cake__group_replica_t *replica = cake__group_active(group);
    if (live_bytes(group) > COPY_BYTES && replica != NULL && replica->applied > replica->raft.snapshot.index &&
        !replica->is_snapshot_due)
        replica->is_snapshot_due = true;
    else if (live_bytes(group) <= COPY_BYTES_MAX && (replica == NULL || !replica->is_saving))
        group->is_copy_due = group->is_member_dirty = true;
    cake__group_touch(group);
}

/* Returns the first row of the newest `bytes` of the log. */
static uint64_t first_row_within(const cake__wal_t *wal, uint64_t bytes)
{
    size_t at = wal->row_count - 1;
    for (; at > wal->first_row && wal->rows[at].bytes < bytes; at--)
        bytes -= wal->rows[at].bytes;
    return wal->rows[at].number;
}

/* A busy group releases its rows by taking snapshots. An idle group would pin them forever, so it copies its records
 * forward when the log has reached about three times the size of all live records. */
static void update_pinned_row(cake_groups_t *groups)
{
    cake__wal_t *wal = groups->wal;
    const uint64_t interval =
        cake__min_u64(4 * cake__group_snapshot_threshold(groups), CHECK_BYTES) + groups->by_id.count * GROUP_BYTES;
    uint64_t live = interval;
    if (wal->unchecked_bytes < interval)
        return;
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        live += live_bytes(group);
    }
    const uint64_t horizon = cake__max_u64(first_row_within(wal, 3 * live), wal->purged_row + 1);
    wal->is_release_due = wal->rows[wal->first_row].number <= wal->purged_row;
    wal->unchecked_bytes = 0;
    wal->pinned_row = wal->position.row;
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        const uint64_t row = oldest_pinned_row(group);
        wal->pinned_row = cake__min_u64(wal->pinned_row, row);
        if (row < horizon && !cake__salvage_keeps_rows(group->replica))
            unpin_group(group);
        wal->is_release_due |= group->is_copy_due;
    }
}

void cake__wal_release_rows(cake_groups_t *groups)
{
    cake__wal_t *wal = groups->wal;
    wal->unchecked_bytes = UINT64_MAX / 2;
    if (wal->state != CAKE__WAL_IDLE || wal->row_count - wal->first_row <= IDLE_ROWS)
        return;
    update_pinned_row(groups);
    cake__groups_schedule_turn(groups);
}

bool cake__wal_purge(cake_groups_t *groups, uint64_t row)
{
    cake__wal_t *wal = groups->wal;
    if (wal->first_row == wal->row_count || wal->rows[wal->first_row].number > row)
        return true;
    wal->purged_row = cake__max_u64(wal->purged_row, row);
    wal->unchecked_bytes = UINT64_MAX / 2;
    wal->is_release_due = true;
    return false;
}

static size_t count_erasable_rows(const cake__wal_t *wal)
{
    size_t count = 0;
    for (uint64_t bytes = 0; count < ERASE_ROWS && bytes < ERASE_BYTES && wal->first_row + count < wal->row_count &&
                             wal->rows[wal->first_row + count].number < wal->pinned_row;
         count++)
        bytes += wal->rows[wal->first_row + count].bytes;
    return count;
}

/* ---- Encoding ---------------------------------------------------------------------------------------------------- */

static void encode_header(cake_groups_t *groups, cake__buf_t *out)
{
    const cake__wal_t *wal = groups->wal;
    cake__put_u8(out, CAKE__GROUP_FORMAT);
    cake__put_u16(out, groups->node->id);
    cake__put_u64(out, cake__wal_cluster_hash(groups));
    cake__put_u64(out, wal->position.storage);
    cake__put_varint(out, groups->options.place);
    cake__put_varint(out, cake__max_u64(wal->identity_row, wal->pinned_row));
    cake__put_u8(out, wal->has_deletions);
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    {
        if (peer->shares_groups) {
            cake__put_u16(out, peer->node_id);
            cake__wal_position_encode(&peer->position, out);
        }
    }
    cake__put_u16(out, 0);
}

static void encode_record_start(cake__wal_record_kind_t kind, uint64_t group_id, cake__raft_id_t origin,
                                cake__buf_t *out)
{
    cake__put_u8(out, (uint8_t)kind);
    cake__put_u64(out, group_id);
    cake__put_varint(out, origin);
}

bool cake__wal_note_deletion(cake_groups_t *groups, uint64_t group_id)
{
    cake__wal_t *wal = groups->wal;
    const size_t start = wal->deletions.len;
    encode_record_start(CAKE__WAL_DELETION, group_id, 0, &wal->deletions);
    if (!cake__buf_keep(&wal->deletions, start))
        return false;
    wal->has_deletions = true;
    return true;
}

static void encode_split_mark(const cake_group_t *group, cake__buf_t *out)
{
    encode_record_start(CAKE__WAL_ENTRIES, group->id, 0, out);
    cake__put_varint(out, 0);
    cake__put_varint(out, 0);
    cake__put_varint(out, 0);
}

static void encode_member(const cake_group_t *group, cake__buf_t *out)
{
    const cake__group_replica_t *replica = group->replica;
    encode_record_start(CAKE__WAL_MEMBER, group->id, replica == NULL ? 0 : replica->origin, out);
    cake__put_string(out, cake__slice(group->descriptor, group->descriptor_len));
    cake__put_varint(out, group->member);
    if (replica == NULL)
        return;
    cake__put_u64(out, replica->storage);
    cake__put_varint(out, replica->raft.hard.term);
    cake__put_varint(out, replica->raft.hard.voted_for);
    cake__put_varint(out, replica->raft.snapshot.index);
    if (group->is_split)
        encode_split_mark(group, out);
}

/* Encodes the entries that need writing and, if that succeeds, tells the core that the write has started. */
static void encode_entries(cake__group_replica_t *replica, uint64_t row, bool is_copy, cake__buf_t *out)
{
    const cake__raft_log_t *log = &replica->raft.log;
    const uint64_t after = is_copy ? replica->raft.snapshot.index : log->written;
    const uint64_t until = log->written + cake__raft_log_fit(log, log->written, SIZE_MAX, ROW_BYTES);
    if (until > after) {
        encode_record_start(CAKE__WAL_ENTRIES, replica->group->id, replica->origin, out);
        cake__put_varint(out, after);
        cake__put_varint(out, cake__raft_log_term(log, after));
        cake__put_varint(out, until - after);
    }
    for (uint64_t index = after + 1; index <= until; index++)
        cake__raft_entry_encode(cake__raft_log_at(log, index), out);
    if (out->err != 0)
        return;
    for (uint64_t index = after + 1; index <= until; index++)
        cake__raft_log_at(log, index)->row = row;
    (void)cake__raft_step(&replica->raft, (cake__raft_event_t){CAKE__RAFT_WRITE_STARTED, .index = until});
}

/* Returns false, and leaves the row unchanged, if there is no memory. A copy waits for its evicted entries. */
static bool add_group(cake__wal_t *wal, cake_group_t *group)
{
    cake__group_replica_t *replica = group->replica;
    const size_t start = wal->row.len;
    const bool is_copy =
        group->is_copy_due &&
        (replica == NULL || cake__log_cache_find_evicted(replica, replica->raft.snapshot.index, UINT64_MAX) == 0);
    if (replica != NULL && !cake__raft_hard_state_equal(replica->raft.hard, replica->raft.written))
        group->is_member_dirty = true;
    if (group->is_member_dirty)
        encode_member(group, &wal->row);
    if (replica != NULL)
        encode_entries(replica, wal->position.row + 1, is_copy, &wal->row);
    if (!cake__buf_keep(&wal->row, start))
        return false;
    if (group->is_member_dirty)
        group->member_row = wal->position.row + 1;
    group->is_member_dirty = false;
    group->is_copy_due &= !is_copy;
    cake__list_remove(&group->wal_link);
    cake__list_push_back(&wal->writing, &group->wal_link);
    return true;
}

/* ---- Writing ----------------------------------------------------------------------------------------------------- */

/* Another program can fill the disk between two measurements. A row that cannot be written stops the reads too, because
 * they wait for the commit of earlier writes. A storage backend may spend its reserve on a batch that erases a row, so
 * the next attempt also erases the row 0, which never exists. */
static bool needs_reserve(const cake__wal_t *wal)
{
    return wal->failure == CAKE_ENOSPC && wal->erase_count == 0;
}

/* Returns the operation that stores or erases the lag record. The buffer holds the value, and must outlive the write.
 * The value ends with the checksum that cake__group_row_unseal verifies. */
static cake_write_t encode_lag(cake__time_lag_t lag, uint8_t buffer[24])
{
    const cake_slice_t name = cake__slice_str(CAKE__LAG_ROW);
    cake__store_le(buffer, lag.reached_ms, 8);
    cake__store_le(buffer + 8, lag.end_ms, 8);
    cake__store_le(buffer + 16, cake__group_checksum(cake__slice(buffer, 16), cake__group_checksum(name, 0)), 8);
    return cake__group_row_write(CAKE__LAG_ROW, name, cake__slice(buffer, lag.end_ms == 0 ? 0 : 24));
}

/* This function runs on the lane. */
static void write_row(void *arg)
{
    cake__wal_t *wal = ((cake_groups_t *)arg)->wal;
    const size_t len = wal->row.len;
    uint8_t keys[ERASE_ROWS + 1][8];
    cake_write_t writes[ERASE_ROWS + 3];
    const size_t erase_count = wal->erase_count + needs_reserve(wal);
    for (size_t i = 0; i < erase_count; i++) {
        cake__store_be(keys[i], i < wal->erase_count ? wal->rows[wal->first_row + i].number : 0, 8);
        writes[i] = cake__group_row_write(CAKE__WAL, cake__slice(keys[i], 8), cake__slice(NULL, 0));
    }
    cake__store_be(keys[ERASE_ROWS], wal->position.row + 1, 8);
    const cake_slice_t key = cake__slice(keys[ERASE_ROWS], 8);
    cake__group_row_seal(key, &wal->row);
    writes[erase_count] = cake__group_row_write(CAKE__WAL, key, cake__buf_slice(&wal->row));

    size_t count = erase_count + 1;
    if (wal->writes_owners) {
        const size_t sealed_len = wal->owners.len == 0 ? 0 : wal->owners.len + sizeof(uint64_t);
        writes[count++] = cake__group_row_write(CAKE__OWNERS_ROW, cake__slice_str(CAKE__OWNERS_ROW),
                                                cake__slice(wal->owners.data, sealed_len));
    }
    uint8_t lag[24];
    if (wal->writes_lag)
        writes[count++] = encode_lag(wal->written_lag, lag);

    uint8_t last_row[16];
    memcpy(last_row, key.data, 8);
    cake__store_le(last_row + 8, cake__group_checksum(key, 0), 8);

    /* A backup changes the last meta, which lets a restored node recognize its copy. */
    const cake_slice_t shards = wal->has_shards_meta ? cake__slice_str(CAKE_SHARDS_ON_NODE) : cake__slice(NULL, 0);
    const cake_meta_write_t metas[] = {{cake__slice_str(CAKE__WAL), cake__slice(last_row, sizeof last_row)},
                                       {cake__slice_str(CAKE_SHARDS_META), shards},
                                       {cake__slice_str(CAKE_JOINED_META), cake__slice_str("\1")}};
    const cake_batch_t batch = {.writes = writes,
                                .write_count = count,
                                .metas = metas,
                                .meta_count = 1u + wal->changes_metas + wal->is_new_identity};
    wal->result = wal->row.err != 0 ? wal->row.err : wal->storage->ops->write(wal->storage, &batch);
    wal->row.len = len;
    wal->row.err = 0;
}

static void finish_row(cake_groups_t *groups)
{
    cake__wal_t *wal = groups->wal;
    wal->state = CAKE__WAL_IDLE;
    wal->rows[wal->row_count++] = (cake__wal_row_t){++wal->position.row, wal->row.len};
    wal->unchecked_bytes += wal->row.len;
    groups->stats.wal_writes++;
    cake__histogram_record(&groups->stats.wal_write_duration, cake__now_ns(groups->env) - wal->started_ns, 1);
    atomic_store_explicit(&groups->disk.is_log_busy, true, memory_order_relaxed);
    groups->stats.wal_bytes += wal->row.len;
    for (size_t i = 0; i < wal->erase_count; i++)
        groups->stats.wal_bytes -= wal->rows[wal->first_row++].bytes;
    for (size_t prefetched = 0; !cake__list_is_empty(&wal->writing); prefetched--) {
        if (prefetched == 0)
            prefetched = cake__groups_prefetch_list(&wal->writing, offsetof(cake_group_t, wal_link));
        cake_group_t *group = CAKE_CONTAINER_OF(cake__list_pop_front(&wal->writing), cake_group_t, wal_link);
        if (group->replica != NULL)
            (void)cake__replica_step(group->replica, (cake__raft_event_t){.kind = CAKE__RAFT_WRITE_FINISHED});
        cake__group_touch(group);
    }
    update_pinned_row(groups);
    cake__room_advance(groups, wal->rows[wal->row_count - 1].bytes);
    cake__group_peer_update(groups->peers->self);
    cake__groups_schedule_turn(groups);
}

static void on_row_written(void *arg)
{
    cake_groups_t *groups = arg;
    cake__wal_t *wal = groups->wal;
    groups->pending--;
    if (wal->result != 0 && wal->failure == 0)
        cake__log(groups->node->log, CAKE_LOG_ERROR,
                  "cannot write the write-ahead log of the groups: %s; this node acknowledges no entries until a write "
                  "succeeds",
                  cake_strerror(wal->result));
    if (wal->result == CAKE_ENOSPC) /* The latest measurement is wrong. */
        wal->room.credit_bytes = wal->room.measure_ns = 0;
    wal->failure = wal->result;
    if (wal->failure == 0) {
        finish_row(groups);
        return;
    }
    wal->state = CAKE__WAL_FAILED;
    groups->stats.wal_failures++;
}

/* The in-memory backend stores a row of a usual size in less time than waking the lane takes. */
static void submit_row(cake_groups_t *groups)
{
    cake__wal_t *wal = groups->wal;
    wal->state = CAKE__WAL_WRITING;
    groups->pending++;
    if (cake__memory_can_peek(wal->storage) && wal->row.len < LOOP_ROW_BYTES && wal->erase_count == 0) {
        write_row(groups);
        wal->written = CAKE_TIMER_INIT(on_row_written, groups);
        cake__timer_arm_ms(groups->env, &wal->written, 0);
        return;
    }
    wal->work = (cake_work_t){.run = write_row, .done = on_row_written, .arg = groups};
    groups->env->ops->lane_submit(wal->lane, &wal->work);
}

static void shrink_buffers(cake_groups_t *groups)
{
    cake__wal_t *wal = groups->wal;
    const size_t count = wal->row_count - wal->first_row, capacity = 2 * count + ERASE_ROWS;
    cake__buf_free(&wal->row);
    cake__wal_row_t *rows =
        wal->row_capacity <= 2 * capacity ? NULL : cake__malloc(groups->alloc, capacity * sizeof *rows);
    if (rows == NULL)
        return;
    memcpy(rows, wal->rows + wal->first_row, count * sizeof *rows);
    cake__free(groups->alloc, wal->rows);
    wal->rows = rows;
    wal->first_row = 0;
    wal->row_count = count;
    wal->row_capacity = capacity;
}

void cake__wal_retry(cake_groups_t *groups)
{
    cake__wal_t *wal = groups->wal;
    if (wal->state == CAKE__WAL_FAILED)
        submit_row(groups);
    if (wal->state != CAKE__WAL_IDLE)
        return;
    shrink_buffers(groups);
    if (wal->is_release_due && wal->first_row < wal->row_count) {
        wal->unchecked_bytes = UINT64_MAX / 2;
        update_pinned_row(groups);
    }
}

bool cake__wal_store_owners(cake_groups_t *groups, cake_slice_t owners)
{
    cake__wal_t *wal = groups->wal;
    cake__buf_t sealed = {.alloc = groups->alloc};
    if (wal->state != CAKE__WAL_IDLE && wal->writes_owners)
        return false;
    cake__put_bytes(&sealed, owners.data, owners.len);
    cake__group_row_seal(cake__slice_str(CAKE__OWNERS_ROW), &sealed);
    if (sealed.err != 0) {
        cake__buf_free(&sealed);
        return false;
    }
    cake__buf_free(&wal->owners);
    wal->owners = sealed;
    wal->owners.len = owners.len;
    wal->are_owners_due = true;
    cake__groups_schedule_turn(groups);
    return true;
}

void cake__wal_flush(cake_groups_t *groups)
{
    cake__wal_t *wal = groups->wal;
    if (wal->state != CAKE__WAL_IDLE)
        return;
    wal->erase_count = count_erasable_rows(wal);
    wal->is_new_identity = !cake__wal_has_identity(wal);
    wal->changes_metas = wal->is_new_identity || wal->has_shards_meta != cake__groups_have_shards(groups);
    if (wal->owners.len > 0 && !cake__groups_have_shards(groups)) {
        cake__buf_free(&wal->owners);
        wal->are_owners_due = true;
    }
    const bool is_needed =
        wal->erase_count > 0 || wal->changes_metas || wal->deletions.len > 0 || wal->are_owners_due || wal->is_lag_due;
    if ((!is_needed && cake__list_is_empty(&wal->waiting)) || !cake__wal_reserve_row(groups))
        return;
    cake__buf_clear(&wal->row);
    encode_header(groups, &wal->row);
    cake__put_bytes(&wal->row, wal->deletions.data, wal->deletions.len);
    if (wal->row.err != 0)
        return;
    cake__buf_free(&wal->deletions);
    wal->has_shards_meta = cake__groups_have_shards(groups);
    wal->writes_owners = wal->are_owners_due;
    wal->are_owners_due = false;
    wal->writes_lag = wal->is_lag_due;
    wal->written_lag = wal->lag;
    wal->is_lag_due = false;
    CAKE_LIST_FOR_EACH_SAFE(link, &wal->waiting)
    {
        if (wal->row.len >= ROW_BYTES || !add_group(wal, CAKE_CONTAINER_OF(link, cake_group_t, wal_link)))
            break;
    }
    wal->started_ns = groups->now_ns;
    wal->stall_ns = cake__groups_after_ms(groups, CAKE__GROUP_STALL_MS + wal->row.len / CAKE__GROUP_BYTES_PER_MS);
    cake__groups_note_copy(groups, wal->row.len);
    if (is_needed || !cake__list_is_empty(&wal->writing))
        submit_row(groups);
}
