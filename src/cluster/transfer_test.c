/* These tests cover the backup, the restore and the copy of sharded keyspaces.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "cluster/backup/restore.h"
#include "cluster/sharded_test.h"
#include "cluster/transfer.h"
#include "store/documents/keyspace.h"

#include <stdlib.h>

#include <datacake/backup.h>

#define LARGE_COUNT 6 /* This many documents of LARGE_BYTES need two chunks. */
#define LARGE_BYTES (1u << 20)

static cake_node_t *node_at(voting_t *voting, int id)
{
    return voting->cluster.members[id].node;
}

static int put(voting_t *voting, int id, const char *keyspace, const char *key, size_t len)
{
    static const char value[LARGE_BYTES];
    return cake_store_put(store_at(voting, id), keyspace, cake_key_str(key), value, len, CAKE_QUORUM);
}

/* Returns the timestamp of the document, or an error. */
static int64_t stamp_of(voting_t *voting, int id, const char *keyspace, const char *key)
{
    cake_doc_t *doc = NULL;
    const int err = cake_store_get_at(store_at(voting, id), keyspace, cake_key_str(key), CAKE_QUORUM, &doc);
    const int64_t stamp = err != 0 ? err : (int64_t)cake_doc_timestamp(doc);
    cake_doc_free(doc);
    return stamp;
}

static int export_all(voting_t *voting, int id, cake__buf_t chunks[2], cake_cluster_outcome_t *outcome)
{
    cake_shard_export_t *exporter;
    cake_slice_t chunk;
    int err = cake_shard_export_open(node_at(voting, id), NULL, NULL, &exporter, outcome);
    for (int i = 0; err == 0 && (err = cake_shard_export_next(exporter, &chunk, outcome)) == 0 && chunk.len > 0; i++) {
        assert_in_range(i, 0, 1);
        chunks[i] = (cake__buf_t){.alloc = &cake__libc_alloc};
        cake__put_bytes(&chunks[i], chunk.data, chunk.len);
    }
    cake_shard_export_close(exporter);
    return err;
}

static int load(voting_t *voting, const cake__buf_t *chunk, cake_shard_progress_t *progress)
{
    return cake_shard_load(node_at(voting, 1), cake__buf_slice(chunk), progress, NULL);
}

/* The files of node 1 stand for the rest of the backup. */
static void restore_first_node(voting_t *voting, uint64_t stream)
{
    for (int id = 1; id <= voting->cluster.count; id++)
        crash(voting, id);
    const cake_restore_options_t options = {.size = sizeof options,
                                            .store = voting->cluster.members[1].storage,
                                            .registers = voting->nodes[1].storage,
                                            .env = cake__host_start(voting->cluster.members[1].host)};
    assert_int_equal(cake__restore(&options, stream, NULL), 0);
    restart(voting, 1);
}

