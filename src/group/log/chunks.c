#include "group/log/chunks.h"

#define CHUNKS         "chunks"
#define MANIFESTS      "manifests"
#define CHECKSUM_BYTES 8u
#define ERASE_CHUNKS   16u
#define PAUSE_FACTOR   3u /* A paced snapshot pauses this many times as long as its last chunk has taken. */
#define PAUSE_MAX_NS   (50 * CAKE_NS_PER_MS)

typedef struct {
    uint8_t bytes[12];
} chunk_key_t;

static cake_slice_t make_key(chunk_key_t *key, uint64_t file_id, uint32_t number)
{
    cake__store_be(key->bytes, file_id, 8);
    cake__store_be(key->bytes + 8, number, 4);
    return cake__slice(key->bytes, sizeof key->bytes);
}

cake_write_t cake__group_row_write(const char *keyspace, cake_slice_t key, cake_slice_t value)
{
    cake_write_t write = {.kind = value.len == 0 ? CAKE_WRITE_ERASE : CAKE_WRITE_PUT,
                          .keyspace = cake__slice_str(keyspace),
                          .key = key,
                          .value = value,
                          .hlc = 1,
                          .dot = {1, 1}};
    const bool has_id = cake_id_of_key(key, &write.id);
    CAKE_ASSERT(has_id);
    return write;
}

void cake__group_row_seal(cake_slice_t key, cake__buf_t *value)
{
    cake__put_u64(value, cake__group_checksum(cake__buf_slice(value), cake__group_checksum(key, 0)));
}

bool cake__group_row_unseal(cake_slice_t key, cake_slice_t *value)
{
    if (value->len < CHECKSUM_BYTES)
        return false;
    value->len -= CHECKSUM_BYTES;
    return cake__load_le((const uint8_t *)value->data + value->len, CHECKSUM_BYTES) ==
           cake__group_checksum(*value, cake__group_checksum(key, 0));
}

/* ---- Files ------------------------------------------------------------------------------------------------------- */

static int write_batch(cake__snapshot_disk_t *disk, const cake_batch_t *batch)
{
    cake__lock_take(&disk->lock);
    const int err = disk->storage->ops->write(disk->storage, batch);
    cake__lock_give(&disk->lock);
    return err;
}

static void encode_manifest(const cake__manifest_t *manifest, cake__buf_t *out)
{
    cake__put_u8(out, CAKE__GROUP_FORMAT);
    cake__put_string(out, manifest->descriptor);
    cake__put_varint(out, manifest->origin);
    cake__put_varint(out, manifest->file.bytes);
    cake__raft_snapshot_encode(&manifest->snapshot, out);
}

int cake__chunks_append(cake__snapshot_disk_t *disk, cake__manifest_t *manifest, cake__buf_t *chunk, bool is_last)
{
    chunk_key_t keys[2];
    const cake_slice_t chunk_key = make_key(&keys[0], manifest->file.id, manifest->file.chunk_count);
    const cake_slice_t manifest_key = make_key(&keys[1], manifest->file.id, 0);
    cake__buf_t encoded = {.alloc = disk->alloc};
    manifest->file.bytes += chunk->len;
    manifest->snapshot.chunk_count = ++manifest->file.chunk_count;
    cake__group_row_seal(chunk_key, chunk);
    if (is_last) {
        encode_manifest(manifest, &encoded);
        cake__group_row_seal(manifest_key, &encoded);
    }
    const cake_write_t writes[] = {cake__group_row_write(CHUNKS, chunk_key, cake__buf_slice(chunk)),
                                   cake__group_row_write(MANIFESTS, manifest_key, cake__buf_slice(&encoded))};
    const cake_meta_write_t marker = {cake__slice_str(CAKE__SNAPSHOTS_META), cake__slice_str("1")};
    const cake_batch_t batch = {.writes = writes, .write_count = is_last ? 2 : 1, .metas = &marker, .meta_count = 1};
    int err = chunk->err != 0 ? chunk->err : encoded.err;
    if (err == 0)
        err = atomic_load(&disk->is_closing) ? CAKE_ECLOSED : write_batch(disk, &batch);
    cake__buf_free(&encoded);
    cake__buf_clear(chunk);
    return err;
}

