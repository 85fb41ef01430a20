/* placement.c decides which nodes hold a group and which node leads it.
 *
 * Every node has a pseudorandom score for every group (rendezvous hashing). A group prefers the nodes with the highest
 * scores, so replicas and leaders spread evenly without any coordination between groups. Distinct failure domains
 * (node/domain.h) matter more than scores. The database prefers the
 * voters of the registers instead (placement.h), and a shard prefers the nodes of cake__executor_prefer. */
#include "group/placement/placement.h"
#include "group/placement/ring.h"

#include <limits.h>

#define TRANSFER_MS     1000u  /* A transfer is canceled after this time. */
#define BACKOFF_MS      5000u  /* The next transfer starts this long after a canceled one. */
#define LEARNER_MS      10000u /* A learner that is down for this long is removed. */
#define ADOPTION_MS     500u
#define NON_VOTER_COST  (CAKE__SAME_MACHINE * CAKE__RAFT_MEMBERS_MAX + 2) /* This exceeds any other cost. */
#define CAUGHT_UP_BYTES (8u << 20)
#define PLAN_MS         500u
#define REPLAN_MS       2000u /* The plan normally reflects a drain within this time. */
#define PLANNED_MIN     (UINT64_MAX - CAKE_GROUP_REPLICAS_MAX) /* A preferred node has at least this priority. */

static uint64_t score_of(uint64_t group_id, uint16_t node_id)
{
    return cake__mix64(group_id + node_id);
}

static void review_after(cake__group_replica_t *replica, uint64_t since_ns, uint64_t delay_ms)
{
    replica->review_ns = cake__min_u64(replica->review_ns, since_ns + delay_ms * CAKE_NS_PER_MS);
}

static void review_soon(cake__group_replica_t *replica)
{
    review_after(replica, replica->group->groups->now_ns, CAKE__GROUP_RETRY_MS);
}

/* Returns whether the peer has been prompt, or down, for the whole delay. If not, a review is scheduled. */
static bool has_stayed(cake__group_replica_t *replica, const cake__group_peer_t *peer, uint64_t delay_ms)
{
    const cake_groups_t *groups = replica->group->groups;
    const uint64_t since_ns =
        peer == NULL ? groups->start_ns : cake__max_u64(peer->changed_ns, peer->lateness.ended_ns);
    if (since_ns + delay_ms * CAKE_NS_PER_MS <= groups->now_ns)
        return true;
    review_after(replica, since_ns, delay_ms);
    return false;
}

/* ---- The health of members --------------------------------------------------------------------------------------- */

static bool has_reported(const cake__group_replica_t *replica, cake__raft_id_t member, cake__group_standing_t standing)
{
    return replica->reports.count > 0 && (uintptr_t)cake__map_get_u64(&replica->reports, member) == standing + 1u;
}

void cake__replica_note_standing(cake__group_replica_t *replica, const cake__group_status_t *status)
{
    if (status->standing > CAKE__GROUP_IS_UNFIT)
        (void)cake__map_remove_u64(&replica->reports, status->member);
    else
        (void)cake__map_put_u64(&replica->reports, status->member, (void *)(uintptr_t)(status->standing + 1u));
    replica->review_ns = 0;
    replica->group->groups->peers->are_hashes_stale = true;
}

cake__raft_set_t cake__replica_reachable(const cake__group_replica_t *replica)
{
    cake__raft_set_t reachable = 0;
    for (unsigned i = 0; i < replica->raft.config.count; i++) {
        const cake__raft_member_t *member = &replica->raft.config.members[i];
        const cake__group_peer_t *peer = cake__replica_peer(replica, member->id);
        if (peer != NULL && peer->is_up && peer->position.storage == member->storage &&
            !has_reported(replica, member->id, CAKE__GROUP_IS_GONE) &&
            !cake__downgrade_excludes(replica->group, peer, true))
            reachable |= cake__raft_bit(i);
    }
    return reachable;
}

