/* Joining (model, rule 7, for all keyspaces of a node). A node that begins with nothing takes no writes, and is no
 * sender in sessions, until a first session with a joined replica has finished for every keyspace of that replica. Then
 * it becomes part of the cluster:
 *
 *   find a joined replica ─> list its keyspaces, each wanted in any case ─> all pulled
 *     ─> in the registry ─> settled (settle.h): it has all that was acknowledged before
 *     ─> "joined" is made durable
 *
 * It joins by a replica that is settled, if there is one. Other nodes that join at the same time say so: their answers
 * count for no majority (cake__level_takes_answer).
 *
 * A node without seeds has joined when it starts, unless it has the option bootstrap_expect. The node may have lost its
 * disk, so it is no quorum alone until it has listened for survivors during the quiet period, unless it is
 * isolated and in memory (node/bootstrap.h).
 *
 * A new cluster begins with the node of the lowest ID, by the rule of node/bootstrap.h. Every member must have a store,
 * and must report that it has nothing and that it misses no seed. The other nodes then join that node. A member that is
 * still opening its store may be a replica with documents, so it prevents the bootstrap too.
 *
 * A node that finds no joined replica within join_timeout, or does not catch up with more than half of them within
 * another one, declares itself joined, but it is alone: it takes writes at level NONE only. That ends when it has
 * become part of a cluster as above, or when its seeds and the replicas that it knows are all there, and all of these
 * are alone or new. Nodes that are alone together, or that join one that is alone, stay alone.
 *
 * A node that starts with a copy of its data, as from a backup, lacks what it has acknowledged since. So it is alone,
 * too, until it has become part of the cluster as above. A cluster that is restored as a whole begins like a new one.
 *
 * Meta "joined" (CAKE_JOINED_META): 1, or 2 while the node is alone, and in copies. */
#include "store/replicas/join.h"

#include "node/identity.h"
#include "store/catching_up/pulse.h"
#include "store/catching_up/want.h"
#include "store/common/router.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/task.h"
#include "store/replicas/peers.h"
#include "store/replicas/ready.h"
#include "store/replicas/registry.h"
#include "store/replicas/settle.h"
#include "store/store.h"
#include "store/writing/write.h"

#define JOIN_TICK_MS        200u
#define JOIN_PATIENCE_PARTS 4u /* of join_timeout: so long for one that is settled */
#define MISSING_EVERY_NS    (60000u * CAKE_NS_PER_MS)
#define ALONE_TEXT                                                                                                     \
    "it accepts writes only at consistency level none until it reaches a majority of the replicas, or reaches all "    \
    "seeds and finds that they are new"

static bool has_started(const cake_store_t *store)
{
    return store->state == CAKE__STORE_RUNNING && !store->node->is_preparing;
}

static void on_joined(cake__task_t *task, int err)
{
    cake_store_t *store = CAKE_CONTAINER_OF(task, cake__joining_t, task)->store;
    store->joining->is_declaring = false;
    if (err != 0)
        return; /* the timer tries again */
    /* This call may send messages. If the first node of a cluster had joined by then, it would report that it is alone,
     * because it has no base yet. */
    cake__registry_join(store);
    store->is_joined = true;
    store->joining->step = CAKE__JOIN_SETTLES;
    __atomic_store_n(&store->lacks_data, false, __ATOMIC_RELAXED);
    store->joining->sees_new = false;
    cake__held_t *keyspace;
    for (size_t cursor = 0; (keyspace = cake__map_next(&store->documents->keyspaces, &cursor)) != NULL;) {
        if (!keyspace->is_unlisted)
            cake__orswot_set_joined(keyspace->set, true);
    }
    store->router->on_disk_changed(store);
    if (!store->is_alone && !store->settling->has_base)
        cake__settle_found(store);
    cake__log(store->log, CAKE_LOG_INFO, "joined the cluster with %zu keyspaces", store->documents->keyspaces.count);
    cake__writes_release_held(store);
    cake__pulse_all(store);
}

static void declare_joined(cake_store_t *store, bool is_alone)
{
    if (store->joining->is_declaring || store->is_joined)
        return;
    store->joining->is_declaring = true;
    store->is_alone = is_alone;
    store->joining->meta =
        (cake_meta_write_t){cake__slice_str(CAKE_JOINED_META), cake__slice(is_alone ? "\2" : "\1", 1)};
    store->joining->task = (cake__task_t){.finish = on_joined, .metas = &store->joining->meta, .meta_count = 1};
    cake__lane_submit(&store->lanes->all[0], &store->joining->task);
}

