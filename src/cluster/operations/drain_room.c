/* drain_room.c implements drain_room.h. */
#include "cluster/operations/drain_room.h"

#include "cluster/health/port.h"
#include "cluster/operations/roll.h"
#include "group/peers.h"
#include "group/placement/ring.h"
#include "register/shard_planner.h"
#include "storage/storage.h"
#include "store/documents/keyspace.h"
#include "store/replicas/peers.h"

#define SHARD_KIND "datacake.shard" /* This is CAKE_REDIS_SHARD_KIND, which belongs to a higher layer. */

static double mib_of(double bytes)
{
    return bytes / (1 << 20);
}

/* Returns the count if the forecast does not list the node. */
static size_t position_of(const cake__drain_forecast_t *forecast, uint16_t node_id)
{
    size_t position = 0;
    CAKE_ASSERT(forecast->count <= CAKE__RECEIVERS_MAX);
    while (position < forecast->count && forecast->receivers[position].node_id != node_id)
        position++;
    return position;
}

/* Returns the existing or a new entry, or NULL if the list is full. */
static cake__receiver_t *enter_receiver(cake__drain_forecast_t *forecast, uint16_t node_id)
{
    const size_t position = position_of(forecast, node_id);
    if (position == CAKE__RECEIVERS_MAX)
        return NULL;
    if (position == forecast->count)
        forecast->receivers[forecast->count++] = (cake__receiver_t){.node_id = node_id, .room_bytes = UINT64_MAX};
    return &forecast->receivers[position];
}

/* ---- Groups ------------------------------------------------------------------------------------------------------ */

static bool could_receive(const cake__operation_t *operation, const cake_member_t *member,
                          const cake_group_state_t *replica)
{
    for (size_t i = 0; i < replica->member_count; i++) {
        if (replica->members[i].node_id == member->node_id)
            return false;
    }
    return cake__roll_can_host(operation, member, replica->kind);
}

/* Each possible node counts as equally likely. The heartbeats of the groups carry the room of each disk
 * (group/log/disk_reserve.h). */
void cake__drain_room_add(cake__drain_room_t *room, const cake__operation_t *operation,
                          const cake_group_state_t *replica)
{
    const cake_node_t *node = operation->node;
    unsigned choices = 0;
    CAKE_ASSERT(operation->parts.registers != NULL);
    for (size_t i = 0; operation->parts.groups != NULL && i < node->told_count; i++)
        choices += could_receive(operation, &node->told[i].member, replica);
    for (size_t i = 0; choices > 0 && i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        cake__receiver_t *receiver =
            could_receive(operation, member, replica) ? enter_receiver(&room->groups, member->node_id) : NULL;
        if (receiver == NULL)
            continue;
        const cake__group_peer_t *peer = cake__group_peer_find(operation->parts.groups, member->node_id);
        receiver->room_bytes = peer != NULL ? peer->room_bytes : UINT64_MAX;
        receiver->expected_bytes += replica->stored_bytes / choices;
        receiver->largest_bytes = cake__max_u64(receiver->largest_bytes, replica->stored_bytes);
        receiver->forced_bytes += choices == 1 ? replica->stored_bytes : 0;
    }
}

/* ---- Sharded keyspaces ------------------------------------------------------------------------------------------- */

typedef struct {
    cake__drain_forecast_t *forecast;
    const cake__node_report_t *source; /* This is the report of the draining node. */
    uint64_t bytes_per_record;
} handover_t;

static void on_successor(size_t number, uint16_t successor, bool is_only, void *arg)
{
    const handover_t *handover = arg;
    const cake__copy_report_t *copy = cake__survey_copy(handover->source, number);
    cake__receiver_t *receiver = enter_receiver(handover->forecast, successor);
    if (copy == NULL || receiver == NULL)
        return;
    receiver->expected_bytes += copy->live * handover->bytes_per_record;
    receiver->forced_bytes += is_only ? copy->live * handover->bytes_per_record : 0;
}

