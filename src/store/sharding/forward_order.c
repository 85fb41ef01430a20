/* forward_order.c keeps the order of the writes that this node forwards to one key.
 *
 * The voter assigns the timestamps, so a write that arrives late wins. A write therefore leaves only if each earlier
 * write of its slots has finished, has been started by the same voter, or is ahead of it in the same message. A voter
 * starts a TTL change or a write of a data type only in a later turn, so a write of another kind waits for its reply.
 * A TTL change reads its document first, and therefore waits for the replies of all earlier writes.
 *
 * A voter that refuses a write also refuses the later writes of that shard in the same message, and the origin repeats
 * them in their order. A full disk can refuse a write after a later one has started. The earlier write is then
 * *overtaken*, and fails with its refusal, because a repetition would replace the newer value.
 *
 * If the voter of a write fails, the outcome stays unknown until the timeout. A later write does not wait that long. It
 * advances the clock to the limit of the earlier write's timestamps, and so wins even if the earlier write runs. */
#include "store/sharding/forward_private.h"
#include "store/writing/write.h"

#define SUSPECT_REPLY_MS 250u

static cake__map_t *last_tickets(const cake__store_shard_t *shard)
{
    return &forwarding_of(shard->store)->last_tickets;
}

static uint64_t key_of(const cake__store_shard_t *shard, unsigned slot)
{
    return shard->keyspace->serial << 16 | slot;
}

bool cake__tickets_draw(request_t *request)
{
    cake__map_t *last = last_tickets(request->shard);
    for (size_t i = 0; i < request->spec.slot_count; i++) {
        ticket_t *ticket = &request->tickets[request->ticket_count];
        const uint64_t key = key_of(request->shard, request->spec.slots[i]);
        ticket_t *earlier = cake__map_get_u64(last, key);
        if (earlier != NULL && earlier->request == request)
            continue;
        if (cake__map_put_u64(last, key, ticket) != 0) {
            cake__tickets_return(request, false);
            return false;
        }
        *ticket = (ticket_t){.earlier = earlier, .request = request, .key = key};
        if (earlier != NULL)
            earlier->later = ticket;
        request->ticket_count++;
    }
    return true;
}

static bool starts_late(const request_t *request)
{
    return request->spec.kind != CAKE__FORWARD_WRITE;
}

/* A voter refuses a write whose limit its clock has reached, even after it has started that write. */
static bool may_run(const request_t *request)
{
    return request->is_sent && !is_near_limit(request->shard->store, request->stamp_limit);
}

/* This node starts its own writes immediately, so they need no common message. */
static bool may_follow(const request_t *request, const request_t *earlier, bool is_sending)
{
    const cake__peer_t *peer = request->peer;
    if (earlier->peer != peer || request->spec.kind == CAKE__FORWARD_EXPIRE ||
        (starts_late(earlier) && earlier->spec.kind != request->spec.kind))
        return false;
    if (peer == NULL || earlier->is_started)
        return may_run(earlier);
    return is_sending ? earlier->is_sent && earlier->message == peer->sharding.message_count : is_queued(earlier);
}

bool cake__tickets_have_turn(const request_t *request, bool is_sending)
{
    for (const ticket_t *ticket = request->tickets; ticket < request->tickets + request->ticket_count; ticket++) {
        if (ticket->earlier != NULL && !may_follow(request, ticket->earlier->request, is_sending))
            return false;
    }
    return true;
}

/* Only the first unsent write of a slot searches for a later write that is in flight, because the writes in between
 * wait for that first write. The search stops at a write that has never been sent, as no sent write can follow it. */
bool cake__tickets_are_followed(const request_t *request)
{
    for (const ticket_t *ticket = request->tickets; ticket < request->tickets + request->ticket_count; ticket++) {
        if (ticket->earlier != NULL && !ticket->earlier->request->is_sent)
            continue;
        for (const ticket_t *later = ticket->later; later != NULL && later->request->stamp_limit != 0;
             later = later->later) {
            if (later->request->is_sent)
                return true;
        }
    }
    return false;
}

