/* Backups: a disk is copied lane by lane while its node goes on, and later the node starts again with the copy. What
 * was written and deleted since then, it gets from the other nodes. Only for storages in memory. */
#include "sim/sim.h"
#include "storage/copy.h"

struct cake__backup {
    cake_storage_t *lanes[CAKE__TRIAL_LANES_MAX];
    cake__stamp_t *seen; /* as of the disk, when the lane was copied */
};

void cake__backup_lane(cake__disk_t *disk, unsigned lane)
{
    cake__trial_t *trial = disk->trial;
    CAKE_ASSERT(disk->rows == NULL && lane < disk->lane_count);
    if (disk->backup == NULL) {
        disk->backup = cake__sim_alloc(sizeof *disk->backup);
        disk->backup->seen = cake__sim_alloc(cake__seen_bytes(trial));
        cake__votes_back_up(disk->votes);
        cake__votes_back_up(disk->wal);
        cake__votes_back_up(disk->snapshots);
    }
    int err = cake__memory_copy(disk->lanes[lane], &disk->backup->lanes[lane]);
    CAKE_ASSERT(err == 0);
    for (uint32_t i = 0; i < trial->plan.keyspaces * trial->plan.keys; i++) {
        if (cake__disk_lane(disk, i / trial->plan.keys, i % trial->plan.keys) == lane)
            disk->backup->seen[i] = disk->seen[i];
    }
}

void cake__backup_free(cake__disk_t *disk)
{
    cake__backup_t *backup = disk->backup;
    if (backup == NULL)
        return;
    for (unsigned i = 0; i < CAKE__TRIAL_LANES_MAX; i++)
        cake_storage_close(backup->lanes[i]);
    cake__free(&cake__libc_alloc, backup->seen);
    cake__free(&cake__libc_alloc, backup);
    disk->backup = NULL;
}

/* The copy replaces what is on the disk, which is lost. */
void cake__backup_restore(cake__disk_t *disk)
{
    cake__backup_t *backup = disk->backup;
    cake__disk_lose(disk);
    cake__votes_restore(disk->votes);
    cake__votes_restore(disk->wal);
    cake__votes_restore(disk->snapshots);
    for (unsigned i = 0; i < disk->lane_count; i++) {
        cake_storage_t *empty = disk->lanes[i];
        disk->lanes[i] = backup->lanes[i];
        backup->lanes[i] = empty;
    }
    memcpy(disk->seen, backup->seen, cake__seen_bytes(disk->trial));
    disk->is_empty = false;
    cake__backup_free(disk);
}
