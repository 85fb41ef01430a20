/* info.c implements INFO, MEMORY, ROLE and LATENCY. INFO omits the fields for which this node has no value. */
#include "resp/session/rights.h"
#include "resp/session/commands.h"
#include "resp/commands/keys.h"
#include "resp/modes/consistent/node/saving.h"
#include "resp/scripts/script.h"
#include "resp/server/server.h"
#include "storage/storage.h"
#include "store/frontend.h"
#include "types/engine/direct.h"

/* The members are 0 if the application provides no values. */
static cake_redis_usage_t read_usage(const cake__resp_context_t *context)
{
    cake_redis_usage_t usage = {0};
    if (context->usage != NULL)
        context->usage(&usage);
    return usage;
}

static void put_server(cake__buf_t *text, const cake__session_t *caller)
{
    const cake__resp_context_t *context = caller->context;
    uint64_t now_ms = cake__current_txn(caller->context)->now_ms,
             up_s = (now_ms - cake__min_u64(now_ms, context->runtime.started_ms)) / 1000;
    cake__put_text(text, "redis_version:" CAKE__REDIS_VERSION "\r\ndatacake_version:%s\r\n", cake_version());
    cake__info_put(text, "datacake_has_strong_prefixes", context->strong != NULL && context->strong->prefixes.len > 0);
    cake__put_text(text, "redis_git_sha1:00000000\r\nredis_mode:%s\r\nrun_id:%040llx\r\n",
                   caller->is_cluster ? "cluster" : "standalone", (unsigned long long)context->run_id);
    cake__info_put(text, "datacake_node_id", cake_node_id(context->store->node));
    const cake_redis_usage_t usage = read_usage(context);
    if (usage.os[0] != '\0')
        cake__put_text(text, "os:%.*s\r\n", (int)sizeof usage.os, usage.os);
    cake__info_put(text, "arch_bits", 8 * sizeof(void *));
    if (usage.process_id != 0)
        cake__info_put(text, "process_id", usage.process_id);
    cake__info_put(text, "tcp_port", cake__local_addr(caller)->port);
    cake__info_put(text, "server_time_usec", now_ms * 1000);
    cake__info_put(text, "uptime_in_seconds", up_s);
    cake__info_put(text, "uptime_in_days", up_s / 86400);
}

static void put_clients(cake__buf_t *text, const cake__session_t *caller)
{
    const cake__resp_server_t *server = cake__server_of(caller->context);
    uint64_t count = 0, blocked = 0, subscribed = 0, watching = 0;
    CAKE_LIST_FOR_EACH(link, &server->context.sessions)
    {
        const cake__resp_client_t *client = CAKE_CONTAINER_OF(link, cake__resp_client_t, session.link);
        if (client->session.is_closing)
            continue;
        count++;
        blocked += client->session.state.blocked_until_ms != 0 || client->session.status == CAKE__SESSION_HELD ||
                   client->session.obstacle == CAKE__OBSTACLE_PAUSE;
        subscribed += cake__subscriptions(&client->session) > 0;
        watching += client->session.interests.counts[CAKE__WATCHED] > 0;
    }
    cake__info_put(text, "connected_clients", count);
    cake__info_put(text, "maxclients", server->max_clients);
    cake__info_put(text, "blocked_clients", blocked);
    cake__info_put(text, "tracking_clients", server->context.interests.counts[CAKE__TRACKER]);
    cake__info_put(text, "pubsub_clients", subscribed);
    cake__info_put(text, "watching_clients", watching);
    cake__info_put(text, "total_watched_keys", server->context.interests.by_name[CAKE__WATCHED].count);
    cake__info_put(text, "total_blocking_keys", server->context.waiters.by_name.count);
    cake__info_put(text, "total_blocking_keys_on_nokey", cake__waiters_count_group_keys(&server->context.waiters));
}

static void put_memory(cake__buf_t *text, const cake__session_t *caller)
{
    const cake__resp_context_t *context = caller->context;
    const cake_redis_usage_t usage = read_usage(context);
    const cake__resp_db_t *db = cake__selected_db(caller);
    const uint64_t scripts = db->mode->put_memory(db, usage.resident_bytes, text);
    if (usage.resident_bytes != 0)
        cake__info_put_size(text, "used_memory_rss", usage.resident_bytes);
    if (usage.allocated_bytes != 0)
        cake__put_text(text, "mem_fragmentation_ratio:%.2f\r\n",
                       (double)usage.active_bytes / (double)usage.allocated_bytes);
    if (usage.system_memory_bytes != 0)
        cake__info_put_size(text, "total_system_memory", usage.system_memory_bytes);
    cake__put_text(text, "maxmemory_policy:%s\r\n", db->mode->settings(db).eviction_policy);
    cake__info_put(text, "used_memory_lua", context->scripts == NULL ? 0 : context->scripts->bytes);
    cake__info_put(text, "number_of_cached_scripts", scripts);
}

