/* gaps.c makes the files valid again after the loader has skipped damaged frames.
 *
 * A gap may hide the last batch, whose loss the owner cannot notice. The mark of a copy must therefore be durable
 * before the gaps disappear. After a crash between the two steps, the next start finds the same gaps. */
#include "segments/segments.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <unistd.h>

#define FILLER_BYTES 64u

static cake__segments_record_t mark_of(uint32_t value_len, uint32_t value_sum)
{
    return (cake__segments_record_t){CAKE__RECORD_META, .key = cake__slice_str(CAKE_JOINED_META),
                                     .value_len = value_len, .value_sum = value_sum};
}

/* The filler is a frame whose value covers the rest of the gap. That value is never read, because the mark replaces it.
 * The length of a varint rules out a few sizes, which then get a second record without a value. */
static bool encode_filler(uint64_t size, uint64_t seed, cake__buf_t *out)
{
    for (unsigned attempt = 0; attempt < 2 * FILLER_BYTES; attempt++) {
        const uint64_t head_bytes = attempt % FILLER_BYTES;
        const cake__segments_record_t padding = {CAKE__RECORD_META_ERASE, .key = cake__slice_str("gap")};
        const cake__segments_record_t record = mark_of((uint32_t)(size - cake__min_u64(size, head_bytes)), 0);
        out->len = CAKE__SEGMENTS_FRAME_BYTES;
        if (attempt >= FILLER_BYTES)
            cake__segments_record_encode(&padding, out);
        cake__segments_record_encode(&record, out);
        if (out->len + record.value_len != size)
            continue;
        const cake_slice_t records = {out->data + CAKE__SEGMENTS_FRAME_BYTES, out->len - CAKE__SEGMENTS_FRAME_BYTES};
        cake__segments_frame_encode(&(cake__segments_frame_t){records, record.value_len, 0}, seed, out->data);
        return true;
    }
    return false;
}

static int fill_gap(const cake__segments_t *segments, const cake__segments_gap_t *gap)
{
    CAKE_ASSERT(gap->number < segments->last->number);
    uint8_t bytes[FILLER_BYTES];
    cake__buf_t filler = {.data = bytes, .capacity = sizeof bytes, .max = sizeof bytes};
    if (!encode_filler(gap->end - gap->offset, cake__segments_seed(segments->salt, gap->number, gap->offset), &filler))
        return cake__segments_report(segments, gap->number, "an acknowledged write is invalid", gap->offset);
    char path[CAKE__PATH_MAX];
    cake__segments_path(segments->dir, gap->number, path);
    errno = EIO; /* A short write does not set errno. */
    int fd = open(path, O_WRONLY | O_CLOEXEC);
    const bool is_filled =
        fd >= 0 && pwrite(fd, bytes, filler.len, (off_t)gap->offset) == (ssize_t)filler.len && fdatasync(fd) == 0;
    const int cause = errno;
    cake__close_fd(&fd);
    if (!is_filled) {
        cake__log(&segments->log, CAKE_LOG_ERROR, "%s is damaged, and cannot be written: %s", path, strerror(cause));
        return cake__err_of_errno(cause);
    }
    cake__log(&segments->log, CAKE_LOG_WARN, "%s is damaged: discarded %" PRIu64 " bytes at offset %" PRIu64, path,
              gap->end - gap->offset, gap->offset);
    return 0;
}

typedef struct {
    cake__segments_t *segments;
    bool has_damage;
} search_t;

/* A frame can be valid although the values of its metas are not, and a caller cannot verify those values. */
static int erase_if_damaged(void *arg, cake_slice_t name, cake_slice_t indexed)
{
    search_t *search = arg;
    cake__segments_t *segments = search->segments;
    const cake__segments_location_t location = cake__segments_location_of(indexed);
    cake__segments_window_t window = cake__segments_window(segments);
    cake_slice_t value;
    const int err = cake__segments_view_value(&window, location, &value);
    if (err == 0 && value.len > 0 && cake__segments_value_sum(value) != location.sum) {
        cake__log(&segments->log, CAKE_LOG_WARN, "%s is damaged: discarded the meta %.*s", segments->dir, (int)name.len,
                  (const char *)name.data);
        search->has_damage = true;
        if (!cake__slice_equal(name, cake__slice_str(CAKE_JOINED_META)))
            cake__segments_draft_add(&segments->appender.draft,
                                     &(cake__segments_record_t){CAKE__RECORD_META_ERASE, .key = name},
                                     (cake__segments_source_t){0});
    }
    cake__buf_free(&window.bytes);
    return err;
}

/* The appender rewrites the last block of its segment, so the mark goes into a new segment. */
int cake__segments_discard_damage(cake__segments_t *segments, const cake__buf_t *gaps)
{
    const cake__segments_record_t mark = mark_of(1, cake__segments_value_sum(cake__slice_str(CAKE_JOINED_IN_COPY)));
    search_t search = {segments};
    int err = segments->index->ops->metas(segments->index, 0, cake__slice("", 0), erase_if_damaged, &search);
    if (err != 0 || (gaps->len == 0 && !search.has_damage) || (err = cake__segments_roll(segments)) != 0)
        return err;
    cake__segments_draft_add(&segments->appender.draft, &mark, (cake__segments_source_t){.data = CAKE_JOINED_IN_COPY});
    err = cake__segments_commit(segments, segments->first->number, true);
    for (size_t at = 0; err == 0 && at < gaps->len; at += sizeof(cake__segments_gap_t))
        err = fill_gap(segments, (const cake__segments_gap_t *)(gaps->data + at));
    return err;
}