static void a_backup_has_the_writes_that_its_node_has_missed(void **state)
{
    voting_t voting = {0};
    cake__buf_t chunks[2] = {0};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    cake_shard_progress_t interrupted = CAKE_SHARD_PROGRESS_INIT, whole = interrupted, again = interrupted;
    sharded_open(&voting, 3, 4, 3, NULL);
    for (char key[2] = "0"; key[0] < '0' + LARGE_COUNT; key[0]++)
        assert_int_equal(put(&voting, 2, "ks", key, LARGE_BYTES), 0);
    pass_ms(&voting, 3000);
    cluster_cut_off(&voting.cluster, 1, true);
    assert_int_equal(put(&voting, 2, "ks", "late", 1), 0);
    const int64_t stamp = stamp_of(&voting, 2, "ks", "late");
    assert_int_not_equal(export_all(&voting, 1, chunks, &outcome), 0);
    assert_non_null(strstr(outcome.message, "shard 0 of keyspace ks: "));
    cluster_cut_off(&voting.cluster, 1, false);
    cluster_wait(&voting.cluster, cluster_takes_levels, 60000);
    assert_int_equal(export_all(&voting, 1, chunks, &outcome), 0);
    assert_int_equal(put(&voting, 1, "ks", "after", 1), 0);

    restore_first_node(&voting, 0);
    assert_int_equal(stamp_of(&voting, 1, "ks", "0"), CAKE_EUNAVAILABLE);
    assert_int_equal(put(&voting, 1, "ks", "0", 1), CAKE_EUNAVAILABLE);
    assert_int_equal(export_all(&voting, 1, chunks, &outcome), CAKE_ECONFLICT);
    const cake_copy_options_t copy = {.size = sizeof copy, .from = "old", .to = "ks"};
    assert_int_equal(put(&voting, 1, "old", "key", 1), 0);
    assert_int_equal(cake_keyspace_copy(node_at(&voting, 1), &copy, &outcome), CAKE_ECONFLICT);
    assert_true(outcome.needs_confirm);
    assert_int_equal(load(&voting, &chunks[1], &interrupted), CAKE_ECORRUPT);
    assert_int_equal(load(&voting, &chunks[0], &interrupted), 0);
    assert_int_equal(stamp_of(&voting, 1, "ks", "0"), CAKE_EUNAVAILABLE);
    assert_int_equal(load(&voting, &chunks[0], &whole), 0);
    assert_int_equal(load(&voting, &chunks[1], &interrupted), CAKE_ECONFLICT);
    assert_int_equal(load(&voting, &chunks[1], &whole), 0);
    assert_true(whole.is_complete && whole.records == LARGE_COUNT + 1);
    assert_int_equal(stamp_of(&voting, 1, "ks", "late"), stamp);
    assert_int_equal(stamp_of(&voting, 1, "ks", "after"), CAKE_ENOTFOUND);

    assert_int_equal(cake_store_del(store_at(&voting, 1), "ks", cake_key_str("late"), CAKE_QUORUM), 0);
    pass_ms(&voting, 10000);
    for (int i = 0; i < 2; i++) {
        assert_int_equal(load(&voting, &chunks[i], &again), 0);
        cake__buf_free(&chunks[i]);
    }
    assert_int_equal(stamp_of(&voting, 1, "ks", "late"), CAKE_ENOTFOUND);
    voting_close(&voting);
}

/* The load of the right backup is interrupted, so the second rejection depends on the load that has begun. */
static void a_cluster_loads_only_the_backup_of_its_restore(void **state)
{
    voting_t voting = {0};
    cake__buf_t earlier[2] = {0}, chunks[2] = {0};
    cake_shard_progress_t checked = CAKE_SHARD_PROGRESS_INIT, interrupted = checked, whole = checked;
    sharded_open(&voting, 3, 4, 3, NULL);
    assert_int_equal(export_all(&voting, 1, earlier, NULL), 0);
    for (char key[2] = "0"; key[0] < '0' + LARGE_COUNT; key[0]++)
        assert_int_equal(put(&voting, 2, "ks", key, LARGE_BYTES), 0);
    assert_int_equal(export_all(&voting, 1, chunks, NULL), 0);
    assert_int_equal(cake_shard_check(cake__buf_slice(&chunks[0]), &checked, NULL), 0);

    restore_first_node(&voting, checked.stream);
    assert_int_equal(load(&voting, earlier, &(cake_shard_progress_t)CAKE_SHARD_PROGRESS_INIT), CAKE_ENOTFOUND);
    assert_int_equal(load(&voting, &chunks[0], &interrupted), 0);
    assert_int_equal(load(&voting, earlier, &(cake_shard_progress_t)CAKE_SHARD_PROGRESS_INIT), CAKE_ENOTFOUND);
    for (int i = 0; i < 2; i++) {
        assert_int_equal(load(&voting, &chunks[i], &whole), 0);
        cake__buf_free(&chunks[i]);
    }
    assert_true(stamp_of(&voting, 1, "ks", "0") > 0);
    cake__buf_free(earlier);
    voting_close(&voting);
}

