/* store.c checks the store and its replicas. */
#include "cluster/health/health.h"
#include "node/identity.h"
#include "store/catching_up/want.h"
#include "store/documents/stamps.h"
#include "store/replicas/peers.h"
#include "store/replicas/ready.h"
#include "store/verifying/repairs.h"

/* After its start, a node waits at most this long until the stores of all live members count it. */
#define GREETING_MS 5000u

#define STORE_FOR_EACH_PEER(peer, store)                                                                               \
    for (const cake__peer_t *peer = next_peer(store, &(store)->peers->all); (peer) != NULL;                            \
         (peer) = next_peer(store, &(peer)->link))

static const cake__peer_t *next_peer(const cake_store_t *store, const cake__list_t *link)
{
    return link->next == &store->peers->all ? NULL : CAKE_CONTAINER_OF(link->next, cake__peer_t, link);
}

void cake__health_check_store_reads(cake__assessment_t *assessment)
{
    const cake_store_t *store = assessment->parts.store;
    if (store == NULL || store->is_joined)
        return;
    cake_readiness_t readiness;
    cake__store_readiness(store, &readiness);
    cake__assessment_deny(assessment, CAKE__NOT_SERVING, readiness.err, "%s", readiness.why);
}

static void report_down(cake__assessment_t *assessment, uint16_t id)
{
    const cake_member_t *member = cake__node_told(assessment->node, id);
    const cake__node_set_t nodes = {{id}, 1};
    cake__assessment_report(assessment, (cake__problem_t){"node_down", CAKE_SEVERITY_WARNING, .nodes = &nodes},
                            "Node %u%s%s %s.\n"
                            "Start the node, or repair its network. If the node is permanently lost, run: datacake "
                            "forget %u",
                            id, member == NULL ? "" : " at ", member == NULL ? "" : member->address,
                            member != NULL && member->status == CAKE_LEFT ? "is down because it was stopped"
                                                                          : "is down or unreachable",
                            id);
}

/* A replica that has lost its disk, or has missed a change of the replica set, counts only after it has caught up with
 * enough other replicas. While some are down, that may never happen, although a majority is running. */
static void check_counting_replicas(cake__assessment_t *assessment, const cake__node_set_t *down)
{
    const cake_store_t *store = assessment->parts.store;
    const cake_quorum_t quorum = assessment->result->store;
    cake__node_set_t behind = {0};
    if (!store->is_joined || store->is_alone || !store->settling->is_settled[CAKE__EVERYWHERE])
        cake__node_set_add(&behind, assessment->node->id);
    STORE_FOR_EACH_PEER(peer, store)
    {
        if (cake__peer_has_vote(peer) && cake__peer_is_there(peer) && peer->actor != 0 &&
            (cake__peer_is_outside(peer) || cake__settle_standing(store, peer->registry) == CAKE__IS_BEHIND))
            cake__node_set_add(&behind, peer->node_id);
    }
    if (2 * (quorum.up - behind.count) <= quorum.voters)
        cake__assessment_report(
            assessment, (cake__problem_t){"no_quorum", CAKE_SEVERITY_CRITICAL, .nodes = down},
            "There is no majority: %u of %u replicas are up, but %s %s not caught up, so quorum reads "
            "and writes fail.\n"
            "Start %s, or repair the network. If a node is permanently lost, remove it with datacake "
            "forget.",
            quorum.up, quorum.voters, cake__phrase_nodes(&behind).text, behind.count == 1 ? "has" : "have",
            cake__phrase_nodes(down).text);
}

/* Returns whether a majority of the replicas is up. */
static bool check_replicas(cake__assessment_t *assessment)
{
    const cake_quorum_t quorum = assessment->result->store;
    const bool has_majority = 2 * quorum.up > quorum.voters;
    cake__node_set_t down = {0};
    STORE_FOR_EACH_PEER(peer, assessment->parts.store)
    {
        if (cake__peer_has_vote(peer) && !cake__peer_is_there(peer))
            cake__node_set_add(&down, peer->node_id);
    }
    if (!has_majority)
        cake__assessment_report(
            assessment, (cake__problem_t){"no_quorum", CAKE_SEVERITY_CRITICAL, .nodes = &down},
            "There is no majority: node %u reaches only %u of %u replicas, so quorum reads and writes "
            "fail.\n"
            "Start %s, or repair the network. If the majority is permanently lost, run: datacake "
            "recover",
            assessment->node->id, quorum.up, quorum.voters, cake__phrase_nodes(&down).text);
    else if (down.count > 0)
        check_counting_replicas(assessment, &down);
    STORE_FOR_EACH_PEER(peer, assessment->parts.store)
    {
        if (peer->is_replica && !cake__peer_is_there(peer))
            report_down(assessment, peer->node_id);
    }
    return has_majority;
}

