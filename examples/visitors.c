/* Three nodes count visitors and keep their sessions, while the network is cut in two. Once it is healed, each of them
 * has counted every visit. The simulator brings the network; on machines the calls are the same:
 * cc visitors.c $(pkg-config --cflags --libs datacake datacake-sim) */
#include <datacake/datacake.h>
#include <datacake/sim.h>

static void visit(void *arg, cake_sim_t *sim)
{
    cake_types_t *site[4]; /* by node; they end with it */
    int64_t *visitors = arg;
    int err = 0;
    for (uint16_t id = 1; id <= 3 && err == 0; id++)
        err = cake_types_open(cake_sim_store(sim, id), "site", NULL, &site[id]);
    cake_sim_cut_off(sim, 3, true);
    for (int i = 0; i < 300 && err == 0; i++) {
        cake_edit_t session = {.key = cake_key_u64(i), .value = "a basket", .len = 8, .ttl_ms = 30 * 60 * 1000};
        err = cake_store_write(cake_sim_store(sim, 1 + i % 3), "sessions", &session, 1, NULL, NULL);
        if (err == 0)
            err = cake_counter_add(site[1 + i % 3], cake_key_str("visitors"), 1, CAKE_NONE, NULL);
    }
    cake_sim_cut_off(sim, 3, false);
    for (uint16_t id = 1; id <= 3 && err == 0; id++)
        if ((err = cake_store_sync(cake_sim_store(sim, id))) == 0)
            err = cake_counter_get(site[id], cake_key_str("visitors"), &visitors[id]);
    if (err != 0)
        cake_sim_fail(sim, "visitors", "%s", cake_strerror(err));
}

int main(void)
{
    int64_t counted[4] = {0}; /* by node */
    cake_sim_workload_t work = {.size = sizeof work, .arg = counted, .check = visit};
    cake_sim_options_t options = {.size = sizeof options, .workload = &work, .nodes = 3, .faults = CAKE_SIM_NOTHING};
    cake_sim_result_t result = {0};
    if (cake_sim_run(1, &options, &result) != 0 || !result.ok)
        fprintf(stderr, "failed: %s\n", result.violation);
    printf("300 visits; the nodes have counted %d, %d and %d\n", (int)counted[1], (int)counted[2], (int)counted[3]);
    return result.ok && counted[1] == 300 && counted[2] == 300 && counted[3] == 300 ? 0 : 1;
}
