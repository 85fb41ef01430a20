/* Promises of the registry: a replica that has joined counts on every node, also on one that has missed that; one that
 * was forgotten counts on none; and nodes that have met nobody but each other are no cluster. */
#include "store/cluster_test.h"
#include "store/replicas/peers.h"
#include "store/replicas/registry.h"
#include "store/store.h"
#include "store/writing/write.h"

#include <stdlib.h>

static void write_meta(cake_storage_t *storage, const char *name, cake_slice_t value)
{
    const cake_meta_write_t meta = {cake__slice_str(name), value};
    const cake_batch_t batch = {.metas = &meta, .meta_count = 1};
    assert_int_equal(storage->ops->write(storage, &batch), 0);
}

static bool knows(cluster_t *cluster, int id, uint16_t other)
{
    const cake__peer_t *peer = cake__peer_find(cluster->members[id].store, other);
    return peer != NULL && peer->is_replica;
}

/* ---- who has joined -----------------------------------------------------------------------------------------------*/

/* A fourth node joins, and node 1 crashes before it has that on disk. */
static void forget_the_fourth(cluster_t *cluster, uint64_t seed)
{
    *cluster = (cluster_t){0};
    cluster_open(cluster, 3, seed, NULL);
    cluster_add(cluster);
    cluster_start(cluster, 4);
    cluster_wait(cluster, cluster_has_joined, 30000);
    assert_int_equal(put_text(cluster, 4, "a", "1", CAKE_ALL), 0);
    cluster_crash(cluster, 1);
    write_meta(cluster->members[1].storage, "replica/4", (cake_slice_t){0}); /* removed */
}

static void a_write_at_all_counts_a_replica_that_its_node_has_missed(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 20; seed++) {
        cluster_t cluster;
        forget_the_fourth(&cluster, seed);
        cluster_start(&cluster, 1);
        assert_false(knows(&cluster, 1, 4));
        if (put_text(&cluster, 1, "b", "2", CAKE_ALL) == 0)
            assert_text(&cluster, 4, "b", "2");
        cluster_wait(&cluster, cluster_has_joined, 5000);
        assert_int_equal(put_text(&cluster, 1, "c", "3", CAKE_ALL), 0);
        assert_text(&cluster, 4, "c", "3");
        cluster_close(&cluster);
    }
}

/* A node starts no exchange of registries with a peer while it waits for the response to an earlier one. */
static void delay_exchanges_of_first_node(cluster_t *cluster, bool is_delayed)
{
    for (uint16_t id = 2; id <= 3; id++) {
        cake__peer_find(cluster->members[1].store, id)->is_exchanging = is_delayed;
        cake__peer_find(cluster->members[id].store, 1)->is_exchanging = is_delayed;
    }
}

/* Node 1 has not stored that node 4 has joined, and gossip cannot report node 4, which has been dead for too long. Only
 * the responses of nodes 2 and 3 show that they know more replicas than node 1. */
static void a_write_at_all_counts_a_replica_that_gossip_does_not_report(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 3, 1, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    cluster_crash(&cluster, 1);
    cluster_add(&cluster);
    cluster_start(&cluster, 4);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    cluster_crash(&cluster, 4);
    cake__world_run_for(cluster.world, 1000 * SECOND_NS);
    cluster_start(&cluster, 1);
    delay_exchanges_of_first_node(&cluster, true);
    cake__world_run_for(cluster.world, 2 * SECOND_NS);
    assert_int_equal(put_text(&cluster, 1, "b", "2", CAKE_ALL), CAKE_ECONSISTENCY);
    assert_text(&cluster, 2, "b", "2");
    assert_text(&cluster, 3, "b", "2");
    assert_false(knows(&cluster, 1, 4));
    delay_exchanges_of_first_node(&cluster, false);
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    assert_true(knows(&cluster, 1, 4));
    assert_int_not_equal(put_text(&cluster, 1, "c", "3", CAKE_ALL), 0);
    cluster_close(&cluster);
}

