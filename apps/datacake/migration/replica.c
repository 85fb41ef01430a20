#include "migration/replica.h"

#include "common/clock.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define BLOCK_BYTES   (64u << 10)
#define RECLAIM_BYTES (UINT64_C(16) << 20) /* The disk space of the stream is freed in pieces of this size. */
#define ACK_MS        500u
#define RETRY_MS      300
#define SILENCE_MS    60000u /* The source sends a PING every 10 seconds by default. */
#define EOF_MARK      "$EOF:"

#define SNAPSHOT_VERSION "9.0.0" /* Valkey sends hash field TTLs only to a replica of this version. */
#define STREAM_VERSION   "7.2.0" /* CLUSTER SETSLOT does not wait for a replica of this version. */

struct replica {
    redis_address_t address; /* This copy has replica_on_wait as its on_wait function. */
    int snapshot_file;
    int stream_file;
    uint64_t first_offset;        /* The stream file begins at this replication offset. */
    uint64_t reclaimed;           /* This many bytes at the start of the stream file have been freed. */
    uint64_t position;            /* The caller has read the stream up to this replication offset. */
    _Atomic uint64_t last_offset; /* This is the argument of replica_leave_at. */
    atomic_bool is_stopped;
    bool is_subscriber;
    bool has_thread;
    pthread_t thread;

    /* These members belong to replica_open until the thread starts, and then to the thread. */
    redis_link_t link;
    replica_status_t own;
    const redis_address_t *callers_address; /* This is NULL in the thread, which must not call the caller's on_wait. */
    replica_progress_fn on_progress;
    void *progress_arg;
    uint64_t snapshot_bytes;
    uint64_t acknowledged_ms;
    bool is_streaming;
    char block[BLOCK_BYTES];

    pthread_mutex_t lock;
    pthread_cond_t changed;
    replica_status_t published; /* The lock protects this copy of `own`. */
};

/* ---- Temporary files --------------------------------------------------------------------------------------------- */

static const char *spool_directory(void)
{
    const char *directory = getenv("TMPDIR");
    return directory != NULL && *directory != 0 ? directory : "/var/tmp";
}

static bool spool_failed(problem_t *problem)
{
    return problem_set(problem, PROBLEM_FATAL,
                       "cannot use a temporary file in %s: %s; set TMPDIR to a directory with room for the snapshot",
                       spool_directory(), strerror(errno));
}

static bool spool_create(int *file, problem_t *problem)
{
    char path[PATH_MAX];
    snprintf(path, sizeof(path), "%s/datacake-migrate-XXXXXX", spool_directory());
    *file = mkostemp(path, O_CLOEXEC);
    return (*file >= 0 && unlink(path) == 0) || spool_failed(problem);
}

static bool spool_append(int file, const char *data, size_t len, problem_t *problem)
{
    while (len > 0) {
        const ssize_t written = write(file, data, len);
        if (written < 0)
            return spool_failed(problem);
        data += written;
        len -= (size_t)written;
    }
    return true;
}

/* ---- Receiving --------------------------------------------------------------------------------------------------- */

static void replica_publish(replica_t *replica)
{
    pthread_mutex_lock(&replica->lock);
    replica->published = replica->own;
    pthread_cond_signal(&replica->changed);
    pthread_mutex_unlock(&replica->lock);
}

/* The source closes the connection if acknowledgements stop. With the true offset, WAIT would report a write as safe
 * that no real replica has. A subscriber sends PING instead, so that a silent source is known to be down. */
static bool replica_acknowledge(replica_t *replica)
{
    if (!replica->is_streaming || monotonic_ms() - replica->acknowledged_ms < ACK_MS)
        return true;
    replica->acknowledged_ms = monotonic_ms();
    link_queue(&replica->link,
               replica->is_subscriber ? WORDS(WORD("PING")) : WORDS(WORD("REPLCONF"), WORD("ACK"), WORD("0")));
    return link_flush(&replica->link);
}

static bool replica_has_left(const replica_t *replica)
{
    return replica->own.received >= replica->last_offset;
}

/* Every wait of the thread calls this function, so replica_close does not wait for a silent source. */
static bool replica_on_wait(void *arg, redis_link_t *link, uint64_t silent_ms)
{
    replica_t *replica = arg;
    const redis_address_t *caller = replica->callers_address;
    if (replica->is_stopped)
        return problem_set(&replica->own.problem, PROBLEM_FATAL, "the replica has stopped");
    return caller == NULL || caller->on_wait == NULL || caller->on_wait(caller->wait_arg, link, silent_ms);
}

