/* import.c: files of documents into a keyspace, and files of keys out of it.
 *
 * input/ (the command's thread) -> queue of up to QUEUE_MAX parts -> workers, each with a connection of its own
 *
 * A part is what one request takes: PART_DOCUMENTS or PART_BYTES. It knows where its documents stand in the file:
 * what the node refuses is named by the line that the user sees in an editor. A file is looked through as a whole
 * before any of it is sent, if it can be read twice. */
#include "cli/import.h"

#include "client/client.h"
#include "common/clock.h"
#include "common/lines.h"
#include "common/progress.h"
#include "input/input.h"
#include "migration/rdb_commands.h"
#include "migration/register_copy.h"

#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <datacake/key.h>
#include <datacake/node.h>
#include <datacake/registers.h>

#define PART_DOCUMENTS 1000u
#define PART_BYTES     (1u << 20)
#define DOCUMENT_MAX                                                                                                   \
    (277u << 20) /* the largest value that a node takes, 46 MiB, if export prints each byte as \u00XX */
#define WORKERS_MAX 64u
#define QUEUE_MAX   8u
#define SHOWN_MAX   20u    /* refused lines that are named */
#define PATIENCE_MS 30000u /* for a node that says it is busy, or is joining */

typedef struct part {
    struct part *next;
    text_t text;                /* a line for each document */
    uint64_t first, end_offset; /* place of its first document in the file: 1, 2, ...; bytes up to its end */
    size_t count;
    uint64_t lines[PART_DOCUMENTS]; /* in the file */
} part_t;

typedef struct import {
    const args_t *args;
    const char *path;
    text_t url_path;
    input_t input;
    uint64_t skip;
    bool has_registers;
    progress_t progress;

    pthread_mutex_t lock; /* of all below */
    pthread_cond_t changed;
    part_t *first, **last;
    unsigned queued;
    bool is_read, is_stopped; /* no more parts come; no more are taken */
    uint64_t put, deleted, failed, shown, bytes;
    uint64_t unknown; /* of those deleted: there was no such document */
    uint64_t missing; /* the first document that may not be stored; 0: none */
    int status;
    char message[512];
} import_t;

static const flag_t import_flags[] = {
    {"format", "FORMAT",
     "Sets the file format: ndjson, json, tsv, csv, etcd, consul, redis or rdb. Default: detected from the name and "
     "contents of the file."},
    {"key-field", "NAME", "Names the JSON field or table column that contains the key. Default: key."},
    {"value-field", "NAME",
     "Names the JSON field or table column that contains the value. For a table, '*' stores the whole row as a JSON "
     "object. Default: value, or the whole row if a table has no such column, or the whole object for JSON with "
     "--key-field."},
    {"tsv-cells", "STYLE",
     "Sets how the cells of a TSV file without a header row are read: auto, escaped, quoted or literal. Style escaped "
     "decodes backslash escapes, quoted removes the quotes of a spreadsheet, and literal changes nothing. Default: "
     "auto."},
    {"db", "N",
     "Imports only database N of an RDB file or of the output of redis-dump. Required if the output of redis-dump "
     "contains several databases."},
    {"replace", NULL, "Deletes the existing keys in the databases that an append-only file uses."},
    {"registers", NULL, "Writes registers instead of documents."},
    TTL_FLAG,
    IMPORT_FLAGS,
    CLIENT_FLAGS,
    REDIS_PORT_FLAGS,
    {NULL, NULL, NULL},
};

static volatile sig_atomic_t interrupted; /* by this signal */

static void interrupt(int number)
{
    interrupted = number;
}

/* What was sent is waited for, to say where to go on. The next signal ends the process as usual. */
static void listen_for_signals(void)
{
    struct sigaction action = {.sa_handler = interrupt, .sa_flags = (int)SA_RESETHAND};
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
}

/* ---- what went wrong --------------------------------------------------------------------------------------------- */

/* With the lock. */
static void show_bad_line(import_t *import, uint64_t line, const char *message)
{
    import->failed++;
    if (import->shown++ >= SHOWN_MAX)
        return;
    progress_clear(&import->progress);
    fprintf(stderr, "%s:%llu: %s\n", import->path, (unsigned long long)line, message);
    if (import->shown == SHOWN_MAX)
        fprintf(stderr, "%s: further refused lines are counted but not shown\n", import->path);
}

