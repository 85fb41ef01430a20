/* destination_redis.c writes batches to a Redis database. A batch is encoded as an RDB file, which the loader reads. */
#include "migration/destination.h"

#include "common/clock.h"
#include "migration/address.h"
#include "migration/capacity.h"
#include "migration/loader.h"

#include <stdlib.h>
#include <time.h>

#define ATOMIC_BYTES    (16u << 20)
#define ATOMIC_ELEMENTS 30000u /* A transaction in the modes data and cache can write this many elements of any type. */
#define FENCE_WAIT_MS   60000u
#define FENCE_POLL_NS   50000000

typedef struct {
    destination_t base;
    unsigned db;
    node_addresses_t addresses;
    problem_t problem;
    loader_t loader;
    cake_rdb_writer_t *writer; /* The writer is NULL between batches. */
    size_t read_at;
    data_size_t size;    /* The checked keys have this size. */
    uint64_t room_bytes; /* The database had this much room below maxmemory at the first check. */
    bool knows_room;
    size_t answered; /* This many keys of the batch have been probed. */
} database_t;

static int report(const database_t *database, int err)
{
    const problem_t *problem = &database->problem;
    if (err == CAKE_ECANCELED)
        return fail(database->base.args, problem->kind == PROBLEM_NODE_DOWN ? EXIT_UNREACHABLE : EXIT_OTHER, "%s",
                    problem->message);
    return err == 0 ? 0 : fail(database->base.args, EXIT_OTHER, "cannot encode the keys: %s", cake_strerror(err));
}

static int append_bytes(void *arg, const void *data, size_t len)
{
    text_t *values = arg;
    text_append(values, data, len);
    return values->failed ? CAKE_ENOMEM : 0;
}

static int take_bytes(void *arg, void *data, size_t capacity, size_t *len)
{
    database_t *database = arg;
    const text_t *values = &database->base.batch.values;
    *len = values->len - database->read_at < capacity ? values->len - database->read_at : capacity;
    memcpy(data, values->data + database->read_at, *len);
    database->read_at += *len;
    return 0;
}

static int add_element(destination_t *destination, bool is_first, const cake_rdb_element_t *element)
{
    database_t *database = (database_t *)destination;
    key_batch_t *batch = &destination->batch;
    batch_key_t *key = &batch->keys[batch->count - 1];
    const cake_rdb_record_t record = {.name = batch_name(batch, batch->count - 1),
                                      .type = key->type,
                                      .db = database->db,
                                      .expires_ms = key->expires_ms};
    int err = 0;
    if (element->expires_ms != 0 && key->type != CAKE_RDB_HASH)
        return fail(destination->args, EXIT_OTHER,
                    "key %s has a member with a TTL, which Redis commands cannot write; restore the keyspace of the "
                    "database with --keyspace and --as",
                    QUOTED(record.name));
    key->element_count++;
    key->element_bytes += element->name.len + element->value.len;
    for (size_t i = 0; i < 2 * element->field_count; i++)
        key->element_bytes += element->fields[i].len;
    if (database->writer == NULL)
        err = cake_rdb_writer_open(append_bytes, &batch->values, CAKE_RDB_REDIS, NULL, &database->writer);
    if (err == 0 && is_first)
        err = cake_rdb_write(database->writer, &record);
    return report(database, err != 0 ? err : cake_rdb_write_element(database->writer, element));
}

static bool on_exists(void *arg, target_reply_t *answered)
{
    database_t *database = arg;
    batch_key_t *key = &database->base.batch.keys[database->answered++];
    key->exists = answered->reply->integer != 0;
    key->is_atomic = !database->base.has_atomic_keys && key->exists && key->type != CAKE_RDB_STRING &&
                     key->element_count <= ATOMIC_ELEMENTS && key->element_bytes <= ATOMIC_BYTES;
    return target_require_success(database->loader.target, answered);
}

