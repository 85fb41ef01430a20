/* These tests compare the journal with what has happened, also after the ring has wrapped and across moves and
 * snapshots. */
#include "types/dataset/deletions.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#define S cake__slice_str

static cake__deletions_t *open_journal(void)
{
    cake__deletions_t *deletions = cake__calloc(&cake__libc_alloc, 1, sizeof *deletions);
    assert_non_null(deletions);
    deletions->alloc = &cake__libc_alloc;
    return deletions;
}

static void close_journal(cake__deletions_t *deletions)
{
    cake__deletions_free(deletions);
    cake__free(&cake__libc_alloc, deletions);
}

/* Deletes one key with the hash tag in each of these versions. */
static void delete_range(cake__deletions_t *deletions, const char *tag, uint64_t first, uint64_t last)
{
    char key[32];
    for (uint64_t version = first; version <= last; version++) {
        (void)snprintf(key, sizeof key, "{%s}%u", tag, (unsigned)version);
        cake__deletions_add(deletions, 0, S(key), version);
    }
}

static void move_bucket(const cake__deletions_t *source, cake__deletions_t *target, const char *key, uint64_t horizon)
{
    cake__bucket_set_t buckets = {{0}};
    cake__buf_t exported = {.alloc = &cake__libc_alloc};
    cake__bucket_set_add(&buckets, cake__bucket_of(S(key)));
    cake__deletions_export(source, 0, &buckets, horizon, &exported);
    assert_false(cake__deletions_import(target, 0, cake__slice(exported.data, sizeof buckets)));
    assert_false(cake__deletions_import(target, CAKE__DELETION_DBS, cake__buf_slice(&exported)));
    assert_true(cake__deletions_import(target, 0, cake__buf_slice(&exported)));
    cake__buf_free(&exported);
}

static void only_the_deleted_key_has_changed(void **state)
{
    cake__deletions_t *deletions = open_journal();
    char key[32];
    delete_range(deletions, "a", 1, 50000);
    for (unsigned version = 1; version <= 50000; version++) {
        (void)snprintf(key, sizeof key, "{a}%u", version);
        assert_int_equal(cake__deletions_find(deletions, 0, S(key), version - 1), CAKE__KEY_CHANGED);
        assert_int_equal(cake__deletions_find(deletions, 0, S(key), version), CAKE__KEY_UNCHANGED);
        assert_int_equal(cake__deletions_find(deletions, 1, S(key), 0), CAKE__KEY_UNCHANGED);
        key[strlen(key) - 1] = 'x';
        assert_int_equal(cake__deletions_find(deletions, 0, S(key), 0), CAKE__KEY_UNCHANGED);
    }
    close_journal(deletions);
}

static void a_lost_entry_raises_only_the_horizon_of_its_bucket(void **state)
{
    cake__deletions_t *deletions = open_journal();
    delete_range(deletions, "a", 1, 10);
    for (uint64_t version = 11; version < 6 + CAKE__DELETIONS_MAX; version++)
        cake__deletions_add(deletions, 0, S("queue"), version);
    assert_int_equal(cake__deletions_find(deletions, 0, S("{a}5"), 4), CAKE__KEY_MAY_HAVE_CHANGED);
    assert_int_equal(cake__deletions_find(deletions, 0, S("{a}5"), 5), CAKE__KEY_UNCHANGED);
    assert_int_equal(cake__deletions_find(deletions, 0, S("{a}6"), 0), CAKE__KEY_CHANGED);
    assert_int_equal(cake__deletions_find(deletions, 0, S("{b}1"), 0), CAKE__KEY_UNCHANGED);
    assert_int_equal(cake__deletions_find(deletions, 0, S("queue"), CAKE__DELETIONS_MAX), CAKE__KEY_CHANGED);
    cake__deletions_forget(deletions, 0, 1000000);
    assert_int_equal(cake__deletions_find(deletions, 0, S("{b}1"), 999999), CAKE__KEY_MAY_HAVE_CHANGED);
    assert_int_equal(cake__deletions_find(deletions, 1, S("{b}1"), 0), CAKE__KEY_UNCHANGED);
    close_journal(deletions);
}

