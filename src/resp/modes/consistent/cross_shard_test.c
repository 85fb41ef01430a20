/* These tests run commands and scripts across three shards, and interfere between their rounds.
 * tests/redis/cross_shard_test.py compares random commands with an unsharded database. */
#include "resp/modes/consistent/cross_shard_test.h"
#include "group/replica.h"
#include "node/features.h"
#include "resp/acl/users.h"
#include "store/frontend.h"
#include "store/replicas/peers.h"

/* ---- Rounds ------------------------------------------------------------------------------------------------------ */

static void independent_calls_share_a_round(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    move_nodes_apart(&fixture.site);
    assert_script(&fixture, "for i=1,300 do R('SET',i,i) end return 1", ":1;");
    assert_int_equal(fixture.rounds, 1);
    assert_script(&fixture, "local s=0 for i=1,300 do s=s+R('INCR',R('GET',i) or 'none') end return s", ":45450;");
    assert_in_range(fixture.rounds, 2, 3);
    close_fixture(&fixture);
}

static void a_loop_that_pops_needs_few_rounds(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "for i=1,500 do R('RPUSH',far,i) end return 1", ":1;");
    move_nodes_apart(&fixture.site);
    assert_script(&fixture,
                  "while 1 do local j=R('LPOP',far) if not j then return R('GET',own) end R('INCRBY',own,j) end",
                  "$6125250;");
    assert_in_range(fixture.rounds, 2, 16);
    close_fixture(&fixture);
}

/* The script needs more operations than the event loop allows. Its second run must move to a worker thread, and collect
 * all remaining commands for the other shard there. */
static void a_long_script_guesses_on_a_worker(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    shard_led_by(&fixture.site, 2, 2)->runner->loop_budget = 256;
    move_nodes_apart(&fixture.site);
    assert_script(&fixture, "R('INCR',own) for i=1,300 do R('GET',far) end return R('INCR',far)", ":1;");
    assert_int_equal(fixture.rounds, 2);
    close_fixture(&fixture);
}

/* In its second run, the script gets the wrong guess that the key `other` is missing, and starts a large SORT. The
 * limit on operations must stop the run there, so that the run never reaches the DEL. */
static void a_guess_on_a_worker_has_a_budget(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "R('MSET',far,1,other,1) for i=1,5000 do R('RPUSH',own,i) end return 1", ":1;");
    cake__runner_t *host = shard_led_by(&fixture.site, 2, 2)->runner;
    host->loop_budget = 64;
    move_nodes_apart(&fixture.site);
    test_pipeline_t *pipeline = start_script(
        &fixture, "if R('GET',far) and not R('GET',other) then R('SORT',own) R('DEL',far) end return R('LLEN',own)");
    while (pipeline->route == NULL || pipeline->route->hosting.rounds < 2)
        wait_ms(&fixture.site.test, 1);
    assert_false(pipeline->route->hosting.report.has_writes);
    finish(&fixture, pipeline, ":5000;");
    close_fixture(&fixture);
}

/* While the shard of `far` has no leader, the node withholds the guessed calls from it. */
static void guesses_resume_when_a_shard_has_a_leader_again(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    const cake_group_t *group = shard_led_by(&fixture.site, 3, 1)->executor.group;
    cluster_cut_off(&fixture.site.test.voting.cluster, 3, true);
    while (cake__feed_state(group).has_path)
        wait_ms(&fixture.site.test, 1);
    test_pipeline_t *pipeline = start_script(&fixture, "for i=1,300 do R('GET',far) end return R('INCR',own)");
    unsigned rounds = 0;
    for (; !pipeline->is_done; wait_ms(&fixture.site.test, 1)) {
        const cake__hosting_t *hosting = pipeline->route == NULL ? NULL : &pipeline->route->hosting;
        if (hosting != NULL && hosting->obstructed_rounds > 0)
            rounds = hosting->rounds - hosting->obstructed_rounds;
    }
    assert_replies(&fixture.site, pipeline, ":1;");
    assert_in_range(rounds, 1, 2);
    test_close(&fixture.site.test);
}

static void a_command_moves_only_the_members_that_it_needs(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "for i=1,3000 do R('RPUSH',far,i) R('SADD',other,i) end return 1", ":1;");
    move_nodes_apart(&fixture.site);
    assert_script(&fixture, "return {R('LMOVE',far,own,'LEFT','LEFT'),R('LMOVE',own,far,'LEFT','RIGHT'),R('LLEN',far)}",
                  "*3$11$11:3000;");
    assert_in_range(fixture.transcript_len, 1, 1000);
    assert_script(&fixture, "return {R('BLMOVE',far,own,'RIGHT','LEFT',0),R('LLEN',far)}", "*2$11:2999;");
    assert_in_range(fixture.transcript_len, 1, 1000);
    assert_script(
        &fixture,
        "R('DEL',own) R('SADD',own,7,0) return {R('SINTER',other,own),R('SMOVE',other,own,9),R('DEL',own,far)}",
        "*3*1$17:1:2;");
    assert_in_range(fixture.transcript_len, 1, 1000);
    close_fixture(&fixture);
}

