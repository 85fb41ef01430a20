/* wire.h: the records that nodes exchange, and the descriptor of a group.
 *
 * A stream between two nodes is a sequence of records:
 *
 *      u32 length of the rest | u8 kind | u64 group ID | body
 *
 * A receiver skips records of unknown kinds. The decoding functions return false if the bytes are malformed, and their
 * results point into those bytes. */
#ifndef CAKE_GROUP_WIRE_H
#define CAKE_GROUP_WIRE_H

#include <datacake/group.h>

#include "raft/config.h"
#include "storage/space.h"

#define CAKE__GROUP_FORMAT      1u
#define CAKE__GROUP_BATCH_BYTES (1u << 20) /* A request or a reply takes no further item once it has this size. */

/* Nodes of every version accept a record of this size. A node closes the stream if a record exceeds its limit. */
#define CAKE__GROUP_COMMON_RECORD_MAX (448u << 20)
/* A leader creates records of up to this size only for an executor, and only if all nodes have CAKE__FEATURE_BOUNDS. */
#define CAKE__GROUP_LARGE_RECORD_MAX (832u << 20)
/* This version accepts larger records. Version 0.3.0 appended any entry that fitted into a row of SQLite, which has
 * less than 1 GiB. Such an entry may be committed, so it has to be replicated and must not be discarded. */
#define CAKE__GROUP_RECORD_MAX (1u << 30)
/* The headers that surround one entry, one outcome or the items of one request need at most this many bytes. */
#define CAKE__GROUP_HEADERS_MAX 1024u
/* A leader appends no larger entry, so every follower accepts the message that carries the entry. */
#define CAKE__GROUP_ENTRY_MAX (CAKE__GROUP_LARGE_RECORD_MAX - CAKE__GROUP_HEADERS_MAX)
/* The results and the effects of one executed request fit into an entry if they have at most this size together. */
#define CAKE__GROUP_OUTCOME_MAX (CAKE__GROUP_ENTRY_MAX - CAKE__GROUP_HEADERS_MAX)
/* Nodes of every version accept an entry with an outcome of this size. */
#define CAKE__GROUP_COMMON_OUTCOME_MAX (CAKE__GROUP_COMMON_RECORD_MAX - 2 * CAKE__GROUP_HEADERS_MAX)
/* The items of a request of commands or queries have at most this size. */
#define CAKE__GROUP_ITEMS_MAX (CAKE_GROUP_DATA_MAX + 2 * CAKE__GROUP_BATCH_BYTES)

_Static_assert(CAKE__GROUP_RECORD_MAX >= 1000000000u + CAKE__GROUP_HEADERS_MAX, "an entry of version 0.3.0 must fit");
_Static_assert(CAKE__GROUP_LARGE_RECORD_MAX <= CAKE__GROUP_RECORD_MAX, "this version must accept every new entry");
_Static_assert(CAKE__GROUP_ITEMS_MAX + CAKE__GROUP_HEADERS_MAX <= CAKE__GROUP_COMMON_OUTCOME_MAX,
               "every request of commands must fit into an entry");
_Static_assert(2 * sizeof(cake__raft_config_t) <= CAKE__GROUP_HEADERS_MAX,
               "a configuration must fit into an entry, even if each of its numbers becomes a long varint");

/* The code reads its limits from this struct, so that tests can reach them with little data. */
typedef struct cake__group_limits {
    size_t batch_bytes;    /* An executor takes no further item once the outcome of its request has this size. */
    size_t copy_bytes;     /* A copy of this size ends the turn (group.h). */
    size_t outcome_bytes;  /* CAKE__GROUP_OUTCOME_MAX */
    size_t entry_bytes;    /* CAKE__GROUP_ENTRY_MAX */
    size_t record_bytes;   /* CAKE__GROUP_RECORD_MAX */
    uint64_t long_trip_ns; /* From this round trip on, a node keeps several requests or chunks in flight. */
    uint64_t window_calls; /* A window reserves the numbers for this many calls (client.c). */
} cake__group_limits_t;

