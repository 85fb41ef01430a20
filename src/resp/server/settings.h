/* settings.h: the table of the Redis settings, from which CONFIG and the reader of redis.conf are derived.
 *
 * A *shared* setting belongs to the consistent databases, which store its value for the whole cluster
 * (modes/consistent/formats/item.h). Any other change lasts until the node stops. */
#ifndef CAKE_RESP_SERVER_SETTINGS_H
#define CAKE_RESP_SERVER_SETTINGS_H

#include "resp/server/server.h"

#define CAKE__SETTING_TEXT (CAKE_ADDR_TEXT_MAX * (CAKE__REDIS_MORE_ADDRS_MAX + 1)) /* `bind` has the longest value. */

/* A row has exactly one of the members `constant`, `offset`, `number`, `format` and `format_shared`, which
 * provides the value. */
typedef struct cake__port_setting {
    cake__redis_setting_t about;
    const char *constant;
    size_t offset; /* The value is the int64_t at this offset in the server, and CONFIG SET can change it. */
    uint64_t (*number)(const cake__session_t *session);
    void (*format)(const cake__session_t *session, char *out);
    /* Optional. Changes the value on this node, unless `server` is NULL. Returns why the text is invalid, or NULL. */
    const char *(*change)(cake__resp_server_t *server, cake_slice_t text);
    /* Only a shared setting has the remaining members. parse_shared returns why the text is invalid, or NULL. */
    void (*format_shared)(cake__db_settings_t settings, char *out);
    const char *(*parse_shared)(cake_slice_t text, uint64_t *value);
    cake__shared_setting_t shared;
} cake__port_setting_t;

/* The last row has no name. */
extern const cake__port_setting_t cake__settings[];

/* Accepts the name in any case, and returns NULL if it is unknown. */
const cake__port_setting_t *cake__setting_find(cake_slice_t name);
/* Writes the value that applies to the selected database of the session. */
void cake__setting_format(const cake__port_setting_t *setting, const cake__session_t *session,
                          char out[CAKE__SETTING_TEXT]);

/* Returns whether a node has a value of its own that CONFIG SET can change. */
static inline bool cake__setting_is_local(const cake__port_setting_t *setting)
{
    return setting->offset != 0 || setting->change != NULL;
}

/* Changes such a value, or only checks the text if `server` is NULL. Returns why the text is invalid, or NULL. */
const char *cake__setting_change(const cake__port_setting_t *setting, cake__resp_server_t *server, cake_slice_t text);

/* Applies extras->values, which come from redis.conf. The databases of the server must be initialized, and the server
 * must not have started. Returns 0 or CAKE_EINVAL. */
int cake__settings_init(cake__resp_server_t *server, const cake__redis_extras_t *extras);

#endif
