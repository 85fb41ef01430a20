/* recovery.c rebuilds the replicas at startup, in three passes:
 *
 *   1. The member records of the write-ahead log say which replicas exist.
 *   2. The manifests give each replica its latest snapshot.
 *   3. The entries of the write-ahead log continue those snapshots.
 *
 * Damaged rows are skipped. The remaining data cannot vote, but it can still serve for a rescue (salvage.h).
 *
 * A scan of a damaged file can skip rows or end early without an error, so recovery trusts no scan to be complete.
 * The rows have consecutive numbers, each row names the first required row, and a meta names the last row. A member
 * record names the snapshot of its replica, and a manifest gives the size of that snapshot. */
#include "group/inventory/inventory.h"
#include "group/replica.h"
#include "group/log/stored.h"
#include "store/found.h"

#define REPORT_BYTES 256u
#define UNKNOWN_ROWS (UINT64_C(1) << 40) /* No log has ever had this many rows. */

typedef struct {
    cake_groups_t *groups;
    cake__wal_record_kind_t pass; /* The current scan applies the records of this kind. */
    const char *marker;           /* The storage backend that is being checked may have this meta. */
    bool is_backup;
    bool is_founder;   /* The data comes from the restore of a new cluster. */
    bool has_shards;   /* The log has CAKE_SHARDS_META. */
    bool lacks_shards; /* That meta belongs to the files of a node, instead of a backup of all shards. */
    uint64_t place;
    uint64_t intact_from; /* All rows from this one to the current one are present and valid. */
    uint64_t damaged_row; /* This is the last row that exists but is invalid, or 0. */
    uint64_t last_row;    /* The meta names this row as the last one. It is 0 if the meta has no valid number. */
    uint64_t scanned_row; /* The current pass has last read this valid row. */
    uint64_t row_sum;     /* This is the sum of the numbers of the valid rows that the current pass has read. */
    cake__map_t files;    /* This map holds the IDs of the snapshot files that are in use. */
} recovery_t;

static int check_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    recovery_t *recovery = arg;
    if (cake__slice_equal(name, cake__slice_str(CAKE__WAL)) && value.len == 16 &&
        cake__load_le((const uint8_t *)value.data + 8, 8) == cake__group_checksum(cake__slice(value.data, 8), 0))
        recovery->last_row = cake__load_be(value.data, 8);
    if (cake__slice_equal(name, cake__slice_str(CAKE_SHARDS_META))) {
        recovery->has_shards = true;
        recovery->lacks_shards = !cake__slice_equal(value, cake__slice_str(CAKE_SHARDS_IN_BACKUP));
        return 0;
    }
    if (!cake__slice_equal(name, cake__slice_str(CAKE_JOINED_META)))
        return cake__slice_equal(name, cake__slice_str(recovery->marker)) ? 0 : CAKE_ECONFLICT;
    recovery->is_founder |= cake__slice_equal(value, cake__slice_str(CAKE__JOINED_FOUNDER));
    recovery->is_backup |= recovery->is_founder || cake__slice_equal(value, cake__slice_str(CAKE_JOINED_IN_COPY));
    return 0;
}

static int check_owner(recovery_t *recovery, cake_storage_t *storage, const char *marker)
{
    recovery->marker = marker;
    return storage->ops->metas(storage, 0, cake__slice("", 0), check_meta, recovery);
}

/* ---- The write-ahead log ----------------------------------------------------------------------------------------- */

