/* The input comes from the Redis server of a migration. It is read as an append-only file, as the manifest of such
 * files, and as the reply to CLUSTER NODES. Each parser reports a problem, or has a result within its limits. */
#include "base/bytes.h"
#include "files.h"
#include "migration/aof.h"
#include "migration/layout.h"

#define PIECE_BYTES 7u

static int read_piece(void *reader, void *data, size_t capacity, size_t *len)
{
    *len = cake__min_u64(cake__min_u64(capacity, PIECE_BYTES), cake__reader_left(reader));
    if (*len > 0)
        memcpy(data, cake__get_bytes(reader, *len), *len);
    return 0;
}

static bool add_command(void *encoded, resp_words_t command)
{
    CAKE_ASSERT(command.count > 0);
    resp_add_command(encoded, command);
    return true;
}

/* A file has the same commands whether it arrives whole or in pieces. */
static void read_commands(cake_slice_t bytes)
{
    cake__reader_t nothing = cake__reader(bytes.data, 0), all = cake__reader(bytes.data, bytes.len);
    const aof_input_t whole = {.name = "aof", .first = bytes, .read = read_piece, .read_arg = &nothing};
    const aof_input_t pieces = {.name = "aof", .read = read_piece, .read_arg = &all};
    text_t first = TEXT_INIT(0), second = TEXT_INIT(0);
    problem_t problem = {0}, other = {0};
    const bool is_valid = aof_read(&whole, add_command, &first, &problem);
    const bool is_valid_in_pieces = aof_read(&pieces, add_command, &second, &other);
    CAKE_ASSERT(is_valid == is_valid_in_pieces && (is_valid || is_one_line(problem.message)));
    CAKE_ASSERT(cake__slice_equal(cake__slice(first.data, first.len), cake__slice(second.data, second.len)));
    text_free(&first);
    text_free(&second);
}

static void read_manifest(cake_slice_t bytes)
{
    static aof_manifest_t manifest;
    problem_t problem = {0};
    const bool is_valid = aof_manifest_parse(bytes, "manifest", &manifest, &problem);
    CAKE_ASSERT(is_valid || is_one_line(problem.message));
    for (size_t i = 0; is_valid && i < manifest.count; i++)
        CAKE_ASSERT(*manifest.names[i] != '\0' && strchr(manifest.names[i], '/') == NULL);
}

static void read_layout(cake_slice_t bytes)
{
    static layout_t layout;
    const redis_address_t asked = {.uses_tls = bytes.len % 2 == 0, .host = "source", .port = "6379"};
    char *text = string_of(bytes);
    problem_t problem = {0};
    if (layout_parse(text, &asked, &layout, &problem))
        CAKE_ASSERT(layout.owned_slots <= LAYOUT_SLOTS && layout.primary_count <= layout.node_count);
    else
        CAKE_ASSERT(is_one_line(problem.message));
    free(text);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    read_commands(cake__slice(data, size));
    read_manifest(cake__slice(data, size));
    read_layout(cake__slice(data, size));
    return 0;
}
