/* threads.h starts and prepares threads. */
#ifndef DATACAKE_APP_COMMON_THREADS_H
#define DATACAKE_APP_COMMON_THREADS_H

#include <locale.h>
#include <pthread.h>
#include <stdbool.h>

/* Returns false if the process cannot create another thread. */
static inline bool thread_start_detached(void *(*run)(void *arg), void *arg)
{
    pthread_t thread;
    if (pthread_create(&thread, NULL, run, arg) != 0)
        return false;
    (void)pthread_detach(thread);
    return true;
}

/* A program that embeds the routes may have chosen a locale with a decimal comma, which would break JSON and the
 * metrics. The C locale is a static object, so the call allocates nothing. */
static inline void thread_use_c_locale(void)
{
    (void)uselocale(newlocale(LC_ALL_MASK, "C", (locale_t)0));
}

#endif
