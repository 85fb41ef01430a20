/* These tests run Raft groups in the simulator, with a program's own state machine and with the built-in workload.
 * ctest: no-tsan sim: one thread */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdlib.h>
#include <string.h>

#include <datacake/sim.h>

/* ---- A program's own state machine ------------------------------------------------------------------------------- */

typedef struct tally {
    uint64_t acknowledged;
    int live_states;
    int checks;
} tally_t;

typedef struct counter {
    tally_t *tally;
    uint64_t value;
} counter_t;

static int counter_create(void *arg, const char *group, void **state)
{
    counter_t *counter = calloc(1, sizeof *counter);
    if (counter == NULL)
        return CAKE_ENOMEM;
    counter->tally = arg;
    counter->tally->live_states++;
    *state = counter;
    return 0;
}

static void counter_destroy(void *state)
{
    ((counter_t *)state)->tally->live_states--;
    free(state);
}

static int counter_apply(void *state, const cake_entry_t *entry, cake_output_t *result)
{
    ((counter_t *)state)->value++;
    return 0;
}

static int counter_save(void *state, cake_output_t *output)
{
    return cake_output_write(output, &((counter_t *)state)->value, sizeof(uint64_t));
}

static int counter_query(void *state, cake_slice_t query, cake_output_t *result)
{
    return counter_save(state, result);
}

static int counter_load(void *state, cake_input_t *input)
{
    return cake_input_read(input, &((counter_t *)state)->value, sizeof(uint64_t));
}

static int counter_load_nothing(void *state, cake_input_t *input)
{
    return counter_load(&(counter_t){0}, input);
}

static cake_group_t *open_counter(cake_sim_t *sim, uint16_t node_id)
{
    cake_group_t *group = NULL;
    assert_int_equal(cake_group_open(cake_sim_groups(sim, node_id), "visits", "counter", NULL, &group), 0);
    return group;
}

static int start_node(void *tally, cake_sim_t *sim, uint16_t node_id, cake_node_t *node, cake_store_t *store)
{
    assert_non_null(open_counter(sim, node_id));
    assert_null(cake_sim_groups(sim, 0));
    assert_null(cake_sim_groups(sim, 4));
    return 0;
}

static void on_incremented(int err, cake_slice_t result, void *tally)
{
    ((tally_t *)tally)->acknowledged += err == 0;
}

static void increment(void *tally, cake_sim_t *sim, uint16_t node_id, cake_node_t *node, cake_store_t *store)
{
    static const char command[500];
    (void)cake_group_submit_async(open_counter(sim, node_id), command, sizeof command, on_incremented, tally);
}

static void check_total(void *arg, cake_sim_t *sim)
{
    tally_t *tally = arg;
    cake_doc_t *doc = NULL;
    uint64_t value;
    assert_int_equal(cake_group_query(open_counter(sim, 1), "", 0, &doc), 0);
    memcpy(&value, cake_doc_value(doc).data, sizeof value);
    cake_doc_free(doc);
    tally->checks++;
    if (value < tally->acknowledged)
        cake_sim_fail(sim, "total", "increments are missing");
}

static int run_counter(uint64_t seed, int (*load)(void *, cake_input_t *), cake_sim_result_t *result)
{
    tally_t tally = {0};
    const cake_machine_t machine = {.size = sizeof machine,
                                    .kind = "counter",
                                    .arg = &tally,
                                    .create = counter_create,
                                    .destroy = counter_destroy,
                                    .apply = counter_apply,
                                    .query = counter_query,
                                    .save = counter_save,
                                    .load = load};
    const cake_sim_workload_t workload = {.size = sizeof workload,
                                          .arg = &tally,
                                          .start = start_node,
                                          .step = increment,
                                          .check = check_total,
                                          .machines = (const cake_machine_t *[]){&machine},
                                          .machine_count = 1};
    const cake_sim_options_t options = {.size = sizeof options,
                                        .workload = &workload,
                                        .nodes = 3,
                                        .storage = CAKE_SIM_STORAGE_MEMORY,
                                        .faults = CAKE_SIM_CRASH,
                                        .force_faults = true};
    const int err = cake_sim_run(seed, &options, result);
    assert_int_equal(tally.live_states, 0);
    assert_true(!result->ok || (tally.checks == 1 && tally.acknowledged > 0));
    return err;
}

static void a_machine_survives_crashes_without_leaking(void **state)
{
    cake_sim_result_t result;
    assert_int_equal(run_counter(1, counter_load, &result), 0);
    assert_string_equal(result.violation, "");
    assert_true(result.crashes > 0);
}

static void a_machine_that_ignores_its_snapshot_is_detected(void **state)
{
    cake_sim_result_t result = {.ok = true};
    for (uint64_t seed = 1; seed <= 20 && result.ok; seed++)
        assert_int_equal(run_counter(seed, counter_load_nothing, &result), 0);
    assert_non_null(strstr(result.violation, "increments are missing"));
}

static void a_machine_without_a_required_callback_is_rejected(void **state)
{
    cake_sim_result_t result;
    assert_int_equal(run_counter(1, NULL, &result), CAKE_EINVAL);
}

/* ---- The built-in workload --------------------------------------------------------------------------------------- */

static int report_failure(void *faults, const cake_sim_result_t *result)
{
    if (!result->ok)
        print_error("%s\nreplay: datacake sim --workload groups --faults %s --seed %llu\n", result->violation,
                    (const char *)faults, (unsigned long long)result->seed);
    return 0;
}

static void run_seeds(uint64_t from, uint64_t count, const char *faults)
{
    char names[32];
    snprintf(names, sizeof names, "%s", faults);
    const cake_sim_range_t range = {
        .size = sizeof range, .from = from, .count = count, .done = report_failure, .arg = names};
    cake_sim_options_t options = {.size = sizeof options,
                                  .workload = cake_sim_group_workload(),
                                  .seconds = 30,
                                  .storage = CAKE_SIM_STORAGE_MEMORY};
    assert_int_equal(cake_sim_faults_parse(faults, &options.faults), 0);
    assert_int_equal(cake_sim_run_range(&range, &options), 0);
}

/* Seed 20 runs twice, which checks that the run is deterministic. */
static void groups_are_linearizable_under_all_faults(void **state)
{
    run_seeds(17, 4, "all");
    run_seeds(1, 4, "all,alloc");
}

/* These seeds have exposed bugs of the simulator. The tests in src/group script the bugs that seeds found in groups. */
static void seeds_that_raised_false_alarms_pass(void **state)
{
    run_seeds(50017788, 1, "all,alloc"); /* A short timeout of the registers delayed the creation of a group. */
    run_seeds(50013474, 1, "all,alloc"); /* The simulator gave the registers a timeout below one round trip. */
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_machine_survives_crashes_without_leaking),
        cmocka_unit_test(a_machine_that_ignores_its_snapshot_is_detected),
        cmocka_unit_test(a_machine_without_a_required_callback_is_rejected),
        cmocka_unit_test(groups_are_linearizable_under_all_faults),
        cmocka_unit_test(seeds_that_raised_false_alarms_pass),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
