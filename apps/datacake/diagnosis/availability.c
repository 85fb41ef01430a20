/* availability.c combines the findings that the nodes have computed with cake_cluster_health, and adds the checks that
 * need the whole survey. A cause comes before its consequences, because the first finding of the highest severity
 * becomes the summary. */
#include "diagnosis/checks.h"

#include <stdio.h>

#include <datacake/redis.h>

#define MAX_LAG_MS     15000
#define BACKUP_GRACE_S 1800 /* A backup may be overdue for this long. */

/* ---- The findings of the nodes ----------------------------------------------------------------------------------- */

/* The replica with the highest term has the latest view. Within a term, the leader knows most, and a follower that has
 * heard from the leader knows more than a replica that has not. */
static long long rank_replica(const survey_node_t *node, const char *group)
{
    const json_t *replica = json_object_get(survey_section(node, "groups"), group);
    const long long leader = number_of(replica, "leader");
    if (replica == NULL || survey_section(node, "findings") == NULL)
        return -1;
    return 4 * (number_of(replica, "term") & (INT64_MAX >> 2)) + (leader != 0) + (leader == node->member.node_id);
}

/* Returns NULL if no node has reported a replica. */
static const survey_node_t *find_best_informed(const survey_t *survey, const char *group)
{
    const survey_node_t *best = NULL;
    SURVEY_FOR_EACH(node, survey)
    {
        if (rank_replica(node, group) > (best == NULL ? -1 : rank_replica(best, group)))
            best = node;
    }
    return best;
}

/* A node without a replica of a shard only notices the missing leader, whereas a replica also reports the cause. */
static bool is_explained_by_replica(const survey_t *survey, const json_t *finding, const char *group)
{
    if (group == NULL || strncmp(group, CAKE_REDIS_SHARD_KIND ".", strlen(CAKE_REDIS_SHARD_KIND ".")) != 0 ||
        strcmp(text_of(finding, "check"), "group_no_leader") != 0)
        return false;
    const survey_node_t *best = find_best_informed(survey, group);
    const json_t *reported = best == NULL ? NULL : survey_section(best, "findings");
    for (size_t i = 0; i < json_array_size(reported); i++) {
        const json_t *other = json_array_get(reported, i);
        if (!is_so(other, "is_local") && strcmp(text_of(other, "check"), "group_no_leader") == 0 &&
            strcmp(text_of(other, "group"), group) == 0)
            return true;
    }
    return false;
}

/* Every node has a view of a shared problem, and the diagnosis shows only one of these views. */
static bool is_shown(const survey_t *survey, const survey_node_t *node, const json_t *finding)
{
    const char *group = json_string_value(json_object_get(finding, "group"));
    if (is_so(finding, "is_local"))
        return !is_explained_by_replica(survey, finding, group);
    if (group == NULL)
        return node == survey->local;
    const survey_node_t *best = find_best_informed(survey, group);
    return best == NULL || best == node;
}

/* A later version may have further severities. */
static severity_t read_severity(const json_t *finding)
{
    const char *name = text_of(finding, "severity");
    if (strcmp(name, severity_name(CAKE_SEVERITY_CRITICAL)) == 0)
        return SEVERITY_CRITICAL;
    return strcmp(name, severity_name(CAKE_SEVERITY_ADVICE)) == 0 ? SEVERITY_ADVICE : SEVERITY_WARNING;
}

/* Findings with the same message become one finding. The result maps each message to an array of its findings. */
static json_t *group_by_message(const survey_t *survey, bool is_local, findings_t *findings)
{
    json_t *by_message = json_object();
    SURVEY_FOR_EACH(node, survey)
    {
        const json_t *reported = survey_section(node, "findings");
        for (size_t i = 0; i < json_array_size(reported); i++) {
            json_t *finding = json_array_get(reported, i);
            const char *message = text_of(finding, "message");
            if (is_so(finding, "is_local") != is_local || !is_shown(survey, node, finding))
                continue;
            if (json_object_get(by_message, message) == NULL)
                json_object_set_new(by_message, message, json_array());
            findings->has_failed |= json_array_append(json_object_get(by_message, message), finding) != 0;
        }
    }
    return by_message;
}

static void add_reported(const survey_t *survey, bool is_local, findings_t *findings)
{
    json_t *by_message = group_by_message(survey, is_local, findings);
    const char *message;
    const json_t *same;
    json_object_foreach(by_message, message, same)
    {
        const json_t *first = json_array_get(same, 0);
        node_set_t nodes = {0};
        for (size_t i = 0; i < (is_local ? json_array_size(same) : 1); i++) {
            const json_t *ids = json_object_get(json_array_get(same, i), "nodes");
            for (size_t k = 0; k < json_array_size(ids); k++)
                node_set_add(&nodes, (uint16_t)json_integer_value(json_array_get(ids, k)));
        }
        findings_add(findings, text_of(first, "check"), read_severity(first), nodes, "%s\n%s", message,
                     text_of(first, "action"));
    }
    json_decref(by_message);
}

