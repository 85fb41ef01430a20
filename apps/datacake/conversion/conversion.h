/* conversion.h moves the keys of a database into or out of the mode consistent, on a node of a running cluster.
 *
 * Both directions run while all nodes serve the database as consistent, so no client can change the keys of the other
 * mode. The node reaches those keys through a private Redis port (private_port.h). A fencing token, the *fence*
 * (datacake/redis.h), closes the consistent database to clients. It also records the stage from which a repeated
 * conversion continues:
 *
 *   into consistent:    none ─▶ CLOSED  ─▶ IMPORTING or MERGING ─▶ IMPORTED ─▶ none
 *                               is empty?  copy and verify         delete the source
 *
 *   out of consistent:  none ─▶ EXPORTING ─▶ EXPORTED
 *                               copy, verify  delete the source
 *
 * EXPORTED stays until the database returns, so a node with the old flags never serves an empty database. Invariant: a
 * node records the new mode (record.h) only after the copy is verified, and refuses to start in the other modes from
 * before IMPORTED until after EXPORTED. Therefore, no client writes to keys that a repeated conversion would delete. */
#ifndef DATACAKE_APP_CONVERSION_H
#define DATACAKE_APP_CONVERSION_H

#include "diagnosis/survey.h"
#include "redis_client/problem.h"
#include "server/options/http_options.h"

typedef enum old_keys {
    OLD_KEYS_MOVE,   /* The consistent database must be empty. */
    OLD_KEYS_MERGE,  /* The consistent database keeps its keys, and gets the old keys that it lacks. */
    OLD_KEYS_DISCARD /* The old keys are deleted without a copy. */
} old_keys_t;

typedef struct conversion_request {
    unsigned db;
    bool is_to_consistent;
    char mode[8]; /* This is the other mode: data, cache or strong. */
    old_keys_t old_keys;
    /* A conversion out of the mode may start at CLOSED, and may discard the partial copy of IMPORTING. */
    bool may_take_over;
    bool stays_closed; /* A conversion into the mode ends at CLOSED, because one out of the mode follows. */
} conversion_request_t;

typedef struct conversion_result {
    uint64_t copied;
    uint64_t kept; /* This many old keys were not copied, because the consistent database has keys of the same names. */
    problem_t problem;
    bool is_unfinished; /* The database may reject commands until the conversion is repeated. */
} conversion_result_t;

/* A conversion runs inside a server, which provides this struct. */
typedef struct conversion_host {
    const http_options_t *node;
    atomic_bool *is_stopping;
    /* Collects the reports of all nodes. Returns 0 or an error, and the caller frees the survey in any case. */
    int (*take_survey)(void *arg, survey_t *survey);
    void *arg;
} conversion_host_t;

/* Blocks until the conversion has ended, and returns false after a problem. The caller must be inside http_enter, and
 * must already report is_converting. */
bool conversion_run(const conversion_host_t *host, const conversion_request_t *request, conversion_result_t *result);

/* Checks that all nodes are up and run no other conversion, and fetches their writes. Returns false after a problem. */
bool conversion_catch_up(const conversion_host_t *host, problem_t *problem);

/* Looks for a key of an open database in its current mode. Returns false after a problem. */
bool conversion_find_key(const conversion_host_t *host, unsigned db, bool *is_found, problem_t *problem);

/* Makes the checks of a conversion that do not need the database to be consistent. Returns false after a problem. */
bool conversion_check(const conversion_host_t *host, const conversion_request_t *request, problem_t *problem);

/* Checks that the keys of an open consistent database fit into `keyspace` in the other mode of the request. Returns
 * false after a problem. */
bool conversion_check_keys(const conversion_host_t *host, const conversion_request_t *request, const char *keyspace,
                           problem_t *problem);

typedef struct unfinished_conversion {
    const char *mode;     /* This is the other mode, data or strong. It is NULL if no conversion is unfinished. */
    bool can_end_outside; /* A conversion to that mode can continue or cancel the unfinished one. */
    bool is_closed;       /* The fence is at CLOSED. */
} unfinished_conversion_t;

/* Examines a consistent database. Returns false after a problem. */
bool conversion_find_unfinished(const conversion_host_t *host, unsigned db, unfinished_conversion_t *out,
                                problem_t *problem);

#endif
