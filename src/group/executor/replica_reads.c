#include "group/executor/replica_reads.h"

#include "group/replica.h"
#include "node/features.h"

#define SPACING_MS     1u   /* A round begins this long after the previous one, or as soon as that one has ended. */
#define ECHO_MS        500u /* The calls go to the leader if their round takes longer. */
#define APPLY_MS       50u  /* The replica has this long to apply the leader's index. */
#define REST_MS        250u
#define REFRESHES      4u /* So many rounds run in the background within the staleness that a call accepts. */
#define REFRESH_MIN_MS 5u
#define REFRESH_FOR_MS 10000u
#define TURN_BYTES     (4u << 20) /* A turn ends once its results have this size. */

typedef struct {
    cake__list_t link;
    cake__list_t calls;
    uint64_t number;
    uint64_t probed_ns;
    uint64_t deadline_ns;
    uint64_t index; /* The leader has granted the round with this index, unless it is 0. */
} round_t;

static cake__replica_reads_t *reads_of(const cake_group_t *group)
{
    return group->executor == NULL ? NULL : &group->executor->reads;
}

static round_t *round_at(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, round_t, link);
}

void cake__replica_reads_init(cake__replica_reads_t *reads)
{
    *reads = (cake__replica_reads_t){.last_round = 0};
    cake__list_init(&reads->arrivals);
    cake__list_init(&reads->rounds);
    cake__list_init(&reads->ready);
}

/* Returns the replica if its state consists of committed entries, and is not known to differ from the others. */
static cake__group_replica_t *find_readable(const cake_group_t *group)
{
    cake__group_replica_t *replica = cake__group_active(group);
    if (replica == NULL || replica->speculation == NULL || replica->phase != CAKE__MACHINE_IDLE ||
        cake__replica_is_speculating(replica) || replica->raft.config.is_deleted || group->executor->is_busy)
        return NULL;
    const cake__state_comparison_t *comparison = &replica->speculation->checks.comparison;
    const bool is_equal = comparison->number == 0 || comparison->is_equal;
    return is_equal && cake__state_checksum_problem(replica) == NULL ? replica : NULL;
}

/* ---- Falling back to the leader ---------------------------------------------------------------------------------- */

static void release_calls(cake__list_t *calls)
{
    for (cake__list_t *link; (link = cake__list_pop_front(calls)) != NULL;)
        cake__group_client_add(CAKE_CONTAINER_OF(link, cake__group_call_t, link));
}

static void release_rounds(cake_group_t *group, cake__replica_reads_t *reads)
{
    for (cake__list_t *link; (link = cake__list_pop_front(&reads->rounds)) != NULL;) {
        release_calls(&round_at(link)->calls);
        cake__free(group->groups->alloc, round_at(link));
    }
    release_calls(&reads->arrivals);
}

static void fail_rounds(cake_group_t *group, cake__replica_reads_t *reads)
{
    release_rounds(group, reads);
    reads->rest_ns = cake__groups_after_ms(group->groups, REST_MS);
}

void cake__replica_reads_release(cake_group_t *group)
{
    cake__replica_reads_t *reads = reads_of(group);
    if (reads == NULL)
        return;
    release_calls(&reads->ready);
    release_rounds(group, reads);
    reads->refresh_until_ns = 0;
}

/* ---- New calls --------------------------------------------------------------------------------------------------- */

static void request_refreshes(cake_group_t *group, uint64_t max_ms, uint64_t now_ns)
{
    cake__replica_reads_t *reads = reads_of(group);
    const uint64_t refresh_ms = cake__max_u64(max_ms / REFRESHES, REFRESH_MIN_MS);
    if (refresh_ms > reads->refresh_ms && now_ns < reads->refresh_until_ns)
        return;
    reads->refresh_ms = refresh_ms;
    reads->refresh_until_ns = now_ns + REFRESH_FOR_MS * CAKE_NS_PER_MS;
}