static int skip_store(cake_storage_t *storage, const char *dir)
{
    return 0;
}

static int open_shards(const char *path, cake_storage_t **storage, void *arg)
{
    assert_string_equal(path, "b/shards");
    *storage = arg;
    return 0;
}

/* Node 4 joins after the load, and receives the missing replicas. */
static void cake_backup_includes_the_shards(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 3, 4, 2, NULL);
    assert_int_equal(put(&voting, 1, "ks", "key", 1), 0);
    make_disk(&voting, 4);
    cake_storage_t *shards = voting.nodes[4].storage, *store = voting.cluster.members[1].storage;
    const cake_storage_ops_t *own = store->ops;
    cake_storage_ops_t ops = *own;
    ops.backup = skip_store;
    store->ops = &ops;
    const cake_backup_options_t options = {
        .size = sizeof options, .dir = "b", .open = open_shards, .parts = CAKE_BACKUP_STORE, .arg = shards};
    assert_int_equal(cake_backup(node_at(&voting, 1), &options, NULL), 0);
    store->ops = own;

    restore_first_node(&voting, 0);
    assert_int_equal(cake_restore_shards(node_at(&voting, 1), shards, NULL), 0);
    lose_disk(&voting, 4);
    add_node(&voting);
    pass_ms(&voting, 10000);
    await_placement(&voting);
    assert_int_equal(cake__shards_held(store_at(&voting, 4)), 4);
    assert_true(stamp_of(&voting, 4, "ks", "key") > 0);
    voting_close(&voting);
}

/* The copy is canceled as soon as its target has a record. */
static bool cancel_during_copy(void *store)
{
    const cake__sharded_t *target = cake__sharded_find(store, cake__slice_str("new"));
    return target != NULL && cake_orswot_live(target->shards[0].held->set) > 0;
}

static void a_canceled_copy_starts_again(void **state)
{
    voting_t voting = {0};
    cake__buf_t chunks[2] = {0};
    sharded_open(&voting, 3, 1, 3, NULL);
    cake_copy_options_t options = {.size = sizeof options, .from = "old", .to = "new", .shards = 1};
    assert_int_equal(cake_keyspace_copy(node_at(&voting, 2), &options, NULL), CAKE_ENOTFOUND);
    assert_int_equal(put(&voting, 1, "old", "kept", 1), 0);
    assert_int_equal(put(&voting, 1, "old", "gone", 1), 0);
    options.is_canceled = cancel_during_copy;
    options.arg = store_at(&voting, 2);
    assert_int_equal(cake_keyspace_copy(node_at(&voting, 2), &options, NULL), CAKE_ECANCELED);
    assert_int_equal(cake_store_del(store_at(&voting, 1), "old", cake_key_str("gone"), CAKE_QUORUM), 0);
    assert_int_equal(stamp_of(&voting, 3, "new", "kept"), CAKE_EUNAVAILABLE);
    assert_int_equal(export_all(&voting, 1, chunks, NULL), 0); /* An unfinished copy does not prevent backups. */
    cake__buf_free(&chunks[0]);

    cake_shard_export_t *exporter;
    cake_slice_t chunk;
    options.is_canceled = NULL;
    assert_int_equal(cake_shard_export_open(node_at(&voting, 1), NULL, NULL, &exporter, NULL), 0);
    assert_int_equal(cake_keyspace_copy(node_at(&voting, 2), &options, NULL), 0);
    assert_int_equal(cake_shard_export_next(exporter, &chunk, NULL), CAKE_ECONFLICT);
    cake_shard_export_close(exporter);
    assert_int_equal(stamp_of(&voting, 3, "new", "kept"), stamp_of(&voting, 3, "old", "kept"));
    assert_int_equal(stamp_of(&voting, 3, "new", "gone"), CAKE_ENOTFOUND);
    assert_int_equal(cake_keyspace_copy(node_at(&voting, 2), &options, NULL), CAKE_ECONFLICT);
    assert_true(stamp_of(&voting, 3, "new", "kept") > 0);
    voting_close(&voting);
}

