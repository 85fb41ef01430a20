/* verify_replicated.c implements verify_replicated.h.
 *
 * Each log entry of a Redis database has the checksum of the leader's state, and a replica reports an error if its own
 * checksum differs. The entries of a program's group have the checksum of earlier results instead. A replica is
 * therefore compared once it has applied every entry that was committed when the verification began. */
#include "cli/verify_replicated.h"

#include "client/query.h"
#include "common/clock.h"
#include "common/phrase.h"

#include <stdio.h>
#include <string.h>
#include <time.h>

#include <datacake/redis.h>

#define PATIENCE_MS 10000u /* A group has this long to elect a leader, and a replica to catch up. */
#define POLL_NS     200000000

typedef enum { KIND_DATABASES, KIND_SHARDS, KIND_PROGRAMS, KIND_COUNT } group_kind_t;

static const char *const kind_names[KIND_COUNT] = {"consistent databases", "sharded databases", "groups of programs"};

typedef struct {
    const json_t *known; /* This is the response to GET /status. */
    json_t *layout;      /* This is the response to GET /cluster/shards, or NULL. */
    json_t *findings;
    bool has_failed; /* A finding is missing, because memory is short. */
    bool is_pending; /* Waiting may remove a finding. */
} report_t;

/* Takes over the message. */
static void add_finding(report_t *report, const char *kind, const char *result, json_t *message)
{
    json_t *finding = json_pack("{s:s,s:s,s:o}", "kind", kind, "result", result, "message", message);
    report->has_failed |= json_array_append_new(report->findings, finding) != 0;
}

/* Returns the response, or adds a finding and returns NULL. */
static json_t *fetch(const args_t *args, report_t *report, const char *kind, const char *method, const char *path)
{
    char why[QUERY_WHY_MAX];
    json_t *root;
    const int status = query_json(args, method, path, &root, why);
    if (status == EXIT_NOT_FOUND)
        add_finding(report, kind, "unsupported", json_string("not compared, because the node's version is too old"));
    else if (status != 0)
        add_finding(report, kind, "not_compared", json_string(why));
    return root;
}

/* ---- Groups ------------------------------------------------------------------------------------------------------ */

static group_kind_t kind_of(const json_t *group)
{
    if (strcmp(text_of(group, "name"), CAKE_REDIS_GROUP) == 0)
        return KIND_DATABASES;
    return strcmp(text_of(group, "kind"), CAKE_REDIS_SHARD_KIND) == 0 ? KIND_SHARDS : KIND_PROGRAMS;
}

/* Returns the index that the replicas must apply. It is the commit index when the group first had a leader, and
 * `targets` keeps it, so that further writes do not prolong the wait. */
static long long find_target(json_t *targets, const json_t *group)
{
    const char *key = text_of(group, json_object_get(group, "id") != NULL ? "id" : "name");
    const json_t *replica;
    size_t i;
    long long index = 0;
    if (json_object_get(targets, key) != NULL)
        return number_of(targets, key);
    json_array_foreach(json_object_get(group, "replicas"), i, replica)
    {
        index = number_of(replica, "commit_index") > index ? number_of(replica, "commit_index") : index;
    }
    json_object_set_new(targets, key, json_integer(index));
    return index;
}

/* Returns the element of a list that has this "id", or NULL. */
static const json_t *find_node(const json_t *list, long long node_id)
{
    const json_t *entry;
    size_t i;
    json_array_foreach(list, i, entry)
    {
        if (number_of(entry, "id") == node_id)
            return entry;
    }
    return NULL;
}

/* Version 0.3.0, the first with groups, neither writes nor checks checksums. */
static bool lacks_checksums(const report_t *report, long long node_id)
{
    const json_t *member = find_node(json_object_get(report->known, "members"), node_id);
    return strncmp(text_of(member, "version"), "0.3.", 4) == 0;
}

