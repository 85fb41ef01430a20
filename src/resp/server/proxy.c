#include "resp/server/proxy.h"

#include "node/node.h"
#include "resp/commands/slots.h"
#include "resp/protocol/reply_reader.h"
#include "resp/server/server.h"
#include "resp/session/rights.h"

#define COUNT_MS    250u   /* INFO waits this long for the first page of a count. */
#define PROXIES_MAX 32768u /* The store limits only the bytes of the batches, and a proxy is much larger than most. */
#define REPLIES_MAX (CAKE__FORWARD_BYTES_MAX - (1u << 20))

typedef struct {
    cake__resp_client_t client;
    cake__list_t link; /* The list is server->waiting_proxies. */
    cake__forwarded_t *request;
    cake__shard_batch_t batch;
    cake__shard_result_t result;
    uint64_t version;        /* The node had counted this many changes when WATCH started. */
    uint64_t until_ns;       /* The origin expects no reply after this time. */
    uint64_t count_until_ns; /* The time is 0 until the count of keys has been requested. */
    cake_users_t *users;     /* The user of the session belongs to these users, which a reload may replace. */
    cake__acl_user_t ticket_user;
} proxy_t;

static proxy_t *proxy_of(cake__resp_client_t *client)
{
    return CAKE_CONTAINER_OF(client, proxy_t, client);
}

void cake__proxy_free(cake__resp_client_t *client)
{
    proxy_t *proxy = proxy_of(client);
    cake__resp_server_t *server = client->server;
    if (client->session.context != NULL)
        cake__session_free(&client->session);
    cake__list_remove(&proxy->link);
    cake_users_release(proxy->users);
    server->context.calls--;
    server->merging.shard_dbs.proxies--;
    cake__free(server->alloc, proxy);
}

static void send_result(proxy_t *proxy)
{
    cake__buf_t body = {.alloc = proxy->client.server->alloc};
    cake__shard_result_encode(&proxy->result, &body);
    cake__forwarded_reply(proxy->request, &body);
    cake__buf_free(&body);
}

static void refuse(proxy_t *proxy, int err)
{
    cake__forwarded_refuse(proxy->request, err);
    cake__proxy_free(&proxy->client);
}

/* ---- The end of a session ---------------------------------------------------------------------------------------- */

/* A session stops after CAKE__UNREAD_MAX bytes of replies, so only the last reply can be too large. */
static void replace_last_reply(cake__session_t *session, const cake__store_shard_t *shard)
{
    cake__reader_t replies = cake__reader(session->out.data, session->out.len);
    char text[CAKE__SHARD_TEXT_MAX];
    size_t start = 0;
    while (cake__reader_left(&replies) > 0 && replies.err == 0) {
        start = session->out.len - cake__reader_left(&replies);
        (void)cake__reply_take(&replies);
    }
    const cake__reply_t reply = cake__reply_to(session);
    session->out.len = start;
    cake__reply_error(&reply, "ERR %s",
                      cake__shard_say(shard, text,
                                      "the command has run, but its reply exceeds %u MiB: request the data in smaller "
                                      "parts",
                                      REPLIES_MAX >> 20));
}

static void reply_for_session(proxy_t *proxy)
{
    cake__session_t *session = &proxy->client.session;
    cake__buf_t watches = {.alloc = session->context->alloc};
    const uint64_t now_ms = cake__wall_ms(session->context->store->env), until_ms = session->state.blocked_until_ms;
    if (session->out.err == 0 && session->out.len > REPLIES_MAX)
        replace_last_reply(session, proxy->request->shard);
    if (session->blocking.is_blocked)
        proxy->result.wait_ms = until_ms == UINT64_MAX ? until_ms : until_ms > now_ms ? until_ms - now_ms : 1;
    CAKE_LIST_FOR_EACH(link, &session->interests.lists[CAKE__WATCHED])
    {
        const cake__interest_t *watched = cake__interest_of_session(link);
        cake__shard_watch_encode(&(cake__shard_watch_t){proxy->version, watched->expires_ms, watched->topic->name},
                                 &watches);
    }
    if (session->merging->written_dbs != 0)
        proxy->result.dot = session->merging->written[session->state.db];
    proxy->result.watches = cake__buf_slice(&watches);
    proxy->result.replies = cake__buf_slice(&session->out);
    if (session->out.err != 0 || watches.err != 0) /* The origin gets no reply, and reports an unknown outcome. */
        cake__forwarded_reply(proxy->request, &(cake__buf_t){.err = CAKE_ENOMEM});
    else if (session->out.len == 0 && !session->blocking.is_blocked)
        cake__forwarded_refuse(proxy->request,
                               cake__shard_is_local(proxy->request->shard) ? CAKE_EBUSY : CAKE_ENOTJOINED);
    else
        send_result(proxy);
    cake__buf_free(&watches);
}

