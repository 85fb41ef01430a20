/* http/elements.c: a batch of fields, members and counters, of any number of maps, sets and so on. Those that stand
 * together in one of them are one write; the request goes on when all writes have ended. */
#include "server/http/elements.h"

#include "types/api/for_server.h"

#include <stdlib.h>
#include <string.h>

static const cake_kind_t kinds[LINE_KINDS] = {[LINE_COUNTER] = CAKE_COUNTER,
                                              [LINE_FIELD] = CAKE_MAP,
                                              [LINE_MEMBER] = CAKE_SET,
                                              [LINE_SCORED] = CAKE_SORTED,
                                              [LINE_ITEM] = CAKE_LIST};

/* One write has ended. The last one wakes the request, which may be gone then. */
static void end_one(elements_writing_t *writing)
{
    request_t *request = writing->request;
    answer_t *answer = &request->answer;
    if (atomic_fetch_sub(&writing->pending, 1) > 1)
        return;
    if (answer->err == 0 && writing->err != 0)
        request_note(request, &(cake_result_t){.err = writing->err, .message = cake_strerror(writing->err)});
    request_resume(request);
}

/* On the loop. The first error counts, and else the last timestamp. */
static void on_written(const cake_result_t *result, void *arg)
{
    elements_writing_t *writing = arg;
    answer_t *answer = &writing->request->answer;
    if (answer->err == 0 && (result->err != 0 || result->timestamp >= answer->timestamp))
        request_note(writing->request, result);
    end_one(writing);
}

/* What has gone meanwhile needs no end. */
static void on_ended(const cake_result_t *result, void *arg)
{
    cake_result_t told = *result;
    told.err = told.err == CAKE_ENOTFOUND ? 0 : told.err;
    on_written(&told, arg);
}

static void on_counted(const cake_result_t *result, int64_t value, void *arg)
{
    (void)value;
    on_written(result, arg);
}

static int write_some(elements_writing_t *writing, cake_types_t *types, const element_t *elements, size_t count,
                      cake_edit_t *edits)
{
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    const cake_key_t key = cake_key_bytes(elements->key.data, elements->key.len);
    options.level = writing->request->level;
    options.as_of = writing->as_of;
    if (elements->is_end)
        return cake_types_expire_async(types, kinds[elements->kind], key, elements->edit.ttl_ms, options.level,
                                       on_ended, writing);
    for (size_t i = 0; i < count; i++)
        edits[i] = elements[i].edit;
    switch (elements->kind) {
    case LINE_FIELD:
        return cake_map_write_async(types, key, edits, count, &options, on_written, writing);
    case LINE_MEMBER:
        return cake_set_write_async(types, key, edits, count, &options, on_written, writing);
    case LINE_SCORED:
        return cake_sorted_write_async(types, key, edits, count, &options, on_written, writing);
    case LINE_ITEM:
        return cake_list_write_async(types, key, edits, count, &options, on_written, writing);
    default:
        return cake__counter_write_async(types, key, elements->number, &options, on_counted, writing);
    }
}

static size_t count_alike(const element_t *elements, size_t count)
{
    size_t alike = 1;
    while (alike < count && elements->kind != LINE_COUNTER && !elements->is_end &&
           elements[alike].kind == elements->kind && elements[alike].key.len == elements->key.len &&
           memcmp(elements[alike].key.data, elements->key.data, elements->key.len) == 0)
        alike++;
    return alike;
}

int elements_write(elements_writing_t *writing, const element_t *elements, size_t count)
{
    request_t *request = writing->request;
    cake_types_t *types;
    for (size_t i = 0; i < count; i++)
        request->changes_counters |= elements[i].kind == LINE_COUNTER;
    int err = counters_hold(request, &types);
    cake_edit_t *edits = err != 0 || count == 0 ? NULL : calloc(count, sizeof(*edits));
    if (edits == NULL)
        return err != 0 ? err : CAKE_ENOMEM;
    atomic_store(&writing->pending, 1); /* this function */
    request->answer.err = writing->err = 0;
    request->answer.timestamp = 0;
    for (size_t i = 0, alike; i < count && writing->err == 0; i += alike) {
        alike = count_alike(elements + i, count - i);
        atomic_fetch_add(&writing->pending, 1);
        writing->err = write_some(writing, types, elements + i, alike, edits);
        if (writing->err != 0) /* nothing will end */
            atomic_fetch_sub(&writing->pending, 1);
    }
    free(edits);
    end_one(writing);
    return 0;
}
