/* backup.c has `datacake backup` and the restores of a node or a cluster. Each form fills a draft (backup/job.h):
 *
 *   backup --data-dir   takes a snapshot of the data directory (snapshot.h), and adds the checksums (manifest.h).
 *   backup --http       downloads the result of the same command, which the node runs (backup_staging.h).
 *   restore             verifies the checksums of a backup, and copies its files. With --new-cluster, cake_restore then
 *                       rewrites that copy. With --defer-shards, the files pass through a temporary directory, where
 *                       they lose the keys of the sharded databases and keyspaces.
 *   backup --verify     restores into a temporary directory, because opening a database would change its files.
 *
 * A backup to S3 is made in a temporary directory and is then uploaded. An archive is unpacked before its restore. */
#include "server/backup.h"

#include "backup/archive.h"
#include "backup/download.h"
#include "backup/location.h"
#include "backup/source.h"
#include "datadir/for_server.h"
#include "client/client.h"
#include "common/phrase.h"
#include "server/admin/backup_staging.h"
#include "server/metrics/resources.h"
#include "server/settings_file.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <unistd.h>

#define LOCAL_REMEDY "back up the running cluster with --http instead of --data-dir"

/* Prints the rest of the line that reports a success, and then the warnings. */
static void print_contents(const args_t *args, const cake__backup_info_t *info)
{
    printf(": %s, %s", phrase_count((int64_t)info->keyspaces, "keyspace").text,
           phrase_count((int64_t)info->documents, "document").text);
    if (info->sharded_keyspaces > 0)
        printf(", %s with %s", phrase_count((int64_t)info->sharded_keyspaces, "sharded keyspace").text,
               phrase_count((int64_t)info->sharded_records, "record").text);
    if (info->program_groups > 0)
        printf(", %s of programs", phrase_count((int64_t)info->program_groups, "group").text);
    printf("%s, checked%s\n",
           info->has_consistent_dbs && !info->has_only_programs ? ", the consistent Redis databases" : "",
           *info->warnings != 0 ? ", but partial" : "");
    fflush(stdout);
    for (const char *line = info->warnings, *end; (end = strchr(line, '\n')) != NULL; line = end + 1)
        fail(args, 0, "warning: %.*s", (int)(end - line), line);
    if (info->lacks_registers)
        fail(args, 0,
             "node %u is no voter, so the backup lacks the registers, and may lack groups; for all data, " LOCAL_REMEDY,
             info->node_id);
}

/* ---- Restoring and verifying ------------------------------------------------------------------------------------- */

/* A node that runs out of memory is killed without an explanation. The formula is that of docs/operations/sizing.md. */
static int check_memory(const draft_job_t *job, const cake__backup_info_t *info)
{
    const unsigned long long needed_mib = (info->shard_bytes / 10 * 13 >> 20) + 64;
    if (info->shard_bytes == 0 || job->memory_mib == 0 || needed_mib <= job->memory_mib)
        return 0;
    return fail(
        job->args, EXIT_OTHER,
        "the restored node loads all shards, and needs about %llu MiB of memory, but has only %llu MiB; "
        "use --new-cluster --defer-shards, or pass --memory-mib %llu if the node will have that much memory or swap",
        needed_mib, (unsigned long long)job->memory_mib, needed_mib);
}

/* A node that rejoins its cluster needs only its own shards, which are in its store. */
static int restore_backup(const draft_job_t *job, cake__backup_info_t *info)
{
    const bool is_whole = job->draft.kind == CAKE__DRAFT_SCRATCH || args_has(job->args, "new-cluster");
    const int status = source_copy(job, is_whole, &CAKE__CHUNK_SINK_INIT(&job->draft), info);
    return status != 0 ? status : check_memory(job, info);
}

static int restore_without_shards(const draft_job_t *job, cake__backup_info_t *info)
{
    const draft_job_t *scratch = job->scratch;
    cake__draft_t draft = job->draft;
    snprintf(draft.from, sizeof draft.from, "%s", scratch->draft.to);
    int status = source_copy(scratch, true, &CAKE__CHUNK_SINK_INIT(&scratch->draft), info);
    status = status != 0 ? status : cake__snapshot_defer_shards(&scratch->draft, info);
    return status != 0 ? status : cake__snapshot_copy(&draft, info);
}

