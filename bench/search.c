/* This benchmark compares the shard service of examples/search.c with one plain SQLite FTS5 database. All nodes run in
 * this process, and store their data below $TMPDIR.
 *
 *   bench-search [documents (200000)]
 *
 * A document has 20 to 100 words, whose frequencies follow Zipf's law. A query is one word, which about 0.2% of
 * the documents have. */
int example_main(int argc, char **argv);
#define main  example_main
#define check check_result
#include "../examples/search.c" /* NOLINT(bugprone-suspicious-include): The example has the callbacks. */
#undef check
#undef main

#include <datacake/datacake.h>
#include <ftw.h>
#include <pthread.h>
#include <stdatomic.h>
#include <unistd.h>

#include "bench.h"
#include "store/for_server.h"

#define SHARDS      16u
#define NODES_MAX   4u
#define CLIENTS     8u
#define CORES       2u
#define ROUNDS      3u
#define MEASURED_S  3.0
#define SAMPLES_MAX 100000u
#define WRITE_DOCS  1000u
#define TEXT_MAX    1024u
#define DAY_MS      86400000u

typedef struct {
    char directory[256];
    cake_instance_t *instance;
} member_t;

/* A client queries the node, or the plain database if there is no node. */
typedef struct {
    cake_store_t *store;
    cake_consistency_t level;
    uint64_t random;
    size_t count;
    double *samples;
    void *index;
} client_t;

typedef struct {
    double per_second, median_ms, cpu_ms;
} load_t;

static char root[128];
static unsigned documents;
static char **texts;
static atomic_bool is_writing;

static uint64_t draw(uint64_t *random)
{
    *random = *random * UINT64_C(6364136223846793005) + UINT64_C(1442695040888963407);
    return *random >> 33;
}

/* Each of 16 powers of two is equally likely, so the frequency of a word is about inverse to its number. */
static char *new_text(uint64_t *random)
{
    char text[TEXT_MAX];
    size_t len = 0;
    for (uint64_t words = 20 + draw(random) % 81; words > 0; words--) {
        const uint64_t power = UINT64_C(1) << draw(random) % 16;
        len += (size_t)snprintf(text + len, sizeof text - len, "w%u ", (unsigned)(power + draw(random) % power));
    }
    char *copy = strdup(text);
    check(copy == NULL ? CAKE_ENOMEM : 0, "texts");
    return copy;
}

static const char *key_of(unsigned number, char key[32])
{
    snprintf(key, 32, "article:%08x:%u", number * 2654435761u, number);
    return key;
}

static int compare_numbers(const void *left, const void *right)
{
    return (*(const double *)left > *(const double *)right) - (*(const double *)left < *(const double *)right);
}

static double median(double *numbers, size_t count)
{
    qsort(numbers, count, sizeof *numbers, compare_numbers);
    return numbers[count / 2];
}

static int remove_file(const char *path, const struct stat *status, int kind, struct FTW *place)
{
    (void)status, (void)kind, (void)place;
    return remove(path);
}

/* ---- The plain database ------------------------------------------------------------------------------------------ */

/* The database has the example's schema, and its statements skip the deletes. It has no service, so `out` is NULL. */
static double build_plain(void)
{
    void *index;
    char key[32];
    check(drop_index(root, 0), "drop");
    const double start = seconds();
    check(open_index(root, 0, &index, NULL), "open");
    check(run(index, BEGIN, NULL, 0, NULL), "begin");
    for (unsigned i = 0; i < documents; i++) {
        const cake_slice_t row[] = {cake_slice_str(key_of(i, key)), cake_slice_str(texts[i])};
        check(run(index, INSERT, row, 2, NULL), "insert");
        check(run(index, INDEX, row, 2, NULL), "index");
    }
    check(run(index, COMMIT, NULL, 0, NULL), "commit");
    const double elapsed = seconds() - start;
    close_index(index);
    return elapsed;
}

