#include "resp/server/databases.h"

#include "resp/server/server.h"
#include "resp/session/multi.h"
#include "resp/session/tracking.h"

#define RETRY_MS 10u
#define DRAIN_MS 2000u /* A client has this much time to receive its pending replies. */

/* The calling thread waits at the gate, so this struct can live on its stack. */
typedef struct cake__mode_change {
    cake__resp_server_t *server;
    const cake_redis_options_t *options;
    cake__buf_t prefixes;
    bool has_begun, has_replaced;
    uint32_t dbs;            /* These databases change. */
    uint64_t last_client_id; /* Later clients have run no command on those databases. */
    uint64_t drained_ns;     /* The remaining clients are closed at this time. */
    cake_timer_t retry;
    cake_gate_t gate;
    int err;
} mode_change_t;

/* ---- The options ------------------------------------------------------------------------------------------------- */

static const cake_redis_db_t *find_db(const cake_redis_options_t *options, unsigned number)
{
    for (size_t i = 0; i < options->db_count; i++) {
        if (options->dbs[i].number == number)
            return &options->dbs[i];
    }
    return NULL;
}

static bool is_consistent(const cake_redis_options_t *options, const cake_redis_db_t *db)
{
    return (options->consistent_dbs >> db->number & 1) != 0;
}

static bool is_valid_db(const cake_redis_options_t *options, const cake_redis_db_t *db)
{
    if (db->number >= CAKE_REDIS_DBS_MAX || db->keyspace == NULL ||
        !cake__is_name(cake__slice_str(db->keyspace), CAKE_KEYSPACE_NAME_MAX) ||
        cake_consistency_name(db->level) == NULL)
        return false;
    for (const cake_redis_db_t *other = options->dbs; other < db; other++) {
        if (other->number == db->number || strcmp(other->keyspace, db->keyspace) == 0)
            return false;
    }
    if (!db->is_strong && !is_consistent(options, db))
        return true;
    return !db->is_cache && db->level == CAKE_NONE &&
           (db->is_strong ? options->registers != NULL && !is_consistent(options, db) : options->groups != NULL);
}

/* Checks the options, and encodes their strong prefixes. Returns 0, CAKE_EINVAL or CAKE_ENOMEM. */
static int read_options(const cake_redis_options_t *options, cake__buf_t *prefixes)
{
    uint32_t dbs = 0;
    for (size_t i = 0; i < options->db_count; i++) {
        if (!is_valid_db(options, &options->dbs[i]))
            return CAKE_EINVAL;
        dbs |= 1u << options->dbs[i].number;
    }
    if ((dbs & 1) == 0 || (options->consistent_dbs & ~dbs) != 0 ||
        (options->sharded_dbs & ~options->consistent_dbs) != 0)
        return CAKE_EINVAL;
    return cake__strong_read_prefixes(options, prefixes);
}

/* ---- Adding databases -------------------------------------------------------------------------------------------- */

/* Every database starts in the merging mode, and the other modes take over theirs. */
static void add_db(cake__resp_server_t *server, const cake_redis_options_t *options, const cake_redis_db_t *from)
{
    cake__resp_db_t *db = cake__resp_context_add_db(&server->context, from);
    cake__merging_adopt(db, from->is_cache);
    if (is_consistent(options, from))
        cake__consistent_adopt(db);
    else
        cake__strong_adopt(db, from->is_strong, options->registers);
}

/* The routing mode puts itself first (shard_dbs.c). */
static void announce_dbs(cake__resp_server_t *server)
{
    const cake__mode_t **next = server->context.modes + (server->context.modes[0] == &cake__routing_mode);
    uint32_t served = 0, consistent = 0;
    if (cake__consistent_is_open(&server->consistent))
        *next++ = &cake__consistent_mode;
    if (server->strong.registers != NULL)
        *next++ = &cake__strong_mode;
    *next = &cake__merging_mode;
    for (const cake__resp_db_t *db = server->context.dbs; db < server->context.dbs + CAKE_REDIS_DBS_MAX; db++) {
        served |= (uint32_t)db->exists << db->number;
        consistent |= (uint32_t)db->capabilities.has_dataset << db->number;
    }
    atomic_store(&server->databases.served, served);
    atomic_store(&server->databases.consistent, consistent);
}

int cake__databases_init(cake__resp_server_t *server, const cake_redis_options_t *options)
{
    const cake_redis_db_t functions = {.number = CAKE__FUNCTIONS_DB, .keyspace = CAKE_FUNCTIONS_KEYSPACE};
    cake__consistent_init(&server->consistent, &server->context);
    cake__strong_init(&server->strong, &server->context);
    int err = read_options(options, &server->strong.prefixes);
    if (err != 0)
        return err;
    for (size_t i = 0; i < options->db_count; i++)
        add_db(server, options, &options->dbs[i]);
    cake__merging_adopt(cake__resp_context_add_db(&server->context, &functions), false);
    if (options->consistent_dbs != 0)
        err = cake__consistent_open(&server->consistent, options);
    announce_dbs(server);
    return err;
}

