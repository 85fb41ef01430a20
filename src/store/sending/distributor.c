/* Sends writes to the peers. Each peer has a queue. From there batches go out by size and interval, or at once if a
 * write waits for that peer.
 *
 *   peer->queue   [unit][unit][unit] ...   ──batch──>   peer->flights (as many as the line takes: line.h)
 *
 * A queue is limited in bytes. If a peer falls behind, its queue is dropped, and it catches up by a session when it
 * sees our context. So does a peer whose batch has failed. The queues share the units, and a slow peer delays no
 * other. */

#include "store/sending/distributor.h"

#include "rpc/stall.h"
#include "store/common/router.h"
#include "store/documents/hooks.h"
#include "store/documents/keyspace.h"
#include "store/documents/purge.h"
#include "store/documents/task.h"
#include "store/replicas/peers.h"
#include "store/sending/line.h"
#include "store/store.h"
#include "store/wire/pack.h"
#include "store/wire/wire.h"
#include "store/writing/write.h"

#define BATCH_UNITS_MAX   8192u
#define BATCH_STALL_MS    10000u
#define PLAIN_BATCHES_MAX 64u  /* at most, sent without trying to pack after values did not */
#define UNIT_ROOM         256u /* of memory that a unit takes in a queue, beside its bytes */

/* A batch under way. */
typedef struct {
    cake__list_t link;
    cake__peer_t *peer;
    cake_store_t *store;
    uint16_t node_id;
    uint64_t id;
    cake__outcall_t *outcall; /* until it is answered */
    uint64_t sent_ns;
    size_t bytes, count;
    cake__unit_t *units[];
} flight_t;

/* ---- units --------------------------------------------------------------------------------------------------------*/

cake__unit_t *cake__unit_new(cake_store_t *store, size_t len, uint32_t count, cake__write_call_t *write)
{
    cake__unit_t *unit = cake__malloc(store->alloc, sizeof *unit + len);
    if (unit == NULL)
        return NULL;
    *unit = (cake__unit_t){.refs = 1, .count = count, .write = write, .len = len};
    unit->made_ns = cake__now_ns(store->env);
    return unit;
}

cake__unit_t *cake__unit_of(cake_store_t *store, cake_slice_t keyspace, const cake_record_t *record,
                            const cake__value_t *value)
{
    cake__buf_t buf;
    cake__buf_init(&buf, store->alloc);
    cake__put_string(&buf, keyspace);
    cake__put_u64(&buf, record->dot.actor);
    cake__put_varint(&buf, 1);
    cake__put_operation(&buf, record, value);
    cake__unit_t *unit = buf.err != 0 ? NULL : cake__unit_new(store, buf.len, 1, NULL);
    if (unit != NULL)
        memcpy(unit->bytes, buf.data, buf.len);
    cake__buf_free(&buf);
    return unit;
}

void cake__unit_release(cake_store_t *store, cake__unit_t *unit)
{
    CAKE_ASSERT(unit->refs > 0);
    if (--unit->refs == 0)
        cake__free(store->alloc, unit);
}

/* ---- what a peer has missed, and gets by a session ----------------------------------------------------------------*/

static void note_missed(const cake__peer_t *peer, const cake__unit_t *unit)
{
    cake__acked_t *acked = unit->keyspace == NULL ? NULL : cake__keyspace_acked(unit->keyspace, peer->node_id, true);
    if (acked == NULL)
        return;
    cake__keyspace_note_shard_change(unit->keyspace);
    bool is_first = !cake__acked_lacks_missed(acked);
    acked->missed_ns = is_first ? unit->made_ns : cake__min_u64(acked->missed_ns, unit->made_ns);
    if (is_first)
        memset(acked->missed, 0, sizeof acked->missed);
    bool is_old = unit->last.actor != unit->keyspace->actor; /* the disk has refused a batch since */
    cake_dot_t *missed = &acked->missed[is_old];
    if (!is_old && missed->seq > 0 && missed->actor != unit->last.actor)
        acked->missed[1] = *missed;
    if (missed->actor != unit->last.actor || missed->seq < unit->last.seq)
        *missed = unit->last;
}

/* Goes back from the keyspace that has changed last, through all that have changed since both were equal; NULL: no
 * more. */
static cake__held_t *next_changed(const cake__peer_t *peer, cake__list_t **at)
{
    cake__held_t *keyspace = CAKE_CONTAINER_OF((*at)->prev, cake__held_t, changed_link);
    *at = (*at)->prev;
    return *at != &peer->store->documents->changed && keyspace->changed_version > peer->equal_version ? keyspace : NULL;
}

