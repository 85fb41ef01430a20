/* Sorted sets on simulated clusters. */
#include <math.h>

#include "base/random.h"
#include "store/cluster_test.h"
#include "types/api/handle.h"

#define NODES   3
#define MEMBERS 60
#define MANY    9500
#define OUR     cake_key_str("our")

typedef struct site {
    cluster_t cluster;
    cake_types_t *types[NODES + 1];
} site_t;

typedef struct {
    char text[4096];
    uint64_t next;
} told_t;

static void open_site(site_t *site, int count)
{
    memset(site, 0, sizeof *site);
    cluster_open(&site->cluster, count, 11, NULL);
    for (int id = 1; id <= count; id++)
        assert_int_equal(cake_types_open(site->cluster.members[id].store, "ks", NULL, &site->types[id]), 0);
}

static void put(const site_t *site, int id, const char *member, double score)
{
    assert_int_equal(cake_sorted_put(site->types[id], OUR, cake_key_str(member), score, CAKE_NONE), 0);
}

static int tell(void *arg, const cake_scored_t *scored)
{
    told_t *told = arg;
    size_t len = strlen(told->text);
    assert_int_equal(scored->place, told->next++);
    snprintf(told->text + len, sizeof told->text - len, "%.*s=%g ", (int)scored->member.len,
             (const char *)scored->member.data, scored->score);
    return 0;
}

static void assert_range(const site_t *site, int id, const cake_score_range_t *range, uint64_t first, const char *text)
{
    told_t told = {.next = first};
    assert_int_equal(cake_sorted_range(site->types[id], OUR, range, tell, &told), 0);
    assert_string_equal(told.text, text);
}

static void members_are_told_by_score_and_place(void **state)
{
    (void)state;
    site_t site;
    uint64_t place, size;
    double score;
    open_site(&site, NODES);
    put(&site, 1, "ada", 3);
    put(&site, 2, "bob", -1.5);
    put(&site, 3, "cy", 3);
    put(&site, 3, "di", 10);
    cluster_wait(&site.cluster, cluster_is_equal, 60000);
    const cake_score_range_t best = {.size = sizeof best, .limit = 2, .is_descending = true};
    const cake_score_range_t middle = {
        .size = sizeof middle, .has_least = true, .least = 0, .has_most = true, .most = 3, .skip = 1};
    const cake_score_range_t above = {.size = sizeof above, .has_least = true, .least = 3.5, .is_descending = true};
    const cake_score_range_t none = {.size = sizeof none, .has_most = true, .most = -2};
    for (int id = 1; id <= NODES; id++) {
        assert_range(&site, id, NULL, 0, "bob=-1.5 ada=3 cy=3 di=10 ");
        assert_range(&site, id, &best, 0, "di=10 cy=3 ");
        assert_range(&site, id, &middle, 2, "cy=3 ");
        assert_range(&site, id, &above, 0, "di=10 ");
        assert_range(&site, id, &none, 0, "");
        assert_int_equal(cake_sorted_place(site.types[id], OUR, cake_key_str("cy"), false, &place), 0);
        assert_int_equal(place, 2);
        assert_int_equal(cake_sorted_place(site.types[id], OUR, cake_key_str("cy"), true, &place), 0);
        assert_int_equal(place, 1);
        assert_int_equal(cake_sorted_place(site.types[id], OUR, cake_key_str("x"), true, &place), CAKE_ENOTFOUND);
        assert_int_equal(cake_sorted_get(site.types[id], OUR, cake_key_str("bob"), &score), 0);
        assert_true(score == -1.5);
    }
    /* what is known of the order follows */
    put(&site, 1, "bob", 5);
    assert_int_equal(cake_sorted_del(site.types[1], OUR, cake_key_str("di"), CAKE_ALL), 0);
    const double brief = 4;
    const cake_edit_t short_lived = {.key = cake_key_str("eve"), .value = &brief, .len = sizeof brief, .ttl_ms = 5000};
    assert_int_equal(cake_sorted_write(site.types[2], OUR, &short_lived, 1, NULL, NULL), 0);
    cluster_wait(&site.cluster, cluster_is_equal, 60000);
    assert_range(&site, 3, NULL, 0, "ada=3 cy=3 eve=4 bob=5 ");
    cake__world_run_for(site.cluster.world, 6 * SECOND_NS);
    assert_range(&site, 3, NULL, 0, "ada=3 cy=3 bob=5 ");
    assert_int_equal(cake_sorted_clear(site.types[2], OUR, CAKE_ALL), 0);
    for (int id = 1; id <= NODES; id++) {
        assert_int_equal(cake_sorted_size(site.types[id], OUR, &size), 0);
        assert_int_equal(size, 0);
    }
    put(&site, 1, "fay", 1);
    assert_range(&site, 1, NULL, 0, "fay=1 ");
    cluster_close(&site.cluster);
}

