/* client.c sends the calls of this node to the leader of their group.
 *
 * Each queue has one request in flight. The calls that arrive in the meantime form the next request, so batches grow
 * with the load. A request is resent unchanged until it gets a reply or all of its calls have timed out.
 *
 * If the round trip is long, the queue for an executor opens a *window* instead. The calls of a window have consecutive
 * numbers, and further requests follow the first one at short intervals. The leader runs the calls in their order, and
 * continues a request that has stopped early (slots.h). Each reply answers the oldest calls in flight, and the client
 * acknowledges the replies with its next request. All requests are resent if the replies stop. The window ends when no
 * call is in flight.
 *
 * A call for an executor may be *abandoned*, for example because its client has disconnected. Such a call is dropped
 * instead of being sent. If the call was sent before, an empty item takes its place when the request is resent. The
 * sequence number lets only one of the two versions run, and the results of the other calls keep their positions. */
#include "group/executor/references.h"
#include "group/replica.h"
#include "node/features.h"
#include "register/registers.h"

#define REQUEST_CALLS  4096u
#define RESEND_MS      250u
#define RESEND_DOUBLES 3u
#define SEARCH_MIN_MS  10u
#define SEARCH_MAX_MS  500u
#define SWEEP_MS       250u
#define GATHER_MIN_NS  200000u /* A faster request had no commit to pay for. */
#define GATHER_MAX_NS  CAKE_NS_PER_MS
#define GRACE_MS       50000u /* While the nodes are patient, a call for an executor gets this much more time. */
#define RECHECK_MS     1000u  /* A search that has taken this long also checks whether the group has been deleted. */

#define WINDOW_CALLS           (2 * REQUEST_CALLS) /* A window with this many calls in flight is full. */
#define WINDOW_BYTES           (3 * (uint64_t)CAKE__GROUP_BATCH_BYTES) /* A stream carries more in one round trip. */
#define WINDOW_REQUESTS        16u  /* A window gets at most this many requests in each round trip. */
#define SHORTEST_TRIP_REQUESTS 3u   /* At the shortest round trip that opens a window, it gets this many requests. */
#define TRIP_MAX_MS            250u /* A heartbeat that has waited in a partition reports a far longer round trip. */
#define RESEND_TRIPS           4u   /* A window waits this many round trips longer than RESEND_MS. */

/* The last item may cross the size of a batch, and the length of each item needs at most 4 bytes. */
_Static_assert(CAKE__GROUP_BATCH_BYTES + CAKE_GROUP_DATA_MAX + 4 * REQUEST_CALLS <= CAKE__GROUP_ITEMS_MAX,
               "every replica must accept the largest request");

static cake__group_call_t *call_of(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__group_call_t, link);
}

static bool uses_session(cake__group_request_kind_t kind)
{
    return kind == CAKE__GROUP_SUBMIT || kind == CAKE__GROUP_EXECUTE;
}

void cake__group_client_add(cake__group_call_t *call)
{
    const cake_groups_t *groups = call->group->groups;
    call->deadline_ns = cake__deadline_ns(groups->env, groups->options.timeout_ms);
    cake__groups_note_copy(call->group->groups, call->len);
    cake__list_init(&call->link);
    cake__list_push_back(&call->group->client.arrivals, &call->link);
    cake__group_touch(call->group);
}

void cake__group_client_allow_drop(cake_group_t *group, cake__group_abandoned_fn is_abandoned)
{
    CAKE_ASSERT(!cake__list_is_empty(&group->client.arrivals));
    cake__group_call_t *call = call_of(group->client.arrivals.prev);
    CAKE_ASSERT(call->kind == CAKE__GROUP_EXECUTE);
    call->is_abandoned = is_abandoned;
}

void cake__group_client_allow_delay(cake_group_t *group, uint8_t slack_ms)
{
    CAKE_ASSERT(!cake__list_is_empty(&group->client.arrivals));
    call_of(group->client.arrivals.prev)->slack_ms = slack_ms;
}

static void answer_call(cake__group_call_t *call, int err, cake_slice_t result)
{
    const cake_group_fn fn = call->fn;
    call->fn = NULL;
    if (fn != NULL)
        fn(err, result, call->arg);
}

