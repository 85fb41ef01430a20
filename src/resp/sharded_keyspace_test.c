/* Tests of the modes data and cache on a sharded keyspace. Database 0 is the cache "ks". Database 1 is "safe", in mode
 * data with the level quorum, and database 2 is not sharded. */
#include "cluster/sharded_test.h"

#include <stdlib.h>

#include "resp/clients_test.h"
#include "resp/modes/merging/stall_test.h"
#include "resp/protocol/reply_reader.h"
#include "storage/storage.h"
#include "types/encoding/slot.h"

#define SHARDS 8u
#define KEYS   120

typedef struct {
    voting_t voting;
    client_t clients[CLUSTER_MAX + 1]; /* The index is the node ID. */
    cake__resp_server_t *servers[CLUSTER_MAX + 1];
    bool reads_off_loop;
    uint64_t max_bytes;
    cake_storage_ops_t ops;
} site_t;

static void start_node(site_t *site, int id)
{
    static const cake_redis_db_t dbs[] = {{0, "ks", true, CAKE_NONE}, {1, "safe", false, CAKE_QUORUM}, {2, "plain"}};
    cluster_t *cluster = &site->voting.cluster;
    cake_memory_options_t memory = CAKE_MEMORY_OPTIONS_INIT;
    cake_redis_options_t options = CAKE_REDIS_OPTIONS_INIT;
    cake_redis_t *redis;
    char addr[32];
    memory.max_bytes = site->max_bytes;
    cake_storage_close(cluster->members[id].storage);
    assert_int_equal(cake_memory_open_with(&memory, &cluster->members[id].storage), 0);
    site->ops = *cluster->members[id].storage->ops;
    site->ops.flags &= ~CAKE_STORAGE_INLINE;
    if (site->reads_off_loop)
        cluster->members[id].storage->ops = &site->ops;
    cluster_start(cluster, id);
    open_registers(&site->voting, id);
    snprintf(addr, sizeof addr, "10.0.0.%d:%d", id, REDIS_PORT);
    options.listen_addr = addr;
    options.trusts_network = true;
    options.dbs = dbs;
    options.db_count = CAKE_COUNT_OF(dbs);
    assert_int_equal(cake_redis_open(store_at(&site->voting, id), &options, &redis), 0);
    site->servers[id] = (cake__resp_server_t *)redis;
    client_open(&site->clients[id], cluster, id);
}

/* The ports open before the keyspaces are created. The host of a further node exists before those of the clients,
 * because hosts get their addresses in order. */
static void open_site(site_t *site, int nodes, unsigned replicas)
{
    site->voting.options.size = sizeof site->voting.options;
    cluster_make_new(&site->voting.cluster, nodes + 1, 1);
    site->voting.cluster.count = nodes;
    site->voting.cluster.members[1].has_no_seeds = nodes == 1;
    for (int id = 1; id <= nodes; id++)
        start_node(site, id);
    cluster_wait(&site->voting.cluster, cluster_has_joined, 20000);
    assert_int_equal(create_keyspace(&site->voting, "ks", SHARDS, replicas, NULL), 0);
    assert_int_equal(create_keyspace(&site->voting, "safe", SHARDS, replicas, NULL), 0);
    await_placement(&site->voting);
}

static void close_site(site_t *site)
{
    for (int id = 1; id <= site->voting.cluster.count; id++)
        client_close(&site->clients[id]);
    cake_storage_close(site->voting.cluster.members[site->voting.cluster.count + 1].storage);
    voting_close(&site->voting);
}

static bool has_replies(void *arg)
{
    const client_t *client = arg;
    cake__reader_t reader = cake__reader(client->in.data, client->in.len);
    for (size_t i = 0; i < client->awaits; i++)
        (void)cake__reply_take(&reader);
    return reader.err == 0;
}

/* Returns the text of the next replies, which is valid until the client receives more. */
static const char *receive(client_t *client, size_t count)
{
    client->awaits = count;
    assert_true(client_wait(client, has_replies));
    cake__put_u8(&client->in, 0);
    client->in.len = 0;
    return (const char *)client->in.data;
}

/* Sends lines of commands, and returns one reply for each line. */
static const char *ask(client_t *client, const char *format, ...) CAKE_PRINTF(2, 3);
static const char *ask(client_t *client, const char *format, ...)
{
    char text[2048];
    size_t count = 0;
    va_list args;
    va_start(args, format);
    const int len = vsnprintf(text, sizeof text - 1, format, args);
    va_end(args);
    text[len] = '\n';
    for (int i = 0; i <= len; i++)
        count += text[i] == '\n';
    client_send(client, cake__slice(text, (size_t)len + 1));
    return receive(client, count);
}

