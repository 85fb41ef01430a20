#include "resp/modes/consistent/shards/announce.h"

#include "store/frontend.h"

/* Another seed belongs to another cluster, which one of the two nodes has just left. */
static void learn_announcement(cake__consistent_t *consistent, cake_slice_t announcement)
{
    cake__reader_t reader = cake__reader(announcement.data, announcement.len);
    const uint64_t seed = cake__get_u64(&reader);
    if (seed != 0 && seed == consistent->sharding.seed)
        cake__shards_learn_maps(consistent, cake__get_rest(&reader));
}

void cake__announce_serve(cake_rpc_call_t *call, cake__consistent_t *consistent)
{
    learn_announcement(consistent, cake_rpc_body(call));
    (void)cake_rpc_reply(call, NULL, 0);
}

void cake__announce_move(cake__consistent_t *consistent, const cake__mover_t *mover)
{
    cake__buf_t bytes = {.alloc = consistent->alloc};
    cake__put_u64(&bytes, consistent->sharding.seed);
    cake__bucket_owner_encode(mover->db, &mover->buckets, mover->target, mover->epoch, &bytes);
    const cake_slice_t body = cake__buf_slice(&bytes);
    if (bytes.err == 0)
        learn_announcement(consistent, body);
    for (cake__peer_view_t view = {0}; bytes.err == 0 && cake__store_next_peer(consistent->store, &view);) {
        if (view.is_up && cake__node_understands(consistent->store->node, view.node_id, CAKE__FEATURE_SHARDS))
            cake__consistent_notify(consistent, view.node_id, "/" CAKE__RESP_SERVICE "/moved", body);
    }
    cake__buf_free(&bytes);
}
