#include "types/dataset/steps.h"

#include "base/map.h"
#include "types/dataset/staged.h"

#define UNDO_KEPT      1024u
#define CHANGE_STEPS   4u  /* One change adds at most this many steps to the undo log. */
#define CHANGE_GARBAGE 8u  /* One change discards at most this many items, including those of its steps. */
#define COLLECT_MARGIN 4u  /* A commit frees this much more garbage than it adds. */
#define MEMBER_BYTES   64u /* Hashing a short member takes about as long as copying this many bytes. */

bool cake__steps_reserve(cake__dataset_t *dataset)
{
    if (dataset->undo_capacity < dataset->undo_count + CHANGE_STEPS) {
        cake__undo_t *undo =
            cake__grow(dataset->alloc, dataset->undo, dataset->undo_capacity, &dataset->undo_capacity, sizeof *undo);
        if (undo == NULL)
            return false;
        dataset->undo = undo;
    }
    return !cake__garbage_has_snapshot(&dataset->garbage) ||
           cake__garbage_reserve(&dataset->garbage, dataset->undo_count + CHANGE_GARBAGE);
}

/* ---- Sharing with a snapshot ------------------------------------------------------------------------------------- */

/* Returns the part of the running snapshot that may use the object or its pages, or CAKE__NO_PART. */
static unsigned part_of(const cake__dataset_t *dataset, const cake__object_t *object)
{
    if (!cake__garbage_has_snapshot(&dataset->garbage))
        return CAKE__NO_PART;
    if (cake__object_has_body(object)) {
        const cake__body_t *body = cake__object_body(object);
        if (body == NULL || body->epoch == dataset->garbage.pages.epoch)
            return body == NULL ? CAKE__NO_PART : body->part;
    } else if (object->version > dataset->frozen_version) {
        return CAKE__NO_PART;
    }
    return cake__part_of_hash(cake__key_table_hash(&dataset->dbs[0]->objects, cake__object_key(object)));
}

static void discard_object(cake__dataset_t *dataset, cake__object_t *object)
{
    const unsigned part = object == NULL ? CAKE__NO_PART : part_of(dataset, object);
    if (part == CAKE__NO_PART)
        cake__object_free(object, &dataset->garbage.pages);
    else
        cake__garbage_add(&dataset->garbage, (cake__garbage_item_t){object, CAKE__GARBAGE_OBJECT, part},
                          cake__object_bytes(object));
}

/* The copy of a collection shares its pages, which are copied one by one when they change. */
static cake__body_t *copy_body(cake__dataset_t *dataset, const cake__object_t *object, unsigned part)
{
    cake__body_t *copy;
    if (object->kind == CAKE__KEY_STRING) {
        const cake_slice_t old = cake__object_string(object);
        cake__long_string_t *string = cake__long_string_new(dataset, old.len);
        if (string == NULL)
            return NULL;
        memcpy(string->bytes, old.data, old.len);
        string->body.checksum = cake__object_body(object)->checksum;
        return &string->body;
    }
    if ((copy = cake__memdup(dataset->alloc, cake__object_body(object), sizeof(cake__collection_t))) != NULL)
        *copy = (cake__body_t){copy->checksum, dataset->garbage.pages.epoch, part};
    return copy;
}

cake__object_t *cake__steps_unshare(cake__dataset_t *dataset, unsigned db, cake__object_t *object)
{
    cake__garbage_t *garbage = &dataset->garbage;
    cake__body_t *body = cake__object_body(object);
    if (body->epoch == garbage->pages.epoch)
        return object;
    const unsigned part = part_of(dataset, object);
    if (!cake__page_hold_covers(&garbage->hold, part)) {
        *body = (cake__body_t){body->checksum, garbage->pages.epoch, CAKE__NO_PART};
        return object;
    }
    cake__body_t *own_body = copy_body(dataset, object, part);
    cake__object_t *copy = own_body == NULL ? NULL
                                            : cake__object_wrap(dataset->alloc, object->kind, cake__object_key(object),
                                                                own_body, cake__object_expiry(object));
    if (copy == NULL || !cake__database_exchange(dataset, dataset->dbs[db], object, copy)) {
        cake__body_free(own_body, object->kind, &garbage->cells);
        cake__free(dataset->alloc, copy);
        return NULL;
    }
    *copy = *object;
    if (object->kind == CAKE__KEY_STRING)
        cake__garbage_hold(garbage, (cake__garbage_item_t){body, CAKE__GARBAGE_STRING, part},
                           cake__object_bytes(object));
    else
        cake__garbage_hold(garbage, (cake__garbage_item_t){body, CAKE__GARBAGE_BLOCK, part},
                           2 * sizeof(cake__collection_t));
    cake__garbage_hold(garbage, (cake__garbage_item_t){object, CAKE__GARBAGE_BLOCK, part}, 0);
    return copy;
}

