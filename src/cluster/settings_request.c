/* settings_request.c encodes and decodes the call of settings_request.h, and sends the request of a program. */
#include "cluster/settings_request.h"

#include "cluster/cluster.h"
#include "rpc/rpc.h"
#include "store/frontend.h"

#include <stdio.h>

/* One request goes to one server after another. */
typedef struct {
    cake_store_t *store;
    cake_slice_t body;
    uint64_t deadline_ns; /* The first call sets the time at which the last call must end. */
    bool is_uncertain;    /* A server may have received the request, and has not replied. */
    /* The remaining members belong to the current call. */
    uint16_t server_id;
    cake_gate_t gate;
    cake_reply_t *reply;
} request_t;

static int report_no_reply(char why[CAKE__SETTINGS_REASON_TEXT])
{
    (void)snprintf(why, CAKE__SETTINGS_REASON_TEXT,
                   "the server has not replied, so the change may or may not take effect; repeat it");
    return CAKE_EUNCERTAIN;
}

void cake__settings_put_request(cake__buf_t *out, const char *author, cake_slice_t name, const cake_slice_t *value)
{
    cake__put_bytes(out, author, strlen(author) + 1);
    cake__put_bytes(out, name.data, name.len);
    if (value == NULL)
        return;
    cake__put_u8(out, 0);
    cake__put_bytes(out, value->data, value->len);
}

int cake__settings_read_request(cake_slice_t body, char *text, size_t size, cake__settings_request_t *out)
{
    if (body.len >= size)
        return CAKE_ETOOBIG;
    if (body.len == 0 || memchr(body.data, '\0', body.len) == NULL)
        return CAKE_EPARSE;
    memcpy(text, body.data, body.len);
    text[body.len] = '\0';
    const char *name = text + strlen(text) + 1, *separator = name + strlen(name), *end = text + body.len;
    *out = (cake__settings_request_t){text, name, separator < end ? separator + 1 : NULL,
                                      separator < end ? (size_t)(end - separator - 1) : 0};
    return 0;
}

int cake__settings_read_reply(cake_slice_t reply, char why[CAKE__SETTINGS_REASON_TEXT])
{
    const char *bytes = reply.data;
    if (reply.len == 0)
        return report_no_reply(why);
    (void)snprintf(why, CAKE__SETTINGS_REASON_TEXT, "%.*s", (int)reply.len - 1, bytes + 1);
    return -(int)(uint8_t)bytes[0];
}

static void on_reply(cake_reply_t *reply, void *arg)
{
    request_t *request = arg;
    request->reply = reply;
    request->store->env->ops->gate_open(request->store->env, &request->gate);
}

static int send_request(void *arg)
{
    request_t *request = arg;
    cake_env_t *env = request->store->env;
    if (request->deadline_ns == 0)
        request->deadline_ns = cake__deadline_ns(env, CAKE__SETTINGS_REQUEST_MS);
    const uint64_t now_ns = cake__now_ns(env);
    if (now_ns + CAKE_NS_PER_MS > request->deadline_ns)
        return CAKE_ETIMEDOUT;
    return cake__store_call_path(request->store, request->server_id, CAKE__SETTINGS_REQUEST_PATH, &request->body, 1,
                                 (request->deadline_ns - now_ns) / CAKE_NS_PER_MS, on_reply, request, NULL);
}

/* A call fails with CAKE_EUNAVAILABLE if the server does not run the service, because it is starting or stopping. */
static int read_failure(request_t *request, char why[CAKE__SETTINGS_REASON_TEXT])
{
    const int err = cake_reply_err(request->reply);
    request->is_uncertain |= err != CAKE_EUNAVAILABLE && cake__reply_was_sent(request->reply);
    if (err != CAKE_EUNAVAILABLE && err != CAKE_ECONNECTION)
        return err == CAKE_ECANCELED ? CAKE_ECLOSED : err;
    (void)snprintf(why, CAKE__SETTINGS_REASON_TEXT, "no server accepts changes at the moment; repeat the change");
    return CAKE_EUNAVAILABLE;
}

/* Returns CAKE_EUNAVAILABLE if another server may succeed. A change can be repeated, even if it has taken effect. */
static int ask_server(request_t *request, uint16_t server_id, char why[CAKE__SETTINGS_REASON_TEXT])
{
    request->server_id = server_id;
    why[0] = '\0';
    int err = cake__run_and_wait(request->store->env, send_request, request, &request->gate);
    if (err != 0)
        return err;
    err = cake_reply_err(request->reply) == 0 ? cake__settings_read_reply(cake_reply_body(request->reply), why)
                                              : read_failure(request, why);
    cake_reply_free(request->reply);
    return err;
}

static bool is_server(cake_node_t *node, const cake_member_t *member, bool has_redis_port)
{
    uint8_t value = 0;
    size_t len = sizeof value;
    return cake__member_is_live(member) &&
           cake_node_published(node, member->node_id, CAKE__SETTINGS_SERVER, &value, &len) == 0 &&
           value == has_redis_port;
}

/* The servers with a Redis port come first, because the others lack some settings. */
int cake__cluster_settings_ask_servers(cake_store_t *store, const char *name, const char *value, bool *has_server,
                                       char why[CAKE__SETTINGS_REASON_TEXT])
{
    char author[32];
    cake_member_t *members = NULL;
    size_t count = 0;
    cake__buf_t body = {.alloc = cake__alloc_or_default(NULL)};
    const cake_slice_t text = cake__slice_str(value != NULL ? value : "");
    (void)snprintf(author, sizeof author, "the program on node %u", cake_node_id(store->node));
    cake__settings_put_request(&body, author, cake__slice_str(name), value != NULL ? &text : NULL);
    int err = body.err != 0 ? body.err : cake_node_members(store->node, &members, &count);
    request_t request = {store, cake__buf_slice(&body)};
    *has_server = false;
    for (size_t i = 0; (!*has_server || err == CAKE_EUNAVAILABLE) && i < 2 * count; i++) {
        const cake_member_t *member = &members[i < count ? i : i - count];
        if (!is_server(store->node, member, i < count))
            continue;
        *has_server = true;
        err = ask_server(&request, member->node_id, why);
    }
    cake_members_free(members);
    cake__buf_free(&body);
    /* A refusal says nothing about the earlier server that has not replied. */
    return err != 0 && request.is_uncertain ? report_no_reply(why) : err;
}
