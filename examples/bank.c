/* This program keeps a bank in a replicated state machine on three nodes. It transfers money, stops the leader while
 * transfers are in flight, and exits with 0 only if every transfer has been applied exactly once. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <datacake/group.h>

enum { NODES = 3, ACCOUNTS = 10, OPENING_BALANCE = 100, TRANSFERS = 20000 };

/* All nodes run on one machine here. A real program should encode its commands and snapshots in a portable format. */
typedef struct {
    int64_t balances[ACCOUNTS];
    int64_t transfer_count;
} bank_t;

typedef struct {
    uint32_t from, to, amount;
} transfer_t;

static bool move_money(bank_t *bank, transfer_t transfer)
{
    if (transfer.from >= ACCOUNTS || transfer.to >= ACCOUNTS || bank->balances[transfer.from] < transfer.amount)
        return false;
    bank->balances[transfer.from] -= transfer.amount;
    bank->balances[transfer.to] += transfer.amount;
    bank->transfer_count++;
    return true;
}

static int bank_create(void *arg, const char *group, void **state)
{
    bank_t *bank = *state = calloc(1, sizeof *bank);
    for (int i = 0; bank != NULL && i < ACCOUNTS; i++)
        bank->balances[i] = OPENING_BALANCE;
    return bank == NULL ? CAKE_ENOMEM : 0;
}

static int bank_apply(void *bank, const cake_entry_t *entry, cake_output_t *result)
{
    transfer_t transfer;
    if (entry->command.len != sizeof transfer)
        return cake_output_write(result, "invalid", 7);
    memcpy(&transfer, entry->command.data, sizeof transfer);
    return move_money(bank, transfer) ? cake_output_write(result, "done", 4) : cake_output_write(result, "declined", 8);
}

static int bank_save(void *bank, cake_output_t *snapshot)
{
    return cake_output_write(snapshot, bank, sizeof(bank_t));
}

static int bank_load(void *bank, cake_input_t *snapshot)
{
    return cake_input_read(snapshot, bank, sizeof(bank_t));
}

static int bank_query(void *bank, cake_slice_t query, cake_output_t *result)
{
    return bank_save(bank, result);
}

static const cake_machine_t bank_machine = {.size = sizeof bank_machine,
                                            .kind = "bank",
                                            .create = bank_create,
                                            .destroy = free,
                                            .apply = bank_apply,
                                            .query = bank_query,
                                            .save = bank_save,
                                            .load = bank_load};

static void check(int err, const char *action)
{
    if (err != 0) {
        fprintf(stderr, "cannot %s: %s\n", action, cake_strerror(err));
        exit(1);
    }
}

static cake_group_t *start_node(uint16_t id, const char *seed, cake_node_t **node)
{
    const cake_machine_t *machine = &bank_machine;
    cake_node_config_t config = {.size = sizeof config, .node_id = id, .listen_addr = "127.0.0.1:0"};
    cake_groups_options_t options = {.size = sizeof options, .machines = &machine, .machine_count = 1};
    const cake_group_options_t on_all_nodes = {.size = sizeof on_all_nodes, .min_replicas = NODES};
    cake_storage_t *storage;
    cake_groups_t *groups;
    cake_group_t *group;
    options.timeout_ms = 60000;
    config.seeds = &seed;
    config.seed_count = seed != NULL;
    check(cake_node_start(&config, node), "start a node");
    check(cake_memory_open(&storage), "open a storage backend"); /* Use cake_sqlite_open to keep data on disk. */
    check(cake_memory_open(&options.wal), "open the write-ahead log");
    check(cake_memory_open(&options.snapshots), "open the snapshots");
    check(cake_registers_open(*node, storage, NULL, &options.registers), "open the registers");
    check(cake_groups_open(*node, &options, &groups), "open the groups");
    check(cake_group_open(groups, "accounts", "bank", &on_all_nodes, &group), "open the group");
    return group;
}

static void on_transferred(int err, cake_slice_t result, void *arg)
{
    check(err, "transfer money");
}

int main(void)
{
    cake_node_t *nodes[NODES];
    cake_group_t *group; /* The program uses the group through node 3. */
    cake_doc_t *doc;
    void *expected;
    for (int i = 0; i < NODES; i++)
        group = start_node((uint16_t)(i + 1), i == 0 ? NULL : cake_node_address(nodes[0]), &nodes[i]);
    check(cake_group_transfer(group, 1), "make node 1 the leader");
    check(bank_create(NULL, NULL, &expected), "allocate memory");

    for (uint32_t i = 0; i < TRANSFERS; i++) {
        const transfer_t transfer = {i % ACCOUNTS, i / 7 % ACCOUNTS, i % 23};
        move_money(expected, transfer);
        check(cake_group_submit_async(group, &transfer, sizeof transfer, on_transferred, NULL), "submit a transfer");
        if (i == TRANSFERS / 2)
            check(cake_node_stop(nodes[0]), "stop the leader");
    }
    check(cake_group_submit(group, "", 0, NULL), "wait for the transfers"); /* Commands complete in order. */
    check(cake_group_query(group, "", 0, &doc), "read the balances");
    const bool is_right = memcmp(cake_doc_value(doc).data, expected, sizeof(bank_t)) == 0;
    printf("After %d transfers and a failover, the balances are %s.\n", TRANSFERS, is_right ? "right" : "WRONG");
    cake_doc_free(doc);
    free(expected);
    for (int i = 1; i < NODES; i++)
        check(cake_node_stop(nodes[i]), "stop a node");
    return is_right ? 0 : 1;
}
