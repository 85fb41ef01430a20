/* datacake/services.h declares shard services. A *shard service* derives a *state*, such as an index, from each shard
 * of a keyspace. Every replica of the shard keeps that state up to date, and answers queries from it. An unsharded
 * keyspace is shard 0 on every node. docs/library/services.md is the guide. */
#ifndef DATACAKE_SERVICES_H
#define DATACAKE_SERVICES_H

#include <datacake/store.h>

#ifdef __cplusplus
extern "C" {
#endif

/* The name of a service has at most this many bytes. */
#define CAKE_SHARD_SERVICE_NAME_MAX 63u
/* A request has at most this many bytes. */
#define CAKE_SHARD_REQUEST_MAX (1u << 20)
/* The answer of one shard has at most this many bytes. */
#define CAKE_SHARD_ANSWER_MAX (16u << 20)

/* A callback of a service writes its result or its error message to this object. */
typedef struct cake_shard_output cake_shard_output_t;

/* Appends bytes to the result. Returns 0, CAKE_ETOOBIG, CAKE_ENOMEM, or CAKE_EINVAL for an invalid key. After an error,
 * the callback counts as failed, even if it returns 0. */
CAKE_API int cake_shard_write(cake_shard_output_t *out, const void *data, size_t len);

/* Copies the message of a failed callback, and returns err. Callers and operators see the first 255 bytes. */
CAKE_API int cake_shard_fail(cake_shard_output_t *out, int err, const char *message);

/* This struct describes a service. Initialize it with CAKE_SHARD_SERVICE_INIT.
 *
 * The callbacks run on worker threads. They may block, but must not call their node. The callbacks of one shard never
 * overlap, so a state needs no lock, but they do not always run on the same thread. Each callback returns 0 or an
 * error. After CAKE_ECORRUPT, the node drops the state and builds it again. */
typedef struct cake_shard_service {
    /* CAKE_SHARD_SERVICE_INIT sets this member to the size of the struct. */
    size_t size;
    /* These are the name of the service and its keyspace. The keyspace need not exist yet. */
    const char *name, *keyspace;
    /* The node rebuilds a state that has another version. Default: 0. */
    uint32_t version;
    /* The service has this many worker threads, at most 256. Default: the number of usable cores. */
    uint32_t threads;
    /* Opens or creates the state of a shard, and writes the position that the state has stored, if it has one. After an
     * error, the callback must release its resources, because `close` does not run. */
    int (*open)(void *arg, uint32_t shard, void **state, cake_shard_output_t *out);
    /* Applies the changes in their order. A state on disk stores the position in the same transaction, which need not
     * be synced. The count may be 0. A change may repeat an earlier one, and a delete may name an unknown key. A zero
     * byte follows each key and each value. After an error, the node closes the state and opens it again. */
    int (*apply)(void *state, const cake_change_t *const *changes, size_t count, cake_slice_t position,
                 cake_shard_output_t *out);
    /* Writes the answer to a request, and must not change the state. A zero byte follows the request. Several replicas
     * may run the same request. CAKE_EINVAL fails the whole call, and any other error moves on to the next replica. */
    int (*query)(void *state, cake_slice_t request, cake_shard_output_t *out);
    /* Writes some of the state's keys that follow `after` in the state's own order, with one cake_shard_write for each
     * key. `after` is empty at first, and a zero byte follows it. The callback writes nothing if no key follows. It is
     * optional, and spares a state that has missed deletes or expiries a rebuild. */
    int (*keys)(void *state, cake_slice_t after, cake_shard_output_t *out);
    /* Releases a state, and keeps its files. This callback is optional. */
    void (*close)(void *state);
    /* Deletes the files of a closed state, which may not exist. A state in memory needs no such callback. */
    int (*drop)(void *arg, uint32_t shard);
    /* This pointer is passed to `open` and `drop`. */
    void *arg;
} cake_shard_service_t;

/* This macro initializes a cake_shard_service_t. */
#define CAKE_SHARD_SERVICE_INIT CAKE_SIZED(cake_shard_service_t)

/* Starts a service on this node, and copies *service. Add the service in the callback `prepare` of an instance, so
 * that readiness and moves wait for its states from the start.
 *
 * Returns 0, CAKE_EINVAL, CAKE_ENOMEM, CAKE_ECLOSED, or CAKE_EDUPLICATE if the keyspace has a service of that name. */
CAKE_API int cake_shard_service_add(cake_store_t *store, const cake_shard_service_t *service);

/* Closes the states of a service and keeps their files, as closing the store does. The call waits for the running
 * callbacks. Returns 0, CAKE_EINVAL, CAKE_ENOTFOUND, CAKE_EDEADLK or CAKE_ECLOSED. */
CAKE_API int cake_shard_service_remove(cake_store_t *store, const char *keyspace, const char *name);

/* This struct describes a call. Initialize it with CAKE_SHARD_CALL_INIT. */
typedef struct cake_shard_call_options {
    /* CAKE_SHARD_CALL_INIT sets this member to the size of the struct. */
    size_t size;
    /* These are the name of the service and its keyspace. The calling node need not run the service. */
    const char *service, *keyspace;
    /* The callback `query` receives a copy of these bytes. */
    cake_slice_t request;
    /* The call goes only to the shard of this key. Default: the call goes to every shard. */
    const cake_key_t *key;
    /* Each answer includes the writes that a scan at this consistency level would show. CAKE_SHARD_CALL_INIT sets
     * CAKE_QUORUM, so an answer includes every write that a quorum has acknowledged before the call. At CAKE_NONE, any
     * replica that has built its state may answer, even without a quorum. */
    cake_consistency_t level;
    /* An answer may lack the writes of this many milliseconds before the call. Default: 0. */
    uint64_t max_age_ms;
    /* The call ends after this time. Default: 10 seconds. */
    uint64_t timeout_ms;
} cake_shard_call_t;

/* This macro initializes a cake_shard_call_t. */
#define CAKE_SHARD_CALL_INIT                                                                                           \
    {                                                                                                                  \
        sizeof(cake_shard_call_t), NULL, NULL, {NULL, 0}, NULL, CAKE_QUORUM, 0, 0                                      \
    }

/* This struct holds the result of one shard. */
typedef struct cake_shard_answer {
    /* This is the number of the shard. */
    uint32_t shard;
    /* This node has answered. The ID is 0 if the shard is missing. */
    uint16_t node_id;
    /* The shard is missing unless this member is 0. */
    int err;
    /* This is the answer, or a text with the cause of the error. A zero byte follows it. */
    cake_slice_t body;
} cake_shard_answer_t;

/* A function of this type receives the results, in the order of the shards. All pointers are valid until it returns.
 * The message is empty if err is 0, which means that each shard has answered. The errors are:
 *
 * - CAKE_EUNAVAILABLE: Some shards are missing, and the message names them. The count is 0 if this node does not know
 *   the shards of the keyspace yet.
 * - CAKE_EINVAL: The callback `query` has rejected the request, with this message.
 * - CAKE_ENOMEM or CAKE_ECLOSED. */
typedef void (*cake_shard_answers_fn)(int err, const char *message, const cake_shard_answer_t *const *answers,
                                      size_t count, void *arg);

/* Calls a service, and runs fn on the calling thread. fn must not close the store. Returns the error that fn has
 * received. If the call cannot start, fn does not run, and the result is CAKE_EDEADLK or an error of
 * cake_shard_call_async. */
CAKE_API int cake_shard_call(cake_store_t *store, const cake_shard_call_t *call, cake_shard_answers_fn fn, void *arg);

/* Starts a call from any thread, and copies *call. After 0, fn runs once on the event loop thread, and must not block.
 * Returns 0, CAKE_EINVAL, CAKE_ETOOBIG, CAKE_EBUSY, CAKE_ENOMEM or CAKE_ECLOSED. */
CAKE_API int cake_shard_call_async(cake_store_t *store, const cake_shard_call_t *call, cake_shard_answers_fn fn,
                                   void *arg);

#ifdef __cplusplus
}
#endif
#endif
