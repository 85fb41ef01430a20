/* inventory.c runs the three steps that inventory.h describes, and decides whether a group may be created. */
#include "group/inventory/inventory.h"

#include "group/peers.h"
#include "group/replica.h"
#include "register/controller.h"

#include <stdio.h>

#define TICK_MS          100u
#define CHECKS_MAX       64u /* Step 1 starts no call while this many calls to the registers are running. */
#define PAUSE_MS         500u
#define AWAITED_PAUSE_MS 50u
#define PARTIAL_PAUSE_MS 5000u
#define REPLICAS_PER_MS  5u /* The pause after a census grows with its size, which limits its share of the CPU. */
#define MARKER_KEYSPACE  "datacake.inventory"

/* ---- Step 1 ------------------------------------------------------------------------------------------------------ */

void cake__inventory_check(cake_group_t *group)
{
    if (!cake__list_is_linked(&group->check_link))
        cake__list_push_back(&group->groups->inventory->unchecked, &group->check_link);
}

static void start_checks(cake_groups_t *groups)
{
    cake__inventory_t *inventory = groups->inventory;
    while (inventory->history != 0 && groups->lookup_count < CHECKS_MAX &&
           !cake__list_is_empty(&inventory->unchecked)) {
        cake_group_t *group = CAKE_CONTAINER_OF(inventory->unchecked.next, cake_group_t, check_link);
        cake__group_look_up(group);
        if (group->lookup == CAKE__LOOKUP_IDLE)
            return;
        cake__list_remove(&group->check_link);
        cake__list_push_back(&inventory->checking, &group->check_link);
    }
}

/* A read that began in an earlier history proves nothing. A failed check is repeated at a tick. */
void cake__inventory_on_lookup(cake_group_t *group, bool is_checked)
{
    const bool was_pending = cake__list_is_linked(&group->check_link);
    const bool is_current = group->lookup_ns > group->groups->inventory->history_ns;
    cake__list_remove(&group->check_link);
    if (group->id != 0 && (is_checked ? !is_current : was_pending))
        cake__inventory_check(group);
    else if (was_pending)
        start_checks(group->groups);
}

static bool has_checked_all(const cake__inventory_t *inventory)
{
    return cake__list_is_empty(&inventory->unchecked) && cake__list_is_empty(&inventory->checking);
}

static void follow_history(cake_groups_t *groups)
{
    cake__inventory_t *inventory = groups->inventory;
    const cake__configuration_t *acceptors = cake__configuration(groups->options.registers);
    const uint64_t history =
        acceptors->set == 0 ? 0 : cake__mix64(acceptors->set + cake__rescue_of(acceptors->epoch)) | 1;
    if (history == inventory->history)
        return;
    inventory->history = history;
    inventory->history_ns = groups->now_ns;
    inventory->is_rescued = acceptors->epoch >> 32 != 0;
    const bool is_founded = !inventory->is_rescued && groups->options.registers->is_founder;
    inventory->founders_hash = is_founded ? cake__census_hash_live(groups) : 0;
    inventory->stage = CAKE__INVENTORY_NEEDED;
    inventory->delay = (cake__delay_t){CAKE__DELAY_NONE, 0};
    inventory->marker = CAKE__MARKER_UNREAD;
    inventory->census.ended_ns = 0;
    inventory->census.unfinished = (cake__delay_t){CAKE__DELAY_CHECKING, groups->node->id};
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        if (group->id != 0)
            cake__inventory_check(group);
    }
}

cake__inventory_progress_t cake__inventory_progress(cake_groups_t *groups)
{
    const bool has_store = groups->options.registers->options.store != NULL;
    follow_history(groups);
    return (cake__inventory_progress_t){.history = has_checked_all(groups->inventory) ? groups->inventory->history : 0,
                                        .live_count = cake__census_count_live(groups),
                                        .missing = has_store ? cake__census_find_missing(groups).node_id : 0,
                                        .has_groups = groups->by_id.count > 0};
}

