/* datacake/registers.h: linearizable keys, for compare-and-set, unique IDs, locks and leader election.
 *
 * A register is a key that is stored on a few nodes, the acceptors. A majority of the acceptors agrees on every change
 * before the call returns, so all calls on one register take effect in a single order, whichever node makes them. The
 * protocol (CASPaxos) has no leader and no log. <datacake/lock.h> builds locks and leader election on registers.
 * docs/concepts/registers.md explains when to use a register and when to use a document.
 *
 *   cake_storage_t *storage;
 *   cake_registers_t *registers;
 *   cake_sqlite_open("registers", NULL, &storage);
 *   cake_registers_open(node, storage, NULL, &registers);
 *   int err = cake_register_put_if(registers, "names", cake_key_str("ada"), "user 7", 6, 0, NULL);
 *   if (err == CAKE_ECONFLICT)
 *       puts("the name is already in use");
 *
 * These rules apply to the whole header:
 *
 * - Registers have their own keyspaces. A register and a document with the same keyspace name and key are unrelated.
 * - Every put, addition or delete gives the key a version that is greater than all of its earlier versions, including
 *   the versions from before a delete. Version 0 means that the register does not exist.
 * - A new cluster chooses its acceptors automatically (see bootstrap_expect in node.h), and replaces lost acceptors.
 * - Any thread may call these functions. On the node's event loop thread, the blocking functions return CAKE_EDEADLK.
 *   Use cake_register_async there.
 *
 * The functions that read or change a register have these common errors. After any of them, the register is unchanged:
 *
 * - CAKE_EINVAL: An argument is invalid, for example a key that is empty or too long.
 * - CAKE_ETOOBIG: The value is larger than CAKE_REGISTER_VALUE_MAX.
 * - CAKE_ENOMEM: The node is out of memory.
 * - CAKE_ECLOSED: The registers are closing.
 * - CAKE_EBUSY: Too many calls are in progress.
 * - CAKE_ECONFLICT: The condition of the change is not met.
 * - CAKE_ENOTENOUGHNODES: No majority of the acceptors responded, or the cluster has no acceptors yet.
 * - CAKE_EDUPLICATE: Another process uses this node's ID, or the node has stopped serving after meeting another
 *   cluster or an older set of acceptors.
 *
 * One more common error, CAKE_EUNCERTAIN, means that the outcome is unknown: the change may have taken effect, or may
 * still take effect later. Read the register, or retry the change with the same id (see cake_register_request_t). */
#ifndef DATACAKE_REGISTERS_H
#define DATACAKE_REGISTERS_H

#include <datacake/store.h>

