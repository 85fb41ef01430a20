#include "resp/keys/plan.h"

#include "store/documents/expiry.h"
#include "store/documents/lease.h"
#include "store/reading/read.h"
#include "store/writing/write.h"

/* One block: the struct, key and value. */
typedef struct {
    cake__list_t link;            /* in plan->edits, in the order of writing */
    cake__list_t collection_link; /* in its collection's */
    cake_slice_t key, value;
    uint64_t expires_ms;
    cake_dot_t extended; /* seq 0: this is no extension */
    bool is_delete;
    uint64_t number; /* in the order of writing */
} planned_t;

/* What is planned for the elements of one map, set or other, so that a command on it need not look at all edits. */
typedef struct {
    cake__list_t edits;
} collection_t;

typedef struct {
    cake__list_t link; /* in plan->read */
    cake_doc_t *doc;
} kept_t;

void cake__plan_begin(cake__plan_t *plan)
{
    cake__map_init(&plan->by_key, plan->alloc);
    cake__map_init(&plan->planned.hashes, plan->alloc);
    cake__list_init(&plan->edits);
    cake__list_init(&plan->read);
    cake__list_init(&plan->replaced);
    plan->count = plan->bytes = plan->wipes = 0;
    plan->last = 0;
    plan->err = 0;
    plan->problem = NULL;
    plan->now_ms = cake__wall_ms(plan->store->env);
}

static void free_edits(const cake__plan_t *plan, cake__list_t *edits)
{
    while (!cake__list_is_empty(edits))
        cake__free(plan->alloc, CAKE_CONTAINER_OF(cake__list_pop_front(edits), planned_t, link));
}

void cake__plan_release(cake__plan_t *plan)
{
    free_edits(plan, &plan->replaced);
    while (!cake__list_is_empty(&plan->read)) {
        kept_t *kept = CAKE_CONTAINER_OF(cake__list_pop_front(&plan->read), kept_t, link);
        cake_doc_free(kept->doc);
        cake__free(plan->alloc, kept);
    }
}

void cake__plan_clear(cake__plan_t *plan)
{
    cake__plan_release(plan);
    free_edits(plan, &plan->edits);
    collection_t *collection;
    for (size_t cursor = 0; (collection = cake__map_next(&plan->planned.hashes, &cursor)) != NULL;)
        cake__free(plan->alloc, collection);
    cake__map_free(&plan->by_key);
    cake__map_free(&plan->planned.hashes);
    cake__plan_begin(plan);
}

static void fail(cake__plan_t *plan, int err)
{
    plan->err = plan->err != 0 ? plan->err : err;
}

void cake__plan_refuse(cake__plan_t *plan, const char *problem)
{
    fail(plan, CAKE_EINVAL);
    plan->problem = problem;
}

/* ---- reading ------------------------------------------------------------------------------------------------------*/

static bool tell_planned(const planned_t *planned, cake__found_t *out)
{
    *out = (cake__found_t){.key = planned->key,
                           .value = planned->value,
                           .expires_ms = planned->expires_ms,
                           .hlc = UINT64_MAX,
                           .dot = planned->extended};
    return !planned->is_delete;
}

/* Whether a planned wipe takes this record, or all of this prefix, of which the storage has number 0. */
static bool is_wiped(const cake__plan_t *plan, cake_slice_t key, uint64_t number)
{
    cake__wipe_key_t name;
    if (plan->wipes == 0 || !cake__wipe_key(key, &name))
        return false;
    const planned_t *wipe = cake__map_get(&plan->by_key, cake__slice(name.data, name.len));
    return wipe != NULL && wipe->number > number;
}

static cake__found_t found_in(const cake_doc_t *doc)
{
    return (cake__found_t){.key = cake_doc_key(doc),
                           .value = cake_doc_value(doc),
                           .expires_ms = cake_doc_expires(doc),
                           .hlc = cake_doc_timestamp(doc),
                           .dot = cake_doc_dot(doc)};
}

bool cake__plan_may_have(const cake__plan_t *plan, cake_slice_t prefix)
{
    return cake__kinds_have(plan->kinds, prefix) || cake__kinds_have(&plan->planned, prefix);
}

