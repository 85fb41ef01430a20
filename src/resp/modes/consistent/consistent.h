/* consistent.h: the databases in mode consistent, which are one Raft group. See docs/internals/consistent.md.
 *
 *      client ──▶ forward.c ──▶ item ──▶ runner.c, on the leader ──▶ effects ──▶ log ──▶ notices.c, on every node
 *
 *   consistent.c     startup, shutdown and the timer        item.h           the formats of items and results
 *   forward.c        a client's commands and their replies  runner.h         running commands against the dataset
 *   notices.c        waking clients, and their messages     upkeep.c         expiry and eviction
 *   subscriptions.c  the subscriptions of all nodes         machine.c        the state machine
 *   nested.c         the statistics of nested commands      request.h        the requests of the C API
 *   busy.h           BUSY errors and SCRIPT KILL            history.c        the versions after a rescue
 *   units.c          the health of the groups               outage.c         the clients of a silent group
 *   mode.c           the table of the mode (session/mode.h)
 *   prepare.c        round trips before INFO or SUBSCRIBE   settings.c       the shared settings
 *   shards.h         the groups of sharded databases        messages.c       ordering messages across moves
 *
 * The functions here run on the event loop thread, and do nothing if no database is consistent. */
#ifndef CAKE_RESP_MODES_CONSISTENT_CONSISTENT_H
#define CAKE_RESP_MODES_CONSISTENT_CONSISTENT_H

#include <stdatomic.h>

#include "cluster/health_port.h"
#include "group/executor.h"
#include "resp/session/channels.h"
#include "resp/modes/consistent/busy.h"
#include "resp/modes/consistent/shards.h"
#include "resp/session/outage.h"

/* The mode keeps this state for each session. */
typedef struct cake__consistent_session {
    struct cake__forward *forward; /* The pointer is NULL until the session sends its first item (forward.c). */
    struct cake__inquiry *inquiry; /* The current command asks the leader about a long script (busy.h). */
    uint64_t admitted_command;     /* The command with this number, counting from 1, can no longer fail with BUSY. */
} cake__consistent_session_t;

typedef struct cake__consistent {
    cake__resp_context_t *context;
    cake_store_t *store;
    const cake_alloc_t *alloc;
    uint32_t dbs; /* The mask has a bit for each consistent database. */
    cake_groups_t *groups;
    uint32_t replicas;
    uint64_t script_timeout_ms; /* In Redis, CONFIG SET cannot make a script fail, so it cannot lower this limit. */
    cake__shard_t home;
    cake__sharding_t sharding;
    cake__busy_t busy;
    cake__dataset_status_t
        status; /* The leader has sent this status. The local replica updates its keys and settings. */
    uint64_t peak_bytes;
    uint64_t commands_per_second;
    uint64_t sampled_commands; /* The server had run this many commands when commands_per_second was computed. */
    uint64_t sampled_ns;
    cake_timer_t timer;
    cake_timer_t collector; /* The timer runs while the dataset has more garbage to free. */
    cake__buf_t scratch;

    cake__list_t held;      /* These replies wait until this node has applied their writes (forward.c). */
    cake__buf_t changes;    /* The changed keys have the encoding of session/changes.h, and wait like the messages. */
    cake__buf_t signals;    /* These changes are for the blocked commands (blocking/signals.h). */
    cake__buf_t messages;   /* The messages wait until no step is running. */
    bool has_replaced_keys; /* All keys count as changed. */
    bool has_stale_caches;  /* All caching clients have to flush their caches. */
    bool has_lost_messages;
    bool has_delayed_messages; /* The messages of a shard wait for those of another one (messages.c). */
    bool has_notices;          /* A step has to call cake__notices_deliver. */

    uint64_t epoch;      /* A new epoch replaces all subscriptions of this node. The value 0 requests a new one. */
    uint64_t renewal_ns; /* The node renews the lease of its subscriptions at this time. */

    uint64_t outage_ns;          /* An outage begins at this time, unless the node serves before it. */
    _Atomic uint32_t outage_dbs; /* The mask has a bit for each database of which no key has been served for long. */
    cake__bucket_set_t silent_buckets[CAKE_REDIS_DBS_MAX]; /* The owners of these buckets are silent. */
    atomic_uint failed_slots;                              /* The owners of this many slots of database 0 are down. */
    uint64_t flush_ns; /* An outage flushes the caches of the clients again at this time, if it has to. */
    /* The sessions up to this ID were open when a shard fell silent. The value is 0 while no shard is silent. */
    uint64_t last_uninformed_id;
    /* The sessions up to this ID were open when the node lost its leader. The value is 0 while it has a leader. */
    uint64_t last_stranded_id;

    /* The local replica of the home group has these fences. cake__port_facts_t explains the masks. */
    uint32_t converting_dbs;
    uint32_t exported_dbs;
} cake__consistent_t;

#define CAKE__DATASET_CAPABILITIES                                                                                     \
    ((cake__capabilities_t){.allows_atomic = true, .orders_writes = true, .has_dataset = true})
#define CAKE__LRU_SAMPLES    10u              /* Eviction chooses the least used of this many random keys. */
#define CAKE__SWITCH_CHANNEL "+switch-master" /* Sentinel clients subscribe to this channel. */

/* The names end with NULL. */
extern const char *const cake__eviction_policies[];

static inline cake__shard_t *cake__shard_of(cake__executor_t *executor)
{
    return CAKE_CONTAINER_OF(executor, cake__shard_t, executor);
}

/* mode.c */

extern const cake__mode_t cake__consistent_mode;

/* The next two functions implement `settings` and `put_memory` of cake__mode_t, on a node and in the runner. */
cake__db_settings_t cake__dataset_settings(const uint64_t settings[CAKE__SETTINGS]);
void cake__dataset_put_memory(uint64_t limit, uint64_t bytes, uint64_t peak_bytes, cake__buf_t *text);

