#include "types/dataset/snapshot.h"

#include "types/dataset/staged.h"

#define LENGTH_BYTES 4u
#define BLOCK_BYTES  (256u << 10) /* A block takes no further effect once it has about this size. */

/* The object may change or be freed, so only its address is used. */
typedef struct {
    uintptr_t address;
    uint8_t name[CAKE__STAGED_NAME_BYTES];
    cake_slice_t value;
    uint64_t expires_ms;
    uint64_t version;
} staged_string_t;

struct cake__dataset_view {
    cake__dataset_t *dataset;
    uint64_t version;
    cake__key_table_t objects[CAKE__DATASET_DBS];
    uint64_t db_versions[CAKE__DATASET_DBS];
    staged_string_t *staged;
    size_t staged_count, staged_capacity;
    cake__buf_t deletions;
};

typedef struct {
    uint64_t version; /* Each block ends with a commit of this version. */
    int (*write)(void *arg, const void *data, size_t len);
    void *arg;
    cake__effect_writer_t block;
    int err;
} saver_t;

/* Returns false if there is no memory. */
static bool note_staged_strings(cake__dataset_view_t *view)
{
    cake__order_walk_t walk = cake__staged_walk(view->dataset);
    for (const cake__object_t *object; (object = cake__staged_next(view->dataset, &walk)) != NULL;) {
        if (!cake__is_staged_string(CAKE__DATASET_META, object))
            continue;
        staged_string_t *staged =
            cake__grow(view->dataset->alloc, view->staged, view->staged_count, &view->staged_capacity, sizeof *staged);
        if (staged == NULL)
            return false;
        view->staged = staged;
        staged += view->staged_count++;
        *staged = (staged_string_t){(uintptr_t)object, .value = cake__object_string(object),
                                    .expires_ms = cake__object_expiry(object), .version = object->version};
        memcpy(staged->name, cake__object_key(object).data, sizeof staged->name);
    }
    return true;
}

cake__dataset_view_t *cake__dataset_freeze(cake__dataset_t *dataset)
{
    cake__dataset_view_t *view = cake__calloc(dataset->alloc, 1, sizeof *view);
    if (view == NULL)
        return NULL;
    CAKE_ASSERT(dataset->undo_count == 0 && !cake__garbage_has_snapshot(&dataset->garbage));
    view->dataset = dataset;
    view->version = dataset->version;
    view->deletions.alloc = dataset->alloc;
    cake__deletions_save(&dataset->deletions, &view->deletions);
    if (view->deletions.err != 0 || !note_staged_strings(view)) {
        cake__dataset_release(view);
        return NULL;
    }
    for (size_t i = 0; i < CAKE__DATASET_DBS; i++) {
        view->db_versions[i] = dataset->dbs[i]->version;
        if (!cake__key_table_freeze(&dataset->dbs[i]->objects, dataset->alloc, &view->objects[i])) {
            cake__dataset_release(view);
            return NULL;
        }
    }
    dataset->unsaved_count = dataset->cloned_bytes = 0;
    dataset->frozen_version = dataset->highest_version;
    dataset->garbage.pages.epoch++;
    memset(dataset->garbage.hold.bytes, 0, sizeof dataset->garbage.hold.bytes);
    atomic_store(&dataset->garbage.hold.unsaved_parts, CAKE__SNAPSHOT_PARTS);
    return view;
}

void cake__dataset_release(cake__dataset_view_t *view)
{
    cake__dataset_t *dataset = view->dataset;
    for (size_t i = 0; i < CAKE__DATASET_DBS; i++)
        cake__free(dataset->alloc, view->objects[i].directory);
    cake__free(dataset->alloc, view->staged);
    cake__buf_free(&view->deletions);
    cake__free(dataset->alloc, view);
    atomic_store(&dataset->garbage.hold.unsaved_parts, 0);
}

