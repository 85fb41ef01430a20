/* network.c chooses the seeds and the three addresses of `datacake redis`.
 *
 * The HTTP API stays on loopback. The Redis port follows `bind`. The port for other nodes follows `bind` or the route
 * to a seed, but leaves loopback only if its traffic is authenticated. */
#include "common/address.h"
#include "input/plain.h"
#include "redis_server/launch.h"
#include "server/addresses.h"
#include "datadir/for_server.h"

#include <errno.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define LOOPBACK         "127.0.0.1"
#define UNROUTED_HOST    "192.0.2.1" /* RFC 5737 reserves this address, so only the default route matches it. */
#define REDIS_PORT       6379u
#define NODE_PORT_OFFSET 622u /* The default Redis port yields 7001 and 8001, the default ports of `serve`. */
#define HTTP_PORT_OFFSET 1622u
#define SEEDS_FILE_MAX   (64u << 10)
#define HOST_MAX         256u
#define SPACES           " \t\n,"

/* An IPv6 host keeps its brackets, so that "%s:%u" is an address. */
typedef struct endpoint {
    char host[HOST_MAX];
    unsigned port;
} endpoint_t;

/* Parses HOST, HOST:PORT, PORT, :PORT, an IPv6 address, or [IPV6]:PORT. Without a port, out->port keeps its value. */
static bool parse_endpoint(const char *text, endpoint_t *out)
{
    char expanded[SHORT_ADDRESS_MAX];
    text = address_expand(text, expanded);
    const char *colon = strrchr(text, ':');
    const bool is_bare_v6 = *text != '[' && colon != strchr(text, ':');
    const bool has_port = colon != NULL && !is_bare_v6 && strchr(colon, ']') == NULL;
    const size_t len = has_port ? (size_t)(colon - text) : strlen(text);
    uint64_t port = out->port;
    if (len == 0 || len + 2 >= HOST_MAX || strpbrk(text, "/@") != NULL ||
        (has_port && parse_number(colon + 1, 0, UINT16_MAX, &port) != 0))
        return false;
    (void)snprintf(out->host, sizeof out->host, is_bare_v6 ? "[%.*s]" : "%.*s", (int)len, text);
    out->port = (unsigned)port;
    return true;
}

static bool host_is(bool (*test)(const char *address), const char *host)
{
    char address[HOST_MAX + 2];
    (void)snprintf(address, sizeof address, "%s:1", host);
    return test(address);
}

static void format_host(const struct sockaddr *address, socklen_t len, char out[HOST_MAX])
{
    char host[HOST_MAX - 2] = "";
    (void)getnameinfo(address, len, host, sizeof host, NULL, 0, NI_NUMERICHOST);
    (void)snprintf(out, HOST_MAX, address->sa_family == AF_INET6 ? "[%s]" : "%s", host);
}

static void remove_brackets(const char *host, char out[HOST_MAX])
{
    host += *host == '[';
    (void)snprintf(out, HOST_MAX, "%.*s", (int)strcspn(host, "]"), host);
}

/* Finds the numeric address of a host, which is an IPv4 address if the host has one. With wants_route, the result is
 * instead the address from which this machine reaches the host. Connecting a UDP socket sends nothing. */
static bool resolve(const char *host, bool wants_route, char out[HOST_MAX])
{
    char name[HOST_MAX];
    const struct addrinfo hints = {.ai_socktype = SOCK_DGRAM};
    struct addrinfo *found = NULL;
    remove_brackets(host, name);
    if (getaddrinfo(name, "1", &hints, &found) != 0 || found == NULL)
        return false;
    const struct addrinfo *best = found;
    for (const struct addrinfo *entry = found; entry != NULL && best->ai_family != AF_INET; entry = entry->ai_next)
        best = entry->ai_family == AF_INET ? entry : best;
    struct sockaddr_storage local = {0};
    socklen_t len = sizeof local;
    const int probe = wants_route ? socket(best->ai_family, SOCK_DGRAM | SOCK_CLOEXEC, 0) : -1;
    const bool has_route = probe >= 0 && connect(probe, best->ai_addr, best->ai_addrlen) == 0 &&
                           getsockname(probe, (struct sockaddr *)&local, &len) == 0;
    if (has_route)
        format_host((struct sockaddr *)&local, len, out);
    else if (!wants_route)
        format_host(best->ai_addr, best->ai_addrlen, out);
    if (probe >= 0)
        close(probe);
    freeaddrinfo(found);
    return has_route || !wants_route;
}