cake__raft_set_t cake__replica_eligible(const cake__group_replica_t *replica)
{
    const cake__raft_set_t voters = cake__replica_reachable(replica) & replica->raft.config.new_voters;
    cake__raft_set_t eligible = 0;
    for (unsigned i = 0; i < replica->raft.config.count; i++) {
        const cake__raft_id_t member = replica->raft.config.members[i].id;
        const cake__group_peer_t *peer = cake__replica_peer(replica, member);
        if (!(voters & cake__raft_bit(i)) || (peer->flags & CAKE__GROUP_UNFIT) || peer->lateness.is_late)
            continue;
        if (member == replica->raft.self ? cake__replica_is_fit(replica)
                                         : !has_reported(replica, member, CAKE__GROUP_IS_UNFIT))
            eligible |= cake__raft_bit(i);
    }
    return eligible;
}

/* If the member has not caught up, a review is scheduled. */
static bool has_caught_up(cake__group_replica_t *replica, unsigned position)
{
    const cake__raft_t *raft = &replica->raft;
    const cake__raft_progress_t *progress = &raft->leading->progress[position];
    if (progress->flow == CAKE__RAFT_PIPELINING &&
        progress->match >= cake__max_u64(raft->config_index, raft->log.base) &&
        cake__raft_log_bytes(&raft->log, progress->match, raft->commit) <= CAUGHT_UP_BYTES)
        return true;
    review_soon(replica);
    return false;
}

/* ---- Choosing members -------------------------------------------------------------------------------------------- */

cake__domain_t cake__groups_domain_of(const cake_groups_t *groups, uint16_t node_id)
{
    const cake__group_peer_t *peer = cake__group_peer_find(groups, node_id);
    cake__domain_t domain = cake__node_domain(groups->node, node_id);
    if (domain.machine == 0 && peer != NULL)
        domain.machine = cake__machine_read_tag(cake__buf_slice(&peer->kinds));
    return domain;
}

static unsigned overlap_of(const cake_groups_t *groups, uint16_t a, uint16_t b)
{
    return cake__domain_overlap(cake__groups_domain_of(groups, a), cake__groups_domain_of(groups, b));
}

/* Returns the cost of adding the node, or UINT_MAX if it is one of the staying members. As with the acceptors of
 * registers, a node that has lost its replica is cheapest, and then a node that is far from the members. */
static unsigned cost_of(const cake__group_peer_t *peer, const cake__raft_config_t *config, cake__raft_set_t leaving)
{
    unsigned cost = 1;
    bool has_lost_replica = false;
    for (unsigned i = 0; i < config->count; i++) {
        const uint16_t node_id = cake__raft_node_of(config->members[i].id);
        if (leaving & cake__raft_bit(i))
            has_lost_replica |= node_id == peer->node_id;
        else if (node_id == peer->node_id)
            return UINT_MAX;
        else
            cost += overlap_of(peer->groups, node_id, peer->node_id);
    }
    return has_lost_replica ? 0 : cost;
}

bool cake__group_peer_can_host(const cake__group_peer_t *peer, const cake_group_t *group)
{
    return cake__group_peer_is_prompt(peer) && !(peer->flags & CAKE__GROUP_UNFIT) &&
           cake__group_peer_has_kind(peer, group->kind) &&
           !cake__is_departing(group->groups->options.registers, peer->node_id) &&
           !cake__downgrade_excludes(group, peer, false);
}

/* Returns the node's position among the preferred nodes of a shard, or -1. */
static int find_preferred(const cake_group_t *group, uint16_t node_id)
{
    for (unsigned i = 0; i < cake__group_preferred_count(group); i++) {
        if (group->executor->preferred[i] == node_id)
            return (int)i;
    }
    return -1;
}

/* The plan arrives with the effects of the database. A leader that misses them could undo the moves of its predecessor,
 * so it only replaces failed members. */
static bool follows_plan(cake__group_replica_t *replica)
{
    const cake_groups_t *groups = replica->group->groups;
    const cake_group_t *database = cake__groups_database(groups);
    if (cake__group_preferred_count(replica->group) == 0)
        return false;
    if (database == NULL || cake__feed_state(database).is_fed)
        return true;
    review_after(replica, groups->now_ns, PLAN_MS);
    return false;
}

static bool is_out_of_place(const cake_group_t *group, uint16_t node_id)
{
    if (cake__group_preferred_count(group) != 0)
        return find_preferred(group, node_id) < 0;
    return cake__group_is_database(group) && !cake__is_voter(group->groups->options.registers, node_id);
}