/* ---- Steps ------------------------------------------------------------------------------------------------------- */

/* A provisional object has the next version plus the index of its step. Returns that step, or NULL. */
static cake__undo_t *find_creation(const cake__dataset_t *dataset, const cake__object_t *object)
{
    const uint64_t index = object->version - (dataset->version + 1);
    cake__undo_t *step = index < dataset->undo_count ? &dataset->undo[index] : NULL;
    return step != NULL && step->kind == CAKE__STEP_OBJECT && step->object == object ? step : NULL;
}

/* Returns the step whose object the new one can replace, or NULL. Reusing the step keeps a transaction that changes a
 * key many times from holding every intermediate value. */
static cake__undo_t *find_reusable_step(cake__dataset_t *dataset, const cake__object_t *old_object,
                                        const cake__object_t *object)
{
    cake__undo_t *step = old_object == NULL || object == NULL ? NULL : find_creation(dataset, old_object);
    if (step == NULL || cake__object_has_body(old_object) || cake__object_has_body(object))
        return NULL;
    void *list = cake__grow(dataset->alloc, (void *)dataset->superseded, dataset->superseded_count,
                            &dataset->superseded_capacity, sizeof(cake__object_t *));
    if (list == NULL)
        return NULL;
    dataset->superseded = (cake__object_t **)list;
    return step;
}

int cake__steps_replace(cake__dataset_t *dataset, unsigned db, cake__object_t *old_object, cake__object_t *object,
                        uint64_t difference)
{
    cake__undo_t *step = find_reusable_step(dataset, old_object, object);
    if (dataset->is_broken || !cake__database_exchange(dataset, dataset->dbs[db], old_object, object)) {
        discard_object(dataset, object);
        return CAKE_ENOMEM;
    }
    if (step != NULL) {
        dataset->superseded[dataset->superseded_count++] = old_object;
        dataset->superseded_bytes += cake__object_value(old_object).len;
        step->object = object;
    } else {
        step = cake__steps_next(dataset, CAKE__STEP_OBJECT, db, object);
        step->item = old_object;
        step->is_new_collection = false;
        if (old_object != NULL && cake__object_collection(old_object) == NULL &&
            find_creation(dataset, old_object) != NULL)
            dataset->wasted_bytes += cake__object_bytes(old_object);
        dataset->undo_count++;
    }
    if (object != NULL && object->kind != CAKE__KEY_STRING)
        dataset->unlogged_bytes += 2 * cake__object_value(object).len;
    if (object != NULL)
        object->version = (dataset->version + 1 + (uint64_t)(step - dataset->undo)) & CAKE__VERSION_MAX;
    if (object != NULL && old_object != NULL)
        memcpy(object->usage, old_object->usage, sizeof object->usage);
    dataset->dbs[db]->checksum += difference;
    return dataset->is_broken ? CAKE_ENOMEM : 0;
}

static uint64_t hash_value(cake__dataset_t *dataset, const cake__object_t *object)
{
    if (object != NULL && object->kind != CAKE__KEY_STRING && !cake__object_has_body(object))
        dataset->unlogged_bytes += cake__object_value(object).len + MEMBER_BYTES * cake__object_members(object).count;
    return object == NULL ? 0 : cake__checksum_value(object);
}

int cake__steps_exchange(cake__dataset_t *dataset, unsigned db, cake__object_t *old_object, cake__object_t *object)
{
    const uint64_t difference = hash_value(dataset, object) - hash_value(dataset, old_object);
    return cake__steps_replace(dataset, db, old_object, object,
                               cake__checksum_weight(object != NULL ? object : old_object) * difference);
}

