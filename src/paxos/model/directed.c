/* directed.c: schedules that chance hardly ever finds. The acceptors are a, b and c; d and e join. */
#include "paxos/model/world.h"

#define A 1u
#define B 2u
#define C 4u
#define D 8u
#define E 16u

/* Whom questions get to. All else that is sent is lost. */
typedef struct reach {
    unsigned asks, writes, lists;
    unsigned failing; /* their writes of rows */
} reach_t;

static const cake__paxos_change_t addition = {.verb = CAKE__PAXOS_ADD}, reading = {.verb = CAKE__PAXOS_READ};

static void flow(world_t *world, reach_t reach)
{
    for (unsigned turn = 0; turn < 2; turn++) {
        while (world->message_count > 0) {
            const message_t message = take_message(world, 0);
            const bool writes = message.kind != ASK && message.kind != PREPARE;
            const unsigned reached = message.kind == LIST ? reach.lists : writes ? reach.writes : reach.asks;
            if (message.verdict != QUESTION || (reached >> message.acceptor & 1) != 0)
                deliver(world, &message, writes && (reach.failing >> message.acceptor & 1) != 0);
        }
        for (unsigned i = 0; turn == 0 && i < world->call_count; i++)
            call_wake(world, i, NOBODY);
        for (unsigned i = 0; turn == 0 && i < NODES; i++)
            if (world->nodes[i].proposer.poll.missed != 0)
                node_again(world, i);
    }
}

/* It is given up if that is not enough. */
static unsigned try_op(world_t *world, unsigned op, unsigned node, reach_t reach)
{
    node_learn(world, node, world->epoch);
    const unsigned call = call_begin(world, op, node, NOBODY);
    flow(world, reach);
    call_fail(world, call);
    return op;
}

static unsigned try_new(world_t *world, cake__paxos_change_t change, unsigned node, unsigned asks, unsigned writes)
{
    return try_op(world, op_new(world, change, 0), node, (reach_t){asks, writes, 0, 0});
}

static void move(world_t *world, unsigned wanted, reach_t reach)
{
    mover_begin(world, wanted);
    flow(world, reach);
    expect(world, world->mover.stage == RESTING, "the change of the acceptors does not end");
}

/* If a's row were copied, d and e would agree on it, and then c's would beat it. */
static void two_rows_that_were_not_chosen(world_t *world)
{
    try_new(world, addition, 0, A | B, A);
    try_new(world, addition, 1, B | C, C);
    move(world, C | D | E, (reach_t){A | B | D | E, A | B | D | E, A | B, 0});
    try_new(world, reading, 2, D | E, D | E);
    try_new(world, reading, 2, C | D, C | D);
}

/* Only b knows the ballot of c's row. */
static void a_row_that_was_not_listed(world_t *world)
{
    world->nodes[1].highest = 100;
    try_new(world, addition, 1, B | C, C);
    move(world, C | D | E, (reach_t){0, D | E, A | B, 0});
    try_new(world, addition, 0, D | E, D | E);
    try_new(world, reading, 2, C | D, C | D);
}

/* a lists the deleted row, but the read finds that b has removed it, and that c never had it. */
static void a_row_that_is_half_collected(world_t *world)
{
    const cake__paxos_change_t given = {.verb = CAKE__PAXOS_ADD, .twins = CAKE__TWINS_GIVEN};
    const unsigned op = try_new(world, given, 0, A | B, A | B);
    try_new(world, (cake__paxos_change_t){.verb = CAKE__PAXOS_DELETE}, 1, A | B | C, A | B);
    acceptor_crash(world, 2, false);
    acceptor_make_room(world, 2, 0);
    collect_begin(world, 0);
    flow(world, (reach_t){A | B | C, B, 0, 0});
    expect(world, world->removed.number != 0, "nothing was collected");
    move(world, C | D | E, (reach_t){B | C | D | E, B | C | D | E, A | C, 0});
    try_op(world, op, 2, (reach_t){D | E, D | E, 0, 0});
    try_new(world, reading, 2, D | E, D | E);
}

/* Had a's promise not ended its failed write, a and b would agree on that row, and then c's would beat it. */
static void a_failed_write_that_turns_up(world_t *world)
{
    try_op(world, op_new(world, addition, 0), 0, (reach_t){A | B, A | B, 0, A});
    try_new(world, addition, 1, A | C, C);
    acceptor_crash(world, 0, true);
    try_new(world, reading, 2, A | B, A | B);
    try_new(world, reading, 2, B | C, B | C);
}

