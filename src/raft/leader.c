/* leader.c replicates the log (section 5.3), commits entries (section 5.4), confirms reads (thesis 6.4) and transfers
 * leadership (thesis 3.10).
 *
 *      PROBING ---accepted---> PIPELINING ---rejected---> PROBING
 *      either state ---the next entry is compacted---> SNAPSHOTTING ---installed---> PIPELINING */
#include "raft/internal.h"

#define RETRY_TICKS_MAX 16u /* The pause between two retransmissions doubles up to this many RETRY events. */

cake__raft_progress_t *cake__raft_progress_of(const cake__raft_t *raft, cake__raft_id_t id)
{
    const int position = cake__raft_config_find(&raft->config, id);
    return raft->leading == NULL || position < 0 ? NULL : &raft->leading->progress[position];
}

static int append_entry(cake__raft_t *raft, cake__raft_entry_kind_t kind, cake_slice_t data, bool is_given)
{
    const cake__raft_entry_t entry = {.term = raft->hard.term, .kind = kind, .is_given = is_given, .data = data};
    return cake__raft_put_entry(raft, raft->log.last + 1, &entry);
}

/* Section 8: a new leader learns which entries are committed by committing a no-op entry. */
void cake__raft_become_leader(cake__raft_t *raft)
{
    raft->leading = cake__calloc(raft->log.alloc, 1, cake__raft_leading_bytes(raft->config.count));
    if (raft->leading == NULL || append_entry(raft, CAKE__RAFT_NOOP, cake__slice(NULL, 0), false) != 0) {
        cake__raft_become_follower(raft, raft->hard.term, 0);
        return;
    }
    raft->role = CAKE__RAFT_LEADER;
    raft->leader = raft->self;
    raft->leading->first_index = raft->log.last;
    for (unsigned i = 0; i < raft->config.count; i++)
        raft->leading->progress[i] = (cake__raft_progress_t){.next = raft->log.last, .is_due = true};
}

/* ---- Sending ----------------------------------------------------------------------------------------------------- */

/* Sends at most max_count entries from progress->next on, and returns their number. */
static size_t send_entries(cake__raft_t *raft, cake__raft_id_t to, cake__raft_progress_t *progress, size_t max_count)
{
    const uint64_t previous = progress->next - 1;
    const size_t count = cake__raft_log_fit(&raft->log, previous, max_count, raft->host->message_bytes);
    const cake__raft_message_t request = {.kind = CAKE__RAFT_APPEND_ENTRIES,
                                          .index = previous,
                                          .log_term = cake__raft_log_term(&raft->log, previous),
                                          .commit = raft->commit,
                                          .round = raft->leading->round,
                                          .entries = count == 0 ? NULL : cake__raft_log_at(&raft->log, previous + 1),
                                          .entry_count = count};
    progress->is_due = false;
    cake__raft_send(raft, to, request);
    return count;
}

/* A transfer starts, and resumes after a loss, with a single chunk. */
static void send_chunks(cake__raft_t *raft, cake__raft_id_t to, cake__raft_progress_t *progress)
{
    if (progress->is_due)
        progress->next_chunk = progress->chunk;
    progress->is_chunk_prompt &= !progress->is_due;
    progress->is_due = false;
    const bool has_window = progress->is_chunk_prompt && raft->host->chunk_window != NULL;
    const uint64_t end = (uint64_t)progress->chunk + (has_window ? raft->host->chunk_window(raft, to) : 1);
    for (; progress->next_chunk < cake__min_u64(end, raft->snapshot.chunk_count); progress->next_chunk++) {
        const cake__raft_message_t request = {
            .kind = CAKE__RAFT_INSTALL_SNAPSHOT, .snapshot = &raft->snapshot, .chunk = progress->next_chunk};
        cake__raft_send(raft, to, request);
    }
}

static bool is_window_open(const cake__raft_t *raft, const cake__raft_progress_t *progress)
{
    return cake__raft_log_bytes(&raft->log, progress->match, progress->next - 1) < raft->host->window_bytes;
}

static void replicate_to(cake__raft_t *raft, cake__raft_id_t to, cake__raft_progress_t *progress)
{
    if (progress->next <= raft->log.base && progress->flow != CAKE__RAFT_SNAPSHOTTING) {
        progress->flow = CAKE__RAFT_SNAPSHOTTING;
        progress->chunk = 0;
        progress->is_due = true;
    }
    switch (progress->flow) {
    case CAKE__RAFT_PROBING: /* A repeated probe is empty, because its entry may be large and still on its way. */
        if (progress->is_due)
            (void)send_entries(raft, to, progress, progress->idle_ticks > 1 ? 0 : 1);
        break;
    case CAKE__RAFT_PIPELINING: /* Thesis 10.2.2: if a message is lost, the follower rejects the next one. */
        while (progress->next <= raft->log.last && is_window_open(raft, progress) &&
               !cake__raft_is_evicted(cake__raft_log_at(&raft->log, progress->next)))
            progress->next += send_entries(raft, to, progress, CAKE__RAFT_MESSAGE_ENTRIES);
        if (progress->is_due)
            (void)send_entries(raft, to, progress, 0);
        break;
    case CAKE__RAFT_SNAPSHOTTING:
        send_chunks(raft, to, progress);
        break;
    }
}

