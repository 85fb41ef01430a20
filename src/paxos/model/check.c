/* check.c: the invariants, and the search for an order of the operations (Wing and Gong, with memory). That one knows
 * only what clients were told, and of this no version, unless one has touched the register: nothing else shows that. */
#include "paxos/model/world.h"

#include "base/map.h"

#include <inttypes.h>
#include <stdio.h>

#define TRIED_MAX (1u << 18)

void expect(world_t *world, bool holds, const char *otherwise)
{
    if (!holds && world->broken == NULL)
        world->broken = otherwise;
}

void check_acceptor(world_t *world, const acceptor_t *before, const acceptor_t *after)
{
    const cake__acceptor_t *all = &after->all;
    expect(world, all->floor >= before->all.floor && all->bound >= before->all.bound && all->gone >= before->all.gone,
           "floor, bound or gone has fallen");
    expect(world, all->floor <= all->bound && after->key_state.promised.number <= all->bound,
           "the floor or a promise is above the bound");
    const known_row_t *row = row_at(after->disk.row);
    for (unsigned i = 0; i < ACCEPTORS; i++) {
        const known_row_t *other = row_at(world->acceptors[i].disk.row);
        expect(world, cake__ballot_compare(other->is.ballot, row->is.ballot) != 0 || other == row,
               "one ballot has two rows");
    }
}

void check_chosen(world_t *world, row_id_t row)
{
    const bool is_later = cake__ballot_compare(row_at(row)->is.ballot, row_at(world->chosen)->is.ballot) > 0;
    const uint64_t first = is_later ? world->chosen : row, last = is_later ? row : world->chosen;
    uint64_t ancestor = last;
    while (ancestor != first && ancestor != 0)
        ancestor = row_at(ancestor)->base;
    expect(world, ancestor == first || cake__ballot_compare(world->removed, row_at(first)->is.ballot) >= 0,
           "a chosen row is no ancestor of a later one");
    world->chosen = last;
}

static bool makes_version(const op_t *op)
{
    return op->outcome.err == 0 && op->change.verb != CAKE__PAXOS_READ && op->change.verb != CAKE__PAXOS_RENEW;
}

static void check_version(world_t *world, const op_t *op)
{
    for (unsigned i = 0; makes_version(op) && i < world->op_count; i++)
        expect(world, (op->before >> i & 1) == 0 || world->ops[i].outcome.version < op->outcome.version,
               "a version is not above those before it");
}

void check_outcome(world_t *world, const call_t *call)
{
    op_t *op = &world->ops[call->op];
    const cake__paxos_outcome_t *outcome = &call->change.outcome;
    const uint64_t bit = UINT64_C(1) << call->op;
    if (is_traced)
        printf("operation %u (verb %d, condition %d, twins %d): %s, version %" PRIu64 ", row = %" PRIx64 "\n", call->op,
               op->change.verb, op->change.condition, call->change.twins, cake_strerror(outcome->err), outcome->version,
               value_of(call->row));
    if (outcome->err == CAKE_ENOTENOUGHNODES && op->change.twins != CAKE__TWINS_GIVEN)
        world->void_ops |= bit;
    if (outcome->err == CAKE_ENOTENOUGHNODES || outcome->err == CAKE_EUNCERTAIN)
        return;
    if ((world->answered & bit) != 0) {
        expect(world,
               outcome->err == op->outcome.err && outcome->version == op->outcome.version &&
                   outcome->number == op->outcome.number,
               "one id has two outcomes");
        return;
    }
    world->answered |= bit;
    op->outcome = *outcome;
    if (op->change.verb == CAKE__PAXOS_READ) {
        op->outcome.version = row_at(call->row)->is.version;
        op->value = value_of(call->row);
        op->lease = row_at(call->row)->is.lease;
    }
    check_version(world, op);
}

/* ---- the search -------------------------------------------------------------------------------------------------- */

