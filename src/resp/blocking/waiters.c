#include "resp/blocking/waiters.h"

#include "base/bytes.h"

#define DEFERRAL_NS (CAKE__DEFERRAL_MS * UINT64_C(1000000))

typedef struct awaited_key {
    cake__list_t link;
    cake__list_t queues;
    cake_slice_t name; /* The bytes follow the struct. */
} awaited_key_t;

/* Tokens and doubts are numbered, so that an attempt can void exactly those that are older than the attempt. */
typedef struct queue {
    awaited_key_t *key;
    cake__list_t link;
    cake__list_t ready_link;
    cake__list_t deferring_link;
    cake__list_t places; /* The list is never empty. */

    unsigned db;
    cake__key_kind_t kind;
    bool is_broadcast;
    cake_slice_t group; /* The bytes follow the struct. */

    uint64_t arrived;  /* The next dispatch issues or defers the tokens of this many elements. */
    uint64_t issued;   /* The queue has received this many tokens. */
    uint64_t spent;    /* The tokens up to this number have been handed out or voided. */
    uint64_t doubts;   /* The queue has had this many doubts. */
    uint64_t resolved; /* An attempt has found nothing after the doubt with this number. */
    uint64_t probes;   /* While a doubt is open, the next round wakes at least this many waiters. */
    bool is_expecting;

    uint64_t rank;     /* The node defers the elements for this many attempts of other nodes. */
    uint64_t deferred; /* This many tokens are issued at due_ns. */
    uint64_t due_ns;

    bool has_cursor;
    uint64_t cursor[2]; /* The consumer group has delivered the entries up to this ID. */
} queue_t;

typedef struct cake__place {
    cake__list_t link;
    queue_t *queue;
    cake__waiter_t *waiter;
    uint64_t tokens;
    uint64_t issued; /* The queue had this many tokens, and this many doubts, when the latest attempt began. */
    uint64_t doubts;
} place_t;

static awaited_key_t *key_at(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, awaited_key_t, link);
}

static queue_t *queue_at(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, queue_t, link);
}

static place_t *place_at(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, place_t, link);
}

static bool is_consumer_group(const queue_t *queue)
{
    return queue->kind == CAKE__KEY_STREAM && !queue->is_broadcast;
}

static bool is_in_doubt(const queue_t *queue)
{
    return queue->resolved < queue->doubts;
}

static void schedule(cake__waiters_t *waiters, queue_t *queue)
{
    if ((queue->arrived > 0 || queue->spent < queue->issued || is_in_doubt(queue) || queue->is_expecting) &&
        !cake__list_is_linked(&queue->ready_link))
        cake__list_push_back(&waiters->ready, &queue->ready_link);
}

/* ---- Keys and queues --------------------------------------------------------------------------------------------- */

void cake__waiters_init(cake__waiters_t *waiters, const cake_alloc_t *alloc, void (*wake)(cake__waiter_t *waiter))
{
    *waiters = (cake__waiters_t){.alloc = alloc, .wake = wake};
    cake__map_init_unordered(&waiters->by_name, alloc);
    cake__list_init(&waiters->keys);
    cake__list_init(&waiters->ready);
    cake__list_init(&waiters->deferring);
    cake__list_init(&waiters->stalling);
}

void cake__waiters_free(cake__waiters_t *waiters)
{
    CAKE_ASSERT(!cake__waiters_exist(waiters));
    cake__map_free(&waiters->by_name);
}

size_t cake__waiters_count_group_keys(const cake__waiters_t *waiters)
{
    size_t count = 0;
    CAKE_LIST_FOR_EACH(key_link, &waiters->keys)
    {
        bool has_group = false;
        CAKE_LIST_FOR_EACH(link, &key_at(key_link)->queues)
        has_group |= is_consumer_group(queue_at(link));
        count += has_group;
    }
    return count;
}

static cake_slice_t copy_name(void *to, cake_slice_t name)
{
    if (name.len > 0)
        memcpy(to, name.data, name.len);
    return cake__slice(to, name.len);
}

