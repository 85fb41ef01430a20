/* restore_shards.c implements restore_shards.h. The keyspaces are sent as chunks (backup/copy.h). The databases are
 * empty and have load fences (consistent/leader/for_server.h), and a run of the command takes these steps:
 *
 *   1. It claims the databases with a fence of its own, which ends all earlier runs.
 *   2. It waits until the shards have spread over the nodes.
 *   3. It empties each database, and writes the keys as the restore of a part does.
 *   4. It removes the fences. */
#include "cli/restore_shards.h"

#include "backup/copy.h"
#include "backup/source.h"
#include "cli/restore_part.h"
#include "client/ask.h"
#include "client/query.h"
#include "common/clock.h"
#include "common/phrase.h"
#include "resp/modes/consistent/leader/for_server.h"

#include <stdio.h>
#include <time.h>

#define SPREAD_WAIT_MS 300000u
#define STEADY_MS      2000u /* A node's copy of the layout is about a second old. */
#define POLL_NS        200000000

/* ---- Waiting for the shards -------------------------------------------------------------------------------------- */

static bool has_arrived(const json_t *shard, const json_t *groups)
{
    const json_t *members = json_object_get(query_find_shard_group(groups, shard), "members");
    bool are_planned = json_array_size(members) > 0;
    for (size_t i = 0; i < json_array_size(members); i++)
        are_planned &= lists_number(shard, "replicas", number_of(json_array_get(members, i), "id"));
    return are_planned;
}

static bool has_spread(const json_t *layout, const json_t *groups)
{
    const json_t *shards = json_object_get(layout, "shards");
    for (size_t i = 1; i < json_array_size(shards); i++) {
        const json_t *shard = json_array_get(shards, i);
        if (number_of(shard, "buckets") > 0 && (is_so(shard, "leaving") || !has_arrived(shard, groups)))
            return false;
    }
    return number_of(layout, "misplaced_buckets") == 0 && number_of(layout, "unserved_buckets") == 0;
}

/* The restored node begins with a replica of every shard, and would otherwise receive all keys. */
static int await_shards(const args_t *args)
{
    const uint64_t began_ms = monotonic_ms();
    for (uint64_t unsteady_ms = began_ms, unstuck_ms = began_ms;;
         nanosleep(&(struct timespec){.tv_nsec = POLL_NS}, NULL)) {
        json_t *layout = NULL, *listing = NULL;
        int status = fetch_json(args, "GET", "/cluster/shards", &layout);
        status = status != 0 ? status : fetch_json(args, "GET", "/groups?prefix=datacake.shard.", &listing);
        const uint64_t now_ms = monotonic_ms();
        unsteady_ms = has_spread(layout, json_object_get(listing, "groups")) ? unsteady_ms : now_ms;
        unstuck_ms = is_so(layout, "paused") && number_of(layout, "misplaced_buckets") > 0 ? unstuck_ms : now_ms;
        json_decref(layout);
        json_decref(listing);
        if (now_ms - unstuck_ms >= STEADY_MS)
            return fail(args, EXIT_OTHER,
                        "the shards cannot spread over the nodes, because the moves are paused; run datacake shards "
                        "--resume, and run this command again");
        if (status != 0 || now_ms - unsteady_ms >= STEADY_MS)
            return status;
        if (now_ms - began_ms >= SPREAD_WAIT_MS)
            return fail(args, EXIT_OTHER,
                        "the shards have not spread over the nodes within %u seconds; check datacake shards and "
                        "datacake doctor, and run the command again",
                        SPREAD_WAIT_MS / 1000);
    }
}

/* ---- Loading ----------------------------------------------------------------------------------------------------- */

static int change_fences(const args_t *args, const char *verb, uint64_t fence, uint32_t *dbs)
{
    char path[sizeof FENCES_PATH + 32];
    json_t *answer;
    snprintf(path, sizeof path, FENCES_PATH "?%s=%llu", verb, (unsigned long long)fence);
    const int status = fetch_json(args, "POST", path, &answer);
    *dbs = (uint32_t)number_of(answer, "databases");
    json_decref(answer);
    return status;
}

