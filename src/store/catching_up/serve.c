/* Sessions with this node as sender (z in the model). They change nothing here.
 *
 *   open ─> WELCOME + first part      next ─> COMPARED? + next part      a part: records of this instant, their values
 *                                                                       fetched from the storage, and FIN with the last
 *
 * Records are chosen first, then their values are fetched. If the values are large, the records go out in several
 * parts, and the FIN with the last of them. If a row has become newer in between, it is sent as it is now: that covers
 * what it replaced. If a row has gone, the others are sent, and then the session ends without a FIN: that would cover a
 * write that was never sent.
 *
 * A swept element never travels ahead of its collection tombstone. The tombstone is put at the front of the first part
 * that has a deleted element of the collection, even if the session also sends it at its regular position.
 *
 * Parts follow the line and the disk: the first one is small, and each later one as large as the receiver takes in
 * about a second, so that no answer is long in coming, and little is lost with a connection.
 *
 * There are SERVINGS_MAX places for sessions. When all are taken, a receiver gets one from a receiver that has more of
 * them, or whose session does not go on (give_place). */
#include "store/catching_up/serve.h"

#include "store/catching_up/session_wire.h"
#include "store/documents/keyspace.h"
#include "store/documents/task.h"
#include "store/documents/wipe.h"
#include "store/reading/read.h"
#include "store/replicas/peers.h"
#include "store/sending/distributor.h"
#include "store/store.h"
#include "store/wire/pack.h"
#include "store/wire/wire.h"

#define SERVINGS_MAX   512u
#define PLAIN_PARTS    15u
#define PART_BYTES_MIN (64u << 10)
#define PART_GROWTH    4u /* of a part over the one before */
#define PART_NS        (UINT64_C(1000) * CAKE_NS_PER_MS)
#define PARTS_BYTES    (8 * (size_t)CAKE__CHUNK_BYTES)   /* of all parts to one receiver */
#define STALLED_NS     (UINT64_C(2000) * CAKE_NS_PER_MS) /* without a request: others may have the place */
#define SIGN_NS        (UINT64_C(4000) * CAKE_NS_PER_MS) /* without an answer: an empty one says that there is work */

/* Invariant: call is set exactly while an answer is being made; has_compare exactly while a COMPARE waits for the walk
 * that step_timer does, or for the next request after it. */
typedef struct serving {
    cake__list_t link; /* in store->servings->all */
    cake_store_t *store;
    cake__held_t *keyspace;
    cake__sender_t *sender;
    uint16_t node_id; /* of the receiver */
    uint64_t session_id, token, idle_since_ns;
    cake_rpc_call_t *call;
    bool is_over, may_pack, may_be_long; /* may_be_long: parts of more than CAKE__CHUNK_RECORDS are understood */
    uint32_t plain_parts;                /* how many to send without trying to pack, since one did not pack */
    size_t part_bytes, sent_bytes;       /* of rows: how many a part may have, and how many the last one had */
    uint64_t asked_ns, replied_ns;       /* when the answer under way was asked for; when the last one was given */

    cake_id_t *ids;       /* of the records that were chosen last */
    size_t count, sent;   /* how many these are, and how many of them are in this part or an earlier one */
    size_t part_count;    /* records in this part; it may take several choices */
    uint32_t chunk_count; /* parts with records before this one */
    bool has_fin, has_welcome, has_compared;
    bool has_lost; /* a row that was chosen has gone: there will be no FIN */
    cake__fin_t fin;
    cake__welcome_t welcome;
    cake__compared_t compared;
    cake__compare_t compare;
    bool has_compare;
    cake_timer_t step_timer; /* for the next piece of the walk that a comparison of ranges needs */
    cake_timer_t look_timer; /* for the next piece of a search between the holes of the receiver */
    uint64_t rows_actor;     /* of the last row in `rows`; 0: none */
    bool is_full;            /* this part takes no more rows */
    cake__buf_t rows;        /* encoded records with their values */
    cake__buf_t packed;      /* the same, packed, with the byte for its encoding; empty: not packed */
    cake__buf_t wipe_keys;   /* The rows of the current fetch need the collection tombstones with these keys. */
    size_t wipe_count;
    cake__wipe_key_t last_wipe; /* This key was added to wipe_keys last. */
    cake__context_t sent_wipes; /* The collection tombstones with these dots have been put at the front of a part. */
    int result;
    cake_work_t work;
} serving_t;

