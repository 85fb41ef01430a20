/* rpc: what other layers use besides <datacake/rpc.h>: closing without waiting, a TLS context for many channels, and
 * the default environment. Functions are for the loop thread unless they say otherwise.
 *
 *   h2/                        an HTTP/2 session: bytes in, events out; commands in, bytes out. No sockets, no calls
 *   conn                       one connection: connects a stream with a session, and writes once per turn of the loop
 *   server, service, answer    accepting connections; services; the calls that are being answered
 *   work                       handlers that may block, and their threads
 *   channel, call              connecting; the calls that are being made
 *   headers, buffers           headers as text; blocks and chunks of bytes
 *   slab, spare                allocators that keep blocks for reuse: of one thread, and of all */
#ifndef CAKE_RPC_RPC_H
#define CAKE_RPC_RPC_H

#include <datacake/rpc.h>

#define CAKE__MESSAGE_MAX   1000u      /* bytes of an error's text */
#define CAKE__STREAM_BUFFER (1u << 20) /* bytes that wait to be sent on a stream; then writing returns CAKE_EBUSY */

/* Like cake_rpc_close and cake_channel_close, but they do not wait: closed(arg) is called once everything is closed and
 * freed, never inside the call. CAKE_EINVAL: the server or channel owns its environment. Any thread. */
int cake__rpc_server_close(cake_rpc_server_t *server, cake_event_fn closed, void *arg);
int cake__channel_close(cake_channel_t *channel, cake_event_fn closed, void *arg);

/* As cake_rpc_add_service. ends_first: cake__rpc_server_rest ends its calls. */
int cake__rpc_server_add(cake_rpc_server_t *server, const cake_rpc_service_t *service, bool ends_first);
/* Such services take no more calls (CAKE_EUNAVAILABLE). Running ones are cut after drain_ms, but each has to be
 * answered: cut(arg), which may be NULL, is to end what their handlers wait for, and is called again while any is left.
 * True: there are none. False: rested(arg) is called after the last one. */
bool cake__rpc_server_rest(cake_rpc_server_t *server, cake_event_fn cut, cake_event_fn rested, void *arg);

/* As cake_rpc_remove_service on the loop thread, but for another thread that waits at the gate. */
int cake__rpc_server_remove(cake_rpc_server_t *server, const char *name, cake_gate_t *gate);

/* Closes a server or channel, its owner, and waits. begin(owner) starts closing on the loop; the end is told by
 * *closed(*closed_arg), which this function sets. Then closes the environment if owns_env. CAKE_EDEADLK: called on the
 * loop. */
int cake__close_and_wait(cake_env_t *env, bool owns_env, int (*begin)(void *owner), void *owner, cake_event_fn *closed,
                         void **closed_arg);

/* Ends all calls under way with CAKE_ECONNECTION, and the connections. The channel can still be used: its next call
 * connects again. */
void cake__channel_reset(cake_channel_t *channel);
/* The same, and the next call connects to another address. CAKE_ENOMEM: nothing has changed. */
int cake__channel_move(cake_channel_t *channel, const char *address);

/* Has new connections use a TLS context that the caller shares among channels and servers, instead of one by `tls` in
 * the configuration; not together with reload_tls. The caller keeps tls open until they are closed, or until it has
 * lent them another one. The first time, lend before the channel's first call, or in the same step of the loop in which
 * the server began to listen. */
void cake__channel_lend_tls(cake_channel_t *channel, cake_tls_t *tls);
void cake__rpc_server_lend_tls(cake_rpc_server_t *server, cake_tls_t *tls);

#define CAKE__FENCE_BYTES 64u

/* A fence keeps the calls of different clusters apart. Channels send its UUID, and a server asks `admits` about each
 * call that has another one. A call without a UUID is accepted. The owner keeps the fence until they are closed. */
typedef struct cake__rpc_fence {
    char header[CAKE__FENCE_BYTES];
    size_t header_len; /* This is 0 while there is no UUID. */
    cake_slice_t uuid;
    bool (*admits)(void *arg, cake_slice_t path, cake_slice_t uuid);
    void *arg;
} cake__rpc_fence_t;

void cake__rpc_fence_set(cake__rpc_fence_t *fence, const char *uuid); /* uuid may be NULL. */
void cake__channel_set_fence(cake_channel_t *channel, const cake__rpc_fence_t *fence);
void cake__rpc_server_set_fence(cake_rpc_server_t *server, const cake__rpc_fence_t *fence);
/* Closes all connections, and so ends the streams that were admitted under an earlier UUID. */
void cake__rpc_server_disconnect(cake_rpc_server_t *server);

/* Returns false if a call has failed before any connection took its request, so that no server can have seen it. */
bool cake__reply_was_sent(const cake_reply_t *reply);

/* An environment of the real machine, for owners that are given none. Close it with env->ops->close(env). Any thread.
 * CAKE_ENOMEM, CAKE_EINTERNAL. */
int cake__default_env(cake_env_t **env);

/* Makes what servers and channels have in common: an environment if none is given, and a TLS context if one is asked
 * for. Any thread. CAKE_EINVAL: is_sound is false, or the cluster id is no name. CAKE_EUNAVAILABLE: the environment has
 * no TLS. Also returns the errors of cake__default_env and tls_open. */
typedef struct {
    cake_env_t *env;
    cake_tls_t *tls; /* NULL: without */
    bool owns_env;
} cake__setup_t;

int cake__set_up(cake__setup_t *setup, bool is_sound, cake_env_t *env, const char *cluster_id,
                 const cake_tls_config_t *tls); /* after an error there is nothing to undo */
void cake__undo_setup(cake__setup_t *setup);

#endif
