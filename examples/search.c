/* A full-text search service with one SQLite FTS5 index for each shard. docs/start/search-tutorial.md explains it.
 *     cc search.c $(pkg-config --cflags --libs datacake-http datacake-instance datacake sqlite3) -o search */
#include <datacake/http.h>
#include <datacake/services.h>
#include <errno.h>
#include <signal.h>
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const char schema[] = "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;"
                             "CREATE TABLE IF NOT EXISTS position(id INTEGER PRIMARY KEY, bytes);"
                             "CREATE TABLE IF NOT EXISTS docs(id INTEGER PRIMARY KEY, key UNIQUE, size);"
                             "CREATE VIRTUAL TABLE IF NOT EXISTS texts USING fts5(text)";
enum { UNINDEX, DELETE, INSERT, INDEX, BEGIN, SAVE, COMMIT, LOAD, KEYS, MATCH, STATEMENTS, HITS = 10 };
static const char *const sql[STATEMENTS] = {
    [UNINDEX] = "DELETE FROM texts WHERE rowid = (SELECT id FROM docs WHERE key = ?1)",
    [DELETE] = "DELETE FROM docs WHERE key = ?1",
    [INSERT] = "INSERT INTO docs(key, size) VALUES (?1, length(?2))",
    [INDEX] = "INSERT INTO texts(rowid, text) VALUES (last_insert_rowid(), ?2)",
    [BEGIN] = "BEGIN",
    [SAVE] = "REPLACE INTO position VALUES (0, CAST(?1 AS BLOB))",
    [COMMIT] = "COMMIT",
    [LOAD] = "SELECT bytes FROM position",
    [KEYS] = "SELECT key FROM docs WHERE key > ?1 ORDER BY key LIMIT 1000",
    /* Each line has the number of matches, and the size and the key of a hit. Both numbers have ten digits. */
    [MATCH] = ("SELECT printf('%010d %010d %s\n', (SELECT count(*) FROM texts(?1)), size, replace(key, '\n', ' ')) "
               "FROM (SELECT size, key FROM texts(?1) CROSS JOIN docs ON id = texts.rowid ORDER BY 1, 2 LIMIT 10)")};

typedef struct {
    sqlite3 *db;
    sqlite3_stmt *statements[STATEMENTS];
} index_t;

static int check(index_t *index, int result, cake_shard_output_t *out)
{
    int err = result == SQLITE_ERROR ? CAKE_EINVAL : CAKE_EIO; /* A query may have a syntax error. */
    err = result == SQLITE_CORRUPT || result == SQLITE_NOTADB ? CAKE_ECORRUPT : err;
    return result == SQLITE_OK ? 0 : cake_shard_fail(out, err, sqlite3_errmsg(index->db));
}

/* Runs a statement, which may ignore its last parameter, and writes the first column of each row. */
static int run(index_t *index, int statement, const cake_slice_t *parameters, int count, cake_shard_output_t *out)
{
    sqlite3_stmt *rows = index->statements[statement];
    for (int i = 0; i < count; i++)
        sqlite3_bind_text(rows, i + 1, parameters[i].data, (int)parameters[i].len, SQLITE_STATIC);
    while (sqlite3_step(rows) == SQLITE_ROW)
        cake_shard_write(out, sqlite3_column_blob(rows, 0), (size_t)sqlite3_column_bytes(rows, 0));
    return check(index, sqlite3_reset(rows), out);
}

static void close_index(void *state)
{
    index_t *index = state;
    for (int i = 0; i < STATEMENTS; i++)
        sqlite3_finalize(index->statements[i]);
    sqlite3_close(index->db); /* This rolls back a batch that has failed. */
    free(index);
}

static int open_index(void *directory, uint32_t shard, void **state, cake_shard_output_t *out)
{
    char path[4096];
    snprintf(path, sizeof path, "%s/index-%u", (char *)directory, shard);
    index_t *index = *state = calloc(1, sizeof *index);
    if (index == NULL)
        return CAKE_ENOMEM;
    int result = sqlite3_open(path, &index->db);
    result = result != SQLITE_OK ? result : sqlite3_exec(index->db, schema, NULL, NULL, NULL);
    for (int i = 0; result == SQLITE_OK && i < STATEMENTS; i++)
        result = sqlite3_prepare_v2(index->db, sql[i], -1, &index->statements[i], NULL);
    const int err = result != SQLITE_OK ? check(index, result, out) : run(index, LOAD, NULL, 0, out);
    if (err != 0)
        close_index(index);
    return err;
}