static bool replica_receive(replica_t *replica, char *data, size_t capacity, size_t *len)
{
    const uint64_t deadline_ms = monotonic_ms() + SILENCE_MS;
    uint64_t silent_ms = 0;
    do {
        if (!link_may_wait(&replica->link, silent_ms))
            return false;
        silent_ms += LINK_WAIT_MS;
        if (replica_has_left(replica))
            return problem_set(&replica->own.problem, PROBLEM_SOURCE_DOWN, "the source %s is shutting down",
                               replica->address.name);
        if (monotonic_ms() > deadline_ms)
            return link_lost(&replica->link, strerror(ETIMEDOUT));
        if (!replica_acknowledge(replica) ||
            (replica->on_progress != NULL && !replica->on_progress(replica->progress_arg, replica->snapshot_bytes)))
            return false;
    } while (!link_is_readable(&replica->link, LINK_WAIT_MS));
    return link_receive(&replica->link, data, capacity, len);
}

/* Reads a line into the block, without reading beyond it. The source sends empty lines while it prepares a snapshot. */
static bool replica_receive_line(replica_t *replica)
{
    for (size_t len = 0; len < sizeof(replica->block) - 1;) {
        char byte = 0;
        if (!replica_receive(replica, &byte, 1, &(size_t){0}))
            return false;
        replica->block[len] = 0;
        if (byte == '\n' && len > 0)
            return true;
        if (byte != '\n' && byte != '\r')
            replica->block[len++] = byte;
    }
    return link_lost(&replica->link, "a line of the replication protocol is too long");
}

static bool replica_unexpected_line(replica_t *replica)
{
    const redisReply error = {.type = REDIS_REPLY_ERROR, .str = replica->block + 1};
    if (reply_has_code(&error, "LOADING NOMASTERLINK NOAUTH"))
        return link_refused(&replica->link, &error);
    if (replica->is_subscriber)
        return problem_set(
            &replica->own.problem, PROBLEM_FATAL,
            "the source %s does not allow a subscription to keyspace events: %s; grant the user +psubscribe and &*",
            replica->address.name, QUOTED(WORD(replica->block)));
    return problem_set(
        &replica->own.problem, *replica->own.id == 0 ? PROBLEM_NO_REPLICATION : PROBLEM_FATAL,
        "the source %s does not allow replication: %s; grant the user +psync and +replconf, or use --method scan for "
        "a single server",
        replica->address.name, QUOTED(WORD(replica->block)));
}

/* Leaves the reply to PSYNC in the block, and the reply to REPLCONF VERSION in the link. A server that does not know an
 * option of REPLCONF may reject it. */
static bool replica_request_sync(replica_t *replica, const char *version, cake_slice_t id, cake_slice_t offset)
{
    redis_link_t *link = &replica->link;
    replica->is_streaming = false;
    if (!link_open(link, &replica->address, &replica->own.problem))
        return false;
    link_queue(link, WORDS(WORD("PING")));
    link_queue(link, WORDS(WORD("REPLCONF"), WORD("capa"), WORD("eof"), WORD("capa"), WORD("psync2")));
    link_queue(link, WORDS(WORD("REPLCONF"), WORD("version"), WORD(version)));
    for (int i = 0; i < 3; i++)
        if (!link_next(link))
            return false;
    link_queue(link, WORDS(WORD("PSYNC"), id, offset));
    return link_flush(link) && replica_receive_line(replica);
}

/* ---- The snapshot ------------------------------------------------------------------------------------------------ */

static bool snapshot_receive_block(replica_t *replica, uint64_t most)
{
    size_t len = 0;
    if (!replica_receive(replica, replica->block, most < BLOCK_BYTES ? (size_t)most : BLOCK_BYTES, &len))
        return false;
    replica->snapshot_bytes += len;
    return spool_append(replica->snapshot_file, replica->block, len, &replica->own.problem);
}

/* A diskless source announces a random mark instead of a length, and repeats the mark after the snapshot. The source
 * then sends nothing until the first acknowledgement, so the mark is at the end of a block. */
static bool snapshot_receive_until_mark(replica_t *replica)
{
    char mark[REPLICATION_ID_BYTES], tail[REPLICATION_ID_BYTES];
    memcpy(mark, replica->block + strlen(EOF_MARK), sizeof(mark));
    for (;;) {
        if (!snapshot_receive_block(replica, UINT64_MAX))
            return false;
        if (replica->snapshot_bytes < sizeof(tail))
            continue;
        if (pread(replica->snapshot_file, tail, sizeof(tail), (off_t)(replica->snapshot_bytes - sizeof(tail))) < 0)
            return spool_failed(&replica->own.problem);
        if (memcmp(tail, mark, sizeof(mark)) == 0)
            return true;
    }
}

/* The source has chosen the format of the snapshot when it replies to PSYNC. From then on, it disconnects a replica
 * whose command has a reply. The option GETACK does nothing on a primary, but suppresses that reply. */