typedef struct {
    bool has_replica;
    cake_group_state_t state; /* The strings of the state are no longer valid. */
} local_replica_t;

static void copy_replica(const cake_group_state_t *state, void *arg)
{
    if (strcmp(state->name, CAKE_REDIS_GROUP) == 0)
        *(local_replica_t *)arg = (local_replica_t){true, *state};
}

static local_replica_t find_replica(const cake__resp_server_t *server)
{
    local_replica_t replica = {.has_replica = false};
    if (server->consistent.dbs != 0)
        (void)cake_groups_list(server->consistent.groups, copy_replica, &replica);
    return replica;
}

/* The write-ahead log of the consistent databases has the role of the append-only file. */
static void put_persistence(cake__buf_t *text, const cake__session_t *caller)
{
    const cake__resp_server_t *server = cake__server_of(caller->context);
    cake__info_put(text, "loading", !server->store->is_joined);
    cake__saving_put_info(&server->consistent, text);
    cake__info_put(text, "aof_enabled", cake__executor_is_durable(&server->consistent.home.executor));
    cake__info_put(text, "aof_rewrite_in_progress", 0);
    cake__info_put(text, "aof_rewrite_scheduled", 0);
    if (server->consistent.dbs == 0)
        return;
    const int err = find_replica(server).state.err;
    const char *status = err == CAKE_EIO || err == CAKE_ENOSPC ? "err" : "ok";
    cake__put_text(text, "rdb_last_bgsave_status:%s\r\naof_last_write_status:%s\r\n",
                   cake__saving_has_failed(&server->consistent) ? "err" : status, status);
}

static void put_stats(cake__buf_t *text, const cake__session_t *caller)
{
    const cake__resp_server_t *server = cake__server_of(caller->context);
    const cake__interests_t *interests = &server->context.interests;
    const cake__dataset_status_t *status = &server->consistent.status;
    cake__info_put(text, "total_connections_received", server->accepted);
    cake__info_put(text, "total_commands_processed", server->context.statistics.commands);
    cake__info_put(text, "expired_keys", server->context.statistics.expired_keys + status->expired_keys);
    cake__info_put(text, "evicted_keys", cake__evictor_count(server->merging.evictor) + status->evicted_keys);
    if (server->consistent.dbs != 0) {
        cake__info_put(text, "instantaneous_ops_per_sec", server->consistent.commands_per_second);
        cake__info_put(text, "keyspace_hits", status->keyspace_hits);
        cake__info_put(text, "keyspace_misses", status->keyspace_misses);
    }
    cake__info_put(text, "evicted_clients", server->protection.disconnected);
    cake__info_put(text, "client_output_buffer_limit_disconnections", server->protection.over_output_limits);
    cake__info_put(text, "total_forks", 0); /* Snapshots need no child process. */
    cake__info_put(text, "latest_fork_usec", 0);
    cake__info_put(text, "acl_access_denied_auth", server->protection.failed_logins);
    cake__info_put(text, "total_net_input_bytes", server->bytes_in);
    cake__info_put(text, "total_net_output_bytes", server->bytes_out);
    cake__info_put(text, "rejected_connections", server->rejected);
    cake__info_put(text, "pubsub_channels", interests->by_name[CAKE__CHANNEL].count);
    cake__info_put(text, "pubsub_patterns", interests->by_name[CAKE__PATTERN].count);
    cake__info_put(text, "pubsubshard_channels", interests->by_name[CAKE__SHARD].count);
    cake__info_put(text, "datacake_messages_relayed", server->relay.sent);
    cake__info_put(text, "datacake_messages_lost", server->relay.lost);
    cake__info_put(text, "tracking_total_keys", interests->by_name[CAKE__CACHED].count);
    cake__info_put(text, "tracking_total_items", interests->counts[CAKE__CACHED]);
    cake__info_put(text, "tracking_total_prefixes", interests->by_name[CAKE__PREFIX].count);
    cake__info_put(text, "total_error_replies", server->context.statistics.errors);
}