/* ---- Steps 2 and 3 ----------------------------------------------------------------------------------------------- */

static void reach_stage(cake_groups_t *groups, cake__inventory_stage_t stage)
{
    cake__inventory_t *inventory = groups->inventory;
    inventory->stage = stage;
    inventory->delay = (cake__delay_t){CAKE__DELAY_NONE, 0};
    if (stage == CAKE__INVENTORY_COMPLETE)
        cake__map_clear(&inventory->old_names);
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        if (group->id == 0 && group->client.calls != NULL) {
            cake__group_client_reconnect(group, 0);
            cake__group_touch(group);
        }
    }
}

/* Returns whether the result belongs to the current history. */
static bool finish_marker_call(cake_groups_t *groups)
{
    cake__inventory_t *inventory = groups->inventory;
    const uint64_t history = inventory->marker_history;
    inventory->marker_history = 0;
    groups->pending--;
    return groups->phase == CAKE__GROUPS_RUNNING && history == inventory->history;
}

static void on_marker_read(const cake_register_result_t *result, void *arg)
{
    cake_groups_t *groups = arg;
    cake__inventory_t *inventory = groups->inventory;
    const cake_slice_t value = cake_doc_value(result->doc);
    if (finish_marker_call(groups) && (result->err == 0 || result->err == CAKE_ENOTFOUND)) {
        const bool is_stored = value.len == 8 && cake__load_le(value.data, 8) == inventory->history;
        inventory->marker = is_stored ? CAKE__MARKER_STORED : CAKE__MARKER_MISSING;
        if (is_stored)
            reach_stage(groups, CAKE__INVENTORY_COMPLETE);
    }
    cake_doc_free(result->doc);
}

static void on_marker_written(const cake_register_result_t *result, void *arg)
{
    cake_groups_t *groups = arg;
    if (finish_marker_call(groups) && result->err == 0)
        groups->inventory->marker = CAKE__MARKER_STORED;
}

static void call_marker(cake_groups_t *groups, cake_register_verb_t verb, cake_register_fn fn)
{
    cake__inventory_t *inventory = groups->inventory;
    uint8_t value[8];
    cake__store_le(value, inventory->history, sizeof value);
    const cake_register_request_t request = {.size = sizeof request,
                                             .verb = verb,
                                             .keyspace = MARKER_KEYSPACE,
                                             .key = cake_key_str("groups"),
                                             .value = cake__slice(value, verb == CAKE_REGISTER_PUT ? sizeof value : 0)};
    if (inventory->marker_history != 0 || cake_register_async(groups->options.registers, &request, fn, groups) != 0)
        return;
    inventory->marker_history = inventory->history;
    groups->pending++;
}

/* Forming the first acceptors has already waited for members that may be starting, unless they have restarted since. */
static cake__delay_t find_delay(const cake_groups_t *groups)
{
    const cake__inventory_t *inventory = groups->inventory;
    if (inventory->census.absent.cause != CAKE__DELAY_NONE)
        return inventory->census.absent;
    if (inventory->census.unfinished.cause != CAKE__DELAY_NONE ||
        inventory->founders_hash == cake__census_hash_live(groups))
        return inventory->census.unfinished;
    return cake__census_find_starting(groups);
}

void cake__inventory_on_census(cake_groups_t *groups)
{
    cake__inventory_t *inventory = groups->inventory;
    follow_history(groups);
    if (inventory->history == 0 || inventory->stage == CAKE__INVENTORY_COMPLETE)
        return;
    inventory->delay = find_delay(groups);
    if (inventory->delay.cause != CAKE__DELAY_NONE)
        return;
    const cake__map_t previous = inventory->old_names;
    inventory->old_names = inventory->census.old_names;
    inventory->census.old_names = previous;
    reach_stage(groups, inventory->old_names.count > 0 ? CAKE__INVENTORY_PARTIAL : CAKE__INVENTORY_COMPLETE);
}

