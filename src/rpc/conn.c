#include "rpc/conn.h"

#define TICK_MIN_NS (10 * CAKE_NS_PER_MS)
#define LINGER_MS   1000u
#define ECHO_MIN_NS (50 * CAKE_NS_PER_MS)
#define PACE_MIN    256u /* bytes a second: slower than any network in use */

/* What is short comes behind the write that is under way. So a write should not take longer than this. */
#define WRITE_NS    (50 * CAKE_NS_PER_MS)
#define WRITE_LEAST 65536u

/* How many messages one read should bring. Fewer cause more writes; more keep the other side waiting. A client takes
 * half of the calls under way, so that both sides always have something to do. */
#define BATCH_MIN 16u
#define BATCH_MAX 64u

static void flush(void *arg);
static void tick(void *arg);

static uint32_t u32_or(uint32_t value, uint32_t otherwise)
{
    return value != 0 ? value : otherwise;
}

static uint64_t u64_or(uint64_t value, uint64_t otherwise)
{
    return value != 0 ? value : otherwise;
}

static void fill_limits(cake_rpc_limits_t *limits)
{
    limits->max_connections = u32_or(limits->max_connections, 16384);
    limits->max_streams = u32_or(limits->max_streams, 1024);
    limits->max_header_bytes = u32_or(limits->max_header_bytes, 16384);
    limits->max_body_bytes = u64_or(limits->max_body_bytes, UINT64_C(64) << 20);
    limits->max_input_bytes = u64_or(limits->max_input_bytes, UINT64_C(256) << 20);
    limits->max_output_bytes = u64_or(limits->max_output_bytes, UINT64_C(16) << 20);
    /* a client may give up all calls of a connection every 10 ms, as impatient ones of a slow server do */
    limits->max_resets_per_s =
        u32_or(limits->max_resets_per_s, (uint32_t)cake__min_u64(UINT64_C(100) * limits->max_streams, UINT32_MAX));
    limits->max_pings_per_s = u32_or(limits->max_pings_per_s, 100);
    limits->max_settings_per_s = u32_or(limits->max_settings_per_s, 20);
    limits->idle_ms = u64_or(limits->idle_ms, 300000);
    limits->stall_ms = u64_or(limits->stall_ms, 30000);
}

void cake__conn_kind_init(cake__conn_kind_t *kind)
{
    fill_limits(&kind->limits);
    cake__pool_init(&kind->pool, &kind->env->alloc);
    cake__slab_init(&kind->slab, &kind->env->alloc);
    kind->spare_batch = NULL;
}

int cake__tls_make(cake_env_t *env, const cake_tls_config_t *config, cake_tls_t **out)
{
    *out = NULL;
    if (config == NULL)
        return 0;
    if (env->ops->version < 2 || env->ops->tls_open == NULL)
        return CAKE_EUNAVAILABLE;
    return env->ops->tls_open(env, config, out);
}

void cake__conn_kind_own_tls(cake__conn_kind_t *kind, cake_tls_t *tls)
{
    kind->tls = tls;
    kind->has_own_tls = tls != NULL;
}

static void drop_tls(cake__conn_kind_t *kind)
{
    if (kind->tls != NULL && !kind->is_tls_lent)
        kind->env->ops->tls_close(kind->tls);
    kind->tls = NULL;
}

typedef struct {
    cake__conn_kind_t *kind;
    cake_tls_t *tls;
} reload_t;

static int reload_on_loop(void *arg)
{
    reload_t *reload = arg;
    drop_tls(reload->kind);
    reload->kind->tls = reload->tls;
    return 0;
}

int cake__conn_kind_reload_tls(cake__conn_kind_t *kind, const cake_tls_config_t *config)
{
    reload_t reload = {.kind = kind};
    if (config == NULL || !kind->has_own_tls)
        return CAKE_EINVAL;
    int err = cake__tls_make(kind->env, config, &reload.tls);
    if (err == 0)
        return cake__run_on_loop(kind->env, reload_on_loop, &reload);
    cake__log(&kind->env->log, CAKE_LOG_ERROR, "cannot reload TLS, keeping the previous configuration: %s",
              cake_strerror(err));
    return err;
}

