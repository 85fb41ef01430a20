/* envelope.h: what a node sends to the leader of a shard, and what it gets back.
 *
 * An *envelope* is an item (item.h) of the type CAKE__ITEM_ENVELOPE, and may contain an ordinary item. Its response is
 * a *verdict*, which contains the result of that item. The members are encoded in the order of their declaration. The
 * verbs give the members of a union different meanings. */
#ifndef CAKE_RESP_MODES_CONSISTENT_FORMATS_ENVELOPE_H
#define CAKE_RESP_MODES_CONSISTENT_FORMATS_ENVELOPE_H

#include "base/map.h"
#include "resp/modes/consistent/formats/item.h"
#include "types/encoding/slot.h"

/* A shard asks the decider about a lock of this age, or a greater one after a retry. */
#define CAKE__LOCK_PATIENCE_MS 1000u
/* A lock lasts a millisecond longer for each such amount of data, which has to travel before the decision. */
#define CAKE__LOCKED_BYTES_PER_MS 4096u
/* A route that awaits a wakeup keeps its claim (leader/claims.h) at least this long after its latest attempt. */
#define CAKE__CLAIM_MS 500u

/* Each comment names the members of the envelope that the verb uses, and after the arrow those of the verdict. */
typedef enum cake__shard_verb {
    /* These verbs run the item (guard.c). Commands on whole databases also need dbs and sets. */
    CAKE__VERB_RUN,      /* version: A listing waits for the locks up to this version, or for all if it is 0.
                          * known_version -> is_unchanged */
    CAKE__VERB_VALIDATE, /* version: The item is refused if one of its keys has changed since. */
    CAKE__VERB_PREPARE,  /* id, peer (the decider), fence, patience_ms */
    CAKE__VERB_DECIDE,   /* id, fence, data (the other shards, as u16) */

    /* These verbs end a transaction or a move (participant.c). They use id. */
    CAKE__VERB_COMMIT,  /* route: Its claim ends. */
    CAKE__VERB_ABORT,   /* route, or patience_ms: The locks become a claim with this lease. -> held_locks */
    CAKE__VERB_RESOLVE, /* fence -> data (the other shards), has_committed */
    CAKE__VERB_FORGET,

    /* These verbs move buckets (move_source.c, move_target.c). They use id, db, dbs and sets. */
    CAKE__VERB_OPEN,  /* least_bytes, functions: The target starts to stage keys. -> checks_offsets */
    CAKE__VERB_PULL,  /* offset -> data (blocks), offset, is_last_piece */
    CAKE__VERB_STAGE, /* data, offset, version */
    CAKE__VERB_SEAL,  /* offset, peer (the target), fence, patience_ms -> data, epoch */
    CAKE__VERB_TAKE,  /* data, version, fence, peer (the source), epoch, source_number */

    /* These verbs maintain the shards (shard_admin.c, catalog.c). */
    CAKE__VERB_SURVEY,       /* sets, peer, least_bytes (a move to start) -> data (report, weights, maps) */
    CAKE__VERB_RECONCILE,    /* data (maps) -> has_opened_buckets */
    CAKE__VERB_RETIRE,       /* An empty shard stops accepting buckets. */
    CAKE__VERB_GET_PLAN,     /* known_hash -> is_unchanged, or data (plan, reports, maps) */
    CAKE__VERB_PUT_PLAN,     /* data (the plan as a string, then the reports) -> is_stored */
    CAKE__VERB_PAUSE,        /* is_paused */
    CAKE__VERB_GET_CATALOG,  /* base_version -> data */
    CAKE__VERB_PUT_CATALOG,  /* data, version, base_version */
    CAKE__VERB_CACHE_SCRIPT, /* data (the text) */

    /* These verbs serve a recovery (shard_admin.c). A leader without CAKE__FEATURE_OWNERS returns an empty result. */
    CAKE__VERB_SETTLE,            /* unsettled_ms, data (the plan as a string, then the maps) -> is_stored */
    CAKE__VERB_LIST_TRANSACTIONS, /* -> data (for each prepared one: u16 decider, u8 database, a key as a string) */

    /* These verbs need CAKE__FEATURE_CROSS_SHARD (leader/transfer.h). Their `item` is the name of a key in `db`. They
     * are refused as full if the transfer has to start again. */
    CAKE__VERB_READ_PIECE, /* checksum, offset -> data, offset (of the next piece), is_last_piece */
    /* id, offset, data. With CAKE__ZERO_VETOES, an existing key refuses the first piece as changed. After a veto, the
     * data of the verdict is an error reply. */
    CAKE__VERB_STORE_PIECE,
    CAKE__VERB_END_TRANSFER, /* id, key_hash */

    /* This verb also needs CAKE__FEATURE_CROSS_SHARD (leader/swapping.c). */
    CAKE__VERB_REPEAT_SWAPS, /* data (the newest maps) */
    CAKE__VERBS
} cake__shard_verb_t;

