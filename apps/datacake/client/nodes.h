/* nodes.h: requests about registers and locks, which any node answers alike: where one cannot, the next is asked. */
#ifndef DATACAKE_APP_NODES_H
#define DATACAKE_APP_NODES_H

#include "client/client.h"

#include <time.h>

#define NODES_MAX         16u
#define NODES_TRY_MS      5000u  /* for an answer: longer than a node tries, unless it is told otherwise */
#define NODES_PATIENCE_MS 10000u /* for so long a register remembers the id of a change */
#define NODES_WAIT_MS     10000u /* of one request that waits for a change: a node that hangs is noticed after it */

#define NODES_DETAILS "If you repeat --http, the command tries the next node when one node is unavailable."

/* Goes on while the machine sleeps, as the clocks of the other machines do. */
static inline uint64_t boot_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_BOOTTIME, &now);
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
}

typedef struct nodes {
    const args_t *args;
    client_t *clients[NODES_MAX];
    size_t count, at;  /* at: the one that was asked last, and is asked first */
    bool has_answered; /* ever: they are worth some patience */

    /* Of the last request: */
    int err; /* as of client_request */
    response_t response;
    uint64_t sent_ms; /* boot_ms before the last try */
    bool was_unclear; /* a try of a change may have had an effect that no answer has told */
} nodes_t;

typedef struct question {
    const char *method;
    const text_t *path;
    const char *headers;  /* may be NULL */
    const text_t *body;   /* may be NULL */
    uint64_t try_ms;      /* for one answer */
    uint64_t patience_ms; /* for so long the nodes are asked again, if one has ever answered or a change is unclear */
} question_t;

/* The nodes of CLIENT_FLAGS. As client_from_args; call nodes_close in any case. */
int nodes_open(const args_t *args, nodes_t *nodes);
void nodes_close(nodes_t *nodes);

/* Returns the status of the answer, which is in nodes->response up to the next request; 0: there is none. */
int nodes_ask(nodes_t *nodes, const question_t *question);
/* The member `name` of that answer, a decimal string; 0: it has none. */
uint64_t nodes_number(const nodes_t *nodes, const char *name);
/* Why the last request has failed; returns the exit status for it. nodes_fail prints it. */
int nodes_explain(const nodes_t *nodes, char *message, size_t size);
int nodes_fail(const nodes_t *nodes);

/* Asks for the register or lock at path once its version is not `version`: 200 or 404; or 304 after wait_ms. */
int nodes_wait(nodes_t *nodes, const text_t *path, uint64_t version, uint64_t wait_ms);

void add_seconds(text_t *text, uint64_t ms); /* "1.500" */

#endif