static bool is_fresh(const cake__replica_reads_t *reads, cake__staleness_t staleness, uint64_t now_ns)
{
    return staleness.max_ms != 0 && reads->fresh_ns > staleness.since_ns &&
           now_ns - reads->fresh_ns < staleness.max_ms * CAKE_NS_PER_MS;
}

/* The leader's own requests need only one round trip too, and may see entries that are not committed yet. */
void cake__replica_reads_adopt(cake_group_t *group, cake__staleness_t staleness)
{
    cake__replica_reads_t *reads = reads_of(group);
    const cake__group_replica_t *replica = cake__group_active(group);
    CAKE_ASSERT(reads != NULL && !cake__list_is_empty(&group->client.arrivals));
    if (replica == NULL || (staleness.max_ms == 0 && cake__replica_leads(replica)))
        return;
    const uint64_t now_ns = cake__now_ns(group->groups->env);
    cake__list_t *call = group->client.arrivals.prev;
    if (staleness.max_ms != 0)
        request_refreshes(group, staleness.max_ms, now_ns);
    cake__list_t *list = is_fresh(reads, staleness, now_ns)                        ? &reads->ready
                         : cake__replica_leads(replica) || now_ns < reads->rest_ns ? NULL
                                                                                   : &reads->arrivals;
    if (list == NULL)
        return;
    cake__list_remove(call);
    cake__list_push_back(list, call);
}

/* ---- Echoes ------------------------------------------------------------------------------------------------------ */

/* A follower that lacks committed entries would keep its calls waiting. */
static bool is_replicating(const cake__raft_t *raft, uint16_t node_id)
{
    for (unsigned i = 0; i < raft->config.count; i++) {
        const cake__raft_progress_t *progress = &raft->leading->progress[i];
        if (cake__raft_node_of(raft->config.members[i].id) == node_id &&
            (raft->config.members[i].id == raft->self ||
             (progress->flow == CAKE__RAFT_PIPELINING && progress->next > raft->commit)))
            return true;
    }
    return false;
}

static cake__group_echo_t make_echo(cake__group_replica_t *replica, uint16_t node_id, uint64_t round)
{
    const cake__raft_t *raft = &replica->raft;
    cake__group_echo_t echo = {.round = round, .term = raft->hard.term, .member = raft->self};
    if (!cake__replica_leads(replica) || replica->speculation == NULL)
        return echo;
    cake__clocks_refresh(replica->group->groups);
    echo.wall_ms = cake__replica_advance_time(replica);
    echo.is_granted = !raft->config.is_deleted && is_replicating(raft, node_id) &&
                      !cake__state_checksum_doubts_leader(replica) && cake__replica_may_use_clock(replica);
    echo.index = cake__raft_read_barrier(raft).index;
    echo.config_index = raft->config_index;
    return echo;
}

void cake__replica_reads_on_probe(cake_group_t *group, cake__group_peer_t *peer, cake_slice_t body)
{
    cake__group_replica_t *replica = cake__group_active(group);
    cake__reader_t reader = cake__reader(body.data, body.len);
    const uint64_t run = cake__get_u64(&reader), round = cake__get_varint(&reader);
    if (replica == NULL || reader.err != 0)
        return;
    cake__group_echo_t echo = make_echo(replica, peer->node_id, round);
    echo.run = run;
    if (echo.is_granted && replica->speculation->announce_ns != 0) {
        replica->speculation->announce_ns = 0;
        (void)cake__replica_step(replica, (cake__raft_event_t){.kind = CAKE__RAFT_ANNOUNCE_COMMIT});
    }
    cake__buf_t *out = cake__group_record_begin(peer, CAKE__GROUP_ECHO, group->id);
    if (out == NULL)
        return;
    cake__group_echo_encode(&echo, out);
    cake__group_record_end(peer);
}