static void find_default_interface(char name[IF_NAMESIZE])
{
    char line[256], destination[16];
    FILE *routes = fopen("/proc/net/route", "re");
    bool is_found = false;
    while (routes != NULL && !is_found && fgets(line, sizeof line, routes) != NULL)
        is_found = sscanf(line, "%15s %15s", name, destination) == 2 && strcmp(destination, "00000000") == 0;
    if (!is_found)
        name[0] = 0;
    if (routes != NULL)
        (void)fclose(routes);
}

/* Finds the IPv4 address of the interface with the default route, or else of the only interface. */
static int find_own_host(launch_t *launch, char out[HOST_MAX])
{
    char preferred[IF_NAMESIZE];
    struct ifaddrs *all = NULL;
    unsigned count = 0;
    find_default_interface(preferred);
    (void)snprintf(out, HOST_MAX, LOOPBACK);
    const bool is_listed = getifaddrs(&all) == 0;
    for (const struct ifaddrs *entry = all; entry != NULL; entry = entry->ifa_next) {
        if (entry->ifa_addr == NULL || entry->ifa_addr->sa_family != AF_INET ||
            (entry->ifa_flags & (IFF_UP | IFF_LOOPBACK)) != IFF_UP)
            continue;
        format_host(entry->ifa_addr, sizeof(struct sockaddr_in), out);
        count++;
        if (strcmp(entry->ifa_name, preferred) == 0) {
            count = 1;
            break;
        }
    }
    if (is_listed)
        freeifaddrs(all);
    /* A systemd unit can forbid the listing. The default route then shows the address, and nothing is sent on it. */
    if (is_listed ? count <= 1 : resolve(UNROUTED_HOST, true, out))
        return 0;
    return fail(&launch->args, EXIT_USAGE,
                "cannot tell at which address other nodes reach this machine; set --bind IP or --public IP:PORT");
}

/* ---- Seeds ------------------------------------------------------------------------------------------------------- */

static int list_joined_seeds(launch_t *launch, text_t *seeds)
{
    char *rest = NULL, *list = launch->conf.values[SETTING_JOIN];
    const char *word = strtok_r(list, SPACES, &rest);
    do {
        endpoint_t node = {.port = REDIS_PORT};
        if (word == NULL || !parse_endpoint(word, &node) || node.port == 0 || node.port + NODE_PORT_OFFSET > UINT16_MAX)
            return fail(&launch->args, EXIT_USAGE,
                        "--join must be the Redis address of a node, such as 10.0.0.1 or 10.0.0.1:6380; for a node "
                        "that has its own --listen, use --seed with that address");
        text_printf(seeds, "%s:%u\n", node.host, node.port + NODE_PORT_OFFSET);
    } while ((word = strtok_r(NULL, SPACES, &rest)) != NULL);
    return 0;
}

static int read_remembered_seeds(launch_t *launch, text_t *seeds)
{
    const char *dir = args_value(&launch->args, "data-dir", NULL);
    char path[CAKE__DATADIR_PATH_MAX + 16], why[PLAIN_MESSAGE_MAX];
    if (dir == NULL)
        return 0;
    (void)snprintf(path, sizeof path, "%s/" CAKE__DATADIR_SEEDS, dir);
    if (access(path, F_OK) != 0 || plain_read_file(path, SEEDS_FILE_MAX, seeds, why) == 0)
        return 0;
    return fail(&launch->args, EXIT_OTHER, "cannot read %s: %s; remove the file, and start with --join", path, why);
}

