/* These tests let a sharded database lose nodes, and check who owns its keys during and after the recovery.
 * ctest: no-tsan: the simulated cluster has no threads */
#define NODES 6

#include "resp/modes/consistent/owners.h"
#include "resp/modes/consistent/route.h"
#include "resp/server/scene_test.h"
#include "resp/modes/consistent/site_test.h"

#include <datacake/cluster.h>
#include <datacake/health.h>

#define COUNTERS 48
#define DEATH_MS 20000u /* Gossip has declared a crashed node dead after this time. */

#define REGISTER_VOTERS (1u << 1 | 1u << 2 | 1u << 3)
#define FIRST_SCRIPT    "930269f31393d0be681588b6ab08dccee7d6bb67" /* This is the hash of "return(1)". */
#define SECOND_SCRIPT   "572625a1039fb30b308c236ab7091a2bd7724d22"

typedef struct {
    site_t site;
    unsigned live;               /* Bit N is set while node N runs. */
    uint16_t owners[COUNTERS];   /* These shards have owned the keys before the failure. */
    unsigned holders[NODES + 1]; /* Bit N is set if node N had a replica of the shard with this number. */
    uint64_t counts[COUNTERS];   /* Each key has at least this value, unless it is lost. */
    int err;                     /* This is 1 while a recovery runs. */
    cake_cluster_outcome_t outcome;
} disaster_t;

typedef struct {
    pipeline_t pipeline;
    cake__routing_t *route;
    uint16_t failed_shard;
} routed_t;

static cake__consistent_t *consistent_on(const disaster_t *disaster, int id)
{
    return &server_on(&disaster->site, id)->consistent;
}

static cake_node_t *node_of(const disaster_t *disaster, int id)
{
    return disaster->site.test.voting.cluster.members[id].node;
}

static int first_of(unsigned nodes)
{
    assert_int_not_equal(nodes, 0);
    return __builtin_ctz(nodes);
}

