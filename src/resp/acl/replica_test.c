/* Tests replicated users through the Redis ports of three simulated nodes. Database 0 is consistent, and node 1 leads
 * it. Database 1 is in mode data. */
#include "resp/modes/consistent/site_test.h"
#include "resp/server/for_server.h"
#include "resp/server/scene_test.h"

#define NOAUTH    "-NOAUTH Authentication required.\r\n"
#define WRONGPASS "-WRONGPASS invalid username-password pair or user is disabled.\r\n"
#define CLIENTS   24

typedef struct {
    site_t site;
    client_t clients[CLIENTS];
    size_t client_count;
} fixture_t;

static int open_fixture(void **state)
{
    fixture_t *fixture = *state = calloc(1, sizeof *fixture);
    open_led_site(&fixture->site);
    return 0;
}

static int close_fixture(void **state)
{
    fixture_t *fixture = *state;
    for (size_t i = 0; i < fixture->client_count; i++)
        client_close(&fixture->clients[i]);
    test_close(&fixture->site.test);
    free(fixture);
    return 0;
}

static site_t *site_of(void **state)
{
    return &((fixture_t *)*state)->site;
}

static cluster_t *cluster_of(void **state)
{
    return &site_of(state)->test.voting.cluster;
}

static void pass(void **state, uint64_t ms)
{
    wait_ms(&site_of(state)->test, ms);
}

static client_t *connect_to(void **state, int id)
{
    fixture_t *fixture = *state;
    assert_true(fixture->client_count < CLIENTS);
    client_open(&fixture->clients[fixture->client_count], cluster_of(state), id);
    return &fixture->clients[fixture->client_count++];
}

static client_t *log_in(void **state, int id, const char *command)
{
    client_t *client = connect_to(state, id);
    assert_answer(client, command, OK);
    return client;
}

static void start_node(void **state, int id)
{
    cluster_start(cluster_of(state), id);
    open_registers(&site_of(state)->test.voting, id);
    open_redis(site_of(state), id);
}

static void lose_node(void **state, int id)
{
    test_cluster_t *test = &site_of(state)->test;
    crash_node(test, id);
    cake_storage_close(cluster_of(state)->members[id].storage);
    cluster_of(state)->members[id].storage = NULL;
    lose_disk(&test->voting, id);
    disk_lose(&test->nodes[id].wal);
    disk_lose(&test->nodes[id].snapshots);
}

/* Gives the node the users of a redis.conf that also has `rename-command FLUSHALL ""`. */
static void configure(void **state, int id, const char *text)
{
    assert_int_equal(cake__redis_set_acl(site_of(state)->redis[id], &(cake__redis_acl_t){text, "-flushall"}), 0);
    pass(state, 10);
}

/* Returns the reply to a command whose reply has one line. The text is valid until the client's next command. */
static const char *ask(client_t *client, const char *line)
{
    say(client, line);
    assert_true(client_wait(client, has_line));
    cake__put_u8(&client->in, 0);
    client->in.len = 0;
    return (const char *)client->in.data;
}

/* ---- Changes ----------------------------------------------------------------------------------------------------- */

static void every_node_enforces_a_change_before_its_reply(void **state)
{
    client_t *admin = connect_to(state, 2), *probe = connect_to(state, 3);
    assert_answer(admin, "ACL SETUSER shop on >old ~* +@all -@admin", OK);
    for (int id = 1; id <= NODES; id++)
        assert_true(cluster_of(state)->members[id].store->local_state.len > 0);
    client_t *shop = log_in(state, 3, "AUTH shop old");
    cluster_cut_off(cluster_of(state), 3, true);
    say(admin, "ACL SETUSER shop >new\r\n");
    pass(state, 800);
    assert_int_equal(admin->in.len, 0);
    cluster_cut_off(cluster_of(state), 3, false);
    assert_heard(admin, OK);
    assert_answer(probe, "AUTH shop old\r\nAUTH shop new", OK OK);
    assert_answer(admin, "ACL SETUSER shop <old -set", OK);
    assert_answer(probe, "AUTH shop old", WRONGPASS);
    assert_answer(shop, "GET k\r\nSET k v", NIL "-NOPERM User shop has no permissions to run the 'set' command\r\n");
    client_t *blocked = log_in(state, 1, "AUTH shop new");
    say(blocked, "BLPOP list 0\r\n");
    assert_answer(admin, "ACL USERS\r\nACL DELUSER shop nobody\r\nACL DELUSER shop",
                  "*2\r\n$7\r\ndefault\r\n$4\r\nshop\r\n:1\r\n:0\r\n");
    pass(state, 100);
    assert_true(shop->is_closed && probe->is_closed && blocked->is_closed && !admin->is_closed);
}

