/* An election: three nodes in one process stand for it. When the leader's node stops, another one leads. */
#include <datacake/datacake.h>
#include <stdio.h>
#include <stdlib.h>

#define NODES 3

static void check(int err)
{
    if (err != 0) {
        fprintf(stderr, "leader: %s\n", cake_strerror(err));
        exit(1);
    }
}

int main(void)
{
    cake_node_t *nodes[NODES];
    cake_registers_t *registers[NODES];
    const char *seed = NULL;
    const uint16_t ids[NODES] = {1, 2, 3};
    for (int i = 0; i < NODES; i++) {
        cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
        cake_storage_t *storage;
        config.node_id = ids[i];
        config.listen_addr = "127.0.0.1:0";
        config.seeds = &seed;
        config.seed_count = i > 0;
        check(cake_node_start(&config, &nodes[i]));
        check(cake_memory_open(&storage)); /* a real one has to keep its votes: cake_sqlite_open */
        check(cake_registers_open(nodes[i], storage, NULL, &registers[i]));
        seed = cake_node_address(nodes[0]);
    }
    check(cake_node_wait_for(nodes[0], ids, NODES, 60000));

    uint64_t token = 0;
    for (int i = 0; i < 2; i++) {
        cake_lock_options_t options = CAKE_LOCK_OPTIONS_INIT;
        cake_lock_t *lock;
        cake_doc_t *leader;
        options.lease_ms = 1000;
        options.wait_ms = 60000; /* the second waits for the lease of the first to end */
        options.holder = cake_slice_str(cake_node_address(nodes[i]));
        check(cake_lock_take(registers[i], "leader", &options, &lock));
        check(cake_lock_holder(registers[2], "leader", token, 60000, &leader));
        token = cake_doc_timestamp(leader);
        printf("node 3 follows %s, token %llu\n", (const char *)cake_doc_value(leader).data, (unsigned long long)token);
        cake_doc_free(leader);
        cake_node_stop(nodes[i]);
    }
    cake_node_stop(nodes[2]);
    return 0;
}
