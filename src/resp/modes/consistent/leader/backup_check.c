/* backup_check.c implements cake_redis_check_backup. The bucket maps of all snapshots together name the owner of each
 * bucket, and the backup must have a snapshot of every owner.
 *
 * Each block of a snapshot is loaded into a dataset of its own, so the check needs little memory. */
#include <datacake/backup.h>

#include "cluster/outcome.h"
#include "group/remote/export.h"
#include "resp/modes/consistent/leader/runner.h"
#include "types/dataset/snapshot.h"

typedef struct {
    uint16_t number;
    cake__snapshot_file_t file;
} stored_shard_t;

typedef struct {
    cake__snapshot_disk_t disk;
    stored_shard_t *shards;
    size_t count, capacity;
    cake__bucket_maps_t maps;
    uint64_t data_bytes;
    uint32_t loading_dbs;
    cake_cluster_outcome_t outcome;
} backup_check_t;

static int note_snapshot(void *arg, const cake__manifest_t *manifest)
{
    backup_check_t *check = arg;
    cake__group_descriptor_t group;
    char name[CAKE_GROUP_NAME_MAX + 1];
    uint64_t seed;
    uint16_t number = CAKE__HOME;
    if (!cake__group_descriptor_decode(manifest->descriptor, &group))
        return CAKE_ECORRUPT;
    (void)snprintf(name, sizeof name, "%.*s", (int)group.name.len, (const char *)group.name.data);
    if (strcmp(name, CAKE_REDIS_GROUP) != 0 && !cake__shard_name_parse(name, &seed, &number))
        return 0;
    stored_shard_t *shards =
        cake__grow(check->disk.alloc, check->shards, check->count, &check->capacity, sizeof *shards);
    if (shards == NULL)
        return CAKE_ENOMEM;
    check->shards = shards;
    shards[check->count++] = (stored_shard_t){number, manifest->file};
    return 0;
}

static int read_block(backup_check_t *check, cake_slice_t block)
{
    cake__dataset_t *dataset = cake__dataset_new(check->disk.alloc);
    if (dataset == NULL)
        return CAKE_ENOMEM;
    int err = cake__dataset_apply(dataset, block);
    if (err == 0) {
        check->data_bytes += cake__dataset_bytes(dataset);
        check->loading_dbs |= cake__fences_find_loading(dataset);
        err = cake__bucket_maps_merge(&check->maps, cake__record_value(dataset, cake__slice_str(CAKE__MAPS_RECORD)));
    }
    cake__dataset_free(dataset);
    return err;
}

static int append_chunk(backup_check_t *check, uint64_t file_id, uint32_t number, cake__buf_t *input)
{
    cake_doc_t *doc;
    cake_slice_t chunk;
    const int err = cake__chunks_read(&check->disk, file_id, number, &doc, &chunk);
    if (err == 0)
        cake__put_bytes(input, chunk.data, chunk.len);
    cake_doc_free(doc);
    return err != 0 ? err : input->err;
}

static int read_shard(backup_check_t *check, const stored_shard_t *shard)
{
    cake__buf_t input = {.alloc = check->disk.alloc};
    bool has_skipped_sessions = false;
    int err = 0;
    for (uint32_t number = 0; err == 0 && number < shard->file.chunk_count; number++) {
        err = append_chunk(check, shard->file.id, number, &input);
        cake_slice_t rest = cake__buf_slice(&input), block;
        has_skipped_sessions = has_skipped_sessions || cake__export_skip_sessions(&rest);
        while (err == 0 && has_skipped_sessions && cake__dataset_take_block(&rest, &block))
            err = read_block(check, block);
        if (rest.len < input.len)
            memmove(input.data, rest.data, rest.len);
        input.len = rest.len;
    }
    if (err == 0 && (!has_skipped_sessions || input.len > 0))
        err = CAKE_ECORRUPT;
    cake__buf_free(&input);
    return err == 0 ? 0
                    : cake__outcome_say(&check->outcome, err, "cannot read the snapshot of shard %u: %s", shard->number,
                                        cake_strerror(err));
}

static bool has_shard(const backup_check_t *check, uint16_t number)
{
    for (size_t i = 0; i < check->count; i++) {
        if (check->shards[i].number == number)
            return true;
    }
    return false;
}

static int check_owners(backup_check_t *check)
{
    if (!has_shard(check, CAKE__HOME))
        return cake__outcome_say(&check->outcome, CAKE_ENOTFOUND, "the backup lacks shard 0, which is the home group");
    if (check->loading_dbs != 0)
        return cake__outcome_say(&check->outcome, CAKE_ENOTFOUND, "database %d " CAKE__NOT_LOADED,
                                 __builtin_ctz(check->loading_dbs));
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
            const uint16_t owner = cake__bucket_owner(&check->maps, db, bucket);
            if (has_shard(check, owner))
                continue;
            const cake__bucket_set_t owned = cake__buckets_of(&check->maps, db, owner);
            return cake__outcome_say(&check->outcome, CAKE_ENOTFOUND,
                                     "the backup lacks shard %u, which owns %u of the %u buckets of database %u", owner,
                                     (unsigned)cake__bucket_set_count(&owned), CAKE__BUCKETS, db);
        }
    }
    return 0;
}

int cake_redis_check_backup(cake_storage_t *snapshots, uint64_t *data_bytes, cake_cluster_outcome_t *outcome)
{
    backup_check_t check = {.disk = {.storage = snapshots, .alloc = &cake__libc_alloc},
                            .maps.alloc = &cake__libc_alloc};
    if (snapshots == NULL || !cake__outcome_is_valid(outcome))
        return CAKE_EINVAL;
    int err = cake__chunks_visit(&check.disk, (cake__chunks_visitor_t){note_snapshot, NULL, &check});
    for (size_t i = 0; err == 0 && i < check.count; i++)
        err = read_shard(&check, &check.shards[i]);
    if (err == 0)
        err = check_owners(&check);
    if (err == 0 && data_bytes != NULL)
        *data_bytes = check.data_bytes;
    cake__bucket_maps_free(&check.maps);
    cake__free(check.disk.alloc, check.shards);
    return cake__outcome_deliver(&check.outcome, err, outcome);
}
