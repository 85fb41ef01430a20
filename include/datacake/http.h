/* datacake/http.h gives an instance (datacake/instance.h) the operator's *endpoint*. The endpoint serves the HTTP API
 * of the server, its metrics and its web UI, so the command `datacake` works with the program. Link with datacake-http.
 *
 *   cake_http_options_t http = CAKE_HTTP_OPTIONS_INIT;
 *   http.address = "127.0.0.1:8001";
 *   options.http = &http;
 *   int err = cake_instance_open(&options, &instance, &outcome);
 *
 * The endpoint has its own threads, which block all signals, and it writes only to the log of the node.
 * cake_instance_close stops the endpoint first, and waits for the requests in progress.
 *
 * Call the functions of this header after cake_instance_open has returned, from one thread at a time, and not on
 * an event loop thread. */
#ifndef DATACAKE_HTTP_H
#define DATACAKE_HTTP_H

#include <datacake/instance.h>
#include <datacake/redis.h>

#ifdef __cplusplus
extern "C" {
#endif

/* This struct describes an endpoint. Initialize it with CAKE_HTTP_OPTIONS_INIT. cake_instance_open copies the strings.
 * It fails with CAKE_EADDRINUSE if the address is in use, and with CAKE_EINVAL if an option or a file is invalid. */
typedef struct cake_http_options {
    /* CAKE_HTTP_OPTIONS_INIT sets these two members. */
    size_t size;
    const struct cake_http_library *library;
    /* The endpoint listens on this HOST:PORT. Port 0 selects a free port. An address outside the loopback requires a
     * token. Default: the endpoint has no port, but reports to `datacake doctor` through the other nodes. */
    const char *address;
    /* Clients must send this token, or a token of this file, which has the format of the server's --http-token. A token
     * gives all rights. Set at most one of the two members. Default: clients need no token. */
    const char *token;
    const char *token_file;
    /* These files in PEM format enable HTTPS. Set both members or none. Default: the endpoint speaks plain HTTP. */
    const char *cert_file;
    const char *key_file;
    /* Further clients wait while this many connections are open. Default: 256. */
    uint32_t max_connections;
} cake_http_options_t;

/* Only CAKE_HTTP_OPTIONS_INIT calls this function. An instance reaches the library through the result, so programs
 * without an endpoint do not link the library. */
CAKE_API const struct cake_http_library *cake_http_get_library(void);

/* This macro initializes a cake_http_options_t. In C, that variable must not be static. */
#ifdef __cplusplus
#define CAKE_HTTP_OPTIONS_INIT                                                                                         \
    ([] {                                                                                                              \
        cake_http_options_t cake_options = CAKE_SIZED(cake_http_options_t);                                            \
        cake_options.library = cake_http_get_library();                                                                \
        return cake_options;                                                                                           \
    }())
#else
#define CAKE_HTTP_OPTIONS_INIT                                                                                         \
    {                                                                                                                  \
        .size = sizeof(cake_http_options_t), .library = cake_http_get_library()                                        \
    }
#endif

/* Returns the IP:PORT on which the endpoint listens, or NULL if the instance has no HTTP port. The string is valid
 * until the instance closes. */
CAKE_API const char *cake_http_address(const cake_instance_t *instance);

/* Reads the token file and the HTTPS certificate again, and keeps the open connections. The call also renews the expiry
 * times that the metrics show for the other certificates, so reload those first. The outcome may be NULL.
 *
 * Returns 0, or CAKE_EINVAL if the instance has no endpoint or a file is invalid. After an error, nothing has
 * changed. */
CAKE_API int cake_http_reload(cake_instance_t *instance, cake_cluster_outcome_t *outcome);

/* Adds the Redis port of the instance to the routes, the metrics and the diagnosis. Pass the options with which the
 * port was opened. Clients of the endpoint can then run all commands. Do not call cake_redis_close on an instance with
 * an endpoint; cake_instance_close closes the port.
 *
 * Returns 0, CAKE_EINVAL, CAKE_ENOMEM, CAKE_ETOOBIG if the port has more than 16 strong prefixes, or CAKE_ECONFLICT
 * if the endpoint already has a Redis port. */
CAKE_API int cake_http_add_redis(cake_instance_t *instance, cake_redis_t *redis, const cake_redis_options_t *options);

#ifdef __cplusplus
}
#endif
#endif
