#include "resp/keys/parts.h"
#include "resp/protocol/request.h"

static bool on_share(void *arg, const cake__found_t *found)
{
    cake__counter_t *counter = arg;
    const cake_alloc_t *alloc = counter->plan->alloc;
    cake__share_t *share;
    if (found->key.len != counter->prefix.len + sizeof(uint64_t))
        return true;
    uint64_t run = cake__load_be((const uint8_t *)found->key.data + counter->prefix.len, sizeof run);
    int err = cake__share_parse(alloc, run, found->value, &share);
    if (err == 0 && (err = cake__shares_put(alloc, &counter->shares, share)) != 0)
        cake__free(alloc, share);
    cake__plan_fail(counter->plan, err);
    return true;
}

static cake_slice_t record_of_share(const cake__counter_t *counter, uint64_t run, uint8_t room[CAKE_KEY_MAX])
{
    memcpy(room, counter->prefix.data, counter->prefix.len);
    cake__store_be(room + counter->prefix.len, run, sizeof run);
    return cake__slice(room, counter->prefix.len + sizeof run);
}

/* One record is found much sooner than a range. But a disk has a batch before the catalog hears of it: a SET of
 * another node would show without its share, which takes what it had seen. The single share belongs to the catalog's
 * run, which is not the run of the evictor's plan. */
static void read_shares(const cake__known_t *known, cake__counter_t *counter)
{
    cake__plan_t *plan = counter->plan;
    uint8_t room[CAKE_KEY_MAX];
    cake__found_t found;
    size_t held = plan->read_count;
    if ((known->has & CAKE__HAS_OTHERS) != 0 || !plan->store->is_inline) {
        cake__plan_scan(plan, &(cake__range_t){.prefix = cake__record_bytes(&counter->prefix)}, NULL, on_share,
                        counter);
    } else if (cake__plan_get(plan, record_of_share(counter, plan->db->catalog.run, room), &found)) {
        (void)on_share(counter, &found);
        cake__let_go(plan, held);
    }
}

void cake__counter_read(const cake__parts_t *parts, cake__counter_t *counter)
{
    counter->plan = parts->plan;
    counter->below = parts->below;
    counter->gone = parts->gone;
    counter->shares = (cake__shares_t){0};
    if (parts->known != NULL && parts->below != CAKE__PLANNED) /* no share is planned behind a wipe (elements.c) */
        read_shares(parts->known, counter);
    counter->run = cake__shares_writer(&counter->shares, parts->plan->run, counter->gone, counter->below);
    counter->has_value = cake__shares_value(&counter->shares, counter->below, &counter->value) == 0;
}

void cake__counter_free(cake__counter_t *counter)
{
    cake__shares_free(counter->plan->alloc, &counter->shares);
}

static void put_share(const cake__counter_t *counter, const cake__share_t *share)
{
    cake__plan_t *plan = counter->plan;
    uint8_t room[CAKE_KEY_MAX];
    cake__buf_t value;
    cake__buf_init(&value, plan->alloc);
    cake__share_write(share, &value);
    cake__plan_fail(plan, value.err);
    plan->has_shares = true;
    cake__plan_put(plan, record_of_share(counter, counter->run, room), cake__buf_slice(&value), 0);
    cake__buf_free(&value);
}

/* After all that this node has written or seen, whatever its time of day: what is older than those must not take it. */
static cake_hlc_t now_of(const cake__counter_t *counter)
{
    cake_hlc_t after = cake_clock_last(cake_node_clock(counter->plan->store->node)) + 1;
    return cake__max_u64(cake__max_u64(cake_hlc_from_parts(counter->plan->now_ms, 0), after), counter->below);
}

void cake__counter_take(cake__counter_t *counter)
{
    cake__plan_t *plan = counter->plan;
    cake__share_t *share = NULL;
    int64_t value;
    if (cake__shares_value(&counter->shares, counter->gone, &value) != 0) /* what has only ended may come back */
        return;
    const cake__setting_t setting = {.at = now_of(counter), .is_deleted = true, .number = ++plan->changes};
    cake__plan_fail(plan,
                    cake__share_set(plan->alloc, counter->run, &counter->shares, counter->gone, &setting, &share));
    if (share != NULL)
        put_share(counter, share);
    cake__free(plan->alloc, share);
}

static cake__share_t *own_share(cake__counter_t *counter)
{
    cake__plan_t *plan = counter->plan;
    cake__share_t *share, **last = cake__shares_find(&counter->shares, counter->run);
    if (last != NULL && !cake__share_is_dropped(*last, counter->below))
        return *last;
    if (cake__share_begin(plan->alloc, counter->run, now_of(counter), ++plan->changes, &share) != 0)
        return NULL;
    if (cake__shares_put(plan->alloc, &counter->shares, share) == 0)
        return share;
    cake__free(plan->alloc, share);
    return NULL;
}

bool cake__counter_add(cake__counter_t *counter, int64_t by)
{
    cake__share_t *share = own_share(counter);
    int64_t value;
    if (share == NULL) {
        cake__plan_fail(counter->plan, CAKE_ENOMEM);
        return true;
    }
    if (cake__shares_add(&counter->shares, counter->below, counter->run, by, &value) != 0)
        return false;
    if (share->taken.writes > share->part.writes)
        share->part.sum = share->taken.sum;
    share->part.sum += (uint64_t)by;
    share->part.writes = ++counter->plan->changes;
    put_share(counter, share);
    return true;
}

cake__added_t cake__number_add(const cake_slice_t *number, int64_t by, int64_t *sum)
{
    *sum = 0;
    if (number != NULL && !cake__resp_integer(*number, sum))
        return CAKE__ADDED_TO_NO_NUMBER;
    return __builtin_add_overflow(*sum, by, sum) ? CAKE__ADDED_TOO_MUCH : CAKE__ADDED;
}