static void free_call(cake__group_call_t *call)
{
    cake_groups_t *groups = call->group->groups;
    cake__list_remove(&call->link);
    atomic_fetch_sub_explicit(&groups->call_bytes, sizeof *call + call->len, memory_order_relaxed);
    cake__free(groups->alloc, call);
}

void cake__group_call_finish(cake__group_call_t *call, cake_slice_t result)
{
    answer_call(call, 0, result);
    free_call(call);
}

/* Frees the calls that have been answered. The other calls of the request will be part of the next one. */
static void end_request(cake__group_queue_t *queue)
{
    uint32_t count = 0;
    CAKE_LIST_FOR_EACH_SAFE(link, &queue->calls)
    {
        const bool was_sent = count++ < queue->sent_count;
        call_of(link)->ends_request = false;
        if (call_of(link)->fn == NULL)
            free_call(call_of(link));
        else if (!was_sent)
            break;
    }
    queue->sequence = queue->sent_term = queue->sent_bytes = queue->window_end = queue->trip_ns = 0;
    queue->sent_count = queue->attempts = 0;
}

static cake__list_t *link_at(const cake__group_queue_t *queue, uint32_t position)
{
    cake__list_t *link = queue->calls.next;
    while (position-- > 0)
        link = link->next;
    return link;
}

static void answer_sent_calls(cake__group_queue_t *queue, int err)
{
    cake__list_t *link = queue->calls.next;
    for (uint32_t i = 0; i < queue->sent_count; i++, link = link->next)
        answer_call(call_of(link), err, cake__slice(NULL, 0));
}

/* Fails the calls whose deadline is at most until_ns, and returns the next deadline. A call that was sent keeps its
 * place until its request ends, because a resent request must not change. */
static uint64_t fail_calls(cake__group_queue_t *queue, uint64_t until_ns, int err)
{
    cake__list_t *link = queue->calls.next;
    uint32_t count = 0;
    for (; link != &queue->calls && call_of(link)->deadline_ns <= until_ns; link = link->next) {
        const cake__group_request_kind_t kind = call_of(link)->kind;
        const bool may_have_run = count++ < queue->sent_count && (uses_session(kind) || kind == CAKE__GROUP_DELETE);
        answer_call(call_of(link), may_have_run ? CAKE_EUNCERTAIN : err, cake__slice(NULL, 0));
    }
    const uint64_t next_ns = link == &queue->calls ? CAKE_NEVER : call_of(link)->deadline_ns;
    if (count > 0 && count >= queue->sent_count)
        end_request(queue);
    return next_ns;
}

/* Moves the new calls to their queues. Calls that a callback adds meanwhile wait for the next turn. */
static void admit_calls(cake_group_t *group)
{
    cake__group_client_t *client = &group->client;
    cake__group_queue_t arrived = {.sequence = 0};
    if (cake__list_is_empty(&client->arrivals))
        return;
    cake__list_init(&arrived.calls);
    cake__list_splice(&arrived.calls, &client->arrivals);
    if (client->calls == NULL && (client->calls = cake__malloc(group->groups->alloc, sizeof *client->calls)) != NULL) {
        *client->calls = (cake__group_calls_t){.search_ns = 0};
        for (size_t kind = 0; kind < CAKE__GROUP_REQUEST_KINDS; kind++)
            cake__list_init(&client->calls->queues[kind].calls);
    }
    if (client->calls == NULL)
        (void)fail_calls(&arrived, CAKE_NEVER, CAKE_ENOMEM);
    for (cake__list_t *link; client->calls != NULL && (link = cake__list_pop_front(&arrived.calls)) != NULL;)
        cake__list_push_back(&client->calls->queues[call_of(link)->kind].calls, link);
}

void cake__group_client_fail(cake_group_t *group, int err)
{
    admit_calls(group);
    for (size_t kind = 0; group->client.calls != NULL && kind < CAKE__GROUP_REQUEST_KINDS; kind++)
        (void)fail_calls(&group->client.calls->queues[kind], CAKE_NEVER, err);
}

