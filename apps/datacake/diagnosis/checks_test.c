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
    expect(cluster_with("{'groups':{'g':{'leader':2,'members':[{'id':1,'is_voter':true,'is_reachable':true},"
                        "{'id':2,'is_voter':true,'is_reachable':true},"
                        "{'id':3,'is_voter':true,'is_reachable':true,'lag':20000}]}}}"),
           "warning", "Node 3 lags 20000 log entries behind the leader of group g.");
}

/* Frees the cluster, and compares the action of the last finding. */
static void expect_action(test_cluster_t cluster, const char *action)
{
    json_t *diagnosis = checks_run(&(survey_t){.nodes = cluster.nodes, .count = 3, .local = &cluster.nodes[0]});
    const json_t *findings = json_object_get(diagnosis, "findings");
    assert_string_equal(text_of(json_array_get(findings, json_array_size(findings) - 1), "action"), action);
    json_decref(diagnosis);
    for (size_t i = 0; i < 3; i++)
        json_decref(cluster.nodes[i].report);
}

static void the_advice_depends_on_whether_the_node_of_an_acceptor_is_up(void **state)
{
    static const char report[] = "{'registers':{'acceptors':3,'down':[3]}}";
    expect_action(cluster_with(report),
                  "Read the log of node 3, or choose other acceptors with: datacake acceptors --set auto");
    test_cluster_t cluster = cluster_with(report);
    cluster.nodes[2].outcome = SURVEY_DOWN;
    expect_action(cluster, "Start node 3, or add a node that can become an acceptor.");
}

static void split_lost_and_diverged_databases_are_reported(void **state)
{
    expect(cluster_with("{'groups':{'g':{'is_split':true,'why':'The name has two groups.'}}}"), "critical",
           "Group g is split: it was created twice, so its replicas on node 2 reject writes, and reads depend on the "
           "node.");
    expect(cluster_with("{'groups':{'g':{'members':[{'id':1,'is_voter':true}]}}}"), "critical",
           "Group g has no leader and is unavailable, because its data on node 1 is lost, damaged or restored from a "
           "backup.");
    expect(cluster_with("{'group_host':{'has_lost_group':true},'redis':{'is_leaderless':true}}"), "critical",
           "The consistent Redis databases are lost, because no member has a replica of them.");
    expect(cluster_with("{'group_host':{'has_diverged':true}}"), "warning",
           "The replica of the consistent databases on node 2 has differed from the other replicas or from its log.");
    expect_action(cluster_with("{'group_host':{'inventory_delay':'node 4 is down'},'redis':{'is_leaderless':true}}"),
                  "The nodes report: node 4 is down");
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

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_clock_that_differs_from_the_majority_is_blamed),
        cmocka_unit_test(an_older_node_is_only_a_reason_for_advice),
        cmocka_unit_test(resources_are_compared_with_their_limits),
        cmocka_unit_test(lagging_replicas_are_named),
        cmocka_unit_test(the_advice_depends_on_whether_the_node_of_an_acceptor_is_up),
        cmocka_unit_test(split_lost_and_diverged_databases_are_reported),
        cmocka_unit_test(an_open_port_needs_authentication_first_and_then_encryption),
        cmocka_unit_test(a_long_list_of_nodes_is_shortened),
        cmocka_unit_test(nodes_are_named_in_the_order_of_their_ids),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
