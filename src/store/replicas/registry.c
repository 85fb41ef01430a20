/* The registry: which nodes are replicas. They count for levels, dead or alive, until they are forgotten. So the two
 * halves of a split count the same.
 *
 * It is a causal-length set of node ids (Yu and Rostad, 2020). Each id has a length: 0 at first, more with every
 * change, odd while the node is a replica. When two registries are merged, the greater length wins. So a node that has
 * missed that another one joined or was forgotten learns it from any third one. A node takes its own odd length, one
 * for each disk that it has had; if it hears of a greater one, it goes above that.
 *
 *   every hail has a hash over the replicas ──differs──> registry call, both ways ──> equal
 *                                                                             ──> both settle (settle.h)
 *
 * Levels depend on it (docs/internals/quorums.md): at the quorum levels and at all, an answer counts only if the node
 * that gives it counts by the same replicas. The hash has nothing of those that were forgotten, so an old registry may
 * have that of a new one. Hence it counts only from nodes with which registries were exchanged since they were last
 * away.
 *
 * A greater length hides the disk that it replaces, but that disk may have acknowledged writes. Each node therefore
 * remembers the last replaced disk of each id, and lists those disks for peers with CAKE__FEATURE_REPLACED_DISKS.
 *
 *   registry  hail, entries, perhaps disks    answer  the same, with disks only if the request has them
 *             entries: count varint, by node id: id u16, length varint, heard u64 (Unix ms), data centre string
 *             disks: count varint, by node id: id u16, length varint
 *
 * Meta "replica/ID": version u8, heard u64 (Unix ms), length u32, data centre string. Version 1 has no length, and is
 * always a replica.
 *
 * Meta "base/ID": the length u32 of the last replaced disk. It is written in one batch with "replica/ID". With this
 * prefix, store/found.c erases it together with the base, also in older versions.
 *
 * Meta "base.claim": the length u32 that this disk has drawn before it joined. The entry of this node cannot show that,
 * because it may have the length of an earlier disk. Without the claim, a node that restarts while joining would count
 * as another disk, and the replicas that need it to settle would wait for it while it waits for them. */

#include "store/replicas/registry.h"

#include <stdio.h>

#include "storage/storage.h"
#include "store/catching_up/pulse.h"
#include "store/catching_up/want.h"
#include "store/common/router.h"
#include "store/documents/lane.h"
#include "store/documents/purge.h"
#include "store/documents/task.h"
#include "store/found.h"
#include "store/replicas/contacts.h"
#include "store/replicas/features.h"
#include "store/replicas/join.h"
#include "store/replicas/majority.h"
#include "store/replicas/peers.h"
#include "store/replicas/registry_private.h"
#include "store/replicas/removal.h"
#include "store/replicas/settle.h"
#include "store/sending/distributor.h"
#include "store/store.h"
#include "store/wire/wire.h"
#include "store/writing/write.h"

#define URGENT_PERCENT      75u
#define URGENT_MS           10000u
#define EXCHANGE_TIMEOUT_MS 5000u
#define EXCHANGE_PAUSE_MS   10u /* between two with one peer; its next hail tells what still differs */
#define LENGTH_MAX          (1u << 30)
#define DISKS_SKIPPED_MAX   (1u << 13)

/* ---- the set ------------------------------------------------------------------------------------------------------*/

typedef struct registration registration_t;
static registration_t *store_entry(cake_store_t *store, uint16_t node_id, cake__peer_t *peer);

/* Returns the entry that is being written; NULL: there was no memory for it. */
static registration_t *set_length(cake__peer_t *peer, uint32_t length)
{
    cake_store_t *store = peer->store;
    CAKE_ASSERT(length > peer->length);
    store->settling->registry += hash_of(peer->node_id, length) - hash_of(peer->node_id, peer->length);
    if (peer->is_replica && !is_replica(length))
        cake__log(store->log, CAKE_LOG_WARN,
                  "node %u was removed (forgotten): it no longer counts toward consistency levels, and must join again "
                  "if it comes back",
                  peer->node_id);
    if (!cake__is_same_disk(peer->length, length))
        peer->settling.replaced = (uint32_t)cake__max_u64(peer->settling.replaced, peer->length);
    peer->length = length;
    peer->is_replica = is_replica(length);
    store->peers->candidates_are_valid = false;
    if (!peer->is_replica) {
        cake__drop_wants(store, peer->node_id);
        cake__peer_forget_acked(peer);
        cake__peer_drop_queue(peer);
    } else {
        cake__writes_forget_answers(store, peer->node_id); /* of the disk that it had before */
    }
    cake__settle_changed(store);
    return store_entry(store, peer->node_id, peer);
}

