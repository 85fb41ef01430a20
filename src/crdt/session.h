/* session.h: rules 3, 5 and 7: how a receiver r catches up with a sender z. Messages in, messages out: the store
 * carries them, together with the values of the records.
 *
 *   r -> z  HELLO      C, g, H of r
 *   z -> r  WELCOME    C, g, H and epoch of z; from these r chooses JOIN, DELTA or REPAIR
 *   z -> r  CHUNK...   the records whose dots are not in the C of HELLO
 *   r -> z  COMPARE    in a repair only; z answers with COMPARED
 *   z -> r  FIN        C, g, H of z at the instant of the last chunk; r joins them with its own
 *
 * The comparison of a repair goes from coarse ranges to fine ones. r sends the sums of 16 ranges. z answers which of
 * them differ, with the sums of their parts. r goes on with those parts, and in the end asks about the ids that it
 * holds in ranges that differ. So the bytes sent are in proportion to the differences, and it takes one round trip per
 * 8 bits.
 *
 * Only r changes. It stages every message in a change (replica.h). A failed check aborts the session, which is always
 * safe. There is one struct per message; session_codec.c encodes them. */
#ifndef CAKE_CRDT_SESSION_H
#define CAKE_CRDT_SESSION_H

#include "base/deadline.h"
#include "crdt/replica.h"

/* A table of retired actors (retired.h) is sent as a reference if the other side has the same one. HELLO refers to the
 * table of r, unless is_whole. WELCOME and FIN refer to it if z has the same table (`known` is its hash, 0: none). If z
 * has another table and got a reference, it says so in WELCOME (lacks_table). Then r is still OPENING, and its HELLO,
 * which is whole now, goes out again. */
typedef struct cake__hello {
    uint64_t session_id;
    bool is_whole;    /* for the encoder */
    bool knows_ended; /* does not travel. r reads the ended_count of a COMPARED, which version 0.1.0 does not */
    uint16_t node_id;
    uint64_t actor;
    cake__summary_t summary;
} cake__hello_t;

typedef struct cake__welcome {
    uint64_t session_id, token, actor, epoch;
    uint16_t node_id;
    bool is_joined, expects_compare, lacks_table;
    uint64_t known;     /* for the encoder */
    uint8_t range_bits; /* of the finest ranges that z will compare; 0: ids only */
    cake__summary_t summary;
} cake__welcome_t;

typedef struct cake__chunk {
    uint64_t session_id, token;
    uint32_t index;
    const cake_record_t *records;
    void *const *tags;               /* one per record, for cake__staged_t */
    const cake__lineage_t *lineages; /* one per record; NULL: none is known */
    size_t count;
    size_t left; /* does not travel. So many of the last records are left for another call, with only those */
} cake__chunk_t;

typedef struct cake__fin {
    uint64_t session_id, token, epoch;
    uint64_t known; /* for the encoder */
    uint32_t chunk_count;
    cake__summary_t summary;
} cake__fin_t;

/* Whether the id is a short key followed by zeroes. In messages such an id takes as many bytes as its key. */
static inline bool cake__id_is_plain(const cake_id_t *id)
{
    uint8_t rest = 0;
    for (size_t i = id->bytes[15]; i < 15; i++)
        rest |= id->bytes[i];
    return id->bytes[15] <= CAKE_ID_PLAIN_MAX && rest == 0;
}

/* Ranges of ids (ranges.h): each has 16 parts, selected by 4 more bits; the finest have up to 20 bits. */
#define CAKE__RANGE_STEP     4u
#define CAKE__RANGE_FAN      (1u << CAKE__RANGE_STEP)
#define CAKE__RANGE_BITS_MAX 20u
#define CAKE__RANGES_MAX     4096u /* of one COMPARE */

/* COMPARE has the sums of ranges in which r holds something, or ids that r asks about. */
typedef struct cake__range_sum {
    uint32_t index;
    uint64_t sum;
} cake__range_sum_t;

typedef struct cake__compare {
    uint64_t session_id, token;
    uint32_t index;
    bool is_last;
    uint8_t bits;              /* of the ranges */
    cake__range_sum_t *ranges; /* ascending by index; owned by the message, as the ids are */
    size_t range_count;
    cake_id_t *ids;
    size_t count;
} cake__compare_t;

