/* threads.h starts threads that no other thread joins. */
#ifndef DATACAKE_APP_COMMON_THREADS_H
#define DATACAKE_APP_COMMON_THREADS_H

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

#endif
