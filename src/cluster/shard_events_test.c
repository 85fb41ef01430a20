/* Tests of the watches of single shards, of slow readers, of local scans and of the map of shards. */
#include "cluster/sharded_test.h"

#include <stdlib.h>

#define KEYS   80
#define SHARDS 20
#define HOUR   3600000

/* An indexer has a copy of its shards. A document's value is its version, and 0 stands for no document. */
typedef struct {
    cake_watch_t *watch;
    struct {
        uint8_t position[256];
        size_t len;
        bool is_caught_up;
        int versions[KEYS];
    } shards[SHARDS];
    int events[CAKE_WATCH_LOST + 1], total;
    bool only_local, only_new;
} indexer_t;

static void on_event(void *arg, const cake_shard_event_t *event)
{
    indexer_t *indexer = arg;
    assert_in_range(event->shard, 0, SHARDS - 1);
    __typeof__(indexer->shards[0]) *shard = &indexer->shards[event->shard];
    if (indexer->only_local)
        assert_int_equal(shard->len == 0, event->kind == CAKE_WATCH_GAINED);
    assert_int_equal(event->position.len == 0, event->kind == CAKE_WATCH_LOST);
    if (event->kind == CAKE_WATCH_RESET || event->kind == CAKE_WATCH_LOST)
        memset(shard, 0, sizeof *shard);
    if (event->kind == CAKE_WATCH_CHANGE) {
        const cake_change_t *change = event->change;
        assert_string_equal(change->keyspace, "ks");
        shard->versions[*(const uint8_t *)change->key.data] =
            change->is_delete ? 0 : *(const uint8_t *)change->value.data;
    }
    assert_false(shard->is_caught_up && event->kind == CAKE_WATCH_CAUGHT_UP);
    shard->is_caught_up |= event->kind == CAKE_WATCH_CAUGHT_UP;
    assert_in_range(event->position.len, 0, sizeof shard->position);
    memcpy(shard->position, event->position.data, shard->len = event->position.len);
    indexer->events[event->kind]++;
    indexer->total++;
}

static void follow(voting_t *voting, int id, indexer_t *indexer, uint64_t credit)
{
    cake_slice_t positions[SHARDS];
    cake_shard_watch_options_t options = {sizeof options,   "ks", positions, 0, credit, indexer->only_local,
                                          indexer->only_new};
    for (int i = 0; i < SHARDS; i++) {
        indexer->shards[i].is_caught_up = false;
        if (indexer->shards[i].len > 0)
            positions[options.position_count++] = cake__slice(indexer->shards[i].position, indexer->shards[i].len);
    }
    memset(indexer->events, 0, sizeof indexer->events);
    indexer->total = 0;
    assert_int_equal(cake_store_watch_shards(store_at(voting, id), &options, on_event, indexer, &indexer->watch), 0);
    pass_ms(voting, 2500);
}

static void write_key(voting_t *voting, uint8_t key, uint8_t version, uint64_t ttl_ms)
{
    const cake_write_options_t options = {.size = sizeof options, .level = CAKE_QUORUM};
    const cake_edit_t edit = {cake_key_bytes(&key, 1), &version, 1, version == 0, .ttl_ms = ttl_ms};
    assert_int_equal(cake_store_write(store_at(voting, 1), "ks", &edit, 1, &options, NULL), 0);
}

static void write_all(voting_t *voting, uint8_t version, uint64_t ttl_ms)
{
    for (uint8_t key = 0; key < KEYS; key++)
        write_key(voting, key, version, ttl_ms);
    pass_ms(voting, 1500);
}

static uint32_t shard_of(voting_t *voting, uint8_t key)
{
    uint32_t shard;
    assert_int_equal(cake_store_shard_of(store_at(voting, 1), "ks", cake_key_bytes(&key, 1), &shard), 0);
    return shard;
}

