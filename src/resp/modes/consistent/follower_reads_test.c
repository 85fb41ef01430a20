/* These tests check the reads that a node answers from its own replica (group/executor/replica_reads.h).
 * ctest: no-tsan: the simulated cluster has no threads */
#define NODES 5

#include "resp/server/scene_test.h"
#include "resp/modes/consistent/site_test.h"

#define DELAY_MS 20u /* Each link has this delay in each direction. */
#define ONE      "$1\r\n1\r\n"
#define TWO      "$1\r\n2\r\n"

/* Node 1 leads. The reader and `near` use a follower, and the writer uses the leader. */
typedef struct {
    site_t site;
    client_t writer, reader, near;
} reading_t;

static cluster_t *cluster_of(reading_t *reading)
{
    return &reading->site.test.voting.cluster;
}

static cake__group_replica_t *replica_of(const reading_t *reading, int id)
{
    return redis_group_on(&reading->site, id)->replica;
}

static void open_reading(void **state, uint8_t replicas)
{
    reading_t *reading = *state = calloc(1, sizeof *reading);
    site_t *site = &reading->site;
    voting_open(&site->test.voting, NODES);
    for (int id = 1; id <= NODES; id++) {
        open_redis(site, id);
        redis_group_on(site, id)->opened_replicas = replicas;
        if (id > replicas)
            assert_int_equal(cake_groups_drain(site->test.nodes[id].groups, true), 0);
    }
    wait_ms(&site->test, 10000);
    assert_reply(site, 1, "SET k 1\r\n", OK);
    wait_ms(&site->test, 10000);
    lead_from(site, 1);
    assert_int_equal(replica_of(reading, 1)->raft.config.count, replicas);
    client_open(&reading->writer, cluster_of(reading), 1);
    client_open(&reading->reader, cluster_of(reading), 2);
    client_open(&reading->near, cluster_of(reading), 2);
    assert_answer(&reading->near, "SET session 1", OK);
    for (uint32_t link = 0; link < NODES * NODES; link++) {
        if (link / NODES != link % NODES)
            cake__world_slow_link(cluster_of(reading)->world, 1 + link / NODES, 1 + link % NODES,
                                  DELAY_MS * CAKE_NS_PER_MS);
    }
    wait_ms(&site->test, 1000);
}

static int open_three(void **state)
{
    open_reading(state, 3);
    return 0;
}

static int open_five(void **state)
{
    open_reading(state, 5);
    return 0;
}

static int close_reading(void **state)
{
    reading_t *reading = *state;
    client_close(&reading->writer);
    client_close(&reading->reader);
    client_close(&reading->near);
    test_close(&reading->site.test);
    free(reading);
    return 0;
}

/* The simulated clock makes the count exact. */
static uint64_t count_round_trips(reading_t *reading, client_t *client, const char *commands, const char *replies)
{
    const uint64_t start_ms = now_ms(&reading->site.test.voting);
    char lines[128];
    (void)snprintf(lines, sizeof lines, "%s\r\n", commands);
    say(client, lines);
    assert_heard(client, replies);
    return (now_ms(&reading->site.test.voting) - start_ms) / (2 * DELAY_MS);
}

/* Node 2 can read its state but applies no entries, as if a snapshot held too much memory. */
static void pause_applying(reading_t *reading, bool is_paused)
{
    replica_of(reading, 2)->is_saving = is_paused;
    replica_of(reading, 2)->speculation->snapshot_policy.resume_ns = is_paused ? CAKE_NEVER : 0;
}

/* The replica behaves as if a worker had its state. */
static void stall(reading_t *reading, int id, bool is_stalled)
{
    replica_of(reading, id)->phase = is_stalled ? CAKE__MACHINE_BUSY : CAKE__MACHINE_IDLE;
    replica_of(reading, id)->phase_ns = CAKE_NEVER;
}

/* Nodes 1 and 2 reach only each other. */
static void isolate_pair(reading_t *reading)
{
    for (uint32_t other = 3; other <= NODES; other++) {
        cake__world_cut_both(cluster_of(reading)->world, 1, other, true);
        cake__world_cut_both(cluster_of(reading)->world, 2, other, true);
    }
}

