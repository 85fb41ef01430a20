/* members.c applies the effects PUT, REMOVE and TRIM. A collection starts flat (encoding/flat.h), and moves into
 * orders permanently when it outgrows that form. */
#include "types/dataset/steps.h"

#define SUPERSEDED_BYTES (16u << 20) /* A command that has copied this much stops copying flat collections. */

static uint64_t term_of(const cake__scored_t *member)
{
    return member == NULL || member->name.data == NULL ? 0 : cake__checksum_member(member);
}

/* ---- Collections in orders --------------------------------------------------------------------------------------- */

/* Returns the score of a member in the order by rank, or 0 if that order lacks the member. */
static uint64_t rank_score(const cake__scored_t *member, cake__key_kind_t kind)
{
    return kind == CAKE__KEY_SORTED ? cake__load_be(member->value.data, sizeof(uint64_t)) : member->expires_ms;
}

static cake__page_pool_t *pool_for(cake__dataset_t *dataset, const cake__collection_t *collection)
{
    dataset->garbage.pages.part = collection->body.part;
    return &dataset->garbage.pages;
}

/* Moves a name within the order by rank. The score 0 means that the order lacks the name. */
static void change_rank(cake__dataset_t *dataset, cake__page_pool_t *pool, cake__order_t *order, cake_slice_t name,
                        uint64_t from, uint64_t to)
{
    if (from == to || dataset->is_broken)
        return;
    dataset->is_broken = (from != 0 && cake__order_remove(pool, order, from, name, NULL) != 0) ||
                         (to != 0 && cake__order_put(pool, order, &(cake__scored_t){to, name}, NULL) != 0);
}

/* Writes or removes step->member, and turns the step into its inverse. Returns 0, CAKE_ENOMEM, or CAKE_ECORRUPT if a
 * member that is to be removed does not exist. */
static int change_orders(cake__dataset_t *dataset, cake__collection_t *collection, cake__key_kind_t kind,
                         cake__undo_t *step)
{
    cake__page_pool_t *pool = pool_for(dataset, collection);
    cake__scored_t *member = &step->member, old;
    pool->packs_values = cake__kind_packs_values(kind);
    pool->makes_runs = kind == CAKE__KEY_LIST;
    const int err = step->is_removal ? cake__order_remove(pool, &collection->by_name, 0, member->name, &old)
                                     : cake__order_put(pool, &collection->by_name, member, &old);
    if (err != 0)
        return err == CAKE_ENOTFOUND ? CAKE_ECORRUPT : err;
    const bool has_existed = old.name.data != NULL;
    const uint64_t from = has_existed ? rank_score(&old, kind) : 0,
                   to = step->is_removal ? 0 : rank_score(member, kind);
    dataset->unlogged_bytes += has_existed ? old.value.len : 0;
    collection->bytes +=
        (step->is_removal ? 0 : cake__member_bytes(member, kind)) - (has_existed ? cake__member_bytes(&old, kind) : 0);
    collection->body.checksum += term_of(step->is_removal ? NULL : member) - term_of(&old);
    change_rank(dataset, pool, &collection->by_rank, member->name, from, to);
    if (kind == CAKE__KEY_HASH && from != to)
        collection->field_due_ms = cake__order_at(&collection->by_rank, 0).score;
    if (has_existed)
        *member = old;
    step->is_removal = !has_existed;
    return 0;
}

/* Works like change_orders, and also updates the database. */
static int exchange_member(cake__dataset_t *dataset, cake__undo_t *step)
{
    cake__database_t *database = dataset->dbs[step->db];
    cake__collection_t *collection = cake__object_collection(step->object);
    const uint64_t bytes = collection->bytes, checksum = collection->body.checksum;
    const uint64_t due_ms = cake__object_field_expiry(step->object);
    const int err = change_orders(dataset, collection, step->object->kind, step);
    database->bytes += collection->bytes - bytes;
    database->checksum += collection->weight * (collection->body.checksum - checksum);
    if (due_ms != cake__object_field_expiry(step->object))
        cake__expiry_index_move(dataset, database, &database->by_field_expiry, step->object, due_ms,
                                collection->field_due_ms);
    return err;
}

/* A rollback removes a new collection as a whole, so the members that directly follow its creation need no entries in
 * the undo log. Those entries would be several times as large as small members. */
static int take_member_step(cake__dataset_t *dataset, unsigned db, cake__object_t *object, cake__scored_t member,
                            bool is_removal)
{
    const cake__undo_t *last = dataset->undo_count == 0 ? NULL : &dataset->undo[dataset->undo_count - 1];
    cake__undo_t *step = cake__steps_next(dataset, CAKE__STEP_MEMBER, db, object);
    step->member = member;
    step->is_removal = is_removal;
    const int err = exchange_member(dataset, step);
    if (err != 0)
        return err;
    if (last != NULL && last->kind == CAKE__STEP_OBJECT && last->is_new_collection && last->object == object)
        dataset->steps_without_undo++;
    else
        dataset->undo_count++;
    return dataset->is_broken ? CAKE_ENOMEM : 0;
}

