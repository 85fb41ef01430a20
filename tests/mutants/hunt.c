/* hunt FROM COUNT [NAME FILE [SECONDS]]: runs seeds until one fails, and prints their number, their CPU time, and what
 * failed. run.sh builds this program with a mutant, whose NAME and FILE select the options of the seeds (`aims`).
 * A crash counts as caught, too, and so does a seed that does not end. The search ends after SECONDS of CPU time.
 *
 * hunt explore STATES: explores every interleaving of a small case instead, and prints after how many states something
 * failed. */
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#include <datacake/sim.h>

#define SEED_SECONDS_MAX 120 /* of CPU time; most seeds take a tenth of a second */

static uint64_t seeds, running_seed;

/* ---- Shapes: options that make rare cases likely, or runs cheap ---- */

#define SHAPES_MAX  24
#define BUSY_NET    (CAKE_SIM_DELAY | CAKE_SIM_PARTITION | CAKE_SIM_CRASH)
#define ALL_FAULTS  (CAKE_SIM_ALL | CAKE_SIM_ALLOC)
#define NO_SCENES   (CAKE_SIM_ALL & ~CAKE_SIM_SCENES)
#define FORCE(bits) .faults = (bits), .force_faults = true
#define SMALL       .nodes = 3, .seconds = 20, .no_registers = true /* Such a run costs a quarter of a default run. */
#define GROUPS      .seconds = 30, .storage = CAKE_SIM_STORAGE_MEMORY

typedef struct {
    cake_sim_options_t options;
    const cake_sim_workload_t *(*workload)(void); /* NULL selects the workload of the store. */
} shape_t;

static const shape_t defaults = {{0}};
static const shape_t small = {{SMALL, .faults = NO_SCENES, .storage = CAKE_SIM_STORAGE_MEMORY}};
static const shape_t disk_errors = {{SMALL, FORCE(CAKE_SIM_DISK_ERROR)}};
static const shape_t resets = {{SMALL, FORCE(CAKE_SIM_RESET | CAKE_SIM_CONNECT | CAKE_SIM_DELAY | CAKE_SIM_CRASH)}};
static const shape_t restarts = {{SMALL, .keyspaces = 1, FORCE(CAKE_SIM_CRASH | CAKE_SIM_STOP | CAKE_SIM_PARTITION)}};
static const shape_t sqlite = {
    {SMALL, FORCE(CAKE_SIM_DISK_ERROR | CAKE_SIM_CRASH), .storage = CAKE_SIM_STORAGE_SQLITE}};
/* Writes to the same key often meet in one batch. */
static const shape_t hot_keys = {{SMALL, .keys = 2, .keyspaces = 1, FORCE(CAKE_SIM_LANE | CAKE_SIM_DELAY)}};
static const shape_t repairs = {{FORCE(CAKE_SIM_FORGET | CAKE_SIM_CRASH | CAKE_SIM_PARTITION | CAKE_SIM_LOSS)}};
/* Nodes join while others are down. */
static const shape_t joins = {{.nodes = 3, .writes = 300, FORCE(BUSY_NET | CAKE_SIM_JOIN)}};
/* New nodes outvote the only one that has all data, and take long to receive it. */
static const shape_t slow_joins = {{.nodes = 1,
                                    .writes = 1000,
                                    .keys = 400,
                                    .keyspaces = 4,
                                    .seconds = 20,
                                    FORCE(BUSY_NET | CAKE_SIM_SLOW | CAKE_SIM_JOIN)}};
/* Many keyspaces have few keys, so that tombstones can soon be dropped. */
static const shape_t purges = {
    {.nodes = 3, .writes = 200, .keys = 4, .keyspaces = 16, FORCE(BUSY_NET | CAKE_SIM_LANE)}};
/* Nodes are replaced, some of them while they are paused. */
static const shape_t replacements = {{FORCE(CAKE_SIM_DISK_LOSS | CAKE_SIM_PAUSE | CAKE_SIM_DELAY)}};
/* Nothing is lost for good, so a model says exactly what a read may return (sim/workloads/kinds.h). */
static const shape_t clocks = {{.nodes = 3, FORCE(BUSY_NET | CAKE_SIM_CLOCK)}};

/* These shapes stage large events, one after the other (sim/workloads/scenes.h). */
#define SCENES(bits) .no_registers = true, FORCE(CAKE_SIM_SCENES | (bits))
static const shape_t few_seeds = {{SCENES(CAKE_SIM_CRASH | CAKE_SIM_PARTITION | CAKE_SIM_DISK_LOSS | CAKE_SIM_FORGET |
                                          CAKE_SIM_SEEDS | CAKE_SIM_DUPLICATE_ID)}};
