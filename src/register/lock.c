/* lock.c: a lock is a register with a time to live, whose version is the token: a renewal leaves that as it is.
 *
 *   holder      sent |---------------- lease ----------------|
 *   acceptor              taken |---------------- lease ----------------|-tenth-| deleted
 *
 * No two clocks are compared. The tenth is for clocks that do not run equally fast. */
#include "register/registers.h"

#include <datacake/lock.h>

#define LEASE_MS 10000u
#define PATIENCE 3u /* times that of other calls: a change that stays uncertain costs a lease */

struct cake_lock {
    cake_registers_t *registers;
    cake__list_t link;
    cake_lock_options_t options;
    uint64_t token;
    atomic_uint_fast64_t until_ns; /* 0: it is lost */
    uint64_t sent_ns;              /* the last renewal */
    cake_timer_t renewal, end;
    uint64_t granted;  /* This is the token of the last attempt that has succeeded, or 0. */
    bool is_uncertain; /* An attempt may have acquired the lock with an unknown token. */
    bool is_canceled;  /* The callback is_canceled has returned true. */
    bool is_renewing;  /* then it is freed by the result, if it has left the list */
    char name[];
};

static cake_register_request_t request_for(const cake_lock_t *lock, cake_register_verb_t verb)
{
    return (cake_register_request_t){.size = sizeof(cake_register_request_t),
                                     .verb = verb,
                                     .condition = CAKE_REGISTER_IF_VERSION,
                                     .expected = lock->token,
                                     .keyspace = CAKE_LOCKS,
                                     .key = cake_key_str(lock->name),
                                     .ttl_ms = lock->options.lease_ms + (lock->options.lease_ms + 9) / 10};
}

static uint64_t lease_ns(const cake_lock_t *lock)
{
    return lock->options.lease_ms * CAKE_NS_PER_MS;
}

/* ---- on the loop ------------------------------------------------------------------------------------------------- */

static void stop_timers(cake_lock_t *lock)
{
    cake_env_t *env = lock->registers->env;
    env->ops->timer_cancel(env, &lock->renewal);
    env->ops->timer_cancel(env, &lock->end);
}

static void lose(void *arg)
{
    cake_lock_t *lock = arg;
    stop_timers(lock);
    atomic_store(&lock->until_ns, 0);
    if (lock->options.lost != NULL)
        lock->options.lost(lock->options.arg);
}

static void count_from_sent(cake_lock_t *lock)
{
    cake_env_t *env = lock->registers->env;
    env->ops->timer_arm(env, &lock->renewal, lock->sent_ns + lease_ns(lock) / 3);
    env->ops->timer_arm(env, &lock->end, lock->sent_ns + lease_ns(lock));
}

static void on_renewed(const cake_register_result_t *result, void *arg)
{
    cake_lock_t *lock = arg;
    lock->is_renewing = false;
    uint_fast64_t until_ns = atomic_load(&lock->until_ns);
    if (!cake__list_is_linked(&lock->link))
        cake__free(lock->registers->alloc, lock);
    else if (!lock->end.is_armed)
        return; /* it was lost meanwhile */
    else if (result->err != 0 && result->err != CAKE_ECONFLICT)
        cake__timer_arm_ms(lock->registers->env, &lock->renewal, lock->options.lease_ms / 20);
    else if (result->err == 0 && until_ns != 0 &&
             atomic_compare_exchange_strong(&lock->until_ns, &until_ns, lock->sent_ns + lease_ns(lock)))
        count_from_sent(lock);
    else
        lose(lock);
}

static void renew(void *arg)
{
    cake_lock_t *lock = arg;
    cake_register_request_t request = request_for(lock, CAKE_REGISTER_EXPIRE);
    request.timeout_ms = cake__min_u64(lock->options.lease_ms / 2, lock->registers->options.timeout_ms);
    lock->sent_ns = cake__now_ns(lock->registers->env);
    lock->is_renewing = cake_register_async(lock->registers, &request, on_renewed, lock) == 0;
    if (!lock->is_renewing)
        cake__timer_arm_ms(lock->registers->env, &lock->renewal, lock->options.lease_ms / 20);
}

static int keep(void *arg)
{
    cake_lock_t *lock = arg;
    cake__list_push_back(&lock->registers->locks, &lock->link);
    atomic_store(&lock->until_ns, lock->sent_ns + lease_ns(lock));
    count_from_sent(lock);
    return 0;
}

