/* acceptors.c: what register/serve.c and register/disk.c do around the steps of acceptor.h. */
#include "paxos/model/world.h"

static void forget_promises(acceptor_t *acceptor)
{
    acceptor->key_state = (cake__key_state_t){.accepted = row_at(acceptor->disk.row)->is.ballot};
    cake__acceptor_forget(&acceptor->all);
}

static bool save(acceptor_t *acceptor, uint64_t row, bool fails)
{
    const disk_t written = {acceptor->all.bound, acceptor->all.gone, row};
    acceptor->has_failed = fails;
    acceptor->failed = fails ? written : (disk_t){0};
    if (fails)
        forget_promises(acceptor);
    else
        acceptor->disk = written;
    return !fails;
}

static void enter_epoch(acceptor_t *acceptor, unsigned at, uint64_t epoch)
{
    const int voter = voter_in(epoch, at);
    const uint64_t since = voter < 0 ? 0 : configuration_at(epoch)->voters[voter].since;
    if (since != acceptor->since) {
        acceptor->disk.row = 0;
        acceptor->key_state = (cake__key_state_t){0};
    }
    acceptor->epoch = epoch;
    acceptor->since = since;
    (void)save(acceptor, acceptor->disk.row, false);
}

static cake__vote_t vote(acceptor_t *acceptor, const message_t *message)
{
    const cake__ballot_t of_row = row_at(message->row)->is.ballot;
    switch (message->kind) {
    case PREPARE:
        return cake__acceptor_prepare(&acceptor->all, &acceptor->key_state, message->ballot);
    case ACCEPT:
        return cake__acceptor_accept(&acceptor->all, &acceptor->key_state, of_row, message->ballot);
    case COLLECT:
        return cake__acceptor_collect(&acceptor->all, &acceptor->key_state, &row_at(acceptor->disk.row)->is,
                                      message->ballot);
    case COPY:
        cake__acceptor_raise(&acceptor->all, message->floor, message->gone);
        return cake__acceptor_copy(&acceptor->key_state, of_row);
    default:
        return CAKE__VOTE_YES;
    }
}

static void answer(world_t *world, acceptor_t *acceptor, const message_t *message, bool write_fails)
{
    const cake__ballot_t held = acceptor->key_state.accepted;
    const cake__vote_t voted = vote(acceptor, message);
    const bool writes = voted == CAKE__VOTE_WRITE;
    if (writes && message->kind == COLLECT && cake__ballot_compare(held, world->removed) > 0)
        world->removed = held;
    if (writes)
        cake__acceptor_look_ahead(&acceptor->all, acceptor->key_state.promised.number);
    const bool is_dirty = writes || acceptor->has_failed || acceptor->all.bound != acceptor->disk.bound ||
                          acceptor->all.gone != acceptor->disk.gone;
    if (message->kind != ASK && is_dirty && !save(acceptor, writes ? message->row : acceptor->disk.row, write_fails))
        return;
    message_t reply = *message;
    reply.verdict = voted == CAKE__VOTE_NO ? NO : YES;
    reply.row = voted == CAKE__VOTE_NO || message->kind == ACCEPT ? 0 : acceptor->disk.row;
    reply.gone = acceptor->disk.gone;
    reply.floor = message->kind == ASK ? cake__min_u64(acceptor->all.floor, acceptor->disk.bound) : 0;
    if (voted == CAKE__VOTE_NO || message->kind == LIST)
        reply.floor = cake__acceptor_obstacle(&acceptor->all, &acceptor->key_state);
    if (message->kind != COLLECT)
        post(world, reply);
}

void acceptor_receive(world_t *world, const message_t *message, bool write_fails)
{
    acceptor_t *acceptor = &world->acceptors[message->acceptor];
    const acceptor_t before = *acceptor;
    if (message->epoch > acceptor->epoch)
        enter_epoch(acceptor, message->acceptor, message->epoch);
    if (message->epoch < acceptor->epoch) {
        message_t reply = *message;
        reply.verdict = LATER_EPOCH;
        reply.epoch = (uint8_t)acceptor->epoch;
        post(world, reply);
    } else if (acceptor->since != 0) {
        answer(world, acceptor, message, write_fails);
    }
    check_acceptor(world, &before, acceptor);
}

void acceptor_crash(world_t *world, unsigned at, bool failed_turns_up)
{
    acceptor_t *acceptor = &world->acceptors[at];
    if (acceptor->has_failed && failed_turns_up)
        acceptor->disk = acceptor->failed;
    acceptor->has_failed = false;
    acceptor->failed = (disk_t){0};
    acceptor->all = (cake__acceptor_t){.bound = acceptor->disk.bound, .gone = acceptor->disk.gone};
    forget_promises(acceptor);
}

void acceptor_make_room(world_t *world, unsigned at, uint64_t gone)
{
    acceptor_t *acceptor = &world->acceptors[at];
    cake__acceptor_raise(&acceptor->all, acceptor->key_state.promised.number, gone);
    acceptor->key_state.promised = CAKE__BALLOT_NONE;
    (void)save(acceptor, acceptor->disk.row, false);
}
