/* These tests use the ID of a connection through another node, also while that node is down, silent or old.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/server/ids_test.h"

static void ids_are_unique_grow_and_fit_a_double(void **state)
{
    scene_t *scene = scene_open(state, 2);
    const uint64_t first = id_of(scene_client(scene, 1)), other = id_of(scene_client(scene, 2));
    assert_int_equal(cake__node_of_client(first), 1);
    assert_int_equal(cake__node_of_client(other), 2);
    assert_int_equal(id_of(scene_client(scene, 1)), first + 1);
    assert_true((uint64_t)UINT16_MAX << CAKE__CLIENT_SEQUENCE_BITS < UINT64_C(1) << 53);
}

static void an_id_from_before_a_restart_names_no_stranger(void **state)
{
    scene_t *scene = scene_open(state, 2);
    const uint64_t id = id_of(scene_client(scene, 2));
    cluster_stop(&scene->cluster, 2);
    scene_start(scene, 2);
    scene_pass(scene, 5000);
    client_t *stranger = scene_client(scene, 2);
    assert_answer(scene_client(scene, 1), WITH_ID("CLIENT KILL ID #", id), ":0\r\n");
    assert_answer(stranger, "PING", "+PONG\r\n");
}

static void kill_and_list_apply_their_filters_on_all_nodes(void **state)
{
    scene_t *scene = scene_open(state, 3);
    client_t *admin = scene_client(scene, 1), *near = scene_client(scene, 1), *old = scene_client(scene, 2);
    scene_pass(scene, 100000);
    client_t *named = scene_client(scene, 2), *subscriber = scene_client(scene, 3), *far = scene_client(scene, 3);
    assert_answer(named, "CLIENT SETNAME worker", OK);
    assert_contains(subscriber, "SUBSCRIBE news", "subscribe");
    assert_contains(admin, "CLIENT LIST", "name=worker");
    assert_contains(admin, WITH_ID("CLIENT LIST ID 5 #", id_of(named)), "name=worker");
    assert_answer(admin, "CLIENT LIST NAME worker LADDR 10.0.0.3:6379", "$0\r\n\r\n");
    assert_answer(admin, "CLIENT KILL TYPE pubsub", ":1\r\n");
    assert_answer(admin, WITH_ID("CLIENT KILL ID # TYPE pubsub", id_of(named)), ":0\r\n");
    assert_answer(admin, WITH_ID("CLIENT KILL ID #", id_of(named)), ":1\r\n");
    assert_answer(admin, "CLIENT KILL MAXAGE 90 LADDR 10.0.0.2:6379", ":1\r\n");
    scene_pass(scene, 100);
    assert_true(subscriber->is_closed && named->is_closed && old->is_closed && !near->is_closed && !far->is_closed);
    assert_answer(admin, "CLIENT KILL USER default", ":2\r\n");
    (void)scene_client(scene, 2);
    assert_answer(admin, "CLIENT KILL TYPE normal SKIPME no", ":2\r\n");
    assert_true(client_wait(admin, client_is_closed));
}

static cake__session_t *session_of(scene_t *scene, client_t *client)
{
    return &cake__client_find(scene_server(scene, client->node), id_of(client))->session;
}

static void an_address_of_the_own_node_names_no_stranger(void **state)
{
    scene_t *scene = scene_open(state, 2);
    client_t *admin = scene_client(scene, 1), *near = scene_client(scene, 1), *far = scene_client(scene, 2);
    assert_int_equal(cake_addr_parse("127.0.0.1:5000", &session_of(scene, near)->peer), 0);
    assert_int_equal(cake_addr_parse("127.0.0.1:5000", &session_of(scene, far)->peer), 0);
    assert_answer(admin, "CLIENT KILL ADDR 127.0.0.1:5000", ":1\r\n");
    assert_answer(far, "PING", "+PONG\r\n");
    assert_answer(admin, "CLIENT KILL 127.0.0.1:5000", OK);
    assert_true(client_wait(far, client_is_closed));
    assert_answer(admin, "CLIENT KILL 127.0.0.1:5000", "-ERR No such client\r\n");
}

static void unblock_reaches_another_node(void **state)
{
    scene_t *scene = scene_open(state, 2);
    client_t *admin = scene_client(scene, 1), *worker = scene_client(scene, 2);
    const uint64_t id = id_of(worker);
    assert_answer(admin, WITH_ID("CLIENT UNBLOCK #", id), ":0\r\n");
    say(worker, "BLPOP jobs 0\r\nBLPOP jobs 0\r\n");
    scene_pass(scene, 100);
    assert_answer(admin, WITH_ID("CLIENT UNBLOCK #", id), ":1\r\n");
    assert_heard(worker, "*-1\r\n");
    scene_pass(scene, 100);
    assert_answer(admin, WITH_ID("CLIENT UNBLOCK # ERROR", id), ":1\r\n");
    assert_heard(worker, "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n");
}

static void a_transaction_reaches_other_nodes_only_if_it_runs(void **state)
{
    scene_t *scene = scene_open(state, 2);
    client_t *admin = scene_client(scene, 1), *first = scene_client(scene, 2), *second = scene_client(scene, 2);
    const uint64_t id = id_of(first);
    assert_answer(admin, "WATCH k\r\nSET k 1", OK OK);
    assert_answer(admin, WITH_ID("MULTI\r\nCLIENT KILL ID #\r\nEXEC", id), OK QUEUED "*-1\r\n");
    assert_answer(first, "PING", "+PONG\r\n");
    assert_answer(admin,
                  WITH_ID("MULTI\r\nCLIENT GETNAME\r\nCLIENT KILL ID #\r\nINCR k\r\nCLIENT KILL TYPE pubsub\r\n"
                          "CLIENT GETNAME\r\nEXEC\r\nECHO after",
                          id),
                  OK QUEUED QUEUED QUEUED QUEUED QUEUED "*5\r\n" NIL ":1\r\n:2\r\n:0\r\n" NIL "$5\r\nafter\r\n");
    assert_answer(
        admin,
        "CLIENT REPLY OFF\r\nMULTI\r\nCLIENT KILL TYPE pubsub\r\nCLIENT KILL TYPE normal\r\nEXEC\r\nCLIENT REPLY ON",
        OK);
    assert_true(client_wait(second, client_is_closed));
}

/* The level fails while the second command of each transaction still waits for a node. */
static void a_transaction_that_misses_its_level_keeps_the_replies_in_order(void **state)
{
    scene_t *scene = scene_open(state, 2);
    client_t *admin = scene_client(scene, 1);
    assert_answer(admin, "SELECT 3", OK);
    cluster_cut_off(&scene->cluster, 2, true);
    say(admin, "MULTI\r\nSET k 1\r\nCLIENT KILL TYPE pubsub\r\nEXEC\r\nECHO after\r\n");
    scene_pass(scene, 40000);
    cake__put_u8(&admin->in, 0);
    const char *error = (const char *)admin->in.data + strlen(OK QUEUED QUEUED);
    assert_memory_equal(error, "-UNCERTAIN", strlen("-UNCERTAIN"));
    assert_string_equal(strchr(error, '\n'), "\n$5\r\nafter\r\n");
}

