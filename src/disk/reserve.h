/* reserve.h: space that is kept on the disk, so that deletes succeed when it is full.
 *
 *      dir/reserve-000     RESERVE_BYTES that hold nothing; one per lane
 *
 * If a batch that only removes finds the disk full, this file is removed and the batch tried again. From then on puts
 * are refused until the file can be made again, or the storage's own files have the room that deletes need. What
 * deletes free inside the data file is used by later writes. So deleting alone is enough to get out of a full disk. */
#ifndef CAKE_DISK_RESERVE_H
#define CAKE_DISK_RESERVE_H

#include <datacake/storage.h>

#include "disk/dir.h"

#define CAKE__RESERVE_BYTES (INT64_C(4) << 20)

typedef struct cake__reserve {
    char path[CAKE__PATH_MAX];
    off_t bytes;  /* This is the size of the file. Default (0): CAKE__RESERVE_BYTES. */
    bool is_held; /* or cannot be had on this kind of file system */
} cake__reserve_t;

/* Makes the file if it is not whole. False: there is no room for it. */
bool cake__reserve_hold(cake__reserve_t *reserve);

/* At opening. Without room for the reserve the storage can still be read, and rows can be deleted. */
int cake__reserve_open(cake__reserve_t *reserve, const char *dir, unsigned lane);

/* False: there was nothing to give up. */
bool cake__reserve_give_up(cake__reserve_t *reserve);

/* Gives up the reserves of all lanes, if opening needs the room. They are made again once there is some. False: there
 * were none. */
bool cake__reserves_give_up(const char *dir);

bool cake__batch_only_removes(const cake_batch_t *batch);

#endif
