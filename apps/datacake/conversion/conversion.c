#include "conversion/conversion.h"

#include "common/addressee.h"
#include "common/clock.h"
#include "common/json_fields.h"
#include "conversion/copier.h"
#include "conversion/fitness.h"
#include "conversion/private_port.h"
#include "conversion/record.h"

#include <datacake/shards.h>

/* The *fence* is a fencing token that the Raft group stores for a consistent database. While the fence is not 0, the
 * leader rejects the commands of clients, and runs only the batches that present the same number.
 *
 * The fence is (attempt << 4) | STRONG_BIT | stage. Each attempt has a new number, so the leader also rejects the
 * delayed commands of an earlier attempt. The numbers of the stages are stored, and must not change. The health of the
 * Redis port recognizes STAGE_EXPORTED too. */
typedef enum stage {
    STAGE_NONE,      /* The database is open to clients. */
    STAGE_CLOSED,    /* The database is closed to clients, and no copy has begun. */
    STAGE_IMPORTING, /* The other mode has all keys, and the consistent database has a partial copy. */
    STAGE_MERGING,   /* The consistent database has keys of its own, and is receiving the old keys that it lacks. */
    STAGE_IMPORTED,  /* The consistent database has all keys, and the old keys are being deleted. */
    STAGE_EXPORTING, /* The consistent database has all keys, and the other mode has a partial copy. */
    STAGE_EXPORTED   /* The other mode has all keys. */
} stage_t;

#define STAGE_BITS UINT64_C(7)
#define STRONG_BIT UINT64_C(8)

#define CALL_TIMEOUT_MS 10000u
#define OPEN_ATTEMPTS   10u /* A node gets this many calls to catch up in its shards. */

typedef struct conversion {
    const conversion_host_t *host;
    const http_options_t *node;
    const redis_modes_t *modes;
    const conversion_request_t *request;
    conversion_result_t *result;
    problem_t *problem;
    bool is_strong;
    bool has_replica_ports; /* Some of the other nodes may have opened their replica ports. */
    uint64_t attempt;       /* The number is 0 until the fence has been read. */
    port_t consistent_port, other_port;
    key_source_t consistent, other;
} conversion_t;

/* ---- The nodes --------------------------------------------------------------------------------------------------- */

/* A conversion from the wrong mode would find no keys, and would then open an empty database. */
static bool refuse_other_mode(const conversion_t *conversion, const char *mode)
{
    const unsigned db = conversion->request->db;
    return problem_set(conversion->problem, PROBLEM_FATAL,
                       "the keys of database %u are in mode %s; first run: datacake convert %u --from %s", db, mode, db,
                       mode);
}

static bool check_held_mode(const conversion_t *conversion, const survey_node_t *node)
{
    const json_t *hidden = survey_hidden_keys(node, conversion->request->db);
    if (!is_so(hidden, "is_held"))
        return true;
    const char *mode = text_of(hidden, "mode");
    return (conversion->request->is_to_consistent && (strcmp(mode, "strong") == 0) == conversion->is_strong) ||
           refuse_other_mode(conversion, mode);
}

static bool check_node(const conversion_t *conversion, const survey_node_t *node, bool needs_consistent)
{
    const json_t *modes = survey_section(node, "modes");
    const unsigned id = node->member.node_id, db = conversion->request->db;
    if (node->outcome == SURVEY_DOWN || node->outcome == SURVEY_FAILED)
        return problem_set(conversion->problem, PROBLEM_FATAL,
                           "node %u is down or does not respond, and may have writes that the other nodes lack; start "
                           "it, or remove it with datacake forget",
                           id);
    if (modes == NULL)
        return problem_set(conversion->problem, PROBLEM_FATAL,
                           "node %u does not report its databases; if it is still starting, repeat the command; no "
                           "database can change its mode while a node embeds the library or is older than 0.4.0",
                           id);
    if (!node->member.is_self && conversion->attempt == 0 && is_so(modes, "is_converting"))
        return problem_set(conversion->problem, PROBLEM_FATAL,
                           "node %u is running another conversion; wait until it has ended", id);
    const uint64_t fence = conversion->consistent_port.fence;
    const bool is_beginning =
        conversion->attempt != 0 &&
        (fence == 0 || (conversion->request->is_to_consistent && (fence & STAGE_BITS) == STAGE_EXPORTED));
    if (is_beginning && !check_held_mode(conversion, node))
        return false;
    return !needs_consistent || (number_of(modes, "other_dbs") >> db & 1) == 0 ||
           problem_set(conversion->problem, PROBLEM_FATAL,
                       "database %u is not consistent on node %u; restart that node with --redis-db %u=consistent", db,
                       id, db);
}