static int read_header(recovery_t *recovery, cake__reader_t *reader)
{
    cake_groups_t *groups = recovery->groups;
    if (cake__get_u8(reader) != CAKE__GROUP_FORMAT)
        return CAKE_EVERSION;
    if (cake__get_u16(reader) != groups->node->id || cake__get_u64(reader) != cake__wal_cluster_hash(groups))
        return CAKE_ECONFLICT;
    groups->wal->position.storage = cake__get_u64(reader);
    recovery->place = cake__get_varint(reader);
    groups->wal->identity_row = cake__get_varint(reader);
    groups->wal->has_deletions = cake__get_u8(reader) != 0;
    for (uint16_t node_id; (node_id = cake__get_u16(reader)) != 0;) {
        cake__group_peer_t *peer = cake__group_peer_add(groups, node_id);
        if (peer == NULL)
            return CAKE_ENOMEM;
        peer->position = cake__wal_position_decode(reader);
        peer->shares_groups = true;
    }
    return 0;
}

typedef struct {
    cake_slice_t descriptor;
    cake__raft_member_t member;
    cake__raft_hard_state_t hard;
    uint64_t snapshot_index;
} member_record_t;

static member_record_t decode_member(cake__reader_t *reader, cake__raft_id_t origin)
{
    member_record_t record = {.descriptor = cake__get_string(reader, UINT16_MAX)};
    record.member.id = cake__get_varint(reader);
    if (origin != 0) {
        record.member.storage = cake__get_u64(reader);
        record.hard.term = cake__get_varint(reader);
        record.hard.voted_for = cake__get_varint(reader);
        record.snapshot_index = cake__get_varint(reader);
    }
    return record;
}

static int restore_member(cake_groups_t *groups, const member_record_t *record, cake__raft_id_t origin, uint64_t row)
{
    cake_group_t *group;
    int err = cake__group_learn(groups, record->descriptor, &group);
    while (err == CAKE_ECONFLICT && (err = cake__group_discard(group)) == 0) /* The deletion is in a damaged row. */
        err = cake__group_learn(groups, record->descriptor, &group);
    if (err == 0 && origin != 0)
        err = cake__replica_create(group, record->member);
    if (err != 0)
        return err;
    if (origin != 0)
        group->replica->origin = origin;
    else if (group->replica != NULL)
        cake__replica_retire(group->replica);
    group->member = record->member.id;
    group->member_row = row;
    group->is_member_dirty = group->is_split = false;
    return 0;
}

/* The entries before the recorded snapshot may have been erased, so a replica without that snapshot has lost data. */
static void replay_member(cake__group_replica_t *replica, const member_record_t *record)
{
    cake__raft_replay_hard_state(&replica->raft, record->hard);
    if (record->snapshot_index > replica->raft.snapshot.index)
        cake__replica_mark_damaged(replica);
}

/* Only the first entries stay in memory. The state machine refetches the other entries when it reaches them. */
static int replay_entry(cake__group_replica_t *replica, uint64_t index, uint64_t previous_term,
                        cake__raft_entry_t entry)
{
    const cake__raft_log_t *log = &replica->raft.log;
    if (index > log->base && !cake__raft_log_contains(log, index - 1, previous_term))
        return cake__salvage_keep(replica, index, previous_term, entry);
    const uint64_t bytes = cake__raft_log_bytes(log, log->base, cake__min_u64(index - 1, log->last)) + entry.data.len;
    if (entry.kind == CAKE__RAFT_COMMAND && bytes > cake__log_cache_recent_bytes(replica->group->groups)) {
        entry.data.data = NULL;
        replica->residency.evicted = cake__max_u64(replica->residency.evicted, index);
    }
    return cake__raft_replay_entry(&replica->raft, index, previous_term, &entry);
}

/* If replica is NULL, the entries are skipped. */
static int replay_entries(cake__group_replica_t *replica, cake__reader_t *reader, uint64_t row)
{
    uint64_t index = cake__get_varint(reader);
    uint64_t previous_term = cake__get_varint(reader);
    int err = 0;
    for (uint64_t left = cake__get_varint(reader); left > 0 && reader->err == 0 && err == 0; left--) {
        cake__raft_entry_t entry;
        cake__raft_entry_decode(reader, &entry);
        entry.row = row;
        if (replica != NULL && reader->err == 0)
            err = replay_entry(replica, ++index, previous_term, entry);
        previous_term = entry.term;
    }
    return err;
}

