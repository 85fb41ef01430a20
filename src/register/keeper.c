/* keeper.c: see keeper.h. Each step looks at how things are, and does the next thing towards how they should be. */
#include "register/keeper.h"

#include "register/calls.h"
#include "register/chores.h"
#include "register/view.h"

#include <stdio.h>

#define AGAIN_MS   200u /* at most, after a step that has failed */
#define RIVALS_MAX 6u   /* each doubles that, while there is no set: forming takes all nodes, so any rival stops it */
#define STALL_MS   30000u

cake_slice_t cake__successor_name(uint64_t epoch, char out[CAKE__SUCCESSOR_NAME_LEN])
{
    memcpy(out, "\1next", 6); /* no keyspace has such a name */
    cake__store_be((uint8_t *)out + 6, epoch, 8);
    return cake__slice(out, CAKE__SUCCESSOR_NAME_LEN);
}

void cake__keeper_go_on(cake_registers_t *registers, bool has_moved)
{
    cake__keeper_t *keeper = registers->keeper;
    const uint64_t most_ms = (uint64_t)AGAIN_MS << cake__min_u64(keeper->rivals_met, RIVALS_MAX);
    keeper->is_busy = false;
    if (has_moved && keeper->order != NULL)
        keeper->order->moved_ns = cake__now_ns(registers->env);
    if (!registers->is_stopping)
        cake__timer_arm_ms(registers->env, &keeper->step,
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
    cake__configuration_learn(registers, &chosen);
    cake_doc_free(result->doc);
    cake__keeper_go_on(registers, chosen.set != 0);
}

/* Whatever became of it: the register says what holds. */
static void on_proposed(const cake_register_result_t *result, void *arg)
{
    cake_registers_t *registers = arg;
    char name[CAKE__SUCCESSOR_NAME_LEN];
    if (cake__register_own(registers, CAKE__CALL_PLAIN, cake__successor_name(registers->keeper->proposed_epoch, name),
                           &(cake__paxos_change_t){.verb = CAKE__PAXOS_READ}, on_successor, registers) != 0)
        cake__keeper_go_on(registers, false);
}

static void propose(cake_registers_t *registers, cake__configuration_t next)
{
    char name[CAKE__SUCCESSOR_NAME_LEN];
    cake__buf_t value;
    cake__buf_init(&value, registers->alloc);
    cake__put_configuration(&value, &next);
    const cake__paxos_change_t put = {
        .verb = CAKE__PAXOS_PUT, .condition = CAKE__PAXOS_IF_VERSION, .value = cake__buf_slice(&value)};
    registers->keeper->proposed_epoch = next.epoch - 1;
    if (value.err != 0 || cake__register_own(registers, CAKE__CALL_PLAIN, cake__successor_name(next.epoch - 1, name),
                                             &put, on_proposed, registers) != 0)
        cake__keeper_go_on(registers, false);
    cake__buf_free(&value);
}

/* ---- who should be ----------------------------------------------------------------------------------------------- */

static bool is_due(const cake__keeper_t *keeper, unsigned voter, bool is_at_once)
{
    if (is_at_once)
        return (keeper->alive >> voter & 1) == 0;
    return keeper->lost_ticks[voter] >= CAKE__PATIENCE_TICKS || keeper->away_ticks[voter] >= CAKE__AWAY_TICKS;
}

/* A rescue can leave the only copy of the registers on one node, so any node that is up is better than none. */
static unsigned fit_ticks(const cake__configuration_t *configuration)
{
    return cake__is_rescue_epoch(configuration->epoch) ? CAKE__RESCUE_TICKS : CAKE__FIT_TICKS;
}

static bool is_fit(cake_registers_t *registers, uint16_t node_id, bool is_at_once, cake__stance_t *stance)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    const cake__register_peer_t *peer = cake__map_get_u64(&registers->links->peers, node_id);
    unsigned ticks = is_at_once ? 0 : fit_ticks(configuration);
    if (!cake__stance_of(registers, node_id, stance) || stance->is_stopped ||
        (stance->configuration.set != 0 && stance->configuration.set != configuration->set) ||
        cake__voter_find(configuration, node_id, stance->storage) >= 0)
        return false;
    for (unsigned i = 0; i < configuration->count; i++)
        if (configuration->voters[i].node_id == node_id) /* it has lost its disk */
            ticks = is_due(registers->keeper, i, is_at_once) ? 0 : UINT32_MAX;
    return (peer == NULL ? 0 : peer->up_ticks) >= ticks;
}

