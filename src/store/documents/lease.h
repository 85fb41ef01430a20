/* lease.h: when a collection, or a counter, ends as a whole.
 *
 *   its lease   FF l KIND NAME 00 00     a document; the value says when. Of two the later one stays
 *
 * From that time on reads hide what is older than it (cake__life_of). Then one node writes a wipe (wipe.h) as of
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

#define CAKE__LEASE_KIND  'l'
#define CAKE__LEASE_BYTES 24u

/* Of a store: leases whose time has come, until a wipe has taken them. */
typedef struct cake__leases {
    cake__map_t by_id; /* keyspace and id -> each */
    cake__list_t over; /* those whose wipe is not under way, the earliest first */
    uint32_t running;  /* wipes under way */
    bool is_full;      /* and others wait for them */
    cake_timer_t timer;
} cake__leases_t;

/* ---- any thread ---- */
/* The key of the lease of a wipe's collection. */
void cake__lease_key(const cake__wipe_key_t *wipe, cake__wipe_key_t *out);
void cake__lease_put(uint64_t ends_ms, uint8_t value[CAKE__LEASE_BYTES]); /* Unix */
bool cake__is_lease(cake_slice_t key, cake_slice_t value);
uint64_t cake__lease_at(cake_slice_t key, cake_slice_t value); /* Unix ms; 0: it is none */
uint64_t cake__lease_of(const cake__value_t *document);
/* What the wipe and the lease of a collection say of it. */
typedef struct cake__life {
    cake_hlc_t below; /* what is older is gone */
    uint64_t ends_ms; /* Unix; 0: never */
    bool is_over;     /* the lease is, and no wipe has taken it yet */
    /* The records themselves, for who keeps them: a later lease may put off what is over by now. */
    cake_hlc_t wiped, leased;
    uint64_t leased_ms; /* 0: there is no lease, or the wipe is later */
} cake__life_t;

cake__life_t cake__life_of(const cake_store_t *store, const cake_doc_t *wipe, const cake_doc_t *lease); /* or NULL */

/* ---- loop thread ---- */
/* The time of this version of a lease has come. False: there is no memory, so ask again. */
bool cake__lease_over(cake__held_t *keyspace, const cake_id_t *id, cake_hlc_t hlc, uint64_t ends_ms);
/* Whether the collection of this document is over, and took this version with it. */
bool cake__lease_hides(const cake__held_t *keyspace, cake_slice_t key, const cake_record_t *record);
/* Whether this write of another node replaces a lease that was over, and the wipe is not here. Without it, all that has
 * ended would show again: so the write waits for a session, which brings both. */
bool cake__lease_overtakes_wipe(const cake__held_t *keyspace, const cake__set_change_t *change,
                                const cake_record_t *records, const cake__value_t *values, size_t count);
/* A session brings this document of a collection, or writes it anew. */
void cake__lease_note_copy(cake__held_t *keyspace, const cake__staged_t *staged);
void cake__leases_start(cake_store_t *store);
void cake__leases_free(cake_store_t *store);

#endif
