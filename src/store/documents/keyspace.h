/* keyspace.h: the documents of one name: their set, and what is known of each peer's copy. */
#ifndef CAKE_STORE_KEYSPACE_H
#define CAKE_STORE_KEYSPACE_H

#include "store/catching_up/want.h"
#include "store/common/replica_set.h"
#include "store/documents/purge.h"
#include "store/store.h"

#define CAKE__KEYSPACES_MAX  1000000u
#define CAKE__DIGEST_BUCKETS 256u

/* What a peer has acknowledged of a keyspace in its present run, and which of our writes it has missed. */
typedef struct cake__acked {
    uint16_t node_id;
    cake__context_t context;
    uint64_t told_table, told_serial; /* hash of the table of retired actors sent last, and in which pulse; 0: none */
    /* The last writes of ours that it has to get by a session: of the set's actor, and of the actor before that. */
    cake_dot_t missed[2];
    uint64_t missed_ns;     /* when the first such write was made; 0: it lacks none */
    uint64_t settled_round; /* in which it has told enough (settled.h) */
    /* This is the first context that the peer reported in the round `awaited_round` and that covers the round. The
     * round waits until this node has all writes in it. */
    cake__context_t awaited;
    uint64_t awaited_round;
} cake__acked_t;

/* Invariants: digest_part is what this keyspace adds to store->documents->digest; changed_version <=
 * store->documents->version; `change` is set exactly while a batch with this keyspace is under way in the lane. */
struct cake__held {
    cake_store_t *store;
    char *name;
    uint64_t name_hash;
    cake_orswot_t *set;
    cake__commit_lane_t *lane;
    cake__set_change_t *change;
    cake__list_t *blocked; /* While the keyspace is locked (frontend.h), new tasks wait in this list. */
    uint64_t digest_part, changed_version;
    cake__list_t changed_link;           /* in store->documents->changed, the least recently changed first */
    cake__list_t tombstone_link;         /* in store->purges->with_tombstones while it has any */
    cake__list_t crowded_link;           /* in store->purges->crowded while its context lists many actors */
    uint64_t crowded_until_ns;           /* when purge.c looks at it again */
    uint64_t actor;                      /* of the set, in this run */
    uint64_t stored_table;               /* hash of the table of retired actors in the storage; 0: none */
    cake__retired_t *loaded_table;       /* that table, while the store is loaded */
    cake__list_t writes;                 /* of this node: sent, and waiting for their level */
    cake__list_t watches;                /* those from a position (watch_from.c) */
    uint64_t losses;                     /* of this run: after each of them a delete may be known here no more */
    bool has_deadlines;                  /* documents end, or did, without a write (expiry.h, clearing.h); stored */
    cake_hlc_t cleared_below;            /* atomic; as cake__orswot_cleared_below after the last commit */
    cake__held_t *next_cleared;          /* in a list of store->clearings, once cleared_below is set */
    cake__list_t clearing_link;          /* in store->clearings->burying */
    bool has_wipes;                      /* or had some (wipe.h) */
    bool has_sums, writes_sums;          /* shares of elements (wipe.h): ever, which is stored; in this batch */
    uint64_t sweeps_begun, sweeps_ended; /* of them; in this order */
    uint64_t sweeps_first;               /* no pull begins until so many have ended: a repair was in their way */
    struct cake__settled *settled;       /* NULL: nothing waits for that */
    cake__list_t key_reads;              /* These reads fetch the keys of expired documents for watches. */
    cake__acked_t *acked;
    uint32_t acked_count;
    cake__want_t *wants;           /* one for each peer that has what this node lacks */
    uint32_t serving_count;        /* sessions with this node as sender */
    struct cake__store_pull *pull; /* the session with this node as receiver, or NULL */
    cake__purging_t purging;
    const cake__replica_set_t *replica_set;
    struct cake__store_shard *shard; /* This is set if the keyspace is a shard of the plan (sharding/shards.h). */
    cake__held_t *first_shard;       /* If `shard` is set, this is the copy of shard 0 of the same keyspace. */
    uint64_t tombstone_sum;          /* cake__purges_are_full adds up the shards of a keyspace in its first shard. */
    /* A shard, or a keyspace that a sharded keyspace hides, is no part of the digest, the pulses and the lists. Its
     * changed_version is UINT64_MAX, so that equal digests prove nothing about it. */
    bool is_unlisted;
    bool is_erasing;        /* The set has been discarded, and the rows are being erased (sharding/erase.h). */
    bool is_deleted;        /* The rows belong to a deleted sharded keyspace, and must be erased (sharding/erase.h). */
    bool is_listed_cleared; /* The keyspace is in a list of store->clearings. */
};

/* Of a store: all its keyspaces. */
typedef struct cake__documents {
    cake__map_t keyspaces; /* name -> cake__held_t */
    uint64_t version;      /* counts commits that changed a context */
    uint64_t digest;       /* over all keyspaces' contexts; equal digests: nothing to do */
    uint64_t untold;       /* counts commits in which a repair removed documents: watches are not told them */
    /* This number increases whenever a shard may have another context or role, or needs new reports of its members.
     * While the number stays the same, periodic work does not visit the shards. */
    uint64_t shard_changes;
    cake__list_t changed;
    uint64_t seed; /* of the sets' indices; secret, since clients choose the keys (orswot.h) */
} cake__documents_t;