static bool has_paused(const cake_groups_t *groups, uint64_t pause_ms)
{
    const cake__census_t *census = &groups->inventory->census;
    const uint64_t total_ms = pause_ms + census->replica_count / REPLICAS_PER_MS;
    return census->ended_ns == 0 || census->ended_ns + total_ms * CAKE_NS_PER_MS <= groups->now_ns;
}

/* Returns whether a census could complete the inventory now. Another node may have completed it in the meantime. */
static bool should_take_inventory(cake_groups_t *groups)
{
    cake__inventory_t *inventory = groups->inventory;
    const uint64_t pause_ms = inventory->is_awaited ? AWAITED_PAUSE_MS : PAUSE_MS;
    if (inventory->history == 0 || inventory->stage == CAKE__INVENTORY_COMPLETE ||
        !has_paused(groups, inventory->stage == CAKE__INVENTORY_PARTIAL ? PARTIAL_PAUSE_MS : pause_ms))
        return false;
    if (inventory->marker == CAKE__MARKER_UNREAD || inventory->is_awaited)
        call_marker(groups, CAKE_REGISTER_GET, on_marker_read);
    inventory->is_awaited = false;
    cake__delay_t delay = cake__census_find_missing(groups);
    if (delay.cause == CAKE__DELAY_NONE && !has_checked_all(inventory))
        delay = (cake__delay_t){CAKE__DELAY_CHECKING, groups->node->id};
    if (delay.cause != CAKE__DELAY_NONE)
        inventory->delay = delay;
    return delay.cause == CAKE__DELAY_NONE;
}

static void start_census_if_due(cake_groups_t *groups)
{
    const cake__inventory_t *inventory = groups->inventory;
    const uint64_t pause_ms = inventory->returned_ns > inventory->census.started_ns ? 0 : PAUSE_MS;
    if (inventory->census.fanout == NULL &&
        (should_take_inventory(groups) || (inventory->is_census_wanted && has_paused(groups, pause_ms))))
        cake__census_start(groups);
}

/* A peer that returns may bring the replicas of a second group. A census finds them even without the registers. */
static void watch_peers(cake_groups_t *groups)
{
    cake__inventory_t *inventory = groups->inventory;
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    {
        if (!peer->is_up || peer->changed_ns <= inventory->returned_ns)
            continue;
        inventory->returned_ns = peer->changed_ns;
        inventory->is_census_wanted |= groups->stats.replicas > 0;
    }
}

/* The marker is written here, and not at the end of the census, so that its commit does not delay a creation. */
static void on_tick(void *arg)
{
    cake_groups_t *groups = arg;
    const cake__inventory_t *inventory = groups->inventory;
    if (groups->phase != CAKE__GROUPS_RUNNING)
        return;
    groups->now_ns = cake__now_ns(groups->env);
    cake__timer_arm_ms(groups->env, &groups->inventory->tick, TICK_MS);
    follow_history(groups);
    watch_peers(groups);
    start_checks(groups);
    if (inventory->stage == CAKE__INVENTORY_COMPLETE && inventory->marker != CAKE__MARKER_STORED)
        call_marker(groups, CAKE_REGISTER_PUT, on_marker_written);
    start_census_if_due(groups);
}

/* ---- Creation ---------------------------------------------------------------------------------------------------- */

static uint64_t find_old_replica(const cake_group_t *group)
{
    const uint64_t hash = cake__group_checksum(cake__slice_str(group->name), 0);
    return (uintptr_t)cake__map_get_u64(&group->groups->inventory->old_names, hash);
}

bool cake__inventory_permits(cake_group_t *group, uint64_t incarnation)
{
    cake_groups_t *groups = group->groups;
    cake__inventory_t *inventory = groups->inventory;
    follow_history(groups);
    if (inventory->stage != CAKE__INVENTORY_NEEDED) {
        const uint64_t old_replica = find_old_replica(group);
        return old_replica == 0 || old_replica >> 16 < incarnation;
    }
    inventory->is_awaited = true;
    start_census_if_due(groups);
    return false;
}