static bool replica_lower_version(replica_t *replica)
{
    redis_link_t *link = &replica->link;
    if (link->reply->type == REDIS_REPLY_ERROR)
        return true;
    link_queue(link, WORDS(WORD("REPLCONF"), WORD("version"), WORD(STREAM_VERSION), WORD("GETACK"), WORD("*")));
    return link_flush(link);
}

static bool replica_download(replica_t *replica)
{
    static const char reply[] = "+FULLRESYNC ";
    const char *line = replica->block, *id = line + strlen(reply);
    uint64_t length = 0;
    if (!replica_request_sync(replica, SNAPSHOT_VERSION, WORD("?"), WORD("-1")))
        return false;
    if (strncmp(line, reply, strlen(reply)) != 0 || strlen(id) <= REPLICATION_ID_BYTES ||
        parse_number(id + REPLICATION_ID_BYTES + 1, 0, INT64_MAX, &replica->first_offset) != 0)
        return replica_unexpected_line(replica);
    memcpy(replica->own.id, id, REPLICATION_ID_BYTES);
    replica->position = replica->own.received = replica->first_offset;
    if (!replica_lower_version(replica) || !replica_receive_line(replica))
        return false;
    if (strncmp(line, EOF_MARK, strlen(EOF_MARK)) == 0)
        return snapshot_receive_until_mark(replica);
    if (*line != '$' || parse_number(line + 1, 0, INT64_MAX, &length) != 0)
        return replica_unexpected_line(replica);
    while (replica->snapshot_bytes < length)
        if (!snapshot_receive_block(replica, length - replica->snapshot_bytes))
            return false;
    return true;
}

/* ---- The stream -------------------------------------------------------------------------------------------------- */

/* Returns only after a problem. */
static void replica_stream(replica_t *replica)
{
    size_t len = 0;
    replica->is_streaming = true;
    replica->own.problem.kind = PROBLEM_NONE;
    do {
        replica->own.received += len;
        replica_publish(replica);
    } while (replica_receive(replica, replica->block, BLOCK_BYTES, &len) &&
             spool_append(replica->stream_file, replica->block, len, &replica->own.problem));
}

/* A source that has restarted from its own snapshot can continue the stream under a new ID. */
static bool replica_resume(replica_t *replica)
{
    static const char reply[] = "+CONTINUE";
    const char *line = replica->block;
    if (!replica_request_sync(replica, STREAM_VERSION, WORD(replica->own.id), NUMBER(replica->own.received + 1)))
        return false;
    if (strncmp(line, "+FULLRESYNC", strlen("+FULLRESYNC")) == 0)
        return problem_set(&replica->own.problem, PROBLEM_NEW_HISTORY,
                           "the source cannot resume its replication stream, because it has restarted or because its "
                           "repl-backlog-size is too small");
    if (strncmp(line, reply, strlen(reply)) != 0)
        return replica_unexpected_line(replica);
    if (strlen(line) == sizeof(reply) + REPLICATION_ID_BYTES)
        memcpy(replica->own.id, line + sizeof(reply), REPLICATION_ID_BYTES);
    replica->own.resumptions++;
    return true;
}

static void *replica_run(void *arg)
{
    replica_t *replica = arg;
    replica_stream(replica);
    if (replica->is_subscriber && replica->own.problem.kind == PROBLEM_SOURCE_DOWN)
        problem_set(&replica->own.problem, PROBLEM_NEW_HISTORY,
                    "lost the subscription to the source %s, so keyspace events are missing", replica->address.name);
    while (replica->own.problem.kind == PROBLEM_SOURCE_DOWN && !replica->is_stopped) {
        link_close(&replica->link);
        replica_publish(replica);
        if (!replica_has_left(replica) && replica_resume(replica))
            replica_stream(replica);
        else
            poll(NULL, 0, RETRY_MS);
    }
    link_close(&replica->link);
    replica_publish(replica);
    return NULL;
}

/* ---- The caller's side ------------------------------------------------------------------------------------------- */

static bool replica_create(const redis_address_t *address, problem_t *problem, replica_t **out)
{
    replica_t *replica = *out = calloc(1, sizeof(*replica));
    if (replica == NULL) {
        problem_no_memory(problem);
        return false;
    }
    replica->callers_address = address;
    replica->address = *address;
    replica->address.on_wait = replica_on_wait;
    replica->address.wait_arg = replica;
    replica->last_offset = REPLICA_STAYS;
    replica->snapshot_file = replica->stream_file = -1;
    pthread_mutex_init(&replica->lock, NULL);
    pthread_cond_init(&replica->changed, NULL);
    return spool_create(&replica->snapshot_file, problem) && spool_create(&replica->stream_file, problem);
}