/* Adds the best node as a learner. Returns false if no node is suitable. */
static bool add_best_node(const cake_group_t *group, uint64_t group_id, cake__raft_config_t *config,
                          cake__raft_set_t leaving)
{
    const cake__group_peer_t *best = NULL;
    unsigned least = UINT_MAX;
    CAKE__GROUP_PEERS_FOR_EACH(peer, group->groups)
    {
        unsigned cost = cake__group_peer_can_host(peer, group) ? cost_of(peer, config, leaving) : UINT_MAX;
        if (cost != UINT_MAX && is_out_of_place(group, peer->node_id))
            cost += NON_VOTER_COST;
        if (cost < least ||
            (cost == least && best != NULL && score_of(group_id, peer->node_id) > score_of(group_id, best->node_id))) {
            best = peer;
            least = cost;
        }
    }
    if (best == NULL || config->count == CAKE__RAFT_MEMBERS_MAX)
        return false;
    (void)cake__raft_config_add(config, best->node_id, best->position.storage);
    return true;
}

bool cake__group_place(const cake_group_t *group, uint64_t group_id, cake__raft_config_t *config)
{
    *config = (cake__raft_config_t){.count = 0};
    while (config->count < group->replicas && add_best_node(group, group_id, config, 0))
        config->new_voters |= cake__raft_bit(config->count - 1u);
    config->old_voters = config->new_voters;
    return config->count >= group->min_replicas;
}

bool cake__replica_lacks_voters(const cake__group_replica_t *replica)
{
    cake__raft_config_t config = replica->raft.config;
    return (unsigned)__builtin_popcount(config.new_voters) < cake__replica_wanted_voters(replica) &&
           add_best_node(replica->group, replica->group->id, &config, (cake__raft_set_t)~config.new_voters);
}

/* A restore gives all groups to one node, which may be unable to run some of them. */
static bool lacks_machine(cake__group_replica_t *replica, const cake__group_peer_t *peer)
{
    return !cake__group_peer_has_kind(peer, replica->group->kind) && has_stayed(replica, peer, CAKE__STEADY_MS);
}

/* Returns the members that have lost their data, lack the state machine, are draining or removed, or have been down for
 * too long. */
static cake__raft_set_t find_leaving(cake__group_replica_t *replica, cake__raft_set_t reachable)
{
    const cake__raft_config_t *config = &replica->raft.config;
    cake__raft_set_t leaving = 0;
    for (unsigned i = 0; i < config->count; i++) {
        const cake__raft_set_t bit = cake__raft_bit(i);
        const cake__group_peer_t *peer = cake__replica_peer(replica, config->members[i].id);
        const uint64_t patience_ms =
            config->new_voters & bit ? replica->group->groups->options.replace_after_ms : LEARNER_MS;
        if (cake__is_departing(replica->group->groups->options.registers, cake__raft_node_of(config->members[i].id)) ||
            (peer != NULL && peer->is_up
                 ? !(reachable & bit) || (peer->flags & CAKE__GROUP_DRAINING) || lacks_machine(replica, peer)
                 : has_stayed(replica, peer, patience_ms)))
            leaving |= bit;
    }
    return leaving;
}

/* Returns the voter that the learner replaces: its predecessor on the same node, or else an unreachable voter, or else
 * a draining one. The result is empty if no voter is leaving. */
static cake__raft_set_t choose_replaced(const cake__raft_config_t *config, unsigned learner, cake__raft_set_t leaving,
                                        cake__raft_set_t reachable)
{
    for (unsigned i = 0; i < learner; i++) {
        if (cake__raft_node_of(config->members[i].id) == cake__raft_node_of(config->members[learner].id))
            return cake__raft_bit(i);
    }
    const unsigned choices = leaving & ~reachable ? leaving & ~reachable : leaving;
    return choices == 0 ? 0 : cake__raft_bit((unsigned)__builtin_ctz(choices));
}

