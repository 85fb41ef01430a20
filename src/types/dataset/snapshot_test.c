/* Tests of snapshots, and of the effect that renames a key. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "types/dataset/checksum.h"
#include "types/dataset/snapshot.h"
#include "types/dataset/staged.h"

#define TEXT(literal)                                                                                                  \
    {                                                                                                                  \
        literal, sizeof literal - 1                                                                                    \
    }

static void change(cake__dataset_t *dataset, cake__effect_t effect)
{
    assert_int_equal(cake__dataset_change(dataset, &effect), 0);
}

/* Database 0 gets the hash "a", which has a TTL and a field with an earlier expiry time. */
static cake__dataset_t *new_dataset(void)
{
    cake__dataset_t *dataset = cake__dataset_new(&cake__libc_alloc);
    change(dataset, (cake__effect_t){CAKE__EFFECT_PUT, 0, TEXT("a"), TEXT("f"), TEXT("1"), 50, CAKE__KEY_HASH});
    change(dataset, (cake__effect_t){CAKE__EFFECT_PUT, 0, TEXT("a"), TEXT("g"), TEXT("2"), 0, CAKE__KEY_HASH});
    change(dataset, (cake__effect_t){CAKE__EFFECT_EXPIRE, 0, TEXT("a"), .expires_ms = 70});
    cake__dataset_commit(dataset);
    return dataset;
}

static void assert_only_key(const cake__dataset_t *dataset, unsigned db, const char *key)
{
    const cake__object_t *object = cake__dataset_find(dataset, db, cake__slice_str(key));
    assert_non_null(object);
    assert_int_equal(cake__object_members(object).count, 2);
    assert_int_equal(cake__object_expiry(object), 70);
    assert_int_equal(cake__order_at(&dataset->dbs[db]->by_field_expiry, 0).score, 50);
    assert_int_equal(dataset->dbs[db]->bytes, cake__object_bytes(object));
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

static void a_rename_can_be_rolled_back_and_leaves_a_running_snapshot_alone(void **state)
{
    const cake__effect_t transfer = {CAKE__EFFECT_RENAME, 1, TEXT("b"), TEXT("a")};
    cake__dataset_t *dataset = new_dataset(), *loaded = cake__dataset_new(&cake__libc_alloc);
    cake__dataset_view_t *view = cake__dataset_freeze(dataset);
    cake__buf_t saved = {.alloc = &cake__libc_alloc};
    change(dataset, transfer);
    change(dataset, (cake__effect_t){CAKE__EFFECT_REMOVE, 1, TEXT("b"), TEXT("f")});
    cake__dataset_roll_back(dataset);
    assert_only_key(dataset, 0, "a");
    assert_int_equal(dataset->dbs[1]->bytes, 0);
    change(dataset, transfer);
    cake__dataset_commit(dataset);
    assert_only_key(dataset, 1, "b");
    assert_int_equal(dataset->dbs[0]->by_field_expiry.count, 0);
    assert_int_equal(cake__dataset_change(dataset, &transfer), CAKE_ECORRUPT);

    assert_int_equal(cake__dataset_save(view, append_bytes, &saved), 0);
    cake__dataset_release(view);
    cake__reader_t reader = cake__reader(saved.data, saved.len);
    assert_int_equal(cake__dataset_load(loaded, saved.len, take_bytes, &reader), 0);
    assert_only_key(loaded, 0, "a");
    cake__buf_free(&saved);
    cake__dataset_free(loaded);
    cake__dataset_free(dataset);
}

static void a_snapshot_keeps_the_version_of_each_key(void **state)
{
    static const char large[300000];
    const cake_slice_t keys[] = {TEXT("a"), TEXT("b"), TEXT("c")};
    cake__dataset_t *dataset = cake__dataset_new(&cake__libc_alloc), *loaded = cake__dataset_new(&cake__libc_alloc);
    cake__buf_t saved = {.alloc = &cake__libc_alloc};
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++) {
        change(dataset, (cake__effect_t){CAKE__EFFECT_SET, 0, keys[i], .value = {large, i == 1 ? sizeof large : 1}});
        change(dataset, (cake__effect_t){CAKE__EFFECT_COMMIT, .version = i + 1});
    }
    change(dataset, (cake__effect_t){CAKE__EFFECT_COMMIT, .version = 9});
    cake__dataset_view_t *view = cake__dataset_freeze(dataset);
    assert_int_equal(cake__dataset_save(view, append_bytes, &saved), 0);
    cake__dataset_release(view);
    cake__reader_t reader = cake__reader(saved.data, saved.len);
    assert_int_equal(cake__dataset_load(loaded, saved.len, take_bytes, &reader), 0);
    assert_int_equal(loaded->version, 9);
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++)
        assert_int_equal(cake__dataset_find(loaded, 0, keys[i])->version, i + 1);
    cake__buf_free(&saved);
    cake__dataset_free(loaded);
    cake__dataset_free(dataset);
}

