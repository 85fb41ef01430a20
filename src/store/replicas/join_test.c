/* Promises of joining: what a node that has met nobody may acknowledge, waiting for others, and sessions whose receiver
 * is gone. */
#include "storage/copy.h"
#include "store/catching_up/want.h"
#include "store/cluster_test.h"
#include "store/documents/keyspace.h"
#include "store/replicas/join.h"
#include "store/replicas/peers.h"
#include "store/store.h"
#include "store/wire/wire.h"

static bool has_last_joined(void *arg)
{
    cluster_t *cluster = arg;
    return cluster->members[cluster->count].store->is_joined;
}

/* The node declares itself joined, since a whole cluster may be starting. But it must not acknowledge a quorum of
 * itself alone: the others may have other quorums meanwhile. A restart changes nothing; the first replica that it meets
 * does. */
static void a_node_cut_off_at_birth_acknowledges_no_level_alone(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 2, 81, NULL);
    cluster_add(&cluster);
    cluster_cut_off(&cluster, 3, true);
    for (int run = 0; run < 2; run++) {
        cluster_start(&cluster, 3);
        cluster_wait(&cluster, has_last_joined, 30000);
        static const cake_consistency_t levels[] = {CAKE_ONE, CAKE_QUORUM, CAKE_LOCAL_QUORUM, CAKE_EACH_QUORUM,
                                                    CAKE_ALL};
        for (size_t i = 0; i < CAKE_COUNT_OF(levels); i++)
            assert_int_equal(put_text(&cluster, 3, "refused", "1", levels[i]), CAKE_ENOTENOUGHNODES);
        cake_doc_t *doc;
        assert_int_equal(cake_store_get_at(cluster.members[3].store, "ks", cake_key_str("a"), CAKE_QUORUM, &doc),
                         CAKE_ENOTENOUGHNODES);
        assert_int_equal(put_text(&cluster, 3, run == 0 ? "first" : "second", "1", CAKE_NONE), 0);
        if (run == 0)
            cluster_crash(&cluster, 3);
    }
    cake__world_heal(cluster.world);
    cluster_wait(&cluster, cluster_has_joined, 60000);
    cluster_wait(&cluster, cluster_is_equal, 60000);
    cluster_wait(&cluster, cluster_takes_levels, 60000);
    assert_int_equal(put_text(&cluster, 3, "a", "1", CAKE_ALL), 0);
    assert_text(&cluster, 1, "a", "1");
    assert_text(&cluster, 1, "first", "1");
    assert_text(&cluster, 2, "second", "1");
    assert_text(&cluster, 1, "refused", NULL);
    cluster_close(&cluster);
}

static void a_node_without_seeds_is_a_cluster_of_one(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 1, 82, NULL);
    assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_ALL), 0);
    assert_int_equal(put_text(&cluster, 1, "a", "2", CAKE_QUORUM), 0);
    cluster_close(&cluster);
}

static int refusals;
static cake_storage_ops_t full_at_first;
static const cake_storage_ops_t *memory_ops;

static int refuse_to_join(cake_storage_t *storage, const cake_batch_t *batch)
{
    for (size_t i = 0; i < batch->meta_count; i++) {
        if (cake__slice_equal(batch->metas[i].name, cake__slice_str("joined")) && refusals-- > 0)
            return CAKE_ENOSPC;
    }
    return memory_ops->write(storage, batch);
}

/* Otherwise it would wait for ever: nobody will come whose majority it could be part of. */
static void a_node_without_seeds_is_one_too_when_its_disk_was_full_at_first(void **state)
{
    (void)state;
    cluster_t cluster = {.options.size = sizeof(cake_store_options_t)};
    cake__world_options_t options = {.seed = 97};
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    assert_int_equal(cake__world_new(&options, &cluster.world), 0);
    cluster_add(&cluster);
    member_t *one = &cluster.members[1];
    config.env = cake__host_env(one->host);
    config.node_id = 1;
    config.listen_addr = "10.0.0.1:7000";
    assert_int_equal(cake_node_start(&config, &one->node), 0);
    assert_int_equal(cake_memory_open(&one->storage), 0);
    refusals = 3;
    memory_ops = one->storage->ops;
    full_at_first = *memory_ops;
    full_at_first.write = refuse_to_join;
    one->storage->ops = &full_at_first;
    assert_int_equal(cake_store_open(one->node, one->storage, &cluster.options, &one->store), 0);
    cluster_wait(&cluster, cluster_has_joined, 60000);
    assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_QUORUM), 0);
    cluster_close(&cluster);
}

