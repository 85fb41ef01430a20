#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/bytes.h"
#include "base/random.h"
#include "types/encoding/order.h"

#define KEYS       3000u
#define TEXT_BYTES 2400u

/* The model is an array in which key i sorts before key i + 1. */
typedef struct {
    bool exists[KEYS];
    uint16_t value_len[KEYS];
} order_model_t;

typedef struct {
    cake__random_t random;
    uint64_t failure_odds;
    uint64_t long_odds; /* Unless this is 0, some values are too long even for a pool that packs values. */
    size_t live_blocks;
    cake__page_hold_t hold;
    cake__page_pool_t pool;
    cake__order_t order, snapshot;
    order_model_t model, frozen;
} order_trial_t;

static void *resize_or_fail(void *context, void *block, size_t size)
{
    order_trial_t *trial = context;
    if (size > 0 && trial->failure_odds != 0 && cake__random_below(&trial->random, trial->failure_odds) == 0)
        return NULL;
    trial->live_blocks += (size_t)((size > 0) - (block != NULL));
    return cake__libc_alloc.resize(NULL, block, size);
}

/* The name starts with the number of the key, and some names are long enough for a blob. */
static cake__scored_t make_entry(uint32_t key, size_t value_len, uint8_t text[TEXT_BYTES])
{
    memset(text, (int)(key + value_len), TEXT_BYTES);
    memset(text + 4, 'n', 150);
    cake__store_be(text, key, 4);
    return (cake__scored_t){key / 1000, cake__slice(text, key % 5 == 0 ? 4 + key % 140 : 4 + key % 9),
                            cake__slice(text + TEXT_BYTES - value_len, value_len), value_len % 3};
}

static void assert_entry(const cake__scored_t *entry, uint32_t key, size_t value_len)
{
    uint8_t text[TEXT_BYTES];
    const cake__scored_t expected = make_entry(key, value_len, text);
    assert_true(entry->score == expected.score && entry->expires_ms == expected.expires_ms);
    assert_true(cake__slice_equal(entry->name, expected.name) && cake__slice_equal(entry->value, expected.value));
}

static void assert_order(const cake__order_t *order, const order_model_t *model)
{
    cake__order_walk_t up = cake__order_from(order, 0, false), down = cake__order_from(order, 0, true);
    size_t rank = 0;
    for (uint32_t key = 0; key < KEYS; key++) {
        uint8_t text[TEXT_BYTES];
        const cake__scored_t wanted = make_entry(key, 0, text);
        cake__scored_t found;
        assert_int_equal(cake__order_place(order, wanted.score, wanted.name), rank);
        assert_int_equal(cake__order_find(order, wanted.score, wanted.name, &found), model->exists[key]);
        if (model->exists[KEYS - 1 - key])
            assert_entry(cake__order_next(&down), KEYS - 1 - key, model->value_len[KEYS - 1 - key]);
        if (!model->exists[key])
            continue;
        assert_entry(&found, key, model->value_len[key]);
        assert_entry(cake__order_next(&up), key, model->value_len[key]);
        assert_ptr_equal(cake__order_at(order, rank++).name.data, found.name.data);
    }
    assert_int_equal(order->count, rank);
    assert_null(cake__order_next(&up));
    assert_null(cake__order_next(&down));
}

static void change_key(order_trial_t *trial, uint32_t key, bool is_put)
{
    uint8_t text[TEXT_BYTES];
    const bool is_long = trial->long_odds != 0 && cake__random_below(&trial->random, trial->long_odds) == 0;
    const size_t value_len = (size_t)cake__random_below(&trial->random, is_long ? CAKE__PACKED_VALUE_MAX + 150 : 140);
    cake__scored_t entry = make_entry(key, value_len, text), old;
    trial->pool.part = 0;
    const int err = is_put ? cake__order_put(&trial->pool, &trial->order, &entry, &old)
                           : cake__order_remove(&trial->pool, &trial->order, entry.score, entry.name, &old);
    if (err == CAKE_ENOMEM && trial->failure_odds != 0)
        return;
    assert_int_equal(err, is_put || trial->model.exists[key] ? 0 : CAKE_ENOTFOUND);
    if (trial->model.exists[key])
        assert_entry(&old, key, trial->model.value_len[key]);
    trial->model.exists[key] = is_put;
    trial->model.value_len[key] = (uint16_t)value_len;
    cake__page_pool_collect(&trial->pool, 2);
}

