/* Tests of the store's sharded keyspaces: placement, forwarding, moves, purges and errors. */
#include "cluster/sharded_test.h"

#include <stdlib.h>

#include "base/random.h"
#include "cluster/imposed_layout_test.h"
#include "store/documents/keyspace.h"
#include "store/sharding/forward.h"
#include "store/sharding/poll.h"
#include "store/sharding/survey.h"
#include "store/wire/wire.h"

#define KEYS 200

typedef struct {
    char text[16];
} name_t;

static name_t name_of(int number)
{
    name_t name;
    snprintf(name.text, sizeof name.text, "key-%d", number);
    return name;
}

static cake__store_shard_t *shard_at(voting_t *voting, int id, const char *key)
{
    return cake__shard_of_record(sharded_at(voting, id), cake__slice_str(key));
}

/* Returns the first running node that is, or is not, a voter of the key's shard. */
static int find_node(voting_t *voting, const char *key, bool is_voter)
{
    for (int id = 1; id <= voting->cluster.count; id++) {
        if (store_at(voting, id) != NULL && cake__shard_is_local(shard_at(voting, id, key)) == is_voter)
            return id;
    }
    fail_msg("there is no such node");
    return 0;
}

static unsigned shards_on(voting_t *voting, int id)
{
    return (unsigned)cake__shards_held(store_at(voting, id));
}

static cake_store_stats_t stats_at(voting_t *voting, int id)
{
    cake_store_stats_t stats;
    assert_int_equal(cake_store_stats(store_at(voting, id), &stats), 0);
    return stats;
}

static void assert_quorum(voting_t *voting, int id, const char *key, const char *value)
{
    cake_doc_t *doc;
    const int err = cake_store_get_at(store_at(voting, id), "ks", cake_key_str(key), CAKE_QUORUM, &doc);
    assert_int_equal(err, value == NULL ? CAKE_ENOTFOUND : 0);
    if (value != NULL)
        assert_string_equal(cake_doc_value(doc).data, value);
    cake_doc_free(doc);
}

/* Writes every key, and deletes every third one again. */
static void fill(voting_t *voting, int node_count)
{
    for (int i = 0; i < KEYS; i++) {
        const int id = 1 + i % node_count;
        assert_int_equal(put_text(&voting->cluster, id, name_of(i).text, name_of(i).text, CAKE_QUORUM), 0);
        if (i % 3 == 0)
            assert_int_equal(cake_store_del(store_at(voting, id), "ks", cake_key_str(name_of(i).text), CAKE_QUORUM), 0);
        assert_quorum(voting, 1 + (i + 1) % node_count, name_of(i).text, i % 3 == 0 ? NULL : name_of(i).text);
        pass_ms(voting, 20);
    }
}

static void assert_filled(voting_t *voting, int id)
{
    for (int i = 0; i < KEYS; i++)
        assert_quorum(voting, id, name_of(i).text, i % 3 == 0 ? NULL : name_of(i).text);
}

static int forget(voting_t *voting, int through, int id, bool drain)
{
    cake_cluster_operation_t operation = CAKE_CLUSTER_OPERATION_INIT;
    operation.action = CAKE_CLUSTER_FORGET;
    operation.node_id = (uint16_t)id;
    operation.drain = drain;
    operation.confirm = true;
    return cake_cluster_operate(voting->cluster.members[through].node, &operation, NULL);
}

typedef struct {
    bool is_done;
    int err;
    char message[CAKE__SHARD_TEXT_MAX];
} outcome_t;

static void note_outcome(const cake_result_t *result, void *arg)
{
    outcome_t *outcome = arg;
    outcome->is_done = true;
    outcome->err = result->err;
    snprintf(outcome->message, sizeof outcome->message, "%s", result->message);
}

static outcome_t write_edits(voting_t *voting, int id, const cake_edit_t *edits, size_t count)
{
    const cake_write_options_t options = {.size = sizeof options, .level = CAKE_QUORUM};
    outcome_t outcome = {0};
    assert_int_equal(cake_store_write_async(store_at(voting, id), "ks", edits, count, &options, note_outcome, &outcome),
                     0);
    pass_ms(voting, 3000);
    assert_true(outcome.is_done);
    return outcome;
}