static int drop_index(void *directory, uint32_t shard)
{
    char path[4096];
    for (const char *const *suffix = (const char *const[]){"", "-wal", "-shm", NULL}; *suffix != NULL; suffix++) {
        snprintf(path, sizeof path, "%s/index-%u%s", (char *)directory, shard, *suffix);
        if (remove(path) != 0 && errno != ENOENT)
            return CAKE_EIO;
    }
    return 0;
}

static int apply(void *index, const cake_change_t *const *changes, size_t count, cake_slice_t position,
                 cake_shard_output_t *out)
{
    int err = run(index, BEGIN, NULL, 0, out);
    for (size_t i = 0; i < count; i++) {
        const bool is_member = *(const uint8_t *)changes[i]->key.data == 0xff; /* Counters and sets have no text. */
        for (int step = UNINDEX; err == 0 && step <= (changes[i]->is_delete || is_member ? DELETE : INDEX); step++)
            err = run(index, step, (cake_slice_t[]){changes[i]->key, changes[i]->value}, 2, out);
    }
    err = err != 0 ? err : run(index, SAVE, &position, 1, out);
    return err != 0 ? err : run(index, COMMIT, NULL, 0, out);
}

static int list_keys(void *index, cake_slice_t after, cake_shard_output_t *out)
{
    return run(index, KEYS, &after, 1, out);
}

static int match(void *index, cake_slice_t query, cake_shard_output_t *out)
{
    return run(index, MATCH, &query, 1, out);
}

static int compare(const void *left, const void *right)
{
    return strcmp(left, right);
}

static void merge(int err, const char *message, const cake_shard_answer_t *const *answers, size_t count, void *call)
{
    char hits[HITS + 1][CAKE_KEY_MAX + 12], text[sizeof hits];
    size_t kept = 0, matches = 0;
    for (size_t i = 0; err == 0 && i < count; i++) {
        matches += strtoul(answers[i]->body.data, NULL, 10);
        for (const char *line = answers[i]->body.data, *end; (end = strchr(line, '\n')) != NULL; line = end + 1) {
            snprintf(hits[kept], sizeof *hits, "%.*s", (int)(end - line - 11), line + 11);
            qsort(hits, kept + 1, sizeof *hits, compare);
            kept += kept < HITS;
        }
    }
    size_t len = (size_t)sprintf(text, "matches: %zu\n", matches);
    for (size_t i = 0; i < kept; i++)
        len += (size_t)sprintf(text + len, "%s\n", hits[i] + 11);
    if (err != 0)
        cake_rpc_fail(call, err == CAKE_EUNAVAILABLE ? CAKE_ENOTENOUGHNODES : err, message); /* The status is 503. */
    else
        cake_rpc_reply(call, text, len);
}

static void handle_query(cake_rpc_call_t *call, void *store)
{
    const cake_shard_call_t query = {sizeof query, "search", "texts", cake_rpc_body(call), .level = CAKE_QUORUM};
    const int err = cake_shard_call_async(store, &query, merge, call);
    if (err != 0)
        cake_rpc_fail(call, err, NULL);
}

static int prepare(cake_instance_t *instance, void *directory)
{
    static const cake_rpc_method_t methods[] = {{"query", handle_query, 0}};
    const cake_rpc_service_t rpc = {.name = "search", .methods = methods, .count = 1, .arg = instance->store};
    const cake_shard_service_t search = {sizeof search,      "search",        "texts",           .open = open_index,
                                         .apply = apply,     .query = match,  .keys = list_keys, .close = close_index,
                                         .drop = drop_index, .arg = directory};
    const int err = cake_shard_service_add(instance->store, &search);
    return err != 0 ? err : cake_node_add_service(instance->node, &rpc);
}

int main(int argc, char **argv)
{
    if (argc < 5)
        return fputs("usage: search NODE_ID DIRECTORY ADDRESS HTTP_ADDRESS [SEED...]\n", stderr), 2;
    sqlite3_config(SQLITE_CONFIG_MEMSTATUS, 0); /* Otherwise, all threads share a lock for each allocation. */
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGTERM);
    sigprocmask(SIG_BLOCK, &signals, NULL);
    const cake_node_config_t node = {sizeof node, .node_id = (uint16_t)atoi(argv[1]), .listen_addr = argv[3],
                                     .seeds = (const char *const *)argv + 5, .seed_count = (size_t)argc - 5};
    cake_http_options_t http = CAKE_HTTP_OPTIONS_INIT;
    http.address = argv[4];
    const cake_instance_options_t options = {sizeof options, .path = argv[2],    .node = &node,
                                             .http = &http,  .prepare = prepare, .arg = argv[2]};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    cake_instance_t *instance;
    if (cake_instance_open(&options, &instance, &outcome) != 0)
        return fprintf(stderr, "search: %s\n", outcome.message), 1;
    sigwait(&signals, &(int){0});
    return cake_instance_close(instance) != 0;
}