static void set_own_length(cake_store_t *store, uint32_t length)
{
    uint16_t node_id = cake_node_id(store->node);
    store->settling->registry += hash_of(node_id, length) - hash_of(node_id, store->settling->own_length);
    store->settling->own_length = length;
    cake__settle_changed(store);
    (void)store_entry(store, node_id, NULL);
}

bool cake__registry_agrees(const cake__peer_t *peer)
{
    return peer->actor != 0 && peer->settling.is_met &&
           cake__settle_standing(peer->store, peer->registry) >= CAKE__IS_APART;
}

bool cake__registry_is_known(const cake__peer_t *peer)
{
    return peer->actor != 0 && peer->settling.is_met &&
           cake__settle_standing(peer->store, peer->registry) != CAKE__KNOWS_OTHERS;
}

/* Counts the answers to writes under way anew. An answer may count only once its node has the same registry: so this
 * node exchanges registries now, instead of waiting for the next hail of each. */
void cake__registry_changed(void *arg)
{
    cake_store_t *store = arg;
    cake__writes_recount(store);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (!cake__list_is_empty(&store->writing->calls) && peer->actor != 0)
            cake__registry_compare(peer);
    }
}

/* A disk that was forgotten goes on (majority.h). A new one takes a length that no other disk of this node has: one of
 * them may be known where this node has not been yet. */
static uint32_t draw_length(cake_store_t *store)
{
    const cake__settling_t *settling = store->settling;
    uint32_t disks = settling->own_length / CAKE__DISK_STEP + 1;
    bool has_room = settling->own_length < LENGTH_MAX / 2;
    if (settling->is_forgotten)
        return settling->own_length + 1;
    return (disks + (has_room ? (uint32_t)(cake__draw_u64(store->env) % DISKS_SKIPPED_MAX) : 0)) * CAKE__DISK_STEP + 1;
}

void cake__registry_join(cake_store_t *store)
{
    if (store->settling->is_claimed)
        return;
    store->settling->is_claimed = true;
    set_own_length(store, draw_length(store));
    store->settling->is_forgotten = false;
    cake__registry_changed(store);
}

/* ---- on disk ------------------------------------------------------------------------------------------------------*/

/* A call that waits until its entry is on disk, or for timeout_ms. */
typedef struct {
    cake_store_t *store;
    uint16_t node_id;
    bool waits; /* false: it is made on the loop */
    bool may_lose_shards;
    registration_t *registration;
    cake_timer_t timer;
    cake_gate_t gate;
    int err;
} forget_request_t;

/* An entry's meta being written. */
struct registration {
    cake__task_t task; /* first */
    cake_store_t *store;
    forget_request_t *request; /* NULL: nobody waits for it */
    uint16_t node_id;
    uint32_t length;
    /* The batch has the entry, the claim or a peer's version and replaced disk, and the base if it is not stored
     * yet. */
    cake_meta_write_t metas[4];
    char name[24], replaced_name[24];
    uint8_t value[96], replaced[4];
    cake__version_meta_t version;
    cake__base_meta_t base;
};

static void end_waiting(forget_request_t *request, int err)
{
    cake_env_t *env = request->store->env;
    env->ops->timer_cancel(env, &request->timer);
    request->registration->request = NULL;
    request->err = err;
    env->ops->gate_open(env, &request->gate);
}

static void on_waited_long(void *request)
{
    end_waiting(request, CAKE_ETIMEDOUT);
}

