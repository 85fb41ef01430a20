/* These helpers of inventory_test.c create a Raft group, and inject crashes and losses of the registers. */
#ifndef CAKE_GROUP_INVENTORY_INVENTORY_TEST_H
#define CAKE_GROUP_INVENTORY_INVENTORY_TEST_H

#include "group/cluster_test.h"

/* Creates "g" with 5 commands on nodes 1 to 3. The last node is the only acceptor, and all nodes host groups. */
static inline void open_with_one_acceptor(test_cluster_t *test, int count)
{
    const char last[] = {(char)('0' + count), 0};
    test->voting.options.is_manual = true;
    test_open(test, count);
    assert_int_equal(change_to(&test->voting, 1, last), 0);
    add_until(test, 1, 5);
    for (int id = 4; id <= count; id++)
        open_groups(test, id);
    wait_ms(test, 3000);
}

/* The node loses its registers, and the rescue leaves them empty. */
static inline void lose_registers(test_cluster_t *test, int id)
{
    crash_node(test, id);
    lose_disk(&test->voting, id);
    restart_node(test, id);
    assert_int_equal(cake_registers_rescue(test->voting.nodes[id].registers, NULL), 0);
}

static inline void crash_replicas(test_cluster_t *test)
{
    for (int id = 1; id <= 3; id++)
        crash_node(test, id);
    wait_ms(test, 20000);
}

#endif
