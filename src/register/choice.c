/* choice.c decides which nodes should be voters, and when.
 *
 * A lost disk, a decommission and a shortage of voters cause a change immediately. Only a voter that is down keeps its
 * place for a while. A voter leaves only for a successor, unless an operator has lowered the count or has confirmed a
 * removal. Voters that share a failure domain give way to better nodes after a few seconds. The option
 * patience_ms restores the delays of version 0.3.0. */
#include "node/domain.h"
#include "register/controller.h"
#include "register/view.h"
#include "store/replicas/peers.h"

#include <limits.h>

/* A node stops expecting a vote after this many ticks without a change. The coordinator has other options then. */
#define EXPECTATION_TICKS 10u
/* A vote moves to a better failure domain only if the voters and the new node have been stable for this long. */
#define STEADY_TICKS 5u

/* These delays are measured in ticks. */
typedef struct {
    unsigned lost;   /* A voter that has lost its disk is replaced after this delay. */
    unsigned away;   /* A voter that is down is replaced after this delay. */
    unsigned member; /* A node with a store or with groups must be up for this long. */
    unsigned client; /* Any other node may be a short-lived client, and must be up for this long. */
} delays_t;

static delays_t find_delays(const cake_registers_t *registers)
{
    const cake__record_t *record = cake__record(registers);
    const uint64_t ticks = cake__replace_after_ms(registers) / cake__controller_tick_ms(registers);
    delays_t delays = {.away = (unsigned)cake__min_u64(cake__max_u64(ticks, 1), UINT_MAX)};
    delays.client = delays.away;
    if (registers->has_patience)
        delays = (delays_t){CAKE__PATIENCE_TICKS, 30 * CAKE__PATIENCE_TICKS, 10 * CAKE__PATIENCE_TICKS,
                            10 * CAKE__PATIENCE_TICKS};
    if (record->replicas != 0 || record->count > 0)
        delays.member = 0;
    if (cake__is_rescue_epoch(cake__configuration(registers)->epoch)) { /* One node may have the only copy. */
        delays.client = 3;
        delays.member = (unsigned)cake__min_u64(delays.member, delays.client);
    }
    return delays;
}

/* ---- Nominees ---------------------------------------------------------------------------------------------------- */

/* The earlier ranks are chosen first. All nominees except the fit ones are voters. */
typedef enum { STAYS, IS_DOWN, IS_FIT, IS_DRAINING, MAY_GO, MUST_GO } rank_t;

typedef struct {
    cake__voter_entry_t voter_entry;
    cake__domain_t domain;
    rank_t rank;
    unsigned up_ticks;
    bool is_left_out; /* The node can replace a voter, but is no reason to add one. */
} nominee_t;

typedef struct {
    cake_registers_t *registers;
    delays_t delays;
    uint16_t without; /* A forecast assumes that this node and all departing nodes leave, unless it is 0. */
    bool may_spread;  /* Working voters may give way to nodes in other failure domains. */
    nominee_t *all, *end;
    const nominee_t *chosen[CAKE__ACCEPTORS_MAX];
    cake__wanted_t wanted;
    unsigned alive;  /* This many of the chosen nodes are up. */
    unsigned target; /* This many nodes would be chosen in a large cluster. */
} election_t;

static cake__voters_t next_voters(const cake__configuration_t *configuration)
{
    return configuration->new != 0 ? configuration->new : configuration->old;
}

static rank_t rank_voter(const election_t *election, unsigned voter)
{
    const cake_registers_t *registers = election->registers;
    const cake__controller_t *controller = registers->controller;
    const uint16_t node_id = cake__configuration(registers)->voters[voter].node_id;
    const bool is_alive = (controller->alive >> voter & 1) != 0, is_departing = cake__is_departing(registers, node_id);
    if (node_id == election->without || cake__may_shrink(registers, node_id) ||
        (is_departing && election->without != 0))
        return MUST_GO;
    if (cake__decommission_of(registers, node_id) != NULL)
        return is_alive ? IS_DRAINING : MAY_GO;
    if (is_alive)
        return STAYS;
    const bool is_lost = (controller->lost >> voter & 1) != 0 || is_departing;
    return (is_lost && controller->choice.lost_ticks[voter] >= election->delays.lost) ||
                   controller->choice.away_ticks[voter] >= election->delays.away
               ? MAY_GO
               : IS_DOWN;
}

static bool has_groups(const cake_registers_t *registers, uint16_t node_id)
{
    cake__gossip_member_t member;
    cake_slice_t kinds;
    return cake__gossip_find_member(registers->node->gossip, node_id, &member) &&
           cake__gossip_get_key(&member, cake__slice_str(CAKE__NODE_KEY_PREFIX CAKE__GROUPS_KEY), &kinds);
}

