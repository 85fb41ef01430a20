/* admin/backup.c serves GET /backup in two steps.
 *
 * 1. The request is suspended while a thread lets the host (host.h) take a snapshot. A failure in this step becomes an
 *    ordinary error response.
 * 2. The HTTP worker sends the snapshot as fast as the client reads it. The snapshot is a copy, so a slow client holds
 *    no transaction open, and the idle timeout disconnects a client that stops reading.
 * 3. The sharded keyspaces follow, and are never on the disk of a server. A thread fetches each chunk.
 *
 * A node runs one backup at a time, so its disk holds at most one snapshot. While request->own is set, the request
 * owns http->is_backing_up. */
#include "server/admin/backup.h"

#include "server/admin/host.h"

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>

#include <datacake/shards.h>

#define ARCHIVE_TYPE "application/x-tar"

/* The socket of a suspended request stays open, but its worker does not notice a disconnect. */
static bool is_request_canceled(void *arg)
{
    const request_t *request = arg;
    return atomic_load(&request->http->is_stopping) || httpd_has_gone(request->connection);
}

/* A file size limit then fails the backup instead of killing the node. */
static void block_file_size_signal(void)
{
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGXFSZ);
    pthread_sigmask(SIG_BLOCK, &signals, NULL);
}

void backup_close(backup_job_t *job)
{
    tar_packer_close(job->archive);
    cake_shard_export_close(job->shards);
    free(job->chunk.data);
    if (job->keeps_staging)
        cake__datadir_remove_staging(job->staging.data_dir, job->staging.node_id);
}

int backup_prepare(http_t *http, backup_job_t *job, bool (*is_canceled)(void *arg), void *arg)
{
    job->staging = (staging_t){.data_dir = http->options.data_dir,
                               .node_id = http->node_id,
                               .warnings = job->warnings,
                               .is_canceled = is_canceled,
                               .arg = arg};
    block_file_size_signal();
    cake__datadir_remove_staging(job->staging.data_dir, job->staging.node_id);
    job->http = http;
    job->outcome = (cake_cluster_outcome_t)CAKE_CLUSTER_OUTCOME_INIT;
    const int err = http->options.host->take_backup(job);
    if (err == 0 || strstr(job->staging.message, CAKE__SNAPSHOT_NEEDS_REPAIR) != NULL)
        atomic_store(&http->has_damaged_snapshot, err != 0);
    return err;
}

static void *prepare_archive(void *arg)
{
    request_t *request = arg;
    backup_job_t *job = request->own;
    http_t *http = request->http;
    cake_result_t result = {.err = backup_prepare(http, job, is_request_canceled, request),
                            .message = job->staging.message};
    if (result.err == CAKE_ECLOSED)
        result.message = atomic_load(&http->is_stopping)
                             ? "this node is stopping; run the backup again later, or back up another node"
                             : "the client has closed the connection";
    if (result.err != 0)
        log_line(http->options.log, CAKE_LOG_WARN, "a backup failed: %s", result.message);
    http_leave(http);
    request_done(&result, request);
    return NULL;
}

static void release_job(request_t *request)
{
    backup_job_t *job = request->own;
    backup_close(job);
    free(job);
    request->own = NULL;
    atomic_store(&request->http->is_backing_up, false);
}

static void *fetch_chunk(void *arg)
{
    request_t *request = arg;
    const backup_job_t *job = request->own;
    tar_packer_fetch_chunk(job->archive);
    http_leave(request->http);
    request_resume(request);
    return NULL;
}

/* The status has been sent, so the reason becomes the last file of the broken archive. */
static ssize_t send_failure(request_t *request, char *out, size_t max)
{
    backup_job_t *job = request->own;
    const char *failure = tar_packer_failure(job->archive);
    const size_t len = strlen(failure);
    if (job->has_sent_failure || TAR_BLOCK_BYTES + len >= max)
        return HTTPD_STREAM_BREAKS;
    job->has_sent_failure = true;
    log_line(request->http->options.log, CAKE_LOG_WARN, "a backup failed: %s", failure);
    tar_format_header(out, TAR_ERROR_NAME, len, 0);
    memcpy(out + TAR_BLOCK_BYTES, failure, len + 1);
    return (ssize_t)(TAR_BLOCK_BYTES + len);
}

/* The job is released before its last bytes are sent, so the client can start the next backup immediately. */
static ssize_t read_archive(void *arg, char *out, size_t max)
{
    request_t *request = arg;
    const backup_job_t *job = request->own;
    const log_t *log = request->http->options.log;
    if (job == NULL)
        return HTTPD_STREAM_ENDS;
    if (tar_packer_needs_chunk(job->archive)) {
        job_start(request, fetch_chunk);
        return 0;
    }
    if (tar_packer_failure(job->archive) != NULL)
        return send_failure(request, out, max);
    const ssize_t len = tar_packer_read(job->archive, out, max);
    if (len < 0) {
        log_line(log, CAKE_LOG_ERROR, "cannot read the snapshot of a backup: %s", strerror(errno));
        return HTTPD_STREAM_BREAKS;
    }
    atomic_fetch_add(&request->http->sent_bytes, (uint64_t)len);
    if (tar_packer_left(job->archive) == 0) {
        log_line(log, CAKE_LOG_INFO, "sent a backup in %llu ms",
                 (unsigned long long)(monotonic_us() - request->began_us) / 1000);
        release_job(request);
    }
    return len;
}

/* A response to HEAD has no snapshot, and thus no length. The length of the shards is not known in advance. */
static httpd_next_t send_archive(request_t *request, uint64_t len)
{
    httpd_answer_t response = {.status = 200, .stream = read_archive, .stream_len = len, .arg = request};
    httpd_add_header(&response, "Content-Type", ARCHIVE_TYPE);
    httpd_add_header(&response, "Content-Disposition", "attachment; filename=\"datacake-backup.tar\"");
    return request_respond(request, &response, 0);
}

httpd_next_t backup_send(request_t *request)
{
    http_t *http = request->http;
    const backup_job_t *job = request->own;
    if (request->is_started && request->answer.err == 0)
        return send_archive(request, tar_packer_expects_chunks(job->archive) ? 0 : tar_packer_left(job->archive));
    if (request->is_started) {
        release_job(request);
        return request_answer_error(request);
    }
    if (http->options.data_dir == NULL)
        return request_error(request, CAKE_ECONFLICT,
                             "a node with --storage memory cannot be backed up; use datacake export instead");
    if (strcmp(httpd_method(request->connection), "HEAD") == 0)
        return send_archive(request, 0);
    if (atomic_exchange(&http->is_backing_up, true))
        return request_error(request, CAKE_EBUSY,
                             "another backup of this node is running; try again later, or back up another node");
    request->own = calloc(1, sizeof(backup_job_t));
    if (request->own == NULL) {
        atomic_store(&http->is_backing_up, false);
        return request_error(request, CAKE_ENOMEM, NULL);
    }
    job_start(request, prepare_archive);
    return HTTPD_GO_ON;
}

void backup_end(request_t *request)
{
    const backup_job_t *job = request->own;
    if (job == NULL)
        return;
    if (job->archive != NULL && !job->has_sent_failure)
        log_line(request->http->options.log, CAKE_LOG_WARN, "a backup was interrupted with %llu bytes left to send",
                 (unsigned long long)tar_packer_left(job->archive));
    release_job(request);
}