/* CAKE_EINVAL (name), CAKE_ENOTFOUND (may_create false), CAKE_ETOOBIG, CAKE_ENOMEM */
int cake__keyspace_find(cake_store_t *store, cake_slice_t name, bool may_create, cake__held_t **out);

static inline void cake__keyspace_note_shard_change(const cake__held_t *keyspace)
{
    keyspace->store->documents->shard_changes += keyspace->is_unlisted;
}

/* Returns NULL if this node does not have the keyspace. */
static inline cake__held_t *cake__keyspace_get(cake_store_t *store, cake_slice_t name)
{
    cake__held_t *keyspace;
    return cake__keyspace_find(store, name, false, &keyspace) == 0 ? keyspace : NULL;
}
/* Works like cake__keyspace_find with may_create, for data that is exchanged with a peer. Returns CAKE_ENOTJOINED for
 * the name of a sharded keyspace, and for a shard that the plan does not list. */
int cake__keyspace_for_peer(cake_store_t *store, cake_slice_t name, cake__held_t **out);
void cake__keyspace_unlist(cake__held_t *keyspace);
/* Makes a hidden keyspace an ordinary one again, after the sharded keyspace with its name has left the plan. */
void cake__keyspace_relist(cake__held_t *keyspace);
/* Returns whether a sharded keyspace has the name of this unsharded one, or has had it and is still being deleted. */
bool cake__keyspace_is_hidden(const cake__held_t *keyspace);
void cake__keyspace_free(cake__held_t *keyspace);
int cake__keyspaces_load(cake_store_t *store); /* before the loop knows the store; on any thread, but only one */
void cake__keyspace_committed(cake__held_t *keyspace); /* after a commit, which may have changed C */
void cake__keyspace_buried(cake__held_t *keyspace);    /* it has one more tombstone, or one less */
/* Append a meta as the change under way makes it: first its name, then its value. The second function appends nothing
 * if the storage has this table of retired actors already. */
void cake__keyspace_meta(cake__held_t *keyspace, cake__buf_t *out, size_t *name_len);
void cake__keyspace_retired_meta(cake__held_t *keyspace, cake__buf_t *out, size_t *name_len);
void cake__keyspace_sums_meta(cake__held_t *keyspace, cake__buf_t *out, size_t *name_len); /* if it writes_sums */
/* ---- discarding a copy (discard.c) ---- */

#define CAKE__KEYSPACE_META       "ks/"
#define CAKE__LATER_META          "later/"
#define CAKE__RETIRED_ACTORS_META "retired/"
#define CAKE__SUMS_META           "sums/"
#define CAKE__ERASING_META        "erasing/"

/* The first write sets the marker of an erasure, and the others remove the metas of the keyspace. */
typedef struct cake__keyspace_metas {
    cake_meta_write_t writes[5];
    char names[5][sizeof CAKE__ERASING_META + CAKE_KEYSPACE_NAME_MAX];
} cake__keyspace_metas_t;

void cake__keyspace_erasing_metas(const cake__held_t *keyspace, cake__keyspace_metas_t *out);

/* Returns whether no task, session or write refers to the records of the keyspace. */
bool cake__keyspace_is_idle(const cake__held_t *keyspace);

/* Replaces the set of an idle keyspace with an empty one, and sets is_erasing. Returns 0 or CAKE_ENOMEM. */
int cake__keyspace_discard(cake__held_t *keyspace);
int cake__keyspace_make_set(cake__held_t *keyspace, uint64_t actor, bool is_joined, cake_orswot_t **out);

/* ---- what peers have ---- */

void cake__keyspace_forget_all_acked(cake__held_t *keyspace);
cake__acked_t *cake__keyspace_acked(cake__held_t *keyspace, uint16_t node_id, bool may_create);
bool cake__acked_lacks_missed(const cake__acked_t *acked);
void cake__keyspace_forget_acked(cake__held_t *keyspace, uint16_t node_id);
int cake__key_id(cake_slice_t key, cake_id_t *out); /* any thread; CAKE_EINVAL: length, CAKE_EINTERNAL */

/* The same for many keys, in less than half the time. Zeroes: it has had none yet. */
typedef struct cake__key_hasher {
    void *context;
} cake__key_hasher_t;

int cake__key_hasher_id(cake__key_hasher_t *hasher, cake_slice_t key, cake_id_t *out);
void cake__key_hasher_free(cake__key_hasher_t *hasher);
/* Finds the id of a row from a scan. A storage backend may leave row->id zero there. */
int cake__scanned_row_id(const cake_row_t *row, cake_id_t *out);
/* Works like cake__key_hasher_id, but takes the id from the key's row if that is cheaper than hashing the key. */
int cake__stored_key_id(const cake_store_t *store, cake__key_hasher_t *hasher, cake_slice_t keyspace, cake_slice_t key,
                        cake_id_t *out);

static inline const cake__context_t *cake__keyspace_context(const cake__held_t *keyspace)
{
    return &cake__orswot_summary(keyspace->set)->context;
}

#endif
