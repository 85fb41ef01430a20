/* slots.c implements slots.h. */
#include "group/executor/slots.h"

/* A node can restart any number of times in one term. The leader keeps the slots of this many runs of each node, and so
 * assumes that a copy of a request is not still in transit after its node has restarted that often. */
#define RUNS_KEPT  4u
#define ABRIDGE_MS 5000u
/* A window pauses while its unacknowledged replies have this many batches. Another node gets less than its stream
 * carries in one round trip, so that the replies do not delay the entries. This node gets what its outbox holds. */
#define REMOTE_BATCHES 3u
#define LOCAL_BATCHES  16u

static cake__kept_reply_t *reply_of(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__kept_reply_t, link);
}

/* ---- The list of slots ------------------------------------------------------------------------------------------- */

static cake__group_slot_t *find_slot(const cake__group_replica_t *replica, const cake__group_request_t *request)
{
    cake__group_slot_t *slot = replica->speculation->slots;
    while (slot != NULL && (slot->node_id != request->node_id || slot->run != request->run))
        slot = slot->next;
    return slot;
}

/* Forgets the calls before this number. A client acknowledges only the replies that it has received, so a number below
 * the end of the slot concerns no request. Any other number means that the client has given up all earlier calls. */
static void acknowledge(const cake__group_replica_t *replica, cake__group_slot_t *slot, uint64_t sequence)
{
    const cake_alloc_t *alloc = replica->group->groups->alloc;
    slot->oldest = sequence;
    while (!cake__list_is_empty(&slot->replies) && reply_of(slot->replies.next)->end <= sequence) {
        cake__kept_reply_t *reply = reply_of(cake__list_pop_front(&slot->replies));
        slot->reply_bytes -= reply->results.len;
        cake__buf_free(&reply->results);
        cake__buf_free(&reply->abridged);
        cake__free(alloc, reply);
    }
    if (sequence < slot->end)
        return;
    for (cake__list_t *link; (link = cake__list_pop_front(&slot->requests)) != NULL;)
        cake__free(alloc, CAKE_CONTAINER_OF(link, cake__queued_request_t, link));
    cake__list_remove(&slot->ready_link);
    slot->running = NULL;
    slot->end = sequence;
}

static void drop_slot(const cake__group_replica_t *replica, cake__group_slot_t **link)
{
    cake__group_slot_t *slot = *link;
    *link = slot->next;
    acknowledge(replica, slot, UINT64_MAX);
    cake__free(replica->group->groups->alloc, slot);
}

/* The newest slot is the first one in the list. */
static cake__group_slot_t *add_slot(cake__group_replica_t *replica, const cake__group_request_t *request)
{
    cake__group_slot_t **link = &replica->speculation->slots;
    for (unsigned runs = 0; *link != NULL && ((*link)->node_id != request->node_id || ++runs < RUNS_KEPT);)
        link = &(*link)->next;
    if (*link != NULL)
        drop_slot(replica, link);
    cake__group_slot_t *slot = cake__malloc(replica->group->groups->alloc, sizeof *slot);
    if (slot == NULL)
        return NULL;
    *slot = (cake__group_slot_t){.next = replica->speculation->slots, .node_id = request->node_id, .run = request->run};
    cake__list_init(&slot->ready_link);
    cake__list_init(&slot->requests);
    cake__list_init(&slot->replies);
    replica->speculation->slots = slot;
    return slot;
}

void cake__replica_drop_slots(cake__group_replica_t *replica)
{
    while (replica->speculation != NULL && replica->speculation->slots != NULL)
        drop_slot(replica, &replica->speculation->slots);
}

/* ---- Requests ---------------------------------------------------------------------------------------------------- */

static void enlist_if_ready(const cake__group_replica_t *replica, cake__group_slot_t *slot)
{
    const cake_groups_t *groups = replica->group->groups;
    const size_t batches = slot->node_id == groups->node->id ? LOCAL_BATCHES : REMOTE_BATCHES;
    if (!cake__list_is_linked(&slot->ready_link) && slot->running == NULL && !cake__list_is_empty(&slot->requests) &&
        slot->reply_bytes < batches * groups->peers->limits.batch_bytes)
        cake__list_push_back(&replica->speculation->ready_slots, &slot->ready_link);
}

