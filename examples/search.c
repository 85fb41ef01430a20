/* A full-text search service on SQLite FTS5. Each node indexes only its own shards, and a query reaches each shard
 * once. docs/start/search-tutorial.md explains this program.
 *
 *     cc search.c $(pkg-config --cflags --libs datacake-instance datacake sqlite3) -pthread -o search */
#include <datacake/datacake.h>
#include <datacake/instance.h>
#include <datacake/shards.h>
#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define KEYSPACE "texts"
#define SHARDS   64 /* A set of shards is a uint64_t. */
#define HITS     10
#define CREDIT   4096 /* At most this many events wait for the indexer. */

/* This is a copy of a watch event. The position, the key and the text follow each other in `bytes`. */
typedef struct event {
    struct event *next;
    cake_shard_event_kind_t kind;
    uint32_t shard;
    bool is_delete;
    cake_slice_t position, key, text;
    char bytes[];
} event_t;

enum { FIND, ADD_KEY, ADD_TEXT, REMOVE, CLEAR, SAVE, FORGET, POSITIONS, MATCH, COUNT, STATEMENTS };

typedef struct search {
    cake_instance_t *instance;
    pthread_mutex_t queue_lock; /* This lock guards the next two members. */
    event_t *queue, **queue_end;
    pthread_mutex_t index_lock; /* This lock guards the remaining members. */
    sqlite3 *db;
    sqlite3_stmt *statements[STATEMENTS];
    uint64_t ready;   /* The index has caught up with these shards. */
    uint64_t indexed; /* This process has indexed this many documents. */
} search_t;

/* The index and its positions are always consistent on disk, so the program may exit after any failure. */
static void require(bool is_met, const char *problem)
{
    if (is_met)
        return;
    fprintf(stderr, "search: %s\n", problem);
    _Exit(1);
}

static void *allocate(size_t size)
{
    void *block = calloc(1, size);
    require(block != NULL, "out of memory");
    return block;
}

/* ---- The index --------------------------------------------------------------------------------------------------- */

static const char schema[] = "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;"
                             "CREATE TABLE IF NOT EXISTS positions(shard INTEGER PRIMARY KEY, position);"
                             "CREATE TABLE IF NOT EXISTS docs(id INTEGER PRIMARY KEY, shard, key UNIQUE, size);"
                             "CREATE INDEX IF NOT EXISTS docs_by_shard ON docs(shard);"
                             "CREATE VIRTUAL TABLE IF NOT EXISTS texts USING fts5(text);"
                             "CREATE TRIGGER IF NOT EXISTS removal AFTER DELETE ON docs "
                             "BEGIN DELETE FROM texts WHERE rowid = old.id; END";

/* The parameters are always a number and two strings. The order of the hits depends on no statistics of the index. */
static const char *const sources[STATEMENTS] = {
    [FIND] = "SELECT 1 FROM docs WHERE key = ?2",
    [ADD_KEY] = "INSERT INTO docs(shard, key, size) VALUES (?1, ?2, length(?3))",
    [ADD_TEXT] = "INSERT INTO texts(rowid, text) VALUES (last_insert_rowid(), ?3)",
    [REMOVE] = "DELETE FROM docs WHERE key = ?2",
    [CLEAR] = "DELETE FROM docs WHERE shard = ?1",
    [SAVE] = "REPLACE INTO positions VALUES (?1, CAST(?2 AS BLOB))",
    [FORGET] = "DELETE FROM positions WHERE shard = ?1",
    [POSITIONS] = "SELECT position FROM positions",
    [MATCH] = ("SELECT count(*) OVER (), size, key FROM texts CROSS JOIN docs ON id = texts.rowid "
               "WHERE texts MATCH ?2 AND ?1 >> shard & 1 ORDER BY size, key LIMIT 10"),
    [COUNT] = "SELECT count(*) FROM docs",
};

