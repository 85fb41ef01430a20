/* Counters and collections that end as a whole, on simulated clusters. */
#include "store/cluster_test.h"
#include "types/api/handle.h"

#define NODES 3
#define OUR   cake_key_str("our, and a name too long for an id")

static const cake_kind_t kinds[] = {CAKE_COUNTER, CAKE_MAP, CAKE_SET, CAKE_SORTED};

typedef struct {
    cluster_t cluster;
    cake_types_t *types[NODES + 1];
} site_t;

static cake_types_t *open_types(cluster_t *cluster, int id)
{
    cake_types_t *types;
    assert_int_equal(cake_types_open(cluster->members[id].store, "ks", NULL, &types), 0);
    return types;
}

static void open_site(site_t *site, int count)
{
    memset(site, 0, sizeof *site);
    cluster_open(&site->cluster, count, 3, NULL);
    for (int id = 1; id <= count; id++)
        site->types[id] = open_types(&site->cluster, id);
}

static void restart(site_t *site, int id)
{
    cluster_crash(&site->cluster, id);
    cluster_start(&site->cluster, id);
    site->types[id] = open_types(&site->cluster, id);
}

static void run_for(const site_t *site, uint64_t seconds)
{
    cake__world_run_for(site->cluster.world, seconds * SECOND_NS);
}

/* One more: an element of that name, or 1 to a counter. */
static void add(const site_t *site, int id, cake_kind_t kind, const char *name)
{
    cake_types_t *types = site->types[id];
    int err = kind == CAKE_COUNTER ? cake_counter_add(types, OUR, 1, CAKE_NONE, NULL)
              : kind == CAKE_MAP   ? cake_map_put(types, OUR, cake_key_str(name), "v", 1, CAKE_NONE)
              : kind == CAKE_SET   ? cake_set_add(types, OUR, cake_key_str(name), CAKE_NONE)
                                   : cake_sorted_put(types, OUR, cake_key_str(name), 1, CAKE_NONE);
    assert_int_equal(err, 0);
}

static int size_of(const site_t *site, int id, cake_kind_t kind)
{
    cake_types_t *types = site->types[id];
    uint64_t size = 0;
    int64_t value = 0;
    int err = kind == CAKE_COUNTER ? cake_counter_get(types, OUR, &value)
              : kind == CAKE_MAP   ? cake_map_size(types, OUR, &size)
              : kind == CAKE_SET   ? cake_set_size(types, OUR, &size)
                                   : cake_sorted_size(types, OUR, &size);
    assert_true(err == 0 || (kind == CAKE_COUNTER && err == CAKE_ENOTFOUND));
    return (int)size + (int)value;
}

static void assert_sizes(const site_t *site, int size)
{
    for (size_t i = 0; i < CAKE_COUNT_OF(kinds); i++) {
        for (int id = 1; id <= site->cluster.count; id++)
            assert_int_equal(size_of(site, id, kinds[i]), size);
    }
}

static void expire_all(const site_t *site, int id, uint64_t seconds)
{
    for (size_t i = 0; i < CAKE_COUNT_OF(kinds); i++)
        assert_int_equal(cake_types_expire(site->types[id], kinds[i], OUR, seconds * 1000, CAKE_NONE), 0);
}

static void add_to_all(const site_t *site, int id, const char *name)
{
    for (size_t i = 0; i < CAKE_COUNT_OF(kinds); i++)
        add(site, id, kinds[i], name);
}

static uint64_t records_of(const site_t *site, int id)
{
    cake_store_stats_t stats;
    assert_int_equal(cake_store_stats(site->cluster.members[id].store, &stats), 0);
    return stats.live + stats.tombstones;
}

