/* census.c asks all members for their replicas and for the progress of their inventory (inventory.h).
 *
 * Gossip may not have delivered a member's announcement yet, so the census also calls the members that seem to have no
 * groups. It uses the method "inspect" (remote.h), which nodes of version 0.3.0 serve too. */
#include "group/remote/remote.h"
#include "register/view.h"
#include "store/store.h"

#define STARTING_MS 10000u /* A member that has run for this long without an announcement has no replicas. */
/* A node gossips this key while it runs no Raft groups, but may have their replicas on its disk. */
#define CLOSED_NAME CAKE__GROUPS ".closed"

static void note_delay(cake__delay_t *delay, cake__delay_cause_t cause, uint16_t node_id)
{
    if (delay->cause == CAKE__DELAY_NONE)
        *delay = (cake__delay_t){cause, node_id};
}

/* ---- Members ----------------------------------------------------------------------------------------------------- */

cake__delay_t cake__census_find_missing(const cake_groups_t *groups)
{
    const int missing = cake__missing_node(groups->options.registers);
    if (missing < 0)
        return (cake__delay_t){CAKE__DELAY_CHECKING, groups->node->id};
    return (cake__delay_t){missing == 0 ? CAKE__DELAY_NONE : CAKE__DELAY_DOWN, (uint16_t)missing};
}

static bool is_live_peer(const cake_node_t *node, const cake_member_t *member)
{
    return member->node_id != node->id && cake__member_is_live(member);
}

static uint64_t hash_run(uint16_t node_id, uint64_t generation)
{
    return cake__mix64(generation ^ cake__mix64(node_id));
}

static bool has_announced(const cake_groups_t *groups, uint16_t node_id)
{
    size_t len = 0;
    return cake_node_published(groups->node, node_id, CAKE__GROUPS, NULL, &len) != CAKE_ENOTFOUND;
}

static bool has_closed_replicas(const cake_groups_t *groups, uint16_t node_id)
{
    size_t len = 0;
    return cake_node_published(groups->node, node_id, CLOSED_NAME, NULL, &len) != CAKE_ENOTFOUND;
}

/* The function adds the key CLOSED_NAME before it removes the key CAKE__GROUPS. Gossip keeps the order of one node's
 * changes, so a peer that sees the removal also sees the new key. */
void cake__census_withdraw(cake_node_t *node, bool may_have_replicas)
{
    if (!may_have_replicas)
        (void)cake_node_publish(node, CLOSED_NAME, NULL, 0);
    else if (cake_node_publish(node, CLOSED_NAME, "", 1) != 0)
        return;
    (void)cake_node_publish(node, CAKE__GROUPS, NULL, 0);
}

/* A node that has lost its disk knows no members until it meets them, so its census alone proves nothing. The voters
 * know the members, and a creation requires a quorum of them anyway. A rescue, however, can make a new node a voter. */
static cake__delay_t find_missing_voter(const cake_groups_t *groups)
{
    const cake_store_t *store = groups->options.registers->options.store;
    const cake__configuration_t *configuration = cake__configuration(groups->options.registers);
    cake__delay_t delay = {CAKE__DELAY_NONE, 0};
    cake__voters_t live = 0;
    for (unsigned i = 0; i < configuration->count; i++) {
        const uint16_t node_id = configuration->voters[i].node_id;
        const cake_member_t *member = cake__node_told(groups->node, node_id);
        if (node_id == groups->node->id || (member != NULL && cake__member_is_live(member)))
            live |= 1u << i;
        else
            note_delay(&delay, CAKE__DELAY_DOWN, node_id);
    }
    if (!cake__is_quorum(configuration, live))
        return delay;
    if (groups->inventory->is_rescued && store != NULL && !store->is_joined)
        return (cake__delay_t){CAKE__DELAY_JOINING, groups->node->id};
    return (cake__delay_t){CAKE__DELAY_NONE, 0};
}

uint64_t cake__census_count_live(const cake_groups_t *groups)
{
    uint64_t count = 1;
    for (size_t i = 0; i < groups->node->told_count; i++)
        count += is_live_peer(groups->node, &groups->node->told[i].member);
    return count;
}

uint64_t cake__census_hash_live(const cake_groups_t *groups)
{
    uint64_t hash = 0;
    for (size_t i = 0; i < groups->node->told_count; i++) {
        const cake_member_t *member = &groups->node->told[i].member;
        if (is_live_peer(groups->node, member))
            hash += hash_run(member->node_id, member->generation) * (has_announced(groups, member->node_id) ? 3 : 1);
    }
    return hash | 1;
}

cake__delay_t cake__census_find_starting(const cake_groups_t *groups)
{
    const cake__census_t *census = &groups->inventory->census;
    if (census->hostless == 0 || census->steady_ns + STARTING_MS * CAKE_NS_PER_MS <= census->started_ns)
        return (cake__delay_t){CAKE__DELAY_NONE, 0};
    return (cake__delay_t){CAKE__DELAY_STARTING, census->hostless};
}

bool cake__census_has_heard(const cake_groups_t *groups, uint16_t node_id)
{
    const cake__census_t *census = &groups->inventory->census;
    for (size_t i = 0; i < census->heard_count; i++) {
        if (census->heard[i] == node_id)
            return true;
    }
    return false;
}

/* ---- Replies ----------------------------------------------------------------------------------------------------- */

static void note_old_replica(cake_groups_t *groups, uint16_t node_id, const cake_group_state_t *replica)
{
    cake__census_t *census = &groups->inventory->census;
    const uint64_t hash = cake__group_checksum(cake__slice_str(replica->name), 0);
    const uintptr_t known = (uintptr_t)cake__map_get_u64(&census->old_names, hash);
    const uintptr_t entry = (uintptr_t)(replica->incarnation << 16 | node_id);
    if (entry > known && cake__map_put_u64(&census->old_names, hash, (void *)entry) != 0)
        note_delay(&census->unfinished, CAKE__DELAY_CHECKING, groups->node->id);
}

