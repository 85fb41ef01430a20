/* query.h: commands that need the connections of other nodes, namely PUBSUB and CLIENT.
 *
 * Such a command runs twice. The first run checks the arguments and rights, starts a *query*, and writes no reply. Once
 * all nodes have responded or timed out, the second run adds the connections of its own node and replies. */
#ifndef CAKE_RESP_SERVER_QUERY_H
#define CAKE_RESP_SERVER_QUERY_H

#include "node/features.h"
#include "resp/server/client.h"

#define CAKE__QUERY_MS 2000u

/* The reasons why a query lacks the response of a node are in the order of their severity. */
typedef enum cake__absence {
    CAKE__ABSENCE_NONE,
    CAKE__ABSENCE_OLD,    /* The node was not asked, because it would not understand the request. */
    CAKE__ABSENCE_DOWN,   /* The node was not asked, because it is down. */
    CAKE__ABSENCE_SILENT, /* The call has failed, so the node may or may not have carried out the request. */
} cake__absence_t;

/* While calls are in flight, they own this struct. Otherwise the client owns it. */
typedef struct cake__query {
    struct cake__resp_server *server;
    cake__resp_client_t *client; /* The pointer is NULL once the client has disconnected. */
    size_t calls;
    cake__buf_t responses;   /* The responses follow each other in the order of their arrival. */
    cake__absence_t absence; /* The query keeps only its most severe absence. */
    uint16_t absent_node;
    uint64_t route;  /* Unless the command takes this route and stores 0, the end of the query closes the route. */
    uint64_t target; /* The route leads to the client with this ID (redirect.h). */
} cake__query_t;

typedef struct cake__query_request {
    const char *path;
    cake__feature_t feature; /* Only nodes with this feature are asked. */
    const cake__buf_t *body;
    /* Returns whether a node is needed. Node 0 stands for the nodes that lack the feature. NULL selects all nodes. */
    bool (*needs_node)(const void *arg, uint16_t node_id);
    const void *arg;
} cake__query_request_t;

/* The function appends the response to a request of another node, or returns an error. */
typedef int (*cake__query_fn)(struct cake__resp_server *server, cake_slice_t request, cake__buf_t *response);

/* ---- The node of the command, on the event loop ---- */
/* Returns the new client->query, or NULL after an error reply. The command waits if session.awaits_nodes is set. */
cake__query_t *cake__query_start(cake__resp_call_t *call, const cake__query_request_t *request);
/* Works like cake__query_start, but calls only a service of this node. A failed call leaves the responses empty. */
cake__query_t *cake__query_start_locally(cake__resp_call_t *call, const char *path, const cake__buf_t *body,
                                         uint64_t timeout_ms);
/* Replies with an error that names the absent node, and ends with `consequence`. */
void cake__query_reply_absence(cake__resp_call_t *call, const char *consequence);
void cake__query_end(cake__resp_client_t *client);

/* ---- The other nodes ---- */
/* A step may own the connections, so `fn` runs later, in cake__query_serve. */
void cake__query_accept(struct cake__resp_server *server, cake_rpc_call_t *call, cake__query_fn fn);
/* Call this function between steps. */
void cake__query_serve(struct cake__resp_server *server);

#endif
