/* resources.c implements resources.h for Linux. */
#include "server/metrics/resources.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "uv/for_server.h"

#define STAT_BLOCK_BYTES    512u
#define DIRECTORY_DEPTH_MAX 4u

/* Returns the number at this position in the first line of a file, or 0 if there is none. */
static uint64_t file_number(const char *path, unsigned position)
{
    char line[128];
    uint64_t number = 0;
    FILE *file = fopen(path, "re");
    if (file == NULL)
        return 0;
    char *at = fgets(line, sizeof line, file);
    for (unsigned i = 0; at != NULL && i <= position; i++)
        number = strtoull(at, &at, 10);
    (void)fclose(file);
    return number;
}

/* In this file, the limit 0 means that there is no limit. */
static uint64_t lower_limit(uint64_t a, uint64_t b)
{
    return a == 0 || (b != 0 && b < a) ? b : a;
}

uint64_t resources_machine_memory(void)
{
    const long pages = sysconf(_SC_PHYS_PAGES);
    return lower_limit(cake__cgroup_memory_bytes(""),
                       pages > 0 ? (uint64_t)pages * (uint64_t)sysconf(_SC_PAGESIZE) : 0);
}

/* A process that has reached its limit cannot open the directory. */
static uint64_t count_open_files(uint64_t limit)
{
    uint64_t count = 0;
    DIR *directory = opendir("/proc/self/fd");
    if (directory == NULL)
        return errno == EMFILE ? limit : 0;
    while (readdir(directory) != NULL)
        count++;
    (void)closedir(directory);
    return count > 3 ? count - 3 : 0; /* The entries include ".", ".." and the descriptor of the directory. */
}

uint64_t resources_resident_bytes(void)
{
    return file_number("/proc/self/statm", 1) * (uint64_t)sysconf(_SC_PAGESIZE);
}

void resources_read(const http_options_t *options, resources_t *out)
{
    struct rlimit files = {0};
    struct statvfs disk;
    (void)getrlimit(RLIMIT_NOFILE, &files);
    *out = (resources_t){.resident_bytes = resources_resident_bytes(),
                         .memory_limit_bytes = lower_limit(options->max_process_bytes, resources_machine_memory()),
                         .open_files = count_open_files(files.rlim_cur),
                         .max_files = files.rlim_cur};
    if (options->data_dir == NULL || statvfs(options->data_dir, &disk) != 0 || disk.f_blocks == 0)
        return;
    out->has_disk = true;
    out->disk_bytes = (uint64_t)disk.f_blocks * disk.f_frsize;
    out->disk_available_bytes = (uint64_t)disk.f_bavail * disk.f_frsize;
}

/* The sum counts allocated blocks, because the files of LMDB are sparse. */
static uint64_t tree_size(int parent, const char *name, unsigned depth)
{
    uint64_t bytes = 0;
    const int fd = openat(parent, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0)
        return 0;
    DIR *directory = fdopendir(fd);
    if (directory == NULL) {
        close(fd);
        return 0;
    }
    for (const struct dirent *entry; (entry = readdir(directory)) != NULL;) {
        struct stat info;
        if (entry->d_name[0] == '.' || fstatat(fd, entry->d_name, &info, AT_SYMLINK_NOFOLLOW) != 0)
            continue;
        if (S_ISDIR(info.st_mode) && depth < DIRECTORY_DEPTH_MAX)
            bytes += tree_size(fd, entry->d_name, depth + 1);
        else
            bytes += (uint64_t)info.st_blocks * STAT_BLOCK_BYTES;
    }
    (void)closedir(directory);
    return bytes;
}

uint64_t directory_size(const char *path)
{
    return tree_size(AT_FDCWD, path, 0);
}
