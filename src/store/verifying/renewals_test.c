/* Promises of what verify writes again: it wins over the copies that it was made of, and over nothing else. */
#include "crdt/clearing.h"
#include "store/cluster_test.h"
#include "store/documents/clearing.h"
#include "store/racing_test.h"
#include "store/store.h"

#define KEYS 16

static const char *key_of(int i, char room[16])
{
    snprintf(room, 16, "k%d", i);
    return room;
}

/* A node that is up keeps the record. */
static void lose_row(cluster_t *cluster, int id, cake_slice_t key)
{
    cake_storage_t *storage = cluster->members[id].storage;
    cake_write_t erase = {.kind = CAKE_WRITE_ERASE, .keyspace = cake__slice_str("ks")};
    const cake_batch_t batch = {.writes = &erase, .write_count = 1};
    assert_int_equal(cake__key_id(key, &erase.id), 0);
    assert_int_equal(storage->ops->write(storage, &batch), 0);
}

static void start_again(cluster_t *cluster, int id)
{
    cluster_start(cluster, id);
    cake__world_run_for(cluster->world, 30 * SECOND_NS);
}

static uint64_t count_healed(cluster_t *cluster, int id)
{
    cake_verify_report_t report;
    assert_int_equal(cake_store_verify(cluster->members[id].store, NULL, &report), 0);
    return report.healed;
}

static void meet(cluster_t *cluster)
{
    cake__world_heal(cluster->world);
    cluster_wait(cluster, cluster_is_equal, 60000);
}

static uint32_t count_actors(cluster_t *cluster)
{
    cake__held_t *keyspace;
    assert_int_equal(cake__keyspace_find(cluster->members[1].store, cake__slice_str("ks"), false, &keyspace), 0);
    return cake__keyspace_context(keyspace)->count;
}

/* Node 3 is cut off, and writes or deletes the even keys. Later node 1 writes the odd ones. Node 2 loses all. */
static void an_old_copy_does_not_take_the_stamp_of_a_later_one(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    char key[16];
    cluster_open(&cluster, 3, 341, NULL);
    for (int i = 0; i < KEYS; i += 2)
        assert_int_equal(put_text(&cluster, 1, key_of(i, key), "old", CAKE_ALL), 0);
    cluster_cut_off(&cluster, 3, true);
    cake__world_run_for(cluster.world, SECOND_NS);
    for (int i = 0; i < KEYS; i += 4) {
        assert_int_equal(put_text(&cluster, 3, key_of(i, key), "new", CAKE_NONE), 0);
        assert_int_equal(cake_store_del(cluster.members[3].store, "ks", cake_key_str(key_of(i + 2, key)), CAKE_NONE),
                         0);
    }
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    for (int i = 1; i < KEYS; i += 2)
        assert_int_equal(put_text(&cluster, 1, key_of(i, key), "new", CAKE_QUORUM), 0);
    cluster_crash(&cluster, 2);
    for (int i = 0; i < KEYS; i++)
        lose_row(&cluster, 2, cake__slice_str(key_of(i, key)));
    start_again(&cluster, 2);
    uint32_t actors = count_actors(&cluster);
    assert_int_equal(count_healed(&cluster, 1), KEYS);
    assert_int_equal(count_actors(&cluster), actors + 1);
    meet(&cluster);
    for (int i = 0; i < 3 * KEYS; i++)
        assert_text(&cluster, 1 + i / KEYS, key_of(i % KEYS, key), i % 4 == 2 ? NULL : "new");
    cluster_close(&cluster);
}

/* The later document is missing on the replica that is compared first, or on the other one. */
static void nor_that_of_one_that_another_replica_has_lost(void **state)
{
    (void)state;
    for (int first = 2; first <= 3; first++) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 4, 342, NULL);
        assert_int_equal(put_text(&cluster, 1, "early", "old", CAKE_ALL), 0);
        cluster_cut_off(&cluster, 4, true);
        cake__world_run_for(cluster.world, SECOND_NS);
        assert_int_equal(put_text(&cluster, 4, "early", "new", CAKE_NONE), 0);
        cake__world_run_for(cluster.world, 30 * SECOND_NS);
        assert_int_equal(put_text(&cluster, 1, "late", "new", CAKE_QUORUM), 0);
        for (int id = 2; id <= 3; id++) {
            cluster_crash(&cluster, id);
            lose_row(&cluster, id, cake__slice_str(id == first ? "late" : "early"));
            start_again(&cluster, id);
        }
        assert_int_equal(count_healed(&cluster, 1), 2);
        meet(&cluster);
        for (int id = 1; id <= 4; id++)
            assert_text(&cluster, id, "early", "new");
        cluster_close(&cluster);
    }
}

