/* quorum.c counts the responses to a write in a keyspace that all nodes have (common/replica_set.h). */
#include "store/documents/stamps.h"
#include "store/replicas/peers.h"
#include "store/replicas/settle.h"
#include "store/writing/write.h"

/* Picks the nodes of the level, or fails at once, before anything is written. */
static int select_nodes(cake__write_call_t *write, cake_result_t *result)
{
    cake_store_t *store = write->store;
    cake_selection_t selection = {.level = write->level};
    if (write->level == CAKE_NONE)
        return 0;
    const cake_candidate_t *candidates;
    int err = cake__level_candidates(store, write->level, &candidates, &selection.count, result);
    if (err != 0)
        return err;
    selection.candidates = candidates;
    if (selection.count <= CAKE__WRITE_HERE) {
        write->selected = write->selected_here;
        write->answered = write->answered_here;
    } else {
        write->selected = cake__calloc(store->alloc, selection.count, sizeof *write->selected);
        write->answered = cake__calloc(store->alloc, selection.count, sizeof *write->answered);
        if (write->selected == NULL || write->answered == NULL)
            return CAKE_ENOMEM;
    }
    write->answered_capacity = selection.count;
    selection.nodes = write->selected;
    err = cake__node_select(store->node, &selection);
    write->selected_count = selection.node_count;
    if (err == CAKE_ENOTENOUGHNODES) {
        result->live = selection.live;
        result->required = selection.required;
    }
    return err != 0 ? err : cake__tally_begin(&write->tally, store->alloc, &selection);
}

static bool is_outrun(const cake__write_call_t *write, cake_hlc_t newest)
{
    return cake__stamps_outrun(write->store, newest, write->stamp, write->stamped_ns);
}

static bool takes_answer(const cake__write_call_t *write, const cake__peer_t *peer)
{
    return peer != NULL &&
           cake__level_takes_answer(write->store, write->level, peer->registry, cake__peer_is_outside(peer));
}

/* Whether half of the replicas have the write, and nothing far newer. One of them is in every quorum, so who is far
 * ahead has nothing that a quorum has acknowledged: its own clock is wrong. write.c looks at this node. */
static bool is_vouched_for(const cake__write_call_t *write)
{
    uint32_t replicas = 1, vouching = 1;
    CAKE_LIST_FOR_EACH(link, &write->store->peers->all)
    replicas += cake__peer_has_vote(CAKE_CONTAINER_OF(link, cake__peer_t, link));
    for (size_t i = 0; i < write->answered_count; i++) {
        const cake__peer_t *peer = cake__peer_find(write->store, write->answered[i]);
        vouching += takes_answer(write, peer) && !is_outrun(write, peer->newest);
    }
    return 2 * vouching >= replicas;
}

static void count_answer(cake__write_call_t *write, uint16_t node_id)
{
    const cake__peer_t *peer = cake__peer_find(write->store, node_id);
    if (!takes_answer(write, peer)) {
        cake__write_lost_peer(write);
        return; /* cake__writes_recount comes back to it */
    }
    if (is_outrun(write, peer->newest) && !is_vouched_for(write)) {
        write->is_doubted = true;
        cake__write_lost_peer(write);
        return;
    }
    cake__tally_add(&write->tally, cake__tally_place(&write->tally, peer->data_center));
}

static int grow_answered(cake__write_call_t *write, size_t capacity)
{
    if (capacity <= write->answered_capacity)
        return 0;
    uint16_t *bigger = cake__calloc(write->store->alloc, capacity, sizeof *bigger);
    if (bigger == NULL)
        return CAKE_ENOMEM;
    memcpy(bigger, write->answered, write->answered_count * sizeof *bigger);
    if (write->answered != write->answered_here)
        cake__free(write->store->alloc, write->answered);
    write->answered = bigger;
    write->answered_capacity = capacity;
    return 0;
}

/* Without memory the level is not reached, and the call ends with its time-out. */
static void recount(cake__write_call_t *write)
{
    cake_store_t *store = write->store;
    cake_selection_t selection = {.level = write->level, .local_data_center = cake_node_data_center(store->node)};
    int err = cake__candidates(store, &selection.candidates, &selection.count);
    if (err == 0)
        err = grow_answered(write, selection.count);
    if (err != 0) {
        cake__tally_spoil(&write->tally);
        return;
    }
    cake__tally_free(&write->tally, store->alloc);
    err = cake__tally_begin(&write->tally, store->alloc, &selection);
    for (size_t i = 0; err == 0 && i < write->answered_count; i++)
        count_answer(write, write->answered[i]);
}

static bool is_reached(cake__write_call_t *write)
{
    return cake__level_takes_answer(write->store, write->level, write->store->settling->registry, false) &&
           cake__tally_is_full(&write->tally);
}

static bool wants(const cake__write_call_t *write, uint16_t node_id)
{
    for (size_t i = 0; i < write->selected_count; i++) {
        if (write->selected[i] == node_id)
            return true;
    }
    return write->has_lost_peer;
}

static bool add_answer(cake__write_call_t *write, uint16_t node_id)
{
    if (write->answered_count == write->answered_capacity)
        return false;
    for (size_t i = 0; i < write->answered_count; i++) {
        if (write->answered[i] == node_id)
            return false;
    }
    write->answered[write->answered_count++] = node_id;
    if (write->is_doubted)
        recount(write);
    else
        count_answer(write, node_id);
    return true;
}

static void remove_answer(cake__write_call_t *write, uint16_t node_id)
{
    size_t kept = 0;
    for (size_t i = 0; i < write->answered_count; i++) {
        if (write->answered[i] != node_id)
            write->answered[kept++] = write->answered[i];
    }
    write->answered_count = kept;
}

static void count(const cake__write_call_t *write, cake_result_t *result)
{
    result->responses = (uint32_t)write->answered_count + write->tally.counted_local;
    const bool omits_outrun = write->is_doubted && !is_vouched_for(write);
    for (size_t i = 0; omits_outrun && i < write->answered_count; i++) {
        const cake__peer_t *peer = cake__peer_find(write->store, write->answered[i]);
        result->responses -= peer != NULL && is_outrun(write, peer->newest);
    }
    result->required = write->tally.required;
}

const cake__write_quorum_t cake__all_nodes_write = {
    .choose = select_nodes,
    .wants = wants,
    .add = add_answer,
    .remove = remove_answer,
    .recount = recount,
    .is_reached = is_reached,
    .count = count,
};
