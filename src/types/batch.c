/* Shares are written in batches: one for each level and turn of the loop. Each share is in it once, however many calls
 * have changed it.
 *
 * The store looks at a batch in a later turn, may hold it back, refuse it, also in its lane, and take the next one.
 * That must not have in its records what the first one had added: so later calls on these shares stay behind a batch
 * until it is on this disk, or has ended. */
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/store.h"
#include "store/writing/write.h"
#include "types/life.h"
#include "types/record.h"
#include "types/types.h"

#define STAGED_MAX 1024u /* calls */

typedef struct batch {
    cake_post_t post;  /* follows that of the store */
    cake__task_t task; /* then this follows its write through the lane */
    cake_types_t *types;
    cake_consistency_t level;
    bool is_followed, is_held;
    cake__list_t calls;  /* they keep their counters. None: it has ended */
    cake__list_t behind; /* calls */
} batch_t;

static void write_soon(cake_types_t *types)
{
    if (types->staged_count >= STAGED_MAX)
        cake__batches_write(types);
    else if (types->staged_count > 0)
        types->store->env->ops->defer(types->store->env, &types->flush);
}

/* ---- afterwards ---------------------------------------------------------------------------------------------------*/

/* The write is on this node, or may be. What only other nodes have comes back, and is replaced. */
static bool is_here(int err)
{
    return err == 0 || err == CAKE_ECONSISTENCY || err == CAKE_ECLOSED;
}

static cake__share_t **share_of(const cake__counter_call_t *call)
{
    return cake__shares_find(&call->counter->shares, call->run);
}

/* Before it was staged, so that nobody knows of it. */
static bool was_refused_at_once(int err)
{
    return err == CAKE_ENOTENOUGHNODES || err == CAKE_ENOTJOINED || err == CAKE_EDRIFT || err == CAKE_EBUSY ||
           err == CAKE_EVERSION;
}

/* What was on its way by now may be known to others. What is refused later is not: nothing is sent before it is on this
 * disk, until that writes again (store/documents/lane.c). */
static void note_refused(cake__share_t *share, const cake__counter_call_t *call)
{
    cake__refused_t *refused = &share->refused;
    if (share->stored >= refused->until)
        *refused = (cake__refused_t){.from = call->writes, .until = call->types->writes + 1};
    if (call->writes >= refused->until)
        return;
    refused->from = cake__min_u64(refused->from, call->writes);
    refused->sum += (uint64_t)call->number;
}

/* Our share is as it was before the call. If later calls have changed it meanwhile, what this one has added is
 * subtracted; no call changes it beside a setting. */
static void take_back(cake__counter_call_t *call, int err)
{
    cake__share_t **share = share_of(call);
    if (call->before != NULL) {
        call->before->stored = (*share)->stored;
        cake__free(call->types->alloc, *share);
        *share = call->before;
        call->before = NULL;
        return;
    }
    if (!was_refused_at_once(err))
        note_refused(*share, call);
    (*share)->part.sum -= (uint64_t)call->number;
    (*share)->part.writes = (*share)->part.writes == call->writes ? call->was : ++call->types->writes;
}

static void end_calls(cake__list_t *calls, const cake_result_t *result)
{
    for (cake__list_t *link = calls->prev; !is_here(result->err) && link != calls; link = link->prev)
        take_back(CAKE_CONTAINER_OF(link, cake__counter_call_t, link), result->err);
    while (!cake__list_is_empty(calls)) {
        cake__counter_call_t *call = CAKE_CONTAINER_OF(cake__list_pop_front(calls), cake__counter_call_t, link);
        cake__counter_changed(call->counter, result->err);
        cake__call_end(call, result);
    }
}

static void set_held(batch_t *batch, bool is_held)
{
    if (batch->is_held == is_held)
        return;
    batch->is_held = is_held;
    CAKE_LIST_FOR_EACH(link, &batch->calls)
    (*share_of(CAKE_CONTAINER_OF(link, cake__counter_call_t, link)))->held = is_held ? batch : NULL;
    CAKE_LIST_FOR_EACH(link, &batch->behind)
    batch->types->staged_count++;
    cake__list_splice(&batch->types->staged[batch->level], &batch->behind);
}

static void on_written(const cake_result_t *result, void *arg)
{
    batch_t *batch = arg;
    cake_types_t *types = batch->types;
    set_held(batch, false);
    end_calls(&batch->calls, result);
    if (!batch->is_followed)
        cake__free(types->alloc, batch);
    write_soon(types);
}

static void stop_following(batch_t *batch, bool is_on_disk)
{
    cake_types_t *types = batch->types;
    batch->is_followed = false;
    if (cake__list_is_empty(&batch->calls))
        cake__free(types->alloc, batch);
    else if (is_on_disk)
        set_held(batch, false);
    write_soon(types);
    cake__callers_leave(&types->callers);
}

/* Had the write been refused, it would have ended by now. */
static void on_passed(cake__task_t *task, int err)
{
    (void)err;
    stop_following(CAKE_CONTAINER_OF(task, batch_t, task), true);
}

static void on_looked_at(void *arg)
{
    batch_t *batch = arg;
    cake_store_t *store = batch->types->store;
    cake__held_t *keyspace;
    if (cake__list_is_empty(&batch->calls) || !cake__writes_may_begin(store, batch->level) ||
        cake__keyspace_find(store, cake__slice_str(batch->types->keyspace), false, &keyspace) != 0) {
        stop_following(batch, false);
        return;
    }
    batch->task = (cake__task_t){.finish = on_passed};
    cake__lane_submit(keyspace->lane, &batch->task);
}

