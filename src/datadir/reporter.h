/* reporter.h: how the work on a directory reaches its caller. The server prints errors, and the functions of
 * <datacake/instance.h> return them in an outcome. */
#ifndef CAKE_DATADIR_REPORTER_H
#define CAKE_DATADIR_REPORTER_H

#include <stdbool.h>

typedef struct cake__reporter {
    void (*on_error)(const char *message, void *arg);
    void *arg;
    /* If this optional function returns true, the work ends with CAKE_ECANCELED. */
    bool (*is_canceled)(void *arg);
} cake__reporter_t;

/* Passes a message to on_error, and returns err. */
int cake__report(const cake__reporter_t *reporter, int err, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* Returns 0, or reports the cancellation and returns CAKE_ECANCELED. */
int cake__check_canceled(const cake__reporter_t *reporter);

#endif
