/* Tests of the order of forwarded writes, and of forwarding on slow and broken connections. Node 4 is the origin. */
#include <stdlib.h>

#include "cluster/imposed_layout_test.h"
#include "hlc/classes.h"
#include "sim/env/world.h"
#include "store/documents/stamps.h"
#include "store/replicas/peers.h"
#include "store/sharding/route.h"
#include "store/writing/write.h"

#define ORIGIN  4
#define PENDING 1

static void open_with_voters(voting_t *voting, const char *voters)
{
    open_without_planner(voting);
    impose(voting, "1234", CAKE__SHARD_STABLE, voters, "", "");
    pass_ms(voting, 3000);
}

static void note_error(const cake_result_t *result, void *err)
{
    *(int *)err = result->err;
    for (size_t i = 0; i < result->doc_count; i++)
        cake_doc_free(result->docs[i]);
}

static void start_put(voting_t *voting, const char *key, const char *value, int *err)
{
    *err = PENDING;
    assert_int_equal(cake_store_put_async(store_at(voting, ORIGIN), "ks", cake_key_str(key), value, strlen(value),
                                          CAKE_NONE, note_error, err),
                     0);
}

static cake__host_t *host_of(voting_t *voting, uint32_t id)
{
    return cake__world_host(voting->cluster.world, id);
}

static void slow_down(voting_t *voting, uint64_t one_way_ms)
{
    cake__world_slow_link(voting->cluster.world, 1, ORIGIN, one_way_ms * CAKE_NS_PER_MS);
    cake__world_slow_link(voting->cluster.world, ORIGIN, 1, one_way_ms * CAKE_NS_PER_MS);
}

/* ---- Order ---- */

typedef struct {
    int arrivals;
    int last; /* The writes from the second one to this one are refused. The first write has the number 0. */
} refusals_t;

static void refuse_some(cake__forwarded_t *request, void *arg)
{
    refusals_t *refusals = arg;
    const int number = refusals->arrivals++;
    if (number > 0 && number <= refusals->last)
        cake__forwarded_refuse(request, CAKE_EBUSY);
    else
        cake__serve_write(request, NULL);
}

static void a_refused_write_never_replaces_a_later_one(void **state)
{
    for (int refused = 1; refused <= 3; refused++) {
        voting_t voting = {0};
        int errs[3], leader;
        refusals_t refusals = {.last = refused};
        open_with_voters(&voting, "1");
        cake__forward_handle(store_at(&voting, 1), CAKE__FORWARD_WRITE, refuse_some, &refusals);
        start_put(&voting, "other", "value", &leader); /* The next three writes share the second message. */
        start_put(&voting, "key", "first", &errs[0]);
        start_put(&voting, "key", "second", &errs[1]);
        start_put(&voting, "key", "third", &errs[2]);
        pass_ms(&voting, 500);
        for (int i = 0; i < 3; i++)
            assert_int_equal(errs[i], 0);
        assert_text(&voting.cluster, 1, "key", "third");
        voting_close(&voting);
    }
}

typedef struct {
    int arrivals;
    cake__forwarded_t *held[2];
} holding_t;

static void hold_second_and_third(cake__forwarded_t *request, void *arg)
{
    holding_t *holding = arg;
    if (++holding->arrivals == 2 || holding->arrivals == 3)
        holding->held[holding->arrivals - 2] = request;
    else
        cake__serve_write(request, NULL);
}

static int refuse_held(void *request)
{
    cake__forwarded_refuse(request, CAKE_EBUSY);
    return 0;
}

static int serve_held(void *request)
{
    cake__serve_write(request, NULL);
    return 0;
}

static void a_refused_write_waits_for_the_reply_to_a_later_one(void **state)
{
    voting_t voting = {0};
    holding_t holding = {0};
    int errs[3];
    open_with_voters(&voting, "1");
    cake__forward_handle(store_at(&voting, 1), CAKE__FORWARD_WRITE, hold_second_and_third, &holding);
    for (int i = 0; i < 3; i++)
        start_put(&voting, "key", i == 2 ? "last" : "early", &errs[i]);
    pass_ms(&voting, 100);
    assert_int_equal(cake__store_run(store_at(&voting, 1), refuse_held, holding.held[0]), 0);
    pass_ms(&voting, 200);
    assert_int_equal(holding.arrivals, 3);
    assert_int_equal(cake__store_run(store_at(&voting, 1), serve_held, holding.held[1]), 0);
    pass_ms(&voting, 300);
    assert_true(errs[0] == 0 && errs[1] == CAKE_EBUSY && errs[2] == 0);
    assert_text(&voting.cluster, 1, "key", "last");
    voting_close(&voting);
}

