/* How keys merge that two nodes have changed while they were apart. */
#include "resp/server/scene_test.h"
#include "resp/server/server.h"

typedef struct {
    scene_t *scene;
    client_t *one, *two;
} pair_t;

static pair_t open_pair(void **state)
{
    scene_t *scene = scene_open(state, 2);
    client_t *one = scene_client(scene, 1);
    return (pair_t){scene, one, scene_client(scene, 2)};
}

static void meet(const pair_t *pair)
{
    cluster_cut_off(&pair->scene->cluster, 2, false);
    for (int i = 0; i < 2; i++) { /* what arrives may be wiped */
        scene_pass(pair->scene, 1000);
        cluster_wait(&pair->scene->cluster, cluster_is_equal, 60000);
    }
}

static void part(const pair_t *pair)
{
    meet(pair);
    cluster_cut_off(&pair->scene->cluster, 2, true);
}

static void assert_both(const pair_t *pair, const char *line, const char *answer)
{
    assert_answer(pair->one, line, answer);
    assert_answer(pair->two, line, answer);
}

static void a_member_is_removed_though_its_set_has_not_arrived(void **state)
{
    const pair_t pair = open_pair(state);
    part(&pair);
    assert_answer(pair.two, "SADD s a b", ":2\r\n");
    scene_pass(pair.scene, 10);
    assert_answer(pair.one, "SREM s a", ":0\r\n");
    meet(&pair);
    assert_both(&pair, "SMEMBERS s", "*1\r\n$1\r\nb\r\n");
}

static void del_takes_what_has_ended_here_and_was_extended_elsewhere(void **state)
{
    const pair_t pair = open_pair(state);
    assert_answer(pair.one, "HSET h f v\r\nEXPIRE h 10", ":1\r\n:1\r\n");
    part(&pair);
    assert_answer(pair.two, "PERSIST h", ":1\r\n");
    scene_pass(pair.scene, 10000);
    assert_answer(pair.one, "DEL h", ":0\r\n");
    meet(&pair);
    assert_both(&pair, "EXISTS h", ":0\r\n");
}

static void del_takes_the_deadline_of_what_two_nodes_have_emptied(void **state)
{
    const pair_t pair = open_pair(state);
    assert_answer(pair.one, "SADD s a b\r\nEXPIRE s 1000", ":2\r\n:1\r\n");
    part(&pair);
    assert_answer(pair.one, "SREM s a", ":1\r\n");
    assert_answer(pair.two, "SREM s b", ":1\r\n");
    meet(&pair);
    assert_answer(pair.one, "DEL s\r\nSADD s c\r\nTTL s", ":0\r\n:1\r\n:-1\r\n");
}

static void what_a_node_adds_after_its_own_del_stays(void **state)
{
    const pair_t pair = open_pair(state);
    part(&pair);
    assert_answer(pair.two, "HSET h old v\r\nHSET i old v", ":1\r\n:1\r\n");
    scene_pass(pair.scene, 10);
    assert_answer(pair.one, "DEL h\r\nHINCRBY h n 1\r\nDEL i", ":0\r\n:1\r\n:0\r\n");
    cake__host_jump_clock(pair.scene->cluster.members[1].host, -500);
    assert_answer(pair.one, "HINCRBY i n 1", ":1\r\n");
    meet(&pair);
    assert_both(&pair, "HGETALL h", "*2\r\n$1\r\nn\r\n$1\r\n1\r\n");
    assert_both(&pair, "HGETALL i", "*2\r\n$1\r\nn\r\n$1\r\n1\r\n");
}

/* The SET is after the drop, as the increment is that it has seen; by the clock of its node it is before. */
static void what_a_set_has_seen_stays_away_whatever_its_clock_says(void **state)
{
    scene_t *scene = scene_open(state, 3);
    const pair_t pair = {scene, scene_client(scene, 1), scene_client(scene, 3)};
    client_t *apart = scene_client(scene, 2);
    part(&pair);
    assert_answer(apart, "FLUSHDB", OK);
    scene_pass(scene, 100);
    assert_answer(pair.two, "INCRBY n 5", ":5\r\n");
    scene_pass(scene, 1000);
    cake__host_jump_clock(scene->cluster.members[1].host, -5000);
    assert_answer(pair.one, "GET n\r\nSET n 100", "$1\r\n5\r\n" OK);
    meet(&pair);
    assert_both(&pair, "GET n", "$3\r\n100\r\n");
}