/* Peers get writes before they are on this disk: what the peer has missed may not be in any version yet. */
static bool is_under_way(const cake__held_t *keyspace, const cake__acked_t *acked)
{
    bool is_known = true;
    for (size_t i = 0; i < CAKE_COUNT_OF(acked->missed); i++)
        is_known &=
            acked->missed[i].seq == 0 || cake__context_contains(cake__keyspace_context(keyspace), acked->missed[i]);
    return keyspace->change != NULL && !is_known;
}

void cake__peer_is_equal(cake__peer_t *peer, uint64_t version)
{
    cake__held_t *keyspace;
    for (cake__list_t *at = &peer->store->documents->changed; (keyspace = next_changed(peer, &at)) != NULL;) {
        cake__acked_t *acked = cake__keyspace_acked(keyspace, peer->node_id, false);
        if (keyspace->changed_version > version)
            continue;
        cake__purge_again(keyspace);
        if (acked != NULL && !is_under_way(keyspace, acked))
            acked->missed_ns = 0;
    }
    peer->equal_version = cake__max_u64(peer->equal_version, version);
}

static uint64_t oldest_missed_ns(const cake__peer_t *peer)
{
    cake__held_t *keyspace;
    uint64_t oldest = CAKE_NEVER;
    for (cake__list_t *at = &peer->store->documents->changed; (keyspace = next_changed(peer, &at)) != NULL;) {
        const cake__acked_t *acked = cake__keyspace_acked(keyspace, peer->node_id, false);
        if (acked != NULL && cake__acked_lacks_missed(acked))
            oldest = cake__min_u64(oldest, acked->missed_ns);
    }
    return cake__min_u64(oldest, peer->store->router->oldest_missed_ns(peer));
}

/* ---- queues -------------------------------------------------------------------------------------------------------*/

static cake__unit_t *dequeue(cake__peer_t *peer)
{
    cake__list_t *link = cake__list_pop_front(&peer->queue);
    cake__queued_t *queued = CAKE_CONTAINER_OF(link, cake__queued_t, link);
    cake__unit_t *unit = queued->unit;
    peer->queue_bytes -= unit->len;
    peer->queue_count--;
    cake__free(peer->store->alloc, queued);
    return unit;
}

void cake__peer_drop_queue(cake__peer_t *peer)
{
    while (!cake__list_is_empty(&peer->queue)) {
        cake__unit_t *unit = dequeue(peer);
        note_missed(peer, unit);
        cake__unit_release(peer->store, unit);
    }
    CAKE_ASSERT(peer->queue_bytes == 0 && peer->queue_count == 0);
    peer->store->env->ops->timer_cancel(peer->store->env, &peer->flush_timer);
}

/* If there is no room for a unit, it is not sent, nor are those before it in the queue and those that are glued to it.
 * The peer sees in our next pulse that it lacks something. */
void cake__peer_enqueue(cake__peer_t *peer, cake__unit_t *unit, bool is_urgent)
{
    cake_store_t *store = peer->store;
    if (store->state != CAKE__STORE_RUNNING)
        return;
    const bool is_glued = unit->glue != 0 && unit->glue == peer->glue;
    peer->glue = unit->glue;
    if (is_glued && peer->queue_count == 0) { /* the queue has been dropped */
        note_missed(peer, unit);
        return;
    }
    size_t taken = peer->queue_bytes + peer->queue_count * UNIT_ROOM;
    bool is_full = taken > 0 && taken + unit->len > store->options.queue_bytes;
    if (is_full)
        cake__log(
            store->log, CAKE_LOG_WARN,
            "node %u is lagging: dropped %zu writes from its full replication queue; a sync session will deliver them",
            (unsigned)peer->node_id, peer->queue_count + 1);
    cake__queued_t *queued = is_full ? NULL : cake__malloc(store->alloc, sizeof *queued);
    if (queued == NULL) {
        cake__peer_drop_queue(peer);
        note_missed(peer, unit);
        return;
    }
    queued->unit = unit;
    queued->is_glued = is_glued;
    unit->refs++;
    cake__list_init(&queued->link);
    cake__list_push_back(&peer->queue, &queued->link);
    peer->queue_bytes += unit->len;
    peer->queue_count++;
    peer->is_urgent |= is_urgent;
    if (peer->is_urgent || peer->queue_bytes >= store->options.batch_bytes)
        cake__peer_flush_later(peer);
    else if (!peer->flush_timer.is_armed)
        cake__timer_arm_ms(store->env, &peer->flush_timer, store->options.batch_interval_ms);
}

