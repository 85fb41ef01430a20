/* append.c writes frames and starts new segments.
 *
 * Direct I/O needs less CPU time than the page cache, but writes whole blocks. Each frame therefore rewrites the
 * acknowledged part of the last block from memory. For the same reason, a write after a failed fsync relies on nothing
 * that the kernel has cached: it starts at the end of the last acknowledged frame again. */
#include "segments/segments.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

#include "storage/storage.h"

#define BLOCK_BYTES   ((size_t)CAKE__SEGMENTS_BLOCK_BYTES)
#define BUFFER_BYTES  ((256u << 10) + 2 * BLOCK_BYTES) /* A chunk of a snapshot needs four writes. */
#define SEGMENT_MAX   (UINT64_C(256) << 20)
#define SEGMENT_SHARE 16u /* A segment is full when it has this fraction of the size of all live rows. */
#define DRAFT_KEPT    (64u << 10)

typedef struct {
    cake__segments_t *segments;
    uint64_t offset; /* The buffer starts at this offset of the last segment. */
    size_t len;
    int err;
} stream_t;

static int report_errno(const cake__segments_t *segments, const char *action, uint64_t number)
{
    const int cause = errno;
    char path[CAKE__PATH_MAX];
    cake__segments_path(segments->dir, number, path);
    cake__log(&segments->log, CAKE_LOG_ERROR, "cannot %s %s: %s", action, path, strerror(cause));
    return cake__err_of_errno(cause);
}

/* ---- Blocks ------------------------------------------------------------------------------------------------------ */

/* Some file systems accept O_DIRECT, and then refuse the alignment of a write. */
static bool give_up_direct_io(int fd)
{
    const int flags = fcntl(fd, F_GETFL);
    return flags >= 0 && (flags & O_DIRECT) != 0 && fcntl(fd, F_SETFL, flags & ~O_DIRECT) == 0;
}

static int write_blocks(const cake__segments_t *segments, size_t len, uint64_t offset)
{
    const cake__segments_appender_t *appender = &segments->appender;
    for (size_t done = 0; done < len;) {
        const ssize_t part = pwrite(appender->fd, appender->buffer + done, len - done, (off_t)(offset + done));
        if (part > 0)
            done += (size_t)part;
        else if (part == 0 || (errno != EINTR && (errno != EINVAL || !give_up_direct_io(appender->fd))))
            return cake__err_of_errno(part == 0 ? EIO : errno);
    }
    return 0;
}

static int sync_blocks(const cake__segments_t *segments)
{
    return fdatasync(segments->appender.fd) == 0 ? 0 : cake__err_of_errno(errno);
}

static void stream_add(stream_t *stream, cake__segments_source_t source)
{
    uint8_t *buffer = stream->segments->appender.buffer;
    for (size_t done = 0; done < source.location.len && stream->err == 0;) {
        const size_t part = (size_t)cake__min_u64(source.location.len - done, BUFFER_BYTES - stream->len);
        if (source.data != NULL)
            cake__copy(buffer + stream->len, (const uint8_t *)source.data + done, part);
        else
            stream->err = cake__segments_read(stream->segments, source.location.file, buffer + stream->len, part,
                                              source.location.offset + done);
        done += part;
        stream->len += part;
        if (stream->len == BUFFER_BYTES && stream->err == 0) {
            stream->err = write_blocks(stream->segments, BUFFER_BYTES, stream->offset);
            stream->offset += BUFFER_BYTES;
            stream->len = 0;
        }
    }
}

static void stream_add_bytes(stream_t *stream, const void *data, size_t len)
{
    stream_add(stream, (cake__segments_source_t){data, {.len = len & CAKE__SEGMENTS_VALUE_MAX}});
}

static int stream_finish(const stream_t *stream)
{
    const size_t len = (size_t)cake__segments_round_up(stream->len);
    if (stream->err != 0)
        return stream->err;
    memset(stream->segments->appender.buffer + stream->len, 0, len - stream->len);
    const int err = write_blocks(stream->segments, len, stream->offset);
    return err != 0 ? err : sync_blocks(stream->segments);
}

/* ---- Segments ---------------------------------------------------------------------------------------------------- */

/* The frames are durable without this file, so an error only leaves it behind. */
static void note_position(const cake__segments_t *segments, bool is_synced)
{
    uint8_t bytes[CAKE__SEGMENTS_POSITION_BYTES];
    cake__segments_position_encode((cake__segments_position_t){segments->last->number, segments->last->end}, bytes);
    if (pwrite(segments->appender.position_fd, bytes, sizeof bytes, 0) == sizeof bytes && is_synced)
        (void)fdatasync(segments->appender.position_fd);
}