static void moves_on_the_same_keys_share_their_rounds(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "for i=1,200 do R('RPUSH',far,i) R('SADD',other,i) end return 1", ":1;");
    move_nodes_apart(&fixture.site);
    assert_script(&fixture, "for i=1,200 do R('RPOPLPUSH',far,own) end return R('LRANGE',own,0,1)", "*2$11$12;");
    assert_in_range(fixture.rounds, 2, 16);
    assert_script(&fixture, "for i=1,200 do R('LMOVE',own,far,'LEFT','RIGHT') end return R('LINDEX',far,-1)", "$3200;");
    assert_in_range(fixture.rounds, 1, 2);
    assert_script(&fixture, "for i=1,200 do R('SMOVE',other,own,i) end return R('SCARD',own)", ":200;");
    assert_int_equal(fixture.rounds, 1);
    assert_script(&fixture, "R('DEL',own) return R('RPOPLPUSH',far,own)", "$3200;");
    assert_int_equal(fixture.wasted_prepares, 0);
    assert_script(&fixture, "return R('DEL',own,far,other,far)", ":2;");
    assert_int_equal(fixture.rounds, 1);
    close_fixture(&fixture);
}

static void a_move_to_another_type_changes_nothing(void **state)
{
    static const char error[] = "-WRONGTYPE Operation against a key holdi;";
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "R('RPUSH',own,1) return R('SADD',far,1)", ":1;");
    assert_script(&fixture, "return redis.pcall('LMOVE',own,far,'LEFT','LEFT')", error);
    assert_script(&fixture, "return redis.pcall('LMOVE',far,own,'LEFT','LEFT')", error);
    assert_script(&fixture, "return redis.pcall('SMOVE',far,own,1)", error);
    assert_script(&fixture, "return redis.pcall('SMOVE',own,far,1)", error);
    assert_script(&fixture, "return redis.pcall('LMOVE',own,other,'LEFT','UP')", "-ERR syntax error;");
    assert_script(&fixture, "return {R('SMOVE',other,own,1),R('RPOPLPUSH',other,far)}", "*2:0$-1;");
    assert_script(&fixture, "return {R('LLEN',own),R('SCARD',far),R('EXISTS',other)}", "*3:1:1:0;");
    close_fixture(&fixture);
}

static void a_user_needs_no_right_to_the_steps_of_a_command(void **state)
{
    fixture_t fixture;
    cake__buf_t permissions = {.alloc = &cake__libc_alloc}, ticket = permissions;
    cake__put_string(&permissions, S("-@all +rpoplpush"));
    cake__put_string(&permissions, S("~*"));
    cake__put_string(&permissions, S(""));
    cake__acl_put_ticket(&ticket, S("worker"), cake__buf_slice(&permissions));
    open_fixture(&fixture);
    assert_script(&fixture, "return R('RPUSH',own,7)", ":1;");
    test_pipeline_t *pipeline = new_pipeline(&fixture.site);
    pipeline->item.user = cake__buf_slice(&ticket);
    queue_command(pipeline, "RPOPLPUSH %s %s", fixture.own.text, fixture.far.text);
    assert_replies(&fixture.site, pipeline, "$17;");
    assert_script(&fixture, "return {R('LLEN',own),R('LLEN',far)}", "*2:0:1;");
    cake__buf_free(&permissions);
    cake__buf_free(&ticket);
    close_fixture(&fixture);
}

/* Only node 3 has loaded a users file that denies the stream `far`. */
static void a_rejected_read_of_a_foreign_stream_is_not_empty(void **state)
{
    fixture_t fixture;
    char hash[CAKE_PASSWORD_HASH_MAX], text[256], message[CAKE_USERS_MESSAGE_MAX];
    assert_int_equal(cake_password_hash(S("secret"), (const uint8_t *)"0123456789abcdef", hash), 0);
    open_fixture(&fixture);
    assert_script(&fixture, "R('XADD',own,'*',1,1) R('XADD',far,'*',1,1) return 1", ":1;");
    for (int id = 1; id <= NODES; id++) {
        cake_users_t *users;
        (void)snprintf(text, sizeof text, "app %s read write %s", hash, id == 3 ? "prefix=z" : "");
        assert_int_equal(cake_users_parse(S(text), NULL, &users, message), 0);
        assert_int_equal(cake_redis_set_users(fixture.site.redis[id], users), 0);
        cake_users_release(users);
    }
    test_pipeline_t *pipeline = new_pipeline(&fixture.site);
    pipeline->item.user = S("app");
    queue_script(&fixture, pipeline, "return #R('XREAD','STREAMS',own,far,0,0)");
    assert_replies(&fixture.site, pipeline, "-ERR the shard of a stream has rejected ;");
    close_fixture(&fixture);
}