/* Returns the real limits for the divisor 1. Any other divisor also removes the allowance for the entries of version
 * 0.3.0, and must leave room for a chunk of a snapshot. All nodes must use the same divisor. */
static inline cake__group_limits_t cake__group_limits(unsigned divisor)
{
    const size_t common_bytes = divisor == 1 ? CAKE__GROUP_LARGE_RECORD_MAX : CAKE__GROUP_COMMON_RECORD_MAX / divisor;
    return (cake__group_limits_t){.batch_bytes = CAKE__GROUP_BATCH_BYTES / divisor,
                                  .copy_bytes = 16 * (size_t)CAKE__GROUP_BATCH_BYTES / divisor,
                                  .outcome_bytes = common_bytes - 2 * (size_t)CAKE__GROUP_HEADERS_MAX,
                                  .entry_bytes = common_bytes - CAKE__GROUP_HEADERS_MAX,
                                  .record_bytes = divisor == 1 ? CAKE__GROUP_RECORD_MAX : common_bytes,
                                  .long_trip_ns = 3000000u / divisor,
                                  .window_calls = (1u << 20) / divisor};
}

typedef enum cake__group_record_kind {
    CAKE__GROUP_HEARTBEAT, /* The body is a cake__group_heartbeat_t, and the group ID is 0. */
    CAKE__GROUP_RAFT,      /* The body is a cake__raft_message_t. */
    CAKE__GROUP_REQUEST,   /* The body is a cake__group_request_t. */
    CAKE__GROUP_REPLY,     /* The body is a cake__group_reply_t. */
    CAKE__GROUP_LOCATE,    /* The sender asks for a STATUS record. The body is the sender's member ID, or 0. */
    CAKE__GROUP_STATUS,    /* The body is a cake__group_status_t. */
    CAKE__GROUP_INVITE,    /* The receiver starts a replica. The body is a member ID, a storage ID and a descriptor. */
    CAKE__GROUP_DELETED,   /* The sender has read the group's tombstone. The body is one byte, or empty in 0.3.0. */
    CAKE__GROUP_EFFECTS,   /* The body is a u64 history, a varint number and committed effects (executor.h). */
    CAKE__GROUP_CHECKSUM,  /* The replicas compare their states. state_checksum.h describes the body. */
    CAKE__GROUP_LISTEN,    /* The sender asks for a PROGRESS record, and possibly for effects (feed.h). */
    CAKE__GROUP_PROGRESS,  /* The sender reports the number of its latest effects (feed.h). */
    CAKE__GROUP_RECEIPT,   /* The sender asks for a receipt for its earlier records, or gives one (stream.c). */
    CAKE__GROUP_PROBE,     /* The sender asks for an ECHO record, in order to read its own replica (replica_reads.h). */
    CAKE__GROUP_ECHO,      /* The sender reports its term, and a leader also its commit index (replica_reads.h). */
} cake__group_record_kind_t;

/* A descriptor is fixed when its group is created. A *tombstone* has the ID 0 and no members after that one. */
typedef struct cake__group_descriptor {
    uint64_t incarnation; /* This many groups with the same name have been deleted. */
    uint64_t id;
    cake_slice_t name;
    cake_slice_t kind;
    uint8_t replicas;
    cake__raft_config_t config; /* These are the first members. */
} cake__group_descriptor_t;

/* This struct says how far one run of a node has written its write-ahead log. */
typedef struct cake__wal_position {
    uint64_t storage;
    uint64_t run;
    uint64_t row;
} cake__wal_position_t;

enum {
    CAKE__GROUP_HEARS_YOU = 1, /* The sender has recently received bytes from the receiver. */
    CAKE__GROUP_DRAINING = 2,  /* The sender wants to give up its replicas. */
    CAKE__GROUP_UNFIT = 4,     /* The sender must not lead, because it is draining or closing, or its disk stalls. */
    CAKE__GROUP_COPYING = 8,   /* The sender handles a huge value, so nodes may be silent for longer (group.h). */
};