/* Node 3 is cut off. It takes the deadline from one document, and gives one to another. */
static void a_deadline_that_was_changed_elsewhere_stays_so(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    const cake_edit_t edits[] = {{.key = cake_key_str("stays"), .value = "v", .len = 1, .ttl_ms = 300000},
                                 {.key = cake_key_str("ends"), .value = "v", .len = 1}};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_ALL;
    cluster_open(&cluster, 3, 343, NULL);
    assert_int_equal(cake_store_write(cluster.members[1].store, "ks", edits, 2, &options, NULL), 0);
    cluster_cut_off(&cluster, 3, true);
    cake__world_run_for(cluster.world, SECOND_NS);
    cluster_crash(&cluster, 2);
    for (size_t i = 0; i < 2; i++) {
        assert_int_equal(cake_store_expire(cluster.members[3].store, "ks", edits[i].key, i * 300000, NULL, NULL), 0);
        lose_row(&cluster, 2, cake_key_slice(&edits[i].key));
    }
    start_again(&cluster, 2);
    assert_int_equal(count_healed(&cluster, 1), 2);
    meet(&cluster);
    cake__world_run_for(cluster.world, 300 * SECOND_NS);
    for (int id = 1; id <= 3; id++) {
        assert_text(&cluster, id, "stays", "v");
        assert_text(&cluster, id, "ends", NULL);
    }
    cluster_close(&cluster);
}

/* Nodes 3 and 4 are cut off from 1 and 2. One side takes the deadline away, and both mend the document. */
static void also_if_both_sides_write_it_again(void **state)
{
    (void)state;
    const cake_edit_t edit = {.key = cake_key_str("stays"), .value = "v", .len = 1, .ttl_ms = 300000};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_ALL;
    for (int changer = 1; changer <= 3; changer += 2) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 4, 348, NULL);
        assert_int_equal(cake_store_write(cluster.members[1].store, "ks", &edit, 1, &options, NULL), 0);
        for (uint32_t i = 0; i < 4; i++)
            cake__world_cut_both(cluster.world, 1 + i / 2, 3 + i % 2, true);
        cake__world_run_for(cluster.world, SECOND_NS);
        assert_int_equal(cake_store_expire(cluster.members[changer].store, "ks", edit.key, 0, NULL, NULL), 0);
        cake__world_run_for(cluster.world, SECOND_NS);
        for (int id = 2; id <= 4; id += 2) {
            cluster_crash(&cluster, id);
            lose_row(&cluster, id, cake_key_slice(&edit.key));
            start_again(&cluster, id);
            assert_int_equal(count_healed(&cluster, id - 1), 1);
        }
        meet(&cluster);
        cake__world_run_for(cluster.world, 300 * SECOND_NS);
        for (int id = 1; id <= 4; id++)
            assert_text(&cluster, id, "stays", "v");
        cluster_close(&cluster);
    }
}

/* Node 3 is cut off, and gives a deadline. The document is mended twice: before the keyspace has had deadlines on the
 * other side, and after. There the first one is given earlier, to another document or to this one. */
static void also_if_a_copy_that_names_nothing_is_copied(void **state)
{
    (void)state;
    for (int is_same = 0; is_same <= 1; is_same++) {
        cluster_t cluster = {0};
        const cake_key_t key = cake_key_str("k"), first = is_same ? key : cake_key_str("other");
        cluster_open(&cluster, 3, 350, NULL);
        assert_int_equal(put_text(&cluster, 1, "k", "v", CAKE_ALL), 0);
        assert_int_equal(put_text(&cluster, 1, "other", "v", CAKE_ALL), 0);
        cluster_cut_off(&cluster, 3, true);
        for (int i = 0; i < 2; i++) {
            if (i == 1)
                assert_int_equal(cake_store_expire(cluster.members[1].store, "ks", first, 200000, NULL, NULL), 0);
            cake__world_run_for(cluster.world, SECOND_NS);
            cluster_crash(&cluster, 2);
            lose_row(&cluster, 2, cake_key_slice(&key));
            start_again(&cluster, 2);
            assert_int_equal(count_healed(&cluster, 1), 1);
        }
        assert_int_equal(cake_store_expire(cluster.members[3].store, "ks", key, 600000, NULL, NULL), 0);
        meet(&cluster);
        for (int i = 0; i < 2; i++) {
            cake__world_run_for(cluster.world, 300 * SECOND_NS);
            for (int id = 1; id <= 3; id++)
                assert_text(&cluster, id, "k", i == 0 ? "v" : NULL);
        }
        cluster_close(&cluster);
    }
}

