#include "resp/modes/consistent/leader/claims.h"

#include "base/bytes.h"

#define CLAIMS_MAX 4096u
#define KEYS_MAX   (1u << 18)

/* The claims of one key form a ring in the order of their age. The map has the oldest one, and the youngest one
 * precedes it in the ring. */
typedef struct cake__claimed_key {
    cake__list_t link;
    const cake__claim_t *claim;
    struct cake__claimed_key *next; /* This is the next key of the same claim. */
    uint64_t hash;
    bool pins;
} claimed_key_t;

static cake__claim_t *claim_of(const cake__list_t *link)
{
    return CAKE_CONTAINER_OF((uintptr_t)link, cake__claim_t, link);
}

static claimed_key_t *key_of(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, claimed_key_t, link);
}

/* A request without a ticket cannot wait in the queue, so it loses a tie. */
static bool is_older(const cake__claim_t *claim, const cake__claimant_t *claimant)
{
    const cake__claimant_t *holder = &claim->holder;
    if (holder->ticket == claimant->ticket)
        return false;
    return holder->begun_ms != claimant->begun_ms ? holder->begun_ms < claimant->begun_ms
                                                  : claimant->ticket == 0 || holder->ticket < claimant->ticket;
}

void cake__claims_init(cake__claims_t *claims, const cake_alloc_t *alloc)
{
    *claims = (cake__claims_t){.expiry_ns = UINT64_MAX};
    cake__list_init(&claims->list);
    cake__map_init_unordered(&claims->by_ticket, alloc);
    cake__map_init_unordered(&claims->by_key[0], alloc);
    cake__map_init_unordered(&claims->by_key[1], alloc);
}

/* Replacing an entry of a map cannot fail. */
static void remove_key(cake__claims_t *claims, claimed_key_t *key)
{
    cake__map_t *map = &claims->by_key[key->pins];
    if (!cake__list_is_linked(&key->link))
        (void)cake__map_remove_u64(map, key->hash);
    else if (cake__map_get_u64(map, key->hash) == key)
        (void)cake__map_put_u64(map, key->hash, key_of(key->link.next));
    cake__list_remove(&key->link);
    cake__free(map->alloc, key);
    claims->key_count--;
}

static void end_claim(cake__claims_t *claims, cake__claim_t *claim)
{
    for (claimed_key_t *key = claim->keys, *next; key != NULL; key = next) {
        next = key->next;
        remove_key(claims, key);
    }
    (void)cake__map_remove_u64(&claims->by_ticket, claim->holder.ticket);
    cake__list_remove(&claim->link);
    cake__free(claims->by_ticket.alloc, claim);
    claims->has_changed = !cake__list_is_empty(&claims->list);
    if (claims->has_changed)
        return;
    CAKE_ASSERT(claims->key_count == 0 && claims->by_key[0].count == 0 && claims->by_key[1].count == 0);
    cake__map_clear(&claims->by_key[0]);
    cake__map_clear(&claims->by_key[1]);
}

void cake__claims_expire(cake__claims_t *claims, uint64_t now_ns)
{
    if (now_ns < claims->expiry_ns)
        return;
    claims->expiry_ns = UINT64_MAX;
    CAKE_LIST_FOR_EACH_SAFE(link, &claims->list)
    {
        if (claim_of(link)->expires_ns <= now_ns)
            end_claim(claims, claim_of(link));
        else
            claims->expiry_ns = cake__min_u64(claims->expiry_ns, claim_of(link)->expires_ns);
    }
}

void cake__claims_clear(cake__claims_t *claims)
{
    cake__claims_expire(claims, UINT64_MAX);
    cake__map_free(&claims->by_ticket);
    cake__map_free(&claims->by_key[0]);
    cake__map_free(&claims->by_key[1]);
}

cake__claim_t *cake__claims_find(const cake__claims_t *claims, uint64_t ticket)
{
    return claims->by_ticket.count == 0 ? NULL : cake__map_get_u64(&claims->by_ticket, ticket);
}

void cake__claims_end(cake__claims_t *claims, uint64_t ticket)
{
    cake__claim_t *claim = cake__claims_find(claims, ticket);
    if (claim != NULL)
        end_claim(claims, claim);
}