/* Of four replicas, three are a majority. Of the three that node 1 knows, two would be one. */
static void a_quorum_counts_replicas_that_its_node_has_missed(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 20; seed++) {
        cluster_t cluster;
        cake_doc_t *doc = NULL;
        forget_the_fourth(&cluster, seed);
        cluster_crash(&cluster, 3);
        cake__world_cut_both(cluster.world, 1, 4, true);
        cluster_start(&cluster, 1);
        assert_int_not_equal(put_text(&cluster, 1, "b", "2", CAKE_QUORUM), 0);
        cake__world_run_for(cluster.world, 2 * SECOND_NS);
        assert_true(knows(&cluster, 1, 4));
        assert_int_not_equal(cake_store_get_at(cluster.members[1].store, "ks", cake_key_str("a"), CAKE_QUORUM, &doc),
                             0);
        cluster_close(&cluster);
    }
}

/* ---- who was forgotten --------------------------------------------------------------------------------------------*/

static bool is_three_dead(void *arg)
{
    cluster_t *cluster = arg;
    return cake__peer_find(cluster->members[1].store, 3)->status == CAKE_DEAD;
}

static bool has_two_forgotten_three(void *arg)
{
    cluster_t *cluster = arg;
    return cluster->members[2].store != NULL && !knows(cluster, 2, 3);
}

static bool does_one_count_three(void *arg)
{
    return knows(arg, 1, 3) && knows(arg, 2, 3);
}

static void a_node_that_was_away_learns_who_was_forgotten(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 3, 31, NULL);
    cluster_crash(&cluster, 3);
    cluster_wait(&cluster, is_three_dead, 60000);
    cluster_crash(&cluster, 2);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 3), 0);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 3), CAKE_ENOTFOUND);
    cake__world_run_for(cluster.world, SECOND_NS);
    for (int run = 0; run < 2; run++) { /* the second time after both were restarted */
        if (run == 1)
            cluster_crash(&cluster, 1);
        cluster_start(&cluster, 2);
        if (run == 1)
            cluster_start(&cluster, 1);
        cluster_wait(&cluster, has_two_forgotten_three, 10000);
        cake__world_run_for(cluster.world, 2 * SECOND_NS);
        assert_int_equal(put_text(&cluster, 2, "a", "1", CAKE_ALL), 0);
        assert_false(knows(&cluster, 1, 3));
        cluster_crash(&cluster, 2);
    }
    cluster_start(&cluster, 2);
    cluster_start(&cluster, 3); /* it counts again with its first sign of life */
    cluster_wait(&cluster, does_one_count_three, 20000);
    assert_int_equal(put_text(&cluster, 1, "b", "2", CAKE_ALL), 0);
    assert_text(&cluster, 3, "b", "2");
    cluster_close(&cluster);
}

/* Node 1 has not heard of node 5 for longer than forget_after_ms, but the others have, until a moment ago. */
static void a_replica_is_not_forgotten_by_one_that_alone_has_missed_it(void **state)
{
    (void)state;
    enum { CUT_OFF, ONE_LINE, DEAD, WAYS };
    for (int way = 0; way < WAYS; way++) {
        cluster_t cluster = {.options.forget_after_ms = 120000};
        cluster_open(&cluster, 5, 33, NULL);
        cluster_wait(&cluster, cluster_takes_levels, 30000);
        if (way == DEAD)
            cluster_crash(&cluster, 1);
        cluster_cut_off(&cluster, 1, way == CUT_OFF);
        cake__world_cut_both(cluster.world, 1, 5, true);
        cake__world_run_for(cluster.world, 150 * SECOND_NS);
        cluster_crash(&cluster, 5);
        cake__world_heal(cluster.world);
        if (way == DEAD)
            cluster_start(&cluster, 1);
        cake__world_run_for(cluster.world, 100 * SECOND_NS);
        for (int id = 1; id <= 4; id++)
            assert_true(knows(&cluster, id, 5));
        cake__world_run_for(cluster.world, 40 * SECOND_NS);
        for (int id = 1; id <= 4; id++)
            assert_false(knows(&cluster, id, 5));
        cluster_close(&cluster);
    }
}

