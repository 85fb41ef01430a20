/* cgroup.c reads the limits of both versions of cgroups. A cgroup is also bound by the limits of its ancestors. */
#include "uv/for_server.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/base.h"

/* Returns the limit of the cgroup in this directory, or 0. */
typedef uint64_t (*limit_fn)(const char *directory, bool is_v2);

/* Returns the number at this position in the first line of a file. "max" and -1 mean no limit, and read as 0. */
static uint64_t read_number(const char *directory, const char *name, unsigned position)
{
    char path[PATH_MAX], line[128];
    long long number = 0;
    FILE *file = snprintf(path, sizeof path, "%s/%s", directory, name) < (int)sizeof path ? fopen(path, "re") : NULL;
    if (file == NULL)
        return 0;
    char *at = fgets(line, sizeof line, file);
    for (unsigned i = 0; at != NULL && i <= position; i++)
        number = strtoll(at, &at, 10);
    (void)fclose(file);
    return number < 0 ? 0 : (uint64_t)number;
}

static uint64_t read_memory(const char *directory, bool is_v2)
{
    return read_number(directory, is_v2 ? "memory.max" : "memory.limit_in_bytes", 0);
}

static uint64_t read_cores(const char *directory, bool is_v2)
{
    const uint64_t quota = read_number(directory, is_v2 ? "cpu.max" : "cpu.cfs_quota_us", 0);
    const uint64_t period = read_number(directory, is_v2 ? "cpu.max" : "cpu.cfs_period_us", is_v2 ? 1 : 0);
    return period == 0 ? 0 : (quota + period - 1) / period;
}

static bool lists_controller(const char *list, const char *controller)
{
    for (size_t len; *list != '\0'; list += len + (list[len] == ',')) {
        len = strcspn(list, ",");
        if (cake__slice_equal(cake__slice(list, len), cake__slice_str(controller)))
            return true;
    }
    return false;
}

/* A line is "0::GROUP" in version 2, and "NUMBER:CONTROLLER,CONTROLLER:GROUP" in version 1. */
static uint64_t find_limit(const char *root, const char *controller, limit_fn read_limit)
{
    char line[PATH_MAX], path[PATH_MAX];
    uint64_t least = 0;
    (void)snprintf(path, sizeof path, "%s/proc/self/cgroup", root);
    FILE *file = fopen(path, "re");
    if (file == NULL)
        return 0;
    while (fgets(line, sizeof line, file) != NULL) {
        char *controllers = strchr(line, ':'), *group = controllers == NULL ? NULL : strchr(++controllers, ':');
        if (group == NULL)
            continue;
        *group++ = '\0';
        const bool is_v2 = *controllers == '\0';
        if (!is_v2 && !lists_controller(controllers, controller))
            continue;
        for (char *end = group + strcspn(group, "\n"); end != NULL; end = strrchr(group, '/')) {
            *end = '\0';
            const int len = snprintf(path, sizeof path, "%s/sys/fs/cgroup/%s%s", root, is_v2 ? "" : controller, group);
            const uint64_t limit = len < (int)sizeof path ? read_limit(path, is_v2) : 0;
            least = least == 0 || (limit != 0 && limit < least) ? limit : least;
        }
    }
    (void)fclose(file);
    return least;
}

uint64_t cake__cgroup_memory_bytes(const char *root)
{
    return find_limit(root, "memory", read_memory);
}

uint64_t cake__cgroup_cores(const char *root)
{
    return find_limit(root, "cpu", read_cores);
}
