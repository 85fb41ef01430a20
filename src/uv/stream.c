/* Listeners, connects and streams over TCP and Unix sockets. */
#include "uv/stream.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "env/env.h"
#include "uv/offload.h"
#include "uv/socket_file.h"

#define LISTEN_BACKLOG 1024
#define ACCEPTS_MAX    64   /* connections before all others have their turn again */
#define PAUSE_MS       500u /* of a listener that cannot even refuse a connection */
#define SAY_AGAIN_NS   (10000 * CAKE_NS_PER_MS)

/* Libuv only watches its socket: libuv's own listener calls accept again and again, and holds the loop, while there is
 * no descriptor or memory for a connection. */
struct cake_listener {
    uv_poll_t poll; /* first */
    int socket;
    int spare; /* given up to accept a connection that is closed at once; -1: another thread was faster */
    cake_timer_t pause;
    uint64_t said_ns; /* when the log last said why connections are not taken; 0: never */
    cake__uvenv_t *env;
    cake__io_threads_t *io_threads; /* If this is NULL, the loop serves the streams itself. */
    cake_accept_fn accept;
    void *arg;
    cake_addr_t addr;
    cake__socket_file_t file; /* The path is empty for a TCP listener. */
    bool is_closing;
    cake_event_fn closed;
    void *closed_arg;
};

/* ---- bytes in ---- */

static void give_buffer(uv_handle_t *handle, size_t suggested_size, uv_buf_t *buf)
{
    cake_stream_t *stream = handle->data;
    void *data = NULL;
    size_t size = 0;
    (void)suggested_size;
    if (stream->secure != NULL) {
        *buf = cake__secure_buffer(stream);
        return;
    }
    stream->was_asked = stream->is_paused;
    stream->is_in_on_buffer = true;
    if (!stream->is_paused)
        stream->handlers.on_buffer(stream->arg, &data, &size);
    stream->is_in_on_buffer = false;
    *buf = uv_buf_init(data, (unsigned)(size < INT32_MAX ? size : INT32_MAX));
    if (stream->is_closing || size == 0) {
        *buf = uv_buf_init(NULL, 0); /* got_bytes will hear UV_ENOBUFS */
        stream->is_paused = true;
    }
}

static void stop_reading(cake_stream_t *stream)
{
    uv_read_stop((uv_stream_t *)&stream->tcp);
}

static void got_bytes(uv_stream_t *handle, ssize_t count, const uv_buf_t *buf)
{
    cake_stream_t *stream = handle->data;
    if (stream->secure != NULL) {
        cake__secure_got(stream, buf->base, count);
        return;
    }
    if (stream->is_closing)
        cake__uv_close_now(stream);
    if (stream->is_closing || count == 0)
        return;
    if (count > 0) {
        stream->handlers.on_read(stream->arg, buf->base, count);
        return;
    }
    if (count == UV_ENOBUFS && stream->is_paused) {
        if (stream->was_asked) /* most who say no want more before the loop sleeps: stopping is a system call */
            stop_reading(stream);
        return;
    }
    stop_reading(stream);
    stream->is_read_over = true;
    stream->handlers.on_read(stream->arg, NULL, count == UV_EOF ? 0 : cake__uv_err((int)count));
}

void cake__uv_start_reading(cake_stream_t *stream)
{
    bool is_wanted = !stream->is_paused || (stream->secure != NULL && cake__secure_wants_bytes(stream));
    bool may_read = stream->is_started && stream->is_connected && is_wanted && !stream->is_closing;
    if (!may_read || stream->is_read_over)
        return;
    cake__uv_read(stream);
}

void cake__uv_read(cake_stream_t *stream)
{
    int err = uv_read_start((uv_stream_t *)&stream->tcp, give_buffer, got_bytes);
    CAKE_ASSERT(err == 0 || err == UV_EALREADY);
}

void cake__uv_stream_pause(cake_stream_t *stream)
{
    cake__uv_check_on_loop(stream->env);
    stream->is_paused = true;
    if (!stream->is_closing && !stream->is_proxy && (stream->secure == NULL || !cake__secure_wants_bytes(stream)))
        stop_reading(stream);
}

