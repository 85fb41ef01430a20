/* mode_check.c compares the database modes of the live nodes, as mode_check.h describes. */
#include "resp/server/mode_check.h"

#include <stdio.h>

#include "resp/server/server.h"
#include "storage/storage.h"
#include "store/frontend.h"

/* The published value has these fields. Later versions may append more.
 *
 *      served_dbs u32 | consistent_dbs u32 | started_ms u64      since version 0.3.0
 *      sharded_dbs u32                                           since version 0.4.0
 *      strong_dbs u32 | prefixes_hash u64                        since version 0.5.0 */
#define MODES_NAME      "datacake.redis.modes"
#define MODES_BYTES_0_3 16u
#define MODES_BYTES_0_4 20u
#define MODES_BYTES     32u
#define MODES_BYTES_MAX 256u
#define ALL_KEYS_STRONG UINT64_MAX /* This value stands in for the hash of the prefixes in a strong database. */
#define DISPUTE_TEXT    128u
#define RETRY_MS        100u
#define SETTLE_MS       15000u

typedef struct {
    uint16_t node_id;
    uint32_t served_dbs;
    uint32_t consistent_dbs;
    uint64_t started_ms; /* The Redis port has started at this time. */
    uint32_t sharded_dbs;
    bool has_strong_keys_fields; /* The node has published the next two members. */
    uint32_t strong_dbs;
    uint64_t prefixes_hash;
} node_modes_t;

/* A side consists of the live nodes that serve one database in the same way. */
typedef struct {
    unsigned node_count;
    uint16_t oldest_id;
    uint64_t oldest_ms;
    unsigned sharded_count; /* So many of the nodes want the database to be sharded. */
} mode_side_t;

/* ---- The modes of one node --------------------------------------------------------------------------------------- */

static node_modes_t own_modes(const cake__resp_server_t *server)
{
    node_modes_t modes = {.node_id = cake_node_id(server->store->node),
                          .started_ms = server->context.runtime.started_ms,
                          .sharded_dbs = server->consistent.sharding.option_dbs,
                          .has_strong_keys_fields = true,
                          .prefixes_hash = server->modes.prefixes_hash};
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        modes.served_dbs |= (uint32_t)server->context.dbs[db].exists << db;
        modes.consistent_dbs |= (uint32_t)server->context.dbs[db].capabilities.has_dataset << db;
        modes.strong_dbs |= (uint32_t)(server->context.dbs[db].mode == &cake__strong_mode) << db;
    }
    return modes;
}

/* A node that has published nothing serves no database. */
static node_modes_t read_modes(cake_node_t *node, uint16_t node_id)
{
    uint8_t value[MODES_BYTES_MAX] = {0};
    size_t len = sizeof value;
    if (cake_node_published(node, node_id, MODES_NAME, value, &len) != 0 || len < MODES_BYTES_0_3)
        return (node_modes_t){.node_id = node_id};
    return (node_modes_t){.node_id = node_id,
                          .served_dbs = (uint32_t)cake__load_le(value, 4),
                          .consistent_dbs = (uint32_t)cake__load_le(value + 4, 4),
                          .started_ms = cake__load_le(value + 8, 8),
                          .sharded_dbs = (uint32_t)cake__load_le(value + MODES_BYTES_0_3, 4),
                          .has_strong_keys_fields = len >= MODES_BYTES,
                          .strong_dbs = (uint32_t)cake__load_le(value + MODES_BYTES_0_4, 4),
                          .prefixes_hash = cake__load_le(value + MODES_BYTES_0_4 + 4, 8)};
}

static int publish_modes(cake__resp_server_t *server)
{
    const node_modes_t modes = own_modes(server);
    uint8_t value[MODES_BYTES];
    cake__store_le(value, modes.served_dbs & ~server->modes.settling_dbs, 4);
    cake__store_le(value + 4, modes.consistent_dbs, 4);
    cake__store_le(value + 8, modes.started_ms, 8);
    cake__store_le(value + MODES_BYTES_0_3, modes.sharded_dbs, 4);
    cake__store_le(value + MODES_BYTES_0_4, modes.strong_dbs, 4);
    cake__store_le(value + MODES_BYTES_0_4 + 4, modes.prefixes_hash, 8);
    server->modes.is_published = true; /* The flag keeps on_membership from publishing again during the call. */
    const int err = cake_node_publish(server->store->node, MODES_NAME, value, sizeof value);
    server->modes.is_published = err == 0;
    return err;
}