/* A rescue can bring back the losing proposal of a concurrent creation, if the surviving acceptors have missed the
 * winning one. To start the replicas of that descriptor would split the group. */
bool cake__inventory_permits_start(cake_group_t *group)
{
    follow_history(group->groups);
    const bool may_start = !group->groups->inventory->is_rescued || group->replica != NULL || group->has_no_rival;
    if (!may_start)
        cake__group_doubt(group);
    return may_start;
}

void cake__inventory_explain(const cake_groups_t *groups, char why[CAKE__GROUP_OBSTACLE_BYTES])
{
    static const char *const causes[] = {
        [CAKE__DELAY_DOWN] = "is down: start it, or remove it with datacake forget if it is permanently lost",
        [CAKE__DELAY_SILENT] = "does not report its replicas: check that node and the network",
        [CAKE__DELAY_STARTING] = "may still be opening its groups",
        [CAKE__DELAY_CLOSED] = "has closed its groups, or has not opened them: restart that node with its groups",
        [CAKE__DELAY_CHECKING] = "is still starting, and is checking which of its groups exist: try again",
        [CAKE__DELAY_JOINING] = "has not joined the cluster yet, so it may not know all members"};
    const cake__inventory_t *inventory = groups->inventory;
    why[0] = 0;
    if (inventory->stage == CAKE__INVENTORY_NEEDED && inventory->delay.cause != CAKE__DELAY_NONE)
        snprintf(why, CAKE__GROUP_OBSTACLE_BYTES,
                 "no group can be created before all members have listed theirs, and node %u %s",
                 inventory->delay.node_id, causes[inventory->delay.cause]);
}

/* A leader soon replaces such a replica. */
static bool is_stale_copy(const cake_group_t *group)
{
    return group->replica != NULL && !cake__replica_is_active(group->replica) && !cake__feed_state(group).hears_leader;
}

bool cake__group_obstacle(const cake_group_t *group, char why[CAKE__GROUP_OBSTACLE_BYTES])
{
    const uint16_t old_node = (uint16_t)find_old_replica(group);
    why[0] = 0;
    if (cake__group_is_lost(group))
        snprintf(why, CAKE__GROUP_OBSTACLE_BYTES, "all replicas of the group are lost: run datacake doctor");
    else if (is_stale_copy(group))
        snprintf(why, CAKE__GROUP_OBSTACLE_BYTES,
                 "this node's replica does not vote, because its data directory was copied, moved to another file "
                 "system or damaged: run datacake doctor");
    else if (group->id == 0 && old_node != 0)
        snprintf(why, CAKE__GROUP_OBSTACLE_BYTES,
                 "the registers do not name the group, but node %u has a replica of it: upgrade that node", old_node);
    else if (group->id == 0)
        cake__inventory_explain(group->groups, why);
    return why[0] != 0;
}

/* ---- Lifetime ---------------------------------------------------------------------------------------------------- */

void cake__inventory_init(cake_groups_t *groups)
{
    cake__inventory_t *inventory = groups->inventory;
    inventory->tick = CAKE_TIMER_INIT(on_tick, groups);
    cake__list_init(&inventory->unchecked);
    cake__list_init(&inventory->checking);
    cake__map_init(&inventory->old_names, groups->alloc);
    cake__map_init(&inventory->census.old_names, groups->alloc);
}

void cake__inventory_start(cake_groups_t *groups)
{
    cake__timer_arm_ms(groups->env, &groups->inventory->tick, 0);
}

void cake__inventory_stop(cake_groups_t *groups)
{
    groups->env->ops->timer_cancel(groups->env, &groups->inventory->tick);
    cake__census_cancel(groups);
}

void cake__inventory_free(cake_groups_t *groups)
{
    cake__map_free(&groups->inventory->old_names);
    cake__map_free(&groups->inventory->census.old_names);
}
