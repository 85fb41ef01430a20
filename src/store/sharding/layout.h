/* layout.h describes which nodes hold one shard, and which of their responses suffice. All functions are pure.
 *
 * A move from the replicas A, B and C to the replicas B, C and D has these layouts:
 *
 *     phase     current   next    former   a quorum is
 *     stable    A B C                      a majority of A B C
 *     copying   A B C     B C D            a majority of A B C, while D copies the documents
 *     joint     A B C     B C D            a majority of A B C and a majority of B C D
 *     stable    B C D             A        a majority of B C D, while A hands over its writes and erases its copy
 */
#ifndef CAKE_STORE_LAYOUT_H
#define CAKE_STORE_LAYOUT_H

#include <datacake/node.h>

#define CAKE__SHARD_REPLICAS_MAX 7u
#define CAKE__MEMBERS_MAX        16u

typedef enum cake__move_phase {
    CAKE__SHARD_STABLE,
    CAKE__SHARD_COPYING,
    CAKE__SHARD_JOINT,
} cake__move_phase_t;

/* A member without one of the first two flags is a former replica. */
enum {
    CAKE__MEMBER_CURRENT = 1,
    CAKE__MEMBER_NEXT = 2,
    CAKE__MEMBER_LOST = 4,    /* The current replica has lost its disk or was removed, so it never responds again. */
    CAKE__MEMBER_OVERDUE = 8, /* The replica has been down for long, so its move ignores it within its data center. */
    CAKE__MEMBER_SET_ASIDE = 16, /* The lost replica has a copy of an older lineage, so no move waits for it. */
    CAKE__MEMBER_CONFIRMED = 32, /* An operator has confirmed the loss of this replica, as one of a majority. */
};

typedef struct cake__shard_member {
    uint32_t disk; /* The node is a member only while it runs on this disk (cake__own_disk). */
    uint32_t zone; /* This is the hash of the node's data center. */
    uint16_t node_id;
    uint8_t flags;
} cake__shard_member_t;

typedef struct cake__layout {
    uint64_t epoch; /* The layout has last changed in this version of the plan. */
    /* Unless this number is 0, a restore or a copy is filling the shard, which serves nothing else (records.h). The
     * number identifies that *load*. The layout has no members until all nodes have erased their earlier copies. */
    uint64_t load;
    uint64_t lineage; /* The shard has last started empty in this version of the plan, or 0 (lineage.h). */
    uint64_t loss_ms; /* The shard has continued without most of its replicas at this Unix time, unless it is 0. */
    cake__move_phase_t phase;
    unsigned count;
    cake__shard_member_t members[CAKE__MEMBERS_MAX];
} cake__layout_t;

/* The shards of a deleted keyspace have this load and no members, until all nodes have erased their copies. */
#define CAKE__LOAD_DELETED (UINT64_C(1) << 60)

static inline bool cake__layout_is_deleted(const cake__layout_t *layout)
{
    return layout->load == CAKE__LOAD_DELETED;
}

/* Bit i of this set stands for members[i]. */
typedef uint32_t cake__members_t;

static inline unsigned cake__members_count(cake__members_t members)
{
    return (unsigned)__builtin_popcount(members);
}

static inline bool cake__members_have(cake__members_t members, unsigned position)
{
    return (members >> position & 1) != 0;
}

uint32_t cake__zone_of(const char *data_center);

/* Returns the node as a set, which is empty if the node is no member. */
cake__members_t cake__layout_find(const cake__layout_t *layout, uint16_t node_id);
cake__members_t cake__layout_with(const cake__layout_t *layout, unsigned flag);
cake__members_t cake__layout_in_zone(const cake__layout_t *layout, uint32_t zone);

/* The voters are the current replicas that are not lost. Only they run requests. */
cake__members_t cake__layout_voters(const cake__layout_t *layout);
/* The responses of these members count toward a consistency level. */
cake__members_t cake__layout_counted(const cake__layout_t *layout);
/* These members receive the writes. */
cake__members_t cake__layout_receivers(const cake__layout_t *layout);

/* A request has this consistency level, and runs on this member in this zone. */
typedef struct cake__shard_level {
    cake_consistency_t level;
    cake__members_t own;
    uint32_t zone;
} cake__shard_level_t;

/* Returns how many responses are missing for the level if these members have responded. */
unsigned cake__layout_missing(const cake__layout_t *layout, const cake__shard_level_t *level,
                              cake__members_t responded);

/* Returns whether every quorum of the current replicas includes one of these members, as far as its replicas are not
 * lost. The same must hold within each data center whose replicas change. */
bool cake__layout_intersects(const cake__layout_t *layout, cake__members_t members);

/* Returns whether every acknowledged write is on a majority of the next replicas, if these members have all such
 * writes. The same must hold within each data center whose replicas change. */
bool cake__layout_has_next_majority(const cake__layout_t *layout, cake__members_t members);

#endif
