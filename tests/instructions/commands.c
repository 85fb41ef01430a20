/* Runs pipelines of Redis commands on one simulated node, so that scripts/count-instructions can measure them.
 *
 * The simulated clock makes every run execute the same instructions. The program prints one line for each measurement:
 * the mode, the command and the number of commands. Arguments select one mode, and one command. */
#include "group/cluster_test.h"
#include "resp/clients_test.h"

#define CLIENTS  16u
#define PIPELINE 16u
#define KEYS     1024u
#define VALUE    "0123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789"

/* In these commands, @ stands for a key of 40 bytes, # for a number, and % for the value. */
typedef struct {
    const char *name;
    const char *command;
    const char *setup; /* This command runs first, `elements` times for each key. */
    unsigned keys, elements;
} workload_t;

static const workload_t workloads[] = {
    {"GET", "GET @", "SET @ %", KEYS, 1},
    {"MGET", "MGET @ @ @ @ @ @ @ @ @ @", "SET @ %", KEYS, 1},
    {"SET", "SET @ %", "SET @ %", KEYS, 1},
    {"SET_EX", "SET @ % EX 1000", "SET @ % EX 500", KEYS, 1},
    {"INCR", "INCR @", "INCR @", KEYS, 1},
    {"HSET", "HSET @ field:# %", "HSET @ field:# %", 64, 10},
    {"HGETALL", "HGETALL @", "HSET @ field:# %", 64, 10},
    {"SADD", "SADD @ member:#", "SADD @ member:#", 64, 10},
    {"LPUSH", "LPUSH @ %", "LPUSH @ %", 64, 10},
    {"LPOP", "LPOP @", "LPUSH @ %", 64, 32},
    {"LRANGE", "LRANGE @ 0 99", "LPUSH @ %", 8, 100},
    {"ZADD", "ZADD @ # member:#", "ZADD @ # member:#", 64, 10},
    {"ZRANGE", "ZRANGE @ 0 9", "ZADD @ # member:#", 64, 10},
    {"EVAL", "EVAL return(redis.call('get',KEYS[1])) 1 @", "SET @ %", KEYS, 1},
};

typedef struct {
    test_cluster_t test;
    client_t clients[CLIENTS];
    cake__buf_t pipelines[KEYS / PIPELINE];
    unsigned prefix, counter;
} counted_node_t;

/* Callgrind resets its counters before the first function, and reports them before the second one. */
void begin_measurement(void);
void end_measurement(void);

__attribute__((noinline)) void begin_measurement(void)
{
    __asm__ volatile("nop");
}

__attribute__((noinline)) void end_measurement(void)
{
    __asm__ volatile("nop; nop");
}

static void open_node(counted_node_t *node, bool is_consistent)
{
    static const cake_redis_db_t db = {.number = 0, .keyspace = "zero", .is_cache = true};
    static const cake_redis_db_t consistent_db = {.number = 0, .keyspace = "zero"};
    const cake_machine_t *machines[] = {cake_redis_machine()};
    voting_t *voting = &node->test.voting;
    cake_groups_options_t groups = {sizeof groups, .machines = machines, .machine_count = 1};
    cake_redis_options_t options = {sizeof options, "10.0.0.1:6379", &db, 1, .trusts_network = true};
    cake_redis_t *redis;
    voting_begin(voting, 1, NULL);
    if (is_consistent) {
        assert_int_equal(change_to(voting, 1, "1"), 0);
        groups.registers = voting->nodes[1].registers;
        assert_true(cake_memory_open(&groups.wal) == 0 && cake_memory_open(&groups.snapshots) == 0);
        assert_int_equal(cake_groups_open(voting->cluster.members[1].node, &groups, &options.groups), 0);
        options.dbs = &consistent_db;
        options.consistent_dbs = 1;
    }
    assert_int_equal(cake_redis_open(voting->cluster.members[1].store, &options, &redis), 0);
    pass_ms(voting, 5000);
    for (size_t i = 0; i < CLIENTS; i++)
        client_open(&node->clients[i], &voting->cluster, 1);
}