static int call_node(const conversion_t *conversion, const survey_node_t *node, mode_change_t change)
{
    const uint8_t body[] = {(uint8_t)change, (uint8_t)conversion->request->db};
    addressee_t to;
    const int err = addressee_init(&to, conversion->node->node, node->member.node_id, CALL_TIMEOUT_MS);
    return err != 0 ? err : cake_channel_call(to.channel, RECORD_PATH, body, sizeof body, &to.options, NULL);
}

/* The converting node needs no replica port, because its own private port also serves its shards. */
static bool open_replica_port(const conversion_t *conversion, const survey_node_t *node)
{
    int err = node->member.is_self ? 0 : CAKE_EBUSY;
    for (unsigned i = 0; err == CAKE_EBUSY && i < OPEN_ATTEMPTS && !atomic_load(conversion->host->is_stopping); i++)
        err = call_node(conversion, node, CHANGE_OPEN_SHARDS);
    if (err == CAKE_EINVAL)
        return problem_set(conversion->problem, PROBLEM_FATAL,
                           "the version of node %u cannot convert a sharded keyspace; finish the upgrade first",
                           node->member.node_id);
    return err == 0 || problem_set(conversion->problem, PROBLEM_FATAL,
                                   "node %u could not catch up in its shards (%s); see datacake doctor",
                                   node->member.node_id, cake_strerror(err));
}

/* A port that this function misses is harmless, and the next conversion closes it. */
static void close_replica_ports(const conversion_t *conversion)
{
    survey_t survey;
    const int err = conversion->host->take_survey(conversion->host->arg, &survey);
    for (size_t i = 0; err == 0 && i < survey.count; i++) {
        if (!survey.nodes[i].member.is_self && survey.nodes[i].outcome == SURVEY_RECEIVED)
            (void)call_node(conversion, &survey.nodes[i], CHANGE_CLOSE_SHARDS);
    }
    survey_free(&survey);
}

static bool send_change(const conversion_t *conversion, const survey_node_t *node, mode_change_t change)
{
    if (change == CHANGE_OPEN_SHARDS)
        return open_replica_port(conversion, node);
    const int err = node->member.is_self ? record_change(conversion->node, change, conversion->request->db)
                                         : call_node(conversion, node, change);
    return err == 0 || problem_set(conversion->problem, PROBLEM_FATAL, "node %u could not record the new mode: %s",
                                   node->member.node_id, cake_strerror(err));
}

/* Checks every node, and then records the change on every node unless the change is CHANGE_COUNT. */
static bool visit_nodes(const conversion_t *conversion, bool needs_consistent, mode_change_t change)
{
    survey_t survey;
    const int err = conversion->host->take_survey(conversion->host->arg, &survey);
    bool goes_on =
        err == 0 || problem_set(conversion->problem, PROBLEM_FATAL, "cannot query the nodes: %s", cake_strerror(err));
    for (size_t i = 0; goes_on && i < survey.count; i++)
        goes_on = check_node(conversion, &survey.nodes[i], needs_consistent);
    for (size_t i = 0; goes_on && change != CHANGE_COUNT && i < survey.count; i++)
        goes_on = send_change(conversion, &survey.nodes[i], change);
    survey_free(&survey);
    return goes_on;
}

