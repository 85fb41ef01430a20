#include "resp/keys/planned.h"

#include "resp/keys/db.h"
#include "storage/storage.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/lease.h"
#include "store/reading/read.h"
#include "store/writing/write.h"

#define READ_KEPT 256u /* places of plan->read between commands */

void cake__plan_init(cake__plan_t *plan, cake_store_t *store)
{
    *plan = (cake__plan_t){.store = store, .alloc = store->alloc, .run = cake__draw_u64(store->env)};
    plan->order.alloc = plan->alloc;
    cake__map_init(&plan->by_key, plan->alloc);
    cake__list_init(&plan->edits);
    cake__list_init(&plan->unordered);
    cake__list_init(&plan->replaced);
}

void cake__plan_begin(cake__plan_t *plan)
{
    CAKE_ASSERT(plan->db == NULL && plan->count == 0);
    plan->refused_ahead = plan->store->lanes->refused_ahead;
    plan->repairs = plan->store->documents->untold;
    plan->now_ms = cake__wall_ms(plan->store->env);
}

static cake__planned_t *planned_of(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__planned_t, link);
}

void cake__plan_release(cake__plan_t *plan)
{
    while (!cake__list_is_empty(&plan->replaced))
        cake__pile_give(&plan->pile, plan->alloc, planned_of(cake__list_pop_front(&plan->replaced)));
    while (plan->read_count > 0)
        cake_doc_free(plan->read[--plan->read_count]);
    if (plan->read_capacity > READ_KEPT) {
        cake__free(plan->alloc, plan->read);
        plan->read = NULL;
        plan->read_capacity = 0;
    }
    if (plan->db != NULL)
        cake__outlines_trim(&plan->db->catalog.outlines, plan->now_ms);
}

/* If the disk has refused it, peers may have got it. Then sums in its shares must not be written again without it. */
void cake__plan_end(cake__plan_t *plan, bool is_written)
{
    if (!is_written && plan->has_shares && plan->refused_ahead != plan->store->lanes->refused_ahead)
        plan->run = cake__draw_u64(plan->store->env);
    for (cake__list_t *link = plan->edits.next; link != &plan->edits && !is_written; link = link->next)
        (void)cake__catalog_touch(&plan->db->catalog, planned_of(link)->place.name, true); /* it has known them */
    cake__list_splice(&plan->replaced, &plan->edits);
    cake__plan_release(plan);
    cake__list_init(&plan->unordered);
    cake__order_free(&plan->order);
    cake__map_clear(&plan->by_key);
    cake__pile_clear(&plan->pile, plan->alloc);
    plan->db = NULL;
    plan->copy = NULL;
    plan->has_shares = false;
    plan->count = plan->bytes = 0;
    plan->err = 0;
    plan->problem = NULL;
}

void cake__plan_free(cake__plan_t *plan)
{
    CAKE_ASSERT(plan->db == NULL);
    cake__map_free(&plan->by_key);
    cake__pile_free(&plan->pile, plan->alloc);
    cake__free(plan->alloc, plan->read);
}

void cake__plan_fail(cake__plan_t *plan, int err)
{
    plan->err = plan->err != 0 ? plan->err : err;
}

void cake__plan_refuse(cake__plan_t *plan, const char *problem)
{
    if (plan->err == 0)
        plan->problem = problem;
    cake__plan_fail(plan, CAKE_EINVAL);
}

bool cake__plan_pause(cake__plan_t *plan)
{
    if (plan->may_pause)
        cake__plan_fail(plan, CAKE__PAUSED);
    return plan->may_pause;
}

/* ---- reading ------------------------------------------------------------------------------------------------------*/

cake__found_t cake__found_planned(const cake__planned_t *planned)
{
    return (cake__found_t){.key = planned->place.name,
                           .value = planned->value,
                           .expires_ms = planned->expires_ms,
                           .hlc = planned->as_of != 0 ? planned->as_of : CAKE__PLANNED,
                           .dot = planned->extended,
                           .lineage = planned->lineage};
}

cake__found_t cake__found_stored(const cake_doc_t *doc)
{
    return (cake__found_t){.key = cake_doc_key(doc),
                           .value = cake_doc_value(doc),
                           .expires_ms = cake_doc_expires(doc),
                           .hlc = cake__doc_written(doc),
                           .dot = cake_doc_dot(doc),
                           .lineage = cake__doc_next_lineage(doc, 0)};
}

