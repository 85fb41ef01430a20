/* reissues.h: what a repair writes anew (rule 5) is a new version, with a later stamp. Where its true age matters, its
 * head names the original (base/deadline.h):
 *
 *   a document with a head    its deadline may be changed elsewhere meanwhile. Who holds that change makes it again
 *   one of a collection       a wipe takes it by the age of the original (store/documents/wipe.h)
 *
 * Other documents stay as version 0.1.0 reads them. */
#ifndef CAKE_STORE_REISSUES_H
#define CAKE_STORE_REISSUES_H

#include "store/catching_up/session_wire.h"

/* ---- where the storage may be read ---- */
/* Fills in those of answer->rows that have a seq. */
int cake__reissues_read(cake__session_answer_t *answer, const cake__held_t *keyspace);

/* ---- loop thread; the only error is CAKE_ENOMEM ---- */
/* After the answer is staged: gives what the change writes anew its head. */
int cake__reissues_mark(cake__session_answer_t *answer, const cake__held_t *keyspace, cake__set_change_t *change);
/* Whether the chunk has any from elsewhere. Then it needs a batch of its own. */
bool cake__reissues_come(const cake__session_answer_t *answer);
/* Before the chunk is staged: makes the extensions again that these would replace, or ends the session. */
int cake__reissues_extend(const cake__session_answer_t *answer, cake__receiver_t *receiver, cake__set_change_t *change);

#endif
