/* history.c keeps the versions of a dataset from repeating after the group has been rescued, or deleted and created
 * again. Clients may still hold versions of the lost commands, in a WATCH or in a conditional request.
 *
 * The first unit of such a *history* stores its number in a record, and jumps to a version that no lost command has
 * had. The surviving replica cannot know those versions, so the jump leads to the wall clock time in microseconds. The
 * version of the record is thus the first version of the history. */
#include "resp/modes/consistent/runner.h"

#define HISTORY_RECORD "history"
#define JUMP_MIN       (UINT64_C(1) << 32) /* The version jumps at least this far, even if the clock is behind. */

bool cake__history_enter(cake__runner_t *runner, uint64_t history)
{
    const cake__dataset_t *dataset = runner->direct.dataset;
    const cake_slice_t name = cake__slice_str(HISTORY_RECORD);
    const cake__object_t *record = cake__dataset_find(dataset, CAKE__DATASET_META, name);
    uint8_t bytes[sizeof history];
    const cake_slice_t value = cake__slice(bytes, sizeof bytes);
    cake__store_le(bytes, history, sizeof bytes);
    if (record != NULL && cake__slice_equal(cake__object_string(record), value)) {
        runner->first_version = record->version;
        return true;
    }
    runner->first_version =
        cake__max_u64(dataset->version + JUMP_MIN, cake__min_u64(runner->wall_ms * 1000, CAKE__VERSION_MAX / 2));
    cake__runner_begin_upkeep(runner);
    cake__raw_put(&runner->context.txn, name, value);
    return cake__runner_end_unit(runner) == 0;
}