/* A node that has once been started with --join never creates a cluster, even if it has not reached its seeds yet. */
static int choose_seeds(launch_t *launch)
{
    text_t remembered = TEXT_INIT(0), *joined = &launch->front.seeds;
    int status = read_remembered_seeds(launch, &remembered);
    if (status == 0 && launch->conf.values[SETTING_JOIN] != NULL)
        status = list_joined_seeds(launch, joined);
    const text_t *seeds = joined->len > 0 ? joined : &remembered;
    for (const char *at = seeds->data; status == 0 && at != NULL && *(at += strspn(at, SPACES)) != 0;
         at += strcspn(at, SPACES))
        launch_add(launch, "seed", "%.*s", (int)strcspn(at, SPACES), at);
    if (seeds->len > 0)
        launch_default(launch, "bootstrap-expect", "0");
    if (remembered.data != NULL && joined->data != NULL && strcmp(remembered.data, joined->data) == 0)
        text_clear(joined); /* A restart must not need room on the disk. */
    text_free(&remembered);
    return status;
}

/* Finds the address from which this machine reaches a seed on another machine. *is_unknown is set if a seed cannot be
 * resolved or has no route yet. */
static bool find_route_to_seeds(const launch_t *launch, char out[HOST_MAX], bool *is_unknown)
{
    const char *seeds[ARGS_VALUES_MAX];
    const size_t count = args_values(&launch->args, "seed", seeds, ARGS_VALUES_MAX);
    for (size_t i = 0; i < count; i++) {
        endpoint_t seed = {0};
        if (!parse_endpoint(seeds[i], &seed))
            continue;
        if (!resolve(seed.host, true, out))
            *is_unknown = true;
        else if (!host_is(address_is_loopback, out))
            return true;
    }
    return false;
}

/* ---- Addresses --------------------------------------------------------------------------------------------------- */

/* The first host is the *main* host, from which the addresses of the other two ports are derived. */
typedef struct host_list {
    char hosts[1 + CAKE__REDIS_MORE_ADDRS_MAX][HOST_MAX];
    size_t count;
} host_list_t;

/* Returns 0 if this process could listen on the numeric host, and otherwise errno. */
static int probe_address(const char *host, unsigned port)
{
    char name[HOST_MAX], service[8];
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICHOST};
    struct addrinfo *found = NULL;
    const int on = 1;
    remove_brackets(host, name);
    (void)snprintf(service, sizeof service, "%u", port);
    if (getaddrinfo(name, service, &hints, &found) != 0)
        return EADDRNOTAVAIL;
    const int probe = socket(found->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    const bool is_bound = probe >= 0 && setsockopt(probe, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) == 0 &&
                          bind(probe, found->ai_addr, found->ai_addrlen) == 0;
    const int error = is_bound ? 0 : errno;
    if (probe >= 0)
        close(probe);
    freeaddrinfo(found);
    return error;
}

static bool is_redis_authenticated(const launch_t *launch)
{
    return launch->front.has_default_user || args_has(&launch->args, "users") ||
           launch->front.acl.summary.requires_login;
}

/* In protected mode, Redis without a password serves only local clients. */
static void apply_protected_mode(launch_t *launch, char host[HOST_MAX])
{
    if (is_redis_authenticated(launch) || launch->front.trusts_network || !host_is(address_is_wildcard, host))
        return;
    const char *loopback = *host == '[' ? "[::1]" : LOOPBACK;
    text_printf(&launch->front.warnings,
                "listening on %s instead of %s, because there is no password; to serve other machines, set "
                "--requirepass, or --protected-mode no if the network is trusted\n",
                loopback, host);
    (void)snprintf(host, HOST_MAX, "%s", loopback);
}

/* Of several addresses, the first that other machines can reach is the most useful main host. */
static void add_bind_host(host_list_t *list, const char *host)
{
    const bool is_main =
        list->count > 0 && host_is(address_is_loopback, list->hosts[0]) && !host_is(address_is_loopback, host);
    if (is_main)
        memmove(list->hosts[1], list->hosts[0], list->count * HOST_MAX);
    memcpy(list->hosts[is_main ? 0 : list->count], host, HOST_MAX);
    list->count++;
}

