/* transcript.h: the messages of a unit that runs across shards. docs/internals/sharding.md has the protocol.
 *
 * One shard is the *host* of the unit, and runs it. Each use of a key of another shard is a *remote call*. Outside
 * an exclusive run (dialog.h), the host cannot wait for a result, so it lists its calls in a *report*. The client's
 * node has the owners run those calls, and gives the host a *transcript* for its next run.
 *
 *      call         a string with: u8 kind | u8 database | key as a string | arguments
 *      report       varints: the members of cake__host_report_t | call, call, ...
 *      transcript   u8 cake__transcript_state_t | call, result as a string, call, result as a string, ...
 *
 * In the data of an envelope, the transcript follows its u32 length, and precedes the other shards of DECIDE.
 *
 * An owner receives its calls as the body of a CAKE__ITEM_CALLS. Its reply is an error, or else a plus sign and the
 * results as strings. The data of the envelope is the u32 number of the calls that are no guesses. If a call fails, the
 * data of the verdict is the u32 number of the calls before it. Version 0.5.0 ignores and omits these numbers. */
#ifndef CAKE_RESP_MODES_CONSISTENT_FORMATS_TRANSCRIPT_H
#define CAKE_RESP_MODES_CONSISTENT_FORMATS_TRANSCRIPT_H

#include "resp/modes/consistent/formats/item.h"

/* The calls of a unit have at most this many bytes, and so have the results in a transcript. */
#define CAKE__REMOTE_BYTES_MAX (128u << 20)

typedef enum cake__transcript_state {
    CAKE__TRANSCRIPT_DOUBTED, /* The results may be outdated, and serve only for guesses. */
    CAKE__TRANSCRIPT_CONFIRMED,
    CAKE__TRANSCRIPT_NEWER, /* The results are confirmed, but a key has changed after the time of the unit. */
} cake__transcript_state_t;

/* Each comment lists the arguments, and after the arrow the result. */
typedef enum cake__remote_kind {
    CAKE__REMOTE_COMMAND, /* u8 protocol, a command in RESP -> the reply */
    CAKE__REMOTE_STEP,    /* The same, for a piece of a command that the host has already admitted (leader/steps.c) */
    /* The command covers a database, so all shards run it. The key is empty unless it covers all databases.
     * u8 protocol, the command -> for each shard: the seed of its key table as a varint, the reply as a string */
    CAKE__REMOTE_DATABASE,
    /* An excerpt (commands/command.h): u8 has_string, `ends` as a varint, the names
     * -> nothing if the key is missing, or else its number of members as a varint, and effects that create the copy */
    CAKE__REMOTE_COPY,
    /* The command has changed a copy. The owner skips the call unless the same excerpt still has the same hash.
     * u64 hash, the excerpt and the effects as strings, and for each event a u8 class and a string -> nothing */
    CAKE__REMOTE_WRITE,
    CAKE__REMOTE_WATCH, /* a cake__key_read_t -> u8: whether the key has changed */
    CAKE__REMOTE_SWAP,  /* All shards run SWAPDB (swaps.h). The key is empty. u8 the other database -> nothing */
} cake__remote_kind_t;

typedef struct cake__remote_call {
    cake__remote_kind_t kind;
    unsigned db;
    cake_slice_t key;
    cake_slice_t args;
    cake_slice_t bytes; /* These bytes are the whole call without its length. */
} cake__remote_call_t;

typedef struct cake__host_report {
    bool has_writes;      /* The unit writes or publishes, or it needs the locks of whole shards. */
    bool has_matched;     /* The run has made exactly the calls of the transcript. */
    bool is_doubtful;     /* The next run will probably make other calls. */
    bool needs_locks;     /* The run has failed on probed results. The flag is encoded as bit 1 of is_doubtful. */
    uint64_t certain_len; /* The calls in this many bytes do not depend on a guessed result. */
    uint64_t local_uses;  /* So many commands have used keys of the host. */
    uint64_t clock_ms;    /* The run has used this time. */
    cake_slice_t calls;
} cake__host_report_t;

static inline bool cake__is_for_all_shards(const cake__remote_call_t *call)
{
    return call->kind == CAKE__REMOTE_DATABASE || call->kind == CAKE__REMOTE_SWAP;
}

/* Returns the second database of a call of the kind CAKE__REMOTE_SWAP. */
static inline unsigned cake__swapped_db(const cake__remote_call_t *call)
{
    return *(const uint8_t *)call->args.data;
}

/* Appends the start of a call, without its length. The caller appends the arguments. */
void cake__remote_call_begin(cake__buf_t *out, cake__remote_kind_t kind, unsigned db, cake_slice_t key);
/* Returns false at the end, or with reader->err set if the bytes are malformed. */
bool cake__remote_call_read(cake__reader_t *reader, cake__remote_call_t *out);
void cake__host_report_encode(const cake__host_report_t *report, cake__buf_t *out);
bool cake__host_report_decode(cake_slice_t bytes, cake__host_report_t *out);

#endif