static void free_compare(serving_t *serving)
{
    if (serving->has_compare)
        cake__compare_free(&serving->compare, serving->store->alloc);
    serving->has_compare = false;
}

/* Frees the messages of the answer. */
static void free_messages(serving_t *serving)
{
    if (serving->has_welcome)
        cake__welcome_free(&serving->welcome);
    if (serving->has_compared)
        cake__compared_free(&serving->compared, serving->store->alloc);
    serving->has_welcome = serving->has_compared = false;
}

static void free_serving(serving_t *serving)
{
    cake_store_t *store = serving->store;
    CAKE_ASSERT(serving->call == NULL);
    free_compare(serving);
    free_messages(serving);
    if (serving->has_fin)
        cake__fin_free(&serving->fin);
    store->env->ops->timer_cancel(store->env, &serving->step_timer);
    store->env->ops->timer_cancel(store->env, &serving->look_timer);
    cake__map_remove_u64(&store->servings->by_token, serving->token);
    cake__list_remove(&serving->link);
    CAKE_ASSERT(serving->keyspace->serving_count > 0);
    serving->keyspace->serving_count--;
    cake__sender_free(serving->sender);
    cake__free(store->alloc, serving->ids);
    cake__buf_free(&serving->rows);
    cake__buf_free(&serving->packed);
    cake__buf_free(&serving->wipe_keys);
    cake__context_free(&serving->sent_wipes);
    cake__free(store->alloc, serving);
    cake__store_check_stopped(store);
}

/* ---- answering ----------------------------------------------------------------------------------------------------*/

static void encode_answer(serving_t *serving, bool is_last, cake__buf_t *head, cake__buf_t *tail)
{
    unsigned parts = (serving->has_welcome ? CAKE__PART_WELCOME : 0) |
                     (serving->part_count > 0 ? CAKE__PART_CHUNK : 0) |
                     (serving->has_compared ? CAKE__PART_COMPARED : 0) | (is_last ? CAKE__PART_FIN : 0);
    cake__put_hail(serving->store, head);
    cake__put_u8(head, (uint8_t)parts);
    if (serving->has_welcome)
        cake__welcome_encode(&serving->welcome, head);
    if (serving->part_count > 0) {
        cake__put_u64(head, serving->session_id);
        cake__put_u64(head, serving->token);
        cake__put_varint(head, serving->chunk_count++);
        cake__put_varint(head, serving->part_count);
        if (serving->packed.len == 0)
            cake__put_u8(head, CAKE__PAYLOAD_PLAIN);
    }
    if (serving->has_compared)
        cake__compared_encode(&serving->compared, tail);
    if (is_last) {
        serving->fin.chunk_count = serving->chunk_count;
        cake__fin_encode(&serving->fin, tail);
    }
}

static void reply_parts(serving_t *serving)
{
    cake__buf_t head, tail;
    bool is_last = serving->has_fin && serving->sent == serving->count && !serving->has_lost;
    cake__buf_init(&head, serving->store->alloc);
    cake__buf_init(&tail, serving->store->alloc);
    encode_answer(serving, is_last, &head, &tail);
    int err = head.err != 0 ? head.err : tail.err;
    const cake__buf_t *rows = serving->packed.len > 0 ? &serving->packed : &serving->rows;
    const cake_slice_t parts[] = {cake__buf_slice(&head), cake__buf_slice(rows), cake__buf_slice(&tail)};
    if (err == 0)
        (void)cake_rpc_replyv(serving->call, parts, CAKE_COUNT_OF(parts));
    else
        (void)cake_rpc_fail(serving->call, err, NULL);
    serving->is_over |= err != 0 || is_last;
    cake__buf_free(&head);
    cake__buf_free(&tail);
}

static void finish_answer(serving_t *serving, int err)
{
    if (err == 0)
        reply_parts(serving);
    else
        (void)cake_rpc_fail(serving->call, err, NULL);
    serving->call = NULL;
    serving->is_over |= err != 0;
    serving->idle_since_ns = serving->replied_ns = cake__now_ns(serving->store->env);
    serving->sent_bytes = serving->rows.len;
    serving->part_count = 0;
    serving->rows_actor = 0;
    cake__buf_clear(&serving->rows);
    cake__buf_clear(&serving->packed);
    free_messages(serving);
    if (serving->is_over || cake__store_is_stopping(serving->store))
        free_serving(serving);
}

