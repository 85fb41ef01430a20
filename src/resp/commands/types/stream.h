/* stream.h: how streams and their consumer groups are stored. Only consistent databases have streams.
 *
 *      stream.c           the commands                  stream_records.c   reading and writing records
 *      stream_ids.c       IDs in arguments and names    stream_dump.c      DUMP and RESTORE
 *      stream_replies.c   parts of replies              stream_removal.c   deleting entries
 *
 * A stream is one collection of a dataset, so replication, snapshots, rollback and COPY need no code for streams. The
 * members of the collection are *records*, sorted by name:
 *
 *      name                                     value
 *      HEADER                                   last ID, greatest deleted ID, removed entries, last number
 *      GROUP | group name                       group number, last delivered ID, entries read
 *      CONSUMER, group number | consumer name   consumer number, seen time, active time
 *      CONSUMER_NAME, consumer number           consumer name
 *      PENDING, group number | ID               consumer number, delivery time, delivery count
 *      OWNED, consumer number | ID              nothing
 *      ID                                       the fields and values of the entry
 *
 * The header keeps an empty stream alive. The records with a common prefix form a *table*. The size of a table, or of a
 * range in it, is the difference of two ranks, so no record stores a count that each change would have to log.
 *
 * All functions leave failures in the transaction, and find nothing after a failure. Slices point into the dataset, and
 * are valid until the command ends. */
#ifndef CAKE_RESP_COMMANDS_TYPES_STREAM_H
#define CAKE_RESP_COMMANDS_TYPES_STREAM_H

#include "resp/commands/args.h"
#include "types/engine/direct.h"

typedef struct cake__stream_id {
    uint64_t ms;
    uint64_t seq;
} cake__stream_id_t;

/* A range includes both ends, and is empty if `first` is greater than `last`. */
typedef struct cake__stream_range {
    cake__stream_id_t first;
    cake__stream_id_t last;
} cake__stream_range_t;

#define CAKE__STREAM_ID_MIN  ((cake__stream_id_t){0, 0})
#define CAKE__STREAM_ID_MAX  ((cake__stream_id_t){UINT64_MAX, UINT64_MAX})
#define CAKE__STREAM_ALL     ((cake__stream_range_t){{0, 0}, {UINT64_MAX, UINT64_MAX}})
#define CAKE__STREAM_UNKNOWN UINT64_MAX /* Replies show this count or time as -1 or null. */

/* A command sees a stream through this struct. If the stream does not exist, its numbers and IDs are 0. */
typedef struct cake__stream {
    cake__resp_call_t *call;
    cake_slice_t key;
    bool exists;
    uint64_t length;
    cake__stream_id_t first_id;       /* The oldest entry has this ID, which is 0-0 if the stream is empty. */
    cake__stream_id_t top_id;         /* The newest entry has this ID, which is 0-0 if the stream is empty. */
    cake__stream_id_t last_id;        /* A new entry needs a greater ID than this one. */
    cake__stream_id_t max_deleted_id; /* XDEL has deleted no greater ID. Trimming does not count. */
    uint64_t removed;                 /* So many entries were added to the stream and are gone. */
    uint64_t last_number;             /* Groups and consumers are numbered from 1. A number is never reused. */
} cake__stream_t;

typedef struct cake__stream_group {
    cake_slice_t name;
    uint64_t number;
    cake__stream_id_t delivered_id; /* XREADGROUP delivers the entries after this ID. */
    uint64_t entries_read;          /* So many entries were added up to delivered_id, or CAKE__STREAM_UNKNOWN. */
} cake__stream_group_t;

typedef struct cake__stream_consumer {
    cake_slice_t name;
    uint64_t group_number;
    uint64_t number;
    uint64_t seen_ms;   /* The consumer has last tried to read or claim at this time. */
    uint64_t active_ms; /* The consumer has last received a pending entry at this time, or CAKE__STREAM_UNKNOWN. */
} cake__stream_consumer_t;

/* A pending entry was delivered and is not yet acknowledged. The entry itself may have been deleted since. */
typedef struct cake__stream_pending {
    cake__stream_id_t id;
    uint64_t consumer_number;
    uint64_t delivered_ms;
    uint64_t deliveries;
} cake__stream_pending_t;

/* The log and the snapshots store these values. */
typedef enum cake__stream_table {
    CAKE__STREAM_HEADER = 0x00,
    CAKE__STREAM_GROUPS = 0x10,
    CAKE__STREAM_CONSUMERS = 0x20,
    CAKE__STREAM_CONSUMER_NAMES = 0x30,
    CAKE__STREAM_PENDING = 0x40,
    CAKE__STREAM_OWNED = 0x50,
    CAKE__STREAM_ENTRIES = CAKE__STREAM_ENTRY_TAG,
} cake__stream_table_t;

/* A scan visits a range of records. Between two steps, the caller may change the current record and any record
 * outside the range. A descending scan allows no changes. */
