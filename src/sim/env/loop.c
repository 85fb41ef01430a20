/* The loop of a simulated host: timers, posts, deferred calls, gates, and its lanes. */
#include "sim/env/stack.h"
#include "sim/env/world.h"

#define DEFERRED_MAX 1000000u /* in one step; more is a loop that never ends */
#define HUNG_POLL_NS (20 * CAKE_NS_PER_MS)

struct cake_lane {
    cake__simenv_t *env;
    cake_work_t *first, **last;           /* to run */
    cake_work_t *first_done, **last_done; /* ran; done to be called */
    size_t under_way;
    uint64_t submitted, ran;
    bool is_closing;
    bool uses_disk;
    cake__list_t link;        /* Only a lane with a stack is in the list of its environment. */
    cake__sim_stack_t *stack; /* The work runs on this stack, unless the pointer is NULL. */
    cake_event_fn closed;
    void *arg;
};

/* ---- timers: the least of a host's has one event in the world's queue ---- */

static void schedule_least(cake__simenv_t *env)
{
    cake__host_t *host = env->host;
    uint64_t now_ns = host->monotonic_base_ns + host->world->now_ns;
    uint64_t deadline_ns = cake__timers_deadline_ns(&env->timers);
    if (env->timer_event != NULL) {
        bool both_due = env->timer_event_deadline_ns <= now_ns && deadline_ns <= now_ns;
        if (both_due || env->timer_event_deadline_ns == deadline_ns)
            return; /* a due one keeps its place among the parked events */
        cake__sim_cancel(host->world, &env->timer_event);
    }
    if (deadline_ns == CAKE_NEVER)
        return;
    uint64_t at_ns = deadline_ns > host->monotonic_base_ns ? deadline_ns - host->monotonic_base_ns : 0;
    env->timer_event = cake__sim_schedule(host->world, CAKE__SIM_TIMER, host, at_ns, env);
    env->timer_event_deadline_ns = deadline_ns;
}

void cake__sim_timer_arm(cake_env_t *base, cake_timer_t *timer, uint64_t deadline_ns)
{
    cake__simenv_t *env = cake__simenv(base);
    cake__sim_check_on_loop(env);
    cake__timers_arm(&env->timers, timer, deadline_ns);
    schedule_least(env);
}

void cake__sim_timer_cancel(cake_env_t *base, cake_timer_t *timer)
{
    cake__simenv_t *env = cake__simenv(base);
    cake__sim_check_on_loop(env);
    if (!timer->is_armed)
        return;
    cake__timers_cancel(&env->timers, timer);
    schedule_least(env);
}

void cake__sim_run_timer(cake__world_t *world, cake__host_t *host, void *object)
{
    cake__simenv_t *env = object;
    env->timer_event = NULL;
    cake_timer_t *timer = cake__timers_least(&env->timers);
    CAKE_ASSERT(timer != NULL && timer->deadline_ns <= host->monotonic_base_ns + world->now_ns);
    cake__timers_cancel(&env->timers, timer);
    schedule_least(env);
    timer->fn(timer->arg);
}

/* ---- posts and deferred calls ---- */

void cake__sim_post(cake_env_t *base, cake_post_t *post)
{
    cake__simenv_t *env = cake__simenv(base);
    post->next = NULL;
    *env->last_post = post;
    env->last_post = &post->next;
    cake__sim_schedule(env->host->world, CAKE__SIM_POST, env->host, env->host->world->now_ns, env);
}

void cake__sim_run_post(cake__world_t *world, cake__host_t *host, void *object)
{
    cake__simenv_t *env = object;
    cake_post_t *post = env->first_post;
    CAKE_ASSERT(post != NULL);
    env->first_post = post->next;
    if (env->first_post == NULL)
        env->last_post = &env->first_post;
    post->fn(post->arg);
}

void cake__sim_defer(cake_env_t *base, cake_deferred_t *deferred)
{
    cake__simenv_t *env = cake__simenv(base);
    cake__sim_check_on_loop(env);
    cake__deferreds_add(&env->deferreds, deferred);
}

void cake__sim_defer_cancel(cake_env_t *base, cake_deferred_t *deferred)
{
    cake__simenv_t *env = cake__simenv(base);
    cake__sim_check_on_loop(env);
    cake__deferreds_cancel(&env->deferreds, deferred);
}

void cake__sim_run_deferred(cake__simenv_t *env)
{
    unsigned count = 0;
    while (cake__deferreds_run_one(&env->deferreds))
        CAKE_ASSERT(++count < DEFERRED_MAX && "deferred calls that defer each other for ever");
}

