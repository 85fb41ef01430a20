/* These tests send pipelines to a database with three shards, and count their log entries and round trips. */
#include "resp/server/scene_test.h"
#include "group/replica.h"
#include "node/features.h"
#include "resp/modes/consistent/locks_test.h"
#include "resp/modes/consistent/routing/route_parts.h"

#define LARGE_BYTES 200000u

static uint64_t last_entry(const site_t *site, int id)
{
    return shard_led_by(site, id, id)->executor.group->replica->raft.log.last;
}

static void queue_mixed_unit(const site_t *site, test_pipeline_t *pipeline, unsigned number, unsigned keys)
{
    const test_key_t one = key_on(site, 1 + (int)(number / 7 % NODES), number % keys);
    const test_key_t other = key_on(site, 1 + (int)((number / 7 + 1) % NODES), number % keys);
    const unsigned kind = number % 7;
    if (kind == 0)
        queue_command(pipeline, "SET %s 1", one.text);
    else if (kind == 1)
        queue_command(pipeline, "MSET %s 1 %s 1", one.text, other.text);
    else if (kind == 2)
        queue_command(pipeline, "MGET %s %s", one.text, other.text);
    else if (kind == 3)
        queue_command(pipeline, "EVAL return(redis.call([[INCR]],KEYS[1])) 1 %s", one.text);
    else if (kind == 4)
        queue_command(pipeline, "PUBLISH news %u", number);
    if (kind < 5)
        return;
    queue_command(pipeline, "MULTI");
    queue_command(pipeline, "INCR %s", one.text);
    queue_command(pipeline, "INCR %s", kind == 5 ? one.text : other.text);
    queue_command(pipeline, "EXEC");
}

/* The first pipeline spreads its script, and the others have many or few keys. */
static void a_mixed_pipeline_needs_few_entries(void **state)
{
    static const unsigned key_counts[] = {1, 300, 2};
    site_t site;
    uint64_t entries[NODES + 1];
    open_shards(&site);
    for (size_t i = 0; i < CAKE_COUNT_OF(key_counts); i++) {
        test_pipeline_t *pipeline = new_pipeline(&site);
        for (unsigned number = 0; number < 300; number++)
            queue_mixed_unit(&site, pipeline, number, key_counts[i]);
        for (int id = 1; id <= NODES; id++)
            entries[id] = last_entry(&site, id);
        (void)finish_pipeline(&site, pipeline);
        wait_ms(&site.test, 200);
        assert_int_equal(pipeline->count, 300);
        assert_true(strstr(pipeline->replies, "failed") == NULL && strstr(pipeline->replies, "ERR") == NULL);
        for (int id = 1; id <= NODES; id++)
            assert_in_range(last_entry(&site, id) - entries[id], 1, 5);
        free_pipeline(pipeline);
    }
    test_close(&site.test);
}

static void assert_order_is_kept(site_t *site, bool is_monitored)
{
    const test_key_t a = key_on(site, 1, 0), b = key_on(site, 2, 0), c = key_on(site, 3, 0);
    test_pipeline_t *pipeline = new_pipeline(site);
    pipeline->item.is_monitored = is_monitored;
    queue_command(pipeline, "SET %s 5", a.text);
    queue_command(pipeline, "MGET %s %s", a.text, b.text);
    queue_command(pipeline, "MSET %s 1 %s 2", a.text, b.text);
    queue_command(pipeline, "INCR %s", a.text);
    queue_command(pipeline, "RENAME %s %s", a.text, c.text);
    queue_command(pipeline, "INCR %s", c.text);
    queue_command(pipeline, "MULTI");
    queue_command(pipeline, "INCR %s", b.text);
    queue_command(pipeline, "INCR %s", c.text);
    queue_command(pipeline, "EXEC");
    queue_command(pipeline, "MSETNX %s 7 %s 7", a.text, b.text);
    queue_command(pipeline, "DEL %s %s %s", a.text, b.text, c.text);
    assert_replies(site, pipeline, "+OK;*2$15$-1;+OK;:2;+OK;:3;*2:3:4;:0;:2;");
}

/* A monitored pipeline bundles no transaction. */
static void units_that_share_a_key_keep_their_order(void **state)
{
    site_t site;
    open_shards(&site);
    assert_order_is_kept(&site, false);
    assert_order_is_kept(&site, true);
    test_close(&site.test);
}

/* An older leader would ignore the limits of a bundle. */
static void a_cluster_with_an_older_node_has_no_bundles(void **state)
{
    enum { COUNT = 10 };
    site_t site;
    open_shards(&site);
    consistent_of(&site, 1)->store->node->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_PIPELINES);
    test_pipeline_t *pipeline = new_pipeline(&site);
    for (unsigned i = 0; i < COUNT; i++)
        queue_command(pipeline, "MSET %s 1 %s 1", key_on(&site, 2, i).text, key_on(&site, 3, i).text);
    const uint64_t entries = last_entry(&site, 2);
    assert_replies(&site, pipeline, "+OK;+OK;+OK;+OK;+OK;+OK;+OK;+OK;+OK;+OK;");
    assert_true(last_entry(&site, 2) - entries >= COUNT);
    test_close(&site.test);
}

