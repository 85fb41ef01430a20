/* These tests send commands to a sharded database through the routes of node 1. */
#include <datacake/cluster.h>

#include "resp/modes/consistent/routing/route_parts.h"
#include "resp/modes/consistent/site_test.h"

#define KEYS "abcdefgh" /* Each of three shards owns at least one of these keys. */

typedef struct {
    pipeline_t pipeline;
    cake__routing_t *route;
    unsigned waits;
} routed_t;

static void keep_routed_result(int err, cake_slice_t bytes, void *arg)
{
    routed_t *routed = arg;
    keep_result(err, bytes, &routed->pipeline);
    routed->waits = routed->route->waits;
    cake__route_release(routed->route);
}

static void start_route(void *arg)
{
    routed_t *routed = arg;
    const cake__route_caller_t caller = {.fn = keep_routed_result, .arg = routed};
    pipeline_t *pipeline = &routed->pipeline;
    assert_int_equal(cake__route_start(&pipeline->server->consistent, &pipeline->item, &caller, &routed->route), 0);
}

static pipeline_t route_item(site_t *site, cake__item_t item)
{
    routed_t routed = {{.server = server_on(site, 1), .item = item}};
    cake_post_t post = {.fn = start_route, .arg = &routed};
    routed.pipeline.item.protocol = 2;
    server_on(site, 1)->store->env->ops->post(server_on(site, 1)->store->env, &post);
    while (!routed.pipeline.is_done)
        wait_ms(&site->test, 1);
    assert_int_equal(routed.pipeline.err, 0);
    return routed.pipeline;
}

/* The words of the command are separated by single spaces. */
static pipeline_t route_command(site_t *site, const char *command)
{
    cake__buf_t body = {.alloc = server_on(site, 1)->alloc};
    const cake__reply_t to = {&body, 2};
    size_t count = 1;
    for (const char *at = command; *at != 0; at++)
        count += *at == ' ';
    cake__reply_array(&to, count);
    for (size_t at = 0; count-- > 0; at += strcspn(command + at, " ") + 1)
        cake__reply_bulk(&to, cake__slice(command + at, strcspn(command + at, " ")));
    const pipeline_t pipeline =
        route_item(site, (cake__item_t){CAKE__ITEM_COMMANDS, .count = 1, .body = cake__buf_slice(&body)});
    cake__buf_free(&body);
    return pipeline;
}

static void assert_routed(site_t *site, const char *command, const char *reply)
{
    assert_string_equal(route_command(site, command).reply, reply);
}

static void store_setting(site_t *site, unsigned setting, uint64_t value)
{
    cake__buf_t body = {.alloc = server_on(site, 1)->alloc};
    cake__put_varint(&body, setting);
    cake__put_varint(&body, value);
    (void)route_item(site, (cake__item_t){CAKE__ITEM_SETTINGS, .body = cake__buf_slice(&body)});
    cake__buf_free(&body);
}

static void open_three_shards(site_t *site)
{
    *site = (site_t){.is_sharded = true};
    open_site(site);
    wait_ms(&site->test, 15000);
}

static void drain_others(site_t *site, bool is_drained)
{
    for (int id = 2; id <= NODES; id++)
        assert_int_equal(cake_groups_drain(site->test.nodes[id].groups, is_drained), 0);
    wait_ms(&site->test, 30000);
}

static void new_nodes_cause_no_evictions(void **state)
{
    site_t site;
    char command[64];
    open_three_shards(&site);
    drain_others(&site, true);
    assert_int_equal(server_on(&site, 1)->consistent.sharding.plan.memory_share, 1);
    store_setting(&site, CAKE__SETTING_POLICY, (uint64_t)cake__arg_index(S("allkeys-lru"), cake__eviction_policies));
    store_setting(&site, CAKE__SETTING_MAX_MEMORY, 2000000);
    for (int i = 0; i < 100; i++) {
        (void)snprintf(command, sizeof command, "SETRANGE key:%d 9999 x", i);
        assert_routed(&site, command, ":10000\r\n");
    }
    drain_others(&site, false);
    assert_int_equal(server_on(&site, 1)->consistent.sharding.plan.memory_share, 3);
    assert_routed(&site, "DBSIZE", ":100\r\n");
    test_close(&site.test);
}

