/* join.c: becoming a member, keeping one's node id, saying goodbye.
 *
 *      joiner -- JOIN (own record, padded to 1200 B) --> seed      no answer is larger than the frame that it answers:
 *      joiner <- CHALLENGE (cookie) --------------------- seed     a forged sender's address gets no flood
 *      joiner -- JOIN with the cookie -----------------> seed      a caught JOIN that is sent again adds no member
 *      joiner <- WELCOME (members) --------------------- seed
 *      joiner <- HELD (the run that holds your id) ------ seed     if that id is alive at another address
 *      joiner -- CLAIM --> holder -- CLAIM --> joiner              two live processes have one id: one gives way
 *      joiner -- CLAIM --> (nobody, three times, nor over RPC)     the holder has ended: raise the generation, JOIN
 *
 * Which process stays: the one that gets a CLAIM judges. The one that has run longer should stay, unless it was away
 * (paused, suspended, cut off) when the other came, and so was replaced. But frames cross, and come late, so several
 * may judge, and differently. Therefore a judgement alone ends nobody. Runs are ordered by generation, then by nonce:
 *
 *   - A process gives way only to a frame of a run that is above its own. Generations never fall, so the highest run of
 *     an id never gives way, however many there are and whatever they have heard.
 *   - Who should stay raises its generation above the other's, and then says that it stays. If that was the other's
 *     judgement, this is the answer to its answer. Who misses it is below now, hears so from the members, and asks.
 *     Or it is told again, when it answers a JOIN as the holder.
 *
 * Which process was away: neither generations nor the time of day tell. A replacement on an empty disk may have lower
 * ones, and the clock of a suspended machine goes on where it stood. But the other members know. If a run came while
 * nobody had its id, or has had the id for longer than a death takes, it has the id by right: a process that was not
 * away would have met it at once. Members say so (HELD_AWAY) to any other process that comes with the id, and that one
 * repeats it in its CLAIM.
 *
 *   - A process believes this only of members that it has itself known alive for longer than a death takes. Otherwise a
 *     cluster that is met by a wrong seed could end all nodes of this one, and members that were cut off together with
 *     the first process could end the second one.
 *   - Nor does a process believe this of a member that was away itself until now, while most members were with the
 *     process all the time: then it is that member which did not know who had the id.
 *   - A process that may have been cut off gives the others time to say so, before it claims its id or keeps it.
 *     Those that were with it are believed only at first: its own wait does not give the id to the other process.
 *   - If all other members were restarted meanwhile, none of them knows. So a process that was paused for long counts
 *     as running only since the end of the pause.
 *
 * This decides which process goes on, not which data is kept. A store accepts and counts only answers of the run that
 * its own node takes for the holder of an id. So what either process has acknowledged at a level above none is on other
 * members, too. */
#include <xxhash.h>

#include "gossip/state.h"

#define JOIN_VERIFIED   0x01u
#define WELCOME_BADGE   (UINT64_C(1) << 63) /* No frame has such a seq. */
#define HELD_AWAY       0x01u               /* its receiver was away when the holder came */
#define CLAIM_REPLY     0x01u
#define CLAIM_STAY      0x02u      /* in a reply: its sender stays. Without it: its receiver should */
#define CLAIM_AWAY      0x04u      /* its sender was away when the other came */
#define CLAIM_NO_BORN   UINT64_MAX /* in a reply, unless it is of 0.1.0 */
#define CLAIM_TRIES     3u
#define CLAIM_TRIES_MAX 4u /* for a holder that has answered over RPC: then it is asked there again */
#define CLAIM_RETRY_MS  200u
#define WITNESSES       4u    /* asked at a time */
#define TESTIMONY_MS    2000u /* wait for HELD_AWAY; less than a death takes, or a new run would seem old */
#define WHO_INTERVAL_MS 100u
#define LEAVE_RETRY_MS  100u
#define LEAVE_BLIND     3u    /* how often seeds are told; they do not answer that */
#define FAST_SYNC_MS    2000u /* of quicker state gossip after joining */
#define JOIN_SEEDS      3u    /* tried at a time */
#define KNOCK_BYTES     256u  /* a CHALLENGE fits in, and a WELCOME with the record of its sender */
#define COOKIE_NS       (UINT64_C(10000) * GOSSIP_NS_PER_MS) /* a cookie is valid in its span and the next one */
#define CLAIM_ADDR      19u /* bytes for either IP version, so that the answer to a CLAIM is as large as the CLAIM */

/* ---- joining ----------------------------------------------------------------------------------------------------- */

