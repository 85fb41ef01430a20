#include "resp/server/pubsub.h"

#include "resp/session/rights.h"
#include "resp/server/server.h"

/* ---- One node ---------------------------------------------------------------------------------------------------- */

static void encode_request(const cake__resp_call_t *call, cake__buf_t *out)
{
    static const char *const names[] = {"numsub", "shardnumsub", "channels", "shardchannels", NULL};
    const int subcommand = cake__arg_index(call->argv[1], names);
    const bool is_pattern = subcommand < 0 || subcommand >= 2;
    uint32_t dbs = 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        dbs |= cake__may_see_db(cake__session_of(call), db) ? 1u << db : 0;
    cake__buf_init(out, call->txn->alloc);
    cake__put_u8(out, subcommand < 0 ? CAKE__PATTERN : subcommand % 2 == 0 ? CAKE__CHANNEL : CAKE__SHARD);
    cake__put_u32(out, dbs);
    cake__put_u8(out, is_pattern);
    if (is_pattern && call->argc == 2)
        cake__put_string(out, cake__slice_str("*"));
    for (size_t i = 2; i < call->argc; i++)
        cake__put_string(out, call->argv[i]);
}

static void report_topic(const cake__topic_t *topic, uint32_t dbs, cake__buf_t *out)
{
    uint64_t count = 0;
    CAKE_LIST_FOR_EACH(link, &topic->interests)
    count += dbs >> cake__interest_of_topic(link)->selected_db & 1;
    if (count == 0)
        return;
    cake__put_string(out, topic->name);
    cake__put_varint(out, count);
}

/* A channel that the request names twice is reported once. */
static int report_named(const cake__map_t *topics, cake__reader_t *names, uint32_t dbs, cake__buf_t *out)
{
    cake__map_t reported;
    int err = 0;
    cake__map_init(&reported, out->alloc);
    while (cake__reader_left(names) > 0 && err == 0) {
        cake__topic_t *topic = cake__map_get(topics, cake__get_string(names, SIZE_MAX));
        if (topic == NULL || cake__map_get(&reported, topic->name) != NULL)
            continue;
        report_topic(topic, dbs, out);
        err = cake__map_put(&reported, topic->name, topic);
    }
    cake__map_free(&reported);
    return err;
}

/* Subscriptions change only between steps, so this function may run on the loop or in a step. */
static int handle_request(const cake__resp_context_t *context, cake_slice_t request, cake__buf_t *out)
{
    cake__reader_t reader = cake__reader(request.data, request.len);
    const unsigned kind = cake__get_u8(&reader);
    const uint32_t dbs = cake__get_u32(&reader);
    int err = 0;
    if (kind > CAKE__SHARD)
        return CAKE_EPARSE;
    if (cake__get_u8(&reader) == 0) {
        err = report_named(&context->interests.by_name[kind], &reader, dbs, out);
    } else {
        const cake_slice_t pattern = cake__get_string(&reader, SIZE_MAX);
        CAKE_LIST_FOR_EACH(link, &context->interests.topics[kind])
        if (cake__glob_match(pattern, cake__topic_at(link)->name))
            report_topic(cake__topic_at(link), dbs, out);
    }
    return err != 0 ? err : reader.err != 0 ? reader.err : out->err;
}

void cake__pubsub_serve(cake_rpc_call_t *call, void *arg)
{
    const cake__resp_server_t *server = arg;
    cake__buf_t response;
    cake__buf_init(&response, server->alloc);
    int err = handle_request(&server->context, cake_rpc_body(call), &response);
    (void)(err != 0 ? cake_rpc_fail(call, err, NULL) : cake_rpc_reply(call, response.data, response.len));
    cake__buf_free(&response);
}

/* ---- The other nodes --------------------------------------------------------------------------------------------- */

/* A Cluster client asks every node, and adds up the replies itself. */
bool cake__pubsub_collect(cake__resp_call_t *call)
{
    cake__buf_t body;
    if (cake__client_of(call)->query != NULL || cake__session_of(call)->is_cluster)
        return true;
    encode_request(call, &body);
    const cake__query_request_t request = {"/" CAKE__RESP_SERVICE "/census", CAKE__FEATURE_FORMAT_2, .body = &body};
    const bool is_started = cake__query_start(call, &request) != NULL;
    cake__buf_free(&body);
    return is_started;
}

/* ---- The command ------------------------------------------------------------------------------------------------- */