static int operate(site_t *site, cake_cluster_operation_t operation, cake_cluster_outcome_t *outcome)
{
    operation.size = sizeof operation;
    *outcome = (cake_cluster_outcome_t){.size = sizeof *outcome};
    return cake_cluster_operate(site->test.voting.cluster.members[1].node, &operation, outcome);
}

/* With two replicas, each of three nodes has two thirds of the data, and each of two nodes would have all of it. */
static void a_drain_checks_the_memory_of_the_remaining_nodes(void **state)
{
    cake_cluster_operation_t drain = {.action = CAKE_CLUSTER_FORGET, .node_id = 3, .drain = true};
    cake_cluster_outcome_t outcome;
    site_t site;
    char command[64];
    open_three_shards(&site);
    assert_int_equal(operate(&site, (cake_cluster_operation_t){.action = CAKE_CLUSTER_REPLICAS, .count = 2}, &outcome),
                     0);
    for (int i = 0; i < 100; i++) {
        (void)snprintf(command, sizeof command, "SETRANGE key:%d 9999 x", i);
        assert_routed(&site, command, ":10000\r\n");
    }
    store_setting(&site, CAKE__SETTING_MAX_MEMORY, 900000);
    wait_ms(&site.test, 10000);
    assert_int_equal(operate(&site, drain, &outcome), CAKE_ECONFLICT);
    assert_false(outcome.needs_confirm);
    assert_non_null(strstr(outcome.message, "but maxmemory is 0.9 MiB"));
    drain.confirm = true;
    assert_int_equal(operate(&site, drain, &outcome), CAKE_ECONFLICT);
    drain.confirm = false;
    assert_false(cake__is_departing(site.test.voting.nodes[1].registers, 3));
    store_setting(&site, CAKE__SETTING_MAX_MEMORY, 2000000);
    wait_ms(&site.test, 3000);
    assert_int_equal(operate(&site, drain, &outcome), 0);
    assert_routed(&site, "DBSIZE", ":100\r\n");
    test_close(&site.test);
}

static uint16_t leader_of(const cake__sharding_t *sharding, char tag)
{
    const uint16_t owner = sharding->maps.dbs[0]->owners[cake__bucket_of(cake__slice(&tag, 1))];
    return cake__plan_find(&sharding->plan, owner)->members[0];
}

static void a_bucket_moves_while_its_large_key_is_renamed(void **state)
{
    site_t site;
    char command[64], reply[32];
    open_three_shards(&site);
    const cake__sharding_t *sharding = &server_on(&site, 1)->consistent.sharding;
    const char *tag = KEYS;
    while (leader_of(sharding, *tag) != NODES)
        tag++;
    (void)snprintf(command, sizeof command, "SETRANGE {%c}0 3000000 x", *tag);
    assert_routed(&site, command, ":3000001\r\n");
    assert_int_equal(cake_groups_drain(site.test.nodes[NODES].groups, true), 0);
    int round = 0;
    for (; leader_of(sharding, *tag) == NODES; round++) {
        assert_in_range(round, 0, 10000);
        (void)snprintf(command, sizeof command, "RENAME {%c}%d {%c}%d", *tag, round, *tag, round + 1);
        assert_routed(&site, command, "+OK\r\n");
        (void)snprintf(command, sizeof command, "APPEND {%c}%d x", *tag, round + 1);
        (void)snprintf(reply, sizeof reply, ":%d\r\n", 3000002 + round);
        assert_routed(&site, command, reply);
    }
    (void)snprintf(command, sizeof command, "STRLEN {%c}%d", *tag, round);
    assert_routed(&site, command, reply);
    assert_routed(&site, "DBSIZE", ":1\r\n");
    test_close(&site.test);
}