/* ---- Draining ---------------------------------------------------------------------------------------------------- */

static bool has_options(const mode_change_t *change, const cake__resp_db_t *db, const cake_redis_db_t *wanted)
{
    if (!db->exists || wanted == NULL)
        return !db->exists && wanted == NULL;
    const uint32_t other_holds = atomic_load(&change->server->context.held_dbs) ^ change->options->held_dbs;
    const bool has_prefixes =
        db->capabilities.has_dataset || wanted->is_strong ||
        ((other_holds >> db->number & 1) == 0 &&
         cake__slice_equal(cake__buf_slice(&change->prefixes), cake__buf_slice(&change->server->strong.prefixes)));
    return has_prefixes && strcmp(db->keys.keyspace, wanted->keyspace) == 0 && db->level == wanted->level &&
           db->merging->is_cache == wanted->is_cache && (db->mode == &cake__strong_mode) == wanted->is_strong &&
           db->capabilities.has_dataset == is_consistent(change->options, wanted);
}

static void begin_draining(mode_change_t *change)
{
    cake__resp_server_t *server = change->server;
    change->has_begun = true;
    change->dbs = server->databases.incomplete;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        change->dbs |= (uint32_t)!has_options(change, &server->context.dbs[db], find_db(change->options, db)) << db;
    change->last_client_id = server->last_id;
    change->drained_ns = cake__deadline_ns(server->store->env, DRAIN_MS);
    server->modes.settling_dbs &= ~change->dbs;
    atomic_fetch_or(&server->databases.changing, change->dbs);
}

static bool keeps_db(const cake__resp_call_t *call)
{
    return call->command == NULL || call->command->role != ROLE_SELECT;
}

/* A transaction does not record the databases that it has passed through. */
static bool uses_any_db(cake__session_t *session, uint32_t dbs)
{
    uint32_t used = 1u << session->state.db | session->merging->written_dbs;
    CAKE_LIST_FOR_EACH(link, &session->interests.lists[CAKE__WATCHED])
    used |= 1u << cake__interest_of_session(link)->db;
    return (used & dbs) != 0 || (dbs != 0 && session->state.is_in_multi && !cake__multi_all(session, keeps_db));
}

static bool awaits_reply(const cake__session_t *session)
{
    for (const cake__mode_t *const *mode = session->context->modes; *mode != NULL; mode++) {
        if (((*mode)->is_in_flight != NULL && (*mode)->is_in_flight(session)) ||
            ((*mode)->has_started != NULL && (*mode)->has_started(session)))
            return true;
    }
    return false;
}

/* Returns whether no session has state in the old databases. A proxy ends on its own. A conversion passes the check
 * that keeps the later clients away. */
static bool drain_sessions(const mode_change_t *change)
{
    cake__resp_server_t *server = change->server;
    const bool is_late = cake__now_ns(server->store->env) >= change->drained_ns;
    bool is_drained = true;
    CAKE_LIST_FOR_EACH(link, &server->context.sessions)
    {
        cake__session_t *session = CAKE_CONTAINER_OF(link, cake__session_t, link);
        if ((session->id > change->last_client_id && session->conversion == 0) || !uses_any_db(session, change->dbs))
            continue;
        is_drained = false;
        if (cake__is_proxy(session))
            continue;
        if (is_late) {
            cake__client_close(cake__client_of_session(session));
        } else if (!session->closes_after_reply && !awaits_reply(session)) {
            session->closes_after_reply = true;
            cake__session_resume(session);
        }
    }
    return is_drained;
}

/* ---- Replacing --------------------------------------------------------------------------------------------------- */

/* A later client may have selected such a database, but has run no command on it. */
static void close_clients_of(cake__resp_server_t *server, uint32_t removed_dbs)
{
    CAKE_LIST_FOR_EACH(link, &server->context.sessions)
    {
        cake__session_t *session = CAKE_CONTAINER_OF(link, cake__session_t, link);
        if (!cake__is_proxy(session) && uses_any_db(session, removed_dbs))
            cake__client_close(cake__client_of_session(session));
    }
}

static int follow_consistent_dbs(cake__resp_server_t *server, const cake_redis_options_t *options)
{
    cake__consistent_t *consistent = &server->consistent;
    if (cake__consistent_is_open(consistent)) {
        cake__consistent_set_dbs(consistent, options->consistent_dbs, options->sharded_dbs);
        return 0;
    }
    int err = options->consistent_dbs == 0 ? 0 : cake__consistent_open(consistent, options);
    if (err == 0)
        err = cake__consistent_start(consistent);
    if (err != 0) {
        cake__consistent_free(consistent);
        cake__consistent_init(consistent, &server->context);
    }
    return err;
}

