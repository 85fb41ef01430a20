/* What takes all replicas is used only once all of them understand it, and is named with the one that does not. */
#include "store/cluster_test.h"
#include "store/replicas/features.h"
#include "store/replicas/majority.h"
#include "store/replicas/peers.h"
#include "store/replicas/registry.h"
#include "store/store.h"
#include "store/wire/wire.h"

static bool understand(cluster_t *cluster, int id)
{
    char text[128];
    bool does = cake__replicas_understand(cluster->members[id].store, CAKE__FEATURE_TELLS);
    assert_int_equal(does, !cake__replicas_lack(cluster->members[id].store, CAKE__FEATURE_TELLS, text));
    return does;
}

static void assert_lacking(cluster_t *cluster, int id, const char *expected)
{
    char text[128];
    assert_true(cake__replicas_lack(cluster->members[id].store, CAKE__FEATURE_TELLS, text));
    assert_string_equal(text, expected);
}

static void restart_as(cluster_t *cluster, int id, bool is_released)
{
    if (cluster->members[id].node != NULL)
        cluster_crash(cluster, id);
    cluster->members[id].is_released = is_released;
    cluster_start(cluster, id);
    cluster_wait(cluster, cluster_takes_levels, 20000);
    cake__world_run_for(cluster->world, 3 * SECOND_NS);
}

/* Three nodes of version 0.1.0 are replaced one by one, and one of them goes back. */
static void the_last_released_replica_decides(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    for (int i = 1; i <= 3; i++)
        cluster.members[i].is_released = true;
    cluster_open(&cluster, 3, 301, NULL);
    assert_lacking(&cluster, 1, "node 1 (0.1.0) does not support versions: upgrade that node"); /* it pretends well */
    restart_as(&cluster, 1, false);
    assert_lacking(&cluster, 1, "node 2 (0.1.0) does not support versions: upgrade that node");
    restart_as(&cluster, 2, false);
    for (int i = 1; i <= 2; i++)
        assert_lacking(&cluster, i, "node 3 (0.1.0) does not support versions: upgrade that node");
    restart_as(&cluster, 3, false);
    for (int i = 1; i <= 3; i++)
        assert_true(understand(&cluster, i));
    restart_as(&cluster, 2, true);
    assert_lacking(&cluster, 1, "node 2 (0.1.0) does not support versions: upgrade that node");
    assert_lacking(&cluster, 3, "node 2 (0.1.0) does not support versions: upgrade that node");
    assert_int_equal(put_text(&cluster, 2, "a", "1", CAKE_ALL), 0);
    cluster_close(&cluster);
}

/* Nobody is interrupted by a node that restarts as the same version, or joins. */
static void who_joins_or_restarts_interrupts_nobody(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 2, 302, NULL);
    assert_true(understand(&cluster, 1)); /* at once */
    cluster_crash(&cluster, 2);
    cluster_start(&cluster, 2);
    cluster_add(&cluster);
    cluster_start(&cluster, 3);
    for (int i = 0; i < 2000; i++) {
        cake__world_run_for(cluster.world, SECOND_NS / 100);
        assert_true(understand(&cluster, 1));
    }
    cluster_close(&cluster);
}

typedef struct {
    cake_store_t *store;
    cake_slice_t entries;
} registry_message_t;

static int take_registry(void *arg)
{
    const registry_message_t *message = arg;
    return cake__registry_take(message->store, 2, message->entries);
}

/* Node 1 hears of the new replica only from the registry of node 2. */
static void a_new_replica_interrupts_no_node_that_has_not_met_it(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake__buf_t entries = {.alloc = &cake__libc_alloc};
    cluster_open(&cluster, 2, 307, NULL);
    cake__put_varint(&entries, 1);
    cake__put_u16(&entries, 3);
    cake__put_varint(&entries, CAKE__DISK_STEP + 1);
    cake__put_u64(&entries, cake__wall_ms(cluster.members[1].store->env));
    cake__put_string(&entries, cake__slice_str(""));
    registry_message_t message = {cluster.members[1].store, cake__buf_slice(&entries)};
    assert_int_equal(cake__store_run(message.store, take_registry, &message), 0);
    assert_true(cake__peer_find(message.store, 3)->is_replica && understand(&cluster, 1));
    cake__world_run_for(cluster.world, 4 * SECOND_NS);
    assert_lacking(&cluster, 1, "node 3 (version unknown) does not support versions: upgrade that node");
    cake__buf_free(&entries);
    cluster_close(&cluster);
}

