/* Documents that have a deadline, beside others that stay, on one node with memory storage. Then some of them end, one
 * after the other, while the node's loop is watched.
 *
 *   bench-expiry [documents (10000000)] [of which end (1000000)] [within seconds (60)]
 *
 * Rows
 *   plain, deadline   bytes and µs of processor for each document of 100 bytes, and the ratios of both
 *   ending            µs of processor for each document that ends, until its tombstone is gone, too; the share of a
 *                     core that this takes; and how long a call had to wait for the loop: one in a hundred, in ten
 *                     thousand, and the longest. Last the most processor time that the loop has taken while a call
 *                     waited: the rest of a wait is the machine's. Its own limit is how much too late a thread has
 *                     woken meanwhile that only sleeps
 *   idle              the same while nothing ends
 *
 * Memory is the growth of this process. Processor time is that of all threads. */
#include <float.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <datacake/datacake.h>

#include "bench.h"

#define VALUE_BYTES 100
#define MANY        1000
#define FIRST_S     10 /* from the last write to the first deadline, at least */
#define IDLE_S      10
#define PAUSE_NS    500000
#define FOR_LONG_MS UINT64_C(86400000)
#define CALLS_MAX   400000

typedef struct site {
    cake_node_t *node;
    cake_store_t *store;
    cake_env_t *env;
} site_t;

typedef struct watcher {
    site_t *site;
    atomic_bool is_over;
    cake_post_t post;
    cake_gate_t gate;
    double waits[CALLS_MAX];
    size_t count;
    clockid_t clock;            /* of the loop's thread */
    double answered, most_busy; /* by that clock */
    double most_late;           /* of the thread that only sleeps */
} watcher_t;

static void pause_for(long ns)
{
    nanosleep(&(struct timespec){.tv_nsec = ns}, NULL);
}

static site_t open_site(void)
{
    site_t site;
    cake_storage_t *storage;
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    config.node_id = 1;
    config.listen_addr = "127.0.0.1:0";
    check(cake_node_start(&config, &site.node), "node");
    check(cake_memory_open(&storage), "memory");
    check(cake_store_open(site.node, storage, NULL, &site.store), "store");
    site.env = cake_node_env(site.node);
    return site;
}

static uint64_t mix(uint64_t n)
{
    n = (n ^ (n >> 31)) * UINT64_C(0x9e3779b97f4a7c15);
    return n ^ (n >> 29);
}

/* The last `ending` documents end within `length_ms`, once all are there. */
static void put_all(const site_t *site, uint64_t documents, uint64_t ending, uint64_t length_ms, bool has_deadlines)
{
    static const char value[VALUE_BYTES] = "value";
    static cake_edit_t edits[MANY];
    for (uint64_t i = 0; i < documents;) {
        size_t count = 0;
        for (; count < MANY && i < documents; count++, i++) {
            uint64_t place = i < documents - ending ? 0 : i - (documents - ending);
            uint64_t ttl_ms = i < documents - ending ? FOR_LONG_MS : FIRST_S * 1000 + length_ms * place / ending;
            edits[count] = (cake_edit_t){
                .key = cake_key_u64(mix(i)), .value = value, .len = VALUE_BYTES, .ttl_ms = has_deadlines ? ttl_ms : 0};
        }
        check(cake_store_write(site->store, "documents", edits, count, NULL, NULL), "write");
    }
}

static void measure(const site_t *site, const char *name, uint64_t documents, double bytes, double cpu, double ratio[2])
{
    double each[2] = {(memory_bytes() - bytes) / (double)documents, (cpu_seconds() - cpu) * 1e6 / (double)documents};
    cake_store_stats_t stats;
    check(cake_store_stats(site->store, &stats), "statistics");
    printf("%-9s %9.0f B %8.2f µs", name, each[0], each[1]);
    if (ratio[0] > 0)
        printf("   %5.2f %5.2f", each[0] / ratio[0], each[1] / ratio[1]);
    printf("\n");
    fflush(stdout);
    ratio[0] = each[0];
    ratio[1] = each[1];
}

/* ---- how long a call waits for the loop ---------------------------------------------------------------------------*/

static double busy_seconds(clockid_t clock)
{
    struct timespec now;
    clock_gettime(clock, &now);
    return (double)now.tv_sec + (double)now.tv_nsec / 1e9;
}

static void on_posted(void *arg)
{
    watcher_t *watcher = arg;
    if (watcher->count == 0)
        pthread_getcpuclockid(pthread_self(), &watcher->clock);
    watcher->answered = busy_seconds(watcher->clock);
    watcher->site->env->ops->gate_open(watcher->site->env, &watcher->gate);
}

