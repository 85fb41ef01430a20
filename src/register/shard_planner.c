/* shard_planner.c implements shard_planner.h. */
#include "register/shard_planner.h"

#include "register/calls.h"
#include "register/controller.h"
#include "store/replicas/peers.h"
#include "store/sharding/closure.h"
#include "store/sharding/placement.h"
#include "store/sharding/sizes.h"
#include "store/replicas/features.h"
#include "base/random.h"

#define IDLE_MS    1000u
#define URGENT_MS  50u
#define WISH_MS    1000u
#define CLOSURE_MS 5000u /* The planner opens a name after this time, because its creator may have crashed. */
/* A round takes time in proportion to the shards, so an idle planner rests for a second per this many shards. */
#define REST_SHARDS 512u

static bool has_wish(const cake_registers_t *registers)
{
    return cake__now_ns(registers->env) < registers->shard_planner->wish_end_ns;
}

static bool has_acceptance(const cake_registers_t *registers)
{
    return cake__now_ns(registers->env) < registers->shard_planner->acceptance_end_ns;
}

static bool has_change(const cake_registers_t *registers)
{
    return cake__now_ns(registers->env) < registers->shard_planner->change_end_ns;
}

/* Returns whether an operation on this node waits for the next plan. */
static bool has_request(const cake_registers_t *registers)
{
    return has_wish(registers) || has_acceptance(registers) || has_change(registers);
}

static void run_round(void *arg);

static void schedule(cake_registers_t *registers, uint64_t delay_ms)
{
    cake__shard_planner_t *planner = registers->shard_planner;
    const cake_store_t *store = registers->options.store;
    if (planner->is_running || planner->timer.is_armed || registers->is_stopping || store == NULL ||
        registers->node->is_preparing || /* Until its node has started, the store sees all peers as down. */
        !(has_request(registers) || (store->sharding->version != 0 && cake__is_coordinator(registers))))
        return;
    planner->timer = CAKE_TIMER_INIT(run_round, registers);
    cake__timer_arm_ms(registers->env, &planner->timer, delay_ms);
}

static void end_round(cake_registers_t *registers)
{
    cake__shard_planner_t *planner = registers->shard_planner;
    cake__buf_free(&planner->next);
    CAKE_ASSERT(planner->is_running);
    planner->is_running = planner->is_creating = planner->is_writing = false;
    registers->pending--;
    schedule(registers, planner->is_urgent || has_request(registers) ? URGENT_MS : IDLE_MS);
}

/* ---- The register ------------------------------------------------------------------------------------------------ */

static int call_register(cake_registers_t *registers, const cake__paxos_change_t *change, cake_register_fn done)
{
    const cake_slice_t name = cake__slice(CAKE__PLAN_REGISTER, sizeof CAKE__PLAN_REGISTER - 1);
    return registers->is_stopping ? CAKE_ECLOSED
                                  : cake__register_own(registers, CAKE__CALL_PLAIN, name, change, done, registers);
}

static void on_written(const cake_register_result_t *result, void *arg)
{
    cake_registers_t *registers = arg;
    if (result->err == 0 && !registers->is_stopping)
        (void)cake__plan_adopt(registers->options.store, cake__buf_slice(&registers->shard_planner->next));
    registers->shard_planner->is_urgent = registers->shard_planner->knows_register = result->err == 0;
    registers->shard_planner->creations += registers->shard_planner->is_creating && result->err != CAKE_ECONFLICT;
    cake_doc_free(result->doc);
    end_round(registers);
}

/* After a rescue, the register may be older than the plan of any node. The planner then continues only when every
 * replica of the store has reported its version. A node in the last steps of its drain writes no plan, because it could
 * leave before any member has learned that plan. */
static void on_read(const cake_register_result_t *result, void *arg)
{
    cake_registers_t *registers = arg;
    cake__shard_planner_t *planner = registers->shard_planner;
    const cake_slice_t stored = cake_doc_value(result->doc);
    const uint64_t version = cake__store_plan_version(stored);
    const bool is_read = (result->err == 0 || result->err == CAKE_ENOTFOUND) && !registers->is_stopping;
    const cake__paxos_change_t put = {.verb = CAKE__PAXOS_PUT,
                                      .condition = CAKE__PAXOS_IF_VERSION,
                                      .expected = result->err == 0 ? result->version : 0,
                                      .value = cake__buf_slice(&planner->next)};
    if (is_read)
        (void)cake__plan_adopt(registers->options.store, stored);
    planner->knows_register = is_read && registers->options.store->sharding->version >= version;
    const bool may_write = is_read && planner->has_next && !registers->options.store->is_retiring &&
                           registers->options.store->sharding->version == planner->base &&
                           (version == planner->base || (version < planner->base && planner->has_all));
    cake_doc_free(result->doc);
    planner->is_writing = may_write;
    if (!may_write || call_register(registers, &put, on_written) != 0)
        end_round(registers);
}