static int open_for_appending(const cake__segments_t *segments, const char *path)
{
    const int fd = segments->settings.avoids_direct_io ? -1 : open(path, O_WRONLY | O_DIRECT | O_CLOEXEC);
    return fd >= 0 ? fd : open(path, O_WRONLY | O_CLOEXEC);
}

/* Only the space matters. Bytes after the last frame are ignored, and the next frame overwrites them. */
static void cut_tail(const cake__segments_t *segments)
{
    struct stat info;
    const off_t end = (off_t)cake__segments_round_up(segments->last->end);
    if (fstat(segments->appender.fd, &info) == 0 && info.st_size > end && ftruncate(segments->appender.fd, end) != 0)
        cake__log(&segments->log, CAKE_LOG_DEBUG, "cannot remove a failed write from %s", segments->dir);
}

/* After a failed fsync, the page cache can show bytes that no later fsync would write. */
static int settle_doubt(cake__segments_t *segments)
{
    cake__segments_appender_t *appender = &segments->appender;
    if (!appender->is_in_doubt)
        return 0;
    stream_t stream = {segments, .offset = appender->doubt_offset / BLOCK_BYTES * BLOCK_BYTES};
    for (uint64_t at = stream.offset; at < segments->last->end; at += BUFFER_BYTES) {
        const uint32_t len = (uint32_t)cake__min_u64(segments->last->end - at, BUFFER_BYTES);
        stream_add(&stream, (cake__segments_source_t){.location = {segments->last, (uint32_t)at, len & INT32_MAX}});
    }
    const int err = stream_finish(&stream);
    appender->is_in_doubt = err != 0;
    return err;
}

int cake__segments_roll(cake__segments_t *segments)
{
    cake__segments_appender_t *appender = &segments->appender;
    const cake__segment_file_t *last = segments->last;
    const cake__segments_header_t header = {CAKE__SEGMENTS_VERSION, segments->salt, last == NULL ? 1 : last->number + 1,
                                            last == NULL ? 0 : last->end, last == NULL ? 1 : segments->first->number};
    uint8_t bytes[CAKE__SEGMENTS_HEADER_BYTES];
    char path[CAKE__PATH_MAX];
    cake__segments_header_encode(&header, bytes);
    cake__segments_path(segments->dir, header.number, path);
    int err = last == NULL ? 0 : settle_doubt(segments);
    if (err == 0)
        err = cake__segments_publish(segments->dir, path, cake__slice(bytes, sizeof bytes), &appender->must_roll);
    if (err != 0)
        return err;
    int fd = open_for_appending(segments, path);
    const int read_fd = fd < 0 ? -1 : open(path, O_RDONLY | O_CLOEXEC);
    err = read_fd < 0 ? report_errno(segments, "open", header.number)
                      : cake__segments_add_file(segments, header.number, read_fd);
    if (err != 0) {
        cake__close_fd(&fd);
        return err;
    }
    cake__close_fd(&appender->fd);
    appender->fd = fd;
    appender->must_roll = false;
    memcpy(appender->tail, bytes, sizeof bytes);
    note_position(segments, true);
    return 0;
}

uint64_t cake__segments_full_size(const cake__segments_t *segments)
{
    return cake__min_u64(cake__max_u64(segments->live_bytes / SEGMENT_SHARE, segments->settings.segment_bytes),
                         SEGMENT_MAX);
}

static int open_appender(cake__segments_t *segments, const char *position_path)
{
    cake__segments_appender_t *appender = &segments->appender;
    uint8_t *allocation = cake__malloc(&segments->alloc, BUFFER_BYTES + 2 * BLOCK_BYTES);
    if (allocation == NULL)
        return CAKE_ENOMEM;
    appender->allocation = allocation;
    appender->tail = allocation + (cake__segments_round_up((uintptr_t)allocation) - (uintptr_t)allocation);
    appender->buffer = appender->tail + BLOCK_BYTES;
    appender->position_fd = open(position_path, O_WRONLY | O_CLOEXEC);
    if (appender->position_fd >= 0)
        return 0;
    const int cause = errno;
    cake__log(&segments->log, CAKE_LOG_ERROR, "cannot open %s: %s", position_path, strerror(cause));
    return cake__err_of_errno(cause);
}