/* With the fence 0, the function only waits until the databases serve clients. */
static int load_each(contents_t *contents, uint32_t dbs, uint64_t fence, uint64_t *total)
{
    int status = 0;
    for (unsigned db = 0; status == 0 && dbs >> db != 0; db++) {
        destination_t *destination = NULL;
        uint64_t count = 0;
        if ((dbs >> db & 1) == 0)
            continue;
        contents->db = db;
        status = destination_open_database(contents->job->args, db, &destination);
        status = status != 0 ? status : destination_await_fence(destination, fence);
        if (status == 0 && fence != 0)
            status = restore_part_load(contents, destination, &count);
        destination_close(destination);
        *total += count;
    }
    return status;
}

static int load_contents(contents_t *contents)
{
    const draft_job_t *job = contents->job;
    uint64_t fence, keys = 0;
    uint32_t dbs, finished_dbs;
    const int err =
        contents->snapshots == NULL ? CAKE_ENOTFOUND : cake__stored_databases_fence(contents->snapshots, &fence);
    if (err != 0)
        return fail(job->args, EXIT_OTHER,
                    "cannot read the sharded databases of %s: %s; use the backup that the cluster was restored from",
                    job->draft.from, cake_strerror(err));
    fence |= wall_ms() << __builtin_ctzll(CAKE__LOAD_RUNS) & CAKE__LOAD_RUNS;
    contents->is_consistent = true;
    int status = change_fences(job->args, "claim", fence, &dbs);
    status = status != 0 ? status : await_shards(job->args);
    if (status == 0 && (status = load_each(contents, dbs, fence, &keys)) != 0)
        return fail(job->args, status, "the sharded databases are not loaded yet; run the command again");
    status = status != 0 ? status : change_fences(job->args, "finish", fence, &finished_dbs);
    status = status != 0 ? status : load_each(contents, dbs, 0, &keys);
    if (status == 0)
        printf("loaded %s with %s from %s\n", phrase_count(__builtin_popcount(dbs), "sharded database").text,
               phrase_count((int64_t)keys, "key").text, job->draft.from);
    return status;
}

static int load_in_child(const draft_job_t *job, cake__backup_info_t *info)
{
    contents_t contents = {.job = job, .kind = PART_DATABASE, .keyspace = ""};
    job_allow_interruption(true);
    int status = contents_open(&contents, info);
    status = status != 0 ? status : load_contents(&contents);
    contents_close(&contents);
    fflush(stdout);
    return status;
}

static int load_databases(draft_job_t job)
{
    cake__backup_info_t info;
    job.interruption_text = "the sharded databases are not loaded yet; run the command again";
    int status = source_create_scratch(&job, "restore");
    status = status != 0 ? status : job_run(&job, load_in_child, &info);
    job_allow_interruption(true);
    return status;
}

int restore_shards_run(const args_t *args)
{
    draft_job_t job;
    uint32_t dbs;
    char why[QUERY_WHY_MAX];
    job_init(&job, args);
    if (args_has(args, "data-dir") || args_has(args, "new-cluster") || args_has(args, "defer-shards"))
        return fail(args, EXIT_USAGE,
                    "--shards loads a running cluster; leave out --data-dir, --new-cluster and --defer-shards");
    int status = source_find(&job);
    if (status != 0)
        return status;
    if ((status = query_waiting_dbs(args, &dbs, why)) != 0)
        return fail(args, status, "%s%s", why,
                    status == EXIT_UNREACHABLE ? "; check that the node is running and that --http is its address"
                                               : "");
    status = dbs != 0 ? load_databases(job) : 0;
    return status != 0 ? status : job_exit_status(restore_keyspaces(&job, dbs != 0));
}