/* Nothing of it is left in the end, in memory or on disk. */
static void all_of_it_ends_on_every_node(void **state)
{
    (void)state;
    for (int restarts = 0; restarts < 2; restarts++) {
        site_t site;
        open_site(&site, NODES);
        for (int id = 1; id <= NODES; id++)
            add_to_all(&site, id, id == 1 ? "a" : id == 2 ? "b" : "c");
        cluster_wait(&site.cluster, cluster_is_equal, 60000);
        expire_all(&site, 1, 30);
        run_for(&site, 5);
        add_to_all(&site, 2, "d"); /* it ends all the same */
        run_for(&site, 5);
        assert_sizes(&site, 4);
        for (int id = 1; id <= NODES && restarts; id++)
            restart(&site, id);
        run_for(&site, 21);
        assert_sizes(&site, 0);
        for (int id = 1; id <= NODES && restarts; id++)
            restart(&site, id);
        run_for(&site, 200);
        assert_sizes(&site, 0);
        for (int id = 1; id <= NODES; id++)
            assert_int_equal(records_of(&site, id), 0);
        cluster_close(&site.cluster);
    }
}

static void what_is_written_afterwards_stays(void **state)
{
    (void)state;
    for (int late = 0; late < 2; late++) { /* before and after a wipe has taken it */
        site_t site;
        open_site(&site, NODES);
        add_to_all(&site, 1, "a");
        add_to_all(&site, 1, "b");
        expire_all(&site, 1, 10);
        run_for(&site, late ? 60 : 0);
        cake__world_run_for(site.cluster.world, 10100 * SECOND_NS / 1000);
        add_to_all(&site, 2, "c");
        cluster_wait(&site.cluster, cluster_is_equal, 60000);
        expire_all(&site, 3, 0);
        run_for(&site, 1);
        assert_sizes(&site, 1);
        for (int id = 1; id <= NODES; id++)
            restart(&site, id);
        run_for(&site, 200);
        assert_sizes(&site, 1);
        expire_all(&site, 3, 10);
        run_for(&site, 11);
        assert_sizes(&site, 0);
        cluster_close(&site.cluster);
    }
}

/* What was over stays so if the clock is put back a little. */
static void also_if_the_clock_is_put_back_before_the_end(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, 1);
    add_to_all(&site, 1, "a");
    expire_all(&site, 1, 10);
    cake__world_run_for(site.cluster.world, 10 * SECOND_NS + SECOND_NS / 10);
    assert_sizes(&site, 0);
    cake__host_jump_clock(site.cluster.members[1].host, -800);
    add_to_all(&site, 1, "b");
    assert_sizes(&site, 1);
    run_for(&site, 100);
    restart(&site, 1);
    assert_sizes(&site, 1);
    cluster_close(&site.cluster);
}

/* Node 3 is cut off, and puts the end off. The others hide it until they hear of that, also who first reads it then. */
static void who_is_away_puts_the_end_off(void **state)
{
    (void)state;
    site_t site;
    uint64_t ends_ms;
    open_site(&site, NODES);
    add_to_all(&site, 1, "a");
    expire_all(&site, 1, 10);
    cluster_wait(&site.cluster, cluster_is_equal, 60000);
    cluster_cut_off(&site.cluster, 3, true);
    expire_all(&site, 3, 7200);
    run_for(&site, 600);
    assert_int_equal(size_of(&site, 1, CAKE_SET), 0);
    assert_int_equal(cake_types_ends(site.types[1], CAKE_SET, OUR, &ends_ms), CAKE_ENOTFOUND);
    restart(&site, 2);
    run_for(&site, 60);
    assert_int_equal(size_of(&site, 2, CAKE_COUNTER), 0);
    cluster_cut_off(&site.cluster, 3, false);
    run_for(&site, 60);
    assert_sizes(&site, 1);
    assert_int_equal(cake_types_ends(site.types[1], CAKE_SET, OUR, &ends_ms), 0);
    assert_in_range(ends_ms, cake__world_wall_ms(site.cluster.world) + 6000 * 1000,
                    cake__world_wall_ms(site.cluster.world) + 7200 * 1000);
    run_for(&site, 7200);
    assert_sizes(&site, 0);
    cluster_close(&site.cluster);
}

