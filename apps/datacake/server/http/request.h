/* http/request.h: one request of the REST side, as its routes see it. */
#ifndef DATACAKE_APP_HTTP_REQUEST_H
#define DATACAKE_APP_HTTP_REQUEST_H

#include <pthread.h>
#include <stdatomic.h>

#include "common/clock.h"
#include "common/text.h"
#include "server/http/http.h"

#include <datacake/consistent.h>
#include <datacake/types.h>

#define MIB                  (UINT64_C(1) << 20)
#define HTTP_DRAIN_MAX       (64 * MIB) /* so much of a refused body is read, so that the client gets to the answer */
#define HTTP_QUERY_MAX       8u         /* names in a query */
#define HTTP_WATCHERS_MAX    64u
#define HTTP_COUNTED_MAX     64u    /* keyspaces whose counters change */
#define HTTP_EVENTS_MAX      64u    /* recent events kept for /status */
#define HTTP_SESSIONS_MS     60000u /* between two events about sync sessions */
#define HTTP_WRONG_TOKENS_MS 60000u /* between two lines of the log about wrong tokens */
#define HTTP_STATUS_MAX      600u
#define HTTP_METHODS_MAX     40u /* "GET, HEAD, PUT, POST, DELETE, PATCH" */
#define HTTP_BODY_LEAST_RATE 4u  /* bytes per ms, after the idle time; a slower sender is cut */

#define HTTP_LATENCY_BOUNDS    14u
#define HTTP_SETTINGS_JOBS_MAX 16u

typedef enum http_method {
    METHOD_GET = 1,
    METHOD_PUT = 2,
    METHOD_POST = 4,
    METHOD_DELETE = 8,
    METHOD_PATCH = 16
} http_method_t;

#define HTTP_METHOD_COUNT 5u

struct relayed;
struct request;
struct watcher;

/* What the second {} of a route stands for, if it is no document. */
typedef enum collection {
    COLLECTION_NONE,
    COLLECTION_MAP,
    COLLECTION_SET,
    COLLECTION_SORTED,
    COLLECTION_LIST
} collection_t;

/* These values say how a route that writes treats If-Match and If-None-Match. */
typedef enum conditions {
    CONDITIONS_REJECTED,
    CONDITIONS_MUST_EXIST,  /* The write always requires an existing key, so If-Match: * is accepted. */
    CONDITIONS_MUST_BE_NEW, /* The write always requires a missing key, so If-None-Match: * is accepted. */
    CONDITIONS_EVALUATED
} conditions_t;

typedef struct route {
    const char *path;     /* "/kv/{}/{}": a {} stands for one part; the last one takes the rest */
    const char *keyspace; /* that it is about, if the path names only a key */
    collection_t collection;
    conditions_t conditions;
    uint32_t max_body_bytes;    /* 0: those of a document */
    unsigned method;            /* of http_method_t */
    const char *const *queries; /* names it takes, NULL at the end */
    bool is_open;               /* needs no token */
    bool is_untimed;            /* The route stays out of the latency metrics. */
    cake_access_t access;       /* Default: CAKE_ACCESS_READ for GET, and CAKE_ACCESS_WRITE for other methods. */
    uint32_t relay_timeout_ms;  /* If this is not 0, ?node=ID passes the request to another node (relay.h). */
    /* All of these but finish may be NULL.
     *   begin    the headers are there
     *   body     takes up to *len bytes, and sets *len to how many are left
     *   finish   the body is complete; called again after each resume, until it has answered */
    void (*begin)(struct request *request);
    void (*body)(struct request *request, const char *data, size_t *len);
    httpd_next_t (*finish)(struct request *request);
    void (*end)(struct request *request);
} route_t;

/* A copy of what the store answered. */
typedef struct answer {
    int err;
    cake_hlc_t timestamp;
    uint32_t live, responses, required;
    uint64_t timeout_ms;
    cake_doc_t *doc;
    uint64_t expires_ms; /* of a score or a register, whose doc does not know; 0: doc tells */
    char message[HTTPD_MESSAGE_MAX];
} answer_t;