static void execute(search_t *search, const char *sql)
{
    const int result = sqlite3_exec(search->db, sql, NULL, NULL, NULL);
    require(result == SQLITE_OK, sqlite3_errmsg(search->db));
}

/* SQLite ignores the parameters that a statement does not have. */
static sqlite3_stmt *with(search_t *search, int statement, uint64_t number, cake_slice_t first, cake_slice_t second)
{
    sqlite3_stmt *prepared = search->statements[statement];
    sqlite3_bind_int64(prepared, 1, (sqlite3_int64)number);
    sqlite3_bind_text(prepared, 2, first.data, (int)first.len, SQLITE_STATIC);
    sqlite3_bind_text(prepared, 3, second.data, (int)second.len, SQLITE_STATIC);
    return prepared;
}

/* Returns the first value of the result, or 0. */
static int64_t run(sqlite3_stmt *statement)
{
    const int64_t value = sqlite3_step(statement) == SQLITE_ROW ? sqlite3_column_int64(statement, 0) : 0;
    const int result = sqlite3_reset(statement);
    require(result == SQLITE_OK, sqlite3_errmsg(sqlite3_db_handle(statement)));
    return value;
}

static void apply(search_t *search, const event_t *event)
{
    const uint32_t shard = event->shard;
    if (event->kind == CAKE_WATCH_CHANGE && run(with(search, FIND, shard, event->key, event->text)))
        run(with(search, REMOVE, shard, event->key, event->text));
    if (event->kind == CAKE_WATCH_CHANGE && !event->is_delete) {
        run(with(search, ADD_KEY, shard, event->key, event->text));
        run(with(search, ADD_TEXT, shard, event->key, event->text));
        search->indexed++;
    } else if (event->kind == CAKE_WATCH_CAUGHT_UP) {
        search->ready |= UINT64_C(1) << shard;
    } else if (event->kind == CAKE_WATCH_RESET || event->kind == CAKE_WATCH_LOST) {
        search->ready &= ~(UINT64_C(1) << shard);
        run(with(search, CLEAR, shard, event->key, event->text));
    }
    run(with(search, event->kind == CAKE_WATCH_LOST ? FORGET : SAVE, shard, event->position, event->text));
}

static cake_slice_t copy_to(char **at, cake_slice_t bytes)
{
    const cake_slice_t copy = {*at, bytes.len};
    if (bytes.len > 0)
        memcpy(*at, bytes.data, bytes.len);
    *at += bytes.len;
    return copy;
}

/* This callback runs on the event loop thread, which must not wait for SQLite. */
static void on_event(void *arg, const cake_shard_event_t *event)
{
    search_t *search = arg;
    const cake_change_t change = event->change != NULL ? *event->change : (cake_change_t){0};
    require(event->shard < SHARDS, "the keyspace has more than 64 shards");
    event_t *copy = allocate(sizeof *copy + event->position.len + change.key.len + change.value.len);
    char *at = copy->bytes;
    copy->kind = event->kind;
    copy->shard = event->shard;
    copy->is_delete = change.is_delete;
    copy->position = copy_to(&at, event->position);
    copy->key = copy_to(&at, change.key);
    copy->text = copy_to(&at, change.value);
    pthread_mutex_lock(&search->queue_lock);
    *search->queue_end = copy;
    search->queue_end = &copy->next;
    pthread_mutex_unlock(&search->queue_lock);
}

/* Commits the queued events together with their positions, and returns their number. */
static uint64_t index_queue(search_t *search)
{
    uint64_t count = 0;
    pthread_mutex_lock(&search->queue_lock);
    event_t *event = search->queue;
    search->queue = NULL;
    search->queue_end = &search->queue;
    pthread_mutex_unlock(&search->queue_lock);
    if (event == NULL)
        return 0;
    pthread_mutex_lock(&search->index_lock);
    execute(search, "BEGIN");
    for (event_t *next; event != NULL; event = next, count++) {
        next = event->next;
        apply(search, event);
        free(event);
    }
    execute(search, "COMMIT");
    pthread_mutex_unlock(&search->index_lock);
    return count;
}