/* ---- a cluster that is all new ------------------------------------------------------------------------------------*/

static bool has_anybody_joined(void *arg)
{
    cluster_t *cluster = arg;
    for (int i = 1; i <= cluster->count; i++) {
        if (cluster->members[i].store != NULL && cluster->members[i].store->is_joined)
            return true;
    }
    return false;
}

/* The nodes meet, see that nobody is missing and nobody has data, and one of them begins. No time-out has to pass. */
static void a_cluster_that_starts_cold_takes_writes_at_every_level_at_once(void **state)
{
    (void)state;
    cluster_t cluster;
    cluster_make_new(&cluster, 5, 83);
    for (int i = 5; i >= 1; i--)
        cluster_start(&cluster, i);
    cluster_wait(&cluster, cluster_has_joined, 4000);
    for (int i = 1; i <= 5; i++) {
        assert_false(cluster.members[i].store->is_alone);
        assert_int_equal(put_text(&cluster, i, "a", "1", CAKE_QUORUM), 0);
        assert_int_equal(put_text(&cluster, i, "a", "2", CAKE_ALL), 0);
    }
    cluster_close(&cluster);
}

/* The missing seed may be an old replica: nobody begins without it before the time-out. */
static void new_nodes_wait_for_a_seed_that_is_down(void **state)
{
    (void)state;
    cluster_t cluster;
    cluster_make_new(&cluster, 3, 84);
    cluster_start(&cluster, 1);
    cluster_start(&cluster, 3);
    uint64_t until_ns = cake__world_now_ns(cluster.world) + 9 * SECOND_NS;
    assert_false(cake__world_run_until(cluster.world, has_anybody_joined, &cluster, until_ns));
    cluster_start(&cluster, 2);
    cluster_wait(&cluster, cluster_has_joined, 4000);
    cluster_close(&cluster);
}

/* The member may be an old replica that is still opening its store. */
static void a_member_without_a_store_is_named_and_may_leave(void **state)
{
    (void)state;
    static const char *const seeds[] = {"10.0.0.1:7000", "10.0.0.2:7000"};
    cluster_t cluster;
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    cluster_make_new(&cluster, 3, 89);
    config.env = cake__host_env(cluster.members[3].host);
    config.node_id = 3;
    config.listen_addr = "10.0.0.3:7000";
    config.seeds = seeds;
    config.seed_count = CAKE_COUNT_OF(seeds);
    assert_int_equal(cake_node_start(&config, &cluster.members[3].node), 0);
    cluster_start(&cluster, 1);
    cluster_start(&cluster, 2);
    cake__world_run_for(cluster.world, 14 * SECOND_NS);
    assert_true(cluster.members[1].store->joining->missing_told_ns > 0); /* the log has it */
    assert_int_equal(cake_node_stop(cluster.members[3].node), 0);
    cluster.members[3].node = NULL;
    cluster_wait(&cluster, cluster_takes_levels, 10000);
    cluster_close(&cluster);
}

static void a_seed_that_does_not_come_is_named(void **state)
{
    (void)state;
    cluster_t cluster;
    cluster_make_new(&cluster, 3, 88);
    cluster_start(&cluster, 1);
    cluster_start(&cluster, 3);
    cake__world_run_for(cluster.world, 9 * SECOND_NS);
    assert_int_equal(cluster.members[1].store->joining->missing_told_ns, 0); /* it may still come */
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    for (int i = 1; i <= 3; i += 2)
        assert_true(cluster.members[i].store->joining->missing_told_ns > 0); /* the log has it */
    cluster_start(&cluster, 2);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    cluster_close(&cluster);
}

