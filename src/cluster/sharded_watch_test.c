/* Tests of watches of sharded keyspaces. */
#include "cluster/sharded_test.h"

#include <stdlib.h>

#include "store/frontend.h"
#include "store/watching/feed.h"
#include "store/watching/watch.h"

#define KEYS 60

/* A follower has a copy of the keyspace. A document's value starts with its version, and 0 stands for no document. */
typedef struct {
    cake_watch_t *watch;
    cake_position_t position;
    int versions[KEYS];
    int changes, resets, expiries, gaps;
} follower_t;

static void on_change(void *arg, const cake_change_t *change)
{
    follower_t *follower = arg;
    assert_string_equal(change->keyspace, "ks");
    if (change->is_reset) {
        memset(follower->versions, 0, sizeof follower->versions);
        follower->resets++;
        return;
    }
    int *version = &follower->versions[*(const uint8_t *)change->key.data];
    const int next = change->value.len == 0 ? 0 : *(const uint8_t *)change->value.data;
    assert_true(next == 0 || next > *version);
    *version = next;
    follower->changes++;
    follower->expiries += change->is_expired;
}

static void on_gap(void *arg, unsigned shard)
{
    ((follower_t *)arg)->gaps++;
}

static void follow(voting_t *voting, int id, follower_t *follower, uint64_t credit, bool only_new)
{
    const cake_watch_options_t options = {
        sizeof options, "ks", {follower->position.data, follower->position.len}, credit, only_new};
    assert_int_equal(cake_store_watch_from(store_at(voting, id), &options, on_change, follower, &follower->watch), 0);
    cake_position_free(&follower->position);
}

static void leave(follower_t *follower)
{
    assert_int_equal(cake_watch_position(follower->watch, &follower->position), 0);
    cake_watch_stop(follower->watch);
}

static void write_key(voting_t *voting, uint8_t key, uint8_t version, uint64_t ttl_ms)
{
    static uint8_t value[300000]; /* This exceeds a batch. */
    const cake_write_options_t options = {.size = sizeof options, .level = CAKE_QUORUM};
    const cake_edit_t edit = {cake_key_bytes(&key, 1), value, key == 7 ? sizeof value : 1, version == 0,
                              .ttl_ms = ttl_ms};
    value[0] = version;
    assert_int_equal(cake_store_write(store_at(voting, 1), "ks", &edit, 1, &options, NULL), 0);
}

static void write_all(voting_t *voting, uint8_t version)
{
    for (uint8_t key = 0; key < KEYS; key++)
        write_key(voting, key, version, 0);
    pass_ms(voting, 300);
}

static void assert_all(const follower_t *follower, int version, int changes)
{
    for (int key = 0; key < KEYS; key++)
        assert_int_equal(follower->versions[key], version);
    assert_int_equal(follower->changes, changes);
}

static size_t relay_count(voting_t *voting)
{
    size_t count = 0;
    for (int id = 1; id <= voting->cluster.count; id++)
        count += store_at(voting, id)->watching->relays_by_key.count;
    return count;
}

static void a_watch_obeys_its_credit_and_resumes_on_any_node(void **state)
{
    voting_t voting = {0};
    follower_t follower = {0}, late = {0};
    sharded_open(&voting, 4, 20, 2, NULL);
    write_all(&voting, 1);
    for (int turn = 0; turn < KEYS / 5; turn++) {
        follow(&voting, 1 + turn % 4, &follower, 3, false);
        pass_ms(&voting, 300);
        assert_int_equal(follower.changes, 5 * turn + 3);
        assert_int_equal(cake_watch_grant(follower.watch, 2), 0);
        pass_ms(&voting, 300);
        leave(&follower);
    }
    assert_all(&follower, 1, KEYS);
    assert_in_range(follower.position.len, 1, 20 * 45);

    follow(&voting, 2, &late, 1000, true);
    write_all(&voting, 2);
    follow(&voting, 3, &follower, 1000, false);
    pass_ms(&voting, 300);
    assert_all(&late, 2, KEYS);
    assert_all(&follower, 2, 2 * KEYS);
    assert_int_equal(follower.resets + late.resets, 0);
    cake_watch_stop(follower.watch);
    cake_watch_stop(late.watch);
    pass_ms(&voting, 300);
    assert_int_equal(relay_count(&voting), 0);
    voting_close(&voting);
}

static void a_slow_reader_misses_no_large_value(void **state)
{
    static uint8_t value[9u << 20];
    voting_t voting = {0};
    follower_t follower = {0};
    value[0] = 1;
    sharded_open(&voting, 3, 8, 1, NULL);
    for (uint8_t key = 0; key < 4; key++)
        assert_int_equal(
            cake_store_put(store_at(&voting, 1), "ks", cake_key_bytes(&key, 1), value, sizeof value, CAKE_NONE), 0);
    follow(&voting, 2, &follower, 1, false);
    for (int changes = 1; changes <= 4; changes++) {
        pass_ms(&voting, 2000);
        assert_int_equal(follower.changes, changes);
        assert_int_equal(cake_watch_grant(follower.watch, 1), 0);
    }
    assert_int_equal(follower.resets, 0);
    cake_watch_stop(follower.watch);
    voting_close(&voting);
}

