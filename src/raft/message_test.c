#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <cmocka.h>

#include "base/random.h"
#include "raft/message_test.h"

#define ROUNDS (10000u / CAKE_TEST_PART)

/* The receiver wins an election, leads, is deposed, and installs a snapshot. Returns the number of messages. */
static size_t encode_conversation(cake__buf_t *out)
{
    const cake__raft_snapshot_t snapshot = {.index = 6, .term = 2, .chunk_count = 1, .config = three_voters()};
    cake__buf_t config = {.alloc = &cake__libc_alloc};
    cake__raft_config_encode(&snapshot.config, &config);
    const cake__raft_entry_t entries[] = {{1, CAKE__RAFT_COMMAND, .data = cake__slice_str("x")},
                                          {2, CAKE__RAFT_CONFIG, .data = cake__buf_slice(&config)}};
    cake__raft_message_t messages[] = {
        {CAKE__RAFT_TIMEOUT_NOW},
        {CAKE__RAFT_VOTE_REPLY, .term = 1},
        {CAKE__RAFT_APPEND_REPLY, .term = 1, .index = 1, .is_rejected = true},
        {CAKE__RAFT_APPEND_REPLY, .term = 1, .index = 1},
        {CAKE__RAFT_SNAPSHOT_REPLY, .term = 1, .chunk = 1},
        {CAKE__RAFT_PRE_VOTE_REPLY, .term = 1},
        {CAKE__RAFT_PRE_VOTE, .term = 2, .index = 2, .log_term = 1},
        {CAKE__RAFT_REQUEST_VOTE, .term = 2, .index = 2, .log_term = 1},
        {CAKE__RAFT_APPEND_ENTRIES, .term = 2, .index = 1, .log_term = 1, .entries = entries, .entry_count = 2},
        {CAKE__RAFT_INSTALL_SNAPSHOT, .term = 2, .snapshot = &snapshot, .chunk_data = cake__slice_str("state")},
    };
    for (size_t i = 0; i < CAKE_COUNT_OF(messages); i++) {
        messages[i].from = 2;
        messages[i].to = 1;
        cake__raft_message_encode(&messages[i], out);
    }
    cake__buf_free(&config);
    return CAKE_COUNT_OF(messages);
}

static void truncated_messages_are_rejected(void **state)
{
    cake__buf_t bytes = {.alloc = &cake__libc_alloc};
    const size_t count = encode_conversation(&bytes);
    assert_int_equal(check_raft_messages(cake__buf_slice(&bytes)), count);
    for (size_t len = 0; len < bytes.len; len++)
        assert_true(check_raft_messages(cake__slice(bytes.data, len)) < count);
    cake__buf_free(&bytes);
}

static void damaged_messages_are_rejected_or_keep_the_invariants(void **state)
{
    cake__random_t random;
    unsigned accepted = 0;
    cake__random_init(&random, 1);
    for (unsigned round = 0; round < ROUNDS; round++) {
        cake__buf_t bytes = {.alloc = &cake__libc_alloc};
        const size_t count = encode_conversation(&bytes);
        for (unsigned i = 0; i <= round % 5; i++) {
            const size_t at = cake__random_below(&random, bytes.len);
            bytes.data[at] = (uint8_t)cake__random_below(&random, round % 4 == 0 ? 256 : 8);
        }
        accepted += check_raft_messages(cake__buf_slice(&bytes)) == count;
        cake__buf_free(&bytes);
    }
    assert_in_range(accepted, ROUNDS / 10, ROUNDS - ROUNDS / 10);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(truncated_messages_are_rejected),
        cmocka_unit_test(damaged_messages_are_rejected_or_keep_the_invariants),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
