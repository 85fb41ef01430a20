/* These tests play the coordinator of a two-phase commit. Database 1 is not sharded, so the home group owns it. */
#include "resp/commands/cursors.h"
#include "resp/modes/consistent/routing/route.h"
#include "resp/modes/consistent/site_test.h"

#define ID        7u
#define LOCKED_MS 60000u
#define DBSIZE    "*1\r\n$6\r\nDBSIZE\r\n"
#define FLUSHDB   "*1\r\n$7\r\nFLUSHDB\r\n"
#define SET       "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n"

typedef struct {
    cake__shard_t *shard;
    cake__envelope_t envelope;
    cake__item_t item;
    cake_post_t post;
    bool is_done;
    cake__shard_verdict_t verdict;
    pipeline_t result;
} call_t;

static void keep_verdict(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    call_t *call = arg;
    call->is_done = true;
    call->verdict = err == 0 ? *verdict : (cake__shard_verdict_t){CAKE__REFUSED_FAILED};
    if (err == 0 && verdict->result.len > 0)
        keep_result(0, verdict->result, &call->result);
}

static void submit_call(void *arg)
{
    call_t *call = arg;
    assert_int_equal(cake__shard_send(call->shard, &call->envelope, &call->item, keep_verdict, NULL, call), 0);
}

/* The item is a transaction with one command, or with none if the command is empty. */
static void start_call(call_t *call, cake__shard_t *shard, cake__envelope_t envelope, const char *command)
{
    cake_env_t *env = shard->consistent->store->env;
    *call = (call_t){shard,
                     envelope,
                     {CAKE__ITEM_TRANSACTION, .db = 1, .protocol = 2, .count = *command != 0, .body = S(command)},
                     {.fn = submit_call, .arg = call}};
    env->ops->post(env, &call->post);
}

static cake__shard_verdict_t call_home(site_t *site, cake__envelope_t envelope, const char *command)
{
    call_t call;
    start_call(&call, &server_on(site, 1)->consistent.home, envelope, command);
    while (!call.is_done)
        wait_ms(&site->test, 1);
    return call.verdict;
}

static cake__envelope_t prepare(uint64_t id, uint16_t decider)
{
    return (cake__envelope_t){CAKE__VERB_PREPARE, .peer = decider, .id = id, .patience_ms = LOCKED_MS};
}

/* Returns the shard that node 1 leads. That node also leads the home group. */
static cake__shard_t *open_sharded_site(site_t *site)
{
    *site = (site_t){.is_sharded = true, .has_second_db = true};
    open_site(site);
    wait_ms(&site->test, 10000);
    lead_from(site, 1);
    wait_ms(&site->test, 3000);
    CAKE__SHARDS_FOR_EACH(shard, &server_on(site, 1)->consistent.sharding)
    {
        if (shard->number != CAKE__HOME && cake__executor_leader(&shard->executor) == 1)
            return shard;
    }
    fail();
    return NULL;
}

static void stall_followers(site_t *site, bool is_stalled)
{
    site->test.nodes[2].wal.refusing.err = site->test.nodes[3].wal.refusing.err = is_stalled ? CAKE_EIO : 0;
}

static void an_uncommitted_decision_does_not_reach_the_other_shards(void **state)
{
    site_t site;
    call_t decision;
    cake__shard_t *decider = open_sharded_site(&site);
    const cake__shard_state_t *home = &server_on(&site, 1)->consistent.home.runner->shard_state;
    assert_int_equal(call_home(&site, prepare(ID, decider->number), SET).refusal, CAKE__ACCEPTED);
    stall_followers(&site, true);
    start_call(&decision, decider,
               (cake__envelope_t){CAKE__VERB_DECIDE, .id = ID, .fence = decider->fence, .data = {"\0\0", 2}}, "");
    wait_ms(&site.test, 4500);
    assert_int_equal(cake__records_count(decider->runner->shard_state.dataset, CAKE__COMMIT_RECORDS), 1);
    assert_true(home->prepared_by_id.count == 1 && cake__list_is_empty(&decider->consistent->sharding.routes));

    stall_followers(&site, false);
    wait_ms(&site.test, 15000);
    assert_int_equal(dataset_on(&site, 1)->dbs[1]->objects.count, 1);
    test_close(&site.test);
}