/* Checks that the indexer on this node has exactly the documents of its shards. Returns the number of those shards. */
static int assert_current(voting_t *voting, int id, const indexer_t *indexer)
{
    cake_shard_map_t *map;
    int count = 0;
    assert_int_equal(cake_store_shard_map(store_at(voting, id), "ks", &map), 0);
    for (uint32_t i = 0; i < SHARDS; i++) {
        const bool is_covered = i < map->shard_count && (!indexer->only_local || map->shards[i]->is_local);
        assert_int_equal(indexer->shards[i].is_caught_up, is_covered);
        count += is_covered;
        for (uint8_t key = 0; key < KEYS; key++) {
            cake_doc_t *doc = NULL;
            if (is_covered && shard_of(voting, key) == i)
                (void)cake_store_get(store_at(voting, id), "ks", cake_key_bytes(&key, 1), &doc);
            assert_int_equal(indexer->shards[i].versions[key],
                             doc == NULL ? 0 : *(const uint8_t *)cake_doc_value(doc).data);
            cake_doc_free(doc);
        }
    }
    cake_shard_map_free(map);
    return count;
}

static void only_the_shard_with_a_missed_delete_starts_over(void **state)
{
    voting_t voting = {0};
    indexer_t indexer = {0}, late = {.only_new = true};
    sharded_open(&voting, 3, SHARDS, 2, NULL);
    write_all(&voting, 1, 0);
    follow(&voting, 1, &indexer, 7);
    assert_int_equal(indexer.total, 7);
    cake_watch_stop(indexer.watch);
    follow(&voting, 3, &indexer, 1000);
    assert_current(&voting, 3, &indexer);
    cake_watch_stop(indexer.watch);
    write_key(&voting, 0, 0, 0);
    pass_ms(&voting, 30000);
    follow(&voting, 2, &indexer, 1000);
    assert_current(&voting, 2, &indexer);
    assert_int_equal(indexer.events[CAKE_WATCH_RESET], 1);
    assert_in_range(indexer.events[CAKE_WATCH_CHANGE], 0, KEYS / 4);
    follow(&voting, 2, &late, 1000);
    write_key(&voting, 0, 2, 0);
    pass_ms(&voting, 300);
    assert_int_equal(late.events[CAKE_WATCH_CHANGE], 1);
    voting_close(&voting);
}

static void a_local_watch_follows_moves_without_a_reset(void **state)
{
    voting_t voting = {0};
    indexer_t staying = {.only_local = true}, absent = staying, joining = staying, whole = {0};
    sharded_open(&voting, 3, 8, 2, NULL);
    write_all(&voting, 1, HOUR);
    follow(&voting, 1, &staying, 1000);
    follow(&voting, 2, &absent, 1000);
    follow(&voting, 3, &whole, 1000);
    const int before = assert_current(&voting, 1, &staying), changes = staying.events[CAKE_WATCH_CHANGE];
    cake_watch_stop(absent.watch);
    follow(&voting, add_node(&voting), &joining, 1000);
    await_placement(&voting);
    assert_int_equal(assert_current(&voting, 4, &joining), joining.events[CAKE_WATCH_GAINED]);
    assert_int_equal(before - assert_current(&voting, 1, &staying), staying.events[CAKE_WATCH_LOST]);
    assert_int_equal(staying.events[CAKE_WATCH_CHANGE], changes);
    crash(&voting, 2);
    restart(&voting, 2);
    follow(&voting, 2, &absent, 1000);
    pass_ms(&voting, 10000);
    assert_current(&voting, 2, &absent);
    assert_current(&voting, 3, &whole);
    assert_true(staying.events[CAKE_WATCH_LOST] > 0 && absent.events[CAKE_WATCH_LOST] > 0);
    assert_int_equal(absent.events[CAKE_WATCH_CHANGE], 0);
    assert_int_equal(staying.events[CAKE_WATCH_RESET] + whole.events[CAKE_WATCH_RESET], 0);
    voting_close(&voting);
}

static void count_reset_lines(void *count, cake_log_level_t level, const char *message)
{
    *(int *)count += strstr(message, "keyspace ks: a watch starts over") != NULL;
}

