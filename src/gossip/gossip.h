/* gossip: which nodes are in the cluster, and which of them are alive. A pure core: step(state, now, event) -> actions.
 * It does no I/O and reads no clock, and takes memory only from the allocator that it is given. Its owner (node) gives
 * it the events and carries out the actions.
 *
 *      datagrams, ticks, ping results ---> cake__gossip_step ---> datagrams, pings, member events
 *                                               |
 *                                  cake__gossip_deadline: when the next tick is due
 *
 * State spreads by scuttlebutt reconciliation (van Renesse et al. 2008), liveness is judged by phi-accrual (Hayashibara
 * et al. 2004) on six seeded rings of observers, and a death is confirmed as in SWIM (Das et al. 2002) and Lifeguard
 * (Dadgar et al. 2018) before anyone acts on it. docs/internals/membership.md has the protocol.
 *
 * Rules for the owner
 *   - Call everything from one thread. Begin no step before the actions of the last one are carried out.
 *   - now_ns is monotonic. If a tick comes late, the core knows that this node was paused, and accuses nobody for it.
 *   - After every step, arm a timer for cake__gossip_deadline, and send CAKE__GOSSIP_TICK when it fires.
 *   - Carry out the actions in their order. What they point at is valid until the next call of step or free.
 *   - A datagram may be lost. A member event must not be: it comes only once. */
#ifndef CAKE_GOSSIP_GOSSIP_H
#define CAKE_GOSSIP_GOSSIP_H

#include "base/base.h"

#define CAKE__GOSSIP_DATAGRAM_MAX 1200u         /* bytes of a frame that is sent as a datagram */
#define CAKE__GOSSIP_STREAM_MAX   (256u * 1024) /* bytes of a frame that goes over a stream */
#define CAKE__GOSSIP_KEY_MAX      255u          /* bytes; at least 1 */
#define CAKE__GOSSIP_VALUE_MAX    (16u * 1024)  /* bytes */
#define CAKE__GOSSIP_KEYS_MAX     256u          /* keys per member, tombstones included */
#define CAKE__GOSSIP_NAME_MAX     127u          /* bytes of a data centre's or cluster's name; at least 1 */
#define CAKE__GOSSIP_NONCE_LEN    16u
#define CAKE__GOSSIP_UUID_LEN     16u
#define CAKE__GOSSIP_SEEDS_MAX    64u /* seed addresses; further ones are ignored */
#define CAKE__GOSSIP_NEVER        UINT64_MAX
#define CAKE__GOSSIP_ADDRS_MAX    4u /* addresses at which a node is sought */

typedef struct cake__gossip cake__gossip_t;

/* Only tests change these; all nodes must have the same. 0 means the default, which is given first in each comment. */
typedef struct cake__gossip_params {
    uint32_t rings;               /* 6       observer rings (at most 8) */
    uint32_t ping_period_ms;      /* 1000    with a jitter of 5% */
    uint32_t ping_timeout_ms;     /* 300     until a direct retry and the helpers */
    uint32_t helpers;             /* 3       members asked to ping in our place */
    uint32_t suspect_after_ms;    /* 3000    an accusation takes a last answer of at least this age */
    double suspect_phi;           /* 8       and at least this phi */
    uint32_t suspicion_max_ms;    /* 9000    suspicion time of an accuser without confirmations */
    uint32_t suspicion_min_ms;    /* 3000    the same with min(confirmations, live - 2) of them */
    uint32_t confirmations;       /* 2 */
    uint32_t suspicion_others_ms; /* 18000   suspicion time of those who do not observe the suspect */
    uint32_t last_ping_ms;        /* 1000    time-out of the last ping, over RPC */
    uint32_t late_ms;             /* 500     a tick that is later than this means that this node was paused */
    uint32_t withhold_ms;         /* 10000   no accusations after half of the edges fell silent */
    uint32_t rumour_ms;           /* 200     least time between two batches of rumours */
    uint32_t rumour_fanout;       /* 3 */
    uint32_t sync_period_ms;      /* 1000    state gossip, with a jitter of 5% */
    uint32_t sync_fanout;         /* 3 */
    uint32_t seed_period_ms;      /* 10000   until a seed that is not a live member is tried again */
    uint32_t join_retry_min_ms;   /* 200     until the first member answers; doubles */
    uint32_t join_retry_max_ms;   /* 1000 */
    double dead_try;              /* 0.2     chance per state gossip to try a DEAD member (more when few are alive) */
    uint32_t flap_count;          /* 3       refutations within flap_window_ms make a member degraded */
    uint32_t flap_window_ms;      /* 60000 */
    uint32_t degraded_min_ms;     /* 5000    doubles each time */
    uint32_t degraded_max_ms;     /* 60000 */
    uint32_t dead_retention_ms;   /* 900000  15 min */
    uint32_t left_retention_ms;   /* 3600000 1 h */
    uint32_t tombstone_ms;        /* 3600000 a deleted key is remembered this long */
    uint32_t leave_ms;            /* 2000    what leaving may take */
    uint32_t members_max;         /* 8192    members remembered; the dead and departed give way to new ones */
} cake__gossip_params_t;

