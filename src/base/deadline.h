/* deadline.h: how a document with a deadline is kept. Its value begins with a head, and a bit in the seq of the row
 * says so. Storages keep both as they are, and cake_doc_new takes them apart.
 *
 *      head      deadline u64: Unix ms, or CAKE__NO_DEADLINE | follows u8 | since u56 (crdt/extension.h) | what follows
 *      lineage   (1) actor u64 | seq u64 | earliest deadline u64
 *      original  (2) version u64 | stamp u64 | 0 u64
 *      both      (3) lineage | version u64 | stamp u64 | the lineage's root: actor u64 | seq u64          big-endian */
#ifndef CAKE_BASE_DEADLINE_H
#define CAKE_BASE_DEADLINE_H

#include "base/bytes.h"

#define CAKE__SEQ_EXPIRES    (UINT64_C(1) << 61)
#define CAKE__DEADLINE_BYTES 16u /* without a lineage */
#define CAKE__GONE_MS        1u  /* the deadline of documents that are gone */
#define CAKE__LINEAGE_BYTES  24u
#define CAKE__BOTH_BYTES     56u
#define CAKE__NO_DEADLINE    UINT64_MAX /* it had one, and stays now */

enum { CAKE__LINEAGE_FOLLOWS = 1, CAKE__ORIGINAL_FOLLOWS, CAKE__BOTH_FOLLOW };

/* The write that a repair has written anew: the stamp of its version, and its own. An extension of such a copy names
 * that version, too, and has the stamp 0 while it is no copy itself. version 0: neither. */
typedef struct cake__original {
    uint64_t version, hlc;
} cake__original_t;

/* What an extension or a copy comes from. Who has seen that write and holds nothing of the document has seen it end:
 * before earliest_ms, by a delete. */
typedef struct cake__lineage {
    cake_dot_t dot;       /* of the version, or of an earlier extension of it; seq 0: not known */
    uint64_t earliest_ms; /* of the deadlines of that write and of those between; or CAKE__NO_DEADLINE */
    cake_dot_t root;      /* of the version; seq 0: that is `dot` */
    cake__original_t original;
} cake__lineage_t;

/* Of an extension of a write that has this lineage, dot and deadline (0: none). Once the earliest deadline has come it
 * says nothing any more, so then the lineage goes on from that write. */
static inline cake__lineage_t cake__lineage_next(cake__lineage_t lineage, cake_dot_t dot, uint64_t deadline_ms,
                                                 uint64_t now_ms)
{
    if (lineage.dot.seq == 0 || lineage.earliest_ms <= now_ms) {
        lineage.root = lineage.root.seq != 0 ? lineage.root : lineage.dot;
        lineage.dot = dot;
        lineage.earliest_ms = CAKE__NO_DEADLINE;
    }
    if (deadline_ms != 0)
        lineage.earliest_ms = cake__min_u64(lineage.earliest_ms, deadline_ms);
    lineage.original.hlc = 0;
    return lineage;
}

static inline uint8_t cake__lineage_follows(const cake__lineage_t *lineage)
{
    if (lineage->dot.seq == 0)
        return lineage->original.version == 0 ? 0 : CAKE__ORIGINAL_FOLLOWS;
    return lineage->original.version == 0 && lineage->root.seq == 0 ? CAKE__LINEAGE_FOLLOWS : CAKE__BOTH_FOLLOW;
}

static inline size_t cake__head_len(uint8_t follows)
{
    return CAKE__DEADLINE_BYTES + (follows == 0                   ? 0
                                   : follows == CAKE__BOTH_FOLLOW ? CAKE__BOTH_BYTES
                                                                  : CAKE__LINEAGE_BYTES);
}

/* Of the head that the value begins with; 0: it is too short for one. */
static inline size_t cake__deadline_len(cake_slice_t value)
{
    if (value.len < CAKE__DEADLINE_BYTES)
        return 0;
    size_t len = cake__head_len(((const uint8_t *)value.data)[8]);
    return len <= value.len ? len : 0;
}

static inline uint64_t cake__deadline_ms(const void *head) /* 0: none */
{
    uint64_t deadline_ms = cake__load_be(head, 8);
    return deadline_ms == CAKE__NO_DEADLINE ? 0 : deadline_ms;
}

static inline uint64_t cake__deadline_since(const void *head)
{
    return cake__load_be((const uint8_t *)head + 9, 7);
}

static inline uint8_t cake__deadline_follows(cake_slice_t value)
{
    return cake__deadline_len(value) == 0 ? 0 : ((const uint8_t *)value.data)[8];
}

static inline cake__original_t cake__deadline_original(cake_slice_t value)
{
    uint8_t follows = cake__deadline_follows(value);
    if (follows != CAKE__ORIGINAL_FOLLOWS && follows != CAKE__BOTH_FOLLOW)
        return (cake__original_t){0, 0};
    const uint8_t *at = (const uint8_t *)value.data + CAKE__DEADLINE_BYTES;
    at += follows == CAKE__BOTH_FOLLOW ? CAKE__LINEAGE_BYTES : 0;
    return (cake__original_t){cake__load_be(at, 8), cake__load_be(at + 8, 8)};
}

static inline cake__lineage_t cake__deadline_lineage(cake_slice_t value)
{
    cake__lineage_t lineage = {.original = cake__deadline_original(value)};
    uint8_t follows = cake__deadline_follows(value);
    if (follows != CAKE__LINEAGE_FOLLOWS && follows != CAKE__BOTH_FOLLOW)
        return lineage;
    const uint8_t *at = (const uint8_t *)value.data + CAKE__DEADLINE_BYTES;
    lineage.dot = (cake_dot_t){cake__load_be(at, 8), cake__load_be(at + 8, 8)};
    lineage.earliest_ms = cake__load_be(at + 16, 8);
    if (follows == CAKE__BOTH_FOLLOW)
        lineage.root = (cake_dot_t){cake__load_be(at + 40, 8), cake__load_be(at + 48, 8)};
    return lineage;
}

/* Of a head that is there: it keeps its length. */
static inline void cake__deadline_change(void *head, uint64_t deadline_ms, uint64_t since)
{
    cake__store_be(head, deadline_ms == 0 ? CAKE__NO_DEADLINE : deadline_ms, 8);
    cake__store_be((uint8_t *)head + 9, since, 7);
}

/* Makes one without a lineage. */
static inline void cake__deadline_put(void *head, uint64_t deadline_ms, uint64_t since)
{
    ((uint8_t *)head)[8] = 0;
    cake__deadline_change(head, deadline_ms, since);
}

/* The head has room for it: cake__head_len(cake__lineage_follows(lineage)). */
static inline void cake__deadline_add(void *head, const cake__lineage_t *lineage)
{
    const uint64_t words[] = {lineage->dot.actor,        lineage->dot.seq,      lineage->earliest_ms,
                              lineage->original.version, lineage->original.hlc, lineage->root.actor,
                              lineage->root.seq};
    uint8_t follows = cake__lineage_follows(lineage), *at = (uint8_t *)head + CAKE__DEADLINE_BYTES;
    size_t first = follows == CAKE__ORIGINAL_FOLLOWS ? CAKE__LINEAGE_BYTES / 8 : 0;
    ((uint8_t *)head)[8] = follows;
    for (size_t i = 0; CAKE__DEADLINE_BYTES + 8 * i < cake__head_len(follows); i++)
        cake__store_be(at + 8 * i, words[first + i], 8);
}

#endif
