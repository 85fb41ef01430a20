/* Keys with long shared prefixes, zero bytes and keys that are prefixes of each other keep their order in the tree, and
 * rows keep every field in each of their layouts. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <stdlib.h>

#include "base/bytes.h"
#include "base/random.h"
#include "storage/heap_test.h"
#include "storage/suite.h"

#define KEYS     12000u /* The tree has three levels. */
#define KEY_ROOM 100u

typedef struct {
    uint8_t bytes[KEY_ROOM];
    size_t len;
    bool is_stored;
} test_key_t;

typedef struct {
    cake__suite_t suite;
    cake__random_t random;
    test_key_t keys[KEYS]; /* They are sorted and distinct. */
    size_t count, scanned;
} key_model_t;

static cake_slice_t slice_of(const test_key_t *key)
{
    return cake__slice(key->bytes, key->len);
}

static int compare_keys(const void *a, const void *b)
{
    return cake__slice_compare(slice_of(a), slice_of(b));
}

static void make_keys(key_model_t *model)
{
    static const size_t shared[] = {0, 3, 20, 66, 80};
    for (size_t i = 0; i < KEYS; i++) {
        test_key_t *key = &model->keys[i];
        const size_t family = cake__random_below(&model->random, CAKE_COUNT_OF(shared));
        memset(key->bytes, 1, shared[family]);
        key->len = shared[family] + 1 + cake__random_below(&model->random, 14);
        for (size_t at = shared[family]; at < key->len; at++)
            key->bytes[at] = (uint8_t)(cake__random_below(&model->random, 3) - 1);
    }
    qsort(model->keys, KEYS, sizeof model->keys[0], compare_keys);
    for (size_t i = 0; i < KEYS; i++) {
        if (model->count == 0 || compare_keys(&model->keys[i], &model->keys[model->count - 1]) != 0)
            model->keys[model->count++] = model->keys[i];
    }
}

static int expect_next_key(void *arg, const cake_row_t *row)
{
    key_model_t *model = arg;
    while (model->scanned < model->count && !model->keys[model->scanned].is_stored)
        model->scanned++;
    assert_true(model->scanned < model->count);
    assert_true(cake__slice_equal(row->key, slice_of(&model->keys[model->scanned++])));
    return 0;
}

static void check_keys(key_model_t *model)
{
    cake_storage_t *storage = model->suite.storage;
    size_t stored = 0;
    for (size_t i = 0; i < model->count; i++) {
        const cake_scan_t next = {.after = slice_of(&model->keys[i]), .limit = 1};
        model->scanned = i + 1;
        assert_int_equal(storage->ops->scan(storage, cake__slice_str("k"), &next, expect_next_key, model), 0);
        if (model->keys[i].is_stored)
            cake__suite_expect_live(&model->suite, "k", next.after, next.after, 1);
        stored += model->keys[i].is_stored;
    }
    cake__suite_expect_counts(&model->suite, "k", stored, 0);
    assert_string_equal(model->suite.why, "");
}

/* Writes a run of neighbouring keys, in ascending or descending order. */
static void write_run(key_model_t *model, unsigned erased_percent)
{
    const bool is_erase = cake__random_below(&model->random, 100) < erased_percent;
    const size_t step = cake__random_below(&model->random, 2) == 0 ? 1 : model->count - 1;
    size_t at = cake__random_below(&model->random, model->count);
    for (size_t left = (size_t)1 << cake__random_below(&model->random, 9); left > 0; left--) {
        const cake_slice_t key = slice_of(&model->keys[at]);
        const cake_write_t write = is_erase ? cake__suite_erase("k", key) : cake__suite_put("k", key, key, 1);
        assert_int_equal(cake__suite_commit_one(&model->suite, write), 0);
        model->keys[at].is_stored = !is_erase;
        at = (at + step) % model->count;
    }
}