/* Node 2 has missed the wipe, and gets the next end before it has caught up. */
static void a_new_end_does_not_bring_back_what_has_ended(void **state)
{
    (void)state;
    site_t site;
    refusing_t refusing;
    open_site(&site, 2);
    add_to_all(&site, 1, "a");
    expire_all(&site, 1, 10);
    cluster_wait(&site.cluster, cluster_is_equal, 5000);
    refuse_documents(site.cluster.members[2].storage, &refusing, CAKE_EIO);
    run_for(&site, 40);
    assert_sizes(&site, 0);
    refusing.err = 0;
    add_to_all(&site, 1, "b");
    expire_all(&site, 1, 3600);
    for (int i = 0; i < 1000; i++) {
        cake__world_run_for(site.cluster.world, SECOND_NS / 100);
        for (size_t k = 0; k < CAKE_COUNT_OF(kinds); k++)
            assert_in_range(size_of(&site, 2, kinds[k]), 0, 1);
    }
    cluster_wait(&site.cluster, cluster_is_equal, 60000);
    assert_sizes(&site, 1);
    cluster_close(&site.cluster);
}

/* The clock of node 1 is behind: it puts off an end that has just come for the others. */
static void a_clock_that_is_a_little_behind_waits_for_no_session(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, NODES);
    cake__host_jump_clock(site.cluster.members[1].host, -500);
    for (uint64_t ttl_ms = 10000; ttl_ms < 12000; ttl_ms += 50) {
        uint64_t ends_ms;
        restart(&site, 3); /* its pulses come at another time */
        run_for(&site, 5);
        add(&site, 1, CAKE_SET, "a");
        assert_int_equal(cake_types_expire(site.types[1], CAKE_SET, OUR, ttl_ms, CAKE_ALL), 0);
        assert_int_equal(cake_types_ends(site.types[1], CAKE_SET, OUR, &ends_ms), 0);
        cake__world_run_for(site.cluster.world, (ends_ms - cake__world_wall_ms(site.cluster.world)) * CAKE_NS_PER_MS);
        add(&site, 2, CAKE_MAP, "brings its stamp");
        cake__world_run_for(site.cluster.world, SECOND_NS / 5);
        uint64_t began_ms = cake__world_wall_ms(site.cluster.world);
        assert_int_equal(cake_types_expire(site.types[1], CAKE_SET, OUR, 3600000, CAKE_ALL), 0);
        assert_in_range(cake__world_wall_ms(site.cluster.world) - began_ms, 0, 100);
    }
    cluster_close(&site.cluster);
}

/* Node 3 has not heard of the TTL, and increments the counter before and after the expiry time. */
static void increments_that_an_expiry_has_not_seen_count(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, NODES);
    add(&site, 1, CAKE_COUNTER, "");
    add(&site, 3, CAKE_COUNTER, "");
    cluster_wait(&site.cluster, cluster_is_equal, 60000);
    cluster_cut_off(&site.cluster, 3, true);
    assert_int_equal(cake_types_expire(site.types[1], CAKE_COUNTER, OUR, 10000, CAKE_NONE), 0);
    run_for(&site, 11);
    add(&site, 3, CAKE_COUNTER, "");
    assert_int_equal(size_of(&site, 3, CAKE_COUNTER), 3);
    cluster_cut_off(&site.cluster, 3, false);
    run_for(&site, 200);
    for (int id = 1; id <= NODES; id++) {
        restart(&site, id);
        assert_int_equal(size_of(&site, id, CAKE_COUNTER), 1);
    }
    add(&site, 3, CAKE_COUNTER, "");
    assert_int_equal(size_of(&site, 3, CAKE_COUNTER), 2);
    cluster_close(&site.cluster);
}

/* Before a wipe has taken what is over. */
static void conditions_know_what_is_over(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, NODES);
    const cake_edit_t first = {.key = cake_key_str("a"), .value = "v", .len = 1, .has_condition = true};
    add(&site, 1, CAKE_MAP, "a");
    assert_int_equal(cake_types_expire(site.types[1], CAKE_MAP, OUR, 10000, CAKE_NONE), 0);
    cluster_wait(&site.cluster, cluster_is_equal, 60000);
    cluster_cut_off(&site.cluster, 3, true);
    run_for(&site, 5);
    assert_int_equal(cake_map_write(site.types[2], OUR, &first, 1, NULL, NULL), CAKE_ECONFLICT);
    run_for(&site, 6);
    assert_int_equal(cake_map_write(site.types[2], OUR, &first, 1, NULL, NULL), 0);
    assert_int_equal(cake_map_write(site.types[2], OUR, &first, 1, NULL, NULL), CAKE_ECONFLICT);
    assert_int_equal(size_of(&site, 2, CAKE_MAP), 1);
    cluster_close(&site.cluster);
}

