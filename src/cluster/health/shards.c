/* shards.c checks the sharded keyspaces of the store. It reports each kind of problem once for each keyspace,
 * and names the first shards that have the problem. */
#include "cluster/health/health.h"
#include "cluster/shard_status.h"
#include "register/voters.h"
#include "store/documents/keyspace.h"
#include "store/replicas/features.h"
#include "store/replicas/peers.h"
#include "store/sharding/levels.h"
#include "store/sharding/lineage.h"
#include "store/sharding/poll.h"
#include "store/sharding/survey.h"

#include <stdio.h>

#define CLOSURE_SHOWN_MS 15000u /* The planner opens a name long before this time, unless it has no majority. */

#define STOPPED_REMEDY "A replacement needs a majority of the voters, so start the voters that are down."

static const cake__node_set_t no_nodes = {.count = 0};

static void add_members(cake__node_set_t *nodes, const cake__layout_t *layout, cake__members_t members)
{
    for (unsigned i = 0; i < layout->count; i++) {
        if (cake__members_have(members, i))
            cake__node_set_add(nodes, layout->members[i].node_id);
    }
}

/* ---- Findings ---------------------------------------------------------------------------------------------------- */

/* These shards of a keyspace have the same state. */
typedef struct {
    cake__shard_tally_t tally;
    cake__node_set_t missing;       /* These replicas are down or lost. */
    cake__node_set_t irreplaceable; /* These missing replicas have no live node in their data centers. */
} affected_t;

static unsigned count_live_nodes(const cake_store_t *store, uint32_t zone)
{
    unsigned count = store->sharding->zone == zone;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        count += cake__peer_is_there(peer) && peer->has_store && cake__zone_of(peer->data_center) == zone;
    }
    return count;
}

/* The planner replaces a voter that is down only within its data center. */
static cake__members_t irreplaceable_members(const cake__store_shard_t *shard, cake__members_t up)
{
    cake__members_t members = cake__layout_voters(&shard->layout) & ~up;
    for (unsigned i = 0; i < shard->layout.count; i++) {
        if (cake__members_have(members, i) && count_live_nodes(shard->store, shard->layout.members[i].zone) > 0)
            members &= ~(1u << i);
    }
    return members;
}

/* Without a majority of the voters, no replica can be replaced, and no node can be removed. */
static bool are_moves_stopped(const cake__assessment_t *assessment)
{
    return assessment->parts.registers != NULL && !cake__has_majority(assessment->parts.registers);
}

static void report_states(cake__assessment_t *assessment, const cake__planned_keyspace_t *keyspace,
                          const affected_t *unavailable, const affected_t *degraded)
{
    if (unavailable->tally.count > 0)
        cake__assessment_report(
            assessment, (cake__problem_t){"shard_unavailable", CAKE_SEVERITY_CRITICAL, .nodes = &unavailable->missing},
            "Quorum requests fail in %s, because the replicas on %s are down or lost.\n"
            "%s, or repair the network. %s",
            cake__phrase_shards(&unavailable->tally).text, cake__phrase_nodes(&unavailable->missing).text,
            cake__phrase_revival(assessment->node, &unavailable->missing).text,
            are_moves_stopped(assessment) ? "If the nodes or their disks are permanently lost, run: datacake recover"
                                          : "If a node is permanently lost, remove it with datacake forget.");
    if (degraded->tally.count == 0)
        return;
    const cake__problem_t problem = {"shard_under_replicated", CAKE_SEVERITY_WARNING, .nodes = &degraded->missing};
    const unsigned replicas = degraded->tally.replicas;
    if (degraded->missing.count == 0 && keyspace->is_resizing)
        cake__assessment_report(assessment, problem,
                                "There are still fewer than %u replicas of %s, because the replica count was raised.\n"
                                "To follow the copying, or to find a disk that is too full, run: datacake shards",
                                replicas, cake__phrase_shards(&degraded->tally).text);
    else if (degraded->missing.count == 0)
        cake__assessment_report(
            assessment, problem,
            "There are fewer than %u replicas of %s.\nAdd a node that has free space%s. To follow the "
            "copying, run: datacake shards",
            replicas, cake__phrase_shards(&degraded->tally).text,
            keyspace->quota_count > 0 ? " in each data center that lacks replicas" : "");
    else if (degraded->irreplaceable.count > 0)
        cake__assessment_report(assessment, problem,
                                "There are fewer than %u working replicas of %s, and no live node shares a data center "
                                "with %s.\n%s, or add a node in the same data center. If a node is permanently lost, "
                                "remove it with datacake forget.",
                                replicas, cake__phrase_shards(&degraded->tally).text,
                                cake__phrase_nodes(&degraded->irreplaceable).text,
                                cake__phrase_revival(assessment->node, &degraded->missing).text);
    else
        cake__assessment_report(
            assessment, problem,
            "There are fewer than %u working replicas of %s, because the replicas on %s are down or "
            "lost.\n%s, or wait until other nodes have copied the shards. To follow the copying, run: "
            "datacake shards",
            replicas, cake__phrase_shards(&degraded->tally).text, cake__phrase_nodes(&degraded->missing).text,
            cake__phrase_revival(assessment->node, &degraded->missing).text);
}

