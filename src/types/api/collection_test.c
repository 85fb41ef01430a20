/* Maps and sets on simulated clusters. */
#include "store/cluster_test.h"
#include "types/api/handle.h"

#define NODES 3
#define OUR   cake_key_str("our")

typedef struct site {
    cluster_t cluster;
    cake_types_t *types[NODES + 1];
} site_t;

static cake_types_t *open_types(cluster_t *cluster, int id)
{
    cake_types_t *types;
    assert_int_equal(cake_types_open(cluster->members[id].store, "ks", NULL, &types), 0);
    return types;
}

static void open_site(site_t *site, int count)
{
    memset(site, 0, sizeof *site);
    cluster_open(&site->cluster, count, 7, NULL);
    for (int id = 1; id <= count; id++)
        site->types[id] = open_types(&site->cluster, id);
}

static void put(const site_t *site, int id, const char *field, const char *value)
{
    assert_int_equal(cake_map_put(site->types[id], OUR, cake_key_str(field), value, strlen(value), CAKE_NONE), 0);
}

static void assert_field(const site_t *site, int id, const char *field, const char *value)
{
    cake_doc_t *doc;
    int err = cake_map_get(site->types[id], OUR, cake_key_str(field), &doc);
    assert_int_equal(err, value == NULL ? CAKE_ENOTFOUND : 0);
    if (value != NULL) {
        assert_string_equal(cake_doc_value(doc).data, value);
        assert_string_equal(cake_doc_key(doc).data, field);
    }
    cake_doc_free(doc);
}

static uint64_t members_of(const site_t *site, int id)
{
    uint64_t size;
    assert_int_equal(cake_set_size(site->types[id], OUR, &size), 0);
    return size;
}

static void add_many(const site_t *site, int id, int from, int to)
{
    cake_edit_t edits[500];
    static char names[500][64];
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    for (int i = from; i < to; i += 500) {
        for (int k = 0; k < 500; k++) {
            snprintf(names[k], sizeof names[k], "a member with a long name, of which there are many: %06d", i + k);
            edits[k] = (cake_edit_t){.key = cake_key_str(names[k])};
        }
        assert_int_equal(cake_set_write(site->types[id], OUR, edits, 500, &options, NULL), 0);
    }
}

static uint64_t live_of(const site_t *site, int id)
{
    cake_store_stats_t stats;
    assert_int_equal(cake_store_stats(site->cluster.members[id].store, &stats), 0);
    return stats.live;
}

static uint64_t tombstones_of(const site_t *site, int id)
{
    cake_store_stats_t stats;
    assert_int_equal(cake_store_stats(site->cluster.members[id].store, &stats), 0);
    return stats.tombstones;
}

static void both_sides_of_a_split_keep_their_fields_and_members(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, NODES);
    put(&site, 1, "name", "Ada");
    cluster_wait(&site.cluster, cluster_is_equal, 60000);
    cluster_cut_off(&site.cluster, 3, true);
    put(&site, 1, "city", "London");
    put(&site, 3, "year", "1815");
    put(&site, 1, "name", "Ada L.");
    assert_int_equal(cake_set_add(site.types[1], OUR, cake_key_str("x"), CAKE_NONE), 0);
    assert_int_equal(cake_set_add(site.types[3], OUR, cake_key_str("y"), CAKE_NONE), 0);
    cluster_cut_off(&site.cluster, 3, false);
    cluster_wait(&site.cluster, cluster_is_equal, 60000);
    for (int id = 1; id <= NODES; id++) {
        assert_field(&site, id, "name", "Ada L.");
        assert_field(&site, id, "city", "London");
        assert_field(&site, id, "year", "1815");
        assert_field(&site, id, "x", NULL);
        assert_int_equal(members_of(&site, id), 2);
        assert_int_equal(cake_set_has(site.types[id], OUR, cake_key_str("y")), 0);
        assert_int_equal(cake_set_has(site.types[id], OUR, cake_key_str("name")), CAKE_ENOTFOUND);
    }
    cluster_close(&site.cluster);
}

