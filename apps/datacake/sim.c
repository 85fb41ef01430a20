/* sim.c: `datacake sim`: the simulator's front: many seeds on all cores, one replayed, a failing one made smaller. */
#include "command.h"

#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>
#include <unistd.h>

#include <datacake/sim.h>

#include "common/clock.h"
#include "common/progress.h"
#include "common/log.h"

static const flag_t flags[] = {
    {"seed", "S", "Runs this one seed and prints a report of the run."},
    {"seeds", "N", "Runs N consecutive seeds. Default: 100."},
    {"from", "S", "Sets the first seed for --seeds. Default: 1."},
    {"workload", "NAME",
     "Selects what the clients test: store (documents, data types and registers), merging (only data types), "
     "groups (Raft groups), consistent (consistent Redis databases), sharded (sharded databases), sharded-store "
     "(sharded keyspaces), services (shard services) or operator (operations on the cluster). With groups, consistent, "
     "sharded and operator, the defaults are 30 seconds, the memory backend and no writes to the store. With "
     "sharded-store and services, the default is 30 seconds. Default: store."},
    {"faults", "LIST",
     "Limits the faults that a seed may inject to a comma-separated list such as loss,crash. The words all and none "
     "are also accepted, and all omits alloc and catastrophe. Default: all."},
    {"nodes", "N", "Sets the initial number of nodes. Default: chosen by the seed."},
    {"seconds", "N", "Sets the length of each run in seconds of virtual time. Default: 60."},
    {"writes", "N", "Sets the number of puts and deletes in each run. Default: chosen by the seed, up to 2400."},
    {"steps", "N",
     "Sets the number of bursts of requests in each run of the workloads groups, consistent and sharded. "
     "Default: 200."},
    {"storage", "KIND",
     "Selects the storage backend: memory or sqlite. SQLite runs on a simulated disk that can fail. Default: chosen by "
     "the seed (sqlite in one run of 16)."},
    {"no-registers", NULL, "Runs the nodes with the store only, without registers."},
    {"failures", "N", "Stops after N seeds have failed. Default: 1."},
    {"limit-s", "N",
     "Limits the CPU time of each seed of --seeds to N seconds; 0 means no limit. Default: 300, or no limit with "
     "--nodes, --seconds or --writes."},
    {"jobs", "N", "Runs N seeds in parallel. Default: the number of CPU cores."},
    {"trace", NULL, "Prints every event of the run. Applies only with --seed."},
    {"log-level", "LEVEL",
     "Adds the log of the nodes to the output of --trace, from this level up: debug, info, warn or error. Default: no "
     "log."},
    {"svg", "FILE",
     "Writes a diagram of the run, or of the smaller run that --shrink found, to this SVG file. Applies only with "
     "--seed."},
    {"ledger", "FILE",
     "Appends a one-line summary of the seeds to this file, and prints the totals of the file. Applies only when "
     "running several seeds."},
    {"commit", "TEXT", "Sets the code revision that is recorded in the --ledger file. Default: the Datacake version."},
    {"shrink", NULL, "Searches for a smaller run that also fails. Applies only with --seed."},
    {"explore", "BOUNDS",
     "Checks every interleaving of a small number of operations on the replicated set, instead of simulating clusters. "
     "BOUNDS is a list such as writes=3,sessions=2, or the word default."},
    {"members", "N",
     "Simulates only the membership protocol, with N members, instead of whole nodes. Can be combined with --seed, "
     "--seeds and --seconds."},
    {"states", "N", "Stops --explore after N states. Default: 20000."},
    {"progress", "KIND",
     "Selects the progress display: bar, lines or none. Default: bar on a terminal, otherwise lines."},
    {NULL, NULL, NULL},
};

#define JOBS_MAX        256u
#define SHRINK_RUNS_MAX 600u
#define LIMIT_S         300u
#define WAIVER_NAMES    64u
#define KNOWN_FAULT     "known-" /* A waiver with this prefix is an expected failure. */

typedef struct waiver_count {
    const char *name;
    uint64_t count;
} waiver_count_t;

