/* Simulated clusters: a fixed number of seeds with all faults, beginning with CAKE_SIM_FROM, and seeds that have
 * found bugs before. Short and sanitized builds run every tenth seed.
 * ctest: no-tsan slow sim: one thread; some hundred whole clusters */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <datacake/sim.h>

#define SEEDS 300u

static uint64_t seed_under_way;

/* These runs have found bugs in the simulator or its checkers. A product bug gets a scripted history instead. Each row
 * has the seed, the faults that it may draw, whether all of them are on, and the bug. The runs have no registers, with
 * whose messages they would be other runs. */
static const struct {
    uint64_t seed;
    const char *faults;
    bool force;
    const char *what;
    uint32_t nodes; /* 0: 5 */
} regressions[] = {
    {412807, "all", false, "the checker missed what a repair had killed for a delete whose disk was lost then", 2},
    {500873, "all", false, "as healing began a clock was two days ahead for a moment", 3},
    {1001, "all", false,
     "a repair gives a document a new stamp, under which the node that is asked for it does not have it", 0},
    {2237776920, "all", false, "the checker took a session that a late pulse began for one that does not end", 6},
    {2297000571, "all", false, "as healing began the clock of a node that was down was two days ahead for a moment", 2},
    {5341, "all", false, "the checker missed that a clock jumped a day ahead between a call and its answer", 4},
    {920001401, "all", false, "the checker counted what a new node had written before it met the replicas", 0},
    {920004140, "all", false, "the checker took batches that could not be fetched for written", 0},
    {2044, "disk-loss", true,
     "the checker missed that a part of a put_many was deleted and purged while a disk was lost", 2},
    {4001408, "all", false, "the checker looked just as a node wrote the end of a collection", 0},
    {1672370374, "all", false, "the checker missed that a clock that is set back can show an expired field again", 2},
};

static void say_seed(int number)
{
    char line[96];
    int len = snprintf(line, sizeof line, "seed %llu ends the program; replay: datacake sim --seed %llu\n",
                       (unsigned long long)seed_under_way, (unsigned long long)seed_under_way);
    if (len > 0 && write(STDERR_FILENO, line, (size_t)len) < 0)
        _exit(1);
    signal(number, SIG_DFL);
    raise(number);
}

static void on_begin(void *arg, uint64_t seed)
{
    seed_under_way = seed;
}

static int on_done(void *arg, const cake_sim_result_t *result)
{
    uint64_t *repairs = arg;
    *repairs += result->repairs;
    if (!result->ok)
        print_error("seed %llu: %s\n  drew: %s\n  replay: datacake sim --seed %llu --trace\n",
                    (unsigned long long)result->seed, result->violation, result->faults,
                    (unsigned long long)result->seed);
    return 0;
}

static uint64_t run(uint64_t from, uint64_t count, const cake_sim_options_t *options, uint64_t *repairs)
{
    cake_sim_range_t range = CAKE_SIM_RANGE_INIT;
    range.from = from;
    range.count = count;
    range.failures_max = 3;
    range.begin = on_begin;
    range.done = on_done;
    range.arg = repairs;
    return cake_sim_run_range(&range, options);
}

static void seeds_pass(void **state)
{
    const char *given = getenv("CAKE_SIM_FROM");
    uint64_t from = given != NULL ? strtoull(given, NULL, 0) : 1, repairs = 0;
    assert_int_equal(run(from, SEEDS / CAKE_TEST_PART, NULL, &repairs), 0);
}

static void the_merging_workload_passes(void **state)
{
    cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT;
    uint64_t repairs = 0;
    options.workload = cake_sim_merging_workload();
    assert_int_equal(run(1, 40 / CAKE_TEST_PART, &options, &repairs), 0);
}

static void everything_at_once_passes(void **state)
{
    cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT;
    uint64_t repairs = 0;
    options.force_faults = true;
    assert_int_equal(run(1, 20 / CAKE_TEST_PART, &options, &repairs), 0);
}

static void repairs_pass(void **state)
{
    cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT;
    uint64_t repairs = 0;
    options.force_faults = true;
    options.faults = CAKE_SIM_FORGET | CAKE_SIM_CRASH | CAKE_SIM_PARTITION | CAKE_SIM_LOSS;
    assert_int_equal(run(1, 30 / CAKE_TEST_PART, &options, &repairs), 0);
    assert_true(repairs > 0); /* otherwise nothing was tested */
}

