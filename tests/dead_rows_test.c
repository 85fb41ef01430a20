/* While a replica is down, deleted rows stay in the storage backend. A read must not pay for them each time, on any
 * built-in backend. The tests count the rows that the backend visits. */
/* ctest: no-tsan: the cluster is simulated */
#include <datacake/lmdb.h>
#include <datacake/sqlite.h>
#include <datacake/types.h>

#include "disk/dir_test.h"
#include "resp/site_test.h"
#include "storage/skipping.h"
#include "store/reading/read.h"

#define DELETED     1000u
#define VISITED_MAX 150u /* A read of a few live rows may visit this many rows. */

typedef enum { MEMORY, SQLITE, LMDB } backend_t;

typedef struct {
    refusing_t backend; /* This member must be the first. */
    site_t site;
    cake__test_dir_t dir;
    cake_types_t *types;
    size_t visited;
} fixture_t;

typedef struct {
    fixture_t *fixture;
    cake_row_fn fn;
    void *arg;
} counter_t;

static int count_row(void *arg, const cake_row_t *row)
{
    const counter_t *counter = arg;
    counter->fixture->visited++;
    return counter->fn(counter->arg, row);
}

/* A backend that supports skipping reports every row that it visits, including tombstones. */
static int count_scan(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                      void *arg)
{
    fixture_t *fixture = (fixture_t *)(uintptr_t)storage->ops;
    if (fn != cake__skipping_row)
        return fixture->backend.inner->scan(storage, keyspace, range, fn, arg);
    cake__skipping_t *skipping = arg;
    counter_t counter = {fixture, skipping->fn, skipping->arg};
    skipping->fn = count_row;
    skipping->arg = &counter;
    return fixture->backend.inner->scan(storage, keyspace, range, fn, arg);
}

static void open_backend(fixture_t *fixture, backend_t backend, cake_storage_t **storage)
{
    cake_sqlite_options_t sqlite = CAKE_SQLITE_OPTIONS_INIT;
    cake_lmdb_options_t lmdb = CAKE_LMDB_OPTIONS_INIT;
    sqlite.lose_last_writes_on_power_cut = lmdb.lose_last_writes_on_power_cut = true;
    cake__test_dir_make(&fixture->dir);
    cake_storage_close(*storage);
    assert_int_equal(backend == MEMORY   ? cake_memory_open(storage)
                     : backend == SQLITE ? cake_sqlite_open(fixture->dir.path, &sqlite, storage)
                                         : cake_lmdb_open(fixture->dir.path, &lmdb, storage),
                     0);
    refuse_documents(*storage, &fixture->backend, 0);
    fixture->backend.ops.scan = count_scan;
}

/* Node 1 has the backend under test, and node 3 is down. */
static void open_fixture(fixture_t *fixture, backend_t backend)
{
    cluster_t *cluster = &fixture->site.cluster;
    *fixture = (fixture_t){0};
    cluster_make_new(cluster, NODES, 5);
    open_backend(fixture, backend, &cluster->members[1].storage);
    for (int id = 1; id <= NODES; id++)
        cluster_start(cluster, id);
    cluster_wait(cluster, cluster_has_joined, 20000);
    cluster_wait(cluster, cluster_takes_levels, 20000);
    cluster_crash(cluster, 3);
    cluster_answer(cluster, 1);
    client_open(&fixture->site.clients[1], cluster, 1);
    assert_int_equal(cake_types_open(cluster->members[1].store, "cache", NULL, &fixture->types), 0);
}

static void close_fixture(fixture_t *fixture)
{
    assert_int_equal(cake_types_close(fixture->types), 0);
    client_close(&fixture->site.clients[1]);
    cluster_close(&fixture->site.cluster);
    cake__test_dir_remove(&fixture->dir);
}

static void send_command(fixture_t *fixture, const char *line, const char *reply)
{
    assert_answer(&fixture->site.clients[1], line, reply);
}

/* Runs the script for DELETED names, each of which replaces the @. */
static void churn(fixture_t *fixture, const char *script, const char *reply)
{
    for (unsigned i = 0; i < DELETED / PIPELINE; i++)
        write_new_keys(&fixture->site, 6, script, reply);
}

static void assert_few_visited(const fixture_t *fixture, const char *read)
{
    if (fixture->visited > VISITED_MAX)
        fail_msg("%s visited %zu rows", read, fixture->visited);
}

