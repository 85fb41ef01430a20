#include "resp/modes/consistent/control/traffic.h"

#include "resp/modes/consistent/shards/sampler.h"

#define DECAY_PARTS    16u
#define STEADY_REVIEWS 0xfu /* A burst of commands causes no move, because it cannot fill these bits of a history. */
#define BINDING_SAMPLES                                                                                                \
    16u /* Chance does not give a pair this many samples. At the lowest stride, they are 8 units/s. */
#define LEAST_GRAIN   (CAKE__STRIDE_MIN * CAKE__RATE_SCALE / DECAY_PARTS)
#define BINDING_PARTS 16u
#define KEEPING_PARTS 64u

/* This struct has the counts of one database. With all rows, it needs 2 MiB. */
typedef struct {
    cake__bucket_usage_t usage;
    uint32_t grain;                 /* No recent sample has added more than this to a rate. */
    uint32_t *pairs[CAKE__BUCKETS]; /* Row N has the rates of bucket N with each lower bucket, or is NULL. */
    /* Bit N of a history is set if the bucket had a sample N reviews ago, or a sample with further buckets. */
    uint8_t histories[CAKE__BUCKETS];
    uint8_t pair_histories[CAKE__BUCKETS];
    uint16_t groups[CAKE__BUCKETS]; /* After the latest review, the buckets of a group have the same number here. */
} tally_t;

struct cake__traffic {
    const cake_alloc_t *alloc;
    tally_t *dbs[CAKE_REDIS_DBS_MAX];
};

/* ---- Counting ---------------------------------------------------------------------------------------------------- */

static void raise_rate(uint32_t *rate, uint64_t amount)
{
    *rate = (uint32_t)cake__min_u64(*rate + amount, UINT32_MAX);
}

static void count_pairs(tally_t *tally, const cake_alloc_t *alloc, const cake__footprint_t *footprint, uint64_t amount)
{
    for (unsigned i = 0; i < footprint->count; i++) {
        const unsigned bucket = footprint->buckets[i];
        uint32_t **row = &tally->pairs[bucket];
        tally->pair_histories[bucket] |= 1;
        for (unsigned k = 0; k < footprint->count; k++) {
            if (footprint->buckets[k] < bucket &&
                (*row != NULL || (*row = cake__calloc(alloc, bucket, sizeof **row)) != NULL))
                raise_rate(&(*row)[footprint->buckets[k]], amount);
        }
    }
}

static tally_t *open_tally(cake__traffic_t *traffic, unsigned db)
{
    if (traffic->dbs[db] != NULL || (traffic->dbs[db] = cake__calloc(traffic->alloc, 1, sizeof(tally_t))) == NULL)
        return traffic->dbs[db];
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++)
        traffic->dbs[db]->groups[bucket] = (uint16_t)bucket;
    return traffic->dbs[db];
}

void cake__traffic_add(cake__traffic_t **traffic, const cake_alloc_t *alloc, cake_slice_t report)
{
    cake__reader_t reader = cake__reader(report.data, report.len);
    const uint64_t amount = cake__min_u64(cake__get_varint(&reader), CAKE__STRIDE_MAX) * CAKE__RATE_SCALE / DECAY_PARTS;
    if (*traffic == NULL && (*traffic = cake__calloc(alloc, 1, sizeof **traffic)) == NULL)
        return;
    (*traffic)->alloc = alloc;
    for (cake__footprint_t footprint; cake__sample_decode(&reader, &footprint);) {
        tally_t *tally = open_tally(*traffic, footprint.db);
        if (tally == NULL)
            return;
        tally->grain = (uint32_t)cake__max_u64(tally->grain, amount);
        for (unsigned i = 0; i < footprint.count; i++) {
            raise_rate(&tally->usage.rates[footprint.buckets[i]], amount);
            tally->histories[footprint.buckets[i]] |= 1;
        }
        if (footprint.count > 1 && !footprint.is_partial)
            count_pairs(tally, alloc, &footprint, amount);
    }
}

/* ---- Groups ------------------------------------------------------------------------------------------------------ */

/* This struct is a union-find structure. The root of each tree is its lowest bucket. */
typedef struct {
    uint16_t parents[CAKE__BUCKETS];
    uint16_t sizes[CAKE__BUCKETS];
} forest_t;

static unsigned find_root(const forest_t *forest, unsigned bucket)
{
    while (forest->parents[bucket] != bucket)
        bucket = forest->parents[bucket];
    return bucket;
}

