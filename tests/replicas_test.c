/* docs/internals/quorums.md as a model, explored in full: a few replicas, a few events, every order of them.
 * ctest: no-tsan: one thread
 *
 * A node that is cut off or down is one to which nothing happens for a while; so no event is needed for that. Whatever
 * one node learns from another is an event of its own, and so is each answer to the one write that there is. In every
 * state after that write was acknowledged, no majority that a read would take may lack it.
 *
 *   test-replicas         what CI runs: the smaller cases, and each part of the rule left out, which has to be noticed
 *   test-replicas full    all cases: some minutes, and up to 3 GB
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "store/replicas/majority.h"

#define NODES_MAX 5

typedef enum { NOT_BEGUN, UNDER_WAY, ACKNOWLEDGED } write_phase_t;

/* What is left out of the rule. */
typedef enum {
    NOTHING,
    DISK_IDENTITY,   /* a node with a new disk goes on with the number of the old one */
    SETTLING,        /* a node counts by each registry as soon as it knows it */
    OLDER_REGISTRY,  /* only more than half of the new registry is asked before it counts */
    SAME_REGISTRY,   /* answers count whatever replicas their node knows */
    CATCHING_UP,     /* the others know the new registry, but nothing is pulled from them */
    FORGOTTEN_COUNT, /* those that were forgotten are left out at once */
    OWN_BASE,        /* who comes from another data centre goes on with the registry that is known there */
    REPLACED_DISKS,  /* A node does not ask the others which disks they have seen replaced. */
    PART_COUNT
} part_t;

typedef struct {
    uint8_t registry[NODES_MAX]; /* lengths, as src/store/replicas/registry.c has them */
    uint8_t base[NODES_MAX];     /* the registry by which it counted last, if it has_base */
    uint8_t replaced[NODES_MAX]; /* This is the greatest known length of the earlier disks of each node. */
    uint8_t caught;              /* whom it has caught up with since both know `registry` */
    bool is_part, has_base, has_write;
    bool is_newcomer; /* The node has taken a length, but has never settled. */
} node_t;

typedef struct {
    node_t nodes[NODES_MAX];
    uint8_t next_length[NODES_MAX]; /* no disk takes the number of another */
    uint8_t phase, writer, answered;
    uint8_t losses, forgets, joins; /* events left */
} state_t;

typedef struct {
    const char *name;
    int nodes, old; /* the last ones, from `old` on, are new */
    uint8_t losses, forgets;
    /* A write with all its answers is one event, and so is catching up with all that settling takes. That leaves out
     * what may happen in between, and so much that five replicas can be explored. */
    bool is_at_once;
    /* The nodes are those of one data centre, as local_quorum counts them. New ones join by a replica in another one,
     * which has nothing that was acknowledged here alone. (Who leaves the data centre is forgotten here.) */
    bool are_local;
    /* The search begins when the new nodes have joined without the first node. Only the first node has not heard of
     * them, and no node has settled since. Only the new nodes lose their disks, and only after the write. */
    bool has_grown;
} case_t;

typedef struct {
    const case_t *what;
    part_t without;
    state_t *stack;
    size_t count, capacity;
    uint64_t *seen;
    size_t seen_count, seen_capacity;
    bool is_broken;
} search_t;

/* ---- states that were seen ----------------------------------------------------------------------------------------*/

static uint64_t fingerprint(const state_t *state)
{
    const uint8_t *bytes = (const uint8_t *)state;
    uint64_t hash = 0x9e3779b97f4a7c15;
    for (size_t i = 0; i < sizeof *state; i++) {
        hash = (hash ^ bytes[i]) * 0xff51afd7ed558ccd;
        hash ^= hash >> 32;
    }
    return hash == 0 ? 1 : hash;
}

static bool insert(uint64_t *table, size_t capacity, uint64_t hash)
{
    size_t at = hash & (capacity - 1);
    while (table[at] != 0 && table[at] != hash)
        at = (at + 1) & (capacity - 1);
    bool is_new = table[at] == 0;
    table[at] = hash;
    return is_new;
}

