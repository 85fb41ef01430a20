/* collections.h: the code that the commands of hashes, lists, sets and sorted sets share. A row may name a cake__run_
 * function directly, which then takes the data type from the group of the row. The key is in argument 1. */
#ifndef CAKE_RESP_COMMANDS_TYPES_COLLECTIONS_H
#define CAKE_RESP_COMMANDS_TYPES_COLLECTIONS_H

#include "resp/commands/listing.h"

/* ---- Single elements (elements.c) -------------------------------------------------------------------------------- */

void cake__run_count(cake__resp_call_t *call);           /* HLEN, LLEN, SCARD and ZCARD have this function. */
void cake__run_get_element(cake__resp_call_t *call);     /* HGET, SISMEMBER and ZSCORE have this function. */
void cake__run_get_elements(cake__resp_call_t *call);    /* HMGET, SMISMEMBER and ZMSCORE have this function. */
void cake__run_remove_elements(cake__resp_call_t *call); /* HDEL, SREM and ZREM have this function. */

/* ---- Iteration (scan.c), where CAKE__KEY_NONE selects the keys of the database ----------------------------------- */

/* Replies with all entries whose names match the pattern, which may be NULL. The format 0 replies with their number. */
void cake__reply_all(cake__resp_call_t *call, cake__key_kind_t kind, const cake_slice_t *pattern, unsigned format);
/* Works like cake__reply_all for at most `most` keys of one hash slot. The function examines all keys. */
void cake__reply_slot_keys(cake__resp_call_t *call, unsigned slot, uint64_t most, unsigned format);
/* Runs a command of the SCAN family. The reply has the names, and whatever the format adds. */
void cake__reply_page(cake__resp_call_t *call, cake__key_kind_t kind, unsigned format);
/* Runs RANDOMKEY in the store. */
void cake__reply_random_stored_key(cake__resp_call_t *call);

/* ---- Random choice (random.c) ------------------------------------------------------------------------------------ */

/* Initializes the listing with a random sample. With a negative count, an element may be picked repeatedly. */
void cake__pick_elements(cake__resp_call_t *call, int64_t count, bool with_values, cake__listing_t *out);
/* Runs a command such as HRANDFIELD. If the call has the option, which may be NULL, the reply also has this format. */
void cake__reply_random(cake__resp_call_t *call, const char *option, unsigned option_format);

/* ---- Union, intersection and difference (set_algebra.c) ---------------------------------------------------------- */

/* The variant of a row is one of these operators. A row with CMD_WRITE stores the result. */
typedef enum cake__set_operator {
    CAKE__UNION,
    CAKE__INTERSECTION,
    CAKE__DIFFERENCE,
    CAKE__INTERSECTION_SIZE
} cake__set_operator_t;

void cake__run_set_algebra(cake__resp_call_t *call);
void cake__set_algebra_narrow_excerpt(const cake__resp_call_t *call, cake_slice_t key, cake__excerpt_t *excerpt);

/* ---- Pops from lists and sorted sets (pop.c). A row with CMD_BLOCKING has a timeout. ----------------------------- */

/* The variant of a row is one of these ends, unless an argument names the end. */
enum { CAKE__POP_FIRST, CAKE__POP_LAST };

typedef struct cake__pop {
    cake__key_kind_t kind;
    const cake_slice_t *keys; /* The command pops from the first key that has elements. */
    size_t key_count;
    bool from_end;     /* The command pops the last item, or the highest score. */
    int64_t most;      /* The command pops at most this many elements. */
    uint64_t until_ms; /* The command blocks until this time, or not at all if it is 0. */
    /* cake__pop_find sets the next two members. */
    cake_slice_t key;
    cake__listing_t elements;
} cake__pop_t;

void cake__run_blocking_pop(cake__resp_call_t *call); /* BLPOP, BRPOP, BZPOPMIN and BZPOPMAX have this function. */
void cake__run_mpop(cake__resp_call_t *call);         /* LMPOP, ZMPOP, BLMPOP and BZMPOP have this function. */

/* Describes the wait for the keys of the row's first key specification. */
cake__wait_t cake__pop_describe_wait(const cake__resp_call_t *call);
void cake__pop_narrow_excerpt(const cake__resp_call_t *call, cake_slice_t key, cake__excerpt_t *excerpt);

/* Returns a pop of one element from argument 1. */
cake__pop_t cake__pop_of(const cake__resp_call_t *call);
/* The next three functions return false after an error reply. The count is argument 2, or 1 if that is absent. */
bool cake__pop_parse_count(cake__resp_call_t *call, int64_t *count);
bool cake__pop_parse_end(cake__resp_call_t *call, cake_slice_t arg, cake__key_kind_t kind, bool *is_last);
bool cake__pop_parse_timeout(cake__resp_call_t *call, cake_slice_t arg, cake__pop_t *pop);
/* Lists the elements to pop. Returns false if the command has blocked, has failed, or has replied with `none`. */
bool cake__pop_find(cake__resp_call_t *call, cake__pop_t *pop, void (*none)(const cake__reply_t *reply));
/* Removes the listed elements, replies with them, and frees the listing. */
void cake__pop_finish(cake__resp_call_t *call, cake__pop_t *pop, unsigned format);

#endif
