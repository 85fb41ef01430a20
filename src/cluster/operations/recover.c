/* recover.c runs the steps of a recovery in the order that recover.h describes. */
#include "cluster/operations/recover.h"

#include "cluster/health/health.h"
#include "cluster/operations/loss_list.h"
#include "cluster/operations/sentence.h"
#include "cluster/shard_port.h"
#include "cluster/operations/shard_removal.h"
#include "node/identity.h"
#include "register/controller.h"
#include "register/view.h"
#include "store/replicas/join.h"
#include "store/replicas/peers.h"
#include "store/replicas/removal.h"
#include "store/replicas/settle.h"
#include "store/store.h"

#include <inttypes.h>

#define SURVEY_PAUSE_MS 100u
#define GROUPS_PER_MS   5u     /* The pause after a survey grows with its size, which limits its share of the CPU. */
#define SEARCH_MS       3000u  /* A node that has just started finds the live members within this time. */
#define ELECTION_MS     8000u  /* Replicas that have restarted together elect a leader within this time. */
#define STARTING_MS     10000u /* A node that has run for this long without opening its groups has none. */

/* ---- What the cluster lacks -------------------------------------------------------------------------------------- */

typedef struct {
    char lost[CAKE__NODE_LIST_BYTES]; /* The store or the registers count on these nodes, which are down. */
    uint16_t unseen;                  /* Gossip has never reported this lost node. It may be 0. */
    cake__sentence_t *sentence;       /* This optional list receives all those nodes, whereas `lost` may be full. */
    unsigned replicas, live_replicas;
    bool is_store_stuck;
    bool do_joins_stall; /* The replicas with new disks cannot join, because they need a node that is down. */
    bool are_registers_stuck;
    bool knows_no_voters; /* This node has not learned of any voters. It may just have started. */
    bool has_no_voters;   /* No survivor knows any voters, and a bootstrap would wait for the lost nodes. */
    unsigned needs[CAKE__GROUP_NEEDS]; /* This many groups have each need. */
    bool has_kept_side;                /* A live node has a replica with the operator's keep_id. */
    cake__shard_damage_t shards;
} damage_t;

static bool is_live(const cake_node_t *node, uint16_t node_id)
{
    const cake_member_t *member = cake__node_told(node, node_id);
    return node_id == node->id || (member != NULL && cake__member_is_live(member));
}

static void note_lost(const cake_node_t *node, uint16_t node_id, damage_t *damage)
{
    cake__node_list_add(damage->lost, node_id);
    if (damage->sentence != NULL) {
        cake__sentence_add(damage->sentence, "%u", node_id);
        cake__loss_list_add(damage->sentence->operation, CAKE__LOSS_NODE, "", node_id);
    }
    if (cake__node_told(node, node_id) == NULL)
        damage->unseen = node_id;
}

/* A copy of a store also waits for all of its seeds, which may never return. */
static void assess_store(const cake_store_t *store, damage_t *damage)
{
    unsigned alone = store->is_alone;
    damage->replicas = damage->live_replicas = 1;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        damage->replicas += peer->is_replica;
        if (peer->is_replica && is_live(store->node, peer->node_id)) {
            damage->live_replicas++;
            alone += peer->is_alone;
        } else if (peer->is_replica) {
            note_lost(store->node, peer->node_id, damage);
        }
    }
    damage->do_joins_stall = alone > 0 && damage->live_replicas < damage->replicas &&
                             2 * (damage->live_replicas - alone) <= damage->replicas;
    damage->is_store_stuck =
        2 * damage->live_replicas <= damage->replicas || (store->is_alone && damage->live_replicas == 1);
}

/* The store has already listed its lost replicas, and a voter that the store has removed is no longer a member. */
static void assess_registers(cake_registers_t *registers, damage_t *damage)
{
    const cake__configuration_t *voters = cake__configuration(registers);
    cake__view_renew(registers);
    damage->knows_no_voters = voters->set == 0 && !registers->options.is_manual;
    damage->has_no_voters =
        damage->knows_no_voters && (cake__identity(registers->node) != NULL || damage->lost[0] != 0);
    damage->are_registers_stuck = voters->set != 0 && !cake__is_quorum(voters, cake__voters_alive(registers));
    for (unsigned i = 0; i < voters->count && registers->options.store == NULL; i++) {
        if (!is_live(registers->node, voters->voters[i].node_id))
            note_lost(registers->node, voters->voters[i].node_id, damage);
    }
}