static void check_writes(cake__assessment_t *assessment, const cake_readiness_t *readiness, bool has_majority)
{
    const int err = readiness->err;
    const bool is_waiting = err == CAKE_ENOTJOINED || err == CAKE_ENOTENOUGHNODES || err == CAKE_ECLOSED;
    if (err == 0 || cake__identity_is_stopped(assessment->node)) /* A stop has its own finding. */
        return;
    cake__assessment_deny(assessment, CAKE__UNREADY, err, "%s", readiness->why);
    if (has_majority || !is_waiting)
        cake__assessment_report(
            assessment,
            (cake__problem_t){"node_not_ready", is_waiting ? CAKE_SEVERITY_WARNING : CAKE_SEVERITY_CRITICAL},
            "Node %u rejects quorum writes. It reports: %s.\n%s the log of node %u.", assessment->node->id,
            readiness->why, is_waiting ? "If the state persists, read" : "Fix the reported cause. For details, read",
            assessment->node->id);
}

bool cake__health_shows_loss(const cake_node_t *node, uint64_t loss_ms)
{
    const uint64_t now_ms = cake__wall_ms(node->env);
    return loss_ms != 0 && now_ms - cake__min_u64(now_ms, loss_ms) < CAKE__LOSS_SHOWN_MS;
}

static void check_loss(cake__assessment_t *assessment)
{
    if (cake__health_shows_loss(assessment->node, assessment->parts.store->settling->loss_ms))
        cake__assessment_report(
            assessment,
            (cake__problem_t){"store_data_lost", CAKE_SEVERITY_WARNING, .nodes = &(cake__node_set_t){.count = 0}},
            "Quorum writes may be missing in the unsharded keyspaces, because most replicas have lost "
            "their data at the same time within the last 24 hours.\n"
            "Write the missing documents again, or restore a backup. Nothing is missing if those nodes "
            "have only changed their data centers.");
    const cake__repairs_t *repairs = assessment->parts.store->repairs;
    if (cake__health_shows_loss(assessment->node, repairs->loss_ms))
        cake__assessment_report(
            assessment, (cake__problem_t){"documents_lost", CAKE_SEVERITY_WARNING},
            "A verification has removed %llu damaged document%s from node %u, because no replica had an intact copy.\n"
            "Restore the keys that datacake verify has listed from a backup. This finding ends a day after the "
            "removal.",
            (unsigned long long)repairs->lost_count, repairs->lost_count == 1 ? "" : "s", assessment->node->id);
}

static bool has_met_live_members(const cake__assessment_t *assessment)
{
    const cake_node_t *node = assessment->node;
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        const cake__peer_t *peer = cake__peer_find(assessment->parts.store, member->node_id);
        if (member->node_id != node->id && member->status == CAKE_ALIVE && (peer == NULL || peer->actor == 0))
            return false;
    }
    return true;
}

/* A replica that is outside the cluster, or whose clock is ahead, may never deliver its writes. */
static bool can_deliver(const cake__peer_t *peer)
{
    return cake__peer_is_there(peer) && peer->has_store && peer->is_replica && !cake__peer_is_outside(peer) &&
           !cake__stamps_refuse(peer);
}

