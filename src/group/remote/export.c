/* export.c has both ends of the method that export.h describes. */
#include "group/remote/export.h"

#include "group/remote/remote.h"
#include "group/replica.h"

#define SERVING_MS   5000u
#define HOLD_MS      15000u
#define STEP_CALL_MS 2000u
#define RESTARTS_MAX 4u /* A newer snapshot can replace the file during a transfer. */

/* ---- The leader -------------------------------------------------------------------------------------------------- */

typedef struct {
    cake__group_job_t job;
    cake_rpc_call_t *call;
    cake__export_request_t request;
    cake__buf_t reply;
} export_job_t;

static void reply_with_error(cake_rpc_call_t *call, int err)
{
    uint8_t code[4];
    cake__store_le(code, (uint32_t)err, sizeof code);
    (void)cake_rpc_reply(call, code, sizeof code);
}

/* This function runs on the snapshot lane, which erases a replaced file only after this job. */
static void read_chunk(void *arg)
{
    export_job_t *export = arg;
    cake_doc_t *doc;
    cake_slice_t bytes;
    export->job.err =
        cake__chunks_read(&export->job.groups->disk, export->request.file_id, export->request.chunk, &doc, &bytes);
    if (export->job.err == 0)
        cake__put_string(&export->reply, bytes);
    cake_doc_free(doc);
}

static void send_chunk(void *arg)
{
    export_job_t *export = arg;
    if (export->job.err != 0 || export->reply.err != 0)
        reply_with_error(export->call, export->job.err != 0 ? export->job.err : export->reply.err);
    else
        (void)cake_rpc_reply(export->call, export->reply.data, export->reply.len);
    cake__buf_free(&export->reply);
}

static int start_chunk(cake__group_replica_t *replica, cake__export_request_t request, cake_rpc_call_t *call)
{
    const cake_group_t *group = replica->group;
    export_job_t *export = cake__malloc(group->groups->alloc, sizeof *export);
    if (export == NULL)
        return CAKE_ENOMEM;
    request.file_id = replica->file.id;
    if (replica->speculation != NULL) /* A new snapshot would end the transfer. */
        replica->speculation->checksums.serving_ns = cake__groups_after_ms(group->groups, SERVING_MS);
    *export = (export_job_t){.job = {.replica = replica, .finish = send_chunk},
                             .call = call,
                             .request = request,
                             .reply.alloc = group->groups->alloc};
    cake__put_u32(&export->reply, 0);
    cake__put_string(&export->reply, cake__slice(group->descriptor, group->descriptor_len));
    cake__raft_snapshot_encode(&replica->raft.snapshot, &export->reply);
    cake__put_u64(&export->reply, request.file_id);
    cake__replica_submit(&export->job, read_chunk);
    return 0;
}

/* Committing the empty entry also proves that no other node has taken the lead. */
static int prepare_snapshot(cake__group_replica_t *replica, const cake__export_request_t *request)
{
    if (!cake__replica_is_active(replica) || !cake__replica_leads(replica) || replica->raft.hard.term != request->term)
        return CAKE_ENOTENOUGHNODES;
    if (replica->raft.snapshot.index >= request->min_index)
        return 0;
    if (replica->failure != 0 || replica->snapshot_ns != 0)
        return CAKE_EIO;
    if (replica->raft.log.last + 1 == request->min_index)
        (void)cake__replica_step(replica, (cake__raft_event_t){CAKE__RAFT_PROPOSE, .command = {NULL, 0}});
    replica->is_snapshot_due |= replica->applied >= request->min_index;
    atomic_store(&replica->is_save_urgent, true); /* The caller may have to wait for two saves. */
    cake__group_touch(replica->group);
    return CAKE_EBUSY;
}

/* Returns 0 or an error, and stores the index for the reply in request->min_index. */
static int freeze_snapshot(cake__group_replica_t *replica, cake__export_request_t *request)
{
    if (request->min_index == 0) {
        request->term = replica->raft.hard.term;
        request->min_index = replica->raft.log.last + 1;
    }
    const int err = prepare_snapshot(replica, request);
    if (err == CAKE_EBUSY)
        replica->speculation->hold_index = request->min_index;
    if (err != 0 && !(err == CAKE_EBUSY && replica->is_saving && replica->save_index >= request->min_index))
        return err;
    request->min_index = err == 0 ? replica->raft.snapshot.index : replica->save_index;
    return 0;
}

static int fetch_held_snapshot(cake__group_replica_t *replica, const cake__export_request_t *request,
                               cake_rpc_call_t *call)
{
    if (replica->is_saving && replica->save_index == request->min_index)
        return CAKE_EBUSY;
    if (replica->raft.snapshot.index != request->min_index ||
        (request->file_id != 0 && request->file_id != replica->file.id))
        return CAKE_ECONFLICT;
    if (request->chunk + 1 == replica->raft.snapshot.chunk_count) {
        replica->speculation->hold_ns = 0;
        cake__group_touch(replica->group);
    }
    return start_chunk(replica, *request, call);
}