static void wake(const ticket_t *ticket)
{
    if (ticket != NULL && !ticket->request->is_sent && !cake__list_is_linked(&ticket->request->queue_link))
        cake__forward_make_due(ticket->request);
}

void cake__tickets_wake_next(const request_t *request)
{
    for (unsigned i = 0; i < request->ticket_count; i++)
        wake(request->tickets[i].later);
}

static void overtake(ticket_t *latest)
{
    for (ticket_t *ticket = latest; ticket != NULL && !ticket->is_passed; ticket = ticket->earlier)
        ticket->is_passed = ticket->request->is_overtaken = true;
}

void cake__tickets_return(request_t *request, bool may_have_run)
{
    for (ticket_t *ticket = request->tickets; ticket < request->tickets + request->ticket_count; ticket++) {
        if (may_have_run)
            overtake(ticket->earlier);
        if (ticket->earlier != NULL)
            ticket->earlier->later = ticket->later;
        if (ticket->later != NULL)
            ticket->later->earlier = ticket->earlier;
        else if (ticket->earlier != NULL) /* Replacing an entry cannot fail. */
            (void)cake__map_put_u64(last_tickets(request->shard), ticket->key, ticket->earlier);
        else
            (void)cake__map_remove_u64(last_tickets(request->shard), ticket->key);
        wake(ticket->later);
    }
    request->ticket_count = 0;
}

/* The clock advances by at most as much as it does after a restart. */
static cake_hlc_t furthest_leap(const cake_store_t *store)
{
    const uint64_t leap_ms = cake__min_u64(store->node->clock.max_drift_ms / 2, CAKE_CLOCK_RESERVE_MS);
    return cake_hlc_from_parts(cake__wall_ms(store->env) + leap_ms, 0);
}

/* A write that has been passed fails if its voter refuses it. A suspicion can be wrong, and a voter may have
 * recovered from a failure before the write, so such voters get some time. */
static bool may_pass(const request_t *earlier)
{
    const cake__peer_t *peer = earlier->peer;
    if (!earlier->is_sent || peer == NULL || earlier->stamp_limit > furthest_leap(peer->store))
        return false;
    const bool is_overdue = cake__now_ns(peer->store->env) >= earlier->sent_ns + SUSPECT_REPLY_MS * CAKE_NS_PER_MS;
    return earlier->is_in_doubt || (has_failed(peer) && peer->sharding.failed_ns > earlier->sent_ns) ||
           !cake__peer_is_there(peer) || (is_unwell(peer) && is_overdue);
}

bool cake__tickets_pass_failed(request_t *request)
{
    for (const ticket_t *ticket = request->tickets; ticket < request->tickets + request->ticket_count; ticket++) {
        request_t *earlier = ticket->earlier != NULL ? ticket->earlier->request : NULL;
        if (earlier == NULL || !may_pass(earlier) ||
            cake_node_observe(request->shard->store->node, earlier->stamp_limit) != 0)
            continue;
        earlier->is_overtaken = true;
        cake__tickets_return(earlier, true);
        return true;
    }
    return false;
}

/* A local write has no limit for its timestamps. It would therefore still run after a leap of the clock, which makes
 * even this node refuse its own forwarded write. */
bool cake__shard_admit_write(cake__store_shard_t *shard, unsigned slot)
{
    if (cake__map_get_u64(last_tickets(shard), key_of(shard, slot)) != NULL)
        return false;
    shard->may_have_staged = true;
    return true;
}

bool cake__shard_has_staged_writes(cake__store_shard_t *shard)
{
    if (!shard->may_have_staged || cake__shard_is_local(shard))
        return false;
    CAKE_LIST_FOR_EACH(link, &shard->store->writing->calls)
    {
        const cake__write_call_t *write = CAKE_CONTAINER_OF(link, cake__write_call_t, link);
        if (write->shard == shard && write->phase == CAKE__WRITE_STAGED)
            return true;
    }
    shard->may_have_staged = false;
    return false;
}
