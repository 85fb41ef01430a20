/* Promises of documents whose deadline is changed. */
#include "store/catching_up/serve.h"
#include "store/cluster_test.h"
#include "store/documents/keyspace.h"
#include "store/documents/task.h"
#include "store/replicas/settle.h"

static int put_for(cluster_t *cluster, int id, const char *value, uint64_t ttl_ms, cake_consistency_t level)
{
    const cake_edit_t edit = {.key = cake_key_str("a"), .value = value, .len = strlen(value), .ttl_ms = ttl_ms};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = level;
    return cake_store_write(cluster->members[id].store, "ks", &edit, 1, &options, NULL);
}

static int expire(cluster_t *cluster, int id, uint64_t ttl_ms, cake_consistency_t level, cake_hlc_t *timestamp)
{
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    cake_result_t result;
    options.level = level;
    int err = cake_store_expire(cluster->members[id].store, "ks", cake_key_str("a"), ttl_ms, &options, &result);
    if (timestamp != NULL)
        *timestamp = result.timestamp;
    return err;
}

/* Each node shows the document with this value, or none (NULL). Returns its deadline. */
static uint64_t all_show(cluster_t *cluster, const char *value)
{
    uint64_t expires_ms = 0;
    for (int id = 1; id <= cluster->count; id++) {
        cake_doc_t *doc = NULL;
        int err = cake_store_get(cluster->members[id].store, "ks", cake_key_str("a"), &doc);
        assert_int_equal(err, value == NULL ? CAKE_ENOTFOUND : 0);
        if (value != NULL)
            assert_string_equal(cake_doc_value(doc).data, value);
        assert_true(id == 1 || cake_doc_expires(doc) == expires_ms);
        expires_ms = cake_doc_expires(doc);
        cake_doc_free(doc);
    }
    return expires_ms;
}

static void the_last_deadline_counts_on_every_node(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake_doc_t *doc;
    cake_hlc_t timestamp;
    cluster_open(&cluster, 3, 701, NULL);
    assert_int_equal(put_for(&cluster, 1, "value", 20000, CAKE_ALL), 0);
    assert_int_equal(expire(&cluster, 2, 60000, CAKE_ALL, &timestamp), 0);
    assert_int_equal(cake_store_get(cluster.members[3].store, "ks", cake_key_str("a"), &doc), 0);
    assert_true(cake_doc_timestamp(doc) == timestamp); /* that of the write */
    assert_int_equal(cake_store_put_if(cluster.members[3].store, "ks", cake_key_str("b"), "b", 1, 0, CAKE_NONE), 0);
    cake_doc_free(doc);
    cake__world_run_for(cluster.world, 50 * SECOND_NS);
    assert_true(all_show(&cluster, "value") != 0);
    assert_int_equal(expire(&cluster, 3, 0, CAKE_ALL, NULL), 0);
    cake__world_run_for(cluster.world, 600 * SECOND_NS);
    assert_true(all_show(&cluster, "value") == 0);
    assert_int_equal(expire(&cluster, 1, 5000, CAKE_ALL, NULL), 0);
    assert_true(all_show(&cluster, "value") != 0);
    cake__world_run_for(cluster.world, 6 * SECOND_NS);
    all_show(&cluster, NULL);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    for (int id = 1; id <= 3; id++) { /* nothing is left of it */
        cake_store_stats_t stats;
        assert_int_equal(cake_store_stats(cluster.members[id].store, &stats), 0);
        assert_int_equal(stats.tombstones, 0);
    }
    assert_true(cluster_is_equal(&cluster));
    cluster_close(&cluster);
}

/* Node 3 extends what it has while the others write anew, or delete. Its stamp is the later one. */
static void what_is_newer_stays(void **state)
{
    (void)state;
    for (int is_delete = 0; is_delete < 2; is_delete++) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 3, 702, NULL);
        assert_int_equal(put_for(&cluster, 1, "old", 600000, CAKE_ALL), 0);
        cluster_cut_off(&cluster, 3, true);
        if (is_delete)
            assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("a"), CAKE_NONE), 0);
        else
            assert_int_equal(put_for(&cluster, 1, "new", 0, CAKE_NONE), 0);
        cake__world_run_for(cluster.world, 5 * SECOND_NS);
        assert_int_equal(expire(&cluster, 3, 0, CAKE_NONE, NULL), 0);
        cake__world_heal(cluster.world);
        cake__world_run_for(cluster.world, 60 * SECOND_NS);
        all_show(&cluster, is_delete ? NULL : "new");
        assert_true(cluster_is_equal(&cluster));
        cluster_close(&cluster);
    }
}

