/* checks.h turns a survey into a diagnosis. The checks do no I/O. docs/operations/troubleshooting.md summarizes them,
 * and their thresholds match the alert rules in packaging/monitoring. */
#ifndef DATACAKE_APP_CHECKS_H
#define DATACAKE_APP_CHECKS_H

#include "common/json_fields.h"
#include "diagnosis/findings.h"
#include "diagnosis/survey.h"

/* Returns the body of GET /diagnosis, or NULL if the process is out of memory. */
json_t *checks_run(const survey_t *survey);

/* Checks that the nodes are up, and that the store, the registers and the groups are available and redundant. */
void check_availability(const survey_t *survey, findings_t *findings);

/* Checks the clock, the disk, the memory, the open files and the certificates of each node. */
void check_machines(const survey_t *survey, findings_t *findings);

/* Checks that the shards can move their buckets, hold no old locks, and have similar sizes. */
void check_shards(const survey_t *survey, findings_t *findings);

/* Checks the flags and the versions of the nodes. */
void check_deployment(const survey_t *survey, findings_t *findings);

/* If a node is down, hung or full or has a wrong clock, adds the member "outage" to the diagnosis, and marks the
 * findings of that outage. Returns false if the process is out of memory. */
bool add_outage(json_t *diagnosis);

#endif