void cake__conn_kind_lend_tls(cake__conn_kind_t *kind, cake_tls_t *tls)
{
    CAKE_ASSERT(kind->tls == NULL || kind->is_tls_lent);
    kind->tls = tls;
    kind->is_tls_lent = true;
}

static void end_batch(cake__conn_kind_t *kind, cake__output_batch_t *batch)
{
    if (batch != NULL)
        cake__buf_free(&batch->frames);
    cake__free(&kind->env->alloc, batch);
}

void cake__conn_kind_trim(cake__conn_kind_t *kind)
{
    end_batch(kind, kind->spare_batch);
    kind->spare_batch = NULL;
    cake__pool_trim(&kind->pool);
    cake__slab_trim(&kind->slab, true);
    if (kind->spare != NULL)
        cake__spare_trim(kind->spare);
}

void cake__conn_kind_free(cake__conn_kind_t *kind)
{
    drop_tls(kind);
    cake__spare_unref(kind->spare);
    end_batch(kind, kind->spare_batch);
    cake__pool_free(&kind->pool);
    cake__slab_free(&kind->slab);
}

/* ---- create ---- */

int cake__conn_new(cake__conn_kind_t *kind, void *owner, cake__conn_t **out)
{
    const cake_alloc_t *alloc = &kind->env->alloc;
    cake__conn_t *conn = cake__calloc(alloc, 1, sizeof *conn);
    *out = NULL;
    if (conn == NULL)
        return CAKE_ENOMEM;
    cake__h2_config_t config = {.is_server = kind->is_server,
                                .alloc = &kind->slab.alloc,
                                .max_streams = kind->limits.max_streams,
                                .max_header_bytes = kind->limits.max_header_bytes,
                                .max_resets_per_s = kind->limits.max_resets_per_s,
                                .max_pings_per_s = kind->limits.max_pings_per_s,
                                .max_settings_per_s = kind->limits.max_settings_per_s,
                                .events = &kind->events,
                                .arg = conn};
    if (cake__h2_new(&config, &conn->h2) != 0) {
        cake__free(alloc, conn);
        return CAKE_ENOMEM;
    }
    cake__list_init(&conn->link);
    conn->kind = kind;
    conn->owner = owner;
    conn->flush = CAKE_DEFERRED_INIT(flush, conn);
    conn->tick = CAKE_TIMER_INIT(tick, conn);
    conn->read_cap = CAKE__BLOCK_BYTES / 4;
    conn->write_most = WRITE_LEAST;
    *out = conn;
    return 0;
}

void cake__conn_free(cake__conn_t *conn)
{
    CAKE_ASSERT(conn->stream == NULL && !cake__list_is_linked(&conn->link));
    cake_env_t *env = conn->kind->env;
    env->ops->defer_cancel(env, &conn->flush);
    env->ops->timer_cancel(env, &conn->tick);
    cake__h2_free(conn->h2);
    cake__free(&env->alloc, conn);
}

static uint64_t tick_period_ns(const cake__conn_kind_t *kind)
{
    uint64_t period_ms = cake__min_u64(kind->limits.stall_ms, kind->is_server ? kind->limits.idle_ms : UINT64_MAX);
    period_ms = cake__min_u64(period_ms, kind->keepalive_ms);
    return period_ms > UINT64_MAX / CAKE_NS_PER_MS / 4 ? CAKE_NEVER
                                                       : cake__max_u64(period_ms * CAKE_NS_PER_MS / 2, TICK_MIN_NS);
}

static void arm_tick(cake__conn_t *conn)
{
    const cake__conn_kind_t *kind = conn->kind;
    uint64_t period_ns = tick_period_ns(kind);
    if (period_ns == CAKE_NEVER)
        return;
    /* All connections tick at the same times, so a hundred idle ones wake their thread no more often than one. */
    uint64_t due_ns = cake__now_ns(kind->env) + period_ns;
    kind->env->ops->timer_arm(kind->env, &conn->tick, due_ns - due_ns % period_ns);
}