void cake__distribute(cake_store_t *store, cake__unit_t *unit)
{
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (unit->keyspace != NULL && !unit->keyspace->replica_set->sends_to(unit->keyspace, peer))
            continue;
        if (cake__peer_is_there(peer) && peer->has_store)
            cake__peer_enqueue(peer, unit, unit->write != NULL && cake__write_wants(unit->write, peer->node_id));
        else if (peer->is_replica)
            note_missed(peer, unit);
    }
}

/* ---- batches ------------------------------------------------------------------------------------------------------*/

/* Sends at the end of the turn, so that all writes of one commit go into one batch. */
void cake__peer_flush_later(void *arg)
{
    cake__peer_t *peer = arg;
    peer->is_flush_due = true;
    peer->store->env->ops->defer(peer->store->env, &peer->store->sending->flush);
}

void cake__peer_flush_urgent(cake__peer_t *peer)
{
    if (peer->queue_count == 0)
        return;
    peer->is_urgent = true;
    cake__peer_flush_later(peer);
}

static void free_flight(flight_t *flight)
{
    for (size_t i = 0; i < flight->count; i++)
        cake__unit_release(flight->store, flight->units[i]);
    cake__free(flight->store->alloc, flight);
}

/* The peer will fetch the write in a session when it sees the write in this node's context (cake__want_declined). */
static void note_declined(cake__write_call_t *write, uint16_t node_id)
{
    cake__held_t *keyspace = write->task.keyspace;
    if (keyspace->replica_set->on_declined != NULL)
        keyspace->replica_set->on_declined(keyspace, node_id);
    if (keyspace->is_unlisted)
        return;
    write->was_declined = true;
    if (write->phase == CAKE__WRITE_WAITING)
        write->store->hooks->send_contexts(write->store);
}

/* A peer that could not be reached gets again what calls still wait for: its connection may only have begun before the
 * line was mended. The channel waits between attempts. */
static void settle(flight_t *flight, const uint8_t *bitmap, bool is_reached)
{
    for (size_t i = 0; i < flight->count; i++) {
        cake__write_call_t *write = flight->units[i]->write;
        bool is_acked = bitmap != NULL && (bitmap[i / 8] >> (i % 8) & 1) != 0;
        if (!is_acked && flight->peer != NULL)
            note_missed(flight->peer, flight->units[i]);
        if (is_acked && flight->peer != NULL && flight->store->witness != NULL)
            flight->store->witness->on_delivered(flight->store->witness->arg, flight->peer, flight->units[i]);
        if (write != NULL && bitmap != NULL && !is_acked)
            note_declined(write, flight->node_id);
        if (write != NULL && is_acked)
            cake__write_acked(write, flight->node_id);
        else if (write != NULL)
            cake__write_lost_peer(write);
        if (!is_reached && write != NULL && flight->peer != NULL)
            cake__write_send_again(write, flight->peer);
    }
}

void cake__flight_goes_on(cake__peer_t *peer, uint64_t flight_id)
{
    CAKE_LIST_FOR_EACH(link, &peer->flights)
    {
        flight_t *flight = CAKE_CONTAINER_OF(link, flight_t, link);
        if (flight->id == flight_id)
            cake__call_goes_on(flight->outcall->call);
    }
}

static void on_batch_answered(cake_reply_t *reply, void *arg)
{
    flight_t *flight = arg;
    cake_store_t *store = flight->store;
    cake__peer_t *peer = flight->peer; /* NULL: it was freed meanwhile */
    cake__reader_t reader;
    cake__hail_t hail;
    const uint8_t *bitmap = NULL;
    uint64_t plan_version = 0;
    int err = cake__open_answer(store, flight->node_id, reply, &reader, &hail);
    if (err == 0) {
        bitmap = cake__get_bytes(&reader, (flight->count + 7) / 8);
        plan_version = cake__reader_left(&reader) > 0 ? cake__get_varint(&reader) : 0;
        err = cake__reader_done(&reader) ? 0 : CAKE_EPARSE;
    }
    if (err == 0)
        cake__peer_heard(store, &hail);
    if (err == 0 && plan_version != 0 && peer != NULL)
        store->router->on_plan_heard(peer, plan_version);
    store->stats.batches_failed += err != 0;
    settle(flight, err == 0 ? bitmap : NULL, err != CAKE_ECONNECTION);
    if (peer != NULL) {
        cake__list_remove(&flight->link);
        peer->flight_count--;
        cake__line_answered(&peer->line, flight->bytes, err == 0 ? cake__now_ns(store->env) - flight->sent_ns : 0,
                            store->options.queue_bytes / 4);
        bool was_due = !peer->flush_timer.is_armed; /* and found too many batches under way */
        if (peer->queue_count > 0 && (was_due || peer->is_urgent || peer->queue_bytes >= store->options.batch_bytes))
            cake__peer_flush_later(peer);
    }
    free_flight(flight);
    cake_reply_free(reply);
}