static void assert_cheap(fixture_t *fixture, const char *line, const char *reply)
{
    fixture->visited = 0;
    send_command(fixture, line, reply);
    assert_few_visited(fixture, line);
}

/* The first read of the deleted rows pays for them, which also shows that the counter sees them. */
static void assert_cheap_after_first(fixture_t *fixture, const char *line, const char *reply)
{
    fixture->visited = 0;
    send_command(fixture, line, reply);
    assert_true(fixture->visited >= DELETED / 2);
    assert_cheap(fixture, line, reply);
}

static int count_doc(void *count, const cake_doc_t *doc)
{
    ++*(size_t *)count;
    return 0;
}

static int count_listed(void *count, const cake_listed_t *listed)
{
    ++*(size_t *)count;
    return 0;
}

static void check_set(fixture_t *fixture)
{
    static const char members[] = "*1\r\n$1\r\nz\r\n";
    size_t count = 0;
    send_command(fixture, "SADD set z", ":1\r\n");
    churn(fixture, "SADD set @\r\nSREM set @", ":1\r\n:1\r\n");
    send_command(fixture, "SMEMBERS set", members);
    assert_cheap(fixture, "SMEMBERS set", members);
    assert_cheap(fixture, "SRANDMEMBER set", "$1\r\nz\r\n");
    assert_cheap(fixture, "SCARD set", ":1\r\n");
    assert_cheap(fixture, "SSCAN set 0", "*2\r\n$1\r\n0\r\n*1\r\n$1\r\nz\r\n");
    for (int i = 0; i < 100; i++) { /* Members come and go among the deleted ones. */
        char line[80];
        snprintf(line, sizeof line, "SADD set k%04d-\r\nSREM set k%04d-", i * 37 % 100, i * 37 % 100);
        send_command(fixture, line, ":1\r\n:1\r\n");
        assert_cheap(fixture, "SMEMBERS set", members);
    }
    fixture->visited = 0;
    assert_int_equal(cake_set_scan(fixture->types, cake_key_str("set"), NULL, count_doc, &count), 0);
    assert_int_equal(cake_types_list(fixture->types, CAKE_SET, NULL, count_listed, &count), 0);
    assert_int_equal(count, 2);
    assert_few_visited(fixture, "the C API");
    assert_cheap(fixture, "SPOP set", "$1\r\nz\r\n");
}

static void check_other_collections(fixture_t *fixture)
{
    send_command(fixture, "HSET hash z v\r\nZADD sorted 1 z", ":1\r\n:1\r\n");
    churn(fixture, "HSET hash @ v\r\nHDEL hash @\r\nZADD sorted 0 @\r\nZREM sorted @\r\nRPUSH list v\r\nLPOP list",
          ":1\r\n:1\r\n:1\r\n:1\r\n:1\r\n$1\r\nv\r\n");
    churn(fixture, "HINCRBY hash @ 1\r\nHDEL hash @", ":1\r\n:1\r\n"); /* Counter shares leave tombstones too. */
    send_command(fixture, "RPUSH list z\r\nHKEYS hash\r\nZCARD sorted", ":1\r\n*1\r\n$1\r\nz\r\n:1\r\n");
    assert_cheap(fixture, "HGETALL hash", "*2\r\n$1\r\nz\r\n$1\r\nv\r\n");
    assert_cheap(fixture, "ZRANGE sorted 0 -1", "*1\r\n$1\r\nz\r\n");
    assert_cheap(fixture, "LRANGE list 0 -1", "*1\r\n$1\r\nz\r\n");
    assert_cheap(fixture, "ZPOPMIN sorted", "*2\r\n$1\r\nz\r\n$1\r\n1\r\n");
    assert_cheap(fixture, "LPOP list", "$1\r\nz\r\n");
    send_command(fixture, "HDEL hash z", ":1\r\n");
}

static void check_keyspace(fixture_t *fixture)
{
    size_t count = 0;
    churn(fixture, "SET @ v\r\nDEL @", "+OK\r\n:1\r\n");
    assert_cheap_after_first(fixture, "KEYS *", "*0\r\n");
    churn(fixture, "SET @ v PX 1000", "+OK\r\n");
    run_for_ms(&fixture->site, 3000);
    assert_cheap_after_first(fixture, "KEYS *", "*0\r\n");
    churn(fixture, "SET @ v", "+OK\r\n");
    send_command(fixture, "FLUSHDB", "+OK\r\n");
    run_for_ms(&fixture->site, 1000);
    assert_cheap_after_first(fixture, "KEYS *", "*0\r\n");
    assert_cheap(fixture, "SCAN 0", "*2\r\n$1\r\n0\r\n*0\r\n");
    fixture->visited = 0;
    assert_int_equal(cake_store_scan(fixture->site.cluster.members[1].store, "cache", NULL, count_doc, &count), 0);
    assert_int_equal(count, 0);
    assert_few_visited(fixture, "cake_store_scan");
}