/* Opens the index, and resumes the watch from the positions in it. */
static cake_watch_t *open_index(search_t *search, const char *path)
{
    require(sqlite3_open(path, &search->db) == SQLITE_OK, "cannot open the index");
    execute(search, schema);
    for (int i = 0; i < STATEMENTS; i++)
        require(sqlite3_prepare_v2(search->db, sources[i], -1, &search->statements[i], NULL) == SQLITE_OK, sources[i]);
    cake_slice_t positions[SHARDS];
    char *copies[SHARDS];
    size_t count = 0;
    for (sqlite3_stmt *rows = search->statements[POSITIONS]; count < SHARDS && sqlite3_step(rows) == SQLITE_ROW;) {
        const cake_slice_t stored = {sqlite3_column_blob(rows, 0), (size_t)sqlite3_column_bytes(rows, 0)};
        char *at = copies[count] = allocate(stored.len + 1);
        positions[count++] = copy_to(&at, stored);
    }
    sqlite3_reset(search->statements[POSITIONS]);
    cake_shard_watch_options_t options = CAKE_SHARD_WATCH_OPTIONS_INIT;
    options.keyspace = KEYSPACE;
    options.positions = positions;
    options.position_count = count;
    options.credit = CREDIT;
    options.only_local = true;
    cake_watch_t *watch;
    const int err = cake_store_watch_shards(search->instance->store, &options, on_event, search, &watch);
    require(err == 0, cake_strerror(err));
    while (count > 0)
        free(copies[--count]);
    return watch;
}

static uint64_t number_in(const char *header)
{
    return header == NULL ? 0 : strtoull(header, NULL, 10);
}

/* Handles /search/match, which searches the requested shards as far as they are ready. The reply names those shards.
 * Each line has the number of all matches, and the size and the key of a hit. */
static void handle_match(cake_rpc_call_t *call, void *arg)
{
    search_t *search = arg;
    sqlite3_str *lines = sqlite3_str_new(NULL);
    char served[24];
    pthread_mutex_lock(&search->index_lock);
    const uint64_t shards = number_in(cake_rpc_header(call, "shards")) & search->ready;
    sqlite3_stmt *rows = with(search, MATCH, shards, cake_rpc_body(call), cake_slice_str(""));
    while (sqlite3_step(rows) == SQLITE_ROW)
        sqlite3_str_appendf(lines, "%lld %lld %s\n", sqlite3_column_int64(rows, 0), sqlite3_column_int64(rows, 1),
                            sqlite3_column_text(rows, 2));
    snprintf(served, sizeof served, "%" PRIu64, shards);
    if (sqlite3_reset(rows) != SQLITE_OK)
        cake_rpc_fail(call, CAKE_EINVAL, sqlite3_errmsg(search->db));
    else if (sqlite3_str_errcode(lines) != SQLITE_OK || cake_rpc_set_header(call, "shards", served) != 0)
        cake_rpc_fail(call, CAKE_ENOMEM, NULL);
    else
        cake_rpc_reply(call, sqlite3_str_value(lines), (size_t)sqlite3_str_length(lines));
    pthread_mutex_unlock(&search->index_lock);
    sqlite3_free(sqlite3_str_finish(lines));
}

/* ---- Queries ----------------------------------------------------------------------------------------------------- */

typedef struct hit {
    unsigned long size;
    char key[CAKE_KEY_MAX + 1];
} hit_t;

/* A query runs on the event loop thread. In round N, it asks replica N of each shard that is still missing. */
typedef struct query {
    search_t *search;
    cake_rpc_call_t *call;
    cake_shard_map_t *map;
    uint64_t missing, matches;
    size_t round, pending, hit_count;
    hit_t hits[HITS + 1];
    char problem[200]; /* SQLite has rejected the query for this reason, unless the text is empty. */
} query_t;

