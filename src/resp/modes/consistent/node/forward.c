/* forward.c sends the commands of a client to the leader, and hands out the replies.
 *
 * A client has one item in flight, which includes the commands that it has pipelined (lookahead.h). Its turn stops
 * meanwhile, and later meets the same commands again, each of which then takes its reply.
 *
 * A blocked command waits on this node, so it survives a change of the leader. It is sent again when one of its keys
 * has changed, and a last time when its timeout has passed.
 *
 * The leader's reply to a write can reach this node before the node has applied the log entry. The node then *holds*
 * the reply until it has applied that entry, in three cases. A caching client would otherwise read its outdated cache,
 * a producer's next command would run before the blocked client that its push has to wake, and a push would wake a
 * second client although the first one has shared its commit.
 *
 * The end of a client's input can mean that the client has gone, or that it only waits for its replies. Redis runs the
 * commands that it has received in both cases, except for a blocked one. This node does the same as long as the leader
 * accepts them promptly. Once an item is delayed, the item and all later commands of that client are dropped.
 *
 * A worker whose socket times out disconnects long before that delay, and a pop would take a job that nobody receives.
 * A blocking command at the end of the input therefore counts as delayed much sooner.
 *
 * A long pipeline needs several items, each of which could time out. After one timeout, the commands that were already
 * waiting are *overdue*. While a group has no leader, they fail as soon as they are delayed. */
#include "group/log/wal.h"
#include "group/group.h"
#include "node/identity.h"
#include "resp/session/rights.h"
#include "resp/session/multi.h"
#include "resp/modes/consistent/node/forward.h"
#include "resp/modes/consistent/node/lookahead.h"
#include "resp/modes/consistent/shards/owners.h"
#include "resp/session/tracking.h"
#include "store/frontend.h"

#define BLOCKING_DELAY_MS 10u
#define PUSH_HOLD_MS      10u

bool cake__forward_is_in_flight(const cake__session_t *session)
{
    return is_in_stage(session, FORWARD_IN_FLIGHT) || is_in_stage(session, FORWARD_PREPARING) ||
           is_in_stage(session, FORWARD_HELD);
}

bool cake__forward_has_result(const cake__session_t *session)
{
    return is_in_stage(session, FORWARD_HAS_RESULT);
}

size_t cake__forward_reply_bytes(const cake__session_t *session)
{
    const forward_t *forward = session->consistent->forward;
    if (forward == NULL || forward->stage == FORWARD_IDLE)
        return 0;
    return forward->bytes.len + (forward->route == NULL ? 0 : cake__route_early_bytes(forward->route));
}

static void free_forward(forward_t *forward)
{
    cake__route_release(forward->route);
    cake__buf_free(&forward->bytes);
    cake__free(forward->consistent->alloc, forward);
}

static void end_hold(forward_t *forward)
{
    cake_env_t *env = forward->consistent->store->env;
    CAKE_ASSERT(forward->stage == FORWARD_HELD);
    env->ops->timer_cancel(env, &forward->hold_timer);
    cake__list_remove(&forward->hold_link);
    forward->stage = forward->held_stage;
}

static bool is_applied(const forward_t *forward)
{
    if (forward->route != NULL)
        return cake__route_is_applied(forward->route);
    return cake__item_result_own_number(&forward->result) <= forward->consistent->home.noted;
}

static void resume_session(forward_t *forward)
{
    forward->session->obstacle = CAKE__OBSTACLE_NONE;
    cake__session_resume(forward->session);
    cake__postponement_end(forward);
}

static void release_result(void *arg)
{
    forward_t *forward = arg;
    forward->may_miss_writes |= !is_applied(forward);
    end_hold(forward);
    resume_session(forward);
}

static void hold_result(forward_t *forward)
{
    forward->held_stage = forward->stage;
    forward->stage = FORWARD_HELD;
    forward->hold_timer = CAKE_TIMER_INIT(release_result, forward);
    cake__timer_arm_ms(forward->consistent->store->env, &forward->hold_timer, forward->hold_ms);
    cake__list_init(&forward->hold_link);
    cake__list_push_back(&forward->consistent->held, &forward->hold_link);
}

/* Replies arrive roughly in log order, so the search stops at the first reply whose write has not been applied. A
 * reply that arrived out of order waits for that write too, or for its own timer. The logs of shards have no common
 * order. */
void cake__forward_release(cake__consistent_t *consistent)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &consistent->held)
    {
        forward_t *forward = CAKE_CONTAINER_OF(link, forward_t, hold_link);
        if (is_applied(forward))
            release_result(forward);
        else if (forward->route == NULL && consistent->sharding.by_number.count == 0)
            break;
    }
}

