/* clones.c decides which copies the log stores as the effect COPY, instead of storing their contents.
 *
 * A group estimates three costs from the size of its log: the disk space of the next snapshot, the time of a replay,
 * and the time that a follower needs for an entry. A *clone* adds to all three, but not to the log. The clones between
 * two snapshots therefore have an allowance. Further copies are logged in full, which brings the next snapshot closer.
 * The leader also marks each entry with a clone for the followers' workers. */
#include "resp/modes/consistent/leader/runner.h"

#define BASE_BYTES     (64u << 20) /* The allowance is this size plus a multiple of the dataset's size. */
#define DATASET_FACTOR 4u          /* Cloning a dataset this often takes less time than loading its snapshot. */
#define ROOM_SHARE     8u          /* The clones use at most this fraction of the room on the disk. */

/* A transaction that is prepared for a two-phase commit never uses the effect COPY. Snapshots store the pending effects
 * of such transactions, and version 0.4.0 must be able to apply them. */
static bool may_clone(const cake__runner_t *runner)
{
    return runner->has_copy_effect &&
           (runner->direct.guard == NULL || runner->shard_state.invocation.envelope.verb != CAKE__VERB_PREPARE);
}

/* A small value is cheaper to log than to hand to a worker. A huge one has to meet the limit of the effects. */
void cake__runner_allow_clones(cake__runner_t *runner)
{
    cake__direct_t *direct = &runner->direct;
    direct->clone_min_bytes = runner->loop_budget;
    direct->clone_max_bytes = may_clone(runner) ? runner->clone_bytes : 0;
    direct->clone_max_bytes -= cake__min_u64(direct->clone_max_bytes, direct->dataset->cloned_bytes);
    direct->clone_max_bytes = cake__min_u64(direct->clone_max_bytes, CAKE__EFFECTS_MAX / 2);
}

void cake__runner_measure_clones(cake__runner_t *runner)
{
    const cake__dataset_t *dataset = runner->direct.dataset;
    runner->earlier_cloned_bytes = dataset->cloned_bytes;
    runner->clone_bytes =
        cake__min_u64(BASE_BYTES + DATASET_FACTOR * cake__dataset_bytes(dataset), runner->room_bytes / ROOM_SHARE);
}
