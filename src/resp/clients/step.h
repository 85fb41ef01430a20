/* step.h: the commands of many clients, as one write.
 *
 *      between steps ─▶ reading: turns of clients, which edit ─▶ writing ─▶ answers ─▶ a turn of the loop
 *
 * A step has one database. While it runs, the next commands accumulate. If it fails, nothing has been written, and its
 * clients are rolled back. Each of their commands then gets a step of its own, so that only the faulty one fails.
 *
 * While the write of a step waits for the disk, reads of other keys overtake it, in rounds that write nothing
 * (overtaking.c). A script that runs for long is rolled back and repeated on the script thread. A step is also
 * rolled back if another writer changes a key that it depends on (isolation.h). */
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
    cake_lane_t *script_thread; /* This is NULL until a script needs it. */
    bool is_writing;            /* The write of the step has started and the step has not ended. */
    bool has_result;            /* The write has finished with `result` while overtaking reads were running. */
    int result;
    char problem[256];        /* This is a copy of the write's error message. */
    cake__list_t writing;     /* These clients wait for the write. */
    cake__list_t deferred;    /* These clients wait for the next step, because they could not overtake the write. */
    cake__map_t written_keys; /* This map has the hashes of the keys of the write, once a read has needed them. */

    cake__list_t clients;
    bool is_joined;      /* the node, when it began */
    cake__pause_t pause; /* the same */
    uint64_t now_ns, until_ns;
    struct cake__resp_db *db; /* NULL: no command has needed one yet */
    size_t ran;               /* commands that have used it */
    bool is_isolated;         /* No further command may join the step. */
    bool is_on_script_thread;
    bool has_empty_write;        /* A write command has found nothing to change. */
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
void cake__step_want(struct cake__resp_server *server); /* there is something to do between steps, or in one */
void cake__step_written(struct cake__resp_server *server, int err);
/* Opens the script thread for the client's slow command. If that fails, the command keeps its timeout error. */
bool cake__step_open_script_thread(cake__resp_client_t *client);
void cake__reply_failure(const cake__reply_t *reply, int err, const char *problem); /* problem may be NULL */
/* Works like cake__reply_failure for an error of the store or the registers, which a stopped node may have caused. */
void cake__reply_node_failure(const struct cake__resp_server *server, const cake__reply_t *reply, int err,
                              const char *problem);

/* ---- overtaking.c -------------------------------------------------------------------------------------------------*/

static inline bool cake__may_use_any_key(const cake__command_t *command)
{
    return !cake__has_keys(command) || (command->flags & CMD_ANY_KEY) != 0;
}

/* Returns whether the storage backend can be read while a write waits for the disk. */
bool cake__overtaking_is_possible(const struct cake__resp_server *server);
/* Returns whether the command may run before the write that is in progress has finished. */
bool cake__may_overtake(const cake__resp_call_t *call);
/* Call this before each command of a script. If the script overtakes a write but the command may not, the function
 * pauses the transaction and returns false. The script then starts again after the write. */
bool cake__overtaking_admits(const cake__resp_call_t *call);
/* Returns whether the command should stay out of the current step, in order to overtake its write. */
bool cake__should_overtake(const cake__resp_client_t *client, const cake__command_t *command);

/* ---- turn.c -------------------------------------------------------------------------------------------------------*/

void cake__turn_on_loop(cake__resp_client_t *client); /* its next commands, as far as they need no data */
static inline bool cake__needs_script_thread(const cake__resp_client_t *client)
{
    return client->slow_command == client->commands + 1;
}

void cake__turn_in_step(cake__resp_client_t *client);
unsigned cake__db_of(const cake__command_t *command, unsigned selected); /* that a command on data uses */
/* Lets the client wait for the keys of its command. Returns false if there is no memory. */
bool cake__await_keys(const cake__resp_call_t *call);
/* The command of the result is NULL if its name is unknown, or if there are no arguments. */
cake__resp_call_t cake__call_of(cake__resp_client_t *client, const cake_slice_t *argv, size_t argc);

/* ---- multi.c ------------------------------------------------------------------------------------------------------*/

void cake__multi_queue(cake__resp_call_t *call);
void cake__multi_exec(cake__resp_call_t *call);
/* Returns whether `fits` is true for every queued command. */
bool cake__multi_all(cake__resp_client_t *client, bool (*fits)(const cake__resp_call_t *call));
/* Appends the shared settings that the queued commands change, as the body of a CAKE__ITEM_SETTINGS. */
void cake__multi_list_settings(cake__resp_client_t *client, cake__buf_t *settings);
bool cake__multi_is_strong(const cake__resp_client_t *client);    /* by a key that it has, or watches */
bool cake__multi_key(cake__resp_call_t *exec, cake_slice_t *key); /* of such a one. False: it has others; answered */
void cake__multi_end(cake__resp_client_t *client);
void cake__multi_finish(cake__resp_client_t *client); /* on the loop, once nothing can be taken back */
void cake__unwatch(cake__resp_client_t *client);

#endif
