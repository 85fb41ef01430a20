/* stored_database.c implements for_server.h. A shard can hold leftovers of a move, so the snapshots are read twice: the
 * first pass merges their bucket maps, and the second pass takes each key from the owner of its bucket.
 *
 * A snapshot is a sequence of effects, in which those of a key stand together. The effects of a selected key go into a
 * scratch dataset, from which the key is dumped when the next key begins. A deferral copies the effects that it keeps
 * into a new snapshot. */
#include "resp/modes/consistent/leader/for_server.h"

#include "group/remote/export.h"
#include "resp/commands/args.h"
#include "resp/commands/registry.h"
#include "resp/modes/consistent/leader/runner.h"
#include "types/dataset/snapshot.h"

typedef struct {
    uint16_t number;
    cake__manifest_t manifest; /* Its descriptor points into the next member. */
    cake__buf_t descriptor;
} shard_file_t;

typedef struct {
    cake__shard_plan_t plan; /* The plan and the fences come from the home group. */
    uint8_t fences[CAKE__FENCES_BYTES];
    cake__manifest_t manifest; /* The remaining members describe the new snapshot of the current shard. */
    cake__buf_t output;        /* These bytes do not fill a chunk yet. */
    cake__effect_writer_t block;
    uint64_t version;
    bool needs_commit;
} deferral_t;

typedef struct reader {
    const cake__stored_database_t *database;
    cake__snapshot_disk_t disk;
    shard_file_t *shards;
    size_t count, capacity;
    cake__bucket_maps_t maps;

    int (*take_effect)(struct reader *reader, const cake__effect_t *effect);
    uint16_t shard;
    deferral_t *deferral; /* This member is NULL unless the snapshots are being rewritten. */
    cake__dataset_t *scratch;
    cake__buf_t key; /* If has_key is true, the scratch dataset has this key and no other. */
    bool has_key;
    cake_rdb_record_t record;
    int result; /* This is the result of the visitor. */
} reader_t;

bool cake__key_matches(cake_slice_t pattern, cake_slice_t key)
{
    return cake__glob_match(pattern, key);
}

static int note_shard(void *arg, const cake__manifest_t *manifest)
{
    reader_t *reader = arg;
    cake__group_descriptor_t group;
    char name[CAKE_GROUP_NAME_MAX + 1];
    uint64_t seed;
    uint16_t number = CAKE__HOME;
    if (!cake__group_descriptor_decode(manifest->descriptor, &group))
        return CAKE_ECORRUPT;
    (void)snprintf(name, sizeof name, "%.*s", (int)group.name.len, (const char *)group.name.data);
    if (strcmp(name, CAKE_REDIS_GROUP) != 0 && !cake__shard_name_parse(name, &seed, &number))
        return 0;
    shard_file_t *shards =
        cake__grow(reader->disk.alloc, reader->shards, reader->count, &reader->capacity, sizeof *shards);
    if (shards == NULL)
        return CAKE_ENOMEM;
    reader->shards = shards;
    shard_file_t *shard = &shards[reader->count++];
    *shard = (shard_file_t){number, *manifest, {.alloc = reader->disk.alloc}};
    cake__put_bytes(&shard->descriptor, manifest->descriptor.data, manifest->descriptor.len);
    shard->manifest.descriptor = cake__buf_slice(&shard->descriptor);
    return shard->descriptor.err;
}

/* Call close_reader in any case. */
static int open_reader(reader_t *reader, cake_storage_t *snapshots)
{
    reader->disk.storage = snapshots;
    reader->disk.alloc = reader->maps.alloc = reader->key.alloc = &cake__libc_alloc;
    cake__lock_init(&reader->disk.lock);
    return cake__chunks_visit(&reader->disk, (cake__chunks_visitor_t){note_shard, NULL, reader});
}

static void close_reader(reader_t *reader)
{
    for (size_t i = 0; i < reader->count; i++)
        cake__buf_free(&reader->shards[i].descriptor);
    cake__buf_free(&reader->key);
    cake__bucket_maps_free(&reader->maps);
    cake__free(reader->disk.alloc, reader->shards);
}