static bool is_over(const cake__session_t *session)
{
    const bool may_leave = session->state.commands >= session->merging->lost.until;
    return session->state.offset == session->in.len || session->out.len >= CAKE__UNREAD_MAX || session->out.err != 0 ||
           session->blocking.is_blocked || session->merging->proxy.is_stopped || session->needs_input ||
           session->closes_after_reply || (session->context->is_closing && may_leave);
}

void cake__proxy_resume(cake__resp_client_t *client)
{
    cake__session_t *session = &client->session;
    if (session->status != CAKE__SESSION_IDLE)
        return;
    if (is_over(session)) {
        session->is_closing = session->is_closed = true;
        cake__session_move(session, CAKE__SESSION_GONE, &session->context->gone);
        reply_for_session(proxy_of(client));
    } else {
        cake__session_move(session, CAKE__SESSION_READY, &session->context->ready);
    }
    cake__step_request(&client->server->merging);
}

/* ---- The start of a session -------------------------------------------------------------------------------------- */

/* From now on, the session learns of changes like any other session that watches keys. */
static bool restore_watches(proxy_t *proxy, const cake__resp_db_t *db)
{
    cake__session_t *session = &proxy->client.session;
    cake__reader_t reader = cake__reader(proxy->batch.watches.data, proxy->batch.watches.len);
    for (cake__shard_watch_t watch; cake__shard_watch_decode(&reader, &watch);) {
        cake__interest_t *watched = cake__interest_add(session, CAKE__WATCHED, watch.key, db->number);
        if (watched == NULL)
            return false;
        watched->existed = true;
        watched->expires_ms = watch.expires_ms;
        session->is_watch_broken |= proxy->batch.copy_id != cake__shard_copy_id(db) ||
                                    cake__versions_exceed(db->context->merging, watch.key, watch.version);
    }
    return reader.err == 0;
}

/* If the user is unknown here, the session has none, and its nested commands fail. */
static void log_in(proxy_t *proxy)
{
    cake__session_t *session = &proxy->client.session;
    const cake_slice_t user = proxy->batch.user;
    session->access.user = user.len == 0                                      ? &cake__acl_superuser
                           : cake__acl_read_ticket(user, &proxy->ticket_user) ? &proxy->ticket_user
                                                                              : NULL;
    if (session->access.user == NULL && session->context->users != NULL) {
        proxy->users = cake_users_retain(session->context->users);
        session->user = cake_users_find(proxy->users, user);
    }
}

static void start_session(proxy_t *proxy, cake__resp_db_t *db)
{
    cake__resp_client_t *client = &proxy->client;
    cake__session_t *session = &client->session;
    const cake__shard_batch_t *batch = &proxy->batch;
    cake__session_init(session, db->context);
    cake__merging_add_session(session, &client->merging);
    session->consistent = &client->consistent;
    session->protocol = batch->protocol;
    session->keeps_idle_times = batch->keeps_idle_times;
    session->as_of = batch->as_of;
    session->state.db = db->number;
    session->state.skips = batch->skips;
    session->state.blocked_until_ms = batch->blocked_until_ms;
    client->merging.proxy = (cake__proxy_state_t){.db = db,
                                                  .level = cake__forwarded_level(proxy->request, batch->level),
                                                  .stamp_limit = proxy->request->stamp_limit,
                                                  .until_ns = proxy->until_ns,
                                                  .slot = batch->slot};
    log_in(proxy);
    cake__put_bytes(&session->in, batch->commands.data, batch->commands.len);
    if (session->in.err != 0 || (batch->task == CAKE__TASK_WATCH && !cake__versions_start(db->context->merging)) ||
        !restore_watches(proxy, db)) {
        refuse(proxy, CAKE_ENOMEM);
        return;
    }
    if (cake__needs_auth(session)) {
        refuse(proxy, CAKE_EUNAUTHENTICATED);
        return;
    }
    proxy->version = db->context->merging->shard_dbs.changes;
    if (batch->task == CAKE__TASK_WATCH)
        proxy->result.copy_id = cake__shard_copy_id(db);
    cake__proxy_resume(client);
}

/* ---- Probes ------------------------------------------------------------------------------------------------------ */

static void count_holders(proxy_t *proxy, const cake__resp_db_t *db)
{
    const cake__store_shard_t *shard = proxy->request->shard;
    const cake__members_t voters = cake__layout_voters(&shard->layout);
    cake__receipts_t *receipts = &db->merging->receipts;
    const bool wants_latest = proxy->batch.dot.actor == 0 && cake__receipts_after_write(receipts);
    const cake__members_t holders =
        cake__receipts_holders(receipts, shard, wants_latest ? receipts->last : proxy->batch.dot);
    proxy->result.holders = cake__members_count(holders & voters & (cake__shard_live_members(shard) | shard->own));
    proxy->result.voters = cake__members_count(voters);
}

