/* survey.h: a survey has the reports of all nodes. The checks need no other input, so tests can feed them any
 * cluster. */
#ifndef DATACAKE_APP_SURVEY_H
#define DATACAKE_APP_SURVEY_H

#include <jansson.h>

#include <datacake/node.h>

/* A node that has not sent its report within this time counts as unresponsive. */
#define SURVEY_TIMEOUT_MS 1000u

typedef enum survey_outcome {
    SURVEY_RECEIVED,
    /* The node is a replica that is dead, has left, or has not been seen since the local node started. */
    SURVEY_DOWN,
    /* The node is up but offers no reports, because it runs an older version or is a program without an endpoint. */
    SURVEY_UNSUPPORTED,
    /* Gossip considers the node to be up, but the call has failed. */
    SURVEY_FAILED
} survey_outcome_t;

typedef struct survey_node {
    /* If gossip does not know the node, only node_id is set. */
    cake_member_t member;
    survey_outcome_t outcome;
    /* This is the error of the call if the outcome is SURVEY_FAILED. */
    int err;
    /* This is the report (see report.h) if the outcome is SURVEY_RECEIVED, and otherwise NULL. */
    json_t *report;
    /* If has_clock is true, the node's clock is ahead of the local clock by clock_offset_ms ± clock_error_ms. */
    bool has_clock;
    int64_t clock_offset_ms;
    uint64_t clock_error_ms;
} survey_node_t;

typedef struct survey {
    /* The nodes are ordered by ID. A node that is down and is not a replica, such as a removed node, is omitted. */
    survey_node_t *nodes;
    size_t count;
    /* This is the entry of the node that took the survey. It always has a report, to which survey_take
     * (server/admin/collect.h) adds the member "shards" (server/admin/shards.h). */
    const survey_node_t *local;
} survey_t;

#define SURVEY_FOR_EACH(node, survey)                                                                                  \
    for (const survey_node_t *node = (survey)->nodes; (node) < (survey)->nodes + (survey)->count; (node)++)

void survey_free(survey_t *survey);

/* Returns a member of a node's report, or NULL if the member or the whole report is missing. */
static inline json_t *survey_section(const survey_node_t *node, const char *name)
{
    return json_object_get(node->report, name);
}

/* Returns a node's report of the keys that a database has in another mode, or NULL if there are no such keys. */
const json_t *survey_hidden_keys(const survey_node_t *node, unsigned db);

#endif