/* The others do not see the seed. */
static void new_nodes_wait_for_a_seed_that_not_all_of_them_see(void **state)
{
    (void)state;
    cluster_t cluster;
    cluster_make_new(&cluster, 3, 85);
    cluster_cut_off(&cluster, 2, true);
    for (int i = 1; i <= 3; i++)
        cluster_start(&cluster, i);
    uint64_t until_ns = cake__world_now_ns(cluster.world) + 9 * SECOND_NS;
    assert_false(cake__world_run_until(cluster.world, has_anybody_joined, &cluster, until_ns));
    cluster_wait(&cluster, has_anybody_joined, 3000);
    cake__world_heal(cluster.world);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    cluster_wait(&cluster, cluster_has_joined, 30000);
    assert_int_equal(put_text(&cluster, 2, "a", "1", CAKE_ALL), 0);
    cluster_close(&cluster);
}

/* Both seeds lose their disks at once. The third node, which is no seed, has everything. */
static void seeds_with_new_disks_join_who_is_left(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    char key[16];
    cluster_open(&cluster, 3, 86, NULL);
    for (int i = 0; i < 100; i++) {
        snprintf(key, sizeof key, "k%d", i);
        assert_int_equal(put_text(&cluster, 1, key, "v", CAKE_ALL), 0);
    }
    for (int i = 1; i <= 2; i++) {
        cluster_crash(&cluster, i);
        cake_storage_close(cluster.members[i].storage);
        assert_int_equal(cake_memory_open(&cluster.members[i].storage), 0);
    }
    for (int i = 1; i <= 2; i++)
        cluster_start(&cluster, i);
    for (int i = 1; i <= 2; i++) {
        static const uint16_t all[] = {1, 2, 3};
        assert_int_equal(cake_store_wait_for(cluster.members[i].store, all, 3, 30000), 0);
        assert_text(&cluster, i, "k0", "v");
        assert_text(&cluster, i, "k99", "v");
    }
    cluster_close(&cluster);
}

static bool knows_two_is_dead(void *arg)
{
    cluster_t *cluster = arg;
    return cake__peer_find(cluster->members[1].store, 2)->status == CAKE_DEAD;
}

static bool is_last_part(void *arg)
{
    cluster_t *cluster = arg;
    const cake_store_t *store = cluster->members[cluster->count].store;
    return store->is_joined && !store->is_alone;
}

/* Their disks have lost a row that the sets still know: no session gets past it. */
static void a_new_node_joins_by_the_replica_that_has_all(void **state)
{
    (void)state;
    for (int whole = 1; whole <= 3; whole++) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 3, 90, NULL);
        assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_ALL), 0);
        for (int id = 1; id <= 3; id++) {
            cake_storage_t *storage = cluster.members[id].storage;
            cake_write_t lost = {
                .kind = CAKE_WRITE_ERASE, .keyspace = cake__slice_str("ks"), .key = cake__slice_str("a")};
            const cake_batch_t batch = {.writes = &lost, .write_count = 1};
            assert_int_equal(cake__key_id(lost.key, &lost.id), 0);
            if (id != whole)
                assert_int_equal(storage->ops->write(storage, &batch), 0);
        }
        cluster_add(&cluster);
        cluster_start(&cluster, 4);
        cluster_wait(&cluster, is_last_part, 30000);
        assert_text(&cluster, 4, "a", "1");
        cluster_close(&cluster);
    }
}

static void a_node_whose_others_were_forgotten_works_alone(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 2, 84, NULL);
    cluster_crash(&cluster, 2);
    cluster_wait(&cluster, knows_two_is_dead, 60000);
    assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_ALL), CAKE_ENOTENOUGHNODES);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 2), 0);
    assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_ALL), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    cluster_crash(&cluster, 1);
    cluster_start(&cluster, 1);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_int_equal(put_text(&cluster, 1, "a", "2", CAKE_ALL), 0);
    cluster_close(&cluster);
}

/* ---- waiting ------------------------------------------------------------------------------------------------------*/

static void waiting_ends_when_the_others_are_met_and_what_they_had_is_here(void **state)
{
    (void)state;
    static const uint16_t all[] = {1, 2, 3};
    cluster_t cluster = {0};
    char key[16];
    cluster_open(&cluster, 2, 85, NULL);
    for (int i = 0; i < 500; i++) {
        snprintf(key, sizeof key, "k%d", i);
        assert_int_equal(put_text(&cluster, 1 + i % 2, key, "v", CAKE_NONE), 0);
    }
    cluster_add(&cluster);
    cluster_start(&cluster, 3);
    assert_int_equal(cake_store_wait_for(cluster.members[3].store, all, 3, 30000), 0);
    assert_text(&cluster, 3, "k0", "v");
    assert_text(&cluster, 3, "k499", "v");
    assert_int_equal(put_text(&cluster, 3, "a", "1", CAKE_ALL), 0);
    for (int i = 1; i <= 3; i++) {
        assert_text(&cluster, i, "a", "1");
        assert_int_equal(cake_store_wait_for(cluster.members[i].store, NULL, 0, 30000), 0);
    }
    cluster_close(&cluster);
}

