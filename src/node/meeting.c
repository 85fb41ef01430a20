/* meeting.c applies the rules of identity_rules.c to members and strangers.
 *
 * Members gossip their cards, which spreads the UUID, the first client write, a recovery and a stop. A member whose
 * card names another cluster is forgotten. When gossip refuses a stranger, the two nodes *meet*: they exchange their
 * cards in one call, and each node judges for itself. */
#include <stdio.h>

#include "base/link.h"
#include "node/identity_state.h"

#define MEET_PATH       "/" CAKE__GOSSIP_SERVICE "/meet"
#define FRAME_PATH      "/" CAKE__GOSSIP_SERVICE "/frame"
#define MEETINGS_MAX    8u
#define MEETING_GAP_MS  20u
#define MEET_TIMEOUT_MS 2000u
#define CONFLICT_MS     30000u /* Clusters meet at least every 10 seconds while a seed or a member connects them. */
#define LOG_GAP_MS      60000u

/* ---- Conflicts --------------------------------------------------------------------------------------------------- */

static bool is_recent(const cake_node_t *node, uint64_t time_ns)
{
    return time_ns != 0 && cake__now_ns(node->env) - time_ns < CONFLICT_MS * CAKE_NS_PER_MS;
}

static const char *cause_of(cake__ruling_t ruling)
{
    switch (ruling) {
    case CAKE__MEET_SUPERSEDED:
        return "this node has stopped serving, because datacake recover has continued its cluster without it";
    case CAKE__MEET_SUPERSEDES:
        return "a node has returned with data from before datacake recover, and is refused";
    case CAKE__MEET_RESTORED:
        return "a restored cluster and its original have met, and refuse each other";
    case CAKE__MEET_LOST_DISK:
        return "this node has stopped serving, because a node of its cluster is a member of another cluster, and has "
               "lost or changed its disk";
    case CAKE__MEET_STOPS:
        return "a node with the data of another cluster is refused, and that cluster has stopped serving";
    default:
        return "two clusters with different data have met, and refuse each other";
    }
}

static void describe(cake__conflict_t *conflict)
{
    char uuid[CAKE__UUID_TEXT_BYTES], address[CAKE_ADDR_TEXT_MAX];
    const char *remedy = "remove the other cluster's nodes from the seeds, or restart the nodes of the unwanted "
                         "cluster with empty data directories";
    if (conflict->is_stopped)
        remedy = "move this node's data directory away and restart the node, which then joins the other cluster; to "
                 "keep this side instead, stop the other cluster and run datacake recover here";
    else if (conflict->verdict == CAKE__MEET_SUPERSEDES || conflict->verdict == CAKE__MEET_STOPS)
        remedy = "stop that node, or move its data directory away and restart it";
    cake__uuid_format(&conflict->rival.uuid, uuid);
    cake_addr_format(&conflict->rival.addr, address);
    snprintf(conflict->cause, sizeof conflict->cause, "%s (node %u at %s belongs to cluster %s)",
             cause_of(conflict->verdict), conflict->rival.node_id, address, uuid);
    snprintf(conflict->remedy, sizeof conflict->remedy, "%s", remedy);
}

bool cake__identity_conflict(const cake_node_t *node, cake__conflict_t *out)
{
    const cake__identity_state_t *state = node->identity;
    const bool is_stopped = cake__has_stopped(&state->identity);
    if (!is_stopped && (!is_recent(node, state->met_ns) || cake__uuid_equal(&state->rival.uuid, &state->identity.uuid)))
        return false;
    *out = (cake__conflict_t){.verdict = is_stopped ? state->identity.stop : state->verdict,
                              .is_stopped = is_stopped,
                              .has_majority = is_recent(node, state->rival_majority_ns),
                              .rival = is_stopped ? state->identity.rival : state->rival};
    describe(out);
    return true;
}

static bool may_log(cake_node_t *node)
{
    if (cake__now_ns(node->env) < node->identity->next_log_ns)
        return false;
    node->identity->next_log_ns = cake__deadline_ns(node->env, LOG_GAP_MS);
    return true;
}

static void record_conflict(cake_node_t *node, cake__ruling_t verdict, const cake__card_t *other)
{
    cake__identity_state_t *state = node->identity;
    cake__conflict_t conflict;
    const cake__rival_t rival = {other->identity.uuid, other->identity.family, other->identity.era, other->node_id,
                                 other->addr};
    if (verdict == CAKE__MEET_SUPERSEDED || verdict == CAKE__MEET_LOST_DISK)
        cake__identity_stop(node, verdict, &rival);
    state->verdict = verdict;
    state->rival = rival;
    state->met_ns = cake__now_ns(node->env);
    state->rival_majority_ns = other->has_majority ? state->met_ns : 0;
    if (cake__identity_conflict(node, &conflict) && !conflict.is_stopped && may_log(node))
        cake__log(node->log, CAKE_LOG_ERROR, "%s: %s", conflict.cause, conflict.remedy);
}

