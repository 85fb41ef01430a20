/* Promises to several readers of a keyspace when the time of a document comes. */
#include "store/cluster_test.h"
#include "store/documents/keyspace.h"
#include "store/documents/wipe.h"

typedef struct reader {
    cake_watch_t *watch;
    struct reader *other; /* ended when this one hears of an end */
    cake_position_t position;
    int puts, ends;
} reader_t;

static void on_change(void *arg, const cake_change_t *change)
{
    reader_t *reader = arg, *other = reader->other;
    reader->puts += !change->is_delete && !change->is_reset;
    reader->ends += change->is_expired || change->is_reset;
    if (!change->is_expired || other == NULL || other->watch == NULL)
        return;
    assert_int_equal(cake_watch_position(other->watch, &other->position), 0);
    cake_watch_stop(other->watch);
    other->watch = NULL;
}

static void watch(cluster_t *cluster, reader_t *reader)
{
    cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
    options.keyspace = "ks";
    options.position = cake__slice(reader->position.data, reader->position.len);
    assert_int_equal(cake_store_watch_from(cluster->members[1].store, &options, on_change, reader, &reader->watch), 0);
    cake__world_run_for(cluster->world, SECOND_NS);
}

/* The other reader is the next one that would be told. */
static void end_the_other(const char *key)
{
    cluster_t cluster = {0};
    reader_t other = {0}, reader = {.other = &other};
    const cake_edit_t edit = {.key = cake_key_str(key), .value = "value", .len = 5, .ttl_ms = 5000};
    cluster_open(&cluster, 1, 651, NULL);
    watch(&cluster, &reader);
    watch(&cluster, &other);
    assert_int_equal(cake_store_write(cluster.members[1].store, "ks", &edit, 1, NULL, NULL), 0);
    cake__world_run_for(cluster.world, 9 * SECOND_NS);
    assert_int_equal(reader.ends, 1);
    assert_null(other.watch);
    assert_int_equal(other.puts, 1);
    assert_int_equal(other.ends, 0); /* its program may have freed all by now */
    watch(&cluster, &other);
    assert_in_range(other.ends, 1, 2); /* it begins anew, and the tombstone may be there */
    cake_watch_stop(reader.watch);
    cake_watch_stop(other.watch);
    cake_position_free(&other.position);
    cluster_close(&cluster);
}

static void who_was_ended_is_told_nothing_until_it_comes_back(void **state)
{
    (void)state;
    end_the_other("a");
    end_the_other("a key that is longer than an id can hold, as the tokens of sessions are");
}

static void on_member(void *arg, const cake_change_t *change)
{
    reader_t *reader = arg;
    bool is_member = ((const char *)change->key.data)[1] == 'm';
    reader->puts += is_member && !change->is_delete;
    reader->ends += is_member && change->is_delete;
    if (is_member && !change->is_delete)
        assert_true(cake__slice_equal(change->value, cake__slice_str("value")));
}

/* The round has begun, and the reader is slow. Meanwhile a wipe takes the values of what it was still to be told. */
static void what_a_wipe_has_taken_is_not_told_as_empty(void **state)
{
    (void)state;
    static const char members[2][8] = {"\xffm1\0\0a", "\xffm1\0\0b"}, wipe[] = "\xffwm1\0";
    const cake_edit_t clear = {.key = cake_key_bytes(wipe, sizeof wipe),
                               .value = CAKE__WIPE_VALUE,
                               .len = strlen(CAKE__WIPE_VALUE),
                               .ttl_ms = 1};
    cluster_t cluster = {0};
    reader_t reader = {0};
    cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
    options.keyspace = "ks";
    options.credit = 1;
    cluster_open(&cluster, 1, 652, NULL);
    cake_store_t *store = cluster.members[1].store;
    for (int i = 0; i < 2; i++)
        assert_int_equal(cake_store_put(store, "ks", cake_key_bytes(members[i], 6), "value", 5, CAKE_NONE), 0);
    assert_int_equal(cake_store_watch_from(store, &options, on_member, &reader, &reader.watch), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(cake_store_write(store, "ks", &clear, 1, NULL, NULL), 0);
    cake__world_run_for(cluster.world, 2 * SECOND_NS);
    assert_int_equal(cake_watch_grant(reader.watch, 100), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(reader.puts, 1);
    assert_int_equal(reader.ends, 2);
    cake_watch_stop(reader.watch);
    cluster_close(&cluster);
}

/* These operations of an environment run the first batch that erases a row, but withhold its result. */
typedef struct {
    cake_env_ops_t ops;
    const cake_env_ops_t *real;
    cake__held_t *keyspace;
    cake_work_t *purge;
} delay_t;

static delay_t delay;

static void withhold_purge(cake_lane_t *lane, cake_work_t *work)
{
    size_t erases = 0;
    if (delay.purge == NULL && delay.keyspace->change != NULL)
        (void)cake__change_erases(delay.keyspace->change, &erases);
    if (erases == 0) {
        delay.real->lane_submit(lane, work);
        return;
    }
    delay.purge = work;
    work->run(work->arg);
}

static bool is_purging(void *arg)
{
    return delay.purge != NULL;
}

static int finish_purge(void *arg)
{
    delay.purge->done(delay.purge->arg);
    return 0;
}

static void a_watch_that_resumes_during_a_purge_is_reset(void **state)
{
    cluster_t cluster = {0};
    reader_t reader = {0};
    cluster_make_new(&cluster, 1, 653);
    cake_storage_ops_t storage_ops = *cluster.members[1].storage->ops;
    storage_ops.flags &= ~CAKE_STORAGE_INLINE;
    cluster.members[1].storage->ops = &storage_ops;
    cluster.members[1].has_no_seeds = true;
    cluster_start(&cluster, 1);
    cluster_wait(&cluster, cluster_has_joined, 20000);
    cake_store_t *store = cluster.members[1].store;
    assert_int_equal(put_text(&cluster, 1, "a", "value", CAKE_NONE), 0);
    watch(&cluster, &reader);
    assert_int_equal(cake_watch_position(reader.watch, &reader.position), 0);
    cake_watch_stop(reader.watch);
    assert_int_equal(cake_store_del(store, "ks", cake_key_str("a"), CAKE_NONE), 0);

    delay = (delay_t){*store->env->ops, store->env->ops, cake__keyspace_get(store, cake__slice_str("ks")), NULL};
    delay.ops.lane_submit = withhold_purge;
    store->env->ops = &delay.ops;
    assert_true(
        cake__world_run_until(cluster.world, is_purging, NULL, cake__world_now_ns(cluster.world) + 60 * SECOND_NS));
    store->env->ops = delay.real;
    watch(&cluster, &reader);
    assert_int_equal(cake__run_on_loop(store->env, finish_purge, NULL), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(reader.ends, 1);
    cake_watch_stop(reader.watch);
    cake_position_free(&reader.position);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(who_was_ended_is_told_nothing_until_it_comes_back),
        cmocka_unit_test(what_a_wipe_has_taken_is_not_told_as_empty),
        cmocka_unit_test(a_watch_that_resumes_during_a_purge_is_reset),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
