/* These tests let simulated clusters meet. A host's number is its address, and may differ from its node ID. */
#include <datacake/shards.h>

#include "cluster/health/health_test.h"
#include "cluster/backup/new_identity.h"
#include "group/inventory/identity.h"
#include "node/identity_state.h"
#include "register/voters.h"
#include "store/replicas/cluster_uuid.h"

#define SETTLE_MS 15000u

typedef struct {
    test_cluster_t test;
    uint16_t ids[CLUSTER_MAX + 1];      /* Default: the host's number. */
    const char *seeds[CLUSTER_MAX + 1]; /* Each digit is the number of a host. */
    bool is_old[CLUSTER_MAX + 1];       /* The host runs a version without UUIDs. */
    bool has_key[CLUSTER_MAX + 1];      /* The host encrypts its gossip. */
    bool uses_rpc_gossip;
    uint64_t seed;
} scene_t;

static member_t *member_of(scene_t *scene, int host)
{
    return &scene->test.voting.cluster.members[host];
}

static cake_node_t *node_of(scene_t *scene, int host)
{
    return member_of(scene, host)->node;
}

static void scene_open(scene_t *scene)
{
    scene->test.voting.options =
        (cake_registers_options_t){.size = sizeof(cake_registers_options_t), .patience_ms = PATIENCE_MS};
    cluster_make_new(&scene->test.voting.cluster, CLUSTER_MAX, 1 + scene->seed);
}

static void start_node(scene_t *scene, int host)
{
    member_t *member = member_of(scene, host);
    char listen[32], texts[CLUSTER_MAX][32];
    const char *seeds[CLUSTER_MAX];
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    cake__version_t version = cake__version_own();
    config.env = cake__host_env(member->host) != NULL ? cake__host_env(member->host) : cake__host_start(member->host);
    config.node_id = scene->ids[host] != 0 ? scene->ids[host] : (uint16_t)host;
    snprintf(listen, sizeof listen, "10.0.0.%d:%d", host, CLUSTER_PORT);
    config.listen_addr = listen;
    config.seeds = seeds;
    config.gossip_over_rpc = scene->uses_rpc_gossip;
    for (const char *digit = scene->seeds[host]; digit != NULL && *digit != '\0'; digit++, config.seed_count++) {
        snprintf(texts[config.seed_count], sizeof texts[0], "10.0.0.%c:%d", *digit, CLUSTER_PORT);
        seeds[config.seed_count] = texts[config.seed_count];
    }
    static const uint8_t keys[1][CAKE_CLUSTER_KEY_LEN] = {{1, 2, 3}};
    config.cluster_keys = scene->has_key[host] ? keys : NULL;
    config.cluster_key_count = scene->has_key[host];
    if (scene->is_old[host])
        version.features &= ~(UINT64_C(1) << CAKE__FEATURE_IDENTITY);
    assert_int_equal(cake__node_start_as(&config, &version, &member->node), 0);
}

static void open_store(scene_t *scene, int host)
{
    member_t *member = member_of(scene, host);
    assert_int_equal(cake_store_open(member->node, member->storage, NULL, &member->store), 0);
}

/* Starts the hosts, which are given as digits, with the same seeds. */
static void start(scene_t *scene, const char *hosts, const char *seeds)
{
    for (; *hosts != '\0'; hosts++) {
        const int host = *hosts - '0';
        scene->seeds[host] = seeds;
        start_node(scene, host);
        open_store(scene, host);
        open_registers(&scene->test.voting, host);
        open_groups(&scene->test, host);
    }
}

static void run(scene_t *scene, const char *hosts, const char *seeds)
{
    start(scene, hosts, seeds);
    wait_ms(&scene->test, SETTLE_MS);
}

static void kill_hosts(scene_t *scene, const char *hosts)
{
    for (; *hosts != '\0'; hosts++)
        crash_node(&scene->test, *hosts - '0');
}

static void erase(scene_t *scene, int host)
{
    cake_storage_close(member_of(scene, host)->storage);
    assert_int_equal(cake_memory_open(&member_of(scene, host)->storage), 0);
    lose_disk(&scene->test.voting, host);
    disk_lose(&scene->test.nodes[host].wal);
    disk_lose(&scene->test.nodes[host].snapshots);
}

static cake__uuid_t uuid_of(scene_t *scene, int host)
{
    char text[CAKE_UUID_TEXT_MAX];
    cake__uuid_t uuid;
    assert_int_equal(cake_node_cluster_uuid(node_of(scene, host), text), 0);
    assert_true(cake__uuid_parse(cake__slice_str(text), &uuid));
    return uuid;
}

