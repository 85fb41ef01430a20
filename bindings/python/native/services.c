/* services.c implements services.h. generate.py compiles it after callbacks.c, in the same translation unit. */
#include <datacake/datacake.h>
#include <datacake/instance.h>
#include <datacake/services.h>

#include <stdlib.h>
#include <string.h>

#ifndef HAVE_GLUE_H
#include "glue.h"
#endif
#ifndef HAVE_CALLBACKS_H
#include "callbacks.h"
#endif
#include "services.h"

typedef struct {
    cake_shard_service_t service;
    callback_host_t *host;
    unsigned number;
} shard_kind_t;

typedef struct {
    const shard_kind_t *kind;
    uint32_t shard;
} shard_state_t;

/* Returns the address that follows the item. */
static char *item_write(char *at, item_t item, cake_slice_t key, cake_slice_t value)
{
    item.key_len = (uint32_t)key.len;
    item.value_len = (uint32_t)value.len;
    memcpy(at, &item, sizeof item);
    if (key.len > 0)
        memcpy(at + sizeof item, key.data, key.len);
    if (value.len > 0)
        memcpy(at + sizeof item + key.len, value.data, value.len);
    return at + sizeof item + key.len + value.len;
}

/* Lets Python run the callback. A result or a message goes to `out` unless that is NULL. */
static int shard_run(const shard_state_t *state, int op, cake_slice_t input, cake_shard_output_t *out)
{
    const callback_t call = {.op = op, .kind = state->kind->number, .state = state->shard, .input = input};
    callback_result_t result;
    const int err = callback_run(state->kind->host, &call, &result);
    if (out != NULL && err != 0)
        (void)cake_shard_fail(out, err, result.data);
    else if (out != NULL && op != SHARD_KEYS)
        (void)cake_shard_write(out, result.data, result.len);
    for (size_t at = 0; err == 0 && op == SHARD_KEYS && at < result.len;) {
        item_t item;
        memcpy(&item, result.data + at, sizeof item);
        (void)cake_shard_write(out, result.data + at + sizeof item, item.key_len);
        at += sizeof item + item.key_len;
    }
    free(result.data);
    return err;
}

static int shard_open(void *kind, uint32_t shard, void **handle, cake_shard_output_t *out)
{
    shard_state_t *state = malloc(sizeof *state);
    if (state == NULL)
        return CAKE_ENOMEM;
    *state = (shard_state_t){kind, shard};
    const int err = shard_run(state, SHARD_OPEN, (cake_slice_t){0}, out);
    if (err == 0)
        *handle = state;
    else
        free(state);
    return err;
}

static int shard_apply(void *state, const cake_change_t *const *changes, size_t count, cake_slice_t position,
                       cake_shard_output_t *out)
{
    size_t len = sizeof(item_t) + position.len;
    for (size_t i = 0; i < count; i++)
        len += sizeof(item_t) + changes[i]->key.len + changes[i]->value.len;
    char *items = malloc(len);
    if (items == NULL)
        return CAKE_ENOMEM;
    char *at = item_write(items, (item_t){0}, (cake_slice_t){0}, position);
    for (size_t i = 0; i < count; i++) {
        const cake_change_t *change = changes[i];
        const int kind = change->is_expired ? CHANGE_EXPIRED : change->is_delete ? CHANGE_DELETE : CHANGE_PUT;
        const item_t item = {.kind = kind, .number = change->timestamp, .expires_ms = change->expires_ms};
        at = item_write(at, item, change->key, change->value);
    }
    const int err = shard_run(state, SHARD_APPLY, (cake_slice_t){items, len}, out);
    free(items);
    return err;
}

static int shard_query(void *state, cake_slice_t request, cake_shard_output_t *out)
{
    return shard_run(state, SHARD_QUERY, request, out);
}

static int shard_keys(void *state, cake_slice_t after, cake_shard_output_t *out)
{
    return shard_run(state, SHARD_KEYS, after, out);
}

/* If the call fails, Python closes the object when the node has stopped. */
static void shard_close(void *state)
{
    (void)shard_run(state, SHARD_CLOSE, (cake_slice_t){0}, NULL);
    free(state);
}

static int shard_drop(void *kind, uint32_t shard)
{
    return shard_run(&(shard_state_t){kind, shard}, SHARD_DROP, (cake_slice_t){0}, NULL);
}

cake_shard_service_t *shard_service_new(callback_host_t *host, unsigned number, bool has_keys)
{
    shard_kind_t *kind = malloc(sizeof *kind);
    if (kind == NULL)
        return NULL;
    *kind = (shard_kind_t){.host = host, .number = number};
    kind->service = (cake_shard_service_t){.size = sizeof kind->service,
                                           .open = shard_open,
                                           .apply = shard_apply,
                                           .query = shard_query,
                                           .keys = has_keys ? shard_keys : NULL,
                                           .close = shard_close,
                                           .drop = shard_drop,
                                           .arg = kind};
    return &kind->service;
}

int on_open_store(cake_storage_t **storage, void *start)
{
    *storage = ((instance_start_t *)start)->storage;
    return 0;
}

int on_prepare(cake_instance_t *instance, void *arg)
{
    const instance_start_t *start = arg;
    int err = 0;
    for (size_t i = 0; err == 0 && i < start->service_count; i++)
        err = cake_shard_service_add(instance->store, start->services[i]);
    return err;
}

void on_shard_answers(int err, const char *message, const cake_shard_answer_t *const *answers, size_t count,
                      void *letter)
{
    size_t len = sizeof(item_t) + strlen(message);
    for (size_t i = 0; i < count; i++)
        len += sizeof(item_t) + answers[i]->body.len;
    char *items = malloc(len);
    if (items == NULL) {
        on_replied(CAKE_ENOMEM, (cake_slice_t){0}, letter);
        return;
    }
    char *at = item_write(items, (item_t){.kind = err}, (cake_slice_t){0}, cake_slice_str(message));
    for (size_t i = 0; i < count; i++) {
        const item_t item = {.kind = answers[i]->err, .number = answers[i]->shard};
        at = item_write(at, item, (cake_slice_t){0}, answers[i]->body);
    }
    on_replied(0, (cake_slice_t){items, len}, letter);
    free(items);
}