/* What the disk refuses is written again (cake__registry_store_again). */
static void finish_registration(cake__task_t *task, int err)
{
    registration_t *registration = CAKE_CONTAINER_OF(task, registration_t, task);
    cake_store_t *store = registration->store;
    cake__peer_t *peer = cake__peer_find(store, registration->node_id);
    uint32_t *stored = peer == NULL ? &store->settling->own_stored : &peer->settling.stored;
    if (err == 0) {
        store->settling->stored_registry +=
            hash_of(registration->node_id, registration->length) - hash_of(registration->node_id, *stored);
        *stored = registration->length;
    } else if (peer != NULL) {
        peer->stored_wall_ms = 0; /* written again with its next sign of life: it must count after a restart, too */
    }
    if (registration->request != NULL)
        end_waiting(registration->request, err);
    cake__base_written(store, &registration->base, err);
    cake__free(store->alloc, registration);
    if (--store->settling->storing == 0)
        cake__join_try(store);
}

static void add_replaced(registration_t *registration, const cake__peer_t *peer)
{
    char *name = registration->replaced_name;
    snprintf(name, sizeof registration->replaced_name, REPLACED_META "%u", (unsigned)peer->node_id);
    cake__store_le(registration->replaced, peer->settling.replaced, sizeof registration->replaced);
    registration->metas[registration->task.meta_count++] =
        (cake_meta_write_t){cake__slice_str(name), cake__slice(registration->replaced, sizeof registration->replaced)};
}

/* peer NULL: this node. */
static registration_t *store_entry(cake_store_t *store, uint16_t node_id, cake__peer_t *peer)
{
    registration_t *registration = cake__calloc(store->alloc, 1, sizeof *registration);
    bool has_base = store->settling->base_stored != store->settling->base_number;
    if (registration == NULL)
        return NULL;
    if (has_base && cake__base_meta(store, &registration->base) != 0) {
        cake__free(store->alloc, registration);
        return NULL;
    }
    const char *data_center = peer == NULL ? cake_node_data_center(store->node) : peer->data_center;
    size_t data_center_len = strlen(data_center);
    CAKE_ASSERT(13 + data_center_len <= sizeof registration->value);
    registration->store = store;
    registration->node_id = node_id;
    registration->length = peer == NULL ? store->settling->own_length : peer->length;
    int len = snprintf(registration->name, sizeof registration->name, REPLICA_META "%u", (unsigned)node_id);
    registration->metas[0].name = cake__slice(registration->name, (size_t)len);
    registration->value[0] = META_VERSION;
    cake__store_le(registration->value + 1, peer == NULL ? cake__wall_ms(store->env) : peer->heard_wall_ms, 8);
    cake__store_le(registration->value + 9, registration->length, 4);
    memcpy(registration->value + 13, data_center, data_center_len);
    registration->metas[0].value = cake__slice(registration->value, 13 + data_center_len);
    registration->task = (cake__task_t){.finish = finish_registration, .metas = registration->metas, .meta_count = 1};
    if (peer != NULL) {
        cake__version_meta(peer, &registration->version);
        registration->metas[registration->task.meta_count++] = registration->version.write;
        peer->stored_wall_ms = peer->heard_wall_ms;
        if (peer->settling.replaced != 0)
            add_replaced(registration, peer);
    } else if (store->settling->is_claimed && !store->is_joined) {
        registration->metas[registration->task.meta_count++] =
            (cake_meta_write_t){cake__slice_str(CAKE__CLAIM_META), cake__slice(registration->value + 9, 4)};
    }
    if (has_base)
        registration->metas[registration->task.meta_count++] = registration->base.write;
    store->settling->storing++;
    cake__lane_submit(&store->lanes->all[0], &registration->task);
    return registration;
}

void cake__registry_store_again(cake_store_t *store)
{
    if (store->settling->storing > 0)
        return;
    if (store->settling->own_stored != store->settling->own_length)
        (void)store_entry(store, cake_node_id(store->node), NULL);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (peer->settling.stored != peer->length)
            (void)store_entry(store, peer->node_id, peer);
    }
}

void cake__registry_store(cake__peer_t *peer)
{
    (void)store_entry(peer->store, peer->node_id, peer);
}

/* ---- merging ------------------------------------------------------------------------------------------------------*/

typedef struct {
    uint16_t node_id;
    uint32_t length;
    uint64_t heard_wall_ms;
    cake_slice_t data_center;
} entry_t;