static void cut_off_last_node(site_t *site, bool is_cut)
{
    for (uint32_t id = 1; id < NODES; id++) {
        cake__world_cut(site->test.voting.cluster.world, id, NODES, is_cut);
        cake__world_cut(site->test.voting.cluster.world, NODES, id, is_cut);
    }
}

static void the_share_of_a_node_without_a_shard_is_misplaced(void **state)
{
    site_t site;
    open_three_shards(&site);
    const cake__sharding_t *sharding = &server_on(&site, 1)->consistent.sharding;
    drain_others(&site, true);
    cut_off_last_node(&site, true);
    drain_others(&site, false);
    const size_t shard_count = sharding->plan.count;
    assert_int_equal(sharding->misplaced_buckets, 0);
    cut_off_last_node(&site, false);
    while (sharding->misplaced_buckets == 0)
        wait_ms(&site.test, 10);
    assert_int_equal(sharding->plan.count, shard_count);
    assert_int_equal(sharding->misplaced_buckets, CAKE__BUCKETS / NODES);
    test_close(&site.test);
}

static void a_script_returns_to_all_shards_after_a_flush(void **state)
{
    site_t site;
    char command[64];
    open_three_shards(&site);
    assert_routed(&site, "EVAL return(1) 1 a", ":1\r\n");
    assert_routed(&site, "SCRIPT FLUSH", "+OK\r\n");
    assert_routed(&site, "EVAL return(1) 1 a", ":1\r\n");
    for (const char *key = KEYS; *key != 0; key++) {
        (void)snprintf(command, sizeof command, "EVALSHA 930269f31393d0be681588b6ab08dccee7d6bb67 1 %c", *key);
        assert_routed(&site, command, ":1\r\n");
    }
    test_close(&site.test);
}

static void a_script_that_does_not_compile_is_not_cached(void **state)
{
    site_t site;
    open_three_shards(&site);
    assert_routed(&site, "EVAL ( 1 a",
                  "-ERR Error compiling script (new function): user_script:1: unexpected symbol near '<eof>'\r\n");
    assert_routed(&site, "SCRIPT EXISTS 28ed3a797da3c48c309a4ef792147f3c56cfec40", "*1\r\n:0\r\n");
    test_close(&site.test);
}

static void a_shard_that_has_missed_a_script_receives_the_whole_catalog(void **state)
{
    site_t site;
    char command[64];
    open_three_shards(&site);
    server_on(&site, 1)->consistent.sharding.catalog_version = UINT32_MAX;
    assert_routed(&site, "SCRIPT LOAD return(1)", "$40\r\n930269f31393d0be681588b6ab08dccee7d6bb67\r\n");
    assert_routed(&site, "SCRIPT LOAD return(2)", "$40\r\n572625a1039fb30b308c236ab7091a2bd7724d22\r\n");
    for (const char *key = KEYS; *key != 0; key++) {
        (void)snprintf(command, sizeof command, "EVALSHA 930269f31393d0be681588b6ab08dccee7d6bb67 1 %c", *key);
        assert_routed(&site, command, ":1\r\n");
        (void)snprintf(command, sizeof command, "EVALSHA 572625a1039fb30b308c236ab7091a2bd7724d22 1 %c", *key);
        assert_routed(&site, command, ":2\r\n");
    }
    test_close(&site.test);
}

static void a_copy_into_a_full_shard_fails_with_oom(void **state)
{
    site_t site;
    char command[64];
    open_three_shards(&site);
    assert_routed(&site, "SET source 1", "+OK\r\n");
    store_setting(&site, CAKE__SETTING_MAX_MEMORY, 1);
    for (const char *key = KEYS; *key != 0; key++) {
        (void)snprintf(command, sizeof command, "COPY source %c", *key);
        assert_routed(&site, command, "-" CAKE__OVER_MAXMEMORY "\r\n");
    }
    test_close(&site.test);
}

