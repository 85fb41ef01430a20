/* cross_slot.h runs a command whose keys are in several hash slots, which a sharded database rejects. A command that
 * moves one element becomes a removal and an insertion. The keys of any other command are renamed into the slot of its
 * first key, and are renamed back afterward:
 *
 *      SUNIONSTORE a b   ─▶   RENAMENX b {slot of a}b;  SUNIONSTORE a {slot of a}b;  RENAME {slot of a}b b
 *
 * The steps are not atomic, so no other client may use the database, and no key may expire meanwhile. */
#ifndef DATACAKE_APP_MIGRATION_CROSS_SLOT_H
#define DATACAKE_APP_MIGRATION_CROSS_SLOT_H

#include "redis_client/target.h"

/* Sets *is_sharded if the database, which must be empty, rejects commands across slots. */
bool cross_slot_probe(target_t *target, unsigned db, bool *is_sharded);

/* Works like target_send, but moves the keys into one slot if necessary. on_reply receives the target. */
bool cross_slot_send(target_t *target, unsigned db, resp_words_t command, target_reply_fn on_reply);

#endif
