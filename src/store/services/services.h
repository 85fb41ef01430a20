/* services.h declares the shard services of a store (datacake/services.h). docs/internals/services.md has the rules.
 *
 *     caller    call.c ──── one request per shard ────▶ serve.c    waits for a read barrier and for its ticket
 *     replica   local copy ──▶ watch ──▶ queue ──▶ apply           state.c decides which callback runs next
 *
 *     service.c     adds and stops services, and gives each local shard a state
 *     state.c       opens, closes, drops and retries a state
 *     updates.c     queues the changes of a state, and knows how recent the state is
 *     workers.c     runs jobs on the worker threads
 *     callbacks.c   is the part of a job that runs on a worker thread
 *
 * All functions run on the event loop thread, unless a comment says otherwise. */
#ifndef CAKE_STORE_SERVICES_SERVICES_H
#define CAKE_STORE_SERVICES_SERVICES_H

#include <datacake/services.h>

#include "store/for_server.h"
#include "store/replicas/peers.h"
#include "store/sharding/shards.h"

#define CAKE__SERVICE_THREADS_MAX 256u
#define CAKE__SERVICE_STUCK_MS    10000u /* A callback that runs for this long is *stuck*. */
#define CAKE__SERVICE_SHOWN_MS    60000u /* A failed request causes a finding for this long. */
#define CAKE__SERVICE_MESSAGE_MAX 256u
#define CAKE__SERVICE_SMALL_BATCH 16u /* The first batch has at most this many changes. */

typedef struct cake__shard_service cake__shard_service_t;
typedef struct cake__service_state cake__service_state_t;

struct cake_shard_output {
    cake__buf_t bytes;
    bool has_keys;    /* Each write is a key, and is stored as a string. */
    size_t key_count; /* This many keys are stored. */
    char message[CAKE__SERVICE_MESSAGE_MAX];
};

/* A request asks one replica about one shard. The replica owns it from cake__service_request_serve until `reply`. */
typedef struct cake__service_request {
    cake__list_t link; /* The request is in state->requests or in job->requests. */
    cake_slice_t service, keyspace;
    uint64_t created; /* This number identifies the sharded keyspace (plan.h), and is 0 for an unsharded one. */
    uint64_t index;
    cake_consistency_t level;
    uint64_t max_age_ms;
    bool is_probe;     /* The replica does everything except running the callback. */
    cake_slice_t body; /* A zero byte follows the body. */
    uint64_t deadline_ns;
    cake_rpc_call_t *rpc;    /* This is NULL if the caller is this node. */
    atomic_bool is_canceled; /* The local caller no longer waits. */
    /* The body is the answer or the cause of the error. This may run inside cake__service_request_serve. */
    void (*reply)(struct cake__service_request *request, int err, cake_slice_t body);

    uint64_t ticket;    /* The state may answer when it has applied this ticket. It is 0 until a barrier has passed. */
    bool is_in_barrier; /* The running barrier of the request's level is recent enough. */
    bool has_run;       /* This member and the next two belong to the worker. */
    int err;
    cake_shard_output_t out;
} cake__service_request_t;

typedef enum cake__job_kind {
    CAKE__JOB_QUERIES,
    CAKE__JOB_APPLY,
    CAKE__JOB_KEYS,
    CAKE__JOB_OPEN,
    CAKE__JOB_CLOSE,
    CAKE__JOB_DROP,
} cake__job_kind_t;

/* A job runs callbacks of one state. From its submission until its post, only the worker may use its members. */
typedef struct cake__service_job {
    cake__list_t link;
    cake_post_t post;
    cake__job_kind_t kind;
    _Atomic uint64_t started_ns; /* The running callback began at this time, unless it is 0. The loop reads it too. */
    uint64_t elapsed_ns;
    bool has_handle; /* `open` has succeeded, and `close` has not run since. */
    int err;
    cake_shard_output_t out;
    cake__buf_t input;     /* These are the changes to apply, or the key that the listed keys follow. */
    cake__buf_t position;  /* This is the position after the changes. */
    size_t count;          /* This is the number of changes. */
    cake_id_t *ids;        /* These are the IDs of the listed keys. */
    cake__list_t requests; /* These are the queries. */
} cake__service_job_t;

/* This struct identifies the local copy from which a state is derived. */
typedef struct cake__service_copy {
    cake__held_t *held;         /* This node needs no state of the shard if this member is NULL. */
    cake__store_shard_t *shard; /* This is NULL in an unsharded keyspace. */
    uint64_t actor;             /* The actor changes when the copy is discarded. */
    uint64_t identity;          /* A stored position is usable only with the same number. */
} cake__service_copy_t;

