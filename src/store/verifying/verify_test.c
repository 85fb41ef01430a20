/* Promises of verifying: what damage is found, named and mended; and that none is reported where there is none. */
#include "store/documents/keyspace.h"
#include "store/verifying/damage_test.h"

#define TO_HEAL                                                                                                        \
    4 /* fetches at a replica: of the values, of the drop, for the order, and of the row that is written again */

/* ---- what is found ------------------------------------------------------------------------------------------------*/

static void a_cluster_without_damage_is_found_whole(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    open_filled(&cluster, 3, 301);
    assert_whole(&cluster);
    cluster_close(&cluster);
}

static void a_row_that_is_gone_comes_back_from_a_replica(void **state)
{
    (void)state;
    static const char *const keys[] = {"k7", "a key of many more bytes than fit into an id"};
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++) {
        cluster_t cluster = {0};
        found_t found;
        open_filled(&cluster, 3, 302);
        lose_row(&cluster, 2, keys[i]);
        assert_text(&cluster, 2, keys[i], NULL);
        cake_verify_report_t report = verify(&cluster, 2, true, &found);
        assert_true(report.missing == 1 && found.count == 1 && report.healed == 0);
        if (i == 0)
            assert_string_equal(found.last_key, keys[i]);
        assert_text(&cluster, 2, keys[i], NULL);
        report = verify(&cluster, 2, false, &found);
        assert_true(report.missing == 1 && found.count == 1 && report.healed == 1);
        assert_text(&cluster, 2, keys[i], "value");
        assert_whole(&cluster);
        cluster_close(&cluster);
    }
}

static void a_row_of_another_write_is_put_right(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    found_t found;
    open_filled(&cluster, 3, 303);
    write_row(&cluster, 3, "k9", "old", 0, (cake_dot_t){77, 1});
    cake_verify_report_t report = verify(&cluster, 3, false, &found);
    assert_true(report.wrong == 1 && found.count == 1 && report.healed == 1);
    assert_string_equal(found.last_key, "k9");
    assert_text(&cluster, 3, "k9", "value");
    assert_whole(&cluster);
    cluster_close(&cluster);
}

static void a_row_that_nobody_wrote_is_removed(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    found_t found;
    open_filled(&cluster, 2, 304);
    write_row(&cluster, 1, "ghost", "boo", 5, (cake_dot_t){77, 1});
    assert_text(&cluster, 1, "ghost", "boo");
    cake_verify_report_t report = verify(&cluster, 1, false, &found);
    assert_true(report.strange == 1 && found.count == 1 && report.healed == 1);
    assert_string_equal(found.last_key, "ghost");
    assert_text(&cluster, 1, "ghost", NULL);
    assert_whole(&cluster);
    cluster_close(&cluster);
}

/* Without the row the next start would know nothing of the delete. If the key does not fit into its id, only a replica
 * has it. */
static void a_tombstone_whose_row_is_gone_comes_back(void **state)
{
    (void)state;
    static const char *const keys[] = {"k2", "a key of many more bytes than fit into an id"};
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++) {
        cluster_t cluster = {.options = {.tombstone_min_age_ms = 3600000}};
        cake_record_t record = nothing;
        cake_id_t id;
        found_t found;
        open_filled(&cluster, 3, 308);
        assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str(keys[i]), CAKE_ALL), 0);
        lose_row(&cluster, 2, keys[i]);
        cake_verify_report_t report = verify(&cluster, 2, true, &found);
        assert_true(report.missing == 1 && found.count == 1 && report.healed == 0);
        report = verify(&cluster, 2, false, &found);
        assert_true(report.missing == 1 && found.count == 1 && report.healed == 1);
        cake_storage_t *storage = cluster.members[2].storage;
        assert_int_equal(cake__key_id(cake__slice_str(keys[i]), &id), 0);
        assert_int_equal(storage->ops->fetch(storage, cake__slice_str("ks"), &id, 1, take_record, &record), 0);
        assert_true(record.is_tombstone && record.hlc != 0);
        (void)verify(&cluster, 2, true, &found);
        assert_int_equal(found.count, 0);
        cluster_close(&cluster);
    }
}

