/* remote_wire.c encodes and decodes the requests and replies of the methods in remote.h. */
#include "group/remote/remote.h"

#define WHY_MAX 1000u

static void put_text(cake__buf_t *out, const char *text)
{
    cake__put_string(out, cake__slice(text, strlen(text) + 1));
}

static const char *get_text(cake__reader_t *reader, size_t max_len)
{
    const cake_slice_t bytes = cake__get_string(reader, max_len + 1);
    const char *text = bytes.data;
    if (reader->err == 0 && bytes.len > 0 && text[bytes.len - 1] == 0 &&
        (bytes.len == 1 || cake__is_name(cake__slice(text, bytes.len - 1), max_len)))
        return text;
    reader->err = CAKE_EPARSE;
    return "";
}

static cake__reader_t get_record(cake__reader_t *reader)
{
    const cake_slice_t bytes = cake__get_string(reader, cake__reader_left(reader));
    return cake__reader(bytes.data, bytes.len);
}

/* ---- Inspections ------------------------------------------------------------------------------------------------- */

/* A record of metrics has one varint for each of these members. */
static const size_t stats_offsets[] = {
    offsetof(cake_groups_stats_t, replicas),           offsetof(cake_groups_stats_t, leaders),
    offsetof(cake_groups_stats_t, leaderless),         offsetof(cake_groups_stats_t, unhealthy),
    offsetof(cake_groups_stats_t, wal_bytes),          offsetof(cake_groups_stats_t, wal_writes),
    offsetof(cake_groups_stats_t, wal_failures),       offsetof(cake_groups_stats_t, messages_sent),
    offsetof(cake_groups_stats_t, elections_won),      offsetof(cake_groups_stats_t, snapshots_taken),
    offsetof(cake_groups_stats_t, snapshots_received),
};

static uint64_t *stats_member(cake_groups_stats_t *stats, size_t position)
{
    return (void *)((char *)stats + stats_offsets[position]);
}

void cake__groups_inspection_encode(const char *prefix, cake__buf_t *out)
{
    put_text(out, prefix != NULL ? prefix : "");
    cake__put_u8(out, prefix != NULL);
}

bool cake__groups_inspection_decode(cake_slice_t bytes, const char **prefix)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    *prefix = get_text(&reader, CAKE_GROUP_NAME_MAX);
    if (cake__get_u8(&reader) == 0)
        *prefix = NULL;
    return reader.err == 0;
}

cake__inspection_cause_t cake__groups_inspection_cause(cake_slice_t bytes)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    (void)get_text(&reader, CAKE_GROUP_NAME_MAX);
    (void)cake__get_u8(&reader);
    return (cake__inspection_cause_t)cake__get_u8(&reader);
}

static void encode_state(const cake_group_state_t *state, cake__buf_t *out)
{
    put_text(out, state->name);
    put_text(out, state->kind);
    put_text(out, state->why);
    cake__put_u32(out, (uint32_t)state->err);
    cake__put_u16(out, state->leader);
    cake__put_varint(out, state->incarnation);
    cake__put_varint(out, state->term);
    cake__put_varint(out, state->last_term);
    cake__put_varint(out, state->last_index);
    cake__put_varint(out, state->commit_index);
    cake__put_varint(out, state->applied_index);
    cake__put_varint(out, state->snapshot_index);
    cake__put_u8(out, state->lacks_voters);
    cake__put_u8(out, state->is_settling);
    cake__put_u8(out, (uint8_t)state->member_count);
    for (size_t i = 0; i < state->member_count; i++) {
        cake__put_u16(out, state->members[i].node_id);
        cake__put_u8(out, state->members[i].is_voter);
        cake__put_u8(out, state->members[i].is_reachable);
        cake__put_varint(out, state->members[i].lag);
    }
    cake__put_u64(out, state->id);
    cake__put_varint(out, state->stored_bytes);
    cake__put_u8(out, state->is_split);
    cake__put_u8(out, state->is_lost);
    cake__put_u8(out, state->lacks_majority);
    cake__put_varint(out, state->version);
}

