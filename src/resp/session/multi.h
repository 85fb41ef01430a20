/* multi.h: MULTI, EXEC and WATCH. */
#ifndef CAKE_RESP_SESSION_MULTI_H
#define CAKE_RESP_SESSION_MULTI_H

#include "resp/session/context.h"

extern const cake__command_t cake__multi_commands[];

void cake__multi_queue(cake__resp_call_t *call);
void cake__multi_exec(cake__resp_call_t *call);
/* Parses the queued command at *at, and moves *at to the next one. Returns false if there is no memory. */
bool cake__multi_read(cake__session_t *session, cake__resp_request_t *request, size_t *at);
/* Returns whether `fits` is true for every queued command. */
bool cake__multi_all(cake__session_t *session, bool (*fits)(const cake__resp_call_t *call));
/* Returns whether the transaction uses or watches a register. */
bool cake__multi_is_strong(const cake__session_t *session);
/* Finds the key of such a transaction. Returns false after an error reply if the transaction has other keys. */
bool cake__multi_key(cake__resp_call_t *exec, cake_slice_t *key);
void cake__multi_end(cake__session_t *session);
/* Completes the reply of EXEC. Call this function on the event loop, once no rollback is possible. If a command waits
 * for other nodes, session->gaps is not empty afterward, and the replies must not be sent yet. */
void cake__multi_finish(cake__session_t *session);
/* Follows the replies from offset `from` on to their new offset `to`. The gaps before `from` have lost their reply. */
void cake__multi_move_gaps(cake__session_t *session, size_t from, size_t to);
/* Returns whether the gaps that another node has reported are in order, lie within its reply to EXEC, and name queued
 * commands that need no data. The offsets count from the start of that reply and of the transaction. */
bool cake__multi_accepts_gaps(cake__session_t *session, cake_slice_t gaps, size_t reply_len);
void cake__unwatch(cake__session_t *session);

#endif
