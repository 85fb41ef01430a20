/* This test applies random effects to a dataset and to a model of plain arrays, and compares the two. It also commits,
 * rolls back, replays the effects on a follower, saves snapshots while the dataset changes, and fails allocations. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/random.h"
#include "types/dataset/checksum.h"
#include "types/dataset/snapshot.h"

#define DBS         2u
#define KEYS        5u
#define NAMES       6u
#define VALUE_BYTES 5000u
#define LONG_BYTES  1100u /* A value of this length needs a body. */
#define SEEDS       150u
#define COMMANDS    120u

typedef struct model_value {
    bool exists;
    const uint8_t *bytes;
    size_t len;
    uint64_t expires_ms;
} model_value_t;

typedef struct model_key {
    cake__key_kind_t kind;
    model_value_t value; /* A collection uses only `exists` and `expires_ms`. */
    model_value_t members[NAMES];
} model_key_t;

typedef struct model {
    model_key_t keys[DBS][KEYS];
} model_t;

typedef struct experiment {
    cake__random_t random;
    uint64_t failure_odds; /* One of this many allocations fails, unless the number is 0. */
    size_t live_blocks;
    cake__dataset_t *leader;
    cake__dataset_t *follower;
    cake__dataset_view_t *view;
    model_t current;
    model_t frozen;
    uint64_t frozen_checksum;
    uint8_t text[LONG_BYTES + 8];
    uint8_t *arena; /* The values of the models are allocated from here. */
} experiment_t;

/* The last two names have the same score, and only they fit a flat list. */
static const char *const names[NAMES] = {"", "a", "ab", "b", "12345678x", "12345678y"};

static unsigned draw(experiment_t *experiment, uint64_t bound)
{
    return (unsigned)cake__random_below(&experiment->random, bound);
}

static void *resize_or_fail(void *arg, void *block, size_t size)
{
    experiment_t *experiment = arg;
    if (size > 0 && draw(experiment, experiment->failure_odds) == 1)
        return NULL;
    experiment->live_blocks += (size_t)(size > 0) - (block != NULL);
    return cake__libc_alloc.resize(cake__libc_alloc.ctx, block, size);
}

/* ---- The model --------------------------------------------------------------------------------------------------- */

static unsigned index_of(cake_slice_t name)
{
    unsigned index = 0;
    while (index + 1 < NAMES && !cake__slice_equal(name, cake__slice_str(names[index])))
        index++;
    return index;
}

static size_t count_members(const model_key_t *key)
{
    size_t count = 0;
    for (unsigned i = 0; i < NAMES; i++)
        count += key->members[i].exists;
    return count;
}

static model_value_t patched_value(uint8_t **arena, const model_value_t *before, const cake__effect_t *effect)
{
    uint8_t *bytes = *arena;
    model_value_t value = {true, .len = effect->head + effect->value.len + effect->tail,
                           .expires_ms = effect->expires_ms};
    for (size_t i = 0; i < effect->head; i++)
        bytes[i] = i < before->len ? before->bytes[i] : 0;
    memcpy(bytes + effect->head, effect->value.data, effect->value.len);
    for (size_t i = 1; i <= effect->tail; i++)
        bytes[value.len - i] = before->bytes[before->len - i];
    value.bytes = bytes;
    *arena += value.len;
    return value;
}

static bool fits_model(const model_t *model, const cake__effect_t *effect)
{
    const model_key_t *key = &model->keys[effect->db][index_of(effect->key)];
    switch (effect->type) {
    case CAKE__EFFECT_PATCH:
        return key->value.exists && key->kind == CAKE__KEY_STRING && effect->head + effect->tail <= key->value.len;
    case CAKE__EFFECT_EXTEND:
        return !key->value.exists || (key->kind == CAKE__KEY_STRING && effect->head >= key->value.len);
    case CAKE__EFFECT_TRIM:
        return key->kind == CAKE__KEY_LIST && effect->head + effect->tail < count_members(key);
    case CAKE__EFFECT_DELETE:
    case CAKE__EFFECT_EXPIRE:
        return key->value.exists;
    case CAKE__EFFECT_PUT:
        return !key->value.exists || key->kind == effect->kind;
    case CAKE__EFFECT_REMOVE:
        return key->members[index_of(effect->name)].exists;
    case CAKE__EFFECT_RENAME:
    case CAKE__EFFECT_COPY:
        return !key->value.exists && model->keys[effect->other_db][index_of(effect->name)].value.exists;
    default:
        return true;
    }
}