/* The requests with one consistency level share their read barriers. */
typedef struct cake__shared_barrier {
    cake__service_state_t *state;
    bool is_running;
    bool is_obsolete;    /* The state has been closed since the running barrier began. */
    uint64_t started_ns; /* The running barrier began at this time. */
    uint64_t passed_ns;  /* The latest barrier that has passed began at this time, */
    uint64_t ticket;     /* and has got this ticket, unless it is 0. */
} cake__shared_barrier_t;

/* A *ticket* stands for the content of the local copy when the ticket is issued. Tickets pass three stages
 * in their order, so issued >= marked >= reported >= applied. */
typedef struct cake__service_tickets {
    uint64_t issued;
    uint64_t marked;   /* The mark of the watch covers this ticket. */
    uint64_t reported; /* The changes up to this ticket are queued or applied. */
    uint64_t sealed;   /* The running batch completes this ticket. */
    uint64_t applied;  /* The state is *current* unless this is 0. */
} cake__service_tickets_t;

typedef enum cake__service_phase {
    CAKE__SERVICE_CLOSED,  /* The state waits for its turn, for a retry or for a drop, or is being opened. */
    CAKE__SERVICE_OPEN,    /* The state follows its copy. Only this phase has a source and accepts requests. */
    CAKE__SERVICE_CLOSING, /* The handle is closed after the running job, whose result is ignored. */
} cake__service_phase_t;

struct cake__service_state {
    cake__shard_service_t *service;
    unsigned index;
    unsigned last; /* A drop covers the shards from `index` to this one. The two differ only in service->leftovers. */
    cake__service_copy_t copy;
    cake__service_phase_t phase;
    void *handle; /* This is the program's object. */
    bool is_busy; /* The job is queued or running. */
    bool is_stuck;
    bool must_drop;
    bool is_dropped;        /* The state was dropped since its last `open`, so it must have no position. */
    bool has_turn;          /* The state may be built (service->turns). */
    cake__list_t turn_link; /* The state is in service->waiting while it waits for a turn. */
    unsigned failures;      /* The state has failed this often since it was last current. */
    bool is_corrupt;        /* The latest failure has caused a rebuild. */
    bool names_key;         /* The latest failure was that of a single change, whose key the message names. */
    char failure[2 * CAKE__SERVICE_MESSAGE_MAX];
    uint64_t retry_ns;
    cake__service_job_t job;
    cake_deferred_t advance;
    cake_timer_t timer;

    /* The members of this group belong to updates.c. */
    struct cake__from_watch *source; /* The source pins the shard. */
    cake__service_tickets_t tickets;
    uint64_t goal, goal_epoch; /* Readiness or a move waits for this ticket, which was issued in this epoch. */
    cake__buf_t queue;
    size_t queue_count;
    uint64_t queued_ns; /* The oldest change of the queue has arrived at this time. */
    /* These are the sorted hashes of the keys of a failed batch. The queue accepts nothing after a change of such a
     * key. The retry therefore applies those changes one at a time, and its failure names the bad key. */
    uint64_t *suspects;
    size_t suspect_count;
    bool has_suspect;       /* The queue has such a key. */
    uint64_t failed_key;    /* This is the hash of the key that a failure has named last. */
    uint64_t unreadable_ns; /* The state fails at this time if the reads of its source keep failing, unless it is 0. */
    cake__buf_t position;   /* This is the latest position of the source from which a watch can resume. */
    uint64_t fingerprint;   /* The state has stored this fingerprint (from_watch.h). */
    bool is_batch_due;      /* The next batch must not wait, and may be empty. */
    bool must_rebuild;      /* The source has started over. */
    bool is_reconciling;    /* The state may have deleted documents, and its keys are being compared with the copy. */
    bool is_page_obsolete;  /* The reconciliation has started again since the running job began. */
    cake__buf_t after;      /* The next page of keys follows this key, which ends with a zero byte. */

    /* The members of this group belong to serve.c. */
    cake__list_t requests;
    size_t request_count;
    unsigned query_failures;  /* This many queries in a row have failed, and `failure` has the latest cause. */
    uint64_t query_failed_ns; /* The latest query has failed at this time. */
    cake__shared_barrier_t barriers[CAKE_ALL + 1];
};

typedef struct cake__service_worker {
    cake__shard_service_t *service;
    cake_lane_t *lane;
    cake_work_t work;
    bool is_busy;
} cake__service_worker_t;