static void check_member(report_t *report, const json_t *group, const json_t *member, long long target)
{
    const long long id = number_of(member, "id");
    const json_t *replica = find_node(json_object_get(group, "replicas"), id);
    const bool differs = strcmp(text_of(replica, "error"), cake_err_name(CAKE_ECONFLICT)) == 0;
    const char *why = NULL;
    if (replica == NULL)
        why = "The node has not reported its replica.";
    else if (json_object_get(replica, "error") != NULL)
        why = text_of(replica, "why");
    else if (number_of(replica, "applied_index") < target)
        why = "The replica has not caught up.";
    if (why == NULL && lacks_checksums(report, id))
        add_finding(report, kind_names[kind_of(group)], "unsupported",
                    json_sprintf("%s was not compared on node %lld, because version 0.3.0 has no checksums",
                                 text_of(group, "name"), id));
    if (why == NULL)
        return;
    report->is_pending |= !differs && is_so(member, "reachable");
    add_finding(report, kind_names[kind_of(group)], differs ? "different" : "not_compared",
                json_sprintf("%s %s on node %lld. %s", text_of(group, "name"), differs ? "differs" : "was not compared",
                             id, why));
}

static void check_group(report_t *report, json_t *targets, const json_t *group)
{
    const json_t *member;
    size_t i;
    if (number_of(group, "leader") == 0) {
        report->is_pending |= !is_so(group, "lost");
        add_finding(report, kind_names[kind_of(group)], "not_compared",
                    json_sprintf("%s was not compared, because it has no leader", text_of(group, "name")));
        return;
    }
    const long long target = find_target(targets, group);
    json_array_foreach(json_object_get(group, "members"), i, member) check_member(report, group, member, target);
}

/* The listing omits a shard whose nodes are all down. Returns the number of such shards. */
static long long check_unlisted_shards(report_t *report, const json_t *groups)
{
    const json_t *shards = json_object_get(report->layout, "shards");
    long long count = 0;
    for (size_t i = 1; i < json_array_size(shards); i++) {
        const json_t *shard = json_array_get(shards, i);
        if (number_of(shard, "buckets") == 0 || query_find_shard_group(groups, shard) != NULL)
            continue;
        add_finding(report, kind_names[KIND_SHARDS], "not_compared",
                    json_sprintf("shard %lld was not compared, because none of its replicas has responded",
                                 number_of(shard, "number")));
        count++;
    }
    return count;
}

static void check_kind(report_t *report, json_t *targets, const json_t *groups, group_kind_t kind)
{
    const json_t *group;
    size_t i;
    long long count = kind == KIND_SHARDS && groups != NULL ? check_unlisted_shards(report, groups) : 0, equal = 0;
    json_array_foreach(groups, i, group)
    {
        const size_t earlier = json_array_size(report->findings);
        if (kind_of(group) != kind)
            continue;
        check_group(report, targets, group);
        count++;
        equal += json_array_size(report->findings) == earlier;
    }
    if (equal > 0)
        add_finding(report, kind_names[kind], "equal",
                    json_sprintf("equal %s in %lld of %s", kind == KIND_PROGRAMS ? "results" : "checksums", equal,
                                 phrase_count(count, kind == KIND_SHARDS ? "shard" : "group").text));
}

static void check_groups(const args_t *args, report_t *report, json_t *targets)
{
    json_t *listing = fetch(args, report, "groups", "GET", "/groups");
    const json_t *node;
    size_t i;
    for (group_kind_t kind = 0; kind < KIND_COUNT; kind++)
        check_kind(report, targets, json_object_get(listing, "groups"), kind);
    json_array_foreach(json_object_get(listing, "nodes"), i, node)
    {
        if (json_object_get(node, "error") == NULL)
            continue;
        report->is_pending = true;
        add_finding(
            report, "groups", "not_compared",
            json_sprintf("node %lld has not reported its replicas: %s", number_of(node, "id"), text_of(node, "error")));
    }
    json_decref(listing);
}

/* ---- Shards that serve no data ----------------------------------------------------------------------------------- */

/* A node before version 0.4.0 lacks the route, and has no shards. */
static void read_layout(const args_t *args, report_t *report)
{
    char why[QUERY_WHY_MAX];
    json_decref(report->layout);
    const int status = query_json(args, "GET", "/cluster/shards", &report->layout, why);
    if (status != 0 && status != EXIT_NOT_FOUND)
        add_finding(report, "shards", "not_compared", json_string(why));
}

