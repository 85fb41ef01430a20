/* server.h: what answers clients of Redis on a node.
 *
 *      bytes ─▶ commands of many clients, one after another ─▶ one write per step ─▶ answers ─▶ news
 *
 * In clients/:
 *      connection.c    bytes in and out                    step.c        steps
 *      turn.c          one client's commands in a step     multi.c       MULTI, EXEC, WATCH
 *      levels.c        levels and WAIT                     rights.c      users
 *      interests.c     who wants to hear of what           news.c        changes of keys, and their events
 *      channels.c      PUBLISH and SUBSCRIBE               relay.c       the same between nodes
 *      tracking.c      keys that clients cache             statistics.c  counts, SLOWLOG, MONITOR
 *      strong.c        keys that are registers             errand.c      a command on one
 *      overtaking.c    reads during a write                housekeeping.c  steps without clients
 *      protection.c    limits on buffers                   census.c      PUBSUB, for the whole cluster
 *      isolation.c     conflicts with writes that do not come from this port
 *      modes.c         nodes with other database modes     sentinel.c    SENTINEL, and failover of its clients
 *      caller.c        the callbacks through which commands and scripts reach their client
 *      session.c, others.c, settings.c, info.c    commands about this connection, others, and the server
 *      batch.c         a client inside the process, for cake_redis_run_async
 *
 * The commands on consistent databases take another path, which consistent/consistent.h describes.
 *
 * A step may read on another thread. Meanwhile all of the server is its own, but for the part that says otherwise: the
 * loop only moves bytes, and notes what happens. Commands that need more than data (CMD_ON_LOOP) run on the
 * loop, between steps, and so does all that tells one client of another's doing. */
#ifndef CAKE_RESP_SERVER_H
#define CAKE_RESP_SERVER_H

#include <locale.h>

#include <datacake/redis.h>

#include "resp/clients/census.h"
#include "resp/clients/channels.h"
#include "resp/clients/client.h"
#include "resp/clients/housekeeping.h"
#include "resp/clients/isolation.h"
#include "resp/clients/levels.h"
#include "resp/clients/modes.h"
#include "resp/clients/news.h"
#include "resp/clients/protection.h"
#include "resp/clients/relay.h"
#include "resp/clients/sentinel.h"
#include "resp/clients/statistics.h"
#include "resp/clients/step.h"
#include "resp/clients/strong.h"
#include "resp/consistent/consistent.h"
#include "types/engine/evictor.h"

typedef struct cake__resp_db {
    struct cake__resp_server *server;
    bool is_there, is_cache, is_strong, is_consistent;
    cake__capabilities_t capabilities; /* A strong key has more (strong.c). */
    cake_consistency_t level;
    cake__db_t keys;
    cake_watch_t *watch;
    cake__receipts_t receipts;
    bool has_missed_level; /* A write has been applied here without reaching the level in time. */
    cake__key_counter_t counter;
    cake_hlc_t flushed_below; /* by this node: its clients were told that all older keys are gone */
} cake__resp_db_t;

typedef struct cake__resp_server {
    cake_store_t *store;
    const cake_alloc_t *alloc;
    cake_addr_t addr;
    uint32_t max_clients;
    uint32_t io_threads;
    locale_t c_locale;                      /* Commands run in this locale, whichever locale the application has set. */
    void (*usage)(cake_redis_usage_t *out); /* NULL */

    /* The loop's, at all times. */
    cake_listener_t *listener;
    cake_tls_t *tls;      /* NULL: none */
    cake__list_t clients; /* by their ids */
    cake__map_t by_id;
    cake__list_t ready, woken, paused, gone; /* of clients; the woken come before the ready */
    uint64_t last_id, rejected, bytes_in, bytes_out;
    cake_users_t *next_users; /* from the next step on; NULL: the same */
    cake__pause_t pause;
    cake_timer_t pause_timer;
    cake__protection_t protection;
    uint64_t commands, errors; /* These are copies from `statistics`, as of the last step. */
    cake_histogram_t command_duration;
    cake__news_t news;
    cake__levels_t levels;
    cake__relay_t relay;
    cake__consistent_t consistent;
    cake__db_modes_t modes;
    cake__sentinel_t sentinel;
    cake__evictor_t *evictor; /* NULL: the storage has no limit, or there is no cache */
    cake_event_fn ended;      /* it closes */
    void *ended_arg;

    cake_users_t *users; /* NULL: whoever connects may do anything */
    cake__resp_db_t dbs[CAKE__FUNCTIONS_DB + 1];
    cake__strong_t strong;
    cake__runtime_t runtime;
    cake__interests_t interests;
    cake__buf_t messages; /* that go out once the step is written (channels.h) */
    unsigned events;      /* notify-keyspace-events; changed on the loop only */
    int64_t cached_max;   /* keys of CLIENT TRACKING */
    cake__statistics_t statistics;
    struct cake__scripts *scripts; /* NULL: there were none yet */
    int64_t script_timeout_ms;
    cake__txn_t txn;
    cake__txn_t overtaking_txn; /* Reads use this transaction while `txn` is being written. */
    cake__step_t step;
    cake__isolation_t isolation;
    cake__housekeeping_t housekeeping;
} cake__resp_server_t;

static inline cake__txn_t *cake__current_txn(cake__resp_server_t *server)
{
    return server->step.is_writing ? &server->overtaking_txn : &server->txn;
}

static inline void cake__db_make_consistent(cake__resp_db_t *db)
{
    db->is_consistent = true;
    db->capabilities = (cake__capabilities_t){.allows_atomic = true, .orders_writes = true, .has_dataset = true};
}

/* Returns a server that has no databases and does not listen, or NULL if there is no memory. */
cake__resp_server_t *cake__server_new(cake_store_t *store);
void cake__server_add_db(cake__resp_server_t *server, const cake_redis_db_t *from);
void cake__server_free(cake__resp_server_t *server);
/* Something has ended that closing waits for. The server may be freed by it. */
void cake__server_check_ended(cake__resp_server_t *server);

/* False, with the error: the client may not run it now. */
bool cake__command_check(cake__resp_call_t *call);
/* For a command within EXEC or a script, before it runs: the user's rights, and what the client caches. False: it is
 * answered with an error. */
bool cake__command_admit(cake__resp_call_t *call);

#endif