/* Encrypts the frames that are sent, and decrypts those that come. The owner holds the keys. Any step may call both.
 * seal: writes plain.len + CAKE__GOSSIP_SEAL_OVERHEAD bytes to out, and never uses a nonce twice under one key.
 * open: writes box.len - CAKE__GOSSIP_SEAL_OVERHEAD bytes to out; false: the box was altered, or no key fits. */
#define CAKE__GOSSIP_SEAL_OVERHEAD 28u /* nonce 12, tag 16 */
typedef struct cake__gossip_sealer {
    bool (*seal)(void *ctx, cake_slice_t plain, uint8_t *out);
    bool (*open)(void *ctx, cake_slice_t box, uint8_t *out);
    void *ctx;
} cake__gossip_sealer_t;

typedef struct cake__gossip_config {
    const cake_alloc_t *alloc; /* NULL: the C library's heap; must outlive the object */
    const cake_log_t *log;     /* NULL: silent; must outlive the object */
    uint16_t node_id;
    uint64_t generation;                   /* higher at every start; see cake__gossip_self for the one in use */
    uint8_t nonce[CAKE__GOSSIP_NONCE_LEN]; /* new at every start */
    cake_addr_t addr;                      /* public address; UDP and TCP on the same port */
    const char *data_center;               /* copied, as cluster_id */
    const char *cluster_id;
    uint64_t seed;                /* of its own random generator */
    cake__gossip_sealer_t sealer; /* seal NULL: only plain frames are sent and accepted; else only sealed ones */
    cake__gossip_params_t params;
} cake__gossip_config_t;

/* This struct decides which nodes may join (cluster.c). */
typedef struct cake__gossip_cluster {
    bool is_enabled;                     /* Otherwise, the node behaves like version 0.3.0, and admits every node. */
    bool is_closed;                      /* The node admits no node without a UUID. */
    bool refuses_old;                    /* The node admits no node of version 0.3.0 or earlier. */
    uint8_t uuid[CAKE__GOSSIP_UUID_LEN]; /* If all bytes are 0, the node takes the UUID of a node that it admits. */
} cake__gossip_cluster_t;

/* ---- members ----------------------------------------------------------------------------------------------------- */

typedef enum cake__gossip_status {
    CAKE__GOSSIP_ALIVE,
    CAKE__GOSSIP_SUSPECT, /* accused, but still counted as live */
    CAKE__GOSSIP_DEAD,
    CAKE__GOSSIP_LEFT, /* said goodbye */
} cake__gossip_status_t;

/* One run of one node. */
typedef struct cake__gossip_who {
    uint16_t node_id;
    uint64_t generation;
    uint8_t nonce[CAKE__GOSSIP_NONCE_LEN];
} cake__gossip_who_t;

/* What is known of a member. What it points at is valid until the next step. */
typedef struct cake__gossip_member {
    cake__gossip_who_t who;
    uint64_t
        first_generation; /* that this node has known of this process, which may raise it; lower than a later one's */
    cake_addr_t addr;
    const char *data_center;
    cake__gossip_status_t status;
    bool is_self;
    bool is_degraded;    /* flapping: alive, but selectors should skip it */
    bool is_observed;    /* this node pings it, and phi means something */
    double phi;          /* 0 when not observed */
    uint64_t silent_ms;  /* since its last answer; 0 when not observed */
    uint32_t refutation; /* how often it has refuted an accusation */
    uint32_t accusers;   /* while SUSPECT: how many are known to have accused it; at most 4 */
    uint64_t version;    /* of its newest key/value; 0: none yet */
    const struct cake__gossip_keys *keys;
} cake__gossip_member_t;

