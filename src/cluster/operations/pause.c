/* pause.c pauses and resumes the moves of data. The pause is a flag in the cluster record, which the planners of both
 * kinds of shards and the leaders of the groups obey. */
#include "cluster/operations/for_server.h"
#include "cluster/operations/intent.h"

static int set_paused(cake__operation_t *operation, bool is_paused)
{
    cake__intent_t *intent = operation->state;
    const cake_registers_t *registers = operation->parts.registers;
    char why[CAKE__RECORD_OBSTACLE_BYTES];
    if (registers == NULL)
        return cake__operation_say(operation, CAKE_ECONFLICT, "this node has no registers; use another node");
    /* An older node would ignore the flag, and would erase it with its next change of the record. */
    if (is_paused && cake__record_lacks_feature(registers, CAKE__FEATURE_SETTINGS, why))
        return cake__operation_say(operation, CAKE_EVERSION, "%s", why);
    if (!cake__intent_read(intent, operation))
        return CAKE__OPERATION_WAITS;
    cake__record_t next = *cake__record(registers);
    if (next.is_paused != is_paused) {
        next.is_paused = is_paused;
        return cake__intent_write(intent, &next);
    }
    const uint16_t lagging = is_paused ? cake__record_find_lagging_node(registers) : 0;
    return lagging == 0 ? 0 : cake__operation_wait(operation, "waiting for node %u to learn of the pause", lagging);
}

static int step_pause(cake__operation_t *operation)
{
    return set_paused(operation, true);
}

static int step_resume(cake__operation_t *operation)
{
    return set_paused(operation, false);
}

const cake__cluster_action_t cake__cluster_pause = {.state_size = sizeof(cake__intent_t), .step = step_pause};
const cake__cluster_action_t cake__cluster_resume = {.state_size = sizeof(cake__intent_t), .step = step_resume};

static int read_pause(void *node)
{
    const cake_registers_t *registers = cake__cluster_parts(node).registers;
    return registers != NULL && cake__record(registers)->is_paused;
}

int cake__cluster_is_paused(cake_node_t *node)
{
    return cake__node_call(node, read_pause, node);
}