static void query_plain(const index_t *index, const char *word)
{
    sqlite3_stmt *rows = index->statements[MATCH];
    sqlite3_bind_text(rows, 1, word, -1, SQLITE_STATIC);
    while (sqlite3_step(rows) == SQLITE_ROW)
        (void)sqlite3_column_text(rows, 0);
    check(sqlite3_reset(rows) == SQLITE_OK ? 0 : CAKE_EIO, "query");
}

/* ---- The nodes --------------------------------------------------------------------------------------------------- */

static void start_node(member_t *members, unsigned i)
{
    const char *seed = i > 0 ? cake_node_address(members[0].instance->node) : NULL;
    const cake_node_config_t node = {sizeof node, .node_id = (uint16_t)(i + 1), .listen_addr = "127.0.0.1:0",
                                     .seeds = &seed, .seed_count = i > 0};
    const cake_instance_options_t options = {sizeof options, .path = members[i].directory, .node = &node};
    check(cake_instance_open(&options, &members[i].instance, NULL), "start");
    check(cake_store_wait_for(members[i].instance->store, NULL, 0, 60000), "join");
}

static void write_documents(cake_store_t *store, unsigned first, unsigned count, uint64_t ttl_ms)
{
    const cake_write_options_t options = {sizeof options, .level = CAKE_QUORUM, .timeout_ms = 60000, .may_split = true};
    char keys[WRITE_DOCS][32];
    cake_edit_t edits[WRITE_DOCS];
    for (unsigned end = first + count, size; first < end; first += size) {
        for (size = 0; size < WRITE_DOCS && first + size < end; size++)
            edits[size] = (cake_edit_t){cake_key_str(key_of(first + size, keys[size])), texts[first + size],
                                        strlen(texts[first + size]), .ttl_ms = ttl_ms};
        check(cake_store_write(store, "texts", edits, size, &options, NULL), "write");
    }
}

static void start_cluster(member_t *members, unsigned count)
{
    const cake_cluster_operation_t create = {sizeof create,    CAKE_CLUSTER_CREATE_KEYSPACE, .keyspace = "texts",
                                             .shards = SHARDS, .count = count > 1 ? 3 : 1,   .if_missing = true};
    for (unsigned i = 0; i < count; i++) {
        snprintf(members[i].directory, sizeof members[i].directory, "%s/node-%u-of-%u", root, i + 1, count);
        start_node(members, i);
    }
    for (unsigned i = 0; i < count; i++)
        check(cake_cluster_operate(members[i].instance->node, &create, NULL), "create");
    write_documents(members[0].instance->store, 0, documents, DAY_MS);
}

static void ignore_answers(int err, const char *message, const cake_shard_answer_t *const *answers, size_t count,
                           void *arg)
{
    (void)answers, (void)count, (void)arg;
    check(err, message);
}

static void query_node(cake_store_t *store, cake_consistency_t level, const char *word)
{
    const cake_shard_call_t call = {sizeof call,          "search",       "texts",
                                    cake_slice_str(word), .level = level, .timeout_ms = 600000};
    check(cake_shard_call(store, &call, ignore_answers, NULL), "call");
}

static cake__service_counts_t counts_of(const member_t *member)
{
    cake__service_counts_t counts;
    check(cake__store_service_counts(member->instance->store, &counts), "counts");
    return counts;
}

/* Returns the seconds until all states are current. Another version causes a rebuild from the stored documents. */
static double add_service(member_t *member, uint32_t version, uint32_t threads)
{
    const cake_shard_service_t service = {sizeof service, "search",    "texts",    version,
                                          threads,        open_index,  apply,      match,
                                          list_keys,      close_index, drop_index, member->directory};
    (void)cake_shard_service_remove(member->instance->store, "texts", "search");
    const double start = seconds();
    check(cake_shard_service_add(member->instance->store, &service), "add");
    while (counts_of(member).building > 0 || counts_of(member).current == 0)
        usleep(5000);
    return seconds() - start;
}

/* ---- Load -------------------------------------------------------------------------------------------------------- */

