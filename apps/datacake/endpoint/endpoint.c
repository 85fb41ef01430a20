/* endpoint.c implements <datacake/http.h>. */
#include "endpoint/endpoint.h"

#include "common/address.h"
#include "server/admin/report.h"
#include "server/http/certificate.h"
#include "server/http/relay.h"
#include "server/routes.h"

#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

#include <datacake/http.h>
#include <openssl/ssl.h>

/* The endpoint shares the files and the cores of its program, so it gets fewer of them than the server. */
#define DEFAULT_CONNECTIONS 256u
#define WORKERS_MAX         2u
#define IDLE_S              30u
#define BODIES_MAX_BYTES    (256 * MIB)
/* The limit of the store is lower than this one, and follows the cluster setting max-value-mib. */
#define VALUE_MAX_BYTES (64 * MIB)

typedef struct secrets {
    tokens_t tokens;
    SSL_CTX *certificate;
} secrets_t;

/* ---- The options ------------------------------------------------------------------------------------------------- */

static bool copy_string(const char *text, char **out)
{
    free(*out);
    *out = text == NULL ? NULL : strdup(text);
    return text == NULL || *out != NULL;
}

static int take_options(endpoint_t *endpoint, const cake_http_options_t *given, cake_http_options_t *options,
                        cake_cluster_outcome_t *outcome)
{
    if (cake__options_copy(options, sizeof *options, given) != 0)
        return cake__outcome_say(outcome, CAKE_EINVAL, "the option http needs a newer version of libdatacake-http");
    if (options->token != NULL && options->token_file != NULL)
        return cake__outcome_say(outcome, CAKE_EINVAL, "set either the HTTP option token or token_file, but not both");
    if ((options->cert_file == NULL) != (options->key_file == NULL))
        return cake__outcome_say(outcome, CAKE_EINVAL, "HTTPS requires both of the options cert_file and key_file");
    const bool is_copied = copy_string(options->address, &endpoint->given_address) &&
                           copy_string(options->token_file, &endpoint->token_file) &&
                           copy_string(options->cert_file, &endpoint->cert_file) &&
                           copy_string(options->key_file, &endpoint->key_file);
    endpoint->names[0] = endpoint->given_address;
    return is_copied ? 0 : CAKE_ENOMEM;
}

/* `token` may be NULL. Call free_secrets in any case. */
static int read_secrets(const endpoint_t *endpoint, const char *token, secrets_t *secrets,
                        cake_cluster_outcome_t *outcome)
{
    char why[PLAIN_MESSAGE_MAX];
    if (token != NULL && tokens_set(token, &secrets->tokens, why) != 0)
        return cake__outcome_say(outcome, CAKE_EINVAL, "the HTTP token is invalid: %s", why);
    if (endpoint->token_file != NULL && tokens_read(endpoint->token_file, &secrets->tokens, why) != 0)
        return cake__outcome_say(outcome, CAKE_EINVAL, "cannot use the HTTP token file %s: %s", endpoint->token_file,
                                 why);
    return endpoint->cert_file == NULL
               ? 0
               : http_certificate_read(endpoint->cert_file, endpoint->key_file, &secrets->certificate, outcome->message,
                                       sizeof outcome->message);
}

static void free_secrets(secrets_t *secrets)
{
    SSL_CTX_free(secrets->certificate);
    explicit_bzero(secrets, sizeof *secrets);
}

/* The messages of httpd_listen name a flag of the server. Only the bound address shows where a host name leads. */
static int listen_on(endpoint_t *endpoint, bool has_token, int *socket, cake_cluster_outcome_t *outcome)
{
    char expanded[SHORT_ADDRESS_MAX], why[HTTPD_MESSAGE_MAX];
    const char *address = address_expand(endpoint->given_address, expanded), *colon = strrchr(address, ':');
    const bool has_port = colon != NULL && parse_number(colon + 1, 0, UINT16_MAX, &(uint64_t){0}) == 0;
    const int result = has_port ? httpd_listen(address, why) : CAKE_EPARSE;
    if (result == CAKE_EPARSE)
        return cake__outcome_say(outcome, CAKE_EINVAL,
                                 "\"%.100s\" is not a valid HTTP address; use HOST:PORT, for example 127.0.0.1:8001",
                                 address);
    if (result == CAKE_EADDRINUSE)
        return cake__outcome_say(
            outcome, result, "the HTTP address %s is in use; stop the process that listens there, or use another port",
            address);
    if (result < 0)
        return cake__outcome_say(outcome, result, "%s", why);
    *socket = result;
    httpd_address(result, endpoint->address);
    if (has_token || address_is_loopback(endpoint->address))
        return 0;
    return cake__outcome_say(outcome, CAKE_EINVAL,
                             "the HTTP address %s is outside the loopback, where anyone on the network could read and "
                             "change all data; set a token file, or listen on 127.0.0.1",
                             address);
}

