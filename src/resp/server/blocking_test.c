/* These tests check which blocked clients a change wakes and serves. They count wake-ups, and measure no time.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/server/scene_test.h"
#include "resp/modes/consistent/site_test.h"

#define WORKERS_MAX 24u
#define READ_GROUP  "XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS s >"

/* Node 1 leads. Database 0 is consistent, and database 1 is a cache. */
typedef struct {
    site_t base;
    client_t producer;
    client_t workers[WORKERS_MAX];
    size_t count;
    uint64_t wakeups; /* All nodes had woken this many clients before the latest change. */
} shop_t;

static cluster_t *cluster_of(shop_t *shop)
{
    return &shop->base.test.voting.cluster;
}

static void settle(shop_t *shop)
{
    wait_ms(&shop->base.test, 300);
}

static int open_shop(void **state)
{
    shop_t *shop = *state = calloc(1, sizeof *shop);
    open_led_site(&shop->base);
    for (int id = 1; id <= NODES; id++)
        assert_reply(&shop->base, id, "SET session 1\r\n", OK);
    client_open(&shop->producer, cluster_of(shop), 1);
    return 0;
}

static int close_shop(void **state)
{
    shop_t *shop = *state;
    client_close(&shop->producer);
    for (size_t i = 0; i < shop->count; i++)
        client_close(&shop->workers[i]);
    test_close(&shop->base.test);
    free(shop);
    return 0;
}

static void run(shop_t *shop, client_t *client, const char *commands)
{
    char lines[256];
    (void)snprintf(lines, sizeof lines, "%s\r\n", commands);
    say(client, lines);
    settle(shop);
}

static void add_workers(shop_t *shop, int id, size_t count, const char *command)
{
    while (count-- > 0) {
        assert_true(shop->count < WORKERS_MAX);
        client_t *worker = &shop->workers[shop->count++];
        client_open(worker, cluster_of(shop), id);
        run(shop, worker, command);
        cake__buf_clear(&worker->in);
    }
}

static uint64_t count_wakeups(const shop_t *shop)
{
    uint64_t count = 0;
    for (int id = 1; id <= NODES; id++)
        count += server_on(&shop->base, id)->context.waiters.wakeups;
    return count - shop->wakeups;
}

static void change(shop_t *shop, const char *commands)
{
    shop->wakeups += count_wakeups(shop);
    run(shop, &shop->producer, commands);
}

/* The pattern has a character for each worker: "x" for a new reply, "E" for a new error, and "." for silence. */
static void assert_served(shop_t *shop, const char *pattern)
{
    char served[WORKERS_MAX + 1] = "";
    for (size_t i = 0; i < shop->count; i++) {
        cake__buf_t *in = &shop->workers[i].in;
        served[i] = (char)(in->len == 0 ? '.' : in->data[0] == '-' ? 'E' : 'x');
        cake__buf_clear(in);
    }
    assert_string_equal(served, pattern);
}

static void assert_wakes(shop_t *shop, const char *commands, uint64_t wakeups, const char *pattern)
{
    change(shop, commands);
    assert_served(shop, pattern);
    assert_int_equal(count_wakeups(shop), wakeups);
}

static void assert_serves(shop_t *shop, const char *commands, const char *pattern)
{
    change(shop, commands);
    assert_served(shop, pattern);
}

/* ---- How many clients wake --------------------------------------------------------------------------------------- */

/* The next command of the producer then follows a commit closely. */
static void write_just_before(shop_t *shop)
{
    cake__buf_clear(&shop->producer.in);
    say(&shop->producer, "INCR count\r\n");
    while (shop->producer.in.len == 0)
        cake__world_run_for(cluster_of(shop)->world, CAKE_NS_PER_MS / 10);
}

