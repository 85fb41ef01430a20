/* quorum.c chooses the nodes that a read asks in a keyspace that all nodes have, and judges their responses
 * (common/replica_set.h). */
#include <limits.h>

#include "store/reading/read_at.h"
#include "store/replicas/peers.h"
#include "store/replicas/settle.h"

/* Whether too few have answered that have this place in the tally; with may_come, those that may still answer are
 * counted, too. */
static bool is_short(const cake__read_at_t *read, size_t place, bool may_come)
{
    uint32_t coming = 0;
    for (size_t i = 1; may_come && i < read->asked_count; i++) {
        const struct asked *asked = &read->asked[i];
        coming += asked->place == place && !asked->has_answered && !asked->has_failed;
    }
    return place < read->tally.missing_count && read->tally.missing[place].count > coming;
}

/* Whether all answers count: all nodes know the same replicas. At one, two and three that matters only if a node
 * may have been forgotten without knowing it yet, and has what was deleted since. */
static bool do_all_agree(const cake__read_at_t *read)
{
    const cake_store_t *store = read->store;
    bool all = read->is_current && cake__read_at_takes_answer(read, read->registry, cake__settle_is_outside(store));
    bool know_same = read->registry == store->settling->registry;
    for (size_t i = 1; i < read->asked_count; i++) {
        const struct asked *asked = &read->asked[i];
        all &= !asked->has_answered || cake__read_at_takes_answer(read, asked->registry, asked->is_outside);
        know_same &= !asked->has_answered || cake__settle_standing(store, asked->registry) != CAKE__KNOWS_OTHERS;
    }
    return all && (know_same || !cake__read_at_is_contested(read));
}

/* When the read asks again: by what that node said last, its answer would not count. With a full disk that lasts. */
static bool is_useless(const cake__read_at_t *read, uint16_t node_id)
{
    const cake__peer_t *peer = read->round > 1 ? cake__peer_find(read->store, node_id) : NULL;
    return peer != NULL && (!cake__read_at_takes_answer(read, peer->registry, cake__peer_is_outside(peer)) ||
                            cake__settle_standing(read->store, peer->registry) == CAKE__KNOWS_OTHERS);
}

/* A node with this place that is there and was not asked yet, healthy ones first; NULL: none. */
static const cake_candidate_t *find_another(const cake__read_at_t *read, size_t place)
{
    const cake_candidate_t *candidates, *best = NULL;
    size_t count;
    int least = INT_MAX;
    if (read->asked_count == read->asked_capacity || cake__candidates(read->store, &candidates, &count) != 0)
        return NULL;
    for (size_t i = 0; i < count; i++) {
        const cake_candidate_t *candidate = &candidates[i];
        int rank =
            is_useless(read, candidate->node_id) * 4 + candidate->is_degraded * 2 + (candidate->status == CAKE_SUSPECT);
        if (cake__candidate_is_there(candidate) && rank < least &&
            cake__tally_place(&read->tally, candidate->data_center) == place &&
            !cake__read_at_find_asked(read, candidate->node_id)) {
            best = candidate;
            least = rank;
        }
    }
    return best;
}

static bool ask_another(cake__read_at_t *read, size_t place)
{
    const cake_candidate_t *other;
    while ((other = find_another(read, place)) != NULL) {
        size_t index = read->asked_count++;
        read->asked[index] = (struct asked){.node_id = other->node_id, .place = place};
        if (cake__read_at_ask(read, index) == 0)
            return true;
        read->asked[index].has_failed = true;
    }
    return false;
}

/* The first time, asks one more node for each slow one; after that, all that are left. */
static void widen(cake__read_at_t *read)
{
    for (size_t i = 1; i < read->required; i++) {
        size_t place = read->asked[i].place;
        bool is_more = !read->asked[i].has_answered && is_short(read, place, false) && ask_another(read, place);
        while (is_more && read->is_late)
            is_more = ask_another(read, place);
    }
    read->is_late = true;
    cake__read_at_watch_slow(read);
}

static void choose(cake__read_at_t *read, const cake_candidate_t *candidate)
{
    size_t place = cake__tally_place(&read->tally, candidate->data_center);
    if (!cake__read_at_find_asked(read, candidate->node_id))
        read->asked[read->asked_count++] = (struct asked){.node_id = candidate->node_id, .place = place};
}

/* A program's selector may have chosen fewer nodes than the level takes, one of them twice, or others. False: there are
 * too few. */
static bool choose_all(cake__read_at_t *read, const cake_selection_t *selection)
{
    bool are_enough = true;
    for (size_t i = 0; i < selection->node_count; i++) {
        for (size_t k = 0; k < selection->count; k++) {
            if (selection->candidates[k].node_id == selection->nodes[i] && !is_useless(read, selection->nodes[i]))
                choose(read, &selection->candidates[k]);
        }
    }
    for (size_t place = 0; place < read->tally.missing_count; place++) {
        const cake_candidate_t *other;
        while (is_short(read, place, true) && (other = find_another(read, place)) != NULL)
            choose(read, other);
        are_enough &= !is_short(read, place, true);
    }
    return are_enough;
}

/* Keeps the answer of this node itself. */
static int choose_peers(cake__read_at_t *read, cake_result_t *result)
{
    cake_store_t *store = read->store;
    cake_selection_t selection = {.level = read->level};
    const cake_candidate_t *candidates = NULL;
    int err = cake__level_candidates(store, read->level, &candidates, &selection.count, result);
    if (err != 0)
        return err;
    selection.candidates = candidates;
    selection.nodes = cake__calloc(store->alloc, selection.count, sizeof *selection.nodes);
    struct asked *asked = cake__calloc(store->alloc, selection.count + 1, sizeof *asked);
    if (selection.nodes == NULL || asked == NULL) {
        cake__free(store->alloc, selection.nodes);
        cake__free(store->alloc, asked);
        return CAKE_ENOMEM; /* those asked before stay: the read may end with what they said */
    }
    err = cake__node_select(store->node, &selection);
    if (read->asked != NULL)
        asked[0] = read->asked[0];
    cake__free(store->alloc, read->asked);
    read->asked = asked;
    read->registry = store->settling->registry;
    read->asked_capacity = selection.count + 1;
    read->asked_count = 1;
    read->round++;
    cake__tally_free(&read->tally, store->alloc);
    err = err != 0 ? err : cake__tally_begin(&read->tally, store->alloc, &selection);
    if (err == 0 && !choose_all(read, &selection))
        err = cake_select_data_center_aware(&selection, NULL); /* says how many are missing */
    read->required = (uint32_t)read->asked_count;
    result->live = selection.live;
    result->required = selection.required;
    cake__free(store->alloc, selection.nodes);
    return err;
}

static bool has_enough(const cake__read_at_t *read)
{
    return cake__tally_is_full(&read->tally);
}

static void replace(cake__read_at_t *read, size_t index)
{
    size_t place = read->asked[index].place;
    if (is_short(read, place, true) && !ask_another(read, place))
        cake__read_at_finish(read, read->is_drifted ? CAKE_EDRIFT : CAKE_ECONSISTENCY);
}

const cake__read_quorum_t cake__all_nodes_read = {
    .choose = choose_peers,
    .has_enough = has_enough,
    .is_valid = do_all_agree,
    .replace = replace,
    .widen = widen,
};
