/* Three nodes count visitors and keep their sessions, also while the network is cut in two. In the end each of them has
 * counted every visit. The simulator brings the network and its faults; on machines the calls are the same:
 * cc visitors.c $(pkg-config --cflags --libs datacake datacake-sim) */
#include <datacake/datacake.h>
#include <datacake/sim.h>
#include <stdio.h>

static cake_types_t *types[4]; /* by node */
static long long visits;

static int start(void *arg, cake_sim_t *sim, uint16_t id, cake_node_t *node, cake_store_t *store)
{
    (void)arg, (void)sim, (void)node;
    return cake_types_open(store, "site", NULL, &types[id]);
}

static void on_counted(const cake_result_t *result, int64_t visitors, void *arg)
{
    (void)visitors, (void)arg;
    visits += result->err == 0;
}

static void on_session(const cake_result_t *result, void *arg)
{
    (void)result, (void)arg;
}

/* Somebody visits one of the nodes. The session is over after half an hour. */
static void visit(void *arg, cake_sim_t *sim, uint16_t id, cake_node_t *node, cake_store_t *store)
{
    (void)node;
    cake_edit_t session = {.key = cake_key_u64(cake_sim_draw(sim)), .value = "a basket", .len = 8, .ttl_ms = 1800000};
    cake_counter_add_async(types[id], cake_key_str("visitors"), 1, CAKE_NONE, on_counted, arg);
    cake_store_write_async(store, "sessions", &session, 1, NULL, on_session, arg);
}

static void check(void *arg, cake_sim_t *sim)
{
    (void)arg;
    for (int id = 1; id <= 3; id++) {
        int64_t visitors = 0;
        if (cake_counter_get(types[id], cake_key_str("visitors"), &visitors) != 0 || visitors != visits)
            cake_sim_fail(sim, "visitors", "node %d has lost some", id);
    }
}

int main(void)
{
    cake_sim_workload_t site = {.size = sizeof site, .start = start, .step = visit, .check = check};
    cake_sim_options_t run = {
        .size = sizeof run, .workload = &site, .nodes = 3, .faults = CAKE_SIM_PARTITION, .force_faults = true};
    cake_sim_result_t result;
    if (cake_sim_run(1, &run, &result) != 0)
        return 1;
    printf("%lld visits: %s\n", visits, result.ok ? "each node has counted all" : result.violation);
    return result.ok && result.partitions > 0 ? 0 : 1;
}
