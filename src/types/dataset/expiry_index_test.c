#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "base/random.h"
#include "types/dataset/expiry_index.h"

#define CANDIDATES 400000u /* About 18 pairs of so many keys have the same hash. */
#define KEYS       6u

typedef struct {
    char text[KEYS][16];
} keys_t;

static cake_slice_t name_key(uint32_t number, char text[16])
{
    return cake__slice(text, (size_t)snprintf(text, 16, "key:%u", (unsigned)number));
}

static int compare_numbers(const void *left, const void *right)
{
    const uint64_t a = *(const uint64_t *)left, b = *(const uint64_t *)right;
    return (a > b) - (a < b);
}

static keys_t find_colliding_pairs(const cake__key_table_t *table)
{
    uint64_t *hashes = calloc(CANDIDATES, sizeof *hashes);
    keys_t keys;
    size_t count = 0;
    assert_non_null(hashes);
    for (uint32_t i = 0; i < CANDIDATES; i++)
        hashes[i] = (uint64_t)cake__key_table_hash(table, name_key(i, keys.text[0])) << 32 | i;
    qsort(hashes, CANDIDATES, sizeof *hashes, compare_numbers);
    for (size_t i = 1; i < CANDIDATES && count < KEYS; i++) {
        if (hashes[i] >> 32 != hashes[i - 1] >> 32)
            continue;
        (void)name_key((uint32_t)hashes[i - 1], keys.text[count++]);
        (void)name_key((uint32_t)hashes[i], keys.text[count++]);
    }
    free(hashes);
    assert_int_equal(count, KEYS);
    return keys;
}

/* Each key with a time must have exactly one entry, which has that time. */
static void assert_order(const cake__dataset_t *dataset, const keys_t *keys, const cake__order_t *order,
                         uint64_t (*time_of)(const cake__object_t *))
{
    size_t timed = 0;
    for (size_t i = 0; i < KEYS; i++) {
        const cake__object_t *object = cake__dataset_find(dataset, 0, cake__slice_str(keys->text[i]));
        const uint64_t time_ms = object == NULL ? 0 : time_of(object);
        size_t entries = 0;
        for (cake__order_walk_t walk = cake__order_from(order, 0, false); walk.left > 0;) {
            const cake__scored_t *entry = cake__order_next(&walk);
            const bool is_own = cake__expiry_index_object(dataset->dbs[0], order, entry) == object;
            assert_true(!is_own || entry->score == time_ms);
            entries += is_own;
        }
        assert_int_equal(entries, time_ms != 0);
        timed += entries;
    }
    assert_int_equal(order->count, timed);
}

static cake__effect_t draw_effect(cake__random_t *random, const keys_t *keys, const cake__dataset_t *dataset)
{
    static const char long_value[2 * CAKE__INLINE_STRING_MAX];
    const cake_slice_t key = cake__slice_str(keys->text[cake__random_below(random, KEYS)]);
    const cake_slice_t other = cake__slice_str(keys->text[cake__random_below(random, KEYS)]);
    const cake__object_t *object = cake__dataset_find(dataset, 0, key);
    const uint64_t choice = cake__random_below(random, 6), time_ms = cake__random_below(random, 3);
    if (object != NULL && choice == 0)
        return (cake__effect_t){CAKE__EFFECT_DELETE, .key = key};
    if (object != NULL && choice == 1)
        return (cake__effect_t){CAKE__EFFECT_EXPIRE, .key = key, .expires_ms = time_ms};
    if (object != NULL && choice == 2 && cake__dataset_find(dataset, 0, other) == NULL)
        return (cake__effect_t){CAKE__EFFECT_RENAME, .key = other, .name = key};
    if (choice > 3 && (object == NULL || object->kind == CAKE__KEY_HASH))
        return (cake__effect_t){CAKE__EFFECT_PUT, .key = key, .name = cake__slice("ab", choice - 3),
                                .expires_ms = time_ms, .kind = CAKE__KEY_HASH};
    return (cake__effect_t){CAKE__EFFECT_SET, .key = key, .expires_ms = time_ms,
                            .value = cake__slice(long_value, choice == 3 ? sizeof long_value : 1)};
}

static void keys_with_the_same_hash_and_time_have_an_entry_each(void **state)
{
    cake__dataset_t *dataset = cake__dataset_new(&cake__libc_alloc);
    cake__random_t random;
    assert_non_null(dataset);
    const keys_t keys = find_colliding_pairs(&dataset->dbs[0]->objects);
    cake__random_init(&random, 1);
    for (unsigned i = 0; i < 20000; i++) {
        const cake__effect_t effect = draw_effect(&random, &keys, dataset);
        assert_int_equal(cake__dataset_change(dataset, &effect), 0);
        const uint64_t end = cake__random_below(&random, 4);
        if (end == 0)
            cake__dataset_roll_back(dataset);
        if (end == 1)
            assert_int_equal(cake__dataset_change(dataset, &(cake__effect_t){CAKE__EFFECT_COMMIT, .version = i + 1}),
                             0);
        assert_order(dataset, &keys, &dataset->dbs[0]->by_expiry, cake__object_expiry);
        assert_order(dataset, &keys, &dataset->dbs[0]->by_field_expiry, cake__object_field_expiry);
    }
    cake__dataset_free(dataset);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(keys_with_the_same_hash_and_time_have_an_entry_each),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