static flight_t *make_flight(cake__peer_t *peer, size_t *bytes)
{
    size_t count = 0;
    *bytes = 0;
    CAKE_LIST_FOR_EACH(link, &peer->queue)
    {
        const cake__queued_t *queued = CAKE_CONTAINER_OF(link, cake__queued_t, link);
        const cake__unit_t *unit = queued->unit;
        bool is_full = count >= BATCH_UNITS_MAX || *bytes + unit->len > peer->store->options.batch_bytes;
        if (count > 0 && is_full && !queued->is_glued)
            break;
        *bytes += unit->len;
        count++;
    }
    flight_t *flight = cake__malloc(peer->store->alloc, sizeof *flight + count * sizeof(cake__unit_t *));
    if (flight == NULL)
        return NULL;
    *flight = (flight_t){.peer = peer, .store = peer->store, .node_id = peer->node_id, .count = count};
    flight->id = ++peer->store->sending->next_flight_id;
    cake__list_init(&flight->link);
    for (size_t i = 0; i < count; i++)
        flight->units[i] = dequeue(peer);
    return flight;
}

static bool has_same_units(const flight_t *a, const flight_t *b)
{
    return a->count == b->count && memcmp(a->units, b->units, a->count * sizeof(cake__unit_t *)) == 0;
}

/* Packs the units into store->sending->packed. They may be there already, since peers that a level waits for get
 * the same ones. If values do not pack, the next batches are sent without trying; each try that fails doubles their
 * number. */
static bool pack_units(flight_t *flight, size_t bytes)
{
    cake_store_t *store = flight->store;
    cake__peer_t *peer = flight->peer;
    if (!peer->reads_packed || store->options.no_compression || bytes < CAKE__PACK_MIN)
        return false;
    if (store->sending->packed_flight != NULL &&
        has_same_units(flight, CAKE_CONTAINER_OF(store->sending->packed_flight, flight_t, link)))
        return true;
    if (peer->plain_batches > 0) {
        peer->plain_batches--;
        return false;
    }
    cake__buf_t raw;
    cake__buf_init(&raw, store->alloc);
    cake__buf_reserve(&raw, bytes + 10);
    cake__put_varint(&raw, flight->count);
    for (size_t i = 0; i < flight->count; i++)
        cake__put_bytes(&raw, flight->units[i]->bytes, flight->units[i]->len);
    cake__buf_clear(&store->sending->packed);
    store->sending->packed_flight = NULL;
    bool is_packed = raw.err == 0 && cake__pack(cake__buf_slice(&raw), &store->sending->packed);
    cake__buf_free(&raw);
    peer->pack_misses = is_packed ? 0 : peer->pack_misses + 1;
    if (is_packed)
        store->sending->packed_flight = &flight->link;
    else
        peer->plain_batches = peer->pack_misses < 6 ? 1u << peer->pack_misses : PLAIN_BATCHES_MAX;
    return is_packed;
}

static int call_batch(flight_t *flight, bool is_packed)
{
    cake_store_t *store = flight->store;
    cake__buf_t head;
    cake__buf_init(&head, store->alloc);
    cake__put_hail(store, &head);
    cake__put_u64(&head, flight->id);
    if (!is_packed) {
        cake__put_u8(&head, CAKE__PAYLOAD_PLAIN);
        cake__put_varint(&head, flight->count);
    }
    size_t count = is_packed ? 1 : flight->count;
    cake_slice_t *parts = cake__malloc(store->alloc, (count + 1) * sizeof *parts);
    int err = head.err != 0 ? head.err : parts == NULL ? CAKE_ENOMEM : 0;
    if (err == 0) {
        parts[0] = cake__buf_slice(&head);
        if (is_packed)
            parts[1] = cake__buf_slice(&store->sending->packed);
        for (size_t i = 0; !is_packed && i < flight->count; i++)
            parts[i + 1] = cake__slice(flight->units[i]->bytes, flight->units[i]->len);
        err = cake__store_call_moving(store, flight->node_id, "batch", parts, count + 1, BATCH_STALL_MS,
                                      on_batch_answered, flight, &flight->outcall);
    }
    cake__free(store->alloc, parts);
    cake__buf_free(&head);
    return err;
}

