/* fitness.h finds the keys of a consistent database that another mode cannot hold. */
#ifndef DATACAKE_APP_CONVERSION_FITNESS_H
#define DATACAKE_APP_CONVERSION_FITNESS_H

#include "conversion/reader.h"

/* Reads all keys of the source. If some do not fit into the target, the problem counts them and names the first ones.
 * value_max is the limit on strings and elements in the modes data and cache. */
bool check_fitness(const key_source_t *source, const key_source_t *target, uint64_t value_max);

#endif