/* The voter has started the first write, but will refuse it, because the clocks have passed its limit. */
static void a_write_does_not_follow_one_that_has_passed_its_limit(void **state)
{
    voting_t voting = {0};
    holding_t holding = {.arrivals = 2};
    int first, second;
    open_with_voters(&voting, "1");
    cake__forward_handle(store_at(&voting, 1), CAKE__FORWARD_WRITE, hold_second_and_third, &holding);
    start_put(&voting, "key", "first", &first);
    pass_ms(&voting, 100);
    cake__world_jump_clock(voting.cluster.world, 5000);
    start_put(&voting, "key", "second", &second);
    pass_ms(&voting, 100);
    assert_int_equal(holding.arrivals, 3);
    assert_int_equal(cake__store_run(store_at(&voting, 1), refuse_held, holding.held[1]), 0);
    pass_ms(&voting, 500);
    assert_true(first == 0 && second == 0);
    assert_text(&voting.cluster, 1, "key", "second");
    voting_close(&voting);
}

/* A node that returns from a partition spreads suspicions of healthy nodes. */
static void an_earlier_failure_of_the_voter_lets_no_write_pass(void **state)
{
    voting_t voting = {0};
    int first, second;
    open_with_voters(&voting, "1");
    slow_down(&voting, 20);
    cake__peer_t *voter = cake__peer_find(store_at(&voting, ORIGIN), 1);
    voter->sharding.failed_ns = voter->heard_ns + 1;
    start_put(&voting, "key", "first", &first);
    pass_ms(&voting, 5);
    start_put(&voting, "key", "second", &second);
    pass_ms(&voting, 5);
    assert_true(cake_hlc_unix_ms(cake_clock_last(&store_at(&voting, ORIGIN)->node->clock)) <=
                cake__wall_ms(store_at(&voting, ORIGIN)->env) + 100);
    pass_ms(&voting, 500);
    assert_true(first == 0 && second == 0);
    assert_text(&voting.cluster, 1, "key", "second");
    voting_close(&voting);
}

static void a_suspicion_alone_lets_no_write_pass(void **state)
{
    voting_t voting = {0};
    holding_t holding = {.arrivals = 1};
    int first, second;
    open_with_voters(&voting, "12");
    for (int id = 1; id <= 2; id++)
        cake__forward_handle(store_at(&voting, id), CAKE__FORWARD_WRITE, hold_second_and_third, &holding);
    start_put(&voting, "key", "first", &first);
    pass_ms(&voting, 20);
    cake_store_t *voter = holding.held[0]->shard->store;
    holding.arrivals = 3;
    cake__peer_find(store_at(&voting, ORIGIN), voter->node->id)->status = CAKE_SUSPECT;
    start_put(&voting, "key", "second", &second);
    pass_ms(&voting, 20);
    assert_int_equal(cake__store_run(voter, refuse_held, holding.held[0]), 0);
    pass_ms(&voting, 1000);
    assert_true(first == 0 && second == 0);
    assert_text(&voting.cluster, 1, "key", "second");
    voting_close(&voting);
}

/* The voter's clock leaves the first write less room than its timestamps need. One of the offsets hits that limit. */
static void a_write_that_is_close_to_its_limit_is_not_overtaken(void **state)
{
    for (uint64_t offset_ms = 2000; offset_ms <= 2003; offset_ms++) {
        voting_t voting = {0};
        holding_t holding = {.arrivals = 1};
        int errs[2];
        open_with_voters(&voting, "1");
        cake__forward_handle(store_at(&voting, 1), CAKE__FORWARD_WRITE, hold_second_and_third, &holding);
        cake_node_t *origin = voting.cluster.members[ORIGIN].node;
        const uint64_t ahead_ms = cake__world_wall_ms(voting.cluster.world) + 1000;
        const cake_hlc_t of_voter = cake_hlc_from_parts(ahead_ms + offset_ms, 0);
        assert_int_equal(cake_node_observe(origin, cake_hlc_from_parts(ahead_ms, 100)), 0);
        assert_int_equal(cake_node_observe(voting.cluster.members[1].node, of_voter), 0);
        start_put(&voting, "key", "first", &errs[0]);
        pass_ms(&voting, 50);
        assert_int_equal(cake_node_observe(origin, of_voter), 0);
        start_put(&voting, "key", "second", &errs[1]);
        pass_ms(&voting, 50);
        for (int i = 0; i < 2; i++)
            assert_int_equal(cake__store_run(store_at(&voting, 1), serve_held, holding.held[i]), 0);
        pass_ms(&voting, 500);
        assert_true(errs[0] == 0 && errs[1] == 0);
        assert_text(&voting.cluster, 1, "key", "second");
        voting_close(&voting);
    }
}

