/* Pulses: once a second a node sends every peer the digest of its contexts, and the contexts of the keyspaces that have
 * changed since the last pulse to that peer. From these the peer learns what is durable here (for levels and for
 * dropping tombstones), and what it lacks itself. If the digests are equal there is nothing to do, and the pulse takes
 * some forty bytes. A peer that was equal last time, with nothing changed since, gets a pulse only every
 * sync_interval_ms, unless its time of day is needed (stamps.h).
 *
 *   pulse  hail, is_complete u8, count varint, entries: keyspace string, context    answer  hail, is_equal u8, and for
 *                                                                                           who understands them, two
 *                                                                                           times u64 (stamps.h)
 *   list   hail, after string, a digest u64 per bucket of keyspaces                 answer  hail, has_more u8, entries
 *
 * A pulse and both answers end with the sender's last stamp (wire.h).
 *
 * A list has the contexts of all keyspaces in the buckets that differ, in order of bucket and name; `after` is the last
 * name of the answer before. A node asks for it at the first contact, and when digests differ and pulses do not explain
 * it.
 *
 * The table of retired actors is sent whole in lists. In a pulse its hash stands for it, if the peer knows the
 * table. */
#include "store/catching_up/pulse.h"

#include "store/catching_up/serve.h"
#include "store/catching_up/want.h"
#include "store/common/router.h"
#include "store/documents/keyspace.h"
#include "store/documents/purge.h"
#include "store/documents/settled.h"
#include "store/documents/stamps.h"
#include "store/replicas/features.h"
#include "store/replicas/join.h"
#include "store/replicas/peers.h"
#include "store/sending/distributor.h"
#include "store/store.h"
#include "store/wire/wire.h"
#include "store/writing/write.h"

#define PULSE_STALL_MS      5000u
#define LIST_BYTES          (1u << 20)
#define ENTRY_BYTES_MIN     24u /* of a keyspace in a list */
#define LIST_ENDS_WITH_PLAN 2u  /* The last answer has this has_more if there are sharded keyspaces. */
#define UNEXPLAINED_MAX     3u
#define ACKED_RUNS_MAX      CAKE__CONTEXT_TOLD_RUNS /* of a keyspace */
#define ABSENT_PULSE_FACTOR 10u                     /* members without a store are asked so much less often */

/* A pulse or list under way. */
typedef struct {
    cake_store_t *store;
    uint16_t node_id;
    uint64_t actor, version, told_version, sent_ns;
    cake__held_t *told; /* the last one in the pulse; NULL: none */
    bool is_partial;    /* more contexts follow in another pulse */
    bool lacks_room;    /* for some of what was listed */
    char after[CAKE_KEYSPACE_NAME_MAX + 1];
    void (*listed)(cake_store_t *store, uint16_t node_id, int err);
} asking_t;

static asking_t *make_asking(cake__peer_t *peer)
{
    asking_t *asking = cake__calloc(peer->store->alloc, 1, sizeof *asking);
    if (asking == NULL)
        return NULL;
    asking->store = peer->store;
    asking->node_id = peer->node_id;
    asking->actor = peer->actor;
    asking->version = peer->store->documents->version;
    asking->told_version = peer->told_version;
    asking->sent_ns = cake__now_ns(peer->store->env);
    return asking;
}

/* ---- entries: what peers have -------------------------------------------------------------------------------------*/

/* The peer has this table itself, or got it whole in a pulse that it answered, and keeps it for as long as we both
 * run. */
static bool knows_table(const cake__peer_t *peer, const cake__acked_t *theirs, uint64_t hash)
{
    bool was_told = theirs->told_table == hash && theirs->told_serial <= peer->answered_serial &&
                    theirs->told_serial > peer->failed_serial;
    return was_told || (theirs->context.retired != NULL && theirs->context.retired->hash == hash);
}

