/* verify_registers.c compares the voters' copies of all registers with a repair pass (register/repair.h). */
#include "cluster/operations/for_server.h"
#include "cluster/operations/operation.h"
#include "register/controller.h"
#include "register/view.h"

#include <stdio.h>

#define PATIENCE_MS 5000u /* A new voter or a new configuration is normally usable within this time. */

typedef struct {
    uint64_t pass;      /* The operation waits for the pass with this number, or for a later one. */
    uint64_t rewritten; /* The passes of this operation have rewritten this many registers. */
} verification_t;

typedef struct {
    char text[sizeof "nodes" + CAKE__VOTERS_MAX * sizeof "65535,"];
} node_list_t;

static node_list_t list_nodes(const cake__configuration_t *configuration, cake__voters_t voters)
{
    node_list_t list;
    const char *separator = "";
    size_t len = (size_t)snprintf(list.text, sizeof list.text, __builtin_popcount(voters) == 1 ? "node" : "nodes");
    for (unsigned i = 0; i < configuration->count; i++) {
        if ((voters >> i & 1) == 0)
            continue;
        len += (size_t)snprintf(list.text + len, sizeof list.text - len, "%s %u", separator,
                                configuration->voters[i].node_id);
        separator = ",";
    }
    return list;
}

/* A removed node keeps its vote until another node can take it over, but nobody expects a response from it. */
static cake__voters_t find_missing(const cake_registers_t *registers, cake__voters_t present)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    cake__voters_t missing = 0;
    for (unsigned i = 0; i < configuration->count; i++)
        missing |= (cake__voters_t)!cake__is_departing(registers, configuration->voters[i].node_id) << i;
    return missing & ~present;
}

static int report(cake__operation_t *operation, cake__voters_t listed)
{
    const verification_t *verification = operation->state;
    const cake__configuration_t *configuration = cake__configuration(operation->parts.registers);
    const cake__voters_t missing = find_missing(operation->parts.registers, listed);
    if (missing != 0)
        return cake__operation_say(operation, CAKE_ENOTENOUGHNODES, "not compared on %s, which did not respond",
                                   list_nodes(configuration, missing).text);
    if (verification->rewritten == 0)
        return cake__operation_say(operation, 0, "equal on %s", list_nodes(configuration, listed).text);
    return cake__operation_say(operation, 0, "%llu differed between %s, repaired",
                               (unsigned long long)verification->rewritten, list_nodes(configuration, listed).text);
}

static int step(cake__operation_t *operation)
{
    verification_t *verification = operation->state;
    cake_registers_t *registers = operation->parts.registers;
    if (registers == NULL)
        return cake__operation_say(operation, CAKE_EUNAVAILABLE, "this node has no registers; use another node");
    const cake__configuration_t *configuration = cake__configuration(registers);
    const cake__repair_t *repair = &registers->controller->repair;
    const bool is_patient = cake__now_ns(registers->env) - operation->started_ns < PATIENCE_MS * CAKE_NS_PER_MS;
    if (configuration->set == 0)
        return cake__operation_say(operation, 0, "none exist, because the cluster has no voters yet");
    if (verification->pass != 0 && repair->completed.number >= verification->pass &&
        repair->completed.epoch == configuration->epoch) {
        const cake__voters_t missing = find_missing(registers, repair->completed.listed);
        verification->rewritten += repair->completed.rewritten;
        if (!is_patient || (missing & ~registers->controller->dead) == 0)
            return report(operation, repair->completed.listed);
        verification->pass = 0;
    }
    if (verification->pass == 0)
        verification->pass = repair->current.number + 1;
    if (repair->is_running)
        return CAKE__OPERATION_WAITS;
    const bool has_failed = repair->current.number >= verification->pass;
    if (!is_patient && (has_failed || !cake__has_majority(registers) || configuration->new != 0))
        return cake__operation_say(operation, CAKE_ENOTENOUGHNODES,
                                   "not compared, because no majority of the voters responds, or the voters are "
                                   "changing; run datacake doctor");
    cake__repair_request(registers);
    return CAKE__OPERATION_WAITS;
}

int cake__cluster_verify_registers(cake_node_t *node, const cake_cluster_operation_t *operation,
                                   cake_cluster_outcome_fn fn, void *arg)
{
    static const cake__cluster_action_t action = {.state_size = sizeof(verification_t), .step = step};
    return cake__operation_start(node, &action, operation, fn, arg);
}
