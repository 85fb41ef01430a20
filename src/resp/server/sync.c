/* sync.c has REPLCONF and SYNC, with which `redis-cli --rdb` downloads the consistent databases as an RDB file.
 *
 *      the leader's snapshot ─▶ a chunk ─▶ its blocks ─▶ a scratch dataset ─▶ RDB records ─▶ the client
 *           (export.h)          └──────────────────── on a lane ──────────────────────┘
 *
 * The source is a stored snapshot, as for a backup. A frozen view of the live dataset would let a slow client prevent
 * snapshots and the freeing of garbage. The next chunk is fetched only after the client has taken the previous records,
 * so a transfer holds about one chunk and one key.
 *
 * If a database is sharded, all shards take snapshots of one point in time (routing/freeze.h), which are then converted
 * one after the other.
 *
 * The reply is "$EOF:" and a random mark on one line, the file, and the mark again. A failure after the first line
 * closes the connection, so the client receives neither the checksum of the file nor the mark. */
#include "group/remote/export.h"
#include "group/remote/remote.h"
#include "resp/commands/registry.h"
#include "resp/modes/consistent/routing/freeze.h"
#include "resp/scripts/function_stats.h"
#include "resp/server/server.h"
#include "storage/storage.h"
#include "types/dataset/snapshot.h"
#include "types/engine/direct.h"

#define MARK_BYTES  40u
#define PIECE_BYTES (256u << 10) /* The session gets this much of the file at a time. */
#define STALL_MS    60000u       /* The client has this long to take a piece. */
#define RETRY_MS    20u
#define USE_EXPORT  "use datacake export --format rdb"

/* While a conversion runs, the lane owns this struct. */
typedef struct {
    cake_slice_t chunk;
    const cake__frozen_shard_t *shard; /* The chunk belongs to this shard. Without shards, the pointer is NULL. */
    bool ends_snapshot;
    bool ends_file;
    bool has_skipped_sessions;
    cake__buf_t input;        /* These bytes of the snapshot do not form a whole block yet. */
    cake__dataset_t *scratch; /* Between blocks, the dataset has only the key that the next block may continue. */
    cake_rdb_writer_t *writer;
    cake__buf_t output;
    int err;
} converter_t;

typedef enum {
    SYNC_FETCHING,   /* A call to the leader is in flight. */
    SYNC_FREEZING,   /* The shards take their snapshots, or renew their holds. */
    SYNC_CONVERTING, /* The lane converts a chunk. */
    SYNC_PAUSING,    /* The timer runs, because the snapshot is not ready or a step owns the session. */
    SYNC_SENDING,    /* The timer runs, because the client has not taken the previous piece. */
} sync_state_t;

typedef struct cake__sync {
    cake__resp_server_t *server;
    cake__resp_client_t *client; /* The pointer is NULL once the client has been freed. */
    sync_state_t state;
    uint16_t leader;
    cake__export_request_t request; /* The group ID is 0 until the leader has been inspected. */
    uint64_t deadline_ns;           /* The leader must have its snapshot by this time. */
    cake__freeze_t freeze;
    size_t shard_index; /* The request is for this shard of the freeze. */
    cake_call_t *call;
    cake_reply_t *reply; /* The chunk points into this reply. */
    cake_timer_t timer;
    cake_lane_t *lane;
    cake_work_t work;
    converter_t converter;
    size_t sent_len;  /* The session has received this many bytes of converter.output. */
    bool has_started; /* The session has received a part of the reply. */
    bool is_complete; /* The reply ends with converter.output. */
    char mark[MARK_BYTES + 1];
} sync_t;

/* ---- Converting, on the lane ------------------------------------------------------------------------------------- */

static int collect_output(void *arg, const void *data, size_t len)
{
    cake__buf_t *output = arg;
    cake__put_bytes(output, data, len);
    return output->err;
}

static int write_element(void *writer, const cake_rdb_element_t *element)
{
    return cake_rdb_write_element(writer, element);
}