static bool is_closed(void *voting)
{
    return sharded_at(voting, 1)->shards[0].layout.load != 0;
}

static int close_unchecked(cake__transfer_t *transfer)
{
    uint64_t load;
    return cake__transfer_close(transfer, cake__sharded_find(transfer->store, cake__slice_str("ks")), 0,
                                CAKE__LOAD_UNCHECKED, &load);
}

/* The first part builds the state that an interrupted copy leaves if a write has raced the closing of its target. */
static void a_repeated_copy_keeps_a_write_that_has_raced_the_first_copy(void **state)
{
    voting_t voting = {0};
    cake_copy_options_t options = {.size = sizeof options, .from = "old", .to = "ks", .arg = &voting};
    sharded_open(&voting, 3, 1, 3, NULL);
    assert_int_equal(put(&voting, 1, "old", "key", 1), 0);
    assert_int_equal(put(&voting, 1, "ks", "raced", 1), 0);
    assert_int_equal(cake__transfer_run(&(cake__transfer_t){.node = node_at(&voting, 1)}, close_unchecked, NULL), 0);
    assert_int_equal(cake_keyspace_copy(node_at(&voting, 1), &options, NULL), CAKE_ECONFLICT);
    assert_true(stamp_of(&voting, 2, "ks", "raced") > 0);

    assert_int_equal(cake_store_del(store_at(&voting, 1), "ks", cake_key_str("raced"), CAKE_ALL), 0);
    options.is_canceled = is_closed;
    assert_int_equal(cake_keyspace_copy(node_at(&voting, 1), &options, NULL), CAKE_ECANCELED);
    assert_int_not_equal(sharded_at(&voting, 1)->shards[0].layout.load & CAKE__LOAD_UNCHECKED, 0);
    options.is_canceled = NULL;
    assert_int_equal(cake_keyspace_copy(node_at(&voting, 1), &options, NULL), 0);
    voting_close(&voting);
}

/* Node 3 loses contact as soon as the target has a record. */
static bool cut_off_during_copy(void *arg)
{
    voting_t *voting = arg;
    if (cake_orswot_live(sharded_at(voting, 2)->shards[0].held->set) > 0)
        cluster_cut_off(&voting->cluster, 3, true);
    return false;
}

static void a_node_with_an_outdated_plan_erases_no_keyspace(void **state)
{
    voting_t voting = {0};
    cake__buf_t chunks[2] = {0};
    cake_shard_progress_t progress = CAKE_SHARD_PROGRESS_INIT;
    const cake_copy_options_t options = {
        .size = sizeof options, .from = "old", .to = "ks", .is_canceled = cut_off_during_copy, .arg = &voting};
    sharded_open(&voting, 3, 1, 3, NULL);
    assert_int_equal(export_all(&voting, 1, chunks, NULL), 0);
    assert_int_equal(put(&voting, 1, "old", "key", 1), 0);
    assert_int_equal(cake_keyspace_copy(node_at(&voting, 2), &options, NULL), 0);
    assert_int_not_equal(sharded_at(&voting, 3)->shards[0].layout.load, 0);

    cluster_cut_off(&voting.cluster, 3, false);
    assert_int_equal(cake_shard_load(node_at(&voting, 3), cake__buf_slice(&chunks[0]), &progress, NULL),
                     CAKE_ECONFLICT);
    pass_ms(&voting, 3000);
    assert_true(stamp_of(&voting, 1, "ks", "key") > 0);
    cake__buf_free(&chunks[0]);
    voting_close(&voting);
}

