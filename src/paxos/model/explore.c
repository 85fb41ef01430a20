/* explore.c: every interleaving of small cases, with three acceptors. A message that is lost is one that comes last.
 * Equal states are looked at once; they are told apart by 64 bits of a hash. */
#include "paxos/model/world.h"

#include "base/map.h"

#include <stdlib.h>

#define DEPTH_MAX 128u
#define SEEN_MAX  (1u << 22)

typedef struct small_case {
    const char *name;
    /* What is over before, at node 0; then what nodes 0 and 1 do, one thing after another. + adds, c creates if there
     * is nothing, d deletes, r reads, f adds by way of the other node, g adds under an id that both have. */
    const char *before, *scripts[2];
    unsigned retries, crashes, wakes; /* retries: of rounds that a majority has refused */
    bool collects;
    bool is_large; /* so only questions are lost, and no answers */
    bool overlaps; /* an operation does not wait for the one before, and answers take time, too */
} small_case_t;

static const small_case_t cases[] = {
    {"two create, and one tries again", "", {"c", "c"}, .retries = 1, .is_large = true},
    {"two add, and an acceptor crashes", "", {"+", "+"}, .crashes = 1, .is_large = true},
    {"two reads meet an addition", "", {"+", "rr"}, .wakes = 1},
    {"a promise for the next round meets a rival", "+", {"+", "+"}, .retries = 0},
    {"an id is given to two nodes", "", {"g", "g"}, .retries = 0},
    {"a forwarded addition is taken over", "", {"", "f"}, .wakes = 1},
    {"a deleted row is collected while two add", "+d", {"+", "+"}, .collects = true, .is_large = true},
    {"a change joins a round", "", {"dd", "+"}, .overlaps = true},
};

typedef struct place {
    unsigned begun[2], crashes, wakes, given;
    world_t world;
} place_t;

typedef struct explorer {
    const small_case_t *small;
    place_t *path;
    uint64_t *seen;
    uint64_t states;
    const char *broken;
} explorer_t;

static void visit(explorer_t *explorer, place_t *place);

static void begin(place_t *place, unsigned node, char letter)
{
    world_t *world = &place->world;
    cake__paxos_change_t change = {.verb = CAKE__PAXOS_ADD};
    if (letter == 'c')
        change = (cake__paxos_change_t){.verb = CAKE__PAXOS_PUT, .condition = CAKE__PAXOS_IF_VERSION};
    else if (letter == 'd' || letter == 'r')
        change.verb = letter == 'd' ? CAKE__PAXOS_DELETE : CAKE__PAXOS_READ;
    else if (letter == 'g')
        change.twins = CAKE__TWINS_GIVEN;
    const unsigned op = letter == 'g' && place->given != NOBODY ? place->given : op_new(world, change, 0);
    if (letter == 'g')
        place->given = op;
    (void)call_begin(world, op, node, letter == 'f' ? 1 - node : NOBODY);
}

/* ---- equal states ------------------------------------------------------------------------------------------------ */

static bool is_open(const cake__proposer_t *proposer)
{
    return proposer->phase == CAKE__PREPARING || proposer->phase == CAKE__ACCEPTING;
}

/* Not if nobody waits for its answer, and it would change nothing. */
static bool matters(const world_t *world, const message_t *message)
{
    const node_t *node = &world->nodes[message->node];
    if (message->kind == ASK)
        return world->calls[message->call].state == ASKING;
    if (message->kind > ACCEPT || (message->question == node->question && is_open(&node->proposer)))
        return true;
    const cake__ballot_t ballot = message->kind == PREPARE ? message->ballot : row_at(message->row)->is.ballot;
    return message->verdict == QUESTION &&
           cake__ballot_compare(ballot, world->acceptors[message->acceptor].key_state.accepted) > 0;
}

static uint64_t mix(uint64_t hash, uint64_t more)
{
    return cake__mix64(hash + 1) ^ more;
}

static void mix_poll(uint64_t hashes[3], const cake__poll_t *poll)
{
    for (unsigned i = 0; i < 3; i++) {
        const bool is_yes = (poll->yes >> i & 1) != 0;
        hashes[i] = mix(hashes[i], 2 * (poll->missed >> i & 1) + is_yes);
        if (is_yes)
            hashes[i] = mix(mix(hashes[i], poll->ballots[i].number), poll->ballots[i].run);
    }
}

/* Acceptors have no names in it: each has a hash of all that concerns it, and these are added. */
static uint64_t hash_of(place_t *place)
{
    world_t *world = &place->world;
    uint64_t hash = cake__hash_bytes(place, offsetof(place_t, world.floors)), hashes[3];
    for (unsigned i = 0; i < 3; i++)
        hashes[i] = mix(cake__hash_bytes(&world->acceptors[i], sizeof(acceptor_t)), world->floors[i]);
    for (unsigned i = world->message_count; i-- > 0;) {
        message_t message = world->messages[i];
        uint64_t *sum = message.kind < LETTER ? &hashes[message.acceptor] : &hash;
        message.acceptor = 0;
        if (matters(world, &world->messages[i]))
            *sum += cake__hash_bytes(&message, sizeof message);
        else
            (void)take_message(world, i);
    }
    for (unsigned i = 0; i < world->op_count; i++)
        hash = mix(hash, cake__hash_bytes(&world->ops[i], sizeof(op_t)));
    for (unsigned i = 0; i < world->call_count; i++) {
        hash = mix(hash, cake__hash_bytes(&world->calls[i], offsetof(call_t, poll)));
        if (world->calls[i].state == ASKING)
            mix_poll(hashes, &world->calls[i].poll);
    }
    for (unsigned i = 0; i < NODES; i++) {
        const node_t *node = &world->nodes[i];
        hash = mix(hash, cake__hash_bytes(node, offsetof(node_t, proposer.poll)));
        hash = mix(
            hash, cake__hash_bytes(&node->proposer.newest, sizeof node->proposer - offsetof(cake__proposer_t, newest)));
        if (is_open(&node->proposer))
            mix_poll(hashes, &node->proposer.poll);
    }
    return mix(mix(hash, world->retries), mix(hashes[0], 0) + mix(hashes[1], 0) + mix(hashes[2], 0)) | 1;
}

