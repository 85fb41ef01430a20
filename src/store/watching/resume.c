/* resume.c writes the position of a watch, and decides whether a watch that resumes from it has missed a delete. */
#include "crdt/clearing.h"
#include "store/documents/keyspace.h"
#include "store/watching/from_watch.h"
#include "store/watching/position.h"

#define UNSEEN_MAX 8192u /* A fingerprint is not compared after this many further writes. */

/* Even, and another one after each loss. */
static uint64_t losses_tag(const cake__held_t *keyspace)
{
    return cake__mix64(keyspace->store->actor ^ cake__mix64(keyspace->losses)) & ~UINT64_C(1);
}

/* A keyspace drop hides documents before it has removed them from the fingerprint. */
static uint64_t live_fingerprint(const cake__held_t *keyspace)
{
    return cake__orswot_cleared_below(keyspace->set) != 0 ? 0 : cake_orswot_fingerprint(keyspace->set) + 1;
}

uint64_t cake__from_watch_fingerprint(const cake__from_watch_t *watch)
{
    cake__held_t *keyspace = watch->keyspace;
    CAKE_ASSERT(!watch->is_telling);
    const bool has_told_all = watch->state == CAKE__WATCH_LIVE && cake__list_is_empty(&keyspace->key_reads);
    return has_told_all && keyspace->has_deadlines ? live_fingerprint(keyspace) : 0;
}

/* Returns whether the reader has exactly the live documents of this copy, apart from the writes that it has not seen.
 * Any document of the reader that has expired, or was deleted or replaced, makes the fingerprints differ. */
static bool has_same_documents(const cake__from_watch_t *watch)
{
    uint64_t fingerprint = live_fingerprint(watch->keyspace);
    cake_orswot_cursor_t cursor = {{0}};
    cake_record_t record;
    if (watch->fingerprint == 0 || fingerprint == 0 || watch->round.has_target)
        return false;
    for (unsigned i = 0; i < UNSEEN_MAX; i++) {
        if (cake__orswot_unseen(watch->keyspace->set, &watch->round.seen, &cursor, &record, 1) == 0)
            return fingerprint == watch->fingerprint;
        fingerprint -= record.is_tombstone ? 0 : cake__fingerprint_of(cake__id_pair(&record.id), record.dot);
    }
    return false;
}

/* An odd tag means that G of the target does not show what has been dropped since. */
bool cake__from_watch_has_missed(const cake__from_watch_t *watch)
{
    const cake__summary_t *now = cake__orswot_summary(watch->keyspace->set);
    if (cake__round_knows_nothing(&watch->round) || (watch->tag & ~UINT64_C(1)) == losses_tag(watch->keyspace))
        return false;
    if (watch->keyspace->has_deadlines || watch->has_deadlines)
        return !has_same_documents(watch);
    bool has_dropped = watch->dropped_hash != 0
                           ? watch->dropped_hash != cake__dropped_hash(now)
                           : watch->round.has_target && cake__has_dropped_since(now, &watch->round.target);
    bool may_have = !watch->round.has_target || (watch->tag & 1) != 0 || has_dropped;
    return may_have && !cake__dropped_is_covered(&now->context, &now->dropped, &watch->round.seen);
}

/* Returns whether the current commit or round has been reported completely. */
static bool is_told(const cake__from_watch_t *watch)
{
    bool is_whole =
        watch->state == CAKE__WATCH_LIVE || (watch->round.is_gathered && !watch->round.is_cut && !watch->is_lost);
    return is_whole && watch->round.at == watch->round.count && !watch->round.has_later_dots;
}

/* A round that has been reported completely counts as seen. A reader that reconnects therefore misses nothing, even if
 * tombstones of that round have been dropped. */
void cake__from_watch_position(const cake__from_watch_t *watch, cake__buf_t *out)
{
    const cake__held_t *keyspace = watch->keyspace;
    const cake__summary_t *round = watch->round.has_target ? &watch->round.target : NULL;
    cake__read_position_t position = {.seen = watch->state == CAKE__WATCH_LIVE ? *cake__keyspace_context(keyspace)
                                                                               : watch->round.seen}; /* borrowed */
    position.is_anew = watch->is_lost; /* the reader leaves before it hears of that */
    if (watch->state <= CAKE__WATCH_RESUMED && !watch->is_lost) {
        cake__put_bytes(out, watch->given.data, watch->given.len);
        return;
    }
    if (watch->state == CAKE__WATCH_BEHIND && round == NULL && watch->round.told.hlc != 0)
        return;
    if (watch->tells_commit)
        round = cake__change_summary(keyspace->change);
    bool has_untold = watch->expired.len > 0 || watch->is_next;
    position.tag = losses_tag(keyspace) ^ (has_untold ? 2 : 0);
    if (round != NULL && is_told(watch)) {
        position.seen = round->context;
    } else if (round != NULL) {
        position.has_target = true;
        position.target = *round;
        position.told = watch->round.told;
        position.dropped_hash = watch->dropped_hash;
        position.tag |= watch->round.has_old_tombstones;
    }
    cake__position_put(keyspace, &position, watch->last, out);
}