static void encode_command(counted_node_t *node, const char *pattern, unsigned keys, cake__buf_t *out)
{
    cake__buf_t words = {.alloc = &cake__libc_alloc}, word = words;
    unsigned count = 0;
    node->counter++;
    for (const char *at = pattern; at == pattern || at[-1] != '\0'; at++) {
        if (*at == '@') {
            cake__put_text(&word, "application:tenant:%02u:session:%010u", node->prefix,
                           (node->counter * 389 + count * 101) % keys);
        } else if (*at == '#') {
            cake__put_text(&word, "%09u", node->counter * 7919 % 1000003);
        } else if (*at == '%') {
            cake__put_text(&word, VALUE);
        } else if (*at != ' ' && *at != '\0') {
            cake__put_u8(&word, (uint8_t)*at);
        } else {
            cake__put_text(&words, "$%zu\r\n%.*s\r\n", word.len, (int)word.len, (const char *)word.data);
            cake__buf_clear(&word);
            count++;
        }
    }
    cake__put_text(out, "*%u\r\n", count);
    cake__put_bytes(out, words.data, words.len);
    cake__buf_free(&words);
    cake__buf_free(&word);
}

/* Returns the number of pipelines. */
static size_t encode_pipelines(counted_node_t *node, const char *pattern, unsigned keys, size_t commands)
{
    const size_t count = (commands + PIPELINE - 1) / PIPELINE;
    for (size_t i = 0; i < count; i++) {
        cake__buf_free(&node->pipelines[i]);
        node->pipelines[i].alloc = &cake__libc_alloc;
        for (size_t k = i * PIPELINE; k < commands && k < (i + 1) * PIPELINE; k++)
            encode_command(node, pattern, keys, &node->pipelines[i]);
    }
    return count;
}

static void run_pipelines(counted_node_t *node, size_t count)
{
    for (size_t first = 0; first < count; first += CLIENTS) {
        for (size_t i = 0; i < CLIENTS && first + i < count; i++) {
            client_t *client = &node->clients[i];
            cake__buf_clear(&client->in);
            client->out = node->pipelines[first + i];
            assert_int_equal(cake__run_on_loop(client->env, client_write, client), 0);
        }
        pass_ms(&node->test.voting, 10);
        for (size_t i = 0; i < CLIENTS && first + i < count; i++) {
            const cake__buf_t *replies = &node->clients[i].in;
            assert_true(replies->len > 2 && replies->data[0] != '-' && memcmp(replies->data, "$-1", 3) != 0);
        }
    }
}

/* The command runs once before it is measured, because a first use builds indexes and grows buffers. */
static void measure(counted_node_t *node, const char *mode, const workload_t *workload)
{
    const size_t commands = workload->elements == 100 ? CLIENTS * PIPELINE : KEYS;
    node->prefix = (unsigned)(workload - workloads);
    for (size_t left = (size_t)workload->keys * workload->elements, now; left > 0; left -= now) {
        now = (size_t)cake__min_u64(left, KEYS);
        run_pipelines(node, encode_pipelines(node, workload->setup, workload->keys, now));
    }
    run_pipelines(node, encode_pipelines(node, workload->command, workload->keys, (size_t)CLIENTS * PIPELINE));
    const size_t count = encode_pipelines(node, workload->command, workload->keys, commands);
    begin_measurement();
    run_pipelines(node, count);
    end_measurement();
    printf("%s %s %zu\n", mode, workload->name, commands);
}

int main(int argc, char **argv)
{
    static const char *const modes[] = {"merging", "consistent"};
    static counted_node_t nodes[CAKE_COUNT_OF(modes)];
    for (size_t m = 0; m < CAKE_COUNT_OF(modes); m++) {
        if (argc > 1 && strcmp(argv[1], modes[m]) != 0)
            continue;
        open_node(&nodes[m], m == 1);
        for (size_t w = 0; w < CAKE_COUNT_OF(workloads); w++) {
            if (argc <= 2 || strcmp(argv[2], workloads[w].name) == 0)
                measure(&nodes[m], modes[m], &workloads[w]);
        }
    }
    return 0;
}
