/* What clients of Redis write, as datacake/types.h shows and changes it. */
#include <datacake/types.h>

#include "resp/clients_test.h"

#define OUR  cake_key_str("our")
#define LONG 600

typedef struct site {
    cluster_t cluster;
    client_t clients[3];
    cake_types_t *types; /* of node 1 */
} site_t;

static void open_types(site_t *site)
{
    assert_int_equal(cake_types_open(site->cluster.members[1].store, "cache", NULL, &site->types), 0);
}

static client_t *open_site(site_t *site, int count)
{
    memset(site, 0, sizeof *site);
    cluster_open(&site->cluster, count, 7, NULL);
    for (int id = 1; id <= count; id++) {
        cluster_answer(&site->cluster, id);
        client_open(&site->clients[id], &site->cluster, id);
    }
    open_types(site);
    return &site->clients[1];
}

static void close_site(site_t *site)
{
    for (int id = 1; id <= 2 && site->clients[id].node != 0; id++)
        client_close(&site->clients[id]);
    cluster_close(&site->cluster);
}

/* Returns its timestamp. */
static cake_hlc_t assert_field(const site_t *site, const char *field, const char *value)
{
    cake_doc_t *doc;
    assert_int_equal(cake_map_get(site->types, OUR, cake_key_str(field), &doc), value == NULL ? CAKE_ENOTFOUND : 0);
    assert_string_equal(cake_doc_value(doc).data, value == NULL ? "" : value);
    assert_string_equal(cake_doc_key(doc).data, value == NULL ? "" : field);
    cake_hlc_t stamp = cake_doc_timestamp(doc);
    cake_doc_free(doc);
    return stamp;
}

typedef struct listed {
    char text[200];
    char last[LONG];
    size_t last_len;
} listed_t;

/* The first letter of a name, its length, and its value. */
static int list(void *arg, const cake_doc_t *doc)
{
    listed_t *listed = arg;
    const cake_slice_t name = cake_doc_key(doc);
    size_t at = strlen(listed->text);
    snprintf(listed->text + at, sizeof listed->text - at, "%.1s%zu=%s ", (const char *)name.data, name.len,
             (const char *)cake_doc_value(doc).data);
    memcpy(listed->last, name.data, listed->last_len = name.len);
    return 0;
}

/* At once, and one by one. */
static void assert_fields(const site_t *site, const char *prefix, const char *text)
{
    listed_t all = {0}, each = {0};
    cake_scan_t range = {.prefix = cake__slice_str(prefix)};
    assert_int_equal(cake_map_scan(site->types, OUR, &range, list, &all), 0);
    assert_string_equal(all.text, text);
    range.limit = 1;
    for (int i = 0; i < 10; i++) {
        range.after = cake__slice(each.last, each.last_len);
        assert_int_equal(cake_map_scan(site->types, OUR, &range, list, &each), 0);
    }
    assert_string_equal(each.text, text);
}

static int count(void *arg, const cake_listed_t *listed)
{
    (void)listed;
    ++*(int *)arg;
    return 0;
}

/* Node 2 goes on with its share after the delete, of which it has not heard. */
static void a_delete_removes_only_the_increments_that_it_has_seen(void **state)
{
    (void)state;
    site_t site;
    client_t *first = open_site(&site, 2), *second = &site.clients[2];
    assert_answer(second, "HINCRBY our n 100", ":100\r\n");
    assert_answer(second, "ZINCRBY best 100 a", "$3\r\n100\r\n");
    cluster_wait(&site.cluster, cluster_is_equal, 60000);
    cluster_cut_off(&site.cluster, 2, true);
    assert_answer(first, "DEL our best", ":2\r\n");
    cake__world_run_for(site.cluster.world, SECOND_NS);
    assert_answer(second, "HINCRBY our n 1", ":101\r\n");
    assert_answer(second, "ZINCRBY best 1 a", "$3\r\n101\r\n");
    client_close(second);
    cluster_cut_off(&site.cluster, 2, false);
    cake__world_run_for(site.cluster.world, 120 * SECOND_NS);
    client_open(second, &site.cluster, 2);
    for (int id = 1; id <= 2; id++) {
        assert_answer(&site.clients[id], "HGET our n\r\nZSCORE best a", "$1\r\n1\r\n$1\r\n1\r\n");
    }
    assert_answer(second, "HINCRBY our n 1", ":2\r\n");
    close_site(&site);
}

static void fields_show_with_their_sums_and_names(void **state)
{
    (void)state;
    site_t site;
    char name[LONG + 1] = {0}, line[LONG + 40];
    uint64_t size;
    client_t *client = open_site(&site, 2);
    memset(name, 'b', LONG);
    snprintf(line, sizeof line, "HSET our %s long", name);
    assert_answer(client, line, ":1\r\n");
    assert_fields(&site, "b", "b600=long ");
    assert_answer(client, "HSET our a 5 \"a\\x00a\" x \"b\\x00a\" y c z", ":4\r\n");
    assert_answer(client, "HINCRBY our a 1", ":6\r\n");
    assert_answer(client, "HINCRBY our b 1", ":1\r\n");
    assert_answer(&site.clients[2], "HINCRBY our d 7", ":7\r\n");
    assert_answer(client, "SET \"\" nameless", "+OK\r\n");
    cluster_wait(&site.cluster, cluster_is_equal, 60000);
    assert_answer(client, "HINCRBY our d 1", ":8\r\n");
    cluster_wait(&site.cluster, cluster_is_equal, 60000);
    for (int run = 0; run < 2; run++) {
        assert_int_equal(cake_types_allowed(site.cluster.members[1].store, "cache"), 0);
        assert_field(&site, "a", "6");
        assert_field(&site, "d", "8");
        assert_field(&site, name, "long");
        assert_fields(&site, "", "b600=long a1=6 a3=x b3=y b1=1 c1=z d1=8 ");
        assert_fields(&site, "b", "b600=long b3=y b1=1 ");
        assert_int_equal(cake_map_size(site.types, OUR, &size), 0);
        assert_int_equal(size, 7);
        cluster_crash(&site.cluster, 1);
        cluster_start(&site.cluster, 1);
        open_types(&site);
    }
    assert_int_equal(cake_map_put(site.types, OUR, cake_key_str(name), "new", 3, CAKE_ALL), 0);
    snprintf(line, sizeof line, "HGET our %s", name);
    assert_answer(&site.clients[2], line, "$3\r\nnew\r\n");
    close_site(&site);
}