/* The write must fail with CAKE_ECLOSED, because a Redis client would see CAKE_EUNAVAILABLE as MISCONF. */
static void a_voter_that_has_closed_a_part_counts_as_stopping(void **state)
{
    voting_t voting = {0};
    open_with_voters(&voting, "1");
    cake__forward_handle(store_at(&voting, 1), CAKE__FORWARD_WRITE, NULL, NULL);
    assert_int_equal(put_text(&voting.cluster, ORIGIN, "key", "value", CAKE_NONE), CAKE_ECLOSED);
    voting_close(&voting);
}

/* The first write is on its way to node 1 while the origin becomes the second voter. */
static void a_local_write_waits_for_a_forwarded_write_to_its_key(void **state)
{
    voting_t voting = {0};
    int first, second, other;
    open_with_voters(&voting, "1");
    slow_down(&voting, 400);
    start_put(&voting, "key", "first", &first);
    pass_ms(&voting, 10);
    impose(&voting, "1234", CAKE__SHARD_STABLE, "14", "", "");
    pass_ms(&voting, 50);
    start_put(&voting, "key", "second", &second);
    start_put(&voting, "other", "value", &other);
    pass_ms(&voting, 50);
    assert_true(first == PENDING && second == PENDING && other == 0);
    pass_ms(&voting, 5000);
    assert_true(first == 0 && second == 0);
    assert_text(&voting.cluster, 1, "key", "second");
    voting_close(&voting);
}

static void start_split_put(voting_t *voting, const char *key, const char *value, int *err)
{
    const cake_edit_t edits[] = {{.key = cake_key_str(key), .value = value, .len = strlen(value)},
                                 {.key = cake_key_str("another slot")}};
    const cake_write_options_t options = {.size = sizeof options, .level = CAKE_NONE, .may_split = true};
    *err = PENDING;
    assert_int_equal(cake_store_write_async(store_at(voting, ORIGIN), "ks", edits, 2, &options, note_error, err), 0);
}

/* The origin is a voter, and a write to another key has begun on its hung disk. */
static void open_with_hung_origin(voting_t *voting, refusing_t *disk, int *blocker)
{
    open_without_planner(voting);
    crash(voting, ORIGIN);
    refuse_documents(voting->cluster.members[ORIGIN].storage, disk, 0);
    disk->ops.flags &= ~CAKE_STORAGE_INLINE;
    cluster_start(&voting->cluster, ORIGIN);
    impose(voting, "1234", CAKE__SHARD_STABLE, "14", "", "");
    pass_ms(voting, 10000);
    cake__host_hang_disk(host_of(voting, ORIGIN), true);
    start_split_put(voting, "other", "value", blocker);
    pass_ms(voting, 10);
}

/* A write to several hash slots has an upper limit for its timestamps, even on the node that has received it. */
static void a_local_write_does_not_overtake_a_split_write_after_a_leap(void **state)
{
    voting_t voting = {0};
    int blocker, first, second;
    refusing_t disk;
    open_with_hung_origin(&voting, &disk, &blocker);
    start_split_put(&voting, "key", "first", &first);
    pass_ms(&voting, 10);
    start_put(&voting, "key", "second", &second);
    pass_ms(&voting, 10);
    const cake_hlc_t leap = cake_hlc_from_parts(cake__world_wall_ms(voting.cluster.world) + 10000, 0);
    assert_int_equal(cake_node_observe(voting.cluster.members[ORIGIN].node, leap), 0);
    cake__host_hang_disk(host_of(&voting, ORIGIN), false);
    pass_ms(&voting, 5000);
    assert_true(first == 0 && second == 0);
    assert_text(&voting.cluster, 1, "key", "second");
    voting_close(&voting);
}

