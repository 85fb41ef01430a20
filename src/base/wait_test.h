/* wait_test.h lets a test wait for another thread or process that offers no notification. */
#ifndef CAKE_BASE_WAIT_TEST_H
#define CAKE_BASE_WAIT_TEST_H

#include <time.h>

#include "base/base.h"

#define WAIT_PAUSE_NS   2000000
#define WAIT_MAX_PAUSES 60000u /* The pauses add up to two minutes, and to more on a busy machine. */

/* WAIT_UNTIL polls a condition, and aborts the program if the condition stays false. It does not use cmocka, so any
 * thread and any child process may use it. */
#define WAIT_UNTIL(condition)                                                                                          \
    do {                                                                                                               \
        for (unsigned wait_pauses = 0; !(condition); wait_pauses++) {                                                  \
            if (wait_pauses == WAIT_MAX_PAUSES)                                                                        \
                cake__assert_failed(#condition, __FILE__, __LINE__, __func__);                                         \
            nanosleep(&(struct timespec){.tv_nsec = WAIT_PAUSE_NS}, NULL);                                             \
        }                                                                                                              \
    } while (0)

#endif