/* The orders of events in which clusters once lost each other, and replicas counted too early. */
static void scenes_pass(void **state)
{
    cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT;
    uint64_t repairs = 0;
    options.faults = CAKE_SIM_SCENES | CAKE_SIM_SEEDS | CAKE_SIM_LONG | CAKE_SIM_CRASH | CAKE_SIM_PARTITION |
                     CAKE_SIM_DISK_LOSS | CAKE_SIM_FORGET | CAKE_SIM_DUPLICATE_ID | CAKE_SIM_PAUSE | CAKE_SIM_MOVE |
                     CAKE_SIM_ROWS;
    assert_int_equal(run(1, 50 / CAKE_TEST_PART, &options, &repairs), 0);
}

static void failing_allocations_pass(void **state)
{
    cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT;
    uint64_t repairs = 0;
    options.faults = CAKE_SIM_ALL | CAKE_SIM_ALLOC;
    assert_int_equal(run(1, 30 / CAKE_TEST_PART, &options, &repairs), 0);
}

static void small_and_large_clusters_pass(void **state)
{
    cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT;
    uint64_t repairs = 0;
    static const uint32_t sizes[] = {1, 2, 3, 9};
    for (size_t i = 0; i < sizeof sizes / sizeof sizes[0]; i++) {
        options.nodes = sizes[i];
        options.no_registers = sizes[i] > 5;
        assert_int_equal(run(1, (sizes[i] > 5 ? 2 : 10) / CAKE_TEST_PART + 1, &options, &repairs), 0);
    }
}

/* The checkers of registers see nothing unless there are calls, and acceptors that change. */
static void registers_are_used(void **state)
{
    cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT;
    cake_sim_result_t result;
    uint64_t changes = 0;
    options.nodes = 4;
    options.writes = 10;
    for (uint64_t seed = 1; seed <= 8; seed++) {
        assert_int_equal(cake_sim_run(seed, &options, &result), 0);
        assert_true(result.ok && result.register_calls > 0);
        changes += result.acceptor_changes;
    }
    assert_true(changes > 0);
    options.no_registers = true;
    assert_int_equal(cake_sim_run(1, &options, &result), 0);
    assert_int_equal(result.register_calls, 0);
}

static void count_line(void *arg, const char *line)
{
    uint64_t *count = arg;
    (void)line;
    ++*count;
}

static void a_seed_gives_one_run(void **state)
{
    cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT, traced = CAKE_SIM_OPTIONS_INIT;
    cake_sim_result_t first, second, other;
    uint64_t lines = 0;
    options.force_faults = traced.force_faults = true;
    traced.trace = count_line;
    traced.trace_arg = &lines;
    traced.has_log = true;
    for (uint64_t seed = 1; seed <= 5; seed++) {
        assert_int_equal(cake_sim_run(seed, &options, &first), 0);
        assert_int_equal(cake_sim_run(seed, &traced, &second), 0);
        assert_int_equal(cake_sim_run(seed + 1000, &options, &other), 0);
        assert_int_equal(first.trace_hash, second.trace_hash);
        assert_int_equal(first.events, second.events);
        assert_int_not_equal(first.trace_hash, other.trace_hash);
    }
    assert_true(lines > 1000);
}

static void old_bugs_stay_away(void **state)
{
    for (size_t i = 0; i < sizeof regressions / sizeof regressions[0]; i += CAKE_TEST_PART) {
        cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT;
        uint64_t repairs = 0;
        assert_int_equal(cake_sim_faults_parse(regressions[i].faults, &options.faults), 0);
        options.faults &= ~(uint32_t)CAKE_SIM_SCENES; /* all of these are chaos */
        options.force_faults = regressions[i].force;
        options.no_registers = true;
        options.nodes = regressions[i].nodes != 0 ? regressions[i].nodes : 5;
        if (run(regressions[i].seed, 1, &options, &repairs) != 0)
            fail_msg("this seed once found: %s", regressions[i].what);
    }
}

static void find_load(void *has_load, const char *line)
{
    *(bool *)has_load |= strstr(line, "the sustained load begins") != NULL;
}