static int read_record(recovery_t *recovery, cake__reader_t *reader, uint64_t row)
{
    const uint8_t kind = cake__get_u8(reader);
    cake_group_t *group = cake__map_get_u64(&recovery->groups->by_id, cake__get_u64(reader));
    const cake__raft_id_t origin = cake__get_varint(reader);
    cake__group_replica_t *replica = group != NULL && recovery->pass == CAKE__WAL_ENTRIES ? group->replica : NULL;
    if (replica != NULL && replica->origin != origin)
        replica = NULL;
    if (kind == CAKE__WAL_ENTRIES && origin == 0 && group != NULL && recovery->pass == CAKE__WAL_MEMBER)
        group->is_split = true;
    if (kind == CAKE__WAL_ENTRIES)
        return replay_entries(replica, reader, row);
    if (kind == CAKE__WAL_DELETION)
        return group != NULL && recovery->pass == CAKE__WAL_MEMBER ? cake__group_discard(group) : 0;
    const member_record_t record = decode_member(reader, origin);
    if (kind != CAKE__WAL_MEMBER || reader->err != 0)
        return CAKE_ECORRUPT;
    if (replica != NULL)
        replay_member(replica, &record);
    return recovery->pass == CAKE__WAL_MEMBER ? restore_member(recovery->groups, &record, origin, row) : 0;
}

static int list_row(recovery_t *recovery, cake__wal_row_t row, bool is_valid)
{
    cake__wal_t *wal = recovery->groups->wal;
    if (!cake__wal_reserve_row(recovery->groups))
        return CAKE_ENOMEM;
    recovery->damaged_row = is_valid ? recovery->damaged_row : row.number;
    if (!is_valid)
        recovery->intact_from = row.number + 1;
    else if (row.number != wal->position.row + 1)
        recovery->intact_from = row.number;
    wal->rows[wal->row_count++] = row;
    wal->position.row = row.number;
    wal->unchecked_bytes += row.bytes;
    recovery->groups->stats.wal_bytes += row.bytes;
    return 0;
}

static int read_row(void *arg, const cake_row_t *row)
{
    recovery_t *recovery = arg;
    cake_slice_t value = row->value;
    if (row->key.len != 8)
        return CAKE_ECORRUPT;
    const uint64_t number = cake__load_be(row->key.data, 8);
    const bool is_valid = cake__group_row_unseal(row->key, &value);
    /* A row with a damaged key leaves a gap where it belongs, and must not disturb the order of the other rows. */
    if (number <= recovery->scanned_row || (!is_valid && recovery->last_row != 0 && number > recovery->last_row))
        return 0;
    if (is_valid) {
        recovery->scanned_row = number;
        recovery->row_sum += number;
    }
    if (is_valid && number > recovery->last_row) /* Version 0.3.0 has continued the log after a downgrade. */
        recovery->last_row = 0;
    int err =
        recovery->pass == CAKE__WAL_MEMBER ? list_row(recovery, (cake__wal_row_t){number, value.len}, is_valid) : 0;
    if (err != 0 || !is_valid)
        return err;
    cake__reader_t reader = cake__reader(value.data, value.len);
    err = read_header(recovery, &reader);
    while (err == 0 && reader.err == 0 && cake__reader_left(&reader) > 0)
        err = read_record(recovery, &reader, number);
    return err == 0 && reader.err != 0 ? CAKE_ECORRUPT : err;
}

/* Reads one row by its key. If is_used is false, the function only finds out whether the row exists. */
static int fetch_row(recovery_t *recovery, uint64_t number, bool is_used)
{
    cake_storage_t *storage = recovery->groups->wal->storage;
    cake_doc_t *doc = NULL;
    uint8_t bytes[8];
    const cake_slice_t key = cake__slice(bytes, sizeof bytes);
    cake__store_be(bytes, number, sizeof bytes);
    int err = storage->ops->get(storage, cake__slice_str(CAKE__WAL), key, &doc);
    if (err == 0 && is_used)
        err = read_row(recovery, &(cake_row_t){.key = key, .value = cake_doc_value(doc)});
    cake_doc_free(doc);
    return err;
}