/* Sends a JOIN of `size` bytes without its check, or of as many as its record takes. */
static void send_join(cake__gossip_t *gossip, const cake_addr_t *to, uint32_t tag, uint64_t cookie, size_t size)
{
    cake__buf_t *frame = &gossip->frame;
    cake__gossip_frame_begin(gossip, frame, GOSSIP_JOIN);
    gossip->asked[gossip->next_asked++ % GOSSIP_JOINS] = (cake__gossip_asked_t){gossip->frame_seq, *to};
    cake__put_u8(frame, gossip->asked_tag != 0 && !gossip->claim.is_active ? JOIN_VERIFIED : 0);
    cake__put_u64(frame, cookie);
    (void)cake__gossip_put_record(gossip, frame, gossip->self, true);
    cake__put_u32(frame, gossip->asked_tag);
    cake__gossip_put_badge(gossip, frame);
    size_t padding = size > frame->len ? size - frame->len : 0;
    uint8_t *zeroes = cake__buf_extend(frame, padding);
    if (zeroes != NULL)
        memset(zeroes, 0, padding);
    cake__gossip_frame_send(gossip, frame, (cake__gossip_dest_t){*to, tag, 0});
}

static void join_to(cake__gossip_t *gossip, const cake_addr_t *to, uint32_t tag, uint64_t cookie)
{
    send_join(gossip, to, tag, cookie, gossip->frame.max);
}

void cake__gossip_knock(cake__gossip_t *gossip, const cake_addr_t *to)
{
    send_join(gossip, to, 0, 0, KNOCK_BYTES);
}

/* Whether seq is that of a JOIN of ours, and where that went. Only the first answer to each is accepted. */
static bool was_asked(cake__gossip_t *gossip, uint64_t seq, cake_addr_t *addr)
{
    for (size_t i = 0; i < GOSSIP_JOINS; i++) {
        if (seq == 0 || gossip->asked[i].seq != seq)
            continue;
        *addr = gossip->asked[i].addr;
        gossip->asked[i].seq = 0;
        return true;
    }
    return false;
}

bool cake__gossip_is_member_addr(const cake__gossip_t *gossip, const cake_addr_t *addr)
{
    for (size_t i = 0; i < gossip->live_count; i++)
        if (cake_addr_equal(&gossip->live[i]->addr, addr))
            return true;
    return false;
}

void cake__gossip_join_run(cake__gossip_t *gossip)
{
    if (gossip->now_ns < gossip->next_join_ns || gossip->claim.is_active)
        return;
    const cake__gossip_params_t *params = &gossip->params;
    bool is_alone = !gossip->has_joined || gossip->live_count == 0;
    size_t start = cake__random_below(&gossip->random, gossip->seed_count), sent = 0;
    for (size_t i = 0; i < gossip->seed_count && sent < (is_alone ? JOIN_SEEDS : 1); i++) {
        const cake__gossip_seed_t *seed = &gossip->seeds[(start + i) % gossip->seed_count];
        if (cake__gossip_is_member_addr(gossip, &seed->addr))
            continue;
        join_to(gossip, &seed->addr, seed->tag, seed->cookie);
        sent++;
    }
    uint64_t wait_ms = params->seed_period_ms;
    if (is_alone) {
        wait_ms = gossip->join_retry_ms;
        gossip->join_retry_ms = (uint32_t)cake__min_u64(2 * wait_ms, params->join_retry_max_ms);
    }
    gossip->next_join_ns = gossip->seed_count == 0 ? CAKE__GOSSIP_NEVER : gossip->now_ns + cake__gossip_ms(wait_ms);
}

static void set_joined(cake__gossip_t *gossip)
{
    if (!gossip->has_joined)
        gossip->next_sync_ns = gossip->now_ns + cake__gossip_ms(gossip->params.rumour_ms);
    gossip->has_joined = true;
    gossip->fast_until_ns = gossip->now_ns + cake__gossip_ms(FAST_SYNC_MS);
    cake__gossip_sync_soon(gossip);
    gossip->next_join_ns = gossip->now_ns + cake__gossip_ms(gossip->params.seed_period_ms);
}

/* What a joiner has to send back. Only a process that gets frames at that address can know it. It is computed anew each
 * time, so a node stores nothing about strangers. */
static uint64_t cookie_of(const cake__gossip_t *gossip, const cake__gossip_who_t *who, const cake_addr_t *from,
                          uint64_t span)
{
    uint64_t cookie = XXH3_64bits_withSeed(who->nonce, sizeof who->nonce, gossip->cookie_secret);
    cookie = cake__mix64(cookie ^ XXH3_64bits_withSeed(from->ip, sizeof from->ip, gossip->cookie_secret));
    cookie = cake__mix64(cookie ^ (span << 16) ^ from->port);
    return cookie == 0 ? 1 : cookie;
}

static bool is_cookie_good(const cake__gossip_t *gossip, const cake__gossip_frame_t *frame, const cake_addr_t *from,
                           uint64_t cookie)
{
    uint64_t span = gossip->now_ns / COOKIE_NS;
    bool is_ours = cookie == cookie_of(gossip, &frame->from, from, span) ||
                   (span > 0 && cookie == cookie_of(gossip, &frame->from, from, span - 1));
    return is_ours && frame->to == cake__gossip_tag(gossip->self->who.nonce);
}

static void send_challenge(cake__gossip_t *gossip, const cake__gossip_frame_t *join, const cake_addr_t *from)
{
    cake__gossip_frame_begin(gossip, &gossip->frame, GOSSIP_CHALLENGE);
    cake__put_u64(&gossip->frame, join->seq);
    cake__put_u64(&gossip->frame, cookie_of(gossip, &join->from, from, gossip->now_ns / COOKIE_NS));
    cake__gossip_frame_send(gossip, &gossip->frame, cake__gossip_sender(join, from));
}

