/* Removes the shares that a counter no longer needs, so that its cost depends on its writers and not on its history.
 *
 * Both steps use only shares that are causally stable: every replica has them, and every concurrent write has arrived.
 * The absence of a share has to be stable too (has_unstable_delete).
 *
 * Deleting. A reset is needed only while a writer may still send a share that ignores it. Every later version of a
 * share absorbs the reset (cake__share_rebase), so a stable share can be deleted if the counter reads the same without
 * it.
 *
 * Folding. Each restart, and each handle that is closed, leaves a share behind. The node that wrote such shares adds
 * them all to one of them, and keeps that share's change number. A concurrent reset on another node has seen this
 * number, because the share was stable. The reset therefore deletes the folded share completely, just as it would have
 * deleted the separate ones. */
#include "hlc/classes.h"
#include "types/engine/counter.h"
#include "types/engine/elements.h"
#include "types/engine/reclaimer.h"

static bool is_stable(const cake__share_t *share, const cake__compaction_t *compaction)
{
    return share->written != CAKE__PENDING && cake__context_contains(compaction->stable, share->dot);
}

static cake__share_t *take_out(cake__shares_t *shares, size_t at)
{
    cake__share_t *share = shares->items[at];
    memmove(&shares->items[at], &shares->items[at + 1], (--shares->count - at) * sizeof(void *));
    return share;
}

/* ---- deleting -----------------------------------------------------------------------------------------------------*/

/* Shares that a keyspace drop has deleted stay in the store if they were written after the drop. */
static void delete_dropped(cake__counter_t *counter)
{
    const cake__parts_t *parts = counter->parts;
    for (size_t i = counter->shares.count; i-- > 0;) {
        const cake__share_t *share = counter->shares.items[i];
        if (!cake__share_is_dropped(share, &parts->final))
            continue;
        if (share->since < parts->txn->cleared_below && share->written >= parts->final.written)
            cake__counter_delete_share(counter, share);
        cake__free(parts->txn->alloc, take_out(&counter->shares, i));
    }
}

/* An idle share adds nothing to the value. */
static bool is_idle(const cake__shares_t *shares, const cake__share_t *share)
{
    bool is_overwritten = !cake__share_has_setting(share);
    for (size_t i = 0; i < shares->count && !is_overwritten; i++)
        is_overwritten = shares->items[i]->is_set && shares->items[i]->since > share->since;
    return is_overwritten && !cake__share_has_remainder(share);
}

static bool has_seen(const cake__share_t *share, const cake__part_t *part)
{
    for (uint32_t i = 0; i < share->seen_count; i++) {
        if (share->seen[i].run == part->run)
            return share->seen[i].writes >= part->writes;
    }
    return false;
}

/* Returns whether another share has the same seen entry and is sure to stay. Two nodes compact concurrently, and each
 * could delete one of two equal resets in reliance on the other. An idle share therefore counts only if its run is
 * lower. */
static bool is_entry_covered(const cake__shares_t *shares, const cake__share_t *holder, const cake__part_t *entry,
                             const cake__compaction_t *compaction)
{
    cake__share_t **subject = cake__shares_find(shares, entry->run);
    if (subject == NULL || *subject == holder || (is_stable(*subject, compaction) && has_seen(*subject, entry)))
        return true;
    for (size_t i = 0; i < shares->count; i++) {
        const cake__share_t *other = shares->items[i];
        if (other != holder && has_seen(other, entry) && is_stable(other, compaction) &&
            (other->part.run < holder->part.run || !is_idle(shares, other)))
            return true;
    }
    return false;
}

/* Suppose that node 1 has folded share B into share A, and that node 2 has the new A. If node 2 deleted B now, node 3
 * could receive that delete before the new A, and would lack the increments of B. */
