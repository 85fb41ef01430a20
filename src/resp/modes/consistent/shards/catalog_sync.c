/* catalog_sync.c sends the catalog (catalog.c) and the scripts of EVAL to the shards. */
#include "resp/modes/consistent/shards/shards.h"
#include "store/frontend.h"

#define SEEN_MS          1000u /* A script is sent again after this time, because another node may have flushed it. */
#define SCRIPT_BYTES_MAX (1u << 20)

typedef struct {
    cake__consistent_t *consistent;
    uint16_t number;
    uint64_t base;   /* Only the scripts and settings that have changed after this version are sent. */
    bool lacks_base; /* A shard has refused the copy, and needs all values. */
    size_t pending;
    cake_event_fn fn;
    void *arg;
    bool *has_failed; /* Unless the pointer is NULL, the copy must reach all owners of buckets. */
} catalog_copy_t;

static int fetch_catalog(catalog_copy_t *copy, uint64_t base);

/* A shard that does not exist has no buckets. */
static void note_result(const catalog_copy_t *copy, int err, const cake__shard_verdict_t *verdict)
{
    if (copy->has_failed != NULL && err != CAKE_ENOTFOUND)
        *copy->has_failed |= err != 0 || (verdict != NULL && verdict->refusal != CAKE__ACCEPTED);
}

static void on_catalog_stored(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    catalog_copy_t *copy = arg;
    note_result(copy, err, verdict);
    copy->lacks_base |= err == 0 && verdict->refusal == CAKE__REFUSED_CHANGED;
    if (--copy->pending > 0 || (copy->lacks_base && copy->base != 0 && fetch_catalog(copy, 0) == 0))
        return;
    const catalog_copy_t ended = *copy;
    cake__free(copy->consistent->alloc, copy);
    ended.fn(ended.arg);
}

/* The planner updates a shard that misses the copy. */
static bool is_copy_abandoned(void *arg, bool is_delayed)
{
    const catalog_copy_t *copy = arg;
    return is_delayed && copy->number == CAKE__HOME && copy->has_failed == NULL;
}

static bool is_receiver(const catalog_copy_t *copy, const cake__shard_t *shard)
{
    if (copy->number != CAKE__HOME)
        return shard->number == copy->number;
    return shard->number != CAKE__HOME &&
           (cake__shard_is_ready(shard) ||
            (copy->has_failed != NULL && cake__shards_own_buckets(copy->consistent, shard->number)));
}

static void on_catalog(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    catalog_copy_t *copy = arg;
    const bool has_catalog = err == 0 && verdict->refusal == CAKE__ACCEPTED;
    if (has_catalog && copy->number == CAKE__HOME)
        copy->consistent->sharding.catalog_version = verdict->version;
    CAKE__SHARDS_FOR_EACH(shard, &copy->consistent->sharding)
    {
        if (!has_catalog || !is_receiver(copy, shard))
            continue;
        const cake__envelope_t envelope = {CAKE__VERB_PUT_CATALOG, .version = verdict->version,
                                           .base_version = copy->base, .data = verdict->data};
        const int send_err = cake__shard_send(shard, &envelope, NULL, on_catalog_stored, is_copy_abandoned, copy);
        copy->pending += send_err == 0;
        note_result(copy, send_err, NULL);
    }
    on_catalog_stored(err, verdict, copy);
}

static int fetch_catalog(catalog_copy_t *copy, uint64_t base)
{
    const cake__envelope_t envelope = {CAKE__VERB_GET_CATALOG, .base_version = base};
    copy->base = base;
    copy->pending = 1;
    const int err = cake__shard_call(&copy->consistent->home, &envelope, on_catalog, copy);
    if (copy->has_failed != NULL)
        *copy->has_failed = err != 0;
    return err;
}

int cake__catalog_spread(cake__consistent_t *consistent, uint16_t number, bool *has_failed, cake_event_fn fn, void *arg)
{
    catalog_copy_t *copy = cake__malloc(consistent->alloc, sizeof *copy);
    if (copy == NULL)
        return CAKE_ENOMEM;
    *copy = (catalog_copy_t){consistent, number, .fn = fn, .arg = arg};
    copy->has_failed = has_failed;
    memset(consistent->sharding.seen_scripts, 0, sizeof consistent->sharding.seen_scripts);
    const int err = fetch_catalog(copy, number == CAKE__HOME ? consistent->sharding.catalog_version : 0);
    if (err != 0)
        cake__free(consistent->alloc, copy);
    return err;
}

/* A group runs the envelopes of one node in order, so nobody has to wait for the verdicts. */
void cake__script_spread(cake__consistent_t *consistent, cake_slice_t text)
{
    cake__sharding_t *sharding = &consistent->sharding;
    const uint64_t now_ns = cake__now_ns(consistent->store->env);
    const uint64_t hash = text.len > SCRIPT_BYTES_MAX ? 0 : cake__hash_bytes(text.data, text.len);
    const size_t place = hash % CAKE__SEEN_SCRIPTS;
    if (hash == 0 || (sharding->seen_scripts[place].hash == hash && now_ns < sharding->seen_scripts[place].until_ns))
        return;
    sharding->seen_scripts[place].hash = hash;
    sharding->seen_scripts[place].until_ns = now_ns + SEEN_MS * CAKE_NS_PER_MS;
    CAKE__SHARDS_FOR_EACH(shard, sharding)
    {
        if (cake__shard_is_ready(shard))
            (void)cake__shard_call(shard, &(cake__envelope_t){CAKE__VERB_CACHE_SCRIPT, .data = text}, NULL, NULL);
    }
}
