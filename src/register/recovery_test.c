/* These tests check that registers recover from outages, wrong clocks and full memory.
 * ctest: no-tsan: one thread */
#include "register/cluster_test.h"
#include "register/controller.h"
#include "rpc/resume.h"

#define DEFAULT_PATIENCE_MS 60000u
#define YEAR_MS             (INT64_C(365) * 86400 * 1000)

static int call(voting_t *voting, int id, uint64_t key, cake_register_request_t request)
{
    cake_register_result_t result;
    request.size = sizeof request;
    request.keyspace = "ks";
    request.key = cake_key_u64(key);
    const int err = cake_register_call(voting->nodes[id].registers, &request, &result);
    cake_doc_free(result.doc);
    return err;
}

static int get(voting_t *voting, int id, uint64_t key)
{
    return call(voting, id, key, (cake_register_request_t){.verb = CAKE_REGISTER_GET});
}

static int put(voting_t *voting, int id, uint64_t key, uint64_t ttl_ms)
{
    return call(voting, id, key, (cake_register_request_t){.verb = CAKE_REGISTER_PUT, .ttl_ms = ttl_ms});
}

/* Writes a register with a short TTL, with the ID of a client whose clock is ahead_ms ahead. */
static int put_with_id(voting_t *voting, int id, uint64_t key, uint64_t ahead_ms)
{
    uint8_t uuid[CAKE_REGISTER_ID_LEN];
    cake_register_id(voting->nodes[id].registers, uuid);
    cake__store_be(uuid, cake__world_wall_ms(voting->cluster.world) + ahead_ms, 6);
    return call(voting, id, key, (cake_register_request_t){.verb = CAKE_REGISTER_PUT, .ttl_ms = 100, .id = uuid});
}

static void start(voting_t *voting, int id)
{
    cluster_start(&voting->cluster, id);
    open_registers(voting, id);
}

/* Node 4 cannot see the acceptor statuses of the other nodes, as if gossip had not delivered them yet. */
static void a_joining_node_asks_members_whose_acceptor_status_it_lacks(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 3);
    assert_int_equal(put(&voting, 1, 1, 0), 0);
    for (int id = 1; id <= 3; id++)
        assert_int_equal(cake_node_publish(voting.cluster.members[id].node, CAKE__REGISTERS, NULL, 0), 0);
    pass_ms(&voting, 2000);
    cluster_add(&voting.cluster);
    start(&voting, 4);
    pass_ms(&voting, PATIENCE_MS);
    assert_int_equal(get(&voting, 4, 1), 0);
    voting_close(&voting);
}

static void an_acceptor_catches_up_after_a_restart_or_a_partition(void **state)
{
    enum { ROWS = 1100 }; /* The rows fill more than one page. */
    for (int is_restart = 0; is_restart <= 1; is_restart++) {
        voting_t voting = {.has_repair = true, .options.patience_ms = DEFAULT_PATIENCE_MS};
        voting_open(&voting, 3);
        assert_int_equal(put_if(&voting, 1, "a", "old", 0, NULL), 0);
        pass_ms(&voting, 5000);
        cluster_cut_off(&voting.cluster, 3, true);
        pass_ms(&voting, 15000);
        assert_int_equal(cake_register_put(voting.nodes[1].registers, "ks", cake_key_str("a"), "new", 3, NULL), 0);
        for (uint64_t key = 0; key < ROWS; key++)
            assert_int_equal(put(&voting, 1, key, 0), 0);
        pass_ms(&voting, 15000);
        for (int id = 1; is_restart && id <= 3; id++) {
            crash(&voting, id);
            start(&voting, id);
        }
        cluster_cut_off(&voting.cluster, 3, false);
        pass_ms(&voting, 10000);
        crash(&voting, 1);
        crash(&voting, 2);
        pass_ms(&voting, 30000);
        assert_int_equal(cake_registers_rescue(voting.nodes[3].registers, NULL), 0);
        assert_register(&voting, 3, "a", "new");
        for (uint64_t key = 0; key < ROWS; key++)
            assert_int_equal(get(&voting, 3, key), 0);
        voting_close(&voting);
    }
}

static bool is_recovering(void *channel)
{
    return cake__channel_is_recovering(channel);
}

/* A full outbox on node 2 stands for a stuck connection, which would lose the results of forwarded changes. */
static void changes_are_not_forwarded_just_after_a_partition(void **state)
{
    voting_t voting = {0};
    cake_channel_t *channel;
    voting_open(&voting, 3);
    cake__world_t *world = voting.cluster.world;
    assert_int_equal(cake_node_channel(voting.cluster.members[1].node, 2, &channel), 0);
    cake__world_cut_both(world, 1, 2, true);
    pass_ms(&voting, 2000);
    cake__world_cut_both(world, 1, 2, false);
    assert_true(cake__world_run_until(world, is_recovering, channel, cake__world_now_ns(world) + 2 * SECOND_NS));
    cake__register_peer(voting.nodes[2].registers, 1)->mail.under_way = CAKE__OUTBOX_CALLS;
    for (uint64_t key = 0; key < 12; key++)
        assert_int_equal(put(&voting, 1, key, 0), 0);
    assert_int_equal(state_of(&voting, 1).taken_over, 0);
    pass_ms(&voting, 1000);
    assert_false(is_recovering(channel));
    voting_close(&voting);
}

static void redundancy_returns_within_seconds_of_a_rescue(void **state)
{
    voting_t voting = {.options.patience_ms = DEFAULT_PATIENCE_MS};
    voting_open(&voting, 3);
    assert_int_equal(put(&voting, 3, 1, 0), 0);
    for (int id = 1; id <= 2; id++) {
        crash(&voting, id);
        lose_disk(&voting, id);
        restart(&voting, id);
    }
    assert_int_equal(cake_registers_rescue(voting.nodes[3].registers, NULL), 0);
    pass_ms(&voting, 5000);
    crash(&voting, 3);
    assert_int_equal(get(&voting, 1, 1), 0);
    voting_close(&voting);
}