/* The hosts have stored the UUID, and are exactly the live members of each other. */
static void assert_cluster(scene_t *scene, const char *hosts, cake__uuid_t uuid)
{
    for (const char *digit = hosts; *digit != '\0'; digit++) {
        cake_node_t *node = node_of(scene, *digit - '0');
        const cake__uuid_t own = uuid_of(scene, *digit - '0');
        cake_node_stats_t stats;
        assert_memory_equal(&own, &uuid, sizeof uuid);
        assert_int_equal(cake_node_stats(node, &stats), 0);
        assert_int_equal(stats.alive, strlen(hosts));
        assert_false(stats.is_duplicate || cake__identity_is_stopped(node));
        assert_true(cake__identity_is_shared(node_of(scene, hosts[0] - '0'), node->id));
    }
}

static void assert_conflict(scene_t *scene, int host, cake__ruling_t verdict)
{
    cake__conflict_t conflict = {.verdict = CAKE__MEET_SAME};
    (void)cake__identity_conflict(node_of(scene, host), &conflict);
    assert_int_equal(conflict.verdict, verdict);
    assert_finding(&scene->test, host, "cluster_conflict", verdict == CAKE__MEET_SAME ? NULL : conflict.cause);
    assert_int_equal(signal_of(&scene->test, host, CAKE_SIGNAL_SERVING).err == CAKE_EUNAVAILABLE, conflict.is_stopped);
}

static int put_register(scene_t *scene, int host, const char *key)
{
    return put_if(&scene->test.voting, host, key, "taken", 0, NULL);
}

static int put_document(scene_t *scene, int host, const char *key)
{
    return put_text(&scene->test.voting.cluster, host, key, "text", CAKE_NONE);
}

static void assert_document(scene_t *scene, int host, const char *key, bool exists)
{
    assert_text(&scene->test.voting.cluster, host, key, exists ? "text" : NULL);
}

static void assert_stopped(scene_t *scene, int host, cake__ruling_t verdict)
{
    cake_readiness_t readiness = CAKE_READINESS_INIT;
    assert_conflict(scene, host, verdict);
    assert_int_equal(put_register(scene, host, "refused"), CAKE_EDUPLICATE);
    assert_int_equal(put_document(scene, host, "refused"), CAKE_EUNAVAILABLE);
    assert_int_equal(add(&scene->test, host), CAKE_EUNAVAILABLE);
    cake_store_t *store = member_of(scene, host)->store;
    (void)cake_store_readiness(store, &readiness);
    assert_non_null(strstr(readiness.why, "has stopped serving"));

    char why[CAKE_STORE_MESSAGE_MAX];
    cake_doc_t *doc;
    assert_int_equal(cake_store_get_at(store, "ks", cake_key_str("refused"), CAKE_QUORUM, &doc), CAKE_EUNAVAILABLE);
    assert_int_equal(cake_store_quorum_scan_begin(store, "ks", NULL, NULL, why), CAKE_EUNAVAILABLE);
    assert_non_null(strstr(why, "has stopped serving"));
}

typedef struct {
    cake_node_t *node;
    const char *digits;
} supersession_t;

static int supersede_on_loop(void *arg)
{
    const supersession_t *call = arg;
    uint16_t survivors[CLUSTER_MAX];
    for (size_t i = 0; call->digits[i] != '\0'; i++)
        survivors[i] = (uint16_t)(call->digits[i] - '0');
    return cake__identity_supersede(call->node, survivors, strlen(call->digits));
}

static int supersede(scene_t *scene, int host, const char *survivors)
{
    return cake__node_call(node_of(scene, host), supersede_on_loop, &(supersession_t){node_of(scene, host), survivors});
}

/* Node 1 starts alone, and nodes 2 and 3 join it. Node 1 then loses its disk, and starts first after an outage. */
static cake__uuid_t lose_first_disk(scene_t *scene)
{
    scene_open(scene);
    run(scene, "1", "");
    run(scene, "23", "1");
    assert_int_equal(change_to(&scene->test.voting, 1, "123"), 0);
    assert_int_equal(put_register(scene, 1, "order"), 0);
    add_until(&scene->test, 1, 5);
    wait_ms(&scene->test, SETTLE_MS);
    const cake__uuid_t uuid = uuid_of(scene, 1);
    assert_cluster(scene, "123", uuid);
    kill_hosts(scene, "123");
    erase(scene, 1);
    run(scene, "1", "");
    return uuid;
}

