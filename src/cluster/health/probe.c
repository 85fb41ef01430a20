/* probe.c asks the other nodes, and compares their replicas with the local ones (probe.h). */
#include "cluster/health/probe.h"

#include "group/remote/remote.h"
#include "group/replica.h"
#include "register/link.h"
#include "store/catching_up/pulse.h"
#include "store/replicas/peers.h"
#include "store/services/services.h"

#include <stdio.h>

#define PAUSE_MS   100u
#define TIMEOUT_MS 2000u
#define TARGET_MS  3000u

static uint64_t age_ms(const cake__health_probe_t *probe, uint64_t since_ns)
{
    return (cake__now_ns(probe->node->env) - since_ns) / CAKE_NS_PER_MS;
}

static void free_if_unused(cake__health_probe_t *probe)
{
    if (!probe->is_released || probe->call_count > 0)
        return;
    size_t cursor = 0;
    for (void *group; (group = cake__map_next(&probe->groups, &cursor)) != NULL;)
        cake__free(probe->node->alloc, group);
    cake__map_free(&probe->groups);
    cake__free(probe->node->alloc, probe);
}

void cake__health_probe_release(cake__health_probe_t *probe)
{
    if (probe == NULL)
        return;
    CAKE_ASSERT(!probe->is_released);
    probe->is_released = true;
    free_if_unused(probe);
}

static void end_call(void *arg)
{
    cake__health_probe_t *probe = arg;
    CAKE_ASSERT(probe->call_count > 0);
    probe->call_count--;
    free_if_unused(probe);
}

/* ---- The replicas of other nodes --------------------------------------------------------------------------------- */

typedef struct {
    cake__health_probe_t *probe;
    const cake_groups_t *groups;
} inspection_t;

/* A node of version 0.3.0 reports no IDs. */
static const cake__group_replica_t *find_counterpart(const cake_groups_t *groups, const cake_group_state_t *state)
{
    return cake__group_active(state->id != 0 ? cake__map_get_u64(&groups->by_id, state->id)
                                             : cake__map_get(&groups->by_name, cake__slice_str(state->name)));
}

/* A shard or an application's group without a majority must not keep the node unready for long. The home group counts
 * even then, because a node without shards does not serve without it. */
static bool is_stuck(const cake_groups_t *groups, const cake_group_state_t *state)
{
    const cake_group_t *group = cake__map_get(&groups->by_name, cake__slice_str(state->name));
    const cake_quorum_t quorum = cake_group_quorum(state);
    return state->leader == 0 && 2 * quorum.up <= quorum.voters &&
           (group == NULL || group->is_shard || cake__group_executor(group) == NULL);
}

static bool expects_this_node(const cake_groups_t *groups, const cake_group_state_t *state)
{
    if (state->is_lost || state->is_split || state->err == CAKE_ENOTFOUND || state->err == CAKE_ECORRUPT)
        return false;
    bool is_listed = false;
    for (size_t i = 0; i < state->member_count; i++)
        is_listed |= state->members[i].node_id == groups->node->id;
    const cake__group_replica_t *replica = find_counterpart(groups, state);
    if (replica != NULL && cake__raft_config_is_voter(&replica->raft.config, replica->raft.self))
        return false;
    const bool is_candidate = !groups->is_draining && cake__groups_find_kind(groups, state->kind) != NULL;
    return is_listed || (state->lacks_voters && is_candidate && !is_stuck(groups, state));
}

static void note_expectation(const cake_groups_report_t *report, void *arg)
{
    const inspection_t *inspection = arg;
    cake__health_probe_t *probe = inspection->probe;
    if (report->replica == NULL || !expects_this_node(inspection->groups, report->replica))
        return;
    char *name = is_stuck(inspection->groups, report->replica) ? probe->stuck_group : probe->expecting_group;
    if (name[0] == 0)
        snprintf(name, CAKE_GROUP_NAME_MAX + 1, "%s", report->replica->name);
}

static bool has_same_members(const cake__raft_config_t *config, const cake_group_state_t *state)
{
    bool is_same = config->count == state->member_count;
    for (unsigned i = 0; is_same && i < config->count; i++)
        is_same = state->members[i].node_id == cake__raft_node_of(config->members[i].id) &&
                  state->members[i].is_voter == cake__raft_config_is_voter(config, config->members[i].id);
    return is_same;
}

/* A node that has lost its disk is listed twice, and its running replica is the later member. */
static int find_member(const cake_group_state_t *state, uint16_t node_id)
{
    int position = (int)state->member_count - 1;
    while (position >= 0 && state->members[position].node_id != node_id)
        position--;
    return position;
}

