/* schedule.c: a random schedule. Each has one shape: what is always there hides what only happens without it. */
#include "paxos/model/world.h"

#include "base/random.h"

#define STEPS_MAX   3000u
#define UNKNOWN_MAX 6 /* operations without an answer, beyond which none is given up: the search has to end */

/* All but `ops` in thousandths. */
typedef struct shape {
    unsigned ops, loss, doubling, late, timeouts, crashes, write_errors, room;
    unsigned deletes, collecting, changing, forwards, given;
} shape_t;

static const shape_t shapes[] = {
    {.ops = 10, .late = 100, .timeouts = 10},
    {.ops = 10, .loss = 150, .doubling = 200, .timeouts = 40},
    {.ops = 10, .late = 100, .timeouts = 10, .crashes = 40, .write_errors = 150, .room = 10},
    {.ops = 12, .late = 100, .timeouts = 10, .deletes = 400, .collecting = 150, .room = 20, .given = 300},
    {.ops = 12, .late = 300, .timeouts = 10, .deletes = 400, .collecting = 250, .forwards = 300},
    {.ops = 10, .late = 200, .timeouts = 30, .changing = 30},
    {.ops = 12, .late = 250, .timeouts = 20, .deletes = 300, .collecting = 200, .changing = 50, .given = 300},
    {.ops = 10, .loss = 100, .timeouts = 20, .room = 40, .deletes = 400, .collecting = 300, .changing = 15},
    {.ops = 36, .late = 100, .timeouts = 20, .forwards = 700},
    {.ops = 36, .late = 150, .timeouts = 15, .crashes = 3, .forwards = 300, .given = 300},
    {20, 50, 100, 100, 20, 10, 50, 10, 250, 100, 20, 300, 200},
};

typedef struct schedule {
    world_t world;
    cake__random_t random;
    shape_t shape;
    unsigned lagging;   /* an acceptor, or none */
    unsigned patience;  /* one step in so many is for a late message */
    unsigned eagerness; /* to begin operations, in thousandths */
    uint64_t clock;     /* of ids: it stands, or has a tick a step, or jumps */
    uint64_t tick;
    unsigned touches;             /* in thousandths */
    unsigned proposals;           /* So many thousandths of the steps try to end a joint epoch. */
    message_t late[MESSAGES_MAX]; /* they take much longer than others */
    unsigned late_count, sorted;  /* so many messages of the world are known not to be late */
} schedule_t;

static unsigned below(schedule_t *schedule, uint64_t bound)
{
    return (unsigned)cake__random_below(&schedule->random, bound);
}

static bool happens(schedule_t *schedule, unsigned thousandths)
{
    return thousandths != 0 && below(schedule, 1000) < thousandths;
}

static unsigned draw_via(schedule_t *schedule)
{
    if (!happens(schedule, schedule->shape.forwards))
        return NOBODY;
    return below(schedule, 2) * below(schedule, CLIENTS);
}

/* What the last operation that knew both value and version was told, or an earlier one. */
static const op_t *draw_seen(schedule_t *schedule)
{
    static const op_t nothing;
    const world_t *world = &schedule->world;
    for (unsigned i = world->op_count; i-- > 0;) {
        const op_t *op = &world->ops[i];
        const bool knows = !keeps_value(op->change.verb) && op->outcome.err == 0;
        if ((world->answered >> i & 1) != 0 && knows && !happens(schedule, 200))
            return op;
    }
    return &nothing;
}

static void begin_op(schedule_t *schedule)
{
    static const cake__paxos_verb_t verbs[] = {CAKE__PAXOS_READ,  CAKE__PAXOS_READ, CAKE__PAXOS_READ, CAKE__PAXOS_PUT,
                                               CAKE__PAXOS_PUT,   CAKE__PAXOS_PUT,  CAKE__PAXOS_ADD,  CAKE__PAXOS_ADD,
                                               CAKE__PAXOS_RENEW, CAKE__PAXOS_END};
    const op_t *seen = draw_seen(schedule);
    const uint64_t values[CAKE__PAXOS_VERBS] = {[CAKE__PAXOS_READ] = seen->value,
                                                [CAKE__PAXOS_PUT] = (uint64_t)seen->change.number,
                                                [CAKE__PAXOS_ADD] = (uint64_t)seen->outcome.number};
    const uint64_t value = values[seen->change.verb];
    cake__paxos_change_t change = {.verb = verbs[below(schedule, CAKE_COUNT_OF(verbs))]};
    if (happens(schedule, schedule->shape.deletes))
        change.verb = CAKE__PAXOS_DELETE;
    else if (happens(schedule, schedule->touches))
        change.verb = CAKE__PAXOS_TOUCH;
    change.since = schedule->clock - below(schedule, schedule->clock / 4);
    if (change.verb == CAKE__PAXOS_END) {
        change.expected = seen->lease.id | 1;
        change.ttl_ms = seen->lease.ttl_ms;
    } else if (change.verb != CAKE__PAXOS_READ) {
        change.condition = happens(schedule, 500) ? CAKE__PAXOS_ALWAYS : below(schedule, CAKE__PAXOS_CONDITIONS);
        change.expected = value == 0 ? 0 : seen->outcome.version;
        change.ttl_ms = (uint64_t)below(schedule, 2) * (schedule->world.op_count + 1);
        change.keeps_lease = !keeps_value(change.verb) && happens(schedule, 300);
        change.twins = happens(schedule, schedule->shape.given) ? CAKE__TWINS_GIVEN : CAKE__TWINS_NONE;
    }
    const unsigned op = op_new(&schedule->world, change, value), node = below(schedule, CLIENTS);
    (void)call_begin(&schedule->world, op, node, draw_via(schedule));
}

