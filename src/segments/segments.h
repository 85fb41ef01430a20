/* segments: the storage backend on append-only files. format.h describes their contents.
 *
 *      dir/0000000001.segment    Frames are appended to the last segment, and only the first segment is ever deleted.
 *      dir/last.position         This file names the last acknowledged frame, and so tells damage from a torn write.
 *      dir/lane-000.sqlite       This marker makes the other backends, also of older versions, refuse the directory.
 *
 *      open.c       opening and closing           append.c     writing frames and starting segments
 *      load.c       replaying the files           reclaim.c    deleting the first segment
 *      index.c      the locations of the rows     transfer.c   backups and migration
 *      window.c     reading frames and values     read.c       the reading half of cake_storage_ops_t
 *      directory.c  the names of the files        gaps.c       discarding damaged frames
 *
 * Deleting only the first segment means that no record of an erasure is deleted before the row that it erases. */
#ifndef CAKE_SEGMENTS_SEGMENTS_H
#define CAKE_SEGMENTS_SEGMENTS_H

#include <stdatomic.h>

#include <datacake/segments.h>

#include "base/lock.h"
#include "disk/reserve.h"
#include "segments/format.h"

#define CAKE__SEGMENTS_POSITION      "last.position"
#define CAKE__SEGMENTS_MARKER        "lane-000.sqlite"
#define CAKE__SEGMENTS_BLOCK_BYTES   4096u
#define CAKE__SEGMENTS_RESERVE_BYTES (1 << 20)

/* Each segment holds a reference to the next one. A reader that holds the first segment can therefore use every
 * location that it finds in the index afterwards, even if the files are deleted meanwhile. */
typedef struct cake__segment_file {
    struct cake__segment_file *next; /* Only the writer uses this member, and the members below fd. */
    atomic_uint references;
    uint64_t number;
    int fd;
    uint64_t end;          /* The last frame ends at this offset. */
    uint64_t live_bytes;   /* This is the size of the live rows and metas, with an estimate for their records. */
    uint64_t erased_bytes; /* This is the size of the rows that have been erased or replaced. */
} cake__segment_file_t;

/* The index stores this struct in place of each value. */
typedef struct __attribute__((packed)) cake__segments_location {
    cake__segment_file_t *file;
    uint32_t offset;
    uint32_t len : 31;
    uint32_t is_tombstone : 1;
    uint32_t sum;
} cake__segments_location_t;

/* A gap is a range of a segment that has only damaged frames. */
typedef struct cake__segments_gap {
    uint64_t number, offset, end;
} cake__segments_gap_t;

typedef struct cake__segments_settings {
    cake_segments_options_t given;
    uint64_t segment_bytes; /* This is the smallest size at which a segment is full. Default: 2 MiB. */
    bool avoids_direct_io;
    bool has_no_thread; /* The owner calls cake__segments_purge. */
} cake__segments_settings_t;

/* This struct collects the next frame. */
typedef struct cake__segments_draft {
    cake__buf_t records;
    cake__buf_t values; /* The elements have the type cake__segments_source_t. */
    uint64_t value_bytes;
} cake__segments_draft_t;

typedef struct cake__segments_source {
    const void *data; /* If this is NULL, the value is copied from its old location. */
    cake__segments_location_t location;
} cake__segments_source_t;

typedef struct cake__segments_appender {
    int fd; /* This descriptor of the last segment uses direct I/O, if the file system supports that. */
    int position_fd;
    void *allocation;
    uint8_t *buffer;  /* This aligned buffer is part of the allocation. */
    uint8_t *tail;    /* This part of the allocation holds the acknowledged bytes of the last, incomplete block. */
    bool must_roll;   /* The next segment may exist on the disk, so the last one must not grow. */
    bool is_in_doubt; /* An earlier process wrote the bytes from doubt_offset on, and may have failed to sync them. */
    uint64_t doubt_offset;
    cake__reserve_t reserve;
    cake__segments_draft_t draft;
} cake__segments_appender_t;

typedef struct cake__segments_reclaimer {
    uint64_t offset;      /* The frames of the first segment before this offset have no live rows. */
    uint64_t credit;      /* Writes have earned the right to move this many bytes. */
    uint64_t purge_until; /* The current purge deletes the segments up to this number. It is 0 between purges. */
    uint64_t erasures;    /* This counts the batches that have erased rows. */
    bool is_crowded;      /* Dead rows take too much room behind the first segment. */
    bool is_purge_due;
    bool has_failed;
    bool has_thread;
    bool is_closing;
    pthread_t thread;
    pthread_cond_t wake;
} cake__segments_reclaimer_t;