bool cake__plan_get(cake__plan_t *plan, cake_slice_t key, cake__found_t *out)
{
    const planned_t *planned = plan->count == 0 ? NULL : cake__map_get(&plan->by_key, key);
    if (planned != NULL)
        return !is_wiped(plan, key, planned->number) && tell_planned(planned, out);
    const cake_key_t name = cake_key_bytes(key.data, key.len);
    cake_doc_t *doc = NULL;
    if (is_wiped(plan, key, 0))
        return false;
    int err = cake__store_get_in_work(plan->store, plan->keyspace, &name, 1, &doc);
    if (err != 0 && err != CAKE_ENOTFOUND)
        fail(plan, err);
    if (doc == NULL)
        return false;
    kept_t *kept = cake__malloc(plan->alloc, sizeof *kept);
    if (kept == NULL) {
        cake_doc_free(doc);
        fail(plan, CAKE_ENOMEM);
        return false;
    }
    kept->doc = doc;
    cake__list_init(&kept->link);
    cake__list_push_back(&plan->read, &kept->link);
    *out = found_in(doc);
    return true;
}

typedef struct {
    const cake__plan_t *plan;
    cake__found_fn fn;
    void *arg;
    bool is_over;
} scan_t;

static int on_doc(void *arg, const cake_doc_t *doc)
{
    scan_t *scan = arg;
    const cake__found_t found = found_in(doc);
    if ((scan->plan->count > 0 && cake__map_get(&scan->plan->by_key, found.key) != NULL) ||
        is_wiped(scan->plan, found.key, 0))
        return 0;
    scan->is_over = !scan->fn(scan->arg, &found);
    return scan->is_over ? CAKE_EBUSY : 0;
}

static bool begins_with(cake_slice_t key, cake_slice_t prefix)
{
    return key.len >= prefix.len && (prefix.len == 0 || memcmp(key.data, prefix.data, prefix.len) == 0);
}

void cake__plan_scan(cake__plan_t *plan, cake_slice_t prefix, bool keys_only, cake__found_fn fn, void *arg)
{
    scan_t scan = {.plan = plan, .fn = fn, .arg = arg};
    const cake_scan_t range = {.prefix = prefix, .keys_only = keys_only};
    int err = is_wiped(plan, prefix, 0) ? 0 : cake__store_scan(plan->store, plan->keyspace, &range, on_doc, &scan);
    if (err != 0 && !scan.is_over)
        fail(plan, err);
    uint64_t hash;
    bool is_collection = cake__kinds_hash(prefix, &hash);
    collection_t *collection = is_collection ? cake__map_get_u64(&plan->planned.hashes, hash) : NULL;
    if (is_collection && collection == NULL)
        return;
    cake__list_t *edits = is_collection ? &collection->edits : &plan->edits;
    for (cake__list_t *link = edits->next; link != edits && !scan.is_over; link = link->next) {
        const planned_t *planned = is_collection ? CAKE_CONTAINER_OF(link, planned_t, collection_link)
                                                 : CAKE_CONTAINER_OF(link, planned_t, link);
        cake__found_t found;
        if (begins_with(planned->key, prefix) && !is_wiped(plan, planned->key, planned->number) &&
            tell_planned(planned, &found))
            scan.is_over = !fn(arg, &found);
    }
}

/* ---- planning -----------------------------------------------------------------------------------------------------*/

static int note_collection(cake__plan_t *plan, planned_t *planned)
{
    uint64_t hash;
    if (planned->is_delete || !cake__kinds_hash(planned->key, &hash))
        return 0;
    collection_t *collection = cake__map_get_u64(&plan->planned.hashes, hash);
    if (collection == NULL) {
        collection = cake__malloc(plan->alloc, sizeof *collection);
        if (collection == NULL || cake__map_put_u64(&plan->planned.hashes, hash, collection) != 0) {
            cake__free(plan->alloc, collection);
            return CAKE_ENOMEM;
        }
        cake__list_init(&collection->edits);
    }
    cake__list_push_back(&collection->edits, &planned->collection_link);
    return 0;
}

