/* survey.c implements the survey of survey.h.
 *
 *     survey   hail, version varint
 *     reply    hail, version varint, report
 *     report   stored version varint, disk u32, is_full u8, capacity u64, machine u64, copies
 *     copy     number varint, epoch varint, has_copy u8, is_caught_up u8, live varint, tombstones varint
 */
#include "store/sharding/survey.h"

#include "store/documents/keyspace.h"
#include "store/reading/read.h"
#include "store/replicas/peers.h"
#include "store/sharding/poll.h"
#include "store/wire/wire.h"
#include "store/replicas/features.h"

#define TIMEOUT_MS     2000u
#define COPY_BYTES_MIN 6u

typedef struct {
    cake_store_t *store;
    cake__store_survey_t survey;
    size_t pending;
    cake_post_t post;
    cake__store_survey_fn done;
    void *arg;
    cake__node_report_t nodes[];
} surveying_t;

const cake__node_report_t *cake__survey_node(const cake__store_survey_t *survey, uint16_t node_id)
{
    for (size_t i = 0; i < survey->count; i++) {
        if (survey->nodes[i].node_id == node_id)
            return &survey->nodes[i];
    }
    return NULL;
}

const cake__copy_report_t *cake__survey_copy(const cake__node_report_t *node, size_t number)
{
    size_t low = 0, high = node == NULL ? 0 : node->copy_count;
    while (low < high) {
        const size_t middle = low + (high - low) / 2;
        if (node->copies[middle].number == number)
            return &node->copies[middle];
        if (node->copies[middle].number < number)
            low = middle + 1;
        else
            high = middle;
    }
    return NULL;
}

static void put_report(cake_store_t *store, cake__buf_t *out)
{
    const cake__store_sharding_t *sharding = store->sharding;
    cake__node_report_t report;
    cake__capacity_report(store, &report);
    cake__put_varint(out, sharding->stored_version);
    cake__put_u32(out, cake__own_disk(store));
    cake__put_u8(out, report.is_full);
    cake__put_u64(out, report.capacity_bytes);
    cake__put_u64(out, report.machine);
    for (size_t number = 0; number < sharding->shard_count; number++) {
        cake__store_shard_t *shard = sharding->shards[number];
        if (shard->own == 0 && !cake__shard_has_copy(shard))
            continue;
        const bool is_stored = shard->own != 0 && sharding->stored_version >= shard->layout.epoch;
        cake__put_varint(out, number);
        cake__put_varint(out, is_stored ? shard->layout.epoch : 0);
        cake__put_u8(out, cake__shard_has_copy(shard));
        cake__put_u8(out, shard->layout.phase != CAKE__SHARD_STABLE && cake__shard_has_earlier_writes(shard));
        cake__put_varint(out, cake_orswot_live(shard->held->set));
        cake__put_varint(out, cake_orswot_tombstones(shard->held->set));
    }
}

/* A report that is malformed or does not fit in memory is left out. */
static const cake__node_report_t *take_report(surveying_t *surveying, uint16_t node_id, cake__reader_t *reader)
{
    const cake_alloc_t *alloc = surveying->store->alloc;
    cake__node_report_t report = {.node_id = node_id, .stored_version = cake__get_varint(reader)};
    report.disk = cake__get_u32(reader);
    report.is_full = cake__get_u8(reader) != 0;
    report.capacity_bytes = cake__get_u64(reader);
    report.machine = cake__get_u64(reader);
    const size_t most = (size_t)cake__min_u64(cake__reader_left(reader) / COPY_BYTES_MIN, CAKE__PLAN_SHARDS_MAX);
    report.copies = cake__calloc(alloc, most + 1, sizeof *report.copies);
    while (report.copies != NULL && report.copy_count < most && cake__reader_left(reader) > 0) {
        cake__copy_report_t *copy = &report.copies[report.copy_count++];
        copy->number = (uint32_t)cake__get_varint(reader);
        copy->epoch = cake__get_varint(reader);
        copy->has_copy = cake__get_u8(reader) != 0;
        copy->is_caught_up = cake__get_u8(reader) != 0;
        copy->live = cake__get_varint(reader);
        copy->tombstones = cake__get_varint(reader);
    }
    if (report.copies == NULL || !cake__reader_done(reader)) {
        cake__free(alloc, report.copies);
        return NULL;
    }
    surveying->nodes[surveying->survey.count] = report;
    return &surveying->nodes[surveying->survey.count++];
}