static void waiting_for_one_who_is_not_there_ends_with_a_time_out(void **state)
{
    (void)state;
    static const uint16_t ids[] = {2, 9};
    cluster_t cluster = {0};
    cluster_open(&cluster, 2, 86, NULL);
    uint64_t begin_ns = cake__world_now_ns(cluster.world);
    assert_int_equal(cake_store_wait_for(cluster.members[1].store, ids, 2, 1500), CAKE_ETIMEDOUT);
    assert_in_range((cake__world_now_ns(cluster.world) - begin_ns) / CAKE_NS_PER_MS, 1500, 1600);
    assert_int_equal(cake_store_wait_for(cluster.members[1].store, ids, 1, UINT64_MAX), 0);
    assert_int_equal(cake_store_wait_for(cluster.members[1].store, NULL, 1, 1), CAKE_EINVAL);
    cluster_close(&cluster);
}

static bool has_met_but_lacks(void *arg)
{
    cake_store_t *store = ((cluster_t *)arg)->members[1].store;
    const cake__peer_t *peer = cake__peer_find(store, 2);
    return peer != NULL && peer->is_compared && cake__has_wants(store, 2);
}

/* Nobody pulls from a dead node. So that nothing is wanted from it does not mean that everything is here. */
static void waiting_for_one_who_dies_before_all_is_here_ends_with_a_time_out(void **state)
{
    (void)state;
    static const uint16_t ids[] = {2};
    cluster_t cluster = {0};
    cluster_open(&cluster, 2, 87, NULL);
    cluster_crash(&cluster, 1);
    assert_int_equal(put_text(&cluster, 2, "a", "1", CAKE_NONE), 0);
    cluster_start(&cluster, 1);
    cluster_wait(&cluster, has_met_but_lacks, 20000);
    cluster_crash(&cluster, 2);
    assert_int_equal(cake_store_wait_for(cluster.members[1].store, ids, 1, 20000), CAKE_ETIMEDOUT);
    cluster_start(&cluster, 2);
    assert_int_equal(cake_store_wait_for(cluster.members[1].store, ids, 1, 20000), 0);
    assert_text(&cluster, 1, "a", "1");
    cluster_close(&cluster);
}

/* While node 1 was down, node 2 has sent its machine a pulse, and has written since. */
static void a_question_from_before_the_start_is_no_comparison(void **state)
{
    (void)state;
    static const uint16_t ids[] = {2};
    for (uint64_t down_ms = 50; down_ms < 1500; down_ms += 100) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 3, 89, NULL); /* node 3 tells node 2 of node 1 */
        assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_ALL), 0);
        cake__world_run_for(cluster.world, 2 * SECOND_NS);
        cake__host_crash(cluster.members[1].host, CAKE__CRASH_SILENT);
        cluster_crash(&cluster, 2);
        cluster_start(&cluster, 2);
        cake__world_run_for(cluster.world, down_ms * CAKE_NS_PER_MS);
        assert_int_equal(put_text(&cluster, 2, "a", "2", CAKE_NONE), 0);
        cake__world_slow_link(cluster.world, 1, 2, SECOND_NS / 2); /* so that the pulse of node 2 comes first */
        cluster_start(&cluster, 1);
        assert_int_equal(cake_store_wait_for(cluster.members[1].store, ids, 1, 30000), 0);
        assert_text(&cluster, 1, "a", "2");
        cluster_close(&cluster);
    }
}

