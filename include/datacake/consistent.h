/* datacake/consistent.h: linearizable reads, conditional writes and transactions in the consistent Redis databases.
 *
 * These functions use the same keys as the clients of the Redis port (redis.h), through any node. Their writes wake
 * blocked clients, abort transactions that WATCH the keys, and publish keyspace events. Users and their rights do not
 * apply. Keys and values are arbitrary bytes, and may be empty.
 *
 *   const cake_consistent_condition_t is_new = {.test = CAKE_CONSISTENT_IF_ABSENT};
 *   int err = cake_consistent_put(redis, 0, cake_slice_str("owner"), cake_slice_str("ada"), 0, &is_new, NULL);
 *
 * Each key has a *version*, which grows with every change of the key. A key that is deleted and created again gets a
 * new version. A missing key has version 0.
 *
 * Any thread may call these functions, but not concurrently with cake_redis_close or cake_node_stop. The *common
 * errors* mean that nothing was written:
 *
 * - CAKE_EINVAL: An argument is invalid, the database is not consistent, or a value exceeds the store's limit.
 * - CAKE_ETOOBIG: The request exceeds 96 MiB, or its result would exceed 128 MiB.
 * - CAKE_ENOTENOUGHNODES: No leader responded within the timeout of the groups.
 * - CAKE_EUNAVAILABLE: The database is changing its mode, or is split.
 * - CAKE_EDRIFT: No majority of the replicas agrees on the time.
 * - CAKE_ENOSPC: The request would add data, but the databases have reached maxmemory.
 * - CAKE_ENOMEM, CAKE_EBUSY or CAKE_ECLOSED: The node is out of memory, is overloaded, or is stopping.
 * - CAKE_EDEADLK: A blocking function was called on the event loop thread.
 *
 * A request that writes can also fail with CAKE_EUNCERTAIN. The request may then have been applied, or may still be
 * applied later, but at most once. */
#ifndef DATACAKE_CONSISTENT_H
#define DATACAKE_CONSISTENT_H

#include <datacake/redis.h>

