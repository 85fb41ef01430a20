/* These tests feed the checks with surveys of three nodes, to cover thresholds that real processes reach slowly. */
#include "diagnosis/checks.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

typedef struct test_cluster {
    survey_node_t nodes[3];
} test_cluster_t;

/* Returns a healthy cluster in which node 2 has sent this report. The report uses apostrophes for quotation marks. */
static test_cluster_t cluster_with(const char *report)
{
    char text[1024];
    snprintf(text, sizeof text, "%s", report);
    for (char *quote = strchr(text, '\''); quote != NULL; quote = strchr(quote, '\''))
        *quote = '"';
    test_cluster_t cluster;
    for (uint16_t i = 0; i < 3; i++) {
        cluster.nodes[i] = (survey_node_t){.member = {.node_id = (uint16_t)(i + 1), .version = "0.4.0"},
                                           .report = json_loads(i == 1 ? text : "{}", 0, NULL),
                                           .has_clock = true};
        assert_non_null(cluster.nodes[i].report);
    }
    return cluster;
}

/* Frees the cluster. The expected message is that of the only finding, or NULL if there must be no finding. */
static void expect(test_cluster_t cluster, const char *status, const char *message)
{
    json_t *diagnosis = checks_run(&(survey_t){.nodes = cluster.nodes, .count = 3, .local = &cluster.nodes[0]});
    const json_t *findings = json_object_get(diagnosis, "findings");
    assert_string_equal(text_of(json_array_get(findings, 0), "message"), message == NULL ? "-" : message);
    assert_int_equal(json_array_size(findings), message != NULL);
    assert_string_equal(text_of(diagnosis, "status"), status);
    json_decref(diagnosis);
    for (size_t i = 0; i < 3; i++)
        json_decref(cluster.nodes[i].report);
}

static test_cluster_t cluster_with_clocks(int64_t second_ms, int64_t third_ms, uint64_t error_ms)
{
    test_cluster_t cluster = cluster_with("{}");
    cluster.nodes[1].clock_offset_ms = second_ms;
    cluster.nodes[2].clock_offset_ms = third_ms;
    cluster.nodes[2].clock_error_ms = error_ms;
    return cluster;
}

static void the_clock_that_differs_from_the_majority_is_blamed(void **state)
{
    expect(cluster_with_clocks(0, -40000, 0), "warning", "The clock of node 3 is 40 s behind the clock of node 1.");
    expect(cluster_with_clocks(-70000, -70000, 0), "critical",
           "The clock of node 1 is 70 s ahead of the clock of node 2.");
    expect(cluster_with_clocks(0, 6000, 2000), "ok", NULL);
}

static void an_older_node_is_only_a_reason_for_advice(void **state)
{
    test_cluster_t cluster = cluster_with("{}");
    json_decref(cluster.nodes[2].report);
    cluster.nodes[2] = (survey_node_t){.member = {.node_id = 3, .version = "0.3.0"}, .outcome = SURVEY_UNSUPPORTED};
    expect(cluster, "ok", "The nodes run different versions: 0.4.0 on nodes 1 and 2; 0.3.0 on node 3.");
}

static void failed_and_overdue_backups_are_warnings(void **state)
{
    expect(cluster_with("{'backups':{'interval_s':3600,'age_s':9000,'has_failed':false}}"), "ok", NULL);
    expect(cluster_with("{'backups':{'interval_s':3600,'age_s':9002,'has_failed':false}}"), "warning",
           "The backup location of node 2 has no complete backup from the last two intervals.");
    expect(cluster_with("{'backups':{'interval_s':3600,'age_s':10,'has_failed':true}}"), "warning",
           "A scheduled backup has failed on node 2, and no complete backup has followed.");
}

static void resources_are_compared_with_their_limits(void **state)
{
    expect(cluster_with("{'resources':{'disk_free_bytes':107374183,'disk_total_bytes':1073741824}}"), "ok", NULL);
    expect(cluster_with("{'resources':{'disk_free_bytes':94371840,'disk_total_bytes':1073741824}}"), "warning",
           "The disk of node 2 has only 90.0 MiB of 1.0 GiB free (8.8%).");
    expect(cluster_with("{'resources':{'disk_free_bytes':0,'disk_total_bytes':1073741824}}"), "critical",
           "The disk of node 2 has only 0.0 MiB of 1.0 GiB free (0.0%).");
    expect(cluster_with("{'resources':{'disk_free_bytes':42949672960,'disk_total_bytes':1073741824000}}"), "ok",
           "The disk of node 2 has only 40.0 GiB of 1000.0 GiB free (4.0%).");
    expect(cluster_with("{'resources':{'memory_bytes':99614720,'memory_limit_bytes':104857600}}"), "warning",
           "Node 2 uses 95.0 MiB of its memory limit of 100.0 MiB (95%).");
    expect(cluster_with("{'resources':{'open_files':900,'max_files':1024}}"), "warning",
           "Node 2 has 900 open files, and its limit is 1024.");
    expect(cluster_with("{'certificates':{'--tls-ca':1209600,'--tls-cert':-7200}}"), "critical",
           "The certificate in --tls-cert of node 2 expired 2 hours ago.");
}

