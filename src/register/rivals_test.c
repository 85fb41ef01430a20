/* Proposers that compete for one key make progress, even if a round takes much longer than the usual backoff. */
#include "register/calls.h"
#include "register/cluster_test.h"

#define NODES      3
#define KEYS       20
#define TIMEOUT_MS 10000u

static void count_success(const cake_register_result_t *result, void *count)
{
    assert_int_equal(result->err, 0);
    ++*(int *)count;
}

/* The node proposes its changes itself, as it does after a peer was too slow to accept a forwarded change. */
static void stop_forwarding(voting_t *voting, int id)
{
    cake__register_peer_t *peer;
    assert_register(voting, id, "k", NULL);
    for (size_t cursor = 0; (peer = cake__map_next(&voting->nodes[id].registers->links->peers, &cursor)) != NULL;)
        peer->shunned_until_ns = CAKE_NEVER;
}

/* A change needs about three rounds. If the backoff ignored the latency, a change would need about ten. */
static void distant_proposers_leave_each_other_time_for_a_round(void **state)
{
    voting_t voting = {.options.timeout_ms = TIMEOUT_MS};
    uint64_t rounds = 0;
    voting_open(&voting, NODES);
    for (int id = 1; id <= NODES; id++)
        stop_forwarding(&voting, id);
    for (uint32_t from = 1; from <= NODES; from++) {
        for (uint32_t to = 1; to <= NODES; to++)
            cake__world_slow_link(voting.cluster.world, from, to, from == to ? 0 : 150 * CAKE_NS_PER_MS);
    }
    for (uint64_t key = 0; key < KEYS; key++) {
        const cake_register_request_t add = {
            .size = sizeof add, .verb = CAKE_REGISTER_ADD, .keyspace = "ks", .key = cake_key_u64(key), .number = 1};
        int successes = 0;
        for (int id = 1; id <= NODES; id++)
            assert_int_equal(cake_register_async(voting.nodes[id].registers, &add, count_success, &successes), 0);
        pass_ms(&voting, TIMEOUT_MS);
        assert_int_equal(successes, NODES);
    }
    for (int id = 1; id <= NODES; id++)
        rounds += state_of(&voting, id).rounds;
    assert_in_range(rounds, NODES * KEYS, 5 * NODES * KEYS);
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(distant_proposers_leave_each_other_time_for_a_round)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
