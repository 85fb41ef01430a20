/* controller.c: see controller.h. Each step looks at how things are, and does the next thing towards how they should
 * be. */
#include "register/controller.h"

#include "register/calls.h"
#include "register/cleanups.h"
#include "register/view.h"
#include "register/shard_planner.h"

#include <stdio.h>

#define AGAIN_MS   200u /* at most, after a step that has failed */
#define RIVALS_MAX 6u   /* each doubles that, while there is no set: forming takes all nodes, so any rival stops it */
#define STALL_MS   30000u

#define RECORD_PERIOD_MS 30000u /* The coordinator reads the record this often. */
#define RECORD_FRESH_MS  5000u  /* This exceeds the timeout of a read. */

cake_slice_t cake__successor_name(uint64_t epoch, char out[CAKE__SUCCESSOR_NAME_LEN])
{
    memcpy(out, "\1next", 6); /* no keyspace has such a name */
    cake__store_be((uint8_t *)out + 6, epoch, 8);
    return cake__slice(out, CAKE__SUCCESSOR_NAME_LEN);
}

void cake__controller_go_on(cake_registers_t *registers, bool has_moved)
{
    cake__controller_t *controller = registers->controller;
    const uint64_t most_ms = (uint64_t)AGAIN_MS << cake__min_u64(controller->rivals_met, RIVALS_MAX);
    controller->is_busy = false;
    if (has_moved && controller->order != NULL)
        controller->order->moved_ns = cake__now_ns(registers->env);
    if (!registers->is_stopping)
        cake__timer_arm_ms(registers->env, &controller->step,
                           has_moved ? 0 : (most_ms + cake__draw_u64(registers->env) % most_ms) / 2);
}

/* ---- the next configuration -------------------------------------------------------------------------------------- */

static void on_successor(const cake_register_result_t *result, void *arg)
{
    cake_registers_t *registers = arg;
    const cake_slice_t value = cake_doc_value(result->doc);
    cake__reader_t reader = cake__reader(value.data, value.len);
    cake__configuration_t chosen;
    cake__get_configuration(&reader, &chosen);
    registers->controller->may_have_proposal = result->err != 0 && result->err != CAKE_ENOTFOUND;
    cake__configuration_learn(registers, &chosen);
    cake_doc_free(result->doc);
    cake__controller_go_on(registers, chosen.set != 0);
}

static void read_successor(cake_registers_t *registers, cake__call_kind_t kind, uint64_t epoch)
{
    char name[CAKE__SUCCESSOR_NAME_LEN];
    if (cake__register_own(registers, kind, cake__successor_name(epoch, name),
                           &(cake__paxos_change_t){.verb = CAKE__PAXOS_READ}, on_successor, registers) != 0)
        cake__controller_go_on(registers, false);
}

/* Another node's proposal may have won, so the next configuration is always read from the register. */
static void on_proposed(const cake_register_result_t *result, void *arg)
{
    cake_registers_t *registers = arg;
    const bool is_decided = result->err == 0 || result->err == CAKE_ECONFLICT;
    const cake__call_kind_t kind = is_decided ? CAKE__CALL_PLAIN : CAKE__CALL_REWRITE;
    read_successor(registers, registers->controller->is_reverting ? CAKE__CALL_REVERT : kind,
                   registers->controller->proposed_epoch);
}

/* An interrupted proposal would stay in its register until the next change of the voters, and then win although its
 * nodes may have lost their disks since. The coordinator therefore runs a round, which completes any proposal that its
 * quorum has accepted. Returns whether that round has started. */
static bool settle_proposal(cake_registers_t *registers)
{
    cake__controller_t *controller = registers->controller;
    if (!cake__is_coordinator(registers)) {
        controller->may_have_proposal |= cake__configuration(registers)->set != 0;
        return false;
    }
    if (!controller->may_have_proposal || controller->order != NULL || !cake__has_majority(registers))
        return false;
    controller->is_busy = true;
    read_successor(registers, CAKE__CALL_REWRITE, cake__configuration(registers)->epoch);
    return true;
}

