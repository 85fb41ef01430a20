/* mode_check.c compares the database modes of the live nodes, as mode_check.h describes. */
#include "resp/server/mode_check.h"

#include "resp/server/server.h"
#include "store/frontend.h"

/* The published value has the bit masks of the served and of the consistent databases (4 bytes each), and the start
 * time of the Redis port (8 bytes). Version 0.4.0 appends the mask of the databases that should be sharded, and later
 * versions may append more. */
#define MODES_NAME      "datacake.redis.modes"
#define MODES_BYTES_MIN 16u
#define MODES_BYTES     20u
#define MODES_BYTES_MAX 256u

typedef struct {
    uint32_t served_dbs;
    uint32_t consistent_dbs;
    uint64_t started_ms;
    uint32_t sharded_dbs;
} node_modes_t;

/* A side consists of the live nodes that serve one database in one mode. */
typedef struct {
    unsigned node_count;
    uint16_t oldest_id;
    uint64_t oldest_ms;
    unsigned sharded_count; /* So many of the nodes want the database to be sharded. */
} mode_side_t;

static node_modes_t own_modes(const cake__resp_server_t *server)
{
    node_modes_t modes = {.started_ms = server->context.runtime.started_ms,
                          .sharded_dbs = server->consistent.sharding.option_dbs};
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        modes.served_dbs |= (uint32_t)server->context.dbs[db].exists << db;
        modes.consistent_dbs |= (uint32_t)server->context.dbs[db].capabilities.has_dataset << db;
    }
    return modes;
}

/* A node that has published nothing serves no database. */
static node_modes_t read_modes(cake_node_t *node, uint16_t node_id)
{
    uint8_t value[MODES_BYTES_MAX];
    size_t len = sizeof value;
    if (cake_node_published(node, node_id, MODES_NAME, value, &len) != 0 || len < MODES_BYTES_MIN)
        return (node_modes_t){.served_dbs = 0};
    return (node_modes_t){(uint32_t)cake__load_le(value, 4), (uint32_t)cake__load_le(value + 4, 4),
                          cake__load_le(value + 8, 8), len < MODES_BYTES ? 0 : (uint32_t)cake__load_le(value + 16, 4)};
}

static bool is_older(uint64_t started_ms, uint16_t node_id, const mode_side_t *side)
{
    return started_ms != side->oldest_ms ? started_ms < side->oldest_ms : node_id < side->oldest_id;
}

/* The second index of sides is 1 for the consistent mode, and 0 for all other modes. */
static void count_node(mode_side_t sides[CAKE_REDIS_DBS_MAX][2], uint16_t node_id, node_modes_t modes)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        mode_side_t *side = &sides[db][modes.consistent_dbs >> db & 1];
        if ((modes.served_dbs >> db & 1) == 0)
            continue;
        if (side->node_count++ == 0 || is_older(modes.started_ms, node_id, side))
            *side = (mode_side_t){side->node_count, node_id, modes.started_ms, side->sharded_count};
        side->sharded_count += modes.sharded_dbs >> db & 1;
    }
}

static const char *describe_mode(bool is_consistent)
{
    return is_consistent ? "consistent" : "not consistent";
}

static bool side_wins(const mode_side_t *side, const mode_side_t *other)
{
    if (side->node_count != other->node_count)
        return side->node_count > other->node_count;
    return side->node_count > 0 && is_older(side->oldest_ms, side->oldest_id, other);
}

static void judge_db(cake__resp_server_t *server, unsigned db, const mode_side_t *ours, const mode_side_t *theirs)
{
    cake__mode_check_t *modes = &server->modes;
    const cake_node_t *node = server->store->node;
    const bool is_consistent = server->context.dbs[db].capabilities.has_dataset;
    const bool is_disputed = theirs->node_count > 0, was_disputed = (modes->disputed_dbs >> db & 1) != 0;
    const bool is_overruled = side_wins(theirs, ours);
    const bool was_overruled = atomic_exchange(&modes->overruled_by[db], is_overruled ? theirs->oldest_id : 0) != 0;
    if (is_disputed == was_disputed && is_overruled == was_overruled)
        return;
    modes->disputed_dbs = (modes->disputed_dbs & ~(1u << db)) | (uint32_t)is_disputed << db;
    if (!is_disputed)
        cake__log(node->log, CAKE_LOG_INFO, "the live nodes agree on the mode of Redis database %u again", db);
    else
        cake__log(node->log, is_overruled ? CAKE_LOG_ERROR : CAKE_LOG_WARN,
                  "Redis database %u is %s on this node, but %s on node %u; %s node rejects its commands until all "
                  "nodes have the same --redis-db flags",
                  db, describe_mode(is_consistent), describe_mode(!is_consistent), theirs->oldest_id,
                  is_overruled ? "this" : "that");
}

