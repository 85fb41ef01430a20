/* replica.h: one replica of one keyspace, as the store uses it. A change is decided first, then made durable by the
 * caller, and only then takes effect.
 *
 *      begin ──> stage operations, session messages, drops ──> persist what the change lists ──> commit
 *                                                                         └─ storage failed ──> abort
 *
 * A change sees the set plus what it has staged itself, so a batch of a hundred operations on one key ends as one row.
 * Until commit the set answers as before; abort leaves it as it was. The caller writes rows, C, g and H in one
 * transaction, so memory equals storage after every batch (docs/internals/crdt.md, rule 6).
 *
 * If it is unknown whether a batch became durable (the storage's commit failed half-way), neither commit nor abort is
 * right. Abort, free the set, and load it again from storage under a new actor. A new actor alone is not enough: memory
 * would not know of rows that were put or erased after all, and an older write could replace them.
 *
 * A set has one open change at a time. Nothing here blocks, does I/O or reads a clock: wall_ms is passed in. Functions
 * that return int return 0 or CAKE_ENOMEM, unless they name more. After CAKE_ENOMEM the set is unchanged, and the
 * change can only be aborted. Not thread-safe: one thread, the loop's, owns the set. */
#ifndef CAKE_CRDT_REPLICA_H
#define CAKE_CRDT_REPLICA_H

#include <datacake/orswot.h>

#include "base/deadline.h"
#include "crdt/context.h"

/* ---- loading: before the first change -------------------------------------------------------------------------------
 * Before the first change: load the records found in storage, in any order, then the stored summary, if there is one.
 * The dots of the records are added to C (rule 6).
 *
 * Records are put into the table by load_summary, or by the first change or session: about 0.3 us each, and 80 B of
 * memory until then. load_record: CAKE_EINVAL for an impossible dot. load_summary and the first begin: CAKE_ECORRUPT if
 * two records have the same dot. */
int cake__orswot_load_record(cake_orswot_t *set, const cake_record_t *record);
int cake__orswot_load_summary(cake_orswot_t *set, const cake__summary_t *summary);
void cake__orswot_set_joined(cake_orswot_t *set, bool is_joined);

/* Later local writes are by this actor, from seq 1. Call it at start, and whenever another run may have used the old
 * actor. */
void cake__orswot_take_actor(cake_orswot_t *set, uint64_t actor);

/* ---- reading ----------------------------------------------------------------------------------------------------- */
const cake__summary_t *cake__orswot_summary(const cake_orswot_t *set);
uint64_t cake__orswot_epoch(const cake_orswot_t *set);
/* Works like cake_ranges_new. Unless `bound` is NULL, the ranges have only the records of that context. */
int cake__ranges_new_within(cake_orswot_t *set, uint32_t bits, const cake__context_t *bound, cake_ranges_t **out);
bool cake__orswot_is_joined(const cake_orswot_t *set);
/* The horizon H_z of the sender while a repair runs, else 0. It may end by removing what is not above that. */
cake_hlc_t cake__orswot_floor(const cake_orswot_t *set);
/* As cake_orswot_diff, but only with a context: the records whose dots are not in it. None while the set is being
 * loaded. */
size_t cake__orswot_unseen(const cake_orswot_t *set, const cake__context_t *seen, cake_orswot_cursor_t *cursor,
                           cake_record_t *records, size_t limit);

/* A document has reached its deadline: its record becomes a tombstone, under its own dot and stamp. All replicas do
 * that by themselves, so there is nothing to write or to send. False: the id has another record by now, or it is
 * the clearing's, which stays. */
bool cake__orswot_expire(cake_orswot_t *set, const cake_id_t *id, cake_hlc_t hlc);

/* ---- clearing (clearing.h) --------------------------------------------------------------------------------------- */
/* Versions with lower stamps are gone, whatever their rows say; 0: there was no clearing. */
cake_hlc_t cake__orswot_cleared_below(const cake_orswot_t *set);
/* Buries about `records` of what was cleared. Call it while *has_more, between other things. CAKE_ENOMEM: may be tried
 * again. */
int cake__orswot_bury(cake_orswot_t *set, size_t records, bool *has_more);

