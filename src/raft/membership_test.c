#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <cmocka.h>

#include "raft/message_test.h"

static void receive(cake__raft_t *raft, cake__raft_message_kind_t kind, cake__raft_id_t from)
{
    feed_message(
        raft, &(cake__raft_message_t){kind, .from = from, .to = 1, .term = raft->hard.term, .index = raft->log.last});
}

/* A further entry would make the transferee lose its election, and the group would have no leader. */
static void joint_consensus_does_not_end_during_a_transfer(void **state)
{
    const cake__raft_host_t host = {discard_message, accept_chunk, .message_bytes = 100, .window_bytes = 200};
    cake__raft_config_t config = three_voters();
    cake__raft_t raft;
    cake__raft_init(&raft, &host, &cake__libc_alloc, 1, &(cake__raft_snapshot_t){.config = config});
    receive(&raft, CAKE__RAFT_TIMEOUT_NOW, 2);
    receive(&raft, CAKE__RAFT_VOTE_REPLY, 2);
    receive(&raft, CAKE__RAFT_APPEND_REPLY, 2);
    config.new_voters = cake__raft_bit(0) | cake__raft_bit(1);
    assert_int_equal(cake__raft_step(&raft, (cake__raft_event_t){CAKE__RAFT_RECONFIGURE, .config = &config}), 0);
    assert_int_equal(cake__raft_step(&raft, (cake__raft_event_t){CAKE__RAFT_TRANSFER, .member = 2}), 0);
    const uint64_t last = raft.log.last;
    receive(&raft, CAKE__RAFT_APPEND_REPLY, 2);
    assert_int_equal(raft.commit, last);
    assert_int_equal(raft.log.last, last);

    assert_int_equal(cake__raft_step(&raft, (cake__raft_event_t){CAKE__RAFT_TRANSFER, .member = 0}), 0);
    receive(&raft, CAKE__RAFT_APPEND_REPLY, 2);
    assert_false(cake__raft_config_is_joint(&raft.config));
    cake__raft_free(&raft);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(joint_consensus_does_not_end_during_a_transfer)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