/* For a pulse to the peer. */
static void put_entry(cake__buf_t *out, cake__held_t *keyspace, const cake__peer_t *peer)
{
    const cake__retired_t *table = cake__keyspace_context(keyspace)->retired;
    cake__acked_t *theirs = table == NULL ? NULL : cake__keyspace_acked(keyspace, peer->node_id, true);
    bool is_known = theirs != NULL && knows_table(peer, theirs, table->hash);
    cake__put_string(out, cake__slice_str(keyspace->name));
    cake__context_encode_known(cake__keyspace_context(keyspace), is_known ? table->hash : 0, out);
    if (theirs != NULL && !is_known) {
        theirs->told_table = table->hash;
        theirs->told_serial = peer->pulse_serial;
    }
}

/* For a list. Who has all that a list names counts as caught up (settle.h), so it names every write, also between many
 * holes. Only version 0.1.0 gets a part of what it could not read. */
static void put_listed(cake__buf_t *out, const cake__held_t *keyspace, bool takes_all)
{
    const cake__context_t *context = cake__keyspace_context(keyspace);
    cake__put_string(out, cake__slice_str(keyspace->name));
    if (takes_all || cake__context_runs(context) <= CAKE__CONTEXT_RUNS_FIRST)
        cake__context_encode(context, out);
    else
        cake__context_encode_known(context, 0, out);
}

/* Finds the table of retired actors that the peer has named by its hash: ours, or the one in what it acknowledged
 * before. If it has sent a whole table that is equal to ours, both contexts share ours. */
static int share_table(cake__context_t *context, const cake__held_t *keyspace, const cake__acked_t *acked)
{
    cake__retired_t *ours = cake__keyspace_context(keyspace)->retired;
    int err = cake__context_resolve(context, ours);
    if (err == CAKE_ECONFLICT)
        err = cake__context_resolve(context, acked->context.retired);
    if (err == 0 && context->retired != ours && cake__retired_same(context->retired, ours)) {
        cake__retired_release(context->retired);
        context->retired = cake__retired_share(ours);
    }
    return err;
}

int cake__take_context(cake__held_t *keyspace, uint16_t node_id, cake__context_t *context)
{
    cake__acked_t *acked = cake__keyspace_acked(keyspace, node_id, true);
    int err = acked == NULL ? CAKE_ENOMEM : share_table(context, keyspace, acked);
    if (err == 0)
        err = cake__context_join(&acked->context, context);
    if (err != 0)
        return err;
    /* A peer that catches up has millions of holes, and would cost that with each pulse. What is behind the first
     * ones serves nobody here. */
    if (cake__context_runs(&acked->context) > ACKED_RUNS_MAX)
        cake__context_cut(&acked->context, UINT32_MAX, ACKED_RUNS_MAX);
    cake__purge_again(keyspace);
    cake__writes_check_context(keyspace, node_id, context);
    cake__settled_told(keyspace, acked, context);
    return 0;
}

/* Takes one entry of a peer: notes what it has acknowledged, and wants what we lack. *lacks_room: this node has as many
 * keyspaces as it takes, and not this one. That holds up no other. */
static int take_entry(cake_store_t *store, cake__peer_t *peer, cake__reader_t *reader, cake__want_kind_t kind,
                      bool *lacks_room)
{
    cake_slice_t name = cake__get_string(reader, CAKE_KEYSPACE_NAME_MAX);
    cake__context_t context;
    cake__held_t *keyspace;
    if (reader->err != 0)
        return CAKE_EPARSE;
    cake__context_init(&context, store->alloc);
    int err = cake__context_decode(&context, reader);
    if (err == 0) {
        err = cake__keyspace_for_peer(store, name, &keyspace);
        *lacks_room |= err == CAKE_ETOOBIG;
        if (err == CAKE_ETOOBIG || err == CAKE_ENOTJOINED || (err == 0 && keyspace->is_unlisted)) {
            cake__context_free(&context);
            return 0;
        }
    }
    if (err == 0)
        err = cake__take_context(keyspace, peer->node_id, &context);
    if (err == CAKE_ECONFLICT) { /* an unknown table: one of us has restarted, and the other will hear of it */
        cake__context_free(&context);
        return 0;
    }
    if (err == 0) {
        uint64_t delay_ms = kind == CAKE__WANT_TOLD ? CAKE__WANT_DELAY_MS : 0;
        bool has_all = cake__context_covers(cake__keyspace_context(keyspace), &context);
        if (kind == CAKE__WANT_FORCED || !has_all)
            err = cake__want(keyspace, peer->node_id, &context, delay_ms, kind);
    }
    cake__context_free(&context);
    return err;
}

