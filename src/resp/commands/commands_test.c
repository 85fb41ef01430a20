/* Promises of the commands on data, on simulated clusters. */
#include <stdlib.h>

#include "resp/clients_test.h"
#include "resp/commands/registry.h"

#define END  "$3\r\nend\r\n"
#define MANY 5000 /* more than two steps read */

typedef struct {
    cluster_t cluster;
    client_t clients[3]; /* by node */
} scene_t;

static bool has_ended(void *arg)
{
    const cake__buf_t *in = &((client_t *)arg)->in;
    return client_is_closed(arg) ||
           (in->len >= strlen(END) && memcmp(in->data + in->len - strlen(END), END, strlen(END)) == 0);
}

/* The answer, until the next question. */
static CAKE_PRINTF(2, 3) const char *ask(client_t *client, const char *format, ...)
{
    char line[1024];
    va_list args;
    va_start(args, format);
    assert_in_range(vsnprintf(line, sizeof line, format, args), 1, sizeof line - 1);
    va_end(args);
    cake__buf_clear(&client->in);
    client_send(client, cake__slice_str(line));
    client_send(client, cake__slice_str("\r\nECHO end\r\n"));
    assert_true(client_wait(client, has_ended));
    if (client->is_closed)
        return "-closed";
    client->in.data[client->in.len - strlen(END)] = '\0';
    return (const char *)client->in.data;
}

static void assert_begins(const char *answer, const char *begin)
{
    if (strncmp(answer, begin, strlen(begin)) != 0)
        fail_msg("%.100s instead of %s", answer, begin);
}

/* Each pair of words has its number twice. */
static void fill(client_t *client, const char *command, int count)
{
    for (int i = 0; i < count;) {
        char line[1000];
        size_t len = 0;
        for (; i < count && len < sizeof line - 32; i++)
            len += (size_t)snprintf(line + len, sizeof line - len, " %d %d", i, i);
        assert_true(ask(client, "%s%s", command, line)[0] != '-');
    }
}

/* Database 2 is of kind data, 0 a cache. */
static void scene_open(scene_t *scene, int nodes, int db)
{
    memset(scene, 0, sizeof *scene);
    cluster_open(&scene->cluster, nodes, 7, NULL);
    for (int id = 1; id <= nodes; id++) {
        cluster_answer(&scene->cluster, id);
        client_open(&scene->clients[id], &scene->cluster, id);
        assert_string_equal(ask(&scene->clients[id], "SELECT %d", db), "+OK\r\n");
    }
}

static void scene_meet(scene_t *scene)
{
    cluster_cut_off(&scene->cluster, 2, false);
    cluster_wait(&scene->cluster, cluster_is_equal, 60000);
}

static void scene_close(scene_t *scene)
{
    for (int id = 1; id <= scene->cluster.count; id++)
        client_close(&scene->clients[id]);
    cluster_close(&scene->cluster);
}

/* ---- merging ------------------------------------------------------------------------------------------------------*/

static void whole_numbers_that_two_nodes_add_to_fields_and_scores_add_up(void **state)
{
    scene_t scene;
    scene_open(&scene, 2, 2);
    assert_answer(&scene.clients[1], "ZADD z 0.5 m", ":1\r\n");
    scene_meet(&scene);
    cluster_cut_off(&scene.cluster, 2, true);
    for (int id = 1; id <= 2; id++) {
        assert_answer(&scene.clients[id], "HINCRBY h f 5", ":5\r\n");
        assert_answer(&scene.clients[id], "ZINCRBY z 2 m", "$3\r\n2.5\r\n");
        assert_answer(&scene.clients[id], "ZADD z INCR 1 m", "$3\r\n3.5\r\n");
    }
    scene_meet(&scene);
    for (int id = 1; id <= 2; id++) {
        assert_answer(&scene.clients[id], "HGETALL h", "*2\r\n$1\r\nf\r\n$2\r\n10\r\n");
        assert_answer(&scene.clients[id], "ZRANGE z 0 -1 WITHSCORES", "*2\r\n$1\r\nm\r\n$3\r\n6.5\r\n");
    }
    scene_close(&scene);
}

