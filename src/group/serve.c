/* serve.c handles the requests that reach a replica. Any request may be dropped, because the client resends it.
 *
 * If only the link between a client's node and the leader is broken, a follower relays the request and the reply. */
#include "group/placement/placement.h"
#include "group/versions.h"

#define TIME_BYTES     8u  /* An entry consists of the leader's time and a request. */
#define RECENT_ENTRIES 64u /* The search for a resent request examines this many entries. */

/* Datacake 0.3.0 skips an entry of an unknown kind, but stops at an executed request in a group without an executor.
 * Commands above version 1 are therefore logged as an executed request with this term, whose items follow the stamp. */
#define STAMPED_TERM UINT64_MAX

static void send_reply_to(cake__group_peer_t *peer, uint64_t group_id, const cake__group_reply_t *reply)
{
    cake__buf_t *body = cake__group_record_begin(peer, CAKE__GROUP_REPLY, group_id);
    if (body == NULL)
        return;
    cake__group_reply_encode(reply, body);
    cake__group_record_end(peer);
}

void cake__group_send_reply(cake_group_t *group, const cake__group_reply_t *reply)
{
    cake__group_peer_t *peer = cake__group_peer_find(group->groups, reply->node_id);
    send_reply_to(peer == NULL || peer->is_up ? peer : peer->relay, group->id, reply);
}

