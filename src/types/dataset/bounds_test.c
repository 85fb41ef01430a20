/* These tests use datasets of many keys and members, and check the memory and the work of changes and snapshots. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/random.h"
#include "types/dataset/checksum.h"
#include "types/dataset/snapshot.h"

#define KEYS        (40000u / CAKE_TEST_PART + 4000u)
#define SIZE_BYTES  16u /* Each block starts with its size. */
#define VALUE_BYTES 100u

typedef struct {
    cake_alloc_t alloc;
    size_t bytes, blocks, peak_bytes, largest_block;
    cake__dataset_t *dataset;
    cake__random_t random;
    cake__buf_t saved;
    char name[32];
} fixture_t;

static void *resize_and_count(void *arg, void *block, size_t size)
{
    fixture_t *fixture = arg;
    size_t *start = block == NULL ? NULL : (void *)((char *)block - SIZE_BYTES);
    fixture->bytes += size - (start == NULL ? 0 : *start);
    fixture->blocks += (size_t)(size > 0) - (start != NULL);
    fixture->peak_bytes = (size_t)cake__max_u64(fixture->peak_bytes, fixture->bytes);
    fixture->largest_block = (size_t)cake__max_u64(fixture->largest_block, size);
    if (size == 0) {
        free(start);
        return NULL;
    }
    start = realloc(start, SIZE_BYTES + size);
    assert_non_null(start);
    *start = size;
    return (char *)start + SIZE_BYTES;
}

static int set_up(void **state)
{
    fixture_t *fixture = *state = calloc(1, sizeof *fixture);
    assert_non_null(fixture);
    fixture->alloc = (cake_alloc_t){resize_and_count, fixture};
    fixture->dataset = cake__dataset_new(&fixture->alloc);
    fixture->saved.alloc = &cake__libc_alloc;
    fixture->largest_block = 0;
    cake__random_init(&fixture->random, 1);
    return 0;
}

static int tear_down(void **state)
{
    fixture_t *fixture = *state;
    cake__dataset_free(fixture->dataset);
    assert_int_equal(fixture->blocks, 0);
    cake__buf_free(&fixture->saved);
    free(fixture);
    return 0;
}

static cake_slice_t name_of(fixture_t *fixture, size_t number)
{
    return cake__slice(fixture->name, (size_t)snprintf(fixture->name, sizeof fixture->name, "key:%012zu", number));
}

static void change(fixture_t *fixture, cake__effect_t effect)
{
    assert_int_equal(cake__dataset_change(fixture->dataset, &effect), 0);
}

static void commit(fixture_t *fixture)
{
    change(fixture, (cake__effect_t){CAKE__EFFECT_COMMIT, .version = fixture->dataset->version + 1});
}

static void set_key(fixture_t *fixture, size_t number)
{
    uint8_t value[VALUE_BYTES] = {0};
    cake__store_le(value, fixture->dataset->version, 8);
    change(fixture, (cake__effect_t){CAKE__EFFECT_SET, 0, name_of(fixture, number), .value = {value, sizeof value}});
    commit(fixture);
}

static void delete_key(fixture_t *fixture, size_t number)
{
    change(fixture, (cake__effect_t){CAKE__EFFECT_DELETE, 0, name_of(fixture, number)});
    commit(fixture);
}

static void put_member(fixture_t *fixture, cake__key_kind_t kind, const char *key, cake_slice_t name, uint64_t score)
{
    uint8_t value[8];
    cake__store_be(value, score + 1, sizeof value);
    change(fixture, (cake__effect_t){CAKE__EFFECT_PUT, 0, cake__slice_str(key), name,
                                     cake__slice(value, kind == CAKE__KEY_SET ? 0 : sizeof value), .kind = kind});
}

static cake__object_t *find_key(const fixture_t *fixture, const char *key)
{
    return cake__dataset_find(fixture->dataset, 0, cake__slice_str(key));
}

static void a_key_is_one_allocation_and_the_table_follows_the_keys_in_small_blocks(void **state)
{
    fixture_t *fixture = *state;
    const size_t empty_bytes = fixture->bytes;
    for (size_t i = 0; i < KEYS; i++)
        set_key(fixture, i);
    assert_in_range(fixture->blocks, KEYS, KEYS + KEYS / 100);
    assert_in_range(fixture->bytes - empty_bytes, 128 * KEYS, 150 * KEYS);
    assert_in_range(fixture->largest_block, 1, 16 << 10);
    for (size_t i = 0; i < KEYS; i++) {
        assert_non_null(cake__dataset_find(fixture->dataset, 0, name_of(fixture, i)));
        if (i % 1000 != 0)
            delete_key(fixture, i);
    }
    const size_t journal_bytes = 20 * (size_t)(KEYS + CAKE__DELETION_PAGE); /* deletions.h limits the journal. */
    assert_in_range(fixture->bytes - empty_bytes, 1, (32 << 10) + journal_bytes);
    for (size_t i = 0; i < KEYS; i++)
        assert_int_equal(cake__dataset_find(fixture->dataset, 0, name_of(fixture, i)) != NULL, i % 1000 == 0);
}

