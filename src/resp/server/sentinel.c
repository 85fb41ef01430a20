/* sentinel.c implements the SENTINEL command, and the availability that sentinel.h describes. */
#include "resp/server/sentinel.h"

#include <stdio.h>

#include "resp/session/commands.h"
#include "resp/server/server.h"
#include "cluster/health/port.h"
#include "node/node.h"

#define CHECK_MS     100u
#define GRACE_MS     3000u
#define SERVICE      "mymaster"
#define ADDRESS_NAME "redis-sentinel"

/* ---- Announcements ----------------------------------------------------------------------------------------------- */

int cake__sentinel_init(cake__resp_server_t *server, const cake__redis_extras_t *extras)
{
    cake__sentinel_t *sentinel = &server->sentinel;
    const char *host = extras->announced_host != NULL ? extras->announced_host : "";
    sentinel->port = extras->announced_port;
    return (size_t)snprintf(sentinel->host, sizeof sentinel->host, "%s", host) < sizeof sentinel->host ? 0
                                                                                                       : CAKE_EINVAL;
}

/* Behind a wildcard, clients reach the node at the IP address that the other nodes use. */
static void complete_address(cake__resp_server_t *server)
{
    cake__sentinel_t *sentinel = &server->sentinel;
    cake_addr_t addr = server->context.addr;
    sentinel->port = addr.family == 0 ? 0 : sentinel->port != 0 ? sentinel->port : addr.port;
    if (addr.family == 0 || sentinel->host[0] != '\0')
        return;
    if (cake__listener_is_wildcard(&addr) && cake_addr_parse(cake_node_address(server->store->node), &addr) == 0)
        sentinel->is_host_local = cake__addr_is_loopback(&addr);
    cake__format_ip(&addr, sentinel->host);
}

/* The nodes that announce the failure of this node must name the address that its clients have used. */
static void publish_address(cake__resp_server_t *server)
{
    cake__sentinel_t *sentinel = &server->sentinel;
    char text[sizeof sentinel->failed_address];
    if (sentinel->has_published || sentinel->port == 0)
        return;
    snprintf(text, sizeof text, "%s %u", sentinel->host, sentinel->port);
    sentinel->has_published = cake_node_publish(server->store->node, ADDRESS_NAME, text, strlen(text)) == 0;
}

/* A member that has published no address has an older version, or no TCP port. */
void cake__sentinel_note_failure(cake__resp_server_t *server, const cake_member_t *member)
{
    char *failed = server->sentinel.failed_address, host[CAKE_ADDR_TEXT_MAX];
    size_t len = sizeof server->sentinel.failed_address - 1;
    if (member->is_self)
        return;
    if (cake_node_published(server->store->node, member->node_id, ADDRESS_NAME, failed, &len) == 0) {
        failed[len] = '\0';
        return;
    }
    snprintf(host, sizeof host, "%s", member->address);
    const char *port = cake__split_address(host);
    snprintf(failed, sizeof server->sentinel.failed_address, "%s %s", host, port);
}

/* The node keeps no name that is too long, and no name beyond the maximum number. */
static void remember_service(cake__sentinel_t *sentinel, cake_slice_t name)
{
    if (name.len == 0 || name.len >= CAKE__SENTINEL_SERVICE_TEXT || cake__slice_equal(name, cake__slice_str(SERVICE)))
        return;
    for (size_t i = 0; i < CAKE__SENTINEL_SERVICES_MAX; i++) {
        cake__sentinel_service_t *service = &sentinel->services[i];
        if (atomic_load(&service->is_set) && cake__slice_equal(name, cake__slice_str(service->name)))
            return;
        if (atomic_exchange(&service->is_claimed, true))
            continue;
        snprintf(service->name, sizeof service->name, "%.*s", (int)name.len, (const char *)name.data);
        atomic_store(&service->is_set, true);
        return;
    }
}

static void announce_service(cake__resp_server_t *server, const char *name)
{
    const cake__sentinel_t *sentinel = &server->sentinel;
    char text[CAKE__SENTINEL_SERVICE_TEXT + 2 * sizeof sentinel->failed_address];
    snprintf(text, sizeof text, "%s %s %s %u", name, sentinel->failed_address, sentinel->host, sentinel->port);
    cake__notices_publish(&server->consistent, cake__slice_str(CAKE__SWITCH_CHANNEL), cake__slice_str(text));
}