static void a_ttl_continues_over_restarts_and_ignores_the_wall_clock(void **state)
{
    voting_t voting = {.options.patience_ms = DEFAULT_PATIENCE_MS};
    voting_open(&voting, 3);
    const uint64_t began_ms = now_ms(&voting);
    assert_int_equal(put(&voting, 1, 1, 30000), 0);
    for (int turn = 0; now_ms(&voting) - began_ms < 38000; turn++) {
        const int id = 1 + turn % 3;
        if (now_ms(&voting) - began_ms < 30000)
            assert_int_equal(get(&voting, id, 1), 0);
        crash(&voting, id);
        cake__host_jump_clock(voting.cluster.members[id].host, 40000);
        restart(&voting, id);
    }
    assert_int_equal(get(&voting, 1, 1), CAKE_ENOTFOUND);
    voting_close(&voting);
}

static void a_node_with_a_wrong_clock_puts_no_ids_in_doubt(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 3);
    for (uint64_t key = 0; key < 20; key++)
        assert_int_equal(put(&voting, 1, key, 2000), 0);
    cake__host_jump_clock(voting.cluster.members[3].host, YEAR_MS);
    assert_int_equal(put(&voting, 3, 20, 2000), 0);
    assert_int_equal(put_with_id(&voting, 3, 21, YEAR_MS), CAKE_EDRIFT);
    pass_ms(&voting, 30000);
    assert_int_equal(state_of(&voting, 1).collected, 21);
    assert_int_equal(put_with_id(&voting, 1, 22, 0), 0);
    voting_close(&voting);
}

static void a_client_with_a_fast_clock_puts_no_ids_in_doubt(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 3);
    assert_int_equal(put_with_id(&voting, 1, 0, 55000), 0);
    for (uint64_t key = 1; key <= 5; key++) {
        assert_int_equal(put_with_id(&voting, 2, key, 0), 0);
        pass_ms(&voting, 15000);
    }
    assert_int_equal(state_of(&voting, 1).collected, 6);
    voting_close(&voting);
}

static void full_registers_still_renew_and_expire(void **state)
{
    const cake_memory_options_t limits[] = {{.size = sizeof limits[0], .max_bytes = 20000},
                                            {.size = sizeof limits[0], .max_footprint_bytes = 60000}};
    for (size_t i = 0; i < CAKE_COUNT_OF(limits); i++) {
        voting_t voting = {0};
        uint64_t count = 0;
        assert_int_equal(cake_memory_open_with(&limits[i], &voting.nodes[1].storage), 0);
        voting_begin(&voting, 1, NULL);
        voting.nodes[1].storage = NULL; /* The registers close this backend. */
        assert_int_equal(change_to(&voting, 1, "1"), 0);
        while (count < 1000 && put(&voting, 1, count, 10000) == 0)
            count++;
        assert_in_range(count, 100, 400);
        for (int renewal = 0; renewal < 10; renewal++)
            assert_int_equal(
                call(&voting, 1, 0, (cake_register_request_t){.verb = CAKE_REGISTER_EXPIRE, .ttl_ms = 5000}), 0);
        pass_ms(&voting, 20000);
        assert_int_equal(state_of(&voting, 1).collected, count);
        assert_int_equal(put(&voting, 1, count, 0), 0);
        voting_close(&voting);
    }
}

static bool are_peers_silent(void *store)
{
    return cake__peer_find(store, 2)->status != CAKE_ALIVE && cake__peer_find(store, 3)->status != CAKE_ALIVE;
}

static void the_old_clocks_of_silent_nodes_do_not_contradict_an_id(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 3);
    cake__world_t *world = voting.cluster.world;
    crash(&voting, 2);
    crash(&voting, 3);
    cake__world_jump_clock(world, 3600000);
    assert_true(cake__world_run_until(world, are_peers_silent, voting.cluster.members[1].store,
                                      cake__world_now_ns(world) + 60 * SECOND_NS));
    assert_int_not_equal(put_with_id(&voting, 1, 1, 0), CAKE_EDRIFT);
    voting_close(&voting);
}

static void ids_work_soon_after_all_clocks_were_set_forward(void **state)
{
    voting_t voting = {.cluster.options.sync_interval_ms = 60000};
    voting_open(&voting, 3);
    pass_ms(&voting, 10000);
    cake__world_jump_clock(voting.cluster.world, 3600000);
    pass_ms(&voting, 3000);
    assert_int_equal(put_with_id(&voting, 1, 1, 0), 0);
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(ids_work_soon_after_all_clocks_were_set_forward),
        cmocka_unit_test(the_old_clocks_of_silent_nodes_do_not_contradict_an_id),
        cmocka_unit_test(a_joining_node_asks_members_whose_acceptor_status_it_lacks),
        cmocka_unit_test(an_acceptor_catches_up_after_a_restart_or_a_partition),
        cmocka_unit_test(changes_are_not_forwarded_just_after_a_partition),
        cmocka_unit_test(redundancy_returns_within_seconds_of_a_rescue),
        cmocka_unit_test(a_ttl_continues_over_restarts_and_ignores_the_wall_clock),
        cmocka_unit_test(a_node_with_a_wrong_clock_puts_no_ids_in_doubt),
        cmocka_unit_test(a_client_with_a_fast_clock_puts_no_ids_in_doubt),
        cmocka_unit_test(full_registers_still_renew_and_expire),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
