/* These tests use groups through the public API, with real threads, sockets and SQLite.
 *
 * The cases share one cluster and run in order. A node refuses a rescue in its first seconds, so the cases between the
 * restore and the rescue use that time. */
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

#include "disk/dir_test.h"
#include "host.h"

enum { NODES = 3, CALLERS = 4, COMMANDS = 10 };

static host_t hosts[NODES + 1]; /* The index is the node ID. */
static cake__test_dir_t original, backup;

static void start_nodes(const cake__test_dir_t *dir)
{
    const char *cluster_id = strrchr(original.parent, '/') + 1;
    for (int id = 1; id <= NODES; id++)
        host_start(&hosts[id], (uint16_t)id, cluster_id, id == 1 ? NULL : cake_node_address(hosts[1].node), dir->path);
}

static void stop_nodes(void)
{
    for (int id = 1; id <= NODES; id++) {
        hosts[id].apply.is_closed = false;
        hosts[id].save.is_closed = false;
        assert_int_equal(cake_node_stop(hosts[id].node), 0);
    }
}

/* COMMANDS of these commands are enough for a snapshot. */
static void submit_commands(int id, const char *name, int count)
{
    static const char command[1000] = {0};
    for (int i = 0; i < count; i++)
        assert_int_equal(cake_group_submit(host_group(&hosts[id], name), command, sizeof command, NULL), 0);
}

static uint64_t query_count(int id, const char *name)
{
    cake_doc_t *doc;
    uint64_t count;
    assert_int_equal(cake_group_query(host_group(&hosts[id], name), "", 0, &doc), 0);
    memcpy(&count, cake_doc_value(doc).data, sizeof count);
    cake_doc_free(doc);
    return count;
}

/* A transfer is refused while the target is catching up, or while its disk stalls on a busy machine. */
static void make_leader(int id, const char *name)
{
    int err;
    WAIT_UNTIL((err = cake_group_transfer(host_group(&hosts[id], name), (uint16_t)id)) != CAKE_EUNAVAILABLE);
    assert_int_equal(err, 0);
}

static void store_replica(const cake_groups_report_t *report, void *states)
{
    if (report->replica != NULL)
        ((cake_group_state_t *)states)[report->node_id] = *report->replica;
}

/* Waits until the node reports a replica. The strings of the result are no longer valid. */
static cake_group_state_t inspect_replica(int id, const char *name)
{
    cake_group_state_t states[NODES + 1] = {0};
    WAIT_UNTIL(cake_groups_inspect(hosts[1].node, name, store_replica, states) == 0 && states[id].name != NULL);
    return states[id];
}

static int set_up(void **state)
{
    cake__test_dir_make(&original);
    cake__test_dir_make(&backup);
    start_nodes(&original);
    WAIT_UNTIL(cake_registers_change(hosts[1].registers, (const uint16_t[]){1, 2, 3}, NODES, NULL) == 0);
    return 0;
}

static int tear_down(void **state)
{
    stop_nodes();
    cake__test_dir_remove(&original);
    cake__test_dir_remove(&backup);
    return 0;
}

/* This case and the rescue follow docs/operations/groups.md. */
static void restored_replicas_wait_for_a_rescue(void **state)
{
    submit_commands(1, "ledger", COMMANDS);
    for (int id = 1; id <= NODES; id++) {
        if (id == 2) /* The backup of node 1 lacks this command, so a rescue must not start from node 1. */
            submit_commands(id, "ledger", 1);
        WAIT_UNTIL(inspect_replica(id, "ledger").snapshot_index > 0);
        assert_int_equal(cake_groups_backup(hosts[id].groups, backup.path), 0);
    }
    submit_commands(1, "ledger", 1); /* No backup has this command. */
    stop_nodes();
    start_nodes(&backup);
    for (int id = 1; id <= NODES; id++) {
        assert_int_equal(inspect_replica(id, "ledger").err, CAKE_ECORRUPT);
        assert_int_equal(inspect_replica(id, "ledger").leader, 0);
    }
    assert_int_equal(cake_registers_rescue(hosts[1].registers, NULL), 0);
}

static void store_outcome(int err, cake_slice_t result, void *outcome)
{
    atomic_store((atomic_int *)outcome, err);
}

static void a_blocked_apply_causes_a_failover_of_only_its_group(void **state)
{
    static atomic_int outcome = 1;
    make_leader(1, "slow apply");
    make_leader(1, "other");
    hosts[1].apply.is_closed = true;
    assert_int_equal(cake_group_submit_async(host_group(&hosts[1], "slow apply"), "", 0, store_outcome, &outcome), 0);
    WAIT_UNTIL(hosts[1].apply.has_waiter);
    submit_commands(1, "other", COMMANDS);
    WAIT_UNTIL(outcome != 1);
    assert_int_equal(outcome, 0);
    WAIT_UNTIL(inspect_replica(1, "slow apply").err == CAKE_ETIMEDOUT);
    submit_commands(1, "slow apply", COMMANDS);
    WAIT_UNTIL(inspect_replica(1, "other").leader == 1);

    hosts[1].apply.is_closed = false;
    make_leader(1, "slow apply");
    assert_int_equal(query_count(1, "slow apply"), COMMANDS + 1);
}