static int restore_new_cluster(const draft_job_t *job, cake__backup_info_t *info)
{
    int status = (job->scratch != NULL ? restore_without_shards : restore_backup)(job, info);
    status = status != 0 ? status : cake__snapshot_found_cluster(&job->draft, info);
    if (status == 0 && info->program_groups > 0 &&
        cake__datadir_write_file(job->draft.path, CAKE__DATADIR_PROGRAMS, "") != 0)
        return fail(job->args, EXIT_OTHER, "cannot write %s/" CAKE__DATADIR_PROGRAMS ": %s", job->draft.path,
                    strerror(errno));
    const int err = status != 0 ? 0 : settings_file_restore(job->draft.path);
    return err == 0 ? status
                    : fail(job->args, EXIT_OTHER, "cannot restore the settings of the cluster: %s", cake_strerror(err));
}

static int find_place(draft_job_t *job)
{
    char *to = job->draft.to;
    if (cake__draft_fits(to))
        job->draft.kind = CAKE__DRAFT_IN_PLACE;
    else if (errno == ENOENT)
        cake__datadir_make_parents(to);
    else if (errno != 0)
        return fail(job->args, EXIT_USAGE, "cannot restore into %s: %s", to, strerror(errno));
    else
        return fail(job->args, EXIT_USAGE, "%s is not empty; restore into a new directory", to);
    return 0;
}

int restore_node_run(const args_t *args)
{
    draft_job_t job, scratch;
    job_init(&job, args);
    job.memory_mib = resources_machine_memory() >> 20;
    cake__backup_info_t info;
    const bool is_new_cluster = args_has(args, "new-cluster");
    if (!args_has(args, "data-dir"))
        return fail(args, EXIT_USAGE, "--data-dir is required, unless --db, --keyspace or --registers selects a part");
    if (args_has(args, "defer-shards") && !is_new_cluster)
        return fail(args, EXIT_USAGE, "--defer-shards requires --new-cluster");
    if (args_number(args, "memory-mib", 1, UINT32_MAX, &job.memory_mib) != 0)
        return EXIT_USAGE;
    int status = source_take_path(args, args_value(args, "data-dir", NULL), job.draft.to);
    if (status == 0)
        status = source_find(&job);
    if (status == 0 && cake__datadir_is_in_use(job.draft.to))
        return fail(args, EXIT_USAGE, "a node is running in %s; restore into a new directory", job.draft.to);
    if (status == 0)
        status = find_place(&job);
    if (status == 0 && args_has(args, "defer-shards")) {
        scratch = job;
        job.scratch = &scratch;
        status = source_create_scratch(&scratch, "restore");
    }
    if (status == 0)
        status = job_run(&job, is_new_cluster ? restore_new_cluster : restore_backup, &info);
    if (status != 0)
        return status;
    printf("restored node %u%s from %s into %s", info.node_id, is_new_cluster ? " as a new cluster" : "",
           job.draft.from, job.draft.to);
    print_contents(args, &info);
    if (info.chosen_voters != 0)
        printf(
            "the original cluster had chosen %s; to do the same, start all nodes, and then run: datacake replicas %u\n",
            phrase_count(info.chosen_voters, "voter").text, info.chosen_voters);
    if (info.was_paused)
        puts(
            "the moves were paused, but the new cluster must spread its data; afterward, run: datacake shards --pause");
    if (is_new_cluster && (info.sharded_keyspaces > 0 || info.deferred_dbs != 0))
        printf("the sharded %s are not loaded yet; start all nodes, and then run: datacake restore --shards %s\n",
               info.deferred_dbs == 0        ? "keyspaces"
               : info.sharded_keyspaces == 0 ? "databases"
                                             : "keyspaces and databases",
               job.draft.from);
    return 0;
}

static int verify_backup(const args_t *args)
{
    draft_job_t job;
    job_init(&job, args);
    cake__backup_info_t info;
    if (args_has(args, "data-dir") || args_has(args, "http"))
        return fail(args, EXIT_USAGE, "--verify checks an existing backup; leave out --data-dir and --http");
    int status = source_find(&job);
    if (status == 0)
        status = source_create_scratch(&job, "verify");
    if (status == 0)
        status = job_run(&job, restore_backup, &info);
    if (status != 0)
        return status;
    printf("verified %s of node %u%s%s", job.draft.from, info.node_id, info.created[0] != 0 ? " from " : "",
           info.created);
    print_contents(args, &info);
    if (!job.is_archive && !cake__manifest_exists(job.draft.from))
        fail(args, 0, "warning: %s has no checksums, so only the structure of its databases was checked",
             job.draft.from);
    return 0;
}

/* ---- Backing up -------------------------------------------------------------------------------------------------- */

static bool requires_quorum(const args_t *args)
{
    return strcmp(args_value(args, "consistency", "none"), "quorum") == 0;
}