static void a_transaction_before_a_listing_is_one_unit(void **state)
{
    site_t site;
    open_shards(&site);
    test_pipeline_t *pipeline = new_pipeline(&site);
    queue_command(pipeline, "MULTI");
    queue_command(pipeline, "INCR %s", key_on(&site, 2, 0).text);
    queue_command(pipeline, "INCR %s", key_on(&site, 3, 0).text);
    queue_command(pipeline, "EXEC");
    queue_command(pipeline, "DBSIZE");
    assert_replies(&site, pipeline, "*2:1:1;");
    test_close(&site.test);
}

/* Returns the round trips of the fastest of several equal pipelines on the shards of the two other nodes. */
static uint64_t count_round_trips(site_t *site, bool writes, unsigned commands)
{
    uint64_t ms = UINT64_MAX;
    for (int repetition = 0; repetition < 6; repetition++) {
        test_pipeline_t *pipeline = new_pipeline(site);
        for (unsigned i = 0; i < commands; i++)
            queue_command(pipeline, "%s %s%s %s%s", writes ? "MSET" : "MGET", key_on(site, 2, i).text,
                          writes ? " 1" : "", key_on(site, 3, i).text, writes ? " 1" : "");
        ms = cake__min_u64(ms, finish_pipeline(site, pipeline));
        assert_null(strstr(pipeline->replies, "failed"));
        free_pipeline(pipeline);
        wait_ms(&site->test, 10 * ROUND_TRIP_MS);
    }
    return ms / ROUND_TRIP_MS;
}

static void commands_on_two_distant_shards_need_few_round_trips(void **state)
{
    site_t site;
    open_shards(&site);
    move_nodes_apart(&site);
    assert_int_equal(count_round_trips(&site, true, 1), 3);
    assert_int_equal(count_round_trips(&site, true, 8), 3);
    assert_in_range(count_round_trips(&site, false, 1), 1, 2);
    assert_in_range(count_round_trips(&site, false, 8), 1, 2);
    test_close(&site.test);
}

/* Another shard may have been read before the transaction was decided. */
static void a_key_that_was_locked_in_the_known_version_has_changed(void **state)
{
    site_t site;
    char get[64];
    open_shards(&site);
    const test_key_t key = key_on(&site, 2, 0);
    (void)snprintf(get, sizeof get, "GET %s\r\n", key.text);
    cake__envelope_t read = {CAKE__VERB_RUN, .known_version = lock_key(&site, 2, key)};
    const uint64_t committed = end_lock(&site, 2, CAKE__VERB_COMMIT);
    assert_false(call_shard(&site, shard_led_by(&site, 2, 1), read, get).is_unchanged);
    cake__envelope_t later = {CAKE__VERB_RUN, .known_version = committed};
    assert_true(call_shard(&site, shard_led_by(&site, 2, 1), later, get).is_unchanged);

    cake__shard_t *shard = shard_led_by(&site, 2, 1);
    assert_int_equal(cake_group_transfer(shard->executor.group, 3), 0);
    assert_false(call_shard(&site, shard, read, get).is_unchanged);
    test_close(&site.test);
}

static void a_key_that_is_written_after_the_known_version_has_changed(void **state)
{
    site_t site;
    char get[64], set[64];
    open_shards(&site);
    cake__shard_t *shard = shard_led_by(&site, 2, 1);
    (void)snprintf(get, sizeof get, "GET %s\r\n", key_on(&site, 2, 0).text);
    (void)snprintf(set, sizeof set, "SET %s 1\r\n", key_on(&site, 2, 0).text);
    const cake__envelope_t run = {CAKE__VERB_RUN};
    const cake__envelope_t read = {CAKE__VERB_RUN, .known_version = call_shard(&site, shard, run, set).version};
    assert_true(call_shard(&site, shard, read, get).is_unchanged);
    (void)call_shard(&site, shard, run, set);
    assert_false(call_shard(&site, shard, read, get).is_unchanged);
    test_close(&site.test);
}

static void a_locked_key_fails_only_its_own_units(void **state)
{
    site_t site;
    open_shards(&site);
    (void)lock_key(&site, 2, key_on(&site, 2, 1));
    test_pipeline_t *pipeline = new_pipeline(&site);
    for (unsigned i = 0; i < 3; i++)
        queue_command(pipeline, "MSET %s 1 %s 1", key_on(&site, 2, i).text, key_on(&site, 3, i).text);
    assert_in_range(finish_pipeline(&site, pipeline), 0, 12000);
    assert_replies(&site, pipeline, "+OK;failed;+OK;");
    test_close(&site.test);
}