static void a_forwarded_write_waits_for_the_disk_of_a_former_replica(void **state)
{
    voting_t voting = {0};
    int blocker, first, second;
    refusing_t disk;
    open_with_hung_origin(&voting, &disk, &blocker);
    start_put(&voting, "key", "first", &first);
    pass_ms(&voting, 10);
    impose(&voting, "1234", CAKE__SHARD_STABLE, "1", "", "4");
    start_put(&voting, "key", "second", &second);
    pass_ms(&voting, 300);
    assert_int_equal(first, PENDING);
    cake__host_hang_disk(host_of(&voting, ORIGIN), false);
    pass_ms(&voting, 5000);
    assert_int_equal(second, 0);
    assert_text(&voting.cluster, 1, "key", "second");
    voting_close(&voting);
}

/* The first write arrives at its failed voter after the second write has run elsewhere. */
static void a_write_passes_an_earlier_one_whose_voter_has_failed(void **state)
{
    voting_t voting = {0};
    int first, second;
    open_with_voters(&voting, "12");
    const cake_key_t key = cake_key_str("key");
    cake_result_t result;
    assert_int_equal(cake_store_write(store_at(&voting, ORIGIN), "ks", &(cake_edit_t){.key = key}, 1, NULL, &result),
                     0);
    const uint32_t voter = (uint32_t)(result.timestamp % CAKE__STAMP_CLASSES);
    cake__world_slow_link(voting.cluster.world, ORIGIN, voter, 500 * CAKE_NS_PER_MS);
    start_put(&voting, "key", "first", &first);
    pass_ms(&voting, 10);
    cake__peer_find(store_at(&voting, ORIGIN), (uint16_t)voter)->sharding.failed_ns = CAKE_NEVER;
    start_put(&voting, "key", "second", &second);
    pass_ms(&voting, 100);
    assert_true(first == PENDING && second == 0);
    pass_ms(&voting, 5000);
    assert_text(&voting.cluster, (int)voter, "key", "second");
    voting_close(&voting);
}

static void start_expire(voting_t *voting, int *err)
{
    *err = PENDING;
    assert_int_equal(
        cake_store_expire_async(store_at(voting, ORIGIN), "ks", cake_key_str("key"), 5000, NULL, note_error, err), 0);
}

/* The first write is in flight, so the second one has to wait for its turn. */
static void a_ttl_change_keeps_its_place_among_the_writes(void **state)
{
    for (int is_last = 0; is_last <= 1; is_last++) {
        voting_t voting = {0};
        int errs[4] = {0};
        cake_doc_t *doc = NULL;
        open_with_voters(&voting, "1");
        slow_down(&voting, 50);
        start_put(&voting, "key", "first", &errs[0]);
        pass_ms(&voting, 10);
        start_put(&voting, "key", "second", &errs[1]);
        start_expire(&voting, &errs[2]);
        if (!is_last)
            start_put(&voting, "key", "third", &errs[3]);
        pass_ms(&voting, 10000);
        assert_true(errs[0] == 0 && errs[1] == 0 && errs[2] == 0 && errs[3] == 0);
        assert_int_equal(cake_store_get(store_at(&voting, 1), "ks", cake_key_str("key"), &doc),
                         is_last ? CAKE_ENOTFOUND : 0);
        cake_doc_free(doc);
        voting_close(&voting);
    }
}

/* Nodes 1 and 3 have purged the expired document, so they decline the TTL change of node 2, whose clock is behind. */
static void a_declined_write_is_fetched_before_the_next_regular_poll(void **state)
{
    voting_t voting = {0};
    const cake_write_options_t all = {.size = sizeof all, .level = CAKE_ALL};
    const cake_key_t key = cake_key_str("key");
    open_with_voters(&voting, "123");
    cake__host_jump_clock(host_of(&voting, 2), -30000);
    pass_ms(&voting, 15000);
    assert_int_equal(put_text(&voting.cluster, 1, "key", "value", CAKE_ALL), 0);
    assert_int_equal(cake_store_expire(store_at(&voting, 1), "ks", key, 1000, &all, NULL), 0);
    pass_ms(&voting, 20000);
    const uint64_t began_ns = cake__world_now_ns(voting.cluster.world);
    assert_int_equal(cake_store_expire(store_at(&voting, 2), "ks", key, 0, &all, NULL), 0);
    assert_in_range(cake__world_now_ns(voting.cluster.world) - began_ns, 0, 300 * CAKE_NS_PER_MS);
    assert_text(&voting.cluster, 1, "key", "value");
    voting_close(&voting);
}

