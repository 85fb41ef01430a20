/* datacake/tasks.h: timers and background work for node extensions.
 *
 * A task group owns the timers, the background work and the RPC services of an extension, and one worker thread. Open
 * the group in the extension's `init`, and close it in `stop`:
 *
 *     err = cake_tasks_open(node, &state->tasks);
 *     if (err == 0)
 *         err = cake_tasks_work_every(state->tasks, 1000, flush, NULL, state, NULL);
 *     ...
 *     cake_tasks_close(state->tasks, NULL, NULL, stopped, stopped_arg);
 *
 * Threads
 *   - Any thread may call these functions. None of them waits for a task. A call from another thread waits only until
 *     the event loop thread has handled the call, so a task can start before the function that added it returns.
 *   - Timers, `done` and `closed` run on the node's event loop thread, and must not block.
 *   - `work` and `cleanup` run on the group's worker thread, one at a time, and may block. They must not call
 *     cake_node_stop or cake_node_remove_extension, which would wait for them.
 *   - No callback runs inside a function of this header.
 *
 * Errors
 *   A function that adds a task or a service either returns 0 or has no effect. All of them can return:
 *     CAKE_EINVAL   The group or a required callback is NULL, or an interval is 0.
 *     CAKE_ECLOSED  The group is closing, or the caller is a forked child process.
 *     CAKE_ENOMEM   An allocation failed. A task needs no further memory after it has been added.
 *   A function that adds a task returns CAKE_ENOSPC if the group already has CAKE_TASKS_MAX tasks. */
#ifndef DATACAKE_TASKS_H
#define DATACAKE_TASKS_H

#include <datacake/node.h>

#ifdef __cplusplus
extern "C" {
#endif

#define CAKE_TASKS_MAX 65536u /* The number of unfinished tasks that one group can have. */

typedef struct cake_tasks cake_tasks_t;

/* Identifies a task within its group. An ID is never 0 and is never reused, so it is safe to cancel a finished task.
 * Each function that adds a task stores the ID in *id before the task starts, unless id is NULL. */
typedef uint64_t cake_task_id_t;

/* A blocking function that runs on the worker thread. The group passes its result to `done`. */
typedef int (*cake_task_work_fn)(void *arg);

/* Receives the result of `work` on the event loop thread, and sees everything that `work` has written. */
typedef void (*cake_task_done_fn)(void *arg, int result);

/* Opens a task group and starts its worker thread. You must close every group, because cake_node_stop waits for that.
 * Returns CAKE_EINVAL, CAKE_ENOMEM, CAKE_ECLOSED if the node is stopping, or CAKE_EINTERNAL if the thread cannot be
 * started. After an error, *tasks is NULL. */
CAKE_API int cake_tasks_open(cake_node_t *node, cake_tasks_t **tasks);

/* Runs fn(arg) once on the event loop thread, after delay_ms of monotonic time. */
CAKE_API int cake_tasks_after(cake_tasks_t *tasks, uint64_t delay_ms, cake_event_fn fn, void *arg, cake_task_id_t *id);

/* Runs fn(arg) on the event loop thread every interval_ms, starting one interval from now. If a run is late, the later
 * runs move with it. Missed runs are not repeated. */
CAKE_API int cake_tasks_every(cake_tasks_t *tasks, uint64_t interval_ms, cake_event_fn fn, void *arg,
                              cake_task_id_t *id);

/* Runs work(arg) on the worker thread, and then done(arg, result) on the event loop thread. `done` may be NULL. Work
 * runs in the order in which it was queued, and starts only after the previous `done` has returned. */
CAKE_API int cake_tasks_work(cake_tasks_t *tasks, cake_task_work_fn work, cake_task_done_fn done, void *arg,
                             cake_task_id_t *id);

/* Repeats work like that of cake_tasks_work, whatever its result. Each run is queued interval_ms after the previous run
 * has finished, so runs never overlap or accumulate. The first run is queued one interval from now. */
CAKE_API int cake_tasks_work_every(cake_tasks_t *tasks, uint64_t interval_ms, cake_task_work_fn work,
                                   cake_task_done_fn done, void *arg, cake_task_id_t *id);

/* Adds an RPC service like cake_node_add_service, and can return the same errors. cake_tasks_close removes the service,
 * so do not remove it yourself. */
CAKE_API int cake_tasks_add_service(cake_tasks_t *tasks, const cake_rpc_service_t *service);

/* Cancels a task. A repeating task may cancel itself. The result says whether the task still uses its arg:
 *   0               No callback of the task will start again, not even `done`.
 *   CAKE_EBUSY      The task's work has already started. Its `done` will run once more, and the task will not repeat.
 *   CAKE_ENOTFOUND  The task has finished or was already canceled.
 * The function also returns CAKE_EINVAL if tasks is NULL, and CAKE_ECLOSED in a forked child process. */
CAKE_API int cake_tasks_cancel(cake_tasks_t *tasks, cake_task_id_t id);

/* Returns true if the group is closing, or if the work that is running has been canceled. The group never interrupts
 * work, so long-running work should poll this function and return early. The function never waits. */
CAKE_API bool cake_tasks_is_canceled(const cake_tasks_t *tasks);

/* Starts to close the group, and returns without waiting. Closing allocates no memory, and has these steps:
 *   1. The group rejects new tasks, cancels its timers and its repeating work, and removes its services.
 *   2. Running work and queued work from cake_tasks_work finish, including `done`. The services complete their calls.
 *   3. cleanup(cleanup_arg) runs on the worker thread. Use it for a last blocking action, such as releasing a lock.
 *   4. The group is freed, and closed(closed_arg) runs on the event loop thread. No callback runs after that.
 * Both callbacks may be NULL. In an extension's `stop`, pass `stopped` and `stopped_arg` as the last two arguments.
 *
 * After this call, only the group's own callbacks and handlers may use `tasks`, and only until step 4. Returns 0,
 * CAKE_EINVAL if tasks is NULL, or CAKE_ECLOSED if the group is already closing or the caller is a forked child
 * process. After an error, neither callback runs. */
CAKE_API int cake_tasks_close(cake_tasks_t *tasks, cake_event_fn cleanup, void *cleanup_arg, cake_event_fn closed,
                              void *closed_arg);

#ifdef __cplusplus
}
#endif
#endif
