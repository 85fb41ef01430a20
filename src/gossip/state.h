/* state.h: the state of the membership core, and the functions that its files share. gossip.h is the interface.
 *
 *      members   [ 1 | 4 | 7 | 9 ]          all members that are remembered, this node included, by ascending node id
 *      live      [ 7 | 4 ]                  ALIVE and SUSPECT members without this node, unordered, to draw peers from
 *      dead      [ 9 ]                      DEAD members; they are tried now and then, so that partitions heal
 *      edges     [ 4 | 7 ]                  the live members that this node pings
 *      rumours   7 -> 9                     members whose newest status is still being spread
 *      timers    (heap by due_ns)           when a suspicion, a degradation or a retention ends
 *      changes   4 -> 9                     members whose changes the owner has not been told yet
 *      bucket[i] xor of the hashes of its members: equal buckets mean equal state
 *
 * Invariants
 *   - The status of a member alone decides whether it is in live, in dead, or in neither (LEFT, and this node).
 *     peer->slot is its index there.
 *   - Memory is allocated before anything changes, so a failed allocation leaves everything as it was.
 *   - The pair (keys.gc_version, keys.max_version) of a run never decreases, in lexicographic order. */
#ifndef CAKE_GOSSIP_STATE_H
#define CAKE_GOSSIP_STATE_H

#include "base/bytes.h"
#include "base/heap.h"
#include "base/list.h"
#include "base/random.h"
#include "gossip/gossip.h"

#define GOSSIP_NS_PER_MS      UINT64_C(1000000)
#define GOSSIP_BUCKET_COUNT   32u
#define GOSSIP_RINGS_MAX      8u
#define GOSSIP_ACCUSERS_MAX   4u
#define GOSSIP_RELAYS         64u /* pings for other nodes that are under way at a time */
#define GOSSIP_FLAPS_MAX      8u
#define GOSSIP_NOTICES        8u                  /* duplicate ids that are remembered at a time */
#define GOSSIP_GENERATION_MAX (UINT64_C(1) << 62) /* larger ones are malformed, so that ours can always be raised */
#define GOSSIP_VERSION_MAX    (UINT64_C(1) << 62)
#define GOSSIP_REFUTATION_MAX (UINT32_C(1) << 30)
#define GOSSIP_CLAIMANTS      8u /* processes that claim our id and are remembered at a time */
#define GOSSIP_FRAME_HEADER   46u
#define GOSSIP_FRAME_CHECK    8u
#define GOSSIP_SEAL_HEADER    4u
#define GOSSIP_SEAL_ALL       (GOSSIP_SEAL_HEADER + CAKE__GOSSIP_SEAL_OVERHEAD) /* what sealing adds to a frame */
#define GOSSIP_WINDOW         256u /* how far a frame may be behind the newest one of its sender */
#define GOSSIP_JOINS          32u  /* the newest JOINs: answers to older ones are ignored */

/* ---- key/values of one member ------------------------------------------------------------------------------------ */

typedef struct cake__gossip_entry {
    uint64_t version;
    uint64_t deleted_ns; /* of a tombstone of this node: when it was made */
    uint32_t key_len, value_len;
    bool is_deleted;
    uint8_t bytes[]; /* the key, then the value */
} cake__gossip_entry_t;

/* The member's own map as of its version max_version, without the tombstones up to gc_version. If max_version is below
 * gc_version, the map is in the middle of a reset: its entries are right, but the others have to come from a node that
 * has the same gc_version. */
typedef struct cake__gossip_keys {
    cake__gossip_entry_t **entries; /* ascending by version */
    size_t count, capacity;
    uint64_t max_version, gc_version;
} cake__gossip_keys_t;

void cake__gossip_keys_free(cake__gossip_keys_t *keys, const cake_alloc_t *alloc);
const cake__gossip_entry_t *cake__gossip_keys_find(const cake__gossip_keys_t *keys, cake_slice_t key);
/* Replaces the key's entry by one of a higher version. CAKE_ENOMEM, CAKE_ENOSPC: nothing changed. */
int cake__gossip_keys_put(cake__gossip_keys_t *keys, const cake_alloc_t *alloc, cake_slice_t key, cake_slice_t value,
                          bool is_deleted, uint64_t version, uint64_t now_ns);
