/* rpc.h: RPC calls and services for Python. cffi reads this file too, so it has no directives.
 *
 * Python submits operations, which run on the node's loop thread. An operation that names an inbox completes with
 * exactly one event in that inbox. Python refers to calls by ID and never by pointer, so an operation on a call that
 * has already finished is harmless: it completes with CAKE_ECANCELED. */

typedef struct rpc rpc_t;

enum { RPC_METHODS_MAX = 128 }; /* The limit applies to each service. */

typedef enum {
    /* For these two, `target` is a node ID, `number` is the timeout in ms, and `id` becomes the ID of the call. */
    RPC_CALL, /* The data is the path, a zero byte and the request. Completes with the response. */
    RPC_OPEN, /* Starts a stream. The data is the path. Python must end the stream with RPC_DROP. */
    /* For these, `target` is the ID of a call. */
    RPC_READ,    /* Completes with the bytes that a stream has received, or with no bytes at its end. */
    RPC_WRITE,   /* Completes when the stream has accepted the data. */
    RPC_FINISH,  /* Ends the request of an outgoing stream. */
    RPC_DROP,    /* Cancels an outgoing call unless it has finished, and frees it. */
    RPC_RESPOND, /* Ends an incoming call. `number` is 0 or an error code. The data is the response or the message. */
    RPC_PROBE,   /* Completes with 0 if the caller of an incoming call still waits. */
    /* These two change the services. */
    RPC_ADD,   /* Only rpc_add_service submits this operation. */
    RPC_REMOVE /* The data is the name. Running calls get `number` ms. Completes when all of them have ended. */
} rpc_verb_t;

/* An incoming call is an event in the method's inbox. If the call is canceled later, a polled inbox gets a second
 * event with CAKE_ECANCELED. The inbox is closed when the service is gone, or could not be added. */
typedef struct {
    char name[128];
    bool is_stream;
    inbox_t *inbox;
} rpc_method_t;

rpc_t *rpc_new(gate_t *gate, cake_node_t **node);
void rpc_free(rpc_t *rpc); /* The node must not be running. */

/* Both functions copy their arguments and return 0, CAKE_ECLOSED or CAKE_ENOMEM. `inbox` may be NULL. */
int rpc_submit(rpc_t *rpc, inbox_t *inbox, uint64_t id, int verb, uint64_t target, int64_t number, const char *data,
               size_t len);
int rpc_add_service(rpc_t *rpc, inbox_t *inbox, uint64_t id, const char *name, const rpc_method_t *methods,
                    size_t count);
