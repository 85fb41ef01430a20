/* Tests that a copy which lacks writes serves no other node and no export, and that a lagging clock is corrected. */
#include "cluster/sharded_test.h"

#include <datacake/backup.h>
#include <datacake/shards.h>
#include <datacake/types.h>
#include <stdlib.h>

#include "store/sharding/forward.h"
#include "store/sharding/poll.h"

#define NODES 4

typedef struct {
    voting_t voting;
    cake_types_t *types[NODES + 1];
    int origin; /* This node has no copy of the only shard. */
    int usual;  /* The origin sends its requests to this voter while all copies are current. */
    int others[2];
} site_t;

static uint64_t live_at(site_t *site, int id)
{
    cake_store_stats_t stats;
    assert_int_equal(cake_store_stats(store_at(&site->voting, id), &stats), 0);
    return stats.live;
}

/* A write at the level none is at first only on the voter that has run it. */
static void open_site(site_t *site, const char *const *data_centers)
{
    voting_t *voting = &site->voting;
    sharded_open(voting, NODES, 1, 3, data_centers);
    for (int id = 1; id <= NODES; id++) {
        assert_int_equal(cake_types_open(store_at(voting, id), "ks", NULL, &site->types[id]), 0);
        site->origin = cake__shard_is_local(sharded_at(voting, id)->shards) ? site->origin : id;
    }
    pass_ms(voting, 2 * CAKE__BEHIND_MS);
    assert_int_equal(put_text(&voting->cluster, site->origin, "first", "1", CAKE_NONE), 0);
    for (int id = 1, count = 0; id <= NODES; id++) {
        if (id != site->origin && live_at(site, id) == 0)
            site->others[count++ % 2] = id;
        else if (id != site->origin)
            site->usual = id;
    }
    assert_int_not_equal(site->others[1], 0);
    pass_ms(voting, 3000);
}

static void write_all_types(site_t *site)
{
    const int id = site->others[0];
    assert_int_equal(put_text(&site->voting.cluster, id, "key", "v", CAKE_QUORUM), 0);
    assert_int_equal(cake_counter_add(site->types[id], cake_key_str("counter"), 5, CAKE_QUORUM, NULL), 0);
    assert_int_equal(cake_set_add(site->types[id], cake_key_str("set"), cake_key_str("a"), CAKE_QUORUM), 0);
}

static int count_doc(void *count, const cake_doc_t *doc)
{
    ++*(int *)count;
    return 0;
}

static int count_listed(void *count, const cake_listed_t *listed)
{
    ++*(int *)count;
    return 0;
}

/* Returns how many documents of write_all_types a scan finds, or an error. */
static int scan_at(voting_t *voting, int id, const char *keyspace)
{
    int count = 0;
    const cake_scan_t range = {.prefix = cake__slice_str("key")};
    const int err = cake_store_scan(store_at(voting, id), keyspace, &range, count_doc, &count);
    return err != 0 ? err : count;
}

static void assert_listings(site_t *site, int id)
{
    int sets = 0, members = 0;
    int64_t value = 0;
    assert_int_equal(scan_at(&site->voting, id, "ks"), 1);
    assert_int_equal(cake_counter_get(site->types[id], cake_key_str("counter"), &value), 0);
    assert_int_equal(cake_types_list(site->types[id], CAKE_SET, NULL, count_listed, &sets), 0);
    assert_int_equal(cake_set_scan(site->types[id], cake_key_str("set"), NULL, count_doc, &members), 0);
    assert_true(value == 5 && sets == 1 && members == 1);
}

static void assert_all_types(site_t *site)
{
    assert_text(&site->voting.cluster, site->origin, "key", "v");
    assert_listings(site, site->origin);
}

/* The origin still reaches the usual voter, so no node is declared dead. */
static void cut_usual_voter(site_t *site, bool is_cut)
{
    for (size_t i = 0; i < CAKE_COUNT_OF(site->others); i++)
        cake__world_cut_both(site->voting.cluster.world, (uint32_t)site->usual, (uint32_t)site->others[i], is_cut);
}