void cake__gossip_keys_collect(cake__gossip_keys_t *keys, const cake_alloc_t *alloc, uint64_t gc_version);
void cake__gossip_keys_reset(cake__gossip_keys_t *keys, const cake_alloc_t *alloc, uint64_t gc_version);
size_t cake__gossip_keys_after(const cake__gossip_keys_t *keys, uint64_t version); /* index of the first newer entry */

/* ---- members ----------------------------------------------------------------------------------------------------- */

typedef struct cake__gossip_peer {
    cake__gossip_who_t who;
    uint64_t first_generation; /* when we met this process */
    cake_addr_t addr;
    char *data_center;
    cake__gossip_status_t status;
    uint64_t met_ns;      /* alive since then, as far as we know; counts a live run before it at the same address */
    bool was_live;        /* it has been ALIVE or SUSPECT at some time */
    bool was_id_free;     /* when we met it, no other run of its id was alive, as far as we can tell */
    uint64_t back_ns;     /* when it last came back after we had held it dead; 0: never */
    uint32_t refutation;  /* counts its refutations; only the member itself raises it */
    uint64_t hash;        /* its part of its bucket; 0 while fading */
    uint64_t seq_highest; /* sequence number of its newest frame */
    uint64_t seq_window[GOSSIP_WINDOW / 64]; /* bit n % GOSSIP_WINDOW: frame n was seen */
    uint16_t delta_next_id;                  /* the next delta to this member begins with the member of this id */
    size_t slot;                             /* its index in live or dead */
    int64_t ended_ns;                        /* DEAD, LEFT: since when; may be before our clock's zero */
    bool is_fading; /* nearly forgotten: no longer sent to others, who would remember it anew */
    cake__gossip_keys_t keys;

    /* suspicion */
    uint64_t suspect_since_ns;
    uint64_t verdict_ns; /* when it will be declared DEAD */
    uint16_t accusers[GOSSIP_ACCUSERS_MAX];
    uint8_t accuser_count;
    bool is_accused_by_us;
    bool is_declared;         /* another member says that it is DEAD */
    bool is_declared_rumour;  /* and said so by a rumour, so the news is fresh */
    uint64_t last_ping_token; /* of the last ping, over RPC; 0: not sent yet */
    uint64_t last_ping_ns;
    bool has_last_ping_failed;

    /* flapping */
    uint64_t refuted_ns[GOSSIP_FLAPS_MAX]; /* the last refutations, newest first; 0: none */
    uint64_t degraded_until_ns;
    uint32_t degraded_span_ms;
    bool is_degraded;

    cake__heap_node_t timer;
    uint64_t due_ns;
    bool is_timed;

    cake__list_t rumour_link;
    uint32_t rumour_sends;

    /* what the owner has been told about it */
    cake__list_t change_link;
    bool is_announced;               /* that it has joined */
    cake__gossip_status_t announced; /* its status at the last event */
    bool is_updated;                 /* keys, address or the degraded flag changed since */
    bool is_gone;                    /* replaced or forgotten: freed after the owner has been told */
    bool is_forgotten;
} cake__gossip_peer_t;

/* A live member that we ping. */
typedef struct cake__gossip_edge {
    cake__gossip_peer_t *peer;
    uint64_t evidence_ns; /* time of the last answer, direct or through a helper */
    uint64_t next_ping_ns, retry_ns;
    uint64_t seq, previous_seq; /* of the last two pings; an answer to either is evidence */
    bool is_waiting;            /* for the answer to seq */
    uint32_t retries;           /* of seq */
    uint32_t samples;
    double mean_ms, variance_ms2; /* of the time between answers */
} cake__gossip_edge_t;

/* The address that a frame goes to, and the run that it is for: any other run there ignores its content. */
typedef struct cake__gossip_dest {
    cake_addr_t addr;
    uint32_t tag;     /* of the run; 0: any run, for a JOIN only */
    uint16_t node_id; /* of the member that has this address; 0: none */
} cake__gossip_dest_t;

/* A ping that this node has sent to target for another node, origin. */
typedef struct cake__gossip_relay {
    uint64_t seq, origin_seq, expires_ns;
    cake__gossip_dest_t origin;
    cake__gossip_who_t target;
} cake__gossip_relay_t;