static int probe_batch(destination_t *destination)
{
    database_t *database = (database_t *)destination;
    target_t *target = database->loader.target;
    bool is_old_node = false;
    const cake_rdb_record_t end = {.kind = CAKE_RDB_END};
    const int err = database->writer == NULL ? 0 : cake_rdb_write(database->writer, &end);
    cake_rdb_writer_close(database->writer);
    database->writer = NULL;
    database->answered = 0;
    if (err != 0)
        return report(database, err);
    bool is_ok = target_mode(target, database->db) == DB_STRONG || target_catch_up(target, database->db, &is_old_node);
    if (is_old_node)
        return fail(destination->args, EXIT_OTHER, "the node runs a version before 0.5.0; upgrade it first");
    for (size_t i = 0; is_ok && i < destination->batch.count; i++)
        is_ok = target_send(target, database->db, WORDS(WORD("EXISTS"), batch_name(&destination->batch, i)), on_exists,
                            database);
    return is_ok && target_drain(target) ? 0 : report(database, CAKE_ECANCELED);
}

/* As in Redis, a transaction keeps its DEL although a later command fails. */
static bool on_executed(void *arg, target_reply_t *answered)
{
    database_t *database = arg;
    target_t *target = database->loader.target;
    for (size_t i = 0; i < answered->reply->elements; i++) {
        if (reply_at(answered->reply, i)->type == REDIS_REPLY_ERROR)
            return link_refused(&target->link, reply_at(answered->reply, i));
    }
    return target_require_success(target, answered);
}

/* In the modes data and cache, the loader deletes a collection and then writes its elements. A transaction keeps the
 * old collection until the node has received all of the new one. */
static int write_key(database_t *database, const batch_key_t *key, cake_rdb_reader_t *reader,
                     const cake_rdb_record_t *record)
{
    target_t *target = database->loader.target;
    if (!key->is_atomic)
        return loader_read(&database->loader, reader, record);
    if (!target_write(target, database->db, WORDS(WORD("MULTI"))))
        return CAKE_ECANCELED;
    const int err = loader_read(&database->loader, reader, record);
    return err != 0 || target_send(target, database->db, WORDS(WORD("EXEC")), on_executed, database) ? err
                                                                                                     : CAKE_ECANCELED;
}

/* The estimate is above the size of the dump, which decides whether the loader uses a temporary name. */
static bool may_be_staged(const database_t *database, const batch_key_t *key)
{
    return database->base.has_atomic_keys && key->type != CAKE_RDB_STRING &&
           key->element_bytes + 64 * key->element_count > database->loader.atomic_bytes;
}

static int load_batch(database_t *database, bool writes)
{
    const key_batch_t *batch = &database->base.batch;
    cake_rdb_reader_t *reader = NULL;
    cake_rdb_record_t record;
    database->read_at = 0;
    int err = cake_rdb_reader_open(take_bytes, database, NULL, &reader);
    for (size_t i = 0; err == 0 && i < batch->count;) {
        if ((err = cake_rdb_next(reader, &record)) != 0 || record.kind == CAKE_RDB_AUX)
            continue;
        const batch_key_t *key = &batch->keys[i++];
        if (destination_writes(&database->base, i - 1))
            err = writes ? write_key(database, key, reader, &record)
                         : loader_check(database->loader.target, reader, &record, &database->size);
        else if (may_be_staged(database, key) && writes)
            err = loader_delete_staged(database->loader.target, &record);
        else
            database->base.may_have_remnants |= may_be_staged(database, key);
    }
    cake_rdb_reader_close(reader);
    return report(database, err);
}

static bool read_room(database_t *database)
{
    memory_use_t memory;
    if (!capacity_read_memory(database->loader.target, database->db, &memory))
        return false;
    database->room_bytes = memory.limit == 0 ? UINT64_MAX : memory.limit > memory.used ? memory.limit - memory.used : 0;
    database->knows_room = true;
    return true;
}

/* The estimate ignores the overhead, the values that are replaced, and the room on the other nodes of a sharded
 * database. The user can therefore override it. */