static void put_entry(cake__buf_t *out, const entry_t *entry)
{
    cake__put_u16(out, entry->node_id);
    cake__put_varint(out, entry->length);
    cake__put_u64(out, entry->heard_wall_ms);
    cake__put_string(out, entry->data_center);
}

/* By the time of day as it is now, which may have been set since. For earlier runs only the disk can tell. */
static uint64_t heard_at_ms(const cake__peer_t *peer, uint64_t wall_ms)
{
    return peer->silent_before_ms != 0 ? peer->heard_wall_ms
                                       : wall_ms - cake__min_u64(wall_ms, cake__peer_silent_ms(peer));
}

static void put_entries(cake_store_t *store, cake__buf_t *out)
{
    const entry_t own = {cake_node_id(store->node), store->settling->own_length, cake__wall_ms(store->env),
                         cake__slice_str(cake_node_data_center(store->node))};
    bool has_own = own.length > 0;
    size_t count = has_own;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    count += CAKE_CONTAINER_OF(link, cake__peer_t, link)->length > 0;
    cake__put_varint(out, count);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (has_own && own.node_id < peer->node_id) {
            put_entry(out, &own);
            has_own = false;
        }
        const entry_t entry = {peer->node_id, peer->length, heard_at_ms(peer, own.heard_wall_ms),
                               cake__slice_str(peer->data_center)};
        if (entry.length > 0)
            put_entry(out, &entry);
    }
    if (has_own)
        put_entry(out, &own);
}

static void put_disks(const cake_store_t *store, cake__buf_t *out)
{
    size_t count = 0;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    count += CAKE_CONTAINER_OF(link, cake__peer_t, link)->settling.replaced != 0;
    cake__put_varint(out, count);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (peer->settling.replaced == 0)
            continue;
        cake__put_u16(out, peer->node_id);
        cake__put_varint(out, peer->settling.replaced);
    }
}

static void read_disks(cake_store_t *store, cake__reader_t *reader, bool merges)
{
    uint64_t count = cake__get_varint(reader);
    for (uint64_t i = 0; i < count && reader->err == 0; i++) {
        uint16_t node_id = cake__get_u16(reader);
        uint64_t length = cake__get_varint(reader);
        if (merges)
            note_replaced(store, node_id, length);
    }
}

/* Who has sent entries. */
typedef struct {
    uint16_t node_id;
    uint64_t wall_ms; /* its time of day, by which its signs of life go; 0: it has no entry of its own */
    bool has_disks;   /* The list of replaced disks follows the entries. */
} sender_t;

static int merge(cake_store_t *store, const sender_t *sender, const entry_t *entry)
{
    if (entry->node_id == cake_node_id(store->node)) {
        if (entry->length > store->settling->own_length) {
            store->settling->is_forgotten =
                store->settling->is_claimed && entry->length == store->settling->own_length + 1;
            store->settling->is_claimed = false; /* of another disk, or forgotten */
            set_own_length(store, entry->length);
        }
        return 0;
    }
    cake__peer_t *peer = cake__peer_learn(store, entry->node_id);
    if (peer == NULL)
        return CAKE_ENOMEM;
    if (entry->node_id == sender->node_id)
        cake__settle_look(store, cake__max_u64(entry->heard_wall_ms, cake__wall_ms(store->env)));
    bool is_past = sender->wall_ms != 0 && entry->heard_wall_ms <= sender->wall_ms; /* else a clock was wrong */
    if (entry->length == peer->length && is_past)
        cake__peer_vouch(peer, sender->wall_ms - entry->heard_wall_ms);
    if (entry->length <= peer->length)
        return 0;
    if (!cake__peer_is_there(peer)) {
        memcpy(peer->data_center, entry->data_center.data, entry->data_center.len);
        peer->data_center[entry->data_center.len] = '\0';
        peer->is_placed = entry->data_center.len > 0;
        cake__peer_heard_before(peer, entry->heard_wall_ms);
    }
    cake__peer_expect_version(peer, entry->length);
    (void)set_length(peer, entry->length);
    return 0;
}