void cake__gossip_on_challenge(cake__gossip_t *gossip, cake__gossip_frame_t *frame)
{
    uint64_t seq = cake__get_u64(&frame->body), cookie = cake__get_u64(&frame->body);
    uint32_t tag = cake__gossip_tag(frame->from.nonce);
    cake_addr_t addr;
    if (!cake__reader_done(&frame->body)) {
        gossip->counters.frames_malformed++;
        return;
    }
    if (!was_asked(gossip, seq, &addr) || gossip->is_leaving) {
        gossip->counters.frames_unknown++;
        return;
    }
    for (size_t i = 0; i < gossip->seed_count; i++) {
        cake__gossip_seed_t *seed = &gossip->seeds[i];
        if (cake_addr_equal(&seed->addr, &addr))
            *seed = (cake__gossip_seed_t){.addr = addr, .tag = tag, .cookie = cookie};
    }
    join_to(gossip, &addr, tag, cookie);
}

static void send_welcome(cake__gossip_t *gossip, const cake__gossip_frame_t *join, const cake_addr_t *from,
                         const cake__gossip_peer_t *joiner, bool has_badge)
{
    cake__buf_t *frame = &gossip->frame;
    size_t max = frame->max;
    cake__gossip_frame_begin(gossip, frame, GOSSIP_WELCOME);
    frame->max = cake__min_u64(max, join->size - GOSSIP_FRAME_CHECK);
    cake__put_u64(frame, join->seq | (has_badge ? WELCOME_BADGE : 0));
    if (has_badge)
        cake__gossip_put_badge(gossip, frame);
    (void)cake__gossip_put_record(gossip, frame, gossip->self, true);
    if (joiner->status != CAKE__GOSSIP_ALIVE)
        (void)cake__gossip_put_record(gossip, frame, joiner, true); /* so that it refutes */
    size_t start = cake__random_below(&gossip->random, gossip->live_count);
    for (size_t i = 0; i < gossip->live_count; i++) {
        const cake__gossip_peer_t *peer = gossip->live[(start + i) % gossip->live_count];
        if (peer != joiner && !cake__gossip_put_record(gossip, frame, peer, true))
            break;
    }
    frame->max = max;
    cake__gossip_frame_send(gossip, frame, cake__gossip_sender(join, from));
}

/* Reads the body of a JOIN. False: it is malformed, or the record is not the sender's own. */
static bool open_join(const cake__gossip_t *gossip, cake__gossip_frame_t *frame, uint8_t *flags, uint64_t *cookie,
                      cake__gossip_record_t *record)
{
    *flags = cake__get_u8(&frame->body);
    *cookie = cake__get_u64(&frame->body);
    (void)cake__gossip_get_record(gossip, &frame->body, record);
    return frame->body.err == 0 && *flags <= JOIN_VERIFIED && record->has_identity && !record->has_keys &&
           cake__gossip_same_run(&record->who, &frame->from);
}

/* Whether the sender of an opened JOIN has asked this holder. One that names none, as in 0.1.0, is believed. */
static bool has_asked(cake__gossip_frame_t *join, uint8_t flags, const cake__gossip_peer_t *holder)
{
    if (holder == NULL || (flags & JOIN_VERIFIED) == 0)
        return false;
    uint32_t tag = cake__reader_left(&join->body) >= sizeof tag ? cake__get_u32(&join->body) : 0;
    return tag == 0 || tag == cake__gossip_tag(holder->who.nonce);
}

/* Whether another process holds the id. A newer one may take it over, but if the holder is alive at another address,
 * only after asking it. */
static bool is_held(const cake__gossip_peer_t *peer, const cake__gossip_record_t *record, bool is_verified)
{
    if (peer == NULL || cake__gossip_same_process(&peer->who, &record->who))
        return false;
    if (record->who.generation <= peer->who.generation)
        return true;
    return cake__gossip_is_live(peer) && !cake_addr_equal(&peer->addr, &record->addr) && !is_verified;
}

void cake__gossip_on_join(cake__gossip_t *gossip, cake__gossip_frame_t *frame, const cake_addr_t *from)
{
    uint8_t flags;
    uint64_t cookie;
    cake__gossip_record_t record;
    if (!open_join(gossip, frame, &flags, &cookie, &record)) {
        gossip->counters.frames_malformed++;
        return;
    }
    cake__reader_t padding = frame->body;
    (void)cake__get_u32(&padding); /* has_asked reads the tag. */
    const cake__gossip_cluster_t badge = cake__gossip_get_badge(&padding);
    if (!cake__gossip_admits(gossip, &badge, record.who.node_id, &record.addr))
        return;
    if (record.who.node_id == gossip->self->who.node_id) {
        if (!cake__gossip_same_process(&record.who, &gossip->self->who))
            cake__gossip_answer_held(gossip, frame, from, gossip->self);
        return;
    }
    cake__gossip_peer_t *peer = cake__gossip_peer_find(gossip, record.who.node_id);
    if (is_held(peer, &record, has_asked(frame, flags, peer))) {
        cake__gossip_answer_held(gossip, frame, from, peer);
        return;
    }
    bool is_known = peer != NULL && cake__gossip_same_process(&peer->who, &record.who);
    if (!is_known && !is_cookie_good(gossip, frame, from, cookie)) {
        send_challenge(gossip, frame, from);
        return;
    }
    cake__gossip_take_badge(gossip, &badge);
    cake__gossip_merge(gossip, &record, GOSSIP_FROM_JOIN);
    set_joined(gossip);
    peer = cake__gossip_peer_find(gossip, record.who.node_id);
    if (peer != NULL && peer->who.generation == record.who.generation) /* else: no memory, or too many members */
        send_welcome(gossip, frame, from, peer, badge.is_enabled && gossip->cluster.is_enabled);
}