static int serve_step(cake__group_replica_t *replica, cake__export_request_t request, cake_rpc_call_t *call)
{
    uint8_t reply[20];
    if (replica->speculation == NULL || request.step > CAKE__EXPORT_FETCH || replica->group->is_split)
        return CAKE_EINVAL;
    if (request.step != CAKE__EXPORT_FETCH && !cake__replica_leads(replica))
        return CAKE_ENOTENOUGHNODES;
    if (replica->speculation->holder != request.holder &&
        replica->speculation->hold_ns > replica->group->groups->now_ns)
        return request.step == CAKE__EXPORT_FETCH ? CAKE_ECONFLICT : CAKE_EBUSY;
    replica->speculation->holder = request.holder;
    replica->speculation->hold_ns = cake__groups_after_ms(replica->group->groups, HOLD_MS);
    atomic_store(&replica->is_save_urgent, true);
    if (request.step == CAKE__EXPORT_FETCH)
        return fetch_held_snapshot(replica, &request, call);
    const int hold_err = replica->is_saving ? CAKE_EBUSY : 0;
    cake__store_le(reply, (uint32_t)(request.step == CAKE__EXPORT_HOLD ? hold_err : freeze_snapshot(replica, &request)),
                   4);
    cake__store_le(reply + 4, replica->raft.hard.term, 8);
    cake__store_le(reply + 12, request.min_index, 8);
    (void)cake_rpc_reply(call, reply, sizeof reply);
    return 0;
}

static int serve_export(cake_groups_t *groups, cake_rpc_call_t *call)
{
    cake__reader_t reader = cake__reader(cake_rpc_body(call).data, cake_rpc_body(call).len);
    cake__export_request_t request = {.group_id = cake__get_u64(&reader)};
    request.term = cake__get_u64(&reader);
    request.min_index = cake__get_u64(&reader);
    request.file_id = cake__get_u64(&reader);
    request.chunk = cake__get_u32(&reader);
    request.step = (cake__export_step_t)cake__get_u8(&reader);
    request.holder = cake__get_u16(&reader);
    if (reader.err != 0)
        return CAKE_EPARSE;
    const cake_group_t *group = cake__map_get_u64(&groups->by_id, request.group_id);
    if (groups->phase != CAKE__GROUPS_RUNNING || group == NULL || group->replica == NULL)
        return CAKE_ENOTENOUGHNODES;
    groups->now_ns = cake__now_ns(groups->env);
    if (request.step != CAKE__EXPORT_PLAIN)
        return serve_step(group->replica, request, call);
    if (request.file_id == 0 && (group->is_shard || cake__group_is_database(group)) && cake__groups_have_shards(groups))
        return CAKE__EXPORT_SHARDED;
    int err = request.file_id == group->replica->file.id ? 0 : CAKE_ECONFLICT;
    if (request.file_id == 0)
        err = prepare_snapshot(group->replica, &request);
    return err != 0 ? err : start_chunk(group->replica, request, call);
}

void cake__groups_serve_export(cake_rpc_call_t *call, void *arg)
{
    const int err = serve_export(arg, call);
    if (err != 0)
        reply_with_error(call, err);
}

/* ---- The node that takes the backup ------------------------------------------------------------------------------ */

/* The replica never votes, so a node that is not a member can use the unused serial number 0. */
static cake__raft_id_t find_origin(const cake__raft_config_t *config, uint16_t node_id)
{
    cake__raft_id_t origin = node_id;
    for (unsigned i = 0; i < config->count; i++) {
        if (cake__raft_node_of(config->members[i].id) == node_id)
            origin = config->members[i].id;
    }
    return origin;
}

void cake__export_request_encode(const cake__export_request_t *request, cake__buf_t *out)
{
    cake__put_u64(out, request->group_id);
    cake__put_u64(out, request->term);
    cake__put_u64(out, request->min_index);
    cake__put_u64(out, request->file_id);
    cake__put_u32(out, request->chunk);
    cake__put_u8(out, (uint8_t)request->step);
    cake__put_u16(out, request->holder);
}

int cake__export_reply_decode(cake_slice_t body, cake__manifest_t *manifest, cake_slice_t *chunk)
{
    int result;
    if (cake__groups_result_decode(body, &result) != 0 || result != 0)
        return result < 0 ? result : CAKE_EPARSE;
    cake__reader_t reader = cake__reader(body.data, body.len);
    (void)cake__get_u32(&reader);
    manifest->descriptor = cake__get_string(&reader, UINT16_MAX);
    cake__raft_snapshot_decode(&reader, &manifest->snapshot);
    manifest->file.id = cake__get_u64(&reader);
    *chunk = cake__get_string(&reader, CAKE__SNAPSHOT_CHUNK_BYTES);
    return reader.err != 0 || manifest->file.id == 0 ? CAKE_EPARSE : 0;
}

