/* draft.h creates the directory of a backup or of a restore, so that an incomplete copy never looks complete.
 *
 * The copy is written to the *draft* TO.new, which is renamed to TO when it is complete. If TO is an existing
 * directory, TO itself is the draft, because a disk may be mounted there, or its parent may be read-only.
 *
 * A draft contains the file CAKE__DATADIR_UNFINISHED, which is locked while a process writes the draft. No node starts
 * in a directory with that file, and the next attempt empties the directory.
 *
 * Each function that returns an int returns 0, or reports an error and returns its code. */
#ifndef CAKE_DATADIR_DRAFT_H
#define CAKE_DATADIR_DRAFT_H

#include "datadir/manifest.h"

/* An archive is unpacked into this subdirectory of the draft, which is removed before the draft is published. */
#define CAKE__DRAFT_UNPACKED "unpacked"

typedef enum cake__draft_kind {
    CAKE__DRAFT_NEW,      /* TO does not exist yet. */
    CAKE__DRAFT_IN_PLACE, /* TO is empty, or contains an unfinished copy. */
    CAKE__DRAFT_SCRATCH   /* TO is an empty temporary directory, which is removed even after success. */
} cake__draft_kind_t;

typedef struct cake__draft {
    cake__reporter_t reporter;
    cake__draft_kind_t kind;
    /* This is the directory or the URL that is copied. */
    char from[CAKE__DATADIR_PATH_MAX];
    /* If this member is true, the copy is a new backup, and must not have only some shards of a database. */
    bool needs_all_shards;
    char to[CAKE__DATADIR_PATH_MAX];
    /* A node that serves a network backup has fetched databases from the cluster into this directory. They are copied
     * instead of those with the same names in `from`. The member is NULL for all other copies. */
    const char *fetched_dir;
    /* cake__draft_begin sets these members to the directory that receives the files, and to its locked marker. */
    char path[CAKE__DATADIR_PATH_MAX + 8];
    int marker;
} cake__draft_t;

/* Creates the draft, or empties the draft of an interrupted attempt. After a success, call cake__draft_end. */
int cake__draft_begin(cake__draft_t *draft);

/* Publishes the draft as TO if err is 0, and removes the draft otherwise. Returns err, or the error of publishing. */
int cake__draft_end(cake__draft_t *draft, int err);

/* Returns true if dir has no entries but the lost+found of a file system, or contains an unfinished copy. The result
 * false with errno 0 means that dir has other entries. */
bool cake__draft_fits(const char *dir);

#endif