static void show_warnings(import_t *import)
{
    warnings_t *warnings = &import->input.format.warnings;
    for (const char *text; warnings->found != 0 && (text = warnings_next(warnings)) != NULL;) {
        pthread_mutex_lock(&import->lock);
        progress_clear(&import->progress);
        fprintf(stderr, "%s:%llu: warning: %s\n", import->path, (unsigned long long)import->input.line, text);
        pthread_mutex_unlock(&import->lock);
    }
}

/* With the lock: documents from this one on may not be stored. */
static void miss(import_t *import, uint64_t document)
{
    if (import->missing == 0 || document < import->missing)
        import->missing = document;
}

/* is_at_once: what waits in the queue is not sent any more. Only the first reason counts. */
static void end_at(import_t *import, uint64_t document, int status, const char *message, bool is_at_once)
{
    pthread_mutex_lock(&import->lock);
    miss(import, document);
    if (import->status == 0) {
        import->status = status;
        snprintf(import->message, sizeof(import->message), "%s", message);
    }
    import->is_stopped = import->is_stopped || is_at_once;
    pthread_cond_broadcast(&import->changed);
    pthread_mutex_unlock(&import->lock);
}

/* ---- workers ----------------------------------------------------------------------------------------------------- */

static part_t *take_part(import_t *import)
{
    pthread_mutex_lock(&import->lock);
    while (import->first == NULL && !import->is_read && !import->is_stopped)
        pthread_cond_wait(&import->changed, &import->lock);
    part_t *part = import->is_stopped ? NULL : import->first;
    if (part != NULL) {
        import->first = part->next;
        import->last = import->first == NULL ? &import->first : import->last;
        import->queued--;
        pthread_cond_broadcast(&import->changed);
    }
    pthread_mutex_unlock(&import->lock);
    return part;
}

/* Counts what the node says of a part, whose first `done` documents it had before. Returns the line at which it
 * stopped. */
static uint64_t count_answer(import_t *import, const response_t *response, const part_t *part, uint64_t done,
                             const char **code)
{
    /* A write that missed its level is made again: that is what brings a quorum about while a node has just died. */
    static const char *const known[] = {"busy", "not_joined", "clock_drift", "out_of_memory", "consistency_failed"};
    json_t *root = json_loadb(response->body.data == NULL ? "" : response->body.data, response->body.len, 0, NULL);
    json_t *entry;
    size_t i;
    const char *said = json_string_value(json_object_get(json_object_get(root, "error"), "code"));
    *code = NULL;
    for (i = 0; said != NULL && i < sizeof(known) / sizeof(known[0]); i++)
        if (strcmp(said, known[i]) == 0)
            *code = known[i];
    uint64_t refused_line = (uint64_t)json_integer_value(json_object_get(root, "line"));
    pthread_mutex_lock(&import->lock);
    import->put += (uint64_t)json_integer_value(json_object_get(root, "put"));
    import->deleted += (uint64_t)json_integer_value(json_object_get(root, "deleted"));
    import->unknown += (uint64_t)json_integer_value(json_object_get(root, "unknown"));
    json_array_foreach(json_object_get(root, "errors"), i, entry)
    {
        uint64_t line = (uint64_t)json_integer_value(json_object_get(entry, "line"));
        bool comes_again = refused_line != 0 && line >= refused_line;
        const char *message = json_string_value(json_object_get(entry, "message"));
        if (!comes_again && line > 0 && done + line <= part->count)
            show_bad_line(import, part->lines[done + line - 1], message == NULL ? "refused" : message);
    }
    pthread_mutex_unlock(&import->lock);
    json_decref(root);
    return refused_line == 0 ? 1 : refused_line;
}

/* The place of the n-th line (1, 2, ...) in text. */
static size_t line_offset(const text_t *text, uint64_t n)
{
    size_t at = 0;
    for (uint64_t i = 1; i < n && at < text->len; i++) {
        const char *newline = memchr(text->data + at, '\n', text->len - at);
        at = newline == NULL ? text->len : (size_t)(newline - text->data) + 1;
    }
    return at;
}

static void pause_ms(long ms)
{
    const struct timespec pause = {.tv_sec = ms / 1000, .tv_nsec = ms % 1000 * 1000000};
    nanosleep(&pause, NULL);
}

