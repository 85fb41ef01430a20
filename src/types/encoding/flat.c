#include "types/encoding/flat.h"

#include "base/bytes.h"
#include "base/number.h"

#define HEADER_BYTES  sizeof(uint16_t)
#define LENGTHS_BYTES 2u
#define COUNT_MASK    0x1fffu
#define HAS_DIGITS    0x2000u /* The collection is a list. */
#define HAS_SCORES    0x4000u
#define HAS_INTEGERS  0x8000u /* The set has only ever held integers. */

#define TEXT_MAX       64u   /* A name or a value usually has at most this many bytes. */
#define SHORT_BYTES    2048u /* A collection of at most this size may have texts of UINT8_MAX bytes. */
#define COUNT_MAX      128u
#define HASH_COUNT_MAX 512u /* This limit also applies to a set of integers. */

_Static_assert(HEADER_BYTES + LENGTHS_BYTES >= sizeof(uint32_t), "find_entry may read four bytes before a name");

static unsigned header_of(const uint8_t *flat)
{
    return (unsigned)cake__load_le(flat, HEADER_BYTES);
}

static size_t entry_bytes(const uint8_t *entry)
{
    return LENGTHS_BYTES + entry[0] + entry[1];
}

static uint64_t score_of(unsigned header, const uint8_t *entry)
{
    return header & HAS_SCORES ? cake__load_be(entry + LENGTHS_BYTES + entry[0], sizeof(uint64_t)) : 0;
}

/* ---- Names of list items ----------------------------------------------------------------------------------------- */

/* A digit is the middle one plus its distance, so the last bytes of the two are the same. Returns an empty name for a
 * name that would be taken for a shortened digit. */
static cake_slice_t shorten_name(unsigned header, cake_slice_t name)
{
    if ((header & HAS_DIGITS) == 0 || name.len > CAKE__DIGIT_BYTES)
        return name;
    if (name.len < CAKE__DIGIT_BYTES)
        return cake__slice("", 0);
    const int64_t distance = (int64_t)(cake__load_be(name.data, CAKE__DIGIT_BYTES) - CAKE__MIDDLE_DIGIT);
    const size_t skipped = (size_t)__builtin_clrsbll(distance) / 8;
    return cake__slice((const uint8_t *)name.data + skipped, CAKE__DIGIT_BYTES - skipped);
}

static cake_slice_t name_of(unsigned header, const uint8_t *entry, uint8_t *digit)
{
    const uint8_t *name = entry + LENGTHS_BYTES;
    if ((header & HAS_DIGITS) == 0 || entry[0] >= CAKE__DIGIT_BYTES)
        return cake__slice(name, entry[0]);
    const uint64_t sign = UINT64_C(1) << (8 * entry[0] - 1);
    if (digit != NULL)
        cake__store_be(digit, CAKE__MIDDLE_DIGIT + (cake__load_be(name, entry[0]) ^ sign) - sign, CAKE__DIGIT_BYTES);
    return cake__slice(digit, CAKE__DIGIT_BYTES);
}

/* ---- Reading ----------------------------------------------------------------------------------------------------- */

cake__order_t cake__flat_view(cake_slice_t flat)
{
    return (cake__order_t){.count = header_of(flat.data) & COUNT_MASK, .flat = flat.data};
}

size_t cake__flat_seek(const uint8_t *flat, size_t rank)
{
    size_t at = HEADER_BYTES;
    for (; rank > 0; rank--)
        at += entry_bytes(flat + at);
    return at;
}

size_t cake__flat_read(const uint8_t *flat, size_t at, uint8_t *digit, cake__scored_t *out)
{
    const uint8_t *entry = flat + at, *value = entry + LENGTHS_BYTES + entry[0];
    const unsigned header = header_of(flat);
    *out = (cake__scored_t){score_of(header, entry), name_of(header, entry, digit), cake__slice(value, entry[1])};
    return at + entry_bytes(entry);
}

