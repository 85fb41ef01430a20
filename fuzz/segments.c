/* This target opens a directory whose segment is made from the input. The first byte selects whether the rest is stored
 * as it is, or is cut into frames that get valid checksums. A backend that opens must be readable and writable, and
 * must open again after a purge. */
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

#include "disk/copy.h"
#include "segments/segments.h"

static int read_row(void *sum, const cake_row_t *row)
{
    *(uint32_t *)sum += cake__segments_value_sum(row->key) + cake__segments_value_sum(row->value);
    return 0;
}

static int collect_name(void *names, const char *name)
{
    cake__put_bytes(names, name, strlen(name) + 1);
    return 0;
}

static uint32_t sum_rows(cake_storage_t *storage)
{
    cake__buf_t names = {.alloc = &cake__libc_alloc};
    uint32_t sum = 0;
    CAKE_ASSERT(storage->ops->keyspaces(storage, collect_name, &names) == 0);
    for (size_t at = 0; at < names.len; at += strlen((const char *)names.data + at) + 1) {
        const cake_slice_t name = cake__slice_str((const char *)names.data + at);
        CAKE_ASSERT(storage->ops->scan(storage, name, &(cake_scan_t){.limit = 0}, read_row, &sum) == 0);
    }
    cake__buf_free(&names);
    return sum;
}

/* Each frame is given as the length of its records, the length of its values, and those bytes. */
static void add_frames(const cake__segments_t *segments, cake__reader_t input, cake__buf_t *out)
{
    while (cake__reader_left(&input) >= 2) {
        cake__segments_frame_t frame = {.first = 1};
        uint8_t start[CAKE__SEGMENTS_FRAME_BYTES];
        frame.records.len = cake__get_u8(&input);
        frame.value_bytes = cake__get_u8(&input);
        frame.records.data = cake__get_bytes(&input, frame.records.len + frame.value_bytes);
        if (frame.records.data == NULL)
            return;
        cake__segments_frame_encode(&frame, cake__segments_seed(segments->salt, 1, segments->last->end + out->len),
                                    start);
        cake__put_bytes(out, start, sizeof start);
        cake__put_bytes(out, frame.records.data, frame.records.len + frame.value_bytes);
    }
}

static void write_files(const char *dir, const cake__segments_settings_t *settings, const uint8_t *data, size_t size)
{
    char path[CAKE__PATH_MAX];
    cake__buf_t bytes = {.alloc = &cake__libc_alloc};
    cake_storage_t *storage;
    CAKE_ASSERT(cake__segments_open(dir, settings, &storage) == 0);
    cake__segments_t *segments = cake__segments_of(storage);
    if ((data[0] & 1) != 0)
        add_frames(segments, cake__reader(data + 1, size - 1), &bytes);
    else
        cake__put_bytes(&bytes, data + 1, size - 1);
    if ((data[0] & 2) != 0) /* The frames count as acknowledged, so their values are not verified. */
        segments->last->end += bytes.len;
    cake_storage_close(storage);
    cake__segments_path(dir, 1, path);
    const int fd = open(path, O_WRONLY | O_CLOEXEC);
    const off_t offset = (data[0] & 4) != 0 ? 0 : CAKE__SEGMENTS_HEADER_BYTES;
    CAKE_ASSERT(bytes.len == 0 || pwrite(fd, bytes.data, bytes.len, offset) == (ssize_t)bytes.len);
    close(fd);
    cake__buf_free(&bytes);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const cake__segments_settings_t settings = {.given.caller_verifies_values = true, .has_no_thread = true};
    char dir[] = "/dev/shm/datacake-fuzz-XXXXXX";
    cake_storage_t *storage;
    if (size == 0)
        return 0;
    CAKE_ASSERT(mkdtemp(dir) != NULL);
    write_files(dir, &settings, data, size);
    const int err = cake__segments_open(dir, &settings, &storage);
    CAKE_ASSERT(err == 0 || err == CAKE_ECORRUPT || err == CAKE_EVERSION);
    if (err == 0) {
        const uint32_t sum = sum_rows(storage);
        cake__segments_of(storage)->reclaimer.purge_until = 1;
        while (cake__segments_purge(cake__segments_of(storage)))
            continue;
        CAKE_ASSERT(storage->ops->write(storage, &(cake_batch_t){.lane = 0}) == 0);
        cake_storage_close(storage);
        CAKE_ASSERT(cake__segments_open(dir, &settings, &storage) == 0 && sum_rows(storage) == sum);
        cake_storage_close(storage);
    }
    cake__dir_discard(dir);
    return 0;
}
