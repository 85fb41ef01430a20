#include "group/replica.h"

#define DISPUTE_MS    500u
#define PATIENCE_MS   3000u
#define POLL_MS       2000u
#define PAUSE_MS      250u
#define PAUSE_DOUBLES 7u     /* While a difference lasts, the pause between polls doubles this many times. */
#define QUIET_MS      60000u /* The pause is short again after this long without a poll. */

static cake__state_checksum_t *checksums_of(const cake__group_replica_t *replica)
{
    return replica->speculation == NULL ? NULL : &replica->speculation->checksums;
}

/* ---- Messages ---------------------------------------------------------------------------------------------------- */

void cake__state_checksum_message_encode(const cake__state_checksum_message_t *message, cake__buf_t *out)
{
    cake__put_u8(out, (uint8_t)message->kind);
    cake__put_varint(out, message->from);
    cake__put_varint(out, message->term);
    cake__put_varint(out, message->number);
    cake__put_u64(out, message->checksum);
    cake__put_varint(out, message->index);
    cake__put_varint(out, message->chunk);
    cake__put_u8(out, message->has_reloaded);
    cake__put_bytes(out, message->rest.data, message->rest.len);
}

bool cake__state_checksum_message_decode(cake_slice_t bytes, cake__state_checksum_message_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    out->kind = (cake__state_checksum_kind_t)cake__get_u8(&reader);
    out->from = cake__get_varint(&reader);
    out->term = cake__get_varint(&reader);
    out->number = cake__get_varint(&reader);
    out->checksum = cake__get_u64(&reader);
    out->index = cake__get_varint(&reader);
    out->chunk = cake__get_varint(&reader);
    out->has_reloaded = cake__get_u8(&reader) != 0;
    out->rest = cake__group_get_rest(&reader);
    return reader.err == 0 && out->kind <= CAKE__CHECKSUM_CHUNK;
}

void cake__state_checksum_send(const cake__group_replica_t *replica, cake__raft_id_t to,
                               cake__state_checksum_message_t message, const cake__raft_message_t *raft)
{
    cake__group_peer_t *peer = cake__replica_peer(replica, to);
    cake__buf_t *body = cake__group_record_begin(peer, CAKE__GROUP_CHECKSUM, replica->group->id);
    if (body == NULL)
        return;
    message.from = replica->raft.self;
    message.term = replica->raft.hard.term;
    cake__state_checksum_message_encode(&message, body);
    if (raft != NULL)
        cake__raft_message_encode(raft, body);
    cake__group_record_end(peer);
}

/* ---- Noticing a difference --------------------------------------------------------------------------------------- */

static void suspect_state(cake__group_replica_t *replica, uint64_t number, const char *evidence)
{
    cake__state_checksum_t *checksums = checksums_of(replica);
    const cake_groups_t *groups = replica->group->groups;
    checksums->differing_number = cake__max_u64(checksums->differing_number, number);
    if (checksums->stage != CAKE__REPAIR_NONE)
        return;
    cake__log(groups->node->log, CAKE_LOG_ERROR, "the state of this replica of group \"%s\" %s, near log entry %llu",
              replica->group->name, evidence, (unsigned long long)replica->applied);
    checksums->stage = CAKE__REPAIR_SUSPECT;
    checksums->dispute_ns = 0;
    checksums->patience_ns = cake__groups_after_ms(groups, PATIENCE_MS);
    cake__group_touch(replica->group);
}

static void report_misfits(cake__group_replica_t *replica)
{
    cake_groups_t *groups = replica->group->groups;
    checksums_of(replica)->has_logged_misfits = true;
    groups->stats.divergences++;
    cake__log(groups->node->log, CAKE_LOG_ERROR,
              "a log entry of group \"%s\" does not fit the state of this replica, and was applied as far as possible; "
              "version 0.3.0 wrote such entries after evictions, so keys that it evicted may have returned",
              replica->group->name);
}

void cake__state_checksum_compare(cake__group_replica_t *replica)
{
    cake__state_checksum_t *checksums = checksums_of(replica);
    if (checksums == NULL)
        return;
    const cake__state_comparison_t comparison = replica->machine.checks->comparison;
    replica->machine.checks->comparison.number = 0;
    if (replica->machine.checks->summary.misfit_count > 0 && !checksums->has_logged_misfits)
        report_misfits(replica);
    if (comparison.number == 0 || comparison.term <= checksums->void_term)
        return;
    if (!comparison.is_equal) {
        checksums->differing_term = comparison.term;
        suspect_state(replica, comparison.number, "differs from the state of the leader that wrote the log");
    } else if (checksums->stage != CAKE__REPAIR_NONE && comparison.number >= checksums->differing_number) {
        /* The entry of a new leader can overtake the verdict of its predecessor, whose state was the wrong one. */
        if (checksums->stage != CAKE__REPAIR_SUSPECT || checksums->is_reload_due ||
            comparison.term == checksums->differing_term)
            cake__repair_count(replica);
        cake__repair_end(replica, true);
    }
}