static void give_deadline_apart(cluster_t *cluster)
{
    cluster_cut_off(cluster, 3, true);
    assert_int_equal(cake_store_expire(cluster->members[3].store, "ks", cake_key_str("k"), 300000, NULL, NULL), 0);
}

/* All are there at first. At some point of the call node 3 is cut off, and gives the keyspace its first deadline. */
static void also_if_it_is_given_during_the_call(void **state)
{
    (void)state;
    bool is_given = true;
    for (int turn = 1; is_given; turn++) {
        cluster_t cluster = {0};
        racing_t racing;
        cluster_open(&cluster, 3, 349, NULL);
        assert_int_equal(put_text(&cluster, 1, "k", "v", CAKE_ALL), 0);
        cluster_crash(&cluster, 2);
        lose_row(&cluster, 2, cake__slice_str("k"));
        start_again(&cluster, 2);
        racing_begin(&racing, &cluster, turn, give_deadline_apart);
        (void)count_healed(&cluster, 1);
        is_given = racing_end(&racing);
        meet(&cluster);
        cake__world_run_for(cluster.world, 300 * SECOND_NS);
        for (int id = 1; id <= 3; id++)
            assert_text(&cluster, id, "k", is_given ? NULL : "v");
        cluster_close(&cluster);
    }
}

/* Node 2 loses the row of the drop, and so shows what that has taken. Node 1 has no tombstones of it any more, nor of a
 * later delete. */
static void lose_a_drop(cluster_t *cluster)
{
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_ALL;
    cluster_open(cluster, 2, 344, NULL);
    assert_int_equal(put_text(cluster, 1, "k", "old", CAKE_ALL), 0);
    assert_int_equal(cake_store_drop(cluster->members[1].store, "ks", &options, NULL), 0);
    assert_int_equal(cake_store_del(cluster->members[1].store, "ks", cake_key_str("other"), CAKE_ALL), 0);
    cluster_crash(cluster, 2);
    lose_row(cluster, 2, cake__clearing_key());
    start_again(cluster, 2);
    assert_text(cluster, 2, "k", "old");
}

static void what_a_drop_has_taken_is_not_written_again(void **state)
{
    (void)state;
    for (int from = 1; from <= 2; from++) {
        cluster_t cluster = {0};
        lose_a_drop(&cluster);
        assert_int_equal(count_healed(&cluster, from), 1);
        meet(&cluster);
        for (int id = 1; id <= 2; id++)
            assert_text(&cluster, id, "k", NULL);
        cluster_close(&cluster);
    }
}

static const cake_storage_ops_t *sound_ops;

static int fetch_all_but_the_drop(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                                  cake_row_fn fn, void *arg)
{
    return count == 1 && cake__id_clears(ids) ? CAKE_EIO : sound_ops->fetch(storage, keyspace, ids, count, fn, arg);
}

/* The same, but at first node 1 cannot read the row of the drop. */
static void nor_while_the_drop_cannot_be_read(void **state)
{
    (void)state;
    for (int from = 1; from <= 2; from++) {
        cluster_t cluster = {0};
        lose_a_drop(&cluster);
        cake_storage_t *storage = cluster.members[1].storage;
        cake_storage_ops_t failing = *storage->ops;
        failing.fetch = fetch_all_but_the_drop;
        sound_ops = storage->ops;
        storage->ops = &failing;
        uint64_t healed = count_healed(&cluster, from);
        storage->ops = sound_ops;
        assert_text(&cluster, 1, "k", NULL);
        assert_int_equal(healed, 0);
        assert_int_equal(count_healed(&cluster, from), 1);
        meet(&cluster);
        for (int id = 1; id <= 2; id++)
            assert_text(&cluster, id, "k", NULL);
        cluster_close(&cluster);
    }
}

