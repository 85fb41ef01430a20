/* server.h: connections, and the steps in which their commands run.
 *
 *      bytes ─▶ commands of all clients, one after another ─▶ one write per step ─▶ answers
 *
 * A step plans in one go what the commands write (plan.h), in one database; while it is written, the next commands
 * gather. If it fails, nothing was written. Then each of its commands gets a step of its own, to find the one at
 * fault. */
#ifndef CAKE_RESP_SERVER_H
#define CAKE_RESP_SERVER_H

#include <datacake/redis.h>

#include "resp/clients/channels.h"
#include "resp/clients/client.h"
#include "resp/clients/watched.h"
#include "resp/commands/listing.h"
#include "resp/commands/table.h"
#include "resp/keys/db.h"

typedef struct cake__resp_db {
    struct cake__resp_server *server;
    bool is_there, is_cache;
    cake__db_t keys;
    cake_watch_t *watch;
} cake__resp_db_t;

typedef enum cake__drops { CAKE__DROPS_NONE, CAKE__DROPS_ONE, CAKE__DROPS_ALL } cake__drops_t;

/* Invariant: is_running from when a step begins until what it writes is written. */
typedef struct cake__resp_server {
    cake_store_t *store;
    const cake_alloc_t *alloc;
    cake_listener_t *listener;
    cake_addr_t addr;
    cake__list_t clients, ready;
    uint32_t client_count, max_clients;
    uint64_t last_id, started_ms, commands;
    cake__resp_db_t dbs[CAKE_REDIS_DBS_MAX];
    cake__commands_t table;
    cake__cursors_t cursors;
    cake__watched_t watched;
    cake__channels_t channels;
    struct cake__scripts *scripts; /* NULL: there were none yet */
    char notifies[20];             /* notify-keyspace-events */
    cake_timer_t tick;             /* while somebody waits */
    cake_deferred_t next;
    cake_timer_t later; /* the same, after a turn of the loop */
    /* the step under way */
    bool is_running, is_reading;
    bool has_paused;     /* one of its commands: the loop has a turn before the next step */
    cake__list_t taking; /* clients */
    cake__resp_db_t *db; /* NULL: no command has needed one yet */
    cake__plan_t plan;
    cake_work_t work;
    size_t ran;   /* commands that can be undone */
    size_t alone; /* so many of the next commands have steps of their own */
    unsigned tries;
    cake__drops_t drops; /* instead of edits */
    uint32_t dropping;
    int drop_err;
    cake_event_fn ended; /* it closes */
    void *ended_arg;
} cake__resp_server_t;

/* ---- for commands about connections -------------------------------------------------------------------------------*/

void cake__client_begin(cake__resp_client_t *client);  /* as it is when it connects */
void cake__client_pushed(cake__resp_client_t *client); /* it gets something that it has not asked for */
cake__resp_call_t cake__call_of(cake__resp_client_t *client, const cake_slice_t *words, size_t count);
bool cake__command_check(cake__resp_call_t *call, const cake__command_t *command);
/* MULTI: notes a command; and what remains of EXEC once it is written. */
void cake__client_queue(cake__resp_call_t *call, const cake__command_t *command);
void cake__command_exec(cake__resp_call_t *call);
void cake__client_settle_exec(cake__resp_client_t *client);

#endif
