/* news.h: changes of keys, wherever they were made, for who watches, waits for or caches them; and keyspace events.
 *
 *      the store's watch ──▶ noted, at any time ──▶ told, between steps
 *
 * Commands of this node name their own events. Of other nodes only the records are known, so their events say what has
 * become of a key: set, del, hset, hdel, sadd, srem, zadd, zrem, incrby; of lists, nothing. */
#ifndef CAKE_RESP_NEWS_H
#define CAKE_RESP_NEWS_H

#include "resp/clients/client.h"

#define CAKE__EVENTS_TEXT 20u

typedef struct cake__news {
    cake__buf_t changes;  /* with an error: some are lost, so all keys count as changed */
    cake__buf_t modified; /* The commands of the step have changed these watched keys. The step owns this buffer. */
    uint32_t dropped;     /* a bit for each database */
    bool is_sweeping;     /* the next change only tidies up after a wipe or a drop */
    bool has_receipts;    /* replicas have got more */
    uint64_t noted;       /* So many changes have ever been added to `changes`. */
    uint64_t told;        /* So many of them have been removed again. */
    uint64_t noted_before_reading; /* This is a copy of `noted` for the thread that reads. */
    uint64_t expired_keys;
} cake__news_t;

typedef struct cake__changed {
    cake_slice_t key;
    unsigned db, event;
    bool is_delete, is_authors; /* is_authors: the step's only writer has made it */
    bool is_rewrite;    /* A command of the step has written a record, which may have had the same value before. */
    uint64_t author_id; /* In a consistent database, the client with this ID has made the change. It may be 0. */
} cake__changed_t;

/* Encodes a change of a consistent database. */
void cake__changed_encode(unsigned db, cake_slice_t key, uint64_t author_id, cake__buf_t *out);
bool cake__changed_next(cake__reader_t *changes, cake__changed_t *out);

void cake__news_init(cake__news_t *news, const cake_alloc_t *alloc);
void cake__news_note(void *db, const cake_change_t *change);
void cake__news_note_ended(void *server, const cake_change_t *change); /* as the store's witness */
/* Aborts the transactions that watch a key which the step has modified, if the step has been written. */
void cake__news_end_step(struct cake__resp_server *server, bool is_written);
/* Informs the clients that watch, await or cache the keys of encoded changes. */
void cake__news_tell_changes(struct cake__resp_server *server, cake_slice_t changes);
/* Treats all keys of the databases in the mask as changed. */
void cake__news_touch_all(struct cake__resp_server *server, uint32_t dbs, bool is_delete);
void cake__news_tell(struct cake__resp_server *server);

/* Tells of a change of a key, if somebody has asked for that (CONFIG SET notify-keyspace-events). class: as there. */
void cake__notify(cake__resp_call_t *call, char class, const char *event, cake_slice_t key);
bool cake__is_notified(const cake__resp_call_t *call, char class);
bool cake__events_read(cake_slice_t classes, unsigned *events); /* false: there is no such one */
void cake__events_text(unsigned events, char out[CAKE__EVENTS_TEXT]);

#endif
