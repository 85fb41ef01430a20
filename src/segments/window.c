/* window.c reads frames and values. Small ones are read in large pieces, and large values are skipped. */
#include "segments/segments.h"

#include <errno.h>
#include <inttypes.h>
#include <unistd.h>

#define SMALL_BYTES      (16u << 10) /* Copying more than this costs more than another system call. */
#define READ_AHEAD_BYTES (128u << 10)
#define RECORDS_BYTES    1024u /* The records of most frames fit into this many bytes. */

int cake__segments_read_some(int fd, void *to, size_t *len, uint64_t offset)
{
    size_t done = 0;
    while (done < *len) {
        const ssize_t part = pread(fd, (uint8_t *)to + done, *len - done, (off_t)(offset + done));
        if (part == 0)
            break;
        if (part < 0 && errno != EINTR)
            return cake__err_of_errno(errno);
        done += part > 0 ? (size_t)part : 0;
    }
    *len = done;
    return 0;
}

int cake__segments_report(const cake__segments_t *segments, uint64_t number, const char *problem, uint64_t offset)
{
    char path[CAKE__PATH_MAX];
    cake__segments_path(segments->dir, number, path);
    cake__log(&segments->log, CAKE_LOG_ERROR, "%s is damaged: %s at offset %" PRIu64, path, problem, offset);
    return CAKE_ECORRUPT;
}

/* Reads at least `least` and at most *len bytes. */
static int read_range(const cake__segments_t *segments, const cake__segment_file_t *file, void *to, size_t least,
                      size_t *len, uint64_t offset)
{
    const int err = cake__segments_read_some(file->fd, to, len, offset);
    if (err == 0)
        return *len >= least ? 0
                             : cake__segments_report(segments, file->number, "the file is truncated", offset + *len);
    const char *cause = strerror(errno);
    char path[CAKE__PATH_MAX];
    cake__segments_path(segments->dir, file->number, path);
    cake__log(&segments->log, CAKE_LOG_ERROR, "cannot read %s: %s", path, cause);
    return err;
}

int cake__segments_read(const cake__segments_t *segments, const cake__segment_file_t *file, void *to, size_t len,
                        uint64_t offset)
{
    return read_range(segments, file, to, len, &len, offset);
}

int cake__segments_view(cake__segments_window_t *window, const cake__segment_file_t *file, uint64_t offset, size_t len,
                        cake_slice_t *out)
{
    *out = cake__slice("", 0);
    if (len == 0)
        return 0;
    if (file != window->file || offset < window->offset || offset + len > window->offset + window->bytes.len) {
        size_t wanted = (size_t)cake__max_u64(len, window->read_ahead);
        window->file = NULL;
        cake__buf_clear(&window->bytes);
        uint8_t *to = cake__buf_extend(&window->bytes, wanted);
        const int err = to == NULL ? CAKE_ENOMEM : read_range(window->segments, file, to, len, &wanted, offset);
        if (err != 0)
            return err;
        window->file = file;
        window->offset = offset;
        window->bytes.len = wanted;
    }
    *out = cake__slice(window->bytes.data + (offset - window->offset), len);
    return 0;
}

int cake__segments_view_frame(cake__segments_window_t *window, const cake__segment_file_t *file, uint64_t offset,
                              uint64_t limit, cake__segments_frame_t *out)
{
    cake_slice_t bytes;
    uint8_t expected[CAKE__SEGMENTS_FRAME_BYTES];
    if (offset + CAKE__SEGMENTS_FRAME_BYTES > limit)
        return CAKE_ENOTFOUND;
    int err = cake__segments_view(window, file, offset, CAKE__SEGMENTS_FRAME_BYTES, &bytes);
    if (err != 0)
        return err;
    if (!cake__segments_frame_decode(bytes.data, out) || offset + cake__segments_frame_size(out) > limit)
        return CAKE_ENOTFOUND;
    err = cake__segments_view(window, file, offset, CAKE__SEGMENTS_FRAME_BYTES + out->records.len, &bytes);
    if (err != 0)
        return err;
    out->records.data = (const uint8_t *)bytes.data + CAKE__SEGMENTS_FRAME_BYTES;
    cake__segments_frame_encode(out, cake__segments_seed(window->segments->salt, file->number, offset), expected);
    window->read_ahead = out->value_bytes < SMALL_BYTES ? READ_AHEAD_BYTES : RECORDS_BYTES;
    return memcmp(expected, bytes.data, sizeof expected) == 0 ? 0 : CAKE_ENOTFOUND;
}

/* The window reads ahead once it has seen that small values follow each other. */
int cake__segments_view_value(cake__segments_window_t *window, cake__segments_location_t location, cake_slice_t *out)
{
    const bool is_near = location.file == window->file && location.offset >= window->offset &&
                         location.offset < window->offset + window->bytes.len + SMALL_BYTES;
    window->read_ahead = is_near && location.len < SMALL_BYTES ? READ_AHEAD_BYTES : 0;
    return cake__segments_view(window, location.file, location.offset, location.len, out);
}

int cake__segments_verify_values(cake__segments_window_t *window, const cake__segment_file_t *file, uint64_t offset,
                                 const cake__segments_frame_t *frame)
{
    cake__reader_t reader = cake__reader(frame->records.data, frame->records.len);
    const uint64_t end = offset + cake__segments_frame_size(frame);
    cake__segments_record_t record;
    window->read_ahead = READ_AHEAD_BYTES;
    for (offset = end - frame->value_bytes; cake__segments_record_decode(&reader, &record);
         offset += record.value_len) {
        cake_slice_t value;
        const int err = offset + record.value_len > end
                            ? CAKE_ENOTFOUND
                            : cake__segments_view(window, file, offset, record.value_len, &value);
        if (err != 0)
            return err;
        if (value.len > 0 && cake__segments_value_sum(value) != record.value_sum)
            return CAKE_ENOTFOUND;
    }
    return 0;
}