/* Node 4 writes before it has met the cluster. A later delete then raises the purge horizon of the shard. */
static void a_copy_to_the_same_name_moves_hidden_documents(void **state)
{
    voting_t voting = {0};
    const cake_copy_options_t options = {.size = sizeof options, .from = "ks", .to = "ks"};
    sharded_open(&voting, 3, 1, 3, NULL);
    cluster_add(&voting.cluster);
    voting.cluster.members[4].has_no_seeds = true;
    cluster_start(&voting.cluster, 4);
    assert_int_equal(put_text(&voting.cluster, 4, "hidden", "old", CAKE_NONE), 0);
    assert_int_equal(put_text(&voting.cluster, 4, "both", "old", CAKE_NONE), 0);
    cluster_crash(&voting.cluster, 4);
    pass_ms(&voting, 1000);
    assert_int_equal(put_text(&voting.cluster, 1, "both", "new", CAKE_ALL), 0);
    assert_int_equal(cake_store_del(store_at(&voting, 1), "ks", cake_key_str("other"), CAKE_ALL), 0);
    voting.cluster.members[4].has_no_seeds = false;
    restart(&voting, 4);
    pass_ms(&voting, 30000);
    assert_int_equal(stamp_of(&voting, 4, "ks", "hidden"), CAKE_ENOTFOUND);

    assert_int_equal(cake_keyspace_copy(node_at(&voting, 4), &options, NULL), 0);
    pass_ms(&voting, 3000);
    assert_text(&voting.cluster, 1, "hidden", "old");
    assert_text(&voting.cluster, 1, "both", "new");
    assert_int_equal(cake_orswot_live(cake__keyspace_get(store_at(&voting, 4), cake__slice_str("ks"))->set), 0);
    voting_close(&voting);
}

static void a_copy_fits_into_a_small_limit_for_pending_writes(void **state)
{
    voting_t voting = {.cluster.options.pending_bytes = 8192};
    const cake_copy_options_t options = {.size = sizeof options, .from = "plain", .to = "ks"};
    sharded_open(&voting, 3, 1, 3, NULL);
    for (char key[2] = "0"; key[0] <= 'z'; key[0]++)
        assert_int_equal(put(&voting, 1, "plain", key, key[0] % 10 == 0 ? 6500 : 100), 0); /* A large one fits alone. */
    assert_int_equal(cake_keyspace_copy(node_at(&voting, 1), &options, NULL), 0);
    assert_int_equal(stamp_of(&voting, 2, "ks", "z"), stamp_of(&voting, 2, "plain", "z"));
    voting_close(&voting);
}

static void a_copy_keeps_what_a_false_collection_tombstone_names(void **state)
{
    voting_t voting = {0};
    cake_doc_t *doc = NULL;
    const cake_key_t field = cake_key_bytes("\xff"
                                            "fa\0\0b",
                                            6),
                     tombstone = cake_key_bytes("\xffwfa\0\0", 6);
    const cake_copy_options_t options = {.size = sizeof options, .from = "source", .to = "target", .shards = 2};
    sharded_open(&voting, 3, 1, 3, NULL);
    assert_int_equal(cake_store_put(store_at(&voting, 1), "source", field, "v", 1, CAKE_ALL), 0);
    assert_int_equal(cake_store_put(store_at(&voting, 1), "source", tombstone, "v", 1, CAKE_ALL), 0);
    assert_int_equal(cake_keyspace_copy(node_at(&voting, 1), &options, NULL), 0);
    assert_int_equal(cake_store_get_at(store_at(&voting, 1), "target", field, CAKE_QUORUM, &doc), 0);
    cake_doc_free(doc);
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_backup_has_the_writes_that_its_node_has_missed),
        cmocka_unit_test(a_cluster_loads_only_the_backup_of_its_restore),
        cmocka_unit_test(cake_backup_includes_the_shards),
        cmocka_unit_test(a_copy_keeps_what_a_false_collection_tombstone_names),
        cmocka_unit_test(a_canceled_copy_starts_again),
        cmocka_unit_test(a_repeated_copy_keeps_a_write_that_has_raced_the_first_copy),
        cmocka_unit_test(a_node_with_an_outdated_plan_erases_no_keyspace),
        cmocka_unit_test(a_copy_to_the_same_name_moves_hidden_documents),
        cmocka_unit_test(a_copy_fits_into_a_small_limit_for_pending_writes),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
