/* shard_status.c implements <datacake/shards.h>. It combines this node's plan with a survey of all nodes. */
#include "cluster/shard_status.h"

#include <stdio.h>

#include "base/slot.h"
#include "base/sort.h"
#include "cluster/cluster.h"
#include "register/shard_planner.h"
#include "store/replicas/majority.h"
#include "store/replicas/peers.h"
#include "store/sharding/levels.h"
#include "store/sharding/survey.h"
#include "store/writing/write.h"

_Static_assert(sizeof((cake_shard_nodes_t){0}).ids / sizeof(uint16_t) == CAKE__MEMBERS_MAX, "a list has all members");

cake__members_t cake__shard_members_up(const cake__store_shard_t *shard)
{
    return cake__shard_live_members(shard) & ~cake__shard_replaced_members(shard);
}

cake_shard_state_t cake__shard_health(const cake__store_shard_t *shard, cake__members_t up)
{
    if (shard->layout.load != 0)
        return CAKE_SHARD_LOADING;
    if (cake__shard_is_lost(shard))
        return CAKE_SHARD_LOST;
    if (!cake__shard_suffices(shard, CAKE_QUORUM, up))
        return CAKE_SHARD_UNAVAILABLE;
    const unsigned count = cake__members_count(cake__layout_voters(&shard->layout) & up);
    return count < shard->keyspace->definition.replicas ? CAKE_SHARD_UNDER_REPLICATED : CAKE_SHARD_HEALTHY;
}

static cake__members_t former_members(const cake__layout_t *layout)
{
    return ((1u << layout->count) - 1) & ~cake__layout_with(layout, CAKE__MEMBER_CURRENT | CAKE__MEMBER_NEXT);
}

cake_shard_phase_t cake__shard_phase(const cake__layout_t *layout)
{
    if (layout->phase != CAKE__SHARD_STABLE)
        return layout->phase == CAKE__SHARD_COPYING ? CAKE_SHARD_COPYING : CAKE_SHARD_JOINT;
    return former_members(layout) != 0 ? CAKE_SHARD_ERASING : CAKE_SHARD_STABLE;
}

void cake__shard_tally_add(cake__shard_tally_t *tally, const cake__store_shard_t *shard)
{
    const cake__planned_keyspace_t *keyspace = &shard->keyspace->definition;
    if (tally->count++ == 0) {
        memcpy(tally->keyspace, keyspace->name, sizeof tally->keyspace);
        tally->replicas = keyspace->replicas;
    }
    if (tally->named < CAKE__NAMED_SHARDS_MAX && strcmp(tally->keyspace, keyspace->name) == 0)
        tally->indexes[tally->named++] = (uint16_t)shard->index;
}

cake__shard_phrase_t cake__phrase_shards(const cake__shard_tally_t *tally)
{
    cake__shard_phrase_t phrase;
    size_t len = (size_t)snprintf(phrase.text, sizeof phrase.text, tally->named == 1 ? "shard" : "shards");
    for (unsigned i = 0; i < tally->named; i++)
        len += (size_t)snprintf(phrase.text + len, sizeof phrase.text - len, "%s %u", i == 0 ? "" : ",",
                                tally->indexes[i]);
    len += (size_t)snprintf(phrase.text + len, sizeof phrase.text - len, " of keyspace %s", tally->keyspace);
    if (tally->named < tally->count)
        (void)snprintf(phrase.text + len, sizeof phrase.text - len, " and %u more", tally->count - tally->named);
    return phrase;
}

uint32_t cake_store_shard_count(const cake_store_t *store, const char *keyspace)
{
    uint32_t count = 0;
    const cake__sharded_t *sharded = store == NULL ? NULL : cake__sharded_first(store);
    for (; sharded != NULL; sharded = sharded->next)
        count +=
            keyspace == NULL || strcmp(sharded->definition.name, keyspace) == 0 ? sharded->definition.shard_count : 0;
    return count;
}

void cake_store_last_message(cake_store_t *store, char out[CAKE_STORE_MESSAGE_MAX])
{
    _Static_assert(sizeof store->writing->last_message == CAKE_STORE_MESSAGE_MAX, "the whole message is copied");
    out[0] = '\0';
    if (store == NULL)
        return;
    cake__lock_take(&store->writing->failure_lock);
    memcpy(out, store->writing->last_message, CAKE_STORE_MESSAGE_MAX);
    cake__lock_give(&store->writing->failure_lock);
}

