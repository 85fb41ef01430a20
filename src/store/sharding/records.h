/* records.h reads the records of a keyspace in *pages*, and loads such pages into shards. Backups and copies use it.
 *
 *     record   key string, timestamp u64, expiry time varint, value string
 *
 * A page does not depend on other pages, although the keyspace may change between them. It has all shares of a counter,
 * the document that those shares add to, and the lease of every collection that it touches. It has no tombstones of any
 * kind, and none of the records that they delete. Loading a page twice has no further effect. */
#ifndef CAKE_STORE_RECORDS_H
#define CAKE_STORE_RECORDS_H

#include "store/sharding/forward.h"

/* The load of a layout has this bit during a restore. Without the bit, the keyspace is the target of a copy, and has no
 * data of its own yet. */
#define CAKE__LOAD_RESTORES 1u
/* This bit of a load says that the shards may have writes of clients, so a copy must not erase them unchecked. */
#define CAKE__LOAD_UNCHECKED 2u
/* During a restore, these bits of a load identify the backup. They are 0 if the backup is unknown, as in 0.4.0.
 * A load has at most 53 bits, because the HTTP API sends it as a JSON number. */
#define CAKE__LOAD_BACKUP (UINT64_C(0x1fffff) << 32)

/* Returns those bits for the backup whose chunks have this stream ID, which is 0 for an unknown backup. */
static inline uint64_t cake__load_of_backup(uint64_t stream)
{
    return stream == 0 ? 0 : (cake__mix64(stream) | 1) << 32 & CAKE__LOAD_BACKUP;
}

typedef struct cake__page_record {
    cake_slice_t key, value;
    cake_hlc_t timestamp;
    uint64_t expires_ms;
} cake__page_record_t;

void cake__put_page_record(cake__buf_t *out, const cake__page_record_t *record);
/* Appends the record whose load has the effect of a change that a watch has reported. */
void cake__put_changed_record(cake__buf_t *out, const cake_change_t *change);
/* Returns false at the end, and after an error of the reader. The slices point into the reader's bytes. */
bool cake__get_page_record(cake__reader_t *reader, cake__page_record_t *out);

/* A tally counts each document, element and share once. Two keyspaces are equal if their lasting records are. */
typedef struct cake__page_tally {
    uint64_t records;
    uint64_t lasting;  /* This many records do not expire before lasting_ms. */
    uint64_t digest;   /* This is the sum of the hashes of those records. */
    cake_hlc_t newest; /* Only a copy on a node of version 0.4.0 uses this timestamp of the latest write. */
} cake__page_tally_t;

/* A pager reads one keyspace or shard. Each page replaces `records`, and adds to the tally. */
typedef struct cake__pager {
    uint64_t lasting_ms;
    cake__buf_t records;
    cake__page_tally_t tally;
    bool is_at_end;
    size_t after_len;
    uint8_t after[CAKE_KEY_MAX];
} cake__pager_t;

/* Reads the next page of the local copy, inside the work of cake__store_read. */
int cake__page_read(cake_store_t *store, cake_slice_t keyspace, cake__pager_t *pager);

/* ---- Requests of the kind CAKE__FORWARD_EXPORT (records_serve.c) ----------------------------------------------------
 *
 *     request   verb u8, load varint, and then the records to load, or: age varint, lasting_ms varint, after string
 *     reply     result (route.h), and for a page: is_at_end u8, after string, tally, records
 *
 * A voter accepts a request only if its layout has that load. It reads only when it has every write that a quorum had
 * acknowledged `age` milliseconds before the timeout of the request, which does not change when the request is
 * repeated. */
typedef enum cake__page_verb {
    CAKE__PAGE_CHECK, /* The voter reads nothing. */
    CAKE__PAGE_TALLY, /* The reply omits the records. */
    CAKE__PAGE_READ,
    CAKE__PAGE_LOAD,
} cake__page_verb_t;

void cake__put_page_request(cake__buf_t *out, const cake__pager_t *pager, uint64_t age_ms);
/* Advances the pager by the rest of a reply. Returns 0, CAKE_EPARSE or CAKE_ENOMEM. */
int cake__get_page_reply(cake__reader_t *reader, cake__pager_t *pager);
void cake__serve_page(cake__forwarded_t *request, void *arg);

#endif
