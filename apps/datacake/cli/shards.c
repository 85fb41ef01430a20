/* shards.c implements `datacake shards`, which shows the sharded keyspaces, and shows and controls the sharded
 * databases. */
#include "client/ask.h"
#include "diagnosis/findings.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <datacake/redis.h>

#define CHECK_DEFAULT_S 60u
#define SHOWN_LOCK_MS   1000 /* A lock usually lasts for a few commits. */

static void append_ids(text_t *text, const json_t *ids)
{
    for (size_t i = 0; i < json_array_size(ids); i++)
        text_printf(text, "%s%lld", i == 0 ? "" : ",", (long long)json_integer_value(json_array_get(ids, i)));
    text_add(text, json_array_size(ids) == 0 ? "-" : "");
}

/* ---- Sharded keyspaces ------------------------------------------------------------------------------------------- */

static void append_nodes(text_t *text, const char *label, const json_t *ids)
{
    if (json_array_size(ids) == 0)
        return;
    text_add(text, label);
    append_ids(text, ids);
}

/* Returns whether no replica has reported the size of the shard. */
static bool is_uncounted(const json_t *shard)
{
    return json_array_size(json_object_get(shard, "missing")) == json_array_size(json_object_get(shard, "replicas"));
}

static const char *format_documents(const json_t *owner, bool is_known, char out[24])
{
    snprintf(out, 24, "%lld", number_of(owner, "documents"));
    return is_known ? out : "unknown";
}

static void print_store_shard(const json_t *shard)
{
    const json_t *slots = json_object_get(shard, "slots");
    const char *state = text_of(shard, "state");
    text_t replicas = TEXT_INIT(0), notes = TEXT_INIT(0);
    char documents[24];
    append_ids(&replicas, json_object_get(shard, "replicas"));
    text_add(&notes, strcmp(state, "under_replicated") == 0 ? "under-replicated" : state);
    append_nodes(&notes, "; missing ", json_object_get(shard, "missing"));
    append_nodes(&notes, "; copying to ", json_object_get(shard, "incoming"));
    if (json_array_size(json_object_get(shard, "incoming")) > 0 && number_of(shard, "bytes") > 0)
        text_printf(&notes, " (%s of %s)", phrase_bytes(number_of(shard, "copied_bytes")).text,
                    phrase_bytes(number_of(shard, "bytes")).text);
    append_nodes(&notes, "; erasing on ", json_object_get(shard, "former"));
    printf("%5lld %5lld-%-5lld  %-12s %11s  %s\n", number_of(shard, "number"),
           (long long)json_integer_value(json_array_get(slots, 0)),
           (long long)json_integer_value(json_array_get(slots, 1)), replicas.failed ? "?" : replicas.data,
           format_documents(shard, !is_uncounted(shard), documents), notes.failed ? "?" : notes.data);
    text_free(&replicas);
    text_free(&notes);
}

static void print_store_node(const json_t *node)
{
    const long long capacity = number_of(node, "capacity_bytes");
    const char *state = !is_so(node, "responded") ? "no response" : is_so(node, "full") ? "full" : "up";
    char documents[24];
    printf("%5lld %7lld %11s %11s  %s%s\n", number_of(node, "id"), number_of(node, "shards"),
           format_documents(node, is_so(node, "responded"), documents),
           capacity == 0 ? "-" : phrase_bytes(capacity).text, state, is_so(node, "leaving") ? "; leaving" : "");
}

static void print_uncounted(const json_t *shards)
{
    size_t count = 0;
    for (size_t i = 0; i < json_array_size(shards); i++)
        count += is_uncounted(json_array_get(shards, i));
    if (count > 0)
        printf("The counts omit %zu of %zu shards, which are down.\n", count, json_array_size(shards));
}

