/* step.h: the commands of many clients, as one write.
 *
 *      between steps ─▶ reading: turns of clients, which edit ─▶ writing ─▶ answers ─▶ a turn of the loop
 *
 * A step has one database. While it is under way, the next commands gather. If it fails, nothing was written, and its
 * clients are as before. Then each of its commands gets a step of its own, to find the one at fault. */
#ifndef CAKE_RESP_STEP_H
#define CAKE_RESP_STEP_H

#include "resp/clients/client.h"

typedef enum cake__drops { CAKE__DROPS_NONE, CAKE__DROPS_ONE, CAKE__DROPS_ALL } cake__drops_t;
typedef enum cake__pause { CAKE__PAUSE_NONE, CAKE__PAUSE_WRITES, CAKE__PAUSE_ALL } cake__pause_t;

typedef struct cake__step {
    /* The loop's. */
    bool is_wanted, is_running, is_reading;
    bool is_throttled; /* The next step starts by the timer, to give the store time to purge tombstones. */
    cake_timer_t throttle;
    cake_post_t post;
    cake_work_t work;
    unsigned tries;
    cake_timer_t cleanup_timer;
    bool is_cleanup_due; /* The next step has no clients, and removes outdated entries from a key directory. */
    unsigned cleanup_db; /* The cleanup continues with this database. */

    cake__list_t clients;
    bool is_joined;      /* the node, when it began */
    cake__pause_t pause; /* the same */
    uint64_t now_ns, until_ns;
    struct cake__resp_db *db;    /* NULL: no command has needed one yet */
    size_t ran;                  /* commands that have used it */
    size_t alone;                /* so many of the next such commands have steps of their own */
    cake__resp_client_t *last;   /* whose was the last of them, */
    size_t last_answer;          /* where its answer begins, */
    bool is_answered;            /* and whether CLIENT REPLY lets it have one */
    size_t writers;              /* clients that have written; */
    cake__resp_client_t *writer; /* the last of them */
    bool wakes;                  /* it writes a key that somebody waits for, whose turn is next */
    cake__drops_t drops;         /* instead of edits */
} cake__step_t;

/* ---- step.c -------------------------------------------------------------------------------------------------------*/

void cake__step_init(struct cake__resp_server *server);
void cake__step_start_cleanup(struct cake__resp_server *server);
void cake__step_want(struct cake__resp_server *server); /* there is something to do between steps, or in one */
void cake__step_written(struct cake__resp_server *server, int err);
void cake__reply_failure(const cake__reply_t *reply, int err, const char *problem); /* problem may be NULL */

/* ---- turn.c -------------------------------------------------------------------------------------------------------*/

void cake__turn_on_loop(cake__resp_client_t *client); /* its next commands, as far as they need no data */
void cake__turn_in_step(cake__resp_client_t *client);
unsigned cake__db_of(const cake__listed_t *listed, unsigned selected); /* that a command on data uses */
cake__resp_call_t cake__call_of(cake__resp_client_t *client, const cake_slice_t *words, size_t count);

/* ---- multi.c ------------------------------------------------------------------------------------------------------*/

void cake__multi_queue(cake__resp_call_t *call, const cake__command_t *command);
void cake__multi_exec(cake__resp_call_t *call);
bool cake__multi_is_strong(const cake__resp_client_t *client);    /* by a key that it has, or watches */
bool cake__multi_key(cake__resp_call_t *exec, cake_slice_t *key); /* of such a one. False: it has others; answered */
void cake__multi_end(cake__resp_client_t *client);
void cake__multi_finish(cake__resp_client_t *client); /* on the loop, once nothing can be taken back */
void cake__unwatch(cake__resp_client_t *client);

#endif
