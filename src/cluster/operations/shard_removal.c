/* shard_removal.c implements shard_removal.h. */
#include "cluster/operations/shard_removal.h"

#include <inttypes.h>
#include <stdio.h>

#include "cluster/operations/loss_list.h"
#include "cluster/operations/sentence.h"
#include "register/shard_planner.h"
#include "store/replicas/features.h"
#include "store/replicas/join.h"
#include "store/replicas/peers.h"

#define SURVEY_MS  1000u
#define REPORTS_MS 10000u /* A listing waits this long for the reports of all live stores. */

/* Returns the number of shards. Only registers that were opened with the store can move them. */
static size_t count_shards(const cake__cluster_parts_t *parts)
{
    const bool has_planner =
        parts->store != NULL && parts->registers != NULL && parts->registers->options.store == parts->store;
    return has_planner ? parts->store->sharding->shard_count : 0;
}

static cake__host_intent_t intent_at(const cake__cluster_parts_t *parts, const cake__store_shard_t *shard,
                                     unsigned position)
{
    return cake__shard_planner_host(parts->registers, &(cake__store_survey_t){0}, cake__shard_peer(shard, position))
        .intent;
}

/* ---- A running node ---------------------------------------------------------------------------------------------- */

/* Returns whether the keyspace has a quota in the zone that these members do not use up. `added` further replicas have
 * been found for the zone. */
static bool has_free_quota(const cake__store_shard_t *shard, cake__members_t members, uint32_t zone, unsigned added)
{
    const cake__planned_keyspace_t *keyspace = &shard->keyspace->definition;
    return keyspace->quota_count == 0 ||
           cake__members_count(members & cake__layout_in_zone(&shard->layout, zone)) + added <
               cake__keyspace_quota(keyspace, zone);
}

/* Returns the number of other nodes that keep the shard or could take it. */
static unsigned count_hosts(cake__shard_drain_t *drain, const cake__cluster_parts_t *parts,
                            const cake__store_survey_t *survey, const cake__store_shard_t *shard, bool needs_service)
{
    const cake__members_t voters = cake__layout_voters(&shard->layout);
    const uint16_t node_id = drain->operation->request.node_id;
    cake__members_t staying = 0;
    for (unsigned i = 0; i < shard->layout.count; i++)
        staying |= shard->layout.members[i].node_id != node_id && intent_at(parts, shard, i) == CAKE__HOST_STAYS
                       ? voters & 1u << i
                       : 0;
    uint32_t zones[CAKE__QUOTA_REPLICAS_MAX];
    const unsigned kept = cake__members_count(staying);
    unsigned count = kept;
    for (size_t i = 0; i < survey->count && count < shard->keyspace->definition.replicas; i++) {
        const uint16_t id = survey->nodes[i].node_id;
        const cake__service_report_t services =
            cake__survey_services(&survey->nodes[i], shard->keyspace->definition.first);
        if (id == node_id || (cake__layout_find(&shard->layout, id) & voters) != 0 ||
            (needs_service && (!services.has_service || services.declines)))
            continue;
        const cake__shard_host_t host =
            cake__shard_planner_host(parts->registers, survey, cake__peer_find(parts->store, id));
        unsigned added = 0;
        for (unsigned k = kept; k < count; k++)
            added += zones[k] == host.zone;
        if (host.intent != CAKE__HOST_STAYS || host.report == NULL || !has_free_quota(shard, staying, host.zone, added))
            continue;
        if (host.report->is_full)
            drain->full_node = id;
        else
            zones[count++] = host.zone;
    }
    return count;
}

static void on_surveyed(const cake__store_survey_t *survey, void *arg)
{
    cake__shard_drain_t *drain = arg;
    cake__operation_t *operation = drain->operation;
    const cake__cluster_parts_t parts = cake__cluster_parts(operation->node);
    cake__operation_end_call(operation);
    if (survey->count == 0)
        return;
    *drain = (cake__shard_drain_t){operation, cake__deadline_ns(operation->node->env, SURVEY_MS)};
    for (size_t number = 0; number < count_shards(&parts); number++) {
        const cake__store_shard_t *shard = parts.store->sharding->shards[number];
        if ((cake__layout_find(&shard->layout, operation->request.node_id) & cake__layout_voters(&shard->layout)) == 0)
            continue;
        const unsigned hosts = count_hosts(drain, &parts, survey, shard, false);
        drain->has_quotas |=
            hosts < shard->keyspace->definition.replicas && shard->keyspace->definition.quota_count > 0;
        if (hosts < shard->keyspace->definition.replicas)
            cake__shard_tally_add(hosts == 0 ? &drain->orphaned : &drain->stranded, shard);
        else if (cake__survey_services(cake__survey_node(survey, operation->request.node_id), number).has_states &&
                 count_hosts(drain, &parts, survey, shard, true) < hosts)
            cake__shard_tally_add(&drain->unserved, shard);
    }
}