static void note_equal(cake__peer_t *peer, uint64_t version)
{
    cake__peer_is_equal(peer, version);
    peer->told_version = cake__max_u64(peer->told_version, version);
    peer->has_mismatch = false;
    peer->unexplained = 0;
}

/* ---- sending pulses -----------------------------------------------------------------------------------------------*/

/* The first changed keyspace that the peer was not told of; store->documents->changed is ordered by
 * changed_version. If many are told one pulse after another, each pulse begins behind the keyspace that the last
 * one ended with. */
static cake__list_t *first_untold(const cake__peer_t *peer)
{
    cake__list_t *at = &peer->store->documents->changed;
    if (peer->told != NULL && peer->told->changed_version == peer->told_version)
        return peer->told->changed_link.next;
    while (at->prev != &peer->store->documents->changed &&
           CAKE_CONTAINER_OF(at->prev, cake__held_t, changed_link)->changed_version > peer->told_version)
        at = at->prev;
    return at;
}

/* The first pulse to a new run of a peer has only the digest: after a restart mostly everything is equal. */
static void put_pulse(cake__peer_t *peer, asking_t *asking, cake__buf_t *out)
{
    cake_store_t *store = peer->store;
    cake__buf_t entries;
    uint64_t count = 0;
    bool is_probe = peer->told_version == 0 && !peer->has_mismatch;
    cake__buf_init(&entries, store->alloc);
    cake__list_t *at = is_probe ? &store->documents->changed : first_untold(peer);
    for (; at != &store->documents->changed && entries.len < CAKE__PULSE_BYTES; at = at->next, count++) {
        cake__held_t *keyspace = CAKE_CONTAINER_OF(at, cake__held_t, changed_link);
        put_entry(&entries, keyspace, peer);
        asking->told_version = keyspace->changed_version;
        asking->told = keyspace;
    }
    cake__put_hail(store, out);
    asking->is_partial = is_probe || at != &store->documents->changed;
    cake__put_u8(out, !asking->is_partial);
    cake__put_varint(out, count);
    cake__put_bytes(out, entries.data, entries.len);
    cake__put_newest(store, out, out);
    if (entries.err != 0)
        out->err = entries.err;
    cake__buf_free(&entries);
}

static void on_pulse_answered(cake_reply_t *reply, void *arg)
{
    asking_t *asking = arg;
    cake_store_t *store = asking->store;
    cake__reader_t reader;
    cake__hail_t hail;
    bool is_equal = false;
    uint64_t wall_ms = 0, day_ms = 0;
    int err = cake__open_answer(store, asking->node_id, reply, &reader, &hail);
    store->stats.pulse_bytes += cake_reply_body(reply).len;
    if (err == 0) {
        is_equal = cake__get_u8(&reader) == 1;
        if (cake__reader_left(&reader) > 0) {
            wall_ms = cake__get_u64(&reader);
            day_ms = cake__get_u64(&reader);
        }
        err = cake__reader_done(&reader) ? 0 : CAKE_EPARSE;
    }
    cake__peer_t *peer = err == 0 ? cake__peer_heard(store, &hail) : cake__peer_find(store, asking->node_id);
    if (peer != NULL) {
        peer->is_pulsing = false;
        *(err == 0 && peer->actor == asking->actor ? &peer->answered_serial : &peer->failed_serial) =
            peer->pulse_serial;
        if (err != CAKE_EBUSY) /* the peer has not heard of our run yet, and soon will */
            peer->pulse_failures = err == 0 ? 0 : peer->pulse_failures + 1;
        if (err == CAKE_EUNAVAILABLE)
            peer->has_store = false;
        else if (err != 0)
            peer->pulses_again = true;
    }
    if (peer != NULL && err == 0 && cake__stamps_told(peer, asking->sent_ns, wall_ms, day_ms))
        cake__pulse_all(store);
    cake__writes_release_held(store);
    bool is_same_run = peer != NULL && err == 0 && (asking->actor == 0 || peer->actor == asking->actor);
    if (is_same_run && is_equal) {
        note_equal(peer, asking->version);
        peer->is_compared = true; /* only by our own pulse: one of the peer's may be older than this run */
        cake__writes_acked_all(store, peer->node_id, asking->version);
    } else if (is_same_run) {
        if (asking->told_version > peer->told_version)
            peer->told = asking->told;
        peer->told_version = cake__max_u64(peer->told_version, asking->told_version);
        peer->has_mismatch = true;
        peer->pulses_again |= asking->is_partial;
    }
    if (peer != NULL && peer->pulses_again && err == 0)
        cake__pulse_peer(peer);
    cake__join_try(store);
    cake__free(store->alloc, asking);
    cake_reply_free(reply);
}

