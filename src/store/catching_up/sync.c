/* Catching up: sessions with this node as receiver (r in the model; rules 3, 5 and 7). want.c decides when, and with
 * whom.
 *
 *   pull    one session: open ─> answer ─staged in the lane─> next ─> answer ─> ... ─> FIN committed
 *
 *   open  hail, keyspace string, HELLO          next  hail, session u64, token u64, has_compare u8, COMPARE
 *   answer to both  hail, parts u8, WELCOME?, CHUNK?, COMPARED?, FIN? (serve.c) */
#include "rpc/stall.h"
#include "storage/storage.h"
#include "store/catching_up/reissues.h"
#include "store/catching_up/session_wire.h"
#include "store/catching_up/want.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/stamps.h"
#include "store/documents/task.h"
#include "store/reading/read.h"
#include "store/replicas/join.h"
#include "store/replicas/peers.h"
#include "store/sending/origin.h"
#include "store/store.h"
#include "store/wire/wire.h"

#define COMPARE_IDS    4096u
#define STUCK_FAILURES 4u /* sessions in a row, which take some three seconds at least */
#define STUCK_EVERY_NS (60000u * CAKE_NS_PER_MS)
#define TURN_NS        (10000u * CAKE_NS_PER_MS) /* of a session while another source waits */
#define IDLE_NS        (1000u * CAKE_NS_PER_MS)  /* the sender has worked if an answer without anything took longer */
#define SIGN_NS        (3000u * CAKE_NS_PER_MS)  /* a sender hears so often that a repair goes on here */

/* A session as receiver. If an answer brings documents, and nothing is compared, the next answer is asked for before
 * this one is staged, so that both nodes work at the same time. It is kept in `ahead` until the task has ended.
 *
 * Invariants: at most one of `task`, `step`, `reading` and `pause` is under way, and always one of these or a call.
 * If a pull ends while its call is under way (has_ended), it ignores the answer, and is freed then. */
typedef struct cake__store_pull {
    cake__task_t task; /* first */
    cake_store_t *store;
    cake__held_t *keyspace;
    cake__want_source_t *source;
    uint16_t node_id; /* of the source */
    cake__receiver_t *receiver;
    cake__origin_t origin;
    uint64_t token;
    cake_reply_t *reply;      /* what the task stages */
    cake_reply_t *ahead;      /* the answer after it; NULL: not here yet, or not asked for */
    cake__outcall_t *outcall; /* while is_asking */
    uint64_t began_ns, asked_ns, signed_ns;
    bool is_asking, is_staging, has_ended, is_yielding, has_place;
    const char *problem; /* of one that has ended */
    cake__session_answer_t answer;
    bool is_refused;      /* the sender has no place for it now */
    bool was_slow;        /* the sender has taken its time for the answer */
    uint32_t idle_rounds; /* answers in a row that brought nothing, at once */
    cake_work_t reading;  /* of rows of ours (reissues.h) */
    int reading_err;
    cake_post_t step; /* submits the task in another turn; in a repair also for the next piece that needs no message */
    cake_timer_t pause; /* This timer is armed while the throttle delays the next request. */
} pull_t;

static void end_pull(pull_t *pull, const char *problem);

/* ---- pulls --------------------------------------------------------------------------------------------------------*/

static void on_answer(cake_reply_t *reply, void *arg);

static void note_actor(const pull_t *pull, uint64_t actor)
{
    if (cake__context_highest(cake__keyspace_context(pull->keyspace), actor) == 0)
        cake__actor_is_born(pull->store, actor);
}

/* Positions of watches from before now do not know those whose writes come only by sessions. To a replica that has just
 * joined, or was away for long, all are new: that says nothing. */
static void note_actors(const pull_t *pull, const cake__set_change_t *change)
{
    const cake__session_answer_t *answer = &pull->answer;
    const cake__context_t *context = &answer->fin.summary.context;
    size_t count;
    const cake__reissue_t *reissues = cake__change_reissues(change, &count);
    if (count > 0)
        note_actor(pull, reissues[0].made.dot.actor);
    if (cake__receiver_mode(pull->receiver) != CAKE__MODE_DELTA)
        return;
    for (size_t i = 0; i < answer->chunk.count; i++) {
        if (i == 0 || answer->records[i].dot.actor != answer->records[i - 1].dot.actor)
            note_actor(pull, answer->records[i].dot.actor);
    }
    for (uint32_t i = 0; answer->has_fin && i < context->count; i++)
        note_actor(pull, context->actors[i].actor);
}

