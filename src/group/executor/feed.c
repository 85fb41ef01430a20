/* feed.c passes committed effects to the local executor and to the listeners. See feed.h. */
#include "group/replica.h"
#include "node/features.h"

#define LISTEN_MS      500u
#define SEARCH_MS      200u  /* A listener without a source asks all peers this often. */
#define SEARCH_ROUNDS  10u   /* If the group has preferred nodes, only one search of this many asks the other peers. */
#define SOURCE_MS      1000u /* A listener looks for another source after this much silence. */
#define LAG_MS         1000u /* A replica that is further behind than this time is not current. */
#define HEARD_MS       1500u
#define LEASE_MS       3000u /* A source sends effects for this long after the latest request. */
#define ANNOUNCE_MS    2u    /* Under load, the commit index waits this long for an entry that carries it. */
#define FED_MS         3000u
#define SILENT_MS      5000u
#define REPLAY_ENTRIES 65536u /* A listener that has missed more entries or bytes gets none of them. */
#define REPLAY_BYTES   (8u << 20)

typedef struct {
    cake__group_peer_t *peer;
    uint64_t asked_ns; /* The peer has last asked for effects at this time. It is 0 if the peer no longer wants them. */
} lease_t;

static bool is_recent(const cake_group_t *group, uint64_t time_ns, uint64_t age_ms)
{
    return time_ns != 0 && cake__now_ns(group->groups->env) < time_ns + age_ms * CAKE_NS_PER_MS;
}

static bool has_feeds(const cake__group_peer_t *peer)
{
    const cake_node_t *node = peer->groups->node;
    return cake__node_understands(node, node->id, CAKE__FEATURE_FEEDS) &&
           cake__node_understands(node, peer->node_id, CAKE__FEATURE_FEEDS);
}

cake__feed_state_t cake__feed_state(const cake_group_t *group)
{
    const cake__executor_t *executor = group == NULL ? NULL : cake__group_executor(group);
    if (executor == NULL)
        return (cake__feed_state_t){.hears_leader = false};
    const cake__group_replica_t *replica = cake__group_active(group);
    const cake__feed_t *feed = &executor->feed;
    const cake__group_peer_t *source = cake__group_peer_find(group->groups, feed->source);
    const bool follows_leader = replica != NULL && replica->raft.leader != 0;
    return (cake__feed_state_t){
        .hears_leader = follows_leader || is_recent(group, feed->heard_ns, HEARD_MS),
        .has_path = follows_leader || (source != NULL && source->is_up && is_recent(group, feed->heard_ns, SOURCE_MS)),
        .is_fed = is_recent(group, feed->fed_ns, FED_MS),
        .is_silent = !is_recent(group, cake__max_u64(feed->fed_ns, feed->attached_ns), SILENT_MS)};
}

/* ---- The local executor ------------------------------------------------------------------------------------------ */

static void enter_history(cake__executor_t *executor, uint64_t history)
{
    if (executor->history != 0 && executor->history != history) {
        executor->feed.number = executor->feed.published = 0;
        executor->on_reset(executor);
    }
    executor->history = history;
}

static void deliver_effects(const cake_group_t *group, uint64_t history, uint64_t number, cake_slice_t effects)
{
    cake__executor_t *executor = cake__group_executor(group);
    if (executor == NULL)
        return;
    enter_history(executor, history);
    executor->feed.number = cake__max_u64(executor->feed.number, number);
    executor->on_committed(executor, number, effects);
}

static void skip_effects(cake__executor_t *executor, uint64_t history, uint64_t number)
{
    enter_history(executor, history);
    if (number <= executor->feed.number)
        return;
    executor->feed.number = number;
    if (executor->on_skipped != NULL)
        executor->on_skipped(executor, number);
}

static bool wants_effects(cake__executor_t *executor)
{
    return executor->wants_effects == NULL || is_recent(executor->group, executor->feed.wanted_ns, LEASE_MS) ||
           executor->wants_effects(executor);
}

/* ---- The local replica ------------------------------------------------------------------------------------------- */

/* Returns whether the replica has learned the commit index from the leader of its term. */
static bool knows_commit(const cake__raft_t *raft)
{
    if (raft->leading != NULL)
        return raft->commit >= raft->leading->first_index;
    return raft->leader != 0 && (raft->following.match != 0 || raft->following.snapshot_index != 0);
}

/* Under load, a replica may never have applied the very latest entry, so it pursues one goal at a time. A leader
 * applies nothing while it runs a long item, but commits no further effects either. */
