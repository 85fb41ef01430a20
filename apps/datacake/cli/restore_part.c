/* restore_part.c implements restore_part.h for all kinds of data:
 *
 *   a checked copy of the backup ─▶ keys (backup/contents.h) ─▶ batches ─▶ the cluster (migration/destination.h)
 *
 * The keys are read twice. The first pass prints the plan, and finds the keys that the cluster cannot hold. The second
 * pass asks again which keys exist, just before it writes each batch, because clients keep writing.
 *
 * In always-available data, a client can still create a key between the question and the write. The restored keys
 * therefore get the timestamp of a *restore point* before the question, and lose against later writes. */
#include "cli/restore_part.h"

#include "backup/source.h"
#include "cli/restore_journal.h"
#include "client/ask.h"
#include "common/clock.h"
#include "common/phrase.h"
#include "common/progress.h"
#include "migration/register_copy.h"

#include <stdio.h>
#include <time.h>

#define BATCH_BYTES (1u << 20)
#define SHOWN_MAX   20u /* Without --dry-run, the plan names this many keys. */
/* A write from before a restore point has been acknowledged after this time, or has reached the default timeout. */
#define POINT_AGE_MS 2000u
#define TITLE_MAX    (CAKE_KEYSPACE_NAME_MAX + 32)

static const char *const redis_flags[] = {"redis", "redis-ca", "redis-user", "redis-password", NULL};

typedef struct {
    draft_job_t job;
    contents_t contents;
    const char *target; /* This keyspace receives the keys, unless the part is a database. */
    char db_keyspace[CAKE_KEYSPACE_NAME_MAX + 1];
    char uuid[CAKE_UUID_TEXT_MAX];
    destination_t *destination;
    bool is_writing;
    char next_point[CAKE_HLC_TEXT_MAX]; /* This is the latest restore point. It is empty if the cluster has none. */
    uint64_t next_point_ms;             /* That point is old enough at this time. */
    progress_t *progress;       /* Only the load of a whole database has this member. No client can see its keys yet. */
    uint64_t missing, existing; /* These members count the keys of the current pass. */
    restore_journal_t journal;
} restore_t;

static const char *describe(const contents_t *contents, const char *keyspace, char out[TITLE_MAX])
{
    if (contents->kind == PART_DATABASE)
        snprintf(out, TITLE_MAX, "database %u", contents->db);
    else
        snprintf(out, TITLE_MAX, "%skeyspace %s", contents->kind == PART_REGISTERS ? "the registers of " : "",
                 keyspace);
    return out;
}

/* ---- Batches ----------------------------------------------------------------------------------------------------- */

static uint64_t count_writes(const restore_t *restore)
{
    return restore->missing + (restore->destination->replaces ? restore->existing : 0);
}

static int write_batch(restore_t *restore)
{
    destination_t *destination = restore->destination;
    if (restore->progress != NULL) {
        const int status = destination_probe(destination);
        return status != 0 ? status : destination->ops->write(destination);
    }
    job_allow_interruption(false);
    const int status = journal_write_batch(&restore->journal);
    job_allow_interruption(true);
    return status;
}

static int plan_batch(restore_t *restore)
{
    destination_t *destination = restore->destination;
    int status = destination_probe(destination);
    if (status == 0 && destination->ops->check != NULL)
        status = destination->ops->check(destination);
    return status != 0 ? status : journal_plan_batch(&restore->journal);
}

static int fetch_status(restore_t *restore)
{
    json_t *state = NULL;
    const int status = fetch_json(restore->job.args, "GET", "/status", &state);
    const json_t *node = json_object_get(state, "node");
    snprintf(restore->uuid, sizeof restore->uuid, "%s", text_of(node, "cluster_uuid"));
    const char *point = json_string_value(json_object_get(node, "restore_point"));
    snprintf(restore->next_point, sizeof restore->next_point, "%s", point != NULL ? point : "");
    restore->next_point_ms = monotonic_ms() + POINT_AGE_MS;
    json_decref(state);
    return status;
}

