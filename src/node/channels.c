/* channels.c: one channel per member, shared by the node, its extensions and the application. */
#include "node/identity_state.h"

/* The greatest stamp of a write, which is what must be carried on. The time of day is not: where that is wrong for a
 * moment, nodes that write nothing would spread it. */
static uint64_t stamp(void *arg)
{
    return cake_clock_last(cake_node_clock(arg));
}

/* A stamp that is too far ahead is ignored, and the call goes on: the store refuses the writes that it carries. */
static int observe(void *arg, uint64_t ts)
{
    (void)cake_node_observe(arg, ts);
    return 0;
}

cake_rpc_hooks_t cake__node_hooks(cake_node_t *node)
{
    return (cake_rpc_hooks_t){.stamp = stamp, .observe = observe, .arg = node};
}

cake_channel_t *cake__channel_make(cake_node_t *node, const cake_addr_t *addr, char text[CAKE_ADDR_TEXT_MAX])
{
    cake_channel_t *channel;
    cake_channel_config_t config = CAKE_CHANNEL_CONFIG_INIT;
    cake_addr_format(addr, text);
    config.env = node->env;
    config.cluster_id = node->cluster_id;
    config.limits = node->rpc_limits;
    config.connect_timeout_ms = node->connect_timeout_ms;
    config.hooks = cake__node_hooks(node);
    if (cake_channel_open(text, &config, &channel) != 0)
        return NULL;
    cake__channel_set_fence(channel, &node->identity->fence);
    if (node->tls != NULL)
        cake__channel_lend_tls(channel, node->tls);
    return channel;
}

void cake__channel_end(cake_node_t *node, cake_channel_t *channel)
{
    cake__node_closing(node);
    int err = cake__channel_close(channel, cake__node_closed, node);
    CAKE_ASSERT(err == 0);
}

static void close_channel(cake__node_channel_t *entry)
{
    cake__channel_end(entry->node, entry->channel);
    cake__free(entry->node->alloc, entry);
}

cake_channel_t *cake__channel_to(cake_node_t *node, uint16_t id, const cake_addr_t *addr)
{
    char text[CAKE_ADDR_TEXT_MAX];
    cake__node_channel_t *entry = cake__map_get_u64(&node->channels, id);
    if (entry != NULL && cake_addr_equal(&entry->addr, addr))
        return entry->channel;
    if (entry != NULL) {
        cake_addr_format(addr, text);
        if (cake__channel_move(entry->channel, text) != 0)
            return NULL;
        entry->addr = *addr;
        return entry->channel;
    }
    entry = cake__calloc(node->alloc, 1, sizeof *entry);
    if (entry == NULL)
        return NULL;
    *entry = (cake__node_channel_t){
        .node = node, .node_id = id, .addr = *addr, .channel = cake__channel_make(node, addr, text)};
    if (entry->channel != NULL && cake__map_put_u64(&node->channels, id, entry) == 0)
        return entry->channel;
    if (entry->channel != NULL)
        cake__channel_end(node, entry->channel);
    cake__free(node->alloc, entry);
    return NULL;
}

void cake__channel_drop(cake_node_t *node, uint16_t id)
{
    cake__node_channel_t *entry = cake__map_get_u64(&node->channels, id);
    if (entry == NULL)
        return;
    cake__channel_reset(entry->channel); /* first: a call that ends by closing would say that this node stops */
    if (entry->is_lent)
        return;
    cake__map_remove_u64(&node->channels, id);
    close_channel(entry);
}

void cake__channels_lend_tls(cake_node_t *node)
{
    cake__node_channel_t *entry;
    for (size_t cursor = 0; (entry = cake__map_next(&node->channels, &cursor)) != NULL;)
        cake__channel_lend_tls(entry->channel, node->tls);
    if (node->refusal.channel != NULL)
        cake__channel_lend_tls(node->refusal.channel, node->tls);
    cake__carrier_lend_tls(node);
}

void cake__channels_reset(cake_node_t *node)
{
    cake__node_channel_t *entry;
    for (size_t cursor = 0; (entry = cake__map_next(&node->channels, &cursor)) != NULL;)
        cake__channel_reset(entry->channel);
}

void cake__channels_close(cake_node_t *node)
{
    cake__node_channel_t *entry;
    for (size_t cursor = 0; (entry = cake__map_next(&node->channels, &cursor)) != NULL; cursor = 0) {
        cake__map_remove_u64(&node->channels, entry->node_id);
        close_channel(entry);
    }
}

typedef struct {
    cake_node_t *node;
    uint16_t id;
    bool is_lent;
    cake_channel_t *channel;
} channel_request_t;

/* A node behind a port mapping may be unable to reach its public address, so it calls itself where it listens. */
static cake_addr_t own_address(const cake_node_t *node)
{
    static const uint8_t any[16] = {0};
    const uint16_t port = node->listen_addr.port;
    if (memcmp(node->listen_addr.ip, any, sizeof any) != 0)
        return node->listen_addr;
    if (node->listen_addr.family == 6 && node->public_addr.family == 6)
        return (cake_addr_t){.family = 6, .port = port, .ip = {[15] = 1}};
    return (cake_addr_t){.family = 4, .port = port, .ip = {127, 0, 0, 1}};
}

static int find_channel(void *arg)
{
    channel_request_t *request = arg;
    cake__gossip_member_t member;
    if (request->node->state >= CAKE__NODE_CLOSING)
        return CAKE_ECLOSED;
    if (!cake__gossip_find_member(request->node->gossip, request->id, &member))
        return CAKE_ENOTFOUND;
    const cake_addr_t addr = request->id == request->node->id ? own_address(request->node) : member.addr;
    request->channel = cake__channel_to(request->node, request->id, &addr);
    if (request->channel == NULL)
        return CAKE_ENOMEM;
    cake__node_channel_t *entry = cake__map_get_u64(&request->node->channels, request->id);
    entry->is_lent = entry->is_lent || request->is_lent;
    return 0;
}

int cake_node_channel(cake_node_t *node, uint16_t id, cake_channel_t **channel)
{
    if (node == NULL || channel == NULL)
        return CAKE_EINVAL;
    channel_request_t request = {.node = node, .id = id, .is_lent = !node->env->ops->on_loop(node->env)};
    int err = cake__node_call(node, find_channel, &request);
    *channel = request.channel;
    return err;
}
