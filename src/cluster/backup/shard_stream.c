/* shard_stream.c exports the sharded keyspaces as a stream of chunks, and checks and loads such a stream.
 *
 *     chunk     "DCSHARD1", stream ID u64, number u64 (from 0), sections, the hash of all these bytes u64
 *     section   kind u8, keyspace string, count of records varint, records string (store/sharding/records.h)
 *
 * The pages of each keyspace stand between a BEGIN and an END section, and a LAST section ends the stream. */
#include <datacake/backup.h>

#include "cluster/backup/for_server.h"
#include "cluster/transfer.h"

#define MAGIC        "DCSHARD1"
#define MAGIC_BYTES  (sizeof MAGIC - 1)
#define HEADER_BYTES (MAGIC_BYTES + 2 * sizeof(uint64_t))
#define CHUNK_BYTES  (4u << 20) /* A chunk of this size takes no further page. */

enum { BEGIN = 1, PAGE, END, LAST };

typedef struct {
    unsigned kind;
    cake_slice_t keyspace, records;
    uint64_t count;
} section_t;

/* ---- Exporting --------------------------------------------------------------------------------------------------- */

struct cake_shard_export {
    cake__transfer_t transfer;
    uint64_t stream, number;
    uint64_t census;
    bool has_keyspaces;
    cake__sharded_t *keyspace; /* The export has reached this keyspace of the store's list. */
    unsigned shard;
    bool has_begun, has_ended;
    int err; /* After an error, the export cannot continue. */
    cake__pager_t pager;
    cake__buf_t chunk;
};

/* The target of an unfinished copy stays unfinished in a backup. A deleted keyspace stays deleted. */
static bool is_omitted(const cake__transfer_t *transfer, cake__sharded_t *keyspace)
{
    const uint64_t load = cake__transfer_load_of(transfer, keyspace);
    return load != 0 && (load & CAKE__LOAD_RESTORES) == 0;
}

/* A shard that cannot be read fails the backup before anything is copied. */
static int check_shards(cake__transfer_t *transfer)
{
    cake_shard_export_t *exporter = CAKE_CONTAINER_OF(transfer, cake_shard_export_t, transfer);
    exporter->census = cake__sharded_census(transfer->store);
    cake__sharded_t *keyspace = exporter->keyspace = cake__sharded_first(transfer->store);
    int err = 0;
    transfer->started_ns = cake__now_ns(transfer->node->env);
    exporter->stream = cake__wall_ms(transfer->node->env) << 16 | transfer->node->id;
    exporter->has_keyspaces = keyspace != NULL;
    for (; keyspace != NULL; keyspace = keyspace->next) {
        const unsigned count = is_omitted(transfer, keyspace) ? 0 : keyspace->definition.shard_count;
        for (unsigned i = 0; err == 0 && i < count; i++)
            err = cake__transfer_read(transfer, &keyspace->shards[i], NULL, 0, CAKE__PAGE_CHECK, &exporter->pager);
    }
    return err;
}

int cake_shard_export_open(cake_node_t *node, bool (*is_canceled)(void *arg), void *arg, cake_shard_export_t **out,
                           cake_cluster_outcome_t *outcome)
{
    if (node == NULL || out == NULL || !cake__outcome_is_valid(outcome))
        return CAKE_EINVAL;
    cake_shard_export_t *exporter = *out = cake__calloc(node->alloc, 1, sizeof *exporter);
    if (exporter == NULL)
        return cake__outcome_deliver(&(cake_cluster_outcome_t)CAKE_CLUSTER_OUTCOME_INIT, CAKE_ENOMEM, outcome);
    exporter->transfer = (cake__transfer_t){.node = node, .is_canceled = is_canceled, .arg = arg};
    exporter->chunk.alloc = exporter->pager.records.alloc = node->alloc;
    const int err = cake__transfer_run(&exporter->transfer, check_shards, outcome);
    if (err != 0 || !exporter->has_keyspaces) {
        cake_shard_export_close(exporter);
        *out = NULL;
    }
    return err;
}

static void put_section(cake_shard_export_t *exporter, unsigned kind, const char *keyspace)
{
    cake__put_u8(&exporter->chunk, (uint8_t)kind);
    cake__put_string(&exporter->chunk, cake__slice_str(keyspace));
    cake__put_varint(&exporter->chunk, kind == PAGE ? exporter->pager.tally.records : 0);
    cake__put_string(&exporter->chunk, kind == PAGE ? cake__buf_slice(&exporter->pager.records) : cake__slice("", 0));
}

static int add_page(cake_shard_export_t *exporter, cake__sharded_t *keyspace)
{
    cake__pager_t *pager = &exporter->pager;
    const char *name = keyspace->definition.name;
    CAKE_ASSERT(!exporter->has_ended);
    if (!exporter->has_begun)
        put_section(exporter, BEGIN, name);
    pager->tally.records = 0;
    const int err =
        cake__transfer_read(&exporter->transfer, &keyspace->shards[exporter->shard], NULL, 0, CAKE__PAGE_READ, pager);
    if (err != 0)
        return err;
    if (pager->records.len > 0)
        put_section(exporter, PAGE, name);
    exporter->shard += pager->is_at_end;
    pager->after_len = pager->is_at_end ? 0 : pager->after_len;
    exporter->has_begun = exporter->shard < keyspace->definition.shard_count;
    if (!exporter->has_begun) {
        put_section(exporter, END, name);
        exporter->shard = 0;
        exporter->keyspace = keyspace->next;
    }
    return 0;
}