/* The first time it only checks the entries, so that nothing of an invalid message is merged. */
static int read_entries(cake_store_t *store, cake__reader_t reader, sender_t *sender, bool merges)
{
    uint64_t count = cake__get_varint(&reader);
    uint32_t last_id = 0;
    for (uint64_t i = 0; i < count; i++) {
        entry_t entry = {.node_id = cake__get_u16(&reader)};
        uint64_t length = cake__get_varint(&reader);
        entry.heard_wall_ms = cake__get_u64(&reader);
        entry.data_center = cake__get_string(&reader, sizeof((cake__peer_t *)0)->data_center - 1);
        if (reader.err != 0 || entry.node_id <= last_id || length == 0 || length > LENGTH_MAX)
            return CAKE_EPARSE;
        last_id = entry.node_id;
        entry.length = (uint32_t)length;
        if (entry.node_id == sender->node_id)
            sender->wall_ms = entry.heard_wall_ms;
        int err = merges ? merge(store, sender, &entry) : 0;
        if (err != 0)
            return err;
    }
    sender->has_disks = cake__reader_left(&reader) > 0;
    if (sender->has_disks)
        read_disks(store, &reader, merges);
    return cake__reader_done(&reader) ? 0 : CAKE_EPARSE;
}

static int take_entries(cake_store_t *store, sender_t *from, cake_slice_t entries)
{
    cake__reader_t reader = cake__reader(entries.data, entries.len);
    uint32_t before = store->settling->registry;
    bool was_claimed = store->settling->is_claimed;
    int err = read_entries(store, reader, from, false);
    if (err == 0)
        err = read_entries(store, reader, from, true);
    if (store->settling->registry != before)
        cake__registry_changed(store);
    if (store->is_joined || was_claimed)
        cake__registry_join(store); /* this node was forgotten, but is here */
    return err;
}

int cake__registry_take(cake_store_t *store, uint16_t sender, cake_slice_t entries)
{
    return take_entries(store, &(sender_t){.node_id = sender}, entries);
}

/* ---- exchanging ---------------------------------------------------------------------------------------------------*/

typedef struct {
    cake_store_t *store;
    uint16_t node_id;
    uint32_t doubts; /* about the peer, when it was asked */
} exchange_t;

static bool takes_disks(const cake__peer_t *peer)
{
    return cake__version_understands(&peer->store->node->version, CAKE__FEATURE_REPLACED_DISKS) &&
           cake__peer_understands(peer, CAKE__FEATURE_REPLACED_DISKS);
}

bool cake__registry_has_disks(const cake__peer_t *peer)
{
    return peer->settling.has_listed_disks || (!takes_disks(peer) && !cake__peer_awaits_version(peer));
}

static void put_message(cake_store_t *store, bool has_disks, cake__buf_t *out)
{
    cake__buf_init(out, store->alloc);
    cake__put_hail(store, out);
    put_entries(store, out);
    if (has_disks)
        put_disks(store, out);
}

/* The hail is taken after the entries: the hash in it is that of the sender's registry with these entries.
 *
 * is_new: it was sent after all that this node has heard of the peer. If not, the peer may know others by now, and have
 * answered since: that answer must not count by what it knew before. */
static int take_message(cake_store_t *store, cake_slice_t body, bool is_new, sender_t *from)
{
    cake__reader_t reader = cake__reader(body.data, body.len);
    cake__hail_t hail;
    int err = cake__get_hail(store, &reader, &hail);
    if (err == 0) {
        size_t left = cake__reader_left(&reader);
        from->node_id = hail.node_id;
        err = take_entries(store, from, cake__slice(cake__get_bytes(&reader, left), left));
    }
    cake__peer_t *peer = err == 0 ? cake__peer_learn(store, hail.node_id) : NULL;
    if (peer != NULL) {
        bool was_met = peer->settling.is_met;
        peer->settling.is_met |= is_new;
        (void)cake__peer_heard(store, &hail);
        peer->settling.has_listed_disks |= from->has_disks && cake__registry_is_known(peer);
        if (!was_met && cake__registry_agrees(peer))
            cake__writes_recount(store);
    }
    return err == 0 && peer == NULL ? CAKE_ENOMEM : err;
}