typedef struct campaign {
    const args_t *args;
    cake_sim_options_t options;
    uint64_t from, count, failures_max, jobs;
    uint64_t limit_s;     /* 0: none */
    char flags_text[256]; /* those that a replay needs as well */

    pthread_mutex_t lock; /* of all below */
    progress_t progress;
    uint64_t next, done, failures, events, writes_acked, crashes, partitions, virtual_ms;
    uint64_t register_calls, acceptor_changes, rescues;
    waiver_count_t waivers[WAIVER_NAMES]; /* The array is sorted by name. */
    size_t waiver_count;
    uint64_t requests_succeeded, requests_failed;
} campaign_t;

/* The seed of each thread, for the last words of a run that does not come to its end. */
static _Thread_local uint64_t running_seed;
static _Thread_local bool has_result; /* of that seed; if not, the simulator does not take the options */

/* Only what a signal handler may do. */
static void say_seed(const char *text, uint64_t seed)
{
    char digits[24];
    size_t at = sizeof(digits);
    digits[--at] = '\n';
    do
        digits[--at] = (char)('0' + seed % 10);
    while ((seed /= 10) != 0);
    if (write(STDERR_FILENO, text, strlen(text)) < 0 || write(STDERR_FILENO, digits + at, sizeof(digits) - at) < 0)
        _exit(EXIT_OTHER);
}

static void on_assertion(int signal)
{
    say_seed("datacake sim: an assertion failed in the run of seed ", running_seed);
}

/* Any thread may get the signal, so it names the seed. */
static void on_limit(int signal, siginfo_t *info, void *context)
{
    if (info->si_code == SI_TIMER)
        say_seed("datacake sim: the CPU time limit (--limit-s) was exceeded by seed ",
                 *(const uint64_t *)info->si_value.sival_ptr);
    _exit(EXIT_OTHER);
}

/* Virtual time stands still in a run that spins, so only processor time shows it. False: there is no limit. */
static bool start_limit(uint64_t limit_s, timer_t *timer)
{
    struct sigevent event = {
        .sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGALRM, .sigev_value.sival_ptr = &running_seed};
    const struct itimerspec when = {.it_value.tv_sec = (time_t)limit_s};
    if (limit_s == 0 || timer_create(CLOCK_THREAD_CPUTIME_ID, &event, timer) != 0)
        return false;
    (void)timer_settime(*timer, 0, &when, NULL);
    return true;
}

static void note_seed(void *arg, uint64_t seed)
{
    running_seed = seed;
}

static void count_waiver(void *arg, const char *name)
{
    campaign_t *campaign = arg;
    waiver_count_t *waivers = campaign->waivers;
    size_t at = 0;
    pthread_mutex_lock(&campaign->lock);
    if (strncmp(name, KNOWN_FAULT, strlen(KNOWN_FAULT)) == 0) {
        progress_clear(&campaign->progress);
        printf("seed %llu has an expected failure: %s\n", (unsigned long long)running_seed, name);
    }
    while (at < campaign->waiver_count && strcmp(waivers[at].name, name) < 0)
        at++;
    if (at < campaign->waiver_count && strcmp(waivers[at].name, name) == 0) {
        waivers[at].count++;
    } else if (campaign->waiver_count < WAIVER_NAMES) {
        memmove(waivers + at + 1, waivers + at, (campaign->waiver_count++ - at) * sizeof(*waivers));
        waivers[at] = (waiver_count_t){name, 1};
    }
    pthread_mutex_unlock(&campaign->lock);
}

static void count_requests(void *arg, uint64_t succeeded, uint64_t failed)
{
    campaign_t *campaign = arg;
    pthread_mutex_lock(&campaign->lock);
    campaign->requests_succeeded += succeeded;
    campaign->requests_failed += failed;
    pthread_mutex_unlock(&campaign->lock);
}

static void print_waivers(const campaign_t *campaign)
{
    const uint64_t failed = campaign->requests_failed, requests = campaign->requests_succeeded + failed;
    printf("requests: %llu succeeded, %llu failed with an excuse (%.1f%%)\n",
           (unsigned long long)campaign->requests_succeeded, (unsigned long long)failed,
           requests == 0 ? 0.0 : 100.0 * (double)failed / (double)requests);
    printf("waivers:%s", campaign->waiver_count == 0 ? " none" : "");
    for (size_t i = 0; i < campaign->waiver_count; i++)
        printf("%s %llu %s", i == 0 ? "" : ",", (unsigned long long)campaign->waivers[i].count,
               campaign->waivers[i].name);
    printf("\n");
}

