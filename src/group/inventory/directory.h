/* directory.h lets a node keep the descriptor of a group across a restart, although it has no replica. The node then
 * reaches the group while the registers have no majority. All functions run on the event loop thread. */
#ifndef CAKE_GROUP_INVENTORY_DIRECTORY_H
#define CAKE_GROUP_INVENTORY_DIRECTORY_H

#include <datacake/group.h>

/* Returns the encoded descriptor, which is empty if the group is NULL or has not been found yet. */
cake_slice_t cake__group_descriptor(const cake_group_t *group);

/* Gives a group that has not been found yet the descriptor that an earlier run of this node has stored. The function
 * ignores a descriptor that is empty, malformed or of another name. Returns 0 or CAKE_ENOMEM. */
int cake__group_remember(cake_group_t *group, cake_slice_t descriptor);

#endif