static bool is_in_unstable_fold(const cake__shares_t *shares, const cake__share_t *share,
                                const cake__compaction_t *compaction)
{
    bool is_seen = false;
    for (size_t i = 0; i < shares->count; i++) {
        const cake__share_t *other = shares->items[i];
        if (!has_seen(other, &share->part))
            continue;
        if (is_stable(other, compaction))
            return false;
        is_seen |= cake__share_has_remainder(other);
    }
    return is_seen;
}

static bool is_redundant(const cake__shares_t *shares, const cake__share_t *share, const cake__compaction_t *compaction)
{
    bool is_needed =
        !is_stable(share, compaction) || !is_idle(shares, share) || cake__share_hides_setting(shares, share);
    is_needed = is_needed || is_in_unstable_fold(shares, share, compaction);
    for (uint32_t i = 0; i < share->seen_count && !is_needed; i++)
        is_needed = !is_entry_covered(shares, share, &share->seen[i], compaction);
    return !is_needed;
}

/* A deleted share may have been the only reason for keeping a reset, so the passes repeat. The deletes are written in
 * this order, so a replica that has received only some of them never shows a deleted increment. The collection
 * tombstone and the lease are left out of the decision, because they will be purged. */
static void delete_redundant(cake__counter_t *counter, const cake__compaction_t *compaction)
{
    cake__shares_t *shares = &counter->shares;
    int64_t value;
    for (size_t before = SIZE_MAX; shares->count < before;) {
        before = shares->count;
        (void)cake__shares_value(shares, &(cake__cutoff_t){0}, &value);
        for (size_t i = shares->count; i-- > 0;) {
            if (!is_redundant(shares, shares->items[i], compaction))
                continue;
            cake__counter_delete_share(counter, shares->items[i]);
            cake__free(counter->parts->txn->alloc, take_out(shares, i));
        }
    }
}

/* ---- folding ------------------------------------------------------------------------------------------------------*/

static bool is_writer_alive(uint64_t run, const cake__compaction_t *compaction)
{
    cake__reader_t writers = cake__reader(compaction->writers.data, compaction->writers.len);
    while (cake__reader_left(&writers) >= sizeof(uint32_t)) {
        if (cake__get_u32(&writers) == cake__writer_of_run(run))
            return true;
    }
    return false;
}

/* Returns whether this node has written the share for a run that has ended. A repair copies records under other
 * actors. */
static bool is_left_behind(const cake__counter_t *counter, const cake__share_t *share,
                           const cake__compaction_t *compaction)
{
    return (share->dot.actor - counter->parts->txn->store->actor) % CAKE__STAMP_CLASSES == 0 &&
           !cake__is_reissuer(share->dot.actor) && share->written == share->version &&
           share->written != CAKE__PENDING && !is_writer_alive(share->part.run, compaction);
}

static bool is_foldable(const cake__counter_t *counter, const cake__share_t *share,
                        const cake__compaction_t *compaction)
{
    return is_left_behind(counter, share, compaction) && is_stable(share, compaction) &&
           cake__share_has_remainder(share);
}

/* The share with the latest setting receives the others, whose settings it has overwritten. */
static cake__share_t *choose_target(const cake__counter_t *counter, const cake__compaction_t *compaction)
{
    cake__share_t *target = NULL;
    for (size_t i = 0; i < counter->shares.count; i++) {
        cake__share_t *share = counter->shares.items[i];
        if (is_foldable(counter, share, compaction) &&
            (target == NULL || (share->is_set && (!target->is_set || share->since >= target->since))))
            target = share;
    }
    return target;
}

/* An entry for a run without a share is dropped, because every replica has the delete of that share. A collection
 * tombstone leaves no such delete, so the entries stay next to one. */
static void keep_seen(const cake__counter_t *counter, const cake__share_t *share, cake__buf_t *seen)
{
    const bool is_cleared = counter->parts->final.written > counter->parts->txn->cleared_below;
    for (uint32_t i = 0; i < share->seen_count; i++) {
        if (is_cleared || cake__shares_find(&counter->shares, share->seen[i].run) != NULL)
            cake__put_bytes(seen, &share->seen[i], sizeof share->seen[i]);
    }
}