/* Node 3 comes back while node 1 stands still, which is not for long enough to be away. */
static void a_replica_is_not_forgotten_by_one_that_stood_still_when_it_came_back(void **state)
{
    (void)state;
    cluster_t cluster = {.options.forget_after_ms = 120000};
    cluster_open(&cluster, 3, 34, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    uint32_t length = cluster.members[3].store->settling->own_length;
    cluster_crash(&cluster, 3);
    cake__world_run_for(cluster.world, 100 * SECOND_NS);
    cake__host_pause(cluster.members[1].host);
    cake__world_run_for(cluster.world, 10 * SECOND_NS);
    cluster_start(&cluster, 3);
    cake__world_run_for(cluster.world, 40 * SECOND_NS);
    cake__host_resume(cluster.members[1].host);
    cake__world_run_for(cluster.world, 10 * SECOND_NS);
    assert_int_equal(cake__peer_find(cluster.members[1].store, 3)->length, length);
    cluster_close(&cluster);
}

#define YEAR_MS (INT64_C(365) * 86400 * 1000)

static void move_clocks(cluster_t *cluster, int64_t by_ms)
{
    for (int id = 1; id <= cluster->count; id++)
        cake__host_jump_clock(cluster->members[id].host, by_ms);
}

/* The last sign of life of node 3 is still to come by the right time. Node 2 tells it whenever it has started. */
static void a_replica_that_died_while_clocks_were_ahead_is_forgotten(void **state)
{
    (void)state;
    cluster_t cluster = {.options.forget_after_ms = 120000};
    cluster_open(&cluster, 3, 35, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    move_clocks(&cluster, YEAR_MS);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    cluster_crash(&cluster, 3);
    move_clocks(&cluster, -YEAR_MS);
    for (int run = 0; run < 4; run++) {
        assert_true(run == 3 || knows(&cluster, 1, 3));
        cluster_crash(&cluster, 2);
        cluster_start(&cluster, 2);
        cake__world_run_for(cluster.world, 40 * SECOND_NS);
    }
    assert_false(knows(&cluster, 1, 3));
    cluster_close(&cluster);
}

/* Node 1 was away. Clocks are set just after the others have heard node 5 for the last time. */
static void a_clock_that_is_set_makes_no_replica_silent(void **state)
{
    (void)state;
    for (int64_t by_ms = -YEAR_MS; by_ms <= YEAR_MS; by_ms += 2 * YEAR_MS) {
        cluster_t cluster = {.options.forget_after_ms = 120000};
        cluster_open(&cluster, 5, 36, NULL);
        cluster_wait(&cluster, cluster_takes_levels, 30000);
        cluster_cut_off(&cluster, 1, true);
        cake__world_run_for(cluster.world, 150 * SECOND_NS);
        cluster_crash(&cluster, 5);
        cake__world_run_for(cluster.world, 20 * SECOND_NS);
        move_clocks(&cluster, by_ms);
        cake__world_heal(cluster.world);
        cake__world_run_for(cluster.world, 80 * SECOND_NS);
        assert_true(knows(&cluster, 2, 5));
        cake__world_run_for(cluster.world, 60 * SECOND_NS);
        assert_false(knows(&cluster, 2, 5));
        cluster_close(&cluster);
    }
}

/* Node 2 answers the write when it knows other replicas. Then a request arrives that it has sent before that. */
static int answer_and_overtake(void *arg)
{
    cake_store_t *store = arg;
    cake__write_call_t *write = CAKE_CONTAINER_OF(store->writing->calls.next, cake__write_call_t, link);
    cake__hail_t hail = {.node_id = 2, .actor = cake__peer_find(store, 2)->actor, .is_joined = true};
    hail.tells_version = true;
    hail.registry = store->settling->registry + 1000;
    assert_non_null(cake__peer_heard(store, &hail));
    cake__write_acked(write, 2);
    hail.registry = store->settling->registry;
    assert_non_null(cake__peer_heard(store, &hail));
    cake__writes_recount(store); /* as whenever any other replica begins to count */
    return 0;
}

static void note_err(const cake_result_t *result, void *err)
{
    *(int *)err = result->err;
}

static void an_answer_does_not_count_by_what_its_replica_knew_before(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    int err = 0;
    cluster_open(&cluster, 3, 35, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    cake_store_t *store = cluster.members[1].store;
    assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_ALL), 0);
    cluster_cut_off(&cluster, 1, true);
    assert_int_equal(cake_store_put_async(store, "ks", cake_key_str("a"), "2", 1, CAKE_QUORUM, note_err, &err), 0);
    cake__world_run_for(cluster.world, SECOND_NS / 10);
    assert_int_equal(cake__run_on_loop(store->env, answer_and_overtake, store), 0);
    cake__world_run_for(cluster.world, 3 * SECOND_NS);
    assert_int_equal(err, CAKE_ECONSISTENCY);
    cake__world_heal(cluster.world);
    cluster_close(&cluster);
}

/* Node 3 is away, and tombstones wait for it, more than there should be. */
static void a_replica_does_not_hold_up_tombstones_without_end(void **state)
{
    (void)state;
    cluster_t cluster = {.options.max_tombstones = 100};
    cake_store_stats_t stats;
    char key[16];
    cluster_open(&cluster, 3, 32, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    for (int i = 0; i < 300; i++) {
        snprintf(key, sizeof key, "%d", i);
        assert_int_equal(put_text(&cluster, 1, key, "v", CAKE_ALL), 0);
    }
    cluster_crash(&cluster, 3);
    for (int i = 0; i < 200; i++) {
        snprintf(key, sizeof key, "%d", i);
        assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str(key), CAKE_QUORUM), 0);
        if (i == 99) {
            cake__world_run_for(cluster.world, 300 * SECOND_NS);
            assert_true(knows(&cluster, 1, 3));
        }
    }
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_false(knows(&cluster, 1, 3));
    assert_int_equal(cake_store_stats(cluster.members[1].store, &stats), 0);
    assert_int_equal(stats.tombstones, 0);
    cluster_start(&cluster, 3);
    cluster_wait(&cluster, does_one_count_three, 20000);
    cluster_wait(&cluster, cluster_is_equal, 20000);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    for (int i = 0; i < 300; i++) {
        snprintf(key, sizeof key, "%d", i);
        assert_text(&cluster, 3, key, i < 200 ? NULL : "v");
    }
    cluster_close(&cluster);
}

