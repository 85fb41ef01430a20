/* callbacks.c calls the program. All functions run on a worker thread, and use only the job, the handle of its state
 * and the description of its service. */
#include <stdio.h>

#include "store/documents/keyspace.h"
#include "store/services/services.h"

#define PAGE_KEYS     4096u        /* The event loop compares at most this many keys at a time. */
#define QUERIES_MS    2u           /* A job starts no further query after this time, so that no answer waits long. */
#define QUERIES_BYTES (256u << 10) /* The same holds after answers of this size. */

void cake__service_output_init(cake_shard_output_t *out, const cake_alloc_t *alloc)
{
    out->bytes = (cake__buf_t){.max = CAKE_SHARD_ANSWER_MAX, .alloc = alloc};
    out->has_keys = false;
    out->key_count = 0;
    out->message[0] = '\0';
}

/* The keys beyond a page are ignored, and the next page lists them again. */
int cake_shard_write(cake_shard_output_t *out, const void *data, size_t len)
{
    if (out->bytes.err != 0)
        return out->bytes.err;
    if (out->has_keys && (len == 0 || len > CAKE_KEY_MAX)) {
        (void)snprintf(out->message, sizeof out->message, "a key has %zu bytes, but must have 1 to %u", len,
                       CAKE_KEY_MAX);
        out->bytes.err = CAKE_EINVAL;
    } else if (!out->has_keys && len > 0) {
        cake__put_bytes(&out->bytes, data, len);
    } else if (out->has_keys && out->key_count < PAGE_KEYS) {
        cake__put_string(&out->bytes, cake__slice(data, len));
        out->key_count++;
    }
    if (out->bytes.err == CAKE_ETOOBIG)
        (void)snprintf(out->message, sizeof out->message, "the result exceeds the limit of %u MiB",
                       CAKE_SHARD_ANSWER_MAX >> 20);
    return out->bytes.err;
}

int cake_shard_fail(cake_shard_output_t *out, int err, const char *message)
{
    if (out->bytes.err == 0 && message != NULL)
        (void)snprintf(out->message, sizeof out->message, "%s", message);
    return err;
}

static void begin_callback(cake__service_state_t *state)
{
    atomic_store(&state->job.started_ns, cake__max_u64(cake__now_ns(state->service->store->env), 1));
}

/* Returns the error of a callback as one of the library's codes, and gives it a message. */
static int end_callback(cake_shard_output_t *out, int result)
{
    const int err = out->bytes.err != 0 ? out->bytes.err : result;
    const bool is_known = err <= 0 && err >= CAKE_EUNCERTAIN;
    if (!is_known && out->message[0] == '\0')
        (void)snprintf(out->message, sizeof out->message, "the callback has returned %d", err);
    else if (err != 0 && out->message[0] == '\0')
        (void)snprintf(out->message, sizeof out->message, "%s", cake_strerror(err));
    return is_known ? err : CAKE_EINTERNAL;
}

static void run_close(cake__service_state_t *state)
{
    CAKE_ASSERT(state->job.has_handle);
    state->job.has_handle = false;
    if (state->service->spec.close != NULL)
        state->service->spec.close(state->handle);
}

/* A state that has opened must be closed, even if its position has not fitted into the output. */
static int run_open(cake__service_state_t *state)
{
    const cake_shard_service_t *spec = &state->service->spec;
    const int result = spec->open(spec->arg, state->index, &state->handle, &state->job.out);
    state->job.has_handle = result == 0;
    if (result == 0 && state->job.out.bytes.err != 0)
        run_close(state);
    return result;
}