/* Thesis 10.2.1: the leader writes in parallel with its followers, so its own copy counts only once it is on disk. */
static void advance_commit(cake__raft_t *raft)
{
    uint64_t matches[CAKE__RAFT_MEMBERS_MAX] = {0};
    for (unsigned i = 0; i < raft->config.count; i++)
        matches[i] = raft->config.members[i].id == raft->self ? raft->log.stable : raft->leading->progress[i].match;
    const uint64_t index = cake__raft_config_quorum_value(&raft->config, matches);

    /* Section 5.4.2 and figure 8: counting copies commits only entries of the current term. */
    if (index > raft->commit && index >= raft->leading->first_index)
        raft->commit = index;
}

/* Thesis 3.10: the transferee can win its election once it has the whole log. */
static void continue_transfer(cake__raft_t *raft)
{
    cake__raft_leading_t *leading = raft->leading;
    const cake__raft_progress_t *progress = cake__raft_progress_of(raft, leading->transferee);
    if (!leading->is_timeout_now_due || progress == NULL || progress->match < raft->log.last)
        return;
    leading->is_timeout_now_due = false;
    cake__raft_send(raft, leading->transferee, (cake__raft_message_t){.kind = CAKE__RAFT_TIMEOUT_NOW});
}

/* A new commit index causes no message of its own. It travels with the next entry or the next retransmission. */
void cake__raft_flush_leader(cake__raft_t *raft, cake__raft_set_t reachable)
{
    advance_commit(raft);
    for (unsigned i = 0; i < raft->config.count; i++) {
        if ((reachable & cake__raft_bit(i)) && raft->config.members[i].id != raft->self)
            replicate_to(raft, raft->config.members[i].id, &raft->leading->progress[i]);
    }
    continue_transfer(raft);
    cake__raft_continue_reconfiguration(raft);
}

/* ---- Replies and retransmission ---------------------------------------------------------------------------------- */

static void handle_rejection(cake__raft_t *raft, cake__raft_progress_t *progress, const cake__raft_message_t *reply)
{
    const bool is_current = progress->flow == CAKE__RAFT_PIPELINING ||
                            (progress->flow == CAKE__RAFT_PROBING && reply->index == progress->next - 1);
    if (!is_current || reply->index <= progress->match)
        return;
    const uint64_t guess = cake__raft_log_find_match(&raft->log, reply->hint, reply->log_term);
    progress->next = cake__max_u64(progress->match, cake__min_u64(guess, reply->index - 1)) + 1;
    progress->flow = CAKE__RAFT_PROBING;
    progress->is_due = true;
}

static void handle_acceptance(cake__raft_t *raft, cake__raft_progress_t *progress, const cake__raft_message_t *reply)
{
    if (reply->index > progress->match || reply->commit > progress->commit || reply->round > progress->round)
        progress->idle_ticks = 0;
    progress->match = cake__max_u64(progress->match, reply->index);
    progress->commit = cake__max_u64(progress->commit, reply->commit);
    progress->round = cake__max_u64(progress->round, reply->round);
    progress->next = cake__max_u64(progress->next, progress->match + 1);
    if (progress->flow != CAKE__RAFT_PIPELINING && progress->next == progress->match + 1 &&
        progress->next > raft->log.base) {
        progress->flow = CAKE__RAFT_PIPELINING;
        progress->is_due = progress->round < raft->leading->round;
    }
}

void cake__raft_on_append_reply(cake__raft_t *raft, const cake__raft_message_t *reply)
{
    cake__raft_progress_t *progress = cake__raft_progress_of(raft, reply->from);
    if (progress == NULL || reply->index > raft->log.last || reply->round > raft->leading->round)
        return;
    if (reply->is_rejected)
        handle_rejection(raft, progress, reply);
    else
        handle_acceptance(raft, progress, reply);
}

cake__raft_set_t cake__raft_lagging(const cake__raft_t *raft)
{
    cake__raft_set_t lagging = 0;
    for (unsigned i = 0; i < raft->config.count; i++) {
        const cake__raft_progress_t *progress = &raft->leading->progress[i];
        if (progress->match < raft->log.last || progress->commit < raft->commit ||
            progress->round < raft->leading->round || cake__raft_config_is_joint(&raft->config))
            lagging |= cake__raft_bit(i);
    }
    return lagging & (cake__raft_set_t)~cake__raft_config_select(&raft->config, raft->self);
}