static void *watch(void *arg)
{
    watcher_t *watcher = arg;
    cake_env_t *env = watcher->site->env;
    while (!watcher->is_over && watcher->count < CALLS_MAX) {
        double began = seconds();
        env->ops->gate_init(env, &watcher->gate);
        watcher->post = (cake_post_t){.fn = on_posted, .arg = watcher};
        env->ops->post(env, &watcher->post);
        double asked = watcher->count == 0 ? DBL_MAX : busy_seconds(watcher->clock);
        env->ops->gate_wait(env, &watcher->gate);
        env->ops->gate_destroy(env, &watcher->gate);
        if (watcher->answered - asked > watcher->most_busy)
            watcher->most_busy = watcher->answered - asked;
        watcher->waits[watcher->count++] = seconds() - began;
        pause_for(PAUSE_NS);
    }
    return NULL;
}

static void *only_sleep(void *arg)
{
    watcher_t *watcher = arg;
    for (double before = seconds(); !watcher->is_over;) {
        pause_for(PAUSE_NS);
        double now = seconds(), late = now - before - PAUSE_NS / 1e9;
        watcher->most_late = late > watcher->most_late ? late : watcher->most_late;
        before = now;
    }
    return NULL;
}

static int by_length(const void *a, const void *b)
{
    double left = *(const double *)a, right = *(const double *)b;
    return (left > right) - (left < right);
}

static double part_of(const watcher_t *watcher, double part)
{
    return watcher->waits[(size_t)((double)(watcher->count - 1) * part)] * 1e3;
}

/* How long calls wait until so many seconds have passed, or, with 0, until all that ends has gone. */
static void observe(site_t *site, const char *name, double length, uint64_t documents, uint64_t ending)
{
    static watcher_t watcher;
    pthread_t thread, sleeper;
    cake_store_stats_t stats;
    memset(&watcher, 0, sizeof watcher);
    watcher.site = site;
    double cpu = cpu_seconds(), began = seconds();
    check(pthread_create(&thread, NULL, watch, &watcher) == 0 ? 0 : CAKE_ENOMEM, "thread");
    check(pthread_create(&sleeper, NULL, only_sleep, &watcher) == 0 ? 0 : CAKE_ENOMEM, "thread");
    do {
        pause_for(100000000);
        check(cake_store_stats(site->store, &stats), "statistics");
    } while (length > 0 ? seconds() - began < length : stats.live > documents - ending || stats.tombstones > 0);
    watcher.is_over = true;
    pthread_join(thread, NULL);
    pthread_join(sleeper, NULL);
    cpu = cpu_seconds() - cpu;
    qsort(watcher.waits, watcher.count, sizeof watcher.waits[0], by_length);
    printf("%-9s %8.2f µs, %4.1f%% of a core; waits of %.2f, %.2f and %.2f ms, busy for %.2f ms; "
           "a bare thread %.2f ms\n",
           name, cpu * 1e6 / (double)ending, cpu * 100 / (seconds() - began), part_of(&watcher, 0.99),
           part_of(&watcher, 0.9999), part_of(&watcher, 1), watcher.most_busy * 1e3, watcher.most_late * 1e3);
    fflush(stdout);
}

int main(int argc, char **argv)
{
    uint64_t documents = argc > 1 ? strtoull(argv[1], NULL, 10) : 10000000;
    uint64_t ending = argc > 2 ? strtoull(argv[2], NULL, 10) : 1000000;
    uint64_t length_ms = (argc > 3 ? strtoull(argv[3], NULL, 10) : 60) * 1000;
    double ratio[2] = {0};
    if (argc > 4 || ending == 0 || ending > documents) {
        fprintf(stderr, "usage: bench-expiry [documents] [of which end] [within seconds]\n");
        return 2;
    }
    for (int has_deadlines = 0; has_deadlines < 2; has_deadlines++) {
        site_t site = open_site();
        double bytes = memory_bytes(), cpu = cpu_seconds();
        put_all(&site, documents, ending, length_ms, has_deadlines != 0);
        measure(&site, has_deadlines ? "deadline" : "plain", documents, bytes, cpu, ratio);
        observe(&site, has_deadlines ? "ending" : "idle", has_deadlines ? 0 : IDLE_S, documents, ending);
        check(cake_node_stop(site.node), "stop");
    }
    return 0;
}
