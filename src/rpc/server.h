/* server.h: a server from the inside.
 *
 *   server --- services by name --- their methods by path       a removed service stays until its last call has been
 *                                                               answered
 *      |  \--- connections --- streams of h2 = calls
 *      \------ worker lanes
 *
 * Up to three things need a call: its stream (until on_closed), whoever has to answer it (until the answer has come to
 * the loop), and the lane that runs its handler (until the work is done). The last of them frees it. A connection is
 * freed after its last call, and calls whose stream has closed count, too. */
#ifndef CAKE_RPC_SERVER_H
#define CAKE_RPC_SERVER_H

#include <stdatomic.h>

#include "base/map.h"
#include "rpc/conn.h"
#include "rpc/gather.h"
#include "rpc/headers.h"
#include "rpc/rpc.h"

#define CAKE__LANES_MAX    64u
#define CAKE__PIN_BELOW    2048u /* a body of at least this size is not copied if the receive buffer has all of it */
#define CAKE__DISCARD_MAX  (1u << 20) /* bytes of its body that a refused call may still send */
#define CAKE__TRAILERS_MAX 160u       /* bytes of their text: an error's code and its message */
#define CAKE__CALL_COST    512u       /* counted for each reply that waits to be sent, besides its bytes */
#define CAKE__LEFT_FACTOR  16u /* no new calls if max_streams times this were given up and are not answered yet */

typedef struct cake__method {
    cake_rpc_method_t method;
    struct cake__service *service;
    char *path;
    uint64_t running; /* calls that it has not answered yet */
} cake__method_t;

typedef struct cake__service {
    cake__list_t link; /* in service_list; stays there after the removal */
    char *name;
    void *arg;
    void (*removed)(void *arg);
    cake_event_fn freed; /* See cake__service_on_freed. This member may be NULL. */
    void *freed_arg;
    cake_deferred_t done; /* runs after the removal, when the last call has ended */
    cake_gate_t *gate;    /* of the thread that waits for its removal */
    cake_rpc_server_t *server;
    uint64_t running;
    bool is_removed, ends_first;
    size_t count;
    cake__method_t methods[];
} cake__service_t;

typedef struct cake__server_lane {
    cake_lane_t *lane;
    cake_rpc_server_t *server;
    uint32_t load; /* calls that it has not done */
} cake__server_lane_t;

struct cake_rpc_server {
    cake__conn_kind_t kind; /* first: connections find their server by it */
    cake_env_t *env;
    bool owns_env;
    cake_rpc_hooks_t hooks;
    char *cluster_id;
    const cake__rpc_fence_t *fence; /* This may be NULL. */
    uint16_t node_id;               /* This is 0 unless the server checks addressees (addressee.h). */
    uint32_t worker_lanes, max_blocking, blocking;
    uint64_t drain_ms;
    char address[CAKE_ADDR_TEXT_MAX];
    cake_listener_t *listener;
    bool is_listening; /* until the listener has closed */
    cake__map_t services, paths;
    uint64_t services_version;    /* changes when a service is added or removed */
    const cake__method_t *latest; /* the method of the latest call, which the next one often wants, too; NULL: none */
    cake__list_t service_list, conns;
    cake__server_lane_t lanes[CAKE__LANES_MAX];
    uint32_t lanes_open;
    cake__list_t jobs; /* blocking calls that may not have begun */
    uint64_t calls;    /* alive */
    cake_rpc_server_stats_t stats;
    uint64_t warned_ns; /* when a refused connection was last logged: at most one line a second */

    bool is_closing, has_ended;
    bool is_resting; /* services that end first take no calls */
    cake_event_fn cut, rested;
    void *rested_arg;
    cake_timer_t drain;
    cake_deferred_t step; /* checks whether closing can go on */
    cake_event_fn closed;
    void *closed_arg;
};

struct cake_rpc_call {
    cake__h2_stream_t stream; /* first */
    cake_rpc_server_t *server;
    cake__conn_t *conn; /* NULL once its stream is closed */
    cake__conn_t *from; /* the same, for as long as the call lives */
    cake__service_t *service;
    const cake_rpc_method_t *method;
    const cake__method_t *found; /* the method when the headers came; valid for found_version of the services */
    uint64_t found_version;
    bool is_told;             /* on_closed is running, and needs the call */
    bool is_held, is_working; /* somebody has to answer it; a lane runs its handler. conn != NULL: it has a stream */
    bool has_head, is_dispatched, is_answered, has_begun_reply;
    int head_err;         /* the first thing wrong with the headers */
    const char *head_why; /* NULL: the code's text */
    size_t discarded;     /* bytes of its body that came after it was refused */
    uint64_t coming_ns;   /* the first tick that found its request incomplete; 0: none yet */
    cake__pace_t taking;  /* how fast the peer takes its reply */
    atomic_bool is_canceled;
    uint64_t deadline_ns, queued;
    size_t path_len;
    cake__headers_t headers, reply_headers;

    cake__gather_t in;
    cake__block_t *pinned; /* the receive buffer that has the body; NULL: it was copied */
    size_t held_bytes;     /* its part of from->input_bytes */

    int reply_err; /* of an answer that is on its way to the loop */
    cake__chunk_t *reply;
    cake_event_fn released; /* of a borrowed reply */
    void *released_arg;
    bool is_lent; /* that is not released yet. Set by workers, so it does not stand beside what the loop reads then */
    const cake_stream_events_t *events; /* of a stream */
    void *events_arg;
    cake_deferred_t writable;
    bool wants_writable, is_end_told;

    /* not cleared at the start */
    cake_addr_t peer;
    cake_post_t post;
    cake_stream_events_t events_copy;
    char trailers[CAKE__TRAILERS_MAX];
    char path[CAKE__RPC_PATH_MAX];
    uint8_t small[CAKE__SMALL_BODY];
};

static inline cake_rpc_server_t *cake__server_of(cake__conn_t *conn)
{
    return CAKE_CONTAINER_OF(conn->kind, cake_rpc_server_t, kind);
}

/* service.c, on the loop */
int cake__service_add(cake_rpc_server_t *server, const cake_rpc_service_t *service, bool ends_first);
bool cake__services_rest(cake_rpc_server_t *server); /* whether those that end first have no calls */
int cake__service_remove(cake_rpc_server_t *server, const char *name, cake_gate_t *gate);
void cake__service_hold(const cake__method_t *method); /* a call of this method begins */
void cake__service_release(cake__service_t *service, const cake_rpc_method_t *method); /* and has ended */
void cake__services_say_running(const cake_rpc_server_t *server);                      /* in the log */
const cake__method_t *cake__service_find(cake_rpc_server_t *server, cake_slice_t path);
void cake__services_clear(cake_rpc_server_t *server); /* removes all; each is freed later, after its last call */

/* answer.c: calls */
extern const cake__h2_events_t cake__server_events;
uint8_t *cake__answer_body_room(cake__h2_stream_t *stream, size_t least, size_t *size);
void cake__answer_tick(cake__conn_t *conn, uint64_t now_ns);
void cake__answer_cut(cake__conn_t *conn); /* calls of services that end first */

/* work.c: has a worker run(call), and calls done(call) on the loop afterwards. CAKE_EBUSY: too many; CAKE_ENOMEM. */
int cake__work_begin(cake_rpc_call_t *call, cake_event_fn run, cake_event_fn done);

/* server.c */
void cake__server_step(cake_rpc_server_t *server); /* something has ended: perhaps closing can go on */

#endif
