/* drain_room.c implements drain_room.h. */
#include "cluster/drain_room.h"

#include "cluster/health_port.h"
#include "cluster/roll.h"
#include "group/peers.h"
#include "group/ring.h"

#define SHARD_KIND "datacake.shard" /* This is CAKE_REDIS_SHARD_KIND, which belongs to a higher layer. */

static double mib_of(uint64_t bytes)
{
    return (double)bytes / (1 << 20);
}

static bool could_receive(const cake__operation_t *operation, const cake_member_t *member,
                          const cake_group_state_t *replica)
{
    for (size_t i = 0; i < replica->member_count; i++) {
        if (replica->members[i].node_id == member->node_id)
            return false;
    }
    return cake__roll_can_host(operation, member, replica->kind);
}

/* Returns NULL if the list is full. */
static struct cake__receiver *find_receiver(cake__drain_room_t *room, uint16_t node_id)
{
    CAKE_ASSERT(room->count <= CAKE__RECEIVERS_MAX);
    for (size_t i = 0; i < room->count; i++) {
        if (room->receivers[i].node_id == node_id)
            return &room->receivers[i];
    }
    if (room->count == CAKE__RECEIVERS_MAX)
        return NULL;
    room->receivers[room->count] = (struct cake__receiver){.node_id = node_id};
    return &room->receivers[room->count++];
}

void cake__drain_room_add(cake__drain_room_t *room, const cake__operation_t *operation,
                          const cake_group_state_t *replica)
{
    const cake_node_t *node = operation->node;
    unsigned choices = 0;
    CAKE_ASSERT(operation->parts.registers != NULL);
    for (size_t i = 0; i < node->told_count; i++)
        choices += could_receive(operation, &node->told[i].member, replica);
    for (size_t i = 0; choices > 0 && i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        struct cake__receiver *receiver =
            could_receive(operation, member, replica) ? find_receiver(room, member->node_id) : NULL;
        if (receiver == NULL)
            continue;
        receiver->share_bytes += replica->stored_bytes / choices;
        receiver->largest_bytes = cake__max_u64(receiver->largest_bytes, replica->stored_bytes);
    }
}

/* The heartbeats of the groups carry the room of each disk (group/room.h). */
static bool say_lack_of_disk(const cake__drain_room_t *room, cake__operation_t *operation)
{
    for (size_t i = 0; i < room->count; i++) {
        const struct cake__receiver *receiver = &room->receivers[i];
        const cake__group_peer_t *peer = cake__group_peer_find(operation->parts.groups, receiver->node_id);
        const uint64_t needed = cake__max_u64(receiver->share_bytes, receiver->largest_bytes);
        if (peer == NULL || needed <= peer->room_bytes)
            continue;
        (void)cake__operation_say(operation, 0,
                                  "node %u could receive %.1f MiB from node %u, but its disk has room for %.1f MiB; "
                                  "free disk space first, or repeat with --confirm",
                                  receiver->node_id, mib_of(needed), operation->request.node_id,
                                  mib_of(peer->room_bytes));
        return true;
    }
    return false;
}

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
                              "maxmemory is %.1f MiB; first add a node, delete keys or raise maxmemory, or repeat with "
                              "--confirm",
                              operation->request.node_id, mib_of(needed), mib_of(facts.memory_limit));
    return true;
}

bool cake__drain_room_say_lack(const cake__drain_room_t *room, cake__operation_t *operation)
{
    if (operation->parts.groups == NULL)
        return false;
    const bool lacks_memory = say_lack_of_memory(operation);
    return say_lack_of_disk(room, operation) || lacks_memory;
}
