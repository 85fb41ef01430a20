/* datacake/lock.h: locks and elections for a whole cluster, on its registers.
 *
 *   cake_lock_options_t options = CAKE_LOCK_OPTIONS_INIT;
 *   cake_lock_t *lock;
 *   options.wait_ms = 60000;
 *   if (cake_lock_take(registers, "nightly-report", &options, &lock) == 0) {
 *       write_report(cake_lock_token(lock));
 *       cake_lock_release(lock);
 *   }
 *
 * A lock has a lease, which its node renews. If that fails, others may take it. A holder that was paused, or whose
 * request is still on its way, cannot know that in time: so give the *token* to whatever the lock guards, and let that
 * refuse tokens below the greatest that it has seen (docs/registers.md).
 *
 * An election is a lock that is kept: who has it leads, and the others learn that by cake_lock_holder.
 *
 * Any thread may call, but for those that wait not the node's loop. Errors are those of <datacake/registers.h>. */
#ifndef DATACAKE_LOCK_H
#define DATACAKE_LOCK_H

#include <datacake/registers.h>

#ifdef __cplusplus
extern "C" {
#endif

typedef struct cake_lock cake_lock_t;

#define CAKE_LOCK_LEASE_MIN_MS 100u

/* A member that is zero has the default, in parentheses. */
typedef struct cake_lock_options {
    size_t size;
    uint64_t lease_ms;   /* (10,000) others get it a tenth later than so long after its last renewal */
    uint64_t wait_ms;    /* (not at all) for the holder, and for a majority; CAKE_NO_TIMEOUT: for ever */
    cake_slice_t holder; /* (empty) what others are told of who has it, such as an address */
    /* (none) On the loop, once, unless the lock is released before: it is not held any more. Must not block. */
    void (*lost)(void *arg);
    void *arg;
} cake_lock_options_t;

#define CAKE_LOCK_OPTIONS_INIT CAKE_SIZED(cake_lock_options_t)

/* options may be NULL. CAKE_ECONFLICT: another has it, after wait_ms still. Who has waited longest is not served first.
 * After CAKE_EUNCERTAIN it is not yours, and may be nobody else's for a lease. */
CAKE_API int cake_lock_take(cake_registers_t *registers, const char *name, const cake_lock_options_t *options,
                            cake_lock_t **lock);
CAKE_API uint64_t cake_lock_token(const cake_lock_t *lock); /* greater than that of every holder before */
CAKE_API bool cake_lock_is_held(const cake_lock_t *lock);   /* at this moment; never true again once it was not */

/* Frees it, also after an error: then others get it when its lease ends. CAKE_ECONFLICT: it was lost. NULL allowed.
 * CAKE_EDEADLK on the loop thread, and nothing is done. Release locks before their registers close: that frees them. */
CAKE_API int cake_lock_release(cake_lock_t *lock);

/* Waits until the token is another than `known` (0: nobody has it), for up to wait_ms, and tells who has it then: the
 * value of *holder is that of the options, its timestamp the token. CAKE_ENOTFOUND: nobody. */
CAKE_API int cake_lock_holder(cake_registers_t *registers, const char *name, uint64_t known, uint64_t wait_ms,
                              cake_doc_t **holder);

#ifdef __cplusplus
}
#endif
#endif