/* Sends a part; after a refusal that passes by itself, what is left of it, from the line that the node names. */
static bool send_part(import_t *import, client_t *client, const part_t *part)
{
    uint64_t done = 0, deadline_ms = monotonic_ms() + PATIENCE_MS;
    for (long wait_ms = 20;; wait_ms = wait_ms < 1000 ? wait_ms * 2 : 1000) {
        response_t response;
        const char *passing = NULL;
        char message[512];
        size_t at = line_offset(&part->text, done + 1);
        int err = client_request(client, "POST", import->url_path.data, part->text.data + at, part->text.len - at, NULL,
                                 NULL, &response);
        if (err != 0) {
            snprintf(message, sizeof(message), "cannot reach %s: %s", client_url(client),
                     *client_message(client) ? client_message(client) : cake_strerror(err));
            end_at(import, part->first + done, EXIT_UNREACHABLE, message, true);
            response_free(&response);
            return false;
        }
        uint64_t refused_line = count_answer(import, &response, part, done, &passing);
        int status = response.status == 200 ? 0 : client_explain(&response, message, sizeof(message));
        response_free(&response);
        if (status == 0)
            return true;
        done += refused_line - 1;
        if (passing == NULL || monotonic_ms() >= deadline_ms) {
            end_at(import, part->first + done, status, message, true);
            return false;
        }
        if (interrupted) {
            end_at(import, part->first + done, EXIT_OTHER, cake_strerror(CAKE_ECANCELED), true);
            return false;
        }
        pause_ms(wait_ms);
    }
}

/* Returns why a line cannot become a register, or NULL. */
static const char *parse_register(line_t *line, const char *keyspace, const char *text, size_t len)
{
    if (line_parse(line, text, len, CAKE_REGISTER_VALUE_MAX) != 0)
        return line->message;
    if (line->kind != LINE_DOCUMENT || line->is_delete)
        return "a register requires a key and a value";
    return strlen(keyspace) + line->key.len > CAKE_REGISTER_NAME_MAX ? "the key is too long for a register" : NULL;
}

/* An empty line stands for a line of the file that has already been reported. */
static bool send_registers(import_t *import, client_t *client, const part_t *part)
{
    const char *keyspace = import->args->operands[0], *text = part->text.data;
    int status = 0;
    for (size_t i = 0, len; status == 0 && i < part->count; i++, text += len + 1) {
        line_t line = {0};
        if ((len = strcspn(text, "\n")) == 0)
            continue;
        const char *refusal = parse_register(&line, keyspace, text, len);
        const register_copy_t copy = {keyspace, line.key, line.value, line.expires_ms};
        if (interrupted)
            status = EXIT_OTHER;
        else if (refusal == NULL)
            status = register_copy_put(import->args, client, &copy, true);
        if (status != 0)
            end_at(import, part->first + i, status,
                   interrupted ? cake_strerror(CAKE_ECANCELED) : "a register could not be written", true);
        pthread_mutex_lock(&import->lock);
        if (status == 0 && refusal != NULL)
            show_bad_line(import, part->lines[i], refusal);
        import->put += status == 0 && refusal == NULL;
        pthread_mutex_unlock(&import->lock);
        line_free(&line);
    }
    return status == 0;
}

static void part_free(part_t *part)
{
    if (part != NULL)
        text_free(&part->text);
    free(part);
}

typedef struct worker {
    import_t *import;
    client_t *client;
    pthread_t thread;
} worker_t;

static void *run_worker(void *arg)
{
    worker_t *worker = arg;
    import_t *import = worker->import;
    for (part_t *part; (part = take_part(import)) != NULL;) {
        if ((import->has_registers ? send_registers : send_part)(import, worker->client, part)) {
            pthread_mutex_lock(&import->lock);
            import->bytes = part->end_offset > import->bytes ? part->end_offset : import->bytes;
            progress_show(&import->progress, import->bytes, import->put + import->deleted);
            pthread_mutex_unlock(&import->lock);
        }
        part_free(part);
    }
    return NULL;
}

/* ---- reader ------------------------------------------------------------------------------------------------------ */

/* Waits for room in the queue, and frees the part if the import has stopped. */
static bool give_part(import_t *import, part_t *part)
{
    pthread_mutex_lock(&import->lock);
    while (import->queued >= QUEUE_MAX && !import->is_stopped)
        pthread_cond_wait(&import->changed, &import->lock);
    bool is_taken = !import->is_stopped;
    if (is_taken) {
        *import->last = part;
        import->last = &part->next;
        import->queued++;
        pthread_cond_broadcast(&import->changed);
    } else {
        miss(import, part->first);
    }
    pthread_mutex_unlock(&import->lock);
    if (!is_taken)
        part_free(part);
    return is_taken;
}