/* A range that differs, and the sums of its parts as z has them. */
typedef struct cake__unequal {
    uint32_t index;
    uint64_t parts[CAKE__RANGE_FAN];
} cake__unequal_t;

/* What the row of r says, which the set does not keep. */
typedef struct cake__own_row {
    cake_dot_t dot;
    cake__lineage_t lineage;
    void *tag; /* for its reissue; or NULL */
} cake__own_row_t;

typedef struct cake__compared {
    uint64_t session_id, token, epoch;
    uint32_t index; /* of the COMPARE that this answers */
    uint8_t bits;   /* of the ranges, as they were asked */
    bool has_parts; /* false: these are the finest */
    cake__unequal_t *unequal;
    size_t unequal_count;
    cake_id_t *absent; /* the ids asked about for which z has no record; owned by the message */
    size_t absent_count;
    size_t ended_count; /* but for so many of the last it has a tombstone that r has seen: perhaps r's very record */
    const cake__own_row_t *rows; /* does not travel. One per absent id, where cake__receiver_needs_row; or NULL */
    size_t absent_left; /* does not travel. So many of the last ids are left for another call, with only those */
} cake__compared_t;

/* Each message type has free, encode (appends to out) and decode, which is strict: CAKE_EPARSE, CAKE_ETOOBIG,
 * CAKE_ENOMEM, and then *out needs no free. The store encodes cake__chunk_t, with keys and values. */
void cake__hello_free(cake__hello_t *message);
void cake__hello_encode(const cake__hello_t *message, cake__buf_t *out);
int cake__hello_decode(cake__hello_t *out, const cake_alloc_t *alloc, cake__reader_t *reader);
void cake__welcome_free(cake__welcome_t *message);
void cake__welcome_encode(const cake__welcome_t *message, cake__buf_t *out);
int cake__welcome_decode(cake__welcome_t *out, const cake_alloc_t *alloc, cake__reader_t *reader);
void cake__fin_free(cake__fin_t *message);
void cake__fin_encode(const cake__fin_t *message, cake__buf_t *out);
int cake__fin_decode(cake__fin_t *out, const cake_alloc_t *alloc, cake__reader_t *reader);
void cake__compare_free(cake__compare_t *message, const cake_alloc_t *alloc);
void cake__compare_encode(const cake__compare_t *message, cake__buf_t *out);
int cake__compare_decode(cake__compare_t *out, const cake_alloc_t *alloc, cake__reader_t *reader);
void cake__compared_free(cake__compared_t *message, const cake_alloc_t *alloc);
void cake__compared_encode(const cake__compared_t *message, cake__buf_t *out);
int cake__compared_decode(cake__compared_t *out, const cake_alloc_t *alloc, cake__reader_t *reader);

/* ---- the sender, z: never changes its set ------------------------------------------------------------------------ */
typedef struct cake__sender cake__sender_t;

/* token: a random number, drawn by the caller. The sender copies what it needs of hello. */
int cake__sender_new(cake_orswot_t *set, uint16_t node_id, const cake__hello_t *hello, uint64_t token,
                     cake__sender_t **out);
void cake__sender_free(cake__sender_t *sender);
int cake__sender_welcome(const cake__sender_t *sender, cake__welcome_t *out);

/* The next part of the set as it is now: up to limit records that r lacks and that were not sent yet; *count may be 0.
 * *has_fin: these were the last ones, and *fin is of the same instant (free it). If *count is 0 and there is no FIN, z
 * waits for a COMPARE, or is_looking: it has found nothing yet between the holes of HELLO, which may be millions. Then
 * call it again, between other things.
 *
 * The caller then reads the values from storage. If a row has become newer meanwhile, the newer one is sent in its
 * place. If a row has gone, the session must be given up, because its FIN would cover a record that was never sent. */
int cake__sender_next(cake__sender_t *sender, size_t limit, cake_record_t *records, size_t *count,
                      uint32_t *chunk_index, bool *has_fin, cake__fin_t *fin);
bool cake__sender_is_looking(const cake__sender_t *sender);

/* Does a piece of bounded length of the work that a comparison needs. A caller that must not pause for long calls it
 * while *has_more, between other things, before it answers a COMPARE. cake__sender_compare does what is left, all at
 * once. */