/* A disk that is nearly full: it takes what makes room, but not who is a replica. */
static int refuse_replicas(cake_storage_t *storage, const cake_batch_t *batch)
{
    const refusing_t *refusing = (const refusing_t *)(uintptr_t)storage->ops;
    const char prefix[] = "replica/";
    bool is_refused = false;
    for (size_t i = 0; i < batch->meta_count; i++)
        is_refused |=
            batch->metas[i].name.len > strlen(prefix) && memcmp(batch->metas[i].name.data, prefix, strlen(prefix)) == 0;
    return is_refused ? refusing->err : refusing->inner->write(storage, batch);
}

/* Nodes 4 and 5 miss a delete. Node 1 forgets them, but not on its disk, and so counts them after a restart. */
static void who_is_forgotten_in_memory_alone_does_not_bring_back_what_was_deleted(void **state)
{
    (void)state;
    static const int left[] = {1, 4, 5};
    cluster_t cluster = {0};
    refusing_t refusing;
    cake_doc_t *doc = NULL;
    cluster_open(&cluster, 5, 33, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    assert_int_equal(put_text(&cluster, 1, "k", "old", CAKE_ALL), 0);
    cluster_crash(&cluster, 4);
    cluster_crash(&cluster, 5);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("k"), CAKE_QUORUM), 0);
    refuse_documents(cluster.members[1].storage, &refusing, CAKE_ENOSPC);
    refusing.ops.write = refuse_replicas;
    for (uint16_t id = 4; id <= 5; id++)
        assert_int_equal(cake_store_forget(cluster.members[1].store, id), CAKE_ENOSPC);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    cluster_cut_off(&cluster, 2, true);
    cluster_cut_off(&cluster, 3, true);
    cluster_crash(&cluster, 1);
    cluster.members[1].storage->ops = refusing.inner;
    for (size_t i = 0; i < CAKE_COUNT_OF(left); i++)
        cluster_start(&cluster, left[i]);
    for (size_t i = 0; i < 30; i++) {
        cake_store_t *store = cluster.members[left[i % CAKE_COUNT_OF(left)]].store;
        assert_int_not_equal(cake_store_get_at(store, "ks", cake_key_str("k"), CAKE_QUORUM, &doc), 0);
        cake__world_run_for(cluster.world, SECOND_NS / 10);
    }
    cake__world_heal(cluster.world);
    cluster_wait(&cluster, cluster_is_equal, 60000);
    assert_text(&cluster, 4, "k", NULL);
    cluster_close(&cluster);
}

/* ---- who has met nobody -------------------------------------------------------------------------------------------*/