static void trim_model(model_key_t *key, const cake__effect_t *effect)
{
    static const unsigned sorted_names[NAMES] = {0, 4, 5, 1, 2, 3};
    const size_t end = count_members(key) - effect->tail;
    for (size_t i = 0, rank = 0; i < NAMES; i++) {
        model_value_t *member = &key->members[sorted_names[i]];
        rank += member->exists;
        member->exists &= rank <= effect->head || rank > end;
    }
}

static void change_model(uint8_t **arena, model_t *model, const cake__effect_t *effect)
{
    const model_t before = *model;
    const unsigned name = index_of(effect->name);
    model_key_t *key = &model->keys[effect->db][index_of(effect->key)];
    if (effect->type == CAKE__EFFECT_SET || effect->type == CAKE__EFFECT_PATCH || effect->type == CAKE__EFFECT_EXTEND)
        *key = (model_key_t){CAKE__KEY_STRING, patched_value(arena, &key->value, effect)};
    if (effect->type == CAKE__EFFECT_EXPIRE)
        key->value.expires_ms = effect->expires_ms;
    if (effect->type == CAKE__EFFECT_PUT) {
        key->kind = effect->kind;
        key->value.exists = true;
        key->members[name] = patched_value(arena, &key->value, effect);
    }
    if (effect->type == CAKE__EFFECT_REMOVE)
        key->members[name].exists = false;
    if (effect->type == CAKE__EFFECT_TRIM)
        trim_model(key, effect);
    if (effect->type == CAKE__EFFECT_DELETE || (key->kind != CAKE__KEY_STRING && count_members(key) == 0))
        *key = (model_key_t){0};
    if (effect->type == CAKE__EFFECT_FLUSH)
        memset(model->keys[effect->db], 0, sizeof *model->keys);
    if (effect->type == CAKE__EFFECT_SWAP) {
        memcpy(model->keys[effect->db], before.keys[effect->other_db], sizeof *model->keys);
        memcpy(model->keys[effect->other_db], before.keys[effect->db], sizeof *model->keys);
    }
    if (effect->type == CAKE__EFFECT_RENAME || effect->type == CAKE__EFFECT_COPY)
        *key = before.keys[effect->other_db][name];
    if (effect->type == CAKE__EFFECT_RENAME)
        model->keys[effect->other_db][name] = (model_key_t){0};
}

/* ---- Comparing --------------------------------------------------------------------------------------------------- */

static void assert_value(const model_value_t *expected, cake_slice_t bytes)
{
    assert_true(cake__slice_equal(bytes, cake__slice(expected->bytes, expected->len)));
}

static void assert_object(const model_key_t *key, const cake__object_t *object)
{
    uint64_t due_ms = 0, bytes = 0;
    size_t ranked = 0;
    assert_int_equal(object->kind, key->kind);
    assert_int_equal(cake__object_expiry(object), key->value.expires_ms);
    for (unsigned i = 0; i < NAMES && key->kind != CAKE__KEY_STRING; i++) {
        const model_value_t *expected = &key->members[i];
        cake__scored_t member;
        const cake__order_t members = cake__object_members(object);
        assert_int_equal(cake__order_find(&members, 0, cake__slice_str(names[i]), &member), expected->exists);
        if (!expected->exists)
            continue;
        assert_value(expected, member.value);
        assert_int_equal(member.expires_ms, expected->expires_ms);
        if (expected->expires_ms != 0 && (due_ms == 0 || expected->expires_ms < due_ms))
            due_ms = expected->expires_ms;
        ranked += key->kind == CAKE__KEY_SORTED || expected->expires_ms != 0;
        bytes += cake__member_bytes(&member, key->kind);
    }
    assert_int_equal(cake__object_field_expiry(object), due_ms);
    if (key->kind == CAKE__KEY_STRING) {
        assert_value(&key->value, cake__object_string(object));
        return;
    }
    assert_int_equal(cake__object_members(object).count, count_members(key));
    if (!cake__object_has_body(object))
        return;
    assert_int_equal(cake__object_collection(object)->by_rank.count, ranked);
    assert_int_equal(cake__object_collection(object)->bytes, bytes);
}