static void print_counts(const json_t *keyspace)
{
    const char *name, *separator = is_so(keyspace, "resizing") ? "Each shard is to have " : "Each shard has ";
    json_t *data_centers = json_object_get(keyspace, "data_centers"), *count;
    json_object_foreach(data_centers, name, count)
    {
        printf("%s%s in %s", separator, phrase_count(json_integer_value(count), "replica").text, name);
        separator = ", and ";
    }
    if (json_object_size(data_centers) > 0)
        puts(".");
    if (is_so(keyspace, "resizing"))
        puts("Some shards still have the previous number of replicas.");
}

static void print_keyspace(const json_t *keyspace)
{
    const json_t *shards = json_object_get(keyspace, "shards"), *shard;
    size_t i;
    if (is_so(keyspace, "deleted")) {
        printf("Keyspace %s is deleted. Its name is reserved until every node has erased its copies or is removed.\n\n",
               text_of(keyspace, "name"));
        return;
    }
    printf("Keyspace %s has %s in %s with %s each.\n", text_of(keyspace, "name"),
           phrase_count(number_of(keyspace, "documents"), "document").text,
           phrase_count((long long)json_array_size(shards), "shard").text,
           phrase_count(number_of(keyspace, "replicas"), "replica").text);
    if (number_of(keyspace, "bytes") >= 1 << 20)
        printf("Its keys and values have about %s.\n", phrase_bytes(number_of(keyspace, "bytes")).text);
    print_counts(keyspace);
    print_uncounted(shards);
    printf("%5s %-11s  %-12s %11s  %s\n", "shard", "   slots", "replicas", "documents", "state");
    json_array_foreach(shards, i, shard) print_store_shard(shard);
    printf("\n");
}

static void advise_on_node(const json_t *node)
{
    const long long id = number_of(node, "id");
    if (is_so(node, "lacks_room"))
        printf("A shard lacks a replica, but does not fit on the disk of node %lld. Free disk space, or add a node.\n",
               id);
    if (is_so(node, "failing_service"))
        printf("Node %lld declines shards, because a shard service fails there. For the cause, run: datacake doctor\n",
               id);
    if (!is_so(node, "responded") && is_so(node, "leaving") && number_of(node, "shards") > 0)
        printf("Node %lld is down, and its shards are not moving. Start the node, add a node in its data center, or "
               "run: datacake forget %lld\n",
               id, id);
}

static void print_store(const json_t *store)
{
    const json_t *item;
    size_t i;
    json_array_foreach(json_object_get(store, "keyspaces"), i, item) print_keyspace(item);
    printf("%5s %7s %11s %11s  %s\n", "node", "shards", "documents", "capacity", "state");
    json_array_foreach(json_object_get(store, "nodes"), i, item) print_store_node(item);
    printf("\n%s\n", is_so(store, "moves_pending") ? "Moves are pending." : "No move is pending.");
    json_array_foreach(json_object_get(store, "nodes"), i, item)
    {
        if (!is_so(store, "moves_pending") || is_so(item, "lacks_room") || is_so(item, "failing_service"))
            advise_on_node(item);
    }
}

/* ---- Sharded databases ------------------------------------------------------------------------------------------- */

static bool is_group_of(const json_t *group, long long number)
{
    const char *name = text_of(group, "name"), *dot = strrchr(name, '.');
    if (number == 0)
        return strcmp(name, CAKE_REDIS_GROUP) == 0;
    return strcmp(text_of(group, "kind"), CAKE_REDIS_SHARD_KIND) == 0 && dot != NULL &&
           strtoll(dot + 1, NULL, 10) == number;
}

/* Replaces the planned replicas of a shard with its current members. The plan remains if no replica has reported. */
static void set_current_replicas(json_t *shard, const json_t *groups)
{
    const json_t *group, *member;
    size_t i, k;
    json_array_foreach(groups, i, group)
    {
        if (!is_group_of(group, number_of(shard, "number")))
            continue;
        json_t *replicas = json_object_get(shard, "replicas");
        json_array_clear(replicas);
        json_array_foreach(json_object_get(group, "members"), k, member)
        {
            json_array_append(replicas, json_object_get(member, "id"));
        }
    }
}

