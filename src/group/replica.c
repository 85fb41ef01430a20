/* replica.c hosts the Raft core of one replica: it carries the core's messages and supplies its timeouts. */
#include "group/replica.h"

#include "group/versions.h"

#define SETTLE_MS         5000u /* Creating or deleting a replica counts as a fault only after this time. */
#define QUORUM_MS         1000u /* A leader steps down after this long without a quorum. */
#define FIRST_RANK_MS     10u   /* The preferred successor waits until the other voters have noticed a failure too. */
#define RANK_MS           100u
#define ELECTION_MS       250u
#define ELECTION_DOUBLES  3u /* The election timeout doubles this many times. */
#define RECHECK_ELECTIONS 4u /* After every so many failed elections, a replica checks whether its group is deleted. */

static void send_from_core(cake__raft_t *raft, const cake__raft_message_t *message)
{
    cake__group_replica_t *replica = CAKE_CONTAINER_OF(raft, cake__group_replica_t, raft);
    if (!cake__downgrade_allows_message(replica, message))
        return;
    /* A leader settles a doubt about its state only after its log is committed, which may require its snapshot. */
    if (message->kind != CAKE__RAFT_INSTALL_SNAPSHOT)
        cake__replica_send(replica, message);
    else if (!cake__state_checksum_doubts_leader(replica) || raft->commit < raft->log.last)
        cake__replica_send_chunk(replica, message, cake__replica_send);
}

static const cake__raft_host_t host = {.send = send_from_core,
                                       .store_chunk = cake__replica_store_chunk,
                                       .chunk_window = cake__replica_chunk_window,
                                       .message_bytes = 1u << 20,
                                       .window_bytes = 4u << 20};

/* ---- Lifetime ---------------------------------------------------------------------------------------------------- */

const cake_machine_t *cake__groups_find_kind(const cake_groups_t *groups, const char *name)
{
    for (size_t i = 0; i < groups->options.machine_count; i++) {
        if (strcmp(groups->kinds[i].kind, name) == 0)
            return &groups->kinds[i];
    }
    return NULL;
}

int cake__replica_create(cake_group_t *group, cake__raft_member_t member)
{
    cake_groups_t *groups = group->groups;
    const cake__raft_snapshot_t initial = {.config = cake__group_describe(group).config};
    const bool is_executed = strncmp(group->kind, CAKE__EXECUTED_KINDS, strlen(CAKE__EXECUTED_KINDS)) == 0;
    cake__group_replica_t *replica =
        cake__malloc(groups->alloc, sizeof *replica + (is_executed ? sizeof *replica->speculation : 0));
    if (replica == NULL)
        return CAKE_ENOMEM;
    if (group->replica != NULL)
        cake__replica_retire(group->replica);
    *replica = (cake__group_replica_t){
        .group = group,
        .origin = member.id,
        .storage = member.storage,
        .version = 1,
        .settled_ns = groups->phase == CAKE__GROUPS_LOADING ? 0 : cake__groups_after_ms(groups, SETTLE_MS),
        .machine = {
            .kind = cake__groups_find_kind(groups, group->kind), .alloc = groups->alloc, .group_id = group->id}};
    if (is_executed) {
        replica->speculation = (cake__group_speculation_t *)(replica + 1);
        *replica->speculation =
            (cake__group_speculation_t){.has_predecessor = cake__group_describe(group).incarnation > 0};
        cake__list_init(&replica->speculation->ready_slots);
        replica->machine.checks = &replica->speculation->checks;
    }
    if (replica->machine.kind == NULL) {
        replica->failure = CAKE_EUNAVAILABLE;
        replica->phase_ns = CAKE_NEVER;
    }
    cake__raft_init(&replica->raft, &host, groups->alloc, member.id, &initial);
    cake__map_init(&replica->reports, groups->alloc);
    cake__list_init(&replica->worker_link);
    cake__list_init(&replica->snapshot_link);
    group->replica = replica;
    group->member = member.id;
    group->is_member_dirty = true;
    groups->stats.replicas++;
    groups->has_shards |= group->is_shard;
    cake__group_touch(group);
    return 0;
}

static void drop_leader_state(cake__group_replica_t *replica)
{
    while (replica->reads != NULL)
        cake__replica_drop_read(replica, &replica->reads);
    cake__replica_drop_slots(replica);
    cake__map_free(&replica->reports);
    cake__map_init(&replica->reports, replica->group->groups->alloc);
    replica->retry_ns = replica->review_ns = replica->quorum_ns = replica->transfer_ns = 0;
}

