#include "sim/waivers.h"

#include "node/identity_state.h"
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

/* ---- Causes ------------------------------------------------------------------------------------------------------ */

static uint64_t earlier_by(const cake__needs_t *needs, uint64_t duration_ns)
{
    return needs->sent_ns - cake__min_u64(needs->sent_ns, duration_ns);
}

/* A recovery changes the cluster's UUID. A node that adopts it disconnects, and rejects peers with the old UUID. */
static bool has_taken_uuid(const cake__trial_node_t *node, uint64_t since_ns)
{
    const cake__identity_state_t *state = node->state == CAKE__IS_UP ? node->store->node->identity : NULL;
    if (state == NULL || state->identity.era == 0)
        return false;
    const uint64_t age_ns = cake__now_ns(node->store->env) - state->fenced_ns;
    bool is_spreading = false;
    CAKE__MEMBERS_FOR_EACH(other, node->trial)
    {
        is_spreading |= other->state == CAKE__IS_UP && other->store->node->identity != NULL &&
                        other->store->node->identity->identity.era < state->identity.era;
    }
    return age_ns <= cake__world_now_ns(node->trial->world) - since_ns ||
           (is_spreading && age_ns <= cake__resumption_ns(node->trial));
}

/* The world does not know which hosts the cluster still needs, or which disks are full. */
static unsigned causes_on_node(const cake__needs_t *needs, const cake__trial_node_t *node)
{
    const uint64_t since_ns = earlier_by(needs, cake__resumption_ns(node->trial));
    const bool is_settled = node->settled_ns != 0 && node->settled_ns < since_ns;
    if (node != needs->node && node->is_out_of_service && is_settled)
        return 0;
    const bool is_down = node->state != CAKE__IS_UP || node->is_out_of_service;
    return (is_down || cake__host_has_had_fault(node->host, CAKE__FAULT_HOST, since_ns) ? CAKE__BY_HOST : 0) |
           (node->disk.is_full || cake__host_has_had_fault(node->host, CAKE__FAULT_DISK, since_ns) ? CAKE__BY_DISK
                                                                                                   : 0) |
           (cake__host_has_had_fault(node->host, CAKE__FAULT_SKEW, since_ns) ? CAKE__BY_CLOCK : 0) |
           (cake__host_has_had_fault(node->host, CAKE__FAULT_ALLOC, since_ns) ? CAKE__BY_ALLOC : 0) |
           (has_taken_uuid(node, earlier_by(needs, 2 * node->trial->plan.latency_max_ns)) ? CAKE__BY_NETWORK : 0) |
           (node->had_duplicate ? CAKE__BY_DUPLICATE : 0) |
           ((node->has_lost_disk || node->lacks_data) && !is_settled ? CAKE__BY_LOST_DATA : 0);
}

static unsigned causes_on_link(const cake__needs_t *needs, const cake__host_t *a, const cake__host_t *b)
{
    const uint64_t since_ns = earlier_by(needs, cake__resumption_ns(needs->node->trial));
    return (cake__link_has_had_fault(a, b, CAKE__FAULT_NETWORK, since_ns) ? CAKE__BY_NETWORK : 0) |
           (cake__link_has_had_fault(a, b, CAKE__FAULT_SILENT_BREAK, earlier_by(needs, CAKE__STALE_NS))
                ? CAKE__BY_SILENT_BREAK
                : 0);
}

/* A node also counts as failed if its link to an essential node has failed. */
static unsigned causes_near_node(const cake__needs_t *needs, const cake__trial_node_t *node)
{
    unsigned causes = causes_on_node(needs, node) | causes_on_link(needs, node->host, needs->node->host);
    for (uint64_t rest = needs->essential; rest != 0; rest &= rest - 1)
        causes |= causes_on_link(needs, node->host, node->trial->nodes[__builtin_ctzll(rest)]->host);
    return causes;
}

/* A drained node leaves the cluster before the other nodes remove it, and before its operator stops the process. Like
 * a node that is down, it uses up one of the failures that a quorum tolerates. */
static bool has_retired(const cake__trial_node_t *node)
{
    return node->is_drained && !node->is_out_of_service && node->state == CAKE__IS_UP && node->store->is_retired;
}

static unsigned find_causes(const cake__needs_t *needs, unsigned wanted, unsigned tolerated)
{
    const cake__trial_t *trial = needs->node->trial;
    unsigned decisive = causes_on_node(needs, needs->node), of_replicas = 0, failed_replicas = 0;
    decisive |= causes_on_link(needs, needs->client != NULL ? needs->client : needs->node->host, needs->node->host);
    for (uint32_t i = 0; i < trial->node_count; i++) {
        if (((needs->essential | needs->replicas) >> i & 1) == 0 || trial->nodes[i] == needs->node)
            continue;
        const unsigned causes = causes_near_node(needs, trial->nodes[i]) & wanted;
        decisive |= (needs->essential >> i & 1) != 0 ? causes : 0;
        /* After a clock that was a day ahead is corrected, its timestamps outrun the writes of all replicas. */
        decisive |= trial->was_tomorrow ? causes & CAKE__BY_CLOCK : 0;
        const unsigned of_replica = causes | (has_retired(trial->nodes[i]) ? wanted & CAKE__BY_HOST : 0);
        of_replicas |= of_replica;
        failed_replicas += of_replica != 0;
    }
    return (decisive & wanted) | (failed_replicas > tolerated ? of_replicas : 0);
}