static int fetch_current_replicas(const args_t *args, const json_t *shards)
{
    json_t *listing = NULL, *shard;
    size_t i;
    const int status = json_array_size(shards) == 0 ? 0 : ask(args, "GET", "/groups?prefix=datacake.", &listing);
    json_array_foreach(shards, i, shard) set_current_replicas(shard, json_object_get(listing, "groups"));
    json_decref(listing);
    return status;
}

static void print_activity(const json_t *shard)
{
    const json_t *move = json_object_get(shard, "move");
    const char *state = is_so(shard, "leaving") ? "leaving" : "serving";
    printf("%s", number_of(shard, "leader") == 0 ? "no leader" : state);
    if (json_object_get(move, "blocked_by") != NULL)
        printf("; cannot move buckets to shard %lld, because %s", number_of(move, "target"),
               text_of(move, "blocked_by"));
    else if (move != NULL)
        printf("; moving %s to shard %lld", phrase_count(number_of(move, "buckets"), "bucket").text,
               number_of(move, "target"));
    if (number_of(shard, "oldest_lock_ms") >= SHOWN_LOCK_MS)
        printf("; a transaction has held a lock for %lld s", number_of(shard, "oldest_lock_ms") / 1000);
    printf("\n");
}

static void print_shard(const json_t *shard)
{
    char leader[24] = "-", keys[24] = "-";
    const bool has_leader = number_of(shard, "leader") != 0;
    text_t replicas = TEXT_INIT(0);
    append_ids(&replicas, json_object_get(shard, "replicas"));
    if (has_leader) {
        snprintf(leader, sizeof leader, "%lld", number_of(shard, "leader"));
        snprintf(keys, sizeof keys, "%lld", number_of(shard, "keys"));
    }
    printf("%5lld %7s  %-12s %7lld %11s %11s  ", number_of(shard, "number"), leader,
           replicas.failed ? "?" : replicas.data, number_of(shard, "buckets"), keys,
           has_leader ? phrase_bytes(number_of(shard, "bytes")).text : "-");
    text_free(&replicas);
    print_activity(shard);
}

/* Returns the lowest node ID above `after` that has a replica, or 0. */
static long long next_node(const json_t *shards, long long after)
{
    long long next = 0;
    for (size_t i = 0; i < json_array_size(shards); i++) {
        const json_t *replicas = json_object_get(json_array_get(shards, i), "replicas");
        for (size_t k = 0; k < json_array_size(replicas); k++) {
            const long long id = json_integer_value(json_array_get(replicas, k));
            next = id > after && (next == 0 || id < next) ? id : next;
        }
    }
    return next;
}

static void print_nodes(const json_t *shards)
{
    printf("\n%5s %7s  %8s %11s\n", "node", "leads", "replicas", "size");
    for (long long id = 0; (id = next_node(shards, id)) != 0;) {
        long long leads = 0, replicas = 0, bytes = 0;
        for (size_t i = 0; i < json_array_size(shards); i++) {
            const json_t *shard = json_array_get(shards, i);
            leads += number_of(shard, "leader") == id;
            replicas += lists_number(shard, "replicas", id);
            bytes += lists_number(shard, "replicas", id) ? number_of(shard, "bytes") : 0;
        }
        printf("%5lld %7lld  %8lld %11s\n", id, leads, replicas, phrase_bytes(bytes).text);
    }
    printf("\n");
}