static void run_on(disaster_t *disaster, int id, cake_event_fn fn, void *arg)
{
    cake_post_t post = {.fn = fn, .arg = arg};
    node_of(disaster, id)->env->ops->post(node_of(disaster, id)->env, &post);
    wait_ms(&disaster->site.test, 1);
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

static void keep_routed_result(int err, cake_slice_t bytes, void *arg)
{
    routed_t *routed = arg;
    keep_result(err, bytes, &routed->pipeline);
    routed->failed_shard = cake__route_failed_shard(routed->route);
    cake__route_release(routed->route);
}

static void start_route(void *arg)
{
    routed_t *routed = arg;
    const cake__route_caller_t caller = {.fn = keep_routed_result, .arg = routed};
    pipeline_t *pipeline = &routed->pipeline;
    assert_int_equal(cake__route_start(&pipeline->server->consistent, &pipeline->item, &caller, &routed->route), 0);
}

static void start_command(disaster_t *disaster, int id, const char *text, routed_t *routed)
{
    *routed =
        (routed_t){{server_on(&disaster->site, id), {CAKE__ITEM_COMMANDS, .protocol = 2, .count = 1, .body = S(text)}}};
    run_on(disaster, id, start_route, routed);
}

static routed_t run_on_key(disaster_t *disaster, int id, const char *command, int key, const char *rest)
{
    char text[64];
    routed_t routed;
    (void)snprintf(text, sizeof text, "%s key:%d %s\r\n", command, key, rest);
    start_command(disaster, id, text, &routed);
    while (!routed.pipeline.is_done)
        wait_ms(&disaster->site.test, 1);
    return routed;
}

static void assert_contains_on(disaster_t *disaster, const char *command, const char *part)
{
    client_t client;
    client_open(&client, &disaster->site.test.voting.cluster, first_of(disaster->live));
    assert_contains(&client, command, part);
    client_close(&client);
}

static unsigned bucket_of_key(int key)
{
    char name[16];
    (void)snprintf(name, sizeof name, "key:%d", key);
    return cake__bucket_of(S(name));
}

static bool has_survived(const disaster_t *disaster, int key)
{
    return (disaster->holders[disaster->owners[key]] & disaster->live) != 0;
}

static uint64_t read_count(disaster_t *disaster, int id, int key)
{
    const routed_t routed = run_on_key(disaster, id, "INCRBY", key, "0");
    assert_int_equal(routed.pipeline.err, 0);
    assert_int_equal(routed.pipeline.reply[0], ':');
    return strtoull(routed.pipeline.reply + 1, NULL, 10);
}

/* A command with an unknown outcome may have raised a count. */
static void assert_keys(disaster_t *disaster, unsigned survivors)
{
    for (int id = 1; id <= NODES; id++) {
        for (int key = 0; (disaster->live >> id & 1) != 0 && key < COUNTERS; key++) {
            if ((disaster->holders[disaster->owners[key]] & survivors) != 0)
                assert_in_range(read_count(disaster, id, key), disaster->counts[key], UINT32_MAX);
            else
                assert_int_equal(read_count(disaster, id, key), 0);
        }
    }
}

/* ---- The cluster ------------------------------------------------------------------------------------------------- */

static void open_disaster(disaster_t *disaster)
{
    *disaster = (disaster_t){.site.is_sharded = true, .live = (2u << NODES) - 2};
    open_site(&disaster->site);
    wait_ms(&disaster->site.test, 30000);
    for (int key = 0; key < COUNTERS; key++) {
        assert_string_equal(run_on_key(disaster, 1, "SET", key, "1000").pipeline.reply, "+OK\r\n");
        disaster->owners[key] = cake__bucket_owner(&consistent_on(disaster, 1)->sharding.maps, 0, bucket_of_key(key));
        disaster->counts[key] = 1000;
        assert_in_range(disaster->owners[key], 1, NODES);
    }
    wait_ms(&disaster->site.test, 5000);
    for (int id = 1; id <= NODES; id++) {
        CAKE__SHARDS_FOR_EACH(shard, &consistent_on(disaster, id)->sharding)
        disaster->holders[shard->number] |= (unsigned)(shard->executor.group->replica != NULL) << id;
    }
}

static void crash_nodes(disaster_t *disaster, unsigned nodes)
{
    for (int id = 1; id <= NODES; id++) {
        if ((nodes >> id & 1) != 0)
            crash_node(&disaster->site.test, id);
    }
    disaster->live &= ~nodes;
}

static void start_nodes(disaster_t *disaster, unsigned nodes)
{
    for (int id = 1; id <= NODES; id++) {
        if ((nodes >> id & 1) == 0)
            continue;
        cluster_start(&disaster->site.test.voting.cluster, id);
        open_registers(&disaster->site.test.voting, id);
        open_redis(&disaster->site, id);
    }
    disaster->live |= nodes;
}

static void lose_nodes(disaster_t *disaster, unsigned lost, bool restarts)
{
    const unsigned survivors = disaster->live & ~lost;
    crash_nodes(disaster, restarts ? disaster->live : lost);
    start_nodes(disaster, restarts ? survivors : 0);
    wait_ms(&disaster->site.test, DEATH_MS);
}

static void keep_outcome(int err, const cake_cluster_outcome_t *outcome, void *arg)
{
    disaster_t *disaster = arg;
    disaster->err = err;
    disaster->outcome = *outcome;
}

static void start_recovery_on(disaster_t *disaster, int id, bool confirm)
{
    const cake_cluster_operation_t operation = {
        .size = sizeof operation, .action = CAKE_CLUSTER_RECOVER, .confirm = confirm, .timeout_ms = 90000};
    disaster->err = 1;
    assert_int_equal(cake_cluster_operate_async(node_of(disaster, id), &operation, keep_outcome, disaster), 0);
}

static void start_recovery(disaster_t *disaster, bool confirm)
{
    start_recovery_on(disaster, first_of(disaster->live), confirm);
}

static void assert_outcome(disaster_t *disaster, int err, const char *text)
{
    while (disaster->err == 1)
        wait_ms(&disaster->site.test, 1);
    if (disaster->err != err || strstr(disaster->outcome.message, text) == NULL)
        fail_msg("expected %d and \"%s\", but got %d and \"%s\"", err, text, disaster->err, disaster->outcome.message);
}

static void recover(disaster_t *disaster, bool confirm, int err, const char *text)
{
    start_recovery(disaster, confirm);
    assert_outcome(disaster, err, text);
}

static void note_finding(const cake_finding_t *finding, void *code)
{
    if (*(const char **)code != NULL && strcmp(finding->code, *(const char **)code) == 0)
        *(const char **)code = NULL;
}

static unsigned count_findings(disaster_t *disaster, const char *code)
{
    unsigned count = 0;
    for (int id = 1; id <= NODES; id++) {
        cake_health_t health = CAKE_HEALTH_INIT;
        const char *missing = code;
        if ((disaster->live >> id & 1) != 0)
            assert_int_equal(cake_cluster_health(node_of(disaster, id), &health, note_finding, (void *)&missing), 0);
        count += missing == NULL;
    }
    return count;
}

/* ---- Surviving keys ---------------------------------------------------------------------------------------------- */

/* Each key has a client, which retries INCR through one of the live nodes until the recovery has ended. */
static void count_during_recovery(disaster_t *disaster, unsigned survivors)
{
    static routed_t routed[COUNTERS];
    static char texts[COUNTERS][32];
    bool is_running[COUNTERS] = {false}, is_any_running = false;
    start_recovery(disaster, true);
    for (int id = 0; disaster->err == 1 || is_any_running; wait_ms(&disaster->site.test, 20)) {
        is_any_running = false;
        for (int key = 0; key < COUNTERS; key++) {
            const pipeline_t *pipeline = &routed[key].pipeline;
            if (is_running[key] && pipeline->is_done && pipeline->err == 0 && pipeline->reply[0] == ':')
                assert_in_range(strtoull(pipeline->reply + 1, NULL, 10), ++disaster->counts[key], UINT32_MAX);
            is_running[key] &= !pipeline->is_done;
            if (!is_running[key] && disaster->err == 1 && (disaster->holders[disaster->owners[key]] & survivors) != 0) {
                do
                    id = id % NODES + 1;
                while ((disaster->live >> id & 1) == 0);
                (void)snprintf(texts[key], sizeof texts[key], "INCR key:%d\r\n", key);
                start_command(disaster, id, texts[key], &routed[key]);
                is_running[key] = true;
            }
            is_any_running |= is_running[key];
        }
    }
    assert_outcome(disaster, 0, "");
}

static void lose_home_group(bool restarts)
{
    disaster_t disaster;
    open_disaster(&disaster);
    for (int i = 0; i < 100; i++) /* The old catalog gets a version that a new home group does not reach soon. */
        assert_contains_on(&disaster, i % 2 == 0 ? "CONFIG SET maxmemory 1gb" : "CONFIG SET maxmemory 2gb", "OK");
    assert_contains_on(&disaster, "SCRIPT LOAD return(1)", FIRST_SCRIPT);
    lose_nodes(&disaster, disaster.holders[CAKE__HOME] | (restarts ? REGISTER_VOTERS : 0), restarts);
    count_during_recovery(&disaster, disaster.live);
    wait_ms(&disaster.site.test, 10000);
    assert_keys(&disaster, disaster.live);
    assert_int_equal(count_findings(&disaster, "database_shard_disputed"), 0);
    assert_contains_on(&disaster, "SCRIPT LOAD return(2)", SECOND_SCRIPT);
    assert_contains_on(&disaster, "EVALSHA " FIRST_SCRIPT " 1 key:0", ":1");
    assert_contains_on(&disaster, "EVALSHA " SECOND_SCRIPT " 1 key:0", ":2");
    wait_ms(&disaster.site.test, 60000); /* The shards of the removed nodes give their buckets away. */
    assert_int_equal(consistent_on(&disaster, first_of(disaster.live))->sharding.plan.count,
                     1 + __builtin_popcount(disaster.live));
    recover(&disaster, false, 0, "needs no recovery");
    test_close(&disaster.site.test);
}

static void surviving_shards_outlive_the_home_group(void **state)
{
    lose_home_group(false);
}

static void surviving_shards_outlive_the_home_group_and_a_restart(void **state)
{
    lose_home_group(true);
}

static void a_restarted_node_reaches_other_shards_without_the_registers(void **state)
{
    disaster_t disaster;
    int remote_keys = 0;
    open_disaster(&disaster);
    lose_nodes(&disaster, 1u << 1 | 1u << 2, true);
    for (int id = 3; id <= NODES; id++) {
        for (int key = 0; key < COUNTERS; key++) {
            const unsigned holders = disaster.holders[disaster.owners[key]];
            if (__builtin_popcount(holders & disaster.live) < 2)
                continue;
            remote_keys += (holders >> id & 1) == 0;
            assert_int_equal(read_count(&disaster, id, key), 1000);
        }
    }
    assert_int_not_equal(remote_keys, 0);
    test_close(&disaster.site.test);
}

static void erase_row(const disaster_t *disaster, int id, const char *keyspace, cake_slice_t key)
{
    cake_storage_t *storage = disaster->site.test.nodes[id].wal.storage;
    const cake_write_t write = cake__group_row_write(keyspace, key, cake__slice(NULL, 0));
    assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.writes = &write, .write_count = 1}), 0);
}

