#include "store/replicas/settle.h"

#include "store/catching_up/pulse.h"
#include "store/catching_up/want.h"
#include "store/common/router.h"
#include "store/documents/lane.h"
#include "store/documents/task.h"
#include "store/replicas/features.h"
#include "store/replicas/join.h"
#include "store/replicas/majority.h"
#include "store/replicas/peers.h"
#include "store/replicas/registry.h"
#include "store/store.h"
#include "store/writing/write.h"

#define BASE_META    "base"
#define LOSS_META    "loss"
#define BASE_VERSION 2u
#define ENTRY_BYTES  10u
#define ALL_SCOPES   ((1u << CAKE__SCOPES) - 1)

/* ---- telling ------------------------------------------------------------------------------------------------------*/

#define BEHIND_MASK UINT32_MAX
#define APART_MASK  0x55555555u

cake__standing_t cake__settle_standing(const cake_store_t *store, uint32_t told)
{
    switch (told ^ store->settling->registry) {
    case 0:
        return CAKE__IS_SETTLED;
    case APART_MASK:
        return CAKE__IS_APART;
    case BEHIND_MASK:
        return CAKE__IS_BEHIND;
    default:
        return CAKE__KNOWS_OTHERS;
    }
}

uint32_t cake__settle_told(const cake_store_t *store)
{
    const cake__settling_t *settling = store->settling;
    if (!cake__version_understands(&store->node->version, CAKE__FEATURE_SETTLES))
        return store->settling->registry;
    if (!store->is_joined && settling->is_claimed && settling->own_stored == settling->own_length)
        return settling->stored_registry ^ BEHIND_MASK; /* See is_newcomer. */
    bool is_settled = settling->is_settled[CAKE__EVERYWHERE] && settling->is_settled[CAKE__HERE];
    if (is_settled || !store->is_joined || store->is_alone)
        return settling->stored_registry;
    return settling->stored_registry ^ (settling->is_settled[CAKE__EVERYWHERE] ? APART_MASK : BEHIND_MASK);
}

/* Returns whether the peer has not joined yet, but has stored a length of its own. Such a disk has acknowledged nothing
 * at a quorum, whereas a disk that still has the length of a lost one lacks what was acknowledged under that length.
 * Versions up to 0.5.0 never report that they are behind before they join, so they are never taken for newcomers. */
static bool is_newcomer(const cake__peer_t *peer)
{
    return !peer->is_joined && cake__registry_is_known(peer) &&
           cake__settle_standing(peer->store, peer->registry) == CAKE__IS_BEHIND;
}

/* ---- scopes -------------------------------------------------------------------------------------------------------*/

/* Without a known data centre it may be in this one. */
static bool is_near(const cake__peer_t *peer)
{
    return !peer->is_placed || strcmp(peer->data_center, cake_node_data_center(peer->store->node)) == 0;
}

/* For who has moved to another data centre it is as if the node was forgotten here, and is new there. */
static uint32_t length_in(cake__scope_t scope, const cake__peer_t *peer)
{
    return scope == CAKE__HERE && !is_near(peer) ? 0 : peer->length;
}

/* Bits by scope: where the peer counts by the registry that this node knows. */
static uint8_t settled_scopes(const cake__peer_t *peer)
{
    if (!cake__registry_agrees(peer) || cake__peer_is_outside(peer))
        return 0;
    bool is_apart = cake__settle_standing(peer->store, peer->registry) == CAKE__IS_APART;
    return is_apart ? 1u << CAKE__EVERYWHERE : ALL_SCOPES;
}

/* ---- the base -----------------------------------------------------------------------------------------------------*/

typedef struct {
    cake__task_t task; /* first */
    cake_store_t *store;
    cake__base_meta_t base;
    cake_meta_write_t metas[2];
    uint8_t loss[8];
} base_write_t;

static void put_entry(cake__buf_t *out, uint16_t node_id, const uint32_t base[CAKE__SCOPES])
{
    cake__put_u16(out, node_id);
    cake__put_u32(out, base[CAKE__EVERYWHERE]);
    cake__put_u32(out, base[CAKE__HERE]);
}