static void a_push_and_its_pop_share_a_log_entry(void **state)
{
    shop_t *shop = *state;
    const cake__raft_log_t *log = &server_on(&shop->base, 1)->consistent.home.executor.group->replica->raft.log;
    add_workers(shop, 1, 2, "BLPOP q 0");
    add_workers(shop, 1, 3, "BLPOP other 0");
    const uint64_t last = log->last;
    write_just_before(shop);
    assert_wakes(shop, "RPUSH q a", 1, "x....");
    write_just_before(shop);
    assert_wakes(shop, "MULTI\r\nSADD queues other\r\nRPUSH other a\r\nEXEC", 1, "..x..");
    assert_int_equal(log->last, last + 4);
    write_just_before(shop);
    assert_serves(shop, "MULTI\r\nRPUSH other a\r\nLPOP other\r\nEXEC", ".....");
    write_just_before(shop);
    assert_serves(shop, "RPUSH other a b\r\nLPOP other", "...xx");
    add_workers(shop, 1, 1, "BLPOP twice twice 0");
    add_workers(shop, 1, 1, "BLPOP twice 0");
    write_just_before(shop);
    assert_serves(shop, "RPUSH twice a b", ".....xx");
}

static void a_push_during_an_outage_keeps_its_element_from_a_client_that_leaves(void **state)
{
    shop_t *shop = *state;
    add_workers(shop, 1, 1, "BLPOP q 0");
    for (int id = 2; id <= NODES; id++)
        cake__host_pause(cluster_of(shop)->members[id].host);
    change(shop, "RPUSH q a");
    client_close(&shop->workers[0]);
    settle(shop);
    for (int id = 2; id <= NODES; id++)
        cake__host_resume(cluster_of(shop)->members[id].host);
    settle(shop);
    assert_reply(&shop->base, 1, "LLEN q\r\n", ":1\r\n");
}

static void a_push_wakes_one_client_for_each_element(void **state)
{
    add_workers(*state, 2, 6, "BRPOP jobs 0");
    assert_wakes(*state, "LPUSH jobs a", 1, "x.....");
    assert_wakes(*state, "LPUSH jobs a b c", 3, ".xxx..");
    assert_wakes(*state, "ZADD jobs 1 a\r\nDEL jobs\r\nSET jobs a\r\nDEL jobs\r\nLPUSH other a", 0, "......");
    assert_wakes(*state, "LPUSH jobs a b c", 2, "....xx");
}

static void idle_clients_are_never_woken(void **state)
{
    shop_t *shop = *state;
    add_workers(shop, 2, 2, "BRPOP jobs 0");
    const uint64_t requests = shop->base.test.nodes[2].groups->last_sequence;
    wait_ms(&shop->base.test, 61000);
    assert_int_equal(shop->base.test.nodes[2].groups->last_sequence, requests);
    assert_wakes(shop, "LPUSH jobs a", 1, "x.");
}

static void sorted_sets_and_counts_wake_as_many_as_they_serve(void **state)
{
    add_workers(*state, 2, 2, "BZPOPMIN z 0");
    add_workers(*state, 2, 2, "BZMPOP 0 2 y z MAX COUNT 2");
    add_workers(*state, 2, 3, "BLMPOP 0 1 jobs LEFT COUNT 3");
    assert_wakes(*state, "ZADD z 1 a", 1, "x......");
    assert_wakes(*state, "ZADD z 1 a 2 b 3 c", 2, ".xx....");
    assert_wakes(*state, "RPUSH jobs a b c d", 2, "....xx.");
}

static void a_move_wakes_the_next_stage_but_not_its_colleagues(void **state)
{
    add_workers(*state, 2, 3, "BLMOVE first second LEFT RIGHT 0");
    add_workers(*state, 3, 3, "BRPOPLPUSH second third 0");
    assert_wakes(*state, "RPUSH first a", 2, "x..x..");
}

/* The first delivery of each group costs one further attempt, because the node does not know the group's cursor yet. */
static void an_entry_wakes_one_consumer_of_each_group_and_every_reader(void **state)
{
    change(*state, "XGROUP CREATE s g $ MKSTREAM\r\nXGROUP CREATE s h $");
    add_workers(*state, 2, 4, READ_GROUP);
    add_workers(*state, 2, 4, "XREADGROUP GROUP h c BLOCK 0 STREAMS s >");
    assert_wakes(*state, "XADD s * f v", 4, "x...x...");
    add_workers(*state, 2, 3, "XREAD BLOCK 0 STREAMS s $");
    assert_wakes(*state, "XACK s g 0-1\r\nXGROUP CREATECONSUMER s g d", 0, "...........");
    assert_wakes(*state, "XADD s * f v\r\nXADD s * f v", 6, ".xx..x..xxx");
}

