/* This target reads any bytes as a plan of the sharded keyspaces, as the reply to a forwarded call, and as a key.
 * A plan that parses must survive a round trip, and must still parse after the planner has changed it. */
#include "base/random.h"
#include "base/slot.h"
#include "store/sharding/placement.h"
#include "store/sharding/route.h"

#define HOSTS_MAX 24u

static void check_round_trip(const cake__store_plan_t *plan)
{
    cake__buf_t first = {.alloc = &cake__libc_alloc}, second = {.alloc = &cake__libc_alloc};
    cake__store_plan_t again;
    cake__store_plan_encode(plan, &first);
    const int err = cake__store_plan_decode(cake__buf_slice(&first), &cake__libc_alloc, &again);
    CAKE_ASSERT(err == 0 && cake__store_plan_version(cake__buf_slice(&first)) == plan->version);
    cake__store_plan_encode(&again, &second);
    CAKE_ASSERT(cake__slice_equal(cake__buf_slice(&first), cake__buf_slice(&second)));
    cake__store_plan_free(&again, &cake__libc_alloc);
    cake__buf_free(&first);
    cake__buf_free(&second);
}

typedef struct {
    cake__shard_host_t hosts[HOSTS_MAX];
    cake__node_report_t reports[HOSTS_MAX];
    cake__copy_report_t copies[HOSTS_MAX]; /* Each node reports only the first shard. */
    size_t count;
} cluster_t;

/* The state of a node is derived from its entry in the plan. Returns false if there are too many nodes. */
static bool add_host(cluster_t *cluster, const cake__shard_member_t *member, uint64_t epoch)
{
    const size_t at = cluster->count;
    for (size_t i = 0; i < at; i++) {
        if (cluster->hosts[i].node_id == member->node_id)
            return true;
    }
    if (at == HOSTS_MAX)
        return false;
    const uint64_t bits = cake__mix64((uint64_t)member->disk << 16 | member->node_id);
    cluster->copies[at] = (cake__copy_report_t){.has_copy = bits & 1, .is_caught_up = (bits & 6) != 0, .epoch = epoch};
    cluster->reports[at] = (cake__node_report_t){.node_id = member->node_id,
                                                 .disk = member->disk + ((bits >> 8 & 7) == 0),
                                                 .stored_version = epoch,
                                                 .capacity_bytes = bits >> 56,
                                                 .copies = &cluster->copies[at],
                                                 .copy_count = 1};
    const unsigned intent = bits >> 16 & 15;
    cluster->hosts[cluster->count++] =
        (cake__shard_host_t){.node_id = member->node_id,
                             .zone = member->zone,
                             .intent = intent <= CAKE__HOST_REMOVED ? (cake__host_intent_t)intent : CAKE__HOST_STAYS,
                             .report = (bits >> 24 & 7) == 0 ? NULL : &cluster->reports[at]};
    return true;
}

static void check_planner(cake__store_plan_t *plan)
{
    cluster_t cluster = {0};
    for (size_t number = 0; number < plan->layout_count; number++) {
        const cake__layout_t *layout = &plan->layouts[number];
        for (unsigned i = 0; i < layout->count; i++) {
            if (!add_host(&cluster, &layout->members[i], layout->epoch))
                return;
        }
    }
    (void)cake__place_shards(&(cake__placement_t){plan, cluster.hosts, cluster.count});
    check_round_trip(plan);
}

static void check_reply(const uint8_t *data, size_t size)
{
    cake__reader_t reader = cake__reader(data, size);
    cake_result_t result;
    char text[CAKE__SHARD_TEXT_MAX];
    cake__get_result(&reader, &result, text);
    CAKE_ASSERT(strlen(result.message) < sizeof text);
    for (cake_doc_t *doc; cake__get_doc(&reader, &doc) == 0;)
        cake_doc_free(doc);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    cake__store_plan_t plan;
    if (cake__store_plan_decode(cake__slice(data, size), &cake__libc_alloc, &plan) == 0) {
        check_round_trip(&plan);
        check_planner(&plan);
        cake__store_plan_free(&plan, &cake__libc_alloc);
    }
    check_reply(data, size);
    CAKE_ASSERT(cake__record_slot(cake__slice(data, size)) < CAKE__SLOTS);
    return 0;
}