/* Returns whether a shorter prefix, or an earlier copy of this prefix, already selects the same keys. */
static bool is_redundant(const cake__buf_t *prefixes, cake_slice_t prefix)
{
    for (cake__reader_t reader = cake__reader(prefixes->data, prefixes->len); cake__reader_left(&reader) > 0;) {
        const cake_slice_t other = cake__get_string(&reader, SIZE_MAX);
        if (cake__slice_has_prefix(prefix, other) &&
            (other.len < prefix.len || (const char *)other.data < (const char *)prefix.data))
            return true;
    }
    return false;
}

/* Two lists that select the same keys have the same hash, in any order. Returns 0 or CAKE_ENOMEM. */
static int hash_prefixes(const cake__buf_t *prefixes, uint64_t *hash)
{
    uint8_t digest[CAKE__ACL_DIGEST_LEN];
    *hash = 0;
    for (cake__reader_t reader = cake__reader(prefixes->data, prefixes->len); cake__reader_left(&reader) > 0;) {
        const cake_slice_t prefix = cake__get_string(&reader, SIZE_MAX);
        if (cake__acl_digest(prefix, digest) != 0)
            return CAKE_ENOMEM;
        *hash ^= is_redundant(prefixes, prefix) ? 0 : cake__load_le(digest, sizeof *hash);
    }
    return 0;
}

/* ---- Sides ------------------------------------------------------------------------------------------------------- */

static bool is_older(uint64_t started_ms, uint16_t node_id, const mode_side_t *side)
{
    return started_ms != side->oldest_ms ? started_ms < side->oldest_ms : node_id < side->oldest_id;
}

static void join_side(mode_side_t *side, const node_modes_t *node, unsigned db)
{
    if (side->node_count++ == 0 || is_older(node->started_ms, node->node_id, side))
        *side = (mode_side_t){side->node_count, node->node_id, node->started_ms, side->sharded_count};
    side->sharded_count += node->sharded_dbs >> db & 1;
}

static bool side_wins(const mode_side_t *side, const mode_side_t *other)
{
    if (side->node_count != other->node_count)
        return side->node_count > other->node_count;
    return side->node_count > 0 && is_older(side->oldest_ms, side->oldest_id, other);
}

static mode_side_t find_mode_side(const node_modes_t *nodes, size_t count, unsigned db, bool is_consistent)
{
    mode_side_t side = {0};
    for (const node_modes_t *node = nodes; node < nodes + count; node++) {
        if ((node->served_dbs >> db & 1) != 0 && (node->consistent_dbs >> db & 1) == is_consistent)
            join_side(&side, node, db);
    }
    return side;
}

static bool states_strong_keys(const node_modes_t *node, unsigned db)
{
    return node->has_strong_keys_fields && ((node->served_dbs & ~node->consistent_dbs) >> db & 1) != 0;
}

static uint64_t strong_keys_of(const node_modes_t *node, unsigned db)
{
    return (node->strong_dbs >> db & 1) != 0 ? ALL_KEYS_STRONG : node->prefixes_hash;
}

static mode_side_t find_strong_side(const node_modes_t *nodes, size_t count, unsigned db, uint64_t strong_keys)
{
    mode_side_t side = {0};
    for (const node_modes_t *node = nodes; node < nodes + count; node++) {
        if (states_strong_keys(node, db) && strong_keys_of(node, db) == strong_keys)
            join_side(&side, node, db);
    }
    return side;
}

