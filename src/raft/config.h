/* config.h: the members of a group, and the quorums that they form (Raft paper, section 6).
 *
 * A configuration has two sets of voters, the old and the new one. The sets are equal except during joint consensus,
 * and every decision requires a majority of both. A member of neither set is a learner, which only receives the log.
 * Replacing C with D takes three log entries:
 *
 *      members      old voters    new voters
 *      A B C D      A B C         A B C          D is a learner and catches up.
 *      A B C D      A B C         A B D          This is the joint configuration.
 *      A B D        A B D         A B D */
#ifndef CAKE_RAFT_CONFIG_H
#define CAKE_RAFT_CONFIG_H

#include "base/bytes.h"

#define CAKE__RAFT_MEMBERS_MAX 8u

/* A member ID is a serial number followed by the 16 bits of a node ID. A node that rejoins a group gets a new member
 * ID, so the votes that it has forgotten belong to a different member. The ID 0 means "no member". */
typedef uint64_t cake__raft_id_t;

/* Bit i of a set stands for members[i] of a configuration. */
typedef uint8_t cake__raft_set_t;

typedef struct cake__raft_member {
    cake__raft_id_t id;
    uint64_t storage; /* This number identifies the member's disk. Only the host interprets it. */
} cake__raft_member_t;

typedef struct cake__raft_config {
    cake__raft_member_t members[CAKE__RAFT_MEMBERS_MAX]; /* The members are ordered by ID. */
    uint64_t last_serial;                                /* This is the serial number of the last member added. */
    uint16_t preferred_node; /* An operator wants this node to lead, unless it is 0. Only the host interprets it. */
    bool is_deleted;         /* The group accepts no further requests. Only the host interprets this member. */
    uint8_t replicas;        /* An operator wants this many voters, unless it is 0. Only the host interprets it. */
    uint8_t count;
    cake__raft_set_t old_voters;
    cake__raft_set_t new_voters;
} cake__raft_config_t;

static inline uint16_t cake__raft_node_of(cake__raft_id_t id)
{
    return (uint16_t)id;
}

/* Returns the serial number in a member ID. */
uint64_t cake__raft_serial_of(cake__raft_id_t id);

static inline cake__raft_set_t cake__raft_bit(unsigned position)
{
    return (cake__raft_set_t)(1u << position);
}

static inline bool cake__raft_config_is_joint(const cake__raft_config_t *config)
{
    return config->old_voters != config->new_voters;
}

static inline cake__raft_set_t cake__raft_config_voters(const cake__raft_config_t *config)
{
    return config->old_voters | config->new_voters;
}

/* Returns the position of a member, or -1. */
int cake__raft_config_find(const cake__raft_config_t *config, cake__raft_id_t id);
/* Returns the set that contains only this member. The set is empty if the ID is not a member. */
cake__raft_set_t cake__raft_config_select(const cake__raft_config_t *config, cake__raft_id_t id);
bool cake__raft_config_is_voter(const cake__raft_config_t *config, cake__raft_id_t id);
/* Returns whether the ID can appear neither in this configuration nor in any successor. */
bool cake__raft_config_has_removed(const cake__raft_config_t *config, cake__raft_id_t id);

/* Adds a learner and returns its ID. The configuration must have room for another member. */
cake__raft_id_t cake__raft_config_add(cake__raft_config_t *config, uint16_t node_id, uint64_t storage);
void cake__raft_config_remove(cake__raft_config_t *config, cake__raft_set_t removed);

bool cake__raft_config_is_quorum(const cake__raft_config_t *config, cake__raft_set_t set);
/* Returns the greatest value that a quorum has reached. values[i] belongs to members[i]. */
uint64_t cake__raft_config_quorum_value(const cake__raft_config_t *config, const uint64_t *values);

/* Returns whether the IDs ascend up to last_serial, and both sets of voters are nonempty sets of members. */
bool cake__raft_config_is_valid(const cake__raft_config_t *config);
void cake__raft_config_encode(const cake__raft_config_t *config, cake__buf_t *out);
/* Sets reader->err if the bytes are not a valid configuration. */
void cake__raft_config_decode(cake__reader_t *reader, cake__raft_config_t *out);

#endif
