/* datacake/health.h declares the health of a node and its cluster. */
#ifndef DATACAKE_HEALTH_H
#define DATACAKE_HEALTH_H

#include <datacake/node.h>

#ifdef __cplusplus
extern "C" {
#endif

/* These are the signals that a node gives. */
typedef enum cake_signal {
    /* The node is serving, accepts writes, and has caught up since its start. */
    CAKE_SIGNAL_READY,
    /* The node can read its store and its Redis databases, and receives their notifications. */
    CAKE_SIGNAL_SERVING,
    /* Every quorum survives the loss of the node. */
    CAKE_SIGNAL_SAFE_TO_STOP
} cake_signal_t;

#ifdef __cplusplus
}
#endif
#endif