static const shape_t long_cuts = {
    {.nodes = 5, SCENES(CAKE_SIM_CRASH | CAKE_SIM_PARTITION | CAKE_SIM_SEEDS | CAKE_SIM_LONG)}};
static const shape_t lost_disks = {{.nodes = 5, SCENES(CAKE_SIM_DISK_LOSS)}};
static const shape_t many_keyspaces = {{.nodes = 3, SCENES(CAKE_SIM_DISK_LOSS | CAKE_SIM_KEYSPACES | CAKE_SIM_ROWS)}};
static const shape_t wrong_time = {{.nodes = 3, SCENES(CAKE_SIM_CLOCK | CAKE_SIM_CRASH | CAKE_SIM_PARTITION)}};
static const shape_t absences = {{.nodes = 5, SCENES(CAKE_SIM_FORGET | CAKE_SIM_PAUSE)}};
static const shape_t slow_line = {{.nodes = 8, SCENES(CAKE_SIM_LINE)}};

static const shape_t merging = {{SMALL, .faults = NO_SCENES}, cake_sim_merging_workload};
static const shape_t merging_splits = {{SMALL, FORCE(BUSY_NET | CAKE_SIM_LANE)}, cake_sim_merging_workload};
/* Few operations have an unknown outcome, so the model permits few results. */
static const shape_t merging_calm = {{SMALL, FORCE(CAKE_SIM_DELAY | CAKE_SIM_LANE)}, cake_sim_merging_workload};
static const shape_t consistent = {{GROUPS, .faults = ALL_FAULTS}, cake_sim_consistent_workload};
static const shape_t sharded = {{GROUPS, .faults = ALL_FAULTS}, cake_sim_sharded_workload};
/* Forced faults overlap during the whole run, so leaders change while requests are in flight. */
#define OUTAGES (CAKE_SIM_PARTITION | CAKE_SIM_CRASH | CAKE_SIM_PAUSE | CAKE_SIM_RESET)
static const shape_t consistent_outages = {{GROUPS, FORCE(OUTAGES)}, cake_sim_consistent_workload};
static const shape_t sharded_outages = {{GROUPS, FORCE(OUTAGES)}, cake_sim_sharded_workload};
static const shape_t sharded_delays = {{GROUPS, FORCE(BUSY_NET | CAKE_SIM_PAUSE)}, cake_sim_sharded_workload};
static const shape_t operations = {{GROUPS, .faults = ALL_FAULTS}, cake_sim_operator_workload};
static const shape_t sharded_store = {{.seconds = 30, .faults = ALL_FAULTS}, cake_sim_sharded_store_workload};
static const shape_t services = {{.seconds = 30, .faults = ALL_FAULTS}, cake_sim_services_workload};
static const shape_t catastrophe = {{.faults = CAKE_SIM_CATASTROPHE}, cake_sim_sharded_workload};
static const shape_t store_catastrophe = {{.faults = CAKE_SIM_CATASTROPHE}, cake_sim_sharded_store_workload};

#define MERGING &merging_splits, &merging_calm, &merging

/* The first row whose prefix begins the name or the file of a mutant applies. Seeds use its shapes in turn. */
static const struct aim {
    const char *prefix;
    const shape_t *shapes[SHAPES_MAX];
} aims[] = {
    {"consistent-", {&consistent_outages, &consistent}},
    {"group-", {&consistent_outages, &consistent}},
    {"sharded-", {&sharded_delays, &sharded_outages, &sharded}},
    {"operator-", {&operations}},
    {"keyspaces-", {&sharded_store}},
    {"services-", {&services}},
    {"catastrophe-store-", {&store_catastrophe}},
    {"catastrophe-", {&catastrophe}},
    {"merging-", {MERGING}},
    {"deadline-", {MERGING}},
    {"extension-", {MERGING}},
    {"lease-", {MERGING}},
    {"src/types/", {MERGING}},
    {"src/resp/", {MERGING}},
    {"src/sqlite/", {&sqlite}},
    {"src/rpc/", {&resets, &small}},
    {"src/store/watching/", {&restarts}},
    {"src/store/documents/stamps.c", {&wrong_time, &clocks}},
    {"src/store/replicas/", {&lost_disks, &absences, &long_cuts, &few_seeds, &joins, &slow_joins, &slow_line}},
    {"src/store/writing/", {&hot_keys, &disk_errors, &lost_disks, &defaults}},
    {"src/store/sending/origin.c", {&resets}},
    {"src/store/sending/", {&disk_errors, &slow_joins, &small, &repairs, &replacements}},
    {"src/store/documents/lane.c", {&disk_errors, &small, &wrong_time}},
    {"hlc-", {&wrong_time, &clocks}},
    {"",
     {&disk_errors, &small, &wrong_time, &purges, &defaults, &resets, &joins, &many_keyspaces, &repairs, &lost_disks,
      &clocks, &replacements, &few_seeds, &absences, &slow_joins}},
};

