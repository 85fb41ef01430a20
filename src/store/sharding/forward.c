/* forward.c implements the origin's side of forward.h, and sends the messages.
 *
 *     message   hail, version varint, requests and replies, the last stamp
 *     response  is_accepted u8, and then a 1 if the peer has started all writes of the message
 *     request   kind and flags u8, ID u64, shard string, timeout varint, stamp limit u64, body string, age varint?
 *     reply     0 u8, ID u64, refusal u8 (the negated error or IS_BEHIND, or 0), body string
 *
 * Only a voter with the feature LINEAGES gets the first two flags. With HAS_LEVEL, the body begins with the read level
 * as a u8. A voter that does not know that flag can therefore still skip the request, and refuses it as an unknown
 * kind.
 */
#include "store/sharding/forward.h"

#include "base/random.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/stamps.h"
#include "store/replicas/features.h"
#include "store/replicas/peers.h"
#include "store/sharding/forward_private.h"
#include "store/sharding/levels.h"
#include "store/sharding/poll.h"
#include "store/sharding/route.h"
#include "store/wire/wire.h"
#include "rpc/rpc.h"

#define MESSAGE_BYTES (1u << 20) /* A message of this size takes no further request or reply. */
#define LINGER_MS     1u  /* A message waits this long for a response, and twice as long for each message in flight. */
#define MESSAGES_MAX  12u /* This many messages to a peer can be in flight. */
#define INLINE_BYTES  (8u << 10) /* The RPC layer lets other messages overtake a message of this size. */
#define STALL_MS      2000u
#define RETURN_MS     250u   /* A reply may take this long after the voter's timeout. */
#define BYTES_PER_MS  10000u /* A large request gets additional time for a network of this speed. */
#define PAUSE_MAX_MS  32u
#define PATIENCE_PART 4u
#define AVOID_MS      250u /* After this time, a voter that was behind is asked again. */
#define SILENCE_MS    (CAKE__BEHIND_MS / 2)

/* A request is sent with a 64-bit tag, which its reply repeats. The low byte of the tag counts the attempts to send the
 * request, and the rest is the request's ID. A result of any attempt completes a read, but a refusal counts only if it
 * belongs to the latest attempt. */
#define ID_STEP (UINT8_MAX + 1)

/* ---- The origin -------------------------------------------------------------------------------------------------- */

static void release_id(request_t *request)
{
    if (request->id != 0)
        (void)cake__map_remove_u64(&forwarding_of(request->shard->store)->by_id, request->id);
    request->id = 0;
}

static void withdraw(request_t *request)
{
    if (!request->spec.is_repeatable)
        release_id(request);
    request->is_sent = request->is_started = request->is_in_doubt = false;
    cake__list_remove(&request->queue_link);
    request->shard->store->env->ops->timer_cancel(request->shard->store->env, &request->timer);
}

static size_t size_of(const cake__forward_request_t *spec)
{
    return sizeof(request_t) + spec->slot_count * sizeof(ticket_t) + spec->body.len;
}

static void finish(request_t *request, const cake__forward_outcome_t *result)
{
    cake_store_t *store = request->shard->store;
    CAKE_ASSERT(forwarding_of(store)->origin_bytes >= size_of(&request->spec));
    withdraw(request);
    release_id(request);
    cake__tickets_return(request, result->err == 0 || result->err == CAKE_EUNCERTAIN || request->has_met_full_disk);
    cake__list_remove(&request->link);
    forwarding_of(store)->origin_bytes -= size_of(&request->spec);
    cake__forward_outcome_t outcome = *result;
    outcome.has_met_full_disk = request->has_met_full_disk;
    request->done(&outcome, request->arg);
    cake__free(store->alloc, request);
}

static void fail(request_t *request, int err, const char *message)
{
    finish(request, &(cake__forward_outcome_t){.err = err, .message = message});
}

static void fail_without_voter(request_t *request)
{
    const cake__layout_t *layout = &request->shard->layout;
    const cake__members_t voters = cake__layout_voters(layout);
    char text[CAKE__SHARD_TEXT_MAX], nodes[CAKE__MEMBERS_TEXT_MAX];
    if (voters != 0)
        cake__shard_say(request->shard, text, "all its replicas (%s) are down or unreachable",
                        cake__members_text(layout, voters, nodes));
    else
        cake__shard_say(request->shard, text, "all its replicas (%s) are lost, and %s",
                        cake__members_text(layout, cake__layout_with(layout, CAKE__MEMBER_LOST), nodes),
                        cake__shard_is_lost(request->shard) ? "nobody has confirmed the loss; run datacake recover"
                                                            : "no other node has taken it over yet");
    fail(request, CAKE_ENOTENOUGHNODES, text);
}

