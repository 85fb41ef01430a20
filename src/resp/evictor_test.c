/* Caches whose memory is full, on simulated clusters.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/clients_test.h"
#include "storage/storage.h"

#define LIMIT   400000u
#define VALUE   "0123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789"
#define AT_ONCE 50

typedef struct {
    cluster_t cluster;
    client_t clients[3]; /* by node */
} scene_t;

static void scene_open(scene_t *scene, int nodes)
{
    cake_memory_options_t options = CAKE_MEMORY_OPTIONS_INIT;
    options.max_bytes = LIMIT;
    cluster_make_new(&scene->cluster, nodes, 3);
    for (int id = 1; id <= nodes; id++) {
        cake_storage_close(scene->cluster.members[id].storage);
        assert_int_equal(cake_memory_open_with(&options, &scene->cluster.members[id].storage), 0);
        scene->cluster.members[id].has_no_seeds = id == 1;
        cluster_start(&scene->cluster, id);
    }
    cluster_wait(&scene->cluster, cluster_has_joined, 20000);
    for (int id = 1; id <= nodes; id++) {
        cluster_answer(&scene->cluster, id);
        client_open(&scene->clients[id], &scene->cluster, id);
    }
}

static void scene_close(scene_t *scene)
{
    for (int id = 1; id <= scene->cluster.count; id++)
        client_close(&scene->clients[id]);
    cluster_close(&scene->cluster);
}

static bool never(void *arg)
{
    (void)arg;
    return false;
}

static void pass_ms(scene_t *scene, uint64_t ms)
{
    cake__world_t *world = scene->cluster.world;
    (void)cake__world_run_until(world, never, NULL, cake__world_now_ns(world) + ms * CAKE_NS_PER_MS);
}

/* One pipeline of commands on keys from `first` on, each of which gets this answer. */
static void write_keys(client_t *client, const char *command, const char *rest, int first, const char *answer)
{
    char lines[AT_ONCE * 160] = "", answers[AT_ONCE * 8] = "";
    for (int i = 0; i < AT_ONCE; i++) {
        snprintf(lines + strlen(lines), sizeof lines - strlen(lines), "%s%s k%d %s", i == 0 ? "" : "\r\n", command,
                 first + i, rest);
        snprintf(answers + strlen(answers), sizeof answers - strlen(answers), "%s", answer);
    }
    assert_answer(client, lines, answers);
}

static void a_full_cache_takes_every_write_and_keeps_what_is_read(void **state)
{
    (void)state;
    scene_t scene;
    client_t *client = &scene.clients[1];
    scene_open(&scene, 1);
    assert_answer(client, "SELECT 2\r\nSET precious 1\r\nSELECT 0\r\nSET hot 1\r\nSET cold 1",
                  "+OK\r\n+OK\r\n+OK\r\n+OK\r\n+OK\r\n");
    for (int first = 0; first < 12000; first += AT_ONCE) {
        write_keys(client, "SET", VALUE, first, "+OK\r\n");
        assert_answer(client, "GET hot", "$1\r\n1\r\n");
    }
    assert_answer(client, "EXISTS cold\r\nEXISTS k11999\r\nSELECT 2\r\nGET precious", ":0\r\n:1\r\n+OK\r\n$1\r\n1\r\n");
    assert_in_range(cake__memory_bytes(scene.cluster.members[1].storage), LIMIT / 4 * 3, LIMIT);
    scene_close(&scene);
}

static void hashes_make_room_at_once_too(void **state)
{
    (void)state;
    scene_t scene;
    scene_open(&scene, 1);
    for (int first = 0; first < 3000; first += AT_ONCE)
        write_keys(&scene.clients[1], "HSET", "f " VALUE, first, ":1\r\n");
    assert_answer(&scene.clients[1], "SETRANGE large 99999 x\r\nHLEN k2999", ":100000\r\n:1\r\n");
    scene_close(&scene);
}

