/* remote.c implements both sides of the methods in remote.h. The calling node does not need open groups. */
#include "group/remote.h"

#define INSPECT_TIMEOUT_MS  2000u
#define TRANSFER_TIMEOUT_MS 12000u /* This exceeds the default timeout of a group, whose error says more. */
#define WHY_MAX             1000u

/* ---- Formats ----------------------------------------------------------------------------------------------------- */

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

static void put_text(cake__buf_t *out, const char *text)
{
    cake__put_string(out, cake__slice(text, strlen(text) + 1));
}

static bool is_text(cake_slice_t text, size_t max_len)
{
    return text.len == 0 || cake__is_name(text, max_len);
}

static const char *get_text(cake__reader_t *reader, size_t max_len)
{
    const cake_slice_t bytes = cake__get_string(reader, max_len + 1);
    const char *text = bytes.data;
    if (reader->err == 0 && bytes.len > 0 && text[bytes.len - 1] == 0 && is_text(cake__slice_str(text), max_len))
        return text;
    reader->err = CAKE_EPARSE;
    return "";
}

static cake__reader_t get_record(cake__reader_t *reader)
{
    const cake_slice_t bytes = cake__get_string(reader, cake__reader_left(reader));
    return cake__reader(bytes.data, bytes.len);
}

static void encode_state(const cake_group_state_t *state, cake__buf_t *out)
{
    put_text(out, state->name);
    put_text(out, state->kind);
    put_text(out, state->why);
    cake__put_u32(out, (uint32_t)state->err);
    cake__put_u16(out, state->leader);
    cake__put_varint(out, state->term);
    cake__put_varint(out, state->last_term);
    cake__put_varint(out, state->last_index);
    cake__put_varint(out, state->commit_index);
    cake__put_varint(out, state->applied_index);
    cake__put_varint(out, state->snapshot_index);
    cake__put_u8(out, (uint8_t)state->member_count);
    for (size_t i = 0; i < state->member_count; i++) {
        cake__put_u16(out, state->members[i].node_id);
        cake__put_u8(out, state->members[i].is_voter);
        cake__put_u8(out, state->members[i].is_reachable);
        cake__put_varint(out, state->members[i].lag);
    }
}

static bool decode_state(cake__reader_t record, cake_group_state_t *state)
{
    state->name = get_text(&record, CAKE_GROUP_NAME_MAX);
    state->kind = get_text(&record, CAKE_GROUP_NAME_MAX);
    state->why = get_text(&record, WHY_MAX);
    state->err = (int32_t)cake__get_u32(&record);
    state->leader = cake__get_u16(&record);
    state->term = cake__get_varint(&record);
    state->last_term = cake__get_varint(&record);
    state->last_index = cake__get_varint(&record);
    state->commit_index = cake__get_varint(&record);
    state->applied_index = cake__get_varint(&record);
    state->snapshot_index = cake__get_varint(&record);
    state->member_count = cake__get_u8(&record);
    if (state->member_count > CAKE_COUNT_OF(state->members))
        return false;
    for (size_t i = 0; i < state->member_count; i++) {
        state->members[i].node_id = cake__get_u16(&record);
        state->members[i].is_voter = cake__get_u8(&record) != 0;
        state->members[i].is_reachable = cake__get_u8(&record) != 0;
        state->members[i].lag = cake__get_varint(&record);
    }
    return record.err == 0;
}

/* ---- The node that has the replicas ------------------------------------------------------------------------------ */

typedef struct {
    const char *prefix;
    cake__buf_t record;
    cake__buf_t reply;
} report_writer_t;

static void finish_record(report_writer_t *writer)
{
    cake__put_string(&writer->reply, cake__buf_slice(&writer->record));
    if (writer->record.err != 0)
        writer->reply.err = writer->record.err;
    cake__buf_clear(&writer->record);
}

static void write_replica(const cake_group_state_t *state, void *arg)
{
    report_writer_t *writer = arg;
    if (strncmp(state->name, writer->prefix, strlen(writer->prefix)) != 0)
        return;
    encode_state(state, &writer->record);
    finish_record(writer);
}

static int write_report(cake_groups_t *groups, report_writer_t *writer)
{
    cake_groups_stats_t stats = CAKE_GROUPS_STATS_INIT;
    int err = cake_groups_stats(groups, &stats);
    if (err != 0)
        return err;
    for (size_t i = 0; i < CAKE_COUNT_OF(stats_offsets); i++)
        cake__put_varint(&writer->record, *stats_member(&stats, i));
    finish_record(writer);
    err = cake_groups_list(groups, write_replica, writer);
    return err != 0 ? err : writer->reply.err;
}