/* A voter is not asked again after such a refusal, because the next attempt would cost as much and fail as well. */
static bool is_final(const request_t *request)
{
    return request->refusal == CAKE_ENOSPC || request->refusal == CAKE_ETOOBIG ||
           (request->refusal == CAKE_ENOTENOUGHNODES && request->spec.read_level != CAKE_NONE);
}

static void fail_at_level(request_t *request, int err)
{
    char text[CAKE__SHARD_TEXT_MAX];
    const cake__store_shard_t *shard = request->shard;
    const char *level = cake_consistency_name(request->spec.read_level);
    const cake__layout_t *layout = &shard->layout;
    const cake__members_t down = cake__layout_counted(layout) & ~cake__shard_live_members(shard);
    char nodes[CAKE__MEMBERS_TEXT_MAX];
    if (err == CAKE_ENOTENOUGHNODES && down != 0)
        cake__shard_say(shard, text, "a read at consistency level %s has too few replicas, because %s %s down", level,
                        cake__members_text(layout, down, nodes), cake__members_count(down) == 1 ? "is" : "are");
    else if (err == CAKE_ENOTENOUGHNODES)
        cake__shard_say(shard, text, "a read at consistency level %s has too few replicas", level);
    else
        cake__shard_say(shard, text, "no replica has caught up with consistency level %s in time", level);
    cake__forward_outcome_t outcome = {.err = err, .message = text};
    outcome.required = cake__shard_required(shard, request->spec.read_level);
    outcome.live = cake__shard_count_live(shard, request->spec.read_level, request->refuser);
    finish(request, &outcome);
}

static void fail_with_refusal(request_t *request)
{
    char text[CAKE__SHARD_TEXT_MAX];
    if (request->spec.read_level != CAKE_NONE &&
        (request->refusal == CAKE_ENOTENOUGHNODES || request->refusal == CAKE_ECONSISTENCY)) {
        fail_at_level(request, request->refusal);
        return;
    }
    /* A refused request has not run, but the usual text of CAKE_ECONSISTENCY describes a write that is kept. */
    const char *cause = request->refusal == CAKE_ECONSISTENCY ? "the replica has not caught up with a quorum in time"
                                                              : cake_strerror(request->refusal);
    fail(request, request->refusal, cake__shard_say(request->shard, text, "%s (on node %u)", cause, request->refuser));
}

static uint16_t voter_of(const request_t *request)
{
    return request->peer != NULL ? request->peer->node_id : request->shard->store->node->id;
}

static void time_out(request_t *request)
{
    char text[CAKE__SHARD_TEXT_MAX];
    const cake__store_shard_t *shard = request->shard;
    if (request->is_sent && !request->spec.is_repeatable) {
        (void)cake_node_observe(shard->store->node, request->stamp_limit);
        fail(request, CAKE_EUNCERTAIN,
             cake__shard_say(shard, text, "node %u did not reply in time, so the outcome of the request is unknown",
                             voter_of(request)));
    } else if (!request->is_sent && request->refusal != 0) {
        fail_with_refusal(request);
    } else if (request->spec.read_level != CAKE_NONE) {
        fail_at_level(request, CAKE_ECONSISTENCY);
    } else if (request->spec.is_repeatable) {
        fail(request, CAKE_ECONSISTENCY, cake__shard_say(shard, text, "no replica replied in time"));
    } else if (request->has_waited) {
        fail(request, CAKE_EBUSY,
             cake__shard_say(shard, text,
                             "the write was not sent, because earlier writes to its hash slot took too long"));
    } else {
        fail_without_voter(request);
    }
}

static void arm_timer(request_t *request, uint64_t delay_ms)
{
    cake_env_t *env = request->shard->store->env;
    const uint64_t end_ns = request->deadline_ns + (request->is_sent ? RETURN_MS * CAKE_NS_PER_MS : 0);
    env->ops->timer_arm(env, &request->timer, cake__min_u64(cake__deadline_ns(env, delay_ms), end_ns));
}

void cake__forward_make_due(request_t *request)
{
    withdraw(request);
    cake__list_push_back(&forwarding_of(request->shard->store)->due, &request->queue_link);
    flush_later(request->shard->store);
}