/* Returns the strongest of the sides whose strong keys differ from those of nodes[0], which is this node. */
static mode_side_t find_strong_rival(const node_modes_t *nodes, size_t count, unsigned db)
{
    mode_side_t rival = {0};
    for (const node_modes_t *node = nodes; states_strong_keys(nodes, db) && node < nodes + count; node++) {
        if (!states_strong_keys(node, db) || strong_keys_of(node, db) == strong_keys_of(nodes, db))
            continue;
        const mode_side_t side = find_strong_side(nodes, count, db, strong_keys_of(node, db));
        rival = side_wins(&side, &rival) ? side : rival;
    }
    return rival;
}

/* ---- Judging ----------------------------------------------------------------------------------------------------- */

static void describe_dispute(const cake__resp_server_t *server, unsigned db, uint16_t other, char out[DISPUTE_TEXT])
{
    static const char *const modes[] = {"not consistent", "consistent"};
    const bool is_consistent = server->context.dbs[db].capabilities.has_dataset;
    const unsigned own = cake_node_id(server->store->node);
    if ((atomic_load(&server->modes.strong_disputes) >> db & 1) != 0)
        (void)snprintf(out, DISPUTE_TEXT, "database %u has other strong keys on this node (node %u) than on node %u",
                       db, own, other);
    else
        (void)snprintf(out, DISPUTE_TEXT, "database %u is %s on this node (node %u), but %s on node %u", db,
                       modes[is_consistent], own, modes[!is_consistent], other);
}

static void record_verdict(cake__resp_server_t *server, unsigned db, const mode_side_t *ours, const mode_side_t *theirs)
{
    cake__mode_check_t *modes = &server->modes;
    const cake_node_t *node = server->store->node;
    const bool is_disputed = theirs->node_count > 0, was_disputed = (modes->disputed_dbs >> db & 1) != 0;
    const bool is_overruled = side_wins(theirs, ours);
    const bool was_overruled = atomic_exchange(&modes->overruled_by[db], is_overruled ? theirs->oldest_id : 0) != 0;
    char dispute[DISPUTE_TEXT];
    if (is_disputed == was_disputed && is_overruled == was_overruled)
        return;
    modes->disputed_dbs = (modes->disputed_dbs & ~(1u << db)) | (uint32_t)is_disputed << db;
    describe_dispute(server, db, theirs->oldest_id, dispute);
    if (!is_disputed)
        cake__log(node->log, CAKE_LOG_INFO, "the live nodes agree on the mode of Redis database %u again", db);
    else
        cake__log(node->log, is_overruled ? CAKE_LOG_ERROR : CAKE_LOG_WARN,
                  "Redis %s; %s node rejects its commands until all nodes have the same --redis-db and --redis-strong "
                  "flags",
                  dispute, is_overruled ? "this" : "that");
}

/* The strong keys matter only on the side that has won the dispute about the mode. Returns false, and records nothing,
 * while the database settles. */
static bool judge_db(cake__resp_server_t *server, const node_modes_t *nodes, size_t count, unsigned db)
{
    const bool is_consistent = server->context.dbs[db].capabilities.has_dataset;
    const mode_side_t ours = find_mode_side(nodes, count, db, is_consistent);
    const mode_side_t theirs = find_mode_side(nodes, count, db, !is_consistent);
    const mode_side_t rival = find_strong_rival(nodes, count, db);
    if ((server->modes.settling_dbs >> db & 1) != 0 && theirs.node_count + rival.node_count > 0 &&
        cake__now_ns(server->store->env) < server->modes.settled_ns)
        return false;
    if (side_wins(&theirs, &ours) || rival.node_count == 0) {
        atomic_fetch_and(&server->modes.strong_disputes, ~(1u << db));
        record_verdict(server, db, &ours, &theirs);
        return true;
    }
    const mode_side_t allies = find_strong_side(nodes, count, db, strong_keys_of(nodes, db));
    atomic_fetch_or(&server->modes.strong_disputes, 1u << db);
    record_verdict(server, db, &allies, &rival);
    return true;
}

