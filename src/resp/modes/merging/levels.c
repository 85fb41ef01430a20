#include "resp/modes/merging/levels.h"

#include <stdio.h>

#include "resp/session/multi.h"
#include "resp/modes/merging/merging.h"

#define POLL_MS    2u
#define SPAN_BYTES 16u /* A provisional reply is recorded as the offsets of its start and its end. */

/* A hold has the sessions that wait for the writes of one part. A part has one write, except that FLUSHALL has one for
 * each database. `uncommitted` is one higher until all writes have begun, and `unreached` until the step has ended. */
typedef struct cake__hold {
    cake__merging_t *merging;
    cake__step_part_t *part; /* The pointer is valid until the step ends. */
    cake__list_t sessions;
    size_t uncommitted, unreached;
    int err;          /* The first write that is not on this node has failed with this error. */
    int level_err;    /* The first write that is on this node has missed its level with this error. */
    bool has_written; /* At least one of the writes is on this node. */
    cake__resp_db_t *db;
    cake_consistency_t level;
    char problem[CAKE__SHARD_TEXT_MAX]; /* Unless the text is empty, it explains level_err and names the shard. */
    cake_timer_t timer; /* While this timer runs, the clients also wait for the writes up to `earlier`. */
    cake_dot_t earlier;
    uint64_t until_ns;
    size_t count;
    cake__step_write_t writes[CAKE_REDIS_DBS_MAX];
} hold_t;

/* ---- Receipts ---------------------------------------------------------------------------------------------------- */

static void note_delivery(cake__merging_t *merging, const cake__peer_t *peer, const struct cake__unit *unit)
{
    const cake__resp_db_t *shard_db = cake__shard_db_find(merging, cake__shard_of_unit(unit));
    if (shard_db != NULL)
        (void)cake__receipts_delivered(&shard_db->merging->receipts, peer, unit);
    for (size_t i = 0; i <= CAKE__FUNCTIONS_DB && shard_db == NULL; i++) {
        cake__resp_db_t *db = &merging->context->dbs[i];
        if (!db->exists || !cake__receipts_delivered(&db->merging->receipts, peer, unit))
            continue;
        merging->watcher.has_receipts = true;
        if (merging->context->phase.is_reading || merging->context->interests.counts[CAKE__REPLICAS] > 0)
            cake__step_request(merging);
    }
}

/* The keyspace of a consistent database can have the keys that await their conversion. */
static bool is_flushed_with_all(const cake__merging_t *merging, const cake__resp_db_t *db)
{
    return merging->context->phase.drops == CAKE__DROPS_ALL && db->exists && !db->capabilities.has_dataset;
}

void cake__level_note(cake__session_t *session)
{
    cake__merging_t *merging = session->context->merging;
    for (size_t i = 0; i <= CAKE__FUNCTIONS_DB; i++) {
        cake__resp_db_t *db = i == session->state.db ? cake__local_db(session) : &merging->context->dbs[i];
        bool is_written = db == session->merging->part->db || is_flushed_with_all(merging, db);
        if (is_written && db->merging->sharded != NULL && merging->context->phase.drops != CAKE__DROPS_NONE)
            cake__probes_note_flush(session, db->merging->sharded);
        if (!is_written || db->merging->sharded != NULL || !cake__receipts_after_write(&db->merging->receipts))
            continue;
        session->merging->written[i] = db->merging->receipts.last;
        session->merging->written_dbs |= 1u << i;
    }
}

/* ---- WAIT ---------------------------------------------------------------------------------------------------------*/

static bool has_all(const cake__peer_t *peer, const cake__session_t *session)
{
    for (size_t i = 0; session->merging->written_dbs >> i != 0; i++) {
        if (!cake__receipts_cover(&session->context->dbs[i].merging->receipts, peer, session->merging->written[i]))
            return false;
    }
    return true;
}

static int64_t count_replicas(const cake__session_t *session, bool hurries)
{
    int64_t count = 0;
    for (cake__peer_view_t view = {0}; cake__store_next_peer(session->context->store, &view);) {
        if (!view.is_replica || !view.is_up)
            continue;
        if (has_all(view.peer, session))
            count++;
        else if (hurries)
            cake__store_flush_to(&view);
    }
    const int64_t most = cake__probes_replicas(session);
    return count < most ? count : most;
}