static void any_node_serves_any_key_and_tombstones_are_purged(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 6, 16, 3, NULL);
    fill(&voting, 6);
    pass_ms(&voting, 15000);
    uint64_t live = 0;
    for (int id = 1; id <= 6; id++) {
        assert_int_equal(shards_on(&voting, id), 8);
        assert_int_equal(stats_at(&voting, id).tombstones, 0);
        assert_text(&voting.cluster, id, "key-1", "key-1");
        live += stats_at(&voting, id).live;
    }
    assert_int_equal(live, 3 * (KEYS - (KEYS + 2) / 3));

    const int outsider = find_node(&voting, "key-1", false);
    const cake_key_t keys[] = {cake_key_str("key-2"), cake_key_str("key-3"), cake_key_str("key-1")};
    cake_doc_t *docs[3];
    assert_int_equal(cake_store_expire(store_at(&voting, outsider), "ks", keys[2], 5000, NULL, NULL), 0);
    assert_int_equal(cake_store_get_many(store_at(&voting, outsider), "ks", keys, 3, docs), 0);
    assert_string_equal(cake_doc_value(docs[0]).data, "key-2");
    assert_null(docs[1]);
    assert_string_equal(cake_doc_value(docs[2]).data, "key-1");
    assert_int_not_equal(cake_doc_expires(docs[2]), 0);
    const cake_hlc_t stamp = cake_doc_timestamp(docs[2]);
    assert_int_equal(cake_store_put_if(store_at(&voting, outsider), "ks", keys[2], "x", 1, stamp + 1, CAKE_ALL),
                     CAKE_ECONFLICT);
    assert_int_equal(cake_store_put_if(store_at(&voting, outsider), "ks", keys[2], "x", 1, stamp, CAKE_ALL), 0);
    cake_doc_free(docs[0]);
    cake_doc_free(docs[2]);

    const cake_write_options_t quorum = {.size = sizeof quorum, .level = CAKE_QUORUM};
    assert_int_equal(cake_store_drop(store_at(&voting, 2), "ks", &quorum, NULL), 0);
    for (int i = 0; i < KEYS; i++)
        assert_quorum(&voting, 3, name_of(i).text, NULL);
    voting_close(&voting);
}

static void no_request_fails_while_the_cluster_grows_and_shrinks(void **state)
{
    for (unsigned replicas = 1; replicas <= 3; replicas++) {
        voting_t voting = {0};
        sharded_open(&voting, 3, 12, replicas, NULL);
        fill(&voting, 3);
        for (int i = 0; i < 3; i++)
            (void)add_node(&voting);
        fill(&voting, 3);
        await_placement(&voting);
        for (int id = 1; id <= 6; id++)
            assert_int_equal(shards_on(&voting, id), 2 * replicas);
        assert_filled(&voting, 6);
        for (int id = 1; id <= 3; id++) {
            assert_int_equal(forget(&voting, 4, id, true), 0);
            assert_int_equal(stats_at(&voting, id).live, 0);
            cluster_stop(&voting.cluster, id);
        }
        await_placement(&voting);
        assert_filled(&voting, 5);
        voting_close(&voting);
    }
}

static void a_node_that_has_lost_its_disk_copies_its_shards_again(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 3, 8, 3, NULL);
    fill(&voting, 3);
    cluster_stop(&voting.cluster, 3);
    lose_disk(&voting, 3);
    restart(&voting, 3);
    assert_filled(&voting, 3);
    await_placement(&voting);
    assert_int_equal(stats_at(&voting, 3).live, stats_at(&voting, 1).live);
    crash(&voting, 1);
    pass_ms(&voting, 10000);
    assert_filled(&voting, 3);
    voting_close(&voting);
}

static void a_removed_node_hands_over_its_writes_and_revives_no_document(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 5, 1, 3, NULL);
    assert_int_equal(put_text(&voting.cluster, 1, "deleted", "old", CAKE_ALL), 0);
    const int away = find_node(&voting, "deleted", true), other = away % 5 + 1;
    cluster_cut_off(&voting.cluster, away, true);
    assert_int_equal(put_text(&voting.cluster, away, "lonely", "new", CAKE_NONE), 0);
    pass_ms(&voting, 20000);
    assert_int_equal(cake_store_del(store_at(&voting, other), "ks", cake_key_str("deleted"), CAKE_QUORUM), 0);
    pass_ms(&voting, 20000);
    assert_int_equal(stats_at(&voting, other).tombstones, 1);
    assert_int_equal(forget(&voting, other, away, false), 0);
    pass_ms(&voting, 20000);
    assert_int_equal(stats_at(&voting, other).tombstones, 0);

    cluster_cut_off(&voting.cluster, away, false);
    pass_ms(&voting, 20000);
    await_placement(&voting);
    assert_int_equal(shards_on(&voting, away), 0);
    assert_quorum(&voting, away, "deleted", NULL);
    assert_quorum(&voting, away, "lonely", "new");
    voting_close(&voting);
}

