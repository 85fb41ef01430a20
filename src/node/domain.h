/* domain.h defines the failure domains of a node, and the one rule by which all replicas and voters are spread.
 *
 * Two nodes *overlap* if one failure can stop both. Every placement adds the node that has the least overlap with the
 * nodes that are chosen already. A shared machine outweighs any number of shared data centers. */
#ifndef CAKE_NODE_DOMAIN_H
#define CAKE_NODE_DOMAIN_H

#include "node/node.h"

#define CAKE__SAME_DATA_CENTER 1u
#define CAKE__SAME_MACHINE     64u /* No set of replicas has this many members. */

/* The members are hashes of names. */
typedef struct cake__domain {
    uint64_t data_center;
    uint64_t machine; /* This is 0 if the node has named no machine. */
} cake__domain_t;

/* Host names may repeat across data centers. A node without a named machine counts as a machine of its own. */
static inline unsigned cake__domain_overlap(cake__domain_t a, cake__domain_t b)
{
    if (a.data_center != b.data_center)
        return 0;
    return a.machine != 0 && a.machine == b.machine ? CAKE__SAME_MACHINE : CAKE__SAME_DATA_CENTER;
}

/* Returns the position of the member whose replacement by the spare node lowers the overlap most, or -1 if no
 * replacement is certain to lower it. Of equally good members, the last one is replaced. The function is pure.
 *
 * For example, the members are on the machines a, a and b. A spare node on c replaces the second member, and a spare
 * node on b replaces none. */
int cake__domain_find_replaced(const cake__domain_t *members, size_t count, cake__domain_t spare);

/* Returns the domains that a member, or this node, publishes in its present run. The function runs on the event loop
 * thread. */
cake__domain_t cake__node_domain(const cake_node_t *node, uint16_t node_id);

/* Returns 0 if the name is NULL. */
uint64_t cake__machine_hash(const char *name);
/* Tells all members on which machine this node runs, unless the name is NULL. Returns 0, CAKE_ENOMEM or CAKE_ECLOSED.
 * Any thread may call this function. */
int cake__node_name_machine(cake_node_t *node, const char *name);

/* Version 0.4.0 reads a node's machine only from the end of the announcement of its groups. This function appends the
 * machine to that announcement, unless the name is NULL. One zero byte must follow. */
#define CAKE__MACHINE_TAG_BYTES 18u
void cake__machine_put_tag(const char *name, cake__buf_t *announcement);
/* Returns the machine in such an announcement, or 0. */
uint64_t cake__machine_read_tag(cake_slice_t announcement);

#endif
