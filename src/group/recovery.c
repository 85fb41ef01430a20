/* recovery.c rebuilds the replicas at startup, in three passes:
 *
 *   1. The member records of the write-ahead log say which replicas exist.
 *   2. The manifests give each replica its latest snapshot.
 *   3. The entries of the write-ahead log continue those snapshots.
 *
 * Damaged rows are skipped. The remaining data cannot vote, but it can still serve for a rescue. */
#include "group/replica.h"

typedef struct {
    cake_groups_t *groups;
    cake__wal_record_kind_t pass; /* The current scan applies the records of this kind. */
    const char *marker;           /* The storage backend that is being checked may have this meta. */
    bool is_backup;
    uint64_t place;
    uint64_t intact_from; /* All rows from this one to the current one are present and valid. */
    cake__map_t files;    /* This map holds the IDs of the snapshot files that are in use. */
} recovery_t;

static int check_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    recovery_t *recovery = arg;
    if (!cake__slice_equal(name, cake__slice_str(CAKE_JOINED_META)))
        return cake__slice_equal(name, cake__slice_str(recovery->marker)) ? 0 : CAKE_ECONFLICT;
    recovery->is_backup |= cake__slice_equal(value, cake__slice_str(CAKE_JOINED_IN_COPY));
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
    if (err == CAKE_ECONFLICT && (err = cake__group_discard(group)) == 0) /* The deletion is in a damaged row. */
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
    group->is_member_dirty = false;
    return 0;
}

/* The entries before the recorded snapshot may have been erased, so a replica without that snapshot has lost data. */
static void replay_member(cake__group_replica_t *replica, const member_record_t *record)
{
    cake__raft_replay_hard_state(&replica->raft, record->hard);
    if (record->snapshot_index > replica->raft.snapshot.index)
        cake__replica_mark_damaged(replica);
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
            err = cake__raft_replay_entry(&replica->raft, ++index, previous_term, &entry);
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

static int scan_wal(recovery_t *recovery, cake__wal_record_kind_t pass)
{
    cake_storage_t *storage = recovery->groups->wal->storage;
    recovery->pass = pass;
    return storage->ops->scan(storage, cake__slice_str(CAKE__WAL), &(cake_scan_t){.limit = 0}, read_row, recovery);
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

static void check_identity(const recovery_t *recovery)
{
    cake_groups_t *groups = recovery->groups;
    groups->wal->start_row = groups->wal->position.row;
    if (groups->wal->row_count == 0)
        cake__wal_renew_identity(groups, groups->stats.replicas == 0 ? NULL : "is missing");
    else if (recovery->intact_from > groups->wal->identity_row)
        cake__wal_renew_identity(groups, "has missing or damaged rows");
    else if (recovery->is_backup || recovery->place != groups->options.place)
        cake__wal_renew_identity(groups, "is a backup or a copy");
}

int cake__groups_recover(cake_groups_t *groups)
{
    recovery_t recovery = {.groups = groups};
    cake__map_init(&recovery.files, groups->alloc);
    int err = check_owner(&recovery, groups->wal->storage, CAKE__WAL);
    if (err == 0)
        err = check_owner(&recovery, groups->disk.storage, CAKE__SNAPSHOTS_META);
    if (err == 0)
        err = scan_wal(&recovery, CAKE__WAL_MEMBER);
    if (err == 0)
        err = cake__chunks_visit(&groups->disk,
                                 (cake__chunks_visitor_t){restore_snapshot, discard_unused_file, &recovery});
    if (err == 0)
        err = scan_wal(&recovery, CAKE__WAL_ENTRIES);
    if (err == 0)
        check_identity(&recovery);
    cake__map_free(&recovery.files);
    return err;
}