void cake__pulse_peer(cake__peer_t *peer)
{
    cake_store_t *store = peer->store;
    peer->pulses_again = peer->is_pulsing;
    if (peer->is_pulsing || !cake__peer_is_there(peer) || store->state != CAKE__STORE_RUNNING ||
        store->node->is_preparing)
        return;
    asking_t *asking = make_asking(peer);
    if (asking == NULL) {
        peer->pulses_again = true;
        return;
    }
    cake__buf_t out;
    cake__buf_init(&out, store->alloc);
    peer->pulse_serial++;
    put_pulse(peer, asking, &out);
    cake_slice_t body = cake__buf_slice(&out);
    int err = out.err;
    if (err == 0)
        err = cake__store_call_moving(store, peer->node_id, "pulse", &body, 1, PULSE_STALL_MS, on_pulse_answered,
                                      asking, NULL);
    peer->pulsed_ns = cake__now_ns(store->env);
    if (err == 0) {
        peer->is_pulsing = true;
        store->stats.pulses++;
        store->stats.pulse_bytes += body.len;
    } else {
        peer->failed_serial = peer->pulse_serial;
        peer->pulses_again = true;
        cake__free(store->alloc, asking);
    }
    cake__buf_free(&out);
}

void cake__pulse_all(cake_store_t *store)
{
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    cake__pulse_peer(CAKE_CONTAINER_OF(link, cake__peer_t, link));
}

/* If both clocks have been set since the peer's last report, only a new report shows that they agree. */
static bool is_clock_in_doubt(const cake__peer_t *peer)
{
    const int64_t max_drift_ms = (int64_t)cake__min_u64(cake_node_clock(peer->store->node)->max_drift_ms, INT64_MAX);
    int64_t offset_ms;
    uint64_t error_ms;
    return cake__peer_clock_offset(peer, &offset_ms, &error_ms) && offset_ms < -max_drift_ms;
}

/* A pulse that has failed is repeated at the next tick, unless the peer has replied that it has no store. Such a peer
 * sends a pulse itself when it opens one. After any other failure, two stores could each wait for the other. */
static bool is_due(const cake__peer_t *peer, uint64_t now_ns)
{
    uint64_t idle_ns = now_ns - peer->pulsed_ns;
    if (peer->pulses_again)
        return true;
    if (!peer->has_store && peer->pulse_failures > 0)
        return idle_ns >= ABSENT_PULSE_FACTOR * CAKE__PULSE_MS * CAKE_NS_PER_MS;
    bool is_quiet = peer->store->is_joined && peer->actor != 0 && peer->is_compared && !peer->has_mismatch &&
                    peer->pulse_failures == 0 && peer->equal_version == peer->store->documents->version &&
                    !cake__stamps_wait_for(peer) && !is_clock_in_doubt(peer);
    return !is_quiet || idle_ns >= peer->store->options.sync_interval_ms * CAKE_NS_PER_MS;
}

static void on_pulse_timer(void *arg)
{
    cake_store_t *store = arg;
    uint64_t now_ns = cake__now_ns(store->env);
    cake__peers_give_up_unseen(store);
    cake__writes_release_held(store);
    store->peers->candidates_are_valid = false; /* who counts depends on how long it has been silent */
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (is_due(peer, now_ns))
            cake__pulse_peer(peer);
    }
    uint64_t jitter_ms = cake__draw_u64(store->env) % 100;
    cake__timer_arm_ms(store->env, &store->peers->pulse_timer, CAKE__PULSE_MS - 50 + jitter_ms);
}