static cake__claim_t *add_claim(cake__claims_t *claims, const cake__claimant_t *claimant)
{
    const cake_alloc_t *alloc = claims->by_ticket.alloc;
    if (claimant->ticket == 0 || claims->by_ticket.count >= CLAIMS_MAX)
        return NULL;
    cake__claim_t *claim = cake__calloc(alloc, 1, sizeof *claim);
    if (claim == NULL || cake__map_put_u64(&claims->by_ticket, claimant->ticket, claim) != 0) {
        cake__free(alloc, claim);
        return NULL;
    }
    cake__list_t *older = claims->list.prev;
    while (older != &claims->list && !is_older(claim_of(older), claimant))
        older = older->prev;
    claim->holder = *claimant;
    cake__list_init(&claim->link);
    cake__list_insert_before(older->next, &claim->link);
    return claim;
}

cake__claim_t *cake__claims_open(cake__claims_t *claims, const cake__claimant_t *claimant, uint64_t expires_ns)
{
    cake__claim_t *claim = cake__claims_find(claims, claimant->ticket);
    if (claim == NULL && (claim = add_claim(claims, claimant)) == NULL)
        return NULL;
    claim->expires_ns = cake__max_u64(claim->expires_ns, expires_ns);
    claim->need.kind = CAKE__NEEDS_NOTHING;
    claims->expiry_ns = cake__min_u64(claims->expiry_ns, claim->expires_ns);
    return claim;
}

/* Returns the youngest entry of the ring that is not younger than the claim, or NULL. The search also visits the
 * claim's own keys, so that a renewal does not walk the whole ring of a contended key. */
static claimed_key_t *find_place(claimed_key_t *oldest, const cake__claim_t *claim)
{
    if (oldest == NULL || !is_older(oldest->claim, &claim->holder))
        return oldest != NULL && oldest->claim == claim ? oldest : NULL;
    claimed_key_t *place = key_of(oldest->link.prev);
    for (claimed_key_t *own = claim->keys; is_older(claim, &place->claim->holder); place = key_of(place->link.prev)) {
        if (own != NULL && own->hash == oldest->hash && own->pins == oldest->pins)
            return own;
        own = own != NULL ? own->next : NULL;
    }
    return place;
}

void cake__claims_add_key(cake__claims_t *claims, cake__claim_t *claim, uint64_t key_hash, bool pins)
{
    cake__map_t *map = &claims->by_key[pins];
    claimed_key_t *oldest = cake__map_get_u64(map, key_hash), *place = find_place(oldest, claim);
    if ((place != NULL && place->claim == claim) || claims->key_count >= KEYS_MAX)
        return;
    claimed_key_t *key = cake__malloc(map->alloc, sizeof *key);
    if (key == NULL || (place == NULL && cake__map_put_u64(map, key_hash, key) != 0)) {
        cake__free(map->alloc, key);
        return;
    }
    *key = (claimed_key_t){.claim = claim, .next = claim->keys, .hash = key_hash, .pins = pins};
    cake__list_init(&key->link);
    if (oldest != NULL)
        cake__list_insert_before(place != NULL ? place->link.next : &oldest->link, &key->link);
    claim->keys = key;
    claims->key_count++;
}

static bool has_older_claim(const cake__map_t *map, const cake__claimant_t *claimant, uint64_t key_hash)
{
    const claimed_key_t *oldest = map->count == 0 ? NULL : cake__map_get_u64(map, key_hash);
    return oldest != NULL && is_older(oldest->claim, claimant);
}

bool cake__claims_hold_key(const cake__claims_t *claims, const cake__claimant_t *claimant, uint64_t key_hash,
                           cake__yield_t yield)
{
    return (yield >= CAKE__YIELDS_TO_PINS && has_older_claim(&claims->by_key[1], claimant, key_hash)) ||
           (yield == CAKE__YIELDS_TO_ALL && has_older_claim(&claims->by_key[0], claimant, key_hash));
}

bool cake__claims_precede(const cake__claims_t *claims, const cake__claimant_t *claimant)
{
    return !cake__list_is_empty(&claims->list) && is_older(claim_of(claims->list.next), claimant);
}
