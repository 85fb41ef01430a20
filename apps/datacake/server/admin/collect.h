/* collect.h asks all nodes of the cluster for their reports. */
#ifndef DATACAKE_APP_SERVER_ADMIN_COLLECT_H
#define DATACAKE_APP_SERVER_ADMIN_COLLECT_H

#include "diagnosis/survey.h"
#include "server/admin/report.h"

/* Asks all nodes concurrently, and blocks for at most SURVEY_TIMEOUT_MS. The caller must be inside http_enter. Returns
 * 0, CAKE_ENOMEM or CAKE_ECLOSED. Call survey_free in any case. */
int survey_take(http_t *http, survey_t *survey);
/* Works like survey_take for another method. `serve` is the local node's implementation, and `body` may be NULL. */
int survey_ask(http_t *http, const char *path, const json_t *body, report_fn serve, survey_t *survey);

#endif