static bool is_stopping(void *flag)
{
    return atomic_load((atomic_bool *)flag);
}

/* A sync leaves out a replica that is down, so all nodes must be up before and after it. */
static bool catch_up(const conversion_t *conversion, bool needs_consistent)
{
    if (!visit_nodes(conversion, needs_consistent, CHANGE_COUNT))
        return false;
    const int err = cake_store_sync_cancelable(conversion->node->store, is_stopping, conversion->host->is_stopping);
    if (err != 0)
        return problem_set(conversion->problem, PROBLEM_FATAL, "this node could not catch up with the other nodes: %s",
                           cake_strerror(err));
    return visit_nodes(conversion, needs_consistent, CHANGE_COUNT);
}

/* ---- The fence --------------------------------------------------------------------------------------------------- */

static stage_t current_stage(const conversion_t *conversion)
{
    return (stage_t)(conversion->consistent_port.fence & STAGE_BITS);
}

static bool swap_fence(conversion_t *conversion, uint64_t desired)
{
    port_t *port = &conversion->consistent_port;
    const int err = cake_redis_swap_fence(port->redis, port->db, port->fence, desired, &port->fence);
    if (err == CAKE_ECONFLICT)
        return problem_set(conversion->problem, PROBLEM_FATAL,
                           "database %u is sharded, so change its mode with: datacake config set db.%u MODE", port->db,
                           port->db);
    conversion->result->is_unfinished = err != 0 ? conversion->result->is_unfinished || desired != 0 : port->fence != 0;
    return err == 0 ||
           problem_set(conversion->problem, PROBLEM_FATAL,
                       "the consistent databases are unavailable (%s); see datacake doctor", cake_strerror(err));
}

static bool enter_stage(conversion_t *conversion, stage_t stage)
{
    const uint64_t fence =
        stage == STAGE_NONE ? 0 : conversion->attempt << 4 | (conversion->is_strong ? STRONG_BIT : 0) | stage;
    return swap_fence(conversion, fence) &&
           (conversion->consistent_port.fence == fence ||
            problem_set(conversion->problem, PROBLEM_FATAL,
                        "the leader has not accepted the next step of the conversion; see datacake doctor"));
}

/* An empty database can be removed and added in another mode without a conversion, which outdates a fence at EXPORTED.
 * The mode whose keys the database awaits is then newer. Returns that mode, or NULL if the fence is current. */
static const char *find_newer_mode(const conversion_t *conversion)
{
    return current_stage(conversion) == STAGE_EXPORTED ? record_awaited_mode(conversion->node, conversion->request->db)
                                                       : NULL;
}

/* Reads the fence of an earlier attempt, and replaces it with one of this attempt. */
static bool take_over(conversion_t *conversion)
{
    const conversion_request_t *request = conversion->request;
    if (!swap_fence(conversion, 0))
        return false;
    const char *newer = find_newer_mode(conversion);
    const char *known = newer != NULL ? newer : record_stored_mode(conversion->node->modes, request->db);
    if (known != NULL && (strcmp(known, "strong") == 0) != conversion->is_strong) {
        conversion->result->is_unfinished = false;
        return refuse_other_mode(conversion, known);
    }
    const stage_t stage = current_stage(conversion);
    const uint64_t fence = conversion->consistent_port.fence;
    const bool was_strong = (fence & STRONG_BIT) != 0, was_import = stage < STAGE_EXPORTING;
    conversion->attempt = wall_ms() > fence >> 4 ? wall_ms() : (fence >> 4) + 1;
    if (stage == STAGE_NONE)
        return true;
    if (was_strong == conversion->is_strong && (request->is_to_consistent || !was_import))
        return enter_stage(conversion, stage);
    if ((stage == STAGE_CLOSED && request->may_take_over) || newer != NULL)
        return enter_stage(conversion, stage);
    if (was_strong == conversion->is_strong && stage == STAGE_IMPORTING && request->may_take_over)
        return enter_stage(conversion, STAGE_EXPORTED); /* The other mode still has all keys. */
    conversion->result->is_unfinished = false;
    return problem_set(conversion->problem, PROBLEM_FATAL,
                       "database %u is in another conversion; first run: datacake convert %u --from %s", request->db,
                       request->db, was_strong ? "strong" : "data");
}

