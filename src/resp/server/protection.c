#include "resp/server/protection.h"

#include "resp/server/server.h"
#include "resp/session/address.h"
#include "storage/storage.h"

#define BUFFERS_DEFAULT (1u << 30)
#define BUFFERS_LEAST   (32u << 20) /* With a memory limit, the default is that limit, but at least this much. */
#define REVIEW_MS       1000u
#define LOGIN_LOG_MS    10000u

void cake__protection_disconnect(cake__resp_client_t *client, const char *reason)
{
    char address[CAKE__SESSION_ADDRESS_TEXT];
    if (client->session.is_closing)
        return;
    cake__session_format_address(&client->session, &client->session.peer, address);
    cake__log(client->server->store->log, CAKE_LOG_WARN, "disconnected the Redis client %s with %zu KiB of buffers: %s",
              address, client->connection.buffered >> 10, reason);
    client->server->protection.disconnected++;
    cake__client_close(client);
}

/* ---- The limits of one client ------------------------------------------------------------------------------------ */

static bool exceeds(uint64_t bytes, uint64_t limit)
{
    return limit != 0 && bytes > limit;
}

static void disconnect_for_output(cake__resp_client_t *client, const char *reason)
{
    client->server->protection.over_output_limits++;
    cake__protection_disconnect(client, reason);
}

static void check_soft_limit(cake__resp_client_t *client, uint64_t soft_s)
{
    const uint64_t now_ns = cake__now_ns(client->server->store->env);
    if (client->connection.over_soft_limit_ns == 0)
        client->connection.over_soft_limit_ns = now_ns;
    if ((now_ns - client->connection.over_soft_limit_ns) / CAKE_NS_PER_MS / 1000 >= cake__max_u64(soft_s, 1))
        disconnect_for_output(client,
                              "its unread output has stayed above the soft limit of client-output-buffer-limit");
    else
        cake__protection_review(client->server);
}

/* The class pubsub covers the pushed messages of every client, because a monitor or a cache that stops reading would
 * otherwise have no limit by default. Its hard limit counts only the messages that wait behind a write, so that a
 * message of any size reaches a subscriber that keeps up. */
void cake__protection_check_output(cake__resp_client_t *client)
{
    const cake__output_limit_t *normal = &client->server->protection.output_limits.of[CAKE__OUTPUT_NORMAL];
    const cake__output_limit_t *pubsub = &client->server->protection.output_limits.of[CAKE__OUTPUT_PUBSUB];
    cake__connection_t *connection = &client->connection;
    if (client->session.is_closing || connection->batch != NULL)
        return;
    const size_t output =
        cake__subscriptions(&client->session) > 0 ? 0 : client->session.out.len + connection->sent.len;
    const size_t messages = cake__client_waiting_messages(client);
    if (exceeds(output, normal->hard_bytes) || (connection->is_writing && exceeds(messages, pubsub->hard_bytes)))
        disconnect_for_output(client, "its unread output exceeds the hard limit of client-output-buffer-limit");
    else if (exceeds(output, normal->soft_bytes))
        check_soft_limit(client, normal->soft_s);
    else if (exceeds(messages + (connection->is_writing ? connection->sent_messages : 0), pubsub->soft_bytes))
        check_soft_limit(client, pubsub->soft_s);
    else
        connection->over_soft_limit_ns = 0;
}

/* As in Redis, the timeout spares subscribers, monitors, and clients that wait for a reply. */
static bool has_timed_out(const cake__resp_client_t *client, uint64_t now_ms)
{
    const cake__session_t *session = &client->session;
    const uint64_t timeout_ms = (uint64_t)client->server->protection.idle_timeout_s * 1000;
    return timeout_ms != 0 && now_ms > client->active_ms + timeout_ms && session->status == CAKE__SESSION_IDLE &&
           session->state.offset == session->in.len && !client->connection.is_writing &&
           client->connection.batch == NULL && cake__subscriptions(session) == 0 &&
           session->interests.counts[CAKE__MONITOR] == 0;
}

static void review_clients(void *arg)
{
    cake__resp_server_t *server = arg;
    const uint64_t now_ms = cake__wall_ms(server->store->env);
    CAKE_LIST_FOR_EACH(link, &server->context.sessions)
    {
        cake__resp_client_t *client = CAKE_CONTAINER_OF(link, cake__resp_client_t, session.link);
        if (client->session.status == CAKE__SESSION_RUNNING) /* The client is checked when its step ends. */
            continue;
        cake__protection_check_output(client);
        if (has_timed_out(client, now_ms))
            cake__client_close(client);
    }
    if (server->protection.idle_timeout_s != 0)
        cake__protection_review(server);
}

void cake__protection_review(cake__resp_server_t *server)
{
    if (!server->protection.review_timer.is_armed)
        cake__timer_arm_ms(server->store->env, &server->protection.review_timer, REVIEW_MS);
}

