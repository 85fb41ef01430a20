/* hunt FROM COUNT: runs seeds until one fails, and prints the number of seeds, their CPU time, and what failed. Most
 * seeds use `shapes`, for cases that are rare with the default options. run.sh builds this program with a mutant. A
 * crash counts as caught, too, and so does a seed that does not end.
 *
 * hunt explore STATES: explores every interleaving of a small case instead, and prints after how many states something
 * failed.
 *
 * hunt FROM COUNT consistent: runs the seeds of `datacake sim --workload consistent --faults all,alloc` instead.
 * hunt FROM COUNT merging: runs the seeds of `datacake sim --workload merging` instead.
 * hunt FROM COUNT sharded-store: runs those of `datacake sim --workload sharded-store --faults all,alloc`.
 * hunt FROM COUNT WORKLOAD SECONDS: also gives up after that much CPU time. */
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

/* The options of a seed, chosen by its number; a row of zeros has the defaults. */
static const struct {
    uint32_t nodes, writes, keys, keyspaces, faults;
    cake_sim_storage_t storage;
} shapes[] = {
    /* repairs */
    {.faults = CAKE_SIM_FORGET | CAKE_SIM_CRASH | CAKE_SIM_PARTITION | CAKE_SIM_LOSS},
    {0},
    /* nodes that join while others are down */
    {.nodes = 3, .writes = 300, .faults = CAKE_SIM_DELAY | CAKE_SIM_PARTITION | CAKE_SIM_CRASH | CAKE_SIM_JOIN},
    /* many keyspaces with few keys, so that tombstones can soon be dropped */
    {.nodes = 3,
     .writes = 200,
     .keys = 4,
     .keyspaces = 16,
     .faults = CAKE_SIM_DELAY | CAKE_SIM_PARTITION | CAKE_SIM_CRASH | CAKE_SIM_LANE},
    /* nodes that are replaced, some of them while they are paused */
    {.faults = CAKE_SIM_DISK_LOSS | CAKE_SIM_PAUSE | CAKE_SIM_DELAY},
    /* nothing is lost for good: then a model says exactly what may be there (sim/workloads/kinds.h) */
    {.nodes = 3, .faults = CAKE_SIM_DELAY | CAKE_SIM_PARTITION | CAKE_SIM_CRASH | CAKE_SIM_CLOCK},
    {.storage = CAKE_SIM_STORAGE_SQLITE},
    /* who counts, and who finds whom */
    {.faults = CAKE_SIM_SCENES | CAKE_SIM_CRASH | CAKE_SIM_PARTITION | CAKE_SIM_DISK_LOSS | CAKE_SIM_FORGET |
               CAKE_SIM_SEEDS | CAKE_SIM_DUPLICATE_ID},
    /* what takes long, or is wrong everywhere */
    {.faults = CAKE_SIM_SCENES | CAKE_SIM_CRASH | CAKE_SIM_PARTITION | CAKE_SIM_CLOCK | CAKE_SIM_SEEDS | CAKE_SIM_LONG |
               CAKE_SIM_LINE | CAKE_SIM_KEYSPACES},
    /* one thing alone */
    {.nodes = 5, .faults = CAKE_SIM_SCENES | CAKE_SIM_DISK_LOSS},
    {.nodes = 5, .faults = CAKE_SIM_SCENES | CAKE_SIM_DISK_LOSS | CAKE_SIM_KEYSPACES | CAKE_SIM_ROWS},
    {.nodes = 5, .faults = CAKE_SIM_SCENES | CAKE_SIM_CLOCK | CAKE_SIM_CRASH},
    {.nodes = 5, .faults = CAKE_SIM_SCENES | CAKE_SIM_FORGET | CAKE_SIM_PAUSE},
    {.nodes = 8, .faults = CAKE_SIM_SCENES | CAKE_SIM_LINE},
    {.nodes = 3,
     .writes = 200,
     .keys = 4,
     .keyspaces = 16,
     .storage = CAKE_SIM_STORAGE_MEMORY,
     .faults = CAKE_SIM_DELAY | CAKE_SIM_PARTITION | CAKE_SIM_CRASH | CAKE_SIM_LANE},
    /* new nodes that outvote the only one that has all data, and take long to receive it */
    {.nodes = 1,
     .writes = 1000,
     .keys = 400,
     .keyspaces = 4,
     .faults = CAKE_SIM_DELAY | CAKE_SIM_PARTITION | CAKE_SIM_CRASH | CAKE_SIM_SLOW | CAKE_SIM_JOIN},
};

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
    if (argc > 4 && limit_cpu_time(strtol(argv[4], NULL, 10)) != 0)
        return 2;
    const char *workload = argc > 3 ? argv[3] : "";
    for (uint64_t seed = from; seed < from + count; seed++) {
        cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT;
        cake_sim_result_t result;
        size_t shape = seed % (sizeof shapes / sizeof shapes[0]);
        options.nodes = shapes[shape].nodes;
        options.writes = shapes[shape].writes;
        options.keys = shapes[shape].keys;
        options.keyspaces = shapes[shape].keyspaces;
        options.faults = shapes[shape].faults;
        options.force_faults = shapes[shape].faults != 0;
        options.storage = shapes[shape].storage;
        const bool is_operator = strcmp(workload, "operator") == 0, is_sharded = strcmp(workload, "sharded") == 0;
        if (is_operator || is_sharded || strcmp(workload, "consistent") == 0)
            options = (cake_sim_options_t){.size = sizeof options,
                                           .workload = is_operator  ? cake_sim_operator_workload()
                                                       : is_sharded ? cake_sim_sharded_workload()
                                                                    : cake_sim_consistent_workload(),
                                           .seconds = 30,
                                           .faults = CAKE_SIM_ALL | CAKE_SIM_ALLOC,
                                           .storage = CAKE_SIM_STORAGE_MEMORY};
        if (strcmp(workload, "merging") == 0)
            options = (cake_sim_options_t){.size = sizeof options, .workload = cake_sim_merging_workload()};
        if (strcmp(workload, "sharded-store") == 0)
            options = (cake_sim_options_t){.size = sizeof options,
                                           .workload = cake_sim_sharded_store_workload(),
                                           .seconds = 30,
                                           .faults = CAKE_SIM_ALL | CAKE_SIM_ALLOC};
        if (strcmp(workload, "catastrophe") == 0 || strcmp(workload, "catastrophe-store") == 0)
            options =
                (cake_sim_options_t){.size = sizeof options,
                                     .workload = strchr(workload, '-') == NULL ? cake_sim_sharded_workload()
                                                                               : cake_sim_sharded_store_workload(),
                                     .faults = CAKE_SIM_CATASTROPHE};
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