/* Returns the voters that are out of place, if a node that the group prefers could replace them. */
static cake__raft_set_t find_misplaced(cake__group_replica_t *replica)
{
    const cake_group_t *group = replica->group;
    const cake__raft_config_t *config = &replica->raft.config;
    cake__raft_config_t next = *config;
    cake__raft_set_t misplaced = 0;
    if (!cake__group_follows_voters(group) && !follows_plan(replica))
        return 0;
    cake__raft_config_remove(&next, (cake__raft_set_t)~config->new_voters);
    if (!add_best_node(group, group->id, &next, 0) ||
        is_out_of_place(group, cake__raft_node_of(next.members[next.count - 1].id)))
        return 0;
    if (group->is_shard &&
        !has_stayed(replica, cake__replica_peer(replica, next.members[next.count - 1].id), CAKE__STEADY_MS))
        return 0;
    for (unsigned i = 0; i < config->count; i++) {
        if (is_out_of_place(group, cake__raft_node_of(config->members[i].id)))
            misplaced |= cake__raft_bit(i);
    }
    return misplaced & config->new_voters;
}

/* Returns the voter that shares a failure domain, if the learner or the best further node would share less. The
 * planner spreads the shards, and the database moves only among the voters of the registers. During a
 * pause, only a move that already has its learner continues. */
static cake__raft_set_t find_crowded(cake__group_replica_t *replica)
{
    const cake_group_t *group = replica->group;
    cake__raft_config_t next = replica->raft.config;
    cake__domain_t domains[CAKE__RAFT_MEMBERS_MAX];
    const unsigned voters = (unsigned)__builtin_popcount(next.new_voters);
    if (group->is_shard || (cake__group_is_database(group) && !cake__group_follows_voters(group)) ||
        (next.new_voters & ~cake__replica_reachable(replica)) != 0 ||
        (next.count == voters &&
         (cake__groups_are_paused(group->groups) || !add_best_node(group, group->id, &next, 0))))
        return 0;
    for (unsigned i = 0; i < next.count; i++)
        domains[i] = cake__groups_domain_of(group->groups, cake__raft_node_of(next.members[i].id));
    const unsigned last = next.count - 1u;
    const int replaced = last == voters ? cake__domain_find_replaced(domains, voters, domains[last]) : -1;
    const cake__group_peer_t *spare = cake__replica_peer(replica, next.members[last].id);
    if (replaced < 0 || spare == NULL || is_out_of_place(group, spare->node_id))
        return 0;
    if (next.count > replica->raft.config.count && spare->room_bytes <= replica->file.bytes) {
        review_after(replica, group->groups->now_ns, CAKE__STEADY_MS);
        return 0;
    }
    return has_stayed(replica, spare, CAKE__STEADY_MS) ? cake__raft_bit((unsigned)replaced) : 0;
}

/* Returns the working voters that a better node could replace. */
static cake__raft_set_t find_improvable(cake__group_replica_t *replica)
{
    const cake__raft_set_t misplaced = find_misplaced(replica);
    return misplaced != 0 ? misplaced : find_crowded(replica);
}

/* The database waits for the coordinator's choice, because a choice of its own could cost a second snapshot. A program
 * that has given the two different timers gets no such wait. */
static bool awaits_coordinator(cake__group_replica_t *replica)
{
    const cake_groups_t *groups = replica->group->groups;
    cake_registers_t *registers = groups->options.registers;
    if (!cake__group_follows_voters(replica->group) || !cake__has_majority(registers) ||
        cake__replace_after_ms(registers) != groups->options.replace_after_ms || !cake__voters_are_unsettled(registers))
        return false;
    review_soon(replica);
    return true;
}

/* A shard waits briefly for a plan without its draining voters. A successor of its own choice would receive a copy of
 * the shard, and then be replaced again. */
static bool awaits_plan(cake__group_replica_t *replica, cake__raft_set_t leaving)
{
    const cake__raft_config_t *config = &replica->raft.config;
    bool is_outdated = leaving != 0 && (leaving & ~cake__replica_reachable(replica)) == 0;
    for (unsigned i = 0; is_outdated && i < config->count; i++)
        is_outdated = (leaving & cake__raft_bit(i)) == 0 ||
                      find_preferred(replica->group, cake__raft_node_of(config->members[i].id)) >= 0;
    if (!is_outdated || replica->replan_ns == 0)
        replica->replan_ns = is_outdated ? cake__groups_after_ms(replica->group->groups, REPLAN_MS) : 0;
    if (replica->replan_ns <= replica->group->groups->now_ns)
        return false;
    review_after(replica, replica->replan_ns, 0);
    return true;
}