/* ---- The result -------------------------------------------------------------------------------------------------- */

typedef struct {
    cake_sharded_keyspace_t keyspace;
    cake__planned_keyspace_t definition; /* The public struct points to the names in this copy. */
    cake_data_center_replicas_t data_centers[CAKE__QUOTAS_MAX];
} named_keyspace_t;

/* The public arrays have pointers, so that their elements can grow in later versions. */
typedef struct {
    cake_shards_t public;
    named_keyspace_t *keyspaces;
    cake_shard_status_t *shards;
    cake_shard_host_t *hosts;
    const cake_sharded_keyspace_t **keyspace_list;
    const cake_shard_status_t **shard_list;
    const cake_shard_host_t **host_list;
} status_t;

void cake_shards_free(cake_shards_t *shards)
{
    status_t *status = (status_t *)shards;
    if (status == NULL)
        return;
    cake__free(&cake__libc_alloc, status->keyspaces);
    cake__free(&cake__libc_alloc, status->shards);
    cake__free(&cake__libc_alloc, status->hosts);
    cake__free(&cake__libc_alloc, (void *)status->keyspace_list);
    cake__free(&cake__libc_alloc, (void *)status->shard_list);
    cake__free(&cake__libc_alloc, (void *)status->host_list);
    cake__free(&cake__libc_alloc, status);
}

static status_t *new_status(const cake_store_t *store)
{
    const cake_alloc_t *alloc = &cake__libc_alloc;
    size_t keyspaces = 1;
    for (const cake__sharded_t *sharded = store->sharded; sharded != NULL; sharded = sharded->next)
        keyspaces++;
    status_t *status = cake__calloc(alloc, 1, sizeof *status);
    if (status == NULL)
        return NULL;
    status->keyspaces = cake__calloc(alloc, keyspaces, sizeof *status->keyspaces);
    status->shards = cake__calloc(alloc, store->sharding->shard_count + 1, sizeof *status->shards);
    status->hosts = cake__calloc(alloc, store->peers->count + 1, sizeof *status->hosts);
    status->public.keyspaces = status->keyspace_list = cake__calloc(alloc, keyspaces, sizeof(void *));
    status->shard_list = cake__calloc(alloc, store->sharding->shard_count + 1, sizeof(void *));
    status->public.hosts = status->host_list = cake__calloc(alloc, store->peers->count + 1, sizeof(void *));
    if (status->keyspaces != NULL && status->shards != NULL && status->hosts != NULL && status->keyspace_list != NULL &&
        status->shard_list != NULL && status->host_list != NULL)
        return status;
    cake_shards_free(&status->public);
    return NULL;
}

static cake_shard_nodes_t list_nodes(const cake__layout_t *layout, cake__members_t members)
{
    cake_shard_nodes_t nodes = {0};
    for (unsigned i = 0; i < layout->count; i++) {
        if (!cake__members_have(members, i))
            continue;
        size_t at = nodes.count++;
        for (; at > 0 && nodes.ids[at - 1] > layout->members[i].node_id; at--)
            nodes.ids[at] = nodes.ids[at - 1];
        nodes.ids[at] = layout->members[i].node_id;
    }
    return nodes;
}

static cake_shard_status_t describe_shard(const cake__store_shard_t *shard, const cake__store_survey_t *survey)
{
    const cake__layout_t *layout = &shard->layout;
    const cake__planned_keyspace_t *keyspace = &shard->keyspace->definition;
    const unsigned count = keyspace->shard_count;
    const cake__members_t voters = cake__layout_voters(layout),
                          current = cake__layout_with(layout, CAKE__MEMBER_CURRENT);
    cake_shard_status_t status = {.first_slot = cake__first_slot(shard->index, count),
                                  .last_slot = cake__first_slot(shard->index + 1, count) - 1,
                                  .phase = cake__shard_phase(layout),
                                  .replicas = list_nodes(layout, current),
                                  .incoming = list_nodes(layout, cake__layout_receivers(layout) & ~voters),
                                  .former = list_nodes(layout, former_members(layout))};
    const size_t number = keyspace->first + shard->index;
    cake__members_t up = 0;
    cake__shard_bulk_t largest = {0};
    for (unsigned i = 0; i < layout->count; i++) {
        const cake__node_report_t *report = cake__survey_node(survey, layout->members[i].node_id);
        const cake__copy_report_t *copy = cake__survey_copy(report, number);
        const cake__shard_bulk_t bulk = cake__copy_bulk(report, number);
        largest = cake__bulk_is_better(&bulk, &largest) ? bulk : largest;
        up |= report != NULL && report->disk == layout->members[i].disk ? 1u << i : 0;
        if (copy != NULL && cake__members_have(voters & up, i) && copy->live >= status.documents) {
            status.documents = copy->live;
            status.tombstones = copy->tombstones;
        }
    }
    double copied = 0;
    for (size_t i = 0; i < status.incoming.count; i++)
        copied += cake__copied_part(&largest, cake__survey_node(survey, status.incoming.ids[i]), number) /
                  (double)status.incoming.count;
    if ((voters & up) == 0) /* A partial copy would pass for the whole shard. */
        largest = (cake__shard_bulk_t){0};
    status.bytes = largest.bytes;
    status.copied_bytes = (uint64_t)(copied * (double)largest.bytes);
    status.state = cake__shard_health(shard, up);
    status.missing = list_nodes(layout, current & ~(voters & up));
    return status;
}