/* The point stays young, because a replica purges the tombstones of clients after ten seconds. */
static int advance_point(restore_t *restore)
{
    destination_t *destination = restore->destination;
    if (!restore->is_writing || !destination->merges || destination->replaces || restore->next_point[0] == 0)
        return 0;
    const bool is_stale = monotonic_ms() > restore->next_point_ms + POINT_AGE_MS;
    const int status = is_stale ? fetch_status(restore) : 0;
    while (status == 0 && (is_stale || destination->as_of[0] == 0) && monotonic_ms() < restore->next_point_ms)
        nanosleep(&(struct timespec){.tv_nsec = 20000000}, NULL);
    if (status != 0 || monotonic_ms() < restore->next_point_ms || restore->next_point[0] == 0)
        return status;
    memcpy(destination->as_of, restore->next_point, sizeof destination->as_of);
    return fetch_status(restore);
}

static int finish_batch(restore_t *restore)
{
    destination_t *destination = restore->destination;
    key_batch_t *batch = &destination->batch;
    const bool shows_all = args_has(destination->args, "dry-run");
    if (batch->count == 0)
        return 0;
    int status = advance_point(restore);
    if (status == 0)
        status = restore->is_writing ? write_batch(restore) : plan_batch(restore);
    for (size_t i = 0; status == 0 && i < batch->count; i++) {
        const bool exists = batch->keys[i].exists;
        if (!restore->is_writing && destination_writes(destination, i) &&
            (shows_all || count_writes(restore) < SHOWN_MAX))
            batch_print_key(stdout, exists ? "replace" : "create", batch, i);
        ++*(exists ? &restore->existing : &restore->missing);
    }
    if (restore->progress != NULL)
        progress_show(restore->progress, 0, restore->missing);
    batch->count = 0;
    text_clear(&batch->names);
    text_clear(&batch->values);
    return status;
}

static int take_element(void *arg, const cake_rdb_record_t *key, bool is_counter, const cake_rdb_element_t *element)
{
    restore_t *restore = arg;
    destination_t *destination = restore->destination;
    key_batch_t *batch = &destination->batch;
    const batch_key_t *last = batch->count > 0 ? &batch->keys[batch->count - 1] : NULL;
    const bool has_same_type = last != NULL && last->type == key->type && last->is_counter == is_counter;
    const int order = has_same_type ? key_compare(batch_name(batch, batch->count - 1), key->name) : 1;
    const bool is_first = order != 0 || key->type == CAKE_RDB_STRING;
    if (is_first) {
        const bool is_full = batch->count == BATCH_KEYS_MAX || batch->values.len + batch->names.len >= BATCH_BYTES;
        const int status = is_full || (destination->ops->needs_order && order >= 0) ? finish_batch(restore) : 0;
        if (status != 0)
            return status;
        batch->keys[batch->count++] =
            (batch_key_t){batch->names.len, key->name.len, batch->values.len, key->type, is_counter, key->expires_ms};
        text_append(&batch->names, key->name.data, key->name.len);
        if (batch->names.failed)
            return fail(destination->args, EXIT_OTHER, "out of memory");
    }
    return destination->ops->add(destination, is_first, element);
}

static int run_pass(restore_t *restore, contents_t *contents, bool is_writing)
{
    contents->visit = take_element;
    contents->arg = restore;
    restore->is_writing = is_writing;
    restore->missing = restore->existing = 0;
    const int status = contents_read(contents);
    return status != 0 ? status : finish_batch(restore);
}

int restore_part_load(contents_t *contents, destination_t *destination, uint64_t *count)
{
    progress_t progress;
    restore_t restore = {.destination = destination, .progress = &progress};
    (void)progress_start(&progress, NULL, "restore", 0);
    progress.unit = "keys";
    const int status = run_pass(&restore, contents, true);
    progress_clear(&progress);
    *count = restore.missing;
    return status;
}

/* ---- The plan and the writes ------------------------------------------------------------------------------------- */

