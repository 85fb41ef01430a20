/* Counters in simulated clusters under all faults: what was acknowledged counts, once, on every node, unless the
 * keyspace was dropped since.
 *
 * ctest: no-tsan sim: one thread; some hundred whole clusters */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include <datacake/sim.h>
#include <datacake/types.h>

#include "store/documents/clearing.h"

#define SEEDS      200u
#define NODES_MAX  64u
#define COUNTERS   3u
#define STEPS      200u
#define DROP_SHARE 25u /* one step in so many */
#define KEYSPACE   "counters"

/* What became of an addition: nobody knows until it is answered, and if the node dies first, nobody ever will. */
typedef enum { UNKNOWN, ADDED, REFUSED } outcome_t;

typedef struct addition {
    uint32_t counter;
    outcome_t outcome;
    cake_hlc_t at, below; /* its time, and the drop that its node knew of before */
} addition_t;

typedef struct run {
    cake_types_t *types[NODES_MAX + 1];
    addition_t additions[STEPS];
    uint32_t count;
    cake_hlc_t below; /* of the last drop that any node knew of. With a node that nobody heard it may be gone */
} run_t;

static void *begin(cake_sim_t *sim, void *arg)
{
    (void)sim;
    run_t *run = arg;
    memset(run, 0, sizeof *run);
    return run;
}

static int start(void *run, cake_sim_t *sim, uint16_t id, cake_node_t *node, cake_store_t *store)
{
    const cake_types_options_t options = {.size = sizeof options, .cached = 1 + id % COUNTERS};
    (void)sim;
    (void)node;
    assert_in_range(id, 1, NODES_MAX);
    return cake_types_open(store, KEYSPACE, &options, &((run_t *)run)->types[id]);
}

static void on_added(const cake_result_t *result, int64_t value, void *arg)
{
    addition_t *addition = arg;
    int err = result->err;
    assert_true(err != 0 || value >= 1);
    addition->at = result->timestamp;
    if (err == 0 || err == CAKE_ECONSISTENCY)
        addition->outcome = ADDED;
    else if (err == CAKE_ENOTENOUGHNODES || err == CAKE_ENOTJOINED)
        addition->outcome = REFUSED;
}

static void on_dropped(const cake_result_t *result, void *arg)
{
    run_t *run = arg;
    if (result->timestamp >= run->below)
        run->below = result->timestamp + 1;
}

static void step(void *arg, cake_sim_t *sim, uint16_t id, cake_node_t *node, cake_store_t *store)
{
    static const cake_consistency_t levels[] = {CAKE_NONE, CAKE_NONE, CAKE_QUORUM, CAKE_ALL};
    run_t *run = arg;
    uint64_t draw = cake_sim_draw(sim);
    cake_hlc_t below = cake__cleared_below(store, cake__slice_str(KEYSPACE));
    cake_consistency_t level = levels[draw / COUNTERS % 4];
    (void)node;
    run->below = cake__max_u64(run->below, below);
    if (draw / COUNTERS / 4 % DROP_SHARE == 0) {
        cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
        options.level = level;
        (void)cake_store_drop_async(store, KEYSPACE, &options, on_dropped, run);
        return;
    }
    addition_t *addition = &run->additions[run->count++];
    *addition = (addition_t){.counter = (uint32_t)(draw % COUNTERS), .below = below};
    if (cake_counter_add_async(run->types[id], cake_key_u64(addition->counter), 1, level, on_added, addition) != 0)
        addition->outcome = REFUSED;
}

/* A drop takes what is older. What was added where it was known counts; the rest may. */
static void check_sum(const run_t *run, cake_sim_t *sim, uint32_t counter, cake_hlc_t below, int64_t value)
{
    int64_t least = 0, most = 0;
    for (uint32_t i = 0; i < run->count; i++) {
        const addition_t *addition = &run->additions[i];
        if (addition->counter != counter || addition->outcome == REFUSED)
            continue;
        least += addition->outcome == ADDED && addition->below >= run->below;
        most += addition->outcome != ADDED || addition->at >= below;
    }
    if (value < least || value > most)
        cake_sim_fail(sim, "counters", "counter %u is %d, not %d to %d", counter, (int)value, (int)least, (int)most);
}

static void check(void *arg, cake_sim_t *sim)
{
    run_t *run = arg;
    cake_hlc_t below = cake__cleared_below(cake_sim_store(sim, 1), cake__slice_str(KEYSPACE));
    run->below = cake__max_u64(run->below, below);
    for (uint32_t i = 0; i < COUNTERS; i++) {
        int64_t first = 0, value = 0;
        for (uint32_t id = 1; id <= cake_sim_node_count(sim); id++) {
            int err = cake_counter_get(run->types[id], cake_key_u64(i), &value);
            if (err != 0 && err != CAKE_ENOTFOUND)
                cake_sim_fail(sim, "counters", "node %u can't read counter %u: %s", id, i, cake_strerror(err));
            first = id == 1 ? value : first;
            if (value != first)
                cake_sim_fail(sim, "counters", "counter %u is %d on node 1 and %d on node %u", i, (int)first,
                              (int)value, id);
        }
        check_sum(run, sim, i, below, value);
    }
}

static int on_seed(void *arg, const cake_sim_result_t *result)
{
    (void)arg;
    if (!result->ok)
        print_message("seed %llu: %s\n", (unsigned long long)result->seed, result->violation);
    return 0;
}

static void nothing_that_was_counted_gets_lost(void **state)
{
    run_t run;
    const cake_sim_workload_t workload = {
        .size = sizeof workload, .arg = &run, .begin = begin, .start = start, .step = step, .check = check};
    cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT;
    cake_sim_range_t range = CAKE_SIM_RANGE_INIT;
    const char *from = getenv("CAKE_SIM_FROM"), *seeds = getenv("CAKE_SIM_SEEDS");
    (void)state;
    options.workload = &workload;
    options.steps = STEPS;
    options.faults = CAKE_SIM_ALL & ~(CAKE_SIM_DISK_LOSS | CAKE_SIM_ROWS); /* these may take what only one node has */
    range.from = from != NULL ? strtoull(from, NULL, 10) : 1;
    range.count = seeds != NULL ? strtoull(seeds, NULL, 10) : SEEDS / CAKE_TEST_PART;
    range.failures_max = 5;
    range.done = on_seed;
    assert_int_equal(cake_sim_run_range(&range, &options), 0);

    /* In this seed, a checker once did not expect the reclaimer to write. */
    range.from = 2050300255;
    range.count = 1;
    assert_int_equal(cake_sim_run_range(&range, &options), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(nothing_that_was_counted_gets_lost)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