static int stage_answer(cake__task_t *task, cake__set_change_t *change)
{
    pull_t *pull = CAKE_CONTAINER_OF(task, pull_t, task);
    cake__session_answer_t *answer = &pull->answer;
    int err = 0;
    if (answer->has_welcome)
        err = cake__receiver_on_welcome(pull->receiver, change, &answer->welcome);
    if (err == 0 && answer->has_chunk)
        err = cake__reissues_extend(answer, pull->keyspace, pull->receiver, change);
    if (err == 0 && answer->has_chunk)
        err = cake__receiver_on_chunk(pull->receiver, change, &answer->chunk);
    if (err == 0 && answer->has_compared)
        err = cake__receiver_on_compared(pull->receiver, change, &answer->compared);
    if (err == 0 && answer->has_fin)
        err = cake__receiver_on_fin(pull->receiver, change, &answer->fin);
    if (err == 0)
        err = cake__receiver_go_on(pull->receiver, change);
    if (err == 0)
        err = cake__reissues_mark(answer, pull->keyspace, change);
    note_actors(pull, change);
    return err;
}

static int call_peer(pull_t *pull, const char *method, cake__buf_t *out)
{
    cake_slice_t body = cake__buf_slice(out);
    int err = out->err;
    if (err == 0)
        err = cake__store_call_moving(pull->store, pull->node_id, method, &body, 1,
                                      cake__want_patience_ms(pull->keyspace, pull->source), on_answer, pull,
                                      &pull->outcall);
    pull->is_asking = err == 0;
    pull->asked_ns = cake__now_ns(pull->store->env);
    pull->store->stats.session_calls += err == 0;
    pull->store->stats.session_bytes += err == 0 ? body.len : 0;
    cake__buf_free(out);
    return err;
}

static int send_hello(pull_t *pull)
{
    cake__buf_t out;
    cake__buf_init(&out, pull->store->alloc);
    cake__put_hail(pull->store, &out);
    cake__put_string(&out, cake__slice_str(pull->keyspace->name));
    cake__hello_encode(cake__receiver_hello(pull->receiver), &out);
    return call_peer(pull, "open", &out);
}

/* Asks for the next part, with the next comparison if there is one. */
static int ask_next(pull_t *pull)
{
    cake__compare_t compare;
    bool has_compare = false;
    int err = cake__receiver_next_compare(pull->receiver, COMPARE_IDS, &has_compare, &compare);
    if (err != 0)
        return err;
    cake__buf_t out;
    cake__buf_init(&out, pull->store->alloc);
    cake__put_hail(pull->store, &out);
    cake__put_u64(&out, cake__receiver_hello(pull->receiver)->session_id);
    cake__put_u64(&out, pull->token);
    cake__put_u8(&out, has_compare);
    if (has_compare) {
        cake__compare_encode(&compare, &out);
        cake__compare_free(&compare, pull->store->alloc);
    }
    return call_peer(pull, "next", &out);
}

static void release_answer(pull_t *pull)
{
    cake__session_answer_free(&pull->answer, pull->store->alloc);
    cake_reply_free(pull->reply);
    pull->reply = NULL;
}

/* In another turn of the loop, so that the messages of this turn leave first. */
static void step_later(pull_t *pull)
{
    pull->store->env->ops->post(pull->store->env, &pull->step);
}

/* The sender gives up a session that it hears nothing of. */
static void give_sign(pull_t *pull)
{
    uint64_t now_ns = cake__now_ns(pull->store->env);
    if (now_ns - cake__max_u64(pull->signed_ns, pull->asked_ns) < SIGN_NS)
        return;
    pull->signed_ns = now_ns;
    (void)cake__origin_tell(&pull->origin); /* if that fails, another one follows */
}

/* A repair walks through the set and drops tombstones in pieces, each in its own turn of the loop and its own batch.
 * True: there is another piece. */