static void a_check_that_has_succeeded_is_guessed_to_succeed_again(void **state)
{
    static const char script[] = "if R('EXISTS',KEYS[1],far)==2 then return R('INCR',other) end return R('GET',own)";
    static const unsigned rounds[] = {2, 1};
    fixture_t fixture;
    char reply[16];
    open_fixture(&fixture);
    assert_script(&fixture, "R('SET',own,0) return R('SET',far,0)", "+OK;");
    move_nodes_apart(&fixture.site);
    for (unsigned i = 0; i < CAKE_COUNT_OF(rounds); i++) {
        (void)snprintf(reply, sizeof reply, ":%u;", i + 1);
        assert_script(&fixture, script, reply);
        assert_int_equal(fixture.rounds, rounds[i]);
    }
    assert_script(&fixture, "return R('DEL',far)", ":1;");
    assert_script(&fixture, script, "$10;");
    assert_script(&fixture, script, "$10;");
    assert_int_equal(fixture.rounds, 1);
    close_fixture(&fixture);
}

static void a_script_that_stops_after_a_guess_is_not_prepared(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "return R('SET',far,'x')", "+OK;");
    move_nodes_apart(&fixture.site);
    test_pipeline_t *pipeline = new_pipeline(&fixture.site);
    queue_command(pipeline, "MULTI");
    queue_command(pipeline, "INCR %s", fixture.own.text);
    queue_script(&fixture, pipeline, "if R('GET',far) then return R('INCR',other) end");
    queue_command(pipeline, "EXEC");
    start_pipeline(pipeline);
    finish(&fixture, pipeline, "*2:1:1;");
    assert_int_equal(fixture.rounds, 2);
    assert_int_equal(fixture.wasted_prepares, 0);
    close_fixture(&fixture);
}

static uint64_t count_entries(const fixture_t *fixture)
{
    return shard_led_by(&fixture->site, 2, 2)->executor.group->replica->applied +
           shard_led_by(&fixture->site, 3, 3)->executor.group->replica->applied;
}

/* Runs transactions that are pause_ms apart, and expects about `each` log entries per transaction. If `publishes` is
 * set, each transaction publishes a message on the shard that prepares. */
static void check_entries(uint64_t pause_ms, bool publishes, uint64_t each)
{
    enum { COUNT = 50 };
    fixture_t fixture;
    open_fixture(&fixture);
    const uint64_t entries = count_entries(&fixture);
    for (int i = 0; i < COUNT; i++) {
        test_pipeline_t *pipeline = new_pipeline(&fixture.site);
        queue_command(pipeline, "MULTI");
        queue_command(pipeline, "MSET %s 1 %s 1", fixture.own.text, fixture.far.text);
        queue_command(pipeline, "%s news", publishes ? "PUBLISH 1" : "ECHO");
        queue_command(pipeline, "EXEC");
        (void)finish_pipeline(&fixture.site, pipeline);
        assert_memory_equal(pipeline->replies, "*2+OK", strlen("*2+OK"));
        free_pipeline(pipeline);
        wait_ms(&fixture.site.test, pause_ms);
    }
    assert_in_range(count_entries(&fixture) - entries, each * COUNT - COUNT / 5, each * COUNT + COUNT / 5);
    close_fixture(&fixture);
}

static void the_end_of_a_transaction_shares_the_entries_of_the_next_one(void **state)
{
    check_entries(0, false, 2);
    check_entries(5, false, 3);
}

static void the_commit_of_a_message_is_not_delayed(void **state)
{
    check_entries(0, true, 3);
}

static void each_run_draws_the_same_random_numbers(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "for i=1,1000 do R('SADD',own,i) R('SADD',far,i) end return 1", ":1;");
    move_nodes_apart(&fixture.site);
    assert_script(&fixture, "return R('SADD',other,R('SPOP',own),'f'..R('SPOP',far) ,'r'..math.random(1e9))", ":3;");
    assert_in_range(fixture.rounds, 1, 3);
    close_fixture(&fixture);
}

static void a_guess_can_neither_loop_nor_fail(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "return R('SET',far,'x')", "+OK;");
    assert_script(&fixture, "if not R('GET',far) then while true do end end return R('INCR',own)", ":1;");
    assert_script(&fixture, "if not R('GET',far) then string.rep('x',1e9) end return R('INCR',own)", ":2;");
    assert_script(&fixture, "R('INCR',own) R('INCR',other) string.rep('x',1e9)",
                  "-ERR the script exceeded the memory limi;");
    assert_script(&fixture, "return {R('GET',own),R('EXISTS',other)}", "*2$12:0;");
    close_fixture(&fixture);
}