typedef struct cake__stream_scan {
    const cake__stream_t *stream;
    size_t left; /* So many records are still to come. The caller may reduce this number. */
    size_t prefix_len;
    cake__order_walk_t walk;
    uint64_t changes; /* `walk` is valid while the transaction has this many changes. */
    cake__scored_t upcoming;
    cake_slice_t suffix; /* The name of the current record ends with these bytes, after the table's prefix. */
    cake_slice_t value;
} cake__stream_scan_t;

static inline bool cake__stream_id_less(cake__stream_id_t a, cake__stream_id_t b)
{
    return a.ms != b.ms ? a.ms < b.ms : a.seq < b.seq;
}

static inline bool cake__stream_id_equal(cake__stream_id_t a, cake__stream_id_t b)
{
    return a.ms == b.ms && a.seq == b.seq;
}

static inline uint64_t cake__stream_entries_added(const cake__stream_t *stream)
{
    return stream->removed + stream->length;
}

/* Deliveries and consumers use the wall clock, even while an import holds the clock by which keys expire. */
static inline uint64_t cake__stream_now_ms(const cake__resp_call_t *call)
{
    return call->txn->now_ms + call->txn->clock_lag_ms;
}

/* The clock of a new leader may lag behind the times that an earlier leader has stored. */
static inline int64_t cake__stream_ms_since(const cake__stream_t *stream, uint64_t then_ms)
{
    const uint64_t now_ms = cake__stream_now_ms(stream->call);
    return now_ms > then_ms ? (int64_t)(now_ms - then_ms) : 0;
}

/* ---- IDs (stream_ids.c). A function that accepts a call replies with an error before it returns false. ----------- */

#define CAKE__STREAM_NAME_MAX 32u

/* The struct holds the name of a record, except for the name of a group or a consumer at its end. */
typedef struct cake__stream_name {
    size_t len;
    uint8_t bytes[CAKE__STREAM_NAME_MAX];
} cake__stream_name_t;

cake__stream_name_t cake__stream_prefix(cake__stream_table_t table, uint64_t number);
cake__stream_name_t cake__stream_id_name(cake__stream_table_t table, uint64_t number, cake__stream_id_t id);
/* The next two functions classify the name of a record. */
bool cake__stream_is_entry_record(cake_slice_t name);
bool cake__stream_is_group_record(cake_slice_t name, cake_slice_t *group_name);
/* Decodes the part of a name that follows the prefix. */
cake__stream_id_t cake__stream_id_decode(cake_slice_t suffix);

/* The next two functions change an ID to its successor or predecessor. They return false if there is none. */
bool cake__stream_id_increment(cake__stream_id_t *id);
bool cake__stream_id_decrement(cake__stream_id_t *id);
/* Returns the range of all greater IDs. */
cake__stream_range_t cake__stream_range_after(cake__stream_id_t id);
/* Parses "ms-seq" or "ms". The second form gets default_seq. */
bool cake__stream_id_parse(cake_slice_t arg, uint64_t default_seq, cake__stream_id_t *out);
bool cake__arg_stream_id(cake__resp_call_t *call, cake_slice_t arg, cake__stream_id_t *out);
/* Checks that all arguments from this position on are IDs, so that a command fails before its first change. */
bool cake__args_are_stream_ids(cake__resp_call_t *call, size_t first);
/* The ends of a range may also be "-", "+", or "(" and an ID that is excluded. */
bool cake__arg_stream_start(cake__resp_call_t *call, cake_slice_t arg, cake__stream_id_t *out);
bool cake__arg_stream_end(cake__resp_call_t *call, cake_slice_t arg, cake__stream_id_t *out);

/* ---- Records (stream_records.c) ---------------------------------------------------------------------------------- */

/* Replies with an error and returns false if the key has another type, or if the database is not consistent. */
bool cake__stream_open(cake__resp_call_t *call, cake_slice_t key, cake__stream_t *out);
/* Writes the header. If the stream does not exist, this function creates it and sends the event "new". */
void cake__stream_save(cake__stream_t *stream);

/* The number is that of the group or the consumer, or 0 for the tables that a stream has only once. */
cake__stream_scan_t cake__stream_scan_names(const cake__stream_t *stream, cake__stream_table_t table, uint64_t number);
cake__stream_scan_t cake__stream_scan_ids(const cake__stream_t *stream, cake__stream_table_t table, uint64_t number,
                                          cake__stream_range_t range);
cake__stream_scan_t cake__stream_scan_ids_descending(const cake__stream_t *stream, cake__stream_table_t table,
                                                     uint64_t number, cake__stream_range_t range);
/* Moves to the next record. Each step uses up budget, so a long scan pauses the command. */
bool cake__stream_scan_next(cake__stream_scan_t *scan);

/* The next three functions update `length`, but not first_id and top_id. After a removal, save the header. */
void cake__stream_entry_add(cake__stream_t *stream, cake__stream_id_t id, const cake_slice_t *args, size_t count);
bool cake__stream_entry_remove(cake__stream_t *stream, cake__stream_id_t id);
void cake__stream_entries_trim(cake__stream_t *stream, size_t count); /* The oldest entries are removed. */
/* *fields is for cake__stream_reply_entry. */
bool cake__stream_entry_find(const cake__stream_t *stream, cake__stream_id_t id, cake_slice_t *fields);