/* consistent.c */

/* Gives the consistent databases their mode. Returns 0, CAKE_EINVAL or CAKE_ENOMEM. */
int cake__consistent_init(cake__consistent_t *consistent, cake__resp_context_t *context,
                          const cake_redis_options_t *options);
int cake__consistent_start(cake__consistent_t *consistent);
/* Runs one item as the callback of the executor. The simulator wraps the function to charge time for its work. */
cake__execution_outcome_t cake__consistent_execute(cake__executor_t *executor, const cake__execution_t *execution);
/* The server must then wait until cake__shards_are_busy returns false. */
void cake__consistent_stop(cake__consistent_t *consistent);
void cake__consistent_free(cake__consistent_t *consistent);
/* Returns the ID of the node that leads the group with this slot, as far as this node knows, or 0. */
uint16_t cake__consistent_slot_leader(const cake__consistent_t *consistent, unsigned db, unsigned slot);
/* Returns whether this node knows the database to be sharded. Any thread may call this function. */
bool cake__consistent_is_sharded(const cake__consistent_t *consistent, unsigned db);
/* Sends an item to the leader. If the function returns 0, fn receives an encoded cake__item_result_t or an error. */
int cake__consistent_submit(cake__consistent_t *consistent, const cake__item_t *item, cake_group_fn fn, void *arg);
/* Sends the bytes in consistent->scratch, followed by the item unless it is NULL. */
int cake__shard_submit(cake__shard_t *shard, const cake__item_t *item, cake_group_fn fn, void *arg);
/* Starts to change a setting. Later commands of this node see the new value. */
void cake__consistent_set(cake__consistent_t *consistent, cake__shared_setting_t setting, uint64_t value);

/* forward.c. A step may call the first three functions on any thread. */
bool cake__is_forwarded(const cake__session_t *session, const cake__command_t *command);
bool cake__forward_is_in_flight(const cake__session_t *session);
/* Returns whether the leader has replied to the session's next command, which therefore must not be rejected. */
bool cake__forward_has_result(const cake__session_t *session);
/* Sends the command and its pipeline. Returns true if the command has instead received an error reply. */
bool cake__forward_command(cake__resp_call_t *call);
/* Returns true if the command has its reply. Otherwise, the client either wants to wait or has to send again. */
bool cake__forward_take(cake__resp_call_t *call);
/* Returns the number, counting from 1, of the last command that is on its way to the leader and may block, or 0. */
uint64_t cake__forward_last_blocking(const cake__session_t *session);
/* Resumes the clients whose replies have waited for writes that this node has now applied. */
void cake__forward_release(cake__consistent_t *consistent);
void cake__forward_cancel(cake__session_t *session);

/* prepare.c */
/* Some commands run on this node, but after a round trip to the leader. Returns false until that has ended. */
bool cake__forward_prepare(const cake__resp_call_t *call);
/* Delays a command that has to follow the invalidations of all acknowledged writes. */
cake__outcome_t cake__forward_await_invalidations(const cake__resp_call_t *call);
/* Returns the error of the round trip of cake__forward_prepare. */
int cake__forward_error(const cake__session_t *session);

/* nested.c */
/* The runner calls this function after each command of a script or transaction. */
void cake__nested_record(const cake__resp_call_t *call, bool is_rejected, size_t reply_start);
/* Counts the commands of a trace, and shows them to monitors. Returns whether the last one has failed. */
bool cake__nested_replay(const cake__resp_call_t *call, cake_slice_t trace);

/* This struct is one entry of a trace. */
typedef struct cake__traced {
    bool is_rejected;
    cake_slice_t error, name;
    cake__command_slot_t *slot; /* The pointer is NULL unless the entry is a command that this node knows. */
    cake__reader_t args;
    size_t count;
} cake__traced_t;

/* Returns false at the end of the trace. */
bool cake__trace_next(cake__resp_context_t *context, cake__reader_t *trace, cake__traced_t *out);
/* Returns the entry's argv, which the caller frees, or NULL if there is no memory. */
cake_slice_t *cake__traced_arguments(const cake_alloc_t *alloc, const cake__traced_t *traced);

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

/* fence.c */
/* Updates converting_dbs and exported_dbs. */
void cake__fences_review(cake__consistent_t *consistent);

/* units.c */
/* This struct summarizes the units that own buckets. */
typedef struct cake__unit_review {
    uint32_t silent_dbs;   /* The mask has a bit for each database whose owners are all silent. */
    bool has_silence;      /* The owner of a bucket is silent. */
    bool has_new_silence;  /* The previous review did not find such a bucket silent. */
    bool has_unfed_leader; /* A silent owner has a leader that this node can reach. */
} cake__unit_review_t;

/* Updates the state of each unit, and the members silent_buckets and failed_slots. */
cake__unit_review_t cake__units_review(cake__consistent_t *consistent);
/* Returns a unit that owns buckets and whose leader this node hears, directly or through a follower, or else NULL. */
cake__shard_t *cake__units_find_led(const cake__consistent_t *consistent);
/* Returns whether such a unit exists. */
bool cake__consistent_is_ready(const cake__consistent_t *consistent);
/* Adds the facts about the units. The caller has set is_leaderless. */
void cake__units_describe(const cake__consistent_t *consistent, cake__port_facts_t *facts);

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
/* Returns whether the effects change anything but the records of subscribers. */
bool cake__is_client_write(cake_slice_t effects);
/* The next two functions run on the leader, in any thread. */
void cake__subscriptions_store(cake__txn_t *txn, cake_slice_t body);
uint64_t cake__subscriptions_count(cake__txn_t *txn, const cake__message_t *message);

#endif
