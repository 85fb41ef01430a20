/* These tests let a sharded database lose nodes, and check who owns its keys during and after the recovery.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/modes/consistent/disaster_test.h"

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

static void fill_catalog(disaster_t *disaster)
{
    for (int i = 0; i < 100; i++) /* The old catalog gets a version that a new home group does not reach soon. */
        assert_contains_on(disaster, i % 2 == 0 ? "CONFIG SET maxmemory 1gb" : "CONFIG SET maxmemory 2gb", "OK");
    assert_contains_on(disaster, "SCRIPT LOAD return(1)", FIRST_SCRIPT);
}

static void assert_catalog_spreads(disaster_t *disaster)
{
    assert_contains_on(disaster, "SCRIPT LOAD return(2)", SECOND_SCRIPT);
    assert_contains_on(disaster, "EVALSHA " FIRST_SCRIPT " 1 key:0", ":1");
    assert_contains_on(disaster, "EVALSHA " SECOND_SCRIPT " 1 key:0", ":2");
    wait_ms(&disaster->site.test, 60000); /* The shards of the removed nodes give their buckets away. */
    assert_int_equal(consistent_on(disaster, first_of(disaster->live))->sharding.plan.count,
                     1 + __builtin_popcount(disaster->live));
}

static void lose_home_group(bool restarts)
{
    disaster_t disaster;
    open_disaster(&disaster);
    fill_catalog(&disaster);
    lose_nodes(&disaster, disaster.holders[CAKE__HOME] | (restarts ? REGISTER_VOTERS : 0), restarts);
    count_during_recovery(&disaster, disaster.live);
    wait_ms(&disaster.site.test, 10000);
    assert_keys(&disaster, disaster.live);
    assert_int_equal(count_findings(&disaster, "database_shard_disputed"), 0);
    assert_catalog_spreads(&disaster);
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
    assert_int_equal(change_to(&disaster.site.test.voting, 1, "123"), 0);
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

static void move_voters_to(disaster_t *disaster, unsigned nodes)
{
    char digits[NODES + 1] = "";
    for (size_t count = 0; nodes != 0; nodes &= nodes - 1)
        digits[count++] = (char)('0' + first_of(nodes));
    assert_int_equal(change_to(&disaster->site.test.voting, 1, digits), 0);
}

/* The nodes of version 0.4.0 have no records either. Only the shards then know their buckets, and the new home group
 * does not know that it has a predecessor. */
static void a_new_home_group_serves_no_key_before_the_shards_have_reported(void **state)
{
    disaster_t disaster;
    open_disaster(&disaster);
    const unsigned survivors = disaster.live & ~disaster.holders[CAKE__HOME];
    move_voters_to(&disaster, disaster.holders[CAKE__HOME]); /* No survivor has the register that names the group. */
    fill_catalog(&disaster);
    wait_ms(&disaster.site.test, 5000); /* The catalog reaches all shards. */
    crash_nodes(&disaster, disaster.live);
    for (int id = 1; id <= NODES; id++)
        erase_row(&disaster, id, CAKE__OWNERS_ROW, S(CAKE__OWNERS_ROW));
    start_nodes(&disaster, survivors);
    for (int id = 1; id <= NODES; id++) { /* A former member may still have the home group in its log. */
        if ((survivors >> id & 1) != 0 && redis_group_on(&disaster.site, id)->id != 0)
            crash_nodes(&disaster, 1u << id);
    }
    wait_ms(&disaster.site.test, DEATH_MS);
    count_during_recovery(&disaster, disaster.live);
    assert_keys(&disaster, disaster.live);
    assert_catalog_spreads(&disaster);
    test_close(&disaster.site.test);
}

/* The survey of one shard seems to stay in flight on all nodes, while the other shards respond. */
static void a_new_home_group_waits_for_every_surviving_shard(void **state)
{
    disaster_t disaster;
    open_disaster(&disaster);
    const unsigned survivors = disaster.live & ~disaster.holders[CAKE__HOME];
    int key = 0;
    while (__builtin_popcount(disaster.holders[disaster.owners[key]] & survivors) < 2)
        key++;
    lose_nodes(&disaster, disaster.holders[CAKE__HOME], false);
    for (unsigned left = survivors; left != 0; left &= left - 1) {
        cake__shard_t *shard = cake__shards_find(consistent_on(&disaster, first_of(left)), disaster.owners[key]);
        while (shard->is_surveying)
            wait_ms(&disaster.site.test, 1);
        shard->is_surveying = true;
    }
    start_recovery(&disaster, true);
    wait_ms(&disaster.site.test, 40000);
    assert_int_not_equal(count_findings(&disaster, "database_shard_unsettled"), 0);
    for (unsigned left = survivors; left != 0; left &= left - 1)
        cake__shards_find(consistent_on(&disaster, first_of(left)), disaster.owners[key])->is_surveying = false;
    assert_outcome(&disaster, 0, "");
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
    const int asker = first_of(others), holder = first_of(others & ~(1u << asker));
    unsigned lost_count = 0;
    crash_nodes(&disaster, disaster.live);
    erase_row(&disaster, asker, CAKE__OWNERS_ROW, S(CAKE__OWNERS_ROW));
    start_nodes(&disaster, 1u << asker | 1u << holder);
    for (unsigned number = 1; number <= NODES; number++)
        lost_count += (disaster.holders[number] & disaster.live) == 0;
    assert_int_not_equal(lost_count, 0);
    cake_redis_close(disaster.site.redis[holder]);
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

static bool needs_other_nodes_than_home(const disaster_t *disaster, unsigned holders)
{
    return __builtin_popcount(holders & REGISTER_VOTERS) == 1 &&
           __builtin_popcount(disaster->holders[CAKE__HOME] & REGISTER_VOTERS) >= 2;
}

static void erased_nodes_are_ready_although_their_shard_has_no_majority(void **state)
{
    disaster_t disaster;
    const cake_cluster_operation_t wait = {sizeof wait, CAKE_CLUSTER_WAIT, .timeout_ms = 30000};
    (void)open_disaster_with(&disaster, needs_other_nodes_than_home);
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

static void a_recovery_lists_and_opens_a_shard_with_only_damaged_replicas(void **state)
{
    disaster_t disaster;
    open_disaster(&disaster);
    const uint16_t number = disaster.owners[0];
    const unsigned holders = disaster.holders[number];
    for (unsigned left = holders; left != 0; left &= left - 1)
        cake__replica_mark_damaged(
            cake__shards_find(consistent_on(&disaster, first_of(left)), number)->executor.group->replica);
    wait_ms(&disaster.site.test, DEATH_MS);
    disaster.holders[number] = 0;
    start_recovery(&disaster, false);
    assert_listing(&disaster);
    recover(&disaster, true, 0, "has lost these keys");
    assert_keys(&disaster, disaster.live);
    test_close(&disaster.site.test);
}

/* The survey of the lost shard seems to stay in flight. */
static void the_listing_names_a_shard_that_does_not_respond(void **state)
{
    disaster_t disaster;
    open_disaster(&disaster);
    assert_int_equal(
        cake_group_delete(cake__shards_find(consistent_on(&disaster, 1), disaster.owners[0])->executor.group), 0);
    wait_ms(&disaster.site.test, 20000);
    cake__shard_t *shard = cake__shards_find(consistent_on(&disaster, 1), disaster.owners[0]);
    while (shard->is_surveying)
        wait_ms(&disaster.site.test, 1);
    shard->is_surveying = true;
    recover(&disaster, false, CAKE_ECONFLICT, "does not respond. If it has lost any of these keys");
    shard->is_surveying = false;
    recover(&disaster, false, CAKE_ECONFLICT, "is lost (last known size: ");
    test_close(&disaster.site.test);
}

/* ---- Rescued shards ---------------------------------------------------------------------------------------------- */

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

/* The source has no leader that could report the move, and the map of the recovering node still names the source. */
static void the_listing_covers_buckets_that_have_just_moved_to_a_lost_shard(void **state)
{
    disaster_t disaster;
    char line[64];
    open_disaster(&disaster);
    const uint16_t source = disaster.owners[0], target = find_neighbor(&disaster, source, 2);
    for (int id = 1; id <= NODES; id++)
        run_on(&disaster, id, stop_ticks, consistent_on(&disaster, id));
    give_order(&disaster, hand_out(&disaster, source, target, target, 1));
    wait_ms(&disaster.site.test, 1000);
    lose_nodes(&disaster, disaster.holders[target], true);
    (void)snprintf(line, sizeof line, "Shard %u does not respond. If it has lost", source);
    recover(&disaster, false, CAKE_ECONFLICT, line);
    test_close(&disaster.site.test);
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

static void learn_order(void *arg)
{
    order_t *order = arg;
    cake__shards_learn_maps(order->consistent, cake__buf_slice(&order->data));
}

/* The nodes know of the move, but the target has no majority, and so cannot confirm that it has the keys. */
static void a_rescued_source_waits_for_a_target_without_a_majority(void **state)
{
    disaster_t disaster;
    open_disaster(&disaster);
    const uint16_t source = disaster.owners[0], target = find_neighbor(&disaster, source, 2);
    const int id = first_of(disaster.holders[source] & disaster.holders[target]);
    const unsigned only_target = disaster.holders[target] & ~disaster.holders[source];
    for (int other = 1; other <= NODES; other++)
        run_on(&disaster, other, stop_ticks, consistent_on(&disaster, other));
    order_t order = hand_out(&disaster, source, target, target, 1);
    give_order(&disaster, hand_out(&disaster, source, target, target, 1));
    wait_ms(&disaster.site.test, 1000);
    lose_nodes(&disaster, (disaster.holders[source] | only_target) & ~(1u << id), true);
    order.consistent = consistent_on(&disaster, id);
    run_on(&disaster, id, learn_order, &order);
    cake__buf_free(&order.data);
    probe_t probe = {cake__shards_find(order.consistent, source)};
    assert_int_equal(cake_group_rescue(probe.shard->executor.group), 0);
    for (int round = 0; probe.refusal != CAKE__REFUSED_MOVED; round++) {
        assert_in_range(round, 0, 60);
        if (round == 10)
            start_nodes(&disaster, only_target);
        probe.is_done = false;
        run_on(&disaster, id, send_probe, &probe);
        do
            wait_ms(&disaster.site.test, 1000);
        while (!probe.is_done);
        assert_int_not_equal(probe.refusal, CAKE__ACCEPTED);
    }
    test_close(&disaster.site.test);
}

/* The surviving nodes believe that the source has given its buckets to the lost home group. */
static void lose_home_group_after_move(disaster_t *disaster, uint16_t source)
{
    order_t order = hand_out(disaster, source, CAKE__HOME, CAKE__HOME, 1);
    lose_nodes(disaster, disaster->holders[CAKE__HOME], false);
    for (int id = 1; id <= NODES; id++) {
        order.consistent = (disaster->live >> id & 1) != 0 ? consistent_on(disaster, id) : NULL;
        if (order.consistent != NULL)
            run_on(disaster, id, learn_order, &order);
    }
    cake__buf_free(&order.data);
}

/* The survivors know of a move to the lost home group, which the rescue of its source undoes. */
static void a_new_home_group_leaves_buckets_to_a_source_that_has_kept_them(void **state)
{
    disaster_t disaster;
    open_disaster(&disaster);
    const unsigned survivors = disaster.live & ~disaster.holders[CAKE__HOME];
    int key = 0;
    while ((disaster.holders[disaster.owners[key]] & survivors) == 0)
        key++;
    lose_home_group_after_move(&disaster, disaster.owners[key]);
    count_during_recovery(&disaster, survivors);
    wait_ms(&disaster.site.test, 10000);
    assert_keys(&disaster, survivors);
    recover(&disaster, false, 0, "needs no recovery");
    test_close(&disaster.site.test);
}

static bool avoids_register_voters(const disaster_t *disaster, unsigned holders)
{
    return (holders & REGISTER_VOTERS) == 0;
}

/* The other nodes still hear the node, so it does not count as dead. */
static void a_shard_that_waits_for_a_silent_node_is_a_finding(void **state)
{
    disaster_t disaster;
    const uint16_t number = open_disaster_with(&disaster, avoids_register_voters);
    int key = 0;
    while (disaster.owners[key] != number)
        key++;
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

/* The shards have given all buckets to the home group in a swap, which its rescued replica has missed. */
static void a_recovery_opens_a_database_that_only_the_home_group_should_have(void **state)
{
    disaster_t disaster;
    open_disaster(&disaster);
    order_t orders[NODES];
    for (uint16_t number = 1; number <= NODES; number++)
        orders[number - 1] = hand_out(&disaster, number, CAKE__HOME, number, 1);
    for (size_t i = 0; i < NODES; i++)
        give_order(&disaster, orders[i]);
    wait_ms(&disaster.site.test, 10000);
    assert_int_not_equal(count_findings(&disaster, "database_shard_lost"), 0);
    recover(&disaster, true, 0, "Shard 0 has lost these keys: database 0, slots 0-16383");
    assert_keys(&disaster, 0);
    test_close(&disaster.site.test);
}

static bool shares_all_nodes_with_home(const disaster_t *disaster, unsigned holders)
{
    return holders == disaster->holders[CAKE__HOME];
}

static void a_recovery_reports_the_keys_of_a_lost_home_group(void **state)
{
    disaster_t disaster;
    const uint16_t number = open_disaster_with(&disaster, shares_all_nodes_with_home);
    lose_home_group_after_move(&disaster, number);
    recover(&disaster, true, 0, "Shard 0 has lost these keys: database 0, slots ");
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
        cmocka_unit_test(a_recovery_lists_and_opens_a_shard_with_only_damaged_replicas),
        cmocka_unit_test(the_listing_names_a_shard_that_does_not_respond),
        cmocka_unit_test(a_source_keeps_the_keys_that_its_target_has_lost),
        cmocka_unit_test(the_listing_covers_buckets_that_have_just_moved_to_a_lost_shard),
        cmocka_unit_test(a_rescued_source_serves_no_bucket_that_has_moved_on),
        cmocka_unit_test(a_new_home_group_waits_for_every_surviving_shard),
        cmocka_unit_test(a_rescued_source_waits_for_a_target_without_a_majority),
        cmocka_unit_test(a_new_home_group_leaves_buckets_to_a_source_that_has_kept_them),
        cmocka_unit_test(a_shard_that_waits_for_a_silent_node_is_a_finding),
        cmocka_unit_test(the_listing_names_the_transactions_that_wait_for_a_lost_shard),
        cmocka_unit_test(a_recovery_opens_a_database_that_only_the_home_group_should_have),
        cmocka_unit_test(a_recovery_reports_the_keys_of_a_lost_home_group),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