/* A JOIN that was sent. Only the first answer to it is accepted. */
typedef struct cake__gossip_asked {
    uint64_t seq; /* 0: answered */
    cake_addr_t addr;
} cake__gossip_asked_t;

typedef struct cake__gossip_seed {
    cake_addr_t addr;
    uint32_t tag;    /* of the run that sent a CHALLENGE; 0: none yet, so we can't be a member there */
    uint64_t cookie; /* from that CHALLENGE */
    bool is_alias;   /* A member with another address has responded there, for example behind a load balancer. */
} cake__gossip_seed_t;

/* A node that has to be found (seek.c). */
typedef struct cake__gossip_contact {
    uint16_t node_id;
    char data_center[CAKE__GOSSIP_NAME_MAX + 1];
    cake_addr_t addrs[CAKE__GOSSIP_ADDRS_MAX];
    size_t addr_count;  /* at least 1 */
    uint64_t missed_ns; /* when it was last seen live, or else since when it is sought */
} cake__gossip_contact_t;

/* Two processes have one node id; all members are told which of them stays. */
typedef struct cake__gossip_notice {
    uint16_t node_id;
    cake_addr_t kept, refused;
    uint32_t sends;
    uint64_t expires_ns; /* until then the owner is not told again */
} cake__gossip_notice_t;

/* Another run holds our node id. A claim finds out whether that was an earlier run of this node, which has ended, or is
 * another process. */
typedef struct cake__gossip_claim {
    bool is_active;
    cake__gossip_who_t holder;
    cake_addr_t addr;
    uint32_t tries;
    uint64_t since_ns; /* when it began, perhaps with a holder before this one */
    uint64_t next_ns, asked_ns;
    uint64_t token;    /* of the ping over RPC; 0: none is under way */
    bool is_there;     /* the holder has answered that ping */
    bool were_we_away; /* when the holder came, as a member says */
} cake__gossip_claim_t;

/* A process that has claimed our id. */
typedef struct cake__gossip_claimant {
    uint8_t nonce[CAKE__GOSSIP_NONCE_LEN];
    uint64_t seq; /* of its newest claim; 0: this place is free */
    uint64_t heard_ns;
    uint64_t since_ns; /* when the wait for what other members know about the two began */
} cake__gossip_claimant_t;

typedef struct cake__gossip_stale cake__gossip_stale_t;

struct cake__gossip {
    const cake_alloc_t *alloc;
    const cake_log_t *log;
    cake__gossip_params_t params;
    cake__random_t random;
    char *cluster_id;
    uint64_t cluster_hash;
    cake__gossip_cluster_t cluster;
    uint64_t born; /* the generation that this node was started with */
    cake__gossip_peer_t *self;

    cake__gossip_peer_t **members, **live, **dead;
    size_t member_count, live_count, dead_count, capacity;
    size_t suspect_count;
    uint64_t bucket[GOSSIP_BUCKET_COUNT];
    cake__heap_t timers;
    cake__list_t rumours, changes, garbage;

    cake__gossip_edge_t edges[GOSSIP_RINGS_MAX];
    size_t edge_count;
    uint64_t ring_distance[GOSSIP_RINGS_MAX]; /* to this node's successor in each ring */
    bool are_edges_dirty;
    uint64_t seq;
    cake__gossip_relay_t relays[GOSSIP_RELAYS];
    size_t next_relay;

    cake__gossip_notice_t notices[GOSSIP_NOTICES];
    size_t notice_count;