static bool has_field(void *site)
{
    return size_of(site, 2, CAKE_MAP) == 1;
}

/* From the moment at which a read shows that the end was put off, and on a node that has started apart from the others
 * and does not trust its clock yet. */
static void conditions_see_what_reads_see(void **state)
{
    const cake_edit_t first = {.key = cake_key_str("a"), .value = "v", .len = 1, .has_condition = true};
    (void)state;
    for (int restarts = 0; restarts < 2; restarts++) {
        site_t site;
        open_site(&site, NODES);
        add(&site, 1, CAKE_MAP, "a");
        assert_int_equal(cake_types_expire(site.types[1], CAKE_MAP, OUR, 10000, CAKE_ALL), 0);
        cluster_cut_off(&site.cluster, 2 + !restarts, true);
        assert_int_equal(cake_types_expire(site.types[3], CAKE_MAP, OUR, 7200000, CAKE_NONE), 0);
        if (restarts)
            restart(&site, 2);
        run_for(&site, 30);
        assert_false(has_field(&site));
        if (!restarts)
            cluster_cut_off(&site.cluster, 3, false);
        for (int i = 0; i < 6000 && !restarts && !has_field(&site); i++)
            cake__world_run_for(site.cluster.world, SECOND_NS / 100);
        assert_int_equal(cake_map_write(site.types[2], OUR, &first, 1, NULL, NULL), restarts ? 0 : CAKE_ECONFLICT);
        cluster_close(&site.cluster);
    }
}

/* What is over, and not cleared yet, as node 2 may have put that off. */
static void a_store_closes_while_something_is_over(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, 2);
    add_to_all(&site, 1, "a");
    expire_all(&site, 1, 10);
    cluster_wait(&site.cluster, cluster_is_equal, 60000);
    cluster_cut_off(&site.cluster, 2, true);
    run_for(&site, 20);
    assert_int_equal(size_of(&site, 1, CAKE_SET), 0);
    assert_int_equal(records_of(&site, 1), 8); /* with the leases */
    cluster_close(&site.cluster);
}

/* What begins anew has no end. */
static void setting_and_clearing_take_the_end_with_them(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, NODES);
    add_to_all(&site, 1, "a");
    expire_all(&site, 1, 10);
    assert_int_equal(cake_counter_set(site.types[1], OUR, 0, CAKE_NONE), 0);
    assert_int_equal(cake_map_clear(site.types[1], OUR, CAKE_NONE), 0);
    assert_int_equal(cake_set_clear(site.types[1], OUR, CAKE_NONE), 0);
    assert_int_equal(cake_sorted_clear(site.types[1], OUR, CAKE_NONE), 0);
    assert_int_equal(cake_types_expire(site.types[1], CAKE_MAP, OUR, 1000, CAKE_NONE), CAKE_ENOTFOUND);
    add_to_all(&site, 1, "b");
    run_for(&site, 60);
    assert_sizes(&site, 1);
    for (size_t i = 0; i < CAKE_COUNT_OF(kinds); i++) {
        uint64_t ends_ms = 1;
        assert_int_equal(cake_types_ends(site.types[2], kinds[i], OUR, &ends_ms), 0);
        assert_int_equal(ends_ms, 0);
    }
    cluster_close(&site.cluster);
}