/* Sends a SCAN to node 1, and replaces the command in `line` with the next one. Returns the reply. */
static const char *scan_page(const pair_t *pair, char line[64])
{
    cake__buf_clear(&pair->one->in);
    client_send(pair->one, cake__slice_str(line));
    client_send(pair->one, cake__slice_str("\r\n"));
    scene_pass(pair->scene, 100);
    cake__put_u8(&pair->one->in, 0);
    const char *page = (const char *)pair->one->in.data, *cursor = strchr(strchr(page, '$'), '\n') + 1;
    (void)snprintf(line, 64, "SCAN %.*s", (int)strcspn(cursor, "\r"), cursor);
    return page;
}

static void a_scan_tells_a_key_whose_kind_an_older_write_changes_meanwhile(void **state)
{
    const pair_t pair = open_pair(state);
    char line[64] = "SCAN 0 COUNT 1";
    part(&pair);
    assert_answer(pair.one, "ZADD k 1 a\r\nSADD z a", ":1\r\n:1\r\n");
    scene_pass(pair.scene, 5000);
    assert_answer(pair.two, "SADD k a", ":1\r\n");
    scene_pass(pair.scene, 5000);
    assert_non_null(strstr(scan_page(&pair, line), "*1\r\n$1\r\nz\r\n"));
    meet(&pair);
    assert_answer(pair.one, "TYPE k", "+set\r\n");
    assert_answer(pair.one, line, "*2\r\n$1\r\n0\r\n*1\r\n$1\r\nk\r\n");
}

static void a_string_from_a_peer_replaces_a_collection_that_was_read(void **state)
{
    const pair_t pair = open_pair(state);
    assert_answer(pair.one, "HSET k f v\r\nTYPE k\r\nSADD j a\r\nTYPE j", ":1\r\n+hash\r\n:1\r\n+set\r\n");
    assert_answer(pair.one, "SET j own\r\nGET j", "+OK\r\n$3\r\nown\r\n");
    meet(&pair);
    assert_answer(pair.two, "SET k v", "+OK\r\n");
    meet(&pair);
    assert_both(&pair, "MGET k j", "*2\r\n$1\r\nv\r\n$3\r\nown\r\n");
}

#define ITEM(text) "$1\r\n" #text "\r\n"

/* These ranges are long enough to be read by a scan. The second one includes edits that are still pending. */
static void a_range_of_a_list_has_stored_and_pending_items(void **state)
{
    const pair_t pair = open_pair(state);
    assert_answer(pair.one, "RPUSH l a b c d f g h i j k l\r\nLREM l 0 c", ":11\r\n:1\r\n");
    assert_answer(pair.one, "LINSERT l AFTER d e", ":11\r\n");
    meet(&pair);
    assert_both(&pair, "LRANGE l 1 -2",
                "*9\r\n" ITEM(b) ITEM(d) ITEM(e) ITEM(f) ITEM(g) ITEM(h) ITEM(i) ITEM(j) ITEM(k));
    assert_answer(pair.two, "MULTI\r\nLREM l 0 f\r\nRPUSH l m\r\nLRANGE l 3 -1\r\nEXEC",
                  "+OK\r\n+QUEUED\r\n+QUEUED\r\n+QUEUED\r\n*3\r\n:1\r\n:11\r\n"
                  "*8\r\n" ITEM(e) ITEM(g) ITEM(h) ITEM(i) ITEM(j) ITEM(k) ITEM(l) ITEM(m));
}

static cake__directory_t *directory_of(const pair_t *pair)
{
    return &scene_server(pair->scene, 1)->context.dbs[0].keys.directory;
}

