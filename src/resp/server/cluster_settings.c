/* cluster_settings.c implements cluster_settings.h. */
#include "resp/server/cluster_settings.h"

#include "base/number.h"
#include "cluster/settings_request.h"
#include "resp/session/commands.h"
#include "resp/session/rights.h"
#include "store/frontend.h"

#include <stdio.h>

#define MIB (UINT64_C(1) << 20)

typedef struct {
    cake__resp_server_t *server;
    cake_slice_t pairs;
} update_t;

static int replace_settings(void *arg)
{
    const update_t *update = arg;
    cake__buf_t next = {.alloc = update->server->alloc};
    cake__put_bytes(&next, update->pairs.data, update->pairs.len);
    if (next.err != 0)
        return next.err;
    cake__buf_free(&update->server->cluster_settings);
    update->server->cluster_settings = next;
    return 0;
}

int cake__redis_set_cluster_settings(cake_redis_t *redis, cake_slice_t pairs)
{
    update_t update = {(cake__resp_server_t *)redis, pairs};
    CAKE_ASSERT(pairs.len == 0 || ((const char *)pairs.data)[pairs.len - 1] == '\0');
    return cake__store_run(update.server->store, replace_settings, &update);
}

bool cake__cluster_setting_next(const cake__resp_server_t *server, cake__cluster_setting_t *setting)
{
    const char *first = (const char *)server->cluster_settings.data;
    const size_t at = setting->name == NULL ? 0 : (size_t)(setting->value - first) + strlen(setting->value) + 1;
    if (at >= server->cluster_settings.len)
        return false;
    *setting = (cake__cluster_setting_t){first + at, first + at + strlen(first + at) + 1};
    return true;
}

/* Redis has its own name for max-value-mib, and counts bytes. */
static bool is_value_limit(cake_slice_t name)
{
    return cake__arg_is(name, "proto-max-bulk-len");
}

/* Returns the name under which the cluster stores the setting, or NULL. */
static const char *find_name(const cake__resp_server_t *server, cake_slice_t name)
{
    const cake_slice_t wanted = is_value_limit(name) ? cake__slice_str("max-value-mib") : name;
    for (cake__cluster_setting_t setting = {0}; cake__cluster_setting_next(server, &setting);) {
        if (cake__arg_is(wanted, setting.name))
            return setting.name;
    }
    return NULL;
}

bool cake__is_cluster_setting(const cake__resp_server_t *server, cake_slice_t name)
{
    return find_name(server, name) != NULL;
}

void cake__config_refuse(cake__resp_call_t *call, cake_slice_t name, const char *reason)
{
    cake__reply_error(&call->reply, "ERR CONFIG SET failed (possibly related to argument '%.*s') - %s",
                      CAKE__QUOTED(name), reason);
}

/* As in a redis.conf, a size is rounded up to whole MiB. */
static void start_change(cake__resp_call_t *call)
{
    const cake__resp_server_t *server = cake__client_of(call)->server;
    cake__buf_t body = {.alloc = server->alloc};
    cake_slice_t value = call->argv[3];
    char mib[CAKE__INTEGER_TEXT], author[80];
    uint64_t bytes = 0;
    if (is_value_limit(call->argv[2]) && !cake__parse_size(value, &bytes)) {
        cake__config_refuse(call, call->argv[2], "argument must be a memory value");
        return;
    }
    if (is_value_limit(call->argv[2]))
        value = cake__slice(mib, cake__number_text((int64_t)(bytes / MIB + (bytes % MIB != 0)), mib));
    (void)snprintf(author, sizeof author, "the Redis user %s", cake__user_name(cake__session_of(call)));
    cake__settings_put_request(&body, author, cake__slice_str(find_name(server, call->argv[2])), &value);
    (void)cake__query_start_locally(call, CAKE__SETTINGS_REQUEST_PATH, &body, CAKE__SETTINGS_REQUEST_MS);
    cake__buf_free(&body);
}

void cake__cluster_setting_change(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    char why[CAKE__SETTINGS_REASON_TEXT];
    if (client->query == NULL)
        start_change(call);
    if (client->query == NULL || client->session.awaits_nodes)
        return;
    const int err = cake__settings_read_reply(cake__buf_slice(&client->query->responses), why);
    if (err == 0)
        cake__reply_ok(&call->reply);
    else if (err == CAKE_EUNCERTAIN)
        cake__reply_error(&call->reply, "UNCERTAIN %s", why);
    else
        cake__config_refuse(call, call->argv[2], why);
    cake__query_end(client);
}
