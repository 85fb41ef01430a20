/* nodes.c: what key.c, read.c, forward.c and call.c of src/register do around the steps of proposer.h. */
#include "paxos/model/world.h"

#include <inttypes.h>
#include <stdio.h>

#define FORWARDS_MAX 3u

static cake__buf_t row_buffer, spare; /* of whichever proposer takes a step */

static void propose(world_t *world, unsigned at, unsigned via);
static void start_round(world_t *world, unsigned at);

static const cake__configuration_t *configuration_of(const node_t *node)
{
    return configuration_at(node->epoch);
}

static void ask_all(world_t *world, unsigned at, message_t message)
{
    message.node = (uint8_t)at;
    message.epoch = (uint8_t)world->nodes[at].epoch;
    post_to(world, cake__all_voters(configuration_at(message.epoch)), message);
}

static bool is_in_round(const call_t *call, unsigned node)
{
    return call->node == node && (call->state == QUEUED || call->state == TAKEN);
}

static bool has_calls(const world_t *world, unsigned node)
{
    for (unsigned i = 0; i < world->call_count; i++)
        if (is_in_round(&world->calls[i], node))
            return true;
    return false;
}

static bool is_running(const node_t *node)
{
    return node->proposer.phase == CAKE__PREPARING || node->proposer.phase == CAKE__ACCEPTING;
}

static void end_call(world_t *world, unsigned at)
{
    call_t *call = &world->calls[at];
    call->state = ENDED;
    if (call->sender != NOBODY) {
        post(world, (message_t){.kind = RESULT, .node = call->node, .call = (uint8_t)at});
    } else if (call->op != NOBODY) {
        check_outcome(world, call);
    } else if (world->mover.stage == COPYING && world->mover.read == at && call->change.outcome.err == 0) {
        world->mover.read = NOBODY;
        mover_go_on(world);
    }
}

/* ---- rounds ------------------------------------------------------------------------------------------------------ */

static cake__proposer_t *lend_row(node_t *node)
{
    const cake_slice_t bytes = row_at(node->row)->bytes;
    row_buffer.alloc = spare.alloc = cake__alloc_or_default(NULL);
    cake__buf_clear(&row_buffer);
    cake__put_bytes(&row_buffer, bytes.data, bytes.len);
    node->proposer.row = row_buffer;
    return &node->proposer;
}

static cake_slice_t take_row_back(node_t *node)
{
    row_buffer = node->proposer.row;
    node->proposer.row = (cake__buf_t){0};
    return cake__buf_slice(&row_buffer);
}

static void ask_in_round(world_t *world, unsigned at, kind_t kind, cake__ballot_t ballot)
{
    node_t *node = &world->nodes[at];
    ask_all(world, at,
            (message_t){.kind = (uint8_t)kind,
                        .call = NOBODY,
                        .question = (uint16_t)++node->question,
                        .row = node->row,
                        .ballot = ballot});
}

static void prepare(world_t *world, unsigned at)
{
    node_t *node = &world->nodes[at];
    for (unsigned i = 0; i < world->call_count; i++)
        if (is_in_round(&world->calls[i], at))
            world->calls[i].state = QUEUED;
    node->row = 0;
    node->promised_in = node->epoch;
    cake__proposer_prepare(&node->proposer, configuration_of(node), (cake__ballot_t){++node->highest, node->run});
    ask_in_round(world, at, PREPARE, node->proposer.ballot);
}

static void end_round(world_t *world, unsigned at)
{
    for (unsigned i = 0; i < world->call_count; i++) {
        if (world->calls[i].node == at && world->calls[i].state == TAKEN) {
            world->calls[i].row = world->nodes[at].row;
            end_call(world, i);
        }
    }
    start_round(world, at);
}