int cake__base_meta(const cake_store_t *store, cake__base_meta_t *out)
{
    out->number = store->settling->base_number;
    cake__buf_init(&out->value, store->alloc);
    cake__put_u8(&out->value, BASE_VERSION);
    cake__put_string(&out->value, cake__slice_str(cake_node_data_center(store->node)));
    put_entry(&out->value, cake_node_id(store->node), store->settling->own_base);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if ((peer->settling.base[CAKE__EVERYWHERE] | peer->settling.base[CAKE__HERE]) != 0)
            put_entry(&out->value, peer->node_id, peer->settling.base);
    }
    out->write = (cake_meta_write_t){cake__slice_str(BASE_META), cake__buf_slice(&out->value)};
    if (out->value.err == 0)
        return 0;
    cake__buf_free(&out->value);
    return CAKE_ENOMEM;
}

void cake__base_written(cake_store_t *store, cake__base_meta_t *base, int err)
{
    if (err == 0)
        store->settling->base_stored = cake__max_u64(store->settling->base_stored, base->number);
    cake__buf_free(&base->value);
}

static void finish_base(cake__task_t *task, int err)
{
    base_write_t *write = CAKE_CONTAINER_OF(task, base_write_t, task);
    cake__base_written(write->store, &write->base, err);
    cake__free(write->store->alloc, write);
}

/* If that fails, the next entry of the registry takes it along. */
static void store_base(cake_store_t *store)
{
    store->settling->base_number++;
    base_write_t *write = cake__calloc(store->alloc, 1, sizeof *write);
    if (write == NULL || cake__base_meta(store, &write->base) != 0) {
        cake__free(store->alloc, write);
        return;
    }
    write->store = store;
    cake__store_le(write->loss, store->settling->loss_ms, sizeof write->loss);
    write->metas[0] = write->base.write;
    write->metas[1] = (cake_meta_write_t){cake__slice_str(LOSS_META), cake__slice(write->loss, sizeof write->loss)};
    write->task = (cake__task_t){
        .finish = finish_base, .metas = write->metas, .meta_count = store->settling->loss_ms != 0 ? 2 : 1};
    cake__lane_submit(&store->lanes->all[0], &write->task);
}

static void follow(cake_store_t *store, cake__scope_t scope)
{
    store->settling->own_base[scope] = store->settling->own_length;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        peer->settling.base[scope] = length_in(scope, peer);
    }
}

/* An empty base: this node has to catch up with each replica of the scope, or with one that is settled there. */
static void clear(cake_store_t *store, cake__scope_t scope)
{
    store->settling->own_base[scope] = 0;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    CAKE_CONTAINER_OF(link, cake__peer_t, link)->settling.base[scope] = 0;
}

/* What was acknowledged in this data centre alone, a replica in another one may lack. */
void cake__settle_join_by(cake_store_t *store, const cake__peer_t *by)
{
    uint8_t scopes = settled_scopes(by);
    clear(store, CAKE__EVERYWHERE);
    clear(store, CAKE__HERE);
    store->settling->has_base = false;
    store->settling->gets_base = scopes != 0;
    store->settling->is_base_doubted = !cake__peer_understands(by, CAKE__FEATURE_SETTLES);
    if (scopes != 0)
        follow(store, CAKE__EVERYWHERE);
    if (scopes == ALL_SCOPES && is_near(by))
        follow(store, CAKE__HERE);
}

static bool is_base_known(const cake_store_t *store, cake__scope_t scope)
{
    bool is_same = store->settling->has_base && store->settling->own_base[scope] == store->settling->own_length;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        is_same &= peer->settling.base[scope] == length_in(scope, peer);
    }
    return is_same;
}

static bool is_stored(const cake_store_t *store)
{
    bool is_same = store->settling->own_stored == store->settling->own_length;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        is_same &= peer->settling.stored == peer->length;
    }
    return is_same;
}

