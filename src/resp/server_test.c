/* Promises of the server, on simulated clusters. */
#include <datacake/types.h>

#include "base/random.h"
#include "resp/clients_test.h"
#include "store/racing_test.h"

/* %k: a key, %m: a member, a field or a value, %n: a number */
static const char *const lines[] = {
    "SET %k %m",
    "SET %k %n",
    "SET %k %n EX 1000",
    "SET %k %m XX GET",
    "SET %k %n NX",
    "GET %k",
    "GETDEL %k",
    "GETEX %k PERSIST",
    "GETSET %k %n",
    "MGET %k %k %k",
    "MSET %k %m %k %n",
    "MSETEX 2 %k %m %k %n XX EX 1000",
    "DELEX %k IFNE %m",
    "DIGEST %k",
    "APPEND %k %m",
    "STRLEN %k",
    "SETRANGE %k 3 %m",
    "GETRANGE %k 1 -2",
    "SETBIT %k %n 1",
    "BITCOUNT %k",
    "INCR %k",
    "INCRBY %k %n",
    "DECRBY %k %n",
    "INCRBYFLOAT %k 0.5",
    "DEL %k",
    "DEL %k %k",
    "EXISTS %k %k",
    "TYPE %k",
    "RENAME %k %k",
    "COPY %k %k",
    "COPY %k %k REPLACE",
    "PERSIST %k",
    "EXPIRE %k 1000",
    "EXPIRE %k -1",
    "HSET %k %m %n",
    "HSET %k %m %m %m %n",
    "HGET %k %m",
    "HMGET %k %m %m 4",
    "HDEL %k %m",
    "HDEL %k %m %m",
    "HLEN %k",
    "HINCRBY %k %m %n",
    "HSETNX %k %m %n",
    "HMGET %k %m %m",
    "SADD %k %m",
    "SADD %k %m %m %n",
    "SREM %k %m",
    "SMISMEMBER %k %m %m 3",
    "SCARD %k",
    "SISMEMBER %k %m",
    "SMOVE %k %k %m",
    "SINTERCARD 2 %k %k",
    "SUNIONSTORE %k %k",
    "SDIFFSTORE %k %k %k",
    "SUNIONSTORE %k %k %k",
    "ZADD %k %n %m",
    "ZADD %k GT %n %m %n %m",
    "ZINCRBY %k %n %m",
    "ZREM %k %m",
    "ZRANGE %k 0 -1 WITHSCORES",
    "ZRANGEBYSCORE %k 2 (9",
    "ZRANK %k %m",
    "ZREVRANK %k %m",
    "ZCARD %k",
    "ZSCORE %k %m",
    "ZPOPMIN %k",
    "ZPOPMAX %k 2",
    "ZREMRANGEBYRANK %k 0 1",
    "ZUNIONSTORE %k 2 %k %k",
    "LPUSH %k %m",
    "RPUSH %k %m %n",
    "LPOP %k",
    "RPOP %k 2",
    "LRANGE %k 0 -1",
    "LLEN %k",
    "LINDEX %k 1",
    "LSET %k 0 %m",
    "LREM %k 0 %m",
    "LTRIM %k 0 2",
    "LMOVE %k %k LEFT RIGHT",
    "DBSIZE",
    "FLUSHDB",
    "MULTI",
    "EXEC",
    "EXEC",
    "DISCARD",
    "WATCH %k",
    "NONSENSE %k",
    "EVAL \"return redis.call('incrby', KEYS[1], 2)\" 1 %k",
    "EVAL \"redis.call('sadd', KEYS[1], ARGV[1]) return redis.call('scard', KEYS[1])\" 1 %k %m",
    "SET %k",
    "HSET %k %m",
};

/* A script's text is quoted, and has no %. */
#define SCRIPT(text, rest) "EVAL \"" text "\" " rest

static void put_line(cake__buf_t *out, const char *text)
{
    cake__put_bytes(out, text, strlen(text));
}

static void make_line(cake__random_t *random, cake__buf_t *line)
{
    const char *from = lines[cake__random_below(random, CAKE_COUNT_OF(lines))];
    char word[8];
    for (; *from != '\0'; from++) {
        if (*from != '%') {
            cake__put_u8(line, (uint8_t)*from);
            continue;
        }
        from++;
        unsigned number = (unsigned)cake__random_below(random, *from == 'k' ? 6 : 12);
        snprintf(word, sizeof word, *from == 'n' ? "%u" : "%c%u", *from == 'n' ? number : (unsigned)*from, number);
        put_line(line, word);
    }
    put_line(line, "\r\n");
}