/* What a request has to do with a register, beside what it would with a document. */
typedef struct register_call {
    cake_register_verb_t verb;
    bool has_id;
    uint8_t id[CAKE_REGISTER_ID_LEN];
    uint64_t lease_ms;
    uint64_t wait_ms, waited_ms; /* how long it may wait, and how long it had when its last try began */
    uint64_t piece_ms;           /* the call under way is a wait of so long; 0: it is the one of verb */
    uint64_t version;            /* by the last call */
} register_call_t;

/* Reads of one shard and scans of all shards have separate threads, so that reads never queue behind scans. */
typedef enum blocking_kind { BLOCKING_READ, BLOCKING_SCAN, BLOCKING_KINDS } blocking_kind_t;

typedef struct blocking_pool {
    unsigned threads;
    struct request *first, *last; /* These requests wait for a thread. */
} blocking_pool_t;

typedef struct request {
    http_t *http;
    httpd_connection_t *connection;
    struct relayed *relayed; /* A request that another node has relayed has this member instead of a connection. */
    const route_t *route;
    cake_users_t *users;     /* retained for the next */
    const cake_user_t *user; /* NULL: it may everything */
    const char *path;
    struct {
        const char *name, *value;
    } query[HTTP_QUERY_MAX];
    size_t query_count;
    http_method_t method; /* GET also for HEAD */
    char keyspace[CAKE_KEYSPACE_NAME_MAX + 1];
    unsigned char collection[CAKE_KEY_MAX];
    size_t collection_len;
    unsigned char key[CAKE_KEY_MAX]; /* or the name of a field or member */
    size_t key_len;
    cake_consistency_t level;
    bool has_level;
    cake_consistency_t read_level; /* Scans and the reads of counters and collections use this level. */
    uint64_t ttl_ms;               /* of what it puts; 0: that stays */
    cake_hlc_t seen;               /* the stamp that the client sent; 0: none */
    cake_hlc_t expected;           /* with has_expected: the stamp that the document must have; 0: there must be none */
    bool has_expected;
    bool expects_any; /* the document must exist, in any version */

    bool is_started; /* the store was asked at least once */
    int refusal;     /* status, 0: none */
    const char *refusal_code;
    char refusal_message[HTTPD_MESSAGE_MAX];

    text_t body;
    uint64_t announced;        /* length of the body; 0: none, or not said */
    uint64_t body_len;         /* received */
    uint64_t charged;          /* bytes that it holds, of what all requests may hold */
    uint64_t wanted;           /* bytes that it is to hold once there is room */
    uint64_t wait_for_room_ms; /* how long it has waited for room */
    struct request *next_for_room;
    uint64_t began_us;             /* monotonic */
    uint64_t paused_ms;            /* how long it has waited while its body was under way */
    struct request *next_gathered; /* http/gather.c, like the next two */
    void (*start)(struct request *request);
    cake_post_t post;
    answer_t answer;
    register_call_t call;
    bool is_consistent; /* The keyspace belongs to the consistent Redis database `db`. */
    unsigned db;
    cake_consistent_result_t *result;
    int64_t number;          /* of counters and sequences */
    struct counted *counted; /* the types of its keyspace, once it has asked for them */
    bool changes_counters;
    struct {
        int (*call)(struct request *request); /* This member is set until the handler has fetched the result. */
        int result;
        blocking_pool_t *pool;
        struct request *next;
    } blocking;
    void (*free_own)(void *own); /* If this function is set, it runs when the request ends. */
    void *own;                   /* belongs to the route */
    char uri[];                  /* as it came, cut into parts at ? and & */
} request_t;

/* A histogram: how many answers took at most each bound, and more than the one before. The last: more than all. */
typedef struct latency {
    atomic_uint_fast64_t counts[HTTP_LATENCY_BOUNDS + 1];
    atomic_uint_fast64_t sum_us;
} latency_t;

typedef struct event {
    uint64_t unix_ms;
    char kind[16];
    char text[160];
} event_t;

struct http {
    http_options_t options;
    char address[HTTPD_ADDRESS_MAX + 8]; /* begins with https:// if the server speaks it */
    httpd_t *httpd;
    uint64_t started_ms;
    uint64_t started_wall_ms;
    uint16_t node_id;

