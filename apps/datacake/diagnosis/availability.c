/* availability.c checks the nodes, the store, the registers and the groups. A cause is checked before its consequences,
 * because the first finding of the highest severity becomes the summary. */
#include "diagnosis/checks.h"

#include <stdio.h>

#define MAX_LAG_MS      15000
#define MAX_LAG_ENTRIES 10000

/* A majority of this many members survives the failure of one member. */
#define REDUNDANT_MEMBERS 3

static phrase_t phrase_tolerance(long long failures)
{
    phrase_t phrase = {"cannot survive another failure"};
    if (failures > 0)
        snprintf(phrase.text, sizeof phrase.text, "can survive %lld more failure%s", failures,
                 failures == 1 ? "" : "s");
    return phrase;
}

static bool is_up(const survey_node_t *node)
{
    return node != NULL && (node->outcome == SURVEY_RECEIVED || node->outcome == SURVEY_UNSUPPORTED);
}

static long long count_up(const survey_t *survey)
{
    long long count = 0;
    SURVEY_FOR_EACH(node, survey)
    {
        count += is_up(node);
    }
    return count;
}

static const survey_node_t *find_node(const survey_t *survey, uint16_t id)
{
    SURVEY_FOR_EACH(node, survey)
    {
        if (node->member.node_id == id)
            return node;
    }
    return NULL;
}

/* Says how to get missing acceptors or voters back. Their nodes may be running, for example on a new disk. */
static phrase_t phrase_remedy(const node_set_t *missing, const survey_t *survey)
{
    node_set_t stopped = {0};
    for (size_t i = 0; i < missing->count && i < NODE_SET_MAX; i++) {
        if (!is_up(find_node(survey, missing->ids[i])))
            node_set_add(&stopped, missing->ids[i]);
    }
    phrase_t phrase;
    snprintf(phrase.text, sizeof phrase.text, "%s %.80s", stopped.count > 0 ? "Start" : "Read the log of",
             phrase_nodes(stopped.count > 0 ? &stopped : missing).text);
    return phrase;
}

/* ---- Nodes and the store ----------------------------------------------------------------------------------------- */

static void check_node_status(const survey_node_t *node, const survey_t *survey, findings_t *findings)
{
    const uint16_t id = node->member.node_id;
    const char *address = node->member.address;
    if (node->outcome == SURVEY_DOWN)
        findings_add(findings, "node_down", SEVERITY_WARNING, node_set_of(id),
                     "Node %u%s%s %s.\n"
                     "Start the node, or repair its network. If the node is permanently lost, run: datacake forget %u",
                     id, address[0] == 0 ? "" : " at ", address,
                     node->member.status == CAKE_LEFT ? "is down because it was stopped" : "is down or unreachable",
                     id);
    else if (node->outcome == SURVEY_FAILED)
        findings_add(findings, "node_unresponsive", SEVERITY_WARNING, node_set_of(id),
                     "Node %u at %s does not respond to node %u (%s).\n"
                     "Check that the node is running and not overloaded, and that the firewall allows TCP to that "
                     "address.",
                     id, address, survey->local->member.node_id, cake_strerror(node->err));
}

static bool lacks_quorum(const survey_node_t *node)
{
    const json_t *store = survey_section(node, "store");
    return number_of(store, "replicas_down") > 0 &&
           2 * number_of(store, "replicas_down") >= number_of(store, "replicas");
}

static void check_quorum(const survey_t *survey, findings_t *findings)
{
    if (!lacks_quorum(survey->local))
        return;
    const json_t *store = survey_section(survey->local, "store");
    const long long replicas = number_of(store, "replicas");
    node_set_t down = {0};
    SURVEY_FOR_EACH(node, survey)
    {
        if (node->outcome == SURVEY_DOWN || node->outcome == SURVEY_FAILED)
            node_set_add(&down, node->member.node_id);
    }
    const phrase_t missing = down.count == 0 ? (phrase_t){"the missing nodes"} : phrase_nodes(&down);
    findings_add(findings, "no_quorum", SEVERITY_CRITICAL, down,
                 "There is no majority: node %u reaches only %lld of %lld replicas, so quorum reads and writes fail.\n"
                 "Start %s, or repair the network. If a node is permanently lost, run: datacake forget ID",
                 survey->local->member.node_id, replicas - number_of(store, "replicas_down"), replicas, missing.text);
}

