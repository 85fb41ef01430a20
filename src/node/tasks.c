/* tasks.c: task groups, which own the timers, background work and services of an extension.
 *
 *      timer:  WAITING -> fn                           A repeating task returns to WAITING.
 *      work:   [WAITING ->] QUEUED -> RUNNING -> done
 *
 * The group keeps its own queue and gives the lane one task at a time, because a lane cannot take work back. A task is
 * rescheduled or freed before its callback runs, so the callback can cancel any task or close the group.
 *
 * Only the event loop thread changes a group. The worker thread uses just the running task and `is_canceled`. */
#include <datacake/tasks.h>

#include "node/node.h"
#include "rpc/service.h"

typedef enum { TASK_WAITING, TASK_QUEUED, TASK_RUNNING } task_state_t;

typedef struct {
    cake__list_t link; /* The task is in the group's `waiting` or `queued` list, unless it is running. */
    cake_tasks_t *group;
    cake_task_id_t id;
    task_state_t state;
    cake_timer_t timer;
    uint64_t interval_ms; /* This is 0 if the task does not repeat. */
    cake_event_fn fn;     /* Exactly one of fn and work is set. */
    cake_task_work_fn work;
    cake_task_done_fn done;
    void *arg;
    int result;
} task_t;

typedef struct {
    cake__list_t link;
    cake_tasks_t *group;
    char name[];
} owned_service_t;

typedef enum {
    GROUP_OPEN,
    GROUP_DRAINING, /* The group waits for its remaining work and for its services. */
    GROUP_CLOSING,  /* The lane runs the cleanup function and closes. */
} group_state_t;

struct cake_tasks {
    cake_node_t *node; /* The group counts in the node's closing_count, so the node outlives it. */
    cake_env_t *env;
    cake_lane_t *lane;
    group_state_t state;
    cake__map_t by_id; /* This map holds every unfinished task. */
    cake_task_id_t last_id;
    cake__list_t waiting;
    cake__list_t queued;
    cake__list_t services;
    cake_work_t lane_work;
    bool is_lane_busy; /* This is true from the submission of a task until its `done` has returned. */
    atomic_bool is_canceled;
    cake_event_fn cleanup;
    void *cleanup_arg;
    cake_event_fn closed;
    void *closed_arg;
};

static void group_advance(cake_tasks_t *group);

/* ---- tasks ------------------------------------------------------------------------------------------------------- */

static void task_free(task_t *task)
{
    cake_tasks_t *group = task->group;
    group->env->ops->timer_cancel(group->env, &task->timer);
    cake__list_remove(&task->link);
    (void)cake__map_remove_u64(&group->by_id, task->id);
    cake__free(&group->env->alloc, task);
}

static void task_wait(task_t *task, uint64_t delay_ms)
{
    task->state = TASK_WAITING;
    cake__list_remove(&task->link);
    cake__list_push_back(&task->group->waiting, &task->link);
    cake__timer_arm_ms(task->group->env, &task->timer, delay_ms);
}

static void task_enqueue(task_t *task)
{
    task->state = TASK_QUEUED;
    cake__list_remove(&task->link);
    cake__list_push_back(&task->group->queued, &task->link);
    group_advance(task->group);
}

static void task_repeat_or_free(task_t *task)
{
    if (task->interval_ms != 0 && task->group->state == GROUP_OPEN)
        task_wait(task, task->interval_ms);
    else
        task_free(task);
}

static void task_on_timer(void *arg)
{
    task_t *task = arg;
    if (task->work != NULL) {
        task_enqueue(task);
        return;
    }
    cake_event_fn fn = task->fn;
    void *fn_arg = task->arg;
    task_repeat_or_free(task);
    fn(fn_arg);
}

static void task_run_work(void *arg)
{
    task_t *task = arg;
    task->result = task->work(task->arg);
}

static void task_on_work_done(void *arg)
{
    task_t finished = *(task_t *)arg;
    cake_tasks_t *group = finished.group;
    task_repeat_or_free(arg);
    atomic_store(&group->is_canceled, group->state != GROUP_OPEN);
    if (finished.done != NULL)
        finished.done(finished.arg, finished.result);
    group->is_lane_busy = false;
    group_advance(group);
}

typedef struct {
    task_t task;
    uint64_t delay_ms;
    cake_task_id_t *id;
} add_request_t;

