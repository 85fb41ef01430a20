/* guard.h: runs a program only as long as a lease lasts. A process of its own keeps the time, so that the program also
 * ends when its caller hangs, is stopped or is killed:
 *
 *      caller  --- new ends of the lease, signals --->  guard  --- starts, ends --->  the program, and its own
 *              <-------------- the outcome -----------
 *
 * The program stays in the caller's process group, and so has its terminal. One guard to a process. */
#ifndef DATACAKE_APP_CLI_GUARD_H
#define DATACAKE_APP_CLI_GUARD_H

#include "command.h"

#include <sys/types.h>

typedef struct guard {
    pid_t pid;
    int socket, timer;
    bool owns_children; /* the caller had none before, as it may after an exec */
} guard_t;

typedef enum guard_end {
    GUARD_PROGRAM_ENDED, /* by itself, within the lease */
    GUARD_LEASE_ENDED,
    GUARD_KILLED
} guard_end_t;

typedef struct guard_outcome {
    guard_end_t end;
    int status; /* of the program, as waitpid has it */
} guard_outcome_t;

/* Times are of boot_ms. The program gets SIGTERM notice_ms before ends_ms, and SIGKILL then. From now on it gets the
 * signals that ask the caller to end. Returns 0, or prints what is wrong and returns the exit status.
 * The words of the program must be strings of main's argv. */
int guard_start(guard_t *guard, const args_t *args, char *const *program, uint64_t ends_ms, uint64_t notice_ms);
void guard_set_end(const guard_t *guard, uint64_t ends_ms); /* without effect once the program was given notice */
bool guard_wait(const guard_t *guard, uint64_t until_ms);   /* true: it is over, and guard_finish will not wait */
/* Waits until neither the program runs nor anything that it has started. */
guard_outcome_t guard_finish(guard_t *guard);

#endif