/* Returns the offset of the entry, or 0. Names often share their beginning, so their last four bytes are compared
 * first. The mask removes the bytes that precede a shorter name, which are still part of the collection. */
static size_t find_entry(const uint8_t *flat, cake_slice_t name)
{
    const uint8_t *entry = flat + HEADER_BYTES, *text = name.data;
    uint32_t tail = 0, mask = 0;
    if (name.len >= sizeof tail) {
        tail = (uint32_t)cake__load_le(text + name.len - sizeof tail, sizeof tail);
        mask = UINT32_MAX;
    }
    for (size_t i = 0; name.len < sizeof tail && i < name.len; i++) {
        tail = tail >> 8 | (uint32_t)text[i] << 24;
        mask = mask >> 8 | UINT32_C(0xff) << 24;
    }
    for (size_t left = header_of(flat) & COUNT_MASK; left > 0; left--, entry += entry_bytes(entry)) {
        const uint8_t *own = entry + LENGTHS_BYTES;
        if (entry[0] == name.len && (cake__load_le(own + name.len - sizeof tail, sizeof tail) & mask) == tail &&
            (name.len <= sizeof tail || memcmp(own, text, name.len) == 0))
            return (size_t)(entry - flat);
    }
    return 0;
}

/* Works like find_entry, and also reads the entry. */
static size_t find_member(const uint8_t *flat, cake_slice_t name, cake__scored_t *out)
{
    const size_t at = find_entry(flat, shorten_name(header_of(flat), name));
    if (at != 0) {
        (void)cake__flat_read(flat, at, NULL, out);
        out->name = out->name.data != NULL ? out->name : name;
    }
    return at;
}

bool cake__flat_find(const uint8_t *flat, cake_slice_t name, cake__scored_t *out)
{
    return find_member(flat, name, out) != 0;
}

/* Both names are integers without leading zeros. */
static bool is_smaller_integer(cake_slice_t left, cake_slice_t right)
{
    const bool is_negative = *(const char *)left.data == '-';
    if (is_negative != (*(const char *)right.data == '-'))
        return is_negative;
    const int order = left.len != right.len ? (left.len < right.len ? -1 : 1) : memcmp(left.data, right.data, left.len);
    return is_negative ? order > 0 : order < 0;
}

/* Returns the offset of the first entry that does not come before the score and the name, and stores its rank. */
static size_t find_place(const uint8_t *flat, uint64_t score, cake_slice_t name, size_t *rank)
{
    const unsigned header = header_of(flat);
    const uint8_t *entry = flat + HEADER_BYTES;
    size_t left = header & COUNT_MASK;
    for (; left > 0; left--, entry += entry_bytes(entry)) {
        const uint64_t own_score = score_of(header, entry);
        uint8_t digit[CAKE__DIGIT_BYTES];
        const cake_slice_t own_name = name_of(header, entry, digit);
        if (header & HAS_INTEGERS ? !is_smaller_integer(own_name, name)
            : own_score != score  ? own_score > score
                                  : cake__slice_compare(own_name, name) >= 0)
            break;
    }
    *rank = (header & COUNT_MASK) - left;
    return (size_t)(entry - flat);
}

size_t cake__flat_place(const uint8_t *flat, uint64_t score, cake_slice_t name)
{
    size_t rank;
    (void)find_place(flat, score, name, &rank);
    return rank;
}

/* ---- Editing ----------------------------------------------------------------------------------------------------- */

static cake__flat_edit_t cut_entries(cake_slice_t flat, size_t from, size_t to, size_t count)
{
    return (cake__flat_edit_t){flat,
                               from,
                               to - from,
                               .added_at = from,
                               .header = (uint16_t)(header_of(flat.data) - count),
                               .len = flat.len - (to - from)};
}

cake__flat_edit_t cake__flat_trim(cake_slice_t flat, size_t first, size_t count)
{
    return cut_entries(flat, cake__flat_seek(flat.data, first), cake__flat_seek(flat.data, first + count), count);
}

