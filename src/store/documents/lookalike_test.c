/* Programs may write any key and value: what only looks like a wipe or a lease is a document. And ends of collections
 * that cannot be written wait. */
#include "store/cluster_test.h"
#include "store/documents/lease.h"

#define LEASE_BYTES 24u

static void make_lease(uint64_t ends_ms, uint8_t value[LEASE_BYTES])
{
    cake__lease_encode(&(cake__lease_t){.ends_ms = ends_ms},
                       &(cake__buf_t){.data = value, .capacity = LEASE_BYTES, .max = LEASE_BYTES});
}

#define KEY(text)                                                                                                      \
    {                                                                                                                  \
        text, sizeof text - 1                                                                                          \
    }

static void assert_kept(cake_slice_t key, const void *value, size_t len)
{
    cluster_t cluster = {0};
    const cake_edit_t edit = {.key = cake_key_bytes(key.data, key.len), .value = value, .len = len, .ttl_ms = 600000};
    cluster_open(&cluster, 2, 811, NULL);
    assert_int_equal(cake_store_write(cluster.members[1].store, "ks", &edit, 1, NULL, NULL), 0);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    for (int id = 1; id <= 2; id++) {
        cake_doc_t *doc;
        assert_int_equal(cake_store_get(cluster.members[id].store, "ks", edit.key, &doc), 0);
        cake_doc_free(doc);
    }
    cluster_close(&cluster);
}

static void a_wipe_or_lease_of_no_collection_is_a_document(void **state)
{
    (void)state;
    static const cake_slice_t ends[] = {KEY("abc"), KEY("m\0\0"), KEY("m1\0\0a"), KEY("wm1\0\0"), KEY("lm1\0\0")};
    uint8_t lease[LEASE_BYTES];
    make_lease(1, lease);
    for (size_t i = 0; i < CAKE_COUNT_OF(ends); i++) {
        uint8_t key[16] = {0xff, CAKE__WIPE_KIND};
        memcpy(key + 2, ends[i].data, ends[i].len);
        assert_kept(cake__slice(key, 2 + ends[i].len), CAKE__WIPE_VALUE, strlen(CAKE__WIPE_VALUE));
        key[1] = CAKE__LEASE_KIND;
        assert_kept(cake__slice(key, 2 + ends[i].len), lease, sizeof lease);
    }
}

static int refuse_for_a_while(cake_storage_t *storage, const cake_batch_t *batch)
{
    refusing_t *refusing = (refusing_t *)(uintptr_t)storage->ops;
    if (batch->write_count > 0 && refusing->err > 0 && refusing->err-- > 0)
        return CAKE_ENOSPC;
    return refusing->inner->write(storage, batch);
}

static void ends_that_the_disk_refuses_are_not_tried_without_a_pause(void **state)
{
    (void)state;
    enum { REFUSALS = 10000 };
    cluster_t cluster = {0};
    refusing_t refusing;
    uint8_t lease[LEASE_BYTES];
    cluster_open(&cluster, 1, 812, NULL);
    cake_store_t *store = cluster.members[1].store;
    make_lease(cake__world_wall_ms(cluster.world) + 5000, lease);
    for (uint8_t i = 1; i <= 100; i++) {
        const uint8_t key[] = {0xff, CAKE__LEASE_KIND, 'm', i, 0, 0};
        assert_int_equal(cake_store_put(store, "ks", cake_key_bytes(key, sizeof key), lease, sizeof lease, CAKE_NONE),
                         0);
    }
    refuse_documents(cluster.members[1].storage, &refusing, REFUSALS);
    refusing.ops.write = refuse_for_a_while;
    cake__world_run_for(cluster.world, 15 * SECOND_NS);
    assert_in_range(REFUSALS - refusing.err, 1, 2000);
    refusing.err = 0;
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    cake_store_stats_t stats;
    assert_int_equal(cake_store_stats(store, &stats), 0);
    assert_int_equal(stats.live, 0);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_wipe_or_lease_of_no_collection_is_a_document),
        cmocka_unit_test(ends_that_the_disk_refuses_are_not_tried_without_a_pause),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
