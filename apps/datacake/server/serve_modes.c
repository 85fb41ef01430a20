/* serve_modes.c opens the Raft groups for the consistent databases, and gives a running Redis port the modes that the
 * cluster has stored. A change makes the same checks and records as a start with those modes. */
#include "cluster/health/for_server.h"
#include "server/groups.h"
#include "server/http/request.h"
#include "server/server.h"

static const char *data_dir_of(const server_t *server)
{
    return is_in_memory(server) ? NULL : server->datadir.path;
}

bool server_needs_groups(const server_t *server, const redis_flags_t *redis, bool has_registers)
{
    const char *dir = data_dir_of(server);
    return redis->consistent_dbs != 0 || (redis->keeps_groups && has_registers) ||
           (dir != NULL && cake__datadir_has(dir, CAKE__DATADIR_PROGRAMS));
}

int server_open_groups(server_t *server, const args_t *args, const redis_flags_t *redis)
{
    if (!server_needs_groups(server, redis, server->registers != NULL) || server->redis.groups != NULL)
        return 0;
    if (atomic_load(&server->front->was_ready) && cake__cluster_stay_ready(server->node) != 0)
        return fail(args, EXIT_OTHER, "out of memory");
    server->start.groups.machine_name = server->machine_name;
    const int status = groups_open(args, &server->log, redis, &server->start);
    server->redis.groups = server->start.parts.groups;
    return status;
}

int server_check_modes(const server_t *server, const server_t *candidate, bool checks_records)
{
    const redis_flags_t *redis = &candidate->redis;
    if (server->registers == NULL && (redis->consistent_dbs != 0 || redis_has_strong_keys(redis)))
        return fail(candidate->args, EXIT_OTHER, "%s", HTTP_NO_REGISTERS);
    return checks_records && !is_in_memory(server)
               ? groups_check_modes(candidate->args, server->datadir.path, redis, &server->log)
               : 0;
}

/* A database that is still held must not be recorded as consistent. */
static int record_modes(server_t *server, server_t *candidate)
{
    redis_flags_t *next = &candidate->redis;
    next->held_dbs = cake_redis_held_dbs(server->redis.redis) & next->consistent_dbs;
    return record_start(candidate->args, data_dir_of(server), server->store, &server->modes, next, &server->log);
}

int server_apply_modes(server_t *server, server_t *candidate, const json_t *values)
{
    http_options_t *options = &server->http->options;
    redis_flags_t *next = &candidate->redis;
    const redis_modes_t *modes = redis_modes_keep(&server->kept_modes, next);
    if (modes == NULL)
        return CAKE_ENOMEM;
    const bool is_new = modes != server->redis_modes || server->are_modes_due ||
                        server->modes.checks_prefixes != (json_object_get(values, CHECKS_PREFIXES) != NULL);
    if ((is_new && server_check_modes(server, candidate, true) != 0) ||
        server_open_groups(server, candidate->args, next) != 0)
        return CAKE_EINVAL;
    options->groups = next->groups = server->redis.groups;
    next->registers = server->registers;
    int err = record_release_converted(options, values, next->consistent_dbs);
    if (err != 0)
        return err;
    record_read_stored_modes(&server->modes, values);
    if (!is_new)
        return 0;
    if (record_removals(options, modes) != 0 || record_modes(server, candidate) != 0)
        return CAKE_EINVAL;
    err = redis_set_modes(server->redis.redis, next);
    server->are_modes_due = err != 0;
    if (err == 0)
        options->redis_modes = server->redis_modes = modes;
    return err;
}
