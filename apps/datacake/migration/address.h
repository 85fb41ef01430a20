/* address.h reads the address and the credentials of a Redis port from a URL and from flags. */
#ifndef DATACAKE_APP_ADDRESS_H
#define DATACAKE_APP_ADDRESS_H

#include "command.h"
#include "redis_client/target.h"

#include <datacake/users.h>
#include <jansson.h>

#define REDIS_URL_MAX 300u

/* These flags tell a command how to connect to the Redis port of a node. node_addresses_read parses them. */
#define REDIS_PORT_FLAGS                                                                                               \
    {"redis", "URL",                                                                                                   \
     "Sets the address of a node's Redis port, as HOST:PORT, redis://HOST:PORT or rediss://HOST:PORT (TLS). Further "  \
     "nodes are used if the first node is down. Repeatable. Default: $DATACAKE_REDIS, or the Redis port of the node "  \
     "at --http. Without --http, 127.0.0.1:6380 is tried first."},                                                     \
        REDIS_LOGIN_FLAGS

#define REDIS_LOGIN_FLAGS                                                                                              \
    {"redis-ca", "FILE",                                                                                               \
     "Verifies the certificate of the Redis port with the CA certificates in this file. Default: the system's CA "     \
     "certificates."},                                                                                                 \
        {"redis-user", "NAME", "Logs in to the Redis port as this user. Default: default."},                           \
    {                                                                                                                  \
        "redis-password", "FILE", "Reads the password for the Redis port from this file."                              \
    }

/* Sets the host, the port and the name of an address. An IPv6 host has no brackets. */
void redis_address_set(redis_address_t *address, cake_slice_t host, uint16_t port);

/* Both functions return 0, or print what is wrong and return EXIT_USAGE. */
int source_address_read(const args_t *args, const char *url, redis_address_t *out);
int node_addresses_read(const args_t *args, node_addresses_t *out);

/* Works like node_addresses_read, but ignores the default port and $DATACAKE_REDIS, which may be another cluster's. */
int node_addresses_of_http(const args_t *args, node_addresses_t *out);

/* Derives the URL of the Redis port from the member "node" of GET /status, which was requested from http_url. Returns
 * NULL, or what is wrong. */
const char *redis_url_of_node(const json_t *node, const char *http_url, char url[REDIS_URL_MAX]);

/* Rejects the flags, in a list that ends with NULL, that were given although they do not apply `where`. */
int flags_reject(const args_t *args, const char *const *names, const char *where);

#endif