static void retry_given(schedule_t *schedule)
{
    world_t *world = &schedule->world;
    const unsigned op = below(schedule, world->op_count), node = below(schedule, CLIENTS);
    if (world->op_count > 0 && world->ops[op].change.twins == CAKE__TWINS_GIVEN)
        (void)call_begin(world, op, node, draw_via(schedule));
}

static bool may_give_up(const world_t *world)
{
    return (int)world->op_count - __builtin_popcountll(world->answered | world->void_ops) <= UNKNOWN_MAX;
}

static void time_out(schedule_t *schedule)
{
    world_t *world = &schedule->world;
    unsigned open[CALLS_MAX], count = 0;
    for (unsigned i = 0; i < world->call_count; i++)
        if (world->calls[i].state != ENDED && world->calls[i].state != MAILED)
            open[count++] = i;
    if (count == 0)
        return;
    const unsigned at = open[below(schedule, count)];
    const call_t *call = &world->calls[at];
    if (happens(schedule, 400) && may_give_up(world))
        call_fail(world, at);
    else if (call->state == QUEUED || call->state == TAKEN)
        node_again(world, call->node);
    else
        call_wake(world, at, draw_via(schedule));
}

static void crash(schedule_t *schedule)
{
    world_t *world = &schedule->world;
    const unsigned at = below(schedule, ACCEPTORS);
    if (happens(schedule, 700))
        acceptor_crash(world, at, happens(schedule, 700));
    else if (may_give_up(world))
        node_crash(world, at, below(schedule, cake__min_u64(world->nodes[at].highest, 100)));
}

/* Mostly three, of which one or two are new. */
static void change_acceptors(schedule_t *schedule)
{
    unsigned wanted = below(schedule, 1u << ACCEPTORS);
    while (__builtin_popcount(wanted) != 3 && happens(schedule, 900))
        wanted = below(schedule, 1u << ACCEPTORS);
    mover_begin(&schedule->world, wanted);
}

/* Any coordinator may revert at any time. The mover's own proposal then misses the same acceptors. */
static void propose_successor(schedule_t *schedule)
{
    successor_t *successor = &schedule->world.successor;
    successor->missing_prepares = below(schedule, 1u << ACCEPTORS);
    successor->missing_prepares &= below(schedule, 1u << ACCEPTORS);
    successor->missing_accepts = below(schedule, 1u << ACCEPTORS);
    successor_propose(&schedule->world, happens(schedule, successor->has_moved ? 500 : 200) ? REVERT : COMPLETION);
}

static void deliver_one(schedule_t *schedule)
{
    world_t *world = &schedule->world;
    for (unsigned i = world->message_count; i-- > schedule->sorted;) {
        const message_t *message = &world->messages[i];
        const bool lags = message->acceptor == schedule->lagging && message->verdict == QUESTION;
        if (happens(schedule, lags ? 600 : schedule->shape.late) && schedule->late_count < MESSAGES_MAX)
            schedule->late[schedule->late_count++] = take_message(world, i);
    }
    message_t message;
    const bool is_late = schedule->late_count > 0 && below(schedule, schedule->patience) == 0;
    const bool is_there = is_late || world->message_count > 0;
    if (is_late) {
        const unsigned at = below(schedule, schedule->late_count);
        message = schedule->late[at];
        schedule->late[at] = schedule->late[--schedule->late_count];
    } else if (is_there) {
        message = take_message(world, below(schedule, world->message_count));
    }
    schedule->sorted = world->message_count;
    if (!is_there && happens(schedule, 50))
        time_out(schedule);
    if (!is_there || happens(schedule, schedule->shape.loss))
        return;
    if (happens(schedule, schedule->shape.doubling))
        post(world, message);
    deliver(world, &message, happens(schedule, schedule->shape.write_errors));
}