void cake__forward_cancel(cake__session_t *session)
{
    if (is_in_stage(session, FORWARD_HELD))
        end_hold(session->consistent->forward);
    forward_t *forward = session->consistent->forward;
    if (forward != NULL)
        cake__postponement_cancel(forward);
    if (cake__forward_is_in_flight(session)) {
        forward->session = NULL;
        cake__buf_free(&forward->bytes);
        cake__route_discard_replies(forward->route);
    } else if (forward != NULL) {
        free_forward(forward);
    }
    session->consistent->forward = NULL;
}

void cake__forward_finish(cake__session_t *session)
{
    if (session->consistent->forward != NULL && session->state.offset + session->command_len >= session->in.len)
        session->consistent->forward->has_timed_out = false;
}

/* ---- Sending ----------------------------------------------------------------------------------------------------- */

static size_t count_consistent_watches(const cake__session_t *session)
{
    const cake__list_t *watched = &session->interests.lists[CAKE__WATCHED];
    size_t count = 0;
    for (cake__list_t *link = watched->next; link != watched; link = link->next)
        count += session->context->dbs[cake__interest_of_session(link)->db].capabilities.has_dataset;
    return count;
}

static bool is_transaction_consistent(const cake__session_t *session)
{
    return session->context->dbs[session->state.multi.db == CAKE__NO_DB ? session->state.db : session->state.multi.db]
        .capabilities.has_dataset;
}

/* PUBLISH needs no data, but is ordered with the writes. */
bool cake__is_forwarded(const cake__session_t *session, const cake__command_t *command)
{
    if (command->role == ROLE_EXEC)
        return session->state.is_in_multi && !session->state.multi.is_refused && session->queued.err == 0 &&
               (is_transaction_consistent(session) || count_consistent_watches(session) > 0);
    return session->context->dbs[session->state.db].capabilities.has_dataset &&
           (cake__needs_data(command) || cake__may_write(command)) && !session->state.is_in_multi;
}

static void on_result(int err, cake_slice_t bytes, void *arg)
{
    forward_t *forward = arg;
    CAKE_ASSERT(forward->stage == FORWARD_IN_FLIGHT || forward->stage == FORWARD_PREPARING);
    if (forward->session == NULL) {
        if (forward->stage == FORWARD_PREPARING)
            forward->consistent->epoch = 0;
        free_forward(forward);
        return;
    }
    if (!forward->only_reads)
        forward->session->consistent->wrote_ns = cake__now_ns(forward->consistent->store->env);
    cake__buf_reuse(&forward->bytes);
    cake__put_bytes(&forward->bytes, bytes.data, bytes.len);
    const bool is_valid =
        forward->bytes.err == 0 && cake__item_result_decode(cake__buf_slice(&forward->bytes), &forward->result);
    forward->err = err != 0 || is_valid ? err : CAKE_EUNCERTAIN;
    if (forward->err == 0) {
        forward->replies = cake__reader(forward->result.replies.data, forward->result.replies.len);
        forward->traces = cake__reader(forward->result.traces.data, forward->result.traces.len);
    }
    if (forward->err != 0 && forward->route != NULL) /* The error also applies to the commands of a lost result. */
        forward->count = cake__max_u64(
            cake__route_unanswered(forward->route) + (err == 0 ? cake__route_answered(forward->route) : 0), 1);
    forward->may_miss_writes |=
        forward->err != 0 || (forward->route != NULL && cake__route_misses_shards(forward->route));
    forward->stage = forward->stage == FORWARD_IN_FLIGHT ? FORWARD_HAS_RESULT : FORWARD_PREPARED;
    if (forward->err == 0 && forward->hold_ms != 0 && !is_applied(forward))
        hold_result(forward);
    else
        resume_session(forward);
}

static bool is_blocked(const forward_t *forward)
{
    return forward->blocked_ns != CAKE_NEVER && forward->blocked_ns <= cake__now_ns(forward->consistent->store->env);
}

/* Without a set, the user of a new connection is the initial default user, or is composed with it (acl/file.h). */
static bool is_unverified(const cake__session_t *session)
{
    const cake__context_access_t *access = &session->context->access;
    return access->open_user != NULL && session->access.user == access->open_user && access->set == NULL &&
           access->replica != NULL && !cake__acl_replica_was_empty(access->replica);
}

static bool is_any_group_silent(const cake__consistent_t *consistent)
{
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (!cake__shard_is_ready(shard))
            return true;
    }
    return false;
}