static void fill_disk(site_t *site, int id, refusing_t *refusing)
{
    refuse_documents(site->voting.cluster.members[id].storage, refusing, CAKE_ENOSPC);
    write_all_types(site);
    pass_ms(&site->voting, 1500);
}

static int begin_scan(voting_t *voting, int id, const char *keyspace)
{
    char why[CAKE_STORE_MESSAGE_MAX];
    const int err = cake_store_quorum_scan_begin(store_at(voting, id), keyspace, NULL, NULL, why);
    assert_int_equal(why[0] != '\0', err != 0);
    return err;
}

static void a_full_voter_serves_other_nodes_only_as_the_last_one(void **state)
{
    site_t site = {0};
    refusing_t refusing;
    open_site(&site, NULL);
    fill_disk(&site, site.usual, &refusing);
    assert_all_types(&site);

    cluster_stop(&site.voting.cluster, site.others[0]);
    cluster_stop(&site.voting.cluster, site.others[1]);
    assert_text(&site.voting.cluster, site.origin, "first", "1");
    voting_close(&site.voting);
}

static void a_voter_that_lags_serves_other_nodes_again_when_it_has_caught_up(void **state)
{
    site_t site = {0};
    voting_t *voting = &site.voting;
    open_site(&site, NULL);
    cut_usual_voter(&site, true);
    while (put_text(&voting->cluster, site.others[0], "probe", "v", CAKE_QUORUM) != 0)
        continue;
    pass_ms(voting, 2 * CAKE__BEHIND_MS);
    write_all_types(&site);
    assert_int_equal(live_at(&site, site.usual), 1);
    assert_all_types(&site);

    /* A write must go where the next read goes. */
    assert_int_equal(put_text(&voting->cluster, site.origin, "second", "2", CAKE_NONE), 0);
    assert_text(&voting->cluster, site.origin, "second", "2");

    cut_usual_voter(&site, false);
    pass_ms(voting, 20000);
    assert_int_equal(put_text(&voting->cluster, site.origin, "third", "3", CAKE_NONE), 0);
    assert_text(&voting->cluster, site.usual, "third", "3");
    voting_close(voting);
}

static void a_restarted_voter_is_behind_until_it_has_heard_a_quorum(void **state)
{
    site_t site = {0};
    voting_t *voting = &site.voting;
    open_site(&site, NULL);
    cluster_crash(&voting->cluster, site.usual);
    pass_ms(voting, 1000);
    write_all_types(&site);
    cut_usual_voter(&site, true);
    cluster_start(&voting->cluster, site.usual);
    assert_int_equal(cake_types_open(store_at(voting, site.usual), "ks", NULL, &site.types[site.usual]), 0);
    for (int round = 0; round < 40; round++) {
        assert_all_types(&site);
        pass_ms(voting, 200);
    }
    voting_close(voting);
}

static void a_data_center_that_is_cut_off_keeps_using_its_voter(void **state)
{
    static const char *const data_centers[] = {"a", "a", "b", "c"};
    site_t site = {0};
    voting_t *voting = &site.voting;
    open_site(&site, data_centers);
    for (uint32_t near = 1; near <= 2; near++) {
        cake__world_cut_both(voting->cluster.world, near, 3, true);
        cake__world_cut_both(voting->cluster.world, near, 4, true);
    }
    for (int round = 0; round < 60; round++) {
        assert_int_equal(put_text(&voting->cluster, site.origin, "key", "v", CAKE_NONE), 0);
        pass_ms(voting, 200);
    }
    voting_close(voting);
}