void cake__groups_serve_inspect(cake_rpc_call_t *call, void *arg)
{
    cake_groups_t *groups = arg;
    cake__reader_t request = cake__reader(cake_rpc_body(call).data, cake_rpc_body(call).len);
    report_writer_t writer = {
        .prefix = get_text(&request, CAKE_GROUP_NAME_MAX), .record.alloc = groups->alloc, .reply.alloc = groups->alloc};
    const int err = request.err != 0 ? CAKE_EPARSE : write_report(groups, &writer);
    (void)(err != 0 ? cake_rpc_fail(call, err, NULL) : cake_rpc_reply(call, writer.reply.data, writer.reply.len));
    cake__buf_free(&writer.record);
    cake__buf_free(&writer.reply);
}

/* The groups outlive this handler, because they close only after their service has answered all calls. */
void cake__groups_serve_transfer(cake_rpc_call_t *call, void *arg)
{
    cake__reader_t request = cake__reader(cake_rpc_body(call).data, cake_rpc_body(call).len);
    const char *name = get_text(&request, CAKE_GROUP_NAME_MAX);
    const uint16_t leader = cake__get_u16(&request);
    cake_group_t *group = NULL;
    int err = request.err != 0 ? CAKE_EPARSE : cake_group_open(arg, name, NULL, NULL, &group);
    if (err == 0)
        err = cake_group_transfer(group, leader);
    (void)(err != 0 ? cake_rpc_fail(call, err, NULL) : cake_rpc_reply(call, NULL, 0));
}

/* ---- Calling another node ---------------------------------------------------------------------------------------- */

typedef struct {
    cake_node_t *node;
    uint16_t target;
    const char *path;
    cake_slice_t request;
    uint64_t timeout_ms;
    cake_gate_t gate;
    cake_reply_t *reply;
    int err; /* If this is not 0, the call has not started. */
} remote_call_t;

static void on_replied(cake_reply_t *reply, void *arg)
{
    remote_call_t *call = arg;
    call->reply = reply;
    call->node->env->ops->gate_open(call->node->env, &call->gate);
}

/* This function runs on the event loop thread, where a stopping node cannot close the channel concurrently. It returns
 * CAKE_EUNAVAILABLE if the target has not opened its groups. */
static int send_call(void *arg)
{
    remote_call_t *call = arg;
    const cake_call_options_t options = {.size = sizeof options, .timeout_ms = call->timeout_ms};
    cake_channel_t *channel;
    char kinds[1];
    size_t len = sizeof kinds;
    if (cake_node_published(call->node, call->target, CAKE__GROUPS, kinds, &len) == CAKE_ENOTFOUND)
        return CAKE_EUNAVAILABLE;
    const int err = cake_node_channel(call->node, call->target, &channel);
    if (err != 0)
        return err;
    return cake_channel_call_async(channel, call->path, &call->request, 1, &options, on_replied, call, NULL);
}

static void start_call(remote_call_t *call)
{
    call->node->env->ops->gate_init(call->node->env, &call->gate);
    call->err = cake__node_call(call->node, send_call, call);
}

/* The caller frees call->reply. */
static int await_call(remote_call_t *call)
{
    cake_env_t *env = call->node->env;
    if (call->err == 0)
        env->ops->gate_wait(env, &call->gate);
    env->ops->gate_destroy(env, &call->gate);
    return call->err != 0 ? call->err : cake_reply_err(call->reply);
}

/* ---- Inspecting -------------------------------------------------------------------------------------------------- */

/* Reports the replicas and then the node, so that the node's report can say whether the reply was malformed. */
static int read_report(uint16_t node_id, cake_slice_t body, cake_groups_report_fn fn, void *arg)
{
    cake__reader_t reader = cake__reader(body.data, body.len), record = get_record(&reader);
    cake_groups_stats_t stats = CAKE_GROUPS_STATS_INIT;
    for (size_t i = 0; i < CAKE_COUNT_OF(stats_offsets); i++)
        *stats_member(&stats, i) = cake__get_varint(&record);
    if (record.err != 0)
        return CAKE_EPARSE;
    while (cake__reader_left(&reader) > 0) {
        cake_group_state_t state = {0};
        if (!decode_state(get_record(&reader), &state))
            return CAKE_EPARSE;
        fn(&(cake_groups_report_t){.node_id = node_id, .replica = &state}, arg);
    }
    fn(&(cake_groups_report_t){.node_id = node_id, .stats = &stats}, arg);
    return 0;
}