/* While the nodes still have what is gone, and one has more of it than the setting has seen. */
static void a_counter_that_has_ended_begins_anew(void **state)
{
    static const int64_t to[] = {100, 0};
    (void)state;
    for (size_t i = 0; i < CAKE_COUNT_OF(to); i++) {
        site_t site;
        open_site(&site, NODES);
        add(&site, 1, CAKE_COUNTER, "");
        assert_int_equal(cake_types_expire(site.types[1], CAKE_COUNTER, OUR, 1000, CAKE_ALL), 0);
        cluster_cut_off(&site.cluster, 3, true);
        add(&site, 3, CAKE_COUNTER, "");
        cake__world_run_for(site.cluster.world, 1100 * SECOND_NS / 1000);
        assert_int_equal(size_of(&site, 1, CAKE_COUNTER), 0);
        if (to[i] == 0)
            assert_int_equal(cake_counter_del(site.types[1], OUR, CAKE_NONE), 0);
        else
            assert_int_equal(cake_counter_set(site.types[1], OUR, to[i], CAKE_NONE), 0);
        cluster_cut_off(&site.cluster, 3, false);
        cluster_wait(&site.cluster, cluster_is_equal, 60000);
        add(&site, 2, CAKE_COUNTER, "");
        for (int seconds = 0; seconds < 200; seconds += 199) {
            run_for(&site, 1 + (uint64_t)seconds);
            for (int id = 1; id <= NODES; id++)
                assert_int_equal(size_of(&site, id, CAKE_COUNTER), to[i] + 1);
        }
        cluster_close(&site.cluster);
    }
}

/* Node 1 sets what has ended, as far as it knows, and then hears that node 3 had put the end off. */
static void a_setting_takes_what_comes_back(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, NODES);
    add(&site, 2, CAKE_COUNTER, "");
    cluster_wait(&site.cluster, cluster_is_equal, 60000);
    assert_int_equal(cake_types_expire(site.types[1], CAKE_COUNTER, OUR, 5000, CAKE_ALL), 0);
    cluster_cut_off(&site.cluster, 3, true);
    assert_int_equal(cake_types_expire(site.types[3], CAKE_COUNTER, OUR, 0, CAKE_NONE), 0);
    run_for(&site, 6);
    assert_int_equal(size_of(&site, 1, CAKE_COUNTER), 0);
    assert_int_equal(cake_counter_set(site.types[1], OUR, 100, CAKE_NONE), 0);
    cluster_cut_off(&site.cluster, 3, false);
    run_for(&site, 60);
    for (int id = 1; id <= NODES; id++)
        assert_int_equal(size_of(&site, id, CAKE_COUNTER), 100);
    cluster_close(&site.cluster);
}

/* Nodes 1 and 2 add to what has ended, as far as they know. Then they hear that node 3 had put the end off, or not. */
static void what_was_added_before_and_after_the_end_comes_back(void **state)
{
    (void)state;
    for (int is_put_off = 0; is_put_off < 2; is_put_off++) {
        site_t site;
        open_site(&site, NODES);
        assert_int_equal(cake_counter_add(site.types[1], OUR, 10, CAKE_NONE, NULL), 0);
        assert_int_equal(cake_counter_set(site.types[2], OUR, 100, CAKE_NONE), 0);
        assert_int_equal(cake_counter_add(site.types[1], OUR, 1000, CAKE_NONE, NULL), 0);
        cluster_wait(&site.cluster, cluster_is_equal, 60000);
        int before = size_of(&site, 3, CAKE_COUNTER);
        assert_int_equal(cake_types_expire(site.types[1], CAKE_COUNTER, OUR, 5000, CAKE_ALL), 0);
        cluster_cut_off(&site.cluster, 3, true);
        if (is_put_off)
            assert_int_equal(cake_types_expire(site.types[3], CAKE_COUNTER, OUR, 0, CAKE_NONE), 0);
        run_for(&site, 10);
        add(&site, 1, CAKE_COUNTER, "");
        assert_int_equal(size_of(&site, 1, CAKE_COUNTER), 1);
        add(&site, 1, CAKE_COUNTER, "");
        add(&site, 2, CAKE_COUNTER, "");
        cluster_cut_off(&site.cluster, 3, false);
        run_for(&site, 200);
        add(&site, 1, CAKE_COUNTER, "");
        restart(&site, 2);
        run_for(&site, 60);
        for (int id = 1; id <= NODES; id++)
            assert_int_equal(size_of(&site, id, CAKE_COUNTER), (is_put_off ? before : 0) + 4);
        cluster_close(&site.cluster);
    }
}