/* The keys of a member, oldest change first. Start with *cursor = 0; false at the end. */
bool cake__gossip_next_key(const cake__gossip_member_t *member, size_t *cursor, cake_slice_t *key, cake_slice_t *value);

/* The value of a key; false when there is none. */
bool cake__gossip_get_key(const cake__gossip_member_t *member, cake_slice_t key, cake_slice_t *value);

/* ---- events ------------------------------------------------------------------------------------------------------ */

typedef enum cake__gossip_event_kind {
    CAKE__GOSSIP_TICK,       /* cake__gossip_deadline was reached (an early tick is harmless) */
    CAKE__GOSSIP_RECEIVED,   /* a frame from a datagram, or from a stream */
    CAKE__GOSSIP_SEEDS,      /* the addresses of the seeds, instead of those given before; our own is ignored */
    CAKE__GOSSIP_SET_KEY,    /* CAKE_EINVAL: bad key; CAKE_ETOOBIG: value too long; CAKE_ENOSPC: too many keys */
    CAKE__GOSSIP_DELETE_KEY, /* CAKE_ENOTFOUND */
    CAKE__GOSSIP_PINGED,     /* the answer to a CAKE__GOSSIP_PING action */
    CAKE__GOSSIP_LEAVE,      /* say goodbye; CAKE__GOSSIP_LEAVE_DONE follows within leave_ms */
    CAKE__GOSSIP_FORGET,     /* Drop the record of a member of another cluster, even if it is alive. */
    CAKE__GOSSIP_KNOCK,      /* Try once to join the node at an address. */
} cake__gossip_event_kind_t;

typedef struct cake__gossip_event {
    cake__gossip_event_kind_t kind;
    union {
        struct {
            cake_addr_t from;
            cake_slice_t frame;
            bool is_stream; /* came by RPC: may have up to CAKE__GOSSIP_STREAM_MAX bytes */
        } received;
        struct {
            const cake_addr_t *addrs;
            size_t count;
        } seeds;
        struct {
            cake_slice_t key, value; /* copied; value unused for DELETE_KEY */
        } key;
        struct {
            uint64_t token;
            bool is_answered;          /* false: no connection, time-out, error */
            cake__gossip_who_t answer; /* the run that answered */
        } pinged;
        uint16_t forgotten_id;
        cake_addr_t knocked_addr;
    };
} cake__gossip_event_t;

/* ---- actions ----------------------------------------------------------------------------------------------------- */

typedef enum cake__gossip_action_kind {
    CAKE__GOSSIP_SEND,       /* a datagram of at most CAKE__GOSSIP_DATAGRAM_MAX bytes */
    CAKE__GOSSIP_STREAM,     /* a frame that is too large for a datagram: send it by RPC. The receiver's event is
                                CAKE__GOSSIP_RECEIVED with is_stream. It may be lost, too */
    CAKE__GOSSIP_PING,       /* ask over RPC which run is there; CAKE__GOSSIP_PINGED with this token is the answer */
    CAKE__GOSSIP_MEMBER,     /* a member changed */
    CAKE__GOSSIP_DUPLICATE,  /* two live processes use one node id */
    CAKE__GOSSIP_ISOLATED,   /* is_isolated changed: whether most members do not answer this node, dead ones included */
    CAKE__GOSSIP_LEAVE_DONE, /* the others were told: the core does nothing any more */
    CAKE__GOSSIP_STRANGER,   /* A node of another cluster was refused. */
} cake__gossip_action_kind_t;

typedef enum cake__gossip_change {
    CAKE__GOSSIP_JOINED,  /* the first event of each run; comes after the DIED or DEPARTED of the run before */
    CAKE__GOSSIP_UPDATED, /* keys, address or the degraded flag changed */
    CAKE__GOSSIP_SUSPECTED,
    CAKE__GOSSIP_ALIVE_AGAIN, /* after SUSPECTED, or after DIED if that was wrong or a partition has healed */
    CAKE__GOSSIP_DIED,        /* the event has the record of the dead run, with its keys */
    CAKE__GOSSIP_DEPARTED,    /* it said goodbye; the record as with DIED */
    CAKE__GOSSIP_FORGOTTEN,   /* the record of a dead or departed member is dropped */
} cake__gossip_change_t;