static void a_missed_expiry_resets_its_shard(void **state)
{
    int lines = 0;
    const cake_log_t log = {count_reset_lines, &lines, CAKE_LOG_INFO};
    voting_t voting = {0};
    indexer_t indexer = {.only_local = true};
    sharded_open(&voting, 3, 8, 3, NULL);
    follow(&voting, 1, &indexer, 1000);
    write_all(&voting, 1, HOUR);
    write_key(&voting, 0, 2, 5000);
    pass_ms(&voting, 2000);
    cake_watch_stop(indexer.watch);
    pass_ms(&voting, 30000);
    store_at(&voting, 2)->log = &log;
    follow(&voting, 2, &indexer, 1000);
    assert_current(&voting, 2, &indexer);
    assert_int_equal(indexer.events[CAKE_WATCH_RESET], 1);
    assert_int_equal(lines, 1);
    voting_close(&voting);
}

static void a_slow_reader_is_not_reset(void **state)
{
    voting_t voting = {0};
    indexer_t indexers[] = {{.only_local = false}, {.only_local = true}};
    sharded_open(&voting, 3, SHARDS, 2, NULL);
    write_all(&voting, 1, HOUR);
    for (int i = 0; i < 2; i++) {
        follow(&voting, 2, &indexers[i], 1000);
        cake_watch_stop(indexers[i].watch);
    }
    for (int i = 0; i < 2; i++)
        follow(&voting, 2, &indexers[i], 1);
    for (uint8_t key = 0; key < KEYS; key++)
        write_key(&voting, key, key % 3, key % 3 == 1 ? 5000 : 0);
    pass_ms(&voting, 150000);
    for (int i = 0; i < 2; i++) {
        assert_int_equal(indexers[i].total, 1);
        assert_int_equal(cake_watch_grant(indexers[i].watch, 1000), 0);
        pass_ms(&voting, 2000);
        assert_current(&voting, 2, &indexers[i]);
        assert_int_equal(indexers[i].events[CAKE_WATCH_RESET], 0);
    }
    voting_close(&voting);
}

/* The reader always lags by a few keys. In total, the expired keys exceed what a watch may queue. */
static void steady_expiries_do_not_reset_a_reader_that_keeps_up(void **state)
{
    enum { ROUNDS = 110 };
    static uint8_t keys[KEYS][CAKE_KEY_MAX];
    voting_t voting = {0};
    indexer_t indexer = {.only_local = true};
    const cake_write_options_t options = {.size = sizeof options, .level = CAKE_QUORUM, .may_split = true};
    cake_edit_t edits[KEYS];
    for (uint8_t key = 0; key < KEYS; key++) {
        keys[key][0] = key;
        edits[key] = (cake_edit_t){cake_key_bytes(keys[key], CAKE_KEY_MAX), "v", 1};
    }
    sharded_open(&voting, 3, 1, 3, NULL);
    for (int round = 0; round < ROUNDS; round++) {
        for (uint8_t key = 0; key < KEYS; key++) {
            keys[key][1] = (uint8_t)round;
            edits[key].ttl_ms = 10000 + 1000 * (uint64_t)round;
        }
        assert_int_equal(cake_store_write(store_at(&voting, 1), "ks", edits, KEYS, &options, NULL), 0);
    }
    follow(&voting, 1, &indexer, ROUNDS * KEYS + 2);
    pass_ms(&voting, 10000);
    for (int round = 0; round < ROUNDS; round++) {
        pass_ms(&voting, 1000);
        assert_int_equal(cake_watch_grant(indexer.watch, KEYS), 0);
    }
    pass_ms(&voting, 1000);
    assert_int_equal(indexer.events[CAKE_WATCH_RESET], 0);
    assert_int_equal(indexer.events[CAKE_WATCH_CHANGE], 2 * ROUNDS * KEYS);
    voting_close(&voting);
}

