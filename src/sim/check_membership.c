/* Checker "membership": a node that nothing disturbs is never taken for dead, and some time after everything is mended
 * every node sees exactly the nodes that run. */
#include "sim/sim.h"
#include "sim/waivers.h"
#include "store/replicas/peers.h"

#include <stdio.h>

#define CALM_NS (30 * CAKE__SECOND_NS) /* after everything is mended; then no node may be taken for dead */

static bool is_calm(const cake__trial_t *trial)
{
    if (trial->is_failing)
        return false;
    if (trial->plan.kinds == 0 && !trial->was_failing)
        return true;
    return !trial->is_chaotic && trial->calm_since_ns != 0 &&
           cake__world_now_ns(trial->world) > trial->calm_since_ns + CALM_NS;
}

/* This node was refused for its id. If it had replaced a process that stood still, that is wrong, unless this node was
 * away itself, or all others were. If the old process was back before anybody had heard of this one, it has replaced
 * nobody. */
void cake__check_refusal(const cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    const bool has_failed_start = trial->replaced != NULL && node->starts > trial->replaced->starts + 1;
    const bool has_any_been_away =
        trial->result->partitions + trial->result->crashes + trial->result->stops > 0 || has_failed_start;
    if (trial->was_replaced_in_time && !cake__waive(trial, "unchecked-refusal", node->pauses > 0 || has_any_been_away))
        cake__violation(trial, "membership", "node %u gave up its id to the process that it had replaced", node->id);
}

void cake__check_membership_change(cake__trial_node_t *node, cake_membership_kind_t kind, const cake_member_t *member)
{
    static const char *const names[] = {"joined", "updated", "left"};
    cake__trial_t *trial = node->trial;
    if (member->node_id == 0 || member->node_id > trial->node_count)
        return;
    const cake__trial_node_t *subject = trial->nodes[member->node_id - 1];
    const cake__trial_node_t *old = trial->replaced;
    if (old != NULL && old->is_paused && old->id == subject->id && node != subject && kind == CAKE_MEMBER_JOINED)
        trial->was_replaced_in_time |= strcmp(member->address, subject->address) == 0;
    if (!trial->was_taken_over && trial->impostor_address[0] != '\0' && node != trial->replaced &&
        strcmp(member->address, trial->impostor_address) == 0) {
        cake__note_of(node, CAKE__MARK_EVENT, "mistakes the duplicate of node %u for the original", subject->id);
        trial->was_taken_over = true;
    }
    if (kind != CAKE_MEMBER_UPDATED && !member->is_self)
        cake__note_of(node, CAKE__MARK_EVENT, "node %u has %s (%s)", subject->id, names[kind],
                      cake_status_name(member->status));
    bool runs = !subject->is_out_of_service && !node->is_out_of_service && subject->state == CAKE__IS_UP &&
                member->generation == subject->generation;
    if (member->status == CAKE_DEAD && runs && is_calm(trial) && node->state == CAKE__IS_UP)
        cake__violation(trial, "membership",
                        "node %u declared node %u dead, although that node is running without faults", node->id,
                        subject->id);
}

bool cake__is_membership_exact(cake__trial_t *trial, char *why, size_t size)
{
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        const cake_store_t *store = node->store;
        uint32_t alive = 0;
        CAKE_LIST_FOR_EACH(link, &store->peers->all)
        {
            const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
            alive += peer->status == CAKE_ALIVE;
        }
        if (alive != cake__member_count(trial) - 1) {
            snprintf(why, size, "node %u sees only %u of %u other nodes as alive", (unsigned)node->id, (unsigned)alive,
                     (unsigned)cake__member_count(trial) - 1);
            return false;
        }
    }
    return true;
}