/* ---- collection tombstones ----------------------------------------------------------------------------------------*/

/* Notes the collection tombstone that may have deleted a row. Returns false if the part has no room for both. */
static bool reserve_row(serving_t *serving, const cake_row_t *row)
{
    const cake_record_t record = cake__row_record(row);
    const cake__value_t value = cake__row_value(row);
    const size_t most = serving->may_be_long ? CAKE__PART_RECORDS_MAX : CAKE__CHUNK_RECORDS;
    cake__wipe_key_t wipe;
    const bool needs_wipe = __atomic_load_n(&serving->keyspace->has_wipes, __ATOMIC_ACQUIRE) &&
                            cake__may_be_swept(&record, &value, &wipe) &&
                            !cake__slice_equal(cake__slice(wipe.data, wipe.len),
                                               cake__slice(serving->last_wipe.data, serving->last_wipe.len));
    if (serving->part_count + serving->wipe_count + 1 + needs_wipe > most)
        return false;
    if (needs_wipe) {
        cake__put_string(&serving->wipe_keys, cake__slice(wipe.data, wipe.len));
        serving->wipe_count++;
        serving->last_wipe = wipe;
    }
    return true;
}

typedef struct {
    serving_t *serving;
    cake__buf_t rows;
} wipe_rows_t;

static int on_wipe_row(void *arg, const cake_row_t *row)
{
    wipe_rows_t *wipes = arg;
    const cake_dot_t dot = cake__row_record(row).dot;
    const cake__value_t value = cake__row_value(row);
    if (!cake__is_wipe(&value) || cake__context_contains(&wipes->serving->sent_wipes, dot))
        return 0;
    cake__put_u8(&wipes->rows, CAKE__ACTOR_FOLLOWS);
    wipes->serving->part_count++;
    const int err = cake__put_row(&wipes->rows, row);
    return err != 0 ? err : cake__context_add(&wipes->serving->sent_wipes, dot);
}

/* The tombstones are read after the elements, because a sweep may have run since the records were chosen. They are put
 * in front, because a receiver may commit a part in several batches. */
static int prepend_wipes(serving_t *serving)
{
    cake_storage_t *storage = serving->store->storage;
    cake__reader_t keys = cake__reader(serving->wipe_keys.data, serving->wipe_keys.len);
    wipe_rows_t wipes = {.serving = serving};
    cake__key_hasher_t hasher = {0};
    int err = serving->wipe_keys.err;
    cake__buf_init(&wipes.rows, serving->store->alloc);
    while (err == 0 && cake__reader_left(&keys) > 0) {
        cake_id_t id;
        err = cake__key_hasher_id(&hasher, cake__get_string(&keys, CAKE_KEY_MAX), &id);
        if (err == 0)
            err = storage->ops->fetch(storage, cake__slice_str(serving->keyspace->name), &id, 1, on_wipe_row, &wipes);
    }
    cake__key_hasher_free(&hasher);
    cake__buf_clear(&serving->wipe_keys);
    serving->wipe_count = serving->last_wipe.len = 0;
    if (err != 0 || wipes.rows.len == 0) {
        cake__buf_free(&wipes.rows);
        return err;
    }
    cake__put_bytes(&wipes.rows, serving->rows.data, serving->rows.len);
    cake__buf_free(&serving->rows);
    serving->rows = wipes.rows;
    return serving->rows.err;
}

/* ---- values -------------------------------------------------------------------------------------------------------*/

static size_t count_of(const cake_store_t *store, uint16_t node_id)
{
    size_t count = 0;
    CAKE_LIST_FOR_EACH(link, &store->servings->all)
    count += CAKE_CONTAINER_OF(link, serving_t, link)->node_id == node_id;
    return count;
}

bool cake__serves(const cake_store_t *store, uint16_t node_id)
{
    return count_of(store, node_id) > 0;
}

/* The receiver asks for the next part once it has this one. */
static void fit_part(serving_t *serving)
{
    uint64_t took_ns = cake__max_u64(cake__now_ns(serving->store->env) - serving->replied_ns, 1);
    if (serving->sent_bytes < serving->part_bytes / 2 && took_ns <= PART_NS)
        return; /* a small part says little of the line */
    uint64_t fits = serving->sent_bytes * PART_NS / took_ns;
    uint64_t share = PARTS_BYTES / cake__max_u64(count_of(serving->store, serving->node_id), 1);
    uint64_t most = cake__min_u64(serving->part_bytes * PART_GROWTH, cake__min_u64(share, CAKE__CHUNK_BYTES));
    serving->part_bytes = (size_t)cake__max_u64(cake__min_u64(fits, most), PART_BYTES_MIN);
}

