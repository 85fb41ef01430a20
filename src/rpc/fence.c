/* fence.c attaches a cluster's UUID to channels and servers (rpc.h), and a node's ID to its server. */
#include "rpc/addressee.h"
#include "rpc/channel.h"
#include "rpc/server.h"

void cake__rpc_fence_set(cake__rpc_fence_t *fence, const char *uuid)
{
    const cake_slice_t name = CAKE__NAME_UUID;
    const size_t len = uuid == NULL ? 0 : strlen(uuid);
    CAKE_ASSERT(name.len + len + 2 <= sizeof fence->header);
    memcpy(fence->header, name.data, name.len + 1);
    memcpy(fence->header + name.len + 1, uuid == NULL ? "" : uuid, len + 1);
    fence->uuid = cake__slice(fence->header + name.len + 1, len);
    fence->header_len = uuid == NULL ? 0 : name.len + len + 2;
}

void cake__channel_set_fence(cake_channel_t *channel, const cake__rpc_fence_t *fence)
{
    channel->fence = fence;
}

void cake__rpc_server_set_fence(cake_rpc_server_t *server, const cake__rpc_fence_t *fence)
{
    server->fence = fence;
}

void cake__rpc_server_set_node(cake_rpc_server_t *server, uint16_t node_id)
{
    server->node_id = node_id;
}

void cake__rpc_server_disconnect(cake_rpc_server_t *server)
{
    CAKE_LIST_FOR_EACH(link, &server->conns)
    {
        cake__conn_end(CAKE_CONTAINER_OF(link, cake__conn_t, link), CAKE_ECONNECTION);
    }
}