/* A follower that makes no progress gets another message after 2, 4, 8, 16, 32, 48 ... events. */
static void schedule_retries(cake__raft_t *raft)
{
    const cake__raft_set_t lagging = cake__raft_lagging(raft);
    for (unsigned i = 0; i < raft->config.count; i++) {
        cake__raft_progress_t *progress = &raft->leading->progress[i];
        if (!(lagging & cake__raft_bit(i)))
            continue;
        const uint32_t ticks = ++progress->idle_ticks;
        progress->is_due |= ticks > 1 && (__builtin_popcount(ticks) == 1 || ticks % RETRY_TICKS_MAX == 0);
    }
}

static void announce_commit(cake__raft_t *raft)
{
    for (unsigned i = 0; i < raft->config.count; i++) {
        cake__raft_progress_t *progress = &raft->leading->progress[i];
        progress->is_due |= progress->flow == CAKE__RAFT_PIPELINING && progress->commit < raft->commit;
    }
}

/* A restart loses the follower's commit index, but not the entries that it has acknowledged. */
void cake__raft_reconnect(cake__raft_t *raft, cake__raft_id_t id)
{
    cake__raft_progress_t *progress = cake__raft_progress_of(raft, id);
    if (progress == NULL)
        return;
    progress->commit = 0;
    progress->idle_ticks = 0;
    progress->is_due = true;
}

/* ---- Reads (ReadIndex, thesis 6.4) ------------------------------------------------------------------------------- */

/* If a quorum echoes a round that started after the read arrived, no later leader existed when the read arrived. */
static void start_read_round(cake__raft_t *raft)
{
    raft->leading->round++;
    for (unsigned i = 0; i < raft->config.count; i++)
        raft->leading->progress[i].is_due |= raft->leading->progress[i].flow == CAKE__RAFT_PIPELINING;
}

/* Until the no-op entry is committed, the commit index may lack entries that an earlier leader has acknowledged. */
cake__raft_barrier_t cake__raft_read_barrier(const cake__raft_t *raft)
{
    return (cake__raft_barrier_t){.term = raft->hard.term,
                                  .round = raft->leading->round,
                                  .index = cake__max_u64(raft->commit, raft->leading->first_index)};
}

uint64_t cake__raft_confirmed_round(const cake__raft_t *raft)
{
    uint64_t rounds[CAKE__RAFT_MEMBERS_MAX] = {0};
    for (unsigned i = 0; i < raft->config.count; i++)
        rounds[i] = raft->config.members[i].id == raft->self ? raft->leading->round : raft->leading->progress[i].round;
    return cake__raft_config_quorum_value(&raft->config, rounds);
}

/* ---- Events ------------------------------------------------------------------------------------------------------ */

static int start_transfer(cake__raft_t *raft, cake__raft_id_t to)
{
    if (to != 0 && (to == raft->self || !(cake__raft_config_select(&raft->config, to) & raft->config.new_voters)))
        return CAKE_EINVAL;
    raft->leading->transferee = to;
    raft->leading->is_timeout_now_due = to != 0;
    return 0;
}

/* Thesis 6.2: a leader without a quorum steps down, so that its remaining followers can support another candidate. */
static void check_quorum(cake__raft_t *raft, cake__raft_set_t reachable)
{
    if (!cake__raft_config_is_quorum(&raft->config, reachable | cake__raft_config_select(&raft->config, raft->self)))
        cake__raft_become_follower(raft, raft->hard.term, 0);
}

int cake__raft_step_leader(cake__raft_t *raft, const cake__raft_event_t *event)
{
    switch (event->kind) {
    case CAKE__RAFT_PROPOSE: /* Thesis 3.10: the log stops growing during a transfer, so the transferee can catch up. */
        return raft->leading->transferee != 0
                   ? CAKE_EBUSY
                   : append_entry(raft, CAKE__RAFT_COMMAND, event->command, event->gives_command);
    case CAKE__RAFT_RECONFIGURE:
        return cake__raft_reconfigure(raft, event->config);
    case CAKE__RAFT_TRANSFER:
        return start_transfer(raft, event->member);
    case CAKE__RAFT_READ:
        start_read_round(raft);
        return 0;
    case CAKE__RAFT_CHECK_QUORUM:
        check_quorum(raft, event->reachable);
        return 0;
    case CAKE__RAFT_RETRY:
        schedule_retries(raft);
        return 0;
    case CAKE__RAFT_ANNOUNCE_COMMIT:
        announce_commit(raft);
        return 0;
    case CAKE__RAFT_RECONNECT:
        cake__raft_reconnect(raft, event->member);
        return 0;
    default:
        return CAKE_EINVAL;
    }
}
