/* What tools ask about the server: INFO, ROLE, LATENCY. A figure that this node does not have is left out. */
#include "resp/clients/rights.h"
#include "resp/clients/session.h"
#include "resp/commands/keys.h"
#include "resp/scripts/script.h"
#include "resp/server.h"
#include "storage/storage.h"
#include "store/frontend.h"
#include "types/engine/direct.h"

static void put(cake__buf_t *text, const char *name, uint64_t number)
{
    cake__put_text(text, "%s:%llu\r\n", name, (unsigned long long)number);
}

static void put_server(cake__buf_t *text, const cake__resp_client_t *caller)
{
    const cake__resp_server_t *server = caller->server;
    uint64_t now_ms = cake__current_txn(caller->server)->now_ms,
             up_s = (now_ms - cake__min_u64(now_ms, server->runtime.started_ms)) / 1000;
    cake__put_text(text, "redis_version:" CAKE__REDIS_VERSION "\r\ndatacake_version:%s\r\n", cake_version());
    put(text, "datacake_has_strong_prefixes", server->strong.prefixes.len > 0);
    cake__put_text(text, "redis_git_sha1:00000000\r\nredis_mode:standalone\r\nrun_id:%040llx\r\n",
                   (unsigned long long)server->relay.run);
    put(text, "datacake_node_id", cake_node_id(server->store->node));
    put(text, "arch_bits", 8 * sizeof(void *));
    put(text, "tcp_port", server->addr.port);
    put(text, "server_time_usec", now_ms * 1000);
    put(text, "uptime_in_seconds", up_s);
    put(text, "uptime_in_days", up_s / 86400);
}

/* Counts the keys whose deletion would unblock a client. Only XREADGROUP returns when its key is deleted. */
static uint64_t count_keys_of_blocked_consumers(const cake__resp_server_t *server)
{
    uint64_t count = 0;
    CAKE_LIST_FOR_EACH(topic_link, &server->interests.topics[CAKE__AWAITED])
    {
        bool has_consumer = false;
        CAKE_LIST_FOR_EACH(link, &cake__topic_at(topic_link)->interests)
        {
            const char *command = cake__interest_of_topic(link)->client->last_command;
            has_consumer |= command != NULL && strcmp(command, "xreadgroup") == 0;
        }
        count += has_consumer;
    }
    return count;
}

static void put_clients(cake__buf_t *text, const cake__resp_client_t *caller)
{
    const cake__resp_server_t *server = caller->server;
    uint64_t count = 0, blocked = 0, subscribed = 0, watching = 0;
    CAKE_LIST_FOR_EACH(link, &server->clients)
    {
        const cake__resp_client_t *client = CAKE_CONTAINER_OF(link, cake__resp_client_t, link);
        if (client->is_closing)
            continue;
        count++;
        blocked += client->waits_until_ms != 0 || client->is_held || client->is_paused;
        subscribed += cake__subscriptions(client) > 0;
        watching += client->interests.counts[CAKE__WATCHED] > 0;
    }
    put(text, "connected_clients", count);
    put(text, "maxclients", server->max_clients);
    put(text, "blocked_clients", blocked);
    put(text, "tracking_clients", server->interests.counts[CAKE__TRACKER]);
    put(text, "pubsub_clients", subscribed);
    put(text, "watching_clients", watching);
    put(text, "total_watched_keys", server->interests.by_name[CAKE__WATCHED].count);
    put(text, "total_blocking_keys", server->interests.by_name[CAKE__AWAITED].count);
    put(text, "total_blocking_keys_on_nokey", count_keys_of_blocked_consumers(server));
}

static void put_size(cake__buf_t *text, const char *name, uint64_t bytes)
{
    put(text, name, bytes);
    cake__put_text(text, "%s_human:%.2fM\r\n", name, (double)bytes / (1 << 20));
}