    cake__gossip_seed_t seeds[CAKE__GOSSIP_SEEDS_MAX];
    size_t seed_count;
    cake__gossip_contact_t *contacts; /* by ascending node id */
    size_t contact_count, contact_capacity;
    size_t seek_start; /* the next round of seek.c begins with this one */
    uint64_t next_seek_ns;
    size_t seek_live_count; /* The last round of seek.c saw this live_count. */
    cake__gossip_asked_t asked[GOSSIP_JOINS];
    size_t next_asked;
    uint64_t cookie_secret;
    uint64_t who_seq; /* the newest of our frames that was answered by a WHO */
    cake__gossip_claimant_t claimants[GOSSIP_CLAIMANTS];
    uint64_t next_join_ns, next_sync_ns, next_rumour_ns, fast_until_ns, next_stream_ns, next_who_ns, next_raise_ns;
    uint64_t now_ns, due_ns;
    uint64_t awake_ns;          /* our start, or the end of our last pause that was long enough to be declared dead */
    uint64_t few_ns;            /* when we last held more members dead than alive; 0: never */
    uint64_t healed_ns;         /* when a member that we held dead last came back */
    uint64_t quiet_until_ns;    /* no accusations until then, after a pause of this node */
    uint64_t withhold_until_ns; /* no accusations until then, because this node is isolated */
    uint64_t withhold_again_ns;
    uint32_t join_retry_ms;
    bool has_joined;
    bool is_isolated; /* at least half of the members that this node pings are silent */
    bool is_cut_off;  /* what the owner was told of that, which lasts longer (cake__gossip_is_cut_off) */
    cake__gossip_claim_t claim;
    uint32_t asked_tag;         /* of the last run with our id that did not answer, or had to give way; 0: none */
    cake__gossip_who_t refused; /* the last run that had to give way to us; only while asked_tag is its tag */
    bool is_leaving, is_over;
    uint64_t leave_until_ns, leave_next_ns;
    uint64_t leave_seq;
    uint32_t leave_acks, leave_told_seeds;

    /* the results of the current step */
    cake__gossip_action_t *actions;
    size_t action_count, action_capacity;
    cake__buf_t arena; /* the frames one after another, in the order of their actions */
    cake__buf_t frame; /* the frame being built */
    cake__gossip_sealer_t sealer;
    uint64_t frame_seq;              /* of the last frame that was begun */
    uint16_t sent_to[GOSSIP_WINDOW]; /* [n % GOSSIP_WINDOW]: the member that frame n went to; 0: no member */
    cake__buf_t opened;              /* the frame being read, if it came sealed */
    int err;

    cake__gossip_stale_t *stale; /* scratch memory of sync.c, for `capacity` members */
    size_t digest_start;         /* the next digest begins here; it rotates, so that no member starves */
    cake__gossip_counters_t counters;
};

static inline uint64_t cake__gossip_ms(uint64_t ms)
{
    return ms * GOSSIP_NS_PER_MS;
}

static inline bool cake__gossip_is_live(const cake__gossip_peer_t *peer)
{
    return peer->status == CAKE__GOSSIP_ALIVE || peer->status == CAKE__GOSSIP_SUSPECT;
}

/* A node that pauses for less than this is never declared dead. */
static inline uint64_t cake__gossip_death_ns(const cake__gossip_t *gossip)
{
    return cake__gossip_ms((uint64_t)gossip->params.suspect_after_ms + gossip->params.ping_period_ms);
}

/* A process keeps its nonce when it raises its generation. */
static inline bool cake__gossip_same_process(const cake__gossip_who_t *a, const cake__gossip_who_t *b)
{
    return memcmp(a->nonce, b->nonce, sizeof a->nonce) == 0;
}

static inline bool cake__gossip_same_run(const cake__gossip_who_t *a, const cake__gossip_who_t *b)
{
    return a->node_id == b->node_id && a->generation == b->generation && cake__gossip_same_process(a, b);
}

static inline uint32_t cake__gossip_bucket_of(uint16_t node_id)
{
    return (uint32_t)(cake__mix64(node_id + UINT64_C(0x51ed270b)) % GOSSIP_BUCKET_COUNT);
}

/* Of two reports about one run, the one of higher rank is newer: LEFT is final, a refutation beats the accusation, and
 * DEAD beats ALIVE. */
static inline uint64_t cake__gossip_rank(cake__gossip_status_t status, uint32_t refutation)
{
    if (status == CAKE__GOSSIP_LEFT)
        return (uint64_t)GOSSIP_REFUTATION_MAX * 4;
    return (uint64_t)refutation * 2 + (status == CAKE__GOSSIP_DEAD ? 1 : 0);
}

/* ---- peers.c ----------------------------------------------------------------------------------------------------- */

