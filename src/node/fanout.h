/* fanout.h declares the one way to ask all live nodes a question.
 *
 * A reply is attributed only to its author. Each request carries the ID of its addressee and the UUID of the cluster,
 * and any other node refuses it with CAKE_ECONFLICT, for example one that has taken over the addressee's address.
 * Version 0.4.0 checks only the UUID, and earlier versions check only the name of the cluster.
 *
 * The local node answers without a call.
 *
 * All functions and callbacks run on the event loop thread. */
#ifndef CAKE_NODE_FANOUT_H
#define CAKE_NODE_FANOUT_H

#include "node/node.h"

typedef struct cake__fanout cake__fanout_t;

typedef struct cake__fanout_answer {
    uint16_t node_id;
    uint64_t generation; /* The node had this generation when it was asked. */
    int err;             /* CAKE_EUNAVAILABLE means that the node is up, but does not serve the method. */
    cake_slice_t body;   /* The body is valid until the callback returns, and is empty after an error. */
} cake__fanout_answer_t;

/* Each callback gets the argument of cake__fanout_start. */
typedef struct cake__fanout_question {
    const char *path;
    uint64_t timeout_ms;
    /* Returns whether to ask another live node. If this member is NULL, all of them are asked. */
    bool (*is_asked)(void *arg, uint16_t node_id);
    /* Appends the local answer, and returns 0 or its error. If this member is NULL, the local node is left out. */
    int (*answer_locally)(void *arg, cake_slice_t request, cake__buf_t *reply);
    /* Receives exactly one answer for each node that is asked, even if the call could not start. */
    void (*on_answer)(void *arg, const cake__fanout_answer_t *answer);
    /* Runs once, after the last answer. The fan-out no longer exists. */
    cake_event_fn on_done;
    /* The local node answers after all other nodes, and not in the next turn of the event loop. */
    bool is_local_last;
} cake__fanout_question_t;

/* Asks the nodes concurrently. The request is copied, and the question must outlive the fan-out. Returns 0 or
 * CAKE_ENOMEM, which includes an error of the request's buffer. No answer arrives before the function returns, or
 * after it has failed. out may be NULL. */
int cake__fanout_start(cake_node_t *node, const cake__fanout_question_t *question, const cake__buf_t *request,
                       void *arg, cake__fanout_t **out);
/* Makes the running calls end with CAKE_ECANCELED. The callbacks still run. fanout may be NULL. */
void cake__fanout_cancel(cake__fanout_t *fanout);

/* Calls a single node with the same checks as a fan-out. The results are those of cake_node_channel and
 * cake_channel_call_async. */
int cake__node_ask(cake_node_t *node, uint16_t node_id, const char *path, cake_slice_t request, uint64_t timeout_ms,
                   cake_reply_fn done, void *arg, cake_call_t **call);

#endif