/* Consumes at most this many items, and returns their number. */
static uint64_t skip_items(cake__reader_t *items, uint64_t most)
{
    uint64_t count = 0;
    for (; count < most && items->err == 0 && cake__reader_left(items) > 0; count++)
        (void)cake__get_string(items, CAKE__EXECUTED_LARGE_ITEM_MAX);
    return count;
}

/* Without memory, the request counts as lost. */
static void queue_request(const cake__group_replica_t *replica, cake__group_slot_t *slot,
                          const cake__group_request_t *request, uint64_t count)
{
    cake__queued_request_t *queued = cake__malloc(replica->group->groups->alloc, sizeof *queued + request->items.len);
    if (queued == NULL)
        return;
    *queued = (cake__queued_request_t){.request = *request, .end = request->sequence + count};
    if (request->items.len > 0)
        memcpy(queued->items, request->items.data, request->items.len);
    queued->request.items.data = queued->items;
    cake__list_init(&queued->link);
    cake__list_push_back(&slot->requests, &queued->link);
    slot->end = queued->end;
}

static void repeat_replies(const cake__group_replica_t *replica, const cake__group_slot_t *slot)
{
    CAKE_LIST_FOR_EACH(link, &slot->replies)
    {
        reply_of(link)->is_sent &= reply_of(link)->resend_ns > replica->group->groups->now_ns;
    }
}

void cake__slots_receive(cake__group_replica_t *replica, const cake__group_request_t *request)
{
    cake__reader_t items = cake__reader(request->items.data, request->items.len);
    const uint64_t count = request->is_windowed ? skip_items(&items, UINT64_MAX) : 1;
    cake__group_slot_t *slot = find_slot(replica, request);
    if (items.err != 0 || request->sequence >= UINT64_MAX - count ||
        (slot == NULL && (slot = add_slot(replica, request)) == NULL))
        return;
    if ((!request->is_windowed || count == 0) && request->sequence > slot->oldest)
        acknowledge(replica, slot, request->sequence);
    if (count > 0 && request->sequence == slot->end)
        queue_request(replica, slot, request, count);
    else if (count > 0 && request->sequence == slot->oldest)
        repeat_replies(replica, slot);
    enlist_if_ready(replica, slot);
    cake__group_touch(replica->group);
}

size_t cake__slots_count_ready(const cake__group_replica_t *replica)
{
    size_t count = 0;
    CAKE_LIST_FOR_EACH(link, &replica->speculation->ready_slots)
    {
        count++;
    }
    return count;
}

cake__group_slot_t *cake__slots_next_ready(const cake__group_replica_t *replica)
{
    cake__list_t *ready = &replica->speculation->ready_slots;
    CAKE_ASSERT(!cake__list_is_empty(ready));
    cake__group_slot_t *slot = CAKE_CONTAINER_OF(ready->next, cake__group_slot_t, ready_link);
    const uint64_t turn = replica->group->groups->turn_count;
    if (!CAKE_CONTAINER_OF(slot->requests.next, cake__queued_request_t, link)->request.is_windowed)
        return slot;
    if (slot->turn != turn) {
        slot->turn = turn;
        return slot;
    }
    cake__list_push_back(ready, cake__list_pop_front(ready));
    cake__group_touch(replica->group);
    return NULL;
}

cake__group_slot_t *cake__slots_find_running(const cake__group_replica_t *replica, const cake__queued_request_t *queued)
{
    cake__group_slot_t *slot = find_slot(replica, &queued->request);
    return slot != NULL && slot->running == queued ? slot : NULL;
}

cake__queued_request_t *cake__slot_start(cake__group_slot_t *slot)
{
    CAKE_ASSERT(slot->running == NULL && !cake__list_is_empty(&slot->requests));
    cake__queued_request_t *queued =
        CAKE_CONTAINER_OF(cake__list_pop_front(&slot->requests), cake__queued_request_t, link);
    cake__list_remove(&slot->ready_link);
    slot->running = queued;
    return queued;
}