/* The time of the transaction is 0, so nothing expires. Redis drops expired keys when it loads a file. */
static int write_key(const converter_t *converter, unsigned db, const cake__object_t *object)
{
    const cake__data_type_t *type = &cake__data_types[object->kind];
    const cake_rdb_record_t record = {CAKE_RDB_KEY, cake__object_key(object), .type = type->rdb_type, .db = db,
                                      .expires_ms = cake__object_expiry(object)};
    cake__direct_t direct = {converter->scratch, db, .budget = SIZE_MAX};
    cake__txn_t txn = {.alloc = converter->scratch->alloc};
    cake__resp_call_t call = {.txn = &txn, .db = CAKE__DATASET_CAPABILITIES};
    cake__direct_attach(&txn, &direct);
    const int err = cake_rdb_write(converter->writer, &record);
    if (err == 0)
        type->dump(&call, object, write_element, converter->writer);
    return err != 0 ? err : txn.err; /* The writer repeats an error of its own at the next record. */
}

static bool is_owned(const cake__frozen_shard_t *shard, unsigned db, cake_slice_t key)
{
    if (db == CAKE__DATASET_META)
        return shard->number == CAKE__HOME;
    return cake__bucket_set_has(&shard->buckets[db], cake__bucket_of(key));
}

/* Of the hidden database, only the function libraries belong in the file. Each shard has a copy of them. */
static int write_object(const converter_t *converter, unsigned db, const cake__object_t *object)
{
    if (converter->shard != NULL && !is_owned(converter->shard, db, cake__object_key(object)))
        return 0;
    if (db != CAKE__DATASET_META)
        return write_key(converter, db, object);
    if (!cake__slice_has_prefix(cake__object_key(object), cake__slice_str(CAKE__LIBRARY_PREFIX)))
        return 0;
    return cake_rdb_write(converter->writer,
                          &(cake_rdb_record_t){CAKE_RDB_FUNCTION, .value = cake__object_string(object)});
}

/* Returns the last effect of a block that names a key. */
static cake__effect_t find_last_key(cake_slice_t block)
{
    cake__reader_t reader = cake__reader(block.data, block.len);
    cake__effect_t last = {.db = CAKE__DATASET_DBS};
    for (cake__effect_t effect = {0}; cake__effect_read(&reader, &effect);)
        last = effect.type != CAKE__EFFECT_COMMIT ? effect : last;
    return last;
}

/* Moves all keys of a database but `kept`, which may be NULL, from the scratch dataset to the file. */
static int move_database(const converter_t *converter, unsigned db, const cake__object_t *kept)
{
    cake__dataset_t *scratch = converter->scratch;
    int err = 0;
    while (err == 0 && scratch->dbs[db]->objects.count > (kept != NULL)) {
        cake__key_walk_t walk = cake__key_table_walk(&scratch->dbs[db]->objects, 0, CAKE__HASH_END);
        const cake__object_t *object = cake__key_table_next(&walk);
        if (object == kept)
            object = cake__key_table_next(&walk);
        err = write_object(converter, db, object);
        if (err == 0)
            err = cake__dataset_change(scratch, &(cake__effect_t){CAKE__EFFECT_DELETE, db, cake__object_key(object)});
        if (err == 0)
            cake__dataset_commit(scratch);
    }
    return err;
}

/* Moves all keys to the file, except for the last key of the block, which the next block may continue. */
static int move_keys(const converter_t *converter, cake_slice_t block)
{
    const cake__effect_t last = find_last_key(block);
    int err = 0;
    for (unsigned db = 0; db < CAKE__DATASET_DBS && err == 0; db++)
        err = move_database(converter, db, db == last.db ? cake__dataset_find(converter->scratch, db, last.key) : NULL);
    if (err == 0)
        (void)cake__garbage_collect(&converter->scratch->garbage, SIZE_MAX);
    return err;
}

static int convert_blocks(converter_t *converter)
{
    cake__buf_t *input = &converter->input;
    cake_slice_t rest = cake__buf_slice(input), block;
    int err = 0;
    converter->has_skipped_sessions = converter->has_skipped_sessions || cake__export_skip_sessions(&rest);
    while (err == 0 && converter->has_skipped_sessions && cake__dataset_take_block(&rest, &block)) {
        err = cake__dataset_apply(converter->scratch, block);
        if (err == 0)
            err = move_keys(converter, block);
    }
    if (rest.len < input->len)
        memmove(input->data, rest.data, rest.len);
    input->len = rest.len;
    return err;
}