bool cake__state_checksum_verify(cake__group_replica_t *replica)
{
    cake__state_checksum_t *checksums = checksums_of(replica);
    if (checksums == NULL || cake__group_machine_is_intact(&replica->machine))
        return true;
    suspect_state(replica, replica->machine.command_count, "has changed without a log entry");
    checksums->is_reload_due = true;
    cake__group_touch(replica->group);
    return false;
}

const char *cake__state_checksum_problem(const cake__group_replica_t *replica)
{
    const cake__state_checksum_t *checksums = checksums_of(replica);
    if (checksums == NULL || checksums->stage == CAKE__REPAIR_NONE)
        return NULL;
    if (checksums->stage == CAKE__REPAIR_FAILED)
        return "The state differs from that of the other replicas, even with the leader's snapshot. Replace the node.";
    if (checksums->copy_failure != 0)
        return "The state differs from that of the other replicas. The repair waits until it can keep a copy of the "
               "data; see the log.";
    return checksums->stage <= CAKE__REPAIR_RELOADED
               ? "The state differs from the leader's. A majority of the replicas has to decide which one is right."
               : "The state differs from that of the other replicas, and is being replaced.";
}

bool cake__state_checksum_doubts_leader(const cake__group_replica_t *replica)
{
    const cake__state_checksum_t *checksums = checksums_of(replica);
    return checksums != NULL && (checksums->stage != CAKE__REPAIR_NONE || checksums->is_reload_due);
}

/* ---- The follower's vote ----------------------------------------------------------------------------------------- */

void cake__state_checksum_vote(cake__group_replica_t *replica, const cake__group_request_t *request,
                               const cake__group_outcome_t *outcome)
{
    cake__state_checksum_t *checksums = checksums_of(replica);
    const cake__raft_t *raft = &replica->raft;
    if (request->node_id != 0 || outcome->effects.len > 0 || request->term != raft->hard.term || raft->leader == 0 ||
        cake__replica_leads(replica) || checksums->is_reload_due)
        return;
    checksums->voted_number = outcome->number;
    cake__state_checksum_send(
        replica, raft->leader,
        (cake__state_checksum_message_t){CAKE__CHECKSUM_VOTE, .number = outcome->number,
                                         .checksum = replica->machine.checks->summary.checksum,
                                         .has_reloaded = checksums->stage >= CAKE__REPAIR_RELOADED},
        NULL);
}

static void on_verdict(cake__group_replica_t *replica, const cake__state_checksum_message_t *verdict)
{
    cake__state_checksum_t *checksums = checksums_of(replica);
    if (verdict->number != checksums->voted_number)
        return;
    if (verdict->kind == CAKE__CHECKSUM_CONFIRMED)
        checksums->void_term = verdict->term;
    if (checksums->stage == CAKE__REPAIR_NONE)
        return;
    if (verdict->kind == CAKE__CHECKSUM_CONFIRMED)
        cake__repair_end(replica, true);
    else
        cake__repair_escalate(replica);
}

/* ---- The leader's poll ------------------------------------------------------------------------------------------- */

static bool is_outvoted_leader(const cake__group_replica_t *replica)
{
    return cake__replica_leads(replica) && checksums_of(replica)->void_term == replica->raft.hard.term;
}

bool cake__state_checksum_needs_checkpoint(cake__group_replica_t *replica)
{
    const cake__state_checksum_t *checksums = checksums_of(replica);
    const cake__state_checksum_poll_t *poll = &checksums->poll;
    if (!replica->machine.checks->summary.exists || is_outvoted_leader(replica) || checksums->is_reload_due)
        return false;
    if (poll->term != replica->raft.hard.term || poll->number == 0)
        return true;
    if (checksums->stage != CAKE__REPAIR_NONE)
        return poll->end_ns == 0;
    return poll->is_wanted && cake__group_is_due(replica->group, poll->next_ns);
}