/* The group may have been created since the lookup began, so the result does not apply to newer calls. */
bool cake__group_client_miss(cake_group_t *group)
{
    const uint64_t until_ns = group->lookup_ns + group->groups->options.timeout_ms * CAKE_NS_PER_MS;
    bool should_create = false;
    for (size_t kind = 0; group->client.calls != NULL && kind < CAKE__GROUP_REQUEST_KINDS; kind++) {
        cake__group_queue_t *queue = &group->client.calls->queues[kind];
        if (kind == CAKE__GROUP_DELETE || group->min_replicas == 0)
            (void)fail_calls(queue, until_ns, CAKE_ENOTFOUND);
        else
            should_create |= !cake__list_is_empty(&queue->calls);
    }
    return should_create && group->min_replicas != 0;
}

/* The stored results are deleted with the group, so the outcome of the commands in flight stays unknown. */
void cake__group_client_reset(cake_group_t *group)
{
    cake__group_client_t *client = &group->client;
    client->generation = client->previous_sequence = client->leader_term = 0;
    client->leader = client->relay = 0;
    if (client->calls == NULL)
        return;
    client->calls->search_ns = 0;
    answer_sent_calls(&client->calls->queues[CAKE__GROUP_SUBMIT], CAKE_EUNCERTAIN);
    answer_sent_calls(&client->calls->queues[CAKE__GROUP_EXECUTE], CAKE_EUNCERTAIN);
    answer_sent_calls(&client->calls->queues[CAKE__GROUP_DELETE], 0);
    for (size_t kind = 0; kind < CAKE__GROUP_REQUEST_KINDS; kind++)
        end_request(&client->calls->queues[kind]);
}

void cake__group_client_reconnect(cake_group_t *group, uint16_t node_id)
{
    cake__group_client_t *client = &group->client;
    if (client->leader == node_id || client->relay == node_id)
        client->leader = client->relay = 0;
    if (client->calls != NULL)
        client->calls->search_ns = 0;
}

uint64_t cake__group_client_sequence(const cake_group_t *group, cake__group_request_kind_t kind)
{
    return group->client.calls == NULL ? 0 : group->client.calls->queues[kind].sequence;
}

/* ---- Abandoned calls --------------------------------------------------------------------------------------------- */

/* A change of the leader takes one election, so a second election means that this node cannot reach a majority. While
 * a member is only late, the other voters may still be waiting for that member. */
static bool is_cut_off(const cake_group_t *group)
{
    const cake__group_replica_t *replica = cake__group_active(group);
    if (replica == NULL || replica->raft.leader != 0 || replica->election_count <= 1)
        return false;
    for (unsigned i = 0; i < replica->raft.config.count; i++) {
        const cake__group_peer_t *peer = cake__replica_peer(replica, replica->raft.config.members[i].id);
        if (peer != NULL && peer->is_up && peer->lateness.is_late)
            return false;
    }
    return true;
}

/* The first `skipped` calls are not examined. */
static void drop_abandoned_calls(cake_group_t *group, cake__group_queue_t *queue, uint32_t skipped)
{
    const cake_groups_t *groups = group->groups;
    const uint64_t new_deadline_ns = cake__groups_after_ms(groups, groups->options.timeout_ms);
    const bool are_all_delayed = is_cut_off(group);
    uint32_t count = 0, awaited = 0;
    CAKE_LIST_FOR_EACH_SAFE(link, &queue->calls)
    {
        cake__group_call_t *call = call_of(link);
        const bool was_sent = count++ < queue->sent_count;
        const bool is_delayed =
            are_all_delayed || call->deadline_ns + CAKE__DELAYED_MS * CAKE_NS_PER_MS <= new_deadline_ns;
        if (count > skipped && call->fn != NULL && call->is_abandoned != NULL &&
            call->is_abandoned(call->arg, is_delayed))
            answer_call(call, was_sent ? CAKE_EUNCERTAIN : CAKE_ENOTENOUGHNODES, cake__slice(NULL, 0));
        if (was_sent)
            awaited += call->fn != NULL;
        else if (call->fn == NULL)
            free_call(call);
    }
    if (awaited == 0 && (queue->sent_count > 0 || cake__list_is_empty(&queue->calls)))
        end_request(queue);
}

