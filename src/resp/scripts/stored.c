#include "resp/scripts/stored.h"

#include "resp/scripts/script.h"
#include "storage/storage.h"

#define ALL     "script/"
#define ALL_END "script0" /* The name sorts directly after all names that begin with ALL. */
#define LOADED  ALL "loaded/"
#define CACHED  ALL "cached/"

#define CACHED_COUNT_MAX 500u
#define CACHED_BYTES_MAX (64u << 20)
#define FULL_BYTES_MAX   (4u << 20) /* Each kind of script has this limit while the dataset is over maxmemory. */

typedef struct script_record {
    char key[sizeof LOADED + CAKE__SHA_TEXT];
} script_record_t;

typedef struct script_usage {
    size_t count;
    uint64_t bytes;
    const cake__object_t *least_used;
} script_usage_t;

static script_record_t record_of(const char *prefix, const char *sha)
{
    script_record_t record;
    const size_t prefix_len = strlen(prefix), sha_len = strnlen(sha, CAKE__SHA_TEXT - 1);
    memcpy(record.key, prefix, prefix_len);
    memcpy(record.key + prefix_len, sha, sha_len);
    record.key[prefix_len + sha_len] = '\0';
    return record;
}

static cake__object_t *find_record(const cake__txn_t *txn, const char *prefix, const char *sha)
{
    const script_record_t record = record_of(prefix, sha);
    return cake__dataset_find(txn->direct->dataset, CAKE__DATASET_META, cake__slice_str(record.key));
}

static void put_record(cake__txn_t *txn, const char *prefix, const char *sha, const cake_slice_t *text)
{
    const script_record_t record = record_of(prefix, sha);
    if (text != NULL)
        cake__raw_put(txn, cake__slice_str(record.key), *text);
    else
        cake__raw_delete(txn, cake__slice_str(record.key));
}

/* The usage of a script is the number of its latest use, because the clock stands still during a request. A new leader
 * lacks these numbers, and then evicts the oldest script. */
static uint64_t age_of(const cake__txn_t *txn, const cake__object_t *script)
{
    const uint32_t usage = cake__usage_of(script);
    return usage == 0 ? UINT64_MAX - script->version : (txn->direct->script_uses - usage) & CAKE__USAGE_MAX;
}

/* The walk stops when the size exceeds bytes_max. */
static script_usage_t measure_scripts(const cake__txn_t *txn, const char *prefix, uint64_t bytes_max)
{
    const cake__order_t *order = &txn->direct->dataset->dbs[CAKE__DATASET_META]->by_name;
    cake__order_walk_t walk = cake__order_from(order, cake__name_rank(order, cake__slice_str(prefix)), false);
    script_usage_t usage = {.count = 0};
    for (const cake__scored_t *entry; usage.bytes <= bytes_max && (entry = cake__order_next(&walk)) != NULL &&
                                      cake__slice_has_prefix(entry->name, cake__slice_str(prefix));) {
        const cake__object_t *script = cake__dataset_find(txn->direct->dataset, CAKE__DATASET_META, entry->name);
        usage.count++;
        usage.bytes += cake__object_bytes(script);
        if (usage.least_used == NULL || age_of(txn, script) > age_of(txn, usage.least_used))
            usage.least_used = script;
    }
    return usage;
}

bool cake__stored_script_find(cake__txn_t *txn, const char *sha, cake_slice_t *text)
{
    cake__object_t *script = find_record(txn, LOADED, sha);
    if (script == NULL && (script = find_record(txn, CACHED, sha)) == NULL)
        return false;
    cake__usage_set(script, ++txn->direct->script_uses);
    *text = cake__object_string(script);
    return true;
}

void cake__stored_script_cache(cake__txn_t *txn, const char *sha, cake_slice_t text)
{
    const uint64_t bytes_max = txn->direct->is_full ? FULL_BYTES_MAX : CACHED_BYTES_MAX;
    cake_slice_t stored;
    if (cake__stored_script_find(txn, sha, &stored) || text.len > bytes_max)
        return;
    for (;;) {
        const script_usage_t usage = measure_scripts(txn, CACHED, UINT64_MAX);
        if (usage.least_used == NULL || (usage.count < CACHED_COUNT_MAX && usage.bytes + text.len <= bytes_max) ||
            !cake__direct_spend(txn, 1))
            break;
        cake__raw_delete(txn, cake__object_key(usage.least_used));
    }
    put_record(txn, CACHED, sha, &text);
    (void)cake__stored_script_find(txn, sha, &stored);
}

bool cake__stored_script_load(cake__txn_t *txn, const char *sha, cake_slice_t text)
{
    if (find_record(txn, LOADED, sha) != NULL)
        return true;
    if (txn->direct->is_full && measure_scripts(txn, LOADED, FULL_BYTES_MAX).bytes + text.len > FULL_BYTES_MAX)
        return false;
    put_record(txn, LOADED, sha, &text);
    put_record(txn, CACHED, sha, NULL);
    return true;
}

static bool delete_record(void *txn, const cake__found_t *found)
{
    cake__raw_delete(txn, found->key);
    return true;
}

void cake__stored_scripts_flush(cake__txn_t *txn)
{
    cake__raw_scan(txn, &(cake__range_t){.prefix = cake__slice_str(ALL)}, delete_record, txn);
}

size_t cake__stored_scripts_count(const cake__dataset_t *dataset)
{
    const cake__order_t *order = &dataset->dbs[CAKE__DATASET_META]->by_name;
    return cake__name_rank(order, cake__slice_str(ALL_END)) - cake__name_rank(order, cake__slice_str(ALL));
}
