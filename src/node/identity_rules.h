/* identity_rules.h defines the identity of a cluster, its encoding, and what two clusters do when they meet.
 *
 *                  uuid  family  root  era
 *   bootstrap       A      A      A     0
 *   recover         B      A      A     1     B supersedes A.
 *   restore         C      C      A     2     C refuses A and B.
 *
 * A cluster that has lost all of its registers keeps its UUID A, although its new set of acceptors implies a UUID D. A
 * node of version 0.3.0 stores only the set, and derives D when it is upgraded. D is therefore an *alias* of A. */
#ifndef CAKE_NODE_IDENTITY_RULES_H
#define CAKE_NODE_IDENTITY_RULES_H

#include "base/bytes.h"

#define CAKE__UUID_BYTES      16u
#define CAKE__UUID_TEXT_BYTES 37u /* This size includes the final zero byte. */
#define CAKE__SURVIVORS_MAX   1024u

/* A UUID has version 7 of RFC 9562, so an older one compares as less. All bytes are 0 if there is none. */
typedef struct cake__uuid {
    uint8_t bytes[CAKE__UUID_BYTES];
} cake__uuid_t;

typedef enum cake__ruling {
    CAKE__MEET_SAME,       /* Both nodes belong to one cluster. */
    CAKE__MEET_FOLLOWS,    /* This node has survived a recovery, and takes the new UUID. */
    CAKE__MEET_LEADS,      /* The other node will take this node's UUID. */
    CAKE__MEET_SUPERSEDED, /* Rule 1 stops this cluster. */
    CAKE__MEET_SUPERSEDES, /* Rule 1 stops the other cluster. */
    CAKE__MEET_RESTORED,   /* By rule 2, both clusters continue. */
    CAKE__MEET_ADOPTS,     /* By rule 3, this node adopts the other UUID. */
    CAKE__MEET_LOST_DISK,  /* Rule 4 stops this cluster. */
    CAKE__MEET_STOPS,      /* Rule 4 stops the other cluster, or that cluster has already stopped. */
    CAKE__MEET_SEPARATE,   /* By rule 5, both clusters continue. */
} cake__ruling_t;

/* A rival is the node of another cluster that was met. */
typedef struct cake__rival {
    cake__uuid_t uuid;
    cake__uuid_t family;
    uint32_t era;
    uint16_t node_id;
    cake_addr_t addr;
} cake__rival_t;

typedef struct cake__identity {
    cake__uuid_t uuid;
    cake__uuid_t family;    /* A recovery keeps this UUID. */
    cake__uuid_t root;      /* A restore keeps this UUID too. */
    cake__uuid_t overruled; /* This family had stopped the cluster before a recovery, which supersedes both. */
    cake__uuid_t abandoned; /* This node has left that family by rule 3. Other nodes ignore the member. */
    cake__uuid_t alias;     /* The current set of acceptors implies this UUID, unless that set is the first one. */
    uint32_t era;
    uint8_t backends;    /* Each bit is a kind of storage backend that this node has. Other nodes ignore the member. */
    bool is_derived;     /* The UUID comes from a set that version 0.3.0 has stored. The member is not encoded. */
    bool has_writes;     /* A client has written to the registers or to a group. */
    cake__ruling_t stop; /* This is SUPERSEDED or LOST_DISK after a stop, and otherwise SAME. */
    cake__rival_t rival; /* This node has caused the stop. */
    uint16_t survivor_count;
    uint16_t survivors[CAKE__SURVIVORS_MAX]; /* The first of these nodes has run the latest recovery. */
    /* Bit i is set once survivors[i] has stored the UUID. A disk of that node with an earlier UUID is then not the disk
     * that has survived, and must not follow. */
    uint8_t arrived[CAKE__SURVIVORS_MAX / 8];
} cake__identity_t;

/* These values say how well a node recognizes a stranger as a member that it misses. */
typedef enum cake__recognition {
    CAKE__UNRECOGNIZED,
    CAKE__RECOGNIZED_SEED,    /* The stranger has the member's ID, and the address of a seed. */
    CAKE__RECOGNIZED_ADDRESS, /* The stranger has the member's ID and address. */
} cake__recognition_t;

/* A card is what a node tells a member or a stranger about itself. */
typedef struct cake__card {
    uint16_t node_id;
    cake_addr_t addr;
    bool has_storage; /* A node without storage only follows a cluster, and cannot speak for it. */
    bool is_stored;
    bool has_majority;
    bool is_alone; /* The node has no other live member. */
    bool is_empty; /* The node is the only live member and the only voter, and has no documents. */
    cake__recognition_t recognition;
    cake__identity_t identity;
} cake__card_t;

static inline bool cake__uuid_equal(const cake__uuid_t *a, const cake__uuid_t *b)
{
    return memcmp(a, b, sizeof *a) == 0;
}

static inline bool cake__uuid_is_set(const cake__uuid_t *uuid)
{
    return !cake__uuid_equal(uuid, &(cake__uuid_t){{0}});
}

static inline bool cake__has_stopped(const cake__identity_t *identity)
{
    return identity->stop != CAKE__MEET_SAME;
}

cake__uuid_t cake__uuid_make(uint64_t unix_ms, uint64_t random);
void cake__uuid_format(const cake__uuid_t *uuid, char out[CAKE__UUID_TEXT_BYTES]);
bool cake__uuid_parse(cake_slice_t text, cake__uuid_t *out);

void cake__identity_init(cake__identity_t *identity, const cake__uuid_t *uuid);
/* Returns whether cake__identity_init could make the identity from its UUID, apart from has_writes. */
bool cake__identity_is_plain(const cake__identity_t *identity);
/* Turns the identity of a backup into that of a new cluster. */
void cake__identity_fork(cake__identity_t *identity, const cake__uuid_t *uuid);
/* Returns whether a node with the earlier identity takes the later one, because it has survived that recovery or has
 * only known the alias. */
bool cake__identity_follows(const cake__identity_t *earlier, const cake__identity_t *later, uint16_t node_id);
/* Returns whether two storage backends of one node may have these identities, because they are written one by one. */
bool cake__identity_precedes(const cake__identity_t *earlier, const cake__identity_t *later, uint16_t node_id);
/* Both functions record that survivors have stored the UUID, and return whether that is news. */
bool cake__identity_add_arrival(cake__identity_t *identity, uint16_t node_id);
bool cake__identity_merge_arrivals(cake__identity_t *identity, const cake__identity_t *same);
/* Returns whether the derived identity may be an alias of the other one, which has not recorded that alias. */
bool cake__identity_may_be_alias(const cake__identity_t *derived, const cake__identity_t *other);
bool cake__identity_supersedes(const cake__identity_t *later, const cake__identity_t *earlier);
cake__ruling_t cake__identity_judge(const cake__card_t *own, const cake__card_t *other);

void cake__identity_encode(const cake__identity_t *identity, cake__buf_t *out);
/* Returns 0, CAKE_EVERSION or CAKE_ECORRUPT. Later versions may append fields to both encodings. */
int cake__identity_decode(cake_slice_t bytes, cake__identity_t *out);
void cake__card_encode(const cake__card_t *card, cake__buf_t *out);
bool cake__card_decode(cake_slice_t bytes, cake__card_t *out);

#endif