static int add_sections(cake_shard_export_t *exporter)
{
    cake__sharded_t *keyspace = exporter->keyspace;
    if (cake__sharded_census(exporter->transfer.store) != exporter->census)
        return cake__outcome_say(&exporter->transfer.outcome, CAKE_ECONFLICT, CAKE__CENSUS_HAS_CHANGED);
    exporter->has_ended = keyspace == NULL;
    if (keyspace == NULL)
        put_section(exporter, LAST, "");
    else if (!exporter->has_begun && is_omitted(&exporter->transfer, keyspace))
        exporter->keyspace = keyspace->next;
    else
        return add_page(exporter, keyspace);
    return 0;
}

static int fill_chunk(cake__transfer_t *transfer)
{
    cake_shard_export_t *exporter = CAKE_CONTAINER_OF(transfer, cake_shard_export_t, transfer);
    cake__buf_t *chunk = &exporter->chunk;
    cake__buf_clear(chunk);
    if (exporter->has_ended || exporter->err != 0)
        return exporter->err;
    cake__put_bytes(chunk, MAGIC, MAGIC_BYTES);
    cake__put_u64(chunk, exporter->stream);
    cake__put_u64(chunk, exporter->number++);
    while (exporter->err == 0 && chunk->err == 0 && !exporter->has_ended && chunk->len < CHUNK_BYTES)
        exporter->err = add_sections(exporter);
    cake__put_u64(chunk, cake__hash_bytes(chunk->data, chunk->len));
    return exporter->err = exporter->err != 0 ? exporter->err : chunk->err;
}

int cake_shard_export_next(cake_shard_export_t *exporter, cake_slice_t *chunk, cake_cluster_outcome_t *outcome)
{
    if (exporter == NULL || chunk == NULL)
        return CAKE_EINVAL;
    const int err = cake__transfer_run(&exporter->transfer, fill_chunk, outcome);
    *chunk = err == 0 ? cake__buf_slice(&exporter->chunk) : cake__slice(NULL, 0);
    return err;
}

void cake_shard_export_close(cake_shard_export_t *exporter)
{
    if (exporter == NULL)
        return;
    const cake_alloc_t *alloc = exporter->chunk.alloc;
    cake__buf_free(&exporter->chunk);
    cake__buf_free(&exporter->pager.records);
    cake__free(alloc, exporter);
}

/* ---- Checking and loading ---------------------------------------------------------------------------------------- */

typedef struct {
    cake__transfer_t transfer; /* The node is NULL for a check. */
    cake_slice_t chunk;
    cake_shard_progress_t *progress;
} reading_t;

/* A keyspace that serves requests is never loaded, because that would bring back what clients have deleted. */
static int load_section(reading_t *reading, const section_t *section)
{
    cake__transfer_t *transfer = &reading->transfer;
    cake_shard_progress_t *progress = reading->progress;
    cake__sharded_t *keyspace = cake__sharded_find(transfer->store, section->keyspace);
    if (keyspace == NULL)
        return cake__outcome_say(&transfer->outcome, CAKE_ENOTFOUND,
                                 "the cluster has no sharded keyspace %.*s, so it was not restored from this backup; "
                                 "begin with datacake restore --new-cluster",
                                 (int)section->keyspace.len, (const char *)section->keyspace.data);
    if (section->kind == BEGIN) {
        const uint64_t previous = cake__transfer_load_of(transfer, keyspace);
        progress->load = 0;
        if (previous == 0)
            return 0;
        const uint64_t backup = previous & CAKE__LOAD_BACKUP;
        if (backup != 0 && backup != cake__load_of_backup(progress->stream))
            return cake__outcome_say(&transfer->outcome, CAKE_ENOTFOUND,
                                     "the cluster was restored from another backup; load the sharded keyspaces of that "
                                     "backup, or restore the cluster again from this backup");
        const int err =
            cake__transfer_close(transfer, keyspace, previous, CAKE__LOAD_RESTORES | backup, &progress->load);
        return err != 0 ? err : cake__transfer_empty(transfer, keyspace, progress->load);
    }
    if (progress->load == 0)
        return 0;
    return section->kind == PAGE ? cake__transfer_write(transfer, keyspace, progress->load, section->records)
                                 : cake__transfer_open(transfer, keyspace, progress->load);
}

static section_t get_section(cake__reader_t *reader)
{
    section_t section = {.kind = cake__get_u8(reader)};
    section.keyspace = cake__get_string(reader, CAKE_KEYSPACE_NAME_MAX);
    section.count = cake__get_varint(reader);
    section.records = cake__get_string(reader, CAKE_SHARD_CHUNK_MAX);
    return section;
}

