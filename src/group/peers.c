/* peers.c detects failures once for each pair of nodes, so that idle groups need no messages. */
#include "group/placement/placement.h"

#define SILENCE_NS  (1200 * CAKE_NS_PER_MS) /* A peer is down after this much silence. */
#define PATIENCE_MS 10000u                  /* While the nodes are patient, a peer is down after this much silence. */
#define HUGE_COPIES 4u                      /* A huge value has this many times the size of a large copy. */

/* Hashes differ briefly during every election. A constant difference is acted on after three more ticks, and a changing
 * difference after 24 ticks. */
#define SUSPICION_MAX      24u
#define SUSPICION_CONSTANT 8u

cake__group_peer_t *cake__group_peer_add(cake_groups_t *groups, uint16_t node_id)
{
    cake__group_peer_t *peer = cake__group_peer_find(groups, node_id);
    if (peer != NULL || (peer = cake__malloc(groups->alloc, sizeof *peer)) == NULL)
        return peer;
    *peer = (cake__group_peer_t){.groups = groups,
                                 .node_id = node_id,
                                 .changed_ns = groups->now_ns,
                                 .room_bytes = UINT64_MAX,
                                 .kinds.alloc = groups->alloc,
                                 .outbox.alloc = groups->alloc};
    if (cake__map_put_u64(&groups->peers->by_id, node_id, peer) != 0) {
        cake__free(groups->alloc, peer);
        return NULL;
    }
    cake__list_init(&peer->link);
    cake__list_push_back(&groups->peers->all, &peer->link);
    return peer;
}

bool cake__group_kinds_have(cake_slice_t kinds, const char *kind)
{
    for (size_t at = 0, len; at < kinds.len; at += len + 1) {
        const char *name = (const char *)kinds.data + at;
        len = strnlen(name, kinds.len - at);
        if (cake__slice_equal(cake__slice(name, len), cake__slice_str(kind)))
            return true;
    }
    return false;
}

/* ---- Liveness ---------------------------------------------------------------------------------------------------- */

static void inform_groups(cake__group_peer_t *peer)
{
    peer->groups->peers->are_hashes_stale = true;
    CAKE__GROUPS_FOR_EACH(group, peer->groups)
    {
        cake__group_client_reconnect(group, peer->node_id);
        if (group->replica != NULL)
            cake__replica_reconnect(group->replica, peer);
        cake__group_touch(group);
    }
}

/* Returns whether the flags of the local node have changed. */
static bool refresh_self(cake_groups_t *groups)
{
    cake__group_peer_t *self = groups->peers->self;
    const uint8_t before = self->flags;
    const bool is_unfit = groups->is_draining || groups->phase != CAKE__GROUPS_RUNNING || cake__wal_is_stalled(groups);
    self->flags = (uint8_t)((groups->is_draining ? CAKE__GROUP_DRAINING : 0) | (is_unfit ? CAKE__GROUP_UNFIT : 0));
    self->position = groups->wal->position;
    return self->flags != before;
}

static void update_peer(cake__group_peer_t *peer, bool has_changed)
{
    cake_groups_t *groups = peer->groups;
    bool is_up = cake__wal_has_identity(groups->wal) && groups->phase < CAKE__GROUPS_CLOSING;
    if (peer == groups->peers->self)
        has_changed |= refresh_self(groups);
    else
        is_up &= peer->heard_ns != 0 && peer->stream != NULL && (peer->flags & CAKE__GROUP_HEARS_YOU) != 0;
    if (is_up != peer->is_up) {
        peer->is_up = is_up;
        peer->changed_ns = cake__now_ns(groups->env);
        has_changed = true;
    }
    if (has_changed)
        inform_groups(peer);
}

void cake__group_peer_update(cake__group_peer_t *peer)
{
    update_peer(peer, false);
}

void cake__group_peer_hear(cake__group_peer_t *peer)
{
    cake__lateness_on_silence(peer, peer->groups->now_ns - peer->heard_ns);
    peer->heard_ns = peer->groups->now_ns;
}

void cake__groups_expect_copies(cake_groups_t *groups, size_t bytes)
{
    cake__group_peers_t *peers = groups->peers;
    if (bytes >= HUGE_COPIES * peers->limits.copy_bytes)
        peers->patient_ns = peers->copying_ns = cake__deadline_ns(groups->env, PATIENCE_MS);
}