static void unite(forest_t *forest, unsigned a, unsigned b)
{
    const unsigned first = find_root(forest, a), second = find_root(forest, b);
    const unsigned low = first < second ? first : second, high = first + second - low;
    if (low == high || forest->sizes[low] + forest->sizes[high] > CAKE__GROUP_BUCKETS)
        return;
    forest->parents[high] = (uint16_t)low;
    forest->sizes[low] += forest->sizes[high];
}

static bool is_steady(uint8_t history)
{
    return (history & STEADY_REVIEWS) == STEADY_REVIEWS;
}

static uint64_t least_rate(const tally_t *tally, bool is_new)
{
    return is_new ? BINDING_SAMPLES * (uint64_t)cake__max_u64(tally->grain, LEAST_GRAIN) : CAKE__RATE_SCALE;
}

static bool are_bound(const tally_t *tally, unsigned high, unsigned low, bool is_new)
{
    const uint64_t shared = tally->pairs[high][low];
    const uint64_t busier = cake__max_u64(tally->usage.rates[high], tally->usage.rates[low]);
    if (shared < least_rate(tally, is_new))
        return false;
    if (!is_new)
        return shared * KEEPING_PARTS >= busier && tally->groups[high] == tally->groups[low];
    return shared * BINDING_PARTS >= busier && is_steady(tally->pair_histories[high]) &&
           is_steady(tally->pair_histories[low]);
}

static void add_bonds(const tally_t *tally, forest_t *forest, bool is_new)
{
    for (unsigned high = 0; high < CAKE__BUCKETS; high++) {
        if (tally->pairs[high] == NULL || tally->usage.rates[high] < least_rate(tally, is_new))
            continue;
        for (unsigned low = 0; low < high; low++) {
            if (are_bound(tally, high, low, is_new))
                unite(forest, high, low);
        }
    }
}

/* The old bonds come first, so that a new bond cannot displace a bucket from a full group. */
static void form_groups(tally_t *tally)
{
    forest_t forest;
    uint16_t lasts[CAKE__BUCKETS];
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        forest.parents[bucket] = (uint16_t)bucket;
        forest.sizes[bucket] = 1;
    }
    add_bonds(tally, &forest, false);
    add_bonds(tally, &forest, true);
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        const unsigned root = find_root(&forest, bucket);
        CAKE_ASSERT(root <= bucket);
        tally->groups[bucket] = (uint16_t)root;
        tally->usage.next[bucket] = 0;
        if (root != bucket)
            tally->usage.next[lasts[root]] = (uint16_t)bucket;
        lasts[root] = (uint16_t)bucket;
    }
}

/* ---- Reviews ----------------------------------------------------------------------------------------------------- */

/* Returns whether any rate is left. */
static bool decay_rates(uint32_t *rates, size_t count)
{
    uint32_t bits = 0;
    for (size_t i = 0; i < count; i++)
        bits |= rates[i] -= rates[i] / DECAY_PARTS + (rates[i] % DECAY_PARTS != 0);
    return bits != 0;
}

static void free_tally(cake__traffic_t *traffic, unsigned db)
{
    for (unsigned bucket = 0; traffic->dbs[db] != NULL && bucket < CAKE__BUCKETS; bucket++)
        cake__free(traffic->alloc, traffic->dbs[db]->pairs[bucket]);
    cake__free(traffic->alloc, traffic->dbs[db]);
    traffic->dbs[db] = NULL;
}

void cake__traffic_review(cake__traffic_t *traffic)
{
    for (unsigned db = 0; traffic != NULL && db < CAKE_REDIS_DBS_MAX; db++) {
        tally_t *tally = traffic->dbs[db];
        if (tally == NULL)
            continue;
        form_groups(tally);
        (void)decay_rates(&tally->grain, 1);
        tally->usage.steady = (cake__bucket_set_t){{0}};
        for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
            if (is_steady(tally->histories[bucket]))
                cake__bucket_set_add(&tally->usage.steady, bucket);
            tally->histories[bucket] <<= 1;
            tally->pair_histories[bucket] <<= 1;
            if (tally->pairs[bucket] != NULL && !decay_rates(tally->pairs[bucket], bucket)) {
                cake__free(traffic->alloc, tally->pairs[bucket]);
                tally->pairs[bucket] = NULL;
            }
        }
        if (!decay_rates(tally->usage.rates, CAKE__BUCKETS))
            free_tally(traffic, db);
    }
}

const cake__bucket_usage_t *cake__traffic_usage(const cake__traffic_t *traffic, unsigned db)
{
    return traffic == NULL || traffic->dbs[db] == NULL ? NULL : &traffic->dbs[db]->usage;
}

void cake__traffic_free(cake__traffic_t **traffic)
{
    if (*traffic == NULL)
        return;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        free_tally(*traffic, db);
    cake__free((*traffic)->alloc, *traffic);
    *traffic = NULL;
}
