/* A swept element never reaches a replica without its collection tombstone. Otherwise, two replicas with equal causal
 * contexts would show different documents (I1), and would stay different if the tombstone were lost with a disk. */
#include "store/cluster_test.h"
#include "store/documents/wipe.h"

static const char element[] = "\xffm1\0\0a", wipe[] = "\xffwm1\0"; /* The terminator is part of the second key. */

static cake_key_t element_key(void)
{
    return cake_key_bytes(element, sizeof element - 1);
}

static cake__held_t *keyspace_of(const cluster_t *cluster, int id)
{
    return cake__keyspace_get(cluster->members[id].store, cake__slice_str("ks"));
}

static bool has_record(const cluster_t *cluster, int id, cake_slice_t key)
{
    const cake__held_t *keyspace = keyspace_of(cluster, id);
    cake_record_t record;
    cake_id_t record_id;
    assert_int_equal(cake__key_id(key, &record_id), 0);
    return keyspace != NULL && cake_orswot_get(keyspace->set, &record_id, &record);
}

static bool node_3_has_the_element(void *cluster)
{
    return has_record(cluster, 3, cake__slice(element, sizeof element - 1));
}

/* Node 1 adds an element, which reaches only node 2. A session of node 1 sends one record at a time, in the order of
 * writing. */
static void add_on_nodes_1_and_2(cluster_t *cluster)
{
    cluster->options.chunk_records = 1;
    cluster_open(cluster, 3, 351, NULL);
    cluster_wait(cluster, cluster_takes_levels, 20000);
    cluster_cut_off(cluster, 3, true);
    cake__world_run_for(cluster->world, 30 * SECOND_NS);
    assert_int_equal(cake_store_put(cluster->members[1].store, "ks", element_key(), "v", 1, CAKE_QUORUM), 0);
}

static void clear_on_node_1_only(cluster_t *cluster)
{
    const cake_edit_t clear = {.key = cake_key_bytes(wipe, sizeof wipe),
                               .value = CAKE__WIPE_VALUE,
                               .len = strlen(CAKE__WIPE_VALUE),
                               .ttl_ms = 1};
    cake_store_t *store = cluster->members[1].store;
    cluster_cut_off(cluster, 2, true);
    for (uint64_t i = 0; i < 4; i++)
        assert_int_equal(cake_store_put(store, "ks", cake_key_u64(i), "v", 1, CAKE_NONE), 0);
    assert_int_equal(cake_store_write(store, "ks", &clear, 1, NULL, NULL), 0);
    cake__world_run_for(cluster->world, 120 * SECOND_NS); /* The connections close, and lose what they had queued. */
    assert_int_equal(cake_orswot_tombstones(keyspace_of(cluster, 1)->set), 2);
}

static int find_element(const cluster_t *cluster, int id)
{
    cake_doc_t *doc = NULL;
    const int err = cake_store_get(cluster->members[id].store, "ks", element_key(), &doc);
    cake_doc_free(doc);
    return err;
}

static void lose_node_1_and_expect_equal_replicas(cluster_t *cluster)
{
    cluster_crash(cluster, 1);
    cake__world_heal(cluster->world);
    cake__world_run_for(cluster->world, 60 * SECOND_NS);
    assert_true(cluster_is_equal(cluster));
    assert_int_equal(find_element(cluster, 2), find_element(cluster, 3));
    cluster_close(cluster);
}

static void a_session_that_breaks_off_has_sent_the_collection_tombstone_first(void **state)
{
    cluster_t cluster = {0};
    add_on_nodes_1_and_2(&cluster);
    clear_on_node_1_only(&cluster);
    cake__world_cut_both(cluster.world, 1, 3, false);
    cluster_wait(&cluster, node_3_has_the_element, 60000);
    lose_node_1_and_expect_equal_replicas(&cluster);
}

/* The clock of node 1 is so far ahead that node 3 rejects the collection tombstone, although it would accept the older
 * element. The TTL of the element has been changed, so the sweep leaves an expired row instead of a tombstone. */
static void a_replica_that_rejects_the_collection_tombstone_gets_no_swept_element(void **state)
{
    cluster_t cluster = {0};
    add_on_nodes_1_and_2(&cluster);
    assert_int_equal(cake_store_expire(cluster.members[1].store, "ks", element_key(), 86400000, NULL, NULL), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    cluster_cut_off(&cluster, 2, true);
    cake__host_jump_clock(cluster.members[1].host, 400000);
    clear_on_node_1_only(&cluster);
    cake__world_cut_both(cluster.world, 1, 3, false);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_true(cluster.members[3].store->stats.sessions_failed > 0);
    lose_node_1_and_expect_equal_replicas(&cluster);
}

/* The backend of node 1 serves rows only during one read, so no session can deliver the collection tombstone. */
typedef struct {
    refusing_t backend; /* This member must be the first. */
    bool is_open;
} gated_t;

static int fetch_if_open(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                         cake_row_fn fn, void *arg)
{
    const gated_t *gated = (const gated_t *)(uintptr_t)storage->ops;
    return gated->is_open ? gated->backend.inner->fetch(storage, keyspace, ids, count, fn, arg) : CAKE_EIO;
}

static void read_repair_does_not_copy_a_swept_element(void **state)
{
    cluster_t cluster = {0};
    gated_t gated = {.is_open = false};
    cake_doc_t *doc = NULL;
    add_on_nodes_1_and_2(&cluster);
    clear_on_node_1_only(&cluster);
    refuse_documents(cluster.members[1].storage, &gated.backend, 0);
    gated.backend.ops.fetch = fetch_if_open;
    cake__world_cut_both(cluster.world, 1, 3, false);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    gated.is_open = true;
    assert_int_equal(cake_store_get_at(cluster.members[3].store, "ks", element_key(), CAKE_QUORUM, &doc),
                     CAKE_ENOTFOUND);
    gated.is_open = false;
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_false(has_record(&cluster, 3, cake__slice(wipe, sizeof wipe)));
    lose_node_1_and_expect_equal_replicas(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_session_that_breaks_off_has_sent_the_collection_tombstone_first),
        cmocka_unit_test(a_replica_that_rejects_the_collection_tombstone_gets_no_swept_element),
        cmocka_unit_test(read_repair_does_not_copy_a_swept_element),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