/* The nodes of version 0.4.0 have no records either. Only the shards then know their buckets. */
static void a_new_home_group_serves_no_key_before_the_shards_have_reported(void **state)
{
    disaster_t disaster;
    open_disaster(&disaster);
    const unsigned survivors = disaster.live & ~disaster.holders[CAKE__HOME];
    crash_nodes(&disaster, disaster.live);
    for (int id = 1; id <= NODES; id++)
        erase_row(&disaster, id, CAKE__OWNERS_ROW, S(CAKE__OWNERS_ROW));
    start_nodes(&disaster, survivors);
    wait_ms(&disaster.site.test, DEATH_MS);
    count_during_recovery(&disaster, survivors);
    assert_keys(&disaster, survivors);
    test_close(&disaster.site.test);
}

static void damage_logs(bool restarts)
{
    disaster_t disaster;
    open_disaster(&disaster);
    const unsigned damaged = disaster.holders[CAKE__HOME], all = disaster.live;
    uint8_t keys[NODES + 1][8];
    for (int id = 1; id <= NODES; id++) {
        const cake__wal_t *wal = disaster.site.test.nodes[id].groups->wal;
        cake__store_be(keys[id], wal->rows[wal->first_row + 2].number, 8);
    }
    crash_nodes(&disaster, restarts ? all : damaged);
    for (int id = 1; id <= NODES; id++) {
        if ((damaged >> id & 1) != 0)
            erase_row(&disaster, id, CAKE__WAL, cake__slice(keys[id], 8));
    }
    start_nodes(&disaster, restarts ? all : damaged);
    wait_ms(&disaster.site.test, DEATH_MS);
    count_during_recovery(&disaster, all & ~damaged);
    for (int key = 0; key < COUNTERS; key++) {
        const uint64_t count = read_count(&disaster, 1 + key % NODES, key);
        assert_true(count >= disaster.counts[key] || (disaster.holders[disaster.owners[key]] & ~damaged) == 0);
    }
    test_close(&disaster.site.test);
}