/* On their own, these units would wait for each other. */
static void units_on_the_same_keys_stay_together_while_a_key_is_locked(void **state)
{
    site_t site;
    open_shards(&site);
    (void)lock_key(&site, 2, key_on(&site, 2, 0));
    test_pipeline_t *pipeline = new_pipeline(&site);
    for (unsigned i = 0; i < 10; i++)
        queue_command(pipeline, "MSET %s 1 %s 1", key_on(&site, 2, 0).text, key_on(&site, 3, 0).text);
    start_pipeline(pipeline);
    wait_ms(&site.test, 200);
    const uint64_t entries = last_entry(&site, 2);
    (void)end_lock(&site, 2, CAKE__VERB_ABORT);
    assert_replies(&site, pipeline, "+OK;+OK;+OK;+OK;+OK;+OK;+OK;+OK;+OK;+OK;");
    assert_in_range(last_entry(&site, 2) - entries, 1, 3);
    test_close(&site.test);
}

/* The script exceeds its memory limit, which undoes the whole transaction that contains the script. */
static void a_script_that_is_undone_fails_only_its_own_unit(void **state)
{
    site_t site;
    open_shards(&site);
    const test_key_t a = key_on(&site, 2, 0), b = key_on(&site, 3, 0);
    test_pipeline_t *pipeline = new_pipeline(&site);
    queue_command(pipeline, "MSET %s 1 %s 1", a.text, b.text);
    queue_command(pipeline, "EVAL return(string.rep([[x]],1e9)) 1 %s", a.text);
    queue_command(pipeline, "INCR %s", b.text);
    assert_replies(&site, pipeline, "+OK;-ERR the script exceeded the memory limi;:2;");
    test_close(&site.test);
}

static void a_shard_refuses_a_bundle_with_a_rejected_command(void **state)
{
    site_t site;
    open_shards(&site);
    const cake__envelope_t bundle = {CAKE__VERB_RUN, .flags = CAKE__BUNDLE};
    assert_int_equal(call_shard(&site, shard_led_by(&site, 2, 1), bundle, "PING\r\n").refusal, CAKE__ACCEPTED);
    assert_int_equal(call_shard(&site, shard_led_by(&site, 2, 1), bundle, "SUNION a b\r\n").refusal,
                     CAKE__REFUSED_FULL);
    test_close(&site.test);
}

/* A long script would keep the keys of all other units locked, and would run again after SCRIPT KILL. */
static void a_shard_refuses_a_bundle_that_needs_a_worker(void **state)
{
    site_t site;
    char command[64];
    open_shards(&site);
    cake__shard_t *shard = shard_led_by(&site, 2, 2);
    const test_key_t key = key_on(&site, 2, 0);
    (void)snprintf(command, sizeof command, "SADD %s a b c d e f g h\r\n", key.text);
    shard->runner->loop_budget = 4;
    assert_int_equal(call_shard(&site, shard, (cake__envelope_t){CAKE__VERB_RUN, CAKE__BUNDLE}, command).refusal,
                     CAKE__REFUSED_FULL);
    assert_int_equal(call_shard(&site, shard, (cake__envelope_t){CAKE__VERB_RUN}, command).refusal, CAKE__ACCEPTED);
    test_close(&site.test);
}

static void each_unit_of_a_bundle_has_its_own_trace(void **state)
{
    site_t site;
    open_shards(&site);
    const test_key_t a = key_on(&site, 2, 0), b = key_on(&site, 3, 0);
    test_pipeline_t *pipeline = new_pipeline(&site);
    queue_command(pipeline, "MSET %s 1 %s 1", a.text, b.text);
    queue_command(pipeline, "EVAL return(redis.call([[INCR]],KEYS[1])) 1 %s", a.text);
    queue_command(pipeline, "MULTI");
    queue_command(pipeline, "DECR %s", b.text);
    queue_command(pipeline, "EXISTS %s %s", a.text, b.text);
    queue_command(pipeline, "EXEC");
    (void)finish_pipeline(&site, pipeline);
    assert_string_equal(pipeline->traces, ";INCR ;DECR EXISTS ;");
    assert_replies(&site, pipeline, "+OK;:2;*2:0:2;");
    test_close(&site.test);
}

static void large_replies_of_several_shards_arrive_in_portions(void **state)
{
    enum { COUNT = 12 };
    site_t site;
    open_shards(&site);
    test_pipeline_t *writes = new_pipeline(&site), *reads = new_pipeline(&site);
    for (unsigned i = 0; i < COUNT; i++) {
        const test_key_t key = key_on(&site, 2, i);
        queue_command(writes, "SETRANGE %s %u x", key.text, LARGE_BYTES);
        queue_command(reads, "MGET %s %s %s", key.text, key.text, key_on(&site, 3, i).text);
    }
    (void)finish_pipeline(&site, writes);
    (void)finish_pipeline(&site, reads);
    assert_true(reads->count == COUNT && strstr(reads->replies, "failed") == NULL);
    assert_in_range(reads->largest, 2 * LARGE_BYTES, CAKE__BUNDLE_REPLY_MAX);
    free_pipeline(writes);
    free_pipeline(reads);
    test_close(&site.test);
}

