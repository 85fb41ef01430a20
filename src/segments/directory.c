/* directory.c names, lists and replaces the files of the backend. */
#include "segments/segments.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/sort.h"

#define SUFFIX         ".segment"
#define DIGITS         10u
#define DRAFT          "file.new"
#define MIGRATION      "migration.unfinished"
#define LMDB_FILE      "lane-000.mdb"
#define MARKER_BYTES   100u
#define MARKER_VERSION 100u

/* cake__segments_new has made sure that the names of all files fit. */
static void join(const char *dir, const char *name, char out[CAKE__PATH_MAX])
{
    if (cake__path_join(out, dir, name) != 0)
        out[0] = '\0';
}

static void remove_file(const char *dir, const char *name)
{
    char path[CAKE__PATH_MAX];
    join(dir, name, path);
    (void)unlink(path);
}

void cake__segments_path(const char *dir, uint64_t number, char out[CAKE__PATH_MAX])
{
    char name[32];
    (void)snprintf(name, sizeof name, "%010" PRIu64 SUFFIX, number);
    join(dir, name, out);
}

int cake__segments_list(const char *dir, cake__buf_t *numbers)
{
    DIR *listing = opendir(dir);
    if (listing == NULL)
        return cake__err_of_errno(errno);
    const struct dirent *entry;
    for (errno = 0; (entry = readdir(listing)) != NULL; errno = 0) {
        if (strspn(entry->d_name, "0123456789") != DIGITS || strcmp(entry->d_name + DIGITS, SUFFIX) != 0)
            continue;
        const uint64_t number = strtoull(entry->d_name, NULL, 10);
        cake__put_bytes(numbers, &number, sizeof number);
    }
    const int err = errno != 0 ? cake__err_of_errno(errno) : numbers->err;
    closedir(listing);
    if (numbers->len > 0)
        cake__sort(numbers->data, numbers->len / sizeof(uint64_t), sizeof(uint64_t), cake__compare_u64);
    return err;
}

static int write_draft(const char *path, cake_slice_t bytes)
{
    const int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, CAKE__FILE_MODE);
    if (fd < 0)
        return cake__err_of_errno(errno);
    errno = ENOSPC; /* A short write does not set errno. */
    const bool is_written = pwrite(fd, bytes.data, bytes.len, 0) == (ssize_t)bytes.len && fsync(fd) == 0;
    const int err = is_written ? 0 : cake__err_of_errno(errno);
    close(fd);
    return err;
}

int cake__segments_publish(const char *dir, const char *path, cake_slice_t bytes, bool *is_renamed)
{
    char draft[CAKE__PATH_MAX];
    join(dir, DRAFT, draft);
    int err = write_draft(draft, bytes);
    if (err == 0) {
        *is_renamed = true;
        err = rename(draft, path) == 0 ? cake__dir_sync(dir) : cake__err_of_errno(errno);
    }
    const int cause = errno;
    if (err != 0)
        (void)unlink(draft);
    errno = cause;
    return err;
}

/* ---- The marker -------------------------------------------------------------------------------------------------- */

/* The marker is the header of one of our SQLite files, with a format number that no version of that backend accepts. */
static void encode_marker(uint8_t out[MARKER_BYTES])
{
    static const char magic[] = "SQLite format 3", note[] = "The data is in *" SUFFIX;
    memset(out, 0, MARKER_BYTES);
    memcpy(out, magic, sizeof magic);
    cake__store_be(out + 60, MARKER_VERSION, 4);
    cake__copy(out + 68, "CAKE", 4);
    memcpy(out + 72, note, sizeof note);
}

/* The size is checked first, because closing a real database would drop this process's locks on it. */
static bool is_marker(const char *dir, const char *name)
{
    char path[CAKE__PATH_MAX];
    uint8_t expected[MARKER_BYTES], found[MARKER_BYTES];
    struct stat info;
    join(dir, name, path);
    const int fd = stat(path, &info) == 0 && info.st_size == MARKER_BYTES ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0)
        return false;
    encode_marker(expected);
    const bool is_same =
        pread(fd, found, sizeof found, 0) == MARKER_BYTES && memcmp(found, expected, sizeof found) == 0;
    close(fd);
    return is_same;
}