typedef struct {
    cake_slice_t name;
    uint64_t subscribers;
} total_t;

static int add_up(const cake__session_t *session, const cake__buf_t *responses, cake__map_t *totals)
{
    cake__reader_t reader = cake__reader(responses->data, responses->len);
    while (cake__reader_left(&reader) > 0) {
        const cake_slice_t name = cake__get_string(&reader, SIZE_MAX);
        const total_t one = {name, cake__get_varint(&reader)};
        total_t *total = cake__map_get(totals, name);
        if (total != NULL)
            total->subscribers += one.subscribers;
        if (total != NULL || !cake__may_read(session, session->state.db, name))
            continue;
        total = cake__memdup(totals->alloc, &one, sizeof one);
        if (total == NULL || cake__map_put(totals, name, total) != 0) {
            cake__free(totals->alloc, total);
            return CAKE_ENOMEM;
        }
    }
    return responses->err != 0 ? responses->err : reader.err;
}

static void reply_totals(cake__resp_call_t *call, const cake__map_t *totals)
{
    const total_t *total;
    if (cake__arg_is(call->argv[1], "numpat")) {
        cake__reply_integer(&call->reply, (int64_t)totals->count);
    } else if (cake__arg_is(call->argv[1], "numsub") || cake__arg_is(call->argv[1], "shardnumsub")) {
        cake__reply_array(&call->reply, 2 * (call->argc - 2));
        for (size_t i = 2; i < call->argc; i++) {
            total = cake__map_get(totals, call->argv[i]);
            cake__reply_bulk(&call->reply, call->argv[i]);
            cake__reply_integer(&call->reply, total != NULL ? (int64_t)total->subscribers : 0);
        }
    } else if (call->argc <= 3 || cake__syntax_error(call)) {
        cake__reply_array(&call->reply, totals->count);
        for (size_t cursor = 0; (total = cake__map_next(totals, &cursor)) != NULL;)
            cake__reply_bulk(&call->reply, total->name);
    }
}

static void run_pubsub(cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    cake__query_t *query = cake__has_client(session) ? cake__client_of(call)->query : NULL;
    cake__buf_t request, own;
    cake__map_t totals;
    total_t *total;
    encode_request(call, &request);
    cake__buf_init(&own, request.alloc);
    cake__map_init(&totals, request.alloc);
    cake__buf_t *responses = query != NULL ? &query->responses : &own;
    int err = request.err != 0 ? request.err : handle_request(session->context, cake__buf_slice(&request), responses);
    err = err != 0 ? err : add_up(session, responses, &totals);
    if (err == 0)
        reply_totals(call, &totals);
    else
        cake__reply_failure(&call->reply, err, NULL);
    for (size_t cursor = 0; (total = cake__map_next(&totals, &cursor)) != NULL;)
        cake__free(totals.alloc, total);
    cake__map_free(&totals);
    cake__buf_free(&own);
    cake__buf_free(&request);
}

/* clang-format off */
static const cake__command_t pubsub_subcommands[] = {
    {"channels", run_pubsub, -2, 0, GROUP_PUBSUB, NO_KEYS, "[pattern]", "Lists the channels that have subscribers."},
    {"numpat", run_pubsub, 2, 0, GROUP_PUBSUB, NO_KEYS, "", "Counts the patterns that have subscribers."},
    {"numsub", run_pubsub, -2, 0, GROUP_PUBSUB, NO_KEYS, "[channel...]", "Counts the subscribers of channels."},
    {"shardchannels", run_pubsub, -2, 0, GROUP_PUBSUB, NO_KEYS,
     "[pattern]", "Lists the shard channels that have subscribers."},
    {"shardnumsub", run_pubsub, -2, 0, GROUP_PUBSUB, NO_KEYS,
     "[channel...]", "Counts the subscribers of shard channels."},
    {"help", cake__run_help, 2, 0, GROUP_PUBSUB, NO_KEYS, "", "Lists the subcommands.", .categories = ACL_SLOW},
    {NULL},
};

const cake__command_t cake__pubsub_commands[] = {
    {"pubsub", cake__run_subcommand, -2, CMD_NO_DATA, GROUP_PUBSUB, NO_KEYS,
     "", "Inspects the subscriptions on all nodes.", .role = ROLE_PUBSUB, .subcommands = pubsub_subcommands},
    {NULL},
};
/* clang-format on */
