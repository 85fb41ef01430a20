/* Tests of consistency levels for scans, counters and collections (store/reading/barrier.h). */
#include "cluster/sharded_test.h"

#include <datacake/shards.h>
#include <datacake/types.h>
#include <stdlib.h>

#define NODES 4

typedef struct {
    voting_t voting;
    const char *keyspace;
    cake_types_t *writers[NODES + 1];
    cake_types_t *readers[NODES + 1];
} site_t;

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

static int count_scored(void *count, const cake_scored_t *scored)
{
    ++*(int *)count;
    return 0;
}

/* The keyspace "ks" has one shard with three replicas, and any other keyspace is unsharded. */
static void open_site(site_t *site, const char *keyspace, cake_consistency_t level)
{
    const cake_types_options_t options = {.size = sizeof options, .read_level = level};
    site->keyspace = keyspace;
    sharded_open(&site->voting, NODES, 1, 3, NULL);
    for (int id = 1; id <= NODES; id++) {
        assert_int_equal(cake_types_open(store_at(&site->voting, id), keyspace, NULL, &site->writers[id]), 0);
        assert_int_equal(cake_types_open(store_at(&site->voting, id), keyspace, &options, &site->readers[id]), 0);
    }
    pass_ms(&site->voting, 3000);
}

typedef enum { DOCUMENTS, COUNTER, MEMBERS, FIELD, SCORES, KEYS, KINDS } kind_t;

/* Makes the result of read_kind equal to `number`. */
static int write_kind(site_t *site, int id, kind_t kind, uint8_t number, cake_consistency_t level)
{
    cake_types_t *types = site->writers[id];
    const cake_key_t key = cake_key_str("key"), name = cake_key_bytes((const uint8_t[]){'n', number}, 2);
    switch (kind) {
    case DOCUMENTS:
        return cake_store_put(store_at(&site->voting, id), site->keyspace, name, "v", 1, level);
    case COUNTER:
        return cake_counter_add(types, key, 1, level, NULL);
    case MEMBERS:
        return cake_set_add(types, key, name, level);
    case FIELD:
        return cake_map_put(types, key, key, &number, 1, level);
    case SCORES:
        return cake_sorted_put(types, key, name, number, level);
    default:
        return cake_map_put(types, name, key, "v", 1, level);
    }
}

/* Returns the number that write_kind has written last, or an error. */
static int read_kind(site_t *site, int id, kind_t kind, cake_consistency_t level)
{
    cake_types_t *types = site->readers[id];
    const cake_key_t key = cake_key_str("key");
    const cake_scan_t names = {.prefix = cake__slice_str("n")};
    cake_doc_t *doc = NULL;
    int64_t value = 0;
    int count = 0, err;
    if (kind == DOCUMENTS)
        err =
            cake_store_scan_at(store_at(&site->voting, id), site->keyspace, &names, level, count_doc, &count, NULL, 0);
    else if (kind == COUNTER)
        err = cake_counter_get(types, key, &value);
    else if (kind == MEMBERS)
        err = cake_set_scan(types, key, NULL, count_doc, &count);
    else if (kind == FIELD)
        err = cake_map_get(types, key, key, &doc);
    else if (kind == SCORES)
        err = cake_sorted_range(types, key, NULL, count_scored, &count);
    else
        err = cake_types_list(types, CAKE_MAP, &names, count_listed, &count);
    count += (int)value + (doc == NULL ? 0 : *(const uint8_t *)cake_doc_value(doc).data);
    cake_doc_free(doc);
    return err != 0 ? err : count;
}

/* The replicas that a write does not wait for get it about 100 ms later, so each read follows its write immediately. */
static void read_own_writes(const char *keyspace, cake_consistency_t write_level, cake_consistency_t read_level)
{
    site_t site = {0};
    open_site(&site, keyspace, read_level);
    for (kind_t kind = 0; kind < KINDS; kind++) {
        for (int number = 1; number <= NODES * NODES; number++) {
            assert_int_equal(write_kind(&site, 1 + number % NODES, kind, (uint8_t)number, write_level), 0);
            assert_int_equal(read_kind(&site, 1 + (number - 1) / NODES, kind, read_level), number);
        }
    }
    voting_close(&site.voting);
}