/* ---- Isolation --------------------------------------------------------------------------------------------------- */

static void a_script_keeps_its_writes_after_an_error(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "R('INCR',own) R('INCR',far) return {err='LATE x'}", "-LATE x;");
    assert_script(&fixture, "R('INCR',own) R('INCR',far)", "$-1;");
    assert_script(&fixture, "return R('MGET',own,far)", "*2$12$12;");
    close_fixture(&fixture);
}

/* The claim is lost, as after an election, and the host's key changes after the prepare. */
static void check_changed_decision(const char *script, const char *values)
{
    fixture_t fixture;
    direct_write_t write;
    open_fixture(&fixture);
    move_nodes_apart(&fixture.site);
    test_pipeline_t *pipeline = start_script(&fixture, script);
    await_transcript(&fixture, pipeline);
    assert_true(pipeline->route->hosting.is_prepared);
    cake__claims_clear(&state_on(&fixture, 2)->claims);
    start_direct_write(&fixture, &write, 2, "INCR", fixture.own);
    finish(&fixture, pipeline, "$-1;");
    assert_script(&fixture, "return R('MGET',far,other)", values);
    close_fixture(&fixture);
}

static void the_host_commits_only_the_prepared_calls(void **state)
{
    check_changed_decision("R('SET',far,R('GET',own) or 'old')", "*2$11$-1;");
    check_changed_decision("R('INCR',far) if not R('GET',own) then R('INCR',other) end", "*2$11$-1;");
    check_changed_decision("R('INCR',far) if R('GET',own) then R('INCR',other) end", "*2$11$11;");
    check_changed_decision("if not R('GET',own) then R('INCR',far) end", "*2$-1$-1;");
}

static void a_read_sees_one_moment(void **state)
{
    fixture_t fixture;
    direct_write_t first, second;
    open_fixture(&fixture);
    move_nodes_apart(&fixture.site);
    assert_script(&fixture, "return {R('EXISTS',own),R('EXISTS',far)}", "*2:0:0;"); /* The host caches the script. */
    test_pipeline_t *pipeline = start_script(&fixture, "return {R('EXISTS',own),R('EXISTS',far)}");
    await_transcript(&fixture, pipeline);
    assert_false(pipeline->route->hosting.is_prepared);
    start_direct_write(&fixture, &first, 3, "INCR", fixture.far);
    start_direct_write(&fixture, &second, 2, "INCR", fixture.own);
    finish(&fixture, pipeline, "*2:1:1;");
    close_fixture(&fixture);
}

static void a_pinned_key_holds_back_writers_but_not_readers(void **state)
{
    fixture_t fixture;
    direct_write_t write, read;
    open_fixture(&fixture);
    move_nodes_apart(&fixture.site);
    test_pipeline_t *pipeline = start_script(&fixture, "return R('SET',far,R('INCR',own))");
    await_transcript(&fixture, pipeline);
    start_direct_write(&fixture, &write, 2, "INCR", fixture.own);
    start_direct_write(&fixture, &read, 2, "GET", fixture.own);
    finish(&fixture, pipeline, "+OK;");
    assert_int_equal(fixture.rounds, 1);
    assert_int_equal(write.call.verdict.refusal, CAKE__REFUSED_LOCKED);
    assert_true(read.call.is_done && read.call.verdict.refusal == CAKE__ACCEPTED);
    close_fixture(&fixture);
}

static void scripts_with_opposite_orders_all_finish(void **state)
{
    fixture_t fixture;
    test_pipeline_t *pipelines[12];
    open_fixture(&fixture);
    move_nodes_apart(&fixture.site);
    const test_key_t keys[] = {fixture.own, fixture.far, key_on(&fixture.site, 1, 0)};
    for (size_t i = 0; i < CAKE_COUNT_OF(pipelines); i++) {
        pipelines[i] = new_pipeline(&fixture.site);
        pipelines[i]->consistent = consistent_of(&fixture.site, 1 + (int)(i / 4));
        queue_command(pipelines[i], "EVAL \"redis.call('INCRBY',ARGV[1],redis.call('INCR',KEYS[1])) return 1\" 1 %s %s",
                      keys[i % 3].text, keys[(i + 1 + i % 2) % 3].text);
        start_pipeline(pipelines[i]);
    }
    for (size_t i = 0; i < CAKE_COUNT_OF(pipelines); i++)
        finish(&fixture, pipelines[i], ":1;");
    close_fixture(&fixture);
}

/* The node does not know the script in the first pipeline. In the second pipeline, the node knows that the script uses
 * undeclared keys. */