/* cake__group_machine_encode_sessions defines the format. */
bool cake__export_skip_sessions(cake_slice_t *bytes)
{
    cake__reader_t reader = cake__reader(bytes->data, bytes->len);
    (void)cake__get_bytes(&reader, 2 * sizeof(uint64_t));
    while (cake__get_u64(&reader) != 0) {
        (void)cake__get_bytes(&reader, 3 * sizeof(uint64_t));
        (void)cake__get_bytes(&reader, (size_t)cake__get_u64(&reader));
    }
    if (reader.err == 0)
        *bytes = cake__slice(reader.at, cake__reader_left(&reader));
    return reader.err == 0;
}

static int store_chunk(cake__export_fetch_t *fetch, cake_slice_t body)
{
    cake__manifest_t manifest = {.file = fetch->file};
    cake_slice_t bytes;
    const int result = cake__export_reply_decode(body, &manifest, &bytes);
    if (result != 0 || fetch->request.chunk >= manifest.snapshot.chunk_count)
        return result != 0 ? result : CAKE_EPARSE;
    fetch->request.file_id = manifest.file.id;
    manifest.origin = find_origin(&manifest.snapshot.config, fetch->node->id);
    fetch->is_complete = ++fetch->request.chunk == manifest.snapshot.chunk_count;
    cake__buf_t chunk = {.alloc = fetch->disk->alloc};
    cake__put_bytes(&chunk, bytes.data, bytes.len);
    const int err = cake__chunks_append(fetch->disk, &manifest, &chunk, fetch->is_complete);
    cake__buf_free(&chunk);
    fetch->file = manifest.file;
    return err;
}

int cake__export_position_decode(cake_slice_t body, cake__export_request_t *request)
{
    cake__reader_t reader = cake__reader(body.data, body.len);
    const int result = (int32_t)cake__get_u32(&reader);
    if (result < 0 && cake__reader_left(&reader) == 0)
        return result;
    request->term = cake__get_u64(&reader);
    request->min_index = cake__get_u64(&reader);
    return reader.err != 0 || result > 0 ? CAKE_EPARSE : result;
}

static bool wants_chunk(const cake__export_request_t *request)
{
    return request->step == CAKE__EXPORT_PLAIN || request->step == CAKE__EXPORT_FETCH;
}

int cake__export_call(cake_node_t *node, uint16_t leader, const cake__export_request_t *request,
                      void (*fn)(cake_reply_t *reply, void *arg), void *arg, cake_call_t **call)
{
    const cake_call_options_t options = {sizeof options,
                                         .timeout_ms = wants_chunk(request) ? CAKE__EXPORT_CALL_MS : STEP_CALL_MS};
    cake__buf_t bytes = {.alloc = node->alloc};
    cake_channel_t *channel;
    if (cake_node_channel(node, leader, &channel) != 0)
        return CAKE_ENOTENOUGHNODES;
    cake__export_request_encode(request, &bytes);
    const cake_slice_t body = cake__buf_slice(&bytes);
    const int err = bytes.err != 0
                        ? bytes.err
                        : cake_channel_call_async(channel, CAKE__EXPORT_PATH, &body, 1, &options, fn, arg, call);
    cake__buf_free(&bytes);
    return err;
}

int cake__export_advance(cake__export_fetch_t *fetch)
{
    const bool is_chunk = wants_chunk(&fetch->request);
    cake__buf_t request = {.alloc = fetch->disk->alloc};
    cake_reply_t *reply = NULL;
    cake__export_request_encode(&fetch->request, &request);
    int err = cake__groups_call(fetch->node, fetch->leader, CAKE__EXPORT_PATH, &request,
                                is_chunk ? CAKE__EXPORT_CALL_MS : STEP_CALL_MS, fetch->cancellation, &reply);
    if (err == 0)
        err = is_chunk ? store_chunk(fetch, cake_reply_body(reply))
                       : cake__export_position_decode(cake_reply_body(reply), &fetch->request);
    cake_reply_free(reply);
    cake__buf_free(&request);
    return err;
}

int cake__export_undo(cake__export_fetch_t *fetch)
{
    int err = 0;
    while (err == 0 && fetch->file.chunk_count > 0)
        err = cake__chunks_erase(fetch->disk, &fetch->file);
    fetch->file = (cake__snapshot_file_t){.id = 0};
    fetch->request.file_id = fetch->request.chunk = 0;
    fetch->is_complete = false;
    return err;
}

int cake__group_export(cake_node_t *node, uint16_t leader, cake__export_request_t request,
                       const cake_groups_operation_t *cancellation, cake__snapshot_disk_t *disk)
{
    cake__export_fetch_t fetch = {
        .node = node, .leader = leader, .cancellation = cancellation, .disk = disk, .request = request};
    const uint64_t deadline_ns = cake__deadline_ns(node->env, CAKE__EXPORT_WAIT_MS);
    unsigned restarts = 0;
    int err = 0;
    while (err == 0 && !fetch.is_complete) {
        err = cake__export_advance(&fetch);
        if (err == CAKE_EBUSY)
            err = cake__groups_pause(node, cancellation, deadline_ns);
        else if (err == CAKE_ECONFLICT && ++restarts <= RESTARTS_MAX)
            err = cake__export_undo(&fetch);
    }
    if (err != 0)
        (void)cake__export_undo(&fetch);
    return err;
}