/* Returns the members that have voted for the checksum. */
static cake__raft_set_t find_supporters(const cake__group_replica_t *replica, uint64_t checksum)
{
    const cake__state_checksum_poll_t *poll = &checksums_of(replica)->poll;
    cake__raft_set_t members = 0;
    for (unsigned i = 0; i < poll->count; i++) {
        if (poll->votes[i].checksum == checksum)
            members |= cake__raft_config_select(&replica->raft.config, poll->votes[i].member);
    }
    return members;
}

static void send_verdict(const cake__group_replica_t *replica, cake__raft_set_t members,
                         cake__state_checksum_kind_t kind)
{
    const cake__state_checksum_message_t verdict = {kind, .number = checksums_of(replica)->poll.number};
    for (unsigned i = 0; i < replica->raft.config.count; i++) {
        if (members & cake__raft_bit(i))
            cake__state_checksum_send(replica, replica->raft.config.members[i].id, verdict, NULL);
    }
}

static void accept_leader(cake__group_replica_t *replica, cake__raft_set_t outvoted, bool has_majority)
{
    cake__state_checksum_t *checksums = checksums_of(replica);
    send_verdict(replica, outvoted, CAKE__CHECKSUM_OUTVOTED);
    if (checksums->stage != CAKE__REPAIR_NONE && !checksums->is_reload_due)
        cake__repair_end(replica, has_majority);
}

static void reject_leader(cake__group_replica_t *replica, cake__raft_set_t majority)
{
    cake__state_checksum_t *checksums = checksums_of(replica);
    send_verdict(replica, majority, CAKE__CHECKSUM_CONFIRMED);
    suspect_state(replica, 0, "differs from the state of the followers");
    checksums->void_term = replica->raft.hard.term;
    checksums->patience_ns = cake__groups_after_ms(replica->group->groups, PATIENCE_MS);
    checksums->calm_ns = checksums->poll.number = checksums->poll.end_ns = 0;
    if (checksums->stage == CAKE__REPAIR_SUSPECT)
        cake__repair_escalate(replica);
}

/* A reload interrupts the service, so the leader reloads only if that of a follower has not removed the difference. A
 * voter that is down may still form a majority with either side, so nobody is outvoted without its vote. */
static void settle_tie(cake__group_replica_t *replica, cake__raft_set_t reloaded_dissent, bool is_complete)
{
    cake__state_checksum_t *checksums = checksums_of(replica);
    const uint64_t term = replica->raft.hard.term;
    if (checksums->reloaded_term == term || (reloaded_dissent == 0 && checksums->stage == CAKE__REPAIR_NONE)) {
        accept_leader(replica, is_complete ? reloaded_dissent : 0, false);
        return;
    }
    cake__log(replica->group->groups->node->log, CAKE_LOG_WARN,
              "no majority has confirmed the state of group \"%s\", so the leader checks it against its own files",
              replica->group->name);
    checksums->reloaded_term = term;
    checksums->is_reload_due = true;
    checksums->poll.number = checksums->poll.end_ns = 0;
}

static void count_votes(cake__group_replica_t *replica)
{
    const cake__raft_config_t *config = &replica->raft.config;
    const cake__state_checksum_poll_t *poll = &checksums_of(replica)->poll;
    const cake__raft_set_t supporters = find_supporters(replica, poll->votes[0].checksum);
    cake__raft_set_t dissent = 0, reloaded = 0;
    for (unsigned i = 1; i < poll->count; i++) {
        const cake__state_checksum_vote_t *vote = &poll->votes[i];
        const cake__raft_set_t member = cake__raft_config_select(config, vote->member);
        if (vote->checksum == poll->votes[0].checksum || member == 0) /* A member may have left since its vote. */
            continue;
        const cake__raft_set_t allies = find_supporters(replica, vote->checksum);
        if (cake__raft_config_is_quorum(config, allies)) {
            reject_leader(replica, allies);
            return;
        }
        dissent |= member;
        reloaded |= vote->has_reloaded ? member : 0;
    }
    const bool is_complete = (cake__raft_config_voters(config) & ~(supporters | dissent)) == 0;
    if (cake__raft_config_is_quorum(config, supporters))
        accept_leader(replica, dissent, true);
    else if (is_complete || poll->end_ns == 0)
        settle_tie(replica, reloaded, is_complete && reloaded == dissent);
}

