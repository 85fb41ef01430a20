/* What readers leave of a node's memory while nothing is told. */
#include "store/cluster_test.h"

#define DOCUMENTS 3
#define READERS   10
#define BYTES     (4u << 20)

typedef struct {
    cake_watch_t *watch;
    int told;
} reader_t;

static void on_change(void *arg, const cake_change_t *change)
{
    reader_t *reader = arg;
    reader->told++;
}

static size_t live_bytes(const cluster_t *cluster)
{
    cake__heap_stats_t stats;
    cake__host_heap_stats(cluster->members[1].host, &stats);
    return stats.live_bytes;
}

static void put_all(cluster_t *cluster)
{
    static char value[BYTES];
    for (uint64_t key = 0; key < DOCUMENTS; key++)
        assert_int_equal(
            cake_store_put(cluster->members[1].store, "ks", cake_key_u64(key), value, sizeof value, CAKE_NONE), 0);
}

/* They are told all documents, or as many as they want. */
static void keeps_little(uint64_t credit)
{
    cluster_t cluster = {0};
    reader_t readers[READERS] = {0};
    cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
    options.keyspace = "ks";
    options.credit = credit;
    cluster_open(&cluster, 1, 661, NULL);
    put_all(&cluster);
    cake__world_run_for(cluster.world, 10 * SECOND_NS);
    size_t before = live_bytes(&cluster);
    for (int i = 0; i < READERS; i++)
        assert_int_equal(
            cake_store_watch_from(cluster.members[1].store, &options, on_change, &readers[i], &readers[i].watch), 0);
    cake__world_run_for(cluster.world, 10 * SECOND_NS);
    assert_in_range(live_bytes(&cluster), 0, before + READERS * (BYTES / 4));
    for (int i = 0; i < READERS; i++) {
        assert_int_equal(readers[i].told, credit < DOCUMENTS ? credit : DOCUMENTS);
        assert_int_equal(cake_watch_grant(readers[i].watch, DOCUMENTS), 0);
    }
    cake__world_run_for(cluster.world, 10 * SECOND_NS);
    for (int i = 0; i < READERS; i++) {
        assert_int_equal(readers[i].told, DOCUMENTS);
        cake_watch_stop(readers[i].watch);
    }
    cluster_close(&cluster);
}

static void who_has_heard_all_keeps_no_documents_at_hand(void **state)
{
    (void)state;
    keeps_little(DOCUMENTS + 1);
}

static void who_wants_no_more_for_now_keeps_no_documents_at_hand(void **state)
{
    (void)state;
    keeps_little(1);
}

static void a_lagging_watch_has_room_only_for_the_records_that_exist(void **state)
{
    cluster_t cluster = {0};
    reader_t readers[READERS] = {0};
    cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
    options.keyspace = "ks";
    options.credit = 1;
    cluster_open(&cluster, 1, 661, NULL);
    cake_store_t *store = cluster.members[1].store;
    for (uint64_t key = 0; key < DOCUMENTS; key++)
        assert_int_equal(cake_store_put(store, "ks", cake_key_u64(key), "v", 1, CAKE_NONE), 0);
    const size_t before = live_bytes(&cluster);
    for (int i = 0; i < READERS; i++)
        assert_int_equal(cake_store_watch_from(store, &options, on_change, &readers[i], &readers[i].watch), 0);
    cake__world_run_for(cluster.world, SECOND_NS / 10);
    assert_in_range(live_bytes(&cluster), 0, before + READERS * (100u << 10));
    for (int i = 0; i < READERS; i++) {
        assert_int_equal(readers[i].told, 1);
        cake_watch_stop(readers[i].watch);
    }
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(who_has_heard_all_keeps_no_documents_at_hand),
        cmocka_unit_test(who_wants_no_more_for_now_keeps_no_documents_at_hand),
        cmocka_unit_test(a_lagging_watch_has_room_only_for_the_records_that_exist),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