static void change_expiry(cake__dataset_t *dataset, cake__database_t *database, cake__object_t *object,
                          uint64_t expires_ms)
{
    const uint64_t bytes = cake__object_bytes(object), value = cake__checksum_value(object);
    cake__expiry_index_move(dataset, database, &database->by_expiry, object, cake__object_expiry(object), expires_ms);
    cake__object_set_expiry(object, expires_ms);
    database->bytes += cake__object_bytes(object) - bytes;
    database->checksum += cake__checksum_weight(object) * (cake__checksum_value(object) - value);
}

void cake__steps_set_expiry(cake__dataset_t *dataset, unsigned db, cake__object_t *object, uint64_t expires_ms)
{
    cake__steps_next(dataset, CAKE__STEP_EXPIRY, db, object)->expires_ms = cake__object_expiry(object);
    dataset->undo_count++;
    change_expiry(dataset, dataset->dbs[db], object, expires_ms);
}

static void move_body(cake__object_t *from, cake__object_t *to)
{
    cake__object_set_body(to, cake__object_body(from));
    cake__object_set_body(from, NULL);
    cake__collection_t *collection = cake__object_collection(to);
    if (collection != NULL)
        collection->weight = cake__checksum_name(cake__object_key(to));
}

static uint64_t term_of(const cake__object_t *object)
{
    return cake__checksum_weight(object) * cake__checksum_value(object);
}

int cake__steps_hand_over(cake__dataset_t *dataset, unsigned source_db, cake__object_t *source, unsigned db,
                          cake_slice_t key)
{
    if (!cake__is_staged_string(source_db, source) &&
        (source = cake__steps_unshare(dataset, source_db, source)) == NULL)
        return CAKE_ENOMEM;
    cake__object_t *heir = cake__object_wrap(dataset->alloc, source->kind, key, NULL, cake__object_expiry(source));
    if (heir == NULL || !cake__database_exchange(dataset, dataset->dbs[source_db], source, NULL)) {
        cake__free(dataset->alloc, heir);
        return CAKE_ENOMEM;
    }
    cake__undo_t *step = cake__steps_next(dataset, CAKE__STEP_HANDOVER, db, heir);
    step->item = source;
    step->other_db = source_db;
    step->other_checksum = dataset->dbs[source_db]->checksum;
    dataset->undo_count++;
    dataset->dbs[source_db]->checksum -= term_of(source);
    move_body(source, heir);
    heir->version = (dataset->version + 1) & CAKE__VERSION_MAX;
    dataset->dbs[db]->checksum += term_of(heir);
    if (!cake__database_exchange(dataset, dataset->dbs[db], NULL, heir)) {
        discard_object(dataset, heir);
        dataset->is_broken = true;
    }
    return dataset->is_broken ? CAKE_ENOMEM : 0;
}

/* Gives a copy of a collection its own pages. Returns false if there is no memory. */
static bool clone_orders(cake__page_pool_t *pool, cake__collection_t *collection)
{
    const cake__order_t by_name = collection->by_name, by_rank = collection->by_rank;
    collection->by_name = collection->by_rank = (cake__order_t){0};
    return cake__order_clone(pool, &by_name, &collection->by_name) &&
           cake__order_clone(pool, &by_rank, &collection->by_rank);
}

int cake__steps_clone(cake__dataset_t *dataset, const cake__object_t *source, unsigned db, cake_slice_t key)
{
    cake__body_t *body = copy_body(dataset, source, CAKE__NO_PART);
    cake__object_t *clone =
        body == NULL ? NULL : cake__object_wrap(dataset->alloc, source->kind, key, body, cake__object_expiry(source));
    if (clone == NULL) {
        cake__body_free(body, source->kind, &dataset->garbage.cells);
        return CAKE_ENOMEM;
    }
    cake__collection_t *collection = cake__object_collection(clone);
    if (collection != NULL) {
        collection->weight = cake__checksum_name(key);
        if (!clone_orders(&dataset->garbage.pages, collection)) {
            cake__object_free(clone, &dataset->garbage.pages);
            return CAKE_ENOMEM;
        }
    }
    /* The commit then frees more garbage than the clone will become. */
    dataset->steps_without_undo += (size_t)(cake__object_bytes(clone) / CAKE__CLONED_BYTES_PER_STEP);
    return cake__steps_exchange(dataset, db, NULL, clone);
}