/* SET moves the counter behind the cursor. A failed allocation then discards the directory, which recorded the move. */
static void a_scan_begins_again_when_its_moved_keys_are_lost(void **state)
{
    const pair_t pair = open_pair(state);
    char line[64] = "SCAN 0 COUNT 1";
    assert_answer(pair.one, "INCR a\r\nMSET b 1 c 1", ":1\r\n+OK\r\n");
    assert_non_null(strstr(scan_page(&pair, line), ITEM(b)));
    assert_answer(pair.one, "SET a 5", "+OK\r\n");
    cake__directory_free(directory_of(&pair));
    assert_null(strstr(scan_page(&pair, line), ITEM(a)));
    assert_string_not_equal(line, "SCAN 0");
    assert_non_null(strstr(scan_page(&pair, line), ITEM(a)));
    assert_string_equal(line, "SCAN 0");
}

/* A reader thread can find an item deleted before the rank index has been notified. The extra entry imitates that. */
static void a_range_omits_an_item_that_only_the_index_has(void **state)
{
    const pair_t pair = open_pair(state);
    const cake_slice_t place = cake__slice_str("deleted");
    cake__directory_t *directory = directory_of(&pair);
    assert_answer(pair.one, "RPUSH l a b\r\nLLEN l", ":2\r\n:2\r\n");
    cake__rank_index_t *index = cake__directory_find(directory, cake__slice_str("l"))->index;
    const cake__ranked_t deleted = {.suffix = place, .name = place};
    assert_int_equal(cake__rank_index_put(&directory->indexes, index, &deleted), 0);
    assert_answer(pair.one, "LLEN l\r\nLRANGE l 0 -1\r\nLINDEX l 0", ":3\r\n*2\r\n" ITEM(a) ITEM(b) NIL);
}

static void the_directory_drops_an_indexed_list_that_is_gone(void **state)
{
    const pair_t pair = open_pair(state);
    const char *const removals[] = {"LTRIM l 1 0", "FLUSHDB"};
    for (size_t i = 0; i < CAKE_COUNT_OF(removals); i++) {
        assert_answer(pair.one, "RPUSH l a b\r\nLLEN l", ":2\r\n:2\r\n");
        meet(&pair);
        assert_answer(pair.one, "LLEN l", ":2\r\n");
        assert_answer(pair.two, removals[i], OK);
        meet(&pair);
        scene_pass(pair.scene, 5000);
        assert_int_equal(directory_of(&pair)->keys.count, 0);
    }
}

/* Both nodes compute the same position between a and z, so only the tags tell the new items apart. */
static void concurrent_inserts_at_one_position_both_stay(void **state)
{
    const pair_t pair = open_pair(state);
    assert_answer(pair.one, "RPUSH l a z", ":2\r\n");
    assert_answer(pair.two, "RPUSH other a z", ":2\r\n");
    part(&pair);
    assert_both(&pair, "LINSERT l AFTER a m", ":3\r\n");
    meet(&pair);
    assert_both(&pair, "LLEN l", ":4\r\n");
}

#define TEN(text) text text text text text text text text text text

static void mget_reads_more_keys_than_one_prefetch_accepts(void **state)
{
    const pair_t pair = open_pair(state);
    assert_answer(pair.one, "SET s v\r\nINCR n\r\nSADD z a", OK ":1\r\n:1\r\n");
    assert_answer(pair.one, "MGET" TEN(" s n z missing"), "*40\r\n" TEN(ITEM(v) ITEM(1) NIL NIL));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        ON_BOTH(a_member_is_removed_though_its_set_has_not_arrived),
        ON_BOTH(del_takes_what_has_ended_here_and_was_extended_elsewhere),
        ON_BOTH(del_takes_the_deadline_of_what_two_nodes_have_emptied),
        ON_BOTH(what_a_node_adds_after_its_own_del_stays),
        ON_BOTH(what_a_set_has_seen_stays_away_whatever_its_clock_says),
        ON_BOTH(a_scan_tells_a_key_whose_kind_an_older_write_changes_meanwhile),
        ON_BOTH(a_scan_begins_again_when_its_moved_keys_are_lost),
        ON_BOTH(a_string_from_a_peer_replaces_a_collection_that_was_read),
        ON_BOTH(a_range_of_a_list_has_stored_and_pending_items),
        ON_BOTH(a_range_omits_an_item_that_only_the_index_has),
        ON_BOTH(the_directory_drops_an_indexed_list_that_is_gone),
        ON_BOTH(concurrent_inserts_at_one_position_both_stay),
        ON_BOTH(mget_reads_more_keys_than_one_prefetch_accepts),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