static int note_result(void *arg, const cake_sim_result_t *result)
{
    campaign_t *campaign = arg;
    has_result = true;
    pthread_mutex_lock(&campaign->lock);
    campaign->done++;
    campaign->events += result->events;
    campaign->writes_acked += result->writes_acked;
    campaign->register_calls += result->register_calls;
    campaign->acceptor_changes += result->acceptor_changes;
    campaign->rescues += result->rescues;
    campaign->crashes += result->crashes;
    campaign->partitions += result->partitions;
    campaign->virtual_ms += result->virtual_ms;
    if (!result->ok) {
        campaign->failures++;
        progress_clear(&campaign->progress);
        printf("seed %llu failed: %s\n  drew: %s\n  replay: datacake sim --seed %llu%s\n",
               (unsigned long long)result->seed, result->violation, result->faults, (unsigned long long)result->seed,
               campaign->flags_text);
        fflush(stdout);
    }
    progress_show(&campaign->progress, campaign->done, campaign->done);
    pthread_mutex_unlock(&campaign->lock);
    return 0;
}

static void *run_seeds(void *arg)
{
    campaign_t *campaign = arg;
    for (;;) {
        cake_sim_range_t range = CAKE_SIM_RANGE_INIT;
        pthread_mutex_lock(&campaign->lock);
        bool goes_on = campaign->next < campaign->count && campaign->failures < campaign->failures_max;
        range.from = campaign->from + campaign->next++;
        pthread_mutex_unlock(&campaign->lock);
        if (!goes_on)
            return NULL;
        range.count = 1;
        range.begin = note_seed;
        range.done = note_result;
        range.arg = campaign;
        timer_t timer;
        bool has_limit = start_limit(campaign->limit_s, &timer);
        has_result = false;
        cake_sim_run_range(&range, &campaign->options);
        if (has_limit)
            timer_delete(timer);
        if (!has_result)
            return NULL;
    }
}

/* ---- the ledger: one line per campaign, so that seeds add up over days and commits ------------------------------- */

static int sum_ledger(FILE *file)
{
    char line[512], first[32] = "", when[32], commit[64];
    unsigned long long from, count, failed, runs = 0, seeds = 0, failures = 0;
    while (fgets(line, sizeof(line), file) != NULL) {
        if (line[strspn(line, " \t\r\n")] == 0)
            continue;
        if (sscanf(line, "%31s %63s %llu %llu %llu", when, commit, &from, &count, &failed) != 5)
            return -1;
        if (runs++ == 0)
            memcpy(first, when, sizeof(first));
        seeds += count;
        failures += failed;
    }
    printf("ledger: %llu seeds in %llu runs since %s, %llu failed\n", seeds, runs, first, failures);
    return 0;
}

static int write_ledger(const campaign_t *campaign)
{
    const char *path = args_value(campaign->args, "ledger", NULL);
    const char *commit = args_value(campaign->args, "commit", cake_version());
    char when[32];
    time_t now = time(NULL);
    struct tm parts;
    if (path == NULL)
        return 0;
    if (strpbrk(commit, " \t\n") != NULL || commit[0] == '\0' || strlen(commit) > 63)
        return fail(campaign->args, EXIT_USAGE, "--commit must be one word of 1 to 63 bytes");
    FILE *file = fopen(path, "a+");
    if (file == NULL)
        return fail(campaign->args, EXIT_OTHER, "cannot open %s", path);
    /* somebody may have edited it, and left its last line without an end */
    bool is_cut = fseek(file, -1, SEEK_END) == 0 && fgetc(file) != '\n';
    fseek(file, 0, SEEK_END);
    strftime(when, sizeof(when), "%Y-%m-%dT%H:%M:%SZ", gmtime_r(&now, &parts));
    fprintf(file, "%s%s %s %llu %llu %llu%s\n", is_cut ? "\n" : "", when, commit, (unsigned long long)campaign->from,
            (unsigned long long)campaign->done, (unsigned long long)campaign->failures, campaign->flags_text);
    rewind(file);
    int bad = sum_ledger(file);
    bool is_lost = fclose(file) != 0;
    return bad != 0 || is_lost
               ? fail(campaign->args, EXIT_OTHER, "%s is not a valid ledger file, or could not be written", path)
               : 0;
}