/* Each clear leaves a collection tombstone. */
static void check_cleared_collections(fixture_t *fixture)
{
    cake_store_t *store = fixture->site.cluster.members[1].store;
    size_t count = 0;
    for (uint64_t i = 0; i < 2 * VISITED_MAX; i++)
        assert_int_equal(cake_set_clear(fixture->types, cake_key_u64(i), CAKE_NONE), 0);
    for (int i = 0; i < 2; i++) {
        fixture->visited = 0;
        assert_int_equal(cake_store_scan(store, "cache", NULL, count_doc, &count), 0);
    }
    assert_few_visited(fixture, "cake_store_scan");
    assert_int_equal(count, 0);
    assert_int_equal(cake__store_scan(store, "cache", &(cake_scan_t){0}, 0, count_doc, &count), 0);
    assert_int_equal(count, 2 * VISITED_MAX);
    assert_cheap(fixture, "KEYS *", "*0\r\n");
}

/* Sends a command that changes the key in the middle of the last churn. */
static void change_middle_key(fixture_t *fixture, int id, const char *command, const char *argument, const char *reply)
{
    char line[80];
    snprintf(line, sizeof line, "%s k%05u %s", command, fixture->site.next_key - DELETED / 2, argument);
    assert_answer(&fixture->site.clients[id], line, reply);
    run_for_ms(&fixture->site, 500);
}

/* A deleted counter with a TTL leaves a reset, and an expired set keeps its member. Both are live rows. */
static void check_dead_keys(fixture_t *fixture)
{
    cluster_answer(&fixture->site.cluster, 2);
    client_open(&fixture->site.clients[2], &fixture->site.cluster, 2);
    churn(fixture, "SADD @ m\r\nPEXPIRE @ 5000", ":1\r\n:1\r\n");
    run_for_ms(&fixture->site, 8000);
    assert_cheap_after_first(fixture, "DBSIZE", ":0\r\n");
    change_middle_key(fixture, 2, "SADD", "n", ":1\r\n");
    send_command(fixture, "DBSIZE", ":1\r\n");
    change_middle_key(fixture, 1, "DEL", "", ":1\r\n");
    churn(fixture, "INCR @\r\nEXPIRE @ 3600\r\nDEL @", ":1\r\n:1\r\n:1\r\n");
    assert_cheap_after_first(fixture, "DBSIZE", ":0\r\n");
    assert_cheap(fixture, "KEYS *", "*0\r\n");
    assert_cheap(fixture, "SCAN 0 COUNT 20", "*2\r\n$1\r\n0\r\n*0\r\n");
    assert_cheap(fixture, "RANDOMKEY", "$-1\r\n");
    for (int id = 1; id <= 2; id++) {
        change_middle_key(fixture, id, "INCR", "", ":1\r\n");
        send_command(fixture, "DBSIZE", ":1\r\n");
        change_middle_key(fixture, id, "DEL", "", ":1\r\n");
        send_command(fixture, "DBSIZE", ":0\r\n");
        assert_cheap(fixture, "DBSIZE", ":0\r\n");
    }
    client_close(&fixture->site.clients[2]);
}

static void check_backend(backend_t backend)
{
    fixture_t fixture;
    open_fixture(&fixture, backend);
    check_set(&fixture);
    check_other_collections(&fixture);
    check_keyspace(&fixture);
    check_cleared_collections(&fixture);
    close_fixture(&fixture);
    open_fixture(&fixture, backend);
    check_dead_keys(&fixture);
    close_fixture(&fixture);
}

static void reads_skip_dead_rows_in_memory(void **state)
{
    check_backend(MEMORY);
}

static void reads_skip_dead_rows_in_sqlite(void **state)
{
    check_backend(SQLITE);
}

static void reads_skip_dead_rows_in_lmdb(void **state)
{
    check_backend(LMDB);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(reads_skip_dead_rows_in_memory),
        cmocka_unit_test(reads_skip_dead_rows_in_sqlite),
        cmocka_unit_test(reads_skip_dead_rows_in_lmdb),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
