/* locate.c exchanges the status of replicas. A node sends its status when it is asked, and when it receives a record
 * that it cannot handle. From a status, the receiver learns who leads, which member needs an invitation, and whether
 * its own replica has been removed. */
#include "group/inventory/inventory.h"
#include "group/replica.h"

static void send_locate(const cake_group_t *group, cake__group_peer_t *peer)
{
    cake__buf_t *body = cake__group_record_begin(peer, CAKE__GROUP_LOCATE, group->id);
    if (body == NULL)
        return;
    cake__put_varint(body, group->replica == NULL ? 0 : group->member);
    cake__group_record_end(peer);
}

void cake__group_locate(cake_group_t *group, cake__group_peer_t *peer)
{
    CAKE__GROUP_PEERS_FOR_EACH(other, group->groups)
    {
        if (peer == NULL || peer == other)
            send_locate(group, other);
    }
}

static cake__group_standing_t standing_of(const cake__group_replica_t *replica)
{
    if (cake__replica_leads(replica))
        return replica->raft.leading->transferee == 0 ? CAKE__GROUP_IS_LEADER : CAKE__GROUP_IS_TRANSFERRING;
    return cake__replica_can_take_over(replica) ? CAKE__GROUP_IS_FOLLOWER : CAKE__GROUP_IS_UNFIT;
}

void cake__group_send_status(cake__group_peer_t *peer, uint64_t group_id, cake__raft_id_t asker)
{
    cake__buf_t *body = cake__group_record_begin(peer, CAKE__GROUP_STATUS, group_id);
    if (body == NULL)
        return;
    const cake_group_t *group = cake__map_get_u64(&peer->groups->by_id, group_id);
    cake__group_replica_t *replica = cake__group_active(group);
    cake__group_status_t status = {.standing = CAKE__GROUP_IS_GONE, .member = group == NULL ? 0 : group->member};
    if (replica != NULL) {
        const cake__raft_t *raft = &replica->raft;
        status.standing = standing_of(replica);
        status.term = raft->hard.term;
        status.leader = status.standing == CAKE__GROUP_IS_TRANSFERRING ? 0 : cake__raft_node_of(raft->leader);
        if (raft->config_index <= raft->commit && cake__raft_config_find(&raft->config, asker) < 0) {
            status.stranger = asker;
            status.is_removed = cake__raft_config_has_removed(&raft->config, asker);
        }
        if (status.standing == CAKE__GROUP_IS_UNFIT || peer->node_id == cake__raft_node_of(raft->leader))
            replica->has_reported_unfit = status.standing == CAKE__GROUP_IS_UNFIT;
    }
    cake__group_status_encode(&status, body);
    cake__group_record_end(peer);
}

void cake__group_announce(cake_group_t *group)
{
    CAKE__GROUP_PEERS_FOR_EACH(peer, group->groups)
    {
        cake__group_send_status(peer, group->id, 0);
    }
}

void cake__group_on_locate(cake__group_peer_t *peer, uint64_t group_id, cake_slice_t body)
{
    cake__reader_t reader = cake__reader(body.data, body.len);
    cake__group_send_status(peer, group_id, cake__get_varint(&reader));
}

static void send_invitation(const cake_group_t *group, cake__group_peer_t *peer, const cake__raft_member_t *member)
{
    cake__buf_t *body = cake__group_record_begin(peer, CAKE__GROUP_INVITE, group->id);
    if (body == NULL)
        return;
    cake__put_varint(body, member->id);
    cake__put_u64(body, member->storage);
    cake__put_bytes(body, group->descriptor, group->descriptor_len);
    cake__group_record_end(peer);
}

/* The register of a new group has just been written. A later member may replace one of version 0.3.0, which has never
 * compared the group with its register. After a failure, the next status causes another invitation. */
static void accept_invitation(cake_group_t *group, cake__raft_member_t member)
{
    if (cake__replica_create(group, member) == 0 && cake__raft_config_find(&group->replica->raft.config, member.id) < 0)
        cake__inventory_check(group);
}

/* The check of the storage ID keeps an empty disk from voting as a member that existed before. A node also has no
 * record of its membership in a deleted group, so a node that has ever discarded one asks the registers first. */