static void requirepass_changes_the_default_user(void **state)
{
    client_t *admin = connect_to(state, 2), *earlier = connect_to(state, 3), *monitor = log_in(state, 2, "MONITOR");
    assert_answer(admin,
                  "CONFIG SET slowlog-log-slower-than 0\r\nCONFIG SET requirepass hunter\r\nACL SETUSER u >hunter",
                  OK OK OK);
    assert_answer(earlier, "GET k", NIL);
    client_t *later = connect_to(state, 1);
    assert_answer(later, "GET k\r\nAUTH wrong\r\nAUTH hunter\r\nGET k\r\nRESET\r\nGET k",
                  NOAUTH WRONGPASS OK NIL "+RESET\r\n" NOAUTH);
    say(admin, "SLOWLOG GET\r\n");
    pass(state, 100);
    assert_non_null(memmem(admin->in.data, admin->in.len, "requirepass", 11));
    assert_null(memmem(admin->in.data, admin->in.len, "hunter", 6));
    assert_true(monitor->in.len > 0 && memmem(monitor->in.data, monitor->in.len, "hunter", 6) == NULL);
    assert_answer(earlier, "CONFIG SET requirepass \"\"", OK);
    assert_answer(later, "GET k", NIL);
    cake_doc_t *doc;
    assert_int_equal(
        cake_register_get(site_of(state)->test.voting.nodes[1].registers, "\2redis", cake_key_str("users"), &doc),
        CAKE_EINVAL);
}

static void a_refused_change_changes_nothing(void **state)
{
    client_t *admin = connect_to(state, 2);
    assert_contains(admin, "ACL SETUSER u on nopass +bogus", "-ERR Error in ACL SETUSER modifier '+bogus'");
    assert_contains(admin, "ACL SETUSER default off", "-ERR the change would remove the last administrator");
    assert_contains(admin, "CONFIG SET requirepass x bogus y", "-ERR CONFIG SET failed");
    assert_answer(admin, "MULTI\r\nACL SETUSER u on\r\nCONFIG SET requirepass x", OK QUEUED QUEUED);
    assert_contains(admin, "EXEC", "-ERR users cannot change in a transaction");
    assert_answer(admin, "ACL LIST", "*1\r\n$34\r\nuser default on nopass ~* &* +@all\r\n");
}

static void a_user_gets_the_reply_to_its_own_removal(void **state)
{
    assert_answer(connect_to(state, 1), "ACL SETUSER boss on >secret +acl +ping", OK);
    client_t *boss = log_in(state, 2, "AUTH boss secret");
    assert_answer(boss, "ACL SETUSER boss -acl|setuser\r\nACL DELUSER boss\r\nPING", OK ":1\r\n");
    assert_true(client_wait(boss, client_is_closed));
}

static void concurrent_changes_are_all_kept(void **state)
{
    client_t *admins[NODES];
    for (int i = 0; i < NODES; i++)
        admins[i] = connect_to(state, i + 1);
    say(admins[0], "ACL SETUSER u ~a\r\nACL SETUSER u on\r\n");
    say(admins[1], "ACL SETUSER u ~b\r\nACL SETUSER u >secret\r\n");
    say(admins[2], "ACL SETUSER u ~c\r\nACL SETUSER u +exists\r\n");
    for (int i = 0; i < NODES; i++)
        assert_heard(admins[i], OK OK);
    assert_answer(log_in(state, 3, "AUTH u secret"), "EXISTS a b c", ":0\r\n");
    assert_answer(admins[0], "ACL SETUSER v on >secret +acl\r\nACL SETUSER w on >secret +acl", OK OK);
    assert_answer(admins[0], "ACL SETUSER default off", OK);
    say(admins[1], "ACL DELUSER v\r\n");
    say(admins[2], "ACL DELUSER w\r\n");
    pass(state, 2000);
    assert_int_equal(admins[1]->in.data[0] + admins[2]->in.data[0], ':' + '-');
}