/* The commit would otherwise delete a key that another client has written since. DBSIZE deletes expired keys. */
static void a_prepared_command_on_a_whole_database_locks_the_shard(void **state)
{
    static const char *const commands[] = {FLUSHDB, DBSIZE};
    const cake__envelope_t run = {CAKE__VERB_RUN}, abort = {CAKE__VERB_ABORT, .id = ID};
    site_t site;
    (void)open_sharded_site(&site);
    for (size_t i = 0; i < CAKE_COUNT_OF(commands); i++) {
        assert_int_equal(call_home(&site, prepare(ID, CAKE__HOME), commands[i]).refusal, CAKE__ACCEPTED);
        assert_int_equal(call_home(&site, run, SET).refusal, CAKE__REFUSED_LOCKED);
        assert_true(call_home(&site, abort, "").held_locks);
        assert_int_equal(call_home(&site, run, SET).refusal, CAKE__ACCEPTED);
    }

    /* The route that waits for the lock of the shard comes before the transactions that lock keys. */
    cake__envelope_t waiting = prepare(ID + 2, CAKE__HOME);
    waiting.route = 1;
    assert_int_equal(call_home(&site, prepare(ID, CAKE__HOME), SET).refusal, CAKE__ACCEPTED);
    assert_int_equal(call_home(&site, waiting, FLUSHDB).refusal, CAKE__REFUSED_LOCKED);
    assert_true(call_home(&site, abort, "").held_locks);
    assert_int_equal(call_home(&site, prepare(ID, CAKE__HOME), SET).refusal, CAKE__REFUSED_LOCKED);
    assert_int_equal(call_home(&site, waiting, FLUSHDB).refusal, CAKE__ACCEPTED);
    test_close(&site.test);
}

/* Snapshots store the effects of a prepared transaction, and version 0.4.0 cannot apply the effect COPY. */
static void a_prepared_copy_contains_its_value(void **state)
{
    site_t site;
    (void)open_sharded_site(&site);
    cake__runner_t *runner = server_on(&site, 1)->consistent.home.runner;
    assert_int_equal(call_home(&site, (cake__envelope_t){CAKE__VERB_RUN}, "SETBIT a 800000 1\r\n").refusal,
                     CAKE__ACCEPTED);
    assert_int_equal(call_home(&site, prepare(ID, CAKE__HOME), "COPY a b\r\n").refusal, CAKE__ACCEPTED);
    assert_in_range(cake__shard_state_prepared_effects(runner, ID).len, 100000, 100100);
    test_close(&site.test);
}

static void a_catalog_omits_the_values_that_have_not_changed(void **state)
{
    site_t site;
    (void)open_sharded_site(&site);
    const cake__shard_verdict_t whole = call_home(&site, (cake__envelope_t){CAKE__VERB_GET_CATALOG}, "");
    const cake__envelope_t changes = {CAKE__VERB_GET_CATALOG, .base_version = whole.version};
    assert_in_range(call_home(&site, changes, "").data.len, 1, whole.data.len - 1);
    test_close(&site.test);
}

static void fail_on_pause(int err, void *arg)
{
    fail();
}

static void the_moves_cannot_be_paused_before_all_nodes_know_shards(void **state)
{
    site_t site = {0};
    open_site(&site);
    cake__resp_server_t *server = server_on(&site, 1);
    server->store->node->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_SHARDS);
    assert_int_equal(cake_redis_pause_moves_async((cake_redis_t *)server, true, fail_on_pause, NULL), CAKE_EVERSION);
    test_close(&site.test);
}

static void keep_pause_result(int err, void *result)
{
    *(int *)result = err;
}

static void a_pause_waits_until_a_new_home_group_has_settled(void **state)
{
    site_t site = {.is_sharded = true};
    int result = 1;
    voting_open(&site.test.voting, NODES);
    for (int id = 1; id <= NODES; id++)
        open_redis(&site, id);
    int leader = 1;
    for (int turn = 0; server_on(&site, leader)->consistent.home.runner->shard_state.unsettled_ms == 0; turn++) {
        assert_true(turn < 30000);
        leader = turn % NODES + 1;
        if (leader == 1)
            wait_ms(&site.test, 1);
    }
    assert_int_equal(cake_redis_pause_moves_async(site.redis[leader], true, keep_pause_result, &result), 0);
    wait_ms(&site.test, 10000);
    assert_int_equal(result, 0);
    assert_true(server_on(&site, 2)->consistent.sharding.plan.is_paused);
    test_close(&site.test);
}

static void a_new_key_fails_the_validation_of_a_listing(void **state)
{
    const cake__envelope_t run = {CAKE__VERB_RUN};
    site_t site;
    (void)open_sharded_site(&site);
    const cake__envelope_t validate = {CAKE__VERB_VALIDATE, .version = call_home(&site, run, DBSIZE).version};
    assert_int_equal(call_home(&site, validate, DBSIZE).refusal, CAKE__ACCEPTED);
    assert_int_equal(call_home(&site, run, SET).refusal, CAKE__ACCEPTED);
    assert_int_equal(call_home(&site, validate, DBSIZE).refusal, CAKE__REFUSED_CHANGED);
    test_close(&site.test);
}