static bool keeps_data(const cake_registers_t *registers, uint16_t node_id)
{
    cake_store_t *store = registers->options.store;
    const cake__peer_t *peer = store == NULL ? NULL : cake__peer_find(store, node_id);
    return (node_id == registers->node->id ? store != NULL : peer != NULL && peer->is_replica) ||
           has_groups(registers, node_id);
}

static unsigned counts_of(const cake__record_t *record)
{
    return (unsigned)record->replicas << 8 | record->database_replicas;
}

/* Suppose that an operator makes node 1 the only acceptor, in order to stop nodes 2 and 3. Those nodes were up before
 * that change, so they do not return until a voter that is down would be replaced. */
static bool is_left_out(const election_t *election, unsigned up_ticks)
{
    const cake__choice_t *choice = &election->registers->controller->choice;
    return choice->is_held && choice->held_counts == counts_of(cake__record(election->registers)) &&
           choice->held_ticks < cake__min_u64(election->delays.away, election->delays.client) &&
           up_ticks > choice->held_ticks + 1;
}

/* After a crash, a node that has not stored the ID of its disk would count as a voter that has lost its disk. */
static bool can_vote(cake_registers_t *registers, uint16_t node_id, cake__acceptor_status_t *acceptor_status)
{
    const uint64_t set = cake__configuration(registers)->set;
    return cake__acceptor_status_of(registers, node_id, acceptor_status) && !acceptor_status->is_stopped &&
           (acceptor_status->configuration.set == 0 || acceptor_status->configuration.set == set) &&
           !cake__is_departing(registers, node_id) && !(acceptor_status->is_unstored && set != 0);
}

static void nominate_node(election_t *election, const cake_member_t *member)
{
    cake_registers_t *registers = election->registers;
    const cake__register_peer_t *peer = cake__map_get_u64(&registers->links->peers, member->node_id);
    const unsigned up_ticks = peer != NULL && peer->generation == member->generation ? peer->up_ticks : 0;
    cake__acceptor_status_t acceptor_status;
    if (member->node_id == election->without || !can_vote(registers, member->node_id, &acceptor_status))
        return;
    unsigned delay = keeps_data(registers, member->node_id) ? election->delays.member : election->delays.client;
    for (const nominee_t *voter = election->all; voter < election->end; voter++) {
        if (voter->voter_entry.node_id == member->node_id && voter->rank < MAY_GO)
            return;
        if (voter->voter_entry.node_id == member->node_id) /* The node has lost its disk. */
            delay = 0;
    }
    if (up_ticks >= delay)
        *election->end++ = (nominee_t){{member->node_id, acceptor_status.storage, 0},
                                       cake__node_domain(registers->node, member->node_id),
                                       IS_FIT,
                                       up_ticks,
                                       is_left_out(election, up_ticks)};
}

/* Returns false if there is no memory. */
static bool nominate(election_t *election)
{
    const cake_node_t *node = election->registers->node;
    const cake__configuration_t *configuration = cake__configuration(election->registers);
    election->all = election->end =
        cake__calloc(election->registers->alloc, configuration->count + node->told_count + 1, sizeof(nominee_t));
    if (election->all == NULL)
        return false;
    for (unsigned i = 0; i < configuration->count; i++) {
        const cake__voter_entry_t *voter = &configuration->voters[i];
        if ((next_voters(configuration) >> i & 1) != 0)
            *election->end++ = (nominee_t){*voter, cake__node_domain(node, voter->node_id), rank_voter(election, i)};
    }
    for (size_t i = 0; i < node->told_count; i++)
        nominate_node(election, &node->told[i].member);
    return true;
}

/* ---- The election ------------------------------------------------------------------------------------------------ */

/* By default, a cluster has three voters, or five if it has five nodes in three data centers. A second voter adds no
 * availability, so it is added only for a database or at an operator's request. */
static unsigned find_size(election_t *election)
{
    const cake__record_t *record = cake__record(election->registers);
    uint64_t centers[3];
    unsigned present = 0, nodes = 0, center_count = 0;
    for (const nominee_t *nominee = election->all; nominee < election->end; nominee++) {
        present += nominee->rank != IS_FIT;
        if (nominee->rank > IS_FIT || nominee->is_left_out)
            continue;
        bool is_new = center_count < CAKE_COUNT_OF(centers) && nominee->domain.data_center != 0;
        for (unsigned i = 0; i < center_count; i++)
            is_new = is_new && centers[i] != nominee->domain.data_center;
        if (is_new)
            centers[center_count++] = nominee->domain.data_center;
        nodes++;
    }
    const uint64_t usual = cake__max_u64(nodes >= 5 && center_count == 3 ? 5 : 3, record->database_replicas);
    election->target = record->replicas != 0 ? record->replicas : (unsigned)cake__max_u64(usual, present);
    if (nodes == 2 && present == 1 && record->replicas == 0 && record->database_replicas < 2)
        return 1;
    return (unsigned)cake__min_u64(election->target, cake__max_u64(nodes, present));
}