/* ---- Slow and broken connections ---- */

static void requests_need_one_round_trip_while_earlier_messages_are_in_flight(void **state)
{
    voting_t voting = {0};
    int errs[20], read = PENDING;
    open_with_voters(&voting, "1");
    assert_int_equal(put_text(&voting.cluster, ORIGIN, "other", "value", CAKE_NONE), 0);
    pass_ms(&voting, 100);
    slow_down(&voting, 100);
    for (size_t i = 0; i < CAKE_COUNT_OF(errs); i++)
        start_put(&voting, "key", "value", &errs[i]);
    pass_ms(&voting, 20);
    assert_int_equal(cake_store_get_async(store_at(&voting, ORIGIN), "ks", cake_key_str("other"), note_error, &read),
                     0);
    pass_ms(&voting, 250);
    assert_int_equal(read, 0);
    pass_ms(&voting, 200); /* The writes of a hot key wait for the first one, and then share a message. */
    for (size_t i = 0; i < CAKE_COUNT_OF(errs); i++)
        assert_int_equal(errs[i], 0);
    voting_close(&voting);
}

static void break_all_connections_silently(voting_t *voting)
{
    CAKE_LIST_FOR_EACH(link, &voting->cluster.world->connections)
    {
        cake__connection_t *connection = CAKE_CONTAINER_OF(link, cake__connection_t, in_world);
        connection->pipes[0].is_black = connection->pipes[1].is_black = true;
    }
}

static void idle_connections_that_have_broken_silently_are_replaced(void **state)
{
    voting_t voting = {0};
    open_with_voters(&voting, "1");
    break_all_connections_silently(&voting);
    pass_ms(&voting, 2000);
    assert_int_equal(put_text(&voting.cluster, ORIGIN, "key", "value", CAKE_NONE), 0);
    voting_close(&voting);
}

static void a_reply_is_repeated_on_a_new_connection(void **state)
{
    voting_t voting = {.cluster.options.timeout_ms = 5000};
    holding_t holding = {.arrivals = 2};
    int err;
    open_with_voters(&voting, "1");
    cake__forward_handle(store_at(&voting, 1), CAKE__FORWARD_WRITE, hold_second_and_third, &holding);
    start_put(&voting, "key", "value", &err);
    pass_ms(&voting, 100);
    break_all_connections_silently(&voting);
    assert_int_equal(cake__store_run(store_at(&voting, 1), serve_held, holding.held[1]), 0);
    pass_ms(&voting, 6000);
    assert_int_equal(err, 0);
    voting_close(&voting);
}

static int hear_of_plan(void *arg)
{
    cake__peer_t *peer = arg;
    cake__plan_heard(peer, peer->store->sharding->version + 1);
    return 0;
}

/* The responses of nodes 2 and 3 count only after node 1 has their plan. */
static void a_source_of_the_plan_that_hangs_delays_no_quorum(void **state)
{
    voting_t voting = {.cluster.options.timeout_ms = 1000};
    open_with_voters(&voting, "123");
    impose(&voting, "234", CAKE__SHARD_STABLE, "123", "", "");
    cake__host_pause(host_of(&voting, 4));
    assert_int_equal(cake__store_run(store_at(&voting, 1), hear_of_plan, cake__peer_find(store_at(&voting, 1), 4)), 0);
    assert_int_equal(put_text(&voting.cluster, 1, "key", "value", CAKE_QUORUM), 0);
    cake__host_resume(host_of(&voting, 4));
    voting_close(&voting);
}

