/* strong.h: the mode strong, in which each key is a linearizable register. It covers all keys of a strong database, and
 * the keys with a strong prefix in the databases of the modes data and cache.
 *
 *      strong.c        the mode's table, which keys are registers, and which commands they support
 *      register_op.c   how one command runs
 *
 * A command runs on the event loop, between steps, on a copy of its register (transaction.h). The mode then sends the
 * difference as a conditional write. Meanwhile the session is in no step, and other sessions continue. Only a long
 * script runs in a step, on the script thread. */
#ifndef CAKE_RESP_MODES_STRONG_STRONG_H
#define CAKE_RESP_MODES_STRONG_STRONG_H

#include "resp/session/context.h"

typedef struct cake__strong {
    cake__resp_context_t *context;
    cake_store_t *store;
    const cake_alloc_t *alloc;
    cake_registers_t *registers; /* The pointer is NULL until a key is strong. */
    cake__buf_t prefixes;        /* The prefixes are encoded as strings (base/bytes.h). */
} cake__strong_t;

extern const cake__mode_t cake__strong_mode;

void cake__strong_init(cake__strong_t *strong, cake__resp_context_t *context);
/* Checks and encodes the prefixes of the options. Returns 0, CAKE_EINVAL or CAKE_ENOMEM. */
int cake__strong_read_prefixes(const cake_redis_options_t *options, cake__buf_t *prefixes);
/* Takes over the whole database, or else its keys with a strong prefix. */
void cake__strong_adopt(cake__resp_db_t *db, bool is_strong_db, cake_registers_t *registers);
void cake__strong_free(cake__strong_t *strong);

/* Returns whether the key is a register in the database. */
bool cake__is_strong_key(const cake__resp_db_t *db, cake_slice_t key);

/* ---- register_op.c ----------------------------------------------------------------------------------------------- */

/* Returns false if the command has to run again on the next turn of its session. */
bool cake__register_op_run(cake__resp_call_t *call);
/* Returns whether the next cake__register_op_run has to be called on the script thread. */
bool cake__register_op_needs_script_thread(const cake__session_t *session);
/* Returns whether the command of the session has produced a change of its register. */
bool cake__register_op_has_change(const cake__session_t *session);
bool cake__register_op_is_in_flight(const cake__session_t *session);
/* Detaches the session from its operation, if it has one. A write that is in flight continues. */
void cake__register_op_cancel(cake__session_t *session);

/* The next three functions implement CLIENT STRONG-KEYS. The first fetches a page of the registers, and returns false
 * while that page is missing. The second writes the reply, and the third frees the page. */
bool cake__strong_keys_prepare(const cake__resp_call_t *call);
void cake__run_strong_keys(cake__resp_call_t *call);
void cake__strong_keys_finish(cake__session_t *session);

#endif