/* While the types close it is held until it ends. */
static void hold(batch_t *batch)
{
    cake_env_t *env = batch->types->store->env;
    set_held(batch, true);
    batch->is_followed = cake__callers_enter(&batch->types->callers) == 0;
    batch->post = (cake_post_t){.fn = on_looked_at, .arg = batch};
    if (batch->is_followed)
        env->ops->post(env, &batch->post);
}

/* ---- writing ------------------------------------------------------------------------------------------------------*/

/* Appends the record. Its bytes may still move, so the edit has lengths only. */
static int add_record(const cake__counter_call_t *call, cake__buf_t *bytes, cake_edit_t *edit)
{
    cake__record_key_t key;
    int err = cake__record_prefix(CAKE__RECORD_SHARE, call->counter->key, sizeof call->run, &key);
    cake__store_be(key.data + key.len, call->run, sizeof call->run);
    key.len += sizeof call->run;
    size_t at = bytes->len + key.len;
    cake__put_bytes(bytes, key.data, key.len);
    cake__share_write(*share_of(call), bytes);
    *edit = (cake_edit_t){.key.len = key.len, .len = bytes->len - at};
    return err != 0 ? err : bytes->err;
}

/* Who sets or deletes a counter keeps it from ending. If it has ended already, that has to stay, as the setting has not
 * seen what is gone. */
static bool puts_end_off(const cake__counter_call_t *call)
{
    uint64_t ends_ms = call->counter->ends_ms;
    return call->before != NULL && ends_ms != 0 && !cake__is_over(call->types->store, ends_ms);
}

static int add_lease(const cake__counter_call_t *call, cake__buf_t *bytes, cake_edit_t *edit)
{
    cake__record_key_t prefix;
    cake__wipe_key_t rooms[2];
    cake_key_t keys[2];
    int err = cake__record_prefix(CAKE__RECORD_SHARE, call->counter->key, sizeof call->run, &prefix);
    if (err != 0 || !cake__life_keys(&prefix, rooms, keys))
        return CAKE_EINVAL;
    cake__put_bytes(bytes, rooms[1].data, rooms[1].len);
    *edit = (cake_edit_t){.key.len = rooms[1].len, .is_delete = true};
    return bytes->err;
}

static int write_batch(batch_t *batch, cake_edit_t *edits)
{
    cake_types_t *types = batch->types;
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    cake__buf_t bytes;
    size_t count = 0;
    int err = 0;
    options.level = batch->level;
    cake__buf_init(&bytes, types->alloc);
    CAKE_LIST_FOR_EACH(link, &batch->calls)
    {
        const cake__counter_call_t *call = CAKE_CONTAINER_OF(link, cake__counter_call_t, link);
        if ((*share_of(call))->batch == batch || err != 0)
            continue;
        (*share_of(call))->batch = batch;
        err = add_record(call, &bytes, &edits[count++]);
        if (err == 0 && puts_end_off(call))
            err = add_lease(call, &bytes, &edits[count++]);
    }
    CAKE_LIST_FOR_EACH(link, &batch->calls)
    (*share_of(CAKE_CONTAINER_OF(link, cake__counter_call_t, link)))->batch = NULL;
    const uint8_t *at = bytes.data;
    for (size_t i = 0; i < count && err == 0; i++) {
        edits[i].key.data = at;
        edits[i].value = at + edits[i].key.len;
        at += edits[i].key.len + edits[i].len;
    }
    if (err == 0)
        err = cake_store_write_async(types->store, types->keyspace, edits, count, &options, on_written, batch);
    cake__buf_free(&bytes);
    return err;
}

static void write_level(cake_types_t *types, cake_consistency_t level)
{
    size_t count = 0;
    cake__list_t calls; /* calls that end may let others begin, which are staged */
    cake__list_init(&calls);
    cake__list_splice(&calls, &types->staged[level]);
    CAKE_LIST_FOR_EACH(link, &calls)
    count++;
    batch_t *batch = cake__malloc(types->alloc, sizeof *batch);
    cake_edit_t *edits = cake__malloc(types->alloc, 2 * count * sizeof *edits);
    int err = CAKE_ENOMEM;
    if (batch != NULL && edits != NULL) {
        *batch = (batch_t){.types = types, .level = level};
        cake__list_init(&batch->calls);
        cake__list_init(&batch->behind);
        cake__list_splice(&batch->calls, &calls);
        err = write_batch(batch, edits);
        if (err != 0)
            cake__list_splice(&calls, &batch->calls);
        else
            hold(batch);
    }
    cake__free(types->alloc, edits);
    if (err == 0)
        return;
    const cake_result_t result = {.err = err, .message = cake_strerror(err)};
    cake__free(types->alloc, batch);
    end_calls(&calls, &result);
}

void cake__batches_write(void *arg)
{
    cake_types_t *types = arg;
    types->staged_count = 0;
    for (int level = 0; level <= CAKE_ALL; level++) {
        if (!cake__list_is_empty(&types->staged[level]))
            write_level(types, (cake_consistency_t)level);
    }
}

void cake__batch_add(cake__counter_call_t *call)
{
    cake_types_t *types = call->types;
    batch_t *held = (*share_of(call))->held;
    if (held != NULL) {
        cake__list_push_back(&held->behind, &call->link);
        return;
    }
    cake__list_push_back(&types->staged[call->level], &call->link);
    types->staged_count++;
    write_soon(types);
}