static cake__members_t chosen_member(const request_t *request)
{
    const cake__layout_t *layout = &request->shard->layout;
    return layout->epoch == request->epoch ? cake__layout_find(layout, voter_of(request)) : 0;
}

static void try_another(request_t *request)
{
    request->tried |= chosen_member(request);
    cake__forward_make_due(request);
}

static void on_timer(void *arg)
{
    request_t *request = arg;
    const uint64_t now_ns = cake__now_ns(request->shard->store->env);
    if (now_ns >= request->deadline_ns + (request->is_sent ? RETURN_MS * CAKE_NS_PER_MS : 0)) {
        time_out(request);
        return;
    }
    if (!request->is_sent && !cake__list_is_linked(&request->queue_link)) {
        cake__forward_make_due(request); /* A pause has ended. */
        return;
    }
    const cake__store_shard_t *shard = request->shard;
    const cake__members_t others = cake__layout_voters(&shard->layout) & cake__shard_live_members(shard) &
                                   ~request->tried & ~chosen_member(request);
    const bool may_leave = !request->is_sent || request->spec.is_repeatable;
    if (may_leave && others != 0 && now_ns < request->deadline_ns)
        try_another(request);
    else
        arm_timer(request, request->spec.patience_ms);
}

static bool is_local_quorum(const request_t *request)
{
    return request->spec.is_local_quorum || request->spec.read_level == CAKE_LOCAL_QUORUM;
}

/* All nodes of a data center choose the same voter, so that a read follows the writes of its client. A remote voter
 * needs every data center for local_quorum, so such a request first tries even the local voters that may fail. */
static unsigned choose_voter(const request_t *request, cake__members_t voters)
{
    const cake__store_shard_t *shard = request->shard;
    CAKE_ASSERT(voters != 0 && (voters & ~cake__layout_voters(&shard->layout)) == 0);
    const uint64_t remote_cost = UINT64_C(1) << (is_local_quorum(request) ? 36 : 33);
    unsigned best = 0;
    uint64_t least = UINT64_MAX;
    for (unsigned i = 0; i < shard->layout.count; i++) {
        const cake__shard_member_t *member = &shard->layout.members[i];
        const cake__peer_t *peer = cake__members_have(voters, i) ? cake__shard_peer(shard, i) : NULL;
        uint64_t cost = member->node_id == request->spec.preferred ? 0 : 1;
        if (peer != NULL) {
            const bool may_fail = is_unwell(peer) || (peer->refuses && !request->spec.is_repeatable);
            const uint64_t rank = cake__mix64((uint64_t)shard->index << 16 | member->node_id) >> 32;
            cost *= 2 + rank + (member->zone != shard->store->sharding->zone ? remote_cost : 0);
            cost += may_fail ? UINT64_C(1) << 35 : (uint64_t)peer->refuses << 34;
        }
        if (cake__members_have(voters, i) && cost < least) {
            least = cost;
            best = i;
        }
    }
    return best;
}

static cake__members_t voters_behind(const request_t *request)
{
    const cake__store_shard_t *shard = request->shard;
    const uint64_t now_ns = cake__now_ns(shard->store->env);
    cake__members_t behind = request->behind;
    for (unsigned i = 0; i < shard->layout.count; i++)
        behind |= shard->progress[i].behind_ns > now_ns ? 1u << i : 0;
    return behind;
}

/* Returns the voters that may replace the usual one if that is behind. In a partition between data centers, the local
 * voter falls behind, and must keep serving. The other data centers have been silent for longer by then. */
static cake__members_t find_substitutes(const request_t *request, cake__members_t voters, unsigned usual)
{
    const cake__store_shard_t *shard = request->shard;
    const uint32_t zone = shard->store->sharding->zone;
    const uint64_t now_ns = cake__now_ns(shard->store->env);
    cake__members_t substitutes = 0;
    for (unsigned i = 0; i < shard->layout.count; i++) {
        const cake__peer_t *peer = cake__members_have(voters, i) && i != usual ? cake__shard_peer(shard, i) : NULL;
        if (peer == NULL || is_unwell(peer) || peer->refuses)
            continue;
        const bool leaves_zone = shard->layout.members[usual].zone == zone && shard->layout.members[i].zone != zone;
        const bool may_leave = !is_local_quorum(request) && now_ns - peer->heard_ns < SILENCE_MS * CAKE_NS_PER_MS;
        substitutes |= !leaves_zone || may_leave ? 1u << i : 0;
    }
    return substitutes;
}

