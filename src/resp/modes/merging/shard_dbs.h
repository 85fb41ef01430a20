/* shard_dbs.h: the local copies of a sharded database.
 *
 * Each shard that this node has received gets its own cake__resp_db_t, with the number of the database and the name of
 * the shard. Only *proxy* sessions use such a *shard database*. They run the batches that routing.h has sent from the
 * client's node, and take their turns in steps like any other session (server/proxy.h).
 *
 * The watch of a shard database reports the changes of a local shard. The *feed* reports the changes of the other
 * shards. It costs traffic for every write, so it runs only while this node's clients need it.
 *
 * A voter keeps no state for a WATCH. It counts the changes of all its shards, and notes the count of the latest change
 * in a table that is indexed by the hash of the key. A collision, or another voter, therefore aborts an EXEC. */
#ifndef CAKE_RESP_MODES_MERGING_SHARD_DBS_H
#define CAKE_RESP_MODES_MERGING_SHARD_DBS_H

#include "resp/session/context.h"
#include "store/shard_frontend.h"

typedef struct cake__shard_dbs {
    cake__shard_listener_t listener;
    bool is_listening;
    bool is_outdated;     /* The plan or a role of this node has changed. */
    uint32_t sharded_dbs; /* The mask has a bit for each database whose keyspace is sharded. */
    cake__list_t all;     /* The shard databases live as long as their database. */
    cake__list_t late;    /* These shard databases have changed during the current reads. */
    uint64_t feed_until_ns;
    uint64_t retry_ns;   /* Blocked commands make another attempt at this time. */
    size_t proxies;      /* So many batches are waiting or running. */
    uint64_t review_ns;  /* silence.c looks for silent and lost shards again at this time. */
    uint64_t flush_ns;   /* A lasting silence flushes the client caches again at this time. */
    bool has_uninformed; /* A session may have is_uninformed set. */
    uint64_t changes;
    uint64_t *versions; /* The table is NULL before the first WATCH. */
} cake__shard_dbs_t;

/* This struct is the state of a proxy session in the steps. */
typedef struct cake__proxy_state {
    cake__resp_db_t *db; /* The shard database is NULL in the session of a client. */
    cake_consistency_t level;
    cake_hlc_t stamp_limit;
    uint64_t until_ns;        /* The client's node expects no reply after this time. */
    uint64_t alone_until;     /* Each command before this one needs a step without other shards. */
    bool is_stopped;          /* The remaining commands must run elsewhere. */
    unsigned slot;            /* The nested commands of the current script or transaction must stay in this slot. */
    cake_hlc_t cleared_below; /* The shard had been dropped below this timestamp when the reads began. */
} cake__proxy_state_t;

/* ---- On the event loop thread ------------------------------------------------------------------------------------ */

void cake__shard_dbs_start(struct cake__merging *merging);
/* Frees the shard databases of a database that is being removed. */
void cake__shard_dbs_remove(cake__resp_db_t *whole);
/* Ends the listener and the watches. */
void cake__shard_dbs_stop(struct cake__merging *merging);
void cake__shard_dbs_free(struct cake__merging *merging);
/* Follows the plan. Call this function between steps. */
void cake__shard_dbs_update(struct cake__merging *merging);
/* Starts or stops the feeds. Call this function between steps. */
void cake__shard_dbs_update_feeds(struct cake__merging *merging);
/* Notifies the clients that depend on a silent or lost shard. Call this function between steps. */
void cake__silence_review(struct cake__merging *merging, uint64_t now_ns);
/* Applies the changes that have arrived during the reads of a step. */
void cake__shard_dbs_catch_up(struct cake__merging *merging);
/* Returns the shard database, or NULL if there is none. The shard may be NULL. */
cake__resp_db_t *cake__shard_db_find(const struct cake__merging *merging, const cake__store_shard_t *shard);
cake__resp_db_t *cake__shard_db_at(cake__list_t *link);

/* Returns false if there is no memory for the table of versions. */
bool cake__versions_start(struct cake__merging *merging);
void cake__versions_note(struct cake__merging *merging, cake_slice_t record);
/* Returns whether the key may have changed after the count of changes had this value. */
bool cake__versions_exceed(const struct cake__merging *merging, cake_slice_t key, uint64_t version);
/* Returns a number that changes when the port restarts, and when the shard is dropped or its copy is discarded. */
uint64_t cake__shard_copy_id(const cake__resp_db_t *db);

/* ---- In a turn --------------------------------------------------------------------------------------------------- */

/* Returns whether a proxy session may run its next command. Otherwise the function stops the session. */
bool cake__proxy_may_continue(cake__session_t *session);

#endif
