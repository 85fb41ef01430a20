/* These tests check what an operator reads after a cluster with a sharded keyspace has lost its voters.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "cluster/sharded_test.h"

#include <stdlib.h>

#define SHARDS          256u
#define SLOTS_PER_SHARD (16384u / SHARDS)

typedef struct {
    char text[16384];
} report_t;

/* The continuation of a list joins its first line again. */
static void keep_line(const char *line, void *arg)
{
    report_t *report = arg;
    const size_t len = strlen(report->text);
    (void)snprintf(report->text + len, sizeof report->text - len, "%s", line[0] == ' ' ? line + 1 : line);
}

static void keep_remedy(const cake_finding_t *finding, void *report)
{
    keep_line(finding->code, report);
    keep_line(finding->remedy, report);
}

/* Returns whether the list after the heading, such as "3, 5-9", has the number. */
static bool is_listed(const report_t *report, const char *heading, unsigned number)
{
    const char *at = strstr(report->text, heading);
    assert_non_null(at);
    at += strlen(heading);
    for (char *end;; at = end + strlen(", ")) {
        const unsigned long first = strtoul(at, &end, 10), last = *end == '-' ? strtoul(end + 1, &end, 10) : first;
        if (first <= number && number <= last)
            return true;
        if (*end != ',')
            return false;
    }
}

static void a_plan_names_every_lost_shard_and_its_slots(void **state)
{
    voting_t voting = {0};
    report_t report = {""};
    const cake_cluster_operation_t plan = {sizeof plan, CAKE_CLUSTER_RECOVER, .arg = &report, .on_line = keep_line};
    voting_open(&voting, 3);
    assert_int_equal(create_keyspace(&voting, "ks", SHARDS, 1, NULL), 0);
    await_placement(&voting);
    crash(&voting, 2);
    crash(&voting, 3);
    assert_int_equal(cake_cluster_operate(voting.cluster.members[1].node, &plan, NULL), CAKE_ECONFLICT);
    for (unsigned i = 0; i < SHARDS; i++) {
        const bool is_lost = !cake__shard_is_local(&sharded_at(&voting, 1)->shards[i]);
        assert_int_equal(is_listed(&report, "The last copy of shards ", i), is_lost);
        assert_int_equal(is_listed(&report, "The lost hash slots are ", i * SLOTS_PER_SHARD), is_lost);
        assert_int_equal(is_listed(&report, "The lost hash slots are ", (i + 1) * SLOTS_PER_SHARD - 1), is_lost);
    }
    voting_close(&voting);
}

/* Neither waiting nor `datacake forget` can help without a majority of the voters. */
static void erased_voters_lead_the_operator_to_a_recovery(void **state)
{
    voting_t voting = {0};
    cake_health_t health = CAKE_HEALTH_INIT;
    report_t report = {""};
    voting_open(&voting, 3);
    assert_int_equal(create_keyspace(&voting, "ks", 1, 3, NULL), 0);
    await_placement(&voting);
    for (int id = 2; id <= 3; id++) {
        crash(&voting, id);
        cake_storage_close(voting.cluster.members[id].storage);
        voting.cluster.members[id].storage = NULL;
        lose_disk(&voting, id);
    }
    restart(&voting, 2);
    restart(&voting, 3);
    pass_ms(&voting, 30000);
    assert_int_equal(cake_cluster_health(voting.cluster.members[2].node, &health, keep_remedy, &report), 0);
    assert_non_null(strstr(report.text, "shard_unavailable"));
    assert_null(strstr(report.text, "datacake forget"));
    assert_non_null(strstr(health.signals[CAKE_SIGNAL_READY].why, "needs a majority of the voters"));
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_plan_names_every_lost_shard_and_its_slots),
        cmocka_unit_test(erased_voters_lead_the_operator_to_a_recovery),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
