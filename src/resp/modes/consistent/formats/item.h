/* item.h: what a node sends to the leader of the consistent databases, and what it gets back.
 *
 * The members are encoded in the order of their declaration. Numbers are varints, and strings have a varint length. The
 * decoding functions return false if the bytes are malformed, and their results point into those bytes. */
#ifndef CAKE_RESP_MODES_CONSISTENT_FORMATS_ITEM_H
#define CAKE_RESP_MODES_CONSISTENT_FORMATS_ITEM_H

#include <datacake/redis.h>

#include "base/bytes.h"
#include "group/executor/replica_reads.h"

typedef enum cake__item_type {
    CAKE__ITEM_COMMANDS,    /* The body is a pipeline in RESP. The leader runs at least its first command. */
    CAKE__ITEM_TRANSACTION, /* The body is the commands between MULTI and EXEC. */
    CAKE__ITEM_SETTINGS, /* The body is pairs of a cake__shared_setting_t and its new value. The reply is a status. */
    CAKE__ITEM_SUBSCRIPTIONS, /* subscribers.c describes the body. */
    CAKE__ITEM_MAINTENANCE,   /* The leader deletes expired keys, and evicts keys. */
    CAKE__ITEM_REQUEST,       /* request.h describes the body and the reply. */
    CAKE__ITEM_FENCE,         /* fence.c describes the body and the reply. Version 0.3.0 returns an empty result. */
    CAKE__ITEM_ENVELOPE,      /* The rest of the item has the format of envelope.h. */
    CAKE__ITEM_USAGE,         /* usage_report.c describes the body. The item requires CAKE__FEATURE_PIPELINES. */
    CAKE__ITEM_CALLS,         /* transcript.h describes the body. The item requires CAKE__FEATURE_CROSS_SHARD. */
} cake__item_type_t;

typedef enum cake__item_attempt {
    CAKE__ATTEMPT_FIRST,
    CAKE__ATTEMPT_RESUMED, /* The command has blocked before. */
    CAKE__ATTEMPT_FINAL,   /* The timeout of the blocked command has passed. */
} cake__item_attempt_t;

typedef struct cake__item {
    cake__item_type_t type;
    cake__item_attempt_t attempt;
    unsigned db;
    unsigned protocol;     /* The replies use this version of RESP. */
    bool keeps_idle_times; /* The client has sent CLIENT NO-TOUCH ON. */
    bool is_tracked;       /* The client caches the keys that it reads. */
    bool is_monitored;     /* The client's node has a monitor. */
    bool has_one_db; /* See cake__caller_t. The flag is encoded as bit 1 of is_monitored. Version 0.3.0 rejects it. */
    /* MULTI, its commands and EXEC count as one command of the pipeline, and get the reply of EXEC. The flag is encoded
     * as bit 2 of is_monitored, and requires CAKE__FEATURE_PIPELINES. */
    bool has_transactions;
    /* Unless it is 0, this number marks the effects, because the client ignores its own changes. With
     * CAKE__CONVERSION_BIT, the other bits are the fence that the item presents. */
    uint64_t author;
    /* The client's node has this busy-reply-threshold. The leader raises its own time limit to that value. */
    uint64_t script_timeout_ms;
    uint64_t count;       /* The body has this many commands. */
    cake_slice_t user;    /* The bytes are a name of the users file, a ticket (acl/users.h), or empty for all rights. */
    cake_slice_t watches; /* The transaction runs only if none of these keys (cake__key_read_t) has changed. */
    cake_slice_t settings; /* The transaction also changes these settings (see CAKE__ITEM_SETTINGS). */
    /* A blocked command gets these bytes back from its previous attempt. In a first attempt, one byte says that clients
     * of the node already wait for the keys of the first command. Version 0.3.0 ignores that byte. */
    cake_slice_t resume;
    cake_slice_t body;

    /* The remaining members are not encoded. */
    bool suits_replica;  /* The item only reads, so the replica on the client's node may run it. */
    bool has_slot_order; /* Commands on different slots may take effect in any order. */
    bool awaits_leaders; /* An item of the node also waits for leaders that are not known yet. */
    bool has_ping;       /* A caching client has sent PING between two units, and awaits all earlier invalidations. */
    cake__staleness_t staleness;
} cake__item_t;