/* ---- whose set it is --------------------------------------------------------------------------------------------- */
typedef struct cake__set_owner {
    /* A record is buried so, with the stamp that it has. This must not use the set. */
    void (*buried)(void *arg, const cake_record_t *record);
    /* Whether the tombstone with this tag takes other records with it: no repair drops it on arrival (rule 5). */
    bool (*takes_others)(const void *tag);
    /* Whether such a tombstone could take the document with this tag. */
    bool (*may_be_taken)(const void *tag);
    /* Whether one that the open change knows of takes this version: no repair writes it anew. */
    bool (*is_taken)(const void *arg, const cake_record_t *record, const void *tag);
    /* Whether some of what such tombstones take, up to this stamp, is still live here. Then no repair ends. */
    bool (*is_taking)(const void *arg, cake_hlc_t stamp);
    /* Whether the document with this tag is past its deadline, and may be dropped: no repair writes it anew. */
    bool (*has_expired)(const void *arg, const void *tag);
} cake__set_owner_t;
void cake__orswot_set_owner(cake_orswot_t *set, const cake__set_owner_t *owner, void *arg);
/* A wipe that was dropped may be above the tombstone of such a document, and above what replaces that. So the tombstone
 * tells no more than if nothing were held (rules 2 and 5). */
bool cake__orswot_may_be_taken(const cake_orswot_t *set, const void *tag);
/* Returns whether the owner of the set reports that the document with this tag has expired for good. */
bool cake__orswot_has_expired(const cake_orswot_t *set, const void *tag);

/* ---- changes ----------------------------------------------------------------------------------------------------- */
typedef struct cake__set_change cake__set_change_t;

/* Returns whether the clears up to and including this change have removed the record. */
bool cake__change_clears(const cake__set_change_t *change, const cake_record_t *record);

/* One row to be written. tag is what the caller gave with the operation; it leads back to the key and value. */
typedef struct cake__staged {
    cake_record_t record;
    void *tag;
    bool is_new; /* there is no row of this id yet */
} cake__staged_t;

int cake__change_begin(cake_orswot_t *set, uint64_t wall_ms, cake__set_change_t **out);

/* Rule 1: stamps a write of our own; *out is the finished record. CAKE_EDRIFT: refused, try again later.
 * CAKE_ENOTJOINED: refused by rule 7. CAKE_ETOOBIG: the actor has used up its seqs, take another. After these errors
 * the change can go on. */
int cake__change_write(cake__set_change_t *change, const cake_id_t *id, bool is_tombstone, void *tag,
                       cake_record_t *out);

/* Changes the deadline of the document that is there (extension.h). The caller's value goes on with it; tag NULL: that
 * of the row. Errors as above, and CAKE_ENOTFOUND: there is none; CAKE_EBUSY: a repair may be about to remove it. */
int cake__change_extend(cake__set_change_t *change, const cake_id_t *id, void *tag, cake_record_t *out);

/* Whether a record from elsewhere that stands for this original would replace an extension, or another copy, which
 * seems later: *held. Whether it is, only its row tells. */
bool cake__change_undoes(const cake__set_change_t *change, const cake_record_t *copy, cake__original_t original,
                         cake_record_t *held);
/* Writes that again, as an extension of the copy's version, before the copy is taken. tag: as for cake__change_extend.
 * Errors as cake__change_write: then the copy must not be taken. */
int cake__change_extend_copy(cake__set_change_t *change, const cake_record_t *copy, void *tag);

/* A tombstone in the place of a version with this stamp, which is in the past. A newer record of the id stays.
 * Errors as above. */
int cake__change_delete_as_of(cake__set_change_t *change, const cake_id_t *id, cake_hlc_t version, void *tag,
                              cake_record_t *out);

/* Works like cake__change_delete_as_of, but writes a live record. */
int cake__change_put_as_of(cake__set_change_t *change, const cake_id_t *id, cake_hlc_t version, void *tag,
                           cake_record_t *out);

/* Gives up a record whose row is lost, here and everywhere. Its dot stays in C, so that others no longer wait for it.
 * The record must be there. */
int cake__change_give_up(cake__set_change_t *change, const cake_id_t *id);

/* Whether operation is greater than current in the total order of writes. current may be NULL: there is none. */
bool cake__beats(const cake_record_t *operation, const cake_record_t *current);

/* Returns whether cake__change_receive would acknowledge this write from another replica, outside a sync session. */
bool cake__change_accepts(const cake__set_change_t *change, const cake_record_t *record, const void *tag);

/* Rule 2: a single operation from elsewhere. *verdict says what became of it. Acknowledge the operation if,
 * and only if, its dot is in cake__change_context() afterwards. The only error is CAKE_ENOMEM. */
int cake__change_receive(cake__set_change_t *change, const cake_record_t *record, cake_source_t source, void *tag,
                         cake_verdict_t *verdict);