static void propose(cake_registers_t *registers, cake__configuration_t next)
{
    char name[CAKE__SUCCESSOR_NAME_LEN];
    cake__buf_t value;
    cake__buf_init(&value, registers->alloc);
    cake__put_configuration(&value, &next);
    const cake__paxos_change_t put = {
        .verb = CAKE__PAXOS_PUT, .condition = CAKE__PAXOS_IF_VERSION, .value = cake__buf_slice(&value)};
    const cake__call_kind_t kind = registers->controller->is_reverting ? CAKE__CALL_REVERT : CAKE__CALL_PLAIN;
    registers->controller->proposed_epoch = next.epoch - 1;
    registers->controller->may_have_proposal = true;
    if (value.err != 0 || cake__register_own(registers, kind, cake__successor_name(next.epoch - 1, name), &put,
                                             on_proposed, registers) != 0)
        cake__controller_go_on(registers, false);
    cake__buf_free(&value);
}

/* ---- steps ------------------------------------------------------------------------------------------------------- */

static bool is_as_wanted(const cake__configuration_t *configuration, const cake__wanted_t *wanted)
{
    bool is = configuration->new == 0 && configuration->count == wanted->count;
    for (unsigned i = 0; is && i < wanted->count; i++)
        is = cake__voter_find(configuration, wanted->voters[i].node_id, wanted->voters[i].storage) >= 0;
    return is;
}

/* Returns whether this node has read the record recently. If it has not, a read starts, and another step follows. */
static bool has_fresh_record(cake_registers_t *registers, uint64_t age_ms)
{
    const uint64_t read_ns = registers->controller->copy.read_ns;
    if (read_ns != 0 && cake__now_ns(registers->env) - read_ns < age_ms * CAKE_NS_PER_MS)
        return true;
    cake__record_sync(registers, NULL);
    return false;
}

/* count 0: nothing is to be done. An outdated record could make a node a voter just as it leaves. */
static cake__wanted_t own_wish(cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    const cake__wanted_t nothing = {.count = 0};
    if (configuration->set == 0)
        return cake__forming_is_due(registers) ? cake__acceptors_at_once(registers) : nothing;
    if (!cake__is_coordinator(registers))
        return nothing;
    const cake__record_t *record = cake__record(registers);
    bool is_draining = false; /* A drained node may leave before gossip has spread its last change of the record. */
    for (unsigned i = 0; i < record->count; i++)
        is_draining |= record->decommissions[i].stage == CAKE__IS_DRAINING;
    (void)has_fresh_record(registers, is_draining ? RECORD_FRESH_MS : RECORD_PERIOD_MS);
    const cake__wanted_t wanted = cake__choose_voters(registers);
    const bool is_change = wanted.count > 0 && !is_as_wanted(configuration, &wanted);
    if (!is_change || !has_fresh_record(registers, RECORD_FRESH_MS))
        return nothing;
    registers->controller->choice.own_epoch = configuration->epoch + 1;
    return wanted;
}

static void end_order(cake_registers_t *registers, int err)
{
    cake__order_t *order = registers->controller->order;
    const char *text =
        err == CAKE_ETIMEDOUT ? "the acceptors are not responding; a change that has started resumes when they do"
        : err == CAKE_ECLOSED ? "this node is stopping; a change that has started continues on the other nodes"
                              : cake_strerror(err);
    if (err != 0 && (err == CAKE_ECLOSED || cake__registers_trouble(registers, order->message) == 0))
        snprintf(order->message, sizeof order->message, "%s", text);
    order->err = err;
    registers->controller->order = NULL;
    if (order->ended != NULL)
        order->ended(order);
}

/* A suggestion that has lost to another change must not undo that change, which an operator may have requested. */
static bool is_outdated_suggestion(const cake_registers_t *registers)
{
    const cake__controller_t *controller = registers->controller;
    const cake__configuration_t *configuration = cake__configuration(registers);
    return controller->order == &controller->suggestion && configuration->new == 0 &&
           configuration->epoch != controller->suggested_epoch;
}

static void look_at_order(cake_registers_t *registers)
{
    const cake__order_t *order = registers->controller->order;
    const int err = cake__registers_refusal(registers);
    if (err == CAKE_EDUPLICATE || (err != 0 && cake__configuration(registers)->set != 0))
        end_order(registers, err);
    else if (is_as_wanted(cake__configuration(registers), &order->wanted))
        end_order(registers, 0);
    else if (is_outdated_suggestion(registers))
        end_order(registers, CAKE_ECONFLICT);
    else if (cake__now_ns(registers->env) - order->moved_ns > STALL_MS * CAKE_NS_PER_MS)
        end_order(registers, CAKE_ETIMEDOUT);
}

