/* reissues.h: what a repair writes anew (rule 5) is a new version, with a later stamp. Where its true age matters, the
 * head of such a *copy* names the original (base/deadline.h), and so does that of an extension of it:
 *
 *   in a keyspace with deadlines   one may be changed elsewhere meanwhile. Who holds a change that is later than the
 *                                  original makes it again, of the copy. That is a copy, too, and names its original
 *   of a collection                a wipe takes it by the age of the original (store/documents/wipe.h)
 *
 * Other documents stay as version 0.1.0 reads them. Such a copy is known by its actor, and taken for one of the
 * document that has its value, if the deadline of that was given after the copy's stamp. */
#ifndef CAKE_STORE_REISSUES_H
#define CAKE_STORE_REISSUES_H

#include "store/catching_up/session_wire.h"

/* ---- where the storage may be read ---- */
/* Fills in the rows that are wanted. Records and absent ids whose rows are too much for one batch are left. */
int cake__reissues_read(cake__session_answer_t *answer, const cake__held_t *keyspace);

/* ---- loop thread; the only error is CAKE_ENOMEM ---- */
/* Whether a copy of this document names its original, and what its head says then. Verify makes copies, too. The
 * lineage goes on as that of an extension at now_ms; UINT64_MAX: from the very write that is copied. */
bool cake__copy_takes_head(const cake_store_t *store, bool has_deadlines, const cake__value_t *value);
cake__lineage_t cake__copy_lineage(const cake_record_t *old, const cake__value_t *value, uint64_t now_ms);
/* Notes which rows have to be read before the answer is staged. None: answer->rows and answer->met stay NULL. */
int cake__reissues_want(cake__session_answer_t *answer, const cake__held_t *keyspace, const cake__receiver_t *receiver);
/* After the answer is staged: gives what the change writes anew its head. */
int cake__reissues_mark(cake__session_answer_t *answer, const cake__held_t *keyspace, cake__set_change_t *change);
/* Whether the chunk has any from elsewhere. Then it needs a batch of its own. */
bool cake__reissues_come(const cake__session_answer_t *answer);
/* Whether this record from elsewhere may replace an extension that has to stay. Then only a session may bring it. */
bool cake__reissue_undoes(const cake__set_change_t *change, const cake_record_t *record, const cake__value_t *value);
/* Before the chunk is staged: makes the extensions again that it would replace, or ends the session. */
int cake__reissues_extend(cake__session_answer_t *answer, const cake__held_t *keyspace, cake__receiver_t *receiver,
                          cake__set_change_t *change);

#endif