/* The reader never catches up with the writes, so some of its old shards are always waiting for a turn. */
static void a_gained_shard_gets_a_turn_while_others_lag(void **state)
{
    voting_t voting = {0};
    indexer_t indexer = {.only_local = true};
    const cake_cluster_operation_t drain = {
        .size = sizeof drain, .action = CAKE_CLUSTER_FORGET, .node_id = 4, .drain = true};
    sharded_open(&voting, 4, SHARDS, 3, NULL);
    write_all(&voting, 1, 0);
    follow(&voting, 1, &indexer, 1000);
    const int needed = indexer.total, before = assert_current(&voting, 1, &indexer);
    cake_watch_stop(indexer.watch);
    indexer = (indexer_t){.only_local = true};
    follow(&voting, 1, &indexer, (uint64_t)needed);
    assert_int_equal(indexer.events[CAKE_WATCH_CAUGHT_UP], before);
    write_all(&voting, 2, 0);
    assert_int_equal(cake_cluster_operate(voting.cluster.members[1].node, &drain, NULL), 0);
    for (uint8_t version = 3; version < 80; version++) {
        write_all(&voting, version, 0);
        assert_int_equal(cake_watch_grant(indexer.watch, 8), 0);
    }
    assert_true(before < SHARDS);
    assert_int_equal(indexer.events[CAKE_WATCH_CAUGHT_UP], SHARDS);
    voting_close(&voting);
}

/* Each value fills a batch, and the reader is slower than the writer, so no shard ever runs out of changes. */
static void busy_shards_do_not_keep_the_others_from_starting(void **state)
{
    enum { BUSY = 8 };
    static const uint8_t value[256 << 10] = {1};
    voting_t voting = {0};
    indexer_t indexer = {0};
    sharded_open(&voting, 3, BUSY + 1, 1, NULL);
    for (int round = 0; round < 6; round++) {
        int written[BUSY + 1] = {0};
        for (uint8_t key = 0; key < KEYS; key++) {
            const uint32_t shard = shard_of(&voting, key);
            if (shard < BUSY && written[shard]++ < 4)
                assert_int_equal(
                    cake_store_put(store_at(&voting, 1), "ks", cake_key_bytes(&key, 1), value, sizeof value, CAKE_ALL),
                    0);
        }
        if (round == 0)
            follow(&voting, 1, &indexer, 1);
        assert_int_equal(cake_watch_grant(indexer.watch, BUSY), 0);
        pass_ms(&voting, 500);
    }
    assert_true(indexer.shards[BUSY].is_caught_up);
    voting_close(&voting);
}

/* A new node cannot check a position before it knows the keyspace. */
static void a_damaged_position_that_is_found_late_resets_its_shard(void **state)
{
    voting_t voting = {0};
    indexer_t whole = {0};
    sharded_open(&voting, 3, 4, 3, NULL);
    write_all(&voting, 1, 0);
    follow(&voting, 1, &whole, 1000);
    cake_watch_stop(whole.watch);
    whole.shards[0].len--;
    const int id = add_node(&voting);
    assert_null(sharded_at(&voting, id));
    follow(&voting, id, &whole, 1000);
    await_placement(&voting);
    assert_current(&voting, id, &whole);
    assert_int_equal(whole.events[CAKE_WATCH_RESET], 1);
    voting_close(&voting);
}

/* Documents expire in every shard while the shards move. */
static void moves_with_expiries_replay_only_the_moved_shards(void **state)
{
    voting_t voting = {0};
    indexer_t whole = {0}, local = {.only_local = true};
    sharded_open(&voting, 3, SHARDS, 2, NULL);
    for (uint8_t key = 0; key < KEYS; key++)
        write_key(&voting, key, 1, key % 2 == 0 ? HOUR : 3000 + 100 * (uint64_t)key);
    follow(&voting, 1, &whole, 1000);
    follow(&voting, 1, &local, 1000);
    add_node(&voting);
    await_placement(&voting);
    pass_ms(&voting, 25000);
    assert_current(&voting, 1, &whole);
    assert_current(&voting, 1, &local);
    assert_int_equal(local.events[CAKE_WATCH_RESET], 0);
    assert_in_range(whole.events[CAKE_WATCH_RESET], 0, SHARDS / 4);
    assert_in_range(whole.events[CAKE_WATCH_CHANGE], KEYS, KEYS * 3 / 2 + KEYS / 4);
    voting_close(&voting);
}