/* Whoever answers a JOIN may have the id of another live process itself. Then it is told so, as if it had sent the
 * JOIN, and nothing that it says is taken. */
static bool has_held_id(cake__gossip_t *gossip, const cake__gossip_frame_t *frame, const cake_addr_t *from)
{
    cake__gossip_record_t own;
    cake__reader_t body = frame->body;
    const cake__gossip_peer_t *holder = cake__gossip_peer_find(gossip, frame->from.node_id);
    if (cake__reader_left(&body) == 0 || cake__gossip_get_record(gossip, &body, &own) != 0 || own.is_notice ||
        !cake__gossip_same_run(&own.who, &frame->from) || holder == gossip->self || !is_held(holder, &own, false))
        return false;
    cake__gossip_send_held(gossip, cake__gossip_sender(frame, from), holder);
    return true;
}

void cake__gossip_on_welcome(cake__gossip_t *gossip, cake__gossip_frame_t *frame, const cake_addr_t *from)
{
    uint64_t seq = cake__get_u64(&frame->body);
    cake__gossip_cluster_t badge = {0};
    cake_addr_t addr;
    if ((seq & WELCOME_BADGE) != 0)
        badge = cake__gossip_get_badge(&frame->body);
    seq &= ~WELCOME_BADGE;
    if (frame->body.err != 0 || !cake__gossip_are_records(frame->body)) {
        gossip->counters.frames_malformed++;
        return;
    }
    if (!was_asked(gossip, seq, &addr)) {
        gossip->counters.frames_unknown++;
        return;
    }
    if (!cake__gossip_admits(gossip, &badge, frame->from.node_id, &addr) || has_held_id(gossip, frame, from))
        return;
    cake__gossip_take_badge(gossip, &badge);
    cake__gossip_merge_all(gossip, frame->body, GOSSIP_FROM_SYNC);
    const cake__gossip_peer_t *sender = cake__gossip_peer_find(gossip, frame->from.node_id);
    if (gossip->is_over || sender == NULL || sender == gossip->self)
        return;
    for (size_t i = 0; i < gossip->seed_count; i++) {
        if (cake_addr_equal(&gossip->seeds[i].addr, &addr))
            gossip->seeds[i].is_alias = !cake_addr_equal(&sender->addr, &addr);
    }
    set_joined(gossip);
    cake__gossip_notices_again(gossip); /* until now others may have ignored ours as those of a stranger */
    cake__gossip_sync_with(gossip, sender);
}

/* The node at a member's address does not know us: it was restarted while we were cut off, or has forgotten us. The
 * JOIN goes to where the answered frame went, since the WHO may come from another address (NAT), or be forged. At most
 * ten are sent a second, and one per frame of ours. Also during a claim: the answer says who has our id by now. */
void cake__gossip_on_who(cake__gossip_t *gossip, cake__gossip_frame_t *frame)
{
    uint64_t seq = cake__get_u64(&frame->body);
    if (!cake__reader_done(&frame->body)) {
        gossip->counters.frames_malformed++;
        return;
    }
    bool is_answer = seq > gossip->who_seq && seq <= gossip->frame_seq && seq + GOSSIP_WINDOW > gossip->frame_seq;
    const cake__gossip_peer_t *peer =
        is_answer ? cake__gossip_peer_find(gossip, gossip->sent_to[seq % GOSSIP_WINDOW]) : NULL;
    if (peer == NULL || gossip->now_ns < gossip->next_who_ns || gossip->is_leaving)
        return;
    gossip->who_seq = seq;
    gossip->next_who_ns = gossip->now_ns + cake__gossip_ms(WHO_INTERVAL_MS);
    join_to(gossip, &peer->addr, cake__gossip_tag(frame->from.nonce), 0);
}

void cake__gossip_send_who(cake__gossip_t *gossip, const cake__gossip_frame_t *frame, const cake_addr_t *from)
{
    cake__gossip_frame_begin(gossip, &gossip->frame, GOSSIP_WHO);
    cake__put_u64(&gossip->frame, frame->seq);
    if (gossip->frame.len + GOSSIP_FRAME_CHECK <= frame->size)
        cake__gossip_frame_send(gossip, &gossip->frame, cake__gossip_sender(frame, from));
}

/* ---- one id, two runs -------------------------------------------------------------------------------------------- */