static int compare_hits(const void *a, const void *b)
{
    const hit_t *left = a, *right = b;
    return left->size != right->size ? (left->size < right->size ? -1 : 1) : strcmp(left->key, right->key);
}

static void merge_hits(query_t *query, cake_slice_t body)
{
    char *lines = allocate(body.len + 1), *at = lines;
    copy_to(&at, body);
    query->matches += strtoull(lines, NULL, 10);
    for (char *line = lines, *end; (end = strchr(line, '\n')) != NULL; line = end + 1) {
        hit_t *hit = &query->hits[query->hit_count];
        hit->size = strtoul(line + strcspn(line, " "), &at, 10);
        snprintf(hit->key, sizeof hit->key, "%.*s", (int)(end - at - 1), at + 1);
        qsort(query->hits, query->hit_count + 1, sizeof *hit, compare_hits);
        query->hit_count += query->hit_count < HITS;
    }
    free(lines);
}

static void finish(query_t *query)
{
    char text[32 + HITS * (CAKE_KEY_MAX + 1)];
    size_t len = (size_t)snprintf(text, sizeof text, "matches: %" PRIu64 "\n", query->matches);
    for (size_t i = 0; i < query->hit_count; i++)
        len += (size_t)snprintf(text + len, sizeof text - len, "%s\n", query->hits[i].key);
    if (query->problem[0] != '\0')
        cake_rpc_fail(query->call, CAKE_EINVAL, query->problem);
    else if (query->missing != 0)
        cake_rpc_fail(query->call, CAKE_EUNAVAILABLE, "a shard has no replica that is up and has caught up; try again");
    else
        cake_rpc_reply(query->call, text, len);
    cake_shard_map_free(query->map);
    free(query);
}

static void next_round(query_t *query);

static void on_matched(cake_reply_t *reply, void *arg)
{
    query_t *query = arg;
    if (cake_reply_err(reply) == 0) {
        query->missing &= ~number_in(cake_reply_header(reply, "shards"));
        merge_hits(query, cake_reply_body(reply));
    } else if (cake_reply_err(reply) == CAKE_EINVAL) {
        snprintf(query->problem, sizeof query->problem, "%s", cake_reply_message(reply));
    }
    cake_reply_free(reply);
    if (--query->pending == 0)
        next_round(query);
}

static void ask(query_t *query, uint16_t node_id, uint64_t shards)
{
    char text[24];
    snprintf(text, sizeof text, "%" PRIu64, shards);
    const cake_header_t header = {"shards", text};
    const cake_slice_t body = cake_rpc_body(query->call);
    cake_call_options_t options = CAKE_CALL_OPTIONS_INIT;
    options.headers = &header;
    options.header_count = 1;
    cake_channel_t *channel;
    if (cake_node_channel(query->search->instance->node, node_id, &channel) == 0 &&
        cake_channel_call_async(channel, "/search/match", &body, 1, &options, on_matched, query, NULL) == 0)
        query->pending++;
}

/* Returns the node to ask in this round, or -1. */
static int node_for(const query_t *query, size_t shard)
{
    const cake_shard_route_t *route = query->map->shards[shard];
    return (query->missing >> shard & 1) != 0 && query->round < route->live_count ? route->node_ids[query->round] : -1;
}

static void next_round(query_t *query)
{
    const size_t count = query->map->shard_count;
    for (uint64_t asked = 1; asked != 0 && query->pending == 0 && query->problem[0] == '\0'; query->round++) {
        asked = 0;
        for (size_t first = 0; first < count; first++) {
            const int node_id = node_for(query, first);
            uint64_t shards = 0;
            if (node_id < 0 || (asked >> first & 1) != 0)
                continue;
            for (size_t shard = first; shard < count; shard++)
                shards |= (uint64_t)(node_for(query, shard) == node_id) << shard;
            asked |= shards;
            ask(query, (uint16_t)node_id, shards);
        }
    }
    if (query->pending == 0)
        finish(query);
}