static void a_first_node_without_writes_rejoins(void **state)
{
    scene_t scene = {0};
    cake_doc_t *result;
    const cake__uuid_t uuid = lose_first_disk(&scene);
    const cake_group_options_t options = {.size = sizeof options, .min_replicas = 1};
    cake_group_t *database;
    assert_int_equal(cake_group_open(scene.test.nodes[1].groups, CAKE__DATABASE_GROUP, "tally", &options, &database),
                     0);
    assert_int_equal(cake_group_transfer(database, 1), 0);
    const uint64_t abandoned_id = database->id;
    assert_int_equal(put_document(&scene, 1, "meanwhile"), 0);
    run(&scene, "23", "1");
    assert_true(abandoned_id != 0 && database->id != abandoned_id);
    for (int round = 0; round < 2; round++) {
        assert_cluster(&scene, "123", uuid);
        assert_register(&scene.test.voting, 1, "order", "taken");
        assert_int_equal(count_on(&scene.test, 1), 5);
        assert_document(&scene, 3, "meanwhile", true);
        assert_conflict(&scene, 1, CAKE__MEET_SAME);
        assert_conflict(&scene, 2, CAKE__MEET_SAME);
        kill_hosts(&scene, "1");
        run(&scene, "1", "");
    }
    database = group_on(&scene.test, 1, CAKE__DATABASE_GROUP);
    assert_int_equal(number_of(cake_group_submit(database, "add", 3, &result), &result), 1);
    assert_true(database->id != abandoned_id);
    test_close(&scene.test);
}

static void a_first_node_with_writes_stops_and_keeps_them(void **state)
{
    scene_t scene = {0};
    const cake__uuid_t uuid = lose_first_disk(&scene);
    assert_int_equal(put_register(&scene, 1, "lock"), 0);
    assert_int_equal(put_document(&scene, 1, "meanwhile"), 0);
    run(&scene, "23", "1");
    assert_stopped(&scene, 1, CAKE__MEET_LOST_DISK);
    assert_conflict(&scene, 2, CAKE__MEET_STOPS);
    assert_cluster(&scene, "23", uuid);
    assert_document(&scene, 2, "meanwhile", false);
    assert_int_equal(count_on(&scene.test, 2), 5);
    assert_int_equal(supersede(&scene, 1, "1"), CAKE_ECONFLICT);

    kill_hosts(&scene, "123");
    run(&scene, "1", "");
    assert_stopped(&scene, 1, CAKE__MEET_LOST_DISK);
    assert_int_equal(supersede(&scene, 1, "1"), 0);
    assert_register(&scene.test.voting, 1, "lock", "taken");
    run(&scene, "23", "1");
    assert_cluster(&scene, "1", uuid_of(&scene, 1));
    assert_stopped(&scene, 2, CAKE__MEET_SUPERSEDED);
    assert_stopped(&scene, 3, CAKE__MEET_SUPERSEDED);
    test_close(&scene.test);
}

static void a_stop_spreads_and_ends_with_empty_disks(void **state)
{
    scene_t scene = {0};
    cake_doc_t *result;
    const cake__uuid_t uuid = lose_first_disk(&scene);
    run(&scene, "4", "1");
    cake_group_t *database = group_on(&scene.test, 1, CAKE__DATABASE_GROUP);
    assert_int_equal(number_of(cake_group_submit(database, "add", 3, &result), &result), 1);
    run(&scene, "23", "1");
    assert_stopped(&scene, 4, CAKE__MEET_LOST_DISK);
    kill_hosts(&scene, "1");
    erase(&scene, 1);
    run(&scene, "1", "4");
    assert_cluster(&scene, "123", uuid);
    kill_hosts(&scene, "4");
    erase(&scene, 4);
    run(&scene, "4", "1");
    wait_ms(&scene.test, 30000);
    assert_cluster(&scene, "1234", uuid);
    assert_conflict(&scene, 2, CAKE__MEET_SAME);
    test_close(&scene.test);
}

static void separately_started_nodes_merge_their_documents(void **state)
{
    for (int uses_rpc = 0; uses_rpc < 2; uses_rpc++) {
        scene_t scene = {.uses_rpc_gossip = uses_rpc};
        scene_open(&scene);
        run(&scene, "12", "12");
        run(&scene, "34", "34");
        const cake__uuid_t older = uuid_of(&scene, 1);
        assert_int_equal(put_document(&scene, 1, "first"), 0);
        assert_int_equal(put_document(&scene, 4, "second"), 0);
        kill_hosts(&scene, "3");
        run(&scene, "3", "14");
        wait_ms(&scene.test, SETTLE_MS);
        assert_cluster(&scene, "1234", older);
        assert_document(&scene, 4, "first", true);
        assert_document(&scene, 1, "second", true);
        assert_int_equal(put_register(&scene, 4, "lock"), 0);
        assert_int_equal(put_register(&scene, 1, "lock"), CAKE_ECONFLICT);
        test_close(&scene.test);
    }
}