static void surviving_shards_outlive_damaged_logs_of_the_home_group(void **state)
{
    damage_logs(false);
    damage_logs(true);
}

/* ---- Lost shards ------------------------------------------------------------------------------------------------- */

static void assert_listing(disaster_t *disaster)
{
    char text[160];
    assert_outcome(disaster, CAKE_ECONFLICT, "could remain half applied");
    assert_non_null(strstr(disaster->outcome.message, "repeat with --confirm"));
    for (unsigned number = 1; number <= NODES; number++) {
        unsigned count = 0;
        for (int key = 0; key < COUNTERS; key++)
            count += disaster->owners[key] == number;
        (void)snprintf(text, sizeof text, "Shard %u is lost (last known size: %u keys", number, count);
        assert_int_equal(strstr(disaster->outcome.message, text) != NULL,
                         (disaster->holders[number] & disaster->live) == 0);
    }
}

static void a_node_reports_its_record_before_its_redis_port_is_open(void **state)
{
    disaster_t disaster;
    open_disaster(&disaster);
    const unsigned others = disaster.live & ~disaster.holders[CAKE__HOME];
    const int asker = first_of(others), keeper = first_of(others & ~(1u << asker));
    unsigned lost_count = 0;
    crash_nodes(&disaster, disaster.live);
    erase_row(&disaster, asker, CAKE__OWNERS_ROW, S(CAKE__OWNERS_ROW));
    start_nodes(&disaster, 1u << asker | 1u << keeper);
    for (unsigned number = 1; number <= NODES; number++)
        lost_count += (disaster.holders[number] & disaster.live) == 0;
    assert_int_not_equal(lost_count, 0);
    cake_redis_close(disaster.site.redis[keeper]);
    wait_ms(&disaster.site.test, DEATH_MS);
    start_recovery_on(&disaster, asker, false);
    assert_listing(&disaster);
    test_close(&disaster.site.test);
}

static void a_restarted_survivor_lists_the_lost_shards(void **state)
{
    disaster_t disaster;
    open_disaster(&disaster);
    const unsigned survivor = 1u << first_of(disaster.live & ~disaster.holders[CAKE__HOME]);
    lose_nodes(&disaster, disaster.live & ~survivor, true);
    start_recovery(&disaster, false);
    assert_listing(&disaster);
    assert_int_equal(count_findings(&disaster, "database_loss_confirmed"), 0);
    recover(&disaster, true, 0, "has lost these keys: database 0, slots ");
    assert_keys(&disaster, survivor);
    wait_ms(&disaster.site.test, 60000); /* The shards of the removed nodes are deleted meanwhile. */
    assert_int_equal(count_findings(&disaster, "database_loss_confirmed"), 1);
    assert_int_equal(count_findings(&disaster, "database_shard_lost"), 0);
    for (int key = 0; key < COUNTERS; key++)
        assert_int_equal(read_count(&disaster, first_of(survivor), key), has_survived(&disaster, key) ? 1000 : 0);
    test_close(&disaster.site.test);
}