static awaited_key_t *open_key(cake__waiters_t *waiters, cake_slice_t name)
{
    awaited_key_t *key = cake__map_get(&waiters->by_name, name);
    if (key != NULL || (key = cake__malloc(waiters->alloc, sizeof *key + name.len)) == NULL)
        return key;
    key->name = copy_name(key + 1, name);
    if (cake__map_put(&waiters->by_name, key->name, key) != 0) {
        cake__free(waiters->alloc, key);
        return NULL;
    }
    cake__list_init(&key->link);
    cake__list_init(&key->queues);
    cake__list_push_back(&waiters->keys, &key->link);
    return key;
}

static void free_key_if_unused(cake__waiters_t *waiters, awaited_key_t *key)
{
    if (!cake__list_is_empty(&key->queues))
        return;
    (void)cake__map_remove(&waiters->by_name, key->name);
    cake__list_remove(&key->link);
    cake__free(waiters->alloc, key);
}

static queue_t *find_queue(awaited_key_t *key, unsigned db, const cake__wait_t *wait)
{
    CAKE_LIST_FOR_EACH(link, &key->queues)
    {
        queue_t *queue = queue_at(link);
        if (queue->db == db && queue->kind == wait->kind && queue->is_broadcast == (wait->most == 0) &&
            cake__slice_equal(queue->group, wait->group))
            return queue;
    }
    return NULL;
}

cake_slice_t cake__awaited_key(const cake__waiters_t *waiters, cake_slice_t key)
{
    return ((const awaited_key_t *)cake__map_get(&waiters->by_name, key))->name;
}

bool cake__waiters_precede(const cake__waiters_t *waiters, unsigned db, const cake__wait_t *wait)
{
    for (size_t i = 0; i < wait->key_count; i++) {
        awaited_key_t *key = cake__map_get(&waiters->by_name, wait->keys[i]);
        const queue_t *queue = key == NULL ? NULL : find_queue(key, db, wait);
        if (queue == NULL || place_at(queue->places.prev)->waiter->state != CAKE__WAITER_ASLEEP)
            return false;
    }
    return wait->most > 0;
}

static queue_t *open_queue(cake__waiters_t *waiters, unsigned db, cake_slice_t name, const cake__wait_t *wait)
{
    awaited_key_t *key = open_key(waiters, name);
    queue_t *queue = key == NULL ? NULL : find_queue(key, db, wait);
    if (key == NULL || queue != NULL)
        return queue;
    queue = cake__malloc(waiters->alloc, sizeof *queue + wait->group.len);
    if (queue == NULL) {
        free_key_if_unused(waiters, key);
        return NULL;
    }
    *queue = (queue_t){.key = key, .db = db, .kind = wait->kind, .is_broadcast = wait->most == 0, .probes = 1};
    queue->group = copy_name(queue + 1, wait->group);
    cake__list_init(&queue->link);
    cake__list_init(&queue->ready_link);
    cake__list_init(&queue->deferring_link);
    cake__list_init(&queue->places);
    cake__list_push_back(&key->queues, &queue->link);
    return queue;
}

static void free_queue(cake__waiters_t *waiters, queue_t *queue)
{
    cake__list_remove(&queue->link);
    cake__list_remove(&queue->ready_link);
    cake__list_remove(&queue->deferring_link);
    free_key_if_unused(waiters, queue->key);
    cake__free(waiters->alloc, queue);
}

/* ---- Changes ----------------------------------------------------------------------------------------------------- */

static void raise_doubt(queue_t *queue)
{
    queue->doubts++;
    queue->has_cursor = false;
}

/* Every delivery moves the cursor of its group forward. XGROUP SETID can move it back, before any number of entries. */
static void move_cursor(queue_t *queue, const uint64_t cursor[2])
{
    const bool moves_back = cursor[0] != queue->cursor[0] ? cursor[0] < queue->cursor[0] : cursor[1] < queue->cursor[1];
    if (!queue->has_cursor || moves_back)
        raise_doubt(queue);
    queue->has_cursor = true;
    memcpy(queue->cursor, cursor, sizeof queue->cursor);
}

static void signal_queue(queue_t *queue, const cake__signal_t *signal)
{
    switch (signal->type) {
    case CAKE__SIGNAL_ELEMENTS:
        if (signal->kind == CAKE__KEY_NONE || signal->kind == queue->kind)
            *(signal->is_urgent || queue->is_broadcast ? &queue->issued : &queue->arrived) += signal->count;
        break;
    case CAKE__SIGNAL_REPLACED:
        raise_doubt(queue);
        break;
    case CAKE__SIGNAL_DELETED: /* XREADGROUP fails without its group. The other commands continue to wait. */
        if (is_consumer_group(queue))
            raise_doubt(queue);
        break;
    case CAKE__SIGNAL_CURSOR:
        if (is_consumer_group(queue) && cake__slice_equal(queue->group, signal->group))
            move_cursor(queue, signal->cursor);
        break;
    }
}