static int run_campaign(campaign_t *campaign)
{
    pthread_t threads[JOBS_MAX];
    uint64_t started = 0;
    if (progress_start(&campaign->progress, args_value(campaign->args, "progress", NULL), "sim", campaign->count) != 0)
        return fail(campaign->args, EXIT_USAGE, "--progress must be bar, lines or none");
    campaign->progress.unit = "seeds";
    while (started < campaign->jobs && pthread_create(&threads[started], NULL, run_seeds, campaign) == 0)
        started++;
    for (uint64_t i = 0; i < started; i++)
        pthread_join(threads[i], NULL);
    if (started == 0)
        return fail(campaign->args, EXIT_OTHER, "cannot start a thread");
    progress_clear(&campaign->progress);
    if (campaign->done == 0)
        return fail(campaign->args, EXIT_OTHER,
                    "cannot run a simulation with these options; reduce --seconds or --writes");
    double spent_s = (double)(monotonic_ms() - campaign->progress.started_ms) / 1000;
    print_waivers(campaign);
    printf(
        "%llu seeds from %llu, %llu failed, in %.1f s (%.0f seeds per minute): %llu events, %.1f virtual hours, %llu "
        "writes acknowledged, %llu crashes, %llu partitions, %llu calls of registers, %llu changes of acceptors, %llu "
        "rescues\n",
        (unsigned long long)campaign->done, (unsigned long long)campaign->from, (unsigned long long)campaign->failures,
        spent_s, spent_s > 0 ? (double)campaign->done * 60 / spent_s : 0.0, (unsigned long long)campaign->events,
        (double)campaign->virtual_ms / 3600000, (unsigned long long)campaign->writes_acked,
        (unsigned long long)campaign->crashes, (unsigned long long)campaign->partitions,
        (unsigned long long)campaign->register_calls, (unsigned long long)campaign->acceptor_changes,
        (unsigned long long)campaign->rescues);
    int status = write_ledger(campaign);
    return status != 0 ? status : campaign->failures == 0 ? EXIT_DONE : EXIT_OTHER;
}

/* ---- one seed ---------------------------------------------------------------------------------------------------- */

static void print_line(void *arg, const char *line)
{
    printf("%s\n", line);
}

static void print_result(const cake_sim_result_t *result)
{
    printf("seed %llu drew: %s\n", (unsigned long long)result->seed, result->faults);
    printf("%llu events in %llu virtual ms, equal %llu ms after healing, hash %016llx\n",
           (unsigned long long)result->events, (unsigned long long)result->virtual_ms,
           (unsigned long long)result->converged_ms, (unsigned long long)result->trace_hash);
    printf("writes: %llu asked, %llu acknowledged, %llu refused, %llu unknown; %llu reads\n",
           (unsigned long long)result->writes_asked, (unsigned long long)result->writes_acked,
           (unsigned long long)result->writes_refused, (unsigned long long)result->writes_unknown,
           (unsigned long long)result->reads);
    printf("registers: %llu calls, %llu changes of acceptors, %llu rescues\n",
           (unsigned long long)result->register_calls, (unsigned long long)result->acceptor_changes,
           (unsigned long long)result->rescues);
    printf(
        "faults: %llu crashes, %llu stops, %llu disks lost, %llu disk errors, %llu partitions, %llu pauses, %llu clock "
        "jumps, %llu joins\n",
        (unsigned long long)result->crashes, (unsigned long long)result->stops, (unsigned long long)result->disk_losses,
        (unsigned long long)result->disk_errors, (unsigned long long)result->partitions,
        (unsigned long long)result->pauses, (unsigned long long)result->jumps, (unsigned long long)result->joins);
    printf(
        "sync sessions: %llu, repairs: %llu, tombstones purged: %llu, fetches: %llu, most heap of a node: %llu KiB\n",
        (unsigned long long)result->sessions, (unsigned long long)result->repairs,
        (unsigned long long)result->tombstones_purged, (unsigned long long)result->fetches,
        (unsigned long long)(result->peak_heap_bytes >> 10));
}

static void print_verdict(const cake_sim_result_t *result)
{
    printf("%s%s\n", result->ok ? "passed" : "FAILED: ", result->violation);
}

static void print_options(const cake_sim_options_t *options, uint64_t seed)
{
    char faults[512];
    cake_sim_faults_format(options->faults, faults, sizeof(faults));
    static const char *const storages[] = {"", " --storage memory", " --storage sqlite"};
    printf("smaller: datacake sim --seed %llu --nodes %u --seconds %u", (unsigned long long)seed, options->nodes,
           options->seconds);
    if (options->workload != NULL)
        printf(" --workload %s --steps %u", options->workload->name, options->steps);
    if (options->writes != 0)
        printf(" --writes %u", options->writes);
    printf(" --faults %s%s%s\n", faults, storages[options->storage], options->no_registers ? " --no-registers" : "");
}

