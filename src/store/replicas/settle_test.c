/* Promises of the replicas' rule (docs/internals/quorums.md): a replica that was away, forgotten or robbed of its disk
 * stands for nothing until it has caught up, and no answer of a disk that is gone counts. tests/replicas_test.c has the
 * rule as a model; here the store follows it.
 * ctest: no-tsan: one thread */
#include "store/cluster_test.h"
#include "store/replicas/peers.h"
#include "store/replicas/settle.h"
#include "store/store.h"

static void cut_off(cluster_t *cluster, int a, int b, bool is_cut)
{
    cake__world_cut_both(cluster->world, (uint32_t)a, (uint32_t)b, is_cut);
}

/* 0 or an error; *value is "" then. */
static int read_at(cluster_t *cluster, int id, cake_consistency_t level, char value[16])
{
    cake_doc_t *doc = NULL;
    int err = cake_store_get_at(cluster->members[id].store, "ks", cake_key_str("k"), level, &doc);
    cake_slice_t slice = err == 0 ? cake_doc_value(doc) : cake__slice("", 0);
    snprintf(value, 16, "%.*s", (int)slice.len, (const char *)slice.data);
    cake_doc_free(doc);
    return err;
}

static int read_quorum(cluster_t *cluster, int id, char value[16])
{
    return read_at(cluster, id, CAKE_QUORUM, value);
}

static void open_five(cluster_t *cluster, uint64_t seed)
{
    cluster_open(cluster, 5, seed, NULL);
    cluster_wait(cluster, cluster_takes_levels, 30000);
    cake__world_run_for(cluster->world, 5 * SECOND_NS);
    assert_int_equal(put_text(cluster, 1, "k", "old", CAKE_ALL), 0);
    cake__world_run_for(cluster->world, 2 * SECOND_NS);
}

static void assert_all_is_well(cluster_t *cluster, const char *value)
{
    char found[16];
    cake__world_heal(cluster->world);
    cluster_wait(cluster, cluster_has_joined, 60000);
    cluster_wait(cluster, cluster_takes_levels, 60000);
    cluster_wait(cluster, cluster_is_equal, 60000);
    cake__world_run_for(cluster->world, 2 * SECOND_NS);
    for (int id = 1; id <= cluster->count; id++) {
        assert_int_equal(read_quorum(cluster, id, found), 0);
        assert_string_equal(found, value);
        assert_int_equal(put_text(cluster, id, "after", "1", CAKE_ALL), 0);
    }
}

/* ---- replicas that come back --------------------------------------------------------------------------------------*/

static bool are_two_dead(void *arg)
{
    cluster_t *cluster = arg;
    for (int id = 1; id <= 3; id++) {
        for (uint16_t other = 4; other <= 5; other++) {
            if (cake__peer_find(cluster->members[id].store, other)->status != CAKE_DEAD)
                return false;
        }
    }
    return true;
}

static bool do_three_count_three(void *arg)
{
    cluster_t *cluster = arg;
    for (int id = 1; id <= 3; id++) {
        const cake_store_t *store = cluster->members[id].store;
        for (uint16_t other = 4; other <= 5; other++) {
            if (cake__peer_find(cluster->members[id].store, other)->is_replica ||
                !store->settling->is_settled[CAKE__EVERYWHERE])
                return false;
        }
    }
    return true;
}

/* Nodes 4 and 5 no longer count, and 1 and 2 take a write at quorum without 3. Then 4 and 5 start beside 3. */
static void come_back(uint64_t forget_after_ms, uint64_t seed)
{
    cluster_t cluster = {.options.forget_after_ms = forget_after_ms};
    char value[16];
    open_five(&cluster, seed);
    cluster_crash(&cluster, 4);
    cluster_crash(&cluster, 5);
    cluster_wait(&cluster, are_two_dead, 60000);
    for (uint16_t id = 4; id <= 5 && forget_after_ms == 0; id++)
        assert_int_equal(cake_store_forget(cluster.members[1].store, id), 0);
    cluster_wait(&cluster, do_three_count_three, 300000);
    for (int here = 1; here <= 2; here++) {
        for (int there = 3; there <= 5; there++)
            cut_off(&cluster, here, there, true);
    }
    assert_int_equal(put_text(&cluster, 1, "k", "new", CAKE_QUORUM), 0);
    cluster_start(&cluster, 4);
    cluster_start(&cluster, 5);
    for (int i = 0; i < 30; i++) {
        cake__world_run_for(cluster.world, SECOND_NS / 2);
        for (int id = 3; id <= 5; id++) {
            assert_int_not_equal(read_quorum(&cluster, id, value), 0);
            assert_int_not_equal(put_text(&cluster, id, "b", "1", CAKE_QUORUM), 0);
        }
    }
    assert_all_is_well(&cluster, "new");
    cluster_close(&cluster);
}

