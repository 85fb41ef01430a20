/* settle: by which replicas this node counts (docs/internals/quorums.md). What it knows of them changes at any time;
 * what it counts by, its base, follows once it has caught up with enough of them. In between it is behind: it
 * acknowledges nothing at the quorum levels, and its answers count for no other node's.
 *
 *   registry   the length of each id, as known now (registry.c)
 *   base       the lengths by which this node counted last. Invariant: this node has all that was acknowledged at a
 *              quorum of any set of replicas that was counted before them
 *
 * All this is there twice: for all replicas, and for those in this data centre alone (scopes).
 *
 * Meta "base": version u8, data centre string, then by id: node id u16, length u32 in each base, 0: not in it. This
 * node's own is among them.
 *
 * Meta "loss": loss_ms u64. */
#ifndef CAKE_STORE_SETTLE_H
#define CAKE_STORE_SETTLE_H

#include <datacake/store.h>

#include "node/level.h"
#include "store/store.h"

typedef struct cake__peer cake__peer_t;

typedef enum cake__scope {
    CAKE__EVERYWHERE, /* all replicas: quorum */
    CAKE__HERE,       /* those in this node's data centre: local_quorum. each_quorum needs both */
    CAKE__SCOPES
} cake__scope_t;

typedef struct cake__peer_settling {
    uint32_t base[CAKE__SCOPES]; /* its length in the base; 0: it is not in it */
    uint32_t stored;             /* its length as it is on disk */
    uint32_t replaced;           /* This is the greatest known length of its earlier disks, or 0. */
    bool has_listed_disks;       /* It has listed the replaced disks since both nodes know this registry. */
    bool is_met;                 /* registries were exchanged since it was last away, or knew others */
    uint32_t doubts;             /* how often it said that it knows others: what it said before may still arrive */
    bool is_asked;               /* for its keyspaces, since both know this registry */
    bool is_listed;              /* it has answered: what this node lacked is here or wanted */
    bool is_caught_up;           /* and all of it is here */
    /* Bits by scope: where it counted by this registry when it was asked; and where also what it had then is here. */
    uint8_t was_settled, is_followed;
    bool is_left;             /* this node could not join by it, and tries others first (join.c) */
    uint64_t heard_before_ms; /* Unix: the last sign of life before this run; 0: there is none */
} cake__peer_settling_t;

#define CAKE__SETTLE_AWAY (1u << 31) /* above all lengths */

typedef struct cake__settling {
    uint32_t registry, own_length; /* hash of the replicas, this node included; length of its own id (registry.c) */
    cake_deferred_t recount;       /* a replica was forgotten */
    /* own_base with CAKE__SETTLE_AWAY: this node was away for long, and has not settled since. */
    uint32_t own_base[CAKE__SCOPES], own_stored;
    uint32_t own_replaced;             /* Peers have listed this length for an earlier disk of this node. */
    uint32_t stored_registry;          /* hash of the registry that is on disk */
    uint32_t storing;                  /* entries that are being written */
    uint64_t base_number, base_stored; /* how often the base has changed; up to which change it is on disk */
    bool has_base;                     /* not so in a node that is new or restored, or was alone from its start */
    bool gets_base;                    /* it will once all that the replica has is here by which it joins */
    bool is_base_doubted;              /* The base is the registry of a node of version 0.1.0, which does not settle. */
    bool is_settled[CAKE__SCOPES];     /* the base is the registry, and that is on disk */
    bool is_claimed;                   /* this node's own length was taken by this disk */
    bool is_forgotten;                 /* it was, and the disk has been forgotten since */
    uint64_t loss_ms;  /* This node has settled without most earlier disks at this Unix time, unless it is 0. */
    uint64_t began_ns; /* this run */
    bool was_off[CAKE__SCOPES]; /* for long, before this run, and has noted that it was away */

    struct cake__contacts *contacts; /* where the replicas were last seen (contacts.h) */
} cake__settling_t;

/* What a node says of itself by the form in which it tells the hash of its registry. Version 0.1.0, which compares that
 * with its own, takes only one that is settled for one that knows the same replicas. */
cake__standing_t cake__settle_standing(const cake_store_t *store, uint32_t told);
/* The hash that this node tells with each message. A node outside the cluster says that by flags. A joining node also
 * reports that it is behind, once it has stored a length of its own. */
uint32_t cake__settle_told(const cake_store_t *store);

/* The registry has changed, or is on disk now. */
void cake__settle_changed(cake_store_t *store);
/* Goes on with catching up. True: this node counts, if perhaps not in its data centre yet. */
bool cake__settle_try(cake_store_t *store);
/* This node, which has no base, begins to pull all that the replica has. Once that is here, it has its base, too, if
 * that one is settled now. */
void cake__settle_join_by(cake_store_t *store, const cake__peer_t *by);
/* The peer has said whether it is settled. */
void cake__settle_hailed(cake__peer_t *peer);
/* If this node was apart from half of the replicas for so long that others may have dropped tombstones which it lacks,
 * it stands for nothing until it has caught up. Called every so often, so that others that were apart, too, do not go
 * by what it says before it hears of them; and with each sign of life of a peer, before that is noted. wall_ms: the
 * time of day, here or as another node has told it before either counts the other. */
void cake__settle_look(cake_store_t *store, uint64_t wall_ms);
void cake__settle_heard(const cake__peer_t *peer);
/* The peer is there, but as it said last it does not count by the same replicas. */
bool cake__settle_differs(const cake__peer_t *peer);
/* Asks those again. What they said last may be out of date: messages overtake each other. */
void cake__settle_ask(cake_store_t *store);
/* This node has nobody to catch up with: it counts by what it knows. */
void cake__settle_found(cake_store_t *store);
int cake__settle_load(cake_store_t *store); /* after the registry */
/* The base as a meta. Until it is on disk (base_stored), each entry of the registry takes it along in its batch. So no
 * disk has a registry, or a sign of life, and lacks by what the node counted before, or that it was away. */
typedef struct cake__base_meta {
    uint64_t number;
    cake_meta_write_t write;
    cake__buf_t value;
} cake__base_meta_t;

int cake__base_meta(const cake_store_t *store, cake__base_meta_t *out); /* CAKE_ENOMEM */
void cake__base_written(cake_store_t *store, cake__base_meta_t *base,
                        int err); /* frees it; also one that is all zero */
/* This node is alone (join.c), or it was forgotten or away for long since it counted last, and has not even caught up
 * with its data centre: it may have what was deleted meanwhile. */
bool cake__settle_is_outside(const cake_store_t *store);

#endif