static void a_burst_is_served_in_one_round(void **state)
{
    shop_t *shop = *state;
    add_workers(shop, 2, 20, "BLPOP a b 0");
    const uint64_t requests = shop->base.test.nodes[2].groups->last_sequence;
    assert_wakes(shop, "RPUSH a 1 2 3 4 5 6 7 8\r\nRPUSH b 1 2 3 4 5 6 7 8", 16, "xxxxxxxxxxxxxxxx....");
    assert_in_range(shop->base.test.nodes[2].groups->last_sequence - requests, 1, 2);
}

/* ---- Changes other than pushes ----------------------------------------------------------------------------------- */

static void keys_that_arrive_whole_serve_the_first_clients(void **state)
{
    change(*state, "RPUSH spare a b c\r\nRPUSH moved a b c d e");
    add_workers(*state, 2, 20, "BLPOP jobs 0");
    assert_wakes(*state, "COPY spare jobs", 3, "xxx.................");
    assert_wakes(*state, "RENAME moved jobs", 7, "...xxxxx............");
    assert_wakes(*state, "FLUSHDB", 1, "....................");
}

/* The log has only a reference to the source of such a copy. */
static void a_large_copy_serves_all_clients(void **state)
{
    change(*state, "EVAL \"for i = 1, 3000 do redis.call('RPUSH', 'spare', i) end\" 0");
    add_workers(*state, 2, 3, "BLPOP jobs 0");
    assert_wakes(*state, "COPY spare jobs", 3, "xxx");
}

static void a_restored_list_serves_the_first_clients(void **state)
{
    add_workers(*state, 2, 4, "BLPOP jobs 0");
    assert_wakes(*state, "RPUSH spare a b\r\nEVAL \"redis.call('restore', 'jobs', 0, redis.call('dump', 'spare'))\" 0",
                 2, "xx..");
}

static void consumers_notice_a_moved_cursor_and_a_destroyed_group(void **state)
{
    change(*state, "XGROUP CREATE s g $ MKSTREAM");
    add_workers(*state, 2, 8, READ_GROUP);
    assert_serves(*state, "XADD s * f v\r\nXADD s * f v", "xx......");
    assert_serves(*state, "XGROUP SETID s g 0", "..xx....");
    assert_serves(*state, "XGROUP DESTROY s g", "....EEEE");
}

static void consumers_notice_that_their_key_is_gone(void **state)
{
    static const char *const changes[][2] = {
        {"DEL s", "EE"}, {"RENAME s t", "..EE"}, {"SET s v", "....EE"}, {"PEXPIRE s 1", "......EE"}};
    for (size_t i = 0; i < CAKE_COUNT_OF(changes); i++) {
        change(*state, "DEL s\r\nXGROUP CREATE s g $ MKSTREAM");
        add_workers(*state, 2, 2, READ_GROUP);
        assert_serves(*state, changes[i][0], changes[i][1]);
    }
}

static void clients_keep_their_order_under_a_new_leader(void **state)
{
    shop_t *shop = *state;
    add_workers(shop, 2, 4, "BLPOP jobs 0");
    cluster_cut_off(cluster_of(shop), 2, true);
    lead_from(&shop->base, 3);
    assert_serves(shop, "RPUSH jobs a b", "....");
    cluster_cut_off(cluster_of(shop), 2, false);
    wait_ms(&shop->base.test, 8000);
    assert_served(shop, "xx..");
}

/* ---- Woken clients that take nothing ----------------------------------------------------------------------------- */

static void a_client_that_fails_passes_its_element_on(void **state)
{
    change(*state, "SET string v");
    add_workers(*state, 2, 2, "BLMOVE jobs string LEFT LEFT 0");
    add_workers(*state, 2, 2, "BLPOP jobs 0");
    assert_wakes(*state, "RPUSH jobs a", 3, "EEx.");
}

static void a_client_that_is_served_from_another_key_passes_its_element_on(void **state)
{
    add_workers(*state, 2, 1, "BLPOP high low 0");
    add_workers(*state, 2, 2, "BLPOP low 0");
    assert_wakes(*state, "RPUSH low a\r\nRPUSH high b", 2, "xx.");
}

static void a_client_that_finds_nothing_keeps_its_place(void **state)
{
    add_workers(*state, 2, 3, "BLPOP jobs 0");
    assert_serves(*state, "MULTI\r\nRPUSH jobs a b\r\nDEL jobs\r\nEXEC", "...");
    assert_wakes(*state, "RPUSH jobs a", 1, "x..");
}