/* ---- Opening and closing ----------------------------------------------------------------------------------------- */

/* New threads inherit the mask, so they take no signal of the program, and a write to a closed TLS connection cannot
 * kill the process with SIGPIPE. The signals of faults and profilers stay open, as in the threads of the node. */
static void block_signals(sigset_t *before)
{
    static const int faults[] = {SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGTRAP, SIGABRT, SIGSYS, SIGPROF};
    sigset_t blocked;
    sigfillset(&blocked);
    for (size_t i = 0; i < sizeof faults / sizeof faults[0]; i++)
        sigdelset(&blocked, faults[i]);
    pthread_sigmask(SIG_BLOCK, &blocked, before);
}

/* Sets *socket to -1 once the HTTP server owns the socket. */
static int start_routes(endpoint_t *endpoint, const secrets_t *secrets, uint32_t max_connections, int *socket)
{
    const cake__instance_t *instance = endpoint->instance;
    const http_options_t options = {
        .tokens = &secrets->tokens,
        .certificate = secrets->certificate,
        .node = instance->parts.node,
        .store = instance->parts.store,
        .registers = instance->parts.registers,
        .groups = instance->parts.groups,
        .data_dir = instance->has_directory ? instance->directory.path : NULL,
        .host = &program_host,
        .diagnosis = &endpoint->diagnosis,
        .modes = &endpoint->modes,
        .routes = http_routes,
        .route_count = http_route_count,
        .log = &endpoint->log,
        .max_value_bytes = VALUE_MAX_BYTES,
        .max_body_bytes = BODIES_MAX_BYTES,
        .max_connections = max_connections != 0 ? max_connections : DEFAULT_CONNECTIONS,
        .max_workers = WORKERS_MAX,
        .idle_s = IDLE_S,
        .storage_name = instance->has_directory ? instance->directory.owner.storage : "memory",
        .certificate_files = {[CERTIFICATE_NODE] = endpoint->node.cert_file,
                              [CERTIFICATE_CA] = endpoint->node.ca_file,
                              [CERTIFICATE_HTTP] = endpoint->cert_file},
        .names = endpoint->names,
        .redis_modes = redis_modes_keep(&endpoint->kept_modes, &(redis_flags_t){0}),
        .arg = endpoint,
    };
    int err = options.redis_modes == NULL ? CAKE_ENOMEM : http_start(&options, *socket, &endpoint->http);
    if (err == 0 && *socket >= 0)
        err = http_publish_address(options.node, endpoint->address, secrets->certificate != NULL);
    if (err == 0 && *socket >= 0) {
        err = http_accept(endpoint->http, *socket);
        *socket = -1;
    }
    err = err != 0 ? err : report_service_start(endpoint->http);
    return err != 0 ? err : relay_service_start(endpoint->http);
}

static void close_endpoint(void *arg)
{
    endpoint_t *endpoint = arg;
    http_quiesce(endpoint->http);
    report_service_stop(endpoint->http);
    relay_service_stop(endpoint->http);
    http_stop(endpoint->http);
    diagnosis_free(&endpoint->diagnosis);
    redis_modes_free(endpoint->kept_modes);
    pthread_mutex_destroy(&endpoint->log.lock);
    free(endpoint->given_address);
    free(endpoint->token_file);
    free(endpoint->cert_file);
    free(endpoint->key_file);
    free(endpoint->redis_policy);
    free(endpoint->redis_cert_file);
    free(endpoint);
}

static int open_endpoint(cake__instance_t *instance, const cake_http_options_t *given, void **out,
                         cake_cluster_outcome_t *outcome)
{
    cake_http_options_t options;
    secrets_t secrets = {.certificate = NULL};
    int socket = -1;
    endpoint_t *endpoint = calloc(1, sizeof *endpoint);
    if (endpoint == NULL)
        return CAKE_ENOMEM;
    endpoint->instance = instance;
    endpoint->node = cake__instance_describe(instance);
    endpoint->log = LOG_INIT;
    endpoint->log.target = endpoint->node.log;
    endpoint->log.least = endpoint->node.log->least;
    int err = take_options(endpoint, given, &options, outcome);
    if (err == 0)
        err = read_secrets(endpoint, options.token, &secrets, outcome);
    if (err == 0 && options.address != NULL)
        err = listen_on(endpoint, secrets.tokens.count > 0, &socket, outcome);
    if (err == 0) {
        sigset_t before;
        block_signals(&before);
        if ((err = start_routes(endpoint, &secrets, options.max_connections, &socket)) != 0)
            cake__outcome_say(outcome, err, "cannot start the HTTP endpoint: %s", cake_strerror(err));
        pthread_sigmask(SIG_SETMASK, &before, NULL);
    }
    free_secrets(&secrets);
    if (socket >= 0)
        close(socket);
    if (err == 0)
        *out = endpoint;
    else
        close_endpoint(endpoint);
    return err;
}