/* An empty node admits every client until it meets the cluster, and the leader trusts that decision. */
static bool is_item_abandoned(void *arg, bool is_delayed)
{
    const forward_t *forward = arg;
    const cake__acl_replica_t *users = forward->consistent->context->access.replica;
    if (forward->is_unverified && (users == NULL || cake__acl_replica_sees_users(users)))
        return true;
    if (forward->is_optional &&
        (is_delayed || (!forward->awaits_leader && !cake__consistent_is_ready(forward->consistent))))
        return true;
    if (is_delayed && (forward->is_overdue || forward->has_timed_out) && is_any_group_silent(forward->consistent))
        return true;
    return (is_delayed || is_blocked(forward)) &&
           (forward->session == NULL || cake__session_has_gone(forward->session));
}

/* The server measures the memory of a client whenever it resumes that client. */
static void on_early_replies(void *arg)
{
    const forward_t *forward = arg;
    if (forward->session != NULL)
        cake__session_resume(forward->session);
}

static bool is_routed(const cake__session_t *session, const cake__item_t *item)
{
    const cake__consistent_t *consistent = session->context->consistent;
    if (item->type != CAKE__ITEM_COMMANDS && item->type != CAKE__ITEM_TRANSACTION)
        return atomic_load(&consistent->sharding.dbs) != 0;
    return session->consistent->forward->needs_route || cake__consistent_is_sharded(consistent, item->db);
}

static bool is_listing(const cake__session_t *session)
{
    return cake__command_find(&session->context->runtime.table, session->request.argv[0])->spread > SPREAD_FLUSH;
}

static int submit_item(forward_t *forward, const cake__item_t *item)
{
    const cake__session_t *session = forward->session;
    cake__route_release(forward->route);
    forward->route = NULL;
    if (!is_routed(session, item)) {
        const int err = cake__consistent_submit(forward->consistent, item, on_result, forward);
        if (err == 0)
            cake__group_client_allow_drop(forward->consistent->home.executor.group, is_item_abandoned);
        if (err == 0 && item->suits_replica)
            cake__replica_reads_adopt(forward->consistent->home.executor.group, item->staleness);
        return err;
    }
    cake__route_caller_t caller = {on_result, is_item_abandoned, forward, .awaits_commit = session->tracking.is_on};
    caller.on_early_replies = on_early_replies;
    caller.is_unverified = forward->is_unverified;
    caller.sees_all_shards = item->has_ping;
    caller.awaits_leaders = item->awaits_leaders;
    caller.has_scope = session->is_cluster && item->type == CAKE__ITEM_COMMANDS && is_listing(session);
    for (unsigned bucket = 0; caller.has_scope && bucket < CAKE__BUCKETS; bucket++) {
        if (session->context->host->is_bucket_mapped_here(session, bucket))
            cake__bucket_set_add(&caller.scope, bucket);
    }
    forward->needs_route = false;
    return cake__route_start(forward->consistent, item, &caller, &forward->route);
}

int cake__forward_item(cake__session_t *session, const cake__item_t *item, forward_stage_t stage)
{
    cake__consistent_t *consistent = session->context->consistent;
    forward_t *forward = session->consistent->forward;
    CAKE_ASSERT(!cake__forward_is_in_flight(session));
    if (forward == NULL) {
        if ((forward = session->consistent->forward = cake__malloc(consistent->alloc, sizeof *forward)) == NULL)
            return CAKE_ENOMEM;
        *forward = (forward_t){.consistent = consistent, .session = session, .bytes.alloc = consistent->alloc};
        cake__postponement_init(forward);
    }
    forward->only_reads = item->suits_replica;
    forward->is_overdue = forward->has_timed_out;
    forward->has_timed_out = false;
    forward->sent_ns = cake__now_ns(consistent->store->env);
    forward->err = submit_item(forward, item);
    forward->blocked_ns = item->attempt == CAKE__ATTEMPT_FIRST ? CAKE_NEVER : 0;
    forward->stage = forward->err == 0 ? stage : FORWARD_IDLE;
    forward->awaits_leader = item->awaits_leaders;
    forward->is_optional = forward->may_miss_writes = forward->has_yielded = false;
    forward->hold_ms = 0;
    forward->is_unverified = is_unverified(session);
    forward->is_overtaking = item->attempt == CAKE__ATTEMPT_FIRST && item->resume.len > 0;
    forward->is_transaction = item->type == CAKE__ITEM_TRANSACTION;
    forward->count = forward->is_transaction ? 1 : item->count;
    forward->history = consistent->home.executor.history;
    cake__waiter_begin_attempt(&session->waiter);
    return forward->err;
}