static void moves_and_crashes_neither_lose_nor_repeat_changes(void **state)
{
    voting_t voting = {0};
    follower_t follower = {0}, named = {0}, all = {0}, keys = {0};
    sharded_open(&voting, 4, 8, 3, NULL);
    write_all(&voting, 1);
    follow(&voting, 1, &follower, 1000, false);
    assert_int_equal(cake_store_watch(store_at(&voting, 3), "ks", on_change, &named, &named.watch), 0);
    assert_int_equal(cake_store_watch(store_at(&voting, 4), NULL, on_change, &all, &all.watch), 0);
    assert_int_equal(cake__store_watch_keys(store_at(&voting, 1), "ks", on_change, on_gap, &keys, &keys.watch), 0);
    pass_ms(&voting, 300);
    assert_int_equal(keys.gaps, 8);
    add_node(&voting);
    add_node(&voting);
    write_all(&voting, 2);
    await_placement(&voting);
    write_all(&voting, 3);
    crash(&voting, 2);
    write_all(&voting, 4);
    pass_ms(&voting, 7000);
    restart(&voting, 2);
    write_all(&voting, 0);
    pass_ms(&voting, 7000);
    assert_all(&follower, 0, 5 * KEYS);
    assert_all(&named, 0, 4 * KEYS);
    assert_all(&all, 0, 4 * KEYS);
    assert_all(&keys, 0, 4 * KEYS);
    assert_int_equal(follower.resets + named.resets + all.resets + keys.resets, 0);
    assert_true(keys.gaps > 8);
    voting_close(&voting); /* The watches are still open. */
}

static void a_missed_delete_in_one_shard_resets_the_whole_keyspace(void **state)
{
    voting_t voting = {0};
    follower_t follower = {0};
    sharded_open(&voting, 3, 20, 2, NULL);
    write_all(&voting, 1);
    follow(&voting, 1, &follower, 1000, false);
    pass_ms(&voting, 300);
    leave(&follower);
    write_key(&voting, 0, 0, 0);
    pass_ms(&voting, 30000);
    follow(&voting, 2, &follower, 1000, false);
    pass_ms(&voting, 1000);
    assert_int_equal(follower.resets, 1);
    assert_int_equal(follower.versions[0], 0);

    write_key(&voting, 0, 1, 0);
    write_key(&voting, 1, 2, 20000);
    pass_ms(&voting, 22000);
    assert_int_equal(follower.expiries, 1);
    write_key(&voting, 1, 1, 0);
    pass_ms(&voting, 300);
    assert_all(&follower, 1, 2 * KEYS + 3);
    assert_int_equal(follower.resets, 1);
    voting_close(&voting);
}

static void a_watch_continues_when_its_keyspace_becomes_sharded(void **state)
{
    voting_t voting = {0};
    follower_t follower = {0}, plain = {0}, absent = {0};
    voting_begin(&voting, 3, NULL);
    follow(&voting, 2, &follower, 1000, true);
    follow(&voting, 2, &absent, 1000, false);
    assert_int_equal(cake_store_watch(store_at(&voting, 3), "ks", on_change, &plain, &plain.watch), 0);
    leave(&absent);
    assert_int_equal(create_keyspace(&voting, "ks", 4, 1, NULL), 0);
    write_all(&voting, 1);
    follow(&voting, 1, &absent, 1000, false);
    pass_ms(&voting, 2000);
    assert_all(&follower, 1, KEYS);
    assert_all(&plain, 1, KEYS);
    assert_all(&absent, 1, KEYS);
    assert_int_equal(follower.resets, 0);
    voting_close(&voting);
}

static void other_shards_continue_while_one_is_down(void **state)
{
    voting_t voting = {0};
    follower_t follower = {0};
    sharded_open(&voting, 3, 3, 1, NULL);
    write_all(&voting, 1);
    crash(&voting, 3);
    follow(&voting, 1, &follower, 1000, true);
    uint8_t key = 0;
    while (!cake__shard_is_local(cake__shard_of_record(sharded_at(&voting, 2), cake__slice(&key, 1))))
        key++;
    write_key(&voting, key, 2, 0);
    pass_ms(&voting, 300);
    assert_int_equal(follower.changes, 1);
    leave(&follower);
    restart(&voting, 3);
    write_all(&voting, 3);
    follow(&voting, 2, &follower, 1000, false);
    pass_ms(&voting, 1000);
    assert_all(&follower, 3, KEYS + 1);
    voting_close(&voting);
}

static void the_relays_of_a_restarted_node_delay_no_purge(void **state)
{
    voting_t voting = {0};
    follower_t follower = {0};
    sharded_open(&voting, 3, 3, 2, NULL);
    write_all(&voting, 1);
    follow(&voting, 3, &follower, 1, false);
    write_all(&voting, 2);
    crash(&voting, 3);
    restart(&voting, 3);
    write_all(&voting, 0);
    pass_ms(&voting, 7000);
    assert_int_equal(relay_count(&voting), 0);
    voting_close(&voting);
}