/* ---- The keys ---------------------------------------------------------------------------------------------------- */

typedef struct key_search {
    port_t *port;
    bool is_found;
} key_search_t;

static bool stop_at_key(void *arg, stored_key_t *keys, size_t count)
{
    key_search_t *search = arg;
    if (!probe_keys(search->port, keys, count))
        return false;
    for (size_t i = 0; i < count; i++)
        search->is_found |= keys[i].exists;
    return !search->is_found;
}

static bool find_any_key(const key_source_t *source, bool *is_found)
{
    key_search_t search = {source->port, false};
    const bool is_complete = walk_keys(source, stop_at_key, &search);
    *is_found = search.is_found;
    return is_complete || search.is_found;
}

static bool delete_page(void *port, stored_key_t *keys, size_t count)
{
    for (size_t i = 0; i < count; i++)
        port_queue(port, WORDS(WORD("DEL"), keys[i].name));
    return port_flush(port);
}

static bool delete_keys(const key_source_t *source)
{
    key_source_t registers = *source;
    registers.can_scan = false;
    if (source->can_scan)
        port_queue(source->port, WORDS(WORD("FLUSHDB")));
    return port_flush(source->port) && walk_keys(&registers, delete_page, source->port);
}

/* The notice fails the backups that have begun before the copy was complete. */
static bool delete_source(const conversion_t *conversion, const key_source_t *source)
{
    return visit_nodes(conversion, false, CHANGE_DELETING_SOURCE) && delete_keys(source);
}

static bool copy(conversion_t *conversion)
{
    const bool is_import = conversion->request->is_to_consistent;
    copy_job_t job = {.source = is_import ? &conversion->other : &conversion->consistent,
                      .target = is_import ? &conversion->consistent_port : &conversion->other_port,
                      .is_to_consistent = is_import,
                      .keeps_existing = current_stage(conversion) == STAGE_MERGING,
                      .room.bytes = UINT64_MAX,
                      .progress = &conversion->node->modes->copied_keys};
    const bool is_copied = (!is_import || room_measure(conversion->host, job.target, &job.room)) && copy_keys(&job);
    atomic_store(job.progress, 0);
    conversion->result->copied = job.copied;
    conversion->result->kept = job.kept;
    return is_copied;
}

/* ---- Into the mode consistent ------------------------------------------------------------------------------------ */

static bool count_consistent_keys(conversion_t *conversion, bool *has_keys)
{
    port_queue(&conversion->consistent_port, WORDS(WORD("DBSIZE")));
    redisReply *replies = port_run(&conversion->consistent_port);
    if (replies == NULL)
        return false;
    *has_keys = reply_at(replies, 0)->integer > 0;
    freeReplyObject(replies);
    return true;
}

/* The first count avoids closing a database that is in use. Only the count in the closed database is reliable. */
static bool begin_import(conversion_t *conversion)
{
    const conversion_request_t *request = conversion->request;
    bool has_keys = false;
    if (!count_consistent_keys(conversion, &has_keys) ||
        (!has_keys && (!enter_stage(conversion, STAGE_CLOSED) || !count_consistent_keys(conversion, &has_keys))))
        return false;
    if (!has_keys || request->old_keys == OLD_KEYS_MERGE)
        return enter_stage(conversion, has_keys ? STAGE_MERGING : STAGE_IMPORTING);
    return enter_stage(conversion, STAGE_NONE) &&
           problem_set(conversion->problem, PROBLEM_FATAL,
                       "database %u has keys both in mode consistent and in mode %s; add --merge to copy the old keys "
                       "whose names are not in use, or --discard to delete the old keys",
                       request->db, request->mode);
}

