/* barrier.c has the parts of a read barrier (barrier.h) that differ from the read of a document. */
#include "store/reading/barrier.h"

#include <stdio.h>

#include "store/documents/hooks.h"
#include "store/documents/keyspace.h"
#include "store/reading/read_at.h"
#include "store/replicas/features.h"
#include "store/writing/write.h"

#define FIRST_PAUSE_MS 1u /* A write that is already on its way needs no session. */
#define PAUSE_MAX_MS   8u

/* This struct holds a reference to its read until the local copy covers the context, or the round ends. */
typedef struct {
    cake__read_at_t *read;
    size_t index;
    uint32_t round;
    uint64_t pause_ms;
    cake__held_t *keyspace;
    cake__context_t context;
    cake_timer_t timer;
} awaited_t;

void cake__barrier_put_context(cake_store_t *store, cake_slice_t keyspace, cake__buf_t *out)
{
    const cake__held_t *held = cake__keyspace_get(store, keyspace);
    cake__context_t empty;
    cake__context_init(&empty, store->alloc);
    cake__context_encode(held != NULL ? cake__keyspace_context(held) : &empty, out);
}

/* Returns CAKE_EBUSY while writes are missing. A copy that has left this node, or is hidden, must get no writes. */
static int fetch_missing(const awaited_t *awaited)
{
    const cake__read_at_t *read = awaited->read;
    cake__held_t *keyspace = awaited->keyspace;
    if (cake__store_is_stopping(read->store))
        return CAKE_ECLOSED;
    if ((keyspace->is_unlisted && keyspace->shard == NULL) || !keyspace->replica_set->receives(keyspace))
        return CAKE_ENOTJOINED;
    if (cake__context_covers(cake__keyspace_context(keyspace), &awaited->context))
        return 0;
    const int err = read->store->hooks->fetch_writes(keyspace, read->asked[awaited->index].node_id, &awaited->context);
    return err != 0 ? err : CAKE_EBUSY;
}

static void check_context(void *arg)
{
    awaited_t *awaited = arg;
    cake__read_at_t *read = awaited->read;
    const bool is_current = !read->is_over && read->round == awaited->round;
    const int err = is_current ? fetch_missing(awaited) : 0;
    if (err == CAKE_EBUSY) {
        awaited->pause_ms = cake__min_u64(2 * awaited->pause_ms, PAUSE_MAX_MS);
        cake__timer_arm_ms(read->store->env, &awaited->timer, awaited->pause_ms);
        return;
    }
    if (is_current)
        cake__read_at_take_context(read, awaited->index, err);
    cake__context_free(&awaited->context);
    cake__free(read->store->alloc, awaited);
    cake__read_at_release(read);
}

int cake__barrier_await(cake__read_at_t *read, size_t index, cake__context_t *context)
{
    cake_store_t *store = read->store;
    cake__held_t *keyspace;
    if (cake__context_is_empty(context))
        return 0;
    const int err = cake__keyspace_for_peer(store, cake__read_at_keyspace(read), &keyspace);
    if (err != 0 || cake__context_covers(cake__keyspace_context(keyspace), context))
        return err;
    awaited_t *awaited = cake__malloc(store->alloc, sizeof *awaited);
    if (awaited == NULL)
        return CAKE_ENOMEM;
    *awaited = (awaited_t){read,           index,    read->round,
                           FIRST_PAUSE_MS, keyspace, .timer = CAKE_TIMER_INIT(check_context, awaited)};
    cake__context_init(&awaited->context, store->alloc);
    cake__context_swap(&awaited->context, context);
    read->running++;
    cake__timer_arm_ms(store->env, &awaited->timer, FIRST_PAUSE_MS);
    return CAKE__BARRIER_WAITS;
}

void cake__barrier_explain(const cake__read_at_t *read, cake_result_t *result, char text[CAKE__SHARD_TEXT_MAX])
{
    const bool counts_others = read->level >= CAKE_ONE && read->level <= CAKE_THREE;
    const char *level = cake_consistency_name(read->level);
    char cause[CAKE__SHARD_TEXT_MAX / 2];
    if (result->err == CAKE_ENOTENOUGHNODES)
        (void)snprintf(cause, sizeof cause, "consistency level %s requires %u %sreplica%s, but only %u %s up", level,
                       result->required, counts_others ? "other " : "", result->required == 1 ? "" : "s", result->live,
                       result->live == 1 ? "is" : "are");
    else if (result->err == CAKE_ECONSISTENCY)
        (void)snprintf(cause, sizeof cause, "this node has not caught up with consistency level %s in time", level);
    else if (result->err != CAKE_EVERSION || !cake__replicas_lack(read->store, CAKE__FEATURE_READ_BARRIERS, cause))
        (void)snprintf(cause, sizeof cause, "%s", result->message);
    (void)snprintf(text, CAKE__SHARD_TEXT_MAX, "cannot read the data of keyspace %.*s: %s", (int)read->keyspace_len,
                   read->names, cause);
    result->message = text;
}

/* ---- Waiting on the caller's thread ------------------------------------------------------------------------------ */

typedef struct {
    cake_store_t *store;
    cake_gate_t gate;
    int err;
    char *why;
} waiter_t;

static void wake_caller(const cake_result_t *result, void *arg)
{
    waiter_t *waiter = arg;
    waiter->err = result->err;
    cake__store_note_failure(waiter->store, result);
    if (result->err != 0 && waiter->why != NULL)
        (void)snprintf(waiter->why, CAKE__SHARD_TEXT_MAX, "%s", result->message);
    waiter->store->env->ops->gate_open(waiter->store->env, &waiter->gate);
}

int cake__read_barrier_wait(cake_store_t *store, cake_slice_t keyspace, cake_consistency_t level,
                            char why[CAKE__SHARD_TEXT_MAX])
{
    cake_env_t *env = store->env;
    waiter_t waiter = {.store = store};
    waiter.why = why;
    if (level == CAKE_NONE)
        return 0;
    if (env->ops->on_loop(env))
        return CAKE_EDEADLK;
    env->ops->gate_init(env, &waiter.gate);
    const int err = cake__read_barrier(store, keyspace, level, wake_caller, &waiter);
    if (err == 0)
        env->ops->gate_wait(env, &waiter.gate);
    env->ops->gate_destroy(env, &waiter.gate);
    return err != 0 ? err : waiter.err;
}
