/* orders.c: what an operator asks about the acceptors, and of them. */
#include "register/controller.h"
#include "register/view.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

typedef struct asking {
    cake_registers_t *registers;
    cake_registers_state_t *state;
    cake__order_t order;
} asking_t;

static int refuse(cake__order_t *order, int err, const char *format, ...) CAKE_PRINTF(3, 4);

static int refuse(cake__order_t *order, int err, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    vsnprintf(order->message, sizeof order->message, format, list);
    va_end(list);
    return err;
}

static int tell(const cake__order_t *order, int err, char message[CAKE_REGISTER_MESSAGE_MAX])
{
    if (message != NULL)
        snprintf(message, CAKE_REGISTER_MESSAGE_MAX, "%s",
                 err == 0 || order->message[0] != 0 ? order->message : cake_strerror(err));
    return err;
}

/* ---- the state --------------------------------------------------------------------------------------------------- */

static int read_state(void *arg)
{
    const asking_t *asking = arg;
    cake_registers_t *registers = asking->registers;
    const cake__configuration_t *configuration = cake__configuration(registers);
    cake_registers_state_t *state = asking->state;
    *state = registers->counts;
    state->set = configuration->set;
    state->epoch = configuration->epoch;
    state->count = configuration->count;
    for (unsigned i = 0; i < configuration->count; i++)
        state->acceptors[i] =
            (cake_acceptor_t){.node_id = configuration->voters[i].node_id,
                              .is_alive = (registers->controller->alive >> i & 1) != 0,
                              .is_lost = (registers->controller->lost >> i & 1) != 0,
                              .is_joining = (configuration->old >> i & 1) == 0,
                              .is_leaving = configuration->new != 0 && (configuration->new >> i & 1) == 0};
    state->err = cake__registers_trouble(registers, state->why);
    return 0;
}

int cake_registers_state(cake_registers_t *registers, cake_registers_state_t *out)
{
    cake_registers_state_t state;
    if (registers == NULL || out == NULL || out->size < sizeof out->size || out->size > CAKE__OPTIONS_MAX)
        return CAKE_EINVAL;
    int err = cake__registers_run(registers, read_state, &(asking_t){.registers = registers, .state = &state});
    state.size = out->size;
    if (err == 0)
        memcpy(out, &state, cake__min_u64(sizeof state, state.size));
    return err;
}

/* ---- a change ---------------------------------------------------------------------------------------------------- */

static int find_wanted(cake_registers_t *registers, const uint16_t *ids, size_t count, cake__order_t *order)
{
    cake__wanted_t *wanted = &order->wanted;
    wanted->count = 0;
    if (count == 0)
        *wanted = cake__acceptors_at_once(registers);
    for (size_t i = 0; i < count; i++) {
        cake__acceptor_status_t acceptor_status;
        for (size_t j = 0; j < i; j++)
            if (ids[j] == ids[i])
                return refuse(order, CAKE_EINVAL, "node %u is listed twice", ids[i]);
        if (!cake__acceptor_status_of(registers, ids[i], &acceptor_status) || acceptor_status.is_stopped)
            return refuse(order, CAKE_ENOTENOUGHNODES, "node %u is not up, or does not have registers enabled", ids[i]);
        wanted->voters[wanted->count++] = (cake__voter_entry_t){.node_id = ids[i], .storage = acceptor_status.storage};
    }
    return wanted->count == 0 ? CAKE_ENOMEM : 0;
}

int cake__order_give(cake_registers_t *registers, const uint16_t *ids, size_t count, cake__order_t *order)
{
    cake__controller_t *controller = registers->controller;
    if (registers->is_stopping)
        return CAKE_ECLOSED;
    cake__view_renew(registers);
    const bool is_stuck = cake__configuration(registers)->new != 0 && !cake__has_majority(registers);
    if ((controller->order != NULL && controller->order != &controller->suggestion) || (count == 0 && is_stuck))
        return refuse(order, CAKE_EBUSY,
                      "a change of the acceptors is already in progress; try again when it has finished");
    int err = find_wanted(registers, ids, count, order);
    if (err != 0)
        return err;
    order->moved_ns = cake__now_ns(registers->env);
    controller->order = order;
    cake__timer_arm_ms(registers->env, &controller->step, 0);
    return 0;
}

void cake__order_suggest(cake_registers_t *registers, const uint16_t *ids, size_t count)
{
    if (registers->controller->order != NULL || count > CAKE__ACCEPTORS_MAX)
        return;
    registers->controller->suggested_epoch = cake__configuration(registers)->epoch;
    (void)cake__order_give(registers, ids, count, &registers->controller->suggestion);
}

typedef struct change {
    cake_registers_t *registers;
    uint16_t ids[CAKE_ACCEPTORS_MAX];
    size_t count;
    cake_post_t post;
    cake__order_t order;
    cake_register_fn fn;
    void *arg;
} change_t;

static void end_change(cake__order_t *order)
{
    change_t *change = CAKE_CONTAINER_OF(order, change_t, order);
    cake_register_result_t result = {.err = order->err};
    tell(order, order->err, result.message);
    change->fn(&result, change->arg);
    cake__free(change->registers->alloc, change);
}