static int let_go(void *arg)
{
    cake_lock_t *lock = arg;
    stop_timers(lock);
    cake__list_remove(&lock->link);
    if (!lock->is_renewing)
        cake__free(lock->registers->alloc, lock);
    return 0;
}

void cake__locks_free(cake_registers_t *registers)
{
    while (!cake__list_is_empty(&registers->locks))
        let_go(CAKE_CONTAINER_OF(registers->locks.next, cake_lock_t, link));
}

/* ---- taking ------------------------------------------------------------------------------------------------------ */

/* One long call, not several with an id: that has a time, and is in doubt while it is before what the acceptors have
 * forgotten. A clock that was ahead once would keep everybody from new locks. */
static int call_surely(cake_registers_t *registers, cake_register_request_t request, uint64_t *version)
{
    cake_register_result_t result;
    request.timeout_ms = PATIENCE * registers->options.timeout_ms;
    const int err = cake_register_call(registers, &request, &result);
    *version = result.version;
    return err;
}

/* The event loop thread calls this function only while the calling thread waits for it. */
static bool is_canceled(void *arg)
{
    cake_lock_t *lock = arg;
    if (!lock->is_canceled && lock->options.is_canceled != NULL)
        lock->is_canceled = lock->options.is_canceled(lock->options.arg);
    return lock->is_canceled;
}

static int call_until_canceled(cake_lock_t *lock, const cake_register_request_t *request,
                               cake_register_result_t *result)
{
    const bool may_cancel = lock->options.is_canceled != NULL;
    return cake__register_call_cancelable(lock->registers, request, may_cancel ? is_canceled : NULL, lock, result);
}

/* *found: the token of who has it. One that has taken much of its lease to come is renewed first. */
static int try_to_take(cake_lock_t *lock, uint64_t *found)
{
    cake_env_t *env = lock->registers->env;
    lock->token = 0;
    cake_register_request_t request = request_for(lock, CAKE_REGISTER_PUT);
    request.value = lock->options.holder;
    request.timeout_ms = PATIENCE * lock->registers->options.timeout_ms;
    lock->sent_ns = cake__now_ns(env);
    cake_register_result_t result;
    int err = call_until_canceled(lock, &request, &result);
    lock->token = *found = result.version;
    lock->granted = err == 0 ? lock->token : lock->granted;
    lock->is_uncertain |= err == CAKE_EUNCERTAIN;
    if (err != 0 || cake__now_ns(env) - lock->sent_ns < lease_ns(lock) / 3)
        return err;
    lock->sent_ns = cake__now_ns(env);
    err = call_surely(lock->registers, request_for(lock, CAKE_REGISTER_EXPIRE), found);
    return err == 0 && cake__now_ns(env) - lock->sent_ns >= lease_ns(lock) ? CAKE_EUNCERTAIN : err;
}

/* Waits until the version of the lock's register differs from *version, and stores the new version there. */
static int await_change(cake_lock_t *lock, uint64_t timeout_ms, uint64_t *version)
{
    const cake_register_request_t request = {.size = sizeof request,
                                             .verb = CAKE_REGISTER_WAIT,
                                             .expected = *version,
                                             .keyspace = CAKE_LOCKS,
                                             .key = cake_key_str(lock->name),
                                             .timeout_ms = timeout_ms};
    cake_register_result_t result;
    const int err = call_until_canceled(lock, &request, &result);
    *version = cake_doc_timestamp(result.doc);
    cake_doc_free(result.doc);
    return err;
}

/* A wait outlasts the want of a majority, which a change does not. A cancellation does not interrupt an attempt that
 * has been sent, because only its result has the token that releases the lock. */
static int take(cake_lock_t *lock)
{
    cake_env_t *env = lock->registers->env;
    const uint64_t deadline_ns = cake__deadline_ns(env, lock->options.wait_ms);
    uint64_t found;
    while (!is_canceled(lock)) {
        const int err = try_to_take(lock, &found);
        if (err != CAKE_ECONFLICT && err != CAKE_EUNCERTAIN && err != CAKE_ENOTENOUGHNODES)
            return err;
        found = err == CAKE_ECONFLICT && found != 0 ? found : UINT64_MAX; /* 0: it ended before it was renewed */
        while (found != 0 && !is_canceled(lock)) {
            const uint64_t now_ns = cake__now_ns(env);
            const int waited =
                now_ns >= deadline_ns ? err : await_change(lock, (deadline_ns - now_ns) / CAKE_NS_PER_MS + 1, &found);
            if (waited != 0)
                return waited == CAKE_ETIMEDOUT ? CAKE_ECONFLICT : waited;
        }
    }
    return CAKE_ECANCELED;
}