/* A replica that is away counts as it last was, also after this node has restarted. */
static void a_replica_that_is_away_counts_as_what_it_was(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster.members[3].is_released = true;
    cluster_open(&cluster, 3, 303, NULL);
    cake__world_run_for(cluster.world, 3 * SECOND_NS);
    cluster_crash(&cluster, 3);
    restart_as(&cluster, 1, false);
    assert_lacking(&cluster, 1, "node 3 (0.1.0) does not support versions: upgrade that node");
    assert_false(cake__replicas_may_be_asked(cluster.members[1].store, CAKE__FEATURE_TELLS));
    restart_as(&cluster, 3, false);
    assert_true(understand(&cluster, 1));
    for (int i = 1; i <= 3; i++)
        cluster_crash(&cluster, i);
    cluster_start(&cluster, 1); /* nobody is there to tell it of the others */
    assert_true(understand(&cluster, 1));
    cluster_close(&cluster);
}

static void so_it_does_for_a_node_that_has_never_met_it(void **state)
{
    (void)state;
    for (int is_released = 0; is_released <= 1; is_released++) {
        cluster_t cluster = {0};
        cluster.members[3].is_released = is_released;
        cluster_open(&cluster, 3, 306, NULL);
        cake__world_run_for(cluster.world, 3 * SECOND_NS);
        cluster_crash(&cluster, 3);
        cake__world_run_for(cluster.world, 1200 * SECOND_NS); /* gossip has forgotten it */
        cluster_add(&cluster);
        cluster_start(&cluster, 4);
        cake__world_run_for(cluster.world, 5 * SECOND_NS);
        if (is_released)
            assert_lacking(&cluster, 4, "node 3 (0.1.0) does not support versions: upgrade that node");
        else
            assert_true(understand(&cluster, 4));
        cluster_close(&cluster);
    }
}

/* Version 0.1.0 wrote a later entry of the replica: what was said of its version is out of date. */
static void a_version_that_an_older_node_left_behind_does_not_count(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 2, 304, NULL);
    cake__world_run_for(cluster.world, 3 * SECOND_NS);
    cluster_crash(&cluster, 2);
    cluster_crash(&cluster, 1);
    uint8_t entry[13] = {2};
    cake__store_le(entry + 1, 12345, 8);
    cake__store_le(entry + 9, 1, 4);
    const cake_meta_write_t meta = {cake__slice_str("replica/2"), cake__slice(entry, sizeof entry)};
    const cake_batch_t batch = {.lane = 0, .metas = &meta, .meta_count = 1};
    cake_storage_t *storage = cluster.members[1].storage;
    assert_int_equal(storage->ops->write(storage, &batch), 0);
    cluster_start(&cluster, 1);
    assert_lacking(&cluster, 1, "node 2 (version unknown) does not support versions: upgrade that node");
    assert_true(cake__replicas_may_be_asked(cluster.members[1].store, CAKE__FEATURE_TELLS));
    cluster_close(&cluster);
}

static void keep_line(void *ctx, cake_log_level_t level, const char *text)
{
    if (level == CAKE_LOG_ERROR)
        snprintf(ctx, 512, "%s", text);
}

static void who_speaks_another_protocol_is_named_with_both_versions(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    char line[512] = "";
    cluster_open(&cluster, 2, 305, NULL);
    cake__world_run_for(cluster.world, 3 * SECOND_NS);
    cake_store_t *store = cluster.members[1].store;
    cake_env_t *env = cake__host_env(cluster.members[1].host);
    const cake_log_t log = env->log;
    env->log = (cake_log_t){.write = keep_line, .ctx = line};
    const uint8_t message[40] = {200, 2};
    cake__reader_t reader = cake__reader(message, sizeof message);
    cake__hail_t hail;
    assert_int_equal(cake__get_hail(store, &reader, &hail), CAKE_EVERSION);
    env->log = log;
    assert_non_null(strstr(line, "node 2 (version "));
    assert_non_null(strstr(line, cake_version()));
    assert_non_null(strstr(line, "upgrade the older node"));
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_last_released_replica_decides),
        cmocka_unit_test(who_joins_or_restarts_interrupts_nobody),
        cmocka_unit_test(a_new_replica_interrupts_no_node_that_has_not_met_it),
        cmocka_unit_test(a_replica_that_is_away_counts_as_what_it_was),
        cmocka_unit_test(so_it_does_for_a_node_that_has_never_met_it),
        cmocka_unit_test(a_version_that_an_older_node_left_behind_does_not_count),
        cmocka_unit_test(who_speaks_another_protocol_is_named_with_both_versions),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