void cake__waits_check(cake__merging_t *merging)
{
    const cake__topic_t *topic = cake__topic_find(&merging->context->interests, CAKE__REPLICAS, cake__slice("", 0));
    if (topic == NULL)
        return;
    CAKE_LIST_FOR_EACH(link, &topic->interests)
    {
        const cake__interest_t *waiting = cake__interest_of_topic(link);
        if (waiting->session->blocking.is_blocked &&
            count_replicas(waiting->session, false) >= waiting->session->merging->wanted_replicas)
            cake__session_wake(waiting->session);
    }
}

static void run_waitaof(cake__resp_call_t *call)
{
    const cake__resp_db_t *db = cake__selected_db(cake__session_of(call));
    int64_t local, replicas, timeout_ms;
    if (!cake__arg_integer(call, call->argv[1], &local) || !cake__arg_integer(call, call->argv[2], &replicas) ||
        !cake__arg_integer(call, call->argv[3], &timeout_ms))
        return;
    if (local < 0 || local > 1) {
        cake__reply_error(&call->reply, "ERR value is out of range, value must between 0 and 1");
    } else if (replicas < 0) {
        cake__reply_error(&call->reply, "ERR value is out of range, must be positive");
    } else if (timeout_ms < 0) {
        cake__reply_error(&call->reply, "ERR timeout is negative");
    } else if (db->mode->replication == NULL) {
        cake__reply_error(&call->reply, "ERR WAITAOF requires a consistent database; in this database, use WAIT");
    } else {
        const cake__replication_t replication = db->mode->replication(db);
        cake__reply_array(&call->reply, 2);
        cake__reply_integer(&call->reply, replication.is_durable);
        cake__reply_integer(&call->reply, replication.is_durable ? replication.replicas : 0);
    }
}

static void run_wait(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    int64_t timeout_ms;
    uint64_t now_ms = cake__wall_ms(session->context->store->env);
    if (!cake__arg_integer(call, call->argv[1], &session->merging->wanted_replicas) ||
        !cake__arg_integer(call, call->argv[2], &timeout_ms))
        return;
    if (timeout_ms < 0) {
        cake__reply_error(&call->reply, "ERR timeout is negative");
        return;
    }
    const cake__resp_db_t *db = cake__selected_db(session);
    if (db->mode->replication != NULL) {
        cake__reply_integer(&call->reply, db->mode->replication(db).replicas);
        return;
    }
    int64_t count = count_replicas(session, session->merging->wanted_replicas > 0);
    if (count < session->merging->wanted_replicas && !session->state.is_in_multi) {
        if (session->state.blocked_until_ms == 0)
            session->state.blocked_until_ms = timeout_ms == 0 ? UINT64_MAX : now_ms + (uint64_t)timeout_ms;
        session->blocking.is_requested = now_ms < session->state.blocked_until_ms &&
                                         cake__interest_add(session, CAKE__REPLICAS, cake__slice("", 0), 0) != NULL;
    }
    cake__reply_integer(&call->reply, count);
}

/* ---- Levels ------------------------------------------------------------------------------------------------------ */

void cake__level_add_reply(cake__session_t *session, size_t reply_start, size_t reply_end)
{
    cake__put_u64(&session->merging->provisional, reply_start);
    cake__put_u64(&session->merging->provisional, reply_end);
    cake__txn_fail(session->merging->part->txn, session->merging->provisional.err);
    session->merging->provisional.err = 0;
}

void cake__level_extend_reply(cake__session_t *session, size_t was_len)
{
    uint8_t *end = session->merging->provisional.len == 0
                       ? NULL
                       : session->merging->provisional.data + session->merging->provisional.len - SPAN_BYTES / 2;
    if (end != NULL && cake__load_le(end, 8) == was_len)
        cake__store_le(end, session->out.len, 8);
}