/* A base of a later version is none: this node settles again. Nor has it one here after a move to this data centre. */
static int on_base(void *arg, cake_slice_t name, cake_slice_t value)
{
    cake_store_t *store = arg;
    cake__reader_t reader = cake__reader(value.data, value.len);
    uint8_t version = cake__get_u8(&reader);
    cake_slice_t data_center = cake__get_string(&reader, sizeof((cake__peer_t *)0)->data_center - 1);
    bool is_here = cake__slice_equal(data_center, cake__slice_str(cake_node_data_center(store->node)));
    if (!cake__slice_equal(name, cake__slice_str(BASE_META)))
        return 0;
    store->settling->base_stored = store->settling->base_number;
    clear(store, CAKE__EVERYWHERE);
    clear(store, CAKE__HERE);
    if (version != BASE_VERSION || cake__reader_left(&reader) % ENTRY_BYTES != 0)
        return 0;
    while (cake__reader_left(&reader) > 0) {
        uint16_t node_id = cake__get_u16(&reader);
        uint32_t everywhere = cake__get_u32(&reader), here = cake__get_u32(&reader);
        cake__peer_t *peer = cake__peer_learn(store, node_id);
        if (peer == NULL && node_id != cake_node_id(store->node))
            return CAKE_ENOMEM;
        uint32_t *base = peer == NULL ? store->settling->own_base : peer->settling.base;
        base[CAKE__EVERYWHERE] = everywhere;
        base[CAKE__HERE] = is_here ? here : 0;
    }
    return 0;
}

static int on_loss(void *settling, cake_slice_t name, cake_slice_t value)
{
    if (cake__slice_equal(name, cake__slice_str(LOSS_META)) && value.len == sizeof(uint64_t))
        ((cake__settling_t *)settling)->loss_ms = cake__load_le(value.data, sizeof(uint64_t));
    return 0;
}

/* A disk of version 0.1.0 has no base: that version counted by its registry. Nor has one that refused it when this node
 * joined, and the registry is still the same. */
int cake__settle_load(cake_store_t *store)
{
    store->settling->began_ns = cake__now_ns(store->env);
    if (!store->is_joined || store->is_alone)
        return 0;
    follow(store, CAKE__EVERYWHERE);
    follow(store, CAKE__HERE);
    store->settling->has_base = true;
    store->settling->base_number = 1;
    int err = store->storage->ops->metas(store->storage, 0, cake__slice_str(BASE_META), on_base, store);
    if (err == 0)
        err = store->storage->ops->metas(store->storage, 0, cake__slice_str(LOSS_META), on_loss, store->settling);
    for (cake__scope_t scope = 0; scope < CAKE__SCOPES; scope++)
        store->settling->is_settled[scope] = is_base_known(store, scope);
    return err;
}

/* ---- catching up --------------------------------------------------------------------------------------------------*/

/* After an error the next tick asks again (cake__join_watch): what has failed at once may do so again. */
static void on_listed(cake_store_t *store, uint16_t node_id, int err)
{
    cake__peer_t *peer = cake__peer_find(store, node_id);
    if (peer != NULL && err == 0)
        peer->settling.is_listed = true;
    else if (peer != NULL)
        peer->settling.is_asked = false;
    if (err == 0)
        cake__join_try(store);
}

/* If it no longer is, it has to be followed anew: once it is settled again, it has more. */
void cake__settle_hailed(cake__peer_t *peer)
{
    uint8_t scopes = settled_scopes(peer);
    peer->settling.was_settled &= scopes;
    peer->settling.is_followed &= scopes;
}

/* Gets what the peer had when both knew this registry, and once more if it settles after that. */
static void catch_up(cake__peer_t *peer)
{
    cake_store_t *store = peer->store;
    cake__peer_settling_t *settling = &peer->settling;
    if (!cake__peer_is_there(peer) || peer->is_listing)
        return;
    if (!cake__registry_is_known(peer)) {
        cake__registry_compare(peer);
        return;
    }
    cake__registry_ask_disks(peer);
    bool is_asked = settling->is_asked && peer->listed_registry != 0;
    if (is_asked && (!settling->is_listed || cake__lacks_listed(store, peer->node_id)))
        return;
    settling->is_caught_up |= is_asked;
    settling->is_followed |= is_asked ? settling->was_settled : 0;
    if (is_asked && (settled_scopes(peer) & ~settling->was_settled) == 0)
        return;
    settling->is_listed = false;
    settling->was_settled = settled_scopes(peer);
    settling->is_asked = cake__list_peer(peer, on_listed) == 0;
    peer->listed_registry = 1;
}

