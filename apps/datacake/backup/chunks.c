/* chunks.c names, reads, checks and writes the chunks of a backup, as chunks.h describes. */
#include "backup/chunks.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#define DIGITS 10

void chunks_format_name(uint64_t number, char name[BACKUP_NAME_MAX])
{
    snprintf(name, BACKUP_NAME_MAX, CHUNKS_DIR "/%0*llu", DIGITS, (unsigned long long)number);
}

bool chunks_is_name(const char *name)
{
    const size_t len = strlen(CHUNKS_DIR "/");
    return strncmp(name, CHUNKS_DIR "/", len) == 0 && strspn(name + len, "0123456789") == DIGITS &&
           name[len + DIGITS] == 0;
}

static void join_path(const char *dir, uint64_t number, char path[BACKUP_PATH_MAX])
{
    char name[BACKUP_NAME_MAX];
    chunks_format_name(number, name);
    snprintf(path, BACKUP_PATH_MAX, "%s/%s", dir, name);
}

bool chunks_read_file(const char *dir, uint64_t number, text_t *out)
{
    char path[BACKUP_PATH_MAX], piece[64 << 10];
    join_path(dir, number, path);
    text_clear(out);
    const int file = open(path, O_RDONLY | O_CLOEXEC);
    if (file < 0)
        return errno == ENOENT;
    ssize_t len = 0;
    while (!out->failed && out->len <= CAKE_SHARD_CHUNK_MAX && (len = read(file, piece, sizeof piece)) > 0)
        text_append(out, piece, (size_t)len);
    const int error = len < 0 ? errno : out->failed ? ENOMEM : len > 0 ? EFBIG : 0;
    close(file);
    errno = error;
    return error == 0;
}

int chunks_add(chunk_sink_t *sink, cake_slice_t chunk)
{
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    if (cake_shard_check(chunk, &sink->checked, &outcome) != 0)
        return fail(sink->args, EXIT_OTHER, "%s: %s; use another backup", sink->from, outcome.message);
    return sink->take != NULL ? sink->take(sink, sink->checked.chunks - 1, chunk) : 0;
}

int chunks_add_directory(chunk_sink_t *sink)
{
    text_t chunk = TEXT_INIT(0);
    int status = 0;
    do {
        if (!chunks_read_file(sink->from, sink->checked.chunks, &chunk))
            status = fail(sink->args, EXIT_OTHER, "cannot read chunk %llu in %s/" CHUNKS_DIR ": %s",
                          (unsigned long long)sink->checked.chunks, sink->from, strerror(errno));
        else if (chunk.len > 0)
            status = chunks_add(sink, (cake_slice_t){chunk.data, chunk.len});
    } while (status == 0 && chunk.len > 0);
    text_free(&chunk);
    return status;
}

int chunks_finish(const chunk_sink_t *sink, backup_info_t *info)
{
    info->sharded_keyspaces = sink->checked.keyspaces;
    info->sharded_records = sink->checked.records;
    if (sink->checked.is_complete)
        return 0;
    return fail(sink->args, EXIT_OTHER,
                "%s lacks chunk %llu of the sharded keyspaces; use a complete backup that a running cluster has made",
                sink->from, (unsigned long long)sink->checked.chunks);
}

int chunks_write_file(chunk_sink_t *sink, uint64_t number, cake_slice_t chunk)
{
    char parent[BACKUP_PATH_MAX], path[BACKUP_PATH_MAX];
    snprintf(parent, sizeof parent, "%s/" CHUNKS_DIR, (const char *)sink->arg);
    join_path(sink->arg, number, path);
    const int file =
        number > 0 || mkdir(parent, 0700) == 0 ? open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600) : -1;
    ssize_t written = file < 0 ? -1 : 0;
    for (size_t at = 0; written >= 0 && at < chunk.len; at += (size_t)written)
        written = write(file, (const char *)chunk.data + at, chunk.len - at);
    const int status = written >= 0 && fsync(file) == 0 && datadir_sync(parent) == 0
                           ? 0
                           : fail(sink->args, EXIT_OTHER, "cannot write %s: %s; free some space, or use another disk",
                                  path, strerror(errno));
    if (file >= 0)
        close(file);
    return status;
}
