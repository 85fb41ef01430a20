/* message_test.h checks arbitrary bytes as a sequence of messages. The unit test and the fuzz target share it. */
#ifndef CAKE_RAFT_MESSAGE_TEST_H
#define CAKE_RAFT_MESSAGE_TEST_H

#include "raft/raft.h"

static inline void discard_message(cake__raft_t *raft, const cake__raft_message_t *message)
{
    CAKE_ASSERT(message->to != 0 && message->to != raft->self);
}

static inline bool accept_chunk(cake__raft_t *raft, const cake__raft_message_t *message)
{
    CAKE_ASSERT(message->chunk < message->snapshot->chunk_count);
    return true;
}

/* The IDs have one byte each, so that random changes often produce the ID of a member. */
static inline cake__raft_config_t three_voters(void)
{
    return (cake__raft_config_t){.members = {{1}, {2}, {3}}, .count = 3, .old_voters = 7, .new_voters = 7};
}

static inline void feed_message(cake__raft_t *raft, const cake__raft_message_t *message)
{
    (void)cake__raft_step(raft, (cake__raft_event_t){.kind = CAKE__RAFT_RECEIVE, .message = message});
    if (raft->is_storing_chunk) {
        const cake__raft_event_t stored = {.kind = CAKE__RAFT_SNAPSHOT_STORED, .snapshot = message->snapshot};
        if (message->snapshot != NULL && message->chunk + 1 == message->snapshot->chunk_count)
            (void)cake__raft_step(raft, stored);
        (void)cake__raft_step(raft, (cake__raft_event_t){.kind = CAKE__RAFT_CHUNK_STORED});
    }
    (void)cake__raft_step(raft, (cake__raft_event_t){.kind = CAKE__RAFT_WRITE_STARTED, .index = raft->log.last});
    (void)cake__raft_step(raft, (cake__raft_event_t){.kind = CAKE__RAFT_WRITE_FINISHED});
    (void)cake__raft_step(raft, (cake__raft_event_t){.kind = CAKE__RAFT_FLUSH, .reachable = UINT8_MAX});
    CAKE_ASSERT(raft->log.base <= raft->commit && raft->commit <= raft->log.last);
    CAKE_ASSERT(cake__raft_log_term(&raft->log, raft->log.last) <= raft->hard.term);
}

/* Returns the number of valid messages. Each must encode to the same bytes, and must keep a member's invariants. */
static inline size_t check_raft_messages(cake_slice_t bytes)
{
    const cake__raft_host_t host = {discard_message, accept_chunk, .message_bytes = 100, .window_bytes = 200};
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    cake__raft_t raft;
    cake__buf_t again;
    size_t count = 0;
    cake__raft_init(&raft, &host, &cake__libc_alloc, 1, &(cake__raft_snapshot_t){.config = three_voters()});
    cake__buf_init(&again, &cake__libc_alloc);
    for (;; count++) {
        cake__raft_decoded_t decoded;
        cake__raft_message_decode(&reader, &decoded);
        if (reader.err != 0)
            break;
        cake__raft_message_encode(&decoded.message, &again);
        CAKE_ASSERT(again.len == bytes.len - cake__reader_left(&reader));
        feed_message(&raft, &decoded.message);
    }
    CAKE_ASSERT(again.data == NULL || (bytes.data != NULL && memcmp(again.data, bytes.data, again.len) == 0));
    cake__buf_free(&again);
    cake__raft_free(&raft);
    return count;
}

#endif