static void a_full_disk_cancels_a_move_until_it_has_room(void **state)
{
    voting_t voting = {0};
    refusing_t refusing;
    sharded_open(&voting, 3, 8, 1, NULL);
    fill(&voting, 3);
    const int id = add_node(&voting);
    refuse_documents(voting.cluster.members[id].storage, &refusing, CAKE_ENOSPC);
    fill(&voting, 3);
    pass_ms(&voting, 20000);
    assert_int_equal(stats_at(&voting, id).live, 0);
    assert_filled(&voting, id);
    refusing.err = 0;
    pass_ms(&voting, 60000);
    await_placement(&voting);
    assert_int_equal(shards_on(&voting, id), 2);
    assert_filled(&voting, id);
    voting_close(&voting);
}

static void errors_name_the_shard_and_the_cause(void **state)
{
    voting_t voting = {0};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    sharded_open(&voting, 4, 4, 1, NULL);
    assert_int_equal(create_keyspace(&voting, "large", 4, 5, &outcome), CAKE_ENOTENOUGHNODES);
    assert_non_null(strstr(outcome.message, "the cluster has only 4 nodes"));
    assert_int_equal(create_keyspace(&voting, "ks", 4, 1, NULL), 0);
    assert_int_equal(create_keyspace(&voting, "ks", 8, 1, NULL), CAKE_ECONFLICT);

    const cake_edit_t apart[] = {{.key = cake_key_str("a")}, {.key = cake_key_str("b")}};
    const cake_edit_t tagged[] = {{.key = cake_key_str("{a}1")}, {.key = cake_key_str("{a}2")}};
    outcome_t result = write_edits(&voting, 1, apart, 2);
    assert_int_equal(result.err, CAKE_EINVAL);
    assert_non_null(strstr(result.message, "slot 15495 (shard 3) and slot 3300 (shard 0)"));
    assert_quorum(&voting, 1, "a", NULL);
    assert_int_equal(write_edits(&voting, 1, tagged, 2).err, 0);
    const cake_write_options_t split = {.size = sizeof split, .may_split = true};
    assert_int_equal(cake_store_write(store_at(&voting, 2), "ks", apart, 2, &split, NULL), 0);

    crash(&voting, find_node(&voting, "a", true));
    pass_ms(&voting, 100);
    result = write_edits(&voting, find_node(&voting, "a", false), apart, 1);
    assert_int_equal(result.err, CAKE_ENOTENOUGHNODES);
    assert_string_equal(result.message, "shard 3 of keyspace ks: all its replicas (node 4) are down or unreachable");
    assert_quorum(&voting, 2, "b", "");
    voting_close(&voting);
}

static void replicas_are_spread_over_data_centers(void **state)
{
    static const char *const data_centers[] = {"east", "east", "east", "west", "west", "west"};
    voting_t voting = {0};
    sharded_open(&voting, 6, 6, 4, data_centers);
    for (int east = 1; east <= 3; east++) {
        for (uint32_t west = 4; west <= 6; west++)
            cake__world_cut_both(voting.cluster.world, (uint32_t)east, west, true);
    }
    pass_ms(&voting, 20000);
    for (int i = 0; i < 24; i++) {
        assert_int_equal(put_text(&voting.cluster, 1 + i % 6, name_of(i).text, "v", CAKE_LOCAL_QUORUM), 0);
        assert_int_equal(put_text(&voting.cluster, 1 + i % 6, name_of(i).text, "v", CAKE_QUORUM), CAKE_ENOTENOUGHNODES);
    }
    voting_close(&voting);
}

static void a_forwarded_local_quorum_is_that_of_the_client(void **state)
{
    static const char *const data_centers[] = {"east", "east", "west", "west"};
    voting_t voting = {0};
    sharded_open(&voting, 4, 1, 2, data_centers);
    const int voter = find_node(&voting, "key", true), outsider = 3 - voter;
    crash(&voting, voter);
    pass_ms(&voting, 20000);
    assert_int_equal(put_text(&voting.cluster, outsider, "key", "v", CAKE_LOCAL_QUORUM), CAKE_ENOTENOUGHNODES);
    assert_int_equal(put_text(&voting.cluster, 4, "key", "v", CAKE_LOCAL_QUORUM), 0);
    voting_close(&voting);
}