/* Returns whether the target was rewritten. The new version has seen the folded shares, so nothing is counted twice on
 * a replica that still has them. The next compaction deletes them, and the one after that drops the entries. */
static bool fold(cake__counter_t *counter, cake__share_t *target, const cake__compaction_t *compaction)
{
    cake__txn_t *txn = counter->parts->txn;
    int64_t remainder = (int64_t)(target->part.sum - target->taken.sum), sum;
    cake__share_t *folded = NULL;
    cake__buf_t seen;
    bool has_folded = false;
    cake__buf_init(&seen, txn->alloc);
    cake__share_rebase(target, &counter->shares, &counter->parts->final);
    keep_seen(counter, target, &seen);
    for (size_t i = 0; i < counter->shares.count; i++) {
        const cake__share_t *share = counter->shares.items[i];
        if (share == target || !is_foldable(counter, share, compaction) ||
            __builtin_add_overflow(remainder, (int64_t)(share->part.sum - share->taken.sum), &sum))
            continue;
        remainder = sum;
        has_folded = true;
        keep_seen(counter, share, &seen);
        cake__put_bytes(&seen, &share->part, sizeof share->part);
    }
    const size_t count = seen.len / sizeof(cake__part_t);
    target->part.sum = target->taken.sum + (uint64_t)remainder;
    cake__txn_fail(txn, seen.err);
    if (txn->err == 0 && count > 0 && (has_folded || count < target->seen_count))
        cake__txn_fail(txn, cake__share_make(txn->alloc, target, (void *)seen.data, count, &folded));
    if (folded != NULL) {
        cake__counter_put_share(counter, folded);
        cake__parts_cover_write(counter->parts);
    }
    cake__free(txn->alloc, folded);
    cake__buf_free(&seen);
    return folded != NULL;
}

/* ---- the job ------------------------------------------------------------------------------------------------------*/

static bool has_unstable_garbage(const cake__counter_t *counter, const cake__compaction_t *compaction)
{
    for (size_t i = 0; i < counter->shares.count; i++) {
        const cake__share_t *share = counter->shares.items[i];
        if (!is_stable(share, compaction) &&
            (is_idle(&counter->shares, share) || is_left_behind(counter, share, compaction)))
            return true;
    }
    return false;
}

/* Returns whether the counter is a deleted string whose TTL is left (cake__counter_delete_with_ttl). */
static bool has_orphaned_ttl(const cake__counter_t *counter, cake_slice_t key)
{
    const cake__parts_t *parts = counter->parts;
    cake__string_t string = {0};
    if (parts->kind != CAKE__KEY_STRING || parts->expires_ms == 0 || counter->has_value)
        return false;
    cake__string_get_for_counter(parts->txn, key, &string);
    return !string.has_document;
}

static bool is_lease_stable(const cake__parts_t *parts, const cake__compaction_t *compaction)
{
    return parts->lease_record.version != CAKE__PENDING && parts->lease_record.hlc != CAKE__PENDING &&
           cake__context_contains(compaction->stable, parts->lease_record.dot);
}

/* Removes the TTL of an empty collection. A stable mark shows that every write which saw the collection before it was
 * emptied has arrived. If concurrent deletes have emptied the collection, or a TTL change has replaced the mark, the
 * mark is written first. Returns whether the job has to wait for another barrier. */
static bool compact_collection(cake__parts_t *parts, const cake__compaction_t *compaction)
{
    if (parts->expires_ms == 0)
        return false;
    const bool is_empty = !cake__elements_exist(parts), is_marked = cake__lease_is_emptied(&parts->lease);
    if (!is_empty && !is_marked)
        return false;
    if (!is_lease_stable(parts, compaction))
        return true;
    if (is_empty && is_marked)
        cake__parts_forget_expiry(parts);
    else
        cake__parts_mark_emptied(parts, is_empty);
    return is_empty && !is_marked;
}