static bool is_known_for_long(const cake__gossip_t *gossip, const cake__gossip_peer_t *peer)
{
    return peer->was_live && gossip->now_ns - peer->met_ns >= cake__gossip_death_ns(gossip);
}

/* If we hold members dead, or did a moment ago, we may have been cut off. Then those who know may still be about to
 * tell us, for a short time from since_ns on. */
static bool may_hear_more(const cake__gossip_t *gossip, uint64_t since_ns)
{
    uint64_t wait_ns = cake__gossip_ms(TESTIMONY_MS);
    bool has_healed = gossip->healed_ns != 0 && gossip->now_ns < gossip->healed_ns + wait_ns;
    bool is_new = since_ns < gossip->awake_ns + cake__gossip_death_ns(gossip);
    return (gossip->dead_count > 0 || has_healed) && !is_new && gossip->now_ns < since_ns + wait_ns;
}

static void begin_held(cake__gossip_t *gossip, const cake__gossip_peer_t *holder)
{
    bool was_other_away = holder->was_id_free || is_known_for_long(gossip, holder);
    cake__gossip_frame_begin(gossip, &gossip->frame, GOSSIP_HELD);
    (void)cake__gossip_put_record(gossip, &gossip->frame, holder, true);
    cake__put_u8(&gossip->frame, was_other_away ? HELD_AWAY : 0);
}

void cake__gossip_send_held(cake__gossip_t *gossip, cake__gossip_dest_t to, const cake__gossip_peer_t *holder)
{
    begin_held(gossip, holder);
    cake__gossip_frame_send(gossip, &gossip->frame, to);
}

void cake__gossip_answer_held(cake__gossip_t *gossip, const cake__gossip_frame_t *frame, const cake_addr_t *from,
                              const cake__gossip_peer_t *holder)
{
    /* Only a JOIN shows the sender's cluster. A node of another cluster may have the same ID, and must not claim it. */
    const bool needs_badge = frame->type != GOSSIP_JOIN && cake__gossip_has_uuid(&gossip->cluster);
    begin_held(gossip, holder);
    if (needs_badge || gossip->frame.len + GOSSIP_FRAME_CHECK > frame->size)
        cake__gossip_send_who(gossip, frame, from);
    else
        cake__gossip_frame_send(gossip, &gossip->frame, cake__gossip_sender(frame, from));
}

static bool is_old_member(const cake__gossip_t *gossip, const cake__gossip_who_t *who)
{
    const cake__gossip_peer_t *peer = cake__gossip_peer_find(gossip, who->node_id);
    return peer != NULL && cake__gossip_same_process(&peer->who, who) && is_known_for_long(gossip, peer);
}

static bool is_past(const cake__gossip_t *gossip, uint64_t time_ns)
{
    return time_ns == 0 || gossip->now_ns - time_ns >= cake__gossip_death_ns(gossip);
}

/* Whether we believe a member who says that we were away when the holder came. One that is back only now knows that if
 * we were cut off from most, rather than the others from it. One that was with us has said at once what it knows: if it
 * says so only later, that is because the holder has grown old while we waited. */
static bool is_believed(const cake__gossip_t *gossip, const cake__gossip_who_t *who)
{
    if (!is_old_member(gossip, who))
        return false;
    const cake__gossip_peer_t *peer = cake__gossip_peer_find(gossip, who->node_id);
    if (!cake__gossip_is_live(peer) || !is_past(gossip, peer->back_ns))
        return !is_past(gossip, gossip->few_ns);
    return !gossip->claim.is_active || gossip->now_ns < gossip->claim.since_ns + cake__gossip_ms(TESTIMONY_MS / 2);
}

void cake__gossip_on_held(cake__gossip_t *gossip, cake__gossip_frame_t *frame)
{
    cake__gossip_record_t record;
    int err = cake__gossip_get_record(gossip, &frame->body, &record);
    uint8_t flags = cake__get_u8(&frame->body);
    if (err != 0 || !cake__reader_done(&frame->body) || flags > HELD_AWAY || !record.has_identity || record.has_keys) {
        gossip->counters.frames_malformed++;
        return;
    }
    if (record.who.node_id != gossip->self->who.node_id) {
        gossip->counters.frames_unknown++;
        return;
    }
    bool is_other = !cake__gossip_same_process(&record.who, &gossip->self->who);
    bool is_live = record.status == CAKE__GOSSIP_ALIVE || record.status == CAKE__GOSSIP_SUSPECT;
    bool is_refused = cake__gossip_same_process(&record.who, &gossip->refused); /* and yet it goes on */
    if (cake__gossip_same_process(&record.who, &frame->from) && gossip->live_count > 0 && !is_refused)
        return; /* we have asked a second process itself: it is no witness. The members tell it who holds its id */
    bool were_we_away = (flags & HELD_AWAY) != 0 && is_believed(gossip, &frame->from);
    if (is_other && is_live && !gossip->is_leaving)
        cake__gossip_claim_start(gossip, &record.who, &record.addr, were_we_away);
    else
        cake__gossip_merge(gossip, &record, GOSSIP_FROM_SYNC);
}