static void a_node_with_a_wrong_clock_forwards_reads_but_no_writes(void **state)
{
    for (int64_t error_ms = -86400000; error_ms <= 86400000; error_ms += 2 * 86400000) {
        voting_t voting = {0};
        sharded_open(&voting, 3, 1, 1, NULL);
        const int outsider = find_node(&voting, "key", false);
        assert_int_equal(put_text(&voting.cluster, outsider, "key", "old", CAKE_NONE), 0);
        cake__host_jump_clock(cake__world_host(voting.cluster.world, (uint32_t)outsider), error_ms);
        pass_ms(&voting, 200000);
        (void)cake_node_now(voting.cluster.members[outsider].node);
        assert_int_equal(put_text(&voting.cluster, outsider, "key", "new", CAKE_NONE), CAKE_EDRIFT);
        assert_quorum(&voting, outsider, "key", "old");
        voting_close(&voting);
    }
}

/* The replica responds, but has written with a clock that is an hour ahead, so its response cannot count. */
static void a_failed_write_reports_only_the_responses_that_count(void **state)
{
    static const char *const keyspaces[] = {"ks", "unsharded"};
    voting_t voting = {0};
    sharded_open(&voting, 3, 1, 3, NULL);
    cake__host_jump_clock(cake__world_host(voting.cluster.world, 3), 3600000);
    (void)cake_node_now(voting.cluster.members[3].node);
    crash(&voting, 2);
    pass_ms(&voting, 20000);
    for (size_t i = 0; i < CAKE_COUNT_OF(keyspaces); i++) {
        cake_result_t result;
        cake_store_t *store = store_at(&voting, 1);
        assert_int_equal(cake_store_put(store, keyspaces[i], cake_key_str("a"), "1", 1, CAKE_QUORUM),
                         CAKE_ECONSISTENCY);
        cake_store_last_failure(store, &result);
        assert_true(result.responses == 1 && result.required == 2);
    }
    voting_close(&voting);
}

static bool wants_copy_of_node_1(void *voting)
{
    const cake__want_t *want = sharded_at(voting, 4) == NULL ? NULL : shard_at(voting, 4, "key")->held->wants;
    while (want != NULL && want->source->node_id != 1)
        want = want->next;
    return want != NULL;
}

static void a_new_replica_gives_up_a_source_that_has_erased_its_copy(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 3, 1, 3, NULL);
    assert_int_equal(put_text(&voting.cluster, 1, "key", "v", CAKE_ALL), 0);
    (void)add_node(&voting);
    pass_ms(&voting, 5000);
    store_at(&voting, 1)->options.capacity_bytes = 1;
    store_at(&voting, 4)->options.capacity_bytes = 1000;
    cake__world_cut_both(voting.cluster.world, 2, 4, true); /* Otherwise, the nodes 2 and 3 could be the sources. */
    assert_true(cake__world_run_until(voting.cluster.world, wants_copy_of_node_1, &voting,
                                      (now_ms(&voting) + 10000) * CAKE_NS_PER_MS));
    cake__world_cut_both(voting.cluster.world, 2, 4, false);
    cake__world_cut_both(voting.cluster.world, 1, 4, true);
    pass_ms(&voting, 15000);
    cake__world_heal(voting.cluster.world);
    await_placement(&voting);
    assert_int_equal(shards_on(&voting, 1), 0);
    assert_false(wants_copy_of_node_1(&voting));
    voting_close(&voting);
}

static void old_failures_of_a_disk_cancel_no_move(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 3, 4, 1, NULL);
    fill(&voting, 3);
    const int id = add_node(&voting);
    await_placement(&voting);
    store_at(&voting, id)->wants->refusals = 2;
    store_at(&voting, id)->options.capacity_bytes = 1000;
    store_at(&voting, 1)->options.capacity_bytes = 1;
    await_placement(&voting);
    assert_int_equal(store_at(&voting, id)->sharding->capacity->full_until_ns, 0);
    assert_int_equal(shards_on(&voting, 1), 0);
    voting_close(&voting);
}

static void a_quorum_read_survives_any_replica_that_hangs(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 6, 1, 5, NULL);
    const int outsider = find_node(&voting, "key", false);
    assert_int_equal(put_text(&voting.cluster, outsider, "key", "v", CAKE_ALL), 0);
    for (int round = 0; round < 30; round++) {
        cake__host_t *host = cake__world_host(voting.cluster.world, (uint32_t)(1 + (outsider + round % 5) % 6));
        cake__host_pause(host);
        assert_quorum(&voting, outsider, "key", "v");
        cake__host_resume(host);
        pass_ms(&voting, 5000);
    }
    voting_close(&voting);
}