/* As in Redis, used_memory is the number that maxmemory limits. */
static void put_consistent_memory(cake__buf_t *text, const cake__resp_server_t *server, uint64_t resident_bytes)
{
    const cake__consistent_t *consistent = &server->consistent;
    const cake__direct_t *direct = server->txn.direct;
    const uint64_t bytes = direct != NULL ? cake__dataset_bytes(direct->dataset) : consistent->status.bytes;
    put_size(text, "maxmemory", consistent->status.settings[CAKE__SETTING_MAX_MEMORY]);
    put_size(text, "used_memory", bytes);
    put_size(text, "used_memory_peak", cake__max_u64(consistent->peak_bytes, bytes));
    put(text, "used_memory_dataset", bytes);
    put(text, "mem_not_counted_for_evict", 0);
    put(text, "lazyfree_pending_objects", 0); /* Deleted keys leave used_memory immediately. */
    if (resident_bytes != 0)
        put_size(text, "used_memory_rss", resident_bytes);
}

static void put_store_memory(cake__buf_t *text, const cake__resp_server_t *server, uint64_t resident_bytes)
{
    put(text, "maxmemory", cake__memory_limit(server->store->storage));
    if (cake__memory_bytes(server->store->storage) != 0)
        put(text, "used_memory_dataset", cake__memory_bytes(server->store->storage));
    if (resident_bytes != 0) {
        put_size(text, "used_memory", resident_bytes);
        put(text, "used_memory_rss", resident_bytes);
    }
}