void cake__group_on_reply(cake_groups_t *groups, uint64_t group_id, cake_slice_t body)
{
    cake_group_t *group = cake__map_get_u64(&groups->by_id, group_id);
    cake__group_reply_t reply;
    if (group == NULL || !cake__group_reply_decode(body, &reply))
        return;
    if (reply.node_id == groups->node->id)
        cake__group_client_receive(group, &reply);
    else
        send_reply_to(cake__group_peer_find(groups, reply.node_id), group_id, &reply);
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

void cake__group_entry_encode(uint64_t time_ms, const cake__group_request_t *request, cake__buf_t *out)
{
    cake__put_le(out, time_ms, TIME_BYTES);
    if (request->version <= 1) {
        cake__group_request_encode(request, out);
        return;
    }
    cake__group_request_t header = *request;
    header.kind = CAKE__GROUP_EXECUTE;
    header.term = STAMPED_TERM;
    header.items = cake__slice(NULL, 0);
    cake__group_request_encode(&header, out);
    cake__put_varint(out, request->version);
    cake__put_bytes(out, request->items.data, request->items.len);
}

bool cake__group_entry_decode(const cake__raft_entry_t *entry, cake__group_request_t *request, uint64_t *time_ms)
{
    cake__reader_t reader = cake__reader(entry->data.data, cake__raft_is_evicted(entry) ? 0 : entry->data.len);
    *time_ms = cake__get_le(&reader, TIME_BYTES);
    if (entry->kind != CAKE__RAFT_COMMAND || !cake__group_request_decode(cake__group_get_rest(&reader), request))
        return false;
    if (request->term != STAMPED_TERM)
        return true;
    reader = cake__reader(request->items.data, request->items.len);
    request->kind = CAKE__GROUP_SUBMIT;
    request->term = 0;
    request->version = cake__get_varint(&reader);
    request->items = cake__group_get_rest(&reader);
    return reader.err == 0;
}

/* A second copy in the log would be harmless, but it would add load exactly when the group is slow. */
static bool is_pending(const cake__group_replica_t *replica, const cake__group_request_t *request)
{
    const cake__raft_log_t *log = &replica->raft.log;
    const uint64_t done = cake__max_u64(replica->applied, log->base);
    for (uint64_t index = log->last; index > done && log->last - index < RECENT_ENTRIES; index--) {
        cake__group_request_t logged;
        uint64_t time_ms;
        if (cake__group_entry_decode(cake__raft_log_at(log, index), &logged, &time_ms) && logged.run == request->run)
            return logged.sequence >= request->sequence;
    }
    return false;
}

bool cake__replica_is_backlogged(const cake__group_replica_t *replica)
{
    const cake__raft_log_t *log = &replica->raft.log;
    return cake__replica_is_log_full(replica) ||
           cake__raft_log_bytes(log, replica->applied, log->last) >= CAKE__GROUP_BACKLOG_BYTES;
}

/* The time of a group never decreases, so a time that is too late cannot be corrected. While the voters disagree,
 * commands therefore get the earliest of their times. */
static void propose_request(cake__group_replica_t *replica, cake__group_request_t *request)
{
    cake_groups_t *groups = replica->group->groups;
    cake__buf_t *entry = &groups->scratch;
    if (replica->failure != 0 || cake__replica_is_backlogged(replica) || is_pending(replica, request))
        return;
    if ((request->version = cake__versions_stamp(replica)) == 0)
        return;
    const bool distrusts_clock = !cake__replica_may_use_clock(replica);
    if (distrusts_clock && !cake__replica_has_clock_dispute(replica))
        return;
    cake__buf_clear(entry);
    cake__group_entry_encode(distrusts_clock ? cake__replica_earliest_wall_ms(replica) : cake__wall_ms(groups->env),
                             request, entry);
    if (entry->err == 0)
        (void)cake__replica_step(replica, (cake__raft_event_t){CAKE__RAFT_PROPOSE, .command = cake__buf_slice(entry)});
}

/* ---- Queries ----------------------------------------------------------------------------------------------------- */

void cake__replica_drop_read(cake__group_replica_t *replica, cake__group_read_t **link)
{
    cake__group_read_t *read = *link;
    *link = read->next;
    cake__free(replica->group->groups->alloc, read);
}

static void start_read(cake__group_replica_t *replica, uint16_t node_id, cake_slice_t request)
{
    cake__group_read_t **link = &replica->reads;
    while (*link != NULL && (*link)->node_id != node_id)
        link = &(*link)->next;
    if (*link != NULL && cake__slice_equal(request, cake__slice((*link)->request, (*link)->len)))
        return;
    if (*link != NULL)
        cake__replica_drop_read(replica, link);
    cake__group_read_t *read = cake__malloc(replica->group->groups->alloc, sizeof *read + request.len);
    if (read == NULL)
        return;
    (void)cake__replica_step(replica, (cake__raft_event_t){.kind = CAKE__RAFT_READ});
    *read = (cake__group_read_t){*link, cake__raft_read_barrier(&replica->raft), node_id, request.len};
    memcpy(read->request, request.data, request.len);
    *link = read;
}

cake__group_read_t **cake__replica_find_read(cake__group_replica_t *replica, uint64_t index)
{
    if (replica->reads == NULL || !cake__replica_leads(replica))
        return NULL;
    const uint64_t confirmed = cake__raft_confirmed_round(&replica->raft);
    for (cake__group_read_t **link = &replica->reads; *link != NULL; link = &(*link)->next) {
        const cake__raft_barrier_t *barrier = &(*link)->barrier;
        if (barrier->term == replica->raft.hard.term && barrier->round <= confirmed && barrier->index <= index)
            return link;
    }
    return NULL;
}

/* ---- Transfers and deletions ------------------------------------------------------------------------------------- */

static bool can_lead(const cake__group_replica_t *replica, uint16_t node_id)
{
    const cake__raft_set_t eligible = cake__replica_eligible(replica);
    for (unsigned i = 0; i < replica->raft.config.count; i++) {
        if ((eligible & cake__raft_bit(i)) && cake__raft_node_of(replica->raft.config.members[i].id) == node_id)
            return true;
    }
    return false;
}

static void reply_with_code(cake__group_replica_t *replica, const cake__group_request_t *request, int err)
{
    uint8_t result[8] = {0};
    cake__store_le(result, (uint32_t)err, 4);
    const cake__group_reply_t reply = {
        request->node_id, request->run, request->sequence, 0, cake__slice(result, sizeof result), 0};
    cake__group_send_reply(replica->group, &reply);
}

/* The leader only records the preference, and placement.c acts on it. The new leader replies to a resent request. */
static void request_transfer(cake__group_replica_t *replica, const cake__group_request_t *request)
{
    const cake__raft_t *raft = &replica->raft;
    cake__reader_t items = cake__reader(request->items.data, request->items.len);
    const uint64_t len = cake__get_varint(&items);
    const int result = len == CAKE__COUNT_REQUEST_BYTES ? cake__replica_request_count(replica, items) : 1;
    if (result <= 0)
        reply_with_code(replica, request, result);
    if (len != sizeof(uint16_t))
        return;
    const uint16_t target = cake__get_u16(&items);
    const int err = target == 0 || can_lead(replica, target) ? 0 : CAKE_EUNAVAILABLE;
    const bool is_done =
        raft->config_index <= raft->commit && (target == 0 || target == cake__raft_node_of(raft->self));
    if (err == 0 && raft->config.preferred_node != target) {
        cake__raft_config_t next = raft->config;
        next.preferred_node = target;
        (void)cake__replica_step(replica, (cake__raft_event_t){CAKE__RAFT_RECONFIGURE, .config = &next});
    } else if (err != 0 || is_done) {
        reply_with_code(replica, request, err);
    }
}

/* The state machine takes no part, so a group can be deleted even if a command has stopped all of its replicas. The
 * client gets no reply, and waits for the end of the deletion that directory.c describes. */
static void request_deletion(cake__group_replica_t *replica)
{
    cake__raft_config_t next = replica->raft.config;
    next.is_deleted = true;
    (void)cake__replica_step(replica, (cake__raft_event_t){CAKE__RAFT_RECONFIGURE, .config = &next});
}

/* ---- Dispatching ------------------------------------------------------------------------------------------------- */

static void relay_request(const cake__group_replica_t *replica, cake_slice_t request)
{
    cake__group_peer_t *leader = cake__replica_peer(replica, replica->raft.leader);
    cake__buf_t *body = cake__group_record_begin(leader, CAKE__GROUP_REQUEST, replica->group->id);
    if (body == NULL)
        return;
    cake__put_bytes(body, request.data, request.len);
    cake__group_record_end(leader);
}

void cake__replica_on_request(cake__group_peer_t *peer, uint64_t group_id, cake_slice_t body)
{
    cake__group_replica_t *replica = cake__group_active(cake__map_get_u64(&peer->groups->by_id, group_id));
    cake__group_request_t request;
    if (!cake__group_request_decode(body, &request) || request.node_id == 0)
        return;
    const bool is_relayed = request.node_id != peer->node_id;
    if (replica == NULL || !cake__replica_leads(replica) || replica->raft.leading->transferee != 0) {
        if (replica != NULL && !cake__replica_leads(replica) && !is_relayed)
            relay_request(replica, body);
        cake__group_send_status(peer, group_id, 0);
        return;
    }
    cake__group_peer_t *origin = is_relayed ? cake__group_peer_add(peer->groups, request.node_id) : NULL;
    if (origin != NULL)
        origin->relay = peer;
    if (replica->raft.config.is_deleted)
        return;
    if (replica->group->is_split && (request.kind == CAKE__GROUP_SUBMIT || request.kind == CAKE__GROUP_DELETE))
        return;
    const bool is_executed = replica->speculation != NULL;
    /* A node without a replica may have missed elections, and would otherwise keep naming a term that has ended. */
    if (request.kind == CAKE__GROUP_EXECUTE && request.term < replica->raft.hard.term)
        cake__group_send_status(peer, group_id, 0);
    if (request.kind == CAKE__GROUP_EXECUTE && is_executed)
        cake__replica_queue_execution(replica, &request);
    else if (request.kind == CAKE__GROUP_SUBMIT && !is_executed)
        propose_request(replica, &request);
    else if (request.kind == CAKE__GROUP_QUERY && !is_executed)
        start_read(replica, request.node_id, body);
    else if (request.kind == CAKE__GROUP_TRANSFER)
        request_transfer(replica, &request);
    else if (request.kind == CAKE__GROUP_DELETE)
        request_deletion(replica);
}