static int run_apply(cake__service_state_t *state)
{
    cake__service_job_t *job = &state->job;
    const cake_alloc_t *alloc = state->service->store->alloc;
    cake_change_t *changes = cake__malloc(alloc, (job->count + 1) * (sizeof *changes + sizeof(cake_change_t *)));
    if (changes == NULL)
        return CAKE_ENOMEM;
    const cake_change_t **pointers = (void *)(changes + job->count);
    cake__reader_t reader = cake__reader(job->input.data, job->input.len);
    for (size_t i = 0; i < job->count; i++) {
        changes[i] = cake__updates_read_change(state->service, &reader);
        pointers[i] = &changes[i];
    }
    CAKE_ASSERT(cake__reader_done(&reader));
    const int result =
        state->service->spec.apply(state->handle, pointers, job->count, cake__buf_slice(&job->position), &job->out);
    cake__free(alloc, changes);
    return result;
}

/* The ID of a long key is a digest, which would be too slow for the event loop. */
static int run_keys(cake__service_state_t *state)
{
    cake__service_job_t *job = &state->job;
    const cake_slice_t after =
        job->input.len > 0 ? cake__slice(job->input.data, job->input.len - 1) : cake__slice_str("");
    job->out.has_keys = true;
    int err = state->service->spec.keys(state->handle, after, &job->out);
    if (err != 0 || job->out.bytes.err != 0)
        return err;
    job->ids = cake__calloc(state->service->store->alloc, job->out.key_count + 1, sizeof *job->ids);
    cake__reader_t reader = cake__reader(job->out.bytes.data, job->out.bytes.len);
    cake__key_hasher_t hasher = {0};
    err = job->ids == NULL ? CAKE_ENOMEM : 0;
    for (size_t i = 0; err == 0 && i < job->out.key_count; i++) {
        const cake_slice_t key = cake__get_string(&reader, CAKE_KEY_MAX);
        err = cake__slice_equal(key, after)
                  ? cake_shard_fail(&job->out, CAKE_EINVAL, "the result includes the key that it should follow")
                  : cake__key_hasher_id(&hasher, key, &job->ids[i]);
    }
    cake__key_hasher_free(&hasher);
    return err;
}

static void run_queries(cake__service_state_t *state)
{
    cake_env_t *env = state->service->store->env;
    const uint64_t end_ns = cake__deadline_ns(env, QUERIES_MS);
    size_t bytes = 0;
    CAKE_LIST_FOR_EACH(link, &state->job.requests)
    {
        cake__service_request_t *request = CAKE_CONTAINER_OF(link, cake__service_request_t, link);
        if (cake__service_request_is_canceled(request))
            continue;
        begin_callback(state);
        request->err =
            end_callback(&request->out, state->service->spec.query(state->handle, request->body, &request->out));
        request->has_run = true;
        bytes += request->out.bytes.len;
        if (request->err == CAKE_ECORRUPT || bytes >= QUERIES_BYTES || cake__now_ns(env) >= end_ns)
            break;
    }
}

static int run_drops(cake__service_state_t *state)
{
    const cake_shard_service_t *spec = &state->service->spec;
    int err = 0;
    for (unsigned index = state->index; spec->drop != NULL && err == 0 && index <= state->last; index++) {
        begin_callback(state);
        err = spec->drop(spec->arg, index);
    }
    return err;
}

void cake__service_run_job(cake__service_state_t *state)
{
    cake__service_job_t *job = &state->job;
    cake_env_t *env = state->service->store->env;
    const uint64_t start_ns = cake__now_ns(env);
    int result = 0;
    begin_callback(state);
    switch (job->kind) {
    case CAKE__JOB_QUERIES:
        run_queries(state);
        break;
    case CAKE__JOB_APPLY:
        result = run_apply(state);
        break;
    case CAKE__JOB_KEYS:
        result = run_keys(state);
        break;
    case CAKE__JOB_OPEN:
        result = run_open(state);
        break;
    case CAKE__JOB_CLOSE:
        run_close(state);
        break;
    case CAKE__JOB_DROP:
        result = run_drops(state);
        break;
    }
    job->err = end_callback(&job->out, result);
    job->elapsed_ns = cake__now_ns(env) - start_ns;
    atomic_store(&job->started_ns, 0);
}
