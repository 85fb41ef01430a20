/* node.c checks the node itself and its Redis port. */
#include "cluster/health/health.h"
#include "group/placement/fitness.h"
#include "group/inventory/inventory.h"
#include "group/replica.h"
#include "node/bootstrap.h"
#include "node/identity.h"
#include "register/controller.h"
#include "register/voters.h"

#include <stdio.h>
#include <stdlib.h>

#define STARTING_NS       (5000 * CAKE_NS_PER_MS)  /* Missing notifications are normal for this long after a start. */
#define MEETING_NS        (2000 * CAKE_NS_PER_MS)  /* A reachable seed accepts or refuses a node within this time. */
#define STRANGERS_NS      (15000 * CAKE_NS_PER_MS) /* A node notes foreign gossip only every 10 seconds. */
#define EXPLANATION_BYTES (CAKE__BOOTSTRAP_TEXT_MAX + 64u)

/* A node whose seed has refused it is not part of the cluster that it is meant to join. The members of that cluster
 * reach each other through their own seeds, so they stay ready. */
static void check_identity(cake__assessment_t *assessment)
{
    cake__conflict_t conflict;
    if (!cake__identity_conflict(assessment->node, &conflict))
        return;
    if (conflict.remedy[0] >= 'a' && conflict.remedy[0] <= 'z')
        conflict.remedy[0] = (char)(conflict.remedy[0] - 'a' + 'A');
    const bool is_refused =
        conflict.verdict == CAKE__MEET_SEPARATE && cake__node_depends_on_seed(assessment->node, &conflict.rival.addr);
    const unsigned denied = conflict.is_stopped ? CAKE__NOT_SERVING : is_refused ? CAKE__UNREADY : 0;
    cake__assessment_report(assessment,
                            (cake__problem_t){"cluster_conflict", CAKE_SEVERITY_CRITICAL, denied, CAKE_EUNAVAILABLE},
                            "Node %u reports that %s.\n%s.", assessment->node->id, conflict.cause, conflict.remedy);
}

/* The other nodes keep contacting a missing member, which hears them even if it cannot read their gossip. */
static void check_strangers(cake__assessment_t *assessment)
{
    const cake_node_t *node = assessment->node;
    assessment->hears_strangers = node->refusal.stranger_ns != 0 &&
                                  cake__now_ns(node->env) - node->refusal.stranger_ns < STRANGERS_NS &&
                                  cake__is_any_node_missing(assessment);
    if (assessment->hears_strangers)
        cake__assessment_report(
            assessment, (cake__problem_t){"gossip_refused", CAKE_SEVERITY_WARNING},
            "Node %u misses some members, and ignores the gossip of a node that has another cluster "
            "key or cluster ID.\n"
            "Give all nodes the same cluster key and --cluster-id. The log of node %u names the other "
            "node in the line \"ignoring gossip from\".",
            node->id, node->id);
}

/* Returns the latest failure to contact a seed, as "ADDRESS: REASON". Returns NULL if the node has joined. */
static const char *find_seed_failure(const cake_node_t *node)
{
    const bool is_outside = cake__identity(node) == NULL && cake__count_live_members(node) == 1;
    return is_outside && node->refusal.said[0] != 0 ? node->refusal.said : NULL;
}

/* A seed that refuses the node is running, so the advice to start a node would mislead on its own. */
static void report_seed_failure(cake__assessment_t *assessment)
{
    const char *failure = find_seed_failure(assessment->node);
    if (failure != NULL)
        cake__assessment_report(assessment, (cake__problem_t){"seed_failed", CAKE_SEVERITY_CRITICAL},
                                "Node %u has not joined a cluster, and cannot use the seed %s.\n"
                                "Start the seed, and give both nodes the same cluster ID, the same password or cluster "
                                "key, and the same TLS settings.",
                                assessment->node->id, failure);
}

/* A node that is the only voter of its own cluster would otherwise be ready before a seed has refused it. */
void cake__health_check_seeds(cake__assessment_t *assessment)
{
    const cake_node_t *node = assessment->node;
    const char *failure = find_seed_failure(node);
    char *why = assessment->result->signals[CAKE_SIGNAL_READY].why;
    const size_t len = strlen(why);
    if (failure != NULL && len > 0)
        (void)snprintf(why + len, sizeof assessment->result->signals->why - len, "%s This node cannot use the seed %s",
                       why[len - 1] == '.' ? "" : ".", failure);
    if (cake__identity(node) != NULL && cake__count_live_members(node) == 1 && cake__node_has_other_seeds(node) &&
        cake__now_ns(node->env) - assessment->health->started_ns < MEETING_NS)
        cake__assessment_deny(assessment, CAKE__UNREADY, CAKE_ENOTJOINED, CAKE__CONTACTING);
}

