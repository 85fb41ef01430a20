/* databases.c implements databases.h. generate.py compiles it after glue.c, in the same translation unit. */
#include <datacake/datacake.h>
#include <datacake/redis.h>

#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include "databases.h"

typedef struct report_block {
    struct report_block *older;
    max_align_t bytes[];
} report_block_t;

/* Returns NULL if `data` is NULL, or if there is no memory. */
static void *copy_into_report(report_t *report, const void *data, size_t size)
{
    report_block_t *block = data == NULL ? NULL : malloc(sizeof *block + size);
    report->lacks_memory |= data != NULL && block == NULL;
    if (block == NULL)
        return NULL;
    block->older = report->newest_block;
    report->newest_block = block;
    return memcpy(block->bytes, data, size);
}

static const char *copy_report_text(report_t *report, const char *text)
{
    return text == NULL ? NULL : copy_into_report(report, text, strlen(text) + 1);
}

static const cake_redis_shard_t *copy_shard(report_t *report, cake_redis_shard_t shard)
{
    shard.members = copy_into_report(report, shard.members, shard.member_count * sizeof *shard.members);
    shard.obstacle = copy_report_text(report, shard.obstacle);
    return copy_into_report(report, &shard, sizeof shard);
}

void on_layout(const cake_redis_layout_t *layout, void *report)
{
    cake_redis_layout_t copy = *layout;
    const size_t size = copy.shard_count * sizeof(void *);
    const cake_redis_shard_t **shards = copy_into_report(report, copy.shards, size);
    for (size_t i = 0; shards != NULL && i < copy.shard_count; i++)
        shards[i] = copy_shard(report, *shards[i]);
    copy.shards = shards;
    for (size_t db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        copy.owners[db] = copy_into_report(report, copy.owners[db], CAKE_REDIS_BUCKETS * sizeof *copy.owners[db]);
    ((report_t *)report)->layout = copy_into_report(report, &copy, sizeof copy);
}

void on_shard_check(const cake_redis_shard_check_t *check, void *report)
{
    cake_redis_shard_check_t copy = *check;
    cake_redis_rejection_t *rejections =
        copy_into_report(report, copy.rejections, copy.rejection_count * sizeof *rejections);
    for (size_t i = 0; rejections != NULL && i < copy.rejection_count; i++) {
        rejections[i].command = copy_report_text(report, rejections[i].command);
        rejections[i].reason = copy_report_text(report, rejections[i].reason);
        rejections[i].example = copy_report_text(report, rejections[i].example);
    }
    copy.rejections = rejections;
    cake_redis_cost_t *costs = copy_into_report(report, copy.costs, copy.cost_count * sizeof *costs);
    for (size_t i = 0; costs != NULL && i < copy.cost_count; i++) {
        costs[i].command = copy_report_text(report, costs[i].command);
        costs[i].reason = copy_report_text(report, costs[i].reason);
        costs[i].example = copy_report_text(report, costs[i].example);
        costs[i].hash_tag = copy_report_text(report, costs[i].hash_tag);
    }
    copy.costs = costs;
    ((report_t *)report)->check = copy_into_report(report, &copy, sizeof copy);
}

void report_clear(report_t *report)
{
    for (report_block_t *block; (block = report->newest_block) != NULL; free(block))
        report->newest_block = block->older;
}