/* The last two replies wait for the locked key, while the first result has already named their keys. */
static void the_keys_of_a_caching_client_come_with_their_replies(void **state)
{
    site_t site;
    open_shards(&site);
    const test_key_t locked = key_on(&site, 2, 1), early = key_on(&site, 3, 2), last = key_on(&site, 1, 3);
    (void)lock_key(&site, 2, locked);
    test_pipeline_t *pipeline = new_pipeline(&site);
    pipeline->item.is_tracked = pipeline->item.has_slot_order = true;
    queue_command(pipeline, "GET %s", key_on(&site, 1, 0).text);
    queue_command(pipeline, "GET %s", locked.text);
    queue_command(pipeline, "GET %s", early.text);
    queue_command(pipeline, "GET %s", last.text);
    start_pipeline(pipeline);
    wait_ms(&site.test, 200);
    assert_int_equal(pipeline->count, 1);
    (void)end_lock(&site, 2, CAKE__VERB_ABORT);
    (void)finish_pipeline(&site, pipeline);
    assert_true(strstr(pipeline->uses, locked.text) && strstr(pipeline->uses, early.text) &&
                strstr(pipeline->uses, last.text));
    free_pipeline(pipeline);
    test_close(&site.test);
}

/* The PING of a caching client follows the invalidations of all shards. Node 1 seems to lack those of one shard. */
static void a_pipeline_can_include_the_effects_of_other_shards(void **state)
{
    site_t site;
    open_shards(&site);
    for (int sees_all_shards = 0; sees_all_shards <= 1; sees_all_shards++) {
        test_pipeline_t *pipeline = new_pipeline(&site);
        pipeline->sees_all_shards = sees_all_shards;
        pipeline->item.has_slot_order = true;
        queue_command(pipeline, "GET %s", key_on(&site, 1, 0).text);
        queue_command(pipeline, "GET %s", key_on(&site, 2, 0).text);
        shard_led_by(&site, 3, 1)->noted = 0;
        (void)finish_pipeline(&site, pipeline);
        assert_int_equal(pipeline->was_applied, !sees_all_shards);
        free_pipeline(pipeline);
    }
    test_close(&site.test);
}

static uint64_t count_home_commands(const site_t *site)
{
    const uint16_t leader = cake__executor_leader(&consistent_of(site, 1)->home.executor);
    return consistent_of(site, leader)->home.runner->command_count;
}

static void a_message_waits_for_the_writes_before_it(void **state)
{
    site_t site;
    open_shards(&site);
    for (int kind = 0; kind < 3; kind++) {
        const bool is_bundle = kind == 2;
        (void)lock_key(&site, 2, key_on(&site, 2, 0));
        const uint64_t commands = count_home_commands(&site);
        test_pipeline_t *pipeline = new_pipeline(&site);
        pipeline->item.has_slot_order = kind == 1;
        if (is_bundle)
            queue_command(pipeline, "SET %s 1", key_on(&site, 3, 0).text);
        queue_command(pipeline, "SET %s 1", key_on(&site, 2, 0).text);
        queue_command(pipeline, "PUBLISH news 1");
        start_pipeline(pipeline);
        wait_ms(&site.test, 200);
        assert_int_equal(count_home_commands(&site), commands);
        (void)end_lock(&site, 2, CAKE__VERB_ABORT);
        assert_replies(&site, pipeline, is_bundle ? "+OK;+OK;:0;" : "+OK;:0;");
        assert_int_equal(count_home_commands(&site), commands + 1);
    }
    test_close(&site.test);
}

/* Another client's event on the slot of the INCR must not overtake that of the INCR. */
static void a_bundled_write_on_one_slot_is_applied_before_its_reply(void **state)
{
    site_t site;
    client_t client;
    open_shards(&site);
    client_open(&client, &site.test.voting.cluster, 1);
    assert_answer(&client, "CONFIG SET notify-keyspace-events KEA", OK);
    client_close(&client);
    move_nodes_apart(&site);
    test_pipeline_t *pipeline = new_pipeline(&site);
    queue_command(pipeline, "MSET %s 1 %s 1", key_on(&site, 1, 0).text, key_on(&site, 2, 0).text);
    queue_command(pipeline, "INCR %s", key_on(&site, 2, 0).text);
    assert_replies(&site, pipeline, "+OK;:2;");
    assert_int_equal(shard_led_by(&site, 2, 2)->runner->shard_state.prepared_by_id.count, 0);
    test_close(&site.test);
}

static bool is_deciding(void *site)
{
    const cake__shard_state_t *shard_state = &shard_led_by(site, 1, 1)->runner->shard_state;
    return cake__records_count(shard_state->dataset, CAKE__COMMIT_RECORDS) > 0;
}

