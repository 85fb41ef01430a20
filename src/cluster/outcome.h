/* outcome.h builds the outcome of a backup or a restore. */
#ifndef CAKE_CLUSTER_OUTCOME_H
#define CAKE_CLUSTER_OUTCOME_H

#include "cluster/cluster.h"

#include <stdarg.h>
#include <stdio.h>

static inline bool cake__outcome_is_valid(const cake_cluster_outcome_t *outcome)
{
    return outcome == NULL || outcome->size >= sizeof *outcome;
}

/* Sets the message, and returns err. */
__attribute__((format(printf, 3, 4))) static inline int cake__outcome_say(cake_cluster_outcome_t *outcome, int err,
                                                                          const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(outcome->message, sizeof outcome->message, format, arguments);
    va_end(arguments);
    return err;
}

/* Copies the outcome to the caller's struct, which may be NULL. Returns err. */
static inline int cake__outcome_deliver(cake_cluster_outcome_t *outcome, int err, cake_cluster_outcome_t *out)
{
    if (err != 0 && outcome->message[0] == 0)
        cake__outcome_say(outcome, err, "%s", cake_strerror(err));
    if (out != NULL) {
        outcome->size = out->size;
        *out = *outcome;
    }
    return err;
}

#endif
