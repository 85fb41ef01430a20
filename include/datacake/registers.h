/* datacake/registers.h: what only one may win. A register is a key whose changes a majority of a few nodes, the
 * acceptors, has agreed on before a call returns: all calls on all nodes happen in one order. There is no leader and no
 * log. <datacake/lock.h> has locks and elections on top; docs/registers.md says when to take a document instead.
 *
 *   cake_storage_t *storage;
 *   cake_registers_t *registers;
 *   cake_sqlite_open("registers", NULL, &storage);
 *   cake_registers_open(node, storage, NULL, &registers);
 *   int err = cake_register_put_if(registers, "names", cake_key_str("ada"), "user 7", 6, 0, NULL);
 *   if (err == CAKE_ECONFLICT) ... somebody else has it ...
 *
 * What to know first
 *   - Registers have keyspaces of their own: they are no documents. Keyspace and key have 510 bytes together.
 *   - Each change gives a greater version than any that the key had before, also before a delete. 0: there is none.
 *   - The first call chooses the acceptors, once all nodes have been there for 30 s. They replace each other by
 *     themselves.
 *   - Any thread may call. On the node's loop thread use cake_register_async: all that waits is CAKE_EDEADLK there.
 *
 * Errors
 *   Nothing has changed:
 *     CAKE_EINVAL, CAKE_ETOOBIG, CAKE_ENOMEM, CAKE_ECLOSED, CAKE_EBUSY (too much is under way)
 *     CAKE_ECONFLICT         the condition does not hold
 *     CAKE_ENOTENOUGHNODES   no majority of the acceptors answers, or there are none yet
 *     CAKE_EDUPLICATE        another process has this node's id, or the cluster has an earlier set of acceptors
 *   It may have changed, or may still:
 *     CAKE_EUNCERTAIN        read it, or try again with the same id */
#ifndef DATACAKE_REGISTERS_H
#define DATACAKE_REGISTERS_H

#include <datacake/store.h>