/* If several causes apply, the first one in the order of cake__cause_t counts. */
static bool waive_causes(const cake__needs_t *needs, unsigned causes)
{
    static const char *const names[] = {"error-after-host",      "error-after-network",  "error-after-disk",
                                        "error-after-clock",     "error-after-alloc",    "error-on-stale-connection",
                                        "error-after-duplicate", "error-after-lost-data"};
    _Static_assert((1u << CAKE_COUNT_OF(names)) - 1 == CAKE__BY_ANY_FAULT, "each cause has a name");
    return causes != 0 && cake__waive(needs->node->trial, names[__builtin_ctz(causes)], true);
}

/* A node compares its clock with the clocks of all other nodes, even if the request does not need them. */
bool cake__excuse_error(const cake__needs_t *needs, unsigned causes)
{
    unsigned found = find_causes(needs, causes, 0);
    for (uint32_t i = 0; i < needs->node->trial->node_count; i++)
        found |= causes_on_node(needs, needs->node->trial->nodes[i]) & causes & CAKE__BY_CLOCK;
    return waive_causes(needs, found);
}

bool cake__excuse_no_memory(const cake__trial_node_t *node, uint64_t sent_ns, int err)
{
    const cake__needs_t needs = cake__needs_of_node(node, sent_ns);
    return err == CAKE_ENOMEM && cake__excuse_error(&needs, CAKE__BY_ALLOC);
}

/* ---- Errors ------------------------------------------------------------------------------------------------------ */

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

/* Returns whether no store had joined shortly before the request. */
static bool is_before_first_store(const cake__needs_t *needs)
{
    CAKE__MEMBERS_FOR_EACH(node, needs->node->trial)
    {
        if (node->outside_ns == 0 || node->outside_ns < earlier_by(needs, cake__resumption_ns(node->trial)))
            return false;
    }
    return true;
}

/* Empty nodes that miss a seed wait for an existing cluster before they create one. That wait can outlast the fault. */
static bool is_before_first_voters(const cake__needs_t *needs)
{
    const cake__trial_t *trial = needs->node->trial;
    if (!needs->uses_registers && !cake__has_operator_workload(trial)) /* Other runs wait until the store has formed. */
        return false;
    return cake__lacks_first_voters(trial) || (!needs->uses_registers && is_before_first_store(needs)) ||
           needs->sent_ns < trial->registers->acceptors.formed_ns + cake__resumption_ns(trial);
}

/* A node that misses a group looks for it again after a pause, so it may find the rescued registers late. */
static bool lacks_registers(const cake__trial_t *trial, uint64_t sent_ns)
{
    const cake__acceptors_t *acceptors = &trial->registers->acceptors;
    return trial->groups != NULL && trial->groups->has_lost_registers &&
           (acceptors->lost_count == acceptors->count || sent_ns < acceptors->changed_ns + CAKE__RECOVERY_NS);
}

bool cake__excuse_unavailable(const cake__needs_t *needs)
{
    const cake__trial_t *trial = needs->node->trial;
    return waive_causes(needs, find_causes(needs, CAKE__BY_ANY_FAULT, needs->tolerated)) ||
           cake__waive(trial, "error-on-removed-node", needs->node->is_drained) ||
           cake__waive(trial, "error-at-first-start", is_before_first_voters(needs)) ||
           cake__waive(trial, "error-after-lost-registers",
                       needs->uses_registers && lacks_registers(trial, needs->sent_ns));
}

bool cake__excuse_store_unavailable(const cake__needs_t *needs)
{
    const cake__trial_t *trial = needs->node->trial;
    return cake__excuse_unavailable(needs) ||
           cake__waive(trial, "error-under-overload", cake__may_be_overloaded(trial));
}

bool cake__excuse_store_error(const cake__needs_t *needs, int err)
{
    switch (err) {
    case CAKE_ENOTENOUGHNODES:
    case CAKE_ECONSISTENCY:
    case CAKE_ENOTJOINED:
    case CAKE_ECLOSED:
    case CAKE_ETIMEDOUT:
    case CAKE_EBUSY:
    case CAKE_EUNCERTAIN:
        return cake__excuse_store_unavailable(needs);
    case CAKE_EDUPLICATE: /* The first node with an ID is rejected if the second one was taken for it. */
        return cake__excuse_error(needs, CAKE__BY_DUPLICATE);
    case CAKE_EDRIFT:
        return cake__excuse_error(needs, CAKE__BY_CLOCK);
    case CAKE_EIO:
    case CAKE_ENOSPC:
        return cake__excuse_error(needs, CAKE__BY_DISK);
    case CAKE_ENOMEM:
        return cake__excuse_error(needs, CAKE__BY_ALLOC);
    default:
        return false;
    }
}

/* ---- Facts about the run ----------------------------------------------------------------------------------------- */

/* A new node needs some seconds to learn the versions of the others. At the start of a run, all nodes are new. */
bool cake__may_miss_features(const cake__trial_t *trial)
{
    return trial->plan.has_versions || trial->result->joins + trial->result->disk_losses > 0 ||
           cake__world_now_ns(trial->world) < 3 * CAKE__SECOND_NS;
}

/* The world records each start of a host as a fault, and the first nodes start at the time 0. */
bool cake__has_had_any_fault(const cake__trial_t *trial)
{
    bool has_had_fault = (trial->plan.kinds & CAKE_SIM_DELAY) != 0 || trial->result->forgotten > 0;
    for (cake__fault_class_t fault = 0; fault < CAKE__FAULT_CLASSES; fault++)
        has_had_fault |= cake__world_has_had_fault(trial->world, fault, 1);
    return has_had_fault;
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