/* Reads up to the end of a part. Returns as input_next does; the part can have documents in any case. */
static int fill_part(import_t *import, part_t *part, uint64_t *documents)
{
    input_t *input = &import->input;
    int err = 0;
    part->first = *documents + 1;
    while (err == 0 && part->count < PART_DOCUMENTS && part->text.len < PART_BYTES) {
        err = input_next(input, &part->text, &interrupted);
        if (interrupted != 0)
            err = CAKE_ECANCELED;
        if (err != 0 && err != CAKE_EPARSE)
            break;
        if (++*documents <= import->skip) {
            part->first++;
            text_clear(&part->text);
            err = 0;
            continue;
        }
        show_warnings(import);
        if (err == CAKE_EPARSE) { /* a line keeps its place: the node counts them */
            pthread_mutex_lock(&import->lock);
            show_bad_line(import, input->cutter.line, input->message);
            pthread_mutex_unlock(&import->lock);
            text_add(&part->text, "\n");
            err = 0;
        }
        part->lines[part->count++] = input->cutter.line;
    }
    part->end_offset = input->bytes;
    return part->text.failed ? CAKE_ENOMEM : err;
}

/* Says why the file can't be read on. */
static int explain(const import_t *import, int err, char *message, size_t size)
{
    const input_t *input = &import->input;
    if (err == CAKE_ENOMEM || err == CAKE_ECANCELED)
        snprintf(message, size, "%s", cake_strerror(err));
    else if (err == CAKE_EIO)
        snprintf(message, size, "cannot read %s: %s", import->path, input->message);
    else
        snprintf(message, size, "%s:%llu: %s", import->path, (unsigned long long)input->line, input->message);
    return err == CAKE_EIO ? EXIT_USAGE : EXIT_OTHER;
}

/* What was read is still sent, unless the user wants an end. */
static void end_reading(import_t *import, int err, uint64_t next)
{
    char message[sizeof(import->message)];
    explain(import, err, message, sizeof(message));
    end_at(import, next, EXIT_OTHER, message, err == CAKE_ECANCELED);
}

static void read_file(import_t *import)
{
    uint64_t documents = 0;
    int err = 0;
    while (err == 0) {
        part_t *part = calloc(1, sizeof(*part));
        uint64_t next = documents + 1;
        err = part == NULL ? CAKE_ENOMEM : fill_part(import, part, &documents);
        bool is_good = part != NULL && !part->text.failed && part->count > 0;
        next = is_good ? part->first + part->count : next;
        if (!is_good)
            part_free(part);
        else if (!give_part(import, part))
            return;
        if (err != 0 && err != CAKE_ENOTFOUND)
            end_reading(import, err, next);
    }
}

/* Looks through the whole file, so that none is stored by half which is damaged, cut off or not what it seems. */
static int check_file(import_t *import)
{
    int err = 0;
    if (!input_can_rewind(&import->input))
        return 0;
    while (err == 0 || err == CAKE_EPARSE)
        err = input_next(&import->input, NULL, &interrupted);
    if (err != CAKE_ENOTFOUND)
        return err;
    return input_rewind(&import->input);
}

/* ---- the whole --------------------------------------------------------------------------------------------------- */

static void print_counts(const import_t *import, double spent_s)
{
    unsigned long long put = import->put, deleted = import->deleted - import->unknown, unknown = import->unknown;
    unsigned long long failed = import->failed;
    if (args_has(import->args, "json")) {
        printf("{\"put\":%llu,\"deleted\":%llu,\"unknown\":%llu,\"failed\":%llu,\"seconds\":%.3f,\"complete\":%s}\n",
               put, deleted, unknown, failed, spent_s, import->status == 0 ? "true" : "false");
        return;
    }
    bool is_delete = import->input.format.kind == FORMAT_KEYS;
    unsigned long long done = is_delete ? deleted : put + deleted;
    printf("%s %llu %s in %.1f s (%.0f/s), %llu lines refused", is_delete ? "deleted" : "imported", done,
           import->has_registers ? "registers" : "documents", spent_s,
           spent_s > 0 ? (double)(import->put + import->deleted) / spent_s : 0.0, failed);
    if (is_delete && unknown > 0)
        printf("; %llu did not exist", unknown);
    printf("\n");
}