bool cake__shard_drain_survey(cake__shard_drain_t *drain, cake__operation_t *operation)
{
    drain->operation = operation;
    if (count_shards(&operation->parts) == 0)
        *drain = (cake__shard_drain_t){operation};
    if (count_shards(&operation->parts) == 0 || cake__now_ns(operation->node->env) < drain->due_ns)
        return true;
    if (cake__store_survey(operation->parts.store, on_surveyed, drain) == 0)
        cake__operation_begin_call(operation);
    return false;
}

int cake__shard_drain_refuse(const cake__shard_drain_t *drain)
{
    cake__operation_t *operation = drain->operation;
    const bool is_last = drain->orphaned.count > 0;
    if (!is_last && drain->stranded.count == 0) {
        (void)cake__operation_say(
            operation, 0,
            "the nodes that can take over from node %u lack its shard services, or fail to build the "
            "states of %s; add a node with those services, fix the findings of datacake doctor, "
            "or repeat with --confirm to continue with fewer states",
            operation->request.node_id, cake__phrase_shards(&drain->unserved).text);
        return cake__operation_ask_to_confirm(operation);
    }
    char remedy[96] = "start or add a node";
    if (drain->has_quotas)
        (void)snprintf(remedy, sizeof remedy, "start or add a node in its data center, or run datacake keyspace alter");
    if (drain->full_node != 0)
        (void)snprintf(remedy, sizeof remedy, "free disk space on node %u, or add a node", drain->full_node);
    (void)cake__operation_say(operation, 0, "no other node can take %s from node %u; first %s%s",
                              cake__phrase_shards(is_last ? &drain->orphaned : &drain->stranded).text,
                              operation->request.node_id, remedy,
                              is_last ? "" : ", or repeat with --confirm to continue with fewer replicas");
    return is_last ? CAKE_ENOTENOUGHNODES : cake__operation_ask_to_confirm(operation);
}

bool cake__shard_drain_wait(const cake__shard_drain_t *drain)
{
    cake__operation_t *operation = drain->operation;
    const uint16_t node_id = operation->request.node_id;
    cake__shard_tally_t held = {0}, waiting = {0};
    char nodes[CAKE__MEMBERS_TEXT_MAX] = "";
    for (size_t number = 0; number < count_shards(&operation->parts); number++) {
        const cake__store_shard_t *shard = operation->parts.store->sharding->shards[number];
        const cake__members_t down = cake__layout_receivers(&shard->layout) & ~cake__shard_live_members(shard);
        if (cake__layout_find(&shard->layout, node_id) == 0)
            continue;
        cake__shard_tally_add(&held, shard);
        if (down != 0 && waiting.count == 0)
            (void)cake__members_text(&shard->layout, down, nodes);
        if (down != 0)
            cake__shard_tally_add(&waiting, shard);
    }
    if (held.count > 0 && waiting.count == held.count)
        (void)cake__operation_wait(operation, "waiting for %s to start, so that node %u can hand over %s", nodes,
                                   node_id, cake__phrase_shards(&held).text);
    else if (held.count > 0)
        (void)cake__operation_wait(operation, "waiting for node %u to hand over %s", node_id,
                                   cake__phrase_shards(&held).text);
    return held.count > 0;
}

/* ---- Stopped nodes ----------------------------------------------------------------------------------------------- */

/* Returns whether a list of losses needs the report of this peer. A known replica or a new member may still be opening
 * its store. A node outside the cluster does not know the replicas, so it needs the reports of all members. A peer
 * whose version has no sharded keyspaces is not asked. */
