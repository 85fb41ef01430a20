/* author.h checks that a reply comes from the node that was asked. An address does not prove that: 127.0.0.1 leads to
 * another node on each machine, and an address can pass to another node or another cluster.
 *
 * An author is a JSON object with the members "id", "cluster_id" and "cluster_uuid", like "node" in GET /status. */
#ifndef DATACAKE_APP_COMMON_AUTHOR_H
#define DATACAKE_APP_COMMON_AUTHOR_H

#include <jansson.h>

#include <datacake/node.h>

/* Returns the node as an author, or NULL if the process is out of memory. */
json_t *author_create(cake_node_t *node);

/* Returns whether `author` is the node with this ID in the cluster of `asker`, which is another author. A new node and
 * a node before version 0.4.0 have no UUID, and then only the cluster IDs are compared. */
bool author_is(const json_t *author, long long node_id, const json_t *asker);

#endif