void cake__health_check_node(cake__assessment_t *assessment)
{
    const unsigned id = assessment->node->id;
    check_identity(assessment);
    check_strangers(assessment);
    report_seed_failure(assessment);
    if (cake_node_is_duplicate(assessment->node))
        cake__assessment_deny(assessment, CAKE__NOT_SERVING, CAKE_EDUPLICATE,
                              "another process has this node's id: stop one of the two processes");
    cake_registers_t *registers = assessment->parts.registers;
    if (registers == NULL)
        return;
    if (registers->controller->leaving.has_left)
        cake__assessment_report(
            assessment, (cake__problem_t){"node_removed", CAKE_SEVERITY_CRITICAL, CAKE__NOT_SERVING, CAKE_ECLOSED},
            "Node %u has been removed from the cluster.\nStop the node, and delete its data.", id);
    else if (cake__decommission_of(registers, assessment->node->id) != NULL)
        cake__assessment_report(assessment,
                                (cake__problem_t){"node_draining", CAKE_SEVERITY_WARNING, CAKE__UNREADY, CAKE_ECLOSED},
                                "Node %u is being removed from the cluster.\n"
                                "To follow the progress, run: datacake forget %u --drain",
                                id, id);
}

/* The node still reads and deletes, or forwards commands to a leader, so it is serving. */
void cake__health_check_fitness(cake__assessment_t *assessment)
{
    if (assessment->parts.groups == NULL)
        return;
    const cake__fitness_t fitness = cake__groups_fitness(assessment->parts.groups);
    const unsigned id = assessment->node->id;
    if (fitness.clock_offset_ms != 0)
        cake__assessment_report(assessment,
                                (cake__problem_t){"clock_wrong", CAKE_SEVERITY_CRITICAL, CAKE__UNREADY, CAKE_EDRIFT},
                                "No majority confirms the clock of node %u. The clock is %lld s %s the clock of node "
                                "%u.\n"
                                "Synchronize the clocks with NTP.",
                                id, llabs(fitness.clock_offset_ms / 1000),
                                fitness.clock_offset_ms > 0 ? "ahead of" : "behind", fitness.clock_witness);
    if (fitness.full_disk != NULL)
        cake__assessment_report(
            assessment, (cake__problem_t){"disk_full", CAKE_SEVERITY_CRITICAL, CAKE__UNREADY, CAKE_ENOSPC},
            "The disk of node %u is full (%.300s). %s", id, fitness.full_disk,
            fitness.wal_err == CAKE_ENOSPC
                ? "The reserve is used up too, so the node cannot store deletes.\n"
                  "Remove other files from the disk. Otherwise enlarge the disk, or replace the node."
                : "Reads and deletes still work.\nDelete keys, or enlarge the disk.");
}

/* A node without seeds needs seeds first, which the server's diagnosis advises. */
void cake__health_check_bootstrap_risk(cake__assessment_t *assessment)
{
    const unsigned members = cake__count_live_members(assessment->node);
    if (cake__node_has_other_seeds(assessment->node) && cake__bootstrap_min_founders(assessment->node) <= members / 2)
        cake__assessment_report(assessment, (cake__problem_t){"minority_bootstrap", CAKE_SEVERITY_ADVICE},
                                "A minority of the nodes would create a second cluster if it lost its disks while the "
                                "other nodes were unreachable.\n"
                                "Now that the cluster exists, set --bootstrap-expect 0 on all nodes.");
}

/* ---- The Redis port ---------------------------------------------------------------------------------------------- */

static void explain_missing_leader(const cake__assessment_t *assessment, const cake_group_t *group,
                                   char remedy[EXPLANATION_BYTES])
{
    cake_registers_t *registers = assessment->parts.registers;
    char obstacle[CAKE__BOOTSTRAP_TEXT_MAX] = "";
    _Static_assert(CAKE__GROUP_OBSTACLE_BYTES <= sizeof obstacle, "both explanations must fit");
    if (cake__configuration(registers)->set == 0 && !registers->options.is_manual) {
        const cake__bootstrap_status_t status = cake__forming_status(registers);
        if (status.cause != CAKE__BOOTSTRAP_PERMITTED)
            cake__bootstrap_explain(&status, obstacle);
        if (obstacle[0] != 0) {
            snprintf(remedy, EXPLANATION_BYTES, "The node is waiting for %s.", obstacle);
            return;
        }
    }
    if (cake__group_obstacle(group, obstacle))
        snprintf(remedy, EXPLANATION_BYTES, "The node reports: %s", obstacle);
    else
        snprintf(remedy, EXPLANATION_BYTES, "%s", cake__advise_on_majority(assessment));
}

/* A replica and a lost group have more specific findings. */
static void report_missing_leader(cake__assessment_t *assessment)
{
    static const char cause[] = "The consistent Redis databases have no leader that the node can reach.";
    static const char home_cause[] = "The home group has no leader that the node can reach, so the unsharded "
                                     "consistent databases and PUBLISH are unavailable, and no bucket can move.";
    const cake_groups_t *groups = assessment->parts.groups;
    const cake_group_t *group = cake__groups_database(groups);
    char remedy[EXPLANATION_BYTES] = "";
    if (group != NULL && assessment->parts.registers != NULL)
        explain_missing_leader(assessment, group, remedy);
    if (assessment->port.is_leaderless)
        cake__assessment_deny(assessment, CAKE__NOT_SERVING, CAKE_ENOTENOUGHNODES, "%s %s", cause, remedy);
    if (assessment->port.lacks_home && group != NULL && group->replica == NULL && !cake__group_is_lost(group))
        cake__assessment_report(assessment,
                                (cake__problem_t){"group_no_leader", CAKE_SEVERITY_CRITICAL, .group = group->name},
                                "%s\n%s", assessment->port.is_leaderless ? cause : home_cause, remedy);
}