/* Hosts 4 to 6 use the node IDs 1 to 3 too. */
static void open_twins(scene_t *scene)
{
    scene_open(scene);
    for (int host = 4; host <= 6; host++)
        scene->ids[host] = (uint16_t)(host - 3);
    run(scene, "123", "123");
    run(scene, "456", "456");
    assert_int_equal(put_register(scene, 1, "first"), 0);
    assert_int_equal(put_register(scene, 4, "second"), 0);
    assert_int_equal(put_document(scene, 1, "first"), 0);
    wait_ms(&scene->test, 2000);
}

static void clusters_with_writes_exchange_nothing(void **state)
{
    scene_t scene = {0};
    open_twins(&scene);
    const cake__uuid_t first = uuid_of(&scene, 1), second = uuid_of(&scene, 4);
    kill_hosts(&scene, "6");
    cluster_cut_off(&scene.test.voting.cluster, 6, true); /* The node meets the others after it has read its disk. */
    run(&scene, "6", "124");
    cluster_cut_off(&scene.test.voting.cluster, 6, false);
    wait_ms(&scene.test, SETTLE_MS);
    assert_cluster(&scene, "123", first);
    assert_cluster(&scene, "456", second);
    assert_conflict(&scene, 6, CAKE__MEET_SEPARATE);
    assert_document(&scene, 6, "first", false);
    assert_register(&scene.test.voting, 6, "second", "taken");
    assert_register(&scene.test.voting, 1, "second", NULL);
    test_close(&scene.test);
}

static void an_empty_node_does_not_connect_two_clusters(void **state)
{
    for (uint64_t seed = 0; seed < 8; seed++) {
        scene_t scene = {.seed = seed};
        open_twins(&scene);
        const cake__uuid_t first = uuid_of(&scene, 1), second = uuid_of(&scene, 4);
        run(&scene, "7", "14");
        const cake__uuid_t chosen = uuid_of(&scene, 7);
        assert_cluster(&scene, cake__uuid_equal(&chosen, &first) ? "1237" : "123", first);
        assert_cluster(&scene, cake__uuid_equal(&chosen, &second) ? "4567" : "456", second);
        assert_document(&scene, 4, "first", false);
        test_close(&scene.test);
    }
}

static void calls_of_another_cluster_are_rejected(void **state)
{
    scene_t scene = {0};
    char text[CAKE_ADDR_TEXT_MAX];
    open_twins(&scene);
    for (int host = 2; host <= 5; host += 3) {
        cake_reply_t *reply;
        cake_channel_t *channel = cake__channel_make(node_of(&scene, 1), &node_of(&scene, host)->public_addr, text);
        assert_int_equal(cake_channel_call(channel, CAKE__GOSSIP_PING_PATH, NULL, 0, NULL, &reply),
                         host == 2 ? 0 : CAKE_ECONFLICT);
        cake_reply_free(reply);
        assert_int_equal(cake_channel_close(channel), 0);
    }
    test_close(&scene.test);
}

static void a_mixture_of_disks_is_refused(void **state)
{
    scene_t scene = {0};
    cake_registers_t *registers;
    open_twins(&scene);
    const cake__uuid_t first = uuid_of(&scene, 1);
    kill_hosts(&scene, "36");
    start_node(&scene, 3);
    open_store(&scene, 3);
    assert_int_equal(cake_registers_open(node_of(&scene, 3), scene.test.voting.nodes[6].storage, NULL, &registers),
                     CAKE_ECONFLICT);
    open_registers(&scene.test.voting, 3);
    assert_int_equal(
        try_open_groups(&scene.test, 3, scene.test.nodes[6].wal.storage, scene.test.nodes[6].snapshots.storage),
        CAKE_ECONFLICT);
    open_groups(&scene.test, 3);
    run(&scene, "6", "456");
    assert_cluster(&scene, "123", first);
    assert_register(&scene.test.voting, 6, "second", "taken");
    test_close(&scene.test);
}

static void a_node_that_its_seed_refuses_is_never_ready(void **state)
{
    scene_t scene = {0};
    scene_open(&scene);
    run(&scene, "123", "123");
    run(&scene, "4", "");
    assert_int_equal(put_register(&scene, 1, "first"), 0);
    assert_int_equal(put_register(&scene, 4, "second"), 0);
    kill_hosts(&scene, "4");
    cluster_cut_off(&scene.test.voting.cluster, 4, true);
    start(&scene, "4", "1");
    for (unsigned ms = 0; ms < 60000; ms += 50) {
        cluster_cut_off(&scene.test.voting.cluster, 4, ms < 500);
        assert_int_not_equal(signal_of(&scene.test, 4, CAKE_SIGNAL_READY).err, 0);
        wait_ms(&scene.test, 50);
    }
    assert_unready(&scene.test, 4, "refuse each other");
    await_ready(&scene.test, 1);
    test_close(&scene.test);
}