/* An address that begins with - is optional, and is skipped if this machine does not have it. */
static int read_bind_hosts(launch_t *launch, host_list_t *list)
{
    char *rest = NULL, *words = launch->conf.values[SETTING_BIND];
    for (const char *word = words == NULL ? NULL : strtok_r(words, SPACES, &rest); word != NULL;
         word = strtok_r(NULL, SPACES, &rest)) {
        char host[HOST_MAX] = "";
        const bool is_optional = *word == '-';
        word += is_optional;
        const char *name = strcmp(word, "*") == 0 ? "0.0.0.0" : word;
        const bool is_resolved = resolve(strcmp(name, "::*") == 0 ? "::" : name, false, host);
        if (is_optional && (!is_resolved || probe_address(host, 0) != 0))
            continue;
        if (!is_resolved)
            return fail(&launch->args, EXIT_USAGE, "cannot resolve bind %s; use an IP address without a port", word);
        if (list->count > CAKE__REDIS_MORE_ADDRS_MAX)
            return fail(&launch->args, EXIT_USAGE, "bind has more than %u addresses; remove some",
                        1 + CAKE__REDIS_MORE_ADDRS_MAX);
        apply_protected_mode(launch, host);
        add_bind_host(list, host);
    }
    const bool is_public_in_redis = is_redis_authenticated(launch) || launch->front.trusts_network;
    if (words == NULL && launch->conf.file_count > 0 && is_public_in_redis)
        text_add(&launch->front.warnings, "listening only on " LOOPBACK ", whereas Redis without bind listens on all "
                                          "addresses; to serve other machines, set bind\n");
    if (list->count == 0)
        (void)snprintf(list->hosts[list->count++], HOST_MAX, LOOPBACK);
    return 0;
}

/* Two sockets cannot share a port if one of them has the wildcard of their family. */
static bool conflicts(const char *host, const char *other)
{
    return strcmp(host, other) == 0 || ((*host == '[') == (*other == '[') &&
                                        (host_is(address_is_wildcard, host) || host_is(address_is_wildcard, other)));
}

/* Version 0.4.0 used only the main host, so a further host that is unusable must not prevent the start. */
static void add_further_hosts(launch_t *launch, host_list_t *list, unsigned port)
{
    cake__redis_extras_t *extras = &launch->front.redis;
    for (size_t i = 1; i < list->count; i++) {
        char *host = list->hosts[i], address[HOST_MAX + 8];
        size_t earlier = 0;
        while (earlier < i && (*list->hosts[earlier] == 0 || !conflicts(host, list->hosts[earlier])))
            earlier++;
        const int error = earlier < i ? EADDRINUSE : probe_address(host, args_has(&launch->args, "check") ? 0 : port);
        const bool is_covered = earlier < i && !host_is(address_is_wildcard, host);
        (void)snprintf(address, sizeof address, "%s:%u", host, port);
        if (error == 0 && cake_addr_parse(address, &extras->more_addrs[extras->more_addr_count]) == 0) {
            extras->more_addr_count++;
            continue;
        }
        if (!is_covered)
            text_printf(&launch->front.warnings, "not listening on %s: %s; correct bind\n", address,
                        strerror(error != 0 ? error : EINVAL));
        *host = 0;
    }
}

/* As in Redis, cluster-enabled turns `port` into the port for Cluster clients. */
static const char *flag_of_port(const launch_t *launch)
{
    return launch_is_cluster_enabled(launch) ? "redis-cluster" : "redis";
}

/* Sets *redis to the address from which the other two addresses are derived. */
static int choose_redis_address(launch_t *launch, endpoint_t *redis)
{
    const args_t *args = &launch->args;
    const char *given = args_value(args, flag_of_port(launch), NULL);
    if (given != NULL && parse_endpoint(given, redis) && resolve(redis->host, false, redis->host))
        return 0;
    host_list_t list = {.count = 0};
    const int status = read_bind_hosts(launch, &list);
    memcpy(redis->host, list.hosts[0], HOST_MAX);
    const unsigned long tls_port = strtoul(redis_conf_get(&launch->conf, SETTING_TLS_PORT, "0"), NULL, 10);
    const unsigned long port = strtoul(redis_conf_get(&launch->conf, SETTING_PORT, "6379"), NULL, 10);
    redis->port = (unsigned)(tls_port != 0 ? tls_port : port);
    if (status == 0 && redis->port == 0 && !args_has(args, "redis-socket"))
        return fail(args, EXIT_USAGE, "port 0 disables the Redis port; set another port, tls-port or unixsocket");
    if (redis->port != 0 && given == NULL)
        add_further_hosts(launch, &list, redis->port);
    if (redis->port != 0)
        launch_default(launch, flag_of_port(launch), "%s:%u", redis->host, redis->port);
    else
        redis->port = REDIS_PORT;
    return status;
}