/* A majority has every write that a quorum has acknowledged, so one slow replica does not delay the node. */
static void check_missed_writes(cake__assessment_t *assessment)
{
    const cake_store_t *store = assessment->parts.store;
    cake__node_set_t sources = {0};
    unsigned compared = 1;
    STORE_FOR_EACH_PEER(peer, store)
    {
        if (can_deliver(peer) && peer->is_compared && !cake__lacks_listed(store, peer->node_id))
            compared++;
        else if (cake__peer_is_there(peer) && peer->is_replica && (peer->actor == 0 || can_deliver(peer)))
            cake__node_set_add(&sources, peer->node_id);
    }
    if (2 * compared <= assessment->result->store.voters && sources.count > 0)
        cake__assessment_report(
            assessment, (cake__problem_t){"node_catching_up", CAKE_SEVERITY_WARNING, CAKE__UNREADY, CAKE_ENOTJOINED},
            "Node %u is fetching the writes that it has missed from %s.\n" CAKE__WAIT_REMEDY, assessment->node->id,
            cake__phrase_nodes(&sources).text);
}

static void check_start(cake__assessment_t *assessment)
{
    const cake_store_t *store = assessment->parts.store;
    if (assessment->health->has_documents || !cake__assessment_is_ready(assessment))
        return;
    if (cake__now_ns(store->env) - store->settling->began_ns <= GREETING_MS * CAKE_NS_PER_MS &&
        !has_met_live_members(assessment))
        cake__assessment_deny(assessment, CAKE__UNREADY, CAKE_ENOTJOINED, CAKE__CONTACTING);
    else
        check_missed_writes(assessment);
}

bool cake__health_peer_is_fit(const cake__peer_t *peer)
{
    return cake__peer_has_vote(peer) && cake__peer_is_there(peer) && peer->actor != 0 && !peer->refuses &&
           cake__level_takes_answer(peer->store, CAKE_QUORUM, peer->registry, cake__peer_is_outside(peer)) &&
           cake__peer_clock_is_common(peer);
}

bool cake__health_peer_has_responded(const cake__assessment_t *assessment, const cake__peer_t *peer)
{
    const cake__probe_peer_t *asked = cake__health_probe_find(assessment->probe, peer->node_id);
    return asked != NULL && asked->is_pulsed && peer->answered_serial > asked->pulse_serial;
}

/* A data center with fewer than three replicas loses its majority at every stop, and must not prevent restarts. */
static void check_survival(cake__assessment_t *assessment, cake_consistency_t level)
{
    const cake_store_t *store = assessment->parts.store;
    const bool is_local = level == CAKE_LOCAL_QUORUM;
    unsigned voters = is_local ? 1 : assessment->result->store.voters, expected = 0, confirmed = 0;
    const bool may_grow = !store->is_joined || store->is_alone || cake__count_live_members(assessment->node) > voters;
    cake__node_set_t unfit = {0}, silent = {0};
    STORE_FOR_EACH_PEER(peer, store)
    {
        if (is_local && strcmp(peer->data_center, cake_node_data_center(assessment->node)) != 0)
            continue;
        voters += is_local && cake__peer_has_vote(peer);
        const bool is_fit = cake__health_peer_is_fit(peer);
        const bool has_responded = cake__health_peer_has_responded(assessment, peer);
        expected += is_fit;
        confirmed += is_fit && has_responded;
        if (cake__peer_has_vote(peer) && !(is_fit && has_responded))
            cake__node_set_add(is_fit ? &silent : &unfit, peer->node_id);
    }
    if (is_local && voters < CAKE__REDUNDANT_VOTERS)
        return;
    cake__assessment_judge_survival(
        assessment, &(cake__survival_t){.subject = is_local ? "the store in its data center" : "the store",
                                        .remedy = may_grow ? NULL : "A cluster needs three nodes to survive a stop.",
                                        .voters = voters,
                                        .is_expected = 2 * expected > voters,
                                        .is_confirmed = 2 * confirmed > voters,
                                        .absent = 2 * expected > voters ? silent : unfit});
}

void cake__health_check_store(cake__assessment_t *assessment)
{
    if (assessment->parts.store == NULL)
        return;
    cake_readiness_t readiness;
    cake__store_readiness(assessment->parts.store, &readiness);
    assessment->result->store = cake__quorum_of(readiness.replicas, readiness.replicas - readiness.replicas_away);
    check_writes(assessment, &readiness, check_replicas(assessment));
    check_loss(assessment);
    check_start(assessment);
    check_survival(assessment, CAKE_QUORUM);
    check_survival(assessment, CAKE_LOCAL_QUORUM);
}
