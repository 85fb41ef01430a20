/* mover.c: a change of the acceptors, as register/moving.c makes it. Choosing a joint epoch is one step here. */
#include "paxos/model/world.h"

static message_t question_of(const world_t *world, kind_t kind)
{
    return (message_t){
        .kind = (uint8_t)kind, .node = MOVER, .epoch = (uint8_t)world->epoch, .question = world->mover.question};
}

void mover_begin(world_t *world, unsigned wanted)
{
    cake__voter_entry_t voter_entries[ACCEPTORS];
    unsigned count = 0;
    if (world->mover.stage != RESTING || world->epoch + 2 >= EPOCHS_MAX || wanted == 0)
        return;
    for (unsigned i = 0; i < ACCEPTORS; i++)
        if ((wanted >> i & 1) != 0)
            voter_entries[count++] = (cake__voter_entry_t){(uint16_t)(i + 1), 1, 0};
    *configuration_at(world->epoch + 1) =
        cake__configuration_joint(configuration_at(world->epoch), voter_entries, count);
    world->successor = (successor_t){.epoch = ++world->epoch};
    node_learn(world, MOVER, world->epoch);
    mover_list(world);
}

void mover_list(world_t *world)
{
    mover_t *mover = &world->mover;
    if (mover->stage == COPYING && mover->read != NOBODY) {
        const unsigned read = mover->read;
        mover->read = NOBODY;
        call_fail(world, read);
    }
    *mover = (mover_t){.stage = LISTING, .question = (uint16_t)(mover->question + 1), .read = NOBODY};
    post_to(world, configuration_at(world->epoch)->old, question_of(world, LIST));
}

static void copy(world_t *world)
{
    const cake__configuration_t *configuration = configuration_at(world->epoch);
    mover_t *mover = &world->mover;
    row_id_t newest = 0;
    cake__poll_t poll;
    cake__poll_begin(&poll);
    for (unsigned i = 0; i < ACCEPTORS; i++) {
        const cake__paxos_row_t *row = &row_at(mover->rows[i])->is;
        if (mover->rows[i] != 0)
            cake__poll_add(&poll, i, row->ballot);
        if (cake__ballot_compare(row->ballot, row_at(newest)->is.ballot) > 0)
            newest = mover->rows[i];
    }
    const bool is_chosen = cake__is_majority(cake__poll_holders(&poll, row_at(newest)->is.ballot), configuration->old);
    const bool is_read = newest != 0 && !is_chosen;
    const bool needs_row = !cake__is_majority(poll.yes, configuration->old);
    if (is_read && (mover->read = (uint16_t)call_begin_move(world, needs_row)) == NOBODY)
        return;
    message_t message = question_of(world, COPY);
    message.row = is_chosen ? newest : 0;
    message.floor = mover->floor;
    message.gone = mover->gone;
    mover->stage = COPYING;
    mover->answered = 0;
    post_to(world, configuration->new, message);
}

void mover_go_on(world_t *world)
{
    const cake__configuration_t *configuration = configuration_at(world->epoch);
    mover_t *mover = &world->mover;
    if (mover->stage == LISTING && cake__is_majority(mover->answered, configuration->old)) {
        copy(world);
    } else if (mover->stage == COPYING && mover->read == NOBODY &&
               cake__is_majority(mover->answered, configuration->new)) {
        world->successor.has_moved = true;
        successor_propose(world, COMPLETION);
    }
}

void mover_receive(world_t *world, const message_t *message)
{
    mover_t *mover = &world->mover;
    const int voter = voter_in(world->epoch, message->acceptor);
    if (message->verdict != YES || voter < 0 || message->question != mover->question ||
        mover->stage != (message->kind == LIST ? LISTING : COPYING))
        return;
    mover->answered |= 1u << voter;
    if (message->kind == LIST) {
        mover->rows[voter] = (row_id_t)message->row;
        mover->floor = cake__max_u64(mover->floor, message->floor);
        mover->gone = cake__max_u64(mover->gone, message->gone);
    }
    mover_go_on(world);
}