/* A new node whose seeds are node 1 and this one. */
static void start_new(cluster_t *cluster, int id, int seed)
{
    member_t *member = &cluster->members[id];
    char listen[32], seed_text[32];
    const char *seeds[2] = {"10.0.0.1:7000", seed_text};
    snprintf(listen, sizeof listen, "10.0.0.%d:7000", id);
    snprintf(seed_text, sizeof seed_text, "10.0.0.%d:7000", seed);
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    config.env = cake__host_env(member->host);
    config.node_id = (uint16_t)id;
    config.listen_addr = listen;
    config.data_center = member->data_center;
    config.seeds = seeds;
    config.seed_count = 2;
    assert_int_equal(cake_node_start(&config, &member->node), 0);
    assert_int_equal(cake_memory_open(&member->storage), 0);
    assert_int_equal(cake_store_open(member->node, member->storage, &cluster->options, &member->store), 0);
}

static bool have_new_met(void *arg)
{
    cluster_t *cluster = arg;
    return cluster->members[3].store->is_joined && cluster->members[4].store->is_joined && knows(cluster, 3, 4) &&
           knows(cluster, 4, 3);
}

static void assert_takes_no_level(cluster_t *cluster, int id)
{
    static const cake_consistency_t levels[] = {CAKE_ONE, CAKE_QUORUM, CAKE_LOCAL_QUORUM, CAKE_EACH_QUORUM, CAKE_ALL};
    for (size_t i = 0; i < CAKE_COUNT_OF(levels); i++)
        assert_int_equal(put_text(cluster, id, "refused", "1", levels[i]), CAKE_ENOTENOUGHNODES);
}

/* Two new nodes are cut off from the two old ones, but not from each other, for longer than join_timeout. */
static void new_nodes_that_are_cut_off_together_are_no_cluster(void **state)
{
    (void)state;
    for (uint64_t seed = 41; seed <= 50; seed++) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 2, seed, NULL);
        cluster_add(&cluster);
        cluster_add(&cluster);
        for (uint32_t fresh = 3; fresh <= 4; fresh++) {
            for (uint32_t old = 1; old <= 2; old++)
                cake__world_cut_both(cluster.world, fresh, old, true);
        }
        start_new(&cluster, 3, 4);
        start_new(&cluster, 4, 3);
        cluster_wait(&cluster, have_new_met, 30000);
        for (int id = 3; id <= 4; id++)
            assert_takes_no_level(&cluster, id);
        assert_int_equal(put_text(&cluster, 3, "mine", "1", CAKE_NONE), 0);
        cake__world_run_for(cluster.world, 5 * SECOND_NS);
        assert_text(&cluster, 4, "mine", "1");
        assert_takes_no_level(&cluster, 4);

        cake__world_heal(cluster.world);
        cluster_wait(&cluster, cluster_takes_levels, 60000);
        cluster_wait(&cluster, cluster_is_equal, 60000);
        assert_int_equal(put_text(&cluster, 3, "a", "1", CAKE_ALL), 0);
        for (int id = 1; id <= 4; id++) {
            assert_text(&cluster, id, "a", "1");
            assert_text(&cluster, id, "mine", "1");
            assert_text(&cluster, id, "refused", NULL);
        }
        cluster_close(&cluster);
    }
}

/* All nodes are new, and the last seed starts when the others have waited for longer than join_timeout. */
static void a_new_cluster_begins_when_the_last_of_its_seeds_is_there(void **state)
{
    (void)state;
    for (uint64_t seed = 61; seed <= 70; seed++) {
        cake__world_options_t options = {.seed = seed};
        cluster_t cluster = {.options.size = sizeof(cake_store_options_t)};
        assert_int_equal(cake__world_new(&options, &cluster.world), 0);
        for (int id = 1; id <= 4; id++)
            cluster_add(&cluster);
        start_new(&cluster, 3, 4);
        start_new(&cluster, 4, 3);
        cluster_wait(&cluster, have_new_met, 30000);
        assert_takes_no_level(&cluster, 3);
        assert_int_equal(put_text(&cluster, 4, "early", "1", CAKE_NONE), 0);
        start_new(&cluster, 2, 3);
        start_new(&cluster, 1, 2);
        cluster_wait(&cluster, cluster_takes_levels, 20000);
        cluster_wait(&cluster, cluster_has_joined, 5000);
        for (int id = 1; id <= 4; id++) {
            assert_int_equal(put_text(&cluster, id, "a", "1", CAKE_ALL), 0);
            assert_text(&cluster, id, "early", "1");
        }
        cluster_close(&cluster);
    }
}

/* ---- who joins on the wrong side of a split -----------------------------------------------------------------------*/