static void check_readiness(const survey_node_t *node, const survey_t *survey, findings_t *findings)
{
    const json_t *store = survey_section(node, "store");
    const long long err = number_of(store, "error");
    const bool is_waiting = err == CAKE_ENOTJOINED || err == CAKE_ENOTENOUGHNODES || err == CAKE_ECLOSED;
    const uint16_t id = node->member.node_id;
    if (err == 0 || (is_waiting && lacks_quorum(survey->local)))
        return;
    findings_add(findings, "node_not_ready", is_waiting ? SEVERITY_WARNING : SEVERITY_CRITICAL, node_set_of(id),
                 "Node %u rejects quorum writes. It reports: %s.\n%s the log of node %u.", id, text_of(store, "why"),
                 is_waiting ? "If the state persists, read" : "Fix the reported cause. For details, read", id);
}

static void check_lag(const survey_node_t *node, const survey_t *survey, findings_t *findings)
{
    char id[8];
    snprintf(id, sizeof id, "%u", node->member.node_id);
    long long worst_ms = 0;
    uint16_t sender_id = 0;
    SURVEY_FOR_EACH(sender, survey)
    {
        const long long lag_ms = number_of(survey_section(sender, "lag_ms"), id);
        if (lag_ms > worst_ms) {
            worst_ms = lag_ms;
            sender_id = sender->member.node_id;
        }
    }
    if (worst_ms > MAX_LAG_MS && node->outcome != SURVEY_DOWN)
        findings_add(findings, "replica_lag", SEVERITY_WARNING, node_set_of(node->member.node_id),
                     "Node %s lags %lld s behind the writes of node %u, so its local reads are stale.\n"
                     "Check the disk and the CPU load of node %s, and the network between the two nodes.",
                     id, worst_ms / 1000, sender_id, id);
}

/* ---- Registers --------------------------------------------------------------------------------------------------- */

static void check_acceptors(const json_t *registers, const survey_t *survey, findings_t *findings)
{
    const long long acceptors = number_of(registers, "acceptors");
    const json_t *ids = json_object_get(registers, "down");
    node_set_t down = {0};
    for (size_t i = 0; i < json_array_size(ids); i++)
        node_set_add(&down, (uint16_t)json_integer_value(json_array_get(ids, i)));
    const long long up = acceptors - (long long)down.count;
    if (json_object_get(registers, "why") != NULL)
        findings_add(findings, "registers_unavailable", SEVERITY_CRITICAL, down,
                     "Registers and locks are unavailable, with %lld of %s up.\nThe node reports: %s", up,
                     phrase_count(acceptors, "acceptor").text, text_of(registers, "why"));
    else if (down.count > 0)
        findings_add(findings, "registers_redundancy", SEVERITY_WARNING, down,
                     "Only %lld of %lld acceptors are up, so registers and locks %s.\n"
                     "%s, or %s",
                     up, acceptors, phrase_tolerance(number_of(registers, "failure_tolerance")).text,
                     phrase_remedy(&down, survey).text,
                     count_up(survey) > up ? "choose other acceptors with: datacake acceptors --set auto"
                                           : "add a node that can become an acceptor.");
    else if (acceptors < REDUNDANT_MEMBERS && count_up(survey) >= REDUNDANT_MEMBERS)
        findings_add(findings, "registers_redundancy", SEVERITY_ADVICE, down,
                     "Registers and locks have only %s among %zu nodes, so one failure can make them unavailable.\n"
                     "Add acceptors with: datacake acceptors --set auto",
                     phrase_count(acceptors, "acceptor").text, survey->count);
}

/* A cluster that has never used registers has no acceptors, which is not a problem. */
static void check_registers(const survey_t *survey, findings_t *findings)
{
    const json_t *view = survey_section(survey->local, "registers");
    node_set_t disabled = {0};
    SURVEY_FOR_EACH(node, survey)
    {
        const json_t *registers = survey_section(node, "registers");
        if (is_so(registers, "is_disabled"))
            node_set_add(&disabled, node->member.node_id);
        if (number_of(view, "acceptors") == 0)
            view = registers;
    }
    if (number_of(view, "acceptors") > 0)
        check_acceptors(view, survey, findings);
    if (disabled.count > 0)
        findings_add(findings, "registers_disabled", SEVERITY_WARNING, disabled,
                     "Registers and locks are disabled on %s, because the disk was nearly full at startup.\n"
                     "Free some disk space, and restart the node.",
                     phrase_nodes(&disabled).text);
}

/* ---- Groups ------------------------------------------------------------------------------------------------------ */

/* The replica with the highest term has the latest view. Within a term, the leader knows most, and a follower that has
 * heard from the leader knows more than a replica that has not. */