static void replicas_that_were_forgotten_count_once_they_have_caught_up(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 5; seed++)
        come_back(0, seed);
}

static void replicas_that_were_silent_for_too_long_count_once_they_have_caught_up(void **state)
{
    (void)state;
    for (uint64_t seed = 11; seed <= 15; seed++)
        come_back(120000, seed);
}

/* While node 5 was forgotten, a document was deleted, and the tombstone dropped. A read that begins there before it has
 * caught up finds its own old copy first. */
static void a_replica_that_comes_back_does_not_read_what_was_deleted(void **state)
{
    (void)state;
    static const cake_consistency_t levels[] = {CAKE_ONE, CAKE_TWO, CAKE_QUORUM, CAKE_ALL};
    for (uint64_t seed = 21; seed <= 40; seed++) {
        cluster_t cluster = {0};
        char value[16];
        open_five(&cluster, seed);
        cluster_crash(&cluster, 5);
        cake__world_run_for(cluster.world, 20 * SECOND_NS);
        assert_int_equal(cake_store_forget(cluster.members[1].store, 5), 0);
        assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("k"), CAKE_QUORUM), 0);
        cake__world_run_for(cluster.world, 20 * SECOND_NS);
        cluster_start(&cluster, 5);
        cake__world_run_for(cluster.world, (seed - 20) * SECOND_NS / 200);
        int err = read_at(&cluster, 5, levels[seed % CAKE_COUNT_OF(levels)], value);
        assert_true(err == CAKE_ENOTFOUND || err == CAKE_ECONSISTENCY);
        cluster_wait(&cluster, cluster_is_equal, 60000);
        assert_int_equal(read_quorum(&cluster, 5, value), CAKE_ENOTFOUND);
        cluster_close(&cluster);
    }
}

/* Node 3 stands still. Meanwhile a document is deleted, 2 dies, and 1, which alone forgets nobody, drops the
 * tombstone. */
static void delete_while_3_stands_still(cluster_t *cluster, uint64_t seed)
{
    cluster_open(cluster, 3, seed, NULL);
    cluster_wait(cluster, cluster_takes_levels, 30000);
    cake__world_run_for(cluster->world, 5 * SECOND_NS);
    assert_int_equal(put_text(cluster, 1, "k", "old", CAKE_ALL), 0);
    cake__host_pause(cluster->members[3].host);
    cake__world_run_for(cluster->world, 20 * SECOND_NS);
    assert_int_equal(cake_store_del(cluster->members[1].store, "ks", cake_key_str("k"), CAKE_QUORUM), 0);
    cake__world_run_for(cluster->world, SECOND_NS);
    cluster_crash(cluster, 2);
    cake__world_run_for(cluster->world, 200 * SECOND_NS);
}

static void a_process_that_stood_still_for_long_does_not_read_what_was_deleted(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 5; seed++) {
        cluster_t cluster = {.options.forget_after_ms = 120000};
        char value[16];
        delete_while_3_stands_still(&cluster, seed);
        cake__host_resume(cluster.members[3].host);
        for (int i = 0; i < 200; i++) {
            assert_int_not_equal(read_quorum(&cluster, i % 2 == 0 ? 3 : 1, value), 0);
            cake__world_run_for(cluster.world, SECOND_NS / 100);
        }
        assert_int_equal(read_quorum(&cluster, 3, value), CAKE_ENOTFOUND);
        cluster_close(&cluster);
    }
}

/* Whether it says by which replicas the node counts. */
static bool has_base(const cake_batch_t *batch)
{
    bool is_there = false;
    for (size_t i = 0; i < batch->meta_count; i++)
        is_there |= cake__slice_equal(batch->metas[i].name, cake__slice_str("base"));
    return is_there;
}