void cake__pulse_start(cake_store_t *store)
{
    store->peers->pulse_timer = CAKE_TIMER_INIT(on_pulse_timer, store);
    cake__timer_arm_ms(store->env, &store->peers->pulse_timer, CAKE__PULSE_MS);
    cake__pulse_all(store);
}

/* ---- answering pulses ---------------------------------------------------------------------------------------------*/

static void answer(cake_rpc_call_t *call, const cake__peer_t *peer, bool is_equal)
{
    cake_store_t *store = peer->store;
    cake__buf_t out;
    cake__buf_init(&out, store->alloc);
    cake__put_hail(store, &out);
    cake__put_u8(&out, is_equal);
    if (cake__peer_understands(peer, CAKE__FEATURE_TIMES)) {
        cake__put_u64(&out, cake__stamps_wall_ms(store));
        cake__put_u64(&out, cake__wall_ms(store->env));
    }
    if (cake__version_understands(&peer->version, CAKE__FEATURE_TELLS))
        cake__put_newest(store, &out, &out);
    cake__end_request(call, 0, &out);
}

/* Compares all keyspaces if digests differ although the peer has sent all its contexts, and nothing that we know of
 * explains it. Also at the first contact: what this pulse leaves out may have been sent to an earlier run of this node,
 * which may have lost it. */
static void consider_listing(cake__peer_t *peer, bool is_complete)
{
    bool is_explained = cake__has_wants(peer->store, peer->node_id) || peer->queue_count > 0 ||
                        peer->flight_count > 0 || cake__serves(peer->store, peer->node_id);
    if (is_complete)
        peer->unexplained = is_explained ? 0 : peer->unexplained + 1;
    if ((peer->is_compared && peer->unexplained < UNEXPLAINED_MAX) || peer->is_listing)
        return;
    peer->unexplained = 0;
    (void)cake__list_peer(peer, NULL);
}

void cake__handle_pulse(cake_rpc_call_t *call, void *arg)
{
    cake_store_t *store = arg;
    cake__reader_t reader;
    cake__hail_t hail;
    int err = cake__open_request(store, call, &reader, &hail);
    bool is_complete = cake__get_u8(&reader) == 1, lacks_room = false;
    uint64_t count = cake__get_varint(&reader);
    if (err == 0 && reader.err != 0)
        err = CAKE_EPARSE;
    cake__peer_t *peer = err == 0 ? cake__peer_heard(store, &hail) : NULL;
    if (err == 0 && peer == NULL)
        err = CAKE_ENOMEM;
    bool is_equal = err == 0 && hail.digest == store->documents->digest;
    if (is_equal) {
        note_equal(peer, store->documents->version);
        cake__writes_acked_all(store, peer->node_id, store->documents->version);
    }
    for (uint64_t i = 0; err == 0 && store->is_joined && i < count; i++)
        err = take_entry(store, peer, &reader, CAKE__WANT_TOLD, &lacks_room);
    if (err != 0) {
        cake_rpc_fail(call, err, NULL);
        return;
    }
    if (!is_equal && store->is_joined && hail.is_joined) /* else it gives nothing, and its line may be slow */
        consider_listing(peer, is_complete);
    answer(call, peer, is_equal);
    cake__join_try(store);
}

/* ---- lists --------------------------------------------------------------------------------------------------------*/

static size_t bucket_of(const cake__held_t *keyspace)
{
    return keyspace->name_hash % CAKE__DIGEST_BUCKETS;
}

/* counts: keyspaces that have a context; may be NULL */
static void sum_buckets(cake_store_t *store, uint64_t sums[CAKE__DIGEST_BUCKETS], uint32_t counts[CAKE__DIGEST_BUCKETS])
{
    memset(sums, 0, CAKE__DIGEST_BUCKETS * sizeof sums[0]);
    cake__held_t *keyspace;
    for (size_t cursor = 0; (keyspace = cake__map_next(&store->documents->keyspaces, &cursor)) != NULL;) {
        sums[bucket_of(keyspace)] += keyspace->digest_part;
        if (counts != NULL)
            counts[bucket_of(keyspace)] += keyspace->digest_part != 0;
    }
}

