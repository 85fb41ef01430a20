#include "server/redis.h"

#include "server/addresses.h"
#include "server/memory.h"
#include "server/metrics/resources.h"
#include "server/options/redis_modes.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <sys/utsname.h>
#include <unistd.h>

#include "uv/for_server.h"

#define DEFAULT_IO_THREADS_MAX 8u
#define EVENT_LETTERS          "KEg$lshzxetdnmA"

/* Parses N=MODE[,sharded][,keyspace=NAME][,level=LEVEL]. The buffer `name` receives the name of the keyspace. */
static bool parse_db(const char *text, cake_redis_db_t *db, char name[CAKE_KEYSPACE_NAME_MAX + 1], bool *is_consistent,
                     bool *is_sharded, const char **overridden)
{
    unsigned keyspaces = 0, levels = 0;
    char words[CAKE_KEYSPACE_NAME_MAX + 64], *end, *rest;
    unsigned long number = strtoul(text, &end, 10);
    if (end == text || *end != '=' || number >= CAKE_REDIS_DBS_MAX || strlen(end) >= sizeof(words))
        return false;
    snprintf(words, sizeof(words), "%s", end + 1);
    (void)redis_default_keyspace((unsigned)number, name);
    const char *word = strtok_r(words, ",", &rest);
    if (word == NULL)
        return false;
    *db = (cake_redis_db_t){(unsigned)number, name, strcmp(word, "cache") == 0, CAKE_NONE, strcmp(word, "strong") == 0};
    *is_consistent = strcmp(word, "consistent") == 0;
    if (!db->is_cache && !db->is_strong && !*is_consistent && strcmp(word, "data") != 0)
        return false;
    while ((word = strtok_r(NULL, ",", &rest)) != NULL) {
        if (strcmp(word, "sharded") == 0)
            *is_sharded = true;
        else if (strncmp(word, "keyspace=", 9) == 0 && word[9] != '\0' && strlen(word + 9) <= CAKE_KEYSPACE_NAME_MAX)
            snprintf(name, CAKE_KEYSPACE_NAME_MAX + 1, "%s", word + 9);
        else if (strncmp(word, "level=", 6) != 0 || cake_consistency_parse(word + 6, &db->level) != 0)
            return false;
        if ((keyspaces += word[0] == 'k') > 1 || (levels += word[0] == 'l') > 1)
            *overridden = text;
    }
    return true;
}

static int read_db(const args_t *args, const char *text, redis_flags_t *out)
{
    if (out->db_count == CAKE_REDIS_DBS_MAX)
        return fail(args, EXIT_USAGE, "too many --redis-db flags; the maximum is %u", CAKE_REDIS_DBS_MAX);
    cake_redis_db_t *db = &out->dbs[out->db_count];
    bool is_consistent, is_sharded = false;
    if (!parse_db(text, db, out->keyspaces[out->db_count], &is_consistent, &is_sharded, &out->overridden_db))
        return fail(args, EXIT_USAGE,
                    "--redis-db must be N=data, N=cache, N=strong or N=consistent[,sharded] with N below %u, "
                    "optionally followed by ,keyspace=NAME and ,level=LEVEL, or it must be *=consistent[,sharded]; "
                    "got \"%s\"",
                    CAKE_REDIS_DBS_MAX, text);
    if (is_sharded && !is_consistent)
        return fail(args, EXIT_USAGE,
                    "--redis-db %s: only a consistent database can be sharded; use %u=consistent,sharded, and see "
                    "datacake help convert if the database already has keys",
                    text, db->number);
    if (!is_utf8_name(db->keyspace, strlen(db->keyspace)))
        return fail(args, EXIT_USAGE,
                    "--redis-db: the keyspace of database %u must be UTF-8 without control characters", db->number);
    if (is_consistent && db->level != CAKE_NONE)
        return fail(args, EXIT_USAGE,
                    "--redis-db %s: a consistent database does not accept a consistency level, because every write "
                    "goes to a majority of the replicas",
                    text);
    if (db->is_strong && db->level != CAKE_NONE)
        return fail(args, EXIT_USAGE,
                    "--redis-db %s: a strong database does not accept a consistency level, because every write goes to "
                    "a majority of the voters",
                    text);
    for (size_t i = 0; i < out->db_count; i++) {
        if (out->dbs[i].number == db->number)
            return fail(args, EXIT_USAGE, "--redis-db defines database %u twice", db->number);
        if (strcmp(out->dbs[i].keyspace, db->keyspace) == 0)
            return fail(args, EXIT_USAGE, "--redis-db assigns keyspace %s to two databases", db->keyspace);
    }
    out->consistent_dbs |= (uint32_t)is_consistent << db->number;
    out->sharded_dbs |= (uint32_t)is_sharded << db->number;
    out->db_count++;
    return 0;
}