/* The cluster time expires keys, and can be behind the wall clocks (cluster_time.h). Voters store and exchange this
 * record, so that a restart does not make that time jump forward. end_ms is 0 if the time is not behind. */
typedef struct cake__time_lag {
    uint64_t reached_ms; /* The cluster time has reached this Unix time. The value 0 means unknown. */
    uint64_t end_ms;     /* The cluster time catches up with the clocks before they show this time. */
} cake__time_lag_t;

typedef struct cake__group_heartbeat {
    uint16_t node_id;
    uint32_t process; /* This number distinguishes two processes that claim the same node ID. */
    uint8_t flags;
    uint64_t start_row; /* This was the sender's last row when its run started. */
    cake__wal_position_t own;
    cake__wal_position_t yours; /* This is the latest position that the sender has seen of the receiver. */
    uint64_t led_hash;          /* This hash covers the receiver's replicas that the sender leads. */
    uint64_t followed_hash;     /* This hash covers the sender's replicas that follow the receiver. */
    bool has_clock;             /* Version 0.3.0 neither sends nor reads the remaining members. */
    uint64_t wall_ms;
    uint64_t sent_ns;    /* This is the sender's monotonic clock (clocks.h). */
    uint64_t echo_ns;    /* This is sent_ns of the latest heartbeat in the other direction, or 0. */
    uint64_t room_bytes; /* The sender's disk has this much room (disk_reserve.h). UINT64_MAX means no known limit. */
    cake_slice_t disk_path; /* The path is empty while the disk has room for the largest entry. */
    uint64_t held_ns;    /* The echoed heartbeat has arrived this long before sent_ns. It is 0 up to version 0.4.0. */
    uint64_t cluster_ms; /* Only a timekeeper whose time is in use sends that time (cluster_time.h). Others send 0. */
    cake__time_lag_t lag;
} cake__group_heartbeat_t;

typedef enum cake__group_request_kind {
    CAKE__GROUP_SUBMIT,
    CAKE__GROUP_QUERY,
    CAKE__GROUP_TRANSFER,
    CAKE__GROUP_DELETE,
    CAKE__GROUP_EXECUTE, /* The items are for the executor of the leader (executor.h). */
    CAKE__GROUP_REQUEST_KINDS
} cake__group_request_kind_t;

/* A request is a batch of calls from one node. machine.h explains the members that identify its session. */
typedef struct cake__group_request {
    cake__group_request_kind_t kind;
    uint16_t node_id;
    uint64_t run;
    uint64_t generation;
    uint64_t sequence;
    uint64_t previous_sequence; /* This earlier request has returned results with the following hash. */
    uint64_t previous_hash;
    cake_slice_t items; /* Each item is a string with a varint length. */
    uint64_t term;      /* Only the leader of this term may execute the request. Other kinds have no term. */
    uint64_t version;   /* In the log, commands have this stamp (versions.h). The values 0 and 1 are equivalent. */
    /* The request for an executor belongs to a window (client.c), and `sequence` is the number of its first call.
     * Without items, the request acknowledges the earlier calls. Version 0.4.0 rejects such a request. */
    bool is_windowed;
} cake__group_request_t;

/* A node confirms its reads by sending a PROBE to the voters, which answer with this ECHO record (replica_reads.h). The
 * members `run` and `round` are copied from the PROBE, and identify it. */
typedef struct cake__group_echo {
    uint64_t run;
    uint64_t round;
    uint64_t term;
    cake__raft_id_t member;
    bool is_granted; /* Only the leader grants a read, and sets the remaining members. */
    uint64_t index;
    uint64_t config_index;
    uint64_t wall_ms;
} cake__group_echo_t;