static void add_keyspace(status_t *status, const cake__sharded_t *sharded, const cake__store_survey_t *survey)
{
    const cake__planned_keyspace_t *definition = &sharded->definition;
    named_keyspace_t *named = &status->keyspaces[status->public.keyspace_count];
    const bool is_deleted = cake__sharded_is_deleted(sharded);
    named->definition = *definition;
    named->keyspace = (cake_sharded_keyspace_t){.name = named->definition.name,
                                                .replicas = definition->replicas,
                                                .shards = status->shard_list + definition->first,
                                                .shard_count = is_deleted ? 0 : definition->shard_count,
                                                .data_centers = named->data_centers,
                                                .data_center_count = definition->quota_count,
                                                .is_resizing = definition->is_resizing,
                                                .is_deleted = is_deleted};
    for (unsigned i = 0; i < definition->quota_count; i++)
        named->data_centers[i] =
            (cake_data_center_replicas_t){named->definition.quotas[i].data_center, definition->quotas[i].replicas};
    status->keyspace_list[status->public.keyspace_count++] = &named->keyspace;
    for (unsigned i = 0; i < named->keyspace.shard_count; i++) {
        cake_shard_status_t *shard = &status->shards[definition->first + i];
        *shard = describe_shard(&sharded->shards[i], survey);
        status->shard_list[definition->first + i] = shard;
        status->public.has_pending_moves |= shard->phase != CAKE_SHARD_STABLE;
        named->keyspace.documents += shard->documents;
        named->keyspace.tombstones += shard->tombstones;
        named->keyspace.bytes += shard->bytes;
    }
}

/* `peer` is NULL for this node. A removed node is left out once no shard lists it. */
static void add_host(status_t *status, const cake__cluster_parts_t *parts, const cake__store_survey_t *survey,
                     const cake__peer_t *peer)
{
    const cake__store_sharding_t *sharding = parts->store->sharding;
    cake_shard_host_t *host = &status->hosts[status->public.host_count];
    *host = (cake_shard_host_t){.node_id = peer != NULL ? peer->node_id : parts->store->node->id};
    for (size_t number = 0; number < sharding->shard_count; number++)
        host->shards += cake__layout_find(&sharding->shards[number]->layout, host->node_id) != 0;
    host->is_leaving =
        parts->registers != NULL && cake__shard_planner_host(parts->registers, survey, peer).intent != CAKE__HOST_STAYS;
    const cake__node_report_t *report = cake__survey_node(survey, host->node_id);
    if (report != NULL) {
        host->has_responded = true;
        host->is_full = report->is_full;
        host->capacity_bytes = report->capacity_bytes;
        for (size_t i = 0; i < report->copy_count; i++) {
            host->documents += report->copies[i].live;
            host->bytes += cake__copy_bulk(report, report->copies[i].number).bytes;
        }
    }
    for (const cake__sharded_t *sharded = parts->store->sharded; sharded != NULL; sharded = sharded->next)
        host->declined_keyspaces += cake__survey_services(report, sharded->definition.first).declines;
    if (peer == NULL || peer->is_replica || host->shards > 0)
        status->host_list[status->public.host_count++] = host;
}

static int compare_keyspaces(const void *left, const void *right)
{
    const cake_sharded_keyspace_t *const *a = left, *const *b = right;
    return strcmp((*a)->name, (*b)->name);
}

