/* decommission.c carries out the decommissions in the cluster record. A drain has these steps, and resumes after any
 * crash:
 *
 *   1. The coordinator and the leaders of the groups move the node's votes (choice.c and group/placement/), and
 *      the planner moves its shards (shard_planner.c).
 *   2. The node rejects writes, and waits until the other replicas have its documents (store/replicas/retire.h).
 *   3. The node changes its decommission from "draining" to "removed".
 *   4. The node marks its disk, and leaves the membership.
 *   5. Any other node removes it from the replicas of the store.
 *
 * The coordinator deletes a decommission when its node joins again. A drain ends early if the operator removes the node
 * while it is unreachable, or if a recovery loses the record. The node then accepts writes again. */
#include "register/controller.h"
#include "register/serve.h"
#include "register/shard_planner.h"
#include "register/view.h"
#include "store/replicas/peers.h"
#include "store/replicas/retire.h"
#include "store/sharding/shards.h"
#include "store/replicas/removal.h"

#define RETRY_MS 100u

static bool is_alive(const cake_registers_t *registers, uint16_t node_id)
{
    const cake_member_t *member = cake__node_told(registers->node, node_id);
    return member != NULL && member->status == CAKE_ALIVE;
}

const cake__decommission_t *cake__decommission_of(const cake_registers_t *registers, uint16_t node_id)
{
    const cake__decommission_t *decommission = cake__record_find(cake__record(registers), node_id);
    cake__acceptor_status_t acceptor_status;
    if (decommission == NULL)
        return NULL;
    const bool has_returned = decommission->stage == CAKE__IS_FORGOTTEN
                                  ? is_alive(registers, node_id)
                                  : cake__acceptor_status_of(registers, node_id, &acceptor_status) &&
                                        acceptor_status.storage != decommission->storage;
    return has_returned ? NULL : decommission;
}

bool cake__is_departing(const cake_registers_t *registers, uint16_t node_id)
{
    cake_store_t *store = registers->options.store;
    const cake__peer_t *peer = store == NULL ? NULL : cake__peer_find(store, node_id);
    return cake__decommission_of(registers, node_id) != NULL || (peer != NULL && cake__peer_is_forgotten(peer));
}

bool cake__may_shrink(const cake_registers_t *registers, uint16_t node_id)
{
    const cake__decommission_t *decommission = cake__decommission_of(registers, node_id);
    return decommission != NULL && decommission->may_shrink;
}

bool cake__confirm_removals(const cake_registers_t *registers, cake__record_t *record)
{
    bool has_changed = false;
    for (unsigned i = 0; i < record->count; i++) {
        cake__decommission_t *decommission = &record->decommissions[i];
        if (decommission->stage != CAKE__IS_DRAINING && !decommission->may_shrink)
            has_changed = decommission->may_shrink = true;
    }
    if (registers->options.store == NULL)
        return has_changed;
    CAKE_LIST_FOR_EACH(link, &registers->options.store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        const cake__decommission_t decommission = {
            .stage = CAKE__IS_FORGOTTEN, .node_id = peer->node_id, .may_shrink = true};
        if (cake__peer_is_forgotten(peer) && !is_alive(registers, peer->node_id) &&
            record->count < CAKE__DECOMMISSIONS_MAX && cake__record_find(record, peer->node_id) == NULL)
            has_changed = cake__record_put(record, decommission);
    }
    return has_changed;
}

void cake__decommission_note_replicas(cake_registers_t *registers, bool has_replicas)
{
    registers->controller->leaving.have_groups_reported = true;
    if (registers->has_replicas == has_replicas)
        return;
    registers->has_replicas = has_replicas;
    cake__serving_save(registers);
}

/* A node opens its groups after its registers, and closes them first. Its replicas are on its disk in the meantime. */
static bool holds_votes(cake_registers_t *registers)
{
    size_t len = 0;
    const bool has_groups =
        cake_node_published(registers->node, registers->node->id, CAKE__GROUPS_KEY, NULL, &len) != CAKE_ENOTFOUND;
    return cake__own_voter(registers) >= 0 || registers->has_replicas ||
           (has_groups && !registers->controller->leaving.have_groups_reported);
}

static void advance_own_decommission(cake_registers_t *registers, cake__decommission_t decommission)
{
    cake_store_t *store = registers->options.store;
    const bool is_retired = store != NULL && store->is_retired;
    if (!is_retired &&
        (holds_votes(registers) || (store != NULL && (cake__shards_held(store) > 0 || !cake__store_deliver(store)))))
        return;
    if (!is_retired && registers->shard_planner->is_writing)
        return; /* The coordinator reads the plan once more when this node has left. */
    if (decommission.stage == CAKE__IS_DRAINING) {
        cake__record_t next = *cake__record(registers);
        decommission.stage = CAKE__IS_REMOVED;
        (void)cake__record_put(&next, decommission);
        cake__record_sync(registers, &next);
    } else if (store == NULL || cake__store_retire(store)) {
        registers->controller->leaving.has_left = true;
        cake__log(registers->node->log, CAKE_LOG_WARN,
                  "this node has been drained and removed from the cluster: stop it, and delete its data");
        cake__membership_leave(registers->node);
    }
}

/* Returns whether the decommission needs another look soon. */
static bool advance_decommission(cake_registers_t *registers, const cake__decommission_t *decommission)
{
    cake_store_t *store = registers->options.store;
    const cake__peer_t *peer = store == NULL ? NULL : cake__peer_find(store, decommission->node_id);
    if (cake__decommission_of(registers, decommission->node_id) == NULL) {
        if (!cake__is_coordinator(registers))
            return false;
        cake__record_t next = *cake__record(registers);
        cake__record_remove(&next, decommission->node_id);
        cake__record_sync(registers, &next);
        return true;
    }
    if (decommission->node_id == registers->node->id) {
        advance_own_decommission(registers, *decommission);
        return true;
    }
    if (decommission->stage == CAKE__IS_REMOVED && peer != NULL && peer->is_replica)
        (void)cake__store_remove(store, decommission->node_id); /* The store refuses while the node is up. */
    return false;
}

void cake__decommissions_advance(void *arg)
{
    cake_registers_t *registers = arg;
    cake__leaving_t *leaving = &registers->controller->leaving;
    const cake__record_t *record = cake__record(registers);
    bool is_unfinished = false;
    if (registers->options.store != NULL && cake__record_is_known(registers) &&
        cake__decommission_of(registers, registers->node->id) == NULL)
        cake__store_stay(registers->options.store);
    for (unsigned i = 0; i < record->count && !leaving->has_left; i++)
        is_unfinished |= advance_decommission(registers, &record->decommissions[i]);
    if (is_unfinished)
        cake__timer_arm_ms(registers->env, &leaving->timer, RETRY_MS);
}