static void *run_client(void *arg)
{
    client_t *client = arg;
    for (const double end = seconds() + MEASURED_S; seconds() < end && client->count < SAMPLES_MAX;) {
        char word[16];
        snprintf(word, sizeof word, "w%u", (unsigned)(1024 + draw(&client->random) % 3072));
        const double start = seconds();
        if (client->store == NULL)
            query_plain(client->index, word);
        else
            query_node(client->store, client->level, word);
        client->samples[client->count++] = seconds() - start;
    }
    return NULL;
}

/* The clients are spread over the members. Without members, they query the plain database. */
static load_t measure(const member_t *members, unsigned member_count, unsigned count, cake_consistency_t level)
{
    static double samples[CLIENTS][SAMPLES_MAX];
    client_t clients[CLIENTS] = {0};
    pthread_t threads[CLIENTS];
    const double start = seconds(), cpu_start = cpu_seconds();
    double total = 0;
    for (unsigned i = 0; i < count; i++) {
        clients[i] = (client_t){member_count > 0 ? members[i % member_count].instance->store : NULL, level,
                                (uint64_t)(start * 1e6) + i, .samples = samples[i]};
        if (member_count == 0)
            check(open_index(root, 0, &clients[i].index, NULL), "open");
    }
    for (unsigned i = 0; i < count; i++)
        check(pthread_create(&threads[i], NULL, run_client, &clients[i]) == 0 ? 0 : CAKE_ENOMEM, "thread");
    for (unsigned i = 0; i < count; i++) {
        pthread_join(threads[i], NULL);
        total += (double)clients[i].count;
    }
    for (unsigned i = 0; member_count == 0 && i < count; i++)
        close_index(clients[i].index);
    return (load_t){total / (seconds() - start), 1000 * median(samples[0], clients[0].count),
                    1000 * (cpu_seconds() - cpu_start) / total};
}

static void *write_steadily(void *store)
{
    uint64_t random = 2;
    for (double due = seconds(); atomic_load(&is_writing);) {
        write_documents(store, (unsigned)(draw(&random) % (documents - 10)), 10, DAY_MS);
        due += 0.01;
        if (due > seconds())
            usleep((useconds_t)((due - seconds()) * 1e6) % 10001);
    }
    return NULL;
}

static void compare_queries(const member_t *members, unsigned count)
{
    const load_t plain = measure(NULL, 0, CORES, CAKE_NONE), plain_alone = measure(NULL, 0, 1, CAKE_NONE);
    const load_t many = measure(members, count, CLIENTS, CAKE_QUORUM), alone = measure(members, count, 1, CAKE_QUORUM);
    printf("%u nodes, queries per second: %.0f, plain with %u connections %.0f, ratio %.2f\n", count, many.per_second,
           CORES, plain.per_second, many.per_second / plain.per_second);
    printf("%u nodes, median latency: %.2f ms, plain %.2f ms, ratio %.2f\n", count, alone.median_ms,
           plain_alone.median_ms, plain_alone.median_ms / alone.median_ms);
}

/* ---- Cases ------------------------------------------------------------------------------------------------------- */

static void measure_builds(member_t *member)
{
    double plain[ROUNDS], two[ROUNDS], ratios[ROUNDS], build_gains[ROUNDS], query_gains[ROUNDS];
    for (unsigned i = 0; i < ROUNDS; i++) {
        plain[i] = build_plain();
        const double one = add_service(member, 2 * i, 1),
                     one_rate = measure(member, 1, CLIENTS, CAKE_QUORUM).per_second;
        two[i] = add_service(member, 2 * i + 1, CORES);
        query_gains[i] = measure(member, 1, CLIENTS, CAKE_QUORUM).per_second / one_rate;
        ratios[i] = plain[i] / two[i];
        build_gains[i] = one / two[i];
    }
    printf("build of %u documents: %.2f s, plain %.2f s, ratio %.2f\n", documents, median(two, ROUNDS),
           median(plain, ROUNDS), median(ratios, ROUNDS));
    printf("two threads against one: build ratio %.2f, query ratio %.2f\n", median(build_gains, ROUNDS),
           median(query_gains, ROUNDS));
}

