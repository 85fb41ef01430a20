/* faults.h: cuts a node off from others, for `datacake demo partition`. The node's environment drops what goes to, or
 * comes from, the addresses that a file names. The environment can also shift the node's wall clock, so that tests and
 * operators can try the alerts for clock skew. */
#ifndef DATACAKE_APP_FAULTS_H
#define DATACAKE_APP_FAULTS_H

#include <datacake/env.h>

/* Puts the filter into an environment that is not in use yet. Once per process. CAKE_ENOMEM. */
int faults_install(cake_env_t *env);

/* Reads the addresses, one a line, and from then on blocks only those. A missing file blocks none. Not to be called on
 * the loop. Returns how many there are. */
size_t faults_read(cake_env_t *env, const char *path);

/* Reads a number of milliseconds from a file, and from then on adds that number to the node's wall clock. The number
 * may be negative. A file that is missing or invalid restores the true time. Returns the offset that now applies. */
int64_t faults_read_clock_offset(const char *path);

#endif