void cake__state_checksum_open_poll(cake__group_replica_t *replica)
{
    const cake_groups_t *groups = replica->group->groups;
    cake__state_checksum_poll_t *poll = &checksums_of(replica)->poll;
    const uint64_t term = replica->raft.hard.term;
    const bool is_repeated = poll->term == term && groups->now_ns < poll->next_ns + QUIET_MS * CAKE_NS_PER_MS;
    const unsigned doubles = is_repeated ? poll->doubles + (poll->doubles < PAUSE_DOUBLES) : 0;
    *poll = (cake__state_checksum_poll_t){.term = term,
                                          .number = replica->machine.command_count,
                                          .end_ns = cake__group_wake_after(replica->group, POLL_MS),
                                          .next_ns = cake__groups_after_ms(groups, (uint64_t)PAUSE_MS << doubles),
                                          .doubles = doubles,
                                          .count = 1,
                                          .votes = {{replica->raft.self, replica->machine.checks->summary.checksum}}};
    count_votes(replica);
}

/* A follower that reloads votes again, and then replaces its earlier vote. */
static void on_vote(cake__group_replica_t *replica, const cake__state_checksum_message_t *vote)
{
    cake__state_checksum_poll_t *poll = &checksums_of(replica)->poll;
    unsigned position = 1;
    if (poll->term != vote->term || poll->number == 0 || poll->number != vote->number)
        return;
    while (position < poll->count && poll->votes[position].member != vote->from)
        position++;
    if (position == CAKE__RAFT_MEMBERS_MAX)
        return;
    poll->count += position == poll->count;
    poll->votes[position] = (cake__state_checksum_vote_t){vote->from, vote->checksum, vote->has_reloaded};
    count_votes(replica);
}

/* ---- Dispatching and advancing ----------------------------------------------------------------------------------- */

void cake__replica_on_checksums(cake__group_peer_t *peer, uint64_t group_id, cake_slice_t body)
{
    cake__group_replica_t *replica = cake__group_active(cake__map_get_u64(&peer->groups->by_id, group_id));
    cake__state_checksum_message_t message;
    if (replica == NULL || replica->speculation == NULL || !cake__state_checksum_message_decode(body, &message) ||
        cake__raft_node_of(message.from) != peer->node_id || message.term != replica->raft.hard.term ||
        message.from == replica->raft.self)
        return;
    const bool is_to_leader =
        cake__replica_leads(replica) && cake__raft_config_find(&replica->raft.config, message.from) >= 0;
    const bool is_from_leader = message.from == replica->raft.leader;
    if (message.kind == CAKE__CHECKSUM_DISPUTE && is_to_leader)
        checksums_of(replica)->poll.is_wanted = true;
    else if (message.kind == CAKE__CHECKSUM_VOTE && is_to_leader)
        on_vote(replica, &message);
    else if (message.kind == CAKE__CHECKSUM_FETCH && is_to_leader)
        cake__repair_on_fetch(replica, &message);
    else if (message.kind == CAKE__CHECKSUM_CHUNK && is_from_leader)
        cake__repair_on_chunk(replica, message.rest);
    else if ((message.kind == CAKE__CHECKSUM_OUTVOTED || message.kind == CAKE__CHECKSUM_CONFIRMED) && is_from_leader)
        on_verdict(replica, &message);
    cake__group_touch(replica->group);
}

/* An outvoted leader is unfit, so placement.c hands over. The leader steps down if that fails. */
static void advance_leader(cake__group_replica_t *replica)
{
    cake__state_checksum_t *checksums = checksums_of(replica);
    cake__state_checksum_poll_t *poll = &checksums->poll;
    if (is_outvoted_leader(replica) && cake__group_is_due(replica->group, checksums->patience_ns))
        (void)cake__replica_step(replica, (cake__raft_event_t){.kind = CAKE__RAFT_LEADER_LOST});
    if (poll->term == replica->raft.hard.term && poll->end_ns != 0 &&
        cake__group_is_due(replica->group, poll->end_ns)) {
        poll->end_ns = 0;
        if (poll->number != 0)
            count_votes(replica);
    }
}

void cake__state_checksum_advance(cake__group_replica_t *replica)
{
    cake__state_checksum_t *checksums = checksums_of(replica);
    if (checksums == NULL || !cake__replica_is_active(replica))
        return;
    if (cake__replica_leads(replica)) {
        advance_leader(replica);
    } else if (checksums->stage != CAKE__REPAIR_NONE && replica->raft.leader != 0 &&
               cake__group_is_due(replica->group, checksums->dispute_ns)) {
        cake__state_checksum_send(replica, replica->raft.leader,
                                  (cake__state_checksum_message_t){CAKE__CHECKSUM_DISPUTE}, NULL);
        checksums->dispute_ns = cake__group_wake_after(replica->group, DISPUTE_MS);
    }
    cake__repair_advance(replica);
}
