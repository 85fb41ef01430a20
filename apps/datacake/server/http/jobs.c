/* http/jobs.c: what an operator asks of the whole cluster: to compare itself now, to forget a node that is gone. */
#include "server/http/request.h"

#include "common/threads.h"
#include "command.h"

#include <stdio.h>
#include <string.h>

#include <datacake/shards.h>

bool job_start(request_t *request, void *(*run)(void *request))
{
    http_t *http = request->http;
    request_suspend(request);
    atomic_fetch_add(&http->inside, 1);
    if (thread_start_detached(run, request))
        return true;
    http_leave(http);
    request->answer.err = CAKE_EBUSY;
    snprintf(request->answer.message, sizeof request->answer.message, JOB_LACKS_THREAD);
    request_resume(request);
    return false;
}

static void end_job(http_t *http)
{
    pthread_mutex_lock(&http->lock);
    http->is_job_running = false;
    pthread_mutex_unlock(&http->lock);
}

#define DAMAGE_TOLD_MAX 1000u /* documents named in an answer; the counts are of all */

typedef struct verifying {
    http_t *inside; /* NULL: it has left */
    json_t *found;
} verifying_t;

/* It holds up no stop of the server: the store ends it when it closes. */
static void leave(void *arg)
{
    verifying_t *verifying = arg;
    if (verifying->inside != NULL)
        http_leave(verifying->inside);
    verifying->inside = NULL;
}

static void on_damage(void *arg, const cake_damage_t *damage)
{
    json_t *found = ((verifying_t *)arg)->found;
    if (json_array_size(found) >= DAMAGE_TOLD_MAX)
        return;
    json_t *key = bytes_to_json(damage->key.data, damage->key.len);
    json_t *shard = damage->is_sharded ? json_integer(damage->shard) : NULL;
    json_array_append_new(found, json_pack("{s:s,s:s,s:o,s:i,s:b,s:s*,s:o*}", "kind", cake_damage_name(damage->kind),
                                           "keyspace", damage->keyspace, "key", key, "node", (int)damage->node_id,
                                           "healed", (int)damage->is_healed, "why", damage->why, "shard", shard));
}

static json_t *report_of(const cake_verify_report_t *report, json_t *found)
{
    return json_pack("{s:I,s:I,s:I,s:I,s:I,s:I,s:I,s:I,s:I,s:I,s:I,s:o}", "keyspaces", (json_int_t)report->keyspaces,
                     "documents", (json_int_t)report->documents, "replicas", (json_int_t)report->replicas,
                     "ranges_different", (json_int_t)report->ranges_different, "missing", (json_int_t)report->missing,
                     "strange", (json_int_t)report->strange, "wrong", (json_int_t)report->wrong, "different",
                     (json_int_t)report->different, "healed", (json_int_t)report->healed, "not_compared",
                     (json_int_t)report->not_compared, "damaged", (json_int_t)report->damaged, "damage", found);
}

/* A thread of its own: it may take long, and workers are few. */
static void *run_verify(void *arg)
{
    request_t *request = arg;
    http_t *http = request->http;
    cake_verify_options_t options = CAKE_VERIFY_OPTIONS_INIT;
    cake_verify_report_t report;
    json_t *found = json_array();
    verifying_t verifying = {http, found};
    options.found = found == NULL ? NULL : on_damage;
    options.began = leave;
    options.arg = &verifying;
    int err = cake_store_verify(http->options.store, &options, &report);
    if (err == 0 && !options.only_report)
        atomic_store(&http->has_damaged_snapshot, false);
    if (err == 0)
        request->own = report_of(&report, found);
    else
        json_decref(found);
    end_job(http);
    bool is_behind = err == CAKE_ETIMEDOUT; /* the comparison begins with getting what the others have */
    cake_result_t result = {.err = err,
                            .message = is_behind ? "verification timed out because this node could not catch up with "
                                                   "the other replicas; see its log for the reason"
                                                 : cake_strerror(err)};
    leave(&verifying);
    request_done(&result, request);
    return NULL;
}

static httpd_next_t answer_verify(request_t *request)
{
    json_t *answer = request->own;
    request->own = NULL;
    if (request->answer.err != 0)
        return request_answer_error(request);
    cake_store_stats_t stats = {0};
    bool is_inside = http_enter(request->http);
    int err = is_inside ? cake_store_stats(request->http->options.store, &stats) : CAKE_ECLOSED;
    const uint32_t shards = is_inside ? cake_store_shard_count(request->http->options.store, NULL) : 0;
    if (is_inside)
        http_leave(request->http);
    if (err != 0 || answer == NULL) {
        json_decref(answer);
        return request_error(request, err != 0 ? err : CAKE_ENOMEM, NULL);
    }
    char fingerprint[20];
    snprintf(fingerprint, sizeof(fingerprint), "%016llx", (unsigned long long)stats.fingerprint);
    json_object_set_new(answer, "live", json_integer((json_int_t)stats.live));
    json_object_set_new(answer, "fingerprint", json_string(fingerprint));
    if (shards > 0)
        json_object_set_new(answer, "shards", json_integer(shards));
    return request_json(request, 200, answer, 0);
}

void job_verify_end(request_t *request)
{
    json_decref(request->own); /* the client has gone */
}

httpd_next_t job_verify(request_t *request)
{
    http_t *http = request->http;
    if (request->is_started)
        return answer_verify(request);
    pthread_mutex_lock(&http->lock);
    bool is_free = !http->is_job_running;
    http->is_job_running = true;
    pthread_mutex_unlock(&http->lock);
    if (!is_free)
        return request_error(request, CAKE_EBUSY, "a verification is already running; try again later");
    if (!job_start(request, run_verify))
        end_job(http);
    return HTTPD_GO_ON;
}

httpd_next_t job_forget(request_t *request)
{
    uint64_t id;
    if (parse_number(request->keyspace, 1, UINT16_MAX, &id) != 0)
        return request_error(request, CAKE_EINVAL, "a node ID must be a number from 1 to 65535");
    if (id == request->http->node_id)
        return request_error(request, CAKE_ECONFLICT,
                             "this node cannot remove itself; stop it, then run datacake forget against another node");
    int err = cake_store_forget(request->http->options.store, (uint16_t)id);
    if (err == CAKE_ENOTFOUND)
        return request_error(request, err, "there is no such replica");
    if (err == CAKE_EBUSY)
        return request_error(request, CAKE_ECONFLICT, "cannot remove a node that is alive; stop it first");
    if (err == CAKE_ECONFLICT)
        return request_error(
            request, err,
            "the node has the last copy of a shard; run datacake forget, which lists the loss and asks "
            "for confirmation");
    if (err != 0)
        return request_error(request, err, NULL);
    return request_json(request, 200, json_pack("{s:I}", "forgotten", (json_int_t)id), 0);
}
