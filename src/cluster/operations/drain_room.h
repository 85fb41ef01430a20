/* drain_room.h forecasts whether the other nodes have room for the data of a node that is about to drain. A drain
 * cannot be canceled, so the forecast must come first.
 *
 * A *lack* of room is certain, because the data fits in no way, and it refuses the drain. A *risk* depends on the
 * choice of the successors or on a rough size, and the operator may accept it. */
#ifndef CAKE_CLUSTER_OPERATIONS_DRAIN_ROOM_H
#define CAKE_CLUSTER_OPERATIONS_DRAIN_ROOM_H

#include "cluster/operations/operation.h"

#define CAKE__RECEIVERS_MAX 256u /* The disks of further nodes are not checked. */

typedef struct cake__receiver {
    uint16_t node_id;
    uint64_t room_bytes;     /* The room is UINT64_MAX if the node reports no limit. */
    uint64_t expected_bytes; /* The node will probably receive this much. */
    uint64_t largest_bytes;  /* This is the largest replica of a group that the node could receive. */
    uint64_t forced_bytes;   /* No other node could receive these bytes. */
} cake__receiver_t;

/* A forecast lists all nodes that could receive one kind of data. A count of 0 starts a new forecast. */
typedef struct cake__drain_forecast {
    size_t count;
    bool is_rough; /* The forecast can show only a risk. */
    cake__receiver_t receivers[CAKE__RECEIVERS_MAX];
} cake__drain_forecast_t;

typedef struct cake__drain_room {
    cake__drain_forecast_t groups;    /* This forecast includes the consistent databases. */
    cake__drain_forecast_t keyspaces; /* This forecast covers the sharded keyspaces. */
    cake__operation_t *operation;
    bool is_surveyed;
} cake__drain_room_t;

/* Adds a replica of the operation's node to the forecast for the groups. The registers must be open. */
void cake__drain_room_add(cake__drain_room_t *room, const cake__operation_t *operation,
                          const cake_group_state_t *replica);

/* Returns whether the forecast for the keyspaces exists. Otherwise, the function starts a survey, and the step must
 * wait. */
bool cake__drain_room_survey(cake__drain_room_t *room, cake__operation_t *operation);

/* These functions add a line to the outcome for a lack or for a risk, and return whether they have found one. */
bool cake__drain_room_say_lack(const cake__drain_room_t *room, cake__operation_t *operation);
bool cake__drain_room_say_risk(const cake__drain_room_t *room, cake__operation_t *operation);

#endif