/* The others have taken it away, and dropped it, when the extension of node 3 arrives. */
static void an_extension_in_time_brings_the_document_back(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 3, 703, NULL);
    assert_int_equal(put_for(&cluster, 1, "value", 20000, CAKE_ALL), 0);
    cake__world_run_for(cluster.world, 15 * SECOND_NS);
    cluster_cut_off(&cluster, 3, true);
    assert_int_equal(expire(&cluster, 3, 600000, CAKE_NONE, NULL), 0);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_int_equal(cake_store_get(cluster.members[1].store, "ks", cake_key_str("a"), &(cake_doc_t *){0}),
                     CAKE_ENOTFOUND);
    cake__world_heal(cluster.world);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_true(all_show(&cluster, "value") != 0);
    assert_true(cluster_is_equal(&cluster));
    cluster_close(&cluster);
}

/* What node 3 does with its copy while it is cut off, and whether that had a deadline. */
enum { TWICE = 1, RESTARTS = 2, NEVER_HAD_ONE = 4, WAYS = 8 };

/* The others forget node 3, and drop what is left of the document, and a delete that it has not seen. */
static void extend_and_stay_away(cluster_t *cluster, unsigned way)
{
    cake_store_stats_t stats;
    assert_int_equal(cake_store_del(cluster->members[1].store, "ks", cake_key_str("b"), CAKE_QUORUM), 0);
    assert_int_equal(expire(cluster, 3, 3600000, CAKE_NONE, NULL), 0);
    if ((way & RESTARTS) != 0) {
        cluster_crash(cluster, 3);
        cluster_start(cluster, 3);
        cake__world_run_for(cluster->world, 15 * SECOND_NS);
    }
    if ((way & TWICE) != 0)
        assert_int_equal(expire(cluster, 3, 0, CAKE_NONE, NULL), 0);
    cake__world_run_for(cluster->world, 100 * SECOND_NS);
    assert_int_equal(cake_store_stats(cluster->members[1].store, &stats), 0);
    assert_int_equal(stats.tombstones, 0);
    cake__world_heal(cluster->world);
    cluster_wait(cluster, cluster_is_equal, 60000);
}

static void a_forgotten_node_brings_no_deleted_document_back(void **state)
{
    (void)state;
    for (unsigned way = 0; way < WAYS; way++) {
        cluster_t cluster = {0};
        cluster.options.forget_after_ms = 30000;
        cluster_open(&cluster, 3, 720 + way, NULL);
        assert_int_equal(put_for(&cluster, 1, "value", (way & NEVER_HAD_ONE) != 0 ? 0 : 600000, CAKE_ALL), 0);
        cluster_cut_off(&cluster, 3, true);
        assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("a"), CAKE_QUORUM), 0);
        extend_and_stay_away(&cluster, way);
        all_show(&cluster, NULL);
        cluster_close(&cluster);
    }
}

/* All have seen that the first deadline was taken away. */
static void nor_one_whose_first_deadline_is_long_past(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster.options.forget_after_ms = 30000;
    cluster_open(&cluster, 3, 740, NULL);
    assert_int_equal(put_for(&cluster, 1, "value", 5000, CAKE_ALL), 0);
    assert_int_equal(expire(&cluster, 2, 0, CAKE_ALL, NULL), 0);
    cake__world_run_for(cluster.world, 10 * SECOND_NS);
    cluster_cut_off(&cluster, 3, true);
    assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("a"), CAKE_QUORUM), 0);
    extend_and_stay_away(&cluster, 0);
    all_show(&cluster, NULL);
    cluster_close(&cluster);
}

/* Node 4 has seen the document expire, and writes anew the extension that it gets from node 3 while both are away. */
static void nor_by_a_copy_that_two_such_nodes_have_made(void **state)
{
    (void)state;
    cluster_t cluster = {.options.forget_after_ms = 30000};
    cluster_open(&cluster, 5, 768, NULL);
    assert_int_equal(put_for(&cluster, 1, "value", 20000, CAKE_ALL), 0);
    cluster_cut_off(&cluster, 4, true);
    cake__world_cut_both(cluster.world, 3, 4, true);
    assert_int_equal(expire(&cluster, 3, 0, CAKE_QUORUM, NULL), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    cluster_cut_off(&cluster, 3, true);
    assert_int_equal(cake_store_del(cluster.members[4].store, "ks", cake_key_str("b"), CAKE_NONE), 0);
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("a"), CAKE_QUORUM), 0);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    cake__world_cut_both(cluster.world, 3, 4, false);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_text(&cluster, 4, "a", "value");
    cake__world_heal(cluster.world);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    all_show(&cluster, NULL);
    cluster_close(&cluster);
}