cake__gossip_peer_t *cake__gossip_peer_find(const cake__gossip_t *gossip, uint16_t node_id);
size_t cake__gossip_peer_index(const cake__gossip_t *gossip, uint16_t node_id); /* of the first with at least this id */
/* NULL: members_max was reached, or there is no memory, and then err is set. */
cake__gossip_peer_t *cake__gossip_peer_add(cake__gossip_t *gossip, const cake__gossip_who_t *who,
                                           const cake_addr_t *addr, cake_slice_t data_center,
                                           cake__gossip_status_t status);
/* Puts a new run in the place of an old one, which is freed after the owner has been told. NULL: no memory. */
cake__gossip_peer_t *cake__gossip_peer_replace(cake__gossip_t *gossip, cake__gossip_peer_t *old,
                                               const cake__gossip_who_t *who, const cake_addr_t *addr,
                                               cake_slice_t data_center, cake__gossip_status_t status);
void cake__gossip_peer_forget(cake__gossip_t *gossip, cake__gossip_peer_t *peer);
void cake__gossip_peer_free(cake__gossip_t *gossip, cake__gossip_peer_t *peer);
void cake__gossip_peer_set_status(cake__gossip_t *gossip, cake__gossip_peer_t *peer, cake__gossip_status_t status);
void cake__gossip_peer_touch(cake__gossip_t *gossip, cake__gossip_peer_t *peer); /* after any change: hash, timer */
void cake__gossip_peer_changed(cake__gossip_t *gossip, cake__gossip_peer_t *peer);
void cake__gossip_peer_retime(cake__gossip_t *gossip, cake__gossip_peer_t *peer);
void cake__gossip_tell_changes(cake__gossip_t *gossip);
void cake__gossip_peer_view(const cake__gossip_t *gossip, const cake__gossip_peer_t *peer, cake__gossip_member_t *out);
/* Up to count different live members other than except; returns how many. */
size_t cake__gossip_draw(cake__gossip_t *gossip, const cake__gossip_peer_t *except, cake__gossip_peer_t **out,
                         size_t count);
uint32_t cake__gossip_log2(size_t n); /* rounded up; at least 1 */

/* ---- frame.c ----------------------------------------------------------------------------------------------------- */

typedef enum cake__gossip_frame_type {
    GOSSIP_JOIN = 1,  /* flags, cookie, own record, tag, badge; padded, so that no answer is larger */
    GOSSIP_WELCOME,   /* seq of the JOIN, badge if the highest bit of seq is set, records */
    GOSSIP_WHO,       /* seq of the frame that it answers: "I do not know you, send a JOIN" */
    GOSSIP_HELD,      /* record: the run that holds your node id */
    GOSSIP_CLAIM,     /* flags, born, uptime, holder's nonce, own address */
    GOSSIP_PING,      /* seq, target's run; records */
    GOSSIP_ACK,       /* seq, the run that is alive; records */
    GOSSIP_PING_REQ,  /* seq, target's run: "ping it for me" */
    GOSSIP_RUMOUR,    /* records and notices */
    GOSSIP_SYNC,      /* hash of all state */
    GOSSIP_BUCKETS,   /* 32 bucket hashes */
    GOSSIP_DIGEST,    /* flags, mask, range, entries */
    GOSSIP_DELTA,     /* records with keys */
    GOSSIP_CHALLENGE, /* seq of the JOIN, cookie: "send the JOIN again with this cookie" */
    GOSSIP_TYPE_END,
} cake__gossip_frame_type_t;

typedef struct cake__gossip_frame {
    cake__gossip_frame_type_t type;
    cake__gossip_who_t from;
    uint32_t to; /* tag of the run that it is for */
    uint64_t seq;
    cake__reader_t body;
    size_t size;
} cake__gossip_frame_t;

static inline uint32_t cake__gossip_tag(const uint8_t nonce[CAKE__GOSSIP_NONCE_LEN])
{
    uint32_t tag = (uint32_t)cake__load_le(nonce, 4);
    return tag == 0 ? 1 : tag;
}

static inline cake__gossip_dest_t cake__gossip_dest(const cake__gossip_peer_t *peer)
{
    return (cake__gossip_dest_t){peer->addr, cake__gossip_tag(peer->who.nonce), peer->who.node_id};
}

