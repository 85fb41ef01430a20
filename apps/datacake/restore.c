/* restore.c has the command `datacake restore`, which restores a part into a running cluster, a node, or a cluster. */
#include "cli/restore_part.h"
#include "cli/restore_shards.h"
#include "server/backup.h"

static int run_restore(const args_t *args)
{
    if (restore_part_is_selected(args))
        return restore_part_run(args);
    if (restore_part_reject_flags(args) != 0)
        return EXIT_USAGE;
    return args_has(args, "shards") ? restore_shards_run(args) : restore_node_run(args);
}

static const flag_t restore_flags[] = {
    {"data-dir", "DIR", "The data directory to restore into. It must be empty or not exist."},
    {"new-cluster", NULL, "Restores the whole cluster, as a new cluster with one node that empty nodes can join."},
    {"defer-shards", NULL,
     "With --new-cluster, leaves all sharded keys to --shards, so that no node has to hold them all."},
    {"memory-mib", "N",
     "The restored node will have this much memory. Without --defer-shards, a backup whose shards need more is "
     "rejected. Default: the RAM of this machine, or a lower cgroup limit."},
    {"shards", NULL,
     "Loads the sharded keyspaces and databases into the running cluster that --new-cluster has begun."},
    RESTORE_PART_FLAGS,
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};

const command_t restore_command = {
    .name = "restore",
    .operands = "FROM",
    .least = 1,
    .most = 1,
    .summary = "restore keys, a node or a whole cluster from a backup",
    .details =
        "Verifies the checksums of the backup FROM, and restores it. FROM is a backup directory, or a .tar\n"
        "archive on disk or in S3. FROM may also be a directory or s3://BUCKET/PREFIX that holds such archives,\n"
        "and the command then restores the latest complete backup.\n\n"
        "With --db, --keyspace or --registers, the command writes keys into the running cluster at --http. It\n"
        "first prints what it will change, and writes only the keys that do not exist, unless you add --replace.\n"
        "This needs room for a copy of the backup in $TMPDIR. Default: /var/tmp.\n\n"
        "With --data-dir and --new-cluster, the node starts as a working cluster of one node with a new UUID.\n"
        "Start that node first, and then the other nodes with empty data directories. If the backup has sharded\n"
        "keyspaces, or sharded databases that --defer-shards has left out, then run the command again with\n"
        "--shards. They reject all requests until they are loaded. Such databases need room in $TMPDIR too.\n\n"
        "With only --data-dir, the node rejoins its original cluster, fetches the writes that it missed, and then\n"
        "counts for quorums again. The other nodes receive any documents that only the backup has.",
    .flags = restore_flags,
    .run = run_restore,
};
