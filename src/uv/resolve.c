/* Names. getaddrinfo blocks, for half a minute if no name server answers, and cannot be stopped. So each look-up has a
 * thread of its own, for which nobody waits: neither other names nor the end of the environment.
 *
 *      loop: cake_resolve_t ---- asks ---> thread
 *                ^-- post, unless canceled --'
 *
 * Both own the look-up, so it is of the C library's heap, and the lock decides who frees it. While it is held and the
 * look-up is not canceled, the environment is there. */
#include <netdb.h>

#include "base/lock.h"
#include "env/env.h"
#include "uv/loop.h"

#define ADDRESSES_MAX 16u /* of one name; more are left out */
#define LOOKUPS_MAX   64u /* threads at once, with those that nobody waits for any more */

struct cake_resolve {
    cake__lock_t lock;
    bool is_canceled;
    atomic_uint *lookups;
    cake__uvenv_t *env;
    cake_resolve_fn fn;
    void *arg;
    cake_post_t post;
    cake__later_t later; /* for what needs no asking */
    char host[CAKE__HOST_MAX + 1];
    uint16_t port;
    int err;
    cake_addr_t addrs[ADDRESSES_MAX];
    size_t count;
};

atomic_uint *cake__uv_lookups_new(void)
{
    atomic_uint *lookups = cake__malloc(&cake__libc_alloc, sizeof *lookups);
    if (lookups != NULL)
        atomic_init(lookups, 1);
    return lookups;
}

void cake__uv_lookups_unref(atomic_uint *lookups)
{
    if (atomic_fetch_sub(lookups, 1) == 1)
        cake__free(&cake__libc_alloc, lookups);
}

static void free_resolve(cake_resolve_t *resolve)
{
    cake__lock_destroy(&resolve->lock);
    cake__free(&cake__libc_alloc, resolve);
}

/* Whoever could not ask does not know whether there is such a name. */
static int err_of(int status)
{
    switch (status) {
    case 0:
        return 0;
    case EAI_NONAME:
    case EAI_NODATA:
    case EAI_ADDRFAMILY:
        return CAKE_ENOTFOUND;
    case EAI_MEMORY:
        return CAKE_ENOMEM;
    default:
        return CAKE_ECONNECTION;
    }
}

static void ask(cake_resolve_t *resolve)
{
    const struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM};
    struct addrinfo *found = NULL;
    resolve->err = err_of(getaddrinfo(resolve->host, NULL, &hints, &found));
    for (const struct addrinfo *at = found; at != NULL && resolve->count < ADDRESSES_MAX; at = at->ai_next) {
        cake_addr_t *addr = &resolve->addrs[resolve->count];
        cake__uv_to_addr(at->ai_addr, addr);
        addr->port = resolve->port;
        resolve->count += addr->family != 0;
    }
    if (found != NULL)
        freeaddrinfo(found);
    if (resolve->err == 0 && resolve->count == 0)
        resolve->err = CAKE_ENOTFOUND;
}

static void *run_lookup(void *arg)
{
    cake_resolve_t *resolve = arg;
    atomic_uint *lookups = resolve->lookups;
    ask(resolve);
    cake__lock_take(&resolve->lock);
    bool is_canceled = resolve->is_canceled;
    if (!is_canceled)
        cake__uv_post(&resolve->env->base, &resolve->post);
    cake__lock_give(&resolve->lock);
    if (is_canceled)
        free_resolve(resolve);
    cake__uv_lookups_unref(lookups);
    return NULL;
}

static void tell(void *arg)
{
    cake_resolve_t *resolve = arg;
    cake__lock_take(&resolve->lock); /* the thread has left it then */
    cake__lock_give(&resolve->lock);
    if (!resolve->is_canceled) {
        resolve->env->open_count--;
        resolve->fn(resolve->arg, resolve->err, resolve->addrs, resolve->err == 0 ? resolve->count : 0);
    }
    free_resolve(resolve);
}

static void tell_later(cake__later_t *later)
{
    tell(CAKE_CONTAINER_OF(later, cake_resolve_t, later));
}

static int start(cake_resolve_t *resolve, const char *host_port)
{
    pthread_t thread;
    if (cake_addr_parse(host_port, &resolve->addrs[0]) == 0) {
        resolve->count = 1;
        cake__uv_later(resolve->env, &resolve->later);
        return 0;
    }
    int err = cake__split_host_port(host_port, resolve->host, &resolve->port);
    if (err != 0)
        return err;
    if (atomic_fetch_add(resolve->lookups, 1) > LOOKUPS_MAX)
        err = CAKE_EBUSY;
    if (err == 0)
        err = cake__uv_thread(resolve->env, &thread, run_lookup, resolve);
    if (err == 0)
        pthread_detach(thread);
    else
        cake__uv_lookups_unref(resolve->lookups);
    return err;
}

int cake__uv_resolve(cake_env_t *base, const char *host_port, cake_resolve_fn fn, void *arg, cake_resolve_t **out)
{
    cake__uvenv_t *env = cake__uvenv(base);
    cake__uv_check_on_loop(env);
    cake_resolve_t *resolve = cake__calloc(&cake__libc_alloc, 1, sizeof *resolve);
    if (resolve == NULL)
        return CAKE_ENOMEM;
    cake__lock_init(&resolve->lock);
    resolve->lookups = env->lookups;
    resolve->env = env;
    resolve->fn = fn;
    resolve->arg = arg;
    resolve->post = (cake_post_t){.fn = tell, .arg = resolve};
    cake__uv_later_init(&resolve->later, tell_later);
    int err = start(resolve, host_port);
    if (err != 0) {
        free_resolve(resolve);
        return err;
    }
    env->open_count++;
    *out = resolve;
    return 0;
}

void cake__uv_resolve_cancel(cake_resolve_t *resolve)
{
    cake__uv_check_on_loop(resolve->env);
    resolve->env->open_count--;
    if (cake__list_is_linked(&resolve->later.node)) {
        cake__list_remove(&resolve->later.node);
        free_resolve(resolve);
        return;
    }
    cake__lock_take(&resolve->lock);
    resolve->is_canceled = true; /* the thread frees it, or the post that is under way */
    cake__lock_give(&resolve->lock);
}
