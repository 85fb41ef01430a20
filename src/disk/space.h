/* space.h answers the question of storage/space.h for a backend that has one file per lane. */
#ifndef CAKE_DISK_SPACE_H
#define CAKE_DISK_SPACE_H

#include "storage/space.h"

/* The caller measures its file first, so a concurrent write can only make the free space look smaller. */
int cake__disk_space(const char *dir, uint64_t file_bytes, uint64_t used_bytes, cake__space_t *space);

#endif
