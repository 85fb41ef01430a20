/* backup_room.c keeps the snapshot of a backup from filling the disk of its node. */
#include "server/admin/backup_staging.h"

#include <stdio.h>
#include <sys/statvfs.h>

/* A snapshot is abandoned when less space than this is free, so that the node's own writes do not find a full disk. */
#define RESERVED_MIB 64u

bool staging_lacks_room(const char *staging_dir, uint64_t bytes)
{
    char parent[CAKE__DATADIR_STAGING_MAX];
    struct statvfs disk;
    snprintf(parent, sizeof parent, "%.*s", (int)(strrchr(staging_dir, '/') - staging_dir), staging_dir);
    return statvfs(parent, &disk) == 0 && disk.f_blocks != 0 &&
           (uint64_t)disk.f_bavail * disk.f_frsize < bytes + ((uint64_t)RESERVED_MIB << 20);
}

int staging_report_no_room(staging_t *staging)
{
    snprintf(staging->message, sizeof staging->message,
             "the node's disk has no room for a temporary copy of its data plus %u MiB; free some space, or link "
             "%.900s/" CAKE__DATADIR_STAGING " to a directory on another disk",
             RESERVED_MIB, staging->data_dir);
    return CAKE_ENOSPC;
}