/* Node 3 has seen it expire, and has dropped it with a tombstone that the others never saw. */
static void a_forgotten_node_ends_nothing_that_a_quorum_has_extended(void **state)
{
    (void)state;
    for (unsigned way = 0; way < WAYS; way++) {
        cluster_t cluster = {.options.forget_after_ms = 30000};
        cake_store_stats_t stats;
        cluster_open(&cluster, 3, 770 + way, NULL);
        assert_int_equal(put_for(&cluster, 1, "value", 20000, CAKE_ALL), 0);
        cluster_cut_off(&cluster, 3, true);
        assert_int_equal(expire(&cluster, 1, 0, CAKE_QUORUM, NULL), 0);
        assert_int_equal(cake_store_del(cluster.members[3].store, "ks", cake_key_str("b"), CAKE_NONE), 0);
        cake__world_run_for(cluster.world, 100 * SECOND_NS);
        assert_int_equal(cake_store_stats(cluster.members[3].store, &stats), 0);
        assert_int_equal(stats.tombstones_purged, 2);
        if ((way & RESTARTS) != 0) {
            cluster_crash(&cluster, 1 + (int)way % 2 * 2);
            cluster_start(&cluster, 1 + (int)way % 2 * 2);
        }
        cake__world_heal(cluster.world);
        cake__world_run_for(cluster.world, 60 * SECOND_NS);
        all_show(&cluster, "value");
        cluster_close(&cluster);
    }
}

static const char *const two_centres[] = {"dc-1", "dc-1", "dc-2"};

/* Not even while those who have the extension were apart, too. */
static void nor_does_a_data_centre_that_was_away(void **state)
{
    (void)state;
    for (unsigned way = 0; way < 4; way++) {
        cluster_t cluster = {.options.forget_after_ms = 30000};
        cluster_open(&cluster, 3, 790 + way, two_centres);
        assert_int_equal(put_for(&cluster, 1, "value", 20000, CAKE_ALL), 0);
        cluster_cut_off(&cluster, 3, true);
        assert_int_equal(expire(&cluster, 1, 0, CAKE_QUORUM, NULL), 0);
        cluster_cut_off(&cluster, 1, true);
        assert_int_equal(cake_store_del(cluster.members[3].store, "ks", cake_key_str("b"), CAKE_NONE), 0);
        cake__world_run_for(cluster.world, 100 * SECOND_NS);
        cake__world_cut_both(cluster.world, 1 + way % 2, 3, false);
        cake__world_run_for(cluster.world, 30 * SECOND_NS);
        cake__world_heal(cluster.world);
        cake__world_run_for(cluster.world, 60 * SECOND_NS);
        all_show(&cluster, "value");
        cluster_close(&cluster);
    }
}

/* Nobody can tell any more whether the others have deleted it, or it has expired for them. */
static void what_a_forgotten_node_has_extended_in_time_is_kept(void **state)
{
    (void)state;
    for (int way = 0; way < 8; way++) {
        const int id = 1 + way % 2;
        cluster_t cluster = {.options.forget_after_ms = 30000};
        cluster_open(&cluster, way < 2 ? 2 : 3, 780 + (unsigned)way, NULL);
        assert_int_equal(put_for(&cluster, 1, "value", 20000, CAKE_ALL), 0);
        cluster_cut_off(&cluster, 2, true);
        assert_int_equal(expire(&cluster, id, 0, CAKE_NONE, NULL), 0);
        assert_int_equal(cake_store_del(cluster.members[3 - id].store, "ks", cake_key_str("b"), CAKE_NONE), 0);
        cake__world_run_for(cluster.world, 100 * SECOND_NS);
        cake__world_heal(cluster.world);
        cake__world_run_for(cluster.world, 60 * SECOND_NS);
        all_show(&cluster, "value");
        cluster_close(&cluster);
    }
}

