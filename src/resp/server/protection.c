#include "resp/server/protection.h"

#include "resp/server/server.h"
#include "storage/storage.h"

#define BUFFERS_DEFAULT (1u << 30)
#define BUFFERS_LEAST   (32u << 20) /* With a memory limit, the default is that limit, but at least this much. */
#define LOGIN_LOG_MS    10000u

void cake__protection_disconnect(cake__resp_client_t *client, const char *reason)
{
    char address[CAKE_ADDR_TEXT_MAX];
    if (client->session.is_closing)
        return;
    cake_addr_format(&client->session.peer, address);
    cake__log(client->server->store->log, CAKE_LOG_WARN, "disconnected the Redis client %s with %zu KiB of buffers: %s",
              address, client->connection.buffered >> 10, reason);
    client->server->protection.disconnected++;
    cake__client_close(client);
}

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

/* The largest client does not count, so that one command or reply of the maximum size fits under any limit. */
void cake__protection_measure(cake__resp_client_t *client)
{
    cake__protection_t *protection = &client->server->protection;
    protection->buffered -= client->connection.buffered;
    client->connection.buffered = client->avoids_eviction
                                      ? 0
                                      : client->session.in.len + client->session.out.len + client->connection.sent.len +
                                            client->session.queued.len;
    protection->buffered += client->connection.buffered;
    while (protection->buffered - client->connection.buffered > protection->buffer_limit) {
        cake__resp_client_t *largest = largest_client(client);
        if (protection->buffered - largest->connection.buffered <= protection->buffer_limit)
            return;
        cake__protection_disconnect(largest,
                                    "the buffers of all clients exceed their limit (--redis-client-memory-mib)");
    }
}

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

void cake__protection_set_limit(cake__resp_server_t *server, uint64_t buffer_limit)
{
    const uint64_t memory = cake__memory_limit(server->store->storage);
    const uint64_t usual =
        memory == 0 ? BUFFERS_DEFAULT : cake__min_u64(cake__max_u64(memory, BUFFERS_LEAST), BUFFERS_DEFAULT);
    server->protection.buffer_limit = buffer_limit != 0 ? buffer_limit : usual;
}

void cake__protection_init(cake__resp_server_t *server, uint64_t buffer_limit)
{
    cake__protection_set_limit(server, buffer_limit);
    server->protection.login_timer = CAKE_TIMER_INIT(log_failed_logins, server);
}