/* A damaged index ends the scan at the same place after every start. Without this function, the node would also lose
 * the rows that it has written since it noticed the damage. */
static int fetch_tail(recovery_t *recovery)
{
    const uint64_t last = recovery->last_row;
    uint64_t before = last;
    int err = 0;
    while (before > recovery->scanned_row && (err = fetch_row(recovery, before, false)) == 0)
        before--;
    if (err == CAKE_ENOTFOUND)
        err = 0;
    while (err == 0 && before < last)
        err = fetch_row(recovery, ++before, true);
    return err;
}

static int scan_wal(recovery_t *recovery, cake__wal_record_kind_t pass)
{
    cake_storage_t *storage = recovery->groups->wal->storage;
    const uint64_t previous_sum = recovery->row_sum;
    recovery->pass = pass;
    recovery->scanned_row = recovery->row_sum = 0;
    int err = storage->ops->scan(storage, cake__slice_str(CAKE__WAL), &(cake_scan_t){.limit = 0}, read_row, recovery);
    if (err == 0)
        err = fetch_tail(recovery);
    return err == 0 && pass == CAKE__WAL_ENTRIES && recovery->row_sum != previous_sum ? CAKE_ECORRUPT : err;
}

/* ---- Snapshots --------------------------------------------------------------------------------------------------- */

static int restore_snapshot(void *arg, const cake__manifest_t *manifest)
{
    recovery_t *recovery = arg;
    cake_group_t *group;
    int err = cake__group_learn(recovery->groups, manifest->descriptor, &group);
    if (err == 0 && group->member < manifest->origin) /* The member record is lost. */
        err = cake__replica_create(group, (cake__raft_member_t){manifest->origin, CAKE__STORAGE_UNKNOWN});
    if (err != 0) /* The snapshot of another incarnation is garbage. */
        return err == CAKE_ECONFLICT ? 0 : err;
    cake__group_replica_t *replica = group->replica;
    if (replica == NULL || replica->origin != manifest->origin ||
        manifest->snapshot.index <= replica->raft.snapshot.index)
        return 0;
    (void)cake__map_remove_u64(&recovery->files, replica->file.id);
    replica->file = manifest->file;
    cake__raft_init(&replica->raft, replica->raft.host, recovery->groups->alloc, group->member, &manifest->snapshot);
    return cake__map_put_u64(&recovery->files, replica->file.id, group);
}

static int discard_unused_file(void *arg, const cake__snapshot_file_t *file)
{
    recovery_t *recovery = arg;
    cake__snapshot_file_t unused = *file;
    if (cake__map_get_u64(&recovery->files, file->id) == NULL)
        cake__group_discard_file(recovery->groups, &unused);
    return 0;
}

/* ---- The identity of the disk ------------------------------------------------------------------------------------ */

/* A log of version 0.3.0 does not name its last row, so the storage backend has to vouch for its scans. */
static int check_unmarked_log(recovery_t *recovery)
{
    cake_groups_t *groups = recovery->groups;
    cake_storage_t *storage = groups->wal->storage;
    char report[REPORT_BYTES] = "";
    if (recovery->last_row != 0 || storage->ops->check == NULL)
        return 0;
    const int err = storage->ops->check(storage, report, sizeof report);
    if (err != CAKE_ECORRUPT)
        return err;
    cake__log(groups->node->log, CAKE_LOG_ERROR, "the write-ahead log of this node's groups is damaged: %s", report);
    recovery->last_row = recovery->scanned_row + UNKNOWN_ROWS;
    return 0;
}

