/* consistent.h: the databases in mode consistent, as a client's node serves them. See docs/internals/consistent.md.
 *
 *      client ──▶ forward.c ──▶ item ──▶ runner.c, on the leader ──▶ effects ──▶ log ──▶ notices.c, on every node
 *
 *   consistent.c     startup, shutdown and the timer          mode.c          the table of the mode (session/mode.h)
 *   forward.c        a client's commands and their replies    prepare.c       round trips before INFO or SUBSCRIBE
 *   notices.c        waking clients, and their messages       messages.c      ordering messages across moves
 *   subscriptions.c  reporting the subscribers of this node   nested.c        the statistics of nested commands
 *   busy.h           BUSY errors and SCRIPT KILL              outage.c        the clients of a silent group
 *   saving.h         BGSAVE and LASTSAVE                      shard_check.h   what sharding would cost
 *   lookahead.h      which commands share an item             postponement.c  invalidations after a reply
 *
 * The functions here run on the event loop thread, and do nothing until the mode is open. */
#ifndef CAKE_RESP_MODES_CONSISTENT_NODE_CONSISTENT_H
#define CAKE_RESP_MODES_CONSISTENT_NODE_CONSISTENT_H

#include "resp/session/channels.h"
#include "resp/modes/consistent/node/busy.h"
#include "resp/modes/consistent/shards/shards.h"
#include "resp/session/outage.h"

/* The mode keeps this state for each session. */
typedef struct cake__consistent_session {
    struct cake__forward *forward; /* The pointer is NULL until the session sends its first item (forward.c). */
    struct cake__inquiry *inquiry; /* The current command asks the leader about a long script (busy.h). */
    uint64_t admitted_command;     /* The command with this number, counting from 1, can no longer fail with BUSY. */
    uint64_t wrote_ns;             /* The latest item that may have written has ended at this time. */
} cake__consistent_session_t;

#define CAKE__SWITCH_CHANNEL "+switch-master" /* Sentinel clients subscribe to this channel. */

/* mode.c */

extern const cake__mode_t cake__consistent_mode;

/* consistent.c */

void cake__consistent_init(cake__consistent_t *consistent, cake__resp_context_t *context);
/* Gives a database this mode. */
void cake__consistent_adopt(cake__resp_db_t *db);
/* Opens the mode for the first consistent databases, which must have been adopted. Returns 0, CAKE_EINVAL or
 * CAKE_ENOMEM. Call cake__consistent_free in any case. */
int cake__consistent_open(cake__consistent_t *consistent, const cake_redis_options_t *options);
/* Replaces the databases of the open mode. Both masks may be 0. */
void cake__consistent_set_dbs(cake__consistent_t *consistent, uint32_t dbs, uint32_t sharded_dbs);
int cake__consistent_start(cake__consistent_t *consistent);
/* Runs one item as the callback of the executor. The simulator wraps the function to charge time for its work. */
cake__execution_outcome_t cake__consistent_execute(cake__executor_t *executor, const cake__execution_t *execution);
/* The server must then wait until cake__shards_are_busy returns false. */
void cake__consistent_stop(cake__consistent_t *consistent);
void cake__consistent_free(cake__consistent_t *consistent);
/* Starts to change a setting. Later commands of this node see the new value. */
void cake__consistent_set(cake__consistent_t *consistent, cake__shared_setting_t setting, uint64_t value);

/* forward.c. A step may call the first three functions on any thread. */
bool cake__is_forwarded(const cake__session_t *session, const cake__command_t *command);
bool cake__forward_is_in_flight(const cake__session_t *session);
/* Returns whether the leader has replied to the session's next command, which therefore must not be rejected. */
bool cake__forward_has_result(const cake__session_t *session);
/* Sends the command and its pipeline. Returns true if the command has instead received an error reply. */
bool cake__forward_command(cake__resp_call_t *call);
/* Continues a command that an item covers. CAKE__PROCEED means that the command has yet to be sent or run. */
cake__outcome_t cake__forward_resume(cake__resp_call_t *call);
/* Returns the number, counting from 1, of the last command that is on its way to the leader and may block, or 0. */
uint64_t cake__forward_last_blocking(const cake__session_t *session);
/* Resumes the clients whose replies have waited for writes that this node has now applied. */
void cake__forward_release(cake__consistent_t *consistent);
size_t cake__forward_reply_bytes(const cake__session_t *session);
void cake__forward_finish(cake__session_t *session); /* The dispatcher has finished a command. */
void cake__forward_cancel(cake__session_t *session);