/* The keys with even numbers stay, while the others come and go. */
static void a_walk_by_hash_misses_no_key_while_the_table_is_resized(void **state)
{
    fixture_t *fixture = *state;
    size_t found = 0;
    for (size_t i = 0; i < 100; i++)
        set_key(fixture, 2 * i);
    for (uint64_t page = 0; page < 8; page++) {
        cake__key_walk_t walk = cake__key_table_walk(&fixture->dataset->dbs[0]->objects, page << 29, (page + 1) << 29);
        for (const cake__object_t *object; (object = cake__key_table_next(&walk)) != NULL;)
            found += ((const char *)cake__object_key(object).data)[15] % 2 == 0;
        for (size_t i = 0; i < 3000; i++)
            (page % 2 == 0 ? set_key : delete_key)(fixture, 2 * i + 1);
    }
    assert_int_equal(found, 100);
}

/* The clients overwrite a key for each 50 bytes that are saved, which is several times the whole dataset. */
static int write_during_changes(void *arg, const void *data, size_t len)
{
    fixture_t *fixture = arg;
    cake__put_bytes(&fixture->saved, data, len);
    for (size_t i = 0; i < len / 50; i++) {
        const size_t number = (size_t)cake__random_below(&fixture->random, KEYS);
        set_key(fixture, number);
        put_member(fixture, CAKE__KEY_SORTED, "board", name_of(fixture, number % 1000), i);
        commit(fixture);
    }
    return 0;
}

static int take_bytes(void *reader, void *data, size_t len)
{
    memcpy(data, cake__get_bytes(reader, len), len);
    return 0;
}

static void a_snapshot_holds_only_what_it_has_not_saved(void **state)
{
    fixture_t *fixture = *state;
    for (size_t i = 0; i < KEYS; i++) {
        put_member(fixture, CAKE__KEY_SORTED, "board", name_of(fixture, i % 1000), i);
        set_key(fixture, i);
    }
    const size_t bytes = fixture->peak_bytes = fixture->bytes;
    const uint64_t checksum = cake__dataset_checksum(fixture->dataset);
    cake__dataset_view_t *view = cake__dataset_freeze(fixture->dataset);
    assert_int_equal(cake__dataset_save(view, write_during_changes, fixture), 0);
    assert_int_equal(cake__garbage_held_bytes(&fixture->dataset->garbage), 0);
    cake__dataset_release(view);
    assert_in_range(fixture->peak_bytes, bytes, bytes * 8 / 5 + (1 << 20));

    cake__dataset_t *loaded = cake__dataset_new(&fixture->alloc);
    cake__reader_t reader = cake__reader(fixture->saved.data, fixture->saved.len);
    assert_int_equal(cake__dataset_load(loaded, fixture->saved.len, take_bytes, &reader), 0);
    assert_int_equal(cake__dataset_checksum(loaded), checksum);
    for (size_t i = 0; i < KEYS; i++)
        assert_non_null(cake__dataset_find(loaded, 0, name_of(fixture, i)));
    cake__dataset_free(loaded);
}

static void copying_a_shared_segment_counts_as_work(void **state)
{
    fixture_t *fixture = *state;
    for (size_t i = 0; i < KEYS; i++)
        set_key(fixture, i);
    assert_int_equal(fixture->dataset->unlogged_bytes, 0);
    cake__dataset_view_t *view = cake__dataset_freeze(fixture->dataset);
    set_key(fixture, 0);
    const uint64_t bytes = fixture->dataset->unlogged_bytes;
    set_key(fixture, 0);
    assert_true(bytes > 0);
    assert_int_equal(fixture->dataset->unlogged_bytes, bytes);
    cake__dataset_release(view);
}

static void a_flushed_database_is_freed_within_the_budget(void **state)
{
    fixture_t *fixture = *state;
    const size_t empty_blocks = fixture->blocks;
    for (size_t i = 0; i < KEYS; i++)
        set_key(fixture, i);
    change(fixture, (cake__effect_t){.type = CAKE__EFFECT_FLUSH});
    commit(fixture);
    for (size_t blocks = fixture->blocks; cake__garbage_collect(&fixture->dataset->garbage, 100);
         blocks = fixture->blocks)
        assert_in_range(blocks - fixture->blocks, 1, 110);
    assert_in_range(fixture->blocks, empty_blocks, empty_blocks + 2);
}

static void many_changes_of_one_value_need_little_memory(void **state)
{
    enum { STRING_BYTES = 1 << 20 };
    fixture_t *fixture = *state;
    change(fixture, (cake__effect_t){CAKE__EFFECT_EXTEND, 0, {"bits", 4}, .head = STRING_BYTES});
    for (size_t i = 0; i < 500; i++)
        put_member(fixture, CAKE__KEY_HASH, "hash", name_of(fixture, i), i);
    commit(fixture);
    const size_t bytes = fixture->peak_bytes = fixture->bytes;
    const uint64_t checksum = cake__dataset_checksum(fixture->dataset);
    for (size_t i = 0; i < 500; i++) {
        change(fixture, (cake__effect_t){CAKE__EFFECT_PATCH,
                                         0,
                                         {"bits", 4},
                                         .value = {"x", 1},
                                         .head = i * 1000,
                                         .tail = STRING_BYTES - i * 1000 - 1});
        put_member(fixture, CAKE__KEY_HASH, "hash", name_of(fixture, i), 7);
        cake__dataset_end_command(fixture->dataset);
    }
    assert_in_range(fixture->peak_bytes, bytes, bytes + STRING_BYTES / 8);
    cake__dataset_roll_back(fixture->dataset);
    assert_int_equal(cake__dataset_checksum(fixture->dataset), checksum);
    const cake_slice_t bits = cake__object_string(find_key(fixture, "bits"));
    assert_null(memchr(bits.data, 'x', bits.len));
}