static void began(cake__conn_t *conn)
{
    cake_env_t *env = conn->kind->env;
    conn->now_ns = conn->last_read_ns = cake__now_ns(env);
    env->ops->stream_peer(conn->stream, &conn->peer);
    arm_tick(conn);
    cake__conn_kick(conn); /* the first settings */
}

/* ---- the stream's side ---- */

static void note_why(cake__conn_t *conn)
{
    if (conn->kind->tls != NULL && conn->why == NULL)
        conn->why = conn->kind->env->ops->stream_reason(conn->stream);
}

/* The first bytes of TLS, a handshake's or an alert's, are never the first of HTTP/2. */
static bool is_tls(cake__conn_t *conn, const uint8_t *data, intptr_t len)
{
    if (conn->has_read)
        return false;
    conn->has_read = true;
    return conn->kind->tls == NULL && (data[0] == 0x16 || data[0] == 0x15) && (len < 2 || data[1] == 3);
}

static void on_connect(void *arg, int err)
{
    cake__conn_t *conn = arg;
    if (err != 0)
        note_why(conn);
    if (err == 0)
        began(conn);
    conn->kind->on_connect(conn, err);
}

/* Has a long body read directly to where it is gathered, one frame at a time, so that it is not copied. The head of the
 * next frame comes behind it, and is overwritten by the next read. */
static bool read_into_body(cake__conn_t *conn, void **data, size_t *size)
{
    size_t left, room = 0;
    cake__h2_stream_t *stream = conn->state != CAKE__CONN_OPEN ? NULL : cake__h2_receiving(conn->h2, &left);
    if (stream == NULL || (left < CAKE__COPY_BELOW && stream->length_left < (int64_t)CAKE__COPY_BELOW))
        return false;
    *data = conn->kind->body_room(stream, left, &room);
    if (*data == NULL)
        return false;
    *size = cake__min_u64(room, left + CAKE__H2_HEAD_BYTES);
    conn->direct = left;
    return true;
}

static int receive_direct(cake__conn_t *conn, const uint8_t *data, size_t len)
{
    uint8_t head[CAKE__H2_HEAD_BYTES];
    size_t body = cake__min_u64(len, conn->direct), rest = len - body;
    memcpy(head, data + body, rest); /* before the body ends, and its memory is perhaps freed */
    int err = cake__h2_receive(conn->h2, conn->now_ns, data, body);
    return err == 0 && rest > 0 ? cake__h2_receive(conn->h2, conn->now_ns, head, rest) : err;
}

/* An idle connection keeps no block. Calls whose bodies lie in one have their own references. */
static void drop_unread_block(cake__conn_t *conn)
{
    if (conn->block == NULL || conn->block->refs > 1)
        return;
    cake__block_unref(conn->block);
    conn->block = NULL;
}

static int receive_in_block(cake__conn_t *conn, const uint8_t *data, size_t len)
{
    CAKE_ASSERT(conn->block != NULL && data == conn->block->data + conn->block->len);
    int err = cake__h2_receive(conn->h2, conn->now_ns, data, len);
    conn->block->len += (len + 7) & ~(size_t)7;
    drop_unread_block(conn);
    return err;
}

static void on_buffer(void *arg, void **data, size_t *size)
{
    cake__conn_t *conn = arg;
    *data = NULL;
    *size = 0;
    if (conn->state >= CAKE__CONN_ENDED || conn->is_held) {
        conn->is_stopped = true;
        return;
    }
    conn->direct = 0;
    if (read_into_body(conn, data, size))
        return;
    if (conn->block != NULL && conn->block->refs > 1 && CAKE__BLOCK_BYTES - conn->block->len < CAKE__BLOCK_BYTES / 4) {
        cake__block_unref(conn->block); /* calls still use it, and it is nearly full */
        conn->block = NULL;
    }
    if (conn->block == NULL)
        conn->block = cake__block_get(&conn->kind->pool);
    if (conn->block == NULL) {
        cake__conn_end(conn, CAKE_ENOMEM);
        return;
    }
    if (conn->block->refs == 1)
        conn->block->len = 0;
    *data = conn->block->data + conn->block->len;
    *size = cake__min_u64(conn->read_cap, CAKE__BLOCK_BYTES - conn->block->len);
}

