/* unsharding.h follows the return of a sharded database to the home group, which precedes a conversion because only the
 * home group has a fence. The cluster moves the buckets on its own once the database's setting lacks "sharded". */
#ifndef DATACAKE_APP_CONVERSION_UNSHARDING_H
#define DATACAKE_APP_CONVERSION_UNSHARDING_H

#include "conversion/conversion.h"

/* Each function returns false after a problem. */

/* Sets *is_sharded, which stays true until the last bucket has returned. */
bool unsharding_is_needed(const conversion_host_t *host, unsigned db, bool *is_sharded, problem_t *problem);

/* Checks that the moves are not paused, and that the keys fit into the home group below maxmemory. */
bool unsharding_check(const conversion_host_t *host, unsigned db, problem_t *problem);

/* Waits until the database is no longer sharded, and fails if its moves stall. */
bool unsharding_await(const conversion_host_t *host, unsigned db, problem_t *problem);

#endif
