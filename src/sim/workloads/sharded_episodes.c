/* sharded_episodes.c sends the programs of sharded_programs.h, and checks that no script starves. */
#include "sim/workloads/sharded_programs.h"

#include <stdio.h>

#define EPISODES_MAX      400u /* The final round needs a request for each episode. */
#define PIPELINE_PROGRAMS 4u
#define WATCH_PROGRAMS    3u
#define RIVALS            3u
#define RIVAL_LATENCIES   60u  /* The rounds of two scripts in a row take about this many latencies. */
#define RIVAL_REQUESTS    600u /* A script starves if other clients complete this many requests while it waits. */

/* As in a job queue, a busy counter determines further keys of the script. So many keys are rarely on one shard. */
#define FOLLOWING_WRITE "local\tn=redis.call('INCR',ARGV[1]);for\ti=1,8\tdo\tredis.call('DEL','job'..n..i)end"
#define FOLLOWING_READ  "local\tn=redis.call('GET',ARGV[1])or\t0;for\ti=1,8\tdo\tredis.call('GET','job'..n..i)end"

static uint32_t draw_below(const cake__consistent_run_t *run, uint64_t bound)
{
    return cake__consistent_below(run, bound);
}

static cake__trial_node_t *draw_node(const cake__consistent_run_t *run)
{
    return cake__draw_member(run->trial, CAKE__TRIAL_DRAW_WORKLOAD);
}

/* ---- Requests ---------------------------------------------------------------------------------------------------- */

static void note_bytes(cake__trial_node_t *node, const char *what, uint32_t number, const cake__buf_t *bytes)
{
    char line[200];
    size_t len = 0;
    for (size_t at = 0; at < bytes->len; at++) {
        if (bytes->data[at] != '\r')
            line[len++] = (char)(bytes->data[at] < ' ' ? ' ' : bytes->data[at]);
        if (len < sizeof line && at + 1 < bytes->len)
            continue;
        cake__note_of(node, CAKE__MARK_NONE, "%s %u: %.*s", what, (unsigned)number, (int)len, line);
        len = 0;
    }
}

/* A repetition of the last program replaces its failed attempt. */
static void add_program(cake__pipeline_t *pipeline, cake__demand_t *demand)
{
    cake__episode_t *episode = demand->episode;
    cake__program_t *program = &episode->programs[demand->element];
    cake__buf_free(&program->commands);
    *program = (cake__program_t){.role = (cake__program_role_t)demand->target,
                                 .number = demand->number,
                                 .pipeline = pipeline->first,
                                 .commands.alloc = &cake__libc_alloc,
                                 .reply.alloc = &cake__libc_alloc};
    episode->count = demand->element + 1;
    cake__draw_program(episode, program);
    const bool sets_order = cake__program_has_slot_order(program) && program->number == program->pipeline;
    if (sets_order)
        cake__pipeline_command(pipeline, "CLIENT PIPELINE-ORDER SLOT");
    if (program->is_transaction)
        cake__pipeline_command(pipeline, "MULTI");
    cake__put_bytes(&pipeline->out, program->commands.data, program->commands.len);
    note_bytes(pipeline->node, "request", demand->number, &program->commands);
    if (program->is_transaction)
        cake__pipeline_command(pipeline, "EXEC");
    demand->replies_before = sets_order + (program->is_transaction ? 1 + program->count : 0);
}

void cake__add_program_commands(cake__pipeline_t *pipeline, cake__demand_t *demand)
{
    const unsigned salt = pipeline->run->sharded->salt;
    if (demand->verb == CAKE__RUN_PROGRAM)
        add_program(pipeline, demand);
    else if (demand->verb == CAKE__LOAD_LIBRARY)
        cake__put_library(&pipeline->out);
    else if (demand->verb == CAKE__RAISE_COUNTER)
        cake__pipeline_command(pipeline, "INCR counter%u", salt);
    else
        cake__pipeline_command(pipeline, "EVAL %s 1 %s%u counter%u", demand->target ? FOLLOWING_READ : FOLLOWING_WRITE,
                               draw_below(pipeline->run, 2) == 0 ? "counter" : "other", salt, salt);
}

/* EXEC replies with null if a watched key has changed. */
void cake__keep_program_reply(cake__demand_t *demand, cake_slice_t bytes)
{
    cake__buf_t *reply = &demand->episode->programs[demand->element].reply;
    if (demand->target == CAKE__COMMITS_IF_UNCHANGED && cake__slice_equal(bytes, cake__slice_str("*-1\r\n")))
        demand->outcome = CAKE__DEMAND_REJECTED;
    cake__put_bytes(reply, bytes.data, bytes.len);
    note_bytes(demand->node, "result", demand->number, reply);
}

/* ---- Episodes ---------------------------------------------------------------------------------------------------- */

static cake__demand_t next_program(cake__episode_t *episode, cake__program_role_t role)
{
    return (cake__demand_t){.kind = CAKE__DEMAND_SPREAD,
                            .verb = CAKE__RUN_PROGRAM,
                            .target = role,
                            .episode = episode,
                            .element = episode->count};
}

/* A watch can outlast a failed transaction, so these programs must be the last ones of their connection. */
static void add_watched_transaction(cake__pipeline_t *pipeline, cake__episode_t *episode)
{
    (void)cake__pipeline_add(pipeline, next_program(episode, CAKE__WATCHES_KEY));
    (void)cake__pipeline_add(pipeline, next_program(episode, CAKE__READS_WATCHED_KEY));
    (void)cake__pipeline_add(pipeline, next_program(episode, CAKE__COMMITS_IF_UNCHANGED));
}

