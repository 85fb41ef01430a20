/* poll.c asks the other members of each shard for their causal contexts.
 *
 *     poll    hail, version varint, entries: number varint, epoch varint, context hash u64, table hash u64, whole u8
 *     reply   hail, version varint, for each entry: flags u8, context?; the last stamp
 *     digest  hail, version varint, digest u64
 *     reply   hail, version varint, is equal u8; the last stamp
 *
 * A member reports a context only if it has the epoch of the entry on its disk. A write that the member has
 * acknowledged under an earlier plan is therefore in that context.
 *
 * After a poll has found all shared shards equal, a digest of those shards replaces the polls until a shard changes on
 * either node. An equal digest proves the same as a poll whose entries are all equal, but visits no shard. */
#include "store/sharding/poll.h"

#include "base/random.h"
#include "rpc/resume.h"
#include "store/catching_up/pulse.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/replicas/features.h"
#include "store/replicas/peers.h"
#include "store/sharding/levels.h"
#include "store/wire/wire.h"

#define POLL_ALL_MS    1000u
#define DIGESTS_MS     60000u /* Digests replace the polls for at most this time. */
#define STALL_MS       5000u
#define WHOLE_PAUSE_MS 10000u
#define REPLY_BYTES    (1u << 20) /* A reply of this size omits the remaining entries. */
#define MOVE_DELAY_MS  50u        /* A session starts this late during a move, when all writes are sent immediately. */
#define REMOTE_MS      200u       /* A first copy from another data center starts this late, so a nearer source wins. */

enum {
    IS_REPORTED = 1,
    IS_EQUAL = 2,   /* The context has the hash of the entry, and is omitted. */
    IS_PARTIAL = 4, /* The context has too many gaps, so only a subset follows. */
    IS_JOINED = 8,
};

typedef struct {
    cake__store_shard_t *shard;
    uint64_t epoch;
    uint64_t generation;
    uint64_t hash;
} entry_t;

typedef struct {
    cake__peer_t *peer;
    uint64_t sent_ns;
    uint64_t changes; /* The shards had this count of changes when the poll was sent. */
    bool is_equal;    /* The poll covers all shared shards, and no entry of the reply has shown a difference yet. */
    size_t count;
    entry_t entries[];
} poll_t;

/* ---- Progress ---------------------------------------------------------------------------------------------------- */

static void reset_member(cake__member_progress_t *progress)
{
    cake__context_free(&progress->awaited);
    *progress = (cake__member_progress_t){.awaited = progress->awaited};
}

void cake__member_progress_reset(cake__store_shard_t *shard)
{
    for (unsigned i = 0; i < CAKE__MEMBERS_MAX; i++)
        reset_member(&shard->progress[i]);
}

/* The next process of the peer may have another disk, and never deliver what is awaited. */
void cake__polls_forget(cake__peer_t *peer)
{
    const cake__store_sharding_t *sharding = peer->store->sharding;
    for (size_t number = 0; number < sharding->shard_count; number++) {
        cake__store_shard_t *shard = sharding->shards[number];
        const cake__members_t member = cake__layout_find(&shard->layout, peer->node_id);
        if (member == 0)
            continue;
        cake__shard_update_quorum_ns(shard);
        reset_member(&shard->progress[__builtin_ctz(member)]);
    }
    peer->sharding.poll_all_ns = peer->sharding.equal_ns = 0;
    peer->store->documents->shard_changes++;
}

/* The peer must be a member, as it was in the epoch of its poll. */
static unsigned position_of(const cake__store_shard_t *shard, const cake__peer_t *peer)
{
    const cake__members_t member = cake__layout_find(&shard->layout, peer->node_id);
    CAKE_ASSERT(member != 0);
    return (unsigned)__builtin_ctz(member);
}

/* A member that writes steadily is always ahead, so this node awaits one context at a time.
 *
 * The calls to a peer do not overlap. A digest that is later than a poll of the current epoch has therefore covered
 * this shard in that epoch. */