static void a_node_that_is_cut_off_has_not_caught_up(void **state)
{
    voting_t voting = {0};
    indexer_t indexer = {.only_local = true};
    sharded_open(&voting, 3, 2, 3, NULL);
    for (uint32_t id = 1; id <= 2; id++)
        cake__world_cut_both(voting.cluster.world, id, 3, true);
    pass_ms(&voting, 7000);
    follow(&voting, 3, &indexer, 1000);
    assert_int_equal(indexer.events[CAKE_WATCH_GAINED], 2);
    assert_int_equal(indexer.events[CAKE_WATCH_CAUGHT_UP], 0);
    cake_shard_map_t *map;
    pass_ms(&voting, 20000);
    assert_int_equal(cake_store_shard_map(store_at(&voting, 2), "ks", &map), 0);
    assert_int_equal(map->shards[1]->live_count, 2);
    assert_memory_equal(map->shards[1]->node_ids, ((uint16_t[]){2, 1, 3}), 3 * sizeof(uint16_t));
    cake_shard_map_free(map);
    voting_close(&voting);
}

static int count_versions(const indexer_t *indexer, int least)
{
    int count = 0;
    for (uint8_t key = 0; key < KEYS; key++)
        count += indexer->shards[0].versions[key] >= least;
    return count;
}

/* The last key is overwritten before each round has reached it. The writes never pause. */
static void a_shard_has_not_caught_up_without_a_document_that_keeps_changing(void **state)
{
    static const uint8_t value[64 << 10] = {1};
    voting_t voting = {0};
    indexer_t indexer = {.only_local = true};
    sharded_open(&voting, 3, 1, 3, NULL);
    for (int round = 0; round < 2000 && !indexer.shards[0].is_caught_up; round++) {
        for (uint8_t key = round == 0 ? 0 : KEYS - 20; key < KEYS; key++)
            assert_int_equal(
                cake_store_put(store_at(&voting, 1), "ks", cake_key_bytes(&key, 1), value, sizeof value, CAKE_ALL), 0);
        if (round == 0)
            follow(&voting, 1, &indexer, 1);
        for (int i = 0; i < 8 && !indexer.shards[0].is_caught_up; i++) {
            assert_int_equal(cake_watch_grant(indexer.watch, 1), 0);
            pass_ms(&voting, 5);
        }
    }
    assert_true(indexer.shards[0].is_caught_up);
    assert_int_equal(count_versions(&indexer, 1), KEYS);
    voting_close(&voting);
}

/* The reader pauses for so long that the watch gives up its records, and gathers them again. */
static void a_shard_with_a_slow_reader_catches_up_under_steady_overwrites(void **state)
{
    voting_t voting = {0};
    indexer_t indexer = {.only_local = true};
    sharded_open(&voting, 3, 1, 3, NULL);
    write_all(&voting, 1, 0);
    follow(&voting, 1, &indexer, 1);
    for (uint8_t version = 2; version < 60 && !indexer.shards[0].is_caught_up; version++) {
        for (uint8_t key = version % 2; key < KEYS; key += 2)
            write_key(&voting, (uint8_t)((key * 7 + version) % KEYS), version, 0);
        assert_int_equal(cake_watch_grant(indexer.watch, 10), 0);
        pass_ms(&voting, 1500);
    }
    assert_true(indexer.shards[0].is_caught_up);
    assert_int_equal(count_versions(&indexer, 1), KEYS);
    voting_close(&voting);
}

/* This backend shows a batch to its readers, and then delays the return of the write. */
typedef struct {
    refusing_t wrapper;
    voting_t *voting;
    indexer_t *indexer; /* If this is set, the indexer receives credit in the middle of the next commit. */
    cake_gate_t gate;
    bool was_early;
} slow_commit_t;