/* A full disk: it refuses documents, and the first batch that says by which replicas the node counts. */
static int refuse_first_base(cake_storage_t *storage, const cake_batch_t *batch)
{
    refusing_t *refusing = (refusing_t *)(uintptr_t)storage->ops;
    if (batch->write_count == 0 && (!has_base(batch) || refusing->err == 0))
        return refusing->inner->write(storage, batch);
    refusing->err = has_base(batch) ? 0 : refusing->err;
    return CAKE_ENOSPC;
}

/* The same, but the disk of 3 is full when it goes on, and then 3 restarts. */
static void who_stood_still_for_long_still_knows_it_after_a_restart(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 3; seed++) {
        cluster_t cluster = {.options.forget_after_ms = 120000};
        refusing_t refusing;
        char value[16];
        delete_while_3_stands_still(&cluster, seed);
        refuse_documents(cluster.members[3].storage, &refusing, CAKE_ENOSPC);
        refusing.ops.write = refuse_first_base;
        cake__host_resume(cluster.members[3].host);
        cake__world_run_for(cluster.world, SECOND_NS);
        assert_int_equal(refusing.err, 0);
        cluster_crash(&cluster, 3);
        cluster_start(&cluster, 3);
        for (int i = 0; i < 100; i++) {
            assert_int_not_equal(read_quorum(&cluster, i % 2 == 0 ? 3 : 1, value), 0);
            cake__world_run_for(cluster.world, SECOND_NS / 100);
        }
        cluster.members[3].storage->ops = refusing.inner;
        cluster_wait(&cluster, cluster_is_equal, 60000);
        assert_int_equal(read_quorum(&cluster, 3, value), CAKE_ENOTFOUND);
        cluster_close(&cluster);
    }
}

/* A disk that takes single entries, but no longer by which replicas the node counts. */
static int refuse_bases(cake_storage_t *storage, const cake_batch_t *batch)
{
    const refusing_t *refusing = (const refusing_t *)(uintptr_t)storage->ops;
    if (has_base(batch))
        return CAKE_ENOSPC;
    return batch->write_count > 0 && refusing->err != 0 ? refusing->err : refusing->inner->write(storage, batch);
}

/* The same, and meanwhile 1 was replaced by another version, which 3 notes when it goes on. */
static void who_stood_still_during_an_upgrade_still_knows_it_after_a_restart(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 3; seed++) {
        cluster_t cluster = {.options.forget_after_ms = 120000};
        refusing_t refusing;
        char value[16];
        delete_while_3_stands_still(&cluster, seed);
        cluster_crash(&cluster, 1);
        cluster.members[1].is_released = true;
        cluster_start(&cluster, 1);
        refuse_documents(cluster.members[3].storage, &refusing, CAKE_ENOSPC);
        refusing.ops.write = refuse_bases;
        cake__host_resume(cluster.members[3].host);
        cake__world_run_for(cluster.world, SECOND_NS);
        cluster_crash(&cluster, 3);
        cluster_start(&cluster, 3);
        for (int i = 0; i < 100; i++) {
            assert_int_not_equal(read_quorum(&cluster, 3, value), 0);
            cake__world_run_for(cluster.world, SECOND_NS / 100);
        }
        cluster.members[3].storage->ops = refusing.inner;
        cluster_wait(&cluster, cluster_is_equal, 60000);
        assert_int_equal(read_quorum(&cluster, 3, value), CAKE_ENOTFOUND);
        cluster_close(&cluster);
    }
}

/* The node knows that 1 and 2 are forgotten, and has written all that its disk takes. */
static bool knows_that_two_are_gone(const cluster_t *cluster, int id)
{
    cake_store_t *store = cluster->members[id].store;
    return !cake__peer_find(store, 1)->is_replica && !cake__peer_find(store, 2)->is_replica &&
           store->settling->storing == 0 && cake__lanes_are_idle(store);
}

/* Nodes 4 and 5 have no base on disk: it was refused, or version 0.1.0 has written the data. They have missed a write,
 * hear that two of the three that have it are forgotten, and restart before they get it from the third one. */