static int publish_modes(cake__resp_server_t *server)
{
    const node_modes_t modes = own_modes(server);
    uint8_t value[MODES_BYTES];
    cake__store_le(value, modes.served_dbs, 4);
    cake__store_le(value + 4, modes.consistent_dbs, 4);
    cake__store_le(value + 8, modes.started_ms, 8);
    cake__store_le(value + 16, modes.sharded_dbs, 4);
    server->modes.is_published = true; /* The flag keeps on_membership from publishing again during the call. */
    const int err = cake_node_publish(server->store->node, MODES_NAME, value, sizeof value);
    server->modes.is_published = err == 0;
    return err;
}

static void on_membership(void *arg, cake_membership_kind_t kind, const cake_member_t *changed)
{
    cake__resp_server_t *server = arg;
    cake_node_t *node = server->store->node;
    mode_side_t sides[CAKE_REDIS_DBS_MAX][2] = {0};
    cake_member_t *members;
    size_t count;
    if (kind == CAKE_MEMBER_LEFT)
        cake__sentinel_note_failure(server, changed);
    if (cake_node_members(node, &members, &count) != 0)
        return;
    count_node(sides, cake_node_id(node), own_modes(server));
    for (const cake_member_t *member = members; member < members + count; member++) {
        if (!member->is_self && member->status != CAKE_DEAD && member->status != CAKE_LEFT)
            count_node(sides, member->node_id, read_modes(node, member->node_id));
    }
    cake_members_free(members);
    cake__sharding_t *sharding = &server->consistent.sharding;
    sharding->asked_dbs = sharding->agreed_dbs = 0;
    bool lacks_db = false; /* A leader can run commands only on its own consistent databases. */
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const bool is_consistent = server->context.dbs[db].capabilities.has_dataset;
        if (sides[db][1].node_count > 0 && !server->modes.is_published)
            (void)publish_modes(server);
        if (server->context.dbs[db].exists)
            judge_db(server, db, &sides[db][is_consistent], &sides[db][!is_consistent]);
        lacks_db |= !is_consistent && side_wins(&sides[db][1], &sides[db][0]);
        sharding->asked_dbs |= (uint32_t)(sides[db][1].sharded_count > 0) << db;
        sharding->agreed_dbs |=
            (uint32_t)(sides[db][1].sharded_count == sides[db][1].node_count) << db & sharding->asked_dbs;
    }
    cake__executor_avoid_leading(&server->consistent.home.executor, lacks_db);
}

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
    warn_of_hidden_keys(server);
    const int err = server->consistent.dbs != 0 ? publish_modes(server) : 0;
    if (err != 0 && err != CAKE_ENOSPC) /* A program may have used all names, and its Redis port must still open. */
        return err;
    return cake_node_watch(server->store->node, on_membership, server, &server->modes.watch);
}

void cake__mode_check_stop(cake__resp_server_t *server)
{
    cake_watch_stop(server->modes.watch);
    server->modes.watch = NULL;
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

static CAKE__NOINLINE void refuse_overruled(const cake__resp_server_t *server, const cake__reply_t *reply, unsigned db,
                                            uint16_t other)
{
    const bool is_consistent = server->context.dbs[db].capabilities.has_dataset;
    cake__reply_error(reply,
                      "MISCONF database %u is %s on this node (node %u), but %s on node %u. The command has not "
                      "run. Start all nodes with the same --redis-db flags.",
                      db, describe_mode(is_consistent), cake_node_id(server->store->node),
                      describe_mode(!is_consistent), other);
}

bool cake__mode_check_admit(const cake__resp_server_t *server, const cake__reply_t *reply, unsigned db)
{
    const uint16_t other = db < CAKE_REDIS_DBS_MAX ? atomic_load(&server->modes.overruled_by[db]) : 0;
    if (other != 0)
        refuse_overruled(server, reply, db, other);
    if (other != 0 || db >= CAKE_REDIS_DBS_MAX || (atomic_load(&server->modes.held_dbs) >> db & 1) == 0)
        return other == 0;
    cake__reply_error(reply,
                      "MISCONF database %u is now consistent, but its keys are still stored in the previous mode. The "
                      "command has not run. To move the keys, run: datacake convert %u --from MODE",
                      db, db);
    return false;
}