/* A unit that fails, for example without memory, may not have reached the key that has changed. */
static void a_failed_second_round_validates_nothing(void **state)
{
    static const char failing[] = "*3\r\n$4\r\nEVAL\r\n$24\r\nredis.call('MOVE','k',0)\r\n$1\r\n0\r\n";
    const cake__envelope_t validate = {CAKE__VERB_VALIDATE, .version = UINT64_MAX};
    site_t site;
    (void)open_sharded_site(&site);
    assert_int_equal(call_home(&site, validate, failing).refusal, CAKE__REFUSED_CHANGED);
    test_close(&site.test);
}

/* RENAME sends the reply on to the decider, which may take longer than the usual patience. */
static void a_lock_lasts_longer_if_the_reply_is_large(void **state)
{
    site_t site;
    cake__envelope_t envelope = prepare(ID, open_sharded_site(&site)->number);
    const cake__shard_state_t *home = &server_on(&site, 1)->consistent.home.runner->shard_state;
    envelope.patience_ms = 1;
    (void)call_home(&site, (cake__envelope_t){CAKE__VERB_RUN},
                    "*4\r\n$8\r\nSETRANGE\r\n$1\r\nk\r\n$7\r\n4000000\r\n$1\r\nv\r\n");
    assert_int_equal(call_home(&site, envelope, "*2\r\n$3\r\nGET\r\n$1\r\nk\r\n").refusal, CAKE__ACCEPTED);
    wait_ms(&site.test, 700);
    assert_int_equal(home->prepared_by_id.count, 1);
    wait_ms(&site.test, 2000);
    assert_int_equal(home->prepared_by_id.count, 0);
    test_close(&site.test);
}

/* The client may already have the reply of the transaction. */
static void a_listing_waits_for_prepared_writes(void **state)
{
    site_t site;
    (void)open_sharded_site(&site);
    assert_int_equal(call_home(&site, prepare(ID, CAKE__HOME), SET).refusal, CAKE__ACCEPTED);
    assert_int_equal(call_home(&site, (cake__envelope_t){CAKE__VERB_RUN}, DBSIZE).refusal, CAKE__REFUSED_LOCKED);
    test_close(&site.test);
}

/* The route compares the cursors of all its parts, and the other parts may have run while the database was sharded. */
static void a_part_of_a_scan_has_a_shared_cursor_even_if_the_database_is_unsharded(void **state)
{
    cake__bucket_set_t all;
    site_t site;
    call_t scan;
    memset(&all, UINT8_MAX, sizeof all);
    (void)open_sharded_site(&site);
    const cake__envelope_t run = {CAKE__VERB_RUN, .dbs = 2, .sets = {&all, sizeof all}};
    (void)call_home(&site, run, SET);
    (void)call_home(&site, run, "*3\r\n$3\r\nSET\r\n$1\r\nl\r\n$1\r\nv\r\n");
    start_call(&scan, &server_on(&site, 1)->consistent.home, run,
               "*4\r\n$4\r\nSCAN\r\n$1\r\n0\r\n$5\r\nCOUNT\r\n$1\r\n1\r\n");
    while (!scan.is_done)
        wait_ms(&site.test, 1);
    const char *cursor = strchr(strchr(scan.result.reply, '$'), '\n');
    assert_int_not_equal(cake__shared_cursor_hash(strtoull(cursor, NULL, 10)), 0);
    test_close(&site.test);
}

static void unlock_shards(int err, cake__routing_t *lock, void *arg)
{
    ((call_t *)arg)->is_done = true;
    if (lock != NULL)
        cake__shards_unlock(lock, unlock_shards, arg);
}

static void lock_shards(void *arg)
{
    const call_t *call = arg;
    assert_int_equal(cake__shards_lock(call->shard->consistent, LOCKED_MS, unlock_shards, arg), 0);
}

/* The holder of the lock in the home group may need the other shard next. */
static void a_transaction_gives_up_its_locks_while_it_waits(void **state)
{
    site_t site;
    cake__shard_t *higher = open_sharded_site(&site);
    cake_env_t *env = higher->consistent->store->env;
    call_t lock = {higher, .post = {.fn = lock_shards, .arg = &lock}};
    assert_int_equal(call_home(&site, prepare(ID, CAKE__HOME), SET).refusal, CAKE__ACCEPTED);
    env->ops->post(env, &lock.post);
    wait_ms(&site.test, 500);
    assert_true(!lock.is_done && higher->runner->shard_state.shard_lock == NULL);
    assert_true(call_home(&site, (cake__envelope_t){CAKE__VERB_ABORT, .id = ID}, "").held_locks);
    wait_ms(&site.test, 1000);
    assert_true(lock.is_done);
    test_close(&site.test);
}

