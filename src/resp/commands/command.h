/* command.h: the table of commands, and what each is called with. */
#ifndef CAKE_RESP_COMMAND_H
#define CAKE_RESP_COMMAND_H

#include "resp/keys/key.h"
#include "resp/protocol/reply.h"

#define CAKE__REDIS_VERSION "7.2.4" /* that clients are told */

struct cake__resp_client;

/* A step gives commands one of these. */
typedef struct cake__resp_call {
    struct cake__resp_client *client;
    cake__plan_t *plan;
    const cake_slice_t *words; /* the first is the name */
    size_t count;
    cake__reply_t reply;
    bool is_cache; /* the database is one: this node decides alone what only one client may win */
} cake__resp_call_t;

typedef enum cake__command_flag {
    CAKE__COMMAND_WRITES = 1,
    CAKE__COMMAND_STATE = 2,         /* of the connection: it has a step of its own */
    CAKE__COMMAND_EXCLUSIVE = 4,     /* only one client may win: not in databases of kind data */
    CAKE__COMMAND_OPEN = 8,          /* before AUTH, too */
    CAKE__COMMAND_SUBSCRIBED = 32,   /* also while a connection of RESP2 has subscribed to something */
    CAKE__COMMAND_NO_SCRIPT = 64,    /* not within one */
    CAKE__COMMAND_COUNTED = 1 << 16, /* word `first` is no key, but says how many follow it */
    CAKE__COMMAND_STORES = 1 << 17, /* it writes its first key only, and reads the others; if COUNTED, that is word 1 */
    CAKE__COMMAND_DROPS = 16        /* whole databases: nothing else is written in its step */
} cake__command_flag_t;

typedef struct cake__command {
    const char *name; /* in small letters */
    void (*run)(cake__resp_call_t *call);
    int words; /* with the name; -N: N or more */
    unsigned flags;
    int first, last, step; /* the places of keys; last -1: to the end */
} cake__command_t;

/* The commands on data: the rows of each file, then NULL. */
extern const cake__command_t *const cake__data_commands[];

/* The place of the next key among the words of a command, behind place `after` (0 at first); 0: there is none. */
size_t cake__command_key(const cake__command_t *command, const cake_slice_t *words, size_t count, size_t after);

/* ---- for commands -------------------------------------------------------------------------------------------------*/

bool cake__word_is(cake_slice_t word, const char *option); /* in letters of any size; option: in small ones */
/* These answer with an error, and return false. */
bool cake__word_integer(cake__resp_call_t *call, cake_slice_t word, int64_t *out);
bool cake__word_double(cake__resp_call_t *call, cake_slice_t word, double *out);
void cake__syntax_error(cake__resp_call_t *call);
void cake__wrong_type(cake__resp_call_t *call);
/* False, with the error: the database is of kind data, where two nodes could both say yes. */
bool cake__may_exclude(cake__resp_call_t *call);

/* For a command on one kind. False, with the error: the key is of another. */
bool cake__key_is(cake__resp_call_t *call, cake_slice_t key, cake__key_kind_t kind);

const char *cake__kind_name(cake__key_kind_t kind);
/* The options of HSCAN and SSCAN. False: answered with an error. */
bool cake__read_scan(cake__resp_call_t *call, cake_slice_t *pattern, bool *without_values);
bool cake__glob(cake_slice_t pattern, cake_slice_t text); /* as KEYS has it */

#endif
