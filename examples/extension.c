/* A node extension that lets nodes discover each other's roles. Each node publishes its role as metadata, keeps a table
 * of the roles of all live members, and offers an RPC method that finds a node with a given role.
 * docs/library/extensions.md explains this program.
 *
 *     cc extension.c $(pkg-config --cflags --libs datacake) */
#include <datacake/datacake.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#define MAX_NODE_ID 15
#define ROLE_SIZE   32

/* Only the event loop thread uses this state while the extension runs, so the state needs no mutex. */
typedef struct roles {
    const char *own_role;
    char by_node[MAX_NODE_ID + 1][ROLE_SIZE];
    cake_node_t *node;
    cake_watch_t *watch;
    cake_tasks_t *tasks;
} roles_t;

/* Updates the table when a member joins, changes its metadata, or leaves. */
static void on_member(void *arg, cake_membership_kind_t kind, const cake_member_t *member)
{
    roles_t *roles = arg;
    if (member->node_id > MAX_NODE_ID)
        return;
    char *role = roles->by_node[member->node_id];
    size_t len = ROLE_SIZE - 1;
    if (kind == CAKE_MEMBER_LEFT || cake_node_published(roles->node, member->node_id, "role", role, &len) != 0)
        len = 0;
    role[len] = '\0';
}

/* Handles /roles/find. The request is a role, and the response is the ID of a node that has this role. */
static void handle_find(cake_rpc_call_t *call, void *arg)
{
    roles_t *roles = arg;
    cake_slice_t wanted = cake_rpc_body(call);
    for (int id = 1; id <= MAX_NODE_ID && wanted.len > 0; id++) {
        if (strlen(roles->by_node[id]) == wanted.len && memcmp(roles->by_node[id], wanted.data, wanted.len) == 0) {
            char text[8];
            cake_rpc_reply(call, text, (size_t)snprintf(text, sizeof text, "%d", id));
            return;
        }
    }
    cake_rpc_fail(call, CAKE_ENOTFOUND, "no live node has this role");
}

static int roles_init(cake_node_t *node, void *arg)
{
    static const cake_rpc_method_t find = {"find", handle_find, 0};
    roles_t *roles = arg;
    const cake_rpc_service_t service = {.name = "roles", .methods = &find, .count = 1, .arg = roles};
    roles->node = node;
    int err = cake_tasks_open(node, &roles->tasks);
    if (err == 0)
        err = cake_node_publish(node, "role", roles->own_role, strlen(roles->own_role));
    if (err == 0)
        err = cake_node_watch(node, on_member, roles, &roles->watch);
    if (err == 0)
        err = cake_tasks_add_service(roles->tasks, &service);
    if (err != 0) { /* The node does not call stop after a failed init. */
        cake_watch_stop(roles->watch);
        cake_node_publish(node, "role", NULL, 0);
        cake_tasks_close(roles->tasks, NULL, NULL, NULL, NULL);
    }
    return err;
}

static void roles_stop(cake_node_t *node, void *arg, cake_event_fn stopped, void *stopped_arg)
{
    roles_t *roles = arg;
    cake_watch_stop(roles->watch);
    cake_node_publish(node, "role", NULL, 0);
    cake_tasks_close(roles->tasks, NULL, NULL, stopped, stopped_arg);
}

static const cake_extension_t roles_extension = {"roles", roles_init, roles_stop};

/* Starts a node with the extension. seed is the address of a running node, or NULL for the first node. */
static int start(uint16_t id, const char *seed, roles_t *roles, cake_node_t **node)
{
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    config.node_id = id;
    config.listen_addr = "127.0.0.1:0";
    config.seeds = &seed;
    config.seed_count = seed != NULL ? 1 : 0;
    int err = cake_node_start(&config, node);
    return err != 0 ? err : cake_node_add_extension(*node, &roles_extension, roles);
}

/* Asks for an indexer until the result is the expected node ID or "none". Gossip needs a moment to spread a change. */
static int expect_indexer(cake_channel_t *channel, const char *expected)
{
    for (int attempt = 0; attempt < 6000; attempt++) {
        cake_reply_t *reply = NULL;
        int err = cake_channel_call(channel, "/roles/find", "indexer", 7, NULL, &reply);
        if (err != 0 && err != CAKE_ENOTFOUND)
            return err;
        cake_slice_t found = err == 0 ? cake_reply_body(reply) : cake_slice_str("none");
        bool matches = found.len == strlen(expected) && memcmp(found.data, expected, found.len) == 0;
        cake_reply_free(reply);
        if (matches) {
            printf("indexer: %s\n", expected);
            return 0;
        }
        nanosleep(&(struct timespec){.tv_nsec = 10000000}, NULL);
    }
    return CAKE_ETIMEDOUT;
}

int main(void)
{
    roles_t web = {.own_role = "web"}, indexer = {.own_role = "indexer"};
    cake_node_t *first = NULL, *second = NULL;
    cake_channel_t *channel = NULL;

    int err = start(1, NULL, &web, &first);
    if (err == 0)
        err = start(2, cake_node_address(first), &indexer, &second);
    if (err == 0)
        err = cake_channel_open(cake_node_address(first), NULL, &channel);
    if (err == 0)
        err = expect_indexer(channel, "2");
    if (err == 0)
        err = cake_node_remove_extension(second, "roles"); /* Node 2 keeps running, but withdraws its role. */
    if (err == 0)
        err = expect_indexer(channel, "none");
    if (err != 0)
        fprintf(stderr, "extension: %s\n", cake_strerror(err));

    cake_channel_close(channel);
    cake_node_stop(second);
    cake_node_stop(first); /* This stops the extension of node 1. */
    return err != 0;
}