static bool decode_state(cake__reader_t record, cake_group_state_t *state)
{
    state->name = get_text(&record, CAKE_GROUP_NAME_MAX);
    state->kind = get_text(&record, CAKE_GROUP_NAME_MAX);
    state->why = get_text(&record, WHY_MAX);
    state->err = (int32_t)cake__get_u32(&record);
    state->leader = cake__get_u16(&record);
    state->incarnation = cake__get_varint(&record);
    state->term = cake__get_varint(&record);
    state->last_term = cake__get_varint(&record);
    state->last_index = cake__get_varint(&record);
    state->commit_index = cake__get_varint(&record);
    state->applied_index = cake__get_varint(&record);
    state->snapshot_index = cake__get_varint(&record);
    state->lacks_voters = cake__get_u8(&record) != 0;
    state->is_settling = cake__get_u8(&record) != 0;
    state->member_count = cake__get_u8(&record);
    if (state->member_count > CAKE_COUNT_OF(state->members))
        return false;
    for (size_t i = 0; i < state->member_count; i++) {
        state->members[i].node_id = cake__get_u16(&record);
        state->members[i].is_voter = cake__get_u8(&record) != 0;
        state->members[i].is_reachable = cake__get_u8(&record) != 0;
        state->members[i].lag = cake__get_varint(&record);
    }
    if (cake__reader_left(&record) > 0) {
        state->id = cake__get_u64(&record);
        state->stored_bytes = cake__get_varint(&record);
        state->is_split = cake__get_u8(&record) != 0;
        state->is_lost = cake__get_u8(&record) != 0;
        state->lacks_majority = cake__get_u8(&record) != 0;
        state->version = cake__get_varint(&record);
    }
    return record.err == 0;
}

static void put_record(cake__buf_t *scratch, cake__buf_t *out)
{
    cake__put_string(out, cake__buf_slice(scratch));
    if (scratch->err != 0)
        out->err = scratch->err;
    cake__buf_clear(scratch);
}

void cake__groups_metrics_encode(const cake_groups_report_t *report, const cake__inventory_progress_t *progress,
                                 cake__buf_t *scratch, cake__buf_t *out)
{
    cake_groups_stats_t stats = *report->stats;
    cake__put_u8(scratch, report->is_draining);
    for (size_t i = 0; i < CAKE_COUNT_OF(stats_offsets); i++)
        cake__put_varint(scratch, *stats_member(&stats, i));
    cake__put_varint(scratch, stats.divergences);
    cake__put_varint(scratch, stats.lost);
    cake__put_u64(scratch, progress->history);
    cake__put_varint(scratch, progress->live_count);
    cake__put_u16(scratch, progress->missing);
    cake__put_u8(scratch, progress->has_groups);
    put_record(scratch, out);
}

void cake__groups_report_encode(const cake_groups_report_t *report, cake__buf_t *scratch, cake__buf_t *out)
{
    if (report->replica == NULL) {
        cake__groups_metrics_encode(report, &(cake__inventory_progress_t){.history = 0}, scratch, out);
        return;
    }
    encode_state(report->replica, scratch);
    put_record(scratch, out);
}

typedef struct {
    bool is_draining;
    cake_groups_stats_t stats;
    cake__inventory_progress_t progress;
} metrics_record_t;

static bool decode_metrics(cake__reader_t record, metrics_record_t *out)
{
    *out = (metrics_record_t){.is_draining = cake__get_u8(&record) != 0, .stats = CAKE_GROUPS_STATS_INIT};
    for (size_t i = 0; i < CAKE_COUNT_OF(stats_offsets); i++)
        *stats_member(&out->stats, i) = cake__get_varint(&record);
    if (cake__reader_left(&record) > 0) {
        out->stats.divergences = cake__get_varint(&record);
        out->stats.lost = cake__get_varint(&record);
        out->progress.history = cake__get_u64(&record);
        out->progress.live_count = cake__get_varint(&record);
        out->progress.missing = cake__get_u16(&record);
        out->progress.has_groups = cake__get_u8(&record) != 0;
    }
    return record.err == 0;
}

cake__inventory_progress_t cake__groups_progress_decode(cake_slice_t bytes)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    metrics_record_t metrics;
    (void)decode_metrics(get_record(&reader), &metrics);
    return metrics.progress;
}