/* Abandoned calls are also dropped while there is no leader, because the old leader may return with the same term. */
static void sweep_if_due(cake_group_t *group)
{
    cake__group_calls_t *calls = group->client.calls;
    if (!cake__group_is_due(group, calls->sweep_ns))
        return;
    calls->sweep_ns = cake__group_wake_after(group, SWEEP_MS);
    drop_abandoned_calls(group, &calls->queues[CAKE__GROUP_EXECUTE], 0);
}

/* ---- Sending ----------------------------------------------------------------------------------------------------- */

static uint32_t count_calls(const cake__group_queue_t *queue, uint32_t most)
{
    uint32_t count = 0;
    for (const cake__list_t *link = queue->calls.next; link != &queue->calls && count < most; link = link->next)
        count++;
    return count;
}

/* The queue still has the calls of the request that has just ended. The wait never exceeds the time of that request. */
static void start_gathering(const cake_group_t *group, const cake__group_queue_t *queue)
{
    cake__executor_t *executor = cake__group_executor(group);
    if (executor == NULL)
        return;
    const uint64_t now_ns = group->groups->now_ns,
                   took_ns = now_ns - cake__min_u64(executor->gathering.sent_ns, now_ns);
    const uint32_t count = count_calls(queue, REQUEST_CALLS);
    executor->gathering.count = count < CAKE__GATHER_CALLS || took_ns < GATHER_MIN_NS ? 0 : count - count / 4;
    executor->gathering.until_ns = now_ns + cake__min_u64(took_ns, GATHER_MAX_NS);
}

static bool is_gathering(cake_group_t *group, const cake__group_queue_t *queue)
{
    cake__executor_t *executor = cake__group_executor(group);
    if (executor == NULL || queue->sequence != 0)
        return false;
    cake__gathering_t *gathering = &executor->gathering;
    gathering->sent_ns = group->groups->now_ns;
    return count_calls(queue, gathering->count) < gathering->count && !cake__group_is_due(group, gathering->until_ns);
}

/* Returns whether no request is in flight, and all calls still have slack. */
static bool awaits_company(cake_group_t *group, const cake__group_queue_t *queue)
{
    uint64_t due_ns = CAKE_NEVER;
    for (cake__list_t *link = queue->calls.prev; link != &queue->calls; link = link->prev) {
        const cake__group_call_t *call = call_of(link);
        if (queue->sequence != 0 || call->slack_ms == 0)
            return false;
        const uint64_t called_ns = call->deadline_ns - group->groups->options.timeout_ms * CAKE_NS_PER_MS;
        due_ns = cake__min_u64(due_ns, called_ns + call->slack_ms * CAKE_NS_PER_MS);
    }
    return !cake__group_is_due(group, due_ns);
}

/* Adds the first calls that are not in flight to a new request. */
static void add_calls(cake__group_queue_t *queue, uint64_t most)
{
    cake__group_call_t *call = NULL;
    uint64_t bytes = 0;
    for (cake__list_t *link = link_at(queue, queue->sent_count);
         link != &queue->calls && most-- > 0 && bytes < CAKE__GROUP_BATCH_BYTES; link = link->next) {
        call = call_of(link);
        call->is_repeated = false;
        bytes += call->len;
        queue->sent_count++;
    }
    CAKE_ASSERT(call != NULL);
    call->ends_request = true;
    queue->sent_bytes += bytes;
}

/* Returns NULL if the record cannot be sent. */
static cake__buf_t *begin_request(const cake_group_t *group, cake__group_request_kind_t kind,
                                  cake__group_peer_t *leader, uint64_t sequence)
{
    const cake__group_queue_t *queue = &group->client.calls->queues[kind];
    cake__group_request_t request = {.kind = kind,
                                     .node_id = group->groups->node->id,
                                     .run = group->groups->wal->position.run,
                                     .generation = uses_session(kind) ? group->client.generation : 0,
                                     .sequence = sequence,
                                     .term = queue->sent_term,
                                     .is_windowed = queue->window_end != 0};
    if (kind == CAKE__GROUP_SUBMIT) {
        request.previous_sequence = group->client.previous_sequence;
        request.previous_hash = group->client.previous_hash;
    }
    cake__buf_t *body = cake__group_record_begin(leader, CAKE__GROUP_REQUEST, group->id);
    if (body != NULL)
        cake__group_request_encode(&request, body);
    return body;
}

