/* owners.c stores the node's record of the shards, and collects the records and the replicas of the live nodes. */
#include "resp/modes/consistent/shards/owners.h"

#include "cluster/cluster.h"
#include "group/inventory/directory.h"
#include "group/group.h"
#include "group/remote/remote.h"
#include "group/remote/survey.h"
#include "group/log/wal.h"
#include "node/fanout.h"
#include "node/features.h"
#include "resp/modes/consistent/leader/runner.h"
#include "store/frontend.h"

#define SIZES_MS   2000u /* A change of the sizes alone is stored at most this often. */
#define CURRENT_MS 2000u
#define NEEDED_MS  10000u
#define CALL_MS    2000u

static uint64_t now_ns_of(const cake__consistent_t *consistent)
{
    return cake__now_ns(consistent->store->env);
}

/* ---- What this node knows of one shard --------------------------------------------------------------------------- */

bool cake__owners_are_current(const cake__consistent_t *consistent)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    return sharding->polled_ns != 0 && now_ns_of(consistent) < sharding->polled_ns + CURRENT_MS * CAKE_NS_PER_MS &&
           !sharding->owners->is_refused && consistent->home.holdings.unsettled_ms == 0;
}

bool cake__owners_accept_stray(const cake__consistent_t *consistent, uint16_t number)
{
    return cake__owners_are_current(consistent) && consistent->sharding.plan.seed != 0 && number < CAKE__STRAY;
}

bool cake__owners_need_shard(const cake__shard_t *shard)
{
    return shard->holdings.replica_ns != 0 &&
           now_ns_of(shard->consistent) < shard->holdings.replica_ns + NEEDED_MS * CAKE_NS_PER_MS;
}

/* The plan of an unsettled home group may be older than a shard. */
bool cake__shard_is_outside(const cake__shard_t *shard)
{
    const cake__sharding_t *sharding = &shard->consistent->sharding;
    if (shard->number >= CAKE__STRAY || shard->consistent->home.holdings.unsettled_ms != 0)
        return cake__plan_has_deleted(&sharding->plan, shard->number);
    return sharding->plan.count > 0 && cake__plan_find(&sharding->plan, shard->number) == NULL;
}

/* A shard that has been created again is empty, but the operator needs the size of the loss. */
void cake__holdings_note_size(cake__shard_t *shard, const cake__shard_report_t *report)
{
    const uint32_t sharded_dbs = atomic_load(&shard->consistent->sharding.dbs);
    if (report->quorum == 0 || report->lost_buckets > 0)
        return;
    shard->holdings.bytes = report->bytes;
    shard->holdings.keys = 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        shard->holdings.keys += (sharded_dbs >> db & 1) != 0 ? report->keys[db] : 0;
}

/* A survey may be older than a move that this node has just learned of. Only a later survey proves a loss, and only
 * if the shard is not about to gain buckets in a swap. */
bool cake__holdings_note_survey(cake__shard_t *shard, cake_slice_t maps)
{
    const cake__sharding_t *sharding = &shard->consistent->sharding;
    cake__holdings_t *holdings = &shard->holdings;
    uint32_t lacked = 0;
    cake__bucket_maps_free(&holdings->claims);
    holdings->claimed_ns = cake__bucket_maps_merge(&holdings->claims, maps) == 0 ? shard->surveyed_ns : 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        for (unsigned bucket = 0; sharding->maps.dbs[db] != NULL && bucket < CAKE__BUCKETS; bucket++)
            lacked += cake__shard_lacks(shard, db, bucket);
    }
    if (holdings->claimed_ns != 0 &&
        (lacked == 0 || (holdings->claimed_ns > sharding->learned_ns && !shard->report.is_swapping)))
        holdings->lost_buckets = lacked;
    shard->report.lost_buckets = holdings->lost_buckets;
    if (lacked == 0)
        cake__holdings_note_size(shard, &shard->report);
    return holdings->claimed_ns != 0;
}

uint64_t cake__owners_count_lost(const cake__consistent_t *consistent, uint16_t number)
{
    const cake__planned_shard_t *planned = cake__plan_find(&consistent->sharding.plan, number);
    return planned == NULL ? 0 : planned->report.lost_buckets;
}