static void a_key_that_is_too_large_stays_in_its_shard_during_an_upgrade(void **state)
{
    site_t site;
    char command[64];
    open_three_shards(&site);
    const cake__sharding_t *sharding = &server_on(&site, 1)->consistent.sharding;
    const char *target = KEYS;
    while (leader_of(sharding, *target) == leader_of(sharding, 'a'))
        target++;
    CAKE__SHARDS_FOR_EACH(shard, &server_on(&site, leader_of(sharding, 'a'))->consistent.sharding)
    shard->runner->max_string_bytes = CAKE_REDIS_STRING_MAX;
    assert_routed(&site, "SETRANGE a 134217728 x", ":134217729\r\n");
    server_on(&site, 1)->store->node->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_CROSS_SHARD);
    (void)snprintf(command, sizeof command, "RENAME a %c", *target);
    const pipeline_t renamed = route_command(&site, command);
    assert_non_null(strstr(renamed.reply, "bytes, but the limit between shards is 134217728;"));
    assert_routed(&site, "KEYS *", "*1\r\n$1\r\na\r\n");
    assert_routed(&site, "STRLEN a", ":134217729\r\n");
    test_close(&site.test);
}

static void transactions_on_a_hot_key_take_turns(void **state)
{
    enum { CLIENTS = 200 };
    static const char mset[] = "*9\r\n$4\r\nMSET\r\n$1\r\na\r\n$1\r\n1\r\n$1\r\nb\r\n$1\r\n1\r\n"
                               "$1\r\nc\r\n$1\r\n1\r\n$1\r\nd\r\n$1\r\n1\r\n";
    static routed_t routed[CLIENTS];
    static cake_post_t posts[CLIENTS];
    const cake__item_t item = {CAKE__ITEM_COMMANDS, .protocol = 2, .count = 1, .body = cake__slice_str(mset)};
    site_t site;
    unsigned waits = 0;
    open_three_shards(&site);
    for (int i = 0; i < CLIENTS; i++) {
        routed[i] = (routed_t){{.server = server_on(&site, 1 + i % NODES), .item = item}};
        posts[i] = (cake_post_t){.fn = start_route, .arg = &routed[i]};
        cake_env_t *env = routed[i].pipeline.server->store->env;
        env->ops->post(env, &posts[i]);
    }
    for (int i = 0; i < CLIENTS; i++) {
        while (!routed[i].pipeline.is_done)
            wait_ms(&site.test, 1);
        assert_string_equal(routed[i].pipeline.reply, "+OK\r\n");
        waits += routed[i].waits;
    }
    assert_in_range(waits, 1, 20 * CLIENTS); /* Without queues, a transaction retries about 100 times. */
    test_close(&site.test);
}

static void a_shard_that_denies_its_piece_aborts_the_transaction(void **state)
{
    const cake__item_t item = {CAKE__ITEM_TRANSACTION, .count = 2, .user = S("app"),
                               .body = S("GET a\r\nMSET a 1 b 1 c 1 d 1 e 1 f 1 g 1 h 1\r\n")};
    site_t site;
    char hash[CAKE_PASSWORD_HASH_MAX], text[256], message[CAKE_USERS_MESSAGE_MAX];
    assert_int_equal(cake_password_hash(S("secret"), (const uint8_t *)"0123456789abcdef", hash), 0);
    open_three_shards(&site);
    for (int strict_id = 1; strict_id <= NODES; strict_id++) {
        for (int id = 1; id <= NODES; id++) {
            cake_users_t *users;
            (void)snprintf(text, sizeof text, "app %s read write %s", hash, id == strict_id ? "prefix=z" : "");
            assert_int_equal(cake_users_parse(S(text), NULL, &users, message), 0);
            assert_int_equal(cake_redis_set_users(site.redis[id], users), 0);
            cake_users_release(users);
        }
        assert_string_equal(route_item(&site, item).reply,
                            "-ERR the users file no longer allows a write of the transaction; nothing was written\r\n");
        assert_routed(&site, "DBSIZE", ":0\r\n");
    }
    test_close(&site.test);
}