static void measure_lag(cake__executor_t *executor, const cake__group_replica_t *replica)
{
    cake__feed_t *feed = &executor->feed;
    const cake__raft_t *raft = &replica->raft;
    if (replica->failure != 0 || !knows_commit(raft)) {
        feed->goal_ns = 0;
        return;
    }
    const uint64_t now_ns = replica->group->groups->now_ns;
    const uint64_t commit =
        cake__max_u64(raft->commit, cake__max_u64(raft->following.commit, raft->following.snapshot_index));
    if (replica->applied >= commit || executor->is_busy)
        feed->current_ns = now_ns;
    else if (feed->goal_ns != 0 && replica->applied >= feed->goal)
        feed->current_ns = feed->goal_ns;
    else if (feed->goal_ns != 0)
        return;
    feed->goal = commit;
    feed->goal_ns = now_ns;
}

static bool is_current(const cake__executor_t *executor)
{
    return cake__group_active(executor->group) != NULL && is_recent(executor->group, executor->feed.current_ns, LAG_MS);
}

/* A snapshot has no effects. Without the skip, an idle group would never reveal the changes in a snapshot. */
static void follow_replica(cake__executor_t *executor, const cake__group_replica_t *replica)
{
    cake__feed_t *feed = &executor->feed;
    measure_lag(executor, replica);
    if (feed->goal_ns == 0 || !is_current(executor))
        return;
    feed->fed_ns = cake__max_u64(feed->fed_ns, feed->current_ns);
    if (replica->phase != CAKE__MACHINE_IDLE || cake__replica_is_speculating(replica))
        return;
    skip_effects(executor, cake__replica_history(replica), replica->machine.command_count);
    feed->published = replica->machine.command_count;
}

/* ---- Sources ----------------------------------------------------------------------------------------------------- */

static void send_effects(const cake__group_replica_t *replica, cake__group_peer_t *peer,
                         const cake__group_outcome_t *outcome)
{
    if (!cake__downgrade_allows_effects(replica->group, peer, outcome->effects)) /* The peer notices the gap. */
        return;
    cake__buf_t *body = cake__group_record_begin(peer, CAKE__GROUP_EFFECTS, replica->group->id);
    if (body == NULL)
        return;
    cake__put_u64(body, cake__replica_history(replica));
    cake__put_varint(body, outcome->number);
    const cake__executor_t *executor = cake__group_executor(replica->group);
    if (executor != NULL && executor->abridge != NULL)
        executor->abridge(outcome->effects, body);
    else
        cake__put_bytes(body, outcome->effects.data, outcome->effects.len);
    cake__group_record_end(peer);
}

/* A lease ends with its connection, so that the listener gets the effects that the connection has lost. */
static bool is_valid(const cake_group_t *group, const lease_t *lease)
{
    return lease != NULL && lease->asked_ns >= lease->peer->changed_ns && is_recent(group, lease->asked_ns, LEASE_MS);
}

static lease_t *lease_at(const cake_group_t *group, size_t position)
{
    const cake__buf_t *leases = group->executor == NULL ? NULL : &group->executor->feed.leases;
    return leases != NULL && position < leases->len / sizeof(lease_t) ? (lease_t *)(void *)leases->data + position
                                                                      : NULL;
}

static lease_t *find_lease(const cake_group_t *group, const cake__group_peer_t *peer)
{
    lease_t *lease;
    for (size_t i = 0; (lease = lease_at(group, i)) != NULL && lease->peer != peer;)
        i++;
    return lease;
}

/* Finds or adds the peer's lease. Returns NULL if there is no memory. */
static lease_t *add_lease(const cake_group_t *group, cake__group_peer_t *peer)
{
    cake__buf_t *leases = &group->executor->feed.leases;
    if (find_lease(group, peer) == NULL)
        cake__put_bytes(leases, &(lease_t){.peer = peer}, sizeof(lease_t));
    leases->err = 0;
    return find_lease(group, peer);
}

static bool has_member_on(const cake__raft_config_t *config, uint16_t node_id)
{
    for (unsigned i = 0; i < config->count; i++) {
        if (cake__raft_node_of(config->members[i].id) == node_id)
            return true;
    }
    return false;
}

void cake__replica_publish_effects(cake__group_replica_t *replica, const cake__group_outcome_t *outcome)
{
    cake_group_t *group = replica->group;
    cake__executor_t *executor = cake__group_executor(group);
    const bool leads = cake__replica_leads(replica);
    deliver_effects(group, cake__replica_history(replica), outcome->number, outcome->effects);
    if (executor != NULL)
        executor->feed.published = outcome->number;
    if (leads && replica->speculation->is_loaded && replica->speculation->announce_ns == 0)
        replica->speculation->announce_ns = cake__group_wake_after(group, ANNOUNCE_MS);
    else if (leads && !replica->speculation->is_loaded)
        (void)cake__replica_step(replica, (cake__raft_event_t){.kind = CAKE__RAFT_ANNOUNCE_COMMIT});
    const lease_t *lease;
    for (size_t i = 0; (lease = lease_at(group, i)) != NULL; i++) {
        if (is_valid(group, lease))
            send_effects(replica, lease->peer, outcome);
    }
    if (!leads || group->is_shard)
        return;
    CAKE__GROUP_PEERS_FOR_EACH(peer, group->groups)
    {
        if (!has_member_on(&replica->raft.config, peer->node_id) && cake__group_peer_has_kind(peer, group->kind) &&
            !is_valid(group, find_lease(group, peer)))
            send_effects(replica, peer, outcome);
    }
}