void cake__uv_stream_resume(cake_stream_t *stream)
{
    cake__uv_check_on_loop(stream->env);
    stream->is_paused = false;
    if (stream->is_proxy) {
        cake__offload_resume(stream);
        return;
    }
    if (stream->secure != NULL && !stream->is_closing)
        cake__secure_deliver(stream);
    cake__uv_start_reading(stream);
}

/* ---- bytes out: what the socket takes at once, then the rest by libuv ---- */

static void end_write(cake_stream_t *stream)
{
    stream->is_writing = false;
    stream->handlers.on_written(stream->arg, stream->write_err);
}

static void on_written_later(cake__later_t *later)
{
    end_write(CAKE_CONTAINER_OF(later, cake_stream_t, written));
}

static void on_write_ended(uv_write_t *request, int status)
{
    cake_stream_t *stream = request->data;
    if (stream->is_closing)
        return;
    stream->write_err = cake__uv_err(status);
    end_write(stream);
}

/* The system's call itself: what uv_try_write adds to it is a tenth of what libuv costs a lone call. Libuv has
 * nothing of this stream to send when it is called, and its buffers are the system's. */
intptr_t cake__uv_send(cake_stream_t *stream, uv_buf_t *bufs, unsigned count)
{
    struct msghdr message = {.msg_iov = (struct iovec *)(void *)bufs, .msg_iovlen = count};
    uv_os_fd_t socket;
    ssize_t sent;
    _Static_assert(sizeof(uv_buf_t) == sizeof(struct iovec) &&
                       offsetof(uv_buf_t, base) == offsetof(struct iovec, iov_base),
                   "uv.h says so");
    int err = uv_fileno((const uv_handle_t *)&stream->tcp, &socket);
    if (err != 0 || count == 0)
        return err;
    do {
        sent = count == 1 ? send(socket, bufs->base, bufs->len, MSG_NOSIGNAL | MSG_DONTWAIT)
                          : sendmsg(socket, &message, MSG_NOSIGNAL | MSG_DONTWAIT);
    } while (sent < 0 && errno == EINTR);
    if (sent >= 0) {
        stream->given += (uint64_t)sent;
        return sent;
    }
    return errno == EAGAIN || errno == EWOULDBLOCK || errno == ENOBUFS ? 0 : uv_translate_sys_error(errno);
}

int cake__uv_send_later(cake_stream_t *stream, uv_buf_t *bufs, unsigned count, uv_write_cb written)
{
    for (unsigned i = 0; i < count; i++)
        stream->given += bufs[i].len;
    stream->write.data = stream;
    return uv_write(&stream->write, (uv_stream_t *)&stream->tcp, bufs, count, written);
}

bool cake__uv_stream_taken(cake_stream_t *stream, uint64_t *taken)
{
    if (stream->is_proxy)
        return cake__offload_taken(stream, taken);
    size_t left = uv_stream_get_write_queue_size((const uv_stream_t *)&stream->tcp);
    uv_os_fd_t socket;
    int unanswered = 0;
    if (uv_fileno((const uv_handle_t *)&stream->tcp, &socket) == 0 && ioctl(socket, TIOCOUTQ, &unanswered) == 0)
        left += (size_t)unanswered;
    *taken = stream->given - cake__min_u64(left, stream->given);
    return left > 0;
}

static int send_rest(cake_stream_t *stream, uv_buf_t *bufs, unsigned count, size_t sent)
{
    while (sent >= bufs->len) {
        sent -= bufs->len;
        bufs++;
        count--;
    }
    bufs->base += sent;
    bufs->len -= sent;
    return cake__uv_send_later(stream, bufs, count, on_write_ended);
}

