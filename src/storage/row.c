#include "storage/row.h"

#define BASE_PROBES 8u

_Static_assert(CAKE_KEY_MAX < 512, "key_len has nine bits");

/* Returns false if the base is new and the entries near its home are in use. */
static bool find_dot_base(cake__dot_bases_t *bases, cake_dot_t dot, uint8_t *number)
{
    const cake_dot_t wanted = {dot.actor, (dot.seq & ~(uint64_t)UINT32_MAX) + 1};
    const uint64_t home = cake__mix64(wanted.actor ^ wanted.seq);
    for (unsigned probe = 0; probe < BASE_PROBES; probe++) {
        *number = (uint8_t)((home + probe) % CAKE__DOT_BASES);
        if (bases->all[*number].seq == 0)
            bases->all[*number] = wanted;
        if (cake__dot_equal(bases->all[*number], wanted))
            return true;
    }
    return false;
}

cake__row_layout_t cake__row_layout(cake__dot_bases_t *bases, const cake_write_t *write)
{
    cake__row_layout_t layout = {.value_len = write->kind == CAKE_WRITE_TOMBSTONE ? 0 : write->value.len,
                                 .has_id = !cake_id_holds_key(&write->id)};
    layout.is_wide = layout.value_len > UINT16_MAX ||
                     (layout.has_id && write->id.bytes[CAKE__ROW_ID_BYTES] != CAKE__ROW_ID_LAST) ||
                     !find_dot_base(bases, write->dot, &layout.dot_base);
    const size_t size = offsetof(cake__memory_row_t, bytes) + write->key.len +
                        (layout.has_id ? CAKE__ROW_ID_BYTES : 0) +
                        (layout.is_wide ? sizeof(cake__row_wide_part_t) : 0) + layout.value_len;
    layout.size = size < sizeof(cake__memory_row_t) ? sizeof(cake__memory_row_t) : size;
    return layout;
}

void cake__row_fill(cake__memory_row_t *row, const cake__row_layout_t *layout, const cake_write_t *write)
{
    *row = (cake__memory_row_t){.hlc = write->hlc,
                                .seq_low = (uint32_t)write->dot.seq,
                                .value_len = (uint16_t)layout->value_len,
                                .key_len = write->key.len & 511,
                                .has_id = layout->has_id,
                                .is_wide = layout->is_wide,
                                .is_tombstone = write->kind == CAKE_WRITE_TOMBSTONE,
                                .expires = (write->dot.seq & CAKE__SEQ_EXPIRES) != 0,
                                .dot_base = layout->dot_base};
    uint8_t *to = row->bytes;
    memcpy(to, write->key.data, write->key.len);
    to += write->key.len;
    if (layout->has_id) {
        memcpy(to, write->id.bytes, CAKE__ROW_ID_BYTES);
        to += CAKE__ROW_ID_BYTES;
    }
    if (layout->is_wide) {
        const cake__row_wide_part_t wide = {write->id.bytes[CAKE__ROW_ID_BYTES], write->dot.actor, write->dot.seq,
                                            (uint32_t)layout->value_len};
        memcpy(to, &wide, sizeof wide);
        to += sizeof wide;
    }
    if (layout->value_len > 0)
        memcpy(to, write->value.data, layout->value_len);
}