/* The followers store the decision only after the coordinator has stopped waiting for it. */
static void a_bundle_with_an_unknown_outcome_is_not_sent_again(void **state)
{
    site_t site;
    open_shards(&site);
    const test_key_t a = key_on(&site, 1, 0), b = key_on(&site, 2, 0);
    test_pipeline_t *pipeline = new_pipeline(&site), *read = new_pipeline(&site);
    queue_command(pipeline, "DEL %s %s", key_on(&site, 1, 1).text, b.text);
    queue_command(pipeline, "INCR %s", b.text);
    queue_command(read, "MGET %s %s", a.text, b.text);
    start_pipeline(pipeline);
    assert_true(cake__world_run_until(site.test.voting.cluster.world, is_deciding, &site, CAKE_NEVER));
    site.test.nodes[2].wal.refusing.err = site.test.nodes[3].wal.refusing.err = CAKE_EIO;
    wait_ms(&site.test, pipeline->consistent->groups->options.timeout_ms + 500);
    assert_true(pipeline->is_done);
    site.test.nodes[2].wal.refusing.err = site.test.nodes[3].wal.refusing.err = 0;
    wait_ms(&site.test, 15000);
    assert_int_equal(pipeline->uncertain, 2);
    assert_replies(&site, pipeline, "failed;failed;");
    (void)finish_pipeline(&site, read);
    assert_null(strstr(read->replies, "$12"));
    free_pipeline(read);
    test_close(&site.test);
}

static test_pipeline_t *new_reads(const site_t *site)
{
    test_pipeline_t *pipeline = new_pipeline(site);
    pipeline->item.suits_replica = pipeline->item.has_slot_order = true;
    return pipeline;
}

static void the_local_replicas_of_distant_shards_answer_reads_in_one_round_trip(void **state)
{
    site_t site;
    open_shards(&site);
    const test_key_t first = key_on(&site, 2, 0), second = key_on(&site, 3, 0);
    test_pipeline_t *pipeline = new_pipeline(&site);
    queue_command(pipeline, "MSET %s a %s b", first.text, second.text);
    assert_replies(&site, pipeline, "+OK;");
    move_nodes_apart(&site);
    for (int count = 1; count <= 2; count++) {
        pipeline = new_reads(&site);
        for (int i = 0; i < count; i++)
            queue_command(pipeline, "GET %s", i == 0 ? first.text : second.text);
        assert_int_equal(finish_pipeline(&site, pipeline) / ROUND_TRIP_MS, 1);
        assert_replies(&site, pipeline, count == 1 ? "$1a;" : "$1a;$1b;");
    }
    test_close(&site.test);
}

/* The replica of node 1 has loaded its shard state before the lock existed. */
static void a_follower_does_not_read_a_locked_key(void **state)
{
    site_t site;
    open_shards(&site);
    const test_key_t key = key_on(&site, 2, 0);
    char command[64];
    test_pipeline_t *pipeline = new_reads(&site);
    queue_command(pipeline, "GET %s", key.text);
    assert_replies(&site, pipeline, "$-1;");
    cake__shard_t *shard = shard_led_by(&site, 2, 1);
    (void)snprintf(command, sizeof command, "SET %s new\r\n", key.text);
    const cake__envelope_t prepare = {CAKE__VERB_PREPARE, .id = 7, .peer = CAKE__HOME, .patience_ms = 5000};
    assert_int_equal(call_shard(&site, shard, prepare, command).refusal, CAKE__ACCEPTED);
    pipeline = new_reads(&site);
    queue_command(pipeline, "GET %s", key.text);
    start_pipeline(pipeline);
    wait_ms(&site.test, 100);
    assert_false(pipeline->is_done);
    (void)call_shard(&site, shard, (cake__envelope_t){CAKE__VERB_COMMIT, .id = 7}, "");
    assert_replies(&site, pipeline, "$3new;");
    test_close(&site.test);
}

/* No budget limits the time that a follower would need to load the locks. */
static void a_follower_leaves_its_reads_to_the_leader_during_a_large_transaction(void **state)
{
    site_t site;
    char command[96];
    open_shards(&site);
    const cake__runner_t *leader = shard_led_by(&site, 2, 2)->runner;
    (void)snprintf(command, sizeof command, "EVAL redis.call([[SET]],KEYS[1],([[x]]):rep(3e5)) 1 %s\r\n",
                   key_on(&site, 2, 0).text);
    const cake__envelope_t prepare = {CAKE__VERB_PREPARE, .id = LOCK_ID, .patience_ms = 60000};
    assert_int_equal(call_shard(&site, shard_led_by(&site, 2, 1), prepare, command).refusal, CAKE__ACCEPTED);
    wait_ms(&site.test, 200);
    const uint64_t commands = leader->command_count;
    test_pipeline_t *pipeline = new_reads(&site);
    queue_command(pipeline, "GET %s", key_on(&site, 2, 1).text);
    assert_replies(&site, pipeline, "$-1;");
    assert_int_equal(leader->command_count, commands + 1);
    test_close(&site.test);
}