static void push(search_t *search, const state_t *state)
{
    if (2 * search->seen_count >= search->seen_capacity) {
        size_t capacity = search->seen_capacity == 0 ? 1u << 16 : 2 * search->seen_capacity;
        uint64_t *table = calloc(capacity, sizeof *table);
        assert_non_null(table);
        for (size_t i = 0; i < search->seen_capacity; i++) {
            if (search->seen[i] != 0)
                (void)insert(table, capacity, search->seen[i]);
        }
        free(search->seen);
        search->seen = table;
        search->seen_capacity = capacity;
    }
    if (!insert(search->seen, search->seen_capacity, fingerprint(state)))
        return;
    search->seen_count++;
    if (search->count == search->capacity) {
        search->capacity = search->capacity == 0 ? 1024 : 2 * search->capacity;
        search->stack = realloc(search->stack, search->capacity * sizeof *state);
        assert_non_null(search->stack);
    }
    search->stack[search->count++] = *state;
}

/* ---- the rule -----------------------------------------------------------------------------------------------------*/

static bool is_same(const uint8_t *a, const uint8_t *b)
{
    return memcmp(a, b, NODES_MAX) == 0;
}

static bool is_replica(const node_t *by, int id)
{
    return by->registry[id] % 2 == 1;
}

static int count_replicas(const node_t *by)
{
    int count = 0;
    for (int i = 0; i < NODES_MAX; i++)
        count += is_replica(by, i);
    return count;
}

/* It counts by the registry that it knows. */
static bool is_settled(const search_t *search, const node_t *node)
{
    return node->has_base && (search->without == SETTLING || is_same(node->base, node->registry));
}

static cake__transition_t count_transition(const search_t *search, const node_t *node, int self)
{
    cake__transition_t transition = {0};
    for (int i = 0; i < NODES_MAX; i++) {
        uint32_t before = node->base[i], now = node->registry[i];
        if (search->without == OLDER_REGISTRY)
            before = now;
        if (search->without == FORGOTTEN_COUNT && now % 2 == 0)
            before = now;
        cake__transition_count(&transition, before, node->replaced[i], now, i == self || (node->caught >> i & 1) != 0);
    }
    return transition;
}

static bool is_open(const search_t *search, const node_t *node, int self)
{
    const cake__transition_t transition = count_transition(search, node, self);
    return cake__transition_is_open(&transition);
}

static void take_replaced(const search_t *search, node_t *node, const node_t *from)
{
    for (int i = 0; i < NODES_MAX && search->without != REPLACED_DISKS; i++)
        node->replaced[i] = from->replaced[i] > node->replaced[i] ? from->replaced[i] : node->replaced[i];
}

static void adopt_registry(node_t *node)
{
    memcpy(node->base, node->registry, NODES_MAX);
    node->has_base = true;
    node->is_newcomer = false;
}

/* The registry of a node has changed. What its write was told before is counted anew. */
static void change(state_t *state, int id)
{
    state->nodes[id].caught = 0;
    if (state->phase == UNDER_WAY && state->writer == id)
        state->answered = (uint8_t)(1u << id);
}

static void claim(const search_t *search, state_t *state, int id)
{
    node_t *node = &state->nodes[id];
    if (search->without == DISK_IDENTITY && is_replica(node, id))
        return;
    while (state->next_length[id] <= node->registry[id])
        state->next_length[id] += CAKE__DISK_STEP;
    node->registry[id] = state->next_length[id];
    state->next_length[id] += CAKE__DISK_STEP;
}

/* ---- events -------------------------------------------------------------------------------------------------------*/

static void learn(search_t *search, const state_t *state, int id, int from)
{
    state_t next = *state;
    node_t *node = &next.nodes[id];
    const node_t *other = &state->nodes[from];
    bool is_refuted = node->is_part && other->registry[id] > node->registry[id];
    bool is_forgotten = is_refuted && other->registry[id] == node->registry[id] + 1;
    for (int i = 0; i < NODES_MAX; i++) {
        if (other->registry[i] <= node->registry[i])
            continue;
        if (i != id && !cake__is_same_disk(node->registry[i], other->registry[i]))
            node->replaced[i] = node->registry[i] > node->replaced[i] ? node->registry[i] : node->replaced[i];
        node->registry[i] = other->registry[i];
    }
    if (is_same(node->registry, state->nodes[id].registry))
        return;
    if (is_forgotten)
        node->registry[id]++;
    else if (is_refuted)
        claim(search, &next, id);
    change(&next, id);
    push(search, &next);
}

/* A node with nothing takes over all that a replica has. If that one counts by the registry that both know, so does the
 * new one from then on; only then it takes a number, which changes the registry. */