static const char *keyspace_of(const conversion_t *conversion)
{
    return redis_modes_find(conversion->modes, conversion->request->db)->keyspace;
}

static bool check_shard(const conversion_t *conversion, const char *keyspace, size_t number,
                        const cake_shard_status_t *shard)
{
    const char *state = shard->state == CAKE_SHARD_LOST                                      ? "is lost"
                        : shard->state == CAKE_SHARD_LOADING                                 ? "is not loaded yet"
                        : shard->state == CAKE_SHARD_UNAVAILABLE || shard->missing.count > 0 ? "lacks a replica"
                                                                                             : NULL;
    return state == NULL || problem_set(conversion->problem, PROBLEM_FATAL,
                                        "shard %zu of keyspace %s %s, and a conversion needs all replicas; follow the "
                                        "advice of datacake doctor, and repeat the command",
                                        number, keyspace, state);
}

/* The private port reads a shard from one replica. Unless all replicas exist and have synced, that replica can lack
 * acknowledged writes and deletes. */
static bool check_shards(const conversion_t *conversion, const char *keyspace)
{
    cake_shards_t *shards = NULL;
    if (conversion->is_strong || cake_store_shard_count(conversion->node->store, keyspace) == 0)
        return true;
    const int err = cake_cluster_shards(conversion->node->node, &shards);
    bool are_whole = err == 0 || problem_set(conversion->problem, PROBLEM_FATAL,
                                             "cannot read the state of the shards: %s", cake_strerror(err));
    for (size_t i = 0; are_whole && i < shards->keyspace_count; i++) {
        const cake_sharded_keyspace_t *sharded = shards->keyspaces[i];
        for (size_t k = 0; are_whole && strcmp(sharded->name, keyspace) == 0 && k < sharded->shard_count; k++)
            are_whole = check_shard(conversion, keyspace, k, sharded->shards[k]);
    }
    cake_shards_free(shards);
    return are_whole;
}

/* After an unfinished export, the consistent keys are complete and the other mode has only a partial copy. */
static bool import_keys(conversion_t *conversion)
{
    bool has_old_keys = false;
    if (current_stage(conversion) == STAGE_EXPORTED && !enter_stage(conversion, STAGE_IMPORTING))
        return false;
    if (current_stage(conversion) == STAGE_IMPORTING && !delete_keys(&conversion->consistent))
        return false;
    if (current_stage(conversion) == STAGE_MERGING && !delete_draft(&conversion->consistent_port))
        return false;
    if (current_stage(conversion) < STAGE_IMPORTED && conversion->request->old_keys != OLD_KEYS_DISCARD &&
        !find_any_key(&conversion->other, &has_old_keys))
        return false;
    if (has_old_keys && ((current_stage(conversion) <= STAGE_CLOSED && !begin_import(conversion)) || !copy(conversion)))
        return false;
    if (!check_shards(conversion, keyspace_of(conversion))) /* A replica may have been lost during the copy. */
        return false;
    const stage_t last = conversion->request->stays_closed ? STAGE_CLOSED : STAGE_NONE;
    if (current_stage(conversion) < last && !enter_stage(conversion, last))
        return false;
    return visit_nodes(conversion, true, conversion->is_strong ? CHANGE_FROM_REGISTERS : CHANGE_FROM_STORE) &&
           (current_stage(conversion) == STAGE_NONE || enter_stage(conversion, STAGE_IMPORTED)) &&
           delete_source(conversion, &conversion->other) && enter_stage(conversion, last);
}

/* ---- Out of the mode consistent ---------------------------------------------------------------------------------- */

/* Clients can still change the type of a key during this check, so the closed database is checked again. */
static bool precheck_fitness(conversion_t *conversion)
{
    conversion->consistent_port.tolerated = "WRONGTYPE";
    const bool fits = check_fitness(&conversion->consistent, &conversion->other, conversion->node->max_value_bytes);
    conversion->consistent_port.tolerated = NULL;
    return fits;
}