/* TAKE stores its u16 peer and its u64 source_number in this record, from which the nodes learn of the move. */
#define CAKE__ARRIVAL_RECORD "shard/arrival"
#define CAKE__ARRIVAL_BYTES  (sizeof(uint16_t) + sizeof(uint64_t))

typedef enum cake__envelope_flag {
    CAKE__LOCKS_ALL = 1 << 0,    /* The prepared transaction locks the whole shard. */
    CAKE__ZERO_VETOES = 1 << 1,  /* The reply 0 aborts the transaction, as an error does. */
    CAKE__ERROR_VETOES = 1 << 2, /* An error of the first command within MULTI aborts the transaction. */
    CAKE__KEEPS_LOSSES = 1 << 3, /* RECONCILE opens no lost buckets. Version 0.4.0 ignores this flag. */
    CAKE__ONLY_ADDS = 1 << 4,    /* PUT_CATALOG adds the missing records, and changes no others. */

    /* A leader without CAKE__FEATURE_PIPELINES ignores the remaining flags. */
    CAKE__SHORT_REPLY = 1 << 5, /* The item is refused as full if its reply exceeds CAKE__SHORT_REPLY_MAX. */
    CAKE__BUNDLE = 1 << 6,      /* The transaction is refused as full if it needs a worker or a command is rejected. */
    CAKE__PULLS_AHEAD = 1 << 7, /* PULL continues after the previous piece, which the target has not staged yet. */

    /* Version 0.5.0 ignores the next two flags. */
    CAKE__FOLLOWS_WRITES = 1 << 12, /* An item of a node waits for the prepared writes, as a listing does. */
    CAKE__GRANTS_LOCKS = 1 << 13,   /* The sender obeys the member needs_locks of a host's report. */

    CAKE__HAS_LEAST_TIME = 1 << 14, /* The encoding includes least_ms. The flag needs CAKE__FEATURE_CLUSTER_TIME. */

    /* Version 0.5.0 may set bit 11, which has no meaning anymore.
     * A leader without CAKE__FEATURE_CROSS_SHARD ignores the next four flags, and rejects the last two. */
    CAKE__KNOWS_HOSTS = 1 << 8, /* The sender understands notes, and can run a unit that uses several shards. */
    CAKE__HOSTS = 1 << 9,       /* The shard is the host of the unit, and `data` has a transcript (transcript.h). */
    CAKE__RESERVES = 1 << 10,   /* The route pins the keys of the unit (leader/claims.h). */
    CAKE__IS_STAGED = 1 << 15,  /* The target has received the value with `checksum` in pieces. */
    CAKE__IS_TIMED = 1 << 16,   /* The encoding includes begun_ms and clock_ms. */
    CAKE__SWAPS = 1 << 17,      /* The vote covers a SWAPDB, and the encoding includes new_version and new_owners. */

    CAKE__AWAITS_WAKEUP = 1 << 18, /* The sender does not poll a queue. The flag needs CAKE__FEATURE_WAKEUPS. */
    /* A dialog (dialog.h) replaces the transcript of DECIDE, or the calls of PREPARE. The flag needs
     * CAKE__FEATURE_EXCLUSIVE_RUNS. */
    CAKE__IS_EXCLUSIVE = 1 << 19,
} cake__envelope_flag_t;

#define CAKE__SHORT_REPLY_MAX  (256u << 10)
#define CAKE__BUNDLE_REPLY_MAX (2u << 20) /* This limit applies instead to a bundle. */

/* The halves of RENAME, MOVE and COPY have one of these values as their event_alias. It replaces the keyspace events of
 * DEL and RESTORE. */