static void a_move_replaces_the_history_of_its_buckets(void **state)
{
    cake__deletions_t *source = open_journal(), *target = open_journal();
    char key[32];
    delete_range(source, "a", 1, 20000);
    cake__deletions_forget(target, 0, 30000);
    delete_range(target, "a", 30001, 30001);
    delete_range(target, "b", 30002, 40000);
    move_bucket(source, target, "a", 3);
    assert_int_equal(cake__deletions_find(target, 0, S("{a}7"), 6), CAKE__KEY_CHANGED);
    assert_int_equal(cake__deletions_find(target, 0, S("{a}30001"), 3), CAKE__KEY_UNCHANGED);
    assert_int_equal(cake__deletions_find(target, 0, S("{a}30001"), 2), CAKE__KEY_MAY_HAVE_CHANGED);
    assert_int_equal(cake__deletions_find(target, 0, S("{b}"), 3), CAKE__KEY_MAY_HAVE_CHANGED);
    for (unsigned version = 30002; version <= 40000; version++) { /* Older entries now precede these in the chains. */
        (void)snprintf(key, sizeof key, "{b}%u", version);
        assert_int_equal(cake__deletions_find(target, 0, S(key), version - 1), CAKE__KEY_CHANGED);
    }

    delete_range(source, "a", 20001, CAKE__CARRIED_MAX + 10);
    move_bucket(source, target, "a", 0);
    assert_int_equal(cake__deletions_find(target, 0, S("{a}10"), 9), CAKE__KEY_MAY_HAVE_CHANGED);
    assert_int_equal(cake__deletions_find(target, 0, S("{a}11"), 10), CAKE__KEY_CHANGED);
    assert_int_equal(cake__deletions_find(target, 0, S("{a}"), 10), CAKE__KEY_UNCHANGED);
    close_journal(source);
    close_journal(target);
}

static cake__deletions_t *reload_journal(cake__deletions_t *deletions)
{
    cake__deletions_t *loaded = open_journal(), *truncated = open_journal();
    cake__buf_t saved = {.alloc = &cake__libc_alloc};
    cake__deletions_save(deletions, &saved);
    assert_false(cake__deletions_load(truncated, cake__slice(saved.data, saved.len - 1)));
    assert_true(cake__deletions_load(loaded, cake__buf_slice(&saved)));
    cake__buf_free(&saved);
    close_journal(truncated);
    close_journal(deletions);
    return loaded;
}

static void a_snapshot_keeps_the_latest_entries_and_all_horizons(void **state)
{
    cake__deletions_t *source = open_journal(), *deletions = open_journal();
    char key[32];
    delete_range(source, "a", 11, 10000);
    delete_range(deletions, "b", 10001, 20000);
    cake__deletions_forget(deletions, 1, 20000);
    move_bucket(source, deletions, "a", 3);
    deletions = reload_journal(deletions);
    for (unsigned version = 11; version <= 20000; version++) {
        (void)snprintf(key, sizeof key, "{%c}%u", version <= 10000 ? 'a' : 'b', version);
        assert_int_equal(cake__deletions_find(deletions, 0, S(key), version - 1), CAKE__KEY_CHANGED);
        assert_int_equal(cake__deletions_find(deletions, 0, S(key), version), CAKE__KEY_UNCHANGED);
    }
    assert_int_equal(cake__deletions_find(deletions, 0, S("{a}"), 2), CAKE__KEY_MAY_HAVE_CHANGED);
    assert_int_equal(cake__deletions_find(deletions, 0, S("{b}"), 0), CAKE__KEY_UNCHANGED);
    assert_int_equal(cake__deletions_find(deletions, 1, S("{b}"), 19999), CAKE__KEY_MAY_HAVE_CHANGED);

    delete_range(deletions, "b", 20001, 20010 + CAKE__CARRIED_MAX);
    deletions = reload_journal(deletions);
    assert_int_equal(cake__deletions_find(deletions, 0, S("{b}20010"), 20009), CAKE__KEY_MAY_HAVE_CHANGED);
    assert_int_equal(cake__deletions_find(deletions, 0, S("{b}20011"), 20010), CAKE__KEY_CHANGED);
    assert_int_equal(cake__deletions_find(deletions, 0, S("{b}"), 20010), CAKE__KEY_UNCHANGED);
    assert_int_equal(cake__deletions_find(deletions, 2, S("{b}"), 0), CAKE__KEY_UNCHANGED);
    close_journal(source);
    close_journal(deletions);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_the_deleted_key_has_changed),
        cmocka_unit_test(a_lost_entry_raises_only_the_horizon_of_its_bucket),
        cmocka_unit_test(a_move_replaces_the_history_of_its_buckets),
        cmocka_unit_test(a_snapshot_keeps_the_latest_entries_and_all_horizons),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