/* Reads the databases that have a number first, so that they override *=consistent in any order of the flags. */
static int read_dbs(const args_t *args, redis_flags_t *out)
{
    const char *given[ARGS_VALUES_MAX];
    const size_t count = args_values(args, "redis-db", given, ARGS_VALUES_MAX);
    const char *wildcard = NULL;
    uint32_t defined = 0;
    for (size_t i = 0; i < count; i++) {
        if (given[i][0] == '*' && wildcard != NULL && strcmp(given[i] + 1 + (given[i][1] != 0), wildcard) != 0)
            out->overridden_db = "*=consistent";
        if (strcmp(given[i], "*=consistent,sharded") == 0)
            wildcard = "consistent,sharded";
        else if (strcmp(given[i], "*=consistent") == 0)
            wildcard = wildcard == NULL ? "consistent" : wildcard;
        else if (read_db(args, given[i], out) == 0)
            defined |= 1u << out->dbs[out->db_count - 1].number;
        else
            return EXIT_USAGE;
    }
    for (unsigned number = 0; number < (wildcard != NULL ? CAKE_REDIS_DBS_MAX : 1); number++) {
        char text[32];
        snprintf(text, sizeof(text), "%u=%s", number, wildcard != NULL ? wildcard : "data");
        if ((defined >> number & 1) == 0 && read_db(args, text, out) != 0)
            return EXIT_USAGE;
    }
    return 0;
}

static int read_consistent_flags(const args_t *args, redis_flags_t *out)
{
    static const char *const flags[] = {"redis-replicas", "redis-maxmemory", "redis-maxmemory-policy"};
    static const char *const policies[] = {"noeviction",      "allkeys-lru",  "volatile-lru", "allkeys-random",
                                           "volatile-random", "volatile-ttl", "allkeys-lfu",  "volatile-lfu"};
    for (size_t i = 0; i < sizeof(flags) / sizeof(flags[0]) && out->consistent_dbs == 0 && !out->keeps_groups; i++)
        if (args_has(args, flags[i]))
            return fail(args, EXIT_USAGE, "--%s requires a consistent database, such as --redis-db 0=consistent",
                        flags[i]);
    const char *size = args_value(args, "redis-maxmemory", "0");
    const uint64_t most_mib = cake__flag_find("redis-maxmemory")->most;
    if (cake__flag_read_number("-mib", size, 0, most_mib, &out->max_memory_mib) != 0)
        return fail(args, EXIT_USAGE,
                    "--redis-maxmemory must be a number of MiB up to %u, or a size such as 512mb or 4gb, not \"%s\"",
                    (unsigned)most_mib, size);
    const char *policy = args_value(args, "redis-maxmemory-policy", NULL);
    for (size_t i = 0; policy != NULL && i < sizeof(policies) / sizeof(policies[0]); i++)
        if (strcasecmp(policy, policies[i]) == 0)
            out->max_memory_policy = policies[i];
    if (policy != NULL && out->max_memory_policy == NULL)
        return fail(args, EXIT_USAGE,
                    "--redis-maxmemory-policy must be noeviction, allkeys-lru, volatile-lru, allkeys-random, "
                    "volatile-random, volatile-ttl, allkeys-lfu or volatile-lfu, not \"%s\"",
                    policy);
    return args_has(args, "redis-replicas") ? args_setting_number(args, "redis-replicas", &out->replicas) : 0;
}