/* The other nodes are not listed as replicas, because clients would treat them as read-only and look for their ports.
 * */
static void put_role(cake__buf_t *text, const cake__session_t *caller)
{
    cake__put_text(text, "role:master\r\nconnected_slaves:0\r\nmaster_failover_state:no-failover\r\n");
}

/* The ID and the offset identify a state of the consistent databases. Without them, each start is a new history. */
static void put_replication(cake__buf_t *text, const cake__session_t *caller)
{
    const cake__resp_server_t *server = cake__server_of(caller->context);
    uint64_t replicas = 0, there = 0;
    for (cake__peer_view_t view = {0}; cake__store_next_peer(server->store, &view);) {
        replicas += view.is_replica;
        there += view.is_replica && view.is_up;
    }
    const uint64_t history = server->consistent.home.executor.history;
    put_role(text, caller);
    cake__put_text(text, "master_replid:%040llx\r\n",
                   (unsigned long long)(history != 0 ? history : server->context.run_id));
    cake__info_put(text, "master_repl_offset", find_replica(server).state.commit_index);
    cake__info_put(text, "repl_backlog_active", 0);
    cake__info_put(text, "datacake_other_replicas", replicas);
    cake__info_put(text, "datacake_other_replicas_there", there);
}

/* Only the leader knows the lag of the members. */
static void put_raft(cake__buf_t *text, const cake__session_t *caller)
{
    const cake__resp_server_t *server = cake__server_of(caller->context);
    const local_replica_t replica = find_replica(server);
    const cake_group_state_t *state = &replica.state;
    const uint16_t self = cake_node_id(server->store->node);
    const uint16_t leader = cake__executor_leader(&server->consistent.home.executor);
    cake__put_text(text, "raft_group:" CAKE_REDIS_GROUP "\r\nraft_role:%s\r\n",
                   !replica.has_replica ? "proxy"
                   : leader == self     ? "leader"
                                        : "follower");
    cake__info_put(text, "raft_leader", leader);
    if (!replica.has_replica)
        return;
    cake__info_put(text, "raft_healthy", state->err == 0);
    cake__info_put(text, "raft_term", state->term);
    cake__info_put(text, "raft_last_index", state->last_index);
    cake__info_put(text, "raft_commit_index", state->commit_index);
    cake__info_put(text, "raft_applied_index", state->applied_index);
    cake__info_put(text, "raft_snapshot_index", state->snapshot_index);
    cake__info_put(text, "raft_members", state->member_count);
    for (size_t i = 0; i < state->member_count; i++) {
        const cake_group_member_t *member = &state->members[i];
        cake__put_text(text, "raft_member%zu:node=%u,voter=%d,reachable=%d", i, member->node_id, member->is_voter,
                       member->is_reachable);
        if (leader == self)
            cake__put_text(text, ",lag=%llu", (unsigned long long)member->lag);
        cake__put_text(text, "\r\n");
    }
}

static void put_cpu(cake__buf_t *text, const cake__session_t *caller)
{
    const cake__resp_context_t *context = caller->context;
    cake_redis_usage_t usage = {0};
    if (context->usage == NULL)
        return;
    context->usage(&usage);
    cake__put_text(text, "used_cpu_sys:%.6f\r\nused_cpu_user:%.6f\r\n", (double)usage.system_us / 1e6,
                   (double)usage.user_us / 1e6);
}

static void put_commands(cake__buf_t *text, const cake__session_t *caller)
{
    const cake__resp_server_t *server = cake__server_of(caller->context);
    for (const cake__command_slot_t *slot = server->context.runtime.table.slots;
         slot < server->context.runtime.table.slots + CAKE__COMMAND_SLOTS; slot++)
        if (slot->calls + slot->rejected > 0)
            cake__put_text(
                text, "cmdstat_%s:calls=%llu,usec=%llu,usec_per_call=%.2f,rejected_calls=%llu,failed_calls=%llu\r\n",
                slot->command->name, (unsigned long long)slot->calls, (unsigned long long)(slot->ns / 1000),
                (double)slot->ns / 1000 / (double)cake__max_u64(slot->calls, 1), (unsigned long long)slot->rejected,
                (unsigned long long)slot->failed);
}