static void a_single_node_evicts_its_own_counters(void **state)
{
    (void)state;
    scene_t scene;
    scene_open(&scene, 1);
    for (int first = 0; first < 20000; first += AT_ONCE) {
        write_keys(&scene.clients[1], "INCRBY", "1", first, ":1\r\n");
        pass_ms(&scene, 50);
    }
    pass_ms(&scene, 1000); /* Only the background rounds bring the cache back to 90%. */
    assert_in_range(cake__memory_bytes(scene.cluster.members[1].storage), LIMIT / 4 * 3, LIMIT / 10 * 9);
    scene_close(&scene);
}

static void a_value_that_is_larger_than_what_is_free_gets_room(void **state)
{
    (void)state;
    scene_t scene;
    scene_open(&scene, 1);
    for (int first = 0; first < 3300; first += AT_ONCE)
        write_keys(&scene.clients[1], "SET", VALUE, first, "+OK\r\n");
    assert_answer(&scene.clients[1], "SETRANGE large 99999 x", ":100000\r\n");
    scene_close(&scene);
}

static void what_another_node_reads_stays(void **state)
{
    (void)state;
    scene_t scene;
    scene_open(&scene, 2);
    assert_answer(&scene.clients[1], "HSET hot f 1\r\nHSET cold f 1\r\nINCR count", ":1\r\n:1\r\n:1\r\n");
    /* The cache is refilled often enough for the clock hand to reach every unused key. */
    for (int first = 0; first < 30000; first += AT_ONCE) {
        write_keys(&scene.clients[1], "HSET", "f " VALUE, first, ":1\r\n");
        pass_ms(&scene, 1000);
        assert_answer(&scene.clients[2], "HGET hot f", "$1\r\n1\r\n");
    }
    for (int id = 1; id <= 2; id++)
        assert_answer(&scene.clients[id], "EXISTS hot\r\nEXISTS cold count", ":1\r\n:0\r\n");
    scene_close(&scene);
}

static void a_database_of_kind_data_loses_nothing_and_refuses(void **state)
{
    (void)state;
    scene_t scene;
    client_t *client = &scene.clients[1];
    scene_open(&scene, 1);
    assert_answer(client, "SELECT 2\r\nSETRANGE one 379999 x", "+OK\r\n:380000\r\n");
    pass_ms(&scene, 1000);
    assert_answer(client, "SETRANGE two 29999 x\r\nSTRLEN one", "-OOM out of memory\r\n:380000\r\n");
    scene_close(&scene);
}

/* To empty a collection is a record more, at first. */
static void collections_go_though_not_a_byte_is_free(void **state)
{
    (void)state;
    scene_t scene;
    client_t *client = &scene.clients[1];
    char line[64], answer[32];
    scene_open(&scene, 1);
    for (int first = 0; first < 2000; first += AT_ONCE)
        write_keys(client, "HSET", "f " VALUE, first, ":1\r\n");
    assert_answer(client, "SELECT 2\r\nHSET own f 1\r\nSET rest x", "+OK\r\n:1\r\n+OK\r\n");
    uint64_t left = LIMIT - cake__memory_bytes(scene.cluster.members[1].storage);
    snprintf(line, sizeof line, "SETRANGE rest %llu x\r\nDEL own", (unsigned long long)left);
    snprintf(answer, sizeof answer, ":%llu\r\n:1\r\n", (unsigned long long)left + 1);
    assert_answer(client, line, answer);
    pass_ms(&scene, 5000);
    assert_answer(client, "SELECT 0\r\nHSET new f " VALUE, "+OK\r\n:1\r\n");
    scene_close(&scene);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_full_cache_takes_every_write_and_keeps_what_is_read),
        cmocka_unit_test(hashes_make_room_at_once_too),
        cmocka_unit_test(a_single_node_evicts_its_own_counters),
        cmocka_unit_test(a_value_that_is_larger_than_what_is_free_gets_room),
        cmocka_unit_test(what_another_node_reads_stays),
        cmocka_unit_test(a_database_of_kind_data_loses_nothing_and_refuses),
        cmocka_unit_test(collections_go_though_not_a_byte_is_free),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
