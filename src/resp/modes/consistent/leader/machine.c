/* machine.c presents a dataset as the state machine of a group. */
#include <datacake/redis.h>

#include "group/executor/references.h"
#include "resp/modes/consistent/formats/plan.h"
#include "resp/modes/consistent/leader/runner.h"
#include "storage/storage.h"
#include "types/dataset/checksum.h"
#include "types/dataset/snapshot.h"

/* A copy of the machine may have an allocator as its argument. */
static int create_dataset(void *alloc, const char *group, void **state)
{
    *state = cake__dataset_new(alloc != NULL ? alloc : &cake__libc_alloc);
    uint64_t seed;
    uint16_t number;
    if (*state != NULL && group != NULL && cake__shard_name_parse(group, &seed, &number))
        cake__dataset_seed(*state, seed);
    return *state == NULL ? CAKE_ENOMEM : 0;
}

static void destroy_dataset(void *state)
{
    cake__dataset_free(state);
}

static int apply_effects(void *state, const cake_entry_t *entry, cake_output_t *result)
{
    return cake__dataset_apply(state, entry->command);
}

static int query_dataset(void *state, cake_slice_t query, cake_output_t *result)
{
    cake__dataset_t *dataset = state;
    const cake_slice_t seed = cake__slice_str(CAKE__EXECUTED_SEED), value = cake__slice_str(CAKE__EXECUTED_VALUE);
    uint8_t summary[4 * sizeof(uint64_t)];
    if (cake__slice_has_prefix(query, value))
        return cake__reply_value_find(dataset, cake__slice((const char *)query.data + value.len, query.len - value.len),
                                      result);
    if (query.len == seed.len + sizeof(uint64_t) && memcmp(query.data, seed.data, seed.len) == 0) {
        cake__dataset_seed(dataset, cake__load_le((const uint8_t *)query.data + seed.len, sizeof(uint64_t)));
        return 0;
    }
    if (!cake__slice_equal(query, cake__slice_str(CAKE__EXECUTED_SUMMARY)))
        return CAKE_EINVAL;
    cake__store_le(summary, cake__dataset_checksum(dataset), 8);
    cake__store_le(summary + 8, dataset->misfit_count, 8);
    cake__store_le(summary + 16, cake__dataset_bytes(dataset), 8);
    cake__store_le(summary + 24, cake__garbage_held_bytes(&dataset->garbage), 8);
    return cake_output_write(result, summary, sizeof summary);
}

static int write_output(void *output, const void *data, size_t len)
{
    return cake_output_write(output, data, len);
}

static int save_view(void *view, cake_output_t *snapshot)
{
    return cake__dataset_save(view, write_output, snapshot);
}

static int read_input(void *input, void *data, size_t len)
{
    return cake_input_read(input, data, len);
}

static int load_dataset(void *state, cake_input_t *snapshot)
{
    return cake__dataset_load(state, cake_input_left(snapshot), read_input, snapshot);
}

static int freeze_dataset(void *state, void **view)
{
    *view = cake__dataset_freeze(state);
    return *view == NULL ? CAKE_ENOMEM : 0;
}

static void release_view(void *view)
{
    cake__dataset_release(view);
}

#define DATASET_MACHINE(name)                                                                                          \
    {                                                                                                                  \
        .size = sizeof(cake_machine_t), .kind = (name), .create = create_dataset, .destroy = destroy_dataset,          \
        .apply = apply_effects, .query = query_dataset, .save = save_view, .load = load_dataset,                       \
        .freeze = freeze_dataset, .release = release_view, .is_nonblocking = true                                      \
    }

const cake_machine_t *cake_redis_machine(void)
{
    static const cake_machine_t machine = DATASET_MACHINE(CAKE_REDIS_GROUP);
    return &machine;
}

const cake_machine_t *cake_redis_shard_machine(void)
{
    static const cake_machine_t machine = DATASET_MACHINE(CAKE_REDIS_SHARD_KIND);
    return &machine;
}