static int draw(campaign_t *campaign, uint64_t seed)
{
    const char *path = args_value(campaign->args, "svg", NULL);
    FILE *out = path == NULL ? NULL : fopen(path, "w");
    if (path == NULL)
        return 0;
    campaign->options.trace = NULL;
    int err = out == NULL ? CAKE_EIO : cake_sim_draw_svg(seed, &campaign->options, out, NULL);
    if (out != NULL && fclose(out) != 0)
        err = CAKE_EIO;
    return err == 0 ? 0 : fail(campaign->args, EXIT_OTHER, "cannot write %s: %s", path, cake_strerror(err));
}

static int run_one(campaign_t *campaign, uint64_t seed)
{
    cake_sim_result_t *result = calloc(1, sizeof(*result));
    if (result == NULL)
        return fail(campaign->args, EXIT_OTHER, "out of memory");
    bool has_trace = args_has(campaign->args, "trace");
    campaign->options.trace = has_trace ? print_line : NULL;
    note_seed(NULL, seed);
    int err = cake_sim_run(seed, &campaign->options, result);
    int status = err != 0 || !result->ok ? EXIT_OTHER : EXIT_DONE;
    campaign->options.waived = NULL;
    campaign->options.counted = NULL;
    if (err != 0) {
        fail(campaign->args, EXIT_OTHER, "cannot run the simulation: %s", cake_strerror(err));
    } else {
        print_result(result);
        print_waivers(campaign);
        print_verdict(result);
    }
    if (err == 0 && !result->ok && args_has(campaign->args, "shrink")) {
        campaign->options.trace = NULL;
        unsigned runs = cake_sim_shrink(seed, &campaign->options, result, SHRINK_RUNS_MAX);
        printf("after %u runs:\n", runs);
        print_options(&campaign->options, result->seed);
        print_result(result);
        print_verdict(result);
    }
    if (err == 0 && draw(campaign, result->seed) != 0)
        status = EXIT_OTHER;
    free(result);
    return status;
}

/* ---- every interleaving ------------------------------------------------------------------------------------------ */

static int read_bound(cake_sim_explore_options_t *options, const char *name, size_t len, uint32_t value)
{
    const struct {
        const char *name;
        uint32_t *to;
    } bounds[] = {{"replicas", &options->replicas}, {"keys", &options->keys},     {"writes", &options->writes},
                  {"sessions", &options->sessions}, {"purges", &options->purges}, {"forgets", &options->forgets},
                  {"crashes", &options->crashes}};
    for (size_t i = 0; i < sizeof(bounds) / sizeof(bounds[0]); i++) {
        if (strlen(bounds[i].name) == len && memcmp(bounds[i].name, name, len) == 0) {
            *bounds[i].to = value == 0 ? CAKE_SIM_EXPLORE_NONE : value;
            return 0;
        }
    }
    return -1;
}

static int read_bounds(const char *text, cake_sim_explore_options_t *options)
{
    while (*text != '\0' && strcmp(text, "default") != 0) {
        size_t len = strcspn(text, "=");
        char *end = NULL;
        unsigned long value = text[len] == '=' ? strtoul(text + len + 1, &end, 10) : 0;
        if (text[len] != '=' || end == text + len + 1 || (*end != ',' && *end != '\0') || value > 100 ||
            read_bound(options, text, len, (uint32_t)value) != 0)
            return -1;
        text = end + (*end == ',');
    }
    return 0;
}

static int explore(const args_t *args)
{
    cake_sim_explore_options_t options = CAKE_SIM_EXPLORE_OPTIONS_INIT;
    cake_sim_explore_result_t result;
    if (read_bounds(args_value(args, "explore", ""), &options) != 0)
        return fail(args, EXIT_USAGE,
                    "--explore must be \"default\" or a comma-separated list of NAME=N, where NAME is replicas, keys, "
                    "writes, sessions, purges, forgets or crashes");
    if (args_number(args, "states", 2, CAKE_SIM_EXPLORE_STATES_MAX, &options.max_states) != 0)
        return EXIT_USAGE;
    int err = cake_sim_explore(&options, &result);
    if (err != 0)
        return fail(args, EXIT_OTHER, "cannot run the exploration: %s", cake_strerror(err));
    printf("%llu states, %llu transitions, %u steps at most, %s\n", (unsigned long long)result.states,
           (unsigned long long)result.transitions, (unsigned)result.longest,
           result.is_complete ? "the exploration is complete" : "the exploration is incomplete");
    if (!result.ok)
        printf("FAILED: %s\n  after: %s\n", result.violation, result.way);
    return result.ok ? EXIT_DONE : EXIT_OTHER;
}

