/* This header reads the signals and the findings of the nodes of a simulated cluster. */
#ifndef CAKE_CLUSTER_HEALTH_HEALTH_TEST_H
#define CAKE_CLUSTER_HEALTH_HEALTH_TEST_H

#include <datacake/cluster.h>

#include "group/cluster_test.h"

static inline cake_node_t *node_on(const test_cluster_t *test, int id)
{
    return test->voting.cluster.members[id].node;
}

static inline cake_signal_state_t signal_of(test_cluster_t *test, int id, cake_signal_t signal)
{
    cake_health_t health = CAKE_HEALTH_INIT;
    assert_int_equal(cake_cluster_health(node_on(test, id), &health, NULL, NULL), 0);
    assert_int_equal(health.signals[signal].err != 0, health.signals[signal].why[0] != 0);
    return health.signals[signal];
}

static inline int await_signal(test_cluster_t *test, int id, cake_signal_t signal, uint64_t timeout_ms)
{
    const cake_cluster_operation_t wait = {sizeof wait, CAKE_CLUSTER_WAIT, signal, .timeout_ms = timeout_ms};
    return cake_cluster_operate(node_on(test, id), &wait, NULL);
}

/* The function returns within a millisecond of the first moment at which the node is ready. */
static inline void await_ready(test_cluster_t *test, int id)
{
    const uint64_t deadline_ms = now_ms(&test->voting) + 120000;
    for (cake_signal_state_t state; (state = signal_of(test, id, CAKE_SIGNAL_READY)).err != 0; wait_ms(test, 1)) {
        if (now_ms(&test->voting) > deadline_ms)
            fail_msg("node %d is not ready: %s", id, state.why);
    }
}

static inline void assert_unready(test_cluster_t *test, int id, const char *cause)
{
    const cake_signal_state_t state = signal_of(test, id, CAKE_SIGNAL_READY);
    if (strstr(state.why, cause) == NULL)
        fail_msg("node %d should report \"%s\", but reports \"%s\"", id, cause, state.why);
}

typedef struct {
    const char *code;
    char text[1024]; /* The text has the severity, the cause and the remedy. It is empty if there is no such finding. */
} sought_finding_t;

static inline void keep_finding(const cake_finding_t *finding, void *arg)
{
    static const char *const severities[] = {"critical", "warning", "advice"};
    sought_finding_t *sought = arg;
    assert_true(finding->cause[0] != 0 && finding->remedy[0] != 0);
    if (sought->code == NULL ? finding->severity != CAKE_SEVERITY_ADVICE : strcmp(finding->code, sought->code) == 0)
        snprintf(sought->text, sizeof sought->text, "%s: %s %s", severities[finding->severity], finding->cause,
                 finding->remedy);
}

/* The code NULL stands for any finding but advice. The text NULL means that there must be no such finding. */
static inline void assert_finding(test_cluster_t *test, int id, const char *code, const char *text)
{
    cake_health_t health = CAKE_HEALTH_INIT;
    sought_finding_t sought = {code};
    assert_int_equal(cake_cluster_health(node_on(test, id), &health, keep_finding, &sought), 0);
    if (text == NULL ? sought.text[0] != 0 : strstr(sought.text, text) == NULL)
        fail_msg("node %d should find \"%s\", but finds \"%s\"", id, text == NULL ? "" : text, sought.text);
}

/* Crashes the node, and erases all of its disks. */
static inline void erase_node(test_cluster_t *test, int id)
{
    member_t *member = &test->voting.cluster.members[id];
    crash_node(test, id);
    cake_storage_close(member->storage);
    member->storage = NULL;
    lose_disk(&test->voting, id);
    disk_lose(&test->nodes[id].wal);
    disk_lose(&test->nodes[id].snapshots);
}

/* Starts the store and the registers of a node without letting time pass. */
static inline void start_registers(test_cluster_t *test, int id)
{
    cluster_start(&test->voting.cluster, id);
    open_registers(&test->voting, id);
}

#endif