static int by_place(const void *a, const void *b)
{
    const cake__held_t *const *left = a, *const *right = b;
    int order = (int)bucket_of(*left) - (int)bucket_of(*right);
    return order != 0 ? order : strcmp((*left)->name, (*right)->name);
}

typedef struct {
    cake__held_t **found; /* in order of bucket and name; NULL: no memory */
    size_t count;
    bool has_more; /* in later buckets */
} differing_t;

/* The keyspaces behind `after` ("": all) of the next buckets that differ, as many as one answer can take. */
static differing_t find_differing(cake_store_t *store, const uint64_t theirs[CAKE__DIGEST_BUCKETS], const char *after)
{
    uint64_t ours[CAKE__DIGEST_BUCKETS];
    uint32_t counts[CAKE__DIGEST_BUCKETS] = {0};
    size_t first = after[0] == '\0' ? 0 : cake__hash_bytes(after, strlen(after)) % CAKE__DIGEST_BUCKETS;
    size_t end = first, total = 0;
    cake__held_t *keyspace;
    differing_t differing = {0};
    sum_buckets(store, ours, counts);
    for (; end < CAKE__DIGEST_BUCKETS && total < LIST_BYTES / ENTRY_BYTES_MIN; end++)
        total += end > first && ours[end] != theirs[end] ? counts[end] : 0; /* of the first one, all may be behind us */
    for (size_t i = end; i < CAKE__DIGEST_BUCKETS; i++)
        differing.has_more |= ours[i] != theirs[i] && counts[i] > 0;
    differing.found = cake__malloc(store->alloc, (total + counts[first] + 1) * sizeof(cake__held_t *));
    if (differing.found == NULL)
        return differing;
    for (size_t cursor = 0; (keyspace = cake__map_next(&store->documents->keyspaces, &cursor)) != NULL;) {
        size_t bucket = bucket_of(keyspace);
        bool is_listed = bucket >= first && bucket < end && ours[bucket] != theirs[bucket];
        bool is_behind = bucket == first && strcmp(keyspace->name, after) <= 0;
        if (is_listed && !is_behind && keyspace->digest_part != 0)
            differing.found[differing.count++] = keyspace;
    }
    if (differing.count > 1)
        cake__sort(differing.found, differing.count, sizeof(cake__held_t *), by_place);
    return differing;
}

void cake__handle_list(cake_rpc_call_t *call, void *arg)
{
    cake_store_t *store = arg;
    cake__reader_t reader;
    cake__hail_t hail;
    uint64_t sums[CAKE__DIGEST_BUCKETS];
    char after[CAKE_KEYSPACE_NAME_MAX + 1] = {0};
    int err = cake__open_request(store, call, &reader, &hail);
    cake_slice_t name = cake__get_string(&reader, CAKE_KEYSPACE_NAME_MAX);
    for (size_t i = 0; i < CAKE__DIGEST_BUCKETS; i++)
        sums[i] = cake__get_u64(&reader);
    if (err == 0 && !cake__reader_done(&reader))
        err = CAKE_EPARSE;
    if (err != 0) {
        cake_rpc_fail(call, err, NULL);
        return;
    }
    memcpy(after, name.data, name.len);
    size_t sent = 0;
    cake__buf_t entries, out;
    cake__buf_init(&entries, store->alloc);
    cake__buf_init(&out, store->alloc);
    differing_t differing = find_differing(store, sums, after);
    for (; sent < differing.count && entries.len < LIST_BYTES; sent++)
        put_listed(&entries, differing.found[sent], hail.tells_version);
    cake__put_hail(store, &out);
    const uint8_t end = store->sharded != NULL ? LIST_ENDS_WITH_PLAN : 0;
    cake__put_u8(&out, sent < differing.count || differing.has_more ? 1 : end);
    if (hail.tells_version)
        cake__put_newest(store, &out, &entries);
    if (differing.found == NULL || entries.err != 0 || out.err != 0) {
        cake_rpc_fail(call, CAKE_ENOMEM, NULL);
    } else {
        const cake_slice_t parts[] = {cake__buf_slice(&out), cake__buf_slice(&entries)};
        cake_rpc_replyv(call, parts, CAKE_COUNT_OF(parts));
    }
    cake__free(store->alloc, differing.found);
    cake__buf_free(&entries);
    cake__buf_free(&out);
}