#ifdef __cplusplus
extern "C" {
#endif

/* This handle gives a node access to the registers of its cluster. cake_registers_open creates the handle, and
 * cake_registers_close or cake_node_stop frees it. */
typedef struct cake_registers cake_registers_t;

/* This is the maximum combined length of a register's keyspace name and key, in bytes. */
#define CAKE_REGISTER_NAME_MAX 510u

/* This is the maximum size of a register's value, in bytes (1 MiB). */
#define CAKE_REGISTER_VALUE_MAX (1u << 20)

/* This is the length of a change ID, in bytes. See cake_register_id. */
#define CAKE_REGISTER_ID_LEN 16u

/* This is the size of the message buffers in this header, including the terminating zero byte. */
#define CAKE_REGISTER_MESSAGE_MAX 256u

/* This is the maximum number of acceptors in a cluster. */
#define CAKE_ACCEPTORS_MAX 7u

/* Locks are stored as registers in this keyspace. The key is the name of the lock, the value describes the holder, and
 * the version is the fencing token. */
#define CAKE_LOCKS "datacake.locks"

/* These are the options of cake_registers_open. Initialize the struct with CAKE_REGISTERS_OPTIONS_INIT. A member that
 * is zero selects its default. */
typedef struct cake_registers_options {
    /* CAKE_REGISTERS_OPTIONS_INIT sets this member to the size of the struct. */
    size_t size;
    /* This is the node's store, which remembers the replicas that are down. If it is set, the first acceptors are not
     * chosen while a replica is down, and an acceptor whose node was removed (cake_store_forget) is replaced sooner.
     * Close the registers before the store. Default: no store. */
    cake_store_t *store;
    /* This is the timeout of each call, in milliseconds. Default: 2,000. */
    uint64_t timeout_ms;
    /* If this member is true, the node never chooses or replaces acceptors automatically, and you manage them with
     * cake_registers_change. Default: false. */
    bool is_manual;
    /* If this period, in milliseconds, is set, it selects the timers of version 0.3.0 instead of replace_after_ms. An
     * acceptor that has lost its disk, or whose node was removed with cake_store_forget, is then replaced after one
     * period. An acceptor that is down is replaced after 30 periods. A node must be up for 10 periods before it becomes
     * an acceptor, except after a rescue or an operation of <datacake/cluster.h>. A new cluster waits for half a period
     * instead of one second before it chooses the first acceptors, or for a thirtieth of a period if store is set and
     * the node listens on a loopback address. Default: not set. */
    uint64_t patience_ms;
    /* This number detects copies of the storage backend's files. Set it to a value that a copy would not share with the
     * original, such as the creation time of one of the files. If the value differs from the value at the previous
     * start, the node treats the files as a copy, like a restored backup. A copy never votes as the original acceptor.
     * Default: 0, which detects only backups. */
    uint64_t place;
    /* An acceptor that has been down for this many milliseconds is replaced, if another node can take its place. A node
     * without a store and without groups must be up for this long before it becomes an acceptor. All other changes
     * start immediately. Default: 300,000. */
    uint64_t replace_after_ms;
} cake_registers_options_t;

/* This macro initializes a cake_registers_options_t with the defaults. */
#define CAKE_REGISTERS_OPTIONS_INIT CAKE_SIZED(cake_registers_options_t)

/* Starts the registers on a node and stores their handle in *registers. options may be NULL. The call blocks.
 *
 * storage must be a storage backend with exactly one lane that no store uses. On success, the registers own the storage
 * backend and close it later. After an error, the caller still owns it.
 *
 * Returns 0 or one of these errors:
 *
 * - CAKE_EINVAL: An argument is invalid, or the storage backend has more than one lane.
 * - CAKE_ECONFLICT: The stored data belongs to another node ID, to another cluster, or to a store.
 * - CAKE_EDUPLICATE: Registers are already open on this node.
 * - CAKE_EVERSION: A newer version of Datacake wrote the data.
 * - CAKE_EDEADLK: The call was made on the event loop thread.
 * - CAKE_ENOMEM, CAKE_ECORRUPT or another error of the storage backend: The data could not be loaded. */
CAKE_API int cake_registers_open(cake_node_t *node, cake_storage_t *storage, const cake_registers_options_t *options,
                                 cake_registers_t **registers);

/* Closes the registers and their storage backend, and frees the handle. registers may be NULL. Calls that are in
 * progress fail with CAKE_ECLOSED or CAKE_EUNCERTAIN. cake_node_stop also closes the registers, so you do not need to
 * call this function before you stop the node.
 *
 * The call blocks. Returns 0, CAKE_EBUSY while the groups or a Redis port use the registers, or CAKE_EDEADLK on the
 * event loop thread. */
CAKE_API int cake_registers_close(cake_registers_t *registers);

/* ---- Reading and changing a register ----------------------------------------------------------------------------- */

/* Reads the current value of a register from a majority of the acceptors and stores it in *doc. The document's
 * timestamp (cake_doc_timestamp) is the register's version. The caller frees the document with cake_doc_free.
 *
 * The call blocks. Returns 0, CAKE_ENOTFOUND if the register does not exist, or a common error. */
CAKE_API int cake_register_get(cake_registers_t *registers, const char *keyspace, cake_key_t key, cake_doc_t **doc);

/* Sets a register to the len bytes at value and removes its TTL, if it has one. If version is not NULL, *version
 * receives the new version.
 *
 * The call blocks. Returns 0 or a common error. */
CAKE_API int cake_register_put(cake_registers_t *registers, const char *keyspace, cake_key_t key, const void *value,
                               size_t len, uint64_t *version);

/* Performs a compare-and-set: works like cake_register_put, but only if the register's version equals expected. Pass 0
 * as expected to write only if the register does not exist. If version is not NULL, *version receives the new version
 * on success, or the current version after CAKE_ECONFLICT.
 *
 * The call blocks. Returns 0, CAKE_ECONFLICT if the version differs, or another common error. */
CAKE_API int cake_register_put_if(cake_registers_t *registers, const char *keyspace, cake_key_t key, const void *value,
                                  size_t len, uint64_t expected, uint64_t *version);

/* Deletes a register if its version equals expected.
 *
 * The call blocks. Returns 0, CAKE_ECONFLICT if the version differs, CAKE_ENOTFOUND if expected is 0 and the register
 * does not exist, or another common error. */
CAKE_API int cake_register_del_if(cake_registers_t *registers, const char *keyspace, cake_key_t key, uint64_t expected);

/* Atomically adds number to a register that holds a decimal integer. A register that does not exist counts as 0, and an
 * existing TTL is kept. If sum is not NULL, *sum receives the result. Calls that each add 1 never receive the same
 * result, so you can use this function to generate unique IDs.
 *
 * The call blocks. Returns 0, a common error, or one of these errors:
 *
 * - CAKE_EPARSE: The register's value is not a decimal integer.
 * - CAKE_ETOOBIG: The result would overflow a signed 64-bit integer. */
CAKE_API int cake_register_add(cake_registers_t *registers, const char *keyspace, cake_key_t key, int64_t number,
                               int64_t *sum);

/* cake_register_update calls a function of this type, on the caller's thread, to compute a register's next value.
 * present is the current value, or NULL if the register does not exist. The library owns that document.
 *
 * Set *next to the new value and return 0. The bytes must stay valid until the function is called again or until
 * cake_register_update returns. To delete the register, set next->data to NULL. To stop without a change, return a
 * nonzero value, which cake_register_update then returns. */
typedef int (*cake_update_fn)(void *arg, const cake_doc_t *present, cake_slice_t *next);

/* Performs an atomic read-modify-write. The function reads the register, calls fn with arg, and writes the result with
 * a compare-and-set. If another client changed the register in between, the function repeats these steps, so fn may run
 * several times. An existing TTL is kept. If version is not NULL, *version receives the new version.
 *
 * The call blocks. Returns 0, the nonzero result of fn, CAKE_EBUSY if other clients kept changing the register for the
 * whole timeout_ms of the registers, or another common error. */
CAKE_API int cake_register_update(cake_registers_t *registers, const char *keyspace, cake_key_t key, cake_update_fn fn,
                                  void *arg, uint64_t *version);

/* Blocks until the register's version differs from version. Pass 0 as version to wait for the register to be created.
 * A timeout_ms of 0 selects the timeout of the registers. If the register changes several times in quick succession,
 * the call may report only the last change.
 *
 * If doc is not NULL, *doc receives the new value, or NULL if the register was deleted. The caller frees the document
 * with cake_doc_free.
 *
 * Returns 0, CAKE_ETIMEDOUT if the version did not change within timeout_ms, or a common error. */
CAKE_API int cake_register_wait(cake_registers_t *registers, const char *keyspace, cake_key_t key, uint64_t version,
                                uint64_t timeout_ms, cake_doc_t **doc);

/* ---- General requests: TTLs, safe retries and asynchronous calls ------------------------------------------------- */

/* This enumeration selects the operation of a cake_register_request_t. */
typedef enum cake_register_verb {
    /* Reads the register. The result is CAKE_ENOTFOUND if the register does not exist. */
    CAKE_REGISTER_GET,
    /* Sets the register to the request's value. */
    CAKE_REGISTER_PUT,
    /* Deletes the register. The result is CAKE_ENOTFOUND if the register does not exist. */
    CAKE_REGISTER_DEL,
    /* Adds the request's number to the register, as cake_register_add does. */
    CAKE_REGISTER_ADD,
    /* Replaces the register's TTL, and keeps its value and version. The result is CAKE_ENOTFOUND if the register does
     * not exist. */
    CAKE_REGISTER_EXPIRE,
    /* Waits until the register's version differs from the request's expected member, as cake_register_wait does. */
    CAKE_REGISTER_WAIT,
    /* Works like CAKE_REGISTER_EXPIRE, but also assigns a new version, so conditions and waiting calls notice the
     * change. */
    CAKE_REGISTER_TOUCH
} cake_register_verb_t;

/* This enumeration selects the condition of a change. If the condition is not met, the result is CAKE_ECONFLICT. */
typedef enum cake_register_condition {
    /* The change is unconditional. */
    CAKE_REGISTER_ALWAYS,
    /* The register's version must equal the request's expected member. */
    CAKE_REGISTER_IF_VERSION,
    /* The register must exist. */
    CAKE_REGISTER_IF_EXISTS
} cake_register_condition_t;

/* This struct describes one operation for cake_register_call or cake_register_async. Initialize it with
 * CAKE_REGISTER_REQUEST_INIT. */
typedef struct cake_register_request {
    /* CAKE_REGISTER_REQUEST_INIT sets this member to the size of the struct. */
    size_t size;
    /* This is the operation to perform. Default: CAKE_REGISTER_GET. */
    cake_register_verb_t verb;
    /* This is the condition of a change. Reads and waits ignore it. Default: CAKE_REGISTER_ALWAYS. */
    cake_register_condition_t condition;
    /* CAKE_REGISTER_IF_VERSION and CAKE_REGISTER_WAIT compare the register's version with this number. The number 0
     * stands for a register that does not exist. */
    uint64_t expected;
    /* This is the name of the register's keyspace. */
    const char *keyspace;
    /* This is the register's key. */
    cake_key_t key;
    /* CAKE_REGISTER_PUT writes this value. */
    cake_slice_t value;
    /* CAKE_REGISTER_ADD adds this number, which may be negative. */
    int64_t number;
    /* The verbs PUT, ADD, EXPIRE and TOUCH give the register this TTL, in milliseconds. The register is deleted once an
     * acceptor has stored it for that long, measured by the acceptor's own clock. The register therefore never expires
     * earlier than ttl_ms after the call began. It expires later if all acceptors restart, because an acceptor does not
     * count its downtime. Default: 0, which means that the register does not expire. */
    uint64_t ttl_ms;
    /* If this member is true, PUT and ADD keep the TTL of an existing register, and ttl_ms applies only if they create
     * the register. Default: false. */
    bool keeps_ttl;
    /* This member points to an idempotency key of CAKE_REGISTER_ID_LEN bytes, which must be a version 7 UUID (see
     * cake_register_id). Calls with the same ID, on any node, change the register once and receive the same result.
     * The result is CAKE_EUNCERTAIN if the register has changed so often since the time in the UUID that it no longer
     * remembers the ID. The result is CAKE_EDRIFT if that time is more than the node's max_drift_ms in the future.
     * Default: NULL, which makes every call a separate change. */
    const uint8_t *id;
    /* This is the timeout of the call, in milliseconds. Default: the timeout_ms option of the registers. */
    uint64_t timeout_ms;
    /* Once the call has taken one second, cake_register_async calls this function regularly with its arg, on the event
     * loop thread. If the function returns true, for example because a client has disconnected, the call ends with
     * CAKE_ENOTENOUGHNODES, or with CAKE_EUNCERTAIN if its change has been sent. The function must not block.
     * cake_register_call ignores it. Default: NULL. */
    bool (*is_abandoned)(void *arg);
} cake_register_request_t;

/* This macro initializes a cake_register_request_t with the defaults. */
#define CAKE_REGISTER_REQUEST_INIT CAKE_SIZED(cake_register_request_t)

/* This struct holds the result of a cake_register_request_t. */
typedef struct cake_register_result {
    /* This is 0 on success, or a negative error code. */
    int err;
    /* This is the register's version after the call. After CAKE_ECONFLICT it is the version that was found, and after a
     * delete it is the version that was assigned to the delete. */
    uint64_t version;
    /* After CAKE_REGISTER_ADD, this is the register's new value. */
    int64_t number;
    /* After CAKE_REGISTER_GET or CAKE_REGISTER_WAIT, this document holds the register's value. It is NULL if the
     * register does not exist. The receiver of the result frees the document with cake_doc_free. */
    cake_doc_t *doc;
    /* After CAKE_REGISTER_GET or CAKE_REGISTER_WAIT, this is the register's estimated expiry time in Unix milliseconds,
     * or 0 if the register has no TTL. */
    uint64_t ends_ms;
    /* After an error, this string explains the cause and what to do. */
    char message[CAKE_REGISTER_MESSAGE_MAX];
} cake_register_result_t;

/* Performs a request and fills in *result. The call blocks. Returns result->err, which is 0, a common error, or an
 * error that is documented for the request's verb or id. */
CAKE_API int cake_register_call(cake_registers_t *registers, const cake_register_request_t *request,
                                cake_register_result_t *result);

/* A function of this type receives the result of an asynchronous call. It runs on the event loop thread and must not
 * block. *result is valid only until the function returns, but the function owns result->doc. */
typedef void (*cake_register_fn)(const cake_register_result_t *result, void *arg);

/* Starts a request without blocking. The request and the data that it points to are copied. Any thread may call this
 * function, including the event loop thread.
 *
 * If the function returns 0, fn is called exactly once with the result and arg, and never from inside this call. If the
 * function returns an error (CAKE_EINVAL, CAKE_ETOOBIG, CAKE_EDRIFT, CAKE_EBUSY, CAKE_ENOMEM or CAKE_ECLOSED), fn is
 * never called. */
CAKE_API int cake_register_async(cake_registers_t *registers, const cake_register_request_t *request,
                                 cake_register_fn fn, void *arg);

/* Writes a new version 7 UUID to out, for use as the id of a cake_register_request_t. The call does not block and
 * cannot fail. */
CAKE_API void cake_register_id(cake_registers_t *registers, uint8_t out[CAKE_REGISTER_ID_LEN]);

/* ---- Managing the acceptors (the voters; see also cluster.h) ----------------------------------------------------- */

/* This struct describes one acceptor, as the local node sees it. */
typedef struct cake_acceptor {
    /* This is the ID of the acceptor's node. */
    uint16_t node_id;
    /* This member is true if the acceptor is up and reachable. */
    bool is_alive;
    /* This member is true if the node now runs on a different storage backend or on a copy of the original one. A lost
     * acceptor never votes again and must be replaced. */
    bool is_lost;
    /* While the set of acceptors changes, is_joining is true for an acceptor that is being added, and is_leaving is
     * true for an acceptor that is being removed. */
    bool is_joining, is_leaving;
} cake_acceptor_t;

/* This struct holds the local node's view of the acceptors, and the node's statistics since it started. Initialize the
 * struct with CAKE_REGISTERS_STATE_INIT before you pass it to cake_registers_state. */
typedef struct {
    /* CAKE_REGISTERS_STATE_INIT sets this member to the size of the struct. */
    size_t size;
    /* This number identifies the cluster's set of acceptors, and stays the same when acceptors are replaced. It is 0 if
     * no acceptors have been chosen yet. */
    uint64_t set;
    /* This number increases with every step of a change to the set of acceptors. */
    uint64_t epoch;
    /* This is the number of valid entries in acceptors. */
    size_t count;
    /* This array lists the acceptors. During a change, it contains both the old and the new acceptors. */
    cake_acceptor_t acceptors[2 * CAKE_ACCEPTORS_MAX];
    /* This is the error that a register call would return now, or 0 if registers are available. */
    int err;
    /* If err is not 0, this string explains the cause and what to do. */
    char why[CAKE_REGISTER_MESSAGE_MAX];
    /* These members count the reads and the changes that callers on this node have requested. */
    uint64_t reads, changes;
    /* These members count the requests that returned CAKE_ECONFLICT, that returned CAKE_EUNCERTAIN, and that failed for
     * another reason. */
    uint64_t conflicts, uncertain, failed;
    /* rounds counts the Paxos rounds that this node has proposed, and rounds_again counts the rounds that it had to
     * restart. */
    uint64_t rounds, rounds_again;
    /* This member counts the changes that were taken over from a node that stopped responding. */
    uint64_t taken_over;
    /* These members count the commits of the registers' storage backend, and the commits that failed. */
    uint64_t commits, commits_failed;
    /* This member counts the deleted registers that have been purged from the storage backend. */
    uint64_t collected;
    /* This histogram has the duration of each successful commit, including its fsync. */
    cake_histogram_t commit_duration;
} cake_registers_state_t;

/* This macro initializes a cake_registers_state_t. */
#define CAKE_REGISTERS_STATE_INIT CAKE_SIZED(cake_registers_state_t)

/* Fills in *out without contacting other nodes. Any thread may call this function, including the event loop thread.
 * Returns 0, CAKE_EINVAL if out->size is not set, or CAKE_ECLOSED. */
CAKE_API int cake_registers_state(cake_registers_t *registers, cake_registers_state_t *out);

/* A function of this type receives one page of cake_registers_list_async, which is valid during the call. The keys are
 * in bytewise order. Unless `next` is empty, pass it as `after` to get the next page, even if this page has no keys.
 * err is 0, CAKE_ENOTENOUGHNODES, CAKE_ENOMEM or CAKE_ECLOSED. The function runs on the event loop thread. */
typedef void (*cake_registers_page_fn)(int err, const cake_slice_t *keys, size_t count, cake_slice_t next, void *arg);

/* Lists the keys of the registers in a keyspace that start with `prefix` and sort after `after`. Both may be empty. A
 * majority of the acceptors reports its keys, so the listing has every register that exists from its start to its end.
 * A listing is not linearizable: read a key to learn whether it exists. Any thread may call this function.
 *
 * Returns 0, CAKE_EINVAL, or an error of cake_registers_page_fn. After 0, fn is called exactly once. */
CAKE_API int cake_registers_list_async(cake_registers_t *registers, const char *keyspace, cake_slice_t prefix,
                                       cake_slice_t after, cake_registers_page_fn fn, void *arg);

/* Makes the count nodes in ids the acceptors, and blocks until the change is complete. If count is 0, the node selects
 * the acceptors as it would automatically. If message is not NULL, it receives an explanation of any error.
 *
 * If the cluster has no acceptors yet, the function does not wait for nodes that may be down. By calling it, you
 * confirm that none of those nodes already belongs to a set of acceptors.
 *
 * Returns 0 or one of these errors:
 *
 * - CAKE_EINVAL: count is greater than CAKE_ACCEPTORS_MAX, or ids names a node twice.
 * - CAKE_ENOTENOUGHNODES: A required node is unreachable or has not opened its registers.
 * - CAKE_EBUSY: Another change of the acceptors is in progress.
 * - CAKE_ETIMEDOUT: The change made no progress for 30 seconds. It resumes automatically when it can, and is reverted
 *   if most of the new acceptors are lost or due for replacement.
 * - CAKE_EDEADLK: The call was made on the event loop thread.
 * - CAKE_ENOMEM or CAKE_ECLOSED: The node is out of memory, or the registers are closing. */
CAKE_API int cake_registers_change(cake_registers_t *registers, const uint16_t *ids, size_t count,
                                   char message[CAKE_REGISTER_MESSAGE_MAX]);

/* Starts cake_registers_change without blocking. ids is copied. Any thread may call this function.
 *
 * If the function returns 0, fn is called exactly once on the event loop thread, with the outcome in the err and
 * message members of the result. If the function returns CAKE_EINVAL, CAKE_ENOMEM or CAKE_ECLOSED, fn is never
 * called. */
CAKE_API int cake_registers_change_async(cake_registers_t *registers, const uint16_t *ids, size_t count,
                                         cake_register_fn fn, void *arg);

/* Recovers the registers after a majority of the acceptors is permanently lost, or after all acceptors were restored
 * from backups. The registers continue with the data of the reachable acceptors. If no such data is left, the registers
 * start empty. If message is not NULL, it receives a description of the outcome. Any thread may call this function.
 *
 * Acknowledged changes may be missing after a rescue. The lost acceptors must never run again unless they can reach the
 * rescued ones.
 *
 * Returns 0, CAKE_EINVAL, CAKE_ECLOSED, or CAKE_ECONFLICT if a majority of the acceptors is reachable or the cluster
 * has no acceptors yet. */
CAKE_API int cake_registers_rescue(cake_registers_t *registers, char message[CAKE_REGISTER_MESSAGE_MAX]);

#ifdef __cplusplus
}
#endif
#endif