static void assert_has(const char *text, const char *part)
{
    if (strstr(text, part) == NULL)
        fail_msg("\"%s\" lacks \"%s\"", text, part);
}

/* Returns the first running node that is, or is not, a voter of the key's shard in "ks". */
static int find_node(site_t *site, const char *key, bool is_voter)
{
    for (int id = 1; id <= site->voting.cluster.count; id++) {
        if (store_at(&site->voting, id) != NULL &&
            cake__shard_is_local(cake__shard_of_record(sharded_at(&site->voting, id), cake__slice_str(key))) ==
                is_voter)
            return id;
    }
    fail_msg("there is no such node");
    return 0;
}

static void fill(client_t *client)
{
    for (int i = 0; i < KEYS; i += 2)
        assert_string_equal(ask(client, "SET k%d v\nHSET k%d f v", i, i + 1), "+OK\r\n:1\r\n");
}

/* Marks the keys of one page, and returns the next cursor. */
static int64_t scan_page(client_t *client, int64_t cursor, bool seen[KEYS])
{
    const char *reply = ask(client, "SCAN %lld COUNT 4 MATCH k*", (long long)cursor);
    cake__reader_t reader = cake__reader(reply, strlen(reply));
    assert_int_equal(cake__reply_take_number(&reader), 2);
    assert_true(cake__resp_integer(cake__reply_take_bulk(&reader), &cursor));
    assert_true(cursor < INT64_C(1) << 53);
    for (int64_t left = cake__reply_take_number(&reader); left > 0; left--)
        seen[strtol((const char *)cake__reply_take_bulk(&reader).data + 1, NULL, 10)] = true;
    return cursor;
}

static void any_node_runs_commands_on_any_slot(void **state)
{
    site_t site = {.reads_off_loop = *state != NULL};
    open_site(&site, 3, 1);
    client_t *one = &site.clients[1], *two = &site.clients[2];
    assert_string_equal(ask(one, "RANDOMKEY\nSET a 1\nINCR b\nINCR a\nNOSUCH\nRPUSH c x y\nGET a\nLPOP c\nSET a 5 NX"),
                        "$-1\r\n+OK\r\n:1\r\n:2\r\n-ERR unknown command 'NOSUCH', with args beginning with: \r\n:2\r\n"
                        "$1\r\n2\r\n$1\r\nx\r\n$-1\r\n");
    assert_string_equal(ask(two, "MSET d 4 e 5 d 6\nMGET a x d b e\nEXISTS a a x c\nDEL a x b\nDBSIZE\nKEYS [ac]"),
                        "+OK\r\n*5\r\n$1\r\n2\r\n$-1\r\n$1\r\n6\r\n$1\r\n1\r\n$1\r\n5\r\n:3\r\n:2\r\n:3\r\n"
                        "*1\r\n$1\r\nc\r\n");
    assert_has(ask(two, "RANDOMKEY"), "$1\r\n");
    assert_has(ask(two, "MSET a 1 b"), "-ERR wrong number");
    assert_has(ask(two, "RENAME d e"), "slot 11298 (shard 5) and slot 15363 (shard 7) of keyspace ks");
    assert_has(ask(two, "MSETNX a 1 b 2"), "-CROSSSLOT");
    assert_has(ask(two, "SORT c BY w*"), "-CROSSSLOT");
    assert_string_equal(ask(two, "SET {c}y z\nSORT c BY nosort GET {c}*\nDEL {c}y"), "+OK\r\n*1\r\n$1\r\nz\r\n:1\r\n");
    assert_has(ask(one, "EXPIRE c 100\nINFO keyspace"), "db0:keys=3,expires=1,");
    assert_has(ask(one, "HELLO 3"), "proto");
    assert_string_equal(ask(one, "HSET h f v\nHGETALL h\nMGET x y"),
                        ":1\r\n%1\r\n$1\r\nf\r\n$1\r\nv\r\n*2\r\n_\r\n_\r\n");
    assert_string_equal(ask(one, "FLUSHDB\nDBSIZE\nSELECT 1\nSET a 1\nFLUSHALL\nGET a"),
                        "+OK\r\n:0\r\n+OK\r\n+OK\r\n+OK\r\n_\r\n");
    assert_has(ask(one, "SET a 1 NX"), "-ERR");
    close_site(&site);
}