static unsigned count_waiting(const world_t *world)
{
    unsigned count = 0;
    for (unsigned i = 0; i < world->call_count; i++)
        count += world->calls[i].state != ENDED && world->calls[i].sender == NOBODY && world->calls[i].op != NOBODY;
    return count;
}

/* False: all operations have ended. */
static bool step(schedule_t *schedule)
{
    world_t *world = &schedule->world;
    const shape_t *shape = &schedule->shape;
    schedule->clock += schedule->tick;
    if (happens(schedule, schedule->eagerness) && count_waiting(world) < 4) {
        if (world->op_count == shape->ops && count_waiting(world) == 0)
            return false;
        if (world->op_count < shape->ops)
            begin_op(schedule);
        if (happens(schedule, 2 * shape->given))
            retry_given(schedule);
    }
    if (happens(schedule, shape->crashes))
        crash(schedule);
    if (happens(schedule, shape->timeouts))
        time_out(schedule);
    if (happens(schedule, shape->room)) {
        const unsigned at = below(schedule, ACCEPTORS);
        acceptor_make_room(world, at, happens(schedule, 200) ? below(schedule, schedule->clock + 5) : 0);
    }
    if (happens(schedule, shape->collecting))
        collect_begin(world, below(schedule, ACCEPTORS));
    if (happens(schedule, shape->changing))
        change_acceptors(schedule);
    if (happens(schedule, shape->changing))
        node_learn(world, below(schedule, NODES), world->epoch);
    if (world->mover.stage != RESTING && happens(schedule, 10))
        mover_list(world);
    if (happens(schedule, schedule->proposals))
        propose_successor(schedule);
    deliver_one(schedule);
    return true;
}

/* Once all is mended an operation succeeds, at a node that knows nothing of what has happened. */
static void end_quietly(schedule_t *schedule, cake__paxos_verb_t verb)
{
    world_t *world = &schedule->world;
    for (unsigned i = 0; i < NODES; i++)
        node_crash(world, i, 0);
    world->message_count = 0;
    world->retries = 100;
    node_learn(world, 0, world->epoch);
    const unsigned op = op_new(world, (cake__paxos_change_t){.verb = verb, .keeps_lease = true}, 0);
    if (call_begin(world, op, 0, NOBODY) == NOBODY)
        return;
    while (world->message_count > 0) {
        const message_t message = take_message(world, below(schedule, world->message_count));
        deliver(world, &message, false);
    }
    expect(world, (world->answered >> op & 1) != 0, "an operation fails although all is mended");
}

const char *run_schedule(uint64_t seed, totals_t *totals)
{
    static const uint64_t ticks[] = {0, 0, 1, CAKE__PAXOS_SECOND / 16};
    static schedule_t schedule;
    world_t *world = &schedule.world;
    cake__random_init(&schedule.random, seed);
    schedule.shape = shapes[seed % CAKE_COUNT_OF(shapes)];
    schedule.shape.ops -= below(&schedule, schedule.shape.ops / 2);
    schedule.touches = seed / CAKE_COUNT_OF(shapes) % 8 == 7 ? 250 : 0;
    schedule.proposals = seed / CAKE_COUNT_OF(shapes) % 8 == 6 && schedule.shape.changing != 0 ? 200 : 0;
    schedule.lagging = below(&schedule, ACCEPTORS + 1);
    schedule.patience = 5u << below(&schedule, 5);
    schedule.eagerness = 20u << below(&schedule, 3);
    schedule.tick = ticks[below(&schedule, CAKE_COUNT_OF(ticks))];
    schedule.clock = schedule.late_count = schedule.sorted = 0;
    world_init(world, happens(&schedule, 850) ? 3 : 1 + below(&schedule, ACCEPTORS));
    world->retries = STEPS_MAX;
    for (unsigned i = 0; i < NODES; i++)
        world->nodes[i].highest = below(&schedule, 2) == 0 ? 0 : below(&schedule, 60);
    for (unsigned i = 0; i < STEPS_MAX && world->broken == NULL && step(&schedule);)
        i++;
    totals->ops += world->op_count;
    totals->answered += (unsigned)__builtin_popcountll(world->answered);
    totals->collected += world->removed.number != 0;
    totals->changes += (world->epoch - 1) / 2;
    totals->reverts += world->reverts;
    totals->overflowed += world->removed.number == 0 && row_at(world->chosen)->is.lost != 0;
    end_quietly(&schedule, CAKE__PAXOS_READ);
    end_quietly(&schedule, CAKE__PAXOS_ADD);
    end_quietly(&schedule, CAKE__PAXOS_READ);
    check_history(world);
    return world->broken;
}