static int task_add_on_loop(void *arg)
{
    const add_request_t *request = arg;
    cake_tasks_t *group = request->task.group;
    if (group->state != GROUP_OPEN)
        return CAKE_ECLOSED;
    if (group->by_id.count >= CAKE_TASKS_MAX)
        return CAKE_ENOSPC;
    task_t *task = cake__memdup(&group->env->alloc, &request->task, sizeof *task);
    if (task == NULL)
        return CAKE_ENOMEM;
    task->id = ++group->last_id;
    task->timer = CAKE_TIMER_INIT(task_on_timer, task);
    cake__list_init(&task->link);
    if (cake__map_put_u64(&group->by_id, task->id, task) != 0) {
        cake__free(&group->env->alloc, task);
        return CAKE_ENOMEM;
    }
    if (request->id != NULL)
        *request->id = task->id;
    if (task->work != NULL && task->interval_ms == 0)
        task_enqueue(task);
    else
        task_wait(task, request->delay_ms);
    return 0;
}

static int task_add(add_request_t request)
{
    if (request.task.group == NULL || (request.task.fn == NULL && request.task.work == NULL))
        return CAKE_EINVAL;
    return cake__run_on_loop(request.task.group->env, task_add_on_loop, &request);
}

int cake_tasks_after(cake_tasks_t *tasks, uint64_t delay_ms, cake_event_fn fn, void *arg, cake_task_id_t *id)
{
    const task_t task = {.group = tasks, .fn = fn, .arg = arg};
    return task_add((add_request_t){task, delay_ms, id});
}

int cake_tasks_every(cake_tasks_t *tasks, uint64_t interval_ms, cake_event_fn fn, void *arg, cake_task_id_t *id)
{
    const task_t task = {.group = tasks, .interval_ms = interval_ms, .fn = fn, .arg = arg};
    return interval_ms == 0 ? CAKE_EINVAL : task_add((add_request_t){task, interval_ms, id});
}

int cake_tasks_work(cake_tasks_t *tasks, cake_task_work_fn work, cake_task_done_fn done, void *arg, cake_task_id_t *id)
{
    const task_t task = {.group = tasks, .work = work, .done = done, .arg = arg};
    return task_add((add_request_t){task, 0, id});
}

int cake_tasks_work_every(cake_tasks_t *tasks, uint64_t interval_ms, cake_task_work_fn work, cake_task_done_fn done,
                          void *arg, cake_task_id_t *id)
{
    const task_t task = {.group = tasks, .interval_ms = interval_ms, .work = work, .done = done, .arg = arg};
    return interval_ms == 0 ? CAKE_EINVAL : task_add((add_request_t){task, interval_ms, id});
}

typedef struct {
    cake_tasks_t *group;
    cake_task_id_t id;
} cancel_request_t;

static int task_cancel_on_loop(void *arg)
{
    const cancel_request_t *request = arg;
    task_t *task = cake__map_get_u64(&request->group->by_id, request->id);
    if (task == NULL)
        return CAKE_ENOTFOUND;
    if (task->state == TASK_RUNNING) {
        task->interval_ms = 0;
        atomic_store(&request->group->is_canceled, true);
        return CAKE_EBUSY;
    }
    task_free(task);
    return 0;
}

int cake_tasks_cancel(cake_tasks_t *tasks, cake_task_id_t id)
{
    cancel_request_t request = {tasks, id};
    return tasks == NULL ? CAKE_EINVAL : cake__run_on_loop(tasks->env, task_cancel_on_loop, &request);
}

bool cake_tasks_is_canceled(const cake_tasks_t *tasks)
{
    return atomic_load(&tasks->is_canceled);
}

/* ---- services ---------------------------------------------------------------------------------------------------- */

static void service_on_freed(void *arg)
{
    owned_service_t *owned = arg;
    cake_tasks_t *group = owned->group;
    cake__list_remove(&owned->link);
    cake__free(&group->env->alloc, owned);
    group_advance(group);
}

typedef struct {
    cake_tasks_t *group;
    const cake_rpc_service_t *service;
} add_service_request_t;

static int service_add_on_loop(void *arg)
{
    const add_service_request_t *request = arg;
    cake_tasks_t *group = request->group;
    if (group->state != GROUP_OPEN)
        return CAKE_ECLOSED;
    size_t name_size = strlen(request->service->name) + 1;
    owned_service_t *owned = cake__malloc(&group->env->alloc, sizeof *owned + name_size);
    int err = owned == NULL ? CAKE_ENOMEM : cake_node_add_service(group->node, request->service);
    if (err != 0) {
        cake__free(&group->env->alloc, owned);
        return err;
    }
    owned->group = group;
    memcpy(owned->name, request->service->name, name_size);
    cake__list_init(&owned->link);
    cake__list_push_back(&group->services, &owned->link);
    cake__service_on_freed(group->node->server, owned->name, service_on_freed, owned);
    return 0;
}

int cake_tasks_add_service(cake_tasks_t *tasks, const cake_rpc_service_t *service)
{
    if (tasks == NULL || service == NULL || service->name == NULL)
        return CAKE_EINVAL;
    add_service_request_t request = {tasks, service};
    return cake__run_on_loop(tasks->env, service_add_on_loop, &request);
}