typedef struct cake__segments {
    cake_storage_t base;
    cake_alloc_t alloc;
    cake_log_t log;
    cake__segments_settings_t settings;
    char dir[CAKE__PATH_MAX];
    cake__dir_lock_t dir_lock;
    uint64_t salt;
    cake_storage_t *index;           /* This in-memory backend maps the keys to locations. */
    atomic_uint_fast64_t held_bytes; /* The files have this much room for rows, including room that is being freed. */
    cake__lock_t first_lock;         /* Readers take this lock to get `first`, and the writer to change it. */
    cake__segment_file_t *first;

    cake__lock_t write_lock; /* The holder of this lock is the writer, and owns the remaining members. */
    cake__segment_file_t *last;
    uint64_t live_bytes;
    bool has_erased;     /* The latest frame has erased or replaced a row. */
    cake__buf_t scratch; /* index.c uses this buffer while it applies a frame. */
    cake__segments_appender_t appender;
    cake__segments_reclaimer_t reclaimer;
} cake__segments_t;

/* This struct caches a range of one file. Initialize it with cake__segments_window, and free `bytes` after use. */
typedef struct cake__segments_window {
    const cake__segments_t *segments;
    const cake__segment_file_t *file;
    uint64_t offset;
    size_t read_ahead;
    cake__buf_t bytes;
} cake__segments_window_t;

static inline cake__segments_t *cake__segments_of(cake_storage_t *storage)
{
    return CAKE_CONTAINER_OF(storage, cake__segments_t, base);
}

static inline cake__segments_window_t cake__segments_window(const cake__segments_t *segments)
{
    return (cake__segments_window_t){.segments = segments, .bytes.alloc = &segments->alloc};
}

static inline uint64_t cake__segments_round_up(uint64_t offset)
{
    return (offset + CAKE__SEGMENTS_BLOCK_BYTES - 1) / CAKE__SEGMENTS_BLOCK_BYTES * CAKE__SEGMENTS_BLOCK_BYTES;
}

/* open.c */
int cake__segments_open(const char *dir, const cake__segments_settings_t *settings, cake_storage_t **storage);
/* Creates a backend without files. The caller loads or creates them, and closes the backend in any case. */
int cake__segments_new(const char *dir, const cake__segments_settings_t *settings, cake__segments_t **out);
/* Appends a segment to the chain, which takes over the descriptor. The function closes it if there is no memory. */
int cake__segments_add_file(cake__segments_t *segments, uint64_t number, int fd);
cake__segment_file_t *cake__segments_hold(cake__segments_t *segments);
void cake__segments_release(cake__segments_t *segments, cake__segment_file_t *file);

/* directory.c */
void cake__segments_path(const char *dir, uint64_t number, char out[CAKE__PATH_MAX]);
/* Appends the numbers of the segments, in ascending order, as uint64_t. */
int cake__segments_list(const char *dir, cake__buf_t *numbers);
/* Returns the name of the database file of another backend in the directory, or NULL. */
const char *cake__segments_find_previous(const char *dir);
/* Atomically and durably replaces or creates a file. *is_renamed is set once the new file may have the name. After an
 * error, errno has the cause. */
int cake__segments_publish(const char *dir, const char *path, cake_slice_t bytes, bool *is_renamed);
/* Writes the marker. `previous` is the result of cake__segments_find_previous, and that file is replaced. */
int cake__segments_mark(const char *dir, const char *previous, bool *is_renamed);
/* Deletes what is left of the previous backend in a directory that has the marker. */
int cake__segments_sweep(const char *dir);
/* Deletes the files of an unfinished migration, and durably notes that the next segments belong to a migration too.
 * Returns CAKE_ECONFLICT, and changes nothing, if the directory has segments without that note. */
int cake__segments_begin_migration(const char *dir, const char *previous, const cake_log_t *log);
/* Deletes the files of a migration that has failed. */
void cake__segments_cancel_migration(const char *dir);

/* window.c */
/* Reads up to *len bytes, and stores their number in *len. Fewer bytes mean that the file has ended. */
int cake__segments_read_some(int fd, void *to, size_t *len, uint64_t offset);
/* Reads exactly len bytes. A file that is too short causes CAKE_ECORRUPT. */
int cake__segments_read(const cake__segments_t *segments, const cake__segment_file_t *file, void *to, size_t len,
                        uint64_t offset);
