/* Six processes hold more data than any one of them can store: cc sharded.c $(pkg-config --cflags --libs datacake)
 *
 * Each storage backend has a limit of 4 MiB. The keyspace has 5 MiB of documents and three replicas of each shard, so
 * each of the six nodes stores half of the documents. */
#include <datacake/datacake.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#define NODES       6
#define LIMIT_BYTES (4u << 20)
#define DOCUMENTS   1280
#define VALUE_BYTES 4096
#define KEYSPACE    "photos"

typedef struct member {
    cake_node_t *node;
    cake_store_t *store;
    cake_registers_t *registers;
} member_t;

static int open_store(member_t *member)
{
    cake_storage_t *storage = NULL;
    cake_memory_options_t memory = CAKE_MEMORY_OPTIONS_INIT;
    cake_store_options_t options = CAKE_STORE_OPTIONS_INIT;
    memory.max_bytes = LIMIT_BYTES;
    options.timeout_ms = 60000;
    int err = cake_memory_open_with(&memory, &storage);
    if (err == 0 && (err = cake_store_open(member->node, storage, &options, &member->store)) != 0)
        cake_storage_close(storage);
    return err;
}

/* The registers decide where the shards are, so every node opens them with its store. */
static int open_registers(member_t *member)
{
    cake_storage_t *storage = NULL;
    cake_registers_options_t options = CAKE_REGISTERS_OPTIONS_INIT;
    options.store = member->store;
    int err = cake_memory_open(&storage);
    if (err == 0 && (err = cake_registers_open(member->node, storage, &options, &member->registers)) != 0)
        cake_storage_close(storage);
    return err;
}

/* seed is the address of the first node, or NULL for that node itself. */
static int start(member_t *member, uint16_t id, const char *seed)
{
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    config.node_id = id;
    config.listen_addr = "127.0.0.1:0";
    config.seeds = &seed;
    config.seed_count = seed != NULL ? 1 : 0;
    int err = cake_node_start(&config, &member->node);
    if (err == 0)
        err = open_store(member);
    return err != 0 ? err : open_registers(member);
}

/* A child process reads the seed from one pipe, and serves until the parent closes the other pipe. */
static int serve(uint16_t id, int seeds, int lifeline)
{
    member_t member = {NULL, NULL, NULL};
    char seed[CAKE_ADDR_TEXT_MAX], byte;
    const bool has_started = read(seeds, seed, sizeof seed) == sizeof seed && start(&member, id, seed) == 0;
    const bool has_served = has_started && read(lifeline, &byte, 1) == 0;
    cake_node_stop(member.node);
    return !has_served;
}

static int create_keyspace(const member_t *member)
{
    const uint16_t ids[NODES] = {1, 2, 3, 4, 5, 6};
    cake_cluster_operation_t operation = CAKE_CLUSTER_OPERATION_INIT;
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    operation.action = CAKE_CLUSTER_CREATE_KEYSPACE;
    operation.keyspace = KEYSPACE;
    operation.shards = 64;
    operation.count = 3;
    int err = cake_store_wait_for(member->store, ids, NODES, 120000);
    if (err == 0)
        err = cake_cluster_operate(member->node, &operation, &outcome);
    puts(outcome.message);
    return err;
}

/* The calls are the same as in any other keyspace. The node forwards those whose shards it does not have. */
static int write_and_read(cake_store_t *store)
{
    char key[32], value[VALUE_BYTES] = "";
    int err = 0;
    for (int i = 0; err == 0 && i < DOCUMENTS; i++) {
        snprintf(key, sizeof key, "photo-%d", i);
        memcpy(value, key, strlen(key) + 1);
        err = cake_store_put(store, KEYSPACE, cake_key_str(key), value, sizeof value, CAKE_ALL);
    }
    for (int i = 0; err == 0 && i < DOCUMENTS; i++) {
        cake_doc_t *doc = NULL;
        snprintf(key, sizeof key, "photo-%d", i);
        err = cake_store_get(store, KEYSPACE, cake_key_str(key), &doc);
        if (err == 0 && strcmp(cake_doc_value(doc).data, key) != 0)
            err = CAKE_ECORRUPT;
        cake_doc_free(doc);
    }
    if (err != 0) {
        char message[CAKE_STORE_MESSAGE_MAX];
        cake_store_last_message(store, message);
        fprintf(stderr, "%s: %s\n", key, message);
    }
    return err;
}

static int show_nodes(cake_node_t *node)
{
    cake_shards_t *status;
    const int err = cake_cluster_shards(node, &status);
    if (err != 0)
        return err;
    printf("the keyspace has %llu KiB\n", (unsigned long long)status->keyspaces[0]->documents * VALUE_BYTES / 1024);
    for (size_t i = 0; i < status->host_count; i++) {
        const cake_shard_host_t *host = status->hosts[i];
        printf("node %u stores %llu KiB in %u shards, and has a limit of %llu KiB\n", host->node_id,
               (unsigned long long)host->documents * VALUE_BYTES / 1024, host->shards,
               (unsigned long long)host->capacity_bytes / 1024);
    }
    cake_shards_free(status);
    return 0;
}

static int lead(member_t *member, int seeds)
{
    char seed[CAKE_ADDR_TEXT_MAX] = "";
    int err = start(member, 1, NULL);
    if (err == 0)
        snprintf(seed, sizeof seed, "%s", cake_node_address(member->node));
    for (int id = 2; err == 0 && id <= NODES; id++)
        err = write(seeds, seed, sizeof seed) == sizeof seed ? 0 : CAKE_EIO;
    if (err == 0)
        err = create_keyspace(member);
    if (err == 0)
        err = write_and_read(member->store);
    return err != 0 ? err : show_nodes(member->node);
}

int main(void)
{
    int seeds[2], lifeline[2];
    if (pipe(seeds) != 0 || pipe(lifeline) != 0)
        return 1;
    for (uint16_t id = 2; id <= NODES; id++) { /* A process must fork before it starts a node. */
        const pid_t child = fork();
        if (child < 0)
            return 1;
        if (child == 0) {
            close(seeds[1]);
            close(lifeline[1]);
            return serve(id, seeds[0], lifeline[0]);
        }
    }
    member_t member = {NULL, NULL, NULL};
    const int err = lead(&member, seeds[1]);
    if (err != 0)
        fprintf(stderr, "sharded: %s\n", cake_strerror(err));
    close(seeds[1]);
    close(lifeline[1]);
    bool has_failed = err != 0;
    for (int status; wait(&status) > 0;)
        has_failed |= status != 0;
    cake_node_stop(member.node);
    return has_failed;
}