static void a_node_outside_the_cluster_does_not_deny_the_need_for_a_recovery(void **state)
{
    const cake_cluster_operation_t recovery = {.size = sizeof recovery, .action = CAKE_CLUSTER_RECOVER};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    scene_t scene = {0};
    scene_open(&scene);
    start(&scene, "2", "1");
    assert_int_equal(cake_cluster_operate(node_of(&scene, 2), &recovery, &outcome), CAKE_ECONFLICT);
    assert_non_null(strstr(outcome.message, "has not joined the cluster yet"));
    start(&scene, "3", "12");
    wait_ms(&scene.test, 5 * SETTLE_MS); /* Both stores give up their joins, and continue alone. */
    assert_true(member_of(&scene, 2)->store->is_alone);
    assert_int_equal(cake_cluster_operate(node_of(&scene, 2), &recovery, &outcome), CAKE_ECONFLICT);
    assert_non_null(strstr(outcome.message, "has not joined the cluster yet"));
    test_close(&scene.test);
}

static void a_wrong_cluster_key_suggests_no_recovery(void **state)
{
    scene_t scene = {0};
    scene_open(&scene);
    run(&scene, "123", "123");
    assert_int_equal(put_register(&scene, 1, "first"), 0);
    kill_hosts(&scene, "3");
    scene.has_key[3] = true;
    run(&scene, "3", "123");
    for (int round = 0; round < 30; round++) {
        assert_finding(&scene.test, 3, "gossip_refused", "another cluster key");
        assert_finding(&scene.test, 3, "registers_unavailable", "compare those settings");
        assert_finding(&scene.test, 3, "no_quorum", "compare those settings");
        wait_ms(&scene.test, 3000);
    }
    kill_hosts(&scene, "12");
    wait_ms(&scene.test, 20000);
    assert_finding(&scene.test, 3, "no_quorum", "datacake recover");
    test_close(&scene.test);
}

/* The node has joined the wrong cluster by the time that it opens its store. */
static void a_stray_disk_leaves_the_cluster_working(void **state)
{
    scene_t scene = {0};
    scene_open(&scene);
    scene.ids[4] = 1;
    scene.ids[5] = 2;
    run(&scene, "456", "456");
    assert_int_equal(put_register(&scene, 6, "stray"), 0);
    assert_int_equal(put_document(&scene, 6, "stray"), 0);
    kill_hosts(&scene, "456");
    run(&scene, "123", "123");
    const cake__uuid_t uuid = uuid_of(&scene, 1);
    scene.seeds[6] = "12";
    start_node(&scene, 6);
    wait_ms(&scene.test, 2000);
    assert_cluster(&scene, "1236", uuid);
    open_store(&scene, 6);
    open_registers(&scene.test.voting, 6);
    wait_ms(&scene.test, 2 * SETTLE_MS);
    assert_cluster(&scene, "123", uuid);
    assert_conflict(&scene, 6, CAKE__MEET_SEPARATE);
    assert_document(&scene, 1, "stray", false);
    assert_int_equal(put_register(&scene, 1, "stray"), 0);
    test_close(&scene.test);
}

/* Host 4 has no majority, like a restored node. Hosts 1 and 2 have each created a cluster, and only host 2 has data. */
static void only_an_empty_seed_joins_a_cluster_without_a_majority(void **state)
{
    scene_t scene = {0};
    scene_open(&scene);
    run(&scene, "456", "456");
    assert_int_equal(put_register(&scene, 4, "order"), 0);
    const cake__uuid_t original = uuid_of(&scene, 4);
    kill_hosts(&scene, "456");
    run(&scene, "12", "");
    assert_int_equal(put_document(&scene, 2, "own"), 0);
    run(&scene, "4", "2");
    assert_conflict(&scene, 2, CAKE__MEET_SEPARATE);
    kill_hosts(&scene, "4");
    run(&scene, "4", "1");
    assert_cluster(&scene, "14", original);
    test_close(&scene.test);
}