/* Releases the lock if an attempt of a canceled call has acquired it. */
static void undo_grant(cake_lock_t *lock)
{
    uint64_t version;
    if (lock->granted == 0)
        return;
    lock->token = lock->granted;
    const int err = call_surely(lock->registers, request_for(lock, CAKE_REGISTER_DEL), &version);
    if (err == 0 || err == CAKE_ECONFLICT || err == CAKE_ENOTFOUND)
        lock->granted = 0;
}

static int take_or_undo(cake_lock_t *lock)
{
    int err = take(lock);
    if (is_canceled(lock)) {
        undo_grant(lock);
        err = CAKE_ECANCELED;
    }
    return err != 0 && (lock->granted != 0 || lock->is_uncertain) ? CAKE_EUNCERTAIN : err;
}

int cake_lock_take(cake_registers_t *registers, const char *name, const cake_lock_options_t *given, cake_lock_t **out)
{
    cake_lock_options_t options = CAKE_LOCK_OPTIONS_INIT;
    if (out == NULL)
        return CAKE_EINVAL;
    *out = NULL;
    if (registers == NULL || name == NULL ||
        (given != NULL && cake__options_copy(&options, sizeof options, given) != 0))
        return CAKE_EINVAL;
    options.lease_ms = options.lease_ms != 0 ? options.lease_ms : LEASE_MS;
    if (options.lease_ms < CAKE_LOCK_LEASE_MIN_MS || options.lease_ms > CAKE_TTL_MAX_MS / 2)
        return CAKE_EINVAL;
    int err = cake__callers_enter(&registers->callers);
    if (err != 0)
        return err;
    cake_lock_t *lock = cake__malloc(registers->alloc, sizeof *lock + strlen(name) + 1);
    if (lock != NULL) {
        *lock = (cake_lock_t){.registers = registers,
                              .options = options,
                              .renewal = CAKE_TIMER_INIT(renew, lock),
                              .end = CAKE_TIMER_INIT(lose, lock)};
        memcpy(lock->name, name, strlen(name) + 1);
        cake__list_init(&lock->link);
    }
    err = lock == NULL ? CAKE_ENOMEM : take_or_undo(lock);
    if (err == 0 && (err = cake__registers_run(registers, keep, lock)) == 0)
        *out = lock;
    else
        cake__free(registers->alloc, lock);
    cake__callers_leave(&registers->callers);
    return err;
}

/* ---- holding ----------------------------------------------------------------------------------------------------- */

uint64_t cake_lock_token(const cake_lock_t *lock)
{
    return lock->token;
}

/* Who has been told no keeps a renewal that is late from making it yes. */
bool cake_lock_is_held(const cake_lock_t *lock)
{
    atomic_uint_fast64_t *until_ns = &((cake_lock_t *)(uintptr_t)lock)->until_ns;
    uint_fast64_t seen = atomic_load(until_ns);
    while (cake__now_ns(lock->registers->env) >= seen)
        if (atomic_compare_exchange_strong(until_ns, &seen, 0))
            return false;
    return true;
}

int cake_lock_release(cake_lock_t *lock)
{
    if (lock == NULL)
        return 0;
    cake_registers_t *registers = lock->registers;
    int err = registers->env->ops->on_loop(registers->env) ? CAKE_EDEADLK : cake__callers_enter(&registers->callers);
    if (err != 0)
        return err;
    char name[CAKE_REGISTER_NAME_MAX];
    uint64_t version;
    cake_register_request_t request = request_for(lock, CAKE_REGISTER_DEL);
    request.key.data = memcpy(name, lock->name, request.key.len);
    const bool was_held = cake_lock_is_held(lock);
    err = cake__registers_run(registers, let_go, lock);
    if (err == 0)
        err = call_surely(registers, request, &version);
    cake__callers_leave(&registers->callers);
    return was_held ? err : CAKE_ECONFLICT;
}

int cake_lock_holder(cake_registers_t *registers, const char *name, uint64_t known, uint64_t wait_ms,
                     cake_doc_t **holder)
{
    if (holder == NULL)
        return CAKE_EINVAL;
    int err = wait_ms == 0 ? CAKE_ETIMEDOUT
                           : cake_register_wait(registers, CAKE_LOCKS, cake_key_str(name), known, wait_ms, holder);
    if (err == CAKE_ETIMEDOUT)
        return cake_register_get(registers, CAKE_LOCKS, cake_key_str(name), holder);
    return err == 0 && *holder == NULL ? CAKE_ENOTFOUND : err;
}