static void destroy_machine(void *replica)
{
    cake__group_machine_destroy(&((cake__group_replica_t *)replica)->machine);
}

static void free_replica(cake__group_replica_t *replica)
{
    cake_groups_t *groups = replica->group->groups;
    replica->group->references--;
    cake__group_touch(replica->group);
    if (groups->phase == CAKE__GROUPS_RUNNING) {
        cake__group_discard_file(groups, &replica->file);
        cake__group_discard_file(groups, &replica->incoming);
        if (replica->speculation != NULL)
            cake__group_discard_file(groups, &replica->speculation->checksums.fetch.file);
    }
    drop_leader_state(replica);
    cake__replica_drop_early_chunks(replica);
    cake__salvage_free(replica);
    cake__raft_free(&replica->raft);
    cake__free(groups->alloc, replica);
    groups->pending--;
}

static void start_disposal(cake_groups_t *groups);

static void finish_disposal(void *arg)
{
    cake__group_replica_t *replica = arg;
    cake_groups_t *groups = replica->group->groups;
    cake__list_remove(&replica->worker_link);
    free_replica(replica);
    if (!cake__list_is_empty(&groups->disposals))
        start_disposal(groups);
}

static void start_disposal(cake_groups_t *groups)
{
    void *replica = CAKE_CONTAINER_OF(groups->disposals.next, cake__group_replica_t, worker_link);
    groups->disposal = (cake_work_t){.run = destroy_machine, .done = finish_disposal, .arg = replica};
    groups->env->ops->lane_submit(groups->snapshot_lane, &groups->disposal);
}

/* Freeing a large state takes time, so it happens on a lane. */
static void dispose_if_unused(cake__group_replica_t *replica)
{
    cake_groups_t *groups = replica->group->groups;
    const bool is_first = cake__list_is_empty(&groups->disposals);
    if (replica->group->replica == replica || replica->job_count > 0)
        return;
    if (!replica->machine.is_created) {
        free_replica(replica);
        return;
    }
    cake__list_push_back(&groups->disposals, &replica->worker_link);
    if (is_first)
        start_disposal(groups);
}

void cake__replica_retire(cake__group_replica_t *replica)
{
    cake_group_t *group = replica->group;
    cake__list_remove(&replica->worker_link);
    cake__list_remove(&replica->snapshot_link);
    group->replica = NULL;
    group->is_member_dirty = true;
    group->groups->stats.replicas--;
    group->groups->pending++;
    group->references++;
    group->groups->peers->are_hashes_stale = true;
    cake__group_touch(group);
    dispose_if_unused(replica);
}

void cake__replica_mark_damaged(cake__group_replica_t *replica)
{
    if (replica->storage == CAKE__STORAGE_DAMAGED)
        return;
    cake__log(replica->group->groups->node->log, CAKE_LOG_ERROR,
              "the snapshot of group \"%s\" is missing or damaged, so this replica does not vote and will be replaced",
              replica->group->name);
    replica->storage = CAKE__STORAGE_DAMAGED;
    replica->group->is_member_dirty = true;
}

static void on_job_done(void *arg)
{
    cake__group_job_t *job = arg;
    cake__group_replica_t *replica = job->replica;
    cake_groups_t *groups = replica->group->groups;
    groups->now_ns = cake__now_ns(groups->env);
    if (job->worker != NULL)
        job->worker->stall_ns = 0;
    job->finish(job);
    cake__free(groups->alloc, job);
    cake__group_touch(replica->group);
    replica->job_count--;
    dispose_if_unused(replica);
}

void cake__replica_submit(cake__group_job_t *job, cake_event_fn run)
{
    cake_groups_t *groups = job->replica->group->groups;
    job->work = (cake_work_t){.run = run, .done = on_job_done, .arg = job};
    job->groups = groups;
    job->group_name = job->replica->group->name;
    job->replica->job_count++;
    if (job->worker != NULL)
        job->worker->stall_ns = cake__groups_after_ms(groups, CAKE__GROUP_STALL_MS);
    groups->env->ops->lane_submit(job->worker != NULL ? job->worker->lane : groups->snapshot_lane, &job->work);
}

/* ---- Messages ---------------------------------------------------------------------------------------------------- */

