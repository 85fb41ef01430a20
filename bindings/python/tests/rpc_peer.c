/* Node 2 of rpc_process_test.py. It calls the Python service of the node at argv[1], prints the results, and then
 * serves /c/echo until its standard input ends. */
#include <datacake/node.h>
#include <stdio.h>

#define TIMEOUT_MS 60000

static void echo(cake_rpc_call_t *call, void *arg)
{
    const cake_slice_t body = cake_rpc_body(call);
    (void)arg;
    if (body.len == 0)
        cake_rpc_fail(call, CAKE_ECONFLICT, "the request is empty");
    else
        cake_rpc_reply(call, body.data, body.len);
}

static void call_python(cake_channel_t *channel, cake_slice_t request)
{
    char message[100] = "";
    cake_reply_t *reply = NULL;
    cake_call_options_t options = CAKE_CALL_OPTIONS_INIT;
    options.timeout_ms = TIMEOUT_MS;
    options.message = message;
    options.message_size = sizeof message;
    const int err = cake_channel_call(channel, "/python/upper", request.data, request.len, &options, &reply);
    if (err != 0)
        printf("%s: %s\n", cake_err_name(err), message);
    else
        printf("%.*s\n", (int)cake_reply_body(reply).len, (const char *)cake_reply_body(reply).data);
    cake_reply_free(reply);
}

int main(int argc, char **argv)
{
    static const cake_rpc_method_t method = {"echo", echo, 0};
    const cake_rpc_service_t service = {.name = "c", .methods = &method, .count = 1};
    const uint16_t python = 1;
    cake_node_t *node = NULL;
    cake_channel_t *channel = NULL;
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    config.node_id = 2;
    config.listen_addr = "127.0.0.1:0";
    config.seeds = (const char *const *)argv + 1;
    config.seed_count = (size_t)argc - 1;
    if (cake_node_start(&config, &node) != 0 || cake_node_add_service(node, &service) != 0 ||
        cake_node_wait_for(node, &python, 1, TIMEOUT_MS) != 0 || cake_node_channel(node, python, &channel) != 0)
        return 1;
    call_python(channel, cake_slice_str("hello"));
    call_python(channel, cake_slice_str(""));
    (void)fflush(stdout);
    (void)getchar();
    return cake_node_stop(node) != 0;
}