    atomic_bool is_stopping, is_draining, was_ready;
    bool asks_token, has_users;
    atomic_uint asking_count;  /* This many requests are asking the other voters whether a stop is safe. */
    atomic_int inside;         /* threads that use the store right now */
    atomic_uint group_jobs;    /* This many requests for groups are waiting for other nodes. */
    atomic_uint settings_jobs; /* This many requests for settings have a thread. */
    atomic_uint relay_count;   /* The node takes part in this many relayed requests. */
    atomic_uint_fast64_t body_bytes;
    atomic_uint_fast64_t answers[HTTP_STATUS_MAX];
    atomic_uint_fast64_t received_bytes, sent_bytes;
    latency_t latencies[HTTP_METHOD_COUNT]; /* in the order of their bits */
    cake_store_stats_t sessions_told;       /* sessions that events have told; only ticks use this and the next */
    uint64_t sessions_next_ms;
    uint64_t moves_next_ms;           /* The next event about moves may follow at this time. */
    uint64_t groups_next_ms;          /* The tick thread next collects the metrics of groups at this time. */
    atomic_bool is_collecting_groups; /* Such a collection is running. */
    _Atomic int64_t certificate_expiry[CERTIFICATE_USES];
    atomic_bool has_damaged_snapshot; /* The last backup failed on a wrong checksum, and no repair has run since. */
    atomic_bool is_backing_up;        /* A request for /backup is running. */
    /* The thread of backup_schedule.h sets these metrics. */
    struct {
        _Atomic uint64_t interval_s; /* The interval is 0 without a schedule. */
        _Atomic uint64_t since_ms;   /* The schedule has had its location since this monotonic time. */
        _Atomic uint64_t latest_s, failures;
        _Atomic uint64_t failed_s; /* The latest attempt of this node that stored nothing has ended at this time. */
    } backups;

    pthread_mutex_t lock; /* of all below */
    pthread_cond_t tick_wake;
    pthread_t tick_thread;
    tokens_t tokens;
    cake_users_t *users;
    uint64_t wrong_tokens, wrong_tokens_next_ms; /* since the log told of any, and when it may do so again */
    char wrong_token_from[HTTPD_ADDRESS_MAX];
    request_t *wants_room; /* suspended until others give some back */
    blocking_pool_t pools[BLOCKING_KINDS];
    struct watcher *watchers;
    struct watcher *ending; /* its watch is being stopped by watch_end_all; NULL: none */
    pthread_cond_t has_ended;
    unsigned watcher_count;
    event_t events[HTTP_EVENTS_MAX];
    uint64_t event_count; /* ever */
    bool is_job_running;  /* a /verify */
    cake_watch_t *membership_watch;
    uint8_t suspects[(UINT16_MAX + 1) / 8]; /* The bit of a node ID is set if the log last called the node suspect. */
    text_t group_hosts;                     /* These are the latest metrics of groups (group_metrics.c). */

    pthread_mutex_t counted_lock; /* of the next two */
    struct counted *counted;
    uint32_t counted_count;
};

extern const uint32_t http_latency_bounds_us[HTTP_LATENCY_BOUNDS];

/* Workers call these around every use of the store or node. False: the server stops, so keep out. */
bool http_enter(http_t *http);
void http_leave(http_t *http);

extern const httpd_handlers_t request_handlers; /* their argument is the server */
/* Replaces `begin` of the handlers for a relayed request. `user` is NULL for a client with all rights. Returns NULL if
 * the process is out of memory. */
request_t *request_begin_relayed(http_t *http, struct relayed *relayed, http_method_t method, const char *target,
                                 const char *user);

void http_add_event(http_t *http, const char *kind, const char *format, ...) __attribute__((format(printf, 3, 4)));

/* Both may refuse the request. access_check comes when its names and its query are known. */
void access_log_in(request_t *request);
void access_check(request_t *request);
/* Replaces access_log_in for a user whose password another node has checked. */
void access_assume_user(request_t *request, const char *name);
/* Checks a key that the body of the request names. */
void access_check_key(request_t *request, cake_access_t kind, cake_slice_t key);
void access_challenge(const request_t *request, httpd_answer_t *response); /* for a 401 */
void http_tell_tokens(http_t *http); /* once a second: the log has a line a minute about wrong tokens */