static int publish_features(void *node)
{
    return cake__features_publish(node);
}

static void an_old_node_prevents_changes(void **state)
{
    cake_node_t *node = cluster_of(state)->members[3].node;
    node->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_USERS);
    assert_int_equal(cake__run_on_loop(node->env, publish_features, node), 0);
    pass(state, 3000);
    client_t *admin = connect_to(state, 2);
    assert_contains(admin, "ACL SETUSER u", "-ERR users cannot change yet, because node 3");
    crash_node(&site_of(state)->test, 3);
    pass(state, 20000);
    assert_contains(admin, "CONFIG SET requirepass x", "does not support replicated users");
}

/* ---- Enforcement ------------------------------------------------------------------------------------------------- */

static void the_leader_enforces_rules_and_the_follower_logs_denials(void **state)
{
    client_t *admin = connect_to(state, 2);
    assert_answer(admin, "ACL SETUSER u on nopass ~a* &news +@all -del -@admin", OK);
    for (int db = 0; db <= 1; db++) {
        client_t *user = log_in(state, 2, "AUTH u x");
        assert_answer(user, db == 0 ? "SELECT 0" : "SELECT 1", OK);
        assert_answer(user, "*2\r\n$3\r\nGET\r\n$1\r\na\r\n*3\r\n$3\r\nSET\r\n$1\r\nb\r\n$1\r\nv\r\nGET a",
                      NIL "-NOPERM User u has no permissions to access the 'b' key\r\n" NIL);
        assert_contains(admin, "ACL LOG 1", "key\r\n$7\r\ncontext\r\n$8\r\ntoplevel\r\n$6\r\nobject\r\n$1\r\nb\r\n");
        assert_contains(user, "EVAL \"return redis.call('set','c',1)\" 0", "no permissions to access the 'c' key");
        assert_contains(admin, "ACL LOG 1", "$3\r\nlua\r\n$6\r\nobject\r\n$1\r\nc\r\n$8\r\nusername\r\n$1\r\nu\r\n");
        assert_contains(user, "EVAL \"return redis.call('publish','x',1)\" 0", "to access the 'x' channel");
        assert_answer(user, "EVAL \"return redis.acl_check_cmd('del','a') and 1 or 0\" 0", ":0\r\n");
        assert_answer(user, "MULTI\r\nSET a v\r\nAPPEND a w", OK QUEUED QUEUED);
        assert_answer(admin, "ACL SETUSER u -append", OK);
        assert_contains(user, "EXEC", "no permissions to run the 'append' command");
        assert_contains(admin, "ACL LOG 1", "$5\r\nmulti\r\n$6\r\nobject\r\n$6\r\nappend\r\n");
        assert_answer(admin, "ACL SETUSER u +append\r\nACL LOG RESET\r\nACL LOG\r\nEXISTS b c", OK OK "*0\r\n:0\r\n");
    }
    assert_answer(admin, "ACL DRYRUN u GET a\r\nAUTH nobody x\r\nAUTH nobody y", OK WRONGPASS WRONGPASS);
    assert_contains(admin, "ACL DRYRUN u DEL a", "has no permissions to run the 'del' command");
    assert_contains(admin, "ACL LOG", "*1\r\n*20\r\n$5\r\ncount\r\n:2\r\n$6\r\nreason\r\n$4\r\nauth\r\n");
}

static void a_connection_closes_when_it_loses_a_subscription(void **state)
{
    client_t *admin = connect_to(state, 1);
    assert_answer(admin, "ACL SETUSER u on nopass &a &b +@all", OK);
    client_t *a = log_in(state, 3, "AUTH u x"), *b = log_in(state, 3, "AUTH u x"),
             *monitor = log_in(state, 3, "AUTH u x");
    assert_contains(a, "SUBSCRIBE a", "subscribe");
    assert_contains(b, "SUBSCRIBE b", "subscribe");
    assert_answer(monitor, "MONITOR", OK);
    assert_answer(admin, "ACL SETUSER u resetchannels &a -monitor", OK);
    assert_contains(admin, "PUBLISH a hello", ":");
    assert_heard(a, "*3\r\n$7\r\nmessage\r\n$1\r\na\r\n$5\r\nhello\r\n");
    assert_true(b->is_closed && monitor->is_closed);
}