static bool begin_export(conversion_t *conversion)
{
    const conversion_request_t *request = conversion->request;
    bool has_old_keys = false;
    if (!find_any_key(&conversion->other, &has_old_keys))
        return false;
    if (has_old_keys)
        return problem_set(conversion->problem, PROBLEM_FATAL,
                           "database %u still has old keys in mode %s; first run: datacake convert %u --from %s",
                           request->db, request->mode, request->db, request->mode);
    return precheck_fitness(conversion) && enter_stage(conversion, STAGE_EXPORTING);
}

static bool export_keys(conversion_t *conversion)
{
    if (current_stage(conversion) <= STAGE_CLOSED && !begin_export(conversion))
        return false;
    if (current_stage(conversion) == STAGE_EXPORTING) {
        if (!delete_keys(&conversion->other))
            return false;
        if (!check_fitness(&conversion->consistent, &conversion->other, conversion->node->max_value_bytes)) {
            (void)enter_stage(conversion, STAGE_NONE);
            return false;
        }
        if (!copy(conversion) || !visit_nodes(conversion, true, CHANGE_COUNT) ||
            !enter_stage(conversion, STAGE_EXPORTED))
            return false;
    }
    return delete_source(conversion, &conversion->consistent) &&
           visit_nodes(conversion, false, conversion->is_strong ? CHANGE_TO_REGISTERS : CHANGE_TO_STORE);
}

/* ---- Running ----------------------------------------------------------------------------------------------------- */

/* A finished export may be repeated during the rolling restart that follows it, and leaves the other mode alone. */
static bool needs_other_keys(const conversion_t *conversion)
{
    return conversion->request->is_to_consistent || current_stage(conversion) != STAGE_EXPORTED;
}

static void describe_sources(conversion_t *conversion, const char *keyspace)
{
    cake_registers_t *registers = conversion->node->registers;
    const key_storage_t other = conversion->is_strong ? STORAGE_REGISTERS : STORAGE_STORE;
    conversion->consistent =
        source_in_storage(STORAGE_DATASET, keyspace, conversion->modes, registers, &conversion->consistent_port);
    conversion->other = source_in_storage(other, keyspace, conversion->modes, registers, &conversion->other_port);
}

/* A sync leaves out a replica that is down, so the nodes are checked again after their replica ports have synced. */
static bool open_other_mode(conversion_t *conversion)
{
    const http_options_t *node = conversion->node;
    const int err =
        private_port_open(node, conversion->request->db, conversion->is_strong, &conversion->other_port.redis);
    if (err != 0)
        return problem_set(conversion->problem, PROBLEM_FATAL, "cannot open the keys of mode %s: %s",
                           conversion->request->mode, cake_strerror(err));
    conversion->has_replica_ports = needs_other_keys(conversion) && !conversion->is_strong &&
                                    cake_store_shard_count(node->store, keyspace_of(conversion)) > 0;
    return !conversion->has_replica_ports ||
           (visit_nodes(conversion, true, CHANGE_OPEN_SHARDS) && visit_nodes(conversion, true, CHANGE_COUNT));
}

static bool run_stages(conversion_t *conversion)
{
    const bool is_import = conversion->request->is_to_consistent;
    if (!visit_nodes(conversion, is_import, CHANGE_COUNT) || !take_over(conversion))
        return false;
    if (needs_other_keys(conversion) &&
        !(check_shards(conversion, keyspace_of(conversion)) && catch_up(conversion, true)))
        return false;
    return open_other_mode(conversion) && (is_import ? import_keys(conversion) : export_keys(conversion));
}

static conversion_t new_conversion(const conversion_host_t *host, const conversion_request_t *request,
                                   conversion_result_t *result)
{
    const port_t port = {.is_stopping = host->is_stopping, .problem = &result->problem};
    conversion_t conversion = {.host = host,
                               .node = host->node,
                               .modes = host->node->redis_modes,
                               .request = request,
                               .result = result,
                               .problem = &result->problem,
                               .is_strong = strcmp(request->mode, "strong") == 0,
                               .consistent_port = port,
                               .other_port = port};
    conversion.consistent_port.redis = host->node->redis;
    conversion.consistent_port.db = request->db;
    return conversion;
}