/* Frees the original and continues with its clone. If the two shared any memory, it would be freed twice. */
static void replace_with_clone(order_trial_t *trial)
{
    cake__order_t clone = {0};
    trial->pool.part = CAKE__NO_PART;
    if (!cake__order_clone(&trial->pool, &trial->order, &clone)) {
        assert_true(trial->failure_odds != 0 && clone.root == NULL);
        return;
    }
    cake__order_clear(&trial->pool, &trial->order);
    cake__page_pool_collect(&trial->pool, SIZE_MAX);
    trial->order = clone;
    assert_order(&trial->order, &trial->model);
}

/* Each round fills or drains the order, upward, downward or at random. Every other round runs during a snapshot. */
static void run_trial(uint64_t seed, uint64_t failure_odds)
{
    static const uint64_t long_odds[] = {0, 1, 30};
    order_trial_t trial = {.failure_odds = failure_odds, .long_odds = long_odds[seed % 3]};
    const cake_alloc_t alloc = {resize_or_fail, &trial};
    trial.pool = (cake__page_pool_t){&alloc, .hold = &trial.hold};
    cake__random_init(&trial.random, seed);
    for (unsigned round = 0; round < 12; round++) {
        const uint64_t direction = cake__random_below(&trial.random, 3), puts = cake__random_below(&trial.random, 4);
        trial.pool.packs_values = trial.long_odds != 0 && round != 6;
        trial.snapshot = trial.order;
        trial.frozen = trial.model;
        trial.pool.epoch += round % 2;
        atomic_store(&trial.hold.unsaved_parts, round % 2);
        for (uint32_t i = 0; i < KEYS; i++) {
            const uint32_t keys[] = {i, KEYS - 1 - i, (uint32_t)cake__random_below(&trial.random, KEYS)};
            change_key(&trial, keys[direction], cake__random_below(&trial.random, 3) < puts);
        }
        assert_order(&trial.order, &trial.model);
        if (round % 2 == 1)
            assert_order(&trial.snapshot, &trial.frozen);
        else
            replace_with_clone(&trial);
    }
    atomic_store(&trial.hold.unsaved_parts, 0);
    cake__order_clear(&trial.pool, &trial.order);
    cake__page_pool_collect(&trial.pool, SIZE_MAX);
    assert_int_equal(trial.live_blocks, 0);
}

static void an_order_and_its_snapshots_behave_like_sorted_arrays(void **state)
{
    for (uint64_t seed = 1; seed <= 6; seed++)
        run_trial(seed, 0);
}

static void a_failed_allocation_changes_nothing(void **state)
{
    for (uint64_t seed = 1; seed <= 6; seed++)
        run_trial(seed, 1 + seed);
    for (uint64_t seed = 1; seed <= 3; seed++) /* With fewer failures, a clone fails in its middle. */
        run_trial(seed, 100 * seed);
}