static void a_pipeline_shares_round_trips_and_survives_large_replies(void **state)
{
    site_t site = {0};
    open_site(&site, 3, 1);
    client_t *client = &site.clients[find_node(&site, "big", false)];
    const cake__forwarding_t *forwarding = store_at(&site.voting, client->node)->sharding->forwarding;
    assert_string_equal(ask(client, "SETRANGE big 599999 x"), ":600000\r\n");
    const uint64_t first_id = forwarding->next_id;
    assert_string_equal(ask(client, "INCR {big}a\nINCR {big}b\nINCR {big}a"), ":1\r\n:1\r\n:2\r\n");
    assert_int_equal(forwarding->next_id - first_id, 1);
    const char *replies = ask(client, "GET big\nINCR a\nGET big\nINCR {big}a\nGET big\nGET big\nINCR {big}a\nINCR a");
    const size_t big_len = strlen("$600000\r\n") + 600002;
    assert_memory_equal(replies + 2 * big_len + 4, ":3\r\n", 4);
    assert_string_equal(replies + 4 * big_len + 8, ":4\r\n:2\r\n");
    close_site(&site);
}

static void transactions_and_scripts_stay_in_one_slot(void **state)
{
    site_t site = {.reads_off_loop = *state != NULL};
    open_site(&site, 3, 1);
    client_t *far = &site.clients[find_node(&site, "t", false)], *near = &site.clients[find_node(&site, "t", true)];
    assert_has(ask(far, "SET t 1\nWATCH t {t}2\nMULTI\nINCR t\nPING\nSET {t}2 x\nEXEC"),
               "*3\r\n:2\r\n+PONG\r\n+OK\r\n");
    assert_string_equal(ask(far, "WATCH {t}3"), "+OK\r\n");
    assert_string_equal(ask(near, "SET {t}3 x\nDEL {t}3"), "+OK\r\n:1\r\n");
    assert_has(ask(far, "MULTI\nINCR t\nEXEC"), "QUEUED\r\n*-1\r\n");
    assert_string_equal(ask(far, "WATCH t"), "+OK\r\n");
    assert_string_equal(ask(near, "FLUSHDB"), "+OK\r\n");
    assert_has(ask(far, "MULTI\nINCR t\nEXEC"), "QUEUED\r\n*-1\r\n");
    assert_has(ask(far, "MULTI\nINCR t\nINCR u\nEXEC"), "-CROSSSLOT");
    assert_has(ask(far, "WATCH u\nMULTI\nINCR t\nEXEC"), "-CROSSSLOT");
    assert_has(ask(far, "WATCH t\nSELECT 2\nMULTI\nINCR t\nEXEC\nSELECT 0"), "-CROSSSLOT");
    assert_has(ask(far, "MULTI\nINCR t\nDBSIZE\nEXEC"), "-CROSSSLOT 'dbsize' covers all slots");
    assert_has(ask(far, "MULTI\nINCR t\nCLIENT ID\nEXEC"), "-ERR 'client' needs the client's node");
    assert_string_equal(ask(far, "GET t"), "$-1\r\n");

    char sha[41] = "";
    assert_has(ask(far, "EVALSHA %040d 1 t", 0), "-NOSCRIPT");
    memcpy(sha, ask(far, "SCRIPT LOAD \"return redis.call('incr', ARGV[1])\"") + 5, 40);
    assert_string_equal(ask(far, "EVALSHA %s 1 t {t}n\nEVALSHA %s 1 t {t}n", sha, sha), ":1\r\n:2\r\n");
    assert_has(ask(far, "MULTI\nEVALSHA %s 1 t {t}n\nEXEC", sha), "*1\r\n:3\r\n");
    assert_has(ask(far, "EVALSHA %s 1 t u", sha), "CROSSSLOT");
    assert_has(ask(near, "EVAL \"return redis.call('get', 't')\" 0"), "must pass one of its keys");
    assert_has(ask(far, "EVAL \"return redis.call('keys', '*')\" 1 t"), "covers all slots");

    assert_string_equal(ask(far, "ACL SETUSER ann on >pw +@all ~t ~a\nAUTH ann pw"), "+OK\r\n+OK\r\n");
    assert_has(ask(far, "SET t 1\nSET b 1"), "+OK\r\n-NOPERM");
    assert_has(ask(far, "EVALSHA %s 1 t {t}n", sha), "no permissions");
    assert_string_equal(ask(near, "MGET b {t}n"), "*2\r\n$-1\r\n$1\r\n3\r\n");
    close_site(&site);
}

