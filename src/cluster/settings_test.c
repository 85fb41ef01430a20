/* Tests the replicated settings of for_server.h on three simulated nodes, each of which plays the server. */
#include <stdlib.h>

#include "cluster/settings.h"
#include "register/cluster_test.h"

#define NODES 3

typedef struct {
    cake__cluster_settings_t *settings;
    cake_env_t *env;
    cake_timer_t timer;
    bool is_stuck; /* The node applies nothing, like a server with a full disk. */
    uint64_t revision;
    char body[16];
} server_t;

typedef struct {
    voting_t voting;
    server_t servers[NODES + 1];
} fixture_t;

static int keep_copy(cake__settings_copy_t copy, void *arg)
{
    server_t *server = arg;
    server->revision = copy.revision;
    snprintf(server->body, sizeof server->body, "%.*s", (int)copy.body.len, (const char *)copy.body.data);
    return 0;
}

static void apply(void *arg)
{
    server_t *server = arg;
    if (!server->is_stuck && cake__cluster_settings_read(server->settings, keep_copy, server) == 0)
        assert_int_equal(cake__cluster_settings_confirm(server->settings, server->revision), 0);
}

static void on_changed(void *arg)
{
    server_t *server = arg;
    cake__timer_arm_ms(server->env, &server->timer, 10);
}

static void start_server(fixture_t *fixture, int id)
{
    server_t *server = &fixture->servers[id];
    cake_store_t *store = fixture->voting.cluster.members[id].store;
    const cake__settings_copy_t stored = {server->revision, cake__slice_str(server->body)};
    server->env = store->env;
    server->timer = CAKE_TIMER_INIT(apply, server);
    assert_int_equal(cake__cluster_settings_open(store, stored, on_changed, server, &server->settings), 0);
    apply(server);
}

static int open_fixture(void **state)
{
    fixture_t *fixture = *state = calloc(1, sizeof *fixture);
    voting_open(&fixture->voting, NODES);
    for (int id = 1; id <= NODES; id++)
        start_server(fixture, id);
    return 0;
}

static int close_fixture(void **state)
{
    fixture_t *fixture = *state;
    pass_ms(&fixture->voting, 100);
    for (int id = 1; id <= NODES; id++) {
        cake__cluster_settings_stop(fixture->servers[id].settings);
        cake__cluster_settings_free(fixture->servers[id].settings);
    }
    voting_close(&fixture->voting);
    free(fixture);
    return 0;
}

static void expect_write(fixture_t *fixture, int id, uint64_t base, const char *body, int err, const char *text)
{
    char why[CAKE__CLUSTER_SETTINGS_WHY_TEXT];
    const cake__settings_copy_t next = {base, cake__slice_str(body)};
    assert_int_equal(cake__cluster_settings_write(fixture->servers[id].settings, next, why), err);
    assert_non_null(strstr(why, text));
}

static void expect_everywhere(const fixture_t *fixture, const char *body)
{
    for (int id = 1; id <= NODES; id++)
        assert_string_equal(fixture->servers[id].body, body);
}

static void a_write_from_an_outdated_copy_changes_nothing(void **state)
{
    fixture_t *fixture = *state;
    expect_write(fixture, 1, 0, "first", 0, "");
    expect_everywhere(fixture, "first");
    expect_write(fixture, 2, 0, "second", CAKE_ECONFLICT, "has not run");
    expect_write(fixture, 2, fixture->servers[2].revision, "third", 0, "");
    expect_everywhere(fixture, "third");
}

static void a_write_names_the_node_that_has_not_applied_it(void **state)
{
    fixture_t *fixture = *state;
    fixture->servers[3].is_stuck = true;
    expect_write(fixture, 1, 0, "first", CAKE_EUNCERTAIN, "committed, but node 3");
}

static void a_node_that_was_down_catches_up_but_cannot_write_alone(void **state)
{
    fixture_t *fixture = *state;
    expect_write(fixture, 1, 0, "first", 0, "");
    crash(&fixture->voting, 3);
    expect_write(fixture, 1, fixture->servers[1].revision, "second", 0, "");
    restart(&fixture->voting, 3);
    cluster_cut_off(&fixture->voting.cluster, 3, true);
    start_server(fixture, 3);
    pass_ms(&fixture->voting, 20000);
    expect_write(fixture, 3, fixture->servers[3].revision, "alone", CAKE_ENOTENOUGHNODES, "nothing has changed");
    assert_string_equal(fixture->servers[3].body, "first");
    cluster_cut_off(&fixture->voting.cluster, 3, false);
    pass_ms(&fixture->voting, 20000);
    expect_everywhere(fixture, "second");
}