/* The pause holds the first client after it has been woken. */
static void wake_during_pause(shop_t *shop)
{
    add_workers(shop, 2, 3, "BLPOP jobs 0");
    add_workers(shop, 2, 1, "CLIENT PAUSE 3000 WRITE");
    assert_wakes(shop, "RPUSH jobs a", 1, "....");
}

static void a_woken_client_that_disconnects_passes_its_element_on(void **state)
{
    shop_t *shop = *state;
    wake_during_pause(shop);
    client_close(&shop->workers[0]);
    wait_ms(&shop->base.test, 4000);
    assert_served(shop, ".x..");
}

static void a_woken_client_that_is_unblocked_passes_its_element_on(void **state)
{
    shop_t *shop = *state;
    char command[64];
    wake_during_pause(shop);
    const cake__session_t *first =
        CAKE_CONTAINER_OF(server_on(&shop->base, 2)->context.sessions.next, cake__session_t, link);
    (void)snprintf(command, sizeof command, "CLIENT UNBLOCK %llu ERROR", (unsigned long long)first->id);
    run(shop, &shop->workers[3], command);
    wait_ms(&shop->base.test, 4000);
    assert_served(shop, "Ex.x");
}

static void an_unblocked_client_leaves_a_later_element_to_the_others(void **state)
{
    shop_t *shop = *state;
    char commands[64];
    add_workers(shop, 2, 2, "BLPOP jobs 0");
    const cake__session_t *second =
        CAKE_CONTAINER_OF(server_on(&shop->base, 2)->context.sessions.prev, cake__session_t, link);
    (void)snprintf(commands, sizeof commands, "CLIENT UNBLOCK %llu\r\nRPUSH jobs a", (unsigned long long)second->id);
    add_workers(shop, 2, 1, commands);
    assert_heard(&shop->workers[1], "*-1\r\n");
    assert_heard(&shop->workers[0], "*2\r\n$4\r\njobs\r\n$1\r\na\r\n");
}

static void a_pipelined_pop_yields_to_as_many_clients_as_were_pushed_for(void **state)
{
    shop_t *shop = *state;
    add_workers(shop, 1, 8, "BLPOP jobs 0");
    assert_serves(shop, "RPUSH jobs a b\r\nLPOP jobs", "xx......");
    assert_in_range(count_wakeups(shop), 2, 4);
}

/* The node has not heard of the push when the new command reaches the leader, because the push is not yet committed. */
static void arrive_after_push(shop_t *shop, const char *push, const char *command)
{
    shop->base.test.nodes[2].wal.refusing.err = shop->base.test.nodes[3].wal.refusing.err = CAKE_EIO;
    say(&shop->producer, push);
    wait_ms(&shop->base.test, 20);
    client_open(&shop->workers[shop->count], cluster_of(shop), 2);
    say(&shop->workers[shop->count++], command);
    wait_ms(&shop->base.test, 20);
}

static void commit_push(shop_t *shop)
{
    shop->base.test.nodes[2].wal.refusing.err = shop->base.test.nodes[3].wal.refusing.err = 0;
    wait_ms(&shop->base.test, 3000);
}

static void a_new_command_does_not_overtake_the_clients_of_its_node(void **state)
{
    change(*state, "XGROUP CREATE s g $ MKSTREAM");
    add_workers(*state, 2, 1, "BLPOP jobs 0");
    add_workers(*state, 2, 1, READ_GROUP);
    arrive_after_push(*state, "RPUSH jobs a\r\n", "BLPOP jobs 0\r\n");
    commit_push(*state);
    arrive_after_push(*state, "XADD s * f v\r\n", READ_GROUP "\r\n");
    commit_push(*state);
    assert_served(*state, "xx..");
    assert_serves(*state, "RPUSH jobs a\r\nXADD s * f v", "..xx");
}

static void a_new_command_gets_the_element_if_the_earlier_client_has_gone(void **state)
{
    shop_t *shop = *state;
    add_workers(shop, 2, 1, "BLPOP jobs 0");
    arrive_after_push(shop, "RPUSH jobs a\r\n", "BLPOP jobs 0\r\n");
    client_close(&shop->workers[0]);
    commit_push(shop);
    assert_served(shop, ".x");
}