static int finish_snapshot(converter_t *converter)
{
    if (!converter->has_skipped_sessions || converter->input.len > 0 || converter->scratch->misfit_count > 0)
        return CAKE_ECORRUPT;
    converter->has_skipped_sessions = false;
    return move_keys(converter, cake__slice("", 0));
}

static void convert_chunk(void *arg)
{
    sync_t *sync = arg;
    converter_t *converter = &sync->converter;
    cake__put_bytes(&converter->input, converter->chunk.data, converter->chunk.len);
    int err = converter->input.err != 0 ? converter->input.err : convert_blocks(converter);
    if (err == 0 && converter->ends_snapshot)
        err = finish_snapshot(converter);
    if (err == 0 && converter->ends_file &&
        (err = cake_rdb_write(converter->writer, &(cake_rdb_record_t){CAKE_RDB_END})) == 0)
        err = collect_output(&converter->output, sync->mark, MARK_BYTES);
    converter->err = err;
}

static void free_converter(void *arg)
{
    converter_t *converter = &((sync_t *)arg)->converter;
    cake_rdb_writer_close(converter->writer);
    cake__dataset_free(converter->scratch);
    cake__buf_free(&converter->input);
    cake__buf_free(&converter->output);
}

/* ---- Ending ------------------------------------------------------------------------------------------------------ */

static void on_lane_closed(void *arg)
{
    cake__resp_server_t *server = ((sync_t *)arg)->server;
    cake__freeze_free(&((sync_t *)arg)->freeze);
    cake__free(server->alloc, arg);
    server->context.calls--;
    cake__server_check_closed(server);
}

static void close_lane(void *arg)
{
    sync_t *sync = arg;
    sync->server->store->env->ops->lane_close(sync->lane, on_lane_closed, sync);
}

/* No call or conversion may be running. The lane frees the converter, which may hold a large key. */
static void end_transfer(sync_t *sync)
{
    cake_env_t *env = sync->server->store->env;
    sync->server->sync = NULL;
    env->ops->timer_cancel(env, &sync->timer);
    sync->work = (cake_work_t){.run = free_converter, .done = close_lane, .arg = sync};
    env->ops->lane_submit(sync->lane, &sync->work);
}

static void wait_in_state(sync_t *sync, sync_state_t state, uint64_t delay_ms)
{
    cake_env_t *env = sync->server->store->env;
    sync->state = state;
    env->ops->timer_cancel(env, &sync->timer);
    cake__timer_arm_ms(env, &sync->timer, delay_ms);
}

static const char *explain_failure(int err)
{
    switch (err) {
    case CAKE_ENOTENOUGHNODES:
        return "the consistent databases or one of their shards have no leader, or a new one; try again";
    case CAKE_ETIMEDOUT:
        return "a leader has not provided its snapshot in time, for example because of a running backup; try again";
    case CAKE_EIO:
        return "a leader cannot write or read its snapshot; run datacake doctor";
    case CAKE_ECONFLICT:
        return "a newer snapshot has replaced the one that was being sent; try again";
    case CAKE_EVERSION:
        return "the leader runs a version before 0.4.0; upgrade it, or " USE_EXPORT;
    case CAKE_EINVAL:
        return "a group of the consistent databases is split; run datacake recover";
    default:
        return cake_strerror(err);
    }
}

static void fail_transfer(sync_t *sync, int err)
{
    cake__buf_t *output = &sync->converter.output;
    if (sync->client != NULL && !sync->has_started) {
        cake__buf_clear(output);
        cake__put_text(output, "-ERR cannot copy a snapshot from the leader: %s\r\n", explain_failure(err));
        sync->is_complete = true;
        if (output->err == 0) {
            wait_in_state(sync, SYNC_PAUSING, 0);
            return;
        }
    }
    if (sync->client != NULL) {
        cake__log(sync->server->store->log, CAKE_LOG_WARN, "cannot finish the RDB file of a Redis client: %s",
                  explain_failure(err));
        cake__client_close(sync->client);
    }
    end_transfer(sync);
}

/* ---- Fetching and sending ---------------------------------------------------------------------------------------- */

static void advance(sync_t *sync);