static void a_silent_or_lost_node_is_named(void **state)
{
    scene_t *scene = scene_open(state, 3);
    client_t *admin = scene_client(scene, 1), *near = scene_client(scene, 2);
    const uint64_t id = id_of(scene_client(scene, 3));
    assert_contains(near, "SUBSCRIBE news", "subscribe");
    cluster_cut_off(&scene->cluster, 3, true);
    assert_answer(admin, "CLIENT KILL TYPE pubsub",
                  "-UNCERTAIN node 3 has not responded; connections closed on the other nodes: 1\r\n");
    scene_pass(scene, 30000);
    assert_contains(admin, WITH_ID("CLIENT KILL ID #", id), "-TRYAGAIN node 3 is down");
    assert_contains(admin, WITH_ID("CLIENT UNBLOCK #", id), "-TRYAGAIN node 3 is down");
    assert_contains(admin, WITH_ID("CLIENT LIST ID #", id), "-TRYAGAIN node 3 is down");
    assert_contains(admin, WITH_ID("CLIENT TRACKING ON REDIRECT #", id), "-TRYAGAIN node 3 is down");
    assert_contains(admin, "CLIENT LIST", "cmd=client|list");
    assert_answer(admin, "CLIENT KILL TYPE pubsub\r\nCLIENT GETREDIR", ":0\r\n:-1\r\n");
}