static int compare_hosts(const void *left, const void *right)
{
    const cake_shard_host_t *const *a = left, *const *b = right;
    return (*a)->node_id - (*b)->node_id;
}

static void note_crowded_host(uint16_t node_id, void *arg)
{
    status_t *status = arg;
    for (size_t i = 0; i < status->public.host_count; i++)
        status->hosts[i].lacks_room |= status->hosts[i].node_id == node_id;
}

static int describe(const cake__cluster_parts_t *parts, const cake__store_survey_t *survey, status_t *status)
{
    const cake_store_t *store = parts->store;
    for (const cake__sharded_t *sharded = store->sharded; sharded != NULL; sharded = sharded->next)
        add_keyspace(status, sharded, survey);
    add_host(status, parts, survey, NULL);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        add_host(status, parts, survey, CAKE_CONTAINER_OF(link, cake__peer_t, link));
    }
    cake__sort((void *)status->keyspace_list, status->public.keyspace_count, sizeof(void *), compare_keyspaces);
    cake__sort((void *)status->host_list, status->public.host_count, sizeof(void *), compare_hosts);
    for (size_t i = 0; i < survey->count; i++) /* A node that lags behind the plan may still have work to do. */
        status->public.has_pending_moves |= survey->nodes[i].stored_version != store->sharding->version;
    int err = 0;
    if (!status->public.has_pending_moves && parts->registers != NULL)
        err = cake__shard_planner_predict(parts->registers, survey, &status->public.has_pending_moves,
                                          note_crowded_host, status);
    for (const cake__sharded_t *sharded = store->sharded; sharded != NULL; sharded = sharded->next)
        status->public.has_pending_moves |= sharded->definition.is_resizing;
    return err;
}

/* ---- The calls --------------------------------------------------------------------------------------------------- */

typedef struct {
    cake_node_t *node;
    cake_shards_fn fn;
    void *arg;
} request_t;

static void on_surveyed(const cake__store_survey_t *survey, void *arg)
{
    const request_t request = *(request_t *)arg;
    cake__free(request.node->alloc, arg);
    cake__cluster_parts_t parts = cake__cluster_parts(request.node);
    if (parts.store == NULL || survey->count == 0) {
        request.fn(CAKE_ECLOSED, NULL, request.arg);
        return;
    }
    if (parts.registers != NULL && parts.registers->options.store != parts.store)
        parts.registers = NULL;
    status_t *status = new_status(parts.store);
    const int err = status == NULL ? CAKE_ENOMEM : parts.store->sharded == NULL ? 0 : describe(&parts, survey, status);
    if (err != 0)
        cake_shards_free((cake_shards_t *)status);
    request.fn(err, err != 0 ? NULL : &status->public, request.arg);
}

static int start_survey(void *arg)
{
    const request_t *given = arg;
    cake_store_t *store = cake__cluster_parts(given->node).store;
    if (store == NULL)
        return CAKE_ECLOSED;
    request_t *request = cake__malloc(given->node->alloc, sizeof *request);
    if (request == NULL)
        return CAKE_ENOMEM;
    *request = *given;
    const int err = cake__store_survey(store, on_surveyed, request);
    if (err != 0)
        cake__free(given->node->alloc, request);
    return err;
}

int cake_cluster_shards_async(cake_node_t *node, cake_shards_fn fn, void *arg)
{
    return node == NULL || fn == NULL ? CAKE_EINVAL : cake__node_call(node, start_survey, &(request_t){node, fn, arg});
}

typedef struct {
    cake_env_t *env;
    cake_gate_t gate;
    int err;
    cake_shards_t **out;
} waiter_t;

static void wake_waiter(int err, cake_shards_t *shards, void *arg)
{
    waiter_t *waiter = arg;
    waiter->err = err;
    *waiter->out = shards;
    waiter->env->ops->gate_open(waiter->env, &waiter->gate);
}

int cake_cluster_shards(cake_node_t *node, cake_shards_t **out)
{
    if (node == NULL || out == NULL)
        return CAKE_EINVAL;
    *out = NULL;
    int err = cake__node_hold(node);
    if (err != 0)
        return err;
    waiter_t waiter = {.env = node->env, .out = out};
    err = cake__run_and_wait(node->env, start_survey, &(request_t){node, wake_waiter, &waiter}, &waiter.gate);
    cake__node_release(node);
    return err != 0 ? err : waiter.err;
}