static bool takes_a_step(pull_t *pull, int *err)
{
    bool has_more = cake__receiver_is_finishing(pull->receiver);
    if (*err == 0 && !has_more)
        *err = cake__receiver_step(pull->receiver, &has_more);
    if (*err != 0 || !has_more)
        return false;
    pull->is_staging = true;
    give_sign(pull);
    step_later(pull);
    return true;
}

static void on_step(void *arg)
{
    pull_t *pull = arg;
    if (cake__store_is_stopping(pull->store)) {
        if (pull->reply != NULL)
            release_answer(pull);
        end_pull(pull, cake_strerror(CAKE_ECLOSED));
        return;
    }
    pull->task.bytes = cake_reply_body(pull->reply).len;
    pull->task.may_overdraw = cake__memory_limit(pull->task.keyspace->store->storage) != 0;
    pull->task.is_apart = pull->task.may_overdraw || pull->answer.has_compared || cake__reissues_come(&pull->answer);
    cake__lane_submit(pull->keyspace->lane, &pull->task);
}

static void read_rows(void *arg)
{
    pull_t *pull = arg;
    if (pull->reading_err == 0)
        pull->reading_err = cake__reissues_read(&pull->answer, pull->keyspace);
}

static void on_rows(void *arg)
{
    pull_t *pull = arg;
    if (pull->reading_err == 0) {
        on_step(pull);
        return;
    }
    release_answer(pull);
    end_pull(pull, cake_strerror(pull->reading_err));
}

/* Rows of ours that the set cannot judge by itself are read before the answer is staged. False: there is none. */
static bool reads_rows(pull_t *pull)
{
    pull->reading_err = cake__reissues_want(&pull->answer, pull->keyspace, pull->receiver);
    if (pull->answer.rows == NULL && pull->answer.met == NULL && pull->reading_err == 0)
        return false;
    pull->reading = (cake_work_t){.run = read_rows, .done = on_rows, .arg = pull};
    cake__store_read(pull->store, cake__slice_str(pull->keyspace->name), &pull->reading);
    return true;
}

static void take_answer(pull_t *pull, cake_reply_t *reply);

static void take_place(pull_t *pull)
{
    if (!pull->has_place)
        cake__want_takes_place(pull->store, pull->source);
    pull->has_place = true;
}

/* Returns true if the throttle delays the next request. */
static bool pauses(pull_t *pull)
{
    const uint64_t pause_ms = cake__throttle_pause_ms(pull->keyspace);
    if (pause_ms == 0)
        return false;
    if (cake__receiver_phase(pull->receiver) != CAKE__PHASE_OPENING)
        give_sign(pull);
    cake__timer_arm_ms(pull->store->env, &pull->pause, pause_ms);
    return true;
}

/* What follows when an answer has been staged completely. */
static void go_on(pull_t *pull)
{
    cake__session_phase_t phase = cake__receiver_phase(pull->receiver);
    cake_reply_t *ahead = pull->ahead;
    if (phase == CAKE__PHASE_ABORTED) {
        end_pull(pull, cake__receiver_reason(pull->receiver));
    } else if (phase == CAKE__PHASE_FINISHED || pull->is_yielding) {
        end_pull(pull, NULL);
    } else if (!pull->keyspace->replica_set->receives(pull->keyspace)) {
        end_pull(pull, "the shard has moved to another node");
    } else if (pull->idle_rounds > 3 || cake__store_is_stopping(pull->store)) {
        end_pull(pull, "the session stopped making progress");
    } else if (ahead != NULL) {
        pull->ahead = NULL;
        take_answer(pull, ahead);
    } else if (!pull->is_asking && !pauses(pull) &&
               (phase == CAKE__PHASE_OPENING ? send_hello(pull) : ask_next(pull)) != 0) {
        end_pull(pull, "cannot request the next chunk");
    }
}

static void end_pause(void *pull)
{
    go_on(pull);
}

