/* sharded_watches.c watches a missing key for a while, during which its bucket may move.
 *
 * Meanwhile, a second client creates either that key or a neighbor in its slot, and deletes it or lets it expire.
 * EXEC must notice the first, and must not notice the second. The watch has the number n, and its transaction n + 1. */
#include "sim/workloads/sharded.h"

#define HELD_MS 1500u /* The second client and EXEC each follow after up to this time. */
#define POLL_MS 10u   /* Some watchers poll for the reply of the second client, at most this far apart. */
#define POLLS   100u  /* Without a reply, such a watcher sends EXEC after this many polls on average. */

static uint32_t draw_below(const cake__consistent_run_t *run, uint64_t bound)
{
    return cake__consistent_below(run, bound);
}

static cake__demand_t make_request(cake__spread_verb_t verb, uint32_t target)
{
    return (cake__demand_t){.kind = CAKE__DEMAND_SPREAD, .verb = verb, .target = target};
}

static void schedule(cake__pipeline_t *watcher, uint32_t max_ms, void (*fn)(void *watcher))
{
    cake__world_t *world = watcher->run->trial->world;
    const uint64_t delay_ms = 1 + draw_below(watcher->run, max_ms);
    cake__world_at(world, cake__world_now_ns(world) + delay_ms * CAKE_NS_PER_MS, fn, watcher);
}

static bool has_ended(const cake__pipeline_t *watcher)
{
    return watcher->is_closed || watcher->run->trial->is_over;
}

static void send_transaction(void *arg)
{
    cake__pipeline_t *watcher = arg;
    if (has_ended(watcher))
        return;
    watcher->run->demands[watcher->first + 1]->element = ++watcher->run->ticks;
    cake__pipeline_resume(watcher);
}

/* The leader soon deletes an expired key. Only an EXEC that closely follows the second client still finds that key. */
static void follow_rival(void *arg)
{
    cake__pipeline_t *watcher = arg;
    const cake__consistent_run_t *run = watcher->run;
    if (has_ended(watcher))
        return;
    const cake__demand_t *rival = run->demands[run->demands[watcher->first]->element];
    const bool is_due = rival->outcome != CAKE__DEMAND_UNCERTAIN || draw_below(run, POLLS) == 0;
    schedule(watcher, POLL_MS, is_due ? send_transaction : follow_rival);
}

static void send_rival(void *arg)
{
    cake__pipeline_t *watcher = arg;
    cake__consistent_run_t *run = watcher->run;
    if (has_ended(watcher))
        return;
    const bool has_reply = watcher->next > watcher->first;
    if (has_reply && run->trial->is_chaotic && cake__may_send_more(run)) {
        const cake__spread_verb_t verb = draw_below(run, 2) == 0 ? CAKE__TOUCH_WATCHED : CAKE__TOUCH_NEIGHBOR;
        cake__trial_node_t *node = cake__draw_member(run->trial, CAKE__TRIAL_DRAW_WORKLOAD);
        const uint32_t rival =
            cake__send_alone(run, node, make_request(verb, watcher->first), CAKE__PATIENCE_MS)->first;
        run->demands[watcher->first]->element = verb == CAKE__TOUCH_WATCHED ? rival : 0;
    }
    if (run->demands[watcher->first]->element != 0 && draw_below(run, 2) == 0)
        schedule(watcher, POLL_MS, follow_rival);
    else
        schedule(watcher, HELD_MS, has_reply ? send_transaction : send_rival);
}

void cake__start_watch(cake__consistent_run_t *run, cake__trial_node_t *node)
{
    cake__pipeline_t *watcher = cake__pipeline_new(run, node);
    (void)cake__pipeline_add(watcher, make_request(CAKE__WATCH_MISSING, watcher->first));
    cake__pipeline_hold(watcher);
    (void)cake__pipeline_add(watcher, make_request(CAKE__EXEC_WATCHED, watcher->first));
    cake__pipeline_send(watcher, 2 * CAKE__PATIENCE_MS);
    schedule(watcher, HELD_MS, send_rival);
}

/* The transaction only reads, writes on another shard, or needs a host. */
void cake__add_watch_commands(cake__pipeline_t *pipeline, cake__demand_t *demand)
{
    static const char *const commands[] = {"GET guarded", "DEL guarded", "SUNIONSTORE guarded guarded1 guarded2"};
    const unsigned tag = pipeline->run->sharded->salt + (unsigned)demand->target;
    const char *name = demand->verb == CAKE__TOUCH_NEIGHBOR ? "neighbor" : "watched";
    if (demand->verb == CAKE__WATCH_MISSING) {
        cake__pipeline_command(pipeline, "WATCH watched{%u}", tag);
        return;
    }
    cake__pipeline_command(pipeline, "MULTI");
    if (demand->verb == CAKE__EXEC_WATCHED) {
        cake__pipeline_command(pipeline, "%s", commands[draw_below(pipeline->run, CAKE_COUNT_OF(commands))]);
    } else {
        cake__pipeline_command(pipeline, "SET %s{%u} 1", name, tag);
        cake__pipeline_command(pipeline, "PEXPIRE %s{%u} %u", name, tag, demand->number % 2);
    }
    cake__pipeline_command(pipeline, "EXEC");
    demand->replies_before = demand->verb == CAKE__EXEC_WATCHED ? 2 : 3;
}

void cake__check_watch_reply(cake__consistent_run_t *run, const cake__demand_t *demand, cake_slice_t bytes)
{
    const cake__demand_t *watch = run->demands[demand->target];
    const cake__demand_t *rival = watch->element == 0 ? NULL : run->demands[watch->element];
    if (demand->verb != CAKE__EXEC_WATCHED || watch->outcome != CAKE__DEMAND_SUCCEEDED)
        return;
    if (cake__slice_equal(bytes, cake__slice_str("*-1\r\n")))
        (void)cake__demand_require(run, demand->number, rival != NULL && rival->outcome != CAKE__DEMAND_REJECTED,
                                   "has replied with nil, although its watched key has not changed");
    else if (rival != NULL && rival->outcome == CAKE__DEMAND_SUCCEEDED)
        (void)cake__demand_require(run, demand->number, rival->reply_tick > demand->element,
                                   "has committed, although its watched key was created and deleted");
}
