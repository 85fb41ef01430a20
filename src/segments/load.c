/* load.c rebuilds the index from the files, and decides whether an invalid frame is a torn write or damage.
 *
 * Only the last frame can be torn, because a frame is synced before the next one is written. An invalid frame is
 * therefore damage if a valid frame or another segment follows, or if the position file says that it was acknowledged.
 * That file is written after each fsync but rarely synced, so it can lag behind the segments and is never ahead. */
#include "segments/segments.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#define SEARCH_BYTES (1u << 20)

typedef struct {
    cake__segments_t *segments;
    cake__segments_position_t acknowledged;
    uint64_t first; /* The segments from this one on are required. */
    cake__segments_window_t frames;
    cake__segments_window_t values;
    cake__buf_t *gaps;
} loader_t;

/* Returns CAKE_ENOTFOUND if the file is missing, and CAKE_ECORRUPT if it is invalid. */
int cake__segments_read_position(const char *dir, cake__segments_position_t *out)
{
    char path[CAKE__PATH_MAX];
    uint8_t bytes[CAKE__SEGMENTS_POSITION_BYTES] = {0};
    size_t len = sizeof bytes;
    *out = (cake__segments_position_t){0, 0};
    if (cake__path_join(path, dir, CAKE__SEGMENTS_POSITION) != 0)
        return CAKE_ETOOBIG;
    const int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return errno == ENOENT ? CAKE_ENOTFOUND : cake__err_of_errno(errno);
    const int err = cake__segments_read_some(fd, bytes, &len, 0);
    close(fd);
    return err != 0 || cake__segments_position_decode(bytes, out) ? err : CAKE_ECORRUPT;
}

static int report_missing(const cake__segments_t *segments, uint64_t number)
{
    char path[CAKE__PATH_MAX];
    cake__segments_path(segments->dir, number, path);
    cake__log(&segments->log, CAKE_LOG_ERROR, "%s is missing", path);
    return CAKE_ECORRUPT;
}

/* Opens the consecutive segments at the end of the list. A crash may have undone the deletion of earlier ones. */
static int open_files(cake__segments_t *segments, const uint64_t *numbers, size_t count)
{
    size_t start = count - 1;
    while (start > 0 && numbers[start - 1] + 1 == numbers[start])
        start--;
    int err = 0;
    for (size_t i = start; i < count && err == 0; i++) {
        char path[CAKE__PATH_MAX];
        cake__segments_path(segments->dir, numbers[i], path);
        const int fd = open(path, O_RDONLY | O_CLOEXEC);
        if (fd >= 0) {
            err = cake__segments_add_file(segments, numbers[i], fd);
        } else if (errno == ENOENT) {
            err = report_missing(segments, numbers[i]);
        } else {
            err = cake__err_of_errno(errno);
            cake__log(&segments->log, CAKE_LOG_ERROR, "cannot open %s: %s", path, strerror(errno));
        }
    }
    return err;
}

static int read_header(loader_t *loader, const cake__segment_file_t *file, cake__segments_header_t *header)
{
    cake__segments_t *segments = loader->segments;
    uint8_t bytes[CAKE__SEGMENTS_HEADER_BYTES];
    const int err = cake__segments_read(segments, file, bytes, sizeof bytes, 0);
    if (err != 0)
        return err;
    if (!cake__segments_header_decode(bytes, header))
        return cake__segments_report(segments, file->number, "the header is invalid", 0);
    if (header->version > CAKE__SEGMENTS_VERSION)
        return cake__refuse_newer(segments->dir, header->version, CAKE__SEGMENTS_VERSION, &segments->log);
    if (file == segments->first)
        segments->salt = header->salt;
    if (header->salt != segments->salt || header->number != file->number)
        return cake__segments_report(segments, file->number, "the header belongs to another file", 0);
    loader->first = cake__max_u64(loader->first, header->first);
    return 0;
}

/* Applies the frames up to the limit, or up to the first invalid one. Frames that end after `trusted` may be torn. */
static int replay(loader_t *loader, cake__segment_file_t *file, uint64_t trusted, uint64_t limit)
{
    cake__segments_t *segments = loader->segments;
    for (;;) {
        cake__segments_frame_t frame;
        const uint64_t offset = file->end;
        int err = cake__segments_view_frame(&loader->frames, file, offset, limit, &frame);
        if (err == 0 && offset + cake__segments_frame_size(&frame) > trusted)
            err = cake__segments_verify_values(&loader->values, file, offset, &frame);
        if (err != 0)
            return err == CAKE_ENOTFOUND ? 0 : err;
        err = cake__segments_apply(segments, file, &frame);
        if (err != 0)
            return err == CAKE_ECORRUPT ? cake__segments_report(segments, file->number, "a record is invalid", offset)
                                        : err;
        loader->first = cake__max_u64(loader->first, frame.first);
        segments->appender.is_in_doubt = file->end > trusted;
        segments->appender.doubt_offset = offset;
    }
}