static bool is_unchanged(const cake__replica_reads_t *reads, const cake__group_replica_t *replica)
{
    return replica != NULL && replica->raft.leader != 0 && replica->raft.hard.term == reads->term &&
           replica->raft.config_index == reads->config_index && cake__replica_history(replica) == reads->history;
}

/* The quorum must be one of the leader's configuration. An entry beyond the match may be that of an earlier leader. */
static bool has_configuration(const cake__raft_t *raft, uint64_t index)
{
    return index == raft->config_index &&
           (raft->leader == raft->self || index <= cake__max_u64(raft->commit, raft->following.match));
}

/* An echo also covers the earlier rounds, because it was sent after their calls began. */
static void take_echo(cake_group_t *group, cake__replica_reads_t *reads, const cake__group_echo_t *echo)
{
    const cake__group_replica_t *replica = cake__group_active(group);
    if (cake__list_is_empty(&reads->rounds) || echo->round < round_at(reads->rounds.next)->number ||
        echo->round > reads->last_round || !is_unchanged(reads, replica))
        return;
    const cake__raft_t *raft = &replica->raft;
    const int position = cake__raft_config_find(&raft->config, echo->member);
    cake__group_touch(group);
    if (position >= 0 && echo->term == reads->term)
        reads->echoed[position] = cake__max_u64(reads->echoed[position], echo->round);
    if (echo->member != raft->leader)
        return;
    if (!echo->is_granted || echo->term != reads->term || !has_configuration(raft, echo->config_index)) {
        fail_rounds(group, reads);
        return;
    }
    reads->wall_ms = echo->wall_ms;
    reads->wall_ns = cake__now_ns(group->groups->env);
    CAKE_LIST_FOR_EACH(link, &reads->rounds)
    {
        round_t *round = round_at(link);
        if (round->number <= echo->round && round->index == 0)
            round->index = echo->index;
    }
}

void cake__replica_reads_on_echo(cake_group_t *group, const cake__group_peer_t *peer, cake_slice_t body)
{
    cake__group_echo_t echo;
    if (cake__group_echo_decode(body, &echo) && reads_of(group) != NULL &&
        echo.run == group->groups->wal->position.run && cake__raft_node_of(echo.member) == peer->node_id)
        take_echo(group, reads_of(group), &echo);
}

/* ---- Rounds ------------------------------------------------------------------------------------------------------ */

/* Returns the members that have to echo a round, including this one, or the empty set if too few members can. */
static cake__raft_set_t choose_members(const cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    const cake__raft_set_t pair =
        cake__raft_config_select(&raft->config, raft->self) | cake__raft_config_select(&raft->config, raft->leader);
    const cake__raft_set_t wanted =
        cake__raft_config_is_quorum(&raft->config, pair) ? pair : pair | cake__raft_config_voters(&raft->config);
    cake__raft_set_t members = 0;
    for (unsigned i = 0; i < raft->config.count; i++) {
        const cake__raft_id_t member = raft->config.members[i].id;
        if ((wanted & cake__raft_bit(i)) != 0 && cake__group_peer_can_send(cake__replica_peer(replica, member)) &&
            cake__node_understands(replica->group->groups->node, cake__raft_node_of(member), CAKE__FEATURE_PIPELINES))
            members |= cake__raft_bit(i);
    }
    const bool has_leader = (members & cake__raft_config_select(&raft->config, raft->leader)) != 0;
    return has_leader && cake__raft_config_is_quorum(&raft->config, members) ? members : 0;
}

static void send_probe(cake_group_t *group, cake__raft_id_t member, uint64_t round)
{
    cake__group_replica_t *replica = group->replica;
    if (member == replica->raft.self) {
        const cake__group_echo_t echo = make_echo(replica, group->groups->node->id, round);
        take_echo(group, reads_of(group), &echo);
        return;
    }
    cake__group_peer_t *peer = cake__replica_peer(replica, member);
    cake__buf_t *out = cake__group_record_begin(peer, CAKE__GROUP_PROBE, group->id);
    if (out == NULL)
        return;
    cake__put_u64(out, group->groups->wal->position.run);
    cake__put_varint(out, round);
    cake__group_record_end(peer);
}