struct cake__shard_service {
    cake__list_t link;
    cake_store_t *store;
    cake_shard_service_t spec; /* Workers read this member. Its names point to the next two members. */
    char name[CAKE_SHARD_SERVICE_NAME_MAX + 1], keyspace[CAKE_KEYSPACE_NAME_MAX + 1];
    bool knows_shards; /* Every shard that may have files has had a state since the service was added. */
    bool is_closing;
    cake_gate_t *closed; /* This gate opens when the service is gone. It may be NULL. */
    uint64_t decline_ns; /* Until this time, the planner moves shards with states here only to repair them. */
    char decline_cause[2 * CAKE__SERVICE_MESSAGE_MAX];
    size_t batch_limit; /* A batch has at most this many changes, so that `apply` returns soon. */
    uint64_t fixed_ms;  /* `apply` needs about this time for a small batch. */
    bool lacks_thread;  /* The latest attempt to start a worker has failed. */
    unsigned state_count;
    unsigned turns;       /* This many states have a turn. The limit bounds the memory of builds. */
    cake__list_t waiting; /* These states wait for a turn. */
    cake_deferred_t review;
    /* This state drops the shards beyond the keyspace's count, which an earlier keyspace may have had. */
    cake__service_state_t *leftovers;
    cake__service_state_t *states[CAKE__KEYSPACE_SHARDS_MAX];

    /* The members of this group belong to workers.c. */
    cake__lock_t lock; /* The lock guards `jobs`. */
    cake__list_t jobs;
    unsigned stuck_count, busy_count, worker_count;
    cake__service_worker_t workers[CAKE__SERVICE_THREADS_MAX];
};

typedef struct cake__services {
    cake__list_t all;
    cake__list_t calls;
    /* The calls and their answers occupy this much memory, and pending_bytes limits each sum. Access is atomic. */
    size_t call_bytes, answer_bytes;
    cake__query_load_t own_load;
    cake__service_counts_t counts; /* Only the counts of events are kept here. */
    cake__shard_listener_t listener;
    cake_timer_t timer;
    struct {
        uint64_t time_ns; /* The time is 0 if no request has lacked its service. */
        char name[CAKE_SHARD_SERVICE_NAME_MAX + 1], keyspace[CAKE_KEYSPACE_NAME_MAX + 1];
    } missing; /* This node has last refused a request for this service, which it does not run. */
} cake__services_t;

#define CAKE__SERVICES_FOR_EACH(service, store)                                                                        \
    for (cake__shard_service_t *service = cake__service_after(store, &(store)->services->all); service != NULL;        \
         service = cake__service_after(store, &service->link))

static inline cake__shard_service_t *cake__service_after(const cake_store_t *store, const cake__list_t *link)
{
    return link->next == &store->services->all ? NULL : CAKE_CONTAINER_OF(link->next, cake__shard_service_t, link);
}

static inline bool cake__service_state_is_current(const cake__service_state_t *state)
{
    return state != NULL && state->tickets.applied != 0 && !state->is_stuck;
}

/* Such a state still gets requests, because only an answer shows that it works again. */
static inline bool cake__service_state_fails_queries(const cake__service_state_t *state)
{
    return state->query_failures >= 3 &&
           cake__now_ns(state->service->store->env) - state->query_failed_ns < CAKE__SERVICE_SHOWN_MS * CAKE_NS_PER_MS;
}

static inline bool cake__service_state_is_failing(const cake__service_state_t *state)
{
    return state->failures > 0 || cake__service_state_fails_queries(state);
}

/* The state of a new replica is current before its move has ended, but answers no request until then. */
static inline bool cake__service_state_is_serving(const cake__service_state_t *state)
{
    return cake__service_state_is_current(state) && !cake__service_state_fails_queries(state) &&
           (state->copy.shard == NULL || cake__shard_is_local(state->copy.shard));
}

static inline bool cake__service_names_are_valid(cake_slice_t keyspace, cake_slice_t name)
{
    return cake__is_name(keyspace, CAKE_KEYSPACE_NAME_MAX) && !cake__is_shard_keyspace(keyspace) &&
           cake__is_name(name, CAKE_SHARD_SERVICE_NAME_MAX);
}

static inline void cake__service_state_wake(cake__service_state_t *state)
{
    state->service->store->env->ops->defer(state->service->store->env, &state->advance);
}

/* ---- service.c --------------------------------------------------------------------------------------------------- */

void cake__services_init(cake_store_t *store);
void cake__services_stop(cake_store_t *store); /* The store closes only after all services are gone. */

/* Returns NULL if this node does not run the service. */
cake__shard_service_t *cake__service_named(cake_store_t *store, cake_slice_t keyspace, cake_slice_t name);

/* Gives each local shard a state, and retires the other states. Returns whether every local shard has its state. */
bool cake__service_review(cake__shard_service_t *service);
void cake__service_review_later(cake__shard_service_t *service);