static long long rank_replica(const json_t *replica, uint16_t node_id)
{
    const long long leader = number_of(replica, "leader");
    return replica == NULL ? -1
                           : 4 * (number_of(replica, "term") & (INT64_MAX >> 2)) + (leader != 0) + (leader == node_id);
}

static const survey_node_t *find_best_informed(const survey_t *survey, const char *group)
{
    const survey_node_t *best = NULL;
    long long best_rank = -1;
    SURVEY_FOR_EACH(node, survey)
    {
        const long long rank =
            rank_replica(json_object_get(survey_section(node, "groups"), group), node->member.node_id);
        if (rank > best_rank) {
            best = node;
            best_rank = rank;
        }
    }
    return best;
}

static void check_group_lag(const char *group, const json_t *member, findings_t *findings)
{
    const uint16_t id = (uint16_t)number_of(member, "id");
    if (is_so(member, "is_reachable") && number_of(member, "lag") > MAX_LAG_ENTRIES)
        findings_add(findings, "group_lag", SEVERITY_WARNING, node_set_of(id),
                     "Node %u lags %lld log entries behind the leader of group %s.\n"
                     "If the lag does not shrink, check the disk, the CPU load and the network of node %u.",
                     id, number_of(member, "lag"), group, id);
}

/* A voter has lost its replica if its node is up, but has no replica or only a restored or damaged one. */
static bool has_lost_replica(const survey_node_t *node, const char *group)
{
    if (node == NULL || node->outcome != SURVEY_RECEIVED)
        return false;
    const json_t *replica = json_object_get(survey_section(node, "groups"), group);
    return replica == NULL || number_of(replica, "error") == CAKE_ECORRUPT;
}

static void check_group(const char *group, const json_t *replica, const survey_t *survey, findings_t *findings)
{
    const json_t *members = json_object_get(replica, "members");
    node_set_t down = {0}, lost = {0};
    long long voters = 0;
    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *member = json_array_get(members, i);
        voters += is_so(member, "is_voter");
        if (is_so(member, "is_voter") && !is_so(member, "is_reachable")) {
            const uint16_t id = (uint16_t)number_of(member, "id");
            node_set_add(&down, id);
            if (has_lost_replica(find_node(survey, id), group))
                node_set_add(&lost, id);
        }
        check_group_lag(group, member, findings);
    }
    const long long up = voters - (long long)down.count, tolerance = up - (voters / 2 + 1);
    if (lost.count > 0 && 2 * (long long)lost.count >= voters)
        findings_add(findings, "group_no_leader", SEVERITY_CRITICAL, lost,
                     "Group %s has no leader and is unavailable, because its data on %s is lost, damaged or restored "
                     "from a backup.\n"
                     "A rescue loses the writes that all running replicas lack, so first start every node that has a "
                     "replica. A damaged log loses all writes after the damage, so a backup may be newer. To continue "
                     "with the running replicas, run: datacake groups %s --rescue --confirm",
                     group, phrase_nodes(&lost).text, group);
    else if (tolerance < 0 && down.count > 0)
        findings_add(findings, "group_no_leader", SEVERITY_CRITICAL, down,
                     "Group %s has no leader and is unavailable, because only %lld of %lld voters are up.\n"
                     "%s. If a majority is permanently lost, see: datacake help groups",
                     group, up, voters, phrase_remedy(&down, survey).text);
    else if (number_of(replica, "leader") == 0)
        findings_add(findings, "group_no_leader", SEVERITY_CRITICAL, down,
                     "Group %s has no leader and is unavailable, although %lld of %s are up.\n"
                     "An election takes a few seconds. If the state persists, run: datacake groups",
                     group, up, phrase_count(voters, "voter").text);
    else if (down.count > 0)
        findings_add(findings, "group_redundancy", SEVERITY_WARNING, down,
                     "Only %lld of %lld voters of group %s are up, so the group %s.\n"
                     "%s, or add a node that can take over the replica.",
                     up, voters, group, phrase_tolerance(tolerance).text, phrase_remedy(&down, survey).text);
    else if (voters < REDUNDANT_MEMBERS && survey->count >= REDUNDANT_MEMBERS)
        findings_add(findings, "group_redundancy", SEVERITY_ADVICE, down,
                     "Group %s has only %s among %zu nodes, so one failure can make it unavailable.\n"
                     "Give at least three nodes the same --redis-db flags. The value of --redis-replicas at the "
                     "group's creation limits its size.",
                     group, phrase_count(voters, "voter").text, survey->count);
}