static void put_memory(cake__buf_t *text, const cake__resp_client_t *caller)
{
    const cake__resp_server_t *server = caller->server;
    cake_redis_usage_t usage = {0};
    if (server->usage != NULL)
        server->usage(&usage);
    if (server->dbs[caller->db].is_consistent)
        put_consistent_memory(text, server, usage.resident_bytes);
    else
        put_store_memory(text, server, usage.resident_bytes);
    cake__put_text(text, "maxmemory_policy:%s\r\n", cake__eviction_policy(caller));
    put(text, "used_memory_lua", server->scripts == NULL ? 0 : server->scripts->bytes);
    put(text, "number_of_cached_scripts",
        server->dbs[caller->db].is_consistent ? server->consistent.status.scripts
        : server->scripts == NULL             ? 0
                                              : server->scripts->count + server->scripts->pinned);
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
static void put_persistence(cake__buf_t *text, const cake__resp_client_t *caller)
{
    const cake__resp_server_t *server = caller->server;
    put(text, "loading", !server->store->is_joined);
    put(text, "rdb_bgsave_in_progress", 0);
    put(text, "aof_enabled", cake__executor_is_durable(&server->consistent.executor));
    put(text, "aof_rewrite_in_progress", 0);
    if (server->consistent.dbs == 0)
        return;
    put(text, "rdb_changes_since_last_save", server->consistent.status.changes);
    const int err = find_replica(server).state.err;
    const char *status = err == CAKE_EIO || err == CAKE_ENOSPC ? "err" : "ok";
    cake__put_text(text, "rdb_last_bgsave_status:%s\r\naof_last_write_status:%s\r\n", status, status);
}

static void put_stats(cake__buf_t *text, const cake__resp_client_t *caller)
{
    const cake__resp_server_t *server = caller->server;
    const cake__interests_t *interests = &server->interests;
    const cake__dataset_status_t *status = &server->consistent.status;
    put(text, "total_connections_received", server->last_id);
    put(text, "total_commands_processed", server->statistics.commands);
    put(text, "expired_keys", server->news.expired_keys + status->expired_keys);
    put(text, "evicted_keys", cake__evictor_count(server->evictor) + status->evicted_keys);
    if (server->consistent.dbs != 0) {
        put(text, "instantaneous_ops_per_sec", server->consistent.commands_per_second);
        put(text, "keyspace_hits", status->keyspace_hits);
        put(text, "keyspace_misses", status->keyspace_misses);
    }
    put(text, "evicted_clients", server->protection.disconnected);
    put(text, "acl_access_denied_auth", server->protection.failed_logins);
    put(text, "total_net_input_bytes", server->bytes_in);
    put(text, "total_net_output_bytes", server->bytes_out);
    put(text, "rejected_connections", server->rejected);
    put(text, "pubsub_channels", interests->by_name[CAKE__CHANNEL].count);
    put(text, "pubsub_patterns", interests->by_name[CAKE__PATTERN].count);
    put(text, "pubsubshard_channels", interests->by_name[CAKE__SHARD].count);
    put(text, "datacake_messages_relayed", server->relay.sent);
    put(text, "datacake_messages_lost", server->relay.lost);
    put(text, "tracking_total_keys", interests->by_name[CAKE__CACHED].count);
    put(text, "tracking_total_items", interests->counts[CAKE__CACHED]);
    put(text, "tracking_total_prefixes", interests->by_name[CAKE__PREFIX].count);
    put(text, "total_error_replies", server->statistics.errors);
}

/* Other nodes are no replicas as Redis has them: clients would take them for read-only, and look for their ports. */
static void put_replication(cake__buf_t *text, const cake__resp_client_t *caller)
{
    const cake__resp_server_t *server = caller->server;
    uint64_t replicas = 0, there = 0;
    for (cake__peer_view_t view = {0}; cake__store_next_peer(server->store, &view);) {
        replicas += view.is_replica;
        there += view.is_replica && view.is_up;
    }
    cake__put_text(text, "role:master\r\nconnected_slaves:0\r\n");
    put(text, "master_repl_offset", find_replica(server).state.commit_index);
    put(text, "datacake_other_replicas", replicas);
    put(text, "datacake_other_replicas_there", there);
}

/* Only the leader knows the lag of the members. */
static void put_raft(cake__buf_t *text, const cake__resp_client_t *caller)
{
    const cake__resp_server_t *server = caller->server;
    const local_replica_t replica = find_replica(server);
    const cake_group_state_t *state = &replica.state;
    const uint16_t self = cake_node_id(server->store->node);
    const uint16_t leader = cake__executor_leader(&server->consistent.executor);
    cake__put_text(text, "raft_group:" CAKE_REDIS_GROUP "\r\nraft_role:%s\r\n",
                   !replica.has_replica ? "proxy"
                   : leader == self     ? "leader"
                                        : "follower");
    put(text, "raft_leader", leader);
    if (!replica.has_replica)
        return;
    put(text, "raft_healthy", state->err == 0);
    put(text, "raft_term", state->term);
    put(text, "raft_last_index", state->last_index);
    put(text, "raft_commit_index", state->commit_index);
    put(text, "raft_applied_index", state->applied_index);
    put(text, "raft_snapshot_index", state->snapshot_index);
    put(text, "raft_members", state->member_count);
    for (size_t i = 0; i < state->member_count; i++) {
        const cake_group_member_t *member = &state->members[i];
        cake__put_text(text, "raft_member%zu:node=%u,voter=%d,reachable=%d", i, member->node_id, member->is_voter,
                       member->is_reachable);
        if (leader == self)
            cake__put_text(text, ",lag=%llu", (unsigned long long)member->lag);
        cake__put_text(text, "\r\n");
    }
}

static void put_cpu(cake__buf_t *text, const cake__resp_client_t *caller)
{
    const cake__resp_server_t *server = caller->server;
    cake_redis_usage_t usage = {0};
    if (server->usage == NULL)
        return;
    server->usage(&usage);
    cake__put_text(text, "used_cpu_sys:%.6f\r\nused_cpu_user:%.6f\r\n", (double)usage.system_us / 1e6,
                   (double)usage.user_us / 1e6);
}

static void put_commands(cake__buf_t *text, const cake__resp_client_t *caller)
{
    const cake__resp_server_t *server = caller->server;
    for (const cake__command_slot_t *slot = server->runtime.table.slots;
         slot < server->runtime.table.slots + CAKE__COMMAND_SLOTS; slot++)
        if (slot->calls + slot->rejected > 0)
            cake__put_text(
                text, "cmdstat_%s:calls=%llu,usec=%llu,usec_per_call=%.2f,rejected_calls=%llu,failed_calls=%llu\r\n",
                slot->command->name, (unsigned long long)slot->calls, (unsigned long long)(slot->ns / 1000),
                (double)slot->ns / 1000 / (double)cake__max_u64(slot->calls, 1), (unsigned long long)slot->rejected,
                (unsigned long long)slot->failed);
}

static void put_errors(cake__buf_t *text, const cake__resp_client_t *caller)
{
    const cake__resp_server_t *server = caller->server;
    const struct cake__error_count *codes = server->statistics.codes;
    for (size_t i = 0; i < CAKE__ERROR_CODES && codes[i].count > 0; i++)
        cake__put_text(text, "errorstat_%s:count=%llu\r\n", codes[i].code, (unsigned long long)codes[i].count);
}

static void put_cluster(cake__buf_t *text, const cake__resp_client_t *caller)
{
    put(text, "cluster_enabled", 0);
}

static void put_consistent_db(cake__buf_t *text, const cake__resp_server_t *server, unsigned db)
{
    const cake__dataset_status_t *status = &server->consistent.status;
    if (status->keys[db] > 0)
        cake__put_text(text, "db%u:keys=%llu,expires=%llu,avg_ttl=0\r\n", db, (unsigned long long)status->keys[db],
                       (unsigned long long)status->expiring[db]);
    cake__put_text(text, "datacake_db%u:kind=consistent,keyspace=%s\r\n", db, server->dbs[db].keys.keyspace);
}

/* The count of a large database may be outdated. If there are only strings, the number of records is exact. */
static void put_keyspace(cake__buf_t *text, const cake__resp_client_t *caller)
{
    const cake__resp_server_t *server = caller->server;
    for (unsigned i = 0; i < CAKE_REDIS_DBS_MAX; i++) {
        const cake__resp_db_t *db = &server->dbs[i];
        if (!db->is_there || !cake__may_see_db(caller, i))
            continue;
        if (db->is_consistent) {
            put_consistent_db(text, server, i);
            continue;
        }
        size_t records = cake__store_live_records(server->store, db->keys.name);
        const cake__key_count_t *count = &db->counter.last;
        const bool has_only_strings = db->keys.directory.read.is_over && db->keys.directory.keys.count == 0;
        const size_t keys = has_only_strings ? records : (size_t)cake__min_u64(count->keys, records);
        if (keys > 0)
            cake__put_text(text, "db%u:keys=%zu,expires=%zu,avg_ttl=%.0f\r\n", i, keys,
                           (size_t)cake__min_u64(count->expiring, keys),
                           count->ttl_sum_ms / (double)cake__max_u64(count->expiring, 1));
        cake__put_text(text, "datacake_db%u:kind=%s,keyspace=%s,level=%s,records=%zu\r\n", i,
                       db->is_strong  ? "strong"
                       : db->is_cache ? "cache"
                                      : "data",
                       db->keys.keyspace, cake_consistency_name(db->level), records);
    }
}

static bool is_requested(const cake__resp_call_t *call, const char *section)
{
    const bool is_default = strcmp(section, "commandstats") != 0;
    bool is_named = call->argc == 1 && is_default;
    for (const cake_slice_t *word = call->argv + 1; word < call->argv + call->argc; word++)
        is_named |= cake__arg_is(*word, section) || cake__arg_is(*word, "all") || cake__arg_is(*word, "everything") ||
                    (is_default && cake__arg_is(*word, "default"));
    return is_named;
}

bool cake__info_reports_dataset(const cake__resp_call_t *call)
{
    return is_requested(call, "keyspace") || is_requested(call, "memory") || is_requested(call, "stats");
}

/* Keys cannot be counted during a write, so an INFO that overtakes one reports the previous count. */
bool cake__info_prepare(const cake__resp_call_t *call)
{
    if (cake__client_of(call)->has_counted_keys || !is_requested(call, "keyspace"))
        return true;
    cake__client_of(call)->has_counted_keys = true;
    return !cake__housekeeping_count_keys(cake__client_of(call)->server) ||
           cake__client_of(call)->server->step.is_writing;
}

static void run_info(cake__resp_call_t *call)
{
    static const struct {
        const char *name, *title;
        void (*put)(cake__buf_t *text, const cake__resp_client_t *caller);
        bool is_for_scripts; /* The section reads nothing that the event loop owns during a step. */
    } sections[] = {{"server", "Server", put_server, true},
                    {"clients", "Clients", put_clients},
                    {"memory", "Memory", put_memory, true},
                    {"persistence", "Persistence", put_persistence},
                    {"stats", "Stats", put_stats},
                    {"replication", "Replication", put_replication},
                    {"raft", "Raft", put_raft},
                    {"cpu", "CPU", put_cpu, true},
                    {"commandstats", "Commandstats", put_commands},
                    {"errorstats", "Errorstats", put_errors},
                    {"cluster", "Cluster", put_cluster, true},
                    {"keyspace", "Keyspace", put_keyspace}};
    const cake__resp_server_t *server = cake__client_of(call)->server;
    const bool is_in_script = server->step.is_reading || call->txn->direct != NULL;
    cake__buf_t text;
    cake__buf_init(&text, call->txn->alloc);
    for (size_t i = 0; i < CAKE_COUNT_OF(sections); i++) {
        if (!is_requested(call, sections[i].name) || (is_in_script && !sections[i].is_for_scripts) ||
            (sections[i].put == put_raft && server->consistent.dbs == 0))
            continue;
        cake__put_text(&text, "%s# %s\r\n", text.len == 0 ? "" : "\r\n", sections[i].title);
        sections[i].put(&text, cake__client_of(call));
    }
    cake__reply_verbatim(&call->reply, &text);
}

/* Within a step: it looks at nothing that is the loop's. */
static void run_memory_stats(cake__resp_call_t *call)
{
    const cake__resp_server_t *server = cake__client_of(call)->server;
    cake_redis_usage_t usage = {0};
    if (server->usage != NULL)
        server->usage(&usage);
    const struct {
        const char *name;
        uint64_t bytes;
    } figures[] = {{"total.allocated", usage.resident_bytes},
                   {"dataset.bytes", cake__memory_bytes(server->store->storage)},
                   {"lua.caches", server->scripts == NULL ? 0 : server->scripts->bytes}};
    cake__reply_map(&call->reply, CAKE_COUNT_OF(figures));
    for (size_t i = 0; i < CAKE_COUNT_OF(figures); i++) {
        cake__reply_text(&call->reply, figures[i].name);
        cake__reply_integer(&call->reply, (int64_t)figures[i].bytes);
    }
}

static void run_role(cake__resp_call_t *call)
{
    cake__reply_array(&call->reply, 3);
    cake__reply_text(&call->reply, "master");
    cake__reply_integer(&call->reply, 0);
    cake__reply_array(&call->reply, 0);
}

/* ---- LATENCY: as in Redis with its monitor turned off -------------------------------------------------------------*/

static void tell_none(cake__resp_call_t *call)
{
    cake__reply_array(&call->reply, 0);
}

static void tell_no_histogram(cake__resp_call_t *call)
{
    cake__reply_map(&call->reply, 0);
}

/* clang-format off */
static const cake__command_t latency_subcommands[] = {
    {"histogram", tell_no_histogram, -2, 0, GROUP_SERVER, NO_KEYS,
     "[command...]", "Returns an empty map.", .categories = ACL_ADMIN},
    {"history", tell_none, 3, 0, GROUP_SERVER, NO_KEYS, "event", "Returns an empty list.", .categories = ACL_ADMIN},
    {"latest", tell_none, 2, 0, GROUP_SERVER, NO_KEYS, "", "Returns an empty list.", .categories = ACL_ADMIN},
    HELP_SUBCOMMAND(GROUP_SERVER),
    {NULL},
};

static const cake__command_t memory_subcommands[] = {
    {"purge", cake__run_ok, 2, 0, GROUP_SERVER, NO_KEYS, "", "Has no effect."},
    {"stats", run_memory_stats, 2, 0, GROUP_SERVER, NO_KEYS,
     "", "Returns the memory of the process, the keys and Lua."},
    {"usage", cake__run_memory_usage, -3, CMD_READONLY, GROUP_SERVER, {KEY(2, KEY_RO)},
     "key [SAMPLES count]", "Estimates the size of a key in bytes."},
    HELP_SUBCOMMAND(GROUP_SERVER),
    {NULL},
};

const cake__command_t cake__info_commands[] = {
    {"info", run_info, -1, CMD_ON_LOOP, GROUP_SERVER, NO_KEYS,
     "[section...]", "Returns the state and the counters of the server.", .role = ROLE_INFO,
     .categories = ACL_DANGEROUS},
    {"latency", cake__run_subcommand, -2, CMD_NO_DATA, GROUP_SERVER, NO_KEYS,
     "", "Replies like Redis with its latency monitor turned off.", .subcommands = latency_subcommands},
    {"memory", cake__run_subcommand, -2, CMD_READONLY, GROUP_SERVER, {KEY(2, 0)},
     "", "Inspects the use of memory.", .subcommands = memory_subcommands},
    {"role", run_role, 1, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST, GROUP_SERVER, NO_KEYS,
     "", "Returns master, because every node accepts writes.", .categories = ACL_ADMIN},
    {NULL},
};
/* clang-format on */
