/* What users may do, and nothing more. */
#include "resp/server/scene_test.h"

/* Each has the password "secret". */
static cake_users_t *make_users(const char *shops_rights)
{
    static const uint8_t salt[CAKE_PASSWORD_SALT_LEN] = {1};
    char hash[CAKE_PASSWORD_HASH_MAX], text[1024], message[CAKE_USERS_MESSAGE_MAX];
    cake_users_t *users;
    assert_int_equal(cake_password_hash(cake__slice_str("secret"), salt, hash), 0);
    int len = snprintf(text, sizeof text, "default %s admin\nreader %s read keyspace=cache\nlogger %s write\n", hash,
                       hash, hash);
    if (shops_rights != NULL)
        snprintf(text + len, sizeof text - (size_t)len, "shop %s %s\n", hash, shops_rights);
    assert_int_equal(cake_users_parse(cake__slice_str(text), NULL, &users, message), 0);
    return users;
}

static scene_t *open_with_users(void **state)
{
    scene_t *scene = *state;
    scene->options.users = make_users("read write keyspace=cache prefix=s:");
    scene_open(state, 1);
    cake_users_release(scene->options.users);
    return scene;
}

static client_t *log_in(scene_t *scene, const char *name)
{
    char line[64];
    client_t *client = scene_client(scene, 1);
    snprintf(line, sizeof line, "AUTH %s secret", name);
    assert_answer(client, line, OK);
    return client;
}

static void a_stranger_may_only_say_who_it_is(void **state)
{
    scene_t *scene = open_with_users(state);
    client_t *client = scene_client(scene, 1);
    const cake__command_slot_t *slots = scene_server(scene, 1)->context.runtime.table.slots;
    for (const cake__command_slot_t *slot = slots; slot < slots + CAKE__COMMAND_SLOTS; slot++) {
        char line[64];
        if (slot->command == NULL || strstr("auth hello quit reset", slot->command->name) != NULL)
            continue;
        snprintf(line, sizeof line, "%s%.*s", slot->command->name, 2 * (abs(slot->command->arity) - 1),
                 " 1 1 1 1 1 1 1 1 1");
        assert_answer(client, line, "-NOAUTH Authentication required.\r\n");
    }
    assert_contains(client, "HELLO 3", "-NOAUTH ");
    assert_contains(client, "AUTH wrong", "-WRONGPASS ");
    assert_contains(client, "HELLO 3 AUTH nobody secret", "-WRONGPASS ");
    assert_answer(client, "AUTH secret\r\nACL WHOAMI\r\nRESET\r\nGET k",
                  OK "$7\r\ndefault\r\n+RESET\r\n-NOAUTH Authentication required.\r\n");
    assert_contains(client, "HELLO 3 AUTH shop secret", "%7\r\n");
    client_t *silent = scene_client(scene, 1);
    scene_pass(scene, 70000);
    assert_true(silent->is_closed && !client->is_closed);
    assert_answer(scene_client(scene, 1), "*11", "-ERR Protocol error: unauthenticated multibulk length\r\n");
    assert_answer(scene_client(scene, 1), "*1\r\n$16385", "-ERR Protocol error: unauthenticated bulk length\r\n");
}