static void join(search_t *search, const state_t *state, int id, int from)
{
    state_t next = *state;
    node_t *node = &next.nodes[id];
    const node_t *other = &state->nodes[from];
    if (node->is_part || !other->is_part || !is_same(node->registry, other->registry))
        return;
    node->is_part = node->is_newcomer = true;
    node->has_write = other->has_write && !search->what->are_local;
    node->has_base = is_settled(search, other) || search->what->are_local;
    if (node->has_base && (!search->what->are_local || search->without == OWN_BASE))
        memcpy(node->base, other->base, NODES_MAX);
    claim(search, &next, id);
    change(&next, id);
    push(search, &next);
}

/* With one that is settled it has all that was acknowledged before, and is settled, too. */
static void catch_up(search_t *search, const state_t *state, int id, int with)
{
    state_t next = *state;
    node_t *node = &next.nodes[id];
    const node_t *other = &state->nodes[with];
    if (!node->is_part || !other->is_part || !is_same(node->registry, other->registry))
        return;
    node->caught |= (uint8_t)(1u << with);
    if (search->without != CATCHING_UP)
        node->has_write |= other->has_write;
    take_replaced(search, node, other);
    if (is_settled(search, other))
        adopt_registry(node);
    push(search, &next);
}

static void settle(search_t *search, const state_t *state, int id)
{
    state_t next = *state;
    node_t *node = &next.nodes[id];
    if (!node->has_base || is_same(node->base, node->registry) || !is_open(search, node, id))
        return;
    adopt_registry(node);
    push(search, &next);
}

/* Replicas that know the same ones as this node, which is one of them; for answers, those that count. */
static uint32_t find_agreeing(const search_t *search, const state_t *state, int id, bool is_for_answers)
{
    bool are_all = is_for_answers && search->without == SAME_REGISTRY;
    uint32_t agreeing = 0;
    for (int i = 0; i < NODES_MAX; i++) {
        const node_t *node = &state->nodes[i];
        bool counts = node->is_part && is_replica(&state->nodes[id], i);
        agreeing |= (uint32_t)(counts && (are_all || is_same(node->registry, state->nodes[id].registry))) << i;
    }
    return agreeing;
}

/* A newcomer counts toward a majority without sending its data. */
static void settle_at_once(search_t *search, const state_t *state, int id)
{
    uint32_t agreeing = find_agreeing(search, state, id, false);
    const node_t *node = &state->nodes[id];
    if (!node->is_part || (node->has_base && is_same(node->base, node->registry)))
        return;
    for (uint32_t with = agreeing; with != 0; with = (with - 1) & agreeing) {
        state_t next = *state;
        node_t *settled = &next.nodes[id];
        node_t informed = *node;
        bool has_followed = false, have_joined_write = false, have_write = false;
        if ((with >> id & 1) == 0)
            continue;
        for (int i = 0; i < NODES_MAX; i++) {
            const node_t *other = &state->nodes[i];
            if ((with >> i & 1) == 0)
                continue;
            has_followed |= is_settled(search, other);
            have_write |= other->has_write;
            have_joined_write |= other->has_write && !other->is_newcomer;
            take_replaced(search, &informed, other);
        }
        informed.caught = (uint8_t)with;
        const cake__transition_t transition = count_transition(search, &informed, id);
        if (!has_followed && !(node->has_base && cake__transition_is_open(&transition)))
            continue;
        if (search->without != CATCHING_UP)
            settled->has_write |= cake__transition_has_majority(&transition) ? have_joined_write : have_write;
        adopt_registry(settled);
        push(search, &next);
    }
}

static void write_at_once(search_t *search, const state_t *state, int id)
{
    uint32_t agreeing = find_agreeing(search, state, id, true);
    if (state->phase != NOT_BEGUN || !is_settled(search, &state->nodes[id]))
        return;
    for (uint32_t on = agreeing; on != 0; on = (on - 1) & agreeing) {
        state_t next = *state;
        int count = 0;
        for (int i = 0; i < NODES_MAX; i++) {
            bool counts = (on >> i & 1) != 0 && is_settled(search, &state->nodes[i]);
            count += counts;
            next.nodes[i].has_write |= counts;
        }
        next.phase = ACKNOWLEDGED;
        if ((on >> id & 1) != 0 && 2 * count > count_replicas(&state->nodes[id]))
            push(search, &next);
    }
}