/* Node 1 knows after a restart of which version the document is. */
static void a_restart_loses_no_deadline(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 2, 704, NULL);
    assert_int_equal(put_for(&cluster, 1, "old", 20000, CAKE_ALL), 0);
    cluster_cut_off(&cluster, 2, true);
    assert_int_equal(put_for(&cluster, 2, "new", 0, CAKE_NONE), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(expire(&cluster, 1, 600000, CAKE_NONE, NULL), 0);
    cluster_crash(&cluster, 1);
    cluster_start(&cluster, 1);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    cake_doc_t *doc;
    assert_int_equal(cake_store_get(cluster.members[1].store, "ks", cake_key_str("a"), &doc), 0);
    assert_true(cake_doc_expires(doc) != 0);
    cake_doc_free(doc);
    cake__world_heal(cluster.world);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_true(all_show(&cluster, "new") == 0);
    cluster_close(&cluster);
}

/* What conditions are held against. */
static cake_hlc_t known_timestamp(cluster_t *cluster, int id)
{
    cake__held_t *keyspace;
    cake_record_t record;
    cake_id_t key_id;
    assert_int_equal(cake__key_id(cake__slice_str("a"), &key_id), 0);
    assert_int_equal(cake__keyspace_find(cluster->members[id].store, cake__slice_str("ks"), false, &keyspace), 0);
    assert_true(cake_orswot_get(keyspace->set, &key_id, &record));
    return cake__version_hlc(&record);
}

/* Node 3 was forgotten with a document that only it has. The others have dropped a tombstone since. */
static void what_is_written_again_is_a_version_of_its_own(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake_hlc_t written;
    cluster_open(&cluster, 3, 709, NULL);
    cluster_cut_off(&cluster, 3, true);
    assert_int_equal(put_for(&cluster, 3, "value", 20000, CAKE_NONE), 0);
    assert_int_equal(expire(&cluster, 3, 86400000, CAKE_NONE, &written), 0);
    cluster_crash(&cluster, 3);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 3), 0);
    assert_int_equal(put_text(&cluster, 1, "b", "b", CAKE_ALL), 0);
    assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("b"), CAKE_ALL), 0);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    cake__world_heal(cluster.world);
    cluster_start(&cluster, 3);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_true(all_show(&cluster, "value") != 0);
    for (int id = 1; id <= 3; id++) {
        cake_doc_t *doc;
        assert_int_equal(cake_store_get(cluster.members[id].store, "ks", cake_key_str("a"), &doc), 0);
        assert_true(cake_doc_timestamp(doc) > written);
        assert_true(cake_doc_timestamp(doc) == known_timestamp(&cluster, id));
        cake_doc_free(doc);
    }
    cluster_close(&cluster);
}

typedef struct {
    int left;
    int errs[4];
} many_t;

static void on_done(const cake_result_t *result, void *arg)
{
    many_t *many = arg;
    many->errs[--many->left] = result->err;
}

