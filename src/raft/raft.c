/* raft.c dispatches events, and applies the rules about terms that hold for all messages (section 5.1). */
#include "raft/internal.h"

void cake__raft_init(cake__raft_t *raft, const cake__raft_host_t *host, const cake_alloc_t *alloc, cake__raft_id_t self,
                     const cake__raft_snapshot_t *snapshot)
{
    *raft = (cake__raft_t){
        .host = host, .self = self, .log.alloc = alloc, .commit = snapshot->index, .snapshot = *snapshot};
    cake__raft_log_reset(&raft->log, snapshot->index, snapshot->term);
    cake__raft_reload_config(raft);
    cake__raft_replay_hard_state(raft, (cake__raft_hard_state_t){.term = snapshot->term});
}

void cake__raft_free(cake__raft_t *raft)
{
    cake__raft_become_follower(raft, raft->hard.term, 0);
    cake__raft_log_reset(&raft->log, 0, 0);
}

void cake__raft_replay_hard_state(cake__raft_t *raft, cake__raft_hard_state_t hard)
{
    if (hard.term >= raft->hard.term)
        raft->hard = raft->written = raft->stable = hard;
}

int cake__raft_replay_entry(cake__raft_t *raft, uint64_t index, uint64_t previous_term, const cake__raft_entry_t *entry)
{
    if (!cake__raft_log_contains(&raft->log, index - 1, previous_term))
        return 0;
    const int err = cake__raft_put_entry(raft, index, entry);
    raft->log.stable = raft->log.written = raft->log.last;
    return err;
}

int cake__raft_extend_log(cake__raft_t *raft, const cake__raft_entry_t *entry)
{
    CAKE_ASSERT(raft->leader == 0 && !raft->is_storing_chunk);
    if (entry->term < cake__raft_log_term(&raft->log, raft->log.last))
        return CAKE_EINVAL;
    cake__raft_become_follower(raft, cake__max_u64(raft->hard.term, entry->term), 0);
    return cake__raft_put_entry(raft, raft->log.last + 1, entry);
}

bool cake__raft_is_hard_state_stable(const cake__raft_t *raft)
{
    return cake__raft_hard_state_equal(raft->hard, raft->stable);
}

bool cake__raft_needs_write(const cake__raft_t *raft)
{
    return raft->log.written < raft->log.last || !cake__raft_hard_state_equal(raft->hard, raft->written);
}

void cake__raft_send(cake__raft_t *raft, cake__raft_id_t to, cake__raft_message_t message)
{
    message.from = raft->self;
    message.to = to;
    if (message.term == 0)
        message.term = raft->hard.term;
    raft->host->send(raft, &message);
}

void cake__raft_become_follower(cake__raft_t *raft, uint64_t term, cake__raft_id_t leader)
{
    if (term > raft->hard.term) {
        raft->hard = (cake__raft_hard_state_t){.term = term};
        raft->following = (cake__raft_following_t){0};
        raft->is_vote_unsent = false;
    }
    cake__free(raft->log.alloc, raft->leading);
    raft->leading = NULL;
    raft->role = CAKE__RAFT_FOLLOWER;
    raft->leader = leader;
    raft->votes = 0;
}

static int dispatch_message(cake__raft_t *raft, const cake__raft_message_t *message)
{
    switch (message->kind) {
    case CAKE__RAFT_PRE_VOTE:
        cake__raft_on_pre_vote(raft, message);
        break;
    case CAKE__RAFT_REQUEST_VOTE:
        cake__raft_on_request_vote(raft, message);
        break;
    case CAKE__RAFT_PRE_VOTE_REPLY:
    case CAKE__RAFT_VOTE_REPLY:
        cake__raft_on_vote_reply(raft, message);
        break;
    case CAKE__RAFT_APPEND_ENTRIES:
        return cake__raft_on_append_entries(raft, message);
    case CAKE__RAFT_APPEND_REPLY:
        cake__raft_on_append_reply(raft, message);
        break;
    case CAKE__RAFT_INSTALL_SNAPSHOT:
        cake__raft_on_install_snapshot(raft, message);
        break;
    case CAKE__RAFT_SNAPSHOT_REPLY:
        cake__raft_on_snapshot_reply(raft, message);
        break;
    case CAKE__RAFT_TIMEOUT_NOW: /* Thesis 3.10: the leader has asked for this election, so it needs no pre-vote. */
        cake__raft_start_election(raft);
        break;
    }
    return 0;
}

