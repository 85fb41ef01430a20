/* for_server.h: the resources of this process, which the server needs to know before it has an environment. */
#ifndef CAKE_UV_FOR_SERVER_H
#define CAKE_UV_FOR_SERVER_H

#include <stdint.h>

/* Returns the number of cores that the affinity and the CPU quota of the process allow. */
unsigned cake__usable_cores(void);

/* cgroup.c. `root` is the directory that contains proc and sys, which is "" outside tests. 0 means no limit. */
uint64_t cake__cgroup_memory_bytes(const char *root);
/* Returns the CPU quota, rounded up to whole cores. */
uint64_t cake__cgroup_cores(const char *root);

#endif
