/* forward.c: all changes of a key go to one proposer, so that rounds do not stop each other. Nothing rests on it but
 * speed: who does not hear from that node sends the change to the next, or proposes it itself, under the same id. A
 * node that is the only one to change a key is told so, and saves the way there and back until it meets a rival.
 *
 *   caller   ── change ──>  proposer      each in a call that is answered at once
 *            <── result ──
 *            ── nothing ─>                every PROBE_MS meanwhile: silence is noticed, and a slow disk is none */
#include "register/calls.h"

#include "register/view.h"
#include "rpc/resume.h"

#define PROBE_MS     50u
#define SILENCE_MS   150u /* and two round trips */
#define SHUNNED_MS   1000u
#define FORWARDS_MAX 3u

static uint64_t weight_of(const cake__voter_entry_t *voter, uint64_t name_hash)
{
    return cake__mix64(name_hash ^ voter->storage);
}

unsigned cake__proposer_rank(const cake__configuration_t *configuration, cake_slice_t name, unsigned voter)
{
    const uint64_t hash = cake__hash_bytes(name.data, name.len), own = weight_of(&configuration->voters[voter], hash);
    unsigned rank = 0;
    for (unsigned i = 0; i < configuration->count; i++)
        rank += weight_of(&configuration->voters[i], hash) > own;
    return rank;
}

/* ---- letters ----------------------------------------------------------------------------------------------------- */

static void want_mail(cake__register_peer_t *peer)
{
    cake_registers_t *registers = peer->registers;
    if (!cake__list_is_linked(&peer->mail_link))
        cake__list_push_back(&registers->calls->mailing, &peer->mail_link);
    registers->env->ops->defer(registers->env, &registers->calls->mail);
}

static bool post(cake__register_peer_t *peer, const cake__letter_t *letter)
{
    cake__buf_t *items = &peer->mail.items;
    const size_t len = items->len;
    if (len > CAKE__OUTBOX_BYTES || peer->registers->is_stopping)
        return false;
    cake__put_letter(items, letter);
    if (items->err != 0) {
        items->err = 0;
        items->len = len;
        return false;
    }
    want_mail(peer);
    return true;
}

static void take_all_back(cake__register_peer_t *peer)
{
    peer->shunned_until_ns = cake__deadline_ns(peer->registers->env, SHUNNED_MS);
    while (!cake__list_is_empty(&peer->forwarded))
        cake__forward_take_back(CAKE_CONTAINER_OF(peer->forwarded.next, cake__register_call_t, link));
}

static void on_mailed(void *arg, bool has_come, cake__reader_t *nothing)
{
    cake__register_peer_t *peer = arg;
    peer->mail.under_way--;
    if (peer->registers->is_stopping)
        return;
    if (has_come && peer->timed_ns != 0) /* one that was paused is not far away for that */
        peer->round_trip_ns =
            cake__min_u64(peer->heard_ns - peer->timed_ns, 2 * peer->round_trip_ns + PROBE_MS * CAKE_NS_PER_MS);
    peer->timed_ns = 0;
    if (!has_come)
        take_all_back(peer);
    if (peer->mail.items.len > 0)
        want_mail(peer);
}

void cake__forward_send(void *arg)
{
    cake_registers_t *registers = arg;
    for (cake__list_t *link; (link = cake__list_pop_front(&registers->calls->mailing)) != NULL;) {
        cake__register_peer_t *peer = CAKE_CONTAINER_OF(link, cake__register_peer_t, mail_link);
        if (peer->mail.under_way == CAKE__OUTBOX_CALLS)
            continue;
        if (peer->mail.under_way++ == 0)
            peer->timed_ns = cake__now_ns(registers->env);
        if (cake__exchange(registers, peer->node_id, 0, CAKE__WAY_MAIL, &peer->mail.items, on_mailed, peer) != 0)
            on_mailed(peer, false, NULL);
    }
}

static void probe(void *arg)
{
    cake__register_peer_t *peer = arg;
    cake_env_t *env = peer->registers->env;
    const uint64_t since_ns = cake__max_u64(peer->heard_ns, peer->awaited_ns);
    const uint64_t over_ns = since_ns + SILENCE_MS * CAKE_NS_PER_MS + 2 * peer->round_trip_ns;
    if (cake__now_ns(env) >= over_ns) {
        take_all_back(peer);
        return;
    }
    if (peer->mail.under_way == 0)
        want_mail(peer);
    env->ops->timer_arm(env, &peer->probe, cake__min_u64(over_ns, cake__deadline_ns(env, PROBE_MS)));
}

