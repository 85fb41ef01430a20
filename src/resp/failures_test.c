/* A failed allocation or read has no lasting effect on the counts of collections or on the purge of tombstones. */
#include "resp/server/scene_test.h"

#define PONG "+PONG\r\n"

/* The commands of a history use the key k. `look` counts the elements with the rank index, and then reads them. */
typedef struct {
    const char *setup, *transaction, *look;
    const char *before, *after; /* These are the replies to `look` without and with the transaction. */
} history_t;

#define ONLY(name) ":1\r\n*1\r\n$1\r\n" name "\r\n"

static const history_t histories[] = {
    {"RPUSH k a", "RPUSH k b\r\nDEL k\r\nRPUSH k c", "LLEN k\r\nLRANGE k 0 -1", ONLY("a"), ONLY("c")},
    {"RPUSH k a", "LPOP k\r\nDEL k\r\nRPUSH k c", "LLEN k\r\nLRANGE k 0 -1", ONLY("a"), ONLY("c")},
    {"RPUSH k a", "RPUSH k c\r\nLPOP k", "LLEN k\r\nLRANGE k 0 -1", ONLY("a"), ONLY("c")},
    {"SADD k a", "SADD k b\r\nSCARD k\r\nDEL k\r\nSADD k c", "SCARD k\r\nSMEMBERS k", ONLY("a"), ONLY("c")},
    {"SADD k a", "SADD k c\r\nSREM k a\r\nSCARD k", "SCARD k\r\nSMEMBERS k", ONLY("a"), ONLY("c")},
    {"HSET k a 1", "HSET k b 1\r\nHLEN k\r\nSET k text\r\nDEL k\r\nHSET k c 1", "HLEN k\r\nHKEYS k", ONLY("a"),
     ONLY("c")},
    {"ZADD k 1 a", "ZADD k 2 b\r\nZCARD k\r\nDEL k\r\nZADD k 3 c", "ZCARD k\r\nZRANGE k 0 -1", ONLY("a"), ONLY("c")},
    {"ZADD k 1 a", "ZINCRBY k 1 c\r\nZREM k a\r\nEXPIRE k 9999\r\nZCARD k", "ZCARD k\r\nZRANGE k 0 -1", ONLY("a"),
     ONLY("c")},
};

/* ---- faults -------------------------------------------------------------------------------------------------------*/

/* Makes the nth operation from now on fail, or none if nth is 0. Returns how many operations have failed so far. */
typedef uint64_t (*fault_fn)(scene_t *scene, uint64_t nth);

static uint64_t fail_allocations(scene_t *scene, uint64_t nth, bool is_lasting)
{
    cake__heap_stats_t heap;
    cake__host_fail_alloc(scene->cluster.members[1].host, nth, is_lasting);
    cake__host_heap_stats(scene->cluster.members[1].host, &heap);
    return heap.failed;
}

static uint64_t fail_one_allocation(scene_t *scene, uint64_t nth)
{
    return fail_allocations(scene, nth, false);
}

static uint64_t fail_all_later_allocations(scene_t *scene, uint64_t nth)
{
    return fail_allocations(scene, nth, nth != 0);
}

static struct {
    cake_storage_ops_t inner;
    uint64_t countdown, failed;
} reads;

static bool read_fails(void)
{
    const bool fails = reads.countdown != 0 && --reads.countdown == 0;
    reads.failed += fails;
    return fails;
}

static int get_or_fail(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_doc_t **doc)
{
    return read_fails() ? CAKE_EIO : reads.inner.get(storage, keyspace, key, doc);
}

static int fetch_or_fail(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                         cake_row_fn fn, void *arg)
{
    return read_fails() ? CAKE_EIO : reads.inner.fetch(storage, keyspace, ids, count, fn, arg);
}

static int scan_or_fail(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                        void *arg)
{
    return read_fails() ? CAKE_EIO : reads.inner.scan(storage, keyspace, range, fn, arg);
}

static uint64_t fail_one_read(scene_t *scene, uint64_t nth)
{
    cake_storage_ops_t *ops = &scene->storages[1].ops;
    if (ops->get != get_or_fail)
        reads.inner = *ops;
    ops->get = get_or_fail;
    ops->fetch = fetch_or_fail;
    ops->scan = scan_or_fail;
    reads.countdown = nth;
    return reads.failed;
}