/* Few seeds have the sustained load phase, so the test names three that do. */
static void sustained_load_passes(void **state)
{
    static const uint64_t seeds[] = {283, 1340, 2958};
    uint64_t repairs = 0;
    for (size_t i = 0; i < sizeof seeds / sizeof seeds[0]; i += CAKE_TEST_PART) {
        bool has_load = false;
        const cake_sim_options_t options = {.size = sizeof options, .trace = find_load, .trace_arg = &has_load};
        assert_int_equal(run(seeds[i], 1, &options, &repairs), 0);
        assert_true(has_load);
    }
}

/* As `datacake sim --seed N` runs them. */
static void seeds_of_whole_runs_that_once_failed_pass(void **state)
{
    static const struct {
        uint64_t seed;
        const char *what;
    } found[] = {
        {9008196, "the checker compared sets before the tick that ends what is over"},
        {10007934, "the checker left a slow line no time for what is told of 162 keyspaces"},
        {3418452908, "a node with a full disk was left there, and checked as one that had been away"},
        {39100007, "the checker expected recent contact with a node that had only just started"},
        {39100140, "the checker expected a node to know all versions at the start of the cluster"},
        {39302444, "the checker did not notice that a duplicate node had acknowledged a write"},
        {42005222, "the checker waited for compactions that cannot run in a cluster of two versions"},
        {85573338, "the checker counted a replica that it had stopped, and that the other nodes had then removed"},
    };
    for (size_t i = 0; i < sizeof found / sizeof found[0]; i += CAKE_TEST_PART) {
        cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT;
        uint64_t repairs = 0;
        if (run(found[i].seed, 1, &options, &repairs) != 0)
            fail_msg("this seed once found: %s", found[i].what);
    }
}

/* A local scan fails on the disk, and a voter that lacks the latest write serves the page. */
static void a_scan_that_another_voter_serves_passes(void **state)
{
    cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT;
    uint64_t repairs = 0;
    options.workload = cake_sim_sharded_store_workload();
    options.seconds = 30;
    options.writes = 200;
    assert_int_equal(cake_sim_faults_parse("all,alloc", &options.faults), 0);
    assert_int_equal(run(1301296409, 1, &options, &repairs), 0);
}

static void options_are_checked(void **state)
{
    cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT;
    cake_sim_result_t result;
    options.nodes = 1000;
    assert_int_equal(cake_sim_run(1, &options, &result), CAKE_EINVAL);
    assert_int_equal(cake_sim_run_range(&(cake_sim_range_t){.size = sizeof(cake_sim_range_t), .count = 1}, &options),
                     1);
    options.nodes = 3;
    options.size = 1;
    assert_int_equal(cake_sim_run(1, &options, &result), CAKE_EINVAL);
}

static uint64_t hash_of(const cake_sim_options_t *options)
{
    cake_sim_result_t result;
    assert_int_equal(cake_sim_run(1, options, &result), 0);
    assert_true(result.ok);
    return result.trace_hash;
}

/* Whether a member of the options was read shows in the run. */
static void options_of_older_and_newer_programs_are_understood(void **state)
{
    struct {
        cake_sim_options_t known;
        uint64_t later;
    } options = {.known = CAKE_SIM_OPTIONS_INIT};
    struct {
        cake_sim_workload_t known;
        uint64_t later;
    } workload = {{.size = sizeof workload, .name = "newer"}, 0};
    cake_sim_result_t result;
    options.known.nodes = 2;
    options.known.seconds = 10;
    options.known.faults = CAKE_SIM_NOTHING;
    uint64_t hash = hash_of(&options.known);
    options.known.size = offsetof(cake_sim_options_t, storage);
    options.known.storage = (cake_sim_storage_t)99;
    assert_true(hash_of(&options.known) == hash);
    options.known.storage = CAKE_SIM_STORAGE_DRAWN;
    options.known.size = sizeof options;
    assert_true(hash_of(&options.known) == hash);
    options.later = 1;
    assert_int_equal(cake_sim_run(1, &options.known, &result), CAKE_EINVAL);
    options.later = 0;

    options.known.workload = &workload.known;
    hash = hash_of(&options.known);
    workload.known.size = offsetof(cake_sim_workload_t, check);
    workload.known.check = (void (*)(void *, cake_sim_t *))(uintptr_t)1;
    assert_true(hash_of(&options.known) == hash);
    workload.known.check = NULL;
    workload.known.size = sizeof workload;
    workload.later = 1;
    assert_int_equal(cake_sim_run(1, &options.known, &result), CAKE_EINVAL);
}