/* The acknowledgment is a record of its own. A resent request thus equals its original, which stream.c recognizes. */
static void acknowledge_replies(const cake_group_t *group, cake__group_queue_t *queue, cake__group_peer_t *leader)
{
    if (begin_request(group, CAKE__GROUP_EXECUTE, leader, queue->sequence) == NULL)
        return;
    cake__group_record_end(leader);
    queue->result_bytes = 0;
}

/* Writes the requests from the call at this position on. */
static void write_requests(const cake_group_t *group, cake__group_request_kind_t kind, cake__group_peer_t *leader,
                           uint32_t position)
{
    cake__group_queue_t *queue = &group->client.calls->queues[kind];
    cake__list_t *link = link_at(queue, position);
    if (queue->window_end != 0)
        acknowledge_replies(group, queue, leader);
    do {
        cake__buf_t *body = begin_request(group, kind, leader, queue->sequence + position);
        if (body == NULL)
            return;
        for (bool is_complete = queue->sent_count == 0; !is_complete; link = link->next, position++) {
            const cake__group_call_t *call = call_of(link);
            const bool is_dropped = call->fn == NULL && call->is_abandoned != NULL;
            cake__put_string(body, cake__slice(call->data, is_dropped ? 0 : call->len));
            is_complete = call->ends_request;
        }
        cake__group_record_end(leader);
    } while (position < queue->sent_count);
}

static uint64_t transfer_ms(const cake_groups_t *groups, uint64_t bytes)
{
    return bytes < groups->peers->limits.copy_bytes ? 0 : bytes / CAKE__GROUP_BYTES_PER_MS;
}

static void await_reply(cake_group_t *group, cake__group_queue_t *queue)
{
    const uint64_t pause_ms = (uint64_t)RESEND_MS << cake__min_u64(queue->attempts, RESEND_DOUBLES);
    queue->resend_ns = cake__group_wake_after(group, pause_ms + transfer_ms(group->groups, queue->sent_bytes) +
                                                         RESEND_TRIPS * queue->trip_ns / CAKE_NS_PER_MS);
}

/* ---- Windows ----------------------------------------------------------------------------------------------------- */

/* Returns the round trip from this node to a majority of the voters, or 0 if it is unknown. */
static uint64_t quorum_trip_ns(const cake__group_replica_t *replica)
{
    uint64_t nearness[CAKE__RAFT_MEMBERS_MAX] = {0};
    for (unsigned i = 0; i < replica->raft.config.count; i++) {
        const cake__group_peer_t *peer = cake__replica_peer(replica, replica->raft.config.members[i].id);
        nearness[i] = peer != NULL && peer->is_up ? UINT64_MAX - peer->clock.trip_ns : 0;
    }
    const uint64_t value = cake__raft_config_quorum_value(&replica->raft.config, nearness);
    return value == 0 ? 0 : UINT64_MAX - value;
}

/* Returns the round trip if a window pays, or else 0. On a fast network, further requests would only split the batches,
 * and each commit costs the same system calls on all replicas. */
static uint64_t window_trip_ns(const cake_group_t *group, const cake__group_peer_t *leader)
{
    const cake_groups_t *groups = group->groups;
    const cake__group_replica_t *replica = cake__group_active(group);
    const uint64_t trip_ns = cake__max_u64(leader->clock.trip_ns, replica == NULL ? 0 : quorum_trip_ns(replica));
    const bool pays = trip_ns >= groups->peers->limits.long_trip_ns && groups->peers->allows_windows &&
                      cake__node_understands(groups->node, leader->node_id, CAKE__FEATURE_PIPELINES);
    return pays ? cake__min_u64(trip_ns, TRIP_MAX_MS * CAKE_NS_PER_MS) : 0;
}

static void add_to_window(const cake_groups_t *groups, cake__group_queue_t *queue)
{
    add_calls(queue, cake__min_u64(REQUEST_CALLS, queue->window_end - queue->sequence - queue->sent_count));
    queue->extend_ns = groups->now_ns + cake__max_u64(queue->trip_ns / WINDOW_REQUESTS,
                                                      groups->peers->limits.long_trip_ns / SHORTEST_TRIP_REQUESTS);
}