/* No replica has the row: it is reported, and stays missing. */
static void what_no_replica_has_is_named_and_not_mended(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    found_t found;
    open_filled(&cluster, 1, 305);
    lose_row(&cluster, 1, "k7");
    cake_verify_report_t report = verify(&cluster, 1, false, &found);
    assert_true(report.missing == 1 && report.healed == 0 && found.last_kind == CAKE_DAMAGE_MISSING);
    cluster_close(&cluster);
}

/* Node 2 was down while node 1 took two writes, and lost them. What it had of one before is there again; and nobody
 * waits for them any more. */
static void what_was_lost_before_another_had_it_is_given_up(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    found_t found;
    open_filled(&cluster, 2, 313);
    cluster_crash(&cluster, 2);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_int_equal(put_text(&cluster, 1, "k7", "new", CAKE_NONE), 0);
    assert_int_equal(put_text(&cluster, 1, "x", "new", CAKE_NONE), 0);
    lose_row(&cluster, 1, "k7");
    lose_row(&cluster, 1, "x");
    assert_int_equal(verify(&cluster, 1, false, &found).missing, 2); /* node 2 may have them */
    cluster_start(&cluster, 2);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_false(cluster_is_equal(&cluster));
    cake_verify_report_t report = verify(&cluster, 1, false, &found);
    assert_true(report.missing == 2 && report.different == 1);
    assert_whole(&cluster);
    for (int id = 1; id <= 2; id++) {
        assert_text(&cluster, id, "k7", "value");
        assert_text(&cluster, id, "x", NULL);
    }
    cluster_close(&cluster);
}

/* ---- damage that a restart has loaded -----------------------------------------------------------------------------*/

/* The set does not know that anything is missing, and the contexts are equal: only the sums of ranges show it. It is
 * found from either side. */
static void rows_lost_before_a_restart_come_back(void **state)
{
    (void)state;
    for (int from = 1; from <= 2; from++) {
        cluster_t cluster = {0};
        found_t found;
        open_filled(&cluster, 3, 306);
        cluster_crash(&cluster, 2);
        lose_row(&cluster, 2, "k7");
        lose_row(&cluster, 2, "k8");
        lose_row(&cluster, 2, "a key of many more bytes than fit into an id");
        cluster_start(&cluster, 2);
        for (int i = 1; i <= 3; i++)
            assert_int_equal(cake_store_wait_for(cluster.members[i].store, (uint16_t[]){1, 2, 3}, 3, 30000), 0);
        assert_text(&cluster, 2, "k7", NULL);
        cake_verify_report_t report = verify(&cluster, from, true, &found);
        assert_int_equal(report.not_compared, 0);
        assert_int_equal(report.replicas, 2);
        assert_in_range(report.ranges_different, 1, 6);
        /* two replicas have what is missing here, and each counts */
        assert_int_equal(report.different, from == 1 ? 3 : 6);
        report = verify(&cluster, from, false, &found);
        assert_int_equal(report.different, 3);
        assert_int_equal(report.healed, 3);
        assert_int_equal(found.last_node, from == 1 ? 2 : 1);
        assert_whole(&cluster);
        for (int i = 1; i <= 3; i++) {
            assert_text(&cluster, i, "k7", "value");
            assert_text(&cluster, i, "k8", "value");
        }
        cluster_close(&cluster);
    }
}

/* ---- what is written meanwhile ------------------------------------------------------------------------------------*/

typedef struct {
    cake_storage_ops_t ops; /* first: storage->ops leads back to the struct */
    const cake_storage_ops_t *inner;
    cluster_t *cluster;
    int fetches; /* until then */
} deleting_t;

static void on_deleted(const cake_result_t *result, void *arg)
{
    (void)arg;
    assert_int_equal(result->err, 0);
}

static void delete_at_three(void *arg)
{
    const deleting_t *deleting = arg;
    assert_int_equal(cake_store_del_async(deleting->cluster->members[3].store, "ks", cake_key_str("k7"), CAKE_NONE,
                                          on_deleted, NULL),
                     0);
}

static int fetch_and_delete(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                            cake_row_fn fn, void *arg)
{
    deleting_t *deleting = (deleting_t *)(uintptr_t)storage->ops;
    if (--deleting->fetches == 0)
        cake__world_at(deleting->cluster->world, cake__world_now_ns(deleting->cluster->world), delete_at_three,
                       deleting);
    return deleting->inner->fetch(storage, keyspace, ids, count, fn, arg);
}