static void begin_change(void *arg)
{
    change_t *change = arg;
    cake_registers_t *registers = change->registers;
    change->order.err = cake__order_give(registers, change->ids, change->count, &change->order);
    if (change->order.err != 0)
        end_change(&change->order);
    cake__callers_leave(&registers->callers);
}

int cake_registers_change_async(cake_registers_t *registers, const uint16_t *ids, size_t count, cake_register_fn fn,
                                void *arg)
{
    if (registers == NULL || (ids == NULL && count > 0) || count > CAKE_ACCEPTORS_MAX || fn == NULL)
        return CAKE_EINVAL;
    int err = cake__callers_enter(&registers->callers);
    if (err != 0)
        return err;
    change_t *change = cake__malloc(registers->alloc, sizeof *change);
    if (change == NULL) {
        cake__callers_leave(&registers->callers);
        return CAKE_ENOMEM;
    }
    *change = (change_t){.registers = registers,
                         .count = count,
                         .post = {.fn = begin_change, .arg = change},
                         .order.ended = end_change,
                         .fn = fn,
                         .arg = arg};
    for (size_t i = 0; i < count; i++)
        change->ids[i] = ids[i];
    registers->env->ops->post(registers->env, &change->post);
    return 0;
}

typedef struct ordering {
    cake_registers_t *registers;
    const uint16_t *ids;
    size_t count;
    cake_gate_t gate;
    cake__order_t outcome;
} ordering_t;

static void on_changed(const cake_register_result_t *result, void *arg)
{
    ordering_t *ordering = arg;
    ordering->outcome.err = refuse(&ordering->outcome, result->err, "%s", result->message);
    ordering->registers->env->ops->gate_open(ordering->registers->env, &ordering->gate);
}

static int order_change(void *arg)
{
    ordering_t *ordering = arg;
    return cake_registers_change_async(ordering->registers, ordering->ids, ordering->count, on_changed, ordering);
}

int cake_registers_change(cake_registers_t *registers, const uint16_t *ids, size_t count,
                          char message[CAKE_REGISTER_MESSAGE_MAX])
{
    ordering_t ordering = {.registers = registers, .ids = ids, .count = count};
    cake__order_t *outcome = &ordering.outcome;
    if (registers == NULL || (ids == NULL && count > 0) || count > CAKE_ACCEPTORS_MAX)
        return tell(outcome,
                    refuse(outcome, CAKE_EINVAL, "the number of acceptors must be 1 to %u", CAKE_ACCEPTORS_MAX),
                    message);
    int err = cake__callers_enter(&registers->callers);
    if (err != 0)
        return tell(outcome, err, message);
    err = cake__run_and_wait(registers->env, order_change, &ordering, &ordering.gate);
    cake__callers_leave(&registers->callers);
    return tell(outcome, err != 0 ? err : outcome->err, message);
}

/* ---- a rescue ---------------------------------------------------------------------------------------------------- */

/* Nobody chooses this configuration. Its epoch is above all that those who are gone can have come to, and above that of
 * a rescue by a node with a lower id. */
static int rescue(void *arg)
{
    asking_t *asking = arg;
    cake_registers_t *registers = asking->registers;
    cake__view_renew(registers);
    const cake__configuration_t *lost = cake__configuration(registers);
    if (lost->set == 0)
        return refuse(&asking->order, CAKE_ECONFLICT, "there are no acceptors yet, so there is nothing to rescue");
    if (cake__is_quorum(lost, registers->controller->alive) && !registers->acceptor_status.is_stopped)
        return refuse(&asking->order, CAKE_ECONFLICT, "a majority of the acceptors is up, so no rescue is needed");
    cake__configuration_t left = {
        .set = lost->set, .formed_ms = lost->formed_ms, .epoch = cake__rescue_epoch(lost->epoch, registers->node->id)};
    for (unsigned i = 0; i < lost->count; i++) {
        cake__acceptor_status_t acceptor_status;
        const cake__voter_entry_t *voter = &lost->voters[i];
        if ((lost->old >> i & 1) != 0 && cake__acceptor_status_of(registers, voter->node_id, &acceptor_status) &&
            acceptor_status.configuration.set == lost->set && acceptor_status.since == voter->since)
            left.voters[left.count++] = (cake__voter_entry_t){voter->node_id, acceptor_status.storage, voter->since};
    }
    refuse(&asking->order, 0,
           left.count == 0
               ? "no acceptor's data survived: the registers restart empty"
               : "the registers continue with the data of %u of %u acceptors; the latest changes may be missing",
           left.count, (unsigned)__builtin_popcount(lost->old));
    if (left.count == 0)
        left.voters[left.count++] =
            (cake__voter_entry_t){registers->node->id, registers->acceptor_status.storage, left.epoch};
    left.old = (1u << left.count) - 1;
    cake__log(registers->node->log, CAKE_LOG_WARN, "%s", asking->order.message);
    cake__configuration_learn(registers, &left);
    return 0;
}

int cake_registers_rescue(cake_registers_t *registers, char message[CAKE_REGISTER_MESSAGE_MAX])
{
    asking_t asking = {.registers = registers};
    return tell(&asking.order, registers == NULL ? CAKE_EINVAL : cake__registers_run(registers, rescue, &asking),
                message);
}