static void restart_without_base(bool is_upgrade, uint64_t seed)
{
    cluster_t cluster = {0};
    refusing_t refusing[2];
    char value[16];
    cluster_open(&cluster, 3, seed, NULL);
    for (int id = 4; id <= 5; id++) {
        cluster_add(&cluster);
        assert_int_equal(cake_memory_open(&cluster.members[id].storage), 0);
        refuse_documents(cluster.members[id].storage, &refusing[id - 4], 0);
        refusing[id - 4].ops.write = refuse_bases;
        cluster_start(&cluster, id);
    }
    cluster_wait(&cluster, cluster_has_joined, 30000);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    for (int id = 4; id <= 5 && is_upgrade; id++) {
        cluster_crash(&cluster, id);
        cluster.members[id].storage->ops = refusing[id - 4].inner;
        cluster_start(&cluster, id);
        cluster_wait(&cluster, cluster_takes_levels, 30000);
    }
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    for (int id = 1; id <= 3; id++) {
        cut_off(&cluster, id, 4, true);
        cut_off(&cluster, id, 5, true);
    }
    assert_int_equal(put_text(&cluster, 1, "k", "new", CAKE_QUORUM), 0);
    cluster_crash(&cluster, 1);
    cluster_crash(&cluster, 2);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_int_equal(cake_store_forget(cluster.members[3].store, 1), 0);
    assert_int_equal(cake_store_forget(cluster.members[3].store, 2), 0);
    for (int id = 4; id <= 5; id++) {
        cut_off(&cluster, 3, id, false);
        while (!knows_that_two_are_gone(&cluster, id))
            cake__world_run_for(cluster.world, SECOND_NS / 10000);
        cut_off(&cluster, 3, id, true);
        assert_text(&cluster, id, "k", NULL);
        cluster_crash(&cluster, id);
    }
    cluster_start(&cluster, 4);
    cluster_start(&cluster, 5);
    for (int i = 0; i < 20; i++) {
        int err = read_quorum(&cluster, 4 + i % 2, value);
        assert_true(err == CAKE_ECONSISTENCY || err == CAKE_ENOTENOUGHNODES);
        cake__world_run_for(cluster.world, SECOND_NS / 2);
    }
    for (int id = 4; id <= 5; id++)
        cluster.members[id].storage->ops = refusing[id - 4].inner;
    cake__world_heal(cluster.world);
    cluster_wait(&cluster, cluster_takes_levels, 60000);
    assert_int_equal(read_quorum(&cluster, 4, value), 0);
    assert_string_equal(value, "new");
    cluster_close(&cluster);
}

static void who_has_no_base_on_disk_does_not_count_by_a_newer_registry(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 3; seed++) {
        restart_without_base(false, seed);
        restart_without_base(true, seed);
    }
}

/* The machine of 3 was off instead, and comes back with a time of day before that. */
static void who_was_off_for_long_does_not_read_what_was_deleted_if_its_clock_is_behind(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 5; seed++) {
        cluster_t cluster = {.options.forget_after_ms = 120000};
        char value[16];
        delete_while_3_stands_still(&cluster, seed);
        cluster_crash(&cluster, 3);
        (void)cake__host_start(cluster.members[3].host);
        cake__host_jump_clock(cluster.members[3].host, -86400000);
        cluster_start(&cluster, 3);
        for (int i = 0; i < 200; i++) {
            assert_int_not_equal(read_quorum(&cluster, 3, value), 0);
            cake__world_run_for(cluster.world, SECOND_NS / 100);
        }
        cluster_wait(&cluster, cluster_takes_levels, 60000);
        assert_int_equal(read_quorum(&cluster, 3, value), CAKE_ENOTFOUND);
        cluster_close(&cluster);
    }
}

/* The machine of 2 was off, and its time of day goes on from then, as without a battery. It may be put right before the
 * first message. Meanwhile a document was deleted, and 4 and 5, which were too few to forget 2, have dropped the
 * tombstone. */
