/* message.h: the messages between the members of a group (Raft paper, figures 2 and 13), and their encoding. */
#ifndef CAKE_RAFT_MESSAGE_H
#define CAKE_RAFT_MESSAGE_H

#include "raft/config.h"
#include "raft/log.h"

#define CAKE__RAFT_MESSAGE_ENTRIES 64u /* One message has at most this many entries. */

typedef enum cake__raft_message_kind {
    CAKE__RAFT_PRE_VOTE,
    CAKE__RAFT_PRE_VOTE_REPLY,
    CAKE__RAFT_REQUEST_VOTE,
    CAKE__RAFT_VOTE_REPLY,
    CAKE__RAFT_APPEND_ENTRIES,
    CAKE__RAFT_APPEND_REPLY,
    CAKE__RAFT_INSTALL_SNAPSHOT,
    CAKE__RAFT_SNAPSHOT_REPLY,
    CAKE__RAFT_TIMEOUT_NOW,
} cake__raft_message_kind_t;

/* This struct describes a snapshot. The host stores the chunks. */
typedef struct cake__raft_snapshot {
    uint64_t index; /* The snapshot covers the log up to this index. The index 0 stands for the initial state. */
    uint64_t term;
    uint64_t chunk_count;       /* Every snapshot except the initial state has at least one chunk. */
    cake__raft_config_t config; /* This configuration was in effect at the index. */
} cake__raft_snapshot_t;

/* The meaning of `index` and `log_term` depends on the kind of the message:
 *
 *      PRE_VOTE, REQUEST_VOTE     They identify the candidate's last entry.
 *      APPEND_ENTRIES             They identify the entry that precedes `entries`.
 *      APPEND_REPLY, accepted     The follower's disk matches the leader's log up to `index`.
 *      APPEND_REPLY, rejected     `index` is that of the request, and the follower's entry at `hint` has `log_term`.
 *      SNAPSHOT_REPLY             `index` is that of the snapshot. */
typedef struct cake__raft_message {
    cake__raft_message_kind_t kind;
    bool is_rejected;
    cake__raft_id_t from;
    cake__raft_id_t to;
    uint64_t term; /* A pre-vote and its grant carry the proposed term. All other messages carry the sender's term. */
    uint64_t index;
    uint64_t log_term;
    uint64_t hint;
    uint64_t commit; /* This is the sender's commit index. */
    uint64_t round;  /* The leader sends its latest read round, and the follower echoes it. */
    uint64_t chunk;  /* This is the number of the chunk that is sent or, in a reply, expected. */
    const cake__raft_entry_t *entries;
    size_t entry_count;
    const cake__raft_snapshot_t *snapshot; /* Only INSTALL_SNAPSHOT has this member and the next one. */
    cake_slice_t chunk_data;               /* The host of the sender fills in these bytes. */
} cake__raft_message_t;

/* A decoded message points into this struct and into the encoded bytes. */
typedef struct cake__raft_decoded {
    cake__raft_message_t message;
    cake__raft_entry_t entries[CAKE__RAFT_MESSAGE_ENTRIES];
    cake__raft_snapshot_t snapshot;
} cake__raft_decoded_t;

/* The decoding functions set reader->err if the bytes are malformed. */
void cake__raft_entry_encode(const cake__raft_entry_t *entry, cake__buf_t *out);
void cake__raft_entry_decode(cake__reader_t *reader, cake__raft_entry_t *out);
void cake__raft_snapshot_encode(const cake__raft_snapshot_t *snapshot, cake__buf_t *out);
void cake__raft_snapshot_decode(cake__reader_t *reader, cake__raft_snapshot_t *out);
void cake__raft_message_encode(const cake__raft_message_t *message, cake__buf_t *out);
void cake__raft_message_decode(cake__reader_t *reader, cake__raft_decoded_t *out);

#endif