#ifdef __cplusplus
extern "C" {
#endif

/* A request has at most this many conditions and this many operations, and a scan returns at most this many keys. */
#define CAKE_CONSISTENT_COUNT_MAX 10000u

/* These are the tests that a condition can apply to a key. */
typedef enum cake_consistent_test {
    /* The key has the given version. Version 0 means that the key does not exist. */
    CAKE_CONSISTENT_IF_VERSION = 0,
    /* The key does not exist. */
    CAKE_CONSISTENT_IF_ABSENT = 1,
    /* The key exists, with any type. */
    CAKE_CONSISTENT_IF_EXISTS = 2,
    /* The key is a string with the given value. */
    CAKE_CONSISTENT_IF_VALUE = 3
} cake_consistent_test_t;

/* This struct describes one condition of a request. */
typedef struct cake_consistent_condition {
    /* This test must be true for the key. */
    cake_consistent_test_t test;
    /* This is the key to test. */
    cake_slice_t key;
    /* CAKE_CONSISTENT_IF_VERSION compares this version. */
    uint64_t version;
    /* CAKE_CONSISTENT_IF_VALUE compares this value. */
    cake_slice_t value;
} cake_consistent_condition_t;

/* These are the kinds of operations. Each description says which entries the outcome of the operation has. */
typedef enum cake_consistent_verb {
    /* Reads a key. The outcome has the key's entry, or no entry if the key does not exist. */
    CAKE_CONSISTENT_GET = 0,
    /* Replaces a key of any type with a string, as SET does. The outcome has the new entry, without its value. */
    CAKE_CONSISTENT_PUT = 1,
    /* Deletes a key of any type. If the key existed, the outcome has its last entry, without its value. */
    CAKE_CONSISTENT_DELETE = 2,
    /* Reads the keys that start with a prefix, in bytewise order. The outcome has about 4 MiB of entries at most. */
    CAKE_CONSISTENT_SCAN = 3,
    /* Works like CAKE_CONSISTENT_PUT, but the value is a dump of any type, as the command DUMP returns it. */
    CAKE_CONSISTENT_RESTORE = 4
} cake_consistent_verb_t;

/* These values select what a read returns as the value of an entry. */
typedef enum cake_consistent_content {
    /* A string has its value, and the other types have an empty value. */
    CAKE_CONSISTENT_STRINGS = 0,
    /* All values are empty. */
    CAKE_CONSISTENT_KEYS_ONLY = 1,
    /* A string has its value, and the other types have a dump for CAKE_CONSISTENT_RESTORE. */
    CAKE_CONSISTENT_DUMPS = 2
} cake_consistent_content_t;

/* This struct describes one operation of a request. Set the members that the verb does not use to zero. */
typedef struct cake_consistent_operation {
    /* This is the kind of the operation. */
    cake_consistent_verb_t verb;
    /* This is the key, or the prefix of a scan. */
    cake_slice_t key;
    /* A put or a restore writes this value. */
    cake_slice_t value;
    /* The written key expires after this many milliseconds, at most CAKE_TTL_MAX_MS. Default: no TTL. */
    uint64_t ttl_ms;
    /* The written key expires at this Unix time in milliseconds, which overrides ttl_ms. If the time has passed, the
     * key is deleted, and the outcome has no entry. */
    uint64_t expires_ms;
    /* This member selects the values of a get or a scan. */
    cake_consistent_content_t content;
    /* A scan starts after this key, unless after.data is NULL. To continue a scan, pass its last key. */
    cake_slice_t after;
    /* A scan returns at most this many keys. Default: 1,000. */
    uint32_t limit;
} cake_consistent_operation_t;

/* This struct describes a transaction. If all conditions are true, the operations run in order, and each one sees the
 * writes before it. The whole request is atomic. Initialize the struct with CAKE_CONSISTENT_REQUEST_INIT. */
typedef struct cake_consistent_request {
    /* CAKE_CONSISTENT_REQUEST_INIT sets this member to the size of the struct. */
    size_t size;
    /* This is the number of the database. */
    unsigned db;
    /* This array has the conditions. */
    const cake_consistent_condition_t *conditions;
    /* This is the number of conditions, which may be 0. */
    size_t condition_count;
    /* This array has the operations. */
    const cake_consistent_operation_t *operations;
    /* This is the number of operations, which may be 0. */
    size_t operation_count;
    /* While the request is delayed, cake_consistent_async calls this function with its arg, on the event loop thread.
     * If the function returns true, for example because a client has disconnected, the request is not sent again and
     * fails as after a timeout. The function must not block. The blocking calls ignore it. Default: NULL. */
    bool (*is_abandoned)(void *arg);
} cake_consistent_request_t;

/* This macro initializes a cake_consistent_request_t. */
#define CAKE_CONSISTENT_REQUEST_INIT CAKE_SIZED(cake_consistent_request_t)

/* This struct describes a key that exists. */
typedef struct cake_consistent_entry {
    /* This is the key. */
    cake_slice_t key;
    /* This is the value, as cake_consistent_content_t describes it. The bytes are not aligned. */
    cake_slice_t value;
    /* This is "string", "hash", "set", "zset", "list" or "stream". */
    const char *type;
    /* This is the version of the key. */
    uint64_t version;
    /* This is the expiry time as a Unix time in milliseconds, or 0 if the key has no TTL. */
    uint64_t expires_ms;
} cake_consistent_entry_t;

/* This struct holds the outcome of one operation. */
typedef struct cake_consistent_outcome {
    /* This array has the entries. */
    const cake_consistent_entry_t *entries;
    /* This is the number of entries. */
    size_t count;
    /* This member is true if a scan has stopped early, and more keys may follow its last entry. */
    bool has_more;
} cake_consistent_outcome_t;

/* This struct holds the result of a request. It owns all of its bytes, and may outlive the node. */
typedef struct cake_consistent_result {
    /* This array has one outcome for each operation. It is empty after an error. */
    const cake_consistent_outcome_t *outcomes;
    /* This is the number of outcomes. */
    size_t count;
    /* After CAKE_ECONFLICT, this is the index of the first false condition. */
    size_t failed_condition;
    /* After CAKE_ECONFLICT, this is the current version of that condition's key. */
    uint64_t current_version;
    /* This text explains an error. It is empty after success. */
    const char *message;
} cake_consistent_result_t;

/* Frees a result, which may be NULL. */
CAKE_API void cake_consistent_result_free(cake_consistent_result_t *result);

/* Runs a transaction. If result is not NULL, *result receives the result, which the caller frees even after an error.
 * *result is NULL if the leader has not responded.
 *
 * The call blocks. Returns 0, CAKE_ECONFLICT if a condition is false, a common error or CAKE_EUNCERTAIN. */
CAKE_API int cake_consistent_call(cake_redis_t *redis, const cake_consistent_request_t *request,
                                  cake_consistent_result_t **result);

/* A function of this type receives the error code and the result of cake_consistent_call, and owns the result. It runs
 * on the event loop thread and must not block. */
typedef void (*cake_consistent_fn)(int err, cake_consistent_result_t *result, void *arg);

/* Starts cake_consistent_call without blocking. The request is copied. Returns 0 or a common error. If the function
 * returns 0, fn is called exactly once, and never from inside this call. */
CAKE_API int cake_consistent_async(cake_redis_t *redis, const cake_consistent_request_t *request, cake_consistent_fn fn,
                                   void *arg);

/* Reads a key. On success, its entry is (*result)->outcomes[0].entries[0]. After an error, *result is NULL.
 *
 * The call blocks. Returns 0, CAKE_ENOTFOUND or a common error. */
CAKE_API int cake_consistent_get(cake_redis_t *redis, unsigned db, cake_slice_t key, cake_consistent_result_t **result);

/* Reads one page of the keys that start with a prefix, as CAKE_CONSISTENT_SCAN does. Each page is a point-in-time view.
 * On success, the page is (*result)->outcomes[0]. After an error, *result is NULL.
 *
 * The call blocks. Returns 0 or a common error. */
CAKE_API int cake_consistent_scan(cake_redis_t *redis, unsigned db, cake_slice_t prefix, cake_slice_t after,
                                  uint32_t limit, cake_consistent_result_t **result);

/* Writes a string, which has no TTL if ttl_ms is 0. condition may be NULL. It applies to `key`, so its own key is
 * ignored. If version is not NULL, *version receives the new version, or the current one after CAKE_ECONFLICT.
 *
 * The call blocks. Returns 0, CAKE_ECONFLICT if the condition is false, a common error or CAKE_EUNCERTAIN. */
CAKE_API int cake_consistent_put(cake_redis_t *redis, unsigned db, cake_slice_t key, cake_slice_t value,
                                 uint64_t ttl_ms, const cake_consistent_condition_t *condition, uint64_t *version);

/* Deletes a key of any type. condition works as in cake_consistent_put.
 *
 * The call blocks. Returns 0, CAKE_ENOTFOUND, CAKE_ECONFLICT, a common error or CAKE_EUNCERTAIN. */
CAKE_API int cake_consistent_delete(cake_redis_t *redis, unsigned db, cake_slice_t key,
                                    const cake_consistent_condition_t *condition);

#ifdef __cplusplus
}
#endif

#endif