/* The session would mistake the results of a plain request for those of the following numbers, so a gap is needed. */
static void open_window(cake_groups_t *groups, cake__group_queue_t *queue)
{
    queue->sequence += REQUEST_CALLS;
    queue->window_end = groups->last_sequence = queue->sequence + groups->peers->limits.window_calls;
    add_to_window(groups, queue);
}

static bool has_unsent_calls(const cake__group_queue_t *queue)
{
    return !call_of(queue->calls.prev)->ends_request;
}

/* A window that has needed a resend waits for a reply, because its leader may be gone. */
static bool may_extend(cake_group_t *group, const cake__group_queue_t *queue, const cake__group_peer_t *leader)
{
    return has_unsent_calls(queue) && queue->attempts == 0 && queue->sent_count < WINDOW_CALLS &&
           queue->sent_bytes < WINDOW_BYTES && queue->sequence + queue->sent_count < queue->window_end &&
           cake__group_is_due(group, queue->extend_ns) && window_trip_ns(group, leader) != 0;
}

static void advance_window(cake_group_t *group, cake__group_queue_t *queue, cake__group_peer_t *leader)
{
    const cake_groups_t *groups = group->groups;
    const uint64_t sent_bytes = queue->sent_bytes;
    const uint32_t sent_count = queue->sent_count;
    if (!cake__group_peer_can_send(leader)) {
        (void)cake__group_wake_after(group, SEARCH_MIN_MS);
        return;
    }
    if (!may_extend(group, queue, leader)) {
        if (queue->result_bytes >= groups->peers->limits.batch_bytes)
            acknowledge_replies(group, queue, leader);
        return;
    }
    drop_abandoned_calls(group, queue, sent_count);
    if (queue->window_end == 0 || !has_unsent_calls(queue)) {
        cake__group_touch(group);
        return;
    }
    add_to_window(groups, queue);
    write_requests(group, CAKE__GROUP_EXECUTE, leader, sent_count);
    queue->resend_ns += transfer_ms(groups, queue->sent_bytes - sent_bytes) * CAKE_NS_PER_MS;
}

/* Removes the oldest calls from the window. Those that have to be repeated precede the calls that were never sent. */
static void slide_window(cake_group_t *group, cake__group_queue_t *queue, uint32_t count)
{
    cake__list_t *place = NULL;
    for (; count > 0; count--, queue->sent_count--, queue->sequence++) {
        cake__group_call_t *call = call_of(queue->calls.next);
        queue->sent_bytes -= call->len;
        if (call->fn == NULL) {
            free_call(call);
            continue;
        }
        if (place == NULL)
            place = link_at(queue, queue->sent_count);
        while (place != &queue->calls && call_of(place)->is_repeated)
            place = place->next;
        call->ends_request = false;
        call->is_repeated = true;
        cake__list_remove(&call->link);
        cake__list_insert_before(place, &call->link);
    }
    queue->attempts = 0;
    if (queue->sent_count == 0)
        end_request(queue);
    else
        await_reply(group, queue);
}

/* ---- Routing ----------------------------------------------------------------------------------------------------- */

static void form_request(cake_group_t *group, cake__group_request_kind_t kind, const cake__group_peer_t *leader)
{
    cake__group_queue_t *queue = &group->client.calls->queues[kind];
    queue->sequence = ++group->groups->last_sequence;
    if (uses_session(kind) && group->client.generation == 0)
        return;
    queue->trip_ns = kind == CAKE__GROUP_EXECUTE ? window_trip_ns(group, leader) : 0;
    if (queue->trip_ns != 0)
        open_window(group->groups, queue);
    else
        add_calls(queue, uses_session(kind) || kind == CAKE__GROUP_QUERY ? REQUEST_CALLS : 1);
}

