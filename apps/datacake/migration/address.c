#include "migration/address.h"

#include "client/ask.h"
#include "common/address.h"
#include "input/users_file.h"
#include "redis_client/link.h"

#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#define REDIS_ENVIRONMENT "DATACAKE_REDIS"
#define SILENCE_MS        60000u

static bool decode_part(const char *text, size_t len, char *out, size_t size)
{
    size_t out_len = 0;
    if (percent_decode(text, len, out, size - 1, &out_len) != 0)
        return false;
    out[out_len] = 0;
    return true;
}

/* As in redis-cli, credentials without a colon are a password. */
static bool parse_credentials(const char *text, const char *end, redis_address_t *out)
{
    const char *colon = memchr(text, ':', (size_t)(end - text));
    const char *password = colon == NULL ? text : colon + 1;
    return decode_part(text, colon == NULL ? 0 : (size_t)(colon - text), out->user, sizeof(out->user)) &&
           decode_part(password, (size_t)(end - password), out->password, sizeof(out->password));
}

void redis_address_set(redis_address_t *address, cake_slice_t host, uint16_t port)
{
    snprintf(address->host, sizeof(address->host), "%.*s", (int)host.len, (const char *)host.data);
    snprintf(address->port, sizeof(address->port), "%u", port);
    snprintf(address->name, sizeof(address->name), strchr(address->host, ':') != NULL ? "[%s]:%s" : "%s:%s",
             address->host, address->port);
}

/* Parses HOST, HOST:PORT or [IPV6]:PORT. The path /0 is allowed because many applications have it in their URL. */
static bool parse_host(const char *text, redis_address_t *out)
{
    char expanded[SHORT_ADDRESS_MAX];
    text = address_expand(text, expanded);
    const bool is_v6 = *text == '[';
    const char *host = text + is_v6;
    const size_t host_len = strcspn(host, is_v6 ? "]" : ":/");
    if (host_len == 0 || host_len >= sizeof(out->host) || (is_v6 && host[host_len] != ']'))
        return false;
    const char *rest = host + host_len + is_v6;
    unsigned long port = out->is_source ? 6379 : 6380;
    if (*rest == ':') {
        char *end = NULL;
        port = strtoul(rest + 1, &end, 10);
        rest = end;
    }
    if (port == 0 || port > UINT16_MAX || (*rest != 0 && strcmp(rest, "/") != 0 && strcmp(rest, "/0") != 0))
        return false;
    redis_address_set(out, (cake_slice_t){host, host_len}, (uint16_t)port);
    return true;
}

static bool parse_url(const char *url, redis_address_t *out)
{
    static const char *const schemes[] = {"redis://", "rediss://", "valkey://", "valkeys://"};
    for (size_t i = 0; i < sizeof(schemes) / sizeof(schemes[0]); i++) {
        if (strncasecmp(url, schemes[i], strlen(schemes[i])) == 0) {
            url += strlen(schemes[i]);
            out->uses_tls = i % 2 == 1;
            break;
        }
    }
    const char *at = strrchr(url, '@');
    return strstr(url, "://") == NULL && (at == NULL || parse_credentials(url, at, out)) &&
           parse_host(at == NULL ? url : at + 1, out);
}

static const char *side_flag(const args_t *args, const char *side, const char *name)
{
    char flag[32];
    snprintf(flag, sizeof(flag), "%s-%s", side, name);
    return args_value(args, flag, NULL);
}

static int address_read(const args_t *args, const char *url, redis_address_t *out)
{
    const char *side = out->is_source ? "source" : "redis";
    const char *user = side_flag(args, side, "user"), *password_file = side_flag(args, side, "password");
    char message[PLAIN_MESSAGE_MAX];
    out->silence_ms = SILENCE_MS;
    if (!parse_url(url, out))
        return fail(args, EXIT_USAGE,
                    "%s is not valid; write redis://HOST:PORT, or rediss://HOST:PORT for TLS, without a database",
                    out->is_source ? "the address of the source" : "the address in --redis or " REDIS_ENVIRONMENT);
    if (user != NULL && snprintf(out->user, sizeof(out->user), "%s", user) >= (int)sizeof(out->user))
        return fail(args, EXIT_USAGE, "--%s-user may have at most %zu bytes", side, sizeof(out->user) - 1);
    if (password_file != NULL && password_read(password_file, out->password, message) != 0)
        return fail(args, EXIT_USAGE, "--%s-password must be the path of a file that contains the password: %s", side,
                    message);
    if (*out->user != 0 && *out->password == 0)
        return fail(args, EXIT_USAGE, "a user name requires a password; use --%s-password FILE", side);
    out->ca_file = side_flag(args, side, "ca");
    if (!out->uses_tls && (out->ca_file != NULL || out->certificate_file != NULL))
        return fail(args, EXIT_USAGE, "certificates apply only to TLS; write the address as rediss://%s", out->name);
    return 0;
}

int source_address_read(const args_t *args, const char *url, redis_address_t *out)
{
    *out = (redis_address_t){.is_source = true,
                             .certificate_file = args_value(args, "source-cert", NULL),
                             .key_file = args_value(args, "source-key", NULL)};
    if ((out->certificate_file == NULL) != (out->key_file == NULL))
        return fail(args, EXIT_USAGE, "--source-cert and --source-key must be used together");
    return address_read(args, url, out);
}

