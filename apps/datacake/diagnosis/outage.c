/* outage.c combines the nodes that are down, and the findings that follow from their absence, into one outage. */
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

static bool is_node_down(const json_t *finding)
{
    return strcmp(text_of(finding, "check"), "node_down") == 0;
}

bool add_outage(json_t *diagnosis)
{
    json_t *findings = json_object_get(diagnosis, "findings"), *down = json_array(), *finding;
    const char *severity = NULL;
    bool is_complete = down != NULL;
    size_t i;
    json_array_foreach(findings, i, finding)
    {
        if (is_node_down(finding))
            is_complete &= json_array_extend(down, json_object_get(finding, "nodes")) == 0;
    }
    if (!is_complete || json_array_size(down) == 0) {
        json_decref(down);
        return is_complete;
    }
    json_array_foreach(findings, i, finding)
    {
        if (!is_node_down(finding) && !is_consequence(finding, down))
            continue;
        is_complete &= json_object_set_new(finding, "is_of_outage", json_true()) == 0;
        severity = severity != NULL ? severity : text_of(finding, "severity");
    }
    const char *action = is_complete ? choose_action(findings, json_array_size(down)) : NULL;
    return json_object_set_new(diagnosis, "outage",
                               json_pack("{s:s,s:o,s:s}", "severity", severity, "nodes", down, "action", action)) == 0;
}