static void select_shard(sync_t *sync, size_t index)
{
    CAKE_ASSERT(index < sync->freeze.count);
    sync->shard_index = index;
    sync->converter.shard = &sync->freeze.shards[index];
    sync->leader = sync->converter.shard->leader;
    sync->request = sync->converter.shard->request;
    sync->deadline_ns = cake__deadline_ns(sync->server->store->env, CAKE__EXPORT_WAIT_MS);
}

static void on_frozen(int err, void *arg)
{
    sync_t *sync = arg;
    if (err == 0 && sync->converter.shard == NULL)
        select_shard(sync, 0);
    if (err != 0)
        fail_transfer(sync, err);
    else
        advance(sync);
}

static void on_converted(void *arg)
{
    sync_t *sync = arg;
    cake_reply_free(sync->reply);
    sync->is_complete = sync->converter.ends_file;
    if (sync->converter.ends_snapshot && !sync->is_complete)
        select_shard(sync, sync->shard_index + 1);
    if (sync->converter.err != 0)
        fail_transfer(sync, sync->converter.err);
    else
        advance(sync);
}

static int start_conversion(sync_t *sync, cake_reply_t *reply)
{
    cake__manifest_t manifest = {.origin = 0};
    const int err = cake__export_reply_decode(cake_reply_body(reply), &manifest, &sync->converter.chunk);
    if (err != 0 || sync->request.chunk >= manifest.snapshot.chunk_count)
        return err != 0 ? err : CAKE_EPARSE;
    if (sync->request.chunk == 0 && sync->shard_index == 0)
        cake__put_text(&sync->converter.output, "$EOF:%s\r\n", sync->mark);
    sync->request.file_id = manifest.file.id;
    sync->converter.ends_snapshot = ++sync->request.chunk == manifest.snapshot.chunk_count;
    sync->converter.ends_file = sync->converter.ends_snapshot && sync->shard_index + 1 >= sync->freeze.count;
    sync->reply = reply;
    sync->state = SYNC_CONVERTING;
    sync->work = (cake_work_t){.run = convert_chunk, .done = on_converted, .arg = sync};
    sync->server->store->env->ops->lane_submit(sync->lane, &sync->work);
    return 0;
}

/* The inspection began after SYNC, so an index after the end of the leader's log covers every acknowledged write. */
static void note_leader(const cake_groups_report_t *report, void *arg)
{
    sync_t *sync = arg;
    const cake_group_state_t *replica = report->replica;
    if (replica == NULL || strcmp(replica->name, CAKE_REDIS_GROUP) != 0 || replica->leader != sync->leader)
        return;
    sync->converter.err = replica->is_split ? CAKE_EINVAL : replica->id == 0 ? CAKE_EVERSION : 0;
    sync->request = (cake__export_request_t){replica->id, replica->term, replica->last_index + 1};
}

static int read_inspection(sync_t *sync, const cake_reply_t *reply)
{
    sync->converter.err = CAKE_ENOTENOUGHNODES;
    const int err = cake__groups_reports_decode(sync->leader, cake_reply_body(reply), note_leader, sync);
    return err != 0 ? err : sync->converter.err;
}

static void on_response(cake_reply_t *reply, void *arg)
{
    sync_t *sync = arg;
    const bool is_inspection = sync->request.group_id == 0;
    int err = sync->client == NULL ? CAKE_ECANCELED : cake_reply_err(reply);
    cake_call_free(sync->call);
    if (err == 0 && !is_inspection && (err = start_conversion(sync, reply)) == 0)
        return;
    if (err == 0)
        err = read_inspection(sync, reply);
    cake_reply_free(reply);
    if (err == 0) {
        advance(sync);
    } else if (err == CAKE__EXPORT_SHARDED && sync->converter.shard == NULL && sync->request.chunk == 0) {
        sync->state = SYNC_FREEZING;
        cake__freeze_start(&sync->freeze);
    } else if (err == CAKE_EBUSY && cake__now_ns(sync->server->store->env) < sync->deadline_ns) {
        wait_in_state(sync, SYNC_PAUSING, RETRY_MS);
    } else {
        fail_transfer(sync, err == CAKE_EBUSY ? CAKE_ETIMEDOUT : err);
    }
}