static bool read_outcome(const cake__raft_log_t *log, uint64_t index, cake__group_outcome_t *outcome)
{
    cake__group_request_t request;
    uint64_t time_ms;
    return cake__group_entry_decode(cake__raft_log_at(log, index), &request, &time_ms) &&
           request.kind == CAKE__GROUP_EXECUTE && cake__group_outcome_decode(request.items, outcome);
}

/* Returns the index of the entry whose effects follow those with this number, or 0 if it is not within the limits. The
 * numbers are consecutive, so the search can count the evicted entries. */
static uint64_t find_successor(const cake__group_replica_t *replica, uint64_t number)
{
    const cake__raft_log_t *log = &replica->raft.log;
    cake__group_outcome_t outcome = {.number = cake__group_executor(replica->group)->feed.published + 1};
    for (uint64_t index = replica->applied; index > log->base && replica->applied - index < REPLAY_ENTRIES &&
                                            cake__raft_log_bytes(log, index - 1, replica->applied) <= REPLAY_BYTES;
         index--) {
        const bool is_evicted = cake__raft_is_evicted(cake__raft_log_at(log, index));
        outcome.number -= is_evicted;
        if ((is_evicted || read_outcome(log, index, &outcome)) && outcome.number <= number + 1)
            return outcome.number > number ? index : 0;
    }
    return 0;
}

/* Returns false if the entries have to be refetched first. The listener then asks again. */
static bool replay_effects(cake__group_replica_t *replica, cake__group_peer_t *peer, uint64_t number)
{
    cake__group_outcome_t outcome;
    const uint64_t first = find_successor(replica, number);
    if (first != 0 && !cake__log_cache_hold(replica, first))
        return false;
    for (uint64_t index = first; index != 0 && index <= replica->applied; index++) {
        if (read_outcome(&replica->raft.log, index, &outcome))
            send_effects(replica, peer, &outcome);
    }
    return true;
}

static bool is_source(const cake__executor_t *executor)
{
    const cake__group_replica_t *replica = cake__group_active(executor->group);
    return is_current(executor) && replica->raft.leader != 0 && executor->history == cake__replica_history(replica);
}

void cake__feed_on_listen(cake_group_t *group, cake__group_peer_t *peer, cake_slice_t body)
{
    const cake__executor_t *executor = cake__group_executor(group);
    cake__reader_t reader = cake__reader(body.data, body.len);
    const uint64_t history = cake__get_u64(&reader), number = cake__get_varint(&reader);
    const bool includes_effects = cake__get_u8(&reader) != 0;
    if (reader.err != 0 || executor == NULL || !is_source(executor))
        return;
    lease_t *lease = includes_effects ? add_lease(group, peer) : find_lease(group, peer);
    if (includes_effects && (lease == NULL || (!is_valid(group, lease) && history == executor->history &&
                                               !replay_effects(group->replica, peer, number))))
        return;
    if (lease != NULL)
        lease->asked_ns = includes_effects ? group->groups->now_ns : 0;
    cake__buf_t *reply = cake__group_record_begin(peer, CAKE__GROUP_PROGRESS, group->id);
    if (reply == NULL)
        return;
    cake__put_u64(reply, executor->history);
    cake__put_varint(reply, executor->feed.published);
    cake__put_u8(reply, includes_effects);
    cake__put_u16(reply, cake__raft_node_of(group->replica->raft.leader));
    cake__group_record_end(peer);
}

/* The replicas of shards move often, so their listeners do not have to wait for the silence of a removed source. */
static void dismiss_listeners(const cake_group_t *group)
{
    const lease_t *lease;
    for (size_t i = 0; (lease = lease_at(group, i)) != NULL; i++) {
        if (is_valid(group, lease))
            cake__group_send_status(lease->peer, group->id, 0);
    }
    cake__buf_clear(&group->executor->feed.leases);
}

/* ---- Listeners --------------------------------------------------------------------------------------------------- */

static void send_listen(cake__executor_t *executor, cake__group_peer_t *peer)
{
    cake__buf_t *body = cake__group_record_begin(peer, CAKE__GROUP_LISTEN, executor->group->id);
    if (body == NULL)
        return;
    cake__put_u64(body, executor->history);
    cake__put_varint(body, executor->feed.number);
    cake__put_u8(body, executor->feed.has_asked);
    cake__group_record_end(peer);
}

