/* bundles.c runs the next units of one or more pipelines as one transaction. See pipeline.h.
 *
 * A node *shares* a bundle among the pipelines that write to the same shards, as a log shares a sync. While one such
 * bundle runs, the next ones of its kind stay *open*, and each attempt of a bundle takes over the open ones. The
 * clients of a node thus need few two-phase commits, and do not wait for each other's locks. A failed shard affects no
 * further pipeline, because all members need it. */
#include "resp/modes/consistent/routing/pipeline.h"

#include "resp/modes/consistent/routing/roaming.h"
#include "resp/protocol/reply_reader.h"
#include "store/frontend.h"

#define SHRINKING    4u           /* After a bundle has given up, the next one has this fraction of its units. */
#define OPEN_MS      10u          /* A bundle stays open for at most this long. */
#define SHARED_BYTES (128u << 10) /* The commands of a shared bundle have at most this size. */

#define MEMBERS_FOR_EACH(member, bundle)                                                                               \
    for (cake__routing_t *member = (bundle)->parent; (member) != NULL; (member) = (member)->next_member)

/* The units of a bundle are the first open ones of their pipeline. */
#define BUNDLED_UNITS_FOR_EACH(unit, route)                                                                            \
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, (route)->answered)                                                          \
    if ((unit)->path == CAKE__PATH_BUNDLE)

static cake__routing_t *bundle_of(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__routing_t, bundle_link);
}

static bool are_of_one_kind(const cake__routing_t *first, const cake__routing_t *second)
{
    const cake__item_t *a = &first->item, *b = &second->item;
    return first->shard_set == second->shard_set && a->db == b->db && a->protocol == b->protocol &&
           a->keeps_idle_times == b->keeps_idle_times && a->is_monitored == b->is_monitored &&
           a->has_one_db == b->has_one_db && a->author == b->author && a->script_timeout_ms == b->script_timeout_ms &&
           a->attempt == b->attempt && cake__slice_equal(a->resume, b->resume) && cake__slice_equal(a->user, b->user);
}

static bool is_kind_running(const cake__routing_t *bundle)
{
    CAKE_LIST_FOR_EACH(link, &bundle->consistent->sharding.running_bundles)
    {
        if (are_of_one_kind(bundle, bundle_of(link)))
            return true;
    }
    return false;
}

/* ---- Results ----------------------------------------------------------------------------------------------------- */

/* The client's node counts a command outside of a transaction itself, so only the commands of its script are traced.
 * The bundle no longer needs its buffers. */
static void keep_bundled_reply(cake__routing_t *bundle, cake__routing_t *route, cake__routed_unit_t *unit,
                               cake__child_result_t *result)
{
    cake__buf_t *trace = &bundle->trace, *reply = &bundle->reply;
    cake__buf_clear(trace);
    cake__buf_clear(reply);
    if (unit->is_transaction)
        cake__reply_array(&(cake__reply_t){reply, bundle->item.protocol}, unit->command_count);
    for (uint32_t i = 0; i < unit->command_count; i++) {
        const cake_slice_t nested = cake__get_string(&result->trace, SIZE_MAX);
        const cake_slice_t own = cake__get_string(&result->trace, SIZE_MAX), bytes = cake__reply_take(&result->reply);
        cake__put_bytes(trace, nested.data, nested.len);
        cake__put_bytes(trace, own.data, unit->is_transaction ? own.len : 0);
        cake__put_bytes(reply, bytes.data, bytes.len);
    }
    if (reply->err != 0 || result->reply.err != 0)
        cake__pipeline_keep_failure(route, unit, CAKE_EUNCERTAIN, unit->shard);
    else
        cake__pipeline_keep_reply(route, unit, trace->err == 0 ? cake__buf_slice(trace) : cake__slice(NULL, 0),
                                  cake__buf_slice(reply));
}

/* One unit must not make the others fail, so the units of a bundle that has had no effects are sent again, with their
 * full time. A smaller bundle avoids a unit that does not fit, but would meet a lasting lock or a failed shard
 * again. */
static void end_member(cake__routing_t *bundle, cake__routing_t *route, cake__child_result_t *result)
{
    size_t count = 0;
    cake__pipeline_note_result(route, bundle, result);
    BUNDLED_UNITS_FOR_EACH(unit, route)
    {
        if (result->err == CAKE_EUNCERTAIN && bundle->isolation != CAKE__READS)
            cake__pipeline_keep_failure(route, unit, result->err, bundle->failed_shard);
        else if (result->err == 0)
            keep_bundled_reply(bundle, route, unit, result);
        else
            count++;
    }
    if (count == 0)
        return;
    route->shares_bundles = false;
    route->start_ns = cake__now_ns(route->consistent->store->env);
    if (cake__is_shared_bundle(bundle))
        return;
    route->has_bundles = result->err == CAKE_EBUSY;
    route->bundle_max = count / SHRINKING;
}

static void close_open_bundles(const cake__routing_t *ended)
{
    CAKE_LIST_FOR_EACH(link, &ended->consistent->sharding.open_bundles)
    {
        if (are_of_one_kind(ended, bundle_of(link)))
            cake__timer_arm_ms(ended->consistent->store->env, &bundle_of(link)->timer, 0);
    }
}

