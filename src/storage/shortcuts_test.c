/* Keyspaces that are large enough to have shortcuts show what a plain array does. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/random.h"
#include "storage/heap_test.h"
#include "storage/suite.h"

#define KEYS  12000u
#define BATCH 160u /* enough for a pile */
#define LIMIT (4u << 20)

typedef struct {
    cake__suite_t suite;
    cake__random_t random;
    counting_heap_t heap;
    uint64_t written[KEYS]; /* the number of the write that each key shows; 0: none */
    uint64_t last;
    cake_hlc_t before; /* of the last write before a scan */
    char keys[KEYS][32];
} model_t;

static const char filler[LIMIT];

/* Most are of one length, so that rows are swapped. */
static cake_slice_t value_of(uint64_t number, char room[32])
{
    return cake__slice(room,
                       (size_t)snprintf(room, 32, number % 5 == 0 ? "%llu" : "%020llu", (unsigned long long)number));
}

static void check(model_t *model, size_t key)
{
    char room[32];
    const cake_slice_t name = cake__slice_str(model->keys[key]);
    if (model->written[key] == 0)
        cake__suite_expect_absent(&model->suite, "k", name);
    else
        cake__suite_expect_live(&model->suite, "k", name, value_of(model->written[key], room), model->written[key]);
    assert_string_equal(model->suite.why, "");
}

/* Of a few keys that lie together, some of them twice. */
static void write_batch(model_t *model, unsigned erased_share, bool is_refused)
{
    cake_write_t writes[BATCH + 1];
    char values[BATCH][32];
    size_t keys[BATCH], first = cake__random_below(&model->random, KEYS - BATCH + 1);
    for (size_t i = 0; i < BATCH; i++) {
        keys[i] = first + cake__random_below(&model->random, BATCH);
        const cake_slice_t name = cake__slice_str(model->keys[keys[i]]);
        model->last++;
        writes[i] = cake__random_below(&model->random, 100) < erased_share
                        ? cake__suite_erase("k", name)
                        : cake__suite_put("k", name, value_of(model->last, values[i]), model->last);
    }
    writes[BATCH] = cake__suite_put("k", cake__slice_str("too much"), cake__slice(filler, sizeof filler), 1);
    model->heap.left = is_refused ? cake__random_below(&model->random, BATCH) : UINT64_MAX;
    int err = cake__suite_commit(&model->suite, writes, BATCH + is_refused, NULL, 0);
    assert_true(is_refused ? err == CAKE_ENOSPC || (err == CAKE_ENOMEM && model->heap.left == 0) : err == 0);
    model->heap.left = UINT64_MAX;
    for (size_t i = 0; i < BATCH && !is_refused; i++)
        model->written[keys[i]] = writes[i].kind == CAKE_WRITE_ERASE ? 0 : model->last - (BATCH - 1 - i);
    for (size_t key = first; key < first + BATCH; key++)
        check(model, key);
}

static int open_model(void **state)
{
    model_t *model = test_calloc(1, sizeof *model);
    cake_memory_options_t options = CAKE_MEMORY_OPTIONS_INIT;
    options.max_bytes = LIMIT;
    options.alloc = &(cake_alloc_t){.resize = counting_resize, .ctx = &model->heap};
    model->heap.left = UINT64_MAX;
    cake__random_init(&model->random, 1);
    for (unsigned key = 0; key < KEYS; key++)
        snprintf(model->keys[key], sizeof model->keys[key], key % 2 == 0 ? "%u" : "a key that no id holds %u", key);
    *state = model;
    return cake_memory_open_with(&options, &model->suite.storage);
}

static int close_model(void **state)
{
    cake_storage_close(((model_t *)*state)->suite.storage);
    assert_int_equal(((model_t *)*state)->heap.live, 0);
    test_free(*state);
    return 0;
}

static void rows_are_found_as_they_were_left_while_a_keyspace_grows_and_shrinks(void **state)
{
    static const unsigned erased_shares[] = {2, 30, 100, 5};
    model_t *model = *state;
    for (size_t phase = 0; phase < CAKE_COUNT_OF(erased_shares); phase++) {
        for (size_t i = 0; i < 400; i++)
            write_batch(model, erased_shares[phase], i % 10 == 0);
        for (size_t key = 0; key < KEYS; key++)
            check(model, key);
    }
}

static int write_while_scanned(void *arg, const cake_row_t *row)
{
    model_t *model = arg;
    assert_true(row->hlc <= model->before);
    if (cake__random_below(&model->random, 80) == 0)
        write_batch(model, 0, false);
    return 0;
}

static void a_scan_shows_no_row_that_is_written_meanwhile(void **state)
{
    model_t *model = *state;
    for (size_t i = 0; i < 250; i++)
        write_batch(model, 0, false);
    cake_storage_t *storage = model->suite.storage;
    model->before = cake__suite_put("k", cake__slice_str("any"), cake__slice(NULL, 0), model->last).hlc;
    assert_int_equal(storage->ops->scan(storage, cake__slice_str("k"), &(cake_scan_t){0}, write_while_scanned, model),
                     0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(rows_are_found_as_they_were_left_while_a_keyspace_grows_and_shrinks, open_model,
                                        close_model),
        cmocka_unit_test_setup_teardown(a_scan_shows_no_row_that_is_written_meanwhile, open_model, close_model),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