typedef struct cake__gossip_action {
    cake__gossip_action_kind_t kind;
    union {
        struct {
            cake_addr_t to;
            uint16_t node_id; /* for CAKE__GOSSIP_STREAM */
            cake_slice_t frame;
        } send;
        struct {
            cake_addr_t to;
            cake__gossip_who_t who; /* the run that is expected there */
            uint64_t token;
        } ping;
        struct {
            cake__gossip_change_t change;
            cake__gossip_member_t member;
        } member;
        struct {
            uint16_t node_id;
            cake_addr_t kept, refused; /* of the process that stays, and of the other */
            bool is_self_refused;      /* this node is the other: stop it; the core does nothing any more */
            bool was_self_away;        /* and it was there first, but was away when the one that stays came */
        } duplicate;
        struct {
            uint16_t node_id;
            cake_addr_t addr;
            bool is_old; /* The node's version knows no UUIDs. */
        } stranger;
        bool is_isolated;
    };
} cake__gossip_action_t;

/* ---- calls ------------------------------------------------------------------------------------------------------- */

/* CAKE_EINVAL (node id 0, address, names, parameters), CAKE_ENOMEM; *out is NULL then. Free accepts NULL. */
int cake__gossip_new(const cake__gossip_config_t *config, uint64_t now_ns, cake__gossip_t **out);
void cake__gossip_free(cake__gossip_t *gossip);

/* Takes one event. The actions are valid after an error, too, and must be carried out. CAKE_ENOMEM: something was not
 * sent, or a member event will come with a later step; the state is consistent. Events of keys return the codes at
 * their kinds, and CAKE_ECLOSED once this node has left or was refused. A malformed, foreign or hostile frame is no
 * error: it is counted, and changes nothing. */
int cake__gossip_step(cake__gossip_t *gossip, uint64_t now_ns, const cake__gossip_event_t *event,
                      const cake__gossip_action_t **actions, size_t *count);

/* Looks for this node at these addresses whenever it is no live member, until this is called with no address. Until
 * then it is also remembered as a member. This is no step, and may be called while actions are carried out: it takes
 * effect with the next tick, which may be sent at once. data_center: as last known; "": it is not known. CAKE_EINVAL:
 * our own id, or too many addresses; CAKE_ENOSPC: members_max are sought already; CAKE_ENOMEM. */
int cake__gossip_seek(cake__gossip_t *gossip, uint16_t node_id, const char *data_center, const cake_addr_t *addrs,
                      size_t count);

/* These functions are no steps, and may be called while actions are carried out. */
void cake__gossip_set_cluster(cake__gossip_t *gossip, const cake__gossip_cluster_t *cluster);
const cake__gossip_cluster_t *cake__gossip_cluster(const cake__gossip_t *gossip);
bool cake__gossip_is_sought_at(const cake__gossip_t *gossip, uint16_t node_id, const cake_addr_t *addr);

/* When the next tick is due; CAKE__GOSSIP_NEVER once this node has left or was refused. */
uint64_t cake__gossip_deadline(const cake__gossip_t *gossip);

/* The members by ascending node id: this node, too, and DEAD and LEFT ones until they are forgotten. Start with
 * *next_id = 0; false at the end. Steps may come between two calls. O(log n) */
bool cake__gossip_next_member(const cake__gossip_t *gossip, uint32_t *next_id, cake__gossip_member_t *out);
bool cake__gossip_find_member(const cake__gossip_t *gossip, uint16_t node_id, cake__gossip_member_t *out);
void cake__gossip_self(const cake__gossip_t *gossip, cake__gossip_member_t *out);

typedef struct cake__gossip_counters {
    uint64_t bytes_in, bytes_out;
    uint64_t frames_malformed; /* cut, altered, of another version */
    uint64_t frames_foreign;   /* of another cluster, or not sealed with a key of this one */
    uint64_t frames_replayed;  /* seen before, or too old to tell */
    uint64_t frames_unknown;   /* well-formed, but from no member, for another run, or an answer to nothing */
    uint64_t pings_last;       /* last pings, over RPC, before a suspect is declared DEAD */
    uint64_t suspicions, refutations_made;
    uint64_t allocations_failed;
    uint32_t live, suspect, dead; /* members now; live counts this node and the suspects */
    bool has_joined;              /* another member has answered since the start */
} cake__gossip_counters_t;

void cake__gossip_counters(const cake__gossip_t *gossip, cake__gossip_counters_t *out);

/* A hash of all state that has to become equal on all nodes: nodes with equal hashes have the same view. */
uint64_t cake__gossip_state_hash(const cake__gossip_t *gossip);

#endif
