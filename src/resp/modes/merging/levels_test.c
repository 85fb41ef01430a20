/* What an answer says of other nodes. */
#include "resp/server/ids_test.h"
#include "store/documents/lane.h"

static void a_write_with_a_level_is_on_most_nodes_and_holds_up_nobody(void **state)
{
    scene_t *scene = scene_open(state, 3);
    client_t *writer = scene_client(scene, 1), *other = scene_client(scene, 1), *far = scene_client(scene, 2);
    assert_answer(far, "SELECT 3", OK);
    cluster_cut_off(&scene->cluster, 3, true);
    assert_answer(writer, "SELECT 3\r\nSET k first", OK OK);
    cluster_cut_off(&scene->cluster, 1, true);
    assert_answer(far, "GET k", "$5\r\nfirst\r\n");
    say(writer, "GET k\r\nSET k second\r\nPING\r\nMULTI\r\nINCR n\r\nCLIENT ID\r\nEXEC\r\n");
    scene_pass(scene, 50);
    assert_answer(other, "SET free 1", OK);
    assert_int_equal(writer->in.len, 0);
#define UNCERTAIN "-UNCERTAIN consistency level not reached in time; the write is kept and continues to replicate\r\n"
    assert_heard(writer, "$5\r\nfirst\r\n" UNCERTAIN "+PONG\r\n" OK QUEUED QUEUED UNCERTAIN);
    scene_pass(scene, 60000);
    assert_contains(writer, "SET k third", "-NOREPLICAS ");
    assert_answer(writer, "GET k", "$6\r\nsecond\r\n");
}

static void a_flush_with_a_level_holds_up_nobody(void **state)
{
    scene_t *scene = scene_open(state, 3);
    client_t *one = scene_client(scene, 1), *all = scene_client(scene, 1), *other = scene_client(scene, 1);
    assert_answer(one, "SELECT 3\r\nSET k v\r\nFLUSHDB\r\nFLUSHALL\r\nSET k v", OK OK OK OK OK);
    cluster_cut_off(&scene->cluster, 1, true);
    say(one, "FLUSHDB\r\n");
    say(all, "SET k v\r\nFLUSHALL\r\n");
    scene_pass(scene, 50);
    assert_answer(other, "EXISTS k\r\nSELECT 3\r\nEXISTS k", ":0\r\n" OK ":0\r\n");
    assert_int_equal(one->in.len, 0);
    assert_heard(one, UNCERTAIN);
    assert_heard(all, OK UNCERTAIN);
}

static void a_flush_of_only_some_databases_is_uncertain(void **state)
{
    scene_t *scene = scene_open(state, 3);
    client_t *client = scene_client(scene, 1);
    assert_answer(client, "SET k v", OK);
    cluster_cut_off(&scene->cluster, 1, true);
    scene_pass(scene, 60000);
    assert_contains(client, "FLUSHALL", "-UNCERTAIN ");
    assert_answer(client, "EXISTS k\r\nSELECT 3", ":0\r\n" OK);
    assert_contains(client, "FLUSHDB", "-NOREPLICAS ");
}

static void a_client_or_its_node_may_end_while_a_level_is_waited_for(void **state)
{
    scene_t *scene = scene_open(state, 3);
    client_t *killed = scene_client(scene, 1), *other = scene_client(scene, 1);
    const uint64_t id = id_of(killed);
    cluster_cut_off(&scene->cluster, 1, true);
    say(killed, "SELECT 3\r\nSET k v\r\n");
    scene_pass(scene, 50);
    assert_answer(other, WITH_ID("CLIENT KILL ID #", id), ":1\r\n");
    say(other, "SELECT 3\r\nSET k v\r\n");
    scene_pass(scene, 50);
    assert_true(killed->is_closed);
}

static void wait_hurries_and_counts_those_that_have_all(void **state)
{
    scene_t *scene = scene_open(state, 3);
    client_t *writer = scene_client(scene, 1), *idle = scene_client(scene, 1), *far = scene_client(scene, 3);
    for (int i = 0; i < 3; i++) {
        uint64_t began_ns = cake__world_now_ns(scene->cluster.world);
        assert_answer(writer, "INCR n\r\nWAIT 2 0", i == 0 ? ":1\r\n:2\r\n" : i == 1 ? ":2\r\n:2\r\n" : ":3\r\n:2\r\n");
        assert_true(cake__world_now_ns(scene->cluster.world) - began_ns < 20 * CAKE_NS_PER_MS);
    }
    assert_answer(far, "GET n", "$1\r\n3\r\n");
    cluster_cut_off(&scene->cluster, 3, true);
    assert_answer(writer, "SELECT 1\r\nSET k v\r\nSELECT 0\r\nWAIT 2 300", OK OK OK ":1\r\n");
    assert_answer(idle, "WAIT 2 300", ":2\r\n");
    assert_answer(writer, "SET j v\r\n*3\r\n$4\r\nWAIT\r\n$1\r\n2\r\n$1\r\n0", OK);
    scene_pass(scene, 40000);
    assert_int_equal(writer->in.len, 0);
    cluster_cut_off(&scene->cluster, 3, false);
    assert_heard(writer, ":2\r\n");
    assert_answer(far, "SELECT 1\r\nGET k", OK "$1\r\nv\r\n");
}