int cake__replica_step(cake__group_replica_t *replica, cake__raft_event_t event)
{
    /* Every entry of variable size passes here. wire.h shows that configurations always fit. */
    if (event.kind == CAKE__RAFT_PROPOSE && event.command.len > replica->group->groups->peers->limits.entry_bytes)
        return CAKE_ETOOBIG;
    cake__group_touch(replica->group);
    return cake__raft_step(&replica->raft, event);
}

void cake__replica_send(cake__group_replica_t *replica, const cake__raft_message_t *message)
{
    cake__group_peer_t *peer = cake__replica_peer(replica, message->to);
    cake__buf_t *body = cake__group_record_begin(peer, CAKE__GROUP_RAFT, replica->group->id);
    if (body == NULL)
        return;
    cake__raft_message_encode(message, body);
    cake__group_record_end(peer);
}

static bool is_congested(const cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    const uint64_t done = cake__max_u64(replica->applied, raft->snapshot.index);
    return cake__raft_log_bytes(&raft->log, done, raft->commit) >= CAKE__GROUP_BACKLOG_BYTES ||
           cake__replica_is_log_full(replica);
}

/* A congested replica still accepts the entries before the first command, so that its group can be deleted. */
static size_t count_control_entries(const cake__raft_message_t *message)
{
    size_t count = 0;
    while (count < message->entry_count && message->entries[count].kind != CAKE__RAFT_COMMAND)
        count++;
    return count;
}

bool cake__replica_is_fit(const cake__group_replica_t *replica)
{
    const cake_groups_t *groups = replica->group->groups;
    const bool is_stalled = cake__replica_is_stalled(replica) || cake__replica_is_starved(replica);
    const cake__executor_t *executor = cake__group_executor(replica->group);
    const bool lacks_executor = replica->speculation != NULL && (executor == NULL || executor->avoids_leading);
    return replica->failure == 0 && !is_stalled && !lacks_executor && !replica->has_diverged &&
           cake__state_checksum_problem(replica) == NULL && !cake__replica_is_log_full(replica) &&
           (groups->peers->self->flags & CAKE__GROUP_UNFIT) == 0 && !cake__replica_has_skewed_clock(replica) &&
           !cake__replica_is_crowded(replica) && !cake__versions_is_ahead(replica);
}

bool cake__replica_can_take_over(const cake__group_replica_t *replica)
{
    return cake__replica_is_fit(replica) &&
           cake__raft_config_is_quorum(&replica->raft.config, cake__replica_reachable(replica));
}

void cake__replica_on_message(cake__group_peer_t *peer, uint64_t group_id, cake_slice_t body)
{
    cake__group_replica_t *replica = cake__group_active(cake__map_get_u64(&peer->groups->by_id, group_id));
    cake__reader_t reader = cake__reader(body.data, body.len);
    cake__raft_decoded_t decoded;
    cake__raft_message_t *message = &decoded.message;
    cake__raft_message_decode(&reader, &decoded);
    if (reader.err != 0 || cake__raft_node_of(message->from) != peer->node_id)
        return;
    if (replica == NULL || message->to != replica->raft.self ||
        (message->kind == CAKE__RAFT_TIMEOUT_NOW && !cake__replica_can_take_over(replica))) {
        cake__group_send_status(peer, group_id, 0);
        return;
    }
    if (cake__downgrade_excludes(replica->group, peer, false))
        return;
    peer->shares_groups = true;
    if (message->kind == CAKE__RAFT_INSTALL_SNAPSHOT && replica->raft.is_storing_chunk &&
        message->term == replica->raft.hard.term && message->chunk > replica->raft.following.chunk) {
        cake__replica_keep_early_chunk(replica, peer, body);
        return;
    }
    if (message->entry_count > 0 && is_congested(replica))
        message->entry_count = count_control_entries(message);
    if (cake__replica_step(replica, (cake__raft_event_t){CAKE__RAFT_RECEIVE, .message = message}) == CAKE_ECORRUPT)
        cake__log(peer->groups->node->log, CAKE_LOG_ERROR,
                  "node %u contradicts the committed log of group \"%s\"; a disk may have lost acknowledged writes",
                  peer->node_id, replica->group->name);
}