/* ---- state.c ----------------------------------------------------------------------------------------------------- */

/* Returns NULL without memory. The state frees itself when it is closed, and has neither a copy nor files. */
cake__service_state_t *cake__service_state_new(cake__shard_service_t *service, unsigned index);

/* Closes the state, and refuses its requests. The state opens again if it still has a copy. */
void cake__service_state_close(cake__service_state_t *state);
void cake__service_state_fail(cake__service_state_t *state, int err, const char *format, ...) CAKE_PRINTF(3, 4);
void cake__service_state_tick(cake__service_state_t *state);

/* Returns the name of the callback that has run last, or is running. */
const char *cake__service_state_callback(const cake__service_state_t *state);

/* ---- updates.c --------------------------------------------------------------------------------------------------- */

/* Follows the copy from the position that `open` has written. Returns 0, CAKE_ENOMEM, CAKE_EVERSION for a position of
 * another version, or CAKE_EPARSE for any other unusable position. */
int cake__updates_start(cake__service_state_t *state, cake_slice_t position);
void cake__updates_stop(cake__service_state_t *state);
void cake__updates_advance(cake__service_state_t *state); /* Advances the tickets, and grants credit. */
void cake__updates_tick(cake__service_state_t *state);

/* Returns whether the source waits until the local copy has the writes that the state already has. */
bool cake__updates_are_ahead(const cake__service_state_t *state);

/* Returns a ticket for the present content of the local copy. */
uint64_t cake__updates_issue_ticket(cake__service_state_t *state);

/* Returns whether the state has all that the local copy had at the first call in the shard's present epoch. */
bool cake__updates_have_caught_up(cake__service_state_t *state);

/* The first two functions fill in the job, and return false if no such job is due. The others take its result. */
bool cake__updates_begin_apply(cake__service_state_t *state);
bool cake__updates_begin_keys(cake__service_state_t *state);
void cake__updates_end_apply(cake__service_state_t *state);
void cake__updates_end_keys(cake__service_state_t *state);

/* Records that `apply` has failed. Returns the key if the batch had only one change, and otherwise an empty slice. */
cake_slice_t cake__updates_fail_apply(cake__service_state_t *state);
void cake__updates_forget_suspects(cake__service_state_t *state);

/* Decodes the next change of a queue. Any thread may call this function. */
cake_change_t cake__updates_read_change(const cake__shard_service_t *service, cake__reader_t *reader);

/* ---- workers.c --------------------------------------------------------------------------------------------------- */

/* Runs the job of the state on a worker thread, and then its post. */
void cake__service_submit(cake__service_state_t *state);
void cake__service_wake_workers(cake__shard_service_t *service);

/* Closes the threads of a service without states, and then calls `closed` with the service. */
void cake__service_close_workers(cake__shard_service_t *service, cake_event_fn closed);

/* ---- callbacks.c ------------------------------------------------------------------------------------------------- */

void cake__service_run_job(cake__service_state_t *state); /* This function runs on a worker thread. */
void cake__service_output_init(cake_shard_output_t *out, const cake_alloc_t *alloc);

/* ---- serve.c ----------------------------------------------------------------------------------------------------- */

void cake__service_request_serve(cake_store_t *store, cake__service_request_t *request);
bool cake__service_request_is_canceled(const cake__service_request_t *request); /* Any thread may call this function. */

/* The first function appends all that precedes the body. The second one reads all that follows the version of the plan,
 * and returns 0 or CAKE_EPARSE. */
void cake__service_request_encode(cake_store_t *store, const cake__service_request_t *request, cake__buf_t *out);
int cake__service_request_decode(cake__reader_t *reader, cake__service_request_t *request);
void cake__handle_query(cake_rpc_call_t *call, void *store);

/* Starts the barriers that the requests need, and refuses the requests that cannot be answered. */
void cake__service_requests_advance(cake__service_state_t *state);
void cake__service_requests_forget_barriers(cake__service_state_t *state);
bool cake__service_requests_have_barriers(const cake__service_state_t *state);

/* These two functions work like those of updates.c. */
bool cake__service_requests_begin_queries(cake__service_state_t *state);
void cake__service_requests_end_queries(cake__service_state_t *state);

/* ---- call.c ------------------------------------------------------------------------------------------------------ */

/* Asks whether other nodes can answer at quorum for each shard with a current state on this node. The function works
 * like cake_shard_call_async, but runs no `query`. */
int cake__service_probe(cake__shard_service_t *service, uint64_t timeout_ms, cake_shard_answers_fn fn, void *arg);
void cake__service_calls_stop(cake_store_t *store);

#endif
