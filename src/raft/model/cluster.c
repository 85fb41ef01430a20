/* cluster.c carries encoded messages between the nodes, and checks liveness once all faults have ended. */
#include "raft/model/cluster.h"

#define HEALING_TICKS 200u
#define IDLE_TICKS    4u
#define SETTLE_STEPS  10000u

raft_cluster_t cluster;

void cluster_free(void)
{
    FOR_EACH_NODE(name, cluster.up)
    {
        cake__raft_free(raft_of(name));
        cake__buf_free(&node_of(name)->disk.wal);
    }
    cluster.up = 0;
}

void cluster_start(unsigned voters)
{
    cake__raft_config_t *config = &cluster.origin.config;
    cluster_free();
    memset(&cluster, 0, sizeof cluster);
    FOR_EACH_NODE(name, voters)
    {
        config->new_voters |= cake__raft_bit(config->count);
        (void)cake__raft_config_add(config, (uint16_t)name, 0);
    }
    config->old_voters = config->new_voters;
    for (unsigned i = 0; i < config->count; i++)
        node_join(config->members[i].id);
}

raft_packet_t network_take(size_t position)
{
    CAKE_ASSERT(position < cluster.packet_count);
    raft_packet_t *at = &cluster.packets[position];
    const raft_packet_t packet = *at;
    memmove(at, at + 1, (--cluster.packet_count - position) * sizeof packet);
    return packet;
}

void network_send(const cake__raft_message_t *message)
{
    if (cluster.packet_count == PACKETS_MAX)
        (void)network_take(0);
    raft_packet_t *packet = &cluster.packets[cluster.packet_count++];
    cake__buf_t out = {.data = packet->bytes, .capacity = sizeof packet->bytes, .max = sizeof packet->bytes};
    cake__raft_message_encode(message, &out);
    CAKE_ASSERT(out.err == 0);
    packet->from = name_of(message->from);
    packet->to = name_of(message->to);
    packet->len = out.len;
    cluster.counts.messages++;
}

void network_deliver(raft_packet_t packet)
{
    cake__raft_decoded_t decoded;
    cake__reader_t reader = cake__reader(packet.bytes, packet.len);
    cake__raft_message_decode(&reader, &decoded);
    REQUIRE(cake__reader_done(&reader), "every message that a member sends can be decoded");
    if (decoded.message.to > node_of(packet.to)->disk.self)
        node_join(decoded.message.to);
    STEP(packet.to, RECEIVE, .message = &decoded.message);
}

bool cluster_advance(unsigned nodes)
{
    FOR_EACH_NODE(name, nodes)
    {
        node_finish_chunk(name, true);
        node_sync(name);
    }
    for (size_t i = 0; i < cluster.packet_count; i++) {
        if ((cluster.packets[i].from & nodes) && (cluster.packets[i].to & nodes)) {
            network_deliver(network_take(i));
            return true;
        }
    }
    return false;
}

void cluster_settle(unsigned nodes)
{
    for (unsigned steps = 0; cluster_advance(nodes); steps++)
        REQUIRE(steps < SETTLE_STEPS, "every exchange of messages terminates");
    cluster.packet_count = 0;
}

/* ---- Healing ----------------------------------------------------------------------------------------------------- */

/* The leader gets only the events that raft.h demands, so a missed wakeup shows as a lack of progress. */
static void tick_leader(unsigned name)
{
    const cake__raft_t *raft = raft_of(name);
    const cake__raft_config_t config = raft->config;
    cake__raft_set_t reachable = 0;
    for (unsigned i = 0; i < config.count; i++) {
        const cake__raft_id_t id = config.members[i].id;
        const cake__raft_t *member = raft_of(name_of(id));
        reachable |= member->self <= id ? cake__raft_bit(i) : 0;
        if (member->leader != raft->self || (cluster.restarted & name_of(id)))
            STEP(name, RECONNECT, .member = id);
    }
    if (!cake__raft_config_is_quorum(&config, reachable))
        STEP(name, CHECK_QUORUM, .reachable = reachable);
    if (is_leader(name) && raft->leading->transferee != 0)
        STEP(name, TRANSFER, .member = 0);
    if (is_leader(name) && cake__raft_lagging(raft) != 0)
        STEP(name, RETRY);
}

static bool has_live_leader(const cake__raft_t *raft)
{
    const unsigned leader = name_of(raft->leader);
    return leader != 0 && is_leader(leader) && raft_of(leader)->hard.term == raft->hard.term;
}

/* This function acts as a perfect failure detector. Only one node times out per tick. */
static void tick_cluster(unsigned timed_out)
{
    FOR_EACH_NODE(name, cluster.up)
    {
        if (is_leader(name))
            tick_leader(name);
        else if (!has_live_leader(raft_of(name)))
            node_step(name, (cake__raft_event_t){.kind = name == timed_out ? CAKE__RAFT_ELECTION_TIMEOUT
                                                                           : CAKE__RAFT_LEADER_LOST});
    }
    cluster.restarted = 0;
    cluster_settle(ALL);
}

static bool leads_idle_group(unsigned name)
{
    const cake__raft_t *raft = raft_of(name);
    bool is_idle = is_leader(name) && cake__raft_lagging(raft) == 0 && cake__raft_may_reconfigure(raft);
    for (unsigned i = 0; is_idle && i < raft->config.count; i++) {
        const raft_node_t *member = node_of(name_of(raft->config.members[i].id));
        is_idle = member->raft.leader == raft->self && member->applied == raft->log.last;
    }
    return is_idle;
}

static unsigned await_idle_leader(void)
{
    for (unsigned tick = 0; tick < HEALING_TICKS; tick++) {
        tick_cluster(1u << tick % NODES);
        FOR_EACH_NODE(name, cluster.up)
        {
            if (leads_idle_group(name))
                return name;
        }
    }
    report_violation("all members catch up after healing");
}

void cluster_heal(void)
{
    cluster.stalled = cluster.failing_allocation = 0;
    cluster_settle(ALL);
    const unsigned leader = await_idle_leader();
    const raft_counts_t before = cluster.counts;
    node_propose(leader);
    node_read(leader);
    REQUIRE(await_idle_leader() == leader, "a healthy leader stays in office");
    REQUIRE(cluster.counts.committed == before.committed + 1, "a write succeeds after healing");
    REQUIRE(cluster.counts.reads == before.reads + 1, "a read succeeds after healing");
    FOR_EACH_NODE(name, cluster.up)
    {
        for (unsigned tick = 0; tick < IDLE_TICKS && node_positions(leader, name) != 0; tick++)
            STEP(name, RETRY);
        REQUIRE(cluster.packet_count == 0 && !cake__raft_needs_write(raft_of(name)), "an idle group is silent");
    }
}
