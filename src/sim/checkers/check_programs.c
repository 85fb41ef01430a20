/* check_programs.c checks that the programs of each episode (sharded_programs.h) are strictly serializable.
 *
 * The *reference* is a runner with a dataset of its own, so it is an unsharded database without a log or a network. A
 * depth-first search, as in Wing and Gong's test of linearizability, looks for an order in which the reference gives
 * each successful program its reply. A program with an unknown outcome may run at any time after it was sent, or never.
 * A rejected program never runs. */
#include "sim/workloads/sharded_programs.h"
#include "sim/waivers.h"

#include "resp/modes/consistent/leader/runner.h"
#include "resp/protocol/reply_reader.h"
#include "types/dataset/checksum.h"

#include <stdio.h>

#define RUNS_MAX 50000u /* The search for the order of one episode gives up after this many runs of a program. */

/* Both functions run the script in their argument, so every script can also be a call of a function. */
#define LIBRARY                                                                                                        \
    "#!lua name=programs\n"                                                                                            \
    "local function run(keys, args) return loadstring('local KEYS, redis = ... ' .. args[1])(keys, redis) end\n"       \
    "redis.register_function('run', run)\n"                                                                            \
    "redis.register_function{function_name='run_RO', callback=run, flags={'no-writes'}}"

typedef struct search {
    const cake__episode_t *episode;
    cake__runner_t *runner;
    cake__dataset_t *dataset;
    uint64_t hash; /* This is the hash of the dataset. */
    cake__buf_t item;
    cake__buf_t result;
    cake__buf_t effects;
    cake__program_t library; /* This program loads the functions. */
    uint32_t runs;

    /* These masks have a bit for each program. */
    unsigned successes;
    unsigned unknowns;
    unsigned watchers; /* The WATCH and the read before these transactions have succeeded. */
    unsigned function_callers;
    unsigned predecessors[CAKE__EPISODE_PROGRAMS];

    unsigned order[CAKE__EPISODE_PROGRAMS];
    cake__map_t visited; /* The keys are hashes of a set of programs and of the dataset that they have left. */
    size_t longest;      /* No order has explained more programs, and `problem` describes where that order has ended. */
    char problem[400];
} search_t;

/* ---- The reference ----------------------------------------------------------------------------------------------- */

void cake__put_library(cake__buf_t *commands)
{
    cake__put_text(commands, "*4\r\n$8\r\nFUNCTION\r\n$4\r\nLOAD\r\n$7\r\nREPLACE\r\n$%zu\r\n%s\r\n", strlen(LIBRARY),
                   LIBRARY);
}

/* The checksum of a dataset ignores the order of a small collection, which replies can show. */
static uint64_t hash_keys(const cake__database_t *database)
{
    uint64_t hash = database->checksum;
    cake__key_walk_t keys = cake__key_table_walk(&database->objects, 0, CAKE__HASH_END);
    for (const cake__object_t *object; (object = cake__key_table_next(&keys)) != NULL;) {
        if (object->kind == CAKE__KEY_STRING)
            continue;
        uint64_t chain = cake__checksum_weight(object);
        for (cake__order_walk_t walk = cake__object_walk(object); walk.left > 0;)
            chain = cake__mix64(chain + cake__checksum_name(cake__order_next(&walk)->name));
        hash += chain;
    }
    return hash;
}

/* A single command runs in a transaction too, so that it does not block. The reply is valid until the next run. */
static cake_slice_t run_program(search_t *search, const cake__program_t *program)
{
    const cake__item_t item = {CAKE__ITEM_TRANSACTION, .protocol = 2, .count = program->count,
                               .body = cake__buf_slice(&program->commands)};
    cake__item_result_t result;
    cake__buf_clear(&search->item);
    cake__buf_clear(&search->result);
    cake__buf_clear(&search->effects);
    cake__item_encode(&item, &search->item);
    const cake__execution_t execution = {.state = search->dataset,
                                         .item = cake__buf_slice(&search->item),
                                         .batch_bytes = 1u << 20,
                                         .is_first = true,
                                         .wall_ms = cake__wall_ms(search->runner->context.store->env),
                                         .result = &search->result,
                                         .effects = &search->effects};
    const bool has_run = cake__runner_execute(search->runner, &execution) == CAKE__EXECUTED &&
                         cake__item_result_decode(cake__buf_slice(&search->result), &result);
    CAKE_ASSERT(has_run);
    search->runs++;
    search->hash =
        hash_keys(search->dataset->dbs[0]) + 2 * hash_keys(search->dataset->dbs[search->episode->run->log_dbs[1]]);
    cake__reader_t replies = cake__reader(result.replies.data, result.replies.len);
    const cake_slice_t reply = cake__get_string(&replies, SIZE_MAX);
    cake__reader_t reader = cake__reader(reply.data, reply.len);
    if (!program->is_transaction)
        (void)cake__reply_take_number(&reader);
    return cake__get_rest(&reader);
}

