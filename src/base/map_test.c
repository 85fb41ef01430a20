#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <cmocka.h>
#include <stdio.h>

#include "base/map.h"
#include "base/random.h"

#define KEYS  512u
#define STEPS 200000u

/* Against the plainest model: an array by key. Few keys and many steps make clusters that wrap round the end. */
static void numbers_behave_as_an_array(void **state)
{
    static char marks[KEYS];
    void *model[KEYS] = {0};
    size_t count = 0;
    cake__random_t random;
    cake__random_init(&random, 1);
    cake__map_t map;
    cake__map_init(&map, &cake__libc_alloc);
    for (size_t step = 0; step < STEPS; step++) {
        size_t key = cake__random_below(&random, KEYS);
        bool is_filling = step / 20000 % 2 == 0;
        if (cake__random_below(&random, 10) < (is_filling ? 7 : 3)) {
            void *value = &marks[cake__random_below(&random, KEYS)];
            assert_int_equal(cake__map_put_u64(&map, key, value), 0);
            count += model[key] == NULL;
            model[key] = value;
        } else {
            assert_ptr_equal(cake__map_remove_u64(&map, key), model[key]);
            count -= model[key] != NULL;
            model[key] = NULL;
        }
        size_t other = cake__random_below(&random, KEYS);
        assert_ptr_equal(cake__map_get_u64(&map, other), model[other]);
        assert_int_equal(map.count, count);
    }
    size_t seen = 0, cursor = 0;
    while (cake__map_next(&map, &cursor) != NULL)
        seen++;
    assert_int_equal(seen, count);
    cake__map_free(&map);
}

static void bytes_and_numbers_and_the_empty_key_are_apart(void **state)
{
    int a, b, c, d;
    cake__map_t map;
    cake__map_init(&map, &cake__libc_alloc);
    assert_null(cake__map_get(&map, cake__slice_str("x")));
    assert_null(cake__map_remove(&map, cake__slice_str("x")));
    assert_int_equal(cake__map_put(&map, cake__slice_str("x"), &a), 0);
    assert_int_equal(cake__map_put(&map, cake__slice(NULL, 0), &b), 0);
    assert_int_equal(cake__map_put_u64(&map, 0, &c), 0);
    assert_int_equal(cake__map_put_u64(&map, 1, &d), 0);
    assert_ptr_equal(cake__map_get(&map, cake__slice("x", 1)), &a);
    assert_ptr_equal(cake__map_get(&map, cake__slice("", 0)), &b);
    assert_ptr_equal(cake__map_get_u64(&map, 0), &c);
    assert_ptr_equal(cake__map_get_u64(&map, 1), &d);
    assert_ptr_equal(cake__map_remove(&map, cake__slice("", 0)), &b);
    assert_ptr_equal(cake__map_get_u64(&map, 0), &c);
    cake__map_free(&map);
    assert_null(cake__map_get_u64(&map, 0));
    cake__map_free(&map);
}

static void every_length_of_key_hashes_all_its_bytes(void **state)
{
    uint8_t key[40] = {0};
    for (size_t len = 1; len <= sizeof key; len++) {
        uint64_t before = cake__hash_bytes(key, len);
        assert_true(before != cake__hash_bytes(key, len - 1));
        for (size_t i = 0; i < len; i++) {
            key[i] ^= 1;
            assert_true(before != cake__hash_bytes(key, len));
            key[i] ^= 1;
        }
    }
}

static void a_cleared_map_is_empty_and_keeps_only_the_room_that_it_has_used(void **state)
{
    cake__map_t map;
    cake__map_init(&map, &cake__libc_alloc);
    for (uint64_t key = 0; key < 100; key++)
        assert_int_equal(cake__map_put_u64(&map, key, &map), 0);
    cake__map_clear(&map);
    assert_true(map.count == 0 && map.capacity >= 100);
    assert_int_equal(cake__map_put_u64(&map, 100, &map), 0);
    assert_null(cake__map_get_u64(&map, 7));
    cake__map_clear(&map);
    assert_null(map.slots);
}