bool cake__plan_get(cake__plan_t *plan, cake_slice_t key, cake__found_t *out)
{
    if (plan->err != 0)
        return false;
    const cake__planned_t *planned = plan->count == 0 ? NULL : cake__map_get(&plan->by_key, key);
    if (planned != NULL) {
        *out = cake__found_planned(planned);
        return !planned->is_delete;
    }
    if (plan->copy != NULL) {
        *out = plan->copy->found;
        return plan->copy->version != 0;
    }
    cake_doc_t **read = cake__grow(plan->alloc, plan->read, plan->read_count, &plan->read_capacity, sizeof(void *));
    cake_doc_t *doc = NULL;
    plan->read = read != NULL ? read : plan->read;
    cake__plan_fail(plan, read == NULL ? CAKE_ENOMEM : cake__store_get_one(plan->store, plan->db->name, key, &doc));
    if (doc == NULL)
        return false;
    plan->read[plan->read_count++] = doc;
    *out = cake__found_stored(doc);
    return true;
}

bool cake__plan_deletes(const cake__plan_t *plan, cake_slice_t key)
{
    const cake__planned_t *planned = plan->count == 0 ? NULL : cake__map_get(&plan->by_key, key);
    return planned != NULL && planned->is_delete;
}

/* Most steps scan nothing, and so never put their edits in order. */
cake__planned_t *cake__planned_after(cake__plan_t *plan, cake_slice_t prefix, cake_slice_t after)
{
    while (!cake__list_is_empty(&plan->unordered) && plan->err == 0) {
        cake__planned_t *planned = CAKE_CONTAINER_OF(plan->unordered.next, cake__planned_t, unordered_link);
        cake__plan_fail(plan, cake__order_add(&plan->order, &planned->place));
        if (plan->err == 0)
            cake__list_remove(&planned->unordered_link);
    }
    if (plan->err != 0 || plan->count == 0)
        return NULL;
    size_t place = cake__order_place(&plan->order, 0, after.len > 0 ? after : prefix);
    cake__order_walk_t walk = cake__order_from(&plan->order, place, false);
    const cake__scored_t *next = cake__order_next(&walk);
    if (next != NULL && cake__slice_equal(next->name, after))
        next = cake__order_next(&walk);
    if (next == NULL || !cake__slice_has_prefix(next->name, prefix))
        return NULL;
    return CAKE_CONTAINER_OF((uintptr_t)next, cake__planned_t, place);
}

/* ---- planning -----------------------------------------------------------------------------------------------------*/

/* Not out of plan->by_key. */
static void take_out(cake__plan_t *plan, cake__planned_t *planned)
{
    if (cake__list_is_linked(&planned->unordered_link))
        cake__list_remove(&planned->unordered_link);
    else
        cake__order_remove(&plan->order, &planned->place);
    cake__list_remove(&planned->link);
    cake__list_push_back(&plan->replaced, &planned->link);
    plan->count--;
    plan->bytes -= planned->place.name.len + planned->value.len;
}

static void add(cake__plan_t *plan, cake_slice_t key, const cake__planned_t *from)
{
    if (plan->err != 0)
        return;
    cake__planned_t *last = plan->count == 0 ? NULL : cake__map_get(&plan->by_key, key);
    cake__planned_t *planned = cake__pile_take(&plan->pile, plan->alloc, sizeof *from + key.len + from->value.len);
    if (planned == NULL) {
        plan->err = CAKE_ENOMEM;
        return;
    }
    uint8_t *bytes = (uint8_t *)(planned + 1);
    *planned = *from;
    memcpy(bytes, key.data, key.len);
    if (from->value.len > 0)
        memcpy(bytes + key.len, from->value.data, from->value.len);
    planned->place.name = cake__slice(bytes, key.len);
    planned->value = cake__slice(bytes + key.len, from->value.len);
    plan->err = cake__map_put(&plan->by_key, planned->place.name, planned);
    if (plan->err != 0) {
        cake__pile_give(&plan->pile, plan->alloc, planned);
        return;
    }
    if (last != NULL)
        take_out(plan, last);
    cake__list_init(&planned->link);
    cake__list_init(&planned->unordered_link);
    cake__list_push_back(&plan->edits, &planned->link);
    cake__list_push_back(&plan->unordered, &planned->unordered_link);
    plan->count++;
    plan->bytes += key.len + from->value.len;
    plan->may_pause = false;
    plan->err = cake__catalog_touch(&plan->db->catalog, key, from->is_delete);
    if (plan->count > CAKE__MANY_MAX || plan->bytes > CAKE__UNIT_BYTES_MAX)
        cake__plan_refuse(
            plan,
            "the write is too large: a command, transaction or script can write at most 65536 elements and 48 MiB");
}