static int report(import_t *import)
{
    double spent_s = (double)(monotonic_ms() - import->progress.started_ms) / 1000;
    if (import->status == 0)
        progress_end(&import->progress, import->put + import->deleted);
    else
        progress_clear(&import->progress);
    print_counts(import, spent_s);
    if (import->status != 0)
        return fail(import->args, import->status,
                    "stopped: %s; the first %llu entries were processed; resume with --skip %llu, or run the same "
                    "command again",
                    import->message, (unsigned long long)import->missing - 1, (unsigned long long)import->missing - 1);
    return import->failed > 0 ? EXIT_OTHER : 0;
}

static int run_workers(import_t *import, uint64_t count)
{
    worker_t workers[WORKERS_MAX];
    size_t started = 0;
    int status = 0;
    sigset_t all, before;
    sigfillset(&all); /* signals are for this thread, whose read they end */
    pthread_sigmask(SIG_BLOCK, &all, &before);
    for (bool has_started = true; status == 0 && has_started && started < count; started += has_started) {
        worker_t *worker = &workers[started];
        worker->import = import;
        status = client_from_args(import->args, &worker->client);
        has_started = status == 0 && pthread_create(&worker->thread, NULL, run_worker, worker) == 0;
        if (!has_started)
            client_close(worker->client);
    }
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (status == 0 && started == 0)
        status = fail(import->args, EXIT_OTHER, "cannot start a thread");
    if (status == 0)
        read_file(import);
    pthread_mutex_lock(&import->lock);
    import->is_read = true;
    import->is_stopped = import->is_stopped || status != 0;
    pthread_cond_broadcast(&import->changed);
    pthread_mutex_unlock(&import->lock);
    for (size_t i = 0; i < started; i++) {
        pthread_join(workers[i].thread, NULL);
        client_close(workers[i].client);
    }
    for (part_t *part; (part = import->first) != NULL; part_free(part)) {
        import->first = part->next;
        miss(import, part->first);
    }
    return status;
}

static int read_format_flags(const args_t *args, format_t *format)
{
    static const char *const styles[] = {
        [TSV_AUTO] = "auto", [TSV_ESCAPED] = "escaped", [TSV_QUOTED] = "quoted", [TSV_LITERAL] = "literal"};
    const char *style = args_value(args, "tsv-cells", "auto");
    format->key_field = args_value(args, "key-field", NULL);
    format->value_field = args_value(args, "value-field", NULL);
    while (strcmp(style, styles[format->cells]) != 0) {
        if (format->cells == TSV_LITERAL)
            return fail(args, EXIT_USAGE, "--tsv-cells must be auto, escaped, quoted or literal, not \"%s\"", style);
        format->cells++;
    }
    format->db.is_selected = args_has(args, "db");
    if (format->db.is_selected && format->kind != FORMAT_UNKNOWN && format->kind != FORMAT_REDIS)
        return fail(args, EXIT_USAGE, "--db applies only to --format redis");
    if (format->db.is_selected)
        format->kind = FORMAT_REDIS;
    return args_number(args, "db", 0, UINT32_MAX, &format->db.number);
}

static int open_file(import_t *import, format_kind_t kind)
{
    char text[512];
    const args_t *args = import->args;
    import->input.format.kind = kind;
    import->input.encoding = args_value(args, "encoding", NULL);
    import->input.max_piece = DOCUMENT_MAX;
    if (kind != FORMAT_KEYS && read_format_flags(args, &import->input.format) != 0)
        return EXIT_USAGE;
    int err = input_open(&import->input, import->path);
    if (err == 0)
        err = check_file(import);
    if (err == 0 && input_is_special(&import->input)) {
        input_describe(&import->input, text, sizeof(text));
        fprintf(stderr, "%s: %s\n", import->path, text);
    }
    if (err == 0)
        return 0;
    int status = explain(import, err, text, sizeof(text));
    return fail(args, status, "%s; nothing was stored", text);
}