/* Three of the five replicas remain, so a voter may have to wait for each of the other two before it has its quorum. */
static void a_quorum_read_survives_any_two_replicas_that_hang(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 6, 1, 5, NULL);
    const int outsider = find_node(&voting, "key", false);
    assert_int_equal(put_text(&voting.cluster, outsider, "key", "v", CAKE_ALL), 0);
    for (int round = 0; round < 6 * 6 * 6; round++) {
        const int reader = 1 + round % 6, first = 1 + round / 6 % 6, second = 1 + round / 36;
        if (first >= second || first == outsider || second == outsider || reader == first || reader == second)
            continue;
        cake__host_pause(cake__world_host(voting.cluster.world, (uint32_t)first));
        cake__host_pause(cake__world_host(voting.cluster.world, (uint32_t)second));
        assert_quorum(&voting, reader, "key", "v");
        cake__host_resume(cake__world_host(voting.cluster.world, (uint32_t)first));
        cake__host_resume(cake__world_host(voting.cluster.world, (uint32_t)second));
        pass_ms(&voting, 5000);
    }
    voting_close(&voting);
}

typedef struct {
    cake__store_shard_t *shard; /* This is the shard on the origin. */
    cake__peer_t *voter;
    cake__forwarded_t *waiting;
    int arrivals;
} attempts_t;

/* Like the relay of a watch, this handler refuses a waiting request when the next one arrives. */
static void replace_waiting(cake__forwarded_t *request, void *arg)
{
    attempts_t *attempts = arg;
    if (attempts->waiting != NULL)
        cake__forwarded_refuse(attempts->waiting, CAKE_EBUSY);
    attempts->waiting = request;
    attempts->arrivals++;
}

static void ignore_outcome(const cake__forward_outcome_t *outcome, void *arg)
{
}

static int start_attempt(void *arg)
{
    attempts_t *attempts = arg;
    const cake__forward_request_t request = {.kind = CAKE__FORWARD_WATCH, .is_repeatable = true};
    if (attempts->arrivals == 0)
        return cake__shard_forward(attempts->shard, &request, ignore_outcome, NULL);
    cake__forwards_forget(attempts->voter);
    return 0;
}

static int end_attempt(void *arg)
{
    const attempts_t *attempts = arg;
    cake__forwarded_reply(attempts->waiting, &(cake__buf_t){.alloc = &cake__libc_alloc});
    return 0;
}

static void the_refusal_of_an_earlier_attempt_causes_no_further_attempt(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 2, 1, 1, NULL);
    const int voter = find_node(&voting, "key", true);
    cake_store_t *origin = store_at(&voting, 3 - voter);
    attempts_t attempts = {.shard = shard_at(&voting, 3 - voter, "key"),
                           .voter = cake__peer_find(origin, (uint16_t)voter)};
    cake__forward_handle(store_at(&voting, voter), CAKE__FORWARD_WATCH, replace_waiting, &attempts);
    for (int count = 1; count <= 2; count++) {
        assert_int_equal(cake__store_run(origin, start_attempt, &attempts), 0);
        pass_ms(&voting, 200);
        assert_int_equal(attempts.arrivals, count);
    }
    assert_int_equal(cake__store_run(store_at(&voting, voter), end_attempt, &attempts), 0);
    voting_close(&voting);
}

/* ---- The rules of moves, with a test in place of the planner ---- */

static void the_joint_phase_requires_both_majorities(void **state)
{
    for (int id = 1; id <= 3; id += 2) {
        voting_t voting = {0};
        cake_doc_t *doc;
        open_without_planner(&voting);
        impose(&voting, "1234", CAKE__SHARD_JOINT, "123", "234", "");
        assert_int_equal(put_text(&voting.cluster, id, "key", "old", CAKE_ALL), 0);
        split_off(&voting, "12");
        assert_int_equal(put_text(&voting.cluster, id, "key", "new", CAKE_QUORUM), CAKE_ECONSISTENCY);
        split_off(&voting, "");
        pass_ms(&voting, 10000);
        split_off(&voting, "12");
        assert_int_not_equal(cake_store_get_at(store_at(&voting, id), "ks", cake_key_str("key"), CAKE_QUORUM, &doc), 0);
        voting_close(&voting);
    }
}