static uint64_t caught_up_ns(cake__store_shard_t *shard, unsigned position)
{
    cake__member_progress_t *progress = &shard->progress[position];
    if (progress->awaited_ns != 0 && cake__context_covers(cake__keyspace_context(shard->held), &progress->awaited)) {
        progress->caught_up_ns = cake__max_u64(progress->caught_up_ns, progress->awaited_ns);
        progress->awaited_ns = 0;
        cake__context_free(&progress->awaited);
    }
    const cake__peer_t *peer =
        progress->caught_up_ns != 0 && shard->own != 0 ? cake__shard_peer(shard, position) : NULL;
    return cake__max_u64(progress->caught_up_ns, peer != NULL ? peer->sharding.equal_ns : 0);
}

bool cake__shard_has_caught_up(cake__store_shard_t *shard, uint16_t node_id, uint64_t since_ns)
{
    const cake__members_t member = cake__layout_find(&shard->layout, node_id);
    return member != 0 && caught_up_ns(shard, (unsigned)__builtin_ctz(member)) >= cake__max_u64(since_ns, 1);
}

bool cake__shards_have_caught_up(cake__peer_t *peer, uint64_t since_ns)
{
    const cake__store_sharding_t *sharding = peer->store->sharding;
    for (size_t number = 0; number < sharding->shard_count; number++) {
        cake__store_shard_t *shard = sharding->shards[number];
        const bool is_shared = cake__shard_is_local(shard) && (cake__layout_find(&shard->layout, peer->node_id) &
                                                               cake__layout_voters(&shard->layout)) != 0;
        if (is_shared && !cake__shard_has_caught_up(shard, peer->node_id, since_ns))
            return false;
    }
    return peer->sharding.plan_version <= sharding->version;
}

/* Every quorum that has acknowledged a write includes a member of the quorum with which this node has caught up. Unlike
 * the progress of the members, the result stays true in later epochs. */
void cake__shard_update_quorum_ns(cake__store_shard_t *shard)
{
    const uint64_t now_ns = cake__now_ns(shard->store->env);
    uint64_t times[CAKE__MEMBERS_MAX];
    for (unsigned i = 0; i < shard->layout.count; i++)
        times[i] = cake__members_have(shard->own, i) ? now_ns : caught_up_ns(shard, i);
    for (unsigned i = 0; i < shard->layout.count; i++) {
        cake__members_t heard = 0;
        for (unsigned j = 0; j < shard->layout.count; j++)
            heard |= times[j] >= times[i] ? 1u << j : 0;
        if (times[i] > shard->quorum_ns && cake__shard_suffices(shard, CAKE_QUORUM, heard))
            shard->quorum_ns = times[i];
    }
}

static bool is_recent(const cake__store_shard_t *shard, uint64_t time_ns, uint64_t age_ms)
{
    return time_ns != 0 && (cake__now_ns(shard->store->env) - time_ns) / CAKE_NS_PER_MS < age_ms;
}

bool cake__shard_has_quorum_writes(cake__store_shard_t *shard, uint64_t age_ms)
{
    if (!is_recent(shard, shard->quorum_ns, age_ms))
        cake__shard_update_quorum_ns(shard);
    return is_recent(shard, shard->quorum_ns, age_ms);
}

/* A member that is catching up reports only a part of its context. That part must count, or the source of the member
 * would appear to be behind as well. A voter that hears nobody may be the one that is cut off. */
static bool is_behind_by(cake__store_shard_t *shard, uint64_t age_ms)
{
    if (cake__lanes_are_stuck(shard->store))
        return true;
    if (cake__shard_has_quorum_writes(shard, age_ms))
        return false;
    const cake__members_t others = cake__layout_voters(&shard->layout) & cake__shard_live_members(shard) & ~shard->own;
    cake__members_t heard = 0;
    for (unsigned i = 0; i < shard->layout.count; i++) {
        const uint64_t time_ns = cake__max_u64(caught_up_ns(shard, i), shard->progress[i].subset_ns);
        heard |= is_recent(shard, time_ns, age_ms) ? 1u << i : 0;
    }
    return (others == 0 || (others & ~heard) != 0) && !cake__shard_suffices(shard, CAKE_QUORUM, heard | shard->own);
}