static void a_pipeline_orders_undeclared_keys(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    for (int i = 0; i < 2; i++) {
        test_pipeline_t *pipeline = new_pipeline(&fixture.site);
        pipeline->item.has_slot_order = i == 1;
        queue_command(pipeline, "SET %s 1", fixture.far.text);
        queue_script(&fixture, pipeline, "return R('INCR',far)");
        queue_command(pipeline, "INCR %s", fixture.far.text);
        queue_command(pipeline, "PUBLISH news 1");
        queue_script(&fixture, pipeline, "return R('INCR',far)");
        queue_command(pipeline, "PUBLISH news 1");
        queue_command(pipeline, "INCR %s", fixture.far.text);
        (void)finish_pipeline(&fixture.site, pipeline);
        assert_string_equal(pipeline->traces, ";INCR ;;;INCR ;;;");
        assert_replies(&fixture.site, pipeline, "+OK;:2;:3;:0;:4;:0;:5;");
    }
    close_fixture(&fixture);
}

static void a_known_script_that_begins_to_roam_still_runs(void **state)
{
    static const char script[] = "if R('INCR',own)>1 then return R('INCR',far) end return 0";
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, script, ":0;");
    test_pipeline_t *pipeline = new_pipeline(&fixture.site);
    queue_script(&fixture, pipeline, script);
    queue_script(&fixture, pipeline, script);
    assert_replies(&fixture.site, pipeline, ":1;:2;");
    close_fixture(&fixture);
}

static void a_script_with_keys_in_several_slots_reports_its_undeclared_key(void **state)
{
    fixture_t fixture;
    char command[128];
    open_fixture(&fixture);
    (void)snprintf(command, sizeof command, "EVAL \"redis.call('MGET',KEYS[1],KEYS[2],ARGV[1])\" 2 %s %s %s\r\n",
                   fixture.far.text, fixture.other.text, key_on(&fixture.site, 3, 3).text);
    const cake__envelope_t envelope = {CAKE__VERB_RUN, .flags = CAKE__HOSTS | CAKE__KNOWS_HOSTS};
    const cake__shard_verdict_t verdict =
        call_shard(&fixture.site, shard_led_by(&fixture.site, 3, 1), envelope, command);
    assert_int_equal(verdict.script_id, CAKE__ALWAYS_ROAMS);
    assert_int_equal(verdict.data.len, 3 * sizeof(uint16_t));
    close_fixture(&fixture);
}

/* The shard of node 3 is the host here, and the script uses no key, so only its message can cause a call. */
static void a_script_publishes_on_the_shard_of_its_key(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    move_nodes_apart(&fixture.site);
    test_pipeline_t *pipeline = new_pipeline(&fixture.site);
    queue_command(pipeline, "MULTI");
    queue_command(pipeline, "SUNION %s %s", fixture.far.text, fixture.other.text);
    queue_script(&fixture, pipeline, "return R('PUBLISH','news',1)");
    queue_command(pipeline, "EXEC");
    start_pipeline(pipeline);
    finish(&fixture, pipeline, "*2*0:0;");
    assert_int_equal(fixture.rounds, 1);
    close_fixture(&fixture);
}

/* The second pop needs only the shard of its first key, and would otherwise be faster. */
static void woken_clients_keep_their_order(void **state)
{
    fixture_t fixture;
    test_pipeline_t *pops[2];
    char reply[64];
    open_fixture(&fixture);
    assert_script(&fixture, "return R('RPUSH',far,0,1)", ":2;");
    move_nodes_apart(&fixture.site);
    const test_key_t keys[] = {fixture.own, fixture.far};
    for (int i = 0; i < 2; i++) {
        pops[i] = new_pipeline(&fixture.site);
        pops[i]->item.attempt = CAKE__ATTEMPT_RESUMED;
        queue_command(pops[i], "BLPOP %s %s 0", keys[i].text, keys[1 - i].text);
        start_pipeline(pops[i]);
        wait_ms(&fixture.site.test, 1);
    }
    for (int i = 0; i < 2; i++) {
        (void)snprintf(reply, sizeof reply, "*2$%zu%s$1%d;", strlen(fixture.far.text), fixture.far.text, i);
        finish(&fixture, pops[i], reply);
    }
    close_fixture(&fixture);
}

/* ---- Locks ------------------------------------------------------------------------------------------------------- */

/* Locks the key for `ms` milliseconds with a prepared write that never commits. */
static void lock_key(fixture_t *fixture, int id, test_key_t key, uint64_t ms)
{
    char command[64];
    const cake__envelope_t envelope = {CAKE__VERB_PREPARE, .id = 7, .patience_ms = ms};
    (void)snprintf(command, sizeof command, "SET %s locked\r\n", key.text);
    assert_int_equal(call_shard(&fixture->site, shard_led_by(&fixture->site, id, 1), envelope, command).refusal,
                     CAKE__ACCEPTED);
}

