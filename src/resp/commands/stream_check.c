/* stream_check.c validates the rows of a stream that a client passes to RESTORE. The other stream files trust their
 * rows, so a forged dump must not contain any row, or any combination of rows, that the commands would not write.
 *
 * The rows arrive sorted by name. Each table refers only to earlier tables, so one pass is enough. */
#include "resp/commands/stream.h"
#include "storage/storage.h"

#define TAG_BITS   0xf0u
#define NUMBER_MAX (UINT64_C(1) << 62) /* The number of a group or a consumer has room to grow. */

/* This struct describes a group or a consumer. */
typedef struct {
    uint64_t group_number; /* This is 0 for a group. */
    cake_slice_t name;
} stream_party_t;

typedef struct {
    const cake_alloc_t *alloc;
    cake__map_t parties; /* The keys are the numbers of groups and consumers. */
    cake__map_t owners;  /* This map has the consumer for the name of each pending row. */
    uint64_t last_number;
    size_t counts[TAG_BITS / 16 + 1]; /* So many rows of each table have been seen. */
    int err;
} stream_checker_t;

/* This struct is a row whose name has been split after the prefix of its table. */
typedef struct {
    cake__stream_table_t table;
    uint64_t number;
    cake_slice_t name;
    cake_slice_t suffix;
    cake_slice_t value;
} stream_row_t;

static bool split_name(stream_row_t *row)
{
    cake__reader_t reader = cake__reader(row->name.data, row->name.len);
    const unsigned first = cake__get_u8(&reader);
    row->table = (cake__stream_table_t)(first & TAG_BITS);
    for (unsigned len = first & ~TAG_BITS; len > 0 && row->table != CAKE__STREAM_ENTRIES; len--)
        row->number = row->number << 8 | cake__get_u8(&reader);
    const cake__stream_name_t prefix = cake__stream_prefix(row->table, row->number);
    if (!cake__slice_has_prefix(row->name, cake__slice(prefix.bytes, prefix.len)))
        return false;
    row->suffix = cake__slice((const char *)row->name.data + prefix.len, row->name.len - prefix.len);
    return true;
}

static bool ends_with_id(const stream_row_t *row)
{
    const cake__stream_id_t id = cake__stream_id_decode(row->suffix);
    const cake__stream_name_t name = cake__stream_id_name(row->table, row->number, id);
    return cake__slice_equal(row->name, cake__slice(name.bytes, name.len)) &&
           !cake__stream_id_equal(id, CAKE__STREAM_ID_MIN);
}

static bool read_numbers(const stream_row_t *row, uint64_t *numbers, size_t count)
{
    cake__reader_t reader = cake__reader(row->value.data, row->value.len);
    for (size_t i = 0; i < count; i++)
        numbers[i] = cake__get_varint(&reader);
    return cake__reader_done(&reader);
}

static bool has_valid_fields(const stream_row_t *row)
{
    cake__reader_t reader = cake__reader(row->value.data, row->value.len);
    const uint64_t count = cake__get_varint(&reader);
    for (uint64_t i = 0; i < count && reader.err == 0; i++)
        (void)cake__get_string(&reader, SIZE_MAX);
    return count > 0 && count % 2 == 0 && cake__reader_done(&reader);
}

static bool add_party(stream_checker_t *checker, uint64_t number, const stream_row_t *row)
{
    if (number == 0 || number > checker->last_number || cake__map_get_u64(&checker->parties, number) != NULL)
        return false;
    stream_party_t *party = cake__malloc(checker->alloc, sizeof *party);
    checker->err = party == NULL ? CAKE_ENOMEM : cake__map_put_u64(&checker->parties, number, party);
    if (checker->err == 0)
        *party = (stream_party_t){row->number, row->suffix};
    else
        cake__free(checker->alloc, party);
    return checker->err == 0;
}

static bool add_pending(stream_checker_t *checker, const stream_row_t *row)
{
    uint64_t numbers[3];
    if (!ends_with_id(row) || !read_numbers(row, numbers, 3))
        return false;
    stream_party_t *owner = cake__map_get_u64(&checker->parties, numbers[0]);
    return owner != NULL && owner->group_number == row->number &&
           (checker->err = cake__map_put(&checker->owners, row->name, owner)) == 0;
}

static bool is_owner(const stream_checker_t *checker, const stream_party_t *consumer, const stream_row_t *row)
{
    const cake__stream_name_t pending =
        cake__stream_id_name(CAKE__STREAM_PENDING, consumer->group_number, cake__stream_id_decode(row->suffix));
    return cake__map_get(&checker->owners, cake__slice(pending.bytes, pending.len)) == consumer;
}

static bool check_row(stream_checker_t *checker, const stream_row_t *row)
{
    const stream_party_t *party = cake__map_get_u64(&checker->parties, row->number);
    const bool is_of_group = party != NULL && party->group_number == 0, is_of_consumer = party != NULL && !is_of_group;
    uint64_t numbers[6];
    checker->counts[row->table / 16]++;
    switch (row->table) {
    case CAKE__STREAM_HEADER:
        if (row->name.len != 1 || !read_numbers(row, numbers, 6))
            return false;
        checker->last_number = numbers[5];
        return numbers[5] <= NUMBER_MAX;
    case CAKE__STREAM_GROUPS:
        return row->number == 0 && read_numbers(row, numbers, 4) && add_party(checker, numbers[0], row);
    case CAKE__STREAM_CONSUMERS:
        return is_of_group && read_numbers(row, numbers, 3) && add_party(checker, numbers[0], row);
    case CAKE__STREAM_CONSUMER_NAMES:
        return is_of_consumer && row->suffix.len == 0 && cake__slice_equal(row->value, party->name);
    case CAKE__STREAM_PENDING:
        return is_of_group && add_pending(checker, row);
    case CAKE__STREAM_OWNED:
        return is_of_consumer && row->value.len == 0 && ends_with_id(row) && is_owner(checker, party, row);
    case CAKE__STREAM_ENTRIES:
        return ends_with_id(row) && has_valid_fields(row);
    }
    return false;
}

int cake__stream_check(const cake_alloc_t *alloc, cake__reader_t effects)
{
    stream_checker_t checker = {.alloc = alloc};
    const size_t *counts = checker.counts;
    bool is_valid = true;
    cake__map_init(&checker.parties, alloc);
    cake__map_init_unordered(&checker.owners, alloc);
    for (cake__effect_t put = {0}; is_valid && cake__effect_read(&effects, &put);) {
        stream_row_t row = {.name = put.name, .value = put.value};
        is_valid = split_name(&row) && check_row(&checker, &row);
    }
    size_t cursor = 0;
    for (void *party; (party = cake__map_next(&checker.parties, &cursor)) != NULL;)
        cake__free(alloc, party);
    cake__map_free(&checker.owners);
    cake__map_free(&checker.parties);
    is_valid &= counts[CAKE__STREAM_HEADER] == 1 &&
                counts[CAKE__STREAM_CONSUMERS / 16] == counts[CAKE__STREAM_CONSUMER_NAMES / 16] &&
                counts[CAKE__STREAM_PENDING / 16] == counts[CAKE__STREAM_OWNED / 16];
    return checker.err != 0 ? checker.err : is_valid ? 0 : CAKE_EPARSE;
}