bool cake__owners_have_lost(const cake__consistent_t *consistent, uint16_t number)
{
    const cake__shard_t *shard = cake__shards_find(consistent, number);
    return cake__owners_count_lost(consistent, number) > 0 ||
           (number != CAKE__HOME && shard != NULL && shard->executor.group != NULL &&
            cake__group_is_lost(shard->executor.group));
}

/* ---- The record -------------------------------------------------------------------------------------------------- */

static void put_nested(cake__buf_t *out, cake__buf_t *nested)
{
    out->err = out->err != 0 ? out->err : nested->err;
    cake__put_string(out, cake__buf_slice(nested));
    cake__buf_free(nested);
}

static void encode_record(const cake__consistent_t *consistent, cake__buf_t *out)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    cake__buf_t plan = {.alloc = consistent->alloc}, sizes = plan;
    cake__plan_encode(&sharding->plan, &plan);
    CAKE__SHARDS_FOR_EACH(shard, sharding)
    {
        if (shard->number >= CAKE__STRAY)
            continue;
        cake__put_u16(&sizes, shard->number);
        cake__put_varint(&sizes, shard->holdings.keys);
        cake__put_varint(&sizes, shard->holdings.bytes);
        cake__put_string(&sizes, cake__group_descriptor(shard->executor.group));
    }
    cake__put_u64(out, sharding->seed);
    put_nested(out, &plan);
    put_nested(out, &sizes);
    cake__bucket_maps_encode(&sharding->maps, out);
}

int cake__owners_learn_plan(cake__consistent_t *consistent, cake_slice_t encoded)
{
    cake__sharding_t *sharding = &consistent->sharding;
    cake__shard_plan_t plan = {.alloc = consistent->alloc};
    const int err = cake__plan_decode(encoded, &plan);
    if (sharding->seed == 0)
        sharding->seed = plan.seed;
    if (plan.seed == sharding->seed && plan.version > sharding->plan.version) {
        cake__plan_free(&sharding->plan);
        sharding->plan = plan;
    } else {
        cake__plan_free(&plan);
    }
    return err;
}

/* A record with another seed belongs to another cluster. Only the node's own record supplies descriptors, because those
 * of another node may be older than what this node has known. Returns 0, CAKE_EPARSE or CAKE_ENOMEM. */
static int merge_record(cake__consistent_t *consistent, cake_slice_t record, bool is_own)
{
    cake__sharding_t *sharding = &consistent->sharding;
    cake__reader_t reader = cake__reader(record.data, record.len);
    const uint64_t seed = cake__get_u64(&reader);
    const cake_slice_t plan = cake__get_string(&reader, SIZE_MAX), sizes = cake__get_string(&reader, SIZE_MAX);
    if (reader.err != 0 || seed == 0 || (sharding->seed != 0 && seed != sharding->seed))
        return reader.err;
    sharding->seed = seed;
    int err = cake__owners_learn_plan(consistent, plan);
    if (err == 0)
        err = cake__bucket_maps_merge(&sharding->maps, cake__get_rest(&reader));
    cake__shards_learn_maps(consistent, cake__slice(NULL, 0));
    cake__shards_open_known(consistent);
    for (reader = cake__reader(sizes.data, sizes.len); cake__reader_left(&reader) > 0;) {
        cake__shard_t *shard = cake__shards_find(consistent, cake__get_u16(&reader));
        const uint64_t keys = cake__get_varint(&reader), bytes = cake__get_varint(&reader);
        const cake_slice_t descriptor = cake__get_string(&reader, UINT16_MAX);
        if (shard != NULL && is_own && err == 0)
            err = cake__group_remember(shard->executor.group, descriptor);
        if (shard != NULL && shard->holdings.bytes == 0) {
            shard->holdings.keys = keys;
            shard->holdings.bytes = bytes;
        }
    }
    return err;
}

