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

int cake__cluster_settings_find_server(cake_node_t *node, uint16_t *server_id)
{
    cake_member_t *members;
    size_t count, at = 0;
    const int err = cake_node_members(node, &members, &count);
    if (err != 0)
        return err;
    while (at < count && (members[at].status != CAKE_ALIVE ||
                          !cake__node_publishes(node, members[at].node_id, CAKE__SETTINGS_SERVER)))
        at++;
    *server_id = at < count ? members[at].node_id : 0;
    cake_members_free(members);
    return at < count ? 0 : CAKE_ENOTFOUND;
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

int cake__cluster_settings_ask_server(cake_store_t *store, uint16_t server_id, const char *name, const char *value,
                                      char why[CAKE__SETTINGS_REASON_TEXT])
{
    char author[32];
    cake__buf_t body = {.alloc = cake__alloc_or_default(NULL)};
    const cake_slice_t text = cake__slice_str(value != NULL ? value : "");
    (void)snprintf(author, sizeof author, "the program on node %u", cake_node_id(store->node));
    cake__settings_put_request(&body, author, cake__slice_str(name), value != NULL ? &text : NULL);
    request_t request = {store, server_id, cake__buf_slice(&body)};
    int err = body.err != 0 ? body.err : cake__run_and_wait(store->env, send_request, &request, &request.gate);
    if (err == 0)
        err = cake__settings_read_reply(
            cake_reply_err(request.reply) == 0 ? cake_reply_body(request.reply) : cake__slice("", 0), why);
    cake_reply_free(request.reply);
    if (body.len > 0) /* The value may be a password. */
        explicit_bzero(body.data, body.len);
    cake__buf_free(&body);
    return err;
}