/* Sets the peer of the request to a voter that has not been tried. Returns false if the request has to wait instead,
 * because the current voters are only busy. An export checks the copy itself, and a watch gets missed writes later. */
static bool assign_voter(request_t *request, cake__members_t live)
{
    const cake__store_shard_t *shard = request->shard;
    const unsigned usual = choose_voter(request, live & ~request->tried);
    request->peer = cake__shard_peer(shard, usual);
    CAKE_ASSERT(request->peer != NULL || shard->layout.members[usual].node_id == shard->store->node->id);
    request->needs_current = false;
    if (request->peer == NULL || request->spec.kind == CAKE__FORWARD_EXPORT ||
        request->spec.kind == CAKE__FORWARD_WATCH)
        return true;
    const cake__members_t behind = voters_behind(request);
    const cake__members_t substitutes = find_substitutes(request, live & ~behind, usual);
    if (!cake__members_have(behind, usual)) {
        request->needs_current = substitutes != 0;
        return true;
    }
    if ((substitutes & ~request->tried) == 0)
        return substitutes == 0 || request->refusal != CAKE_EBUSY;
    request->peer = cake__shard_peer(shard, choose_voter(request, substitutes & ~request->tried));
    request->needs_current = true;
    return true;
}

/* The voter subtracts the age from a later time than this one, so a delay only makes the demand stricter. */
static demand_t demand_of(const request_t *request)
{
    const cake__store_shard_t *shard = request->shard;
    const bool may_list = request->spec.kind == CAKE__FORWARD_SCAN ||
                          (request->spec.kind == CAKE__FORWARD_TYPES && request->spec.is_repeatable);
    demand_t demand = {.read_level = request->spec.read_level};
    if (request->peer != NULL && !cake__peer_understands(request->peer, CAKE__FEATURE_LINEAGES))
        return demand;
    demand.needs_current = request->needs_current;
    const bool is_scanning = may_list && atomic_load(&forwarding_of(shard->store)->quorum_scans) > 0;
    const uint64_t quorum_ns = is_scanning ? shard->scan_ns : request->spec.quorum_ns;
    if (quorum_ns != 0)
        demand.age_ms = (cake__now_ns(shard->store->env) - quorum_ns) / CAKE_NS_PER_MS + 1;
    return demand;
}

/* Gives the request an ID, and returns the time that is left for it, or 0 if there is no memory. */
static uint64_t mark_as_sent(request_t *request)
{
    CAKE_ASSERT(!request->is_sent);
    CAKE_ASSERT(request->id == 0 || request->spec.is_repeatable); /* At most one voter may reply to a write. */
    cake_store_t *store = request->shard->store;
    cake__forwarding_t *forwarding = forwarding_of(store);
    const uint64_t now_ns = cake__min_u64(cake__now_ns(store->env), request->deadline_ns);
    const uint64_t left_ms = (request->deadline_ns - now_ns) / CAKE_NS_PER_MS + 1;
    /* Each process starts at other IDs, so that it ignores late replies to the process before it. The shift leaves room
     * for the attempt's byte and for counting up. */
    if (forwarding->next_id == 0)
        forwarding->next_id = store->actor >> 9 | 1;
    if (request->id == 0) {
        if (cake__map_put_u64(&forwarding->by_id, forwarding->next_id * ID_STEP, request) != 0)
            return 0;
        request->id = forwarding->next_id++ * ID_STEP;
    }
    request->attempt++;
    request->is_sent = true;
    request->sent_ns = now_ns;
    request->stamp_limit =
        request->spec.is_repeatable ? UINT64_MAX : clock_now(store) + cake_hlc_from_parts(left_ms, 0);
    return left_ms;
}

static void pause_request(request_t *request)
{
    withdraw(request);
    request->tried = request->refused;
    arm_timer(request, cake__min_u64(UINT64_C(1) << cake__min_u64(request->pauses++, 8), PAUSE_MAX_MS));
}

/* Returns false if the write has to wait until an earlier write wakes it. The timer then checks for a failed voter. */
static bool take_turn(request_t *request, bool is_sending)
{
    if (cake__tickets_have_turn(request, is_sending))
        return true;
    request->has_waited = true;
    if (!cake__tickets_pass_failed(request))
        arm_timer(request, request->spec.patience_ms);
    return false;
}