static int take_section(reading_t *reading, cake__reader_t *reader)
{
    cake_shard_progress_t *progress = reading->progress;
    const section_t section = get_section(reader);
    if (reader->err != 0 || section.kind < BEGIN || section.kind > LAST || progress->is_complete)
        return CAKE_ECORRUPT;
    const bool loads = reading->transfer.node != NULL && section.kind != LAST;
    const int err = loads ? load_section(reading, &section) : 0;
    if (err == 0 && (!loads || progress->load != 0)) {
        progress->records += section.count;
        progress->keyspaces += section.kind == END;
    }
    progress->is_complete = section.kind == LAST;
    return err;
}

static int take_chunk(cake__transfer_t *transfer)
{
    reading_t *reading = CAKE_CONTAINER_OF(transfer, reading_t, transfer);
    cake_shard_progress_t *progress = reading->progress;
    const uint8_t *bytes = reading->chunk.data;
    const size_t len = reading->chunk.len > sizeof(uint64_t) ? reading->chunk.len - sizeof(uint64_t) : 0;
    if (len < HEADER_BYTES || memcmp(bytes, MAGIC, MAGIC_BYTES) != 0 ||
        cake__load_le(bytes + len, sizeof(uint64_t)) != cake__hash_bytes(bytes, len))
        return cake__outcome_say(&transfer->outcome, CAKE_ECORRUPT,
                                 "chunk %llu of the shards is damaged, or was written by a newer version",
                                 (unsigned long long)progress->chunks);
    cake__reader_t reader = cake__reader(bytes + MAGIC_BYTES, len - MAGIC_BYTES);
    const uint64_t stream = cake__get_u64(&reader), number = cake__get_u64(&reader);
    if (number != progress->chunks || (progress->stream != 0 && stream != progress->stream))
        return cake__outcome_say(&transfer->outcome, CAKE_ECORRUPT,
                                 "chunk %llu of the shards is missing, or belongs to another backup",
                                 (unsigned long long)progress->chunks);
    int err = 0;
    progress->stream = stream;
    while (err == 0 && cake__reader_left(&reader) > 0)
        err = take_section(reading, &reader);
    progress->chunks += err == 0;
    return err;
}

static bool are_valid(cake_slice_t chunk, const cake_shard_progress_t *progress, const cake_cluster_outcome_t *outcome)
{
    return (chunk.data != NULL || chunk.len == 0) && progress != NULL && progress->size >= sizeof *progress &&
           cake__outcome_is_valid(outcome);
}

int cake_shard_check(cake_slice_t chunk, cake_shard_progress_t *progress, cake_cluster_outcome_t *outcome)
{
    reading_t reading = {.chunk = chunk, .progress = progress};
    if (!are_valid(chunk, progress, outcome))
        return CAKE_EINVAL;
    return cake__outcome_deliver(&reading.transfer.outcome, take_chunk(&reading.transfer), outcome);
}

int cake__backup_read_pages(cake_slice_t chunk, const char *keyspace, int (*fn)(void *arg, cake_slice_t page),
                            void *arg)
{
    cake__reader_t reader = cake__reader(chunk.data, chunk.len);
    (void)cake__get_bytes(&reader, HEADER_BYTES);
    int err = reader.err;
    while (err == 0 && cake__reader_left(&reader) > sizeof(uint64_t)) {
        const section_t section = get_section(&reader);
        const bool is_wanted = section.kind <= PAGE && cake__slice_equal(section.keyspace, cake__slice_str(keyspace));
        err = reader.err != 0 || !is_wanted ? reader.err : fn(arg, section.records);
    }
    return err;
}

int cake_shard_load(cake_node_t *node, cake_slice_t chunk, cake_shard_progress_t *progress,
                    cake_cluster_outcome_t *outcome)
{
    if (node == NULL || !are_valid(chunk, progress, outcome))
        return CAKE_EINVAL;
    reading_t reading = {{.node = node, .is_canceled = progress->is_canceled, .arg = progress->arg}, chunk, progress};
    return cake__transfer_run(&reading.transfer, take_chunk, outcome);
}

int cake_restore_shards(cake_node_t *node, cake_storage_t *shards, cake_cluster_outcome_t *outcome)
{
    cake_shard_progress_t progress = CAKE_SHARD_PROGRESS_INIT;
    int err = shards != NULL && cake__outcome_is_valid(outcome) ? 0 : CAKE_EINVAL;
    while (err == 0 && !progress.is_complete) {
        uint8_t key[sizeof progress.chunks];
        cake_doc_t *doc = NULL;
        cake__store_be(key, progress.chunks, sizeof key);
        err = shards->ops->get(shards, cake__slice_str(CAKE__CHUNK_ROWS), cake__slice(key, sizeof key), &doc);
        if (err != 0) {
            cake_cluster_outcome_t failure = CAKE_CLUSTER_OUTCOME_INIT;
            cake__outcome_say(&failure, err, "cannot read chunk %llu of the shards: %s",
                              (unsigned long long)progress.chunks, cake_strerror(err));
            return cake__outcome_deliver(&failure, err, outcome);
        }
        err = cake_shard_load(node, cake_doc_value(doc), &progress, outcome);
        cake_doc_free(doc);
    }
    return err;
}