/* A Raft group rejects commands while no majority of its voters agrees on the time. If that happens to the home group,
 * which holds the unsharded databases, the node still counts as serving while any shard can run commands. */
static void check_port_clock(cake__assessment_t *assessment)
{
    const cake_groups_t *groups = assessment->parts.groups;
    const cake__group_replica_t *replica = cake__group_active(cake__groups_database(groups));
    if (replica != NULL && cake__replica_lacks_clock_majority(replica) && !assessment->port.has_working_shard)
        cake__assessment_deny(assessment, CAKE__NOT_SERVING, CAKE_EDRIFT,
                              "The replicas of the consistent Redis databases disagree on the time. Synchronize the "
                              "clocks with NTP.");
    const uint64_t lag_ms = groups == NULL ? 0 : cake__cluster_time_lag_ms(groups);
    if (lag_ms > 0)
        cake__assessment_report(
            assessment, (cake__problem_t){"cluster_time_lags", CAKE_SEVERITY_ADVICE},
            "The cluster time is up to %u s behind the clocks, so absolute expiry times come late.\n"
            "Synchronize the clocks with NTP. The time catches up automatically.",
            (unsigned)((lag_ms + 999) / 1000));
}

/* A conversion denies no signal. All nodes would become unready together, which would stop the other databases, the
 * request that finishes the conversion, and the rolling restart that follows it. */
static void check_conversions(cake__assessment_t *assessment)
{
    for (unsigned db = 0; (assessment->port.converting_dbs | assessment->port.exported_dbs) >> db != 0; db++) {
        if ((assessment->port.converting_dbs >> db & 1) != 0)
            cake__assessment_report(assessment, (cake__problem_t){"conversion_unfinished", CAKE_SEVERITY_CRITICAL},
                                    "Redis database %u rejects commands, because its change of mode has not finished.\n"
                                    "If datacake config or convert is no longer running, run the same command again.",
                                    db);
        if ((assessment->port.exported_dbs >> db & 1) != 0)
            cake__assessment_report(
                assessment, (cake__problem_t){"conversion_awaits_restart", CAKE_SEVERITY_CRITICAL},
                "Redis database %u rejects commands, because its keys have moved to another mode.\n"
                "Restart each node in that mode, or run datacake config set db.%u MODE. To make the database "
                "consistent again instead, run: datacake convert %u --from MODE",
                db, db, db);
    }
}

static void check_loads(cake__assessment_t *assessment)
{
    for (unsigned db = 0; assessment->port.loading_dbs >> db != 0; db++) {
        if ((assessment->port.loading_dbs >> db & 1) != 0)
            cake__assessment_report(assessment, (cake__problem_t){"database_loading", CAKE_SEVERITY_CRITICAL},
                                    "Redis database %u rejects commands, because its restore has not finished.\n"
                                    "Start all nodes, and run datacake restore --shards, unless it is running.",
                                    db);
    }
}

void cake__health_check_port(cake__assessment_t *assessment)
{
    const cake__health_t *health = assessment->health;
    if (health->port_facts == NULL)
        return;
    const cake__port_facts_t facts = assessment->port = health->port_facts(health->port);
    CAKE_ASSERT(!facts.is_leaderless || !facts.misses_notifications);
    if (facts.misconfigured_dbs != 0)
        cake__assessment_deny(assessment, CAKE__NOT_SERVING, CAKE_ECONFLICT,
                              "Redis database %d has another mode on other nodes; start all nodes with the same "
                              "--redis-db and --redis-strong flags",
                              __builtin_ctzll(facts.misconfigured_dbs));
    check_port_clock(assessment);
    check_conversions(assessment);
    check_loads(assessment);
    if (facts.is_leaderless || (facts.lacks_home && facts.has_shards))
        report_missing_leader(assessment);
    if (facts.misses_notifications && cake__now_ns(assessment->node->env) - health->started_ns < STARTING_NS)
        cake__assessment_deny(assessment, CAKE__NOT_SERVING, CAKE_ENOTJOINED, CAKE__CONTACTING);
    else if (facts.misses_notifications)
        cake__assessment_report(
            assessment,
            (cake__problem_t){"notifications_missing", CAKE_SEVERITY_WARNING, CAKE__NOT_SERVING, CAKE_ENOTENOUGHNODES},
            "Node %u does not receive the notifications of the consistent Redis databases, so its blocked, subscribed "
            "and caching clients miss changes.\n"
            "Check the network between node %u and the voters.",
            assessment->node->id, assessment->node->id);
}