/* Logs that a segment is damaged, and returns CAKE_ECORRUPT. */
int cake__segments_report(const cake__segments_t *segments, uint64_t number, const char *problem, uint64_t offset);
/* The slices of the next three functions are valid until the window is used again. */
int cake__segments_view(cake__segments_window_t *window, const cake__segment_file_t *file, uint64_t offset, size_t len,
                        cake_slice_t *out);
/* Returns CAKE_ENOTFOUND unless a valid frame starts at `offset` and ends at or before `limit`. */
int cake__segments_view_frame(cake__segments_window_t *window, const cake__segment_file_t *file, uint64_t offset,
                              uint64_t limit, cake__segments_frame_t *out);
int cake__segments_view_value(cake__segments_window_t *window, cake__segments_location_t location, cake_slice_t *out);
/* Returns CAKE_ENOTFOUND if a value of the frame at `offset` does not match its checksum. */
int cake__segments_verify_values(cake__segments_window_t *window, const cake__segment_file_t *file, uint64_t offset,
                                 const cake__segments_frame_t *frame);

/* index.c */
cake__segments_location_t cake__segments_location_of(cake_slice_t indexed_value);
/* Finds the current location of the record's row or meta. out->file is NULL if there is none. */
void cake__segments_locate(const cake__segments_t *segments, const cake__segments_record_t *record,
                           cake__segments_location_t *out);
/* Applies the frame that starts at file->end, and advances file->end. After an error, nothing has changed. */
int cake__segments_apply(cake__segments_t *segments, cake__segment_file_t *file, const cake__segments_frame_t *frame);

/* load.c */
/* Replays the files without changing them. Returns CAKE_ENOTFOUND if the directory has never had a segment. Damaged
 * frames cause CAKE_ECORRUPT if `gaps` is NULL, and are otherwise skipped and appended as cake__segments_gap_t. */
int cake__segments_load(cake__segments_t *segments, cake__buf_t *gaps);
int cake__segments_read_position(const char *dir, cake__segments_position_t *out);

/* append.c. The functions are for the writer. */
/* Creates the first segment and the position file. */
int cake__segments_create(cake__segments_t *segments);
/* Prepares a loaded backend for writing. */
int cake__segments_resume(cake__segments_t *segments);
void cake__segments_close_appender(cake__segments_t *segments);
/* Starts a new segment. */
int cake__segments_roll(cake__segments_t *segments);
uint64_t cake__segments_full_size(const cake__segments_t *segments);
void cake__segments_draft_add(cake__segments_draft_t *draft, const cake__segments_record_t *record,
                              cake__segments_source_t source);
void cake__segments_draft_clear(cake__segments_draft_t *draft);
/* Appends the draft as a frame, syncs and applies it, and clears the draft in any case. */
int cake__segments_commit(cake__segments_t *segments, uint64_t first, bool may_use_reserve);
int cake__segments_write(cake_storage_t *storage, const cake_batch_t *batch);

/* gaps.c */
/* If a resumed backend has gaps or damaged metas, marks it as a copy, erases those metas, and fills those gaps. */
int cake__segments_discard_damage(cake__segments_t *segments, const cake__buf_t *gaps);

/* reclaim.c */
/* Does the share of reclaiming that belongs to a write of this size. The writer calls the function. */
void cake__segments_reclaim(cake__segments_t *segments, uint64_t written_bytes);
/* Takes one step toward removing erased values from the files. Returns whether more steps should follow. */
bool cake__segments_purge(cake__segments_t *segments);
int cake__segments_start_reclaimer(cake__segments_t *segments);
void cake__segments_stop_reclaimer(cake__segments_t *segments);

/* read.c */
int cake__segments_get(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_doc_t **doc);
int cake__segments_fetch(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                         cake_row_fn fn, void *arg);
int cake__segments_scan(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                        void *arg);
int cake__segments_metadata(cake_storage_t *storage, cake_slice_t keyspace, cake_row_fn fn, void *arg);
int cake__segments_metas(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg);

/* transfer.c */
int cake__segments_backup(cake_storage_t *storage, const char *dir);
int cake__segments_check(cake_storage_t *storage, char *report, size_t size);
/* Migrates a directory of another backend. *damaged receives that backend if its files have to stay. */
int cake__segments_migrate(const char *dir, const cake__segments_settings_t *settings, cake_storage_t **damaged);

#endif
