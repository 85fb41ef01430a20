/* damage_test.h: for tests of verifying: a filled cluster, damage to it, and what a call finds. */
#ifndef CAKE_STORE_DAMAGE_TEST_H
#define CAKE_STORE_DAMAGE_TEST_H

#include "store/cluster_test.h"
#include "store/store.h"

#define KEYS 500

static const cake_record_t nothing = {.hlc = 0};

static inline int take_record(void *arg, const cake_row_t *row)
{
    cake_record_t *record = arg;
    *record = cake__row_record(row);
    return 0;
}

/* Writes to the storage behind the store's back, as a failing disk, a wrong restore or another program may do. */
static inline void write_row(cluster_t *cluster, int id, const char *key, const char *value, uint64_t later,
                             cake_dot_t dot)
{
    cake_storage_t *storage = cluster->members[id].storage;
    cake_write_t write = {.kind = value == NULL ? CAKE_WRITE_ERASE : CAKE_WRITE_PUT,
                          .keyspace = cake__slice_str("ks"),
                          .key = cake__slice_str(key),
                          .value = cake__slice_str(value == NULL ? "" : value)};
    const cake_batch_t batch = {.writes = &write, .write_count = 1};
    cake_record_t record = nothing;
    assert_int_equal(cake__key_id(write.key, &write.id), 0);
    assert_int_equal(storage->ops->fetch(storage, write.keyspace, &write.id, 1, take_record, &record), 0);
    write.hlc = record.hlc + later;
    write.dot = dot.actor != 0 ? dot : record.dot;
    assert_int_equal(storage->ops->write(storage, &batch), 0);
}

static inline void lose_row(cluster_t *cluster, int id, const char *key)
{
    write_row(cluster, id, key, NULL, 0, (cake_dot_t){0});
}

typedef struct {
    uint32_t count, healed;
    char last_key[600];
    cake_damage_kind_t last_kind;
    uint16_t last_node;
} found_t;

static inline void on_found(void *arg, const cake_damage_t *damage)
{
    found_t *found = arg;
    found->count++;
    found->healed += damage->is_healed;
    found->last_kind = damage->kind;
    found->last_node = damage->node_id;
    snprintf(found->last_key, sizeof found->last_key, "%.*s", (int)damage->key.len, (const char *)damage->key.data);
}

static inline cake_verify_report_t verify(cluster_t *cluster, int id, bool only_report, found_t *found)
{
    cake_verify_options_t options = CAKE_VERIFY_OPTIONS_INIT;
    cake_verify_report_t report;
    *found = (found_t){0};
    options.only_report = only_report;
    options.found = on_found;
    options.arg = found;
    assert_int_equal(cake_store_verify(cluster->members[id].store, &options, &report), 0);
    assert_int_equal(found->count, report.missing + report.strange + report.wrong + report.different + report.damaged);
    assert_int_equal(found->healed, report.healed);
    return report;
}

static inline void open_filled(cluster_t *cluster, int count, uint64_t seed)
{
    char key[16];
    cluster_open(cluster, count, seed, NULL);
    for (int i = 0; i < KEYS; i++) {
        snprintf(key, sizeof key, "k%d", i);
        assert_int_equal(put_text(cluster, 1, key, "value", CAKE_NONE), 0);
    }
    assert_int_equal(put_text(cluster, 1, "a key of many more bytes than fit into an id", "value", CAKE_NONE), 0);
    assert_int_equal(cake_store_del(cluster->members[1].store, "ks", cake_key_str("k1"), CAKE_ALL), 0);
    cluster_wait(cluster, cluster_is_equal, 10000);
}

static inline void assert_whole(cluster_t *cluster)
{
    found_t found;
    cluster_wait(cluster, cluster_is_equal, 20000);
    for (int i = 1; i <= cluster->count; i++) {
        cake_verify_report_t report = verify(cluster, i, true, &found);
        assert_int_equal(found.count, 0);
        assert_int_equal(report.not_compared, 0);
        assert_int_equal(report.ranges_different, 0);
        assert_int_equal(report.replicas, cluster->count - 1);
        assert_int_equal(report.documents, KEYS);
    }
}

#endif