/* Random changes on all nodes, one after the other, while some of them know the order already. */
static void the_order_is_that_of_the_members(void **state)
{
    (void)state;
    site_t site;
    cake__random_t random;
    double scores[MEMBERS];
    char names[MEMBERS][8];
    cake__random_init(&random, 3);
    open_site(&site, NODES);
    for (int i = 0; i < MEMBERS; i++) {
        scores[i] = NAN;
        snprintf(names[i], sizeof names[i], "m%02d", i);
    }
    for (int round = 0; round < 60; round++) {
        for (int step = 0; step < 20; step++) {
            uint64_t i = cake__random_below(&random, MEMBERS), id = 1 + cake__random_below(&random, NODES);
            scores[i] = cake__random_below(&random, 3) == 0 ? NAN : (double)cake__random_below(&random, 9);
            if (isnan(scores[i]))
                assert_int_equal(cake_sorted_del(site.types[id], OUR, cake_key_str(names[i]), CAKE_ALL), 0);
            else
                assert_int_equal(cake_sorted_put(site.types[id], OUR, cake_key_str(names[i]), scores[i], CAKE_ALL), 0);
        }
        told_t expected = {.text = ""};
        for (int score = 0; score < 9; score++) {
            for (int i = 0; i < MEMBERS; i++) {
                const cake_scored_t scored = {cake__slice_str(names[i]), score, expected.next};
                if (!isnan(scores[i]) && (int)scores[i] == score)
                    tell(&expected, &scored);
            }
        }
        assert_range(&site, 1 + round % (round < 30 ? 1 : NODES), NULL, 0, expected.text);
    }
    cluster_close(&site.cluster);
}

static void what_is_no_score_is_refused(void **state)
{
    (void)state;
    site_t site;
    const cake_edit_t text = {.key = cake_key_str("x"), .value = "7", .len = 1}, none = {.key = cake_key_str("x")};
    const cake_score_range_t strange = {.size = sizeof strange, .has_least = true, .least = NAN};
    told_t told = {.text = ""};
    uint64_t size;
    open_site(&site, 1);
    assert_int_equal(cake_sorted_put(site.types[1], OUR, cake_key_str("x"), NAN, CAKE_NONE), CAKE_EINVAL);
    assert_int_equal(cake_sorted_write(site.types[1], OUR, &text, 1, NULL, NULL), CAKE_EINVAL);
    assert_int_equal(cake_sorted_write(site.types[1], OUR, &none, 1, NULL, NULL), CAKE_EINVAL);
    assert_int_equal(cake_sorted_range(site.types[1], OUR, &strange, tell, &told), CAKE_EINVAL);
    assert_int_equal(cake_sorted_range(site.types[1], cake_key_bytes("", 0), NULL, tell, &told), CAKE_EINVAL);
    assert_int_equal(cake_sorted_size(site.types[1], OUR, &size), 0);
    assert_int_equal(size, 0);
    cluster_close(&site.cluster);
}

/* What expires while its set is read was read as it was, and must not stay. */
static void members_may_end_while_they_are_read(void **state)
{
    (void)state;
    site_t site = {.cluster = {.count = 0}};
    cluster_t *cluster = &site.cluster;
    const cake__world_options_t options = {.seed = 5, .lane_min_ns = SECOND_NS, .lane_max_ns = SECOND_NS};
    const double score = 1;
    const cake_edit_t brief = {.key = cake_key_str("a"), .value = &score, .len = sizeof score, .ttl_ms = 3500};
    uint64_t size;
    assert_int_equal(cake__world_new(&options, &cluster->world), 0);
    cluster->options.size = sizeof cluster->options;
    cluster_add(cluster);
    assert_int_equal(cake_memory_open(&cluster->members[1].storage), 0);
    cake_storage_ops_t ops = *cluster->members[1].storage->ops;
    ops.flags &= ~CAKE_STORAGE_INLINE; /* reads take their time */
    cluster->members[1].storage->ops = &ops;
    cluster_start(cluster, 1);
    cluster_wait(cluster, cluster_has_joined, 60000);
    assert_int_equal(cake_types_open(cluster->members[1].store, "ks", NULL, &site.types[1]), 0);
    put(&site, 1, "b", 2);
    assert_int_equal(cake_sorted_write(site.types[1], OUR, &brief, 1, NULL, NULL), 0);
    assert_int_equal(cake_sorted_size(site.types[1], OUR, &size), 0);
    cake__world_run_for(cluster->world, 5 * SECOND_NS);
    assert_range(&site, 1, NULL, 0, "b=2 ");
    cluster_close(cluster);
}

