/* versions.h: the versions of a program's state machine, which keep new code from reinterpreting old commands.
 *
 * Each node announces the version of its state machines. The leader stamps each entry with the lowest version among the
 * members. Like its time, the version of a group never decreases, so every replica applies a command with the highest
 * stamp so far. A state machine that does not implement that version stops before the command changes anything.
 *
 *      nodes 1, 2, 3 implement     stamp   effect
 *      1      1      1             1       All replicas apply the command with version 1.
 *      1-2    1      1             1       Node 1 applies the command with version 1 too.
 *      2      1      1             1       Node 1 stops, and does not lead.
 *      1-2    1-2    1-2           2       The group has version 2 from this command on.
 *
 * Safety does not depend on the announcements: a stale one can stop a replica, but cannot change a result.
 *
 * A state machine without a version has version 1, whose announcements, entries and snapshots are those of Datacake
 * 0.3.0. That release stops a replica at any other entry (serve.c) or snapshot (machine.c). */
#ifndef CAKE_GROUP_VERSIONS_H
#define CAKE_GROUP_VERSIONS_H

#include "group/replica.h"

#define CAKE__VERSION_TAG_BYTES      22u /* The announcement of one version has at most this size. */
#define CAKE__VERSION_MISMATCH_BYTES 256u

/* Fills in the defaults. Returns false if the versions are invalid. */
bool cake__versions_complete(cake_machine_t *kind);
/* Appends the version of the kind to an announcement that ends with the name of that kind. */
void cake__versions_announce(const cake_machine_t *kind, cake__buf_t *kinds);
/* Returns whether the replica, as a leader, would have to raise the version beyond that of a member that is up. */
bool cake__versions_is_ahead(const cake__group_replica_t *replica);
/* Returns the stamp for the leader's next entry, or 0 if the leader must not append commands now. */
uint64_t cake__versions_stamp(const cake__group_replica_t *replica);
/* Returns whether a version has stopped the replica. If so, `out` says what to do. */
bool cake__versions_explain(const cake__group_replica_t *replica, char out[CAKE__VERSION_MISMATCH_BYTES]);
/* Makes a leader send its snapshot to a new member instead of the entries of an earlier version. */
void cake__versions_advance(cake__group_replica_t *replica);

#endif
