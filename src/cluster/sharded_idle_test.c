/* Tests of idle shards: the digests that replace the polls, and the rest of the planner. */
#include <stdlib.h>

#include "cluster/sharded_test.h"
#include "register/calls.h"
#include "register/shard_planner.h"
#include "store/replicas/peers.h"
#include "store/sharding/poll.h"

#define SHARDS          256u
#define ENTRY_BYTES_MIN 19u /* An entry of a poll has at least this many bytes. */

static void open_idle(voting_t *voting)
{
    sharded_open(voting, 3, SHARDS, 3, NULL);
    assert_int_equal(put_text(&voting->cluster, 1, "key", "old", CAKE_ALL), 0);
    pass_ms(voting, 5000);
}

static cake__store_shard_t *shard_at(voting_t *voting, int id)
{
    return cake__shard_of_record(sharded_at(voting, id), cake__slice_str("key"));
}

static uint64_t now_ns_at(voting_t *voting, int id)
{
    return cake__now_ns(store_at(voting, id)->env);
}

/* Returns the bytes of the polls and pulses of node 1 in the next second. */
static uint64_t bytes_per_second(voting_t *voting)
{
    const uint64_t before = store_at(voting, 1)->stats.pulse_bytes;
    pass_ms(voting, 10000);
    return (store_at(voting, 1)->stats.pulse_bytes - before) / 10;
}

static void idle_copies_stay_current_without_polls(void **state)
{
    voting_t voting = {0};
    open_idle(&voting);
    assert_in_range(bytes_per_second(&voting), 1, SHARDS * ENTRY_BYTES_MIN / 4);
    assert_true(cake__shard_has_quorum_writes(shard_at(&voting, 1), 2000));
    assert_true(cake__shard_has_caught_up(shard_at(&voting, 1), 2, now_ns_at(&voting, 1) - 2000 * CAKE_NS_PER_MS));
    voting_close(&voting);
}

/* Nothing changes on node 3, so only the digests of its peers can show that it lacks the write. */
static void a_digest_reveals_a_missed_write(void **state)
{
    voting_t voting = {0};
    refusing_t refusing;
    open_idle(&voting);
    refuse_documents(voting.cluster.members[3].storage, &refusing, CAKE_EIO);
    assert_int_equal(put_text(&voting.cluster, 1, "key", "new", CAKE_QUORUM), 0);
    const uint64_t written_ns = now_ns_at(&voting, 3);
    pass_ms(&voting, 4000);
    assert_false(cake__shard_has_caught_up(shard_at(&voting, 3), 1, written_ns));
    assert_false(cake__shard_has_quorum_writes(shard_at(&voting, 3), 3000));
    refusing.err = 0;
    pass_ms(&voting, 30000);
    assert_true(cake__shard_has_caught_up(shard_at(&voting, 3), 1, written_ns));
    assert_text(&voting.cluster, 3, "key", "new");
    voting_close(&voting);
}

static void a_copy_that_is_cut_off_falls_behind(void **state)
{
    voting_t voting = {0};
    open_idle(&voting);
    cluster_cut_off(&voting.cluster, 3, true);
    pass_ms(&voting, CAKE__BEHIND_MS + 1000);
    assert_true(cake__shard_is_behind(shard_at(&voting, 3)));
    assert_false(cake__shard_is_behind(shard_at(&voting, 1)));
    voting_close(&voting);
}

static void an_older_version_gets_polls(void **state)
{
    voting_t voting = {0};
    open_idle(&voting);
    cake__peer_find(store_at(&voting, 1), 2)->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_KEYSPACE_CHANGES);
    assert_in_range(bytes_per_second(&voting), SHARDS * ENTRY_BYTES_MIN * 3 / 4, SHARDS * ENTRY_BYTES_MIN * 3 / 2);
    voting_close(&voting);
}

/* Returns the time for which the planner still rests. */
static uint64_t rest_ms(voting_t *voting)
{
    for (int id = 1; id <= 3; id++) {
        const uint64_t end_ns = voting->nodes[id].registers->shard_planner->rest_end_ns;
        if (end_ns > now_ns_at(voting, id))
            return (end_ns - now_ns_at(voting, id)) / CAKE_NS_PER_MS;
    }
    return 0;
}

static void a_new_node_ends_the_rest_of_the_planner(void **state)
{
    static const char *const names[] = {"a", "b", "c"};
    voting_t voting = {0};
    sharded_open(&voting, 3, 1024, 3, NULL);
    for (size_t i = 0; i < CAKE_COUNT_OF(names); i++)
        assert_int_equal(create_keyspace(&voting, names[i], 1024, 3, NULL), 0);
    pass_ms(&voting, 5000);
    for (int step = 0; step < 100 && rest_ms(&voting) < 7000; step++)
        pass_ms(&voting, 200);
    assert_true(rest_ms(&voting) >= 7000);
    const uint64_t version = store_at(&voting, 1)->sharding->version, began_ms = now_ms(&voting);
    add_node(&voting);
    while (store_at(&voting, 1)->sharding->version == version && now_ms(&voting) - began_ms < 6000)
        pass_ms(&voting, 100);
    assert_true(store_at(&voting, 1)->sharding->version > version);
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(idle_copies_stay_current_without_polls),  cmocka_unit_test(a_digest_reveals_a_missed_write),
        cmocka_unit_test(a_copy_that_is_cut_off_falls_behind),     cmocka_unit_test(an_older_version_gets_polls),
        cmocka_unit_test(a_new_node_ends_the_rest_of_the_planner),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
