/* Other nodes: what is known of them as members, which of them count for levels, and their signs of life.
 *
 * A peer is made when this node first hears of it (from membership, a message or a registry), and stays until the store
 * is closed. */
#include "store/replicas/peers.h"

#include "store/catching_up/pulse.h"
#include "store/catching_up/serve.h"
#include "store/catching_up/want.h"
#include "store/common/router.h"
#include "store/documents/keyspace.h"
#include "store/replicas/contacts.h"
#include "store/replicas/features.h"
#include "store/replicas/join.h"
#include "store/replicas/registry.h"
#include "store/replicas/settle.h"
#include "store/sending/distributor.h"
#include "store/store.h"
#include "store/wire/wire.h"
#include "store/writing/write.h"

/* ---- finding and making -------------------------------------------------------------------------------------------*/

static void see_member(cake__peer_t *peer, const cake_member_t *member)
{
    memcpy(peer->data_center, member->data_center, sizeof peer->data_center);
    peer->is_member = peer->is_placed = true;
    peer->status = member->status;
    peer->is_degraded = member->is_degraded;
    peer->store->peers->candidates_are_valid = false;
    cake__peer_see_version(peer);
}

/* There may have been no memory for a peer when membership named it: so what membership has told is looked up here.
 * (Not before the store runs: it may be loaded on another thread than the loop's, and is told of all members later.) */
cake__peer_t *cake__peer_learn(cake_store_t *store, uint16_t node_id)
{
    cake__peer_t *peer = cake__peer_find(store, node_id);
    if (peer != NULL || node_id == cake_node_id(store->node))
        return peer;
    peer = cake__calloc(store->alloc, 1, sizeof *peer);
    if (peer == NULL)
        return NULL;
    peer->store = store;
    peer->node_id = node_id;
    peer->status = CAKE_SUSPECT; /* nobody knows yet: a level may wait for it (cake__peers_give_up_unseen) */
    peer->heard_wall_ms = cake__wall_ms(store->env);
    peer->heard_ns = cake__now_ns(store->env);
    cake__list_init(&peer->link);
    cake__list_init(&peer->queue);
    cake__list_init(&peer->flights);
    cake__list_init(&peer->sharding.requests);
    cake__list_init(&peer->sharding.replies);
    peer->flush_timer = CAKE_TIMER_INIT(cake__peer_flush_later, peer);
    cake__list_t *place = store->peers->all.next;
    while (place != &store->peers->all && CAKE_CONTAINER_OF(place, cake__peer_t, link)->node_id < node_id)
        place = place->next;
    cake__list_insert_before(place, &peer->link);
    store->peers->count++;
    store->peers->candidates_are_valid = false;
    const cake_member_t *member = store->state == CAKE__STORE_RUNNING ? cake__node_told(store->node, node_id) : NULL;
    if (member != NULL)
        see_member(peer, member);
    return peer;
}

static void free_peer(cake__peer_t *peer)
{
    cake__peer_drop_queue(peer);
    cake__peer_detach_flights(peer);
    cake__list_remove(&peer->link);
    peer->store->peers->count--;
    peer->store->peers->candidates_are_valid = false;
    cake__free(peer->store->alloc, peer);
}

void cake__peers_free(cake_store_t *store)
{
    cake__contacts_free(store);
    CAKE_LIST_FOR_EACH_SAFE(link, &store->peers->all)
    free_peer(CAKE_CONTAINER_OF(link, cake__peer_t, link));
    cake__free(store->alloc, store->peers->candidates);
}

/* ---- what counts --------------------------------------------------------------------------------------------------*/

void cake__peer_vouch(cake__peer_t *peer, uint64_t ago_ms)
{
    uint64_t silent_ms = cake__peer_silent_ms(peer);
    peer->vouched_ms = cake__max_u64(peer->vouched_ms, silent_ms - cake__min_u64(silent_ms, ago_ms));
}