int cake__segments_create(cake__segments_t *segments)
{
    char path[CAKE__PATH_MAX];
    uint8_t position[CAKE__SEGMENTS_POSITION_BYTES];
    bool is_renamed;
    cake__segments_position_encode((cake__segments_position_t){0, 0}, position);
    int err = cake__path_join(path, segments->dir, CAKE__SEGMENTS_POSITION);
    if (err == 0 && getrandom(&segments->salt, sizeof segments->salt, 0) != sizeof segments->salt)
        err = CAKE_EIO;
    if (err == 0)
        err = cake__segments_publish(segments->dir, path, cake__slice(position, sizeof position), &is_renamed);
    if (err != 0)
        cake__log(&segments->log, CAKE_LOG_ERROR, "cannot create %s: %s", path, strerror(errno));
    if (err == 0)
        err = open_appender(segments, path);
    return err != 0 ? err : cake__segments_roll(segments);
}

/* A full file system that copies on write cannot settle the doubt. The backend opens nevertheless, so that its rows can
 * be read, and the next write tries again. */
int cake__segments_resume(cake__segments_t *segments)
{
    cake__segments_appender_t *appender = &segments->appender;
    const cake__segment_file_t *last = segments->last;
    const size_t tail_len = last->end % BLOCK_BYTES;
    char path[CAKE__PATH_MAX];
    int err = cake__path_join(path, segments->dir, CAKE__SEGMENTS_POSITION);
    if (err == 0)
        err = open_appender(segments, path);
    if (err == 0)
        err = cake__segments_read(segments, last, appender->tail, tail_len, last->end - tail_len);
    if (err != 0)
        return err;
    cake__segments_path(segments->dir, last->number, path);
    appender->fd = open_for_appending(segments, path);
    if (appender->fd < 0)
        return report_errno(segments, "open", last->number);
    cut_tail(segments);
    err = settle_doubt(segments);
    if (err == 0)
        note_position(segments, false);
    return err == CAKE_ENOSPC ? 0 : err;
}

void cake__segments_close_appender(cake__segments_t *segments)
{
    cake__segments_appender_t *appender = &segments->appender;
    if (appender->fd >= 0 && !appender->is_in_doubt)
        note_position(segments, true);
    cake__close_fd(&appender->fd);
    cake__close_fd(&appender->position_fd);
    cake__free(&segments->alloc, appender->allocation);
    cake__buf_free(&appender->draft.records);
    cake__buf_free(&appender->draft.values);
}

/* ---- Frames ------------------------------------------------------------------------------------------------------ */

void cake__segments_draft_add(cake__segments_draft_t *draft, const cake__segments_record_t *record,
                              cake__segments_source_t source)
{
    cake__segments_record_encode(record, &draft->records);
    source.location.len = record->value_len & CAKE__SEGMENTS_VALUE_MAX;
    if (record->value_len > 0)
        cake__put_bytes(&draft->values, &source, sizeof source);
    draft->value_bytes += record->value_len;
}

void cake__segments_draft_clear(cake__segments_draft_t *draft)
{
    if (draft->records.capacity + draft->values.capacity > DRAFT_KEPT) {
        cake__buf_free(&draft->records);
        cake__buf_free(&draft->values);
    }
    cake__buf_clear(&draft->records);
    cake__buf_clear(&draft->values);
    draft->value_bytes = 0;
}

static int append_frame(cake__segments_t *segments, const cake__segments_frame_t *frame)
{
    cake__segments_appender_t *appender = &segments->appender;
    cake__segment_file_t *last = segments->last;
    const cake__segments_source_t *values = (const cake__segments_source_t *)appender->draft.values.data;
    uint8_t start[CAKE__SEGMENTS_FRAME_BYTES];
    stream_t stream = {segments, .offset = last->end / BLOCK_BYTES * BLOCK_BYTES};
    cake__segments_frame_encode(frame, cake__segments_seed(segments->salt, last->number, last->end), start);
    stream_add_bytes(&stream, appender->tail, last->end % BLOCK_BYTES);
    stream_add_bytes(&stream, start, sizeof start);
    stream_add_bytes(&stream, frame->records.data, frame->records.len);
    for (size_t i = 0; i < appender->draft.values.len / sizeof *values; i++)
        stream_add(&stream, values[i]);
    int err = stream_finish(&stream);
    if (err == 0)
        err = cake__segments_apply(segments, last, frame);
    if (err != 0) {
        cut_tail(segments);
        return err;
    }
    memcpy(appender->tail, appender->buffer + stream.len / BLOCK_BYTES * BLOCK_BYTES, stream.len % BLOCK_BYTES);
    note_position(segments, false);
    return 0;
}