/* ---- The decision ------------------------------------------------------------------------------------------------ */

static bool is_overdue(const cake_registers_t *registers, const cake__peer_t *peer)
{
    const uint64_t replace_ms = cake__replace_after_ms(registers);
    return peer != NULL && cake__peer_missing_ms(peer) > (replace_ms != 0 ? replace_ms : CAKE__REPLACE_AFTER_MS);
}

static cake__host_intent_t intent_of(const cake_registers_t *registers, uint16_t node_id, const cake__peer_t *peer)
{
    const cake__decommission_t *decommission = cake__decommission_of(registers, node_id);
    if (decommission != NULL && decommission->stage != CAKE__IS_DRAINING)
        return CAKE__HOST_REMOVED;
    if (peer != NULL && !peer->is_replica && !cake__peer_is_there(peer))
        return CAKE__HOST_FORGOTTEN;
    if (decommission != NULL)
        return decommission->may_shrink ? CAKE__HOST_MAY_END : CAKE__HOST_LEAVES;
    if (peer == NULL)
        return CAKE__HOST_STAYS;
    const bool is_too_old = peer->version.text[0] != '\0' && !cake__peer_understands(peer, CAKE__FEATURE_STORE_SHARDS);
    return is_too_old || is_overdue(registers, peer) ? CAKE__HOST_LEAVES : CAKE__HOST_STAYS;
}

cake__shard_host_t cake__shard_planner_host(const cake_registers_t *registers, const cake__store_survey_t *survey,
                                            const cake__peer_t *peer)
{
    const uint16_t node_id = peer != NULL ? peer->node_id : registers->node->id;
    const cake__node_report_t *report = cake__survey_node(survey, node_id);
    return (cake__shard_host_t){
        .node_id = node_id,
        .zone = cake__zone_of(peer != NULL ? peer->data_center : cake_node_data_center(registers->node)),
        .intent = intent_of(registers, node_id, peer),
        .report = report != NULL && report->disk != 0 ? report : NULL,
        .silent_ms = peer != NULL ? cake__peer_missing_ms(peer) : 0,
        .is_overdue = is_overdue(registers, peer)};
}

/* Fills in the hosts and the pause. Returns false if memory is short. The caller frees placement->hosts. */
static bool list_hosts(const cake_registers_t *registers, const cake__store_survey_t *survey,
                       cake__placement_t *placement)
{
    const cake_store_t *store = registers->options.store;
    placement->hosts = cake__calloc(registers->alloc, store->peers->count + 1, sizeof *placement->hosts);
    if (placement->hosts == NULL)
        return false;
    placement->is_paused = cake__record(registers)->is_paused;
    placement->hosts[placement->host_count++] = cake__shard_planner_host(registers, survey, NULL);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        placement->hosts[placement->host_count++] =
            cake__shard_planner_host(registers, survey, CAKE_CONTAINER_OF(link, cake__peer_t, link));
    }
    return true;
}

/* Decodes this node's plan, with the keyspaces that this node serves as caches. */
static int read_plan(const cake_registers_t *registers, cake__store_plan_t *plan)
{
    const cake_store_t *store = registers->options.store;
    const int err = cake__store_plan_decode(cake__buf_slice(&store->sharding->plan), registers->alloc, plan);
    for (size_t i = 0; i < plan->keyspace_count; i++)
        plan->keyspaces[i].is_cache = store->sharding->shards[plan->keyspaces[i].first]->keyspace->definition.is_cache;
    return err;
}