static void a_response_under_a_newer_plan_does_not_count(void **state)
{
    voting_t voting = {0};
    open_without_planner(&voting);
    impose(&voting, "1234", CAKE__SHARD_STABLE, "123", "", "");
    assert_int_equal(put_text(&voting.cluster, 1, "key", "old", CAKE_ALL), 0);
    split_off(&voting, "12");
    store_at(&voting, 1)->sharding->next_fetch_ns = CAKE_NEVER; /* The plan is slow to arrive. */
    impose(&voting, "234", CAKE__SHARD_STABLE, "234", "", "1");
    assert_int_equal(put_text(&voting.cluster, 1, "key", "new", CAKE_QUORUM), CAKE_ECONSISTENCY);
    voting_close(&voting);
}

static void keep_error(const cake_result_t *result, void *err)
{
    *(int *)err = result->err;
    cake_doc_free(result->err == 0 ? result->docs[0] : NULL);
}

static int change_disk(void *arg)
{
    cake__store_shard_t *shard = arg;
    shard->store->sharding->disk++;
    cake__shard_take_role(shard);
    return 0;
}

/* Node 1 gets a new disk ID during the read. The shard's membership names the old ID, so the node stops being a replica
 * although that membership has not changed. */
static void a_read_ends_when_its_node_stops_being_a_replica(void **state)
{
    voting_t voting = {0};
    int err = CAKE_EBUSY;
    open_without_planner(&voting);
    impose(&voting, "1234", CAKE__SHARD_STABLE, "123", "", "");
    assert_int_equal(put_text(&voting.cluster, 1, "key", "v", CAKE_ALL), 0);
    cake_store_t *store = store_at(&voting, 1);
    for (uint32_t id = 2; id <= 3; id++)
        cake__host_pause(cake__world_host(voting.cluster.world, id));
    assert_int_equal(cake_store_get_at_async(store, "ks", cake_key_str("key"), CAKE_QUORUM, keep_error, &err), 0);
    pass_ms(&voting, 10);
    assert_int_equal(cake__store_run(store, change_disk, shard_at(&voting, 1, "key")), 0);
    for (uint32_t id = 2; id <= 3; id++)
        cake__host_resume(cake__world_host(voting.cluster.world, id));
    pass_ms(&voting, 200);
    assert_int_equal(err, 0);
    voting_close(&voting);
}

static void a_new_replica_hears_half_of_the_replicas_that_have_stored_the_epoch(void **state)
{
    voting_t voting = {0};
    open_without_planner(&voting);
    impose(&voting, "1234", CAKE__SHARD_STABLE, "123", "", "");
    pass_ms(&voting, 1000);
    split_off(&voting, "1");
    store_at(&voting, 2)->sharding->is_storing = true; /* Its disk is slow. */
    impose(&voting, "1234", CAKE__SHARD_COPYING, "123", "234", "");
    pass_ms(&voting, 1000);
    assert_false(cake__shard_has_earlier_writes(shard_at(&voting, 4, "key")));
    store_at(&voting, 2)->sharding->is_storing = false;
    pass_ms(&voting, 1000);
    assert_true(cake__shard_has_earlier_writes(shard_at(&voting, 4, "key")));
    voting_close(&voting);
}

/* Node 3 has the document and misses the delete. Node 1 cannot fetch the plan that lists node 3. */
static void purges_wait_for_new_and_former_replicas_of_the_newest_epoch(void **state)
{
    for (int is_former = 0; is_former <= 1; is_former++) {
        voting_t voting = {0};
        open_without_planner(&voting);
        impose(&voting, "1234", CAKE__SHARD_STABLE, "12", "", "");
        assert_int_equal(put_text(&voting.cluster, 1, "key", "v", CAKE_ALL), 0);
        store_at(&voting, 1)->sharding->next_fetch_ns = CAKE_NEVER;
        impose(&voting, "234", CAKE__SHARD_COPYING, "12", "23", "");
        pass_ms(&voting, 1000);
        assert_int_equal(stats_at(&voting, 3).live, 1);
        split_off(&voting, "3");
        if (is_former)
            impose(&voting, "24", CAKE__SHARD_STABLE, "12", "", "3");
        assert_int_equal(cake_store_del(store_at(&voting, 2), "ks", cake_key_str("key"), CAKE_ALL), 0);
        pass_ms(&voting, 20000);
        assert_int_equal(stats_at(&voting, 1).tombstones, 1);
        store_at(&voting, 1)->sharding->next_fetch_ns = 0;
        pass_ms(&voting, 20000);
        assert_int_equal(stats_at(&voting, 1).tombstones + stats_at(&voting, 2).tombstones, 2);
        voting_close(&voting);
    }
}

/* ---- Malformed messages ---- */

static void ignore_reply(cake_reply_t *reply, void *arg)
{
    cake_reply_free(reply);
}