/* Rule 4, by policy: drops up to max_count stable tombstones, the oldest of each actor first, in bounded time. peers:
 * the context that each known replica has acknowledged; NULL for a replica that was silent for too long and no longer
 * holds anything up. */
typedef struct cake__purge {
    const cake__context_t *const *peers;
    size_t peer_count;
    uint64_t min_age_ms, hole_age_ms;
    size_t max_count;
    /* This optional callback returns true if the caller still needs the stored row of a tombstone. cake__change_purge
     * then leaves that tombstone for a later purge. */
    bool (*is_pinned)(void *arg, const cake_id_t *id);
    void *arg;
    /* No replica has a write that is missing below the highest dots of this context, so those gaps delay no purge. The
     * member may be NULL. */
    const cake__context_t *final_gaps;
} cake__purge_t;
int cake__change_purge(cake__set_change_t *change, const cake__purge_t *policy, size_t *dropped);
/* Rule 4, forced: drops these tombstones. Safe at any time, but may cost repair sessions. Ids without a tombstone are
 * skipped. */
int cake__change_drop(cake__set_change_t *change, const cake_id_t *ids, size_t count);

/* Rule 8 (retired.h): folds the actors of which all peers have acknowledged exactly what C has. Call it now and then,
 * after a restart of any node, or never. O(listed actors * (living + peers)).
 *
 * living: the actors that may still write, including this set's own. One left out by mistake costs repair sessions
 * later, but no write is lost. peers: as in cake__purge_t; a replica whose element is NULL comes back by a repair.
 * *count: how many were folded. */
int cake__change_retire(cake__set_change_t *change, const uint64_t *living, size_t living_count,
                        const cake__context_t *const *peers, size_t peer_count, size_t *count);

/* The record of an id as the change sees it, live or tombstone. *tag is that of a staged record; tag may be NULL. */
bool cake__change_find(const cake__set_change_t *change, const cake_id_t *id, cake_record_t *out, void **tag);

/* What must become durable in one atomic batch before commit: the rows to put (at most one per id), the rows to erase,
 * and the new {C, g, H}, if is_dirty. */
const cake__staged_t *cake__change_puts(const cake__set_change_t *change, size_t *count);
const cake_id_t *cake__change_erases(const cake__set_change_t *change, size_t *count);
const cake__summary_t *cake__change_summary(const cake__set_change_t *change);
bool cake__change_is_dirty(const cake__set_change_t *change); /* something would change */
bool cake__change_joins(const cake__set_change_t *change);    /* commit makes the set joined (rule 7) */
const cake__context_t *cake__change_context(const cake__set_change_t *change);

/* The records that the change writes anew by rule 5. Each is also among the puts, unless something newer took its
 * place. Valid until the change ends. Where `made` is a tombstone, `old` was deleted again, and nothing is put. */
typedef struct cake__reissue {
    cake_record_t old, made;
    bool dot_was_seen, came_from_sender;
} cake__reissue_t;
const cake__reissue_t *cake__change_reissues(const cake__set_change_t *change, size_t *count);

void cake__change_commit(cake__set_change_t *change); /* cannot fail, all memory is there; frees the change */
/* Also aborts the sessions that staged something in the change. Frees the change. NULL is fine. */
void cake__change_abort(cake__set_change_t *change);
int cake__change_end(cake__set_change_t *change, int err); /* err 0: commits; else aborts. Returns err */
/* Aborts a change whose batch the storage has refused, and may have all the same: it turns up after a restart if no
 * later batch succeeds (storage.h). Its dots are not used again. The next write of our own takes them into C, because
 * no write will ever have them once that one is durable. So they must not have left this process: else take another
 * actor (cake__orswot_take_actor). */
void cake__change_refuse(cake__set_change_t *change);
/* Whether this change takes dots of refused ones into C. Its writes must not leave the process before it is durable:
 * who had them without its C would have a hole for ever if this change were refused as well. */
bool cake__change_has_refused(const cake__set_change_t *change);

/* ---- the stability bookkeeping ----------------------------------------------------------------------------------- */
/* The hlc of the oldest tombstone, which tells when a purge is worth trying; 0: there is none. */
cake_hlc_t cake__orswot_oldest_tombstone(const cake_orswot_t *set);
/* Returns whether an actor with tombstones has a gap that is not final (cake__purge_t.final_gaps). */
bool cake__orswot_has_open_gaps(const cake_orswot_t *set, const cake__context_t *final_gaps);
/* Whether g counts one as dropped that is still there. */
bool cake__orswot_has_old_tombstones(cake_orswot_t *set);

#endif