typedef enum cake__event_alias {
    CAKE__AS_RENAME_FROM = 1,
    CAKE__AS_RENAME_TO,
    CAKE__AS_MOVE_FROM,
    CAKE__AS_MOVE_TO,
    CAKE__AS_COPY_TO,
} cake__event_alias_t;

typedef struct cake__envelope {
    cake__shard_verb_t verb;
    unsigned flags;
    unsigned db;
    uint16_t peer;
    union {
        uint64_t id;           /* Each attempt of a transaction or a move has a random ID. */
        uint64_t known_hash;   /* The sender has a reply to GET_PLAN with this hash. */
        uint64_t unsettled_ms; /* SETTLE ends the unsettled state that began at this Unix time. */
    };
    union {
        uint64_t fence;
        uint64_t known_version; /* The shard had reported this version before the read began, unless it is 0. */
    };
    union {
        uint64_t version;
        uint64_t checksum;  /* A transferred value has this checksum. */
        uint64_t budget_ms; /* After this time, a script leaves its exclusive run for further rounds. 0 is no limit. */
        uint64_t functions; /* The functions of the source have this digest. Version 0.4.0 sends 0. */
    };
    union {
        uint64_t operand;     /* Only the encoding uses this name. */
        uint64_t event_alias; /* The value is a cake__event_alias_t, or 0. */
        uint64_t least_bytes; /* The buckets of a move have at least this size. */
        uint64_t offset;      /* The target has staged the stream of a move up to this offset. */
        uint64_t epoch;       /* The moved buckets get this epoch. */
        uint64_t is_paused;
        uint64_t key_hash;
        uint64_t base_version; /* The receiver of a catalog has this version of it. */
    };
    union {
        uint64_t route;         /* The route of an item has this ticket. */
        uint64_t source_number; /* The source of a move has sealed the buckets in the effects with this number. */
    };
    uint64_t waited_ms;      /* The route has been waiting for this long. */
    uint64_t patience_ms;    /* After this time, a lock's outcome is queried, and a place in the queue expires. */
    uint32_t dbs;            /* `sets` has one cake__bucket_set_t for each database in this mask. */
    uint64_t begun_ms;       /* The route has begun at this Unix time. */
    uint64_t clock_ms;       /* The item runs as of this Unix time, unless it is 0. */
    uint64_t least_ms;       /* The clients of the sender may have seen this time, so the item must not run earlier. */
    uint64_t new_version;    /* The swapped databases get this version, which no shard has reached yet. */
    cake_slice_t new_owners; /* The swapped databases get these bucket maps. */
    cake_slice_t sets;
    cake_slice_t data;
    cake_slice_t item;
} cake__envelope_t;

/* After a refusal, the command that has caused it and all later ones have not run. */
typedef enum cake__shard_refusal {
    CAKE__ACCEPTED,
    CAKE__REFUSED_MOVED,  /* The shard does not own a bucket. `data` has its maps. */
    CAKE__REFUSED_LOCKED, /* Another transaction or a move holds a lock, or the shard has to finish other work first. */
    CAKE__REFUSED_CHANGED, /* A key has changed, or the move has been interrupted. */
    CAKE__REFUSED_FENCED,  /* The fence has changed, so the transaction may already have been aborted. */
    CAKE__REFUSED_VETOED,  /* The result has the reply that aborts the transaction. */
    CAKE__REFUSED_FULL,    /* The shard has no room for the keys, or the item exceeds the limit of a flag. */
    CAKE__REFUSED_FAILED,  /* The leader is out of memory, or its group is split. */
    CAKE__REFUSED_REMOTE,  /* The host needs the results of calls. `data` has its report (transcript.h). */
} cake__shard_refusal_t;