static void a_blocked_client_that_loses_its_key_leaves_the_element_to_others(void **state)
{
    client_t *admin = connect_to(state, 1), *other = connect_to(state, 3);
    assert_answer(admin, "ACL SETUSER u on nopass ~jobs +@all", OK);
    client_t *user = log_in(state, 3, "AUTH u x");
    say(user, "BLPOP jobs 0\r\n");
    pass(state, 500);
    say(other, "BLPOP jobs 0\r\n");
    pass(state, 500);
    assert_answer(admin, "ACL SETUSER u resetkeys\r\nRPUSH jobs a", OK ":1\r\n");
    assert_heard(user, "-NOPERM User u has no permissions to access the 'jobs' key\r\n");
    assert_heard(other, "*2\r\n$4\r\njobs\r\n$1\r\na\r\n");
}

static void the_users_file_takes_precedence(void **state)
{
    static const uint8_t salt[CAKE_PASSWORD_SALT_LEN] = {1};
    char hash[CAKE_PASSWORD_HASH_MAX], text[256], message[CAKE_USERS_MESSAGE_MAX];
    cake_users_t *users;
    assert_int_equal(cake_password_hash(S("filed"), salt, hash), 0);
    (void)snprintf(text, sizeof text, "anna %s admin\n", hash);
    assert_int_equal(cake_users_parse(S(text), NULL, &users, message), 0);
    assert_answer(connect_to(state, 1), "ACL SETUSER anna on >other +@all\r\nACL SETUSER default on", OK OK);
    client_t *shadowed = log_in(state, 3, "AUTH anna other"), *anonymous = connect_to(state, 3);
    assert_int_equal(cake_redis_set_users(site_of(state)->redis[3], users), 0);
    cake_users_release(users);
    assert_true(client_wait(shadowed, client_is_closed));
    assert_answer(anonymous, "GET k\r\nAUTH default x\r\nAUTH anna other", NOAUTH WRONGPASS WRONGPASS);
    client_t *anna = log_in(state, 3, "AUTH anna filed");
    assert_contains(anna, "ACL SETUSER anna off", "is defined in the --users file");
    assert_contains(anna, "ACL DELUSER anna", "is defined in the --users file");
    assert_answer(anna, "ACL SETUSER bob on >secret ~* +get\r\nACL USERS", OK "*2\r\n$4\r\nanna\r\n$3\r\nbob\r\n");
    assert_answer(log_in(state, 3, "AUTH bob secret"), "GET k", NIL);
}

static void a_renamed_command_only_reduces_the_rights_of_the_default_user(void **state)
{
    assert_answer(connect_to(state, 1), "ACL SETUSER default resetkeys ~a -del (~b +get +flushall)", OK);
    configure(state, 2, "");
    configure(state, 3, "user default on nopass ~* &* +@all");
    for (int id = 2; id <= 3; id++) {
        client_t *client = connect_to(state, id);
        assert_answer(client, "SET a 1\r\nGET b", OK NIL);
        assert_contains(client, "DEL a", "no permissions to run the 'del' command");
        assert_contains(client, "FLUSHALL", "no permissions to run the 'flushall' command");
        assert_contains(client, "SET b 1", "no permissions to access the 'b' key");
        assert_contains(client, "EVAL \"return redis.call('set','b',1)\" 0", "no permissions to access the 'b' key");
        assert_answer(client, "ACL SETUSER default +del +flushall\r\nDEL a\r\nACL SETUSER default -del",
                      OK ":1\r\n" OK);
        assert_contains(client, "EVAL \"return redis.call('flushall')\" 0", "to run the 'flushall' command");
    }
    configure(state, 3, "user default on nopass ~c +@all");
    client_t *defined = connect_to(state, 3);
    assert_answer(defined, "DEL c", ":0\r\n");
    assert_contains(defined, "ACL SETUSER default allkeys", "is defined in the aclfile");
    assert_answer(connect_to(state, 1), "ACL SETUSER boss on nopass +acl\r\nACL SETUSER default -acl", OK OK);
    assert_answer(defined, "ACL SETUSER u", OK);
}

/* ---- Faults ------------------------------------------------------------------------------------------------------ */