static bool replica_start(replica_t *replica, bool is_connected, problem_t *problem)
{
    replica->published = replica->own;
    if (!is_connected) {
        if (replica->own.problem.kind != PROBLEM_NONE)
            *problem = replica->own.problem;
        return false;
    }
    replica->on_progress = NULL;
    replica->callers_address = NULL;
    replica->has_thread = pthread_create(&replica->thread, NULL, replica_run, replica) == 0;
    return replica->has_thread || problem_set(problem, PROBLEM_FATAL, "cannot start a thread");
}

bool replica_open(const redis_address_t *address, replica_progress_fn on_progress, void *arg, problem_t *problem,
                  replica_t **out)
{
    if (!replica_create(address, problem, out))
        return false;
    (*out)->on_progress = on_progress;
    (*out)->progress_arg = arg;
    if (replica_start(*out, replica_download(*out), problem))
        return true;
    const problem_t *cause = &(*out)->own.problem;
    if (cause->kind == PROBLEM_SOURCE_DOWN && *(*out)->own.id != 0)
        problem_set(problem, cause->kind,
                    "the snapshot is incomplete (%s); the source's log has the cause, such as a full disk or a "
                    "client-output-buffer-limit that is too low for replicas",
                    cause->message);
    return false;
}

/* Only the first line of the confirmation is read here, because a decoder could consume the first events too. */
static bool replica_request_events(replica_t *replica, const char *channel)
{
    static const char first_line[] = "*3\r\n";
    if (!link_open(&replica->link, &replica->address, &replica->own.problem))
        return false;
    link_queue(&replica->link, WORDS(WORD("PSUBSCRIBE"), WORD("__keyevent@*__:*"), WORD(channel)));
    if (!link_flush(&replica->link) || !replica_receive_line(replica))
        return false;
    if (strcmp(replica->block, "*3") != 0)
        return replica_unexpected_line(replica);
    replica->own.received = strlen(first_line);
    return spool_append(replica->stream_file, first_line, strlen(first_line), &replica->own.problem);
}

bool replica_subscribe(const redis_address_t *address, const char *channel, const char *id, problem_t *problem,
                       replica_t **out)
{
    if (!replica_create(address, problem, out))
        return false;
    (*out)->is_subscriber = true;
    snprintf((*out)->own.id, sizeof((*out)->own.id), "%.*s", (int)strcspn(id, "\r"), id);
    return replica_start(*out, replica_request_events(*out, channel), problem);
}

bool replica_append_snapshot(replica_t *replica, const void *data, size_t len, problem_t *problem)
{
    return spool_append(replica->snapshot_file, data, len, problem);
}

void replica_close(replica_t *replica)
{
    if (replica == NULL)
        return;
    replica->is_stopped = true;
    if (replica->has_thread)
        pthread_join(replica->thread, NULL);
    link_close(&replica->link);
    replica_drop_snapshot(replica);
    if (replica->stream_file >= 0)
        close(replica->stream_file);
    pthread_cond_destroy(&replica->changed);
    pthread_mutex_destroy(&replica->lock);
    free(replica);
}

int replica_snapshot(const replica_t *replica)
{
    return replica->snapshot_file;
}

void replica_drop_snapshot(replica_t *replica)
{
    if (replica->snapshot_file >= 0)
        close(replica->snapshot_file);
    replica->snapshot_file = -1;
}

void replica_leave_at(replica_t *replica, uint64_t offset)
{
    replica->last_offset = offset;
}

uint64_t replica_position(const replica_t *replica)
{
    return replica->position;
}

void replica_wait(replica_t *replica, uint64_t offset, replica_status_t *status)
{
    const uint64_t deadline_ms = monotonic_ms() + LINK_WAIT_MS;
    const struct timespec deadline = {(time_t)(deadline_ms / 1000), (long)(deadline_ms % 1000 * 1000000)};
    pthread_mutex_lock(&replica->lock);
    for (int err = 0; err == 0 && replica->published.received < offset;)
        err = pthread_cond_clockwait(&replica->changed, &replica->lock, CLOCK_MONOTONIC, &deadline);
    *status = replica->published;
    pthread_mutex_unlock(&replica->lock);
}

bool replica_read(replica_t *replica, void *data, size_t len, problem_t *problem)
{
    const uint64_t start = replica->position - replica->first_offset;
    errno = EIO;
    if (pread(replica->stream_file, data, len, (off_t)start) != (ssize_t)len)
        return spool_failed(problem);
    replica->position += len;
    if (start - replica->reclaimed >= RECLAIM_BYTES) {
        (void)fallocate(replica->stream_file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, (off_t)replica->reclaimed,
                        (off_t)RECLAIM_BYTES);
        replica->reclaimed += RECLAIM_BYTES;
    }
    return true;
}