/* CAKE_ETOOBIG: the part is full, or the disk is slow. Rows come in the order of their ids. */
static int on_row(void *arg, const cake_row_t *row)
{
    serving_t *serving = arg;
    size_t len = serving->rows.len;
    while (memcmp(&row->id, &serving->ids[serving->sent], sizeof row->id) != 0) {
        serving->has_lost = true;
        if (++serving->sent == serving->count)
            return CAKE_ECONFLICT; /* this is none of them */
    }
    bool is_slow = cake__now_ns(serving->store->env) - serving->asked_ns > PART_NS;
    if (len > 0 && (is_slow || len + row->key.len + row->value.len > serving->part_bytes))
        return CAKE_ETOOBIG;
    if (!reserve_row(serving, row))
        return CAKE_ETOOBIG;
    cake_record_t record = cake__row_record(row);
    cake__value_t value = cake__row_value(row);
    serving->sent++;
    serving->part_count++;
    if (row->dot.actor != serving->rows_actor) {
        serving->rows_actor = row->dot.actor;
        cake__put_u8(&serving->rows, CAKE__ACTOR_FOLLOWS);
        cake__put_u64(&serving->rows, row->dot.actor);
    }
    cake__put_operation(&serving->rows, &record, &value);
    if (serving->rows.err == 0 && serving->rows.len >= serving->part_bytes)
        return CAKE_ETOOBIG; /* stops before the next row is read in vain */
    return serving->rows.err;
}

/* After a part that does not pack, PLAIN_PARTS are sent without trying. */
static void pack_rows(serving_t *serving)
{
    if (serving->plain_parts > 0) {
        serving->plain_parts--;
        return;
    }
    if (!cake__pack(cake__buf_slice(&serving->rows), &serving->packed))
        serving->plain_parts = PLAIN_PARTS;
}

/* Many small records make a part together, so that a long way does not cost a round trip for each CAKE__CHUNK_RECORDS
 * of them. */
static bool has_room(const serving_t *serving)
{
    return serving->may_be_long && !serving->has_fin && serving->sent == serving->count &&
           serving->part_count + CAKE__CHUNK_RECORDS <= CAKE__PART_RECORDS_MAX &&
           serving->rows.len < serving->part_bytes / 8 * 7 &&
           cake__now_ns(serving->store->env) - serving->asked_ns < PART_NS;
}

/* A damaged row counts as lost, so that it does not hold back the other rows until it is repaired. */
static int fetch_rows(serving_t *serving)
{
    cake_storage_t *storage = serving->store->storage;
    for (;;) {
        const int err =
            storage->ops->fetch(storage, cake__slice_str(serving->keyspace->name), serving->ids + serving->sent,
                                serving->count - serving->sent, on_row, serving);
        if (err != CAKE_ECORRUPT || serving->sent == serving->count)
            return err;
        serving->has_lost = true;
        if (++serving->sent == serving->count)
            return 0;
    }
}

static void run_fetch(void *arg)
{
    serving_t *serving = arg;
    serving->result = fetch_rows(serving);
    if (serving->result == 0 && serving->sent < serving->count) {
        serving->has_lost = true;
        serving->sent = serving->count;
    }
    if (serving->result == CAKE_ETOOBIG)
        serving->result = 0;
    if (serving->result == 0 && serving->wipe_count > 0)
        serving->result = prepend_wipes(serving);
    serving->is_full = !has_room(serving);
    if (serving->result == 0 && serving->may_pack && serving->is_full)
        pack_rows(serving);
}

static int choose_records(serving_t *serving)
{
    uint32_t index; /* unused: chunk_count numbers the parts */
    const cake_alloc_t *alloc = serving->store->alloc;
    size_t limit = serving->store->options.chunk_records;
    cake_record_t *records = cake__malloc(alloc, limit * sizeof *records);
    serving->count = serving->sent = 0;
    if (records == NULL)
        return CAKE_ENOMEM;
    int err =
        cake__sender_next(serving->sender, limit, records, &serving->count, &index, &serving->has_fin, &serving->fin);
    cake__free(alloc, serving->ids);
    serving->ids = err != 0 || serving->count == 0 ? NULL : cake__malloc(alloc, serving->count * sizeof(cake_id_t));
    if (serving->ids == NULL && err == 0 && serving->count > 0)
        err = CAKE_ENOMEM;
    for (size_t i = 0; i < serving->count && err == 0; i++)
        serving->ids[i] = records[i].id;
    cake__free(alloc, records);
    return err;
}