static void note_voter(const cake_groups_report_t *report, void *arg)
{
    const inspection_t *inspection = arg;
    const cake_group_state_t *state = report->replica;
    const cake__group_replica_t *replica = state == NULL ? NULL : find_counterpart(inspection->groups, state);
    cake__probe_group_t *group =
        replica == NULL ? NULL : cake__map_get_u64(&inspection->probe->groups, replica->group->id);
    if (group == NULL || state->err != 0 || state->leader == 0 || state->term != replica->raft.hard.term ||
        group->config_index != replica->raft.config_index || !has_same_members(&replica->raft.config, state))
        return;
    const int position = find_member(state, report->node_id);
    if (position < 0 || state->applied_index < group->target)
        return;
    group->confirmed |= cake__raft_bit((unsigned)position);
    for (unsigned i = 0; i < state->member_count; i++)
        group->reached[position] |= state->members[i].is_reachable ? cake__raft_bit(i) : 0;
}

static void on_inspected(void *arg, const cake__fanout_answer_t *answer)
{
    cake__health_probe_t *probe = arg;
    size_t position = 0;
    while (position < probe->peer_count && probe->peers[position].node_id != answer->node_id)
        position++;
    CAKE_ASSERT(position < probe->peer_count); /* The probe and its fan-out have seen the same members. */
    cake__probe_peer_t *peer = &probe->peers[position];
    CAKE_ASSERT(peer->inspection == CAKE__INSPECTION_MISSING);
    inspection_t inspection = {probe, probe->is_released ? NULL : cake__cluster_parts(probe->node).groups};
    const cake_groups_report_fn note = probe->purpose == CAKE__PROBE_VOTERS ? note_voter : note_expectation;
    if (answer->err == CAKE_EUNAVAILABLE)
        peer->inspection = CAKE__INSPECTION_NO_GROUPS;
    else if (answer->err == 0 && inspection.groups != NULL &&
             cake__groups_reports_decode(peer->node_id, answer->body, note, &inspection) == 0)
        peer->inspection = CAKE__INSPECTION_RECEIVED;
}

static void inspect(cake__health_probe_t *probe, const char *prefix)
{
    static const cake__fanout_question_t question = {
        .path = CAKE__GROUPS_INSPECT_PATH, .timeout_ms = TIMEOUT_MS, .on_answer = on_inspected, .on_done = end_call};
    cake__buf_t request = {.alloc = probe->node->alloc};
    cake__groups_inspection_encode(prefix, &request);
    probe->call_count += cake__fanout_start(probe->node, &question, &request, probe, NULL) == 0;
    cake__buf_free(&request);
}

/* A replica that is omitted for lack of memory has no confirmed voters. */
static void add_replica(cake__health_probe_t *probe, const cake__group_replica_t *replica,
                        const cake__health_probe_t *previous)
{
    const cake__raft_t *raft = &replica->raft;
    const cake__probe_group_t *earlier =
        previous == NULL ? NULL : cake__map_get_u64(&previous->groups, replica->group->id);
    cake__probe_group_t *group = cake__malloc(probe->node->alloc, sizeof *group);
    if (group == NULL)
        return;
    *group = (cake__probe_group_t){.config_index = raft->config_index,
                                   .target = cake__max_u64(raft->commit, raft->following.commit),
                                   .target_ns = probe->started_ns};
    if (earlier != NULL && age_ms(probe, earlier->target_ns) < TARGET_MS) {
        group->target = earlier->target;
        group->target_ns = earlier->target_ns;
    }
    if (cake__map_put_u64(&probe->groups, replica->group->id, group) != 0)
        cake__free(probe->node->alloc, group);
}

/* ---- The registers and the store --------------------------------------------------------------------------------- */

static void on_register_read(void *arg, bool has_come, cake__reader_t *answers)
{
    cake__probe_peer_t *peer = arg;
    peer->has_voted = has_come && cake__get_register_answer(answers).verdict != CAKE__SAYS_NOT_NOW;
    end_call(peer->probe);
}

/* A node that is listed twice is asked as its later voter. */
static void read_register(cake__probe_peer_t *peer, cake_registers_t *registers)
{
    static const char name[] = "\1probe";
    const cake__configuration_t *configuration = cake__configuration(registers);
    uint64_t since = 0;
    for (unsigned i = 0; i < configuration->count; i++) {
        const cake__voter_entry_t *voter = &configuration->voters[i];
        if (voter->node_id == peer->node_id && voter->since >= since) {
            since = voter->since;
            peer->vote_storage = voter->storage;
        }
    }
    if (peer->vote_storage == 0)
        return;
    cake__buf_t items = {.alloc = registers->alloc};
    cake__put_register_item(&items, &(cake__register_item_t){CAKE__ITEM_ASK, .name = cake__slice(name, sizeof name)});
    if (cake__exchange(registers, peer->node_id, peer->vote_storage, CAKE__WAY_READ, &items, on_register_read, peer) ==
        0)
        peer->probe->call_count++;
}

static void pulse(cake__probe_peer_t *peer, cake_store_t *store)
{
    cake__peer_t *replica = cake__peer_find(store, peer->node_id);
    if (replica == NULL || !cake__peer_has_vote(replica) || !cake__peer_is_there(replica))
        return;
    peer->is_pulsed = true;
    peer->pulse_serial = replica->pulse_serial;
    cake__pulse_peer(replica);
}

