/* findings.h collects the findings of the checks, and formats the node IDs and the sizes in their messages. */
#ifndef DATACAKE_APP_FINDINGS_H
#define DATACAKE_APP_FINDINGS_H

#include "common/phrase.h"
#include "common/text.h"

#include <datacake/health.h>

/* Advice does not affect the status of the cluster. */
typedef enum severity {
    SEVERITY_CRITICAL = CAKE_SEVERITY_CRITICAL,
    SEVERITY_WARNING = CAKE_SEVERITY_WARNING,
    SEVERITY_ADVICE = CAKE_SEVERITY_ADVICE,
    SEVERITY_COUNT
} severity_t;

/* A finding lists at most this many nodes, but its message counts all of them. */
#define NODE_SET_MAX 64u

/* An empty set is all zeros. */
typedef struct node_set {
    uint16_t ids[NODE_SET_MAX];
    size_t count;
} node_set_t;

void node_set_add(node_set_t *set, uint16_t id);
node_set_t node_set_of(uint16_t id);

/* Returns "node 3", "nodes 1, 2 and 3", or "nodes 1, 2, 3, 4, 5, 6, 7, 8 and 4 more". */
phrase_t phrase_nodes(const node_set_t *set);
/* Returns a size such as "1.5 GiB". */
phrase_t phrase_bytes(int64_t bytes);

const char *severity_name(cake_severity_t severity);

/* An empty collection is all zeros. */
typedef struct findings {
    /* Each array holds the JSON objects of one severity, in the order in which they were added. */
    json_t *by_severity[SEVERITY_COUNT];
    /* This member is true if a finding was lost for lack of memory. */
    bool has_failed;
} findings_t;

/* Adds a finding. The formatted text has two lines: the cause, and then what the operator should do. */
void findings_add(findings_t *findings, const char *check, severity_t severity, node_set_t nodes, const char *format,
                  ...) __attribute__((format(printf, 5, 6)));

/* Frees the collection, and returns its findings with the most severe first. Returns NULL if any finding was lost. */
json_t *findings_finish(findings_t *findings);

#endif