/* A setting is left that has seen a share of node 1. That is gone, and so is the wipe, and node 1 remembers neither. */
static void what_has_ended_is_not_subtracted_later(void **state)
{
    (void)state;
    site_t site;
    const cake_types_options_t few = {.size = sizeof few, .cached = 1};
    open_site(&site, NODES);
    assert_int_equal(cake_types_open(site.cluster.members[1].store, "ks", &few, &site.types[1]), 0);
    assert_int_equal(cake_counter_add(site.types[1], OUR, 1000, CAKE_ALL, NULL), 0);
    assert_int_equal(cake_types_expire(site.types[1], CAKE_COUNTER, OUR, 5000, CAKE_ALL), 0);
    cluster_cut_off(&site.cluster, 3, true);
    run_for(&site, 10);
    assert_int_equal(cake_counter_set(site.types[2], OUR, 7, CAKE_NONE), 0);
    cluster_cut_off(&site.cluster, 3, false);
    run_for(&site, 300);
    assert_int_equal(records_of(&site, 1), 1);
    assert_int_equal(cake_counter_add(site.types[1], cake_key_str("another"), 1, CAKE_NONE, NULL), 0);
    assert_int_equal(cake_counter_add(site.types[1], OUR, 1, CAKE_ALL, NULL), 0);
    for (int id = 1; id <= NODES; id++)
        assert_int_equal(size_of(&site, id, CAKE_COUNTER), 8);
    cluster_close(&site.cluster);
}

static void assert_sum(const site_t *site, cake_consistency_t level, int64_t sum)
{
    for (int i = 2; i >= 0; i--) {
        int64_t value;
        assert_int_equal(cake_counter_add(site->types[1], OUR, 1, level, &value), 0);
        assert_int_equal(value, sum - i);
    }
}

static void additions_tell_what_has_happened_between_them(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, NODES);
    assert_sum(&site, CAKE_NONE, 3);
    assert_int_equal(cake_counter_add(site.types[2], OUR, 100, CAKE_ALL, NULL), 0);
    assert_sum(&site, CAKE_NONE, 106);
    assert_sum(&site, CAKE_ALL, 109);
    assert_sum(&site, CAKE_NONE, 112);
    assert_int_equal(cake_counter_set(site.types[1], OUR, 10, CAKE_ALL), 0);
    assert_sum(&site, CAKE_NONE, 13);
    assert_int_equal(cake_types_expire(site.types[1], CAKE_COUNTER, OUR, 1000, CAKE_NONE), 0);
    run_for(&site, 5);
    assert_sum(&site, CAKE_NONE, 3);
    cluster_close(&site.cluster);
}

static void bad_input_changes_nothing(void **state)
{
    (void)state;
    site_t site;
    uint64_t ends_ms;
    open_site(&site, 1);
    cake_types_t *types = site.types[1];
    for (size_t i = 0; i < CAKE_COUNT_OF(kinds); i++) {
        assert_int_equal(cake_types_expire(types, kinds[i], OUR, 1000, CAKE_NONE), CAKE_ENOTFOUND);
        assert_int_equal(cake_types_ends(types, kinds[i], OUR, &ends_ms), CAKE_ENOTFOUND);
    }
    add_to_all(&site, 1, "a");
    assert_int_equal(cake_types_expire(types, CAKE_SET, OUR, CAKE_TTL_MAX_MS + 1, CAKE_NONE), CAKE_EINVAL);
    assert_int_equal(cake_types_expire(types, (cake_kind_t)(CAKE_LIST + 1), OUR, 1000, CAKE_NONE), CAKE_EINVAL);
    assert_int_equal(cake_types_expire(types, CAKE_SET, cake_key_bytes("", 0), 1000, CAKE_NONE), CAKE_EINVAL);
    assert_int_equal(cake_types_expire(types, CAKE_SET, OUR, 1000, (cake_consistency_t)99), CAKE_EINVAL);
    assert_int_equal(cake_types_expire(NULL, CAKE_SET, OUR, 1000, CAKE_NONE), CAKE_EINVAL);
    assert_int_equal(cake_types_ends(types, CAKE_SET, OUR, NULL), CAKE_EINVAL);
    run_for(&site, 60);
    assert_sizes(&site, 1);
    cluster_close(&site.cluster);
}

