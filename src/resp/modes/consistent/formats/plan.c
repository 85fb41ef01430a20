#include "resp/modes/consistent/formats/plan.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "resp/modes/consistent/formats/item.h"

#define REPORT_NUMBERS (sizeof(cake__shard_report_t) / sizeof(uint64_t))

void cake__shard_name_format(uint64_t seed, uint16_t number, char out[CAKE_GROUP_NAME_MAX + 1])
{
    (void)snprintf(out, CAKE_GROUP_NAME_MAX + 1, CAKE_REDIS_SHARD_KIND ".%016" PRIx64 ".%u", seed, number);
}

bool cake__shard_name_parse(const char *name, uint64_t *seed, uint16_t *number)
{
    char *end, canonical[CAKE_GROUP_NAME_MAX + 1];
    if (strncmp(name, CAKE_REDIS_SHARD_KIND ".", sizeof CAKE_REDIS_SHARD_KIND) != 0)
        return false;
    *seed = strtoull(name + sizeof CAKE_REDIS_SHARD_KIND, &end, 16);
    *number = *end == '.' ? (uint16_t)strtoul(end + 1, NULL, 10) : 0;
    cake__shard_name_format(*seed, *number, canonical);
    return *number != CAKE__HOME && strcmp(name, canonical) == 0;
}