static void send_request(cake_group_t *group, cake__group_request_kind_t kind, cake__group_peer_t *leader,
                         uint64_t term)
{
    cake__group_queue_t *queue = &group->client.calls->queues[kind];
    if (queue->sent_term == term && !cake__group_is_due(group, queue->resend_ns)) {
        if (queue->window_end != 0)
            advance_window(group, queue, leader);
        return;
    }
    if (kind == CAKE__GROUP_EXECUTE &&
        (term < queue->sent_term || awaits_company(group, queue) || is_gathering(group, queue)))
        return;
    /* A leader of an earlier version cannot tell which calls of a window have run. */
    if (queue->window_end != 0 && cake__downgrade_rejects_windows(leader)) {
        answer_sent_calls(queue, CAKE_EUNCERTAIN);
        end_request(queue);
    }
    if (kind == CAKE__GROUP_EXECUTE && queue->sent_term != term && cake__group_peer_can_send(leader))
        drop_abandoned_calls(group, queue, 0);
    if (cake__list_is_empty(&queue->calls))
        return;
    if (!cake__group_peer_can_send(leader)) {
        (void)cake__group_wake_after(group, SEARCH_MIN_MS);
        return;
    }
    if (queue->sequence == 0)
        form_request(group, kind, leader);
    queue->attempts = queue->sent_term == term ? queue->attempts + 1 : 0;
    queue->sent_term = term;
    write_requests(group, kind, leader, 0);
    await_reply(group, queue);
    if (queue->window_end != 0)
        advance_window(group, queue, leader);
}

/* The pause between searches is a quarter of the time that the oldest call has waited. */
static void search_leader(cake_group_t *group, uint64_t called_ns)
{
    const uint64_t now_ns = group->groups->now_ns;
    const uint64_t waited_ms = (now_ns - cake__min_u64(called_ns, now_ns)) / CAKE_NS_PER_MS;
    cake__group_calls_t *calls = group->client.calls;
    if ((group->id == 0 && group->lookup != CAKE__LOOKUP_IDLE) || !cake__group_is_due(group, calls->search_ns))
        return;
    calls->search_ns = cake__group_wake_after(group, cake__min_u64(SEARCH_MIN_MS + waited_ms / 4, SEARCH_MAX_MS));
    if (group->id == 0 || waited_ms >= RECHECK_MS)
        cake__group_look_up(group);
    if (group->id != 0)
        cake__group_locate(group, NULL);
}

static void route_request(cake_group_t *group, cake__group_request_kind_t kind, uint64_t called_ns)
{
    const cake__group_replica_t *replica = cake__group_active(group);
    const cake__group_client_t *client = &group->client;
    if (replica != NULL && replica->raft.leader != 0) {
        send_request(group, kind, cake__replica_peer(replica, replica->raft.leader), replica->raft.hard.term);
        return;
    }
    cake__group_peer_t *leader = cake__group_peer_find(group->groups, client->leader);
    const bool is_direct = cake__group_peer_is_prompt(leader);
    if (client->leader != 0)
        send_request(group, kind, is_direct ? leader : cake__group_peer_find(group->groups, client->relay),
                     client->leader_term);
    if (kind == CAKE__GROUP_EXECUTE && (client->leader == 0 || !cake__feed_state(group).hears_leader))
        sweep_if_due(group);
    /* A replica may not know that it has been removed, and a relay that its leader has failed. */
    if (!is_direct)
        search_leader(group, called_ns);
}

static void advance_queue(cake_group_t *group, cake__group_request_kind_t kind)
{
    const cake_groups_t *groups = group->groups;
    cake__group_queue_t *queue = &group->client.calls->queues[kind];
    if (group->is_split && (kind == CAKE__GROUP_SUBMIT || kind == CAKE__GROUP_DELETE))
        (void)fail_calls(queue, CAKE_NEVER, CAKE_ECONFLICT);
    const uint64_t grace_ns = kind == CAKE__GROUP_EXECUTE && cake__groups_are_patient(groups)
                                  ? cake__min_u64(GRACE_MS * CAKE_NS_PER_MS, groups->now_ns)
                                  : 0;
    if (grace_ns != 0)
        (void)cake__group_is_due(group, groups->peers->patient_ns);
    const uint64_t deadline_ns = fail_calls(queue, groups->now_ns - grace_ns, CAKE_ENOTENOUGHNODES);
    const uint64_t called_ns = deadline_ns - groups->options.timeout_ms * CAKE_NS_PER_MS;
    if (deadline_ns == CAKE_NEVER || cake__group_is_due(group, deadline_ns + grace_ns))
        return;
    /* Without the check, a deletion could succeed on an earlier incarnation and leave the current one alone. */
    if (kind == CAKE__GROUP_DELETE && group->id != 0 && group->confirmed_ns < called_ns)
        cake__group_recheck(group);
    else
        route_request(group, kind, called_ns);
}