static void a_script_keeps_its_claims_when_it_changes_its_host(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    move_nodes_apart(&fixture.site);
    fixture.other = key_on(&fixture.site, 1, 2);
    assert_script(&fixture, "return R('SET',far,100)", "+OK;");
    test_pipeline_t *pipeline = start_script(
        &fixture, "R('INCR',other) local v=0 for i=1,12 do v=R('INCRBY',far,v+1) end return R('INCR',own)");
    while (pipeline->route == NULL || !pipeline->route->hosting.has_moved) {
        assert_false(pipeline->is_done);
        wait_ms(&fixture.site.test, 1);
    }
    wait_ms(&fixture.site.test, 5);
    assert_false(cake__list_is_empty(&state_on(&fixture, 1)->claims.list));
    finish(&fixture, pipeline, ":1;");
    close_fixture(&fixture);
}

static void a_listing_in_a_script_waits_for_the_locks_of_its_host(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    lock_key(&fixture, 2, key_on(&fixture.site, 2, 9), 500);
    test_pipeline_t *pipeline = start_script(&fixture, "R('INCR',own) R('INCR',far) return R('DBSIZE')");
    wait_ms(&fixture.site.test, 300);
    assert_false(pipeline->is_done);
    finish(&fixture, pipeline, ":2;");
    close_fixture(&fixture);
}

static bool is_shard_claimed(fixture_t *fixture, int id, unsigned flags)
{
    char command[64];
    (void)snprintf(command, sizeof command, "GET %s\r\n", key_on(&fixture->site, id, 0).text);
    const cake__envelope_t envelope = {CAKE__VERB_PREPARE, .id = 8, .flags = flags};
    return call_shard(&fixture->site, shard_led_by(&fixture->site, id, 1), envelope, command).refusal ==
           CAKE__REFUSED_LOCKED;
}

/* A script that lists the database needs all shards to be free at the same time. While it waits for the shard of
 * node 3, younger transactions must not lock the shard of node 1. The first script waits in a prepare, and the second
 * script in a probe. */
static void a_script_that_waits_for_whole_shards_claims_them(void **state)
{
    static const char *const scripts[] = {"R('INCR',own) return R('DBSIZE')",
                                          "for i=1,9 do R('GET',own) end return R('DBSIZE')+R('EXISTS',far)+1"};
    for (size_t i = 0; i < CAKE_COUNT_OF(scripts); i++) {
        fixture_t fixture;
        open_fixture(&fixture);
        lock_key(&fixture, 3, fixture.other, 900);
        test_pipeline_t *pipeline = start_script(&fixture, scripts[i]);
        wait_ms(&fixture.site.test, 400);
        assert_int_equal(pipeline->route->hosting.is_prepared, i == 0);
        assert_true(is_shard_claimed(&fixture, 1, 0) && is_shard_claimed(&fixture, 1, CAKE__LOCKS_ALL));
        finish(&fixture, pipeline, ":1;");
        close_fixture(&fixture);
    }
}

/* The script uses its own shard as often as the other one, so it keeps its host. */
static void a_guess_does_not_wait_for_a_lock(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "return R('SET',far,'cached')", "+OK;");
    lock_key(&fixture, 3, fixture.other, 3000);
    test_pipeline_t *pipeline =
        start_script(&fixture, "R('INCR',own) R('INCR',own) return R('GET',far) or R('GET',other)");
    assert_in_range(finish_pipeline(&fixture.site, pipeline), 1, 100);
    assert_replies(&fixture.site, pipeline, "$6cached;");
    assert_script(&fixture, "R('INCR',own) R('GET',far) return R('GET',other)", "$-1;");
    close_fixture(&fixture);
}

/* The first two guesses exceed the limits on operations and on bytes. */
static void an_owner_skips_an_expensive_guess(void **state)
{
    static const char *const scripts[] = {"R('INCR',own) return R('GET',far) or R('LRANGE',other,0,-1)",
                                          "R('INCR',own) return R('GET',far) or R('GET','{'..far..'}')",
                                          "R('INCR',own) return R('GET',far) or R('KEYS','*')"};
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "for i=1,3000 do R('RPUSH',other,i) end return R('SET',far,'cached')", "+OK;");
    assert_script(&fixture, "return R('SETRANGE','{'..far..'}',199999,'x')", ":200000;");
    move_nodes_apart(&fixture.site);
    for (size_t i = 0; i < CAKE_COUNT_OF(scripts); i++) {
        assert_script(&fixture, scripts[i], "$6cached;");
        assert_in_range(fixture.transcript_len, 1, 90);
    }
    assert_script(&fixture, "local n=0 for i=1,30 do R('GET',own) n=n+#(R('GET','{'..far..'}') or '') end return n",
                  ":6000000;");
    assert_in_range(fixture.rounds, 2, 10);
    close_fixture(&fixture);
}