static void end_delay(void *arg)
{
    slow_commit_t *slow = arg;
    cake_env_t *env = store_at(slow->voting, 1)->env;
    slow->was_early = slow->indexer->shards[0].is_caught_up && count_versions(slow->indexer, 1) < KEYS;
    slow->indexer = NULL;
    env->ops->gate_open(env, &slow->gate);
}

static int write_slowly(cake_storage_t *storage, const cake_batch_t *batch)
{
    slow_commit_t *slow = (slow_commit_t *)(uintptr_t)storage->ops;
    const int err = slow->wrapper.inner->write(storage, batch);
    if (slow->indexer == NULL || batch->write_count == 0)
        return err;
    cake__world_t *world = slow->voting->cluster.world;
    cake_env_t *env = store_at(slow->voting, 1)->env;
    assert_int_equal(cake_watch_grant(slow->indexer->watch, 1000), 0);
    env->ops->gate_init(env, &slow->gate);
    cake__world_at(world, cake__world_now_ns(world) + 500 * CAKE_NS_PER_MS, end_delay, slow);
    env->ops->gate_wait(env, &slow->gate);
    env->ops->gate_destroy(env, &slow->gate);
    return err;
}

static void a_shard_has_not_caught_up_without_a_document_whose_commit_is_running(void **state)
{
    voting_t voting = {0};
    indexer_t indexer = {.only_local = true};
    slow_commit_t slow = {.voting = &voting};
    sharded_open(&voting, 1, 1, 1, NULL);
    write_all(&voting, 1, 0);
    crash(&voting, 1);
    refuse_documents(voting.cluster.members[1].storage, &slow.wrapper, 0);
    slow.wrapper.ops.write = write_slowly;
    slow.wrapper.ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
    restart(&voting, 1);
    pass_ms(&voting, 5000);
    follow(&voting, 1, &indexer, 1);
    slow.indexer = &indexer;
    write_key(&voting, KEYS - 1, 2, 0);
    pass_ms(&voting, 500);
    assert_true(slow.indexer == NULL && !slow.was_early);
    assert_current(&voting, 1, &indexer);
    voting_close(&voting);
}

static void a_replica_with_a_full_disk_has_not_caught_up_and_comes_last(void **state)
{
    voting_t voting = {0};
    indexer_t local = {.only_local = true}, whole = {0};
    refusing_t refusing;
    sharded_open(&voting, 3, 1, 3, NULL);
    write_all(&voting, 1, 0);
    refuse_documents(voting.cluster.members[2].storage, &refusing, CAKE_ENOSPC);
    write_key(&voting, 0, 2, 0);
    follow(&voting, 2, &local, 1000);
    follow(&voting, 2, &whole, 1000);
    pass_ms(&voting, 10000);
    assert_false(local.shards[0].is_caught_up);
    assert_true(whole.shards[0].is_caught_up);
    assert_int_equal(count_versions(&whole, 2), 1);
    for (int id = 1; id <= 3; id++) {
        cake_shard_map_t *map;
        assert_int_equal(cake_store_shard_map(store_at(&voting, id), "ks", &map), 0);
        assert_int_equal(map->shards[0]->live_count, 3);
        assert_int_equal(map->shards[0]->node_ids[2], 2);
        cake_shard_map_free(map);
    }
    voting_close(&voting);
}