static void decide(world_t *world, unsigned at)
{
    node_t *node = &world->nodes[at];
    cake__paxos_change_t *changes[CAKE__ROUND_CHANGES_MAX];
    size_t count = 0;
    for (unsigned i = 0; i < world->call_count && count < CAKE__ROUND_CHANGES_MAX; i++) {
        if (is_in_round(&world->calls[i], at)) {
            world->calls[i].state = TAKEN;
            changes[count++] = &world->calls[i].change;
        }
    }
    expect(world, node->promised_in == node->epoch, "a promise is used in another epoch");
    const cake__ballot_t next = {++node->highest, node->run};
    const cake__round_step_t step = cake__proposer_decide(lend_row(node), changes, count, next, 0, &spare);
    CAKE_ASSERT(step == CAKE__ROUND_ACCEPTS || step == CAKE__ROUND_ANSWERS);
    node->row = row_id(take_row_back(node), node->row);
    if (step == CAKE__ROUND_ACCEPTS)
        ask_in_round(world, at, ACCEPT, node->proposer.next);
    else
        end_round(world, at);
}

static void start_round(world_t *world, unsigned at)
{
    const node_t *node = &world->nodes[at];
    if (is_running(node) || !has_calls(world, at))
        return;
    if (cake__proposer_is_ready(&node->proposer, configuration_of(node)))
        decide(world, at);
    else
        prepare(world, at);
}

void node_again(world_t *world, unsigned at)
{
    if (!is_running(&world->nodes[at]) || world->retries == 0)
        return;
    world->retries--;
    prepare(world, at);
}

static void on_vote(world_t *world, const message_t *message, unsigned voter)
{
    node_t *node = &world->nodes[message->node];
    const cake__configuration_t *configuration = configuration_of(node);
    if (message->verdict == NO) {
        node->proposer.poll.missed |= 1u << voter;
        if (cake__poll_is_lost(&node->proposer.poll, configuration))
            node_again(world, message->node);
    } else if (node->proposer.phase == CAKE__PREPARING) {
        const cake_slice_t row = row_at(message->row)->bytes;
        const cake__round_step_t step =
            cake__proposer_promised(lend_row(node), configuration, voter, row, message->gone);
        if (cake__slice_equal(take_row_back(node), row))
            node->row = (row_id_t)message->row;
        if (step == CAKE__ROUND_DECIDES)
            decide(world, message->node);
    } else if (cake__proposer_accepted(&node->proposer, configuration, voter) == CAKE__ROUND_ANSWERS) {
        check_chosen(world, node->row);
        end_round(world, message->node);
    }
}

/* ---- reads and the collector ------------------------------------------------------------------------------------- */

static void ask(world_t *world, unsigned at)
{
    call_t *call = &world->calls[at];
    call->state = ASKING;
    cake__poll_begin(&call->poll);
    ask_all(world, call->node, (message_t){.kind = ASK, .call = (uint8_t)at, .question = ++call->question});
}

static void on_row(world_t *world, const message_t *message, unsigned voter)
{
    call_t *call = &world->calls[message->call];
    const cake__configuration_t *configuration = configuration_of(&world->nodes[call->node]);
    const cake__ballot_t ballot = row_at(message->row)->is.ballot;
    cake__poll_add(&call->poll, voter, ballot);
    if (call->node == COLLECTOR)
        world->floors[voter] = message->floor;
    if (call->node == COLLECTOR && cake__poll_may_collect(&call->poll, configuration, world->deleted, world->floors)) {
        ask_all(world, COLLECTOR, (message_t){.kind = COLLECT, .call = NOBODY, .ballot = world->deleted});
        end_call(world, message->call);
    } else if (call->node != COLLECTOR && cake__poll_agrees(&call->poll, configuration, ballot)) {
        call->row = (row_id_t)message->row;
        end_call(world, message->call);
    } else if (call->poll.yes == cake__all_voters(configuration)) {
        propose(world, message->call, NOBODY);
    }
}