/* ---- the membership core alone ----------------------------------------------------------------------------------- */

static int run_members(const args_t *args, uint64_t from, uint64_t count)
{
    uint64_t members = 0, seconds = 60, failures = 0;
    if (args_number(args, "members", 2, CAKE_SIM_MEMBERS_MAX, &members) != 0 ||
        args_number(args, "seconds", 1, 86400, &seconds) != 0)
        return EXIT_USAGE;
    for (uint64_t seed = from; seed < from + count; seed++) {
        cake_sim_members_result_t result;
        note_seed(NULL, seed);
        if (cake_sim_members(seed, (uint32_t)members, (uint32_t)seconds, &result) != 0)
            return fail(args, EXIT_OTHER, "cannot run the membership simulation");
        printf("seed %llu: membership converged after %.1f s; %llu crashes, detected by all members within %.1f s; "
               "%llu pauses, %llu partitions, %.0f %% loss; converged %.1f s after healing; %.0f bytes per member per "
               "second; %s%s\n",
               (unsigned long long)seed, (double)result.formed_ms / 1000, (unsigned long long)result.crashes,
               (double)result.crash_known_ms_most / 1000, (unsigned long long)result.pauses,
               (unsigned long long)result.partitions, result.loss * 100, (double)result.healed_ms / 1000,
               (double)result.bytes * 1000 / (double)result.virtual_ms / (double)members,
               result.ok ? "passed" : "FAILED: ", result.violation);
        failures += !result.ok;
    }
    return failures == 0 ? EXIT_DONE : EXIT_OTHER;
}

/* ---- flags ------------------------------------------------------------------------------------------------------- */

static int read_workload(const args_t *args, cake_sim_options_t *options)
{
    const char *name = args_value(args, "workload", "store");
    if (strcasecmp(name, "store") == 0)
        return 0;
    if (strcasecmp(name, "merging") == 0) {
        options->workload = cake_sim_merging_workload();
        return 0;
    }
    const cake_sim_workload_t *const workloads[] = {cake_sim_group_workload(),         cake_sim_consistent_workload(),
                                                    cake_sim_sharded_workload(),       cake_sim_operator_workload(),
                                                    cake_sim_sharded_store_workload(), cake_sim_services_workload()};
    for (size_t i = 0; i < sizeof workloads / sizeof workloads[0]; i++) {
        if (strcasecmp(name, workloads[i]->name) == 0)
            options->workload = workloads[i];
    }
    if (options->workload == NULL)
        return fail(args, EXIT_USAGE,
                    "--workload must be store, merging, groups, consistent, sharded, sharded-store, services or "
                    "operator, not \"%s\"",
                    name);
    if (options->no_registers)
        return fail(args, EXIT_USAGE, "--workload %s requires registers; remove --no-registers", name);
    if (options->seconds == 0)
        options->seconds = 30;
    if (options->storage == CAKE_SIM_STORAGE_DRAWN && options->workload != cake_sim_sharded_store_workload() &&
        options->workload != cake_sim_services_workload())
        options->storage = CAKE_SIM_STORAGE_MEMORY;
    return 0;
}

