/* members.h sends the requests of a command to the members of a cluster.
 *
 * A request goes through the node of --http (server/http/relay.h), so the other HTTP ports may listen on loopback. If
 * either node is older than version 0.5.0, the request goes to the member's own HTTP address, but only after that
 * address has identified itself as that member. A request always names its node, because --http may be a load
 * balancer. */
#ifndef DATACAKE_APP_CLIENT_MEMBERS_H
#define DATACAKE_APP_CLIENT_MEMBERS_H

#include "client/query.h"

typedef struct member {
    const args_t *args;
    const json_t *known;     /* This is the response to GET /status of the node of --http. */
    const json_t *entry;     /* This is one of the members in that response. */
    uint64_t timeout_ms;     /* The value 0 selects the timeout of the command. */
    char why[QUERY_WHY_MAX]; /* member_request explains its failure here. */
} member_t;

/* Sends a request without a body. Returns 0 and stores the response, which has status 200, or returns an exit status.
 * The function prints no error. Call response_free in any case. */
int member_request(member_t *member, const char *method, const char *path, response_t *response);

/* Stores the response to GET /status, which the caller releases. Returns 0, or prints an error and returns the exit
 * status. */
int members_read(const args_t *args, json_t **known);
/* Returns the node that has sent `known`. */
member_t members_find_self(const args_t *args, const json_t *known);
/* Calls fn for every other replica, and returns the first exit status that is not 0. */
int members_ask_other_replicas(const args_t *args, const json_t *known, int (*fn)(member_t *member, void *arg),
                               void *arg);

#endif