/* Fails a request that no voter can serve, and returns whether it has done so. */
static bool reject(request_t *request)
{
    const cake__store_shard_t *shard = request->shard;
    char text[CAKE__SHARD_TEXT_MAX], lacking[CAKE__LACKING_TEXT];
    if (shard->layout.load != 0 && request->spec.kind != CAKE__FORWARD_EXPORT)
        fail(request, CAKE_EUNAVAILABLE, cake__shard_say_closed(shard, text));
    else if (request->spec.read_level != CAKE_NONE &&
             !cake__replicas_may_be_asked(shard->store, CAKE__FEATURE_READ_BARRIERS) &&
             cake__replicas_lack(shard->store, CAKE__FEATURE_READ_BARRIERS, lacking))
        fail(request, CAKE_EVERSION, cake__shard_say(shard, text, "%s", lacking));
    else if (request->is_overtaken && request->refusal != 0)
        fail_with_refusal(request);
    else if (request->is_overtaken)
        fail(request, CAKE_EBUSY,
             cake__shard_say(shard, text, "the write has not run, and a later write to its hash slot has passed it"));
    else
        return false;
    return true;
}

static void route(request_t *request)
{
    cake__store_shard_t *shard = request->shard;
    if (request->epoch != shard->layout.epoch)
        request->tried = request->refused = request->behind = 0;
    request->epoch = shard->layout.epoch;
    const cake__members_t voters = cake__layout_voters(&shard->layout);
    const cake__members_t own = cake__layout_find(&shard->layout, shard->store->node->id);
    /* An ordered write stays on a local shard, where it cannot overtake the writes that were never forwarded. */
    const bool is_local = request->ticket_count > 0 && cake__shard_is_local(shard) && (own & request->refused) == 0;
    const cake__members_t live = is_local ? own : voters & (cake__shard_live_members(shard) | own) & ~request->refused;
    if (reject(request))
        return;
    if (live == 0) {
        if (is_final(request))
            fail_with_refusal(request);
        else
            fail_without_voter(request);
        return;
    }
    const bool must_wait =
        request->ticket_count > 0 && (cake__tickets_are_followed(request) || cake__shard_has_staged_writes(shard));
    request->has_waited |= must_wait;
    if ((live & ~request->tried) == 0 || must_wait || !assign_voter(request, live)) {
        pause_request(request);
        return;
    }
    if (!take_turn(request, false))
        return;
    cake__tickets_wake_next(request);
    if (request->peer != NULL) {
        cake__list_push_back(&request->peer->sharding.requests, &request->queue_link);
        flush_later(shard->store);
        arm_timer(request, request->spec.patience_ms);
        return;
    }
    const uint64_t left_ms = mark_as_sent(request);
    if (left_ms == 0) {
        pause_request(request);
        return;
    }
    arm_timer(request, request->spec.patience_ms);
    (void)cake__forward_serve(
        shard->store, NULL, request->id + request->attempt, request->spec.kind, demand_of(request),
        (cake__forwarded_t){shard, request->spec.body, shard->store->node->id, left_ms, request->stamp_limit});
}

/* The voter does not count as tried, because it serves the request if no current voter does. */
static void avoid_voter(request_t *request)
{
    cake__store_shard_t *shard = request->shard;
    const cake__members_t member = chosen_member(request);
    request->behind |= member;
    if (member != 0)
        shard->progress[__builtin_ctz(member)].behind_ns = cake__deadline_ns(shard->store->env, AVOID_MS);
    cake__forward_make_due(request);
}

void cake__forward_take_reply(cake_store_t *store, uint16_t voter, uint64_t id, int refusal, cake_slice_t body)
{
    request_t *request = cake__map_get_u64(&forwarding_of(store)->by_id, id - id % ID_STEP);
    if (request == NULL)
        return;
    if (refusal == 0) {
        finish(request, &(cake__forward_outcome_t){.message = "", .body = body, .node_id = voter});
        return;
    }
    if (!request->is_sent || id % ID_STEP != request->attempt)
        return; /* The refusal belongs to an earlier attempt. */
    if (refusal == IS_BEHIND) {
        avoid_voter(request);
        return;
    }
    request->refusal = refusal;
    request->refuser = voter_of(request);
    request->has_met_full_disk |= refusal == CAKE_ENOSPC;
    request->refused |= is_final(request) ? chosen_member(request) : 0;
    if (cake__now_ns(store->env) >= request->deadline_ns) {
        withdraw(request);
        time_out(request);
    } else if (refusal == CAKE_EBUSY && request->pauses < 2) { /* The refusal has probably corrected our clock. */
        request->pauses++;
        cake__forward_make_due(request);
    } else {
        try_another(request);
    }
}

