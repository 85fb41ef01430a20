/* datacake/types.h: values that merge: counters, maps and sets. They live in any keyspace of a store, beside its
 * documents. Nodes may change one at the same time, also while they are cut off from each other: what they add to a
 * counter adds up, and maps and sets have what each of them has put there.
 *
 *   cake_types_t *types;
 *   int64_t visitors;
 *   cake_types_open(store, "site", NULL, &types);
 *   cake_counter_add(types, cake_key_str("visitors"), 1, CAKE_NONE, &visitors);
 *   cake_types_close(types);
 *
 * What to know first
 *   - A call answers by what this node knows. What others add arrives within moments, or once they can be reached.
 *   - Setting and deleting take what this node has seen. What others have added meanwhile counts on top of it.
 *     While this node does so, its other changes of the counter wait.
 *   - cake_store_drop takes counters, too. It may take what others add to them until they have heard of it.
 *   - Threads, callbacks and errors are those of store.h. An addition that ends with CAKE_ECONSISTENCY counts; after an
 *     error of the storage it may count. So who tries these again may add twice. After all other errors nothing was
 *     added.
 *   - All of them are documents whose keys begin with byte FF: so scans and watches of the store tell them. Do not
 *     write such keys yourself. */
#ifndef DATACAKE_TYPES_H
#define DATACAKE_TYPES_H

#include <datacake/store.h>

