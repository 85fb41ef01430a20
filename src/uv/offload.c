/* Offloaded streams: I/O threads do the system calls and the TLS of a listener's streams.
 *
 * Each I/O thread is an environment of its own, in which the socket is an ordinary stream. The application has a proxy
 * of that stream on the loop. The two sides share no lock. They exchange these messages, which arrive in order:
 *
 *      loop                   I/O thread
 *      open      ------>
 *                <------      received    The I/O thread reads no more until the application has consumed the input.
 *      consumed  ------>
 *                <------      ended       The peer has sent its end, or the stream has broken.
 *      write     ------>                  The message refers to the application's buffers, which are not copied.
 *                <------      written
 *      inspect   ------>
 *                <------      inspected   The message says how much output the peer has received.
 *      shutdown  ------>
 *      close     ------>                  This is the last message to the I/O thread.
 *                <------      closed      This is the last message to the loop, which then frees the stream.
 *
 * Every message is part of its stream and is in flight at most once. So sending cannot fail, and the queues are bounded
 * by the number of streams. An outbox collects the messages of a turn, and wakes the other thread once for all. */
#include "uv/offload.h"

#include <unistd.h>

#include "env/env.h"

#define INPUT_MAX 65536u /* An I/O thread reads at most this many bytes ahead of the application. */

typedef struct {
    cake__uvenv_t *env;
    size_t stream_count; /* The loop owns this member and the next. */
    cake__outbox_t to_thread;
    uint8_t input[INPUT_MAX]; /* The I/O thread owns this member and the next. All of its streams read into `input`. */
    cake__outbox_t to_loop;
} io_thread_t;

struct cake__io_threads {
    cake__uvenv_t *env;
    size_t refs;          /* Each listener and each stream holds a reference. */
    unsigned loop_places; /* This many further streams may stay on the loop. */
    unsigned count;
    io_thread_t threads[];
};

typedef struct {
    uint64_t taken;
    bool is_waiting;
} output_progress_t;

typedef struct {
    cake_stream_t proxy;
    cake__io_threads_t *pool;
    io_thread_t *thread;
    cake_post_t open, consumed, write, inspect, shutdown, close;
    cake_post_t received, ended, written, inspected, closed;

    /* Each of these members belongs to the side that has last received the message in its comment. */
    int socket;      /* open */
    cake_tls_t *tls; /* open */
    uint8_t *input;  /* received, consumed */
    size_t input_len;
    int end_err; /* ended */
    const char *end_reason;
    int write_err; /* written */
    size_t slice_count;
    cake_slice_t slices[CAKE_STREAM_IOV_MAX]; /* write, written */
    output_progress_t report;                 /* inspect, inspected */

    /* The loop owns these members. */
    cake__later_t resumed;
    size_t input_left; /* The application has not yet consumed this many bytes at the end of the input. */
    bool is_end_due;
    bool is_inspecting;
    output_progress_t progress;
    const char *reason;

    /* The I/O thread owns these members. */
    cake_stream_t *stream; /* This is NULL if there was no memory for the stream. */
    bool is_input_out;
    bool has_ended;
} offloaded_t;

static offloaded_t *offloaded_of(cake_stream_t *proxy)
{
    return CAKE_CONTAINER_OF(proxy, offloaded_t, proxy);
}

/* ---- on the I/O thread ---- */

static void send_to_loop(offloaded_t *self, cake_post_t *message)
{
    cake__uv_outbox_add(&self->thread->to_loop, message);
}

static void thread_end_input(offloaded_t *self, int err)
{
    self->has_ended = true;
    self->end_err = err;
    self->end_reason = self->stream != NULL ? cake__uv_stream_reason(self->stream) : NULL;
    send_to_loop(self, &self->ended);
}

static void thread_on_buffer(void *arg, void **data, size_t *size)
{
    offloaded_t *self = arg;
    *data = self->thread->input;
    *size = self->is_input_out || self->has_ended ? 0 : INPUT_MAX;
}

/* The input is copied to a block of its exact size, so an idle stream has no buffer. */
static void thread_on_read(void *arg, void *data, intptr_t len)
{
    offloaded_t *self = arg;
    if (self->has_ended)
        return;
    uint8_t *input = len > 0 ? cake__malloc(&self->thread->env->base.alloc, (size_t)len) : NULL;
    if (input == NULL) {
        thread_end_input(self, len > 0 ? CAKE_ENOMEM : (int)len);
        return;
    }
    self->input = memcpy(input, data, (size_t)len);
    self->input_len = (size_t)len;
    self->is_input_out = true;
    send_to_loop(self, &self->received);
}

static void thread_on_written(void *arg, int err)
{
    offloaded_t *self = arg;
    self->write_err = err;
    send_to_loop(self, &self->written);
}

static void thread_on_closed(void *arg)
{
    offloaded_t *self = arg;
    send_to_loop(self, &self->closed);
}

