/* stamps: which timestamps this node takes from others, and when it may give its own.
 *
 * A stamp further ahead of the time of day than max_drift_ms comes from a clock that runs ahead now, or from one that
 * did when the document was written. The first is refused, or one wrong clock would carry all others away. The second
 * is history: its writes are there, and what is written next has to be above them.
 *
 *   a node leads      its last stamp is that far ahead of its own time of day, which thus makes no such stamps. Each of
 *                     its messages says so (wire.c)
 *   from who leads    every stamp is taken. Then this node leads, too, and all go on counting from there
 *   from who doesn't  a stamp that is too far ahead is refused
 *
 * Peers tell once in a while what they hold stamps against. So a node knows before it writes who would refuse that. If
 * it would itself refuse what most replicas write, its time of day is behind. After a start that goes for what any of
 * them writes, until most have agreed with it. Who leads and still refuses a stamp may be behind, too, unless most
 * replicas lead: then the stamp that was refused is the one that is wrong. Until its time of day is right, this node
 * gives no stamps: its writes would lose to older ones.
 *
 * All that goes by what was told before, and spares writes that are in vain. What a level promises does not rest on it:
 * each message that acknowledges a write tells the sender's last stamp, and does not count if that outruns the write's,
 * unless half of the replicas say otherwise. None counts if this node's own does (write.c). */
#ifndef CAKE_STORE_STAMPS_H
#define CAKE_STORE_STAMPS_H

#include <datacake/store.h>

#include "store/store.h"

bool cake__stamps_lead(const cake_store_t *store);
/* What stamps are held against: the time of day, or the last stamp if this node leads. */
uint64_t cake__stamps_wall_ms(const cake_store_t *store);
/* False: refused, CAKE_EDRIFT. Otherwise later stamps of this node are above it. Loop thread. */
bool cake__stamps_take(cake_store_t *store, bool sender_leads, cake_hlc_t stamp);
/* Whether this node may give stamps. Loop thread. */
bool cake__stamps_are_right(const cake_store_t *store);

typedef struct cake__peer cake__peer_t;

/* The peer has answered, to a question of sent_ns, that it holds stamps against wall_ms, and that its time of day is
 * day_ms. True: from now on this node's time of day seems to be behind. What the others have told may be out of date,
 * so they are to be asked. */
bool cake__stamps_told(cake__peer_t *peer, uint64_t sent_ns, uint64_t wall_ms, uint64_t day_ms);
/* Whether the peer refuses what this node writes now, whose time of day is ahead. */
bool cake__stamps_are_refused(const cake__peer_t *peer);
/* The other way round. */
bool cake__stamps_refuse(const cake__peer_t *peer);
/* Returns whether the peer's clock is close enough to exchange writes with a majority of the live replicas. That count
 * includes this node and the peer. */
bool cake__peer_clock_is_common(const cake__peer_t *peer);
/* Whether newest is too far ahead of a stamp that was given at stamped_ns, with all the time that has passed since. */
bool cake__stamps_outrun(const cake_store_t *store, cake_hlc_t newest, cake_hlc_t stamp, uint64_t stamped_ns);
/* Whether stamps_are_right can tell, for a write at this level: most replicas have told their time of day in this run,
 * or all that may be there. A level that a minority can reach is not held up by replicas that may be dead, or have no
 * store, unless somebody is ahead: then it takes them all to say whose time is wrong. */
bool cake__stamps_are_known(const cake_store_t *store, cake_consistency_t level);
/* Whether the peer is to be asked soon: it has not told yet, or this node's time of day seems to be behind. */
bool cake__stamps_wait_for(const cake__peer_t *peer);
/* Returns whether this node's wall clock, and those of more than half of the replicas, have reached this Unix time. */
bool cake__majority_has_reached(const cake_store_t *store, uint64_t unix_ms);
/* Returns how far the slowest wall clock of a replica is behind this node's, but at most the maximum clock drift. */
uint64_t cake__slowest_clock_lag_ms(const cake_store_t *store);
/* Works like cake_store_clock_offset. Returns false if the offset is unknown. */
bool cake__peer_clock_offset(const cake__peer_t *peer, int64_t *offset_ms, uint64_t *error_ms);

#endif