/* The reply to a push may have stopped waiting before this node has applied the push. The function therefore wakes the
 * blocked clients itself, and the next step sends their commands first. */
static void yield_to_blocked_clients(const cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    forward_t *forward = session->consistent->forward;
    forward->yielding_command = 0;
    cake__waiters_signal(&session->context->waiters,
                         &(cake__signal_t){CAKE__SIGNAL_ELEMENTS, session->state.db, call->argv[1],
                                           .count = forward->pushed, .is_urgent = true});
}

static void list_queued_settings(cake__session_t *session, cake__buf_t *settings)
{
    cake__resp_request_t request = {.alloc = session->context->alloc};
    for (size_t i = 0, at = session->state.multi.from;
         session->state.multi.has_config && i < session->state.multi.count; i++) {
        if (!cake__multi_read(session, &request, &at) || request.argc == 0) {
            settings->err = CAKE_ENOMEM;
            break;
        }
        const cake__resp_call_t call = cake__call_of(session, request.argv, request.argc);
        if (call.command->role == ROLE_CONFIG)
            session->context->host->list_shared_settings(&call, settings);
    }
    session->state.multi.has_sent_settings = true;
    cake__resp_free(&request);
}

static void describe_transaction(cake__session_t *session, cake__item_t *item, cake__buf_t *buffer)
{
    CAKE_LIST_FOR_EACH(link, &session->interests.lists[CAKE__WATCHED])
    {
        const cake__interest_t *watched = cake__interest_of_session(link);
        cake__key_read_encode(
            &(cake__key_read_t){
                true, {watched->existed}, (unsigned)watched->db, watched->version, watched->topic->name},
            buffer);
    }
    const size_t watches_len = buffer->len;
    list_queued_settings(session, buffer);
    item->type = CAKE__ITEM_TRANSACTION;
    item->is_tracked =
        (cake__will_cache(session) && !session->tracking.is_broadcast) || session->state.multi.changes_tracking;
    item->count = session->state.multi.count;
    item->watches = cake__slice(buffer->data, watches_len);
    if (buffer->len > watches_len)
        item->settings = cake__slice(buffer->data + watches_len, buffer->len - watches_len);
    if (item->count > 0)
        item->body = cake__slice(session->queued.data + session->state.multi.from,
                                 session->queued.len - session->state.multi.from);
}

uint64_t cake__forward_last_blocking(const cake__session_t *session)
{
    if (!is_in_stage(session, FORWARD_IN_FLIGHT) && !is_in_stage(session, FORWARD_HELD) &&
        !cake__forward_has_result(session))
        return 0;
    const uint64_t done = session->state.commands, last_command = session->consistent->forward->last_command;
    const uint64_t position = cake__find_last_blocking(session, last_command - cake__min_u64(last_command, done));
    return position == 0 ? 0 : done + position;
}

static bool is_without_effects(const cake__resp_call_t *call)
{
    return call->command != NULL && cake__has_no_effects(call->command);
}

/* A leader steps down soon after it has lost its majority, so a leader that is still heard has one. */
static void reply_timeout(cake__resp_call_t *call, int err, uint16_t number, bool may_have_run)
{
    const cake__consistent_t *consistent = cake__session_of(call)->context->consistent;
    const char *code = may_have_run ? "UNCERTAIN" : "NOREPLICAS";
    const char *outcome = may_have_run ? "it may or may not have run" : "the command has not run";
    const cake__shard_t *shard = cake__shards_find(consistent, number);
    const uint16_t id = consistent->store->node->id;
    const bool is_voter = shard != NULL && cake__executor_quorum(&shard->executor) != 0;
    const int wal_err = is_voter ? consistent->groups->wal->failure : 0;
    if (wal_err != 0)
        cake__reply_error(&call->reply, "%s node %u cannot write to its disk (%s); %s", code, id,
                          cake_strerror(wal_err), outcome);
    else if (number != CAKE__HOME)
        cake__reply_error(&call->reply, "%s shard %u %s; %s. See: datacake shards", code, number,
                          shard != NULL && cake__shard_is_ready(shard)
                              ? "is too busy, or a key has stayed locked by a transaction or move"
                              : "has no reachable majority of its replicas",
                          outcome);
    else if (err != CAKE_ECLOSED && cake__shard_is_ready(&consistent->home))
        cake__reply_error(
            &call->reply,
            "%s the leader is reachable, but is too busy or too new to have finished the command in time; %s", code,
            outcome);
    else
        cake__reply_error(&call->reply, "%s a majority of the replicas %s; %s", code,
                          may_have_run ? "has not confirmed the command in time" : "is not reachable", outcome);
}