/* Removes the least useful of the candidates, unless the remaining voters would have no reachable majority. */
static bool remove_voter(const cake__group_replica_t *replica, cake__raft_config_t *next, cake__raft_set_t candidates,
                         cake__raft_set_t leaving)
{
    const cake__raft_set_t reachable = cake__replica_reachable(replica);
    cake__raft_set_t removed = 0;
    unsigned highest = 0;
    for (unsigned i = 0; i < next->count; i++) {
        const cake__raft_set_t bit = cake__raft_bit(i);
        const uint16_t node_id = cake__raft_node_of(next->members[i].id);
        unsigned cost = (unsigned)!(reachable & bit) << 18 | (unsigned)((leaving & bit) != 0) << 17 |
                        (unsigned)is_out_of_place(replica->group, node_id) << 16 |
                        (next->members[i].id != replica->raft.self);
        for (unsigned k = 0; k < next->count; k++)
            cost +=
                k == i ? 0 : 2u * overlap_of(replica->group->groups, node_id, cake__raft_node_of(next->members[k].id));
        if ((candidates & bit) && cost >= highest) {
            highest = cost;
            removed = bit;
        }
    }
    next->new_voters &= (cake__raft_set_t)~removed;
    return removed != 0 && cake__raft_config_is_quorum(next, reachable);
}

/* Starts the next change of a group whose members are all voters. Returns whether there is one. */
static bool plan_change(cake__group_replica_t *replica, cake__raft_config_t *next, cake__raft_set_t leaving)
{
    const cake_group_t *group = replica->group;
    const unsigned chosen = cake__replica_chosen_voters(replica);
    if (chosen != 0 && next->count > chosen)
        return !awaits_coordinator(replica) && remove_voter(replica, next, next->new_voters, leaving);
    if (awaits_plan(replica, leaving))
        return false;
    const bool needs_node =
        next->count < cake__replica_wanted_voters(replica) || leaving != 0 || find_improvable(replica) != 0;
    if (needs_node && add_best_node(group, group->id, next, leaving))
        return !is_out_of_place(group, cake__raft_node_of(next->members[next->count - 1].id)) ||
               !awaits_coordinator(replica);
    cake__raft_set_t confirmed = 0;
    for (unsigned i = 0; i < next->count; i++) {
        if (cake__may_shrink(group->groups->options.registers, cake__raft_node_of(next->members[i].id)))
            confirmed |= cake__raft_bit(i);
    }
    return confirmed != 0 && remove_voter(replica, next, confirmed, leaving);
}

/* Computes the next configuration, and returns whether it differs. A group has at most one learner, its last member. */
static bool plan_members(cake__group_replica_t *replica, cake__raft_config_t *next)
{
    const cake__raft_set_t reachable = cake__replica_reachable(replica);
    cake__raft_set_t leaving = find_leaving(replica, reachable);
    CAKE_ASSERT(next->count > 0);
    const unsigned learner = next->count - 1u;
    const cake__raft_set_t last = cake__raft_bit(learner);
    const bool is_short = (unsigned)__builtin_popcount(next->new_voters) < cake__replica_wanted_voters(replica);
    if (!cake__raft_config_is_quorum(next, reachable))
        return false;
    if (next->new_voters & last)
        return plan_change(replica, next, leaving);
    if (leaving == 0 && !is_short)
        leaving = find_improvable(replica);
    /* With an even number of voters, one more voter tolerates at least as many failures as a replacement would. */
    const bool should_grow = is_short && __builtin_popcount(next->new_voters) % 2 == 0;
    const cake__raft_set_t replaced = choose_replaced(next, learner, should_grow ? 0 : leaving, reachable);
    if ((leaving & last) || (replaced == 0 && !is_short)) {
        cake__raft_config_remove(next, last);
        return true;
    }
    next->new_voters = (cake__raft_set_t)((next->new_voters | last) & ~replaced);
    return (reachable & last) && has_caught_up(replica, learner);
}