/* Both read the same document, and only one can be the first. */
static void calls_at_once_all_count(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    many_t many = {.left = 4};
    cluster_open(&cluster, 1, 705, NULL);
    assert_int_equal(put_for(&cluster, 1, "value", 20000, CAKE_NONE), 0);
    for (int i = 0; i < 4; i++)
        assert_int_equal(cake_store_expire_async(cluster.members[1].store, "ks", cake_key_str("a"),
                                                 60000 * (uint64_t)(i + 1), NULL, on_done, &many),
                         0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(many.left, 0);
    for (int i = 0; i < 4; i++)
        assert_int_equal(many.errs[i], 0);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_true(all_show(&cluster, "value") != 0);
    cluster_close(&cluster);
}

static void on_written(const cake_result_t *result, void *arg)
{
    *(int *)arg = result->err;
}

/* It is written after the other call has read it. */
static void a_write_in_between_keeps_its_value(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    int put = 1, extended = 1;
    cluster_open(&cluster, 1, 708, NULL);
    cake_store_t *store = cluster.members[1].store;
    const cake_key_t key = cake_key_str("a");
    assert_int_equal(put_for(&cluster, 1, "old", 20000, CAKE_NONE), 0);
    assert_int_equal(cake_store_expire_async(store, "ks", key, 60000, NULL, on_written, &extended), 0);
    assert_int_equal(cake_store_put_async(store, "ks", key, "new", 3, CAKE_NONE, on_written, &put), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(put, 0);
    assert_int_equal(extended, 0);
    assert_true(all_show(&cluster, "new") != 0);
    cluster_close(&cluster);
}

static int take_row(void *arg, const cake_row_t *row)
{
    cake_write_t *write = arg;
    write->hlc = row->hlc;
    return 0;
}

/* The storage has a row of another write, as after a wrong restore. */
static void damage_is_told_at_once(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake_write_t write = {.kind = CAKE_WRITE_PUT,
                          .keyspace = cake__slice_str("ks"),
                          .key = cake__slice_str("a"),
                          .value = cake__slice_str("value"),
                          .dot = {77, 1}};
    const cake_batch_t batch = {.writes = &write, .write_count = 1};
    cluster_open(&cluster, 1, 710, NULL);
    assert_int_equal(put_for(&cluster, 1, "value", 0, CAKE_NONE), 0);
    cake_storage_t *storage = cluster.members[1].storage;
    assert_int_equal(cake__key_id(write.key, &write.id), 0);
    assert_int_equal(storage->ops->fetch(storage, write.keyspace, &write.id, 1, take_row, &write), 0);
    assert_int_equal(storage->ops->write(storage, &batch), 0);
    assert_int_equal(expire(&cluster, 1, 60000, CAKE_NONE, NULL), CAKE_ECORRUPT);
    cluster_close(&cluster);
}

static void what_cannot_be_is_refused(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 1, 706, NULL);
    cake_store_t *store = cluster.members[1].store;
    assert_int_equal(expire(&cluster, 1, 1000, CAKE_NONE, NULL), CAKE_ENOTFOUND);
    assert_int_equal(put_for(&cluster, 1, "value", 5000, CAKE_NONE), 0);
    assert_int_equal(expire(&cluster, 1, CAKE_TTL_MAX_MS + 1, CAKE_NONE, NULL), CAKE_EINVAL);
    assert_int_equal(cake_store_expire(store, "ks", cake_key_str(""), 1, NULL, NULL), CAKE_EINVAL);
    assert_int_equal(cake_store_expire(store, "", cake_key_str("a"), 1, NULL, NULL), CAKE_EINVAL);
    assert_int_equal(cake_store_expire(NULL, "ks", cake_key_str("a"), 1, NULL, NULL), CAKE_EINVAL);
    cake__world_run_for(cluster.world, 6 * SECOND_NS);
    assert_int_equal(expire(&cluster, 1, 1000, CAKE_NONE, NULL), CAKE_ENOTFOUND); /* its time has come */
    all_show(&cluster, NULL);
    cluster_close(&cluster);
}

static void on_refused(const cake_result_t *result, void *arg)
{
    assert_int_equal(result->err, CAKE_EVERSION);
    snprintf(arg, 128, "%s", result->message);
}

static void a_released_node_is_named(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    char why[128] = "";
    cluster.members[2].is_released = true;
    cluster_open(&cluster, 2, 707, NULL);
    cake__world_run_for(cluster.world, 3 * SECOND_NS);
    assert_int_equal(put_for(&cluster, 1, "value", 0, CAKE_NONE), 0);
    assert_int_equal(
        cake_store_expire_async(cluster.members[1].store, "ks", cake_key_str("a"), 1000, NULL, on_refused, why), 0);
    cake__world_run_for(cluster.world, 3 * SECOND_NS);
    assert_string_equal(why, "node 2 (0.1.0) does not support documents with a TTL: upgrade that node");
    assert_true(all_show(&cluster, "value") == 0);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_last_deadline_counts_on_every_node),
        cmocka_unit_test(what_is_newer_stays),
        cmocka_unit_test(an_extension_in_time_brings_the_document_back),
        cmocka_unit_test(a_forgotten_node_brings_no_deleted_document_back),
        cmocka_unit_test(nor_one_whose_first_deadline_is_long_past),
        cmocka_unit_test(nor_by_a_copy_that_two_such_nodes_have_made),
        cmocka_unit_test(a_forgotten_node_ends_nothing_that_a_quorum_has_extended),
        cmocka_unit_test(nor_does_a_data_centre_that_was_away),
        cmocka_unit_test(what_a_forgotten_node_has_extended_in_time_is_kept),
        cmocka_unit_test(a_restart_loses_no_deadline),
        cmocka_unit_test(what_is_written_again_is_a_version_of_its_own),
        cmocka_unit_test(calls_at_once_all_count),
        cmocka_unit_test(a_write_in_between_keeps_its_value),
        cmocka_unit_test(damage_is_told_at_once),
        cmocka_unit_test(what_cannot_be_is_refused),
        cmocka_unit_test(a_released_node_is_named),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