void cake__slot_finish(cake__group_replica_t *replica, cake__group_slot_t *slot, cake__queued_request_t *queued,
                       cake__kept_reply_t *reply)
{
    cake__group_request_t *request = &queued->request;
    CAKE_ASSERT(slot->running == queued);
    slot->running = NULL;
    if (reply != NULL) {
        CAKE_ASSERT(reply->sequence == request->sequence && reply->end > reply->sequence && reply->end <= queued->end);
        cake__list_init(&reply->link);
        cake__list_push_back(&slot->replies, &reply->link);
        slot->reply_bytes += reply->results.len;
    }
    if (reply != NULL && reply->end == queued->end) {
        cake__free(replica->group->groups->alloc, queued);
    } else {
        cake__reader_t items = cake__reader(request->items.data, request->items.len);
        request->sequence += skip_items(&items, reply == NULL ? 0 : reply->end - reply->sequence);
        request->items = cake__group_get_rest(&items);
        cake__list_push_front(&slot->requests, &queued->link);
    }
    enlist_if_ready(replica, slot);
}

/* ---- Replies ----------------------------------------------------------------------------------------------------- */

uint64_t cake__slot_list_unlogged(const cake__group_slot_t *slot, cake__buf_t *out)
{
    cake__list_t *link = slot->replies.prev;
    uint64_t count = 0;
    while (link != &slot->replies && reply_of(link)->is_unlogged)
        link = link->prev;
    for (link = link->next; link != &slot->replies; link = link->next) {
        const cake__kept_reply_t *reply = reply_of(link);
        const cake__buf_t *results = reply->abridged.data != NULL ? &reply->abridged : &reply->results;
        cake__put_bytes(out, results->data, results->len);
        count += reply->end - reply->sequence;
    }
    return count;
}

void cake__slot_mark_logged(cake__group_slot_t *slot)
{
    for (cake__list_t *link = slot->replies.prev; link != &slot->replies && reply_of(link)->is_unlogged;
         link = link->prev)
        reply_of(link)->is_unlogged = false;
}

static void send_reply(const cake__group_replica_t *replica, const cake__group_slot_t *slot, cake__kept_reply_t *reply)
{
    const cake_groups_t *groups = replica->group->groups;
    const size_t len = reply->results.len;
    const bool is_large = len >= groups->peers->limits.copy_bytes;
    reply->is_sent = true;
    reply->resend_ns = is_large ? cake__groups_after_ms(groups, len / CAKE__GROUP_BYTES_PER_MS / 4) : 0;
    reply->abridge_ns = cake__groups_after_ms(groups, ABRIDGE_MS);
    cake__group_send_reply(replica->group,
                           &(cake__group_reply_t){slot->node_id, slot->run, reply->sequence, reply->generation,
                                                  cake__buf_slice(&reply->results), reply->barrier.term});
}

/* The window stays paused until the client's next message, even if the slot has room now. */
static void abridge_if_due(cake_group_t *group, cake__group_slot_t *slot, cake__kept_reply_t *reply)
{
    if (reply->abridged.data == NULL || !cake__group_is_due(group, reply->abridge_ns))
        return;
    slot->reply_bytes -= reply->results.len - reply->abridged.len;
    cake__buf_free(&reply->results);
    reply->results = reply->abridged;
    reply->abridged = (cake__buf_t){.data = NULL};
}

/* A client accepts the replies only in their order. */
void cake__slots_send_replies(cake__group_replica_t *replica)
{
    const uint64_t confirmed = cake__raft_confirmed_round(&replica->raft);
    for (cake__group_slot_t *slot = replica->speculation->slots; slot != NULL; slot = slot->next) {
        CAKE_LIST_FOR_EACH(link, &slot->replies)
        {
            cake__kept_reply_t *reply = reply_of(link);
            if (reply->barrier.round > confirmed || reply->barrier.index > replica->raft.commit)
                break;
            if (!reply->is_sent)
                send_reply(replica, slot, reply);
            abridge_if_due(replica->group, slot, reply);
        }
    }
}