int cake__sender_step(cake__sender_t *sender, bool *has_more);

/* CAKE_ECLOSED: of another session, or after the FIN; send no answer. CAKE_EINVAL: ranges that WELCOME did not
 * offer. */
int cake__sender_compare(cake__sender_t *sender, const cake__compare_t *request, cake__compared_t *out);
uint64_t cake__sender_token(const cake__sender_t *sender);

/* ---- the receiver, r --------------------------------------------------------------------------------------------- */
typedef struct cake__receiver cake__receiver_t;

typedef enum cake__session_mode {
    CAKE__MODE_NONE,
    CAKE__MODE_JOIN,
    CAKE__MODE_DELTA,
    CAKE__MODE_REPAIR
} cake__session_mode_t;
typedef enum cake__session_phase {
    CAKE__PHASE_OPENING,
    CAKE__PHASE_RUNNING,
    CAKE__PHASE_FINISHED, /* its FIN is staged, or committed */
    CAKE__PHASE_ABORTED
} cake__session_phase_t;

int cake__receiver_new(cake_orswot_t *set, uint16_t node_id, uint64_t session_id, cake__receiver_t **out);
void cake__receiver_free(cake__receiver_t *receiver); /* aborts it first if it is still running */
const cake__hello_t *cake__receiver_hello(const cake__receiver_t *receiver);
cake__session_phase_t cake__receiver_phase(const cake__receiver_t *receiver);
cake__session_mode_t cake__receiver_mode(const cake__receiver_t *receiver);
const char *cake__receiver_reason(const cake__receiver_t *receiver); /* why it was aborted; static text */
/* The result of a session that is over. CAKE_ENOTJOINED: the sender has to catch up first. CAKE_EBUSY: a new session
 * may succeed. */
int cake__receiver_result(const cake__receiver_t *receiver);
void cake__receiver_abort(cake__receiver_t *receiver, const char *reason); /* reason: static text */

/* The memory that a running repair holds; for statistics. */
size_t cake__receiver_bytes(const cake__receiver_t *receiver);

/* Each stages a message in a change of the receiver's set. Repeated messages and those of another session or token are
 * ignored. They return 0 also if a check aborted the session: look at the phase. */
int cake__receiver_on_welcome(cake__receiver_t *receiver, cake__set_change_t *change, const cake__welcome_t *welcome);
int cake__receiver_on_chunk(cake__receiver_t *receiver, cake__set_change_t *change, const cake__chunk_t *chunk);
int cake__receiver_on_compared(cake__receiver_t *receiver, cake__set_change_t *change, const cake__compared_t *reply);
int cake__receiver_on_fin(cake__receiver_t *receiver, cake__set_change_t *change, const cake__fin_t *fin);

/* Whether the record of an id that is absent at z is written anew, unless its lineage says otherwise. */
bool cake__receiver_needs_row(const cake__receiver_t *receiver, const cake_id_t *id);
const cake__context_t *cake__receiver_theirs(const cake__receiver_t *receiver); /* C_z as of WELCOME */

/* As cake__sender_step: call it while *has_more, before cake__receiver_next_compare. While the change with the WELCOME
 * is open, there is nothing to do yet. */
int cake__receiver_step(cake__receiver_t *receiver, bool *has_more);
/* A repair that has to drop many tombstones at its end takes several changes for it: while is_finishing, begin another
 * change and go on. Only the last one joins the contexts and carries the kills. The others only drop tombstones, which
 * is safe at any time. */
bool cake__receiver_is_finishing(const cake__receiver_t *receiver);
int cake__receiver_go_on(cake__receiver_t *receiver, cake__set_change_t *change);

/* The next COMPARE, with up to limit ranges or ids. *has false: there is none now. Either answers to earlier ones are
 * needed first, or there are no more. */
int cake__receiver_next_compare(cake__receiver_t *receiver, size_t limit, bool *has, cake__compare_t *out);

/* A reissue (rule 5) is a write of our own on an existing row. If the record came from z, the tag of the chunk leads to
 * its value. If the record is ours, it is that of cake__own_row_t; if that is NULL, the caller copies key and value
 * from the storage. */

#endif