static void check_losses(cake__assessment_t *assessment, const cake__sharded_t *keyspace, const affected_t *lost)
{
    const char *name = keyspace->definition.name;
    cake__shard_tally_t continued = {0}, set_aside = {0};
    bool has_survivors = false;
    for (unsigned i = 0; i < keyspace->definition.shard_count; i++) {
        const cake__store_shard_t *shard = &keyspace->shards[i];
        if (cake__health_shows_loss(assessment->node, shard->layout.loss_ms) && !cake__shard_is_lost(shard))
            cake__shard_tally_add(&continued, shard);
        if (cake__shard_is_set_aside(shard))
            cake__shard_tally_add(&set_aside, shard);
        has_survivors |= cake__shard_is_lost(shard) && cake__layout_voters(&shard->layout) != 0;
    }
    if (lost->tally.count > 0)
        cake__assessment_report(
            assessment, (cake__problem_t){"shard_lost", CAKE_SEVERITY_CRITICAL, .nodes = &lost->missing},
            "%s requests fail in %s, because %s replicas are lost.\nIf the data directories of %s "
            "still exist, start the nodes with them. To accept the loss instead, run: datacake recover",
            has_survivors ? "Quorum" : "All", cake__phrase_shards(&lost->tally).text, has_survivors ? "most" : "all",
            cake__phrase_nodes(&lost->missing).text);
    if (continued.count > 0)
        cake__assessment_report(
            assessment, (cake__problem_t){"shard_data_lost", CAKE_SEVERITY_WARNING, .nodes = &no_nodes},
            "Documents may be missing in %s, because most or all replicas were lost within the last 24 hours.\n"
            "Write the missing documents again, or restore a backup.",
            cake__phrase_shards(&continued).text);
    if (set_aside.count > 0)
        cake__assessment_report(
            assessment, (cake__problem_t){"shard_copy_set_aside", CAKE_SEVERITY_WARNING},
            "Node %u has a copy of %s from before a confirmed loss, which clients cannot read.\nTo merge "
            "that copy, run on that node: datacake keyspace copy %s %s",
            assessment->node->id, cake__phrase_shards(&set_aside).text, name, name);
}

/* The shards keep their replicas in other data centers meanwhile, so none of them has to be under-replicated. */
static void check_quotas(cake__assessment_t *assessment, const cake__sharded_t *sharded)
{
    const cake__planned_keyspace_t *keyspace = &sharded->definition;
    for (unsigned i = 0; i < keyspace->quota_count; i++) {
        const cake__quota_t *quota = &keyspace->quotas[i];
        const unsigned nodes = count_live_nodes(assessment->parts.store, quota->zone);
        const bool is_unused = cake__layout_in_zone(&sharded->shards[0].layout, quota->zone) == 0;
        if (nodes < quota->replicas && (keyspace->is_resizing || is_unused))
            cake__assessment_report(
                assessment, (cake__problem_t){"keyspace_change_blocked", CAKE_SEVERITY_WARNING, .nodes = &no_nodes},
                "Keyspace %s cannot get its replica counts, because only %u of the %u required nodes in data "
                "center "
                "%s are up.\nStart or add nodes there, or choose other counts with datacake keyspace alter --confirm.",
                keyspace->name, nodes, quota->replicas, quota->data_center);
    }
}