static void a_damaged_or_foreign_position_is_rejected(void **state)
{
    voting_t voting = {0};
    follower_t follower = {0};
    sharded_open(&voting, 3, 2, 2, NULL);
    write_all(&voting, 1);
    follow(&voting, 1, &follower, 1000, true);
    leave(&follower);
    cake_watch_options_t options = {sizeof options, "other", {follower.position.data, follower.position.len}, 0, false};
    cake_store_t *store = store_at(&voting, 2);
    assert_int_equal(cake_store_watch_from(store, &options, on_change, &follower, &follower.watch), CAKE_EINVAL);
    options.keyspace = "ks";
    while (--options.position.len > 0)
        assert_int_equal(cake_store_watch_from(store, &options, on_change, &follower, &follower.watch), CAKE_EPARSE);
    cake_position_free(&follower.position);
    voting_close(&voting);
}

typedef struct {
    follower_t follower;
    const cake_alloc_t *real;
    bool has_failed;
} starved_t;

/* The first allocation after the second change is for the position of the third change. */
static void *fail_after_two_changes(void *arg, void *block, size_t size)
{
    starved_t *starved = arg;
    if (block != NULL || starved->follower.changes < 2 || starved->has_failed)
        return starved->real->resize(starved->real->ctx, block, size);
    starved->has_failed = true;
    return NULL;
}

static bool has_starved(void *arg)
{
    return ((starved_t *)arg)->has_failed;
}

static void put_version(voting_t *voting, int id, uint8_t key, uint8_t version, cake_consistency_t level)
{
    assert_int_equal(cake_store_put(store_at(voting, id), "ks", cake_key_bytes(&key, 1), &version, 1, level), 0);
}

static void refuse_fetches(voting_t *voting, int id, bool refuses)
{
    store_at(voting, id)->sharding->forwarding->handlers[CAKE__FORWARD_WATCH].fn = refuses ? NULL : cake__serve_fetch;
}

/* The first voter's relay keeps version 2 while the follower receives version 3 from the second voter. */
static void a_batch_that_is_abandoned_halfway_invalidates_the_previous_relay(void **state)
{
    voting_t voting = {0};
    starved_t starved = {0};
    const cake_alloc_t failing = {fail_after_two_changes, &starved};
    sharded_open(&voting, 3, 1, 2, NULL);
    const cake__layout_t *layout = &sharded_at(&voting, 1)->shards[0].layout;
    const int reader = 6 - layout->members[0].node_id - layout->members[1].node_id;
    starved.real = store_at(&voting, reader)->alloc;
    store_at(&voting, reader)->alloc = &failing;
    write_key(&voting, 0, 1, 0);
    follow(&voting, reader, &starved.follower, 1000, false);
    pass_ms(&voting, 300);
    int first = 1;
    while (store_at(&voting, first)->watching->relays_by_key.count == 0)
        first++;
    const int second = 6 - reader - first;

    refuse_fetches(&voting, first, true);
    refuse_fetches(&voting, second, true);
    put_version(&voting, second, 0, 2, CAKE_ALL);
    cake__world_cut_both(voting.cluster.world, (uint32_t)first, (uint32_t)second, true);
    put_version(&voting, second, 0, 3, CAKE_NONE);
    put_version(&voting, second, 1, 1, CAKE_NONE);
    refuse_fetches(&voting, second, false);
    assert_true(cake__world_run_until(voting.cluster.world, has_starved, &starved,
                                      cake__world_now_ns(voting.cluster.world) + 20 * SECOND_NS));
    refuse_fetches(&voting, first, false);
    refuse_fetches(&voting, second, true);
    pass_ms(&voting, 3000);
    cake__world_cut_both(voting.cluster.world, (uint32_t)first, (uint32_t)second, false);
    pass_ms(&voting, 20000);
    assert_int_equal(starved.follower.versions[0], 3);
    assert_int_equal(starved.follower.versions[1], 1);
    cake_watch_stop(starved.follower.watch);
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_watch_obeys_its_credit_and_resumes_on_any_node),
        cmocka_unit_test(a_slow_reader_misses_no_large_value),
        cmocka_unit_test(moves_and_crashes_neither_lose_nor_repeat_changes),
        cmocka_unit_test(a_missed_delete_in_one_shard_resets_the_whole_keyspace),
        cmocka_unit_test(a_watch_continues_when_its_keyspace_becomes_sharded),
        cmocka_unit_test(other_shards_continue_while_one_is_down),
        cmocka_unit_test(the_relays_of_a_restarted_node_delay_no_purge),
        cmocka_unit_test(a_damaged_or_foreign_position_is_rejected),
        cmocka_unit_test(a_batch_that_is_abandoned_halfway_invalidates_the_previous_relay),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