int cake__shard_forward(cake__store_shard_t *shard, const cake__forward_request_t *spec, cake__forward_fn done,
                        void *arg)
{
    cake_store_t *store = shard->store;
    cake__forwarding_t *forwarding = forwarding_of(store);
    const size_t size = size_of(spec);
    if (store->state != CAKE__STORE_RUNNING)
        return CAKE_ECLOSED;
    if (spec->body.len > CAKE__FORWARD_BYTES_MAX)
        return CAKE_ETOOBIG;
    if (forwarding->origin_bytes > 0 && forwarding->origin_bytes + size > store->options.pending_bytes)
        return CAKE_EBUSY;
    CAKE_ASSERT(spec->slot_count == 0 || !spec->is_repeatable);
    request_t *request = cake__malloc(store->alloc, size);
    if (request == NULL)
        return CAKE_ENOMEM;
    *request = (request_t){.shard = shard, .spec = *spec, .done = done, .arg = arg};
    if (spec->body.len > 0)
        memcpy(request->tickets + spec->slot_count, spec->body.data, spec->body.len);
    request->spec.body.data = request->tickets + spec->slot_count;
    if (!cake__tickets_draw(request)) {
        cake__free(store->alloc, request);
        return CAKE_ENOMEM;
    }
    request->spec.slots = NULL; /* The array belongs to the caller. */
    const uint64_t timeout_ms =
        cake__min_u64(spec->timeout_ms != 0 ? spec->timeout_ms : store->options.timeout_ms, CAKE__TIME_MAX_MS);
    request->spec.patience_ms = spec->patience_ms != 0 ? spec->patience_ms : timeout_ms / PATIENCE_PART + 1;
    request->deadline_ns = cake__deadline_ns(store->env, timeout_ms + spec->body.len / BYTES_PER_MS);
    request->timer = CAKE_TIMER_INIT(on_timer, request);
    cake__list_init(&request->link);
    cake__list_init(&request->queue_link);
    cake__list_push_back(&forwarding->all, &request->link);
    forwarding->origin_bytes += size;
    if (spec->is_immediate)
        route(request);
    else
        cake__forward_make_due(request);
    return 0;
}

void cake__forwards_forget(cake__peer_t *peer)
{
    CAKE_LIST_FOR_EACH(link, &forwarding_of(peer->store)->all)
    {
        request_t *request = CAKE_CONTAINER_OF(link, request_t, link);
        if (request->peer == peer && request->is_sent && request->spec.is_repeatable)
            cake__forward_make_due(request);
    }
}

/* ---- Messages ---------------------------------------------------------------------------------------------------- */

typedef struct {
    cake__peer_t *peer;
    uint64_t number;
    cake__list_t requests;
    cake__list_t replies; /* The message keeps its replies until the peer has accepted it. */
    bool has_write;
} message_t;

static request_t *pop_request(cake__list_t *list)
{
    return cake__list_is_empty(list) ? NULL : CAKE_CONTAINER_OF(cake__list_pop_front(list), request_t, queue_link);
}

static void recall(request_t *request, bool is_refused)
{
    request->refused |= is_refused ? chosen_member(request) : 0;
    try_another(request);
}

/* The requests in the peer's queue leave as well, because they would probably share the fate of the message. */
static void recall_requests(message_t *message, bool is_undelivered, bool is_refused)
{
    cake__peer_t *peer = message->peer;
    peer->sharding.failed_ns = cake__now_ns(peer->store->env);
    for (request_t *request; (request = pop_request(&message->requests)) != NULL;) {
        request->is_in_doubt = true;
        if (is_undelivered || request->spec.is_repeatable)
            recall(request, is_refused);
        else
            cake__tickets_wake_next(request);
    }
    for (request_t *request; (request = pop_request(&peer->sharding.requests)) != NULL;)
        recall(request, is_refused);
}

/* The origin ignores a reply that arrives twice, so the replies of a failed message get a second attempt. That attempt
 * uses a new connection if the old one has broken. */