static void an_unsharded_keyspace_is_one_local_shard(void **state)
{
    voting_t voting = {0};
    indexer_t local = {.only_local = true}, whole = {0};
    voting_begin(&voting, 3, NULL);
    follow(&voting, 2, &local, 1000);
    follow(&voting, 2, &whole, 1000);
    write_all(&voting, 1, 0);
    assert_int_equal(assert_current(&voting, 2, &local) + assert_current(&voting, 2, &whole), 2);

    cake_watch_t *watch;
    cake_slice_t positions[2] = {{whole.shards[0].position, whole.shards[0].len}};
    cake_shard_watch_options_t options = {sizeof options, "ks", positions, 2, 0, false, false};
    positions[1] = positions[0];
    assert_int_equal(cake_store_watch_shards(store_at(&voting, 1), &options, on_event, NULL, &watch), CAKE_EINVAL);
    options.position_count = 1;
    positions[0].len--;
    assert_int_equal(cake_store_watch_shards(store_at(&voting, 1), &options, on_event, NULL, &watch), CAKE_EPARSE);

    write_all(&voting, 0, 0);
    pass_ms(&voting, 30000);
    assert_int_equal(create_keyspace(&voting, "ks", 4, 2, NULL), 0);
    write_all(&voting, 2, 0);
    pass_ms(&voting, 3000);
    assert_current(&voting, 2, &local);
    assert_int_equal(assert_current(&voting, 2, &whole), 4);
    voting_close(&voting);
}

/* A mirror counts the documents of a watch of the whole keyspace. Each key is written only once. */
typedef struct {
    int documents, resets;
} mirror_t;

static void on_change(void *arg, const cake_change_t *change)
{
    mirror_t *mirror = arg;
    mirror->documents = change->is_reset ? 0 : mirror->documents + 1;
    mirror->resets += change->is_reset;
}

/* With `is_reserved`, a node is down, so the deletion takes two plans with a long time between them. */
static void watch_a_deletion(uint32_t next_shards, bool is_reserved)
{
    voting_t voting = {0};
    indexer_t local = {.only_local = true}, whole = {0};
    mirror_t mirror = {0}, tail = {0};
    cake_watch_t *watch;
    const cake_watch_options_t options = {.size = sizeof options, .keyspace = "ks"};
    const cake_cluster_operation_t deletion = {
        .size = sizeof deletion, .action = CAKE_CLUSTER_DELETE_KEYSPACE, .keyspace = "ks", .confirm = true};
    sharded_open(&voting, 3, SHARDS, 2, NULL);
    assert_int_equal(cake_store_watch_from(store_at(&voting, 2), &options, on_change, &mirror, &watch), 0);
    assert_int_equal(cake_store_watch(store_at(&voting, 2), "ks", on_change, &tail, &watch), 0);
    follow(&voting, 2, &local, 1000);
    follow(&voting, 2, &whole, 1000);
    write_all(&voting, 1, 0);
    assert_int_equal(mirror.documents, KEYS);
    if (is_reserved)
        crash(&voting, 3);
    assert_int_equal(cake_cluster_operate(voting.cluster.members[1].node, &deletion, NULL), 0);
    pass_ms(&voting, 3000);
    assert_int_equal(mirror.documents, 0);
    assert_int_equal(whole.events[CAKE_WATCH_LOST], SHARDS);
    assert_int_equal(local.events[CAKE_WATCH_LOST], local.events[CAKE_WATCH_GAINED] - !is_reserved);
    if (is_reserved)
        restart(&voting, 3);
    await_placement(&voting);

    if (next_shards != 0)
        assert_int_equal(create_keyspace(&voting, "ks", next_shards, 2, NULL), 0);
    pass_ms(&voting, 3000);
    tail.documents = 0;
    write_all(&voting, 2, 0);
    assert_int_equal(mirror.documents, KEYS);
    assert_int_equal(mirror.resets, 1);
    assert_int_equal(tail.documents, KEYS);
    assert_current(&voting, 2, &local);
    assert_current(&voting, 2, &whole);
    voting_close(&voting);
}

static void watches_continue_after_a_deletion(void **state)
{
    watch_a_deletion(0, false);
    watch_a_deletion(SHARDS, true);
}

typedef struct {
    voting_t *voting; /* If this member is set, a node joins during the scan. */
    int count;
} scanned_t;

static int count_doc(void *arg, const cake_doc_t *doc)
{
    scanned_t *scanned = arg;
    if (scanned->count++ == 0 && scanned->voting != NULL) {
        add_node(scanned->voting);
        await_placement(scanned->voting);
    }
    return 0;
}

