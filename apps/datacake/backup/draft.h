/* draft.h creates the directory of a backup or of a restore, so that an incomplete copy never looks complete.
 *
 * The copy is written to the *draft* TO.new, which is renamed to TO when it is complete. If TO is an existing
 * directory, TO itself is the draft, because a disk may be mounted there, or its parent may be read-only.
 *
 * A draft contains the file DATADIR_UNFINISHED, which is locked while a process writes the draft. No node starts in a
 * directory with that file, and the next attempt empties the directory. */
#ifndef DATACAKE_APP_BACKUP_DRAFT_H
#define DATACAKE_APP_BACKUP_DRAFT_H

#include "backup/manifest.h"

/* An archive is unpacked into this subdirectory of the draft, which is removed before the draft is published. */
#define DRAFT_UNPACKED "unpacked"

typedef enum draft_kind {
    DRAFT_NEW,      /* TO does not exist yet. */
    DRAFT_IN_PLACE, /* TO is empty, or contains an unfinished copy. */
    DRAFT_SCRATCH   /* TO is an empty temporary directory, which is removed even after success. */
} draft_kind_t;

typedef struct draft {
    const args_t *args;
    draft_kind_t kind;
    /* This is the directory or the URL that is copied. */
    char from[DATADIR_PATH_MAX];
    /* If this member is true, `from` names an archive (archive.h). */
    bool is_archive;
    /* If this member is true, the copy is a new backup, and must not have only some shards of a database. */
    bool needs_all_shards;
    /* A restored node can use this much memory. The value 0 means that there is no limit. */
    uint64_t memory_mib;
    char to[DATADIR_PATH_MAX];
    /* The databases in this directory are copied instead of those with the same names in `from`. It may be NULL. */
    const char *parts;
    /* draft_run sets this member to the directory that receives the files. */
    char path[DATADIR_PATH_MAX + 8];
} draft_t;

/* A function of this type writes durable files into draft->path, and describes them in *info. It runs in a child
 * process, because reading a damaged LMDB file can crash. It returns 0, or prints an error and returns the exit
 * status. */
typedef int (*draft_fill_fn)(const draft_t *draft, backup_info_t *info);

/* Creates the draft, fills it, and publishes it as TO. After an error, the draft is removed. SIGINT and SIGTERM remove
 * the draft too, and then end the process. Returns 0, or prints an error and returns the exit status. */
int draft_run(draft_t *draft, draft_fill_fn fill, backup_info_t *info);

/* Returns true if dir contains a copy that is being written or was interrupted. */
bool draft_is_unfinished(const char *dir);

#endif