static void a_map_that_was_mostly_emptied_shrinks_with_the_next_key(void **state)
{
    cake__map_t map;
    cake__map_init(&map, &cake__libc_alloc);
    for (uint64_t key = 0; key < 100000; key++)
        assert_int_equal(cake__map_put_u64(&map, key, &map), 0);
    for (uint64_t key = 3000; key < 100000; key++)
        assert_non_null(cake__map_remove_u64(&map, key));
    assert_int_equal(cake__map_put_u64(&map, 3000, &map), 0);
    assert_int_equal(map.capacity, 8192);
    for (uint64_t key = 0; key <= 3000; key++)
        assert_ptr_equal(cake__map_get_u64(&map, key), &map);
    cake__map_free(&map);
}

static void *refuse(void *ctx, void *block, size_t size)
{
    return NULL;
}

static void out_of_memory_changes_nothing(void **state)
{
    const cake_alloc_t none = {refuse, NULL};
    int value, other;
    cake__map_t map;
    cake__map_init(&map, &cake__libc_alloc);
    for (uint64_t key = 0; key < 6; key++)
        assert_int_equal(cake__map_put_u64(&map, key, &value), 0);
    map.alloc = &none;
    assert_int_equal(cake__map_put_u64(&map, 6, &value), CAKE_ENOMEM);
    assert_int_equal(cake__map_put_u64(&map, 5, &other), 0); /* replacing never fails */
    assert_ptr_equal(cake__map_get_u64(&map, 5), &other);
    assert_int_equal(map.count, 6);
    assert_null(cake__map_get_u64(&map, 6));
    map.alloc = &cake__libc_alloc;
    cake__map_free(&map);
}

static size_t longest_run(const cake__map_t *map)
{
    size_t longest = 0;
    for (size_t i = 0, run = 0; i < map->capacity; i++) {
        run = map->slots[i].hash == 0 ? 0 : run + 1;
        longest = run > longest ? run : longest;
    }
    return longest;
}

/* The keys are those that a map without a seed puts into the first slots of any table of up to 512 slots. */
static void a_seed_separates_keys_that_were_chosen_to_collide(void **state)
{
    (void)state;
    enum { COLLIDING = 200 };
    static char keys[COLLIDING][64];
    cake__map_t probe, plain, seeded;
    cake__map_init(&probe, &cake__libc_alloc);
    plain = seeded = probe;
    cake__map_seed(&seeded, UINT64_C(0x243f6a8885a308d3));
    for (unsigned number = 0; plain.count < COLLIDING; number++) {
        char *text = keys[plain.count];
        const cake_slice_t key = cake__slice(text, (size_t)snprintf(text, 64, "%0*u", (int)(number % 50), number));
        size_t cursor = 0;
        assert_true(cake__map_put(&probe, key, text) == 0 && cake__map_next(&probe, &cursor) == text);
        if (probe.slots[cursor - 1].hash % 512 < 8)
            assert_true(cake__map_put(&plain, key, text) == 0 && cake__map_put(&seeded, key, text) == 0);
        cake__map_clear(&probe);
    }
    assert_in_range(longest_run(&plain), COLLIDING - 8, COLLIDING);
    assert_in_range(longest_run(&seeded), 1, 30);
    for (size_t i = 0; i < COLLIDING; i++)
        assert_ptr_equal(cake__map_remove(&seeded, cake__slice_str(keys[i])), keys[i]);
    cake__map_free(&probe);
    cake__map_free(&plain);
    cake__map_free(&seeded);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(numbers_behave_as_an_array),
        cmocka_unit_test(bytes_and_numbers_and_the_empty_key_are_apart),
        cmocka_unit_test(every_length_of_key_hashes_all_its_bytes),
        cmocka_unit_test(a_cleared_map_is_empty_and_keeps_only_the_room_that_it_has_used),
        cmocka_unit_test(a_map_that_was_mostly_emptied_shrinks_with_the_next_key),
        cmocka_unit_test(out_of_memory_changes_nothing),
        cmocka_unit_test(a_seed_separates_keys_that_were_chosen_to_collide),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
