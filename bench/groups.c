/* This benchmark measures groups whose state machine counts commands. Each writer has one command of 16 bytes in
 * flight, and sends each command to a random group.
 *
 *   bench-groups
 *       Runs three nodes in this process, in memory, to show the cost of the protocol alone.
 *   bench-groups memory|sqlite|lmdb DIR SNAPSHOT_AFTER_BYTES NODE_ID [SEED]
 *       Runs one of three nodes for bench/scripts/bench-groups. The node prints "listening ADDRESS" and "ready".
 *
 * A node stops gracefully on SIGTERM or at the end of its input. It prints one line for each of these commands:
 *
 *   open COUNT             Opens that many groups, and submits a command to each group.
 *   stats                  Prints the node's metrics as JSON.
 *   memory                 Prints the resident bytes, and the allocated bytes without SQLite's caches.
 *   inflate BYTES          Adds that many bytes to the node's next snapshot.
 *   put - WRITERS SECONDS  Prints "row datacake 3 - put - WRITERS WRITES/S CPU_US DONE FAILED LONGEST_GAP_MS". */
#include <inttypes.h>
#include <semaphore.h>
#include <signal.h>
#include <sqlite3.h>
#include <stdatomic.h>
#include <unistd.h>

#include <datacake/group.h>

#include "register_nodes.h"

#define GROUPS_MAX       10000u
#define COMMAND_BYTES    16u
#define CONCURRENT_OPENS 256u

typedef struct {
    cake_node_t *node;
    cake_registers_t *registers;
    cake_groups_t *groups;
} bench_node_t;

static struct {
    bench_node_t local;
    cake_group_t *handles[GROUPS_MAX];
    unsigned group_count;
    unsigned writers;
    unsigned random_state;
    uint64_t done, failed;
    double end_s, last_done_s, longest_gap_s;
    /* The event loop posts this semaphore when a writer or the first command of a group has finished. */
    sem_t finished;
    _Atomic uint64_t next_padding_bytes;
    atomic_uint inflated_snapshots;
} run;

static const char command[COMMAND_BYTES];

/* ---- The state machine ------------------------------------------------------------------------------------------- */

static int counter_create(void *arg, const char *group, void **state)
{
    *state = calloc(1, sizeof(uint64_t));
    return *state == NULL ? CAKE_ENOMEM : 0;
}

static int counter_query(void *state, cake_slice_t query, cake_output_t *result)
{
    return cake_output_write(result, state, sizeof(uint64_t));
}

static int counter_apply(void *state, const cake_entry_t *entry, cake_output_t *result)
{
    ++*(uint64_t *)state;
    return cake_output_write(result, state, sizeof(uint64_t));
}

static int counter_freeze(void *state, void **view)
{
    const int err = counter_create(NULL, NULL, view);
    if (err == 0)
        memcpy(*view, state, sizeof(uint64_t));
    return err;
}

static int counter_save(void *view, cake_output_t *snapshot)
{
    const uint64_t padding_bytes = atomic_exchange(&run.next_padding_bytes, 0);
    int err = cake_output_write(snapshot, view, sizeof(uint64_t));
    if (padding_bytes == 0)
        return err;
    uint8_t padding[1u << 16];
    for (unsigned i = 0, seed = 1; i < sizeof padding; i++)
        padding[i] = (uint8_t)rand_r(&seed);
    for (uint64_t written = 0; err == 0 && written < padding_bytes; written += sizeof padding)
        err = cake_output_write(snapshot, padding, sizeof padding);
    check(err, "a large snapshot");
    run.inflated_snapshots++;
    return 0;
}

static int counter_load(void *state, cake_input_t *snapshot)
{
    uint8_t padding[1u << 16];
    int err = cake_input_read(snapshot, state, sizeof(uint64_t));
    while (err == 0 && cake_input_left(snapshot) > 0)
        err = cake_input_read(snapshot, padding, sizeof padding);
    return err;
}

static const cake_machine_t counter = {.size = sizeof counter,
                                       .kind = "counter",
                                       .create = counter_create,
                                       .destroy = free,
                                       .apply = counter_apply,
                                       .query = counter_query,
                                       .save = counter_save,
                                       .load = counter_load,
                                       .freeze = counter_freeze,
                                       .release = free,
                                       .is_nonblocking = true};

/* ---- Nodes and groups -------------------------------------------------------------------------------------------- */

/* Starts a node whose files are in the working directory. */
static bench_node_t node_start(const char *kind, uint64_t snapshot_after_bytes, uint16_t id, const char *seed)
{
    static const cake_machine_t *const machines[] = {&counter};
    bench_node_t started;
    started.node = start_node(kind, "registers", id, seed, &started.registers);
    const cake_groups_options_t options = {.size = sizeof options,
                                           .registers = started.registers,
                                           .wal = open_group_storage(kind, "wal"),
                                           .snapshots = open_group_storage(kind, "snapshots"),
                                           .machines = machines,
                                           .machine_count = 1,
                                           .snapshot_after_bytes = snapshot_after_bytes};
    check(cake_groups_open(started.node, &options, &started.groups), "groups");
    return started;
}

static void on_first_command(int err, cake_slice_t result, void *arg)
{
    check(err, "the first command of a group");
    sem_post(&run.finished);
}

static void groups_open(unsigned count)
{
    const cake_group_options_t options = {.size = sizeof options, .min_replicas = 3};
    check(count > GROUPS_MAX ? CAKE_EINVAL : 0, "the number of groups");
    for (unsigned pending = 0; run.group_count < count || pending > 0; pending--) {
        for (; run.group_count < count && pending < CONCURRENT_OPENS; pending++) {
            char name[32];
            cake_group_t **group = &run.handles[run.group_count++];
            snprintf(name, sizeof name, "group-%u", run.group_count);
            check(cake_group_open(run.local.groups, name, counter.kind, &options, group), "a group");
            check(cake_group_submit_async(*group, command, sizeof command, on_first_command, NULL), "a command");
        }
        sem_wait(&run.finished);
    }
}