/* The source of a transfer runs DUMP without a user. */
static void a_pipelined_command_on_several_shards_needs_its_rights(void **state)
{
    site_t site;
    client_t client;
    char commands[256];
    open_shards(&site);
    const test_key_t secret = key_on(&site, 2, 1), own = key_on(&site, 3, 0);
    client_open(&client, &site.test.voting.cluster, 1);
    (void)snprintf(commands, sizeof commands, "SET %s secret\r\nACL SETUSER reader on >p ~0.* +get\r\nAUTH reader p",
                   secret.text);
    assert_answer(&client, commands, OK OK OK);
    (void)snprintf(commands, sizeof commands, "GET %s\r\nCOPY %s %s\r\nGET %s\r\n", own.text, secret.text, own.text,
                   own.text);
    say(&client, commands);
    assert_heard(&client, NIL "-NOPERM User reader has no permissions to run the 'copy' command\r\n" NIL);
    client_close(&client);
    test_close(&site.test);
}

static void the_units_of_a_bundle_stop_at_maxmemory(void **state)
{
    site_t site;
    client_t client;
    open_shards(&site);
    client_open(&client, &site.test.voting.cluster, 1);
    assert_answer(&client, "CONFIG SET maxmemory 600000", OK);
    wait_ms(&site.test, 3000);
    test_pipeline_t *pipeline = new_pipeline(&site);
    for (unsigned i = 0; i < 20; i++) {
        queue_command(pipeline, "MSET %s 1 %s 1", key_on(&site, 2, i).text, key_on(&site, 3, i).text);
        queue_command(pipeline, "SETRANGE %s 100000 1", key_on(&site, 2, i).text);
    }
    (void)finish_pipeline(&site, pipeline);
    assert_non_null(strstr(pipeline->replies, "OOM"));
    free_pipeline(pipeline);
    client_close(&client);
    test_close(&site.test);
}

/* Each RENAME uses a key of the previous one and has to wait for it, so only the first one is sent. */
static void the_units_of_a_pipeline_without_a_majority_fail_together(void **state)
{
    site_t site;
    open_shards(&site);
    test_key_t keys[7];
    for (unsigned i = 0; i < CAKE_COUNT_OF(keys); i++)
        keys[i] = key_on(&site, 2 + (int)(i % 2), i);
    cluster_cut_off(&site.test.voting.cluster, 1, true);
    wait_ms(&site.test, 5000);
    test_pipeline_t *pipeline = new_pipeline(&site);
    for (size_t i = 1; i < CAKE_COUNT_OF(keys); i++)
        queue_command(pipeline, "RENAME %s %s", keys[i - 1].text, keys[i].text);
    assert_in_range(finish_pipeline(&site, pipeline), 10000, 12000);
    assert_replies(&site, pipeline, "failed;failed;failed;failed;failed;failed;");
    test_close(&site.test);
}

/* SELECT ends the first item, so the second one is overdue from its start. */
static void the_units_of_an_overdue_item_fail_together(void **state)
{
    site_t site;
    client_t client;
    size_t errors = 0;
    open_shards(&site);
    client_open(&client, &site.test.voting.cluster, 1);
    test_pipeline_t *text = new_pipeline(&site);
    queue_command(text, "SET a 1\r\nSELECT 0");
    for (unsigned i = 0; i < 10; i++)
        queue_command(text, "MSET %s 1 %s 1", key_on(&site, 2, 0).text, key_on(&site, 3, 0).text);
    cluster_cut_off(&site.test.voting.cluster, 1, true);
    wait_ms(&site.test, 5000);
    client_send(&client, cake__buf_slice(&text->body));
    wait_ms(&site.test, 13000);
    for (size_t i = 0; i < client.in.len; i++)
        errors += client.in.data[i] == '-';
    assert_int_equal(errors, 11);
    free_pipeline(text);
    client_close(&client);
    test_close(&site.test);
}

static void the_units_that_wait_for_one_lock_fail_together(void **state)
{
    site_t site;
    open_shards(&site);
    const test_key_t locked = key_on(&site, 2, 0);
    (void)lock_key(&site, 2, locked);
    test_pipeline_t *pipeline = new_pipeline(&site);
    for (unsigned i = 0; i < 3; i++)
        queue_command(pipeline, "COPY %s %s", locked.text, key_on(&site, 3, i).text);
    queue_command(pipeline, "INCR %s", key_on(&site, 3, 0).text);
    assert_in_range(finish_pipeline(&site, pipeline), 10000, 12000);
    assert_replies(&site, pipeline, "failed;failed;failed;:1;");
    test_close(&site.test);
}

