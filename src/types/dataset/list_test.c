/* This test changes one list at random, and compares it with an array. The list passes through all of its forms: flat,
 * ordinary leaves and runs. The test also rolls back, saves snapshots while the list changes, and fails allocations. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "base/random.h"
#include "types/dataset/checksum.h"
#include "types/dataset/snapshot.h"

#define ITEMS_MAX  2500u
#define TEXT_BYTES 2600u
#define KEY        cake__slice_str("list")

typedef struct {
    uint64_t digit;
    bool is_inserted; /* The name has a second digit. */
    uint16_t len, at; /* The value is this range of the text. */
} item_t;

typedef struct {
    size_t count;
    item_t items[ITEMS_MAX];
} model_t;

typedef struct {
    cake__random_t random;
    uint64_t failure_odds, first_digit;
    uint16_t len_min, len_spread;
    size_t live_bytes, run_count;
    cake__dataset_t *dataset;
    model_t model, committed, frozen;
    uint8_t text[TEXT_BYTES + 256];
} trial_t;

static size_t draw(trial_t *trial, uint64_t bound)
{
    return (size_t)cake__random_below(&trial->random, bound);
}

static void *resize_or_fail(void *arg, void *block, size_t size)
{
    trial_t *trial = arg;
    size_t *start = block == NULL ? NULL : (size_t *)block - 2;
    if (size > 0 && trial->failure_odds != 0 && draw(trial, trial->failure_odds) == 0)
        return NULL;
    const size_t bytes = size == 0 ? 0 : cake__size_class(size);
    trial->live_bytes += bytes - (start == NULL ? 0 : *start);
    if ((start = cake__libc_alloc.resize(NULL, start, size == 0 ? 0 : 2 * sizeof *start + size)) == NULL)
        return NULL;
    *start = bytes;
    return start + 2;
}

static cake__scored_t spell(const trial_t *trial, const item_t *item, uint8_t name[2 * CAKE__DIGIT_BYTES])
{
    cake__store_be(name, item->digit, CAKE__DIGIT_BYTES);
    cake__store_be(name + CAKE__DIGIT_BYTES, 1, CAKE__DIGIT_BYTES);
    return (cake__scored_t){0, cake__slice(name, (item->is_inserted ? 2 : 1) * CAKE__DIGIT_BYTES),
                            cake__slice(trial->text + item->at, item->len)};
}

static size_t count_runs(const cake__page_t *page)
{
    size_t count = page != NULL && cake__page_is_run(page);
    for (size_t slot = 0; page != NULL && page->level > 0 && slot < page->count; slot++)
        count += count_runs(cake__page_link(page, slot).child);
    return count;
}

static void assert_list(trial_t *trial, const cake__dataset_t *dataset, const model_t *model)
{
    const cake__object_t *object = cake__dataset_find(dataset, 0, KEY);
    const cake__order_t order = object == NULL ? (cake__order_t){0} : cake__object_members(object);
    cake__order_walk_t up = cake__order_from(&order, 0, false), down = cake__order_from(&order, 0, true);
    uint64_t sum = 0;
    assert_int_equal(order.count, model->count);
    for (size_t i = 0; i < model->count; i++) {
        uint8_t name[2 * CAKE__DIGIT_BYTES];
        const cake__scored_t last = spell(trial, &model->items[model->count - 1 - i], name);
        assert_true(cake__slice_equal(cake__order_next(&down)->name, last.name));
        cake__scored_t item = spell(trial, &model->items[i], name), found;
        assert_true(cake__slice_equal(cake__order_next(&up)->name, item.name));
        assert_true(cake__slice_equal(up.entry.value, item.value));
        assert_true(cake__order_find(&order, 0, item.name, &found) && cake__slice_equal(found.name, item.name));
        assert_ptr_equal(found.value.data, up.entry.value.data);
        assert_int_equal(cake__order_place(&order, 0, item.name), i);
        sum += cake__checksum_member(&item);
        if (model->items[i].is_inserted)
            continue;
        assert_int_equal(cake__order_place(&order, 0, cake__slice(name, CAKE__DIGIT_BYTES + 1)), i + 1);
        assert_false(cake__order_find(&order, 0, cake__slice(name, CAKE__DIGIT_BYTES - 1), &found));
    }
    if (object != NULL)
        assert_int_equal(dataset->dbs[0]->checksum, cake__checksum_name(KEY) * (sum + cake__checksum_header(object)));
    trial->run_count += count_runs(order.root);
}