bool cake__sim_on_loop(cake_env_t *base)
{
    const cake__simenv_t *env = cake__simenv(base);
    return env->host->world->current == env->host && !env->host->world->in_lane;
}

/* ---- gates: the first word says whether it is open, and the second one has a lane that is suspended there ---- */

static void schedule_run(cake_lane_t *lane);

void cake__sim_gate_init(cake_env_t *base, cake_gate_t *gate)
{
    *gate = (cake_gate_t){0};
}

void cake__sim_gate_open(cake_env_t *base, cake_gate_t *gate)
{
    cake_lane_t *lane;
    memcpy((void *)&lane, &gate->opaque[1], sizeof(cake_lane_t *));
    gate->opaque[0] = 1;
    if (lane != NULL)
        schedule_run(lane);
}

void cake__sim_gate_destroy(cake_env_t *base, cake_gate_t *gate)
{
    gate->opaque[0] = 2;
}

/* A thread waits: runs the world until *value is `least` or more. */
static void step_until(cake__host_t *host, const uint64_t *value, uint64_t least)
{
    cake__world_t *world = host->world;
    uint32_t incarnation = host->incarnation;
    uint64_t until_ns = world->now_ns + CAKE__WORLD_WAIT_MAX_NS;
    bool in_lane = world->in_lane;
    cake_lane_t *lane = world->suspendable;
    CAKE_ASSERT((world->current == NULL || in_lane) && "the loop may not wait");
    world->current = NULL; /* a lane's thread waits as any other does */
    world->in_lane = false;
    world->suspendable = NULL;
    host->waiting_threads++;
    while (*value < least) {
        CAKE_ASSERT(world->queue_len > 0 && world->queue[0].at_ns <= until_ns && "nothing will end this wait");
        cake__world_step(world);
        CAKE_ASSERT(host->incarnation == incarnation && "the host of a waiting thread crashed");
    }
    host->waiting_threads--;
    world->current = in_lane ? host : NULL;
    world->in_lane = in_lane;
    world->suspendable = lane;
}

bool cake__host_has_waiting_thread(const cake__host_t *host)
{
    return host->waiting_threads > 0;
}

void cake__sim_gate_wait(cake_env_t *base, cake_gate_t *gate)
{
    cake__host_t *host = cake__simenv(base)->host;
    cake_lane_t *lane = host->world->suspendable;
    if (lane == NULL || lane->env->host != host) {
        step_until(host, &gate->opaque[0], 1);
    } else if (gate->opaque[0] == 0) {
        memcpy(&gate->opaque[1], (const void *)&lane, sizeof(cake_lane_t *));
        cake__sim_stack_suspend(lane->stack);
    }
}

/* ---- lanes ---- */

static uint64_t lane_delay_ns(cake__world_t *world)
{
    const cake__world_options_t *options = &world->options;
    return cake__sim_between(world, CAKE__DRAW_LANE, options->lane_min_ns, options->lane_max_ns);
}

static void schedule_run(cake_lane_t *lane)
{
    cake__host_t *host = lane->env->host;
    cake__world_t *world = host->world;
    const cake__faults_t *faults = &world->options.faults;
    uint64_t at_ns = world->now_ns + lane_delay_ns(world) + (lane->uses_disk ? host->disk_delay_ns : 0);
    if (cake__sim_strikes(host, host, CAKE__DRAW_LANE_STALL, faults->lane_stall_rate, CAKE__FAULT_HOST)) {
        at_ns += cake__sim_between(world, CAKE__DRAW_LANE_STALL, 0, faults->lane_stall_max_ns);
        cake__sim_record_fault(host, host, CAKE__FAULT_HOST, at_ns);
    }
    cake__sim_schedule(world, CAKE__SIM_LANE_RUN, host, at_ns, lane);
}

/* These are the lanes of the store, the registers and the groups. The other lanes only compute. */
static bool uses_disk(const char *name)
{
    static const char *const names[] = {"cake-lane", "cake-reader",    "cake-acceptor", "cake-asked",
                                        "group-wal", "group-snapshot", "group-refetch"};
    bool is_found = false;
    for (size_t i = 0; i < CAKE_COUNT_OF(names); i++)
        is_found |= strcmp(name, names[i]) == 0;
    return is_found;
}

/* These lanes run the callbacks of programs. Several of them may wait at the same time, so each one has a stack. */
static bool may_wait(const char *name)
{
    return strcmp(name, "group-apply") == 0 || strcmp(name, "cake-service") == 0;
}