/* c has heard nothing yet when the collector asks. */
static void an_accept_that_comes_after_the_delete(world_t *world)
{
    try_new(world, addition, 0, A | B, A | B);
    const message_t late = {.kind = ACCEPT, .acceptor = 2, .epoch = 1, .row = world->chosen};
    try_new(world, (cake__paxos_change_t){.verb = CAKE__PAXOS_DELETE}, 1, A | B, A | B);
    collect_begin(world, 0);
    flow(world, (reach_t){.asks = A | B | C, .writes = A | B});
    deliver(world, &late, false);
    try_new(world, reading, 2, B | C, B | C);
}

/* The second attempt is made of a row with great marks. But the first is chosen, and drops out of the history. */
static void an_attempt_on_a_row_that_is_never_chosen(world_t *world)
{
    (void)call_begin(world, op_new(world, addition, 0), 0, NOBODY);
    flow(world, (reach_t){.asks = A | B, .writes = A});
    try_new(world, (cake__paxos_change_t){.verb = CAKE__PAXOS_ADD, .since = 100}, 1, B | C, C);
    node_again(world, 0);
    flow(world, (reach_t){.asks = B | C});
    for (unsigned i = 0; i < CAKE__HISTORY_LEAST + 2; i++)
        try_new(world, addition, 2, A | B, A | B);
    node_again(world, 0);
    flow(world, (reach_t){.asks = A | B, .writes = A | B});
    try_new(world, reading, 2, A | B, A | B);
}

/* d and e fail before they have any row. Of the acceptors that remain, only b has the chosen row. */
static void a_change_that_is_reverted(world_t *world)
{
    try_new(world, addition, 0, A | B, A | B);
    mover_begin(world, C | D | E);
    flow(world, (reach_t){0});
    world->successor.missing_prepares = world->successor.missing_accepts = A | D | E;
    successor_propose(world, REVERT);
    expect(world, world->reverts == 1, "a majority of the old acceptors cannot revert a change");
    world->nodes[2].highest = 100;
    try_new(world, reading, 2, B | C | D | E, B | C | D | E);
}

/* Of the old acceptors, a has not heard of the completion, and none of them has the latest row. */
static void a_revert_after_the_completion(world_t *world)
{
    mover_begin(world, D | E);
    world->successor.missing_accepts = A;
    flow(world, (reach_t){.writes = D | E, .lists = A | B});
    try_new(world, addition, 0, D | E, D | E);
    world->successor.missing_accepts = 0;
    for (unsigned missing = A | B | C; missing > 0; missing--) {
        world->successor.missing_prepares = missing | D | E;
        successor_propose(world, REVERT);
    }
    try_new(world, reading, 2, D | E, D | E);
}

/* Only a has accepted the revert, so the mover's proposal to complete the change must find it. */
static void a_completion_after_an_interrupted_revert(world_t *world)
{
    mover_begin(world, C | D | E);
    world->successor.missing_accepts = B | C | D | E;
    successor_propose(world, REVERT);
    world->successor.missing_accepts = 0;
    flow(world, (reach_t){.writes = D | E, .lists = A | B});
    expect(world, world->reverts == 1, "the completion has not found the revert");
    try_new(world, reading, 2, A | B, A | B);
}

static void (*const schedules[])(world_t *) = {two_rows_that_were_not_chosen,
                                               a_row_that_was_not_listed,
                                               a_row_that_is_half_collected,
                                               a_failed_write_that_turns_up,
                                               an_accept_that_comes_after_the_delete,
                                               an_attempt_on_a_row_that_is_never_chosen,
                                               a_change_that_is_reverted,
                                               a_revert_after_the_completion,
                                               a_completion_after_an_interrupted_revert};

const unsigned directed_count = CAKE_COUNT_OF(schedules);

const char *run_directed(unsigned number)
{
    static world_t world;
    world_init(&world, 3);
    world.retries = 10;
    schedules[number](&world);
    expect(&world, (world.answered >> (world.op_count - 1) & 1) != 0, "the last read has no answer");
    check_history(&world);
    return world.broken;
}
