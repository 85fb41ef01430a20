/* mark.c decides whether a watch has reported all that its copy had at one moment.
 *
 * Reaching the causal context of that moment is not enough, for two reasons:
 *
 * - A round omits a document that is overwritten before it has been read, and leaves it to the next round. Until then,
 *   the reader may lack a document that has existed all the time. Only a round without such gaps counts.
 * - A keyspace drop or a collection tombstone is one write, but its deletes are found and reported later. */
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/watching/from_watch.h"

#define PLAIN_ROUNDS 2u /* A mark waits for this many rounds that keep the order of the timestamps. */

void cake__from_watch_mark(cake__from_watch_t *watch)
{
    watch->mark.sweeps = watch->keyspace->sweeps_begun;
    watch->mark.round = 0;
}

static bool is_finding_deletes(const cake__from_watch_t *watch)
{
    const cake__held_t *keyspace = watch->keyspace;
    return keyspace->sweeps_ended < watch->mark.sweeps || cake__list_is_linked(&keyspace->clearing_link) ||
           cake__expiry_is_reading_deleted_key(keyspace, watch->mark.sweeps);
}

/* A round begins only after the queued deletes have been reported. */
bool cake__from_watch_has_passed_mark(cake__from_watch_t *watch)
{
    CAKE_ASSERT(!watch->is_telling);
    if (watch->mark.round == 0 && !is_finding_deletes(watch))
        watch->mark.round = watch->round_count + 1;
    return watch->mark.round != 0 && !watch->is_lost &&
           (watch->state == CAKE__WATCH_LIVE || watch->complete_round >= watch->mark.round);
}

/* Under steady writes to one key, every round would have a gap, and the watch would never pass its mark. */
bool cake__from_watch_must_close_gaps(const cake__from_watch_t *watch)
{
    return watch->complete_round < watch->mark.round && watch->round_count >= watch->mark.round + PLAIN_ROUNDS;
}