/* The node that was refused may have come back empty. */
static void end_conflict(cake__identity_state_t *state, const cake__card_t *member)
{
    if (state->rival.node_id == member->node_id && cake_addr_equal(&state->rival.addr, &member->addr))
        state->met_ns = 0;
}

/* ---- Members ----------------------------------------------------------------------------------------------------- */

static bool read_card(const cake_node_t *node, cake_slice_t bytes, cake__card_t *out)
{
    if (!cake__card_decode(bytes, out))
        return false;
    cake__addr_set_link(&out->addr, &node->public_addr);
    return true;
}

static bool find_card(const cake_node_t *node, const cake__gossip_member_t *member, cake__card_t *out)
{
    cake_slice_t bytes;
    return cake__gossip_get_key(member, cake__slice_str(CAKE__IDENTITY_KEY), &bytes) && read_card(node, bytes, out);
}

bool cake__identity_is_shared(const cake_node_t *node, uint16_t node_id)
{
    cake__gossip_member_t member;
    cake__card_t card;
    if (cake__identity(node) == NULL)
        return false;
    if (node_id == node->id)
        cake__identity_card(node, &card);
    else if (!cake__gossip_find_member(node->gossip, node_id, &member) || !find_card(node, &member, &card))
        return false;
    return card.is_stored && cake__uuid_equal(&card.identity.uuid, &node->identity->identity.uuid);
}

static bool is_live(const cake__gossip_member_t *member)
{
    return member->status == CAKE__GOSSIP_ALIVE || member->status == CAKE__GOSSIP_SUSPECT;
}

static bool has_storage(const cake_node_t *node)
{
    bool has = false;
    for (size_t i = 0; i < CAKE__HOLDER_KINDS; i++)
        has |= node->identity->holders[i].ops != NULL;
    return has;
}

/* Returns false if the member belongs to another cluster. The card of a dead member may be outdated. */
static bool review_member(cake_node_t *node, const cake__gossip_member_t *member, const cake__card_t *card)
{
    cake__identity_state_t *state = node->identity;
    const cake__identity_t *own = &state->identity, *theirs = &card->identity;
    if (cake__identity(node) == NULL) {
        const bool is_expected = !cake__uuid_is_set(&state->fenced) || cake__uuid_equal(&state->fenced, &theirs->uuid);
        if (is_live(member) && is_expected && !cake__has_stopped(theirs))
            cake__identity_take(node, theirs);
        return true;
    }
    if (cake__identity_follows(own, theirs, node->id) || (!has_storage(node) && cake__identity_supersedes(theirs, own)))
        cake__identity_take(node, theirs);
    if (!cake__uuid_equal(&own->uuid, &theirs->uuid)) /* The news of an arrival can overtake the member's own card. */
        return cake__identity_precedes(theirs, own, card->node_id);
    cake__identity_note_arrivals(node, theirs);
    if (theirs->has_writes)
        cake__identity_note_write(node);
    if (cake__has_stopped(theirs) && has_storage(node))
        cake__identity_stop(node, theirs->stop, &theirs->rival);
    if (is_live(member))
        end_conflict(state, card);
    return true;
}

/* An old version can enter a recovered cluster through a node that is still empty. */
static bool belongs(cake_node_t *node, const cake__gossip_member_t *member)
{
    cake__card_t card;
    cake__version_t version;
    if (find_card(node, member, &card))
        return review_member(node, member, &card);
    return node->identity->identity.era == 0 || !cake__node_version(node, member->who.node_id, &version) ||
           cake__version_understands(&version, CAKE__FEATURE_IDENTITY);
}

static void review_members(cake_node_t *node)
{
    cake__identity_state_t *state = node->identity;
    cake__gossip_member_t member;
    const bool forgets_all = state->must_forget_all;
    state->must_forget_all = false;
    for (uint32_t next = 0; cake__gossip_next_member(node->gossip, &next, &member);) {
        if (member.is_self || (!forgets_all && belongs(node, &member)))
            continue;
        if (is_live(&member))
            cake__membership_knock(node, &member.addr);
        cake__membership_forget(node, member.who.node_id);
    }
}

