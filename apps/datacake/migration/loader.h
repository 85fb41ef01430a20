/* loader.h turns the keys of an RDB file or of DUMP into commands for the target.
 *
 * A consistent database receives a small value as one RESTORE, without decoding. Large values and the other modes
 * receive the elements in commands of bounded size, so memory does not depend on the size of a collection. */
#ifndef DATACAKE_APP_LOADER_H
#define DATACAKE_APP_LOADER_H

#include "migration/sorter.h"
#include "redis_client/target.h"

#include <datacake/rdb.h>

/* These arguments of a variadic command are being collected. */
typedef struct argument_list {
    text_t bytes;
    size_t count;
    unsigned db;
} argument_list_t;

typedef struct data_size {
    uint64_t keys;
    uint64_t elements;
    uint64_t bytes; /* The names and values have this many bytes without any overhead. */
} data_size_t;

/* To initialize a loader, set `target` and leave the other members zero. */
typedef struct loader {
    target_t *target;
    const cake_rdb_record_t *key; /* The elements of this key are being visited. */
    argument_list_t elements;     /* These are the arguments of RPUSH, SADD, ZADD or HSET for that key. */
    sorter_t members;             /* These members or fields of that key are held back. */
    sorter_t small_keys;          /* These whole keys of one consistent database are held back. */
    argument_list_t strings;      /* These are the arguments of MSET for the small keys. */
    text_t group;                 /* This is the name of the current consumer group. */
    bool has_begun;               /* A command for that key has been queued. */
    bool has_entries;             /* The current stream has received an entry. */
    uint64_t length;              /* The key has had this many elements so far. */
    uint64_t expiring_fields;     /* So many of them have their own TTL. */
    text_t staged;                /* A large collection is being written under this temporary name. */
    unsigned staged_db;
    data_size_t *size; /* loader_check adds the elements to this size. */
    /* The caller may set the next two members. A consistent database then receives a value up to this size with one
     * RESTORE, and a larger value under a temporary name first. A key that appears in one step is left alone if it
     * exists. In the mode data, that requires is_backdated. */
    size_t atomic_bytes;
    bool keeps_existing;
    bool is_backdated; /* The caller has sent CLIENT BACKDATE, so the node refuses to change the keys of clients. */
    bool is_kept;      /* The latest reply to the first command of a key has left that key alone. */
    uint64_t kept;     /* This many keys have been left alone. */
    bool is_restoring; /* No client sees the target yet, so no key needs a temporary name. */
} loader_t;

void loader_free(loader_t *loader);

/* This text follows the advice to change the mode of a database. */
#define USE_CONSISTENT "run datacake config set db.%u consistent (before version 0.5.0, use --redis-db %u=consistent)"

/* Returns true if the target has a database with this number. */
bool loader_check_db(target_t *target, uint64_t db);

/* Returns true if the target accepts a string or an element of this length. */
bool loader_check_size(target_t *target, const cake_rdb_record_t *key, size_t len);

/* Reads the value of the reader's current key. Returns CAKE_ECANCELED after it has set the target's problem, and
 * otherwise the result of the reader. loader_check only checks that the target can hold the key, and measures it. */
int loader_check(target_t *target, cake_rdb_reader_t *reader, const cake_rdb_record_t *key, data_size_t *size);
int loader_read(loader_t *loader, cake_rdb_reader_t *reader, const cake_rdb_record_t *key);

/* After a failure of loader_read, tries to delete its temporary key. The function may overwrite the problem. */
void loader_abandon(loader_t *loader);

/* Deletes the temporary key that a killed loader may have left for this key. The result is that of loader_read. */
int loader_delete_staged(target_t *target, const cake_rdb_record_t *key);

/* Replaces a key with the value of a DUMP payload. */
bool loader_restore(loader_t *loader, const cake_rdb_record_t *key, cake_slice_t dump);

/* Deletes a key. A name that is too long for the database is allowed. */
bool loader_delete(target_t *target, unsigned db, cake_slice_t name);

/* An import or migration that copies function libraries shows this warning. */
#define LOADER_LIBRARY_WARNING                                                                                         \
    "in Datacake, the variables of a function library keep no state between calls; keep such state in keys"

/* Loads a function library, and replaces a library of the same name. */
bool loader_add_library(target_t *target, cake_slice_t code);

/* Deletes a function library if it exists. */
bool loader_delete_library(target_t *target, cake_slice_t name);

/* Queues the keys that loader_read and loader_restore have held back. */
bool loader_flush(loader_t *loader);

#endif