static size_t find_position(const cake__shard_plan_t *plan, uint16_t number)
{
    size_t low = 0, high = plan->count;
    while (low < high) {
        const size_t middle = (low + high) / 2;
        if (plan->shards[middle].number < number)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

cake__planned_shard_t *cake__plan_find(const cake__shard_plan_t *plan, uint16_t number)
{
    const size_t position = find_position(plan, number);
    return position < plan->count && plan->shards[position].number == number ? &plan->shards[position] : NULL;
}

cake__planned_shard_t *cake__plan_add(cake__shard_plan_t *plan, uint16_t number)
{
    const size_t position = find_position(plan, number);
    CAKE_ASSERT(position == plan->count || plan->shards[position].number != number);
    cake__planned_shard_t *shards = plan->count == CAKE__SHARDS_MAX
                                        ? NULL
                                        : cake__realloc(plan->alloc, plan->shards, (plan->count + 1) * sizeof *shards);
    if (shards == NULL)
        return NULL;
    memmove(shards + position + 1, shards + position, (plan->count++ - position) * sizeof *shards);
    shards[position] = (cake__planned_shard_t){.number = number};
    plan->shards = shards;
    plan->last_number = (uint16_t)cake__max_u64(plan->last_number, number);
    return &shards[position];
}

void cake__plan_remove(cake__shard_plan_t *plan, cake__planned_shard_t *shard)
{
    CAKE_ASSERT(shard >= plan->shards && shard < plan->shards + plan->count);
    plan->count--;
    memmove(shard, shard + 1, (plan->count - (size_t)(shard - plan->shards)) * sizeof *shard);
}

void cake__plan_free(cake__shard_plan_t *plan)
{
    cake__free(plan->alloc, plan->shards);
    *plan = (cake__shard_plan_t){.alloc = plan->alloc};
}

bool cake__plan_has_loss(const cake__shard_plan_t *plan, cake__shard_loss_t loss)
{
    for (size_t i = 0; i < plan->loss_count; i++) {
        if (plan->losses[i].number == loss.number && plan->losses[i].time_ms == loss.time_ms)
            return true;
    }
    return false;
}

void cake__plan_add_loss(cake__shard_plan_t *plan, cake__shard_loss_t loss)
{
    cake__shard_loss_t *oldest = plan->losses;
    if (cake__plan_has_loss(plan, loss))
        return;
    for (size_t i = 1; i < plan->loss_count; i++)
        oldest = plan->losses[i].time_ms < oldest->time_ms ? &plan->losses[i] : oldest;
    if (plan->loss_count < CAKE__PLAN_LOSSES)
        plan->losses[plan->loss_count++] = loss;
    else if (loss.time_ms > oldest->time_ms)
        *oldest = loss;
}

/* ---- Encoding ---------------------------------------------------------------------------------------------------- */

void cake__plan_encode(const cake__shard_plan_t *plan, cake__buf_t *out)
{
    const uint64_t numbers[] = {plan->version,    plan->seed,        plan->last_number,  plan->is_paused,
                                plan->wanted_dbs, plan->sharded_dbs, plan->memory_share, plan->count};
    for (size_t i = 0; i < CAKE_COUNT_OF(numbers); i++)
        cake__put_varint(out, numbers[i]);
    for (size_t i = 0; i < plan->count; i++) {
        const cake__planned_shard_t *shard = &plan->shards[i];
        cake__put_varint(out, shard->number);
        cake__put_varint(out, shard->is_leaving);
        cake__put_varint(out, shard->member_count);
        for (size_t k = 0; k < shard->member_count; k++)
            cake__put_varint(out, shard->members[k]);
    }
    if (plan->loss_count > 0)
        cake__put_varint(out, plan->loss_count);
    for (size_t i = 0; i < plan->loss_count; i++) {
        cake__put_varint(out, plan->losses[i].number);
        cake__put_varint(out, plan->losses[i].buckets);
        cake__put_varint(out, plan->losses[i].time_ms);
    }
}

static void read_losses(cake__reader_t *reader, cake__shard_plan_t *plan)
{
    if (cake__reader_left(reader) > 0)
        plan->loss_count = (size_t)cake__get_at_most(reader, CAKE__PLAN_LOSSES);
    for (size_t i = 0; i < plan->loss_count; i++) {
        plan->losses[i].number = (uint16_t)cake__get_at_most(reader, UINT16_MAX);
        plan->losses[i].buckets = (uint32_t)cake__get_at_most(reader, UINT32_MAX);
        plan->losses[i].time_ms = cake__get_varint(reader);
    }
}

static void read_shards(cake__reader_t *reader, cake__shard_plan_t *plan)
{
    for (size_t i = 0; i < plan->count; i++) {
        cake__planned_shard_t *shard = &plan->shards[i];
        shard->number = (uint16_t)cake__get_at_most(reader, plan->last_number);
        shard->is_leaving = cake__get_at_most(reader, 1) != 0;
        shard->member_count = (uint8_t)cake__get_at_most(reader, CAKE_GROUP_REPLICAS_MAX);
        for (size_t k = 0; k < shard->member_count; k++)
            shard->members[k] = (uint16_t)cake__get_at_most(reader, UINT16_MAX);
        if (i == 0 ? shard->number != CAKE__HOME : shard->number <= plan->shards[i - 1].number)
            reader->err = CAKE_EPARSE;
    }
}

int cake__plan_decode(cake_slice_t bytes, cake__shard_plan_t *plan)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    cake__shard_plan_t next = {.alloc = plan->alloc};
    if (bytes.len > 0) {
        next.version = cake__get_varint(&reader);
        next.seed = cake__get_varint(&reader);
        next.last_number = (uint16_t)cake__get_at_most(&reader, UINT16_MAX);
        next.is_paused = cake__get_at_most(&reader, 1) != 0;
        next.wanted_dbs = (uint32_t)cake__get_at_most(&reader, UINT16_MAX);
        next.sharded_dbs = (uint32_t)cake__get_at_most(&reader, UINT16_MAX);
        next.memory_share = (uint8_t)cake__get_at_most(&reader, UINT8_MAX);
        next.count = (size_t)cake__get_at_most(&reader, CAKE__SHARDS_MAX);
    }
    if (next.count > 0 && (next.shards = cake__calloc(plan->alloc, next.count, sizeof *next.shards)) == NULL)
        return CAKE_ENOMEM;
    read_shards(&reader, &next);
    read_losses(&reader, &next);
    cake__plan_free(reader.err != 0 ? &next : plan);
    if (reader.err == 0)
        *plan = next;
    return reader.err;
}

void cake__shard_report_encode(const cake__shard_report_t *report, cake__buf_t *out)
{
    uint64_t numbers[REPORT_NUMBERS];
    memcpy(numbers, report, sizeof numbers);
    cake__put_varint(out, REPORT_NUMBERS);
    for (size_t i = 0; i < REPORT_NUMBERS; i++)
        cake__put_varint(out, numbers[i]);
}

/* A report begins with the count of its numbers, so a later version can add more. */
void cake__shard_report_decode(cake__reader_t *reader, cake__shard_report_t *out)
{
    uint64_t numbers[REPORT_NUMBERS] = {0};
    for (uint64_t i = 0, count = cake__get_varint(reader); i < count && reader->err == 0; i++) {
        const uint64_t number = cake__get_varint(reader);
        if (i < REPORT_NUMBERS)
            numbers[i] = number;
    }
    memcpy(out, numbers, sizeof numbers);
}
