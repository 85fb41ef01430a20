/* What can be asked about a store. */
#include "store/catching_up/want.h"
#include "store/documents/keyspace.h"
#include "store/for_server.h"
#include "store/reading/read.h"
#include "store/replicas/features.h"
#include "store/replicas/join.h"
#include "store/replicas/peers.h"
#include "store/sending/distributor.h"
#include "store/store.h"
#include "store/sharding/shards.h"

typedef struct {
    cake_store_t *store;
    cake_store_stats_t *stats;
    cake_peer_info_t *peers;
    size_t count;
    cake_keyspace_info_t *infos;
    char *names;
    bool lacks_data;
} state_request_t;

/* A keyspace that was only asked for, and never written to, is not shown, nor one that was dropped and is empty. */
static bool is_used(const cake__held_t *keyspace)
{
    bool is_dropped = keyspace->cleared_below != 0 && cake_orswot_live(keyspace->set) == 0;
    return keyspace->digest_part != 0 && !is_dropped;
}

static int read_stats(void *arg)
{
    state_request_t *request = arg;
    cake_store_t *store = request->store;
    cake__held_t *keyspace;
    *request->stats = store->stats;
    request->stats->is_joined = cake__join_is_over(store);
    request->stats->reads = __atomic_load_n(&store->reading->count, __ATOMIC_RELAXED);
    request->stats->sessions_running = store->wants->pulls_running;
    request->stats->replicas = 1;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    request->stats->replicas += cake__peer_has_vote(CAKE_CONTAINER_OF(link, cake__peer_t, link));
    for (const cake__sharded_t *sharded = store->sharded; sharded != NULL; sharded = sharded->next)
        request->stats->keyspaces += !cake__sharded_is_deleted(sharded);
    for (size_t cursor = 0; (keyspace = cake__map_next(&store->documents->keyspaces, &cursor)) != NULL;) {
        uint64_t fingerprint = keyspace->is_unlisted ? 0 : cake_orswot_fingerprint(keyspace->set);
        request->stats->keyspaces += is_used(keyspace);
        request->stats->live += cake_orswot_live(keyspace->set);
        request->stats->tombstones += cake_orswot_tombstones(keyspace->set);
        request->stats->fingerprint += fingerprint == 0 ? 0 : cake__mix64(keyspace->name_hash ^ fingerprint);
    }
    return 0;
}

int cake_store_stats(cake_store_t *store, cake_store_stats_t *out)
{
    state_request_t request = {.store = store, .stats = out};
    return out == NULL ? CAKE_EINVAL : cake__store_run(store, read_stats, &request);
}

static int read_event_counts(void *arg)
{
    const state_request_t *request = arg;
    *request->stats = request->store->stats;
    return 0;
}

int cake__store_event_counts(cake_store_t *store, cake_store_stats_t *out)
{
    return cake__store_run(store, read_event_counts, &(state_request_t){.store = store, .stats = out});
}

static int read_peers(void *arg)
{
    state_request_t *request = arg;
    cake_store_t *store = request->store;
    uint64_t now_ns = cake__now_ns(store->env);
    request->peers = cake__calloc(&cake__libc_alloc, store->peers->count, sizeof *request->peers);
    if (request->peers == NULL)
        return CAKE_ENOMEM;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (cake__peer_is_forgotten(peer))
            continue;
        uint64_t oldest_ns = cake__peer_oldest_ns(peer);
        request->peers[request->count++] = (cake_peer_info_t){
            .node_id = peer->node_id,
            .is_replica = cake__peer_has_vote(peer),
            .queued_writes = peer->queue_count,
            .queued_bytes = peer->queue_bytes,
            .lag_ms = oldest_ns == CAKE_NEVER ? 0 : (now_ns - oldest_ns) / CAKE_NS_PER_MS,
            .last_heard_ms_ago = peer->actor == 0 ? UINT64_MAX : (now_ns - peer->heard_ns) / CAKE_NS_PER_MS};
    }
    return 0;
}

int cake_store_peers(cake_store_t *store, cake_peer_info_t **peers, size_t *count)
{
    state_request_t request = {.store = store};
    if (peers == NULL || count == NULL)
        return CAKE_EINVAL;
    int err = cake__store_run(store, read_peers, &request);
    *peers = request.peers;
    *count = request.count;
    return err;
}

void cake_peers_free(cake_peer_info_t *peers)
{
    cake__free(&cake__libc_alloc, peers);
}

