/* place.h: tells a directory from its copies, so that only the original votes as an acceptor.
 *
 * DIR/place has a random number, and what the file system said of that very file when it was made: its time of birth
 * and its inode. No copy of files keeps these, while renames, reboots and other mounts do. A file that no longer fits
 * what it says is made anew, with another number. */
#ifndef CAKE_DATADIR_PLACE_H
#define CAKE_DATADIR_PLACE_H

#include <stdbool.h>
#include <stdint.h>

/* 0: the file system does not tell, or would tell something else after the next mount. */
typedef struct cake__place_marks {
    uint64_t born_ns, inode;
} cake__place_marks_t;

typedef struct cake__place {
    uint64_t number;
    cake__place_marks_t marks;
} cake__place_t;

/* CAKE_EIO, with errno. */
int cake__place_find(const char *dir, cake__place_t *out);

/* By the best mark that both have: a kernel or a container may hide one that was there before. */
bool cake__place_is_same(cake__place_marks_t then, cake__place_marks_t now);

#endif