/* The group knows whether the item was sent. A command that was sent may have run, unless it cannot have effects. */
static void reply_unavailable(cake__resp_call_t *call, int err, uint16_t shard)
{
    const bool is_exec = call->command->role == ROLE_EXEC;
    const cake_group_t *group = cake__session_of(call)->context->consistent->home.executor.group;
    char why[CAKE__GROUP_OBSTACLE_BYTES];
    cake__conflict_t conflict;
    if (err == CAKE_EUNAVAILABLE && cake__identity_conflict(cake__session_of(call)->context->store->node, &conflict) &&
        conflict.is_stopped)
        cake__reply_error(&call->reply, "MISCONF %s; run datacake doctor", conflict.cause);
    else if (err == CAKE_EDRIFT)
        cake__reply_error(&call->reply, "MISCONF the clocks of the replicas disagree, so the command has not run; "
                                        "synchronize the clocks with NTP");
    else if (err == CAKE_ENOTENOUGHNODES && cake__owners_have_lost(cake__session_of(call)->context->consistent, shard))
        cake__reply_error(&call->reply,
                          "NOREPLICAS shard %u is lost, because no replica has its keys; the command has not run. See: "
                          "datacake recover",
                          shard);
    else if (err == CAKE_ENOTENOUGHNODES && shard == CAKE__HOME && group != NULL && cake__group_obstacle(group, why))
        cake__reply_error(&call->reply, "NOREPLICAS %s; the command has not run", why);
    else if (err == CAKE_EUNCERTAIN && !(is_exec ? cake__multi_all(cake__session_of(call), is_without_effects)
                                                 : cake__has_no_effects(call->command)))
        reply_timeout(call, err, shard, true);
    else if (err == CAKE_EUNCERTAIN || err == CAKE_ENOTENOUGHNODES || err == CAKE_ECLOSED)
        reply_timeout(call, err, shard, false);
    else
        cake__reply_failure(&call->reply, err, NULL);
    if (is_exec)
        cake__multi_end(cake__session_of(call));
}

static bool is_last_and_may_block(const cake__resp_call_t *call, const cake__item_t *item)
{
    return item->attempt == CAKE__ATTEMPT_FIRST && item->count == 1 &&
           cake__session_of(call)->state.offset + item->body.len == cake__session_of(call)->in.len &&
           (cake__call_flags(call) & CMD_BLOCKING) != 0;
}

static bool would_overtake_waiters(const cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    if (!cake__waiters_exist(&session->context->waiters) || call->command->describe_wait == NULL ||
        (cake__call_flags(call) & CMD_BLOCKING) == 0)
        return false;
    const cake__wait_t wait = call->command->describe_wait(call);
    return cake__waiters_precede(&session->context->waiters, session->state.db, &wait);
}

static cake__item_t describe_client(const cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    cake__item_t item = {
        .attempt = session->state.blocked_until_ms == 0                  ? CAKE__ATTEMPT_FIRST
                   : call->txn->now_ms < session->state.blocked_until_ms ? CAKE__ATTEMPT_RESUMED
                                                                         : CAKE__ATTEMPT_FINAL,
        .db = session->state.db,
        .protocol = session->protocol,
        .is_monitored = session->context->interests.counts[CAKE__MONITOR] > 0 || session->context->is_checking_shards,
        .has_one_db = session->is_cluster && cake__store_understands(session->context->store, CAKE__FEATURE_SHARDS),
        .keeps_idle_times = session->keeps_idle_times,
        .author = session->tracking.is_noloop ? session->id : session->conversion,
        .script_timeout_ms = (uint64_t)session->context->script_timeout_ms,
        .user = cake__user_for_leader(session),
        .has_slot_order = cake__has_slot_order(session),
        .staleness = {cake__max_staleness_ms(session), session->consistent->wrote_ns}};
    if (session->state.blocked_until_ms != 0)
        item.resume = cake__buf_slice(&session->caller.resume);
    else if (would_overtake_waiters(call))
        item.resume = cake__slice("", 1);
    return item;
}

static bool mixes_modes(const cake__session_t *session)
{
    return !is_transaction_consistent(session) || !session->context->dbs[session->state.db].capabilities.has_dataset ||
           count_consistent_watches(session) != session->interests.counts[CAKE__WATCHED];
}