static void assess_parts(const cake__cluster_parts_t *parts, damage_t *damage)
{
    if (parts->store != NULL)
        assess_store(parts->store, damage);
    if (parts->registers != NULL)
        assess_registers(parts->registers, damage);
}

static damage_t assess(const cake__operation_t *operation)
{
    const cake__recovery_t *recovery = operation->state;
    const cake__shard_port_t port = cake__shard_port(operation->node);
    damage_t damage = {.shards = port.ops != NULL ? port.ops->assess(port.arg) : (cake__shard_damage_t){0}};
    assess_parts(&operation->parts, &damage);
    CAKE__RECOVERED_GROUPS_FOR_EACH(group, recovery)
    {
        damage.needs[cake__recovery_need(group)]++;
        damage.has_kept_side |= group->survey.winner != 0;
    }
    return damage;
}

/* Returns a live voter that has not opened its registers yet, or 0. */
static uint16_t find_starting_voter(cake_registers_t *registers)
{
    const cake__configuration_t *voters = cake__configuration(registers);
    for (unsigned i = 0; i < voters->count; i++) {
        cake__acceptor_status_t acceptor_status;
        const uint16_t node_id = voters->voters[i].node_id;
        if (is_live(registers->node, node_id) && !cake__acceptor_status_of(registers, node_id, &acceptor_status))
            return node_id;
    }
    return 0;
}

/* The operator has confirmed a plan with all survivors, so a recovery does not continue without one of them. */
static uint16_t find_missing_survivor(const cake__operation_t *operation,
                                      bool (*is_present)(const cake_node_t *, uint16_t))
{
    const cake__recovery_t *recovery = operation->state;
    const uint16_t *survivors = (const void *)recovery->survivors.data;
    for (size_t i = 0; i < recovery->survivors.len / sizeof *survivors; i++) {
        if (!is_present(operation->node, survivors[i]))
            return survivors[i];
    }
    return 0;
}

static uint16_t find_starting_host(cake__operation_t *operation)
{
    cake__recovery_t *recovery = operation->state;
    const uint64_t now_ns = cake__now_ns(operation->node->env);
    if (recovery->hostless == 0 || recovery->hosted_ns == 0)
        recovery->hosted_ns = now_ns;
    return now_ns - recovery->hosted_ns < STARTING_MS * CAKE_NS_PER_MS ? recovery->hostless : 0;
}

/* A live node that says nothing may have the newest data, or may complete a majority. Returns 0 if there is none. */
static int check_members(cake__operation_t *operation)
{
    const cake__recovery_t *recovery = operation->state;
    cake_node_t *node = operation->node;
    const uint16_t dead = find_missing_survivor(operation, is_live);
    uint16_t silent = find_starting_host(operation);
    if (dead != 0)
        return cake__operation_wait(
            operation, "node %u has failed during the recovery; start it, or repeat the recovery without it", dead);
    if (recovery->roll.silent != 0)
        silent = recovery->roll.silent;
    else if (silent == 0)
        silent = assess(operation).shards.silent;
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        if (member->status == CAKE_SUSPECT && member->node_id > silent)
            silent = member->node_id;
        if (member->status != CAKE_ALIVE || member->node_id == silent)
            continue;
        if (!cake__node_understands(node, member->node_id, CAKE__FEATURE_IDENTITY))
            return cake__operation_say(operation, CAKE_EVERSION,
                                       "node %u runs a version before 0.4.0; upgrade it first", member->node_id);
        if (operation->parts.registers == NULL && member->node_id != node->id &&
            cake__node_publishes(node, member->node_id, CAKE__REGISTERS))
            return cake__operation_say(operation, CAKE_ECONFLICT,
                                       "this node has not opened the registers; recover through node %u",
                                       member->node_id);
    }
    if (silent == 0 && operation->parts.registers != NULL)
        silent = find_starting_voter(operation->parts.registers);
    if (silent != 0)
        return cake__operation_wait(operation, "node %u is starting or does not respond, but does not count as dead",
                                    silent);
    return 0;
}

/* ---- Planning ---------------------------------------------------------------------------------------------------- */

/* A copy of a voter's disk does not vote, but its data counts for a rescue. */
static bool has_surviving_voter(const cake_registers_t *registers)
{
    const cake__configuration_t *voters = cake__configuration(registers);
    for (unsigned i = 0; i < voters->count; i++) {
        cake__acceptor_status_t acceptor_status;
        if ((voters->old >> i & 1) != 0 &&
            cake__acceptor_status_of(registers, voters->voters[i].node_id, &acceptor_status) &&
            acceptor_status.since == voters->voters[i].since)
            return true;
    }
    return false;
}