/* The announced port 0 stands for the port of --redis-cluster. */
static int choose_announced_address(launch_t *launch, const endpoint_t *redis)
{
    const redis_conf_t *conf = &launch->conf;
    const bool prefers_name = strcmp(redis_conf_get(conf, SETTING_ENDPOINT_TYPE, "ip"), "hostname") == 0;
    const char *host = redis_conf_get(conf, prefers_name ? SETTING_ANNOUNCE_HOSTNAME : SETTING_ANNOUNCE_IP, NULL);
    const char *port = redis_conf_get(conf, SETTING_ANNOUNCE_PORT, "0");
    endpoint_t own = *redis;
    if (args_has(&launch->args, "redis-cert"))
        port = redis_conf_get(conf, SETTING_ANNOUNCE_TLS_PORT, port);
    if (!args_has(&launch->args, "redis-cluster") || args_has(&launch->args, "redis-cluster-announce"))
        return 0;
    (void)parse_endpoint(args_value(&launch->args, "redis-cluster", ""), &own);
    if (host != NULL && !parse_endpoint(host, &own))
        return fail(&launch->args, EXIT_USAGE, "cluster-announce-%s must be a host, not \"%s\"",
                    prefers_name ? "hostname" : "ip", host);
    const int status = host == NULL && host_is(address_is_wildcard, own.host) ? find_own_host(launch, own.host) : 0;
    if (status == 0)
        launch_add(launch, "redis-cluster-announce", "%s:%s", own.host, port);
    return status;
}

static int choose_sentinel_address(launch_t *launch)
{
    cake__redis_extras_t *extras = &launch->front.redis;
    const char *host = redis_conf_get(&launch->conf, SETTING_SENTINEL_HOST, NULL);
    if (host != NULL && (strlen(host) >= CAKE__REDIS_HOST_MAX || strpbrk(host, SPACES) != NULL))
        return fail(&launch->args, EXIT_USAGE, "replica-announce-ip must be one IP address or host name");
    extras->announced_host = host;
    extras->announced_port = (uint16_t)strtoul(redis_conf_get(&launch->conf, SETTING_SENTINEL_PORT, "0"), NULL, 10);
    return 0;
}

static int derive_address(launch_t *launch, const char *flag, const char *host, unsigned port, unsigned offset)
{
    if (port + offset > UINT16_MAX && !args_has(&launch->args, flag))
        return fail(&launch->args, EXIT_USAGE, "port %u + %u is not a valid port for --%s; set --%s, or a lower port",
                    port, offset, flag, flag);
    launch_default(launch, flag, "%s:%u", host, port == 0 ? 0 : port + offset);
    return launch->status;
}

static int choose_node_address(launch_t *launch, const endpoint_t *redis)
{
    const args_t *args = &launch->args;
    char route[HOST_MAX];
    bool is_unknown = false;
    const bool is_local = host_is(address_is_loopback, redis->host), is_safe = launch_has_cluster_key(launch);
    const bool has_route = find_route_to_seeds(launch, route, &is_unknown), is_given = args_has(args, "listen");
    if (has_route && !is_safe && !is_given)
        return fail(args, EXIT_USAGE,
                    "joining another machine would open a port without authentication; start all nodes with the same "
                    "--requirepass or --cluster-key");
    const bool needs_host = is_local && !is_given && is_safe && (has_route || is_unknown);
    int status = needs_host && !has_route ? find_own_host(launch, route) : 0;
    if (!is_local && !is_safe && !is_given)
        text_add(&launch->front.notes,
                 "other machines can join this node only if it has a password or a cluster key\n");
    const char *host = is_safe ? redis->host : LOOPBACK;
    if (status == 0)
        status = derive_address(launch, "listen", needs_host ? route : host, redis->port, NODE_PORT_OFFSET);
    endpoint_t listen = {0};
    if (status != 0 || args_has(args, "public") || !parse_endpoint(args_value(args, "listen", ""), &listen) ||
        !host_is(address_is_wildcard, listen.host))
        return status;
    status = has_route ? 0 : find_own_host(launch, route);
    if (status == 0)
        launch_add(launch, "public", "%s:%u", route, listen.port);
    return status;
}

