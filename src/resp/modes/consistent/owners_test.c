/* These tests let a sharded database lose nodes, and check who owns its keys during and after the recovery.
 * ctest: no-tsan: the simulated cluster has no threads */
#define NODES 6

#include "resp/modes/consistent/owners.h"
#include "resp/modes/consistent/route.h"
#include "resp/modes/consistent/site_test.h"

#include <datacake/cluster.h>
#include <datacake/health.h>

#define COUNTERS 48
#define DEATH_MS 20000u /* Gossip has declared a crashed node dead after this time. */

typedef struct {
    site_t site;
    unsigned live;               /* Bit N is set while node N runs. */
    uint16_t owners[COUNTERS];   /* These shards have owned the keys before the failure. */
    unsigned holders[NODES + 1]; /* Bit N is set if node N had a replica of the shard with this number. */
    uint64_t counts[COUNTERS];   /* Each key has at least this value, unless it is lost. */
    int err;                     /* This is 1 while a recovery runs. */
    cake_cluster_outcome_t outcome;
} scene_t;

typedef struct {
    pipeline_t pipeline;
    cake__routing_t *route;
    uint16_t failed_shard;
} routed_t;

static cake__consistent_t *consistent_on(const scene_t *scene, int id)
{
    return &server_on(&scene->site, id)->consistent;
}

static cake_node_t *node_of(const scene_t *scene, int id)
{
    return scene->site.test.voting.cluster.members[id].node;
}

static int first_of(unsigned nodes)
{
    assert_int_not_equal(nodes, 0);
    return __builtin_ctz(nodes);
}