void cake__meeting_review(cake_node_t *node)
{
    cake__identity_state_t *state = node->identity;
    cake__uuid_t heard;
    if (state->is_reviewing || node->state >= CAKE__NODE_LEAVING || !cake__identity_is_enabled(node))
        return;
    memcpy(heard.bytes, cake__gossip_cluster(node->gossip)->uuid, sizeof heard.bytes);
    if (!cake__uuid_equal(&heard, &state->fenced))
        cake__identity_set_fence(node, &heard);
    state->is_reviewing = true;
    review_members(node);
    state->is_reviewing = false;
    cake__tell_watchers(node);
}

/* ---- Strangers --------------------------------------------------------------------------------------------------- */

bool cake__meeting_admit_call(void *arg, cake_slice_t path, cake_slice_t text)
{
    cake_node_t *node = arg;
    cake__uuid_t uuid;
    if (cake__slice_equal(path, cake__slice_str(MEET_PATH)) || cake__slice_equal(path, cake__slice_str(FRAME_PATH)))
        return true;
    if (cake__uuid_is_set(&node->identity->fenced) || !cake__uuid_parse(text, &uuid))
        return false;
    cake__identity_set_fence(node, &uuid);
    return true;
}

static bool is_seed(const cake_node_t *node, const cake_addr_t *addr)
{
    for (size_t i = 0; i < node->seed_count; i++) {
        for (size_t k = 0; k < node->seeds[i].addr_count; k++) {
            if (cake_addr_equal(&node->seeds[i].addrs[k], addr))
                return true;
        }
    }
    return false;
}

static cake__recognition_t recognize(cake_node_t *node, uint16_t node_id, const cake_addr_t *addr)
{
    cake__gossip_member_t member;
    bool is_listed = false;
    const bool is_known = cake__gossip_find_member(node->gossip, node_id, &member);
    const bool has_address = is_known && cake_addr_equal(&member.addr, addr);
    if (node_id == node->id || (is_known && is_live(&member) && !has_address))
        return CAKE__UNRECOGNIZED;
    for (size_t i = 0; i < CAKE__HOLDER_KINDS; i++) {
        const cake__holder_t *holder = &node->identity->holders[i];
        void *arg = cake__holder_arg(node, holder);
        is_listed |= arg != NULL && holder->ops->has_member != NULL && holder->ops->has_member(arg, node_id);
    }
    if (is_listed && (has_address || cake__gossip_is_sought_at(node->gossip, node_id, addr)))
        return CAKE__RECOGNIZED_ADDRESS;
    return is_listed && is_seed(node, addr) ? CAKE__RECOGNIZED_SEED : CAKE__UNRECOGNIZED;
}

/* A store that is still opening may have documents. */
static bool may_have_documents(cake_node_t *node)
{
    const cake__holder_t *store = &node->identity->holders[CAKE__HOLDER_STORE];
    void *arg = cake__holder_arg(node, store);
    return store->ops != NULL && (arg == NULL || store->ops->has_documents(arg));
}

static void make_card(cake_node_t *node, uint16_t stranger_id, const cake_addr_t *addr, cake__card_t *out)
{
    const cake__holder_t *registers = &node->identity->holders[CAKE__HOLDER_REGISTERS];
    void *arg = cake__holder_arg(node, registers);
    cake__gossip_counters_t counters;
    cake__gossip_counters(node->gossip, &counters);
    cake__identity_card(node, out);
    out->has_majority = arg != NULL && !cake__has_stopped(&out->identity) && registers->ops->has_majority(arg);
    out->is_alone = counters.live == 1;
    out->is_empty = out->is_alone && out->has_majority && !may_have_documents(node);
    out->recognition = recognize(node, stranger_id, addr);
}

/* A node without data has nothing to defend. It follows the stranger, unless it has members of its own cluster. */
static void follow(cake_node_t *node, const cake__card_t *own, const cake__card_t *other)
{
    char address[CAKE_ADDR_TEXT_MAX];
    if (!cake__has_stopped(&other->identity)) {
        if (own->is_alone || cake__identity_supersedes(&other->identity, &own->identity))
            cake__identity_take(node, &other->identity);
    } else if (may_log(node)) {
        cake_addr_format(&other->addr, address);
        cake__log(node->log, CAKE_LOG_WARN, "not joining node %u at %s, because its cluster has stopped serving",
                  other->node_id, address);
    }
}