static void what_would_not_merge_is_refused_for_data_and_done_in_a_cache(void **state)
{
    static const char *const lines[] = {"SET a 1 NX",
                                        "SET a 1 GET",
                                        "SETNX a 1",
                                        "MSETNX a 1",
                                        "MSETEX 1 a 1 NX",
                                        "DELEX a IFEQ 2",
                                        "GETSET a 1",
                                        "GETDEL a",
                                        "INCRBYFLOAT b 0.5",
                                        "RENAMENX b c",
                                        "HSETNX h f 1",
                                        "HINCRBYFLOAT h f 0.5",
                                        "ZINCRBY z 0.5 m",
                                        "ZADD z INCR 0.5 m",
                                        "ZPOPMIN z",
                                        "SPOP s",
                                        "SMOVE s t m",
                                        "LPOP l",
                                        "LMOVE l k LEFT LEFT",
                                        "LMPOP 1 l LEFT",
                                        "BITFIELD i INCRBY u8 0 1"};
    scene_t scene;
    client_t *client = &scene.clients[1];
    scene_open(&scene, 1, 2);
    for (size_t i = 0; i < CAKE_COUNT_OF(lines); i++)
        assert_begins(ask(client, "%s", lines[i]), "-ERR this operation must be atomic");
    assert_begins(ask(client, "HINCRBY h %0600d 1", 1), "-ERR this operation must be atomic");
    assert_answer(client, "DBSIZE", ":0\r\n");
    assert_answer(client, "SELECT 0", "+OK\r\n");
    for (size_t i = 0; i < CAKE_COUNT_OF(lines); i++)
        assert_true(ask(client, "%s", lines[i])[0] != '-');
    assert_string_equal(ask(client, "HINCRBY h %0600d 1", 1), ":1\r\n");
    assert_begins(ask(client, "XADD s * a b"), "-ERR 'xadd' requires a database in mode consistent");
    scene_close(&scene);
}

/* Adds the numbers from `first` to before `end`. */
static void add_to_hyperloglog(client_t *client, const char *key, int first, int end)
{
    for (int i = first; i < end; i += 4)
        assert_begins(ask(client, "PFADD %s %d %d %d %d", key, i, i + 1, i + 2, i + 3), ":");
}

static long ask_number(client_t *client, const char *command)
{
    const char *reply = ask(client, "%s", command);
    assert_begins(reply, ":");
    return strtol(reply + 1, NULL, 10);
}

static void concurrent_additions_to_a_hyperloglog_are_all_counted(void **state)
{
    scene_t scene;
    client_t *client = &scene.clients[1];
    scene_open(&scene, 2, 2);
    cluster_cut_off(&scene.cluster, 2, true);
    add_to_hyperloglog(client, "both", 0, 1200);
    add_to_hyperloglog(&scene.clients[2], "both", 800, 2000);
    add_to_hyperloglog(client, "one", 0, 2000);
    scene_meet(&scene);
    const long count = ask_number(client, "PFCOUNT one"), members = ask_number(client, "SCARD one");
    assert_in_range(count, 1950, 2050);
    assert_int_equal(ask_number(client, "PFCOUNT both"), count);
    assert_int_equal(ask_number(&scene.clients[2], "PFCOUNT both one"), count);
    assert_true(ask_number(client, "SCARD both") > members);
    assert_answer(client, "PFMERGE both one", "+OK\r\n");
    assert_int_equal(ask_number(client, "SCARD both"), members);
    assert_answer(client, "PFADD both 7 1999", ":0\r\n");
    scene_close(&scene);
}