static void similar_keys_keep_their_order(void **state)
{
    (void)state;
    static const unsigned erased_percents[] = {0, 10, 100, 30, 95, 0};
    static key_model_t model;
    cake__random_init(&model.random, 1);
    make_keys(&model);
    assert_int_equal(cake_memory_open(&model.suite.storage), 0);
    for (size_t phase = 0; phase < CAKE_COUNT_OF(erased_percents); phase++) {
        for (size_t i = 0; i < 400; i++)
            write_run(&model, erased_percents[phase]);
        check_keys(&model);
    }
    cake_storage_close(model.suite.storage);
}

static int expect_write(void *arg, const cake_row_t *row)
{
    cake_write_t *write = arg;
    assert_true(cake__slice_equal(row->key, write->key) && cake__slice_equal(row->value, write->value));
    assert_true(cake__dot_equal(row->dot, write->dot));
    write->hlc -= row->hlc;
    return 0;
}

/* There are more actors than dot bases, so the later rows are all wide. */
static void rows_keep_their_fields_in_every_layout(void **state)
{
    (void)state;
    enum { ROWS = 1000 };
    static const size_t lengths[] = {0, 5, UINT16_MAX, UINT16_MAX + 1, 2000, 1, 9};
    static uint8_t value[UINT16_MAX + 1]; /* The static analyzer needs minutes for an initializer of this size. */
    static char keys[ROWS][40];
    static cake_write_t writes[ROWS];
    cake__suite_t suite = {.keeps = false};
    for (size_t i = 0; i < sizeof value; i++)
        value[i] = (uint8_t)(i % 251 + 1);
    assert_int_equal(cake_memory_open(&suite.storage), 0);
    for (unsigned i = 0; i < ROWS; i++) {
        snprintf(keys[i], sizeof keys[i], i % 2 == 0 ? "%u" : "a key that no id holds %u", i);
        writes[i] = cake__suite_put("k", cake__slice_str(keys[i]), cake__slice(value, lengths[i % 7]), i + 1);
        writes[i].dot = (cake_dot_t){i / 3, UINT64_C(1) << i % 60};
        if (i % 6 == 1)
            writes[i].id.bytes[15] = 0xfe;
    }
    assert_int_equal(cake__suite_commit(&suite, writes, ROWS, NULL, 0), 0);
    for (cake_write_t *write = writes; write < writes + ROWS; write++) {
        assert_int_equal(suite.storage->ops->fetch(suite.storage, write->keyspace, &write->id, 1, expect_write, write),
                         0);
        assert_int_equal(write->hlc, 0);
    }
    cake_storage_close(suite.storage);
}

/* The items of a list arrive in this way, between the rows of other keys. */
static void keys_that_arrive_in_order_fill_their_nodes(void **state)
{
    (void)state;
    enum { ROWS = 20000 };
    counting_heap_t heap = {.left = UINT64_MAX};
    cake_memory_options_t options = CAKE_MEMORY_OPTIONS_INIT;
    cake__suite_t suite = {.keeps = false};
    options.alloc = &(cake_alloc_t){counting_resize, &heap};
    assert_int_equal(cake_memory_open_with(&options, &suite.storage), 0);
    for (uint64_t i = 0; i < ROWS; i++) {
        uint8_t key[9] = {(uint8_t)(i % 4)};
        cake__store_be(key + 1, i % 4 >= 2 ? i : ROWS - i, 8);
        const cake_slice_t slice = cake__slice(key, sizeof key);
        assert_int_equal(cake__suite_commit_one(&suite, cake__suite_put("k", slice, slice, 1)), 0);
    }
    assert_in_range(heap.live - ROWS, ROWS / 64, ROWS / 50);
    cake_storage_close(suite.storage);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(similar_keys_keep_their_order),
        cmocka_unit_test(rows_keep_their_fields_in_every_layout),
        cmocka_unit_test(keys_that_arrive_in_order_fill_their_nodes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