/* Node 3 is cut off, writes one document and deletes another. The others forget it, and drop later tombstones. */
static void heal_below_the_horizon(int from)
{
    cluster_t cluster = {.options.max_tombstones = 1};
    char key[16];
    cluster_open(&cluster, 3, 345, NULL);
    assert_int_equal(put_text(&cluster, 1, "written", "old", CAKE_ALL), 0);
    assert_int_equal(put_text(&cluster, 1, "deleted", "old", CAKE_ALL), 0);
    cluster_cut_off(&cluster, 3, true);
    assert_int_equal(put_text(&cluster, 3, "written", "new", CAKE_NONE), 0);
    assert_int_equal(cake_store_del(cluster.members[3].store, "ks", cake_key_str("deleted"), CAKE_NONE), 0);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    for (int i = 0; i < KEYS; i++)
        assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str(key_of(i, key)), CAKE_QUORUM), 0);
    cake__world_run_for(cluster.world, 180 * SECOND_NS);
    assert_true(cluster.members[1].store->stats.tombstones_purged > 0);
    cluster_crash(&cluster, 2);
    lose_row(&cluster, 2, cake__slice_str("written"));
    lose_row(&cluster, 2, cake__slice_str("deleted"));
    start_again(&cluster, 2);
    assert_int_equal(count_healed(&cluster, from), 2);
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    for (int id = 1; id <= 2; id++)
        assert_text(&cluster, id, "written", "old");
    assert_int_equal(count_healed(&cluster, from), 0);
    meet(&cluster);
    for (int id = 1; id <= 3; id++) {
        assert_text(&cluster, id, "written", "new");
        assert_text(&cluster, id, "deleted", NULL);
    }
    cluster_close(&cluster);
}

static void a_copy_is_not_lifted_over_what_an_absent_replica_has(void **state)
{
    (void)state;
    for (int from = 1; from <= 2; from++)
        heal_below_the_horizon(from);
}

/* Node 3 joins, is cut off and writes. The others forget it, and drop a later tombstone. */
static void come_and_go(void *arg, const cake_damage_t *damage)
{
    cluster_t *cluster = arg;
    if (damage->kind != CAKE_DAMAGE_MISSING)
        return;
    cluster_add(cluster);
    start_again(cluster, 3);
    cluster_cut_off(cluster, 3, true);
    assert_int_equal(put_text(cluster, 3, "written", "new", CAKE_NONE), 0);
    cake__world_run_for(cluster->world, 30 * SECOND_NS);
    assert_int_equal(cake_store_del(cluster->members[1].store, "ks", cake_key_str("other"), CAKE_QUORUM), 0);
    assert_int_equal(cake_store_forget(cluster->members[1].store, 3), 0);
    cake__world_run_for(cluster->world, 60 * SECOND_NS);
    assert_int_equal(cluster->members[1].store->stats.tombstones_purged, 1);
}

static void nor_over_what_one_has_that_came_during_the_call(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake_verify_report_t report;
    const cake_verify_options_t options = {.size = sizeof options, .found = come_and_go, .arg = &cluster};
    cluster_open(&cluster, 2, 347, NULL);
    assert_int_equal(put_text(&cluster, 1, "written", "old", CAKE_ALL), 0);
    assert_int_equal(put_text(&cluster, 1, "other", "old", CAKE_ALL), 0);
    cluster_crash(&cluster, 2);
    lose_row(&cluster, 2, cake__slice_str("written"));
    start_again(&cluster, 2);
    lose_row(&cluster, 1, cake__slice_str("other"));
    assert_int_equal(cake_store_verify(cluster.members[1].store, &options, &report), 0);
    assert_int_equal(report.healed, 2);
    meet(&cluster);
    for (int id = 1; id <= 3; id++)
        assert_text(&cluster, id, "written", "new");
    cluster_close(&cluster);
}

/* Node 3 is cut off, and deletes one of two documents. Both are mended while it is only away. Later it is forgotten,
 * and drops its tombstone. */
static void heal_what_is_deleted(const cake_key_t keys[2], uint64_t other_ttl_ms, int from)
{
    cluster_t cluster = {.options.forget_after_ms = 100000};
    const cake_edit_t edits[] = {{.key = keys[0], .value = "v", .len = 1},
                                 {.key = keys[1], .value = "v", .len = 1},
                                 {.key = cake_key_str("other"), .value = "v", .len = 1, .ttl_ms = other_ttl_ms}};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_ALL;
    cluster_open(&cluster, 3, 346, NULL);
    assert_int_equal(cake_store_write(cluster.members[1].store, "ks", edits, 3, &options, NULL), 0);
    cluster_cut_off(&cluster, 3, true);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(cake_store_del(cluster.members[3].store, "ks", keys[0], CAKE_NONE), 0);
    cluster_crash(&cluster, 2);
    for (size_t i = 0; i < 2; i++)
        lose_row(&cluster, 2, cake_key_slice(&keys[i]));
    start_again(&cluster, 2);
    assert_int_equal(count_healed(&cluster, from), 2);
    cake__world_run_for(cluster.world, 200 * SECOND_NS);
    assert_int_equal(cluster.members[3].store->stats.tombstones_purged, 1);
    meet(&cluster);
    for (int i = 0; i < 3 * 2; i++) {
        cake_doc_t *doc = NULL;
        assert_int_equal(cake_store_get(cluster.members[1 + i / 2].store, "ks", keys[i % 2], &doc),
                         i % 2 == 0 ? CAKE_ENOTFOUND : 0);
        cake_doc_free(doc);
    }
    cluster_close(&cluster);
}