/* Lists the methods that the path of the request supports. The list is empty for an unknown path. */
void request_list_methods(const request_t *request, char out[HTTP_METHODS_MAX]);
/* Refuses a write with a condition or a range that its route would ignore. */
void conditions_check_write(request_t *request);
/* Turns the response to a read into 304 or 412 if a condition is false. stamp is that of the document, or 0. */
void conditions_apply_to_read(const request_t *request, httpd_answer_t *response, cake_hlc_t stamp);

/* ---- answers: each request gets one of these, once; finish returns it -------------------------------------------- */
httpd_next_t request_respond(request_t *request, httpd_answer_t *response, cake_hlc_t stamp);
httpd_next_t request_respond_text(request_t *request, httpd_answer_t *response, const char *type, text_t *text,
                                  cake_hlc_t stamp);                                            /* takes text */
httpd_next_t request_json(request_t *request, unsigned status, json_t *body, cake_hlc_t stamp); /* takes body */
httpd_next_t request_text(request_t *request, unsigned status, const char *type, text_t *text); /* takes text */
httpd_next_t request_stamped(request_t *request, text_t *json, cake_hlc_t stamp);               /* 200; takes json */
/* An answer of any length, made as the client reads it. free_arg is called also after an error. */
httpd_next_t request_stream(request_t *request, const char *type, httpd_stream_fn read, void *arg,
                            void (*free_arg)(void *arg));
httpd_next_t request_error(request_t *request, int err, const char *message);
/* If a blocking read has just failed in a shard, stores the cause in request->answer and returns it. Otherwise,
 * returns NULL. */
const char *request_explain_shard(request_t *request, int err);
const char *request_error_code(int err);
unsigned request_error_status(int err);
httpd_next_t request_answer_error(request_t *request); /* of request->answer */
json_t *request_error_body(const request_t *request, unsigned *status);

/* Refuses the request: its body is skipped, and its answer says why. Only the first refusal counts. */
void request_refuse(request_t *request, unsigned status, const char *code, const char *format, ...)
    __attribute__((format(printf, 4, 5)));
const char *request_query(const request_t *request, const char *name); /* raw; NULL: not given */
int request_query_bytes(request_t *request, const char *name, text_t *out);
bool request_query_flag(request_t *request, const char *name); /* 1 or 0; anything else refuses the request */

/* ---- waiting for the store --------------------------------------------------------------------------------------- */
void request_pause(request_t *request); /* until request_resume, from any thread: may free it */
void request_resume(request_t *request);
void request_suspend(request_t *request);                           /* before the store's call... */
void request_done(const cake_result_t *, void *arg);                /* ...which gets this and the request */
void request_note(request_t *request, const cake_result_t *result); /* the same, but the request goes on waiting */
void request_not_started(request_t *request, int err); /* the call itself failed: finish runs again, with its error */
/* Returns whether the client of a suspended request has gone. The library calls this function for delayed requests. */
bool request_is_abandoned(void *request);

#define REQUEST_WAITS 1
/* Returns the result of a blocking call on the request's keyspace, which must be 0 or an error. In a sharded keyspace,
 * the call runs on another thread, and the function first suspends the request and returns REQUEST_WAITS. The handler
 * then runs again, and must repeat request_call to get the result. */
int request_call(request_t *request, blocking_kind_t kind, int (*call)(request_t *request));
/* Works like request_call, but uses another thread in any keyspace. */
int request_call_apart(request_t *request, blocking_kind_t kind, int (*call)(request_t *request));

/* Has the loop call start. False: this request is not gathered, so call it yourself. */
bool gather_add(request_t *request, void (*start)(request_t *request));
void gather_send(void *http); /* before the worker sleeps */

/* ---- what all requests may hold ---------------------------------------------------------------------------------- */
void http_wake_for_room(http_t *http); /* once a second, and when the server stops */
/* Lets a request hold so many bytes in all, or as many as it wanted before, if that is more. False: it is refused; or
 * it waits, and its handler is called again when there may be room. */
bool request_take_room(request_t *request, uint64_t bytes);
httpd_next_t request_wait_or_refuse(request_t *request); /* what a handler returns after that false */
httpd_next_t request_read_again(request_t *request);     /* the same, for a document that it has no room to send */
void request_give_back(request_t *request);
void request_drop_body(request_t *request); /* and gives back all that it holds */