static int receive_message(cake__raft_t *raft, const cake__raft_message_t *message)
{
    const bool is_from_leader =
        message->kind == CAKE__RAFT_APPEND_ENTRIES || message->kind == CAKE__RAFT_INSTALL_SNAPSHOT;
    if (message->to != raft->self || message->from == raft->self || message->from == 0)
        return CAKE_EINVAL;

    /* Thesis 9.6: the term of a pre-vote is only a proposal, which no member adopts. */
    if (message->kind == CAKE__RAFT_PRE_VOTE || (message->kind == CAKE__RAFT_PRE_VOTE_REPLY && !message->is_rejected))
        return dispatch_message(raft, message);

    /* Section 5.1: a message from an older term is stale. The reply makes a deposed leader step down. */
    if (message->term < raft->hard.term) {
        const cake__raft_message_t reply = {.kind = CAKE__RAFT_APPEND_REPLY, .is_rejected = true};
        if (is_from_leader)
            cake__raft_send(raft, message->from, reply);
        return 0;
    }

    /* Section 5.1: a member that sees a newer term adopts it as a follower. */
    if (message->term > raft->hard.term)
        cake__raft_become_follower(raft, message->term, 0);

    /* Section 5.2: a term has at most one leader, so a candidate that hears from a leader has lost. */
    if (is_from_leader && raft->role == CAKE__RAFT_LEADER)
        return CAKE_ECORRUPT;
    if (is_from_leader)
        cake__raft_become_follower(raft, message->term, message->from);
    return dispatch_message(raft, message);
}

/* Figure 2: the term and the vote must be on disk before any other member can rely on them. */
static void flush_messages(cake__raft_t *raft, cake__raft_set_t reachable)
{
    if (!cake__raft_is_hard_state_stable(raft))
        return;
    cake__raft_flush_vote(raft);
    if (raft->role == CAKE__RAFT_LEADER)
        cake__raft_flush_leader(raft, reachable);
    else if (raft->leader != 0)
        cake__raft_flush_follower(raft);
}

int cake__raft_step(cake__raft_t *raft, cake__raft_event_t event)
{
    switch (event.kind) {
    case CAKE__RAFT_RECEIVE:
        return receive_message(raft, event.message);
    case CAKE__RAFT_FLUSH:
        flush_messages(raft, event.reachable);
        return 0;
    case CAKE__RAFT_WRITE_STARTED:
        CAKE_ASSERT(event.index >= raft->log.written && event.index <= raft->log.last);
        raft->written = raft->hard;
        raft->log.written = event.index;
        return 0;
    case CAKE__RAFT_WRITE_FINISHED: /* If entries were replaced during the write, log.written has moved back. */
        raft->stable = raft->written;
        raft->log.stable = raft->log.written;
        return 0;
    case CAKE__RAFT_LEADER_LOST:
        cake__raft_become_follower(raft, raft->hard.term, 0);
        return 0;
    case CAKE__RAFT_ELECTION_TIMEOUT:
        cake__raft_start_pre_vote(raft);
        return 0;
    case CAKE__RAFT_SNAPSHOT_STORED:
        cake__raft_adopt_snapshot(raft, event.snapshot);
        return 0;
    case CAKE__RAFT_CHUNK_STORED:
    case CAKE__RAFT_CHUNK_FAILED:
        cake__raft_finish_chunk(raft, event.kind == CAKE__RAFT_CHUNK_STORED);
        return 0;
    case CAKE__RAFT_RESCUE:
        return cake__raft_rescue(raft, event.config);
    default:
        return raft->role == CAKE__RAFT_LEADER ? cake__raft_step_leader(raft, &event) : CAKE_EUNAVAILABLE;
    }
}