static int inspect_leader(sync_t *sync)
{
    const cake_call_options_t options = {sizeof options, .timeout_ms = CAKE__EXPORT_CALL_MS};
    cake__buf_t request = {.alloc = sync->server->alloc};
    cake_channel_t *channel;
    if (sync->leader == 0 || cake_node_channel(sync->server->store->node, sync->leader, &channel) != 0)
        return CAKE_ENOTENOUGHNODES;
    cake__groups_inspection_encode(CAKE_REDIS_GROUP, &request);
    const cake_slice_t body = cake__buf_slice(&request);
    const int err = request.err != 0 ? request.err
                                     : cake_channel_call_async(channel, CAKE__GROUPS_INSPECT_PATH, &body, 1, &options,
                                                               on_response, sync, &sync->call);
    cake__buf_free(&request);
    return err;
}

/* A fetch renews only the hold of its own shard. */
static int call_leader(sync_t *sync)
{
    sync->state = cake__freeze_renew(&sync->freeze, sync->shard_index + 1) ? SYNC_FREEZING : SYNC_FETCHING;
    if (sync->state == SYNC_FREEZING)
        return 0;
    if (sync->request.group_id == 0)
        return inspect_leader(sync);
    return cake__export_call(sync->server->store->node, sync->leader, &sync->request, on_response, sync, &sync->call);
}

/* Returns whether the session has received the whole output. The connection writes one piece while another waits. */
static bool send_pieces(sync_t *sync)
{
    const cake__buf_t *output = &sync->converter.output;
    cake__session_t *session = &sync->client->session;
    while (sync->sent_len < output->len && session->out.len == 0 && !session->is_closing) {
        const size_t len = (size_t)cake__min_u64(output->len - sync->sent_len, PIECE_BYTES);
        cake__put_bytes(&session->out, output->data + sync->sent_len, len);
        sync->sent_len += len;
        sync->has_started = true;
        sync->client->replies_end = session->out.len;
        session->closes_after_reply = sync->is_complete && sync->sent_len == output->len;
        cake__client_resume(sync->client);
    }
    return sync->sent_len == output->len;
}

static void advance(sync_t *sync)
{
    cake_env_t *env = sync->server->store->env;
    env->ops->timer_cancel(env, &sync->timer);
    if (sync->client == NULL || cake__client_has_gone(sync->client)) {
        if (sync->client != NULL)
            cake__client_close(sync->client);
        end_transfer(sync);
    } else if (sync->client->session.status != CAKE__SESSION_IDLE) {
        wait_in_state(sync, SYNC_PAUSING, RETRY_MS);
    } else if (!send_pieces(sync)) {
        wait_in_state(sync, SYNC_SENDING, STALL_MS);
    } else if (sync->is_complete) {
        end_transfer(sync);
    } else {
        sync->converter.output.len = sync->sent_len = 0;
        const int err = call_leader(sync);
        if (err != 0)
            fail_transfer(sync, err);
    }
}

static void on_timer(void *arg)
{
    sync_t *sync = arg;
    if (sync->state == SYNC_SENDING)
        cake__protection_disconnect(sync->client, "it has stopped reading the RDB file");
    advance(sync);
}

void cake__sync_resume(const cake__resp_client_t *client)
{
    sync_t *sync = client->server->sync;
    if (sync != NULL && sync->client == client && sync->state == SYNC_SENDING)
        advance(sync);
}

