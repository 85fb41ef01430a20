/* history.c keeps the versions of a dataset from repeating after the group has been rescued, or deleted and created
 * again. Clients may still hold versions of the lost commands, in a WATCH or in a conditional request.
 *
 * The first unit of such a *history* stores its number in a record, and jumps to a version that no lost command has
 * had. The surviving replica cannot know those versions, so the jump leads to the wall clock time in microseconds. The
 * version of the record is thus the first version of the history.
 *
 * A rescued group may also have lost the moves of its buckets. In a cluster with shards, its first unit therefore marks
 * it as unsettled (owners.h), and so does the first unit of a home group that has just been created. */
#include "resp/modes/consistent/leader/runner.h"

#define HISTORY_RECORD "history"
#define JUMP_MIN       (UINT64_C(1) << 32) /* The version jumps at least this far, even if the clock is behind. */

void cake__history_jump(cake__runner_t *runner)
{
    runner->first_version = cake__max_u64(runner->direct.dataset->version + JUMP_MIN,
                                          cake__min_u64(runner->wall_ms * 1000, CAKE__VERSION_MAX / 2));
}

/* A new shard owns nothing anyway. Only a node that expects shards asks for the plan. */
static bool needs_settlement(const cake__runner_t *runner)
{
    const cake__shard_state_t *shard_state = &runner->shard_state;
    if (shard_state->number != CAKE__HOME)
        return runner->direct.dataset->version != 0 && !runner->is_split;
    return !runner->is_split &&
           (shard_state->expects_shards ||
            (shard_state->invocation.is_wrapped && shard_state->invocation.envelope.verb == CAKE__VERB_GET_PLAN));
}

static bool end_unit_unsettled(cake__runner_t *runner)
{
    const cake__shard_state_t *shard_state = &runner->shard_state;
    cake__buf_t value = {.alloc = runner->context.alloc};
    cake__put_varint(&value, cake__max_u64(runner->wall_ms, shard_state->unsettled_ms + 1));
    cake__put_varint(&value, runner->direct.dataset->version == 0 || shard_state->is_new);
    cake__txn_fail(&runner->context.txn, value.err);
    cake__raw_put(&runner->context.txn, cake__slice_str(CAKE__UNSETTLED_RECORD), cake__buf_slice(&value));
    cake__buf_free(&value);
    return cake__shard_state_end_unit(runner);
}

bool cake__history_enter(cake__runner_t *runner, uint64_t history)
{
    const cake__dataset_t *dataset = runner->direct.dataset;
    if (history == 0 && (dataset->version != 0 || !needs_settlement(runner)))
        return true;
    if (history == 0) {
        cake__runner_begin_maintenance(runner);
        return end_unit_unsettled(runner);
    }
    const cake_slice_t name = cake__slice_str(HISTORY_RECORD);
    const cake__object_t *record = cake__dataset_find(dataset, CAKE__DATASET_META, name);
    uint8_t bytes[sizeof history];
    const cake_slice_t value = cake__slice(bytes, sizeof bytes);
    cake__store_le(bytes, history, sizeof bytes);
    if (record != NULL && cake__slice_equal(cake__object_string(record), value)) {
        runner->first_version = record->version;
        return true;
    }
    cake__history_jump(runner);
    cake__runner_begin_maintenance(runner);
    cake__raw_put(&runner->context.txn, name, value);
    return needs_settlement(runner) ? end_unit_unsettled(runner) : cake__runner_end_unit(runner) == 0;
}