static void a_read_sees_every_write_whose_replicas_it_overlaps(void **state)
{
    static const char *const keyspaces[] = {"ks", "unsharded"};
    for (size_t i = 0; i < CAKE_COUNT_OF(keyspaces); i++) {
        read_own_writes(keyspaces[i], CAKE_QUORUM, CAKE_QUORUM);
        read_own_writes(keyspaces[i], CAKE_LOCAL_QUORUM, CAKE_LOCAL_QUORUM);
        read_own_writes(keyspaces[i], CAKE_NONE, CAKE_ALL);
    }
}

static void assert_message(site_t *site, int id, const char *words)
{
    char message[CAKE_STORE_MESSAGE_MAX];
    cake_store_last_message(store_at(&site->voting, id), message);
    if (strstr(message, words) == NULL)
        fail_msg("%s", message);
}

static int find_voter(site_t *site, int after)
{
    int id = after + 1;
    while (!cake__shard_is_local(sharded_at(&site->voting, id)->shards))
        id++;
    return id;
}

static void read_without_a_replica(const char *keyspace, const char *words)
{
    site_t site = {0};
    open_site(&site, keyspace, CAKE_ALL);
    const int down = find_voter(&site, 0), reader = find_voter(&site, down);
    for (kind_t kind = 0; kind < KINDS; kind++)
        assert_int_equal(write_kind(&site, reader, kind, 1, CAKE_ALL), 0);
    cluster_stop(&site.voting.cluster, down);
    pass_ms(&site.voting, 2000);
    for (kind_t kind = 0; kind < KINDS; kind++) {
        assert_int_equal(read_kind(&site, reader, kind, CAKE_ALL), CAKE_ENOTENOUGHNODES);
        assert_message(&site, reader, words);
    }
    assert_int_equal(read_kind(&site, reader, DOCUMENTS, CAKE_QUORUM), 1);
    voting_close(&site.voting);
}

static void a_read_fails_if_too_few_replicas_are_up(void **state)
{
    read_without_a_replica("ks", "a read at consistency level all has too few replicas, because node");
    read_without_a_replica("unsharded", "consistency level all requires 4 replicas, but only 3 are up");
}

static void a_replica_that_cannot_catch_up_returns_no_old_value(void **state)
{
    site_t site = {0};
    refusing_t refusing;
    open_site(&site, "unsharded", CAKE_QUORUM);
    assert_int_equal(write_kind(&site, 1, COUNTER, 1, CAKE_ALL), 0);
    refuse_documents(site.voting.cluster.members[4].storage, &refusing, CAKE_ENOSPC);
    assert_int_equal(write_kind(&site, 1, COUNTER, 2, CAKE_NONE), 0);
    pass_ms(&site.voting, 500);
    assert_int_equal(read_kind(&site, 4, COUNTER, CAKE_QUORUM), CAKE_ECONSISTENCY);
    assert_message(&site, 4, "has not caught up with consistency level quorum");
    refusing.err = 0;
    pass_ms(&site.voting, 10000);
    assert_int_equal(read_kind(&site, 4, COUNTER, CAKE_QUORUM), 2);
    voting_close(&site.voting);
}

static void a_replica_fetches_the_writes_of_a_node_that_it_cannot_reach(void **state)
{
    site_t site = {0};
    open_site(&site, "unsharded", CAKE_QUORUM);
    cake__world_cut_both(site.voting.cluster.world, 1, 4, true);
    for (int number = 1; number <= 5; number++) {
        assert_int_equal(write_kind(&site, 1, COUNTER, (uint8_t)number, CAKE_QUORUM), 0);
        assert_int_equal(read_kind(&site, 4, COUNTER, CAKE_QUORUM), number);
    }
    voting_close(&site.voting);
}

static void an_unknown_level_is_rejected(void **state)
{
    site_t site = {0};
    cake_types_t *types;
    const cake_types_options_t options = {.size = sizeof options, .read_level = CAKE_ALL + 1};
    open_site(&site, "ks", CAKE_NONE);
    assert_int_equal(cake_types_open(store_at(&site.voting, 1), "ks", &options, &types), CAKE_EINVAL);
    assert_int_equal(read_kind(&site, 1, DOCUMENTS, options.read_level), CAKE_EINVAL);
    voting_close(&site.voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_read_sees_every_write_whose_replicas_it_overlaps),
        cmocka_unit_test(a_read_fails_if_too_few_replicas_are_up),
        cmocka_unit_test(a_replica_that_cannot_catch_up_returns_no_old_value),
        cmocka_unit_test(a_replica_fetches_the_writes_of_a_node_that_it_cannot_reach),
        cmocka_unit_test(an_unknown_level_is_rejected),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