static void a_list_fills_its_pages_and_shrinks_with_its_entries(void **state)
{
    order_trial_t trial = {0};
    const cake_alloc_t alloc = {resize_or_fail, &trial};
    const uint64_t count = 100000, entry_bytes = 4 + 8 + 16;
    uint8_t name[8];
    trial.pool.alloc = &alloc;
    for (uint64_t i = 0; i < count; i++) {
        cake__store_be(name, i % 2 == 0 ? count + i : count - i, sizeof name);
        cake__scored_t entry = {0, cake__slice(name, sizeof name), cake__slice_str("sixteen letters.")};
        assert_int_equal(cake__order_put(&trial.pool, &trial.order, &entry, NULL), 0);
        cake__page_pool_collect(&trial.pool, 0);
    }
    assert_true(trial.live_blocks < count * entry_bytes / (CAKE__PAGE_BYTES * 3 / 4));
    while (trial.order.count > 1)
        assert_int_equal(cake__order_remove(&trial.pool, &trial.order, 0, cake__order_at(&trial.order, 0).name, NULL),
                         0);
    cake__page_pool_collect(&trial.pool, 0);
    assert_int_equal(trial.live_blocks, 1);
    assert_true(trial.order.root->block.size <= 256);
    cake__order_clear(&trial.pool, &trial.order);
    cake__page_pool_collect(&trial.pool, SIZE_MAX);
}

/* Retired pages stay until the commit, so a script that repeats such a pair must not retire a large page each time. */
static void a_push_and_a_pop_retire_little_at_any_length(void **state)
{
    order_trial_t trial = {.pool.packs_values = true, .pool.makes_runs = true};
    const cake_alloc_t alloc = {resize_or_fail, &trial};
    trial.pool.alloc = &alloc;
    for (uint64_t i = 0; i < 5000; i++) {
        uint8_t name[8];
        size_t bytes = 0;
        cake__store_be(name, i, sizeof name);
        for (unsigned step = 0; step <= 200; step++) {
            cake__scored_t entry = {0, cake__slice(name, sizeof name), cake__slice_str("sixteen letters.")};
            assert_int_equal(step % 2 == 0 ? cake__order_put(&trial.pool, &trial.order, &entry, NULL)
                                           : cake__order_remove(&trial.pool, &trial.order, 0, entry.name, NULL),
                             0);
        }
        for (const cake__pooled_t *page = trial.pool.retired; page != NULL; page = page->next)
            bytes += page->size;
        assert_in_range(bytes, 0, 100 * CAKE__PAGE_BYTES / 3);
        cake__page_pool_collect(&trial.pool, 0);
    }
    cake__order_clear(&trial.pool, &trial.order);
    cake__page_pool_collect(&trial.pool, SIZE_MAX);
}

static size_t count_page_bytes(const cake__page_t *page)
{
    size_t bytes = page->block.size;
    for (size_t slot = 0; page->level > 0 && slot < page->count; slot++)
        bytes += count_page_bytes(cake__page_link(page, slot).child);
    return bytes;
}

static void packed_values_of_any_length_fill_their_pages(void **state)
{
    static const uint8_t value[CAKE__PACKED_VALUE_MAX];
    for (size_t len = 100; len <= sizeof value; len += 97) {
        order_trial_t trial = {.pool.packs_values = true};
        const cake_alloc_t alloc = {resize_or_fail, &trial};
        const size_t count = 4000, entry_bytes = 6 + 8 + len;
        uint8_t name[8];
        trial.pool.alloc = &alloc;
        for (uint64_t i = 0; i < count; i++) {
            cake__store_be(name, i, sizeof name);
            cake__scored_t entry = {0, cake__slice(name, sizeof name), cake__slice(value, len)};
            assert_int_equal(cake__order_put(&trial.pool, &trial.order, &entry, NULL), 0);
            cake__page_pool_collect(&trial.pool, 0);
        }
        assert_in_range(trial.live_blocks, 1, count / 5);
        assert_in_range(count_page_bytes(trial.order.root), count * len, count * entry_bytes * 118 / 100);
        cake__order_clear(&trial.pool, &trial.order);
        cake__page_pool_collect(&trial.pool, SIZE_MAX);
    }
}