static void note_sent(const cake__resp_call_t *call, const cake__item_t *item, const cake__lookahead_t *ahead)
{
    const cake__session_t *session = cake__session_of(call);
    forward_t *forward = session->consistent->forward;
    forward->last_command = session->state.commands + ahead->last_position;
    forward->yielding_command = ahead->yielding_position == 0 ? 0 : session->state.commands + ahead->yielding_position;
    forward->pushed = ahead->pushed;
    if (session->tracking.is_on && (ahead->may_write || ahead->has_ping))
        forward->hold_ms = DRAIN_MS;
    else if (ahead->pushed > 0 || session->waiter.is_early)
        forward->hold_ms = PUSH_HOLD_MS;
    if (session->tracking.is_on && ahead->may_write && forward->route != NULL)
        cake__postponement_begin(forward);
    if (ahead->pushed_key.data != NULL && forward->route == NULL)
        cake__notices_expect(forward->consistent, item->db, ahead->pushed_key);
    if (is_last_and_may_block(call, item))
        forward->blocked_ns = cake__deadline_ns(session->context->store->env, BLOCKING_DELAY_MS);
}

bool cake__forward_command(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    if (session->consistent->forward != NULL &&
        session->consistent->forward->yielding_command == session->state.commands + 1) {
        yield_to_blocked_clients(call);
        return false;
    }
    if (call->command->role == ROLE_EXEC && mixes_modes(session)) {
        cake__multi_end(session);
        return !cake__reject(call, "EXECABORT a transaction cannot combine a consistent database with another mode");
    }
    cake__buf_t buffer = {.alloc = session->context->alloc};
    cake__item_t item = describe_client(call);
    cake__lookahead_t ahead = cake__look_ahead(call, &buffer);
    if (ahead.units > 0) {
        item.is_tracked = ahead.is_tracked;
        item.has_transactions = ahead.has_transactions;
        item.suits_replica = ahead.suits_replica && session->conversion == 0;
        if (ahead.has_ping) /* PING covers all acknowledged writes. */
            item.staleness.max_ms = 0;
        item.has_ping = ahead.has_ping;
        item.count = ahead.units;
        item.body = ahead.body;
    } else {
        ahead.last_position = 1;
        ahead.may_write = session->state.multi.writes;
        cake__buf_clear(&buffer);
        describe_transaction(session, &item, &buffer);
    }
    char lacking[CAKE__STORE_LACKING_TEXT];
    if (item.body.len > CAKE__COMMAND_MAX &&
        cake__store_lacks(session->context->store, CAKE__FEATURE_BOUNDS, lacking)) {
        cake__buf_free(&buffer);
        cake__reply_error(&call->reply, "ERR the command is larger than 64 MiB, and %s", lacking);
        return true;
    }
    const int err = buffer.err != 0 ? buffer.err : cake__forward_item(session, &item, FORWARD_IN_FLIGHT);
    cake__buf_free(&buffer);
    if (err != 0)
        reply_unavailable(call, err, CAKE__HOME);
    else
        note_sent(call, &item, &ahead);
    return err != 0;
}

/* ---- Replies ----------------------------------------------------------------------------------------------------- */

/* Returns whether this node may already have reported changes that the result does not include. */
static bool is_overtaken(const forward_t *forward)
{
    return forward->route != NULL ? cake__route_is_overtaken(forward->route)
                                  : forward->consistent->home.passed > forward->result.number;
}

/* A client whose keys cannot be recorded is disconnected, because it would miss their changes.
 *
 * A read can overtake the effects that it has seen, and those must not invalidate it. A key keeps the lowest number
 * of its reads, because the client may cache any of their replies, and a local read can be older than its
 * predecessor. */
static void add_uses(const forward_t *forward)
{
    cake__session_t *session = forward->session;
    cake__reader_t uses = cake__reader(forward->result.uses.data, forward->result.uses.len);
    if (forward->route != NULL && session->tracking.is_on)
        cake__route_listen(forward->route, false);
    for (cake__key_read_t use; cake__key_read_decode(&uses, &use);) {
        const cake__interest_kind_t kind = use.is_watched ? CAKE__WATCHED : CAKE__CACHED;
        const bool is_new = cake__interest_find(session, kind, use.key, use.db) == NULL;
        cake__interest_t *interest = cake__interest_add(session, kind, use.key, use.db);
        if (interest == NULL) {
            session->out.err = CAKE_ENOMEM;
        } else if (use.is_watched && is_new) {
            interest->existed = use.exists;
            interest->version = use.version;
        } else if (!use.is_watched && is_overtaken(forward)) {
            cake__tracking_invalidate(session, use.key);
            cake__interest_end(interest);
        } else if (is_new && forward->route == NULL && forward->history == forward->consistent->home.executor.history) {
            interest->version = forward->result.number;
        } else if (!use.is_watched && forward->route == NULL) {
            interest->version = cake__min_u64(interest->version, forward->result.number);
        }
    }
}