static void announce_switch(int err, cake_slice_t result, void *arg)
{
    cake__resp_server_t *server = arg;
    cake__sentinel_t *sentinel = &server->sentinel;
    sentinel->is_confirming = false;
    if (err != 0)
        return;
    atomic_store(&sentinel->has_named_itself, true);
    announce_service(server, SERVICE);
    for (size_t i = 0; i < CAKE__SENTINEL_SERVICES_MAX; i++) {
        if (atomic_load(&sentinel->services[i].is_set))
            announce_service(server, sentinel->services[i].name);
    }
    sentinel->failed_address[0] = '\0';
}

/* A client may subscribe on one node after it has asked another node for the master. No step may be reading. */
static bool has_sentinel_clients(const cake__resp_server_t *server)
{
    return server->sentinel.port != 0 && !server->sentinel.is_host_local &&
           (atomic_load(&server->sentinel.has_named_itself) ||
            cake__topic_find(&server->context.interests, CAKE__CHANNEL, cake__slice_str(CAKE__SWITCH_CHANNEL)) != NULL);
}

/* A node that is cut off also sees the others fail, but must not attract their clients. The node therefore first reads
 * the settings, which succeeds only with a majority. */
static void confirm_switch(cake__resp_server_t *server)
{
    cake__sentinel_t *sentinel = &server->sentinel;
    if (sentinel->failed_address[0] == '\0' || sentinel->is_confirming || cake__overruled_dbs(server) != 0 ||
        server->context.phase.is_reading)
        return;
    if (!has_sentinel_clients(server)) {
        sentinel->failed_address[0] = '\0';
        return;
    }
    cake__shard_t *unit = cake__units_find_led(&server->consistent);
    sentinel->is_confirming = unit != NULL && cake__shard_submit(unit, &(cake__item_t){.type = CAKE__ITEM_SETTINGS},
                                                                 announce_switch, server) == 0;
}

/* ---- Availability ------------------------------------------------------------------------------------------------ */

static void check_leader(void *arg)
{
    cake__resp_server_t *server = arg;
    cake__sentinel_t *sentinel = &server->sentinel;
    cake_env_t *env = server->store->env;
    cake__timer_arm_ms(env, &sentinel->timer, CHECK_MS);
    publish_address(server);
    if (cake__consistent_is_ready(&server->consistent))
        sentinel->grace_until_ns = cake__deadline_ns(env, GRACE_MS);
    const bool is_leaderless = cake__now_ns(env) >= sentinel->grace_until_ns;
    const bool was_leaderless = atomic_exchange(&sentinel->is_leaderless, is_leaderless);
    if (!is_leaderless) {
        server->consistent.last_stranded_id = 0;
        confirm_switch(server);
    } else if (!was_leaderless && atomic_load(&sentinel->has_named_itself)) {
        server->consistent.last_stranded_id = server->last_id;
        cake__log(server->store->node->log, CAKE_LOG_WARN,
                  "the consistent databases have had no leader for %u seconds; closing their connections, so that "
                  "Sentinel clients move to another node",
                  GRACE_MS / 1000);
    }
    if (server->consistent.last_stranded_id != 0)
        cake__outage_release(&server->consistent, cake__outage_is_stranded);
}

static cake__port_facts_t report_facts(void *arg)
{
    cake__resp_server_t *server = arg;
    cake__port_facts_t facts = {.misconfigured_dbs = cake__overruled_dbs(server)};
    if (server->consistent.dbs == 0 || cake__now_ns(server->store->env) < server->sentinel.opened_ns)
        return facts;
    facts.is_leaderless = atomic_load(&server->sentinel.is_leaderless);
    cake__units_describe(&server->consistent, &facts);
    return facts;
}

int cake__sentinel_attach(cake__resp_server_t *server)
{
    return cake__health_attach_port(server->store->node, report_facts, server);
}

void cake__sentinel_detach(cake__resp_server_t *server)
{
    cake__health_detach_port(server->store->node);
}

void cake__sentinel_start(cake__resp_server_t *server)
{
    complete_address(server);
    server->sentinel.timer = CAKE_TIMER_INIT(check_leader, server);
    if (server->consistent.dbs == 0)
        return;
    atomic_store(&server->sentinel.is_leaderless, true);
    cake__timer_arm_ms(server->store->env, &server->sentinel.timer, 0);
}

/* The first consistent database gets time for its election, so that the other databases stay in service. */
void cake__sentinel_follow_dbs(cake__resp_server_t *server)
{
    cake__sentinel_t *sentinel = &server->sentinel;
    if (server->consistent.dbs == 0) {
        cake__sentinel_stop(server);
        atomic_store(&sentinel->is_leaderless, false);
    } else if (!sentinel->timer.is_armed) {
        sentinel->opened_ns = sentinel->grace_until_ns = cake__deadline_ns(server->store->env, GRACE_MS);
        cake__timer_arm_ms(server->store->env, &sentinel->timer, 0);
    }
}

