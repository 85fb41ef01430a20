/* survey.c implements the survey of survey.h.
 *
 *     survey   hail, version varint
 *     reply    hail, version varint, report (unless the request's version gives the shards other numbers)
 *     report   stored version varint, disk u32, flags u8, capacity u64, machine u64, room?, copies
 *     room     used bytes varint, free bytes varint (version 0.4.0 neither sends nor gets the room)
 *     copy     number varint, epoch varint, has_copy u8, is_caught_up u8, live varint, tombstones varint,
 *              and with the flag HAS_SIZES: bytes of a row varint
 *
 * The byte has_copy is 2 if the copy is outdated. With HAS_SIZES, the byte is_caught_up also has the bit IS_SERVED.
 * For a node with CAKE__FEATURE_SERVICES, that byte has three more bits about the shard services.
 * The last copy may describe the closed keyspace (closure.h).
 */
#include "store/sharding/survey.h"

#include "node/fanout.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/replicas/peers.h"
#include "store/sharding/closure.h"
#include "store/sharding/poll.h"
#include "store/wire/wire.h"
#include "store/replicas/features.h"

#define TIMEOUT_MS     2000u
#define COPY_BYTES_MIN 6u

enum { IS_FULL = 1, HAS_ROOM = 2, HAS_SIZES = 4, IS_DISK = 8 };
enum { IS_CAUGHT_UP = 1, IS_SERVED = 2, HAS_SERVICE = 4, DECLINES = 8, HAS_STATES = 16 };

