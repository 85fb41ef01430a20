/* prefixes.h checks a change of the strong prefixes. A key whose prefix becomes strong, or stops being strong, stays
 * where it is stored, and clients would no longer see it. */
#ifndef DATACAKE_APP_CONVERSION_PREFIXES_H
#define DATACAKE_APP_CONVERSION_PREFIXES_H

#include "conversion/conversion.h"

/* Reads the names of all keys in the modes data and cache, which requires all nodes. Returns false after a problem, or
 * if the new prefixes, which are separated by spaces, would hide a key. */
bool prefixes_check(const conversion_host_t *host, const char *prefixes, problem_t *problem);

#endif