/* prepare.c */
/* Some commands run on this node, but after a round trip to the leader. Returns false until that has ended. */
bool cake__forward_prepare(const cake__resp_call_t *call);
/* Delays a command that has to follow the invalidations of all acknowledged writes. */
cake__outcome_t cake__forward_await_invalidations(const cake__resp_call_t *call);
/* Delays TIME for about a second at most, until this node knows the cluster time. */
cake__outcome_t cake__forward_await_time(const cake__resp_call_t *call);
/* Returns the error of the round trip of cake__forward_prepare. */
int cake__forward_error(const cake__session_t *session);

/* nested.c */
/* Counts the commands of a trace, and shows them to monitors. Returns whether the last one has failed. */
bool cake__nested_replay(const cake__resp_call_t *call, cake_slice_t trace);

/* messages.c */
void cake__messages_note(cake__shard_t *shard, cake_slice_t messages);
void cake__messages_note_arrival(cake__shard_t *shard, cake_slice_t record);
/* Queues the delayed messages whose turn has come. */
void cake__messages_release(cake__consistent_t *consistent);

/* notices.c */
/* Appends the effects without the values that no client of another node needs. */
void cake__notices_abridge(cake_slice_t effects, cake__buf_t *out);
void cake__notices_reset(cake__executor_t *executor);
void cake__notices_note(cake__executor_t *executor, uint64_t number, cake_slice_t effects);
void cake__notices_skip(cake__executor_t *executor, uint64_t number);
bool cake__notices_are_wanted(cake__executor_t *executor);
/* Queues a message for the subscribers of this node only. */
void cake__notices_publish(cake__consistent_t *consistent, cake_slice_t channel, cake_slice_t text);
/* Call this function while no step reads or writes, and after the clients have taken their replies. */
void cake__notices_deliver(cake__consistent_t *consistent);
/* Announces a push to an unsharded key, which this node has just sent. */
void cake__notices_expect(cake__consistent_t *consistent, unsigned db, cake_slice_t key);

/* postponement.c */
void cake__postponements_deliver(cake__consistent_t *consistent);

/* outage.c */
/* Returns whether the node has lost its leader, and closes this session as soon as no command is in flight. */
bool cake__outage_is_stranded(const cake__session_t *session);
/* Closes the connections of the clients that `matches` selects. */
void cake__outage_release(cake__consistent_t *consistent, bool (*matches)(const cake__session_t *session));
/* Restarts the time after which a node that does not serve has an outage. */
void cake__outage_postpone(cake__consistent_t *consistent);
void cake__outage_check(cake__consistent_t *consistent);
/* Returns whether the client has selected a consistent database during an outage. A step may call this function and
 * the next one on any thread. */
bool cake__outage_affects(const cake__session_t *session);
void cake__outage_reply(cake__resp_call_t *call);

/* subscriptions.c */
/* Writes the body of an item that counts the names of a subscribing command as if it had run. */
void cake__subscriptions_anticipate(const cake__resp_call_t *call, cake__interest_kind_t kind, cake__buf_t *body);
/* Reports the number of subscribers of a topic to the leader. */
void cake__subscriptions_report(cake__consistent_t *consistent, const cake__topic_t *topic);
void cake__subscriptions_renew(cake__consistent_t *consistent);

/* Returns the error with which a sharded database rejects a command between MULTI and EXEC, or NULL. */
const char *cake__consistent_queue_rejection(const cake__resp_call_t *call);

#endif