void cake__replica_reconnect(cake__group_replica_t *replica, const cake__group_peer_t *peer)
{
    replica->review_ns = 0;
    for (unsigned i = 0; i < replica->raft.config.count; i++) {
        const cake__raft_id_t member = replica->raft.config.members[i].id;
        if (cake__raft_node_of(member) != peer->node_id)
            continue;
        if (replica->speculation != NULL && peer->is_up)
            replica->speculation->checksums.poll.is_wanted = true;
        if (peer->is_up && cake__salvage_first_row(replica) != UINT64_MAX)
            cake__salvage_start(replica);
        if (replica->election_count > 1)
            replica->election_ns = replica->election_count = 0;
        if (cake__map_remove_u64(&replica->reports, member) != NULL)
            peer->groups->peers->are_hashes_stale = true;
        (void)cake__replica_step(replica, (cake__raft_event_t){CAKE__RAFT_RECONNECT, .member = member});
    }
}

/* ---- Timeouts ---------------------------------------------------------------------------------------------------- */

/* Followers notice a failure at about the same time, so the first timeouts are staggered by rank. Later timeouts are
 * random (Raft paper, section 5.2). An unfit replica campaigns last, in case no other member has the latest entries. */
static uint64_t election_timeout_ms(const cake__group_replica_t *replica)
{
    const bool is_fit = cake__replica_is_fit(replica);
    if (replica->election_count == 0 && is_fit)
        return FIRST_RANK_MS + (uint64_t)RANK_MS * cake__replica_rank(replica);
    const uint64_t doubles = is_fit ? cake__min_u64(replica->election_count - 1, ELECTION_DOUBLES) : ELECTION_DOUBLES;
    const uint64_t timeout_ms = (uint64_t)ELECTION_MS << doubles;
    return timeout_ms + cake__draw_u64(replica->group->groups->env) % timeout_ms;
}

static void seek_leader(cake__group_replica_t *replica)
{
    cake__raft_t *raft = &replica->raft;
    /* The timeout starts when the vote is on disk, however slow the disk is. */
    if (raft->is_vote_unsent && cake__replica_is_active(replica)) {
        replica->election_ns = 0;
        replica->election_count += replica->election_count == 0;
        return;
    }
    if (replica->election_ns != 0) {
        if (!cake__group_is_due(replica->group, replica->election_ns))
            return;
        if (replica->election_count++ > 0) /* The group may have removed this member. */
            cake__group_locate(replica->group, NULL);
        if (replica->election_count % RECHECK_ELECTIONS == 0)
            cake__group_recheck(replica->group);
        if (cake__replica_is_active(replica))
            (void)cake__raft_step(raft, (cake__raft_event_t){.kind = CAKE__RAFT_ELECTION_TIMEOUT});
    }
    replica->election_ns = cake__group_wake_after(replica->group, election_timeout_ms(replica));
}

/* Returns true once the condition has held for the whole delay. *time_ns is 0 while no delay is running. */
static bool has_lasted(cake_group_t *group, bool condition, uint64_t *time_ns, uint64_t delay_ms)
{
    if (condition && *time_ns == 0)
        *time_ns = cake__groups_after_ms(group->groups, delay_ms);
    if (condition && !cake__group_is_due(group, *time_ns))
        return false;
    *time_ns = 0;
    return condition;
}

static void lead(cake__group_replica_t *replica, cake__raft_set_t reachable)
{
    cake__raft_t *raft = &replica->raft;
    const bool has_work = (cake__raft_lagging(raft) & reachable) != 0;
    if (has_lasted(replica->group, has_work, &replica->retry_ns, CAKE__GROUP_RETRY_MS))
        (void)cake__replica_step(replica, (cake__raft_event_t){.kind = CAKE__RAFT_RETRY});
    cake__replica_review(replica);
    if (cake__replica_is_deleted(replica))
        cake__group_recheck(replica->group);
    if (has_lasted(replica->group, !cake__raft_config_is_quorum(&raft->config, reachable), &replica->quorum_ns,
                   QUORUM_MS))
        (void)cake__replica_step(replica, (cake__raft_event_t){CAKE__RAFT_CHECK_QUORUM, .reachable = reachable});
}

/* ---- Advancing --------------------------------------------------------------------------------------------------- */

static void notify_members(const cake__group_replica_t *replica)
{
    for (unsigned i = 0; i < replica->raft.config.count; i++)
        cake__group_send_status(cake__replica_peer(replica, replica->raft.config.members[i].id), replica->group->id, 0);
}

