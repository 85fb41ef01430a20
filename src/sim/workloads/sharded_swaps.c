/* sharded_swaps.c exchanges two databases of their own, as an application does that rebuilds its data on the side.
 *
 * All keys of a database hold its *generation*. The live database has the generation n, and the spare one has n - 1.
 * A script checks that, writes n + 1 to the keys of the spare database, swaps the two, and checks them again. In half
 * of the runs, the spare database is not sharded, so each swap changes the owners of all buckets. */
#include "sim/workloads/sharded.h"

#define LIVE_DB     0u /* These two numbers are indexes of swapped_dbs. */
#define SPARE_DB    1u
#define KEYS        "g%u.0 g%u.1 g%u.2 g%u.3"
#define SWAP_ONE_IN 3u

/* The first argument says whether the script swaps before it writes. The reply is the new generation, or else -1. Only
 * the first read determines later commands, so the script needs few rounds even on a slow network. */
#define SWAP_LUA                                                                                                       \
    "local\tR,first,a,b=redis.call,unpack(ARGV)local\tn=tonumber(R('MGET',unpack(KEYS))[1]or\t0)local\tnew=n+1;"       \
    "local\tfunction\tC(d,g)R('SELECT',d)for\ti=1,4\tdo\tif\ttonumber(R('GET',KEYS[i])or\t0)~=g\tthen\tnew=-1\t"       \
    "end\tend\tend\tC(a,n)C(b,math.max(n-1,0))"                                                                        \
    "if\tfirst=='1'then\tR('SWAPDB',a,b)R('SELECT',a)end;for\ti=1,4\tdo\tR('SET',KEYS[i],n+1)end;"                     \
    "if\tfirst=='0'then\tR('SWAPDB',b,a)end;C(b,n)C(a,n+1)return\tR('DBSIZE')==4\tand\tnew\tor-1"

static uint32_t draw_below(const cake__consistent_run_t *run, uint64_t bound)
{
    return cake__consistent_below(run, bound);
}

/* A quarter of the runs swap. A catastrophe may lose a part of a transaction. */
void cake__swaps_begin(cake__consistent_run_t *run)
{
    cake__sharded_run_t *sharded = run->sharded;
    sharded->swaps =
        sharded->salt / 2 % 4 == 0 && !cake__has_operator_workload(run->trial) && !cake__has_catastrophe(run->trial);
    if (!sharded->swaps)
        return;
    const unsigned first = run->log_dbs[1] < CAKE_REDIS_DBS_MAX / 2 ? CAKE_REDIS_DBS_MAX - 2 : 3;
    sharded->swapped_dbs[LIVE_DB] = first;
    sharded->swapped_dbs[SPARE_DB] = first + 1;
    sharded->dbs |= 1u << first | draw_below(run, 2) << (first + 1);
}

static cake__demand_t make_request(cake__spread_verb_t verb)
{
    return (cake__demand_t){.kind = CAKE__DEMAND_SPREAD, .verb = verb};
}

void cake__send_swap_request(cake__consistent_run_t *run, cake__trial_node_t *node)
{
    const bool swaps = draw_below(run, SWAP_ONE_IN) == 0;
    (void)cake__send_alone(run, node, make_request(swaps ? CAKE__SWAP_DATABASES : CAKE__READ_GENERATION),
                           CAKE__PATIENCE_MS);
}

void cake__add_swap_commands(cake__pipeline_t *pipeline, cake__demand_t *demand)
{
    const cake__sharded_run_t *sharded = pipeline->run->sharded;
    const unsigned salt = sharded->salt;
    demand->replies_before = demand->replies_after = 1;
    cake__pipeline_command(pipeline, "SELECT %u", sharded->swapped_dbs[LIVE_DB]);
    if (demand->verb == CAKE__READ_GENERATION)
        cake__pipeline_command(pipeline, "MGET " KEYS, salt, salt, salt, salt);
    else
        cake__pipeline_command(pipeline, "EVAL " SWAP_LUA " 4 " KEYS " %u %u %u", salt, salt, salt, salt,
                               draw_below(pipeline->run, 2), sharded->swapped_dbs[LIVE_DB],
                               sharded->swapped_dbs[SPARE_DB]);
    cake__pipeline_command(pipeline, "SELECT 0");
}

/* Returns -1 if the keys differ. */
static int64_t read_generation(cake_slice_t bytes)
{
    const int64_t count = cake__next_answer(&bytes).number, generation = cake__next_answer(&bytes).number;
    for (int64_t i = 1; i < count; i++) {
        if (cake__next_answer(&bytes).number != generation)
            return -1;
    }
    return generation < 0 ? 0 : generation;
}

void cake__check_swap_reply(cake__consistent_run_t *run, cake__demand_t *demand, cake_slice_t bytes)
{
    const bool swaps = demand->verb == CAKE__SWAP_DATABASES;
    const int64_t generation = swaps ? cake__next_answer(&bytes).number : read_generation(bytes);
    int64_t least = swaps, most = 0;
    bool is_repeated = false;
    for (uint32_t i = 1; i < run->demand_count; i++) {
        const cake__demand_t *other = run->demands[i];
        if (other->kind != CAKE__DEMAND_SPREAD || other->verb < CAKE__SWAP_DATABASES)
            continue;
        most += other->verb == CAKE__SWAP_DATABASES && other->outcome != CAKE__DEMAND_REJECTED;
        if (other == demand || other->outcome != CAKE__DEMAND_SUCCEEDED)
            continue;
        if (other->reply_tick < demand->sent_tick && other->element + swaps > least)
            least = other->element + swaps;
        is_repeated |= swaps && other->verb == CAKE__SWAP_DATABASES && other->element == generation;
    }
    demand->element = (uint32_t)generation;
    (void)(cake__demand_require(run, demand->number, generation >= 0, "has found keys of a wrong generation") &&
           cake__demand_require(run, demand->number, generation >= least && !is_repeated, "has missed a swap") &&
           cake__demand_require(run, demand->number, generation <= most, "has found a swap that has not run"));
}

void cake__end_swaps(cake__consistent_run_t *run)
{
    if (run->sharded->swaps)
        cake__require_success(run, cake__draw_member(run->trial, CAKE__TRIAL_DRAW_WORKLOAD),
                              make_request(CAKE__SWAP_DATABASES));
}