static void a_recovery_fences_the_lost_nodes(void **state)
{
    scene_t scene = {0};
    scene_open(&scene);
    run(&scene, "12345", "12");
    const cake__uuid_t original = uuid_of(&scene, 1);
    kill_hosts(&scene, "24");
    cluster_cut_off(&scene.test.voting.cluster, 5, true);
    assert_int_equal(put_document(&scene, 5, "late"), 0);
    assert_int_equal(supersede(&scene, 1, "123"), 0);
    wait_ms(&scene.test, 500);
    assert_int_equal(supersede(&scene, 1, "123"), 0); /* Two operators repeat the command together. */
    assert_int_equal(supersede(&scene, 3, "123"), 0);
    wait_ms(&scene.test, 500);
    kill_hosts(&scene, "13");
    run(&scene, "123", "12");
    cluster_cut_off(&scene.test.voting.cluster, 5, false);
    run(&scene, "4", "12");
    const cake__uuid_t recovered = uuid_of(&scene, 1);
    assert_memory_not_equal(&recovered, &original, sizeof original);
    assert_cluster(&scene, "123", recovered);
    assert_stopped(&scene, 4, CAKE__MEET_SUPERSEDED);
    assert_stopped(&scene, 5, CAKE__MEET_SUPERSEDED);
    assert_document(&scene, 5, "late", true);
    assert_document(&scene, 1, "late", false);

    kill_hosts(&scene, "45");
    erase(&scene, 4);
    scene.is_old[5] = true;
    run(&scene, "4", "12");
    run(&scene, "5", "12");
    assert_cluster(&scene, "1234", recovered);
    assert_document(&scene, 1, "late", false);
    test_close(&scene.test);
}

static void a_recovery_survives_a_crash_between_the_backends(void **state)
{
    scene_t scene = {0};
    cake__identity_t logged;
    scene_open(&scene);
    run(&scene, "1", "");
    scene.test.nodes[1].wal.refusing.err = CAKE_EIO;
    assert_int_equal(supersede(&scene, 1, "1"), 0);
    wait_ms(&scene.test, 1000);
    const cake__uuid_t recovered = uuid_of(&scene, 1);
    assert_false(cake__identity_is_shared(node_of(&scene, 1), 1));
    kill_hosts(&scene, "1");
    scene.test.nodes[1].wal.refusing.err = 0;
    run(&scene, "1", "");
    assert_cluster(&scene, "1", recovered);
    assert_int_equal(cake__wal_read_identity(scene.test.nodes[1].wal.storage, &logged), 0);
    assert_memory_equal(&logged.uuid, &recovered, sizeof recovered);
    test_close(&scene.test);
}

static void a_restored_cluster_and_its_original_both_continue(void **state)
{
    scene_t scene = {0};
    scene_open(&scene);
    run(&scene, "123", "123");
    const cake__uuid_t original = uuid_of(&scene, 1);
    kill_hosts(&scene, "3");
    assert_int_equal(cake__identity_restore(member_of(&scene, 3)->storage, scene.test.voting.nodes[3].storage,
                                            scene.test.nodes[3].wal.storage, 1, 2),
                     0);
    run(&scene, "3", "123");
    assert_cluster(&scene, "12", original);
    assert_cluster(&scene, "3", cake__uuid_make(1, 2));
    assert_conflict(&scene, 1, CAKE__MEET_RESTORED);
    assert_conflict(&scene, 3, CAKE__MEET_RESTORED);
    test_close(&scene.test);
}

/* An unreadable card stands for a card that gossip has not delivered yet. */
static int withhold_card(void *node)
{
    return cake__membership_set_key(node, cake__slice_str(CAKE__IDENTITY_KEY), cake__slice_str("?"));
}

static int publish_card(void *node)
{
    cake__identity_wake(node);
    return 0;
}

static void an_empty_node_derives_no_uuid_from_the_set_of_a_restored_cluster(void **state)
{
    const cake_cluster_operation_t recovery = {sizeof recovery, CAKE_CLUSTER_RECOVER, .timeout_ms = SETTLE_MS};
    const cake_cluster_operation_t removal = {sizeof removal, CAKE_CLUSTER_FORGET, .node_id = 3,
                                              .timeout_ms = SETTLE_MS};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    scene_t scene = {0};
    char text[CAKE_UUID_TEXT_MAX];
    scene_open(&scene);
    run(&scene, "1", "1");
    kill_hosts(&scene, "1");
    assert_int_equal(cake__identity_restore(member_of(&scene, 1)->storage, scene.test.voting.nodes[1].storage,
                                            scene.test.nodes[1].wal.storage, 1, 2),
                     0);
    run(&scene, "1", "1");
    assert_int_equal(cake__node_call(node_of(&scene, 1), withhold_card, node_of(&scene, 1)), 0);
    scene.seeds[2] = "1";
    start_node(&scene, 2);
    wait_ms(&scene.test, SETTLE_MS); /* The node forgets the UUID that it has heard when it joined. */
    open_registers(&scene.test.voting, 2);
    wait_ms(&scene.test, SETTLE_MS);
    assert_int_equal(cake_node_cluster_uuid(node_of(&scene, 2), text), CAKE_ENOTFOUND);
    assert_int_equal(cake_cluster_operate(node_of(&scene, 2), &recovery, &outcome), CAKE_ETIMEDOUT);
    assert_non_null(strstr(outcome.message, "waiting for the cluster's UUID"));
    assert_int_equal(cake_cluster_operate(node_of(&scene, 2), &removal, &outcome), CAKE_ETIMEDOUT);
    assert_non_null(strstr(outcome.message, "waiting for the cluster's UUID"));
    assert_int_equal(cake__node_call(node_of(&scene, 1), publish_card, node_of(&scene, 1)), 0);
    open_store(&scene, 2);
    wait_ms(&scene.test, SETTLE_MS);
    assert_cluster(&scene, "12", cake__uuid_make(1, 2));
    assert_int_not_equal(cake__configuration(scene.test.voting.nodes[2].registers)->set, 0);
    test_close(&scene.test);
}