static bool has_all(void *arg)
{
    static const char end[] = "$3\r\nend\r\n";
    const client_t *client = arg;
    const size_t len = sizeof end - 1;
    return client->is_closed ||
           (client->in.len >= len && memcmp(client->in.data + client->in.len - len, end, len) == 0);
}

/* One client sends each line alone and waits, the other all of them in pieces of any length. */
static void many_commands_at_once_answer_as_one_after_another(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 20; seed++) {
        cluster_t cluster = {0};
        client_t one, many;
        cake__random_t random;
        cake__buf_t text, line;
        cake__random_init(&random, seed);
        cake__buf_init(&text, &cake__libc_alloc);
        cake__buf_init(&line, &cake__libc_alloc);
        cluster_open(&cluster, 1, seed, NULL);
        cluster_answer(&cluster, 1);
        client_open(&one, &cluster, 1);
        client_open(&many, &cluster, 1);
        assert_answer(&many, "SELECT 1", "+OK\r\n");
        for (int i = 0; i < 300; i++) {
            cake__buf_clear(&line);
            make_line(&random, &line);
            cake__put_bytes(&text, line.data, line.len);
            client_send(&one, cake__buf_slice(&line));
            cake__world_run_for(cluster.world, 10 * CAKE_NS_PER_MS);
        }
        put_line(&text, "DISCARD\r\nECHO end\r\n");
        client_send(&one, cake__slice_str("DISCARD\r\nECHO end\r\n"));
        for (size_t at = 0, len; at < text.len; at += len) {
            len = cake__min_u64(1 + cake__random_below(&random, 3000), text.len - at);
            client_send(&many, cake__slice(text.data + at, len));
        }
        assert_true(client_wait(&one, has_all) && client_wait(&many, has_all));
        cake__put_u8(&one.in, 0);
        cake__put_u8(&many.in, 0);
        assert_string_equal(one.in.data, many.in.data);
        client_close(&one);
        client_close(&many);
        cluster_close(&cluster);
        cake__buf_free(&text);
        cake__buf_free(&line);
    }
}

/* Bytes that are no commands, or almost: their client is told or cut, others notice nothing, and nothing stays. */
static void nonsense_harms_only_who_sends_it(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    client_t other;
    cake__random_t random;
    cake__buf_t bytes;
    cake__random_init(&random, 1);
    cake__buf_init(&bytes, &cake__libc_alloc);
    cluster_open(&cluster, 1, 1, NULL);
    cluster_answer(&cluster, 1);
    client_open(&other, &cluster, 1);
    assert_answer(&other, "SELECT 2", "+OK\r\n");
    assert_answer(&other, "SET k stays", "+OK\r\n");
    for (int i = 0; i < 200; i++) {
        client_t client;
        client_open(&client, &cluster, 1);
        cake__buf_clear(&bytes);
        for (int n = 0; n < 10; n++)
            make_line(&random, &bytes);
        for (uint64_t n = cake__random_below(&random, 10); n > 0; n--)
            bytes.data[cake__random_below(&random, bytes.len)] = (uint8_t)cake__random_u64(&random);
        if (i % 4 == 0)
            put_line(&bytes, "*3\r\n$3\r\nSET\r\n$1000\r\nhalf");
        client_send(&client, cake__buf_slice(&bytes));
        if (i % 2 == 0)
            cake__world_run_for(cluster.world, 10 * CAKE_NS_PER_MS);
        client_close(&client);
        assert_answer(&other, "GET k", "$5\r\nstays\r\n");
    }
    client_close(&other);
    cake__buf_free(&bytes);
    cluster_close(&cluster);
}

