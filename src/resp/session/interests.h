/* interests.h: the index of subscriptions, and of the keys that sessions watch, cache or wait for.
 *
 *      kind, name ──▶ topic ──▶ interest, interest, ...      in the order of their creation
 *      session, kind ─────────▶ interest, interest, ...
 *
 * Every topic has at least one interest. A session has at most one interest for each topic and database. Finding,
 * adding and ending an interest take constant time. */
#ifndef CAKE_RESP_SESSION_INTERESTS_H
#define CAKE_RESP_SESSION_INTERESTS_H

#include "base/list.h"
#include "base/map.h"

#define CAKE__INTERESTS_MAX 65536u /* The limit applies to each session and kind. Cached keys have a shared limit. */

typedef enum cake__interest_kind {
    CAKE__CHANNEL,
    CAKE__PATTERN,
    CAKE__SHARD,
    CAKE__WATCHED,  /* WATCH names a key. */
    CAKE__CACHED,   /* A client with CLIENT TRACKING has read a key. */
    CAKE__PREFIX,   /* CLIENT TRACKING with BCAST names a prefix. */
    CAKE__REPLICAS, /* WAIT is blocked. From here on, the topics have no name. */
    CAKE__MONITOR,  /* The client has sent MONITOR. */
    CAKE__TRACKER,  /* CLIENT TRACKING is on. */
    CAKE__INTEREST_KINDS
} cake__interest_kind_t;

typedef struct cake__topic {
    cake__list_t link, interests;
    size_t count;
    cake__interest_kind_t kind;
    cake_slice_t name; /* The bytes follow the struct. */
} cake__topic_t;

typedef struct cake__interest {
    struct cake__session *session; /* The first three members are the key in by_key. */
    cake__topic_t *topic;
    uint64_t db;
    cake__list_t of_topic, of_session;
    unsigned selected_db;  /* The client had selected this database when it subscribed. */
    bool existed;          /* The watched key existed at the time of WATCH. */
    uint64_t expires_ms;   /* The watched key had this expiry time then, or 0. */
    uint64_t first_change; /* The changes that were noted before this one (changes.h) happened before the WATCH. */
    bool is_strong;
    uint64_t version; /* WATCH saw this version of the register or dataset. A cached key has a change number. */
} cake__interest_t;

/* A context indexes the interests of all its sessions. */
typedef struct cake__interests {
    cake__map_t by_name[CAKE__INTEREST_KINDS];
    cake__list_t topics[CAKE__INTEREST_KINDS]; /* The oldest topic comes first. */
    size_t counts[CAKE__INTEREST_KINDS];       /* Each kind has this many interests. */
    cake__map_t by_key;
} cake__interests_t;

/* A session lists its own interests. */
typedef struct cake__interested {
    cake__list_t lists[CAKE__INTEREST_KINDS];
    size_t counts[CAKE__INTEREST_KINDS];
} cake__interested_t;

void cake__interests_init(cake__interests_t *interests, const cake_alloc_t *alloc);
/* All interests must have ended. */
void cake__interests_free(cake__interests_t *interests);

cake__topic_t *cake__topic_find(const cake__interests_t *interests, cake__interest_kind_t kind, cake_slice_t name);
cake__interest_t *cake__interest_find(struct cake__session *session, cake__interest_kind_t kind, cake_slice_t name,
                                      unsigned db);
/* Returns the new or the existing interest. Returns NULL if there is no memory, or if the session has too many. */
cake__interest_t *cake__interest_add(struct cake__session *session, cake__interest_kind_t kind, cake_slice_t name,
                                     unsigned db);
/* Also frees the topic if it has no other interest. */
void cake__interest_end(cake__interest_t *interest);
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