static void print_layout(const json_t *layout)
{
    const json_t *shards = json_object_get(layout, "shards"), *databases = json_object_get(layout, "databases"), *item;
    const json_t *store = json_object_get(layout, "store");
    size_t i;
    if (json_array_size(json_object_get(store, "keyspaces")) > 0) {
        print_store(store);
        if (json_array_size(databases) == 0)
            return;
        printf("\n");
    }
    if (json_array_size(shards) > 0) {
        printf("%5s %7s  %-12s %7s %11s %11s  %s\n", "shard", "leader", "replicas", "buckets", "keys", "size", "state");
        json_array_foreach(shards, i, item) print_shard(item);
        print_nodes(shards);
    }
    json_array_foreach(databases, i, item)
    {
        printf("Database %lld is %s.\n", number_of(item, "number"),
               is_so(item, "returning") ? "returning to the home group, which is shard 0" : "sharded");
    }
    if (json_array_size(databases) == 0)
        printf("No database is sharded. To shard database 0, run: datacake config set db.0 consistent,sharded\n");
    else if (number_of(layout, "misplaced_buckets") > 0)
        printf("Buckets left to move: %lld.\n", number_of(layout, "misplaced_buckets"));
    else if (number_of(layout, "unserved_buckets") == 0)
        printf("The shards are balanced.\n");
    if (number_of(layout, "unserved_buckets") > 0)
        printf("Buckets whose shard has no leader: %lld. Run: datacake doctor\n",
               number_of(layout, "unserved_buckets"));
}

static void print_pause(const json_t *result)
{
    if (is_so(result, "paused"))
        printf("The moves are paused%s. To continue, run: datacake shards --resume\n",
               is_so(result, "all_data") ? ""
                                         : " only for Redis databases; to include keyspaces and groups, upgrade all "
                                           "nodes and pause again");
}

/* ---- --check ----------------------------------------------------------------------------------------------------- */

/* Prints costs or rejections, and returns the number of their calls. */
static long long print_rows(const json_t *rows)
{
    const json_t *row;
    size_t i;
    long long calls = 0;
    json_array_foreach(rows, i, row)
    {
        calls += number_of(row, "count");
        printf("%8lld  %s%s\n%10s%s\n%10sexample: %s\n", number_of(row, "count"), text_of(row, "command"),
               is_so(row, "in_multi") ? " in MULTI" : "", "", text_of(row, "reason"), "", text_of(row, "example"));
        if (json_is_string(json_object_get(row, "hash_tag")))
            printf("%10sto avoid this, give the keys the hash tag %s\n", "", text_of(row, "hash_tag"));
        putchar('\n');
    }
    return calls;
}

/* A node of version 0.4.0 reports no costs. */
static void print_check(const json_t *result)
{
    const long long examined = number_of(result, "commands"), db = number_of(result, "db");
    const json_t *costs = json_object_get(result, "costs");
    (void)print_rows(costs);
    const long long rejected = print_rows(json_object_get(result, "rejections"));
    if (examined == 0)
        printf("No client has used database %lld. Repeat the check while the application runs.\n", db);
    if (examined > 0 && costs != NULL)
        printf("Up to %lld of %lld commands on database %lld would need a transaction across shards.\n",
               number_of(result, "cross_shard_commands"), examined, db);
    if (examined > 0 && (rejected > 0 || costs == NULL))
        printf("Sharding would reject %lld of %lld commands on database %lld.\n", rejected, examined, db);
    fflush(stdout);
}

static int judge_check(const args_t *args, const json_t *result)
{
    const json_t *missing = json_object_get(result, "missing_nodes");
    if (json_array_size(missing) > 0) {
        text_t ids = TEXT_INIT(0);
        append_ids(&ids, missing);
        (void)fail(
            args, EXIT_WARNING,
            "the clients of these nodes were not observed: %s; such a node is down, has restarted, runs an older "
            "version or embeds the library without the option http",
            ids.failed ? "?" : ids.data);
        text_free(&ids);
        return EXIT_WARNING;
    }
    const bool is_fit =
        number_of(result, "commands") > 0 && json_array_size(json_object_get(result, "rejections")) == 0;
    return is_fit ? EXIT_DONE : EXIT_WARNING;
}

