#include "server/options/redis_modes.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static bool is_same_db(const cake_redis_db_t *left, const cake_redis_db_t *right)
{
    return left != NULL && strcmp(left->keyspace, right->keyspace) == 0 && left->is_cache == right->is_cache &&
           left->is_strong == right->is_strong && left->level == right->level;
}

static bool has_flags(const redis_modes_t *modes, const redis_flags_t *flags)
{
    bool is_same = modes->db_count == flags->db_count && modes->consistent_dbs == flags->consistent_dbs &&
                   modes->prefix_count == flags->prefix_count;
    for (size_t i = 0; is_same && i < flags->db_count; i++)
        is_same = is_same_db(redis_modes_find(modes, flags->dbs[i].number), &flags->dbs[i]);
    for (size_t i = 0; is_same && i < flags->prefix_count; i++)
        is_same = strcmp(modes->prefixes[i], flags->prefixes[i]) == 0;
    return is_same;
}

static const char *copy_string(char **end, const char *string)
{
    const char *copy = *end;
    *end = stpcpy(*end, string) + 1;
    return copy;
}

const redis_modes_t *redis_modes_keep(redis_modes_t **list, const redis_flags_t *flags)
{
    for (const redis_modes_t *kept = *list; kept != NULL; kept = kept->older) {
        if (has_flags(kept, flags))
            return kept;
    }
    size_t bytes = sizeof(redis_modes_t);
    for (size_t i = 0; i < flags->db_count; i++)
        bytes += strlen(flags->dbs[i].keyspace) + 1;
    for (size_t i = 0; i < flags->prefix_count; i++)
        bytes += strlen(flags->prefixes[i]) + 1;
    redis_modes_t *modes = calloc(1, bytes);
    if (modes == NULL)
        return NULL;
    char *end = modes->strings;
    for (; modes->db_count < flags->db_count; modes->db_count++) {
        modes->dbs[modes->db_count] = flags->dbs[modes->db_count];
        modes->dbs[modes->db_count].keyspace = copy_string(&end, flags->dbs[modes->db_count].keyspace);
    }
    for (; modes->prefix_count < flags->prefix_count; modes->prefix_count++)
        modes->prefixes[modes->prefix_count] = copy_string(&end, flags->prefixes[modes->prefix_count]);
    modes->consistent_dbs = flags->consistent_dbs;
    modes->older = *list;
    *list = modes;
    return modes;
}

void redis_modes_free(redis_modes_t *list)
{
    for (redis_modes_t *older; list != NULL; list = older) {
        older = list->older;
        free(list);
    }
}

const cake_redis_db_t *redis_modes_find(const redis_modes_t *modes, unsigned number)
{
    for (size_t i = 0; i < modes->db_count; i++) {
        if (modes->dbs[i].number == number)
            return &modes->dbs[i];
    }
    return NULL;
}

const cake_redis_db_t *redis_modes_find_keyspace(const redis_modes_t *modes, const char *keyspace)
{
    for (size_t i = 0; i < modes->db_count; i++) {
        if (strcmp(modes->dbs[i].keyspace, keyspace) == 0)
            return &modes->dbs[i];
    }
    return NULL;
}

const char *redis_modes_name(const redis_modes_t *modes, const cake_redis_db_t *db)
{
    if (redis_modes_is_consistent(modes, db))
        return "consistent";
    return db->is_strong ? "strong" : db->is_cache ? "cache" : "data";
}

bool redis_modes_has_strong_prefix(const redis_modes_t *modes, cake_slice_t key)
{
    return key_has_prefix(key, modes->prefixes, modes->prefix_count);
}

bool key_has_prefix(cake_slice_t key, const char *const *prefixes, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        const size_t len = strlen(prefixes[i]);
        if (len == 0 || (key.len >= len && memcmp(key.data, prefixes[i], len) == 0))
            return true;
    }
    return false;
}

const char *redis_default_keyspace(unsigned db, char out[CAKE_KEYSPACE_NAME_MAX + 1])
{
    (void)snprintf(out, CAKE_KEYSPACE_NAME_MAX + 1, "redis-%u", db);
    return out;
}
