/* What merges beside what the last writer wins, on three nodes with memory storage in this process: puts of documents
 * of 8 bytes, additions to counters, fields of a map and members of a set, with keys of 18 characters, in turns.
 * Columns: operations a second, µs of processor for each (of all nodes and the writers), and the ratio of that to the
 * puts.
 *
 *   bench-types [seconds per row and turn] */
#include <stdint.h>
#include <string.h>

#include <datacake/datacake.h>

#include "bench.h"

#define NODES    3
#define WRITERS  256u
#define TURNS    3
#define START_MS 30000u
#define OLD_RUNS 1000

typedef enum kind {
    PUTS,
    ONE_COUNTER,
    SHARED_COUNTER,
    OLD_COUNTER,
    MANY_COUNTERS,
    MORE_COUNTERS,
    FIELDS,
    MEMBERS,
    SCORES,
    KINDS
} kind_t;

static const struct {
    const char *name;
    uint64_t keys;
    int writing; /* nodes */
} kinds[KINDS] = {{"puts, 50,000 keys", 50000},
                  {"additions, one counter", 1},
                  {"additions, one counter, on three nodes", 1, NODES},
                  {"additions, one counter, after 1,000 runs", 1},
                  {"additions, 50,000 counters", 50000},
                  {"additions, 200,000 counters", 200000},
                  {"fields, 50,000 of one map", 50000},
                  {"members, 50,000 of one set", 50000},
                  {"scores, 50,000 of one sorted set", 50000}};

typedef struct load {
    cake_store_t *store;
    cake_types_t *types;
    cake_env_t *env;
    kind_t kind;
    uint64_t key, done; /* only the loop changes them */
    uint64_t added;     /* by all, to the counter that all nodes change */
    uint32_t running;
    double until;
    cake_gate_t gate;
} load_t;

static void next(load_t *load);

static void on_done(load_t *load, int err)
{
    check(err, kinds[load->kind].name);
    load->done++;
    if (seconds() < load->until)
        next(load);
    else if (--load->running == 0)
        load->env->ops->gate_open(load->env, &load->gate);
}

static void on_put(const cake_result_t *result, void *arg)
{
    on_done(arg, result->err);
}

static void on_added(const cake_result_t *result, int64_t value, void *arg)
{
    (void)value;
    on_done(arg, result->err);
}

static void next(load_t *load)
{
    char text[32];
    int len = snprintf(text, sizeof text, load->kind == OLD_COUNTER ? "past/%06u/visits" : "page/%06u/visits",
                       (unsigned)(load->key++ % kinds[load->kind].keys));
    cake_key_t key = cake_key_bytes(text, (size_t)len);
    const cake_key_t one = cake_key_str("one");
    const cake_edit_t field = {.key = key, .value = &load->key, .len = sizeof load->key}, member = {.key = key};
    const double score = (double)(load->key * 7919 % 100003);
    const cake_edit_t scored = {.key = key, .value = &score, .len = sizeof score};
    if (load->kind == SCORES)
        check(cake_sorted_write_async(load->types, one, &scored, 1, NULL, on_put, load), "score");
    else if (load->kind == FIELDS)
        check(cake_map_write_async(load->types, one, &field, 1, NULL, on_put, load), "field");
    else if (load->kind == MEMBERS)
        check(cake_set_write_async(load->types, one, &member, 1, NULL, on_put, load), "member");
    else if (load->kind == PUTS)
        check(cake_store_put_async(load->store, "puts", key, &load->key, sizeof load->key, CAKE_NONE, on_put, load),
              "put");
    else
        check(cake_counter_add_async(load->types, key, 1, CAKE_NONE, on_added, load), "add");
}

static void begin(void *arg)
{
    load_t *load = arg;
    for (load->running = 0; load->running < WRITERS; load->running++)
        next(load);
}

