/* offload.h: streams whose sockets belong to I/O threads. Only the loop thread calls these functions. */
#ifndef CAKE_UV_OFFLOAD_H
#define CAKE_UV_OFFLOAD_H

#include "uv/stream.h"

typedef struct cake__io_threads cake__io_threads_t;

/* Starts the threads, which leave up to `loop_streams` open streams to the loop. Returns 0, CAKE_ENOMEM or
 * CAKE_EINTERNAL. */
int cake__io_threads_open(cake__uvenv_t *env, unsigned count, unsigned loop_streams, cake__io_threads_t **out);

/* Adds a reference, and returns pool, which may be NULL. */
cake__io_threads_t *cake__io_threads_retain(cake__io_threads_t *pool);

/* Gives up a reference. The threads exit once their streams are closed too. pool may be NULL. */
void cake__io_threads_release(cake__io_threads_t *pool);

/* Returns a stream that owns the connected socket, which is a proxy unless the stream stays on the loop. Without
 * memory, the function closes the socket and returns NULL. */
cake_stream_t *cake__offload_adopt(cake__io_threads_t *pool, int socket);
/* Notes that a stream that had stayed on the loop is closed. pool may be NULL. */
void cake__io_threads_end_loop_stream(cake__io_threads_t *pool);

/* These functions pass a call on to the I/O thread. The caller has checked the call and updated the proxy's flags. */
void cake__offload_secure(cake_stream_t *proxy, cake_tls_t *context);
void cake__offload_start(cake_stream_t *proxy);
void cake__offload_resume(cake_stream_t *proxy);
void cake__offload_write(cake_stream_t *proxy, const cake_slice_t *iov, size_t count);
void cake__offload_shutdown(cake_stream_t *proxy);
void cake__offload_close(cake_stream_t *proxy);

/* Returns the I/O thread's previous report and requests the next one, because the loop must not wait. */
bool cake__offload_taken(cake_stream_t *proxy, uint64_t *taken);
const char *cake__offload_reason(cake_stream_t *proxy);

#endif