static void on_fetched(void *arg);

/* It may take long to find a record that the receiver lacks. Then others have their turn in between, and an empty
 * answer lets the receiver ask again. */
static bool looks_again(serving_t *serving)
{
    cake_env_t *env = serving->store->env;
    uint64_t now_ns = cake__now_ns(env);
    if (!cake__sender_is_looking(serving->sender) || serving->part_count > 0 || serving->is_over ||
        cake__store_is_stopping(serving->store) || now_ns - serving->asked_ns > SIGN_NS)
        return false;
    env->ops->timer_arm(env, &serving->look_timer, now_ns);
    return true;
}

/* The records of this instant, and then their values: at once, or on a thread that may wait for the disk. */
static void fetch_records(void *arg)
{
    serving_t *serving = arg;
    int err = serving->sent < serving->count ? 0 : serving->has_fin ? CAKE_ECONFLICT : choose_records(serving);
    if (err == 0 && serving->count == 0 && looks_again(serving))
        return;
    if (err != 0 || serving->count == 0) {
        finish_answer(serving, err);
        return;
    }
    serving->work = (cake_work_t){.run = run_fetch, .done = on_fetched, .arg = serving};
    cake__store_read(serving->store, cake__slice_str(serving->keyspace->name), &serving->work);
}

static void on_fetched(void *arg)
{
    serving_t *serving = arg;
    if (serving->result != 0 || serving->is_full)
        finish_answer(serving, serving->result);
    else
        fetch_records(serving);
}

/* ---- comparisons (rule 5) -----------------------------------------------------------------------------------------*/

static void answer_next(serving_t *serving)
{
    int err = 0;
    if (serving->has_compare) {
        err = cake__sender_compare(serving->sender, &serving->compare, &serving->compared);
        serving->has_compared = err == 0;
        free_compare(serving);
    }
    if (err == 0)
        fetch_records(serving);
    else
        finish_answer(serving, err);
}

/* The walk through the set begins with the WELCOME. It goes on in pieces, with other work in between. A COMPARE of
 * ranges waits for its end. If that is long in coming, an empty answer lets the receiver ask again. One of ids must not
 * wait: the next request would bring another. */
static void on_step(void *arg)
{
    serving_t *serving = arg;
    cake_env_t *env = serving->store->env;
    bool has_more, is_waiting = serving->has_compare && serving->call != NULL;
    int err = cake__sender_step(serving->sender, &has_more);
    if (err == 0 && has_more) {
        env->ops->timer_arm(env, &serving->step_timer, cake__now_ns(env));
        if (is_waiting && cake__now_ns(env) - serving->asked_ns > SIGN_NS)
            finish_answer(serving, 0); /* perhaps frees it, and the timer with it */
    } else if (is_waiting) {
        answer_next(serving); /* also after an error, which the comparison then returns */
    }
}

/* ---- requests -----------------------------------------------------------------------------------------------------*/

static void end_serving(serving_t *serving)
{
    if (serving->call == NULL)
        free_serving(serving);
    else
        serving->is_over = true; /* it ends with the answer under way */
}

/* A receiver has one session per keyspace. When it opens another, the earlier one is lost to it, and would only hold up
 * purges until its time-out. */
static void end_earlier(cake__held_t *keyspace, uint16_t node_id)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &keyspace->store->servings->all)
    {
        serving_t *serving = CAKE_CONTAINER_OF(link, serving_t, link);
        if (serving->keyspace == keyspace && serving->node_id == node_id)
            end_serving(serving);
    }
}

void cake__servings_end(cake_store_t *store, uint16_t node_id)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &store->servings->all)
    {
        serving_t *serving = CAKE_CONTAINER_OF(link, serving_t, link);
        if (serving->node_id == node_id)
            end_serving(serving);
    }
}