static void a_user_has_only_its_keys(void **state)
{
    static const char *const refused[] = {"GET k",
                                          "MGET s:a k",
                                          "RENAME s:a k",
                                          "COPY k s:a",
                                          "SUNIONSTORE s:a s:b k",
                                          "ZUNIONSTORE s:a 2 s:b k",
                                          "ZUNIONSTORE k 1 s:b",
                                          "SINTERCARD 1 k",
                                          "LMPOP 1 k LEFT",
                                          "BITOP OR s:a k",
                                          "WATCH k",
                                          "OBJECT ENCODING k",
                                          "KEYS *",
                                          "KEYS s*",
                                          "SCAN 0",
                                          "SCAN 0 MATCH s:* MATCH *",
                                          "RANDOMKEY",
                                          "DBSIZE",
                                          "FLUSHDB",
                                          "FLUSHALL",
                                          "SELECT 1",
                                          "PUBLISH c m",
                                          "SUBSCRIBE s:a c",
                                          "PSUBSCRIBE s*",
                                          "EVAL \"return redis.call('get', 'k')\" 0",
                                          "EVAL \"return redis.call('keys', '*')\" 0",
                                          "FUNCTION FLUSH",
                                          "CLIENT LIST",
                                          "CONFIG SET a b",
                                          "MONITOR",
                                          "SLOWLOG GET",
                                          "ACL LIST"};
    scene_t *scene = open_with_users(state);
    client_t *shop = log_in(scene, "shop"), *admin = log_in(scene, "default");
    assert_answer(admin, "SET k hidden", OK);
    for (size_t i = 0; i < CAKE_COUNT_OF(refused); i++)
        assert_contains(shop, refused[i], "-NOPERM User shop ");
    assert_answer(shop, "SET s:a 1\r\nKEYS s:*", OK "*1\r\n$3\r\ns:a\r\n");
    assert_answer(shop, "EVAL \"return redis.call('incr', 's:a')\" 0\r\nPUBLISH s:c m\r\nMULTI", ":2\r\n:0\r\n" OK);
    assert_contains(shop, "DEL k", "-NOPERM ");
    assert_contains(shop, "EXEC", "-EXECABORT ");
    assert_contains(shop, "HELLO 3", "proto");
    assert_answer(shop, "CLIENT TRACKING ON BCAST", OK);
    assert_answer(admin, "MSET k 1 s:b 1", OK);
    assert_heard(shop, ">2\r\n$10\r\ninvalidate\r\n*1\r\n$3\r\ns:b\r\n");
    assert_contains(admin, "ACL LIST", "user shop on ~s:* &s:* +@all -@admin\r\n");
}

static void to_read_and_to_write_are_two_rights(void **state)
{
    scene_t *scene = open_with_users(state);
    client_t *reader = log_in(scene, "reader"), *logger = log_in(scene, "logger"), *admin = log_in(scene, "default");
    assert_answer(logger, "SET k v EX 100", OK);
    assert_contains(logger, "SET k w GET", "-NOPERM ");
    assert_contains(logger, "SET k ex GET", "-NOPERM ");
    assert_contains(logger, "SET k w EX ex GET EX 100", "-NOPERM ");
    assert_contains(logger, "GETDEL k", "-NOPERM ");
    assert_contains(logger, "DELEX k IFEQ v", "-NOPERM ");
    assert_contains(logger, "DIGEST k", "-NOPERM ");
    assert_contains(logger, "MSETEX 1 k v XX", "-NOPERM ");
    assert_answer(logger, "DELEX k\r\nMSETEX 1 k v EX 100", ":1\r\n:1\r\n");
    assert_contains(reader, "DEL k", "-NOPERM ");
    assert_contains(reader, "EVAL \"return redis.call('del', 'k')\" 0", "-NOPERM ");
    assert_contains(reader, "EVAL \"redis.call('memory', 'usage', 'k') return redis.call('del', 'k')\" 0",
                    " the 'del' command");
    assert_answer(reader, "GET k", "$1\r\nv\r\n");
    assert_contains(reader, "PSUBSCRIBE __keyevent*", "psubscribe");
    assert_answer(admin, "CONFIG SET notify-keyspace-events E$\r\nSELECT 1\r\nSET a v\r\nSELECT 0\r\nSET b v",
                  OK OK OK OK OK);
    assert_heard(reader, "*4\r\n$8\r\npmessage\r\n$11\r\n__keyevent*\r\n$18\r\n__keyevent@0__:set\r\n$1\r\nb\r\n");
}

static void set_users(scene_t *scene, const char *shops_rights)
{
    cake_users_t *users = make_users(shops_rights);
    assert_int_equal(cake_redis_set_users(scene->redis[1], users), 0);
    cake_users_release(users);
}