static void adapt_read_cap(cake__conn_t *conn, size_t len)
{
    uint64_t message_bytes = conn->messages > 1 ? len / conn->messages : len, batch = BATCH_MAX;
    if (!conn->kind->is_server)
        batch = cake__min_u64(cake__max_u64((conn->calls + conn->messages) / 2, BATCH_MIN), BATCH_MAX);
    conn->read_cap = cake__min_u64(cake__max_u64(batch * message_bytes, CAKE__READ_MIN), CAKE__BLOCK_BYTES);
}

/* Reads no more requests from a peer that does not take its replies. Only while a write is stuck: otherwise its window
 * updates, which let the replies go out, would not be read either. After each write there is one read. */
static void pause_if_full(cake__conn_t *conn)
{
    if (conn->is_paused || conn->queued_bytes <= conn->kind->limits.max_output_bytes)
        return;
    conn->is_paused = conn->was_paused = conn->is_stopped = true;
    conn->kind->env->ops->stream_pause(conn->stream);
}

static void on_read(void *arg, void *data, intptr_t len)
{
    cake__conn_t *conn = arg;
    if (conn->state >= CAKE__CONN_ENDED)
        return;
    if (len <= 0) {
        note_why(conn);
        cake__conn_end(conn, CAKE_ECONNECTION);
        return;
    }
    if (is_tls(conn, data, len)) {
        conn->why = "the peer uses TLS, but this side does not";
        cake__conn_end(conn, CAKE_ECONNECTION);
        return;
    }
    if (conn->state != CAKE__CONN_OPEN)
        return;
    conn->now_ns = conn->last_read_ns = cake__now_ns(conn->kind->env);
    conn->coming.bytes += (uint64_t)len;
    conn->messages = 0;
    int err = conn->direct > 0 ? receive_direct(conn, data, (size_t)len) : receive_in_block(conn, data, (size_t)len);
    /* After a full read of many messages, their replies go out before the next read, so that both sides work at once.
     * Not while a write is under way: the peer may have to be read before it takes more. */
    bool is_full = (size_t)len >= conn->read_cap && conn->messages >= BATCH_MIN / 2;
    conn->is_held = is_full && !conn->is_writing && err == 0;
    if (conn->direct == 0)
        adapt_read_cap(conn, (size_t)len);
    if (conn->is_held)
        cake__conn_kick(conn);
    if (conn->is_writing)
        pause_if_full(conn);
    if (err == CAKE_EBUSY)
        conn->was_abused = true;
    if (err != 0)
        cake__conn_finish(conn, err == CAKE_ENOMEM ? err : CAKE_ECONNECTION);
    else if (cake__h2_has_output(conn->h2) || cake__h2_is_over(conn->h2))
        cake__conn_kick(conn);
}

static void free_batch(cake__conn_t *conn)
{
    cake__conn_kind_t *kind = conn->kind;
    if (conn->batch == NULL)
        return;
    cake__batch_clear(conn->batch);
    if (kind->spare_batch == NULL)
        kind->spare_batch = conn->batch;
    else
        end_batch(kind, conn->batch);
    conn->batch = NULL;
}

static void resume_reading(cake__conn_t *conn)
{
    conn->is_held = false;
    if (!conn->is_stopped || conn->state >= CAKE__CONN_ENDED || conn->is_paused)
        return;
    conn->is_stopped = false;
    conn->kind->env->ops->stream_resume(conn->stream);
}

static void adapt_write(cake__conn_t *conn, size_t len)
{
    if (len < WRITE_LEAST)
        return;
    uint64_t took_ns = cake__now_ns(conn->kind->env) - conn->write_ns, fit = len * WRITE_NS / cake__max_u64(took_ns, 1);
    fit = cake__min_u64(fit, 2 * conn->write_most); /* a buffer of the system's takes some at once on any line */
    conn->write_most = cake__min_u64(cake__max_u64(fit, WRITE_LEAST), CAKE__BATCH_BYTES);
}