static void lagging_replicas_are_named(void **state)
{
    expect(cluster_with("{'lag_ms':{'1':15000,'3':16000}}"), "warning",
           "Node 3 lags 16 s behind the writes of node 2, so its local reads are stale.");
}

static void a_lag_with_a_known_cause_does_not_blame_the_disk(void **state)
{
    test_cluster_t cluster = cluster_with(
        "{'findings':[{'check':'node_catching_up','severity':'warning','message':'m','action':'a','is_local':true}]}");
    json_object_set_new(cluster.nodes[0].report, "lag_ms", json_pack("{s:i}", "2", 60000));
    expect(cluster, "warning", "m");
}

#define FINDING "{'findings':[{'check':'c','severity':'critical','nodes':[2],'message':'m','action':'a',"

/* Replaces the report of a node with a copy of the report of node 2. */
static test_cluster_t repeated_on(test_cluster_t cluster, size_t index)
{
    json_decref(cluster.nodes[index].report);
    cluster.nodes[index].report = json_deep_copy(cluster.nodes[1].report);
    return cluster;
}

static void a_shared_problem_is_shown_as_the_local_node_sees_it(void **state)
{
    expect(cluster_with(FINDING "'is_local':false}]}"), "ok", NULL);
    expect(repeated_on(cluster_with(FINDING "'is_local':false}]}"), 0), "critical", "m");
}

static void equal_problems_of_several_nodes_become_one_finding(void **state)
{
    expect(repeated_on(cluster_with(FINDING "'is_local':true}]}"), 2), "critical", "m");
    expect(repeated_on(cluster_with(FINDING "'group':'lost'}]}"), 2), "critical", "m");
}

static void the_replica_with_the_highest_term_speaks_for_its_group(void **state)
{
    static const char report[] = FINDING "'group':'g'}],'groups':{'g':{'term':2}}}";
    for (int term = 1; term <= 3; term += 2) {
        test_cluster_t cluster = cluster_with(report);
        json_decref(cluster.nodes[2].report);
        cluster.nodes[2].report = json_pack("{s:[],s:{s:{s:i}}}", "findings", "groups", "g", "term", term);
        expect(cluster, term == 1 ? "critical" : "ok", term == 1 ? "m" : NULL);
    }
}

#define LEADERLESS                                                                                                     \
    "{'findings':[{'check':'group_no_leader','severity':'critical','action':'a','group':'datacake.shard.1',"

static void a_shard_without_a_leader_is_reported_once(void **state)
{
    static const char remote[] = LEADERLESS "'message':'remote','is_local':true}]}";
    test_cluster_t cluster = repeated_on(cluster_with(remote), 0);
    test_cluster_t replica = cluster_with(LEADERLESS "'message':'cause'}],'groups':{'datacake.shard.1':{'term':2}}}");
    json_object_update(cluster.nodes[2].report, replica.nodes[1].report);
    expect(cluster, "critical", "cause");
    expect(replica, "critical", "cause");
    expect(cluster_with(remote), "critical", "remote");
}

static void the_errors_of_version_0_3_0_are_reported(void **state)
{
    expect(cluster_with("{'store':{'error':-1,'why':'the disk is full'}}"), "warning",
           "Node 2 rejects quorum writes. It reports: the disk is full.");
    expect(cluster_with("{'groups':{'g':{'error':-1,'why':'The log is full.'}}}"), "warning",
           "The replica of group g on node 2 has an error. The log is full.");
}

static void a_diverged_replica_is_reported(void **state)
{
    expect(cluster_with("{'group_host':{'has_diverged':true}}"), "warning",
           "The replica of the consistent databases on node 2 has differed from the other replicas or from its log.");
}

static void an_open_port_needs_authentication_first_and_then_encryption(void **state)
{
    expect(cluster_with("{'configuration':{'other_seeds':2,'ports':{'http':{'address':'0.0.0.0:8001'}}}}"), "warning",
           "The HTTP API lets anyone on the network read and change all data on node 2 (0.0.0.0:8001).");
    expect(cluster_with("{'configuration':{'other_seeds':2,'ports':{'http':{'address':'[::]:8001',"
                        "'is_authenticated':true}}}}"),
           "ok", "The HTTP API receives passwords, tokens and data without TLS on node 2 ([::]:8001).");
}

static void a_long_list_of_nodes_is_shortened(void **state)
{
    node_set_t nodes = {0};
    for (uint16_t id = 65000; id < 65100; id++)
        node_set_add(&nodes, id);
    assert_string_equal(phrase_nodes(&nodes).text,
                        "nodes 65000, 65001, 65002, 65003, 65004, 65005, 65006, 65007 and 92 more");
}