/* is_at_once: without waiting for anybody. count 0: no memory. */
static cake__wanted_t choose(cake_registers_t *registers, bool is_at_once)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    const cake_node_t *node = registers->node;
    cake__nominee_t *nominees =
        cake__calloc(registers->alloc, configuration->count + node->told_count, sizeof *nominees);
    size_t count = 0;
    if (nominees == NULL)
        return (cake__wanted_t){.count = 0};
    for (unsigned i = 0; i < configuration->count; i++) {
        const cake_member_t *member = cake__node_told(node, configuration->voters[i].node_id);
        nominees[count++] =
            (cake__nominee_t){configuration->voters[i], member == NULL ? "" : member->data_center,
                              is_due(registers->keeper, i, is_at_once) ? CAKE__NOMINEE_MAY_GO : CAKE__NOMINEE_STAYS};
    }
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        cake__stance_t stance;
        if (is_fit(registers, member->node_id, is_at_once, &stance))
            nominees[count++] =
                (cake__nominee_t){{member->node_id, stance.storage, 0}, member->data_center, CAKE__NOMINEE_IS_FIT};
    }
    const cake__wanted_t wanted = cake__choose_acceptors(nominees, count);
    cake__free(registers->alloc, nominees);
    return wanted;
}

static bool is_as_wanted(const cake__configuration_t *configuration, const cake__wanted_t *wanted)
{
    bool is = configuration->new == 0 && configuration->count == wanted->count;
    for (unsigned i = 0; is && i < wanted->count; i++)
        is = cake__voter_find(configuration, wanted->voters[i].node_id, wanted->voters[i].storage) >= 0;
    return is;
}

/* The live acceptor with the lowest id. If two think so, the register lets one win. */
static bool decides(const cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    bool does = cake__own_voter(registers) >= 0;
    for (unsigned i = 0; does && i < configuration->count; i++)
        does = (registers->keeper->alive >> i & 1) == 0 || configuration->voters[i].node_id >= registers->node->id;
    return does;
}

/* count 0: nothing is to be done. */
static cake__wanted_t own_wish(cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    const cake__keeper_t *keeper = registers->keeper;
    bool is_time =
        configuration->set == 0 ? cake__forming_is_due(registers) : keeper->calm_ticks >= fit_ticks(configuration);
    for (unsigned i = 0; i < configuration->count; i++)
        is_time |= keeper->lost_ticks[i] >= CAKE__PATIENCE_TICKS;
    if (!is_time || registers->options.is_manual || (configuration->set != 0 && !decides(registers)))
        return (cake__wanted_t){.count = 0};
    return choose(registers, configuration->set == 0);
}

/* ---- steps ------------------------------------------------------------------------------------------------------- */

static void end_order(cake_registers_t *registers, int err)
{
    cake__order_t *order = registers->keeper->order;
    const char *text =
        err == CAKE_ETIMEDOUT ? "the acceptors are not responding; a change that has started resumes when they do"
        : err == CAKE_ECLOSED ? "this node is stopping; a change that has started continues on the other nodes"
                              : cake_strerror(err);
    if (err != 0 && (err == CAKE_ECLOSED || cake__registers_trouble(registers, order->message) == 0))
        snprintf(order->message, sizeof order->message, "%s", text);
    order->err = err;
    registers->keeper->order = NULL;
    if (order->ended != NULL)
        order->ended(order);
}

static void look_at_order(cake_registers_t *registers)
{
    const cake__order_t *order = registers->keeper->order;
    const int err = cake__registers_refusal(registers);
    if (err == CAKE_EDUPLICATE || (err != 0 && cake__configuration(registers)->set != 0))
        end_order(registers, err);
    else if (is_as_wanted(cake__configuration(registers), &order->wanted))
        end_order(registers, 0);
    else if (cake__now_ns(registers->env) - order->moved_ns > STALL_MS * CAKE_NS_PER_MS)
        end_order(registers, CAKE_ETIMEDOUT);
}

