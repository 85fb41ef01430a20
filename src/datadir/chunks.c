/* chunks.c names, reads, checks and writes the chunks of a backup, as chunks.h describes. */
#include "datadir/chunks.h"

#include "cluster/transfer.h"
#include "datadir/backends.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define DIGITS 10

void cake__chunks_format_name(uint64_t number, char name[CAKE__BACKUP_NAME_MAX])
{
    snprintf(name, CAKE__BACKUP_NAME_MAX, CAKE__CHUNKS_DIR "/%0*llu", DIGITS, (unsigned long long)number);
}

bool cake__chunks_is_name(const char *name)
{
    const size_t len = strlen(CAKE__CHUNKS_DIR "/");
    return strncmp(name, CAKE__CHUNKS_DIR "/", len) == 0 && strspn(name + len, "0123456789") == DIGITS &&
           name[len + DIGITS] == 0;
}

static void join_path(const char *dir, uint64_t number, char path[CAKE__BACKUP_PATH_MAX])
{
    char name[CAKE__BACKUP_NAME_MAX];
    cake__chunks_format_name(number, name);
    snprintf(path, CAKE__BACKUP_PATH_MAX, "%s/%s", dir, name);
}

/* Returns 0 or an errno value. */
static int read_whole(int file, cake__chunk_file_t *out)
{
    struct stat status;
    if (fstat(file, &status) != 0)
        return errno;
    const size_t size = (size_t)status.st_size;
    if (size > CAKE_SHARD_CHUNK_MAX)
        return EFBIG;
    char *data = realloc(out->data, size + 1);
    if (data == NULL)
        return ENOMEM;
    out->data = data;
    ssize_t len = 0;
    while (out->len < size && (len = read(file, data + out->len, size - out->len)) > 0)
        out->len += (size_t)len;
    return len < 0 ? errno : 0;
}

bool cake__chunks_read_file(const char *dir, uint64_t number, cake__chunk_file_t *out)
{
    char path[CAKE__BACKUP_PATH_MAX];
    join_path(dir, number, path);
    out->len = 0;
    const int file = open(path, O_RDONLY | O_CLOEXEC);
    if (file < 0)
        return errno == ENOENT;
    const int error = read_whole(file, out);
    close(file);
    errno = error;
    return error == 0;
}

int cake__chunks_add(cake__chunk_sink_t *sink, cake_slice_t chunk)
{
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    if (cake__check_canceled(&sink->reporter) != 0)
        return CAKE_ECANCELED;
    if (cake_shard_check(chunk, &sink->checked, &outcome) != 0)
        return cake__report(&sink->reporter, CAKE_ECORRUPT, "%s: %s; use another backup", sink->from, outcome.message);
    return sink->take != NULL ? sink->take(sink, sink->checked.chunks - 1, chunk) : 0;
}

/* The Python package of version 0.4.0 kept the chunks as rows of a storage backend, as cake_backup does.
 * A damaged database could crash the process, so its checksum is verified first. Adding checksums to the rows would
 * change the file. */
static int add_rows(cake__chunk_sink_t *sink)
{
    char path[CAKE__BACKUP_PATH_MAX];
    cake__backup_info_t info;
    cake__datadir_owner_t owner;
    cake_storage_t *storage = NULL;
    int result = 0;
    snprintf(path, sizeof path, "%s/" CAKE__CHUNKS_DIR, sink->from);
    int err = cake__manifest_check(&sink->reporter, sink->from, CAKE__MANIFEST_ADVICE, &info);
    if (err != 0 || !info.has_python_chunks)
        return err;
    if ((err = cake__manifest_read_owner(sink->from, &owner)) != 0)
        return cake__report(&sink->reporter, err, "cannot read %s/" CAKE__MANIFEST_PYTHON ": %s", sink->from,
                            cake_strerror(err));
    const cake__backend_options_t unchanging = {.kind = owner.storage, .omits_checksums = true};
    if ((err = cake__open_backend(unchanging, path, &storage)) != 0)
        return cake__report(&sink->reporter, CAKE_EIO, "cannot open %s: %s; that directory must be writable", path,
                            cake_strerror(err));
    while (err == 0 && result == 0 && !sink->checked.is_complete) {
        uint8_t key[sizeof sink->checked.chunks];
        cake_doc_t *doc = NULL;
        cake__store_be(key, sink->checked.chunks, sizeof key);
        err = storage->ops->get(storage, cake__slice_str(CAKE__CHUNK_ROWS), cake__slice(key, sizeof key), &doc);
        result = err == 0 ? cake__chunks_add(sink, cake_doc_value(doc)) : 0;
        cake_doc_free(doc);
    }
    cake_storage_close(storage);
    return err == 0 ? result
                    : cake__report(&sink->reporter, err == CAKE_ENOTFOUND ? CAKE_ECORRUPT : err,
                                   "cannot read chunk %llu in %s: %s", (unsigned long long)sink->checked.chunks, path,
                                   cake_strerror(err));
}

int cake__chunks_add_directory(cake__chunk_sink_t *sink)
{
    if (cake__datadir_has(sink->from, CAKE__MANIFEST_PYTHON))
        return add_rows(sink);
    cake__chunk_file_t chunk = {0};
    int err = 0;
    do {
        if (!cake__chunks_read_file(sink->from, sink->checked.chunks, &chunk))
            err = cake__report(&sink->reporter, CAKE_EIO, "cannot read chunk %llu in %s/" CAKE__CHUNKS_DIR ": %s",
                               (unsigned long long)sink->checked.chunks, sink->from, strerror(errno));
        else if (chunk.len > 0)
            err = cake__chunks_add(sink, (cake_slice_t){chunk.data, chunk.len});
    } while (err == 0 && chunk.len > 0);
    free(chunk.data);
    return err;
}

int cake__chunks_finish(const cake__chunk_sink_t *sink, cake__backup_info_t *info)
{
    info->sharded_keyspaces = sink->checked.keyspaces;
    info->sharded_records = sink->checked.records;
    info->stream = sink->checked.stream;
    if (sink->checked.is_complete)
        return 0;
    return cake__report(
        &sink->reporter, CAKE_ECORRUPT,
        "%s lacks chunk %llu of the sharded keyspaces; use a complete backup that a running cluster has made",
        sink->from, (unsigned long long)sink->checked.chunks);
}

int cake__chunks_write_file(cake__chunk_sink_t *sink, uint64_t number, cake_slice_t chunk)
{
    char parent[CAKE__BACKUP_PATH_MAX], path[CAKE__BACKUP_PATH_MAX];
    snprintf(parent, sizeof parent, "%s/" CAKE__CHUNKS_DIR, (const char *)sink->arg);
    join_path(sink->arg, number, path);
    const int file =
        number > 0 || mkdir(parent, 0700) == 0 ? open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600) : -1;
    ssize_t written = file < 0 ? -1 : 0;
    for (size_t at = 0; written >= 0 && at < chunk.len; at += (size_t)written)
        written = write(file, (const char *)chunk.data + at, chunk.len - at);
    const int err =
        written >= 0 && fsync(file) == 0 && cake__dir_sync(parent) == 0
            ? 0
            : cake__report(&sink->reporter, cake__err_of_errno(errno),
                           "cannot write %s: %s; free some space, or use another disk", path, strerror(errno));
    if (file >= 0)
        close(file);
    return err;
}
