/* expectations.c asks the other members whether a group waits for a replica of this node.
 *
 * An empty node cannot see that a group still counts its previous disk, or is about to invite it. A node therefore asks
 * once after its start. A group that survives a failure has at least two other voters, so one member may stay silent
 * without hiding that group. Two silent members may be those voters, so the node waits while one of them is live. */
#include "cluster/health/health.h"
#include "group/replica.h"
#include "store/replicas/peers.h"

#include <stdio.h>

/* After it has opened its groups, the node waits this long for Raft connections to the live members. */
#define CONTACT_MS 3000u
/* A group that counts the previous disk of this node has no vote to spare, so one restart or one failed write takes
 * its majority away. The node stops waiting for a group only after an outage of this length. */
#define OUTAGE_MS    5000u
#define OTHER_VOTERS (CAKE__REDUNDANT_VOTERS - 1)

/* Returns whether every member with a Raft connection to this node has listed its groups. During the first CONTACT_MS,
 * the node also waits for the missing connections, because a voter without one makes a majority look lost. */
static bool is_conclusive(const cake__health_probe_t *probe, const cake_groups_t *groups)
{
    const bool is_early = probe->started_ns - groups->start_ns < CONTACT_MS * CAKE_NS_PER_MS;
    for (size_t i = 0; i < probe->peer_count; i++) {
        const cake__probe_peer_t *asked = &probe->peers[i];
        const cake__group_peer_t *peer = cake__group_peer_find(groups, asked->node_id);
        if (peer != NULL && peer->is_up ? asked->inspection != CAKE__INSPECTION_RECEIVED
                                        : asked->inspection != CAKE__INSPECTION_NO_GROUPS && is_early)
            return false;
    }
    return true;
}

/* Returns the live members that host Raft groups according to gossip, but have not listed those groups. Such a member
 * is unreachable, or is still loading its data. */
static cake__node_set_t find_silent_hosts(const cake__health_probe_t *probe)
{
    cake__node_set_t silent = {0};
    for (const cake__probe_peer_t *peer = probe->peers; peer < probe->peers + probe->peer_count; peer++) {
        if (peer->inspection != CAKE__INSPECTION_RECEIVED &&
            cake__node_publishes(probe->node, peer->node_id, CAKE_GROUPS_PUBLISHED))
            cake__node_set_add(&silent, peer->node_id);
    }
    return silent;
}

/* Counts the members that are down. The store remembers them until their removal. Without a store, the node knows only
 * of the members that have stopped since its start. */
static size_t count_unasked_members(const cake__health_probe_t *probe, const cake_store_t *store)
{
    if (store == NULL)
        return probe->node->told_count - cake__count_live_members(probe->node);
    size_t count = 0;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        count += peer->is_replica && cake__health_probe_find(probe, peer->node_id) == NULL;
    }
    return count;
}

static bool has_outage_lasted(cake__expectations_t *expectations)
{
    if (expectations->outage_ns == 0)
        expectations->outage_ns = expectations->probe->started_ns;
    return expectations->probe->started_ns >= expectations->outage_ns + OUTAGE_MS * CAKE_NS_PER_MS;
}

/* Returns whether a probe has shown that no group waits for this node. */
static bool ask_members(cake__assessment_t *assessment, cake__expectations_t *expectations)
{
    if (expectations->probe == NULL)
        expectations->probe = cake__health_probe_start(assessment->node, CAKE__PROBE_EXPECTATIONS, NULL);
    const cake__health_probe_t *probe = expectations->probe;
    if (probe == NULL)
        return false;
    const cake__node_set_t silent = find_silent_hosts(probe);
    const bool may_hide_group = silent.count + count_unasked_members(probe, assessment->parts.store) >= OTHER_VOTERS;
    const bool lacks_replies = may_hide_group && silent.count > 0;
    const bool may_progress = probe->expecting_group[0] != 0 || lacks_replies;
    const bool has_outage = probe->stuck_group[0] != 0 || may_hide_group;
    if (!may_progress && (!has_outage || has_outage_lasted(expectations)) &&
        is_conclusive(probe, assessment->parts.groups)) {
        if (has_outage)
            cake__log(assessment->node->log, CAKE_LOG_INFO,
                      "readiness no longer waits for groups without a majority, because their outage has lasted %u s",
                      OUTAGE_MS / 1000);
        return true;
    }
    if (cake__health_probe_is_spent(probe)) {
        snprintf(expectations->group, sizeof expectations->group, "%s",
                 probe->expecting_group[0] != 0 ? probe->expecting_group : probe->stuck_group);
        expectations->silent = lacks_replies ? silent : (cake__node_set_t){0};
        expectations->outage_ns = may_progress ? 0 : expectations->outage_ns;
        expectations->probe = cake__health_probe_start(assessment->node, CAKE__PROBE_EXPECTATIONS, expectations->probe);
    }
    return false;
}

void cake__expectations_reset(cake__expectations_t *expectations)
{
    cake__health_probe_release(expectations->probe);
    *expectations = (cake__expectations_t){0};
}

void cake__health_report_expectation(cake__assessment_t *assessment, const char *group)
{
    cake__assessment_report(assessment, cake__catching_up(group),
                            "Group %s is waiting for a replica on node %u.\n" CAKE__WAIT_REMEDY, group,
                            assessment->node->id);
}

bool cake__health_check_expectations(cake__assessment_t *assessment)
{
    cake__expectations_t *expectations = &assessment->health->expectations;
    if (ask_members(assessment, expectations))
        return true;
    if (expectations->group[0] != 0)
        cake__health_report_expectation(assessment, expectations->group);
    else if (expectations->silent.count > 0 && cake__has_had_first_contact(assessment))
        cake__assessment_report(
            assessment, cake__catching_up(NULL),
            "Node %u has no list of the groups on %s, one of which may wait for its replica.\n"
            "Wait until those nodes have started. If they are ready, check the connections to them.",
            assessment->node->id, cake__phrase_nodes(&expectations->silent).text);
    else
        cake__assessment_deny(assessment, CAKE__UNREADY, CAKE_ENOTJOINED, CAKE__CONTACTING);
    return false;
}
