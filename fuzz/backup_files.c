/* The input is one file of a backup or of a data directory. Its first byte selects the file. Checksums are computed
 * here, because the fuzzer could not guess them. A file is rejected with a message, or has the promised form. */
#include "backup/catalog.h"
#include "base/map.h"
#include "cluster/backup/for_server.h"
#include "datadir/place.h"
#include "datadir/settings_file.h"
#include "files.h"
#include "server/options/node_settings.h"
#include "store/sharding/records.h"

#define NODE_FILE "node-id 1\ncluster-id datacake\nstorage sqlite\n"
#define INFO_FILE "{\"node_id\":1,\"created\":\"\",\"keyspaces\":0,\"documents\":0}"

static void count_error(const char *message, void *errors)
{
    CAKE_ASSERT(*message != '\0');
    ++*(unsigned *)errors;
}

/* ---- The manifest ------------------------------------------------------------------------------------------------ */

static void check_manifest(const char *dir)
{
    unsigned errors = 0;
    const cake__reporter_t reporter = {.on_error = count_error, .arg = &errors};
    cake__backup_info_t info;
    cake__datadir_owner_t owner;
    const int err = cake__manifest_check(&reporter, dir, CAKE__MANIFEST_ADVICE, &info);
    CAKE_ASSERT(errors == (err != 0));
    const size_t len = err == 0 ? strlen(info.warnings) : 0;
    CAKE_ASSERT(len == 0 || info.warnings[len - 1] == '\n');
    (void)cake__manifest_read_owner(dir, &owner);
}

static void add_checksum(text_t *lines, const char *name, cake_slice_t bytes)
{
    char hex[CAKE__DIGEST_LEN + 1];
    cake__digest_t digest = cake__digest_begin();
    cake__digest_add(&digest, bytes.data, bytes.len);
    lines->failed |= !cake__digest_end(&digest, hex);
    text_printf(lines, "%s  %s\n", hex, name);
}

static void read_checksums(const char *dir, cake_slice_t bytes)
{
    write_file(dir, "node", cake__slice_str(NODE_FILE));
    write_file(dir, CAKE__MANIFEST_INFO, cake__slice_str(INFO_FILE));
    write_file(dir, CAKE__MANIFEST_CHECKSUMS, bytes);
    check_manifest(dir);
}

static void read_info(const char *dir, cake_slice_t bytes)
{
    text_t lines = TEXT_INIT(0);
    add_checksum(&lines, CAKE__MANIFEST_INFO, bytes);
    CAKE_ASSERT(!lines.failed);
    write_file(dir, CAKE__MANIFEST_INFO, bytes);
    write_file(dir, CAKE__MANIFEST_CHECKSUMS, cake__slice(lines.data, lines.len));
    check_manifest(dir);
    text_free(&lines);
}

static void read_python_info(const char *dir, cake_slice_t bytes)
{
    write_file(dir, CAKE__MANIFEST_PYTHON, bytes);
    check_manifest(dir);
}

/* ---- Small files ------------------------------------------------------------------------------------------------- */

static void read_small_files(const char *dir, cake_slice_t bytes)
{
    cake__datadir_owner_t owner;
    cake__place_t place;
    uint32_t dbs;
    write_file(dir, "node", bytes);
    write_file(dir, "place", bytes);
    write_file(dir, CAKE__DATADIR_CONSISTENT, bytes);
    if (cake__datadir_read_owner(dir, &owner) == 0)
        CAKE_ASSERT(is_one_line(owner.cluster) && is_one_line(owner.storage));
    (void)cake__datadir_read_consistent(dir, &dbs);
    const int err = cake__place_find(dir, &place);
    CAKE_ASSERT(err == 0); /* A file that is invalid is replaced. */
}

static void read_settings(const char *dir, cake_slice_t bytes)
{
    char key[CAKE__SETTINGS_KEY_TEXT];
    stored_settings_t stored = {0};
    write_file(dir, CAKE__DATADIR_SETTINGS, bytes);
    if (cake__settings_file_read(dir, key, stored_settings_decode, &stored) == 0)
        CAKE_ASSERT(stored.revision > 0 && json_is_object(stored.values));
    json_decref(stored.values);
}

/* ---- Chunks and archives ----------------------------------------------------------------------------------------- */

static int read_page(void *arg, cake_slice_t page)
{
    cake__reader_t reader = cake__reader(page.data, page.len);
    for (cake__page_record_t record; cake__get_page_record(&reader, &record);)
        CAKE_ASSERT(record.key.len + record.value.len < page.len);
    return 0;
}

static void read_chunk(const char *dir, cake_slice_t bytes)
{
    cake_shard_progress_t progress = CAKE_SHARD_PROGRESS_INIT;
    cake__buf_t chunk = {.alloc = &cake__libc_alloc};
    cake__put_bytes(&chunk, bytes.data, bytes.len);
    cake__put_u64(&chunk, cake__hash_bytes(bytes.data, bytes.len));
    if (cake_shard_check(cake__buf_slice(&chunk), &progress, NULL) == 0) {
        const int err = cake__backup_read_pages(cake__buf_slice(&chunk), "ks", read_page, NULL);
        CAKE_ASSERT(err == 0);
    }
    cake__buf_free(&chunk);
}

/* The checksum of a tar header is the sum of its bytes, in which the field of the checksum counts as spaces. */
static void seal_header(char *block)
{
    const size_t checksum_at = 148, checksum_len = 8;
    unsigned sum = 0;
    memset(block + checksum_at, ' ', checksum_len);
    for (size_t i = 0; i < TAR_BLOCK_BYTES; i++)
        sum += (uint8_t)block[i];
    (void)snprintf(block + checksum_at, checksum_len, "%06o", sum);
}

static void read_archive(const char *dir, cake_slice_t bytes)
{
    unsigned errors = 0;
    cake__chunk_sink_t sink = {
        .reporter = {.on_error = count_error, .arg = &errors}, .from = "archive", .checked = CAKE_SHARD_PROGRESS_INIT};
    tar_unpacker_t unpacker = TAR_UNPACKER_INIT(NULL, &sink);
    int err = 0;
    for (size_t at = 0; err == 0 && bytes.len - at >= TAR_BLOCK_BYTES; at += TAR_BLOCK_BYTES) {
        char block[TAR_BLOCK_BYTES], name[CAKE__BACKUP_NAME_MAX];
        const size_t split = bytes.len % TAR_BLOCK_BYTES;
        memcpy(block, (const char *)bytes.data + at, sizeof block);
        if (*block != '\0' && unpacker.data_left == 0)
            seal_header(block);
        if (tar_parse_header(block, name, &(uint64_t){0}))
            CAKE_ASSERT(*name != '/' && strstr(name, "..") == NULL);
        err = tar_unpacker_write(&unpacker, block, split);
        err = err != 0 ? err : tar_unpacker_write(&unpacker, block + split, sizeof block - split);
    }
    tar_unpacker_close(&unpacker);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static void (*const readers[])(const char *dir, cake_slice_t bytes) = {
        read_checksums, read_info, read_python_info, read_small_files, read_settings, read_chunk, read_archive};
    char dir[sizeof DIR_TEMPLATE];
    if (size == 0)
        return 0;
    make_dir(dir);
    readers[data[0] % CAKE_COUNT_OF(readers)](dir, cake__slice(data + 1, size - 1));
    cake__datadir_remove_tree(dir);
    return 0;
}
