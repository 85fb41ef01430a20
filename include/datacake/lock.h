/* datacake/lock.h: distributed locks and leader election, built on the registers of <datacake/registers.h>.
 *
 *   cake_lock_options_t options = CAKE_LOCK_OPTIONS_INIT;
 *   cake_lock_t *lock;
 *   options.wait_ms = 60000;
 *   if (cake_lock_take(registers, "nightly-report", &options, &lock) == 0) {
 *       write_report(cake_lock_token(lock));
 *       cake_lock_release(lock);
 *   }
 *
 * Every lock has a lease, which the holder's node renews in the background. If the renewals fail, the lease expires and
 * another client can acquire the lock. A holder that was paused, or whose request is still in flight, cannot notice the
 * loss in time. Therefore send the lock's fencing token (cake_lock_token) with every write to the protected resource,
 * and make the resource reject tokens that are lower than the highest token it has seen.
 *
 * For leader election, every candidate tries to acquire the same lock and the winner keeps it. The other nodes find the
 * leader with cake_lock_holder. See docs/concepts/registers.md for both patterns.
 *
 * Any thread may call these functions, except that the blocking functions return CAKE_EDEADLK on the node's event loop
 * thread. They can also return the common errors that are listed in <datacake/registers.h>. */
#ifndef DATACAKE_LOCK_H
#define DATACAKE_LOCK_H

#include <datacake/registers.h>

#ifdef __cplusplus
extern "C" {
#endif

/* This handle represents an acquired lock. cake_lock_take creates the handle, and cake_lock_release frees it. */
typedef struct cake_lock cake_lock_t;

/* This is the shortest lease that cake_lock_take accepts, in milliseconds. */
#define CAKE_LOCK_LEASE_MIN_MS 100u

/* These are the options of cake_lock_take. Initialize the struct with CAKE_LOCK_OPTIONS_INIT. A member that is zero
 * selects its default. */
typedef struct cake_lock_options {
    /* CAKE_LOCK_OPTIONS_INIT sets this member to the size of the struct. */
    size_t size;
    /* This is the length of the lease in milliseconds. The node renews the lease each time a third of it has passed.
     * Other clients can acquire the lock 1.1 times lease_ms after the last renewal. Default: 10,000. */
    uint64_t lease_ms;
    /* cake_lock_take waits up to this many milliseconds for the lock to become free and for a majority of the acceptors
     * to be reachable. CAKE_NO_TIMEOUT waits forever. Default: 0, which makes a single attempt. */
    uint64_t wait_ms;
    /* These bytes describe the holder, for example by its address. cake_lock_holder returns them to other clients. The
     * bytes must stay valid until cake_lock_take returns. Default: empty. */
    cake_slice_t holder;
    /* The node calls this function once if the lock is lost before it is released. The function runs on the event loop
     * thread and must not block. You must still call cake_lock_release, from another thread. Default: no callback. */
    void (*lost)(void *arg);
    /* The node passes this pointer to the callbacks lost and is_canceled. */
    void *arg;
    /* If this optional callback returns true, cake_lock_take ends with CAKE_ECANCELED. The callback runs on the calling
     * thread and, ten times per second, on the event loop thread. It must not block. An attempt that is in flight
     * finishes first, and the call releases the lock if that attempt has acquired it. */
    bool (*is_canceled)(void *arg);
} cake_lock_options_t;

/* This macro initializes a cake_lock_options_t with the defaults. */
#define CAKE_LOCK_OPTIONS_INIT CAKE_SIZED(cake_lock_options_t)

/* Acquires the lock with the given name and stores a new handle in *lock. The caller must pass the handle to
 * cake_lock_release. After an error, *lock is NULL. options may be NULL. The call blocks. Waiting clients do not
 * acquire the lock in the order of their arrival.
 *
 * Returns 0, a common error, or one of these errors:
 *
 * - CAKE_ECONFLICT: Another client still holds the lock after wait_ms.
 * - CAKE_ECANCELED: The callback is_canceled has returned true, and the call has not left the lock acquired.
 * - CAKE_EUNCERTAIN: The acceptors may have granted the lock, but the caller does not hold it. The lock may be
 *   unavailable to all clients until one lease has passed.
 * - CAKE_EINVAL: The name is empty or too long, or lease_ms is out of range. */
CAKE_API int cake_lock_take(cake_registers_t *registers, const char *name, const cake_lock_options_t *options,
                            cake_lock_t **lock);

/* Returns the fencing token of the lock, which is greater than the token of every earlier holder. Renewing the lease
 * does not change the token. The call does not block. */
CAKE_API uint64_t cake_lock_token(const cake_lock_t *lock);

/* Returns true if the lease of the lock is valid at this moment. Once the function has returned false, it never returns
 * true for the same handle again. The call does not block. */
CAKE_API bool cake_lock_is_held(const cake_lock_t *lock);

/* Releases the lock and frees the handle. lock may be NULL. The call blocks. If the release fails, the handle is still
 * freed, and other clients can acquire the lock when its lease expires.
 *
 * Release all locks before you close their registers or stop the node, because closing the registers frees the handles.
 *
 * Returns 0, a common error, or one of these errors:
 *
 * - CAKE_ECONFLICT: The lock had already been lost.
 * - CAKE_EDEADLK: The call was made on the event loop thread. The lock is not released and the handle stays valid. */
CAKE_API int cake_lock_release(cake_lock_t *lock);

/* Reports the current holder of a lock, and optionally waits for the holder to change first. Use this function to
 * follow a leader election.
 *
 * known is the last fencing token that the caller has seen, or 0 if the caller last saw the lock free. The call blocks
 * until the lock's token differs from known, or until wait_ms milliseconds have passed. In both cases it then stores a
 * document in *holder. The document's value is the holder option of the client that holds the lock, and the document's
 * timestamp is that client's token. The caller frees the document with cake_doc_free.
 *
 * Returns 0, CAKE_ENOTFOUND if the lock is free, or a common error. */
CAKE_API int cake_lock_holder(cake_registers_t *registers, const char *name, uint64_t known, uint64_t wait_ms,
                              cake_doc_t **holder);

#ifdef __cplusplus
}
#endif
#endif