static void scripts_are_commands(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    client_t client;
    cluster_open(&cluster, 1, 1, NULL);
    cluster_answer(&cluster, 1);
    client_open(&client, &cluster, 1);
    static const char *const lines_and_answers[][2] = {
        {SCRIPT("return {KEYS[1], ARGV[1], 3.9, 'a', false, nil, 5}", "1 k v"),
         "*5\r\n$1\r\nk\r\n$1\r\nv\r\n:3\r\n$1\r\na\r\n$-1\r\n"},
        {"SET lock me", "+OK\r\n"},
        {SCRIPT("if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0",
                "1 lock me"),
         ":1\r\n"},
        {"GET lock", "$-1\r\n"},
        {SCRIPT("return redis.status_reply('a\\\\r\\\\nb')", "0"), "+a  b\r\n"},
        {SCRIPT("return {redis.pcall('hget', 'lock')}", "0"),
         "*1\r\n-ERR Wrong number of args calling command from script\r\n"},
        {"EVALSHA ffffffffffffffffffffffffffffffffffffffff 0", "-NOSCRIPT No matching script. Please use EVAL.\r\n"},
        {"SCRIPT LOAD \"return 7\"", "$40\r\n59b6ab2fbe0ee4b25733de0f62e6cda4899ef8e9\r\n"},
        {"EVALSHA 59B6AB2FBE0EE4B25733DE0F62E6CDA4899EF8E9 0", ":7\r\n"},
        {"EVAL_RO \"return redis.pcall('del', 'k').err\" 0",
         "$58\r\nERR Write commands are not allowed from read-only scripts.\r\n"},
        {"SELECT 2", "+OK\r\n"}, /* where two nodes could both say yes */
        {SCRIPT("return redis.pcall('set', 'k', 'v').err:sub(1, 30)", "0"),
         "$30\r\nERR this operation must be ato\r\n"},
    };
    for (size_t i = 0; i < CAKE_COUNT_OF(lines_and_answers); i++)
        assert_answer(&client, lines_and_answers[i][0], lines_and_answers[i][1]);
    client_close(&client);
    cluster_close(&cluster);
}

/* Whatever a script does, it ends soon, has written nothing then, and leaves nothing to the next one. */
static void scripts_end(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    client_t client;
    static const char *const endless[] = {"while true do end",
                                          "while true do pcall(function() while true do end end) end",
                                          "while true do redis.call('incr', 'k') end"};
    static const char *const changes[] = {"string.rep = 1",
                                          "rawset(string, 'rep', 1)",
                                          "x = 1",
                                          "_G.x = 1",
                                          "getmetatable('').__index = {}",
                                          "setmetatable(_G, {})",
                                          "redis.call = 1",
                                          "rawset(_G, 'x', 1)"};
    char line[200];
    cluster_open(&cluster, 1, 1, NULL);
    cluster_answer(&cluster, 1);
    client_open(&client, &cluster, 1);
    for (size_t i = 0; i < CAKE_COUNT_OF(endless); i++) {
        snprintf(line, sizeof line, "EVAL \"redis.call('set', 'k', 1) %s\" 0", endless[i]);
        assert_answer(&client, line, "-ERR the script exceeded the time limit of 50 ms; nothing was written\r\n");
        assert_answer(&client, "EXISTS k", ":0\r\n");
    }
    assert_answer(&client, "EVAL \"redis.call('set', 'k', 1) return ('x'):rep(1e8)\" 0",
                  "-ERR the script exceeded the memory limit of 64 MiB; nothing was written\r\n");
    for (size_t i = 0; i < CAKE_COUNT_OF(changes); i++) {
        snprintf(line, sizeof line, "EVAL \"return select(2, pcall(function() %s end)):sub(-16, -1)\" 0", changes[i]);
        assert_answer(&client, line, "$16\r\na readonly table\r\n");
    }
    assert_answer(&client, "EVAL \"return ('x'):rep(3)\" 0", "$3\r\nxxx\r\n");
    client_close(&client);
    cluster_close(&cluster);
}