static void a_hyperloglog_string_becomes_a_set_and_other_values_are_rejected(void **state)
{
    scene_t scene;
    client_t *client = &scene.clients[1];
    scene_open(&scene, 1, 2);
    assert_answer(client, "SETRANGE h 16 \"\\x7f\\xfe\\x80\"", ":19\r\n");
    assert_begins(ask(client, "PFADD h a"), "-WRONGTYPE Key is not a valid HyperLogLog");
    assert_answer(client, "SETRANGE h 0 \"HYLL\\x01\"", ":19\r\n");
    assert_answer(client, "EXPIRE h 1000", ":1\r\n");
    assert_answer(client, "PFADD h a", ":1\r\n");
    assert_answer(client, "TYPE h", "+set\r\n");
    assert_answer(client, "PFCOUNT h", ":2\r\n");
    assert_in_range(ask_number(client, "TTL h"), 900, 1000);
    assert_answer(client, "PFADD empty", ":1\r\n");
    assert_answer(client, "PFADD empty", ":0\r\n");
    assert_answer(client, "PFCOUNT empty", ":0\r\n");
    assert_answer(client, "SADD s a", ":1\r\n");
    assert_begins(ask(client, "PFADD s a"), "-WRONGTYPE");
    assert_begins(ask(client, "HEXPIRE h 1 FIELDS 1 f"), "-ERR 'hexpire' requires a database in mode consistent");
    scene_close(&scene);
}

static void a_rename_leaves_what_has_not_arrived(void **state)
{
    scene_t scene;
    scene_open(&scene, 2, 2);
    assert_answer(&scene.clients[1], "SADD old a", ":1\r\n");
    scene_meet(&scene);
    cluster_cut_off(&scene.cluster, 2, true);
    assert_answer(&scene.clients[2], "SADD old b", ":1\r\n");
    cake__world_run_for(scene.cluster.world, SECOND_NS);
    assert_answer(&scene.clients[1], "RENAME old new", "+OK\r\n");
    scene_meet(&scene);
    for (int id = 1; id <= 2; id++) {
        assert_answer(&scene.clients[id], "SMEMBERS new", "*1\r\n$1\r\na\r\n");
        assert_answer(&scene.clients[id], "SMEMBERS old", "*1\r\n$1\r\nb\r\n");
    }
    scene_close(&scene);
}

static void a_list_keeps_its_order_though_a_clock_is_behind(void **state)
{
    scene_t scene;
    scene_open(&scene, 2, 2);
    cake__host_jump_clock(scene.cluster.members[2].host, -3000);
    assert_answer(&scene.clients[1], "RPUSH l c", ":1\r\n");
    assert_answer(&scene.clients[1], "LPUSH l b", ":2\r\n");
    scene_meet(&scene);
    assert_answer(&scene.clients[2], "RPUSH l d", ":3\r\n");
    assert_answer(&scene.clients[2], "LPUSH l a", ":4\r\n");
    assert_answer(&scene.clients[2], "LRANGE l 0 -1", "*4\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n$1\r\nd\r\n");
    scene_close(&scene);
}

/* Each goes between the last two, so the room there is halved again and again. */
static void there_is_always_room_between_two_items(void **state)
{
    enum { COUNT = 200 };
    scene_t scene;
    client_t *client = &scene.clients[1];
    scene_open(&scene, 1, 2);
    assert_answer(client, "RPUSH l 0 1", ":2\r\n");
    for (int i = 2; i < COUNT; i++)
        assert_begins(ask(client, "LINSERT l %s %d %d", i % 2 == 0 ? "BEFORE" : "AFTER", i - 1, i), ":");
    for (int i = 0; i < COUNT; i++)
        assert_int_equal(strtol(ask(client, "LPOS l %d", i) + 1, NULL, 10), i % 2 == 0 ? i / 2 : COUNT - 1 - i / 2);
    scene_close(&scene);
}