int cake__chunks_read(cake__snapshot_disk_t *disk, uint64_t file_id, uint32_t number, cake_doc_t **doc,
                      cake_slice_t *bytes)
{
    chunk_key_t room;
    const cake_slice_t key = make_key(&room, file_id, number);
    *doc = NULL;
    if (atomic_load(&disk->is_closing))
        return CAKE_ECLOSED;
    const int err = disk->storage->ops->get(disk->storage, cake__slice_str(CHUNKS), key, doc);
    if (err != 0)
        return err == CAKE_ENOTFOUND ? CAKE_ECORRUPT : err;
    *bytes = cake_doc_value(*doc);
    return cake__group_row_unseal(key, bytes) ? 0 : CAKE_ECORRUPT;
}

int cake__chunks_erase(cake__snapshot_disk_t *disk, cake__snapshot_file_t *file)
{
    const uint32_t count = (uint32_t)cake__min_u64(file->chunk_count, ERASE_CHUNKS);
    const cake_slice_t nothing = cake__slice(NULL, 0);
    chunk_key_t keys[ERASE_CHUNKS + 1];
    cake_write_t writes[ERASE_CHUNKS + 1];
    writes[0] = cake__group_row_write(MANIFESTS, make_key(&keys[0], file->id, 0), nothing);
    for (uint32_t i = 1; i <= count; i++)
        writes[i] = cake__group_row_write(CHUNKS, make_key(&keys[i], file->id, file->chunk_count - i), nothing);
    const int err = write_batch(disk, &(cake_batch_t){.writes = writes, .write_count = count + 1});
    if (err == 0)
        file->chunk_count -= count;
    return err;
}

typedef struct {
    cake__chunks_visitor_t visitor;
    cake__snapshot_file_t file; /* The scan is counting the chunks of this file. */
} chunk_scan_t;

static int visit_manifest(void *arg, const cake_row_t *row)
{
    const chunk_scan_t *scan = arg;
    cake_slice_t value = row->value;
    if (row->key.len != sizeof(chunk_key_t) || !cake__group_row_unseal(row->key, &value))
        return 0;
    cake__reader_t reader = cake__reader(value.data, value.len);
    cake__manifest_t manifest = {.file.id = cake__load_be(row->key.data, 8)};
    if (cake__get_u8(&reader) != CAKE__GROUP_FORMAT)
        return CAKE_EVERSION;
    manifest.descriptor = cake__get_string(&reader, value.len);
    manifest.origin = cake__get_varint(&reader);
    manifest.file.bytes = cake__get_varint(&reader);
    cake__raft_snapshot_decode(&reader, &manifest.snapshot);
    manifest.file.chunk_count = (uint32_t)manifest.snapshot.chunk_count;
    return cake__reader_done(&reader) ? scan->visitor.on_manifest(scan->visitor.arg, &manifest) : CAKE_ECORRUPT;
}

static int finish_file(const chunk_scan_t *scan)
{
    return scan->file.id == 0 ? 0 : scan->visitor.on_file(scan->visitor.arg, &scan->file);
}

static int visit_chunk(void *arg, const cake_row_t *row)
{
    chunk_scan_t *scan = arg;
    if (row->key.len != sizeof(chunk_key_t))
        return 0;
    const uint64_t id = cake__load_be(row->key.data, 8);
    const int err = id == scan->file.id ? 0 : finish_file(scan);
    scan->file.id = id;
    scan->file.chunk_count = (uint32_t)cake__load_be((const uint8_t *)row->key.data + 8, 4) + 1;
    return err;
}