/* The search skips the bytes that a name shares with both of its neighbors, which must not hide a difference. */
static void names_with_long_common_prefixes_keep_their_order(void **state)
{
    order_trial_t trial = {0};
    const cake_alloc_t alloc = {resize_or_fail, &trial};
    trial.pool.alloc = &alloc;
    cake__random_init(&trial.random, 1);
    for (unsigned i = 0; i < 20000; i++) {
        uint8_t name[140];
        for (size_t at = 0; at < sizeof name; at++)
            name[at] = cake__random_below(&trial.random, 20) == 0;
        const size_t len = (size_t)cake__random_below(&trial.random, sizeof name);
        cake__scored_t entry = {cake__random_below(&trial.random, 3), cake__slice(name, len)};
        assert_int_equal(cake__order_put(&trial.pool, &trial.order, &entry, NULL), 0);
    }
    for (size_t rank = 1; rank < trial.order.count; rank++) {
        const cake__scored_t before = cake__order_at(&trial.order, rank - 1), now = cake__order_at(&trial.order, rank);
        assert_true(before.score != now.score ? before.score < now.score
                                              : cake__slice_compare(before.name, now.name) < 0);
        assert_int_equal(cake__order_place(&trial.order, now.score, now.name), rank);
    }
    cake__order_clear(&trial.pool, &trial.order);
    cake__page_pool_collect(&trial.pool, SIZE_MAX);
}

static void replaced_values_fill_the_holes_of_earlier_ones(void **state)
{
    order_trial_t trial = {0};
    const cake_alloc_t alloc = {resize_or_fail, &trial};
    cake__scored_t old[2];
    trial.pool = (cake__page_pool_t){&alloc, .page_min = 256};
    for (uint64_t i = 0; i < 1000; i++) {
        const cake__page_t *root = trial.order.root;
        cake__scored_t entry = {0, cake__slice_str("name"), cake__slice(&i, sizeof i)};
        assert_int_equal(cake__order_put(&trial.pool, &trial.order, &entry, NULL), 0);
        assert_true(root == NULL || trial.order.root == root);
        cake__page_pool_collect(&trial.pool, 0);
    }
    for (size_t i = 0; i < CAKE_COUNT_OF(old); i++) { /* The first value must survive until the age changes. */
        cake__scored_t entry = {0, cake__slice_str("name"), cake__slice_str("too soon")};
        assert_int_equal(cake__order_put(&trial.pool, &trial.order, &entry, &old[i]), 0);
    }
    assert_memory_equal(old[0].value.data, &(uint64_t){999}, sizeof(uint64_t));
    cake__order_clear(&trial.pool, &trial.order);
    cake__page_pool_collect(&trial.pool, SIZE_MAX);
}

static void scores_sort_as_numbers(void **state)
{
    static const double scores[] = {-INFINITY, -1e300, -2, -1.5, -1e-300, 0, 1e-300, 1, 1.5, 1e300, INFINITY};
    uint64_t before = 0, now, zero;
    (void)state;
    for (size_t i = 0; i < CAKE_COUNT_OF(scores); i++) {
        assert_true(cake__score_sortable(scores[i], &now));
        assert_true(now > before);
        assert_true(cake__score_of(now) == scores[i]);
        before = now;
    }
    assert_true(cake__score_sortable(0, &zero) && cake__score_sortable(-0.0, &now) && zero == now);
    assert_false(cake__score_sortable(NAN, &now));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_order_and_its_snapshots_behave_like_sorted_arrays),
        cmocka_unit_test(a_failed_allocation_changes_nothing),
        cmocka_unit_test(a_list_fills_its_pages_and_shrinks_with_its_entries),
        cmocka_unit_test(a_push_and_a_pop_retire_little_at_any_length),
        cmocka_unit_test(packed_values_of_any_length_fill_their_pages),
        cmocka_unit_test(names_with_long_common_prefixes_keep_their_order),
        cmocka_unit_test(replaced_values_fill_the_holes_of_earlier_ones),
        cmocka_unit_test(scores_sort_as_numbers),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