void cake__servings_end_in(cake__held_t *keyspace)
{
    if (keyspace->serving_count == 0)
        return;
    CAKE_LIST_FOR_EACH_SAFE(link, &keyspace->store->servings->all)
    {
        serving_t *serving = CAKE_CONTAINER_OF(link, serving_t, link);
        if (serving->keyspace == keyspace)
            end_serving(serving);
    }
}

/* Of the sessions between two requests, ends the one that has been so for longest, if its receiver has more places than
 * this one will have, or does not go on. Two receivers never take a place from each other in turn. */
static bool give_place(cake_store_t *store, uint16_t node_id)
{
    uint16_t counts[1024] = {0}; /* by node id; if two are in one place, both seem to have more */
    uint64_t now_ns = cake__now_ns(store->env);
    serving_t *found = NULL;
    CAKE_LIST_FOR_EACH(link, &store->servings->all)
    counts[CAKE_CONTAINER_OF(link, serving_t, link)->node_id % CAKE_COUNT_OF(counts)]++;
    uint16_t own = counts[node_id % CAKE_COUNT_OF(counts)];
    CAKE_LIST_FOR_EACH(link, &store->servings->all)
    {
        serving_t *serving = CAKE_CONTAINER_OF(link, serving_t, link);
        if (serving->call != NULL || (found != NULL && serving->idle_since_ns >= found->idle_since_ns))
            continue;
        bool has_more = counts[serving->node_id % CAKE_COUNT_OF(counts)] > own + 1;
        if (has_more || now_ns - serving->idle_since_ns > STALLED_NS)
            found = serving;
    }
    if (found != NULL)
        free_serving(found);
    return found != NULL;
}

static int make_serving(cake__held_t *keyspace, uint16_t node_id, const cake__hello_t *hello, serving_t **out)
{
    cake_store_t *store = keyspace->store;
    uint64_t token = cake__draw_u64(store->env);
    bool has_place = store->servings->by_token.count < SERVINGS_MAX || give_place(store, node_id);
    if (!has_place || cake__map_get_u64(&store->servings->by_token, token) != NULL)
        return CAKE_EBUSY;
    serving_t *serving = cake__calloc(store->alloc, 1, sizeof *serving);
    if (serving == NULL)
        return CAKE_ENOMEM;
    serving->store = store;
    serving->keyspace = keyspace;
    serving->node_id = node_id;
    serving->session_id = hello->session_id;
    serving->token = token;
    serving->part_bytes = PART_BYTES_MIN;
    serving->asked_ns = cake__now_ns(store->env);
    cake__list_init(&serving->link);
    cake__buf_init(&serving->rows, store->alloc);
    serving->step_timer = CAKE_TIMER_INIT(on_step, serving);
    serving->look_timer = CAKE_TIMER_INIT(fetch_records, serving);
    cake__buf_init(&serving->packed, store->alloc);
    cake__buf_init(&serving->wipe_keys, store->alloc);
    cake__context_init(&serving->sent_wipes, store->alloc);
    int err = cake__sender_new(keyspace->set, cake_node_id(store->node), hello, token, &serving->sender);
    if (err == 0)
        err = cake__sender_welcome(serving->sender, &serving->welcome);
    serving->has_welcome = err == 0;
    if (err == 0)
        err = cake__map_put_u64(&store->servings->by_token, token, serving);
    if (err != 0) {
        free_messages(serving);
        cake__sender_free(serving->sender);
        cake__free(store->alloc, serving);
        return err;
    }
    cake__list_push_back(&store->servings->all, &serving->link);
    if (serving->welcome.range_bits > 0)
        store->env->ops->timer_arm(store->env, &serving->step_timer, cake__now_ns(store->env));
    keyspace->serving_count++;
    *out = serving;
    return 0;
}