/* ---- running a history --------------------------------------------------------------------------------------------*/

static bool has_pong(void *arg)
{
    const client_t *client = arg;
    const size_t len = strlen(PONG);
    return client->is_closed || (client->in.len >= len && !memcmp(client->in.data + client->in.len - len, PONG, len));
}

/* Returns the replies, which are valid until the next call. They are empty if the node has closed the connection. */
static const char *send_lines(client_t *client, const char *first, const char *second, const char *third)
{
    char request[256];
    snprintf(request, sizeof request, "%s\r\n%s\r\n%s\r\nPING\r\n", first, second, third);
    cake__buf_clear(&client->in);
    say(client, request);
    assert_true(client_wait(client, has_pong));
    client->in.len = client->is_closed ? 0 : client->in.len - strlen(PONG);
    cake__put_u8(&client->in, 0);
    return (const char *)client->in.data;
}

/* Returns false if the transaction has needed fewer than nth operations. */
static bool run_history(scene_t *scene, const history_t *history, fault_fn fault, uint64_t nth)
{
    client_t *client = &scene->clients[0];
    (void)send_lines(client, "DEL k", history->setup, "");
    assert_string_equal(send_lines(client, history->look, "", ""), history->before);
    const uint64_t failed_before = fault(scene, nth);
    const char *replies = send_lines(client, "MULTI", history->transaction, "EXEC");
    const bool has_failed = fault(scene, 0) > failed_before;
    const char *expected = has_failed && strstr(replies, "\n-") != NULL ? history->before : history->after;
    const bool is_unknown = client->is_closed;
    assert_true(has_failed || !is_unknown);
    if (is_unknown) {
        client_close(client);
        client_open(client, &scene->cluster, 1);
    }
    const char *seen = send_lines(client, history->look, "", "");
    if (strcmp(seen, expected) != 0 && !(is_unknown && strcmp(seen, history->before) == 0))
        fail_msg("Operation %u failed in:\n%s\nThe next read returned:\n%s", (unsigned)nth, history->transaction, seen);
    return has_failed;
}

static void fail_each_operation(void **state, fault_fn fault)
{
    scene_t *scene = scene_open(state, 1);
    (void)scene_client(scene, 1);
    for (size_t i = 0; i < CAKE_COUNT_OF(histories); i++) {
        uint64_t nth = 1;
        while (run_history(scene, &histories[i], fault, nth))
            nth++;
        assert_true(nth > 1);
    }
}

static void counts_match_the_elements_after_a_failed_allocation(void **state)
{
    fail_each_operation(state, fail_one_allocation);
}

static void counts_match_the_elements_after_memory_has_run_out(void **state)
{
    fail_each_operation(state, fail_all_later_allocations);
}

static void counts_match_the_elements_after_a_failed_read(void **state)
{
    fail_each_operation(state, fail_one_read);
}

/* ---- tombstones ---------------------------------------------------------------------------------------------------*/

/* A collection tombstone waits for a round (store/documents/settled.h). If the round cannot begin, the next attempt
 * must not count as a purge that has found nothing, because the pause after two such purges is 80 seconds. */
static void a_failed_allocation_delays_a_purge_only_briefly(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    cake_store_t *store = scene->cluster.members[1].store;
    cake_store_stats_t stats;
    store->options.tombstone_min_age_ms = 1;
    for (uint64_t nth = 1; nth <= 20; nth++) {
        assert_answer(client, "RPUSH k a", ":1\r\n");
        assert_answer(client, "DEL k", ":1\r\n");
        (void)fail_one_allocation(scene, nth);
        scene_pass(scene, 40000);
        (void)fail_one_allocation(scene, 0);
        assert_int_equal(cake_store_stats(store, &stats), 0);
        assert_int_equal(stats.tombstones, 0);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        ON_BOTH(counts_match_the_elements_after_a_failed_allocation),
        ON_BOTH(counts_match_the_elements_after_memory_has_run_out),
        ON_BOTH(counts_match_the_elements_after_a_failed_read),
        IN_MEMORY(a_failed_allocation_delays_a_purge_only_briefly),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