static int check_level(const args_t *args)
{
    const char *level = args_value(args, "consistency", "none");
    if (!requires_quorum(args) && strcmp(level, "none") != 0)
        return fail(args, EXIT_USAGE, "--consistency must be quorum or none, not \"%s\"", level);
    if (requires_quorum(args) && (args_has(args, "data-dir") || args_has(args, "list") || args_has(args, "verify")))
        return fail(args, EXIT_USAGE, "--consistency quorum applies only to a new backup through --http");
    return 0;
}

/* A failure removes the draft, so a rejected backup leaves nothing behind. */
static int download_and_judge(const draft_job_t *job, cake__backup_info_t *info)
{
    const int status = download_backup(job, info);
    if (status != 0 || *info->warnings == 0 || !requires_quorum(job->args))
        return status;
    return fail(job->args, EXIT_CONSISTENCY, "the backup is partial, and was not kept: %.*s",
                (int)strcspn(info->warnings, "\n"), info->warnings);
}

typedef struct {
    bool lacks_databases;
    size_t count, named_count; /* These members count the omitted groups of programs. */
    char names[CAKE__BACKUP_WARNING_MAX / 2];
} omissions_t;

static void note_omitted_group(const char *name, void *arg)
{
    omissions_t *omitted = arg;
    const size_t len = strlen(omitted->names);
    if (strcmp(name, CAKE_REDIS_GROUP) == 0) {
        omitted->lacks_databases = true;
        return;
    }
    omitted->count++;
    if (len + strlen(name) + sizeof ", \"\"" > sizeof omitted->names)
        return;
    snprintf(omitted->names + len, sizeof omitted->names - len, "%s\"%s\"", len > 0 ? ", " : "", name);
    omitted->named_count++;
}

/* The registers list all groups of the cluster. A node that has not fetched them has already warned about that. */
static int check_omitted_groups(const cake__draft_t *draft, cake__backup_info_t *info)
{
    const bool is_local = getenv(STAGING_PARENT_VARIABLE) == NULL;
    cake__datadir_owner_t owner;
    omissions_t omitted = {.count = 0};
    char rest[48] = "";
    if (!is_local && (draft->fetched_dir == NULL || !cake__datadir_has(draft->fetched_dir, "registers")))
        return 0;
    int err = cake__snapshot_read_owner(draft, &owner);
    err = err != 0 ? err : cake__snapshot_find_omitted_groups(draft, &owner, info, note_omitted_group, &omitted);
    size_t len = strlen(info->warnings);
    if (omitted.lacks_databases)
        snprintf(info->warnings + len, sizeof info->warnings - len,
                 "the consistent Redis databases are missing, so this backup cannot restore a whole cluster; %s\n",
                 is_local ? LOCAL_REMEDY : "start the nodes that have them, and repeat the backup");
    if (omitted.count > omitted.named_count)
        snprintf(rest, sizeof rest, " and %zu more", omitted.count - omitted.named_count);
    len = strlen(info->warnings);
    if (omitted.count > 0)
        snprintf(info->warnings + len, sizeof info->warnings - len,
                 "groups of programs could not be copied: %s%s; %s\n", omitted.names, rest,
                 is_local ? LOCAL_REMEDY : "check datacake groups, and repeat the backup");
    info->warnings[sizeof info->warnings - 2] = '\n'; /* A line without its end would be dropped. */
    return err;
}

static int back_up_data_dir(const draft_job_t *job, cake__backup_info_t *info)
{
    const char *warnings = getenv(STAGING_WARNINGS_VARIABLE);
    cake__manifest_set_time(info);
    snprintf(info->warnings, sizeof info->warnings, "%s", warnings != NULL ? warnings : "");
    int status = cake__snapshot_copy(&job->draft, info);
    if (status == 0)
        status = check_omitted_groups(&job->draft, info);
    return status != 0 ? status : cake__manifest_write(&job->draft.reporter, job->draft.path, info);
}

static int find_data_dir(draft_job_t *job)
{
    cake__datadir_owner_t owner;
    if (args_has(job->args, "http"))
        return fail(job->args, EXIT_USAGE, "use either --http or --data-dir, but not both");
    const int status = source_take_path(job->args, args_value(job->args, "data-dir", NULL), job->draft.from);
    return status != 0 ? status : job_exit_status(cake__snapshot_read_owner(&job->draft, &owner));
}

static int back_up_and_upload(const draft_job_t *job, cake__backup_info_t *info)
{
    const int status = (args_has(job->args, "data-dir") ? back_up_data_dir : download_and_judge)(job, info);
    return status != 0 ? status : archive_store(job->args, job->draft.path, job->args->operands[0], info);
}