static void check_keyspace(cake__assessment_t *assessment, const cake__sharded_t *keyspace)
{
    cake_health_t *result = assessment->result;
    const char *name = keyspace->definition.name;
    affected_t by_state[CAKE_SHARD_LOST + 1] = {0};
    for (unsigned i = 0; i < keyspace->definition.shard_count; i++) {
        const cake__store_shard_t *shard = &keyspace->shards[i];
        const cake__layout_t *layout = &shard->layout;
        const cake__members_t up = cake__shard_members_up(shard);
        affected_t *affected = &by_state[cake__shard_health(shard, up)];
        cake__shard_tally_add(&affected->tally, shard);
        add_members(&affected->missing, layout,
                    (cake__layout_counted(layout) & ~up) | cake__layout_with(layout, CAKE__MEMBER_LOST));
        add_members(&affected->irreplaceable, layout, irreplaceable_members(shard, up));
        result->local_shards += cake__shard_is_local(shard);
        result->moving_shards += cake__shard_phase(layout) != CAKE_SHARD_STABLE;
    }
    result->shards += keyspace->definition.shard_count;
    result->unavailable_shards += by_state[CAKE_SHARD_UNAVAILABLE].tally.count +
                                  by_state[CAKE_SHARD_LOADING].tally.count + by_state[CAKE_SHARD_LOST].tally.count;
    result->under_replicated_shards += by_state[CAKE_SHARD_UNDER_REPLICATED].tally.count;
    check_quotas(assessment, keyspace);
    check_losses(assessment, keyspace, &by_state[CAKE_SHARD_LOST]);
    if (by_state[CAKE_SHARD_LOADING].tally.count > 0)
        cake__assessment_report(
            assessment, (cake__problem_t){"shard_loading", CAKE_SEVERITY_CRITICAL, .nodes = &no_nodes},
            "Requests fail in %s, because a restore or a copy has not finished.\nIf that command is no "
            "longer running, run datacake restore --shards, or repeat datacake keyspace copy.",
            cake__phrase_shards(&by_state[CAKE_SHARD_LOADING].tally).text);
    report_states(assessment, &keyspace->definition, &by_state[CAKE_SHARD_UNAVAILABLE],
                  &by_state[CAKE_SHARD_UNDER_REPLICATED]);
    const cake__held_t *hidden = cake__keyspace_get(assessment->parts.store, cake__slice_str(name));
    if (hidden != NULL && cake_orswot_live(hidden->set) > 0)
        cake__assessment_report(
            assessment, (cake__problem_t){"shard_hidden_documents", CAKE_SEVERITY_WARNING},
            "Documents were written to keyspace %s by a node that did not know that it is sharded, so "
            "clients cannot read them.\nTo move them into the shards, run on that node: datacake keyspace copy %s %s",
            name, name, name);
}

static void check_deletion(cake__assessment_t *assessment, const cake__sharded_t *keyspace)
{
    cake__node_set_t down = {0};
    CAKE_LIST_FOR_EACH(link, &assessment->parts.store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (peer->is_replica && !cake__peer_is_there(peer))
            cake__node_set_add(&down, peer->node_id);
    }
    if (down.count > 0)
        cake__assessment_report(assessment,
                                (cake__problem_t){"keyspace_reserved", CAKE_SEVERITY_WARNING, .nodes = &down},
                                "The name of the deleted keyspace %s cannot be used until %s can erase the data.\n"
                                "%s. If a node is permanently lost, remove it with datacake forget.",
                                keyspace->definition.name, cake__phrase_nodes(&down).text,
                                cake__phrase_revival(assessment->node, &down).text);
}

static void check_obstacles(cake__assessment_t *assessment)
{
    cake_store_t *store = assessment->parts.store;
    const cake_health_t *result = assessment->result;
    cake__node_set_t old = {0};
    cake__node_report_t own;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (cake__peer_is_there(peer) && peer->has_store && peer->version.text[0] != '\0' &&
            !cake__version_understands(&peer->version, CAKE__FEATURE_STORE_SHARDS))
            cake__node_set_add(&old, peer->node_id);
    }
    if (old.count > 0)
        cake__assessment_report(
            assessment, (cake__problem_t){"shard_node_too_old", CAKE_SEVERITY_CRITICAL, .nodes = &old},
            "The version of %s has no sharded keyspaces, so clients of that version cannot read the "
            "shards, and their writes do not reach the shards.\nUpgrade %s.",
            cake__phrase_nodes(&old).text, cake__phrase_nodes(&old).text);
    cake__capacity_report(store, &own);
    if (own.is_full)
        cake__assessment_report(assessment, (cake__problem_t){"shard_node_full", CAKE_SEVERITY_WARNING},
                                "No shard can move to node %u, because its storage backend is full or failing.\n"
                                "Free disk space on node %u, or add a node.",
                                store->node->id, store->node->id);
    if (result->moving_shards + result->under_replicated_shards + result->unavailable_shards > 0 &&
        are_moves_stopped(assessment))
        cake__assessment_report(
            assessment, (cake__problem_t){"shard_moves_stopped", CAKE_SEVERITY_WARNING, .nodes = &no_nodes},
            "The shards of the sharded keyspaces cannot move or be repaired, because the voters have no "
            "majority.\nStart the missing voters. If they are permanently lost, run: datacake recover");
}

