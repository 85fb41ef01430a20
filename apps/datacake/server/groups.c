/* groups.c opens the groups as groups.h describes. */
#include "server/groups.h"

#include "datadir/for_server.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <datacake/redis.h>

/* A forgotten flag must not turn a consistent database into an empty database that accepts writes. */
int groups_check_modes(const args_t *args, const char *dir, const redis_flags_t *redis, const log_t *log)
{
    uint32_t recorded;
    const int err = cake__datadir_read_consistent(dir, &recorded);
    if (err != 0)
        return fail(args, EXIT_OTHER, "cannot read %s/" CAKE__DATADIR_CONSISTENT ": %s", dir,
                    err == CAKE_ECORRUPT ? "each line must be a database number from 0 to 15" : strerror(errno));
    for (size_t i = 0; i < redis->db_count; i++) {
        const unsigned number = redis->dbs[i].number;
        if (((recorded & ~redis->consistent_dbs & ~redis->stored_dbs) >> number & 1) != 0)
            return fail(args, EXIT_USAGE,
                        "Redis database %u was consistent at an earlier start, and its keys are not visible in another "
                        "mode; start with --redis-db %u=consistent, and run datacake convert %u --to MODE before you "
                        "change the mode; if the other nodes have already changed it, remove the line \"%u\" from "
                        "%s/" CAKE__DATADIR_CONSISTENT,
                        number, number, number, number, dir);
    }
    if (recorded != 0 && redis->consistent_dbs == 0 && !redis->keeps_groups)
        log_line(log, CAKE_LOG_WARN,
                 "%s contains consistent Redis databases, but no --redis-db flag selects that mode; their data is "
                 "kept, but this node's replica is down",
                 dir);
    return 0;
}

int groups_report_error(const args_t *args, log_t *log, const cake__start_t *start, int err)
{
    const char *dir = start->directory == NULL ? "memory" : start->directory->path;
    char why[LOG_KEPT_MAX];
    if (start->step == CAKE__START_GROUP_PLACE)
        return fail(args, EXIT_OTHER, "cannot use %s/" CAKE__DATADIR_WAL "/place: %s", dir, strerror(errno));
    log_kept(log, cake_strerror(err), why);
    return fail(args, EXIT_OTHER, "cannot open the consistent databases in %s: %s%s", dir, why,
                err == CAKE_ECORRUPT
                    ? "; move the directories " CAKE__DATADIR_WAL " and " CAKE__DATADIR_SNAPSHOTS
                      " away and restart the node, which then copies the data from the other nodes; if most nodes are "
                      "damaged, run datacake recover afterward; if no node is intact, restore a backup"
                    : "");
}

static void log_durability(log_t *log, const cake__datadir_t *directory)
{
    if (directory != NULL)
        log_line(log, CAKE_LOG_INFO,
                 "consistent databases are durable: every write is synced to %s/" CAKE__DATADIR_WAL
                 " on a majority of the replicas before it is acknowledged",
                 directory->path);
    else
        log_line(log, CAKE_LOG_WARN,
                 "consistent databases are not durable with --storage memory: they survive the restart of a minority "
                 "of the replicas, but acknowledged writes can be lost if a majority restarts; use --storage sqlite "
                 "for persistence");
}

/* Without a Redis port, the server only hands the restored groups of programs over to those programs. */
int groups_open(const args_t *args, log_t *log, const redis_flags_t *redis, cake__start_t *start)
{
    if (start->parts.registers == NULL)
        return fail(args, EXIT_OTHER,
                    "consistent databases require registers, which are disabled on this node; see the log for the "
                    "reason");
    const cake_machine_t *const machines[] = {cake_redis_machine(), cake_redis_shard_machine()};
    start->groups.machines = machines;
    start->groups.machine_count = redis_is_enabled(redis) ? sizeof machines / sizeof machines[0] : 0;
    const int err = cake__start_groups(start);
    start->groups.machines = NULL;
    if (err == 0 && redis->consistent_dbs != 0)
        log_durability(log, start->directory);
    return err == 0 ? 0 : groups_report_error(args, log, start, err);
}