static int check_exposure(launch_t *launch, const char *flag, bool is_authenticated, const char *remedy)
{
    const char *address = args_value(&launch->args, flag, NULL);
    endpoint_t endpoint = {0};
    if (is_authenticated || address == NULL || !parse_endpoint(address, &endpoint) ||
        !resolve(endpoint.host, false, endpoint.host) || host_is(address_is_loopback, endpoint.host))
        return 0;
    if (!launch->front.trusts_network)
        return fail(&launch->args, EXIT_USAGE,
                    "anyone who can reach %s could read and change all data; set %s, or --protected-mode no if the "
                    "network is trusted",
                    address, remedy);
    text_printf(&launch->front.warnings, "%s has no authentication, because protected-mode is no\n", address);
    return 0;
}

/* The port for other nodes ignores the users. A generated key would split an existing cluster, and a refusal would stop
 * nodes that released versions have started with the same flags. */
static void warn_of_bypassed_users(launch_t *launch)
{
    const args_t *args = &launch->args;
    if (args_has(args, "users") && !launch_has_cluster_key(launch) && !args_has(args, "tls-cert") &&
        !args_has(args, "listen"))
        text_add(&launch->front.warnings,
                 "--users does not protect the port for other nodes, through which every local user can read and "
                 "change all data; give all nodes the same --cluster-key (see: datacake help keygen)\n");
}

/* The server opens the Redis port last, when the node has already created its files and joined a cluster. */
static int check_port_is_free(const launch_t *launch, const endpoint_t *redis)
{
    if (!args_has(&launch->args, flag_of_port(launch)) || args_has(&launch->args, "check") ||
        probe_address(redis->host, redis->port) != EADDRINUSE)
        return 0;
    return fail(&launch->args, EXIT_OTHER, "%s:%u is in use; stop the server that listens there, or use another --port",
                redis->host, redis->port);
}

int launch_choose_addresses(launch_t *launch)
{
    const args_t *args = &launch->args;
    const bool has_users = launch->front.has_default_user || args_has(args, "users");
    endpoint_t redis = {0};
    launch->front.trusts_network = strcmp(redis_conf_get(&launch->conf, SETTING_PROTECTED_MODE, "yes"), "no") == 0;
    int status = choose_seeds(launch);
    if (status == 0)
        status = choose_redis_address(launch, &redis);
    if (status == 0)
        status = launch_protect_other_ports(launch);
    if (status == 0)
        warn_of_bypassed_users(launch);
    if (status == 0)
        status = check_exposure(launch, "redis", is_redis_authenticated(launch), "--requirepass");
    if (status == 0)
        status = check_exposure(launch, "redis-cluster", is_redis_authenticated(launch), "--requirepass");
    if (status == 0)
        status = choose_announced_address(launch, &redis);
    if (status == 0)
        status = choose_sentinel_address(launch);
    if (status == 0)
        status = choose_node_address(launch, &redis);
    if (status == 0)
        status = check_exposure(launch, "listen", launch_has_cluster_key(launch), "--requirepass or --cluster-key");
    if (status == 0)
        status = derive_address(launch, "http", LOOPBACK, redis.port, HTTP_PORT_OFFSET);
    if (status == 0)
        status =
            check_exposure(launch, "http", has_users || args_has(args, "http-token"), "--requirepass or --http-token");
    return status != 0 ? status : check_port_is_free(launch, &redis);
}