/* Replaces `count` items from this index on with the item, or with nothing. */
static int splice(trial_t *trial, size_t index, size_t count, const item_t *item)
{
    model_t *model = &trial->model;
    uint8_t name[2 * CAKE__DIGIT_BYTES];
    const cake__scored_t member = spell(trial, item != NULL ? item : &model->items[index], name);
    cake__effect_t effect = cake__member_effect(&member, CAKE__KEY_LIST);
    effect.type = item != NULL ? CAKE__EFFECT_PUT : count == 1 ? CAKE__EFFECT_REMOVE : CAKE__EFFECT_TRIM;
    effect.key = KEY;
    effect.head = index;
    effect.tail = model->count - index - count;
    memmove(&model->items[index + (item != NULL)], &model->items[index + count], effect.tail * sizeof *item);
    model->count = index + (item != NULL) + effect.tail;
    if (item != NULL)
        model->items[index] = *item;
    return cake__dataset_change(trial->dataset, &effect);
}

static int change_list(trial_t *trial, size_t choice)
{
    const model_t *model = &trial->model;
    const size_t count = model->count, index = draw(trial, count + (count == 0));
    item_t item = {trial->first_digit, false, (uint16_t)(trial->len_min + draw(trial, trial->len_spread + 1u)),
                   (uint16_t)draw(trial, 256)};
    if (count == 0)
        return splice(trial, 0, 0, &item);
    if (choice < 8 && count < ITEMS_MAX) {
        item.digit = choice < 4 ? model->items[0].digit - 1 : model->items[count - 1].digit + 1;
        return splice(trial, choice < 4 ? 0 : count, 0, &item);
    }
    if (choice < 12)
        return splice(trial, choice % 2 == 0 ? 0 : count - 1, 1, NULL);
    if (choice == 12)
        return splice(trial, index, 1 + draw(trial, draw(trial, 2) == 0 ? 1 : count - index), NULL);
    item.digit = model->items[index].digit;
    item.is_inserted = model->items[index].is_inserted || (choice == 13 && count < ITEMS_MAX);
    const bool follows = item.is_inserted && !model->items[index].is_inserted;
    const bool exists = !follows || (index + 1 < count && model->items[index + 1].digit == item.digit);
    return splice(trial, index + follows, exists, &item);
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

static void save_and_load(trial_t *trial, cake__dataset_view_t *view)
{
    cake__buf_t saved = {.alloc = &cake__libc_alloc};
    cake__dataset_t *loaded = cake__dataset_new(&cake__libc_alloc);
    const int err = cake__dataset_save(view, append_bytes, &saved);
    cake__reader_t reader = cake__reader(saved.data, saved.len);
    cake__dataset_release(view);
    assert_true(err == 0 || trial->failure_odds != 0);
    if (err == 0) {
        assert_int_equal(cake__dataset_load(loaded, saved.len, take_bytes, &reader), 0);
        assert_list(trial, loaded, &trial->frozen);
    }
    cake__dataset_free(loaded);
    cake__buf_free(&saved);
}

/* A command repeats one kind of change. Changes in the middle are few, because they keep leaves from being runs. */
static void run_command(trial_t *trial)
{
    const size_t choice = draw(trial, 15);
    int err = 0;
    for (size_t left = 1 + draw(trial, choice >= 12 ? 3 : 2u << draw(trial, 9)); left > 0 && err == 0; left--)
        err = change_list(trial, choice);
    assert_true(err == 0 || (err == CAKE_ENOMEM && trial->failure_odds != 0));
    if (err != 0 || draw(trial, 4) == 0) {
        cake__dataset_roll_back(trial->dataset);
        trial->model = trial->committed;
    } else {
        const cake__effect_t commit = {CAKE__EFFECT_COMMIT, .version = trial->dataset->version + 1};
        assert_int_equal(cake__dataset_change(trial->dataset, &commit), 0);
        trial->committed = trial->model;
    }
}

static size_t run_trial(uint64_t seed, uint64_t failure_odds)
{
    static const uint16_t lens[][2] = {{16, 0}, {0, 60}, {120, 12}, {300, 0}, {0, TEXT_BYTES}};
    static const uint64_t distances[] = {0, 100, 0 - UINT64_C(32700), UINT64_C(1) << 55, UINT64_C(1) << 62, 0};
    trial_t *trial = calloc(1, sizeof *trial);
    const cake_alloc_t alloc = {resize_or_fail, trial};
    cake__dataset_view_t *view = NULL;
    assert_non_null(trial);
    cake__random_init(&trial->random, seed);
    for (size_t i = 0; i < sizeof trial->text; i++)
        trial->text[i] = (uint8_t)draw(trial, 256);
    trial->len_min = lens[seed % CAKE_COUNT_OF(lens)][0];
    trial->len_spread = lens[seed % CAKE_COUNT_OF(lens)][1];
    trial->first_digit = CAKE__MIDDLE_DIGIT + distances[seed % CAKE_COUNT_OF(distances)];
    trial->dataset = cake__dataset_new(&alloc);
    trial->failure_odds = failure_odds;
    for (unsigned i = 0; i < 80 && !trial->dataset->is_broken; i++) {
        assert_list(trial, trial->dataset, &trial->model);
        if (i % 10 == 5 && (view = cake__dataset_freeze(trial->dataset)) != NULL)
            trial->frozen = trial->model;
        run_command(trial);
        if (view != NULL && (i % 10 == 9 || trial->dataset->is_broken)) {
            save_and_load(trial, view);
            view = NULL;
        }
    }
    assert_true(!trial->dataset->is_broken || failure_odds != 0);
    cake__dataset_free(trial->dataset);
    assert_int_equal(trial->live_bytes, 0);
    const size_t run_count = trial->run_count;
    free(trial);
    return run_count;
}

static void a_list_behaves_like_an_array(void **state)
{
    size_t run_count = 0;
    for (uint64_t seed = 0; seed < 30; seed++)
        run_count += run_trial(seed, 0);
    assert_true(run_count > 1000);
}

static void a_failed_allocation_can_be_rolled_back(void **state)
{
    for (uint64_t seed = 0; seed < 30; seed++)
        (void)run_trial(seed, 20 + 10 * seed);
}

/* Returns the bytes per item of a list whose items have this length on average. */
static size_t measure_items(size_t count, size_t len, size_t spread)
{
    static const uint8_t value[TEXT_BYTES];
    trial_t *trial = calloc(1, sizeof *trial);
    const cake_alloc_t alloc = {resize_or_fail, trial};
    assert_non_null(trial);
    cake__dataset_t *dataset = cake__dataset_new(&alloc);
    const size_t empty_bytes = trial->live_bytes;
    for (uint64_t i = 0; i < count; i++) {
        uint8_t name[CAKE__DIGIT_BYTES];
        cake__store_be(name, i % 2 == 0 ? CAKE__MIDDLE_DIGIT + i / 2 : CAKE__MIDDLE_DIGIT - 1 - i / 2, sizeof name);
        const cake__effect_t put = {CAKE__EFFECT_PUT, .key = KEY, .name = cake__slice(name, sizeof name),
                                    .value = cake__slice(value, i % 4 < 2 ? len - spread : len + spread),
                                    .kind = CAKE__KEY_LIST};
        assert_int_equal(cake__dataset_change(dataset, &put), 0);
        assert_int_equal(cake__dataset_change(dataset, &(cake__effect_t){CAKE__EFFECT_COMMIT, .version = i + 1}), 0);
    }
    const cake__object_t *list = cake__dataset_find(dataset, 0, KEY);
    const size_t bytes = cake__object_has_body(list) ? trial->live_bytes - empty_bytes : cake__object_value(list).len;
    cake__dataset_free(dataset);
    free(trial);
    return bytes / count;
}

static void pushed_items_do_not_store_their_whole_names(void **state)
{
    assert_in_range(measure_items(100, 16, 0), 16, 19);
    assert_in_range(measure_items(100000, 16, 0), 16, 18);
    assert_in_range(measure_items(100000, 16, 3), 16, 20);
    for (size_t len = 200; len < 700; len += 70)
        assert_in_range(measure_items(20000, len, 20), len, len * 107 / 100);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_list_behaves_like_an_array),
        cmocka_unit_test(a_failed_allocation_can_be_rolled_back),
        cmocka_unit_test(pushed_items_do_not_store_their_whole_names),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