/* Every node has the same unsharded keyspaces, so the local count also holds for the draining node. */
static uint64_t count_unsharded_records(const cake_store_t *store)
{
    const cake__held_t *keyspace;
    uint64_t count = 0;
    for (size_t cursor = 0; (keyspace = cake__map_next(&store->documents->keyspaces, &cursor)) != NULL;)
        count += keyspace->shard == NULL ? cake_orswot_live(keyspace->set) : 0;
    return count;
}

/* A storage backend reports only its total size, so every record counts as an average one. That size is rough if
 * unsharded records contribute to it. The room of the in-memory backend is rough too, because a cache evicts keys. */
static int forecast_keyspaces(cake__drain_forecast_t *forecast, const cake__cluster_parts_t *parts,
                              const cake__store_survey_t *survey, uint16_t node_id)
{
    handover_t handover = {forecast, cake__survey_node(survey, node_id)};
    if (handover.source == NULL)
        return CAKE_EUNAVAILABLE;
    uint64_t records = count_unsharded_records(parts->store);
    *forecast = (cake__drain_forecast_t){.is_rough = records > 0 || cake__memory_limit(parts->store->storage) != 0};
    for (size_t i = 0; i < handover.source->copy_count; i++)
        records += handover.source->copies[i].live + handover.source->copies[i].tombstones;
    handover.bytes_per_record = records == 0 ? 0 : handover.source->room.used_bytes / records;
    for (const cake__node_report_t *report = survey->nodes; report < survey->nodes + survey->count; report++) {
        const cake__peer_t *peer = cake__peer_find(parts->store, report->node_id);
        const bool stays = report->node_id != node_id &&
                           cake__shard_planner_host(parts->registers, survey, peer).intent == CAKE__HOST_STAYS;
        cake__receiver_t *receiver = stays ? enter_receiver(forecast, report->node_id) : NULL;
        if (receiver != NULL && report->room.is_known)
            receiver->room_bytes = report->room.free_bytes;
    }
    return cake__shard_planner_find_successors(parts->registers, survey, node_id, on_successor, &handover);
}

static bool has_shards(const cake__cluster_parts_t *parts, uint16_t node_id)
{
    if (parts->store == NULL || parts->registers == NULL || parts->registers->options.store != parts->store)
        return false;
    for (size_t number = 0; number < parts->store->sharding->shard_count; number++) {
        const cake__layout_t *layout = &parts->store->sharding->shards[number]->layout;
        if ((cake__layout_find(layout, node_id) & cake__layout_voters(layout)) != 0)
            return true;
    }
    return false;
}

static void on_surveyed(const cake__store_survey_t *survey, void *arg)
{
    cake__drain_room_t *room = arg;
    const cake__cluster_parts_t parts = cake__cluster_parts(room->operation->node);
    const uint16_t node_id = room->operation->request.node_id;
    const int err = has_shards(&parts, node_id) ? forecast_keyspaces(&room->keyspaces, &parts, survey, node_id) : 0;
    if (err == CAKE_EUNAVAILABLE && survey->count > 0)
        (void)cake__operation_wait(room->operation, "waiting for node %u to report the size of its shards", node_id);
    room->is_surveyed = err == 0;
    cake__operation_end_call(room->operation);
}

bool cake__drain_room_survey(cake__drain_room_t *room, cake__operation_t *operation)
{
    room->operation = operation;
    if (room->is_surveyed || !has_shards(&operation->parts, operation->request.node_id))
        return true;
    if (cake__store_survey(operation->parts.store, on_surveyed, room) == 0)
        cake__operation_begin_call(operation);
    return false;
}

/* ---- Nodes that would or might fill up --------------------------------------------------------------------------- */

/* The planner spreads the buckets evenly. With fewer nodes than replicas, each node has all data. */
static uint64_t bytes_per_host(uint64_t bytes, unsigned replicas, unsigned hosts)
{
    CAKE_ASSERT(hosts > 0);
    return replicas >= hosts ? bytes : bytes / hosts * replicas;
}