static void put_errors(cake__buf_t *text, const cake__session_t *caller)
{
    const cake__resp_server_t *server = cake__server_of(caller->context);
    const struct cake__error_count *codes = server->context.statistics.codes;
    for (size_t i = 0; i < CAKE__ERROR_CODES && codes[i].count > 0; i++)
        cake__put_text(text, "errorstat_%s:count=%llu\r\n", codes[i].code, (unsigned long long)codes[i].count);
}

static void put_cluster(cake__buf_t *text, const cake__session_t *caller)
{
    cake__info_put(text, "cluster_enabled", caller->is_cluster);
}

static void put_keyspace(cake__buf_t *text, const cake__session_t *caller)
{
    for (unsigned i = 0; i < (caller->is_cluster ? 1 : CAKE_REDIS_DBS_MAX); i++) {
        const cake__resp_db_t *db = &caller->context->dbs[i];
        if (db->exists && cake__may_see_db(caller, i))
            db->mode->put_keyspace(db, text);
    }
}

static void run_info(cake__resp_call_t *call)
{
    static const struct {
        const char *name, *title;
        void (*put)(cake__buf_t *text, const cake__session_t *caller);
        void (*put_in_script)(cake__buf_t *text, const cake__session_t *caller); /* It reads only the context. */
    } sections[] = {{"server", "Server", put_server, put_server},
                    {"clients", "Clients", put_clients},
                    {"memory", "Memory", put_memory, put_memory},
                    {"persistence", "Persistence", put_persistence},
                    {"stats", "Stats", put_stats},
                    {"replication", "Replication", put_replication, put_role},
                    {"raft", "Raft", put_raft},
                    {"cpu", "CPU", put_cpu, put_cpu},
                    {"commandstats", "Commandstats", put_commands},
                    {"errorstats", "Errorstats", put_errors},
                    {"cluster", "Cluster", put_cluster, put_cluster},
                    {"keyspace", "Keyspace", put_keyspace}};
    const cake__resp_context_t *context = cake__session_of(call)->context;
    const bool is_in_script = context->phase.is_reading || call->txn->direct != NULL;
    cake__buf_t text;
    cake__buf_init(&text, call->txn->alloc);
    for (size_t i = 0; i < CAKE_COUNT_OF(sections); i++) {
        if (!cake__info_includes(call, sections[i].name) || (is_in_script && sections[i].put_in_script == NULL) ||
            (sections[i].put == put_raft && context->consistent->dbs == 0))
            continue;
        cake__put_text(&text, "%s# %s\r\n", text.len == 0 ? "" : "\r\n", sections[i].title);
        (is_in_script ? sections[i].put_in_script : sections[i].put)(&text, cake__session_of(call));
    }
    cake__reply_verbatim(&call->reply, &text);
}

/* The subcommand runs in a step, so it reads nothing that belongs to the event loop. */
static void run_memory_stats(cake__resp_call_t *call)
{
    const cake__resp_context_t *context = cake__session_of(call)->context;
    const cake_redis_usage_t usage = read_usage(context);
    const struct {
        const char *name;
        uint64_t bytes;
    } figures[] = {{"total.allocated", usage.resident_bytes},
                   {"dataset.bytes", cake__memory_bytes(context->store->storage)},
                   {"lua.caches", context->scripts == NULL ? 0 : context->scripts->bytes}};
    cake__reply_map(&call->reply, CAKE_COUNT_OF(figures));
    for (size_t i = 0; i < CAKE_COUNT_OF(figures); i++) {
        cake__reply_text(&call->reply, figures[i].name);
        cake__reply_integer(&call->reply, (int64_t)figures[i].bytes);
    }
}

/* The node does not examine its allocator, so the two reports only say where to look. */
static void run_memory_doctor(cake__resp_call_t *call)
{
    cake__buf_t text = {.alloc = call->txn->alloc};
    cake__put_text(&text, "This command makes no diagnosis. See INFO memory, or run: datacake doctor\n");
    cake__reply_verbatim(&call->reply, &text);
}

static void run_malloc_stats(cake__resp_call_t *call)
{
    cake__reply_text(&call->reply, "Statistics of the allocator are not supported. See INFO memory.");
}

static void run_lolwut(cake__resp_call_t *call)
{
    cake__buf_t text = {.alloc = call->txn->alloc};
    cake__put_text(&text, "Datacake ver. %s\n", cake_version());
    cake__reply_verbatim(&call->reply, &text);
}