static void erased_nodes_are_ready_although_their_shard_has_no_majority(void **state)
{
    disaster_t disaster;
    const cake_cluster_operation_t wait = {sizeof wait, CAKE_CLUSTER_WAIT, .timeout_ms = 30000};
    open_disaster(&disaster);
    const unsigned erased = disaster.live & ~REGISTER_VOTERS;
    crash_nodes(&disaster, erased);
    for (int id = first_of(erased); id <= NODES; id++) {
        disk_lose(&disaster.site.test.nodes[id].wal);
        disk_lose(&disaster.site.test.nodes[id].snapshots);
    }
    start_nodes(&disaster, erased);
    wait_ms(&disaster.site.test, DEATH_MS);
    assert_int_not_equal(count_findings(&disaster, "group_no_leader"), 0);
    for (int id = 1; id <= NODES; id++)
        assert_int_equal(cake_cluster_operate(node_of(&disaster, id), &wait, NULL), 0);
    test_close(&disaster.site.test);
}

/* Anybody may delete a group, but only a recovery opens its buckets again. */
static void a_lost_shard_stays_closed_until_the_confirmation(void **state)
{
    disaster_t disaster;
    open_disaster(&disaster);
    const uint16_t number = disaster.owners[0];
    assert_int_equal(cake_group_delete(cake__shards_find(consistent_on(&disaster, 1), number)->executor.group), 0);
    wait_ms(&disaster.site.test, 20000);
    for (int id = 1; id <= NODES; id++) {
        const uint64_t start_ms = now_ms(&disaster.site.test.voting);
        const routed_t routed = run_on_key(&disaster, id, "GET", 0, "");
        assert_int_equal(routed.pipeline.err, CAKE_ENOTENOUGHNODES);
        assert_int_equal(routed.failed_shard, number);
        assert_in_range(now_ms(&disaster.site.test.voting) - start_ms, 0, 1000);
    }
    assert_contains_on(&disaster, "GET key:0", "is lost, because no replica has its keys; the command has not run");
    assert_int_equal(count_findings(&disaster, "database_shard_lost"), NODES);
    recover(&disaster, false, CAKE_ECONFLICT, "These keys would be gone: database 0, slots ");
    assert_int_equal(run_on_key(&disaster, 1, "GET", 0, "").pipeline.err, CAKE_ENOTENOUGHNODES);
    recover(&disaster, true, 0, "has lost these keys");
    disaster.holders[number] = 0;
    assert_keys(&disaster, disaster.live);
    wait_ms(&disaster.site.test, 2000);
    assert_int_equal(count_findings(&disaster, "database_shard_lost"), 0);
    assert_int_equal(count_findings(&disaster, "database_loss_confirmed"), NODES);
    test_close(&disaster.site.test);
}

/* ---- Two owners -------------------------------------------------------------------------------------------------- */

typedef struct {
    cake__consistent_t *consistent;
    uint16_t number;
    cake__shard_verb_t verb;
    cake__buf_t data;
} order_t;

static void send_order(void *arg)
{
    order_t *order = arg;
    const cake__envelope_t envelope = {order->verb, .data = cake__buf_slice(&order->data)};
    assert_int_equal(cake__shard_call(cake__shards_find(order->consistent, order->number), &envelope, NULL, NULL), 0);
}

static void give_order(disaster_t *disaster, order_t order)
{
    run_on(disaster, 1, send_order, &order);
    cake__buf_free(&order.data);
}

static order_t hand_out(disaster_t *disaster, uint16_t from, uint16_t to, uint16_t receiver, uint32_t step)
{
    order_t order = {consistent_on(disaster, 1), receiver, CAKE__VERB_RECONCILE, {.alloc = &cake__libc_alloc}};
    cake__bucket_map_t map = *order.consistent->sharding.maps.dbs[0];
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        map.epochs[bucket] = map.owners[bucket] == from ? map.epochs[bucket] + step : 0;
        map.owners[bucket] = to;
    }
    cake__bucket_map_encode(&map, 0, &order.data);
    return order;
}

static order_t omit_from_plan(disaster_t *disaster, uint16_t number)
{
    order_t order = {consistent_on(disaster, 1), CAKE__HOME, CAKE__VERB_PUT_PLAN, {.alloc = &cake__libc_alloc}};
    cake__shard_plan_t plan = {.alloc = &cake__libc_alloc};
    cake__buf_t encoded = {.alloc = &cake__libc_alloc};
    cake__plan_encode(&order.consistent->sharding.plan, &encoded);
    assert_int_equal(cake__plan_decode(cake__buf_slice(&encoded), &plan), 0);
    cake__plan_remove(&plan, cake__plan_find(&plan, number));
    cake__buf_clear(&encoded);
    cake__plan_encode(&plan, &encoded);
    cake__put_string(&order.data, cake__buf_slice(&encoded));
    cake__buf_free(&encoded);
    cake__plan_free(&plan);
    return order;
}

/* The orders leave the state that a recovery of version 0.4.0 could leave. The heir has the buckets without keys.
 * Two drains make the planner want to move those buckets to further shards. */