void collect_begin(world_t *world, unsigned acceptor)
{
    const cake__paxos_row_t *row = &row_at(world->acceptors[acceptor].disk.row)->is;
    for (unsigned i = 0; i < world->call_count; i++)
        if (world->calls[i].node == COLLECTOR && world->calls[i].state != ENDED)
            return;
    if (!row->is_deleted || row->ballot.number == 0)
        return;
    node_learn(world, COLLECTOR, world->acceptors[acceptor].epoch);
    world->deleted = row->ballot;
    (void)call_begin(world, NOBODY, COLLECTOR, NOBODY);
}

/* ---- calls ------------------------------------------------------------------------------------------------------- */

static unsigned call_new(world_t *world, unsigned op, unsigned node)
{
    if (world->call_count == CALLS_MAX)
        return NOBODY;
    call_t *call = memset(&world->calls[world->call_count], 0, sizeof *call);
    call->op = (uint8_t)op;
    call->node = (uint8_t)node;
    call->sender = call->twin = call->peer = NOBODY;
    return world->call_count++;
}

static bool forward(world_t *world, unsigned at, unsigned via)
{
    call_t *call = &world->calls[at];
    if (via == NOBODY || via == call->node || via == call->peer || call->forwards >= FORWARDS_MAX ||
        call->op == NOBODY || call->sender != NOBODY ||
        (call->twin = (uint8_t)call_new(world, call->op, via)) == NOBODY)
        return false;
    call_t *twin = &world->calls[call->twin];
    twin->state = MAILED;
    twin->sender = (uint8_t)at;
    twin->change = call->change;
    twin->change.was_sent = false;
    if (twin->change.twins == CAKE__TWINS_NONE)
        twin->change.twins = CAKE__TWINS_ELSEWHERE;
    call->state = FORWARDED;
    call->peer = (uint8_t)via;
    call->forwards++;
    post(world, (message_t){.kind = LETTER, .node = (uint8_t)via, .call = call->twin});
    return true;
}

static void propose(world_t *world, unsigned at, unsigned via)
{
    call_t *call = &world->calls[at];
    if (forward(world, at, via))
        return;
    call->state = QUEUED;
    cake__proposer_join(&world->nodes[call->node].proposer);
    start_round(world, call->node);
}

static void go_on_elsewhere(world_t *world, unsigned at, bool may_happen, unsigned via)
{
    call_t *call = &world->calls[at];
    cake__paxos_change_t *change = &call->change;
    call->forwards = change->was_sent ? FORWARDS_MAX : (uint8_t)cake__max_u64(call->forwards, FORWARDS_MAX - 1);
    if (may_happen && change->verb != CAKE__PAXOS_READ) {
        change->was_sent = true;
        change->twins = change->twins == CAKE__TWINS_NONE ? CAKE__TWINS_ANYWHERE : change->twins;
    }
    propose(world, at, via);
}

static void on_result(world_t *world, unsigned twin)
{
    const call_t *told = &world->calls[twin];
    call_t *call = &world->calls[told->sender];
    const int err = told->change.outcome.err;
    if (call->state != FORWARDED || call->twin != twin)
        return;
    if (err == CAKE_EUNCERTAIN && !told->change.was_sent && call->change.twins == CAKE__TWINS_NONE) {
        call->change.since = cake__max_u64(call->change.since, told->change.outcome.version);
        call->peer = NOBODY;
        propose(world, told->sender, told->node);
    } else if (err != CAKE_ENOTENOUGHNODES && (err != CAKE_EUNCERTAIN || !told->change.was_sent)) {
        call->change.outcome = told->change.outcome;
        call->row = told->row;
        end_call(world, told->sender);
    } else {
        go_on_elsewhere(world, told->sender, told->change.was_sent, twin % CLIENTS);
    }
}

