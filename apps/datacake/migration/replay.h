/* replay.h loads append-only files into consistent databases, by running their commands.
 *
 * The result is correct only under the conditions in which Redis loads the files. The databases must start empty, and
 * nothing may expire before the last command, because a later command can extend a TTL that has long passed. The replay
 * therefore holds the import clock at the beginning of time, which no other application could work with. */
#ifndef DATACAKE_APP_REPLAY_H
#define DATACAKE_APP_REPLAY_H

#include "migration/aof_files.h"
#include "migration/snapshot.h"

/* The caller sets the first four members, and leaves the others zero. */
typedef struct replay {
    const aof_files_t *files;
    target_t *target;
    progress_t *progress;
    bool replaces; /* The keys in the databases that the files use may be deleted. */

    bool has_written;
    uint32_t dbs; /* The files write to the databases in this mask. */
    uint64_t commands;
    uint64_t keys; /* The databases have this many keys at the end. */
    bool has_libraries;

    unsigned db;      /* The current file has selected this database. */
    uint64_t now_ms;  /* Relative TTLs count from this time. */
    json_t *names;    /* The names of this object are the commands that the node is known to have. */
    const char *path; /* This is the current file. */
} replay_t;

/* Checks all files and the target, and then writes. */
bool replay_run(replay_t *replay);

#endif