typedef struct {
    cake_env_t *env;
    cake_timer_t timer;
    uint64_t count;
} turns_t;

/* The disk still has the member, and by the time of day it has not ended. */
static void the_size_agrees_with_reads_when_the_clock_is_put_back(void **state)
{
    const double score = 1;
    const cake_edit_t a = {.key = cake_key_str("a"), .value = &score, .len = sizeof score, .ttl_ms = 20000};
    site_t site;
    uint64_t size;
    (void)state;
    open_site(&site, 1);
    put(&site, 1, "b", 2);
    assert_int_equal(cake_sorted_write(site.types[1], OUR, &a, 1, NULL, NULL), 0);
    cake__world_jump_clock(site.cluster.world, 20500);
    assert_int_equal(cake_sorted_size(site.types[1], OUR, &size), 0);
    assert_int_equal(size, 1);
    cake__host_jump_clock(site.cluster.members[1].host, -20500);
    assert_int_equal(cake_sorted_get(site.types[1], OUR, a.key, &(double){0}), 0);
    assert_int_equal(cake_sorted_size(site.types[1], OUR, &size), 0);
    assert_int_equal(size, 2);
    cake__world_run_for(site.cluster.world, 60 * SECOND_NS);
    assert_range(&site, 1, NULL, 0, "b=2 ");
    cluster_close(&site.cluster);
}

static void count_turn(void *arg)
{
    turns_t *turns = arg;
    turns->count++;
    cake__timer_arm_ms(turns->env, &turns->timer, 0);
}

static int begin_turns(void *arg)
{
    count_turn(arg);
    return 0;
}

static int end_turns(void *arg)
{
    turns_t *turns = arg;
    turns->env->ops->timer_cancel(turns->env, &turns->timer);
    return 0;
}

/* However many members there are, the loop has its turns: it would not answer other nodes meanwhile. */
static void the_loop_goes_on_while_many_members_are_read(void **state)
{
    (void)state;
    site_t site;
    static char names[MANY][8];
    static cake_edit_t edits[MANY];
    const double score = 7;
    uint64_t size;
    open_site(&site, 1);
    for (int i = 0; i < MANY; i++) {
        snprintf(names[i], sizeof names[i], "%d", i);
        edits[i] = (cake_edit_t){.key = cake_key_str(names[i]), .value = &score, .len = sizeof score};
    }
    assert_int_equal(cake_sorted_write(site.types[1], OUR, edits, MANY, NULL, NULL), 0);
    turns_t turns = {.env = cake__host_env(site.cluster.members[1].host)};
    turns.timer = CAKE_TIMER_INIT(count_turn, &turns);
    cake__run_on_loop(turns.env, begin_turns, &turns);
    uint64_t before = turns.count;
    assert_int_equal(cake_sorted_size(site.types[1], OUR, &size), 0);
    assert_int_equal(size, MANY);
    assert_true(turns.count - before >= MANY / CAKE__STEP_RECORDS - 1);
    assert_int_equal(cake_sorted_clear(site.types[1], OUR, CAKE_NONE), 0);
    assert_int_equal(cake_sorted_size(site.types[1], OUR, &size), 0);
    assert_int_equal(size, 0);
    cake__run_on_loop(turns.env, end_turns, &turns);
    cluster_close(&site.cluster);
}

static void put_for(const site_t *site, int id, const char *member, double score, uint64_t ttl_ms)
{
    const cake_edit_t edit = {.key = cake_key_str(member), .value = &score, .len = sizeof score, .ttl_ms = ttl_ms};
    assert_int_equal(cake_sorted_write(site->types[id], OUR, &edit, 1, NULL, NULL), 0);
}

static void restart(site_t *site, int id)
{
    cluster_crash(&site->cluster, id);
    cluster_start(&site->cluster, id);
    assert_int_equal(cake_types_open(site->cluster.members[id].store, "ks", NULL, &site->types[id]), 0);
}

static void a_drop_takes_the_order_at_once(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, 1);
    put(&site, 1, "a", 1);
    assert_range(&site, 1, NULL, 0, "a=1 ");
    assert_int_equal(cake_store_drop(site.cluster.members[1].store, "ks", NULL, NULL), 0);
    assert_range(&site, 1, NULL, 0, "");
    cluster_close(&site.cluster);
}

