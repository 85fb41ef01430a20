/* sentinel.c implements the SENTINEL command, and the availability that sentinel.h describes. */
#include "resp/server/sentinel.h"

#include <stdio.h>

#include "resp/session/commands.h"
#include "resp/server/server.h"
#include "cluster/health/port.h"

#define CHECK_MS 100u
#define GRACE_MS 3000u
#define SERVICE  "mymaster"

/* ---- Announcements ----------------------------------------------------------------------------------------------- */

void cake__sentinel_note_failure(cake__resp_server_t *server, const cake_member_t *member)
{
    cake__sentinel_t *sentinel = &server->sentinel;
    if (!member->is_self && atomic_load(&sentinel->has_named_itself))
        snprintf(sentinel->failed_address, sizeof sentinel->failed_address, "%s", member->address);
}

static void announce_switch(int err, cake_slice_t result, void *arg)
{
    cake__resp_server_t *server = arg;
    char *failed = server->sentinel.failed_address;
    char own[CAKE_ADDR_TEXT_MAX], text[sizeof SERVICE + 4 * CAKE_ADDR_TEXT_MAX];
    server->sentinel.is_confirming = false;
    if (err != 0)
        return;
    cake_addr_format(&server->context.addr, own);
    const char *failed_port = cake__split_address(failed), *own_port = cake__split_address(own);
    snprintf(text, sizeof text, SERVICE " %s %s %s %s", failed, failed_port, own, own_port);
    failed[0] = '\0';
    cake__notices_publish(&server->consistent, cake__slice_str(CAKE__SWITCH_CHANNEL), cake__slice_str(text));
}

/* A node that is cut off also sees the others fail, but must not attract their clients. The node therefore first reads
 * the settings, which succeeds only with a majority. */
static void confirm_switch(cake__resp_server_t *server)
{
    cake__sentinel_t *sentinel = &server->sentinel;
    if (sentinel->failed_address[0] == '\0' || sentinel->is_confirming || cake__overruled_dbs(server) != 0)
        return;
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
    if (server->consistent.dbs == 0)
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
    server->sentinel.timer = CAKE_TIMER_INIT(check_leader, server);
    if (server->consistent.dbs == 0)
        return;
    atomic_store(&server->sentinel.is_leaderless, true);
    cake__timer_arm_ms(server->store->env, &server->sentinel.timer, 0);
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

/* Returns false, and replies with the error, if the Redis port has no address that it could report. */
static bool own_host(cake__resp_call_t *call, char host[CAKE_ADDR_TEXT_MAX])
{
    static const uint8_t any[16] = {0};
    cake_addr_t addr = cake__session_of(call)->context->addr;
    if (addr.family == 0)
        return cake__reject(call,
                            "ERR SENTINEL cannot report an address, because this node has no TCP port: set --redis");
    if (memcmp(addr.ip, any, addr.family == 4 ? 4 : 16) == 0) {
        cake__reply_error(
            &call->reply,
            "ERR SENTINEL cannot report a wildcard address: set --redis to a specific address of this machine");
        return false;
    }
    cake__format_ip(&addr, host);
    return true;
}

static void reply_address(cake__resp_call_t *call)
{
    char host[CAKE_ADDR_TEXT_MAX];
    if (!own_host(call, host))
        return;
    if (!offer_node(cake__client_of(call)->server)) { /* The client then asks the next node. */
        cake__reply_null_array(&call->reply);
        return;
    }
    cake__reply_array(&call->reply, 2);
    cake__reply_text(&call->reply, host);
    cake__reply_digits(&call->reply, cake__client_of(call)->server->context.addr.port);
}

static void reply_master(cake__resp_call_t *call)
{
    const cake__reply_t *reply = &call->reply;
    char host[CAKE_ADDR_TEXT_MAX];
    if (!own_host(call, host))
        return;
    if (call->argc == 2)
        cake__reply_array(reply, 1);
    cake__reply_map(reply, 6);
    cake__reply_text(reply, "name");
    cake__reply_bulk(reply, call->argc == 2 ? cake__slice_str(SERVICE) : call->argv[2]);
    cake__reply_pair(reply, "ip", host);
    cake__reply_text(reply, "port");
    cake__reply_digits(reply, cake__client_of(call)->server->context.addr.port);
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