static void on_exchanged(cake_reply_t *reply, void *arg)
{
    exchange_t *exchange = arg;
    cake_store_t *store = exchange->store;
    cake__peer_t *peer = cake__peer_find(store, exchange->node_id);
    peer->is_exchanging = false;
    bool is_new = exchange->doubts == peer->settling.doubts;
    if (cake_reply_err(reply) == 0) /* after an error the next hail starts another one */
        (void)take_message(store, cake_reply_body(reply), is_new, &(sender_t){0});
    cake__join_try(store);
    cake__free(store->alloc, exchange);
    cake_reply_free(reply);
}

static void exchange_with(cake__peer_t *peer)
{
    cake_store_t *store = peer->store;
    uint64_t now_ns = cake__now_ns(store->env);
    bool is_soon = now_ns - peer->exchanged_ns < EXCHANGE_PAUSE_MS * CAKE_NS_PER_MS;
    if (peer->is_exchanging || is_soon || !cake__peer_is_there(peer) || store->state != CAKE__STORE_RUNNING)
        return;
    exchange_t *exchange = cake__calloc(store->alloc, 1, sizeof *exchange);
    if (exchange == NULL)
        return;
    *exchange = (exchange_t){store, peer->node_id, peer->settling.doubts};
    cake__buf_t out;
    put_message(store, takes_disks(peer), &out);
    cake_slice_t body = cake__buf_slice(&out);
    int err = out.err;
    if (err == 0)
        err = cake__store_call(store, peer->node_id, "registry", &body, 1, EXCHANGE_TIMEOUT_MS, on_exchanged, exchange);
    peer->exchanged_ns = now_ns;
    peer->is_exchanging = err == 0;
    if (err != 0)
        cake__free(store->alloc, exchange);
    cake__buf_free(&out);
}

void cake__registry_compare(cake__peer_t *peer)
{
    if (!cake__registry_is_known(peer))
        exchange_with(peer);
}

void cake__registry_ask_disks(cake__peer_t *peer)
{
    if (takes_disks(peer) && !peer->settling.has_listed_disks)
        exchange_with(peer);
}

void cake__handle_registry(cake_rpc_call_t *call, void *arg)
{
    cake_store_t *store = arg;
    sender_t from = {0};
    int err = cake__store_is_stopping(store) ? CAKE_ECLOSED : take_message(store, cake_rpc_body(call), false, &from);
    cake__buf_t out;
    put_message(store, from.has_disks, &out);
    cake__end_request(call, err, &out);
    cake__join_try(store);
}

void cake__registry_heard(cake__peer_t *peer, const cake__hail_t *hail)
{
    cake_store_t *store = peer->store;
    bool did_agree = cake__registry_agrees(peer);
    peer->registry = hail->registry;
    if (cake__settle_standing(store, hail->registry) == CAKE__KNOWS_OTHERS)
        peer->settling.is_met = false; /* a message that was sent before this one may still say otherwise */
    else if (!peer->settling.is_met)
        peer->registry = store->settling->registry + 1; /* and this may be that one: its answers do not count by it */
    cake__settle_hailed(peer);
    bool was_behind = peer->heard_wall_ms > peer->stored_wall_ms; /* if not, the time of day was put back */
    uint64_t unstored_ms =
        was_behind ? peer->heard_wall_ms - peer->stored_wall_ms : peer->stored_wall_ms - peer->heard_wall_ms;
    if (peer->is_replica && unstored_ms > store->options.forget_after_ms / 8)
        cake__registry_store(peer);
    if (!cake__registry_agrees(peer)) {
        cake__registry_compare(peer);
        cake__join_watch(store);
        return;
    }
    if (!did_agree)
        cake__writes_recount(store);
}

/* ---- forgetting ---------------------------------------------------------------------------------------------------*/

/* A member that went down before it joined has no entry, but it blocks a bootstrap. Its removal counts like that of a
 * replica (majority.h), so it could cost an existing cluster its quorum while a replica is down. */