int import_run(const args_t *args, const char *keyspace, const char *path, format_kind_t kind)
{
    import_t import = {.args = args, .path = path, .input.file = -1};
    uint64_t workers = 1, ttl_s = 0;
    cake_consistency_t level;
    const char *level_name = args_value(args, "consistency", "quorum");
    size_t len = strlen(keyspace);
    if (len == 0 || len > CAKE_KEYSPACE_NAME_MAX || !is_utf8_name(keyspace, len))
        return fail(args, EXIT_USAGE, "a keyspace name must be 1 to %u bytes of UTF-8 without control characters",
                    CAKE_KEYSPACE_NAME_MAX);
    if (cake_consistency_parse(level_name, &level) != 0)
        return fail(
            args, EXIT_USAGE,
            "unknown consistency level \"%s\"; use none, one, two, three, quorum, local_quorum, each_quorum or all",
            level_name);
    if (args_number(args, "workers", 1, WORKERS_MAX, &workers) != 0 ||
        args_number(args, "skip", 0, UINT64_MAX / 2, &import.skip) != 0 ||
        (kind != FORMAT_KEYS && client_ttl(args, &ttl_s) != 0))
        return EXIT_USAGE;
    import.has_registers = kind != FORMAT_KEYS && args_has(args, "registers");
    listen_for_signals();
    int status = open_file(&import, kind);
    if (status == 0 && progress_start(&import.progress, args_value(args, "progress", NULL),
                                      kind == FORMAT_KEYS ? "delete" : "import", import.input.size) != 0)
        status = fail(args, EXIT_USAGE, "--progress must be bar, lines or none");
    if (status == 0) {
        import.last = &import.first;
        pthread_mutex_init(&import.lock, NULL);
        pthread_cond_init(&import.changed, NULL);
        text_add(&import.url_path, "/kv/");
        percent_encode(&import.url_path, keyspace, len);
        text_printf(&import.url_path, "?consistency=%s", level_name);
        if (ttl_s != 0)
            text_printf(&import.url_path, "&ttl=%llu", (unsigned long long)ttl_s);
        status = run_workers(&import, workers);
        if (status == 0)
            status = report(&import);
        text_free(&import.url_path);
        pthread_cond_destroy(&import.changed);
        pthread_mutex_destroy(&import.lock);
    }
    input_close(&import.input);
    if (interrupted != 0)
        raise(interrupted);
    return status;
}

static int run_import(const args_t *args)
{
    const char *name = args_value(args, "format", "auto");
    format_kind_t kind = format_parse(name);
    const bool is_rdb = strcmp(name, "rdb") == 0;
    if (kind == FORMAT_UNKNOWN && !is_rdb && strcmp(name, "auto") != 0)
        return fail(args, EXIT_USAGE, "--format must be ndjson, json, tsv, csv, etcd, consul, redis or rdb, not \"%s\"",
                    name);
    if (args->operand_count == 1 && kind == FORMAT_UNKNOWN && !args_has(args, "registers"))
        return import_rdb_run(args, args->operands[0]);
    if (args->operand_count == 1)
        return fail(args, EXIT_USAGE, "too few arguments; usage: datacake import KEYSPACE FILE|- [flags]");
    if (is_rdb || args_has(args, "redis") || args_has(args, "replace"))
        return fail(
            args, EXIT_USAGE,
            "%s applies only to an RDB or append-only file, which is imported without a keyspace: datacake import FILE",
            is_rdb                    ? "--format rdb"
            : args_has(args, "redis") ? "--redis"
                                      : "--replace");
    if (args_has(args, "registers") &&
        (flags_reject(args, (const char *const[]){"ttl", "consistency", NULL}, "to registers") != 0 ||
         register_copy_check_keyspace(args, args->operands[0]) != 0))
        return EXIT_USAGE;
    return import_run(args, args->operands[0], args->operands[1], kind);
}

const command_t import_command = {
    .name = "import",
    .operands = "[KEYSPACE] FILE|-",
    .least = 1,
    .most = 2,
    .summary = "load a JSON, CSV or TSV file, a Redis RDB or append-only file, or an etcd or Consul export",
    .details = "Reads FILE, or standard input if FILE is -. The file may be compressed with gzip or zstd. An invalid\n"
               "document is reported with its line number, and the import continues.\n\n"
               "A JSON file contains objects of the form {\"key\": ..., \"value\": ...}, one per line, spread over\n"
               "several lines, or in an array. Write bytes that are not valid UTF-8 as {\"base64\": \"...\"}. Any\n"
               "other value that is not a string is stored as its JSON text.\n\n"
               "Each line of a TSV file contains a key, a tab and a value. The sequences \\t, \\n, \\r, \\\\ and\n"
               "\\xHH are interpreted as escapes. A CSV file must have a header row.\n\n"
               "The output of \"etcdctl get -w json\", \"consul kv export\" and redis-dump is also accepted.\n\n"
               "For an RDB file of Redis or Valkey, omit KEYSPACE. The keys are written through the Redis port\n"
               "(--redis), each into the database with the same number. If the file is damaged, or if the node\n"
               "cannot hold a key, nothing is imported.\n\n"
               "An append-only file or directory is imported in the same way, into empty consistent databases.",
    .flags = import_flags,
    .run = run_import,
};
