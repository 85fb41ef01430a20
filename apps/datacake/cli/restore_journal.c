#include "cli/restore_journal.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include <xxhash.h>

#define ENTRY_BYTES 17u

/* A keyspace can have a key of each type under one name. */
static const char *entry_of(const key_batch_t *batch, size_t index, char out[ENTRY_BYTES])
{
    const batch_key_t *key = &batch->keys[index];
    const cake_slice_t name = batch_name(batch, index);
    snprintf(out, ENTRY_BYTES, "%016llx", (unsigned long long)XXH64(name.data, name.len, key->type));
    return out;
}

/* Other users can create files in the directory, so the journal must belong to this user. */
int journal_open(restore_journal_t *journal, const draft_job_t *job, const char *uuid, const char *target)
{
    const int parent_len = (int)(strrchr(job->draft.to, '/') - job->draft.to);
    const uint64_t hash = XXH64(target, strlen(target), XXH64(uuid, strlen(uuid), geteuid()));
    struct stat info;
    *journal = (restore_journal_t){.args = job->args};
    snprintf(journal->path, sizeof journal->path, "%.*s/datacake-unfinished-%016llx", parent_len, job->draft.to,
             (unsigned long long)hash);
    const int fd = open(journal->path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0 && errno == ENOENT)
        journal->keys = json_object();
    else if (fd >= 0 && fstat(fd, &info) == 0 && info.st_uid == geteuid())
        journal->keys = json_loadfd(fd, 0, NULL);
    if (fd >= 0)
        close(fd);
    if (json_is_object(journal->keys))
        return 0;
    return fail(job->args, EXIT_OTHER,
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

int journal_save(restore_journal_t *journal)
{
    if (!journal->is_changed)
        return 0;
    journal->is_changed = false;
    if (json_object_size(journal->keys) > 0 ? write_file(journal) : unlink(journal->path) == 0 || errno == ENOENT)
        return 0;
    return fail(journal->args, EXIT_OTHER, "cannot write %s: %s; set TMPDIR to a directory with free space",
                journal->path, strerror(errno));
}

bool journal_has(const restore_journal_t *journal, const key_batch_t *batch, size_t index)
{
    char entry[ENTRY_BYTES];
    return json_object_get(journal->keys, entry_of(batch, index, entry)) != NULL;
}

bool journal_set(restore_journal_t *journal, const key_batch_t *batch, size_t index, bool is_unfinished)
{
    char entry[ENTRY_BYTES];
    if (journal_has(journal, batch, index) == is_unfinished)
        return true;
    journal->is_changed = true;
    return (is_unfinished ? json_object_set_new(journal->keys, entry_of(batch, index, entry), json_true())
                          : json_object_del(journal->keys, entry_of(batch, index, entry))) == 0;
}