static int check_address(const args_t *args, const char *flag, const redis_flags_t *flags)
{
    const char *text = args_value(args, flag, NULL);
    cake_addr_t addr;
    if (text == NULL)
        return 0;
    if (cake_addr_parse(text, &addr) != 0)
        return fail(args, EXIT_USAGE, "--%s must be IP:PORT, not \"%s\"", flag, text);
    if (flags->users == NULL && !flags->trusts_network && !address_is_loopback(text))
        return fail(args, EXIT_USAGE,
                    "--%s %s: without --users, the Redis port must use a loopback address such as 127.0.0.1:%u; "
                    "see: datacake help user",
                    flag, text, addr.port);
    return 0;
}

static int read_address(const args_t *args, redis_flags_t *out)
{
    if (out->address == NULL && out->cluster_address == NULL && args_has(args, "redis-cert"))
        return fail(args, EXIT_USAGE, "--redis-cert requires --redis IP:PORT, because a Unix socket does not use TLS");
    return check_address(args, "redis", out) != 0 ? EXIT_USAGE : check_address(args, "redis-cluster", out);
}

static int check_cluster_port(const args_t *args, const redis_flags_t *flags)
{
    const char *announced = args_value(args, "redis-cluster-announce", NULL);
    if (flags->cluster_address == NULL)
        return announced == NULL ? 0
                                 : fail(args, EXIT_USAGE, "--redis-cluster-announce requires --redis-cluster IP:PORT");
    if ((flags->consistent_dbs & 1) == 0)
        return fail(args, EXIT_USAGE,
                    "--redis-cluster requires a consistent database 0; set --redis-db 0=consistent or --redis-db "
                    "0=consistent,sharded");
    if (announced != NULL && !cake_redis_is_cluster_announce(announced))
        return fail(args, EXIT_USAGE,
                    "--redis-cluster-announce must be the HOST:PORT at which clients reach this node, not \"%s\"",
                    announced);
    return 0;
}

static int read_socket(const args_t *args, redis_flags_t *out)
{
    const char *mode = args_value(args, "redis-socket-mode", NULL);
    struct stat status;
    if (out->socket_path == NULL)
        return 0;
    const size_t len = strlen(out->socket_path);
    if (len == 0 || len > CAKE_UNIX_PATH_MAX)
        return fail(args, EXIT_USAGE, "--redis-socket must be a path of 1 to %u bytes, but it has %zu",
                    CAKE_UNIX_PATH_MAX, len);
    if (lstat(out->socket_path, &status) == 0 && !S_ISSOCK(status.st_mode))
        return fail(args, EXIT_USAGE,
                    "--redis-socket %s: the file exists and is not a socket; remove it or choose another path",
                    out->socket_path);
    if (mode == NULL)
        return 0;
    const unsigned long bits = strtoul(mode, NULL, 8);
    if (mode[strspn(mode, "01234567")] != '\0' || bits == 0 || bits > 0777)
        return fail(args, EXIT_USAGE,
                    "--redis-socket-mode must be an octal number from 1 to 777, such as 660, not \"%s\"", mode);
    out->socket_mode = (unsigned)bits;
    return 0;
}

/* Two cores remain for the event loop and the workers. On a smaller machine, I/O threads would compete with those. */
static uint64_t count_default_threads(void)
{
    const unsigned cores = cake__usable_cores();
    return cores < 4 ? 0 : cores - 2 < DEFAULT_IO_THREADS_MAX ? cores - 2 : DEFAULT_IO_THREADS_MAX;
}

