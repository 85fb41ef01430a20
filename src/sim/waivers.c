#include "sim/waivers.h"

#include "sim/workloads/groups.h"
#include "sim/workloads/registers.h"
#include "store/replicas/peers.h"

bool cake__waive(const cake__trial_t *trial, const char *name, bool applies)
{
    if (applies && trial->options.waived != NULL)
        trial->options.waived(trial->options.waived_arg, name);
    return applies;
}

void cake__count_result(cake__trial_t *trial, int err)
{
    trial->successes += err == 0 || err == CAKE_ENOTFOUND || err == CAKE_ECONFLICT;
}

bool cake__waive_second_group(const cake__trial_t *trial)
{
    return cake__waive(trial, "unchecked-second-group", cake__may_groups_form_twice(trial));
}

/* The world has no disks, and does not know which hosts the cluster still needs. */
static bool is_any_member_affected(const cake__trial_t *trial, cake__fault_class_t fault)
{
    for (uint32_t i = 0; i < trial->node_count; i++) {
        const cake__trial_node_t *node = trial->nodes[i];
        if (node->is_out_of_service && node->state != CAKE__IS_LEAVING)
            continue;
        if ((fault == CAKE__FAULT_DISK && (node->disk.is_full || node->disk.is_hanging)) ||
            (fault == CAKE__FAULT_HOST && node->state != CAKE__IS_UP))
            return true;
    }
    return false;
}

static unsigned find_causes(const cake__trial_t *trial, uint64_t since_ns)
{
    unsigned causes = 0;
    for (cake__fault_class_t fault = 0; fault < CAKE__FAULT_CLASSES; fault++) {
        if (cake__world_has_had_fault(trial->world, fault, since_ns) || is_any_member_affected(trial, fault))
            causes |= 1u << fault;
    }
    if ((trial->plan.kinds & CAKE_SIM_DELAY) != 0) /* This latency applies from the start to the end of the run. */
        causes |= CAKE__BY_DELAY;
    if (trial->impostor_address[0] != '\0' || trial->replaced != NULL)
        causes |= CAKE__BY_DUPLICATE;
    if (cake__has_lost_disks(trial) || trial->result->forgotten > 0 ||
        (trial->groups != NULL && trial->groups->has_lost_registers))
        causes |= CAKE__BY_LOST_DATA;
    return causes;
}

/* If several causes apply, the first one in the order of cake__cause_t counts. */
bool cake__excuse_error(const cake__trial_t *trial, unsigned causes, uint64_t sent_ns)
{
    static const char *const names[] = {"error-after-host",      "error-after-network",  "error-after-disk",
                                        "error-after-clock",     "error-after-alloc",    "error-after-delay",
                                        "error-after-duplicate", "error-after-lost-data"};
    _Static_assert((1u << CAKE_COUNT_OF(names)) - 1 == CAKE__BY_ANY_FAULT, "each cause has a name");
    const unsigned found = causes & find_causes(trial, sent_ns - cake__min_u64(sent_ns, CAKE__RECOVERY_NS));
    return found != 0 && cake__waive(trial, names[__builtin_ctz(found)], true);
}

bool cake__may_be_overloaded(const cake__trial_t *trial)
{
    const cake__plan_t *plan = &trial->plan;
    return plan->queue_bytes != 0 || plan->has_fetches ||
           plan->timeout_ms * CAKE_NS_PER_MS <= 32 * plan->latency_max_ns;
}

bool cake__lacks_first_voters(const cake__trial_t *trial)
{
    return trial->registers != NULL && trial->registers->acceptors.count == 0;
}

/* Empty nodes that miss a seed wait for an existing cluster before they create one. That wait can outlast the fault. */
static bool is_before_first_voters(const cake__trial_t *trial, uint64_t sent_ns)
{
    return cake__lacks_first_voters(trial) ||
           (trial->registers != NULL && sent_ns < trial->registers->acceptors.formed_ns + CAKE__RECOVERY_NS);
}

static bool waive_silent_break(const cake__trial_t *trial, uint64_t sent_ns)
{
    const uint64_t since_ns = sent_ns - cake__min_u64(sent_ns, CAKE__STALE_NS);
    return cake__waive(trial, "error-on-stale-connection", cake__world_has_had_silent_break(trial->world, since_ns));
}

bool cake__excuse_unavailable(const cake__trial_t *trial, uint64_t sent_ns)
{
    return cake__excuse_error(trial, CAKE__BY_ANY_FAULT, sent_ns) ||
           cake__waive(trial, "error-at-first-start", is_before_first_voters(trial, sent_ns)) ||
           waive_silent_break(trial, sent_ns);
}

bool cake__excuse_store_unavailable(const cake__trial_t *trial, uint64_t sent_ns)
{
    return cake__excuse_unavailable(trial, sent_ns) ||
           cake__waive(trial, "error-under-overload", cake__may_be_overloaded(trial));
}

bool cake__excuse_stale_connection(const cake__trial_t *trial, uint64_t sent_ns)
{
    return waive_silent_break(trial, sent_ns) || cake__excuse_error(trial, CAKE__BY_NETWORK, sent_ns);
}

/* The world records each start of a host as a fault, and the first nodes start at the time 0. */
bool cake__has_had_any_fault(const cake__trial_t *trial)
{
    return find_causes(trial, 1) != 0;
}

/* A removal raises the causal length of a replica above 1. A process that has exited may have been the only one to know
 * of a removal. */
static bool may_know_of_removal(const cake__trial_node_t *node)
{
    if (node->state != CAKE__IS_UP || node->starts > 1)
        return true;
    CAKE_LIST_FOR_EACH(link, &node->store->peers->all)
    {
        if (CAKE_CONTAINER_OF(link, cake__peer_t, link)->length > 1)
            return true;
    }
    return false;
}

bool cake__may_have_removed_node(const cake__trial_t *trial)
{
    for (uint32_t i = 0; trial->plan.forget_after_ms != 0 && i < trial->node_count; i++) {
        if (may_know_of_removal(trial->nodes[i]))
            return true;
    }
    return trial->result->forgotten > 0;
}