void cake__handle_open(cake_rpc_call_t *call, void *arg)
{
    cake_store_t *store = arg;
    cake__reader_t reader;
    cake__hail_t hail;
    cake__hello_t hello;
    cake__held_t *keyspace;
    serving_t *serving = NULL;
    int err = cake__open_request(store, call, &reader, &hail);
    cake_slice_t name = cake__get_string(&reader, CAKE_KEYSPACE_NAME_MAX);
    if (err == 0)
        err = reader.err != 0 ? CAKE_EPARSE : cake__hello_decode(&hello, store->alloc, &reader);
    if (err != 0) {
        cake_rpc_fail(call, err, NULL);
        return;
    }
    if (!cake__reader_done(&reader))
        err = CAKE_EPARSE;
    if (err == 0)
        cake__peer_heard(store, &hail); /* first, since this ends the sessions of that node's earlier run */
    if (err == 0 && !store->is_joined)
        err = CAKE_ENOTJOINED;
    if (err == 0)
        err = cake__keyspace_for_peer(store, name, &keyspace);
    if (err == 0 && !cake__orswot_is_joined(keyspace->set))
        err = CAKE_ENOTJOINED;
    if (err == 0)
        end_earlier(keyspace, hail.node_id);
    bool may_be_long = err == 0 && cake__node_understands(store->node, hail.node_id, CAKE__FEATURE_LONG_PARTS);
    if (err == 0 && may_be_long && hail.is_joined &&
        cake__peer_gets_rest(keyspace, hail.node_id, &hello.summary.context))
        err = CAKE_EBUSY; /* it would come twice */
    if (err == 0 && cake__wipes_are_taking(keyspace, hello.summary.horizon))
        err = CAKE_EBUSY; /* the receiver may have dropped that wipe, and would keep what it takes here */
    hello.knows_ended = hail.tells_version;
    if (err == 0)
        err = make_serving(keyspace, hail.node_id, &hello, &serving);
    cake__hello_free(&hello);
    if (err != 0) {
        cake_rpc_fail(call, err, NULL);
        return;
    }
    serving->call = call;
    serving->may_pack = hail.reads_packed && !store->options.no_compression;
    serving->may_be_long = may_be_long && store->options.chunk_records == CAKE__CHUNK_RECORDS;
    fetch_records(serving);
}

static int find_serving(cake_store_t *store, cake__reader_t *reader, serving_t **out)
{
    uint64_t session_id = cake__get_u64(reader), token = cake__get_u64(reader);
    if (reader->err != 0)
        return CAKE_EPARSE;
    *out = cake__map_get_u64(&store->servings->by_token, token);
    if (*out == NULL || (*out)->session_id != session_id)
        return CAKE_ENOTFOUND;
    return (*out)->call != NULL ? CAKE_EBUSY : 0;
}

void cake__handle_next(cake_rpc_call_t *call, void *arg)
{
    cake_store_t *store = arg;
    cake__reader_t reader;
    cake__hail_t hail;
    serving_t *serving = NULL;
    int err = cake__open_request(store, call, &reader, &hail);
    if (err == 0)
        err = find_serving(store, &reader, &serving);
    bool has_compare = cake__get_u8(&reader) == 1;
    if (err == 0 && has_compare) {
        free_compare(serving);
        err = cake__compare_decode(&serving->compare, store->alloc, &reader);
        serving->has_compare = err == 0;
    }
    if (err == 0 && !cake__reader_done(&reader))
        err = CAKE_EPARSE;
    if (err != 0) {
        if (serving != NULL && serving->call == NULL)
            free_compare(serving);
        cake_rpc_fail(call, err, NULL);
        return;
    }
    fit_part(serving);
    serving->call = call;
    serving->asked_ns = cake__now_ns(store->env);
    if (!serving->has_compare || serving->compare.range_count == 0 || !serving->step_timer.is_armed)
        answer_next(serving);
}

/* ---- ends ---------------------------------------------------------------------------------------------------------*/

void cake__serving_goes_on(cake_store_t *store, uint64_t token)
{
    serving_t *serving = cake__map_get_u64(&store->servings->by_token, token);
    if (serving != NULL)
        serving->idle_since_ns = cake__now_ns(store->env);
}

void cake__serving_tick(void *arg)
{
    cake_store_t *store = arg;
    uint64_t now_ns = cake__now_ns(store->env);
    CAKE_LIST_FOR_EACH_SAFE(link, &store->servings->all)
    {
        serving_t *serving = CAKE_CONTAINER_OF(link, serving_t, link);
        if (serving->call == NULL && now_ns - serving->idle_since_ns > CAKE__SERVING_IDLE_MS * CAKE_NS_PER_MS)
            free_serving(serving);
    }
    if (!cake__store_is_stopping(store))
        cake__timer_arm_ms(store->env, &store->servings->timer, CAKE__SERVING_IDLE_MS / 4);
}

void cake__servings_free(cake_store_t *store)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &store->servings->all)
    {
        serving_t *serving = CAKE_CONTAINER_OF(link, serving_t, link);
        if (serving->call == NULL)
            free_serving(serving);
    }
}