/* The second shard stalls, so the round cannot end. */
static void the_replies_of_an_unfinished_round_count_and_leave_with_their_client(void **state)
{
    site_t site;
    client_t client, admin;
    char commands[96];
    open_shards(&site);
    const test_key_t large = key_on(&site, 3, 0);
    const cake__resp_server_t *server = server_on(&site, 1);
    client_open(&client, &site.test.voting.cluster, 1);
    client_open(&admin, &site.test.voting.cluster, 1);
    assert_answer(&client, "CLIENT PIPELINE-ORDER SLOT", OK);
    (void)snprintf(commands, sizeof commands, "SETRANGE %s 499999 x", large.text);
    assert_answer(&client, commands, ":500000\r\n");
    cake__group_replica_t *stalled = shard_led_by(&site, 2, 2)->executor.group->replica;
    stalled->phase = CAKE__MACHINE_BUSY;
    stalled->phase_ns = CAKE_NEVER;
    (void)snprintf(commands, sizeof commands, "INCR %s\r\nGET %s\r\n", key_on(&site, 2, 0).text, large.text);
    say(&client, commands);
    wait_ms(&site.test, 200);
    const cake__routing_t *route = CAKE_CONTAINER_OF(server->consistent.sharding.routes.next, cake__routing_t, link);
    assert_true(server->protection.buffered > 500000);
    assert_answer(&admin, "CLIENT KILL TYPE normal", ":1\r\n");
    wait_ms(&site.test, 200);
    assert_int_equal(cake__route_early_bytes(route), 0);
    stalled->phase = CAKE__MACHINE_IDLE;
    wait_ms(&site.test, 3000);
    assert_true(cake__list_is_empty(&server->consistent.sharding.routes));
    client_close(&client);
    client_close(&admin);
    test_close(&site.test);
}

static int stop_reading(void *arg)
{
    const client_t *client = arg;
    client->env->ops->stream_pause(client->stream);
    return 0;
}

/* The first shard sends only a few of its large replies, so the replies of the second shard have to wait. */
static void replies_that_wait_in_a_route_count_as_client_memory(void **state)
{
    enum { COUNT = 30, LARGE_COUNT = 15 };
    site_t site;
    client_t client;
    char command[96];
    open_shards(&site);
    const test_key_t early = key_on(&site, 3, 0), large = key_on(&site, 2, 0);
    client_open(&client, &site.test.voting.cluster, 1);
    assert_answer(&client, "ACL SETUSER default pipeline-order=slot", OK);
    (void)snprintf(command, sizeof command, "SETRANGE %s 499999 x\r\nSETRANGE %s 499999 x", early.text, large.text);
    assert_answer(&client, command, ":500000\r\n:500000\r\n");
    assert_int_equal(cake__run_on_loop(client.env, stop_reading, &client), 0);
    test_pipeline_t *text = new_pipeline(&site);
    for (unsigned i = 0; i < COUNT; i++)
        queue_command(text, "GET %s", i < LARGE_COUNT ? large.text : early.text);
    client_send(&client, cake__buf_slice(&text->body));
    wait_ms(&site.test, 1000);
    const cake__resp_server_t *server = server_on(&site, 1);
    const cake__routing_t *route = CAKE_CONTAINER_OF(server->consistent.sharding.routes.next, cake__routing_t, link);
    const cake__resp_client_t *holder = cake__client_find(server, server->last_id);
    assert_true(route->trail.len > CAKE__UNREAD_MAX);
    assert_true(server->protection.buffered > route->trail.len + holder->session.out.len + holder->connection.sent.len);
    CAKE__PARTS_FOR_EACH(part, route)
    assert_int_equal(part->bytes.capacity, 0);
    free_pipeline(text);
    client_close(&client);
    test_close(&site.test);
}

static void a_blocking_read_in_a_pipeline_waits_for_its_entry(void **state)
{
    site_t site;
    client_t client, producer;
    char commands[256];
    open_shards(&site);
    const test_key_t counter = key_on(&site, 2, 0), stream = key_on(&site, 3, 0);
    client_open(&client, &site.test.voting.cluster, 1);
    client_open(&producer, &site.test.voting.cluster, 2);
    (void)snprintf(commands, sizeof commands, "INCR %s\r\nINCR %s\r\nXREAD BLOCK 0 STREAMS %s $\r\nINCR %s\r\n",
                   counter.text, counter.text, stream.text, counter.text);
    say(&client, commands);
    wait_ms(&site.test, 1000);
    assert_heard(&client, ":1\r\n:2\r\n");
    (void)snprintf(commands, sizeof commands, "GET %s\r\nXADD %s 1-1 f v", counter.text, stream.text);
    assert_answer(&producer, commands, "$1\r\n2\r\n$3\r\n1-1\r\n");
    (void)snprintf(commands, sizeof commands,
                   "*1\r\n*2\r\n$%zu\r\n%s\r\n*1\r\n*2\r\n$3\r\n1-1\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n:3\r\n",
                   strlen(stream.text), stream.text);
    assert_heard(&client, commands);
    client_close(&client);
    client_close(&producer);
    test_close(&site.test);
}

/* The test plays a mover that has pulled one bucket. The source of the copy is in another bucket of the same shard. */
static void a_copy_into_a_moving_bucket_reaches_the_target_with_its_value(void **state)
{
    site_t site;
    cake__bucket_set_t moving = {0};
    open_shards(&site);
    cake__shard_t *shard = shard_led_by(&site, 2, 2);
    const test_key_t source = key_on(&site, 2, 0), copy = key_on(&site, 2, 1);
    const cake__envelope_t pull = {CAKE__VERB_PULL, .id = LOCK_ID, .dbs = 1, .sets = {&moving, sizeof moving}};
    cake__bucket_set_add(&moving, cake__bucket_of(S(copy.text)));
    assert_int_equal(call_shard(&site, shard, pull, "").refusal, CAKE__ACCEPTED);
    test_pipeline_t *pipeline = new_pipeline(&site);
    queue_command(pipeline, "SETRANGE %s 49999 x", source.text);
    queue_command(pipeline, "COPY %s %s", source.text, copy.text);
    assert_replies(&site, pipeline, ":50000;:1;");
    assert_in_range(call_shard(&site, shard, pull, "").data.len, 50000, 50200);
    test_close(&site.test);
}

