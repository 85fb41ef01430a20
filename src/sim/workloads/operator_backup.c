/* operator_backup.c applies cake_backup and cake_restore to simulated disks. The disk of the store has no backup
 * operation, so backup.c copies its lanes. */
#include "sim/workloads/groups.h"
#include "sim/workloads/registers.h"

#include <datacake/backup.h>

#define PARTS 3u

static int open_part(const char *path, cake_storage_t **storage, void *arg)
{
    cake__votes_t **parts = arg;
    cake__votes_t *part = parts[strstr(path, "registers") != NULL ? 0 : strstr(path, "wal") != NULL ? 1 : 2];
    cake__votes_open(part);
    *storage = &part->base;
    return 0;
}

static void export_shards(cake__trial_node_t *node)
{
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    cake_shard_export_t *exporter = NULL;
    cake_slice_t chunk;
    cake__buf_clear(&node->disk.shard_backup);
    int err = cake_shard_export_open(node->node, NULL, NULL, &exporter, &outcome);
    while (err == 0 && (err = cake_shard_export_next(exporter, &chunk, &outcome)) == 0 && chunk.len > 0)
        cake__put_string(&node->disk.shard_backup, chunk);
    cake_shard_export_close(exporter);
    if (err != 0)
        cake__violation(node->trial, "progress", "node %u has not exported the shards: %.200s", node->id,
                        outcome.message);
}

void cake__restore_shards(cake__trial_node_t *node)
{
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    cake_shard_progress_t progress = CAKE_SHARD_PROGRESS_INIT;
    cake__reader_t reader = cake__reader(node->disk.shard_backup.data, node->disk.shard_backup.len);
    int err = 0;
    cake__note_of(node, CAKE__MARK_EVENT, "loads the sharded keyspaces");
    while (err == 0 && !progress.is_complete)
        err = cake_shard_load(node->node, cake__get_string(&reader, CAKE_SHARD_CHUNK_MAX), &progress, &outcome);
    if (err != 0)
        cake__violation(node->trial, "progress", "node %u has not loaded the shards: %.200s", node->id,
                        outcome.message);
}

void cake__back_up_cluster(cake__trial_node_t *node)
{
    cake__disk_t *disk = &node->disk;
    cake__votes_t *const originals[PARTS] = {disk->votes, disk->wal, disk->snapshots};
    cake__votes_t *parts[PARTS];
    for (unsigned lane = 0; lane < disk->lane_count; lane++)
        cake__backup_lane(disk, lane);
    if (node->trial->shards != NULL)
        export_shards(node);
    for (size_t i = 0; i < PARTS; i++)
        parts[i] = cake__votes_create(disk, "backup rows");
    const cake_backup_options_t options = {.size = sizeof options,
                                           .dir = "backup",
                                           .open = open_part,
                                           .parts = CAKE_BACKUP_REGISTERS | CAKE_BACKUP_GROUPS,
                                           .arg = parts};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    const int err = cake_backup(node->node, &options, &outcome);
    cake__note_of(node, CAKE__MARK_EVENT, "backs up the cluster");
    if (err != 0)
        cake__violation(node->trial, "progress", "the backup through node %u has failed: %.200s", node->id,
                        outcome.message);
    for (size_t i = 0; i < PARTS; i++) {
        cake_storage_t *unused = originals[i]->backup;
        originals[i]->backup = parts[i]->kept;
        parts[i]->kept = unused;
        cake__votes_free(parts[i]);
    }
}

void cake__restore_cluster(cake__trial_node_t *node)
{
    cake__disk_t *disk = &node->disk;
    cake__votes_t *const parts[PARTS] = {disk->votes, disk->wal, disk->snapshots};
    cake_env_t *env = cake__host_env(node->host); /* A new machine is already up. */
    const cake_restore_options_t options = {.size = sizeof options,
                                            .store = &disk->base,
                                            .registers = &disk->votes->base,
                                            .wal = &disk->wal->base,
                                            .snapshots = &disk->snapshots->base,
                                            .env = env != NULL ? env : cake__host_start(node->host)};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    (void)cake__disk_open(disk);
    for (size_t i = 0; i < PARTS; i++)
        cake__votes_open(parts[i]);
    cake__note_of(node, CAKE__MARK_EVENT, "is restored as a new cluster");
    if (cake_restore(&options, &outcome) != 0)
        cake__violation(node->trial, "progress", "the restore of node %u has failed: %.200s", node->id,
                        outcome.message);
    cake_storage_close(&disk->base);
    for (size_t i = 0; i < PARTS; i++)
        cake_storage_close(&parts[i]->base);
}