/* Node 2 fetches what it has lost from node 1, which is slow to answer. Meanwhile the document is deleted at node 3. */
static void a_delete_that_comes_while_a_row_is_fetched_stays(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    found_t found;
    open_filled(&cluster, 3, 310);
    cluster_crash(&cluster, 2);
    lose_row(&cluster, 2, "k7");
    cluster_start(&cluster, 2);
    assert_int_equal(cake_store_wait_for(cluster.members[2].store, (uint16_t[]){1, 2, 3}, 3, 30000), 0);
    cake_storage_t *storage = cluster.members[1].storage;
    deleting_t deleting = {.ops = *storage->ops, .inner = storage->ops, .cluster = &cluster, .fetches = TO_HEAL};
    deleting.ops.fetch = fetch_and_delete;
    storage->ops = &deleting.ops;
    cake__world_slow_link(cluster.world, 1, 2, SECOND_NS);
    (void)verify(&cluster, 2, false, &found);
    assert_true(deleting.fetches <= 0);
    cake__world_heal(cluster.world);
    cluster_wait(&cluster, cluster_is_equal, 20000);
    for (int i = 1; i <= 3; i++)
        assert_text(&cluster, i, "k7", NULL);
    storage->ops = deleting.inner;
    cluster_close(&cluster);
}

/* Node 2 has lost a row. It has asked the others, and waits for the second answer. Meanwhile they take a write without
 * it. What node 2 then writes anew is the old copy. */
typedef struct {
    cake_storage_ops_t ops; /* first: storage->ops leads back to the struct */
    const cake_storage_ops_t *inner;
    cluster_t *cluster;
    int fetches; /* until then */
    bool is_written;
} writing_t;

static void on_written(const cake_result_t *result, void *arg)
{
    assert_int_equal(result->err, 0);
    *(bool *)arg = true;
}

static void write_at_one(void *arg)
{
    writing_t *writing = arg;
    assert_int_equal(cake_store_put_async(writing->cluster->members[1].store, "ks", cake_key_str("k7"), "new", 3,
                                          CAKE_QUORUM, on_written, &writing->is_written),
                     0);
}

static int fetch_then_write(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                            cake_row_fn fn, void *arg)
{
    writing_t *writing = (writing_t *)(uintptr_t)storage->ops;
    if (--writing->fetches == 0)
        cake__world_at(writing->cluster->world, cake__world_now_ns(writing->cluster->world) + SECOND_NS / 100,
                       write_at_one, writing);
    return writing->inner->fetch(storage, keyspace, ids, count, fn, arg);
}

static void a_write_that_comes_before_a_row_is_healed_stays(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    found_t found;
    open_filled(&cluster, 3, 311);
    cluster_crash(&cluster, 2);
    lose_row(&cluster, 2, "k7");
    cluster_start(&cluster, 2);
    assert_int_equal(cake_store_wait_for(cluster.members[2].store, (uint16_t[]){1, 2, 3}, 3, 30000), 0);
    cake_storage_t *storage = cluster.members[3].storage;
    writing_t writing = {.ops = *storage->ops, .inner = storage->ops, .cluster = &cluster, .fetches = TO_HEAL};
    writing.ops.fetch = fetch_then_write;
    storage->ops = &writing.ops;
    cake__world_slow_link(cluster.world, 1, 2, SECOND_NS);
    cake__world_slow_link(cluster.world, 3, 2, SECOND_NS / 4);
    cake_verify_report_t report = verify(&cluster, 2, false, &found);
    assert_true(writing.is_written);
    assert_int_equal(report.healed, 1);
    cake__world_heal(cluster.world);
    cluster_wait(&cluster, cluster_is_equal, 20000);
    for (int i = 1; i <= 3; i++)
        assert_text(&cluster, i, "k7", "new");
    storage->ops = writing.inner;
    assert_whole(&cluster);
    cluster_close(&cluster);
}

typedef struct {
    uint32_t count; /* of k7 */
    bool is_reset;
} told_t;

static void note_key(void *arg, const cake_change_t *change)
{
    told_t *told = arg;
    told->is_reset |= change->is_reset;
    told->count += cake__slice_equal(change->key, cake__slice_str("k7"));
}

static cake_watch_t *watch_from(cluster_t *cluster, int id, const cake_position_t *position, told_t *told)
{
    cake_watch_options_t options = {.size = sizeof options, .keyspace = "ks", .credit = 100000};
    cake_watch_t *watch;
    *told = (told_t){0};
    options.position = cake__slice(position->data, position->len);
    assert_int_equal(cake_store_watch_from(cluster->members[id].store, &options, note_key, told, &watch), 0);
    cake__world_run_for(cluster->world, 10 * SECOND_NS);
    return watch;
}

