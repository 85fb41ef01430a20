/* successor.c decides the configuration that follows a joint epoch, as register/controller.c and register/key.c do.
 *
 * A coordinator proposes to complete the change or to revert it, and the two proposals have different quorums. A round
 * is one step here, which may miss any acceptors and so leave an accepted proposal behind. */
#include "paxos/model/world.h"

static cake__round_step_t prepare(world_t *world, cake__proposer_t *proposer, const cake__configuration_t *deciders)
{
    successor_t *successor = &world->successor;
    cake__proposer_prepare(proposer, deciders, (cake__ballot_t){++successor->rounds, 1});
    for (unsigned i = 0; i < deciders->count; i++) {
        const unsigned at = deciders->voters[i].node_id - 1u;
        if ((successor->missing_prepares >> at & 1) == 0 && world->acceptors[at].epoch <= successor->epoch &&
            cake__proposer_promised(proposer, deciders, i, row_at(successor->rows[at])->bytes, 0) != CAKE__ROUND_WAITS)
            return CAKE__ROUND_DECIDES;
    }
    return CAKE__ROUND_WAITS;
}

static cake__round_step_t accept_row(world_t *world, cake__proposer_t *proposer, const cake__configuration_t *deciders,
                                     row_id_t row)
{
    successor_t *successor = &world->successor;
    for (unsigned i = 0; i < deciders->count; i++) {
        const unsigned at = deciders->voters[i].node_id - 1u;
        if ((successor->missing_accepts >> at & 1) != 0 || world->acceptors[at].epoch > successor->epoch)
            continue;
        successor->rows[at] = row;
        if (cake__proposer_accepted(proposer, deciders, i) == CAKE__ROUND_ANSWERS)
            return CAKE__ROUND_ANSWERS;
    }
    return CAKE__ROUND_WAITS;
}

/* Returns the proposal that the round has chosen, which may be an earlier one, or UNDECIDED without a quorum. */
static proposal_t run_round(world_t *world, const cake__configuration_t *deciders, proposal_t proposal)
{
    const char digit = (char)('0' + proposal);
    cake__proposer_t proposer = {.row.alloc = cake__alloc_or_default(NULL)};
    cake__buf_t spare = proposer.row;
    cake__paxos_change_t put = {.verb = CAKE__PAXOS_PUT, .condition = CAKE__PAXOS_IF_VERSION, .value = {&digit, 1}};
    cake__round_step_t step = prepare(world, &proposer, deciders);
    row_id_t row = 0;
    if (step == CAKE__ROUND_DECIDES) {
        const cake__ballot_t next = {world->successor.rounds + 1, 1};
        cake__store_le(put.id, world->successor.rounds, sizeof(uint64_t));
        step = cake__proposer_decide(&proposer, &(cake__paxos_change_t *){&put}, 1, next, 0, &spare);
        CAKE_ASSERT(step != CAKE__ROUND_FAILS);
        row = row_id(cake__buf_slice(&proposer.row), 0);
    }
    if (step == CAKE__ROUND_ACCEPTS)
        step = accept_row(world, &proposer, deciders, row);
    cake__buf_free(&proposer.row);
    cake__buf_free(&spare);
    return step == CAKE__ROUND_ANSWERS ? (proposal_t)value_of(row) : UNDECIDED;
}

void successor_propose(world_t *world, proposal_t proposal)
{
    successor_t *successor = &world->successor;
    const cake__configuration_t *joint = configuration_at(successor->epoch);
    if (successor->epoch == 0 || (proposal == COMPLETION && !successor->has_moved))
        return;
    cake__configuration_t deciders = *joint;
    if (proposal == REVERT)
        deciders.new = 0;
    const proposal_t chosen = run_round(world, &deciders, proposal);
    if (chosen == UNDECIDED)
        return;
    if (successor->chosen != UNDECIDED) {
        expect(world, chosen == successor->chosen, "a change of the acceptors is both completed and reverted");
        return;
    }
    successor->chosen = chosen;
    world->reverts += chosen == REVERT;
    *configuration_at(++world->epoch) =
        chosen == REVERT ? cake__configuration_reverted(joint) : cake__configuration_final(joint);
    world->mover = (mover_t){.question = world->mover.question};
    node_learn(world, MOVER, world->epoch);
}