static void replace_provisional_replies(cake__session_t *session, const char *problem)
{
    cake__reader_t spans = cake__reader(session->merging->provisional.data, session->merging->provisional.len);
    cake__buf_t replies = session->out;
    const cake__reply_t reply = cake__reply_to(session);
    size_t copied = 0;
    session->out = (cake__buf_t){.alloc = replies.alloc, .max = replies.max, .err = replies.err};
    while (cake__reader_left(&spans) > 0 && session->out.err == 0) {
        size_t from = (size_t)cake__get_u64(&spans), to = (size_t)cake__get_u64(&spans);
        if (from == to || replies.data[from] == '-')
            continue;
        cake__put_bytes(&session->out, replies.data + copied, from - copied);
        cake__reply_failure(&reply, CAKE_ECONSISTENCY, problem);
        copied = to;
    }
    cake__multi_move_gaps(session, copied + 1, session->out.len + 1); /* A gap can be at the very end of a reply. */
    cake__put_bytes(&session->out, replies.data + copied, replies.len - copied);
    cake__buf_free(&replies);
}

bool cake__level_holds(cake__session_t *session)
{
    hold_t *hold = session->merging->provisional.len == 0 ? NULL : session->merging->part->hold;
    if (hold == NULL) {
        session->merging->provisional.len = 0;
        return false;
    }
    cake__session_move(session, CAKE__SESSION_HELD, &hold->sessions);
    return true;
}

static void end_write(cake__step_part_t *part, const cake_result_t *result)
{
    cake__merging_db_t *state = part->db->merging;
    const bool names_shard = result->err == CAKE_ENOTENOUGHNODES && state->shard != NULL;
    if ((result->err == CAKE_EVERSION || names_shard) && result->message != NULL) { /* The message names the nodes. */
        snprintf(state->problem, sizeof state->problem, "%s", result->message);
        part->txn->problem = state->problem;
    }
    cake__step_written(part, result->err);
}

static void on_written(const cake_result_t *result, void *write)
{
    end_write(((cake__step_write_t *)write)->part, result);
}

/* Counts a write that has been committed on this node, or has failed. The step waits for the last such write. */
static void count_committed(hold_t *hold, const cake_result_t *result)
{
    hold->err = hold->err != 0 ? hold->err : result->err;
    if (--hold->uncommitted > 0)
        return;
    if (hold->err != 0 && hold->has_written) { /* FLUSHALL has emptied only some databases, and cannot be undone. */
        hold->level_err = CAKE_EUNCERTAIN;
        hold->err = 0;
    }
    end_write(hold->part, hold->err == result->err ? result : &(cake_result_t){.err = hold->err});
}

/* Returns NULL unless the argument belongs to a write of the current step of this port or an older one. */
static cake__step_write_t *find_write(const cake__merging_t *merging, void *write_arg)
{
    for (; merging != NULL; merging = merging->levels.older) {
        for (size_t i = 0; i < merging->step.parts.count; i++) {
            const cake__step_part_t *part = merging->step.parts.all[i];
            if (write_arg == &part->write ||
                (part->hold != NULL &&
                 (uintptr_t)write_arg - (uintptr_t)part->hold->writes < sizeof part->hold->writes))
                return write_arg;
        }
    }
    return NULL;
}

static void on_committed(void *arg, void *write_arg)
{
    cake__step_write_t *write = find_write(arg, write_arg);
    if (write == NULL || write->hold == NULL)
        return;
    write->is_committed = write->hold->has_written = true;
    count_committed(write->hold, &(cake_result_t){.err = 0});
}

static void count_reached(hold_t *hold)
{
    cake__merging_t *merging = hold->merging;
    CAKE_ASSERT(hold->unreached > 0 && hold->db->merging->holds > 0 &&
                merging->levels.holds >= hold->db->merging->holds);
    if (--hold->unreached > 0)
        return;
    hold->db->merging->has_missed_level |= hold->level_err != 0;
    while (!cake__list_is_empty(&hold->sessions)) {
        cake__session_t *session = CAKE_CONTAINER_OF(hold->sessions.next, cake__session_t, queue_link);
        if (hold->level_err != 0)
            replace_provisional_replies(session,
                                        hold->problem[0] != '\0' ? hold->problem : cake_strerror(hold->level_err));
        session->merging->provisional.len = 0;
        cake__session_move(session, CAKE__SESSION_IDLE, NULL);
        cake__session_resume(session);
    }
    hold->db->merging->holds--;
    cake__free(merging->alloc, hold);
    merging->levels.holds--;
    cake__resp_context_check_closed(merging->context);
}