/* Node 3 misses the end of a counter, and adds to it. When it is back, node 1 has dropped the wipe. */
static void add_while_forgotten(bool has_2_the_wipe)
{
    site_t site = {.cluster.options.forget_after_ms = 30000};
    cluster_open(&site.cluster, NODES, 3, NULL);
    if (has_2_the_wipe)
        site.cluster.members[2].store->options.tombstone_min_age_ms = 150000;
    for (int id = 1; id <= NODES; id++)
        site.types[id] = open_types(&site.cluster, id);
    add(&site, 3, CAKE_COUNTER, NULL);
    run_for(&site, 5);
    cluster_cut_off(&site.cluster, 3, true);
    assert_int_equal(cake_types_expire(site.types[2], CAKE_COUNTER, OUR, 1000, CAKE_NONE), 0);
    run_for(&site, 100);
    assert_true(records_of(&site, 1) == 0 && (records_of(&site, 2) > 0) == has_2_the_wipe);
    add(&site, 3, CAKE_COUNTER, NULL);
    assert_int_equal(size_of(&site, 1, CAKE_COUNTER), 0);
    const uint64_t writes = site.cluster.members[3].store->stats.writes;
    cake__world_cut_both(site.cluster.world, 1, 3, false); /* so that it never gets the wipe */
    run_for(&site, 30);
    cake__world_heal(site.cluster.world);
    run_for(&site, 170);
    assert_int_equal(site.cluster.members[3].store->stats.writes, writes); /* not its share again, over the end */
    for (int id = 1; id <= NODES; id++) {
        assert_int_equal(size_of(&site, id, CAKE_COUNTER), 2);
        assert_int_equal(records_of(&site, id), 1);
    }
    cluster_close(&site.cluster);
}

static void all_nodes_keep_the_share_of_a_removed_node_although_one_has_the_tombstone(void **state)
{
    (void)state;
    add_while_forgotten(true);
}

/* Also on node 2, which has had the counter in memory since it was wiped. */
static void or_counts_everywhere_if_nobody_has_the_wipe(void **state)
{
    (void)state;
    add_while_forgotten(false);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(all_of_it_ends_on_every_node),
        cmocka_unit_test(what_is_written_afterwards_stays),
        cmocka_unit_test(also_if_the_clock_is_put_back_before_the_end),
        cmocka_unit_test(who_is_away_puts_the_end_off),
        cmocka_unit_test(a_new_end_does_not_bring_back_what_has_ended),
        cmocka_unit_test(a_clock_that_is_a_little_behind_waits_for_no_session),
        cmocka_unit_test(increments_that_an_expiry_has_not_seen_count),
        cmocka_unit_test(conditions_know_what_is_over),
        cmocka_unit_test(a_store_closes_while_something_is_over),
        cmocka_unit_test(setting_and_clearing_take_the_end_with_them),
        cmocka_unit_test(a_counter_that_has_ended_begins_anew),
        cmocka_unit_test(a_setting_takes_what_comes_back),
        cmocka_unit_test(what_was_added_before_and_after_the_end_comes_back),
        cmocka_unit_test(what_has_ended_is_not_subtracted_later),
        cmocka_unit_test(additions_tell_what_has_happened_between_them),
        cmocka_unit_test(all_nodes_keep_the_share_of_a_removed_node_although_one_has_the_tombstone),
        cmocka_unit_test(or_counts_everywhere_if_nobody_has_the_wipe),
        cmocka_unit_test(bad_input_changes_nothing),
        cmocka_unit_test(conditions_see_what_reads_see),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