/* The key `far` is probed before its write, and `own` is read after its later write. That state has never existed. */
static void a_failure_on_probed_results_is_not_final(void **state)
{
    static const char script[] = "if R('EXISTS',far)<R('EXISTS',own) then string.rep('x',1e9) end return 7";
    fixture_t fixture;
    direct_write_t first, second;
    open_fixture(&fixture);
    move_nodes_apart(&fixture.site);
    assert_script(&fixture, script, ":7;"); /* The host caches the script. */
    test_pipeline_t *pipeline = start_script(&fixture, script);
    await_transcript(&fixture, pipeline);
    assert_false(pipeline->route->hosting.is_prepared);
    start_direct_write(&fixture, &first, 3, "INCR", fixture.far);
    start_direct_write(&fixture, &second, 2, "INCR", fixture.own);
    finish(&fixture, pipeline, ":7;");
    close_fixture(&fixture);
}

/* Each SORT exceeds the sandbox. */
static void a_long_read_gets_its_full_limits_under_locks(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "R('MSET',far,1,other,2) for i=1,5000 do R('RPUSH',own,i) end return 1", ":1;");
    shard_led_by(&fixture.site, 2, 2)->runner->loop_budget = 64;
    move_nodes_apart(&fixture.site);
    assert_script(&fixture, "local n=0 for _,k in ipairs{far,other} do n=n+R('GET',k)+#R('SORT_RO',own) end return n",
                  ":10003;");
    assert_true(fixture.wasted_prepares > 0);
    close_fixture(&fixture);
}

/* Without wakeups, the script polls the lock in hundreds of rounds. */
static void await_lasting_lock(bool has_wakeups)
{
    fixture_t fixture;
    open_fixture(&fixture);
    server_on(&fixture.site, 1)->store->node->version.features &= ~((uint64_t)!has_wakeups << CAKE__FEATURE_WAKEUPS);
    lock_key(&fixture, 3, fixture.far, 12000);
    test_pipeline_t *pipeline = new_pipeline(&fixture.site);
    queue_command(pipeline, "PUBLISH news 1");
    queue_script(&fixture, pipeline, "R('INCR',own) R('INCR',own) R('INCR',far)");
    for (start_pipeline(pipeline); !pipeline->is_done; wait_ms(&fixture.site.test, 10))
        assert_null(consistent_of(&fixture.site, 1)->sharding.exclusive_route);
    assert_replies(&fixture.site, pipeline, ":0;failed;");
    wait_ms(&fixture.site.test, 2000);
    close_fixture(&fixture);
}

static void a_lock_that_stays_is_not_blamed_on_the_script(void **state)
{
    await_lasting_lock(true);
    await_lasting_lock(false);
}

/* The script needs a round for each link of the chain, and would finish in time if it had not waited for the lock. */
static void a_long_wait_for_a_lock_is_not_blamed_on_the_script(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "for i=1,150 do R('HSET',own,i,i) R('HSET',other,i,i+1) end return 1", ":1;");
    move_nodes_apart(&fixture.site);
    lock_key(&fixture, 3, fixture.far, 7000);
    test_pipeline_t *pipeline = new_pipeline(&fixture.site);
    queue_command(pipeline, "PUBLISH news 1");
    queue_script(&fixture, pipeline, "local i=R('GET',far) or 1 while i do i=R('HGET',other,R('HGET',own,i) or 0) end");
    assert_replies(&fixture.site, pipeline, ":0;failed;");
    close_fixture(&fixture);
}

/* ---- Limits ------------------------------------------------------------------------------------------------------ */

static void a_full_shard_rejects_the_whole_script(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "return R('SETRANGE',far,200000,'x')", ":200001;");
    for (int id = 1; id <= NODES; id++)
        shard_led_by(&fixture.site, 3, id)->runner->defaults[CAKE__SETTING_MAX_MEMORY] = 100000;
    assert_script(&fixture, "R('INCR',own) return R('INCR',other)", "-OOM command not allowed when used memor;");
    assert_script(&fixture, "if R('EXISTS',far)==0 then R('INCR',other) end return R('EXISTS',own)", ":0;");
    move_nodes_apart(&fixture.site);
    assert_script(&fixture, "if R('EXISTS',far)==0 then R('INCR',other) end for i=1,90 do R('GET',own) R('GET',i) end",
                  "$-1;");
    assert_in_range(fixture.rounds, 2, 3);
    assert_script(&fixture, "R('INCR',other) R('DEL',far) return R('INCR',own)", ":1;");
    close_fixture(&fixture);
}

