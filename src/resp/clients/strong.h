/* strong.h: keys that are registers: all of a strong database, and in others those with a strong prefix.
 *
 *      strong.c   which commands go there, and which are refused
 *      errand.c   how one runs
 *
 * The commands are the same as everywhere. They run on the loop, between steps, on a copy of the one register
 * (transaction.h), and what they have made of it is sent as a change. Meanwhile their client is in no step, and others
 * continue. Only a long script runs in a step, on the script thread. */
#ifndef CAKE_RESP_STRONG_H
#define CAKE_RESP_STRONG_H

#include "resp/clients/client.h"

#define CAKE__ONE_KEY "each strong key is a separate linearizable register"

#define CAKE__REGISTER_CAPABILITIES ((cake__capabilities_t){.allows_atomic = true, .orders_writes = true})

/* Of a server. */
typedef struct cake__strong {
    cake_registers_t *registers; /* NULL: no key is strong */
    cake__buf_t prefixes;        /* as strings of base/bytes.h */
    size_t calls;                /* the loop's: that are under way */
} cake__strong_t;

/* ---- strong.c -----------------------------------------------------------------------------------------------------*/

int cake__strong_init(cake__strong_t *strong, const cake_redis_options_t *options); /* CAKE_EINVAL, CAKE_ENOMEM */
cake_slice_t cake__first_key(const cake__resp_call_t *call);                        /* it has one */

/* The next two functions return false after an error reply. The first gives a call on a strong key its capabilities.
 * The second follows it for a command within EXEC or a script. */
bool cake__strong_route(cake__resp_call_t *call, unsigned db);
bool cake__strong_admits(cake__resp_call_t *call);

/* ---- errand.c: on the loop ----------------------------------------------------------------------------------------*/

/* False: it waits, and is to run again once its client has a turn. */
bool cake__errand_run(cake__resp_call_t *call);
/* Returns whether the next cake__errand_run has to be called on the script thread instead. */
bool cake__errand_needs_script_thread(const cake__resp_client_t *client);
/* Returns whether the client's command has produced a change of its register. */
bool cake__errand_has_change(const cake__resp_client_t *client);
bool cake__errand_is_out(const cake__resp_client_t *client); /* so it takes no turn */
void cake__errand_drop(cake__resp_client_t *client);         /* if it has one. A change that is out goes on */

#endif