static void step(void *arg)
{
    cake_registers_t *registers = arg;
    const cake__configuration_t *configuration = cake__configuration(registers);
    cake__keeper_t *keeper = registers->keeper;
    if (keeper->order != NULL)
        look_at_order(registers);
    if (keeper->is_busy || cake__registers_refusal(registers) == CAKE_EDUPLICATE)
        return;
    if (configuration->new != 0) {
        keeper->is_busy = keeper->order != NULL || decides(registers);
        if (keeper->is_busy && keeper->moving.epoch == configuration->epoch && keeper->moving.is_done)
            propose(registers, cake__configuration_final(configuration));
        else if (keeper->is_busy)
            cake__moving_page(registers);
        return;
    }
    const cake__wanted_t wanted = keeper->order != NULL ? keeper->order->wanted : own_wish(registers);
    keeper->is_busy = wanted.count > 0 && !is_as_wanted(configuration, &wanted);
    if (keeper->is_busy && configuration->set == 0)
        cake__forming_begin(registers, &wanted);
    else if (keeper->is_busy)
        propose(registers, cake__configuration_joint(configuration, wanted.voters, wanted.count));
    else
        cake__repair_step(registers);
}

void cake__acceptors_wanted(cake_registers_t *registers)
{
    if (!registers->keeper->is_wanted)
        cake__timer_arm_ms(registers->env, &registers->keeper->step, 0);
    registers->keeper->is_wanted = true;
}

void cake__keeper_renew(cake_registers_t *registers)
{
    cake__keeper_t *keeper = registers->keeper;
    keeper->calm_ticks = keeper->rivals_met = 0;
    cake__repair_reset(registers);
    memset(keeper->away_ticks, 0, sizeof keeper->away_ticks);
    memset(keeper->lost_ticks, 0, sizeof keeper->lost_ticks);
    cake__timer_arm_ms(registers->env, &keeper->step, 0);
}

/* ---- ticks ------------------------------------------------------------------------------------------------------- */

static void count_while(unsigned *ticks, bool holds)
{
    *ticks = !holds ? 0 : *ticks + (*ticks < CAKE__AWAY_TICKS);
}

static void count_ticks(cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    cake__keeper_t *keeper = registers->keeper;
    for (size_t i = 0; i < registers->node->told_count; i++) {
        const cake_member_t *member = &registers->node->told[i].member;
        cake__stance_t stance;
        bool is_there = cake__stance_of(registers, member->node_id, &stance);
        cake__register_peer_t *peer = cake__register_peer(registers, member->node_id);
        if (peer != NULL) {
            count_while(&peer->up_ticks, is_there && peer->generation == member->generation);
            peer->generation = member->generation;
        }
    }
    count_while(&keeper->calm_ticks, true);
    for (unsigned i = 0; i < configuration->count; i++) {
        bool is_away = (keeper->alive >> i & 1) == 0;
        count_while(&keeper->away_ticks[i], is_away);
        count_while(&keeper->lost_ticks[i],
                    (keeper->lost >> i & 1) != 0 ||
                        (is_away && cake__is_forgotten(registers, configuration->voters[i].node_id)));
    }
}

static void tick(void *arg)
{
    cake_registers_t *registers = arg;
    cake__timer_arm_ms(registers->env, &registers->keeper->tick, cake__keeper_tick_ms(registers));
    cake__view_renew(registers);
    count_ticks(registers);
    cake__keys_tick(registers);
    cake__chores_tick(registers);
    if (!registers->keeper->step.is_armed)
        step(registers);
}

static void on_member(void *arg, cake_membership_kind_t kind, const cake_member_t *member)
{
    cake_registers_t *registers = arg;
    registers->env->ops->defer(registers->env, &registers->keeper->renew);
}

int cake__keeper_start(cake_registers_t *registers)
{
    cake__keeper_t *keeper = registers->keeper;
    keeper->renew = CAKE_DEFERRED_INIT(cake__view_renew, registers);
    keeper->tick = CAKE_TIMER_INIT(tick, registers);
    keeper->step = CAKE_TIMER_INIT(step, registers);
    cake__repair_reset(registers);
    cake__timer_arm_ms(registers->env, &keeper->tick, 0);
    return cake_node_watch(registers->node, on_member, registers, &keeper->membership);
}

void cake__keeper_stop(cake_registers_t *registers)
{
    cake__keeper_t *keeper = registers->keeper;
    const cake_env_ops_t *ops = registers->env->ops;
    cake_watch_stop(keeper->membership);
    ops->defer_cancel(registers->env, &keeper->renew);
    ops->timer_cancel(registers->env, &keeper->tick);
    ops->timer_cancel(registers->env, &keeper->step);
    if (keeper->order != NULL)
        end_order(registers, CAKE_ECLOSED);
}

cake__wanted_t cake__acceptors_at_once(cake_registers_t *registers)
{
    return choose(registers, true);
}