static bool must_report(const cake__peer_t *peer)
{
    const cake_store_t *store = peer->store;
    const bool is_new = cake__now_ns(store->env) - peer->joined_ns < CAKE__MEET_MS * CAKE_NS_PER_MS;
    return cake__peer_is_there(peer) &&
           (peer->has_store || peer->is_replica || is_new || cake__join_is_outside(store)) &&
           (peer->version.text[0] == '\0' || cake__peer_understands(peer, CAKE__FEATURE_STORE_SHARDS));
}

static void on_stores_surveyed(const cake__store_survey_t *survey, void *arg)
{
    cake__operation_t *operation = arg;
    const cake_store_t *store = cake__cluster_parts(operation->node).store;
    cake__operation_end_call(operation);
    if (survey->count == 0 || store == NULL)
        return;
    operation->has_store_reports = true;
    operation->silent_store = 0;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (must_report(peer) && (cake__survey_node(survey, peer->node_id) == NULL ||
                                  peer->sharding.plan_version > store->sharding->version)) {
            operation->has_store_reports = false;
            operation->silent_store = peer->node_id;
        }
    }
}

bool cake__shards_await_reports(cake__operation_t *operation)
{
    cake_env_t *env = operation->node->env;
    if (operation->reports_ns < operation->members_ns) {
        operation->reports_ns = cake__now_ns(env);
        operation->has_store_reports = false;
    }
    if (operation->parts.store == NULL || operation->has_store_reports ||
        cake__now_ns(env) - operation->reports_ns >= REPORTS_MS * CAKE_NS_PER_MS)
        return false;
    if (cake__store_survey(operation->parts.store, on_stores_surveyed, operation) == 0)
        cake__operation_begin_call(operation);
    return true;
}

bool cake__shards_say_missing_reports(cake__operation_t *operation)
{
    char nodes[16] = "all live nodes";
    if (operation->reports_ns == 0 || operation->parts.store == NULL || operation->has_store_reports)
        return false;
    cake__loss_list_add(operation, CAKE__LOSS_UNKNOWN, "", 0);
    if (operation->silent_store != 0)
        (void)snprintf(nodes, sizeof nodes, "node %u", operation->silent_store);
    (void)cake__operation_say(operation, 0,
                              "The state of the shards has not arrived from %s within %u seconds, so shards that are "
                              "not listed may be lost. Check the connections, and repeat the command.",
                              nodes, REPORTS_MS / 1000);
    return true;
}

typedef enum { LOSES_NOTHING, LOSES_MAJORITY, LOSES_LAST_COPY } loss_t;

/* In the place of a node ID, this value says that no node is removed. */
#define NO_REMOVAL (-1)

/* Returns the voters that still have their disks and are not removed. The plan may not show these losses yet. */
static cake__members_t surviving_voters(const cake__cluster_parts_t *parts, const cake__store_shard_t *shard)
{
    const cake__layout_t *layout = &shard->layout;
    const cake__members_t live = cake__shard_live_members(shard) | cake__layout_find(layout, shard->store->node->id);
    cake__members_t voters = cake__layout_voters(layout) & (cake__shard_members_up(shard) | ~live);
    for (unsigned i = 0; i < layout->count; i++)
        voters &= intent_at(parts, shard, i) == CAKE__HOST_REMOVED ? ~(1u << i) : ~0u;
    return voters;
}

/* A shard with one replica continues automatically, and so does a shard whose move is replacing the lost replicas. A
 * cache does so only if the planner's node serves it, so a recovery must be able to open its shards too. */
static bool needs_confirmation(const cake__cluster_parts_t *parts, const cake__store_shard_t *shard)
{
    const cake__layout_t *layout = &shard->layout;
    const cake__members_t voters = cake__layout_voters(layout), survivors = surviving_voters(parts, shard);
    return !cake__keyspace_is_unreplicated(&shard->keyspace->definition) &&
           cake__layout_needs_confirmation(layout, survivors) &&
           (layout->phase == CAKE__SHARD_STABLE || survivors != voters);
}

/* A peer that gossip has not reported since this node has started counts as live for requests, but a recovery removes
 * that peer too. */
static cake__members_t absent_members(const cake__store_shard_t *shard)
{
    cake__members_t absent = 0;
    for (unsigned i = 0; i < shard->layout.count; i++) {
        const cake__peer_t *peer = cake__shard_peer(shard, i);
        absent |= peer != NULL && !cake__peer_is_there(peer) ? 1u << i : 0;
    }
    return absent;
}