static void resolve_second_owner(bool is_abandoned)
{
    disaster_t disaster;
    open_disaster(&disaster);
    const uint16_t number = disaster.owners[0], heir = number % NODES + 1;
    const int leader = cake__plan_find(&consistent_on(&disaster, 1)->sharding.plan, number)->members[0];
    const int heir_leader = cake__plan_find(&consistent_on(&disaster, 1)->sharding.plan, heir)->members[0];
    int expiring = 1;
    while (disaster.owners[expiring] != number)
        expiring++;
    assert_string_equal(run_on_key(&disaster, 1, "PEXPIREAT", expiring, "9999999999999").pipeline.reply, ":1\r\n");
    const order_t orders[] = {
        is_abandoned ? omit_from_plan(&disaster, number) : hand_out(&disaster, number, number, number, 1),
        hand_out(&disaster, number, heir, CAKE__HOME, 1), hand_out(&disaster, number, heir, heir, 1)};
    for (size_t i = 0; i < CAKE_COUNT_OF(orders); i++)
        give_order(&disaster, orders[i]);
    assert_int_equal(cake_groups_drain(disaster.site.test.nodes[leader].groups, !is_abandoned), 0);
    assert_int_equal(cake_groups_drain(disaster.site.test.nodes[heir_leader].groups, !is_abandoned), 0);
    wait_ms(&disaster.site.test, 30000);
    lose_nodes(&disaster, 0, true);
    for (int id = 1; id <= NODES; id++)
        assert_string_equal(run_on_key(&disaster, id, "GET", expiring, "").pipeline.reply, "$-1\r\n");
    assert_string_equal(run_on_key(&disaster, 1, "SET", 0, "7").pipeline.reply, "+OK\r\n");
    assert_int_equal(count_findings(&disaster, "database_shard_disputed"), 1);
    for (int id = 1; id <= NODES; id++) { /* The first roll call of a node must find the shard, whenever it ends. */
        wait_ms(&disaster.site.test, 17);
        start_recovery_on(&disaster, id, false);
        assert_outcome(&disaster, CAKE_ECONFLICT, "has a second copy of database 0, slots ");
    }
    recover(&disaster, true, 0, "have returned from shard");
    wait_ms(&disaster.site.test, 20000);
    assert_int_equal(read_count(&disaster, 2, 0), 7);
    disaster.counts[0] = 7;
    assert_keys(&disaster, disaster.live);
    assert_string_equal(run_on_key(&disaster, 3, "PEXPIRETIME", expiring, "").pipeline.reply, ":9999999999999\r\n");
    assert_int_equal(count_findings(&disaster, "database_shard_disputed"), 0);
    if (is_abandoned)
        assert_null(cake__shards_find(consistent_on(&disaster, leader), number));
    recover(&disaster, false, 0, "needs no recovery");
    test_close(&disaster.site.test);
}

static void an_abandoned_shard_keeps_its_keys_until_a_recovery_returns_them(void **state)
{
    resolve_second_owner(true);
}

static void a_second_owner_keeps_its_keys_until_a_recovery_returns_them(void **state)
{
    resolve_second_owner(false);
}

static void stop_ticks(void *arg)
{
    cake__consistent_t *consistent = arg;
    consistent->store->env->ops->timer_cancel(consistent->store->env, &consistent->timer);
}

typedef struct {
    cake_groups_t *groups;
    uint8_t bytes[sizeof(uint64_t) + 2];
} record_t;

static void store_record(void *arg)
{
    const record_t *record = arg;
    assert_true(cake__wal_store_owners(record->groups, cake__slice(record->bytes, sizeof record->bytes)));
}

/* The nodes get records that have only a seed, so the plan of the new home group ignores their replicas. */
static void replace_seed(disaster_t *disaster, uint8_t seed)
{
    for (int id = 1; id <= NODES; id++)
        run_on(disaster, id, stop_ticks, consistent_on(disaster, id));
    wait_ms(&disaster->site.test, 1000);
    assert_int_equal(cake_group_delete(redis_group_on(&disaster->site, 1)), 0);
    for (int id = 1; id <= NODES; id++)
        run_on(disaster, id, store_record, &(record_t){disaster->site.test.nodes[id].groups, {seed}});
    wait_ms(&disaster->site.test, 1000);
    lose_nodes(disaster, 0, true);
}