typedef struct cake__item_result {
    uint64_t number;   /* The item has seen the effects up to this number (group/executor/executor.h). */
    unsigned db;       /* The commands leave this database selected. */
    uint64_t wait_ms;  /* The command after the last reply blocks for this long, unless it is 0. */
    cake_slice_t uses; /* The client now watches or caches these keys (cake__key_read_t). */
    cake_slice_t resume;
    union {                 /* Version 0.3.0 sends no ranks, and ignores them. */
        cake_slice_t gaps;  /* The client's node has to run these commands of a transaction (session/multi.c). */
        cake_slice_t ranks; /* A blocking command has these ranks for its keys (blocking/rotation.h). */
    };
    cake_slice_t traces;  /* Each reply has a string here, which lists its nested commands (trace.h). */
    cake_slice_t replies; /* Each reply is a string. The remaining commands have not run. */
} cake__item_result_t;

/* A client has read this key, and now watches or caches it. */
typedef struct cake__key_read {
    bool is_watched;
    union {
        bool exists;           /* The watched key exists. */
        bool precedes_effects; /* The item that has read the cached key has effects, which have the next number. */
    };
    unsigned db;
    uint64_t version; /* The dataset had this version at the time of the read. */
    cake_slice_t key;
} cake__key_read_t;

/* The shared settings apply to the whole group. Each has the default of the leader until CONFIG SET changes it. */
typedef enum cake__shared_setting {
    CAKE__SETTING_EVENTS,
    CAKE__SETTING_MAX_MEMORY,
    CAKE__SETTING_POLICY,       /* The value is an index of cake__eviction_policies. */
    CAKE__SETTING_STREAM_BATCH, /* Approximate trimming removes this many entries at a time. 0 means no limit. */
    CAKE__SETTINGS
} cake__shared_setting_t;

/* An item identifies the setting import-clock-ms by this number. The setting is not part of the status, whose encoding
 * is fixed, and a leader of an older version ignores it. See import_clock.c. */
#define CAKE__SETTING_IMPORT_CLOCK 64u
/* In an item, this number deletes the stored value of the setting that the item gives as its value. */
#define CAKE__SETTING_UNSET 65u

/* The members are those of cake__snapshot_report_t. */
typedef struct cake__snapshot_status {
    uint64_t number;
    uint64_t stored_ms;
    uint64_t save_count;
    uint64_t last_save_ms;
    uint64_t saving_ms;
    uint64_t is_saving;
    uint64_t has_failed;
} cake__snapshot_status_t;

typedef struct cake__dataset_status {
    uint64_t settings[CAKE__SETTINGS];
    uint64_t keys[CAKE_REDIS_DBS_MAX];
    uint64_t expiring[CAKE_REDIS_DBS_MAX];
    uint64_t bytes;
    uint64_t changes; /* So many commands have had effects since the latest snapshot. */
    uint64_t scripts;
    uint64_t expired_keys; /* The four counters from here on cover only the term of the current leader. */
    uint64_t evicted_keys;
    uint64_t keyspace_hits;
    uint64_t keyspace_misses;
    uint64_t quorum; /* So many replicas have every acknowledged write. */
    /* A leader of version 0.3.0 does not send the remaining members, which are then 0. */
    uint64_t snapshot_request; /* The latest BGSAVE has stored this number (saving.h). */
    cake__snapshot_status_t snapshots;
    uint64_t stored_settings; /* Bit N is set if the group stores setting N. Version 0.4.0 does not send the mask. */
} cake__dataset_status_t;

/* Reads a varint. A number above the limit is an error of the reader, and reads as 0. */
static inline uint64_t cake__get_at_most(cake__reader_t *reader, uint64_t limit)
{
    const uint64_t number = cake__get_varint(reader);
    if (number > limit)
        reader->err = CAKE_EPARSE;
    return reader->err == 0 ? number : 0;
}

static inline cake_slice_t cake__get_rest(const cake__reader_t *reader)
{
    return cake__slice(reader->at, cake__reader_left(reader));
}

void cake__item_encode(const cake__item_t *item, cake__buf_t *out);
bool cake__item_decode(cake_slice_t bytes, cake__item_t *out);
void cake__item_result_encode(const cake__item_result_t *result, cake__buf_t *out);
bool cake__item_result_decode(cake_slice_t bytes, cake__item_result_t *out);
/* Returns the number of the effects that the item has seen or caused, unless its last command has blocked. */
uint64_t cake__item_result_own_number(const cake__item_result_t *result);
void cake__key_read_encode(const cake__key_read_t *use, cake__buf_t *out);
/* Also returns false at the end. */
bool cake__key_read_decode(cake__reader_t *reader, cake__key_read_t *out);
void cake__dataset_status_encode(const cake__dataset_status_t *status, cake__buf_t *out);
bool cake__dataset_status_decode(cake_slice_t bytes, cake__dataset_status_t *out);

#endif