static int read_options(campaign_t *campaign)
{
    const args_t *args = campaign->args;
    cake_sim_options_t *options = &campaign->options;
    const char *faults = args_value(args, "faults", NULL), *level = args_value(args, "log-level", NULL);
    const char *storage = args_value(args, "storage", NULL);
    uint64_t nodes = 0, seconds = 0, writes = 0, steps = 0;
    if (args_number(args, "nodes", 1, 32, &nodes) != 0 || args_number(args, "seconds", 1, 1000000, &seconds) != 0 ||
        args_number(args, "writes", 1, 100000000, &writes) != 0 || args_number(args, "steps", 1, 1000000, &steps) != 0)
        return EXIT_USAGE;
    options->nodes = (uint32_t)nodes;
    options->seconds = (uint32_t)seconds;
    options->writes = (uint32_t)writes;
    options->steps = (uint32_t)steps;
    if (faults != NULL && cake_sim_faults_parse(faults, &options->faults) != 0)
        return fail(args, EXIT_USAGE, "--faults contains an unknown fault type: \"%s\"", faults);
    if (storage != NULL && strcasecmp(storage, "memory") != 0 && strcasecmp(storage, "sqlite") != 0)
        return fail(args, EXIT_USAGE, "--storage must be memory or sqlite, not \"%s\"", storage);
    if (storage != NULL)
        options->storage = strcasecmp(storage, "memory") == 0 ? CAKE_SIM_STORAGE_MEMORY : CAKE_SIM_STORAGE_SQLITE;
    options->has_log = level != NULL;
    if (level != NULL && log_level_parse(level, &options->least_log) != 0)
        return fail(args, EXIT_USAGE, "--log-level must be debug, info, warn or error, not \"%s\"", level);
    options->no_registers = args_has(args, "no-registers");
    if (options->no_registers)
        snprintf(campaign->flags_text, sizeof(campaign->flags_text), " --no-registers");
    static const char *const replayed[] = {"workload", "faults", "nodes", "seconds", "writes", "steps", "storage"};
    for (size_t i = 0; i < sizeof(replayed) / sizeof(replayed[0]); i++) {
        const char *value = args_value(args, replayed[i], NULL);
        size_t len = strlen(campaign->flags_text);
        if (value != NULL)
            snprintf(campaign->flags_text + len, sizeof(campaign->flags_text) - len, " --%s %s", replayed[i], value);
    }
    return read_workload(args, options);
}

static int run(const args_t *args)
{
    campaign_t campaign = {.args = args, .options = CAKE_SIM_OPTIONS_INIT, .from = 1, .count = 100, .failures_max = 1};
    uint64_t seed = 0;
    long cores = sysconf(_SC_NPROCESSORS_ONLN);
    campaign.jobs = cores < 1 ? 1 : cores > (long)JOBS_MAX ? JOBS_MAX : (uint64_t)cores;
    campaign.limit_s = args_has(args, "nodes") || args_has(args, "seconds") || args_has(args, "writes") ? 0 : LIMIT_S;
    if (args_number(args, "seed", 0, UINT64_MAX, &seed) != 0 ||
        args_number(args, "seeds", 1, UINT64_MAX, &campaign.count) != 0 ||
        args_number(args, "from", 0, UINT64_MAX, &campaign.from) != 0 ||
        args_number(args, "failures", 1, UINT64_MAX, &campaign.failures_max) != 0 ||
        args_number(args, "limit-s", 0, UINT32_MAX, &campaign.limit_s) != 0 ||
        args_number(args, "jobs", 1, JOBS_MAX, &campaign.jobs) != 0 || read_options(&campaign) != 0)
        return EXIT_USAGE;
    if (args_has(args, "seed") && args_has(args, "seeds"))
        return fail(args, EXIT_USAGE,
                    "--seed and --seeds cannot be used together; use --seed to replay one run, or --seeds to run many");
    if (args_has(args, "explore"))
        return explore(args);
    signal(SIGABRT, on_assertion);
    sigaction(SIGALRM, &(struct sigaction){.sa_sigaction = on_limit, .sa_flags = SA_SIGINFO}, NULL);
    if (args_has(args, "members"))
        return run_members(args, args_has(args, "seed") ? seed : campaign.from,
                           args_has(args, "seeds") ? campaign.count : 1);
    campaign.options.waived = count_waiver;
    campaign.options.counted = count_requests;
    campaign.options.waived_arg = &campaign;
    pthread_mutex_init(&campaign.lock, NULL);
    const int status = args_has(args, "seed") ? run_one(&campaign, seed) : run_campaign(&campaign);
    pthread_mutex_destroy(&campaign.lock);
    return status;
}

const command_t sim_command = {
    .name = "sim",
    .operands = "",
    .summary = "test simulated clusters with injected faults, reproducibly from a seed",
    .details = "Each seed defines one complete run. The simulator runs a cluster in virtual time and injects the\n"
               "faults that the seed selects. It then stops the faults and checks that all replicas converge and\n"
               "that no acknowledged write was lost. The same seed and flags always produce the same run.",
    .flags = flags,
    .run = run,
};