static void send_claim(cake__gossip_t *gossip, const cake_addr_t *to, const uint8_t *holder_nonce, uint8_t flags)
{
    static const uint8_t zeroes[CLAIM_ADDR] = {0};
    cake__buf_t *frame = &gossip->frame;
    cake__gossip_frame_begin(gossip, frame, GOSSIP_CLAIM);
    cake__put_u8(frame, flags | (gossip->claim.is_active && gossip->claim.were_we_away ? CLAIM_AWAY : 0));
    cake__put_u64(frame, (flags & CLAIM_REPLY) != 0 ? CLAIM_NO_BORN : gossip->born); /* 0.1.0 judges by it */
    cake__put_u64(frame, gossip->now_ns - gossip->awake_ns);
    cake__put_bytes(frame, holder_nonce, CAKE__GOSSIP_NONCE_LEN);
    size_t before = frame->len;
    cake__gossip_put_addr(frame, &gossip->self->addr);
    cake__put_bytes(frame, zeroes, before + CLAIM_ADDR - frame->len);
    cake__gossip_frame_send(gossip, frame, (cake__gossip_dest_t){*to, cake__gossip_tag(holder_nonce), 0});
}

static void settle(cake__gossip_t *gossip)
{
    uint64_t held = gossip->claim.holder.generation;
    gossip->claim.is_active = false;
    gossip->asked_tag = cake__gossip_tag(gossip->claim.holder.nonce);
    gossip->refused = (cake__gossip_who_t){0}; /* it may live on, and our JOINs no longer take its place */
    cake__gossip_raise_generation(gossip, held);
    gossip->next_join_ns = gossip->now_ns;
    gossip->join_retry_ms = gossip->params.join_retry_min_ms;
}

/* Asks the holder over RPC, too: all datagrams may be lost, and nobody may take the id of a live process. */
static void ask_holder(cake__gossip_t *gossip)
{
    cake__gossip_claim_t *claim = &gossip->claim;
    cake__gossip_action_t *action = cake__gossip_act(gossip, CAKE__GOSSIP_PING);
    claim->tries = 0;
    claim->is_there = false;
    claim->asked_ns = gossip->now_ns;
    claim->token = ++gossip->seq;
    if (action == NULL)
        return; /* no memory: it times out */
    action->ping.to = claim->addr;
    action->ping.who = claim->holder;
    action->ping.token = claim->token;
}

bool cake__gossip_claim_pinged(cake__gossip_t *gossip, uint64_t token, bool is_answered,
                               const cake__gossip_who_t *answer)
{
    cake__gossip_claim_t *claim = &gossip->claim;
    if (!claim->is_active || token == 0 || token != claim->token)
        return false;
    claim->token = 0;
    claim->is_there = is_answered && cake__gossip_same_process(answer, &claim->holder);
    return true;
}

/* If a later process has taken the id from the holder, the claim turns to that one at once, and does not wait for
 * witnesses anew. Else that one would grow old, and so have the id by right, while we ask one that has ended. */
void cake__gossip_claim_start(cake__gossip_t *gossip, const cake__gossip_who_t *holder, const cake_addr_t *addr,
                              bool were_we_away)
{
    cake__gossip_claim_t *claim = &gossip->claim;
    if (cake__gossip_same_run(holder, &gossip->refused)) {
        /* That is decided. But it may have missed our answer, and have no members that would tell it. */
        send_claim(gossip, addr, holder->nonce, CLAIM_REPLY | CLAIM_STAY);
        return;
    }
    if (!claim->is_active) {
        *claim = (cake__gossip_claim_t){.is_active = true, .since_ns = gossip->now_ns};
    } else if (cake__gossip_same_process(&claim->holder, holder)) {
        claim->holder.generation = cake__max_u64(claim->holder.generation, holder->generation);
        claim->were_we_away |= were_we_away && claim->tries == 0;
        return;
    } else if (holder->generation <= claim->holder.generation) {
        return;
    }
    claim->holder = *holder;
    claim->addr = *addr;
    claim->next_ns = gossip->now_ns;
    claim->were_we_away |= were_we_away;
    if (cake_addr_equal(addr, &gossip->self->addr))
        settle(gossip); /* we have its port, so the holder has ended */
    else
        ask_holder(gossip);
}

static void knock_at_members(cake__gossip_t *gossip)
{
    size_t start = cake__random_below(&gossip->random, gossip->member_count);
    for (size_t i = 0; i < gossip->member_count && i <= WITNESSES; i++) {
        const cake__gossip_peer_t *witness = gossip->members[(start + i) % gossip->member_count];
        if (witness != gossip->self)
            cake__gossip_knock(gossip, &witness->addr);
    }
}