static void thread_open(void *arg)
{
    static const cake_stream_handlers_t handlers = {NULL, thread_on_buffer, thread_on_read, thread_on_written,
                                                    thread_on_closed};
    offloaded_t *self = arg;
    self->stream = cake__uv_adopt(self->thread->env, self->socket);
    if (self->stream != NULL && self->tls != NULL && cake__uv_stream_secure(self->stream, self->tls) != 0) {
        cake__uv_stream_close(self->stream);
        self->stream = NULL;
    }
    cake__tls_close(self->tls);
    if (self->stream != NULL)
        cake__uv_stream_start(self->stream, &handlers, self);
    else
        thread_end_input(self, CAKE_ENOMEM);
}

static void thread_read_more(void *arg)
{
    offloaded_t *self = arg;
    cake__free(&self->thread->env->base.alloc, self->input);
    self->input = NULL;
    self->is_input_out = false;
    cake__uv_stream_resume(self->stream);
}

static void thread_write(void *arg)
{
    offloaded_t *self = arg;
    int err = self->stream != NULL ? cake__uv_stream_write(self->stream, self->slices, self->slice_count) : CAKE_ENOMEM;
    if (err != 0)
        thread_on_written(self, err);
}

static void thread_shutdown(void *arg)
{
    offloaded_t *self = arg;
    if (self->stream != NULL)
        cake__uv_stream_shutdown(self->stream);
}

static void thread_close(void *arg)
{
    offloaded_t *self = arg;
    if (self->stream != NULL)
        cake__uv_stream_close(self->stream);
    else
        thread_on_closed(self);
}

static void thread_inspect(void *arg)
{
    offloaded_t *self = arg;
    if (self->stream != NULL)
        self->report.is_waiting = cake__uv_stream_taken(self->stream, &self->report.taken);
    send_to_loop(self, &self->inspected);
}

/* ---- on the loop ---- */

static void send_to_thread(offloaded_t *self, cake_post_t *message)
{
    cake__uv_outbox_add(&self->thread->to_thread, message);
}

/* Passes the input, and then its end, to the application for as long as the application has a buffer. */
static void proxy_deliver(offloaded_t *self)
{
    cake_stream_t *proxy = &self->proxy;
    while ((self->input_left > 0 || self->is_end_due) && !proxy->is_paused && !proxy->is_closing) {
        void *data = NULL;
        size_t size = 0;
        proxy->handlers.on_buffer(proxy->arg, &data, &size);
        if (size == 0 || proxy->is_closing) {
            proxy->is_paused = true;
            return;
        }
        if (self->input_left == 0) {
            self->is_end_due = false;
            proxy->handlers.on_read(proxy->arg, NULL, self->end_err);
            return;
        }
        size = (size_t)cake__min_u64(size, self->input_left);
        memcpy(data, self->input + self->input_len - self->input_left, size);
        self->input_left -= size;
        if (self->input_left == 0)
            send_to_thread(self, &self->consumed);
        proxy->handlers.on_read(proxy->arg, data, (intptr_t)size);
    }
}

static void proxy_on_received(void *arg)
{
    offloaded_t *self = arg;
    self->input_left = self->input_len;
    proxy_deliver(self);
}

static void proxy_on_ended(void *arg)
{
    offloaded_t *self = arg;
    self->is_end_due = true;
    self->reason = self->end_reason;
    proxy_deliver(self);
}

static void proxy_on_resumed(cake__later_t *later)
{
    proxy_deliver(CAKE_CONTAINER_OF(later, offloaded_t, resumed));
}

static void proxy_on_written(void *arg)
{
    offloaded_t *self = arg;
    self->proxy.is_writing = false;
    if (!self->proxy.is_closing)
        self->proxy.handlers.on_written(self->proxy.arg, self->write_err);
}

static void proxy_on_inspected(void *arg)
{
    offloaded_t *self = arg;
    self->is_inspecting = false;
    self->progress = self->report;
}

static void proxy_on_closed(void *arg)
{
    offloaded_t *self = arg;
    cake__uvenv_t *env = self->proxy.env;
    void (*on_closed)(void *) = self->proxy.handlers.on_closed;
    void *closed_arg = self->proxy.arg;
    cake__list_remove(&self->resumed.node);
    self->thread->stream_count--;
    cake__io_threads_release(self->pool);
    cake__free(&env->base.alloc, self->input);
    cake__free(&env->base.alloc, self);
    env->open_count--;
    env->closing_proxies--;
    if (on_closed != NULL)
        on_closed(closed_arg);
}

static io_thread_t *least_loaded_thread(cake__io_threads_t *pool)
{
    io_thread_t *least = &pool->threads[0];
    for (unsigned i = 1; i < pool->count; i++) {
        if (pool->threads[i].stream_count < least->stream_count)
            least = &pool->threads[i];
    }
    return least;
}

static cake_stream_t *adopt_on_loop(cake__io_threads_t *pool, int socket)
{
    cake_stream_t *stream = cake__uv_adopt(pool->env, socket);
    if (stream != NULL) {
        stream->io_threads = cake__io_threads_retain(pool);
        pool->loop_places--;
    }
    return stream;
}

void cake__io_threads_end_loop_stream(cake__io_threads_t *pool)
{
    if (pool != NULL)
        pool->loop_places++;
    cake__io_threads_release(pool);
}