static void a_search_finds_places_on_both_sides_of_the_date_line(void **state)
{
    scene_t scene;
    client_t *client = &scene.clients[1];
    scene_open(&scene, 1, 2);
    assert_answer(client, "GEOADD g 179.9 0 a -179.8 0 b -179 0 c 0 0 d", ":4\r\n");
    assert_answer(client, "GEOSEARCH g FROMMEMBER a BYRADIUS 50 km DESC", "*2\r\n$1\r\nb\r\n$1\r\na\r\n");
    assert_answer(client, "GEOSEARCHSTORE to g FROMLONLAT 180 0 BYBOX 50000 10 km", ":4\r\n");
    assert_begins(ask(client, "GEODIST g b c km"), "$7\r\n88.98");
    assert_begins(ask(&scene.clients[1], "GEORADIUS g 0 0 1 m STORE o"), "-ERR STORE and STOREDIST are not supported");
    scene_close(&scene);
}

/* ---- long answers -------------------------------------------------------------------------------------------------*/

static void answers_that_take_several_steps_are_whole(void **state)
{
    static const char *const lines[][2] = {{"DBSIZE", ":5003\r\n"},
                                           {"KEYS *", "*5003\r\n"},
                                           {"HGETALL h", "*10000\r\n"},
                                           {"SMEMBERS s", "*5000\r\n"},
                                           {"SUNION s s", "*5000\r\n"},
                                           {"ZINTER 2 s z", "*5000\r\n"},
                                           {"ZINTERCARD 2 s z LIMIT 3000", ":3000\r\n"},
                                           {"ZDIFF 2 z s", "*0\r\n"},
                                           {"ZRANK z 4999", ":4999\r\n"},
                                           {"ZCOUNT z (10 4000", ":3990\r\n"},
                                           {"HSCAN h 0 COUNT 6000", "*2\r\n$1\r\n0\r\n*10000\r\n"},
                                           {"SRANDMEMBER s 6000", "*5000\r\n"},
                                           {"MULTI\r\nDBSIZE\r\nEXEC", "+OK\r\n+QUEUED\r\n*1\r\n:5003\r\n"},
                                           {"SRANDMEMBER s -1000000000", "-ERR value is out of range"}};
    scene_t scene;
    client_t *client = &scene.clients[1];
    scene_open(&scene, 1, 2);
    fill(client, "MSET", MANY);
    fill(client, "HSET h", MANY);
    fill(client, "SADD s", MANY);
    fill(client, "ZADD z", MANY);
    for (size_t i = 0; i < CAKE_COUNT_OF(lines); i++)
        assert_begins(ask(client, "%s", lines[i][0]), lines[i][1]);
    scene_close(&scene);
}

/* Of the keys 0 to 299; each call goes to the next of so many nodes. Returns how many there were. */
static int scan_all(scene_t *scene, int nodes, bool deletes)
{
    enum { KEYS = 300 };
    bool was_told[KEYS] = {false};
    unsigned long long cursor = 0;
    int calls = 0;
    fill(&scene->clients[1], "MSET", KEYS);
    scene_meet(scene);
    do {
        client_t *client = &scene->clients[1 + calls % nodes];
        const char *at = ask(client, "SCAN %llu COUNT 10", cursor);
        long key = -1;
        at = strchr(strchr(at, '$'), '\n');
        cursor = strtoull(at, NULL, 10);
        while ((at = strchr(at, '$')) != NULL) {
            key = strtol(at = strchr(at, '\n'), NULL, 10);
            was_told[key] = true;
        }
        if (deletes && key >= 0)
            assert_string_equal(ask(client, "DEL %ld", key), ":1\r\n");
        assert_true(++calls < KEYS);
    } while (cursor != 0);
    assert_null(memchr(was_told, false, sizeof was_told));
    return calls;
}

static void a_scan_goes_page_by_page_and_misses_nothing_wherever_it_is_sent(void **state)
{
    scene_t scene;
    scene_open(&scene, 2, 2);
    assert_in_range(scan_all(&scene, 1, false), 30, 31);
    assert_in_range(scan_all(&scene, 1, true), 30, 31);
    assert_in_range(scan_all(&scene, 2, false), 2, 5);
    scene_close(&scene);
}