int cake__sim_lane_open(cake_env_t *base, const char *name, cake_lane_t **out)
{
    cake__simenv_t *env = cake__simenv(base);
    cake__sim_check_on_loop(env);
    cake_lane_t *lane = cake__calloc(&base->alloc, 1, sizeof *lane);
    if (lane == NULL)
        return CAKE_ENOMEM;
    lane->env = env;
    lane->uses_disk = uses_disk(name);
    lane->last = &lane->first;
    lane->last_done = &lane->first_done;
    cake__list_init(&lane->link);
    if (may_wait(name)) {
        lane->stack = cake__sim_stack_new();
        cake__list_push_back(&env->lanes, &lane->link);
    }
    env->open_count++;
    *out = lane;
    return 0;
}

void cake__sim_lanes_crash(cake__simenv_t *env)
{
    for (cake__list_t *link; (link = cake__list_pop_front(&env->lanes)) != NULL;)
        cake__sim_stack_free(CAKE_CONTAINER_OF(link, cake_lane_t, link)->stack);
}

static void submit(cake_lane_t *lane, cake_work_t *work)
{
    CAKE_ASSERT(!lane->is_closing);
    bool was_idle = lane->first == NULL;
    work->next = NULL;
    *lane->last = work;
    lane->last = &work->next;
    lane->under_way++;
    lane->submitted++;
    if (was_idle)
        schedule_run(lane);
}

void cake__sim_lane_submit(cake_lane_t *lane, cake_work_t *work)
{
    cake__sim_check_on_loop(lane->env);
    submit(lane, work);
}

void cake__sim_lane_run(cake_lane_t *lane, cake_work_t *work)
{
    submit(lane, work);
    step_until(lane->env->host, &lane->ran, lane->submitted);
}

/* Returns false if the work waits at a gate. */
static bool run_work(cake_lane_t *lane, const cake_work_t *work)
{
    cake__world_t *world = lane->env->host->world;
    if (lane->stack == NULL) {
        work->run(work->arg);
        return true;
    }
    world->suspendable = lane;
    const bool has_returned = cake__sim_stack_run(lane->stack, work->run, work->arg);
    world->suspendable = NULL;
    return has_returned;
}

void cake__sim_run_lane_work(cake__world_t *world, cake__host_t *host, void *object)
{
    cake_lane_t *lane = object;
    cake_work_t *work = lane->first;
    CAKE_ASSERT(work != NULL);
    if (lane->uses_disk && host->is_disk_hung) {
        cake__sim_schedule(world, CAKE__SIM_LANE_RUN, host, world->now_ns + HUNG_POLL_NS, lane);
        return;
    }
    if (!run_work(lane, work))
        return;
    lane->ran++;
    lane->first = work->next;
    if (lane->first == NULL)
        lane->last = &lane->first;
    work->next = NULL;
    *lane->last_done = work;
    lane->last_done = &work->next;
    cake__sim_schedule(world, CAKE__SIM_LANE_DONE, host, world->now_ns + lane_delay_ns(world), lane);
    if (lane->first != NULL)
        schedule_run(lane);
}

static void close_when_idle(cake_lane_t *lane)
{
    cake__host_t *host = lane->env->host;
    if (lane->is_closing && lane->under_way == 0)
        cake__sim_schedule(host->world, CAKE__SIM_LANE_CLOSED, host, host->world->now_ns, lane);
}

void cake__sim_run_lane_done(cake__world_t *world, cake__host_t *host, void *object)
{
    cake_lane_t *lane = object;
    cake_work_t *work = lane->first_done;
    CAKE_ASSERT(work != NULL && lane->under_way > 0);
    lane->first_done = work->next;
    if (lane->first_done == NULL)
        lane->last_done = &lane->first_done;
    work->done(work->arg);
    lane->under_way--; /* after done, so that a close inside of it is not scheduled twice */
    close_when_idle(lane);
}

void cake__sim_lane_close(cake_lane_t *lane, cake_event_fn closed, void *arg)
{
    cake__sim_check_on_loop(lane->env);
    CAKE_ASSERT(!lane->is_closing);
    lane->is_closing = true;
    lane->closed = closed;
    lane->arg = arg;
    close_when_idle(lane);
}

void cake__sim_run_lane_closed(cake__world_t *world, cake__host_t *host, void *object)
{
    cake_lane_t *lane = object;
    cake_event_fn closed = lane->closed;
    void *arg = lane->arg;
    lane->env->open_count--;
    cake__list_remove(&lane->link);
    cake__sim_stack_free(lane->stack);
    cake__free(&lane->env->base.alloc, lane);
    if (closed != NULL)
        closed(arg);
}