static int read_listening(const args_t *args, redis_flags_t *out)
{
    if (read_address(args, out) != 0 || read_socket(args, out) != 0)
        return EXIT_USAGE;
    const char *limits = args_value(args, "redis-output-buffer-limit", NULL);
    const char *problem = limits == NULL ? NULL : cake_redis_check_output_limits(limits);
    if (problem != NULL)
        return fail(args, EXIT_USAGE,
                    "--redis-output-buffer-limit must be like \"pubsub 64mb 16mb 60\", not \"%s\": %s", limits,
                    problem);
    if (args_has(args, "redis-cert") != args_has(args, "redis-key"))
        return fail(args, EXIT_USAGE, "--redis-cert and --redis-key must be used together");
    const char *events = args_value(args, "redis-events", "");
    if (events[strspn(events, EVENT_LETTERS)] != 0)
        return fail(args, EXIT_USAGE, "--redis-events accepts only the letters " EVENT_LETTERS ", not \"%s\"", events);
    if (args_setting_number(args, "redis-client-memory-mib", &out->client_memory_mib) != 0 ||
        args_setting_number(args, "redis-script-timeout-ms", &out->script_timeout_ms) != 0 ||
        args_setting_number(args, "redis-io-threads", &out->io_threads) != 0)
        return EXIT_USAGE;
    out->has_default_threads = !args_has(args, "redis-io-threads");
    if (out->has_default_threads)
        out->io_threads = count_default_threads();
    return args_setting_number(args, "redis-max-clients", &out->max_clients);
}

static int read_prefixes(const args_t *args, redis_flags_t *out)
{
    out->prefix_count = args_values(args, "redis-strong", out->prefixes, REDIS_PREFIXES_MAX + 1);
    if (out->prefix_count > REDIS_PREFIXES_MAX)
        return fail(args, EXIT_USAGE, "too many --redis-strong flags; the maximum is %u", REDIS_PREFIXES_MAX);
    for (size_t i = 0; i < out->prefix_count; i++)
        if (out->prefixes[i][0] == '\0' || strlen(out->prefixes[i]) > CAKE_REGISTER_NAME_MAX)
            return fail(args, EXIT_USAGE,
                        "--redis-strong must be a key prefix of 1 to 510 bytes, such as \"lock:\"; to make all keys "
                        "strong, use --redis-db N=strong");
    return 0;
}

int redis_read(const args_t *args, redis_flags_t *out)
{
    static const char *const others[] = {"redis-db",
                                         "redis-strong",
                                         "redis-cert",
                                         "redis-key",
                                         "redis-max-clients",
                                         "redis-events",
                                         "redis-io-threads",
                                         "redis-output-buffer-limit",
                                         "redis-client-memory-mib",
                                         "redis-script-timeout-ms"};
    out->address = args_value(args, "redis", NULL);
    out->cluster_address = args_value(args, "redis-cluster", NULL);
    out->socket_path = args_value(args, "redis-socket", NULL);
    out->keeps_groups &= redis_is_enabled(out);
    if (out->socket_path == NULL && args_has(args, "redis-socket-mode"))
        return fail(args, EXIT_USAGE, "--redis-socket-mode requires --redis-socket PATH");
    for (size_t i = 0; i < sizeof(others) / sizeof(others[0]) && !redis_is_enabled(out); i++)
        if (args_has(args, others[i]))
            return fail(args, EXIT_USAGE, "--%s requires --redis IP:PORT", others[i]);
    if (redis_is_enabled(out) &&
        (read_listening(args, out) != 0 || read_prefixes(args, out) != 0 || read_dbs(args, out) != 0))
        return EXIT_USAGE;
    return check_cluster_port(args, out) != 0 ? EXIT_USAGE : read_consistent_flags(args, out);
}