static void end_block(saver_t *saver)
{
    const cake__buf_t *bytes = &saver->block.bytes;
    uint8_t length[LENGTH_BYTES];
    cake__effect_write(&saver->block, &(cake__effect_t){CAKE__EFFECT_COMMIT, .version = saver->version});
    cake__store_le(length, bytes->len, sizeof length);
    if (saver->err == 0)
        saver->err = bytes->err != 0 ? bytes->err : saver->write(saver->arg, length, sizeof length);
    if (saver->err == 0)
        saver->err = saver->write(saver->arg, bytes->data, bytes->len);
    cake__effect_writer_truncate(&saver->block, 0);
}

/* Each block repeats the key of a collection, so a long key needs larger blocks. */
static void save_effect(saver_t *saver, const cake__effect_t *effect)
{
    if (saver->block.bytes.len >= BLOCK_BYTES + 2 * effect->key.len)
        end_block(saver);
    cake__effect_write(&saver->block, effect);
}

/* Clients compare the versions of a key, so all replicas must agree on them. The commit has to be in the same block as
 * the last effect of the object, because it applies only to the changes since the previous commit. */
static void save_version(saver_t *saver, uint64_t db_version, const cake__object_t *object)
{
    const uint64_t version = cake__max_u64(object->version, db_version);
    cake__effect_write(&saver->block, &(cake__effect_t){CAKE__EFFECT_COMMIT, .version = version});
}

static void save_object(saver_t *saver, unsigned db, const cake__object_t *object)
{
    const cake_slice_t key = cake__object_key(object);
    const uint64_t expires_ms = cake__object_expiry(object);
    if (object->kind == CAKE__KEY_STRING) {
        save_effect(saver, &(cake__effect_t){CAKE__EFFECT_SET, db, key, .value = cake__object_string(object),
                                             .expires_ms = expires_ms});
        return;
    }
    cake__order_walk_t walk = cake__object_walk(object);
    while (walk.left > 0 && saver->err == 0) {
        const cake__scored_t *member = cake__order_next(&walk);
        save_effect(saver, &(cake__effect_t){CAKE__EFFECT_PUT, db, key, member->name, member->value, member->expires_ms,
                                             object->kind});
    }
    if (expires_ms != 0)
        save_effect(saver, &(cake__effect_t){CAKE__EFFECT_EXPIRE, db, key, .expires_ms = expires_ms});
}

/* A rename can move a staged string into any part, so its bytes are certain to exist only before the first part. */
static void save_staged_strings(saver_t *saver, const cake__dataset_view_t *view)
{
    for (size_t i = 0; i < view->staged_count; i++) {
        const staged_string_t *staged = &view->staged[i];
        save_effect(saver, &(cake__effect_t){CAKE__EFFECT_SET,
                                             CAKE__DATASET_META,
                                             {staged->name, sizeof staged->name},
                                             .value = staged->value,
                                             .expires_ms = staged->expires_ms});
        cake__effect_write(&saver->block, &(cake__effect_t){CAKE__EFFECT_COMMIT, .version = staged->version});
    }
}

static bool is_saved(const cake__dataset_view_t *view, const cake__object_t *object)
{
    for (size_t i = 0; i < view->staged_count; i++) {
        if (view->staged[i].address == (uintptr_t)object)
            return true;
    }
    return false;
}

/* Saves the keys of all databases with a range of hashes. */
static void save_part(saver_t *saver, const cake__dataset_view_t *view, uint64_t from, uint64_t to)
{
    for (unsigned db = 0; db < CAKE__DATASET_DBS; db++) {
        cake__key_walk_t walk = cake__key_table_walk(&view->objects[db], from, to);
        for (const cake__object_t *object; saver->err == 0 && (object = cake__key_table_next(&walk)) != NULL;) {
            if (db == CAKE__DATASET_META && is_saved(view, object))
                continue;
            save_object(saver, db, object);
            save_version(saver, view->db_versions[db], object);
        }
    }
}