static bool may_remove_unjoined(const cake__peer_t *member)
{
    bool has_cluster = !cake__join_is_outside(member->store), is_replica_down = false;
    CAKE_LIST_FOR_EACH(link, &member->store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        has_cluster |= peer->is_joined && !peer->is_alone;
        is_replica_down |= peer->is_replica && !cake__peer_is_there(peer);
    }
    return member->length == 0 && member->is_member && !(has_cluster && is_replica_down);
}

/* The entry loses against any disk that the member has registered elsewhere. It does not change the hash, so this node
 * has to exchange registries with every peer again. */
static registration_t *remove_unjoined(cake__peer_t *member)
{
    CAKE_LIST_FOR_EACH(link, &member->store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        peer->settling.is_met = false;
        peer->settling.doubts++;
    }
    return set_length(member, 2);
}

/* The other nodes learn this in the same way as that a node has joined. */
static int forget(void *arg)
{
    forget_request_t *request = arg;
    cake_store_t *store = request->store;
    cake__peer_t *peer = cake__peer_find(store, request->node_id);
    bool is_there = peer != NULL && cake__peer_is_there(peer);
    bool is_unstored = peer != NULL && !peer->is_replica && peer->settling.stored != peer->length;
    if (peer == NULL || (!peer->is_replica && !is_there && !is_unstored && !may_remove_unjoined(peer)))
        return CAKE_ENOTFOUND;
    if (is_there)
        return CAKE_EBUSY;
    if (peer->is_replica && !request->may_lose_shards && peer->store->router->has_last_copy(peer))
        return CAKE_ECONFLICT;
    if (peer->is_replica)
        request->registration = set_length(peer, peer->length + 1);
    else
        request->registration = peer->length == 0 ? remove_unjoined(peer) : store_entry(store, peer->node_id, peer);
    store->env->ops->defer(store->env,
                           &store->settling->recount); /* not now: this may be called in the callback of a write */
    cake__pulse_all(store);
    if (!request->waits)
        return 0;
    if (request->registration == NULL)
        return CAKE_ENOMEM;
    request->registration->request = request;
    request->timer = CAKE_TIMER_INIT(on_waited_long, request);
    cake__timer_arm_ms(store->env, &request->timer, store->options.timeout_ms);
    return 0;
}

/* Tombstones cannot be purged while a replica is down. With too many of them, a later repair costs less. A node whose
 * tombstones are about to make writes fail waits only briefly. */
static bool is_held_up(const cake__peer_t *peer)
{
    const cake_store_t *store = peer->store;
    if (cake__peer_missing_ms(peer) > URGENT_MS && cake__memory_has_tombstones(store->storage, URGENT_PERCENT))
        return true;
    return cake__peer_is_overdue(peer) && cake__purges_are_full(store);
}

/* Not before more than half of the replicas are there and agree: else two halves that are apart for long enough would
 * each forget the other. */
void cake__registry_drop_silent(cake_store_t *store)
{
    uint32_t replicas = 1, settled = 1;
    bool has_dropped = false;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        bool is_settled = cake__peer_is_there(peer) && cake__registry_agrees(peer) && !cake__peer_is_outside(peer);
        replicas += peer->is_replica;
        settled += peer->is_replica && is_settled;
    }
    if (!store->settling->is_settled[CAKE__EVERYWHERE] || 2 * settled <= replicas)
        return;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (!peer->is_replica || (!cake__peer_is_silent(peer) && !is_held_up(peer)))
            continue;
        (void)set_length(peer, peer->length + 1);
        has_dropped = true;
    }
    if (has_dropped)
        cake__registry_changed(store);
}

static int run_forget(cake_store_t *store, uint16_t node_id, bool may_lose_shards)
{
    forget_request_t request = {.store = store, .node_id = node_id, .may_lose_shards = may_lose_shards};
    int err = cake__store_enter(store);
    if (err != 0)
        return err;
    request.waits = !store->env->ops->on_loop(store->env);
    err = request.waits ? cake__run_and_wait(store->env, forget, &request, &request.gate) : forget(&request);
    cake__store_leave(store);
    return err != 0 ? err : request.err;
}

int cake_store_forget(cake_store_t *store, uint16_t node_id)
{
    return run_forget(store, node_id, false);
}

int cake__store_remove(cake_store_t *store, uint16_t node_id)
{
    return run_forget(store, node_id, true);
}