/* In the log, this struct replaces the items of an executed request. */
typedef struct cake__group_outcome {
    uint64_t number;
    cake_slice_t results;
    cake_slice_t effects;
} cake__group_outcome_t;

/* In the log and in the sessions, this code may replace the result of an executed item that had no effects. The client
 * sends such an item again. Only nodes with CAKE__FEATURE_BOUNDS get the code. */
#define CAKE__GROUP_REPEAT 1

typedef struct cake__group_reply {
    uint16_t node_id; /* This node has sent the request. */
    uint64_t run;
    uint64_t sequence;
    uint64_t generation; /* This is the generation of the node's session in the group. */
    /* Each result is a 32-bit error code, a 32-bit length and the bytes. The items without a result have not run. */
    cake_slice_t results;
    uint64_t term; /* The leader of this term has executed the request. It is 0 if the reply comes from the log. */
} cake__group_reply_t;

typedef enum cake__group_standing {
    CAKE__GROUP_IS_GONE, /* The sender has no replica that may vote. */
    CAKE__GROUP_IS_UNFIT,
    CAKE__GROUP_IS_FOLLOWER,
    CAKE__GROUP_IS_TRANSFERRING,
    CAKE__GROUP_IS_LEADER,
} cake__group_standing_t;

typedef struct cake__group_status {
    cake__group_standing_t standing;
    cake__raft_id_t member; /* This is the sender's latest member ID, or 0. */
    uint64_t term;
    uint16_t leader;          /* This is the node ID of the leader that the sender follows, or 0. */
    cake__raft_id_t stranger; /* This member of the receiver is not in the sender's committed configuration. */
    bool is_removed;          /* The stranger can never become a member again. */
} cake__group_status_t;

/* Returns true if all appends have succeeded. Otherwise, the buffer is usable again with its earlier length. */
static inline bool cake__buf_keep(cake__buf_t *buffer, size_t earlier_len)
{
    if (buffer->err == 0)
        return true;
    buffer->len = earlier_len;
    buffer->err = 0;
    return false;
}

uint64_t cake__group_checksum(cake_slice_t bytes, uint64_t seed);
/* Consumes and returns all remaining bytes. */
cake_slice_t cake__group_get_rest(cake__reader_t *reader);
/* Consumes at most this many results of a reply, and returns their number. */
uint64_t cake__group_skip_results(cake__reader_t *results, uint64_t most);

void cake__wal_position_encode(const cake__wal_position_t *position, cake__buf_t *out);
cake__wal_position_t cake__wal_position_decode(cake__reader_t *reader);
void cake__group_descriptor_encode(const cake__group_descriptor_t *descriptor, cake__buf_t *out);
bool cake__group_descriptor_decode(cake_slice_t bytes, cake__group_descriptor_t *out);
void cake__group_heartbeat_encode(const cake__group_heartbeat_t *heartbeat, cake__buf_t *out);
bool cake__group_heartbeat_decode(cake_slice_t bytes, cake__group_heartbeat_t *out);
/* The items and the results come last, so the caller may append them afterward. */
void cake__group_request_encode(const cake__group_request_t *request, cake__buf_t *out);
bool cake__group_request_decode(cake_slice_t bytes, cake__group_request_t *out);
void cake__group_outcome_encode(const cake__group_outcome_t *outcome, cake__buf_t *out);
bool cake__group_outcome_decode(cake_slice_t bytes, cake__group_outcome_t *out);
void cake__group_reply_encode(const cake__group_reply_t *reply, cake__buf_t *out);
bool cake__group_reply_decode(cake_slice_t bytes, cake__group_reply_t *out);
void cake__group_echo_encode(const cake__group_echo_t *echo, cake__buf_t *out);
bool cake__group_echo_decode(cake_slice_t bytes, cake__group_echo_t *out);
void cake__group_status_encode(const cake__group_status_t *status, cake__buf_t *out);
bool cake__group_status_decode(cake_slice_t bytes, cake__group_status_t *out);

#endif