static void on_report(const cake_groups_report_t *report, void *arg)
{
    cake_groups_t *groups = arg;
    const cake_group_state_t *replica = report->replica;
    if (replica == NULL || replica->is_lost)
        return;
    groups->inventory->census.replica_count++;
    if (replica->id == 0 && groups->inventory->stage != CAKE__INVENTORY_COMPLETE)
        note_old_replica(groups, report->node_id, replica);
    cake__splits_count(groups, report->node_id, replica);
}

/* A node that has just joined may not know all members yet, so it also relies on the knowledge of the other nodes. */
static void note_progress(cake_groups_t *groups, uint16_t node_id, cake__inventory_progress_t progress)
{
    cake__inventory_t *inventory = groups->inventory;
    cake__census_t *census = &inventory->census;
    if (progress.missing != 0)
        note_delay(&census->absent, CAKE__DELAY_DOWN, progress.missing);
    if (progress.live_count > census->asked_count)
        note_delay(&census->absent, CAKE__DELAY_CHECKING, groups->node->id);
    if (progress.has_groups && progress.history != inventory->history)
        note_delay(&census->unfinished, CAKE__DELAY_CHECKING, node_id);
}

static void note_hostless(cake_groups_t *groups, const cake__fanout_answer_t *answer)
{
    cake__census_t *census = &groups->inventory->census;
    if (has_announced(groups, answer->node_id))
        note_delay(&census->absent, CAKE__DELAY_STARTING, answer->node_id);
    else if (has_closed_replicas(groups, answer->node_id))
        note_delay(&census->absent, CAKE__DELAY_CLOSED, answer->node_id);
    census->hostless = answer->node_id;
    census->hostless_hash += hash_run(answer->node_id, answer->generation);
}

static void on_answer(void *arg, const cake__fanout_answer_t *answer)
{
    cake_groups_t *groups = arg;
    cake__census_t *census = &groups->inventory->census;
    const int err = groups->phase == CAKE__GROUPS_RUNNING ? answer->err : CAKE_ECLOSED;
    groups->now_ns = cake__now_ns(groups->env);
    if (err == 0 && cake__groups_reports_decode(answer->node_id, answer->body, on_report, groups) == 0) {
        CAKE_ASSERT(census->heard_count < census->asked_count);
        census->heard[census->heard_count++] = answer->node_id;
        note_progress(groups, answer->node_id, cake__groups_progress_decode(answer->body));
    } else if (err == CAKE_EUNAVAILABLE) {
        note_hostless(groups, answer);
    } else {
        note_delay(&census->absent, CAKE__DELAY_SILENT, answer->node_id);
    }
}

/* The last byte of the request is its cause, which would make this node run yet another census. */
static int answer_locally(void *groups, cake_slice_t request, cake__buf_t *reply)
{
    return cake__groups_answer_inspection(groups, cake__slice(request.data, request.len - 1), reply);
}

static void forget_heard(cake_groups_t *groups)
{
    cake__census_t *census = &groups->inventory->census;
    cake__free(groups->alloc, census->heard);
    census->heard = NULL;
    census->heard_count = 0;
}

static void finish_census(void *arg)
{
    cake_groups_t *groups = arg;
    cake__census_t *census = &groups->inventory->census;
    census->fanout = NULL;
    census->ended_ns = groups->now_ns;
    if (census->hostless_hash != census->steady_hash) {
        census->steady_hash = census->hostless_hash;
        census->steady_ns = groups->now_ns;
    }
    if (groups->phase == CAKE__GROUPS_RUNNING) {
        cake__inventory_on_census(groups);
        cake__splits_conclude(groups, census->absent.cause == CAKE__DELAY_NONE &&
                                          cake__census_find_starting(groups).cause == CAKE__DELAY_NONE);
    }
    cake__map_clear(&census->old_names);
    forget_heard(groups);
    groups->pending--;
}

/* ---- Calls ------------------------------------------------------------------------------------------------------- */

void cake__census_start(cake_groups_t *groups)
{
    static const cake__fanout_question_t question = {.path = CAKE__GROUPS_INSPECT_PATH,
                                                     .timeout_ms = CAKE__GROUPS_INSPECT_TIMEOUT_MS,
                                                     .answer_locally = answer_locally,
                                                     .on_answer = on_answer,
                                                     .on_done = finish_census};
    cake__census_t *census = &groups->inventory->census;
    cake__buf_t request = {.alloc = groups->alloc};
    CAKE_ASSERT(census->fanout == NULL && census->heard == NULL);
    census->asked_count = (size_t)cake__census_count_live(groups);
    census->heard = cake__calloc(groups->alloc, census->asked_count, sizeof *census->heard);
    if (census->heard == NULL)
        return;
    cake__groups_inspection_encode("", &request);
    cake__put_u8(&request, cake__splits_begin(groups));
    const int err = cake__fanout_start(groups->node, &question, &request, groups, &census->fanout);
    cake__buf_free(&request);
    if (err != 0) {
        forget_heard(groups);
        return;
    }
    groups->pending++;
    groups->inventory->is_census_wanted = false;
    census->started_ns = groups->now_ns;
    census->replica_count = census->hostless_hash = 0;
    census->hostless = 0;
    census->absent = cake__census_find_missing(groups);
    census->unfinished = find_missing_voter(groups);
}

void cake__census_cancel(cake_groups_t *groups)
{
    cake__fanout_cancel(groups->inventory->census.fanout);
}
