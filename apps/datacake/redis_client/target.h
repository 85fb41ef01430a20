/* target.h writes to the Redis port of a Datacake node through a pipeline of bounded size.
 *
 * Commands are collected in a ring of batches. A full batch is sent, and its replies are read only when the ring needs
 * its place again. The node therefore always has work, and each reply can be matched with its command.
 *
 * A node that has stalled still holds the commands that were sent to it, and runs them when it resumes. With `fences`,
 * another node can take over safely. Each batch of writes to consistent databases is then a transaction, and is sent
 * only after the node has confirmed a WATCH of the *fence key*. After a failure, the next connection creates and
 * deletes that key. The old batch has then either run before the fence, or can never run. */
#ifndef DATACAKE_APP_REDIS_CLIENT_TARGET_H
#define DATACAKE_APP_REDIS_CLIENT_TARGET_H

#include "redis_client/link.h"

#include <datacake/redis.h>

#define NODE_ADDRESSES_MAX 16u

typedef struct node_addresses {
    redis_address_t nodes[NODE_ADDRESSES_MAX];
    size_t count;
} node_addresses_t;

#define TARGET_BATCHES        24u
#define TARGET_BATCH_COMMANDS 2048u

typedef enum db_mode { DB_MISSING, DB_CONSISTENT, DB_DATA, DB_CACHE, DB_STRONG } db_mode_t;

/* This is a reply together with its command. */
typedef struct target_reply {
    const redisReply *reply;
    unsigned db;
    cake_slice_t encoded_command;
    redisReply *command; /* This is NULL until target_reply_command has been called. */
    bool is_out_of_memory;
} target_reply_t;

/* Returns the words of the command as an array. Without memory, the result is nil, and the pipeline fails. */
const redisReply *target_reply_command(target_reply_t *answered);

/* Receives a reply. Returns false after it has set the problem. The function must not queue commands. */
typedef bool (*target_reply_fn)(void *arg, target_reply_t *answered);

/* A command that has been queued has this record until its reply arrives. */
typedef struct sent_command {
    size_t end; /* The encoding of the command ends at this offset in its batch. */
    unsigned db;
    target_reply_fn on_reply; /* If this is NULL, an error reply is a fatal problem. */
    void *arg;
    bool is_rejected; /* The node has refused to queue the command in a transaction. */
} sent_command_t;

typedef struct command_batch {
    text_t bytes;
    size_t count;
    bool has_writes;
    bool is_fenced; /* The batch is a transaction. Its first command is a write. */
    sent_command_t commands[TARGET_BATCH_COMMANDS];
} command_batch_t;

typedef struct target {
    const node_addresses_t *addresses;
    size_t node; /* This is the index of the address in use. */
    problem_t *problem;
    redis_link_t link; /* Other modules may use the link directly after target_select. */
    db_mode_t modes[CAKE_REDIS_DBS_MAX];
    bool has_sharded_keyspace[CAKE_REDIS_DBS_MAX];
    bool has_strong_prefixes;
    bool hides_strong_keys; /* The node has refused to list the strong keys. */
    uint64_t value_max;     /* A string or the value of a field may have this many bytes. */
    uint64_t evicted_keys;  /* The node had evicted this many keys at the last check. */
    unsigned db;            /* The commands that are queued next run in this database. */
    command_batch_t batches[TARGET_BATCHES];
    size_t filling; /* This is the index of the batch that has not been sent. */

    bool fences;      /* The caller sets this before the first write. */
    bool needs_fence; /* A transaction has been sent, and its outcome is unknown. */

    uint64_t clock_ms;      /* The import clock is held at this time, or is not held if this is 0. */
    uint64_t clock_sent_ms; /* The lease of the import clock was last renewed at this monotonic time. */
    bool has_clock_lapsed;  /* The lease may have ended, so keys may have expired too early. */
} target_t;

/* Connects to the first node that is up, and learns the modes of its databases. Call target_close in any case. */
bool target_open(const node_addresses_t *addresses, problem_t *problem, target_t **out);
void target_close(target_t *target);

/* Connects to the next node that is up. The outcome of the commands without a reply is unknown. */
bool target_reconnect(target_t *target);

/* Returns whether the node has stalled with writes that it may still run when it resumes, despite a fence. */
bool target_has_stalled(const target_t *target);

db_mode_t target_mode(const target_t *target, uint64_t db);
const char *db_mode_name(db_mode_t mode);

/* Returns whether the database exists and is not in mode strong, whose keys cannot be listed or flushed. */
bool target_can_list(const target_t *target, unsigned db);

/* Returns the first consistent database, or the first other one, or CAKE_REDIS_DBS_MAX if there is none. */
unsigned target_first_db(const target_t *target, bool is_consistent);

/* Consistent databases and the other databases keep separate function libraries. This function returns true for one
 * database of each of the two kinds. */
bool target_holds_functions(const target_t *target, unsigned db);

/* Queues a command. target_write treats an error reply as fatal. To encode a command in place, append to the result of
 * target_begin and then call target_end. target_begin returns NULL after a problem. */
bool target_write(target_t *target, unsigned db, resp_words_t command);
bool target_send(target_t *target, unsigned db, resp_words_t command, target_reply_fn on_reply, void *arg);
text_t *target_begin(target_t *target, unsigned db);
bool target_end(target_t *target, target_reply_fn on_reply, void *arg);

/* Sets the problem and returns false if the reply is an error. */
bool target_require_success(target_t *target, target_reply_t *answered);

/* Queues FLUSHDB. A sharded database rejects that command in a transaction, so no fence protects it. */
bool target_flush(target_t *target, unsigned db);

/* Waits for the replies to all queued commands. */
bool target_drain(target_t *target);

/* Selects a database, and waits for the replies to all queued commands. */
bool target_select(target_t *target, unsigned db);

/* Makes the later reads of a database include every write that a quorum has acknowledged. A node before version 0.5.0
 * cannot do that, which sets *is_old_node and is no problem. */
bool target_catch_up(target_t *target, unsigned db, bool *is_old_node);

/* Adds the number of keys in a database to *count. */
bool target_count_keys(target_t *target, unsigned db, uint64_t *count);

/* Waits for all replies, and fails if the node has evicted keys since the last check or since the connection began. */
bool target_check_evictions(target_t *target);

/* Holds the clock of the consistent databases at clock_ms, so that no key expires after that time. The value 0 releases
 * the clock. Writes renew the lease. If the node rejects the setting, target->clock_ms is 0 afterward. */
bool target_hold_clock(target_t *target, uint64_t clock_ms);

/* After a failure, the pipeline is in an unknown state, so a new connection releases the import clock. If that fails
 * too, the lease ends automatically. The function may overwrite the problem. NULL is allowed. */
void target_abandon_clock(target_t *target);

#endif
