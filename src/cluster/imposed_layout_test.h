/* Four simulated nodes with one shard of the keyspace "ks", and with a test in place of the planner. */
#ifndef CAKE_CLUSTER_IMPOSED_LAYOUT_TEST_H
#define CAKE_CLUSTER_IMPOSED_LAYOUT_TEST_H

#include "cluster/sharded_test.h"

static inline void open_without_planner(voting_t *voting)
{
    sharded_open(voting, 4, 1, 3, NULL);
    for (int id = 1; id <= 4; id++)
        assert_int_equal(cake_registers_close(voting->nodes[id].registers), 0);
}

typedef struct {
    cake_store_t *store;
    cake_slice_t bytes;
    const char *method;
} message_t;

static inline int adopt_plan(void *arg)
{
    const message_t *message = arg;
    return cake__plan_adopt(message->store, message->bytes);
}

/* Tells the nodes a new layout of the only shard. All strings consist of node IDs. */
static inline void impose(voting_t *voting, const char *nodes, cake__move_phase_t phase, const char *current,
                          const char *next, const char *former)
{
    cake__layout_t layout = {.phase = phase};
    for (int id = 1; id <= 4; id++) {
        const cake__store_sharding_t *sharding = store_at(voting, id)->sharding;
        const uint8_t flags = (strchr(current, '0' + id) != NULL ? CAKE__MEMBER_CURRENT : 0) |
                              (strchr(next, '0' + id) != NULL ? CAKE__MEMBER_NEXT : 0);
        if (flags != 0 || strchr(former, '0' + id) != NULL)
            layout.members[layout.count++] =
                (cake__shard_member_t){sharding->disk, sharding->zone, (uint16_t)id, flags};
        layout.epoch = cake__max_u64(layout.epoch, sharding->version + 1);
    }
    const cake__store_plan_t plan = {layout.epoch, &sharded_at(voting, 1)->definition, 1, &layout, 1};
    cake__buf_t bytes = {.alloc = &cake__libc_alloc};
    cake__store_plan_encode(&plan, &bytes);
    for (; *nodes != '\0'; nodes++) {
        message_t message = {.store = store_at(voting, *nodes - '0'), .bytes = cake__buf_slice(&bytes)};
        assert_int_equal(cake__store_run(message.store, adopt_plan, &message), 0);
    }
    cake__buf_free(&bytes);
}

/* Separates these nodes from the other nodes, and repairs all other links. */
static inline void split_off(voting_t *voting, const char *nodes)
{
    for (int a = 1; a <= 4; a++) {
        for (int b = 1; b < a; b++)
            cake__world_cut_both(voting->cluster.world, (uint32_t)a, (uint32_t)b,
                                 (strchr(nodes, '0' + a) == NULL) != (strchr(nodes, '0' + b) == NULL));
    }
}

#endif