int cake__shard_planner_predict(const cake_registers_t *registers, const cake__store_survey_t *survey,
                                bool *would_change, void (*on_crowded)(uint16_t node_id, void *arg), void *arg)
{
    cake__store_plan_t plan;
    cake__placement_t placement = {.plan = &plan};
    int err = read_plan(registers, &plan);
    if (err == 0 && !list_hosts(registers, survey, &placement))
        err = CAKE_ENOMEM;
    plan.version++;
    *would_change = err == 0 && cake__place_shards(&placement);
    for (size_t i = 0; i < placement.host_count; i++) {
        if (placement.hosts[i].lacks_room)
            on_crowded(placement.hosts[i].node_id, arg);
    }
    cake__free(registers->alloc, placement.hosts);
    cake__store_plan_free(&plan, registers->alloc);
    return err;
}

int cake__shard_planner_find_successors(const cake_registers_t *registers, const cake__store_survey_t *survey,
                                        uint16_t node_id, cake__successor_fn fn, void *arg)
{
    cake__store_plan_t plan;
    cake__placement_t placement = {.plan = &plan};
    int err = read_plan(registers, &plan);
    if (err == 0 && !list_hosts(registers, survey, &placement))
        err = CAKE_ENOMEM;
    if (err == 0)
        cake__place_successors(&placement, node_id, fn, arg);
    cake__free(registers->alloc, placement.hosts);
    cake__store_plan_free(&plan, registers->alloc);
    return err;
}

static bool has_unfinished_move(const cake__store_plan_t *plan)
{
    bool has = false;
    for (const cake__layout_t *layout = plan->layouts; layout < plan->layouts + plan->layout_count; layout++)
        has |= layout->phase != CAKE__SHARD_STABLE;
    return has;
}

/* Returns whether the plan has changed. A node that is down may have an earlier copy, so placing waits for all
 * nodes. */
static bool take_load_step(const cake__shard_planner_t *planner, const cake__placement_t *placement)
{
    const cake__store_plan_t *plan = placement->plan;
    const cake__planned_keyspace_t *keyspace = cake__store_plan_find(plan, planner->wish.name);
    cake__layout_t *first = keyspace != NULL ? &plan->layouts[keyspace->first] : NULL;
    if (first == NULL || keyspace->created != planner->wish.created || first->load != planner->expected_load ||
        cake__layout_is_deleted(first))
        return false;
    if (planner->step == CAKE__LOAD_PLACE)
        return planner->has_all && cake__place_again(placement, keyspace);
    if (planner->step != CAKE__LOAD_CLOSE && first->count == 0)
        return false;
    for (cake__layout_t *layout = first; layout < first + keyspace->shard_count; layout++) {
        if (planner->step == CAKE__LOAD_EMPTY)
            *layout = (cake__layout_t){.lineage = placement->now_ms != 0 || layout->lineage != 0 ? plan->version : 0};
        layout->epoch = plan->version;
        layout->load = planner->step == CAKE__LOAD_OPEN ? 0 : planner->load;
    }
    return true;
}

/* Returns whether the plan has changed. The first change closes the name. The second one adds the keyspace if no node
 * has documents, and opens the name in either case. While a node of version 0.4.0 exists, no name can be closed. */
static bool take_creation_step(cake__shard_planner_t *planner, const cake__placement_t *placement,
                               const cake__store_survey_t *survey)
{
    cake__store_plan_t *plan = placement->plan;
    const bool is_closed = plan->closure.epoch != 0 && strcmp(plan->closure.name, planner->wish.name) == 0;
    if (is_closed && !planner->is_withdrawn) {
        const bool is_empty = cake__closure_is_empty(&plan->closure, survey, &planner->occupied);
        planner->is_withdrawn = planner->occupied != 0;
        if (!planner->is_withdrawn && !(is_empty && planner->has_all))
            return false;
    }
    if (is_closed && planner->is_withdrawn) {
        plan->closure = (cake__closure_t){0};
        return true;
    }
    if (planner->is_withdrawn || (plan->closure.epoch != 0 && !is_closed) ||
        cake__store_plan_add(plan, planner->next.alloc, &planner->wish) != 0)
        return false;
    const bool is_placed = cake__place_keyspace(placement);
    planner->is_creating = is_placed && (is_closed || placement->now_ms == 0);
    if (planner->is_creating) {
        plan->closure = (cake__closure_t){0};
        return true;
    }
    plan->layout_count = plan->keyspaces[--plan->keyspace_count].first;
    if (is_placed) {
        plan->closure.epoch = plan->version;
        memcpy(plan->closure.name, planner->wish.name, sizeof plan->closure.name);
    }
    return is_placed;
}