bool cake_segments_exist(const char *dir)
{
    return dir != NULL && (is_marker(dir, CAKE__SEGMENTS_MARKER) || is_marker(dir, LMDB_FILE));
}

const char *cake__segments_find_previous(const char *dir)
{
    static const char *const names[] = {CAKE__SEGMENTS_MARKER, LMDB_FILE};
    for (size_t i = 0; i < CAKE_COUNT_OF(names); i++) {
        char path[CAKE__PATH_MAX];
        join(dir, names[i], path);
        if (cake__path_exists(path))
            return is_marker(dir, names[i]) ? NULL : names[i];
    }
    return NULL;
}

int cake__segments_mark(const char *dir, const char *previous, bool *is_renamed)
{
    char path[CAKE__PATH_MAX];
    uint8_t marker[MARKER_BYTES];
    encode_marker(marker);
    join(dir, previous != NULL ? previous : CAKE__SEGMENTS_MARKER, path);
    return cake__segments_publish(dir, path, cake__slice(marker, sizeof marker), is_renamed);
}

/* The directory is synced first, because the previous process may have failed to do that after its last rename. */
int cake__segments_sweep(const char *dir)
{
    static const char *const leftovers[] = {CAKE__SEGMENTS_MARKER "-wal",
                                            CAKE__SEGMENTS_MARKER "-shm",
                                            CAKE__SEGMENTS_MARKER "-commits",
                                            LMDB_FILE "-lock",
                                            DRAFT,
                                            MIGRATION};
    char from[CAKE__PATH_MAX], to[CAKE__PATH_MAX];
    join(dir, LMDB_FILE, from);
    join(dir, CAKE__SEGMENTS_MARKER, to);
    if (is_marker(dir, LMDB_FILE) && rename(from, to) != 0)
        return cake__err_of_errno(errno);
    const int err = cake__dir_sync(dir);
    for (size_t i = 0; err == 0 && i < CAKE_COUNT_OF(leftovers); i++)
        remove_file(dir, leftovers[i]);
    return err;
}

/* ---- Migration --------------------------------------------------------------------------------------------------- */

static void discard_segments(const char *dir)
{
    cake__buf_t numbers = {.alloc = &cake__libc_alloc};
    (void)cake__segments_list(dir, &numbers);
    for (size_t at = 0; at < numbers.len; at += sizeof(uint64_t)) {
        char path[CAKE__PATH_MAX];
        cake__segments_path(dir, *(const uint64_t *)(numbers.data + at), path);
        (void)unlink(path);
    }
    cake__buf_free(&numbers);
    remove_file(dir, CAKE__SEGMENTS_POSITION);
}

/* A database also appears beside finished segments if someone deletes the marker and starts an earlier version. */
int cake__segments_begin_migration(const char *dir, const char *previous, const cake_log_t *log)
{
    char path[CAKE__PATH_MAX];
    cake__buf_t numbers = {.alloc = &cake__libc_alloc};
    bool is_renamed;
    const int err = cake__segments_list(dir, &numbers);
    const bool has_segments = numbers.len > 0;
    cake__buf_free(&numbers);
    if (err != 0)
        return err;
    join(dir, MIGRATION, path);
    if (has_segments && !cake__path_exists(path)) {
        cake__log(log, CAKE_LOG_ERROR,
                  "%s has both segment files and the database %s, and a migration would delete the segment files; to "
                  "continue with the database, move *" SUFFIX " out of the directory",
                  dir, previous);
        return CAKE_ECONFLICT;
    }
    discard_segments(dir);
    return cake__segments_publish(dir, path, cake__slice_str("\n"), &is_renamed);
}

/* The note has to outlast the segments, even in a power failure. */
void cake__segments_cancel_migration(const char *dir)
{
    cake__buf_t numbers = {.alloc = &cake__libc_alloc};
    discard_segments(dir);
    if (cake__segments_list(dir, &numbers) == 0 && numbers.len == 0 && cake__dir_sync(dir) == 0)
        remove_file(dir, MIGRATION);
    cake__buf_free(&numbers);
}