/* The sender of a frame, which need not be a member. */
static inline cake__gossip_dest_t cake__gossip_sender(const cake__gossip_frame_t *frame, const cake_addr_t *from)
{
    return (cake__gossip_dest_t){*from, cake__gossip_tag(frame->from.nonce), 0};
}

/* One member's record on the wire. */
typedef struct cake__gossip_record {
    cake__gossip_who_t who; /* the nonce only with has_identity; of a notice only the node id */
    uint32_t refutation;
    cake__gossip_status_t status;
    bool has_identity, has_keys, is_notice;
    cake_addr_t addr;    /* of a notice: of the process that stays */
    cake_addr_t refused; /* of a notice: of the other process */
    cake_slice_t data_center;
    uint64_t age_ms;
    uint16_t accusers[GOSSIP_ACCUSERS_MAX];
    uint8_t accuser_count;
    uint64_t gc_version, from_version, to_version, entry_count;
    cake__reader_t entries;
} cake__gossip_record_t;

typedef struct cake__gossip_wire_entry {
    cake_slice_t key, value;
    uint64_t version;
    bool is_deleted;
} cake__gossip_wire_entry_t;

/* How long a frame may be, without its check, if it is to be sent in `bytes`. */
size_t cake__gossip_frame_max(const cake__gossip_t *gossip, size_t bytes);
/* Marks a frame of a known process as seen. False: it was seen before, or is too old to tell. */
bool cake__gossip_frame_is_new(cake__gossip_peer_t *sender, uint64_t seq);

/* 0, CAKE_EPARSE, CAKE_ENOMEM or CAKE_ECONFLICT (of another cluster, or not sealed with one of our keys). */
int cake__gossip_frame_open(cake__gossip_t *gossip, cake_slice_t bytes, bool is_stream, cake__gossip_frame_t *frame);
void cake__gossip_frame_begin(cake__gossip_t *gossip, cake__buf_t *frame, cake__gossip_frame_type_t type);
void cake__gossip_frame_send(cake__gossip_t *gossip, cake__buf_t *frame, cake__gossip_dest_t to);
void cake__gossip_frame_stream(cake__gossip_t *gossip, cake__buf_t *frame, const cake__gossip_peer_t *to);

size_t cake__gossip_varint_size(uint64_t value);
void cake__gossip_put_addr(cake__buf_t *frame, const cake_addr_t *addr);
/* gossip NULL, also below: only to check it. */
void cake__gossip_get_addr(const cake__gossip_t *gossip, cake__reader_t *reader, cake_addr_t *addr);
void cake__gossip_put_run(cake__buf_t *frame, const cake__gossip_who_t *who);
void cake__gossip_get_run(cake__reader_t *reader, cake__gossip_who_t *who);
/* After something was appended: false if it did not fit, and then the frame is cut back to its length `before`. */
bool cake__gossip_fits(cake__buf_t *frame, size_t before);
/* Appends the peer's record without keys. False: it does not fit, and nothing was appended. */
bool cake__gossip_put_record(const cake__gossip_t *gossip, cake__buf_t *frame, const cake__gossip_peer_t *peer,
                             bool has_identity);
void cake__gossip_put_record_head(const cake__gossip_t *gossip, cake__buf_t *frame, const cake__gossip_peer_t *peer,
                                  bool has_identity, bool has_keys);
bool cake__gossip_put_notice(cake__buf_t *frame, const cake__gossip_notice_t *notice);
void cake__gossip_put_entry(cake__buf_t *frame, const cake__gossip_entry_t *entry);
size_t cake__gossip_entry_size(const cake__gossip_entry_t *entry);
int cake__gossip_get_record(const cake__gossip_t *gossip, cake__reader_t *reader, cake__gossip_record_t *record);
void cake__gossip_get_entry(cake__reader_t *reader, cake__gossip_wire_entry_t *entry);
bool cake__gossip_are_records(cake__reader_t body); /* only well-formed records up to the end */

/* ---- the rest ---------------------------------------------------------------------------------------------------- */

cake__gossip_action_t *cake__gossip_act(cake__gossip_t *gossip, cake__gossip_action_kind_t kind); /* NULL: no memory */