static int refuse_new_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    return cake__slice_equal(name, cake__slice_str(CAKE__CLUSTER_META)) ? CAKE_ECONFLICT : 0;
}

static void an_upgrade_derives_one_uuid_and_can_be_undone(void **state)
{
    scene_t scene = {.is_old = {false, true, true, true}};
    char text[CAKE_UUID_TEXT_MAX];
    scene_open(&scene);
    run(&scene, "123", "123");
    assert_int_equal(cake_node_cluster_uuid(node_of(&scene, 1), text), CAKE_ENOTFOUND);
    for (int host = 1; host <= 3; host++) {
        const char digit[] = {(char)('0' + host), '\0'};
        kill_hosts(&scene, digit);
        scene.is_old[host] = false;
        run(&scene, digit, "123");
        assert_int_equal(add(&scene.test, host), 2 * host - 1);
        assert_int_equal(add(&scene.test, host % 3 + 1), 2 * host);
    }
    assert_cluster(&scene, "123", uuid_of(&scene, 1));
    cake_storage_t *const strict[] = {scene.test.voting.nodes[1].storage, scene.test.nodes[1].wal.storage};
    for (size_t i = 0; i < CAKE_COUNT_OF(strict); i++) /* Version 0.3.0 refuses unknown metas in these backends. */
        assert_int_equal(strict[i]->ops->metas(strict[i], 0, cake__slice("", 0), refuse_new_meta, NULL), 0);
    test_close(&scene.test);
}

/* All nodes lose their registers, and node 3 runs a version without UUIDs while the cluster chooses new voters. */
static void choose_voters_with_old_node(scene_t *scene, bool loses_all_disks, bool is_copied)
{
    const cake_meta_write_t copy_mark = {cake__slice_str(CAKE_JOINED_META), cake__slice_str(CAKE_JOINED_IN_COPY)};
    scene_open(scene);
    run(scene, "123", "123");
    const cake__uuid_t uuid = uuid_of(scene, 1);
    kill_hosts(scene, "123");
    for (int host = 1; host <= 3; host++)
        lose_disk(&scene->test.voting, host);
    if (loses_all_disks)
        erase(scene, 3);
    scene->is_old[3] = true;
    run(scene, "123", "123");
    assert_int_equal(change_to(&scene->test.voting, 1, "123"), 0);
    assert_int_equal(put_register(scene, 3, "lock"), 0);
    scene->is_old[3] = false;
    for (int round = 0; round < 2; round++) {
        cake_storage_t *storage = scene->test.voting.nodes[3].storage;
        kill_hosts(scene, "3");
        if (is_copied)
            assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.metas = &copy_mark, .meta_count = 1}), 0);
        run(scene, "3", "123");
        assert_cluster(scene, "123", uuid);
        assert_register(&scene->test.voting, 3, "lock", "taken");
    }
}

static void a_downgraded_node_accepts_its_new_registers(void **state)
{
    for (int is_copied = 0; is_copied < 2; is_copied++) {
        scene_t scene = {0};
        choose_voters_with_old_node(&scene, false, is_copied);
        test_close(&scene.test);
    }
}

static void an_upgraded_node_learns_the_uuid_of_new_voters(void **state)
{
    scene_t scene = {0};
    choose_voters_with_old_node(&scene, true, false);
    test_close(&scene.test);
}