static void finish_answer(cake__task_t *task, int err)
{
    pull_t *pull = CAKE_CONTAINER_OF(task, pull_t, task);
    bool is_idle = !pull->answer.has_welcome && !pull->answer.has_chunk && !pull->answer.has_compared;
    pull->idle_rounds = is_idle && !pull->was_slow ? pull->idle_rounds + 1 : 0;
    if (pull->answer.has_welcome)
        pull->token = pull->answer.welcome.token;
    if (err == 0 && cake__receiver_phase(pull->receiver) == CAKE__PHASE_RUNNING &&
        cake__session_answer_keep_left(&pull->answer, pull->store->alloc)) {
        give_sign(pull);
        if (!reads_rows(pull))
            step_later(pull);
        return;
    }
    release_answer(pull);
    pull->is_staging = false;
    cake__want_stored(pull->store, err != 0);
    if (takes_a_step(pull, &err)) {
        pull->idle_rounds = 0;
        return;
    }
    if (err != 0)
        end_pull(pull, cake_strerror(err));
    else
        go_on(pull);
}

/* The session's mode is known once the WELCOME is staged. */
static bool may_ask_ahead(const pull_t *pull)
{
    cake__session_mode_t mode = cake__receiver_mode(pull->receiver);
    bool compares = mode != CAKE__MODE_JOIN && mode != CAKE__MODE_DELTA;
    return !compares && pull->answer.has_chunk && !pull->answer.has_fin && !pull->is_yielding &&
           !cake__throttle_applies(pull->keyspace);
}

/* A delta loses nothing when it ends between two parts. So it gives way to another source, which may be nearer. */
static bool has_had_its_turn(const pull_t *pull)
{
    return cake__receiver_mode(pull->receiver) == CAKE__MODE_DELTA && !pull->answer.has_fin &&
           cake__now_ns(pull->store->env) - pull->began_ns > TURN_NS &&
           cake__want_holds_others(pull->keyspace, pull->source);
}

/* Those that are refused end the session, when they are staged. */
static void take_stamps(cake_store_t *store, const cake__hail_t *hail, const cake__session_answer_t *answer)
{
    uint64_t greatest = cake__max_u64(answer->has_welcome ? answer->welcome.summary.horizon : 0,
                                      answer->has_fin ? answer->fin.summary.horizon : 0);
    for (size_t i = 0; i < answer->chunk.count; i++)
        greatest = cake__max_u64(greatest, answer->records[i].hlc);
    (void)cake__stamps_take(store, hail->leads, greatest);
}

static void take_answer(pull_t *pull, cake_reply_t *reply)
{
    cake_store_t *store = pull->store;
    cake_slice_t body = cake_reply_body(reply);
    cake__hail_t hail;
    int err = cake_reply_err(reply);
    pull->is_refused = err == CAKE_EBUSY;
    if (err == 0)
        err = cake__session_answer_decode(&pull->answer, store, body, &hail);
    if (err == 0 && hail.node_id != pull->node_id) {
        cake__session_answer_free(&pull->answer, store->alloc);
        err = CAKE_ECONFLICT;
    }
    if (err != 0 || cake__store_is_stopping(store)) {
        if (err == 0)
            cake__session_answer_free(&pull->answer, store->alloc);
        cake_reply_free(reply);
        end_pull(pull, cake_strerror(err != 0 ? err : CAKE_ECLOSED));
        return;
    }
    cake__peer_heard(store, &hail);
    take_stamps(store, &hail, &pull->answer);
    size_t bytes = 0;
    for (size_t i = 0; i < pull->answer.chunk.count; i++) {
        pull->answer.values[i].origin = &pull->origin;
        bytes += pull->answer.values[i].key.len + pull->answer.values[i].value.len;
    }
    if (cake__throttle_applies(pull->keyspace))
        cake__throttle_charge(store, bytes);
    pull->origin.token = pull->answer.has_welcome ? pull->answer.welcome.token : pull->token;
    pull->reply = reply;
    pull->is_staging = true;
    pull->is_yielding = has_had_its_turn(pull);
    if (!pull->answer.has_fin)
        take_place(pull);
    bool has_asked = may_ask_ahead(pull) && ask_next(pull) == 0;
    if (reads_rows(pull))
        return;
    if (has_asked)
        step_later(pull); /* once the request has left */
    else
        on_step(pull);
}

static void on_answer(cake_reply_t *reply, void *arg)
{
    pull_t *pull = arg;
    pull->is_asking = false;
    pull->was_slow = cake__now_ns(pull->store->env) - pull->asked_ns > IDLE_NS;
    pull->store->stats.session_bytes += cake_reply_body(reply).len;
    if (pull->has_ended) {
        cake_reply_free(reply);
        end_pull(pull, pull->problem);
    } else if (pull->is_staging) {
        pull->ahead = reply;
    } else {
        take_answer(pull, reply);
    }
}

