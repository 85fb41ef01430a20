/* addresses.c implements addresses.h. */
#include "server/addresses.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <datacake/env.h>

/* cake_node_start would reject a bad address too, but without naming its flag. */
static int check_address(const args_t *args, const char *flag, bool accepts_names, const char *text)
{
    const char *colon = strrchr(text, ':');
    uint64_t port;
    cake_addr_t numeric;
    if (cake_addr_parse(text, &numeric) == 0)
        return 0;
    bool has_name = colon != NULL && colon > text && strchr(text, ':') == colon &&
                    (accepts_names || strncmp(text, "localhost:", strlen("localhost:")) == 0);
    if (has_name && parse_number(colon + 1, 0, 65535, &port) == 0)
        return 0;
    return fail(args, EXIT_USAGE, "--%s \"%s\" is not a valid address; use %s:PORT, for example 127.0.0.1:7001", flag,
                text, accepts_names ? "HOST" : "IP");
}

void addresses_expand(args_t *args, char expanded[ARGS_VALUES_MAX][SHORT_ADDRESS_MAX])
{
    for (size_t i = 0; i < args->given_count; i++) {
        const flag_t *flag = args->given[i].flag;
        const char *text = args->given[i].value;
        if (flag->value == NULL || strstr(flag->value, ":PORT") == NULL)
            continue;
        /* The library resolves localhost in the other addresses. */
        const bool has_name = (strcmp(flag->name, "redis") == 0 || strcmp(flag->name, "redis-cluster") == 0) &&
                              strncmp(text, "localhost:", strlen("localhost:")) == 0;
        if (address_expand(has_name ? strchr(text, ':') : text, expanded[i]) == expanded[i])
            args->given[i].value = expanded[i];
    }
}

int addresses_check_syntax(const args_t *args)
{
    static const struct {
        const char *flag;
        bool accepts_names;
    } rows[] = {{"listen", false}, {"public", false}, {"http", true}, {"seed", true}};
    const char *given[ARGS_VALUES_MAX];
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        size_t count = args_values(args, rows[i].flag, given, ARGS_VALUES_MAX);
        for (size_t j = 0; j < count; j++)
            if (check_address(args, rows[i].flag, rows[i].accepts_names, given[j]) != 0)
                return EXIT_USAGE;
    }
    const char *listen = args_setting(args, "listen"), *public = args_value(args, "public", NULL);
    if (public == NULL && address_is_wildcard(listen))
        return fail(args, EXIT_USAGE,
                    "--listen %s is a wildcard address; also set --public IP:PORT to the address at which other nodes "
                    "reach this node",
                    listen);
    if (public != NULL && address_is_wildcard(public))
        return fail(args, EXIT_USAGE,
                    "--public %s is a wildcard address; use the IP:PORT at which other nodes reach this node", public);
    return 0;
}

/* This struct describes the address on which a flag makes the node listen. */
typedef struct listening_address {
    const char *flag, *text;
    /* This is the numeric address of the host, and the port. The port is 0 if the flag is absent. */
    char host[NI_MAXHOST];
    uint64_t port;
} listening_address_t;

/* With IP_BIND_ADDRESS_NO_PORT and port 0, the kernel checks the IP address as usual but assigns no port. */
static int probe_host(const struct addrinfo *host)
{
    const int on = 1, probe = socket(host->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (probe < 0)
        return errno;
    (void)setsockopt(probe, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &on, sizeof on);
    const int err = bind(probe, host->ai_addr, host->ai_addrlen) == 0 ? 0 : errno;
    close(probe);
    return err;
}

static int resolve_local(const args_t *args, listening_address_t *address)
{
    const char *text = address->text, *colon = strrchr(text, ':');
    const int brackets = text[0] == '[';
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    struct addrinfo *found = NULL;
    snprintf(address->host, sizeof address->host, "%.*s", (int)(colon - text) - 2 * brackets, text + brackets);
    (void)parse_number(colon + 1, 0, UINT16_MAX, &address->port); /* The syntax has already been checked. */
    int err = getaddrinfo(address->host, NULL, &hints, &found);
    if (err != 0)
        return fail(args, EXIT_USAGE, "cannot resolve the host of --%s %s: %s", address->flag, text, gai_strerror(err));
    err = probe_host(found);
    (void)getnameinfo(found->ai_addr, found->ai_addrlen, address->host, sizeof address->host, NULL, 0, NI_NUMERICHOST);
    freeaddrinfo(found);
    if (err == EADDRNOTAVAIL)
        return fail(args, EXIT_OTHER, "--%s %s is not an address of this machine; use one that \"ip address\" lists",
                    address->flag, text);
    return err == 0 ? 0 : fail(args, EXIT_OTHER, "cannot listen on --%s %s: %s", address->flag, text, strerror(err));
}

/* The wildcard 0.0.0.0 covers all IPv4 addresses, and the wildcard [::] covers both families. */
static bool covers(const listening_address_t *address, const listening_address_t *other)
{
    if (address->port == 0 || address->port != other->port)
        return false;
    return strcmp(address->host, other->host) == 0 || strcmp(address->host, "::") == 0 ||
           (strcmp(address->host, "0.0.0.0") == 0 && strchr(other->host, ':') == NULL);
}

int addresses_check_local(const args_t *args)
{
    listening_address_t all[] = {{.flag = "listen", .text = args_setting(args, "listen")},
                                 {.flag = "http", .text = args_setting(args, "http")},
                                 {.flag = "redis", .text = args_value(args, "redis", NULL)},
                                 {.flag = "redis-cluster", .text = args_value(args, "redis-cluster", NULL)}};
    for (size_t i = 0; i < sizeof all / sizeof all[0]; i++) {
        const int status = all[i].text == NULL ? 0 : resolve_local(args, &all[i]);
        if (status != 0)
            return status;
        for (size_t k = 0; k < i; k++) {
            if (covers(&all[i], &all[k]) || covers(&all[k], &all[i]))
                return fail(args, EXIT_OTHER, "--%s %s and --%s %s use the same port; give each its own port",
                            all[k].flag, all[k].text, all[i].flag, all[i].text);
        }
    }
    return 0;
}
