/* A simulated cluster whose nodes have registers, on storages that have lanes and outlive their nodes. */
#ifndef CAKE_REGISTER_CLUSTER_TEST_H
#define CAKE_REGISTER_CLUSTER_TEST_H

#include "register/registers.h"
#include "store/cluster_test.h"

#define PATIENCE_MS 6000u

typedef struct voting {
    cluster_t cluster;
    cake_registers_options_t options;
    bool has_repair; /* Most tests need acceptors that stay different, so repair passes are off by default. */
    struct voting_node {
        refusing_t refusing;
        cake_storage_t *storage;
        cake_registers_t *registers;
    } nodes[CLUSTER_MAX + 1];
    unsigned variant; /* Each variant of the cluster makes other random choices. */
} voting_t;

static inline void keep_open(cake_storage_t *storage)
{
    (void)storage;
}

static inline void lose_disk(voting_t *voting, int id)
{
    struct voting_node *node = &voting->nodes[id];
    if (node->storage != NULL)
        node->refusing.inner->close(node->storage);
    node->storage = NULL;
}

static inline void make_disk(voting_t *voting, int id)
{
    struct voting_node *node = &voting->nodes[id];
    assert_int_equal(cake_memory_open(&node->storage), 0);
    refuse_documents(node->storage, &node->refusing, 0);
    node->refusing.ops.flags &= ~CAKE_STORAGE_INLINE;
    node->refusing.ops.close = keep_open;
}

static inline void open_registers(voting_t *voting, int id)
{
    struct voting_node *node = &voting->nodes[id];
    cake_registers_options_t options = voting->options;
    options.store = voting->cluster.members[id].store;
    if (node->storage == NULL)
        make_disk(voting, id);
    assert_int_equal(cake_registers_open(voting->cluster.members[id].node, node->storage, &options, &node->registers),
                     0);
    node->registers->is_repair_disabled = !voting->has_repair;
}

static inline void pass_ms(voting_t *voting, uint64_t ms)
{
    cake__world_run_for(voting->cluster.world, ms * CAKE_NS_PER_MS);
}

static inline uint64_t now_ms(const voting_t *voting)
{
    return cake__world_now_ns(voting->cluster.world) / CAKE_NS_PER_MS;
}

static inline void crash(voting_t *voting, int id)
{
    cluster_crash(&voting->cluster, id);
    voting->nodes[id].registers = NULL;
}

static inline void restart(voting_t *voting, int id)
{
    cluster_start(&voting->cluster, id);
    open_registers(voting, id);
    pass_ms(voting, 3000);
}

/* They have no acceptors yet. */
static inline void voting_begin(voting_t *voting, int count, const char *const *data_centers)
{
    voting->options.size = sizeof voting->options;
    voting->options.patience_ms += voting->options.patience_ms == 0 ? PATIENCE_MS : 0;
    cluster_open(&voting->cluster, count, 1 + voting->variant, data_centers);
    for (int id = 1; id <= count; id++)
        open_registers(voting, id);
    pass_ms(voting, 1000);
}

static inline int change_to(voting_t *voting, int id, const char *digits)
{
    uint16_t ids[CAKE_ACCEPTORS_MAX];
    for (size_t i = 0; digits[i] != 0; i++)
        ids[i] = (uint16_t)(digits[i] - '0');
    return cake_registers_change(voting->nodes[id].registers, ids, strlen(digits), NULL);
}

/* The acceptors are 1, 2 and 3. */
static inline void voting_open(voting_t *voting, int count)
{
    voting_begin(voting, count, NULL);
    assert_int_equal(change_to(voting, 1, "123"), 0);
    pass_ms(voting, 1000);
}

static inline void voting_close(voting_t *voting)
{
    cluster_close(&voting->cluster);
    for (int id = 1; id <= CLUSTER_MAX; id++)
        lose_disk(voting, id);
}

static inline cake_registers_state_t state_of(voting_t *voting, int id)
{
    cake_registers_state_t state = CAKE_REGISTERS_STATE_INIT;
    assert_int_equal(cake_registers_state(voting->nodes[id].registers, &state), 0);
    return state;
}

static inline int put_if(voting_t *voting, int id, const char *key, const char *value, uint64_t expected,
                         uint64_t *version)
{
    return cake_register_put_if(voting->nodes[id].registers, "ks", cake_key_str(key), value, strlen(value), expected,
                                version);
}

/* value NULL: there is none. */
static inline void assert_register(voting_t *voting, int id, const char *key, const char *value)
{
    cake_doc_t *doc;
    assert_int_equal(cake_register_get(voting->nodes[id].registers, "ks", cake_key_str(key), &doc),
                     value == NULL ? CAKE_ENOTFOUND : 0);
    if (value != NULL)
        assert_string_equal(cake_doc_value(doc).data, value);
    cake_doc_free(doc);
}

#endif