/* Returns the nodes whose replica of the group is marked as split. */
static node_set_t find_split(const survey_t *survey, const char *group)
{
    node_set_t split = {0};
    SURVEY_FOR_EACH(node, survey)
    {
        if (is_so(json_object_get(survey_section(node, "groups"), group), "is_split"))
            node_set_add(&split, node->member.node_id);
    }
    return split;
}

/* The other checks would mix the replicas of both sides of a split, so they skip such a group. */
static void check_replica(const survey_node_t *node, const char *group, const json_t *replica, const survey_t *survey,
                          findings_t *findings)
{
    const uint16_t id = node->member.node_id;
    const node_set_t split = find_split(survey, group);
    if (split.count > 0 && split.ids[0] == id)
        findings_add(
            findings, "group_split", SEVERITY_CRITICAL, split,
            "Group %s is split: it was created twice, so its replicas on %s reject writes, and reads depend on "
            "the node.\n"
            "No data has been discarded. Upgrade all nodes, compare the sides with datacake groups, and back "
            "them up. Then run: datacake groups %s --keep ID --confirm",
            group, phrase_nodes(&split).text, group);
    if (split.count > 0)
        return;
    if (find_best_informed(survey, group) == node)
        check_group(group, replica, survey, findings);
    if (json_object_get(replica, "why") != NULL)
        findings_add(findings, "group_replica_error", SEVERITY_WARNING, node_set_of(id),
                     "The replica of group %s on node %u has an error. %s\n"
                     "Read the log of node %u, and run: datacake groups",
                     group, id, text_of(replica, "why"), id);
}

/* Explains why no node has a replica of the consistent databases. */
static void check_missing_databases(const survey_t *survey, findings_t *findings)
{
    node_set_t leaderless = {0}, lost = {0};
    const char *delay = NULL;
    SURVEY_FOR_EACH(node, survey)
    {
        const json_t *host = survey_section(node, "group_host");
        if (is_so(survey_section(node, "redis"), "is_leaderless"))
            node_set_add(&leaderless, node->member.node_id);
        if (is_so(host, "has_lost_group"))
            node_set_add(&lost, node->member.node_id);
        if (json_object_get(host, "inventory_delay") != NULL && (delay == NULL || node == survey->local))
            delay = text_of(host, "inventory_delay");
    }
    if (lost.count > 0)
        findings_add(findings, "group_lost", SEVERITY_CRITICAL, lost,
                     "The consistent Redis databases are lost, because no member has a replica of them.\n"
                     "Restore a backup. To start again with empty databases instead, run: datacake groups %s --delete "
                     "--confirm",
                     CAKE_REDIS_GROUP);
    else if (leaderless.count > 0)
        findings_add(findings, "group_no_leader", SEVERITY_CRITICAL, leaderless,
                     "The consistent Redis databases are unavailable on %s, because no replica of them is up.\n%s%s",
                     phrase_nodes(&leaderless).text,
                     delay != NULL ? "The nodes report: "
                                   : "A new cluster needs up to a minute to create the databases. Otherwise, start the "
                                     "nodes that store them.",
                     delay != NULL ? delay : "");
}

static void check_groups(const survey_t *survey, findings_t *findings)
{
    SURVEY_FOR_EACH(node, survey)
    {
        const uint16_t id = node->member.node_id;
        const char *group;
        const json_t *replica;
        json_object_foreach(survey_section(node, "groups"), group, replica)
        {
            check_replica(node, group, replica, survey, findings);
        }
        if (is_so(survey_section(node, "group_host"), "has_diverged"))
            findings_add(findings, "replica_diverged", SEVERITY_WARNING, node_set_of(id),
                         "The replica of the consistent databases on node %u has differed from the other replicas or "
                         "from its log.\n"
                         "Read the log of node %u. If its data directory contains the directory diverged, that "
                         "directory holds the previous data; delete it when you no longer need it.",
                         id, id);
    }
    if (find_best_informed(survey, CAKE_REDIS_GROUP) == NULL)
        check_missing_databases(survey, findings);
}

void check_availability(const survey_t *survey, findings_t *findings)
{
    check_quorum(survey, findings);
    SURVEY_FOR_EACH(node, survey)
    {
        check_node_status(node, survey, findings);
    }
    SURVEY_FOR_EACH(node, survey)
    {
        check_readiness(node, survey, findings);
        check_lag(node, survey, findings);
    }
    check_groups(survey, findings);
    check_registers(survey, findings);
}