void cake__group_peer_encode_heartbeat(const cake__group_peer_t *peer, cake__buf_t *out)
{
    const cake_groups_t *groups = peer->groups;
    const cake__group_peer_t *self = groups->peers->self;
    cake__group_heartbeat_t heartbeat = {
        .node_id = groups->node->id,
        .process = cake__node_run(groups->node),
        .flags = (uint8_t)(self->flags | (peer->heard_ns != 0 ? CAKE__GROUP_HEARS_YOU : 0) |
                           (groups->peers->copying_ns > groups->now_ns ? CAKE__GROUP_COPYING : 0)),
        .start_row = groups->wal->start_row,
        .own = groups->wal->position,
        .yours = peer->position,
        .led_hash = peer->led.ours,
        .followed_hash = peer->followed.ours,
        .room_bytes = self->room_bytes,
        .disk_path = cake__slice_str(self->room_bytes / 2 <= CAKE__GROUP_ENTRY_MAX ? self->disk_path : "")};
    cake__clocks_stamp(peer, &heartbeat);
    cake__group_heartbeat_encode(&heartbeat, out);
}

/* A run that starts below the position of an earlier run has lost writes, for example to a restored disk image. */
static bool is_rolled_back(const cake__wal_position_t *seen, const cake__wal_position_t *now, uint64_t start_row)
{
    return seen->storage == now->storage && seen->run != now->run && seen->row > start_row;
}

static void abandon_identity(cake_groups_t *groups)
{
    cake__wal_renew_identity(groups, "is older than the state that another node has seen");
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    {
        cake__group_stream_drop_outbox(peer);
        cake__group_peer_update(peer);
    }
    cake__groups_schedule_turn(groups);
}

cake__group_peer_t *cake__group_on_heartbeat(cake_groups_t *groups, uint64_t inbound, cake_slice_t body)
{
    cake__group_heartbeat_t heartbeat;
    if (!cake__group_heartbeat_decode(body, &heartbeat) || heartbeat.node_id == groups->node->id ||
        !cake__node_is_run(groups->node, heartbeat.node_id, heartbeat.process))
        return NULL;
    if (is_rolled_back(&heartbeat.yours, &groups->wal->position, groups->wal->start_row))
        abandon_identity(groups);
    cake__group_peer_t *peer = cake__group_peer_add(groups, heartbeat.node_id);
    if (peer == NULL || (inbound < peer->inbound && peer->heard_ns != 0) ||
        is_rolled_back(&peer->position, &heartbeat.own, heartbeat.start_row))
        return NULL;
    if (heartbeat.flags & CAKE__GROUP_COPYING)
        groups->peers->patient_ns = cake__groups_after_ms(groups, PATIENCE_MS);
    heartbeat.flags &= (uint8_t)~CAKE__GROUP_COPYING;
    const bool has_changed = peer->inbound != inbound || peer->heard_ns == 0 || peer->flags != heartbeat.flags ||
                             peer->position.storage != heartbeat.own.storage;
    if (peer->position.storage == heartbeat.own.storage)
        heartbeat.own.row = cake__max_u64(heartbeat.own.row, peer->position.row);
    peer->inbound = inbound;
    cake__group_peer_hear(peer);
    peer->flags = heartbeat.flags;
    peer->position = heartbeat.own;
    peer->led.theirs = heartbeat.followed_hash;
    peer->followed.theirs = heartbeat.led_hash;
    cake__clocks_on_heartbeat(peer, &heartbeat);
    cake__room_note(peer, heartbeat.room_bytes, heartbeat.disk_path);
    if (has_changed)
        cake__group_stream_beat(peer);
    update_peer(peer, has_changed);
    return peer;
}

/* ---- Agreement on leaders -------------------------------------------------------------------------------------------
 * A heartbeat proves that a node is alive, but not that it still leads a group. Suppose that node 1 steps down in an
 * idle group, and that its notice to node 2 is lost. The hashes of the two nodes then differ, so node 2 asks. */

static void add_to_hashes(const cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    const uint64_t seed = cake__mix64(replica->group->id + raft->hard.term);
    const cake__raft_set_t led = cake__replica_leads(replica) ? cake__replica_reachable(replica) : 0;
    cake__group_peer_t *leader = cake__replica_peer(replica, raft->leader);
    if (leader != NULL)
        leader->followed.ours += cake__mix64(seed + raft->self);
    for (unsigned i = 0; i < raft->config.count; i++) {
        const cake__raft_id_t member = raft->config.members[i].id;
        if (led & cake__raft_bit(i))
            cake__replica_peer(replica, member)->led.ours += cake__mix64(seed + member);
    }
}

static void refresh_hashes(cake_groups_t *groups)
{
    groups->peers->are_hashes_stale = false;
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    {
        peer->led.ours = peer->followed.ours = 0;
    }
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        if (cake__group_active(group) != NULL)
            add_to_hashes(group->replica);
    }
}

static bool is_mismatch_confirmed(cake__group_comparison_t *comparison)
{
    const uint64_t difference = comparison->ours - comparison->theirs;
    comparison->suspicion += difference == comparison->difference ? SUSPICION_CONSTANT : 1;
    comparison->difference = difference;
    if (difference != 0 && comparison->suspicion < SUSPICION_MAX)
        return false;
    comparison->suspicion = 0;
    return difference != 0;
}