void cake__group_on_invite(cake_groups_t *groups, cake_slice_t body)
{
    cake__reader_t reader = cake__reader(body.data, body.len);
    cake__raft_member_t member = {.id = cake__get_varint(&reader)};
    cake_group_t *group;
    member.storage = cake__get_u64(&reader);
    if (member.storage != groups->wal->position.storage || cake__raft_node_of(member.id) != groups->node->id)
        return;
    const int err = cake__group_learn(groups, cake__group_get_rest(&reader), &group);
    if (err == CAKE_ECONFLICT || (err == 0 && groups->wal->has_deletions && group->confirmed_ns == 0))
        cake__group_look_up(group);
    else if (err == 0 && member.id > group->member)
        accept_invitation(group, member);
}

/* Any node invites the first members, because the creator of the group may have failed before it could.
 *
 * A node that has discarded a deleted group looks like a member that has not started yet, but it never accepts the
 * invitation. A leader that has missed the deletion counts that node toward its quorum, and would never step down. A
 * leader therefore checks the register whenever it invites a member. */
static void check_members(cake_group_t *group, cake__group_peer_t *peer, const cake__group_status_t *status)
{
    cake__group_replica_t *replica = cake__group_active(group);
    const cake__raft_config_t config = replica != NULL ? replica->raft.config : cake__group_describe(group).config;
    for (unsigned i = 0; i < config.count; i++) {
        const cake__raft_member_t *member = &config.members[i];
        if (cake__raft_node_of(member->id) != peer->node_id || member->storage != peer->position.storage)
            continue;
        if (member->id <= status->member || !cake__inventory_permits_start(group))
            continue;
        send_invitation(group, peer, member);
        if (replica != NULL && cake__replica_leads(replica))
            cake__group_recheck(group);
    }
}

/* A leader replaces the members that are gone, and a rescue does not count them toward a majority. A member that has
 * not started yet is gone only for a replica that cannot invite it. */
static void note_members(cake__group_replica_t *replica, uint16_t node_id, const cake__group_status_t *status)
{
    for (unsigned i = 0; i < replica->raft.config.count; i++) {
        const cake__raft_id_t member = replica->raft.config.members[i].id;
        const cake__group_status_t gone = {.standing = CAKE__GROUP_IS_GONE, .member = member};
        if (cake__raft_node_of(member) == node_id && (member <= status->member || !cake__replica_is_active(replica)))
            cake__replica_note_standing(replica, member == status->member ? status : &gone);
    }
}

/* A learner that the current leader does not know was added by an entry that has been overwritten. */
static bool is_obsolete(const cake__group_replica_t *replica, const cake__group_status_t *status)
{
    const cake__raft_t *raft = &replica->raft;
    const bool is_abandoned = status->standing == CAKE__GROUP_IS_LEADER && status->term > raft->hard.term &&
                              !cake__raft_config_is_voter(&raft->config, raft->self);
    return status->stranger == raft->self && (status->is_removed || is_abandoned);
}

/* A follower's word counts only where the leader cannot speak for itself, because the follower may be out of date. */
static void note_leader(cake_group_t *group, uint16_t sender, const cake__group_status_t *status)
{
    cake__group_client_t *client = &group->client;
    const cake__group_peer_t *leader = cake__group_peer_find(group->groups, status->leader);
    const bool is_usable = status->leader == sender || (status->leader != 0 && !cake__group_peer_is_prompt(leader));
    if (is_usable && (client->leader == 0 || status->term >= client->leader_term)) {
        client->leader = status->leader;
        client->relay = sender;
        client->leader_term = status->term;
    } else if (client->relay == sender) {
        client->leader = client->relay = 0;
    }
}

void cake__group_on_status(cake_group_t *group, cake__group_peer_t *peer, cake_slice_t body)
{
    cake__group_replica_t *replica = group->replica;
    cake__group_status_t status;
    if (!cake__group_status_decode(body, &status))
        return;
    note_leader(group, peer->node_id, &status);
    cake__feed_on_status(group, peer, &status);
    check_members(group, peer, &status);
    cake__group_touch(group);
    if (replica == NULL)
        return;
    replica->newest_member = cake__max_u64(replica->newest_member, status.member);
    if (replica->raft.leader == 0 || cake__replica_leads(replica))
        note_members(replica, peer->node_id, &status);
    if (is_obsolete(replica, &status))
        cake__replica_retire(replica);
    else if (!cake__replica_leads(replica) && cake__raft_node_of(replica->raft.leader) == peer->node_id &&
             (status.standing < CAKE__GROUP_IS_TRANSFERRING || status.term != replica->raft.hard.term))
        (void)cake__replica_step(replica, (cake__raft_event_t){.kind = CAKE__RAFT_LEADER_LOST});
}