static void run_on(scene_t *scene, int id, cake_event_fn fn, void *arg)
{
    cake_post_t post = {.fn = fn, .arg = arg};
    node_of(scene, id)->env->ops->post(node_of(scene, id)->env, &post);
    wait_ms(&scene->site.test, 1);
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

static void start_command(scene_t *scene, int id, const char *text, routed_t *routed)
{
    *routed =
        (routed_t){{server_on(&scene->site, id), {CAKE__ITEM_COMMANDS, .protocol = 2, .count = 1, .body = S(text)}}};
    run_on(scene, id, start_route, routed);
}

static routed_t run_on_key(scene_t *scene, int id, const char *command, int key, const char *rest)
{
    char text[64];
    routed_t routed;
    (void)snprintf(text, sizeof text, "%s key:%d %s\r\n", command, key, rest);
    start_command(scene, id, text, &routed);
    while (!routed.pipeline.is_done)
        wait_ms(&scene->site.test, 1);
    return routed;
}

static unsigned bucket_of_key(int key)
{
    char name[16];
    (void)snprintf(name, sizeof name, "key:%d", key);
    return cake__bucket_of(S(name));
}

static bool has_survived(const scene_t *scene, int key)
{
    return (scene->holders[scene->owners[key]] & scene->live) != 0;
}

static uint64_t read_count(scene_t *scene, int id, int key)
{
    const routed_t routed = run_on_key(scene, id, "INCRBY", key, "0");
    assert_int_equal(routed.pipeline.err, 0);
    assert_int_equal(routed.pipeline.reply[0], ':');
    return strtoull(routed.pipeline.reply + 1, NULL, 10);
}

/* A command with an unknown outcome may have raised a count. */
static void assert_keys(scene_t *scene, unsigned survivors)
{
    for (int id = 1; id <= NODES; id++) {
        for (int key = 0; (scene->live >> id & 1) != 0 && key < COUNTERS; key++) {
            if ((scene->holders[scene->owners[key]] & survivors) != 0)
                assert_in_range(read_count(scene, id, key), scene->counts[key], UINT32_MAX);
            else
                assert_int_equal(read_count(scene, id, key), 0);
        }
    }
}

/* ---- The cluster ------------------------------------------------------------------------------------------------- */

static void open_scene(scene_t *scene)
{
    *scene = (scene_t){.site.is_sharded = true, .live = (2u << NODES) - 2};
    open_site(&scene->site);
    wait_ms(&scene->site.test, 30000);
    for (int key = 0; key < COUNTERS; key++) {
        assert_string_equal(run_on_key(scene, 1, "SET", key, "1000").pipeline.reply, "+OK\r\n");
        scene->owners[key] = cake__bucket_owner(&consistent_on(scene, 1)->sharding.maps, 0, bucket_of_key(key));
        scene->counts[key] = 1000;
        assert_in_range(scene->owners[key], 1, NODES);
    }
    wait_ms(&scene->site.test, 5000);
    for (int id = 1; id <= NODES; id++) {
        CAKE__SHARDS_FOR_EACH(shard, &consistent_on(scene, id)->sharding)
        scene->holders[shard->number] |= (unsigned)(shard->executor.group->replica != NULL) << id;
    }
}

static void crash_nodes(scene_t *scene, unsigned nodes)
{
    for (int id = 1; id <= NODES; id++) {
        if ((nodes >> id & 1) != 0)
            crash_node(&scene->site.test, id);
    }
    scene->live &= ~nodes;
}

static void start_nodes(scene_t *scene, unsigned nodes)
{
    for (int id = 1; id <= NODES; id++) {
        if ((nodes >> id & 1) == 0)
            continue;
        cluster_start(&scene->site.test.voting.cluster, id);
        open_registers(&scene->site.test.voting, id);
        open_redis(&scene->site, id);
    }
    scene->live |= nodes;
}

static void lose_nodes(scene_t *scene, unsigned lost, bool restarts)
{
    const unsigned survivors = scene->live & ~lost;
    crash_nodes(scene, restarts ? scene->live : lost);
    start_nodes(scene, restarts ? survivors : 0);
    wait_ms(&scene->site.test, DEATH_MS);
}

static void keep_outcome(int err, const cake_cluster_outcome_t *outcome, void *arg)
{
    scene_t *scene = arg;
    scene->err = err;
    scene->outcome = *outcome;
}

static void start_recovery(scene_t *scene, bool confirm)
{
    const cake_cluster_operation_t operation = {
        .size = sizeof operation, .action = CAKE_CLUSTER_RECOVER, .confirm = confirm, .timeout_ms = 90000};
    scene->err = 1;
    assert_int_equal(cake_cluster_operate_async(node_of(scene, first_of(scene->live)), &operation, keep_outcome, scene),
                     0);
}

static void assert_outcome(scene_t *scene, int err, const char *text)
{
    while (scene->err == 1)
        wait_ms(&scene->site.test, 1);
    if (scene->err != err || strstr(scene->outcome.message, text) == NULL)
        fail_msg("expected %d and \"%s\", but got %d and \"%s\"", err, text, scene->err, scene->outcome.message);
}

static void recover(scene_t *scene, bool confirm, int err, const char *text)
{
    start_recovery(scene, confirm);
    assert_outcome(scene, err, text);
}

static void note_finding(const cake_finding_t *finding, void *code)
{
    if (*(const char **)code != NULL && strcmp(finding->code, *(const char **)code) == 0)
        *(const char **)code = NULL;
}

static unsigned count_findings(scene_t *scene, const char *code)
{
    unsigned count = 0;
    for (int id = 1; id <= NODES; id++) {
        cake_health_t health = CAKE_HEALTH_INIT;
        const char *missing = code;
        if ((scene->live >> id & 1) != 0)
            assert_int_equal(cake_cluster_health(node_of(scene, id), &health, note_finding, (void *)&missing), 0);
        count += missing == NULL;
    }
    return count;
}

/* ---- Surviving keys ---------------------------------------------------------------------------------------------- */

/* Each key has a client, which retries INCR through one of the live nodes until the recovery has ended. */
static void count_during_recovery(scene_t *scene, unsigned survivors)
{
    static routed_t routed[COUNTERS];
    static char texts[COUNTERS][32];
    bool is_running[COUNTERS] = {false}, is_any_running = false;
    start_recovery(scene, true);
    for (int id = 0; scene->err == 1 || is_any_running; wait_ms(&scene->site.test, 20)) {
        is_any_running = false;
        for (int key = 0; key < COUNTERS; key++) {
            const pipeline_t *pipeline = &routed[key].pipeline;
            if (is_running[key] && pipeline->is_done && pipeline->err == 0 && pipeline->reply[0] == ':')
                assert_in_range(strtoull(pipeline->reply + 1, NULL, 10), ++scene->counts[key], UINT32_MAX);
            is_running[key] &= !pipeline->is_done;
            if (!is_running[key] && scene->err == 1 && (scene->holders[scene->owners[key]] & survivors) != 0) {
                do
                    id = id % NODES + 1;
                while ((scene->live >> id & 1) == 0);
                (void)snprintf(texts[key], sizeof texts[key], "INCR key:%d\r\n", key);
                start_command(scene, id, texts[key], &routed[key]);
                is_running[key] = true;
            }
            is_any_running |= is_running[key];
        }
    }
    assert_outcome(scene, 0, "");
}

static void lose_home_group(bool restarts)
{
    scene_t scene;
    open_scene(&scene);
    lose_nodes(&scene, scene.holders[CAKE__HOME], restarts);
    count_during_recovery(&scene, scene.live);
    wait_ms(&scene.site.test, 10000);
    assert_keys(&scene, scene.live);
    assert_int_equal(count_findings(&scene, "database_shard_disputed"), 0);
    recover(&scene, false, 0, "needs no recovery");
    test_close(&scene.site.test);
}

static void surviving_shards_outlive_the_home_group(void **state)
{
    lose_home_group(false);
}

static void surviving_shards_outlive_the_home_group_and_a_restart(void **state)
{
    lose_home_group(true);
}

static void erase_row(const scene_t *scene, int id, const char *keyspace, cake_slice_t key)
{
    cake_storage_t *storage = scene->site.test.nodes[id].wal.storage;
    const cake_write_t write = cake__group_row_write(keyspace, key, cake__slice(NULL, 0));
    assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.writes = &write, .write_count = 1}), 0);
}