/* Else it would be asked for again and again, for ever. */
static void what_went_with_a_disk_is_not_asked_for_any_more(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 2, 88, NULL);
    cluster_crash(&cluster, 1);
    assert_int_equal(put_text(&cluster, 2, "a", "1", CAKE_NONE), 0);
    cluster_start(&cluster, 1);
    cluster_wait(&cluster, has_met_but_lacks, 20000);
    cluster_crash(&cluster, 2);
    cake_storage_close(cluster.members[2].storage);
    cluster.members[2].storage = NULL;
    cluster_start(&cluster, 2);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    assert_int_equal(put_text(&cluster, 2, "b", "2", CAKE_ALL), 0);
    assert_int_equal(cake_store_sync(cluster.members[1].store), 0);
    assert_true(cake__list_is_empty(&cluster.members[1].store->wants->sources));
    cluster_close(&cluster);
}

/* ---- sessions whose receiver is gone ------------------------------------------------------------------------------*/

static uint32_t serving_count(cluster_t *cluster, int id)
{
    const cake__held_t *keyspace =
        cake__map_get(&cluster->members[id].store->documents->keyspaces, cake__slice_str("ks"));
    return keyspace == NULL ? 0 : keyspace->serving_count;
}

static bool is_somebody_serving(void *arg)
{
    cluster_t *cluster = arg;
    return serving_count(cluster, 1) + serving_count(cluster, 2) > 0;
}

static bool is_nobody_serving(void *arg)
{
    return !is_somebody_serving(arg);
}

/* Node 3 crashes while it catches up. */
static void crash_in_a_session(cluster_t *cluster, uint64_t seed)
{
    char key[16];
    cluster_open(cluster, 3, seed, NULL);
    cluster_crash(cluster, 3);
    for (int i = 0; i < 300; i++) {
        snprintf(key, sizeof key, "k%d", i);
        assert_int_equal(put_text(cluster, 1, key, "v", CAKE_NONE), 0);
    }
    cluster_start(cluster, 3);
    cluster_wait(cluster, is_somebody_serving, 30000);
    cluster_crash(cluster, 3);
}

/* The receiver crashes in the middle. Its new run ends the sessions of the old one, so that purges need not wait for
 * those. */
static void a_session_ends_when_its_receiver_runs_anew(void **state)
{
    (void)state;
    cluster_t cluster = {.options.chunk_records = 1};
    crash_in_a_session(&cluster, 87);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_true(is_somebody_serving(&cluster));
    cluster_start(&cluster, 3);
    cluster_wait(&cluster, cluster_is_equal, 9000);
    cluster_wait(&cluster, is_nobody_serving, 1000);
    cluster_close(&cluster);
}

/* The receiver does not come back: the session is given up after some ten seconds. */
static void a_session_that_nobody_asks_for_any_more_is_given_up(void **state)
{
    (void)state;
    cluster_t cluster = {.options.chunk_records = 1};
    crash_in_a_session(&cluster, 88);
    cluster_wait(&cluster, is_nobody_serving, 13000);
    cluster_close(&cluster);
}

/* ---- a node id used twice -----------------------------------------------------------------------------------------*/

static bool is_told_of_duplicate(void *arg)
{
    cluster_t *cluster = arg;
    cake_node_stats_t stats;
    assert_int_equal(cake_node_stats(cluster->members[4].node, &stats), 0);
    return stats.is_duplicate;
}

/* Another machine starts with node 2's id, as from a copied data directory or configuration. The process that was there
 * goes on; the later one is told, and acknowledges nothing beyond itself. */
static void a_node_id_used_again_while_its_owner_lives_harms_nobody(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 3, 89, NULL);
    assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_ALL), 0);
    uint64_t actor = cluster.members[2].store->actor;

    const char *seeds[] = {"10.0.0.1:7000", "10.0.0.2:7000"};
    member_t *second = &cluster.members[4];
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    second->host = cake__world_add_host(cluster.world);
    config.env = cake__host_env(second->host);
    config.node_id = 2;
    config.listen_addr = "10.0.0.4:7000";
    config.data_center = "dc-1";
    config.seeds = seeds;
    config.seed_count = 2;
    assert_int_equal(cake_node_start(&config, &second->node), 0);
    assert_int_equal(cake_memory_open(&second->storage), 0);
    assert_int_equal(cake_store_open(second->node, second->storage, &cluster.options, &second->store), 0);
    cluster_wait(&cluster, is_told_of_duplicate, 30000);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);

    assert_int_not_equal(put_text(&cluster, 4, "b", "2", CAKE_QUORUM), 0);
    for (int i = 1; i <= 3; i++) {
        char key[] = {'c', (char)('0' + i), 0};
        assert_int_equal(put_text(&cluster, i, key, "3", CAKE_ALL), 0);
        assert_text(&cluster, 2, key, "3");
        assert_text(&cluster, i, "b", NULL);
    }
    assert_int_equal(cake__peer_find(cluster.members[1].store, 2)->actor, actor);
    assert_int_equal(cake__peer_find(cluster.members[3].store, 2)->actor, actor);
    assert_int_equal(cake_node_stop(second->node), 0);
    cluster_close(&cluster);
}