static void check_closure(cake__assessment_t *assessment)
{
    const cake__store_sharding_t *sharding = assessment->parts.store->sharding;
    if (sharding->closure.epoch != 0 &&
        cake__now_ns(assessment->node->env) - sharding->closed_ns > CLOSURE_SHOWN_MS * CAKE_NS_PER_MS)
        cake__assessment_report(
            assessment, (cake__problem_t){"keyspace_closed", CAKE_SEVERITY_CRITICAL, .nodes = &no_nodes},
            "Writes to keyspace %s fail, because a datacake keyspace create has not finished.\n"
            "The keyspace opens when the voters have a majority. Start the missing voters, or repair "
            "the network. If they are permanently lost, run: datacake recover",
            sharding->closure.name);
}

/* ---- Readiness --------------------------------------------------------------------------------------------------- */

/* A lost shard waits for an operator, and must not keep its nodes from serving the other shards. */
static bool counts_previous_disk(const cake__store_shard_t *shard)
{
    const cake__layout_t *layout = &shard->layout;
    if (cake__shard_is_lost(shard))
        return false;
    const cake__members_t listed = cake__layout_find(layout, shard->store->node->id);
    return (listed & cake__layout_with(layout, CAKE__MEMBER_CURRENT) & ~(shard->own & cake__layout_voters(layout))) !=
           0;
}

/* A majority has every write that a quorum has acknowledged, so one slow replica does not delay the node. */
static bool has_missed_writes(cake__store_shard_t *shard)
{
    const cake__layout_t *layout = &shard->layout;
    cake__members_t heard = shard->own;
    for (unsigned i = 0; i < layout->count; i++)
        heard |= cake__shard_has_caught_up(shard, layout->members[i].node_id, 0) ? 1u << i : 0;
    return (cake__layout_voters(layout) & cake__shard_members_up(shard) & ~heard) != 0 &&
           !cake__shard_suffices(shard, CAKE_QUORUM, heard);
}

static void check_start(cake__assessment_t *assessment)
{
    const cake_store_t *store = assessment->parts.store;
    const cake__problem_t problem = {"node_catching_up", CAKE_SEVERITY_WARNING, CAKE__UNREADY, CAKE_ENOTJOINED};
    cake__shard_tally_t lost = {0}, lagging = {0};
    if (assessment->health->has_documents || !cake__assessment_is_ready(assessment))
        return;
    for (size_t number = 0; number < store->sharding->shard_count; number++) {
        cake__store_shard_t *shard = store->sharding->shards[number];
        if (counts_previous_disk(shard))
            cake__shard_tally_add(&lost, shard);
        else if (cake__shard_is_local(shard) && has_missed_writes(shard))
            cake__shard_tally_add(&lagging, shard);
    }
    if (lost.count > 0)
        cake__assessment_report(
            assessment, problem, "Node %u has lost its copy of %s, and waits for a replacement.\n%s", store->node->id,
            cake__phrase_shards(&lost).text, are_moves_stopped(assessment) ? STOPPED_REMEDY : CAKE__WAIT_REMEDY);
    else if (lagging.count > 0)
        cake__assessment_report(assessment, problem,
                                "Node %u is fetching the writes that it has missed in %s.\n" CAKE__WAIT_REMEDY,
                                store->node->id, cake__phrase_shards(&lagging).text);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (cake__peer_is_there(peer) && peer->sharding.plan_version > store->sharding->version)
            cake__assessment_deny(assessment, CAKE__UNREADY, CAKE_ENOTJOINED,
                                  "this node is fetching the plan of the shards");
    }
}

void cake__health_check_shards(cake__assessment_t *assessment)
{
    const cake_store_t *store = assessment->parts.store;
    if (store == NULL)
        return;
    const cake__sharded_t *first = assessment->is_for_readiness ? NULL : store->sharded;
    for (const cake__sharded_t *keyspace = first; keyspace != NULL; keyspace = keyspace->next) {
        if (cake__sharded_is_deleted(keyspace))
            check_deletion(assessment, keyspace);
        else
            check_keyspace(assessment, keyspace);
    }
    if (first != NULL)
        check_obstacles(assessment);
    check_closure(assessment);
    check_start(assessment);
}