static void on_listed(cake_store_t *store, uint16_t node_id, int err)
{
    if (store->joining->step != CAKE__JOIN_LISTS || node_id != store->joining->peer)
        return;
    store->joining->step = err == 0 ? CAKE__JOIN_PULLS : CAKE__JOIN_LOOKS;
    if (err == 0) /* else the next tick looks again */
        cake__join_try(store);
}

static void on_met_stored(cake__task_t *task, int err)
{
    cake_store_t *store = CAKE_CONTAINER_OF(task, cake__joining_t, task)->store;
    store->joining->is_declaring = false;
    store->joining->is_stored_alone = err != 0;
    cake__join_watch(store);
}

/* While the disk says that the node is alone, a restart would make it wait for a majority of the replicas again. */
static void store_met(cake_store_t *store)
{
    if (!store->joining->is_stored_alone || store->joining->is_declaring)
        return;
    store->joining->is_declaring = true;
    store->joining->meta = (cake_meta_write_t){cake__slice_str(CAKE_JOINED_META), cake__slice("\1", 1)};
    store->joining->task = (cake__task_t){.finish = on_met_stored, .metas = &store->joining->meta, .meta_count = 1};
    cake__lane_submit(&store->lanes->all[0], &store->joining->task);
}

static void end_alone(cake_store_t *store)
{
    cake__log(store->log, CAKE_LOG_INFO, "%s",
              "this node is now a full part of the cluster and accepts writes at every consistency level");
    store->is_alone = false;
    store->joining->sees_new = false;
    if (!store->settling->has_base)
        cake__settle_found(store);
    cake__pulse_all(store);
    store->joining->is_stored_alone = true;
    store_met(store);
}

/* ---- becoming part of the cluster ---------------------------------------------------------------------------------*/

/* Called when everything that the first replica had is here. */
static void become_part(cake_store_t *store, const cake__peer_t *by)
{
    uint64_t now_ns = cake__now_ns(store->env);
    if (store->joining->part_deadline_ns == 0)
        store->joining->part_deadline_ns = cake__deadline_ns(store->env, store->options.join_timeout_ms);
    store->settling->has_base |= store->settling->gets_base;
    cake__registry_join(store);
    if (cake__settle_try(store)) {
        declare_joined(store, false);
    } else if ((by->is_alone && cake__registry_agrees(by)) || now_ns >= store->joining->part_deadline_ns) {
        cake__log(store->log, CAKE_LOG_WARN, "%s",
                  "this node joined without reaching a majority of the replicas: " ALONE_TEXT);
        declare_joined(store, true);
    }
}

/* ---- finding whom to join -----------------------------------------------------------------------------------------*/

/* It is settled (settle.h), and has what the others have. */
static bool is_complete(const cake__peer_t *peer)
{
    return !peer->is_alone && !peer->refuses && cake__registry_agrees(peer);
}

/* A joined replica; if possible, one that is not alone, and best a complete one. Of these one that this node has not
 * left. */
static cake__peer_t *find_joined_peer(cake_store_t *store)
{
    cake__peer_t *found = NULL;
    int best = 0;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        bool is_usable = peer->is_joined && peer->has_store && cake__peer_is_there(peer) && !peer->is_listing;
        int rank = !is_usable ? 0 : peer->is_alone ? 2 : is_complete(peer) ? 6 : 4;
        rank += is_usable && !peer->settling.is_left;
        if (rank > best) {
            found = peer;
            best = rank;
        }
    }
    return found;
}

void cake__join_leave(cake_store_t *store, uint16_t node_id)
{
    bool joins_by_it = store->joining->step == CAKE__JOIN_LISTS || store->joining->step == CAKE__JOIN_PULLS;
    if (!joins_by_it || store->joining->peer != node_id)
        return;
    store->joining->step = CAKE__JOIN_LOOKS;
    store->joining->part_deadline_ns = 0;
}

/* What it has does not get here, as from a damaged disk; others may have the same. When this node has left all of them,
 * it tries each once more. */
