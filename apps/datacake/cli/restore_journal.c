#include "cli/restore_journal.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <xxhash.h>

#define ENTRY_BYTES  17u
#define LOCK_WAIT_MS 10000u

/* A keyspace can have a key of each type under one name. */
static const char *entry_of(const key_batch_t *batch, size_t index, char out[ENTRY_BYTES])
{
    const batch_key_t *key = &batch->keys[index];
    const cake_slice_t name = batch_name(batch, index);
    snprintf(out, ENTRY_BYTES, "%016llx", (unsigned long long)XXH64(name.data, name.len, key->type));
    return out;
}

/* Other users can create files in the directory, so the journal must belong to this user. */
static int read_file(restore_journal_t *journal)
{
    struct stat info;
    json_decref(journal->keys);
    journal->keys = NULL;
    const int fd = open(journal->path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0 && errno == ENOENT)
        journal->keys = json_object();
    else if (fd >= 0 && fstat(fd, &info) == 0 && info.st_uid == geteuid())
        journal->keys = json_loadfd(fd, 0, NULL);
    if (fd >= 0)
        close(fd);
    if (json_is_object(journal->keys))
        return 0;
    return fail(journal->args, EXIT_OTHER,
                "cannot read %s, which lists the keys of an interrupted restore; delete the file, and restore the keys "
                "that may be incomplete with --replace",
                journal->path);
}

static bool write_file(const restore_journal_t *journal)
{
    char draft[sizeof journal->path + 8], *text = json_dumps(journal->keys, JSON_COMPACT);
    snprintf(draft, sizeof draft, "%s.XXXXXX", journal->path);
    const int fd = text != NULL ? mkstemp(draft) : -1;
    const bool is_written = fd >= 0 && write(fd, text, strlen(text)) == (ssize_t)strlen(text) && fdatasync(fd) == 0 &&
                            rename(draft, journal->path) == 0;
    const int cause = errno;
    if (fd >= 0)
        close(fd);
    if (fd >= 0 && !is_written)
        unlink(draft);
    free(text);
    errno = cause;
    return is_written;
}

int journal_open(restore_journal_t *journal, const draft_job_t *job, const char *uuid, const char *target)
{
    const uint64_t hash = XXH64(target, strlen(target), XXH64(uuid, strlen(uuid), geteuid()));
    *journal = (restore_journal_t){.args = job->args};
    snprintf(journal->dir, sizeof journal->dir, "%.*s/", (int)(strrchr(job->draft.to, '/') - job->draft.to),
             job->draft.to);
    snprintf(journal->path, sizeof journal->path, "%sdatacake-unfinished-%016llx", journal->dir,
             (unsigned long long)hash);
    return read_file(journal);
}

bool journal_concerns(const destination_t *destination, size_t index)
{
    const batch_key_t *key = &destination->batch.keys[index];
    return !destination->has_atomic_keys && (key->type != CAKE_RDB_STRING || key->is_counter) &&
           (!key->exists || destination->replaces);
}

static int change_file(restore_journal_t *journal, const destination_t *destination, bool is_unfinished)
{
    char entry[ENTRY_BYTES];
    const int status = read_file(journal);
    for (size_t i = 0; status == 0 && i < destination->batch.count; i++) {
        if (!journal_concerns(destination, i))
            continue;
        if (!is_unfinished)
            (void)json_object_del(journal->keys, entry_of(&destination->batch, i, entry));
        else if (json_object_set_new(journal->keys, entry_of(&destination->batch, i, entry), json_true()) != 0)
            return fail(journal->args, EXIT_OTHER, "out of memory");
    }
    if (status != 0 ||
        (json_object_size(journal->keys) > 0 ? write_file(journal) : unlink(journal->path) == 0 || errno == ENOENT))
        return status;
    return fail(journal->args, EXIT_OTHER, "cannot write %s: %s; set TMPDIR to a directory with free space",
                journal->path, strerror(errno));
}

int journal_record(restore_journal_t *journal, const destination_t *destination, bool is_unfinished)
{
    size_t first = 0;
    while (first < destination->batch.count && !journal_concerns(destination, first))
        first++;
    if (first == destination->batch.count)
        return 0;
    const int lock = open(journal->dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    for (unsigned waited = 0; lock >= 0 && flock(lock, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK; waited++) {
        if (waited == LOCK_WAIT_MS) {
            close(lock);
            return fail(journal->args, EXIT_OTHER, "another process keeps %s locked; set TMPDIR to another directory",
                        journal->dir);
        }
        nanosleep(&(struct timespec){.tv_nsec = 1000000}, NULL);
    }
    const int status = change_file(journal, destination, is_unfinished);
    if (lock >= 0)
        close(lock);
    return status;
}

bool journal_has(const restore_journal_t *journal, const key_batch_t *batch, size_t index)
{
    char entry[ENTRY_BYTES];
    return json_object_get(journal->keys, entry_of(batch, index, entry)) != NULL;
}
