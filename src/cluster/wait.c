/* wait.c will hold the steps of its action, which is not implemented yet. */
#include "cluster/operation.h"

static int step(cake__operation_t *operation)
{
    return cake__operation_say(operation, CAKE_EINVAL, "the action is not implemented");
}

const cake__cluster_action_t cake__cluster_wait = {.step = step};