int cake__dataset_save(const cake__dataset_view_t *view, int (*write)(void *arg, const void *data, size_t len),
                       void *arg)
{
    saver_t saver = {view->version, write, arg, .block.bytes.alloc = view->dataset->alloc};
    const uint64_t width = CAKE__HASH_END / CAKE__SNAPSHOT_PARTS;
    save_effect(&saver, &(cake__effect_t){CAKE__EFFECT_MESSAGE, .value = cake__buf_slice(&view->deletions)});
    save_staged_strings(&saver, view);
    for (uint64_t from = 0; from < CAKE__HASH_END && saver.err == 0; from += width) {
        save_part(&saver, view, from, from + width);
        atomic_store(&view->dataset->garbage.hold.unsaved_parts, cake__part_of_hash((uint32_t)from));
    }
    end_block(&saver);
    cake__buf_free(&saver.block.bytes);
    return saver.err;
}

static int append_bytes(void *blocks, const void *data, size_t len)
{
    cake__put_bytes(blocks, data, len);
    return ((const cake__buf_t *)blocks)->err;
}

void cake__dataset_save_key(const cake__dataset_t *dataset, unsigned db, const cake__object_t *object,
                            cake__buf_t *scratch, cake__buf_t *blocks)
{
    cake__buf_clear(scratch);
    saver_t saver = {cake__max_u64(object->version, dataset->dbs[db]->version), append_bytes, blocks, {*scratch}};
    save_object(&saver, db, object);
    end_block(&saver);
    *scratch = saver.block.bytes;
    blocks->err = blocks->err != 0 ? blocks->err : saver.err;
}

/* Returns whether the block starts with a valid journal. */
static bool load_deletions(cake__dataset_t *dataset, cake_slice_t block)
{
    cake__reader_t reader = cake__reader(block.data, block.len);
    cake__effect_t effect = {0};
    return cake__effect_read(&reader, &effect) && effect.type == CAKE__EFFECT_MESSAGE &&
           cake__deletions_load(&dataset->deletions, effect.value);
}

int cake__dataset_load(cake__dataset_t *dataset, uint64_t bytes, int (*read)(void *arg, void *data, size_t len),
                       void *arg)
{
    cake__buf_t block = {.alloc = dataset->alloc};
    bool has_deletions = false;
    int err = 0;
    while (err == 0 && bytes > 0) {
        uint8_t length[LENGTH_BYTES] = {0};
        err = read(arg, length, sizeof length);
        const size_t len = (size_t)cake__load_le(length, sizeof length);
        if (err == 0 && LENGTH_BYTES + len > bytes)
            err = CAKE_EPARSE;
        cake__buf_clear(&block);
        if (err == 0)
            err = cake__buf_extend(&block, len) == NULL ? CAKE_ENOMEM : read(arg, block.data, len);
        if (err == 0)
            err = cake__dataset_apply(dataset, cake__buf_slice(&block));
        has_deletions = has_deletions || (err == 0 && load_deletions(dataset, cake__buf_slice(&block)));
        bytes -= LENGTH_BYTES + len;
    }
    cake__buf_free(&block);
    for (unsigned db = 0; db < CAKE__DELETION_DBS && !has_deletions; db++)
        cake__deletions_forget(&dataset->deletions, db, dataset->version);
    dataset->unsaved_count = 0;
    return err == 0 && dataset->misfit_count > 0 ? CAKE_ECORRUPT : err;
}

bool cake__dataset_take_block(cake_slice_t *bytes, cake_slice_t *effects)
{
    cake__reader_t reader = cake__reader(bytes->data, bytes->len);
    effects->len = cake__get_u32(&reader);
    effects->data = cake__get_bytes(&reader, effects->len);
    if (reader.err == 0)
        *bytes = cake__slice(reader.at, cake__reader_left(&reader));
    return reader.err == 0;
}