static void write_at(search_t *search, const state_t *state, int id)
{
    state_t next = *state;
    if (state->phase != NOT_BEGUN || !is_settled(search, &state->nodes[id]))
        return;
    next.phase = UNDER_WAY;
    next.writer = (uint8_t)id;
    next.answered = (uint8_t)(1u << id);
    next.nodes[id].has_write = true;
    push(search, &next);
}

/* The node has the write on disk, and its answer arrives; or it says for the first time that it knows the replicas that
 * the writer knows. */
static void answer(search_t *search, const state_t *state, int id)
{
    state_t next = *state;
    const node_t *writer = &state->nodes[state->writer];
    bool counts = search->without == SAME_REGISTRY || is_same(state->nodes[id].registry, writer->registry);
    if (state->phase != UNDER_WAY || !is_settled(search, &state->nodes[id]) || !counts)
        return;
    next.nodes[id].has_write = true;
    next.answered |= (uint8_t)(1u << id);
    push(search, &next);
}

static void acknowledge(search_t *search, const state_t *state)
{
    state_t next = *state;
    const node_t *writer = &state->nodes[state->writer];
    int count = 0;
    if (state->phase != UNDER_WAY || !is_settled(search, writer))
        return;
    for (int i = 0; i < NODES_MAX; i++)
        count += is_replica(writer, i) && (state->answered >> i & 1) != 0;
    if (2 * count <= count_replicas(writer))
        return;
    next.phase = ACKNOWLEDGED;
    next.writer = next.answered = 0;
    push(search, &next);
}

static void lose_disk(search_t *search, const state_t *state, int id)
{
    state_t next = *state;
    if (state->losses == 0 || !state->nodes[id].is_part || (state->phase == UNDER_WAY && state->writer == id))
        return;
    if (search->what->has_grown && (id < search->what->old || state->phase != ACKNOWLEDGED))
        return;
    next.losses--;
    next.nodes[id] = (node_t){0};
    push(search, &next);
}

static void forget(search_t *search, const state_t *state, int by, int id)
{
    state_t next = *state;
    if (state->forgets == 0 || !state->nodes[by].is_part || !is_replica(&state->nodes[by], id))
        return;
    next.forgets--;
    next.nodes[by].registry[id]++;
    change(&next, by);
    push(search, &next);
}

/* ---- the promise --------------------------------------------------------------------------------------------------*/

/* Whether a read at a quorum on this node can miss the write: more than half of the replicas that it knows know the
 * same ones, and lack the write. */
static bool can_miss(const search_t *search, const state_t *state, int id)
{
    const node_t *reader = &state->nodes[id];
    int lacking = 0;
    if (!is_settled(search, reader) || reader->has_write)
        return false;
    for (int i = 0; i < NODES_MAX; i++) {
        const node_t *node = &state->nodes[i];
        bool counts = search->without == SAME_REGISTRY || is_same(node->registry, reader->registry);
        lacking += is_replica(reader, i) && is_settled(search, node) && counts && !node->has_write;
    }
    return 2 * lacking > count_replicas(reader);
}

static void step(search_t *search, const state_t *state)
{
    int count = search->what->nodes;
    for (int i = 0; i < count && state->phase == ACKNOWLEDGED; i++)
        search->is_broken |= can_miss(search, state, i);
    acknowledge(search, state);
    for (int i = 0; i < count; i++) {
        if (search->what->is_at_once) {
            settle_at_once(search, state, i);
            write_at_once(search, state, i);
        } else {
            settle(search, state, i);
            write_at(search, state, i);
            answer(search, state, i);
        }
        lose_disk(search, state, i);
        for (int k = 0; k < count; k++) {
            if (k == i)
                continue;
            learn(search, state, i, k);
            join(search, state, i, k);
            if (!search->what->is_at_once)
                catch_up(search, state, i, k);
            forget(search, state, i, k);
        }
    }
}

static void grow(const search_t *search, state_t *state)
{
    for (int id = search->what->old; id < search->what->nodes; id++) {
        state->nodes[id] = state->nodes[0];
        state->nodes[id].is_newcomer = true;
        claim(search, state, id);
    }
    for (int id = search->what->old; id < search->what->nodes; id++) {
        for (int i = 1; i < search->what->nodes; i++)
            state->nodes[i].registry[id] = state->nodes[id].registry[id];
    }
}