static void start_with_old_time(bool is_put_right, uint64_t seed)
{
    static const int ids[] = {2, 4, 5};
    cluster_t cluster = {.options.forget_after_ms = 120000};
    char value[16];
    open_five(&cluster, seed);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    cluster_crash(&cluster, 2);
    cluster_crash(&cluster, 3);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("k"), CAKE_QUORUM), 0);
    cake__world_run_for(cluster.world, 80 * SECOND_NS);
    cluster_crash(&cluster, 1);
    cake__world_run_for(cluster.world, 40 * SECOND_NS);
    (void)cake__host_start(cluster.members[2].host);
    cake__host_jump_clock(cluster.members[2].host, -140000);
    cluster_start(&cluster, 2);
    if (is_put_right)
        cake__host_mend_clock(cluster.members[2].host);
    for (int i = 0; i < 200; i++) {
        assert_int_not_equal(read_quorum(&cluster, ids[i % 3], value), 0);
        cake__world_run_for(cluster.world, SECOND_NS / 100);
    }
    cake__host_mend_clock(cluster.members[2].host);
    cluster_wait(&cluster, cluster_takes_levels, 60000);
    assert_int_equal(read_quorum(&cluster, 2, value), CAKE_ENOTFOUND);
    cluster_close(&cluster);
}

static void who_was_off_for_long_does_not_read_what_was_deleted_if_its_clock_stood_still(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 5; seed++) {
        start_with_old_time(false, seed);
        start_with_old_time(true, seed);
    }
}

/* Node 1 stands still, and 2 dies shortly before it goes on. */
static void who_has_just_died_is_not_forgotten_by_a_process_that_stood_still(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 4; seed++) {
        cluster_t cluster = {.options.forget_after_ms = 120000};
        cluster_open(&cluster, 3, seed, NULL);
        cluster_wait(&cluster, cluster_takes_levels, 30000);
        cake__world_run_for(cluster.world, 5 * SECOND_NS);
        cake__host_pause(cluster.members[1].host);
        cake__world_run_for(cluster.world, 100 * SECOND_NS);
        cluster_crash(&cluster, 2);
        cake__world_run_for(cluster.world, 20 * SECOND_NS);
        cake__host_resume(cluster.members[1].host);
        cake__world_run_for(cluster.world, 30 * SECOND_NS);
        assert_true(cake__peer_find(cluster.members[1].store, 2)->is_replica);
        assert_int_equal(put_text(&cluster, 1, "k", "1", CAKE_QUORUM), 0);
        cluster_close(&cluster);
    }
}

/* All were off for longer than a replica may be silent, as over a weekend, and a bare majority is started. */
static void begin_with_majority(int nodes, uint64_t seed)
{
    cluster_t cluster = {.options.forget_after_ms = 120000};
    int majority = nodes / 2 + 1;
    char value[16];
    cluster_open(&cluster, nodes, seed, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    assert_int_equal(put_text(&cluster, 1, "k", "old", CAKE_ALL), 0);
    for (int id = 1; id <= nodes; id++)
        cluster_crash(&cluster, id);
    cake__world_run_for(cluster.world, 300 * SECOND_NS);
    for (int id = 1; id <= majority; id++)
        cluster_start(&cluster, id);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    assert_int_equal(put_text(&cluster, 1, "k", "new", CAKE_QUORUM), 0);
    assert_int_equal(read_quorum(&cluster, 2, value), 0);
    assert_string_equal(value, "new");
    for (int id = majority + 1; id <= nodes; id++)
        cluster_start(&cluster, id);
    assert_all_is_well(&cluster, "new");
    cluster_close(&cluster);
}

static void a_majority_takes_writes_after_all_were_off_for_long(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 3; seed++) {
        begin_with_majority(3, seed);
        begin_with_majority(5, seed);
    }
}

/* The same where only one data centre is started again. */
static void a_data_centre_takes_local_writes_after_all_were_off_for_long(void **state)
{
    static const char *const data_centers[] = {"a", "a", "a", "b", "b", "b"};
    (void)state;
    for (uint64_t seed = 1; seed <= 3; seed++) {
        cluster_t cluster = {.options.forget_after_ms = 120000};
        cluster_open(&cluster, 6, seed, data_centers);
        cluster_wait(&cluster, cluster_takes_levels, 30000);
        cake__world_run_for(cluster.world, 5 * SECOND_NS);
        for (int id = 1; id <= 6; id++)
            cluster_crash(&cluster, id);
        cake__world_run_for(cluster.world, 300 * SECOND_NS);
        for (int id = 1; id <= 2; id++)
            cluster_start(&cluster, id);
        cake__world_run_for(cluster.world, 20 * SECOND_NS);
        assert_int_equal(put_text(&cluster, 1, "k", "new", CAKE_LOCAL_QUORUM), 0);
        assert_int_equal(put_text(&cluster, 1, "k", "newer", CAKE_QUORUM), CAKE_ENOTENOUGHNODES);
        for (int id = 3; id <= 6; id++)
            cluster_start(&cluster, id);
        assert_all_is_well(&cluster, "new");
        cluster_close(&cluster);
    }
}

