/* shrinker.h decides when the file of a lane returns its unused space to the file system, and runs that work.
 *
 *      idle ──write──> measuring ──much is freed, and stays free──> shrinking, step by step ──> idle
 *
 * The backend supplies the measurement and the steps. A thread runs both under the writer's lock, so a pass finishes
 * without further writes, and a write waits for one step at most. The thread starts when the file has become large.
 *
 * Three rules keep a file from shrinking and growing in turn:
 *   1. Only a fall of the used space counts, so the pages that overwrites cycle through stay in the file.
 *   2. A pass begins when the used space has stopped falling, and has stayed low for a while.
 *   3. That delay grows whenever the file has regrown soon after a pass. */
#ifndef CAKE_DISK_SHRINKER_H
#define CAKE_DISK_SHRINKER_H

#include <sys/types.h>

#include "base/lock.h"

#define CAKE__SHRINKER_IDLE UINT64_MAX

typedef struct cake__file_usage {
    uint64_t file_bytes;    /* The file occupies this much of the disk. */
    uint64_t used_bytes;    /* A compact file would have about this size. */
    uint64_t working_bytes; /* Ordinary writes may leave this much of the file unused. */
    bool is_outdated;       /* The numbers omit recent writes, so the shrinker measures again in a second. */
} cake__file_usage_t;

/* Both functions return CAKE_EBUSY if a reader or another program is in their way, and are then called again. */
typedef struct cake__shrinker_ops {
    int (*measure)(void *lane, cake__file_usage_t *usage);
    /* The backend sets *is_done after the last step. After any other error, the next step is a first step. */
    int (*step)(void *lane, bool is_first, bool *is_done);
} cake__shrinker_ops_t;

typedef enum cake__shrinker_phase {
    CAKE__SHRINKER_MEASURING,
    CAKE__SHRINKER_FIRST_STEP,
    CAKE__SHRINKER_STEPPING,
    CAKE__SHRINKER_FINISHING /* The next measurement shows the result of the pass. */
} cake__shrinker_phase_t;

typedef struct cake__shrinker {
    cake__lock_t lock; /* The writer holds this lock during a batch. It guards the lane's writer and all members. */
    pthread_cond_t wake;
    pthread_t thread;
    pid_t process;                   /* The thread runs in this process. The value 0 means that there is no thread. */
    const cake__shrinker_ops_t *ops; /* The value NULL means that the file never shrinks. */
    void *lane;
    const char *path;
    const cake_log_t *log;
    bool is_idle; /* The thread waits for a write. */
    bool is_stopped;
    bool is_inherited; /* The history of the file is unknown, so all of its unused space counts as freed. */
    cake__shrinker_phase_t phase;
    uint64_t peak_bytes;     /* This is the greatest used space since the last pass. */
    uint64_t low_bytes;      /* The used space has fallen to this size. The value 0 means that no pass is due. */
    uint64_t low_since_ms;   /* The used space has not fallen much since this time. */
    uint64_t before_bytes;   /* The file had this size before the last pass. */
    uint64_t after_bytes;    /* The file had this size after the last pass. */
    uint64_t leftover_bytes; /* The last pass could not return this much. */
    uint64_t finished_ms;    /* The last pass has ended at this time. */
    uint64_t penalty_ms;     /* Rule 3 has delayed the last pass by this long. */
    uint64_t busy_since_ms;  /* If is_busy is set, every turn since this time has returned CAKE_EBUSY. */
    bool is_busy;
    bool has_logged_busy;
    bool has_logged_unsupported;
} cake__shrinker_t;

void cake__shrinker_init(cake__shrinker_t *shrinker);
/* Call this function once the lane is open. The path and the log must outlive the shrinker. */
void cake__shrinker_start(cake__shrinker_t *shrinker, const cake__shrinker_ops_t *ops, void *lane, const char *path,
                          const cake_log_t *log);
/* The writer calls this function after each batch, while it holds the lock. */
void cake__shrinker_note_write(cake__shrinker_t *shrinker, uint64_t file_bytes);
/* A step calls this function if the file cannot shrink at all. Only the first call is logged. */
void cake__shrinker_note_unsupported(cake__shrinker_t *shrinker, const char *cause);
/* Takes one measurement or one step, and returns the milliseconds until the next turn, or CAKE__SHRINKER_IDLE. The
 * thread calls this function. A test may call it instead, after cake__shrinker_stop. */
uint64_t cake__shrinker_turn(cake__shrinker_t *shrinker, uint64_t now_ms);
/* Waits for the current step, and ends the thread for good. */
void cake__shrinker_stop(cake__shrinker_t *shrinker);
/* Stops the shrinker first. Call this function before closing the lane. */
void cake__shrinker_destroy(cake__shrinker_t *shrinker);

#endif
