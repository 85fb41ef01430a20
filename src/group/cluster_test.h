/* This header provides a simulated cluster whose nodes have groups, and a state machine that counts its commands. */
#ifndef CAKE_GROUP_CLUSTER_TEST_H
#define CAKE_GROUP_CLUSTER_TEST_H

#include <stdlib.h>

#include "group/replica.h"
#include "register/cluster_test.h"

typedef struct test_disk {
    refusing_t refusing;
    cake_storage_t *storage;
} test_disk_t;

typedef struct test_node {
    test_disk_t wal, snapshots;
    cake_groups_t *groups;
    const cake_alloc_t *alloc;
    int apply_err;        /* The state machine of the group "g" fails with this error. */
    int save_err;         /* Its snapshots fail with this error. */
    uint64_t skew;        /* The state machine adds this number to its results. */
    size_t padding_bytes; /* Snapshots and results get this much padding. */
    uint64_t copy_count;  /* The node has this many backups of a replica that differed. */
    uint64_t version, oldest_version;
    uint64_t versions_sum; /* This is the sum of the versions of the commands that the node has applied. */
    const char *machine_name;
    bool pads_results;
    bool lacks_kind;
} test_node_t;

typedef struct test_cluster {
    voting_t voting;
    cake_groups_options_t options;
    const char *kind; /* This is the kind of the state machine. Default: "tally". */
    test_node_t nodes[CLUSTER_MAX + 1];
} test_cluster_t;

typedef struct {
    test_node_t *node;
    const char *group; /* A state machine may keep the name for as long as its state exists. */
    bool may_fail;
    uint64_t count;
} tally_t;

static inline int tally_create(void *node, const char *group, void **state)
{
    const tally_t tally = {.node = node, .group = group, .may_fail = strcmp(group, "g") == 0};
    *state = cake__memdup(tally.node->alloc, &tally, sizeof tally);
    return *state == NULL ? CAKE_ENOMEM : 0;
}

static inline void tally_destroy(void *tally)
{
    cake__free(((tally_t *)tally)->node->alloc, tally);
}

static inline int write_padded(cake_output_t *output, uint64_t number, size_t padding_bytes)
{
    static const uint8_t zeros[4096];
    int err = cake_output_write(output, &number, sizeof number);
    for (size_t done = 0; done < padding_bytes && err == 0; done += sizeof zeros)
        err = cake_output_write(output, zeros, sizeof zeros);
    return err;
}

static inline int tally_query(void *state, cake_slice_t query, cake_output_t *result)
{
    const tally_t *tally = state;
    return write_padded(result, tally->count + tally->node->skew,
                        tally->node->pads_results ? tally->node->padding_bytes : 0);
}

static inline int tally_apply(void *state, const cake_entry_t *entry, cake_output_t *result)
{
    tally_t *tally = state;
    assert_int_equal(strcmp(tally->group, "g") == 0, tally->may_fail);
    tally->count++;
    tally->node->versions_sum += entry->version;
    assert_int_equal(entry->index, tally->count);
    if (result == NULL) /* The effects of an executor have no result. */
        return 0;
    return tally->may_fail && tally->node->apply_err != 0 ? tally->node->apply_err
                                                          : tally_query(state, entry->command, result);
}

static inline int tally_save(void *state, cake_output_t *snapshot)
{
    const tally_t *tally = state;
    if (tally->may_fail && tally->node->save_err != 0)
        return tally->node->save_err;
    return write_padded(snapshot, tally->count, tally->node->padding_bytes);
}

static inline int tally_load(void *state, cake_input_t *snapshot)
{
    uint8_t padding[4096];
    int err = cake_input_read(snapshot, &((tally_t *)state)->count, sizeof(uint64_t));
    while (cake_input_left(snapshot) > 0)
        err = cake_input_read(snapshot, padding, sizeof padding);
    return err;
}

static inline cake_storage_t *disk_open(test_disk_t *disk)
{
    if (disk->storage == NULL) {
        assert_int_equal(cake_memory_open(&disk->storage), 0);
        refuse_documents(disk->storage, &disk->refusing, 0);
        disk->refusing.ops.close = keep_open;
    }
    return disk->storage;
}

static inline void disk_lose(test_disk_t *disk)
{
    if (disk->storage != NULL)
        disk->refusing.inner->close(disk->storage);
    disk->storage = NULL;
}

static inline int count_row(void *count, const cake_row_t *row)
{
    ++*(size_t *)count;
    return 0;
}

static inline size_t count_rows(const test_disk_t *disk, const char *keyspace)
{
    size_t count = 0;
    const cake_scan_t all = {.keys_only = true};
    assert_int_equal(disk->storage->ops->scan(disk->storage, cake__slice_str(keyspace), &all, count_row, &count), 0);
    return count;
}

static inline void wait_ms(test_cluster_t *test, uint64_t ms)
{
    pass_ms(&test->voting, ms);
}

static inline int try_open_groups(test_cluster_t *test, int id, cake_storage_t *wal, cake_storage_t *snapshots)
{
    test_node_t *node = &test->nodes[id];
    const cake_machine_t machine = {.size = sizeof machine,
                                    .kind = test->kind != NULL ? test->kind : "tally",
                                    .arg = node,
                                    .create = tally_create,
                                    .destroy = tally_destroy,
                                    .apply = tally_apply,
                                    .query = tally_query,
                                    .save = tally_save,
                                    .load = tally_load,
                                    .is_nonblocking = id % 2 == 0,
                                    .version = node->version,
                                    .oldest_version = node->oldest_version};
    const cake_machine_t *machines[] = {&machine};
    cake_groups_options_t options = test->options;
    options.size = sizeof options;
    options.registers = test->voting.nodes[id].registers;
    options.wal = wal;
    options.machine_name = node->machine_name;
    options.snapshots = snapshots;
    options.machines = machines;
    options.machine_count = node->lacks_kind ? 0 : 1;
    node->alloc = test->voting.cluster.members[id].node->alloc;
    return cake_groups_open(test->voting.cluster.members[id].node, &options, &node->groups);
}