static bool have_two_more_joined(void *arg)
{
    cluster_t *cluster = arg;
    int last = cluster->count;
    return cluster->members[last - 1].store->is_joined && cluster->members[last].store->is_joined &&
           knows(cluster, 3, (uint16_t)last) && knows(cluster, last - 1, (uint16_t)last) &&
           knows(cluster, last, (uint16_t)(last - 1));
}

static bool reads_at(cluster_t *cluster, int id, const char *value, cake_consistency_t level)
{
    cake_doc_t *doc = NULL;
    int err = cake_store_get_at(cluster->members[id].store, "ks", cake_key_str("a"), level, &doc);
    bool is_same = err == 0 && cake__slice_equal(cake_doc_value(doc), cake__slice_str(value));
    cake_doc_free(doc);
    return is_same;
}

static bool reads_at_quorum(cluster_t *cluster, int id, const char *value)
{
    return reads_at(cluster, id, value, CAKE_QUORUM);
}

/* Adds two new nodes, `joining` and the one after it, which are cut off from the first two. */
static void join_without_the_first_two(cluster_t *cluster, int joining)
{
    cluster_wait(cluster, cluster_takes_levels, 20000);
    assert_int_equal(put_text(cluster, 1, "a", "old", CAKE_ALL), 0);
    cluster_add(cluster);
    cluster_add(cluster);
    for (int here = 3; here <= joining + 1; here++) {
        for (uint32_t there = 1; there <= 2; there++)
            cake__world_cut_both(cluster->world, (uint32_t)here, there, true);
    }
    start_new(cluster, joining, 3);
    start_new(cluster, joining + 1, 3);
    cluster_wait(cluster, have_two_more_joined, 60000);
    cake__world_run_for(cluster->world, 2 * SECOND_NS);
}

static bool do_all_see_all(void *arg)
{
    cluster_t *cluster = arg;
    bool do_all = true;
    for (int id = 1; id <= cluster->count; id++) {
        CAKE_LIST_FOR_EACH(link, &cluster->members[id].store->peers->all)
        do_all &= CAKE_CONTAINER_OF(link, cake__peer_t, link)->status == CAKE_ALIVE;
    }
    return do_all;
}

/* The first two nodes take writes at `level`, the others do not. Once the net is healed all do. */
static void assert_that_two_are_the_majority(cluster_t *cluster, cake_consistency_t level, const int *others,
                                             size_t count)
{
    assert_int_equal(put_text(cluster, 1, "a", "new", level), 0);
    for (size_t i = 0; i < count; i++) {
        assert_int_not_equal(put_text(cluster, others[i], "b", "1", level), 0);
        assert_false(reads_at(cluster, others[i], "old", level));
    }
    assert_int_equal(put_text(cluster, cluster->count, "mine", "1", CAKE_NONE), 0);
    cake__world_heal(cluster->world);
    cluster_wait(cluster, cluster_has_joined, 60000);
    cluster_wait(cluster, cluster_takes_levels, 20000);
    cluster_wait(cluster, cluster_is_equal, 60000);
    cluster_wait(cluster, do_all_see_all, 20000);
    for (int id = 1; id <= cluster->count; id++) {
        assert_true(reads_at(cluster, id, "new", level));
        assert_int_equal(put_text(cluster, id, "c", "1", CAKE_ALL), 0);
        assert_text(cluster, id, "mine", "1");
    }
}

/* One of three nodes is cut off from the two others, and two new ones join by it. The two others are still the
 * majority. The three are not, though they would be three of five: the two have never heard of the new ones. */
static void nodes_that_join_in_a_minority_make_no_majority(void **state)
{
    static const int others[] = {3, 4, 5};
    (void)state;
    for (uint64_t seed = 81; seed <= 90; seed++) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 3, seed, NULL);
        join_without_the_first_two(&cluster, 4);
        assert_that_two_are_the_majority(&cluster, CAKE_QUORUM, others, CAKE_COUNT_OF(others));
        cluster_close(&cluster);
    }
}

/* Three of five replicas know the new nodes, but only one of the three in their data centre. */
static void nodes_that_join_in_a_local_minority_make_no_local_majority(void **state)
{
    static const char *const data_centers[] = {"dc-1", "dc-1", "dc-1", "dc-2", "dc-2"};
    static const int others[] = {3, 6, 7};
    (void)state;
    for (uint64_t seed = 91; seed <= 120; seed++) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 5, seed, data_centers);
        join_without_the_first_two(&cluster, 6);
        assert_that_two_are_the_majority(&cluster, CAKE_LOCAL_QUORUM, others, CAKE_COUNT_OF(others));
        cluster_close(&cluster);
    }
}