static void assert_dataset(const model_t *model, const cake__dataset_t *dataset)
{
    for (unsigned db = 0; db < DBS; db++) {
        uint64_t count = 0, expiring = 0, with_fields = 0, named = 0, bytes = 0;
        for (unsigned i = 0; i < KEYS; i++) {
            const cake__object_t *object = cake__dataset_find(dataset, db, cake__slice_str(names[i]));
            assert_int_equal(object != NULL, model->keys[db][i].value.exists);
            if (object == NULL)
                continue;
            assert_object(&model->keys[db][i], object);
            count++;
            expiring += cake__object_expiry(object) != 0;
            with_fields += cake__object_field_expiry(object) != 0;
            named += cake__key_table_hash(&dataset->dbs[db]->objects, cake__object_key(object)) <
                     dataset->dbs[db]->named_until;
            bytes += cake__object_bytes(object);
        }
        assert_int_equal(dataset->dbs[db]->objects.count, count);
        assert_int_equal(dataset->dbs[db]->by_name.count, named);
        assert_int_equal(dataset->dbs[db]->by_expiry.count, expiring);
        assert_int_equal(dataset->dbs[db]->by_field_expiry.count, with_fields);
        assert_int_equal(dataset->dbs[db]->bytes, bytes);
    }
}

/* WATCH relies on the dataset to report each key that a command has changed. */
static void assert_changes_reported(const model_t *before, const model_t *after, const cake__dataset_t *dataset)
{
    for (unsigned i = 0; i < DBS * KEYS; i++) {
        const model_key_t *old_key = &before->keys[i / KEYS][i % KEYS], *key = &after->keys[i / KEYS][i % KEYS];
        const cake_slice_t name = cake__slice_str(names[i % KEYS]);
        if (old_key->value.exists != key->value.exists || old_key->value.expires_ms != key->value.expires_ms ||
            old_key->value.len != key->value.len || count_members(old_key) != count_members(key))
            assert_int_not_equal(
                cake__dataset_change_since(dataset, i / KEYS, name, dataset->version - 1, old_key->value.exists),
                CAKE__KEY_UNCHANGED);
        assert_int_equal(cake__dataset_change_since(dataset, i / KEYS, name, dataset->version, key->value.exists),
                         CAKE__KEY_UNCHANGED);
    }
}

/* ---- The experiment ---------------------------------------------------------------------------------------------- */

static cake__effect_t draw_effect(experiment_t *experiment)
{
    static const cake__effect_type_t types[] = {CAKE__EFFECT_SET,    CAKE__EFFECT_PATCH,  CAKE__EFFECT_DELETE,
                                                CAKE__EFFECT_EXPIRE, CAKE__EFFECT_REMOVE, CAKE__EFFECT_RENAME,
                                                CAKE__EFFECT_PATCH,  CAKE__EFFECT_EXTEND, CAKE__EFFECT_TRIM,
                                                CAKE__EFFECT_COPY,   CAKE__EFFECT_SWAP,   CAKE__EFFECT_FLUSH};
    static const cake__key_kind_t kinds[] = {CAKE__KEY_HASH, CAKE__KEY_SORTED, CAKE__KEY_LIST};
    const size_t type_count = CAKE_COUNT_OF(types) - (draw(experiment, 8) == 0 ? 0 : 2);
    cake__effect_t effect = {.type = draw(experiment, 2) == 0 ? CAKE__EFFECT_PUT : types[draw(experiment, type_count)]};
    const bool is_transfer = effect.type == CAKE__EFFECT_RENAME || effect.type == CAKE__EFFECT_COPY;
    effect.db = draw(experiment, DBS);
    effect.other_db = draw(experiment, DBS);
    effect.key = cake__slice_str(names[draw(experiment, KEYS)]);
    effect.name = cake__slice_str(names[draw(experiment, is_transfer ? KEYS : NAMES)]);
    effect.kind = kinds[draw(experiment, CAKE_COUNT_OF(kinds))];
    effect.value = cake__slice(&experiment->text[draw(experiment, 8)], 8);
    if (effect.kind != CAKE__KEY_SORTED)
        effect.value.len = draw(experiment, 6) == 0 ? LONG_BYTES : draw(experiment, 8);
    if (effect.type != CAKE__EFFECT_PUT || effect.kind == CAKE__KEY_HASH)
        effect.expires_ms = draw(experiment, 2) * draw(experiment, 4);
    const size_t len = experiment->current.keys[effect.db][index_of(effect.key)].value.len;
    if (effect.type == CAKE__EFFECT_TRIM) { /* bounds_test.c trims sorted sets. */
        if (experiment->current.keys[effect.db][index_of(effect.key)].kind == CAKE__KEY_SORTED)
            effect.type = CAKE__EFFECT_REMOVE;
        effect.head = draw(experiment, 2);
        effect.tail = draw(experiment, 2);
    } else if (effect.type == CAKE__EFFECT_EXTEND && len < VALUE_BYTES / 2) {
        effect.head = len + draw(experiment, LONG_BYTES);
    } else if (effect.type == CAKE__EFFECT_PATCH && len < VALUE_BYTES / 2) {
        effect.head = draw(experiment, len + 2);
        const size_t replaced[] = {effect.value.len, effect.value.len, effect.value.len + 1, 0};
        effect.tail = len - cake__min_u64(len, effect.head + replaced[draw(experiment, CAKE_COUNT_OF(replaced))]);
    }
    return effect;
}