typedef struct state {
    uint64_t done, value, lease; /* value 0: deleted */
    uint64_t version;            /* 0: nobody has been told it so far, or versions do not count */
} state_t;

static bool do_versions_count;

static bool is_expected(const op_t *op, const state_t *state)
{
    return state->value == op->expected_value &&
           (!do_versions_count || state->value == 0 || state->version == op->change.expected);
}

/* What a register on one machine would do. */
static int take(const op_t *op, state_t *state)
{
    const cake__paxos_change_t *change = &op->change;
    if ((change->condition == CAKE__PAXOS_IF_VERSION && !is_expected(op, state)) ||
        (change->condition == CAKE__PAXOS_IF_EXISTS && state->value == 0) ||
        (change->verb == CAKE__PAXOS_END && (state->lease == 0 || state->lease != change->ttl_ms)))
        return CAKE_ECONFLICT;
    if (state->value == 0 && change->verb != CAKE__PAXOS_PUT && change->verb != CAKE__PAXOS_ADD)
        return CAKE_ENOTFOUND;
    if (change->verb == CAKE__PAXOS_DELETE || change->verb == CAKE__PAXOS_END) {
        state->value = state->lease = state->version = 0;
        return 0;
    }
    if (!change->keeps_lease || state->value == 0)
        state->lease = change->ttl_ms;
    if (change->verb != CAKE__PAXOS_RENEW && do_versions_count)
        state->version = op->outcome.version;
    if (!keeps_value(change->verb))
        state->value = (change->verb == CAKE__PAXOS_ADD ? state->value : 0) + (uint64_t)change->number;
    return 0;
}

static bool fits(const op_t *op, bool is_answered, state_t *state)
{
    if (op->change.verb == CAKE__PAXOS_READ) {
        if (do_versions_count && state->version == 0)
            state->version = op->outcome.version;
        return is_answered && op->value == state->value && op->lease.ttl_ms == state->lease &&
               (!do_versions_count || op->outcome.version == state->version);
    }
    const int err = take(op, state);
    if (!is_answered)
        return err == 0;
    return err == op->outcome.err &&
           (err != 0 || op->change.verb != CAKE__PAXOS_ADD || (uint64_t)op->outcome.number == state->value);
}

static uint64_t search_number;

/* A state that another has put out of its place is only tried again. */
static bool is_new(const state_t *state)
{
    static uint64_t tried[TRIED_MAX];
    const uint64_t hash = cake__hash_bytes(state, sizeof *state) + search_number;
    const bool was_tried = tried[hash % TRIED_MAX] == hash;
    tried[hash % TRIED_MAX] = hash;
    return !was_tried;
}

/* Operations without an answer may be left out, and are tried last. */
static bool has_order(const world_t *world, state_t state)
{
    if ((world->answered & ~state.done) == 0)
        return true;
    if (!is_new(&state))
        return false;
    const uint64_t left = ((UINT64_C(1) << world->op_count) - 1) & ~state.done & ~world->void_ops;
    const uint64_t turns[] = {left & world->answered, left & ~world->answered};
    for (unsigned turn = 0; turn < 2; turn++) {
        for (uint64_t rest = turns[turn]; rest != 0; rest &= rest - 1) {
            const op_t *op = &world->ops[__builtin_ctzll(rest)];
            state_t next = {state.done | (rest & -rest), state.value, state.lease, state.version};
            if ((op->before & ~state.done) == 0 && fits(op, turn == 0, &next) && has_order(world, next))
                return true;
        }
    }
    return false;
}

void check_history(world_t *world)
{
    search_number++;
    do_versions_count = false;
    for (unsigned i = 0; i < world->op_count; i++)
        do_versions_count |= world->ops[i].change.verb == CAKE__PAXOS_TOUCH;
    if (world->broken == NULL)
        expect(world, has_order(world, (state_t){0}), "the history is not linearizable");
}