static void invalid_commands_fail_while_other_clients_wait(void **state)
{
    static const char *const commands[] = {"BLMPOP 0 99 jobs LEFT",
                                           "BLMPOP 0 -1 jobs LEFT",
                                           "BLPOP jobs soon",
                                           "BLMPOP 0 1 jobs LEFT COUNT 0",
                                           "XREADGROUP GROUP g c BLOCK x STREAMS jobs >",
                                           "XREAD BLOCK 0 COUNT 1 jobs"};
    shop_t *shop = *state;
    add_workers(shop, 1, 1, "BLPOP jobs 0");
    for (size_t i = 0; i < CAKE_COUNT_OF(commands); i++)
        assert_contains(&shop->producer, commands[i], "-ERR ");
    assert_wakes(shop, "RPUSH jobs a", 1, "x");
}

/* ---- Several nodes ----------------------------------------------------------------------------------------------- */

static void assert_nodes_take_turns(shop_t *shop, size_t per_node, const char *add, const char *take)
{
    size_t jobs[NODES + 1] = {0};
    for (int id = 1; id <= NODES; id++)
        add_workers(shop, id, per_node, take);
    for (size_t job = 0; job < 30; job++) {
        change(shop, add);
        for (client_t *worker = shop->workers; worker < shop->workers + shop->count; worker++) {
            if (worker->in.len == 0)
                continue;
            jobs[worker->node]++;
            cake__buf_clear(&worker->in);
            run(shop, worker, take);
        }
    }
    for (int id = 1; id <= NODES; id++)
        assert_in_range(jobs[id], 9, 11);
}

static void nodes_with_one_worker_take_turns(void **state)
{
    assert_nodes_take_turns(*state, 1, "RPUSH jobs a", "BLPOP other jobs 0");
}

static void nodes_with_several_consumers_take_turns(void **state)
{
    change(*state, "XGROUP CREATE s g $ MKSTREAM");
    assert_nodes_take_turns(*state, 3, "XADD s * f v", READ_GROUP);
}

static void a_node_stops_deferring_to_a_node_whose_clients_have_gone(void **state)
{
    shop_t *shop = *state;
    add_workers(shop, 1, 4, "BLPOP jobs 0");
    add_workers(shop, 2, 1, "BLPOP jobs 0");
    client_close(&shop->workers[4]);
    assert_serves(shop, "RPUSH jobs a", "x....");
    assert_serves(shop, "RPUSH jobs a", ".x...");
    say(&shop->producer, "RPUSH jobs a\r\n");
    while (shop->workers[2].in.len == 0) {
        assert_true(cake__list_is_empty(&server_on(&shop->base, 1)->context.waiters.deferring));
        wait_ms(&shop->base.test, 1);
    }
}

/* ---- Caches ------------------------------------------------------------------------------------------------------ */

static scene_t *block_in_cache(void **state, const char *command)
{
    scene_t *scene = scene_open(state, 2);
    for (size_t i = 0; i < 6; i++) {
        say(scene_client(scene, 1), command);
        scene_pass(scene, 100);
    }
    return scene;
}

static void assert_first_are_served(scene_t *scene, size_t count)
{
    scene_pass(scene, 1000);
    for (size_t i = 0; i < 6; i++)
        assert_int_equal(scene->clients[i].in.len > 0, i < count);
}

static void a_push_to_a_cache_wakes_one_client_for_each_element(void **state)
{
    scene_t *scene = block_in_cache(state, "BLPOP jobs 0\r\n");
    assert_answer(scene_client(scene, 1), "RPUSH jobs a b\r\nLPOP jobs", ":2\r\n" NIL);
    assert_first_are_served(scene, 2);
    assert_answer(scene_client(scene, 2), "RPUSH jobs c", ":1\r\n");
    assert_first_are_served(scene, 3);
    assert_int_equal(scene_server(scene, 1)->context.waiters.wakeups, 3);
}

static bool has_woken_client(void *server)
{
    return ((const cake__resp_server_t *)server)->context.waiters.wakeups > 0;
}