static void judge_nodes(cake__resp_server_t *server, const node_modes_t *nodes, size_t count)
{
    cake__sharding_t *sharding = &server->consistent.sharding;
    sharding->asked_dbs = sharding->agreed_dbs = 0;
    uint32_t unsettled_dbs = 0;
    bool lacks_db = false; /* A leader can run commands only on its own consistent databases. */
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const mode_side_t consistent = find_mode_side(nodes, count, db, true);
        const mode_side_t others = find_mode_side(nodes, count, db, false);
        if (!server->context.dbs[db].exists)
            record_verdict(server, db, &(mode_side_t){0}, &(mode_side_t){0});
        else if (!judge_db(server, nodes, count, db))
            unsettled_dbs |= 1u << db;
        lacks_db |= !server->context.dbs[db].capabilities.has_dataset && side_wins(&consistent, &others);
        sharding->asked_dbs |= (uint32_t)(consistent.sharded_count > 0) << db;
        sharding->agreed_dbs |=
            (uint32_t)(consistent.sharded_count == consistent.node_count) << db & sharding->asked_dbs;
    }
    cake__executor_avoid_leading(&server->consistent.home.executor, lacks_db);
    const uint32_t settled_dbs = server->modes.settling_dbs & ~unsettled_dbs;
    atomic_fetch_and(&server->databases.changing, ~settled_dbs);
    server->modes.settling_dbs = unsettled_dbs;
    if (settled_dbs != 0)
        (void)publish_modes(server);
    if (unsettled_dbs != 0)
        cake__timer_arm_ms(server->store->env, &server->modes.retry, RETRY_MS);
}

static void compare_modes(void *arg)
{
    cake__resp_server_t *server = arg;
    cake_node_t *node = server->store->node;
    cake_member_t *members = NULL;
    size_t member_count, count = 0;
    if (!server->modes.is_published)
        (void)publish_modes(server);
    const int err = cake_node_members(node, &members, &member_count);
    node_modes_t *nodes = err == 0 ? cake__calloc(server->alloc, member_count + 1, sizeof *nodes) : NULL;
    if (nodes == NULL) {
        cake__timer_arm_ms(server->store->env, &server->modes.retry, RETRY_MS);
    } else {
        nodes[count++] = own_modes(server);
        for (const cake_member_t *member = members; member < members + member_count; member++) {
            if (!member->is_self && member->status != CAKE_DEAD && member->status != CAKE_LEFT)
                nodes[count++] = read_modes(node, member->node_id);
        }
        judge_nodes(server, nodes, count);
    }
    cake__free(server->alloc, nodes);
    cake_members_free(members);
}

static void on_membership(void *server, cake_membership_kind_t kind, const cake_member_t *changed)
{
    if (kind == CAKE_MEMBER_LEFT)
        cake__sentinel_note_failure(server, changed);
    compare_modes(server);
}

const char *cake__redis_published_mode(cake_node_t *node, uint16_t node_id, unsigned db)
{
    const node_modes_t modes = read_modes(node, node_id);
    if ((modes.consistent_dbs >> db & 1) != 0)
        return (modes.sharded_dbs >> db & 1) != 0 ? "consistent,sharded" : "consistent";
    return (modes.served_dbs >> db & 1) == 0 ? NULL : (modes.strong_dbs >> db & 1) != 0 ? "strong" : "data";
}

typedef struct {
    cake__resp_server_t *server;
    uint32_t sharded_dbs;
} sharding_request_t;

/* The other nodes see the published modes as a change of the membership, but this node gets no such event. */
static int set_sharded(void *arg)
{
    const sharding_request_t *request = arg;
    cake__consistent_t *consistent = &request->server->consistent;
    CAKE_ASSERT((request->sharded_dbs & ~consistent->dbs) == 0);
    consistent->sharding.option_dbs = request->sharded_dbs;
    const int err = publish_modes(request->server);
    compare_modes(request->server);
    return err;
}

int cake__redis_set_sharded(cake_redis_t *redis, uint32_t sharded_dbs)
{
    sharding_request_t request = {(cake__resp_server_t *)redis, sharded_dbs};
    return cake__store_run(request.server->store, set_sharded, &request);
}

/* ---- Lifetime and admission -------------------------------------------------------------------------------------- */