typedef struct cake__surveying {
    struct cake__surveying *next;
    cake_store_t *store;
    cake__fanout_t *fanout;
    cake__store_survey_t survey;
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

cake__service_report_t cake__survey_services(const cake__node_report_t *node, size_t number)
{
    const cake__copy_report_t *copy = cake__survey_copy(node, number);
    return copy != NULL ? copy->services : (cake__service_report_t){0};
}

static void put_copy(cake__buf_t *out, unsigned flags, cake__copy_report_t copy)
{
    cake__put_varint(out, copy.number);
    cake__put_varint(out, copy.epoch);
    cake__put_u8(out, copy.has_copy ? 1 + copy.is_outdated : 0);
    cake__put_u8(out, (copy.is_caught_up ? IS_CAUGHT_UP : 0) | (copy.is_served ? IS_SERVED : 0) |
                          (copy.services.has_service ? HAS_SERVICE : 0) | (copy.services.declines ? DECLINES : 0) |
                          (copy.services.has_states ? HAS_STATES : 0));
    cake__put_varint(out, copy.live);
    cake__put_varint(out, copy.tombstones);
    if ((flags & HAS_SIZES) != 0)
        cake__put_varint(out, copy.row_bytes);
}

/* The first shard of a deleted keyspace also stands for the hidden keyspace, whose documents must not reappear. */
static bool hides_deleted_rows(const cake__store_shard_t *shard)
{
    return shard->index == 0 && cake__layout_is_deleted(&shard->layout) &&
           cake__erase_is_pending(shard->store, cake__slice_str(shard->keyspace->definition.name));
}

/* `reader` is NULL if the report is for this node. */
static void put_report(cake_store_t *store, const cake__peer_t *reader, cake__buf_t *out)
{
    const cake__store_sharding_t *sharding = store->sharding;
    cake__node_report_t report;
    cake__capacity_report(store, &report);
    cake__put_varint(out, sharding->stored_version);
    cake__put_u32(out, cake__own_disk(store));
    const bool has_room =
        report.room.is_known && (reader == NULL || cake__peer_understands(reader, CAKE__FEATURE_LINEAGES));
    unsigned flags = (report.is_full ? IS_FULL : 0) | (has_room ? HAS_ROOM : 0);
    if (reader == NULL || cake__peer_understands(reader, CAKE__FEATURE_KEYSPACE_CHANGES))
        flags |= HAS_SIZES | (has_room && report.room.is_disk ? IS_DISK : 0);
    cake__put_u8(out, (uint8_t)flags);
    cake__put_u64(out, report.capacity_bytes);
    cake__put_u64(out, report.machine);
    if (has_room) {
        cake__put_varint(out, report.room.used_bytes);
        cake__put_varint(out, report.room.free_bytes);
    }
    const bool reads_services = reader == NULL || cake__peer_understands(reader, CAKE__FEATURE_SERVICES);
    for (size_t number = 0; number < sharding->shard_count; number++) {
        cake__store_shard_t *shard = sharding->shards[number];
        const bool has_copy = cake__shard_has_copy(shard) || hides_deleted_rows(shard);
        const bool is_served = (flags & HAS_SIZES) != 0 && shard->index == 0 && shard->keyspace->is_served;
        const cake__service_report_t services =
            reads_services && shard->layout.load == 0 ? sharding->report_services(shard) : (cake__service_report_t){0};
        if (shard->own == 0 && !has_copy && !is_served && !(services.has_service && shard->index == 0))
            continue;
        const bool is_stored = shard->own != 0 && sharding->stored_version >= shard->layout.epoch;
        const bool is_moving = shard->layout.phase != CAKE__SHARD_STABLE;
        put_copy(out, flags,
                 (cake__copy_report_t){.number = (uint32_t)number,
                                       .has_copy = has_copy,
                                       .is_outdated = shard->copy_state == CAKE__COPY_OUTDATED,
                                       .is_caught_up = is_moving && cake__shard_has_earlier_writes(shard),
                                       .is_served = is_served,
                                       .services = services,
                                       .epoch = is_stored ? shard->layout.epoch : 0,
                                       .live = cake_orswot_live(shard->held->set),
                                       .tombstones = cake_orswot_tombstones(shard->held->set),
                                       .row_bytes = shard->sample.row_bytes});
    }
    if (sharding->closure.epoch != 0)
        put_copy(out, flags, cake__closure_report(store));
}

/* A report that is malformed or does not fit in memory is left out. */
static const cake__node_report_t *take_report(surveying_t *surveying, uint16_t node_id, uint64_t version,
                                              cake__reader_t *reader)
{
    const cake_alloc_t *alloc = surveying->store->alloc;
    cake__node_report_t report = {.node_id = node_id, .version = version, .stored_version = cake__get_varint(reader)};
    report.disk = cake__get_u32(reader);
    const uint8_t flags = cake__get_u8(reader);
    report.is_full = (flags & IS_FULL) != 0;
    report.capacity_bytes = cake__get_u64(reader);
    report.machine = cake__get_u64(reader);
    report.room.is_known = (flags & HAS_ROOM) != 0;
    report.room.is_disk = (flags & IS_DISK) != 0;
    report.room.used_bytes = report.room.is_known ? cake__get_varint(reader) : 0;
    report.room.free_bytes = report.room.is_known ? cake__get_varint(reader) : 0;
    const size_t most = (size_t)cake__min_u64(cake__reader_left(reader) / COPY_BYTES_MIN, CAKE__PLAN_SHARDS_MAX);
    report.copies = cake__calloc(alloc, most + 1, sizeof *report.copies);
    while (report.copies != NULL && report.copy_count < most && cake__reader_left(reader) > 0) {
        cake__copy_report_t *copy = &report.copies[report.copy_count++];
        copy->number = (uint32_t)cake__get_varint(reader);
        copy->epoch = cake__get_varint(reader);
        const uint8_t copy_kind = cake__get_u8(reader);
        copy->has_copy = copy_kind != 0;
        copy->is_outdated = copy_kind == 2;
        const uint8_t state = cake__get_u8(reader);
        copy->is_caught_up = (state & IS_CAUGHT_UP) != 0;
        copy->is_served = (state & IS_SERVED) != 0;
        copy->services =
            (cake__service_report_t){(state & HAS_SERVICE) != 0, (state & DECLINES) != 0, (state & HAS_STATES) != 0};
        copy->live = cake__get_varint(reader);
        copy->tombstones = cake__get_varint(reader);
        report.records += copy->live + copy->tombstones;
        copy->row_bytes = (flags & HAS_SIZES) != 0 ? cake__get_varint(reader) : 0;
    }
    if (report.copies == NULL || !cake__reader_done(reader)) {
        cake__free(alloc, report.copies);
        return NULL;
    }
    surveying->nodes[surveying->survey.count] = report;
    return &surveying->nodes[surveying->survey.count++];
}

static bool is_asked(void *arg, uint16_t node_id)
{
    cake_store_t *store = ((surveying_t *)arg)->store;
    const cake__peer_t *peer = cake__peer_find(store, node_id);
    return !store->is_retired && !cake_node_is_duplicate(store->node) && peer != NULL && cake__peer_is_there(peer) &&
           cake__peer_understands(peer, CAKE__FEATURE_STORE_SHARDS);
}

/* The local answer is only a report. It is made last, so that it is not older than the others. */
static int answer_locally(void *arg, cake_slice_t request, cake__buf_t *reply)
{
    cake_store_t *store = ((surveying_t *)arg)->store;
    if (store->state != CAKE__STORE_RUNNING)
        return CAKE_ECLOSED;
    put_report(store, NULL, reply);
    return 0;
}

/* The hail names the author of a reply, even if that node has version 0.4.0 and accepts calls for other nodes. */
static void on_answer(void *arg, const cake__fanout_answer_t *answer)
{
    surveying_t *surveying = arg;
    cake_store_t *store = surveying->store;
    cake__reader_t reader = cake__reader(answer->body.data, answer->body.len);
    cake__hail_t hail;
    if (answer->err != 0 || cake__store_is_stopping(store))
        return;
    if (answer->node_id == store->node->id) {
        (void)take_report(surveying, answer->node_id, store->sharding->version, &reader);
        return;
    }
    const bool is_valid = cake__get_hail(store, &reader, &hail) == 0 && hail.node_id == answer->node_id;
    cake__peer_t *peer = is_valid ? cake__peer_heard(store, &hail) : NULL;
    if (peer == NULL)
        return;
    const uint64_t version = cake__get_varint(&reader);
    cake__plan_heard(peer, version);
    const cake__node_report_t *report = take_report(surveying, peer->node_id, version, &reader);
    if (report != NULL)
        peer->sharding.stored_version = report->stored_version;
}

static void drop_renumbered_reports(surveying_t *surveying)
{
    cake_store_t *store = surveying->store;
    size_t kept = 0;
    for (size_t i = 0; i < surveying->survey.count; i++) {
        if (cake__has_same_numbers(store->sharding, surveying->nodes[i].version))
            surveying->nodes[kept++] = surveying->nodes[i];
        else
            cake__free(store->alloc, surveying->nodes[i].copies);
    }
    surveying->survey.count = kept;
}

static void finish_survey(void *arg)
{
    surveying_t *surveying = arg;
    cake_store_t *store = surveying->store;
    surveying_t **link = &store->sharding->surveys;
    while (*link != surveying)
        link = &(*link)->next;
    *link = surveying->next;
    drop_renumbered_reports(surveying);
    const bool has_own = cake__survey_node(&surveying->survey, store->node->id) != NULL;
    surveying->done(has_own ? &surveying->survey : &(cake__store_survey_t){0}, surveying->arg);
    for (size_t i = 0; i < surveying->survey.count; i++)
        cake__free(store->alloc, surveying->nodes[i].copies);
    cake__free(store->alloc, surveying);
    store->lanes->reads_running--;
    cake__store_check_stopped(store);
}

int cake__store_survey(cake_store_t *store, cake__store_survey_fn done, void *arg)
{
    static const cake__fanout_question_t question = {.path = "/" CAKE__STORE_SERVICE "/survey",
                                                     .timeout_ms = TIMEOUT_MS,
                                                     .is_asked = is_asked,
                                                     .answer_locally = answer_locally,
                                                     .on_answer = on_answer,
                                                     .on_done = finish_survey,
                                                     .is_local_last = true};
    if (store->state != CAKE__STORE_RUNNING)
        return CAKE_ECLOSED;
    surveying_t *surveying =
        cake__calloc(store->alloc, 1, sizeof *surveying + (store->peers->count + 1) * sizeof(cake__node_report_t));
    if (surveying == NULL)
        return CAKE_ENOMEM;
    *surveying = (surveying_t){
        .next = store->sharding->surveys, .store = store, .survey.nodes = surveying->nodes, .done = done, .arg = arg};
    cake__buf_t request = {.alloc = store->alloc};
    cake__put_hail(store, &request);
    cake__put_varint(&request, store->sharding->version);
    const int err = cake__fanout_start(store->node, &question, &request, surveying, &surveying->fanout);
    cake__buf_free(&request);
    if (err != 0) {
        cake__free(store->alloc, surveying);
        return err;
    }
    store->sharding->surveys = surveying;
    store->lanes->reads_running++;
    return 0;
}

void cake__store_surveys_cancel(cake_store_t *store)
{
    for (const surveying_t *surveying = store->sharding->surveys; surveying != NULL; surveying = surveying->next)
        cake__fanout_cancel(surveying->fanout);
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
        if (cake__has_same_numbers(store->sharding, version))
            put_report(store, peer, &out);
    }
    cake__end_request(call, err == 0 && peer == NULL ? CAKE_ENOMEM : err, &out);
}
