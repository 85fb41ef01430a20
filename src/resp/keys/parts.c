#include "resp/keys/parts.h"

#include "store/documents/expiry.h"
#include "store/documents/lease.h"

static cake_slice_t bytes_of(const cake__wipe_key_t *key)
{
    return cake__slice(key->data, key->len);
}

static void read_life(cake__parts_t *parts)
{
    cake__wipe_key_t wipe, lease;
    cake__found_t wiped = {0}, leased = {0};
    if (!cake__wipe_key(cake__record_bytes(&parts->prefix), &wipe))
        return;
    cake__lease_key(&wipe, &lease);
    bool has_wipe = cake__plan_get(parts->plan, bytes_of(&wipe), &wiped);
    bool has_lease = cake__plan_get(parts->plan, bytes_of(&lease), &leased);
    parts->gone = parts->below = cake__max_u64(parts->below, has_wipe ? wiped.hlc : 0);
    uint64_t ends_ms = has_lease && leased.hlc >= parts->gone ? cake__lease_at(leased.key, leased.value) : 0;
    /* a lease that is not written yet will not be over before it is (store/writing/write.c) */
    parts->is_over = leased.hlc != CAKE__PLANNED && cake__is_over(parts->plan->store, ends_ms);
    parts->ends_ms = parts->is_over ? 0 : ends_ms;
    if (parts->is_over)
        parts->below = cake__max_u64(parts->below, cake_hlc_from_parts(ends_ms, 0));
}

static bool begin(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake__known_t *known, cake__parts_t *out)
{
    out->plan = plan;
    out->kind = kind;
    out->known = known;
    out->gone = out->below = plan->cleared_below;
    out->ends_ms = 0;
    out->is_over = false;
    if (plan->err != 0 || !cake__prefix_of(kind, key, &out->prefix))
        return false;
    if (known != NULL && (known->has & CAKE__HAS_LIFE(kind)) != 0)
        read_life(out);
    return true;
}

bool cake__parts_find(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out)
{
    cake__known_t *known = cake__catalog_find(&plan->db->catalog, key);
    return known != NULL && (known->has & CAKE__HAS_PARTS(kind)) != 0 && begin(plan, kind, key, known, out);
}

bool cake__parts_are_left(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out)
{
    cake__known_t *known = cake__catalog_find(&plan->db->catalog, key);
    unsigned has = known == NULL ? 0 : known->has & (CAKE__HAS_PARTS(kind) | CAKE__HAS_LIFE(kind));
    return has != 0 && begin(plan, kind, key, known, out) &&
           (has != CAKE__HAS_LIFE(kind) || out->ends_ms != 0 || out->is_over);
}

void cake__refuse_key(cake__plan_t *plan)
{
    cake__plan_refuse(plan, "a key must be 1 to 450 bytes long");
}

bool cake__parts_open(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out)
{
    if (begin(plan, kind, key, cake__catalog_find(&plan->db->catalog, key), out))
        return true;
    cake__refuse_key(plan);
    return false;
}

/* What has ended is wiped before its lease is replaced: else it would be there again. */
void cake__parts_end_at(cake__parts_t *parts, uint64_t ends_ms)
{
    cake__wipe_key_t wipe, lease;
    uint8_t value[CAKE__LEASE_BYTES];
    if (ends_ms == parts->ends_ms || !cake__wipe_key(cake__record_bytes(&parts->prefix), &wipe))
        return;
    cake__lease_key(&wipe, &lease);
    if (parts->is_over)
        cake__plan_wipe(parts->plan, cake__record_bytes(&parts->prefix), parts->below);
    cake__lease_put(ends_ms, value);
    if (ends_ms != 0)
        cake__plan_put(parts->plan, bytes_of(&lease), cake__slice(value, sizeof value), 0);
    else
        cake__plan_delete(parts->plan, bytes_of(&lease));
    parts->ends_ms = ends_ms;
    parts->is_over = false;
}