static int try_commit(cake__segments_t *segments, const cake__segments_frame_t *frame)
{
    const bool is_full = segments->appender.must_roll || segments->last->end >= cake__segments_full_size(segments);
    const int err = is_full ? cake__segments_roll(segments) : settle_doubt(segments);
    return err != 0 ? err : append_frame(segments, frame);
}

int cake__segments_commit(cake__segments_t *segments, uint64_t first, bool may_use_reserve)
{
    cake__segments_draft_t *draft = &segments->appender.draft;
    const cake__segments_frame_t frame = {cake__buf_slice(&draft->records), draft->value_bytes, first};
    int err = draft->records.err != 0 ? draft->records.err : draft->values.err;
    if (cake__segments_frame_size(&frame) > CAKE__SEGMENTS_FRAME_MAX || frame.records.len > CAKE__SEGMENTS_VALUE_MAX)
        err = CAKE_ETOOBIG;
    if (err == 0)
        err = try_commit(segments, &frame);
    if (err == CAKE_ENOSPC && may_use_reserve && cake__reserve_give_up(&segments->appender.reserve))
        err = try_commit(segments, &frame);
    cake__segments_draft_clear(draft);
    return err;
}

/* ---- Batches ----------------------------------------------------------------------------------------------------- */

static void add_value(cake__segments_draft_t *draft, cake__segments_record_t *record, cake_slice_t value)
{
    record->value_len = (uint32_t)value.len;
    record->value_sum = cake__segments_value_sum(value);
    cake__segments_draft_add(draft, record, (cake__segments_source_t){.data = value.data});
}

/* The values may be larger than those of the other backends, so the shared check does not see them. */
static int add_write(cake__segments_draft_t *draft, cake_write_t write)
{
    char room[CAKE_ID_KEY_MAX];
    const cake_slice_t value = write.kind == CAKE_WRITE_PUT ? write.value : cake__slice(NULL, 0);
    write.value.len = 0;
    const int err = cake__batch_check(&(cake_batch_t){.writes = &write, .write_count = 1}, 1);
    if (err != 0 || value.len > CAKE__SEGMENTS_VALUE_MAX)
        return err != 0 ? err : CAKE_ETOOBIG;
    cake__segments_record_t record = {.kind = write.kind == CAKE_WRITE_PUT         ? CAKE__RECORD_PUT
                                              : write.kind == CAKE_WRITE_TOMBSTONE ? CAKE__RECORD_TOMBSTONE
                                                                                   : CAKE__RECORD_ERASE,
                                      .keyspace = write.keyspace,
                                      .key = write.kind == CAKE_WRITE_ERASE ? cake_id_key(&write.id, room) : write.key,
                                      .id = write.id,
                                      .hlc = write.hlc,
                                      .dot = write.dot};
    add_value(draft, &record, value);
    return 0;
}

static int add_batch(cake__segments_draft_t *draft, const cake_batch_t *batch, bool *has_erasure)
{
    int err = cake__batch_check(&(cake_batch_t){batch->lane, NULL, 0, batch->metas, batch->meta_count}, 1);
    for (size_t i = 0; i < batch->write_count && err == 0; i++) {
        err = add_write(draft, batch->writes[i]);
        *has_erasure |= batch->writes[i].kind != CAKE_WRITE_PUT;
    }
    for (size_t i = 0; i < batch->meta_count && err == 0; i++) {
        const cake_meta_write_t *meta = &batch->metas[i];
        const bool is_erased = meta->value.data == NULL;
        cake__segments_record_t record = {is_erased ? CAKE__RECORD_META_ERASE : CAKE__RECORD_META, .key = meta->name};
        add_value(draft, &record, is_erased ? cake__slice(NULL, 0) : meta->value);
    }
    return err;
}

int cake__segments_write(cake_storage_t *storage, const cake_batch_t *batch)
{
    cake__segments_t *segments = cake__segments_of(storage);
    cake__segments_draft_t *draft = &segments->appender.draft;
    bool has_erasure = false;
    cake__lock_take(&segments->write_lock);
    int err = add_batch(draft, batch, &has_erasure);
    const uint64_t bytes = CAKE__SEGMENTS_FRAME_BYTES + draft->records.len + draft->value_bytes;
    if (err == 0)
        err = cake__segments_commit(segments, segments->first->number, has_erasure);
    else
        cake__segments_draft_clear(draft);
    if (err == 0)
        cake__segments_reclaim(segments, bytes);
    cake__lock_give(&segments->write_lock);
    return err;
}