static void a_quorum_scan_of_shards_fails_rather_than_read_an_older_copy(void **state)
{
    site_t site = {0};
    voting_t *voting = &site.voting;
    refusing_t refusing;
    open_site(&site, NULL);
    fill_disk(&site, site.usual, &refusing);
    assert_int_equal(scan_at(voting, site.usual, "ks"), 0);
    assert_int_equal(begin_scan(voting, site.usual, "ks"), 0);
    assert_listings(&site, site.usual);
    cake_store_quorum_scan_end(store_at(voting, site.usual));

    assert_int_equal(begin_scan(voting, site.origin, "ks"), 0);
    cluster_stop(&voting->cluster, site.others[0]);
    cluster_stop(&voting->cluster, site.others[1]);
    assert_int_equal(scan_at(voting, site.origin, "ks"), CAKE_ECONSISTENCY);
    cake_store_quorum_scan_end(store_at(voting, site.origin));
    assert_int_equal(scan_at(voting, site.origin, "ks"), 0);
    assert_int_equal(begin_scan(voting, site.origin, "ks"), CAKE_ENOTENOUGHNODES);
    voting_close(voting);
}

static void a_quorum_scan_of_an_unsharded_keyspace_catches_up_or_fails(void **state)
{
    voting_t voting = {0};
    cluster_t *cluster = &voting.cluster;
    refusing_t refusing;
    cluster_open(cluster, 3, 1, NULL);
    refuse_documents(cluster->members[3].storage, &refusing, CAKE_ENOSPC);
    while (put_text(cluster, 1, "key", "v", CAKE_QUORUM) != 0)
        continue;
    assert_int_equal(begin_scan(&voting, 3, "ks"), CAKE_ENOSPC);
    assert_int_equal(scan_at(&voting, 3, "ks"), 0);

    refusing.err = 0;
    cluster_stop(cluster, 1);
    assert_int_equal(begin_scan(&voting, 3, "ks"), 0);
    assert_int_equal(scan_at(&voting, 3, "ks"), 1);
    cake_store_quorum_scan_end(store_at(&voting, 3));

    cluster_crash(cluster, 2);
    assert_int_equal(begin_scan(&voting, 3, "ks"), CAKE_ENOTENOUGHNODES);
    cluster_close(cluster);
}

static int pretend_backup(cake_storage_t *storage, const char *dir)
{
    return 0;
}

static void a_backup_of_the_store_requires_a_quorum(void **state)
{
    cluster_t cluster = {0};
    refusing_t storage;
    const cake_backup_options_t options = {.size = sizeof options, .dir = "unused", .parts = CAKE_BACKUP_STORE};
    cluster_open(&cluster, 3, 1, NULL);
    refuse_documents(cluster.members[3].storage, &storage, 0);
    storage.ops.backup = pretend_backup;
    cluster_crash(&cluster, 1);
    assert_int_equal(cake_backup(cluster.members[3].node, &options, NULL), 0);
    cluster_crash(&cluster, 2);
    assert_int_equal(cake_backup(cluster.members[3].node, &options, NULL), CAKE_ENOTENOUGHNODES);
    cluster_close(&cluster);
}

static void an_idle_voter_corrects_a_clock_that_lags_by_more_than_the_timeout(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 3, 1, 1, NULL);
    int outsider = 1;
    while (cake__shard_is_local(sharded_at(&voting, outsider)->shards))
        outsider++;
    cake__host_jump_clock(cake__world_host(voting.cluster.world, (uint32_t)outsider), -20000);
    pass_ms(&voting, 30000);
    assert_int_equal(put_text(&voting.cluster, outsider, "key", "new", CAKE_NONE), 0);
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_idle_voter_corrects_a_clock_that_lags_by_more_than_the_timeout),
        cmocka_unit_test(a_full_voter_serves_other_nodes_only_as_the_last_one),
        cmocka_unit_test(a_voter_that_lags_serves_other_nodes_again_when_it_has_caught_up),
        cmocka_unit_test(a_restarted_voter_is_behind_until_it_has_heard_a_quorum),
        cmocka_unit_test(a_data_center_that_is_cut_off_keeps_using_its_voter),
        cmocka_unit_test(a_quorum_scan_of_shards_fails_rather_than_read_an_older_copy),
        cmocka_unit_test(a_quorum_scan_of_an_unsharded_keyspace_catches_up_or_fails),
        cmocka_unit_test(a_backup_of_the_store_requires_a_quorum),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
