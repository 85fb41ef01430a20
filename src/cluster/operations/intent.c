/* intent.c: see intent.h. */
#include "cluster/operations/intent.h"

#define CURRENT_MS 1000u

static void on_result(int err, void *arg)
{
    cake__intent_t *intent = arg;
    intent->err = err;
    intent->called_ns = cake__now_ns(intent->operation->node->env);
    intent->has_written |= intent->is_writing && err == 0;
    cake__operation_end_call(intent->operation);
}

bool cake__intent_read(cake__intent_t *intent, cake__operation_t *operation)
{
    cake_registers_t *registers = operation->parts.registers;
    if (intent->called_ns != 0 && intent->err == 0 && cake__record_is_known(registers) &&
        cake__now_ns(operation->node->env) - intent->called_ns < CURRENT_MS * CAKE_NS_PER_MS)
        return true;
    intent->operation = operation;
    intent->is_writing = false;
    if (cake__record_read(registers, on_result, intent) == 0)
        cake__operation_begin_call(operation);
    if (intent->err != 0 && intent->err != CAKE_ECONFLICT)
        (void)cake__operation_wait(operation, "waiting for a majority of the voters");
    return false;
}

int cake__intent_write(cake__intent_t *intent, const cake__record_t *next)
{
    CAKE_ASSERT(intent->operation != NULL && intent->called_ns != 0); /* The change rests on a read of the record. */
    intent->is_writing = true;
    if (cake__record_write(intent->operation->parts.registers, next, on_result, intent) == 0)
        cake__operation_begin_call(intent->operation);
    return CAKE__OPERATION_WAITS;
}