/* Returns false while the first page of the count is missing. */
static bool count_keys(proxy_t *proxy, cake__resp_db_t *db)
{
    cake_env_t *env = db->context->store->env;
    const cake__key_counter_t *counter = &db->merging->counter;
    if (proxy->count_until_ns == 0) {
        proxy->count_until_ns = cake__deadline_ns(env, COUNT_MS);
        (void)cake__housekeeping_count_db(db);
    }
    if (counter->is_running && counter->pages == 0 && cake__now_ns(env) < proxy->count_until_ns)
        return false;
    const cake__key_count_t count = cake__merging_count(db);
    proxy->result.records = cake__store_live_records(db->context->store, db->keys.name);
    proxy->result.keys = count.keys;
    proxy->result.expiring = count.expiring;
    proxy->result.ttl_sum_ms = count.ttl_sum_ms < 0x1p63 ? (uint64_t)count.ttl_sum_ms : UINT64_MAX;
    return true;
}

/* ---- Admission --------------------------------------------------------------------------------------------------- */

static void start(proxy_t *proxy)
{
    cake__resp_server_t *server = proxy->client.server;
    cake__resp_db_t *db = cake__shard_db_find(&server->merging, proxy->request->shard);
    if (db != NULL && cake__is_db_in(&server->databases.changing, db->number))
        db = NULL;
    if (db != NULL && proxy->batch.task == CAKE__TASK_COUNT && !count_keys(proxy, db))
        return;
    cake__list_remove(&proxy->link);
    if (db == NULL) {
        refuse(proxy, server->merging.shard_dbs.is_outdated ? CAKE_ENOMEM : CAKE_EUNAVAILABLE);
    } else if (proxy->batch.task < CAKE__TASK_COUNT) {
        start_session(proxy, db);
    } else {
        if (proxy->batch.task == CAKE__TASK_HOLDERS)
            count_holders(proxy, db);
        send_result(proxy);
        cake__proxy_free(&proxy->client);
    }
}

void cake__proxies_admit(cake__resp_server_t *server)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &server->waiting_proxies)
    start(CAKE_CONTAINER_OF(link, proxy_t, link));
    server->has_new_proxies = false;
}

static cake__resp_server_t *find_conversion_port(cake__resp_server_t *server, const cake__store_shard_t *shard)
{
    cake__resp_server_t *port = cake__node_extension_arg(server->store->node, CAKE__PRIVATE_PORT);
    for (unsigned i = 0; port != NULL && i < CAKE_REDIS_DBS_MAX; i++) {
        const cake__resp_db_t *db = &port->context.dbs[i];
        if (db->exists && cake__sharded_find(server->store, db->keys.name) == shard->keyspace)
            return port;
    }
    return server;
}

/* While a step is running, it owns the watches, the counts and the directories. */
static void serve(cake__forwarded_t *request, void *arg)
{
    cake__shard_batch_t batch;
    if (!cake__shard_batch_decode(request->body, &batch)) {
        cake__forwarded_refuse(request, CAKE_EPARSE);
        return;
    }
    cake__resp_server_t *server = batch.is_conversion ? find_conversion_port(arg, request->shard) : arg;
    const bool is_busy = server->merging.shard_dbs.proxies >= PROXIES_MAX;
    proxy_t *proxy = is_busy ? NULL : cake__calloc(server->alloc, 1, sizeof *proxy);
    if (proxy == NULL) {
        cake__forwarded_refuse(request, is_busy ? CAKE_EBUSY : CAKE_ENOMEM);
        return;
    }
    proxy->client.server = server;
    proxy->request = request;
    proxy->batch = batch;
    cake__list_init(&proxy->link);
    proxy->until_ns = cake__deadline_ns(server->store->env, request->timeout_ms);
    server->context.calls++;
    server->merging.shard_dbs.proxies++;
    if (server->merging.shard_dbs.is_outdated || proxy->batch.task == CAKE__TASK_COUNT ||
        proxy->batch.watches.len > 0) {
        cake__list_push_back(&server->waiting_proxies, &proxy->link);
        server->has_new_proxies = true;
        cake__step_request(&server->merging);
    } else {
        start(proxy);
    }
}

void cake__proxies_start(cake__resp_server_t *server)
{
    cake__forward_handle(server->store, CAKE__FORWARD_REDIS, serve, server);
}

void cake__proxies_stop(cake__resp_server_t *server)
{
    if (!server->is_private)
        cake__forward_handle(server->store, CAKE__FORWARD_REDIS, NULL, NULL);
    while (!cake__list_is_empty(&server->waiting_proxies))
        refuse(CAKE_CONTAINER_OF(server->waiting_proxies.next, proxy_t, link), CAKE_ENOTJOINED);
}