static bool is_new(explorer_t *explorer, uint64_t hash)
{
    size_t at = (hash >> 1) % SEEN_MAX;
    while (explorer->seen[at] != 0 && explorer->seen[at] != hash)
        at = (at + 1) % SEEN_MAX;
    const bool was_seen = explorer->seen[at] == hash;
    explorer->seen[at] = hash;
    return !was_seen;
}

/* ---- steps ------------------------------------------------------------------------------------------------------- */

/* A copy, which is the next place of the path. */
static place_t *branch(const explorer_t *explorer, place_t *place)
{
    const world_t *world = &place->world;
    place_t *next = place + 1;
    CAKE_ASSERT(next < explorer->path + DEPTH_MAX);
    memcpy(next, place, offsetof(place_t, world.ops) + world->op_count * sizeof(op_t));
    memcpy(next->world.calls, world->calls, world->call_count * sizeof(call_t));
    memcpy(next->world.messages, world->messages, world->message_count * sizeof(message_t));
    return next;
}

/* Unless operations overlap, an answer comes at once or never: what it leads to can be late in its place. */
static void try_message(explorer_t *explorer, place_t *place, unsigned at, bool is_answer_lost)
{
    place_t *next = branch(explorer, place);
    world_t *world = &next->world;
    const message_t message = take_message(world, at);
    const unsigned count = world->message_count;
    deliver(world, &message, false);
    if (!explorer->small->overlaps && message.kind < LETTER && world->message_count > count) {
        const message_t reply = take_message(world, count);
        if (!is_answer_lost)
            deliver(world, &reply, false);
    }
    visit(explorer, next);
}

static bool is_busy(const world_t *world, unsigned node)
{
    for (unsigned i = 0; i < world->call_count; i++)
        if (world->calls[i].node == node && world->calls[i].sender == NOBODY && world->calls[i].state != ENDED)
            return true;
    return false;
}

static void try_node(explorer_t *explorer, place_t *place, unsigned node)
{
    const char letter = explorer->small->scripts[node][place->begun[node]];
    if (letter != 0 && (explorer->small->overlaps || !is_busy(&place->world, node))) {
        place_t *next = branch(explorer, place);
        next->begun[node]++;
        begin(next, node, letter);
        visit(explorer, next);
    }
}

static void try_faults(explorer_t *explorer, place_t *place)
{
    place_t *next;
    for (unsigned i = 0; i < 3 && place->crashes > 0; i++) {
        next = branch(explorer, place);
        next->crashes--;
        acceptor_crash(&next->world, i, false);
        visit(explorer, next);
    }
    for (unsigned i = 0; i < place->world.call_count && place->wakes > 0; i++) {
        if (place->world.calls[i].state != ASKING && place->world.calls[i].state != FORWARDED)
            continue;
        next = branch(explorer, place);
        next->wakes--;
        call_wake(&next->world, i, NOBODY);
        visit(explorer, next);
    }
}

static void visit(explorer_t *explorer, place_t *place)
{
    world_t *world = &place->world;
    if (explorer->broken != NULL || !is_new(explorer, hash_of(place)))
        return;
    expect(world, ++explorer->states < SEEN_MAX / 2, "the case is too large");
    if (place != explorer->path && world->answered != place[-1].world.answered)
        check_history(world);
    explorer->broken = world->broken;
    try_node(explorer, place, 0);
    try_node(explorer, place, 1);
    try_faults(explorer, place);
    for (unsigned i = 0; i < world->message_count; i++) {
        try_message(explorer, place, i, false);
        if (!explorer->small->overlaps && !explorer->small->is_large)
            try_message(explorer, place, i, true);
    }
}

const char *case_name(unsigned number)
{
    return number < CAKE_COUNT_OF(cases) ? cases[number].name : NULL;
}

const char *explore(unsigned number, totals_t *totals)
{
    const small_case_t *small = &cases[number];
    explorer_t explorer = {small, calloc(DEPTH_MAX, sizeof(place_t)), calloc(SEEN_MAX, sizeof(uint64_t)), 0, NULL};
    CAKE_ASSERT(explorer.path != NULL && explorer.seen != NULL);
    place_t *first = explorer.path;
    world_t *world = &first->world;
    world_init(world, 3);
    first->given = NOBODY;
    for (const char *letter = small->before; *letter != 0; letter++) {
        begin(first, 0, *letter);
        while (world->message_count > 0) {
            const message_t message = take_message(world, world->message_count - 1);
            deliver(world, &message, false);
        }
    }
    world->nodes[1].highest = world->nodes[0].highest + 2; /* it can follow a round of node 0 without a refusal */
    world->retries = small->retries;
    first->crashes = small->crashes;
    first->wakes = small->wakes;
    if (small->collects)
        collect_begin(world, 0);
    visit(&explorer, first);
    totals->states += explorer.states;
    free(explorer.path);
    free(explorer.seen);
    return explorer.broken;
}