static unsigned count_missing_groups(const damage_t *damage)
{
    return damage->needs[CAKE__NEEDS_ERASURE] + damage->needs[CAKE__NEEDS_BACKUP] + damage->needs[CAKE__NEEDS_VERDICT] +
           damage->needs[CAKE__NEEDS_DELETION] + damage->shards.without_replica;
}

static bool has_lost_majority(const cake__operation_t *operation, const damage_t *damage)
{
    return damage->is_store_stuck || damage->are_registers_stuck || damage->has_no_voters ||
           damage->needs[CAKE__NEEDS_RESCUE] > 0 || (damage->lost[0] != 0 && count_missing_groups(damage) > 0) ||
           cake__identity_is_stopped(operation->node);
}

static void describe_nodes(cake__operation_t *operation)
{
    const cake_node_t *node = operation->node;
    cake__sentence_t nodes;
    cake__sentence_begin(&nodes, operation, "The cluster would continue with a new UUID on these nodes: ");
    for (size_t i = 0; i < node->told_count; i++) {
        if (is_live(node, node->told[i].member.node_id))
            cake__sentence_add(&nodes, "%u", node->told[i].member.node_id);
    }
    cake__sentence_end(&nodes, ".");
    cake__sentence_begin(&nodes, operation, "These nodes are down and would be removed: ");
    assess_parts(&operation->parts, &(damage_t){.sentence = &nodes});
    cake__sentence_end(&nodes, ". They could only rejoin with an empty data directory. Documents that only they have "
                               "received would be lost.");
}

/* A surviving voter may lack the register of a group, and then no live node knows that group. */
static void describe_losses(cake__operation_t *operation, const damage_t *damage)
{
    describe_nodes(operation);
    (void)cake__shards_say_losses(operation, 0);
    if (!damage->are_registers_stuck && !damage->has_no_voters)
        return;
    const bool has_survivor = has_surviving_voter(operation->parts.registers);
    cake__loss_list_add(operation, CAKE__LOSS_REGISTERS, "", has_survivor);
    cake__operation_say(operation, 0, "%s",
                        has_survivor
                            ? "Registers and locks would continue with the surviving voters. Their latest changes "
                              "could be lost. So could any consistent database or group without a replica on a live "
                              "node, even if this list does not name it."
                            : "Registers and locks would start again empty, because no voter has survived. So would "
                              "any consistent database or group without a replica on a live node.");
}

static void list_losses(cake__operation_t *operation)
{
    const damage_t damage = assess(operation);
    (void)cake__shards_say_missing_reports(operation);
    if (has_lost_majority(operation, &damage))
        describe_losses(operation, &damage);
    else
        cake__shards_say_lost(operation);
    cake__recovery_describe_plan(operation);
}

static int finish_without_change(cake__operation_t *operation, const damage_t *damage)
{
    if (damage->lost[0] != 0 && operation->request.keep_id == 0)
        return cake__operation_say(
            operation, CAKE_ECONFLICT,
            "a majority is up, so the cluster needs no recovery; start the nodes that are down (%s), "
            "or remove them with datacake forget",
            damage->lost);
    if (damage->knows_no_voters && operation->parts.store != NULL && cake__join_is_outside(operation->parts.store))
        return cake__operation_say(operation, CAKE_ECONFLICT,
                                   "cannot tell whether the cluster needs a recovery, because this node has not joined "
                                   "the cluster yet; repeat the command later, or use another node");
    return cake__operation_say(operation, 0, "The cluster needs no recovery.");
}

/* Shards move only to nodes that have joined. A majority is up, so the nodes that are down may still return with the
 * last copies of other shards, and only the operator can give them up. */
static int refuse_stalled_joins(cake__operation_t *operation, const damage_t *damage)
{
    return cake__operation_say(operation, CAKE_ECONFLICT,
                               "cannot open the lost shards, because the nodes with new disks cannot join while other "
                               "nodes are down (%s); start those nodes, or remove them with datacake forget, and then "
                               "repeat the recovery",
                               damage->lost);
}