static void a_version_that_no_key_can_store_is_refused(void **state)
{
    cake__dataset_t *dataset = cake__dataset_new(&cake__libc_alloc);
    cake__effect_writer_t writer = {.bytes.alloc = &cake__libc_alloc};
    cake__effect_write(&writer, &(cake__effect_t){CAKE__EFFECT_COMMIT, .version = CAKE__VERSION_MAX});
    cake__effect_write(&writer, &(cake__effect_t){CAKE__EFFECT_COMMIT, .version = CAKE__VERSION_MAX + 1});
    assert_int_equal(cake__dataset_apply(dataset, cake__buf_slice(&writer.bytes)), CAKE_EPARSE);
    assert_int_equal(dataset->version, CAKE__VERSION_MAX);
    cake__buf_free(&writer.bytes);
    cake__dataset_free(dataset);
}

/* The name of the staged record encodes the string's final length, 65,536 bytes. */
static void a_staged_string_is_never_copied(void **state)
{
    static const uint8_t piece[4096] = {1, 2, 3};
    const cake_slice_t name = TEXT(CAKE__STAGED_RECORDS "\1\0\0\0\0\0\1\0");
    cake__effect_t extend = {CAKE__EFFECT_EXTEND, CAKE__DATASET_META, name, .value = {piece, sizeof piece}};
    cake__dataset_t *dataset = new_dataset(), *loaded = cake__dataset_new(&cake__libc_alloc);
    cake__buf_t saved = {.alloc = &cake__libc_alloc};
    for (; extend.head < 2 * sizeof piece; extend.head += sizeof piece)
        change(dataset, extend);
    cake__dataset_commit(dataset);
    const uint64_t checksum = cake__dataset_checksum(dataset);
    const void *bytes = cake__object_string(cake__dataset_find(dataset, CAKE__DATASET_META, name)).data;

    cake__dataset_view_t *view = cake__dataset_freeze(dataset);
    for (; extend.head < 65536; extend.head += sizeof piece)
        change(dataset, extend);
    change(dataset, (cake__effect_t){CAKE__EFFECT_EXPIRE, CAKE__DATASET_META, name, .expires_ms = 70});
    change(dataset, (cake__effect_t){CAKE__EFFECT_RENAME, 1, TEXT("b"), name, .other_db = CAKE__DATASET_META});
    cake__dataset_commit(dataset);
    assert_ptr_equal(cake__object_string(cake__dataset_find(dataset, 1, cake__slice_str("b"))).data, bytes);
    change(dataset, (cake__effect_t){CAKE__EFFECT_PATCH, 1, TEXT("b"), .value = TEXT("x"), .tail = 65535});
    cake__dataset_commit(dataset);

    assert_int_equal(cake__dataset_save(view, append_bytes, &saved), 0);
    cake__dataset_release(view);
    cake__reader_t reader = cake__reader(saved.data, saved.len);
    assert_int_equal(cake__dataset_load(loaded, saved.len, take_bytes, &reader), 0);
    assert_int_equal(cake__dataset_checksum(loaded), checksum);
    cake__buf_free(&saved);
    cake__dataset_free(loaded);
    cake__dataset_free(dataset);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_rename_can_be_rolled_back_and_leaves_a_running_snapshot_alone),
        cmocka_unit_test(a_snapshot_keeps_the_version_of_each_key),
        cmocka_unit_test(a_version_that_no_key_can_store_is_refused),
        cmocka_unit_test(a_staged_string_is_never_copied),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