/* ---- The limit of all clients ------------------------------------------------------------------------------------ */

static cake__resp_client_t *largest_client(cake__resp_client_t *largest)
{
    cake__list_t *clients = &largest->server->context.sessions;
    CAKE_LIST_FOR_EACH(link, clients)
    {
        cake__resp_client_t *client = CAKE_CONTAINER_OF(link, cake__resp_client_t, session.link);
        largest = client->connection.buffered > largest->connection.buffered ? client : largest;
    }
    return largest;
}

static size_t count_pending_replies(const cake__session_t *session)
{
    size_t bytes = 0;
    for (const cake__mode_t *const *mode = session->context->modes; *mode != NULL; mode++)
        bytes += (*mode)->reply_bytes == NULL ? 0 : (*mode)->reply_bytes(session);
    return bytes;
}

/* The largest client does not count, so that one command or reply of the maximum size fits under any limit. */
static CAKE__NOINLINE void disconnect_largest(cake__resp_client_t *client)
{
    const cake__protection_t *protection = &client->server->protection;
    while (protection->buffered - client->connection.buffered > protection->buffer_limit) {
        cake__resp_client_t *largest = largest_client(client);
        if (protection->buffered - largest->connection.buffered <= protection->buffer_limit)
            return;
        cake__protection_disconnect(largest,
                                    "the buffers of all clients exceed their limit (--redis-client-memory-mib)");
    }
}

void cake__protection_measure(cake__resp_client_t *client)
{
    cake__protection_t *protection = &client->server->protection;
    protection->buffered -= client->connection.buffered;
    const bool has_input = client->session.state.offset < client->session.in.len; /* A command stays until its reply. */
    client->connection.pending_bytes = has_input ? count_pending_replies(&client->session) : 0;
    client->connection.buffered = client->avoids_eviction
                                      ? 0
                                      : client->session.in.len + client->session.out.len + client->connection.sent.len +
                                            client->session.queued.len + client->connection.pending_bytes;
    protection->buffered += client->connection.buffered;
    if (client->session.out.len + client->connection.sent.len > 0)
        cake__protection_check_output(client);
    else
        client->connection.over_soft_limit_ns = 0;
    if (protection->buffered > protection->buffer_limit)
        disconnect_largest(client);
}

/* ---- Failed logins ----------------------------------------------------------------------------------------------- */

static void log_failed_logins(void *arg)
{
    cake__resp_server_t *server = arg;
    cake__protection_t *protection = &server->protection;
    char address[CAKE_ADDR_TEXT_MAX];
    if (protection->logged_logins == protection->failed_logins)
        return;
    cake_addr_format(&protection->last_failed, address);
    cake__log(server->store->log, CAKE_LOG_WARN, "failed logins on the Redis port: %llu, the last one from %s",
              (unsigned long long)(protection->failed_logins - protection->logged_logins), address);
    protection->logged_logins = protection->failed_logins;
    cake__timer_arm_ms(server->store->env, &protection->login_timer, LOGIN_LOG_MS);
}

void cake__protection_note_failed_login(const cake__resp_client_t *client)
{
    cake__protection_t *protection = &client->server->protection;
    protection->failed_logins++;
    protection->last_failed = client->session.peer;
    if (!protection->login_timer.is_armed)
        log_failed_logins(client->server);
}

/* ---- Lifetime ---------------------------------------------------------------------------------------------------- */

void cake__protection_set_limit(cake__resp_server_t *server, uint64_t buffer_limit)
{
    const uint64_t memory = cake__memory_limit(server->store->storage);
    const uint64_t usual =
        memory == 0 ? BUFFERS_DEFAULT : cake__min_u64(cake__max_u64(memory, BUFFERS_LEAST), BUFFERS_DEFAULT);
    server->protection.buffer_limit = buffer_limit != 0 ? buffer_limit : usual;
}

int cake__protection_init(cake__resp_server_t *server, const cake_redis_options_t *options)
{
    cake__protection_t *protection = &server->protection;
    const char *limits = options->output_buffer_limits != NULL ? options->output_buffer_limits : "";
    cake__protection_set_limit(server, options->client_memory_bytes);
    protection->output_limits = cake__output_limits_default();
    protection->review_timer = CAKE_TIMER_INIT(review_clients, server);
    protection->login_timer = CAKE_TIMER_INIT(log_failed_logins, server);
    return cake__output_limits_parse(cake__slice_str(limits), &protection->output_limits) == NULL ? 0 : CAKE_EINVAL;
}

void cake__protection_stop(cake__resp_server_t *server)
{
    cake_env_t *env = server->store->env;
    env->ops->timer_cancel(env, &server->protection.review_timer);
    env->ops->timer_cancel(env, &server->protection.login_timer);
}
