/* Registers on disk, and etcd by the same clients. A client has a key of its own, with a value of 100 bytes, and one
 * call under way: a put on the condition of the version that it has written last, or a linearizable read. With "new"
 * each put is that of a key which is not there yet. "set" is an unconditional put, and applies only to etcd.
 *
 *   bench-registers
 *       Three nodes in this process, in memory: what the protocol alone costs.
 *   bench-registers sqlite|lmdb DIR NODE_ID [SEED]
 *       One of three nodes. Prints "listening ADDRESS"; node 1 then "ready", and has the clients.
 *   bench-registers etcd ADDRESS
 *       Clients of that member, by gRPC on one connection. Prints "ready".
 *
 * The last two read lines "put|new|set|get - CLIENTS SECONDS -", as bench/scripts/bench-registers sends them, and
 * answer
 *   row SYSTEM 3 - OP - CLIENTS CALLS/S CPU_US DONE FAILED LONGEST_MS */
#include <semaphore.h>
#include <string.h>

#include <datacake/datacake.h>

#include "base/bytes.h"
#include "bench.h"
#include "register_nodes.h"

#define CLIENTS_MAX 1024u
#define VALUE_BYTES 100u

typedef struct client {
    uint64_t key, version;
    double began_s;
} client_t;

static struct {
    cake_env_t *env;
    cake_registers_t *registers;
    cake_channel_t *etcd;
    client_t clients[2][CLIENTS_MAX]; /* by makes_keys */
    bool reads, makes_keys, is_unconditional;
    unsigned count, running;
    uint64_t done, failed, made_keys;
    double end_s, longest_s;
    sem_t ended;
} run;

static const char value[VALUE_BYTES];

static void call(client_t *client);

static void end_call(client_t *client, bool is_done)
{
    const double now_s = seconds();
    ++*(is_done ? &run.done : &run.failed);
    run.longest_s = now_s - client->began_s > run.longest_s ? now_s - client->began_s : run.longest_s;
    client->began_s = now_s;
    if (now_s < run.end_s)
        call(client);
    else if (--run.running == 0)
        sem_post(&run.ended);
}

/* ---- etcd: its messages are Protocol Buffers --------------------------------------------------------------------- */

static void put_field(cake__buf_t *out, unsigned number, cake_slice_t bytes)
{
    cake__put_u8(out, (uint8_t)(number << 3 | 2));
    cake__put_string(out, bytes);
}

/* A number, or the length of bytes, before which the reader stands then. 0: there is no such field. */
static uint64_t find_field(cake__reader_t *reader, unsigned number)
{
    while (reader->err == 0 && cake__reader_left(reader) > 0) {
        const uint64_t tag = cake__get_varint(reader), found = cake__get_varint(reader);
        if (tag >> 3 == number)
            return found;
        (void)cake__get_bytes(reader, (tag & 7) == 2 ? found : 0);
    }
    return 0;
}

static void on_etcd(cake_reply_t *reply, void *arg)
{
    client_t *client = arg;
    cake__reader_t message = cake__reader(cake_reply_body(reply).data, cake_reply_body(reply).len);
    (void)cake__get_bytes(&message, 5);
    const size_t header_len = find_field(&message, 1);
    cake__reader_t header = cake__reader(cake__get_bytes(&message, header_len), message.err == 0 ? header_len : 0);
    /* The second field says that a transaction has succeeded, or holds the key that a read has found. */
    const bool is_done = run.is_unconditional ? header_len > 0 : find_field(&message, 2) != 0;
    if (is_done && !run.reads)
        client->version = find_field(&header, 3);
    cake_reply_free(reply);
    end_call(client, is_done);
}

/* Txn{compare{target MOD, key, mod_revision}, success{put{key, value}}}, Put{key, value} or Range{key}. */
static void call_etcd(client_t *client)
{
    static const cake_header_t headers[] = {{"content-type", "application/grpc"}};
    static cake__buf_t message = {.alloc = &cake__libc_alloc}, outer = {.alloc = &cake__libc_alloc},
                       inner = {.alloc = &cake__libc_alloc};
    const cake_slice_t key = {&client->key, sizeof client->key};
    message.len = outer.len = inner.len = 0;
    if (run.reads) {
        put_field(&message, 1, key);
    } else if (run.is_unconditional) {
        put_field(&message, 1, key);
        put_field(&message, 2, cake__slice(value, sizeof value));
    } else {
        cake__put_bytes(&outer, "\x10\x02\x30", 3);
        cake__put_varint(&outer, client->version);
        put_field(&outer, 3, key);
        put_field(&message, 1, cake__buf_slice(&outer));
        put_field(&inner, 1, key);
        put_field(&inner, 2, cake__slice(value, sizeof value));
        outer.len = 0;
        put_field(&outer, 2, cake__buf_slice(&inner));
        put_field(&message, 2, cake__buf_slice(&outer));
    }
    uint8_t frame[5] = {0};
    cake__store_be(frame + 1, message.len, 4);
    const cake_slice_t parts[] = {{frame, sizeof frame}, cake__buf_slice(&message)};
    const cake_call_options_t options = {.size = sizeof options, .headers = headers, .header_count = 1};
    const char *path = run.reads              ? "/etcdserverpb.KV/Range"
                       : run.is_unconditional ? "/etcdserverpb.KV/Put"
                                              : "/etcdserverpb.KV/Txn";
    check(cake_channel_call_async(run.etcd, path, parts, 2, &options, on_etcd, client, NULL), "a call of etcd");
}