static void on_put(const cake_result_t *result, void *arg)
{
    assert_int_equal(result->err, 0);
}

typedef struct {
    const cake_alloc_t *real;
    const cake__isolation_t *isolation;
    size_t lock_size;
    int failures;
} lock_failure_t;

static void *fail_locks(void *arg, void *block, size_t size)
{
    lock_failure_t *failure = arg;
    const cake__isolation_t *isolation = failure->isolation;
    const bool is_lock = block == NULL && isolation->wanted_dbs != 0 && isolation->locks[0] == NULL;
    assert_true(!is_lock || isolation->locked_shards[0] != NULL);
    failure->lock_size = is_lock && failure->lock_size == 0 ? size : failure->lock_size;
    if (!is_lock || size != failure->lock_size || failure->failures == 4)
        return failure->real->resize(failure->real->ctx, block, size);
    failure->failures++;
    return NULL;
}

/* Every script appends to its key while the application overwrites that key. Conflicts lock the shards in turn, and
 * the first four requests for a lock get no memory. */
static void scripts_are_isolated_from_other_writers_of_their_shards(void **state)
{
    static const char *const keys[] = {"a", "b", "c"};
    site_t site = {.reads_off_loop = true};
    cake__buf_t scripts = {.alloc = &cake__libc_alloc};
    bool has_locked = false;
    open_site(&site, 1, 1);
    cake_store_t *store = store_at(&site.voting, 1);
    lock_failure_t failure = {.real = store->alloc, .isolation = &site.servers[1]->merging.isolation};
    const cake_alloc_t failing = {fail_locks, &failure};
    store->alloc = &failing;
    for (int i = 0; i < 3; i++)
        cake__put_text(&scripts, "EVAL \"redis.call('append', KEYS[1], '+') return 1\" 1 %s\n", keys[i]);
    for (int round = 0; round < 20; round++) {
        client_send(&site.clients[1], cake__buf_slice(&scripts));
        for (site.clients[1].awaits = 3; !has_replies(&site.clients[1]);) {
            for (int i = 0; i < 3; i++)
                assert_int_equal(
                    cake_store_put_async(store, "ks", cake_key_str(keys[i]), "x", 1, CAKE_NONE, on_put, NULL), 0);
            cake__world_run_for(site.voting.cluster.world, CAKE_NS_PER_MS / 10);
            has_locked |= site.servers[1]->merging.isolation.locked_shards[0] != NULL;
        }
        assert_string_equal(receive(&site.clients[1], 3), ":1\r\n:1\r\n:1\r\n");
    }
    assert_true(has_locked);
    store->alloc = failure.real;
    cake__buf_free(&scripts);
    pass_ms(&site.voting, 1000);
    close_site(&site);
}

/* The application's write of "b" is staged between the writes of two shards of one step. */
static void a_conflict_repeats_only_the_script_of_its_shard(void **state)
{
    site_t site = {.reads_off_loop = true};
    open_site(&site, 1, 1);
    cake_store_t *store = store_at(&site.voting, 1);
    cake__buf_t scripts = {.alloc = &cake__libc_alloc};
    assert_string_equal(ask(&site.clients[1], "MSET a 1 b 1 c 1"), "+OK\r\n");
    pass_ms(&site.voting, 100);
    store->lanes->all[0].is_busy = true;
    assert_int_equal(cake_store_put_async(store, "ks", cake_key_str("b"), "xyz", 3, CAKE_NONE, on_put, NULL), 0);
    for (const char *key = "abc"; *key != '\0'; key++)
        cake__put_text(&scripts, "EVAL \"return redis.call('append', KEYS[1], '+')\" 1 %c\n", *key);
    client_send(&site.clients[1], cake__buf_slice(&scripts));
    pass_ms(&site.voting, 100);
    assert_int_equal(site.servers[1]->merging.step.writes, 3);
    assert_int_equal(cake__run_on_loop(store->env, release_lane, store), 0);
    assert_string_equal(receive(&site.clients[1], 3), ":2\r\n:4\r\n:2\r\n");
    cake__buf_free(&scripts);
    close_site(&site);
}