static bool undo_handover(cake__dataset_t *dataset, cake__undo_t *step)
{
    cake__database_t *source_database = dataset->dbs[step->other_db];
    if (!cake__database_exchange(dataset, dataset->dbs[step->db], step->object, NULL))
        return false;
    move_body(step->object, step->item);
    cake__free(dataset->alloc, step->object);
    if (!cake__database_exchange(dataset, source_database, NULL, step->item))
        return false;
    step->item = NULL;
    source_database->checksum = step->other_checksum;
    return true;
}

/* ---- Versions ---------------------------------------------------------------------------------------------------- */

cake__change_verdict_t cake__dataset_change_since(const cake__dataset_t *dataset, unsigned db, cake_slice_t key,
                                                  uint64_t version, bool has_existed)
{
    const cake__object_t *object = cake__dataset_find(dataset, db, key);
    if (object == NULL)
        return has_existed ? CAKE__KEY_CHANGED : cake__deletions_find(&dataset->deletions, db, key, version);
    const uint64_t changed =
        object->kind == CAKE__KEY_STREAM ? cake__object_collection(object)->watched_version : object->version;
    return changed > version || dataset->dbs[db]->version > version ? CAKE__KEY_CHANGED : CAKE__KEY_UNCHANGED;
}

static void stamp_deletion(cake__dataset_t *dataset, unsigned db, const cake__object_t *object)
{
    cake__deletions_add(&dataset->deletions, db, cake__object_key(object), dataset->highest_version);
}

/* A stream that has handed over its body is stamped under its new name. */
static void stamp_object(const cake__dataset_t *dataset, const cake__undo_t *step)
{
    step->object->version = dataset->version & CAKE__VERSION_MAX;
    cake__collection_t *stream = step->object->kind == CAKE__KEY_STREAM ? cake__object_collection(step->object) : NULL;
    if (stream == NULL)
        return;
    const cake_slice_t name = step->kind == CAKE__STEP_MEMBER ? step->member.name : cake__slice(NULL, 0);
    if (name.len == 0 || *(const uint8_t *)name.data >= CAKE__STREAM_ENTRY_TAG)
        stream->watched_version = dataset->version;
}

/* Notes that the keys of a database have left the number `db`. The database is NULL if it is unknown. */
static void stamp_departure(cake__dataset_t *dataset, unsigned db, const cake__database_t *database)
{
    if (database == NULL || database->bytes > CAKE__STAMPED_BYTES) {
        cake__deletions_forget(&dataset->deletions, db, dataset->highest_version);
        return;
    }
    cake__key_walk_t walk = cake__key_table_walk(&database->objects, 0, CAKE__HASH_END);
    for (const cake__object_t *object; (object = cake__key_table_next(&walk)) != NULL;)
        stamp_deletion(dataset, db, object);
}

/* Later steps of the same commit may have changed the two databases since the swap. */
static void stamp_swap(cake__dataset_t *dataset, const cake__undo_t *step)
{
    const bool is_last = step == &dataset->undo[dataset->undo_count - 1];
    dataset->dbs[step->db]->version = dataset->dbs[step->other_db]->version = dataset->version;
    stamp_departure(dataset, step->db, is_last ? dataset->dbs[step->other_db] : NULL);
    stamp_departure(dataset, step->other_db, is_last ? dataset->dbs[step->db] : NULL);
}

static void stamp_step(cake__dataset_t *dataset, const cake__undo_t *step)
{
    if (step->kind == CAKE__STEP_HANDOVER)
        stamp_deletion(dataset, step->other_db, step->item);
    if (step->object != NULL)
        stamp_object(dataset, step);
    else if (step->kind == CAKE__STEP_OBJECT)
        stamp_deletion(dataset, step->db, step->item);
    else if (step->kind == CAKE__STEP_FLUSH)
        stamp_departure(dataset, step->db, step->item);
    else if (step->kind == CAKE__STEP_SWAP)
        stamp_swap(dataset, step);
}

/* ---- Commit and rollback ----------------------------------------------------------------------------------------- */