/* Returns the reference to the state after this many programs of the order. */
static void rewind_to(search_t *search, size_t length)
{
    cake__dataset_free(search->dataset);
    search->dataset = cake__dataset_new(&cake__libc_alloc);
    CAKE_ASSERT(search->dataset != NULL);
    if (search->function_callers != 0)
        (void)run_program(search, &search->library);
    search->hash = 0;
    for (size_t i = 0; i < length; i++) {
        if (search->episode->programs[search->order[i]].writes)
            (void)run_program(search, &search->episode->programs[search->order[i]]);
    }
}

/* BLMOVE has another kind of null after a timeout than in a transaction. Time stands still for the reference, so its
 * leases never expire. */
static cake_slice_t normalize(const cake__program_t *program, cake_slice_t reply)
{
    if (cake__slice_equal(reply, cake__slice_str("*-1\r\n")))
        return cake__slice_str("$-1\r\n");
    return program->counts_leases && cake__slice_equal(reply, cake__slice_str(":3\r\n")) ? cake__slice_str(":0\r\n")
                                                                                         : reply;
}

/* ---- The search -------------------------------------------------------------------------------------------------- */

static void note_difference(search_t *search, size_t length, const cake__program_t *program, cake_slice_t expected)
{
    char order[CAKE__EPISODE_PROGRAMS * 8] = "";
    if (length < search->longest)
        return;
    search->longest = length + 1;
    for (size_t i = 0, len = 0; i < length; i++)
        len += (size_t)snprintf(order + len, sizeof order - len, " %u",
                                (unsigned)search->episode->programs[search->order[i]].number);
    snprintf(search->problem, sizeof search->problem,
             "starts an episode that has no serial order; after [%s ], request %u would get %.*s", order,
             (unsigned)program->number, (int)cake__min_u64(expected.len, 120), (const char *)expected.data);
    for (char *at = search->problem; *(at += strcspn(at, "\r\n")) != '\0';)
        *at = ' ';
}

/* A transaction commits only while its watched key has the value that the previous program has read. */
static bool is_watch_intact(search_t *search, size_t length, unsigned index)
{
    if ((search->watchers >> index & 1) == 0)
        return true;
    const cake__program_t *read = &search->episode->programs[index - 1];
    const cake_slice_t reply = run_program(search, read);
    const bool is_intact = cake__slice_equal(reply, cake__buf_slice(&read->reply));
    if (!is_intact)
        note_difference(search, length, read, reply);
    return is_intact;
}

/* Returns whether the order, which has the programs in `done`, can be completed with at most this many further programs
 * whose outcome is unknown. */
static bool complete_order(search_t *search, unsigned done, unsigned unknowns_left)
{
    const size_t length = (size_t)__builtin_popcount(done);
    const uint64_t hash = search->hash, state = cake__mix64(done) ^ hash;
    if ((search->successes & ~done) == 0)
        return true;
    if (search->runs >= RUNS_MAX || cake__map_get_u64(&search->visited, state) != NULL)
        return false;
    (void)cake__map_put_u64(&search->visited, state, search);
    const unsigned candidates = (search->successes | (unknowns_left > 0 ? search->unknowns : 0)) & ~done;
    for (unsigned i = 0; i < search->episode->count; i++) {
        const cake__program_t *program = &search->episode->programs[i];
        const bool is_unknown = (search->unknowns >> i & 1) != 0;
        if ((candidates >> i & 1) == 0 || (search->predecessors[i] & ~done) != 0)
            continue;
        if (search->hash != hash)
            rewind_to(search, length);
        if (!is_watch_intact(search, length, i))
            continue;
        const cake_slice_t reply = normalize(program, run_program(search, program));
        const bool fits = is_unknown ? search->hash != hash
                                     : cake__slice_equal(reply, normalize(program, cake__buf_slice(&program->reply)));
        if (!fits && !is_unknown)
            note_difference(search, length, program, reply);
        search->order[length] = i;
        if (fits && complete_order(search, done | 1u << i, unknowns_left - is_unknown))
            return true;
    }
    return false;
}

/* With the order per slot, only the programs that share a key keep their order. A script with hidden keys may share
 * any key. */