void cake__gossip_claim_run(cake__gossip_t *gossip)
{
    cake__gossip_claim_t *claim = &gossip->claim;
    if (!claim->is_active || gossip->now_ns < claim->next_ns)
        return;
    if (claim->tries == 0 && !claim->were_we_away && may_hear_more(gossip, claim->since_ns)) {
        /* They answer with HELD, and tell whether we were away. Only at first: later the other would seem old. */
        if (gossip->now_ns < claim->since_ns + cake__gossip_ms(2 * CLAIM_RETRY_MS))
            knock_at_members(gossip);
        claim->next_ns = gossip->now_ns + cake__gossip_ms(CLAIM_RETRY_MS);
        return;
    }
    bool is_waiting =
        claim->token != 0 && gossip->now_ns < claim->asked_ns + cake__gossip_ms(gossip->params.last_ping_ms);
    if (claim->tries >= CLAIM_TRIES && !claim->is_there && !is_waiting) {
        settle(gossip);
        return;
    }
    /* If the holder has ended since, that has to show in less time than a death takes. Else the next process that comes
     * would have the id by right, while this one waits. */
    if (claim->tries >= CLAIM_TRIES_MAX && !is_waiting)
        ask_holder(gossip);
    claim->tries++;
    claim->next_ns = gossip->now_ns + cake__gossip_ms(CLAIM_RETRY_MS);
    send_claim(gossip, &claim->addr, claim->holder.nonce, 0);
}

static void give_way(cake__gossip_t *gossip, const cake_addr_t *kept)
{
    cake__gossip_action_t *action = cake__gossip_act(gossip, CAKE__GOSSIP_DUPLICATE);
    if (action == NULL)
        return; /* the other insists until it was told */
    action->duplicate.node_id = gossip->self->who.node_id;
    action->duplicate.kept = *kept;
    action->duplicate.refused = gossip->self->addr;
    action->duplicate.is_self_refused = true;
    bool was_paused = gossip->awake_ns > gossip->self->met_ns;
    action->duplicate.was_self_away = was_paused || (gossip->claim.is_active && gossip->claim.were_we_away);
    gossip->is_over = true;
}

/* This settles the matter with that process only. If a third one holds the id, that has to be asked as ever. */
static void keep(cake__gossip_t *gossip, const cake__gossip_who_t *other, const cake_addr_t *addr)
{
    bool was_replaced = gossip->claim.is_active && cake__gossip_same_process(&gossip->claim.holder, other);
    if (was_replaced)
        gossip->claim.is_active = false;
    gossip->asked_tag = cake__gossip_tag(other->nonce);
    gossip->refused = *other;
    cake__gossip_notice_heard(gossip, other->node_id, &gossip->self->addr, addr, true);
    if (other->generation >= gossip->self->who.generation)
        cake__gossip_raise_generation(gossip, other->generation);
    if (was_replaced)
        knock_at_members(gossip); /* before the other is started again, and takes over the time that it had the id */
}

/* What is remembered of the process that has sent a CLAIM; NULL: the CLAIM is replayed. (Its sender is no member, so it
 * has no seq_window that would tell.) If more processes claim our id than are remembered, a new one takes the place of
 * another, and goes on with its wait: so each wait ends, however many there are. */
static cake__gossip_claimant_t *take_claimant(cake__gossip_t *gossip, const cake__gossip_frame_t *frame)
{
    cake__gossip_claimant_t *place = &gossip->claimants[0];
    for (size_t i = 0; i < GOSSIP_CLAIMANTS; i++) {
        cake__gossip_claimant_t *claimant = &gossip->claimants[i];
        if (claimant->seq != 0 && memcmp(claimant->nonce, frame->from.nonce, sizeof claimant->nonce) == 0) {
            if (frame->seq <= claimant->seq)
                return NULL;
            claimant->seq = frame->seq;
            claimant->heard_ns = gossip->now_ns;
            return claimant;
        }
        if (place->seq != 0 && (claimant->seq == 0 || claimant->heard_ns < place->heard_ns))
            place = claimant;
    }
    bool is_waiting = place->seq != 0 && gossip->now_ns < place->heard_ns + cake__gossip_ms(TESTIMONY_MS);
    place->since_ns = is_waiting ? place->since_ns : gossip->now_ns;
    place->heard_ns = gossip->now_ns;
    place->seq = frame->seq;
    memcpy(place->nonce, frame->from.nonce, sizeof place->nonce);
    return place;
}

static bool is_above(const cake__gossip_who_t *run, const cake__gossip_who_t *other)
{
    if (run->generation != other->generation)
        return run->generation > other->generation;
    return memcmp(run->nonce, other->nonce, sizeof run->nonce) > 0;
}

