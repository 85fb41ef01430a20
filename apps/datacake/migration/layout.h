/* layout.h parses the reply to CLUSTER NODES, which says which primary of a Redis Cluster owns each hash slot.
 *
 *   ID IP:PORT@BUS[,HOSTNAME] FLAGS PRIMARY PING PONG EPOCH LINK SLOT...
 *   07c3 10.0.0.1:6379@16379 myself,master - 0 0 2 connected 0-5460 7000 [7000->-67ed] */
#ifndef DATACAKE_APP_LAYOUT_H
#define DATACAKE_APP_LAYOUT_H

#include "migration/address.h"
#include "redis_client/problem.h"

#define LAYOUT_SLOTS     16384u
#define LAYOUT_NODES_MAX 1000u
#define PRIMARIES_MAX    200u /* Each primary needs four file descriptors, and a process usually has 1,024. */

typedef struct layout_node {
    char host[256];
    uint16_t port;
    bool has_slots;
} layout_node_t;

typedef struct layout {
    layout_node_t nodes[LAYOUT_NODES_MAX];
    size_t node_count;
    size_t primary_count;         /* This many nodes have slots. The primaries are numbered in the order of `nodes`. */
    uint8_t owners[LAYOUT_SLOTS]; /* Each element is the number of the primary that owns the slot. */
    unsigned owned_slots;
    bool has_open_slot; /* The node that has replied is sending or receiving a slot. */
    uint64_t digest;    /* This hash covers the ID, the epoch and the slots of each primary, but not their order. */
} layout_t;

/* `asked` is the node that has sent the text. With TLS, the layout has the host names that the nodes announce, because
 * certificates rarely contain IP addresses. */
bool layout_parse(const char *text, const redis_address_t *asked, layout_t *out, problem_t *problem);

#endif