static loss_t loss_of(const cake__cluster_parts_t *parts, const cake__store_shard_t *shard, int node_id)
{
    const cake__layout_t *layout = &shard->layout;
    const cake__members_t named = node_id > 0 ? cake__layout_find(layout, (uint16_t)node_id) : 0;
    const bool is_lost = needs_confirmation(parts, shard);
    if (is_lost && node_id > 0 && (named & cake__layout_with(layout, CAKE__MEMBER_CURRENT)) == 0)
        return LOSES_NOTHING;
    const cake__members_t voters = surviving_voters(parts, shard);
    cake__members_t gone = node_id == 0 ? absent_members(shard) : named;
    for (unsigned i = 0; i < layout->count && node_id != NO_REMOVAL;
         i++) /* A confirmation also covers earlier removals. */
        gone |= intent_at(parts, shard, i) == CAKE__HOST_FORGOTTEN ? 1u << i : 0;
    const cake__members_t removed = node_id == 0 ? gone : named;
    const unsigned left = cake__members_count(voters & ~gone);
    const bool keeps_majority = 2 * left > cake__members_count(cake__layout_with(layout, CAKE__MEMBER_CURRENT));
    if (!is_lost && ((voters & removed) == 0 || keeps_majority))
        return LOSES_NOTHING;
    return left == 0 ? LOSES_LAST_COPY : LOSES_MAJORITY;
}

/* This struct sums up the last known sizes of lost shards. */
typedef struct {
    uint64_t documents;
    unsigned known, unknown; /* These two members count shards. */
} size_sum_t;

static void say_size(cake__operation_t *operation, size_sum_t sum)
{
    char unknown[48] = "";
    if (sum.unknown > 0)
        (void)snprintf(unknown, sizeof unknown, ", plus %u shard%s of unknown size", sum.unknown,
                       sum.unknown == 1 ? "" : "s");
    if (sum.known == 0)
        (void)cake__operation_say(operation, 0, "The last size is unknown.");
    else
        (void)cake__operation_say(operation, 0, "The last known size is about %" PRIu64 " document%s%s.", sum.documents,
                                  sum.documents == 1 ? "" : "s", unknown);
}

/* This struct holds the shards of one keyspace that suffer the same loss. */
typedef struct {
    bool has[CAKE__KEYSPACE_SHARDS_MAX];
    size_sum_t size;
} lost_shards_t;

/* Adjacent shards become one range, of shard numbers or of hash slots. */
static void list_ranges(cake__sentence_t *sentence, const lost_shards_t *lost, unsigned shard_count, bool as_slots)
{
    for (unsigned first = 0, end; first < shard_count; first = end + 1) {
        for (end = first; end < shard_count && lost->has[end];)
            end++;
        if (end > first && as_slots)
            cake__sentence_add(sentence, "%u-%u", cake__first_slot(first, shard_count),
                               cake__first_slot(end, shard_count) - 1);
        else if (end > first + 1)
            cake__sentence_add(sentence, "%u-%u", first, end - 1);
        else if (end > first)
            cake__sentence_add(sentence, "%u", first);
    }
}

static void say_loss(cake__operation_t *operation, loss_t loss, const cake__planned_keyspace_t *keyspace,
                     const lost_shards_t *lost)
{
    const bool is_confirmed = operation->request.confirm, is_total = loss == LOSES_LAST_COPY;
    const char *effect = !is_total      ? ", with the writes that the remaining replicas lack"
                         : is_confirmed ? ". Such a shard continues empty, unless a live node has a copy"
                                        : ", with all its documents";
    cake__sentence_t sentence;
    cake__sentence_begin(&sentence, operation, "The %s of shard%s ", is_total ? "last copy" : "majority",
                         lost->size.known + lost->size.unknown == 1 ? "" : "s");
    list_ranges(&sentence, lost, keyspace->shard_count, false);
    cake__sentence_end(&sentence, " of keyspace %s %s lost%s.", keyspace->name, is_confirmed ? "is" : "would be",
                       effect);
    cake__sentence_begin(&sentence, operation, "The %s hash slots are ", is_total ? "lost" : "affected");
    list_ranges(&sentence, lost, keyspace->shard_count, true);
    cake__sentence_end(&sentence, ".");
    say_size(operation, lost->size);
}