void cake__group_client_advance(cake_group_t *group)
{
    cake__group_client_t *client = &group->client;
    bool has_calls = false;
    cake__feed_advance(group);
    if (group->has_kind_conflict)
        cake__group_client_fail(group, CAKE_ECONFLICT);
    else
        admit_calls(group);
    if (client->calls == NULL)
        return;
    for (cake__group_request_kind_t kind = 0; kind < CAKE__GROUP_REQUEST_KINDS; kind++) {
        if (cake__list_is_empty(&client->calls->queues[kind].calls))
            continue;
        advance_queue(group, kind);
        has_calls |= !cake__list_is_empty(&client->calls->queues[kind].calls);
    }
    if (!has_calls) {
        cake__free(group->groups->alloc, client->calls);
        client->calls = NULL;
    }
}

/* ---- Replies ----------------------------------------------------------------------------------------------------- */

/* A reply without results means that this run does not own the session. If another run holds the generation that this
 * run has claimed, the commands have never run. Any other generation leaves their outcome unknown. */
static void claim_session(cake__group_client_t *client, cake__group_queue_t *queue, const cake__group_reply_t *reply)
{
    if (reply->generation != client->generation)
        answer_sent_calls(queue, CAKE_EUNCERTAIN);
    client->generation = reply->generation + 1;
}

/* Returns the number of calls that have had a result. */
static uint32_t deliver_results(cake__group_queue_t *queue, cake_slice_t bytes)
{
    cake__reader_t results = cake__reader(bytes.data, bytes.len);
    cake__list_t *link = queue->calls.next;
    uint32_t count = 0;
    for (; count < queue->sent_count && cake__reader_left(&results) > 0; count++, link = link->next) {
        const int err = (int32_t)cake__get_u32(&results);
        const size_t len = cake__get_u32(&results);
        const cake_slice_t result = cake__slice(cake__get_bytes(&results, len), len);
        if (err != CAKE__GROUP_REPEAT || call_of(link)->kind != CAKE__GROUP_EXECUTE)
            answer_call(call_of(link), err == CAKE__GROUP_REFERS ? CAKE_EUNCERTAIN : err, result);
    }
    return count;
}

/* The log omits long results. It often reaches a busy follower before the leader's reply does, so a window that used
 * the log could repeat a read forever. The next leader answers from the session instead. */
static bool is_awaited(const cake__group_queue_t *queue, const cake__group_reply_t *reply)
{
    return queue->sequence == reply->sequence &&
           (reply->term == 0 ? queue->window_end == 0 : reply->term == queue->sent_term);
}

void cake__group_client_receive(cake_group_t *group, const cake__group_reply_t *reply)
{
    cake__group_client_t *client = &group->client;
    if (client->calls == NULL || reply->run != group->groups->wal->position.run || reply->sequence == 0)
        return;
    for (size_t kind = 0; kind < CAKE__GROUP_REQUEST_KINDS; kind++) {
        cake__group_queue_t *queue = &client->calls->queues[kind];
        if (!is_awaited(queue, reply))
            continue;
        if (uses_session((cake__group_request_kind_t)kind) && reply->results.len == 0) {
            claim_session(client, queue, reply);
        } else if (kind == CAKE__GROUP_SUBMIT) {
            client->previous_sequence = reply->sequence;
            client->previous_hash = cake__group_checksum(reply->results, 0);
        }
        if (kind == CAKE__GROUP_EXECUTE && queue->window_end == 0)
            start_gathering(group, queue);
        const uint32_t count = deliver_results(queue, reply->results);
        queue->result_bytes += reply->results.len;
        if (queue->window_end != 0 && count > 0)
            slide_window(group, queue, count);
        else
            end_request(queue);
        cake__group_touch(group);
    }
}
