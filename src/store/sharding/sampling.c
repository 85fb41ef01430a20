/* sampling.c implements sampling.h. */
#include "store/sharding/sampling.h"

#include "crdt/sample.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/frontend.h"

#define SAMPLE_ROWS  127u       /* The number is prime, so that every step visits all rows. */
#define SAMPLE_STEP  48u        /* A sample that ends early has still covered old and new rows. */
#define SAMPLE_BYTES (1u << 20) /* A sample ends after this many bytes. */
#define BATCH_ROWS   2048u      /* A batch reads at most about this many rows, in at most BATCH_SHARDS shards. */
#define BATCH_SHARDS 64u
#define PAUSE_MS     1000u
#define REST_MS      10000u /* While no shard changes, the search for outdated samples is repeated after this time. */
#define STEADY_MS    60000u
#define CHANGE_PART  8u

typedef struct {
    cake_work_t work;
    cake__store_shard_t *shard;
    uint64_t generation;
    cake_id_t ids[SAMPLE_ROWS];
    size_t count;
    uint64_t rows, bytes; /* The worker has read this much. */
} sample_t;

static uint64_t records_of(const cake__store_shard_t *shard)
{
    return cake_orswot_live(shard->held->set) + cake_orswot_tombstones(shard->held->set);
}

static bool is_outdated(const cake__store_shard_t *shard, uint64_t now_ns)
{
    const cake__shard_sample_t *sample = &shard->sample;
    const uint64_t records = shard->own != 0 ? records_of(shard) : 0;
    if (records == 0)
        return false;
    const uint64_t change = records > sample->records ? records - sample->records : sample->records - records;
    return change > sample->records / CHANGE_PART ||
           (now_ns - sample->time_ns > STEADY_MS * CAKE_NS_PER_MS &&
            (sample->row_bytes == 0 ||
             sample->context_hash != cake__context_hash(cake__keyspace_context(shard->held))));
}

static int add_row(void *arg, const cake_row_t *row)
{
    sample_t *sample = arg;
    sample->rows++;
    sample->bytes += row->key.len + row->value.len;
    return sample->bytes < SAMPLE_BYTES ? 0 : CAKE_ETOOBIG;
}

/* After an error, the rows that have been read are still a sample. */
static void read_rows(void *arg)
{
    sample_t *sample = arg;
    cake_storage_t *storage = sample->shard->store->storage;
    (void)storage->ops->fetch(storage, cake__slice_str(sample->shard->name), sample->ids, sample->count, add_row,
                              sample);
}

static void on_read(void *arg)
{
    sample_t *sample = arg;
    cake_store_t *store = sample->shard->store;
    if (sample->rows > 0 && sample->generation == sample->shard->generation)
        sample->shard->sample.row_bytes = (sample->bytes + sample->rows - 1) / sample->rows;
    cake__free(store->alloc, sample);
    CAKE_ASSERT(store->sharding->sampler->running > 0);
    store->sharding->sampler->running--;
    store->lanes->reads_running--;
    cake__store_check_stopped(store);
}

/* Returns the number of rows that the sample reads. */
static size_t start_sample(cake__store_shard_t *shard)
{
    cake_store_t *store = shard->store;
    const cake__held_t *held = shard->held;
    sample_t *sample = cake__malloc(store->alloc, sizeof *sample);
    if (sample == NULL)
        return BATCH_ROWS;
    *sample = (sample_t){
        .work = {.run = read_rows, .done = on_read, .arg = sample}, .shard = shard, .generation = shard->generation};
    cake_id_t ids[SAMPLE_ROWS];
    const size_t count = cake__orswot_sample(held->set, ids, SAMPLE_ROWS);
    for (size_t i = 0; i < SAMPLE_ROWS; i++) {
        if (i * SAMPLE_STEP % SAMPLE_ROWS < count)
            sample->ids[sample->count++] = ids[i * SAMPLE_STEP % SAMPLE_ROWS];
    }
    shard->sample.records = records_of(shard);
    shard->sample.context_hash = cake__context_hash(cake__keyspace_context(held));
    shard->sample.time_ns = cake__now_ns(store->env);
    store->sharding->sampler->running++;
    store->lanes->reads_running++;
    cake__store_read(store, cake__slice_str(shard->name), &sample->work);
    return count;
}

void cake__sampler_start(cake_store_t *store)
{
    const cake__store_sharding_t *sharding = store->sharding;
    cake__sampler_t *sampler = sharding->sampler;
    const uint64_t now_ns = cake__now_ns(store->env);
    if (sampler->running > 0 || now_ns < sampler->due_ns ||
        (now_ns < sampler->rest_end_ns && sampler->changes == cake__shard_changes(store)))
        return;
    sampler->due_ns = cake__deadline_ns(store->env, PAUSE_MS);
    for (size_t step = 0, rows = 0, started = 0;
         step < sharding->shard_count && rows < BATCH_ROWS && started < BATCH_SHARDS; step++) {
        sampler->number = (sampler->number + 1) % sharding->shard_count;
        if (!is_outdated(sharding->shards[sampler->number], now_ns))
            continue;
        rows += start_sample(sharding->shards[sampler->number]);
        started++;
    }
    sampler->changes = cake__shard_changes(store);
    sampler->rest_end_ns = sampler->running == 0 ? cake__deadline_ns(store->env, REST_MS) : 0;
}