void cake__sync_cancel(const cake__resp_client_t *client)
{
    sync_t *sync = client->server->sync;
    if (sync == NULL || sync->client != client)
        return;
    sync->client = NULL;
    if (sync->state == SYNC_FETCHING)
        cake_call_cancel(sync->call);
    else if (sync->state == SYNC_FREEZING)
        cake__freeze_cancel(&sync->freeze);
    else if (sync->state != SYNC_CONVERTING)
        end_transfer(sync);
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

static int start_transfer(cake__resp_client_t *client)
{
    cake__resp_server_t *server = client->server;
    cake_env_t *env = server->store->env;
    sync_t *sync = cake__malloc(server->alloc, sizeof *sync);
    if (sync == NULL)
        return CAKE_ENOMEM;
    *sync = (sync_t){.server = server,
                     .client = client,
                     .leader = cake__executor_leader(&server->consistent.home.executor),
                     .deadline_ns = cake__deadline_ns(env, CAKE__EXPORT_WAIT_MS),
                     .freeze = {&server->consistent, on_frozen, sync},
                     .timer = CAKE_TIMER_INIT(on_timer, sync),
                     .converter = {.input.alloc = server->alloc, .output.alloc = server->alloc}};
    converter_t *converter = &sync->converter;
    for (size_t i = 0; i < MARK_BYTES; i++)
        sync->mark[i] = "0123456789abcdef"[cake__draw_u64(env) % 16];
    converter->scratch = cake__dataset_new(server->alloc);
    int err = converter->scratch == NULL ? CAKE_ENOMEM
                                         : cake_rdb_writer_open(collect_output, &converter->output, CAKE_RDB_REDIS,
                                                                server->alloc, &converter->writer);
    if (err != 0 || (err = env->ops->lane_open(env, "cake-rdb", &sync->lane)) != 0) {
        free_converter(sync);
        cake__free(server->alloc, sync);
        return err;
    }
    server->sync = sync;
    server->context.calls++;
    client->session.awaits_nodes = true; /* The session never takes another turn. */
    wait_in_state(sync, SYNC_PAUSING, 0);
    return 0;
}

/* Returns false after an error reply if the file would lack a database of this node. */
static bool check_databases(cake__resp_call_t *call, const cake__resp_server_t *server)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        if (!server->context.dbs[db].exists)
            continue;
        if (!server->context.dbs[db].capabilities.has_dataset) {
            cake__reply_error(&call->reply,
                              "ERR SYNC copies only consistent databases, but database %u has another mode; %s", db,
                              USE_EXPORT);
            return false;
        }
        if (!cake__mode_check_admit(server, &call->reply, db))
            return false;
    }
    return true;
}

static void run_sync(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    int err;
    if (!check_databases(call, client->server))
        return;
    if (!client->wants_rdb_only || !client->accepts_eof_mark)
        (void)cake__reject(call, "ERR SYNC cannot feed a replica; connect nodes with --seed, or get an RDB file with "
                                 "redis-cli --rdb, which first sends REPLCONF capa eof rdb-only 1");
    else if (client->session.protocol != 2 || client->session.interests.counts[CAKE__MONITOR] > 0)
        (void)cake__reject(call, "ERR pushed messages would damage the RDB file; use RESP2 without MONITOR");
    else if (client->server->sync != NULL)
        (void)cake__reject(call, "ERR this node is already sending an RDB file; try again later");
    else if ((err = start_transfer(client)) != 0)
        cake__reply_failure(&call->reply, err, NULL);
}

/* As in Redis, unknown capabilities are ignored. */
static void run_replconf(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    bool wants_rdb_only = client->wants_rdb_only, accepts_eof_mark = client->accepts_eof_mark;
    for (size_t i = 1; i < call->argc; i += 2) {
        const cake_slice_t value = i + 1 < call->argc ? call->argv[i + 1] : cake__slice("", 0);
        if (cake__arg_is(call->argv[i], "capa") && value.len > 0) {
            accepts_eof_mark |= cake__arg_is(value, "eof");
        } else if (cake__arg_is(call->argv[i], "rdb-only") && (cake__arg_is(value, "0") || cake__arg_is(value, "1"))) {
            wants_rdb_only = cake__arg_is(value, "1");
        } else {
            (void)cake__reject(call, "ERR REPLCONF accepts only capa NAME and rdb-only 0|1, for redis-cli --rdb; "
                                     "connect nodes with --seed");
            return;
        }
    }
    client->wants_rdb_only = wants_rdb_only;
    client->accepts_eof_mark = accepts_eof_mark;
    cake__reply_status(&call->reply, "OK");
}

/* clang-format off */
const cake__command_t cake__sync_commands[] = {
    {"replconf", run_replconf, -1, CMD_ON_LOOP | CMD_ADMIN | CMD_NO_SCRIPT | CMD_NO_MULTI | CMD_NO_BATCH, GROUP_SERVER,
     NO_KEYS, "[(option value)...]", "Prepares the connection for SYNC.", .categories = ACL_ADMIN},
    {"sync", run_sync, 1, CMD_ON_LOOP | CMD_ADMIN | CMD_NO_SCRIPT | CMD_NO_MULTI | CMD_NO_BATCH | CMD_DATASET,
     GROUP_SERVER, NO_KEYS, "", "Sends the consistent databases as an RDB file.", .categories = ACL_ADMIN},
    {NULL},
};
/* clang-format on */