int cake__groups_reports_decode(uint16_t node_id, cake_slice_t bytes, cake_groups_report_fn fn, void *arg)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    metrics_record_t metrics;
    if (!decode_metrics(get_record(&reader), &metrics))
        return CAKE_EPARSE;
    while (cake__reader_left(&reader) > 0) {
        cake_group_state_t state = {0};
        if (!decode_state(get_record(&reader), &state))
            return CAKE_EPARSE;
        fn(&(cake_groups_report_t){.node_id = node_id, .replica = &state}, arg);
    }
    fn(&(cake_groups_report_t){.node_id = node_id, .stats = &metrics.stats, .is_draining = metrics.is_draining}, arg);
    return 0;
}

/* ---- Operations -------------------------------------------------------------------------------------------------- */

/* An operator cannot know the working directory of another process, so a relative path is probably a mistake. */
static bool is_valid_dir(const char *dir)
{
    return cake__is_name(cake_slice_str(dir), CAKE__GROUPS_DIR_MAX) && dir[0] == '/';
}

const char *cake__groups_operation_check(const cake_groups_operation_t *operation)
{
    switch (operation->action) {
    case CAKE_GROUPS_TRANSFER:
    case CAKE_GROUPS_RESCUE:
    case CAKE_GROUPS_DELETE:
    case CAKE_GROUPS_SNAPSHOT:
    case CAKE_GROUPS_KEEP:
        if (operation->action == CAKE_GROUPS_KEEP && operation->group_id == 0)
            return "the ID of the group to keep is missing; datacake groups shows the IDs of a split group";
        if (!cake__is_name(cake_slice_str(operation->group), CAKE_GROUP_NAME_MAX))
            return "the name of a group must be 1 to 127 bytes of UTF-8 without control characters";
        return NULL;
    case CAKE_GROUPS_DRAIN:
    case CAKE_GROUPS_UNDRAIN:
    case CAKE_GROUPS_BACKUP:
        if (operation->node_id == 0)
            return "the node ID must be a number from 1 to 65535";
        if (operation->action == CAKE_GROUPS_BACKUP && !is_valid_dir(operation->dir))
            return "the directory must be an absolute path of at most 900 bytes, without control characters";
        return NULL;
    }
    return "the action is unknown";
}

/* Members that the action does not use are not checked, so they are not sent either. */
void cake__groups_operation_encode(const cake_groups_operation_t *operation, cake__buf_t *out)
{
    cake__put_u8(out, (uint8_t)operation->action);
    cake__put_u16(out, operation->node_id);
    put_text(out, cake__groups_acts_on_node(operation->action) ? "" : operation->group);
    put_text(out, operation->action == CAKE_GROUPS_BACKUP ? operation->dir : "");
    if (operation->action == CAKE_GROUPS_KEEP)
        cake__put_u64(out, operation->group_id);
}

void cake__groups_deletion_restrict(cake__buf_t *encoded)
{
    cake__put_u8(encoded, 1);
}

bool cake__groups_operation_decode(cake_slice_t bytes, cake_groups_operation_t *operation, bool *is_restricted)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    *operation = (cake_groups_operation_t){.size = sizeof *operation};
    operation->action = (cake_groups_action_t)cake__get_u8(&reader);
    operation->node_id = cake__get_u16(&reader);
    operation->group = get_text(&reader, CAKE_GROUP_NAME_MAX);
    operation->dir = get_text(&reader, CAKE__GROUPS_DIR_MAX);
    if (operation->action == CAKE_GROUPS_KEEP)
        operation->group_id = cake__get_u64(&reader);
    *is_restricted =
        operation->action == CAKE_GROUPS_DELETE && cake__reader_left(&reader) > 0 && cake__get_u8(&reader) != 0;
    return reader.err == 0 && cake__groups_operation_check(operation) == NULL;
}

int cake__groups_result_decode(cake_slice_t bytes, int *result)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    *result = (int32_t)cake__get_u32(&reader);
    return reader.err != 0 || *result > 0 ? CAKE_EPARSE : 0;
}
