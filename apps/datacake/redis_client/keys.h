/* keys.h reads keys with their values from Redis or Datacake, in batches of bounded size.
 *
 * A caller fills a page with names, for example from SCAN. keys_probe learns the type and the size of each key.
 * keys_queue then adds the reads for as many keys as fit into one transaction. */
#ifndef DATACAKE_APP_REDIS_CLIENT_KEYS_H
#define DATACAKE_APP_REDIS_CLIENT_KEYS_H

#include "redis_client/link.h"

#include <datacake/rdb.h>

/* A server reads a value in one of these ways. */
typedef enum value_form {
    VALUE_DUMP,     /* DUMP works for all types, but the modes data and cache do not have it. */
    VALUE_ELEMENTS, /* GET, LRANGE, SMEMBERS, ZRANGE or HGETALL returns the value. */
    VALUE_LENGTH    /* Only the length of the value is read. */
} value_form_t;

typedef struct probed_key {
    cake_slice_t name;
    cake_rdb_type_t type; /* A key that does not exist counts as a string. */
    uint64_t bytes;       /* This is the server's estimate of the memory of the key. */
} probed_key_t;

/* A page whose members are all zero is empty. */
typedef struct key_page {
    redisReply *owner; /* The names point into this reply. */
    probed_key_t *keys;
    size_t count;
    size_t next; /* The keys before this index have been read. */
} key_page_t;

/* Replaces the keys of the page with an array of names, which is part of `owner`. The page frees `owner`. */
bool page_fill(key_page_t *page, redisReply *owner, const redisReply *names, problem_t *problem);
void page_free(key_page_t *page);

/* Fills the page with the next keys of the selected database, and updates the cursor. `pattern` is that of MATCH. */
bool keys_scan(redis_link_t *link, uint64_t *cursor, cake_slice_t pattern, key_page_t *page);

/* Keeps only the keys of the page that exist on the server, or only the other keys if `must_exist` is false. */
bool page_filter(redis_link_t *link, key_page_t *page, bool must_exist);

/* Sets the types of the keys, and also their sizes if wants_sizes is true. */
bool keys_probe(redis_link_t *link, probed_key_t *keys, size_t count, bool wants_sizes);

/* Returns how many of the page's unread keys should be read together. The result is 0 only at the end of the page. */
size_t page_batch_size(const key_page_t *page);

/* Queues two commands, which read the expiry time and the value of a key. */
void key_queue_read(redis_link_t *link, const probed_key_t *key, const char *expiry_command, value_form_t form);

/* The caller has queued MULTI and `count` commands. This function adds EXEC, and leaves its array in link->reply. */
bool keys_execute(redis_link_t *link, size_t count);

/* Works like keys_execute for a transaction whose EXEC has been queued. */
bool keys_receive(redis_link_t *link, size_t count);

/* Calls `visit` for each element in a reply of the form VALUE_ELEMENTS. Returns 0 or the error of `visit`. */
int value_visit(const redisReply *value, cake_rdb_type_t type, cake_rdb_visit_fn visit, void *arg);

#endif