/* Of two data centres, one returns as a whole, and one node of the other: most replicas are there. */
static void a_majority_takes_writes_though_one_data_centre_is_a_minority(void **state)
{
    static const char *const data_centers[] = {"a", "a", "a", "b", "b", "b"};
    (void)state;
    for (uint64_t seed = 1; seed <= 3; seed++) {
        cluster_t cluster = {.options.forget_after_ms = 120000};
        cluster_open(&cluster, 6, seed, data_centers);
        cluster_wait(&cluster, cluster_takes_levels, 30000);
        cake__world_run_for(cluster.world, 5 * SECOND_NS);
        for (int id = 1; id <= 6; id++)
            cluster_crash(&cluster, id);
        cake__world_run_for(cluster.world, 300 * SECOND_NS);
        for (int id = 1; id <= 4; id++)
            cluster_start(&cluster, id);
        cake__world_run_for(cluster.world, 20 * SECOND_NS);
        assert_int_equal(put_text(&cluster, 1, "k", "new", CAKE_QUORUM), 0);
        for (int id = 5; id <= 6; id++)
            cluster_start(&cluster, id);
        assert_all_is_well(&cluster, "new");
        cluster_close(&cluster);
    }
}

/* Nobody was away for long, but the replicas change while most of one data centre is off. */
static void who_is_left_of_a_data_centre_counts_for_all(void **state)
{
    static const char *const data_centers[] = {"a", "a", "b", "b", "b"};
    (void)state;
    for (uint64_t seed = 1; seed <= 3; seed++) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 5, seed, data_centers);
        cluster_wait(&cluster, cluster_takes_levels, 30000);
        cake__world_run_for(cluster.world, 5 * SECOND_NS);
        cluster_crash(&cluster, 4);
        cluster_crash(&cluster, 5);
        cake__world_run_for(cluster.world, 20 * SECOND_NS);
        cluster_add(&cluster);
        cluster.members[6].data_center = "b";
        cluster_start(&cluster, 6);
        cake__world_run_for(cluster.world, 20 * SECOND_NS);
        for (int id = 1; id <= 6; id += id == 3 ? 3 : 1)
            assert_int_equal(put_text(&cluster, id, "k", "new", CAKE_QUORUM), 0);
        assert_int_equal(put_text(&cluster, 6, "k", "newer", CAKE_LOCAL_QUORUM), CAKE_ENOTENOUGHNODES);
        cluster_start(&cluster, 4);
        cluster_start(&cluster, 5);
        assert_all_is_well(&cluster, "new");
        cluster_close(&cluster);
    }
}

/* Two of five move away, and may have taken a write with the third one that is off. */
static void who_has_moved_to_another_data_centre_is_missed(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 3; seed++) {
        cluster_t cluster = {0};
        open_five(&cluster, seed);
        cluster_crash(&cluster, 3);
        for (int id = 4; id <= 5; id++) {
            cluster_crash(&cluster, id);
            cluster.members[id].data_center = "away";
            cluster_start(&cluster, id);
            cake__world_run_for(cluster.world, 20 * SECOND_NS);
        }
        assert_int_equal(put_text(&cluster, 1, "k", "new", CAKE_QUORUM), 0);
        assert_int_equal(put_text(&cluster, 1, "k", "new", CAKE_LOCAL_QUORUM), CAKE_ECONSISTENCY);
        assert_int_equal(put_text(&cluster, 4, "k", "new", CAKE_LOCAL_QUORUM), 0);
        cluster_start(&cluster, 3);
        assert_all_is_well(&cluster, "new");
        assert_int_equal(put_text(&cluster, 1, "k", "new", CAKE_EACH_QUORUM), 0);
        cluster_close(&cluster);
    }
}