static const char *environment_value(const char *name)
{
    const char *value = getenv(name);
    return value == NULL || *value == 0 ? NULL : value;
}

static bool is_loopback(const char *host, size_t len)
{
    char address[REDIS_URL_MAX];
    snprintf(address, sizeof(address), "%.*s:1", (int)len, host);
    return strcasecmp(address, "localhost:1") == 0 || address_is_loopback(address);
}

/* The host of the HTTP address is known to work, and is the name in the node's certificate. It is therefore preferred
 * if the Redis port listens on all addresses, or on the address of the HTTP port. */
const char *redis_url_of_node(const json_t *node, const char *http_url, char url[REDIS_URL_MAX])
{
    const char *redis = text_of(node, "redis"), *port = strrchr(redis, ':'), *scheme_end = strstr(http_url, "://");
    const char *host = scheme_end == NULL ? http_url : scheme_end + 3;
    size_t host_len = *host == '[' ? strcspn(host, "]") + 1 : strcspn(host, ":/");
    if (port == NULL)
        return "the node has no Redis port, or is older than version 0.4";
    if (is_loopback(redis, (size_t)(port - redis)) && !is_loopback(host, host_len))
        return "the port accepts only clients on the node's own machine";
    if (strncmp(redis, "0.0.0.0:", 8) != 0 && strncmp(redis, "[::]:", 5) != 0 &&
        strncmp(redis, text_of(node, "http"), (size_t)(port + 1 - redis)) != 0) {
        host = redis;
        host_len = (size_t)(port - redis);
    }
    snprintf(url, REDIS_URL_MAX, "%s://%.*s%s", is_so(node, "redis_tls") ? "rediss" : "redis", (int)host_len, host,
             port);
    return NULL;
}

/* The default Redis port may belong to another cluster than the HTTP address, so it is no fallback if the user has set
 * that address. */
static int redis_url_from_http(const args_t *args, bool has_http, char url[REDIS_URL_MAX])
{
    client_t *client = NULL;
    response_t response;
    char refusal[300];
    const char *failure = refusal;
    if (client_from_args(args, &client) != 0)
        return EXIT_USAGE;
    const int err = client_request(client, "GET", "/status", NULL, 0, NULL, NULL, &response);
    if (err != 0) {
        failure = has_http ? client_message(client) : NULL;
    } else if (response.status != 200) {
        (void)client_explain(&response, refusal, sizeof(refusal));
    } else {
        json_t *root = json_loadb(response.body.data, response.body.len, JSON_ALLOW_NUL, NULL);
        failure = redis_url_of_node(json_object_get(root, "node"), client_url(client), url);
        json_decref(root);
    }
    const int status =
        failure == NULL
            ? 0
            : fail(args, EXIT_USAGE, "cannot find the Redis port of %s: %s; correct --http, or add --redis HOST:PORT",
                   client_url(client), failure);
    response_free(&response);
    client_close(client);
    return status;
}

static bool is_listening(const char *url)
{
    redis_address_t address = {.silence_ms = SILENCE_MS};
    redis_link_t link = {0};
    problem_t problem = {0};
    const bool is_open = parse_url(url, &address) && link_open(&link, &address, &problem);
    link_close(&link);
    return is_open;
}

int node_addresses_read(const args_t *args, node_addresses_t *out)
{
    char found[REDIS_URL_MAX] = "127.0.0.1:6380";
    const char *fallback = environment_value(REDIS_ENVIRONMENT);
    const char *urls[NODE_ADDRESSES_MAX] = {fallback != NULL ? fallback : found};
    const size_t count = args_values(args, "redis", urls, NODE_ADDRESSES_MAX);
    /* The released migrate ignores $DATACAKE_HTTP, so that variable must not replace its default port. */
    const bool has_http =
        args_has(args, "http") || (environment_value(CLIENT_ENVIRONMENT) != NULL && args->command != &migrate_command);
    if (count == 0 && fallback == NULL && (has_http || !is_listening(found)) &&
        redis_url_from_http(args, has_http, found) != 0)
        return EXIT_USAGE;
    if (count > NODE_ADDRESSES_MAX)
        return fail(args, EXIT_USAGE, "--redis may be given at most %u times", NODE_ADDRESSES_MAX);
    *out = (node_addresses_t){.count = count == 0 ? 1 : count};
    int status = 0;
    for (size_t i = 0; i < out->count && status == 0; i++)
        status = address_read(args, urls[i], &out->nodes[i]);
    return status;
}

int node_addresses_of_http(const args_t *args, node_addresses_t *out)
{
    char url[REDIS_URL_MAX] = "";
    if (args_has(args, "redis"))
        return node_addresses_read(args, out);
    *out = (node_addresses_t){.count = 1};
    return redis_url_from_http(args, true, url) != 0 ? EXIT_USAGE : address_read(args, url, &out->nodes[0]);
}

int flags_reject(const args_t *args, const char *const *names, const char *where)
{
    for (; *names != NULL; names++)
        if (args_has(args, *names))
            return fail(args, EXIT_USAGE, "--%s does not apply %s; see: datacake help %s", *names, where,
                        args->command->name);
    return 0;
}