static void leave_failing(cake_store_t *store, cake__peer_t *peer)
{
    peer->settling.is_left = true;
    const cake__peer_t *next = find_joined_peer(store);
    if (next != NULL && next->settling.is_left) {
        CAKE_LIST_FOR_EACH(link, &store->peers->all)
        CAKE_CONTAINER_OF(link, cake__peer_t, link)->settling.is_left = link == &peer->link;
        next = find_joined_peer(store);
    }
    if (next == NULL || next == peer)
        return;
    cake__drop_wants(store, peer->node_id);
    cake__join_leave(store, peer->node_id);
}

/* ---- listening for survivors --------------------------------------------------------------------------------------*/

bool cake__join_delays(const cake_store_t *store, cake_consistency_t level)
{
    bool is_majority = level == CAKE_QUORUM || level == CAKE_LOCAL_QUORUM || level == CAKE_EACH_QUORUM;
    return store->joining->is_listening && (is_majority || level == CAKE_ALL);
}

static void end_listening(cake_store_t *store)
{
    store->joining->is_listening = false;
    cake__writes_release_held(store);
}

static bool has_other_voter(const cake_store_t *store)
{
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        if (cake__peer_has_vote(CAKE_CONTAINER_OF(link, cake__peer_t, link)))
            return true;
    }
    return false;
}

/* A short timeout shortens the period, so that the first calls of a single node still succeed. */
static void listen_for_survivors(cake_store_t *store)
{
    const uint64_t most_ms = store->options.timeout_ms - store->options.timeout_ms / 4;
    const cake__bootstrap_view_t view = {.quiet_ms = cake__min_u64(CAKE__BOOTSTRAP_QUIET_MS, most_ms)};
    const cake__bootstrap_status_t status = cake__bootstrap_poll(store->node, &view);
    const bool is_isolated = cake__list_is_empty(&store->peers->all) && cake__bootstrap_is_isolated(store->node);
    if (status.left_ms == 0 || (store->is_inline && is_isolated))
        end_listening(store);
    else
        cake__timer_arm_ms(store->env, &store->joining->timer, cake__bootstrap_poll_ms(&status));
}

/* ---- the steps ----------------------------------------------------------------------------------------------------*/

/* The wait for a settled replica begins when this node first finds an unsettled one, however late that is. The first
 * node of a cluster is unsettled for a moment, and a node that did not wait for it would get no base. */
static bool has_patience(cake_store_t *store)
{
    cake__joining_t *joining = store->joining;
    if (joining->patience_ns == 0)
        joining->patience_ns = cake__deadline_ns(store->env, store->options.join_timeout_ms / JOIN_PATIENCE_PARTS);
    return cake__now_ns(store->env) < cake__min_u64(joining->patience_ns, joining->deadline_ns);
}

static void look(cake_store_t *store)
{
    cake__peer_t *peer = find_joined_peer(store);
    if (peer == NULL)
        return;
    if (!is_complete(peer) && !peer->is_alone && has_patience(store)) {
        cake__registry_compare(peer); /* they may settle soon, or another one may answer */
        return;
    }
    cake__settle_join_by(store, peer);
    store->joining->peer = peer->node_id;
    store->joining->step = cake__list_peer(peer, on_listed) == 0 ? CAKE__JOIN_LISTS : CAKE__JOIN_LOOKS;
}

/* The replica that this node joins by; NULL: it has gone. */
static cake__peer_t *find_source(cake_store_t *store)
{
    cake__peer_t *peer = cake__peer_find(store, store->joining->peer);
    if (peer != NULL && cake__peer_is_there(peer))
        return peer;
    cake__drop_wants(store, store->joining->peer);
    cake__join_leave(store, store->joining->peer);
    return NULL;
}

static void list(cake_store_t *store)
{
    (void)find_source(store); /* on_listed goes on */
}

static void pull(cake_store_t *store)
{
    cake__peer_t *peer = find_source(store);
    bool has_plan = peer != NULL && (peer->sharding.plan_version == 0 || store->router->plan_version(store) != 0);
    if (has_plan && !cake__has_wants(store, peer->node_id))
        become_part(store, peer);
    else if (peer != NULL && cake__wants_fail(store, peer->node_id))
        leave_failing(store, peer);
}

static void settle(cake_store_t *store)
{
    if (cake__settle_try(store) && store->is_alone)
        end_alone(store);
}