#ifdef __cplusplus
extern "C" {
#endif

typedef struct cake_registers cake_registers_t;

#define CAKE_REGISTER_NAME_MAX    510u       /* bytes of keyspace and key */
#define CAKE_REGISTER_VALUE_MAX   (1u << 20) /* bytes */
#define CAKE_REGISTER_ID_LEN      16u
#define CAKE_REGISTER_MESSAGE_MAX 256u
#define CAKE_ACCEPTORS_MAX        7u

#define CAKE_LOCKS "datacake.locks" /* the keyspace of locks: the value is the holder, the version its token */

/* A member that is zero has the default, in parentheses. */
typedef struct cake_registers_options {
    size_t size;
    /* (none) The node's store, to be closed after the registers. It remembers nodes that are away: no acceptors are
     * chosen while a replica is missing, and one that is forgotten is replaced soon. */
    cake_store_t *store;
    uint64_t timeout_ms; /* (2,000) of calls */
    bool is_manual;      /* (false) true: acceptors are chosen and replaced only by the calls at the end of this page */
    /* (60,000) An acceptor that has lost its disk, or is forgotten, is replaced after so long; one that is away after
     * 30 times as long. A node is there for half of it before the first acceptors are chosen, and for 10 times as long
     * before it replaces one. */
    uint64_t patience_ms;
    /* (none) Something that a copy of the storage's files would not have, like the time at which one was made. If it is
     * another than before, these are taken for a copy, as those of a backup are: they never vote as the original. */
    uint64_t place;
} cake_registers_options_t;

#define CAKE_REGISTERS_OPTIONS_INIT CAKE_SIZED(cake_registers_options_t)

/* storage: one of their own, with one lane. Then they own it, and close it; after an error it is still the caller's.
 * options may be NULL.
 *   CAKE_ECONFLICT   the storage belongs to another node id or cluster, or to a store
 *   CAKE_EDUPLICATE  the node has registers already
 *   CAKE_EVERSION    a newer program has written the data
 *   CAKE_EDEADLK     on the loop thread
 *   CAKE_ECORRUPT and other errors of the storage */
CAKE_API int cake_registers_open(cake_node_t *node, cake_storage_t *storage, const cake_registers_options_t *options,
                                 cake_registers_t **registers);
/* Calls under way end with CAKE_ECLOSED or CAKE_EUNCERTAIN. When this returns the registers are freed. Not needed
 * before cake_node_stop. NULL allowed. CAKE_EDEADLK on the loop thread. */
CAKE_API int cake_registers_close(cake_registers_t *registers);

/* ---- reading and changing. version may be NULL; it gets the new one, or with CAKE_ECONFLICT the one found
 * --------- */

/* The document's timestamp is the version. CAKE_ENOTFOUND. */
CAKE_API int cake_register_get(cake_registers_t *registers, const char *keyspace, cake_key_t key, cake_doc_t **doc);
CAKE_API int cake_register_put(cake_registers_t *registers, const char *keyspace, cake_key_t key, const void *value,
                               size_t len, uint64_t *version);
/* Only if its version is `expected`; 0: only if there is none. */
CAKE_API int cake_register_put_if(cake_registers_t *registers, const char *keyspace, cake_key_t key, const void *value,
                                  size_t len, uint64_t expected, uint64_t *version);
CAKE_API int cake_register_del_if(cake_registers_t *registers, const char *keyspace, cake_key_t key, uint64_t expected);

/* A sequence: adds to a decimal number, or to 0 where there is none, and tells the sum. No two calls get the same one
 * by adding 1. CAKE_EPARSE: the value is no such number. CAKE_ETOOBIG: the sum would pass 64 bits. */
CAKE_API int cake_register_add(cake_registers_t *registers, const char *keyspace, cake_key_t key, int64_t number,
                               int64_t *sum);

/* Makes the next value of the present one (NULL: there is none). *next has to live until the function is called again,
 * or cake_register_update returns; data NULL deletes. Anything but 0 ends it without a change, and is its result. */
typedef int (*cake_update_fn)(void *arg, const cake_doc_t *present, cake_slice_t *next);
/* Reads, and writes on that condition, until nobody came between. CAKE_EBUSY: others did for all of timeout_ms. */
CAKE_API int cake_register_update(cake_registers_t *registers, const char *keyspace, cake_key_t key, cake_update_fn fn,
                                  void *arg, uint64_t *version);

/* Until its version is another one. *doc: what it is then, or NULL: deleted; doc may be NULL. Of several changes in a
 * row only the last may be seen. CAKE_ETIMEDOUT: it has stayed. */
CAKE_API int cake_register_wait(cake_registers_t *registers, const char *keyspace, cake_key_t key, uint64_t version,
                                uint64_t timeout_ms, cake_doc_t **doc);

/* ---- one call that can say everything ---------------------------------------------------------------------------- */

typedef enum cake_register_verb {
    CAKE_REGISTER_GET,
    CAKE_REGISTER_PUT,
    CAKE_REGISTER_DEL, /* CAKE_ENOTFOUND, as the next but one */
    CAKE_REGISTER_ADD,
    CAKE_REGISTER_EXPIRE, /* gives it another time to live; value and version stay */
    CAKE_REGISTER_WAIT,   /* until its version is not `expected` */
    CAKE_REGISTER_TOUCH   /* as EXPIRE, but with a new version: so conditions and waits see it */
} cake_register_verb_t;

typedef enum cake_register_condition {
    CAKE_REGISTER_ALWAYS,
    CAKE_REGISTER_IF_VERSION, /* is `expected` */
    CAKE_REGISTER_IF_EXISTS
} cake_register_condition_t;

typedef struct cake_register_request {
    size_t size;
    cake_register_verb_t verb;
    cake_register_condition_t condition; /* of changes */
    uint64_t expected;
    const char *keyspace;
    cake_key_t key;
    cake_slice_t value; /* PUT */
    int64_t number;     /* ADD */
    /* PUT, ADD, EXPIRE, TOUCH: it is deleted once an acceptor has had it for so long, by its own clock. That is never
     * earlier than ttl_ms after this call began, and later if all acceptors restart. 0: it stays. */
    uint64_t ttl_ms;
    bool keeps_ttl; /* PUT, ADD: ttl_ms is only for one that was not there */
    /* (none) A UUID of version 7 that names this change: calls with the same id, on any node, change it once, and get
     * the same result. CAKE_EUNCERTAIN once the register has changed too often since the id's time to tell.
     * CAKE_EDRIFT: that time is ahead by more than the node's max_drift_ms. */
    const uint8_t *id;
    uint64_t timeout_ms; /* (that of the registers) */
} cake_register_request_t;

#define CAKE_REGISTER_REQUEST_INIT CAKE_SIZED(cake_register_request_t)

typedef struct cake_register_result {
    int err;
    uint64_t version; /* that it has now; of a delete the one that this took */
    int64_t number;   /* ADD: the sum */
    cake_doc_t *doc;  /* GET, WAIT: yours to free; NULL: there is none */
    uint64_t ends_ms; /* GET, WAIT: about when its time to live ends, in Unix time; 0: it stays */
    char message[CAKE_REGISTER_MESSAGE_MAX]; /* of an error: why, and what to do */
} cake_register_result_t;

/* Returns result->err. */
CAKE_API int cake_register_call(cake_registers_t *registers, const cake_register_request_t *request,
                                cake_register_result_t *result);

/* On the loop thread. *result is valid for the call. */
typedef void (*cake_register_fn)(const cake_register_result_t *result, void *arg);
/* The request is copied. After 0 fn runs exactly once, and never from inside this call; after an error never. */
CAKE_API int cake_register_async(cake_registers_t *registers, const cake_register_request_t *request,
                                 cake_register_fn fn, void *arg);

/* A new id for a change. */
CAKE_API void cake_register_id(cake_registers_t *registers, uint8_t out[CAKE_REGISTER_ID_LEN]);

/* ---- the acceptors ----------------------------------------------------------------------------------------------- */

typedef struct cake_acceptor {
    uint16_t node_id;
    bool is_alive;
    bool is_lost; /* its node runs on another storage now, or on a copy: it never votes again */
    bool is_joining, is_leaving;
} cake_acceptor_t;

/* As this node knows it. Set size first, as CAKE_REGISTERS_STATE_INIT does. */
typedef struct {
    size_t size;
    uint64_t set;   /* names the acceptors of this cluster, whichever they are; 0: there are none yet */
    uint64_t epoch; /* grows with each step of a change */
    size_t count;
    cake_acceptor_t acceptors[2 * CAKE_ACCEPTORS_MAX];
    int err;                               /* that a call would get now; 0: none */
    char why[CAKE_REGISTER_MESSAGE_MAX];   /* and what to do */
    uint64_t reads, changes;               /* that callers on this node have asked for, since it started */
    uint64_t conflicts, uncertain, failed; /* of these */
    uint64_t rounds, rounds_again;         /* that it has proposed; that had to begin anew */
    uint64_t taken_over;                   /* changes, from a node that fell silent */
    uint64_t commits, commits_failed;      /* of its storage */
    uint64_t collected;                    /* deleted registers that have left it */
} cake_registers_state_t;

#define CAKE_REGISTERS_STATE_INIT CAKE_SIZED(cake_registers_state_t)

CAKE_API int cake_registers_state(cake_registers_t *registers, cake_registers_state_t *out);

/* These wait until it is done. message may be NULL. CAKE_ENOTENOUGHNODES: a node that is needed is not there, or has no
 * registers. CAKE_EBUSY: another change is under way. CAKE_ETIMEDOUT: nothing has moved for 30 s; it goes on by itself
 * when it can.
 *
 * cake_registers_change makes these nodes the acceptors. Where there are none yet it does not wait for nodes that may
 * be missing: you say that none of them knows any. count 0: those that it would choose itself. */
CAKE_API int cake_registers_change(cake_registers_t *registers, const uint16_t *ids, size_t count,
                                   char message[CAKE_REGISTER_MESSAGE_MAX]);
/* The same without the wait: fn is as that of cake_register_async, and gets err and message. */
CAKE_API int cake_registers_change_async(cake_registers_t *registers, const uint16_t *ids, size_t count,
                                         cake_register_fn fn, void *arg);
/* For when a majority is lost for good, or all run on backups: goes on with the acceptors whose data is there, or else
 * with none of it. Changes that were acknowledged may be missing then, and the others must never run again before they
 * can reach these. CAKE_ECONFLICT: a majority is there. */
CAKE_API int cake_registers_rescue(cake_registers_t *registers, char message[CAKE_REGISTER_MESSAGE_MAX]);

#ifdef __cplusplus
}
#endif
#endif