/* The source has unlocked the bucket after the verdict of RESOLVE, and serves it again. */
static void a_move_cannot_commit_after_it_was_reported_as_aborted(void **state)
{
    const cake__bucket_set_t buckets = {{1}};
    const cake__envelope_t open = {CAKE__VERB_OPEN, .id = ID, .dbs = 1, .sets = {&buckets, sizeof buckets}};
    site_t site;
    (void)open_sharded_site(&site);
    const cake__shard_verdict_t opened = call_home(&site, open, "");
    const cake__envelope_t take = {CAKE__VERB_TAKE, .id = ID, .fence = opened.fence, .epoch = 9};
    assert_int_equal(opened.refusal, CAKE__ACCEPTED);
    assert_false(
        call_home(&site, (cake__envelope_t){CAKE__VERB_RESOLVE, .id = ID, .fence = opened.fence}, "").has_committed);
    assert_int_equal(call_home(&site, take, "").refusal, CAKE__REFUSED_FENCED);
    test_close(&site.test);
}

static bool is_taking(void *shard)
{
    return ((const cake__shard_t *)shard)->mover.verb == CAKE__VERB_TAKE;
}

static bool is_unlocked(void *shard)
{
    return ((const cake__shard_t *)shard)->runner->shard_state.bucket_lock == NULL;
}

/* The target may still commit the move, and both shards would then own the buckets. */
static void the_source_stays_locked_if_the_outcome_of_a_move_is_unknown(void **state)
{
    site_t site;
    call_t order;
    cake__shard_t *source = open_sharded_site(&site);
    const cake__bucket_set_t buckets = cake__buckets_of(&source->runner->shard_state.maps, 0, source->number);
    source->mover.verb = CAKE__VERB_RUN;
    start_call(&order, source, (cake__envelope_t){CAKE__VERB_SURVEY, .dbs = 1, .sets = {&buckets, sizeof buckets}}, "");
    assert_true(cake__world_run_until(site.test.voting.cluster.world, is_taking, source, CAKE_NEVER));
    stall_followers(&site, true);
    wait_ms(&site.test, source->consistent->groups->options.timeout_ms + 500);
    assert_true(source->mover.has_ended);

    stall_followers(&site, false);
    assert_true(cake__world_run_until(site.test.voting.cluster.world, is_unlocked, source, CAKE_NEVER));
    assert_true(cake__shard_state_owns_all(&source->consistent->home.runner->shard_state, 0, &buckets));
    assert_false(cake__shard_state_owns_all(&source->runner->shard_state, 0, &buckets));
    test_close(&site.test);
}

/* The test plays a mover that fails after it has sealed the buckets. */
static void a_move_without_its_mover_unlocks_after_the_usual_patience(void **state)
{
    site_t site;
    call_t call;
    cake__shard_t *source = open_sharded_site(&site);
    const cake__bucket_set_t buckets = cake__buckets_of(&source->runner->shard_state.maps, 0, source->number);
    const cake__envelope_t steps[] = {{CAKE__VERB_PULL, .id = ID, .dbs = 1, .sets = {&buckets, sizeof buckets}},
                                      {CAKE__VERB_SEAL, .id = ID, .patience_ms = LOCKED_MS}};
    for (size_t i = 0; i < CAKE_COUNT_OF(steps); i++) {
        start_call(&call, source, steps[i], "");
        while (!call.is_done)
            wait_ms(&site.test, 1);
    }
    assert_false(is_unlocked(source));
    wait_ms(&site.test, 2 * CAKE__LOCK_PATIENCE_MS);
    assert_true(is_unlocked(source));
    test_close(&site.test);
}

static size_t count_locks(const site_t *site, int id)
{
    return cake__records_count(dataset_on(site, id), CAKE__PREPARED_RECORDS);
}

/* Node 1 is the leader and the coordinator. The pause of node 2 keeps the others from electing a leader until the locks
 * are overdue. A command waits for 10 seconds, so it would fail if the new leader began its own 4 seconds. */