static void signal_key(cake__waiters_t *waiters, awaited_key_t *key, uint32_t dbs, const cake__signal_t *signal)
{
    CAKE_LIST_FOR_EACH(link, &key->queues)
    {
        if ((dbs >> queue_at(link)->db & 1) == 0)
            continue;
        signal_queue(queue_at(link), signal);
        schedule(waiters, queue_at(link));
    }
}

void cake__waiters_signal(cake__waiters_t *waiters, const cake__signal_t *signal)
{
    awaited_key_t *key = cake__waiters_exist(waiters) ? cake__map_get(&waiters->by_name, signal->key) : NULL;
    if (key != NULL)
        signal_key(waiters, key, 1u << signal->db, signal);
}

/* The waiters of another node may rank first, and must then get the element. */
void cake__waiters_expect(cake__waiters_t *waiters, unsigned db, cake_slice_t name)
{
    awaited_key_t *key = cake__map_get(&waiters->by_name, name);
    if (key == NULL)
        return;
    CAKE_LIST_FOR_EACH(link, &key->queues)
    {
        queue_t *queue = queue_at(link);
        if (queue->db != db || queue->is_broadcast || queue->rank > 0 || queue->deferred > 0 ||
            place_at(queue->places.next)->waiter->state != CAKE__WAITER_ASLEEP)
            continue;
        waiters->needs_early_dispatch = queue->is_expecting = true;
        schedule(waiters, queue);
    }
}

void cake__waiters_doubt_all(cake__waiters_t *waiters, uint32_t dbs)
{
    CAKE_LIST_FOR_EACH(link, &waiters->keys)
    signal_key(waiters, key_at(link), dbs, &(cake__signal_t){.type = CAKE__SIGNAL_REPLACED});
}

/* ---- Rounds ------------------------------------------------------------------------------------------------------ */

static void wake(cake__waiters_t *waiters, cake__waiter_t *waiter)
{
    waiter->state = CAKE__WAITER_AWAKE;
    waiter->round = waiters->round;
    waiters->wakeups++;
    waiters->wake(waiter);
}

static void return_tokens(cake__waiters_t *waiters, place_t *place)
{
    place->queue->issued += place->tokens;
    place->tokens = 0;
    schedule(waiters, place->queue);
}

/* Each node that ranks before this node is left as many elements as one attempt takes. */
static void issue_or_defer(cake__waiters_t *waiters, queue_t *queue, uint64_t now_ns)
{
    const uint64_t appetite = place_at(queue->places.next)->waiter->appetite;
    for (; queue->rank > 0 && queue->arrived > 0; queue->rank--) {
        const uint64_t share = cake__min_u64(queue->arrived, appetite);
        queue->deferred += share;
        queue->arrived -= share;
    }
    queue->issued += queue->arrived;
    queue->arrived = 0;
    if (queue->deferred > 0 && !cake__list_is_linked(&queue->deferring_link)) {
        queue->due_ns = now_ns + DEFERRAL_NS;
        cake__list_push_back(&waiters->deferring, &queue->deferring_link);
    }
}

static void run_round(cake__waiters_t *waiters, queue_t *queue)
{
    const uint64_t least = is_in_doubt(queue) ? queue->probes : queue->is_expecting;
    uint64_t count = 0, round_path = 0;
    queue->is_expecting = false;
    for (cake__list_t *link = queue->places.next;
         link != &queue->places && (queue->spent < queue->issued || count < least); link = link->next) {
        place_t *place = place_at(link);
        cake__waiter_t *waiter = place->waiter;
        if (waiter->state == CAKE__WAITER_AWAKE && waiter->round != waiters->round)
            break;
        if (waiter->state == CAKE__WAITER_STALLED)
            continue;
        const uint64_t path = waiter->find_path == NULL ? 0 : waiter->find_path(waiter);
        if (count > 0 && path != round_path)
            break;
        round_path = path;
        count++;
        if (waiter->state != CAKE__WAITER_ASLEEP)
            continue;
        place->tokens = cake__min_u64(queue->issued - queue->spent, waiter->appetite);
        queue->spent += place->tokens;
        waiter->is_early = place->tokens == 0 && !is_in_doubt(queue);
        wake(waiters, waiter);
    }
    if (is_in_doubt(queue) && count >= least)
        queue->probes *= 2;
}