static bool precedes(const cake__consistent_run_t *run, const cake__program_t *earlier, const cake__program_t *later)
{
    const cake__demand_t *first = run->demands[earlier->number], *second = run->demands[later->number];
    const bool has_slot_order = cake__program_has_slot_order(later) || cake__has_mixed_versions(run->trial);
    return first->outcome == CAKE__DEMAND_SUCCEEDED &&
           (first->reply_tick < second->sent_tick ||
            (earlier->pipeline == later->pipeline && (!has_slot_order || (earlier->keys & later->keys) != 0) &&
             second->outcome == CAKE__DEMAND_SUCCEEDED));
}

static bool has_succeeded(const cake__episode_t *episode, unsigned index)
{
    return episode->run->demands[episode->programs[index].number]->outcome == CAKE__DEMAND_SUCCEEDED;
}

/* WATCH has no place in the order, because it only restricts its transaction. */
static void describe_history(search_t *search)
{
    const cake__episode_t *episode = search->episode;
    search->successes = search->unknowns = search->watchers = search->function_callers = 0;
    for (unsigned i = 0; i < episode->count; i++) {
        const cake__program_t *program = &episode->programs[i];
        const cake__demand_outcome_t outcome = episode->run->demands[program->number]->outcome;
        search->successes |= (unsigned)(has_succeeded(episode, i) && program->role != CAKE__WATCHES_KEY) << i;
        if (program->role == CAKE__COMMITS_IF_UNCHANGED && has_succeeded(episode, i - 2) &&
            has_succeeded(episode, i - 1))
            search->watchers |= 1u << i;
        search->function_callers |= (unsigned)program->calls_function << i;
        search->unknowns |= (unsigned)(outcome == CAKE__DEMAND_UNCERTAIN && program->writes) << i;
        search->predecessors[i] = 0;
        for (unsigned earlier = 0; earlier < i; earlier++)
            search->predecessors[i] |= (unsigned)precedes(episode->run, &episode->programs[earlier], program)
                                       << earlier;
        search->predecessors[i] &= search->successes;
    }
}

/* Clocks that differ by more than CAKE__TIME_STEP_MS can set the cluster time back. The margin covers their drift.
 * A cluster with a node of version 0.5.0 has no common time. */
static bool may_lack_one_time(const cake__episode_t *episode)
{
    const cake__trial_t *trial = episode->run->trial;
    return episode->compares_clocks &&
           (cake__has_mixed_versions(trial) || trial->plan.clock_offset_ms > CAKE__TIME_STEP_MS * 2 / 5 ||
            cake__world_has_had_fault(trial->world, CAKE__FAULT_SKEW, 0));
}

/* Most programs with an unknown outcome have not run, so the search admits one more of them in each pass. */
static void check_episode(search_t *search, const cake__episode_t *episode)
{
    bool is_explained = false;
    search->episode = episode;
    search->runs = 0;
    search->longest = 0;
    describe_history(search);
    for (int unknowns = 0; !is_explained && unknowns <= __builtin_popcount(search->unknowns); unknowns++) {
        cake__map_clear(&search->visited);
        rewind_to(search, 0);
        is_explained = complete_order(search, 0, (unsigned)unknowns);
    }
    if (!is_explained && !cake__waive(episode->run->trial, "unchecked-episode", search->runs >= RUNS_MAX) &&
        !cake__waive(episode->run->trial, "unchecked-time", may_lack_one_time(episode)))
        (void)cake__demand_require(episode->run, episode->programs[0].number, false, search->problem);
}

void cake__check_episodes(cake__consistent_run_t *run, const cake__trial_node_t *node)
{
    static const uint64_t defaults[CAKE__SETTINGS] = {0};
    const cake__consistent_t *consistent = &run->ports[node->id - 1]->consistent;
    search_t search = {.item.alloc = &cake__libc_alloc};
    search.result = search.effects = search.item;
    search.library = (cake__program_t){.count = 1, .is_transaction = true, .commands = search.item};
    cake__put_library(&search.library.commands);
    search.runner = cake__runner_new(&(cake__runner_options_t){.context = consistent->context,
                                                               .dbs = 1u | 1u << run->log_dbs[1],
                                                               .executor = &consistent->home.executor,
                                                               .shard_number = CAKE__HOME,
                                                               .script_timeout_ms = consistent->script_timeout_ms,
                                                               .defaults = defaults});
    CAKE_ASSERT(search.runner != NULL);
    cake__map_init(&search.visited, &cake__libc_alloc);
    for (const cake__episode_t *episode = run->sharded->episodes; episode != NULL; episode = episode->next)
        check_episode(&search, episode);
    cake__runner_free(search.runner);
    cake__dataset_free(search.dataset);
    cake__map_free(&search.visited);
    cake__buf_free(&search.library.commands);
    cake__buf_free(&search.item);
    cake__buf_free(&search.result);
    cake__buf_free(&search.effects);
}