/* Replaces the identity in the store of a host that is down, as if a crash had prevented a later write. */
static void rewind_store(scene_t *scene, int host, const cake__identity_t *identity)
{
    cake_storage_t *storage = member_of(scene, host)->storage;
    cake__buf_t bytes = {.alloc = &cake__libc_alloc};
    cake__identity_encode(identity, &bytes);
    const cake_meta_write_t meta = {cake__slice_str(CAKE__CLUSTER_META), cake__buf_slice(&bytes)};
    assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.metas = &meta, .meta_count = 1}), 0);
    cake__buf_free(&bytes);
}

static void a_first_write_survives_a_crash_and_a_meeting(void **state)
{
    scene_t scene = {0};
    cake__identity_t unwritten;
    const cake__uuid_t uuid = lose_first_disk(&scene);
    assert_int_equal(cake__identity_read_meta(member_of(&scene, 1)->storage, &unwritten), 0);
    assert_int_equal(put_register(&scene, 1, "lock"), 0);
    kill_hosts(&scene, "1");
    rewind_store(&scene, 1, &unwritten);
    start_node(&scene, 1);
    open_store(&scene, 1);
    run(&scene, "23", "1");
    open_registers(&scene.test.voting, 1);
    open_groups(&scene.test, 1);
    wait_ms(&scene.test, SETTLE_MS);
    assert_stopped(&scene, 1, CAKE__MEET_LOST_DISK);
    assert_cluster(&scene, "23", uuid);
    test_close(&scene.test);
}

static int fail_write(cake_storage_t *storage, const cake_batch_t *batch)
{
    return CAKE_EIO;
}

static void a_failed_first_write_delays_an_adoption(void **state)
{
    scene_t scene = {0};
    const cake__uuid_t uuid = lose_first_disk(&scene), own = uuid_of(&scene, 1);
    scene.test.voting.nodes[1].refusing.ops.write = fail_write;
    assert_int_not_equal(put_register(&scene, 1, "lock"), 0);
    run(&scene, "23", "1");
    assert_cluster(&scene, "1", own);
    scene.test.voting.nodes[1].refusing.ops.write = write_or_refuse;
    wait_ms(&scene.test, 4 * SETTLE_MS);
    assert_cluster(&scene, "123", uuid);
    test_close(&scene.test);
}

/* The store has missed the adoption, and hears of a write in the former cluster before the registers are open. */
static void an_adoption_survives_a_crash_between_the_backends(void **state)
{
    scene_t scene = {0};
    cake__identity_t former;
    const cake__uuid_t uuid = lose_first_disk(&scene);
    assert_int_equal(cake__identity_read_meta(member_of(&scene, 1)->storage, &former), 0);
    run(&scene, "23", "1");
    kill_hosts(&scene, "1");
    former.has_writes = true;
    rewind_store(&scene, 1, &former);
    run(&scene, "1", "");
    assert_cluster(&scene, "123", uuid);
    assert_register(&scene.test.voting, 1, "order", "taken");
    test_close(&scene.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_first_node_without_writes_rejoins),
        cmocka_unit_test(a_first_node_with_writes_stops_and_keeps_them),
        cmocka_unit_test(a_stop_spreads_and_ends_with_empty_disks),
        cmocka_unit_test(separately_started_nodes_merge_their_documents),
        cmocka_unit_test(clusters_with_writes_exchange_nothing),
        cmocka_unit_test(an_empty_node_does_not_connect_two_clusters),
        cmocka_unit_test(calls_of_another_cluster_are_rejected),
        cmocka_unit_test(a_mixture_of_disks_is_refused),
        cmocka_unit_test(a_node_that_its_seed_refuses_is_never_ready),
        cmocka_unit_test(a_node_outside_the_cluster_does_not_deny_the_need_for_a_recovery),
        cmocka_unit_test(a_wrong_cluster_key_suggests_no_recovery),
        cmocka_unit_test(a_stray_disk_leaves_the_cluster_working),
        cmocka_unit_test(only_an_empty_seed_joins_a_cluster_without_a_majority),
        cmocka_unit_test(a_recovery_fences_the_lost_nodes),
        cmocka_unit_test(a_recovery_survives_a_crash_between_the_backends),
        cmocka_unit_test(a_restored_cluster_and_its_original_both_continue),
        cmocka_unit_test(an_empty_node_derives_no_uuid_from_the_set_of_a_restored_cluster),
        cmocka_unit_test(an_upgrade_derives_one_uuid_and_can_be_undone),
        cmocka_unit_test(a_downgraded_node_accepts_its_new_registers),
        cmocka_unit_test(an_upgraded_node_learns_the_uuid_of_new_voters),
        cmocka_unit_test(a_first_write_survives_a_crash_and_a_meeting),
        cmocka_unit_test(a_failed_first_write_delays_an_adoption),
        cmocka_unit_test(an_adoption_survives_a_crash_between_the_backends),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