static int check_origin(const restore_t *restore, const cake__backup_info_t *info)
{
    const args_t *args = restore->job.args;
    const char *uuid = restore->contents.uuid;
    for (const char *line = info->warnings, *end; (end = strchr(line, '\n')) != NULL; line = end + 1)
        fail(args, 0, "warning: the backup is partial: %.*s", (int)(end - line), line);
    if (strcmp(uuid, restore->uuid) == 0 || args_has(args, "confirm"))
        return 0;
    return fail(
        args, EXIT_USAGE,
        "the backup is of %s%s, but the node belongs to cluster %s, so nothing was changed; if this is the right "
        "backup, for example from before a recovery or a whole restore, add --confirm",
        *uuid != 0 ? "cluster " : "an unknown cluster", uuid, restore->uuid);
}

/* A keyspace is usually sharded because it does not fit on one disk, and cannot be sharded once it has documents. */
static int check_sharding(const restore_t *restore)
{
    const contents_t *contents = &restore->contents;
    const args_t *args = restore->job.args;
    json_t *root = NULL;
    bool is_sharded = false;
    if (contents->kind != PART_KEYSPACE || contents->pages == NULL)
        return 0;
    const int status = fetch_json(args, "GET", "/cluster/shards", &root);
    const json_t *keyspaces = json_object_get(json_object_get(root, "store"), "keyspaces");
    for (size_t i = 0; i < json_array_size(keyspaces); i++)
        is_sharded |= strcmp(text_of(json_array_get(keyspaces, i), "name"), restore->target) == 0;
    json_decref(root);
    if (status != 0 || is_sharded)
        return status;
    if (args_has(args, "as") || args_has(args, "confirm"))
        return fail(args, 0, "warning: keyspace %s was sharded, but every node will store all of keyspace %s",
                    contents->keyspace, restore->target);
    return fail(args, EXIT_USAGE,
                "keyspace %s is sharded in the backup, but not in the cluster, so nothing was changed; first run "
                "datacake keyspace create %s, or add --confirm to store all of its keys on every node",
                restore->target, restore->target);
}

static bool is_filtered(const restore_t *restore)
{
    return restore->contents.pattern != NULL || args_has(restore->job.args, "lost");
}

static int print_plan(const restore_t *restore, const cake__backup_info_t *info)
{
    const contents_t *contents = &restore->contents;
    const args_t *args = restore->job.args;
    const unsigned long long missing = restore->missing, existing = restore->existing, writes = count_writes(restore);
    char title[TITLE_MAX];
    if (contents->kind == PART_KEYSPACE && contents_has_registers(contents))
        fail(args, 0, "warning: the backup also has registers in keyspace %s; --registers restores them",
             contents->keyspace);
    if (missing + existing == 0)
        return fail(args, EXIT_NOT_FOUND, "%s has no unexpired key in %s%s", restore->job.draft.from,
                    describe(contents, contents->keyspace, title), is_filtered(restore) ? " that matches" : "");
    if (writes > SHOWN_MAX && !args_has(args, "dry-run"))
        printf("and %llu more, which --dry-run lists\n", writes - SHOWN_MAX);
    printf("%s from the backup%s%s: %s to create, %s to %s\n", describe(contents, restore->target, title),
           info->created[0] != 0 ? " of " : "", info->created, phrase_count((int64_t)missing, "key").text,
           phrase_count((int64_t)existing, "existing key").text, restore->destination->replaces ? "replace" : "keep");
    if (fflush(stdout) != 0)
        return fail(args, EXIT_OTHER, "cannot write to standard output; nothing was changed");
    return 0;
}