static void review_members(cake__group_replica_t *replica)
{
    cake__raft_config_t next = replica->raft.config;
    if (!cake__raft_may_reconfigure(&replica->raft) ||
        (plan_members(replica, &next) &&
         cake__replica_step(replica, (cake__raft_event_t){CAKE__RAFT_RECONFIGURE, .config = &next}) != 0))
        review_soon(replica);
}

/* ---- Choosing the leader ----------------------------------------------------------------------------------------- */

static uint64_t priority_of(const cake__group_replica_t *replica, cake__raft_id_t member)
{
    const uint16_t node_id = cake__raft_node_of(member);
    const int position = find_preferred(replica->group, node_id);
    if (node_id == replica->raft.config.preferred_node)
        return UINT64_MAX;
    return position >= 0 ? UINT64_MAX - 1 - (unsigned)position : score_of(replica->group->id, node_id);
}

unsigned cake__replica_rank(const cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    const cake__raft_set_t eligible = cake__replica_eligible(replica);
    unsigned rank = 0;
    for (unsigned i = 0; i < raft->config.count; i++)
        rank += (eligible & cake__raft_bit(i)) &&
                priority_of(replica, raft->config.members[i].id) > priority_of(replica, raft->self);
    return rank;
}

/* Returns the member that should take over now, or 0. */
static cake__raft_id_t choose_successor(cake__group_replica_t *replica, cake__raft_set_t eligible)
{
    const cake__raft_t *raft = &replica->raft;
    const bool is_fit = cake__replica_is_fit(replica);
    uint64_t highest = is_fit ? priority_of(replica, raft->self) : 0;
    cake__raft_id_t successor = 0;
    if (is_fit && replica->group->is_shard) /* Scores alone never move the leader of a shard. */
        highest = cake__max_u64(highest, follows_plan(replica) ? PLANNED_MIN - 1 : UINT64_MAX - 1);
    for (unsigned i = 0; i < raft->config.count; i++) {
        const cake__raft_id_t member = raft->config.members[i].id;
        const uint64_t priority = priority_of(replica, member);
        if (!(eligible & cake__raft_bit(i)) || priority <= highest)
            continue;
        const uint64_t steady_ms = is_fit && priority != UINT64_MAX ? CAKE__STEADY_MS : 0;
        if (has_stayed(replica, cake__replica_peer(replica, member), steady_ms) && has_caught_up(replica, i)) {
            highest = priority;
            successor = member;
        }
    }
    return successor;
}

static void set_transferee(cake__group_replica_t *replica, cake__raft_id_t member, uint64_t delay_ms)
{
    (void)cake__replica_step(replica, (cake__raft_event_t){CAKE__RAFT_TRANSFER, .member = member});
    replica->transfer_ns = cake__groups_after_ms(replica->group->groups, delay_ms);
}

static void review_leader(cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    const cake__raft_set_t eligible = cake__replica_eligible(replica);
    const uint64_t now_ns = replica->group->groups->now_ns;
    if (raft->leading->transferee != 0 &&
        !(eligible & cake__raft_config_select(&raft->config, raft->leading->transferee)))
        set_transferee(replica, 0, 0);
    else if (raft->leading->transferee != 0 && replica->transfer_ns <= now_ns)
        set_transferee(replica, 0, BACKOFF_MS);
    const cake__raft_id_t successor = replica->transfer_ns <= now_ns ? choose_successor(replica, eligible) : 0;
    if (successor != 0)
        set_transferee(replica, successor, TRANSFER_MS);
    if (replica->transfer_ns > now_ns)
        review_after(replica, replica->transfer_ns, 0);
}

void cake__replica_review(cake__group_replica_t *replica)
{
    if (!cake__group_is_due(replica->group, replica->review_ns) && cake__replica_is_fit(replica))
        return;
    replica->review_ns = CAKE_NEVER;
    review_leader(replica);
    review_members(replica);
    if (cake__replica_adopt_voters(replica))
        review_after(replica, replica->group->groups->now_ns, ADOPTION_MS);
    (void)cake__group_is_due(replica->group, replica->review_ns);
}