/* The local report is made last, so that it is not older than the others. */
static void release(void *arg)
{
    surveying_t *surveying = arg;
    cake_store_t *store = surveying->store;
    if (--surveying->pending > 0)
        return;
    cake__buf_t own = {.alloc = store->alloc};
    if (store->state == CAKE__STORE_RUNNING)
        put_report(store, &own);
    cake__reader_t reader = cake__reader(own.data, own.err == 0 ? own.len : 0);
    const bool has_own = take_report(surveying, store->node->id, &reader) != NULL;
    cake__buf_free(&own);
    surveying->done(has_own ? &surveying->survey : &(cake__store_survey_t){0}, surveying->arg);
    for (size_t i = 0; i < surveying->survey.count; i++)
        cake__free(store->alloc, surveying->nodes[i].copies);
    cake__free(store->alloc, surveying);
    store->reading->running--;
    cake__store_check_stopped(store);
}

static void on_reply(cake_reply_t *reply, void *arg)
{
    surveying_t *surveying = arg;
    cake_store_t *store = surveying->store;
    const cake_slice_t body = cake_reply_body(reply);
    cake__reader_t reader = cake__reader(body.data, body.len);
    cake__hail_t hail;
    const bool is_valid = cake_reply_err(reply) == 0 && !cake__store_is_stopping(store) &&
                          cake__get_hail(store, &reader, &hail) == 0 &&
                          cake__survey_node(&surveying->survey, hail.node_id) == NULL;
    cake__peer_t *peer = is_valid ? cake__peer_heard(store, &hail) : NULL;
    if (peer != NULL) {
        cake__plan_heard(peer, cake__get_varint(&reader));
        const cake__node_report_t *report = take_report(surveying, peer->node_id, &reader);
        if (report != NULL)
            peer->sharding.stored_version = report->stored_version;
    }
    cake_reply_free(reply);
    release(surveying);
}

int cake__store_survey(cake_store_t *store, cake__store_survey_fn done, void *arg)
{
    if (store->state != CAKE__STORE_RUNNING)
        return CAKE_ECLOSED;
    surveying_t *surveying =
        cake__calloc(store->alloc, 1, sizeof *surveying + (store->peers->count + 1) * sizeof(cake__node_report_t));
    if (surveying == NULL)
        return CAKE_ENOMEM;
    *surveying =
        (surveying_t){.store = store, .survey.nodes = surveying->nodes, .pending = 1, .done = done, .arg = arg};
    cake__buf_t out = {.alloc = store->alloc};
    cake__put_hail(store, &out);
    cake__put_varint(&out, store->sharding->version);
    const cake_slice_t body = cake__buf_slice(&out);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (out.err == 0 && cake__peer_is_there(peer) && cake__peer_understands(peer, CAKE__FEATURE_STORE_SHARDS))
            surveying->pending +=
                cake__store_call(store, peer->node_id, "survey", &body, 1, TIMEOUT_MS, on_reply, surveying) == 0;
    }
    cake__buf_free(&out);
    store->reading->running++;
    surveying->post = (cake_post_t){.fn = release, .arg = surveying};
    store->env->ops->post(store->env, &surveying->post);
    return 0;
}

void cake__handle_survey(cake_rpc_call_t *call, void *arg)
{
    cake_store_t *store = arg;
    cake__reader_t reader;
    cake__hail_t hail;
    cake__buf_t out = {.alloc = store->alloc};
    int err = cake__open_request(store, call, &reader, &hail);
    const uint64_t version = cake__get_varint(&reader);
    if (err == 0 && !cake__reader_done(&reader))
        err = CAKE_EPARSE;
    cake__peer_t *peer = err == 0 ? cake__peer_heard(store, &hail) : NULL;
    if (peer != NULL) {
        cake__plan_heard(peer, version);
        cake__put_hail(store, &out);
        cake__put_varint(&out, store->sharding->version);
        put_report(store, &out);
    }
    cake__end_request(call, err == 0 && peer == NULL ? CAKE_ENOMEM : err, &out);
}