static void discard_item(cake__dataset_t *dataset, const cake__undo_t *step)
{
    cake__garbage_t *garbage = &dataset->garbage;
    if (step->item == NULL)
        return;
    if (step->kind == CAKE__STEP_OBJECT || step->kind == CAKE__STEP_HANDOVER)
        discard_object(dataset, step->item);
    else if (step->kind == CAKE__STEP_BYTES)
        cake__free(dataset->alloc, step->item);
    else if (step->kind == CAKE__STEP_LEAF)
        cake__garbage_add(garbage, (cake__garbage_item_t){step->item, CAKE__GARBAGE_LEAF, step->leaf_part},
                          ((const cake__page_t *)step->item)->block.size);
    else if (step->kind == CAKE__STEP_FLUSH)
        cake__garbage_add(garbage, (cake__garbage_item_t){step->item, CAKE__GARBAGE_DATABASE, 0},
                          ((const cake__database_t *)step->item)->bytes);
}

void cake__dataset_end_command(cake__dataset_t *dataset)
{
    while (dataset->superseded_count > 0)
        cake__object_free(dataset->superseded[--dataset->superseded_count], &dataset->garbage.pages);
    dataset->superseded_bytes = 0;
}

static void end_changes(cake__dataset_t *dataset, size_t step_count)
{
    step_count += dataset->steps_without_undo;
    dataset->undo_count = dataset->steps_without_undo = 0;
    dataset->wasted_bytes = 0;
    cake__dataset_end_command(dataset);
    if (dataset->undo_capacity > UNDO_KEPT || dataset->superseded_capacity > UNDO_KEPT) {
        cake__free(dataset->alloc, dataset->undo);
        cake__free(dataset->alloc, (void *)dataset->superseded);
        dataset->undo = NULL;
        dataset->superseded = NULL;
        dataset->undo_capacity = dataset->superseded_capacity = 0;
    }
    if (cake__garbage_exists(&dataset->garbage))
        (void)cake__garbage_collect(&dataset->garbage, 2 * step_count + COLLECT_MARGIN);
    else
        dataset->garbage.pages.age++;
}

void cake__dataset_commit(cake__dataset_t *dataset)
{
    dataset->highest_version = cake__max_u64(dataset->highest_version, dataset->version);
    for (size_t i = 0; i < dataset->undo_count; i++) {
        if (!dataset->is_broken)
            stamp_step(dataset, &dataset->undo[i]);
        discard_item(dataset, &dataset->undo[i]);
    }
    end_changes(dataset, dataset->undo_count);
}

/* Afterward, the step owns what it had added. Returns false if there is no memory. */
static bool undo_step(cake__dataset_t *dataset, cake__undo_t *step)
{
    cake__database_t **database = &dataset->dbs[step->db], *current = *database;
    switch (step->kind) {
    case CAKE__STEP_OBJECT:
        if (!cake__database_exchange(dataset, current, step->object, step->item))
            return false;
        step->item = step->object;
        break;
    case CAKE__STEP_EXPIRY:
        change_expiry(dataset, current, step->object, step->expires_ms);
        break;
    case CAKE__STEP_BYTES:
        cake__string_undo(dataset, step);
        break;
    case CAKE__STEP_MEMBER:
    case CAKE__STEP_LEAF:
        if (!cake__members_undo(dataset, step))
            return false;
        break;
    case CAKE__STEP_HANDOVER:
        if (!undo_handover(dataset, step))
            return false;
        break;
    case CAKE__STEP_FLUSH:
        *database = step->item;
        step->item = current;
        break;
    case CAKE__STEP_SWAP:
        *database = dataset->dbs[step->other_db];
        dataset->dbs[step->other_db] = current;
        break;
    }
    (*database)->checksum = step->checksum;
    return true;
}

void cake__dataset_roll_back(cake__dataset_t *dataset)
{
    const size_t step_count = dataset->undo_count;
    for (; dataset->undo_count > 0 && !dataset->is_broken; dataset->undo_count--) {
        cake__undo_t *step = &dataset->undo[dataset->undo_count - 1];
        if (!undo_step(dataset, step)) {
            dataset->is_broken = true;
            return;
        }
        discard_item(dataset, step);
    }
    if (!dataset->is_broken)
        end_changes(dataset, step_count);
}