/* The pop has used its token when its write fails, which leaves the element in the list. */
static void a_pop_that_cannot_be_written_passes_its_element_on(void **state)
{
    scene_t *scene = block_in_cache(state, "BZPOPMIN jobs 0\r\n");
    client_t *pauser = scene_client(scene, 1);
    assert_answer(pauser, "CLIENT PAUSE 10000 WRITE", OK);
    assert_answer(scene_client(scene, 2), "ZADD jobs 1 a", ":1\r\n");
    assert_true(cake__world_run_until(scene->cluster.world, has_woken_client, scene_server(scene, 1), CAKE_NEVER));
    scene_pass(scene, 100);
    scene->storages[1].err = CAKE_EIO;
    assert_answer(pauser, "CLIENT UNPAUSE", OK);
    assert_first_are_served(scene, 6);
    scene->storages[1].err = 0;
}

static int pause_reading(void *client)
{
    ((client_t *)client)->env->ops->stream_pause(((client_t *)client)->stream);
    return 0;
}

/* A client takes no turn while it has too many unread messages. */
static void a_client_that_does_not_read_passes_its_element_on(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *slow = scene_client(scene, 1), *next = scene_client(scene, 1), *producer = scene_client(scene, 1);
    say(slow, "HELLO 3\r\nSUBSCRIBE c\r\nBLPOP jobs 0\r\n");
    scene_pass(scene, 100);
    say(next, "BLPOP jobs 0\r\n");
    assert_int_equal(cake__run_on_loop(slow->env, pause_reading, slow), 0);
    for (size_t i = 0; i < 4; i++)
        assert_answer(producer, "EVAL \"return redis.call('publish', 'c', ('x'):rep(1e6))\" 0", ":1\r\n");
    assert_answer(producer, "RPUSH jobs a", ":1\r\n");
    assert_heard(next, "*2\r\n$4\r\njobs\r\n$1\r\na\r\n");
    assert_int_equal(scene_server(scene, 1)->context.by_id.count, 3);
}

#define IN_SHOP(test) cmocka_unit_test_setup_teardown(test, open_shop, close_shop)

int main(void)
{
    const struct CMUnitTest tests[] = {
        IN_SHOP(a_push_and_its_pop_share_a_log_entry),
        IN_SHOP(a_push_during_an_outage_keeps_its_element_from_a_client_that_leaves),
        IN_SHOP(a_push_wakes_one_client_for_each_element),
        IN_SHOP(idle_clients_are_never_woken),
        IN_SHOP(sorted_sets_and_counts_wake_as_many_as_they_serve),
        IN_SHOP(a_move_wakes_the_next_stage_but_not_its_colleagues),
        IN_SHOP(an_entry_wakes_one_consumer_of_each_group_and_every_reader),
        IN_SHOP(a_burst_is_served_in_one_round),
        IN_SHOP(keys_that_arrive_whole_serve_the_first_clients),
        IN_SHOP(a_large_copy_serves_all_clients),
        IN_SHOP(a_restored_list_serves_the_first_clients),
        IN_SHOP(consumers_notice_a_moved_cursor_and_a_destroyed_group),
        IN_SHOP(consumers_notice_that_their_key_is_gone),
        IN_SHOP(clients_keep_their_order_under_a_new_leader),
        IN_SHOP(a_client_that_fails_passes_its_element_on),
        IN_SHOP(a_client_that_is_served_from_another_key_passes_its_element_on),
        IN_SHOP(a_client_that_finds_nothing_keeps_its_place),
        IN_SHOP(a_woken_client_that_disconnects_passes_its_element_on),
        IN_SHOP(a_woken_client_that_is_unblocked_passes_its_element_on),
        IN_SHOP(an_unblocked_client_leaves_a_later_element_to_the_others),
        IN_SHOP(a_pipelined_pop_yields_to_as_many_clients_as_were_pushed_for),
        IN_SHOP(a_new_command_does_not_overtake_the_clients_of_its_node),
        IN_SHOP(a_new_command_gets_the_element_if_the_earlier_client_has_gone),
        IN_SHOP(invalid_commands_fail_while_other_clients_wait),
        IN_SHOP(nodes_with_one_worker_take_turns),
        IN_SHOP(nodes_with_several_consumers_take_turns),
        IN_SHOP(a_node_stops_deferring_to_a_node_whose_clients_have_gone),
        ON_BOTH(a_push_to_a_cache_wakes_one_client_for_each_element),
        IN_MEMORY(a_client_that_does_not_read_passes_its_element_on),
        ON_BOTH(a_pop_that_cannot_be_written_passes_its_element_on),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