static void a_copy_undoes_no_delete_of_a_forgotten_replica(void **state)
{
    (void)state;
    const cake_key_t keys[] = {cake_key_str("deleted"), cake_key_str("stays")};
    for (int from = 1; from <= 2; from++)
        heal_what_is_deleted(keys, 3600000, from);
}

static void nor_does_that_of_a_member(void **state)
{
    (void)state;
    const cake_key_t keys[] = {cake_key_bytes("\xffm1\0\0a", 6), cake_key_bytes("\xffm1\0\0b", 6)};
    for (int from = 1; from <= 2; from++)
        heal_what_is_deleted(keys, 0, from);
}

/* Node 3 is cut off (c), deletes a document, and is forgotten. Elsewhere it is mended (m), and its deadline taken away
 * (e; E: just before the next step). Where that is first, the first deadline comes before they meet. */
static void nor_that_of_a_write_that_it_has_not_seen(void **state)
{
    (void)state;
    static const char *const histories[] = {"cmm", "cem", "cemm", "cmem", "ecmm", "Ecm", "EEcm"};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_ALL;
    for (size_t i = 0; i < CAKE_COUNT_OF(histories); i++) {
        cluster_t cluster = {.options.forget_after_ms = 100000};
        const cake_edit_t edit = {
            .key = cake_key_str("k"), .value = "v", .len = 1, .ttl_ms = histories[i][0] != 'c' ? 200000 : 3600000};
        cluster_open(&cluster, 3, 352, NULL);
        assert_int_equal(cake_store_write(cluster.members[1].store, "ks", &edit, 1, &options, NULL), 0);
        for (const char *act = histories[i]; *act != 0; act++) {
            if (*act == 'c') {
                cluster_cut_off(&cluster, 3, true);
            } else if (*act != 'm') {
                assert_int_equal(cake_store_expire(cluster.members[1].store, "ks", edit.key, 0, NULL, NULL), 0);
            } else {
                cluster_crash(&cluster, 2);
                lose_row(&cluster, 2, cake_key_slice(&edit.key));
                start_again(&cluster, 2);
                assert_int_equal(count_healed(&cluster, 1), 1);
            }
            cake__world_run_for(cluster.world, (*act == 'E' ? 3 : 15) * SECOND_NS);
        }
        assert_int_equal(cake_store_del(cluster.members[3].store, "ks", edit.key, CAKE_NONE), 0);
        cake__world_run_for(cluster.world, 200 * SECOND_NS);
        assert_int_equal(cluster.members[3].store->stats.tombstones_purged, 1);
        meet(&cluster);
        for (int id = 1; id <= 3; id++)
            assert_text(&cluster, id, "k", NULL);
        cluster_close(&cluster);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_old_copy_does_not_take_the_stamp_of_a_later_one),
        cmocka_unit_test(nor_that_of_one_that_another_replica_has_lost),
        cmocka_unit_test(a_deadline_that_was_changed_elsewhere_stays_so),
        cmocka_unit_test(also_if_both_sides_write_it_again),
        cmocka_unit_test(also_if_a_copy_that_names_nothing_is_copied),
        cmocka_unit_test(also_if_it_is_given_during_the_call),
        cmocka_unit_test(what_a_drop_has_taken_is_not_written_again),
        cmocka_unit_test(nor_while_the_drop_cannot_be_read),
        cmocka_unit_test(a_copy_is_not_lifted_over_what_an_absent_replica_has),
        cmocka_unit_test(nor_over_what_one_has_that_came_during_the_call),
        cmocka_unit_test(a_copy_undoes_no_delete_of_a_forgotten_replica),
        cmocka_unit_test(nor_does_that_of_a_member),
        cmocka_unit_test(nor_that_of_a_write_that_it_has_not_seen),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
