/* settings_request.h encodes the call with which a program or a Redis client lets a server change a setting.
 *
 *      request     author | 0 | name                  unsets the setting
 *                  author | 0 | name | 0 | value      sets the setting
 *      reply       the negated error u8 | the reason, as text
 *
 * The author describes the caller for the server's log. An error is part of a successful reply, so that a failed call
 * always means that the outcome is unknown. */
#ifndef CAKE_CLUSTER_SETTINGS_REQUEST_H
#define CAKE_CLUSTER_SETTINGS_REQUEST_H

#include "base/bytes.h"
#include "cluster/for_server.h"

#define CAKE__SETTINGS_REQUEST_PATH "/" CAKE__SETTINGS_SERVER "/change"
#define CAKE__SETTINGS_REQUEST_MS                                                                                      \
    60000u /* This time covers the check of a backup location, of the nodes, and the write. */

/* The pointer `value` is NULL for a request that unsets the setting. */
void cake__settings_put_request(cake__buf_t *out, const char *author, cake_slice_t name, const cake_slice_t *value);
/* Returns the result of the change, and sets `why` after an error. An empty reply stands for a failed call. */
int cake__settings_read_reply(cake_slice_t reply, char why[CAKE__SETTINGS_REASON_TEXT]);

#endif
