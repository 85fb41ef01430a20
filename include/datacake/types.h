/* datacake/types.h: counters and collections (maps, sets, sorted sets and lists), the data types that merge (CRDTs).
 *
 * Counters and collections live in any keyspace of a store, next to its documents. Several nodes may change the same
 * counter or collection concurrently, even during a network partition. The increments of all nodes add up, and a
 * collection contains the elements that any node has added. docs/concepts/collections.md has the merge rules, with
 * examples.
 *
 *   cake_types_t *types;
 *   int64_t visitors;
 *   cake_types_open(store, "site", NULL, &types);
 *   cake_counter_add(types, cake_key_str("visitors"), 1, CAKE_NONE, &visitors);
 *   cake_types_close(types);
 *
 * These rules apply to the whole header:
 *
 * - A read returns the local node's copy. Changes from other nodes arrive shortly after they are made, or when the
 *   nodes can reach each other again. A level argument is the consistency level of a write. The option read_level
 *   of the handle is the level of its reads.
 * - One key can name a counter and a collection of each type at the same time, and these values are independent. The
 *   exception is a keyspace that this node serves as a Redis database. There a key has one type, and a write of another
 *   type fails with CAKE_EINVAL.
 * - An element is a field of a map, or a member of a set or sorted set. Each element is stored as a separate document,
 *   so the cost of a change does not depend on the size of the collection. Of two changes to the same element, the
 *   later change wins. A collection exists as long as it has at least one element.
 * - The key of a collection may have up to 450 bytes. An empty key or element name causes CAKE_EINVAL. An element name
 *   is called long if the key and the name together exceed about 500 bytes. A long name counts toward the size limit
 *   of the element's value.
 * - Counters and collections are stored as documents whose keys begin with the byte 0xFF, and cake_store_scan and
 *   cake_store_watch report these documents. Avoid such keys for your own documents; see cake_types_role.
 * - cake_store_drop also deletes the keyspace's counters and collections. It may delete increments that other nodes
 *   make before they learn of the drop.
 *
 * In a sharded keyspace, each call runs on a replica of its key's shard, and "this node" below means that replica. A
 * write whose reply is lost fails with CAKE_EUNCERTAIN, and has been applied at most once. On the event loop thread,
 * only the asynchronous functions work.
 *
 * Threads and callbacks follow the rules of <datacake/store.h>:
 *
 * - Any thread may call these functions. On the event loop thread, a function that would block returns CAKE_EDEADLK.
 *   Reads of elements do not block if the storage backend is in memory.
 * - A function whose name ends in _async copies its arguments and does not block. If it returns 0, its callback runs
 *   exactly once on the event loop thread, and never from inside the call. If it returns an error, the callback never
 *   runs.
 *
 * In the comments below, "a store error" means any error that <datacake/store.h> lists for a read or a write. */
#ifndef DATACAKE_TYPES_H
#define DATACAKE_TYPES_H

#include <datacake/store.h>

