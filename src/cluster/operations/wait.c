/* wait.c waits until the node gives a signal. */
#include "cluster/health/health.h"
#include "cluster/operations/operation.h"

#define ASKING_MS 500u /* A voter is named only once it has had this long to confirm. */

typedef struct {
    cake__health_probe_t *probe; /* This is NULL unless only the confirmations of the other voters are missing. */
} wait_t;

static int step(cake__operation_t *operation)
{
    static const char *const names[CAKE_SIGNAL_COUNT] = {
        [CAKE_SIGNAL_READY] = "ready", [CAKE_SIGNAL_SERVING] = "serving", [CAKE_SIGNAL_SAFE_TO_STOP] = "safe to stop"};
    wait_t *wait = operation->state;
    const cake_signal_t signal = operation->request.signal;
    if ((unsigned)signal >= CAKE_SIGNAL_COUNT)
        return cake__operation_say(operation, CAKE_EINVAL, "the signal %d does not exist", (int)signal);
    cake_health_t health;
    (void)cake__assessment_run(operation->node, wait->probe, &health, NULL, NULL); /* An error denies all signals. */
    const cake_signal_state_t *verdict = &health.signals[signal];
    if (verdict->err == 0)
        return cake__operation_say(operation, 0, "Node %u is %s.", operation->node->id, names[signal]);
    if (signal == CAKE_SIGNAL_SAFE_TO_STOP && verdict->err == CAKE_ECONFLICT) /* Waiting adds no voters. */
        return cake__operation_say(operation, CAKE_ECONFLICT, "%s", verdict->why);
    if (signal != CAKE_SIGNAL_SAFE_TO_STOP || verdict->err != CAKE_EUNCERTAIN) {
        cake__health_probe_release(wait->probe);
        wait->probe = NULL;
        return cake__operation_wait(operation, "%s", verdict->why);
    }
    const bool has_asked = wait->probe != NULL;
    if (wait->probe == NULL || cake__health_probe_is_spent(wait->probe))
        wait->probe = cake__health_probe_start(operation->node, CAKE__PROBE_VOTERS, wait->probe);
    if (cake__now_ns(operation->node->env) - operation->started_ns < ASKING_MS * CAKE_NS_PER_MS)
        return cake__operation_wait(operation, "Asking the other voters.");
    return has_asked ? cake__operation_wait(operation, "%s", verdict->why) : CAKE__OPERATION_WAITS;
}

static void release(cake__operation_t *operation)
{
    cake__health_probe_release(((wait_t *)operation->state)->probe);
}

const cake__cluster_action_t cake__cluster_wait = {.state_size = sizeof(wait_t), .step = step, .release = release};