/* Handles /search/query, whose body is an FTS5 query. */
static void handle_query(cake_rpc_call_t *call, void *arg)
{
    search_t *search = arg;
    cake_shard_map_t *map;
    const int err = cake_store_shard_map(search->instance->store, KEYSPACE, &map);
    if (err != 0) {
        cake_rpc_fail(call, err, NULL);
        return;
    }
    require(map->shard_count <= SHARDS, "the keyspace has more than 64 shards");
    query_t *query = allocate(sizeof *query);
    *query = (query_t){search, call, map, .missing = UINT64_MAX >> (SHARDS - map->shard_count)};
    next_round(query);
}

/* ---- Writes and administration ----------------------------------------------------------------------------------- */

static void on_written(const cake_result_t *result, void *call)
{
    if (result->err != 0)
        cake_rpc_fail(call, result->err, result->message);
    else
        cake_rpc_reply(call, "ok\n", 3);
}

/* Handles /search/put. Each line has a key, a space and a text. A key without a text deletes its document. The optional
 * header `ttl-ms` sets a TTL. */
static void handle_put(cake_rpc_call_t *call, void *arg)
{
    const search_t *search = arg;
    const cake_slice_t body = cake_rpc_body(call);
    const char *bytes = body.data;
    size_t count = 0, lines = 1;
    if (cake_store_shard_count(search->instance->store, KEYSPACE) == 0) { /* A write would make it unsharded. */
        cake_rpc_fail(call, CAKE_EUNAVAILABLE, "this node does not know the keyspace; call /search/create first");
        return;
    }
    for (size_t i = 0; i < body.len; i++)
        lines += bytes[i] == '\n';
    if (lines > 65536) {
        cake_rpc_fail(call, CAKE_ETOOBIG, "a request must have fewer than 65,536 lines");
        return;
    }
    cake_edit_t *edits = allocate(lines * sizeof *edits);
    for (size_t at = 0; at < body.len; count++) {
        const char *line = bytes + at, *newline = memchr(line, '\n', body.len - at);
        const size_t len = newline != NULL ? (size_t)(newline - line) : body.len - at;
        const char *space = memchr(line, ' ', len);
        const size_t key_len = space != NULL ? (size_t)(space - line) : len;
        edits[count] = (cake_edit_t){.key = cake_key_bytes(line, key_len), .is_delete = true};
        if (space != NULL)
            edits[count] = (cake_edit_t){edits[count].key, space + 1, len - key_len - 1,
                                         .ttl_ms = number_in(cake_rpc_header(call, "ttl-ms"))};
        at += len + 1;
    }
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_QUORUM;
    options.timeout_ms = 30000;
    options.may_split = true;
    const int err = cake_store_write_async(search->instance->store, KEYSPACE, edits, count, &options, on_written, call);
    if (err != 0)
        cake_rpc_fail(call, err, NULL);
    free(edits);
}

static void on_operated(int err, const cake_cluster_outcome_t *outcome, void *call)
{
    on_written(&(cake_result_t){.err = err, .message = outcome->message}, call);
}

/* Returns 0 unless the text is a node ID. */
static uint16_t node_id_in(const char *text)
{
    const uint64_t number = number_in(text);
    return number <= UINT16_MAX && number > 0 && text[strspn(text, "0123456789")] == '\0' ? (uint16_t)number : 0;
}

static void operate(cake_rpc_call_t *call, const search_t *search, cake_cluster_action_t action, uint16_t node_id)
{
    cake_cluster_operation_t operation = CAKE_CLUSTER_OPERATION_INIT;
    operation.action = action;
    operation.keyspace = KEYSPACE;
    operation.shards = SHARDS;
    operation.node_id = node_id;
    operation.drain = true;
    const int err = cake_cluster_operate_async(search->instance->node, &operation, on_operated, call);
    if (err != 0)
        cake_rpc_fail(call, err, NULL);
}