/* One session may fail by chance, for example because the peer dies. If several in a row fail, there is a reason that
 * somebody has to see to, such as a full disk or a wrong clock: that is a warning. */
static void tell_problem(cake__held_t *keyspace, uint16_t node_id, uint32_t failures, const char *problem)
{
    cake_store_t *store = keyspace->store;
    uint64_t now_ns = cake__now_ns(store->env);
    bool is_told = store->wants->stuck_told_ns != 0 && now_ns - store->wants->stuck_told_ns < STUCK_EVERY_NS;
    bool is_stuck = failures >= STUCK_FAILURES && !is_told;
    if (is_stuck)
        store->wants->stuck_told_ns = now_ns;
    cake__log(store->log, is_stuck ? CAKE_LOG_WARN : CAKE_LOG_DEBUG,
              "anti-entropy with node %u failed for keyspace %s: %s; retrying", (unsigned)node_id, keyspace->name,
              problem);
}

static void end_pull(pull_t *pull, const char *problem)
{
    cake_store_t *store = pull->store;
    cake__held_t *keyspace = pull->keyspace;
    bool is_repair = cake__receiver_mode(pull->receiver) == CAKE__MODE_REPAIR;
    CAKE_ASSERT(keyspace->pull == pull && store->wants->pulls_running > 0);
    cake_reply_free(pull->ahead);
    pull->ahead = NULL;
    pull->has_ended = true;
    pull->problem = problem;
    if (pull->is_asking) {
        cake_call_cancel(pull->outcall->call);
        return; /* called again with the answer */
    }
    keyspace->pull = NULL;
    store->wants->pulls_running--;
    store->stats.sessions_finished += problem == NULL;
    store->stats.sessions_failed += problem != NULL;
    store->stats.repairs_finished += problem == NULL && is_repair;
    cake__receiver_free(pull->receiver);
    cake__pull_end_t end = pull->is_refused    ? CAKE__PULL_BUSY
                           : problem != NULL   ? CAKE__PULL_FAILED
                           : pull->is_yielding ? CAKE__PULL_YIELDED
                                               : CAKE__PULL_FINISHED;
    uint32_t failures = cake__want_pulled(keyspace, pull->source, pull->has_place, end);
    if (problem != NULL)
        tell_problem(keyspace, pull->node_id, failures, problem);
    cake__free(store->alloc, pull);
    if (!cake__store_is_stopping(store))
        cake__join_try(store);
    cake__store_check_stopped(store);
}

void cake__pull_hasten(cake__held_t *keyspace)
{
    pull_t *pull = keyspace->pull;
    if (pull->is_asking)
        cake__call_hasten(pull->outcall->call, cake__want_patience_ms(keyspace, pull->source));
}

int cake__pull_start(cake__held_t *keyspace, cake__want_source_t *source)
{
    cake_store_t *store = keyspace->store;
    pull_t *pull = cake__calloc(store->alloc, 1, sizeof *pull);
    if (pull == NULL)
        return CAKE_ENOMEM;
    pull->store = store;
    pull->keyspace = keyspace;
    pull->source = source;
    pull->node_id = source->node_id;
    pull->step = (cake_post_t){.fn = on_step, .arg = pull};
    pull->pause = CAKE_TIMER_INIT(end_pause, pull);
    pull->began_ns = cake__now_ns(store->env);
    pull->task =
        (cake__task_t){.keyspace = keyspace, .stage = stage_answer, .finish = finish_answer, .origin = &pull->origin};
    cake__origin_init(&pull->origin, store, pull->node_id);
    int err =
        cake__receiver_new(keyspace->set, cake_node_id(store->node), ++store->wants->next_session_id, &pull->receiver);
    if (err != 0) {
        cake__free(store->alloc, pull);
        return err;
    }
    keyspace->pull = pull;
    source->pull_count++;
    store->wants->pulls_running++;
    if (!cake__node_understands(store->node, pull->node_id, CAKE__FEATURE_LONG_PARTS))
        take_place(pull);
    err = pauses(pull) ? 0 : send_hello(pull);
    if (err != 0)
        end_pull(pull, cake_strerror(err));
    return 0;
}