static void check_keyspace(report_t *report, const json_t *keyspace)
{
    const json_t *shard;
    size_t i;
    long long loading = 0, unavailable = 0;
    json_array_foreach(json_object_get(keyspace, "shards"), i, shard)
    {
        const char *state = text_of(shard, "state");
        loading += strcmp(state, "loading") == 0;
        unavailable += strcmp(state, "unavailable") == 0 || strcmp(state, "lost") == 0;
    }
    if (loading > 0)
        add_finding(report, "sharded keyspaces", "not_loaded",
                    json_sprintf("keyspace %s is not loaded yet", text_of(keyspace, "name")));
    if (unavailable > 0)
        add_finding(report, "sharded keyspaces", "not_compared",
                    json_sprintf("keyspace %s has %s without a majority of the replicas", text_of(keyspace, "name"),
                                 phrase_count(unavailable, "shard").text));
}

/* The replicas of a shard that is waiting for a load are equal too, because they are empty. */
static void check_shards(const args_t *args, report_t *report)
{
    const json_t *keyspace;
    size_t i;
    char why[QUERY_WHY_MAX];
    uint32_t dbs = 0;
    json_array_foreach(json_object_get(json_object_get(report->layout, "store"), "keyspaces"), i, keyspace)
    {
        check_keyspace(report, keyspace);
    }
    if (json_array_size(json_object_get(report->layout, "databases")) > 0 && query_waiting_dbs(args, &dbs, why) != 0)
        add_finding(report, kind_names[KIND_SHARDS], "not_compared", json_string(why));
    for (; dbs != 0; dbs &= dbs - 1)
        add_finding(report, kind_names[KIND_SHARDS], "not_loaded",
                    json_sprintf("database %d is not loaded yet", __builtin_ctz(dbs)));
}

/* ---- The verification -------------------------------------------------------------------------------------------- */

json_t *verify_replicated(const args_t *args, const json_t *known)
{
    const uint64_t deadline_ms = monotonic_ms() + PATIENCE_MS;
    json_t *targets = json_object();
    report_t report = {.known = known, .findings = json_array()};
    for (;; nanosleep(&(struct timespec){.tv_nsec = POLL_NS}, NULL)) {
        json_array_clear(report.findings);
        report.has_failed = report.is_pending = false;
        read_layout(args, &report);
        check_groups(args, &report, targets);
        if (!report.is_pending || monotonic_ms() >= deadline_ms)
            break;
    }
    check_shards(args, &report);
    json_decref(report.layout);
    json_decref(targets);
    json_t *outcome = fetch(args, &report, "registers", "POST", "/cluster/verify-registers");
    if (outcome != NULL)
        add_finding(&report, "registers", "equal", json_string(text_of(outcome, "message")));
    json_decref(outcome);
    if (!report.has_failed)
        return report.findings;
    json_decref(report.findings);
    return NULL;
}

void verify_replicated_print(const json_t *findings)
{
    const json_t *finding;
    size_t i;
    json_array_foreach(findings, i, finding) printf("%s: %s\n", text_of(finding, "kind"), text_of(finding, "message"));
    fflush(stdout);
}

static bool has_result(const json_t *findings, const char *result)
{
    bool has = false;
    for (size_t i = 0; i < json_array_size(findings); i++)
        has |= strcmp(text_of(json_array_get(findings, i), "result"), result) == 0;
    return has;
}

int verify_replicated_judge(const args_t *args, const json_t *findings)
{
    if (has_result(findings, "different"))
        return fail(args, EXIT_OTHER, "the replicas of a group differ; run datacake doctor for the remedy");
    if (has_result(findings, "not_compared"))
        return fail(args, EXIT_OTHER,
                    "some replicas could not be compared; run datacake doctor for the cause and its remedy, and then "
                    "run the command again");
    if (has_result(findings, "not_loaded"))
        return fail(args, EXIT_OTHER,
                    "some sharded data is not loaded yet; finish datacake restore --shards or datacake keyspace copy");
    return 0;
}
