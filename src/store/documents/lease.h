/* lease.h: when a collection, or a counter, ends as a whole.
 *
 *   its lease   FF l KIND NAME 00 00     a document; the value says when. Of two the later one stays
 *
 * From that time on reads hide what is older than it (types/engine/parts.c). Then one node writes a wipe (wipe.h) as of
 * that time, which takes the lease, too. So the end of a collection costs what clearing it does, and a document that
 * was written afterwards stays, wherever it was.
 *
 * The wipe waits until all is here that the replicas had written by then (settled.h): one of them may have put the end
 * off. The node that wrote the lease writes it, and others only if that one does not.
 *
 * A node that was forgotten finds neither lease nor wipe when it is back: a repair removes its lease, and writes anew
 * what only it had. So it does if the end was taken away; but then other documents are left that are older than the
 * end. If there is none, this node writes the wipe again. */
#ifndef CAKE_STORE_LEASE_H
#define CAKE_STORE_LEASE_H

#include "base/map.h"
#include "store/documents/wipe.h"

#define CAKE__LEASE_KIND 'l'

/* Of a store: leases whose time has come, until a wipe has taken them. */
typedef struct cake__leases {
    cake__map_t by_id; /* keyspace and id -> each */
    cake__list_t over; /* those whose wipe is not under way, the earliest first */
    uint32_t running;  /* wipes under way */
    bool is_full;      /* and others wait for them */
    cake_timer_t timer;
} cake__leases_t;

/* This is the decoded value of a lease. All numbers are stored as 8 bytes, big-endian.
 *
 *     format 1   "datacake lease 1" | ends_ms
 *     format 2   "datacake lease 2" | ends_ms | until | floor | anchor (actor, seq) | baseline
 *                "datacake lease c" | the same members, if the lease is a copy
 *
 * The wall clock decides when a key expires, but hybrid timestamps can be ahead of the wall clock. Format 2 therefore
 * keeps the two apart: at the wall clock time `ends_ms`, all records older than `until` expire. */
typedef struct cake__lease {
    uint64_t ends_ms;      /* This is the expiry time in Unix milliseconds. */
    cake_hlc_t until;      /* If a writer leaves this 0, the store sets it above every timestamp of the write. */
    cake_hlc_t floor;      /* Older records were deleted before the lease was written. Format 1 has 0. */
    cake_dot_t anchor;     /* The writer had seen this write of an element or a share. It is zero if none is known. */
    cake_slice_t baseline; /* These are the parts of a counter's shares that the writer had seen. */
    bool is_format_2;
    bool is_copy; /* The lease of a counter only repeats the TTL of its string's document. This requires format 2. */
} cake__lease_t;

/* A delete that empties a collection leaves the lease behind with this anchor (types/engine/parts.h). Its seq is 0, so
 * version 0.3.0 reads it as no anchor. */
#define CAKE__ANCHOR_OF_EMPTIED ((cake_dot_t){.actor = UINT64_MAX})

static inline bool cake__lease_is_emptied(const cake__lease_t *lease)
{
    return lease->anchor.actor == CAKE__ANCHOR_OF_EMPTIED.actor && lease->anchor.seq == 0;
}

/* ---- any thread ---- */
/* The key of the lease of a wipe's collection. */
void cake__lease_key(const cake__wipe_key_t *wipe, cake__wipe_key_t *out);
void cake__lease_encode(const cake__lease_t *lease, cake__buf_t *out);
/* Returns false if the document is not a lease. The baseline points into the value. */
bool cake__lease_decode(cake_slice_t key, cake_slice_t value, cake__lease_t *out);
bool cake__is_lease(cake_slice_t key, cake_slice_t value);
uint64_t cake__lease_at(cake_slice_t key, cake_slice_t value); /* Unix ms; 0: it is none */
uint64_t cake__lease_of(const cake__value_t *document);
/* Returns whether the document is a lease or a collection tombstone of format 2. */
bool cake__needs_format_2(const cake__value_t *document);
/* Changes the value of a staged lease in place so that the lease covers this timestamp. Otherwise, records that are
 * written together with the lease could outlive it. Other documents stay unchanged. */
void cake__lease_cover(const cake__value_t *document, cake_hlc_t stamp);

/* ---- loop thread ---- */
/* The time of this version of a lease has come. False: there is no memory, so ask again. */
bool cake__lease_over(cake__held_t *keyspace, const cake_id_t *id, cake_hlc_t hlc, uint64_t ends_ms);
/* Whether the collection of this document is over, and took this version with it. */
bool cake__lease_hides(const cake__held_t *keyspace, cake_slice_t key, const cake_record_t *record);
/* Whether this write of another node replaces a lease that was over, and the wipe is not here. Without it, all that has
 * ended would show again: so the write waits for a session, which brings both. A lease of format 2 need not wait,
 * because its floor hides the expired records. */
bool cake__lease_overtakes_wipe(const cake__held_t *keyspace, const cake__set_change_t *change,
                                const cake_record_t *records, const cake__value_t *values, size_t count);
/* A session brings this document of a collection, or writes it anew. */
void cake__lease_note_copy(cake__held_t *keyspace, const cake__staged_t *staged);
/* Forgets the copies that a repair has made, because the set of the keyspace is being discarded. */
void cake__leases_forget_copies(const cake__held_t *keyspace);
void cake__leases_start(cake_store_t *store);
void cake__leases_free(cake_store_t *store);

#endif