/* How store `to` reads the hail of store `from`, of which some bytes were overwritten. */
static int read_hail(cake_store_t *to, cake_store_t *from, size_t at, uint64_t value, size_t len)
{
    cake__buf_t buf;
    cake__hail_t hail;
    cake__buf_init(&buf, from->alloc);
    cake__put_hail(from, &buf);
    assert_in_range(at + len, 0, buf.len);
    cake__store_le(buf.data + at, value, len);
    cake__reader_t reader = cake__reader(buf.data, buf.len);
    int err = cake__get_hail(to, &reader, &hail);
    cake__buf_free(&buf);
    return err;
}

static void what_another_process_says_under_a_known_id_is_not_heard(void **state)
{
    (void)state;
    enum { VERSION_AT, NODE_ID_AT, RUN_AT = 3 };
    cluster_t cluster = {0};
    cluster_open(&cluster, 3, 80, NULL);
    cake_store_t *one = cluster.members[1].store, *two = cluster.members[2].store;
    assert_int_equal(read_hail(one, two, 0, 0, 0), 0);
    assert_int_equal(read_hail(one, two, RUN_AT, cake__node_run(two->node) + 2, 4), CAKE_EBUSY);
    assert_int_equal(read_hail(one, two, NODE_ID_AT, 3, 2), CAKE_EBUSY); /* the id of another node that is known */
    assert_int_equal(read_hail(one, two, NODE_ID_AT, 9, 2), CAKE_EBUSY); /* an id that is not known */
    assert_int_equal(read_hail(one, two, NODE_ID_AT, 1, 2), CAKE_EPARSE);
    assert_int_equal(one->foreign_told_ns, 0);
    assert_int_equal(read_hail(one, two, VERSION_AT, 0, 1), CAKE_EVERSION);
    assert_true(one->foreign_told_ns > 0); /* the log has it */
    cluster_close(&cluster);
}

static bool is_whole(void *arg)
{
    return cluster_has_joined(arg) && cluster_takes_levels(arg) && cluster_is_equal(arg);
}

/* For the others the node has been there all the time: they know its process, but not the new store. */
static void a_store_is_closed_and_another_opened_while_the_node_runs(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 10; seed++) {
        cluster_t cluster = {0};
        char key[16];
        cluster_open(&cluster, 3, 500 + seed, NULL);
        member_t *two = &cluster.members[2];
        for (int round = 0; round < 5; round++) {
            for (int i = 0; i < 10; i++) {
                snprintf(key, sizeof key, "k%d", i);
                (void)put_text(&cluster, 1 + i % 3, key, "1", i % 2 == 0 ? CAKE_ALL : CAKE_NONE);
                if (i % 3 == 0)
                    (void)cake_store_del(cluster.members[3].store, "ks", cake_key_str(key), CAKE_NONE);
            }
            assert_int_equal(cake_store_close(two->store), 0);
            two->store = NULL;
            cake__world_run_for(cluster.world, cake__world_draw(cluster.world) % (3 * SECOND_NS));
            snprintf(key, sizeof key, "r%d", round);
            assert_int_equal(put_text(&cluster, 1, key, "2", CAKE_QUORUM), 0);
            assert_int_equal(cake_memory_open(&two->storage), 0);
            assert_int_equal(cake_store_open(two->node, two->storage, &cluster.options, &two->store), 0);
            cluster_wait(&cluster, is_whole, 60000);
            assert_text(&cluster, 2, key, "2");
            assert_int_equal(put_text(&cluster, 2, key, "3", CAKE_ALL), 0);
        }
        cluster_close(&cluster);
    }
}

/* ---- a copied data directory --------------------------------------------------------------------------------------*/