static bool say_losses(cake__operation_t *operation, int node_id, loss_t loss)
{
    const cake__cluster_parts_t *parts = &operation->parts;
    lost_shards_t lost = {0};
    bool has_losses = false;
    for (size_t number = 0; number < count_shards(parts); number++) {
        const cake__store_shard_t *shard = parts->store->sharding->shards[number];
        const loss_t actual = loss_of(parts, shard, node_id);
        if (operation->request.confirm)
            cake__marks_set(&operation->accepted_shards, &shard->keyspace->definition, shard->index,
                            actual != LOSES_NOTHING);
        if (actual == loss) {
            cake__loss_list_add(operation, loss == LOSES_LAST_COPY ? CAKE__LOSS_SHARD_COPIES : CAKE__LOSS_SHARD_WRITES,
                                shard->keyspace->definition.name, shard->index);
            lost.has[shard->index] = has_losses = true;
            lost.size.documents += shard->size.documents;
            ++*(shard->size.time_ms != 0 ? &lost.size.known : &lost.size.unknown);
        }
        if (shard->index + 1 < shard->keyspace->definition.shard_count || lost.size.known + lost.size.unknown == 0)
            continue;
        say_loss(operation, loss, &shard->keyspace->definition, &lost);
        lost = (lost_shards_t){0};
    }
    return has_losses;
}

bool cake__shards_say_losses(cake__operation_t *operation, uint16_t node_id)
{
    const bool loses_copies = say_losses(operation, node_id, LOSES_LAST_COPY);
    return say_losses(operation, node_id, LOSES_MAJORITY) || loses_copies;
}

bool cake__shards_are_lost(const cake__cluster_parts_t *parts)
{
    bool are_lost = false;
    for (size_t number = 0; number < count_shards(parts); number++)
        are_lost |= needs_confirmation(parts, parts->store->sharding->shards[number]);
    return are_lost;
}

void cake__shards_say_lost(cake__operation_t *operation)
{
    (void)say_losses(operation, NO_REMOVAL, LOSES_LAST_COPY);
    (void)say_losses(operation, NO_REMOVAL, LOSES_MAJORITY);
}

/* The plan shows a new disk only after its node has joined, which may need a surviving voter that is down. */
static bool awaits_survivor(const cake__cluster_parts_t *parts, const cake__store_shard_t *shard)
{
    const cake__members_t replaced =
        cake__layout_voters(&shard->layout) & cake__shard_live_members(shard) & ~cake__shard_members_up(shard);
    return replaced != 0 && (surviving_voters(parts, shard) & absent_members(shard)) != 0;
}

/* Returns whether a shard that has lost a write quorum is being repaired, or has all nodes for its confirmed repair. */
static bool is_reopening(const cake__store_shard_t *shard, cake__members_t removed)
{
    const cake__layout_t *layout = &shard->layout;
    const cake__members_t needed = cake__layout_with(layout, CAKE__MEMBER_CURRENT) & ~removed;
    if (layout->phase != CAKE__SHARD_STABLE)
        return cake__layout_lacks_quorum(layout, cake__layout_voters(layout));
    return cake__layout_with(layout, CAKE__MEMBER_CONFIRMED) != 0 && (needed & absent_members(shard)) == 0;
}

/* A node rejects the requests of a reopened shard until it has received the new plan. */
static bool is_reopened_only_here(const cake__store_shard_t *shard)
{
    bool is_unknown = false;
    CAKE_LIST_FOR_EACH(link, &shard->store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        is_unknown |= peer->is_replica && peer->has_store && cake__peer_is_there(peer) &&
                      peer->sharding.plan_version != 0 && peer->sharding.plan_version < shard->layout.epoch;
    }
    return is_unknown && shard->layout.loss_ms != 0 && shard->layout.phase == CAKE__SHARD_STABLE;
}

static void on_plans_surveyed(const cake__store_survey_t *survey, void *operation)
{
    cake__operation_end_call(operation);
}

/* Returns whether enough voters are up in the data centers of the awaited members for a move to replace them. */
static bool has_local_sources(const cake__store_shard_t *shard, cake__members_t awaited, cake__members_t others)
{
    const cake__layout_t *layout = &shard->layout;
    const cake__members_t live = others & cake__shard_live_members(shard);
    bool has = true;
    for (unsigned i = 0; i < layout->count; i++) {
        const cake__members_t zone = cake__layout_in_zone(layout, layout->members[i].zone);
        has &= !cake__members_have(awaited, i) || (zone & others & ~live) == 0 ||
               2 * cake__members_count(zone & live) >=
                   cake__members_count(zone & cake__layout_with(layout, CAKE__MEMBER_CURRENT));
    }
    return has;
}