/* The nodes of version 0.4.0 have no records either. Only the shards then know their buckets. */
static void a_new_home_group_serves_no_key_before_the_shards_have_reported(void **state)
{
    scene_t scene;
    open_scene(&scene);
    const unsigned survivors = scene.live & ~scene.holders[CAKE__HOME];
    crash_nodes(&scene, scene.live);
    for (int id = 1; id <= NODES; id++)
        erase_row(&scene, id, CAKE__OWNERS_ROW, S(CAKE__OWNERS_ROW));
    start_nodes(&scene, survivors);
    wait_ms(&scene.site.test, DEATH_MS);
    count_during_recovery(&scene, survivors);
    assert_keys(&scene, survivors);
    test_close(&scene.site.test);
}

static void damage_logs(bool restarts)
{
    scene_t scene;
    open_scene(&scene);
    const unsigned damaged = scene.holders[CAKE__HOME], all = scene.live;
    uint8_t keys[NODES + 1][8];
    for (int id = 1; id <= NODES; id++) {
        const cake__wal_t *wal = scene.site.test.nodes[id].groups->wal;
        cake__store_be(keys[id], wal->rows[wal->first_row + 2].number, 8);
    }
    crash_nodes(&scene, restarts ? all : damaged);
    for (int id = 1; id <= NODES; id++) {
        if ((damaged >> id & 1) != 0)
            erase_row(&scene, id, CAKE__WAL, cake__slice(keys[id], 8));
    }
    start_nodes(&scene, restarts ? all : damaged);
    wait_ms(&scene.site.test, DEATH_MS);
    count_during_recovery(&scene, all & ~damaged);
    for (int key = 0; key < COUNTERS; key++) {
        const uint64_t count = read_count(&scene, 1 + key % NODES, key);
        assert_true(count >= scene.counts[key] || (scene.holders[scene.owners[key]] & ~damaged) == 0);
    }
    test_close(&scene.site.test);
}

static void surviving_shards_outlive_damaged_logs_of_the_home_group(void **state)
{
    damage_logs(false);
    damage_logs(true);
}

/* ---- Lost shards ------------------------------------------------------------------------------------------------- */