static void a_new_leader_enforces_the_same_rules(void **state)
{
    client_t *admin = connect_to(state, 2);
    assert_answer(admin, "ACL SETUSER u on nopass ~a +@all", OK);
    client_t *user = log_in(state, 3, "AUTH u x");
    crash_node(&site_of(state)->test, 1);
    assert_answer(admin, "ACL SETUSER u resetkeys ~b", OK);
    pass(state, 5000);
    assert_contains(user, "EVAL \"return redis.call('incr','a')\" 0", "no permissions to access the 'a' key");
    assert_answer(user, "INCR b", ":1\r\n");
}

static void a_restart_without_a_majority_keeps_the_users(void **state)
{
    assert_answer(connect_to(state, 2), "CONFIG SET requirepass old\r\nCONFIG SET requirepass new", OK OK);
    for (int id = 1; id <= NODES; id++)
        crash_node(&site_of(state)->test, id);
    start_node(state, 3);
    client_t *client = connect_to(state, 3);
    assert_answer(client, "SELECT 1\r\nAUTH old\r\nAUTH new\r\nSELECT 1\r\nGET k", NOAUTH WRONGPASS OK OK NIL);
    assert_contains(client, "ACL SETUSER u", "-NOREPLICAS ");
}

static void a_partitioned_node_catches_up_and_ends_late_logins(void **state)
{
    client_t *admin = connect_to(state, 1);
    assert_answer(admin, "ACL SETUSER u on >old >new +ping", OK);
    client_t *early = log_in(state, 3, "AUTH u old");
    cluster_cut_off(cluster_of(state), 3, true);
    assert_answer(admin, "ACL SETUSER u <old", OK);
    client_t *late = log_in(state, 3, "AUTH u old"), *valid = log_in(state, 3, "AUTH u new");
    assert_contains(connect_to(state, 3), "ACL SETUSER u >third", "-NOREPLICAS ");
    cluster_cut_off(cluster_of(state), 3, false);
    pass(state, 30000);
    assert_true(late->is_closed && !early->is_closed && !valid->is_closed);
    assert_answer(valid, "AUTH u old\r\nAUTH u third", WRONGPASS WRONGPASS);
}

static void an_empty_node_gets_the_users_without_a_majority(void **state)
{
    assert_answer(connect_to(state, 1), "CONFIG SET requirepass secret", OK);
    crash_node(&site_of(state)->test, 2);
    lose_node(state, 3);
    start_node(state, 3);
    client_t *early = connect_to(state, 3);
    pass(state, 20000);
    assert_true(early->is_closed || strcmp(ask(early, "PING\r\n"), NOAUTH) == 0);
    assert_answer(connect_to(state, 3), "SELECT 1\r\nAUTH secret", NOAUTH OK);
}

static void check_early_commands(void **state, bool is_configured)
{
    client_t *admin = connect_to(state, 1);
    assert_answer(admin, "CONFIG SET requirepass secret\r\nSET k old", OK OK);
    lose_node(state, 3);
    cluster_cut_off(cluster_of(state), 3, true);
    start_node(state, 3);
    if (is_configured)
        configure(state, 3, "");
    client_t *writer = connect_to(state, 3), *author = connect_to(state, 3);
    say(writer, "SET k new\r\n");
    say(author, "ACL SETUSER early on\r\n");
    pass(state, 300);
    assert_int_equal(writer->in.len + author->in.len, 0);
    cluster_cut_off(cluster_of(state), 3, false);
    pass(state, 20000);
    assert_answer(admin, "GET k\r\nACL GETUSER early", "$3\r\nold\r\n" NIL);
}

static void an_empty_node_drops_the_commands_that_it_admitted_without_a_password(void **state)
{
    check_early_commands(state, false);
}

static void an_empty_node_with_a_renamed_command_drops_those_commands_too(void **state)
{
    check_early_commands(state, true);
}

/* Node 3 misses the revocation, and then receives a change from its default user. */
static void check_revoked_default(void **state, const char *text, const char *revocation)
{
    client_t *admin = connect_to(state, 1);
    assert_answer(admin, "ACL SETUSER default >old\r\nACL SETUSER boss on >secret +acl\r\nAUTH boss secret", OK OK OK);
    configure(state, 3, text);
    client_t *revoked = log_in(state, 3, "AUTH old");
    assert_answer(revoked, "ACL SETUSER v on", OK);
    cluster_cut_off(cluster_of(state), 3, true);
    assert_answer(admin, revocation, OK);
    say(revoked, "ACL SETUSER w on\r\n");
    pass(state, 300);
    cluster_cut_off(cluster_of(state), 3, false);
    pass(state, 20000);
    assert_answer(admin, "ACL GETUSER w", NIL);
    assert_heard(revoked, "-NOPERM the cluster has revoked the login or the rights of this connection; no user has "
                          "changed\r\n");
}