static int send_batch(cake__peer_t *peer)
{
    cake_store_t *store = peer->store;
    size_t bytes;
    flight_t *flight = make_flight(peer, &bytes);
    if (flight == NULL)
        return CAKE_ENOMEM;
    bool is_packed = pack_units(flight, bytes);
    int err = call_batch(flight, is_packed);
    if (err != 0) {
        store->sending->packed_flight = NULL; /* it may have been this one */
        settle(flight, NULL, true);
        free_flight(flight);
        return err;
    }
    cake__list_push_back(&peer->flights, &flight->link);
    peer->flight_count++;
    flight->bytes = bytes;
    flight->sent_ns = cake__now_ns(store->env);
    cake__line_sent(&peer->line, bytes, flight->sent_ns);
    size_t sent = is_packed ? store->sending->packed.len : bytes;
    store->stats.batches_sent++;
    store->stats.batch_bytes_sent += sent;
    store->stats.batch_bytes_saved += bytes - cake__min_u64(bytes, sent);
    return 0;
}

/* If not, the next answer brings the next flush, or the timer does. */
static bool may_send(cake__peer_t *peer)
{
    uint64_t at_ns;
    cake_env_t *env = peer->store->env;
    if (peer->flight_count < CAKE__PEER_BATCHES_MAX ||
        cake__line_takes(&peer->line, peer->flight_count, cake__now_ns(env), &at_ns))
        return true;
    if (at_ns != CAKE_NEVER)
        env->ops->timer_arm(env, &peer->flush_timer, at_ns);
    return false;
}

static void flush_peer(cake__peer_t *peer)
{
    peer->is_flush_due = false;
    while (peer->queue_count > 0 && may_send(peer)) {
        if (send_batch(peer) != 0) {
            cake__peer_drop_queue(peer);
            break;
        }
    }
    if (peer->queue_count == 0) {
        peer->is_urgent = false;
        peer->store->env->ops->timer_cancel(peer->store->env, &peer->flush_timer);
    }
}

void cake__flush_peers(void *arg)
{
    cake_store_t *store = arg;
    if (store->state != CAKE__STORE_RUNNING)
        return;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (peer->is_flush_due)
            flush_peer(peer);
    }
    store->sending->packed_flight = NULL; /* flights end between turns */
    if (store->sending->packed.capacity > 2 * store->options.batch_bytes)
        cake__buf_free(&store->sending->packed);
}

static int add_unit(cake__context_t *context, const cake__held_t *keyspace, const cake__unit_t *unit)
{
    if (unit->keyspace != keyspace)
        return 0;
    return cake__context_add_run(context, unit->last.actor, unit->last.seq - unit->count + 1, unit->last.seq);
}

bool cake__peer_gets_rest(cake__held_t *keyspace, uint16_t node_id, const cake__context_t *has)
{
    const cake__peer_t *peer = cake__peer_find(keyspace->store, node_id);
    if (peer == NULL || (peer->queue_count == 0 && peer->flight_count == 0))
        return false;
    cake__context_t context;
    cake__context_init(&context, keyspace->store->alloc);
    int err = cake__context_copy(&context, has);
    CAKE_LIST_FOR_EACH(link, &peer->flights)
    {
        const flight_t *flight = CAKE_CONTAINER_OF(link, flight_t, link);
        for (size_t i = 0; err == 0 && i < flight->count; i++)
            err = add_unit(&context, keyspace, flight->units[i]);
    }
    CAKE_LIST_FOR_EACH(link, &peer->queue)
    {
        if (err == 0)
            err = add_unit(&context, keyspace, CAKE_CONTAINER_OF(link, cake__queued_t, link)->unit);
    }
    bool gets = err == 0 && cake__context_covers(&context, cake__keyspace_context(keyspace));
    cake__context_free(&context);
    return gets;
}

uint64_t cake__peer_oldest_ns(const cake__peer_t *peer)
{
    uint64_t oldest = oldest_missed_ns(peer);
    CAKE_LIST_FOR_EACH(link, &peer->flights)
    {
        const flight_t *flight = CAKE_CONTAINER_OF(link, flight_t, link);
        oldest = cake__min_u64(oldest, flight->units[0]->made_ns);
    }
    if (!cake__list_is_empty(&peer->queue)) {
        const cake__queued_t *first = CAKE_CONTAINER_OF(peer->queue.next, cake__queued_t, link);
        oldest = cake__min_u64(oldest, first->unit->made_ns);
    }
    return oldest;
}

/* The peer is being freed. What is under way to it no longer refers to it. */
void cake__peer_detach_flights(cake__peer_t *peer)
{
    cake__list_t *link;
    while ((link = cake__list_pop_front(&peer->flights)) != NULL)
        CAKE_CONTAINER_OF(link, flight_t, link)->peer = NULL;
}