/* ---- registers --------------------------------------------------------------------------------------------------- */

static void on_register(const cake_register_result_t *result, void *arg)
{
    client_t *client = arg;
    client->version = result->version;
    cake_doc_free(result->doc);
    end_call(client, result->err == 0);
}

static void call(client_t *client)
{
    if (run.makes_keys)
        *client = (client_t){.key = CLIENTS_MAX + ++run.made_keys, .began_s = client->began_s};
    const cake_register_request_t request = {.size = sizeof request,
                                             .verb = run.reads ? CAKE_REGISTER_GET : CAKE_REGISTER_PUT,
                                             .condition = CAKE_REGISTER_IF_VERSION,
                                             .expected = client->version,
                                             .keyspace = "bench",
                                             .key = cake_key_u64(client->key),
                                             .value = {value, sizeof value}};
    if (run.etcd != NULL)
        call_etcd(client);
    else
        check(cake_register_async(run.registers, &request, on_register, client), "a call");
}

static void form(cake_node_t *node)
{
    form_acceptors(node, run.registers);
    run.env = cake_node_env(node);
}

/* ---- rows -------------------------------------------------------------------------------------------------------- */

static void begin_clients(void *arg)
{
    for (unsigned i = 0; i < run.count; i++) {
        client_t *client = &run.clients[run.makes_keys][i];
        client->key = i + 1;
        client->began_s = seconds();
        call(client);
    }
}

static void measure(const char *system, const char *op, unsigned clients, double length_s)
{
    cake_post_t post = {.fn = begin_clients};
    const double began_s = seconds(), began_cpu_s = cpu_seconds();
    check(clients == 0 || clients > CLIENTS_MAX ? CAKE_EINVAL : 0, "the number of clients");
    run.reads = strcmp(op, "get") == 0;
    run.makes_keys = strcmp(op, "new") == 0;
    run.is_unconditional = strcmp(op, "set") == 0;
    run.count = run.running = clients;
    run.done = run.failed = 0;
    run.longest_s = 0;
    run.end_s = began_s + length_s;
    run.env->ops->post(run.env, &post);
    sem_wait(&run.ended);
    printf("row %s 3 - %s - %u %.0f %.2f %llu %llu %.1f\n", system, op, clients,
           (double)run.done / (seconds() - began_s),
           (cpu_seconds() - began_cpu_s) * 1e6 / (double)(run.done + run.failed), (unsigned long long)run.done,
           (unsigned long long)run.failed, run.longest_s * 1e3);
}

static int in_one_process(void)
{
    cake_registers_t *others;
    cake_node_t *nodes[3] = {start_node("memory", NULL, 1, NULL, &run.registers)};
    for (uint16_t id = 2; id <= 3; id++)
        nodes[id - 1] = start_node("memory", NULL, id, cake_node_address(nodes[0]), &others);
    form(nodes[0]);
    puts("#   storage nodes op clients calls/s CPU_us done failed longest_ms");
    for (unsigned clients = 1; clients <= 256; clients *= 16) {
        measure("memory", "put", clients, 1);
        measure("memory", "get", clients, 1);
    }
    for (int i = 0; i < 3; i++)
        cake_node_stop(nodes[i]);
    return 0;
}

int main(int argc, char **argv)
{
    cake_node_t *node = NULL;
    setvbuf(stdout, NULL, _IOLBF, 0);
    sem_init(&run.ended, 0, 0);
    if (argc == 1)
        return in_one_process();
    if (argc == 3 && strcmp(argv[1], "etcd") == 0) {
        check(cake_uv_env_new(NULL, &run.env), "an environment");
        /* gRPC measures the line by pings. */
        const cake_channel_config_t config = {
            .size = sizeof config, .env = run.env, .limits.max_pings_per_s = UINT32_MAX};
        check(cake_channel_open(argv[2], &config, &run.etcd), "a channel");
    } else {
        check(argc < 4 ? CAKE_EINVAL : 0, "see the head of bench/registers.c");
        node = start_node(argv[1], argv[2], (uint16_t)strtoul(argv[3], NULL, 10), argv[4], &run.registers);
        printf("listening %s\n", cake_node_address(node));
        if (cake_node_id(node) == 1)
            form(node);
    }
    puts("ready");
    for (char line[128], op[8], clients[16], length[16]; fgets(line, sizeof line, stdin) != NULL;)
        if (run.env != NULL && sscanf(line, "%7s %*s %15s %15s", op, clients, length) == 3)
            measure(argv[1], op, (unsigned)strtoul(clients, NULL, 10), strtod(length, NULL));
    return cake_node_stop(node);
}