void cake__owners_load(cake__consistent_t *consistent)
{
    cake__owners_t *owners = consistent->sharding.owners;
    const cake_slice_t stored = cake__buf_slice(&consistent->groups->wal->owners);
    const int err = owners->is_loaded || stored.len == 0 ? 0 : merge_record(consistent, stored, true);
    owners->is_loaded = err != CAKE_ENOMEM;
    if (err == CAKE_EPARSE)
        cake__log(consistent->store->node->log, CAKE_LOG_WARN,
                  "this node's record of the shards is malformed; the node learns the shards from the other nodes");
}

static void store_record(cake__consistent_t *consistent)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    cake__owners_t *owners = sharding->owners;
    const uint64_t stamp = cake__mix64(cake__mix64(sharding->seed + sharding->plan.version) + sharding->epoch_sum);
    cake__buf_t record = {.alloc = consistent->alloc};
    if (stamp == owners->stamp && now_ns_of(consistent) < owners->sized_ns + SIZES_MS * CAKE_NS_PER_MS)
        return;
    encode_record(consistent, &record);
    const cake_slice_t bytes = cake__buf_slice(&record);
    if (record.err == 0 && (cake__slice_equal(bytes, cake__buf_slice(&consistent->groups->wal->owners)) ||
                            cake__wal_store_owners(consistent->groups, bytes))) {
        owners->stamp = stamp;
        owners->sized_ns = now_ns_of(consistent);
    }
    cake__buf_free(&record);
}

/* ---- The roll call ----------------------------------------------------------------------------------------------- */

static void note_silence(cake__consistent_t *consistent, uint16_t node_id)
{
    cake__owners_roll_t *roll = &consistent->sharding.owners->roll;
    roll->silent = (uint16_t)cake__max_u64(roll->silent, node_id);
}

static bool hosts_groups(void *arg, uint16_t node_id)
{
    const cake__consistent_t *consistent = arg;
    return cake__node_publishes(consistent->store->node, node_id, CAKE_GROUPS_PUBLISHED);
}

/* While the home group responds, its plan and its maps are the newest ones. */
static bool may_have_news(void *arg, uint16_t node_id)
{
    const cake__consistent_t *consistent = arg;
    return !cake__owners_are_current(consistent) && hosts_groups(arg, node_id) &&
           cake__node_understands(consistent->store->node, node_id, CAKE__FEATURE_OWNERS);
}

/* A node that is still opening its groups counts as silent. An empty or malformed record adds nothing. The node with
 * a malformed record logs a warning itself. */
static void on_record(void *arg, const cake__fanout_answer_t *answer)
{
    cake__consistent_t *consistent = arg;
    if (consistent->sharding.is_stopped || answer->err != 0 ||
        merge_record(consistent, answer->body, false) == CAKE_ENOMEM)
        note_silence(consistent, answer->node_id);
}

static void on_replica(const cake_groups_report_t *report, void *arg)
{
    cake__consistent_t *consistent = arg;
    cake__sharding_t *sharding = &consistent->sharding;
    const cake__owners_roll_t *roll = &sharding->owners->roll;
    const cake_group_state_t *replica = report->replica;
    uint64_t seed = sharding->seed;
    uint16_t number = CAKE__HOME;
    if (replica == NULL || replica->is_lost || replica->err == CAKE_ENOTFOUND ||
        (strcmp(replica->name, CAKE_REDIS_GROUP) != 0 && !cake__shard_name_parse(replica->name, &seed, &number)))
        return;
    if (sharding->seed == 0)
        sharding->seed = seed;
    const bool is_stray = seed != sharding->seed;
    if (number >= CAKE__STRAY || (is_stray && !cake__owners_accept_stray(consistent, number)) ||
        ((is_stray || cake__plan_has_deleted(&sharding->plan, number)) && !roll->is_for_recovery))
        return;
    cake__shard_t *shard =
        is_stray ? cake__shards_open_stray(consistent, seed, number) : cake__shards_open(consistent, number);
    if (shard == NULL) {
        note_silence(consistent, consistent->store->node->id);
        return;
    }
    shard->holdings.replica_ns = roll->started_ns;
    if (!cake__report_shows_damage(replica))
        shard->holdings.intact_ns = roll->started_ns;
    if (replica->leader != 0)
        shard->holdings.leader_ns = roll->started_ns;
}