/* A move needs a majority of the remaining voters, so the operation does not wait for a shard that has none. Otherwise,
 * the nodes of a lost data center could not be removed one at a time. */
bool cake__shards_await_replacement(cake__operation_t *operation, uint16_t node_id)
{
    cake__shard_tally_t replacing = {0};
    bool needs_survey = false;
    for (size_t number = 0; number < count_shards(&operation->parts); number++) {
        const cake__store_shard_t *shard = operation->parts.store->sharding->shards[number];
        const cake__layout_t *layout = &shard->layout;
        if (needs_confirmation(&operation->parts, shard)) {
            if (!cake__marks_have(&operation->accepted_shards, &shard->keyspace->definition, shard->index) ||
                awaits_survivor(&operation->parts, shard))
                continue;
            cake__shard_planner_open(operation->parts.registers, shard);
            cake__shard_tally_add(&replacing, shard);
            continue;
        }
        /* The confirmation for a majority must not cover a later loss of the survivors. */
        if (cake__layout_with(layout, CAKE__MEMBER_CONFIRMED) != 0)
            cake__marks_set(&operation->accepted_shards, &shard->keyspace->definition, shard->index, false);
        cake__shard_planner_keep_closed(operation->parts.registers, shard);
        cake__members_t removed = 0;
        for (unsigned i = 0; i < layout->count; i++)
            removed |= intent_at(&operation->parts, shard, i) == CAKE__HOST_REMOVED ? 1u << i : 0;
        const cake__members_t awaited = node_id == 0 ? removed : cake__layout_find(layout, node_id);
        const cake__members_t others = cake__layout_voters(layout) & ~removed;
        const unsigned live = cake__members_count(others & cake__shard_live_members(shard));
        const bool is_plan_spreading = is_reopened_only_here(shard);
        needs_survey |= is_plan_spreading;
        if (is_reopening(shard, removed) || is_plan_spreading ||
            ((awaited & cake__layout_with(layout, CAKE__MEMBER_CURRENT)) != 0 &&
             (others == 0 || (2 * live > cake__members_count(others) && has_local_sources(shard, awaited, others)))))
            cake__shard_tally_add(&replacing, shard);
    }
    /* A node that exchanges no requests with this node reports the version of its plan only in a survey. */
    if (needs_survey && cake__store_survey(operation->parts.store, on_plans_surveyed, operation) == 0)
        cake__operation_begin_call(operation);
    if (replacing.count > 0)
        (void)cake__operation_wait(operation, "replacing the lost replicas of %s",
                                   cake__phrase_shards(&replacing).text);
    return replacing.count > 0;
}

void cake__shards_say_unconfirmed(cake__operation_t *operation)
{
    cake__shard_tally_t lost = {0};
    bool needs_node = false;
    for (size_t number = 0; number < count_shards(&operation->parts); number++) {
        const cake__store_shard_t *shard = operation->parts.store->sharding->shards[number];
        if (!needs_confirmation(&operation->parts, shard))
            continue;
        cake__shard_tally_add(&lost, shard);
        needs_node |= awaits_survivor(&operation->parts, shard);
    }
    if (lost.count > 0)
        (void)cake__operation_say(
            operation, 0, "Most or all replicas of %s are lost. To accept that loss, %srun: datacake recover",
            cake__phrase_shards(&lost).text, needs_node ? "start or remove the nodes that are down, and " : "");
}

void cake__shards_say_shortage(cake__operation_t *operation)
{
    cake__shard_tally_t lacking = {0};
    cake__shards_say_unconfirmed(operation);
    for (size_t number = 0; number < count_shards(&operation->parts); number++) {
        const cake__store_shard_t *shard = operation->parts.store->sharding->shards[number];
        const cake_shard_state_t state = cake__shard_health(shard, ~(cake__members_t)0);
        if (state == CAKE_SHARD_UNDER_REPLICATED || state == CAKE_SHARD_UNAVAILABLE)
            cake__shard_tally_add(&lacking, shard);
    }
    if (lacking.count > 0)
        (void)cake__operation_say(operation, 0, "there are too few replicas of %s until you start or add a node",
                                  cake__phrase_shards(&lacking).text);
}