/* Node 3 has started apart from the others, so it does not trust its clock enough to make tombstones. */
static void members_leave_the_order_as_long_as_reads_hide_them(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, NODES);
    put_for(&site, 3, "a", 1, 100000);
    put_for(&site, 3, "b", 2, 100000);
    put(&site, 3, "c", 3);
    cluster_cut_off(&site.cluster, 3, true);
    restart(&site, 3);
    cake__world_run_for(site.cluster.world, 30 * SECOND_NS);
    assert_range(&site, 3, NULL, 0, "a=1 b=2 c=3 ");
    assert_int_equal(cake_sorted_expire(site.types[3], OUR, cake_key_str("b"), 0, NULL, NULL), 0);
    assert_int_equal(cake_sorted_expire(site.types[3], OUR, cake_key_str("c"), 70000, NULL, NULL), 0);
    cake__host_jump_clock(site.cluster.members[3].host, 80000);
    assert_range(&site, 3, NULL, 0, "b=2 ");
    cake__host_jump_clock(site.cluster.members[3].host, -80000);
    assert_range(&site, 3, NULL, 0, "a=1 b=2 c=3 ");
    cluster_close(&site.cluster);
}

/* No wipe takes it, as node 3 is still away. */
static void what_arrives_after_the_end_is_not_ordered(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, NODES);
    put(&site, 1, "a", 1);
    cluster_cut_off(&site.cluster, 2, true);
    cluster_cut_off(&site.cluster, 3, true);
    assert_int_equal(cake_types_expire(site.types[1], CAKE_SORTED, OUR, 10000, CAKE_NONE), 0);
    put(&site, 2, "early", 2);
    cake__world_run_for(site.cluster.world, 20 * SECOND_NS);
    put(&site, 2, "late", 3);
    assert_range(&site, 1, NULL, 0, "");
    cluster_cut_off(&site.cluster, 2, false);
    cluster_cut_off(&site.cluster, 3, true);
    cake__world_run_for(site.cluster.world, 60 * SECOND_NS);
    assert_range(&site, 1, NULL, 0, "late=3 ");
    cluster_close(&site.cluster);
}

typedef struct {
    cake_types_t *types;
    int left;
} renewing_t;

static void renew(const cake_result_t *result, void *arg)
{
    renewing_t *renewing = arg;
    assert_true(result == NULL || result->err == 0);
    if (renewing->left-- > 0)
        assert_int_equal(cake_types_expire_async(renewing->types, CAKE_SORTED, OUR, 600000, CAKE_NONE, renew, arg), 0);
}

/* As of a set that ends when it is not used any more. */
static void a_set_is_read_while_its_end_is_put_off_again_and_again(void **state)
{
    (void)state;
    site_t site;
    static char names[MANY][8];
    static cake_edit_t edits[MANY];
    const double score = 7;
    uint64_t size;
    open_site(&site, 1);
    for (int i = 0; i < MANY; i++) {
        snprintf(names[i], sizeof names[i], "%d", i);
        edits[i] = (cake_edit_t){.key = cake_key_str(names[i]), .value = &score, .len = sizeof score};
    }
    assert_int_equal(cake_sorted_write(site.types[1], OUR, edits, MANY, NULL, NULL), 0);
    renewing_t renewing = {.types = site.types[1], .left = 200};
    renew(NULL, &renewing);
    assert_int_equal(cake_sorted_size(site.types[1], OUR, &size), 0);
    assert_int_equal(size, MANY);
    assert_true(renewing.left > 0);
    cake__world_run_for(site.cluster.world, 590 * SECOND_NS);
    assert_int_equal(cake_sorted_size(site.types[1], OUR, &size), 0);
    assert_int_equal(size, MANY);
    cake__host_jump_clock(site.cluster.members[1].host, 20000);
    assert_int_equal(cake_sorted_size(site.types[1], OUR, &size), 0);
    assert_int_equal(size, 0);
    cluster_close(&site.cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(members_are_told_by_score_and_place),
        cmocka_unit_test(the_order_is_that_of_the_members),
        cmocka_unit_test(what_is_no_score_is_refused),
        cmocka_unit_test(the_size_agrees_with_reads_when_the_clock_is_put_back),
        cmocka_unit_test(members_may_end_while_they_are_read),
        cmocka_unit_test(the_loop_goes_on_while_many_members_are_read),
        cmocka_unit_test(a_drop_takes_the_order_at_once),
        cmocka_unit_test(members_leave_the_order_as_long_as_reads_hide_them),
        cmocka_unit_test(what_arrives_after_the_end_is_not_ordered),
        cmocka_unit_test(a_set_is_read_while_its_end_is_put_off_again_and_again),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