/* ---- Linearizable reads ------------------------------------------------------------------------------------------ */

static void a_follower_reads_in_one_round_trip(void **state)
{
    reading_t *reading = *state;
    const uint64_t commands = server_on(&reading->site, 1)->consistent.home.runner->command_count;
    assert_int_equal(count_round_trips(reading, &reading->reader, "GET k", ONE), 1);
    assert_int_equal(count_round_trips(reading, &reading->reader, "GET k\r\nPING\r\nMULTI\r\nHLEN h\r\nEXEC",
                                       ONE "+PONG\r\n" OK QUEUED "*1\r\n:0\r\n"),
                     1);
    assert_int_equal(server_on(&reading->site, 1)->consistent.home.runner->command_count, commands);
    say(&reading->near, "GET k\r\n");
    wait_ms(&reading->site.test, DELAY_MS / 2);
    assert_int_equal(count_round_trips(reading, &reading->reader, "GET k", ONE), 1);
}

static void a_follower_waits_until_it_has_applied_the_index_of_the_leader(void **state)
{
    reading_t *reading = *state;
    pause_applying(reading, true);
    assert_answer(&reading->writer, "SET k 2", OK);
    assert_answer(&reading->reader, "GET k", TWO);
    assert_true(replica_of(reading, 2)->applied < replica_of(reading, 1)->applied);
    pause_applying(reading, false);
}

static void a_read_does_not_join_a_round_that_began_before_it(void **state)
{
    reading_t *reading = *state;
    cake__world_slow_link(cluster_of(reading)->world, 1, 2, 200 * CAKE_NS_PER_MS);
    say(&reading->near, "GET k\r\n");
    wait_ms(&reading->site.test, 2 * DELAY_MS);
    assert_answer(&reading->writer, "SET k 2", OK);
    assert_answer(&reading->reader, "GET k", TWO);
    assert_heard(&reading->near, ONE);
}

static void a_follower_and_a_leader_without_a_quorum_do_not_read(void **state)
{
    reading_t *reading = *state;
    isolate_pair(reading);
    say(&reading->reader, "GET k\r\n");
    wait_ms(&reading->site.test, 1000);
    assert_int_equal(reading->reader.in.len, 0);
}

/* Node 3 has a later term than nodes 1 and 2, which a new leader may have taught it. */
static void an_echo_with_another_term_does_not_count(void **state)
{
    reading_t *reading = *state;
    cluster_cut_off(cluster_of(reading), 4, true);
    cluster_cut_off(cluster_of(reading), 5, true);
    cake__world_cut_both(cluster_of(reading)->world, 1, 3, true);
    replica_of(reading, 3)->raft.hard.term++;
    say(&reading->reader, "GET k\r\n");
    wait_ms(&reading->site.test, 400);
    assert_int_equal(reading->reader.in.len, 0);
}

static void a_follower_expires_keys_by_the_clock_of_the_leader(void **state)
{
    reading_t *reading = *state;
    cake__host_jump_clock(cluster_of(reading)->members[2].host, -3000);
    assert_answer(&reading->writer, "SET k 2 EX 100", OK);
    assert_int_equal(count_round_trips(reading, &reading->reader, "TTL k", ":100\r\n"), 1);
}

static void a_follower_leaves_the_deletion_of_an_expired_key_to_the_leader(void **state)
{
    reading_t *reading = *state;
    cake__consistent_t *leader = &server_on(&reading->site, 1)->consistent;
    leader->home.is_maintenance_running = true;
    assert_answer(&reading->writer, "SET k 2 PX 100", OK);
    wait_ms(&reading->site.test, 500);
    const uint64_t last = replica_of(reading, 1)->raft.log.last;
    assert_answer(&reading->reader, "GET session\r\nGET k\r\nGET session", ONE NIL ONE);
    assert_int_equal(replica_of(reading, 1)->raft.log.last, last + 1);
    leader->home.is_maintenance_running = false;
}