static bool begins_with(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

/* The options depend only on the mutant and the seed, so run.sh can repeat a single seed with the correct code. */
static cake_sim_options_t options_of(const char *name, const char *file, uint64_t seed)
{
    const struct aim *aim = aims;
    size_t count = 1;
    while (!begins_with(name, aim->prefix) && !begins_with(file, aim->prefix))
        aim++;
    while (count < SHAPES_MAX && aim->shapes[count] != NULL)
        count++;
    const shape_t *shape = aim->shapes[(seed - 1) % count];
    cake_sim_options_t options = shape->options;
    options.size = sizeof options;
    options.workload = shape->workload != NULL ? shape->workload() : NULL;
    return options;
}

/* ---- Running seeds ---- */

/* Prints the line that run.sh reads, and exits. `violation` begins with the name of a checker; NULL means that no seed
 * has failed. Signal handlers call this function, so it avoids the buffer of stdout. */
static _Noreturn void report(const char *violation)
{
    char line[1024];
    struct timespec cpu;
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &cpu);
    int len = snprintf(line, sizeof line, "%s after %llu seeds and %ld.%03ld s: seed %llu, %.800s\n",
                       violation != NULL ? "caught" : "NOT CAUGHT", (unsigned long long)seeds, (long)cpu.tv_sec,
                       cpu.tv_nsec / 1000000, (unsigned long long)running_seed,
                       violation != NULL ? violation : "the last one");
    if (write(STDOUT_FILENO, line, (size_t)len) < 0)
        _exit(2);
    _exit(violation != NULL ? 1 : 0);
}

static void on_signal(int number)
{
    report(number == SIGXCPU ? NULL : number == SIGPROF ? "endless" : number == SIGABRT ? "assertion" : "crash");
}

/* RLIMIT_CPU counts clock ticks, which overstate the CPU time by a tenth on a busy machine. */
static int limit_cpu_time(time_t seconds)
{
    struct sigevent event = {.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGXCPU};
    timer_t timer;
    if (timer_create(CLOCK_PROCESS_CPUTIME_ID, &event, &timer) != 0)
        return -1;
    return timer_settime(timer, 0, &(struct itimerspec){.it_value.tv_sec = seconds}, NULL);
}

static int explore(uint64_t states)
{
    cake_sim_explore_options_t options = CAKE_SIM_EXPLORE_OPTIONS_INIT;
    cake_sim_explore_result_t result;
    options.max_states = states;
    if (cake_sim_explore(&options, &result) != 0)
        return 2;
    if (result.ok)
        printf("NOT CAUGHT in %llu states\n", (unsigned long long)result.states);
    else
        printf("caught after %llu states: %s, by %s\n", (unsigned long long)result.states, result.violation,
               result.way);
    return result.ok ? 0 : 1;
}

int main(int argc, char **argv)
{
    uint64_t from = argc > 1 ? strtoull(argv[1], NULL, 10) : 1, count = argc > 2 ? strtoull(argv[2], NULL, 10) : 100;
    static const int signals[] = {SIGABRT, SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGPROF, SIGXCPU};
    for (size_t i = 0; i < sizeof signals / sizeof signals[0]; i++)
        signal(signals[i], on_signal);
    if (argc > 2 && strcmp(argv[1], "explore") == 0)
        return explore(strtoull(argv[2], NULL, 10));
    if (argc > 5 && limit_cpu_time(strtol(argv[5], NULL, 10)) != 0)
        return 2;
    for (uint64_t seed = from; seed < from + count; seed++) {
        const cake_sim_options_t options = options_of(argc > 3 ? argv[3] : "", argc > 4 ? argv[4] : "", seed);
        cake_sim_result_t result;
        const struct itimerval limit = {.it_value.tv_sec = SEED_SECONDS_MAX};
        setitimer(ITIMER_PROF, &limit, NULL);
        seeds++;
        running_seed = seed;
        if (cake_sim_run(seed, &options, &result) != 0)
            return 2;
        if (!result.ok)
            report(result.violation);
    }
    report(NULL);
}