static void to_write_a_field_takes_its_sum(void **state)
{
    (void)state;
    site_t site;
    cake_result_t result;
    int maps = 0;
    client_t *client = open_site(&site, 1);
    cake_edit_t edit = {.key = cake_key_str("n"), .value = "20", .len = 2, .has_condition = true};
    assert_answer(client, "HINCRBY our n 5", ":5\r\n");
    assert_int_equal(cake_map_write(site.types, OUR, &edit, 1, NULL, &result), CAKE_ECONFLICT);
    edit.expected = assert_field(&site, "n", "5");
    assert_int_equal(result.timestamp, edit.expected);
    assert_int_equal(cake_map_write(site.types, OUR, &edit, 1, NULL, &result), 0);
    assert_int_equal(assert_field(&site, "n", "20"), result.timestamp);
    assert_answer(client, "HINCRBY our n 1", ":21\r\n");
    edit.expected = result.timestamp;
    assert_int_equal(cake_map_write(site.types, OUR, &edit, 1, NULL, NULL), CAKE_ECONFLICT);
    assert_field(&site, "n", "21");
    assert_int_equal(cake_map_del(site.types, OUR, edit.key, CAKE_NONE), 0);
    assert_field(&site, "n", NULL);
    assert_answer(client, "EXISTS our", ":0\r\n");
    assert_int_equal(cake_types_list(site.types, CAKE_MAP, NULL, count, &maps), 0);
    assert_int_equal(maps, 0);
    assert_answer(client, "HINCRBY our n 1", ":1\r\n");
    assert_field(&site, "n", "1");
    close_site(&site);
}

static void assert_place(const site_t *site, const char *member, uint64_t place, double score)
{
    uint64_t found;
    double has;
    assert_int_equal(cake_sorted_place(site->types, OUR, cake_key_str(member), false, &found), 0);
    assert_int_equal(found, place);
    assert_int_equal(cake_sorted_get(site->types, OUR, cake_key_str(member), &has), 0);
    assert_true(has == score);
}

static void members_stand_where_their_sums_put_them(void **state)
{
    (void)state;
    site_t site;
    char name[LONG + 1] = {0};
    client_t *client = open_site(&site, 1);
    memset(name, 'b', LONG);
    assert_answer(client, "ZADD our 1.5 a 2 b", ":2\r\n");
    assert_place(&site, "a", 0, 1.5);
    assert_answer(client, "ZINCRBY our 3 a", "$3\r\n4.5\r\n");
    assert_answer(client, "ZINCRBY our 3 c", "$1\r\n3\r\n");
    assert_int_equal(cake_sorted_put(site.types, OUR, cake_key_str(name), 4, CAKE_NONE), 0);
    assert_place(&site, "c", 1, 3);
    assert_place(&site, name, 2, 4);
    assert_place(&site, "a", 3, 4.5);
    assert_int_equal(cake_sorted_put(site.types, OUR, cake_key_str("a"), 1, CAKE_NONE), 0);
    assert_place(&site, "a", 0, 1);
    assert_answer(client, "ZSCORE our a", "$1\r\n1\r\n");
    close_site(&site);
}

static void note(void *arg, const cake_change_t *change)
{
    listed_t *told = arg;
    cake_typed_change_t typed;
    size_t at = strlen(told->text);
    assert_true(cake_types_change(change, &typed));
    if (!typed.is_silent)
        snprintf(told->text + at, sizeof told->text - at, "%zu%s%.*s ", typed.name.len,
                 typed.is_added      ? "+"
                 : change->is_delete ? "-"
                                     : "=",
                 (int)typed.value.len, typed.value.len == 0 ? "" : (const char *)typed.value.data);
}

static void watches_tell_fields_and_no_records(void **state)
{
    (void)state;
    site_t site;
    listed_t told = {0};
    char name[LONG + 1] = {0};
    cake_watch_t *watch;
    client_t *client = open_site(&site, 1);
    memset(name, 'b', LONG);
    assert_int_equal(cake_store_watch(site.cluster.members[1].store, "cache", note, &told, &watch), 0);
    assert_int_equal(cake_map_put(site.types, OUR, cake_key_str(name), "v", 1, CAKE_NONE), 0);
    assert_answer(client, "HINCRBY our n 5", ":5\r\n");
    assert_answer(client, "HDEL our n", ":1\r\n");
    assert_answer(client, "RPUSH log a", ":1\r\n");
    assert_answer(client, "SET \"\" nameless", "+OK\r\n");
    assert_string_equal(told.text, "600=v 1+ 1- ");
    cake_watch_stop(watch);
    close_site(&site);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_delete_removes_only_the_increments_that_it_has_seen),
        cmocka_unit_test(fields_show_with_their_sums_and_names),
        cmocka_unit_test(to_write_a_field_takes_its_sum),
        cmocka_unit_test(members_stand_where_their_sums_put_them),
        cmocka_unit_test(watches_tell_fields_and_no_records),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