static bool sets_record(const cake__effect_t *effect, const char *name)
{
    return effect->type == CAKE__EFFECT_SET && effect->db == CAKE__DATASET_META &&
           cake__slice_equal(effect->key, cake__slice_str(name));
}

static int take_maps(reader_t *reader, const cake__effect_t *effect)
{
    return sets_record(effect, CAKE__MAPS_RECORD) ? cake__bucket_maps_merge(&reader->maps, effect->value) : 0;
}

static int pass_element(void *arg, const cake_rdb_element_t *element)
{
    reader_t *reader = arg;
    if (reader->result == 0)
        reader->result = reader->database->visit(reader->database->arg, &reader->record, element);
    return reader->result != 0 ? CAKE_ECANCELED : 0;
}

/* The time of the transaction is 0, so nothing expires. */
static int finish_key(reader_t *reader)
{
    if (!reader->has_key)
        return 0;
    const unsigned db = reader->database->number;
    const cake_slice_t key = cake__buf_slice(&reader->key);
    const cake__object_t *object = cake__dataset_find(reader->scratch, db, key);
    reader->has_key = false;
    if (object == NULL)
        return 0;
    const cake__data_type_t *type = &cake__data_types[object->kind];
    cake__direct_t direct = {reader->scratch, db, .budget = SIZE_MAX};
    cake__txn_t txn = {.alloc = reader->scratch->alloc};
    cake__resp_call_t call = {.txn = &txn, .db = CAKE__DATASET_CAPABILITIES};
    cake__direct_attach(&txn, &direct);
    reader->record = (cake_rdb_record_t){CAKE_RDB_KEY, key, .type = type->rdb_type, .db = db,
                                         .expires_ms = cake__object_expiry(object)};
    type->dump(&call, object, pass_element, reader);
    if (reader->result != 0 || txn.err != 0)
        return reader->result != 0 ? reader->result : txn.err;
    const int err = cake__dataset_change(reader->scratch, &(cake__effect_t){CAKE__EFFECT_DELETE, db, key});
    if (err == 0) {
        cake__dataset_commit(reader->scratch);
        (void)cake__garbage_collect(&reader->scratch->garbage, SIZE_MAX);
    }
    return err;
}

static int take_key_effect(reader_t *reader, const cake__effect_t *effect)
{
    const cake__stored_database_t *database = reader->database;
    if (!cake__effect_changes_keys(effect) || effect->db != database->number)
        return 0;
    if (!reader->has_key || !cake__slice_equal(effect->key, cake__buf_slice(&reader->key))) {
        const int err = finish_key(reader);
        if (err != 0 || !database->selects(database->arg, effect->key) ||
            cake__bucket_owner(&reader->maps, effect->db, cake__bucket_of(effect->key)) != reader->shard)
            return err;
        cake__buf_clear(&reader->key);
        cake__put_bytes(&reader->key, effect->key.data, effect->key.len);
        reader->has_key = true;
    }
    const int err = reader->key.err != 0 ? reader->key.err : cake__dataset_change(reader->scratch, effect);
    if (err == 0)
        cake__dataset_commit(reader->scratch);
    return err;
}

/* Stores all full chunks of the new snapshot, and with is_last also the rest. */
static int store_output(reader_t *reader, bool is_last)
{
    cake__buf_t *output = &reader->deferral->output, chunk = {.alloc = reader->disk.alloc};
    int err = output->err;
    size_t at = 0;
    while (err == 0 && output->len - at > (is_last ? 0 : CAKE__SNAPSHOT_CHUNK_BYTES)) {
        const size_t len = (size_t)cake__min_u64(output->len - at, CAKE__SNAPSHOT_CHUNK_BYTES);
        cake__put_bytes(&chunk, output->data + at, len);
        at += len;
        err = cake__chunks_append(&reader->disk, &reader->deferral->manifest, &chunk, at == output->len);
    }
    if (at > 0)
        memmove(output->data, output->data + at, output->len -= at);
    cake__buf_free(&chunk);
    return err;
}

