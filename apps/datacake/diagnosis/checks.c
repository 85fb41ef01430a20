/* checks.c runs all checks and assembles the diagnosis. */
#include "diagnosis/checks.h"

static json_t *describe_nodes(const survey_t *survey)
{
    static const char *const outcomes[] = {[SURVEY_RECEIVED] = "received",
                                           [SURVEY_DOWN] = "down",
                                           [SURVEY_UNSUPPORTED] = "unsupported",
                                           [SURVEY_FAILED] = "failed"};
    json_t *nodes = json_array();
    SURVEY_FOR_EACH(node, survey)
    {
        json_t *entry = json_pack("{s:i,s:s}", "id", node->member.node_id, "report", outcomes[node->outcome]);
        json_object_update_missing(entry, survey_section(node, "resources"));
        json_array_append_new(nodes, entry);
    }
    return nodes;
}

json_t *checks_run(const survey_t *survey)
{
    findings_t findings = {0};
    check_availability(survey, &findings);
    check_shards(survey, &findings);
    check_machines(survey, &findings);
    check_deployment(survey, &findings);
    const bool is_healthy =
        findings.by_severity[SEVERITY_CRITICAL] == NULL && findings.by_severity[SEVERITY_WARNING] == NULL;
    json_t *sorted = findings_finish(&findings), *summary;
    const json_t *worst = json_array_get(sorted, 0);
    if (!is_healthy)
        summary = json_string(text_of(worst, "message"));
    else if (survey->count == 1)
        summary = json_string("The only node is healthy.");
    else
        summary = json_sprintf("All %zu nodes are healthy.", survey->count);
    json_t *diagnosis =
        json_pack("{s:s,s:o,s:i,s:o,s:o}", "status", is_healthy ? "ok" : text_of(worst, "severity"), "summary", summary,
                  "node", survey->local->member.node_id, "findings", sorted, "nodes", describe_nodes(survey));
    if (diagnosis != NULL && add_outage(diagnosis))
        return diagnosis;
    json_decref(diagnosis);
    return NULL;
}