void cake__join_try(cake_store_t *store)
{
    static void (*const steps[])(cake_store_t * store) = {look, list, pull, settle};
    if (store->joining->is_listening && store->state == CAKE__STORE_RUNNING && has_other_voter(store))
        end_listening(store); /* Every quorum now needs a node that compares its replicas with ours. */
    cake__join_step_t step = store->joining->step;
    if (store->joining->is_declaring || !has_started(store))
        return;
    steps[step](store);
    if (step != CAKE__JOIN_LOOKS && store->joining->step == CAKE__JOIN_LOOKS)
        look(store); /* for another one, at once */
}

int cake__join_load(cake_store_t *store, cake_slice_t value)
{
    const uint8_t *state = value.data;
    if (value.len != 1 || state[0] == 0 || state[0] > 2)
        return CAKE_ECORRUPT;
    store->is_joined = true;
    store->joining->step = CAKE__JOIN_SETTLES;
    store->is_alone = state[0] == 2;
    return 0;
}

/* ---- a cluster that is all new ------------------------------------------------------------------------------------*/

static bool is_gone(const cake__peer_t *peer)
{
    bool had_no_store = peer->status == CAKE_LEFT && peer->actor == 0 && !peer->is_replica;
    return had_no_store || cake__peer_is_forgotten(peer) || cake__peer_is_silent(peer);
}

static const cake__peer_t *find_missing_peer(const cake_store_t *store, bool includes_members)
{
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if ((peer->is_replica || (includes_members && peer->is_member)) && !is_gone(peer) && !cake__peer_is_there(peer))
            return peer;
    }
    return NULL;
}

/* It may be an old replica that is still opening its store. */
static const cake__peer_t *find_member_without_store(const cake_store_t *store)
{
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (cake__peer_is_there(peer) && !peer->has_store)
            return peer;
    }
    return NULL;
}

static bool are_peers_new(const cake_store_t *store)
{
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (is_gone(peer))
            continue;
        bool is_harmless = peer->is_alone || (peer->is_new && !peer->is_replica);
        if (!is_harmless || !peer->has_store || !cake__peer_is_there(peer) || !cake__registry_agrees(peer))
            return false;
    }
    return true;
}

static cake__bootstrap_status_t poll_bootstrap(const cake_store_t *store)
{
    const cake__peer_t *missing = find_missing_peer(store, true);
    cake__bootstrap_view_t view = {.down_id = missing == NULL ? 0 : missing->node_id,
                                   .empty_count = 1,
                                   .quiet_ms = CAKE__BOOTSTRAP_QUIET_MS,
                                   .is_restored = store->is_alone && cake__identity(store->node) != NULL};
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        view.empty_count += cake__peer_is_there(peer) && peer->has_store;
    }
    return cake__bootstrap_poll(store->node, &view);
}

static bool is_first_of_new(const cake_store_t *store)
{
    bool is_first = store->joining->sees_new;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        is_first &= is_gone(peer) || (peer->sees_new && peer->node_id > cake_node_id(store->node));
    }
    return is_first;
}

static void look_for_new(cake_store_t *store, cake__bootstrap_cause_t cause)
{
    const bool saw_new = store->joining->sees_new, is_harmless = store->is_joined || store->documents->digest == 0;
    store->joining->sees_new = cause >= CAKE__BOOTSTRAP_LISTENING && is_harmless && are_peers_new(store);
    if (store->joining->sees_new != saw_new)
        cake__pulse_all(store);
    if (cause != CAKE__BOOTSTRAP_PERMITTED || !is_first_of_new(store) || store->joining->is_declaring)
        return;
    cake__log(store->log, CAKE_LOG_INFO, "%s",
              "all seeds and members are new or restored: this node is bootstrapping the cluster");
    if (store->is_joined)
        end_alone(store);
    else
        declare_joined(store, false);
}

/* A single node accepts writes at level none before the quiet period ends. If the node has lost its disk, its cluster
 * finds it, and the documents merge. */
static bool starts_immediately(const cake_store_t *store)
{
    return !cake__node_has_other_seeds(store->node) && store->node->bootstrap.expect == 0;
}