/* Node 3 adds one member before the others clear the set, and one afterwards, and hears of that only later. */
static void clearing_takes_what_is_older_wherever_it_is(void **state)
{
    (void)state;
    for (int restarts = 0; restarts < 2; restarts++) {
        site_t site;
        open_site(&site, NODES);
        add_many(&site, 1, 0, 3000);
        put(&site, 1, "name", "stays");
        assert_int_equal(cake_set_add(site.types[1], cake_key_str("our neighbours"), cake_key_str("x"), CAKE_NONE), 0);
        cluster_wait(&site.cluster, cluster_is_equal, 60000);
        cluster_cut_off(&site.cluster, 3, true);
        add_many(&site, 3, 5000, 5500);
        cake__world_run_for(site.cluster.world, 2 * SECOND_NS);
        assert_int_equal(cake_set_clear(site.types[1], OUR, CAKE_QUORUM), 0);
        const cake_edit_t new_one = {.key = cake_key_str("new"), .has_condition = true};
        const cake_edit_t first = {.key = cake_key_str("a member with a long name, of which there are many: 000001"),
                                   .has_condition = true};
        assert_int_equal(cake_set_write(site.types[1], OUR, &first, 1, NULL, NULL), 0); /* there is none any more */
        assert_int_equal(cake_set_write(site.types[1], OUR, &first, 1, NULL, NULL), CAKE_ECONFLICT);
        assert_int_equal(cake_set_del(site.types[1], OUR, first.key, CAKE_NONE), 0);
        assert_int_equal(members_of(&site, 1), 0);
        assert_int_equal(members_of(&site, 2), 0);
        assert_int_equal(members_of(&site, 3), 3500);
        assert_int_equal(cake_set_write(site.types[1], OUR, &new_one, 1, NULL, NULL), 0);
        cake__world_run_for(site.cluster.world, 2 * SECOND_NS);
        assert_int_equal(cake_set_add(site.types[3], OUR, cake_key_str("newer"), CAKE_NONE), 0);
        for (int id = 1; id <= NODES && restarts; id++) {
            cluster_crash(&site.cluster, id);
            cluster_start(&site.cluster, id);
            site.types[id] = open_types(&site.cluster, id);
        }
        cluster_cut_off(&site.cluster, 3, false);
        cake__world_run_for(site.cluster.world, 60 * SECOND_NS);
        assert_true(cluster_is_equal(&site.cluster));
        for (int id = 1; id <= NODES; id++) {
            assert_int_equal(members_of(&site, id), 2);
            assert_field(&site, id, "name", "stays");
            assert_int_equal(live_of(&site, id), 4); /* two members, a neighbour, a field */
            assert_int_equal(tombstones_of(&site, id), 0);
        }
        cluster_close(&site.cluster);
    }
}

/* Node 1 extends a member that the others have cleared, hears of that from node 3, and restarts. Node 2 has added it
 * again before it was extended. */
static void what_was_extended_and_cleared_takes_no_later_member(void **state)
{
    (void)state;
    site_t site;
    const cake_key_t x = cake_key_str("x");
    open_site(&site, NODES);
    cluster_cut_off(&site.cluster, 1, true);
    assert_int_equal(cake_set_add(site.types[1], OUR, x, CAKE_NONE), 0);
    cake__world_run_for(site.cluster.world, SECOND_NS);
    assert_int_equal(cake_set_clear(site.types[2], OUR, CAKE_ONE), 0);
    cluster_cut_off(&site.cluster, 2, true);
    assert_int_equal(cake_set_add(site.types[2], OUR, x, CAKE_NONE), 0);
    cake__world_run_for(site.cluster.world, SECOND_NS);
    assert_int_equal(cake_set_expire(site.types[1], OUR, x, 3600000, NULL, NULL), 0);
    cake__world_cut_both(site.cluster.world, 1, 3, false);
    cake__world_run_for(site.cluster.world, 20 * SECOND_NS);
    assert_int_equal(members_of(&site, 1) + members_of(&site, 3), 0);
    cluster_crash(&site.cluster, 1);
    cluster_start(&site.cluster, 1);
    site.types[1] = open_types(&site.cluster, 1);
    assert_int_equal(members_of(&site, 1), 0);
    cluster_cut_off(&site.cluster, 2, false);
    cake__world_run_for(site.cluster.world, 20 * SECOND_NS);
    for (int id = 1; id <= NODES; id++)
        assert_int_equal(cake_set_has(site.types[id], OUR, x), 0);
    cluster_close(&site.cluster);
}