static void nodes_are_named_in_the_order_of_their_ids(void **state)
{
    node_set_t nodes = node_set_of(3);
    node_set_add(&nodes, 1);
    node_set_add(&nodes, 2);
    assert_string_equal(phrase_nodes(&nodes).text, "nodes 1, 2 and 3");
}

/* Only the local node's description of the shards counts. The first shard has these further members. */
static test_cluster_t cluster_with_shard(int misplaced_buckets, const char *members)
{
    char text[512];
    snprintf(text, sizeof text,
             "{'shards':{'misplaced_buckets':%d,'shards':[{'number':0,'leader':1,'bytes':9000000000},"
             "{'number':1,'leader':1,%s},{'number':2,'leader':2,'bytes':1048576},"
             "{'number':3,'leader':3,'bytes':1048576}]}}",
             misplaced_buckets, members);
    test_cluster_t cluster = cluster_with(text);
    json_object_update(cluster.nodes[0].report, cluster.nodes[1].report);
    return cluster;
}

static void blocked_moves_old_locks_and_large_shards_are_reported(void **state)
{
    expect(cluster_with_shard(0, "'bytes':67108864,'oldest_lock_ms':10000,'move':{'target':2}"), "ok", NULL);
    expect(cluster_with_shard(0, "'bytes':104857600"), "warning",
           "Shard 1 has 100.0 MiB, but the shards have 34.0 MiB on average.");
    expect(cluster_with_shard(256, "'bytes':104857600"), "ok", NULL);
    expect(cluster_with_shard(0, "'oldest_lock_ms':12000"), "warning",
           "A transaction has locked keys of shard 1 for 12 seconds, and commands on those keys wait.");
    expect(cluster_with_shard(256, "'move':{'target':2,'blocked_by':'the target has no majority'}"), "warning",
           "Shard 1 cannot move buckets to shard 2, because the target has no majority.");
}

static json_t *finding_of(const char *check, const char *message, const char *action)
{
    return json_pack("{s:s,s:s,s:[i],s:s,s:s}", "check", check, "severity", "critical", "nodes", 3, "message", message,
                     "action", action);
}

/* Returns whether the last finding belongs to the outage. The second one is optional. */
static bool is_folded(const char *cause, json_t *second, json_t *last)
{
    json_t *diagnosis = json_pack("{s:[o,o*,o]}", "findings", finding_of(cause, "cause", "remedy"), second, last);
    assert_true(add_outage(diagnosis));
    const bool is_of_outage = is_so(last, "is_of_outage");
    json_decref(diagnosis);
    return is_of_outage;
}

static void an_outage_takes_only_the_findings_that_its_cause_explains(void **state)
{
    static const char election[] = "An election takes a few seconds.", recovery[] = "run: datacake recover";
    assert_true(is_folded("clock_wrong", NULL, finding_of("node_not_ready", "the clock is ahead", "Fix the cause.")));
    assert_false(is_folded("clock_wrong", NULL, finding_of("node_not_ready", "the node is joining", "Fix the cause.")));
    assert_false(is_folded("clock_wrong", NULL, finding_of("keyspace_closed", "closed", recovery)));
    assert_false(is_folded("node_down", NULL, finding_of("group_no_leader", "no leader", election)));
    assert_true(is_folded("node_down", finding_of("no_quorum", "no majority", recovery),
                          finding_of("group_no_leader", "no leader", election)));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_clock_that_differs_from_the_majority_is_blamed),
        cmocka_unit_test(an_older_node_is_only_a_reason_for_advice),
        cmocka_unit_test(failed_and_overdue_backups_are_warnings),
        cmocka_unit_test(resources_are_compared_with_their_limits),
        cmocka_unit_test(lagging_replicas_are_named),
        cmocka_unit_test(a_lag_with_a_known_cause_does_not_blame_the_disk),
        cmocka_unit_test(a_shared_problem_is_shown_as_the_local_node_sees_it),
        cmocka_unit_test(equal_problems_of_several_nodes_become_one_finding),
        cmocka_unit_test(the_replica_with_the_highest_term_speaks_for_its_group),
        cmocka_unit_test(a_shard_without_a_leader_is_reported_once),
        cmocka_unit_test(the_errors_of_version_0_3_0_are_reported),
        cmocka_unit_test(a_diverged_replica_is_reported),
        cmocka_unit_test(an_open_port_needs_authentication_first_and_then_encryption),
        cmocka_unit_test(blocked_moves_old_locks_and_large_shards_are_reported),
        cmocka_unit_test(a_long_list_of_nodes_is_shortened),
        cmocka_unit_test(nodes_are_named_in_the_order_of_their_ids),
        cmocka_unit_test(an_outage_takes_only_the_findings_that_its_cause_explains),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