/* This is what a node must have from a peer to count that peer. */
typedef enum {
    NEEDS_DOCUMENTS,
    NEEDS_RESPONSE, /* The node needs the documents, or only the response to the listing if the peer is a newcomer. */
    NEEDS_DISKS,    /* The node also needs the peer's list of replaced disks. */
} need_t;

/* A replica that has lost its disk keeps its old length until it takes a new one, but it lacks what it had.
 *
 * Version 0.1.0 adds newcomers to its registry even while it is cut off from the other replicas. In a base from that
 * version, newcomers could therefore outvote the replicas that have the acknowledged writes. */
static bool has_from(const cake__peer_t *peer, cake__scope_t scope, need_t need)
{
    const bool is_in_base = peer->settling.base[scope] == length_in(scope, peer);
    const bool is_new = is_newcomer(peer) && !(is_in_base && peer->store->settling->is_base_doubted);
    bool has_lost = is_in_base && !peer->is_joined && !is_new;
    bool has_responded = is_new && peer->settling.is_asked && peer->settling.is_listed;
    if (need == NEEDS_DISKS && !cake__registry_has_disks(peer))
        return false;
    return (peer->settling.is_caught_up && !has_lost) || (need != NEEDS_DOCUMENTS && has_responded);
}

/* This node has what it acknowledged itself, also if it was away for long. So a majority that was off as a whole needs
 * nobody else. Without the lists of the counted peers, any replica may have replaced a disk.
 *
 * A replica of version 0.1.0 keeps the length of a lost disk for good; while that is outside, it is passed over, as
 * that version does. */
static cake__transition_t count_replicas(const cake_store_t *store, cake__scope_t scope, need_t need)
{
    const cake__settling_t *settling = store->settling;
    const bool knows_disks = need == NEEDS_DISKS;
    cake__transition_t transition = {0};
    cake__transition_count(&transition, settling->own_base[scope] & ~CAKE__SETTLE_AWAY,
                           knows_disks ? settling->own_replaced : UINT32_MAX, settling->own_length, true);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        bool is_released = !cake__peer_understands(peer, CAKE__FEATURE_SETTLES);
        bool is_passed_over = is_released && cake__peer_is_there(peer) && cake__peer_is_outside(peer);
        if (is_passed_over)
            continue;
        cake__transition_count(&transition, peer->settling.base[scope],
                               knows_disks ? peer->settling.replaced : UINT32_MAX, length_in(scope, peer),
                               has_from(peer, scope, need));
    }
    return transition;
}

/* A newcomer cannot join before some node settles, and it sends no documents until then. Its response to the listing
 * therefore suffices for a majority, or the nodes would wait for each other. Without a majority, its documents may be
 * the last copies, so this node needs them. */
static bool is_open(const cake_store_t *store, cake__scope_t scope)
{
    const cake__transition_t with_documents = count_replicas(store, scope, NEEDS_DOCUMENTS);
    const cake__transition_t with_responses = count_replicas(store, scope, NEEDS_RESPONSE);
    const cake__transition_t with_disks = count_replicas(store, scope, NEEDS_DISKS);
    return cake__transition_is_open(&with_documents) || cake__transition_has_majority(&with_responses) ||
           cake__transition_has_majority(&with_disks);
}

/* Whether this node has caught up with one that is settled in the scope. Version 0.1.0 does not settle: what it says is
 * enough only for a node that has no base, and only if more than half of the replicas say it, or all others. One of
 * them may be the disk that this node had before. */
static bool has_followed(const cake_store_t *store, cake__scope_t scope)
{
    uint32_t replicas = 1, caught_up = 0;
    bool has_followed_released = false;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (length_in(scope, peer) % 2 == 0)
            continue;
        bool is_followed = (peer->settling.is_followed >> scope & 1) != 0;
        if (is_followed && cake__peer_understands(peer, CAKE__FEATURE_SETTLES))
            return true;
        has_followed_released |= is_followed;
        replicas++;
        caught_up += peer->settling.is_caught_up && peer->is_joined;
    }
    bool are_enough = 2 * caught_up > replicas || caught_up == replicas - 1;
    return !store->settling->has_base && has_followed_released && are_enough;
}