static int back_up_to_url(draft_job_t *job)
{
    char url[CAKE__DATADIR_PATH_MAX];
    cake__backup_info_t info;
    memcpy(url, job->draft.to, sizeof url);
    int status = archive_check_location(job->args, url);
    if (status == 0)
        status = source_create_scratch(job, "backup");
    if (status == 0)
        status = job_run(job, back_up_and_upload, &info);
    if (status != 0)
        return status;
    printf("backed up %s of node %u to %s/%s", job->draft.from, info.node_id, url, info.archive);
    print_contents(job->args, &info);
    return 0;
}

static int run_backup(const args_t *args)
{
    if (check_level(args) != 0)
        return EXIT_USAGE;
    if (args_has(args, "list") && (args_has(args, "verify") || args_has(args, "data-dir") || args_has(args, "http")))
        return fail(args, EXIT_USAGE, "--list shows existing backups; leave out --verify, --data-dir and --http");
    if (args_has(args, "list"))
        return archive_list(args, args->operands[0]);
    if (args_has(args, "verify"))
        return verify_backup(args);
    /* If a node has started this process and then dies, SIGTERM removes the draft. */
    const char *node_pid = getenv(STAGING_PARENT_VARIABLE);
    if (node_pid != NULL && (prctl(PR_SET_PDEATHSIG, SIGTERM) != 0 || getppid() != strtol(node_pid, NULL, 10)))
        return fail(args, EXIT_OTHER, "the node that started this backup has exited");

    const bool is_local = args_has(args, "data-dir");
    draft_job_t job;
    job_init(&job, args);
    job.draft.needs_all_shards = true;
    job.draft.fetched_dir = node_pid != NULL ? getenv(STAGING_PARTS_VARIABLE) : NULL;
    cake__backup_info_t info;
    struct stat existing;
    int status = source_take_path(args, args->operands[0], job.draft.to);
    if (status == 0)
        status = is_local ? find_data_dir(&job) : download_prepare(&job);
    if (status != 0)
        return status;
    if (location_is_url(job.draft.to))
        return back_up_to_url(&job);
    if (cake__datadir_is_unfinished(job.draft.to) && cake__draft_fits(job.draft.to))
        job.draft.kind = CAKE__DRAFT_IN_PLACE;
    else if (lstat(job.draft.to, &existing) == 0)
        return fail(args, EXIT_USAGE, "%s already exists; back up into a new directory", job.draft.to);
    status = job_run(&job, is_local ? back_up_data_dir : download_and_judge, &info);
    if (status != 0 && job.draft.kind == CAKE__DRAFT_IN_PLACE)
        (void)rmdir(job.draft.to);
    if (status != 0 || node_pid != NULL)
        return status;
    printf("backed up %s of node %u to %s", job.draft.from, info.node_id, job.draft.to);
    print_contents(args, &info);
    return 0;
}

static const flag_t backup_flags[] = {
    {"data-dir", "DIR", "Reads this data directory instead of contacting a node. The node may be running."},
    {"verify", NULL, "Verifies the existing backup TO instead of creating a backup."},
    {"list", NULL, "Lists the archives in the directory or S3 location TO, from the oldest to the newest."},
    {"consistency", "LEVEL",
     "With quorum, the command fails instead of keeping a partial backup, which may lack writes that a quorum has "
     "acknowledged. With none, it keeps such a backup and prints a warning. Default: none."},
    {"progress", "KIND",
     "Sets how the download shows its progress: bar, lines or none. Default: bar on a terminal, otherwise lines."},
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};

const command_t backup_command = {
    .name = "backup",
    .operands = "TO",
    .least = 1,
    .most = 1,
    .summary = "back up a node, or verify or list backups",
    .details = "Downloads a backup of a running node into the new directory TO, which requires admin rights. With\n"
               "--data-dir, the command reads the node's files instead. The backup is compacted and checked, and\n"
               "has SHA-256 checksums. A download from any node has the documents, all shards, the groups of\n"
               "programs, the registers and the consistent Redis databases. With --data-dir, the backup has the last\n"
               "two only if the node is a voter. --data-dir does not work with sharded keyspaces or databases.\n\n"
               "If TO is s3://BUCKET/PREFIX, the backup is made in $TMPDIR, and is uploaded as a new archive below\n"
               "that prefix. The variables AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL\n"
               "select the storage. For backups on a schedule, see --backup-to in datacake help serve.\n\n"
               "With --verify, the command checks that a backup is complete and matches its checksums, and that its\n"
               "databases pass their integrity checks. This needs room for a copy in $TMPDIR. Default: /var/tmp.",
    .flags = backup_flags,
    .is_patient = true,
    .run = run_backup,
};