/* A copy as cp makes it: without the mark of a copy. */
static cake_storage_t *copy_storage(cake_storage_t *from)
{
    cake_storage_t *copy;
    const cake_meta_write_t as_it_was = {cake__slice_str(CAKE_JOINED_META), cake__slice_str("\1")};
    assert_int_equal(cake__memory_copy(from, &copy), 0);
    assert_int_equal(copy->ops->write(copy, &(cake_batch_t){0, NULL, 0, &as_it_was, 1}), 0);
    return copy;
}

static bool is_second_told(void *arg)
{
    cluster_t *cluster = arg;
    for (int i = 1; i <= 3; i += 2) /* at every step: nobody ever takes the second process for node 2 */
        assert_int_equal(cake__peer_find(cluster->members[i].store, 2)->actor, cluster->members[2].store->actor);
    return cluster->members[4].node->is_duplicate;
}

/* Node 2's data directory, with its clock, registry and contexts, is started on another machine while node 2 runs. That
 * process is refused. Neither its copies nor its contexts count as those of node 2, before it is refused or after. */
static void a_copied_data_directory_started_twice_counts_once(void **state)
{
    (void)state;
    for (uint64_t seed = 90; seed < 100; seed++) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 3, seed, NULL);
        assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_ALL), 0);

        const char *seeds[] = {"10.0.0.1:7000", "10.0.0.3:7000"};
        member_t *second = &cluster.members[4];
        cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
        second->host = cake__world_add_host(cluster.world);
        second->storage = copy_storage(cluster.members[2].storage);
        config.env = cake__host_env(second->host);
        config.node_id = 2;
        config.listen_addr = "10.0.0.4:7000";
        config.data_center = "dc-1";
        config.seeds = seeds;
        config.seed_count = 2;
        config.generation = cluster.members[2].node->generation; /* the generation is in the directory, too */
        assert_int_equal(cake_node_start(&config, &second->node), 0);
        assert_int_equal(cake_store_open(second->node, second->storage, &cluster.options, &second->store), 0);
        assert_int_not_equal(put_text(&cluster, 4, "b", "2", CAKE_QUORUM), 0);
        cluster_wait(&cluster, is_second_told, 30000);

        assert_int_equal(put_text(&cluster, 4, "b", "2", CAKE_NONE), CAKE_EDUPLICATE);
        assert_int_equal(read_hail(second->store, cluster.members[1].store, 0, 0, 0), CAKE_EDUPLICATE);
        for (int i = 1; i <= 3; i++) {
            char key[] = {'c', (char)('0' + i), 0};
            assert_int_equal(put_text(&cluster, i, key, "3", CAKE_ALL), 0);
            assert_text(&cluster, 2, key, "3");
            assert_text(&cluster, 4, key, NULL);
            assert_text(&cluster, i, "b", NULL);
        }
        assert_int_equal(cake_node_stop(second->node), 0);
        cluster_close(&cluster);
    }
}

/* Else the store would call functions that the storage does not have, or has in other places. */
static void a_storage_for_another_version_of_its_interface_is_refused(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake_store_t *store;
    cake_storage_t *storage;
    cluster_open(&cluster, 1, 98, NULL);
    assert_int_equal(cake_store_close(cluster.members[1].store), 0);
    assert_int_equal(cake_memory_open(&storage), 0);
    cake_storage_ops_t ops = *storage->ops;
    const cake_storage_ops_t *own = storage->ops;
    ops.version = CAKE_STORAGE_VERSION + 1;
    storage->ops = &ops;
    assert_int_equal(cake_store_open(cluster.members[1].node, storage, NULL, &store), CAKE_EVERSION);
    storage->ops = own;
    assert_int_equal(cake_store_open(cluster.members[1].node, storage, NULL, &store), 0);
    cluster_close(&cluster);
}

static int write_or_refuse_join(cake_storage_t *storage, const cake_batch_t *batch)
{
    const refusing_t *refusing = (const refusing_t *)(uintptr_t)storage->ops;
    for (size_t i = 0; i < batch->meta_count; i++) {
        if (refusing->err != 0 && cake__slice_equal(batch->metas[i].name, cake__slice_str(CAKE_JOINED_META)))
            return refusing->err;
    }
    return refusing->inner->write(storage, batch);
}