bool cake__shard_is_behind(cake__store_shard_t *shard)
{
    return is_behind_by(shard, CAKE__BEHIND_MS);
}

bool cake__shard_lags(cake__store_shard_t *shard, uint64_t since_ns)
{
    return is_behind_by(shard, (cake__now_ns(shard->store->env) - since_ns) / CAKE_NS_PER_MS);
}

/* If most replicas are lost, any other member may have the only copy of a write, so all live members must be heard. */
bool cake__shard_has_earlier_writes(cake__store_shard_t *shard)
{
    const cake__layout_t *layout = &shard->layout;
    cake__members_t heard = shard->own;
    bool has_source = false;
    for (unsigned i = 0; i < layout->count; i++) {
        heard |= caught_up_ns(shard, i) != 0 ? 1u << i : 0;
        has_source |= shard->progress[i].has_writes;
    }
    const unsigned current = cake__members_count(cake__layout_with(layout, CAKE__MEMBER_CURRENT));
    const bool has_half = 2 * cake__members_count(heard & cake__layout_voters(layout)) >= current;
    const bool is_whole = cake__orswot_is_joined(shard->held->set) || (!has_source && shard->held->pull == NULL);
    return cake__shard_receives(shard) && is_whole && cake__layout_intersects(layout, heard) &&
           (has_half || (cake__shard_live_members(shard) & ~heard) == 0);
}

/* ---- Replies ----------------------------------------------------------------------------------------------------- */

static bool follows_declined(const cake__store_shard_t *shard, unsigned position)
{
    return cake__now_ns(shard->store->env) < shard->progress[position].declined_ns;
}

/* A first copy comes from a voter if one is up, because a former replica may be far behind. */
static int want_context(cake__store_shard_t *shard, unsigned position, const cake__context_t *context)
{
    const cake__shard_member_t *member = &shard->layout.members[position];
    const cake__members_t voters = cake__layout_voters(&shard->layout) & cake__shard_live_members(shard);
    if (!cake__shard_receives(shard) || !shard->progress[position].has_writes)
        return 0;
    if (!cake__orswot_is_joined(shard->held->set)) {
        const uint64_t delay_ms = member->zone == shard->store->sharding->zone ? 0 : REMOTE_MS;
        const bool is_source = voters == 0 || cake__members_have(voters, position);
        return is_source ? cake__want(shard->held, member->node_id, context, delay_ms, CAKE__WANT_COPY) : 0;
    }
    if (cake__context_covers(cake__keyspace_context(shard->held), context))
        return 0;
    if (follows_declined(shard, position))
        return cake__want(shard->held, member->node_id, context, 0, CAKE__WANT_URGENT);
    const uint64_t delay_ms = shard->layout.phase == CAKE__SHARD_STABLE ? CAKE__WANT_DELAY_MS : MOVE_DELAY_MS;
    return cake__want(shard->held, member->node_id, context, delay_ms, CAKE__WANT_TOLD);
}

/* A write that this node's disk has refused may exist nowhere, so a member that has all of this copy does not lag. */
static void forget_missed_writes(cake__held_t *held, uint16_t node_id)
{
    cake__acked_t *acked = cake__keyspace_acked(held, node_id, false);
    if (acked->missed_ns != 0 && held->change == NULL &&
        cake__context_covers(&acked->context, cake__keyspace_context(held)))
        acked->missed_ns = 0;
}