static void a_restarted_survivor_lists_the_lost_shards(void **state)
{
    scene_t scene;
    char text[160];
    open_scene(&scene);
    const unsigned survivor = 1u << first_of(scene.live & ~scene.holders[CAKE__HOME]);
    lose_nodes(&scene, scene.live & ~survivor, true);
    recover(&scene, false, CAKE_ECONFLICT, "could remain half applied");
    assert_non_null(strstr(scene.outcome.message, "repeat with --confirm"));
    for (unsigned number = 1; number <= NODES; number++) {
        unsigned count = 0;
        for (int key = 0; key < COUNTERS; key++)
            count += scene.owners[key] == number;
        (void)snprintf(text, sizeof text, "Shard %u is lost (last known size: %u keys", number, count);
        assert_int_equal(strstr(scene.outcome.message, text) != NULL, (scene.holders[number] & survivor) == 0);
    }
    assert_int_equal(count_findings(&scene, "database_loss_confirmed"), 0);
    recover(&scene, true, 0, "has lost these keys: database 0, slots ");
    assert_keys(&scene, survivor);
    wait_ms(&scene.site.test, 60000); /* The shards of the removed nodes are deleted meanwhile. */
    assert_int_equal(count_findings(&scene, "database_loss_confirmed"), 1);
    assert_int_equal(count_findings(&scene, "database_shard_lost"), 0);
    for (int key = 0; key < COUNTERS; key++)
        assert_int_equal(read_count(&scene, first_of(survivor), key), has_survived(&scene, key) ? 1000 : 0);
    test_close(&scene.site.test);
}

/* Anybody may delete a group, but only a recovery opens its buckets again. */
static void a_lost_shard_stays_closed_until_the_confirmation(void **state)
{
    scene_t scene;
    open_scene(&scene);
    const uint16_t number = scene.owners[0];
    assert_int_equal(cake_group_delete(cake__shards_find(consistent_on(&scene, 1), number)->executor.group), 0);
    wait_ms(&scene.site.test, 20000);
    for (int id = 1; id <= NODES; id++) {
        const uint64_t start_ms = now_ms(&scene.site.test.voting);
        const routed_t routed = run_on_key(&scene, id, "GET", 0, "");
        assert_int_equal(routed.pipeline.err, CAKE_ENOTENOUGHNODES);
        assert_int_equal(routed.failed_shard, number);
        assert_in_range(now_ms(&scene.site.test.voting) - start_ms, 0, 1000);
    }
    assert_int_equal(count_findings(&scene, "database_shard_lost"), NODES);
    recover(&scene, false, CAKE_ECONFLICT, "These keys would be gone: database 0, slots ");
    assert_int_equal(run_on_key(&scene, 1, "GET", 0, "").pipeline.err, CAKE_ENOTENOUGHNODES);
    recover(&scene, true, 0, "has lost these keys");
    scene.holders[number] = 0;
    assert_keys(&scene, scene.live);
    wait_ms(&scene.site.test, 2000);
    assert_int_equal(count_findings(&scene, "database_shard_lost"), 0);
    assert_int_equal(count_findings(&scene, "database_loss_confirmed"), NODES);
    test_close(&scene.site.test);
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

static void give_order(scene_t *scene, order_t order)
{
    run_on(scene, 1, send_order, &order);
    cake__buf_free(&order.data);
}

static order_t hand_out(scene_t *scene, uint16_t from, uint16_t to, uint16_t receiver, uint32_t step)
{
    order_t order = {consistent_on(scene, 1), receiver, CAKE__VERB_RECONCILE, {.alloc = &cake__libc_alloc}};
    cake__bucket_map_t map = *order.consistent->sharding.maps.dbs[0];
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        map.epochs[bucket] = map.owners[bucket] == from ? map.epochs[bucket] + step : 0;
        map.owners[bucket] = to;
    }
    cake__bucket_map_encode(&map, 0, &order.data);
    return order;
}

