#include "resp/modes/consistent/leader/reservations.h"

#include "resp/modes/consistent/formats/envelope.h"

#define HOLDERS_MAX 1024u
#define KEYS_MAX    (1u << 18)

void cake__reservations_init(cake__reservations_t *reservations, const cake_alloc_t *alloc)
{
    cake__list_init(&reservations->list);
    cake__map_init_unordered(&reservations->by_ticket, alloc);
    cake__map_init_unordered(&reservations->by_key, alloc);
}

static void end_reservation(cake__reservations_t *reservations, cake__reservation_t *reservation)
{
    const cake_alloc_t *alloc = reservations->by_key.alloc;
    for (cake__reader_t hashes = cake__reader(reservation->hashes.data, reservation->hashes.len);
         cake__reader_left(&hashes) > 0;) {
        const uint64_t hash = cake__get_u64(&hashes);
        if (cake__map_get_u64(&reservations->by_key, hash) == reservation)
            (void)cake__map_remove_u64(&reservations->by_key, hash);
    }
    (void)cake__map_remove_u64(&reservations->by_ticket, reservation->holder.ticket);
    cake__list_remove(&reservation->link);
    cake__buf_free(&reservation->hashes);
    cake__free(alloc, reservation);
    if (!cake__list_is_empty(&reservations->list))
        return;
    CAKE_ASSERT(reservations->by_key.count == 0);
    cake__map_clear(&reservations->by_key);
}

void cake__reservations_expire(cake__reservations_t *reservations, uint64_t now_ns)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &reservations->list)
    {
        cake__reservation_t *reservation = CAKE_CONTAINER_OF(link, cake__reservation_t, link);
        if (reservation->expires_ns <= now_ns)
            end_reservation(reservations, reservation);
    }
}

void cake__reservations_clear(cake__reservations_t *reservations)
{
    cake__reservations_expire(reservations, UINT64_MAX);
    cake__map_free(&reservations->by_ticket);
    cake__map_free(&reservations->by_key);
}

void cake__reservations_end(cake__reservations_t *reservations, uint64_t ticket)
{
    cake__reservation_t *reservation =
        reservations->by_ticket.count == 0 ? NULL : cake__map_get_u64(&reservations->by_ticket, ticket);
    if (reservation != NULL)
        end_reservation(reservations, reservation);
}

static bool is_older(const cake__claimant_t *one, const cake__claimant_t *other)
{
    return one->begun_ms != other->begun_ms ? one->begun_ms < other->begun_ms : one->ticket < other->ticket;
}

/* The holder of an exclusive reservation is at work, and would have to start again if it lost a key. */
const cake__reservation_t *cake__reservations_find(const cake__reservations_t *reservations,
                                                   const cake__claimant_t *claimant, uint64_t key_hash)
{
    const cake__reservation_t *held = cake__map_get_u64(&reservations->by_key, key_hash);
    if (held == NULL || held->holder.ticket == claimant->ticket)
        return NULL;
    const bool prevails =
        is_older(claimant, &held->holder) && (!held->is_exclusive || claimant->waited_ms >= CAKE__PREEMPTING_MS);
    return prevails ? NULL : held;
}

static cake__reservation_t *open_reservation(cake__reservations_t *reservations, uint64_t ticket)
{
    const cake_alloc_t *alloc = reservations->by_key.alloc;
    cake__reservation_t *reservation = cake__map_get_u64(&reservations->by_ticket, ticket);
    if (reservation != NULL || reservations->by_ticket.count >= HOLDERS_MAX)
        return reservation;
    reservation = cake__calloc(alloc, 1, sizeof *reservation);
    if (reservation == NULL || cake__map_put_u64(&reservations->by_ticket, ticket, reservation) != 0) {
        cake__free(alloc, reservation);
        return NULL;
    }
    reservation->hashes.alloc = alloc;
    reservation->hashes.max = KEYS_MAX * sizeof(uint64_t);
    cake__list_init(&reservation->link);
    cake__list_push_back(&reservations->list, &reservation->link);
    return reservation;
}

void cake__reservations_add(cake__reservations_t *reservations, const cake__claimant_t *claimant, uint64_t key_hash,
                            bool is_exclusive, uint64_t expires_ns)
{
    if (claimant->ticket == 0 || cake__reservations_find(reservations, claimant, key_hash) != NULL)
        return;
    cake__reservation_t *own = open_reservation(reservations, claimant->ticket);
    if (own == NULL)
        return;
    own->holder = *claimant;
    own->expires_ns = cake__max_u64(own->expires_ns, expires_ns);
    own->is_exclusive |= is_exclusive;
    if (reservations->by_key.count >= KEYS_MAX || cake__map_get_u64(&reservations->by_key, key_hash) == own)
        return;
    cake__put_u64(&own->hashes, key_hash);
    if (own->hashes.err == 0)
        (void)cake__map_put_u64(&reservations->by_key, key_hash, own);
}