bool cake__join_missing(const cake_store_t *store, char out[CAKE__MISSING_TEXT_MAX])
{
    const cake__bootstrap_status_t status = poll_bootstrap(store);
    const cake__peer_t *member = find_member_without_store(store);
    if (status.cause < CAKE__BOOTSTRAP_LISTENING)
        cake__bootstrap_explain(&status, out);
    else if (member != NULL)
        (void)snprintf(out, CAKE__MISSING_TEXT_MAX,
                       "node %u, a member without a store: open a store on that node, or stop it until the other nodes "
                       "accept writes",
                       (unsigned)member->node_id);
    return status.cause < CAKE__BOOTSTRAP_LISTENING || member != NULL;
}

/* Nodes that are all new or restored wait for each of their seeds, and for the replicas that they know. If one of these
 * is misspelled or gone, they wait for ever: so the log names it. */
static void tell_missing(cake_store_t *store)
{
    uint64_t now_ns = cake__now_ns(store->env);
    char missing[CAKE__MISSING_TEXT_MAX];
    bool is_told = store->joining->missing_told_ns != 0 && now_ns - store->joining->missing_told_ns < MISSING_EVERY_NS;
    if (!store->is_alone || now_ns < store->joining->deadline_ns || is_told || !cake__join_missing(store, missing))
        return;
    cake__log(store->log, CAKE_LOG_WARN, "writes above consistency level none are waiting for %s", missing);
    store->joining->missing_told_ns = now_ns;
}

static void on_join_timer(void *arg)
{
    cake_store_t *store = arg;
    if (store->state != CAKE__STORE_RUNNING)
        return;
    cake__registry_store_again(store);
    cake__join_try(store);
    cake__settle_ask(store);
    if (store->joining->is_listening)
        listen_for_survivors(store);
    if (store->is_joined && !store->is_alone) {
        store_met(store);
        cake__join_watch(store);
        return;
    }
    const cake__bootstrap_status_t status = poll_bootstrap(store);
    cake__timer_arm_ms(store->env, &store->joining->timer, cake__bootstrap_poll_ms(&status));
    look_for_new(store, status.cause);
    tell_missing(store);
    bool is_waiting = store->joining->step == CAKE__JOIN_LOOKS && !store->joining->is_declaring;
    if (is_waiting && starts_immediately(store)) {
        declare_joined(store, false); /* the disk has refused that before */
    } else if (is_waiting && cake__now_ns(store->env) >= store->joining->deadline_ns) {
        cake__log(store->log, CAKE_LOG_WARN,
                  "no joined replica responded within %llu ms, so this node is starting on its own: " ALONE_TEXT,
                  (unsigned long long)store->options.join_timeout_ms);
        declare_joined(store, true);
    }
}

void cake__join_watch(cake_store_t *store)
{
    const bool *is_settled = store->settling->is_settled;
    bool is_over = store->is_joined && !store->is_alone && is_settled[CAKE__EVERYWHERE] && is_settled[CAKE__HERE];
    is_over &= !store->joining->is_stored_alone;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    is_over &= !cake__settle_differs(CAKE_CONTAINER_OF(link, cake__peer_t, link));
    if (!is_over && has_started(store) && !store->joining->timer.is_armed)
        cake__timer_arm_ms(store->env, &store->joining->timer, JOIN_TICK_MS);
}

void cake__join_continue(cake_store_t *store)
{
    if (store->is_joined && store->is_alone)
        end_alone(store);
}

bool cake__join_is_outside(const cake_store_t *store)
{
    return !store->is_joined || store->is_alone;
}

bool cake__join_is_over(const cake_store_t *store)
{
    return store->is_joined && (!store->is_alone || cake__now_ns(store->env) >= store->joining->deadline_ns);
}

void cake__join_start(cake_store_t *store)
{
    store->joining->timer = CAKE_TIMER_INIT(on_join_timer, store);
    store->joining->deadline_ns = cake__deadline_ns(store->env, store->options.join_timeout_ms);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    store->joining->was_replica |= !store->is_alone && CAKE_CONTAINER_OF(link, cake__peer_t, link)->is_replica;
    if (store->is_joined)
        cake__registry_join(store);
    const bool is_single = starts_immediately(store);
    if (store->is_joined && store->is_alone && is_single && find_missing_peer(store, false) == NULL)
        end_alone(store); /* it has no seeds, and misses no replica: it is the cluster */
    if (!store->is_joined && is_single) {
        store->joining->is_listening = true;
        declare_joined(store, false);
        listen_for_survivors(store);
    }
    cake__join_watch(store);
}