static bool has_missed_change(const place_t *place)
{
    return place->issued < place->queue->issued || place->doubts < place->queue->doubts;
}

/* A reader that is awake repeats the check in cake__waiter_sleep. */
static void wake_readers(cake__waiters_t *waiters, queue_t *queue)
{
    queue->spent = queue->issued;
    queue->resolved = queue->doubts;
    CAKE_LIST_FOR_EACH(link, &queue->places)
    {
        if (place_at(link)->waiter->state == CAKE__WAITER_ASLEEP && has_missed_change(place_at(link)))
            wake(waiters, place_at(link)->waiter);
    }
}

static void pass_stalled_waiters(cake__waiters_t *waiters)
{
    for (cake__list_t *link; (link = cake__list_pop_front(&waiters->stalling)) != NULL;) {
        cake__waiter_t *waiter = CAKE_CONTAINER_OF(link, cake__waiter_t, stall_link);
        if (waiter->state != CAKE__WAITER_AWAKE)
            continue;
        waiter->state = CAKE__WAITER_STALLED;
        for (size_t i = 0; i < waiter->place_count; i++)
            return_tokens(waiters, &waiter->places[i]);
    }
}

static queue_t *first_deferring(const cake__waiters_t *waiters)
{
    return cake__list_is_empty(&waiters->deferring)
               ? NULL
               : CAKE_CONTAINER_OF(waiters->deferring.next, queue_t, deferring_link);
}

uint64_t cake__waiters_dispatch(cake__waiters_t *waiters, uint64_t now_ns)
{
    queue_t *queue;
    waiters->round++;
    waiters->needs_early_dispatch = false;
    while ((queue = first_deferring(waiters)) != NULL && queue->due_ns <= now_ns) {
        cake__list_remove(&queue->deferring_link);
        queue->issued += queue->deferred;
        queue->deferred = 0;
        schedule(waiters, queue);
    }
    for (pass_stalled_waiters(waiters); !cake__list_is_empty(&waiters->ready); pass_stalled_waiters(waiters)) {
        queue = CAKE_CONTAINER_OF(cake__list_pop_front(&waiters->ready), queue_t, ready_link);
        issue_or_defer(waiters, queue, now_ns);
        (queue->is_broadcast ? wake_readers : run_round)(waiters, queue);
    }
    queue = first_deferring(waiters);
    return queue == NULL ? UINT64_MAX : queue->due_ns;
}

/* ---- Waiters ----------------------------------------------------------------------------------------------------- */

void cake__waiter_init(cake__waiter_t *waiter)
{
    *waiter = (cake__waiter_t){.state = CAKE__WAITER_IDLE};
    cake__list_init(&waiter->stall_link);
}

/* An older queue has received all signals, so it covers a stale attempt. Only a reader depends on its own attempt. */
bool cake__waiter_join(cake__waiters_t *waiters, cake__waiter_t *waiter, unsigned db, const cake__wait_t *wait,
                       bool is_stale)
{
    CAKE_ASSERT(waiter->state == CAKE__WAITER_IDLE && wait->key_count > 0);
    if ((waiter->places = cake__calloc(waiters->alloc, wait->key_count, sizeof *waiter->places)) == NULL)
        return false;
    waiter->state = CAKE__WAITER_ASLEEP;
    waiter->appetite = wait->most;
    for (size_t i = 0; i < wait->key_count; i++) {
        queue_t *queue = open_queue(waiters, db, wait->keys[i], wait);
        if (queue == NULL) {
            cake__waiter_leave(waiters, waiter, cake__slice(NULL, 0));
            return false;
        }
        place_t *place = &waiter->places[waiter->place_count++];
        *place = (place_t){.queue = queue, .waiter = waiter, .issued = queue->issued, .doubts = queue->doubts};
        if (is_stale && !queue->is_broadcast && cake__list_is_empty(&queue->places))
            raise_doubt(queue);
        cake__list_init(&place->link);
        cake__list_push_back(&queue->places, &place->link);
        schedule(waiters, queue);
    }
    if (is_stale && wait->most == 0)
        waiter->state = CAKE__WAITER_AWAKE;
    return true;
}