unsigned op_new(world_t *world, cake__paxos_change_t change, uint64_t expected_value)
{
    static char texts[OPS_MAX][16];
    const unsigned at = world->op_count++;
    CAKE_ASSERT(at < OPS_MAX);
    change.id[0] = (uint8_t)(at + 1);
    change.number = INT64_C(1) << at;
    if (texts[at][0] == 0)
        snprintf(texts[at], sizeof texts[at], "%" PRId64, change.number);
    change.value = cake__slice_str(texts[at]);
    world->ops[at] = (op_t){.change = change, .expected_value = expected_value, .before = world->answered};
    return at;
}

unsigned call_begin(world_t *world, unsigned op, unsigned node, unsigned via)
{
    const unsigned at = call_new(world, op, node);
    if (at == NOBODY)
        return at;
    if (op != NOBODY)
        world->calls[at].change = world->ops[op].change;
    if (world->calls[at].change.verb == CAKE__PAXOS_READ && via == NOBODY)
        ask(world, at);
    else
        propose(world, at, via);
    return at;
}

unsigned call_begin_move(world_t *world, bool needs_row)
{
    if (!needs_row)
        return call_begin(world, NOBODY, MOVER, NOBODY);
    const unsigned at = call_new(world, NOBODY, MOVER);
    if (at != NOBODY) {
        world->calls[at].change.needs_row = true;
        propose(world, at, NOBODY);
    }
    return at;
}

void call_wake(world_t *world, unsigned at, unsigned via)
{
    if (world->calls[at].state == FORWARDED)
        go_on_elsewhere(world, at, true, via);
    else if (world->calls[at].state == ASKING)
        propose(world, at, via);
}

void call_fail(world_t *world, unsigned at)
{
    call_t *call = &world->calls[at];
    cake__paxos_change_t *change = &call->change;
    node_t *node = &world->nodes[call->node];
    if (call->state == ENDED || call->state == MAILED)
        return;
    change->was_sent |= call->state == FORWARDED || change->twins == CAKE__TWINS_ANYWHERE;
    change->outcome = (cake__paxos_outcome_t){.err = change->was_sent ? CAKE_EUNCERTAIN : CAKE_ENOTENOUGHNODES};
    end_call(world, at);
    if (is_running(node) && !has_calls(world, call->node))
        cake__proposer_give_up(&node->proposer);
}

/* ---- nodes ------------------------------------------------------------------------------------------------------- */

void node_learn(world_t *world, unsigned at, uint64_t epoch)
{
    node_t *node = &world->nodes[at];
    if (epoch <= node->epoch)
        return;
    node->epoch = epoch;
    if (is_running(node))
        prepare(world, at);
    for (unsigned i = 0; i < world->call_count; i++)
        if (world->calls[i].node == at && world->calls[i].state == ASKING)
            ask(world, i);
}

void node_receive(world_t *world, const message_t *message)
{
    node_t *node = &world->nodes[message->node];
    const int voter = voter_in(node->epoch, message->acceptor);
    if (message->verdict == NO)
        node->highest = cake__max_u64(node->highest, message->floor);
    if (message->kind == LETTER) {
        if (world->calls[message->call].state == MAILED)
            propose(world, message->call, NOBODY);
    } else if (message->kind == RESULT) {
        on_result(world, message->call);
    } else if (message->verdict == LATER_EPOCH) {
        node_learn(world, message->node, message->epoch);
    } else if (voter >= 0 && message->kind == ASK) {
        const call_t *call = &world->calls[message->call];
        if (call->state == ASKING && call->question == message->question)
            on_row(world, message, (unsigned)voter);
    } else if (voter >= 0 && is_running(node) && node->question == message->question) {
        on_vote(world, message, (unsigned)voter);
    }
}

void node_crash(world_t *world, unsigned at, uint64_t clock)
{
    node_t *node = &world->nodes[at];
    for (unsigned i = 0; i < world->call_count; i++)
        if (world->calls[i].node == at && world->calls[i].state != MAILED)
            world->calls[i].state = ENDED;
    *node = (node_t){.run = node->run + NODES, .highest = clock, .epoch = node->epoch, .question = node->question};
}