static void overlapping_pauses_do_not_restart_the_patience_of_a_lock(void **state)
{
    enum { LONGEST_MS = 4000 };
    static const uint64_t ids[] = {0x0301, 0x0203, 0x0102};
    site_t site;
    const uint16_t decider = open_sharded_site(&site)->number;
    cake__world_t *world = site.test.voting.cluster.world;
    for (size_t i = 0; i < CAKE_COUNT_OF(ids); i++) {
        char set[64];
        cake__envelope_t envelope = prepare(ids[i], decider);
        envelope.patience_ms = LONGEST_MS;
        (void)snprintf(set, sizeof set, "*3\r\n$3\r\nSET\r\n$1\r\n%zu\r\n$1\r\nv\r\n", i);
        assert_int_equal(call_home(&site, envelope, set).refusal, CAKE__ACCEPTED);
    }
    assert_int_equal(call_home(&site, prepare(ID, decider), SET).refusal, CAKE__ACCEPTED);
    wait_ms(&site.test, 500);
    cake__host_pause(cake__world_host(world, 1));
    cake__host_pause(cake__world_host(world, 2));
    wait_ms(&site.test, LONGEST_MS);
    assert_int_equal(count_locks(&site, 3), CAKE_COUNT_OF(ids) + 1);

    cake__host_resume(cake__world_host(world, 2));
    wait_ms(&site.test, LONGEST_MS - 500);
    assert_int_equal(count_locks(&site, 3), 1); /* The last lock is not overdue. */
    cake__host_resume(cake__world_host(world, 1));
    test_close(&site.test);
}

/* No coordinator or mover sends these envelopes. */
static void envelopes_that_would_break_an_invariant_are_refused(void **state)
{
    static const char catalog[] = "\013shard/state\001\001\000";
    const cake__envelope_t envelopes[] = {
        prepare(ID, CAKE__HOME),
        {CAKE__VERB_RESOLVE, .id = ID, .fence = UINT64_MAX},
        {CAKE__VERB_PULL},
        {CAKE__VERB_STAGE},
        {CAKE__VERB_TAKE},
        {CAKE__VERB_PUT_CATALOG, .version = UINT64_MAX, .data = {catalog, sizeof catalog - 1}}};
    site_t site;
    (void)open_sharded_site(&site);
    assert_int_equal(call_home(&site, prepare(ID, CAKE__HOME), SET).refusal, CAKE__ACCEPTED);
    for (size_t i = 0; i < CAKE_COUNT_OF(envelopes); i++)
        assert_int_not_equal(call_home(&site, envelopes[i], "").refusal, CAKE__ACCEPTED);
    test_close(&site.test);
}

/* The allocator may give a rebuilt dataset the address of its predecessor. */
static void a_shard_state_does_not_describe_a_new_dataset_at_the_same_address(void **state)
{
    cake__dataset_t *dataset = cake__dataset_new(&cake__libc_alloc);
    const cake__shard_state_t shard_state = {.is_valid = true, .dataset = dataset, .version = dataset->version};
    assert_false(cake__shard_state_is_current(&shard_state, dataset));
    cake__dataset_free(dataset);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_uncommitted_decision_does_not_reach_the_other_shards),
        cmocka_unit_test(a_prepared_command_on_a_whole_database_locks_the_shard),
        cmocka_unit_test(a_prepared_copy_contains_its_value),
        cmocka_unit_test(a_catalog_omits_the_values_that_have_not_changed),
        cmocka_unit_test(the_moves_cannot_be_paused_before_all_nodes_know_shards),
        cmocka_unit_test(a_pause_waits_until_a_new_home_group_has_settled),
        cmocka_unit_test(a_new_key_fails_the_validation_of_a_listing),
        cmocka_unit_test(a_failed_second_round_validates_nothing),
        cmocka_unit_test(a_lock_lasts_longer_if_the_reply_is_large),
        cmocka_unit_test(a_listing_waits_for_prepared_writes),
        cmocka_unit_test(a_part_of_a_scan_has_a_shared_cursor_even_if_the_database_is_unsharded),
        cmocka_unit_test(a_transaction_gives_up_its_locks_while_it_waits),
        cmocka_unit_test(a_move_cannot_commit_after_it_was_reported_as_aborted),
        cmocka_unit_test(the_source_stays_locked_if_the_outcome_of_a_move_is_unknown),
        cmocka_unit_test(a_move_without_its_mover_unlocks_after_the_usual_patience),
        cmocka_unit_test(overlapping_pauses_do_not_restart_the_patience_of_a_lock),
        cmocka_unit_test(envelopes_that_would_break_an_invariant_are_refused),
        cmocka_unit_test(a_shard_state_does_not_describe_a_new_dataset_at_the_same_address),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
