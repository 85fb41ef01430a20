#include "server/redis.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static bool is_of_this_machine(const cake_addr_t *addr)
{
    static const uint8_t loopback[16] = {[15] = 1};
    return addr->family == 4 ? addr->ip[0] == 127 : memcmp(addr->ip, loopback, sizeof(loopback)) == 0;
}

/* N=KIND or N=KIND,keyspace=NAME */
static int read_db(const args_t *args, const char *text, redis_flags_t *out)
{
    char *end;
    unsigned long number = strtoul(text, &end, 10);
    const char *kind = *end == '=' ? end + 1 : "", *more = strchr(kind, ',');
    size_t kind_len = more == NULL ? strlen(kind) : (size_t)(more - kind);
    bool is_cache = kind_len == 5 && memcmp(kind, "cache", 5) == 0;
    bool is_data = kind_len == 4 && memcmp(kind, "data", 4) == 0;
    const char *keyspace = more == NULL ? "" : strncmp(more, ",keyspace=", 10) == 0 ? more + 10 : NULL;
    bool is_known = end != text && number < CAKE_REDIS_DBS_MAX && (is_cache || is_data) && keyspace != NULL &&
                    strlen(keyspace) <= CAKE_KEYSPACE_NAME_MAX;
    if (!is_known)
        return fail(
            args, EXIT_USAGE,
            "--redis-db is N=data or N=cache, with N below %u, and perhaps ,keyspace=NAME behind it; not \"%s\"",
            CAKE_REDIS_DBS_MAX, text);
    for (size_t i = 0; i < out->db_count; i++)
        if (out->dbs[i].number == number)
            return fail(args, EXIT_USAGE, "--redis-db names database %lu twice", number);
    char *name = out->keyspaces[out->db_count];
    if (*keyspace != '\0')
        snprintf(name, sizeof(out->keyspaces[0]), "%s", keyspace);
    else
        snprintf(name, sizeof(out->keyspaces[0]), "redis-%lu", number);
    out->dbs[out->db_count++] = (cake_redis_db_t){(unsigned)number, name, is_cache};
    return 0;
}

int redis_read(const args_t *args, redis_flags_t *out)
{
    const char *given[CAKE_REDIS_DBS_MAX + 1];
    size_t count = args_values(args, "redis-db", given, CAKE_REDIS_DBS_MAX + 1);
    cake_addr_t addr;
    bool has_first = false;
    out->address = args_value(args, "redis", NULL);
    if (out->address == NULL)
        return count == 0 ? 0 : fail(args, EXIT_USAGE, "--redis-db needs --redis IP:PORT");
    if (cake_addr_parse(out->address, &addr) != 0)
        return fail(args, EXIT_USAGE, "--redis is IP:PORT, not \"%s\"", out->address);
    if (!is_of_this_machine(&addr))
        return fail(args, EXIT_USAGE,
                    "--redis %s: there are no passwords for it yet, so it listens on this machine only (127.0.0.1:%u)",
                    out->address, addr.port);
    if (count > CAKE_REDIS_DBS_MAX)
        return fail(args, EXIT_USAGE, "more than %u databases by --redis-db", CAKE_REDIS_DBS_MAX);
    for (size_t i = 0; i < count; i++) {
        if (read_db(args, given[i], out) != 0)
            return EXIT_USAGE;
        has_first |= out->dbs[i].number == 0;
    }
    return has_first ? 0 : read_db(args, "0=data", out);
}

int redis_open(const args_t *args, redis_flags_t *flags, cake_store_t *store, char address[CAKE_ADDR_TEXT_MAX])
{
    cake_redis_options_t options = CAKE_REDIS_OPTIONS_INIT;
    cake_addr_t addr;
    options.listen_addr = flags->address;
    options.dbs = flags->dbs;
    options.db_count = flags->db_count;
    int err = cake_redis_open(store, &options, &flags->redis);
    if (err != 0)
        return fail(args, err == CAKE_EINVAL ? EXIT_USAGE : EXIT_OTHER, "--redis %s: %s", flags->address,
                    err == CAKE_EADDRINUSE ? "another program listens there" : cake_strerror(err));
    cake_redis_addr(flags->redis, &addr);
    cake_addr_format(&addr, address);
    return 0;
}

void redis_reload(const args_t *args, redis_flags_t *flags, const log_t *log)
{
}