int cake__uv_stream_write(cake_stream_t *stream, const cake_slice_t *iov, size_t count)
{
    uv_buf_t bufs[CAKE_STREAM_IOV_MAX];
    unsigned used = 0;
    size_t total = 0;
    cake__uv_check_on_loop(stream->env);
    if (stream->is_closing)
        return CAKE_ECLOSED;
    if (count > CAKE_STREAM_IOV_MAX || stream->is_shut)
        return CAKE_EINVAL;
    if (stream->is_writing || !stream->is_connected)
        return CAKE_EBUSY;
    stream->is_writing = true;
    if (stream->is_proxy) {
        cake__offload_write(stream, iov, count);
        return 0;
    }
    for (size_t i = 0; i < count; i++) {
        if (iov[i].len == 0)
            continue;
        bufs[used].base = (char *)(uintptr_t)iov[i].data;
        bufs[used++].len = iov[i].len;
        total += iov[i].len;
    }
    if (stream->secure != NULL) {
        cake__secure_write(stream, bufs, used);
        return 0;
    }
    intptr_t sent = cake__uv_send(stream, bufs, used);
    int err = sent < 0 ? (int)sent : 0;
    if (err == 0 && (size_t)sent < total) {
        err = send_rest(stream, bufs, used, (size_t)sent);
        if (err == 0)
            return 0;
    }
    stream->write_err = cake__uv_err(err);
    cake__uv_later(stream->env, &stream->written);
    return 0;
}

static void on_shut(uv_shutdown_t *request, int status)
{
    (void)request;
    (void)status; /* a stream that broke says so to the reader and the next write */
}

void cake__uv_stream_shutdown(cake_stream_t *stream)
{
    cake__uv_check_on_loop(stream->env);
    if (stream->is_closing || stream->is_shut || !stream->is_connected)
        return;
    stream->is_shut = true;
    if (stream->is_proxy)
        cake__offload_shutdown(stream);
    else if (stream->secure != NULL)
        cake__secure_shutdown(stream);
    else
        uv_shutdown(&stream->shutdown, (uv_stream_t *)&stream->tcp, on_shut); /* libuv lets the write end first */
}

/* ---- making and closing ---- */

static void on_connect_failed_later(cake__later_t *later)
{
    cake_stream_t *stream = CAKE_CONTAINER_OF(later, cake_stream_t, connect_failed);
    stream->handlers.on_connect(stream->arg, stream->connect_err);
}

static cake_stream_t *new_stream(cake__uvenv_t *env)
{
    cake_stream_t *stream = cake__calloc(&env->base.alloc, 1, sizeof *stream);
    if (stream == NULL)
        return NULL;
    stream->env = env;
    cake__uv_later_init(&stream->connect_failed, on_connect_failed_later);
    cake__uv_later_init(&stream->written, on_written_later);
    int err = uv_tcp_init(&env->loop, &stream->tcp); /* makes no socket yet, so it does not fail */
    CAKE_ASSERT(err == 0);
    stream->tcp.data = stream;
    env->open_count++;
    return stream;
}

static void on_stream_closed(uv_handle_t *handle)
{
    cake_stream_t *stream = handle->data;
    cake__uvenv_t *env = stream->env;
    void (*on_closed)(void *) = stream->handlers.on_closed;
    void *arg = stream->arg;
    cake__io_threads_end_loop_stream(stream->io_threads);
    cake__secure_free(stream);
    cake__free(&env->base.alloc, stream);
    env->open_count--;
    if (on_closed != NULL)
        on_closed(arg);
}

void cake__uv_stream_close(cake_stream_t *stream)
{
    cake__uv_check_on_loop(stream->env);
    if (stream->is_closing)
        return;
    stream->is_closing = true;
    if (stream->is_proxy) {
        cake__offload_close(stream);
        return;
    }
    cake__list_remove(&stream->connect_failed.node);
    cake__list_remove(&stream->written.node);
    if (stream->is_in_on_buffer) /* uv_close would clear the callback that libuv calls next, so got_bytes closes it. */
        return;
    if (stream->secure == NULL || !cake__secure_lingers(stream))
        cake__uv_close_now(stream);
}

void cake__uv_close_now(cake_stream_t *stream)
{
    if (!uv_is_closing((uv_handle_t *)&stream->tcp))
        uv_close((uv_handle_t *)&stream->tcp, on_stream_closed);
}

void cake__uv_stream_peer(cake_stream_t *stream, cake_addr_t *out)
{
    *out = stream->peer;
}

static int connect_err(int status)
{
    return status == UV_ETIMEDOUT ? CAKE_ETIMEDOUT : CAKE_ECONNECTION;
}