int redis_check_socket_is_free(const args_t *args, const redis_flags_t *flags)
{
    struct sockaddr_un addr = {.sun_family = AF_UNIX};
    const int probe = flags->socket_path == NULL ? -1 : socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (probe < 0)
        return 0;
    snprintf(addr.sun_path, sizeof addr.sun_path, "%s", flags->socket_path);
    const bool is_in_use = connect(probe, (const struct sockaddr *)&addr, sizeof addr) == 0 || errno == EAGAIN;
    close(probe);
    if (!is_in_use)
        return 0;
    return fail(args, EXIT_OTHER,
                "--redis-socket %s: the socket is in use by another process; stop that process or choose another path",
                flags->socket_path);
}

static uint64_t microseconds(struct timeval time)
{
    return (uint64_t)time.tv_sec * 1000000 + (uint64_t)time.tv_usec;
}

static void tell_usage(cake_redis_usage_t *out)
{
    struct rusage usage = {0};
    getrusage(RUSAGE_SELF, &usage);
    out->user_us = microseconds(usage.ru_utime);
    out->system_us = microseconds(usage.ru_stime);
    out->resident_bytes = resources_resident_bytes();
    memory_read_heap(&out->allocated_bytes, &out->active_bytes);
    out->process_id = (uint64_t)getpid();
    const long pages = sysconf(_SC_PHYS_PAGES);
    out->system_memory_bytes = pages > 0 ? (uint64_t)pages * (uint64_t)sysconf(_SC_PAGESIZE) : 0;
    struct utsname names;
    if (uname(&names) == 0)
        snprintf(out->os, sizeof out->os, "%s %s %s", names.sysname, names.release, names.machine);
}

static const char *reason_of(int err)
{
    switch (err) {
    case CAKE_EADDRINUSE:
        return "the address is in use by another process";
    case CAKE_ENOTFOUND:
    case CAKE_EPARSE:
        return "cannot load --redis-cert or --redis-key";
    case CAKE_EINVAL:
        return "the address does not belong to this machine";
    default:
        return cake_strerror(err);
    }
}

/* The error code does not say which listener has failed, but the library logs the reason for a Unix socket. */
static int fail_to_open(const args_t *args, const redis_flags_t *flags, log_t *log, int err)
{
    const int status = err == CAKE_EINVAL ? EXIT_USAGE : EXIT_OTHER;
    char why[LOG_KEPT_MAX];
    log_kept(log, cake_strerror(err), why);
    if ((flags->address == NULL && flags->cluster_address == NULL) || strstr(why, "Unix socket") != NULL)
        return fail(args, status, "--redis-socket: %s", why);
    if (flags->cluster_address == NULL)
        return fail(args, status, "--redis %s: %s", flags->address, reason_of(err));
    if (flags->address == NULL)
        return fail(args, status, "--redis-cluster %s: %s", flags->cluster_address, reason_of(err));
    return fail(args, status, "--redis %s or --redis-cluster %s: %s", flags->address, flags->cluster_address,
                reason_of(err));
}

static cake_redis_options_t options_of_modes(const redis_flags_t *flags)
{
    cake_redis_options_t options = CAKE_REDIS_OPTIONS_INIT;
    options.cluster_addr = flags->cluster_address;
    options.dbs = flags->dbs;
    options.db_count = flags->db_count;
    options.registers = flags->registers;
    options.strong_prefixes = flags->prefixes;
    options.strong_prefix_count = flags->prefix_count;
    options.groups = flags->groups;
    options.consistent_dbs = flags->consistent_dbs;
    options.sharded_dbs = flags->sharded_dbs;
    options.held_dbs = flags->held_dbs;
    options.replicas = (uint32_t)flags->replicas;
    options.max_memory_bytes = flags->max_memory_mib << 20;
    options.max_memory_policy = flags->max_memory_policy;
    return options;
}

int redis_set_modes(cake_redis_t *redis, const redis_flags_t *flags)
{
    const cake_redis_options_t options = options_of_modes(flags);
    return cake__redis_set_modes(redis, &options);
}