/* ---- being apart --------------------------------------------------------------------------------------------------*/

/* Others drop tombstones when a replica is silent for forget_after. By their clocks that may be half of it. A peer that
 * is there is heard every sync_interval_ms; if not, it was this process that stood still. */
static bool was_long_away(const cake__peer_t *peer)
{
    const cake_store_options_t *options = &peer->store->options;
    uint64_t heard_every_ms = cake__peer_is_there(peer) ? 2 * options->sync_interval_ms : 0;
    return cake__peer_silent_ms(peer) >= cake__max_u64(options->forget_after_ms / 2, heard_every_ms);
}

/* Whether this node was apart from half of the replicas of the scope, and is not settled since. */
static bool was_apart(const cake_store_t *store, cake__scope_t scope)
{
    uint32_t replicas = 1, heard = 1;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        bool counts = length_in(scope, peer) % 2 == 1;
        replicas += counts;
        heard += counts && !was_long_away(peer);
    }
    return 2 * heard <= replicas;
}

/* The same for the time before this run, if it is wall_ms now. Without a battery the time of day stands still while a
 * machine is off: what it says at the start may be put right later. */
static bool was_off(const cake_store_t *store, cake__scope_t scope, uint64_t wall_ms)
{
    uint64_t run_ms = (cake__now_ns(store->env) - store->settling->began_ns) / CAKE_NS_PER_MS;
    uint64_t long_ms = store->options.forget_after_ms / 2;
    uint32_t replicas = 1, heard = 1;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        bool counts = length_in(scope, peer) % 2 == 1 && peer->settling.heard_before_ms != 0;
        replicas += counts;
        heard += counts && wall_ms < peer->settling.heard_before_ms + run_ms + long_ms;
    }
    return 2 * heard <= replicas && run_ms < long_ms; /* after that, this run tells */
}

/* ---- settling -----------------------------------------------------------------------------------------------------*/

/* A node without a base is no part of the cluster yet, and may not know the others here. Those that are apart together
 * would go by each other's word. */
static bool may_settle(const cake_store_t *store, cake__scope_t scope)
{
    if (was_apart(store, scope))
        return false;
    if (!store->settling->has_base)
        return scope == CAKE__EVERYWHERE && has_followed(store, scope);
    return is_base_known(store, scope) || is_open(store, scope) || has_followed(store, scope);
}

/* A quorum of the base may have acknowledged writes that no present disk has. Only the first node that settles can know
 * that: a node that follows another one may have missed replacements that happened one at a time. A transition with
 * only removals does not count, because drained nodes hand over their writes, and an operator confirms other
 * removals. */
static void note_loss(cake_store_t *store)
{
    cake__settling_t *settling = store->settling;
    cake__transition_t transition = {0};
    if (!settling->has_base || has_followed(store, CAKE__EVERYWHERE))
        return;
    const uint32_t own_base = settling->own_base[CAKE__EVERYWHERE] & ~CAKE__SETTLE_AWAY;
    uint32_t replicas = own_base % 2;
    cake__transition_count(&transition, own_base, 0, settling->own_length, true);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (peer->settling.base[CAKE__EVERYWHERE] % 2 == 0)
            continue;
        replicas++;
        cake__transition_count(&transition, peer->settling.base[CAKE__EVERYWHERE], 0, peer->length, true);
    }
    if (transition.changed == 0 || 2 * (transition.changed + transition.dropped) <= replicas)
        return;
    settling->loss_ms = cake__wall_ms(store->env);
    cake__log(store->log, CAKE_LOG_WARN,
              "%u of %u replicas have lost their data or changed their data center at the same time; the unsharded "
              "keyspaces continue, but may lack writes that only those replicas had",
              transition.changed + transition.dropped, replicas);
}