static int check_batch(destination_t *destination)
{
    database_t *database = (database_t *)destination;
    if (!database->knows_room && !read_room(database))
        return report(database, CAKE_ECANCELED);
    const int status = load_batch(database, false);
    if (status != 0 || database->size.bytes <= database->room_bytes)
        return status;
    const unsigned long long room_bytes = database->room_bytes;
    const bool is_confirmed = args_has(destination->args, "ignore-maxmemory");
    database->room_bytes = UINT64_MAX;
    return fail(destination->args, is_confirmed ? 0 : EXIT_USAGE,
                "%sthe keys have more than the %llu bytes that are free below maxmemory, so the restore may fail or "
                "evict other keys%s",
                is_confirmed ? "warning: " : "", room_bytes,
                is_confirmed ? ""
                             : "; raise the limit with datacake config set maxmemory SIZE, or add --ignore-maxmemory");
}

static int write_batch(destination_t *destination)
{
    database_t *database = (database_t *)destination;
    loader_t *loader = &database->loader;
    loader->keeps_existing = !destination->replaces;
    loader->is_backdated = destination->as_of[0] != 0;
    if (loader->is_backdated &&
        !target_write(loader->target, database->db, WORDS(WORD("CLIENT"), WORD("BACKDATE"), WORD(destination->as_of))))
        return report(database, CAKE_ECANCELED);
    const int status = load_batch(database, true);
    const bool is_written = status == 0 && loader_flush(loader) && target_drain(loader->target);
    /* After an error reply, the node still runs the later transactions, whose replies stay unread. */
    destination->may_have_torn_key = !is_written && loader->target->link.reply != NULL;
    if (status != 0)
        loader_abandon(loader);
    else if (!is_written)
        return report(database, CAKE_ECANCELED);
    destination->overtaken = loader->kept;
    return status;
}

int destination_await_fence(destination_t *destination, uint64_t fence)
{
    database_t *database = (database_t *)destination;
    target_t *target = database->loader.target;
    redis_link_t *link = &target->link;
    const uint64_t deadline_ms = monotonic_ms() + FENCE_WAIT_MS;
    database->loader.is_restoring = true;
    if (!target_select(target, database->db) ||
        (fence != 0 && !link_call(link, WORDS(WORD("CLIENT"), WORD("RESTORING"), NUMBER(fence)))))
        return report(database, CAKE_ECANCELED);
    while (!link_call(link, WORDS(WORD(fence != 0 ? "FLUSHDB" : "DBSIZE")))) {
        if (link->reply == NULL || !reply_has_code(link->reply, "LOADING") || monotonic_ms() >= deadline_ms)
            return report(database, CAKE_ECANCELED);
        nanosleep(&(struct timespec){.tv_nsec = FENCE_POLL_NS}, NULL);
    }
    return 0;
}

static void close_database(destination_t *destination)
{
    database_t *database = (database_t *)destination;
    cake_rdb_writer_close(database->writer);
    loader_free(&database->loader);
    target_close(database->loader.target);
    free(database);
}

int destination_open_database(const args_t *args, unsigned db, destination_t **out)
{
    static const destination_ops_t ops = {false, add_element, probe_batch, check_batch, write_batch, close_database};
    database_t *database = calloc(1, sizeof *database);
    if (database == NULL)
        return fail(args, EXIT_OTHER, "out of memory");
    *out = &database->base;
    database->base.ops = &ops;
    database->base.args = args;
    database->db = db;
    if (node_addresses_of_http(args, &database->addresses) != 0)
        return EXIT_USAGE;
    if (!target_open(&database->addresses, &database->problem, &database->loader.target) ||
        !loader_check_db(database->loader.target, db))
        return report(database, CAKE_ECANCELED);
    const db_mode_t mode = target_mode(database->loader.target, db);
    database->base.has_atomic_keys = mode == DB_CONSISTENT;
    database->base.merges = mode != DB_CONSISTENT && mode != DB_STRONG;
    const uint64_t value_max = database->loader.target->value_max;
    database->loader.atomic_bytes = value_max < ATOMIC_BYTES ? (size_t)value_max : ATOMIC_BYTES;
    return 0;
}
