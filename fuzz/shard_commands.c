/* This target runs any bytes as Redis commands in shard_cluster.h.
 *
 *     input   selector u8, bytes
 *
 * The two low bits of the selector say what the bytes are:
 *
 *     0, 1   commands of a client of node 2 for this database, which reach the parsers of the arguments
 *     2      a batch (shard_batch.h) that node 2 forwards to node 1, for the shard in bit 2
 *     3      the commands of such a batch, whose other members are valid */
#include "resp/commands/slots.h"
#include "resp/modes/merging/shard_batch.h"
#include "shard_cluster.h"

#define WHOLE_BATCH 2u

static int forward_batch(void *arg)
{
    cluster_t *cluster = arg;
    const cake__shard_batch_t batch = {
        .task = CAKE__TASK_WRITE, .protocol = 2, .slot = CAKE__NO_SLOT, .commands = cluster->bytes};
    cake__buf_t encoded = {.alloc = &cake__libc_alloc};
    cake__shard_batch_encode(&batch, &encoded);
    const cake__forward_request_t request = {.kind = CAKE__FORWARD_REDIS,
                                             .body = (cluster->selector & 3) == WHOLE_BATCH ? cluster->bytes
                                                                                            : cake__buf_slice(&encoded),
                                             .timeout_ms = TIMEOUT_MS,
                                             .preferred = 1};
    cake__store_shard_t *shard = cluster->stores[1]->sharding->shards[cluster->selector >> 2 & 1];
    const int err = cake__shard_forward(shard, &request, on_forwarded, cluster);
    cake__buf_free(&encoded);
    return err;
}

static void run(cluster_t *cluster)
{
    if (may_loop(cluster->bytes))
        return;
    if ((cluster->selector & 3) < WHOLE_BATCH)
        run_commands(cluster, cluster->selector & 1, cluster->bytes);
    else
        send_and_wait(cluster, forward_batch);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    return run_in_cluster(data, size, run);
}