void cake__waiter_begin_attempt(cake__waiter_t *waiter)
{
    if (waiter->state == CAKE__WAITER_IDLE)
        return;
    waiter->state = CAKE__WAITER_AWAKE;
    for (place_t *place = waiter->places; place < waiter->places + waiter->place_count; place++) {
        place->issued = place->queue->issued;
        place->doubts = place->queue->doubts;
    }
}

void cake__waiter_sleep(cake__waiters_t *waiters, cake__waiter_t *waiter)
{
    if (waiter->state == CAKE__WAITER_IDLE)
        return;
    waiter->state = CAKE__WAITER_ASLEEP;
    waiters->needs_early_dispatch |= waiter->is_early;
    waiter->is_early = false;
    for (place_t *place = waiter->places; place < waiter->places + waiter->place_count; place++) {
        queue_t *queue = place->queue;
        if (queue->is_broadcast) {
            waiter->state = has_missed_change(place) ? CAKE__WAITER_AWAKE : waiter->state;
            continue;
        }
        place->tokens = 0;
        queue->spent = cake__max_u64(queue->spent, place->issued);
        queue->resolved = cake__max_u64(queue->resolved, place->doubts);
        queue->probes = 1;
        schedule(waiters, queue);
    }
}

/* XREADGROUP reads all of its streams. A pop with several keys names the key at the start of its reply. */
bool cake__reply_has_elements(cake_slice_t reply, cake__key_kind_t kind, size_t key_count, cake_slice_t key)
{
    const char *bytes = reply.data;
    if (reply.len < 4 || bytes[0] == '-' || bytes[0] == '_' || bytes[1] == '-')
        return false;
    if (kind == CAKE__KEY_STREAM || key_count == 1)
        return true;
    size_t at = sizeof "*2\r\n$" - 1, len = 0;
    for (; at < reply.len && bytes[at] != '\r'; at++)
        len = len * 10 + (size_t)(bytes[at] - '0');
    return len == key.len && at + 2 + len <= reply.len && cake__slice_equal(cake__slice(bytes + at + 2, len), key);
}

void cake__waiter_leave(cake__waiters_t *waiters, cake__waiter_t *waiter, cake_slice_t reply)
{
    bool owes_token = waiter->is_early; /* A command can name its key twice, but has taken from it only once. */
    if (waiter->state == CAKE__WAITER_IDLE)
        return;
    for (place_t *place = waiter->places; place < waiter->places + waiter->place_count; place++) {
        queue_t *queue = place->queue;
        if (cake__reply_has_elements(reply, queue->kind, waiter->place_count, queue->key->name)) {
            const bool is_certain = queue->kind != CAKE__KEY_STREAM || waiter->place_count == 1;
            queue->spent += owes_token && is_certain && queue->spent < queue->issued;
            owes_token = false;
            place->tokens = 0;
        }
        return_tokens(waiters, place);
        cake__list_remove(&place->link);
        if (cake__list_is_empty(&queue->places))
            free_queue(waiters, queue);
    }
    waiters->needs_early_dispatch |= waiter->is_early;
    cake__list_remove(&waiter->stall_link);
    cake__free(waiters->alloc, waiter->places);
    cake__waiter_init(waiter);
}

void cake__waiter_stall(cake__waiters_t *waiters, cake__waiter_t *waiter)
{
    if (waiter->state == CAKE__WAITER_AWAKE && !cake__list_is_linked(&waiter->stall_link))
        cake__list_push_back(&waiters->stalling, &waiter->stall_link);
}

cake_slice_t cake__waiter_key(const cake__waiter_t *waiter, size_t index)
{
    CAKE_ASSERT(waiter->state != CAKE__WAITER_IDLE && index < waiter->place_count);
    return waiter->places[index].queue->key->name;
}

void cake__waiter_set_ranks(const cake__waiter_t *waiter, cake_slice_t ranks)
{
    for (size_t i = 0; i < waiter->place_count; i++)
        waiter->places[i].queue->rank = i < ranks.len ? ((const uint8_t *)ranks.data)[i] : 0;
}