/* With this budget, every command counts as large. */
static void send_routes_to_the_worker(site_t *site)
{
    server_on(site, 1)->consistent.home.runner->loop_budget = 1;
}

static void a_worker_divides_and_merges_large_commands(void **state)
{
    site_t site;
    open_three_shards(&site);
    send_routes_to_the_worker(&site);
    assert_routed(&site, "MSET a 1 b 2 c 3", "+OK\r\n");
    assert_routed(&site, "MGET c b a", "*3\r\n$1\r\n3\r\n$1\r\n2\r\n$1\r\n1\r\n");
    assert_routed(&site, "RENAME a b", "+OK\r\n");
    assert_routed(&site, "DEL a c d", ":1\r\n");
    assert_routed(&site, "KEYS *", "*1\r\n$1\r\nb\r\n");
    test_close(&site.test);
}

static void start_routes_and_stop(void *arg)
{
    routed_t *routed = arg;
    for (int i = 0; i < 2; i++) {
        start_route(&routed[i]);
        assert_non_null(routed[i].route->compute);
    }
    cake__consistent_stop(&routed->pipeline.server->consistent);
    assert_false(routed->pipeline.is_done);
}

static void a_stopping_node_waits_for_the_worker(void **state)
{
    site_t site;
    open_three_shards(&site);
    send_routes_to_the_worker(&site);
    const pipeline_t pipeline = {server_on(&site, 1),
                                 {CAKE__ITEM_COMMANDS, .protocol = 2, .count = 1, .body = S("DEL a b c\r\n")}};
    routed_t routed[] = {{pipeline}, {pipeline}};
    cake_post_t post = {.fn = start_routes_and_stop, .arg = routed};
    pipeline.server->store->env->ops->post(pipeline.server->store->env, &post);
    wait_ms(&site.test, 100);
    assert_int_equal(routed[0].pipeline.err, CAKE_EUNCERTAIN);
    assert_int_equal(routed[1].pipeline.err, CAKE_EUNCERTAIN);
    assert_int_equal(pipeline.server->context.calls, 0);
    test_close(&site.test);
}

/* The planner ignores other nodes during their first 5 seconds, so it assigns only its own node to the first shard. */
static void a_new_shard_has_all_its_voters_from_the_start(void **state)
{
    site_t site = {.is_sharded = true};
    const cake__shard_t *shard = NULL;
    voting_open(&site.test.voting, NODES);
    for (int id = 1; id <= NODES; id++)
        open_redis(&site, id);
    while (shard == NULL || shard->executor.group->id == 0) {
        wait_ms(&site.test, 1);
        shard = cake__shards_find(&server_on(&site, 1)->consistent, 1);
    }
    assert_int_equal(cake__group_describe(shard->executor.group).config.count, NODES);
    test_close(&site.test);
}

static void a_new_shard_waits_for_its_third_voter(void **state)
{
    site_t site;
    open_three_shards(&site);
    const cake__consistent_t *consistent = &server_on(&site, 1)->consistent;
    assert_int_equal(cake_groups_drain(site.test.nodes[2].groups, true), 0);
    wait_ms(&site.test, 30000);
    cut_off_last_node(&site, true);
    wait_ms(&site.test, 10000);
    assert_int_equal(cake_groups_drain(site.test.nodes[2].groups, false), 0);
    wait_ms(&site.test, 10000);
    const cake_group_t *group = cake__shards_find(consistent, NODES + 1)->executor.group;
    assert_int_equal(group->id, 0);
    cut_off_last_node(&site, false);
    wait_ms(&site.test, 15000);
    assert_int_equal(cake__group_describe(group).config.count, NODES);
    test_close(&site.test);
}

