/* This library simulates another machine: cc -shared -fPIC -o fake_cores.so fake_cores.c, and then
 * LD_PRELOAD=fake_cores.so FAKE_CORES=N FAKE_QUOTA=TEXT. The text is the content of the cgroup's file cpu.max. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

int sched_getaffinity(pid_t pid, size_t cpusetsize, cpu_set_t *cpuset)
{
    const char *cores = getenv("FAKE_CORES");
    (void)pid;
    CPU_ZERO_S(cpusetsize, cpuset);
    for (long i = cores == NULL ? 1 : strtol(cores, NULL, 10); i > 0; i--)
        CPU_SET_S((size_t)i - 1, cpusetsize, cpuset);
    return 0;
}

FILE *fopen(const char *filename, const char *modes)
{
    static char group[] = "0::/\n";
    char *text = strcmp(filename, "/proc/self/cgroup") == 0 ? group
                 : strstr(filename, "/cpu.max") != NULL     ? getenv("FAKE_QUOTA")
                                                            : NULL;
    FILE *(*next)(const char *, const char *);
    *(void **)&next = dlsym(RTLD_NEXT, "fopen");
    return text != NULL ? fmemopen(text, strlen(text), "r") : next(filename, modes);
}
