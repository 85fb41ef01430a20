/* settings_change.h changes a stored setting of the cluster.
 *
 * A change edits the newest values, asks every live node whether it could honor the result, and only then writes the
 * result with a compare-and-set. If another setting has changed meanwhile, the change starts again. If the same setting
 * has changed, it fails. */
#ifndef DATACAKE_APP_SERVER_ADMIN_SETTINGS_CHANGE_H
#define DATACAKE_APP_SERVER_ADMIN_SETTINGS_CHANGE_H

#include "server/http/request.h"

/* Sets the setting, or unsets it if `value` is NULL, and waits until all live nodes have applied the change. The caller
 * must be inside http_enter. Returns 0, or an error whose reason is in `why` unless that text is empty. */
int settings_change(http_t *http, const cluster_setting_t *setting, const char *value, char why[ARGS_MESSAGE_MAX]);

/* This struct describes one write during a change of a mode or of the strong prefixes (mode_change.h). */
typedef struct mode_step {
    json_t *expected;     /* The write fails if the cluster has stored another value than this one. NULL means none. */
    const char *old_mode; /* Unless the pointer is NULL, the keys are still in this mode. */
    bool keeps_groups;    /* The write also stores KEEPS_GROUPS. */
    bool checks_prefixes; /* The write stores CHECKS_PREFIXES, which the other writes of redis-strong delete. */
    bool is_preview;      /* The nodes only check the value. */
} mode_step_t;

/* Works like settings_change. The step may be NULL. */
int settings_change_step(http_t *http, const cluster_setting_t *setting, const char *value, const mode_step_t *step,
                         char why[ARGS_MESSAGE_MAX]);

/* This report_fn (report.h) answers {"name": "...", "values": {...}, "is_preview": false} with
 * {"revision": N, "problem": "..."}. The revision is the one that the node has applied. */
json_t *settings_serve_check(http_t *http, const json_t *body);

#endif