/* There are more documents than a watch looks at once. */
static void a_watch_tells_what_was_healed(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    found_t found;
    cake_position_t position = {0};
    told_t told;
    char key[16];
    open_filled(&cluster, 2, 312);
    for (int i = 0; i < 20000; i++) {
        snprintf(key, sizeof key, "m%d", i);
        assert_int_equal(put_text(&cluster, 1, key, "value", CAKE_NONE), 0);
    }
    cluster_wait(&cluster, cluster_is_equal, 20000);
    cluster_crash(&cluster, 2);
    lose_row(&cluster, 2, "k7");
    cluster_start(&cluster, 2);
    assert_int_equal(cake_store_wait_for(cluster.members[2].store, (uint16_t[]){1, 2}, 2, 30000), 0);
    cake_watch_t *watch = watch_from(&cluster, 1, &position, &told);
    assert_int_equal(cake_watch_position(watch, &position), 0);
    cake_watch_stop(watch);
    assert_int_equal(verify(&cluster, 1, false, &found).healed, 1);
    cluster_wait(&cluster, cluster_is_equal, 20000);
    for (int id = 1; id <= 2; id++) {
        cake_watch_stop(watch_from(&cluster, id, &position, &told));
        assert_true(told.count == 1 && !told.is_reset);
        cake_watch_stop(watch_from(&cluster, id, &(cake_position_t){0}, &told));
        assert_int_equal(told.count, 1);
    }
    cake_position_free(&position);
    cluster_close(&cluster);
}

/* ---- a storage whose own check has something to say -------------------------------------------------------------- */

static int doubt(cake_storage_t *storage, char *report, size_t size)
{
    (void)storage;
    snprintf(report, size, "a page is gone");
    return CAKE_ECORRUPT;
}

static int fail_to_look(cake_storage_t *storage, char *report, size_t size)
{
    (void)storage;
    (void)report;
    (void)size;
    return CAKE_EIO;
}

static void what_the_storage_itself_doubts_is_told(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    found_t found;
    refusing_t own;
    cake_verify_report_t report;
    open_filled(&cluster, 2, 919);
    cluster_crash(&cluster, 1);
    refuse_documents(cluster.members[1].storage, &own, 0);
    own.ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
    own.ops.check = doubt;
    cluster_start(&cluster, 1);
    cluster_wait(&cluster, cluster_is_equal, 20000);
    report = verify(&cluster, 1, false, &found);
    assert_true(report.damaged == 1 && found.count == 1 && found.last_kind == CAKE_DAMAGE_STORAGE);
    assert_int_equal(report.documents, KEYS); /* and the rest was looked at */
    own.ops.check = fail_to_look;
    assert_int_equal(cake_store_verify(cluster.members[1].store, NULL, &report), CAKE_EIO);
    cluster_close(&cluster);
}

/* Its row comes back with the deadline; and once that has come, nodes that have dropped it or not are no damage. */
static void a_row_with_a_deadline_comes_back_with_it(void **state)
{
    (void)state;
    static const char *const keys[] = {"t1", "a key with a deadline of many more bytes than fit into an id"};
    cluster_t cluster = {.options = {.tombstone_min_age_ms = 3600000}};
    found_t found;
    open_filled(&cluster, 3, 316);
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_ALL;
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++) {
        const cake_edit_t edit = {.key = cake_key_str(keys[i]), .value = "value", .len = 5, .ttl_ms = 600000};
        assert_int_equal(cake_store_write(cluster.members[1].store, "ks", &edit, 1, &options, NULL), 0);
        lose_row(&cluster, 2, keys[i]);
    }
    cake_verify_report_t report = verify(&cluster, 2, false, &found);
    assert_true(report.missing == 2 && report.healed == 2);
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++) {
        cake_doc_t *doc;
        assert_int_equal(cake_store_get(cluster.members[2].store, "ks", cake_key_str(keys[i]), &doc), 0);
        assert_int_equal(cake_doc_expires(doc), cake_hlc_unix_ms(cake_doc_timestamp(doc)) + 600000);
        cake_doc_free(doc);
    }
    (void)verify(&cluster, 2, true, &found);
    assert_int_equal(found.count, 0);
    cake__world_run_for(cluster.world, 601 * SECOND_NS);
    (void)verify(&cluster, 2, true, &found);
    assert_int_equal(found.count, 0);
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++)
        lose_row(&cluster, 2, keys[i]);
    report = verify(&cluster, 2, false, &found);
    assert_true(report.missing == 2 && report.healed == 2);
    (void)verify(&cluster, 2, true, &found);
    assert_int_equal(found.count, 0);
    cluster_crash(&cluster, 2);
    cluster_start(&cluster, 2);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    cake__world_run_for(cluster.world, SECOND_NS);
    (void)verify(&cluster, 2, true, &found);
    assert_int_equal(found.count, 0);
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++)
        assert_text(&cluster, 2, keys[i], NULL);
    cluster_close(&cluster);
}