static void the_leader_learns_which_keys_a_follower_has_read(void **state)
{
    reading_t *reading = *state;
    assert_answer(&reading->writer, "MSET read 1 seen 1 late 1", OK);
    wait_ms(&reading->site.test, 20000);
    assert_answer(&reading->reader, "GET read\r\nEXISTS seen\r\nGET missing", ONE ":1\r\n" NIL);
    wait_ms(&reading->site.test, 200);
    assert_contains(&reading->writer, "INFO stats", "keyspace_misses:1\r\n");
    assert_answer(&reading->writer, "EVAL \"return redis.call('OBJECT','IDLETIME','read') < 2\" 0", ":1\r\n");
    assert_answer(&reading->writer, "EVAL \"return redis.call('OBJECT','IDLETIME','seen') > 19\" 0", ":1\r\n");
    assert_answer(&reading->reader, "GET late", ONE);
    assert_answer(&reading->reader, "EVAL \"return redis.call('OBJECT','IDLETIME','late') < 2\" 0", ":1\r\n");
}

/* ---- Reads that accept an old state ------------------------------------------------------------------------------ */

static void accept_staleness(reading_t *reading, client_t *client)
{
    assert_answer(client, "CLIENT MAX-STALENESS 1000\r\nGET k", OK ONE);
    wait_ms(&reading->site.test, 3000);
}

static void a_local_read_needs_no_round_trip(void **state)
{
    reading_t *reading = *state;
    accept_staleness(reading, &reading->reader);
    accept_staleness(reading, &reading->writer);
    assert_int_equal(count_round_trips(reading, &reading->reader, "GET k", ONE), 0);
    assert_int_equal(count_round_trips(reading, &reading->writer, "GET k", ONE), 0);
    assert_int_equal(count_round_trips(reading, &reading->near, "GET k", ONE), 1);
    assert_answer(&reading->reader, "CLIENT MAX-STALENESS\r\nRESET\r\nCLIENT MAX-STALENESS",
                  ":1000\r\n+RESET\r\n:0\r\n");
    assert_contains(&reading->reader, "CLIENT MAX-STALENESS -1", "-ERR the staleness must be");
}

/* A recovery from a lost majority starts a new history, whose log may lack the confirmed writes. */
static void a_confirmation_of_an_earlier_history_allows_no_local_read(void **state)
{
    reading_t *reading = *state;
    accept_staleness(reading, &reading->reader);
    server_on(&reading->site, 2)->consistent.home.executor.reads.history--;
    assert_true(count_round_trips(reading, &reading->reader, "GET k", ONE) > 0);
}

static void a_node_that_is_cut_off_reads_locally_only_within_the_bound(void **state)
{
    reading_t *reading = *state;
    accept_staleness(reading, &reading->reader);
    cluster_cut_off(cluster_of(reading), 2, true);
    assert_answer(&reading->writer, "SET k 2", OK);
    assert_answer(&reading->reader, "GET k", ONE);
    wait_ms(&reading->site.test, 1000);
    assert_contains(&reading->reader, "GET k", "-NOREPLICAS ");
}

static void a_local_read_sees_the_writes_of_its_connection(void **state)
{
    reading_t *reading = *state;
    accept_staleness(reading, &reading->reader);
    pause_applying(reading, true);
    assert_answer(&reading->reader, "SET k 2", OK);
    assert_answer(&reading->reader, "GET k", TWO);
    pause_applying(reading, false);
}

static void a_local_read_on_the_leader_sees_no_uncommitted_write(void **state)
{
    reading_t *reading = *state;
    accept_staleness(reading, &reading->writer);
    say(&reading->reader, "SET k 2\r\n");
    while (!cake__replica_is_speculating(replica_of(reading, 1)))
        cake__world_run_for(cluster_of(reading)->world, 10000);
    isolate_pair(reading);
    cake__world_cut_both(cluster_of(reading)->world, 1, 2, true);
    say(&reading->writer, "GET k\r\n");
    wait_ms(&reading->site.test, 10);
    assert_int_equal(reading->writer.in.len, 0);
}

static void a_busy_replica_passes_its_reads_to_the_leader(void **state)
{
    reading_t *reading = *state;
    accept_staleness(reading, &reading->reader);
    stall(reading, 2, true);
    assert_int_equal(count_round_trips(reading, &reading->reader, "GET k", ONE), 2);
    stall(reading, 2, false);
}