/* Of three nodes the first has missed a write at quorum, and the third is dead. Two new nodes that join by the first
 * get that write from the second, which has to know them before they count. */
static void nodes_that_join_have_what_a_majority_had(void **state)
{
    (void)state;
    for (uint64_t seed = 101; seed <= 120; seed++) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 3, seed, NULL);
        cluster_wait(&cluster, cluster_takes_levels, 20000);
        assert_int_equal(put_text(&cluster, 1, "a", "old", CAKE_ALL), 0);
        for (uint32_t other = 2; other <= 3; other++)
            cake__world_cut_both(cluster.world, 1, other, true);
        assert_int_equal(put_text(&cluster, 2, "a", "new", CAKE_QUORUM), 0);
        cluster_crash(&cluster, 3);
        cluster_add(&cluster);
        cluster_add(&cluster);
        start_new(&cluster, 4, 2);
        start_new(&cluster, 5, 2);
        cluster_wait(&cluster, cluster_takes_levels, 60000);
        for (uint32_t other = 4; other <= 5; other++)
            cake__world_cut_both(cluster.world, 2, other, true);
        assert_text(&cluster, 4, "a", "new");
        assert_text(&cluster, 5, "a", "new");
        cake__world_run_for(cluster.world, 15 * SECOND_NS); /* the others now take the second for dead */
        assert_true(reads_at_quorum(&cluster, 4, "new"));
        cake__world_heal(cluster.world);
        cluster_close(&cluster);
    }
}

/* Of the two nodes that have a write at quorum, one loses its disk and the other is away. The third and the empty disk
 * are no majority. */
static void a_lost_disk_counts_again_with_what_a_majority_had(void **state)
{
    (void)state;
    for (uint64_t seed = 121; seed <= 130; seed++) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 3, seed, NULL);
        cluster_wait(&cluster, cluster_takes_levels, 20000);
        assert_int_equal(put_text(&cluster, 1, "a", "old", CAKE_ALL), 0);
        cake__world_cut_both(cluster.world, 2, 1, true);
        cake__world_cut_both(cluster.world, 2, 3, true);
        assert_int_equal(put_text(&cluster, 1, "a", "new", CAKE_QUORUM), 0);
        cluster_crash(&cluster, 1);
        cluster_crash(&cluster, 3);
        cake_storage_close(cluster.members[3].storage);
        cluster.members[3].storage = NULL;
        cake__world_heal(cluster.world);
        cluster_start(&cluster, 3);
        cake__world_run_for(cluster.world, 30 * SECOND_NS);
        for (int id = 2; id <= 3; id++) {
            assert_false(reads_at_quorum(&cluster, id, "old"));
            assert_int_not_equal(put_text(&cluster, id, "b", "1", CAKE_QUORUM), 0);
        }
        cluster_start(&cluster, 1);
        cluster_wait(&cluster, cluster_has_joined, 30000);
        cluster_wait(&cluster, cluster_takes_levels, 20000);
        for (int id = 1; id <= 3; id++)
            assert_true(reads_at_quorum(&cluster, id, "new"));
        cluster_close(&cluster);
    }
}

static void forget_the_last(const cake_result_t *result, void *arg)
{
    cluster_t *cluster = arg;
    assert_int_equal(result->err, 0);
    assert_int_equal(cake_store_forget(cluster->members[1].store, 2), 0);
}

static void count_end(const cake_result_t *result, void *arg)
{
    assert_int_equal(result->err, 0);
    *(int *)arg += 1;
}