/* The notes of a verdict are encoded above its flag. */
typedef enum cake__verdict_note {
    CAKE__HAS_ROAMED = 1 << 0, /* A command has left the slot of its declared keys. The encoding includes script_id. */
    CAKE__HAS_CALLED = 1 << 1, /* The result of the host depends on the results of its transcript. */
    CAKE__IS_QUEUED = 1 << 2,  /* The refused item has a claim, and must not wait with locks on other shards. */
    CAKE__HAS_MESSAGES = 1 << 3, /* The commit of the prepared item will publish messages or keyspace events. */

    /* Only an envelope with CAKE__HAS_LEAST_TIME gets the next three notes, except from version 0.5.0. */
    CAKE__IS_UNTIMELY = 1 << 4,    /* The item is refused as locked if its time is ahead, and otherwise as changed. */
    CAKE__HAS_TIME = 1 << 5,       /* The encoding includes time_ms. */
    CAKE__HAS_NEWER_KEYS = 1 << 6, /* The item has used a key that has changed after clock_ms. */

    /* An envelope with CAKE__AWAITS_WAKEUP gets this note instead of CAKE__IS_QUEUED if the lock may last long. */
    CAKE__IS_OVERDUE = 1 << 7,
} cake__verdict_note_t;

typedef struct cake__shard_verdict {
    cake__shard_refusal_t refusal;
    union {
        bool flag;       /* Only the encoding and traces use this name. */
        bool held_locks; /* The transaction still held its locks. */
        bool has_committed;
        bool is_last_piece;      /* The piece reaches the end of the copy. */
        bool has_opened_buckets; /* The shard now serves lost buckets without their keys. */
        bool is_unchanged;       /* The sender already has the data, or no key has changed since known_version. */
        bool checks_offsets;     /* The target stages a piece only directly after the previous one. */
        bool is_stored;
    };
    unsigned notes;
    uint32_t sharded_dbs; /* The shard treats these databases as sharded. */
    uint64_t number;      /* The envelope has seen the effects up to this number. */
    uint64_t version;     /* The dataset has this version afterward. */
    uint64_t fence;
    union {
        uint64_t operand;    /* Only the encoding uses this name. */
        uint64_t epoch;      /* The sealed buckets will get this epoch. */
        uint64_t table_seed; /* After a listing, this is the seed of the key table. */
        uint64_t key_hash;   /* A key with this hash is locked. */
        uint64_t checksum;   /* A value with this checksum is too large for a dump, so PREPARE is refused as full. */
        uint64_t offset;     /* The piece starts at this offset of the stream. Version 0.4.0 always reports 0. */
    };
    uint64_t time_ms;   /* The shard has reached this time. */
    uint64_t script_id; /* This script has roamed, unless the ID is 0. A host lists its u16 buckets in `data`. */
    cake_slice_t data;
    cake_slice_t result;
} cake__shard_verdict_t;

static inline uint64_t cake__key_hash(unsigned db, cake_slice_t key)
{
    return cake__hash_bytes(key.data, key.len) + db;
}

/* This ID stands for a command whose arguments already show that it roams, and which no node has to remember. */
#define CAKE__ALWAYS_ROAMS UINT64_MAX

/* Returns the ID of a script, from the first argument of EVAL, EVALSHA or FCALL. The ID is never 0, and its lowest bit
 * is clear, because routing/roaming.c keeps a flag there. */
static inline uint64_t cake__script_id(cake_slice_t name)
{
    return (cake__hash_bytes(name.data, name.len) | 2) & ~UINT64_C(1);
}

/* Returns the set of a database, or NULL. */
const cake__bucket_set_t *cake__envelope_set(const cake__envelope_t *envelope, unsigned db);
/* The item and the result come last, so the caller may append further bytes of them. */
void cake__envelope_encode(const cake__envelope_t *envelope, cake__buf_t *out);
void cake__shard_verdict_encode(const cake__shard_verdict_t *verdict, cake__buf_t *out);
/* The decoding functions return false if the bytes are malformed, and their results point into those bytes. */
bool cake__envelope_decode(cake_slice_t bytes, cake__envelope_t *out);
bool cake__shard_verdict_decode(cake_slice_t bytes, cake__shard_verdict_t *out);

static inline bool cake__is_envelope(cake_slice_t item)
{
    return item.len > 0 && *(const uint8_t *)item.data == CAKE__ITEM_ENVELOPE;
}

/* A node that does not know that a database is sharded sends bare items. If the home group has to refuse such an item,
 * the result has an error reply for older versions, and these bytes as `resume`. */
#define CAKE__NEEDS_ROUTE "route"

static inline bool cake__needs_route(const cake__item_result_t *result)
{
    return result->wait_ms == 0 && cake__slice_equal(result->resume, cake__slice_str(CAKE__NEEDS_ROUTE));
}

#endif