/* Within a rank, a node that replaces its own lost disk is cheapest, and then the node with the least overlap. */
static uint64_t cost_of(const election_t *election, const nominee_t *nominee)
{
    uint64_t overlap = 0;
    bool is_own_heir = false;
    for (unsigned i = 0; i < election->wanted.count; i++) {
        if (election->chosen[i]->voter_entry.node_id == nominee->voter_entry.node_id)
            return UINT64_MAX;
        overlap += cake__domain_overlap(election->chosen[i]->domain, nominee->domain);
    }
    for (const nominee_t *other = election->all; other < election->end; other++)
        is_own_heir |= other->rank >= MAY_GO && other->voter_entry.node_id == nominee->voter_entry.node_id;
    if (nominee->rank == MUST_GO)
        return UINT64_MAX;
    return (uint64_t)nominee->rank << 40 | (uint64_t)!is_own_heir << 32 | overlap << 16 | nominee->voter_entry.node_id;
}

/* The database follows the voters, so it must be able to follow this move too. */
bool cake__may_relieve_voter(cake_registers_t *registers, uint16_t node_id)
{
    cake__acceptor_status_t acceptor_status;
    return can_vote(registers, node_id, &acceptor_status) &&
           (cake__record(registers)->database_replicas == 0 ? keeps_data(registers, node_id)
                                                            : has_groups(registers, node_id));
}

/* An operator may have moved a vote away from a node in order to stop that node. The vote then does not return until a
 * voter that is down would be replaced. */
static bool is_steady_spare(const election_t *election, const nominee_t *nominee)
{
    const cake__choice_t *choice = &election->registers->controller->choice;
    const uint64_t epoch = cake__configuration(election->registers)->epoch;
    const bool may_be_order = epoch != 1 && epoch != choice->own_epoch + 1;
    for (unsigned i = 0; i < election->wanted.count; i++) {
        if (election->chosen[i]->voter_entry.node_id == nominee->voter_entry.node_id)
            return false;
    }
    if (may_be_order && choice->calm_ticks < election->delays.away && nominee->up_ticks > choice->calm_ticks + 1)
        return false;
    return nominee->rank == IS_FIT && nominee->up_ticks >= STEADY_TICKS &&
           cake__may_relieve_voter(election->registers, nominee->voter_entry.node_id);
}

/* Replaces one chosen node by the spare node with the least overlap. Returns false if no spare node is better. */
static bool relieve_voter(election_t *election)
{
    cake__domain_t domains[CAKE__ACCEPTORS_MAX];
    const nominee_t *best = NULL;
    for (unsigned i = 0; i < election->wanted.count; i++)
        domains[i] = election->chosen[i]->domain;
    for (const nominee_t *nominee = election->all; nominee < election->end; nominee++) {
        if (cake__domain_find_replaced(domains, election->wanted.count, nominee->domain) >= 0 &&
            is_steady_spare(election, nominee) &&
            (best == NULL || cost_of(election, nominee) < cost_of(election, best)))
            best = nominee;
    }
    if (best == NULL)
        return false;
    const int replaced = cake__domain_find_replaced(domains, election->wanted.count, best->domain);
    election->chosen[replaced] = best;
    election->wanted.voters[replaced] = best->voter_entry;
    return true;
}

/* Spreading is never urgent, so it waits until all voters are up and no other change is due. Each step lowers the
 * overlap, so the loop ends. */
static void spread_voters(election_t *election)
{
    cake_registers_t *registers = election->registers;
    const cake__configuration_t *configuration = cake__configuration(registers);
    char why[CAKE__RECORD_OBSTACLE_BYTES];
    bool is_calm = configuration->new == 0 && election->wanted.count == configuration->count &&
                   registers->controller->choice.calm_ticks >= STEADY_TICKS &&cake__record_is_known(registers) &&
                   !cake__record_needs_upgrade(registers, why);
    for (unsigned i = 0; i < election->wanted.count; i++)
        is_calm &= election->chosen[i]->rank == STAYS;
    while (is_calm && relieve_voter(election))
        continue;
}