/* ---- while a repair runs ------------------------------------------------------------------------------------------*/

typedef struct {
    cluster_t *cluster; /* whose node 1 is verified */
    found_t found;
} meeting_t;

static bool is_repairing(void *arg)
{
    const cluster_t *cluster = arg;
    const cake__held_t *keyspace =
        cake__map_get(&cluster->members[1].store->documents->keyspaces, cake__slice_str("ks"));
    return cake__orswot_floor(keyspace->set) > 0;
}

static void cut_off_two(cluster_t *cluster, bool is_cut)
{
    for (uint32_t here = 1; here <= 2; here++) {
        for (uint32_t there = 3; there <= 5; there++)
            cake__world_cut_both(cluster->world, here, there, is_cut);
    }
}

static bool are_two_dead(void *arg)
{
    const cluster_t *cluster = arg;
    bool are_dead = true;
    for (uint16_t id = 1; id <= 2; id++)
        are_dead &= cake__peer_find(cluster->members[3].store, id)->status == CAKE_DEAD;
    return are_dead;
}

/* Once the first difference is mended, the way to the others is, too, and a long repair begins. */
static void meet_others(void *arg, const cake_damage_t *damage)
{
    meeting_t *meeting = arg;
    on_found(&meeting->found, damage);
    if (meeting->found.count > 1)
        return;
    assert_string_equal(meeting->found.last_key, "k7");
    cut_off_two(meeting->cluster, false);
    for (uint32_t there = 3; there <= 5; there++)
        cake__world_slow_link(meeting->cluster->world, there, 1, SECOND_NS);
    cluster_wait(meeting->cluster, is_repairing, 60000);
}

/* Nodes 1 and 2 were cut off and forgotten, and 2 has lost rows. Meanwhile the others have deleted these documents, all
 * but k7, and dropped the tombstones. */
static void what_a_repair_removes_is_not_mended_before(void **state)
{
    (void)state;
    static const char *const keys[] = {"k7", "k8", "k9", "k10"};
    cluster_t cluster = {0};
    meeting_t meeting = {.cluster = &cluster};
    open_filled(&cluster, 5, 317);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    cut_off_two(&cluster, true);
    cluster_wait(&cluster, are_two_dead, 60000);
    for (uint16_t id = 1; id <= 2; id++)
        assert_int_equal(cake_store_forget(cluster.members[3].store, id), 0);
    for (size_t i = 1; i < CAKE_COUNT_OF(keys); i++)
        assert_int_equal(cake_store_del(cluster.members[3].store, "ks", cake_key_str(keys[i]), CAKE_NONE), 0);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    cluster_crash(&cluster, 2);
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++)
        lose_row(&cluster, 2, keys[i]);
    cluster_start(&cluster, 2);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    cake_verify_options_t options = CAKE_VERIFY_OPTIONS_INIT;
    cake_verify_report_t report;
    options.found = meet_others;
    options.arg = &meeting;
    assert_int_equal(cake_store_verify(cluster.members[1].store, &options, &report), 0);
    assert_int_equal(report.healed, 1);
    cake__world_heal(cluster.world);
    cluster_wait(&cluster, cluster_is_equal, 60000);
    for (int id = 1; id <= cluster.count; id++) {
        for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++)
            assert_text(&cluster, id, keys[i], i == 0 ? "value" : NULL);
    }
    cluster_close(&cluster);
}

static int fail_to_fetch(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                         cake_row_fn fn, void *arg)
{
    (void)storage;
    (void)keyspace;
    (void)ids;
    (void)count;
    (void)fn;
    (void)arg;
    return CAKE_EIO;
}