static void on_reached(const cake_result_t *result, void *arg)
{
    const cake__step_write_t *write = arg;
    hold_t *hold = write->hold;
    /* A write that has been applied on this node must not run again. */
    const bool is_here = write->is_committed || result->err == CAKE_ECONSISTENCY;
    if (is_here && result->err != 0 && hold->level_err == 0 && result->message != NULL &&
        (write->sharded_dbs != 0 || hold->db->merging->shard != NULL))
        (void)snprintf(hold->problem, sizeof hold->problem, "%s", result->message);
    hold->has_written |= is_here || result->err == 0;
    if (is_here)
        hold->level_err = hold->level_err != 0 ? hold->level_err : result->err;
    if (write->sharded_dbs != 0) { /* Some shards may have been dropped even if the drop has failed. */
        hold->merging->watcher.dropped |= write->sharded_dbs;
        cake__step_request(hold->merging);
    }
    if (!write->is_committed)
        count_committed(hold, is_here ? &(cake_result_t){.err = 0} : result);
    count_reached(hold);
}

/* Returns NULL if there is no memory, in which case the write of the part has failed. */
static hold_t *begin_hold(cake__step_part_t *part)
{
    CAKE_ASSERT(part->hold == NULL);
    hold_t *hold = cake__calloc(part->merging->alloc, 1, sizeof *hold);
    if (hold == NULL) {
        cake__step_written(part, CAKE_ENOMEM);
        return NULL;
    }
    hold->merging = part->merging;
    hold->part = part;
    hold->db = part->db;
    hold->level = part->level;
    hold->uncommitted = hold->unreached = 1;
    cake__list_init(&hold->sessions);
    part->hold = hold;
    part->merging->levels.holds++;
    part->db->merging->holds++;
    return hold;
}

static cake__step_write_t *next_write(hold_t *hold)
{
    CAKE_ASSERT(hold->count < CAKE_COUNT_OF(hold->writes));
    hold->writes[hold->count] = (cake__step_write_t){.part = hold->part, .hold = hold};
    return &hold->writes[hold->count];
}

/* Counts the next write, which has begun unless there is an error. */
static void add_to_hold(hold_t *hold, int err)
{
    hold->err = hold->err != 0 ? hold->err : err;
    const bool is_committed = hold->writes[hold->count++].is_committed;
    hold->has_written |= err == 0 && is_committed;
    hold->uncommitted += err == 0 && !is_committed;
    hold->unreached += err == 0;
}

static void close_hold(hold_t *hold)
{
    count_committed(hold, &(cake_result_t){.err = 0});
}

void cake__level_end_step(cake__step_part_t *part)
{
    hold_t *hold = part->hold;
    part->hold = NULL;
    if (hold != NULL)
        count_reached(hold);
}

static void poll_earlier_writes(void *arg)
{
    hold_t *hold = arg;
    cake_env_t *env = hold->merging->store->env;
    if (cake__receipts_reach(&hold->db->merging->receipts, hold->level, hold->earlier)) {
        hold->db->merging->has_missed_level &= !cake__dot_equal(hold->earlier, hold->db->merging->receipts.last);
    } else if (!hold->merging->context->is_closing && cake__now_ns(env) < hold->until_ns) {
        cake__timer_arm_ms(env, &hold->timer, POLL_MS);
        return;
    } else {
        hold->level_err = CAKE_ECONSISTENCY;
    }
    count_reached(hold);
}

/* A command that finds nothing to change may be the retry of a write that has not reached its level. For example, the
 * second of two PERSIST commands finds no TTL. Its reply therefore waits until the earlier writes have replicated. */
static void await_earlier_writes(hold_t *hold)
{
    const cake_store_t *store = hold->merging->store;
    hold->timer = CAKE_TIMER_INIT(poll_earlier_writes, hold);
    hold->earlier = hold->db->merging->receipts.last;
    hold->until_ns = cake__deadline_ns(store->env, store->options.timeout_ms);
    hold->unreached++;
    cake__timer_arm_ms(store->env, &hold->timer, 0);
}

/* A write to another shard does not count, because that shard may have no quorum. */
static bool may_have_earlier_writes(const cake__resp_db_t *db)
{
    const size_t holds = db->merging->shard != NULL ? db->merging->holds : db->context->merging->levels.holds;
    return db->merging->has_missed_level || holds > 1;
}