/* ---- The public functions ---------------------------------------------------------------------------------------- */

const struct cake_http_library *cake_http_get_library(void)
{
    static const struct cake_http_library library = {.open = open_endpoint, .close = close_endpoint};
    return &library;
}

static endpoint_t *endpoint_of(const cake_instance_t *instance)
{
    return instance == NULL ? NULL : ((const cake__instance_t *)instance)->endpoint;
}

const char *cake_http_address(const cake_instance_t *instance)
{
    const endpoint_t *endpoint = endpoint_of(instance);
    return endpoint == NULL || endpoint->address[0] == '\0' ? NULL : endpoint->address;
}

int cake_http_reload(cake_instance_t *instance, cake_cluster_outcome_t *outcome)
{
    const endpoint_t *endpoint = endpoint_of(instance);
    cake_cluster_outcome_t result = {0};
    secrets_t secrets = {.certificate = NULL};
    if (!cake__outcome_is_valid(outcome))
        return CAKE_EINVAL;
    if (endpoint == NULL)
        return cake__outcome_deliver(
            &result, cake__outcome_say(&result, CAKE_EINVAL, "the instance has no HTTP endpoint"), outcome);
    const int err = read_secrets(endpoint, NULL, &secrets, &result);
    if (err == 0 && secrets.tokens.count > 0)
        http_set_tokens(endpoint->http, &secrets.tokens);
    if (err == 0 && secrets.certificate != NULL && endpoint->http->httpd != NULL)
        http_set_certificate(endpoint->http, secrets.certificate);
    for (certificate_use_t use = 0; err == 0 && use < CERTIFICATE_USES; use++)
        http_note_certificate(endpoint->http, use);
    free_secrets(&secrets);
    return cake__outcome_deliver(&result, err, outcome);
}

/* Requests are running, so the port is stored after its settings, and before the modes that lead requests to it. */
static int add_port(endpoint_t *endpoint, cake_redis_t *redis, const cake_redis_options_t *given)
{
    http_options_t *options = &endpoint->http->options;
    redis_flags_t flags = {.consistent_dbs = given->consistent_dbs};
    if (options->redis != NULL)
        return CAKE_ECONFLICT;
    for (; flags.db_count < given->db_count; flags.db_count++)
        flags.dbs[flags.db_count] = given->dbs[flags.db_count];
    for (; flags.prefix_count < given->strong_prefix_count; flags.prefix_count++)
        flags.prefixes[flags.prefix_count] = given->strong_prefixes[flags.prefix_count];
    const redis_modes_t *modes = redis_modes_keep(&endpoint->kept_modes, &flags);
    if (modes == NULL || !copy_string(given->max_memory_policy, &endpoint->redis_policy) ||
        !copy_string(given->cert_file, &endpoint->redis_cert_file))
        return CAKE_ENOMEM;
    options->max_memory_policy = endpoint->redis_policy != NULL ? endpoint->redis_policy : "noeviction";
    options->certificate_files[CERTIFICATE_REDIS] = endpoint->redis_cert_file;
    options->redis = redis;
    options->redis_modes = modes;
    return 0;
}

int cake_http_add_redis(cake_instance_t *instance, cake_redis_t *redis, const cake_redis_options_t *options)
{
    endpoint_t *endpoint = endpoint_of(instance);
    cake_redis_options_t given;
    if (endpoint == NULL || redis == NULL || options == NULL ||
        cake__options_copy(&given, sizeof given, options) != 0 || given.dbs == NULL ||
        given.db_count > CAKE_REDIS_DBS_MAX)
        return CAKE_EINVAL;
    if (given.strong_prefix_count > REDIS_PREFIXES_MAX)
        return CAKE_ETOOBIG;
    pthread_mutex_lock(&endpoint->http->lock);
    const int err = add_port(endpoint, redis, &given);
    pthread_mutex_unlock(&endpoint->http->lock);
    if (err == 0)
        http_note_certificate(endpoint->http, CERTIFICATE_REDIS);
    return err;
}