/* Replaces a flat collection, which may be NULL, with one in orders. Returns NULL if there is no memory. */
static cake__object_t *create_orders(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *flat)
{
    cake__collection_t *collection = cake__malloc(dataset->alloc, sizeof *collection);
    cake__object_t *object = collection == NULL
                                 ? NULL
                                 : cake__object_wrap(dataset->alloc, effect->kind, effect->key, &collection->body,
                                                     flat == NULL ? 0 : cake__object_expiry(flat));
    if (object == NULL) {
        cake__free(dataset->alloc, collection);
        return NULL;
    }
    *collection = (cake__collection_t){{0, dataset->garbage.pages.epoch, CAKE__NO_PART},
                                       .weight = cake__checksum_name(effect->key)};
    for (cake__order_walk_t walk = flat == NULL ? (cake__order_walk_t){0} : cake__object_walk(flat); walk.left > 0;) {
        cake__undo_t step = {.member = *cake__order_next(&walk)};
        step.member.score = 0;
        if (change_orders(dataset, collection, effect->kind, &step) != 0) {
            cake__object_free(object, &dataset->garbage.pages);
            return NULL;
        }
    }
    if (cake__steps_exchange(dataset, effect->db, flat, object) != 0)
        return NULL;
    dataset->undo[dataset->undo_count - 1].is_new_collection = true;
    return object;
}

/* ---- Leaves ------------------------------------------------------------------------------------------------------ */

/* Returns the member that an entry of a removed leaf stands for. The value of a sorted set's member is in `score`. */
static cake__scored_t member_of(const cake__scored_t *entry, cake__key_kind_t kind, uint8_t score[sizeof(uint64_t)])
{
    if (kind != CAKE__KEY_SORTED)
        return *entry;
    cake__store_be(score, entry->score, sizeof(uint64_t));
    return (cake__scored_t){0, entry->name, cake__slice(score, sizeof(uint64_t))};
}

/* The leaf itself is the entry of the undo log, so a large range needs almost no memory. */
static int take_leaf_step(cake__dataset_t *dataset, unsigned db, cake__object_t *object, const cake__order_t *leaf)
{
    cake__collection_t *collection = cake__object_collection(object);
    cake__undo_t *step = cake__steps_next(dataset, CAKE__STEP_LEAF, db, object);
    uint64_t bytes = 0, checksum = 0;
    uint8_t score[sizeof(uint64_t)];
    step->item = leaf->root;
    step->leaf_part = collection->body.part;
    dataset->undo_count++;
    for (cake__order_walk_t walk = cake__order_from(leaf, 0, false); walk.left > 0;) {
        const cake__scored_t member = member_of(cake__order_next(&walk), object->kind, score);
        bytes += cake__member_bytes(&member, object->kind);
        checksum += cake__checksum_member(&member);
        if (object->kind == CAKE__KEY_SORTED)
            dataset->is_broken |=
                cake__order_remove(pool_for(dataset, collection), &collection->by_name, 0, member.name, NULL) != 0;
    }
    collection->bytes -= bytes;
    collection->body.checksum -= checksum;
    dataset->dbs[db]->bytes -= bytes;
    dataset->dbs[db]->checksum -= collection->weight * checksum;
    return dataset->is_broken ? CAKE_ENOMEM : 0;
}

bool cake__members_undo(cake__dataset_t *dataset, cake__undo_t *step)
{
    if (step->kind == CAKE__STEP_MEMBER)
        return exchange_member(dataset, step) == 0;
    const cake__order_t leaf = {step->item, ((const cake__page_t *)step->item)->count};
    uint8_t score[sizeof(uint64_t)];
    for (cake__order_walk_t walk = cake__order_from(&leaf, 0, false); walk.left > 0;) {
        cake__undo_t put = {CAKE__STEP_MEMBER, step->db, step->object,
                            .member = member_of(cake__order_next(&walk), step->object->kind, score)};
        if (exchange_member(dataset, &put) != 0)
            return false;
    }
    return true;
}

static int trim_orders(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *object, size_t count)
{
    cake__collection_t *collection = cake__object_collection(object);
    cake__order_t *order = object->kind == CAKE__KEY_SORTED ? &collection->by_rank : &collection->by_name, leaf;
    int err = 0;
    while (count > 0 && err == 0) {
        if (!cake__steps_reserve(dataset))
            return CAKE_ENOMEM;
        err = cake__order_take_leaf(pool_for(dataset, collection), order, (size_t)effect->head, count, &leaf);
        if (err == 0) {
            count -= leaf.count;
            err = take_leaf_step(dataset, effect->db, object, &leaf);
        } else if (err == CAKE_ENOTFOUND) {
            cake__order_walk_t walk = cake__order_from(order, (size_t)effect->head, false);
            const cake__scored_t member = {.name = cake__order_next(&walk)->name};
            count--;
            err = take_member_step(dataset, effect->db, object, member, true);
        }
    }
    return err;
}