/* Takes the context of a member, and may leave *context empty. */
static int take_report(cake__store_shard_t *shard, const poll_t *poll, unsigned flags, cake__context_t *context)
{
    const unsigned position = position_of(shard, poll->peer);
    cake__member_progress_t *progress = &shard->progress[position];
    int err = cake__take_context(shard->held, poll->peer->node_id, context);
    if (err != 0)
        return err == CAKE_ECONFLICT ? 0 : err;
    forget_missed_writes(shard->held, poll->peer->node_id);
    progress->has_reported = true;
    progress->is_joined = (flags & IS_JOINED) != 0;
    progress->has_writes = progress->is_joined && !cake__context_is_empty(context);
    err = want_context(shard, position, context);

    (void)caught_up_ns(shard, position);
    if (!progress->is_joined) { /* Such a member has only writes that it has copied from the other members. */
        progress->caught_up_ns = poll->sent_ns;
    } else if ((flags & IS_PARTIAL) == 0 && progress->awaited_ns == 0) {
        cake__context_swap(&progress->awaited, context);
        progress->awaited_ns = poll->sent_ns;
    } else if ((flags & IS_PARTIAL) != 0 && cake__context_covers(cake__keyspace_context(shard->held), context)) {
        progress->subset_ns = poll->sent_ns;
    }
    return err;
}

/* Returns whether a further report of an equal context would change only the time of the member's progress. */
static bool has_taken_all(cake__store_shard_t *shard, const poll_t *poll)
{
    const cake__acked_t *acked = cake__keyspace_acked(shard->held, poll->peer->node_id, false);
    return shard->progress[position_of(shard, poll->peer)].caught_up_ns == poll->sent_ns && acked != NULL &&
           acked->missed_ns == 0 && cake__orswot_is_joined(shard->held->set);
}

static int take_entry(poll_t *poll, const entry_t *entry, cake__reader_t *reader)
{
    cake__store_shard_t *shard = entry->shard;
    const cake__context_t *own = cake__keyspace_context(shard->held);
    const unsigned flags = cake__get_u8(reader);
    poll->is_equal &= flags == (IS_REPORTED | IS_EQUAL | IS_JOINED);
    if ((flags & IS_REPORTED) == 0)
        return reader->err;
    cake__context_t context;
    cake__context_init(&context, shard->store->alloc);
    const bool is_equal = (flags & IS_EQUAL) != 0;
    const bool is_current = shard->layout.epoch == entry->epoch && shard->generation == entry->generation;
    int err = is_equal ? 0 : cake__context_decode(&context, reader);
    if (is_current && is_equal && cake__context_hash(own) != entry->hash) {
        shard->progress[position_of(shard, poll->peer)].caught_up_ns = poll->sent_ns;
    } else if (is_current && err == 0) {
        err = is_equal ? cake__context_copy(&context, own) : 0;
        err = err != 0 ? err : take_report(shard, poll, flags, &context);
    }
    cake__context_free(&context);
    cake__shard_update_quorum_ns(shard);
    poll->is_equal = poll->is_equal && is_current && has_taken_all(shard, poll);
    return err;
}

/* Ends the call to the peer, and reads the part that both kinds of replies have in common. */
static int open_reply(cake__peer_t *peer, cake_reply_t *reply, cake__reader_t *reader)
{
    cake_store_t *store = peer->store;
    cake__hail_t hail;
    CAKE_ASSERT(peer->sharding.is_polling);
    peer->sharding.is_polling = false;
    store->stats.pulse_bytes += cake_reply_body(reply).len;
    const int err =
        cake__store_is_stopping(store) ? CAKE_ECLOSED : cake__open_answer(store, peer->node_id, reply, reader, &hail);
    if (err != 0)
        return err;
    (void)cake__peer_heard(store, &hail);
    const uint64_t version = cake__get_varint(reader);
    cake__plan_heard(peer, version);
    return cake__has_same_numbers(store->sharding, version) ? 0 : CAKE_ECONFLICT;
}

static void on_reply(cake_reply_t *reply, void *arg)
{
    poll_t *poll = arg;
    cake__peer_t *peer = poll->peer;
    cake_store_t *store = peer->store;
    cake__reader_t reader;
    int err = open_reply(peer, reply, &reader);
    for (size_t i = 0; err == 0 && i < poll->count; i++)
        err = take_entry(poll, &poll->entries[i], &reader);
    peer->sharding.equal_changes = err == 0 && poll->is_equal ? poll->changes : 0;
    peer->sharding.equal_end_ns = cake__deadline_ns(store->env, DIGESTS_MS);
    cake__free(store->alloc, poll);
    cake_reply_free(reply);
}