void cake__level_write(cake__step_part_t *part)
{
    CAKE_ASSERT(!cake__part_has_failed(part));
    cake__receipts_before_write(&part->db->merging->receipts);
    if (part->level == CAKE_NONE) {
        part->write.part = part;
        int err = cake__txn_write(part->txn, CAKE_NONE, on_written, &part->write);
        if (err != 0)
            cake__step_written(part, err);
        return;
    }
    hold_t *hold = begin_hold(part);
    if (hold == NULL)
        return;
    if (part->has_empty_write && may_have_earlier_writes(part->db))
        await_earlier_writes(hold);
    if (part->txn->count > 0)
        add_to_hold(hold, cake__txn_write(part->txn, hold->level, on_reached, next_write(hold)));
    close_hold(hold);
}

/* The drop of a sharded keyspace waits for other nodes, so the step ends without it. */
void cake__level_drop(cake__step_part_t *part)
{
    cake__merging_t *merging = part->merging;
    hold_t *hold = begin_hold(part);
    if (hold == NULL)
        return;
    for (unsigned i = 0; i < CAKE_REDIS_DBS_MAX; i++) {
        const cake__resp_db_t *db = &merging->context->dbs[i];
        cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
        if (!(db == part->db && db->exists) && !is_flushed_with_all(merging, db))
            continue;
        options.level = db->level;
        cake__step_write_t *write = next_write(hold);
        write->is_committed = db->merging->sharded != NULL;
        *(write->is_committed ? &write->sharded_dbs : &merging->watcher.dropped) |= 1u << i;
        add_to_hold(hold, cake_store_drop_async(merging->store, db->keys.keyspace, &options, on_reached, write));
    }
    close_hold(hold);
}

static bool owns_write(void *arg, void *write_arg)
{
    return find_write(arg, write_arg) != NULL;
}

static bool may_stage(void *write)
{
    return cake__isolation_may_stage(((cake__step_write_t *)write)->part);
}

static void on_delivered(void *newest, const cake__peer_t *peer, const struct cake__unit *unit)
{
    for (cake__merging_t *merging = newest; merging != NULL; merging = merging->levels.older)
        note_delivery(merging, peer, unit);
}

static void on_removed(void *newest, const cake_change_t *change)
{
    for (cake__merging_t *merging = newest; merging != NULL; merging = merging->levels.older)
        cake__watcher_on_removed(merging, change);
}

static cake__merging_t *newest_port(const cake_store_t *store)
{
    return store->witness == NULL ? NULL : store->witness->arg;
}

void cake__levels_start(cake__merging_t *merging)
{
    merging->levels.older = newest_port(merging->store);
    merging->levels.witness = (cake__witness_t){on_committed, on_delivered, on_removed, owns_write, may_stage, merging};
    merging->store->witness = &merging->levels.witness;
}

static void remove_witness(const cake__merging_t *merging)
{
    cake__merging_t *newest = newest_port(merging->store), **link = &newest;
    while (*link != merging)
        link = &(*link)->levels.older;
    *link = merging->levels.older;
    merging->store->witness = newest == NULL ? NULL : &newest->levels.witness;
}

void cake__levels_free(cake__merging_t *merging)
{
    if (merging->levels.witness.arg != NULL)
        remove_witness(merging);
    for (size_t i = 0; i <= CAKE__FUNCTIONS_DB; i++)
        cake__receipts_free(&merging->context->dbs[i].merging->receipts);
}

/* clang-format off */
const cake__command_t cake__level_commands[] = {
    {"wait", run_wait, 3, CMD_ON_LOOP | CMD_BLOCKING, GROUP_GENERIC, NO_KEYS,
     "numreplicas milliseconds", "Waits for replicas to have the connection's writes.", .role = ROLE_WAIT,
     .categories = ACL_CONNECTION},
    {"waitaof", run_waitaof, 4, CMD_ON_LOOP | CMD_BLOCKING | CMD_DATASET, GROUP_GENERIC, NO_KEYS,
     "numlocal numreplicas milliseconds", "Counts the disks that have the connection's writes.", .role = ROLE_WAITAOF,
     .categories = ACL_CONNECTION},
    {NULL},
};
/* clang-format on */