static void commands_continue_while_a_frozen_view_is_saved(void **state)
{
    for (int id = 1; id <= NODES; id++)
        hosts[id].save.is_closed = true;
    submit_commands(1, "slow save", COMMANDS);
    for (int id = 1; id <= NODES; id++)
        WAIT_UNTIL(hosts[id].save.has_waiter);
    submit_commands(2, "slow save", COMMANDS);
    assert_int_equal(query_count(3, "slow save"), 2 * COMMANDS);
    assert_int_equal(inspect_replica(1, "slow save").snapshot_index, 0);
    for (int id = 1; id <= NODES; id++)
        hosts[id].save.is_closed = false;
    WAIT_UNTIL(inspect_replica(1, "slow save").snapshot_index > 0);
}

static void a_rescue_continues_from_the_newest_backup(void **state)
{
    int newest = 1, err;
    for (int id = 2; id <= NODES; id++) {
        const cake_group_state_t next = inspect_replica(id, "ledger"), best = inspect_replica(newest, "ledger");
        assert_in_range(next.last_term, 1, next.term);
        if (next.last_term != best.last_term ? next.last_term > best.last_term : next.last_index > best.last_index)
            newest = id;
    }
    WAIT_UNTIL((err = cake_group_rescue(host_group(&hosts[newest], "ledger"))) != CAKE_EBUSY);
    assert_int_equal(err, 0);
    submit_commands(newest, "ledger", 1);
    for (int id = 1; id <= NODES; id++)
        WAIT_UNTIL(inspect_replica(id, "ledger").err == 0);
    make_leader(1, "ledger");
    assert_int_equal(query_count(1, "ledger"), COMMANDS + 2);
}

typedef struct {
    cake_groups_t *groups;
    cake_group_t *group;
    atomic_uint acknowledged;
    atomic_uint uncertain;
    atomic_uint unexpected;
} caller_counts_t;

static void *call_until_closed(void *arg)
{
    caller_counts_t *counts = arg;
    cake_groups_stats_t stats = CAKE_GROUPS_STATS_INIT;
    int err = 0;
    while (err == 0) {
        err = cake_group_submit(counts->group, "", 0, NULL);
        counts->acknowledged += err == 0;
        if (err == 0)
            err = cake_group_query(counts->group, "", 0, NULL);
        if (err == 0)
            err = cake_groups_stats(counts->groups, &stats);
    }
    counts->uncertain += err == CAKE_EUNCERTAIN;
    counts->unexpected += err != CAKE_EUNCERTAIN && err != CAKE_ECLOSED;
    return NULL;
}

static void *close_groups(void *groups)
{
    host_check(cake_groups_close(groups), "close the groups");
    return NULL;
}

/* Closing frees the handles. A blocked callback delays that moment until all callers have seen an error. */
static void threads_can_call_while_the_groups_close(void **state)
{
    static atomic_int outcome;
    caller_counts_t counts = {.groups = hosts[1].groups, .group = host_group(&hosts[1], "other")};
    pthread_t callers[CALLERS], closer;
    hosts[1].apply.is_closed = true;
    hosts[1].apply.has_waiter = false;
    assert_int_equal(cake_group_submit_async(host_group(&hosts[2], "slow apply"), "", 0, store_outcome, &outcome), 0);
    WAIT_UNTIL(hosts[1].apply.has_waiter);
    for (int i = 0; i < CALLERS; i++)
        assert_int_equal(pthread_create(&callers[i], NULL, call_until_closed, &counts), 0);
    WAIT_UNTIL(counts.acknowledged >= CALLERS * COMMANDS);
    assert_int_equal(pthread_create(&closer, NULL, close_groups, counts.groups), 0);
    for (int i = 0; i < CALLERS; i++)
        assert_int_equal(pthread_join(callers[i], NULL), 0);
    hosts[1].apply.is_closed = false;
    assert_int_equal(pthread_join(closer, NULL), 0);
    assert_int_equal(counts.unexpected, 0);
    assert_in_range(query_count(2, "other") - COMMANDS, counts.acknowledged, counts.acknowledged + counts.uncertain);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(restored_replicas_wait_for_a_rescue),
        cmocka_unit_test(a_blocked_apply_causes_a_failover_of_only_its_group),
        cmocka_unit_test(commands_continue_while_a_frozen_view_is_saved),
        cmocka_unit_test(a_rescue_continues_from_the_newest_backup),
        cmocka_unit_test(threads_can_call_while_the_groups_close),
    };
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