/* Returns a node whose Redis port uses the keyspace, or 0. */
static uint16_t find_serving_node(const cake__store_survey_t *survey, const cake__planned_keyspace_t *keyspace)
{
    for (size_t i = 0; i < survey->count; i++) {
        const cake__copy_report_t *copy = cake__survey_copy(&survey->nodes[i], keyspace->first);
        if (copy != NULL && copy->is_served)
            return survey->nodes[i].node_id;
    }
    return 0;
}

/* Returns whether the plan has changed. The lineage stays, because the nodes erase their copies in any case. */
static bool change_keyspace(cake__shard_planner_t *planner, cake__store_plan_t *plan,
                            const cake__store_survey_t *survey)
{
    cake__planned_keyspace_t *keyspace = cake__store_plan_find(plan, planner->changed.name);
    if (keyspace == NULL || keyspace->created != planner->changed.created ||
        !cake__keyspace_has_counts(keyspace, &planner->changed) ||
        cake__layout_is_deleted(&plan->layouts[keyspace->first]))
        return false;
    if (planner->change.replicas == 0 && (planner->serving = find_serving_node(survey, keyspace)) != 0)
        return false;
    keyspace->is_resizing = planner->change.replicas != 0;
    if (keyspace->is_resizing) {
        cake__keyspace_set_counts(keyspace, &planner->change);
        return true;
    }
    for (size_t number = keyspace->first; number < keyspace->first + keyspace->shard_count; number++)
        plan->layouts[number] = (cake__layout_t){
            .epoch = plan->version, .load = CAKE__LOAD_DELETED, .lineage = plan->layouts[number].lineage};
    return true;
}

/* Frees the name of a deleted keyspace. A node that is down would accept writes to the old shards after its return, so
 * the name stays reserved until every replica of the store has erased its copies. */
static bool remove_deleted_keyspace(const cake__placement_t *placement, const cake__store_survey_t *survey)
{
    cake__store_plan_t *plan = placement->plan;
    for (size_t i = 0; i < survey->count; i++) { /* The hosts omit the reports of the nodes that have not joined. */
        if (survey->nodes[i].disk == 0 && survey->nodes[i].copy_count > 0)
            return false;
    }
    for (size_t i = 0; i < plan->keyspace_count; i++) {
        cake__planned_keyspace_t *keyspace = &plan->keyspaces[i];
        if (cake__layout_is_deleted(&plan->layouts[keyspace->first]) && cake__keyspace_is_erased(placement, keyspace)) {
            cake__store_plan_remove(plan, keyspace);
            return true;
        }
    }
    return false;
}

static bool open_accepted_shards(const cake_registers_t *registers, const cake__placement_t *placement)
{
    const cake__store_plan_t *plan = placement->plan;
    const cake__shard_marks_t *accepted = &registers->shard_planner->accepted;
    bool has_changed = false;
    for (size_t i = 0; i < plan->keyspace_count; i++) {
        const cake__planned_keyspace_t *keyspace = &plan->keyspaces[i];
        for (unsigned index = 0; index < keyspace->shard_count && !cake__keyspace_is_unreplicated(keyspace); index++) {
            if (cake__layout_is_lost(&plan->layouts[keyspace->first + index]) &&
                cake__marks_have(accepted, keyspace, index))
                has_changed |= cake__place_lost_shard(placement, keyspace, index);
        }
    }
    return has_changed;
}

/* Keeps the four highest bits, so that the free space of a disk counts as changed only after about a tenth. */
static uint64_t round_bytes(uint64_t bytes)
{
    return bytes < 16 ? 0 : bytes & UINT64_MAX << (60 - __builtin_clzll(bytes));
}

/* The search for a better balance takes time in proportion to the shards times the nodes, and depends only on these
 * inputs. */
static uint64_t hash_inputs(const cake__placement_t *placement)
{
    uint64_t hash = placement->plan->version;
    for (const cake__shard_host_t *host = placement->hosts; host < placement->hosts + placement->host_count; host++) {
        hash = cake__mix64(hash ^ ((uint64_t)host->zone << 32 | (uint64_t)host->node_id << 8 |
                                   (uint64_t)host->is_overdue << 7 | host->intent));
        if (host->report == NULL)
            continue;
        hash = cake__mix64(cake__mix64(hash ^ host->report->machine) ^
                           (host->report->capacity_bytes << 1 | host->report->is_full));
        hash =
            cake__mix64(cake__mix64(hash ^ host->report->stored_version) ^ round_bytes(host->report->room.free_bytes));
        for (const cake__copy_report_t *copy = host->report->copies;
             copy < host->report->copies + host->report->copy_count; copy++)
            hash += copy->is_outdated + ((uint64_t)copy->services.has_service << 16) +
                    ((uint64_t)copy->services.declines << 32);
    }
    return hash;
}

