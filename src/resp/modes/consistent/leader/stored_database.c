/* stored_database.c implements for_server.h. A shard can hold leftovers of a move, so the snapshots are read twice: the
 * first pass merges their bucket maps, and the second pass takes each key from the owner of its bucket.
 *
 * A snapshot is a sequence of effects, in which those of a key stand together. The effects of a selected key go into a
 * scratch dataset, from which the key is dumped when the next key begins. */
#include "resp/modes/consistent/leader/for_server.h"

#include "group/remote/export.h"
#include "resp/commands/args.h"
#include "resp/commands/registry.h"
#include "resp/modes/consistent/leader/runner.h"
#include "types/dataset/snapshot.h"

typedef struct {
    uint16_t number;
    cake__snapshot_file_t file;
} shard_file_t;

typedef struct reader {
    const cake__stored_database_t *database;
    cake__snapshot_disk_t disk;
    shard_file_t *shards;
    size_t count, capacity;
    cake__bucket_maps_t maps;

    int (*take_effect)(struct reader *reader, const cake__effect_t *effect);
    uint16_t shard;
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
    shards[reader->count++] = (shard_file_t){number, manifest->file};
    return 0;
}

static int take_maps(reader_t *reader, const cake__effect_t *effect)
{
    const bool has_maps = effect->type == CAKE__EFFECT_SET && effect->db == CAKE__DATASET_META &&
                          cake__slice_equal(effect->key, cake__slice_str(CAKE__MAPS_RECORD));
    return has_maps ? cake__bucket_maps_merge(&reader->maps, effect->value) : 0;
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
    const unsigned db = reader->database->number;
    const cake_slice_t key = cake__buf_slice(&reader->key);
    const cake__object_t *object = reader->has_key ? cake__dataset_find(reader->scratch, db, key) : NULL;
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

static int read_block(reader_t *reader, cake_slice_t block)
{
    cake__reader_t effects = cake__reader(block.data, block.len);
    int err = 0;
    for (cake__effect_t effect = {0}; err == 0 && cake__effect_read(&effects, &effect);)
        err = reader->take_effect(reader, &effect);
    return err != 0 ? err : effects.err;
}

static int read_shard(reader_t *reader, const shard_file_t *shard)
{
    cake__buf_t input = {.alloc = reader->disk.alloc};
    bool has_skipped_sessions = false;
    int err = 0;
    reader->shard = shard->number;
    for (uint32_t number = 0; err == 0 && number < shard->file.chunk_count; number++) {
        cake_doc_t *doc;
        cake_slice_t chunk, block;
        if ((err = cake__chunks_read(&reader->disk, shard->file.id, number, &doc, &chunk)) == 0)
            cake__put_bytes(&input, chunk.data, chunk.len);
        cake_doc_free(doc);
        err = err != 0 ? err : input.err;
        cake_slice_t rest = cake__buf_slice(&input);
        has_skipped_sessions = has_skipped_sessions || cake__export_skip_sessions(&rest);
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
    const cake_alloc_t *alloc = &cake__libc_alloc;
    reader_t reader = {.database = database,
                       .disk = {.storage = database->snapshots, .alloc = alloc},
                       .maps.alloc = alloc,
                       .scratch = cake__dataset_new(alloc),
                       .key.alloc = alloc};
    if (reader.scratch == NULL)
        return CAKE_ENOMEM;
    int err = cake__chunks_visit(&reader.disk, (cake__chunks_visitor_t){note_shard, NULL, &reader});
    err = err != 0 ? err : read_shards(&reader, take_maps);
    err = err != 0 ? err : read_shards(&reader, take_key_effect);
    cake__dataset_free(reader.scratch);
    cake__buf_free(&reader.key);
    cake__bucket_maps_free(&reader.maps);
    cake__free(alloc, reader.shards);
    return err;
}