/* Node 3 clears the set while it is cut off, for so long that the others forget it. Theirs is newer than that. */
/* Node 3 has not heard that the set was cleared. */
static void to_extend_a_member_does_not_save_it(void **state)
{
    (void)state;
    site_t site;
    const cake_key_t x = cake_key_str("x");
    open_site(&site, NODES);
    assert_int_equal(cake_set_add(site.types[1], OUR, x, CAKE_ALL), 0);
    cluster_cut_off(&site.cluster, 3, true);
    assert_int_equal(cake_set_clear(site.types[1], OUR, CAKE_ONE), 0);
    cake__world_run_for(site.cluster.world, SECOND_NS);
    assert_int_equal(cake_set_expire(site.types[3], OUR, x, 3600000, NULL, NULL), 0);
    cluster_cut_off(&site.cluster, 3, false);
    cake__world_run_for(site.cluster.world, 200 * SECOND_NS);
    for (int id = 1; id <= NODES; id++)
        assert_int_equal(members_of(&site, id) + live_of(&site, id), 0);
    cluster_close(&site.cluster);
}

static void who_comes_back_clears_nothing_that_is_newer(void **state)
{
    (void)state;
    site_t site;
    const cake_key_t later = cake_key_str("later"), other = cake_key_str("other");
    open_site(&site, NODES);
    add_many(&site, 1, 0, 10);
    cluster_wait(&site.cluster, cluster_is_equal, 60000);
    cluster_cut_off(&site.cluster, 3, true);
    cake__world_run_for(site.cluster.world, SECOND_NS);
    assert_int_equal(cake_set_clear(site.types[3], OUR, CAKE_NONE), 0);
    cake__world_run_for(site.cluster.world, SECOND_NS);
    assert_int_equal(cake_set_add(site.types[1], OUR, later, CAKE_QUORUM), 0);
    assert_int_equal(cake_set_add(site.types[1], OUR, other, CAKE_QUORUM), 0);
    cake__world_run_for(site.cluster.world, SECOND_NS);
    assert_int_equal(cake_set_del(site.types[1], OUR, other, CAKE_QUORUM), 0);
    cake__world_run_for(site.cluster.world, (24 * 3600 + 600) * SECOND_NS);
    assert_int_equal(tombstones_of(&site, 1), 0);
    cluster_cut_off(&site.cluster, 3, false);
    cake__world_run_for(site.cluster.world, 60 * SECOND_NS);
    assert_true(cluster_is_equal(&site.cluster));
    for (int id = 1; id <= NODES; id++)
        assert_int_equal(cake_set_has(site.types[id], OUR, later), 0);
    cluster_close(&site.cluster);
}

/* What is cleared stays so over a restart in the middle, and while another node holds up the tombstones. */
static void a_restart_brings_no_member_back(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, 2);
    cluster_cut_off(&site.cluster, 2, true);
    add_many(&site, 1, 0, 5000);
    assert_int_equal(cake_set_clear(site.types[1], OUR, CAKE_NONE), 0);
    for (int i = 0; i < 3; i++) {
        cake__world_run_for(site.cluster.world, SECOND_NS / 500);
        cluster_crash(&site.cluster, 1);
        cluster_start(&site.cluster, 1);
        site.types[1] = open_types(&site.cluster, 1);
        assert_int_equal(members_of(&site, 1), 0);
    }
    cake__world_run_for(site.cluster.world, 2 * SECOND_NS);
    assert_int_equal(live_of(&site, 1), 0);
    assert_int_equal(tombstones_of(&site, 1), 5001); /* and the wipe */
    cluster_cut_off(&site.cluster, 2, false);
    cake__world_run_for(site.cluster.world, 60 * SECOND_NS);
    assert_int_equal(members_of(&site, 2), 0);
    assert_int_equal(tombstones_of(&site, 1) + tombstones_of(&site, 2), 0);
    assert_int_equal(live_of(&site, 1) + live_of(&site, 2), 0);
    cluster_close(&site.cluster);
}

typedef struct {
    char names[64];
} listed_t;