/* The step runs again, or its command is refused: no answer is a part of what it should be. */
static void a_lack_of_memory_shortens_no_answer(void **state)
{
    static const char *const lines[][2] = {
        {"HGETALL h", "*80\r\n"},          {"SUNION s s", "*40\r\n"},      {"ZINTERSTORE to 2 s z", ":40\r\n"},
        {"HRANDFIELD h -50", "*50\r\n"},   {"SORT l STORE to", ":80\r\n"}, {"COPY z to REPLACE", ":1\r\n"},
        {"HSCAN h 0 COUNT 1", "*2\r\n$1"}, {"LCS 11 12", "$1\r\n1\r\n"},   {"LPOS l 7 COUNT 0", "*2\r\n"}};
    scene_t scene;
    client_t *client = &scene.clients[1];
    scene_open(&scene, 1, 2);
    for (const char *const *to = (const char *const[]){"MSET", "HSET h", "SADD s", "ZADD z", "RPUSH l", NULL};
         *to != NULL; to++)
        fill(client, *to, 40);
    for (size_t i = 0; i < CAKE_COUNT_OF(lines); i++) {
        for (uint64_t nth = 1; nth < 400; nth += 1 + nth / 16) {
            cake__host_fail_alloc(scene.cluster.members[1].host, nth, false);
            const char *answer = ask(client, "%s", lines[i][0]);
            cake__host_fail_alloc(scene.cluster.members[1].host, 0, false);
            if (client->is_closed) {
                client_close(client);
                client_open(client, &scene.cluster, 1);
                assert_answer(client, "SELECT 2", "+OK\r\n");
            } else if (strncmp(answer, "-OOM", 4) != 0) {
                assert_begins(answer, lines[i][1]);
            }
        }
    }
    scene_close(&scene);
}

/* ---- rows ---------------------------------------------------------------------------------------------------------*/

/* The manual takes its column of modes from CMD_DATASET. Some stream commands reject these arguments first. */
static void commands_that_need_a_dataset_are_rejected_in_a_cache(void **state)
{
    scene_t scene;
    scene_open(&scene, 1, 0);
    for (size_t i = 0; cake__data_commands[i] != NULL; i++) {
        for (const cake__command_t *row = cake__data_commands[i]; row->name != NULL; row++) {
            const char *reply =
                ask(&scene.clients[1], "%s%.*s", row->name, 2 * (abs(row->arity) - 1), " 1 1 1 1 1 1 1");
            const bool is_rejected = strstr(reply, "requires a database in mode consistent") != NULL;
            if (is_rejected != ((row->flags & CMD_DATASET) != 0) && !(row->group == GROUP_STREAM && *reply == '-'))
                fail_msg("%s: %s", row->name, reply);
        }
    }
    scene_close(&scene);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(whole_numbers_that_two_nodes_add_to_fields_and_scores_add_up),
        cmocka_unit_test(what_would_not_merge_is_refused_for_data_and_done_in_a_cache),
        cmocka_unit_test(concurrent_additions_to_a_hyperloglog_are_all_counted),
        cmocka_unit_test(a_hyperloglog_string_becomes_a_set_and_other_values_are_rejected),
        cmocka_unit_test(a_rename_leaves_what_has_not_arrived),
        cmocka_unit_test(a_list_keeps_its_order_though_a_clock_is_behind),
        cmocka_unit_test(there_is_always_room_between_two_items),
        cmocka_unit_test(a_search_finds_places_on_both_sides_of_the_date_line),
        cmocka_unit_test(answers_that_take_several_steps_are_whole),
        cmocka_unit_test(a_scan_goes_page_by_page_and_misses_nothing_wherever_it_is_sent),
        cmocka_unit_test(a_lack_of_memory_shortens_no_answer),
        cmocka_unit_test(commands_that_need_a_dataset_are_rejected_in_a_cache),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