/* Returns the error of the first effect that has failed. Most of the effects that do not fit are left out. */
static int make_changes(experiment_t *experiment, cake__effect_writer_t *log)
{
    for (unsigned left = 1 + draw(experiment, 8); left > 0; left--) {
        const cake__effect_t effect = draw_effect(experiment);
        const bool fits = fits_model(&experiment->current, &effect);
        if (!fits && draw(experiment, 10) != 0)
            continue;
        const int err = cake__dataset_change(experiment->leader, &effect);
        if (err != CAKE_ENOMEM || experiment->failure_odds == 0)
            assert_int_equal(err, fits ? 0 : CAKE_ECORRUPT);
        if (err != 0)
            return err;
        change_model(&experiment->arena, &experiment->current, &effect);
        cake__effect_write(log, &effect);
        if (draw(experiment, 4) == 0)
            cake__dataset_end_command(experiment->leader);
        if (draw(experiment, 30) == 0)
            (void)cake__dataset_name_keys(experiment->leader, effect.db, 1);
    }
    assert_dataset(&experiment->current, experiment->leader);
    return 0;
}

static void run_command(experiment_t *experiment)
{
    const model_t before = experiment->current;
    const cake__effect_t commit = {CAKE__EFFECT_COMMIT, .version = experiment->leader->version + 1};
    cake__effect_writer_t log = {.bytes.alloc = &cake__libc_alloc};
    if (make_changes(experiment, &log) != 0 || draw(experiment, 4) == 0) {
        cake__dataset_roll_back(experiment->leader);
        experiment->current = before;
    } else {
        assert_int_equal(cake__dataset_change(experiment->leader, &commit), 0);
        cake__effect_write(&log, &commit);
        assert_int_equal(cake__dataset_apply(experiment->follower, cake__buf_slice(&log.bytes)), 0);
        assert_changes_reported(&before, &experiment->current, experiment->leader);
    }
    if (!experiment->leader->is_broken) {
        assert_dataset(&experiment->current, experiment->leader);
        assert_int_equal(cake__dataset_checksum(experiment->leader), cake__dataset_checksum(experiment->follower));
    }
    cake__buf_free(&log.bytes);
}

static int append_bytes(void *buf, const void *data, size_t len)
{
    cake__put_bytes(buf, data, len);
    return 0;
}

static int take_bytes(void *reader, void *data, size_t len)
{
    memcpy(data, cake__get_bytes(reader, len), len);
    return 0;
}

