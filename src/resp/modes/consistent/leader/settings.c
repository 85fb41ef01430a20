/* settings.c keeps the shared settings (item.h) as records of the hidden database. */
#include "resp/modes/consistent/leader/runner.h"
#include "resp/scripts/stored.h"

#define SETTING_RECORD "setting/0"

static cake_slice_t setting_record(uint64_t setting, char name[sizeof SETTING_RECORD])
{
    memcpy(name, SETTING_RECORD, sizeof SETTING_RECORD);
    name[sizeof SETTING_RECORD - 2] = (char)('0' + setting);
    return cake__slice(name, sizeof SETTING_RECORD - 1);
}

static void read_settings(const cake__runner_t *runner, const cake__dataset_t *dataset, uint64_t *settings)
{
    char name[sizeof SETTING_RECORD];
    for (size_t i = 0; i < CAKE__SETTINGS; i++) {
        const cake_slice_t value = cake__record_value(dataset, setting_record(i, name));
        settings[i] = value.len == 8 ? cake__load_le(value.data, 8) : runner->defaults[i];
    }
    const cake_slice_t share = runner->shard_state.number == CAKE__HOME
                                   ? cake__slice(NULL, 0)
                                   : cake__record_value(dataset, cake__slice_str(CAKE__SHARE_RECORD));
    if (share.len == 1 && *(const uint8_t *)share.data > 1 && settings[CAKE__SETTING_MAX_MEMORY] != 0)
        settings[CAKE__SETTING_MAX_MEMORY] =
            cake__max_u64(settings[CAKE__SETTING_MAX_MEMORY] / *(const uint8_t *)share.data, 1);
}

void cake__runner_describe(const cake__runner_t *runner, const cake__dataset_t *dataset, cake__dataset_status_t *status)
{
    char name[sizeof SETTING_RECORD];
    read_settings(runner, dataset, status->settings);
    status->stored_settings = 0;
    for (size_t i = 0; i < CAKE__SETTINGS; i++)
        status->stored_settings |= (uint64_t)(cake__record_value(dataset, setting_record(i, name)).len == 8) << i;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        status->keys[db] = dataset->dbs[db]->objects.count;
        status->expiring[db] = dataset->dbs[db]->by_expiry.count;
    }
    status->bytes = cake__dataset_bytes(dataset);
    status->changes = dataset->unsaved_count;
    status->scripts = cake__stored_scripts_count(dataset);
}

/* The context needs the settings for its clock, for keyspace events, and for INFO in a script. */
void cake__runner_load_settings(cake__runner_t *runner)
{
    runner->context.txn.now_ms = cake__import_clock_now(runner->direct.dataset, runner->wall_ms);
    runner->context.txn.clock_lag_ms = runner->wall_ms - runner->context.txn.now_ms;
    read_settings(runner, runner->direct.dataset, runner->status.settings);
    cake__fences_load(runner);
    runner->direct.counts_uses = cake__runner_counts_uses(runner->status.settings[CAKE__SETTING_POLICY]);
    runner->context.events = (unsigned)runner->status.settings[CAKE__SETTING_EVENTS];
}

void cake__runner_store_settings(cake__runner_t *runner, cake_slice_t body)
{
    char name[sizeof SETTING_RECORD];
    uint8_t value[8];
    for (cake__reader_t reader = cake__reader(body.data, body.len); cake__reader_left(&reader) > 0;) {
        const uint64_t setting = cake__get_varint(&reader);
        cake__store_le(value, cake__get_varint(&reader), sizeof value);
        if (reader.err == 0 && setting == CAKE__SETTING_IMPORT_CLOCK)
            cake__import_clock_store(runner, cake__load_le(value, sizeof value));
        else if (reader.err == 0 && setting == CAKE__SETTING_UNSET &&
                 cake__load_le(value, sizeof value) < CAKE__SETTINGS)
            cake__raw_delete(&runner->context.txn, setting_record(value[0], name));
        else if (reader.err == 0 && setting < CAKE__SETTINGS)
            cake__raw_put(&runner->context.txn, setting_record(setting, name), cake__slice(value, sizeof value));
        else
            return;
    }
}

cake__db_settings_t cake__dataset_settings(const uint64_t settings[CAKE__SETTINGS])
{
    cake__db_settings_t result = {.events = (unsigned)settings[CAKE__SETTING_EVENTS],
                                  .max_memory = settings[CAKE__SETTING_MAX_MEMORY],
                                  .eviction_policy = cake__eviction_policies[0],
                                  .stream_batch = settings[CAKE__SETTING_STREAM_BATCH]};
    for (size_t i = 1; i <= settings[CAKE__SETTING_POLICY] && cake__eviction_policies[i] != NULL; i++) {
        if (i == settings[CAKE__SETTING_POLICY])
            result.eviction_policy = cake__eviction_policies[i];
    }
    return result;
}

/* As in Redis, used_memory is the number that maxmemory limits. */
void cake__dataset_put_memory(uint64_t limit, uint64_t bytes, uint64_t peak_bytes, cake__buf_t *text)
{
    cake__info_put_size(text, "maxmemory", limit);
    cake__info_put_size(text, "used_memory", bytes);
    cake__info_put_size(text, "used_memory_peak", cake__max_u64(peak_bytes, bytes));
    cake__info_put(text, "used_memory_dataset", bytes);
    cake__info_put(text, "mem_not_counted_for_evict", 0);
    cake__info_put(text, "lazyfree_pending_objects", 0); /* Deleted keys leave used_memory immediately. */
}
