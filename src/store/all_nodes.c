/* all_nodes.c is the replica set (common/replica_set.h) of the keyspaces that every node has. */
#include "store/common/replica_set.h"
#include "store/documents/keyspace.h"
#include "store/documents/settled.h"
#include "store/reading/read_at.h"
#include "store/replicas/peers.h"
#include "store/writing/write.h"

static bool receives(const cake__held_t *keyspace)
{
    return true;
}

/* A sharded keyspace with the same name hides this one, and the peers then no longer report what they have seen. */
static bool may_purge(const cake__held_t *keyspace)
{
    return !keyspace->is_unlisted;
}

static bool is_replica(const cake__held_t *keyspace, const cake__peer_t *peer)
{
    return cake__may_be_replica(peer);
}

static bool awaits(const cake__held_t *keyspace, const cake__peer_t *peer)
{
    return cake__purges_wait_for(peer);
}

static bool sends_to(const cake__held_t *keyspace, const cake__peer_t *peer)
{
    return true;
}

static bool catch_up(cake__held_t *keyspace, cake__peer_t *peer, uint64_t since_ns)
{
    return cake__peer_catch_up(peer, since_ns);
}

const cake__replica_set_t cake__all_nodes = {
    .receives = receives,
    .may_purge = may_purge,
    .is_replica = is_replica,
    .awaits = awaits,
    .sends_to = sends_to,
    .catch_up = catch_up,
    .write = &cake__all_nodes_write,
    .read = &cake__all_nodes_read,
};
