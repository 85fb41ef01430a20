/* outage.c combines the nodes that are down, hung or full or have a wrong clock, and the findings that follow from that
 * cause, into one outage. */
#include "diagnosis/checks.h"

static bool has_check(const json_t *finding, const char *const *checks)
{
    while (*checks != NULL && strcmp(*checks, text_of(finding, "check")) != 0)
        checks++;
    return *checks != NULL;
}

static bool names_any(const json_t *finding, const json_t *ids)
{
    const json_t *nodes = json_object_get(finding, "nodes");
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        for (size_t k = 0; k < json_array_size(ids); k++) {
            if (json_equal(json_array_get(nodes, i), json_array_get(ids, k)))
                return true;
        }
    }
    return false;
}

static bool advises_recovery(const json_t *finding)
{
    return strstr(text_of(finding, "action"), "datacake recover") != NULL;
}

/* The first checks name the missing nodes. The other checks advise a recovery only if a majority is missing. A finding
 * whose remedy concerns a data center stays separate, because no other remedy replaces that advice. */
static bool is_consequence(const json_t *finding, const json_t *down)
{
    static const char *const naming[] = {
        "no_quorum",         "registers_unavailable",  "registers_redundancy", "group_redundancy",
        "shard_unavailable", "shard_under_replicated", "keyspace_reserved",    NULL};
    static const char *const stopped[] = {"group_no_leader", "shard_moves_stopped", "keyspace_closed", NULL};
    if (strstr(text_of(finding, "action"), "data center") != NULL)
        return false;
    return has_check(finding, naming) ? names_any(finding, down)
                                      : has_check(finding, stopped) && advises_recovery(finding);
}

/* The removal of a node needs a majority, so the advice to recover replaces the advice to remove. */
static const char *choose_action(const json_t *findings, size_t down_count)
{
    const json_t *finding, *worst = NULL;
    size_t i;
    json_array_foreach(findings, i, finding)
    {
        if (is_so(finding, "is_of_outage") && advises_recovery(finding))
            return text_of(finding, "action");
        if (is_so(finding, "is_of_outage") && worst == NULL)
            worst = finding;
    }
    if (down_count == 1 || strcmp(text_of(worst, "check"), "node_down") != 0)
        return text_of(worst, "action");
    return "Start the nodes, or repair their network. For each node that is permanently lost, run: datacake forget ID";
}

static bool is_check(const json_t *finding, const char *check)
{
    return strcmp(text_of(finding, "check"), check) == 0;
}

static bool has_lost_majority(const json_t *findings, const json_t *nodes)
{
    for (size_t i = 0; i < json_array_size(findings); i++) {
        if (is_consequence(json_array_get(findings, i), nodes) && advises_recovery(json_array_get(findings, i)))
            return true;
    }
    return false;
}

/* A node can still expect an election while other nodes have noticed that a majority is down. */
static bool follows_from(const json_t *cause, const json_t *finding, const json_t *nodes, bool lacks_majority)
{
    static const char *const of_disk[] = {"log_unwritable", "disk_space", "shard_node_full", "group_replica_error",
                                          NULL};
    static const char *const of_clock[] = {"clock_skew", "node_not_ready", NULL};
    if (is_check(cause, "clock_wrong"))
        return has_check(finding, of_clock) && names_any(finding, nodes) &&
               strstr(text_of(finding, "message"), "clock") != NULL;
    if (is_consequence(finding, nodes))
        return true;
    if (is_check(cause, "disk_full"))
        return has_check(finding, of_disk) && names_any(finding, nodes);
    return lacks_majority && is_check(finding, "group_no_leader") &&
           strstr(text_of(finding, "action"), "An election") != NULL;
}

/* Returns the first finding with the gravest kind of cause, or NULL. */
static json_t *find_cause(const json_t *findings)
{
    static const char *const causes[] = {"node_down", "node_unresponsive", "disk_full", "clock_wrong"};
    for (size_t kind = 0; kind < sizeof causes / sizeof *causes; kind++) {
        for (size_t i = 0; i < json_array_size(findings); i++) {
            if (is_check(json_array_get(findings, i), causes[kind]))
                return json_array_get(findings, i);
        }
    }
    return NULL;
}

bool add_outage(json_t *diagnosis)
{
    json_t *findings = json_object_get(diagnosis, "findings"), *cause = find_cause(findings), *finding;
    if (cause == NULL)
        return true;
    json_t *nodes = json_array();
    const char *check = text_of(cause, "check"), *severity = NULL;
    bool is_complete = nodes != NULL;
    size_t i;
    json_array_foreach(findings, i, finding)
    {
        if (is_check(finding, check))
            is_complete &= json_array_extend(nodes, json_object_get(finding, "nodes")) == 0;
    }
    const bool lacks_majority = has_lost_majority(findings, nodes);
    json_array_foreach(findings, i, finding)
    {
        if (!is_check(finding, check) && !follows_from(cause, finding, nodes, lacks_majority))
            continue;
        is_complete &= json_object_set_new(finding, "is_of_outage", json_true()) == 0;
        severity = severity != NULL ? severity : text_of(finding, "severity");
    }
    /* choose_action advises to start or remove nodes, which is wrong for a node that is running. */
    const char *action = !is_complete                   ? NULL
                         : is_check(cause, "node_down") ? choose_action(findings, json_array_size(nodes))
                                                        : text_of(cause, "action");
    return json_object_set_new(diagnosis, "outage",
                               json_pack("{s:s,s:s,s:o,s:s}", "check", check, "severity", severity, "nodes", nodes,
                                         "action", action)) == 0;
}
