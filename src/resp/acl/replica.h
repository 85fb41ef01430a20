/* replica.h: this node's copy of the cluster's users, and the changes that this node makes to them.
 *
 * The set of users is a replicated configuration (cluster/config_replica.h). A node checks logins only against its own
 * copy, which the store keeps as its local state. It confirms a revision once it has stored the set and enforces it.
 *
 * All functions run on the event loop thread. */
#ifndef CAKE_RESP_ACL_REPLICA_H
#define CAKE_RESP_ACL_REPLICA_H

#include <datacake/store.h>

#include "resp/acl/rules.h"

#define CAKE__ACL_CHANGES_MAX 256u /* This many changes can be in progress on one node. */

typedef struct cake__acl_replica cake__acl_replica_t;
typedef struct cake__acl_change cake__acl_change_t;

/* A node may have admitted a command by outdated users, so a change checks its author again, against the newest set. */
typedef struct cake__acl_author {
    const cake__acl_user_t *user; /* NULL means that the author is neither replicated nor composed (file.h). */
    cake__acl_login_t login;
    const cake__command_t *command, *subcommand;
} cake__acl_author_t;

/* Loads the stored copy, and starts to follow the cluster. `changed` runs whenever the results of the next two
 * functions may have changed. Returns 0, or an error of cake__acl_set_decode or cake_node_add_service. */
int cake__acl_replica_open(cake_store_t *store, cake_event_fn changed, void *arg, cake__acl_replica_t **out);
/* Returns the newest set, without a new reference. */
cake__acl_set_t *cake__acl_replica_set(const cake__acl_replica_t *replica);
/* Returns whether the cluster has users although this node has not received any set yet. */
bool cake__acl_replica_is_loading(const cake__acl_replica_t *replica);
/* Returns whether the register has shown that the cluster had no users. Until then, an empty set is only ignorance. */
bool cake__acl_replica_was_empty(const cake__acl_replica_t *replica);
/* Returns whether this node or a live peer has users. */
bool cake__acl_replica_sees_users(const cake__acl_replica_t *replica);
/* The owner calls this function once all commands that start from now on are checked against this revision. */
void cake__acl_replica_enforce(cake__acl_replica_t *replica, uint64_t revision);
/* Ends all callbacks to the owner. The replica may be NULL, and frees itself when its calls have ended. The owner still
 * has to drop its changes. */
void cake__acl_replica_close(cake__acl_replica_t *replica);

/* Starts a change with a copy of the edit and the author. `done` runs later, when the change has an outcome. Returns
 * NULL, and an error in *refusal, if the change cannot start. */
cake__acl_change_t *cake__acl_change_start(cake__acl_replica_t *replica, const cake__acl_edit_t *edit,
                                           const cake__acl_author_t *author, cake_event_fn done, void *arg,
                                           cake__acl_outcome_t *refusal);
/* Returns NULL while the change is in progress. */
const cake__acl_outcome_t *cake__acl_change_outcome(const cake__acl_change_t *change);
/* Gives up a change, which may be NULL. A change that is in progress continues without its callback. */
void cake__acl_change_drop(cake__acl_change_t *change);

#endif