static void react_to_core(cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    cake_groups_t *groups = replica->group->groups;
    if (raft->config_index != replica->seen_config_index) {
        replica->seen_config_index = raft->config_index;
        if (raft->config.is_deleted)
            replica->settled_ns = cake__groups_after_ms(groups, SETTLE_MS);
        replica->review_ns = 0;
        groups->peers->are_hashes_stale = true;
        cake__group_touch(replica->group);
    }
    if (raft->leader == replica->seen_leader && raft->hard.term == replica->seen_term)
        return;
    if (replica->seen_leader == raft->self && raft->leader == 0 && raft->hard.term == replica->seen_term)
        notify_members(replica);
    if (raft->leader != 0)
        replica->election_ns = replica->election_count = 0;
    if (raft->leader != 0 && (replica->group->is_shard || cake__group_is_database(replica->group)))
        groups->peers->time.has_seen_leader = true;
    drop_leader_state(replica);
    replica->leader_changes += raft->leader != 0;
    replica->seen_leader = raft->leader;
    replica->seen_term = raft->hard.term;
    replica->group->client.leader = replica->group->client.relay = 0;
    groups->stats.elections_won += cake__replica_leads(replica);
    groups->peers->are_hashes_stale = true;
    cake__group_touch(replica->group);
}

/* Returns whether the next flush may send a large entry to the member at this position. */
static bool awaits_large_entry(const cake__group_replica_t *replica, unsigned position)
{
    const cake__raft_log_t *log = &replica->raft.log;
    const cake__raft_progress_t *progress = &replica->raft.leading->progress[position];
    const uint64_t large = replica->group->groups->peers->limits.copy_bytes, after = progress->next - 1;
    if (progress->flow != CAKE__RAFT_PIPELINING || after < log->base ||
        cake__raft_log_bytes(log, after, log->last) < large ||
        cake__raft_log_bytes(log, progress->match, after) >= host.window_bytes)
        return false;
    const uint64_t until = after + cake__raft_log_fit(log, after, SIZE_MAX, host.window_bytes);
    return until > after && cake__raft_log_bytes(log, after, cake__min_u64(until + 1, log->last)) >= large &&
           (until == log->last || !cake__raft_is_evicted(cake__raft_log_at(log, until + 1)));
}

/* Only one follower gets a large entry in each turn. */
static cake__raft_set_t without_congested(const cake__group_replica_t *replica, cake__raft_set_t members)
{
    bool is_copying = false;
    for (unsigned i = 0; members != 0 && i < replica->raft.config.count; i++) {
        const cake__raft_id_t member = replica->raft.config.members[i].id;
        const bool can_send = cake__group_peer_can_send(cake__replica_peer(replica, member));
        const bool is_large =
            can_send && (members & cake__raft_bit(i)) && member != replica->raft.self && awaits_large_entry(replica, i);
        if (is_large && is_copying)
            cake__group_touch(replica->group);
        if (!can_send || (is_large && is_copying))
            members &= (cake__raft_set_t)~cake__raft_bit(i);
        is_copying |= is_large;
    }
    return members;
}

void cake__replica_advance(cake__group_replica_t *replica)
{
    cake__raft_t *raft = &replica->raft;
    cake__group_peer_t *leader = cake__replica_peer(replica, raft->leader);
    const bool is_active = cake__replica_is_active(replica);
    if (!is_active || (raft->leader != 0 && !cake__group_peer_is_prompt(leader)) ||
        cake__downgrade_excludes(replica->group, leader, true))
        (void)cake__raft_step(raft, (cake__raft_event_t){.kind = CAKE__RAFT_LEADER_LOST});
    const cake__raft_set_t reachable = cake__replica_leads(replica) ? cake__replica_reachable(replica) : 0;
    const cake__raft_set_t served = reachable == 0 ? 0 : reachable & ~cake__replica_await_snapshot(replica);
    cake__versions_advance(replica);
    if (is_active)
        (void)cake__raft_step(raft,
                              (cake__raft_event_t){CAKE__RAFT_FLUSH, .reachable = without_congested(replica, served)});
    react_to_core(replica);
    cake__state_checksum_advance(replica);
    cake__downgrade_advance(replica);
    cake__replica_save_if_due(replica);
    cake__replica_apply(replica);
    if (replica->speculation != NULL && cake__replica_leads(replica))
        cake__replica_execute(replica);
    cake__log_cache_advance(replica);
    cake__salvage_advance(replica);
    if (cake__replica_leads(replica))
        lead(replica, reachable);
    else if (raft->leader == 0)
        seek_leader(replica);
    else if (replica->has_reported_unfit && cake__replica_can_take_over(replica))
        cake__group_send_status(leader, replica->group->id, 0);
}