static void save_and_load(experiment_t *experiment)
{
    cake__buf_t saved = {.alloc = &cake__libc_alloc};
    cake__dataset_t *loaded = cake__dataset_new(experiment->leader->alloc);
    int err = loaded == NULL ? CAKE_ENOMEM : cake__dataset_save(experiment->view, append_bytes, &saved);
    cake__reader_t reader = cake__reader(saved.data, saved.len);
    cake__dataset_release(experiment->view);
    experiment->view = NULL;
    if (err == 0)
        err = cake__dataset_load(loaded, saved.len, take_bytes, &reader);
    if (err == 0) {
        assert_dataset(&experiment->frozen, loaded);
        assert_int_equal(cake__dataset_checksum(loaded), experiment->frozen_checksum);
    }
    assert_true(err == 0 || (err == CAKE_ENOMEM && experiment->failure_odds != 0));
    cake__dataset_free(loaded);
    cake__buf_free(&saved);
}

static void run_experiment(uint64_t seed, uint64_t failure_odds)
{
    experiment_t experiment = {.follower = cake__dataset_new(&cake__libc_alloc)};
    const cake_alloc_t alloc = {resize_or_fail, &experiment};
    uint8_t *arena = experiment.arena = cake__malloc(&cake__libc_alloc, (size_t)COMMANDS * 8 * VALUE_BYTES);
    cake__random_init(&experiment.random, seed);
    for (size_t i = 0; i < sizeof experiment.text; i++)
        experiment.text[i] = (uint8_t)('a' + draw(&experiment, 26));
    experiment.leader = cake__dataset_new(&alloc);
    cake__dataset_seed(experiment.leader, seed);
    experiment.failure_odds = failure_odds;
    for (unsigned i = 0; i < COMMANDS && !experiment.leader->is_broken; i++) {
        if (experiment.view == NULL && draw(&experiment, 6) == 0) {
            experiment.view = cake__dataset_freeze(experiment.leader);
            experiment.frozen = experiment.current;
            experiment.frozen_checksum = cake__dataset_checksum(experiment.leader);
        } else if (experiment.view != NULL && draw(&experiment, 8) == 0) {
            save_and_load(&experiment);
        }
        run_command(&experiment);
    }
    assert_true(failure_odds != 0 || !experiment.leader->is_broken);
    assert_dataset(&experiment.current, experiment.follower);
    if (experiment.view != NULL)
        save_and_load(&experiment);
    cake__dataset_free(experiment.leader);
    cake__dataset_free(experiment.follower);
    cake__free(&cake__libc_alloc, arena);
    assert_int_equal(experiment.live_blocks, 0);
}

static void a_dataset_behaves_like_its_model(void **state)
{
    for (uint64_t seed = 1; seed <= SEEDS / CAKE_TEST_PART; seed++)
        run_experiment(seed, 0);
}

static void a_failed_allocation_is_rolled_back_or_breaks_the_dataset_without_a_leak(void **state)
{
    for (uint64_t seed = 1; seed <= 4 * SEEDS / CAKE_TEST_PART; seed++)
        run_experiment(seed, 10 + seed % 100);
}

static void a_snapshot_does_not_repeat_a_long_key_for_each_member(void **state)
{
    enum { KEY_BYTES = 1 << 20 };
    void *key = cake__calloc(&cake__libc_alloc, 1, KEY_BYTES);
    cake__dataset_t *dataset = cake__dataset_new(&cake__libc_alloc);
    cake__buf_t saved = {.alloc = &cake__libc_alloc};
    for (size_t i = 0; i < NAMES; i++) {
        const cake__effect_t put = {CAKE__EFFECT_PUT, .key = cake__slice(key, KEY_BYTES),
                                    .name = cake__slice_str(names[i]), .kind = CAKE__KEY_SET};
        assert_int_equal(cake__dataset_change(dataset, &put), 0);
    }
    cake__dataset_commit(dataset);
    cake__dataset_view_t *view = cake__dataset_freeze(dataset);
    assert_int_equal(cake__dataset_save(view, append_bytes, &saved), 0);
    assert_in_range(saved.len, KEY_BYTES, 2 * KEY_BYTES);
    cake__dataset_release(view);
    cake__dataset_free(dataset);
    cake__buf_free(&saved);
    cake__free(&cake__libc_alloc, key);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_dataset_behaves_like_its_model),
        cmocka_unit_test(a_failed_allocation_is_rolled_back_or_breaks_the_dataset_without_a_leak),
        cmocka_unit_test(a_snapshot_does_not_repeat_a_long_key_for_each_member),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