void cake__forward_init(cake__register_peer_t *peer)
{
    cake__buf_init(&peer->mail.items, peer->registers->alloc);
    cake__list_init(&peer->mail_link);
    cake__list_init(&peer->forwarded);
    peer->probe = CAKE_TIMER_INIT(probe, peer);
}

/* ---- the caller -------------------------------------------------------------------------------------------------- */

/* Forwarding requires an open connection, because a change that was sent without a result has an unknown outcome.
 * The result returns on the peer's own connection. Just after a partition, that connection may be stuck although the
 * peer replies to probes, and the caller would wait for most of its timeout. */
static cake__register_peer_t *if_in_reach(const cake__register_call_t *call, uint16_t node_id)
{
    cake_registers_t *registers = call->registers;
    cake__register_peer_t *peer = cake__map_get_u64(&registers->links->peers, node_id);
    const cake_member_t *member = cake__node_told(registers->node, node_id);
    const cake__node_channel_t *channel = cake__map_get_u64(&registers->node->channels, node_id);
    bool is_in_reach = peer != NULL && peer != call->peer && member != NULL && member->status == CAKE_ALIVE &&
                       channel != NULL && cake_channel_is_connected(channel->channel) &&
                       !cake__channel_is_recovering(channel->channel) &&
                       (peer->shunned_until_ns == 0 || peer->shunned_until_ns <= cake__now_ns(registers->env));
    return is_in_reach ? peer : NULL;
}

/* NULL: this node. */
static cake__register_peer_t *choose(const cake__register_call_t *call)
{
    const cake__configuration_t *configuration = cake__configuration(call->registers);
    const uint64_t hash = cake__hash_bytes(call->name.data, call->name.len);
    cake__register_peer_t *best = NULL;
    uint64_t best_weight = 0;
    for (unsigned i = 0; i < configuration->count; i++) {
        const cake__voter_entry_t *voter = &configuration->voters[i];
        const uint64_t weight = weight_of(voter, hash);
        const bool is_own = voter->node_id == call->registers->node->id;
        cake__register_peer_t *peer = is_own || weight < best_weight ? NULL : if_in_reach(call, voter->node_id);
        if (weight >= best_weight && (is_own || peer != NULL)) {
            best = peer;
            best_weight = weight;
        }
    }
    return best;
}

bool cake__forward(cake__register_call_t *call)
{
    cake_registers_t *registers = call->registers;
    const bool may_succeed = cake__is_quorum(cake__configuration(registers), cake__voters_alive(registers));
    cake__register_peer_t *peer = may_succeed && call->forwards < FORWARDS_MAX ? choose(call) : NULL;
    if (peer == NULL || cake__key_is_handed_over(registers, call->name))
        return false;
    const uint64_t now_ns = cake__now_ns(registers->env);
    const uint64_t left_ms = call->deadline_ns > now_ns ? (call->deadline_ns - now_ns) / CAKE_NS_PER_MS : 0;
    cake__letter_t letter = {.ticket = ++registers->links->last_ticket,
                             .name = call->name,
                             .timeout_ms = cake__min_u64(left_ms, registers->options.timeout_ms) * 3 / 4,
                             .change = call->change};
    if (letter.change.twins == CAKE__TWINS_NONE)
        letter.change.twins = CAKE__TWINS_ELSEWHERE;
    if (cake__map_put_u64(&registers->calls->forwarded, letter.ticket, call) != 0)
        return false;
    if (!post(peer, &letter)) {
        cake__map_remove_u64(&registers->calls->forwarded, letter.ticket);
        return false;
    }
    if (cake__list_is_empty(&peer->forwarded)) {
        peer->awaited_ns = now_ns;
        cake__timer_arm_ms(registers->env, &peer->probe, PROBE_MS);
    }
    call->state = CAKE__CALL_FORWARDED;
    call->peer = peer;
    call->ticket = letter.ticket;
    call->forwards++;
    cake__list_push_back(&peer->forwarded, &call->link);
    /* A result may be lost, too. But one that says that nothing was sent comes first. */
    cake__register_wake_at(call, letter.timeout_ms * 9 / 8);
    return true;
}