static int start_check(const args_t *args, uint64_t db, uint64_t seconds)
{
    text_t path = TEXT_INIT(0);
    response_t response;
    text_printf(&path, "/cluster/shards/check?db=%u&seconds=%u", (unsigned)db, (unsigned)seconds);
    const int status = client_ask(args, "POST", &path, NULL, NULL, NULL, &response);
    response_free(&response);
    text_free(&path);
    return status;
}

static int run_check(const args_t *args)
{
    uint64_t db = 0, seconds = CHECK_DEFAULT_S;
    if (args_number(args, "check", 0, CAKE_REDIS_DBS_MAX - 1, &db) != 0 ||
        args_number(args, "seconds", 1, CAKE_REDIS_SHARD_CHECK_MAX_MS / 1000, &seconds) != 0)
        return EXIT_USAGE;
    int status = start_check(args, db, seconds);
    if (status != 0)
        return status;
    fprintf(stderr, "Observing the commands on database %u for %u s.\n", (unsigned)db, (unsigned)seconds);
    for (unsigned left = (unsigned)seconds; left > 0;)
        left = sleep(left);
    json_t *result;
    status = ask(args, "GET", "/cluster/shards/check", &result);
    if (status == 0 && number_of(result, "db") != (long long)db)
        status = fail(args, EXIT_OTHER, "a check of database %lld has replaced this check; run one check at a time",
                      number_of(result, "db"));
    if (status == 0 && !args_has(args, "json"))
        print_check(result);
    if (status == 0)
        status = judge_check(args, result);
    json_decref(result);
    return status;
}

/* ---- The command ------------------------------------------------------------------------------------------------- */

static int run_shards(const args_t *args)
{
    const bool checks = args_has(args, "check"), pauses = args_has(args, "pause"), resumes = args_has(args, "resume");
    if (checks + pauses + resumes > 1)
        return fail(args, EXIT_USAGE, "--check, --pause and --resume exclude each other");
    if (checks)
        return run_check(args);
    if (args_has(args, "seconds"))
        return fail(args, EXIT_USAGE, "--seconds requires --check DATABASE");
    json_t *result;
    int status = pauses || resumes
                     ? ask(args, "POST", pauses ? "/cluster/shards/pause" : "/cluster/shards/resume", &result)
                     : ask(args, "GET", "/cluster/shards", &result);
    const bool prints = status == 0 && !args_has(args, "json");
    if (prints && resumes)
        puts("The moves are resumed.");
    else if (prints && !pauses && (status = fetch_current_replicas(args, json_object_get(result, "shards"))) == 0)
        print_layout(result);
    if (prints)
        print_pause(result);
    json_decref(result);
    return status;
}

static const flag_t shards_flags[] = {
    {"check", "DATABASE",
     "Observes the commands on this consistent database on all nodes, and lists those that would need a "
     "transaction across shards."},
    {"seconds", "N", "The duration of --check. Default: 60."},
    {"pause", NULL,
     "Stops the moves that balance sharded databases, sharded keyspaces and groups. Moves that have started still "
     "finish, and the replicas of lost or draining nodes still move."},
    {"resume", NULL, "Ends a pause."},
    {"json", NULL, "Prints the node's JSON response."},
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};

const command_t shards_command = {
    .name = "shards",
    .operands = "",
    .summary = "show the shards, or check what sharding a database would cost",
    .details =
        "Without flags, lists the shards of the sharded keyspaces and databases with their sizes and moves. Shard\n"
        "0 of the databases is the home group, which also has the unsharded databases.\n\n"
        "Before you shard database 0, run this command while the application is busy:\n\n"
        "  datacake shards --check 0\n\n"
        "The check suggests hash tags that would keep the keys of a command on one shard. It exits with 9 if\n"
        "a node of version 0.4.0 would reject a command, if no command has arrived, or if a node was not\n"
        "observed.",
    .flags = shards_flags,
    .run = run_shards,
};
