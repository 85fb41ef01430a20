/* settings_request.c implements settings_request.h, and sends the request of a program. */
#include "cluster/settings_request.h"

#include "cluster/cluster.h"
#include "store/frontend.h"

#include <stdio.h>

typedef struct {
    cake_store_t *store;
    uint16_t server_id;
    cake_slice_t body;
    cake_gate_t gate;
    cake_reply_t *reply;
} request_t;

void cake__settings_put_request(cake__buf_t *out, const char *author, cake_slice_t name, const cake_slice_t *value)
{
    cake__put_bytes(out, author, strlen(author) + 1);
    cake__put_bytes(out, name.data, name.len);
    if (value == NULL)
        return;
    cake__put_u8(out, 0);
    cake__put_bytes(out, value->data, value->len);
}

int cake__settings_read_reply(cake_slice_t reply, char why[CAKE__SETTINGS_REASON_TEXT])
{
    const char *bytes = reply.data;
    if (reply.len == 0) {
        (void)snprintf(why, CAKE__SETTINGS_REASON_TEXT,
                       "the server has not replied, so the change may or may not take effect; repeat it");
        return CAKE_EUNCERTAIN;
    }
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
    return cake__store_call_path(request->store, request->server_id, CAKE__SETTINGS_REQUEST_PATH, &request->body, 1,
                                 CAKE__SETTINGS_REQUEST_MS, on_reply, request, NULL);
}

/* Sets *is_final unless another server may succeed. A change can be repeated, even if it has already taken effect. */
static int ask_server(request_t request, bool *is_final, char why[CAKE__SETTINGS_REASON_TEXT])
{
    int err = cake__run_and_wait(request.store->env, send_request, &request, &request.gate);
    const int call_err = err != 0 ? err : cake_reply_err(request.reply);
    if (err == 0)
        err = cake__settings_read_reply(call_err == 0 ? cake_reply_body(request.reply) : cake__slice("", 0), why);
    *is_final = call_err != CAKE_ECONNECTION && call_err != CAKE_EUNAVAILABLE && err != CAKE_EUNAVAILABLE;
    cake_reply_free(request.reply);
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
    bool is_final = err != 0;
    *has_server = false;
    for (size_t i = 0; !is_final && i < 2 * count; i++) {
        const cake_member_t *member = &members[i < count ? i : i - count];
        if (!is_server(store->node, member, i < count))
            continue;
        *has_server = true;
        err = ask_server((request_t){store, member->node_id, cake__buf_slice(&body)}, &is_final, why);
    }
    cake_members_free(members);
    cake__buf_free(&body);
    return err;
}
