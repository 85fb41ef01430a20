/* settings.h: the table of the Redis settings, from which CONFIG and the reader of redis.conf are derived.
 *
 * A *shared* setting belongs to the consistent databases, which store its value for the whole cluster
 * (modes/consistent/formats/item.h). Any other change lasts until the node stops. */
#ifndef CAKE_RESP_SERVER_SETTINGS_H
#define CAKE_RESP_SERVER_SETTINGS_H

#include "resp/server/server.h"

#define CAKE__SETTING_TEXT (CAKE_ADDR_TEXT_MAX * (CAKE__REDIS_MORE_ADDRS_MAX + 1)) /* `bind` has the longest value. */

/* A row has at most one of the members `constant`, `number`, `format` and `format_shared`, which provides the value.
 * Otherwise, the value is the int64_t at `offset`. */
typedef struct cake__port_setting {
    cake__redis_setting_t about;
    const char *constant;
    size_t offset, size; /* Unless the size is 0, CONFIG SET changes this member of the server, which has no padding. */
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
    return setting->size != 0;
}

/* Changes such a value, or only checks the text if `server` is NULL. Returns why the text is invalid, or NULL. */
const char *cake__setting_change(const cake__port_setting_t *setting, cake__resp_server_t *server, cake_slice_t text);

/* Returns the name of a setting whose current value a restart would lose, or NULL. */
const char *cake__settings_find_local_change(const cake__resp_server_t *server);

/* Applies extras->values, which come from redis.conf. The databases of the server must be initialized, and the server
 * must not have started. Returns 0, CAKE_EINVAL or CAKE_ENOMEM. */
int cake__settings_init(cake__resp_server_t *server, const cake__redis_extras_t *extras);

#endif
