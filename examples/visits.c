/* Code of a program in simulated clusters: clients on all nodes count the visits of a page. The rule, that no visit is
 * missing once the faults are over, is broken by the second seed (docs/library/simulation.md says why).
 *
 *     cc visits.c $(pkg-config --cflags --libs datacake datacake-sim) */
#include <datacake/sim.h>
#include <string.h>

typedef struct client {
    cake_store_t *store;
    unsigned *counted;
} client_t;

static uint64_t visits_of(const cake_doc_t *doc)
{
    uint64_t visits = 0;
    if (doc != NULL)
        memcpy(&visits, cake_doc_value(doc).data, sizeof visits);
    return visits;
}

static void on_written(const cake_result_t *result, void *arg)
{
    *((client_t *)arg)->counted += result->err == 0;
}

static void on_read(const cake_result_t *result, void *arg)
{
    if (result->err != 0 && result->err != CAKE_ENOTFOUND)
        return;
    cake_doc_t *doc = result->err == 0 ? result->docs[0] : NULL;
    uint64_t visits = visits_of(doc) + 1;
    cake_store_put_async(((client_t *)arg)->store, "pages", cake_key_str("home"), &visits, sizeof visits, CAKE_QUORUM,
                         on_written, arg);
    cake_doc_free(doc);
}

/* A client counts a visit, on some node, while the faults go on. */
static void step(void *counted, cake_sim_t *sim, uint16_t node_id, cake_node_t *node, cake_store_t *store)
{
    static client_t clients[65]; /* by node id */
    clients[node_id] = (client_t){store, counted};
    cake_store_get_async(store, "pages", cake_key_str("home"), on_read, &clients[node_id]);
}

/* The rule, once everything is mended: no visit is missing. */
static void check(void *counted, cake_sim_t *sim)
{
    cake_doc_t *doc = NULL;
    cake_store_get(cake_sim_store(sim, 1), "pages", cake_key_str("home"), &doc);
    if (visits_of(doc) < *(unsigned *)counted)
        cake_sim_fail(sim, "visits", "%u of %u are left", (unsigned)visits_of(doc), *(unsigned *)counted);
    cake_doc_free(doc);
}

int main(void)
{
    unsigned counted;
    cake_sim_workload_t workload = {.size = sizeof workload, .arg = &counted, .step = step, .check = check};
    cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT;
    cake_sim_result_t result;
    options.workload = &workload;
    for (uint64_t seed = 1; seed <= 100; seed++) {
        counted = 0;
        if (cake_sim_run(seed, &options, &result) != 0)
            return 1;
        if (!result.ok) {
            printf("seed %u: %s\n", (unsigned)seed, result.violation);
            return 0;
        }
    }
    puts("no visit is missing"); /* as in a program that is right */
    return 1;
}