/* ---- groups ------------------------------------------------------------------------------------------------------ */

static void group_run_cleanup(void *arg)
{
    cake_tasks_t *group = arg;
    if (group->cleanup != NULL)
        group->cleanup(group->cleanup_arg);
}

static void group_on_lane_closed(void *arg)
{
    cake_tasks_t *group = arg;
    cake_node_t *node = group->node;
    cake_event_fn closed = group->closed;
    void *closed_arg = group->closed_arg;
    CAKE_ASSERT(group->by_id.count == 0);
    cake__map_free(&group->by_id);
    cake__free(&group->env->alloc, group);
    if (closed != NULL)
        closed(closed_arg);
    cake__node_closed(node);
}

static void group_on_cleanup_done(void *arg)
{
    cake_tasks_t *group = arg;
    group->env->ops->lane_close(group->lane, group_on_lane_closed, group);
}

/* Gives an idle lane the next queued task, or the cleanup function once the group has drained. */
static void group_advance(cake_tasks_t *group)
{
    if (group->is_lane_busy)
        return;
    cake__list_t *link = cake__list_pop_front(&group->queued);
    if (link != NULL) {
        task_t *task = CAKE_CONTAINER_OF(link, task_t, link);
        task->state = TASK_RUNNING;
        group->lane_work = (cake_work_t){.run = task_run_work, .done = task_on_work_done, .arg = task};
    } else if (group->state == GROUP_DRAINING && cake__list_is_empty(&group->services)) {
        group->state = GROUP_CLOSING;
        group->lane_work = (cake_work_t){.run = group_run_cleanup, .done = group_on_cleanup_done, .arg = group};
    } else {
        return;
    }
    group->is_lane_busy = true;
    group->env->ops->lane_submit(group->lane, &group->lane_work);
}

typedef struct {
    cake_node_t *node;
    cake_tasks_t **out;
} open_request_t;

static int group_open_on_loop(void *arg)
{
    const open_request_t *request = arg;
    cake_env_t *env = request->node->env;
    if (cake__node_is_stopping(request->node))
        return CAKE_ECLOSED;
    cake_tasks_t *group = cake__calloc(&env->alloc, 1, sizeof *group);
    int err = group == NULL ? CAKE_ENOMEM : env->ops->lane_open(env, "tasks", &group->lane);
    if (err != 0) {
        cake__free(&env->alloc, group);
        return err;
    }
    group->node = request->node;
    group->env = env;
    cake__map_init(&group->by_id, &env->alloc);
    cake__list_init(&group->waiting);
    cake__list_init(&group->queued);
    cake__list_init(&group->services);
    atomic_init(&group->is_canceled, false);
    cake__node_closing(group->node);
    *request->out = group;
    return 0;
}

int cake_tasks_open(cake_node_t *node, cake_tasks_t **tasks)
{
    if (tasks == NULL)
        return CAKE_EINVAL;
    *tasks = NULL;
    open_request_t request = {node, tasks};
    return cake__node_call(node, group_open_on_loop, &request);
}

typedef struct {
    cake_tasks_t *group;
    cake_event_fn cleanup;
    void *cleanup_arg;
    cake_event_fn closed;
    void *closed_arg;
} close_request_t;

static int group_close_on_loop(void *arg)
{
    const close_request_t *request = arg;
    cake_tasks_t *group = request->group;
    if (group->state != GROUP_OPEN)
        return CAKE_ECLOSED;
    group->state = GROUP_DRAINING;
    group->cleanup = request->cleanup;
    group->cleanup_arg = request->cleanup_arg;
    group->closed = request->closed;
    group->closed_arg = request->closed_arg;
    atomic_store(&group->is_canceled, true);
    CAKE_LIST_FOR_EACH_SAFE(link, &group->waiting)
    {
        task_free(CAKE_CONTAINER_OF(link, task_t, link));
    }
    CAKE_LIST_FOR_EACH_SAFE(link, &group->queued)
    {
        task_t *task = CAKE_CONTAINER_OF(link, task_t, link);
        if (task->interval_ms != 0)
            task_free(task);
    }
    /* A removal fails only if the service is already being removed. service_on_freed runs later in both cases. */
    CAKE_LIST_FOR_EACH(link, &group->services)
    {
        (void)cake_node_remove_service(group->node, CAKE_CONTAINER_OF(link, owned_service_t, link)->name);
    }
    group_advance(group);
    return 0;
}

int cake_tasks_close(cake_tasks_t *tasks, cake_event_fn cleanup, void *cleanup_arg, cake_event_fn closed,
                     void *closed_arg)
{
    close_request_t request = {tasks, cleanup, cleanup_arg, closed, closed_arg};
    return tasks == NULL ? CAKE_EINVAL : cake__run_on_loop(tasks->env, group_close_on_loop, &request);
}