/* Handles /search/create, which creates the keyspace with three replicas of each shard. */
static void handle_create(cake_rpc_call_t *call, void *search)
{
    operate(call, search, CAKE_CLUSTER_CREATE_KEYSPACE, 0);
}

/* Handles /search/drain, which moves all shards off the node whose ID is the body, and removes that node. */
static void handle_drain(cake_rpc_call_t *call, void *search)
{
    const cake_slice_t body = cake_rpc_body(call);
    char text[8] = "", *at = text;
    if (body.len < sizeof text)
        copy_to(&at, body);
    if (node_id_in(text) == 0)
        cake_rpc_fail(call, CAKE_EINVAL, "the body must be a node ID from 1 to 65535");
    else
        operate(call, search, CAKE_CLUSTER_FORGET, node_id_in(text));
}

/* Handles /search/status. */
static void handle_status(cake_rpc_call_t *call, void *arg)
{
    search_t *search = arg;
    const cake_slice_t none = cake_slice_str("");
    char text[128];
    pthread_mutex_lock(&search->index_lock);
    snprintf(text, sizeof text, "{\"shards\": %d, \"documents\": %" PRId64 ", \"indexed\": %" PRIu64 "}\n",
             __builtin_popcountll(search->ready), run(with(search, COUNT, 0, none, none)), search->indexed);
    pthread_mutex_unlock(&search->index_lock);
    cake_rpc_reply(call, text, strlen(text));
}

static const cake_rpc_method_t methods[] = {
    {"put", handle_put, 0},       {"query", handle_query, 0}, {"match", handle_match, CAKE_RPC_BLOCKING},
    {"create", handle_create, 0}, {"drain", handle_drain, 0}, {"status", handle_status, CAKE_RPC_BLOCKING},
};

int main(int argc, char **argv)
{
    require(argc >= 4 && node_id_in(argv[1]) != 0, "usage: search NODE_ID DIRECTORY ADDRESS [SEED...]");
    sigset_t signals; /* The signals are blocked before the node starts its threads. */
    sigemptyset(&signals);
    sigaddset(&signals, SIGINT);
    sigaddset(&signals, SIGTERM);
    sigprocmask(SIG_BLOCK, &signals, NULL);

    search_t search = {.queue_lock = PTHREAD_MUTEX_INITIALIZER, .index_lock = PTHREAD_MUTEX_INITIALIZER};
    search.queue_end = &search.queue;
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    config.node_id = node_id_in(argv[1]);
    config.listen_addr = argv[3];
    config.seeds = (const char *const *)argv + 4;
    config.seed_count = (size_t)argc - 4;
    cake_instance_options_t options = CAKE_INSTANCE_OPTIONS_INIT;
    options.path = argv[2];
    options.node = &config;
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    require(cake_instance_open(&options, &search.instance, &outcome) == 0, outcome.message);

    char path[4096];
    snprintf(path, sizeof path, "%s.index", argv[2]);
    cake_watch_t *watch = open_index(&search, path);
    const cake_rpc_service_t service = {
        .name = "search", .methods = methods, .count = sizeof methods / sizeof *methods, .arg = &search};
    require(cake_node_add_service(search.instance->node, &service) == 0, "cannot add the service");
    for (uint64_t count = 0; sigtimedwait(&signals, NULL, &(struct timespec){0, count > 0 ? 1000000 : 20000000}) < 0;) {
        if ((count = index_queue(&search)) > 0)
            cake_watch_grant(watch, count);
    }
    cake_watch_stop(watch);
    index_queue(&search);
    const int err = cake_instance_close(search.instance);
    for (int i = 0; i < STATEMENTS; i++)
        sqlite3_finalize(search.statements[i]);
    sqlite3_close(search.db);
    return err != 0;
}