/* What a registry says about the time before this run goes by wall clocks, and one of them may be wrong. So that counts
 * for half of forget_after_ms at most; the other half has to pass in this run. If the sign of life is still to come, by
 * more than clocks differ, nobody knows how long ago it was: a machine may have lost the time of day while off. */
void cake__peer_heard_before(cake__peer_t *peer, uint64_t heard_wall_ms)
{
    uint64_t wall_ms = cake__wall_ms(peer->store->env), most_ms = peer->store->options.forget_after_ms / 2;
    bool is_to_come = heard_wall_ms > wall_ms && heard_wall_ms - wall_ms > most_ms / 4;
    peer->heard_wall_ms = heard_wall_ms;
    peer->heard_ns = cake__now_ns(peer->store->env);
    peer->vouched_ms = 0;
    peer->silent_before_ms =
        is_to_come ? most_ms : cake__min_u64(wall_ms - cake__min_u64(wall_ms, heard_wall_ms), most_ms);
}

int cake__candidates(cake_store_t *store, const cake_candidate_t **out, size_t *count)
{
    if (store->peers->count > store->peers->candidate_capacity) {
        cake_candidate_t *bigger =
            cake__realloc(store->alloc, store->peers->candidates, store->peers->count * sizeof *bigger);
        if (bigger == NULL)
            return CAKE_ENOMEM;
        store->peers->candidates = bigger;
        store->peers->candidate_capacity = store->peers->count;
        store->peers->candidates_are_valid = false;
    }
    if (!store->peers->candidates_are_valid) {
        store->peers->candidate_count = 0;
        store->peers->candidates_are_placed = true;
        CAKE_LIST_FOR_EACH(link, &store->peers->all)
        {
            const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
            if (!cake__peer_has_vote(peer))
                continue;
            store->peers->candidates_are_placed &= peer->is_placed;
            /* A quorum chooses a peer last if its disk is full or hangs, or if it counts toward no majority yet. */
            const bool is_last = peer->is_degraded || peer->refuses || cake__peer_is_outside(peer);
            store->peers->candidates[store->peers->candidate_count++] =
                (cake_candidate_t){peer->node_id, peer->status, is_last, peer->data_center};
        }
        store->peers->candidates_are_valid = true;
    }
    *out = store->peers->candidates;
    *count = store->peers->candidate_count;
    return 0;
}

/* A node that is alone (join.c) is no quorum. And as long as the data centre of a replica is unknown, nobody knows
 * which majority it is part of. */
int cake__level_candidates(cake_store_t *store, cake_consistency_t level, const cake_candidate_t **out, size_t *count,
                           cake_result_t *result)
{
    bool is_placed = level == CAKE_LOCAL_QUORUM || level == CAKE_EACH_QUORUM;
    *count = 0;
    if (level == CAKE_NONE)
        return 0;
    int err = cake__candidates(store, out, count);
    if (err == 0 && (store->is_alone || (is_placed && !store->peers->candidates_are_placed))) {
        *result = (cake_result_t){.live = 1, .required = 2};
        err = CAKE_ENOTENOUGHNODES;
    }
    return err;
}

bool cake__level_takes_answer(const cake_store_t *store, cake_consistency_t level, uint32_t registry, bool is_outside)
{
    const cake__voter_t voter = {.standing = cake__settle_standing(store, registry),
                                 .is_outside = is_outside,
                                 .is_settled_everywhere = store->settling->is_settled[CAKE__EVERYWHERE],
                                 .is_settled_here = store->settling->is_settled[CAKE__HERE]};
    return cake__level_takes(level, &voter);
}

/* ---- signs of life ------------------------------------------------------------------------------------------------*/

void cake__peer_forget_acked(cake__peer_t *peer)
{
    cake_store_t *store = peer->store;
    cake__held_t *keyspace;
    for (size_t cursor = 0; (keyspace = cake__map_next(&store->documents->keyspaces, &cursor)) != NULL;)
        cake__keyspace_forget_acked(keyspace, peer->node_id);
}

