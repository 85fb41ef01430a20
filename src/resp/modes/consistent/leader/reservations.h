/* reservations.h: keys that the leader keeps free for a transaction, so that other transactions cannot starve it.
 *
 * Reservations only ensure progress, and correctness never depends on them. They are therefore not stored, they expire,
 * and an older transaction can take them over. The oldest transaction thus gets all its keys, in whichever order it
 * discovers them. */
#ifndef CAKE_RESP_MODES_CONSISTENT_LEADER_RESERVATIONS_H
#define CAKE_RESP_MODES_CONSISTENT_LEADER_RESERVATIONS_H

#include "base/bytes.h"
#include "base/list.h"
#include "base/map.h"

/* A claimant is the transaction of the current envelope. */
typedef struct cake__claimant {
    uint64_t ticket;   /* A claimant without a ticket reserves nothing. */
    uint64_t begun_ms; /* The transaction has begun at this Unix time, which decides its age on every shard. */
    uint64_t waited_ms;
} cake__claimant_t;

typedef struct cake__reservation {
    cake__list_t link;
    cake__claimant_t holder;
    uint64_t expires_ns;
    bool is_exclusive;  /* The reservation holds back all writes, and not only the transactions that lock keys. */
    cake__buf_t hashes; /* The holder has reserved the keys with these u64, and may have lost some since. */
} cake__reservation_t;

typedef struct cake__reservations {
    cake__list_t list;
    cake__map_t by_ticket;
    cake__map_t by_key;
} cake__reservations_t;

void cake__reservations_init(cake__reservations_t *reservations, const cake_alloc_t *alloc);
/* Ends all reservations, and frees their memory. */
void cake__reservations_clear(cake__reservations_t *reservations);
void cake__reservations_expire(cake__reservations_t *reservations, uint64_t now_ns);
/* Returns the reservation of another transaction to which the claimant has to yield the key, or NULL. */
const cake__reservation_t *cake__reservations_find(const cake__reservations_t *reservations,
                                                   const cake__claimant_t *claimant, uint64_t key_hash);
/* Reserves the key, unless the claimant has to yield it or a limit is reached, and renews its other keys. */
void cake__reservations_add(cake__reservations_t *reservations, const cake__claimant_t *claimant, uint64_t key_hash,
                            bool is_exclusive, uint64_t expires_ns);
void cake__reservations_end(cake__reservations_t *reservations, uint64_t ticket);

#endif