/* ---- Stopping ---------------------------------------------------------------------------------------------------- */

static cake__members_t scope_of(const cake__store_shard_t *shard, cake_consistency_t level)
{
    cake__members_t members = 0;
    for (unsigned i = 0; i < shard->layout.count; i++)
        members |= level == CAKE_QUORUM || shard->layout.members[i].zone == shard->store->sharding->zone ? 1u << i : 0;
    return members;
}

/* A data center with fewer than three replicas loses its majority at every stop, and must not prevent restarts. */
static void check_survival(cake__assessment_t *assessment, const cake__store_shard_t *shard, cake_consistency_t level)
{
    const cake__layout_t *layout = &shard->layout;
    const cake__members_t scope = scope_of(shard, level), others = scope & cake__layout_counted(layout) & ~shard->own;
    cake__members_t expected = others & cake__shard_members_up(shard), confirmed = 0;
    for (unsigned i = 0; i < layout->count; i++) {
        const cake__peer_t *peer = cake__members_have(expected, i) ? cake__shard_peer(shard, i) : NULL;
        if (peer == NULL || !cake__health_peer_is_fit(peer))
            expected &= ~(1u << i);
        else if (cake__health_peer_has_responded(assessment, peer) && cake__shard_counts_peer(peer))
            confirmed |= 1u << i;
    }
    const unsigned voters = cake__members_count(scope & cake__layout_with(layout, CAKE__MEMBER_CURRENT));
    if (level == CAKE_LOCAL_QUORUM && voters < CAKE__REDUNDANT_VOTERS)
        return;
    cake__survival_t survival = {.voters = voters,
                                 .is_expected = cake__shard_suffices(shard, level, expected),
                                 .is_confirmed = cake__shard_suffices(shard, level, confirmed)};
    /* A keyspace that was dropped has nothing to lose, so it must not prevent rolling restarts. */
    const bool is_fragile = shard->keyspace->definition.replicas < CAKE__REDUNDANT_VOTERS;
    const bool is_dropped = shard->held->cleared_below != 0 && cake_orswot_live(shard->held->set) == 0;
    if (survival.is_confirmed || (is_fragile && is_dropped))
        return;
    /* An unconfirmed majority never replaces an earlier reason, and its text would be made for every shard. */
    if (survival.is_expected && assessment->result->signals[CAKE_SIGNAL_SAFE_TO_STOP].err != 0)
        return;
    cake__shard_tally_t tally = {0};
    cake__shard_tally_add(&tally, shard);
    char subject[sizeof(cake__shard_phrase_t) + 32];
    snprintf(subject, sizeof subject, "%s%s", cake__phrase_shards(&tally).text,
             level == CAKE_LOCAL_QUORUM ? " in its data center" : "");
    survival.subject = subject;
    if (is_fragile)
        survival.remedy =
            "A keyspace needs three replicas to survive a stop. Use datacake keyspace alter to add replicas.";
    add_members(&survival.absent, layout,
                survival.is_expected ? expected & ~confirmed
                                     : (others & ~expected) | (scope & cake__layout_with(layout, CAKE__MEMBER_LOST)));
    cake__assessment_judge_survival(assessment, &survival);
}

static void check_survivals(cake__assessment_t *assessment, bool is_redundant)
{
    const cake__store_sharding_t *sharding = assessment->parts.store->sharding;
    for (size_t number = 0; number < sharding->shard_count; number++) {
        const cake__store_shard_t *shard = sharding->shards[number];
        if ((shard->keyspace->definition.replicas >= CAKE__REDUNDANT_VOTERS) != is_redundant ||
            (shard->own & cake__layout_counted(&shard->layout)) == 0)
            continue;
        check_survival(assessment, shard, CAKE_QUORUM);
        check_survival(assessment, shard, CAKE_LOCAL_QUORUM);
    }
}

/* A keyspace with too few replicas ends a wait for the signal, so it counts only after all other quorums are safe. */
void cake__health_check_shard_survival(cake__assessment_t *assessment)
{
    if (assessment->parts.store == NULL)
        return;
    check_survivals(assessment, true);
    if (assessment->result->signals[CAKE_SIGNAL_SAFE_TO_STOP].err == 0)
        check_survivals(assessment, false);
}