/* The numbers of lost rows are not used again. Such a row may become readable later, and would then bring back the old
 * storage ID if it were the last one. */
static void check_identity(const recovery_t *recovery)
{
    cake_groups_t *groups = recovery->groups;
    const bool has_lost_tail = groups->wal->position.row < recovery->last_row;
    if (has_lost_tail)
        groups->wal->position.row = recovery->last_row;
    groups->wal->start_row = groups->wal->position.row;
    if (has_lost_tail)
        cake__wal_renew_identity(groups, "has lost its last rows");
    else if (groups->wal->row_count == 0)
        cake__wal_renew_identity(groups, groups->stats.replicas == 0 || recovery->is_founder ? NULL : "is missing");
    else if (recovery->intact_from > groups->wal->identity_row)
        cake__wal_renew_identity(groups, "has missing or damaged rows");
    else if (recovery->is_backup || recovery->place != groups->options.place)
        cake__wal_renew_identity(groups, recovery->is_founder ? NULL : "is a backup or a copy");
}

/* The row in a backup may name moves that the snapshots of that backup lack, so the first write erases it. A damaged
 * row counts as missing, because the other nodes have copies. */
static int read_owners(const recovery_t *recovery)
{
    cake__wal_t *wal = recovery->groups->wal;
    const cake_slice_t name = cake__slice_str(CAKE__OWNERS_ROW);
    cake_doc_t *doc = NULL;
    const int err = wal->storage->ops->get(wal->storage, name, name, &doc);
    cake_slice_t value = cake_doc_value(doc);
    wal->owners.alloc = recovery->groups->alloc;
    const bool is_intact = err == 0 && cake__group_row_unseal(name, &value);
    if (!is_intact && err != CAKE_ENOTFOUND && err != CAKE_ENOMEM)
        cake__log(recovery->groups->node->log, CAKE_LOG_WARN,
                  "cannot read this node's record of the shards: %s; the node learns the shards from the other nodes",
                  cake_strerror(err != 0 ? err : CAKE_ECORRUPT));
    if (is_intact && recovery->lacks_shards && !recovery->is_backup)
        cake__put_bytes(&wal->owners, value.data, value.len);
    else
        wal->are_owners_due = err == 0;
    cake_doc_free(doc);
    return err == CAKE_ENOMEM ? err : wal->owners.err;
}

/* A row that cannot be read counts as missing, because the other voters have copies. The first write erases it. */
static int read_lag(cake_groups_t *groups)
{
    cake__wal_t *wal = groups->wal;
    const cake_slice_t name = cake__slice_str(CAKE__LAG_ROW);
    cake_doc_t *doc = NULL;
    const int err = wal->storage->ops->get(wal->storage, name, name, &doc);
    cake_slice_t value = cake_doc_value(doc);
    if (err == 0 && cake__group_row_unseal(name, &value)) {
        cake__reader_t reader = cake__reader(value.data, value.len);
        wal->lag.reached_ms = cake__get_u64(&reader);
        wal->lag.end_ms = cake__get_u64(&reader);
    } else if (err != CAKE_ENOTFOUND && err != CAKE_ENOMEM) {
        cake__log(groups->node->log, CAKE_LOG_WARN,
                  "cannot read the stored lag of the cluster time: %s; the node learns the lag from the other nodes",
                  cake_strerror(err != 0 ? err : CAKE_ECORRUPT));
        wal->is_lag_due = true;
    }
    cake_doc_free(doc);
    return err == CAKE_ENOMEM ? err : 0;
}

