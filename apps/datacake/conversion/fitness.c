#include "conversion/fitness.h"

#define KEY_MAX          450u
#define STRONG_VALUE_MAX (1u << 20)
#define NAMED_BYTES      280u /* The problem names further keys until their list has this length. */

typedef struct fitness {
    port_t *source;
    const key_source_t *target;
    uint64_t value_max;
    port_t ttl_port; /* This port asks for the TTLs of the fields that have been read. */
    text_t asked;    /* This array has the index of the key for each command of ttl_port. */
    stored_key_t *page;
    uint64_t unfit_count;
    text_t unfit_keys;
} fitness_t;

/* A key counts once, because it no longer exists for the rest of the check. */
static void reject_key(fitness_t *fitness, stored_key_t *key, const char *reason)
{
    if (!key->exists)
        return;
    key->exists = false;
    if (fitness->unfit_keys.len < NAMED_BYTES)
        text_printf(&fitness->unfit_keys, "%s%s %s", fitness->unfit_count == 0 ? "" : ", ", QUOTED(key->name), reason);
    fitness->unfit_count++;
}

/* Returns NULL if the name, the type and the length of the key fit. */
static const char *find_obstacle(const fitness_t *fitness, const stored_key_t *key)
{
    const bool is_strong = key_has_prefix(key->name, fitness->target->prefixes, fitness->target->prefix_count);
    if (key->type == CAKE_RDB_STREAM)
        return "is a stream";
    if (is_strong && key->type != CAKE_RDB_STRING)
        return "is not a string";
    if (key->name.len > (is_strong ? CAKE_REGISTER_NAME_MAX - strlen(fitness->target->keyspace) : KEY_MAX))
        return "has too long a name";
    if (is_strong && key->name.len == 0)
        return "has an empty name";
    if (key->type == CAKE_RDB_STRING && key->length > (is_strong ? STRONG_VALUE_MAX : fitness->value_max))
        return "is too large";
    return NULL;
}

static bool check_field_ttls(fitness_t *fitness)
{
    redisReply *replies = port_run(&fitness->ttl_port);
    if (replies == NULL)
        return false;
    for (size_t i = 0; i < fitness->asked.len / sizeof(size_t); i++) {
        const redisReply *ttls = reply_at(replies, i);
        size_t index;
        memcpy(&index, fitness->asked.data + i * sizeof index, sizeof index);
        for (size_t k = 0; k < ttls->elements; k++) {
            if (reply_at(ttls, k)->integer >= 0)
                reject_key(fitness, &fitness->page[index], "has a field with a TTL");
        }
    }
    freeReplyObject(replies);
    text_clear(&fitness->asked);
    return true;
}

static bool check_chunk(void *arg, stored_key_t *key, const redisReply *chunk)
{
    fitness_t *fitness = arg;
    const size_t index = (size_t)(key - fitness->page), count = chunk == NULL ? 0 : chunk->elements;
    for (size_t i = 0; i < count; i++) {
        if (reply_at(chunk, i)->len > fitness->value_max)
            reject_key(fitness, key, "has too large an element");
    }
    if (key->type != CAKE_RDB_HASH || count == 0)
        return true;
    port_queue(&fitness->ttl_port, WORDS(WORD("HPTTL"), key->name, WORD("FIELDS"), NUMBER(count / 2)));
    for (size_t i = 0; i < count; i += 2)
        port_extend(&fitness->ttl_port, reply_bytes(reply_at(chunk, i)));
    text_append(&fitness->asked, &index, sizeof index);
    if (fitness->asked.failed)
        return problem_no_memory(fitness->source->problem);
    return !port_is_full(&fitness->ttl_port) || check_field_ttls(fitness);
}

static bool check_page(void *arg, stored_key_t *keys, size_t count)
{
    fitness_t *fitness = arg;
    fitness->page = keys;
    if (!probe_keys(fitness->source, keys, count))
        return false;
    for (size_t i = 0; i < count; i++) {
        const char *obstacle = find_obstacle(fitness, &keys[i]);
        if (obstacle != NULL)
            reject_key(fitness, &keys[i], obstacle);
        keys[i].exists &= keys[i].type != CAKE_RDB_STRING; /* The length is all that matters about a string. */
    }
    return read_values(fitness->source, keys, count, check_chunk, fitness) && check_field_ttls(fitness);
}

bool check_fitness(const key_source_t *source, const key_source_t *target, uint64_t value_max)
{
    const port_t *port = source->port;
    fitness_t fitness = {
        .source = source->port,
        .target = target,
        .value_max = value_max,
        .ttl_port = {port->redis, port->db, port->fence, port->tolerated, port->is_stopping, port->problem}};
    bool fits = walk_keys(source, check_page, &fitness);
    if (fits && fitness.unfit_count > 0)
        fits = problem_set(port->problem, PROBLEM_FATAL,
                           "the new mode cannot hold %llu of the keys, so delete them or move them to another "
                           "database: %s",
                           (unsigned long long)fitness.unfit_count,
                           fitness.unfit_keys.data != NULL ? fitness.unfit_keys.data : "");
    port_free(&fitness.ttl_port);
    text_free(&fitness.asked);
    text_free(&fitness.unfit_keys);
    return fits;
}
