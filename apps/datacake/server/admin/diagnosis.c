/* admin/diagnosis.c shares one diagnosis among concurrent requests, as admin/diagnosis.h describes. */
#include "server/admin/diagnosis.h"

#include "diagnosis/checks.h"
#include "server/admin/collect.h"

#define REUSE_MS 1000u

/* Takes ownership of body, and resumes every request that has waited for it, except the request `skipped`. */
static void publish_diagnosis(http_t *http, text_t body, const request_t *skipped)
{
    diagnosis_t *diagnosis = http->options.diagnosis;
    if (body.failed)
        text_free(&body);
    pthread_mutex_lock(&http->lock);
    text_free(&diagnosis->latest);
    diagnosis->latest = body;
    diagnosis->reusable_until_ms = body.len == 0 ? 0 : monotonic_ms() + REUSE_MS;
    request_t *waiting = diagnosis->waiting;
    diagnosis->waiting = NULL;
    pthread_mutex_unlock(&http->lock);
    while (waiting != NULL) {
        request_t *request = waiting;
        waiting = request->own;
        request->own = NULL;
        if (request != skipped)
            request_resume(request);
    }
}

static void *run_diagnosis(void *arg)
{
    http_t *http = ((request_t *)arg)->http;
    text_t body = TEXT_INIT(0);
    survey_t survey;
    json_t *result = survey_take(http, &survey) == 0 ? checks_run(&survey) : NULL;
    if (result != NULL) {
        text_json(&body, result);
        text_add(&body, "\n");
    }
    json_decref(result);
    survey_free(&survey);
    publish_diagnosis(http, body, NULL);
    http_leave(http);
    return NULL;
}

static httpd_next_t send_diagnosis(request_t *request)
{
    http_t *http = request->http;
    const text_t *latest = &http->options.diagnosis->latest;
    text_t body = TEXT_INIT(0);
    pthread_mutex_lock(&http->lock);
    text_append(&body, latest->data, latest->len);
    pthread_mutex_unlock(&http->lock);
    if (body.len > 0)
        return request_text(request, 200, "application/json", &body);
    text_free(&body);
    return request_error(request, CAKE_EBUSY,
                         "this node lacks the memory or a thread for a diagnosis; try again later");
}

httpd_next_t diagnosis_get(request_t *request)
{
    http_t *http = request->http;
    diagnosis_t *diagnosis = http->options.diagnosis;
    pthread_mutex_lock(&http->lock);
    const bool is_available = request->is_started || monotonic_ms() < diagnosis->reusable_until_ms;
    const bool is_first = diagnosis->waiting == NULL;
    if (!is_available) {
        request->own = diagnosis->waiting;
        diagnosis->waiting = request;
        if (!is_first) /* The request must be suspended before the running thread can find it in the list. */
            request_suspend(request);
    }
    pthread_mutex_unlock(&http->lock);
    if (is_available)
        return send_diagnosis(request);
    if (is_first && !job_start(request, run_diagnosis))
        publish_diagnosis(http, TEXT_INIT(0), request); /* job_start has already resumed this request. */
    return HTTPD_GO_ON;
}

void diagnosis_free(diagnosis_t *diagnosis)
{
    json_decref(diagnosis->configuration);
    text_free(&diagnosis->latest);
}