/* Hidden keys are no reason to refuse the start, because a wrongly started node can replicate such records to every
 * node. */
static void warn_of_hidden_keys(cake__resp_server_t *server)
{
    for (unsigned i = 0; i < CAKE_REDIS_DBS_MAX; i++) {
        const cake__resp_db_t *db = &server->context.dbs[i];
        const size_t records =
            db->capabilities.has_dataset ? cake__store_live_records(server->store, db->keys.name) : 0;
        if (records > 0)
            cake__log(server->store->node->log, CAKE_LOG_WARN,
                      "Redis database %u is consistent, so its clients do not see the %zu records that were written to "
                      "keyspace %s in another mode; the records are kept",
                      i, records, db->keys.keyspace);
    }
}

int cake__mode_check_start(cake__resp_server_t *server)
{
    server->modes.retry = CAKE_TIMER_INIT(compare_modes, server);
    warn_of_hidden_keys(server);
    int err = hash_prefixes(&server->strong.prefixes, &server->modes.prefixes_hash);
    if (err == 0)
        err = publish_modes(server);
    if (err != 0 && err != CAKE_ENOSPC) /* A program may have used all names, and its Redis port must still open. */
        return err;
    if (err != 0)
        cake__log(server->store->node->log, CAKE_LOG_WARN,
                  "the other nodes cannot compare the modes of this Redis port, because this node publishes too many "
                  "names; remove one of them");
    return cake_node_watch(server->store->node, on_membership, server, &server->modes.watch);
}

int cake__mode_check_renew(cake__resp_server_t *server, uint32_t dbs)
{
    const int err = hash_prefixes(&server->strong.prefixes, &server->modes.prefixes_hash);
    if (err != 0)
        return err;
    server->modes.settling_dbs |= dbs;
    server->modes.settled_ns = cake__deadline_ns(server->store->env, SETTLE_MS);
    server->modes.is_published = false;
    compare_modes(server);
    return 0;
}

void cake__mode_check_stop(cake__resp_server_t *server)
{
    cake_watch_stop(server->modes.watch);
    server->modes.watch = NULL;
    server->store->env->ops->timer_cancel(server->store->env, &server->modes.retry);
    if (server->modes.is_published)
        (void)cake_node_publish(server->store->node, MODES_NAME, NULL, 0);
}

uint32_t cake__overruled_dbs(const cake__resp_server_t *server)
{
    uint32_t dbs = 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        dbs |= (uint32_t)(atomic_load(&server->modes.overruled_by[db]) != 0) << db;
    return dbs;
}

static CAKE__NOINLINE void refuse(const cake__resp_server_t *server, const cake__reply_t *reply, unsigned db,
                                  uint16_t overruled_by, bool is_held)
{
    char dispute[DISPUTE_TEXT];
    describe_dispute(server, db, overruled_by, dispute);
    if (overruled_by != 0)
        cake__reply_error(
            reply,
            "MISCONF %s. The command has not run. Start all nodes with the same --redis-db and --redis-strong flags.",
            dispute);
    else if (is_held && server->context.dbs[db].capabilities.has_dataset)
        cake__reply_error(
            reply,
            "MISCONF database %u is now consistent, but its keys are still stored in the previous mode. "
            "The command has not run. Unless the keys are being moved, run: datacake convert %u --from MODE",
            db, db);
    else
        cake__reply_error(reply, "MISCONF database %u is changing its mode. The command has not run. Try again.", db);
}

bool cake__mode_check_admit(const cake__resp_server_t *server, const cake__reply_t *reply, unsigned db)
{
    if (db >= CAKE_REDIS_DBS_MAX)
        return true;
    const uint16_t overruled_by = atomic_load(&server->modes.overruled_by[db]);
    const uint32_t held_dbs = atomic_load(&server->context.held_dbs);
    if (overruled_by == 0 && ((held_dbs | atomic_load(&server->databases.changing)) >> db & 1) == 0)
        return true;
    refuse(server, reply, db, overruled_by, (held_dbs >> db & 1) != 0);
    return false;
}