bool cake__flat_remove(cake_slice_t flat, cake_slice_t name, cake__scored_t *old, cake__flat_edit_t *out)
{
    const size_t at = find_member(flat.data, name, old);
    if (at != 0)
        *out = cut_entries(flat, at, at + entry_bytes((const uint8_t *)flat.data + at), 1);
    return at != 0;
}

bool cake__flat_put(cake_slice_t flat, cake__key_kind_t kind, const cake__scored_t *member, cake__scored_t *old,
                    cake__flat_edit_t *out)
{
    static const uint8_t empty[CAKE__KEY_KINDS][HEADER_BYTES] = {[CAKE__KEY_SET] = {0, HAS_INTEGERS >> 8},
                                                                 [CAKE__KEY_SORTED] = {0, HAS_SCORES >> 8},
                                                                 [CAKE__KEY_LIST] = {0, HAS_DIGITS >> 8}};
    const uint64_t text_len = cake__max_u64(member->name.len, member->value.len);
    size_t rank;
    if (kind == CAKE__KEY_STREAM || text_len > UINT8_MAX || member->expires_ms != 0 ||
        (kind == CAKE__KEY_LIST && member->name.len < CAKE__DIGIT_BYTES))
        return false;
    if (flat.len == 0)
        flat = cake__slice(empty[kind], HEADER_BYTES);
    *old = (cake__scored_t){0};
    if (!cake__flat_remove(flat, member->name, old, out))
        *out = cut_entries(flat, flat.len, flat.len, 0);
    if ((out->header & HAS_INTEGERS) != 0 && !cake__number_of(member->name, &(int64_t){0}))
        out->header &= (uint16_t)~HAS_INTEGERS;
    if (kind == CAKE__KEY_SORTED)
        out->added_at = find_place(flat.data, cake__load_be(member->value.data, sizeof(uint64_t)), member->name, &rank);
    else if (kind == CAKE__KEY_LIST || (out->header & HAS_INTEGERS) != 0)
        out->added_at = find_place(flat.data, 0, member->name, &rank);
    out->added = member;
    out->header++;
    out->name_len = shorten_name(out->header, member->name).len;
    out->len += LENGTHS_BYTES + out->name_len + member->value.len;
    const size_t count_max = kind == CAKE__KEY_HASH || (out->header & HAS_INTEGERS) != 0 ? HASH_COUNT_MAX : COUNT_MAX;
    return (out->header & COUNT_MASK) <= count_max &&
           out->len <= (text_len <= TEXT_MAX ? CAKE__FLAT_BYTES_MAX : SHORT_BYTES);
}

static uint8_t *append_bytes(uint8_t *out, const void *data, size_t len)
{
    if (len > 0)
        memcpy(out, data, len);
    return out + len;
}

/* Copies a range of the source, which lies around the cut or beside it, without the cut. */
static uint8_t *append_kept(uint8_t *out, const cake__flat_edit_t *edit, size_t from, size_t to)
{
    const uint8_t *source = edit->source.data;
    if (from <= edit->cut_at && edit->cut_at < to) {
        out = append_bytes(out, source + from, edit->cut_at - from);
        from = edit->cut_at + edit->cut_len;
    }
    return append_bytes(out, source + from, to - from);
}

void cake__flat_write(const cake__flat_edit_t *edit, uint8_t *out)
{
    cake__store_le(out, edit->header, HEADER_BYTES);
    out = append_kept(out + HEADER_BYTES, edit, HEADER_BYTES, edit->added_at);
    if (edit->added != NULL) {
        const cake_slice_t name = edit->added->name;
        *out++ = (uint8_t)edit->name_len;
        *out++ = (uint8_t)edit->added->value.len;
        if (name.len > 0)
            out = append_bytes(out, (const uint8_t *)name.data + (name.len - edit->name_len), edit->name_len);
        out = append_bytes(out, edit->added->value.data, edit->added->value.len);
    }
    (void)append_kept(out, edit, edit->added_at, edit->source.len);
}