#ifdef __cplusplus
extern "C" {
#endif

/* This handle gives access to the counters and collections of one keyspace. cake_types_open creates the handle, and
 * cake_types_close or cake_node_stop frees it. */
typedef struct cake_types cake_types_t;

/* These are the options of cake_types_open. Initialize the struct with CAKE_TYPES_OPTIONS_INIT. A member that is zero
 * selects its default. */
typedef struct cake_types_options {
    /* CAKE_TYPES_OPTIONS_INIT sets this member to the size of the struct. */
    size_t size;
    /* This member is ignored. */
    size_t cached;
    /* Every read of the handle includes the writes that as many replicas as this level requires had before the call.
     * Above CAKE_NONE, reads block, and can also return the errors of cake_store_scan_at. Default: CAKE_NONE. */
    cake_consistency_t read_level;
} cake_types_options_t;

/* This macro initializes a cake_types_options_t with the defaults. */
#define CAKE_TYPES_OPTIONS_INIT CAKE_SIZED(cake_types_options_t)

/* Opens the counters and collections of a keyspace and stores a new handle in *types. options may be NULL. Open each
 * keyspace once and share the handle between threads, because every open handle stores its own share of each counter
 * that it changes.
 *
 * Returns 0, CAKE_EINVAL if the keyspace name or the level is invalid, CAKE_ENOMEM or CAKE_ECLOSED. */
CAKE_API int cake_types_open(cake_store_t *store, const char *keyspace, const cake_types_options_t *options,
                             cake_types_t **types);

/* Waits for the calls in progress to finish, and then frees the handle. types may be NULL. cake_node_stop also closes
 * the handle. If you close the store without stopping the node, close all of the store's cake_types_t handles first.
 *
 * Returns 0, or CAKE_EDEADLK on the event loop thread. */
CAKE_API int cake_types_close(cake_types_t *types);

/* ---- TTL of a whole counter or collection ------------------------------------------------------------------------ */

/* This enumeration names the data types. */
typedef enum cake_kind {
    CAKE_COUNTER, /* A counter holds a signed 64-bit integer. */
    CAKE_MAP,     /* A map holds named fields with values. */
    CAKE_SET,     /* A set holds members without values. */
    CAKE_SORTED,  /* A sorted set holds members that are ordered by their scores. */
    CAKE_LIST     /* A list holds a sequence of items. */
} cake_kind_t;

/* Sets the TTL of a whole counter or collection to ttl_ms milliseconds from now. A ttl_ms of 0 removes the TTL. Of two
 * TTL changes, the later change wins.
 *
 *   cake_types_expire(types, CAKE_MAP, cake_key_str("session-7"), 1800000, CAKE_NONE);
 *
 * At the expiry time, everything that was written before that time disappears on every node. Incrementing a counter or
 * adding to a collection keeps its TTL. Setting a counter removes the TTL. A write after the expiry time, a delete or a
 * clear creates a new counter or collection without a TTL. A write on another node that is concurrent with the delete
 * or the clear keeps the TTL.
 *
 * The call blocks. Returns 0, a store error, or one of these errors:
 *
 * - CAKE_ENOTFOUND: The counter or collection does not exist on this node.
 * - CAKE_EINVAL: ttl_ms is greater than CAKE_TTL_MAX_MS.
 * - CAKE_EVERSION: A replica runs an older version of Datacake that does not support this operation. */
CAKE_API int cake_types_expire(cake_types_t *types, cake_kind_t kind, cake_key_t key, uint64_t ttl_ms,
                               cake_consistency_t level);

/* Stores the expiry time of a counter or collection in *unix_ms, in Unix milliseconds. The value 0 means that there is
 * no TTL. The call blocks. Returns 0, CAKE_ENOTFOUND if the counter or collection does not exist, or a store error. */
CAKE_API int cake_types_ends(cake_types_t *types, cake_kind_t kind, cake_key_t key, uint64_t *unix_ms);

/* ---- Counters ---------------------------------------------------------------------------------------------------- */

/* Adds the amount by, which may be negative, to a counter. A counter that does not exist starts at 0. If now is not
 * NULL, *now receives the new value as this node sees it. Two nodes can return the same value, so use
 * cake_register_add for unique IDs.
 *
 * Retrying a failed call can count the increment twice. After CAKE_ECONSISTENCY the increment counts, and after
 * CAKE_EUNCERTAIN or an error of the storage backend it may count. After all other errors, nothing was added.
 *
 * The call blocks. Returns 0, a store error, or one of these errors:
 *
 * - CAKE_ETOOBIG: The result would overflow a signed 64-bit integer.
 * - CAKE_EINVAL: The key is empty, or longer than about 490 bytes. */
CAKE_API int cake_counter_add(cake_types_t *types, cake_key_t key, int64_t by, cake_consistency_t level, int64_t *now);

/* Stores the counter's value, as this node sees it, in *value. The call blocks. Returns 0, CAKE_ENOTFOUND if the
 * counter does not exist, or a store error. */
CAKE_API int cake_counter_get(cake_types_t *types, cake_key_t key, int64_t *value);

/* Sets a counter to value and removes its TTL. The call replaces only the increments that this node has seen. For
 * example, if node 1 sets a counter to 0 while node 2 concurrently adds 10, both nodes end up with 10. This node's
 * other changes to the counter wait until the call is done.
 *
 * The call blocks. Returns 0 or a store error. */
CAKE_API int cake_counter_set(cake_types_t *types, cake_key_t key, int64_t value, cake_consistency_t level);

/* Deletes a counter and its TTL. Like cake_counter_set, the call removes only the increments that this node has seen,
 * so a concurrent increment on another node creates the counter again.
 *
 * The call blocks. Returns 0 or a store error. */
CAKE_API int cake_counter_del(cake_types_t *types, cake_key_t key, cake_consistency_t level);

/* Computes the value that a Redis client reads for a key. The Redis port stores a number as a document (written by SET)
 * plus a counter with the same key (changed by INCR), and returns their sum.
 *
 * Before the call, set *doc to the key's document, or to NULL if the key has no document. The function frees that
 * document and replaces it with a new document that holds the sum and the timestamp of the last change. *doc stays
 * unchanged if its value is not a number or the key has no counter. The caller frees *doc with cake_doc_free.
 *
 * On the event loop thread, this function works only with the in-memory storage backend. Returns 0 or a store error. */
CAKE_API int cake_counter_sum(cake_types_t *types, cake_key_t key, cake_doc_t **doc);

/* A function of this type receives the result of an asynchronous counter call. It runs on the event loop thread and
 * must not block. value is the number that the blocking call would have stored, or 0 after an error. *result is valid
 * only until the function returns. */
typedef void (*cake_counter_fn)(const cake_result_t *result, int64_t value, void *arg);

/* Starts cake_counter_add without blocking. fn receives the result and the counter's new value. */
CAKE_API int cake_counter_add_async(cake_types_t *types, cake_key_t key, int64_t by, cake_consistency_t level,
                                    cake_counter_fn fn, void *arg);

/* Starts cake_counter_get without blocking. fn receives the result and the counter's value. */
CAKE_API int cake_counter_get_async(cake_types_t *types, cake_key_t key, cake_counter_fn fn, void *arg);

/* Starts cake_counter_set without blocking. fn receives the result. */
CAKE_API int cake_counter_set_async(cake_types_t *types, cake_key_t key, int64_t value, cake_consistency_t level,
                                    cake_counter_fn fn, void *arg);

/* Starts cake_counter_del without blocking. fn receives the result. */
CAKE_API int cake_counter_del_async(cake_types_t *types, cake_key_t key, cake_consistency_t level, cake_counter_fn fn,
                                    void *arg);

/* Works like cake_store_write_async in the handle's keyspace, and deletes the counter of each edit's key in the same
 * atomic write. Use this function to put or delete documents that Redis clients increment (see cake_counter_sum). As
 * with the Redis commands SET and DEL, concurrent increments are added to the new value.
 *
 * The call does not wait for earlier asynchronous calls on the handle. In a keyspace that cannot hold counters, it only
 * writes the documents. */
CAKE_API int cake_counter_overwrite_async(cake_types_t *types, const cake_edit_t *edits, size_t count,
                                          const cake_write_options_t *options, cake_done_fn fn, void *arg);

/* Starts cake_types_expire without blocking. fn receives the result. */
CAKE_API int cake_types_expire_async(cake_types_t *types, cake_kind_t kind, cake_key_t key, uint64_t ttl_ms,
                                     cake_consistency_t level, cake_done_fn fn, void *arg);

/* Starts cake_types_ends without blocking. fn receives the result, and the expiry time in Unix milliseconds as its
 * value argument. */
CAKE_API int cake_types_ends_async(cake_types_t *types, cake_kind_t kind, cake_key_t key, cake_counter_fn fn,
                                   void *arg);

/* ---- Maps and sets ----------------------------------------------------------------------------------------------- */

/* Puts and deletes count fields of a map in one atomic write. The key of each edit is a field name. Conditions, TTLs
 * and limits work as in cake_store_write. options and result may be NULL.
 *
 * The call blocks. Returns 0, CAKE_ECONFLICT if a condition is not met, CAKE_EINVAL if count is 0, or a store error. */
CAKE_API int cake_map_write(cake_types_t *types, cake_key_t map, const cake_edit_t *fields, size_t count,
                            const cake_write_options_t *options, cake_result_t *result);

/* Sets one field of a map to the len bytes at value, and creates the map if necessary.
 *
 *   cake_map_put(types, cake_key_str("user-7"), cake_key_str("city"), "Oslo", 4, CAKE_QUORUM);
 *
 * The call blocks. Returns 0 or a store error. */
CAKE_API int cake_map_put(cake_types_t *types, cake_key_t map, cake_key_t field, const void *value, size_t len,
                          cake_consistency_t level);

/* Deletes one field of a map. Deleting an unknown field is not an error. The call blocks. Returns 0 or a store
 * error. */
CAKE_API int cake_map_del(cake_types_t *types, cake_key_t map, cake_key_t field, cake_consistency_t level);

/* Reads one field of a map into *doc. The document's key is the field name. The caller frees the document with
 * cake_doc_free. Returns 0, CAKE_ENOTFOUND if the field does not exist, or a store error. */
CAKE_API int cake_map_get(cake_types_t *types, cake_key_t map, cake_key_t field, cake_doc_t **doc);

/* Sets the TTL of one field to ttl_ms milliseconds from now, as cake_store_expire does for a document. A ttl_ms of 0
 * removes the TTL. options and result may be NULL.
 *
 * The call blocks. Returns 0, CAKE_ENOTFOUND if the field does not exist, or a store error. */
CAKE_API int cake_map_expire(cake_types_t *types, cake_key_t map, cake_key_t field, uint64_t ttl_ms,
                             const cake_write_options_t *options, cake_result_t *result);

/* Adds and removes count members of a set in one atomic write, as cake_map_write does for fields. The key of each edit
 * is a member, and its value must be empty.
 *
 * The call blocks. Returns 0, CAKE_EINVAL if a value is not empty, or an error of cake_map_write. */
CAKE_API int cake_set_write(cake_types_t *types, cake_key_t set, const cake_edit_t *members, size_t count,
                            const cake_write_options_t *options, cake_result_t *result);

/* Sets the TTL of one member of a set. The arguments and errors are those of cake_map_expire. The call blocks. */
CAKE_API int cake_set_expire(cake_types_t *types, cake_key_t set, cake_key_t member, uint64_t ttl_ms,
                             const cake_write_options_t *options, cake_result_t *result);

/* Adds one member to a set, and creates the set if necessary.
 *
 *   cake_set_add(types, cake_key_str("admins"), cake_key_str("ada"), CAKE_QUORUM);
 *
 * The call blocks. Returns 0 or a store error. */
CAKE_API int cake_set_add(cake_types_t *types, cake_key_t set, cake_key_t member, cake_consistency_t level);

/* Removes one member from a set. Removing an unknown member is not an error. The call blocks. Returns 0 or a store
 * error. */
CAKE_API int cake_set_del(cake_types_t *types, cake_key_t set, cake_key_t member, cake_consistency_t level);

/* Tests whether a set contains a member. Returns 0 if it does, CAKE_ENOTFOUND if it does not, or a store error. */
CAKE_API int cake_set_has(cake_types_t *types, cake_key_t set, cake_key_t member);

/* Reads one member of a set into *doc, which provides the member's timestamp and expiry time. The caller frees the
 * document with cake_doc_free. Returns 0, CAKE_ENOTFOUND if the set does not contain the member, or a store error. */
CAKE_API int cake_set_get(cake_types_t *types, cake_key_t set, cake_key_t member, cake_doc_t **doc);

/* Calls fn for each field of a map, in bytewise order of the field names. Fields with long names come first, in an
 * order of their own. range restricts the field names, and NULL selects all fields. fn follows the rules of
 * cake_store_scan, and the key of each document is a field name.
 *
 * Returns 0, the first nonzero result of fn, or a store error. */
CAKE_API int cake_map_scan(cake_types_t *types, cake_key_t map, const cake_scan_t *range, cake_doc_fn fn, void *arg);

/* Calls fn for each member of a set. The key of each document is a member. The order, arguments and results are those
 * of cake_map_scan. */
CAKE_API int cake_set_scan(cake_types_t *types, cake_key_t set, const cake_scan_t *range, cake_doc_fn fn, void *arg);

/* Stores the number of fields in *size, or 0 if the map does not exist. The function scans the whole map, so its cost
 * grows with the size of the map. Returns 0 or a store error. */
CAKE_API int cake_map_size(cake_types_t *types, cake_key_t map, uint64_t *size);

/* Stores the number of members in *size, or 0 if the set does not exist. The function scans the whole set, so its cost
 * grows with the size of the set. Returns 0 or a store error. */
CAKE_API int cake_set_size(cake_types_t *types, cake_key_t set, uint64_t *size);

/* Deletes all fields of a map that are older than this call, including fields that only other nodes have, and removes
 * the map's TTL. Clearing is a single write, regardless of the size of the map.
 *
 * The call blocks. Returns 0, CAKE_EVERSION if a replica runs an older version of Datacake that does not support
 * clearing, or a store error. */
CAKE_API int cake_map_clear(cake_types_t *types, cake_key_t map, cake_consistency_t level);

/* Deletes all members of a set that are older than this call. The rules and errors are those of cake_map_clear. The
 * call blocks. */
CAKE_API int cake_set_clear(cake_types_t *types, cake_key_t set, cake_consistency_t level);

/* Starts cake_map_write without blocking. fn receives the result. */
CAKE_API int cake_map_write_async(cake_types_t *types, cake_key_t map, const cake_edit_t *fields, size_t count,
                                  const cake_write_options_t *options, cake_done_fn fn, void *arg);

/* Starts cake_set_write without blocking. fn receives the result. */
CAKE_API int cake_set_write_async(cake_types_t *types, cake_key_t set, const cake_edit_t *members, size_t count,
                                  const cake_write_options_t *options, cake_done_fn fn, void *arg);

/* Starts cake_map_expire without blocking. fn receives the result. */
CAKE_API int cake_map_expire_async(cake_types_t *types, cake_key_t map, cake_key_t field, uint64_t ttl_ms,
                                   const cake_write_options_t *options, cake_done_fn fn, void *arg);

/* Starts cake_set_expire without blocking. fn receives the result. */
CAKE_API int cake_set_expire_async(cake_types_t *types, cake_key_t set, cake_key_t member, uint64_t ttl_ms,
                                   const cake_write_options_t *options, cake_done_fn fn, void *arg);

/* Starts cake_map_clear without blocking. fn receives the result. */
CAKE_API int cake_map_clear_async(cake_types_t *types, cake_key_t map, cake_consistency_t level, cake_done_fn fn,
                                  void *arg);

/* Starts cake_set_clear without blocking. fn receives the result. */
CAKE_API int cake_set_clear_async(cake_types_t *types, cake_key_t set, cake_consistency_t level, cake_done_fn fn,
                                  void *arg);

/* ---- Sorted sets ------------------------------------------------------------------------------------------------- */

/* Puts and deletes count members of a sorted set in one atomic write, as cake_map_write does for fields. The key of
 * each edit is a member. The value of each put points to the member's score, a double, and len is sizeof(double).
 *
 * The call blocks. Returns 0, CAKE_EINVAL if a score is NaN or has the wrong length, or an error of cake_map_write. */
CAKE_API int cake_sorted_write(cake_types_t *types, cake_key_t set, const cake_edit_t *members, size_t count,
                               const cake_write_options_t *options, cake_result_t *result);

/* Adds a member to a sorted set, or changes the member's score. If two nodes set the score of the same member, the
 * later write wins.
 *
 * The call blocks. Returns 0, CAKE_EINVAL if score is NaN, or a store error. */
CAKE_API int cake_sorted_put(cake_types_t *types, cake_key_t set, cake_key_t member, double score,
                             cake_consistency_t level);

/* Removes one member from a sorted set. Removing an unknown member is not an error. The call blocks. Returns 0 or a
 * store error. */
CAKE_API int cake_sorted_del(cake_types_t *types, cake_key_t set, cake_key_t member, cake_consistency_t level);

/* Stores a member's score in *score. Returns 0, CAKE_ENOTFOUND if the sorted set does not contain the member, or a
 * store error. */
CAKE_API int cake_sorted_get(cake_types_t *types, cake_key_t set, cake_key_t member, double *score);

/* Works like cake_sorted_get, and also stores the member's document in *doc. The document provides the member's
 * timestamp and expiry time. Its value is in an internal format. The caller frees the document with cake_doc_free. */
CAKE_API int cake_sorted_get_doc(cake_types_t *types, cake_key_t set, cake_key_t member, double *score,
                                 cake_doc_t **doc);

/* Calls fn for each member of a sorted set, ordered by name instead of by score. The value of each document is the
 * member's score, a double. The function does not load the sorted set into memory. The order, arguments and results are
 * those of cake_map_scan. */
CAKE_API int cake_sorted_scan(cake_types_t *types, cake_key_t set, const cake_scan_t *range, cake_doc_fn fn, void *arg);

/* Sets the TTL of one member of a sorted set. The arguments and errors are those of cake_map_expire. The call
 * blocks. */
CAKE_API int cake_sorted_expire(cake_types_t *types, cake_key_t set, cake_key_t member, uint64_t ttl_ms,
                                const cake_write_options_t *options, cake_result_t *result);

/* Deletes all members of a sorted set that are older than this call. The rules and errors are those of cake_map_clear.
 * The call blocks. */
CAKE_API int cake_sorted_clear(cake_types_t *types, cake_key_t set, cake_consistency_t level);

/* This struct describes one member in the result of cake_sorted_range. */
typedef struct cake_scored {
    cake_slice_t member; /* This is the member's name. */
    double score;        /* This is the member's score. */
    uint64_t place;      /* This is the member's zero-based rank in the whole sorted set, in the requested order. */
} cake_scored_t;

/* This struct selects the members that cake_sorted_range reports. A member of the struct that is zero selects its
 * default. */
typedef struct cake_score_range {
    /* Set this member to sizeof(cake_score_range_t). */
    size_t size;
    /* The call skips this many members at the start of the range. Default: 0. */
    uint64_t skip;
    /* The call reports at most this many members. A value above 100,000 counts as 100,000. Default: 1,000. */
    uint64_t limit;
    /* If this member is true, the highest score comes first and has rank 0. Default: false. */
    bool is_descending;
    /* has_least enables the lower bound, and has_most enables the upper bound. Default: no bounds. */
    bool has_least, has_most;
    /* These are the lowest and the highest score in the range. Both bounds are inclusive. */
    double least, most;
} cake_score_range_t;

/* cake_sorted_range calls a function of this type, on the caller's thread, for each member. *scored is valid only until
 * the function returns. Return 0 to continue. Any other value stops cake_sorted_range, which returns that value. */
typedef int (*cake_scored_fn)(void *arg, const cake_scored_t *scored);

/* Calls fn for the members of a sorted set in the order of their scores. range may be NULL, which selects the defaults.
 *
 *   const cake_score_range_t best = {.size = sizeof best, .limit = 10, .is_descending = true};
 *   cake_sorted_put(types, cake_key_str("players"), cake_key_str("ada"), 1815, CAKE_QUORUM);
 *   cake_sorted_range(types, cake_key_str("players"), &best, print, NULL);
 *
 * The first call to cake_sorted_range, cake_sorted_place or cake_sorted_size loads the whole sorted set into memory,
 * which takes about 150 bytes per member. The memory is freed after five minutes without such a call, or earlier
 * for a small set.
 *
 * The call blocks, and always returns CAKE_EDEADLK on the event loop thread. Otherwise it returns 0, the first nonzero
 * result of fn, CAKE_EINVAL if a bound is NaN, or a store error. */
CAKE_API int cake_sorted_range(cake_types_t *types, cake_key_t set, const cake_score_range_t *range, cake_scored_fn fn,
                               void *arg);

/* Stores a member's zero-based rank in *place. If is_descending is true, the highest score has rank 0. The function
 * blocks and loads the sorted set into memory, as cake_sorted_range does.
 *
 * Returns 0, CAKE_ENOTFOUND if the sorted set does not contain the member, or a store error. */
CAKE_API int cake_sorted_place(cake_types_t *types, cake_key_t set, cake_key_t member, bool is_descending,
                               uint64_t *place);

/* Stores the number of members in *size, or 0 if the sorted set does not exist. The function blocks and loads the
 * sorted set into memory, as cake_sorted_range does. Returns 0 or a store error. */
CAKE_API int cake_sorted_size(cake_types_t *types, cake_key_t set, uint64_t *size);

/* Starts cake_sorted_write without blocking. fn receives the result. */
CAKE_API int cake_sorted_write_async(cake_types_t *types, cake_key_t set, const cake_edit_t *members, size_t count,
                                     const cake_write_options_t *options, cake_done_fn fn, void *arg);

/* Starts cake_sorted_expire without blocking. fn receives the result. */
CAKE_API int cake_sorted_expire_async(cake_types_t *types, cake_key_t set, cake_key_t member, uint64_t ttl_ms,
                                      const cake_write_options_t *options, cake_done_fn fn, void *arg);

/* Starts cake_sorted_clear without blocking. fn receives the result. */
CAKE_API int cake_sorted_clear_async(cake_types_t *types, cake_key_t set, cake_consistency_t level, cake_done_fn fn,
                                     void *arg);

/* ---- Lists ------------------------------------------------------------------------------------------------------- */

/* Calls fn for each item of a list, from the first item to the last. Redis clients create lists, with commands such as
 * RPUSH. The value of each document is the item. Its key is the item's position, an opaque byte string that never
 * changes. To continue a scan, set range->after to a position. The other arguments and the results are those of
 * cake_map_scan. */
CAKE_API int cake_list_scan(cake_types_t *types, cake_key_t list, const cake_scan_t *range, cake_doc_fn fn, void *arg);

/* Stores the number of items in *size, or 0 if the list does not exist. The function scans the whole list. Returns 0 or
 * a store error. */
CAKE_API int cake_list_size(cake_types_t *types, cake_key_t list, uint64_t *size);

/* Puts and deletes count items of a list in one atomic write, as cake_map_write does for fields. The key of each edit
 * is a position that cake_list_scan has reported, for this list or for another one. Use this function to copy a list,
 * or to replace or remove its items. An item cannot have a TTL of its own.
 *
 * The call blocks. Returns 0, CAKE_EINVAL if a key is not a position or an edit has a TTL, or an error of
 * cake_map_write. */
CAKE_API int cake_list_write(cake_types_t *types, cake_key_t list, const cake_edit_t *items, size_t count,
                             const cake_write_options_t *options, cake_result_t *result);

/* Deletes all items of a list that are older than this call. The rules and errors are those of cake_map_clear. The call
 * blocks. */
CAKE_API int cake_list_clear(cake_types_t *types, cake_key_t list, cake_consistency_t level);

/* Returns whether these bytes have the form of a position in a list. */
CAKE_API bool cake_list_is_position(cake_slice_t bytes);

/* Starts cake_list_write without blocking. fn receives the result. */
CAKE_API int cake_list_write_async(cake_types_t *types, cake_key_t list, const cake_edit_t *items, size_t count,
                                   const cake_write_options_t *options, cake_done_fn fn, void *arg);

/* Starts cake_list_clear without blocking. fn receives the result. */
CAKE_API int cake_list_clear_async(cake_types_t *types, cake_key_t list, cake_consistency_t level, cake_done_fn fn,
                                   void *arg);

/* ---- Listing counters and collections ---------------------------------------------------------------------------- */

/* This struct describes one counter or collection in a listing. */
typedef struct cake_listed {
    cake_slice_t key; /* This is the key of the counter or collection. */
    int64_t value;    /* This is the value of a counter, or 0 for a collection. */
    uint64_t ends_ms; /* This is the expiry time in Unix milliseconds, or 0 if there is no TTL. */
} cake_listed_t;

/* A listing calls a function of this type, on the caller's thread, for each entry. *listed is valid only until the
 * function returns. The function may use the store and the cake_types_t handle, but must not close them. Return 0 to
 * continue. Any other value stops the listing, which returns that value. */
typedef int (*cake_listed_fn)(void *arg, const cake_listed_t *listed);

/* Calls fn for each counter or collection of the given kind in the keyspace, in bytewise order of their
 * keys. range restricts the keys, and NULL selects all keys. On the event loop thread, this function works only with
 * the in-memory storage backend.
 *
 * Returns 0, the first nonzero result of fn, or a store error. */
CAKE_API int cake_types_list(cake_types_t *types, cake_kind_t kind, const cake_scan_t *range, cake_listed_fn fn,
                             void *arg);

/* Calls fn for each key that begins with prefix and holds data that only Redis clients can read. Other listings omit
 * this data, which consists of strings whose key is empty or begins with the byte 0xFF, and elements with an empty
 * name.
 *
 * One call examines a few hundred keys, and place is a cursor for the next call. Set *place_len to 0 before the first
 * call. Then call the function again with the same place and *place_len, until it sets *place_len to 0.
 *
 * Returns 0, the first nonzero result of fn, CAKE_EINVAL if the cursor is invalid, or a store error. */
CAKE_API int cake_types_redis_only(cake_types_t *types, cake_slice_t prefix, uint8_t place[CAKE_KEY_MAX],
                                   size_t *place_len, cake_listed_fn fn, void *arg);

/* Works like cake_types_redis_only, but also reports every list. Use this function if your program does not read
 * lists. */
CAKE_API int cake_types_unlisted(cake_types_t *types, cake_slice_t prefix, uint8_t place[CAKE_KEY_MAX],
                                 size_t *place_len, cake_listed_fn fn, void *arg);

/* Checks whether the keys that begin with the byte 0xFF all belong to counters and collections, by a sample of those
 * keys. Returns 0 if they do, CAKE_ECONFLICT if the application has such keys too, or an error of cake_store_scan.
 * Counters and collections work in both cases. */
CAKE_API int cake_types_allowed(cake_store_t *store, const char *keyspace);

/* These values say what a document of cake_store_scan holds. */
typedef enum cake_doc_role {
    /* The document belongs to the application. */
    CAKE_DOC_PLAIN,
    /* The document is an element, unless the application has written the same bytes itself. */
    CAKE_DOC_ELEMENT,
    /* The document is data that cake_types_redis_only reports, unless the application has written the same bytes. */
    CAKE_DOC_REDIS_ONLY,
    /* The document is a counter share, the TTL of a collection, or an element in an internal encoding. */
    CAKE_DOC_INTERNAL
} cake_doc_role_t;

/* Returns the role of a document, which must have been read with its value. Any thread may call this function. */
CAKE_API cake_doc_role_t cake_types_role(const cake_doc_t *doc);

/* ---- Watching counters and collections --------------------------------------------------------------------------- */

/* This struct describes a change to a counter or collection. cake_types_change fills it in. Its slices point into the
 * struct itself and into the cake_change_t, so they are valid only as long as both exist. */
typedef struct cake_typed_change {
    /* This is the data type that changed. */
    cake_kind_t kind;
    /* This is the key of the counter or collection. */
    cake_slice_t key;
    /* This is the name of the field or member that changed. It is empty if a counter changed, if the change affects the
     * whole collection (see is_cleared and ends_ms), or if an element with a long name was deleted. */
    cake_slice_t name;
    /* This member is true if the whole counter or collection was cleared. */
    bool is_cleared;
    /* If the TTL of the whole counter or collection changed, this is the new expiry time in Unix milliseconds. It is 0
     * if the TTL was removed, and for all other changes. */
    uint64_t ends_ms;
    /* This member is true if a Redis client incremented the field or score. Read the element to get its new value. */
    bool is_added;
    /* This member is true if the change affects a list, or nothing that the functions in this header can read. Ignore
     * such a change. */
    bool is_silent;
    /* If a field was put, this is its new value. */
    cake_slice_t value;
    /* If a member of a sorted set was put, this is its new score. */
    double score;
    /* This internal buffer holds the bytes of key. Do not use it directly. */
    uint8_t room[CAKE_KEY_MAX];
} cake_typed_change_t;

/* Decodes a change that a watch of the store has reported. Returns true and fills in *out if the change belongs to a
 * counter or collection. Returns false if the change belongs to an ordinary document. The call does not block, and any
 * thread may make it. */
CAKE_API bool cake_types_change(const cake_change_t *change, cake_typed_change_t *out);

#ifdef __cplusplus
}
#endif
#endif