/* ---- Digests ----------------------------------------------------------------------------------------------------- */

/* The digest covers all that this node would report about the shards of which both nodes are members. */
static uint64_t digest_for(cake__peer_t *peer)
{
    const cake__store_sharding_t *sharding = peer->store->sharding;
    if (peer->sharding.digest_changes == cake__shard_changes(peer->store))
        return peer->sharding.digest;
    uint64_t digest = 0;
    for (size_t number = 0; number < sharding->shard_count; number++) {
        const cake__store_shard_t *shard = sharding->shards[number];
        if (shard->own == 0 || cake__layout_find(&shard->layout, peer->node_id) == 0)
            continue;
        const bool is_stored = sharding->stored_version >= shard->layout.epoch;
        digest =
            cake__mix64(digest ^ (number << 2 | (size_t)is_stored << 1 | cake__orswot_is_joined(shard->held->set)));
        digest = cake__mix64(digest ^ shard->layout.epoch);
        digest = cake__mix64(digest ^ cake__context_hash(cake__keyspace_context(shard->held)));
    }
    peer->sharding.digest_changes = cake__shard_changes(peer->store);
    return peer->sharding.digest = digest;
}

static void poll_peer(cake__peer_t *peer);

/* Any other outcome than equality leads to a poll without delay. That includes the error of an older version. */
static void on_digest_reply(cake_reply_t *reply, void *arg)
{
    poll_t *poll = arg;
    cake__peer_t *peer = poll->peer;
    cake_store_t *store = peer->store;
    cake__reader_t reader;
    const int err = open_reply(peer, reply, &reader);
    if (err == 0 && cake__get_u8(&reader) == 1 && poll->changes == cake__shard_changes(store)) {
        peer->sharding.equal_ns = poll->sent_ns;
    } else {
        peer->sharding.equal_changes = peer->sharding.poll_all_ns = 0;
        if (err == 0)
            poll_peer(peer);
    }
    cake__free(store->alloc, poll);
    cake_reply_free(reply);
}

void cake__handle_digest(cake_rpc_call_t *call, void *arg)
{
    cake_store_t *store = arg;
    cake__reader_t reader;
    cake__hail_t hail;
    cake__buf_t out = {.alloc = store->alloc};
    int err = cake__open_request(store, call, &reader, &hail);
    const uint64_t version = cake__get_varint(&reader), digest = cake__get_u64(&reader);
    if (err == 0 && !cake__reader_done(&reader))
        err = CAKE_EPARSE;
    cake__peer_t *peer = err == 0 ? cake__peer_heard(store, &hail) : NULL;
    if (peer != NULL)
        cake__plan_heard(peer, version);
    cake__put_hail(store, &out);
    cake__put_varint(&out, store->sharding->version);
    cake__put_u8(&out, peer != NULL && version == store->sharding->version && digest == digest_for(peer));
    cake__put_newest(store, &out, &out);
    cake__end_request(call, err, &out);
}

/* ---- Requests ---------------------------------------------------------------------------------------------------- */

/* The first report of an epoch and the progress of a move are urgent. */
static bool is_due(const cake__store_shard_t *shard, const cake__peer_t *peer, bool polls_all)
{
    const cake__members_t member = cake__layout_find(&shard->layout, peer->node_id);
    if (member == 0)
        return false;
    const bool is_leaving = !cake__shard_receives(shard) && cake__shard_has_copy(shard);
    const bool is_new = !shard->progress[__builtin_ctz(member)].has_reported;
    return polls_all || shard->layout.phase != CAKE__SHARD_STABLE || is_leaving || is_new ||
           follows_declined(shard, (unsigned)__builtin_ctz(member));
}