void cake__gossip_on_claim(cake__gossip_t *gossip, cake__gossip_frame_t *frame, const cake_addr_t *from)
{
    uint8_t flags = cake__get_u8(&frame->body);
    uint64_t born = cake__get_u64(&frame->body), uptime_ns = cake__get_u64(&frame->body);
    const uint8_t *nonce = cake__get_bytes(&frame->body, CAKE__GOSSIP_NONCE_LEN);
    cake_addr_t addr;
    cake__reader_t addr_reader = cake__reader(cake__get_bytes(&frame->body, CLAIM_ADDR), CLAIM_ADDR);
    if (frame->body.err == 0)
        cake__gossip_get_addr(gossip, &addr_reader, &addr);
    if (addr_reader.err != 0)
        frame->body.err = addr_reader.err;
    if (!cake__reader_done(&frame->body) || flags > (CLAIM_REPLY | CLAIM_STAY | CLAIM_AWAY)) {
        gossip->counters.frames_malformed++;
        return;
    }
    const cake__gossip_who_t *own = &gossip->self->who, *other = &frame->from;
    bool is_asked =
        gossip->claim.is_active && gossip->claim.tries > 0 && cake__gossip_same_process(&gossip->claim.holder, other);
    bool is_reply = (flags & CLAIM_REPLY) != 0, was_other_away = (flags & CLAIM_AWAY) != 0, do_we_stay;
    bool does_other_stay = (flags & CLAIM_STAY) != 0;
    bool is_for_us = other->node_id == own->node_id && memcmp(nonce, own->nonce, sizeof own->nonce) == 0 &&
                     (!is_reply || is_asked || does_other_stay) && !gossip->is_leaving;
    cake__gossip_claimant_t *claimant = is_for_us ? take_claimant(gossip, frame) : NULL;
    if (claimant == NULL) {
        gossip->counters.frames_unknown++; /* for an earlier run here, or decided already */
        return;
    }
    if (!is_reply && !is_asked && !was_other_away && may_hear_more(gossip, claimant->since_ns))
        return; /* it asks again */
    if (is_reply)
        do_we_stay = !does_other_stay;
    else if (was_other_away != (is_asked && gossip->claim.were_we_away))
        do_we_stay = was_other_away;
    else
        do_we_stay = gossip->now_ns - gossip->awake_ns >= uptime_ns;
    if (do_we_stay)
        keep(gossip, other, &addr);
    if (do_we_stay || !is_reply)
        send_claim(gossip, from, other->nonce, CLAIM_REPLY | (do_we_stay ? CLAIM_STAY : 0));
    /* 0.1.0 raises its generation only after it has answered, and only so often. So its answer has to be enough. */
    bool is_old_answer = is_reply && is_asked && born != CLAIM_NO_BORN;
    if (!do_we_stay && (is_above(other, own) || is_old_answer))
        give_way(gossip, &addr);
}

/* ---- leaving ----------------------------------------------------------------------------------------------------- */

void cake__gossip_leave_start(cake__gossip_t *gossip)
{
    if (gossip->is_leaving)
        return;
    gossip->is_leaving = true;
    gossip->leave_seq = ++gossip->seq;
    gossip->leave_until_ns = gossip->now_ns + cake__gossip_ms(gossip->params.leave_ms);
    gossip->leave_next_ns = gossip->now_ns;
    gossip->self->ended_ns = (int64_t)gossip->now_ns;
    gossip->self->status = CAKE__GOSSIP_LEFT;
    cake__gossip_peer_touch(gossip, gossip->self);
    cake__list_remove(&gossip->self->rumour_link);
}

static size_t leave_goal(const cake__gossip_t *gossip)
{
    return cake__min_u64(gossip->live_count, 2 * cake__gossip_log2(gossip->live_count + 2));
}

void cake__gossip_leave_acked(cake__gossip_t *gossip)
{
    gossip->leave_acks++;
}

/* We know no member. But a seed that we asked may have accepted us, and would hold us SUSPECT, then DEAD. */
static void tell_seeds(cake__gossip_t *gossip)
{
    for (size_t i = 0; i < gossip->seed_count; i++) {
        if (gossip->seeds[i].tag == 0)
            continue;
        cake__gossip_frame_begin(gossip, &gossip->frame, GOSSIP_RUMOUR);
        (void)cake__gossip_put_record(gossip, &gossip->frame, gossip->self, true);
        cake__gossip_frame_send(gossip, &gossip->frame,
                                (cake__gossip_dest_t){gossip->seeds[i].addr, gossip->seeds[i].tag, 0});
    }
    gossip->leave_told_seeds++;
}

void cake__gossip_leave_run(cake__gossip_t *gossip)
{
    size_t goal = leave_goal(gossip);
    bool is_told = gossip->live_count > 0 || gossip->seed_count == 0 || gossip->leave_told_seeds == LEAVE_BLIND;
    if ((is_told && gossip->leave_acks >= goal) || gossip->now_ns >= gossip->leave_until_ns) {
        gossip->is_over = cake__gossip_act(gossip, CAKE__GOSSIP_LEAVE_DONE) != NULL;
        return;
    }
    if (gossip->now_ns < gossip->leave_next_ns)
        return;
    gossip->leave_next_ns = gossip->now_ns + cake__gossip_ms(LEAVE_RETRY_MS);
    if (goal == 0) {
        tell_seeds(gossip);
        return;
    }
    size_t start = cake__random_below(&gossip->random, gossip->live_count);
    for (size_t i = 0; i < goal - gossip->leave_acks; i++) {
        const cake__gossip_peer_t *peer = gossip->live[(start + i) % gossip->live_count];
        cake__buf_t *frame = &gossip->frame;
        cake__gossip_frame_begin(gossip, frame, GOSSIP_PING);
        cake__put_u64(frame, gossip->leave_seq);
        cake__gossip_put_run(frame, &peer->who);
        (void)cake__gossip_put_record(gossip, frame, gossip->self, true);
        cake__gossip_frame_send(gossip, frame, cake__gossip_dest(peer));
    }
}
