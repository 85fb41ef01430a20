#include "migration/address.h"

#include "client/client.h"
#include "input/users_file.h"

#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#define REDIS_ENVIRONMENT "DATACAKE_REDIS"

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

/* Parses HOST, HOST:PORT or [IPV6]:PORT. The path /0 is allowed because many applications have it in their URL. */
static bool parse_host(const char *text, redis_address_t *out)
{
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
    snprintf(out->host, sizeof(out->host), "%.*s", (int)host_len, host);
    snprintf(out->port, sizeof(out->port), "%lu", port);
    snprintf(out->name, sizeof(out->name), is_v6 ? "[%s]:%s" : "%s:%s", out->host, out->port);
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

int node_addresses_read(const args_t *args, node_addresses_t *out)
{
    const char *fallback = environment_value(REDIS_ENVIRONMENT);
    const char *urls[NODE_ADDRESSES_MAX] = {fallback != NULL ? fallback : "127.0.0.1:6380"};
    const size_t count = args_values(args, "redis", urls, NODE_ADDRESSES_MAX);
    if (count > NODE_ADDRESSES_MAX)
        return fail(args, EXIT_USAGE, "--redis may be given at most %u times", NODE_ADDRESSES_MAX);
    *out = (node_addresses_t){.count = count == 0 ? 1 : count};
    int status = 0;
    for (size_t i = 0; i < out->count && status == 0; i++)
        status = address_read(args, urls[i], &out->nodes[i]);
    return status;
}

int flags_reject(const args_t *args, const char *const *names, const char *where)
{
    for (; *names != NULL; names++)
        if (args_has(args, *names))
            return fail(args, EXIT_USAGE, "--%s does not apply %s; see: datacake help %s", *names, where,
                        args->command->name);
    return 0;
}

int flags_require_redis(const args_t *args)
{
    const bool has_http = args_has(args, "http") || environment_value(CLIENT_ENVIRONMENT) != NULL;
    if (!has_http || args_has(args, "redis") || environment_value(REDIS_ENVIRONMENT) != NULL)
        return 0;
    return fail(args, EXIT_USAGE, "RDB files use the node's Redis port instead of HTTP; add --redis HOST:PORT");
}