/* The read of an expired key takes the first MGET to the leader. */
static void a_cached_local_read_is_invalidated_although_an_earlier_read_was_newer(void **state)
{
    reading_t *reading = *state;
    server_on(&reading->site, 1)->consistent.home.is_maintenance_running = true;
    assert_answer(&reading->writer, "SET brief 1 PX 1", OK);
    assert_answer(&reading->reader, "CLIENT MAX-STALENESS 60000\r\nGET k", OK ONE);
    assert_contains(&reading->reader, "HELLO 3", "proto");
    assert_answer(&reading->reader, "CLIENT TRACKING ON", OK);
    assert_answer(&reading->reader, "EXISTS session", ":1\r\n");
    pause_applying(reading, true);
    assert_answer(&reading->writer, "SET k 2", OK);
    assert_answer(&reading->reader, "MGET k brief", "*2\r\n" TWO "_\r\n");
    assert_answer(&reading->reader, "GET k", ONE);
    pause_applying(reading, false);
    server_on(&reading->site, 1)->consistent.home.is_maintenance_running = false;
    assert_answer(&reading->writer, "SET other 1", OK);
    wait_ms(&reading->site.test, 100);
    cake__put_u8(&reading->reader.in, 0);
    assert_non_null(strstr((const char *)reading->reader.in.data, "invalidate\r\n*1\r\n$1\r\nk\r\n"));
}

static void a_ping_between_local_reads_asks_the_leader(void **state)
{
    reading_t *reading = *state;
    assert_answer(&reading->reader, "CLIENT TRACKING ON", OK);
    accept_staleness(reading, &reading->reader);
    assert_int_equal(count_round_trips(reading, &reading->reader, "GET k\r\nPING\r\nGET k", ONE "+PONG\r\n" ONE), 1);
}

static void a_user_can_have_local_reads(void **state)
{
    reading_t *reading = *state;
    assert_answer(&reading->near, "ACL SETUSER report on nopass ~* +@all max-staleness=1000", OK);
    assert_contains(&reading->near, "ACL LIST", "user report on nopass max-staleness=1000 ~*");
    assert_contains(&reading->near, "ACL SETUSER report max-staleness=soon", "The staleness must be");
    assert_answer(&reading->reader, "AUTH report x\r\nGET k", OK ONE);
    assert_int_equal(count_round_trips(reading, &reading->reader, "GET k", ONE), 0);
    assert_int_equal(count_round_trips(reading, &reading->reader, "CLIENT MAX-STALENESS 0\r\nGET k", OK ONE), 1);
}

#define OF_THREE(test) cmocka_unit_test_setup_teardown(test, open_three, close_reading)
#define OF_FIVE(test)  ((struct CMUnitTest){#test " of five", test, open_five, close_reading, NULL})

int main(void)
{
    const struct CMUnitTest tests[] = {
        OF_THREE(a_follower_reads_in_one_round_trip),
        OF_FIVE(a_follower_reads_in_one_round_trip),
        OF_THREE(a_follower_waits_until_it_has_applied_the_index_of_the_leader),
        OF_THREE(a_read_does_not_join_a_round_that_began_before_it),
        OF_FIVE(a_follower_and_a_leader_without_a_quorum_do_not_read),
        OF_FIVE(an_echo_with_another_term_does_not_count),
        OF_THREE(a_follower_expires_keys_by_the_clock_of_the_leader),
        OF_THREE(a_follower_leaves_the_deletion_of_an_expired_key_to_the_leader),
        OF_THREE(the_leader_learns_which_keys_a_follower_has_read),
        OF_THREE(a_local_read_needs_no_round_trip),
        OF_THREE(a_confirmation_of_an_earlier_history_allows_no_local_read),
        OF_THREE(a_node_that_is_cut_off_reads_locally_only_within_the_bound),
        OF_THREE(a_local_read_sees_the_writes_of_its_connection),
        OF_THREE(a_local_read_on_the_leader_sees_no_uncommitted_write),
        OF_THREE(a_busy_replica_passes_its_reads_to_the_leader),
        OF_THREE(a_cached_local_read_is_invalidated_although_an_earlier_read_was_newer),
        OF_THREE(a_ping_between_local_reads_asks_the_leader),
        OF_THREE(a_user_can_have_local_reads),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