/* Each node takes commands while one is cut off and another restarts: all that was answered is there in the end. */
static void every_node_takes_commands_and_all_count(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    client_t clients[4];
    char line[64], answer[64];
    cluster_open(&cluster, 3, 5, NULL);
    for (int id = 1; id <= 3; id++) {
        cluster_answer(&cluster, id);
        client_open(&clients[id], &cluster, id);
        assert_answer(&clients[id], "SELECT 2", "+OK\r\n");
    }
    assert_answer(&clients[1], "SET views 100", "+OK\r\n");
    assert_answer(&clients[1], "HSET ada city Turin year 1815", ":2\r\n");
    cluster_wait(&cluster, cluster_is_equal, 60000);
    cluster_cut_off(&cluster, 3, true);
    for (int i = 1; i <= 30; i++) {
        int id = 1 + i % 3;
        cake__buf_clear(&clients[id].in);
        clients[id].awaits = 1;
        client_send(&clients[id], cake__slice_str("INCR views\r\n"));
        assert_true(client_wait(&clients[id], client_is_answered));
        assert_int_equal(clients[id].in.data[0], ':');
        snprintf(line, sizeof line, "SADD seen user-%d", i);
        assert_answer(&clients[id], line, ":1\r\n");
    }
    assert_answer(&clients[1], "HSET ada city London", ":0\r\n");
    assert_answer(&clients[3], "HDEL ada year", ":1\r\n");
    cluster_crash(&cluster, 2);
    client_close(&clients[2]);
    cluster_cut_off(&cluster, 3, false);
    cluster_start(&cluster, 2);
    cluster_answer(&cluster, 2);
    client_open(&clients[2], &cluster, 2);
    assert_answer(&clients[2], "SELECT 2", "+OK\r\n");
    cluster_wait(&cluster, cluster_has_joined, 60000);
    cluster_wait(&cluster, cluster_is_equal, 60000);
    for (int id = 1; id <= 3; id++) {
        assert_answer(&clients[id], "GET views", "$3\r\n130\r\n");
        assert_answer(&clients[id], "SCARD seen", ":30\r\n");
        assert_answer(&clients[id], "HGETALL ada", "*2\r\n$4\r\ncity\r\n$6\r\nLondon\r\n");
        snprintf(answer, sizeof answer, "+PONG\r\n");
        assert_answer(&clients[id], "PING", answer);
        client_close(&clients[id]);
    }
    cluster_close(&cluster);
}

static void note_stopped(void *member)
{
    *(member_t *)member = (member_t){.host = ((member_t *)member)->host};
}

static int begin_to_stop(void *member)
{
    cake__node_stop(((member_t *)member)->node, note_stopped, member);
    return 0;
}

static void stop_node(cluster_t *cluster)
{
    member_t *member = &cluster->members[1];
    assert_int_equal(cake__run_on_loop(cake__host_env(member->host), begin_to_stop, member), 0);
    cake__world_run_for(cluster->world, 20 * SECOND_NS);
}

static int open_server(cake_store_t *store, cake_redis_t **redis)
{
    const cake_redis_db_t db = {.keyspace = "ks"};
    cake_redis_options_t options = CAKE_REDIS_OPTIONS_INIT;
    options.dbs = &db;
    options.db_count = 1;
    options.listen_addr = "10.0.0.1:6379";
    options.trusts_network = true;
    return cake_redis_open(store, &options, redis);
}

static void a_node_may_stop_while_its_server_opens(void **state)
{
    bool has_stopped = true;
    (void)state;
    for (int turn = 1; has_stopped; turn++) {
        cluster_t cluster = {0};
        cake__heap_stats_t heap;
        cake_redis_t *redis;
        racing_t racing;
        cluster_open(&cluster, 1, 6, NULL);
        racing_begin(&racing, &cluster, turn, stop_node);
        int err = open_server(cluster.members[1].store, &redis);
        has_stopped = racing_end(&racing);
        assert_int_equal(err, has_stopped ? CAKE_ECLOSED : 0);
        cake__world_run_for(cluster.world, 20 * SECOND_NS);
        cake__host_heap_stats(cluster.members[1].host, &heap);
        assert_true(!has_stopped || heap.live_blocks == 0);
        cluster_close(&cluster);
    }
}

static void a_store_is_not_closed_under_its_server_or_types(void **state)
{
    cluster_t cluster = {0};
    cake_redis_t *redis;
    cake_types_t *types;
    (void)state;
    cluster_open(&cluster, 1, 7, NULL);
    cake_store_t *store = cluster.members[1].store;
    assert_int_equal(open_server(store, &redis), 0);
    assert_int_equal(cake_store_close(store), CAKE_EBUSY);
    assert_int_equal(cake_redis_close(redis), 0);
    assert_int_equal(cake_types_open(store, "ks", NULL, &types), 0);
    assert_int_equal(cake_store_close(store), CAKE_EBUSY);
    assert_int_equal(cake_types_close(types), 0);
    assert_int_equal(cake_store_close(store), 0);
    cluster.members[1].store = NULL;
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(many_commands_at_once_answer_as_one_after_another),
        cmocka_unit_test(nonsense_harms_only_who_sends_it),
        cmocka_unit_test(scripts_are_commands),
        cmocka_unit_test(scripts_end),
        cmocka_unit_test(every_node_takes_commands_and_all_count),
        cmocka_unit_test(a_node_may_stop_while_its_server_opens),
        cmocka_unit_test(a_store_is_not_closed_under_its_server_or_types),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