/* ---- disks that are lost ------------------------------------------------------------------------------------------*/

typedef struct {
    bool is_over;
    int err;
} ended_t;

static void on_written(const cake_result_t *result, void *arg)
{
    *(ended_t *)arg = (ended_t){true, result->err};
}

static bool has_three_rejoined(void *arg)
{
    cluster_t *cluster = arg;
    const cake_store_t *store = cluster->members[3].store;
    return store->is_joined && !store->is_alone;
}

/* Node 1 writes, and only 3 has it. Then 3 loses its disk and joins again by the others. When 4 takes the write, too,
 * it is on 1 and 4 alone. */
static void lose_after_answer(uint64_t timeout_ms, uint64_t seed)
{
    cluster_t cluster = {.options.timeout_ms = timeout_ms};
    ended_t ended = {0};
    char value[16];
    open_five(&cluster, seed);
    for (int other = 2; other <= 5; other++) {
        cut_off(&cluster, 1, other, other != 3);
        cut_off(&cluster, 3, other, other != 3);
    }
    assert_int_equal(cake_store_put_async(cluster.members[1].store, "ks", cake_key_str("k"), "new", 3, CAKE_QUORUM,
                                          on_written, &ended),
                     0);
    cake__world_run_for(cluster.world, SECOND_NS / 5);
    assert_text(&cluster, 3, "k", "new");
    cluster_crash(&cluster, 3);
    cake_storage_close(cluster.members[3].storage);
    cluster.members[3].storage = NULL;
    for (int other = 1; other <= 5; other++) {
        if (other != 3)
            cut_off(&cluster, 3, other, other == 1);
    }
    cluster_start(&cluster, 3);
    cluster_wait(&cluster, has_three_rejoined, 60000);
    cut_off(&cluster, 1, 4, false);
    for (int i = 0; i < 2000 && !ended.is_over; i++)
        cake__world_run_for(cluster.world, SECOND_NS / 1000);
    for (int other = 2; other <= 5; other++) {
        if (other != 4)
            cut_off(&cluster, 4, other, true);
    }
    if (ended.is_over && ended.err == 0 && read_quorum(&cluster, 2, value) == 0)
        assert_string_equal(value, "new");
    assert_all_is_well(&cluster, "new");
    cluster_close(&cluster);
}

static void answers_of_a_disk_that_is_gone_do_not_count(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 5; seed++)
        lose_after_answer(30000, seed);
}

/* The seeds, a minority, were away for so long and start with empty disks, while the three others run. */
static void lose_seeds(uint64_t away_ms, bool are_stopped, uint64_t seed)
{
    cluster_t cluster = {0};
    bool has_joined = false;
    open_five(&cluster, seed);
    for (int id = 1; id <= 2; id++) {
        if (are_stopped) {
            cluster_stop(&cluster, id);
            continue;
        }
        cluster_crash(&cluster, id);
        cake_storage_close(cluster.members[id].storage);
        cluster.members[id].storage = NULL;
    }
    cake__world_run_for(cluster.world, away_ms * CAKE_NS_PER_MS);
    for (int id = 1; id <= 2; id++) {
        assert_int_equal(cake_memory_open(&cluster.members[id].storage), 0); /* so that node 1 has seeds, too */
        cluster_start(&cluster, id);
    }
    for (int i = 0; i < 200 && !has_joined; i++) {
        const cake_store_t *store = cluster.members[1].store;
        cake__world_run_for(cluster.world, SECOND_NS / 20);
        has_joined = store->is_joined && !store->is_alone;
        if (has_joined)
            assert_text(&cluster, 1, "k", "old");
    }
    assert_true(has_joined);
    assert_all_is_well(&cluster, "old");
    cluster_close(&cluster);
}

static void seeds_that_lost_their_disks_begin_no_new_cluster(void **state)
{
    static const uint64_t away_ms[] = {100, 60000, 1200000};
    (void)state;
    for (uint64_t seed = 51; seed <= 53; seed++) {
        for (size_t i = 0; i < CAKE_COUNT_OF(away_ms); i++) {
            lose_seeds(away_ms[i], false, seed);
            lose_seeds(away_ms[i], true, seed);
        }
    }
}