void cake__actor_is_born(cake_store_t *store, uint64_t actor)
{
    for (uint64_t i = 0; i < cake__min_u64(store->peers->born_count, CAKE__BORN_MAX); i++) {
        if (store->peers->born[i] == actor)
            return;
    }
    store->peers->born[store->peers->born_count++ % CAKE__BORN_MAX] = actor;
}

/* Model, rule 4: a node that comes with another actor has acknowledged nothing. Nor need it have what it said it had
 * before, since its disk may be lost. So that is no longer wanted from it: else this node would ask for it for ever. */
static void begin_run(cake__peer_t *peer, uint64_t actor)
{
    bool is_first = peer->actor == 0;
    if (!is_first)
        peer->store->peers->ended[peer->store->peers->ended_count++ % CAKE__ENDED_MAX] = peer->actor;
    peer->actor = actor;
    cake__actor_is_born(peer->store, actor);
    peer->equal_version = peer->told_version = 0;
    peer->has_mismatch = false;
    peer->unexplained = 0;
    peer->is_compared = false;
    cake__servings_end(peer->store, peer->node_id);
    if (!is_first) {
        peer->store->router->on_peer_restarted(peer);
        cake__peer_forget_acked(peer);
        cake__writes_drop_answers(peer->store, peer->node_id);
        cake__drop_wants(peer->store, peer->node_id);
        peer->settling.is_asked = false; /* what was wanted from it is not here */
        cake__join_leave(peer->store, peer->node_id);
    }
    cake__pulse_peer(peer);
}

cake__peer_t *cake__peer_heard(cake_store_t *store, const cake__hail_t *hail)
{
    cake__peer_t *peer = cake__peer_learn(store, hail->node_id);
    if (peer == NULL)
        return NULL;
    cake__settle_heard(peer);
    peer->heard_wall_ms = cake__wall_ms(store->env);
    peer->heard_ns = cake__now_ns(store->env);
    peer->silent_before_ms = peer->vouched_ms = 0;
    peer->pulse_failures = 0;
    peer->reads_packed = hail->reads_packed;
    peer->is_new = !hail->is_joined && hail->digest == 0;
    bool was_ready = peer->has_store && peer->is_replica, was_outside = cake__peer_is_outside(peer);
    peer->is_joined = hail->is_joined;
    if (hail->is_joined && hail->digest != 0 && !store->is_joined)
        __atomic_store_n(&store->lacks_data, true, __ATOMIC_RELAXED);
    peer->is_alone = hail->is_alone;
    peer->sees_new = hail->sees_new;
    peer->leads = hail->leads;
    store->peers->candidates_are_valid &= peer->refuses == hail->refuses;
    peer->refuses = hail->refuses;
    peer->newest = cake__max_u64(hail->newest, peer->actor == hail->actor ? peer->newest : 0);
    cake__peer_hailed(peer, hail->tells_version);
    if (!peer->has_store) {
        peer->has_store = true;
        store->peers->candidates_are_valid = false;
    }
    if (peer->actor != hail->actor)
        begin_run(peer, hail->actor);
    cake__registry_heard(peer, hail);
    if (was_outside != cake__peer_is_outside(peer)) {
        store->peers->candidates_are_valid = false;
        cake__writes_recount(store);
    }
    if (!was_ready && peer->is_replica)
        cake__writes_send_again(peer);
    return peer;
}

static void on_listed(cake_store_t *store, uint16_t node_id, int err)
{
    cake__peer_t *peer = cake__peer_find(store, node_id);
    if (err == 0)
        peer->listed_ns = peer->asked_ns;
}

/* Only the answer to a later question tells that: what the peer says by itself may have been long on its way. It is not
 * asked while some of the last answer is lacking, or that might never end. */