/* The programs call functions only after a load has succeeded. */
static void load_library(cake__consistent_run_t *run)
{
    const cake__demand_t load = {.kind = CAKE__DEMAND_SPREAD, .verb = CAKE__LOAD_LIBRARY};
    if (!cake__has_library(run))
        run->sharded->library = cake__send_alone(run, draw_node(run), load, CAKE__PATIENCE_MS)->first;
}

/* Most pipelines start while the previous one still runs. The episode saves room for its last program. */
static void send_programs(void *arg)
{
    cake__episode_t *episode = arg;
    cake__consistent_run_t *run = episode->run;
    cake__trial_t *trial = run->trial;
    if (!trial->is_chaotic || cake__has_failed(trial) || !cake__may_send_more(run))
        return;
    const uint64_t latencies = episode->count == 0 || draw_below(run, 8) == 0 ? 24 : 3;
    if (episode->count == 0)
        load_library(run);
    cake__pipeline_t *pipeline = cake__pipeline_new(run, draw_node(run));
    const bool watches = episode->count > 0 && draw_below(run, 8) == 0;
    uint32_t left = draw_below(run, 3) == 0 ? 1 + draw_below(run, PIPELINE_PROGRAMS) : 1;
    if (watches && episode->count + WATCH_PROGRAMS < CAKE__EPISODE_PROGRAMS) {
        add_watched_transaction(pipeline, episode);
        left = 0;
    }
    for (; left > 0 && episode->count + 1 < CAKE__EPISODE_PROGRAMS; left--)
        (void)cake__pipeline_add(pipeline,
                                 next_program(episode, episode->count == 0 ? CAKE__FILLS_KEYS : CAKE__USES_KEYS));
    cake__pipeline_send(pipeline, draw_below(run, 40) == 0 ? 1 + draw_below(run, 30) : CAKE__PATIENCE_MS);
    cake__aim_at_locks(run);
    const uint64_t delay_ns = draw_below(run, latencies * trial->plan.latency_max_ns);
    if (episode->count + 1 < CAKE__EPISODE_PROGRAMS)
        cake__world_at(trial->world, cake__world_now_ns(trial->world) + delay_ns, send_programs, episode);
}

void cake__start_episode(cake__consistent_run_t *run)
{
    const cake__episode_t *latest = run->sharded->episodes;
    const uint32_t number = latest == NULL ? 0 : latest->number + 1;
    if (number == EPISODES_MAX)
        return;
    cake__episode_t *episode = cake__sim_alloc(sizeof *episode);
    episode->number = number;
    episode->run = run;
    episode->next = run->sharded->episodes;
    run->sharded->episodes = episode;
    snprintf(episode->prefix, sizeof episode->prefix, "e%u", run->sharded->salt + (unsigned)number);
    cake__draw_key_types(episode);
    cake__world_at(run->trial->world, cake__world_now_ns(run->trial->world), send_programs, episode);
}

void cake__free_episodes(cake__sharded_run_t *sharded)
{
    while (sharded->episodes != NULL) {
        cake__episode_t *episode = sharded->episodes;
        sharded->episodes = episode->next;
        for (uint32_t i = 0; i < episode->count; i++) {
            cake__buf_free(&episode->programs[i].commands);
            cake__buf_free(&episode->programs[i].reply);
        }
        cake__free(&cake__libc_alloc, episode);
    }
}

/* ---- The final round --------------------------------------------------------------------------------------------- */

/* The first client runs the script. */
typedef struct contest {
    cake__pipeline_t *clients[1 + RIVALS];
} contest_t;

static bool has_idle_client(void *arg)
{
    const contest_t *contest = arg;
    for (size_t i = 0; i <= RIVALS; i++) {
        if (contest->clients[i]->is_closed)
            return true;
    }
    return false;
}

/* Each write of a rival would make the script start again, unless the shards hold the rivals back. */
static void check_starvation(cake__consistent_run_t *run)
{
    const cake__demand_t write = {.kind = CAKE__DEMAND_SPREAD, .verb = CAKE__RAISE_COUNTER};
    const cake__demand_t script = {.kind = CAKE__DEMAND_SPREAD, .verb = CAKE__FOLLOW_COUNTER};
    const bool has_rival_script = draw_below(run, 2) == 0;
    cake__demand_t victim = script;
    victim.target = draw_below(run, 3) == 0;
    contest_t contest = {{cake__send_alone(run, draw_node(run), victim, CAKE__PATIENCE_MS)}};
    const uint32_t first = contest.clients[0]->first;
    while (!contest.clients[0]->is_closed && run->demand_count - first < RIVAL_REQUESTS) {
        for (size_t i = 1; i <= RIVALS; i++) {
            if (contest.clients[i] == NULL || contest.clients[i]->is_closed)
                contest.clients[i] = cake__send_alone(run, draw_node(run), i == 1 && has_rival_script ? script : write,
                                                      CAKE__PATIENCE_MS);
        }
        (void)cake__world_run_until(run->trial->world, has_idle_client, &contest, CAKE_NEVER);
    }
    (void)cake__demand_require(run, first, contest.clients[0]->is_closed, "starves while other clients make progress");
    for (size_t i = 0; i <= RIVALS; i++)
        cake__pipeline_await(contest.clients[i]);
}

void cake__end_episodes(cake__consistent_run_t *run)
{
    if (run->sharded->episodes == NULL)
        return;
    for (cake__episode_t *episode = run->sharded->episodes; episode != NULL; episode = episode->next)
        cake__require_success(run, draw_node(run), next_program(episode, CAKE__READS_KEYS));
    if (!cake__has_failed(run->trial))
        cake__check_episodes(run, draw_node(run));
    if (!cake__has_failed(run->trial) &&
        run->trial->groups->options.timeout_ms * CAKE_NS_PER_MS >= RIVAL_LATENCIES * run->trial->plan.latency_max_ns)
        check_starvation(run);
}
