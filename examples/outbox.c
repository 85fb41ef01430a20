/* A replicated outbox. Every node accepts messages, and the node that holds a lock delivers them.
 * docs/start/c-tutorial.md explains this program step by step.
 *
 *     cc outbox.c $(pkg-config --cflags --libs datacake datacake-sqlite) -o outbox */
#include <datacake/datacake.h>
#include <datacake/sqlite.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#define KEYSPACE  "outbox"
#define LOCK_NAME "outbox-sender"
#define KEY_SIZE  32

typedef struct outbox {
    cake_node_t *node;
    cake_store_t *store;
    cake_registers_t *registers;
    cake_tasks_t *tasks;
    cake_lock_t *lock; /* This is NULL unless the node is the sender. Only the worker thread uses it. */
} outbox_t;

/* Prints err if it is an error, and returns it. */
static int report(const char *action, int err)
{
    if (err != 0)
        fprintf(stderr, "outbox: cannot %s: %s\n", action, cake_strerror(err));
    return err;
}

/* Handles /outbox/send. The keys begin with a timestamp, so the oldest message has the lowest key. */
static void handle_send(cake_rpc_call_t *call, void *arg)
{
    outbox_t *outbox = arg;
    cake_slice_t text = cake_rpc_body(call);
    char key[KEY_SIZE];
    snprintf(key, sizeof key, "%016" PRIx64 "-%u", cake_node_now(outbox->node), cake_node_id(outbox->node));
    int err = cake_store_put(outbox->store, KEYSPACE, cake_key_str(key), text.data, text.len, CAKE_QUORUM);
    report("respond", err == 0 ? cake_rpc_reply(call, "queued\n", 7) : cake_rpc_fail(call, err, NULL));
}

/* Handles /outbox/sender. If no node holds the lock, the call waits for up to 30 seconds. */
static void handle_sender(cake_rpc_call_t *call, void *arg)
{
    outbox_t *outbox = arg;
    cake_doc_t *holder = NULL;
    int err = cake_lock_holder(outbox->registers, LOCK_NAME, 0, 30000, &holder);
    cake_slice_t address = cake_doc_value(holder);
    report("respond", err == 0 ? cake_rpc_reply(call, address.data, address.len) : cake_rpc_fail(call, err, NULL));
    cake_doc_free(holder);
}

static const cake_rpc_method_t methods[] = {
    {"send", handle_send, CAKE_RPC_BLOCKING},
    {"sender", handle_sender, CAKE_RPC_BLOCKING},
};

/* Copies the key of a scanned document into the buffer arg. */
static int copy_key(void *arg, const cake_doc_t *doc)
{
    snprintf(arg, KEY_SIZE, "%s", (const char *)cake_doc_key(doc).data);
    return 0;
}

/* Delivers the oldest message and then deletes it. Returns CAKE_ENOTFOUND if there is nothing to deliver. */
static int deliver_oldest(outbox_t *outbox)
{
    const cake_scan_t first = {.limit = 1, .keys_only = true};
    char key[KEY_SIZE] = "";
    int err = cake_store_scan(outbox->store, KEYSPACE, &first, copy_key, key);
    if (err != 0 || key[0] == '\0')
        return err != 0 ? err : CAKE_ENOTFOUND;

    /* A scan reads only the local copy. The quorum read notices if an earlier sender has deleted the message. */
    cake_doc_t *message = NULL;
    err = cake_store_get_at(outbox->store, KEYSPACE, cake_key_str(key), CAKE_QUORUM, &message);
    if (err != 0)
        return err;
    printf("node %u delivered: %s\n", cake_node_id(outbox->node), (const char *)cake_doc_value(message).data);
    cake_doc_free(message);
    return cake_store_del(outbox->store, KEYSPACE, cake_key_str(key), CAKE_QUORUM);
}

/* Releases the lock, if this node has taken it. Runs on the worker thread. */
static void resign(void *arg)
{
    outbox_t *outbox = arg;
    report("release the lock", cake_lock_release(outbox->lock));
    outbox->lock = NULL;
}