static bool change_plan(cake_registers_t *registers, cake__placement_t *placement, const cake__store_survey_t *survey)
{
    cake__shard_planner_t *planner = registers->shard_planner;
    cake__store_plan_t *plan = placement->plan;
    /* The plans after a rescue are newer than any that a lost node may bring back. */
    plan->version = cake__max_u64(plan->version + 1, cake__rescue_of(cake__configuration(registers)->epoch) << 32);
    if (planner->step == CAKE__LOAD_NONE)
        planner->wish.created = plan->version;
    planner->is_urgent = has_unfinished_move(plan);
    if (has_wish(registers) && planner->step != CAKE__LOAD_NONE && take_load_step(planner, placement))
        return true;
    if (has_wish(registers) && planner->step == CAKE__LOAD_NONE && take_creation_step(planner, placement, survey))
        return true;
    const uint64_t closed_ns = registers->options.store->sharding->closed_ns;
    if (plan->closure.epoch != 0 && cake__now_ns(registers->env) - closed_ns > CLOSURE_MS * CAKE_NS_PER_MS) {
        plan->closure = (cake__closure_t){0};
        return true;
    }
    const bool may_change = cake__replicas_understand(registers->options.store, CAKE__FEATURE_KEYSPACE_CHANGES);
    if (may_change && has_change(registers) && change_keyspace(planner, plan, survey))
        return true;
    if (may_change && planner->has_all && remove_deleted_keyspace(placement, survey))
        return true;
    if (has_acceptance(registers) && planner->has_all_live && open_accepted_shards(registers, placement))
        return true;
    if (!cake__is_coordinator(registers) || !cake__record_is_known(registers))
        return false;
    const uint64_t inputs = hash_inputs(placement);
    placement->is_balanced = inputs == planner->balanced_inputs;
    const bool has_changed = cake__place_shards(placement);
    planner->balanced_inputs = has_changed || placement->is_paused ? 0 : inputs;
    return has_changed;
}

static uint64_t hash_live_peers(const cake_store_t *store)
{
    uint64_t hash = 0;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        hash += cake__peer_is_there(peer) ? cake__mix64(peer->actor) : 0;
    }
    return hash;
}

/* Returns a hash of the inputs of a round that this node knows without a survey. */
static uint64_t hash_local_inputs(const cake_registers_t *registers)
{
    const cake_store_t *store = registers->options.store;
    uint64_t hash = cake__mix64(cake__mix64(store->sharding->version) ^ cake__shard_changes(store));
    hash = cake__mix64(hash ^ cake__configuration(registers)->epoch);
    hash = cake__mix64(
        hash ^ ((uint64_t)intent_of(registers, registers->node->id, NULL) << 1 | cake__record(registers)->is_paused));
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        hash = cake__mix64(cake__mix64(hash ^ peer->actor) ^ peer->sharding.plan_version);
        hash = cake__mix64(hash ^ ((uint64_t)intent_of(registers, peer->node_id, peer) << 3 |
                                   (uint64_t)cake__peer_is_there(peer) << 2 | (uint64_t)peer->is_replica << 1 |
                                   peer->refuses));
    }
    return hash;
}

/* Returns whether the planner awaits no report, such as that of a stored plan, a finished copy or an erased copy. */
static bool is_finished(const cake__placement_t *placement, uint64_t version)
{
    const cake__store_plan_t *plan = placement->plan;
    bool is = plan->closure.epoch == 0;
    for (const cake__shard_host_t *host = placement->hosts; host < placement->hosts + placement->host_count; host++) {
        if (host->report != NULL)
            is &= host->intent == CAKE__HOST_STAYS && host->report->stored_version == version;
        else
            is &= host->intent == CAKE__HOST_FORGOTTEN || host->intent == CAKE__HOST_REMOVED;
    }
    for (const cake__layout_t *layout = plan->layouts; is && layout < plan->layouts + plan->layout_count; layout++) {
        is = layout->phase == CAKE__SHARD_STABLE && layout->load == 0;
        for (unsigned i = 0; i < layout->count; i++)
            is &= layout->members[i].flags == CAKE__MEMBER_CURRENT;
    }
    return is;
}