static void stats_print(void)
{
    cake_groups_stats_t stats = CAKE_GROUPS_STATS_INIT;
    check(cake_groups_stats(run.local.groups, &stats), "the metrics");
    printf("{\"replicas\": %" PRIu64 ", \"leaders\": %" PRIu64 ", \"leaderless\": %" PRIu64
           ", \"messages_sent\": %" PRIu64 ", \"inflated_snapshots\": %u}\n",
           stats.replicas, stats.leaders, stats.leaderless, stats.messages_sent, atomic_load(&run.inflated_snapshots));
}

static void memory_print(void)
{
    const struct mallinfo2 heap = mallinfo2();
    printf("%.0f %zu\n", memory_bytes(), heap.uordblks + heap.hblkhd - (size_t)sqlite3_memory_used());
}

/* ---- Writers ----------------------------------------------------------------------------------------------------- */

static void writer_submit(void);

static void on_command(int err, cake_slice_t result, void *arg)
{
    const double now_s = seconds();
    ++*(err == 0 ? &run.done : &run.failed);
    if (now_s - run.last_done_s > run.longest_gap_s)
        run.longest_gap_s = now_s - run.last_done_s;
    if (err == 0)
        run.last_done_s = now_s;
    if (now_s < run.end_s)
        writer_submit();
    else
        sem_post(&run.finished);
}

static void writer_submit(void)
{
    cake_group_t *group = run.handles[(unsigned)rand_r(&run.random_state) % run.group_count];
    check(cake_group_submit_async(group, command, sizeof command, on_command, NULL), "a command");
}

static void writers_start(void *arg)
{
    for (unsigned i = 0; i < run.writers; i++)
        writer_submit();
}

static void writers_measure(unsigned writers, double length_s)
{
    cake_env_t *env = cake_node_env(run.local.node);
    cake_post_t post = {.fn = writers_start};
    const double began_s = seconds(), began_cpu_s = cpu_seconds();
    check(writers == 0 || run.group_count == 0 ? CAKE_EINVAL : 0, "the number of writers or groups");
    run.writers = writers;
    run.done = run.failed = 0;
    run.longest_gap_s = 0;
    run.last_done_s = began_s;
    run.end_s = began_s + length_s;
    env->ops->post(env, &post);
    for (unsigned i = 0; i < writers; i++)
        sem_wait(&run.finished);
    printf("row datacake 3 - put - %u %.0f %.2f %" PRIu64 " %" PRIu64 " %.1f\n", writers,
           (double)run.done / (seconds() - began_s),
           (cpu_seconds() - began_cpu_s) * 1e6 / (double)(run.done + run.failed), run.done, run.failed,
           run.longest_gap_s * 1e3);
}

/* ---- The program ------------------------------------------------------------------------------------------------- */

static int run_in_one_process(void)
{
    run.local = node_start("memory", 0, 1, NULL);
    cake_node_t *nodes[3] = {run.local.node};
    for (uint16_t id = 2; id <= 3; id++)
        nodes[id - 1] = node_start("memory", 0, id, cake_node_address(nodes[0])).node;
    form_acceptors(run.local.node, run.local.registers);
    for (unsigned count = 1; count <= 1000; count *= 1000) {
        printf("# groups: %u; columns: system nodes op writers writes/s CPU_us done failed longest_gap_ms\n", count);
        groups_open(count);
        for (unsigned writers = 1; writers <= 256; writers *= 16)
            writers_measure(writers, 1);
    }
    for (int i = 0; i < 3; i++)
        cake_node_stop(nodes[i]);
    return 0;
}

static void line_execute(const char *line)
{
    char number[24], length[24];
    if (sscanf(line, "put - %23s %23s", number, length) == 2) {
        writers_measure((unsigned)strtoul(number, NULL, 10), strtod(length, NULL));
    } else if (sscanf(line, "open %23s", number) == 1) {
        groups_open((unsigned)strtoul(number, NULL, 10));
        puts("ok");
    } else if (sscanf(line, "inflate %23s", number) == 1) {
        run.next_padding_bytes = strtoull(number, NULL, 10);
        puts("ok");
    } else if (strcmp(line, "memory\n") == 0) {
        memory_print();
    } else {
        check(strcmp(line, "stats\n") == 0 ? 0 : CAKE_EINVAL, line);
        stats_print();
    }
}

/* Closing the input makes the main thread leave its loop. */
static void on_sigterm(int number)
{
    close(STDIN_FILENO);
}

int main(int argc, char **argv)
{
    setvbuf(stdout, NULL, _IOLBF, 0);
    sem_init(&run.finished, 0, 0);
    if (argc == 1)
        return run_in_one_process();
    check(argc < 5 || chdir(argv[2]) != 0 ? CAKE_EINVAL : 0, "see the usage in bench/groups.c");
    signal(SIGTERM, on_sigterm);
    run.local = node_start(argv[1], strtoull(argv[3], NULL, 10), (uint16_t)strtoul(argv[4], NULL, 10), argv[5]);
    printf("listening %s\n", cake_node_address(run.local.node));
    if (cake_node_id(run.local.node) == 1)
        form_acceptors(run.local.node, run.local.registers);
    puts("ready");
    for (char line[128]; fgets(line, sizeof line, stdin) != NULL;)
        line_execute(line);
    return cake_node_stop(run.local.node);
}
