#include "migration/capacity.h"

#include "client/ask.h"

#include <stdio.h>
#include <stdlib.h>

#define MIB           (1024.0 * 1024.0)
#define KEY_OVERHEAD  24u
#define ITEM_OVERHEAD 8u
#define DISK_FACTOR   3u /* The disk holds a snapshot, the log, and a reserve for the next snapshot. */

typedef struct capacity {
    target_t *target;
    void (*warn)(void *arg, const char *message);
    void *arg;
} capacity_t;

int capacity_read_disk(const args_t *args, uint64_t *free_bytes)
{
    text_t path = TEXT_INIT(0);
    response_t response;
    *free_bytes = CAPACITY_UNKNOWN;
    if (!args_has(args, "http"))
        return 0;
    text_add(&path, "/diagnosis");
    const int status = client_ask(args, "GET", &path, NULL, NULL, NULL, &response);
    json_t *diagnosis = status != 0 ? NULL : json_loadb(response.body.data, response.body.len, JSON_ALLOW_NUL, NULL);
    response_free(&response);
    text_free(&path);
    const json_t *nodes = json_object_get(diagnosis, "nodes");
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *node = json_array_get(nodes, i);
        if (number_of(node, "id") == number_of(diagnosis, "node") && json_object_get(node, "disk_free_bytes") != NULL)
            *free_bytes = (uint64_t)number_of(node, "disk_free_bytes");
    }
    json_decref(diagnosis);
    return status;
}

bool capacity_read_memory(target_t *target, unsigned db, memory_use_t *out)
{
    if (!target_select(target, db) || !link_call(&target->link, WORDS(WORD("INFO"), WORD("memory"))))
        return false;
    const redisReply *info = target->link.reply;
    *out = (memory_use_t){.used = strtoull(info_field(info, "used_memory"), NULL, 10),
                          .limit = strtoull(info_field(info, "maxmemory"), NULL, 10),
                          .machine = strtoull(info_field(info, "total_system_memory"), NULL, 10)};
    return true;
}

static uint64_t likely_bytes(const data_size_t *size)
{
    return size->bytes + size->keys * KEY_OVERHEAD + size->elements * ITEM_OVERHEAD;
}

static bool check_limit(const capacity_t *capacity, uint64_t least, uint64_t likely, uint64_t limit,
                        const char *resource, const char *advice)
{
    char message[400];
    snprintf(message, sizeof(message), "the data needs about %.1f MiB of %s, but the node %s has only %.1f MiB; %s",
             (double)likely / MIB, resource, capacity->target->link.address->name, (double)limit / MIB, advice);
    if (least > limit)
        return problem_set(capacity->target->problem, PROBLEM_FATAL, "%s", message);
    if (likely > limit)
        capacity->warn(capacity->arg, message);
    return true;
}

/* The consistent databases share one limit, and the other databases share another. */
static bool check_memory(const capacity_t *capacity, const data_size_t *size, bool is_consistent)
{
    memory_use_t memory;
    if (size->keys == 0)
        return true;
    if (!capacity_read_memory(capacity->target, target_first_db(capacity->target, is_consistent), &memory))
        return false;
    return (memory.limit == 0 || check_limit(capacity, size->bytes, likely_bytes(size), memory.limit,
                                             "memory (maxmemory)", RAISE_MEMORY_LIMIT)) &&
           (memory.machine == 0 || !is_consistent ||
            check_limit(capacity, size->bytes, likely_bytes(size), memory.machine, "memory", "use larger machines"));
}

bool capacity_check(target_t *target, const snapshot_t *snapshot, uint64_t disk_free_bytes,
                    void (*warn)(void *arg, const char *message), void *arg)
{
    const capacity_t capacity = {target, warn, arg};
    const data_size_t *consistent = &snapshot->consistent_size, *other = &snapshot->other_size;
    return check_memory(&capacity, consistent, true) && check_memory(&capacity, other, false) &&
           check_limit(&capacity, consistent->bytes + other->bytes,
                       DISK_FACTOR * (likely_bytes(consistent) + likely_bytes(other)), disk_free_bytes,
                       "free disk space", "free some space, or enlarge the disks of the nodes");
}
