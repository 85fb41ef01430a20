/* election.c elects leaders (section 5.2).
 *
 *      follower --timeout--> pre-candidate --quorum of pre-votes--> candidate --quorum of votes--> leader
 *
 * The pre-vote (thesis 9.6) asks whether an election could succeed, without changing any term. A member that is cut off
 * or has been removed therefore cannot depose a working leader. */
#include "raft/internal.h"

/* Thesis 4.2.2: until the removal of a voter is committed, that voter may be the only member that can win.
 *
 * A learner may be that member too. Suppose that voter A has an uncommitted entry that promotes learner D, and that a
 * later leader sends D a newer entry and then fails. A needs the vote of D, which D must refuse, and the remaining
 * voter may need the vote of A. D then campaigns with the votes of its own configuration, and hands over afterward. */
static bool may_campaign(const cake__raft_t *raft)
{
    cake__raft_config_t previous;
    if (raft->role == CAKE__RAFT_LEADER)
        return false;
    if (cake__raft_config_is_voter(&raft->config, raft->self))
        return true;
    if (raft->following.blocks_election && cake__raft_config_find(&raft->config, raft->self) >= 0)
        return true;
    if (raft->config_index <= raft->commit)
        return false;
    (void)cake__raft_config_at(raft, raft->config_index - 1, &previous);
    return cake__raft_config_is_voter(&previous, raft->self);
}

/* Section 5.4.1: a voter supports only a candidate whose log is at least as up to date as its own. */
static bool is_up_to_date(const cake__raft_t *raft, const cake__raft_message_t *request)
{
    const uint64_t last_term = cake__raft_log_term(&raft->log, raft->log.last);
    return request->log_term > last_term || (request->log_term == last_term && request->index >= raft->log.last);
}

static void count_vote(cake__raft_t *raft, cake__raft_id_t voter)
{
    raft->votes |= cake__raft_config_select(&raft->config, voter);
    if (!cake__raft_config_is_quorum(&raft->config, raft->votes))
        return;
    if (raft->role == CAKE__RAFT_PRE_CANDIDATE)
        cake__raft_start_election(raft);
    else
        cake__raft_become_leader(raft);
}

static void request_votes(cake__raft_t *raft, cake__raft_message_kind_t kind, uint64_t term)
{
    const cake__raft_message_t request = {.kind = kind,
                                          .term = term,
                                          .index = raft->log.last,
                                          .log_term = cake__raft_log_term(&raft->log, raft->log.last)};
    for (unsigned i = 0; i < raft->config.count; i++) {
        const cake__raft_id_t id = raft->config.members[i].id;
        if (id != raft->self && cake__raft_config_is_voter(&raft->config, id))
            cake__raft_send(raft, id, request);
    }
    count_vote(raft, raft->self);
}

static void cast_vote(cake__raft_t *raft, cake__raft_id_t candidate)
{
    raft->hard.voted_for = candidate;
    raft->is_vote_unsent = true;
}

void cake__raft_start_pre_vote(cake__raft_t *raft)
{
    /* A learner forgets its leader too, because it may have missed its promotion and a candidate may need its vote. */
    if (raft->role != CAKE__RAFT_LEADER)
        cake__raft_become_follower(raft, raft->hard.term, 0);
    if (!may_campaign(raft))
        return;
    raft->role = CAKE__RAFT_PRE_CANDIDATE;
    request_votes(raft, CAKE__RAFT_PRE_VOTE, raft->hard.term + 1);
}

void cake__raft_start_election(cake__raft_t *raft)
{
    if (!may_campaign(raft))
        return;
    cake__raft_become_follower(raft, raft->hard.term + 1, 0);
    raft->role = CAKE__RAFT_CANDIDATE;
    cast_vote(raft, raft->self);
}

/* A candidate also waits for its disk. Otherwise it could restart with a shorter log, campaign in the same term again,
 * and count the votes that its longer log had earned. */
void cake__raft_flush_vote(cake__raft_t *raft)
{
    if (!raft->is_vote_unsent)
        return;
    raft->is_vote_unsent = false;
    if (raft->role == CAKE__RAFT_CANDIDATE)
        request_votes(raft, CAKE__RAFT_REQUEST_VOTE, raft->hard.term);
    else if (raft->hard.voted_for != raft->self)
        cake__raft_send(raft, raft->hard.voted_for, (cake__raft_message_t){.kind = CAKE__RAFT_VOTE_REPLY});
}

void cake__raft_on_pre_vote(cake__raft_t *raft, const cake__raft_message_t *request)
{
    const bool is_newer = request->term > raft->hard.term;
    if (is_newer && request->from == raft->leader) /* A leader that campaigns has stepped down. */
        raft->leader = 0;

    /* Thesis 4.2.3: a member that has a working leader supports no other candidate. */
    const bool is_granted = is_newer && raft->leader == 0 && is_up_to_date(raft, request);
    raft->following.blocks_election |=
        is_newer && raft->leader == 0 && !is_granted && !cake__raft_config_is_voter(&raft->config, raft->self);
    const cake__raft_message_t reply = {
        .kind = CAKE__RAFT_PRE_VOTE_REPLY, .is_rejected = !is_granted, .term = is_granted ? request->term : 0};
    cake__raft_send(raft, request->from, reply);
    cake__raft_reconnect(raft, request->from);
}

/* Section 5.2: a member votes for at most one candidate per term. Thesis 4.1: it does not consult its configuration,
 * because it may not have received the entry that made it or the candidate a voter. */
void cake__raft_on_request_vote(cake__raft_t *raft, const cake__raft_message_t *request)
{
    const bool may_vote = raft->hard.voted_for == 0 || raft->hard.voted_for == request->from;
    if (may_vote && is_up_to_date(raft, request))
        cast_vote(raft, request->from);
}

void cake__raft_on_vote_reply(cake__raft_t *raft, const cake__raft_message_t *reply)
{
    const bool is_expected = reply->kind == CAKE__RAFT_VOTE_REPLY
                                 ? raft->role == CAKE__RAFT_CANDIDATE
                                 : raft->role == CAKE__RAFT_PRE_CANDIDATE && reply->term == raft->hard.term + 1;
    if (is_expected && !reply->is_rejected)
        count_vote(raft, reply->from);
}