/* merge.c. How a record came decides how far it is believed, and whether it is spread further. */
typedef enum cake__gossip_source { GOSSIP_FROM_RUMOUR, GOSSIP_FROM_SYNC, GOSSIP_FROM_JOIN } cake__gossip_source_t;
void cake__gossip_merge(cake__gossip_t *gossip, const cake__gossip_record_t *record, cake__gossip_source_t source);
void cake__gossip_merge_all(cake__gossip_t *gossip, cake__reader_t body, cake__gossip_source_t source);
void cake__gossip_raise_generation(cake__gossip_t *gossip, uint64_t above);

/* suspect.c */
void cake__gossip_accuse(cake__gossip_t *gossip, cake__gossip_peer_t *peer); /* by this node */
void cake__gossip_hear_suspect(cake__gossip_t *gossip, cake__gossip_peer_t *peer, const cake__gossip_record_t *record,
                               cake__gossip_source_t source);
void cake__gossip_hear_dead(cake__gossip_t *gossip, cake__gossip_peer_t *peer, const cake__gossip_record_t *record,
                            cake__gossip_source_t source);
void cake__gossip_clear_suspicion(cake__gossip_peer_t *peer);
void cake__gossip_note_refutation(cake__gossip_t *gossip, cake__gossip_peer_t *peer);
void cake__gossip_peer_timer(cake__gossip_t *gossip, cake__gossip_peer_t *peer); /* its due_ns has come */
uint64_t cake__gossip_peer_due(const cake__gossip_t *gossip, const cake__gossip_peer_t *peer);
void cake__gossip_last_pinged(cake__gossip_t *gossip, uint64_t token, bool is_answered,
                              const cake__gossip_who_t *answer);
void cake__gossip_retime_suspects(cake__gossip_t *gossip); /* after may_accuse changed */
void cake__gossip_discount_suspicions(cake__gossip_t *gossip, uint64_t gap_ns);
bool cake__gossip_may_accuse(const cake__gossip_t *gossip);

/* probe.c */
void cake__gossip_edges_joined(cake__gossip_t *gossip, const cake__gossip_peer_t *peer);
void cake__gossip_edges_left(cake__gossip_t *gossip, const cake__gossip_peer_t *peer);
void cake__gossip_edges_run(cake__gossip_t *gossip);
uint64_t cake__gossip_edges_due(const cake__gossip_t *gossip);
void cake__gossip_edges_discount(cake__gossip_t *gossip, uint64_t gap_ns);
void cake__gossip_edge_alive(cake__gossip_t *gossip, const cake__gossip_peer_t *peer); /* known by other means */
bool cake__gossip_is_cut_off(const cake__gossip_t *gossip); /* what the owner is to be told */
bool cake__gossip_is_edge(const cake__gossip_t *gossip, const cake__gossip_peer_t *peer);
double cake__gossip_edge_phi(const cake__gossip_t *gossip, const cake__gossip_peer_t *peer);
uint64_t cake__gossip_edge_silent_ms(const cake__gossip_t *gossip, const cake__gossip_peer_t *peer);
void cake__gossip_ping_now(cake__gossip_t *gossip, cake__gossip_peer_t *peer); /* one ping outside of the schedule */
void cake__gossip_on_ping(cake__gossip_t *gossip, cake__gossip_frame_t *frame, const cake_addr_t *from,
                          cake__gossip_peer_t *sender);
void cake__gossip_on_ack(cake__gossip_t *gossip, cake__gossip_frame_t *frame, cake__gossip_peer_t *sender);
void cake__gossip_on_ping_req(cake__gossip_t *gossip, cake__gossip_frame_t *frame, const cake_addr_t *from,
                              const cake__gossip_peer_t *sender);

/* rumour.c */
void cake__gossip_rumour(cake__gossip_t *gossip, cake__gossip_peer_t *peer); /* spread its status anew */
void cake__gossip_rumours_run(cake__gossip_t *gossip);
uint64_t cake__gossip_rumours_due(const cake__gossip_t *gossip);
void cake__gossip_rumours_append(cake__gossip_t *gossip, cake__buf_t *frame); /* as many as fit */
void cake__gossip_notices_again(cake__gossip_t *gossip);
void cake__gossip_notice_heard(cake__gossip_t *gossip, uint16_t node_id, const cake_addr_t *kept,
                               const cake_addr_t *refused, bool is_ours);