static int begin_fencing(cake__operation_t *operation)
{
    cake__recovery_t *recovery = operation->state;
    cake_node_t *node = operation->node;
    cake__buf_t *survivors = &recovery->survivors;
    for (size_t i = 0; i < node->told_count; i++) {
        if (is_live(node, node->told[i].member.node_id))
            cake__put_bytes(survivors, &node->told[i].member.node_id, sizeof(uint16_t));
    }
    int err = survivors->err;
    if (err == 0)
        err = cake__identity_supersede(node, (const void *)survivors->data, survivors->len / sizeof(uint16_t));
    if (err != 0)
        return cake__operation_say(operation, err, "cannot give the cluster a new UUID: %s", cake_strerror(err));
    recovery->stage = CAKE__RECOVERY_FENCING;
    return cake__operation_wait(operation, "storing a new UUID on the surviving nodes");
}

/* A handle can outlive its deleted group, until the node has read the register. */
static bool is_early(const cake__operation_t *operation, const damage_t *damage)
{
    return (damage->unseen != 0 || damage->knows_no_voters ||
            count_missing_groups(damage) > damage->needs[CAKE__NEEDS_DELETION]) &&
           cake__now_ns(operation->node->env) < operation->started_ns + SEARCH_MS * CAKE_NS_PER_MS;
}

/* The plan waits while it is not clear whether a group has a majority. The time counts from the moment since which all
 * live nodes have responded, so slow surveys do not prolong the wait. */
static bool awaits_election(const cake__operation_t *operation)
{
    const cake__recovery_t *recovery = operation->state;
    bool may_elect = false;
    CAKE__RECOVERED_GROUPS_FOR_EACH(group, recovery)
    {
        may_elect |= cake__survey_may_elect(&group->survey) || cake__survey_may_lose_leader(&group->survey);
    }
    const uint64_t since_ns = cake__max_u64(operation->members_ns, recovery->silent_ns);
    return may_elect && cake__now_ns(operation->node->env) < since_ns + ELECTION_MS * CAKE_NS_PER_MS;
}

static int plan(cake__operation_t *operation)
{
    cake__recovery_t *recovery = operation->state;
    cake__recovery_plan_erasures(recovery);
    const damage_t damage = assess(operation);
    const bool needs_fence = has_lost_majority(operation, &damage);
    cake__conflict_t conflict;
    if (cake__shards_await_reports(operation) || is_early(operation, &damage))
        return cake__operation_wait(operation, "looking for further live nodes and replicas");
    if (awaits_election(operation))
        return cake__operation_wait(operation, "waiting to see whether the surviving replicas elect a leader");
    if (cake__identity_conflict(operation->node, &conflict) && conflict.is_stopped && conflict.has_majority)
        return cake__operation_say(operation, CAKE_ECONFLICT,
                                   "cannot recover, because another cluster has a majority: %s; %s", conflict.cause,
                                   conflict.remedy);
    if (operation->request.keep_id != 0 && !damage.has_kept_side)
        return cake__operation_say(operation, CAKE_ENOTFOUND,
                                   "no live node has a replica with the ID %016" PRIx64
                                   "; datacake recover lists the sides of a split",
                                   operation->request.keep_id);
    if (!needs_fence && damage.do_joins_stall && operation->request.keep_id == 0 &&
        cake__shards_are_lost(&operation->parts))
        return refuse_stalled_joins(operation, &damage);
    if (!needs_fence && count_missing_groups(&damage) + damage.needs[CAKE__NEEDS_KEEP] == 0 &&
        damage.shards.to_repair + damage.shards.unresponsive == 0 && !cake__shards_are_lost(&operation->parts)) {
        const bool lacks_reports = cake__shards_say_missing_reports(operation);
        if (damage.needs[CAKE__NEEDS_CHOICE] == 0 && !lacks_reports)
            return finish_without_change(operation, &damage);
        cake__recovery_describe_plan(operation);
        return cake__operation_say(operation, CAKE_ECONFLICT, "Nothing has been changed.");
    }
    cake__loss_list_check(operation, list_losses);
    if (!operation->request.confirm) {
        list_losses(operation);
        cake__loss_list_publish(operation);
        cake__operation_say(operation, 0, "Nothing has been changed. To accept these losses, repeat with --confirm.");
        return cake__operation_ask_to_confirm(operation);
    }
    (void)cake__shards_say_missing_reports(operation);
    if (needs_fence)
        return begin_fencing(operation);
    cake__shards_say_lost(operation);
    recovery->stage = CAKE__RECOVERY_REPAIRING;
    return CAKE__OPERATION_WAITS;
}

/* ---- Changing the cluster ---------------------------------------------------------------------------------------- */