static int restore_keys(restore_t *restore, const cake__backup_info_t *info)
{
    const args_t *args = restore->job.args;
    int status = run_pass(restore, &restore->contents, false);
    if (status != 0)
        return fail(args, status, "nothing was changed");
    if ((status = journal_end_plan(&restore->journal, !is_filtered(restore))) != 0)
        return status;
    if ((status = print_plan(restore, info)) != 0 || args_has(args, "dry-run"))
        return status;
    if (restore->destination->merges && !restore->destination->replaces && restore->next_point[0] == 0)
        fail(args, 0,
             "warning: a node is older than 0.6.0, so the restore can overwrite keys that clients create meanwhile; "
             "upgrade the nodes first, or stop the clients");
    const bool has_work = count_writes(restore) > 0 || restore->destination->may_have_remnants;
    status = has_work ? run_pass(restore, &restore->contents, true) : 0;
    /* The keys of a failed batch can count as overtaken, although they do not count as writes. */
    const uint64_t writes = count_writes(restore), overtaken = restore->destination->overtaken;
    const uint64_t written = writes > overtaken ? writes - overtaken : 0;
    if (status != 0)
        return fail(args, status, "stopped after at least %s; run the command again",
                    phrase_count((int64_t)written, "key").text);
    const uint64_t kept = restore->missing + restore->existing - written;
    printf("restored %s", phrase_count((int64_t)written, "key").text);
    if (kept > 0)
        printf(", and kept %s; --replace overwrites existing keys", phrase_count((int64_t)kept, "key").text);
    putchar('\n');
    return 0;
}

/* This function runs in the child process of the job, which is the first member of a restore_t. */
static int restore_in_child(const draft_job_t *job, cake__backup_info_t *info)
{
    restore_t restore = *(const restore_t *)job;
    contents_t *contents = &restore.contents;
    contents->job = &restore.job;
    job_allow_interruption(true);
    int status = contents_open(contents, info);
    status = status != 0 ? status : check_origin(&restore, info);
    status = status != 0 ? status : check_sharding(&restore);
    if (status == 0 && contents->kind == PART_DATABASE)
        status = destination_open_database(job->args, contents->db, &restore.destination);
    else if (status == 0)
        status = destination_open_keyspace(job->args, restore.target, contents->kind == PART_REGISTERS,
                                           &restore.destination);
    if (status == 0) {
        char title[TITLE_MAX];
        restore.destination->replaces = args_has(job->args, "replace");
        status = journal_open(&restore.journal, restore.destination, describe(contents, restore.target, title));
        status = status != 0 ? status : restore_keys(&restore, info);
    }
    journal_close(&restore.journal);
    destination_close(restore.destination);
    contents_close(contents);
    fflush(stdout);
    return status;
}

/* ---- The flags and the cluster ----------------------------------------------------------------------------------- */

static int check_keyspace(const restore_t *restore, const char *name)
{
    const size_t len = strlen(name);
    if (len == 0 || len > CAKE_KEYSPACE_NAME_MAX || !is_utf8_name(name, len))
        return fail(restore->job.args, EXIT_USAGE,
                    "a keyspace name must be 1 to %u bytes of UTF-8 without control characters",
                    CAKE_KEYSPACE_NAME_MAX);
    return restore->contents.kind == PART_REGISTERS ? register_copy_check_keyspace(restore->job.args, name) : 0;
}

/* The text is a list of ranges, as `datacake recover` prints it. */
static int read_slots(restore_t *restore, const char *text)
{
    bool *omits_slot = restore->contents.omits_slot;
    memset(omits_slot, true, sizeof restore->contents.omits_slot);
    const char *at = text;
    do {
        char range[16];
        uint64_t first, last;
        const size_t len = strcspn(at, ", \n");
        snprintf(range, sizeof range, "%.*s", (int)len, at);
        char *dash = strchr(range, '-');
        if (dash != NULL)
            *dash = 0;
        if (len >= sizeof range || parse_number(range, 0, CONTENTS_SLOTS - 1, &first) != 0 ||
            parse_number(dash != NULL ? dash + 1 : range, first, CONTENTS_SLOTS - 1, &last) != 0)
            return fail(restore->job.args, EXIT_USAGE,
                        "--lost must be ranges of hash slots from 0 to %u, such as 0-4095,8192-8207, not \"%s\"",
                        CONTENTS_SLOTS - 1, text);
        memset(omits_slot + first, false, (size_t)(last - first + 1));
        at += len + strspn(at + len, ", \n");
    } while (*at != 0);
    return 0;
}

