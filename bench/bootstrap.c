/* bootstrap.c measures how soon a new cluster serves. Usage: bench-bootstrap [ADDRESS [ROUNDS]]
 *
 * The nodes run in this process on SQLite, and listen on ADDRESS, an IP address of this machine. Default: 127.0.0.1.
 * They set bootstrap_expect, because the store of a first node without seeds would otherwise not wait at all.
 * Each line shows the slowest of all rounds, from the start of the last node until that node has completed its first
 * quorum write, lock and consistent write. The ratio compares that time with the limit of 2 seconds. */
#include <string.h>

#include <datacake/consistent.h>
#include <datacake/lock.h>

#include "register_nodes.h"

#define NODES_MAX 3
#define LIMIT_S   2.0
#define GIVE_UP_S 60.0

typedef struct member {
    cake_node_t *node;
    cake_store_t *store;
    cake_registers_t *registers;
    cake_redis_t *redis;
} member_t;

static cake_storage_t *open_part(const char *dir, const char *part, int id)
{
    char path[256];
    (void)snprintf(path, sizeof path, "%s/%s-%d", dir, part, id);
    const bool is_of_groups = strcmp(part, "wal") == 0 || strcmp(part, "snapshots") == 0;
    return is_of_groups ? open_group_storage("sqlite", path) : open_storage("sqlite", path);
}

static member_t start_member(const char *dir, const char *listen, int id, int count, const char *seed)
{
    static const cake_redis_db_t db = {.number = 0, .keyspace = "redis"};
    static const cake_log_t silent = {.write = NULL};
    const cake_machine_t *machine = cake_redis_machine();
    const cake_node_config_t config = {.size = sizeof config,
                                       .node_id = (uint16_t)id,
                                       .listen_addr = listen,
                                       .seeds = &seed,
                                       .seed_count = seed != NULL,
                                       .bootstrap_expect = (uint64_t)count,
                                       .log = &silent};
    member_t member;
    check(cake_node_start(&config, &member.node), "a node");
    check(cake_store_open(member.node, open_part(dir, "store", id), NULL, &member.store), "a store");
    const cake_registers_options_t registers = {.size = sizeof registers, .store = member.store};
    check(cake_registers_open(member.node, open_part(dir, "registers", id), &registers, &member.registers),
          "registers");
    const cake_groups_options_t groups = {.size = sizeof groups,
                                          .registers = member.registers,
                                          .wal = open_part(dir, "wal", id),
                                          .snapshots = open_part(dir, "snapshots", id),
                                          .machines = &machine,
                                          .machine_count = 1};
    cake_redis_options_t redis = {
        .size = sizeof redis, .listen_addr = "127.0.0.1:0", .dbs = &db, .db_count = 1, .consistent_dbs = 1};
    check(cake_groups_open(member.node, &groups, &redis.groups), "the groups");
    check(cake_redis_open(member.store, &redis, &member.redis), "the Redis port");
    return member;
}

static int write_at_quorum(const member_t *member)
{
    return cake_store_put(member->store, "bench", cake_key_str("key"), "x", 1, CAKE_QUORUM);
}

static int take_lock(const member_t *member)
{
    cake_lock_t *lock;
    const int err = cake_lock_take(member->registers, "bench", NULL, &lock);
    return err != 0 ? err : cake_lock_release(lock);
}

static int write_consistently(const member_t *member)
{
    return cake_consistent_put(member->redis, 0, cake_slice_str("key"), cake_slice_str("x"), 0, NULL, NULL);
}

static const struct {
    const char *name;
    int (*run)(const member_t *member);
} requests[] = {{"quorum write", write_at_quorum}, {"lock", take_lock}, {"consistent write", write_consistently}};

#define REQUEST_COUNT (sizeof requests / sizeof requests[0])

static void run_round(const char *listen, int count, double worst_s[REQUEST_COUNT])
{
    char dir[] = "/tmp/datacake-bench-XXXXXX";
    member_t members[NODES_MAX];
    double started_s = 0;
    check(mkdtemp(dir) == NULL ? CAKE_EIO : 0, "a directory");
    for (int i = 0; i < count; i++) {
        started_s = seconds();
        members[i] = start_member(dir, listen, i + 1, count, i == 0 ? NULL : cake_node_address(members[0].node));
    }
    for (size_t i = 0; i < REQUEST_COUNT; i++) {
        int err;
        while ((err = requests[i].run(&members[count - 1])) != 0 && seconds() - started_s < GIVE_UP_S)
            nanosleep(&(struct timespec){.tv_nsec = 5000000}, NULL);
        check(err, requests[i].name);
        const double elapsed_s = seconds() - started_s;
        worst_s[i] = elapsed_s > worst_s[i] ? elapsed_s : worst_s[i];
    }
    for (int i = 0; i < count; i++)
        check(cake_node_stop(members[i].node), "stopping");
    char command[64];
    (void)snprintf(command, sizeof command, "rm -rf '%s'", dir);
    check(system(command) == 0 ? 0 : CAKE_EIO, "removing the directory");
}

int main(int argc, char **argv)
{
    char listen[CAKE_ADDR_TEXT_MAX];
    const long rounds = argc > 2 ? strtol(argv[2], NULL, 10) : 5;
    check(rounds < 1 ? CAKE_EINVAL : 0, "the number of rounds");
    (void)snprintf(listen, sizeof listen, "%s:0", argc > 1 ? argv[1] : "127.0.0.1");
    printf("nodes  %-16s  seconds  ratio to the limit\n", "first");
    for (int count = 1; count <= NODES_MAX; count += 2) {
        double worst_s[REQUEST_COUNT] = {0};
        for (long round = 0; round < rounds; round++)
            run_round(listen, count, worst_s);
        for (size_t i = 0; i < REQUEST_COUNT; i++)
            printf("%5d  %-16s  %7.2f  %5.2f\n", count, requests[i].name, worst_s[i], worst_s[i] / LIMIT_S);
    }
    return 0;
}
