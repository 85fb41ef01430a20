/* This header runs recoveries in a simulated cluster that has a store, registers and a group. */
#ifndef CAKE_CLUSTER_OPERATIONS_RECOVER_TEST_H
#define CAKE_CLUSTER_OPERATIONS_RECOVER_TEST_H

#include "group/cluster_test.h"

#include <datacake/cluster.h>

#define DEATH_MS  20000u /* Gossip has declared a crashed node dead after this time. */
#define SETTLE_MS 6000u

typedef struct {
    int err; /* This is 1 while the operation runs. */
    cake_cluster_outcome_t outcome;
    char lines[8192];
} recovery_run_t;

static inline cake_node_t *node_of(test_cluster_t *test, int id)
{
    return test->voting.cluster.members[id].node;
}

static inline void keep_outcome(int err, const cake_cluster_outcome_t *outcome, void *arg)
{
    recovery_run_t *run = arg;
    run->err = err;
    run->outcome = *outcome;
}

static inline void keep_line(const char *line, void *arg)
{
    recovery_run_t *run = arg;
    const size_t len = strlen(run->lines);
    (void)snprintf(run->lines + len, sizeof run->lines - len, "%s\n", line);
}

static inline void start_recovery(test_cluster_t *test, int id, bool confirm, uint64_t keep_id, recovery_run_t *run)
{
    const cake_cluster_operation_t operation = {.size = sizeof operation,
                                                .action = CAKE_CLUSTER_RECOVER,
                                                .confirm = confirm,
                                                .keep_id = keep_id,
                                                .timeout_ms = 60000,
                                                .on_line = keep_line,
                                                .arg = run};
    *run = (recovery_run_t){.err = 1};
    assert_int_equal(cake_cluster_operate_async(node_of(test, id), &operation, keep_outcome, run), 0);
}

static inline void assert_outcome(test_cluster_t *test, const recovery_run_t *run, int err, const char *text)
{
    while (run->err == 1)
        wait_ms(test, 1);
    if (run->err != err || strstr(run->outcome.message, text) == NULL)
        fail_msg("expected %d and \"%s\", but got %d and \"%s\"", err, text, run->err, run->outcome.message);
}

static inline recovery_run_t recover(test_cluster_t *test, int id, bool confirm, uint64_t keep_id, int err,
                                     const char *text)
{
    recovery_run_t run;
    start_recovery(test, id, confirm, keep_id, &run);
    assert_outcome(test, &run, err, text);
    return run;
}

static inline void open_with_data(test_cluster_t *test, int count)
{
    test_open(test, count);
    add_until(test, 1, 5);
    assert_int_equal(put_if(&test->voting, 1, "lock", "held", 0, NULL), 0);
    assert_int_equal(put_text(&test->voting.cluster, 1, "doc", "old", CAKE_ALL), 0);
    wait_ms(test, 1000);
}

static inline void crash_nodes(test_cluster_t *test, int first, int last)
{
    for (int id = first; id <= last; id++)
        crash_node(test, id);
}

#endif