static int ask_list(asking_t *asking);

/* The last name of an answer is where the next one begins. */
static int take_list(asking_t *asking, cake__peer_t *peer, cake_slice_t body, bool *has_more)
{
    cake_store_t *store = asking->store;
    cake__reader_t reader = cake__reader(body.data, body.len);
    cake__hail_t hail;
    int err = cake__get_hail(store, &reader, &hail);
    const uint8_t more = cake__get_u8(&reader);
    *has_more = more == 1;
    if (err == 0 && reader.err != 0)
        err = CAKE_EPARSE;
    if (err == 0 && (hail.node_id != asking->node_id || hail.actor != asking->actor))
        err = CAKE_ECONFLICT; /* a store that was opened since has not what the one before it had */
    if (err == 0)
        (void)cake__peer_heard(store, &hail); /* whether it counts may have changed since it was asked */
    if (err == 0 && more == LIST_ENDS_WITH_PLAN &&
        cake__node_understands(store->node, store->node->id, CAKE__FEATURE_STORE_SHARDS))
        peer->store->router->on_plan_heard(peer, 1);
    cake__want_kind_t kind = store->is_joined ? CAKE__WANT_LISTED : CAKE__WANT_FORCED;
    while (err == 0 && cake__reader_left(&reader) > 0) {
        cake__reader_t peek = reader;
        cake_slice_t name = cake__get_string(&peek, CAKE_KEYSPACE_NAME_MAX);
        err = take_entry(store, peer, &reader, kind, &asking->lacks_room);
        if (err == 0) {
            memcpy(asking->after, name.data, name.len);
            asking->after[name.len] = '\0';
        }
    }
    return err;
}

static void end_listing(asking_t *asking, int err)
{
    cake_store_t *store = asking->store;
    cake__peer_t *peer = cake__peer_find(store, asking->node_id);
    if (peer != NULL) {
        peer->is_listing = false;
        peer->is_compared |= err == 0;
    }
    if (asking->listed != NULL)
        asking->listed(store, asking->node_id, err);
    cake__free(store->alloc, asking);
}

static void on_listed(cake_reply_t *reply, void *arg)
{
    asking_t *asking = arg;
    bool has_more = false;
    cake__peer_t *peer = cake__peer_find(asking->store, asking->node_id);
    int err = cake_reply_err(reply);
    if (err == 0 && peer == NULL)
        err = CAKE_ENOTFOUND;
    if (err == 0)
        err = take_list(asking, peer, cake_reply_body(reply), &has_more);
    cake_reply_free(reply);
    if (err == 0 && has_more)
        err = ask_list(asking);
    else
        has_more = false;
    if (err != 0 || !has_more)
        end_listing(asking, err == 0 && asking->lacks_room ? CAKE_ETOOBIG : err);
}

static int ask_list(asking_t *asking)
{
    cake_store_t *store = asking->store;
    uint64_t sums[CAKE__DIGEST_BUCKETS];
    cake__buf_t out;
    cake__buf_init(&out, store->alloc);
    sum_buckets(store, sums, NULL);
    cake__put_hail(store, &out);
    cake__put_string(&out, cake__slice_str(asking->after));
    for (size_t i = 0; i < CAKE__DIGEST_BUCKETS; i++)
        cake__put_u64(&out, sums[i]);
    cake_slice_t body = cake__buf_slice(&out);
    int err = out.err;
    if (err == 0)
        err =
            cake__store_call_moving(store, asking->node_id, "list", &body, 1, PULSE_STALL_MS, on_listed, asking, NULL);
    cake__buf_free(&out);
    return err;
}

int cake__list_peer(cake__peer_t *peer, void (*listed)(cake_store_t *store, uint16_t node_id, int err))
{
    asking_t *asking = make_asking(peer);
    if (asking == NULL)
        return CAKE_ENOMEM;
    asking->listed = listed;
    int err = ask_list(asking);
    if (err != 0)
        cake__free(peer->store->alloc, asking);
    else
        peer->is_listing = true;
    return err;
}