/* Whether the promise holds in every state that can be reached. */
static bool holds(const case_t *what, part_t without, size_t *states)
{
    search_t search = {.what = what, .without = without};
    state_t first = {0};
    first.losses = what->losses;
    first.forgets = what->forgets;
    for (int i = 0; i < what->nodes; i++)
        first.next_length[i] = (i < what->old ? 2 : 1) * CAKE__DISK_STEP + 1;
    for (int i = 0; i < what->old; i++) {
        first.nodes[i].is_part = first.nodes[i].has_base = true;
        for (int k = 0; k < what->old; k++)
            first.nodes[i].registry[k] = first.nodes[i].base[k] = CAKE__DISK_STEP + 1;
    }
    if (what->has_grown)
        grow(&search, &first);
    push(&search, &first);
    while (search.count > 0 && !search.is_broken) {
        state_t state = search.stack[--search.count];
        step(&search, &state);
    }
    *states = search.seen_count;
    free(search.stack);
    free(search.seen);
    return !search.is_broken;
}

static const case_t cases[] = {
    {"three, one loses its disk", 3, 3, 1, 0, false, false, false},
    {"three, one is forgotten and comes back", 3, 3, 0, 1, false, false, false},
    {"three and a new one, one loses its disk", 4, 3, 1, 0, true, false, false},
    {"three and a new one, one is forgotten and comes back", 4, 3, 0, 1, true, false, false},
    {"three and two new ones", 5, 3, 0, 0, true, false, false},
    {"one and three new ones", 4, 1, 0, 0, true, false, false},
    {"five, one is forgotten and comes back", 5, 5, 0, 1, true, false, false},
    {"three here and one from elsewhere, one loses its disk", 4, 3, 1, 0, true, true, false},
    {"three here and one from elsewhere, one leaves and comes back", 4, 3, 0, 1, true, true, false},
    {"three here and two from elsewhere", 5, 3, 0, 0, true, true, false},
};

static const case_t large_cases[] = {
    {"three have grown to five, both new ones lose their disks", 5, 3, 2, 0, true, false, true},
    {"four, two are forgotten and come back", 4, 4, 0, 2, true, false, false},
    {"five, one is forgotten and comes back, one loses its disk", 5, 5, 1, 1, true, false, false},
    {"five, two lose their disks", 5, 5, 2, 0, true, false, false},
    {"three and a new one, step by step", 4, 3, 0, 0, false, false, false},
    {"four, one loses its disk, step by step", 4, 4, 1, 0, false, false, false},
};

/* Too large to be explored whole; but what is left out soon shows in it. */
static const case_t two_of_five = {"five, two are forgotten and come back", 5, 5, 0, 2, true, false, false};

static void a_read_sees_what_was_acknowledged_before(void **state)
{
    size_t states;
    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
        assert_true(holds(&cases[i], NOTHING, &states));
}

static void no_part_of_the_rule_can_be_left_out(void **state)
{
    static const struct {
        part_t part;
        const case_t *shows_in;
    } parts[] = {
        {DISK_IDENTITY, &cases[0]},    {SETTLING, &cases[0]},
        {OLDER_REGISTRY, &cases[0]},   {CATCHING_UP, &cases[0]},
        {SAME_REGISTRY, &two_of_five}, {FORGOTTEN_COUNT, &two_of_five},
        {OWN_BASE, &cases[7]},         {REPLACED_DISKS, &large_cases[0]},
    };
    size_t states;
    (void)state;
    assert_int_equal(sizeof parts / sizeof parts[0], PART_COUNT - 1);
    for (size_t i = 0; i < sizeof parts / sizeof parts[0]; i++)
        assert_false(holds(parts[i].shows_in, parts[i].part, &states));
}

static int explore(const case_t *explored, size_t count)
{
    int broken = 0;
    for (size_t i = 0; i < count; i++) {
        size_t states;
        bool is_kept = holds(&explored[i], NOTHING, &states);
        printf("%s: %s, %zu states\n", explored[i].name, is_kept ? "holds" : "BROKEN", states);
        fflush(stdout);
        broken += !is_kept;
    }
    return broken;
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_read_sees_what_was_acknowledged_before),
        cmocka_unit_test(no_part_of_the_rule_can_be_left_out),
    };
    if (argc > 1 && strcmp(argv[1], "full") == 0)
        return explore(cases, sizeof cases / sizeof cases[0]) +
               explore(large_cases, sizeof large_cases / sizeof large_cases[0]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