/* The shards of both earlier seeds have the same numbers. */
static void shards_of_an_earlier_seed_keep_their_keys_until_a_recovery_returns_them(void **state)
{
    disaster_t disaster;
    open_disaster(&disaster);
    replace_seed(&disaster, 1);
    for (int key = COUNTERS; key < 2 * COUNTERS; key++)
        assert_string_equal(run_on_key(&disaster, 1, "SET", key, "2000").pipeline.reply, "+OK\r\n");
    replace_seed(&disaster, 2);
    assert_string_equal(run_on_key(&disaster, 1, "GET", 0, "").pipeline.reply, "$-1\r\n");
    assert_int_not_equal(count_findings(&disaster, "database_shard_disputed"), 0);
    recover(&disaster, false, CAKE_ECONFLICT, "has a second copy of database 0, slots ");
    recover(&disaster, true, 0, "have returned from shard");
    wait_ms(&disaster.site.test, 20000);
    assert_keys(&disaster, disaster.live);
    for (int key = COUNTERS; key < 2 * COUNTERS; key++)
        assert_int_equal(read_count(&disaster, 1, key), 2000);
    assert_int_equal(count_findings(&disaster, "database_shard_disputed"), 0);
    for (int id = 1; id <= NODES; id++)
        assert_int_equal(consistent_on(&disaster, id)->sharding.by_number.count, NODES);
    test_close(&disaster.site.test);
}

static void a_recovery_returns_large_keys_one_at_a_time(void **state)
{
    static const char *const keys[] = {"{key:0}a", "{key:0}b", "{key:0}c"};
    disaster_t disaster;
    char command[64];
    uint64_t most_bytes = 0;
    open_disaster(&disaster);
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++) {
        (void)snprintf(command, sizeof command, "SETRANGE %s 2199999 x", keys[i]);
        assert_contains_on(&disaster, command, ":2200000");
    }
    replace_seed(&disaster, 1);
    for (start_recovery_on(&disaster, 1, true); disaster.err == 1; wait_ms(&disaster.site.test, 1))
        most_bytes = cake__max_u64(most_bytes, consistent_on(&disaster, 1)->sharding.owners->salvage.held_bytes);
    assert_outcome(&disaster, 0, "have returned from shard");
    assert_in_range(most_bytes, 2200000, 2 * 2200000 - 1);
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++) {
        (void)snprintf(command, sizeof command, "STRLEN %s", keys[i]);
        assert_contains_on(&disaster, command, ":2200000");
    }
    test_close(&disaster.site.test);
}

/* Returns a shard that has this many nodes in common with the given one. */
static uint16_t find_neighbor(const disaster_t *disaster, uint16_t number, int common)
{
    uint16_t other = 1;
    while (__builtin_popcount(disaster->holders[other] & disaster->holders[number]) != common) {
        other++;
        assert_in_range(other, 1, NODES);
    }
    return other;
}

typedef struct {
    cake__shard_t *shard;
    uint16_t decider;
    bool is_done;
    cake__shard_refusal_t refusal;
} probe_t;

static void keep_refusal(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    probe_t *probe = arg;
    probe->is_done = true;
    probe->refusal = err != 0 ? CAKE__REFUSED_FAILED : verdict->refusal;
}

static void send_probe(void *arg)
{
    probe_t *probe = arg;
    const cake__item_t item = {CAKE__ITEM_COMMANDS, .protocol = 2, .count = 1, .body = S("INCR key:0\r\n")};
    assert_int_equal(
        cake__shard_send(probe->shard, &(cake__envelope_t){CAKE__VERB_RUN}, &item, keep_refusal, NULL, probe), 0);
}

/* Only the log of the target has the move, because no node surveys the shards.
 * The probes stand for a node whose map still names the source. */
static void a_rescued_source_serves_no_bucket_that_has_moved_on(void **state)
{
    disaster_t disaster;
    open_disaster(&disaster);
    const uint16_t source = disaster.owners[0], target = find_neighbor(&disaster, source, 2);
    const int id = first_of(disaster.holders[source] & disaster.holders[target]);
    for (int other = 1; other <= NODES; other++)
        run_on(&disaster, other, stop_ticks, consistent_on(&disaster, other));
    give_order(&disaster, hand_out(&disaster, source, target, target, 1));
    wait_ms(&disaster.site.test, 1000);
    lose_nodes(&disaster, disaster.holders[source] & ~(1u << id), true);
    start_recovery(&disaster, true);
    probe_t probe = {cake__shards_find(consistent_on(&disaster, id), source)};
    while (probe.refusal != CAKE__REFUSED_MOVED) {
        probe.is_done = false;
        run_on(&disaster, id, send_probe, &probe);
        while (!probe.is_done)
            wait_ms(&disaster.site.test, 1);
        assert_int_not_equal(probe.refusal, CAKE__ACCEPTED);
    }
    assert_outcome(&disaster, 0, "");
    test_close(&disaster.site.test);
}