static int read_flags(restore_t *restore)
{
    static const char *const node_flags[] = {"data-dir", "new-cluster", "memory-mib", "defer-shards", "shards", NULL};
    const args_t *args = restore->job.args;
    contents_t *contents = &restore->contents;
    uint64_t db = 0;
    if (args_has(args, "db") + args_has(args, "keyspace") + args_has(args, "registers") > 1)
        return fail(args, EXIT_USAGE, "use only one of --db, --keyspace and --registers");
    if (flags_reject(args, node_flags, "to the restore of a part") != 0 ||
        args_number(args, "db", 0, CAKE_REDIS_DBS_MAX - 1, &db) != 0 ||
        (args_has(args, "lost") && read_slots(restore, args_value(args, "lost", NULL)) != 0))
        return EXIT_USAGE;
    contents->kind = args_has(args, "db") ? PART_DATABASE : args_has(args, "keyspace") ? PART_KEYSPACE : PART_REGISTERS;
    contents->db = (unsigned)db;
    contents->pattern = args_value(args, "match", NULL);
    contents->keyspace = args_value(args, "keyspace", args_value(args, "registers", restore->db_keyspace));
    restore->target = args_value(args, "as", contents->keyspace);
    if (contents->kind == PART_DATABASE)
        return flags_reject(args, (const char *const[]){"as", NULL}, "to --db");
    return flags_reject(args, redis_flags, "without --db") != 0 || check_keyspace(restore, contents->keyspace) != 0
               ? EXIT_USAGE
               : check_keyspace(restore, restore->target);
}

/* In the keyspace of a Redis database, a key has one type, and a counter adds to the document of the same name. */
static int find_database(restore_t *restore, const json_t *databases)
{
    const contents_t *contents = &restore->contents;
    for (size_t i = 0; i < json_array_size(databases); i++) {
        const json_t *database = json_array_get(databases, i);
        const long long number = number_of(database, "number");
        const char *keyspace = text_of(database, "keyspace");
        if (contents->kind == PART_DATABASE && number == contents->db)
            snprintf(restore->db_keyspace, sizeof restore->db_keyspace, "%s", keyspace);
        if (contents->kind == PART_KEYSPACE && strcmp(keyspace, restore->target) == 0)
            return fail(restore->job.args, EXIT_USAGE, "keyspace %s is a Redis database; restore it with --db %lld",
                        keyspace, number);
    }
    if (contents->kind != PART_DATABASE || restore->db_keyspace[0] != 0)
        return 0;
    return fail(restore->job.args, EXIT_USAGE,
                "the node does not serve database %u, or the user may not access it; name another node with --http",
                contents->db);
}

static int ask_cluster(restore_t *restore)
{
    json_t *session = NULL;
    int status = fetch_status(restore);
    status = status != 0 ? status : fetch_json(restore->job.args, "GET", "/session", &session);
    status = status != 0 ? status : find_database(restore, json_object_get(session, "databases"));
    json_decref(session);
    return status;
}

int restore_part_run(const args_t *args)
{
    restore_t restore = {.target = NULL};
    cake__backup_info_t info;
    job_init(&restore.job, args);
    restore.job.interruption_text = "the keys that were written remain; run the command again for the others";
    int status = read_flags(&restore);
    status = status != 0 ? status : source_find(&restore.job);
    status = status != 0 ? status : ask_cluster(&restore);
    status = status != 0 ? status : source_create_scratch(&restore.job, "restore");
    return status != 0 ? status : job_run(&restore.job, restore_in_child, &info);
}

int restore_part_reject_flags(const args_t *args)
{
    static const char *const flags[] = {"match", "lost", "as", "replace", "dry-run", "confirm", "ignore-maxmemory",
                                        NULL};
    if (!args_has(args, "shards") && flags_reject(args, redis_flags, "without --db or --shards") != 0)
        return EXIT_USAGE;
    return flags_reject(args, flags, "without --db, --keyspace or --registers");
}