static inline void open_groups(test_cluster_t *test, int id)
{
    assert_int_equal(try_open_groups(test, id, disk_open(&test->nodes[id].wal), disk_open(&test->nodes[id].snapshots)),
                     0);
}

static inline void crash_node(test_cluster_t *test, int id)
{
    crash(&test->voting, id);
    test->nodes[id].groups = NULL;
}

static inline void restart_node(test_cluster_t *test, int id)
{
    restart(&test->voting, id);
    open_groups(test, id);
}

static inline cake_group_t *group_on(test_cluster_t *test, int id, const char *name)
{
    cake_group_t *group;
    assert_int_equal(cake_group_open(test->nodes[id].groups, name, "tally", NULL, &group), 0);
    return group;
}

/* Returns the count in the result, or the error. */
static inline int64_t number_of(int err, cake_doc_t **result)
{
    int64_t number = err;
    if (err == 0)
        memcpy(&number, cake_doc_value(*result).data, sizeof number);
    cake_doc_free(*result);
    return number;
}

static inline int64_t add_to(test_cluster_t *test, int id, const char *name)
{
    cake_doc_t *result;
    return number_of(cake_group_submit(group_on(test, id, name), "add", 3, &result), &result);
}

static inline int64_t add(test_cluster_t *test, int id)
{
    return add_to(test, id, "g");
}

static inline void add_until(test_cluster_t *test, int id, int64_t total)
{
    for (int64_t count = 0; count < total;) {
        count = add(test, id);
        assert_in_range(count, 1, total);
    }
}

static inline int64_t count_on(test_cluster_t *test, int id)
{
    cake_doc_t *result;
    return number_of(cake_group_query(group_on(test, id, "g"), NULL, 0, &result), &result);
}

static inline void keep_state(const cake_group_state_t *state, void *out)
{
    if (strcmp(state->name, "g") == 0)
        *(cake_group_state_t *)out = *state;
}

static inline cake_group_state_t replica_on(test_cluster_t *test, int id)
{
    cake_group_state_t state = {.err = CAKE_ENOTFOUND};
    assert_int_equal(cake_groups_list(test->nodes[id].groups, keep_state, &state), 0);
    return state;
}

static inline cake_groups_stats_t stats_on(test_cluster_t *test, int id)
{
    cake_groups_stats_t stats = CAKE_GROUPS_STATS_INIT;
    assert_int_equal(cake_groups_stats(test->nodes[id].groups, &stats), 0);
    return stats;
}

/* Writes a descriptor of "g" that has no replicas into the register. Its only first member is this node. A rescue can
 * bring back such a descriptor, if the surviving acceptors hold the losing proposal of a concurrent creation. */
static inline void write_unstarted_descriptor(test_cluster_t *test, int id)
{
    cake__group_descriptor_t descriptor = {.id = 77,
                                           .name = cake__slice_str("g"),
                                           .kind = cake__slice_str("tally"),
                                           .replicas = 3,
                                           .config = {.old_voters = 1, .new_voters = 1}};
    cake__buf_t value = {.alloc = &cake__libc_alloc};
    (void)cake__raft_config_add(&descriptor.config, (uint16_t)id, test->nodes[id].groups->wal->position.storage);
    cake__group_descriptor_encode(&descriptor, &value);
    cake_registers_t *registers = test->voting.nodes[id].registers;
    assert_int_equal(cake_register_put(registers, CAKE__GROUPS, cake_key_str("g"), value.data, value.len, NULL), 0);
    cake__buf_free(&value);
}

static inline void assert_three_healthy_voters(test_cluster_t *test, int id)
{
    const cake_group_state_t state = replica_on(test, id);
    assert_int_equal(state.err, 0);
    assert_int_equal(state.member_count, 3);
    assert_int_equal(state.applied_index, state.last_index);
    for (size_t i = 0; i < state.member_count; i++)
        assert_true(state.members[i].is_voter && state.members[i].is_reachable);
}

/* Creates the group "g" on nodes 1 to 3, with node 1 as its leader. Further nodes do not open their groups. */
static inline void test_open(test_cluster_t *test, int count)
{
    voting_open(&test->voting, count);
    for (int id = 1; id <= 3; id++)
        open_groups(test, id);
    wait_ms(test, 3000);
    assert_int_equal(cake_group_transfer(group_on(test, 1, "g"), 1), 0);
}

static inline void erase_log_row(test_cluster_t *test, int id, uint64_t number)
{
    uint8_t key[8];
    cake__store_be(key, number, sizeof key);
    const cake_write_t write = cake__group_row_write(CAKE__WAL, cake__slice(key, sizeof key), cake__slice(NULL, 0));
    cake_storage_t *storage = test->nodes[id].wal.storage;
    assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.writes = &write, .write_count = 1}), 0);
}

static inline void test_close(test_cluster_t *test)
{
    voting_close(&test->voting);
    for (int id = 1; id <= CLUSTER_MAX; id++) {
        disk_lose(&test->nodes[id].wal);
        disk_lose(&test->nodes[id].snapshots);
    }
}

#endif
