/* groups.c opens the groups as groups.h describes. */
#include "server/groups.h"

#include "datadir/for_server.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <datacake/redis.h>

#define GROUPS_PATH_MAX (CAKE__DATADIR_PATH_MAX + 16)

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

static int report_open_error(const groups_setup_t *setup, int err)
{
    char why[LOG_KEPT_MAX];
    log_kept(setup->log, cake_strerror(err), why);
    return fail(setup->args, EXIT_OTHER, "cannot open the consistent databases in %s: %s%s",
                setup->dir == NULL ? "memory" : setup->dir, why,
                err == CAKE_ECORRUPT
                    ? "; if a majority of the nodes is healthy, move the directories " CAKE__DATADIR_WAL
                      " and " CAKE__DATADIR_SNAPSHOTS
                      " away and restart the node, which then copies the data; otherwise restore a backup"
                    : "");
}

/* A copy of the log must not vote, because the original may have voted or acknowledged entries after the copy. */
static int find_wal_place(const groups_setup_t *setup, uint64_t *number)
{
    char path[GROUPS_PATH_MAX];
    cake__place_t place;
    snprintf(path, sizeof path, "%s/" CAKE__DATADIR_WAL, setup->dir);
    if (cake__place_find(path, &place) != 0)
        return fail(setup->args, EXIT_OTHER, "cannot use %s/place: %s", path, strerror(errno));
    *number = place.number;
    return 0;
}

static void log_durability(const groups_setup_t *setup)
{
    if (setup->dir != NULL)
        log_line(setup->log, CAKE_LOG_INFO,
                 "consistent databases are durable: every write is synced to %s/" CAKE__DATADIR_WAL
                 " on a majority of the replicas before it is acknowledged",
                 setup->dir);
    else
        log_line(setup->log, CAKE_LOG_WARN,
                 "consistent databases are not durable with --storage memory: they survive the restart of a minority "
                 "of the replicas, but acknowledged writes can be lost if a majority restarts; use --storage sqlite "
                 "for persistence");
}

int groups_open_storages(const groups_setup_t *setup)
{
    const int err =
        setup->storages->wal != NULL ? 0 : cake__open_group_backends(setup->dir, setup->hook, setup->storages);
    return err == 0 ? 0 : report_open_error(setup, err);
}

int groups_open(const groups_setup_t *setup, cake_groups_t **groups)
{
    if (setup->registers == NULL)
        return fail(setup->args, EXIT_OTHER,
                    "consistent databases require registers, which are disabled on this node; see the log for the "
                    "reason");
    const cake_machine_t *const machines[] = {cake_redis_machine(), cake_redis_shard_machine()};
    cake_groups_options_t options = CAKE_GROUPS_OPTIONS_INIT;
    options.registers = setup->registers;
    options.machines = machines;
    options.machine_count = setup->has_redis_port ? sizeof machines / sizeof machines[0] : 0;
    options.diverged_dir = setup->dir == NULL ? NULL : setup->diverged_dir;
    options.machine_name = setup->machine_name;
    int status = groups_open_storages(setup), err = 0;
    options.wal = setup->storages->wal;
    options.snapshots = setup->storages->snapshots;
    setup->storages->wal = setup->storages->snapshots = NULL;
    if (status == 0 && setup->dir != NULL)
        status = find_wal_place(setup, &options.place);
    if (status == 0)
        err = cake_groups_open(setup->node, &options, groups);
    if (err == 0 && status == 0) {
        if (setup->has_databases)
            log_durability(setup);
        return 0;
    }
    cake_storage_close(options.wal);
    cake_storage_close(options.snapshots);
    return status != 0 ? status : report_open_error(setup, err);
}