static void judge(cake_node_t *node, const cake__card_t *own, const cake__card_t *other)
{
    if (!other->has_storage || cake__uuid_equal(&own->identity.uuid, &other->identity.uuid))
        return;
    if (!own->has_storage || cake__identity(node) == NULL) {
        follow(node, own, other);
        return;
    }
    const cake__ruling_t verdict = cake__identity_judge(own, other);
    if (verdict == CAKE__MEET_FOLLOWS)
        cake__identity_take(node, &other->identity);
    else if (verdict == CAKE__MEET_ADOPTS)
        cake__identity_adopt(node, other);
    else if (verdict != CAKE__MEET_LEADS)
        record_conflict(node, verdict, other);
}

static void meet(cake_node_t *node, const cake__card_t *other)
{
    cake__gossip_member_t member;
    cake__card_t own;
    make_card(node, other->node_id, &other->addr, &own);
    judge(node, &own, other);
    cake__meeting_review(node);
    if (cake__uuid_equal(&node->identity->identity.uuid, &other->identity.uuid))
        cake__membership_knock(node, &other->addr);
    else if (cake__gossip_find_member(node->gossip, other->node_id, &member) && is_live(&member) &&
             cake_addr_equal(&member.addr, &other->addr))
        cake__membership_forget(node, other->node_id); /* It joined before it had read its disk. */
}

/* A node without an identity sends an empty body. */
static void put_card(cake_node_t *node, uint16_t stranger_id, const cake_addr_t *addr, cake__buf_t *out)
{
    cake__card_t card;
    cake__buf_init(out, node->alloc);
    if (cake__identity(node) == NULL)
        return;
    make_card(node, stranger_id, addr, &card);
    cake__card_encode(&card, out);
}

void cake__meeting_serve(cake_rpc_call_t *call, void *arg)
{
    cake_node_t *node = arg;
    cake__card_t other = {0};
    cake__buf_t reply;
    const cake_slice_t body = cake_rpc_body(call);
    const bool is_closed = cake__node_is_stopping(node) || node->is_duplicate || !cake__identity_is_enabled(node);
    if (is_closed || (body.len > 0 && !read_card(node, body, &other))) {
        cake_rpc_fail(call, is_closed ? CAKE_ECLOSED : CAKE_EPARSE, NULL);
        return;
    }
    if (body.len > 0)
        meet(node, &other);
    put_card(node, other.node_id, &other.addr, &reply);
    if (reply.err != 0)
        cake_rpc_fail(call, reply.err, NULL);
    else
        cake_rpc_reply(call, reply.data, reply.len);
    cake__buf_free(&reply);
}

static void on_reply(cake_reply_t *reply, void *arg)
{
    cake_node_t *node = arg;
    cake__card_t other;
    node->identity->meeting_count--;
    if (cake_reply_err(reply) != 0)
        node->identity->rival_majority_ns = 0;
    else if (!cake__node_is_stopping(node) && !node->is_stepping && read_card(node, cake_reply_body(reply), &other))
        meet(node, &other);
    cake_reply_free(reply);
}

/* A meeting that does not take place follows the stranger's next attempt to join. */
void cake__meeting_begin(cake_node_t *node, uint16_t node_id, const cake_addr_t *addr)
{
    cake__identity_state_t *state = node->identity;
    cake_call_options_t options = CAKE_CALL_OPTIONS_INIT;
    cake__buf_t request;
    if (cake__node_is_stopping(node) || state->meeting_count >= MEETINGS_MAX ||
        cake__now_ns(node->env) < state->next_meeting_ns)
        return;
    state->next_meeting_ns = cake__deadline_ns(node->env, MEETING_GAP_MS);
    options.timeout_ms = MEET_TIMEOUT_MS;
    put_card(node, node_id, addr, &request);
    const cake_slice_t body = cake__buf_slice(&request);
    cake_channel_t *channel = request.err != 0 ? NULL : cake__carrier_channel(node, addr, 0);
    if (channel != NULL && cake_channel_call_async(channel, MEET_PATH, &body, 1, &options, on_reply, node, NULL) == 0)
        state->meeting_count++;
    cake__buf_free(&request);
}

void cake__meeting_on_stranger(cake_node_t *node, const cake__gossip_action_t *action)
{
    char address[CAKE_ADDR_TEXT_MAX];
    if (!action->stranger.is_old) {
        cake__meeting_begin(node, action->stranger.node_id, &action->stranger.addr);
    } else if (may_log(node)) {
        cake_addr_format(&action->stranger.addr, address);
        cake__log(node->log, CAKE_LOG_WARN,
                  "refusing node %u at %s: this cluster has been recovered or restored, and a version before 0.4.0 "
                  "cannot prove that it belongs here; upgrade that node",
                  action->stranger.node_id, address);
    }
}
