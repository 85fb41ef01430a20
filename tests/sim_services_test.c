/* This test runs a program's own shard service in the simulator. The service counts the documents of a keyspace.
 * ctest: no-tsan sim: one thread */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdlib.h>
#include <string.h>

#include <datacake/services.h>
#include <datacake/sim.h>

#define KEYS 20u

/* ---- The service ------------------------------------------------------------------------------------------------- */

typedef struct {
    bool counts_twice; /* This is the bug: the state counts a document again when the document is overwritten. */
    bool has_key[KEYS];
    uint8_t count;
} tally_t;

static int open_tally(void *counts_twice, uint32_t shard, void **state, cake_shard_output_t *out)
{
    tally_t *tally = *state = calloc(1, sizeof *tally);
    if (tally == NULL)
        return CAKE_ENOMEM;
    tally->counts_twice = *(bool *)counts_twice;
    return 0;
}

static int apply(void *state, const cake_change_t *const *changes, size_t count, cake_slice_t position,
                 cake_shard_output_t *out)
{
    tally_t *tally = state;
    for (size_t i = 0; i < count; i++) {
        bool *has_key = &tally->has_key[*(const uint8_t *)changes[i]->key.data];
        tally->count += tally->counts_twice || !*has_key;
        *has_key = true;
    }
    return 0;
}

static int query(void *tally, cake_slice_t request, cake_shard_output_t *out)
{
    return cake_shard_write(out, &((tally_t *)tally)->count, 1);
}

/* ---- The workload ------------------------------------------------------------------------------------------------ */

typedef struct {
    bool counts_twice;
    bool is_acknowledged[KEYS];
    unsigned complete_calls;
} run_t;

static int start(void *arg, cake_sim_t *sim, uint16_t node_id, cake_node_t *node, cake_store_t *store)
{
    const cake_shard_service_t service = {
        sizeof service, "tally",        "docs",        .open = open_tally,
        .apply = apply, .query = query, .close = free, .arg = &((run_t *)arg)->counts_twice};
    return cake_shard_service_add(store, &service);
}

static void on_written(const cake_result_t *result, void *is_acknowledged)
{
    *(bool *)is_acknowledged |= result->err == 0;
}

static void step(void *arg, cake_sim_t *sim, uint16_t node_id, cake_node_t *node, cake_store_t *store)
{
    const uint8_t key = (uint8_t)(cake_sim_draw(sim) % KEYS);
    (void)cake_store_put_async(store, "docs", cake_key_bytes(&key, 1), "", 0, CAKE_QUORUM, on_written,
                               &((run_t *)arg)->is_acknowledged[key]);
}

static void add_up(int err, const char *message, const cake_shard_answer_t *const *answers, size_t count, void *sum)
{
    for (size_t i = 0; err == 0 && i < count; i++)
        *(unsigned *)sum += *(const uint8_t *)answers[i]->body.data;
}

static void check(void *arg, cake_sim_t *sim)
{
    run_t *run = arg;
    const cake_shard_call_t call = {sizeof call, "tally", "docs", .level = CAKE_QUORUM};
    unsigned acknowledged = 0, sum = 0;
    for (unsigned key = 0; key < KEYS; key++)
        acknowledged += run->is_acknowledged[key];
    const int err = cake_shard_call(cake_sim_store(sim, 1), &call, add_up, &sum);
    if (err != 0 || sum < acknowledged || sum > KEYS)
        cake_sim_fail(sim, "tally", "the call has counted %u of %u documents: %s", sum, acknowledged,
                      cake_strerror(err));
    run->complete_calls += acknowledged > 0;
}

static cake_sim_result_t simulate(uint64_t seed, run_t *run)
{
    const cake_sim_workload_t workload = {
        .size = sizeof workload, .arg = run, .start = start, .step = step, .check = check, .sharded_keyspace = "docs"};
    cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT;
    cake_sim_result_t result;
    options.workload = &workload;
    options.faults = CAKE_SIM_ALL & ~CAKE_SIM_DISK_LOSS; /* A lost disk may lose acknowledged documents. */
    options.seconds = 30;
    memset(run->is_acknowledged, 0, sizeof run->is_acknowledged);
    assert_int_equal(cake_sim_run(seed, &options, &result), 0);
    return result;
}

static void a_correct_service_passes(void **state)
{
    run_t run = {0};
    for (uint64_t seed = 1; seed <= 12; seed++) {
        const cake_sim_result_t result = simulate(seed, &run);
        if (!result.ok)
            fail_msg("seed %u: %s", (unsigned)seed, result.violation);
    }
    assert_true(run.complete_calls > 6);
}

static void the_simulator_finds_a_document_that_counts_twice(void **state)
{
    run_t run = {.counts_twice = true};
    bool is_found = false;
    for (uint64_t seed = 1; seed <= 12 && !is_found; seed++) {
        const cake_sim_result_t result = simulate(seed, &run);
        is_found = !result.ok && strstr(result.violation, "the call has counted") != NULL;
    }
    assert_true(is_found);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_correct_service_passes),
        cmocka_unit_test(the_simulator_finds_a_document_that_counts_twice),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