static void start_pop(routed_t *routed, cake_post_t *post, site_t *site)
{
    static const char pop[] = "*3\r\n$5\r\nBLPOP\r\n$1\r\na\r\n$1\r\n0\r\n";
    const cake__item_t item = {CAKE__ITEM_COMMANDS, .attempt = CAKE__ATTEMPT_RESUMED, .protocol = 2, .count = 1,
                               .body = cake__slice_str(pop)};
    *routed = (routed_t){{.server = server_on(site, 1), .item = item}};
    *post = (cake_post_t){.fn = start_route, .arg = routed};
    server_on(site, 1)->store->env->ops->post(server_on(site, 1)->store->env, post);
}

/* The shards keep the lock until it expires. */
static void abandon_lock(int err, cake__routing_t *lock, void *arg)
{
    assert_int_equal(err, 0);
    cake__route_release(lock);
}

static void lock_briefly(void *site)
{
    assert_int_equal(cake__shards_lock(&server_on(site, 1)->consistent, 500, abandon_lock, NULL), 0);
}

/* The shard refuses all pops until the lock expires. Without wakeups, each pop retries after a random delay. */
static void check_order_of_woken_clients(bool has_wakeups)
{
    enum { CLIENTS = 5 };
    site_t site;
    routed_t routed[CLIENTS];
    cake_post_t posts[CLIENTS], lock = {.fn = lock_briefly, .arg = &site};
    char reply[32];
    open_three_shards(&site);
    assert_routed(&site, "RPUSH a 0 1 2 3 4", ":5\r\n");
    server_on(&site, 1)->store->node->version.features &= ~((uint64_t)!has_wakeups << CAKE__FEATURE_WAKEUPS);
    server_on(&site, 1)->store->env->ops->post(server_on(&site, 1)->store->env, &lock);
    for (int i = 0; i < CLIENTS; i++) {
        wait_ms(&site.test, 50);
        start_pop(&routed[i], &posts[i], &site);
    }
    wait_ms(&site.test, 2000);
    for (int i = 0; i < CLIENTS; i++) {
        (void)snprintf(reply, sizeof reply, "*2\r\n$1\r\na\r\n$1\r\n%d\r\n", i);
        assert_string_equal(routed[i].pipeline.reply, reply);
    }
    test_close(&site.test);
}

static void woken_clients_keep_their_order_while_their_shard_is_locked(void **state)
{
    check_order_of_woken_clients(true);
    check_order_of_woken_clients(false);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(new_nodes_cause_no_evictions),
        cmocka_unit_test(a_drain_checks_the_memory_of_the_remaining_nodes),
        cmocka_unit_test(a_bucket_moves_while_its_large_key_is_renamed),
        cmocka_unit_test(the_share_of_a_node_without_a_shard_is_misplaced),
        cmocka_unit_test(a_script_returns_to_all_shards_after_a_flush),
        cmocka_unit_test(a_script_that_does_not_compile_is_not_cached),
        cmocka_unit_test(a_shard_that_has_missed_a_script_receives_the_whole_catalog),
        cmocka_unit_test(a_copy_into_a_full_shard_fails_with_oom),
        cmocka_unit_test(a_key_that_is_too_large_stays_in_its_shard_during_an_upgrade),
        cmocka_unit_test(transactions_on_a_hot_key_take_turns),
        cmocka_unit_test(a_new_shard_has_all_its_voters_from_the_start),
        cmocka_unit_test(a_new_shard_waits_for_its_third_voter),
        cmocka_unit_test(woken_clients_keep_their_order_while_their_shard_is_locked),
        cmocka_unit_test(a_shard_that_denies_its_piece_aborts_the_transaction),
        cmocka_unit_test(a_worker_divides_and_merges_large_commands),
        cmocka_unit_test(a_stopping_node_waits_for_the_worker),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