static int call_node_2(void *arg)
{
    const message_t *message = arg;
    return cake__store_call(message->store, 2, message->method, &message->bytes, 1, 1000, ignore_reply, NULL);
}

/* Small bytes are likely to be valid counts, kinds and lengths. */
static void put_noise(cake__buf_t *out, cake__random_t *random)
{
    for (uint64_t left = cake__random_below(random, 40); left > 0; left--)
        cake__put_u8(out, (uint8_t)cake__random_below(random, cake__random_below(random, 8) == 0 ? 256 : 3));
}

static void malformed_messages_do_no_harm(void **state)
{
    static const char *const methods[] = {"plan", "poll", "survey", "forward", "forward", "forward"};
    voting_t voting = {0};
    cake__random_t random;
    cake__random_init(&random, 1);
    sharded_open(&voting, 3, 1, 3, NULL);
    cake_store_t *store = store_at(&voting, 1);
    for (size_t round = 0; round < 6000; round++) {
        cake__buf_t out = {.alloc = &cake__libc_alloc}, request = {.alloc = &cake__libc_alloc};
        const size_t method = round % CAKE_COUNT_OF(methods);
        cake__put_hail(store, &out);
        cake__put_varint(&out, store->sharding->version);
        put_noise(method <= 3 ? &out : &request, &random);
        if (method > 3) { /* The envelope is valid, so the noise reaches a handler. */
            cake__put_u8(&out, (uint8_t)(1 + cake__random_below(&random, CAKE__FORWARD_KINDS)));
            cake__put_u64(&out, round);
            cake__put_string(&out, cake__slice_str(shard_at(&voting, 1, "key")->name));
            cake__put_varint(&out, 10);
            cake__put_u64(&out, UINT64_MAX);
            cake__put_string(&out, cake__buf_slice(&request));
        }
        assert_int_equal(
            cake__store_run(store, call_node_2, &(message_t){store, cake__buf_slice(&out), methods[method]}), 0);
        cake__buf_free(&out);
        cake__buf_free(&request);
        pass_ms(&voting, 1);
    }
    fill(&voting, 3);
    voting_close(&voting);
}

static void a_dead_replica_is_replaced_in_its_data_center(void **state)
{
    static const char *const data_centers[] = {"a", "a", "b", "b", "c", "c"};
    voting_t voting = {.options.replace_after_ms = 20000};
    sharded_open(&voting, 6, 2, 3, data_centers);
    assert_int_equal(shards_on(&voting, 5), 1);
    crash(&voting, 6);
    pass_ms(&voting, 40000);
    for (unsigned i = 0; i < 2; i++)
        assert_true(cake__shard_is_local(&sharded_at(&voting, 5)->shards[i]));
    voting_close(&voting);
}

/* The forwarding node has outdated information, which says that the replica in its data center has a full disk. */
static void a_local_quorum_write_tries_its_own_data_center_first(void **state)
{
    static const char *const data_centers[] = {"a", "a", "b", "c"};
    voting_t voting = {0};
    sharded_open(&voting, 4, 1, 3, data_centers);
    const int origin = find_node(&voting, "key", false);
    assert_in_range(origin, 1, 2);
    crash(&voting, 4);
    pass_ms(&voting, 20000);
    cake__peer_find(store_at(&voting, origin), (uint16_t)(3 - origin))->refuses = true;
    assert_int_equal(put_text(&voting.cluster, origin, "key", "v", CAKE_LOCAL_QUORUM), 0);
    voting_close(&voting);
}

static bool is_copying_to_node_4(void *voting)
{
    return sharded_at(voting, 4) != NULL && shards_on(voting, 4) > 0;
}

static void a_move_ends_when_one_of_its_replicas_dies(void **state)
{
    for (unsigned replicas = 1; replicas <= 2; replicas++) {
        voting_t voting = {0};
        sharded_open(&voting, 3, 12, replicas, NULL);
        fill(&voting, 3);
        (void)add_node(&voting);
        assert_true(cake__world_run_until(voting.cluster.world, is_copying_to_node_4, &voting,
                                          (now_ms(&voting) + 10000) * CAKE_NS_PER_MS));
        crash(&voting, 3);
        pass_ms(&voting, 40000);
        for (unsigned i = 0; i < 12; i++)
            assert_int_equal(sharded_at(&voting, 1)->shards[i].layout.phase, CAKE__SHARD_STABLE);
        voting_close(&voting);
    }
}