bool conversion_catch_up(const conversion_host_t *host, problem_t *problem)
{
    const conversion_request_t request = {0};
    conversion_result_t result = {0};
    const conversion_t conversion = new_conversion(host, &request, &result);
    const bool has_caught_up = catch_up(&conversion, false);
    *problem = result.problem;
    return has_caught_up;
}

bool conversion_find_key(const conversion_host_t *host, unsigned db, bool *is_found, problem_t *problem)
{
    const redis_modes_t *modes = host->node->redis_modes;
    port_t port = {host->node->redis, db, .is_stopping = host->is_stopping, problem};
    if (redis_modes_find(modes, db) == NULL)
        return problem_set(problem, PROBLEM_FATAL, "this node has no database %u", db);
    const key_source_t source = running_source(modes, host->node->registers, &port);
    const bool has_searched = find_any_key(&source, is_found);
    port_free(&port);
    return has_searched;
}

bool conversion_check(const conversion_host_t *host, const conversion_request_t *request, problem_t *problem)
{
    conversion_result_t result = {0};
    const conversion_t conversion = new_conversion(host, request, &result);
    const bool may_run = visit_nodes(&conversion, false, CHANGE_COUNT) &&
                         (!request->is_to_consistent || check_shards(&conversion, keyspace_of(&conversion)));
    *problem = result.problem;
    return may_run;
}

bool conversion_check_keys(const conversion_host_t *host, const conversion_request_t *request, const char *keyspace,
                           problem_t *problem)
{
    conversion_result_t result = {0};
    conversion_t conversion = new_conversion(host, request, &result);
    describe_sources(&conversion, keyspace);
    const bool fits = check_shards(&conversion, keyspace) && precheck_fitness(&conversion);
    port_free(&conversion.consistent_port);
    *problem = result.problem;
    return fits;
}

bool conversion_find_unfinished(const conversion_host_t *host, unsigned db, unfinished_conversion_t *out,
                                problem_t *problem)
{
    const conversion_request_t request = {db};
    conversion_result_t result = {0};
    conversion_t conversion = new_conversion(host, &request, &result);
    const bool has_fence = swap_fence(&conversion, 0);
    const stage_t stage = current_stage(&conversion);
    *problem = result.problem;
    if (stage == STAGE_NONE || stage > STAGE_EXPORTED) /* The fence of a restore has the last number. */
        *out = (unfinished_conversion_t){record_awaited_mode(host->node, db)};
    else if (find_newer_mode(&conversion) != NULL)
        *out = (unfinished_conversion_t){find_newer_mode(&conversion), .can_end_outside = true};
    else
        *out = (unfinished_conversion_t){(conversion.consistent_port.fence & STRONG_BIT) != 0 ? "strong" : "data",
                                         stage == STAGE_IMPORTING || stage >= STAGE_EXPORTING, stage == STAGE_CLOSED};
    return has_fence;
}

bool conversion_run(const conversion_host_t *host, const conversion_request_t *request, conversion_result_t *result)
{
    conversion_t conversion = new_conversion(host, request, result);
    if ((conversion.modes->consistent_dbs >> request->db & 1) == 0)
        return problem_set(&result->problem, PROBLEM_FATAL,
                           "database %u is not consistent on this node; a conversion in either direction requires "
                           "that all nodes run with --redis-db %u=consistent; datacake config set db.%u MODE performs "
                           "all steps",
                           request->db, request->db, request->db);
    describe_sources(&conversion, keyspace_of(&conversion));
    const bool has_succeeded = run_stages(&conversion);
    if (conversion.has_replica_ports)
        close_replica_ports(&conversion);
    cake_redis_close(conversion.other_port.redis);
    port_free(&conversion.consistent_port);
    port_free(&conversion.other_port);
    return has_succeeded;
}