/* The last edit of a key stands for all; it moves behind the others, as what a wipe in between takes is gone. */
static void add(cake__plan_t *plan, const planned_t *from)
{
    size_t bytes = sizeof *from + from->key.len + from->value.len;
    planned_t *planned = cake__malloc(plan->alloc, bytes);
    if (planned == NULL) {
        fail(plan, CAKE_ENOMEM);
        return;
    }
    uint8_t *at = (uint8_t *)(planned + 1);
    *planned = *from;
    planned->number = ++plan->last;
    cake__list_init(&planned->link);
    cake__list_init(&planned->collection_link);
    memcpy(at, from->key.data, from->key.len);
    planned->key = cake__slice(at, from->key.len);
    if (from->value.len > 0)
        memcpy(at + from->key.len, from->value.data, from->value.len);
    planned->value = cake__slice(at + from->key.len, from->value.len);
    planned_t *last = cake__map_get(&plan->by_key, from->key);
    if (cake__map_put(&plan->by_key, planned->key, planned) != 0) {
        cake__free(plan->alloc, planned);
        fail(plan, CAKE_ENOMEM);
        return;
    }
    int err = note_collection(plan, planned);
    if (err != 0)
        fail(plan, err);
    cake__list_push_back(&plan->edits, &planned->link);
    plan->bytes += planned->key.len + planned->value.len;
    plan->count += last == NULL;
    if (last == NULL)
        return;
    plan->bytes -= last->key.len + last->value.len;
    cake__list_remove(&last->link);
    cake__list_remove(&last->collection_link);
    cake__list_push_back(&plan->replaced, &last->link);
}

void cake__plan_put(cake__plan_t *plan, cake_slice_t key, cake_slice_t value, uint64_t expires_ms)
{
    add(plan, &(planned_t){.key = key, .value = value, .expires_ms = expires_ms});
}

void cake__plan_wipe(cake__plan_t *plan, cake_slice_t prefix)
{
    cake__wipe_key_t wipe;
    if (!cake__wipe_key(prefix, &wipe))
        return;
    plan->wipes++;
    cake__plan_put(plan, cake__slice(wipe.data, wipe.len), cake__slice_str(CAKE__WIPE_VALUE), plan->now_ms + 1);
}

void cake__plan_delete(cake__plan_t *plan, cake_slice_t key)
{
    add(plan, &(planned_t){.key = key, .is_delete = true});
}

/* One that is planned itself is just planned anew. */
void cake__plan_extend(cake__plan_t *plan, const cake__found_t *found, uint64_t expires_ms)
{
    add(plan, &(planned_t){.key = found->key, .value = found->value, .expires_ms = expires_ms, .extended = found->dot});
}

/* ---- writing ------------------------------------------------------------------------------------------------------*/

int cake__plan_write(cake__plan_t *plan, cake_done_fn fn, void *arg)
{
    cake_edit_t *edits = cake__calloc(plan->alloc, plan->count, sizeof *edits);
    cake_dot_t *extended = cake__calloc(plan->alloc, plan->count, sizeof *extended);
    uint64_t now_ms = cake__wall_ms(plan->store->env);
    size_t count = 0;
    int err = edits == NULL || extended == NULL ? CAKE_ENOMEM : 0;
    for (cake__list_t *link = plan->edits.next; err == 0 && link != &plan->edits; link = link->next) {
        const planned_t *planned = CAKE_CONTAINER_OF(link, planned_t, link);
        uint64_t ttl_ms = planned->expires_ms > now_ms ? planned->expires_ms - now_ms : 1;
        extended[count] = planned->extended;
        edits[count++] = (cake_edit_t){.key = cake_key_bytes(planned->key.data, planned->key.len),
                                       .value = planned->value.data,
                                       .len = planned->value.len,
                                       .is_delete = planned->is_delete,
                                       .ttl_ms = planned->expires_ms == 0 ? 0 : cake__min_u64(ttl_ms, CAKE_TTL_MAX_MS)};
    }
    if (err == 0)
        err = cake__write_edits_async(plan->store, plan->keyspace, edits, extended, count, fn, arg);
    cake__free(plan->alloc, edits);
    cake__free(plan->alloc, extended);
    return err;
}