static void a_local_scan_fails_if_a_shard_leaves(void **state)
{
    static const uint8_t value[40000];
    voting_t voting = {0};
    scanned_t scanned = {0}, disturbed = {.voting = &voting};
    sharded_open(&voting, 3, 8, 2, NULL);
    cake_store_t *store = store_at(&voting, 1);
    for (uint8_t key = 0; key < KEYS; key++)
        assert_int_equal(cake_store_put(store, "ks", cake_key_bytes(&key, 1), value, sizeof value, CAKE_ALL), 0);
    for (int id = 1; id <= 3; id++)
        assert_int_equal(cake_store_scan_local(store_at(&voting, id), "ks", NULL, 0, NULL, count_doc, &scanned), 0);
    assert_int_equal(scanned.count, 2 * KEYS);
    assert_int_equal(cake_store_scan_local(store, "ks", &(uint32_t){8}, 1, NULL, count_doc, &scanned), CAKE_EINVAL);
    assert_int_equal(cake_store_scan_local(store, "ks", NULL, 0, NULL, count_doc, &disturbed), CAKE_EUNAVAILABLE);
    voting_close(&voting);
}

/* An empty result would claim that the shards have no documents. */
static void a_local_scan_fails_until_the_node_knows_its_shards(void **state)
{
    voting_t voting = {0};
    scanned_t scanned = {0};
    sharded_open(&voting, 3, 8, 3, NULL);
    write_all(&voting, 1, 0);
    crash(&voting, 3);
    cluster_start(&voting.cluster, 3);
    open_registers(&voting, 3);
    for (int step = 0; step < 100; step++, pass_ms(&voting, 30)) {
        scanned.count = 0;
        const int err = cake_store_scan_local(store_at(&voting, 3), "ks", NULL, 0, NULL, count_doc, &scanned);
        assert_int_equal(err, scanned.count == KEYS ? 0 : CAKE_EUNAVAILABLE);
    }
    assert_int_equal(scanned.count, KEYS);
    cake_store_t *store = store_at(&voting, add_node(&voting));
    assert_int_equal(cake_store_scan_local(store, "ks", &(uint32_t){0}, 1, NULL, count_doc, &scanned),
                     CAKE_EUNAVAILABLE);
    assert_int_equal(cake_store_shard_of(store, "ks", cake_key_str("key"), &(uint32_t){0}), CAKE_ENOTJOINED);
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_the_shard_with_a_missed_delete_starts_over),
        cmocka_unit_test(a_local_watch_follows_moves_without_a_reset),
        cmocka_unit_test(a_missed_expiry_resets_its_shard),
        cmocka_unit_test(a_slow_reader_is_not_reset),
        cmocka_unit_test(steady_expiries_do_not_reset_a_reader_that_keeps_up),
        cmocka_unit_test(a_gained_shard_gets_a_turn_while_others_lag),
        cmocka_unit_test(busy_shards_do_not_keep_the_others_from_starting),
        cmocka_unit_test(a_damaged_position_that_is_found_late_resets_its_shard),
        cmocka_unit_test(moves_with_expiries_replay_only_the_moved_shards),
        cmocka_unit_test(a_node_that_is_cut_off_has_not_caught_up),
        cmocka_unit_test(a_shard_has_not_caught_up_without_a_document_that_keeps_changing),
        cmocka_unit_test(a_shard_with_a_slow_reader_catches_up_under_steady_overwrites),
        cmocka_unit_test(a_shard_has_not_caught_up_without_a_document_whose_commit_is_running),
        cmocka_unit_test(a_replica_with_a_full_disk_has_not_caught_up_and_comes_last),
        cmocka_unit_test(an_unsharded_keyspace_is_one_local_shard),
        cmocka_unit_test(watches_continue_after_a_deletion),
        cmocka_unit_test(a_local_scan_fails_if_a_shard_leaves),
        cmocka_unit_test(a_local_scan_fails_until_the_node_knows_its_shards),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