static void run_lastsave(cake__resp_call_t *call)
{
    cake__reply_integer(&call->reply, (int64_t)cake__saving_last_time(cake__session_of(call)->context->consistent));
}

static void run_role(cake__resp_call_t *call)
{
    cake__reply_array(&call->reply, 3);
    cake__reply_text(&call->reply, "master");
    cake__reply_integer(&call->reply, 0);
    cake__reply_array(&call->reply, 0);
}

/* ---- LATENCY: as in Redis with its monitor turned off -------------------------------------------------------------*/

static void reply_empty_array(cake__resp_call_t *call)
{
    cake__reply_array(&call->reply, 0);
}

static void reply_zero(cake__resp_call_t *call)
{
    cake__reply_integer(&call->reply, 0);
}

static void reply_empty_map(cake__resp_call_t *call)
{
    cake__reply_map(&call->reply, 0);
}

/* clang-format off */
static const cake__command_t latency_subcommands[] = {
    {"histogram", reply_empty_map, -2, 0, GROUP_SERVER, NO_KEYS,
     "[command...]", "Returns an empty map.", .categories = ACL_ADMIN},
    {"history", reply_empty_array, 3, 0, GROUP_SERVER, NO_KEYS, "event", "Returns an empty list.",
     .categories = ACL_ADMIN},
    {"latest", reply_empty_array, 2, 0, GROUP_SERVER, NO_KEYS, "", "Returns an empty list.", .categories = ACL_ADMIN},
    {"reset", reply_zero, -2, 0, GROUP_SERVER, NO_KEYS, "[event...]", "Returns 0.", .categories = ACL_ADMIN},
    HELP_SUBCOMMAND(GROUP_SERVER),
    {NULL},
};

static const cake__command_t memory_subcommands[] = {
    {"doctor", run_memory_doctor, 2, 0, GROUP_SERVER, NO_KEYS, "", "Refers to datacake doctor."},
    {"malloc-stats", run_malloc_stats, 2, 0, GROUP_SERVER, NO_KEYS, "", "Refers to INFO memory."},
    {"purge", cake__run_ok, 2, 0, GROUP_SERVER, NO_KEYS, "", "Has no effect."},
    {"stats", run_memory_stats, 2, 0, GROUP_SERVER, NO_KEYS,
     "", "Returns the memory of the process, the keys and Lua."},
    {"usage", cake__run_memory_usage, -3, CMD_READONLY, GROUP_SERVER, {KEY(2, KEY_RO)},
     "key [SAMPLES count]", "Estimates the size of a key in bytes."},
    HELP_SUBCOMMAND(GROUP_SERVER),
    {NULL},
};

const cake__command_t cake__info_commands[] = {
    {"bgsave", cake__run_bgsave, -1, CMD_INDIRECT | CMD_ADMIN | CMD_NO_SCRIPT | CMD_DATASET, GROUP_SERVER, NO_KEYS,
     "[SCHEDULE]", "Makes every replica of the consistent databases take a snapshot.", .categories = ACL_ADMIN},
    {"info", run_info, -1, CMD_ON_LOOP, GROUP_SERVER, NO_KEYS,
     "[section...]", "Returns the state and the counters of the server.", .role = ROLE_INFO,
     .categories = ACL_DANGEROUS},
    {"lastsave", run_lastsave, 1, CMD_ON_LOOP | CMD_NO_SCRIPT | CMD_FAST, GROUP_SERVER, NO_KEYS,
     "", "Returns the time of the latest snapshot.", .role = ROLE_INFO, .categories = ACL_ADMIN},
    {"latency", cake__run_subcommand, -2, CMD_NO_DATA, GROUP_SERVER, NO_KEYS,
     "", "Replies like Redis with its latency monitor turned off.", .subcommands = latency_subcommands},
    {"lolwut", run_lolwut, -1, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST, GROUP_SERVER, NO_KEYS,
     "[VERSION version]", "Returns the version of Datacake."},
    {"memory", cake__run_subcommand, -2, CMD_READONLY, GROUP_SERVER, {KEY(2, 0)},
     "", "Inspects the use of memory.", .subcommands = memory_subcommands},
    {"role", run_role, 1, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST, GROUP_SERVER, NO_KEYS,
     "", "Returns master, because every node accepts writes.", .categories = ACL_ADMIN},
    {NULL},
};
/* clang-format on */