/* The numbers come from a counter of the node, so no echo for an earlier executor or group fits a new round. */
static void begin_round(cake_group_t *group, cake__replica_reads_t *reads)
{
    cake_groups_t *groups = group->groups;
    const cake__group_replica_t *replica = cake__group_active(group);
    const cake__raft_set_t members = replica == NULL ? 0 : choose_members(replica);
    round_t *round = members == 0 ? NULL : cake__malloc(groups->alloc, sizeof *round);
    reads->probed_ns = groups->now_ns;
    if (round == NULL) {
        fail_rounds(group, reads);
        return;
    }
    if (cake__list_is_empty(&reads->rounds)) {
        if (reads->history != cake__replica_history(replica)) {
            release_calls(&reads->ready);
            reads->fresh_ns = reads->fresh_index = 0;
        }
        reads->history = cake__replica_history(replica);
        reads->term = replica->raft.hard.term;
        reads->config_index = replica->raft.config_index;
        memset(reads->echoed, 0, sizeof reads->echoed);
    }
    *round = (round_t){.number = reads->last_round = ++groups->last_sequence,
                       .probed_ns = cake__now_ns(groups->env),
                       .deadline_ns = cake__group_wake_after(group, ECHO_MS)};
    cake__list_init(&round->link);
    cake__list_init(&round->calls);
    cake__list_splice(&round->calls, &reads->arrivals);
    cake__list_push_back(&reads->rounds, &round->link);
    for (unsigned i = 0; i < replica->raft.config.count; i++) {
        if ((members & cake__raft_bit(i)) != 0)
            send_probe(group, replica->raft.config.members[i].id, reads->last_round);
    }
}

static void begin_round_if_due(cake_group_t *group, cake__replica_reads_t *reads)
{
    const bool has_calls = !cake__list_is_empty(&reads->arrivals);
    if (!has_calls && group->groups->now_ns >= reads->refresh_until_ns)
        return;
    const uint64_t delay_ms = !has_calls ? reads->refresh_ms : cake__list_is_empty(&reads->rounds) ? 0 : SPACING_MS;
    const uint64_t due_ns = reads->probed_ns + delay_ms * CAKE_NS_PER_MS;
    if (!cake__group_is_due(group, has_calls ? due_ns : cake__max_u64(due_ns, reads->rest_ns)))
        return;
    begin_round(group, reads);
    if (group->groups->now_ns < reads->refresh_until_ns)
        (void)cake__group_wake_after(group, reads->refresh_ms);
}

static void finish_rounds(cake_group_t *group, cake__replica_reads_t *reads)
{
    const cake__group_replica_t *replica = cake__group_active(group);
    if (!cake__list_is_empty(&reads->rounds) && !is_unchanged(reads, replica))
        release_rounds(group, reads);
    while (!cake__list_is_empty(&reads->rounds)) {
        round_t *round = round_at(reads->rounds.next);
        const bool is_confirmed =
            round->index != 0 && round->number <= cake__raft_config_quorum_value(&replica->raft.config, reads->echoed);
        if (!is_confirmed || replica->applied < round->index) {
            if (is_confirmed)
                round->deadline_ns = cake__min_u64(round->deadline_ns, cake__groups_after_ms(group->groups, APPLY_MS));
            if (cake__group_is_due(group, round->deadline_ns))
                fail_rounds(group, reads);
            return;
        }
        reads->fresh_ns = round->probed_ns;
        reads->fresh_index = cake__max_u64(reads->fresh_index, round->index);
        cake__list_splice(&reads->ready, &round->calls);
        cake__list_remove(&round->link);
        cake__free(group->groups->alloc, round);
    }
}

/* ---- Running ----------------------------------------------------------------------------------------------------- */

