/* problem.h records why a step of an import, export or migration has failed.
 *
 * The functions of this module return false after they have filled in a problem. The command then either prints the
 * message and exits, or waits for the server that is down and tries again. */
#ifndef DATACAKE_APP_REDIS_CLIENT_PROBLEM_H
#define DATACAKE_APP_REDIS_CLIENT_PROBLEM_H

#include "command.h"

#include <datacake/base.h>

typedef enum problem_kind {
    PROBLEM_NONE,
    PROBLEM_FATAL,         /* Trying again would not help. */
    PROBLEM_SOURCE_DOWN,   /* The Redis server is unreachable or is not ready. */
    PROBLEM_NODE_DOWN,     /* The Datacake node is unreachable or is not ready. */
    PROBLEM_NEW_HISTORY,   /* The Redis server cannot continue its stream, so a full sync is required. */
    PROBLEM_NO_REPLICATION /* The Redis server has rejected the first PSYNC. */
} problem_kind_t;

typedef struct problem {
    problem_kind_t kind;
    char message[640];
} problem_t;

/* Both functions return false. */
bool problem_set(problem_t *problem, problem_kind_t kind, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
bool problem_no_memory(problem_t *problem);

/* Prints the message and then `consequence` on one line, and returns the exit status. */
int problem_report(const args_t *args, const problem_t *problem, const char *consequence);

/* This is the beginning of a key in quotes, with escapes for the bytes that are not printable. */
typedef struct quoted_key {
    char text[100];
} quoted_key_t;

const char *key_quote(cake_slice_t key, quoted_key_t *out);
#define QUOTED(key) key_quote((key), &(quoted_key_t){{0}})

#endif