static void on_service_probed(int err, const char *message, const cake_shard_answer_t *const *answers, size_t count,
                              void *arg)
{
    cake__health_probe_t *probe = arg;
    probe->unconfirmed_services -= err == 0;
    if (err != 0)
        snprintf(probe->service_cause, sizeof probe->service_cause, "%s", message);
    end_call(probe);
}

/* The calls end before the probe is spent, so that the next probe inherits their cause. */
static void probe_services(cake__health_probe_t *probe, cake_store_t *store, const cake__health_probe_t *previous)
{
    if (previous != NULL)
        memcpy(probe->service_cause, previous->service_cause, sizeof probe->service_cause);
    CAKE__SERVICES_FOR_EACH(service, store)
    {
        probe->unconfirmed_services++;
        probe->call_count += cake__service_probe(service, TIMEOUT_MS - 2 * PAUSE_MS, on_service_probed, probe) == 0;
    }
}

/* ---- Rounds ------------------------------------------------------------------------------------------------------ */

/* Anyone can make a server probe, and its peers may be programs with thousands of groups. The probe therefore asks
 * only for the names that start like those of all local replicas. */
static void find_common_prefix(const cake_groups_t *groups, char prefix[CAKE_GROUP_NAME_MAX + 1])
{
    bool is_first = true;
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        if (cake__group_active(group) == NULL)
            continue;
        size_t len = 0;
        while (group->name[len] != 0 && (is_first || prefix[len] == group->name[len]))
            len++;
        memcpy(prefix, group->name, len);
        prefix[len] = 0;
        is_first = false;
    }
}

static void ask_peers(cake__health_probe_t *probe, cake__cluster_parts_t parts)
{
    const cake_node_t *node = probe->node;
    char prefix[CAKE_GROUP_NAME_MAX + 1] = "";
    if (probe->purpose == CAKE__PROBE_VOTERS && parts.groups != NULL)
        find_common_prefix(parts.groups, prefix);
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        if (member->node_id == node->id || !cake__member_is_live(member))
            continue;
        cake__probe_peer_t *peer = &probe->peers[probe->peer_count++];
        *peer = (cake__probe_peer_t){.probe = probe, .node_id = member->node_id};
        if (probe->purpose == CAKE__PROBE_VOTERS && parts.registers != NULL)
            read_register(peer, parts.registers);
        if (probe->purpose == CAKE__PROBE_VOTERS && parts.store != NULL)
            pulse(peer, parts.store);
    }
    if (probe->peer_count > 0 && (probe->purpose == CAKE__PROBE_EXPECTATIONS || probe->groups.count > 0))
        inspect(probe, prefix);
}

cake__health_probe_t *cake__health_probe_start(cake_node_t *node, cake__probe_purpose_t purpose,
                                               cake__health_probe_t *previous)
{
    const cake__cluster_parts_t parts = cake__cluster_parts(node);
    cake__health_probe_t *probe = cake__malloc(node->alloc, sizeof *probe + node->told_count * sizeof probe->peers[0]);
    if (probe != NULL) {
        *probe = (cake__health_probe_t){.node = node, .purpose = purpose, .started_ns = cake__now_ns(node->env)};
        cake__map_init(&probe->groups, node->alloc);
        if (purpose == CAKE__PROBE_VOTERS && parts.groups != NULL) {
            CAKE__GROUPS_FOR_EACH(group, parts.groups)
            {
                if (cake__group_active(group) != NULL)
                    add_replica(probe, group->replica, previous);
            }
        }
        if (purpose == CAKE__PROBE_VOTERS && parts.store != NULL)
            probe_services(probe, parts.store, previous);
        ask_peers(probe, parts);
    }
    cake__health_probe_release(previous);
    return probe;
}

static bool awaits_pulse(const cake__health_probe_t *probe)
{
    cake_store_t *store = cake__cluster_parts(probe->node).store;
    for (size_t i = 0; store != NULL && i < probe->peer_count; i++) {
        const cake__peer_t *replica = cake__peer_find(store, probe->peers[i].node_id);
        if (probe->peers[i].is_pulsed && replica != NULL &&
            cake__max_u64(replica->answered_serial, replica->failed_serial) <= probe->peers[i].pulse_serial)
            return true;
    }
    return false;
}

bool cake__health_probe_is_spent(const cake__health_probe_t *probe)
{
    const uint64_t ms = age_ms(probe, probe->started_ns);
    return ms >= TIMEOUT_MS || (ms >= PAUSE_MS && probe->call_count == 0 && !awaits_pulse(probe));
}

const cake__probe_peer_t *cake__health_probe_find(const cake__health_probe_t *probe, uint16_t node_id)
{
    for (size_t i = 0; probe != NULL && i < probe->peer_count; i++) {
        if (probe->peers[i].node_id == node_id)
            return &probe->peers[i];
    }
    return NULL;
}