/* Node 3, whose clock is behind, still has a document when the others have dropped it, and 2 can't say what it has. */
static void a_document_that_is_ending_is_no_damage_though_a_replica_fails(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    refusing_t failing[4];
    found_t found;
    const cake_edit_t edit = {.key = cake_key_str("t1"), .value = "value", .len = 5, .ttl_ms = 60000};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_ALL;
    open_filled(&cluster, 3, 318);
    cake__host_jump_clock(cluster.members[3].host, -30000);
    cake__world_run_for(cluster.world, 15 * SECOND_NS);
    assert_int_equal(cake_store_write(cluster.members[1].store, "ks", &edit, 1, &options, NULL), 0);
    cake__world_run_for(cluster.world, 80 * SECOND_NS);
    for (int id = 2; id <= 3; id++) {
        refuse_documents(cluster.members[id].storage, &failing[id], 0);
        failing[id].ops.fetch = fail_to_fetch;
        cake_verify_report_t report = verify(&cluster, 1, false, &found);
        assert_int_equal(report.ranges_different, 1);
        assert_int_equal(report.different, 0);
        assert_int_equal(report.not_compared, id - 1); /* A failing replica cannot report its values. */
    }
    for (int id = 2; id <= 3; id++)
        cluster.members[id].storage->ops = failing[id].inner;
    cluster_close(&cluster);
}

/* Documents that end at node 3 a little later are written again after they were compared. */
static void write_again(void *arg, const cake_damage_t *damage)
{
    meeting_t *meeting = arg;
    char key[16];
    on_found(&meeting->found, damage);
    for (int i = 0; meeting->found.count == 1 && i < 8; i++) {
        snprintf(key, sizeof key, "t%d", i);
        assert_int_equal(put_text(meeting->cluster, 1, key, "new", CAKE_ALL), 0);
    }
}

static void what_was_written_since_is_no_damage(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    meeting_t meeting = {.cluster = &cluster};
    cake_verify_options_t options = {.size = sizeof options, .found = write_again, .arg = &meeting};
    cake_verify_report_t report;
    char key[16];
    open_filled(&cluster, 3, 319);
    cake__host_jump_clock(cluster.members[3].host, -30000);
    cluster_crash(&cluster, 3);
    lose_row(&cluster, 3, "k7");
    cluster_start(&cluster, 3);
    cake__world_run_for(cluster.world, 15 * SECOND_NS);
    for (int i = 0; i < 8; i++) {
        snprintf(key, sizeof key, "t%d", i);
        const cake_edit_t edit = {.key = cake_key_str(key), .value = "old", .len = 3, .ttl_ms = 60000};
        assert_int_equal(cake_store_write(cluster.members[1].store, "ks", &edit, 1, NULL, NULL), 0);
    }
    cake__world_run_for(cluster.world, 80 * SECOND_NS);
    assert_int_equal(cake_store_verify(cluster.members[1].store, &options, &report), 0);
    assert_true(report.different == 1 && report.healed == 1);
    assert_string_equal(meeting.found.last_key, "k7");
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_cluster_without_damage_is_found_whole),
        cmocka_unit_test(a_row_that_is_gone_comes_back_from_a_replica),
        cmocka_unit_test(a_row_of_another_write_is_put_right),
        cmocka_unit_test(a_row_that_nobody_wrote_is_removed),
        cmocka_unit_test(a_tombstone_whose_row_is_gone_comes_back),
        cmocka_unit_test(what_no_replica_has_is_named_and_not_mended),
        cmocka_unit_test(what_was_lost_before_another_had_it_is_given_up),
        cmocka_unit_test(rows_lost_before_a_restart_come_back),
        cmocka_unit_test(a_delete_that_comes_while_a_row_is_fetched_stays),
        cmocka_unit_test(a_write_that_comes_before_a_row_is_healed_stays),
        cmocka_unit_test(a_watch_tells_what_was_healed),
        cmocka_unit_test(a_row_with_a_deadline_comes_back_with_it),
        cmocka_unit_test(what_the_storage_itself_doubts_is_told),
        cmocka_unit_test(a_document_that_is_ending_is_no_damage_though_a_replica_fails),
        cmocka_unit_test(what_was_written_since_is_no_damage),
        cmocka_unit_test(what_a_repair_removes_is_not_mended_before),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