static int by_name(const void *a, const void *b)
{
    const cake_keyspace_info_t *left = a, *right = b;
    return strcmp(left->name, right->name);
}

/* The name of a sharded keyspace is shorter than those of its shards, so the arrays have room for it. */
static cake_keyspace_info_t describe_sharded(const cake__sharded_t *sharded, char *name)
{
    cake_keyspace_info_t info = {.name = memcpy(name, sharded->definition.name, strlen(sharded->definition.name) + 1)};
    for (unsigned i = 0; i < sharded->definition.shard_count; i++) {
        info.live += cake_orswot_live(sharded->shards[i].held->set);
        info.tombstones += cake_orswot_tombstones(sharded->shards[i].held->set);
    }
    return info;
}

static int read_keyspaces(void *arg)
{
    state_request_t *request = arg;
    cake_store_t *store = request->store;
    cake__held_t *keyspace;
    size_t bytes = 0;
    request->lacks_data = store->lacks_data;
    for (size_t cursor = 0; (keyspace = cake__map_next(&store->documents->keyspaces, &cursor)) != NULL;)
        bytes += strlen(keyspace->name) + 1;
    request->infos = cake__calloc(&cake__libc_alloc, store->documents->keyspaces.count, sizeof *request->infos);
    request->names = cake__malloc(&cake__libc_alloc, bytes);
    if (request->infos == NULL || request->names == NULL)
        return CAKE_ENOMEM;
    char *at = request->names;
    for (size_t cursor = 0; (keyspace = cake__map_next(&store->documents->keyspaces, &cursor)) != NULL;) {
        if (!is_used(keyspace))
            continue;
        size_t len = strlen(keyspace->name) + 1;
        memcpy(at, keyspace->name, len);
        request->infos[request->count++] =
            (cake_keyspace_info_t){.name = at,
                                   .live = cake_orswot_live(keyspace->set),
                                   .tombstones = cake_orswot_tombstones(keyspace->set),
                                   .fingerprint = cake_orswot_fingerprint(keyspace->set)};
        at += len;
    }
    for (const cake__sharded_t *sharded = store->sharded; sharded != NULL; sharded = sharded->next) {
        if (cake__sharded_is_deleted(sharded))
            continue;
        request->infos[request->count++] = describe_sharded(sharded, at);
        at += strlen(at) + 1;
    }
    if (request->count > 1)
        cake__sort(request->infos, request->count, sizeof *request->infos, by_name);
    return 0;
}

static void free_keyspaces(state_request_t *request)
{
    cake__free(&cake__libc_alloc, request->infos);
    cake__free(&cake__libc_alloc, request->names);
}

int cake_store_keyspace_info(cake_store_t *store, cake_keyspace_fn fn, void *arg)
{
    state_request_t request = {.store = store};
    int err = fn == NULL ? CAKE_EINVAL : cake__store_run(store, read_keyspaces, &request);
    for (size_t i = 0; err == 0 && i < request.count; i++)
        fn(arg, &request.infos[i]);
    free_keyspaces(&request);
    return err;
}

int cake_store_keyspaces(cake_store_t *store, cake_name_fn fn, void *arg)
{
    if (store == NULL || fn == NULL)
        return CAKE_EINVAL;
    state_request_t request = {.store = store};
    int err = cake__store_run(store, read_keyspaces, &request);
    if (err == 0 && request.lacks_data)
        err = CAKE_ENOTJOINED; /* there may be others */
    for (size_t i = 0; err == 0 && i < request.count; i++)
        err = fn(arg, request.infos[i].name);
    free_keyspaces(&request);
    return err;
}

typedef struct {
    cake_store_t *store;
    cake_hlc_t point;
} restore_point_t;

/* The clock does not advance, because a wrong time would otherwise spread whenever a client asks for the status. */
static int take_restore_point(void *arg)
{
    restore_point_t *request = arg;
    cake_store_t *store = request->store;
    if (cake__replicas_understand(store, store->sharded != NULL ? CAKE__FEATURE_BACKDATING : CAKE__FEATURE_FORMAT_2))
        request->point = cake__max_u64(cake_hlc_from_parts(cake__wall_ms(store->env), 0) - 1,
                                       cake_clock_last(cake_node_clock(store->node)) + 1);
    return 0;
}

cake_hlc_t cake__store_restore_point(cake_store_t *store)
{
    restore_point_t request = {store};
    return cake__store_run(store, take_restore_point, &request) == 0 ? request.point : 0;
}