static void step(void *arg)
{
    cake_registers_t *registers = arg;
    const cake__configuration_t *configuration = cake__configuration(registers);
    cake__controller_t *controller = registers->controller;
    if (controller->order != NULL)
        look_at_order(registers);
    if (controller->is_busy || cake__registers_refusal(registers) == CAKE_EDUPLICATE)
        return;
    controller->is_reverting = cake__should_revert(registers);
    if (configuration->new != 0) {
        controller->is_busy = controller->order != NULL || cake__is_coordinator(registers);
        if (controller->is_busy && controller->is_reverting)
            propose(registers, cake__configuration_reverted(configuration));
        else if (controller->is_busy && controller->moving.epoch == configuration->epoch && controller->moving.is_done)
            propose(registers, cake__configuration_final(configuration));
        else if (controller->is_busy)
            cake__moving_page(registers);
        return;
    }
    if (settle_proposal(registers))
        return;
    const cake__wanted_t wanted = controller->order != NULL ? controller->order->wanted : own_wish(registers);
    controller->is_busy = wanted.count > 0 && !is_as_wanted(configuration, &wanted);
    if (controller->is_busy && configuration->set == 0)
        cake__forming_begin(registers, &wanted);
    else if (controller->is_busy)
        propose(registers, cake__configuration_joint(configuration, wanted.voters, wanted.count));
    else
        cake__repair_step(registers);
}

void cake__acceptors_wanted(cake_registers_t *registers, bool is_client)
{
    cake__controller_t *controller = registers->controller;
    if (!controller->is_wanted || (is_client && !controller->has_client))
        cake__timer_arm_ms(registers->env, &controller->step, 0);
    controller->is_wanted = true;
    controller->has_client |= is_client;
}

void cake__controller_renew(cake_registers_t *registers)
{
    cake__controller_t *controller = registers->controller;
    controller->rivals_met = 0;
    controller->copy.read_ns = 0;
    cake__repair_reset(registers);
    cake__choice_renew(registers);
    cake__timer_arm_ms(registers->env, &controller->step, 0);
}

/* ---- ticks ------------------------------------------------------------------------------------------------------- */

/* The members, the configuration or the record have changed. */
static void renew(void *arg)
{
    cake_registers_t *registers = arg;
    cake__controller_t *controller = registers->controller;
    cake__view_renew(registers);
    cake__record_hear(registers);
    cake__shard_planner_wake(registers);
    if (!controller->leaving.timer.is_armed)
        cake__timer_arm_ms(registers->env, &controller->leaving.timer, 0);
    if (!controller->step.is_armed && cake__configuration(registers)->set != 0)
        cake__timer_arm_ms(registers->env, &controller->step, 0);
}

static void tick(void *arg)
{
    cake_registers_t *registers = arg;
    cake__timer_arm_ms(registers->env, &registers->controller->tick, cake__controller_tick_ms(registers));
    cake__view_renew(registers);
    cake__record_hear(registers);
    cake__choice_tick(registers);
    if (!registers->controller->leaving.timer.is_armed)
        cake__decommissions_advance(registers);
    cake__keys_tick(registers);
    cake__cleanups_tick(registers);
    cake__shard_planner_wake(registers);
    if (!registers->controller->step.is_armed)
        step(registers);
}

static void on_member(void *arg, cake_membership_kind_t kind, const cake_member_t *member)
{
    cake_registers_t *registers = arg;
    registers->env->ops->defer(registers->env, &registers->controller->renew);
}

int cake__controller_start(cake_registers_t *registers)
{
    cake__controller_t *controller = registers->controller;
    controller->renew = CAKE_DEFERRED_INIT(renew, registers);
    controller->leaving.timer = CAKE_TIMER_INIT(cake__decommissions_advance, registers);
    controller->tick = CAKE_TIMER_INIT(tick, registers);
    controller->step = CAKE_TIMER_INIT(step, registers);
    controller->may_have_proposal = cake__configuration(registers)->set != 0;
    cake__repair_reset(registers);
    cake__timer_arm_ms(registers->env, &controller->tick, 0);
    return cake_node_watch(registers->node, on_member, registers, &controller->membership);
}

void cake__controller_stop(cake_registers_t *registers)
{
    cake__controller_t *controller = registers->controller;
    const cake_env_ops_t *ops = registers->env->ops;
    cake_watch_stop(controller->membership);
    ops->defer_cancel(registers->env, &controller->renew);
    ops->timer_cancel(registers->env, &controller->tick);
    ops->timer_cancel(registers->env, &controller->step);
    ops->timer_cancel(registers->env, &controller->leaving.timer);
    if (controller->order != NULL)
        end_order(registers, CAKE_ECLOSED);
}