cake_stream_t *cake__offload_adopt(cake__io_threads_t *pool, int socket)
{
    if (pool->loop_places > 0)
        return adopt_on_loop(pool, socket);
    offloaded_t *self = cake__calloc(&pool->env->base.alloc, 1, sizeof *self);
    if (self == NULL) {
        close(socket);
        return NULL;
    }
    self->proxy = (cake_stream_t){.env = pool->env, .is_connected = true, .is_proxy = true};
    self->pool = pool;
    self->thread = least_loaded_thread(pool);
    self->socket = socket;
    self->open = (cake_post_t){.fn = thread_open, .arg = self};
    self->consumed = (cake_post_t){.fn = thread_read_more, .arg = self};
    self->write = (cake_post_t){.fn = thread_write, .arg = self};
    self->inspect = (cake_post_t){.fn = thread_inspect, .arg = self};
    self->shutdown = (cake_post_t){.fn = thread_shutdown, .arg = self};
    self->close = (cake_post_t){.fn = thread_close, .arg = self};
    self->received = (cake_post_t){.fn = proxy_on_received, .arg = self};
    self->ended = (cake_post_t){.fn = proxy_on_ended, .arg = self};
    self->written = (cake_post_t){.fn = proxy_on_written, .arg = self};
    self->inspected = (cake_post_t){.fn = proxy_on_inspected, .arg = self};
    self->closed = (cake_post_t){.fn = proxy_on_closed, .arg = self};
    cake__uv_later_init(&self->resumed, proxy_on_resumed);
    self->thread->stream_count++;
    pool->refs++;
    pool->env->open_count++;
    return &self->proxy;
}

void cake__offload_secure(cake_stream_t *proxy, cake_tls_t *context)
{
    offloaded_of(proxy)->tls = cake__tls_retain(context);
}

void cake__offload_start(cake_stream_t *proxy)
{
    offloaded_t *self = offloaded_of(proxy);
    send_to_thread(self, &self->open);
}

void cake__offload_resume(cake_stream_t *proxy)
{
    offloaded_t *self = offloaded_of(proxy);
    if (!cake__list_is_linked(&self->resumed.node))
        cake__uv_later(proxy->env, &self->resumed);
}

void cake__offload_write(cake_stream_t *proxy, const cake_slice_t *iov, size_t count)
{
    offloaded_t *self = offloaded_of(proxy);
    for (size_t i = 0; i < count; i++)
        self->slices[i] = iov[i];
    self->slice_count = count;
    send_to_thread(self, &self->write);
}

void cake__offload_shutdown(cake_stream_t *proxy)
{
    offloaded_t *self = offloaded_of(proxy);
    send_to_thread(self, &self->shutdown);
}

void cake__offload_close(cake_stream_t *proxy)
{
    offloaded_t *self = offloaded_of(proxy);
    if (!proxy->is_started)
        send_to_thread(self, &self->open);
    send_to_thread(self, &self->close);
    proxy->env->closing_proxies++;
}

bool cake__offload_taken(cake_stream_t *proxy, uint64_t *taken)
{
    offloaded_t *self = offloaded_of(proxy);
    if (proxy->is_started && !proxy->is_closing && !self->is_inspecting) {
        self->is_inspecting = true;
        send_to_thread(self, &self->inspect);
    }
    *taken = self->progress.taken;
    return self->progress.is_waiting;
}

const char *cake__offload_reason(cake_stream_t *proxy)
{
    return proxy->is_closing ? NULL : offloaded_of(proxy)->reason;
}

/* ---- the threads ---- */

int cake__io_threads_open(cake__uvenv_t *env, unsigned count, unsigned loop_streams, cake__io_threads_t **out)
{
    const cake_uv_options_t options = {sizeof options, &env->base.alloc, &env->base.log, "datacake-io"};
    cake__io_threads_t *pool = cake__calloc(&env->base.alloc, 1, sizeof *pool + count * sizeof pool->threads[0]);
    if (pool == NULL)
        return CAKE_ENOMEM;
    pool->env = env;
    pool->refs = 1;
    pool->loop_places = loop_streams;
    for (; pool->count < count; pool->count++) {
        io_thread_t *thread = &pool->threads[pool->count];
        cake_env_t *started;
        int err = cake_uv_env_new(&options, &started);
        if (err != 0) {
            cake__io_threads_release(pool);
            return err;
        }
        thread->env = cake__uvenv(started);
        cake__uv_outbox_init(&thread->to_thread, env, thread->env);
        cake__uv_outbox_init(&thread->to_loop, thread->env, env);
    }
    *out = pool;
    return 0;
}

cake__io_threads_t *cake__io_threads_retain(cake__io_threads_t *pool)
{
    if (pool != NULL)
        pool->refs++;
    return pool;
}

void cake__io_threads_release(cake__io_threads_t *pool)
{
    if (pool == NULL || --pool->refs > 0)
        return;
    for (unsigned i = 0; i < pool->count; i++) {
        cake_env_t *env = &pool->threads[i].env->base;
        env->ops->close(env);
    }
    cake__free(&pool->env->base.alloc, pool);
}
