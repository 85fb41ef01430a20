/* download.c fetches a backup from a running node, and shows the progress. */
#include "backup/download.h"

#include "backup/tar.h"
#include "client/client.h"
#include "common/progress.h"

#include <errno.h>
#include <stdio.h>

#define MIB_SHIFT 20
/* A smaller download is too short to need a progress display. */
#define PROGRESS_MIN_MIB 10u

typedef struct download {
    const draft_job_t *job;
    client_t *client;
    response_t response;
    tar_unpacker_t unpacker;
    progress_t progress;
    uint64_t received;
    /* This is the errno value of a failed write, or 0. */
    int write_error;
} download_t;

static int start_progress(const args_t *args, progress_t *progress, uint64_t total)
{
    if (progress_start(progress, args_value(args, "progress", NULL), "backup", total) != 0)
        return fail(args, EXIT_USAGE, "--progress must be bar, lines or none");
    progress->unit = "MiB";
    return 0;
}

int download_prepare(draft_job_t *job)
{
    progress_t progress;
    client_t *client = NULL;
    int status = start_progress(job->args, &progress, 0);
    if (status == 0)
        status = client_from_args(job->args, &client);
    if (status == 0)
        snprintf(job->draft.from, sizeof job->draft.from, "%s", client_url(client));
    client_close(client);
    return status;
}

static int receive_piece(void *arg, const char *data, size_t len)
{
    download_t *download = arg;
    if (download->received == 0) {
        /* The snapshot may take any time, but a transfer that has begun must not stall. */
        client_set_timeout(download->client, CLIENT_TIMEOUT_MS);
        progress_clear(&download->progress);
        start_progress(download->job->args, &download->progress, download->response.length);
    }
    download->received += len;
    const int err = tar_unpacker_write(&download->unpacker, data, len);
    if (err == CAKE_EIO)
        download->write_error = errno;
    if (err == 0 && (download->response.length | download->received) >> MIB_SHIFT >= PROGRESS_MIN_MIB)
        progress_show(&download->progress, download->received, download->received >> MIB_SHIFT);
    return err;
}

static int report_failure(const download_t *download, int err)
{
    const draft_job_t *job = download->job;
    const args_t *args = job->args;
    const int status = download->response.status;
    if (err > 0) /* The sink of the chunks has printed the error. */
        return err;
    if (err == CAKE_ECANCELED)
        return fail(args, EXIT_OTHER, "%s; nothing was kept", download->unpacker.held.data);
    if (download->write_error != 0 && download->response.length == 0)
        return fail(args, EXIT_OTHER, "cannot write %s: %s; free some space, or use another disk", job->draft.to,
                    strerror(download->write_error));
    if (download->write_error != 0)
        return fail(args, EXIT_OTHER,
                    "cannot write %s: %s; the backup needs %llu MiB, so free some space or use "
                    "another disk",
                    job->draft.to, strerror(download->write_error),
                    (unsigned long long)(download->response.length >> MIB_SHIFT) + 1);
    char total[32] = "";
    if (download->response.length != 0)
        snprintf(total, sizeof total, " of %llu", (unsigned long long)download->response.length);
    if (status == 200 && (err == CAKE_ECONNECTION || err == CAKE_ETIMEDOUT))
        return fail(args, EXIT_UNREACHABLE,
                    "the download from %s stopped after %llu%s bytes: %s; nothing was kept, so check the node "
                    "and run the backup again",
                    job->draft.from, (unsigned long long)download->received, total, client_message(download->client));
    if (status == 200)
        return fail(args, EXIT_OTHER,
                    "%s did not send a valid backup; check that --http is the address of a node, and that this "
                    "program is as new as the node",
                    job->draft.from);
    if (err == 0 && status == 404)
        return fail(args, EXIT_OTHER,
                    "%s does not support network backups; upgrade the node, or use --data-dir on its machine",
                    job->draft.from);
    return client_fail(args, download->client, err, &download->response);
}

int download_backup(const draft_job_t *job, cake__backup_info_t *info)
{
    char dir[sizeof job->draft.path];
    cake__chunk_sink_t chunks = CAKE__CHUNK_SINK_INIT(&job->draft);
    chunks.take = cake__chunks_write_file;
    chunks.arg = memcpy(dir, job->draft.path, sizeof dir);
    download_t download = {.job = job, .unpacker = TAR_UNPACKER_INIT(job->draft.path, &chunks)};
    int status = client_from_args(job->args, &download.client);
    if (status != 0)
        return status;
    start_progress(job->args, &download.progress, 0);
    if (download.progress.kind == PROGRESS_BAR) {
        fputs("waiting for the node to take a snapshot", stderr);
        download.progress.shown_ms = download.progress.started_ms; /* progress_clear then erases the text. */
    }
    const int err =
        client_request(download.client, "GET", "/backup", NULL, 0, receive_piece, &download, &download.response);
    progress_clear(&download.progress);
    if (err != 0 || !download.unpacker.is_complete)
        status = report_failure(&download, err);
    tar_unpacker_close(&download.unpacker);
    response_free(&download.response);
    client_close(download.client);
    if (status == 0)
        status = cake__manifest_check(&job->draft.reporter, job->draft.path,
                                      "the download is damaged and was removed, so run the backup again", info);
    return status != 0 || chunks.checked.chunks == 0 ? status : cake__chunks_finish(&chunks, info);
}