static void release_replies(message_t *message, bool is_lost)
{
    cake_store_t *store = message->peer->store;
    while (!cake__list_is_empty(&message->replies)) {
        reply_t *reply = CAKE_CONTAINER_OF(message->replies.next, reply_t, link);
        if (!is_lost || reply->is_repeated || store->state != CAKE__STORE_RUNNING) {
            cake__forward_free_reply(store, &reply->link);
            continue;
        }
        reply->is_repeated = true;
        cake__list_push_back(&message->peer->sharding.replies, cake__list_pop_front(&message->replies));
    }
    flush_later(store);
}

/* The server rejects a call with CAKE_ECONFLICT before any handler runs, for example while the UUID of a recovery has
 * reached only one of the two nodes. */
static void on_response(cake_reply_t *reply, void *arg)
{
    message_t *message = arg;
    cake__peer_t *peer = message->peer;
    const int err = cake_reply_err(reply);
    const cake_slice_t body = cake_reply_body(reply);
    const bool is_unsent = err != 0 && !cake__reply_was_sent(reply);
    const bool is_rejected = err == CAKE_EUNAVAILABLE || err == CAKE_ECONFLICT ||
                             (err == 0 && body.len == 1 && *(const uint8_t *)body.data == 0);
    CAKE_ASSERT(peer->sharding.messages_in_flight > 0);
    peer->sharding.messages_in_flight--;
    if (err != 0 || is_rejected)
        recall_requests(message, is_unsent || is_rejected, is_unsent && err == CAKE_ECONNECTION);
    for (request_t *request; (request = pop_request(&message->requests)) != NULL;) {
        request->is_started = body.len > 1;
        if (request->is_started)
            cake__tickets_wake_next(request);
    }
    release_replies(message, err != 0 || is_rejected);
    cake__free(peer->store->alloc, message);
    cake_reply_free(reply);
}

static void put_requests(message_t *message, cake__buf_t *out)
{
    cake__peer_t *peer = message->peer;
    while (out->len < MESSAGE_BYTES && !cake__list_is_empty(&peer->sharding.requests)) {
        request_t *request = pop_request(&peer->sharding.requests);
        if (!take_turn(request, true))
            continue;
        const uint64_t left_ms = mark_as_sent(request);
        if (left_ms == 0) {
            pause_request(request);
            continue;
        }
        request->message = message->number;
        cake__list_push_back(&message->requests, &request->queue_link);
        message->has_write |= !request->spec.is_repeatable;
        const demand_t demand = demand_of(request);
        const unsigned flags = (demand.needs_current ? NEEDS_CURRENT : 0) | (demand.age_ms != 0 ? HAS_AGE : 0) |
                               (demand.read_level != CAKE_NONE ? HAS_LEVEL : 0);
        cake__put_u8(out, (uint8_t)(request->spec.kind | flags));
        cake__put_u64(out, request->id + request->attempt);
        cake__put_string(out, cake__slice_str(request->shard->name));
        cake__put_varint(out, left_ms);
        cake__put_u64(out, request->stamp_limit);
        cake__put_varint(out, (demand.read_level != CAKE_NONE) + request->spec.body.len);
        if (demand.read_level != CAKE_NONE)
            cake__put_u8(out, (uint8_t)demand.read_level);
        cake__put_bytes(out, request->spec.body.data, request->spec.body.len);
        if (demand.age_ms != 0)
            cake__put_varint(out, demand.age_ms);
    }
}

static void put_replies(message_t *message, cake__buf_t *out)
{
    cake__list_t *replies = &message->peer->sharding.replies;
    while (out->len < MESSAGE_BYTES && !cake__list_is_empty(replies)) {
        const reply_t *reply = CAKE_CONTAINER_OF(replies->next, reply_t, link);
        cake__put_bytes(out, reply->bytes, reply->len);
        cake__list_push_back(&message->replies, cake__list_pop_front(replies));
    }
}

/* A read of a collection must not overtake an earlier write, so no message follows a large write before its response.
 * Other large messages fill the link anyway. */
