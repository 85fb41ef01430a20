/* What the end of a wipe waits for (wipe.h, settled.h), where something fails. */
#include "store/cluster_test.h"
#include "store/documents/settled.h"
#include "store/documents/wipe.h"

static const char member[] = "\xffm1\0\0a", wipe[] = "\xffwm1\0"; /* the last zero is the end of the string */

static cake__held_t *keyspace_of(cake_store_t *store, const char *name)
{
    cake__held_t *keyspace;
    assert_int_equal(cake__keyspace_find(store, cake__slice_str(name), false, &keyspace), 0);
    return keyspace;
}

static void fill_and_clear(cake_store_t *store, const char *keyspace)
{
    const cake_edit_t edit = {.key = cake_key_bytes(wipe, sizeof wipe),
                              .value = CAKE__WIPE_VALUE,
                              .len = strlen(CAKE__WIPE_VALUE),
                              .ttl_ms = 1};
    assert_int_equal(cake_store_put(store, keyspace, cake_key_bytes(member, sizeof member - 1), "v", 1, CAKE_NONE), 0);
    assert_int_equal(cake_store_write(store, keyspace, &edit, 1, NULL, NULL), 0);
}

static int scan_but_damaged(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                            void *arg)
{
    const refusing_t *refusing = (const refusing_t *)(uintptr_t)storage->ops;
    bool fails = refusing->err != 0 && cake__slice_equal(keyspace, cake__slice_str("damaged"));
    return fails ? refusing->err : refusing->inner->scan(storage, keyspace, range, fn, arg);
}

/* No repair of a keyspace ends before its sweeps. */
static void a_sweep_that_fails_holds_up_no_other_keyspace(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    refusing_t refusing;
    cluster_open(&cluster, 1, 340, NULL);
    cake_store_t *store = cluster.members[1].store;
    refuse_documents(cluster.members[1].storage, &refusing, CAKE_ECORRUPT);
    refusing.ops.write = refusing.inner->write;
    refusing.ops.scan = scan_but_damaged;
    fill_and_clear(store, "damaged");
    fill_and_clear(store, "ks");
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    assert_int_equal(cake_orswot_live(keyspace_of(store, "ks")->set), 0);
    assert_int_equal(cake_orswot_live(keyspace_of(store, "damaged")->set), 1);
    refusing.err = 0;
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    assert_int_equal(cake_orswot_live(keyspace_of(store, "damaged")->set), 0);
    cluster_close(&cluster);
}

static void what_was_told_in_one_round_ends_no_later_one(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 2, 341, NULL);
    cluster_cut_off(&cluster, 2, true);
    assert_int_equal(put_text(&cluster, 1, "told", "v", CAKE_NONE), 0);
    cake__held_t *keyspace = keyspace_of(cluster.members[1].store, "ks");
    cake__settled_look(keyspace);
    cake__settled_told(keyspace, cake__keyspace_acked(keyspace, 2, true), cake__keyspace_context(keyspace));
    assert_int_equal(put_text(&cluster, 1, "not told", "v", CAKE_NONE), 0);
    cake__world_set_faults(cluster.world, &(cake__faults_t){.alloc_fail_rate = 1});
    cake__settled_look(keyspace);
    cake__world_set_faults(cluster.world, NULL);
    for (int i = 0; i < 3; i++)
        cake__settled_look(keyspace);
    assert_false(cake__context_is_empty(&keyspace->settled->all));
    assert_false(cake__context_covers(&keyspace->settled->all, cake__keyspace_context(keyspace)));
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_sweep_that_fails_holds_up_no_other_keyspace),
        cmocka_unit_test(what_was_told_in_one_round_ends_no_later_one),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
