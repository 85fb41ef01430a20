/* datacake/env.h: environments, the seam between a node and what it runs on. Every clock, timer, random number, socket,
 * thread and byte of heap that a node uses comes through one, so the same code runs on a machine (<datacake/uv.h>) and
 * in the simulator (<datacake/sim.h>). Most programs need nothing here but cake_tls_config_t.
 *
 * Rules for all calls
 *   - An environment has one loop. Every callback runs on it, one at a time, and may call anything here.
 *   - Only the loop thread may make a call, unless its line says "any thread".
 *   - No callback runs inside the call that asked for it; it comes in a later step of the loop.
 *   - Calls that return void cannot fail.
 *   - Closing takes a while: the object may still call back until its closed callback has run, which is the last.
 *   - What a caller owns (cake_timer_t, cake_post_t, cake_work_t, cake_deferred_t, buffers of a write) must stay at its
 *     address until the callback that ends it has come. */
#ifndef DATACAKE_ENV_H
#define DATACAKE_ENV_H

#include <datacake/base.h>

#ifdef __cplusplus
extern "C" {
#endif

typedef struct cake_env cake_env_t;
typedef struct cake_stream cake_stream_t;
typedef struct cake_listener cake_listener_t;
typedef struct cake_datagram cake_datagram_t;
typedef struct cake_resolve cake_resolve_t;
typedef struct cake_lane cake_lane_t;
typedef struct cake_tls cake_tls_t;

typedef void (*cake_event_fn)(void *arg);

#define CAKE_NS_PER_MS UINT64_C(1000000)
#define CAKE_NEVER     UINT64_MAX

/* ---- timers: caller-owned; equal deadlines fire in the order of arming ----------------------------------------------
 * Initialise with CAKE_TIMER_INIT(fn, arg), deferred calls with CAKE_DEFERRED_INIT. One shot: arm again inside fn to
 * repeat. */
typedef struct cake_timer {
    void *node[3]; /* the environment's */
    uint64_t deadline_ns, sequence;
    bool is_armed;
    cake_event_fn fn;
    void *arg;
} cake_timer_t;

static inline cake_timer_t cake__timer(cake_event_fn fn, void *arg)
{
    cake_timer_t timer = {{NULL, NULL, NULL}, 0, 0, false, fn, arg};
    return timer;
}
#define CAKE_TIMER_INIT(fn_, arg_) cake__timer(fn_, arg_)

/* ---- deferred: runs once at the end of the current step of the loop, before it sleeps or takes the next event ---- */
typedef struct cake_deferred {
    struct cake_deferred *next;
    bool is_queued;
    cake_event_fn fn;
    void *arg;
} cake_deferred_t;

static inline cake_deferred_t cake__deferred(cake_event_fn fn, void *arg)
{
    cake_deferred_t deferred = {NULL, false, fn, arg};
    return deferred;
}
#define CAKE_DEFERRED_INIT(fn_, arg_) cake__deferred(fn_, arg_)

/* ---- posts: how other threads reach the loop; they run in the order of posting ----------------------------------- */
typedef struct cake_post {
    struct cake_post *next;
    cake_event_fn fn;
    void *arg;
} cake_post_t;

/* ---- work: run() on the lane's thread, one after another in order; then done() on the loop ----------------------- */
typedef struct cake_work {
    struct cake_work *next;
    cake_event_fn run, done;
    void *arg;
} cake_work_t;

/* ---- gates: how an application thread waits for the loop ------------------------------------------------------------
 * A gate is opened once, from any thread. The environment's close waits until all gates are destroyed. */
typedef struct cake_gate {
    uint64_t opaque[16];
} cake_gate_t;

/* ---- streams --------------------------------------------------------------------------------------------------------
 * Connected byte streams with one reader and one write under way. All handlers get the arg given with them.
 *   on_connect   only for streams of `connect`: once, before anything else; 0, CAKE_ECONNECTION or CAKE_ETIMEDOUT
 *   on_buffer    where the next bytes go: *data and its size; size 0 stops reading until read_resume
 *   on_read      > 0: so many bytes were put into that buffer; 0: the peer sent its end; < 0: the stream broke
 *   on_written   the write under way ended: 0, or the stream broke. Its buffers are the caller's again.
 *   on_closed    the last callback; the buffers of a write under way are the caller's again, the stream is gone */
typedef struct cake_stream_handlers {
    void (*on_connect)(void *arg, int err);
    void (*on_buffer)(void *arg, void **data, size_t *size);
    void (*on_read)(void *arg, void *data, intptr_t len);
    void (*on_written)(void *arg, int err);
    void (*on_closed)(void *arg);
} cake_stream_handlers_t;

/* An incoming stream: call stream_start or stream_close on it before the next step of the loop. */
typedef void (*cake_accept_fn)(void *arg, cake_stream_t *stream);
typedef void (*cake_datagram_fn)(void *arg, const cake_addr_t *from, const void *data, size_t len);
/* addrs is valid for the call. CAKE_ENOTFOUND: the name has none; CAKE_ECONNECTION: no name server could say. */
typedef void (*cake_resolve_fn)(void *arg, int err, const cake_addr_t *addrs, size_t count);

#define CAKE_STREAM_IOV_MAX 64     /* slices per write */
#define CAKE_DATAGRAM_MAX   65507u /* bytes */
#define CAKE_UNIX_PATH_MAX  107u   /* bytes in the path of a Unix socket, without the terminator */

#define CAKE_TLS_OTHER_KEYS_MAX 7u

/* ---- TLS: one of the two kinds ----------------------------------------------------------------------------------- */
typedef struct cake_tls_config {
    /* The first kind: certificates, in PEM files. */
    const char *cert_file, *key_file; /* our certificate, then those between it and its authority; and its key */
    const char *ca_file;              /* the authority that has signed the peers' certificates; both sides show one */
    const char *peer_name;            /* the name or IP that a server's certificate must have; NULL: any */
    /* The second kind: a secret that all members know. */
    const void *cluster_key; /* 16 bytes or more */
    size_t cluster_key_len;
    const cake_slice_t *other_keys; /* taken from peers that connect, never offered: for a change of keys */
    size_t other_key_count;         /* at most CAKE_TLS_OTHER_KEYS_MAX */
} cake_tls_config_t;

/* What an environment implements. Versioned; it only grows, at the end. */
typedef struct cake_env_ops {
    uint32_t version;

    uint64_t (*now_ns)(cake_env_t *env);                    /* monotonic, sleep included; any thread */
    uint64_t (*wall_ms)(cake_env_t *env);                   /* Unix time; may jump; any thread */
    void (*random)(cake_env_t *env, void *out, size_t len); /* fit for keys and nonces; any thread */

    void (*timer_arm)(cake_env_t *env, cake_timer_t *timer, uint64_t deadline_ns); /* moves an armed one */
    void (*timer_cancel)(cake_env_t *env, cake_timer_t *timer);                    /* fn will not run; idempotent */
    void (*defer)(cake_env_t *env, cake_deferred_t *deferred); /* does nothing if it is queued already */
    void (*defer_cancel)(cake_env_t *env, cake_deferred_t *deferred);
    void (*post)(cake_env_t *env, cake_post_t *post); /* any thread */
    bool (*on_loop)(cake_env_t *env);                 /* any thread: is this the loop thread? */

    void (*gate_init)(cake_env_t *env, cake_gate_t *gate); /* any thread, as all of gate_ */
    void (*gate_wait)(cake_env_t *env, cake_gate_t *gate); /* never on the loop */
    void (*gate_open)(cake_env_t *env, cake_gate_t *gate); /* the waiter may free the gate at once */
    void (*gate_destroy)(cake_env_t *env, cake_gate_t *gate);

    int (*lane_open)(cake_env_t *env, const char *name, cake_lane_t **lane);
    void (*lane_submit)(cake_lane_t *lane, cake_work_t *work);
    void (*lane_close)(cake_lane_t *lane, cake_event_fn closed, void *arg); /* after all submitted work is done */

    /* Port 0 takes a free one. CAKE_EADDRINUSE, CAKE_EINVAL (no such local address), CAKE_ENOMEM. */
    int (*listen)(cake_env_t *env, const cake_addr_t *addr, cake_accept_fn accept, void *arg, cake_listener_t **out);
    void (*listener_addr)(cake_listener_t *listener, cake_addr_t *out);
    void (*listener_close)(cake_listener_t *listener, cake_event_fn closed, void *arg);

    int (*connect)(cake_env_t *env, const cake_addr_t *addr, const cake_stream_handlers_t *handlers, void *arg,
                   cake_stream_t **out); /* reads from the start once connected */
    void (*stream_start)(cake_stream_t *stream, const cake_stream_handlers_t *handlers, void *arg);
    void (*stream_peer)(cake_stream_t *stream, cake_addr_t *out);
    int (*stream_write)(cake_stream_t *stream, const cake_slice_t *iov,
                        size_t count);           /* CAKE_EBUSY: one is under way */
    void (*stream_pause)(cake_stream_t *stream); /* no on_read from the next step on */
    void (*stream_resume)(cake_stream_t *stream);
    void (*stream_shutdown)(cake_stream_t *stream); /* sends our end once the write under way is out */
    void (*stream_close)(cake_stream_t *stream);    /* idempotent; only on_closed follows */

    int (*datagram_open)(cake_env_t *env, const cake_addr_t *addr, cake_datagram_fn fn, void *arg,
                         cake_datagram_t **out);
    void (*datagram_addr)(cake_datagram_t *socket, cake_addr_t *out);
    void (*datagram_send)(cake_datagram_t *socket, const cake_addr_t *to, const void *data, size_t len); /* copied */
    void (*datagram_close)(cake_datagram_t *socket, cake_event_fn closed, void *arg);

    int (*resolve)(cake_env_t *env, const char *host_port, cake_resolve_fn fn, void *arg, cake_resolve_t **out);
    void (*resolve_cancel)(cake_resolve_t *resolve); /* fn will not run */

    void (*close)(cake_env_t *env); /* frees it; everything opened in it must be closed; not on the loop */

    /* Version 2: TLS 1.3 below streams. All four are NULL in an environment without TLS.
     * tls_open: any thread; CAKE_EINVAL (neither or both kinds), CAKE_ENOTFOUND or CAKE_EPARSE (files), CAKE_ENOMEM.
     * tls_close: streams that use it go on.
     * stream_secure: to be called right after connect, or between accept and stream_start; on_connect then comes after
     * the handshake.
     * stream_reason: why the handshake or the encryption failed, for people, or NULL. Lives as long as the stream. */
    int (*tls_open)(cake_env_t *env, const cake_tls_config_t *config, cake_tls_t **out);
    void (*tls_close)(cake_tls_t *tls);
    int (*stream_secure)(cake_stream_t *stream, cake_tls_t *tls);
    const char *(*stream_reason)(cake_stream_t *stream);

    /* Version 3: whether written bytes still wait for the peer's machine; *taken: how many it has taken so far. */
    bool (*stream_taken)(cake_stream_t *stream, uint64_t *taken);

    /* Version 4: lane_submit for other threads than the loop's. It returns once run() is over. run() may be called on
     * the caller's thread, and before work that already waits, but never beside other work of the lane. done() still
     * comes in the order of run(). The lane must stay open until then. */
    void (*lane_run)(cake_lane_t *lane, cake_work_t *work);

    /* Version 5: gives a flag that is false in processes that were forked from the one with the loop: nothing runs
     * there, and whoever waited would wait for ever. It lives as long as the environment. NULL: it can't tell. */
    const bool *(*is_here)(cake_env_t *env);

    /* Version 6: as tls_open, for a third kind: only the server shows a certificate, and its clients may speak any
     * protocol. For accepted streams. NULL in an environment without TLS. */
    int (*tls_open_public)(cake_env_t *env, const char *cert_file, const char *key_file, cake_tls_t **out);

    /* Version 7: starts `count` I/O threads, which do the reads, writes and TLS of the streams that the listener
     * accepts from now on. All callbacks still run on the loop. The threads exit when the listener and its streams are
     * closed. Call it at most once for a listener. Returns 0, CAKE_ENOMEM, or CAKE_EINTERNAL if a thread cannot be
     * started. This member is NULL in an environment without I/O threads. */
    int (*listener_offload)(cake_listener_t *listener, unsigned count);

    /* Version 8: listens on a Unix socket, whose file gets the permission bits `mode`. If mode is 0, the umask decides.
     * The function replaces a socket on which no process listens, and listener_close removes the file. The listener and
     * the peers of its streams have the address family 0. If `sibling` is not NULL, the new listener shares the I/O
     * threads of that listener. This member is NULL in an environment without Unix sockets. The errors are:
     *   CAKE_EADDRINUSE  A process listens on the path, or may do so.
     *   CAKE_EINVAL      The path is empty, is longer than CAKE_UNIX_PATH_MAX, or names a file that is not a socket.
     *   CAKE_EIO         The file cannot be created, for example because its directory is missing.
     *   CAKE_ENOMEM, or CAKE_EBUSY if the process has no file descriptor left. */
    int (*listen_unix)(cake_env_t *env, const char *path, unsigned mode, cake_listener_t *sibling,
                       cake_accept_fn accept, void *arg, cake_listener_t **out);

    /* Version 9: returns the number of cores that the process may use, which includes a limit by a CPU quota. Any
     * thread may call it. */
    unsigned (*usable_cores)(cake_env_t *env);

    /* Version 10: works like listener_offload for one or more listeners, which share the threads. A new stream stays on
     * the loop if fewer than `loop_streams` of their streams are open there. This member is NULL in an environment
     * without I/O threads. */
    int (*listeners_offload)(cake_listener_t *const *listeners, size_t listener_count, unsigned thread_count,
                             unsigned loop_streams);
    /* Returns the CPU time that the loop's thread has used. Any thread may call it. This member may be NULL. */
    uint64_t (*loop_cpu_ns)(cake_env_t *env);
} cake_env_ops_t;

/* Implementations begin with this. */
struct cake_env {
    const cake_env_ops_t *ops;
    cake_alloc_t alloc; /* of everything that a node allocates */
    cake_log_t log;
};

/* Whoever is given an environment borrows it. It must outlive everything that runs in it. */

#ifdef __cplusplus
}
#endif
#endif