static void on_written(void *arg, int err)
{
    cake__conn_t *conn = arg;
    conn->is_writing = false;
    conn->is_paused = false;
    resume_reading(conn);
    conn->taking.bytes += conn->batch->bytes;
    adapt_write(conn, conn->batch->bytes);
    free_batch(conn);
    if (err != 0)
        cake__conn_end(conn, CAKE_ECONNECTION);
    else if (conn->state < CAKE__CONN_ENDED)
        flush(conn);
}

static void on_closed(void *arg)
{
    cake__conn_t *conn = arg;
    CAKE_ASSERT(conn->state == CAKE__CONN_DEAD && conn->calls == 0);
    conn->stream = NULL;
    free_batch(conn);
    if (conn->block != NULL)
        cake__block_unref(conn->block);
    conn->block = NULL;
    conn->kind->on_gone(conn);
}

static const cake_stream_handlers_t HANDLERS = {.on_connect = on_connect,
                                                .on_buffer = on_buffer,
                                                .on_read = on_read,
                                                .on_written = on_written,
                                                .on_closed = on_closed};

void cake__conn_accept(cake__conn_t *conn, cake_stream_t *stream)
{
    conn->stream = stream;
    conn->kind->env->ops->stream_start(stream, &HANDLERS, conn);
    began(conn);
}

int cake__conn_connect(cake__conn_t *conn, const cake_addr_t *addr)
{
    cake_env_t *env = conn->kind->env;
    int err = env->ops->connect(env, addr, &HANDLERS, conn, &conn->stream);
    if (err != 0) {
        conn->stream = NULL;
        return err;
    }
    if (conn->kind->tls != NULL && (err = env->ops->stream_secure(conn->stream, conn->kind->tls)) != 0)
        cake__conn_end(conn, err);
    return 0;
}

/* ---- writing ---- */

static cake__output_batch_t *get_batch(cake__conn_kind_t *kind)
{
    cake__output_batch_t *batch = kind->spare_batch;
    kind->spare_batch = NULL;
    if (batch == NULL && (batch = cake__malloc(&kind->env->alloc, sizeof *batch)) != NULL) {
        batch->pool = &kind->pool;
        batch->frames = (cake__buf_t){.len = 0};
        batch->tail = NULL;
        batch->count = batch->bytes = batch->body_bytes = 0;
    }
    return batch;
}

static void die(cake__conn_t *conn)
{
    if (conn->state == CAKE__CONN_DEAD)
        return;
    cake_env_t *env = conn->kind->env;
    conn->state = CAKE__CONN_DEAD;
    env->ops->timer_cancel(env, &conn->tick);
    conn->kind->on_dead(conn, conn->err);
    cake__h2_free(conn->h2);
    conn->h2 = NULL;
    CAKE_ASSERT(conn->calls == 0);
    env->ops->stream_close(conn->stream);
}

/* Ends the sending side, and goes on reading for a moment. Closing with unread bytes would reset the connection, and
 * the peer could lose the last bytes that were sent. */
static void linger(cake__conn_t *conn)
{
    cake_env_t *env = conn->kind->env;
    if (!conn->kind->is_server) {
        cake__conn_end(conn, CAKE_ECONNECTION);
        return;
    }
    conn->state = CAKE__CONN_SHUT;
    env->ops->stream_shutdown(conn->stream);
    cake__timer_arm_ms(env, &conn->tick, LINGER_MS);
}

/* Writes what the session has to send. 0: nothing; CAKE_EBUSY: the write is under way; else an error. */
static int write_some(cake__conn_t *conn)
{
    if (conn->batch == NULL && (conn->batch = get_batch(conn->kind)) == NULL)
        return CAKE_ENOMEM;
    conn->batch->most = conn->write_most;
    int err = cake__h2_pull(conn->h2, conn->batch);
    if (err != 0 || conn->batch->count == 0)
        return err == CAKE_ENOMEM || err == 0 ? err : CAKE_ECONNECTION;
    conn->sending.bytes += conn->batch->body_bytes;
    if (conn->batch->bytes >= WRITE_LEAST)
        conn->write_ns = cake__now_ns(conn->kind->env);
    conn->is_writing = conn->kind->env->ops->stream_write(conn->stream, conn->batch->iov, conn->batch->count) == 0;
    return conn->is_writing ? CAKE_EBUSY : CAKE_ECONNECTION;
}