/* ---- routes ------------------------------------------------------------------------------------------------------ */
void kv_expect_body(request_t *request);
bool kv_unquote_tag(const char *tag, char *out, size_t size); /* false: it has no quotes, or does not fit */
/* Sends the request's document; or 304, if the client knows that version. */
httpd_next_t kv_answer_value(request_t *request, bool is_known, const char *tag, uint64_t expires_ms, cake_hlc_t stamp);
void kv_begin_write(request_t *request);
void kv_begin_delete(request_t *request);
void kv_take_body(request_t *request, const char *data, size_t *len);
httpd_next_t kv_change(request_t *request); /* PUT, POST and DELETE */
httpd_next_t kv_get(request_t *request);
void kv_begin_expire(request_t *request);
httpd_next_t kv_expire(request_t *request);
httpd_next_t kv_drop(request_t *request);
httpd_next_t list_documents(request_t *request); /* or fields, or members */
httpd_next_t list_unlisted(request_t *request);  /* how many keys listings leave something out of */
httpd_next_t list_elements(request_t *request);  /* maps and so on, or all that they hold */
/* Of maps and sets: as cake_store_write_async and the like, for one document, with the request as argument. */
int collection_write(request_t *request, const cake_edit_t *edit, const cake_write_options_t *options);
int collection_get(request_t *request);
int collection_expire(request_t *request, const cake_write_options_t *options);
int collection_scan(request_t *request, const cake_scan_t *range, cake_doc_fn fn, void *arg);
int collection_clear(request_t *request);
httpd_next_t sorted_list(request_t *request);
httpd_next_t list_items(request_t *request);
/* The types of the request's keyspace, until counters_end. CAKE_EBUSY: too many others are in use. */
int counters_hold(request_t *request, cake_types_t **out);
void counters_begin(request_t *request);
httpd_next_t counters_finish(request_t *request);
/* Returns whether the request's documents are Redis strings, whose value is the sum of a document and a counter. */
bool counters_extend_documents(const request_t *request);
/* Adds the counter of a Redis string to the document of the answer. */
int counters_add_to_document(request_t *request);
/* Starts a write of documents that also deletes the counters of Redis strings. The result goes to request_done. The
 * event loop thread must not call this function for Redis strings. */
int counters_write_documents(request_t *request, const cake_edit_t *edits, size_t count,
                             const cake_write_options_t *options);
void counters_end(request_t *request);
void counters_close(http_t *http);           /* before the store closes, with nobody inside */
void counters_free(http_t *http);            /* after the last request */
void register_begin_get(request_t *request); /* or of a lock */
void register_begin_change(request_t *request);
void lock_begin_change(request_t *request);
httpd_next_t register_finish(request_t *request); /* of all three */
httpd_next_t acceptors_get(request_t *request);
httpd_next_t acceptors_change(request_t *request);
httpd_next_t acceptors_rescue(request_t *request);
void acceptors_begin(request_t *request);                    /* refuses it if this node has no registers */
json_t *acceptors_json(const cake_registers_state_t *state); /* NULL: out of memory */
void bulk_begin(request_t *request);
void bulk_body(request_t *request, const char *data, size_t *len);
httpd_next_t bulk_finish(request_t *request);
void bulk_end(request_t *request);
httpd_next_t info_keyspaces(request_t *request);
httpd_next_t info_members(request_t *request);
httpd_next_t info_status(request_t *request);
httpd_next_t info_health(request_t *request);
#define JOB_LACKS_THREAD "this node lacks the memory or a thread for the request; try again later"
/* Suspends the request, and gives it a thread of its own, which has to call http_leave and then to resume it. False:
 * there is none, and finish runs again, with an error. */
bool job_start(request_t *request, void *(*run)(void *request));
httpd_next_t job_verify(request_t *request);
void job_verify_end(request_t *request);
httpd_next_t job_forget(request_t *request);
httpd_next_t watch_keyspace(request_t *request);
httpd_next_t watch_cluster(request_t *request);

json_t *info_status_json(http_t *http); /* NULL: out of memory, or the server is stopping */
void watch_tick(http_t *http);          /* once a second, without the lock */
void watch_renew_users(http_t *http);   /* with the lock, when http->users are others */
void watch_end_all(http_t *http);
void watch_end_streams(http_t *http);

#endif
