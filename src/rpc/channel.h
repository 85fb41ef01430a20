/* channel.h: a channel from the inside.
 *
 *      calls --waiting--> connection (current) --> server
 *                         connections that have a GOAWAY keep their calls
 *
 *      IDLE --a call--> RESOLVING --> CONNECTING --> READY --lost--> IDLE
 *        ^                  \------------\--failed--> BACKOFF --time--> IDLE     also when lost before any reply
 *
 * A call is NEW until it comes to the loop. Then it is WAITING if no connection has room, and ACTIVE when it is a
 * stream of one. It becomes OVER once: its result is fixed, and done runs at the end of that step of the loop.
 *
 * References to a call: one of the channel, which done hands over as the reply; one of its stream; one of the handle;
 * one of a cancellation on its way to the loop. */
#ifndef CAKE_RPC_CHANNEL_H
#define CAKE_RPC_CHANNEL_H

#include <stdatomic.h>

#include "base/heap.h"
#include "rpc/conn.h"
#include "rpc/gather.h"
#include "rpc/headers.h"
#include "rpc/resume.h"
#include "rpc/rpc.h"
#include "rpc/stall.h"

#define CAKE__REFUSED_MS 20u /* a peer that refuses a call unprocessed gets none for so long, then this one again */
#define CAKE__ADDRS_MAX  8u  /* of one name */

typedef enum cake__channel_state {
    CAKE__CHANNEL_IDLE,
    CAKE__CHANNEL_RESOLVING,
    CAKE__CHANNEL_CONNECTING,
    CAKE__CHANNEL_READY,
    CAKE__CHANNEL_BACKOFF
} cake__channel_state_t;

/* An address as text. What a channel had before it was moved stays, since other threads may be reading it, and is used
 * again if the channel comes back to it. */
typedef struct cake__channel_address {
    struct cake__channel_address *next;
    char text[];
} cake__channel_address_t;

struct cake_channel {
    cake__conn_kind_t kind;
    cake_env_t *env;
    bool owns_env;
    cake_rpc_hooks_t hooks;
    cake__channel_address_t *addresses;               /* all that it has had */
    _Atomic(const cake__channel_address_t *) address; /* the one that it has */
    cake__headers_t authority, cluster;               /* headers that all calls have */
    const cake__rpc_fence_t *fence;                   /* This may be NULL. */
    cake__header_text_t timeout_text;
    cake_slice_t timeout_header; /* in timeout_text, made for the latest call; most calls have the same */
    uint64_t timeout_header_ms;
    uint64_t connect_timeout_ms, timeout_ms, backoff_min_ms, backoff_max_ms;
    uint32_t max_waiting;

    cake__channel_state_t state;
    atomic_bool is_connected;
    bool has_settings; /* the peer of the current connection has answered in HTTP/2 */
    cake_resolve_t *resolve;
    cake_addr_t addrs[CAKE__ADDRS_MAX];
    size_t addr_count, addr_next;
    bool has_addrs; /* they were found only after the attempt that asked had given up: the next one has them */
    cake__conn_t *current;
    cake__list_t conns;
    char why[200];              /* why the latest attempt to connect failed; "": unknown */
    uint32_t attempts;          /* to connect since the latest reply: what the back-off grows with */
    uint64_t connect_until_ns;  /* time-out of connecting, over all addresses */
    cake_timer_t connect_timer; /* time-out of one attempt, or end of the back-off */

    uint64_t peer_heard_ns;    /* This is when the last datagram of the peer arrived (resume.h). */
    uint64_t peer_returned_ns; /* This is when the last outage of those datagrams ended. */
    cake_timer_t resume_timer; /* This timer drives the check for a stuck connection that follows an outage. */
    cake__resume_check_t resume;

    cake__list_t calls;   /* all that are not OVER */
    cake__list_t waiting; /* those of them that no connection has taken */
    cake__list_t ended;   /* OVER, but done has not run yet */
    uint32_t waiting_count;
    cake__heap_t deadlines;
    cake_timer_t deadline_timer;
    cake_deferred_t tell; /* runs done of the calls in `ended` */
    bool is_telling;
    uint64_t told_ns;     /* start of all calls that are made while is_telling, so the clock is read once; 0: not yet */
    cake_deferred_t pump; /* connects, and gives waiting calls to the connection */
    cake_timer_t refused; /* armed: the peer has refused a call, and gets none for now */