/* The state may include entries that the leader has appended after its echo. */
static uint64_t estimate_wall_ms(const cake__replica_reads_t *reads, const cake__group_replica_t *replica)
{
    const cake__raft_log_t *log = &replica->raft.log;
    cake__group_request_t request;
    uint64_t entry_ms = 0;
    if (replica->applied <= cake__max_u64(log->base, reads->fresh_index) ||
        !cake__group_entry_decode(cake__raft_log_at(log, replica->applied), &request, &entry_ms))
        entry_ms = 0;
    const uint64_t elapsed_ms = (cake__now_ns(replica->group->groups->env) - reads->wall_ns) / CAKE_NS_PER_MS;
    return cake__max_u64(reads->wall_ms + elapsed_ms, entry_ms);
}

/* As on the leader, a call that is postponed behind others gets a second attempt at the start of a turn. The callbacks
 * run afterward, because they may change anything. Each result follows its 32-bit length. */
static void run_calls(cake__group_replica_t *replica, cake__list_t *done, cake__buf_t *results)
{
    cake__executor_t *executor = replica->group->executor;
    cake__buf_t effects = {.alloc = results->alloc};
    cake__execution_t execution = cake__replica_describe_execution(replica, replica->group->groups->node->id);
    execution.is_on_replica = true;
    execution.wall_ms = estimate_wall_ms(&executor->reads, replica);
    execution.result = results;
    execution.effects = &effects;
    for (; !cake__list_is_empty(&executor->reads.ready) && results->len < TURN_BYTES; execution.is_first = false) {
        cake__group_call_t *call = CAKE_CONTAINER_OF(executor->reads.ready.next, cake__group_call_t, link);
        const size_t start = results->len;
        cake__put_u32(results, 0);
        execution.item = cake__slice(call->data, call->len);
        const bool has_run = executor->execute(executor, &execution) == CAKE__EXECUTED && results->err == 0;
        CAKE_ASSERT(effects.len == 0);
        if (has_run || execution.is_first)
            cake__list_remove(&call->link);
        if (!has_run) {
            results->len = start;
            if (execution.is_first)
                cake__group_client_add(call);
            break;
        }
        cake__store_le(results->data + start, results->len - start - sizeof(uint32_t), sizeof(uint32_t));
        cake__list_push_back(done, &call->link);
    }
    cake__buf_free(&effects);
}

static void answer_ready_calls(cake_group_t *group, cake__replica_reads_t *reads)
{
    cake__group_replica_t *replica = find_readable(group);
    if (replica == NULL || replica->applied < reads->fresh_index || cake__replica_history(replica) != reads->history ||
        !cake__group_machine_is_intact(&replica->machine)) {
        release_calls(&reads->ready);
        return;
    }
    cake__buf_t results = {.alloc = group->groups->alloc};
    cake__list_t done;
    cake__list_init(&done);
    run_calls(replica, &done, &results);
    if (!cake__list_is_empty(&reads->ready))
        cake__group_touch(group);
    group->groups->read_bytes += cake__list_is_empty(&reads->ready) ? results.len : TURN_BYTES;
    cake__reader_t reader = cake__reader(results.data, results.len);
    while (!cake__list_is_empty(&done)) {
        const size_t len = cake__get_u32(&reader);
        cake__group_call_finish(CAKE_CONTAINER_OF(done.next, cake__group_call_t, link),
                                cake__slice(cake__get_bytes(&reader, len), len));
    }
    cake__buf_free(&results);
}

void cake__replica_reads_advance(cake_group_t *group)
{
    cake__replica_reads_t *reads = reads_of(group);
    if (reads == NULL)
        return;
    finish_rounds(group, reads);
    begin_round_if_due(group, reads);
    if (cake__list_is_empty(&reads->ready))
        return;
    if (group->groups->read_bytes < TURN_BYTES)
        answer_ready_calls(group, reads);
    else
        cake__group_touch(group);
}
