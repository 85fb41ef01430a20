/* voters.h reports this node's place among the voters. All functions run on the event loop thread. */
#ifndef CAKE_REGISTER_VOTERS_H
#define CAKE_REGISTER_VOTERS_H

#include "register/registers.h"

/* The name of the consistent Redis databases, which follow the voters. */
#define CAKE__DATABASE_GROUP "datacake.redis"

typedef struct cake__voter_facts {
    bool is_voter;
    bool awaits_vote;       /* The node is joining the voters, or the coordinator is about to add it. */
    bool has_previous_disk; /* The quorum still counts a previous disk of this node. */
    bool is_draining;       /* An operator is removing the node, which still serves. */
    bool is_removed;        /* The node has left the cluster, and its data must not be used again. */
    unsigned count;         /* This many voters exist. A change counts once it is complete. */
    unsigned wanted;        /* This many voters would exist if the cluster had enough nodes. */
    unsigned possible;      /* The coordinator wants this many voters on the present nodes. */
    unsigned replicas;      /* An operator has set this count with datacake replicas, unless it is 0. */
} cake__voter_facts_t;

cake__voter_facts_t cake__voter_facts(cake_registers_t *registers);

#endif