/* A peer whose machine has vanished sends no FIN. TCP keepalive closes its idle connection after two minutes. */
static void enable_keepalive(cake_stream_t *stream)
{
    const int on = 1, idle_s = 60, interval_s = 20, probes = 3;
    uv_os_fd_t socket;
    if (uv_fileno((const uv_handle_t *)&stream->tcp, &socket) != 0)
        return;
    setsockopt(socket, IPPROTO_TCP, TCP_KEEPIDLE, &idle_s, sizeof idle_s);
    setsockopt(socket, IPPROTO_TCP, TCP_KEEPINTVL, &interval_s, sizeof interval_s);
    setsockopt(socket, IPPROTO_TCP, TCP_KEEPCNT, &probes, sizeof probes);
    setsockopt(socket, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
}

static void on_connected(uv_connect_t *request, int status)
{
    cake_stream_t *stream = request->data;
    if (stream->is_closing)
        return;
    stream->is_connected = status == 0;
    if (status == 0)
        enable_keepalive(stream);
    if (status == 0 && stream->secure != NULL) {
        cake__uv_start_reading(stream);
        cake__secure_start(stream);
        return;
    }
    stream->handlers.on_connect(stream->arg, status == 0 ? 0 : connect_err(status));
    cake__uv_start_reading(stream);
}

int cake__uv_connect(cake_env_t *base, const cake_addr_t *addr, const cake_stream_handlers_t *handlers, void *arg,
                     cake_stream_t **out)
{
    cake__uvenv_t *env = cake__uvenv(base);
    struct sockaddr_storage to;
    cake__uv_check_on_loop(env);
    if ((addr->family != 4 && addr->family != 6) || addr->port == 0)
        return CAKE_EINVAL;
    cake_stream_t *stream = new_stream(env);
    if (stream == NULL)
        return CAKE_ENOMEM;
    stream->handlers = *handlers;
    stream->arg = arg;
    stream->is_started = true;
    stream->peer = *addr;
    stream->connect.data = stream;
    uv_tcp_nodelay(&stream->tcp, 1);
    cake__uv_from_addr(addr, &to);
    int err = uv_tcp_connect(&stream->connect, &stream->tcp, (const struct sockaddr *)&to, on_connected);
    if (err != 0) {
        stream->connect_err = connect_err(err);
        cake__uv_later(env, &stream->connect_failed);
    }
    *out = stream;
    return 0;
}

void cake__uv_stream_start(cake_stream_t *stream, const cake_stream_handlers_t *handlers, void *arg)
{
    cake__uv_check_on_loop(stream->env);
    CAKE_ASSERT(!stream->is_started && !stream->is_closing);
    stream->handlers = *handlers;
    stream->arg = arg;
    stream->is_started = true;
    if (stream->is_proxy)
        cake__offload_start(stream);
    else
        cake__uv_start_reading(stream);
}

cake_stream_t *cake__uv_adopt(cake__uvenv_t *env, int socket)
{
    cake_stream_t *stream = new_stream(env);
    if (stream == NULL || uv_tcp_open(&stream->tcp, socket) != 0) {
        close(socket);
        if (stream != NULL)
            cake__uv_stream_close(stream);
        return NULL;
    }
    stream->is_connected = true;
    uv_tcp_nodelay(&stream->tcp, 1); /* A Unix socket rejects the options of TCP, and does not need them. */
    enable_keepalive(stream);
    return stream;
}

/* ---- listeners: these return 0 or errno -------------------------------------------------------------------------- */

/* Nobody else could say: to the peers it looks as if this side were down. */
static void say_why(cake_listener_t *listener, int err)
{
    cake_env_t *env = &listener->env->base;
    uint64_t now_ns = cake__now_ns(env);
    if (listener->said_ns != 0 && now_ns - listener->said_ns < SAY_AGAIN_NS)
        return;
    listener->said_ns = now_ns;
    cake__log(&env->log, CAKE_LOG_WARN, "cannot accept connections: %s", strerror(err));
}

static int refuse_one(cake_listener_t *listener)
{
    close(listener->spare);
    int socket = accept(listener->socket, NULL, NULL), err = socket < 0 ? errno : 0;
    if (socket >= 0)
        close(socket);
    listener->spare = open("/", O_RDONLY | O_CLOEXEC);
    return err;
}

static int take_one(cake_listener_t *listener)
{
    struct sockaddr_storage peer;
    socklen_t size = sizeof peer;
    int socket = accept4(listener->socket, (struct sockaddr *)&peer, &size, SOCK_NONBLOCK | SOCK_CLOEXEC);
    if (socket < 0 && (errno == EMFILE || errno == ENFILE)) {
        say_why(listener, errno);
        return refuse_one(listener);
    }
    if (socket < 0)
        return errno;
    cake_stream_t *stream = listener->io_threads != NULL ? cake__offload_adopt(listener->io_threads, socket)
                                                         : cake__uv_adopt(listener->env, socket);
    if (stream == NULL)
        return 0;
    cake__uv_to_addr((const struct sockaddr *)&peer, &stream->peer);
    listener->accept(listener->arg, stream);
    return 0;
}

static void on_connections(uv_poll_t *handle, int status, int events)
{
    cake_listener_t *listener = handle->data;
    cake__uvenv_t *env = listener->env;
    int err = 0;
    (void)status;
    (void)events;
    for (int i = 0; i < ACCEPTS_MAX && !listener->is_closing && err != EAGAIN; i++) {
        err = take_one(listener);
        if (err != 0 && err != EINTR && err != ECONNABORTED)
            break;
        err = 0;
    }
    if (listener->is_closing || err == 0 || err == EAGAIN)
        return;
    say_why(listener, err);
    uv_poll_stop(&listener->poll);
    cake__timer_arm_ms(&env->base, &listener->pause, PAUSE_MS);
}

static void end_pause(void *arg)
{
    cake_listener_t *listener = arg;
    int err = uv_poll_start(&listener->poll, UV_READABLE, on_connections);
    CAKE_ASSERT(err == 0);
}

static void on_listener_closed(uv_handle_t *handle)
{
    cake_listener_t *listener = handle->data;
    cake__uvenv_t *env = listener->env;
    cake_event_fn closed = listener->closed;
    void *arg = listener->closed_arg;
    cake__io_threads_release(listener->io_threads);
    cake__free(&env->base.alloc, listener);
    env->open_count--;
    if (closed != NULL)
        closed(arg);
}

void cake__uv_listener_close(cake_listener_t *listener, cake_event_fn closed, void *arg)
{
    cake__uv_check_on_loop(listener->env);
    CAKE_ASSERT(!listener->is_closing);
    listener->is_closing = true;
    listener->closed = closed;
    listener->closed_arg = arg;
    cake__uv_timer_cancel(&listener->env->base, &listener->pause);
    uv_close((uv_handle_t *)&listener->poll, on_listener_closed);
    cake__socket_file_remove(&listener->file);
    close(listener->socket);
    close(listener->spare);
}

void cake__uv_listener_addr(cake_listener_t *listener, cake_addr_t *out)
{
    *out = listener->addr;
}

int cake__uv_listeners_offload(cake_listener_t *const *listeners, size_t listener_count, unsigned thread_count,
                               unsigned loop_streams)
{
    cake__io_threads_t *pool = NULL;
    CAKE_ASSERT(listener_count > 0);
    cake__uv_check_on_loop(listeners[0]->env);
    const int err = thread_count == 0 ? 0 : cake__io_threads_open(listeners[0]->env, thread_count, loop_streams, &pool);
    for (size_t i = 0; i < listener_count; i++) {
        CAKE_ASSERT(listeners[i]->io_threads == NULL);
        listeners[i]->io_threads = cake__io_threads_retain(pool);
    }
    cake__io_threads_release(pool);
    return err;
}

int cake__uv_listener_offload(cake_listener_t *listener, unsigned count)
{
    return cake__uv_listeners_offload(&listener, 1, count, 0);
}

typedef struct {
    uint16_t port;
    int is_found;
} ipv4_search_t;

static void find_ipv4_listener(uv_handle_t *handle, void *arg)
{
    ipv4_search_t *search = arg;
    if (handle->type != UV_POLL || uv_is_closing(handle) || ((uv_poll_t *)handle)->poll_cb != on_connections)
        return;
    const cake_listener_t *listener = handle->data;
    search->is_found |= listener->addr.family == 4 && listener->addr.port == search->port;
}

/* An IPv6 socket also serves IPv4, unless this environment already has an IPv4 listener on the same port. */
static int choose_families(const cake_listener_t *listener, uint16_t port)
{
    ipv4_search_t search = {.port = port};
    uv_walk(&listener->env->loop, find_ipv4_listener, &search);
    return setsockopt(listener->socket, IPPROTO_IPV6, IPV6_V6ONLY, &search.is_found, sizeof search.is_found);
}

static int bind_and_listen(cake_listener_t *listener, const cake_addr_t *addr)
{
    struct sockaddr_storage local;
    socklen_t size = sizeof local;
    const int yes = 1;
    cake__uv_from_addr(addr, &local);
    listener->socket = socket(local.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (listener->socket < 0 || setsockopt(listener->socket, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes) != 0 ||
        (addr->family == 6 && choose_families(listener, addr->port) != 0) ||
        bind(listener->socket, (const struct sockaddr *)&local, size) != 0 ||
        listen(listener->socket, LISTEN_BACKLOG) != 0 ||
        getsockname(listener->socket, (struct sockaddr *)&local, &size) != 0)
        return errno;
    cake__uv_to_addr((const struct sockaddr *)&local, &listener->addr);
    return 0;
}

static cake_listener_t *new_listener(cake__uvenv_t *env, cake_accept_fn accept, void *arg)
{
    cake_listener_t *listener = cake__calloc(&env->base.alloc, 1, sizeof *listener);
    if (listener == NULL)
        return NULL;
    listener->env = env;
    listener->socket = -1;
    listener->accept = accept;
    listener->arg = arg;
    listener->pause = CAKE_TIMER_INIT(end_pause, listener);
    return listener;
}

/* Frees a listener that has not started to accept. */
static void discard_listener(cake_listener_t *listener)
{
    cake__socket_file_remove(&listener->file);
    if (listener->socket >= 0)
        close(listener->socket);
    cake__free(&listener->env->base.alloc, listener);
}

/* Returns 0 or an error of libuv. */
static int start_accepting(cake_listener_t *listener)
{
    int err = uv_poll_init(&listener->env->loop, &listener->poll, listener->socket);
    if (err != 0)
        return err;
    listener->poll.data = listener;
    listener->spare = open("/", O_RDONLY | O_CLOEXEC);
    listener->env->open_count++;
    end_pause(listener);
    return 0;
}

int cake__uv_listen(cake_env_t *base, const cake_addr_t *addr, cake_accept_fn accept, void *arg, cake_listener_t **out)
{
    cake__uvenv_t *env = cake__uvenv(base);
    cake__uv_check_on_loop(env);
    if (addr->family != 4 && addr->family != 6)
        return CAKE_EINVAL;
    cake_listener_t *listener = new_listener(env, accept, arg);
    if (listener == NULL)
        return CAKE_ENOMEM;
    int err = uv_translate_sys_error(bind_and_listen(listener, addr));
    if (err == 0)
        err = start_accepting(listener);
    if (err != 0) {
        discard_listener(listener);
        return cake__uv_bound(env, addr, err);
    }
    *out = listener;
    return 0;
}

int cake__uv_listen_unix(cake_env_t *base, const char *path, unsigned mode, cake_listener_t *sibling,
                         cake_accept_fn accept, void *arg, cake_listener_t **out)
{
    cake__uvenv_t *env = cake__uvenv(base);
    cake__uv_check_on_loop(env);
    cake_listener_t *listener = new_listener(env, accept, arg);
    if (listener == NULL)
        return CAKE_ENOMEM;
    int err = cake__socket_file_listen(&listener->file, path, mode, LISTEN_BACKLOG, &base->log, &listener->socket);
    if (err == 0)
        err = cake__uv_err(start_accepting(listener));
    if (err != 0) {
        discard_listener(listener);
        return err;
    }
    listener->io_threads = cake__io_threads_retain(sibling != NULL ? sibling->io_threads : NULL);
    *out = listener;
    return 0;
}