static void clients_learn_of_changes_in_other_nodes_shards(void **state)
{
    site_t site = {0};
    open_site(&site, 3, 1);
    client_t *far = &site.clients[find_node(&site, "q", false)], *near = &site.clients[find_node(&site, "q", true)];
    assert_string_equal(ask(far, "BLPOP q 0.1"), "*-1\r\n");
    for (int i = 0; i < 4; i++) {
        client_t *worker = i < 3 ? far : near;
        client_send(worker, cake__slice_str("BLPOP q {q}2 0\n"));
        pass_ms(&site.voting, 100);
        assert_string_equal(ask(worker == far ? near : far, "RPUSH q job"), ":1\r\n");
        pass_ms(&site.voting, 300);
        assert_true(worker->in.len > 0);
        assert_string_equal(receive(worker, 1), "*2\r\n$1\r\nq\r\n$3\r\njob\r\n");
    }
    assert_has(ask(far, "HELLO 3\nCLIENT TRACKING ON\nGET q"), "_\r\n");
    assert_string_equal(ask(near, "SET q 1"), "+OK\r\n");
    assert_string_equal(receive(far, 1), ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nq\r\n");
    assert_string_equal(ask(far, "GET q"), "$1\r\n1\r\n");
    assert_string_equal(ask(near, "FLUSHDB"), "+OK\r\n");
    assert_has(receive(far, 1), "invalidate");
    pass_ms(&site.voting, 1000);
    assert_has(ask(far, "CLIENT TRACKING OFF\nCONFIG SET notify-keyspace-events KA\nSUBSCRIBE __keyspace@0__:q"), ":1");
    assert_string_equal(ask(near, "SET q 2 PX 500"), "+OK\r\n");
    assert_has(receive(far, 1), "$3\r\nset\r\n");
    assert_has(receive(far, 1), "$7\r\nexpired\r\n");
    close_site(&site);
}

static void failures_name_the_shard_and_wait_counts_its_replicas(void **state)
{
    site_t site = {0};
    open_site(&site, 4, 2);
    const int id = find_node(&site, "a", false), first = find_node(&site, "a", true);
    client_t *client = &site.clients[id];
    assert_string_equal(ask(client, "MSET a 1 b 1 c 1\nWAIT 3 200\nWAIT 1 0"), "+OK\r\n:1\r\n:1\r\n");
    crash(&site.voting, first);
    pass_ms(&site.voting, 200);
    assert_string_equal(ask(client, "INCR a\nWAIT 1 200"), ":2\r\n:0\r\n");
    assert_has(ask(client, "SELECT 1\nMSET a 1 b 1 c 1 d 1 e 1 f 1 g 1 h 1\nSELECT 0"), "of keyspace safe");
    const int second = find_node(&site, "a", true);
    cluster_cut_off(&site.voting.cluster, second, true);
    assert_has(ask(client, "INCR a"), "-UNCERTAIN shard 7 of keyspace ks");
    assert_has(ask(client, "GET a"), "-NOREPLICAS shard 7 of keyspace ks");
    assert_has(ask(client, "DBSIZE"), "-NOREPLICAS shard");
    const char *counted = strstr(ask(client, "INFO keyspace"), "counted_shards=");
    assert_in_range(strtol(counted + strlen("counted_shards="), NULL, 10), 1, SHARDS - 1);
    assert_has(ask(client, "FLUSHDB"), "-UNCERTAIN the write was applied in only some shards; shard");
    close_site(&site);
}

/* Each voter is the usual one of some shards, so the test needs to fill only one of them. */
static void a_full_voter_serves_no_commands_of_other_nodes(void **state)
{
    site_t site = {0};
    refusing_t refusing;
    open_site(&site, 4, 3);
    refuse_documents(site.voting.cluster.members[4].storage, &refusing, CAKE_ENOSPC);
    for (int i = 0; i < KEYS; i++) {
        char key[16];
        snprintf(key, sizeof key, "k%d", i);
        assert_int_equal(put_text(&site.voting.cluster, 1, key, "v", CAKE_NONE), 0);
    }
    pass_ms(&site.voting, 4000);
    for (int id = 1; id <= 3; id++) {
        for (int i = 0; i < KEYS; i++)
            assert_string_equal(ask(&site.clients[id], "GET k%d", i), "$1\r\nv\r\n");
    }
    close_site(&site);
}

static const char *catch_up(site_t *site, client_t *client)
{
    const char *reply;
    while (strcmp(reply = ask(client, "CLIENT CATCH-UP"), ":0\r\n") == 0)
        pass_ms(&site->voting, 20);
    return reply;
}

/* Node 3 stores nothing, so its own copies lack all writes. */
static void a_client_that_has_caught_up_reads_no_outdated_copy(void **state)
{
    site_t site = {0};
    refusing_t refusing;
    client_t *client = &site.clients[3];
    open_site(&site, 3, 3);
    refuse_documents(site.voting.cluster.members[3].storage, &refusing, CAKE_ENOSPC);
    assert_int_equal(put_text(&site.voting.cluster, 1, "key", "v", CAKE_QUORUM), 0);
    assert_string_equal(ask(client, "GET key"), "$-1\r\n");
    assert_string_equal(catch_up(&site, client), ":1\r\n");
    assert_string_equal(ask(client, "GET key"), "$1\r\nv\r\n");
    assert_string_equal(ask(client, "KEYS *"), "*1\r\n$3\r\nkey\r\n");

    assert_string_equal(ask(&site.clients[1], "SELECT 2\nSET key v\nWAIT 1 0"), "+OK\r\n+OK\r\n:1\r\n");
    assert_has(catch_up(&site, client), "-MISCONF this node lacks acknowledged writes");

    cluster_stop(&site.voting.cluster, 1);
    cluster_stop(&site.voting.cluster, 2);
    assert_has(ask(client, "GET key"), "the replica has not caught up with a quorum in time");
    close_site(&site);
}

/* The script in the shard of "a" fails after it has published a message, and takes the INCR before it along. */
static void shards_share_a_commit_but_not_a_failure(void **state)
{
    site_t site = {.reads_off_loop = *state != NULL};
    client_t *client = &site.clients[1], subscriber;
    open_site(&site, 1, 1);
    const cake_store_t *store = store_at(&site.voting, 1);
    assert_string_equal(ask(client, "MSET a 1 b 1 c 1 d 1"), "+OK\r\n");
    const uint64_t commits = store->stats.commits;
    assert_string_equal(ask(client, "INCR a\nINCR b\nINCR c\nINCR d"), ":2\r\n:2\r\n:2\r\n:2\r\n");
    if (site.reads_off_loop) /* The simulator starts a batch as soon as the first write has arrived. */
        assert_in_range(store->stats.commits - commits, 1, 2);

    client_open(&subscriber, &site.voting.cluster, 1);
    assert_has(ask(&subscriber, "SUBSCRIBE news"), ":1");
    const char *replies = ask(client, "INCR b\nINCR a\nEVAL \"redis.call('publish', 'news', 'lost') "
                                      "redis.call('set', KEYS[1], string.rep('x', 2^24 + 2^20))\" 1 a\n"
                                      "EVAL \"redis.call('publish', 'news', 'kept') return redis.call('incr', "
                                      "KEYS[1])\" 1 c\nINCR a");
    assert_has(replies, ":3\r\n:3\r\n-ERR");
    assert_has(replies, ":3\r\n:4\r\n");
    assert_string_equal(ask(&subscriber, "PING"), "*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$4\r\nkept\r\n");
    assert_string_equal(ask(client, "MGET a b c"), "*3\r\n$1\r\n4\r\n$1\r\n3\r\n$1\r\n3\r\n");
    client_close(&subscriber);
    close_site(&site);
}

/* The lane is busy afterward, and so collects all writes of the next step in one batch. */
static int write_one_batch(void *arg)
{
    cake_store_t *store = arg;
    (void)release_lane(store);
    cake__drain_lanes(store);
    store->lanes->all[0].is_busy = true;
    return 0;
}

/* The memory limit rejects the whole batch that has the large value. */
static void a_write_that_does_not_fit_fails_alone(void **state)
{
    site_t site = {.max_bytes = 300000};
    open_site(&site, 1, 1);
    cake_store_t *store = store_at(&site.voting, 1);
    pass_ms(&site.voting, 100);
    client_send(&site.clients[1], cake__slice_str("SELECT 1\nINCR a\nSETRANGE b 400000 x\nINCR c\nINCR a\n"));
    store->lanes->all[0].is_busy = true;
    for (site.clients[1].awaits = 5; !has_replies(&site.clients[1]); pass_ms(&site.voting, 10))
        assert_int_equal(cake__run_on_loop(store->env, write_one_batch, store), 0);
    assert_int_equal(cake__run_on_loop(store->env, release_lane, store), 0);
    const char *replies = receive(&site.clients[1], 5);
    assert_has(replies, "+OK\r\n:1\r\n-OOM");
    assert_has(replies, "\r\n:1\r\n:2\r\n");
    close_site(&site);
}

/* Finds a key of "safe" whose shard is on node 1, and is or is not on node 2. */
static const char *find_safe_key(site_t *site, bool is_on_second, char key[16])
{
    cake__sharded_t *first = cake__sharded_find(store_at(&site->voting, 1), cake__slice_str("safe"));
    for (int i = 0; i < 1000; i++) {
        snprintf(key, 16, "k%d", i);
        const cake__store_shard_t *shard = cake__shard_of_record(first, cake__slice_str(key));
        if (cake__shard_is_local(shard) && (cake__layout_find(&shard->layout, 2) != 0) == is_on_second)
            return key;
    }
    fail_msg("there is no such key");
    return NULL;
}

static void an_unreachable_replica_delays_only_its_shards(void **state)
{
    site_t site = {.reads_off_loop = true};
    client_t *healthy = &site.clients[1], stuck, flusher;
    char good[16], bad[16], text[64];
    open_site(&site, 3, 2);
    client_open(&stuck, &site.voting.cluster, 1);
    client_open(&flusher, &site.voting.cluster, 1);
    assert_string_equal(ask(healthy, "SELECT 1\nINCR %s", find_safe_key(&site, false, good)), "+OK\r\n:1\r\n");
    assert_string_equal(ask(&stuck, "SELECT 1\nINCR %s", find_safe_key(&site, true, bad)), "+OK\r\n:1\r\n");
    cluster_cut_off(&site.voting.cluster, 2, true);
    snprintf(text, sizeof text, "INCR %s\n", bad);
    client_send(&stuck, cake__slice_str(text));
    assert_string_equal(ask(healthy, "INCR %s", good), ":2\r\n");
    client_send(&flusher, cake__slice_str("CLIENT REPLY SKIP\nFLUSHDB\nPING\n"));
    pass_ms(&site.voting, 20);
    assert_string_equal(ask(healthy, "INCR %s", good), ":3\r\n");
    pass_ms(&site.voting, 20);
    assert_int_equal(stuck.in.len + flusher.in.len, 0);
    assert_has(receive(&stuck, 1), "-UNCERTAIN shard");
    assert_string_equal(receive(&flusher, 1), "+PONG\r\n");
    client_close(&stuck);
    client_close(&flusher);
    close_site(&site);
}

/* The voter gets to the read only after the timeout, as it does while it loads a large collection. */
static void a_slow_read_gets_more_time(void **state)
{
    site_t site = {0};
    open_site(&site, 2, 1);
    const int voter = find_node(&site, "a", true);
    client_t *far = &site.clients[find_node(&site, "a", false)];
    assert_string_equal(ask(far, "HSET a f v"), ":1\r\n");
    pass_ms(&site.voting, 100);
    site.servers[voter]->merging.step.is_running = true;
    client_send(far, cake__slice_str("HLEN a\n"));
    pass_ms(&site.voting, store_at(&site.voting, voter)->options.timeout_ms + 50);
    site.servers[voter]->merging.step.is_running = false;
    assert_string_equal(ask(&site.clients[voter], "PING"), "+PONG\r\n");
    assert_string_equal(receive(far, 1), ":1\r\n");
    close_site(&site);
}

static void assert_increments(site_t *site, int id, int value)
{
    char expected[32];
    snprintf(expected, sizeof expected, ":%d\r\n:1\r\n", value);
    for (int i = 0; i < 8; i++)
        assert_string_equal(ask(&site->clients[id], "INCR n%d\nZADD z%d %d m%d", i, i, value, value), expected);
}

/* The shards leave node 1 and return, and the keys change meanwhile. */
static void no_command_fails_while_shards_move_away_and_back(void **state)
{
    site_t site = {.reads_off_loop = *state != NULL};
    bool seen[KEYS] = {false};
    int value = 0;
    open_site(&site, 1, 1);
    fill(&site.clients[1]);
    assert_increments(&site, 1, ++value);
    for (int i = 0; i < 8; i++) { /* The rank indexes must not outlive their copies. */
        assert_string_equal(
            ask(&site.clients[1], "EVAL \"for i=1,300 do redis.call('zadd',KEYS[1],1e6,i) end\" 1 z%d", i), "$-1\r\n");
        assert_string_equal(ask(&site.clients[1], "ZRANK z%d m1", i), ":0\r\n");
    }
    int64_t cursor = scan_page(&site.clients[1], 0, seen);
    start_node(&site, ++site.voting.cluster.count);
    while (cake__shards_held(store_at(&site.voting, 1)) > SHARDS) {
        assert_increments(&site, 1, ++value);
        pass_ms(&site.voting, 40);
    }
    await_placement(&site.voting);
    for (int i = 0; i < 8; i++)
        assert_string_equal(ask(&site.clients[2], "ZREM z%d m1", i), ":1\r\n");
    pass_ms(&site.voting, 10000); /* The tombstones are purged. */
    while (cursor >> CAKE__SHARD_CURSOR_BITS < SHARDS - 1 || cursor % (INT64_C(1) << CAKE__SHARD_CURSOR_BITS) == 0)
        cursor = scan_page(&site.clients[2], cursor, seen);
    cake_cluster_operation_t drain = CAKE_CLUSTER_OPERATION_INIT;
    drain.action = CAKE_CLUSTER_FORGET;
    drain.node_id = 2;
    drain.drain = drain.confirm = true;
    assert_int_equal(cake_cluster_operate(site.voting.cluster.members[1].node, &drain, NULL), 0);
    assert_increments(&site, 1, ++value);
    for (int i = 0; i < 8; i++)
        assert_string_equal(ask(&site.clients[1], "ZRANK z%d m2\nHLEN k%d", i, 2 * i + 1), ":0\r\n:1\r\n");
    while (cursor != 0)
        cursor = scan_page(&site.clients[1], cursor, seen);
    assert_null(memchr(seen, false, sizeof seen));
    close_site(&site);
}

static void a_full_cache_evicts_unused_keys_of_all_shards(void **state)
{
    site_t site = {.max_bytes = 300000};
    open_site(&site, 3, 2);
    assert_string_equal(ask(&site.clients[1], "SET hot 1\nWAIT 1 0"), "+OK\r\n:1\r\n");
    for (int i = 0; i < 3000; i++)
        assert_string_equal(ask(&site.clients[1 + i % 3], "SET k%d %0400d\nGET hot", i, 0), "+OK\r\n$1\r\n1\r\n");
    for (int id = 1; id <= 3; id++)
        assert_true(cake__evictor_count(site.servers[id]->merging.evictor) > 0);
    assert_in_range(strtol(ask(&site.clients[1], "DBSIZE") + 1, NULL, 10), 400, 1200);
    close_site(&site);
}

int main(void)
{
    static int off_loop;
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(any_node_runs_commands_on_any_slot),
        cmocka_unit_test_prestate(any_node_runs_commands_on_any_slot, &off_loop),
        cmocka_unit_test(a_pipeline_shares_round_trips_and_survives_large_replies),
        cmocka_unit_test(transactions_and_scripts_stay_in_one_slot),
        cmocka_unit_test_prestate(transactions_and_scripts_stay_in_one_slot, &off_loop),
        cmocka_unit_test(scripts_are_isolated_from_other_writers_of_their_shards),
        cmocka_unit_test(a_conflict_repeats_only_the_script_of_its_shard),
        cmocka_unit_test(clients_learn_of_changes_in_other_nodes_shards),
        cmocka_unit_test(failures_name_the_shard_and_wait_counts_its_replicas),
        cmocka_unit_test(a_full_voter_serves_no_commands_of_other_nodes),
        cmocka_unit_test(a_client_that_has_caught_up_reads_no_outdated_copy),
        cmocka_unit_test(shards_share_a_commit_but_not_a_failure),
        cmocka_unit_test_prestate(shards_share_a_commit_but_not_a_failure, &off_loop),
        cmocka_unit_test(a_write_that_does_not_fit_fails_alone),
        cmocka_unit_test(an_unreachable_replica_delays_only_its_shards),
        cmocka_unit_test(a_slow_read_gets_more_time),
        cmocka_unit_test(no_command_fails_while_shards_move_away_and_back),
        cmocka_unit_test_prestate(no_command_fails_while_shards_move_away_and_back, &off_loop),
        cmocka_unit_test(a_full_cache_evicts_unused_keys_of_all_shards),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
