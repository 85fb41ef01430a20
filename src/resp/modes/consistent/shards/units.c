/* units.c tracks the *units* of the consistent databases, which are the home group and the shards. Each unit has its
 * own majority, and matters only to the clients that use it. PING, the readiness checks, SENTINEL and CLUSTER INFO all
 * follow from the units that own buckets, so an empty home group takes no shard out of service. */
#include "group/placement/clocks.h"
#include "group/replica.h"
#include "resp/modes/consistent/shards/shards.h"
#include "resp/session/outage.h"
#include "store/frontend.h"

/* A node learns of a shard from the home group. Until the shard has had time to respond, it therefore has the state of
 * the home group, so that a new shard makes no node unready. */
static cake__feed_state_t state_of(const cake__shard_t *shard)
{
    const cake__feed_state_t state = cake__feed_state(shard->executor.group);
    const bool is_new = shard->executor.feed.fed_ns == 0 && !state.is_silent && !state.hears_leader;
    return is_new ? cake__feed_state(shard->consistent->home.executor.group) : state;
}

cake__shard_t *cake__units_find_led(const cake__consistent_t *consistent)
{
    if (consistent->dbs == 0)
        return NULL;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (shard->unit.has_buckets && state_of(shard).hears_leader)
            return shard;
    }
    return NULL;
}

bool cake__consistent_is_ready(const cake__consistent_t *consistent)
{
    return cake__units_find_led(consistent) != NULL;
}

/* The report in the plan is about a second old, so a local replica may know of more data. */
static uint64_t size_of(const cake__shard_t *shard)
{
    const cake__planned_shard_t *planned = cake__plan_find(&shard->consistent->sharding.plan, shard->number);
    const cake__dataset_t *dataset = cake__executor_state(&shard->executor);
    return cake__max_u64(planned == NULL ? 0 : planned->report.bytes,
                         dataset == NULL ? 0 : cake__dataset_bytes(dataset));
}

static bool is_working(const cake__shard_t *shard)
{
    const cake__group_replica_t *replica = cake__group_active(shard->executor.group);
    return state_of(shard).is_fed && (replica == NULL || !cake__replica_lacks_clock_majority(replica));
}

void cake__units_describe(const cake__consistent_t *consistent, cake__port_facts_t *facts)
{
    const cake__feed_state_t home = cake__feed_state(consistent->home.executor.group);
    facts->lacks_home = !home.hears_leader && (facts->is_leaderless || home.is_silent);
    facts->misses_notifications = !facts->is_leaderless;
    facts->converting_dbs = consistent->converting_dbs;
    facts->exported_dbs = consistent->exported_dbs;
    facts->loading_dbs = consistent->loading_dbs;
    if (consistent->status.settings[CAKE__SETTING_POLICY] == 0)
        facts->memory_limit = consistent->status.settings[CAKE__SETTING_MAX_MEMORY];
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (!shard->unit.has_buckets)
            continue;
        facts->sharded_bytes += shard->number != CAKE__HOME ? size_of(shard) : 0;
        facts->has_shards |= shard->number != CAKE__HOME;
        facts->has_working_shard |= shard->number != CAKE__HOME && is_working(shard);
        facts->misses_notifications &= !state_of(shard).is_fed;
    }
}

/* Without shards, the silence of the home group is an outage of the node, which outage.c logs. */
static void log_silence(const cake__shard_t *shard, bool is_silent)
{
    const cake_log_t *log = shard->consistent->store->node->log;
    if (atomic_load(&shard->consistent->sharding.dbs) == 0 || (shard->number != CAKE__HOME && !shard->unit.has_buckets))
        return;
    if (!is_silent)
        cake__log(log, CAKE_LOG_INFO, "shard %u of the Redis databases responds again", shard->number);
    else
        cake__log(log, CAKE_LOG_WARN, "shard %u of the Redis databases has been silent for %u seconds%s", shard->number,
                  CAKE__OUTAGE_MS / 1000,
                  shard->number == CAKE__HOME ? "; it is the home group, so subscribers of channels are disconnected"
                                              : "");
}

static void review_unit(cake__shard_t *shard, uint64_t now_ns)
{
    const cake__feed_state_t state = state_of(shard);
    cake__unit_t *unit = &shard->unit;
    if (state.is_fed || unit->outage_ns == 0)
        unit->outage_ns = now_ns + CAKE__OUTAGE_MS * CAKE_NS_PER_MS;
    unit->is_down = !state.is_fed && !state.hears_leader;
    if (unit->is_silent != (now_ns >= unit->outage_ns))
        log_silence(shard, !unit->is_silent);
    unit->is_silent = now_ns >= unit->outage_ns;
    unit->has_buckets = false;
}

/* Without the home group, only the maps name the shards of which this node has no replica. */
static cake__shard_t *open_owner(cake__consistent_t *consistent, uint16_t number, uint64_t now_ns)
{
    cake__shard_t *shard = cake__shards_open(consistent, number);
    if (shard != NULL && shard->unit.outage_ns == 0)
        review_unit(shard, now_ns);
    return shard != NULL ? shard : &consistent->home;
}

static void review_database(cake__consistent_t *consistent, unsigned db, uint64_t now_ns, cake__unit_review_t *review)
{
    const cake__bucket_maps_t *maps = &consistent->sharding.maps;
    cake__bucket_set_t silent = {0};
    unsigned silent_count = 0, down_count = 0;
    for (unsigned first = 0, end; first < CAKE__BUCKETS; first = end) {
        const uint16_t number = cake__bucket_owner(maps, db, first);
        cake__shard_t *owner = open_owner(consistent, number, now_ns);
        end = maps->dbs[db] == NULL ? CAKE__BUCKETS : first + 1;
        while (end < CAKE__BUCKETS && cake__bucket_owner(maps, db, end) == number)
            end++;
        CAKE_ASSERT(owner->unit.outage_ns != 0); /* The owner has been reviewed. */
        owner->unit.has_buckets = true;
        down_count += owner->unit.is_down ? end - first : 0;
        review->has_unfed_leader |= owner->unit.is_silent && !owner->unit.is_down;
        for (unsigned bucket = first; owner->unit.is_silent && bucket < end; bucket++, silent_count++) {
            review->has_new_silence |= !cake__bucket_set_has(&consistent->silent_buckets[db], bucket);
            cake__bucket_set_add(&silent, bucket);
        }
    }
    consistent->silent_buckets[db] = silent;
    review->has_silence |= silent_count > 0;
    review->silent_dbs |= (uint32_t)(silent_count == CAKE__BUCKETS) << db;
    if (db == 0)
        atomic_store(&consistent->failed_slots, down_count * CAKE__SLOTS_PER_BUCKET);
}

cake__unit_review_t cake__units_review(cake__consistent_t *consistent)
{
    const uint64_t now_ns = cake__now_ns(consistent->store->env);
    cake__unit_review_t review = {0};
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    review_unit(shard, now_ns);
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        if ((consistent->dbs >> db & 1) != 0)
            review_database(consistent, db, now_ns, &review);
    }
    return review;
}