    bool is_closing;
    cake_event_fn closed;
    void *closed_arg;
};

typedef enum cake__call_state {
    CAKE__CALL_NEW,
    CAKE__CALL_WAITING,
    CAKE__CALL_ACTIVE,
    CAKE__CALL_OVER
} cake__call_state_t;

/* With its path and 64 bytes of a body it takes no more than 1032 bytes: glibc's malloc is slower beyond that. */
struct cake_call {
    cake__h2_stream_t stream; /* first; in use while conn != NULL */
    cake__list_t link;        /* in channel->calls, then in ended */
    cake__list_t wait_link;
    cake__heap_node_t heap;
    cake_channel_t *channel; /* not to be touched once is_over */
    cake_env_t *env;
    cake_alloc_t alloc; /* replies may outlive the environment */
    cake__conn_t *conn;
    atomic_uint refs;
    atomic_bool is_over, is_cancel_posted;
    cake__call_state_t state;
    uint64_t timeout_ms, deadline_ns;
    uint64_t look_ns; /* when its time-outs are looked at next: the key in `deadlines` */
    cake__stall_t stall;
    cake_slice_t path; /* as the text of a header; in tail[] */
    cake__headers_t headers;
    cake_slice_t short_body; /* of a unary call; in tail[], too, in case the call is sent again */
    cake__chunk_t *request;  /* a long or borrowed body instead */
    cake_reply_fn done;
    void *arg;
    bool is_in_heap, is_streaming, wants_writable, is_finished;

    int err; /* from here on: the reply */
    bool has_head;
    bool was_sent; /* The request has been given to a connection. */
    int status;
    int remote_err;
    cake__headers_t reply_headers;
    cake__gather_t in;
    char *message;

    /* not cleared at the start */
    cake_stream_events_t events; /* of a stream, like `writable` */
    cake_deferred_t writable;
    cake_post_t cancel_post;
    union {
        cake_post_t post; /* brings the call to the loop */
        uint8_t small[CAKE__SMALL_BODY];
    };
    char tail[];
};

_Static_assert(sizeof(cake_call_t) <= 944, "see above");

struct cake_reply {
    cake_call_t call;
};

/* call.c */
extern const cake__h2_events_t cake__channel_events;
uint8_t *cake__call_body_room(cake__h2_stream_t *stream, size_t least, size_t *size);
bool cake__call_is_before(const cake__heap_node_t *a, const cake__heap_node_t *b);
void cake__call_over(cake_call_t *call, int err, const char *message);          /* no effect if it is OVER already */
void cake__call_tell(cake_call_t *call);                                        /* runs done */
void cake__call_submit(cake_call_t *call, cake__conn_t *conn, uint64_t now_ns); /* after an error it is OVER */

/* stall.c: for a call with stall.limit_ns */
void cake__stall_begin(cake_call_t *call, uint64_t now_ns);
uint64_t cake__stall_look(cake_call_t *call, uint64_t now_ns); /* when to look again; not after now_ns: it is late */
bool cake__stall_refused(cake_call_t *call, uint64_t now_ns);  /* once more; true: that has lasted for too long */

/* channel.c */
void cake__channel_pump(cake_channel_t *channel); /* calls wait, or a connection has room again */
void cake__channel_deadline(cake_channel_t *channel, cake_call_t *call);
void cake__channel_begin(cake_channel_t *channel, cake_call_t *call, uint64_t now_ns); /* for a new call */
void cake__channel_wait(cake_channel_t *channel, cake_call_t *call, bool is_first);
/* Starts a connection, and adds it to the channel's list of connections. After an error, *out is unchanged. */
int cake__channel_connect(cake_channel_t *channel, const cake_addr_t *addr, cake__conn_t **out);
/* Abandons the current connection, attempt or backoff. Calls that are still waiting use the next connection. */
void cake__channel_reconnect(cake_channel_t *channel);
void cake__channel_settings(cake__conn_t *conn);
void cake__channel_goaway(cake__conn_t *conn);
void cake__channel_replied(cake__conn_t *conn);
void cake__channel_call_left(cake__conn_t *conn); /* one of its streams has closed */

static inline cake_channel_t *cake__channel_of(cake__conn_t *conn)
{
    return CAKE_CONTAINER_OF(conn->kind, cake_channel_t, kind);
}

#endif