int redis_open(const args_t *args, redis_flags_t *flags, const cake__redis_extras_t *extras, cake_store_t *store,
               log_t *log, char address[CAKE_ADDR_TEXT_MAX])
{
    cake_redis_options_t options = options_of_modes(flags);
    cake_addr_t addr;
    if (redis_has_strong_keys(flags) && flags->registers == NULL)
        return fail(args, EXIT_OTHER,
                    "strong Redis keys require registers, which are disabled on this node; see the log for the reason");
    options.listen_addr = flags->address;
    options.cluster_announce = args_value(args, "redis-cluster-announce", NULL);
    options.unix_socket = flags->socket_path;
    options.unix_socket_mode = flags->socket_mode;
    options.output_buffer_limits = args_value(args, "redis-output-buffer-limit", NULL);
    options.max_clients = (uint32_t)flags->max_clients;
    options.client_memory_bytes = flags->client_memory_mib << 20;
    options.max_string_bytes = flags->max_string_mib << 20;
    options.script_timeout_ms = flags->script_timeout_ms;
    options.io_threads = (uint32_t)flags->io_threads;
    options.users = flags->users;
    options.trusts_network = flags->trusts_network;
    options.cert_file = args_value(args, "redis-cert", NULL);
    options.key_file = args_value(args, "redis-key", NULL);
    options.events = args_value(args, "redis-events", NULL);
    options.usage = tell_usage;
    cake__redis_extras_t all_extras = *extras;
    all_extras.has_default_threads = flags->has_default_threads;
    int err = cake__redis_open_with(store, &options, &all_extras, &flags->redis);
    if (err != 0)
        return fail_to_open(args, flags, log, err);
    cake_redis_addr(flags->redis, &addr);
    cake_addr_format(&addr, address);
    cake_redis_cluster_addr(flags->redis, &addr);
    cake_addr_format(&addr, flags->open_cluster_address);
    return 0;
}

bool redis_reload(const args_t *args, redis_flags_t *flags, const log_t *log)
{
    const char *cert_file = args_value(args, "redis-cert", NULL);
    int err = flags->users == NULL ? 0 : cake_redis_set_users(flags->redis, flags->users);
    if (err != 0)
        log_line(log, CAKE_LOG_ERROR, "cannot reload the users of the Redis port, keeping the old ones: %s",
                 cake_strerror(err));
    if (cert_file == NULL)
        return false;
    err = cake_redis_reload_tls(flags->redis, cert_file, args_value(args, "redis-key", NULL));
    if (err != 0)
        log_line(log, CAKE_LOG_ERROR, "cannot reload the certificate of the Redis port, keeping the old one: %s",
                 reason_of(err));
    else
        log_line(log, CAKE_LOG_INFO, "reloaded the certificate of the Redis port");
    return err == 0;
}

#define FILES_PER_IO_THREAD 8u

static uint64_t count_thread_files(const redis_flags_t *flags)
{
    return flags->io_threads * FILES_PER_IO_THREAD;
}

uint64_t redis_count_files(const redis_flags_t *flags)
{
    return flags->max_clients + count_thread_files(flags);
}

uint64_t redis_limit_clients(redis_flags_t *flags, uint64_t files, const log_t *log)
{
    while (flags->has_default_threads && count_thread_files(flags) > files / 4)
        flags->io_threads--;
    const uint64_t of_threads = count_thread_files(flags) < files ? count_thread_files(flags) : 0;
    files -= of_threads;
    if (flags->max_clients > files) {
        log_line(log, CAKE_LOG_WARN,
                 "allowing only %llu Redis connections instead of %llu, because of the open file limit; raise it "
                 "(ulimit -n, LimitNOFILE=)",
                 (unsigned long long)files, (unsigned long long)flags->max_clients);
        flags->max_clients = files;
    }
    return flags->max_clients + of_threads;
}
