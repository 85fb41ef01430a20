/* mode.c implements cake__mode_t for the node of the client. The leader's side is in runner.c. */
#include "resp/commands/slots.h"
#include "resp/modes/consistent/node/consistent.h"
#include "store/frontend.h"

const char *cake__consistent_queue_rejection(const cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    if (!session->is_cluster && cake__store_may_ask(session->context->store, CAKE__FEATURE_CROSS_SHARD))
        return NULL;
    return cake__sharding_rejection(call->command, call->argv, call->argc, CAKE__IN_TRANSACTION);
}

/* The leader checks each command. A command that a sharded database rejects must also abort its transaction. */
static bool admit(cake__resp_call_t *call, const cake__resp_db_t *db)
{
    if (!cake__session_of(call)->state.is_in_multi || cake__has_flag(call, CMD_NO_QUEUE) ||
        !cake__consistent_is_sharded(db->context->consistent, cake__db_number(db)))
        return true;
    const char *rejection = cake__consistent_queue_rejection(call);
    return rejection == NULL || cake__reject(call, rejection);
}

/* TIME needs the event loop thread, which owns the cluster time. */
static cake__outcome_t intercept(cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    const bool is_time = call->command->role == ROLE_TIME && !session->state.is_in_multi;
    if (is_time && session->context->phase.is_reading)
        return CAKE__ELSEWHERE;
    const cake__outcome_t outcome = cake__busy_check(call);
    if (outcome != CAKE__PROCEED)
        return outcome;
    return is_time ? cake__forward_await_time(call) : cake__forward_await_invalidations(call);
}

static bool is_serving(cake__resp_call_t *call)
{
    if (!cake__outage_affects(cake__session_of(call)))
        return true;
    cake__outage_reply(call);
    return false;
}

/* ---- Running ----------------------------------------------------------------------------------------------------- */

static bool claims(const cake__resp_call_t *call)
{
    return cake__is_forwarded(cake__session_of(call), call->command);
}

/* The reply of EXEC may have gaps, whose commands must not run while a write of the store can be rolled back. */
static cake__outcome_t schedule(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    if (session->context->phase.is_reading)
        return CAKE__ELSEWHERE;
    if (!session->context->phase.is_writing || !cake__is_exec(call->command))
        return CAKE__PROCEED;
    cake__session_defer(session);
    return CAKE__AGAIN;
}

static cake__outcome_t run(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    if (cake__forward_command(call))
        return CAKE__DONE;
    if (cake__forward_is_in_flight(session))
        session->obstacle = CAKE__OBSTACLE_REQUEST;
    return CAKE__AGAIN;
}

static bool is_in_flight(const cake__session_t *session)
{
    return cake__forward_is_in_flight(session) || cake__busy_is_inquiring(session);
}

static void finish(cake__session_t *session)
{
    cake__forward_finish(session);
    cake__busy_cancel(session);
}

static void cancel(cake__session_t *session)
{
    cake__forward_cancel(session);
    cake__busy_cancel(session);
}

/* ---- Reports ----------------------------------------------------------------------------------------------------- */

/* A transaction on always-available data has the time of its step, even if it selects a consistent database. */
static uint64_t read_time(const cake__resp_call_t *call)
{
    const cake__resp_context_t *context = cake__session_of(call)->context;
    return context->phase.is_reading ? call->txn->now_ms : cake__shards_time_ms(context->consistent);
}

static cake__replication_t report_replication(const cake__resp_db_t *db)
{
    const cake__consistent_t *consistent = db->context->consistent;
    const unsigned known = cake__executor_quorum(&consistent->home.executor);
    const uint64_t quorum = known != 0 ? known : cake__max_u64(consistent->status.quorum, 1);
    return (cake__replication_t){(int64_t)quorum - 1, cake__executor_is_durable(&consistent->home.executor)};
}

static cake__db_settings_t report_settings(const cake__resp_db_t *db)
{
    return cake__dataset_settings(db->context->consistent->status.settings);
}

static uint64_t put_memory(const cake__resp_db_t *db, uint64_t resident_bytes, cake__buf_t *text)
{
    const cake__consistent_t *consistent = db->context->consistent;
    const cake__dataset_status_t *status = &consistent->status;
    cake__dataset_put_memory(status->settings[CAKE__SETTING_MAX_MEMORY], status->bytes, consistent->peak_bytes, text);
    return status->scripts;
}

static void put_keyspace(const cake__resp_db_t *db, cake__buf_t *text)
{
    const cake__dataset_status_t *status = &db->context->consistent->status;
    const unsigned number = cake__db_number(db);
    if (status->keys[number] > 0)
        cake__put_text(text, "db%u:keys=%llu,expires=%llu,avg_ttl=0\r\n", number,
                       (unsigned long long)status->keys[number], (unsigned long long)status->expiring[number]);
    cake__put_text(text, "datacake_db%u:kind=consistent,keyspace=%s\r\n", number, db->keys.keyspace);
}

const cake__mode_t cake__consistent_mode = {
    .admit = admit,
    .intercept = intercept,
    .is_serving = is_serving,
    .read_time = read_time,
    .replication = report_replication,
    .settings = report_settings,
    .put_memory = put_memory,
    .put_keyspace = put_keyspace,
    .claims = claims,
    .has_started = cake__forward_has_result,
    .schedule = schedule,
    .resume = cake__forward_resume,
    .run = run,
    .prepare = cake__forward_prepare,
    .is_in_flight = is_in_flight,
    .reply_bytes = cake__forward_reply_bytes,
    .finish = finish,
    .cancel = cancel,
};