/* The leader skips commands on the connection, such as CLIENT SETNAME, and leaves a *gap* in the reply of EXEC for
 * this node to fill. Each gap has an offset in that reply, and the offset of its command in the transaction. */
static void finish_transaction(const forward_t *forward, size_t reply_start)
{
    cake__session_t *session = forward->session;
    cake__reader_t gaps =
        cake__reader(forward->result.gaps.data, forward->is_transaction ? forward->result.gaps.len : 0);
    while (cake__reader_left(&gaps) >= 2 * sizeof(uint64_t)) {
        cake__put_u64(&session->gaps, reply_start + cake__get_u64(&gaps));
        cake__put_u64(&session->gaps, session->state.multi.from + cake__get_u64(&gaps));
    }
    if (session->gaps.err != 0) {
        session->out.err = session->gaps.err;
        cake__buf_clear(&session->gaps);
    }
    session->state.db = forward->result.db;
    cake__multi_end(session);
}

/* Pops on one shard reach its leader in order. Pops across shards take turns if their lowest slots are equal
 * (routing/coordinator.c). */
static uint64_t find_pop_path(cake__waiter_t *waiter)
{
    const cake__session_t *session = CAKE_CONTAINER_OF(waiter, cake__session_t, waiter);
    const cake__bucket_maps_t *maps = &session->context->consistent->sharding.maps;
    const uint16_t owner = cake__bucket_owner(maps, session->state.db, cake__bucket_of(cake__waiter_key(waiter, 0)));
    uint64_t lowest_slot = UINT64_MAX;
    bool crosses = false;
    for (size_t i = 0; i < waiter->place_count; i++) {
        const cake_slice_t key = cake__waiter_key(waiter, i);
        crosses |= cake__bucket_owner(maps, session->state.db, cake__bucket_of(key)) != owner;
        lowest_slot = cake__min_u64(lowest_slot, cake__slot_of(key));
    }
    return crosses ? lowest_slot + 1 : 0;
}

/* Returns true if the command has failed instead. */
static bool block_command(const forward_t *forward, cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    const bool is_first = session->state.blocked_until_ms == 0;
    if (is_first &&
        __builtin_add_overflow(call->txn->now_ms, forward->result.wait_ms, &session->state.blocked_until_ms))
        session->state.blocked_until_ms = UINT64_MAX;
    cake__buf_clear(&session->caller.resume);
    cake__put_bytes(&session->caller.resume, forward->result.resume.data, forward->result.resume.len);
    if (session->caller.resume.err != 0 || !cake__await_keys(call, is_overtaken(forward) || forward->is_overtaking)) {
        cake__reply_failure(&call->reply, CAKE_ENOMEM, NULL);
        return true;
    }
    if (forward->route != NULL) {
        cake__route_listen(forward->route, false);
        session->waiter.find_path = find_pop_path;
    }
    cake__waiter_set_ranks(&session->waiter, forward->result.ranks);
    session->blocking.is_requested =
        call->txn->now_ms < session->state.blocked_until_ms && session->waiter.state == CAKE__WAITER_ASLEEP;
    return false;
}

static void note_failure(forward_t *forward, int err)
{
    forward->has_timed_out |=
        cake__consistent_has_timed_out(forward->consistent, err, forward->is_overdue ? 0 : forward->sent_ns);
}

/* The later commands of a client that has gone must not run without the failed ones. A blocked command of such a
 * client gets no reply, as in Redis. */
static bool take_error(forward_t *forward, cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    const bool has_gone = cake__session_has_gone(session);
    const bool is_last = --forward->count == 0;
    note_failure(forward, forward->err);
    forward->stage = is_last ? FORWARD_IDLE : FORWARD_HAS_RESULT;
    session->blocking.is_requested = has_gone && is_blocked(forward);
    if (!session->blocking.is_requested)
        reply_unavailable(call, forward->err,
                          forward->route == NULL ? CAKE__HOME : cake__route_failed_shard(forward->route));
    session->closes_after_reply |= is_last && (has_gone || cake__outage_is_stranded(session));
    return !session->blocking.is_requested;
}