/* Tries to become the sender, and as the sender delivers up to 100 messages. Runs on the worker thread. */
static int deliver(void *arg)
{
    outbox_t *outbox = arg;
    int err = 0;
    if (outbox->lock != NULL && !cake_lock_is_held(outbox->lock))
        resign(outbox); /* The lease has expired, and the handle must still be freed. */
    if (outbox->lock == NULL) {
        cake_lock_options_t options = CAKE_LOCK_OPTIONS_INIT;
        options.lease_ms = 3000;
        options.wait_ms = 1000;
        options.holder = cake_slice_str(cake_node_address(outbox->node));
        err = cake_lock_take(outbox->registers, LOCK_NAME, &options, &outbox->lock);
    }
    for (int i = 0; i < 100 && err == 0 && cake_lock_is_held(outbox->lock); i++)
        err = deliver_oldest(outbox);
    return err;
}

/* Receives the result of deliver. Runs on the event loop thread. */
static void on_delivered(void *arg, int err)
{
    if (err != CAKE_ECONFLICT && err != CAKE_ENOTFOUND) /* These mean "not the sender" and "no message". */
        report("deliver", err);
}

static int outbox_init(cake_node_t *node, void *arg)
{
    outbox_t *outbox = arg;
    const cake_rpc_service_t service = {.name = "outbox", .methods = methods, .count = 2, .arg = outbox};
    int err = cake_tasks_open(node, &outbox->tasks);
    if (err == 0)
        err = cake_tasks_add_service(outbox->tasks, &service);
    if (err == 0)
        err = cake_tasks_work_every(outbox->tasks, 100, deliver, on_delivered, outbox, NULL);
    if (err != 0) /* The node does not call stop after a failed init. */
        cake_tasks_close(outbox->tasks, NULL, NULL, NULL, NULL);
    return err;
}

static void outbox_stop(cake_node_t *node, void *arg, cake_event_fn stopped, void *stopped_arg)
{
    outbox_t *outbox = arg;
    cake_tasks_close(outbox->tasks, resign, outbox, stopped, stopped_arg);
}

static const cake_extension_t outbox_extension = {"outbox", outbox_init, outbox_stop};

/* Opens the store and the registers. Each takes ownership of its storage backend only if it opens successfully. */
static int open_data(outbox_t *outbox)
{
    char dir[32];
    cake_storage_t *storage = NULL;
    snprintf(dir, sizeof dir, "node%u-store", cake_node_id(outbox->node));
    int err = cake_sqlite_open(dir, NULL, &storage);
    if (err == 0 && (err = cake_store_open(outbox->node, storage, NULL, &outbox->store)) != 0)
        cake_storage_close(storage);
    if (err != 0)
        return err;

    cake_registers_options_t options = CAKE_REGISTERS_OPTIONS_INIT;
    options.store = outbox->store;
    snprintf(dir, sizeof dir, "node%u-registers", cake_node_id(outbox->node));
    err = cake_sqlite_open(dir, NULL, &storage);
    if (err == 0 && (err = cake_registers_open(outbox->node, storage, &options, &outbox->registers)) != 0)
        cake_storage_close(storage);
    return err;
}

int main(int argc, char **argv)
{
    static const char *const addresses[] = {"127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"};
    long id = argc == 2 ? strtol(argv[1], NULL, 10) : 0;
    if (id < 1 || id > 3) {
        fprintf(stderr, "usage: outbox 1|2|3\n");
        return 2;
    }
    setvbuf(stdout, NULL, _IOLBF, 0);

    /* The signals are blocked before the node starts its threads, so that only sigwait receives them. */
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGINT);
    sigaddset(&signals, SIGTERM);
    sigprocmask(SIG_BLOCK, &signals, NULL);

    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    config.node_id = (uint16_t)id;
    config.listen_addr = addresses[id - 1];
    config.seeds = addresses;
    config.seed_count = 3;
    outbox_t outbox = {0};
    int err = report("start the node", cake_node_start(&config, &outbox.node));
    if (err == 0)
        err = report("open the data", open_data(&outbox));
    if (err == 0)
        err = report("join the cluster", cake_store_wait_for(outbox.store, NULL, 0, 60000));
    if (err == 0)
        err = report("add the extension", cake_node_add_extension(outbox.node, &outbox_extension, &outbox));
    if (err == 0) {
        int signal_number;
        printf("node %ld is ready\n", id);
        sigwait(&signals, &signal_number);
    }
    cake_node_stop(outbox.node); /* This stops the outbox, then the registers, and then the store. */
    return err != 0;
}