static int inspect_locally(void *arg, cake_slice_t request, cake__buf_t *reply)
{
    const cake__consistent_t *consistent = arg;
    return consistent->sharding.is_stopped ? CAKE_ECLOSED
                                           : cake__groups_answer_inspection(consistent->groups, request, reply);
}

static void on_inspection(void *arg, const cake__fanout_answer_t *answer)
{
    cake__consistent_t *consistent = arg;
    if (consistent->sharding.is_stopped || answer->err != 0 ||
        cake__groups_reports_decode(answer->node_id, answer->body, on_replica, consistent) != 0)
        note_silence(consistent, answer->node_id);
}

static void end_roll(void *arg)
{
    cake__consistent_t *consistent = arg;
    consistent->sharding.owners->roll.fanout = NULL;
    consistent->sharding.owners->roll.ended_ns = now_ns_of(consistent);
    consistent->context->calls--;
    cake__resp_context_check_closed(consistent->context);
}

/* The records come first, because they name the seed. Nodes of version 0.4.0 report only their replicas. */
static void list_replicas(void *arg)
{
    static const cake__fanout_question_t question = {CAKE__GROUPS_INSPECT_PATH,
                                                     CAKE__GROUPS_INSPECT_TIMEOUT_MS,
                                                     hosts_groups,
                                                     inspect_locally,
                                                     on_inspection,
                                                     end_roll};
    cake__consistent_t *consistent = arg;
    cake__owners_roll_t *roll = &consistent->sharding.owners->roll;
    cake__buf_t request = {.alloc = consistent->alloc};
    cake__groups_inspection_encode(CAKE__EXECUTED_KINDS, &request);
    const bool has_started = !consistent->sharding.is_stopped &&
                             cake__fanout_start(consistent->store->node, &question, &request, arg, &roll->fanout) == 0;
    cake__buf_free(&request);
    if (has_started)
        return;
    note_silence(consistent, consistent->store->node->id);
    end_roll(consistent);
}

void cake__owners_call_roll(cake__consistent_t *consistent, bool is_for_recovery)
{
    static const cake__fanout_question_t question = {
        CAKE__GROUPS_OWNERS_PATH, CALL_MS, may_have_news, NULL, on_record, list_replicas};
    cake__owners_t *owners = consistent->sharding.owners;
    cake__owners_roll_t roll = {.started_ns = cake__max_u64(now_ns_of(consistent), owners->roll.started_ns + 1),
                                .is_for_recovery = is_for_recovery};
    if (owners->roll.fanout != NULL || !owners->is_loaded ||
        cake__fanout_start(consistent->store->node, &question, &(cake__buf_t){.alloc = consistent->alloc}, consistent,
                           &roll.fanout) != 0)
        return;
    owners->roll = roll;
    consistent->context->calls++;
}

/* ---- Lifetime ---------------------------------------------------------------------------------------------------- */

bool cake__owners_expect_shards(const cake__consistent_t *consistent)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    return cake__groups_have_shards(consistent->groups) || (sharding->option_dbs | sharding->asked_dbs) != 0;
}

void cake__owners_tick(cake__consistent_t *consistent)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    if (!consistent->home.executor.is_busy)
        consistent->home.runner->shard_state.expects_shards = cake__owners_expect_shards(consistent);
    if (cake__groups_have_shards(consistent->groups) && sharding->seed != 0 && sharding->owners->is_loaded)
        store_record(consistent);
}

int cake__owners_init(cake__consistent_t *consistent)
{
    consistent->home.runner->shard_state.expects_shards = consistent->sharding.option_dbs != 0;
    consistent->sharding.owners = cake__calloc(consistent->alloc, 1, sizeof(cake__owners_t));
    if (consistent->sharding.owners == NULL)
        return CAKE_ENOMEM;
    cake__list_init(&consistent->sharding.owners->refused_calls);
    return 0;
}

void cake__owners_free(cake__consistent_t *consistent)
{
    cake__free(consistent->alloc, consistent->sharding.owners);
}