static void wait_does_not_count_a_node_that_has_lost_it(void **state)
{
    scene_t *scene = scene_open(state, 3);
    client_t *writer = scene_client(scene, 1);
    member_t *lost = &scene->cluster.members[3];
    assert_answer(writer, "SET k v\r\nWAIT 2 0", OK ":2\r\n");
    cluster_crash(&scene->cluster, 3);
    cake_storage_close(lost->storage);
    assert_int_equal(cake_memory_open(&lost->storage), 0);
    refuse_documents(lost->storage, &scene->storages[3], CAKE_EIO);
    scene_start(scene, 3);
    scene_pass(scene, 5000);
    assert_answer(writer, "WAIT 2 300", ":1\r\n");
    scene->storages[3].err = 0;
    assert_answer(writer, "WAIT 2 0", ":2\r\n");
}

static int count_record(void *count, const cake_doc_t *doc)
{
    (void)doc;
    ++*(size_t *)count;
    return 0;
}

static void a_disk_that_refuses_again_and_again_adds_few_shares(void **state)
{
    scene_t *scene = scene_open(state, 3);
    client_t *writer = scene_client(scene, 1);
    const cake_scan_t shares = {.prefix = cake__slice_str("\377sn")};
    size_t count = 0;
    assert_answer(writer, "SELECT 3", OK);
    for (unsigned i = 0; i < 2 * CAKE__REFUSED_AHEAD_MAX; i++) {
        assert_contains(writer, "INCR n", ":");
        scene->storages[1].err = CAKE_EIO;
        assert_contains(writer, "INCR n", "-MISCONF ");
        scene->storages[1].err = 0;
        assert_answer(writer, "SET k v", OK);
        scene_pass(scene, 5000);
    }
    assert_int_equal(cake_store_scan(scene->cluster.members[1].store, "safe", &shares, count_record, &count), 0);
    assert_int_equal(count, scene->is_on_disk ? CAKE__REFUSED_AHEAD_MAX + 1 : 1);
}

/* The first read would run again after the error, when the peers may already have sent the item back. */
static void a_read_before_a_rejected_write_that_peers_have_fails_too(void **state)
{
    scene_t *scene = scene_open(state, 3);
    client_t *client = scene_client(scene, 1);
    assert_answer(client, "SELECT 3\r\nSET k v", OK OK);
    scene->storages[1].err = CAKE_EIO;
    assert_answer(client, "LLEN l\r\nRPUSH l a\r\nLLEN l",
                  scene->is_on_disk ? "-MISCONF input/output error\r\n-MISCONF input/output error\r\n:0\r\n"
                                    : ":0\r\n-MISCONF input/output error\r\n:0\r\n");
    scene->storages[1].err = 0;
}

static void a_retry_that_changes_nothing_waits_for_the_level(void **state)
{
    scene_t *scene = scene_open(state, 3);
    client_t *client = scene_client(scene, 1);
    assert_answer(client, "SELECT 3\r\nSET k v EX 1000\r\nPERSIST none", OK OK ":0\r\n");
    cluster_cut_off(&scene->cluster, 1, true);
    assert_answer(client, "PERSIST k", UNCERTAIN);
    assert_answer(scene_client(scene, 1), "SELECT 3\r\nPERSIST k\r\nWAIT 1 10", OK UNCERTAIN ":0\r\n");
    cluster_cut_off(&scene->cluster, 1, false);
    scene_pass(scene, 30000);
    assert_answer(client, "PERSIST k", ":0\r\n");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        ON_BOTH(a_retry_that_changes_nothing_waits_for_the_level),
        ON_BOTH(a_write_with_a_level_is_on_most_nodes_and_holds_up_nobody),
        ON_BOTH(a_flush_with_a_level_holds_up_nobody),
        ON_BOTH(a_flush_of_only_some_databases_is_uncertain),
        ON_BOTH(a_client_or_its_node_may_end_while_a_level_is_waited_for),
        ON_BOTH(wait_hurries_and_counts_those_that_have_all),
        IN_MEMORY(wait_does_not_count_a_node_that_has_lost_it),
        ON_BOTH(a_read_before_a_rejected_write_that_peers_have_fails_too),
        ON_BOTH(a_disk_that_refuses_again_and_again_adds_few_shares),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