bool cake__peer_catch_up(cake__peer_t *peer, uint64_t ns)
{
    cake_store_t *store = peer->store;
    uint64_t now_ns = cake__now_ns(store->env);
    if (!store->is_joined || cake__lacks_listed(store, peer->node_id))
        return false;
    if (peer->listed_ns >= ns && peer->is_compared)
        return true;
    bool is_soon = now_ns - peer->asked_ns < CAKE__PULSE_MS / 2 * CAKE_NS_PER_MS;
    if (cake__peer_is_there(peer) && !peer->is_listing && !is_soon) {
        peer->asked_ns = now_ns;
        (void)cake__list_peer(peer, on_listed);
    }
    return false;
}

static void on_membership(void *arg, cake_membership_kind_t kind, const cake_member_t *member)
{
    cake_store_t *store = arg;
    cake__contacts_changed(store);
    cake__peer_t *peer = member->is_self ? NULL : cake__peer_learn(store, member->node_id);
    if (peer == NULL)
        return;
    bool has_moved = strcmp(peer->data_center, member->data_center) != 0;
    if (member->status == CAKE_ALIVE)
        cake__settle_heard(peer);
    if (cake__peer_is_there(peer))
        cake__peer_vouch(peer, 0); /* until now some member has reached it */
    see_member(peer, member);
    if (has_moved && peer->is_replica && store->state == CAKE__STORE_RUNNING)
        cake__registry_store(peer);
    if (!cake__peer_is_there(peer))
        peer->settling.is_met = false;
    if (kind == CAKE_MEMBER_LEFT) {
        peer->has_store = false;
        cake__peer_drop_queue(peer);
        store->router->on_peer_left(peer);
    }
    if (kind == CAKE_MEMBER_JOINED) {
        peer->joined_ns = cake__now_ns(store->env);
        peer->reads_packed = false; /* until its new run says so */
        cake__pulse_peer(peer);
    }
    cake__join_try(store);
}

/* This runs every CAKE__PULSE_MS, unless the process stands still. Who has come back meanwhile is not heard yet. */
static void excuse_standstill(cake_store_t *store)
{
    uint64_t now_ns = cake__now_ns(store->env), gap_ms = (now_ns - store->peers->looked_ns) / CAKE_NS_PER_MS;
    store->peers->looked_ns = now_ns;
    if (gap_ms <= 2 * CAKE__PULSE_MS)
        return;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        uint64_t missing_ms = cake__peer_missing_ms(peer);
        cake__peer_vouch(peer, missing_ms - cake__min_u64(missing_ms, gap_ms));
    }
}

/* Membership reports a member only once, and there may have been no memory for its peer then. Two nodes that have both
 * missed each other would otherwise never exchange a message. */
static void learn_missed_members(cake_store_t *store)
{
    for (size_t i = 0; i < store->node->told_count; i++) {
        const cake_member_t *member = &store->node->told[i].member;
        if (!member->is_self && cake__member_is_live(member) && cake__peer_find(store, member->node_id) == NULL)
            on_membership(store, CAKE_MEMBER_JOINED, member);
    }
}

/* A replica that membership has not named until the join deadline, and that sends nothing, is taken for dead. */
void cake__peers_give_up_unseen(cake_store_t *store)
{
    learn_missed_members(store);
    cake__settle_look(store, cake__wall_ms(store->env));
    excuse_standstill(store);
    cake__registry_drop_silent(store);
    if (cake__now_ns(store->env) < store->joining->deadline_ns)
        return;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        bool is_fresh = peer->actor != 0 && cake__peer_silent_ms(peer) < store->options.join_timeout_ms;
        if (!peer->is_member && !is_fresh)
            peer->status = CAKE_DEAD;
    }
}

int cake__peers_start(cake_store_t *store)
{
    store->peers->looked_ns = cake__now_ns(store->env);
    return cake_node_watch(store->node, on_membership, store, &store->peers->membership);
}