static void compare_hashes(cake__group_peer_t *peer)
{
    const bool doubts_followers = is_mismatch_confirmed(&peer->led);
    const bool doubts_leaders = is_mismatch_confirmed(&peer->followed);
    if (!doubts_followers && !doubts_leaders)
        return;
    CAKE__GROUPS_FOR_EACH(group, peer->groups)
    {
        cake__group_replica_t *replica = cake__group_active(group);
        if (replica != NULL && doubts_followers && cake__replica_leads(replica))
            cake__replica_reconnect(replica, peer);
        else if (replica != NULL && doubts_leaders && cake__raft_node_of(replica->raft.leader) == peer->node_id)
            cake__group_locate(group, peer);
    }
}

/* ---- Discovery and the tick -------------------------------------------------------------------------------------- */

/* Returns false if there is no memory. */
static bool read_announcement(cake_groups_t *groups, const cake_member_t *member)
{
    char kinds[CAKE__GROUP_KINDS_MAX * (CAKE_GROUP_NAME_MAX + 1) + 1];
    size_t len = sizeof kinds;
    if (member->node_id == groups->node->id || !cake__member_is_live(member) ||
        cake_node_published(groups->node, member->node_id, CAKE__GROUPS, kinds, &len) != 0)
        return true;
    cake__group_peer_t *peer = cake__group_peer_add(groups, member->node_id);
    if (peer == NULL)
        return false;
    peer->is_announced = true;
    if (!cake__slice_equal(cake__buf_slice(&peer->kinds), cake__slice(kinds, len))) {
        cake__buf_clear(&peer->kinds);
        cake__put_bytes(&peer->kinds, kinds, len);
        inform_groups(peer);
    }
    return peer->kinds.err == 0;
}

static void read_gossip(cake_groups_t *groups)
{
    groups->peers->is_gossip_stale = false;
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    {
        peer->is_announced = false;
    }
    for (size_t i = 0; i < groups->node->told_count; i++) {
        if (!read_announcement(groups, &groups->node->told[i].member))
            groups->peers->is_gossip_stale = true;
    }
}

static void on_tick(void *arg)
{
    cake_groups_t *groups = arg;
    groups->now_ns = cake__now_ns(groups->env);
    cake__timer_arm_ms(groups->env, &groups->peers->tick, CAKE__HEARTBEAT_MS);
    cake__lateness_tick(groups);
    cake__clocks_refresh(groups);
    cake__cluster_time_correct(groups);
    cake__room_advance(groups, 0);
    if (groups->peers->is_gossip_stale)
        read_gossip(groups);
    if (groups->peers->are_hashes_stale)
        refresh_hashes(groups);
    cake__downgrade_tick(groups);
    cake__placement_tick(groups);
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    {
        if (peer->heard_ns + (cake__groups_are_patient(groups) ? PATIENCE_MS * CAKE_NS_PER_MS : SILENCE_NS) <=
            groups->now_ns)
            peer->heard_ns = 0;
        cake__group_peer_update(peer);
        cake__group_stream_beat(peer);
        if (peer->is_up && peer != groups->peers->self)
            compare_hashes(peer);
    }
    cake__wal_retry(groups);
    cake__group_erase_garbage(groups);
    cake__buf_free(&groups->scratch);
    cake__groups_schedule_turn(groups);
}

static void on_membership(void *groups, cake_membership_kind_t kind, const cake_member_t *member)
{
    ((cake_groups_t *)groups)->peers->is_gossip_stale = true;
}

int cake__group_peers_start(cake_groups_t *groups)
{
    cake__group_peers_t *peers = groups->peers;
    peers->limits = cake__group_limits(1);
    peers->tick = CAKE_TIMER_INIT(on_tick, groups);
    cake__lateness_start(groups);
    cake__timer_arm_ms(groups->env, &peers->tick, 0);
    int err = cake_node_watch(groups->node, on_membership, groups, &peers->watch);
    if (err == 0)
        err = cake_node_publish(groups->node, CAKE__GROUPS, peers->self->kinds.data, peers->self->kinds.len);
    return err != 0 ? err : cake__group_streams_start(groups);
}

void cake__group_peers_stop(cake_groups_t *groups)
{
    groups->env->ops->timer_cancel(groups->env, &groups->peers->tick);
    cake__lateness_stop(groups);
    cake_watch_stop(groups->peers->watch);
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    {
        peer->is_up = false;
    }
    cake__group_streams_stop(groups);
}

void cake__group_peers_free(cake_groups_t *groups)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &groups->peers->all)
    {
        cake__group_peer_t *peer = CAKE_CONTAINER_OF(link, cake__group_peer_t, link);
        cake__buf_free(&peer->kinds);
        cake__buf_free(&peer->outbox);
        cake__free(groups->alloc, peer);
    }
    cake__map_free(&groups->peers->by_id);
}