/* If the bundle's transaction has failed, its reply is an error. A member may be freed when it resumes. */
static void on_bundle_result(int err, cake_slice_t bytes, void *arg)
{
    cake__routing_t *bundle = arg;
    cake__child_result_t result = cake__child_result_decode(err, bytes);
    if (result.err == 0 && cake__reply_is_error(cake__get_rest(&result.reply)))
        result.err = CAKE_EBUSY;
    (void)cake__reply_take_number(&result.reply);
    cake__list_remove(&bundle->bundle_link);
    if (bundle->shard_set != 0 && !is_kind_running(bundle))
        close_open_bundles(bundle);
    MEMBERS_FOR_EACH(member, bundle)
    end_member(bundle, member, &result);
    cake__routing_t *member = bundle->parent;
    cake__route_release(bundle);
    for (cake__routing_t *next; member != NULL; member = next) {
        next = member->next_member;
        member->next_member = NULL;
        cake__route_resume(member);
    }
}

/* ---- Sending ----------------------------------------------------------------------------------------------------- */

static bool is_bundle_abandoned(void *arg, bool is_delayed)
{
    MEMBERS_FOR_EACH(member, (const cake__routing_t *)arg)
    {
        if (member->caller.is_abandoned == NULL || !member->caller.is_abandoned(member->caller.arg, is_delayed))
            return false;
    }
    return true;
}

/* Returns a hash of the shards of the next bundle, or 0 if that bundle cannot be shared. A bundle of reads takes no
 * locks, and a script that roams may need any shard. */
static uint64_t hash_shards(const cake__routing_t *route, size_t bytes)
{
    cake__bucket_set_t shards = {{0}};
    bool writes = false;
    if (!route->shares_bundles || route->caller.awaits_commit || route->item.is_tracked || bytes > SHARED_BYTES / 2)
        return 0;
    BUNDLED_UNITS_FOR_EACH(unit, route)
    {
        if (cake__may_roam(route, unit->roaming_id))
            return 0;
        writes |= unit->writes;
        for (size_t i = 0; i < unit->slot_count; i++)
            cake__bucket_set_add(&shards, cake__pipeline_owner(route, unit, i) % CAKE__BUCKETS);
        if (unit->publishes)
            cake__bucket_set_add(&shards, CAKE__HOME);
    }
    return writes ? cake__hash_bytes(&shards, sizeof shards) | 1 : 0;
}

/* An open bundle has one member, because only a running bundle takes further ones. */
void cake__bundle_grow(cake__routing_t *bundle)
{
    cake__list_t *open_bundles = &bundle->consistent->sharding.open_bundles;
    cake__routing_t *last = bundle->parent;
    while (last->next_member != NULL)
        last = last->next_member;
    for (cake__list_t *link = open_bundles->next, *next; bundle->shard_set != 0 && link != open_bundles; link = next) {
        cake__routing_t *open = bundle_of(link);
        next = link->next;
        if (!are_of_one_kind(bundle, open) || bundle->item.body.len + open->item.body.len > SHARED_BYTES ||
            !cake__route_append(bundle, &open->item))
            continue;
        last = last->next_member = open->parent;
        cake__list_remove(link);
        open->step = NULL;
        cake__route_release(open);
    }
}

static void start_bundle(cake__routing_t *bundle)
{
    cake__list_remove(&bundle->bundle_link);
    if (bundle->shard_set != 0)
        cake__list_push_back(&bundle->consistent->sharding.running_bundles, &bundle->bundle_link);
    cake__coordinator_start(bundle);
}

static void keep_open(cake__routing_t *bundle)
{
    cake__list_push_back(&bundle->consistent->sharding.open_bundles, &bundle->bundle_link);
    bundle->step = start_bundle;
    cake__timer_arm_ms(bundle->consistent->store->env, &bundle->timer, OPEN_MS);
}

/* Returns false if there is no memory, or if the node is stopping. */
static bool create_bundle(cake__routing_t *route, const cake__item_t *item, uint64_t shard_set)
{
    cake__routing_t *bundle = cake__route_new(route->consistent, item);
    if (bundle == NULL)
        return false;
    bundle->caller = (cake__route_caller_t){on_bundle_result, is_bundle_abandoned, bundle,
                                            .awaits_commit = route->caller.awaits_commit};
    bundle->parent = route;
    bundle->is_bundle = true;
    bundle->shard_set = shard_set;
    cake__list_init(&bundle->bundle_link);
    cake__route_launch(bundle, is_kind_running(bundle) ? keep_open : start_bundle);
    return true;
}

void cake__bundle_send(cake__routing_t *route)
{
    cake__item_t item = cake__pipeline_item_of(route, &route->units[route->answered]);
    cake__buf_t body = {.alloc = route->consistent->alloc};
    item.type = CAKE__ITEM_TRANSACTION;
    item.count = 0;
    BUNDLED_UNITS_FOR_EACH(unit, route)
    {
        cake__put_bytes(&body, unit->commands.data, unit->commands.len);
        item.count += unit->command_count;
    }
    item.body = cake__buf_slice(&body);
    route->has_bundles = body.err == 0 && create_bundle(route, &item, hash_shards(route, body.len));
    route->pending += route->has_bundles;
    cake__buf_free(&body);
}