static void a_split_write_keeps_its_order_and_reports_a_partial_result(void **state)
{
    const cake_write_options_t split = {.size = sizeof split, .may_split = true};
    const cake_edit_t puts[] = {{.key = cake_key_str("a")}, {.key = cake_key_str("b")}};
    voting_t voting = {0};
    outcome_t outcome = {0};
    sharded_open(&voting, 4, 4, 1, NULL);
    const int voter = find_node(&voting, "a", true);
    assert_int_equal(cake_store_write_async(store_at(&voting, voter), "ks", puts, 2, &split, note_outcome, &outcome),
                     0);
    assert_int_equal(cake_store_del(store_at(&voting, voter), "ks", puts[0].key, CAKE_NONE), 0);
    pass_ms(&voting, 1000);
    assert_quorum(&voting, 1, "a", NULL);

    crash(&voting, voter);
    pass_ms(&voting, 20000);
    assert_int_equal(cake_store_drop(store_at(&voting, 1), "ks", NULL, NULL), CAKE_EUNCERTAIN);
    voting_close(&voting);
}

static void free_documents(const cake_result_t *result, void *arg)
{
    for (size_t i = 0; i < result->doc_count; i++)
        cake_doc_free(result->docs[i]);
}

static bool exceeds_its_memory(void *store)
{
    const cake_store_t *voter = store;
    return voter->sharding->forwarding->voter_bytes > voter->options.pending_bytes;
}

static void replies_to_forwarded_reads_have_a_memory_limit(void **state)
{
    static const char value[256 << 10];
    voting_t voting = {.cluster.options.pending_bytes = 1 << 20};
    sharded_open(&voting, 3, 1, 1, NULL);
    cake_store_t *outsider = store_at(&voting, find_node(&voting, "key", false));
    assert_int_equal(cake_store_put(outsider, "ks", cake_key_str("key"), value, sizeof value, CAKE_NONE), 0);
    for (int i = 0; i < 40; i++)
        assert_int_equal(cake_store_get_async(outsider, "ks", cake_key_str("key"), free_documents, NULL), 0);
    assert_false(cake__world_run_until(voting.cluster.world, exceeds_its_memory,
                                       store_at(&voting, find_node(&voting, "key", true)),
                                       (now_ms(&voting) + 5000) * CAKE_NS_PER_MS));
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(any_node_serves_any_key_and_tombstones_are_purged),
        cmocka_unit_test(no_request_fails_while_the_cluster_grows_and_shrinks),
        cmocka_unit_test(a_node_that_has_lost_its_disk_copies_its_shards_again),
        cmocka_unit_test(a_removed_node_hands_over_its_writes_and_revives_no_document),
        cmocka_unit_test(a_full_disk_cancels_a_move_until_it_has_room),
        cmocka_unit_test(errors_name_the_shard_and_the_cause),
        cmocka_unit_test(replicas_are_spread_over_data_centers),
        cmocka_unit_test(a_forwarded_local_quorum_is_that_of_the_client),
        cmocka_unit_test(a_failed_write_reports_only_the_responses_that_count),
        cmocka_unit_test(a_node_with_a_wrong_clock_forwards_reads_but_no_writes),
        cmocka_unit_test(old_failures_of_a_disk_cancel_no_move),
        cmocka_unit_test(a_new_replica_gives_up_a_source_that_has_erased_its_copy),
        cmocka_unit_test(a_quorum_read_survives_any_replica_that_hangs),
        cmocka_unit_test(a_quorum_read_survives_any_two_replicas_that_hang),
        cmocka_unit_test(the_refusal_of_an_earlier_attempt_causes_no_further_attempt),
        cmocka_unit_test(the_joint_phase_requires_both_majorities),
        cmocka_unit_test(a_response_under_a_newer_plan_does_not_count),
        cmocka_unit_test(a_read_ends_when_its_node_stops_being_a_replica),
        cmocka_unit_test(a_new_replica_hears_half_of_the_replicas_that_have_stored_the_epoch),
        cmocka_unit_test(purges_wait_for_new_and_former_replicas_of_the_newest_epoch),
        cmocka_unit_test(malformed_messages_do_no_harm),
        cmocka_unit_test(a_dead_replica_is_replaced_in_its_data_center),
        cmocka_unit_test(a_local_quorum_write_tries_its_own_data_center_first),
        cmocka_unit_test(a_move_ends_when_one_of_its_replicas_dies),
        cmocka_unit_test(a_split_write_keeps_its_order_and_reports_a_partial_result),
        cmocka_unit_test(replies_to_forwarded_reads_have_a_memory_limit),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