static order_t omit_from_plan(scene_t *scene, uint16_t number)
{
    order_t order = {consistent_on(scene, 1), CAKE__HOME, CAKE__VERB_PUT_PLAN, {.alloc = &cake__libc_alloc}};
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

/* The orders leave the state that a recovery of version 0.4.0 could leave. The heir has the buckets without keys. */
static void resolve_second_owner(bool is_abandoned)
{
    scene_t scene;
    open_scene(&scene);
    const uint16_t number = scene.owners[0], heir = number % NODES + 1;
    int expiring = 1;
    while (scene.owners[expiring] != number)
        expiring++;
    assert_string_equal(run_on_key(&scene, 1, "PEXPIREAT", expiring, "9999999999999").pipeline.reply, ":1\r\n");
    const order_t orders[] = {is_abandoned ? omit_from_plan(&scene, number)
                                           : hand_out(&scene, number, number, number, 1),
                              hand_out(&scene, number, heir, CAKE__HOME, 1), hand_out(&scene, number, heir, heir, 1)};
    for (size_t i = 0; i < CAKE_COUNT_OF(orders); i++)
        give_order(&scene, orders[i]);
    wait_ms(&scene.site.test, 30000);
    lose_nodes(&scene, 0, true);
    for (int id = 1; id <= NODES; id++)
        assert_string_equal(run_on_key(&scene, id, "GET", expiring, "").pipeline.reply, "$-1\r\n");
    assert_string_equal(run_on_key(&scene, 1, "SET", 0, "7").pipeline.reply, "+OK\r\n");
    assert_int_equal(count_findings(&scene, "database_shard_disputed"), 1);
    recover(&scene, false, CAKE_ECONFLICT, "has a second copy of database 0, slots ");
    recover(&scene, true, 0, "have returned from shard");
    wait_ms(&scene.site.test, 20000);
    assert_int_equal(read_count(&scene, 2, 0), 7);
    scene.counts[0] = 7;
    assert_keys(&scene, scene.live);
    assert_string_equal(run_on_key(&scene, 3, "PEXPIRETIME", expiring, "").pipeline.reply, ":9999999999999\r\n");
    assert_int_equal(count_findings(&scene, "database_shard_disputed"), 0);
    assert_int_equal(cake__shards_find(consistent_on(&scene, first_of(scene.holders[number])), number) == NULL,
                     is_abandoned);
    recover(&scene, false, 0, "needs no recovery");
    test_close(&scene.site.test);
}

static void an_abandoned_shard_keeps_its_keys_until_a_recovery_returns_them(void **state)
{
    resolve_second_owner(true);
}

static void a_second_owner_keeps_its_keys_until_a_recovery_returns_them(void **state)
{
    resolve_second_owner(false);
}

/* The home group names a target that has never received the keys, as after a rescue of both sides of a move. */
static void a_source_keeps_the_keys_that_its_target_has_lost(void **state)
{
    scene_t scene;
    open_scene(&scene);
    const uint16_t source = scene.owners[0];
    give_order(&scene, hand_out(&scene, source, source % NODES + 1, CAKE__HOME, 1));
    wait_ms(&scene.site.test, 10000);
    assert_int_equal(run_on_key(&scene, 1, "GET", 0, "").pipeline.err, CAKE_ENOTENOUGHNODES);
    recover(&scene, true, 0, "continues with keys that it had begun to give away");
    assert_keys(&scene, scene.live);
    test_close(&scene.site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(surviving_shards_outlive_the_home_group),
        cmocka_unit_test(surviving_shards_outlive_the_home_group_and_a_restart),
        cmocka_unit_test(a_new_home_group_serves_no_key_before_the_shards_have_reported),
        cmocka_unit_test(surviving_shards_outlive_damaged_logs_of_the_home_group),
        cmocka_unit_test(a_restarted_survivor_lists_the_lost_shards),
        cmocka_unit_test(a_lost_shard_stays_closed_until_the_confirmation),
        cmocka_unit_test(an_abandoned_shard_keeps_its_keys_until_a_recovery_returns_them),
        cmocka_unit_test(a_second_owner_keeps_its_keys_until_a_recovery_returns_them),
        cmocka_unit_test(a_source_keeps_the_keys_that_its_target_has_lost),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
