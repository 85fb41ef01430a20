#include "server/admin/convert.h"

#include "conversion/record.h"
#include "server/admin/diagnosis.h"
#include "server/admin/host.h"

#include <stdio.h>
#include <stdlib.h>

typedef struct convert_job {
    conversion_request_t request;
    conversion_result_t result;
    bool has_succeeded;
} convert_job_t;

static bool read_query(const request_t *request, conversion_request_t *out)
{
    const char *db = request_query(request, "db"), *from = request_query(request, "from");
    const char *to = request_query(request, "to"), *old_keys = request_query(request, "old_keys");
    const char *mode = from != NULL ? from : to;
    uint64_t number;
    if (db == NULL || parse_number(db, 0, CAKE_REDIS_DBS_MAX - 1, &number) != 0 || mode == NULL ||
        (to != NULL && (from != NULL || old_keys != NULL)) ||
        (strcmp(mode, "data") != 0 && strcmp(mode, "cache") != 0 && strcmp(mode, "strong") != 0))
        return false;
    *out = (conversion_request_t){.db = (unsigned)number, .is_to_consistent = from != NULL};
    snprintf(out->mode, sizeof out->mode, "%s", mode);
    if (old_keys == NULL)
        return true;
    out->old_keys = strcmp(old_keys, "merge") == 0 ? OLD_KEYS_MERGE : OLD_KEYS_DISCARD;
    return out->old_keys == OLD_KEYS_MERGE || strcmp(old_keys, "discard") == 0;
}

/* The conversion continues if its client has gone, because the database rejects commands until the end. */
static void *run_conversion(void *arg)
{
    request_t *request = arg;
    http_t *http = request->http;
    convert_job_t *job = request->own;
    job->has_succeeded = http->options.host->convert(http, &job->request, &job->result);
    atomic_store(&http->options.diagnosis->is_converting, false);
    http_leave(http);
    request_done(&(cake_result_t){.message = ""}, request);
    return NULL;
}

static httpd_next_t send_result(request_t *request)
{
    const convert_job_t *job = request->own;
    const conversion_result_t *result = &job->result;
    if (request->answer.err != 0)
        return request_answer_error(request);
    if (job->has_succeeded)
        return request_json(
            request, 200,
            json_pack("{s:I,s:I}", "copied", (json_int_t)result->copied, "kept", (json_int_t)result->kept), 0);
    json_t *message = json_sprintf("%s; %s", result->problem.message,
                                   result->is_unfinished ? "no key is lost, but the database rejects commands until "
                                                           "you have run the conversion again"
                                                         : "nothing was changed");
    return request_json(request, 409, json_pack("{s:{s:s,s:o}}", "error", "code", "conflict", "message", message), 0);
}

httpd_next_t convert_finish(request_t *request)
{
    atomic_bool *is_converting = &request->http->options.diagnosis->is_converting;
    conversion_request_t wanted;
    if (request->is_started)
        return send_result(request);
    if (request->http->options.host->convert == NULL) {
        request_refuse(request, 501, "not_understood",
                       "this node is a program, whose options fix the modes of its Redis databases; only a cluster of "
                       "servers can convert a database");
        return request_error(request, 0, NULL);
    }
    if (!read_query(request, &wanted))
        return request_error(request, CAKE_EINVAL,
                             "the query must have db=0 to 15, and either from or to with the value data, cache or "
                             "strong; from also allows old_keys=merge or old_keys=discard");
    convert_job_t *job = request->own = calloc(1, sizeof *job);
    if (job == NULL)
        return request_error(request, CAKE_ENOMEM, NULL);
    job->request = wanted;
    if (atomic_exchange(is_converting, true))
        return request_error(request, CAKE_ECONFLICT, "this node is running a conversion; wait until it has ended");
    if (!job_start(request, run_conversion))
        atomic_store(is_converting, false);
    return HTTPD_GO_ON;
}

httpd_next_t convert_get(request_t *request)
{
    const mode_record_t *record = request->http->options.modes;
    return request_json(request, 200,
                        json_pack("{s:I,s:I}", "copied", (json_int_t)atomic_load(&record->copied_keys),
                                  "returning_buckets", (json_int_t)atomic_load(&record->returning_buckets)),
                        0);
}

void convert_end(request_t *request)
{
    free(request->own);
    request->own = NULL;
}