static int store_block(reader_t *reader)
{
    deferral_t *deferral = reader->deferral;
    const cake__buf_t *bytes = &deferral->block.bytes;
    if (bytes->len == 0)
        return bytes->err;
    cake__effect_write(&deferral->block, &(cake__effect_t){CAKE__EFFECT_COMMIT, .version = deferral->version});
    if (bytes->err != 0)
        return bytes->err;
    cake__put_u32(&deferral->output, (uint32_t)bytes->len);
    cake__put_bytes(&deferral->output, bytes->data, bytes->len);
    cake__effect_writer_truncate(&deferral->block, 0);
    return store_output(reader, false);
}

static int read_block(reader_t *reader, cake_slice_t block)
{
    cake__reader_t effects = cake__reader(block.data, block.len);
    int err = 0;
    for (cake__effect_t effect = {0}; err == 0 && cake__effect_read(&effects, &effect);)
        err = reader->take_effect(reader, &effect);
    err = err != 0 ? err : effects.err;
    return err != 0 || reader->deferral == NULL ? err : store_block(reader);
}

static int read_shard(reader_t *reader, const shard_file_t *shard)
{
    cake__buf_t input = {.alloc = reader->disk.alloc};
    bool has_skipped_sessions = false;
    int err = 0;
    reader->shard = shard->number;
    for (uint32_t number = 0; err == 0 && number < shard->manifest.file.chunk_count; number++) {
        cake_doc_t *doc;
        cake_slice_t chunk, block;
        if ((err = cake__chunks_read(&reader->disk, shard->manifest.file.id, number, &doc, &chunk)) == 0)
            cake__put_bytes(&input, chunk.data, chunk.len);
        cake_doc_free(doc);
        if (err != 0 || (err = input.err) != 0 || input.data == NULL)
            break;
        cake_slice_t rest = cake__buf_slice(&input);
        has_skipped_sessions = has_skipped_sessions || cake__export_skip_sessions(&rest);
        if (reader->deferral != NULL && reader->deferral->manifest.file.id != 0)
            cake__put_bytes(&reader->deferral->output, input.data, input.len - rest.len);
        while (err == 0 && has_skipped_sessions && cake__dataset_take_block(&rest, &block))
            err = read_block(reader, block);
        if (rest.len < input.len)
            memmove(input.data, rest.data, rest.len);
        input.len = rest.len;
    }
    if (err == 0 && (!has_skipped_sessions || input.len > 0))
        err = CAKE_ECORRUPT;
    cake__buf_free(&input);
    return err != 0 ? err : finish_key(reader);
}

static int read_shards(reader_t *reader, int (*take_effect)(reader_t *reader, const cake__effect_t *effect))
{
    int err = 0;
    reader->take_effect = take_effect;
    for (size_t i = 0; err == 0 && i < reader->count; i++)
        err = read_shard(reader, &reader->shards[i]);
    return err;
}

int cake__stored_database_read(const cake__stored_database_t *database)
{
    reader_t reader = {.database = database, .scratch = cake__dataset_new(&cake__libc_alloc)};
    if (reader.scratch == NULL)
        return CAKE_ENOMEM;
    int err = open_reader(&reader, database->snapshots);
    err = err != 0 ? err : read_shards(&reader, take_maps);
    err = err != 0 ? err : read_shards(&reader, take_key_effect);
    cake__dataset_free(reader.scratch);
    close_reader(&reader);
    return err;
}

/* ---- Deferring the sharded databases ----------------------------------------------------------------------------- */

static const shard_file_t *find_home(const reader_t *reader)
{
    for (size_t i = 0; i < reader->count; i++) {
        if (reader->shards[i].number == CAKE__HOME)
            return &reader->shards[i];
    }
    return NULL;
}

/* Every backup makes the home group take a new snapshot, whose file has a random ID. */
static uint64_t make_fence(const shard_file_t *home)
{
    return (home->manifest.file.id & CAKE__LOAD_BACKUPS) | CAKE__LOAD_MARKS;
}

int cake__stored_databases_fence(cake_storage_t *snapshots, uint64_t *fence)
{
    reader_t reader = {.database = NULL};
    const int err = open_reader(&reader, snapshots);
    const shard_file_t *home = find_home(&reader);
    *fence = home != NULL ? make_fence(home) : 0;
    close_reader(&reader);
    return err != 0 || *fence != 0 ? err : CAKE_ENOTFOUND;
}