static void remove_lost_replicas(cake__operation_t *operation, cake_store_t *store)
{
    cake__sentence_t removed;
    cake__sentence_begin(&removed, operation,
                         "These nodes were removed, and can rejoin only with an empty data directory: ");
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (peer->is_replica && !is_live(store->node, peer->node_id) && cake__store_remove(store, peer->node_id) == 0)
            cake__sentence_add(&removed, "%u", peer->node_id);
    }
    cake__join_continue(store);
    cake__sentence_end(&removed, ".");
}

static int rescue_registers(cake__operation_t *operation)
{
    cake__recovery_t *recovery = operation->state;
    char message[CAKE_REGISTER_MESSAGE_MAX];
    const bool has_survivor = has_surviving_voter(operation->parts.registers);
    const int err = cake_registers_rescue(operation->parts.registers, message);
    if (err != 0)
        return cake__operation_say(operation, err, "cannot continue the registers: %s", message);
    cake__operation_say(operation, 0, "%s",
                        has_survivor ? "Registers and locks continue, but may lack their latest changes."
                                     : "Registers and locks start again empty, because no voter has survived.");
    recovery->registers_loss = has_survivor ? CAKE__LOST_WRITES : CAKE__LOST_ALL;
    recovery->intent.has_written = false;
    return CAKE__OPERATION_WAITS;
}

/* No data changes before the fence stands. */
static int finish_fencing(cake__operation_t *operation)
{
    cake__recovery_t *recovery = operation->state;
    const uint16_t unfenced = find_missing_survivor(operation, cake__identity_is_shared);
    if (unfenced != 0)
        return cake__operation_wait(operation, "node %u has not stored the new UUID yet", unfenced);
    cake__operation_say(operation, 0, "The cluster continues with a new UUID.");
    (void)cake__shards_say_losses(operation, 0);
    if (operation->parts.store != NULL)
        remove_lost_replicas(operation, operation->parts.store);
    recovery->stage = CAKE__RECOVERY_REPAIRING;
    return assess(operation).are_registers_stuck ? rescue_registers(operation) : CAKE__OPERATION_WAITS;
}

/* The loss of an earlier recovery, which may have been interrupted, stays reported. */
static cake__recorded_losses_t merge_losses(cake__recorded_losses_t earlier, cake__recorded_losses_t later)
{
    return (cake__recorded_losses_t){later.time_ms, (uint8_t)cake__max_u64(earlier.registers, later.registers),
                                     (uint8_t)cake__max_u64(earlier.database, later.database),
                                     (uint16_t)cake__max_u64(earlier.rescued_groups, later.rescued_groups),
                                     (uint16_t)cake__max_u64(earlier.emptied_groups, later.emptied_groups)};
}

/* A group that has kept its majority must lose the removed nodes too. The write also proves that a rescue of the
 * registers is durable, because a voter stores its configuration with every write. A read would not prove that. */
static int write_record(cake__operation_t *operation)
{
    cake__recovery_t *recovery = operation->state;
    if (!cake__intent_read(&recovery->intent, operation)) {
        /* A read is current only briefly, so it would never outlast a slow survey before the next step. */
        recovery->has_survey = recovery->intent.err == 0;
        return recovery->has_survey ? cake__operation_wait(operation, "storing the recovery on the voters")
                                    : CAKE__OPERATION_WAITS;
    }
    cake__record_t next = *cake__record(operation->parts.registers);
    if (!cake__health_shows_loss(operation->node, next.losses.time_ms))
        next.losses = (cake__recorded_losses_t){0};
    if (recovery->losses.time_ms != 0)
        next.losses = merge_losses(next.losses, recovery->losses);
    if (recovery->survivors.len > 0)
        (void)cake__confirm_removals(operation->parts.registers, &next);
    return cake__intent_write(&recovery->intent, &next);
}

static void on_voters_chosen(const cake_register_result_t *result, void *operation)
{
    cake__operation_end_call(operation);
}

/* The choice does not wait for missing seeds, as a bootstrap would. */
static int choose_first_voters(cake__operation_t *operation)
{
    if (cake_registers_change_async(operation->parts.registers, NULL, 0, on_voters_chosen, operation) == 0)
        cake__operation_begin_call(operation);
    return cake__operation_wait(operation, "choosing new voters");
}