int cake__chunks_visit(cake__snapshot_disk_t *disk, cake__chunks_visitor_t visitor)
{
    cake_storage_t *storage = disk->storage;
    chunk_scan_t scan = {.visitor = visitor};
    const cake_scan_t rows = {.keys_only = false}, keys = {.keys_only = true};
    int err = storage->ops->scan(storage, cake__slice_str(MANIFESTS), &rows, visit_manifest, &scan);
    if (err == 0 && visitor.on_file != NULL)
        err = storage->ops->scan(storage, cake__slice_str(CHUNKS), &keys, visit_chunk, &scan);
    return err != 0 ? err : finish_file(&scan);
}

/* ---- Streams ----------------------------------------------------------------------------------------------------- */

typedef struct {
    cake_env_t *env;
    cake_post_t post;
    cake_timer_t timer;
    cake_gate_t gate;
    uint64_t until_ns;
} chunk_pause_t;

static void end_pause(void *arg)
{
    chunk_pause_t *pause = arg;
    pause->env->ops->gate_open(pause->env, &pause->gate);
}

static void start_pause(void *arg)
{
    chunk_pause_t *pause = arg;
    pause->env->ops->timer_arm(pause->env, &pause->timer, pause->until_ns);
}

static void pause_until(cake_env_t *env, uint64_t until_ns)
{
    chunk_pause_t pause = {
        env, {.fn = start_pause, .arg = &pause}, CAKE_TIMER_INIT(end_pause, &pause), .until_ns = until_ns};
    env->ops->gate_init(env, &pause.gate);
    env->ops->post(env, &pause.post);
    env->ops->gate_wait(env, &pause.gate);
    env->ops->gate_destroy(env, &pause.gate);
}

/* A snapshot that saturates the disk would delay every fsync of the log. The pause adapts to the speed of the disk. */
static int flush_chunk(cake_output_t *output)
{
    cake__snapshot_disk_t *disk = output->disk;
    const uint64_t start_ns = cake__now_ns(disk->env);
    const int err = cake__chunks_append(disk, output->manifest, output->buffer, false);
    const uint64_t end_ns = cake__now_ns(disk->env);
    if (err == 0 && output->is_paced && !atomic_load_explicit(output->is_urgent, memory_order_relaxed) &&
        end_ns > start_ns && atomic_exchange(&disk->is_log_busy, false))
        pause_until(disk->env, end_ns + cake__min_u64(PAUSE_FACTOR * (end_ns - start_ns), PAUSE_MAX_NS));
    return err;
}

int cake_output_write(cake_output_t *output, const void *data, size_t len)
{
    for (size_t done = 0; done < len && output->err == 0;) {
        const size_t part = (size_t)cake__min_u64(len - done, output->limit - output->buffer->len);
        if (output->disk == NULL && part < len) {
            output->err = CAKE_ETOOBIG;
        } else if (part == 0) {
            output->err = flush_chunk(output);
        } else {
            cake__put_bytes(output->buffer, (const uint8_t *)data + done, part);
            output->err = output->buffer->err;
            done += part;
        }
    }
    return output->err;
}

int cake_input_read(cake_input_t *input, void *data, size_t len)
{
    if (input->err == 0 && len > input->left)
        input->err = CAKE_EPARSE;
    for (size_t done = 0; done < len && input->err == 0;) {
        if (input->rest.len == 0) {
            cake_doc_free(input->doc);
            input->err = cake__chunks_read(input->disk, input->file_id, input->next_chunk++, &input->doc, &input->rest);
            continue;
        }
        const size_t part = (size_t)cake__min_u64(len - done, input->rest.len);
        memcpy((uint8_t *)data + done, input->rest.data, part);
        input->rest = cake__slice((const uint8_t *)input->rest.data + part, input->rest.len - part);
        input->left -= part;
        done += part;
    }
    if (input->err != 0 && len > 0)
        memset(data, 0, len);
    return input->err;
}

uint64_t cake_input_left(const cake_input_t *input)
{
    return input->err != 0 ? 0 : input->left;
}