static bool are_shares_stable(const cake__counter_t *counter, const cake__compaction_t *compaction)
{
    bool is_all_stable = true;
    for (size_t i = 0; i < counter->shares.count; i++)
        is_all_stable &= is_stable(counter->shares.items[i], compaction);
    return is_all_stable;
}

/* Returns the expiry time of a string's document if the increments lack it (conflicts.c), and otherwise 0. */
static uint64_t find_missing_expiry(const cake__counter_t *counter, cake_slice_t key)
{
    const cake__parts_t *parts = counter->parts;
    cake__string_t string = {0};
    if (parts->kind != CAKE__KEY_STRING || parts->expires_ms != 0 || !counter->has_value)
        return 0;
    cake__string_get_for_counter(parts->txn, key, &string);
    return string.has_document ? string.document.expires_ms : 0;
}

/* Returns whether a seen entry names a share that is deleted here, but perhaps not on every replica. Suppose that node
 * 1 has folded share B into share A, and that node 3 deletes B. If node 1 dropped the entry for B as soon as it had
 * that delete, node 2 could receive the new A while it still has B, and would count the increments of B twice. */
static bool has_unstable_delete(const cake__counter_t *counter, const cake__compaction_t *compaction)
{
    for (size_t i = 0; i < counter->shares.count; i++) {
        const cake__share_t *share = counter->shares.items[i];
        for (const cake__part_t *entry = share->seen; entry < share->seen + share->seen_count; entry++) {
            cake_dot_t dot;
            if (cake__shares_find(&counter->shares, entry->run) == NULL &&
                cake__counter_get_last_dot(counter, entry->run, &dot) &&
                !cake__context_contains(compaction->stable, dot))
                return true;
        }
    }
    return false;
}

static bool compact_shares(cake__counter_t *counter, const cake__compaction_t *compaction)
{
    delete_dropped(counter);
    if (has_unstable_delete(counter, compaction))
        return true;
    const size_t count = counter->shares.count;
    delete_redundant(counter, compaction);
    bool has_more = has_unstable_garbage(counter, compaction);
    cake__share_t *target =
        compaction->may_fold && !cake__parts_need_renewal(counter->parts) ? choose_target(counter, compaction) : NULL;
    if (target != NULL)
        has_more |= counter->shares.count < count || fold(counter, target, compaction);
    return has_more;
}

bool cake__compact(cake__txn_t *txn, cake_slice_t prefix, const cake__compaction_t *compaction)
{
    cake__record_key_t record = {.len = prefix.len};
    cake__owner_t owner;
    cake__parts_t parts;
    cake__counter_t counter;
    memcpy(record.data, prefix.data, prefix.len);
    if (!cake__owner_of(prefix, &owner) || !cake__parts_are_left(txn, owner.kind, owner.key, &parts))
        return false;
    if (parts.is_expired) /* The expiry will not delete a reset that was written after the expiry time. */
        return true;
    if (owner.kind != CAKE__KEY_STRING && owner.rest.len == 0)
        return compact_collection(&parts, compaction);
    cake__counter_open(&counter, &parts, &record);
    const bool is_orphaned = has_orphaned_ttl(&counter, owner.key);
    const uint64_t missing_ms = find_missing_expiry(&counter, owner.key);
    const bool must_wait = (is_orphaned && !is_lease_stable(&parts, compaction)) ||
                           ((is_orphaned || missing_ms != 0) && !are_shares_stable(&counter, compaction));
    if (is_orphaned && !must_wait)
        cake__parts_forget_expiry(&parts);
    else if (missing_ms != 0 && !must_wait)
        cake__parts_copy_expiry(&parts, missing_ms);
    const bool has_more = must_wait || compact_shares(&counter, compaction);
    cake__counter_free(&counter);
    return has_more;
}
