/* interests.h: who wants to hear of what: channels, and keys that are watched or cached.
 *
 *      kind, name ──▶ topic ──▶ interest, interest, ...      in the order in which they came
 *      client, kind ──────────▶ interest, interest, ...
 *
 * Invariants: each topic has an interest; a client has at most one for a topic and database. Nothing here takes longer
 * with the number of either. */
#ifndef CAKE_RESP_SESSION_INTERESTS_H
#define CAKE_RESP_SESSION_INTERESTS_H

#include "base/list.h"
#include "base/map.h"

#define CAKE__INTERESTS_MAX 65536u /* of one client and kind; cached keys have a limit for all together */

typedef enum cake__interest_kind {
    CAKE__CHANNEL,
    CAKE__PATTERN,
    CAKE__SHARD,
    CAKE__WATCHED,  /* WATCH */
    CAKE__CACHED,   /* CLIENT TRACKING */
    CAKE__PREFIX,   /* the same, BCAST */
    CAKE__REPLICAS, /* WAIT; without a name */
    CAKE__MONITOR,  /* the same */
    CAKE__TRACKER,  /* the same: CLIENT TRACKING is on */
    CAKE__INTEREST_KINDS
} cake__interest_kind_t;

typedef struct cake__topic {
    cake__list_t link, interests;
    size_t count;
    cake__interest_kind_t kind;
    cake_slice_t name; /* behind the struct */
} cake__topic_t;

typedef struct cake__interest {
    struct cake__session *session; /* these three are its key */
    cake__topic_t *topic;
    uint64_t db;
    cake__list_t of_topic, of_session;
    unsigned selected_db;  /* The client had selected this database when it subscribed. */
    bool existed;          /* of a watched key, when that began; */
    uint64_t expires_ms;   /* and its deadline then, or 0 */
    uint64_t first_change; /* The changes that were noted before this one (news.h) happened before the WATCH. */
    bool is_strong;
    uint64_t version; /* of the register, if it is */
} cake__interest_t;

/* Of a server. */
typedef struct cake__interests {
    cake__map_t by_name[CAKE__INTEREST_KINDS];
    cake__list_t topics[CAKE__INTEREST_KINDS]; /* the oldest first */
    size_t counts[CAKE__INTEREST_KINDS];       /* of interests */
    cake__map_t by_key;
} cake__interests_t;

/* Of a client. */
typedef struct cake__interested {
    cake__list_t lists[CAKE__INTEREST_KINDS];
    size_t counts[CAKE__INTEREST_KINDS];
} cake__interested_t;

void cake__interests_init(cake__interests_t *interests, const cake_alloc_t *alloc);
void cake__interests_free(cake__interests_t *interests); /* there are none any more */

cake__topic_t *cake__topic_find(const cake__interests_t *interests, cake__interest_kind_t kind, cake_slice_t name);
cake__interest_t *cake__interest_find(struct cake__session *session, cake__interest_kind_t kind, cake_slice_t name,
                                      unsigned db);
/* Or the one that it has. NULL: no memory, or too many. */
cake__interest_t *cake__interest_add(struct cake__session *session, cake__interest_kind_t kind, cake_slice_t name,
                                     unsigned db);
void cake__interest_end(cake__interest_t *interest); /* and its topic, if it was the last */
void cake__interests_end(struct cake__session *session, cake__interest_kind_t kind);

static inline cake__topic_t *cake__topic_at(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__topic_t, link);
}

static inline cake__interest_t *cake__interest_of_topic(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__interest_t, of_topic);
}

static inline cake__interest_t *cake__interest_of_session(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__interest_t, of_session);
}

#endif