static void ranges_of_older_and_newer_programs_are_understood(void **state)
{
    struct {
        cake_sim_range_t known;
        uint64_t later;
    } range = {{.size = offsetof(cake_sim_range_t, done), .from = 1, .count = 1}, 0};
    cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT;
    cake_sim_result_t result;
    options.nodes = 2;
    options.seconds = 10;
    options.size = offsetof(cake_sim_options_t, steps);
    range.known.done = (int (*)(void *, const cake_sim_result_t *))(uintptr_t)1;
    assert_int_equal(cake_sim_run_range(&range.known, &options), 0);
    options.steps = 77;
    assert_int_equal(cake_sim_shrink(1, &options, &result, 1), 1);
    assert_int_equal(options.steps, 77); /* of the program's, behind the end of what it has as options */
    range.known.done = NULL;
    range.known.size = sizeof range;
    assert_int_equal(cake_sim_run_range(&range.known, &options), 0);
    range.later = 1;
    assert_int_equal(cake_sim_run_range(&range.known, &options), 1);
}

static void cases_of_older_and_newer_programs_are_understood(void **state)
{
    struct {
        cake_sim_explore_options_t known;
        uint64_t later;
    } options = {.known = CAKE_SIM_EXPLORE_OPTIONS_INIT};
    cake_sim_explore_result_t result = {.ok = true};
    options.known.max_states = UINT64_MAX;
    assert_int_equal(cake_sim_explore(&options.known, &result), CAKE_EINVAL);
    assert_false(result.ok); /* what has not run has not passed */
    options.known.size = offsetof(cake_sim_explore_options_t, max_states);
    assert_int_equal(cake_sim_explore(&options.known, &result), 0);
    options.known.size = sizeof options;
    options.known.max_states = 100;
    assert_int_equal(cake_sim_explore(&options.known, &result), 0);
    options.later = 1;
    assert_int_equal(cake_sim_explore(&options.known, &result), CAKE_EINVAL);
}

static void faults_have_names(void **state)
{
    uint32_t faults;
    char text[512];
    assert_int_equal(cake_sim_faults_parse("loss,half-open,crash", &faults), 0);
    assert_int_equal(faults, CAKE_SIM_LOSS | CAKE_SIM_HALF_OPEN | CAKE_SIM_CRASH);
    cake_sim_faults_format(faults, text, sizeof text);
    assert_string_equal(text, "loss,half-open,crash");
    assert_int_equal(cake_sim_faults_parse("all", &faults), 0);
    assert_int_equal(faults, CAKE_SIM_ALL);
    assert_int_equal(cake_sim_faults_parse("none", &faults), 0);
    assert_int_equal(faults, CAKE_SIM_NOTHING);
    cake_sim_faults_format(faults, text, sizeof text);
    assert_string_equal(text, "none");
    assert_int_equal(cake_sim_faults_parse("loss,nonsense", &faults), CAKE_EPARSE);
    assert_int_equal(cake_sim_faults_parse("", &faults), CAKE_EPARSE);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(seeds_of_whole_runs_that_once_failed_pass),
        cmocka_unit_test(a_scan_that_another_voter_serves_passes),
        cmocka_unit_test(options_are_checked),
        cmocka_unit_test(options_of_older_and_newer_programs_are_understood),
        cmocka_unit_test(ranges_of_older_and_newer_programs_are_understood),
        cmocka_unit_test(cases_of_older_and_newer_programs_are_understood),
        cmocka_unit_test(faults_have_names),
        cmocka_unit_test(old_bugs_stay_away),
        cmocka_unit_test(sustained_load_passes),
        cmocka_unit_test(a_seed_gives_one_run),
        cmocka_unit_test(registers_are_used),
        cmocka_unit_test(repairs_pass),
        cmocka_unit_test(scenes_pass),
        cmocka_unit_test(failing_allocations_pass),
        cmocka_unit_test(small_and_large_clusters_pass),
        cmocka_unit_test(everything_at_once_passes),
        cmocka_unit_test(the_merging_workload_passes),
        cmocka_unit_test(seeds_pass),
    };
    if (getenv("CAKE_TEST_ONLY") != NULL)
        cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    signal(SIGABRT, say_seed);
    signal(SIGSEGV, say_seed);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