static void flush(void *arg)
{
    cake__conn_t *conn = arg;
    if (conn->state >= CAKE__CONN_ENDED) {
        die(conn);
        return;
    }
    if (conn->is_writing)
        return;
    int err = cake__h2_has_output(conn->h2) ? write_some(conn) : 0;
    if (err == CAKE_EBUSY) {
        resume_reading(conn);
        return;
    }
    free_batch(conn);
    resume_reading(conn);
    if (err != 0)
        cake__conn_end(conn, err);
    else if (conn->state == CAKE__CONN_FINISHING)
        linger(conn);
    else if (cake__h2_is_over(conn->h2))
        cake__conn_finish(conn, CAKE_ECONNECTION);
}

void cake__conn_kick(cake__conn_t *conn)
{
    cake_env_t *env = conn->kind->env;
    if (!conn->flush.is_queued && (!conn->is_writing || conn->state >= CAKE__CONN_ENDED))
        env->ops->defer(env, &conn->flush);
}

/* ---- the end ---- */

/* A client that stops reading has lost its calls, so it does not wait for a peer that takes nothing: it says why it
 * ends only if that goes out within a moment. Nor does a server wait for one that has said nothing yet, such as a
 * monitor that only connects: with TLS no byte would ever go out. */
void cake__conn_finish(cake__conn_t *conn, int err)
{
    if (conn->state != CAKE__CONN_OPEN)
        return;
    const bool is_silent = conn->kind->is_server && !conn->has_read;
    if ((is_silent && conn->kind->tls != NULL) || ((is_silent || !conn->kind->is_server) && conn->is_writing)) {
        cake__conn_end(conn, err);
        return;
    }
    if (!conn->kind->is_server)
        cake__timer_arm_ms(conn->kind->env, &conn->tick, LINGER_MS);
    conn->state = CAKE__CONN_FINISHING;
    conn->err = err;
    conn->finish_ns = cake__now_ns(conn->kind->env);
    cake__conn_kick(conn);
}

void cake__conn_end(cake__conn_t *conn, int err)
{
    if (conn->state >= CAKE__CONN_ENDED)
        return;
    conn->state = CAKE__CONN_ENDED;
    if (conn->err == 0)
        conn->err = err;
    cake__conn_kick(conn);
}

static bool has_passed(uint64_t now_ns, uint64_t since_ns, uint64_t limit_ms)
{
    return limit_ms < UINT64_MAX / CAKE_NS_PER_MS && now_ns - since_ns >= limit_ms * CAKE_NS_PER_MS;
}

/* Whether something has been so for limit_ms, as seen by ticks. When it begins anew, *since_ns is set to 0, which needs
 * no clock. */
static bool has_lasted(bool is_so, uint64_t *since_ns, uint64_t now_ns, uint64_t limit_ms)
{
    if (is_so && *since_ns != 0)
        return has_passed(now_ns, *since_ns, limit_ms);
    *since_ns = is_so ? cake__max_u64(now_ns, 1) : 0;
    return false;
}

/* Whether something has waited for limit_ms, and hardly moved in that time. Each such period is judged by its bytes: a
 * peer may pause for half of it, but one byte in each is not enough. */
bool cake__pace_is_slow(cake__pace_t *pace, bool is_waiting, uint64_t now_ns, uint64_t limit_ms)
{
    bool has_begun = is_waiting && pace->since_ns != 0;
    if (has_begun && !has_passed(now_ns, pace->since_ns, limit_ms))
        return false;
    bool is_slow = has_begun && pace->bytes < limit_ms * PACE_MIN / 1000;
    *pace = (cake__pace_t){.since_ns = is_waiting ? cake__max_u64(now_ns, 1) : 0};
    return is_slow;
}

/* While the peer's machine goes on taking written bytes, the write is not stuck. A ping behind these bytes has not
 * arrived yet, so its answer cannot be late. */