/* sync.c */
void cake__gossip_sync_run(cake__gossip_t *gossip);
void cake__gossip_sync_soon(cake__gossip_t *gossip);
void cake__gossip_sync_with(cake__gossip_t *gossip, const cake__gossip_peer_t *to); /* the whole digest at once */
void cake__gossip_on_sync(cake__gossip_t *gossip, cake__gossip_frame_t *frame, cake__gossip_peer_t *sender);
void cake__gossip_on_buckets(cake__gossip_t *gossip, cake__gossip_frame_t *frame, cake__gossip_peer_t *sender);
void cake__gossip_on_digest(cake__gossip_t *gossip, cake__gossip_frame_t *frame, cake__gossip_peer_t *sender);
size_t cake__gossip_stale_size(void);

/* cluster.c. A badge whose is_enabled is false stands for a node that has sent none. */
bool cake__gossip_has_uuid(const cake__gossip_cluster_t *cluster);
void cake__gossip_put_badge(const cake__gossip_t *gossip, cake__buf_t *frame);
cake__gossip_cluster_t cake__gossip_get_badge(cake__reader_t *reader);
/* Returns whether the node may become a member, and reports it to the owner if not. */
bool cake__gossip_admits(cake__gossip_t *gossip, const cake__gossip_cluster_t *badge, uint16_t node_id,
                         const cake_addr_t *addr);
void cake__gossip_take_badge(cake__gossip_t *gossip, const cake__gossip_cluster_t *badge);

/* seek.c */
void cake__gossip_seek_run(cake__gossip_t *gossip);
uint64_t cake__gossip_seek_due(const cake__gossip_t *gossip);
bool cake__gossip_is_sought(const cake__gossip_t *gossip, uint16_t node_id);

/* join.c */
void cake__gossip_knock(cake__gossip_t *gossip, const cake_addr_t *to); /* a short JOIN to whoever is there */
bool cake__gossip_is_member_addr(const cake__gossip_t *gossip, const cake_addr_t *addr); /* of a live member */
void cake__gossip_join_run(cake__gossip_t *gossip);
void cake__gossip_on_join(cake__gossip_t *gossip, cake__gossip_frame_t *frame, const cake_addr_t *from);
void cake__gossip_on_welcome(cake__gossip_t *gossip, cake__gossip_frame_t *frame, const cake_addr_t *from);
void cake__gossip_on_challenge(cake__gossip_t *gossip, cake__gossip_frame_t *frame);
void cake__gossip_on_who(cake__gossip_t *gossip, cake__gossip_frame_t *frame);
/* Answers the frame with a WHO, unless that would be larger than the frame. */
void cake__gossip_send_who(cake__gossip_t *gossip, const cake__gossip_frame_t *frame, const cake_addr_t *from);
void cake__gossip_on_held(cake__gossip_t *gossip, cake__gossip_frame_t *frame);
void cake__gossip_on_claim(cake__gossip_t *gossip, cake__gossip_frame_t *frame, const cake_addr_t *from);
void cake__gossip_send_held(cake__gossip_t *gossip, cake__gossip_dest_t to, const cake__gossip_peer_t *holder);
/* Answers the frame with a HELD. If that would be larger than the frame, it sends a WHO: the JOIN that comes in return
 * is large enough to be answered. */
void cake__gossip_answer_held(cake__gossip_t *gossip, const cake__gossip_frame_t *frame, const cake_addr_t *from,
                              const cake__gossip_peer_t *holder);
void cake__gossip_claim_start(cake__gossip_t *gossip, const cake__gossip_who_t *holder, const cake_addr_t *addr,
                              bool were_we_away);
void cake__gossip_claim_run(cake__gossip_t *gossip);
/* Takes the answer to a ping over RPC; false: that ping was not sent for a claim. */
bool cake__gossip_claim_pinged(cake__gossip_t *gossip, uint64_t token, bool is_answered,
                               const cake__gossip_who_t *answer);
void cake__gossip_leave_start(cake__gossip_t *gossip);
void cake__gossip_leave_run(cake__gossip_t *gossip);
void cake__gossip_leave_acked(cake__gossip_t *gossip);

#endif
