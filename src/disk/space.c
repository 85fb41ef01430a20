/* space.c implements space.h. */
#include "disk/space.h"

#include <stdio.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

int cake__disk_space(const char *dir, uint64_t file_bytes, uint64_t used_bytes, cake__space_t *space)
{
    struct stat info;
    struct statvfs disk;
    if (stat(dir, &info) != 0 || statvfs(dir, &disk) != 0)
        return CAKE_EIO;
    *space = (cake__space_t){.disk_id = (uint64_t)info.st_dev + 1,
                             .total_bytes = (uint64_t)disk.f_blocks * disk.f_frsize,
                             .free_bytes = (uint64_t)disk.f_bavail * disk.f_frsize,
                             .held_bytes = cake__max_u64(file_bytes, used_bytes)};
    space->reusable_bytes = space->held_bytes - used_bytes;
    (void)snprintf(space->path, sizeof space->path, "%.*s", (int)sizeof space->path - 1, dir);
    return 0;
}
