/* paxos: one register (CASPaxos: Rystsov, 2018) as pure steps. They are given what came, and say what to keep and what
 * to send: no clock, no network, no disk. docs/internals/paxos.md has the rules that comments cite by their numbers.
 *
 *   paxos.h      ballots; the configuration, which says whose answers count
 *   row.h        what a register holds, and how changes make the next row of the last
 *   acceptor.h   what an acceptor may promise, take and forget
 *   proposer.h   a round: prepare, decide, accept */
#ifndef CAKE_PAXOS_PAXOS_H
#define CAKE_PAXOS_PAXOS_H

#include "base/bytes.h"

/* Numbers follow the clock, as stamps do, but need not: a wrong one costs a round trip. `run` is random for each start
 * of a proposer, so no two attempts have the same ballot. All zero: that of a row which is not there. */
typedef struct cake__ballot {
    uint64_t number, run;
} cake__ballot_t;

#define CAKE__BALLOT_NONE  ((cake__ballot_t){0, 0})
#define CAKE__PAXOS_SECOND (UINT64_C(1000) << 16) /* in numbers of ballots, and in versions */
#define CAKE__PAXOS_CLOCK  (UINT64_C(1) << 62)    /* no clock takes these further: there is always room to count on */

static inline int cake__ballot_compare(cake__ballot_t a, cake__ballot_t b)
{
    return a.number != b.number ? (a.number > b.number) - (a.number < b.number) : (a.run > b.run) - (a.run < b.run);
}

static inline void cake__put_ballot(cake__buf_t *out, cake__ballot_t ballot)
{
    cake__put_u64(out, ballot.number);
    cake__put_u64(out, ballot.run);
}

static inline cake__ballot_t cake__get_ballot(cake__reader_t *reader)
{
    uint64_t number = cake__get_u64(reader);
    return (cake__ballot_t){number, cake__get_u64(reader)};
}

/* ---- the configuration ------------------------------------------------------------------------------------------- */

#define CAKE__ACCEPTORS_MAX 7u
#define CAKE__VOTERS_MAX    (2 * CAKE__ACCEPTORS_MAX) /* old and new ones */

typedef uint32_t cake__voters_t; /* bit i: voters[i] of a configuration */

/* An acceptor is a storage, not a node: who has lost its disk, or runs on a copy, is another one. */
typedef struct cake__voter_entry {
    uint16_t node_id;
    uint64_t storage;
    uint64_t since; /* the epoch in which it joined: what it had before that does not count */
} cake__voter_entry_t;

/* Each epoch of a set has one configuration. Invariants: each voter is old or new; `old` is never empty; `new` is empty
 * unless the set changes. */
typedef struct cake__configuration {
    uint64_t set; /* random; 0: there is none, and all else is zero */
    uint64_t formed_ms;
    uint64_t epoch;
    cake__voters_t old, new;
    unsigned count;
    cake__voter_entry_t voters[CAKE__VOTERS_MAX];
} cake__configuration_t;

static inline cake__voters_t cake__all_voters(const cake__configuration_t *configuration)
{
    return configuration->old | configuration->new;
}

static inline bool cake__is_majority(cake__voters_t some, cake__voters_t of)
{
    return 2 * __builtin_popcount(some & of) > __builtin_popcount(of);
}

/* While the set changes: a majority of the old and one of the new. */
bool cake__is_quorum(const cake__configuration_t *configuration, cake__voters_t some);
int cake__voter_find(const cake__configuration_t *configuration, uint16_t node_id, uint64_t storage); /* -1: none */

/* The two steps of a change. Those of `wanted` that are not there yet join; their `since` is not read. */
cake__configuration_t cake__configuration_joint(const cake__configuration_t *from, const cake__voter_entry_t *wanted,
                                                unsigned count);
cake__configuration_t cake__configuration_final(const cake__configuration_t *joint);
/* Returns the successor of a joint configuration that has only its old voters. */
cake__configuration_t cake__configuration_reverted(const cake__configuration_t *joint);

void cake__put_configuration(cake__buf_t *out, const cake__configuration_t *configuration);
void cake__get_configuration(cake__reader_t *reader, cake__configuration_t *out); /* none that breaks an invariant */

#endif