void cake__sentinel_stop(cake__resp_server_t *server)
{
    server->store->env->ops->timer_cancel(server->store->env, &server->sentinel.timer);
}

/* Returns whether the node is available, and remembers that a Sentinel client may now connect to it. */
static bool offer_node(cake__resp_server_t *server)
{
    if (!server->context.phase.is_joined || atomic_load(&server->sentinel.is_leaderless) ||
        cake__overruled_dbs(server) != 0)
        return false;
    atomic_store(&server->sentinel.has_named_itself, true);
    return true;
}

/* ---- The command ------------------------------------------------------------------------------------------------- */

/* Returns false, and replies with the error, if the node has no address that it could report to this client. */
static bool check_address(cake__resp_call_t *call)
{
    if (!cake__has_client(cake__session_of(call))) /* The leader runs the command for a client of any node. */
        return cake__reject(call, "ERR SENTINEL cannot report an address in a transaction or script; send it alone");
    cake__sentinel_t *sentinel = &cake__client_of(call)->server->sentinel;
    const cake_addr_t *peer = &cake__session_of(call)->peer;
    if (sentinel->port == 0)
        return cake__reject(call,
                            "ERR SENTINEL cannot report an address, because this node has no TCP port: set --redis");
    if (sentinel->is_host_local && peer->family != 0 && !cake__addr_is_loopback(peer))
        return cake__reject(call, "ERR SENTINEL cannot report a wildcard address: set --redis to a specific address of "
                                  "this machine, or set replica-announce-ip");
    if (call->argc > 2)
        remember_service(sentinel, call->argv[2]);
    return true;
}

static void reply_address(cake__resp_call_t *call)
{
    if (!check_address(call))
        return;
    const cake__sentinel_t *sentinel = &cake__client_of(call)->server->sentinel;
    if (!offer_node(cake__client_of(call)->server)) { /* The client then asks the next node. */
        cake__reply_null_array(&call->reply);
        return;
    }
    cake__reply_array(&call->reply, 2);
    cake__reply_text(&call->reply, sentinel->host);
    cake__reply_digits(&call->reply, sentinel->port);
}

static void reply_master(cake__resp_call_t *call)
{
    const cake__reply_t *reply = &call->reply;
    if (!check_address(call))
        return;
    const cake__sentinel_t *sentinel = &cake__client_of(call)->server->sentinel;
    if (call->argc == 2)
        cake__reply_array(reply, 1);
    cake__reply_map(reply, 6);
    cake__reply_text(reply, "name");
    cake__reply_bulk(reply, call->argc == 2 ? cake__slice_str(SERVICE) : call->argv[2]);
    cake__reply_pair(reply, "ip", sentinel->host);
    cake__reply_text(reply, "port");
    cake__reply_digits(reply, sentinel->port);
    cake__reply_pair(reply, "flags", offer_node(cake__client_of(call)->server) ? "master" : "s_down,o_down,master");
    cake__reply_pair(reply, "num-slaves", "0");
    cake__reply_pair(reply, "num-other-sentinels", "0");
}

static void reply_no_peers(cake__resp_call_t *call)
{
    cake__reply_array(&call->reply, 0);
}

/* clang-format off */
static const cake__command_t sentinel_subcommands[] = {
    {"get-master-addr-by-name", reply_address, 3, 0, GROUP_SENTINEL, NO_KEYS,
     "name", "Returns the address of this node if it is ready."},
    {"master", reply_master, 3, 0, GROUP_SENTINEL, NO_KEYS, "name", "Describes this node as a master."},
    {"masters", reply_master, 2, 0, GROUP_SENTINEL, NO_KEYS, "", "Lists this node as the only master."},
    {"replicas", reply_no_peers, 3, 0, GROUP_SENTINEL, NO_KEYS, "name", "Returns an empty list."},
    {"sentinels", reply_no_peers, 3, 0, GROUP_SENTINEL, NO_KEYS, "name", "Returns an empty list."},
    {"slaves", reply_no_peers, 3, 0, GROUP_SENTINEL, NO_KEYS, "name", "Returns an empty list."},
    HELP_SUBCOMMAND(GROUP_SENTINEL),
    {NULL},
};

const cake__command_t cake__sentinel_commands[] = {
    {"sentinel", cake__run_subcommand, -2, CMD_NO_DATA | CMD_PRIVATE | CMD_ALLOW_BUSY, GROUP_SENTINEL, NO_KEYS,
     "", "Lets Sentinel clients find a ready node.", .subcommands = sentinel_subcommands},
    {NULL},
};
/* clang-format on */