/* A node follows a layout only if its epoch has changed, and a copy is valid only within its lineage. */
static void check_successor(const cake_store_t *store, const cake__store_plan_t *plan)
{
    cake__store_plan_t base;
    if (cake__store_plan_decode(cake__buf_slice(&store->sharding->plan), store->alloc, &base) != 0)
        return;
    const bool is_renumbered = plan->renumbered != base.renumbered;
    CAKE_ASSERT(plan->version > base.version && is_renumbered == (plan->layout_count < base.layout_count));
    for (size_t number = 0; number < plan->layout_count; number++)
        CAKE_ASSERT(cake__layout_is_valid(&plan->layouts[number], plan->version));
    for (size_t number = 0; number < base.layout_count && !is_renumbered; number++) {
        const cake__layout_t *layout = &base.layouts[number], *next = &plan->layouts[number];
        const bool is_same = next->epoch == layout->epoch && next->phase == layout->phase &&
                             next->count == layout->count && next->load == layout->load &&
                             cake__layout_receivers(next) == cake__layout_receivers(layout);
        CAKE_ASSERT(is_same || next->epoch == plan->version);
        CAKE_ASSERT(next->lineage == layout->lineage || next->lineage == plan->version);
        CAKE_ASSERT(next->phase != CAKE__SHARD_JOINT || layout->phase != CAKE__SHARD_STABLE);
    }
    cake__store_plan_free(&base, store->alloc);
}

/* Returns whether planner->next holds a new plan. */
static bool decide(cake_registers_t *registers, const cake__store_survey_t *survey)
{
    cake__shard_planner_t *planner = registers->shard_planner;
    cake_store_t *store = registers->options.store;
    cake__store_plan_t plan;
    if (read_plan(registers, &plan) != 0)
        return false;
    const bool has_lineages = cake__replicas_understand(store, CAKE__FEATURE_LINEAGES);
    cake__placement_t placement = {.plan = &plan, .now_ms = has_lineages ? cake__wall_ms(registers->env) : 0};
    bool has_changed = plan.version < UINT64_MAX && list_hosts(registers, survey, &placement);
    planner->base = plan.version;
    planner->has_all = planner->has_all_live = true;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        const bool is_too_old = !cake__peer_understands(peer, CAKE__FEATURE_STORE_SHARDS) && cake__peer_is_there(peer);
        const bool is_missing = peer->is_replica && !is_too_old && cake__survey_node(survey, peer->node_id) == NULL;
        planner->has_all &= !is_missing;
        planner->has_all_live &= !is_missing || !cake__peer_is_there(peer);
        has_changed &= peer->sharding.plan_version <= plan.version || !cake__peer_is_there(peer);
    }
    has_changed = has_changed && change_plan(registers, &placement, survey);
    if (has_changed) {
        check_successor(store, &plan);
        cake__store_plan_encode(&plan, &planner->next);
    } else if (placement.hosts != NULL && planner->knows_register && is_finished(&placement, planner->base)) {
        planner->rest_end_ns = cake__deadline_ns(registers->env, plan.layout_count / REST_SHARDS * IDLE_MS);
    }
    cake__free(registers->alloc, placement.hosts);
    cake__store_plan_free(&plan, registers->alloc);
    return has_changed && planner->next.err == 0;
}

/* A planner may have crashed after its write, before any node has stored that plan. The coordinator therefore reads
 * the register even if it wants no change, when it is new and whenever a peer has left or restarted. */
static void on_surveyed(const cake__store_survey_t *survey, void *arg)
{
    cake_registers_t *registers = arg;
    cake__shard_planner_t *planner = registers->shard_planner;
    if (survey->count > 0 && !registers->is_stopping)
        cake__sizes_share(registers->options.store, survey);
    const bool may_plan = survey->count > 0 && !registers->is_stopping && cake__has_majority(registers) &&
                          cake__own_disk(registers->options.store) != 0;
    planner->has_next = may_plan && decide(registers, survey);
    const uint64_t live_peers = hash_live_peers(registers->options.store);
    planner->knows_register &= cake__is_coordinator(registers) && live_peers == planner->live_peers;
    planner->live_peers = live_peers;
    const bool must_read = may_plan && cake__is_coordinator(registers) && !planner->knows_register;
    if (!(planner->has_next || must_read) ||
        call_register(registers, &(cake__paxos_change_t){.verb = CAKE__PAXOS_READ}, on_read) != 0)
        end_round(registers);
}