/* The restarted origin waits for the clocks of nodes 2 and 3. The only voter is another node, or the origin itself. */
static void a_write_that_waited_for_clocks_has_time_to_be_forwarded(void **state)
{
    const cake_write_options_t split = {.size = sizeof split, .level = CAKE_QUORUM, .may_split = true};
    const cake_edit_t edits[] = {{.key = cake_key_str("a"), .value = "1", .len = 1},
                                 {.key = cake_key_str("b"), .value = "2", .len = 1}};
    for (int is_own = 0; is_own <= 1; is_own++) {
        voting_t voting = {0};
        open_with_voters(&voting, is_own ? "4" : "1");
        cluster_crash(&voting.cluster, ORIGIN);
        cake__host_pause(host_of(&voting, 2));
        cake__host_pause(host_of(&voting, 3));
        cluster_start(&voting.cluster, ORIGIN);
        pass_ms(&voting, 200);
        cake_store_t *store = store_at(&voting, ORIGIN);
        assert_int_equal(cake_store_write(store, "ks", edits, CAKE_COUNT_OF(edits), &split, NULL), 0);
        assert_false(cake__stamps_are_known(store, CAKE_QUORUM));
        assert_text(&voting.cluster, is_own ? ORIGIN : 1, "b", "2");
        cake__host_resume(host_of(&voting, 2));
        cake__host_resume(host_of(&voting, 3));
        voting_close(&voting);
    }
}

static int confirm_clock(void *arg)
{
    cake_store_t *store = arg;
    store->is_confirmed = true;
    cake__writes_release_held(store);
    return 0;
}

/* The split write has become overdue, and the origin holds it a second time as the voter. */
static void a_held_write_does_not_overtake_a_split_write_that_is_held_again(void **state)
{
    const cake_write_options_t split = {sizeof split, CAKE_QUORUM, .timeout_ms = 1600, .may_split = true};
    const cake_write_options_t patient = {sizeof patient, CAKE_QUORUM, .timeout_ms = 20000};
    const cake_edit_t edits[] = {{cake_key_str("a"), "1", 1}, {cake_key_str("b"), "1", 1}, {cake_key_str("a"), "2", 1}};
    voting_t voting = {0};
    int errs[] = {1, 1};
    open_with_voters(&voting, "4");
    cluster_crash(&voting.cluster, ORIGIN);
    cake__host_pause(host_of(&voting, 2));
    cake__host_pause(host_of(&voting, 3));
    cluster_start(&voting.cluster, ORIGIN);
    pass_ms(&voting, 200);
    cake_store_t *store = store_at(&voting, ORIGIN);
    assert_int_equal(cake_store_write_async(store, "ks", edits, 2, &split, note_error, &errs[0]), 0);
    assert_int_equal(cake_store_write_async(store, "ks", edits + 2, 1, &patient, note_error, &errs[1]), 0);
    pass_ms(&voting, 1450);
    assert_int_equal(cake__store_run(store, confirm_clock, store), 0);
    pass_ms(&voting, 500);
    assert_true(errs[0] == 0 && errs[1] == 0);
    assert_text(&voting.cluster, ORIGIN, "a", "2");
    cake__host_resume(host_of(&voting, 2));
    cake__host_resume(host_of(&voting, 3));
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_refused_write_never_replaces_a_later_one),
        cmocka_unit_test(a_refused_write_waits_for_the_reply_to_a_later_one),
        cmocka_unit_test(a_write_does_not_follow_one_that_has_passed_its_limit),
        cmocka_unit_test(an_earlier_failure_of_the_voter_lets_no_write_pass),
        cmocka_unit_test(a_held_write_does_not_overtake_a_split_write_that_is_held_again),
        cmocka_unit_test(a_suspicion_alone_lets_no_write_pass),
        cmocka_unit_test(a_write_that_is_close_to_its_limit_is_not_overtaken),
        cmocka_unit_test(a_local_write_does_not_overtake_a_split_write_after_a_leap),
        cmocka_unit_test(a_voter_that_has_closed_a_part_counts_as_stopping),
        cmocka_unit_test(a_local_write_waits_for_a_forwarded_write_to_its_key),
        cmocka_unit_test(a_forwarded_write_waits_for_the_disk_of_a_former_replica),
        cmocka_unit_test(a_write_passes_an_earlier_one_whose_voter_has_failed),
        cmocka_unit_test(a_ttl_change_keeps_its_place_among_the_writes),
        cmocka_unit_test(a_declined_write_is_fetched_before_the_next_regular_poll),
        cmocka_unit_test(requests_need_one_round_trip_while_earlier_messages_are_in_flight),
        cmocka_unit_test(idle_connections_that_have_broken_silently_are_replaced),
        cmocka_unit_test(a_reply_is_repeated_on_a_new_connection),
        cmocka_unit_test(a_source_of_the_plan_that_hangs_delays_no_quorum),
        cmocka_unit_test(a_write_that_waited_for_clocks_has_time_to_be_forwarded),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