/* The election chooses nobody if there is no memory. */
static void elect(election_t *election)
{
    if (!nominate(election))
        return;
    for (const unsigned size = find_size(election); election->wanted.count < size;) {
        const nominee_t *best = NULL;
        uint64_t least = UINT64_MAX;
        for (const nominee_t *nominee = election->all; nominee < election->end; nominee++) {
            const uint64_t cost = cost_of(election, nominee);
            best = cost < least ? nominee : best;
            least = cost < least ? cost : least;
        }
        if (best == NULL)
            break;
        election->alive += best->rank != IS_DOWN && best->rank != MAY_GO;
        election->chosen[election->wanted.count] = best;
        election->wanted.voters[election->wanted.count++] = best->voter_entry;
    }
    if (election->may_spread)
        spread_voters(election);
    cake__free(election->registers->alloc, election->all);
}

/* A joint configuration whose new voters have no live majority would stop the registers. */
cake__wanted_t cake__choose_voters(cake_registers_t *registers)
{
    const cake__choice_t *choice = &registers->controller->choice;
    election_t election = {.registers = registers, .delays = find_delays(registers), .may_spread = true};
    bool is_time = choice->calm_ticks >= election.delays.member;
    for (unsigned i = 0; i < cake__configuration(registers)->count; i++)
        is_time |= choice->lost_ticks[i] >= election.delays.lost;
    if (is_time && !registers->options.is_manual)
        elect(&election);
    return 2 * election.alive > election.wanted.count ? election.wanted : (cake__wanted_t){.count = 0};
}

/* A change waits for a new voter that is down until that voter would be replaced. A lost disk never returns. */
bool cake__should_revert(const cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    const cake__controller_t *controller = registers->controller;
    if (configuration->new == 0 || !cake__is_majority(controller->alive, configuration->old))
        return false;
    const unsigned away_delay = find_delays(registers).away;
    cake__voters_t gone = controller->lost;
    for (unsigned i = 0; i < configuration->count; i++) {
        if (!registers->options.is_manual && controller->choice.away_ticks[i] >= away_delay)
            gone |= 1u << i;
    }
    return !cake__is_majority(~gone, configuration->new);
}

cake__wanted_t cake__acceptors_at_once(cake_registers_t *registers)
{
    election_t election = {.registers = registers};
    elect(&election);
    return election.wanted;
}

static election_t prepare_forecast(cake_registers_t *registers, uint16_t without)
{
    election_t election = {.registers = registers, .delays = find_delays(registers), .without = without};
    election.delays.member = 0;
    return election;
}

cake__voter_forecast_t cake__voters_without(cake_registers_t *registers, uint16_t node_id)
{
    election_t election = prepare_forecast(registers, node_id);
    elect(&election);
    return (cake__voter_forecast_t){election.wanted.count, election.alive};
}

unsigned cake__voter_candidates(cake_registers_t *registers)
{
    election_t election = prepare_forecast(registers, 0);
    unsigned count = 0;
    if (!nominate(&election))
        return 0;
    for (const nominee_t *nominee = election.all; nominee < election.end; nominee++)
        count += nominee->rank == STAYS || nominee->rank == IS_FIT;
    cake__free(registers->alloc, election.all);
    return count;
}

/* ---- Time -------------------------------------------------------------------------------------------------------- */

static void count_while(unsigned *ticks, bool holds)
{
    *ticks = !holds ? 0 : *ticks + (*ticks < UINT_MAX - 1);
}

void cake__choice_tick(cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    cake__controller_t *controller = registers->controller;
    for (size_t i = 0; i < registers->node->told_count; i++) {
        const cake_member_t *member = &registers->node->told[i].member;
        cake__acceptor_status_t acceptor_status;
        const bool is_up = cake__acceptor_status_of(registers, member->node_id, &acceptor_status);
        cake__register_peer_t *peer = cake__register_peer(registers, member->node_id);
        if (peer != NULL) {
            count_while(&peer->up_ticks, is_up && peer->generation == member->generation);
            peer->generation = member->generation;
        }
    }
    count_while(&controller->choice.calm_ticks, true);
    count_while(&controller->choice.held_ticks, true);
    for (unsigned i = 0; i < configuration->count; i++) {
        const bool is_away = (controller->alive >> i & 1) == 0;
        count_while(&controller->choice.away_ticks[i], is_away);
        count_while(&controller->choice.lost_ticks[i],
                    (controller->lost >> i & 1) != 0 ||
                        (is_away && cake__is_departing(registers, configuration->voters[i].node_id)));
    }
}