static int compare_body(cake__settings_copy_t copy, void *body)
{
    return cake__slice_equal(copy.body, cake__slice_str(body)) ? 0 : CAKE_ECONFLICT;
}

/* A backup would otherwise lack the settings that the cluster uses. */
static void a_rescued_register_gets_the_newest_copy_back(void **state)
{
    fixture_t *fixture = *state;
    char body[] = "first";
    assert_int_equal(change_to(&fixture->voting, 1, "3"), 0);
    expect_write(fixture, 1, 0, body, 0, "");
    crash(&fixture->voting, 3);
    lose_disk(&fixture->voting, 3);
    restart(&fixture->voting, 3);
    fixture->servers[3] = (server_t){0};
    start_server(fixture, 3);
    pass_ms(&fixture->voting, 30000);
    assert_int_equal(cake_registers_rescue(fixture->voting.nodes[3].registers, NULL), 0);
    pass_ms(&fixture->voting, 15000);
    assert_int_equal(cake__cluster_settings_read_stored(fixture->voting.nodes[3].storage, compare_body, body), 0);
}

typedef struct {
    cake__settings_write_t write;
    int err;
} rival_t;

static void keep_result(cake__settings_write_t *write, int err)
{
    CAKE_CONTAINER_OF(write, rival_t, write)->err = err;
}

static int start_rival(void *write)
{
    return cake__cluster_settings_start_write(write);
}

static bool is_writing(void *rival)
{
    return ((const rival_t *)rival)->write.config.stage == CAKE__CONFIG_WRITING;
}

/* CAKE_ECONFLICT promises a newer copy, which a stopped node no longer receives. */
static void a_node_that_stops_reports_no_conflict(void **state)
{
    fixture_t *fixture = *state;
    cake__world_t *world = fixture->voting.cluster.world;
    server_t *loser = &fixture->servers[1];
    rival_t rival = {{loser->settings, {0, cake__slice_str("first")}, keep_result}};
    assert_int_equal(change_to(&fixture->voting, 2, "2"), 0);
    cake__world_slow_link(world, 1, 2, 200 * CAKE_NS_PER_MS);
    assert_int_equal(cake__run_on_loop(loser->env, start_rival, &rival.write), 0);
    assert_true(cake__world_run_until(world, is_writing, &rival, cake__world_now_ns(world) + 5 * SECOND_NS));
    cake__cluster_settings_stop(loser->settings);
    expect_write(fixture, 2, 0, "second", 0, "");
    pass_ms(&fixture->voting, 1000);
    assert_int_equal(rival.err, CAKE_ECLOSED);
    cake__cluster_settings_free(loser->settings);
    loser->settings = NULL;
}

static int publish_features(void *node)
{
    return cake__features_publish(node);
}

static void an_old_node_prevents_writes(void **state)
{
    fixture_t *fixture = *state;
    cake_node_t *node = fixture->voting.cluster.members[3].node;
    char why[CAKE__CLUSTER_SETTINGS_WHY_TEXT];
    assert_int_equal(cake__cluster_settings_check_versions(fixture->servers[1].settings, why), 0);
    node->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_SETTINGS);
    assert_int_equal(cake__run_on_loop(node->env, publish_features, node), 0);
    pass_ms(&fixture->voting, 3000);
    expect_write(fixture, 1, 0, "first", CAKE_EVERSION, "node 3");
    expect_everywhere(fixture, "");
    assert_int_equal(cake__cluster_settings_check_versions(fixture->servers[1].settings, why), CAKE_EVERSION);
    assert_non_null(strstr(why, "node 3"));
}

static void only_a_third_value_contests_a_change(void **state)
{
    char why[CAKE__SETTINGS_REASON_TEXT];
    assert_false(cake__setting_is_contested("name", NULL, NULL, "2", why));
    assert_false(cake__setting_is_contested("name", "1", "2", "2", why));
    assert_false(cake__setting_is_contested("name", "1", NULL, NULL, why));
    assert_true(cake__setting_is_contested("name", NULL, "", "2", why));
    assert_true(cake__setting_is_contested("name", "1", NULL, "2", why));
    assert_non_null(strstr(why, "has just changed name"));
}