cake__stream_group_t cake__stream_group_decode(cake_slice_t name, cake_slice_t value);
bool cake__stream_group_find(const cake__stream_t *stream, cake_slice_t name, cake__stream_group_t *out);
/* Gives the group its number, and writes the group and the header. */
void cake__stream_group_create(cake__stream_t *stream, cake__stream_group_t *group);
void cake__stream_group_save(const cake__stream_t *stream, const cake__stream_group_t *group);
void cake__stream_group_remove(const cake__stream_t *stream, const cake__stream_group_t *group);

cake__stream_consumer_t cake__stream_consumer_decode(const cake__stream_group_t *group, cake_slice_t name,
                                                     cake_slice_t value);
bool cake__stream_consumer_find(const cake__stream_t *stream, const cake__stream_group_t *group, cake_slice_t name,
                                cake__stream_consumer_t *out);
/* Gives a new consumer its number, and writes its name and the header. The caller must save the consumer. */
void cake__stream_consumer_register(cake__stream_t *stream, cake__stream_consumer_t *consumer);
/* Returns the consumer, seen now. A new consumer is announced by an event. The caller must save the consumer. */
cake__stream_consumer_t cake__stream_consumer_visit(cake__stream_t *stream, const cake__stream_group_t *group,
                                                    cake_slice_t name);
void cake__stream_consumer_save(const cake__stream_t *stream, const cake__stream_consumer_t *consumer);
/* Also removes the pending entries of the consumer, and returns their number. */
size_t cake__stream_consumer_remove(const cake__stream_t *stream, const cake__stream_consumer_t *consumer);
cake_slice_t cake__stream_consumer_name(const cake__stream_t *stream, uint64_t number);

cake__stream_pending_t cake__stream_pending_decode(cake__stream_id_t id, cake_slice_t value);
/* If the entry is not pending, *out gets only the ID, and its other members are 0. */
bool cake__stream_pending_find(const cake__stream_t *stream, uint64_t group_number, cake__stream_id_t id,
                               cake__stream_pending_t *out);
/* Writes a pending entry, and moves it from pending->consumer_number to this consumer. */
void cake__stream_pending_assign(const cake__stream_t *stream, const cake__stream_consumer_t *consumer,
                                 const cake__stream_pending_t *pending);
void cake__stream_pending_remove(const cake__stream_t *stream, uint64_t group_number,
                                 const cake__stream_pending_t *pending);

/* ---- Deleting entries (stream_removal.c) ------------------------------------------------------------------------- */

/* A policy says how a deletion treats the consumer groups. A group *references* an entry if it has not delivered the
 * entry yet, or has it in its pending entries list (PEL). */
typedef enum cake__stream_policy {
    CAKE__STREAM_NO_POLICY, /* The command works as with KEEPREF. */
    CAKE__STREAM_KEEPREF,   /* The ID of a deleted entry stays in the PELs. */
    CAKE__STREAM_DELREF,    /* The ID of a deleted entry is removed from all PELs. */
    CAKE__STREAM_ACKED,     /* A referenced entry is not deleted. */
} cake__stream_policy_t;

enum { CAKE__STREAM_ACKNOWLEDGES = 1 }; /* XACKDEL has this variant. */

/* Returns false if the argument names no policy, or if *policy is already set. */
bool cake__stream_policy_parse(cake_slice_t arg, cake__stream_policy_t *policy);
/* Removes at most `most` entries of a scan that begins at the oldest one, and returns their number. */
size_t cake__stream_trim_with_policy(cake__stream_t *stream, cake__stream_scan_t scan, size_t most,
                                     cake__stream_policy_t policy);
void cake__run_xdel(cake__resp_call_t *call);
void cake__run_xdelex(cake__resp_call_t *call);

/* ---- Replies and events (stream_replies.c) ----------------------------------------------------------------------- */

void cake__stream_reply_id(const cake__reply_t *reply, cake__stream_id_t id);
void cake__stream_reply_entry(cake__resp_call_t *call, cake__stream_id_t id, cake_slice_t fields);
/* Replies with an array of at most `most` entries of the scan. */
void cake__stream_reply_entries(cake__stream_scan_t scan, uint64_t most);
/* Moves the last few bytes of the reply, from offset `from` on, back to offset `to`. A command can thus write the
 * header of an array after the items. */
void cake__stream_reply_move(const cake__reply_t *reply, size_t from, size_t to);
/* Makes an array of the `count` items that start at this offset of the reply. */
void cake__stream_reply_wrap(const cake__reply_t *reply, size_t start, size_t count);
/* The next two functions reply with an error of XGROUP or XINFO, and return false. */
bool cake__stream_reply_no_group(const cake__stream_t *stream, cake_slice_t name);
bool cake__stream_reply_bad_options(cake__resp_call_t *call, const char *command);
void cake__stream_notify(const cake__stream_t *stream, const char *event);

#endif