static bool has_unanswered(const forward_t *forward)
{
    return forward->route != NULL && cake__route_unanswered(forward->route) > 0;
}

/* Later commands of the pipeline may already have run on other shards, so they must not be sent again. */
static bool continue_route(forward_t *forward, cake__resp_call_t *call)
{
    forward->stage = FORWARD_IN_FLIGHT;
    forward->count = cake__route_unanswered(forward->route);
    if (cake__route_continue(forward->route) == 0)
        return false;
    forward->err = CAKE_EUNCERTAIN;
    return take_error(forward, call);
}

static void take_failure(cake__resp_call_t *call, cake_slice_t reply)
{
    cake__session_t *session = cake__session_of(call);
    cake__failed_reply_t failure;
    memcpy(&failure, reply.data, sizeof failure);
    note_failure(session->consistent->forward, -failure.negated_err);
    reply_unavailable(call, -failure.negated_err, failure.shard);
    session->closes_after_reply |= cake__session_has_gone(session);
}

/* The command fails like one whose result could not be decoded. */
static bool reject_result(forward_t *forward, cake__resp_call_t *call)
{
    forward->err = CAKE_EUNCERTAIN;
    forward->count = 1;
    return take_error(forward, call);
}

/* Returns true if the command has its reply. Otherwise, the client either wants to wait or has to send again. */
static bool take_reply(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    forward_t *forward = session->consistent->forward;
    const bool is_exec = call->command->role == ROLE_EXEC;
    const size_t reply_start = session->out.len;
    if (forward->err != 0)
        return take_error(forward, call);
    if (cake__needs_route(&forward->result)) {
        forward->needs_route = true;
        forward->stage = FORWARD_IDLE;
        return false;
    }
    if (cake__reader_left(&forward->replies) == 0 && has_unanswered(forward))
        return continue_route(forward, call);
    if (cake__reader_left(&forward->replies) == 0) {
        forward->stage = FORWARD_IDLE;
        return (cake__call_flags(call) & CMD_BLOCKING) != 0 ? block_command(forward, call)
                                                            : reject_result(forward, call);
    }
    const cake_slice_t reply = cake__get_string(&forward->replies, SIZE_MAX);
    if (is_exec && forward->is_transaction && !cake__multi_accepts_gaps(session, forward->result.gaps, reply.len))
        return reject_result(forward, call);
    if (reply.len == sizeof(cake__failed_reply_t) && *(const uint8_t *)reply.data == 0)
        take_failure(call, reply);
    else
        cake__put_bytes(&session->out, reply.data, reply.len);
    cake__waiter_set_ranks(&session->waiter, forward->result.ranks);
    if (cake__runs_scripts(call->command))
        cake__monitor(call);
    call->is_error_counted = cake__nested_replay(call, cake__get_string(&forward->traces, SIZE_MAX));
    if (is_exec)
        finish_transaction(forward, reply_start);
    if (cake__reader_left(&forward->replies) > 0)
        return true;
    add_uses(forward);
    if (forward->result.wait_ms == 0 && !has_unanswered(forward)) {
        cake__route_release(forward->route);
        forward->route = NULL;
        forward->stage = FORWARD_IDLE;
        cake__buf_reuse(&forward->bytes);
    }
    return true;
}

/* The PING of a caching client follows the invalidations of the item, which are delivered after the turns of a step
 * that does not write. */
static cake__outcome_t run_local_command(forward_t *forward, cake__resp_call_t *call)
{
    if (forward->session->tracking.is_on && !forward->has_yielded && call->command->role == ROLE_PING) {
        forward->has_yielded = !forward->session->context->phase.is_writing;
        if (!forward->has_yielded)
            cake__session_defer(forward->session);
        else if (forward->may_miss_writes)
            cake__postponement_flush(forward);
        return CAKE__AGAIN;
    }
    return cake__has_flag(call, CMD_ON_LOOP) ? CAKE__PROCEED : cake__run_without_data(call);
}

cake__outcome_t cake__forward_resume(cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    forward_t *forward = session->consistent->forward;
    if (!cake__needs_data(call->command) && !cake__may_write(call->command))
        return run_local_command(forward, call);
    /* The token of the push arrives after the turns of this step, and the early waiter has to use that token up. */
    if (session->waiter.is_early && session->context->consistent->has_notices && !forward->has_yielded) {
        forward->has_yielded = true;
        return CAKE__AGAIN;
    }
    if (take_reply(call))
        return CAKE__DONE;
    return session->blocking.is_requested || cake__forward_is_in_flight(session) ? CAKE__AGAIN : CAKE__PROCEED;
}