/* A plan without a new UUID has no survivors. A rescue could then create a second database in a partition. */
static int repair(cake__operation_t *operation)
{
    cake__recovery_t *recovery = operation->state;
    const cake__cluster_parts_t *parts = &operation->parts;
    const damage_t damage = assess(operation);
    if (recovery->survivors.len == 0 && has_lost_majority(operation, &damage))
        return cake__operation_say(operation, CAKE_ECONFLICT,
                                   "the cluster or a group has lost a majority during the recovery; start the missing "
                                   "nodes, or run datacake recover again to see the possible losses");
    if (parts->store != NULL && parts->store->settling->stored_registry != parts->store->settling->registry)
        return cake__operation_wait(operation, "storing the removal of the lost nodes");
    /* A lost node may have proposed a change of the voters. The survivors find and must follow that proposal when they
     * replace a voter, even if most of the next voters are lost. */
    if (damage.are_registers_stuck && recovery->registers_loss == CAKE__LOST_NOTHING &&
        cake__configuration(parts->registers)->new != 0)
        return rescue_registers(operation);
    if (damage.has_no_voters) {
        recovery->registers_loss = CAKE__LOST_ALL;
        return choose_first_voters(operation);
    }
    if (cake__recovery_add_losses(recovery, &recovery->losses)) { /* The record has each loss before it happens. */
        recovery->losses.time_ms = cake__wall_ms(operation->node->env);
        recovery->intent.has_written = false;
    }
    if (parts->registers != NULL && cake__configuration(parts->registers)->set != 0 && !recovery->intent.has_written)
        return write_record(operation);
    if (cake__shards_await_replacement(operation, 0))
        return damage.do_joins_stall ? refuse_stalled_joins(operation, &damage) : CAKE__OPERATION_WAITS;
    const int result = cake__recovery_repair_groups(operation);
    if (result != CAKE__OPERATION_WAITS)
        cake__shards_say_unconfirmed(operation);
    if (result == 0)
        cake__loss_list_retire(operation);
    if (result == 0 && recovery->survivors.len == 0 && damage.lost[0] != 0)
        (void)cake__operation_say(operation, 0,
                                  "These nodes are down, but remain members: %s. Start them, or remove them with "
                                  "datacake forget.",
                                  damage.lost);
    return result;
}

/* ---- The action -------------------------------------------------------------------------------------------------- */

static int step(cake__operation_t *operation)
{
    cake__recovery_t *recovery = operation->state;
    cake_env_t *env = operation->node->env;
    if (operation->parts.registers != NULL && cake__voter_facts(operation->parts.registers).is_removed)
        return cake__operation_say(operation, CAKE_ECONFLICT, "this node has been removed; use another node");
    if (recovery->groups.by_name.alloc == NULL) {
        CAKE__GROUP_LIST_INIT(&recovery->groups, operation->node->alloc, cake__recovered_group_t);
        cake__buf_init(&recovery->survivors, operation->node->alloc);
    }
    const cake__shard_port_t port = cake__shard_port(operation->node);
    if (!recovery->has_survey) {
        recovery->has_survey = cake__now_ns(env) >= recovery->survey_ns;
        if (recovery->has_survey)
            cake__recovery_start_survey(operation);
        return CAKE__OPERATION_WAITS;
    }
    if (port.ops != NULL && !port.ops->survey(port.arg, recovery->roll.started_ns))
        return CAKE__OPERATION_WAITS;
    recovery->has_survey = false;
    recovery->survey_ns = cake__deadline_ns(env, SURVEY_PAUSE_MS + recovery->groups.by_name.count / GROUPS_PER_MS);
    if (recovery->err == 0)
        recovery->err = recovery->roll.err;
    if (recovery->err != 0)
        return cake__operation_say(operation, recovery->err, "cannot survey the groups: %s",
                                   cake_strerror(recovery->err));
    if (!cake__roll_is_current(&recovery->roll))
        return cake__operation_wait(operation, "surveying the nodes again, because a node has started or stopped");
    const int obstacle = check_members(operation);
    if (obstacle != 0) {
        recovery->silent_ns = cake__now_ns(env);
        return obstacle;
    }
    if (recovery->stage == CAKE__RECOVERY_PLANNING)
        return plan(operation);
    return recovery->stage == CAKE__RECOVERY_FENCING ? finish_fencing(operation) : repair(operation);
}

static void release(cake__operation_t *operation)
{
    cake__recovery_t *recovery = operation->state;
    if (recovery->groups.by_name.alloc == NULL)
        return;
    cake__group_list_free(&recovery->groups);
    cake__buf_free(&recovery->survivors);
}

const cake__cluster_action_t cake__cluster_recover = {
    .state_size = sizeof(cake__recovery_t), .step = step, .cancel = cake__recovery_cancel, .release = release};