/* ---- what the disk refuses ----------------------------------------------------------------------------------------*/

static bool is_two_dead(void *arg)
{
    cluster_t *cluster = arg;
    return cake__peer_find(cluster->members[1].store, 2)->status == CAKE_DEAD;
}

static int write_or_refuse_all(cake_storage_t *storage, const cake_batch_t *batch)
{
    const refusing_t *refusing = (const refusing_t *)(uintptr_t)storage->ops;
    return refusing->err != 0 ? refusing->err : refusing->inner->write(storage, batch);
}

static void who_was_forgotten_while_the_disk_was_full_stays_forgotten(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    refusing_t refusing;
    cluster_open(&cluster, 2, 5, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    cluster_crash(&cluster, 2);
    cluster_wait(&cluster, is_two_dead, 60000);
    refuse_documents(cluster.members[1].storage, &refusing, CAKE_ENOSPC);
    refusing.ops.write = write_or_refuse_all;
    for (int i = 0; i < 2; i++)
        assert_int_equal(cake_store_forget(cluster.members[1].store, 2), CAKE_ENOSPC);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_not_equal(put_text(&cluster, 1, "a", "1", CAKE_QUORUM), 0);
    refusing.err = 0;
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_QUORUM), 0);
    cluster_crash(&cluster, 1);
    cluster_start(&cluster, 1);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(put_text(&cluster, 1, "a", "2", CAKE_QUORUM), 0);
    cluster.members[1].storage->ops = refusing.inner;
    cluster_close(&cluster);
}

static void who_was_forgotten_stays_so_when_the_node_dies_at_once(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    refusing_t refusing;
    cluster_open(&cluster, 2, 6, NULL);
    cluster_crash(&cluster, 1);
    refuse_documents(cluster.members[1].storage, &refusing, 0);
    refusing.ops.flags &= ~CAKE_STORAGE_INLINE; /* its writes take their time, as those of a disk */
    cluster_start(&cluster, 1);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    cluster_crash(&cluster, 2);
    cluster_wait(&cluster, is_two_dead, 60000);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 2), 0);
    cluster_crash(&cluster, 1);
    cluster_start(&cluster, 1);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_QUORUM), 0);
    cluster.members[1].storage->ops = refusing.inner;
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(replicas_that_were_forgotten_count_once_they_have_caught_up),
        cmocka_unit_test(replicas_that_were_silent_for_too_long_count_once_they_have_caught_up),
        cmocka_unit_test(a_replica_that_comes_back_does_not_read_what_was_deleted),
        cmocka_unit_test(a_process_that_stood_still_for_long_does_not_read_what_was_deleted),
        cmocka_unit_test(who_stood_still_for_long_still_knows_it_after_a_restart),
        cmocka_unit_test(who_stood_still_during_an_upgrade_still_knows_it_after_a_restart),
        cmocka_unit_test(who_was_off_for_long_does_not_read_what_was_deleted_if_its_clock_is_behind),
        cmocka_unit_test(who_was_off_for_long_does_not_read_what_was_deleted_if_its_clock_stood_still),
        cmocka_unit_test(who_has_no_base_on_disk_does_not_count_by_a_newer_registry),
        cmocka_unit_test(who_has_just_died_is_not_forgotten_by_a_process_that_stood_still),
        cmocka_unit_test(a_majority_takes_writes_after_all_were_off_for_long),
        cmocka_unit_test(a_data_centre_takes_local_writes_after_all_were_off_for_long),
        cmocka_unit_test(a_majority_takes_writes_though_one_data_centre_is_a_minority),
        cmocka_unit_test(who_is_left_of_a_data_centre_counts_for_all),
        cmocka_unit_test(who_has_moved_to_another_data_centre_is_missed),
        cmocka_unit_test(answers_of_a_disk_that_is_gone_do_not_count),
        cmocka_unit_test(seeds_that_lost_their_disks_begin_no_new_cluster),
        cmocka_unit_test(who_was_forgotten_while_the_disk_was_full_stays_forgotten),
        cmocka_unit_test(who_was_forgotten_stays_so_when_the_node_dies_at_once),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