/* ---- Requests to servers ----------------------------------------------------------------------------------------- */

/* A responder plays the service of a server. It replies after a delay, and may be cut off by the request. */
typedef struct {
    cluster_t *cluster;
    int id;
    bool is_lost;
    uint64_t delay_ms;
    int err;
    cake_timer_t timer;
    cake_rpc_call_t *call;
} responder_t;

static void respond(void *arg)
{
    const responder_t *responder = arg;
    (void)cake_rpc_reply(responder->call, (const char[]){(char)-responder->err, 'n', 'o'}, 3);
}

static void serve_change(cake_rpc_call_t *call, void *arg)
{
    responder_t *responder = arg;
    responder->call = call;
    responder->timer = CAKE_TIMER_INIT(respond, responder);
    cake__timer_arm_ms(responder->cluster->members[responder->id].store->env, &responder->timer, responder->delay_ms);
    if (responder->is_lost)
        cluster_cut_off(responder->cluster, responder->id, true);
}

/* Node 1 is a program. It asks node 2 first, because only that server has a Redis port. */
static void expect_request(fixture_t *fixture, responder_t first, responder_t second, int err, const char *text)
{
    static const cake_rpc_method_t methods[] = {{"change", serve_change, 0}};
    cluster_t *cluster = &fixture->voting.cluster;
    responder_t responders[] = {[2] = first, [3] = second};
    char why[CAKE__SETTINGS_REASON_TEXT] = "";
    bool has_server;
    for (int id = 2; id <= NODES; id++) {
        const cake_rpc_service_t service = {CAKE__SETTINGS_SERVER, methods, 1, &responders[id]};
        responders[id].cluster = cluster;
        responders[id].id = id;
        assert_int_equal(cake_node_add_service(cluster->members[id].node, &service), 0);
        assert_int_equal(cake_node_publish(cluster->members[id].node, service.name, &(uint8_t){id == 2}, 1), 0);
    }
    pass_ms(&fixture->voting, 3000);
    const int result = cake__cluster_settings_ask_servers(cluster->members[1].store, "name", "1", &has_server, why);
    pass_ms(&fixture->voting, first.delay_ms + second.delay_ms + 1);
    for (int id = 2; id <= NODES; id++)
        assert_int_equal(cake_node_remove_service(cluster->members[id].node, CAKE__SETTINGS_SERVER), 0);
    cluster_cut_off(cluster, 2, false);
    assert_non_null(responders[3].call);
    assert_int_equal(result, err);
    assert_non_null(strstr(why, text));
}

static const responder_t lost_server = {.is_lost = true, .delay_ms = 1};

static void a_refusal_after_a_lost_request_leaves_the_outcome_unknown(void **state)
{
    expect_request(*state, lost_server, (responder_t){.err = CAKE_ENOTENOUGHNODES}, CAKE_EUNCERTAIN, "may or may not");
}

static void another_server_completes_a_lost_request(void **state)
{
    expect_request(*state, lost_server, (responder_t){0}, 0, "");
}

static void a_refusal_after_a_stopping_server_is_certain(void **state)
{
    expect_request(*state, (responder_t){.err = CAKE_EUNAVAILABLE}, (responder_t){.err = CAKE_EINVAL}, CAKE_EINVAL,
                   "no");
}

static void all_servers_share_one_time_limit(void **state)
{
    expect_request(*state, (responder_t){.delay_ms = 40000, .err = CAKE_EUNAVAILABLE}, (responder_t){.delay_ms = 40000},
                   CAKE_EUNCERTAIN, "may or may not");
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, open_fixture, close_fixture)
    const struct CMUnitTest tests[] = {
        TEST(a_write_from_an_outdated_copy_changes_nothing),
        TEST(a_write_names_the_node_that_has_not_applied_it),
        TEST(a_node_that_was_down_catches_up_but_cannot_write_alone),
        TEST(a_rescued_register_gets_the_newest_copy_back),
        TEST(a_node_that_stops_reports_no_conflict),
        TEST(an_old_node_prevents_writes),
        cmocka_unit_test(only_a_third_value_contests_a_change),
        TEST(a_refusal_after_a_lost_request_leaves_the_outcome_unknown),
        TEST(another_server_completes_a_lost_request),
        TEST(a_refusal_after_a_stopping_server_is_certain),
        TEST(all_servers_share_one_time_limit),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