/* Finds the offset of the first valid frame after file->end, or returns CAKE_ENOTFOUND. */
static int find_later_frame(loader_t *loader, const cake__segment_file_t *file, uint64_t size, uint64_t *found)
{
    for (uint64_t offset = file->end + 1; offset + CAKE__SEGMENTS_FRAME_BYTES <= size; offset += SEARCH_BYTES) {
        cake_slice_t piece;
        const size_t len = (size_t)cake__min_u64(size - offset, SEARCH_BYTES + CAKE__SEGMENTS_MAGIC_BYTES - 1);
        int err = cake__segments_view(&loader->values, file, offset, len, &piece);
        if (err != 0)
            return err;
        const uint8_t *start = piece.data, *at = start;
        while ((at = memmem(at, len - (size_t)(at - start), CAKE__SEGMENTS_FRAME_MAGIC, CAKE__SEGMENTS_MAGIC_BYTES)) !=
               NULL) {
            cake__segments_frame_t frame;
            *found = offset + (uint64_t)(at++ - start);
            err = cake__segments_view_frame(&loader->frames, file, *found, size, &frame);
            if (err != CAKE_ENOTFOUND)
                return err;
        }
    }
    return CAKE_ENOTFOUND;
}

/* Advances over the damaged frames at file->end. Returns CAKE_ENOTFOUND if the rest of the file is not damage. */
static int skip_gap(loader_t *loader, cake__segment_file_t *file, uint64_t trusted, uint64_t limit)
{
    cake__segments_gap_t gap = {file->number, file->end, 0};
    const int err = find_later_frame(loader, file, limit, &gap.end);
    if (err == CAKE_ENOTFOUND && file->end < trusted)
        gap.end = trusted;
    else if (err != 0)
        return err;
    if (loader->gaps == NULL)
        return cake__segments_report(loader->segments, file->number, "an acknowledged write is invalid", file->end);
    cake__put_bytes(loader->gaps, &gap, sizeof gap);
    file->end = gap.end;
    return loader->gaps->err;
}

static int load_file(loader_t *loader, cake__segment_file_t *file)
{
    cake__segments_header_t next = {.previous_bytes = 0};
    struct stat info;
    int err = file->next != NULL ? read_header(loader, file->next, &next) : 0;
    if (err != 0)
        return err;
    if (fstat(file->fd, &info) != 0)
        return cake__err_of_errno(errno);
    const uint64_t size = (uint64_t)info.st_size;
    const uint64_t trusted = file->next != NULL                            ? next.previous_bytes
                             : file->number == loader->acknowledged.number ? loader->acknowledged.end
                                                                           : 0;
    if (size < trusted)
        return cake__segments_report(loader->segments, file->number, "the file is truncated", size);
    loader->segments->appender.is_in_doubt = false;
    const uint64_t limit = file->next != NULL ? trusted : size;
    while (err == 0 && (err = replay(loader, file, trusted, limit)) == 0)
        err = skip_gap(loader, file, trusted, limit);
    return err == CAKE_ENOTFOUND ? 0 : err;
}

static int load_files(loader_t *loader)
{
    cake__segments_t *segments = loader->segments;
    const uint64_t oldest = segments->first->number;
    cake__segments_header_t header;
    if (segments->last->number < loader->acknowledged.number)
        return report_missing(segments, loader->acknowledged.number);
    int err = read_header(loader, segments->first, &header);
    for (cake__segment_file_t *file = segments->first; file != NULL && err == 0; file = file->next)
        err = load_file(loader, file);
    if (err == 0 && loader->first < oldest)
        return report_missing(segments, oldest - 1);
    return err;
}

static int check_position(const cake__segments_t *segments, int err)
{
    if (err == CAKE_ECORRUPT)
        cake__log(&segments->log, CAKE_LOG_WARN,
                  "%s/" CAKE__SEGMENTS_POSITION " is invalid, so damage to the last write would go unnoticed",
                  segments->dir);
    else if (err != 0)
        cake__log(&segments->log, CAKE_LOG_ERROR, "%s/" CAKE__SEGMENTS_POSITION " %s", segments->dir,
                  err == CAKE_ENOTFOUND ? "is missing" : "cannot be read");
    return err == CAKE_ECORRUPT ? 0 : err == CAKE_ENOTFOUND ? CAKE_ECORRUPT : err;
}

/* The position is read first, because another process may be writing. */
int cake__segments_load(cake__segments_t *segments, cake__buf_t *gaps)
{
    loader_t loader = {segments, .frames = cake__segments_window(segments), .values = cake__segments_window(segments),
                       .gaps = gaps};
    cake__buf_t numbers = {.alloc = &segments->alloc};
    const int position_err = cake__segments_read_position(segments->dir, &loader.acknowledged);
    int err = cake__segments_list(segments->dir, &numbers);
    if (err == 0 && numbers.len == 0)
        err = loader.acknowledged.number == 0 && !cake_segments_exist(segments->dir)
                  ? CAKE_ENOTFOUND
                  : report_missing(segments, cake__max_u64(loader.acknowledged.number, 1));
    if (err == 0)
        err = check_position(segments, position_err);
    if (err == 0)
        err = open_files(segments, (const uint64_t *)numbers.data, numbers.len / sizeof(uint64_t));
    if (err == 0)
        err = load_files(&loader);
    cake__buf_free(&numbers);
    cake__buf_free(&loader.frames.bytes);
    cake__buf_free(&loader.values.bytes);
    return err;
}