int cake__groups_recover(cake_groups_t *groups)
{
    recovery_t recovery = {.groups = groups};
    cake__map_init(&recovery.files, groups->alloc);
    int err = check_owner(&recovery, groups->wal->storage, CAKE__WAL);
    if (err == 0)
        err = check_owner(&recovery, groups->disk.storage, CAKE__SNAPSHOTS_META);
    groups->has_shards = groups->wal->has_shards_meta = recovery.has_shards;
    if (err == 0)
        err = scan_wal(&recovery, CAKE__WAL_MEMBER);
    if (err == 0)
        err = cake__chunks_visit(&groups->disk,
                                 (cake__chunks_visitor_t){restore_snapshot, discard_unused_file, &recovery});
    if (err == 0)
        err = scan_wal(&recovery, CAKE__WAL_ENTRIES);
    if (err == 0)
        err = check_unmarked_log(&recovery);
    if (err == 0)
        err = read_owners(&recovery);
    if (err == 0)
        err = read_lag(groups);
    if (err == 0)
        check_identity(&recovery);
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        if (err == 0 && group->replica != NULL)
            cake__salvage_prune(group->replica);
    }
    if (err == 0 && recovery.is_founder)
        err = cake__groups_found(groups);
    if (err == 0) /* A damaged row fails every local backup, so it must not wait for the log to grow. */
        (void)cake__wal_purge(groups, recovery.damaged_row);
    if (err == 0)
        cake__splits_resume(groups);
    cake__map_free(&recovery.files);
    return err;
}

/* ---- Reading a row again ----------------------------------------------------------------------------------------- */

static void skip_header(cake__reader_t *reader)
{
    (void)cake__get_bytes(reader, 1 + 2 + 8 + 8);
    (void)cake__get_varint(reader);
    (void)cake__get_varint(reader);
    (void)cake__get_u8(reader);
    while (cake__get_u16(reader) != 0)
        (void)cake__wal_position_decode(reader);
}

void cake__wal_visit_entries(cake_groups_t *groups, uint64_t row, cake_slice_t value, cake__wal_entry_fn fn, void *arg)
{
    cake__reader_t reader = cake__reader(value.data, value.len);
    for (skip_header(&reader); reader.err == 0 && cake__reader_left(&reader) > 0;) {
        const uint8_t kind = cake__get_u8(&reader);
        const cake_group_t *group = cake__map_get_u64(&groups->by_id, cake__get_u64(&reader));
        const cake__raft_id_t origin = cake__get_varint(&reader);
        if (kind == CAKE__WAL_MEMBER)
            (void)decode_member(&reader, origin);
        if (kind != CAKE__WAL_ENTRIES)
            continue;
        uint64_t index = cake__get_varint(&reader);
        (void)cake__get_varint(&reader);
        for (uint64_t left = cake__get_varint(&reader); left > 0 && reader.err == 0; left--) {
            cake__raft_entry_t entry;
            cake__raft_entry_decode(&reader, &entry);
            entry.row = row;
            if (reader.err == 0 && group != NULL && group->replica != NULL && group->replica->origin == origin)
                fn(group->replica, ++index, &entry, arg);
        }
    }
}

/* ---- Looking into a backup --------------------------------------------------------------------------------------- */

typedef struct {
    cake__stored_record_fn fn;
    void *arg;
} record_visit_t;

static int visit_row(void *arg, const cake_row_t *row)
{
    const record_visit_t *visit = arg;
    cake_slice_t value = row->value;
    int err = 0;
    if (!cake__group_row_unseal(row->key, &value))
        return 0;
    cake__reader_t reader = cake__reader(value.data, value.len);
    for (skip_header(&reader); err == 0 && reader.err == 0 && cake__reader_left(&reader) > 0;) {
        cake__stored_record_t record = {.kind = cake__get_u8(&reader)};
        record.group_id = cake__get_u64(&reader);
        record.origin = cake__get_varint(&reader);
        if (record.kind == CAKE__WAL_ENTRIES)
            (void)replay_entries(NULL, &reader, 0);
        else if (record.kind != CAKE__WAL_DELETION)
            record.descriptor = decode_member(&reader, record.origin).descriptor;
        err = reader.err != 0 ? 0 : visit->fn(visit->arg, &record);
    }
    return reader.err != 0 ? CAKE_ECORRUPT : err;
}

