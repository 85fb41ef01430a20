/* lineage.h keeps a node from merging a copy of a shard that has since started again empty.
 *
 * A load and a confirmed loss each start a new *lineage*, at a moment when no live node has a copy. The causal context
 * starts empty too, so every write in an older copy would look new, even a deleted one. A node that has a copy when it
 * learns of a lineage therefore marks that copy as *outdated*, and stores the mark in one batch with the plan. The node
 * is no member of the shard until that batch is on its disk, and until the copy and its mark are gone.
 *
 * After a load, the node erases the copy. After a loss, the copy may have the only instances of the lost documents, so
 * it is *set aside* until an operator merges it.
 *
 *     meta "outdated"   the name of each shard with an outdated copy, as a string
 */
#ifndef CAKE_STORE_LINEAGE_H
#define CAKE_STORE_LINEAGE_H

#include "store/sharding/shards.h"

#define CAKE__OUTDATED_META "outdated"

/* Returns whether the local copy may take part in the lineage of the layout. */
bool cake__shard_has_lineage(const cake__store_shard_t *shard);

bool cake__shard_is_set_aside(const cake__store_shard_t *shard);

/* Marks the local copy if the next layout makes it outdated. */
void cake__lineage_follow(cake__store_shard_t *shard, const cake__layout_t *next);

/* Notes the outdated copies that have been erased. Returns whether the disk has a mark that must be removed. */
bool cake__lineages_need_storing(cake_store_t *store);

/* These two functions enclose a write of the plan. The first one appends the value of the meta. */
void cake__lineages_encode(cake_store_t *store, cake__buf_t *out);
void cake__lineages_stored(cake_store_t *store, int err);

/* Reads the marks after the stored plan has been taken. The function blocks, and returns 0 or an error. */
int cake__lineages_load(cake_store_t *store);

#endif