static bool say_lack_of_memory(cake__operation_t *operation)
{
    const cake__port_facts_t facts = cake__health_port_facts(operation->node);
    const unsigned replicas = cake__groups_wanted_replicas(operation->parts.groups);
    const cake_node_t *node = operation->node;
    unsigned before = 0, after = 0;
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        const bool is_host = cake__roll_can_host(operation, member, SHARD_KIND);
        before += is_host;
        after += is_host && member->node_id != operation->request.node_id;
    }
    if (facts.memory_limit == 0 || after == 0)
        return false;
    const uint64_t needed = bytes_per_host(facts.sharded_bytes, replicas, after);
    if (needed <= facts.memory_limit || needed <= bytes_per_host(facts.sharded_bytes, replicas, before))
        return false;
    (void)cake__operation_say(operation, 0,
                              "without node %u, each remaining node would hold %.1f MiB of the sharded databases, but "
                              "maxmemory is %.1f MiB; first start or add a node, delete keys or raise maxmemory",
                              operation->request.node_id, mib_of((double)needed), mib_of((double)facts.memory_limit));
    return true;
}

static bool say_lack_of_disk(const cake__drain_forecast_t *forecast, const char *data, cake__operation_t *operation)
{
    double total_bytes = 0, total_room = 0;
    if (forecast->is_rough)
        return false;
    for (size_t i = 0; i < forecast->count; i++) {
        const cake__receiver_t *receiver = &forecast->receivers[i];
        total_bytes += (double)receiver->expected_bytes;
        total_room += (double)receiver->room_bytes;
        if (receiver->forced_bytes <= receiver->room_bytes)
            continue;
        (void)cake__operation_say(operation, 0,
                                  "node %u would receive %.1f MiB of %s from node %u, but its disk has room for %.1f "
                                  "MiB; first free disk space, or start or add a node",
                                  receiver->node_id, mib_of((double)receiver->forced_bytes), data,
                                  operation->request.node_id, mib_of((double)receiver->room_bytes));
        return true;
    }
    if (total_bytes <= total_room || forecast->count == CAKE__RECEIVERS_MAX)
        return false;
    (void)cake__operation_say(operation, 0,
                              "the other nodes would receive %.1f MiB of %s from node %u, but their disks have room "
                              "for %.1f MiB; first free disk space, or start or add a node",
                              mib_of(total_bytes), data, operation->request.node_id, mib_of(total_room));
    return true;
}

bool cake__drain_room_say_lack(const cake__drain_room_t *room, cake__operation_t *operation)
{
    const bool lacks_memory = operation->parts.groups != NULL && say_lack_of_memory(operation);
    return say_lack_of_disk(&room->groups, "groups and databases", operation) ||
           say_lack_of_disk(&room->keyspaces, "sharded keyspaces", operation) || lacks_memory;
}

/* Both kinds of data usually share a disk, but measure its room differently. The function therefore adds the fractions
 * of the room that each kind would fill. */
static bool say_risk_on(const cake__drain_room_t *room, uint16_t node_id, cake__operation_t *operation)
{
    const cake__drain_forecast_t *forecasts[] = {&room->groups, &room->keyspaces};
    double bytes = 0, filled = 0;
    for (size_t i = 0; i < sizeof forecasts / sizeof forecasts[0]; i++) {
        const size_t position = position_of(forecasts[i], node_id);
        if (position == forecasts[i]->count)
            continue;
        const cake__receiver_t *receiver = &forecasts[i]->receivers[position];
        const double needed = (double)cake__max_u64(receiver->expected_bytes, receiver->largest_bytes);
        bytes += needed;
        filled += needed / (double)cake__max_u64(receiver->room_bytes, 1);
    }
    if (filled <= 1)
        return false;
    (void)cake__operation_say(operation, 0,
                              "node %u could receive %.1f MiB from node %u, but has room for about %.1f MiB; first add "
                              "a node or free space, or repeat with --confirm",
                              node_id, mib_of(bytes), operation->request.node_id, mib_of(bytes / filled));
    return true;
}

bool cake__drain_room_say_risk(const cake__drain_room_t *room, cake__operation_t *operation)
{
    const cake_node_t *node = operation->node;
    for (size_t i = 0; i < node->told_count; i++) {
        if (say_risk_on(room, node->told[i].member.node_id, operation))
            return true;
    }
    return false;
}