static void a_script_that_alternates_between_keys_needs_little_memory(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    test_pipeline_t *pipeline =
        start_script(&fixture, "for i=1,9000 do R('GET','{'..own..'}'..string.rep(i%2,1000)) end return 1");
    for (; !pipeline->is_done; wait_ms(&fixture.site.test, 1))
        assert_in_range(state_on(&fixture, 2)->invocation.keys.len, 0, 5u << 20);
    assert_replies(&fixture.site, pipeline, ":1;");
    close_fixture(&fixture);
}

static void an_older_node_and_the_cluster_port_still_reply_crossslot(void **state)
{
    static const char error[] = "-CROSSSLOT a script or SORT has used a k;";
    fixture_t fixture;
    open_fixture(&fixture);
    test_pipeline_t *pipeline = new_pipeline(&fixture.site);
    pipeline->item.has_one_db = true;
    queue_script(&fixture, pipeline, "return R('INCR',far)");
    assert_replies(&fixture.site, pipeline, error);
    consistent_of(&fixture.site, 1)->store->node->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_CROSS_SHARD);
    assert_script(&fixture, "return R('INCR',far)", error);
    close_fixture(&fixture);
}

static void a_node_that_is_down_with_an_unknown_version_causes_no_error(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    cake_store_t *store = consistent_of(&fixture.site, 1)->store;
    cluster_cut_off(&fixture.site.test.voting.cluster, 3, true);
    wait_ms(&fixture.site.test, 10000);
    cake__peer_find(store, 3)->version = (cake__version_t){0};
    assert_false(cake__store_understands(store, CAKE__FEATURE_CROSS_SHARD));
    assert_script(&fixture, "return R('INCR',far)", ":1;");
    test_close(&fixture.site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(independent_calls_share_a_round),
        cmocka_unit_test(a_loop_that_pops_needs_few_rounds),
        cmocka_unit_test(a_long_script_guesses_on_a_worker),
        cmocka_unit_test(a_guess_on_a_worker_has_a_budget),
        cmocka_unit_test(guesses_resume_when_a_shard_has_a_leader_again),
        cmocka_unit_test(a_command_moves_only_the_members_that_it_needs),
        cmocka_unit_test(moves_on_the_same_keys_share_their_rounds),
        cmocka_unit_test(a_move_to_another_type_changes_nothing),
        cmocka_unit_test(a_user_needs_no_right_to_the_steps_of_a_command),
        cmocka_unit_test(a_rejected_read_of_a_foreign_stream_is_not_empty),
        cmocka_unit_test(a_check_that_has_succeeded_is_guessed_to_succeed_again),
        cmocka_unit_test(a_script_that_stops_after_a_guess_is_not_prepared),
        cmocka_unit_test(the_end_of_a_transaction_shares_the_entries_of_the_next_one),
        cmocka_unit_test(the_commit_of_a_message_is_not_delayed),
        cmocka_unit_test(each_run_draws_the_same_random_numbers),
        cmocka_unit_test(a_guess_can_neither_loop_nor_fail),
        cmocka_unit_test(a_script_keeps_its_writes_after_an_error),
        cmocka_unit_test(the_host_commits_only_the_prepared_calls),
        cmocka_unit_test(a_read_sees_one_moment),
        cmocka_unit_test(a_pinned_key_holds_back_writers_but_not_readers),
        cmocka_unit_test(scripts_with_opposite_orders_all_finish),
        cmocka_unit_test(a_pipeline_orders_undeclared_keys),
        cmocka_unit_test(a_known_script_that_begins_to_roam_still_runs),
        cmocka_unit_test(a_script_with_keys_in_several_slots_reports_its_undeclared_key),
        cmocka_unit_test(a_script_publishes_on_the_shard_of_its_key),
        cmocka_unit_test(woken_clients_keep_their_order),
        cmocka_unit_test(a_script_keeps_its_claims_when_it_changes_its_host),
        cmocka_unit_test(a_listing_in_a_script_waits_for_the_locks_of_its_host),
        cmocka_unit_test(a_script_that_waits_for_whole_shards_claims_them),
        cmocka_unit_test(a_guess_does_not_wait_for_a_lock),
        cmocka_unit_test(an_owner_skips_an_expensive_guess),
        cmocka_unit_test(a_failure_on_probed_results_is_not_final),
        cmocka_unit_test(a_long_read_gets_its_full_limits_under_locks),
        cmocka_unit_test(a_lock_that_stays_is_not_blamed_on_the_script),
        cmocka_unit_test(a_long_wait_for_a_lock_is_not_blamed_on_the_script),
        cmocka_unit_test(a_full_shard_rejects_the_whole_script),
        cmocka_unit_test(a_script_that_alternates_between_keys_needs_little_memory),
        cmocka_unit_test(an_older_node_and_the_cluster_port_still_reply_crossslot),
        cmocka_unit_test(a_node_that_is_down_with_an_unknown_version_causes_no_error),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