static void look_at_output(cake__conn_t *conn, uint64_t now_ns)
{
    const cake_env_ops_t *ops = conn->kind->env->ops;
    uint64_t taken = 0;
    bool is_waiting = ops->version >= 3 && ops->stream_taken(conn->stream, &taken);
    if (taken <= conn->taken)
        return;
    conn->taking.bytes += taken - conn->taken;
    conn->taken = taken;
    conn->taken_ns = now_ns;
    if (is_waiting && conn->ping_ns > conn->last_read_ns)
        conn->ping_ns = now_ns;
}

uint64_t cake__conn_moved_ns(cake__conn_t *conn, uint64_t now_ns)
{
    look_at_output(conn, now_ns);
    return cake__max_u64(conn->last_read_ns, conn->taken_ns);
}

void cake__conn_echo(cake__conn_t *conn, uint64_t now_ns)
{
    bool is_under_way = cake__h2_pings_back(conn->h2) < cake__h2_pings_sent(conn->h2);
    if (is_under_way || (conn->echo_ns != 0 && now_ns - conn->echo_ns < ECHO_MIN_NS))
        return;
    conn->echo_ns = now_ns;
    cake__h2_ping(conn->h2);
    cake__conn_kick(conn);
}

static void keep_alive(cake__conn_t *conn, uint64_t now_ns)
{
    if (conn->was_paused) /* the answer to a ping may have come, but is not read */
        conn->last_read_ns = now_ns;
    if (conn->calls == 0 || !has_passed(now_ns, conn->last_read_ns, conn->kind->keepalive_ms))
        return;
    if (conn->ping_ns > conn->last_read_ns) {
        if (has_passed(now_ns, conn->ping_ns, conn->kind->keepalive_ms))
            cake__conn_end(conn, CAKE_ECONNECTION);
        return;
    }
    conn->ping_ns = now_ns;
    cake__h2_ping(conn->h2);
    cake__conn_kick(conn);
}

/* This process or its machine was stopped, so nobody knows what the peer did meanwhile: all times count from now. */
static void forgive(cake__conn_t *conn, uint64_t now_ns)
{
    conn->taking.since_ns = conn->sending.since_ns = conn->coming.since_ns = conn->idle_since_ns = 0;
    conn->last_read_ns = conn->finish_ns = conn->away_ns = now_ns;
}

static void tick(void *arg)
{
    cake__conn_t *conn = arg;
    const cake__conn_kind_t *kind = conn->kind;
    uint64_t now_ns = cake__now_ns(kind->env);
    if (conn->state >= CAKE__CONN_ENDED)
        return;
    if (conn->state == CAKE__CONN_SHUT || (conn->state == CAKE__CONN_FINISHING && !kind->is_server)) {
        cake__conn_end(conn, CAKE_ECONNECTION);
        return;
    }
    drop_unread_block(conn);
    if (now_ns - conn->tick.deadline_ns > tick_period_ns(kind))
        forgive(conn, now_ns);
    look_at_output(conn, now_ns);
    bool is_stuck = cake__pace_is_slow(&conn->taking, conn->is_writing, now_ns, kind->limits.stall_ms);
    bool is_blocked = kind->is_server && cake__h2_is_blocked(conn->h2, NULL);
    bool is_unread = cake__pace_is_slow(&conn->sending, is_blocked, now_ns, kind->limits.stall_ms);
    if (is_stuck || is_unread ||
        (conn->state == CAKE__CONN_FINISHING && has_passed(now_ns, conn->finish_ns, kind->limits.stall_ms))) {
        conn->was_abused = true;
        cake__conn_end(conn, CAKE_ECONNECTION);
        return;
    }
    if (conn->calls == 0)
        cake__slab_trim(&conn->kind->slab, false);
    if (conn->calls == 0 && kind->spare != NULL)
        cake__spare_trim(kind->spare);
    keep_alive(conn, now_ns);
    if (kind->on_tick != NULL && conn->state == CAKE__CONN_OPEN)
        kind->on_tick(conn, now_ns);
    conn->was_paused = conn->is_paused;
    if (kind->is_server && has_lasted(conn->calls == 0, &conn->idle_since_ns, now_ns, kind->limits.idle_ms)) {
        cake__h2_goaway(conn->h2);
        cake__conn_finish(conn, CAKE_ECONNECTION);
    }
    arm_tick(conn);
}
