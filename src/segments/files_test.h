/* files_test.h has what the tests of the segment files share. Include cmocka first. */
#ifndef CAKE_SEGMENTS_FILES_TEST_H
#define CAKE_SEGMENTS_FILES_TEST_H

#include <stdio.h>
#include <sys/stat.h>

#include "disk/crash_test.h"
#include "segments/segments.h"

#define SMALL_SEGMENT_BYTES 2048u

static const cake_log_t test_log = {cake__test_log, NULL, CAKE_LOG_WARN};

static inline int open_small_with(const char *dir, const cake_alloc_t *alloc, cake_storage_t **storage)
{
    const cake__segments_settings_t settings = {
        .given = {.alloc = alloc, .log = &test_log}, .segment_bytes = SMALL_SEGMENT_BYTES, .has_no_thread = true};
    return cake__segments_open(dir, &settings, storage);
}

static inline int open_small(const char *dir, cake_storage_t **storage)
{
    return open_small_with(dir, NULL, storage);
}

static inline void read_whole_file(const char *path, cake__buf_t *out)
{
    struct stat info;
    const int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) /* A purge may have deleted the file. */
        return;
    assert_int_equal(fstat(fd, &info), 0);
    size_t len = (size_t)info.st_size;
    assert_int_equal(cake__segments_read_some(fd, cake__buf_extend(out, len + 1), &len, 0), 0);
    out->len -= (size_t)info.st_size + 1 - len;
    close(fd);
}

/* The tests check what the backend does with its files, and real fsyncs would take most of their time. */
int fsync(int fd)
{
    return 0;
}

int fdatasync(int fd)
{
    return 0;
}

#endif