static void put_entry(cake__buf_t *out, poll_t *poll, size_t number)
{
    cake__store_shard_t *shard = poll->peer->store->sharding->shards[number];
    const cake__context_t *own = cake__keyspace_context(shard->held);
    cake__member_progress_t *progress = &shard->progress[position_of(shard, poll->peer)];
    const entry_t entry = {shard, shard->layout.epoch, shard->generation, cake__context_hash(own)};
    const bool wants_whole = progress->awaited_ns == 0 && poll->sent_ns >= progress->whole_due_ns;
    if (wants_whole)
        progress->whole_due_ns = poll->sent_ns + WHOLE_PAUSE_MS * CAKE_NS_PER_MS;
    poll->entries[poll->count++] = entry;
    cake__put_varint(out, number);
    cake__put_varint(out, entry.epoch);
    cake__put_u64(out, entry.hash);
    cake__put_u64(out, own->retired == NULL ? 0 : own->retired->hash);
    cake__put_u8(out, wants_whole);
}

static poll_t *begin_request(cake__peer_t *peer, size_t entry_count, cake__buf_t *out)
{
    cake_store_t *store = peer->store;
    poll_t *poll = cake__malloc(store->alloc, sizeof *poll + entry_count * sizeof(entry_t));
    if (poll == NULL)
        return NULL;
    *poll = (poll_t){.peer = peer, .sent_ns = cake__now_ns(store->env), .changes = cake__shard_changes(store)};
    *out = (cake__buf_t){.alloc = store->alloc};
    cake__put_hail(store, out);
    cake__put_varint(out, store->sharding->version);
    return poll;
}

/* Frees the buffer, and also the poll if the call cannot start. */
static void send_request(poll_t *poll, const char *method, cake__buf_t *out, cake_reply_fn done)
{
    cake__peer_t *peer = poll->peer;
    cake_store_t *store = peer->store;
    const cake_slice_t body = cake__buf_slice(out);
    peer->sharding.is_polling = out->err == 0 && cake__store_call_moving(store, peer->node_id, method, &body, 1,
                                                                         STALL_MS, done, poll, NULL) == 0;
    store->stats.pulses += peer->sharding.is_polling;
    store->stats.pulse_bytes += body.len;
    if (!peer->sharding.is_polling)
        cake__free(store->alloc, poll);
    cake__buf_free(out);
}

static void send_digest(cake__peer_t *peer)
{
    cake__buf_t out;
    poll_t *poll = begin_request(peer, 0, &out);
    if (poll == NULL)
        return;
    cake__put_u64(&out, digest_for(peer));
    send_request(poll, "digest", &out, on_digest_reply);
}

/* The entries begin at a random shard, so that a full reply does not always omit the same ones. */
static void send_poll(cake__peer_t *peer, bool polls_all)
{
    cake_store_t *store = peer->store;
    const cake__store_sharding_t *sharding = store->sharding;
    uint32_t numbers[CAKE__PLAN_SHARDS_MAX];
    size_t count = 0;
    for (uint32_t number = 0; number < sharding->shard_count; number++) {
        if (sharding->shards[number]->own != 0 && is_due(sharding->shards[number], peer, polls_all))
            numbers[count++] = number;
    }
    if (count == 0) {
        peer->sharding.reported_changes = cake__shard_changes(store);
        return;
    }
    cake__buf_t out;
    poll_t *poll = begin_request(peer, count, &out);
    if (poll == NULL)
        return;
    poll->is_equal = polls_all;
    const size_t first = cake__draw_u64(store->env) % count;
    for (size_t step = 0; step < count; step++)
        put_entry(&out, poll, numbers[(first + step) % count]);
    send_request(poll, "poll", &out, on_reply);
}

static bool may_send_digest(const cake__peer_t *peer)
{
    cake_store_t *store = peer->store;
    return peer->sharding.equal_changes == cake__shard_changes(store) &&
           cake__now_ns(store->env) < peer->sharding.equal_end_ns && cake__shards_are_steady(store) &&
           cake__version_understands(&store->node->version, CAKE__FEATURE_KEYSPACE_CHANGES) &&
           cake__peer_understands(peer, CAKE__FEATURE_KEYSPACE_CHANGES);
}