static void release_after_error(int err, cake_slice_t bytes, void *arg)
{
    test_pipeline_t *pipeline = arg;
    assert_int_equal(err, CAKE_EUNCERTAIN);
    pipeline->is_done = true;
    cake__route_release(pipeline->route);
}

static bool assert_not_released(void *arg, bool is_delayed)
{
    assert_false(((const test_pipeline_t *)arg)->is_done);
    return false;
}

static int start_and_stop_routes(void *arg)
{
    test_pipeline_t *pipeline = arg;
    cake__consistent_t *consistent = pipeline->consistent;
    const cake__route_caller_t caller = {release_after_error, assert_not_released, pipeline};
    pipeline->item.body = cake__buf_slice(&pipeline->body);
    assert_int_equal(cake__route_start(consistent, &pipeline->item, &caller, &pipeline->route), 0);
    assert_true(pipeline->route->pending > 0);
    consistent->sharding.is_stopped = true;
    cake__routes_stop(consistent);
    consistent->sharding.is_stopped = false;
    return 0;
}

/* The pipeline ends before the routes of its units, and the caller may free its memory at that time. */
static void a_released_route_does_not_ask_its_caller(void **state)
{
    site_t site;
    open_shards(&site);
    test_pipeline_t *pipeline = new_pipeline(&site);
    for (unsigned i = 0; i < 2; i++)
        queue_command(pipeline, "MSET %s 1 %s 1", key_on(&site, 2, i).text, key_on(&site, 3, i).text);
    assert_int_equal(cake__run_on_loop(pipeline->consistent->store->env, start_and_stop_routes, pipeline), 0);
    wait_ms(&site.test, 1000);
    assert_true(pipeline->is_done);
    test_close(&site.test);
    free_pipeline(pipeline);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_mixed_pipeline_needs_few_entries),
        cmocka_unit_test(units_that_share_a_key_keep_their_order),
        cmocka_unit_test(a_cluster_with_an_older_node_has_no_bundles),
        cmocka_unit_test(a_transaction_before_a_listing_is_one_unit),
        cmocka_unit_test(commands_on_two_distant_shards_need_few_round_trips),
        cmocka_unit_test(a_key_that_was_locked_in_the_known_version_has_changed),
        cmocka_unit_test(a_key_that_is_written_after_the_known_version_has_changed),
        cmocka_unit_test(a_locked_key_fails_only_its_own_units),
        cmocka_unit_test(units_on_the_same_keys_stay_together_while_a_key_is_locked),
        cmocka_unit_test(a_script_that_is_undone_fails_only_its_own_unit),
        cmocka_unit_test(a_shard_refuses_a_bundle_with_a_rejected_command),
        cmocka_unit_test(a_shard_refuses_a_bundle_that_needs_a_worker),
        cmocka_unit_test(each_unit_of_a_bundle_has_its_own_trace),
        cmocka_unit_test(large_replies_of_several_shards_arrive_in_portions),
        cmocka_unit_test(the_keys_of_a_caching_client_come_with_their_replies),
        cmocka_unit_test(a_pipeline_can_include_the_effects_of_other_shards),
        cmocka_unit_test(a_message_waits_for_the_writes_before_it),
        cmocka_unit_test(a_bundled_write_on_one_slot_is_applied_before_its_reply),
        cmocka_unit_test(a_bundle_with_an_unknown_outcome_is_not_sent_again),
        cmocka_unit_test(the_local_replicas_of_distant_shards_answer_reads_in_one_round_trip),
        cmocka_unit_test(a_pipelined_command_on_several_shards_needs_its_rights),
        cmocka_unit_test(the_units_of_a_bundle_stop_at_maxmemory),
        cmocka_unit_test(a_follower_does_not_read_a_locked_key),
        cmocka_unit_test(a_follower_leaves_its_reads_to_the_leader_during_a_large_transaction),
        cmocka_unit_test(the_units_of_a_pipeline_without_a_majority_fail_together),
        cmocka_unit_test(the_units_of_an_overdue_item_fail_together),
        cmocka_unit_test(the_units_that_wait_for_one_lock_fail_together),
        cmocka_unit_test(the_replies_of_an_unfinished_round_count_and_leave_with_their_client),
        cmocka_unit_test(replies_that_wait_in_a_route_count_as_client_memory),
        cmocka_unit_test(a_blocking_read_in_a_pipeline_waits_for_its_entry),
        cmocka_unit_test(a_copy_into_a_moving_bucket_reaches_the_target_with_its_value),
        cmocka_unit_test(a_released_route_does_not_ask_its_caller),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