static int list(void *arg, const cake_doc_t *doc)
{
    listed_t *listed = arg;
    size_t len = strlen(listed->names);
    snprintf(listed->names + len, sizeof listed->names - len, "%s ", (const char *)cake_doc_key(doc).data);
    return 0;
}

static void fields_are_listed_in_parts(void **state)
{
    (void)state;
    site_t site;
    listed_t all = {""}, some = {""}, rest = {""};
    open_site(&site, 1);
    const char *fields[] = {"b1", "a", "b2", "c", "b3"};
    for (size_t i = 0; i < CAKE_COUNT_OF(fields); i++)
        put(&site, 1, fields[i], "v");
    assert_int_equal(cake_map_scan(site.types[1], OUR, NULL, list, &all), 0);
    const cake_scan_t first = {.prefix = cake__slice("b", 1), .limit = 2};
    assert_int_equal(cake_map_scan(site.types[1], OUR, &first, list, &some), 0);
    const cake_scan_t next = {.prefix = cake__slice("b", 1), .after = cake__slice("b2", 2)};
    assert_int_equal(cake_map_scan(site.types[1], OUR, &next, list, &rest), 0);
    assert_string_equal(all.names, "a b1 b2 b3 c ");
    assert_string_equal(some.names, "b1 b2 ");
    assert_string_equal(rest.names, "b3 ");
    cluster_close(&site.cluster);
}

static void bad_input_changes_nothing(void **state)
{
    (void)state;
    site_t site;
    char long_name[CAKE_KEY_MAX + 1];
    const cake_edit_t with_value = {.key = cake_key_str("x"), .value = "v", .len = 1};
    cake_doc_t *doc;
    memset(long_name, 'x', sizeof long_name);
    open_site(&site, 1);
    cake_types_t *types = site.types[1];
    const cake_key_t name = cake_key_str("x"), none = cake_key_bytes("", 0), longest = cake_key_bytes(long_name, 507);
    assert_int_equal(cake_map_put(types, none, name, "v", 1, CAKE_NONE), CAKE_EINVAL);
    assert_int_equal(cake_map_put(types, OUR, none, "v", 1, CAKE_NONE), CAKE_EINVAL);
    assert_int_equal(cake_map_put(types, OUR, longest, NULL, 1, CAKE_NONE), CAKE_EINVAL);
    assert_int_equal(cake_map_put(types, OUR, longest, "v", SIZE_MAX, CAKE_NONE), CAKE_ETOOBIG);
    assert_int_equal(cake_map_put(types, longest, name, "v", 1, CAKE_NONE), CAKE_EINVAL);
    assert_int_equal(cake_map_get(types, cake_key_bytes(long_name, 480), longest, &doc), CAKE_EINVAL);
    assert_int_equal(cake_map_clear(types, longest, CAKE_NONE), CAKE_EINVAL);
    assert_int_equal(cake_map_put(NULL, OUR, name, "v", 1, CAKE_NONE), CAKE_EINVAL);
    assert_int_equal(cake_set_write(types, OUR, &with_value, 1, NULL, NULL), CAKE_EINVAL);
    assert_int_equal(cake_set_write(types, OUR, NULL, 1, NULL, NULL), CAKE_EINVAL);
    static const cake_slice_t wrong[] = {{NULL, 3}, {"x", SIZE_MAX}, {"x", SIZE_MAX - 5}};
    for (size_t i = 0; i < CAKE_COUNT_OF(wrong); i++) {
        const cake_scan_t prefix = {.prefix = wrong[i]}, after = {.after = wrong[i]};
        const cake_edit_t edits[] = {{.key = longest}, {.key = cake_key_bytes(wrong[i].data, wrong[i].len)}};
        assert_int_equal(cake_set_scan(types, OUR, &prefix, list, NULL), CAKE_EINVAL);
        assert_int_equal(cake_set_scan(types, OUR, &after, list, NULL), CAKE_EINVAL);
        assert_int_equal(cake_set_write(types, OUR, edits, 2, NULL, NULL), CAKE_EINVAL);
        assert_int_equal(cake_set_add(types, OUR, edits[1].key, CAKE_NONE), CAKE_EINVAL);
    }
    assert_int_equal(live_of(&site, 1), 0);
    cluster_close(&site.cluster);
}