/* Any peer may get the next forwarded request, so a connection that has broken silently is replaced in advance. */
static void poll_peer(cake__peer_t *peer)
{
    cake_store_t *store = peer->store;
    cake_channel_t *channel;
    if (peer->has_store && peer->status == CAKE_ALIVE && cake_node_channel(store->node, peer->node_id, &channel) == 0)
        cake__channel_probe(channel);
    if (peer->sharding.is_polling || !peer->has_store || !cake__peer_is_there(peer))
        return;
    if (cake__now_ns(store->env) < peer->sharding.poll_all_ns) {
        if (peer->sharding.reported_changes != cake__shard_changes(store) || !cake__shards_are_steady(store))
            send_poll(peer, false);
        return;
    }
    peer->sharding.poll_all_ns = cake__deadline_ns(store->env, POLL_ALL_MS);
    if (may_send_digest(peer))
        send_digest(peer);
    else
        send_poll(peer, true);
}

void cake__polls_start(cake_store_t *store)
{
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        poll_peer(CAKE_CONTAINER_OF(link, cake__peer_t, link));
    }
}

void cake__polls_hasten(cake_store_t *store)
{
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        CAKE_CONTAINER_OF(link, cake__peer_t, link)->sharding.poll_all_ns = 0;
    }
}

void cake__polls_follow_declined(cake__held_t *keyspace, uint16_t node_id)
{
    cake__store_shard_t *shard = keyspace->shard;
    cake__peer_t *peer = cake__peer_find(shard->store, node_id);
    if (peer == NULL || cake__layout_find(&shard->layout, node_id) == 0)
        return;
    shard->progress[position_of(shard, peer)].declined_ns = cake__deadline_ns(shard->store->env, POLL_ALL_MS);
    peer->sharding.reported_changes = UINT64_MAX; /* The next tick looks for due shards. */
}

static void answer_entry(cake_store_t *store, uint64_t version, cake__reader_t *reader, cake__buf_t *out)
{
    const cake__store_sharding_t *sharding = store->sharding;
    const uint64_t number = cake__get_varint(reader), epoch = cake__get_varint(reader);
    const uint64_t hash = cake__get_u64(reader), table = cake__get_u64(reader);
    const bool wants_whole = cake__get_u8(reader) != 0;
    const bool is_known = cake__has_same_numbers(sharding, version) && number < sharding->shard_count;
    const cake__store_shard_t *shard = is_known ? sharding->shards[number] : NULL;
    if (shard == NULL || shard->own == 0 || shard->layout.epoch != epoch || sharding->stored_version < epoch ||
        out->len > REPLY_BYTES) {
        cake__put_u8(out, 0);
        return;
    }
    const cake__context_t *context = cake__keyspace_context(shard->held);
    const bool is_joined = cake__orswot_is_joined(shard->held->set), is_equal = cake__context_hash(context) == hash;
    const bool is_long = !is_equal && cake__context_runs(context) > CAKE__CONTEXT_TOLD_RUNS;
    const bool sends_whole = is_long && wants_whole && is_joined;
    cake__put_u8(out, IS_REPORTED | (is_equal ? IS_EQUAL : 0) | (is_long && !sends_whole ? IS_PARTIAL : 0) |
                          (is_joined ? IS_JOINED : 0));
    if (sends_whole)
        cake__context_encode(context, out);
    else if (!is_equal)
        cake__context_encode_known(context, table, out);
}

void cake__handle_poll(cake_rpc_call_t *call, void *arg)
{
    cake_store_t *store = arg;
    cake__reader_t reader;
    cake__hail_t hail;
    cake__buf_t out = {.alloc = store->alloc};
    int err = cake__open_request(store, call, &reader, &hail);
    cake__peer_t *peer = err == 0 ? cake__peer_heard(store, &hail) : NULL;
    const uint64_t version = cake__get_varint(&reader);
    if (peer != NULL)
        cake__plan_heard(peer, version);
    cake__put_hail(store, &out);
    cake__put_varint(&out, store->sharding->version);
    while (err == 0 && cake__reader_left(&reader) > 0 && reader.err == 0)
        answer_entry(store, version, &reader, &out);
    cake__put_newest(store, &out, &out);
    cake__end_request(call, err != 0 ? err : reader.err, &out);
}
