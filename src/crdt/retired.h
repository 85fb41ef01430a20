/* retired.h: actors that no longer write, folded into a table that contexts share (rule 8).
 *
 *      context  a: 1..7 9..12     b: 1..3     c: 1..90    d: 1..5           g  b: 2   c: 88
 *                                  └─ b, c, d are of runs that have ended; all replicas have the same of them
 *      context  a: 1..7 9..12  + table #4f1c { b: 3, c: 90, d: 5 }           g  -
 *
 * Every restart takes a new actor (rule 6). So each restart adds an entry to C, and perhaps one to g, and every message
 * that carries them grows. When the process of an actor is gone, and all replicas know all its writes, the actor moves
 * from the list to the table. Two replicas with the same table refer to it by its hash: a thousand restarts take 9
 * bytes in a message. Copies of a context share the table, so changes do not pay for it either.
 *
 * Rule 8. r may fold actor a at seq b if C_r has exactly 1..b of a, without a hole, and each registered replica (as in
 * rule 4) has acknowledged all of them. Then a:1..b stays in C, by way of the table, and counts as dropped: g[a] = b.
 *
 * Why it is safe. C is the same set of dots as before, so checks that only look at C give the same results. g only
 * grows, and G may contain more than was dropped (docs/internals/crdt.md, "Why the rules preserve the invariants").
 * That makes the checks "G in C" stricter, and erases nothing. So even if an actor is folded too early, or still lives,
 * it costs repair sessions and not a write. If a dot above b turns up after all, the actor is listed again, beside its
 * entry in the table, which then stands for g[a].
 *
 * Why it costs no repair. A peer passes the check "G_r in C_z" if it has a:1..b, and every registered replica has that
 * durably. A replica that was away too long is no longer registered, and may lack some of a:1..b. Then the check fails,
 * and it comes back by a repair, as after any drop that it missed. The repair compares each of its records: what z has
 * seen and no longer holds is killed (the table says that z has seen it), and what z never saw is written anew. So
 * nothing revives, and nothing is lost.
 *
 * Why the entries are kept for ever, 16 bytes per restart on each replica. Without the number of the actor, a replica
 * could not tell a record that it has seen deleted from one that it never saw. Actors are random numbers, so nothing
 * shorter is exact.
 *
 * When FIN joins two tables, the result is their union; of two entries of one actor the greater one counts, since both
 * are in C and in G of the union.
 *
 * Invariants: entries are sorted by actor; seq >= 1, count >= 1; a table never changes once it is shared; a context
 * lists an actor of its table only if it has more dots than the entry. */
#ifndef CAKE_CRDT_RETIRED_H
#define CAKE_CRDT_RETIRED_H

#include "base/bytes.h"

/* Entries up to which actors are folded, and those of a received table: tables are joined, too. What a storage has is
 * bounded by its bytes only. */
#define CAKE__RETIRED_MAX       1048576u
#define CAKE__RETIRED_TAKEN_MAX (4 * CAKE__RETIRED_MAX)

typedef struct cake__retired {
    uint32_t references; /* atomic: contexts may be copied on any thread */
    uint32_t count;
    uint64_t hash; /* names the table; never 0 */
    uint64_t sum;  /* what its actors add to the hash of a context */
    const cake_alloc_t *alloc;
    struct cake__retired_entry {
        uint64_t actor, seq;
    } entries[];
} cake__retired_t;

/* NULL is the empty table everywhere. */
cake__retired_t *cake__retired_share(cake__retired_t *table);
void cake__retired_release(cake__retired_t *table);
bool cake__retired_same(const cake__retired_t *a, const cake__retired_t *b);
uint64_t cake__retired_seq(const cake__retired_t *table, uint64_t actor); /* 0: not in it */

/* Make a table from sorted entries, and the union of two. Release *out. 0 or CAKE_ENOMEM. */
int cake__retired_new(const cake_alloc_t *alloc, const struct cake__retired_entry *entries, uint32_t count,
                      cake__retired_t **out);
int cake__retired_union(const cake_alloc_t *alloc, cake__retired_t *a, cake__retired_t *b, cake__retired_t **out);

/* Encoding: varint count; per entry: actor u64, varint seq. Decoding: CAKE_EPARSE (also for a count of 0), CAKE_ETOOBIG
 * (more entries than `most`), CAKE_ENOMEM. */
void cake__retired_encode(const cake__retired_t *table, cake__buf_t *out);
int cake__retired_decode(const cake_alloc_t *alloc, cake__reader_t *reader, uint32_t most, cake__retired_t **out);

/* What the run 1..seq of an actor adds to the hash of a context. */
uint64_t cake__actor_hash(uint64_t actor, uint64_t base);

#endif