static void a_composed_default_user_makes_no_change_with_a_revoked_password(void **state)
{
    check_revoked_default(state, "", "ACL SETUSER default resetpass >new");
}

static void a_composed_default_user_makes_no_change_with_a_revoked_right(void **state)
{
    check_revoked_default(state, "", "ACL SETUSER default -acl|setuser");
}

static void a_composed_default_user_with_its_own_rights_makes_no_change_when_disabled(void **state)
{
    check_revoked_default(state, "user default on nopass +acl", "ACL SETUSER default off");
}

static void a_node_that_has_missed_a_revocation_makes_no_change_for_that_user(void **state)
{
    client_t *admin = connect_to(state, 1);
    assert_answer(admin, "ACL SETUSER u on >secret +acl\r\nACL SETUSER v on >secret +acl", OK OK);
    client_t *deleted = log_in(state, 3, "AUTH u secret"), *demoted = log_in(state, 3, "AUTH v secret");
    cluster_cut_off(cluster_of(state), 3, true);
    assert_answer(admin, "ACL DELUSER u\r\nACL SETUSER v -acl|setuser", ":1\r\n" OK);
    say(deleted, "ACL SETUSER w on\r\n");
    say(demoted, "ACL SETUSER w on\r\n");
    pass(state, 300);
    cluster_cut_off(cluster_of(state), 3, false);
    pass(state, 20000);
    assert_non_null(memmem(demoted->in.data, demoted->in.len, "-NOPERM the cluster has revoked", 31));
    assert_answer(admin, "ACL GETUSER w", NIL);
}

static int stop_serving_users(void *node)
{
    return cake_node_remove_service(node, "datacake.users");
}

static void an_empty_node_stays_closed_until_it_has_the_users(void **state)
{
    cake_node_t *node = cluster_of(state)->members[1].node;
    assert_answer(connect_to(state, 1), "CONFIG SET requirepass secret", OK);
    assert_int_equal(cake__run_on_loop(node->env, stop_serving_users, node), 0);
    crash_node(&site_of(state)->test, 2);
    lose_node(state, 3);
    start_node(state, 3);
    pass(state, 20000);
    client_t *client = connect_to(state, 3);
    assert_contains(client, "SELECT 1", "-LOADING ");
    assert_contains(client, "AUTH default x", "-LOADING ");
    cluster_cut_off(cluster_of(state), 1, true);
    pass(state, 30000);
    assert_contains(client, "SELECT 1", "-LOADING ");
    cluster_cut_off(cluster_of(state), 1, false);
    start_node(state, 2);
    pass(state, 20000);
    assert_answer(client, "SELECT 1\r\nAUTH secret", NOAUTH OK);
}

static bool has_two_passwords(void *server)
{
    const cake__acl_set_t *set = cake__acl_replica_set(((cake__resp_server_t *)server)->context.access.replica);
    return cake__acl_find(set, S("u"))->passwords.len > CAKE__ACL_DIGEST_LEN;
}

/* Node 3 is down while the password is revoked, and is then the only voter that still has its registers. */
static void a_rescue_brings_no_password_back(void **state)
{
    voting_t *voting = &site_of(state)->test.voting;
    client_t *admin = connect_to(state, 1);
    assert_answer(admin, "ACL SETUSER u on >old >new", OK);
    crash_node(&site_of(state)->test, 3);
    assert_answer(admin, "ACL SETUSER u <old", OK);
    lose_node(state, 1);
    crash_node(&site_of(state)->test, 2);
    lose_disk(voting, 2);
    start_node(state, 3);
    start_node(state, 2);
    pass(state, 30000);
    assert_int_equal(cake_registers_rescue(voting->nodes[3].registers, NULL), 0);
    cake__world_t *world = cluster_of(state)->world;
    assert_false(cake__world_run_until(world, has_two_passwords, server_on(site_of(state), 2),
                                       cake__world_now_ns(world) + 15 * SECOND_NS));
    assert_answer(connect_to(state, 3), "AUTH u old\r\nACL SETUSER u +ping\r\nAUTH u old\r\nAUTH u new",
                  WRONGPASS OK WRONGPASS OK);
}