static void send_message(message_t *message)
{
    cake__peer_t *peer = message->peer;
    cake_store_t *store = peer->store;
    cake__peer_sharding_t *queues = &peer->sharding;
    cake__buf_t out = {.alloc = store->alloc};
    message->number = ++queues->message_count;
    cake__put_hail(store, &out);
    cake__put_varint(&out, store->sharding->version);
    if (message->number % 2 == 0) /* Requests and replies go first in turn, so that neither starve. */
        put_requests(message, &out);
    put_replies(message, &out);
    put_requests(message, &out);
    cake__put_newest(store, &out, &out);
    const cake_slice_t body = cake__buf_slice(&out);
    if (out.err == 0 &&
        cake__store_call_moving(store, peer->node_id, "forward", &body, 1, STALL_MS, on_response, message, NULL) == 0) {
        const bool is_last = ++queues->messages_in_flight == MESSAGES_MAX ||
                             out.len >= (message->has_write ? INLINE_BYTES : MESSAGE_BYTES);
        queues->next_message_ns =
            is_last ? UINT64_MAX : cake__deadline_ns(store->env, LINGER_MS << queues->messages_in_flight);
    } else {
        recall_requests(message, true, false);
        release_replies(message, true);
        cake__free(store->alloc, message);
    }
    cake__buf_free(&out);
}

/* Sends a message if the peer's queues need one. Returns the time of the next attempt, or UINT64_MAX. */
static uint64_t flush_peer(cake__peer_t *peer)
{
    cake_env_t *env = peer->store->env;
    const cake__peer_sharding_t *queues = &peer->sharding;
    while (!cake__list_is_empty(&queues->requests) || !cake__list_is_empty(&queues->replies)) {
        if (queues->messages_in_flight > 0 && cake__now_ns(env) < queues->next_message_ns)
            return queues->next_message_ns;
        message_t *message = cake__calloc(peer->store->alloc, 1, sizeof *message);
        if (message == NULL)
            return cake__deadline_ns(env, LINGER_MS);
        message->peer = peer;
        cake__list_init(&message->requests);
        cake__list_init(&message->replies);
        send_message(message);
    }
    return UINT64_MAX;
}

static void flush(void *arg)
{
    cake_store_t *store = arg;
    cake__forwarding_t *forwarding = forwarding_of(store);
    uint64_t next_ns = UINT64_MAX;
    while (!cake__list_is_empty(&forwarding->due))
        route(pop_request(&forwarding->due));
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        next_ns = cake__min_u64(next_ns, flush_peer(CAKE_CONTAINER_OF(link, cake__peer_t, link)));
    }
    if (next_ns != UINT64_MAX)
        store->env->ops->timer_arm(store->env, &forwarding->flush_timer, next_ns);
    else
        store->env->ops->timer_cancel(store->env, &forwarding->flush_timer);
}

/* ---- Lifetime ---------------------------------------------------------------------------------------------------- */

void cake__forwarding_init(cake_store_t *store)
{
    cake__forwarding_t *forwarding = forwarding_of(store);
    cake__map_init(&forwarding->by_id, store->alloc);
    cake__map_init(&forwarding->last_tickets, store->alloc);
    cake__list_init(&forwarding->all);
    cake__list_init(&forwarding->due);
    forwarding->flush = CAKE_DEFERRED_INIT(flush, store);
    forwarding->flush_timer = CAKE_TIMER_INIT(flush, store);
    cake__route_add_handlers(store);
}

bool cake__forwarding_is_idle(const cake_store_t *store)
{
    bool is_idle = cake__list_is_empty(&forwarding_of(store)->all) && forwarding_of(store)->voter_bytes == 0;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        is_idle &= CAKE_CONTAINER_OF(link, cake__peer_t, link)->sharding.messages_in_flight == 0;
    }
    return is_idle;
}

void cake__forwarding_stop(cake_store_t *store)
{
    cake__forwarding_t *forwarding = forwarding_of(store);
    store->env->ops->defer_cancel(store->env, &forwarding->flush);
    store->env->ops->timer_cancel(store->env, &forwarding->flush_timer);
    while (!cake__list_is_empty(&forwarding->all)) {
        request_t *request = CAKE_CONTAINER_OF(forwarding->all.next, request_t, link);
        const int err = request->is_sent && !request->spec.is_repeatable ? CAKE_EUNCERTAIN : CAKE_ECLOSED;
        fail(request, err, cake_strerror(err));
    }
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__list_t *replies = &CAKE_CONTAINER_OF(link, cake__peer_t, link)->sharding.replies;
        while (!cake__list_is_empty(replies))
            cake__forward_free_reply(store, replies->next);
    }
}

void cake__forwarding_free(cake_store_t *store)
{
    cake__map_free(&forwarding_of(store)->by_id);
    cake__map_free(&forwarding_of(store)->last_tickets);
}
