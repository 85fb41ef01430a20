/* This target sends any bytes from node 2 to node 1 of shard_cluster.h, as a request.
 *
 *     input   selector u8, bytes
 *
 * The low half of the selector names a method of the store, whose request gets a valid hail, or else the kind of a
 * forwarded request, whose body the bytes are. Bit 4 names the shard of that request, and bit 5 adds a read barrier.
 * With bit 6, the bits below it name one of the methods that do not concern shards. */
#include "node/node.h"
#include "resp/server/relay.h"
#include "shard_cluster.h"

#define STORE(method)                                                                                                  \
    {                                                                                                                  \
        "/" CAKE__STORE_SERVICE "/" method, true                                                                       \
    }
#define REDIS(method)                                                                                                  \
    {                                                                                                                  \
        "/" CAKE__RESP_SERVICE "/" method, false                                                                       \
    }
#define GOSSIP(method)                                                                                                 \
    {                                                                                                                  \
        "/" CAKE__GOSSIP_SERVICE "/" method, false                                                                     \
    }

typedef struct {
    const char *path;
    bool has_hail;
} method_t;

static const method_t shard_methods[] = {STORE("forward"), STORE("poll"),   STORE("plan"), STORE("survey"),
                                         STORE("sizes"),   STORE("signal"), STORE("read"), STORE("digest")};
static const method_t other_methods[] = {STORE("batch"),    STORE("pulse"),    STORE("list"),     STORE("open"),
                                         STORE("next"),     STORE("registry"), STORE("progress"), STORE("compare"),
                                         STORE("contacts"), REDIS("publish"),  REDIS("census"),   REDIS("clients"),
                                         REDIS("redirect"), REDIS("busy"),     REDIS("inquire"),  REDIS("moved"),
                                         REDIS("samples"),  GOSSIP("ping"),    GOSSIP("meet")};

static void on_reply(cake_reply_t *reply, void *arg)
{
    ((cluster_t *)arg)->has_reply = true;
    cake_reply_free(reply);
}

static int call_method(cluster_t *cluster, const method_t *method)
{
    cake_store_t *store = cluster->stores[1];
    cake__buf_t out = {.alloc = store->alloc};
    if (method->has_hail)
        cake__put_hail(store, &out);
    cake__put_bytes(&out, cluster->bytes.data, cluster->bytes.len);
    const cake_slice_t body = cake__buf_slice(&out);
    const int err = cake__store_call_path(store, 1, method->path, &body, 1, TIMEOUT_MS, on_reply, cluster, NULL);
    cake__buf_free(&out);
    return err;
}

static int send_input(void *arg)
{
    cluster_t *cluster = arg;
    const unsigned choice = cluster->selector & 15;
    if ((cluster->selector & 64) != 0)
        return call_method(cluster, &other_methods[(cluster->selector & 63) % CAKE_COUNT_OF(other_methods)]);
    if (choice < CAKE_COUNT_OF(shard_methods))
        return call_method(cluster, &shard_methods[choice]);
    const cake__forward_request_t request = {
        .kind = (cake__forward_kind_t)(CAKE__FORWARD_WRITE + choice - CAKE_COUNT_OF(shard_methods)),
        .body = cluster->bytes,
        .timeout_ms = TIMEOUT_MS,
        .preferred = 1,
        .read_level = (cluster->selector & 32) != 0 ? CAKE_QUORUM : CAKE_NONE};
    return cake__shard_forward(cluster->stores[1]->sharding->shards[cluster->selector >> 4 & 1], &request, on_forwarded,
                               cluster);
}

static void run(cluster_t *cluster)
{
    send_and_wait(cluster, send_input);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    return run_in_cluster(data, size, run);
}