static bool has_users(void *server)
{
    return cake__acl_replica_set(((cake__resp_server_t *)server)->context.access.replica) != NULL;
}

static void a_change_survives_the_crash_of_its_author(void **state)
{
    client_t *admin = connect_to(state, 3);
    say(admin, "ACL SETUSER u on >secret\r\n");
    cake__world_t *world = cluster_of(state)->world;
    assert_true(
        cake__world_run_until(world, has_users, server_on(site_of(state), 3), cake__world_now_ns(world) + SECOND_NS));
    crash_node(&site_of(state)->test, 3);
    assert_answer(connect_to(state, 1), "AUTH u secret", WRONGPASS);
    pass(state, 15000);
    (void)log_in(state, 1, "AUTH u secret");
}

/* Each allocation of the author, and then of a receiver, fails once. An acknowledged change is enforced everywhere. */
static void changes_survive_failed_allocations(void **state)
{
    client_t *admin = connect_to(state, 2), *probe = connect_to(state, 3);
    unsigned acknowledged = 0;
    for (unsigned round = 0; round < 160; round++) {
        cake__host_t *host = cluster_of(state)->members[2 + round % 2].host;
        char line[64];
        (void)snprintf(line, sizeof line, "ACL SETUSER u on resetpass >%u\r\n", round);
        cake__host_fail_alloc(host, round / 2 + 1, false);
        const bool is_done = strcmp(ask(admin, line), OK) == 0;
        cake__host_fail_alloc(host, 0, false);
        for (client_t *client = admin; client <= probe; client++) {
            if (!client->is_closed)
                continue;
            client_close(client);
            client_open(client, cluster_of(state), client == admin ? 2 : 3);
        }
        (void)snprintf(line, sizeof line, "AUTH u %u", round);
        if (is_done)
            assert_answer(probe, line, OK);
        acknowledged += is_done;
    }
    assert_in_range(acknowledged, 80, 159);
}

static void a_node_stops_during_a_change(void **state)
{
    crash_node(&site_of(state)->test, 1);
    say(connect_to(state, 2), "ACL SETUSER u\r\n");
    pass(state, 300);
    crash_node(&site_of(state)->test, 3);
    say(connect_to(state, 2), "ACL SETUSER v\r\n");
    say(connect_to(state, 2), "ACL SETUSER w\r\n");
    pass(state, 100);
    assert_int_equal(cake_redis_close(site_of(state)->redis[2]), 0);
    assert_true(client_wait(&((fixture_t *)*state)->clients[2], client_is_closed));
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, open_fixture, close_fixture)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(every_node_enforces_a_change_before_its_reply),
        TEST(requirepass_changes_the_default_user),
        TEST(a_refused_change_changes_nothing),
        TEST(a_user_gets_the_reply_to_its_own_removal),
        TEST(concurrent_changes_are_all_kept),
        TEST(an_old_node_prevents_changes),
        TEST(the_leader_enforces_rules_and_the_follower_logs_denials),
        TEST(a_connection_closes_when_it_loses_a_subscription),
        TEST(a_blocked_client_that_loses_its_key_leaves_the_element_to_others),
        TEST(the_users_file_takes_precedence),
        TEST(a_renamed_command_only_reduces_the_rights_of_the_default_user),
        TEST(a_new_leader_enforces_the_same_rules),
        TEST(a_restart_without_a_majority_keeps_the_users),
        TEST(a_partitioned_node_catches_up_and_ends_late_logins),
        TEST(an_empty_node_gets_the_users_without_a_majority),
        TEST(an_empty_node_drops_the_commands_that_it_admitted_without_a_password),
        TEST(an_empty_node_with_a_renamed_command_drops_those_commands_too),
        TEST(a_composed_default_user_makes_no_change_with_a_revoked_password),
        TEST(a_composed_default_user_makes_no_change_with_a_revoked_right),
        TEST(a_composed_default_user_with_its_own_rights_makes_no_change_when_disabled),
        TEST(a_node_that_has_missed_a_revocation_makes_no_change_for_that_user),
        TEST(an_empty_node_stays_closed_until_it_has_the_users),
        TEST(a_rescue_brings_no_password_back),
        TEST(a_change_survives_the_crash_of_its_author),
        TEST(changes_survive_failed_allocations),
        TEST(a_node_stops_during_a_change),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