static int append_bytes(void *buf, const void *data, size_t len)
{
    cake__put_bytes(buf, data, len);
    return 0;
}

static void check_trim(fixture_t *fixture, cake__key_kind_t kind)
{
    const cake__effect_t trim = {CAKE__EFFECT_TRIM, 0, {"all", 3}, .head = 3, .tail = 5};
    change(fixture, (cake__effect_t){.type = CAKE__EFFECT_FLUSH});
    for (size_t i = 0; i < KEYS; i = i == 2 ? KEYS - 5 : i + 1)
        put_member(fixture, kind, "all", name_of(fixture, i), i);
    const uint64_t trimmed_checksum = cake__dataset_checksum(fixture->dataset);
    for (size_t i = 0; i < KEYS; i++)
        put_member(fixture, kind, "all", name_of(fixture, i), i);
    commit(fixture);
    const uint64_t checksum = cake__dataset_checksum(fixture->dataset), bytes = cake__dataset_bytes(fixture->dataset);
    cake__dataset_view_t *view = cake__dataset_freeze(fixture->dataset);
    change(fixture, trim);
    assert_in_range(fixture->dataset->undo_count, 1, 400 + KEYS / 50);
    cake__dataset_roll_back(fixture->dataset);
    assert_int_equal(cake__dataset_bytes(fixture->dataset), bytes);
    assert_int_equal(cake__object_members(find_key(fixture, "all")).count, KEYS);
    change(fixture, trim);
    commit(fixture);
    assert_int_equal(cake__dataset_checksum(fixture->dataset), trimmed_checksum);

    cake__dataset_t *loaded = cake__dataset_new(&fixture->alloc);
    cake__buf_clear(&fixture->saved);
    assert_int_equal(cake__dataset_save(view, append_bytes, &fixture->saved), 0);
    cake__dataset_release(view);
    cake__reader_t reader = cake__reader(fixture->saved.data, fixture->saved.len);
    assert_int_equal(cake__dataset_load(loaded, fixture->saved.len, take_bytes, &reader), 0);
    assert_int_equal(cake__dataset_checksum(loaded), checksum);
    cake__dataset_free(loaded);
}

static void a_trim_takes_whole_pages_and_can_be_rolled_back_during_a_snapshot(void **state)
{
    check_trim(*state, CAKE__KEY_LIST);
    check_trim(*state, CAKE__KEY_SORTED);
}

static void assert_sequence(fixture_t *fixture, cake__key_kind_t kind, const char *added, const char *expected)
{
    cake__buf_clear(&fixture->saved);
    for (const char *at = added; *at != '\0'; at = strchr(at, ' ') + 1)
        put_member(fixture, kind, added, cake__slice(at, strcspn(at, " ")), strlen(at));
    for (cake__order_walk_t walk = cake__object_walk(find_key(fixture, added)); walk.left > 0;) {
        const cake_slice_t name = cake__order_next(&walk)->name;
        cake__put_bytes(&fixture->saved, name.data, name.len);
        cake__put_u8(&fixture->saved, ' ');
    }
    cake__put_u8(&fixture->saved, 0);
    assert_string_equal((const char *)fixture->saved.data, expected);
}

static void small_collections_have_the_sequence_of_redis(void **state)
{
    assert_sequence(*state, CAKE__KEY_HASH, "name city age name ", "name city age ");
    assert_sequence(*state, CAKE__KEY_SET, "10 -2 9 -11 100 0 9 ", "-11 -2 0 9 10 100 ");
    assert_sequence(*state, CAKE__KEY_SET, "10 9 07 1 a ", "9 10 07 1 a ");
    assert_sequence(*state, CAKE__KEY_SORTED, "b a c b ", "b c a ");
}

int main(void)
{
#define TEST(function) cmocka_unit_test_setup_teardown(function, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(a_key_is_one_allocation_and_the_table_follows_the_keys_in_small_blocks),
        TEST(a_walk_by_hash_misses_no_key_while_the_table_is_resized),
        TEST(a_snapshot_holds_only_what_it_has_not_saved),
        TEST(copying_a_shared_segment_counts_as_work),
        TEST(a_flushed_database_is_freed_within_the_budget),
        TEST(many_changes_of_one_value_need_little_memory),
        TEST(a_trim_takes_whole_pages_and_can_be_rolled_back_during_a_snapshot),
        TEST(small_collections_have_the_sequence_of_redis),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