/* Version 0.3.0 reports no findings, but the errors of its store and its replicas. */
static void check_older_node(const survey_node_t *node, findings_t *findings)
{
    const uint16_t id = node->member.node_id;
    const json_t *store = survey_section(node, "store"), *replica;
    const char *group;
    if (number_of(store, "error") != 0)
        findings_add(findings, "node_not_ready", SEVERITY_WARNING, node_set_of(id),
                     "Node %u rejects quorum writes. It reports: %s.\nRun datacake doctor on node %u.", id,
                     text_of(store, "why"), id);
    json_object_foreach(survey_section(node, "groups"), group, replica)
    {
        if (number_of(replica, "error") != 0)
            findings_add(findings, "group_replica_error", SEVERITY_WARNING, node_set_of(id),
                         "The replica of group %s on node %u has an error. %s\nRun datacake doctor on node %u.", group,
                         id, text_of(replica, "why"), id);
    }
}

/* ---- Checks of the survey ---------------------------------------------------------------------------------------- */

/* A node that is silent, or is replacing a lost disk, has a finding that names the actual cause of its lag. */
static bool is_lag_explained(const survey_node_t *node)
{
    const json_t *reported = survey_section(node, "findings");
    bool is_explained = node->outcome == SURVEY_DOWN || node->outcome == SURVEY_FAILED;
    for (size_t i = 0; i < json_array_size(reported); i++)
        is_explained |= strcmp(text_of(json_array_get(reported, i), "check"), "node_catching_up") == 0;
    return is_explained;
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
    if (worst_ms > MAX_LAG_MS && !is_lag_explained(node))
        findings_add(findings, "replica_lag", SEVERITY_WARNING, node_set_of(node->member.node_id),
                     "Node %s lags %lld s behind the writes of node %u, so its local reads are stale.\n"
                     "Check the disk and the CPU load of node %s, and the network between the two nodes.",
                     id, worst_ms / 1000, sender_id, id);
}

static void check_server(const survey_node_t *node, const survey_t *survey, findings_t *findings)
{
    const uint16_t id = node->member.node_id;
    if (node->outcome == SURVEY_FAILED)
        findings_add(findings, "node_unresponsive", SEVERITY_WARNING, node_set_of(id),
                     "Node %u at %s does not respond to node %u (%s).\n"
                     "Check that the node is running and not overloaded, and that the firewall allows TCP to that "
                     "address.",
                     id, node->member.address, survey->local->member.node_id, cake_strerror(node->err));
    if (is_so(survey_section(node, "registers"), "is_disabled"))
        findings_add(findings, "registers_disabled", SEVERITY_WARNING, node_set_of(id),
                     "Registers and locks are disabled on node %u, because the disk was nearly full at startup.\n"
                     "Free some disk space, and restart the node.",
                     id);
    if (is_so(survey_section(node, "group_host"), "has_diverged"))
        findings_add(findings, "replica_diverged", SEVERITY_WARNING, node_set_of(id),
                     "The replica of the consistent databases on node %u has differed from the other replicas or "
                     "from its log.\n"
                     "Read the log of node %u. If its data directory contains the directory diverged, that "
                     "directory holds the previous data; delete it when you no longer need it.",
                     id, id);
}

/* A location that hangs and a partial backup cause no failure, so the age counts too. */
static void check_backups(const survey_t *survey, findings_t *findings)
{
    node_set_t failing = {0}, overdue = {0};
    SURVEY_FOR_EACH(node, survey)
    {
        const json_t *backups = survey_section(node, "backups");
        if (is_so(backups, "has_failed"))
            node_set_add(&failing, node->member.node_id);
        else if (number_of(backups, "age_s") / 2 - BACKUP_GRACE_S / 2 > number_of(backups, "interval_s"))
            node_set_add(&overdue, node->member.node_id);
    }
    if (failing.count > 0)
        findings_add(findings, "backup_failed", SEVERITY_WARNING, failing,
                     "A scheduled backup has failed on %s, and no complete backup has followed.\n"
                     "Look for \"a scheduled backup failed\" in the log, and check the location of --backup-to.",
                     phrase_nodes(&failing).text);
    else if (overdue.count > 0)
        findings_add(findings, "backup_overdue", SEVERITY_WARNING, overdue,
                     "The backup location of %s has no complete backup from the last two intervals.\n"
                     "Look for partial backups in the log, and check that the location of --backup-to responds.",
                     phrase_nodes(&overdue).text);
}

void check_availability(const survey_t *survey, findings_t *findings)
{
    add_reported(survey, false, findings);
    add_reported(survey, true, findings);
    SURVEY_FOR_EACH(node, survey)
    {
        check_server(node, survey, findings);
        if (survey_section(node, "findings") == NULL)
            check_older_node(node, findings);
        check_lag(node, survey, findings);
    }
    check_backups(survey, findings);
}