static void run_round(void *arg)
{
    cake_registers_t *registers = arg;
    cake__shard_planner_t *planner = registers->shard_planner;
    CAKE_ASSERT(!planner->is_running && !planner->is_creating);
    const uint64_t inputs = hash_local_inputs(registers);
    if (cake__now_ns(registers->env) < planner->rest_end_ns && inputs == planner->local_inputs &&
        !has_request(registers)) {
        schedule(registers, IDLE_MS);
        return;
    }
    planner->local_inputs = inputs;
    planner->rest_end_ns = 0;
    planner->is_running = true;
    planner->is_urgent = false;
    planner->next = (cake__buf_t){.alloc = registers->alloc};
    registers->pending++;
    if (cake__store_survey(registers->options.store, on_surveyed, registers) != 0)
        end_round(registers);
}

void cake__shard_planner_wake(cake_registers_t *registers)
{
    schedule(registers, 0);
}

void cake__shard_planner_stop(cake_registers_t *registers)
{
    registers->env->ops->timer_cancel(registers->env, &registers->shard_planner->timer);
}

void cake__shard_planner_create(cake_registers_t *registers, const cake__planned_keyspace_t *keyspace)
{
    cake__shard_planner_t *planner = registers->shard_planner;
    if (!has_wish(registers))
        cake__shard_planner_stop(registers);
    planner->wish = *keyspace;
    planner->step = CAKE__LOAD_NONE;
    planner->is_withdrawn = false;
    planner->occupied = 0;
    planner->wish_end_ns = cake__deadline_ns(registers->env, WISH_MS);
    schedule(registers, 0);
}

void cake__shard_planner_withdraw(cake_registers_t *registers, const char *name)
{
    cake__shard_planner_t *planner = registers->shard_planner;
    if (planner->step != CAKE__LOAD_NONE || strcmp(planner->wish.name, name) != 0)
        return;
    planner->is_withdrawn = true;
    planner->occupied = 0;
}

void cake__shard_planner_change(cake_registers_t *registers, const cake__planned_keyspace_t *keyspace,
                                const cake__planned_keyspace_t *counts)
{
    cake__shard_planner_t *planner = registers->shard_planner;
    if (!has_request(registers))
        cake__shard_planner_stop(registers);
    planner->changed = *keyspace;
    planner->change = counts != NULL ? *counts : (cake__planned_keyspace_t){0};
    planner->change_end_ns = cake__deadline_ns(registers->env, WISH_MS);
    schedule(registers, 0);
}

void cake__shard_planner_withdraw_change(cake_registers_t *registers, const char *name)
{
    if (strcmp(registers->shard_planner->changed.name, name) == 0)
        registers->shard_planner->change_end_ns = 0;
}

void cake__shard_planner_open(cake_registers_t *registers, const cake__store_shard_t *shard)
{
    cake__shard_planner_t *planner = registers->shard_planner;
    if (!has_acceptance(registers)) {
        cake__shard_planner_stop(registers);
        memset(&planner->accepted, 0, sizeof planner->accepted);
    }
    cake__marks_set(&planner->accepted, &shard->keyspace->definition, shard->index, true);
    planner->acceptance_end_ns = cake__deadline_ns(registers->env, WISH_MS);
    schedule(registers, 0);
}

void cake__shard_planner_keep_closed(cake_registers_t *registers, const cake__store_shard_t *shard)
{
    cake__marks_set(&registers->shard_planner->accepted, &shard->keyspace->definition, shard->index, false);
}

void cake__shard_planner_load(cake_registers_t *registers, const cake__planned_keyspace_t *keyspace,
                              cake__load_step_t step, uint64_t expected_load, uint64_t load)
{
    cake__shard_planner_t *planner = registers->shard_planner;
    cake__shard_planner_create(registers, keyspace);
    planner->step = step;
    planner->expected_load = expected_load;
    planner->load = load;
    if (step == CAKE__LOAD_NONE)
        planner->wish_end_ns = 0;
}
