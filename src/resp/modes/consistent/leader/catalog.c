/* catalog.c copies the *catalog*, which is the scripts, functions and settings, from the home group to a shard.
 *
 *      catalog   for each record, in the order of the names: string name | varint has_value | [string value]
 *
 * A catalog carries the version of the home group's dataset, so a delayed copy cannot replace a newer one. It omits the
 * values that have not changed since a *base* version, and a shard with a catalog older than the base refuses it. */
#include "resp/modes/consistent/leader/runner.h"
#include "resp/scripts/function_stats.h"
#include "resp/scripts/script.h"
#include "storage/storage.h"
#include "types/dataset/checksum.h"

#define VERSION_RECORD CAKE__SHARD_STATE_RECORDS "catalog"
#define CACHED_SCRIPTS "script/cached/" /* The groups evict these scripts separately, so the digest omits them. */

static const char *const prefixes[] = {"fences",       CAKE__FUNCTION_PREFIX, "import-clock", CAKE__LIBRARY_PREFIX,
                                       CACHED_SCRIPTS, "script/loaded/",      "setting/",     CAKE__SNAPSHOT_RECORD};

static uint64_t sum_records(const cake__dataset_t *dataset, const char *name_prefix)
{
    const cake__order_t *names = &dataset->dbs[CAKE__DATASET_META]->by_name;
    const cake_slice_t prefix = cake__slice_str(name_prefix);
    cake__order_walk_t walk = cake__order_from(names, cake__name_rank(names, prefix), false);
    uint64_t sum = 0;
    for (const cake__scored_t *entry;
         (entry = cake__order_next(&walk)) != NULL && cake__slice_has_prefix(entry->name, prefix);) {
        const cake__object_t *record = cake__dataset_find(dataset, CAKE__DATASET_META, entry->name);
        sum += cake__checksum_weight(record) * cake__checksum_value(record);
    }
    return sum;
}

uint64_t cake__catalog_digest(const cake__dataset_t *dataset)
{
    uint64_t digest = 1;
    for (size_t i = 0; i < CAKE_COUNT_OF(prefixes); i++)
        digest += strcmp(prefixes[i], CACHED_SCRIPTS) == 0 ? 0 : sum_records(dataset, prefixes[i]);
    return digest;
}

uint64_t cake__functions_digest(const cake__dataset_t *dataset)
{
    return sum_records(dataset, CAKE__LIBRARY_PREFIX) | 1;
}

static void scan_catalog(cake__runner_t *runner, cake__found_fn fn, void *arg)
{
    for (size_t i = 0; i < CAKE_COUNT_OF(prefixes); i++)
        cake__raw_scan(&runner->context.txn, &(cake__range_t){.prefix = cake__slice_str(prefixes[i])}, fn, arg);
}

static bool encode_record(void *arg, const cake__found_t *record)
{
    cake__runner_t *runner = arg;
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    const uint64_t base = invocation->envelope.base_version;
    const bool has_value =
        base == 0 || cake__dataset_find(runner->direct.dataset, CAKE__DATASET_META, record->key)->version > base;
    cake__put_string(&invocation->data, record->key);
    cake__put_varint(&invocation->data, has_value);
    if (has_value)
        cake__put_string(&invocation->data, record->value);
    return true;
}

/* Returns whether the record has a value. */
static bool decode_record(cake__reader_t *reader, cake_slice_t *name, cake_slice_t *value)
{
    *name = cake__get_string(reader, SIZE_MAX);
    const bool has_value = cake__get_at_most(reader, 1) != 0;
    *value = has_value ? cake__get_string(reader, SIZE_MAX) : cake__slice(NULL, 0);
    /* The catalog must not overwrite the records of the shard state. */
    if (cake__slice_has_prefix(*name, cake__slice_str(CAKE__SHARD_STATE_RECORDS)))
        reader->err = CAKE_EPARSE;
    return has_value;
}

bool cake__serve_get_catalog(cake__runner_t *runner)
{
    scan_catalog(runner, encode_record, runner);
    return true;
}

typedef struct {
    cake__txn_t *txn;
    cake__reader_t catalog;
    cake_slice_t name; /* The comparison has reached this record of the catalog. */
} comparison_t;

static bool delete_if_missing(void *arg, const cake__found_t *record)
{
    comparison_t *comparison = arg;
    cake_slice_t value;
    while (cake__slice_compare(comparison->name, record->key) < 0 && cake__reader_left(&comparison->catalog) > 0)
        (void)decode_record(&comparison->catalog, &comparison->name, &value);
    if (!cake__slice_equal(comparison->name, record->key))
        cake__raw_delete(comparison->txn, record->key);
    return true;
}

bool cake__serve_put_catalog(cake__runner_t *runner)
{
    cake__txn_t *txn = &runner->context.txn;
    const cake__envelope_t *envelope = &runner->shard_state.invocation.envelope;
    const cake_slice_t stored = cake__record_value(runner->direct.dataset, cake__slice_str(VERSION_RECORD));
    cake__reader_t reader = cake__reader(envelope->data.data, envelope->data.len);
    uint8_t version[sizeof(uint64_t)];
    const uint64_t stored_version = stored.len == sizeof version ? cake__load_le(stored.data, sizeof version) : 0;
    if (stored_version > envelope->version)
        return true;
    if (stored_version < envelope->base_version)
        return cake__decline(runner, CAKE__REFUSED_CHANGED);
    cake__runner_begin_unit(runner);
    const bool only_adds = (envelope->flags & CAKE__ONLY_ADDS) != 0;
    if (!only_adds)
        scan_catalog(runner, delete_if_missing, &(comparison_t){txn, reader, {"", 0}});
    for (cake_slice_t name, value; cake__reader_left(&reader) > 0;) {
        if (decode_record(&reader, &name, &value) &&
            (!only_adds || cake__dataset_find(runner->direct.dataset, CAKE__DATASET_META, name) == NULL))
            cake__raw_put(txn, name, value);
    }
    cake__txn_fail(txn, reader.err);
    cake__store_le(version, envelope->version, sizeof version);
    cake__raw_put(txn, cake__slice_str(VERSION_RECORD), cake__slice(version, sizeof version));
    const int err = cake__runner_end_unit(runner);
    if (err != 0)
        (void)cake__refuse(runner, CAKE__REFUSED_FAILED);
    cake__runner_load_settings(runner);
    return err != CAKE__PAUSED;
}

/* The text has not been checked yet, and SCRIPT EXISTS and EVALSHA rely on every stored script to compile. */
bool cake__serve_cache_script(cake__runner_t *runner)
{
    const cake_slice_t argv[] = {cake__slice_str("eval"), runner->shard_state.invocation.envelope.data};
    cake__resp_call_t call = cake__call_of(&runner->session, argv, CAKE_COUNT_OF(argv));
    call.db = CAKE__DATASET_CAPABILITIES;
    runner->script.threshold_ms = runner->script_timeout_ms; /* Compiling causes no BUSY errors. */
    runner->context.script_timeout_ms = (int64_t)runner->script.threshold_ms;
    runner->direct.is_full = !cake__runner_evict(runner);
    cake__runner_begin_unit(runner);
    cake__script_cache_only(&call);
    const bool is_slow = cake__needs_script_thread(&runner->session);
    runner->session.slow_command = 0;
    return cake__runner_end_unit(runner) != CAKE__PAUSED && !is_slow;
}