static void measure(load_t loads[NODES], kind_t kind, double length, double *rate, double *cpu_us)
{
    cake_post_t posts[NODES];
    double began = seconds(), cpu = cpu_seconds(), done = 0;
    int writing = kinds[kind].writing != 0 ? kinds[kind].writing : 1;
    for (int i = 0; i < writing; i++) {
        load_t *load = &loads[i];
        load->kind = kind;
        load->done = 0;
        load->until = began + length;
        load->env->ops->gate_init(load->env, &load->gate);
        posts[i] = (cake_post_t){.fn = begin, .arg = load};
        load->env->ops->post(load->env, &posts[i]);
    }
    for (int i = 0; i < writing; i++) {
        loads[i].env->ops->gate_wait(loads[i].env, &loads[i].gate);
        loads[i].env->ops->gate_destroy(loads[i].env, &loads[i].gate);
        done += (double)loads[i].done;
    }
    for (int i = 0; i < writing; i++)
        check(cake_store_sync(loads[i].store), "sync"); /* the others' share of the work */
    loads[0].added += kinds[kind].keys == 1 && kind != OLD_COUNTER ? (uint64_t)done : 0;
    *rate += done / (seconds() - began) / TURNS;
    *cpu_us += (cpu_seconds() - cpu) * 1e6 / done / TURNS;
}

/* Nothing that was added to the first counter is missing anywhere. */
static void check_sum(const load_t loads[NODES])
{
    int64_t least = INT64_MAX, most = 0;
    for (int i = 0; i < NODES; i++) {
        int64_t value;
        check(cake_counter_get(loads[i].types, cake_key_str("page/000000/visits"), &value), "counter");
        least = value < least ? value : least;
        most = value > most ? value : most;
    }
    check(least == most && most >= (int64_t)loads[0].added ? 0 : CAKE_EINTERNAL, "the sum on each node");
}

static void make_old_counter(cake_store_t *store)
{
    for (int i = 0; i < OLD_RUNS; i++) {
        cake_types_t *types;
        check(cake_types_open(store, "counters", NULL, &types), "types");
        check(cake_counter_add(types, cake_key_str("past/000000/visits"), 1, CAKE_NONE, NULL), "add");
        check(cake_types_close(types), "types");
    }
}

int main(int argc, char **argv)
{
    double length = argc > 1 ? atof(argv[1]) : 1, rates[KINDS] = {0}, cpu_us[KINDS] = {0};
    cake_node_t *nodes[NODES];
    cake_store_t *stores[NODES];
    const uint16_t ids[NODES] = {1, 2, 3};
    load_t loads[NODES] = {0};
    for (int i = 0; i < NODES; i++) {
        cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
        cake_storage_t *storage;
        const char *seed = i == 0 ? NULL : cake_node_address(nodes[0]);
        config.node_id = ids[i];
        config.listen_addr = "127.0.0.1:0";
        config.seeds = &seed;
        config.seed_count = i > 0;
        check(cake_node_start(&config, &nodes[i]), "node");
        check(cake_memory_open(&storage), "storage");
        check(cake_store_open(nodes[i], storage, NULL, &stores[i]), "store");
    }
    check(cake_store_wait_for(stores[0], ids, NODES, START_MS), "waiting for the replicas");
    make_old_counter(stores[0]);
    for (int i = 0; i < NODES; i++) {
        loads[i].store = stores[i];
        loads[i].env = cake_node_env(nodes[i]);
        check(cake_types_open(stores[i], "counters", NULL, &loads[i].types), "types");
    }
    uint64_t size; /* so that its order is kept up to date */
    check(cake_sorted_size(loads[0].types, cake_key_str("one"), &size), "size");
    for (int turn = 0; turn < TURNS; turn++) {
        for (int kind = 0; kind < KINDS; kind++)
            measure(loads, (kind_t)kind, length, &rates[kind], &cpu_us[kind]);
    }
    check_sum(loads);
    for (int kind = 0; kind < KINDS; kind++)
        printf("%-42s %9.0f/s %6.2f µs %5.2f\n", kinds[kind].name, rates[kind], cpu_us[kind],
               cpu_us[kind] / cpu_us[PUTS]);
    for (int i = NODES - 1; i >= 0; i--)
        check(cake_node_stop(nodes[i]), "stop");
    return 0;
}
