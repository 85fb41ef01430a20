/* for_server.h declares what a restore needs. The functions that read a backup need no store, and block. */
#ifndef CAKE_TYPES_API_FOR_SERVER_H
#define CAKE_TYPES_API_FOR_SERVER_H

#include <datacake/storage.h>
#include <datacake/types.h>

/* A document and a counter have one element with an empty name. The value of a counter is a decimal number. */
typedef struct cake__stored_element {
    cake_slice_t key;
    bool is_document;
    cake_kind_t kind; /* This member applies unless the key is a document. */
    uint64_t key_expires_ms;
    cake_slice_t name, value; /* The name of a list item is its position. */
    double score;
    uint64_t expires_ms;
} cake__stored_element_t;

typedef struct cake__stored_keyspace {
    cake_storage_t *storage;
    const char *name;
    /* If this number is not 0, cake__stored_keyspace_add_page has filled the backend. Otherwise it is a store's. */
    uint64_t added_pages;
    uint64_t added_records;
    /* In a Redis database, a document and the counter with the same key are one string. */
    bool is_redis;
    uint64_t now_ms; /* Data that has expired at this time is left out. */
    bool (*selects)(void *arg, cake_slice_t key);
    /* The elements of a key arrive together, and the keys of each type arrive in order. A nonzero result stops. */
    int (*visit)(void *arg, const cake__stored_element_t *element);
    void *arg;
} cake__stored_keyspace_t;

/* Stores the selected records of a page of a sharded keyspace in a scratch backend. That backend sorts the records, so
 * a key that spans several pages is read as a whole. Returns 0, CAKE_EPARSE, CAKE_ENOMEM or the backend's error. */
int cake__stored_keyspace_add_page(cake__stored_keyspace_t *keyspace, cake_slice_t page);

/* Visits the selected keys. Returns 0, the result of `visit`, or an error. */
int cake__stored_keyspace_read(const cake__stored_keyspace_t *keyspace);

/* Works like cake_counter_set_async. If options->as_of is set, a counter that exists keeps its value. */
CAKE_API int cake__counter_write_async(cake_types_t *types, cake_key_t key, int64_t value,
                                       const cake_write_options_t *options, cake_counter_fn fn, void *arg);

#endif