static void new_users_hold_for_connections_that_are_there(void **state)
{
    scene_t *scene = open_with_users(state);
    client_t *shop = log_in(scene, "shop"), *listener = log_in(scene, "shop"), *admin = log_in(scene, "default");
    assert_contains(listener, "SUBSCRIBE s:c", "subscribe");
    assert_answer(shop, "MULTI\r\nSET s:a 1", OK QUEUED);
    set_users(scene, "read write prefix=t:");
    assert_contains(shop, "EXEC", "-NOPERM ");
    assert_answer(shop, "SET t:a 1", OK);
    assert_true(client_wait(listener, client_is_closed));
    assert_answer(shop, "MULTI\r\nSELECT 1\r\nSET t:b 1", OK QUEUED QUEUED);
    set_users(scene, "read write keyspace=cache");
    assert_contains(shop, "EXEC", "database 1\r\n-NOPERM ");
    set_users(scene, NULL);
    assert_true(client_wait(shop, client_is_closed));
    assert_answer(admin, "EXISTS s:a t:a", ":1\r\n");
}

static bool has_paused(void *server)
{
    const cake__list_t *clients = &((cake__resp_server_t *)server)->context.sessions;
    return CAKE_CONTAINER_OF(clients->next, cake__session_t, link)->caller.listing != NULL;
}

static void what_a_refused_command_has_read_is_not_told_by_the_next(void **state)
{
    scene_t *scene = open_with_users(state);
    client_t *shop = log_in(scene, "shop");
    assert_answer(shop, "EVAL \"for i = 1, 2500 do redis.call('sadd', 's:a', i, -i, 'x' .. i, 'y' .. i) end\" 0", NIL);
    say(shop, "SMEMBERS s:a\r\n");
    cake__world_t *world = scene->cluster.world;
    assert_true(cake__world_run_until(world, has_paused, scene->redis[1], cake__world_now_ns(world) + SECOND_NS));
    set_users(scene, "read write prefix=t:");
    assert_heard(shop, "-NOPERM User shop has no permissions to access the 's:a' key\r\n");
    assert_answer(shop, "SMEMBERS t:a", "*0\r\n");
}

static void without_users_it_listens_on_its_own_machine_only(void **state)
{
    static const cake_redis_db_t db = {.keyspace = "web"};
    scene_t *scene = *state;
    const cake_redis_options_t options = {
        .size = sizeof options, .listen_addr = "10.0.0.1:6379", .dbs = &db, .db_count = 1};
    scene_prepare(scene, 1);
    cluster_start(&scene->cluster, 1);
    assert_int_equal(cake_redis_open(scene->cluster.members[1].store, &options, &scene->redis[1]), CAKE_EINVAL);
}

static void a_restricted_user_learns_nothing_of_other_databases(void **state)
{
    scene_t *scene = *state;
    scene->options.users = make_users("read write keyspace=cache");
    scene_open(state, 2);
    cake_users_release(scene->options.users);
    client_t *listener = log_in(scene, "shop"), *shop = log_in(scene, "shop");
    assert_contains(listener, "SUBSCRIBE c", "subscribe");
    for (int id = 1; id <= 2; id++) {
        client_t *admin = scene_client(scene, id);
        assert_contains(
            admin, "AUTH secret\r\nSELECT 1\r\nPUBLISH c hidden\r\nSELECT 0\r\nPUBLISH c m\r\nSELECT 1\r\nSUBSCRIBE d",
            "subscribe");
        assert_heard(listener, "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n");
    }
    assert_answer(shop, "PUBSUB CHANNELS", "*1\r\n$1\r\nc\r\n");
    assert_contains(shop, "PUBLISH __keyevent@1__:expired k", "-NOPERM ");
    assert_contains(shop, "INFO keyspace", "keyspace=cache,level=none,records=0\r\n\r\n");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        IN_MEMORY(a_restricted_user_learns_nothing_of_other_databases),
        IN_MEMORY(a_stranger_may_only_say_who_it_is),
        IN_MEMORY(a_user_has_only_its_keys),
        IN_MEMORY(to_read_and_to_write_are_two_rights),
        ON_BOTH(new_users_hold_for_connections_that_are_there),
        ON_BOTH(what_a_refused_command_has_read_is_not_told_by_the_next),
        IN_MEMORY(without_users_it_listens_on_its_own_machine_only),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