int cake__wal_visit_stored(cake_storage_t *wal, cake__stored_record_fn fn, void *arg)
{
    return wal->ops->scan(wal, cake__slice_str(CAKE__WAL), &(cake_scan_t){.limit = 0}, visit_row,
                          &(record_visit_t){fn, arg});
}

typedef struct {
    cake_slice_t name;
    uint64_t id; /* The latest member record with the name has this group ID and origin. */
    cake__raft_id_t origin;
    bool has_entries;
    cake__stored_group_t *found;
} group_search_t;

static bool has_name(cake_slice_t descriptor, cake_slice_t name)
{
    cake__group_descriptor_t decoded;
    return cake__group_descriptor_decode(descriptor, &decoded) && cake__slice_equal(decoded.name, name);
}

static int search_record(void *arg, const cake__stored_record_t *record)
{
    group_search_t *search = arg;
    const bool is_same_replica = record->group_id == search->id && record->origin == search->origin;
    if (record->kind == CAKE__WAL_ENTRIES) {
        search->has_entries |= is_same_replica && record->origin != 0;
    } else if (record->kind == CAKE__WAL_DELETION) {
        search->id = record->group_id == search->id ? 0 : search->id;
    } else if (has_name(record->descriptor, search->name)) {
        search->has_entries &= is_same_replica;
        search->id = record->group_id;
        search->origin = record->origin;
    }
    return 0;
}

static int search_manifest(void *arg, const cake__manifest_t *manifest)
{
    const group_search_t *search = arg;
    if (has_name(manifest->descriptor, search->name) && (search->id == 0 || search->origin == manifest->origin))
        search->found->is_known = search->found->has_data = true;
    return 0;
}

/* Compaction can leave entries before the member record, so the log is read twice. */
int cake__groups_find_stored(cake_storage_t *wal, cake_storage_t *snapshots, const char *name,
                             cake__stored_group_t *out)
{
    recovery_t owners = {.groups = NULL};
    group_search_t search = {.name = cake__slice_str(name), .found = out};
    int err = check_owner(&owners, wal, CAKE__WAL);
    if (err == 0)
        err = check_owner(&owners, snapshots, CAKE__SNAPSHOTS_META);
    for (unsigned pass = 0; pass < 2 && err == 0; pass++)
        err = cake__wal_visit_stored(wal, search_record, &search);
    *out = (cake__stored_group_t){.is_known = search.id != 0, .has_data = search.id != 0 && search.has_entries};
    out->lacks_shards = owners.lacks_shards;
    return err != 0 ? err
                    : cake__chunks_visit(&(cake__snapshot_disk_t){.storage = snapshots},
                                         (cake__chunks_visitor_t){search_manifest, NULL, &search});
}

static int track_replica(void *replicas, const cake__stored_record_t *record)
{
    if (record->kind == CAKE__WAL_MEMBER && record->origin != 0)
        return cake__map_put_u64(replicas, record->group_id, replicas);
    if (record->kind != CAKE__WAL_ENTRIES)
        (void)cake__map_remove_u64(replicas, record->group_id);
    return 0;
}

static int stop_at_manifest(void *arg, const cake__manifest_t *manifest)
{
    return CAKE_ECANCELED;
}

bool cake__groups_may_be_stored(cake_storage_t *wal, cake_storage_t *snapshots)
{
    cake__map_t replicas;
    cake__map_init(&replicas, &cake__libc_alloc);
    const bool is_in_log = cake__wal_visit_stored(wal, track_replica, &replicas) != 0 || replicas.count > 0;
    cake__map_free(&replicas);
    return is_in_log || cake__chunks_visit(&(cake__snapshot_disk_t){.storage = snapshots},
                                           (cake__chunks_visitor_t){stop_at_manifest, NULL, NULL}) != 0;
}