/* If N nodes asked all their peers about N new shards, each round would cost N * N * N records. */
static bool is_searched(const cake__executor_t *executor, uint16_t node_id)
{
    for (unsigned i = 0; i < executor->preferred_count; i++) {
        if (executor->preferred[i] == node_id)
            return true;
    }
    return executor->preferred_count == 0 || executor->feed.searches % SEARCH_ROUNDS == SEARCH_ROUNDS - 1 ||
           node_id == executor->feed.leader;
}

static void listen_to_peers(cake__executor_t *executor)
{
    cake_group_t *group = executor->group;
    cake__feed_t *feed = &executor->feed;
    const bool has_heard = is_recent(group, feed->heard_ns, SOURCE_MS);
    if (!has_heard)
        feed->source = 0;
    feed->searches = feed->source == 0 ? feed->searches + 1 : 0;
    feed->has_asked = wants_effects(executor);
    feed->listen_ns = cake__group_wake_after(group, has_heard ? LISTEN_MS : SEARCH_MS);
    CAKE__GROUP_PEERS_FOR_EACH(peer, group->groups)
    {
        if (peer == group->groups->peers->self ||
            (feed->source != 0 ? peer->node_id != feed->source && peer->node_id != feed->leader
                               : !is_searched(executor, peer->node_id)))
            continue;
        if (has_feeds(peer))
            send_listen(executor, peer);
        else
            cake__group_locate(group, peer);
    }
}

void cake__executor_listen_now(cake__executor_t *executor)
{
    cake__feed_t *feed = &executor->feed;
    if (executor->group == NULL)
        return;
    feed->wanted_ns = executor->group->groups->now_ns;
    if (feed->has_asked || is_current(executor))
        return;
    feed->has_asked = true;
    feed->listen_ns = 0;
    cake__group_touch(executor->group);
}

void cake__feed_on_effects(const cake_group_t *group, cake_slice_t body)
{
    cake__reader_t reader = cake__reader(body.data, body.len);
    const uint64_t history = cake__get_u64(&reader), number = cake__get_varint(&reader);
    if (reader.err == 0)
        deliver_effects(group, history, number, cake__group_get_rest(&reader));
}

/* If the executor has begun to want effects since it asked, the next LISTEN fetches them, so nothing is skipped. */
void cake__feed_on_progress(cake_group_t *group, const cake__group_peer_t *peer, cake_slice_t body)
{
    cake__executor_t *executor = cake__group_executor(group);
    cake__reader_t reader = cake__reader(body.data, body.len);
    const uint64_t history = cake__get_u64(&reader), number = cake__get_varint(&reader);
    const bool includes_effects = cake__get_u8(&reader) != 0;
    const uint16_t leader = cake__get_u16(&reader);
    if (reader.err != 0 || executor == NULL)
        return;
    cake__feed_t *feed = &executor->feed;
    if (feed->source != 0 && feed->source != peer->node_id && leader != peer->node_id)
        return;
    feed->source = peer->node_id;
    feed->leader = leader;
    feed->heard_ns = feed->fed_ns = group->groups->now_ns;
    if (includes_effects || !wants_effects(executor))
        skip_effects(executor, history, number);
}

void cake__feed_on_status(const cake_group_t *group, const cake__group_peer_t *peer, const cake__group_status_t *status)
{
    cake__executor_t *executor = cake__group_executor(group);
    if (executor != NULL && status->standing == CAKE__GROUP_IS_GONE && executor->feed.source == peer->node_id)
        executor->feed.listen_ns = executor->feed.source = 0;
    if (executor == NULL || status->leader == 0 || status->leader == group->groups->node->id || has_feeds(peer))
        return;
    const bool is_leader = status->leader == peer->node_id;
    /* A source that has fallen silent must not seem alive, so another node's word counts only without a source. */
    if (executor->feed.source == 0)
        executor->feed.heard_ns = group->groups->now_ns;
    if (is_leader && group->replica == NULL)
        executor->feed.fed_ns = group->groups->now_ns;
}

void cake__feed_advance(cake_group_t *group)
{
    cake__executor_t *executor = cake__group_executor(group);
    const cake__group_replica_t *replica = cake__group_active(group);
    if (executor == NULL || (group->id == 0 && !group->is_shard))
        return;
    if (replica != NULL)
        follow_replica(executor, replica);
    else
        dismiss_listeners(group);
    if (!cake__group_is_due(group, executor->feed.listen_ns))
        return;
    if (group->id == 0) { /* A node may never send a call to a shard, so the feed has to find the shard. */
        executor->feed.listen_ns = cake__group_wake_after(group, LISTEN_MS);
        cake__group_look_up(group);
    } else if (is_current(executor)) {
        executor->feed.has_asked = false;
        executor->feed.listen_ns = cake__group_wake_after(group, SEARCH_MS);
    } else {
        listen_to_peers(executor);
    }
}