/* ---- Effects ----------------------------------------------------------------------------------------------------- */

/* `difference` is the change in the sum over the members. */
static int edit_flat(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *old_object,
                     const cake__flat_edit_t *edit, uint64_t difference)
{
    cake__object_t *object = old_object == NULL
                                 ? cake__object_new(&dataset->garbage.cells, effect->kind, effect->key, edit->len, 0)
                                 : cake__object_new(&dataset->garbage.cells, old_object->kind, effect->key, edit->len,
                                                    cake__object_expiry(old_object));
    if (object == NULL)
        return CAKE_ENOMEM;
    cake__flat_write(edit, cake__object_room(object));
    if (old_object == NULL)
        return cake__steps_exchange(dataset, effect->db, NULL, object);
    return cake__steps_replace(dataset, effect->db, old_object, object, cake__checksum_weight(object) * difference);
}

/* Returns the object with a body that may be changed, or NULL if there is no memory. */
static cake__object_t *open_orders(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *object)
{
    cake__effect_t creation = *effect;
    if (object != NULL && cake__object_has_body(object))
        return cake__steps_unshare(dataset, effect->db, object);
    creation.kind = object != NULL ? (cake__key_kind_t)object->kind : effect->kind;
    return create_orders(dataset, &creation, object);
}

/* Each change of a flat collection copies the key, so a long key gets orders. */
static bool may_stay_flat(const cake__dataset_t *dataset, const cake__effect_t *effect, const cake__object_t *object)
{
    return (object == NULL || !cake__object_has_body(object)) && effect->key.len < CAKE__LONG_KEY &&
           dataset->superseded_bytes < SUPERSEDED_BYTES;
}

int cake__member_put(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *object)
{
    const cake__scored_t member = {0, effect->name, effect->value, effect->expires_ms};
    cake__scored_t old;
    cake__flat_edit_t edit;
    if (object != NULL && object->kind != effect->kind)
        return CAKE_ECORRUPT;
    if (may_stay_flat(dataset, effect, object) &&
        cake__flat_put(object == NULL ? cake__slice(NULL, 0) : cake__object_value(object), effect->kind, &member, &old,
                       &edit))
        return edit_flat(dataset, effect, object, &edit, cake__checksum_member(&member) - term_of(&old));
    if ((object = open_orders(dataset, effect, object)) == NULL)
        return CAKE_ENOMEM;
    return take_member_step(dataset, effect->db, object, member, false);
}

int cake__member_remove(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *object)
{
    cake__scored_t old;
    cake__flat_edit_t edit;
    if (object->kind == CAKE__KEY_STRING)
        return CAKE_ECORRUPT;
    const cake__order_t members = cake__object_members(object);
    if (members.count == 1)
        return cake__order_find(&members, 0, effect->name, &old)
                   ? cake__steps_exchange(dataset, effect->db, object, NULL)
                   : CAKE_ECORRUPT;
    if (may_stay_flat(dataset, effect, object))
        return cake__flat_remove(cake__object_value(object), effect->name, &old, &edit)
                   ? edit_flat(dataset, effect, object, &edit, 0 - term_of(&old))
                   : CAKE_ECORRUPT;
    if ((object = open_orders(dataset, effect, object)) == NULL)
        return CAKE_ENOMEM;
    return take_member_step(dataset, effect->db, object, (cake__scored_t){.name = effect->name}, true);
}

int cake__members_trim(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *object)
{
    if (object->kind != CAKE__KEY_LIST && object->kind != CAKE__KEY_STREAM && object->kind != CAKE__KEY_SORTED)
        return CAKE_ECORRUPT;
    const cake__order_t members = cake__object_members(object);
    if (effect->head >= members.count || effect->tail >= members.count - effect->head)
        return CAKE_ECORRUPT;
    const size_t count = members.count - (size_t)(effect->head + effect->tail);
    if (count == members.count)
        return cake__steps_exchange(dataset, effect->db, object, NULL);
    if (!may_stay_flat(dataset, effect, object))
        return (object = open_orders(dataset, effect, object)) == NULL ? CAKE_ENOMEM
                                                                       : trim_orders(dataset, effect, object, count);
    const cake__flat_edit_t edit = cake__flat_trim(cake__object_value(object), (size_t)effect->head, count);
    cake__order_walk_t walk = cake__order_from(&members, (size_t)effect->head, false);
    uint64_t difference = 0;
    for (size_t i = 0; i < count; i++)
        difference -= term_of(cake__order_next(&walk));
    return edit_flat(dataset, effect, object, &edit, difference);
}