void cake__plan_put(cake__plan_t *plan, cake_slice_t key, cake_slice_t value, uint64_t expires_ms)
{
    if (value.len > plan->store->options.max_value_bytes)
        cake__plan_refuse(plan, "string exceeds maximum allowed size (--max-value-mib)");
    if (plan->copy != NULL)
        plan->copy->is_put = true;
    add(plan, key, &(cake__planned_t){.value = value, .expires_ms = expires_ms});
}

void cake__plan_delete(cake__plan_t *plan, cake_slice_t key)
{
    add(plan, key, &(cake__planned_t){.is_delete = true});
}

/* One that is planned itself is just planned anew. */
void cake__plan_extend(cake__plan_t *plan, const cake__found_t *found, uint64_t expires_ms)
{
    cake__lineage_t lineage = found->lineage;
    if (found->hlc != CAKE__PLANNED) /* only now is the time known */
        lineage = cake__lineage_next(lineage, found->dot, found->expires_ms, cake__wall_ms(plan->store->env));
    if (plan->copy != NULL)
        plan->copy->is_renewed = true;
    add(plan, found->key,
        &(cake__planned_t){
            .value = found->value, .expires_ms = expires_ms, .extended = found->dot, .lineage = lineage});
}

static void forget_edits(cake__plan_t *plan, cake_slice_t prefix)
{
    cake__planned_t *planned;
    while ((planned = cake__planned_after(plan, prefix, cake__slice(NULL, 0))) != NULL) {
        (void)cake__map_remove(&plan->by_key, planned->place.name);
        take_out(plan, planned);
    }
}

/* What is planned for the collection so far need not be written at all. So whatever the plan has of it is newer. */
void cake__plan_wipe(cake__plan_t *plan, cake_slice_t prefix, cake_hlc_t as_of)
{
    cake__wipe_key_t wipe, lease;
    if (!cake__wipe_key(prefix, &wipe))
        return;
    if (as_of == CAKE__PLANNED) {
        cake__lease_key(&wipe, &lease);
        forget_edits(plan, prefix);
        forget_edits(plan, cake__slice(lease.data, lease.len));
    }
    add(plan, cake__slice(wipe.data, wipe.len),
        &(cake__planned_t){.value = cake__slice_str(CAKE__WIPE_VALUE),
                           .expires_ms = CAKE__GONE_MS,
                           .as_of = as_of == CAKE__PLANNED ? 0 : as_of});
}

/* ---- writing ------------------------------------------------------------------------------------------------------*/

int cake__plan_write(cake__plan_t *plan, cake_consistency_t level, cake_done_fn fn, void *arg)
{
    cake_edit_t *edits = cake__malloc(plan->alloc, plan->count * (sizeof *edits + sizeof(cake__edit_terms_t)));
    if (edits == NULL)
        return CAKE_ENOMEM;
    cake__edit_terms_t *terms = (cake__edit_terms_t *)(edits + plan->count);
    size_t count = 0;
    for (cake__list_t *link = plan->edits.next; link != &plan->edits; link = link->next) {
        const cake__planned_t *planned = planned_of(link);
        terms[count] = (cake__edit_terms_t){.extended = planned->extended,
                                            .lineage = planned->lineage,
                                            .as_of = planned->as_of,
                                            .ends_ms = planned->expires_ms};
        edits[count++] = (cake_edit_t){.key = cake_key_bytes(planned->place.name.data, planned->place.name.len),
                                       .value = planned->value.data,
                                       .len = planned->value.len,
                                       .is_delete = planned->is_delete};
    }
    int err = cake__write_edits_async(plan->store, plan->db->keyspace, edits, terms, count, level, fn, arg);
    cake__free(plan->alloc, edits);
    return err;
}