/* The home group names a target that has never received the keys, as after a rescue of both sides of a move. */
static void a_source_keeps_the_keys_that_its_target_has_lost(void **state)
{
    disaster_t disaster;
    open_disaster(&disaster);
    const uint16_t source = disaster.owners[0];
    give_order(&disaster, hand_out(&disaster, source, source % NODES + 1, CAKE__HOME, 1));
    wait_ms(&disaster.site.test, 10000);
    assert_int_equal(run_on_key(&disaster, 1, "GET", 0, "").pipeline.err, CAKE_ENOTENOUGHNODES);
    recover(&disaster, true, 0, "continues with keys that it had begun to give away");
    assert_keys(&disaster, disaster.live);
    test_close(&disaster.site.test);
}

/* The other nodes still hear the node, so it does not count as dead. */
static void a_shard_that_waits_for_a_silent_node_is_a_finding(void **state)
{
    disaster_t disaster;
    open_disaster(&disaster);
    int key = 0;
    while ((disaster.holders[disaster.owners[key]] & REGISTER_VOTERS) != 0)
        key++;
    const uint16_t number = disaster.owners[key];
    const int id = first_of(disaster.holders[number]), silent = first_of(REGISTER_VOTERS);
    cake__world_t *world = disaster.site.test.voting.cluster.world;
    lose_nodes(&disaster, disaster.holders[number] & ~(1u << id), false);
    cake__world_cut(world, (uint32_t)id, (uint32_t)silent, true);
    assert_int_equal(cake_group_rescue(cake__shards_find(consistent_on(&disaster, id), number)->executor.group), 0);
    wait_ms(&disaster.site.test, 15000);
    assert_int_equal(count_findings(&disaster, "database_shard_unsettled"), 1);
    cake__world_cut(world, (uint32_t)id, (uint32_t)silent, false);
    wait_ms(&disaster.site.test, 15000);
    assert_int_equal(count_findings(&disaster, "database_shard_unsettled"), 0);
    assert_int_equal(read_count(&disaster, id, key), 1000);
    test_close(&disaster.site.test);
}

/* ---- Transactions ------------------------------------------------------------------------------------------------ */

static void prepare_transaction(void *arg)
{
    probe_t *probe = arg;
    const cake__item_t item = {CAKE__ITEM_COMMANDS, .protocol = 2, .count = 1, .body = S("SET key:0 1\r\n")};
    const cake__envelope_t envelope = {CAKE__VERB_PREPARE, .peer = probe->decider, .id = 1,
                                       .patience_ms = CAKE__LOCK_PATIENCE_MS};
    assert_int_equal(cake__shard_send(probe->shard, &envelope, &item, keep_refusal, NULL, probe), 0);
}

static void the_listing_names_the_transactions_that_wait_for_a_lost_shard(void **state)
{
    disaster_t disaster;
    open_disaster(&disaster);
    const uint16_t number = disaster.owners[0], decider = find_neighbor(&disaster, number, 0);
    lose_nodes(&disaster, disaster.holders[decider], false);
    probe_t probe = {cake__shards_find(consistent_on(&disaster, first_of(disaster.live)), number), decider};
    run_on(&disaster, first_of(disaster.live), prepare_transaction, &probe);
    recover(&disaster, false, CAKE_ECONFLICT, "could be undone elsewhere: 1. They lock keys such as \"key:0\" in db0.");
    recover(&disaster, true, 0, "has lost these keys");
    assert_keys(&disaster, disaster.live);
    test_close(&disaster.site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(surviving_shards_outlive_the_home_group),
        cmocka_unit_test(surviving_shards_outlive_the_home_group_and_a_restart),
        cmocka_unit_test(a_restarted_node_reaches_other_shards_without_the_registers),
        cmocka_unit_test(a_new_home_group_serves_no_key_before_the_shards_have_reported),
        cmocka_unit_test(surviving_shards_outlive_damaged_logs_of_the_home_group),
        cmocka_unit_test(a_node_reports_its_record_before_its_redis_port_is_open),
        cmocka_unit_test(a_restarted_survivor_lists_the_lost_shards),
        cmocka_unit_test(erased_nodes_are_ready_although_their_shard_has_no_majority),
        cmocka_unit_test(a_lost_shard_stays_closed_until_the_confirmation),
        cmocka_unit_test(an_abandoned_shard_keeps_its_keys_until_a_recovery_returns_them),
        cmocka_unit_test(a_second_owner_keeps_its_keys_until_a_recovery_returns_them),
        cmocka_unit_test(a_source_keeps_the_keys_that_its_target_has_lost),
        cmocka_unit_test(shards_of_an_earlier_seed_keep_their_keys_until_a_recovery_returns_them),
        cmocka_unit_test(a_recovery_returns_large_keys_one_at_a_time),
        cmocka_unit_test(a_rescued_source_serves_no_bucket_that_has_moved_on),
        cmocka_unit_test(a_shard_that_waits_for_a_silent_node_is_a_finding),
        cmocka_unit_test(the_listing_names_the_transactions_that_wait_for_a_lost_shard),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