static int take_home_record(reader_t *reader, const cake__effect_t *effect)
{
    if (sets_record(effect, CAKE__FENCES_RECORD) && effect->value.len == CAKE__FENCES_BYTES)
        memcpy(reader->deferral->fences, effect->value.data, CAKE__FENCES_BYTES);
    return sets_record(effect, CAKE__PLAN_RECORD) ? cake__plan_decode(effect->value, &reader->deferral->plan) : 0;
}

/* The shards keep their versions, so each loaded key gets a higher version than it had. */
static int copy_effect(reader_t *reader, const cake__effect_t *effect)
{
    deferral_t *deferral = reader->deferral;
    const bool is_commit = effect->type == CAKE__EFFECT_COMMIT;
    const bool is_kept = is_commit ? deferral->needs_commit : (deferral->plan.sharded_dbs >> effect->db & 1) == 0;
    if (is_kept)
        cake__effect_write(&deferral->block, effect);
    deferral->needs_commit = is_kept && !is_commit;
    deferral->version = is_commit ? effect->version : deferral->version;
    return 0;
}

static void put_record(deferral_t *deferral, const char *name, cake_slice_t value)
{
    cake__effect_write(&deferral->block,
                       &(cake__effect_t){CAKE__EFFECT_SET, CAKE__DATASET_META, cake__slice_str(name), .value = value});
}

static int rewrite_shard(reader_t *reader, shard_file_t *shard, cake_slice_t plan)
{
    deferral_t *deferral = reader->deferral;
    deferral->manifest = shard->manifest;
    deferral->manifest.file = (cake__snapshot_file_t){.id = cake__mix64(shard->manifest.file.id) | 1};
    int err = read_shard(reader, shard);
    put_record(deferral, CAKE__FENCES_RECORD, cake__slice(deferral->fences, sizeof deferral->fences));
    if (shard->number == CAKE__HOME)
        put_record(deferral, CAKE__PLAN_RECORD, plan);
    err = err != 0 ? err : store_block(reader);
    err = err != 0 ? err : store_output(reader, true);
    while (err == 0 && shard->manifest.file.chunk_count > 0)
        err = cake__chunks_erase(&reader->disk, &shard->manifest.file);
    return err;
}

/* All shards become leaving shards. The nodes of the new cluster then take them over, whatever their IDs are, and the
 * planner dissolves the surplus shards without waiting for the original nodes. */
static int rewrite_shards(reader_t *reader, uint64_t fence)
{
    deferral_t *deferral = reader->deferral;
    cake__buf_t plan = {.alloc = reader->disk.alloc};
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        if ((deferral->plan.sharded_dbs >> db & 1) != 0)
            cake__store_le(deferral->fences + db * sizeof fence, fence, sizeof fence);
    }
    for (size_t i = 1; i < deferral->plan.count; i++)
        deferral->plan.shards[i].is_leaving = true;
    deferral->plan.is_paused = false;
    cake__plan_encode(&deferral->plan, &plan);
    int err = plan.err;
    reader->take_effect = copy_effect;
    for (size_t i = 0; err == 0 && i < reader->count; i++)
        err = rewrite_shard(reader, &reader->shards[i], cake__buf_slice(&plan));
    cake__buf_free(&plan);
    return err;
}

int cake__stored_databases_defer(cake_storage_t *snapshots, uint32_t *dbs)
{
    const cake_alloc_t *alloc = &cake__libc_alloc;
    deferral_t deferral = {.plan.alloc = alloc, .output.alloc = alloc, .block.bytes.alloc = alloc};
    reader_t reader = {.take_effect = take_home_record, .deferral = &deferral};
    int err = open_reader(&reader, snapshots);
    const shard_file_t *home = find_home(&reader);
    if (err == 0 && home != NULL)
        err = read_shard(&reader, home);
    *dbs = deferral.plan.sharded_dbs;
    if (err == 0 && home != NULL && *dbs != 0)
        err = rewrite_shards(&reader, make_fence(home));
    cake__plan_free(&deferral.plan);
    cake__buf_free(&deferral.output);
    cake__buf_free(&deferral.block.bytes);
    close_reader(&reader);
    return err;
}