/* After an error, the databases continue to reject commands. */
static int replace_dbs(mode_change_t *change)
{
    cake__resp_server_t *server = change->server;
    const cake_redis_options_t *options = change->options;
    const cake__buf_t old_prefixes = server->strong.prefixes;
    server->strong.prefixes = change->prefixes;
    change->prefixes = old_prefixes;
    atomic_fetch_or(&server->context.held_dbs, change->dbs & options->held_dbs);
    atomic_fetch_and(&server->context.held_dbs, ~change->dbs | options->held_dbs);
    int err = 0;
    for (unsigned number = 0; number < CAKE_REDIS_DBS_MAX; number++) {
        if ((change->dbs >> number & 1) != 0 && server->context.dbs[number].exists)
            cake__merging_remove_db(&server->context.dbs[number]);
    }
    for (const cake_redis_db_t *from = options->dbs; from < options->dbs + options->db_count; from++) {
        if ((change->dbs >> from->number & 1) == 0)
            continue;
        add_db(server, options, from);
        err = err != 0 ? err : cake__merging_attach_db(&server->context.dbs[from->number]);
    }
    const int consistent_err = follow_consistent_dbs(server, options);
    const int evictor_err = cake__merging_start_evictor(&server->merging);
    announce_dbs(server);
    cake__shard_dbs_update(&server->merging);
    close_clients_of(server, change->dbs & ~atomic_load(&server->databases.served));
    cake__invalidate_all(&server->context);
    cake__sentinel_follow_dbs(server);
    err = err != 0 ? err : consistent_err != 0 ? consistent_err : evictor_err;
    err = err != 0 ? err : cake__mode_check_renew(server, change->dbs);
    server->databases.incomplete = err != 0 ? change->dbs : 0;
    return err;
}

static void end_change(mode_change_t *change, int err)
{
    cake_env_t *env = change->server->store->env;
    change->server->databases.change = NULL;
    change->err = err;
    env->ops->timer_cancel(env, &change->retry);
    env->ops->gate_open(env, &change->gate);
}

static uint32_t find_caches(const cake_redis_options_t *options)
{
    uint32_t dbs = 0;
    for (size_t i = 0; i < options->db_count; i++)
        dbs |= (uint32_t)options->dbs[i].is_cache << options->dbs[i].number;
    return dbs;
}

void cake__databases_continue(cake__resp_server_t *server)
{
    mode_change_t *change = server->databases.change;
    if (change == NULL)
        return;
    if (!change->has_begun)
        begin_draining(change);
    int err = 0;
    if (!change->has_replaced && drain_sessions(change) &&
        cake__merging_drain(&server->merging, change->dbs, find_caches(change->options))) {
        change->has_replaced = true;
        err = replace_dbs(change);
    }
    if (err != 0 || (change->has_replaced && atomic_load(&server->databases.changing) == 0))
        end_change(change, err);
    else
        cake__timer_arm_ms(server->store->env, &change->retry, RETRY_MS);
}

void cake__databases_stop(cake__resp_server_t *server)
{
    if (server->databases.change != NULL)
        end_change(server->databases.change, CAKE_ECLOSED);
}

bool cake__databases_need_step(const cake__resp_server_t *server)
{
    return server->databases.change != NULL && !server->databases.change->retry.is_armed;
}

static void request_step(void *merging)
{
    cake__step_request(merging);
}

static int start_change(void *arg)
{
    mode_change_t *change = arg;
    cake__resp_server_t *server = change->server;
    if (server->context.is_closing || server->databases.change != NULL)
        return server->context.is_closing ? CAKE_ECLOSED : CAKE_EBUSY;
    server->databases.change = change;
    change->retry = CAKE_TIMER_INIT(request_step, &server->merging);
    cake__step_request(&server->merging);
    return 0;
}

int cake__redis_set_modes(cake_redis_t *redis, const cake_redis_options_t *options)
{
    cake__resp_server_t *server = (cake__resp_server_t *)redis;
    mode_change_t change = {server, options, .prefixes.alloc = server->alloc};
    CAKE_ASSERT(!server->is_private && (options->cluster_addr == NULL || (options->consistent_dbs & 1) != 0));
    int err = read_options(options, &change.prefixes);
    if (err == 0)
        err = cake__run_and_wait(server->store->env, start_change, &change, &change.gate);
    cake__buf_free(&change.prefixes);
    return err != 0 ? err : change.err;
}
