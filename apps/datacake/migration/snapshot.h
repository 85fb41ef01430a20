/* snapshot.h reads an RDB file or an append-only file, which may be compressed, and checks or loads its keys. */
#ifndef DATACAKE_APP_SNAPSHOT_H
#define DATACAKE_APP_SNAPSHOT_H

#include "common/progress.h"
#include "migration/aof.h"
#include "migration/loader.h"

#include <sys/types.h>

#define SNAPSHOT_ALL_DBS UINT64_MAX

typedef struct snapshot {
    int file;
    off_t start;             /* The data begins at this offset. The offset is -1 if the file cannot be read twice. */
    const char *name;        /* Messages call the file by this name. */
    uint64_t only_db;        /* Only this database is read, unless the value is SNAPSHOT_ALL_DBS. */
    uint64_t expired_ms;     /* Keys that expire at or before this time are left out. */
    progress_t *progress;    /* The load shows its progress here. */
    bool (*poll)(void *arg); /* This optional function is called for each block, and may set a problem. */
    bool (*check_key)(void *arg, cake_slice_t name); /* This optional function may reject a key with a problem. */
    void *arg;
    uint64_t earlier_bytes; /* The progress includes this many bytes and keys of other files. */
    uint64_t earlier_keys;

    /* These members are set only for an append-only file. Its RDB data is optional, and commands may follow. */
    aof_command_fn on_command;
    void *command_arg;
    bool is_part;             /* A manifest lists the file. */
    uint64_t end;             /* Only this many bytes of the file are read. */
    const uint64_t *commands; /* The progress shows this count instead of the keys. */

    /* Each pass sets the following results. */
    uint32_t dbs; /* This mask has a bit for each database with keys. */
    uint64_t keys;
    uint64_t expired_keys;
    uint64_t libraries;
    data_size_t consistent_size; /* snapshot_check measures the keys of the consistent databases. */
    data_size_t other_size;      /* snapshot_check measures the keys of the other databases. */
    uint64_t stream_db;          /* The replication stream after the snapshot begins in this database. */
} snapshot_t;

typedef enum snapshot_format { SNAPSHOT_RDB, SNAPSHOT_AOF, SNAPSHOT_UNKNOWN } snapshot_format_t;

/* Looks at the beginning of the file, without consuming it. A pipe or an unreadable file counts as an RDB file. */
snapshot_format_t snapshot_detect(snapshot_t *snapshot);

/* Reads the whole file without writing, and checks that the file is intact and that the target can hold every key. */
bool snapshot_check(snapshot_t *snapshot, target_t *target);

/* Writes all keys and function libraries, and waits for the replies. */
bool snapshot_load(snapshot_t *snapshot, target_t *target);

#endif