static void a_request_that_has_timed_out_does_not_run_later(void **state)
{
    scene_t *scene = scene_open(state, 2);
    client_t *admin = scene_client(scene, 1), *target = scene_client(scene, 2);
    const uint64_t id = id_of(target);
    scene_server(scene, 2)->merging.step.is_running = true; /* A long script has this effect. */
    assert_contains(admin, WITH_ID("CLIENT KILL ID #", id), "-UNCERTAIN node 2");
    scene_pass(scene, 100);
    scene_server(scene, 2)->merging.step.is_running = false;
    assert_answer(target, "PING", "+PONG\r\n");
    say(admin, "CLIENT LIST\r\n"); /* The node stops while this command waits. */
}

static int publish_features(void *node)
{
    return cake__features_publish(node);
}

static void an_old_node_is_not_asked(void **state)
{
    scene_t *scene = scene_open(state, 2);
    client_t *admin = scene_client(scene, 1), *old = scene_client(scene, 2);
    cake_node_t *node = scene->cluster.members[2].node;
    assert_answer(admin, "CLIENT KILL ID 7\r\nCLIENT UNBLOCK 7", ":0\r\n:0\r\n");
    node->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_CLIENTS);
    assert_int_equal(cake__run_on_loop(node->env, publish_features, node), 0);
    scene_pass(scene, 5000);
    assert_contains(admin, "CLIENT KILL ID 7", "-ERR node 2 runs an older version");
    assert_contains(admin, "CLIENT TRACKING ON REDIRECT 7", "-ERR node 2 runs an older version");
    assert_answer(admin, "CLIENT KILL TYPE normal", ":0\r\n");
    assert_answer(old, "PING", "+PONG\r\n");
}

static void rights_hold_across_nodes(void **state)
{
    scene_t *scene = *state;
    static const uint8_t salt[CAKE_PASSWORD_SALT_LEN] = {1};
    char hash[CAKE_PASSWORD_HASH_MAX], text[1024], message[CAKE_USERS_MESSAGE_MAX];
    assert_int_equal(cake_password_hash(cake__slice_str("secret"), salt, hash), 0);
    (void)snprintf(text, sizeof text, "root %s admin\nshop %s read write\n", hash, hash);
    assert_int_equal(cake_users_parse(cake__slice_str(text), NULL, &scene->options.users, message), 0);
    scene_open(state, 2);
    client_t *shop = scene_client(scene, 1), *root = scene_client(scene, 2), *colleague = scene_client(scene, 2);
    assert_answer(shop, "AUTH shop secret", OK);
    assert_answer(colleague, "AUTH shop secret", OK);
    assert_answer(root, "AUTH root secret", OK);
    assert_contains(shop, WITH_ID("CLIENT KILL ID #", id_of(root)), "-NOPERM");
    assert_answer(root, "PING", "+PONG\r\n");
    assert_contains(shop, WITH_ID("CLIENT TRACKING ON REDIRECT #", id_of(root)), "another user");
    assert_answer(shop, WITH_ID("CLIENT TRACKING ON REDIRECT #", id_of(colleague)), OK);
    assert_answer(root, "CLIENT KILL USER shop", ":2\r\n");
    cake_users_release(scene->options.users);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        IN_MEMORY(ids_are_unique_grow_and_fit_a_double),
        IN_MEMORY(an_id_from_before_a_restart_names_no_stranger),
        ON_BOTH(kill_and_list_apply_their_filters_on_all_nodes),
        IN_MEMORY(an_address_of_the_own_node_names_no_stranger),
        ON_BOTH(unblock_reaches_another_node),
        ON_BOTH(a_transaction_reaches_other_nodes_only_if_it_runs),
        ON_BOTH(a_transaction_that_misses_its_level_keeps_the_replies_in_order),
        IN_MEMORY(a_silent_or_lost_node_is_named),
        IN_MEMORY(a_request_that_has_timed_out_does_not_run_later),
        IN_MEMORY(an_old_node_is_not_asked),
        IN_MEMORY(rights_hold_across_nodes),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
