/* command.h: the table of commands, and what each is called with. */
#ifndef CAKE_RESP_COMMAND_H
#define CAKE_RESP_COMMAND_H

#include "resp/protocol/reply.h"
#include "types/engine/elements.h"

#define CAKE__REDIS_VERSION "7.2.4" /* that clients are told */

struct cake__resp_client;

/* A step gives commands one of these. */
typedef struct cake__resp_call {
    struct cake__resp_client *client;
    cake__txn_t *txn;
    const cake_slice_t *argv;
    size_t argc;
    cake__reply_t reply;
    bool is_cache;         /* The database mode is cache, so this node decides commands such as SET NX alone. */
    bool is_strong;        /* its key is a register: a majority decides */
    bool is_consistent;    /* The database is a Raft group. The command runs on its leader, with txn->direct. */
    bool is_error_counted; /* An error reply only passes on the error of a nested command. */
    bool only_checks;      /* A subcommand is validated but does not run. */
    uint32_t hits, misses; /* MGET counts its keys here for the metrics. Other commands leave both members 0. */
} cake__resp_call_t;

typedef enum cake__command_flag {
    CAKE__COMMAND_WRITES = 1,
    CAKE__COMMAND_STATE = 2,        /* of the connection: it has a step of its own */
    CAKE__COMMAND_EXCLUSIVE = 4,    /* The command must be atomic, so mode data rejects it. */
    CAKE__COMMAND_OPEN = 8,         /* before AUTH, too */
    CAKE__COMMAND_SUBSCRIBED = 32,  /* also while a connection of RESP2 has subscribed to something */
    CAKE__COMMAND_NO_SCRIPT = 64,   /* not within one */
    CAKE__COMMAND_COUNTED = 128,    /* word `first` is no key, but says how many follow it */
    CAKE__COMMAND_STORES = 256,     /* it writes its first key only, and reads the others; if COUNTED, that is word 1 */
    CAKE__COMMAND_GEO_TARGET = 512, /* The command writes only if STORE or STOREDIST names a second key. */
    CAKE__COMMAND_STREAM_KEYS = 4096, /* The keys are the first half of the words after STREAMS. */
    CAKE__COMMAND_DROPS = 16          /* whole databases: nothing else is written in its step */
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
size_t cake__command_next_key(const cake__command_t *command, const cake_slice_t *words, size_t count, size_t after);
/* Returns whether the command is a write with these arguments. */
bool cake__command_writes(const cake__command_t *command, const cake_slice_t *words, size_t count);

/* ---- its words (words.c) ------------------------------------------------------------------------------------------*/

typedef struct cake__command_name {
    char text[24];
} cake__command_name_t;

cake__command_name_t cake__command_name(const cake__resp_call_t *call); /* in small letters */
bool cake__arg_is(cake_slice_t arg, const char *option);           /* in letters of any size; option: in small ones */
int cake__arg_index(cake_slice_t arg, const char *const *options); /* they end with NULL; -1: it is none */
bool cake__parse_double(cake_slice_t arg, double *out);            /* never NaN */
bool cake__glob_match(cake_slice_t pattern, cake_slice_t text);    /* as KEYS has it */

/* For a function that runs several commands. */
static inline bool cake__is_named(const cake__resp_call_t *call, const char *name)
{
    return call->argv[0].len == strlen(name) && cake__arg_is(call->argv[0], name);
}

/* All from here on that return false have answered with an error. These always do. */
bool cake__reject(cake__resp_call_t *call, const char *error);
bool cake__syntax_error(cake__resp_call_t *call);
bool cake__wrong_type(cake__resp_call_t *call);
bool cake__wrong_arity(cake__resp_call_t *call);

#define CAKE__NO_INTEGER "value is not an integer or out of range"
#define CAKE__OVERFLOW   "increment or decrement would overflow"

bool cake__arg_integer(cake__resp_call_t *call, cake_slice_t arg, int64_t *out);
bool cake__arg_at_least(cake__resp_call_t *call, cake_slice_t arg, int64_t least, const char *error, int64_t *out);
bool cake__arg_double(cake__resp_call_t *call, cake_slice_t arg, double *out);

/* As the options of SET are called. */
typedef enum cake__time_unit { CAKE__EX, CAKE__PX, CAKE__EXAT, CAKE__PXAT } cake__time_unit_t;

bool cake__arg_expiry(cake__resp_call_t *call, cake_slice_t arg, cake__time_unit_t unit, int64_t least,
                      int64_t *unix_ms);

#define CAKE__FLOAT_TEXT 5000u /* the greatest long double has 4,933 digits */

/* The number in *text and that in word, as text in room. */
bool cake__arg_add_float(cake__resp_call_t *call, cake_slice_t arg, const char *error, char *room, cake_slice_t *text);

/* ---- its keys (command.c) -----------------------------------------------------------------------------------------*/

/* False: the database is of kind data, where two nodes could both say yes. */
bool cake__require_atomic(cake__resp_call_t *call);
/* Returns false, and replies with an error, unless the database is in mode consistent. */
bool cake__require_dataset(cake__resp_call_t *call);
/* A blocking command calls this function when it has found nothing. If the result is true, the command must not reply,
 * and runs again when one of its keys has changed or its time is over. until_ms is UINT64_MAX without a timeout. */
bool cake__block(cake__resp_call_t *call, uint64_t until_ms);
bool cake__check_type(cake__resp_call_t *call, cake_slice_t key, cake__key_kind_t kind); /* or nothing */
bool cake__read_string(cake__resp_call_t *call, cake_slice_t key, cake__string_t *out);
/* Calls fn with the string that word 1 names, which is empty if the key does not exist, or replies with WRONGTYPE. */
void cake__visit_string(cake__resp_call_t *call, cake__text_fn fn, void *arg);

const char *cake__kind_name(cake__key_kind_t kind);
cake__key_kind_t cake__kind_of_command(const cake__resp_call_t *call); /* on a collection: its name says which */

#define CAKE__OVER_MAXMEMORY   "OOM command not allowed when used memory > 'maxmemory'."
#define CAKE__LARGE_RESULT     (16u << 20)  /* A smaller result is within every limit, and grows gradually. */
#define CAKE__REPLY_MAX        (512u << 20) /* bytes */
#define CAKE__REPLY_TOO_LONG   "the reply would exceed 512 MiB: request the data in smaller parts"
#define CAKE__SCRIPT_TOO_LARGE "the script exceeded the memory limit of 64 MiB; nothing was written"

/* Fails the transaction if a result of this size is too large. Returns false if the transaction has failed. */
bool cake__result_fits(cake__txn_t *txn, size_t bytes);
/* Works like cake__result_fits, for the reply so far and `more` bytes. */
bool cake__reply_fits(cake__resp_call_t *call, size_t more);
/* Once the `count` items of a result are large, tries to make room for the largest allowed result. Returns the array,
 * which may have moved. The caller still has to grow the array if it is full. */
void *cake__result_reserve(const cake__txn_t *txn, void *items, size_t count, size_t *capacity, size_t size);

/* NULL: there is none. The transaction fails if the answer gets too long, as by naming one key again and again. */
void cake__reply_value(cake__resp_call_t *call, const cake_slice_t *value);

/* Keyspace events. _new: before the key is written; it may pause. _change: of kind none if keys of any kind have it.
 * _removed: after elements were, and so perhaps the key. */
void cake__notify_new(cake__resp_call_t *call, cake_slice_t key);
void cake__notify_change(cake__resp_call_t *call, cake__key_kind_t kind, const char *event, cake_slice_t key);
void cake__notify_removed(cake__resp_call_t *call, cake__key_kind_t kind, const char *event, cake_slice_t key);

/* With their events. */
bool cake__delete(cake__resp_call_t *call, cake_slice_t key);                  /* false: there was none */
void cake__expire(cake__resp_call_t *call, cake_slice_t key, int64_t unix_ms); /* it is there */

#endif