void cake__forward_forget(cake__register_call_t *call)
{
    cake__map_remove_u64(&call->registers->calls->forwarded, call->ticket);
    if (cake__list_is_empty(&call->peer->forwarded))
        call->registers->env->ops->timer_cancel(call->registers->env, &call->peer->probe);
}

/* The node that may still make the change relies on never getting it again: so only one more is asked. */
static void go_on_elsewhere(cake__register_call_t *call, bool may_happen)
{
    cake__paxos_change_t *change = &call->change;
    call->forwards = change->was_sent ? FORWARDS_MAX : cake__max_u64(call->forwards, FORWARDS_MAX - 1);
    if (may_happen && change->verb != CAKE__PAXOS_READ) {
        change->was_sent = true;
        change->twins = change->twins == CAKE__TWINS_NONE ? CAKE__TWINS_ANYWHERE : change->twins;
    }
    cake__register_propose(call);
}

void cake__forward_take_back(cake__register_call_t *call)
{
    call->registers->counts.taken_over++;
    call->peer->shunned_until_ns = cake__deadline_ns(call->registers->env, SHUNNED_MS);
    go_on_elsewhere(call, true);
}

static void take_result(cake__register_call_t *call, const cake__letter_t *letter)
{
    const cake__paxos_change_t *told = &letter->change;
    cake__paxos_change_t *change = &call->change;
    const int err = told->outcome.err;
    if (letter->is_alone)
        cake__key_hand_over(call->registers, call->name);
    if (err == CAKE_EUNCERTAIN && !told->was_sent && change->twins == CAKE__TWINS_NONE) {
        /* It took too long on the way for the proposer to be sure. This node is: it has not tried it anywhere. */
        change->since = cake__max_u64(change->since, told->outcome.version);
        cake__register_pause(call, 0);
        call->peer = NULL; /* it may have it again */
    } else if (err == 0 || err == CAKE_ECONFLICT || err == CAKE_ENOTFOUND || err == CAKE_EPARSE ||
               err == CAKE_ETOOBIG || (err == CAKE_EUNCERTAIN && !told->was_sent)) {
        const cake__found_t found = {told->outcome.version, told->value, (uint64_t)told->number};
        change->outcome = told->outcome;
        cake__register_end(call, change->verb == CAKE__PAXOS_READ ? &found : NULL);
    } else {
        go_on_elsewhere(call, told->was_sent);
    }
}

/* ---- the proposer ------------------------------------------------------------------------------------------------ */

void cake__forward_result(const cake__register_call_t *call, const cake__found_t *found)
{
    cake__letter_t letter = {.ticket = call->sender_ticket,
                             .is_result = true,
                             .is_alone = call->is_alone && call->change.outcome.err == 0,
                             .change = {.outcome = call->change.outcome, .was_sent = call->change.was_sent}};
    if (found != NULL) {
        letter.change.outcome.version = found->version;
        letter.change.value = found->value;
        letter.change.number = (int64_t)found->ends_ms;
    }
    (void)post(call->sender, &letter);
}

static void take_change(cake__register_peer_t *peer, const cake__letter_t *letter)
{
    cake__register_call_t *call;
    int err = cake__register_new(peer->registers, letter->name, &letter->change, letter->timeout_ms, &call);
    if (err != 0) {
        (void)post(peer, &(cake__letter_t){.ticket = letter->ticket, .is_result = true, .change.outcome.err = err});
        return;
    }
    call->kind = CAKE__CALL_HERE;
    call->sender = peer;
    call->sender_ticket = letter->ticket;
    cake__register_begin(call);
}

void cake__forward_receive(cake__register_peer_t *peer, cake__reader_t letters)
{
    for (cake__letter_t letter; cake__get_letter(&letters, &letter);) {
        cake__register_call_t *call =
            letter.is_result ? cake__map_get_u64(&peer->registers->calls->forwarded, letter.ticket) : NULL;
        if (!letter.is_result)
            take_change(peer, &letter);
        else if (call != NULL && call->peer == peer)
            take_result(call, &letter);
    }
}