static void a_node_stores_its_join_once_the_disk_accepts_that(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    refusing_t refusing;
    cluster_open(&cluster, 2, 81, NULL);
    cluster_add(&cluster);
    cluster_cut_off(&cluster, 3, true);
    cluster_start(&cluster, 3);
    cluster_wait(&cluster, has_last_joined, 30000);
    refuse_documents(cluster.members[3].storage, &refusing, CAKE_ENOSPC);
    refusing.ops.write = write_or_refuse_join;
    cake__world_heal(cluster.world);
    cluster_wait(&cluster, cluster_takes_levels, 60000);
    cake__world_run_for(cluster.world, SECOND_NS);
    refusing.err = 0;
    cake__world_run_for(cluster.world, SECOND_NS);
    cluster_crash(&cluster, 3);
    cluster_cut_off(&cluster, 3, true);
    cluster_start(&cluster, 3);
    assert_false(cluster.members[3].store->is_alone);
    cluster_close(&cluster);
}

static int fail_to_fetch(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                         cake_row_fn fn, void *arg)
{
    return CAKE_EIO;
}

static void a_node_joins_promptly_after_many_failed_sessions(void **state)
{
    for (uint64_t failing_s = 8; failing_s < 12; failing_s += 2) {
        cluster_t cluster = {0};
        refusing_t disk;
        cluster_open(&cluster, 1, 1, NULL);
        assert_int_equal(put_text(&cluster, 1, "k", "v", CAKE_QUORUM), 0);
        refuse_documents(cluster.members[1].storage, &disk, 0);
        disk.ops.fetch = fail_to_fetch;
        cluster_add(&cluster);
        cluster_start(&cluster, 2);
        cake__world_run_for(cluster.world, failing_s * SECOND_NS);
        assert_false(cluster.members[2].store->is_joined);
        disk.ops.fetch = disk.inner->fetch;
        cake__world_run_for(cluster.world, 1200 * CAKE_NS_PER_MS);
        assert_true(cluster.members[2].store->is_joined);
        cluster_close(&cluster);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_node_stores_its_join_once_the_disk_accepts_that),
        cmocka_unit_test(a_node_joins_promptly_after_many_failed_sessions),
        cmocka_unit_test(a_node_cut_off_at_birth_acknowledges_no_level_alone),
        cmocka_unit_test(a_node_without_seeds_is_a_cluster_of_one),
        cmocka_unit_test(a_node_without_seeds_is_one_too_when_its_disk_was_full_at_first),
        cmocka_unit_test(a_cluster_that_starts_cold_takes_writes_at_every_level_at_once),
        cmocka_unit_test(new_nodes_wait_for_a_seed_that_is_down),
        cmocka_unit_test(a_member_without_a_store_is_named_and_may_leave),
        cmocka_unit_test(a_seed_that_does_not_come_is_named),
        cmocka_unit_test(new_nodes_wait_for_a_seed_that_not_all_of_them_see),
        cmocka_unit_test(seeds_with_new_disks_join_who_is_left),
        cmocka_unit_test(a_new_node_joins_by_the_replica_that_has_all),
        cmocka_unit_test(a_node_whose_others_were_forgotten_works_alone),
        cmocka_unit_test(waiting_ends_when_the_others_are_met_and_what_they_had_is_here),
        cmocka_unit_test(waiting_for_one_who_is_not_there_ends_with_a_time_out),
        cmocka_unit_test(waiting_for_one_who_dies_before_all_is_here_ends_with_a_time_out),
        cmocka_unit_test(a_question_from_before_the_start_is_no_comparison),
        cmocka_unit_test(what_went_with_a_disk_is_not_asked_for_any_more),
        cmocka_unit_test(a_session_ends_when_its_receiver_runs_anew),
        cmocka_unit_test(a_session_that_nobody_asks_for_any_more_is_given_up),
        cmocka_unit_test(a_node_id_used_again_while_its_owner_lives_harms_nobody),
        cmocka_unit_test(what_another_process_says_under_a_known_id_is_not_heard),
        cmocka_unit_test(a_store_is_closed_and_another_opened_while_the_node_runs),
        cmocka_unit_test(a_copied_data_directory_started_twice_counts_once),
        cmocka_unit_test(a_storage_for_another_version_of_its_interface_is_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
