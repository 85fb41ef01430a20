/* outage.c connects the Redis port to the health of its node, and releases the clients of a node that is not serving.
 *
 * A blocked, subscribed or caching client sends no command that could fail, so silence looks to it like a database in
 * which nothing happens. Once the node has not been serving for OUTAGE_MS, such clients of the consistent databases
 * therefore lose their connections, and PING fails. A shorter interruption, such as an election, disturbs no client. */
#include "cluster/health_port.h"
#include "resp/server.h"

#define OUTAGE_MS 10000u

static cake__port_facts_t report_facts(void *arg)
{
    cake__resp_server_t *server = arg;
    cake__port_facts_t facts = {.misconfigured_dbs = cake__modes_overruled_dbs(server)};
    if (server->consistent.dbs == 0)
        return facts;
    const cake__feed_state_t feed = cake__feed_state(server->consistent.executor.group);
    facts.is_leaderless = atomic_load(&server->sentinel.is_leaderless);
    facts.misses_notifications = !facts.is_leaderless && !feed.is_fed;
    return facts;
}

int cake__outage_start(cake__resp_server_t *server)
{
    server->consistent.outage_ns = cake__deadline_ns(server->store->env, OUTAGE_MS);
    return cake__health_attach_port(server->store->node, report_facts, server);
}

void cake__outage_stop(cake__resp_server_t *server)
{
    cake__health_detach_port(server->store->node);
}

bool cake__outage_affects(const cake__resp_client_t *client)
{
    return atomic_load(&client->server->consistent.has_outage) && client->server->dbs[client->db].is_consistent;
}

void cake__outage_reply(cake__resp_call_t *call)
{
    cake__reply_error(&call->reply,
                      "NOREPLICAS this node has not been able to serve the consistent databases for %u seconds; "
                      "connect to another node, and run datacake doctor",
                      OUTAGE_MS / 1000);
}

static bool is_waiting_for_news(const cake__resp_client_t *client)
{
    return cake__outage_affects(client) &&
           (client->interests.counts[CAKE__AWAITED] > 0 || cake__subscriptions(client) > 0 || client->tracking.is_on);
}

/* A client whose command is in flight first receives the reply, which may carry a job that the command has taken, or
 * say whether the command may have run. */
void cake__outage_release(cake__resp_server_t *server, bool (*matches)(const cake__resp_client_t *client))
{
    CAKE_LIST_FOR_EACH(link, &server->clients)
    {
        cake__resp_client_t *client = CAKE_CONTAINER_OF(link, cake__resp_client_t, link);
        if (client->is_in_step || client->is_closing || client->ends || !matches(client) ||
            cake__forward_is_out(client) || cake__forward_is_answered(client))
            continue;
        client->ends = true;
        cake__client_go_on(client);
    }
}

/* Clients may have cached keys and then selected another database, or redirect their invalidations to another
 * connection, so all caches are flushed too. */
static void begin_outage(cake__resp_server_t *server)
{
    cake__log(server->store->node->log, CAKE_LOG_WARN,
              "this node has not been serving for %u seconds; PING fails on the consistent databases, and their "
              "blocked, subscribed and caching clients are disconnected",
              OUTAGE_MS / 1000);
    server->consistent.has_stale_caches = server->consistent.has_news = true;
    cake__step_want(server);
}

void cake__outage_check(cake__resp_server_t *server)
{
    cake__consistent_t *consistent = &server->consistent;
    if (cake__health_serving(server->store->node).err == 0)
        consistent->outage_ns = cake__deadline_ns(server->store->env, OUTAGE_MS);
    const bool has_outage = cake__now_ns(server->store->env) >= consistent->outage_ns;
    if (!atomic_exchange(&consistent->has_outage, has_outage) && has_outage)
        begin_outage(server);
    if (has_outage)
        cake__outage_release(server, is_waiting_for_news);
}