/* Keys that look like ours are a program's own, in keyspaces without types. */
static void a_document_that_looks_like_a_wipe_takes_nothing(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake_types_t *types;
    const cake_key_t wipe = cake_key_bytes("\xffwm1\0\0", 7), member = cake_key_bytes("\xffm1\0\0x", 6);
    const cake_key_t strange = cake_key_bytes("\xffn", 2);
    cluster_open(&cluster, 1, 8, NULL);
    cake_store_t *store = cluster.members[1].store;
    assert_int_equal(cake_store_put(store, "ks", member, "mine", 4, CAKE_NONE), 0);
    const cake_edit_t edit = {.key = wipe, .value = "mine", .len = 4, .ttl_ms = 3600000};
    assert_int_equal(cake_store_write(store, "ks", &edit, 1, NULL, NULL), 0);
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    cake_doc_t *doc;
    assert_int_equal(cake_store_get(store, "ks", member, &doc), 0);
    cake_doc_free(doc);
    assert_int_equal(cake_store_put(store, "ks", strange, "mine", 4, CAKE_NONE), 0);
    types = open_types(&cluster, 1);
    assert_int_equal(cake_set_add(types, OUR, member, CAKE_NONE), 0);
    assert_int_equal(cake_set_clear(types, OUR, CAKE_NONE), 0);
    assert_int_equal(cake_store_get(store, "ks", strange, &doc), 0);
    cake_doc_free(doc);
    cluster_close(&cluster);
}

static void sets_are_cleared_where_no_node_is_ever_forgotten(void **state)
{
    (void)state;
    site_t site = {0};
    const cake__world_options_t options = {.seed = 10};
    site.cluster.options.size = sizeof site.cluster.options;
    site.cluster.options.forget_after_ms = UINT64_MAX;
    assert_int_equal(cake__world_new(&options, &site.cluster.world), 0);
    cluster_add(&site.cluster);
    cluster_start(&site.cluster, 1);
    cluster_wait(&site.cluster, cluster_has_joined, 20000);
    site.types[1] = open_types(&site.cluster, 1);
    assert_int_equal(cake_set_add(site.types[1], OUR, cake_key_str("x"), CAKE_NONE), 0);
    assert_int_equal(cake_set_clear(site.types[1], OUR, CAKE_NONE), 0);
    assert_int_equal(members_of(&site, 1), 0);
    cluster_close(&site.cluster);
}

static void a_released_node_holds_up_clearing(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake__world_options_t options = {.seed = 9};
    uint64_t size;
    cluster.options.size = sizeof cluster.options;
    assert_int_equal(cake__world_new(&options, &cluster.world), 0);
    cluster_add(&cluster);
    cluster_add(&cluster);
    cluster.members[2].is_released = true;
    cluster_start(&cluster, 1);
    cluster_start(&cluster, 2);
    cluster_wait(&cluster, cluster_has_joined, 20000);
    cake_types_t *types = open_types(&cluster, 1);
    assert_int_equal(cake_set_add(types, OUR, cake_key_str("x"), CAKE_ALL), 0);
    assert_int_equal(cake_set_clear(types, OUR, CAKE_NONE), CAKE_EVERSION);
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    assert_int_equal(cake_set_size(types, OUR, &size), 0);
    assert_int_equal(size, 1);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(both_sides_of_a_split_keep_their_fields_and_members),
        cmocka_unit_test(clearing_takes_what_is_older_wherever_it_is),
        cmocka_unit_test(what_was_extended_and_cleared_takes_no_later_member),
        cmocka_unit_test(who_comes_back_clears_nothing_that_is_newer),
        cmocka_unit_test(a_restart_brings_no_member_back),
        cmocka_unit_test(fields_are_listed_in_parts),
        cmocka_unit_test(bad_input_changes_nothing),
        cmocka_unit_test(to_extend_a_member_does_not_save_it),
        cmocka_unit_test(a_document_that_looks_like_a_wipe_takes_nothing),
        cmocka_unit_test(sets_are_cleared_where_no_node_is_ever_forgotten),
        cmocka_unit_test(a_released_node_holds_up_clearing),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