/* False: nothing has changed. */
static bool settle(cake_store_t *store, cake__scope_t scope)
{
    cake__settling_t *settling = store->settling;
    if (settling->is_settled[scope] || !may_settle(store, scope))
        return false;
    if (scope == CAKE__EVERYWHERE)
        note_loss(store);
    follow(store, scope);
    settling->has_base = settling->is_settled[scope] = true;
    settling->is_base_doubted &= scope != CAKE__EVERYWHERE;
    return true;
}

bool cake__settle_try(cake_store_t *store)
{
    cake__settling_t *settling = store->settling;
    if (settling->is_settled[CAKE__EVERYWHERE] && settling->is_settled[CAKE__HERE])
        return true;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (peer->is_replica)
            catch_up(peer);
    }
    if (!settling->is_claimed || !is_stored(store))
        return false;
    bool has_settled = settle(store, CAKE__EVERYWHERE);
    has_settled |= settle(store, CAKE__HERE);
    if (has_settled) {
        store_base(store);
        cake__writes_recount(store);
        cake__pulse_all(store); /* its answers count from now on */
    }
    return settling->is_settled[CAKE__EVERYWHERE];
}

void cake__settle_found(cake_store_t *store)
{
    follow(store, CAKE__EVERYWHERE);
    follow(store, CAKE__HERE);
    store->settling->has_base = true;
    store->settling->base_number++;
    (void)cake__settle_try(store);
}

void cake__settle_changed(cake_store_t *store)
{
    store->router->on_disk_changed(store);
    store->settling->is_settled[CAKE__EVERYWHERE] = store->settling->is_settled[CAKE__HERE] = false;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_settling_t *settling = &CAKE_CONTAINER_OF(link, cake__peer_t, link)->settling;
        settling->is_asked = settling->is_listed = settling->is_caught_up = false;
        settling->has_listed_disks = false;
        settling->is_followed = 0;
    }
    cake__join_watch(store);
}

bool cake__settle_differs(const cake__peer_t *peer)
{
    return peer->is_replica && cake__peer_is_there(peer) && peer->actor != 0 && !cake__registry_agrees(peer);
}

void cake__settle_ask(cake_store_t *store)
{
    uint64_t now_ns = cake__now_ns(store->env);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (!cake__settle_differs(peer))
            continue;
        cake__registry_compare(peer);
        if (now_ns - peer->pulsed_ns >= CAKE__PULSE_MS * CAKE_NS_PER_MS)
            cake__pulse_peer(peer);
    }
}

/* False: that is noted already, or this node counts by nobody in the scope. */
static bool note_away(cake_store_t *store, cake__scope_t scope)
{
    uint32_t *own_base = &store->settling->own_base[scope];
    if (*own_base == 0 || (*own_base & CAKE__SETTLE_AWAY) != 0)
        return false;
    *own_base |= CAKE__SETTLE_AWAY;
    return true;
}

static void begin_anew(cake_store_t *store)
{
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *other = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (cake__peer_is_there(other)) /* it was this node that was away: the peer is not to be forgotten for that */
            cake__peer_heard_before(other, cake__wall_ms(store->env));
    }
    store_base(store);
    cake__settle_changed(store);
}

void cake__settle_look(cake_store_t *store, uint64_t wall_ms)
{
    bool is_new = false;
    for (cake__scope_t scope = 0; scope < CAKE__SCOPES; scope++) {
        bool is_off = !store->settling->was_off[scope] && was_off(store, scope, wall_ms);
        store->settling->was_off[scope] |= is_off;
        is_new |= (is_off || was_apart(store, scope)) && note_away(store, scope);
    }
    if (is_new)
        begin_anew(store);
}

void cake__settle_heard(const cake__peer_t *peer)
{
    if (peer->is_replica && was_long_away(peer))
        cake__settle_look(peer->store, cake__wall_ms(peer->store->env));
}

/* One that is apart tells that by its hash. */
bool cake__settle_is_outside(const cake_store_t *store)
{
    const cake__settling_t *settling = store->settling;
    bool is_behind =
        settling->own_base[CAKE__HERE] != store->settling->own_length && !settling->is_settled[CAKE__EVERYWHERE];
    return store->is_alone || (store->is_joined && is_behind);
}