static void measure_restart(member_t *member)
{
    const unsigned changed = documents / 1000, expiring = documents / 500;
    write_documents(member->instance->store, 0, expiring, 2000);
    query_node(member->instance->store, CAKE_QUORUM, "w1");
    check(cake_shard_service_remove(member->instance->store, "texts", "search"), "remove");
    write_documents(member->instance->store, expiring, changed, DAY_MS);
    check(cake_instance_close(member->instance), "close");
    sleep(3);
    start_node(member, 0);
    const double elapsed = add_service(member, 2 * ROUNDS - 1, CORES);
    sleep(1); /* The store applies expiries in the background. */
    query_node(member->instance->store, CAKE_QUORUM, "w1");
    printf("restart after %u changes and %u expiries: %.2f s, %u changes applied, %u rebuilds\n", changed, expiring,
           elapsed, (unsigned)counts_of(member).changes, (unsigned)counts_of(member).rebuilds);
}

static void measure_levels(const member_t *members, unsigned count)
{
    double ratios[ROUNDS];
    pthread_t writer;
    for (unsigned i = 0; i < ROUNDS; i++)
        ratios[i] = measure(members, count, 1, CAKE_NONE).cpu_ms / measure(members, count, 1, CAKE_QUORUM).cpu_ms;
    printf("%u nodes, CPU time of a call at quorum against none: ratio %.2f\n", count, median(ratios, ROUNDS));
    const load_t idle = measure(members, count, 1, CAKE_QUORUM);
    atomic_store(&is_writing, true);
    check(pthread_create(&writer, NULL, write_steadily, members[1].instance->store) == 0 ? 0 : CAKE_ENOMEM, "thread");
    const load_t busy = measure(members, count, 1, CAKE_QUORUM);
    atomic_store(&is_writing, false);
    pthread_join(writer, NULL);
    printf("%u nodes, median latency with 1,000 writes per second: %.2f ms, without writes %.2f ms, ratio %.2f\n",
           count, busy.median_ms, idle.median_ms, idle.median_ms / busy.median_ms);
}

static void measure_shares(const member_t *members, unsigned count)
{
    double total = 0;
    (void)measure(members, 1, CLIENTS, CAKE_QUORUM);
    for (unsigned i = 0; i < count; i++)
        total += (double)counts_of(&members[i]).answers;
    printf("%u nodes, share of the requests of node 1 that each node answers:", count);
    for (unsigned i = 0; i < count; i++)
        printf(" %.0f%%", 100 * (double)counts_of(&members[i]).answers / total);
    printf("\n");
}

static void run_cluster(unsigned count)
{
    member_t members[NODES_MAX];
    start_cluster(members, count);
    for (unsigned i = 0; count > 1 && i < count; i++)
        (void)add_service(&members[i], 0, CORES);
    if (count == 1) {
        measure_builds(members);
        compare_queries(members, count);
        measure_restart(members);
    } else if (count < NODES_MAX) {
        compare_queries(members, count);
        measure_levels(members, count);
    } else {
        measure_shares(members, count);
    }
    for (unsigned i = 0; i < count; i++)
        check(cake_instance_close(members[i].instance), "close");
}

int main(int argc, char **argv)
{
    const char *temporary = getenv("TMPDIR");
    uint64_t random = 1;
    documents = argc > 1 ? (unsigned)strtoul(argv[1], NULL, 10) : 200000;
    if (documents < WRITE_DOCS)
        return fputs("usage: bench-search [DOCUMENTS], with at least 1000 documents\n", stderr), 2;
    setvbuf(stdout, NULL, _IOLBF, 0);
    sqlite3_config(SQLITE_CONFIG_MEMSTATUS, 0);
    snprintf(root, sizeof root, "%s/bench-search-XXXXXX", temporary != NULL ? temporary : "/tmp");
    texts = calloc(documents, sizeof *texts);
    check(texts == NULL || mkdtemp(root) == NULL ? CAKE_EIO : 0, root);
    for (unsigned i = 0; i < documents; i++)
        texts[i] = new_text(&random);
    run_cluster(1);
    run_cluster(3);
    run_cluster(NODES_MAX);
    return nftw(root, remove_file, 16, FTW_DEPTH | FTW_PHYS) != 0;
}