#ifdef __cplusplus
extern "C" {
#endif

typedef struct cake_types cake_types_t;

/* A member that is zero has the default, in parentheses. */
typedef struct cake_types_options {
    size_t size;
    size_t cached; /* (65,536) counters that are kept in memory; others are read when they are needed */
} cake_types_options_t;

#define CAKE_TYPES_OPTIONS_INIT CAKE_SIZED(cake_types_options_t)

/* options may be NULL. Open it once and use it from all threads: counters take less room then. If the keyspace has
 * other documents whose keys begin with byte FF, it stays as it is, and calls return CAKE_ECONFLICT. */
CAKE_API int cake_types_open(cake_store_t *store, const char *keyspace, const cake_types_options_t *options,
                             cake_types_t **types);
/* Waits until calls under way have ended. cake_node_stop does this, too; who closes the store alone has to close its
 * types first. NULL allowed. CAKE_EDEADLK on the loop thread. */
CAKE_API int cake_types_close(cake_types_t *types);

/* ---- when a whole one ends ------------------------------------------------------------------------------------------
 *
 *   cake_types_expire(types, CAKE_MAP, cake_key_str("session-7"), 1800000, CAKE_NONE);
 *
 * All that was written to it before that time is gone then, on every node. Writing to it changes nothing about that,
 * but setting, deleting and clearing do: what begins anew has no end. So does what is written after the end. */
typedef enum cake_kind { CAKE_COUNTER, CAKE_MAP, CAKE_SET, CAKE_SORTED } cake_kind_t;

/* ttl_ms: from now on; 0: it stays. Of two calls the later one counts. CAKE_ENOTFOUND; CAKE_EINVAL: more than
 * CAKE_TTL_MAX_MS; CAKE_EVERSION: a replica is of a version that does not know this. */
CAKE_API int cake_types_expire(cake_types_t *types, cake_kind_t kind, cake_key_t key, uint64_t ttl_ms,
                               cake_consistency_t level);
CAKE_API int cake_types_ends(cake_types_t *types, cake_kind_t kind, cake_key_t key, uint64_t *unix_ms); /* 0: never */

/* ---- counters: whole numbers of 64 bits -------------------------------------------------------------------------- */

/* by may be negative. *now (may be NULL) is the sum afterwards. A counter that does not exist begins at 0.
 * CAKE_ETOOBIG: the sum would pass 64 bits; CAKE_EINVAL: the key is longer than some 490 bytes. */
CAKE_API int cake_counter_add(cake_types_t *types, cake_key_t key, int64_t by, cake_consistency_t level, int64_t *now);
CAKE_API int cake_counter_get(cake_types_t *types, cake_key_t key, int64_t *value); /* CAKE_ENOTFOUND */
CAKE_API int cake_counter_set(cake_types_t *types, cake_key_t key, int64_t value, cake_consistency_t level);
CAKE_API int cake_counter_del(cake_types_t *types, cake_key_t key, cake_consistency_t level);

/* To clients of Redis a number is the sum of a document and the counter of its key. *doc is that document, or NULL, and
 * becomes what they read, with the timestamp of its last change; it stays if it is no number, or there is no counter.
 * On the loop thread this works only with the storage in memory. */
CAKE_API int cake_counter_sum(cake_types_t *types, cake_key_t key, cake_doc_t **doc);

/* On the loop thread. value: as the blocking call gives it, 0 after an error. *result is valid for the call. */
typedef void (*cake_counter_fn)(const cake_result_t *result, int64_t value, void *arg);

CAKE_API int cake_counter_add_async(cake_types_t *types, cake_key_t key, int64_t by, cake_consistency_t level,
                                    cake_counter_fn fn, void *arg);
CAKE_API int cake_counter_get_async(cake_types_t *types, cake_key_t key, cake_counter_fn fn, void *arg);
CAKE_API int cake_counter_set_async(cake_types_t *types, cake_key_t key, int64_t value, cake_consistency_t level,
                                    cake_counter_fn fn, void *arg);
CAKE_API int cake_counter_del_async(cake_types_t *types, cake_key_t key, cake_consistency_t level, cake_counter_fn fn,
                                    void *arg);

CAKE_API int cake_types_expire_async(cake_types_t *types, cake_kind_t kind, cake_key_t key, uint64_t ttl_ms,
                                     cake_consistency_t level, cake_done_fn fn, void *arg);
/* value: Unix ms */
CAKE_API int cake_types_ends_async(cake_types_t *types, cake_kind_t kind, cake_key_t key, cake_counter_fn fn,
                                   void *arg);

/* ---- maps and sets --------------------------------------------------------------------------------------------------
 * Each field of a map, and each member of a set, is a document of its own. So nodes may change different ones at the
 * same time, and a change costs the same however many there are. Of two changes of one field the later one stays.
 *
 *   cake_map_put(types, cake_key_str("user-7"), cake_key_str("city"), "Oslo", 4, CAKE_QUORUM);
 *   cake_set_add(types, cake_key_str("admins"), cake_key_str("ada"), CAKE_QUORUM);
 *
 *   - A map begins with its first field, and ends with its last one. A set does so, too.
 *   - The key has at most 450 bytes, and neither it nor the name of a field or member is empty: else CAKE_EINVAL.
 *     A name is long if both have more than some 500 bytes together. It then counts as a part of the value.
 *   - One key may have a counter, a map and a set. They have nothing to do with each other.
 *   - Errors are those of store.h. Until the node has caught up, calls on the loop may return CAKE_ENOTJOINED.
 *   - Once clients of Redis have added to a field or a score in the keyspace, writes to maps and sorted sets read
 *     first. On the loop thread that works only with the storage in memory: else CAKE_EDEADLK. */

/* The documents of a call are fields, with all that store.h says of edits, conditions and times to live. */
CAKE_API int cake_map_write(cake_types_t *types, cake_key_t map, const cake_edit_t *fields, size_t count,
                            const cake_write_options_t *options, cake_result_t *result);
CAKE_API int cake_map_put(cake_types_t *types, cake_key_t map, cake_key_t field, const void *value, size_t len,
                          cake_consistency_t level);
CAKE_API int cake_map_del(cake_types_t *types, cake_key_t map, cake_key_t field, cake_consistency_t level);
/* The key of the document is the field. CAKE_ENOTFOUND */
CAKE_API int cake_map_get(cake_types_t *types, cake_key_t map, cake_key_t field, cake_doc_t **doc);

/* Changes when a field ends, as cake_store_expire does. */
CAKE_API int cake_map_expire(cake_types_t *types, cake_key_t map, cake_key_t field, uint64_t ttl_ms,
                             const cake_write_options_t *options, cake_result_t *result);

/* Members are written as fields are. Their values are empty, or else CAKE_EINVAL. */
CAKE_API int cake_set_write(cake_types_t *types, cake_key_t set, const cake_edit_t *members, size_t count,
                            const cake_write_options_t *options, cake_result_t *result);
CAKE_API int cake_set_expire(cake_types_t *types, cake_key_t set, cake_key_t member, uint64_t ttl_ms,
                             const cake_write_options_t *options, cake_result_t *result);
CAKE_API int cake_set_add(cake_types_t *types, cake_key_t set, cake_key_t member, cake_consistency_t level);
CAKE_API int cake_set_del(cake_types_t *types, cake_key_t set, cake_key_t member, cake_consistency_t level);
CAKE_API int cake_set_has(cake_types_t *types, cake_key_t set, cake_key_t member); /* 0, or CAKE_ENOTFOUND */
/* The same, with its timestamp and when it ends. */
CAKE_API int cake_set_get(cake_types_t *types, cake_key_t set, cake_key_t member, cake_doc_t **doc);

/* The fields, or members, in bytewise order of their names; long names come before the others, in an order of their
 * own. range is about names, and may be NULL: all. fn is as in cake_store_scan; its documents have names for keys. */
CAKE_API int cake_map_scan(cake_types_t *types, cake_key_t map, const cake_scan_t *range, cake_doc_fn fn, void *arg);
CAKE_API int cake_set_scan(cake_types_t *types, cake_key_t set, const cake_scan_t *range, cake_doc_fn fn, void *arg);
/* How many there are. This counts them one by one. */
CAKE_API int cake_map_size(cake_types_t *types, cake_key_t map, uint64_t *size);
CAKE_API int cake_set_size(cake_types_t *types, cake_key_t set, uint64_t *size);

/* Deletes all fields, or members, that are older than this call, also those that only other nodes have. It is one
 * write, however many there are. CAKE_EVERSION: a replica is of a version that does not know this. */
CAKE_API int cake_map_clear(cake_types_t *types, cake_key_t map, cake_consistency_t level);
CAKE_API int cake_set_clear(cake_types_t *types, cake_key_t set, cake_consistency_t level);

CAKE_API int cake_map_write_async(cake_types_t *types, cake_key_t map, const cake_edit_t *fields, size_t count,
                                  const cake_write_options_t *options, cake_done_fn fn, void *arg);
CAKE_API int cake_set_write_async(cake_types_t *types, cake_key_t set, const cake_edit_t *members, size_t count,
                                  const cake_write_options_t *options, cake_done_fn fn, void *arg);
CAKE_API int cake_map_expire_async(cake_types_t *types, cake_key_t map, cake_key_t field, uint64_t ttl_ms,
                                   const cake_write_options_t *options, cake_done_fn fn, void *arg);
CAKE_API int cake_set_expire_async(cake_types_t *types, cake_key_t set, cake_key_t member, uint64_t ttl_ms,
                                   const cake_write_options_t *options, cake_done_fn fn, void *arg);
CAKE_API int cake_map_clear_async(cake_types_t *types, cake_key_t map, cake_consistency_t level, cake_done_fn fn,
                                  void *arg);
CAKE_API int cake_set_clear_async(cake_types_t *types, cake_key_t set, cake_consistency_t level, cake_done_fn fn,
                                  void *arg);

/* ---- sorted sets ----------------------------------------------------------------------------------------------------
 * Sets whose members have a score. A member is a document of its own here, too: of two scores that it gets the later
 * one stays.
 *
 *   const cake_score_range_t best = {.size = sizeof best, .limit = 10, .is_descending = true};
 *   cake_sorted_put(types, cake_key_str("players"), cake_key_str("ada"), 1815, CAKE_QUORUM);
 *   cake_sorted_range(types, cake_key_str("players"), &best, print, NULL);
 *
 * Who asks for places, ranges or the size of a set has this node keep it in memory, with some 150 bytes for a member,
 * until others are asked for. The first such call reads all of it. These calls wait, so on the loop thread they return
 * CAKE_EDEADLK. */

/* The value of each member is a double, but no NaN. */
CAKE_API int cake_sorted_write(cake_types_t *types, cake_key_t set, const cake_edit_t *members, size_t count,
                               const cake_write_options_t *options, cake_result_t *result);
CAKE_API int cake_sorted_put(cake_types_t *types, cake_key_t set, cake_key_t member, double score,
                             cake_consistency_t level);
CAKE_API int cake_sorted_del(cake_types_t *types, cake_key_t set, cake_key_t member, cake_consistency_t level);
CAKE_API int cake_sorted_get(cake_types_t *types, cake_key_t set, cake_key_t member,
                             double *score); /* CAKE_ENOTFOUND */
/* The same, with the document, whose value is of no use: its timestamp, and when it ends. */
CAKE_API int cake_sorted_get_doc(cake_types_t *types, cake_key_t set, cake_key_t member, double *score,
                                 cake_doc_t **doc);
/* By name, as cake_set_scan: for this the set need not be in memory. The value of a document is its score, a double. */
CAKE_API int cake_sorted_scan(cake_types_t *types, cake_key_t set, const cake_scan_t *range, cake_doc_fn fn, void *arg);
CAKE_API int cake_sorted_expire(cake_types_t *types, cake_key_t set, cake_key_t member, uint64_t ttl_ms,
                                const cake_write_options_t *options, cake_result_t *result);
CAKE_API int cake_sorted_clear(cake_types_t *types, cake_key_t set, cake_consistency_t level);

typedef struct cake_scored {
    cake_slice_t member;
    double score;
    uint64_t place; /* from 0 */
} cake_scored_t;

/* A member that is zero has the default, in parentheses. */
typedef struct cake_score_range {
    size_t size;
    uint64_t skip;      /* members of the range */
    uint64_t limit;     /* (1,000) at most 100,000 */
    bool is_descending; /* the highest score comes first, and has place 0 */
    bool has_least, has_most;
    double least, most; /* scores; they belong to the range */
} cake_score_range_t;

/* Return 0 to go on; anything else ends the call, which returns it. Valid for the call. */
typedef int (*cake_scored_fn)(void *arg, const cake_scored_t *scored);

/* range may be NULL. */
CAKE_API int cake_sorted_range(cake_types_t *types, cake_key_t set, const cake_score_range_t *range, cake_scored_fn fn,
                               void *arg);
CAKE_API int cake_sorted_place(cake_types_t *types, cake_key_t set, cake_key_t member, bool is_descending,
                               uint64_t *place); /* CAKE_ENOTFOUND */
CAKE_API int cake_sorted_size(cake_types_t *types, cake_key_t set, uint64_t *size);

CAKE_API int cake_sorted_write_async(cake_types_t *types, cake_key_t set, const cake_edit_t *members, size_t count,
                                     const cake_write_options_t *options, cake_done_fn fn, void *arg);
CAKE_API int cake_sorted_expire_async(cake_types_t *types, cake_key_t set, cake_key_t member, uint64_t ttl_ms,
                                      const cake_write_options_t *options, cake_done_fn fn, void *arg);
CAKE_API int cake_sorted_clear_async(cake_types_t *types, cake_key_t set, cake_consistency_t level, cake_done_fn fn,
                                     void *arg);

/* ---- what there is ------------------------------------------------------------------------------------------------*/

typedef struct cake_listed {
    cake_slice_t key;
    int64_t value;    /* of a counter */
    uint64_t ends_ms; /* Unix; 0: never */
} cake_listed_t;

/* Return 0 to go on; anything else ends the call, which returns it. *listed is valid for the call. It may call the
 * store and types, but close neither. */
typedef int (*cake_listed_fn)(void *arg, const cake_listed_t *listed);

/* The counters, maps, sets or sorted sets of the keyspace, in bytewise order of their keys. range is about these keys,
 * and may be NULL: all. On the loop thread it works only with the storage in memory. */
CAKE_API int cake_types_list(cake_types_t *types, cake_kind_t kind, const cake_scan_t *range, cake_listed_fn fn,
                             void *arg);
/* The keys with this prefix of which listings leave something out, since only clients of Redis can read it: lists,
 * strings whose key is empty or begins with byte FF, and maps and sets that have an empty name. One call looks at
 * some hundred keys. *place_len is 0 for the first; call again with the place that it has left, until that is 0. */
CAKE_API int cake_types_unlisted(cake_types_t *types, cake_slice_t prefix, uint8_t place[CAKE_KEY_MAX],
                                 size_t *place_len, cake_listed_fn fn, void *arg);
/* Whether documents of this keyspace whose keys begin with byte FF, if there are any, belong to types. CAKE_ECONFLICT:
 * they are a program's own, and the keyspace takes no types. */
CAKE_API int cake_types_allowed(cake_store_t *store, const char *keyspace);

/* ---- what changes -------------------------------------------------------------------------------------------------*/

typedef struct cake_typed_change {
    cake_kind_t kind;
    cake_slice_t key; /* these are valid as long as this struct and the change are */
    /* Of the field or member. Empty: a counter has changed, or the whole as the next two say, or one with a long name
     * is gone. */
    cake_slice_t name;
    bool is_cleared;
    uint64_t ends_ms;   /* Unix; 0: never */
    bool is_added;      /* a client of Redis has added to the field or score: read it for the sum */
    bool is_silent;     /* nothing has changed that these calls show: pass it over */
    cake_slice_t value; /* of a field that was put */
    double score;       /* of a member that was put */
    uint8_t room[CAKE_KEY_MAX];
} cake_typed_change_t;

/* What a change is about that a watch of the store tells. False: about a document. Any thread. */
CAKE_API bool cake_types_change(const cake_change_t *change, cake_typed_change_t *out);

#ifdef __cplusplus
}
#endif
#endif
