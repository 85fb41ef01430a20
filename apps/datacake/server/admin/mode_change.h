/* mode_change.h changes the mode of a Redis database in a running cluster, and keeps the keys.
 *
 * The modes data and cache keep their keys in the store, the mode strong in the registers, and the mode consistent in
 * its dataset. A conversion (conversion/conversion.h) moves keys only into and out of the dataset, so the longest
 * change has these steps:
 *
 *      store "consistent" ─▶ convert from the old mode ─▶ convert to the new mode ─▶ store the new mode
 *
 * A sharded database first returns to the home group (conversion/unsharding.h).
 *
 * The first step also stores the old mode (conversion/record.h), so that no node serves the database before its keys
 * have arrived. A repeated change finds its next step in that value and in the fence. A change to the old mode cancels
 * an unfinished change. After a failed conversion, the node attempts that cancellation itself. */
#ifndef DATACAKE_APP_SERVER_ADMIN_MODE_CHANGE_H
#define DATACAKE_APP_SERVER_ADMIN_MODE_CHANGE_H

#include "conversion/conversion.h"
#include "server/http/request.h"

/* The caller of these functions must be inside http_enter. */

/* Works like settings_change for the setting of a database, after the conversions of all nodes have ended. Sets
 * *moved_keys to -1 unless the change has run whole conversions. */
int mode_change_run(http_t *http, const cluster_setting_t *setting, const char *value, int64_t *moved_keys,
                    char why[ARGS_MESSAGE_MAX]);

/* Works like settings_change for redis-strong, but refuses a change that would hide keys. The keys are checked twice,
 * and the second check runs while the databases reject commands. */
int mode_change_set_prefixes(http_t *http, const cluster_setting_t *setting, const char *value,
                             char why[ARGS_MESSAGE_MAX]);

/* Runs and logs one conversion. The caller must have set is_converting. Returns false after a problem. */
bool mode_change_convert(http_t *http, const conversion_request_t *request, conversion_result_t *result);

#endif