/* The next write may have waited for just that. */
static void a_callback_may_forget_a_replica(void **state)
{
    (void)state;
    static const char *const data_centers[] = {"dc-1", "dc-2", "dc-1"};
    cluster_t cluster = {.options.timeout_ms = 600000};
    int ended = 0;
    cluster_open(&cluster, 3, 72, data_centers);
    cake_store_t *store = cluster.members[1].store;
    cluster_crash(&cluster, 2);
    cluster_crash(&cluster, 3);
    assert_int_equal(
        cake_store_put_async(store, "ks", cake_key_str("a"), "1", 1, CAKE_LOCAL_QUORUM, forget_the_last, &cluster), 0);
    for (int i = 0; i < 2; i++)
        assert_int_equal(cake_store_put_async(store, "ks", cake_key_str("b"), "1", 1, CAKE_QUORUM, count_end, &ended),
                         0);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_int_equal(cake_store_forget(store, 3), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(ended, 2);
    cluster_close(&cluster);
}

/* ---- what others say ----------------------------------------------------------------------------------------------*/

static void a_registry_that_makes_no_sense_changes_nothing(void **state)
{
    (void)state;
    static const struct {
        uint8_t bytes[48];
        size_t len;
    } cases[] = {
        {{0}, 0},                                                                 /* nothing at all */
        {{1}, 1},                                                                 /* an entry that is not there */
        {{1, 9, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 'd'}, 14},                       /* cut in a name */
        {{1, 9, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 7}, 14},                         /* more than it says */
        {{1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0}, 13},                            /* no id */
        {{1, 9, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0}, 13},                            /* no length */
        {{1, 9, 0, 0xff, 0xff, 0xff, 0xff, 0x7f, 0, 0, 0, 0, 0, 0, 0, 0, 0}, 17}, /* an absurd length */
        {{2, 9, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 9, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0}, 25}, /* one id twice */
        {{2, 9, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 8, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0}, 25}, /* not in order */
    };
    cluster_t cluster = {0};
    cluster_open(&cluster, 2, 71, NULL);
    cake_store_t *store = cluster.members[1].store;
    uint32_t before = store->settling->registry;
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++) {
        assert_int_equal(cake__registry_take(store, 2, cake__slice(cases[i].bytes, cases[i].len)), CAKE_EPARSE);
        assert_int_equal(store->settling->registry, before);
        assert_null(cake__peer_find(store, 9));
    }
    cluster_close(&cluster);
}

static void a_replica_that_was_just_heard_is_not_given_up_when_the_clock_is_set(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 2, 350, NULL);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    assert_int_equal(put_text(&cluster, 1, "a", "v", CAKE_ALL), 0);
    cake__peer_t *two = cake__peer_find(cluster.members[1].store, 2);
    two->is_member = false; /* as if only its store had been heard */
    cake__host_jump_clock(cluster.members[1].host, 30000);
    cake__peers_give_up_unseen(cluster.members[1].store);
    assert_int_equal(two->status, CAKE_ALIVE);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_write_at_all_counts_a_replica_that_its_node_has_missed),
        cmocka_unit_test(a_write_at_all_counts_a_replica_that_gossip_does_not_report),
        cmocka_unit_test(a_quorum_counts_replicas_that_its_node_has_missed),
        cmocka_unit_test(a_node_that_was_away_learns_who_was_forgotten),
        cmocka_unit_test(a_replica_is_not_forgotten_by_one_that_alone_has_missed_it),
        cmocka_unit_test(a_replica_is_not_forgotten_by_one_that_stood_still_when_it_came_back),
        cmocka_unit_test(a_replica_that_died_while_clocks_were_ahead_is_forgotten),
        cmocka_unit_test(a_clock_that_is_set_makes_no_replica_silent),
        cmocka_unit_test(an_answer_does_not_count_by_what_its_replica_knew_before),
        cmocka_unit_test(a_replica_does_not_hold_up_tombstones_without_end),
        cmocka_unit_test(who_is_forgotten_in_memory_alone_does_not_bring_back_what_was_deleted),
        cmocka_unit_test(new_nodes_that_are_cut_off_together_are_no_cluster),
        cmocka_unit_test(a_new_cluster_begins_when_the_last_of_its_seeds_is_there),
        cmocka_unit_test(nodes_that_join_in_a_minority_make_no_majority),
        cmocka_unit_test(nodes_that_join_in_a_local_minority_make_no_local_majority),
        cmocka_unit_test(nodes_that_join_have_what_a_majority_had),
        cmocka_unit_test(a_lost_disk_counts_again_with_what_a_majority_had),
        cmocka_unit_test(a_callback_may_forget_a_replica),
        cmocka_unit_test(a_registry_that_makes_no_sense_changes_nothing),
        cmocka_unit_test(a_replica_that_was_just_heard_is_not_given_up_when_the_clock_is_set),
    };
    if (getenv("CAKE_TEST_ONLY") != NULL)
        cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