static void finish_inspection(remote_call_t *call, cake_groups_report_fn fn, void *arg)
{
    int err = await_call(call);
    if (err == 0)
        err = read_report(call->target, cake_reply_body(call->reply), fn, arg);
    if (err != 0 && err != CAKE_EUNAVAILABLE)
        fn(&(cake_groups_report_t){.node_id = call->target, .err = err}, arg);
    cake_reply_free(call->reply);
}

/* All calls start before the first wait, so the timeouts of silent nodes run concurrently. */
static int inspect_members(cake_node_t *node, const char *prefix, cake_groups_report_fn fn, void *arg)
{
    cake__buf_t request = {.alloc = &node->env->alloc};
    cake_member_t *members;
    size_t count, started = 0;
    int err = node->env->ops->on_loop(node->env) ? CAKE_EDEADLK : cake_node_members(node, &members, &count);
    if (err != 0)
        return err;
    remote_call_t *calls = cake__calloc(&node->env->alloc, count, sizeof *calls);
    put_text(&request, prefix);
    err = calls == NULL ? CAKE_ENOMEM : request.err;
    for (size_t i = 0; err == 0 && i < count; i++) {
        if (members[i].status == CAKE_DEAD || members[i].status == CAKE_LEFT)
            continue;
        calls[started] = (remote_call_t){.node = node,
                                         .target = members[i].node_id,
                                         .path = "/" CAKE__GROUPS "/inspect",
                                         .request = cake__buf_slice(&request),
                                         .timeout_ms = INSPECT_TIMEOUT_MS};
        start_call(&calls[started++]);
    }
    for (size_t i = 0; i < started; i++)
        finish_inspection(&calls[i], fn, arg);
    cake__free(&node->env->alloc, calls);
    cake__buf_free(&request);
    cake_members_free(members);
    return err;
}

int cake_groups_inspect(cake_node_t *node, const char *prefix, cake_groups_report_fn fn, void *arg)
{
    if (prefix == NULL)
        prefix = "";
    int err =
        fn == NULL || !is_text(cake__slice_str(prefix), CAKE_GROUP_NAME_MAX) ? CAKE_EINVAL : cake__node_hold(node);
    if (err != 0)
        return err;
    err = inspect_members(node, prefix, fn, arg);
    cake__node_release(node);
    return err;
}

/* ---- Transferring ------------------------------------------------------------------------------------------------ */

typedef struct {
    const char *name;
    uint16_t host; /* This node has a replica, and knows the leader if any replica does. It is 0 if none was found. */
    bool is_incomplete;
} host_search_t;

static void consider_host(const cake_groups_report_t *report, void *arg)
{
    host_search_t *search = arg;
    const cake_group_state_t *replica = report->replica;
    search->is_incomplete |= report->err != 0;
    if (replica != NULL && strcmp(replica->name, search->name) == 0 && (search->host == 0 || replica->leader != 0))
        search->host = report->node_id;
}

static int request_transfer(cake_node_t *node, const char *name, uint16_t leader)
{
    cake__buf_t request = {.alloc = &node->env->alloc};
    host_search_t search = {.name = name};
    int err = inspect_members(node, name, consider_host, &search);
    if (err != 0)
        return err;
    if (search.host == 0)
        return search.is_incomplete ? CAKE_ENOTENOUGHNODES : CAKE_ENOTFOUND;
    put_text(&request, name);
    cake__put_u16(&request, leader);
    remote_call_t call = {.node = node,
                          .target = search.host,
                          .path = "/" CAKE__GROUPS "/transfer",
                          .request = cake__buf_slice(&request),
                          .timeout_ms = TRANSFER_TIMEOUT_MS};
    if ((err = request.err) == 0) {
        start_call(&call);
        err = await_call(&call);
    }
    cake_reply_free(call.reply);
    cake__buf_free(&request);
    return err;
}

int cake_groups_request_transfer(cake_node_t *node, const char *name, uint16_t node_id)
{
    int err = cake__is_name(cake_slice_str(name), CAKE_GROUP_NAME_MAX) ? cake__node_hold(node) : CAKE_EINVAL;
    if (err != 0)
        return err;
    err = request_transfer(node, name, node_id);
    cake__node_release(node);
    return err;
}