void cake__choice_renew(cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    cake__choice_t *choice = &registers->controller->choice;
    choice->calm_ticks = 0;
    memset(choice->away_ticks, 0, sizeof choice->away_ticks);
    memset(choice->lost_ticks, 0, sizeof choice->lost_ticks);
    if (choice->joint_epoch != 0 && configuration->epoch == choice->joint_epoch + 1)
        return;
    const unsigned before = configuration->new != 0 ? (unsigned)__builtin_popcount(configuration->old) : choice->count;
    choice->count = (unsigned)__builtin_popcount(next_voters(configuration));
    choice->joint_epoch = configuration->new != 0 ? configuration->epoch : 0;
    choice->is_held = !cake__is_rescue_epoch(configuration->epoch) && configuration->epoch != choice->own_epoch &&
                      (configuration->epoch == 1 || choice->count < before);
    choice->held_ticks = 0;
    choice->held_counts = counts_of(cake__record(registers));
}

/* ---- Facts ------------------------------------------------------------------------------------------------------- */

/* Returns the live voter with the lowest ID, or 0. If two nodes think that they are the coordinator, the register of
 * the next configuration lets one of them win. */
static uint16_t find_coordinator(const cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    uint16_t lowest = 0;
    for (unsigned i = 0; i < configuration->count; i++) {
        if ((registers->controller->alive >> i & 1) != 0 && (lowest == 0 || configuration->voters[i].node_id < lowest))
            lowest = configuration->voters[i].node_id;
    }
    return lowest;
}

bool cake__is_coordinator(const cake_registers_t *registers)
{
    return find_coordinator(registers) == registers->node->id;
}

bool cake__has_majority(const cake_registers_t *registers)
{
    return cake__configuration(registers)->set != 0 && !registers->acceptor_status.is_stopped &&
           cake__is_quorum(cake__configuration(registers), registers->controller->alive);
}

bool cake__is_voter(const cake_registers_t *registers, uint16_t node_id)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    for (unsigned i = 0; i < configuration->count; i++) {
        if ((next_voters(configuration) >> i & 1) != 0 && configuration->voters[i].node_id == node_id)
            return true;
    }
    return false;
}

bool cake__voters_are_unsettled(cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    const cake__wanted_t wanted = cake__choose_voters(registers);
    bool is_unsettled = configuration->new != 0 || registers->controller->alive != configuration->old ||
                        (wanted.count != 0 && wanted.count != configuration->count);
    for (unsigned i = 0; i < wanted.count; i++)
        is_unsettled |= !cake__is_voter(registers, wanted.voters[i].node_id);
    return is_unsettled;
}

uint64_t cake__voters_stamp(const cake_registers_t *registers)
{
    const cake__controller_t *controller = registers->controller;
    const cake_store_t *store = registers->options.store;
    uint64_t stamp = cake__mix64(cake__configuration(registers)->epoch);
    stamp = cake__mix64(stamp + controller->copy.version + controller->copy.is_known);
    return cake__mix64(stamp + controller->alive) + (store == NULL ? 0 : store->settling->registry);
}

cake__voter_facts_t cake__voter_facts(cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    const cake_node_t *node = registers->node;
    const cake__controller_t *controller = registers->controller;
    const int own = cake__own_voter(registers);
    cake__voter_facts_t facts = {.is_voter = own >= 0 && (configuration->old >> own & 1) != 0,
                                 .is_draining = cake__decommission_of(registers, node->id) != NULL &&
                                                !controller->leaving.has_left,
                                 .is_removed = controller->leaving.has_left,
                                 .count = (unsigned)__builtin_popcount(configuration->old),
                                 .replicas = cake__record(registers)->replicas};
    for (unsigned i = 0; i < configuration->count; i++)
        facts.has_previous_disk |= configuration->voters[i].node_id == node->id && (int)i != own;
    election_t election = {.registers = registers, .delays = find_delays(registers)};
    if (configuration->set != 0 && !registers->options.is_manual)
        elect(&election);
    facts.wanted = election.target != 0 ? election.target : facts.count;
    facts.possible = election.wanted.count != 0 ? election.wanted.count : facts.count;
    bool is_chosen = false;
    for (unsigned i = 0; i < election.wanted.count; i++)
        is_chosen |= election.wanted.voters[i].node_id == node->id;
    const bool is_expected = is_chosen &&
                             (configuration->new != 0 || controller->choice.calm_ticks < EXPECTATION_TICKS) &&
                             cake__node_understands(node, find_coordinator(registers), CAKE__FEATURE_VOTERS);
    facts.awaits_vote = !facts.is_voter && (own >= 0 || is_expected);
    return facts;
}
