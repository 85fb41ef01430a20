/* wire_test.h: what holds for any bytes that come from another node, for wire_test.c and the fuzzer. They are refused,
 * or what was read can be written, and is then read as the same; and of a row that was taken the next can be made. */
#ifndef CAKE_REGISTER_WIRE_TEST_H
#define CAKE_REGISTER_WIRE_TEST_H

#include "register/wire.h"

typedef enum wire_part { WIRE_HEAD, WIRE_ITEM, WIRE_ANSWER, WIRE_LETTER, WIRE_PARTS } wire_part_t;

/* Reads one, and appends it to out. False: it is refused. */
static inline bool wire_copy(wire_part_t part, cake__reader_t *reader, cake__buf_t *out)
{
    cake__register_head_t head;
    cake__register_item_t item;
    cake__letter_t letter;
    if (part == WIRE_HEAD) {
        cake__get_register_head(reader, &head);
        cake__put_register_head(out, &head);
    } else if (part == WIRE_ANSWER) {
        const cake__register_answer_t answer = cake__get_register_answer(reader);
        CAKE_ASSERT(reader->err == 0 || answer.verdict == CAKE__SAYS_NOT_NOW);
        cake__put_register_answer(out, &answer);
    } else if (part == WIRE_ITEM && cake__get_register_item(reader, &item)) {
        cake__put_register_item(out, &item);
    } else if (part == WIRE_LETTER && cake__get_letter(reader, &letter)) {
        cake__put_letter(out, &letter);
    } else {
        return false;
    }
    return reader->err == 0;
}

static inline bool wire_check_part(wire_part_t part, cake_slice_t bytes)
{
    cake__buf_t first, second;
    cake__buf_init(&first, cake__alloc_or_default(NULL));
    cake__buf_init(&second, first.alloc);
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    const bool is_taken = wire_copy(part, &reader, &first);
    if (is_taken) {
        reader = cake__reader(first.data, first.len);
        const bool is_taken_again = wire_copy(part, &reader, &second);
        CAKE_ASSERT(is_taken_again && cake__reader_done(&reader) && first.data != NULL && second.data != NULL);
        CAKE_ASSERT(cake__slice_equal(cake__buf_slice(&first), cake__buf_slice(&second)));
    }
    cake__buf_free(&first);
    cake__buf_free(&second);
    return is_taken;
}

/* An item with a row, and then letters with the changes of a round. Returns how many of these left a trace. */
static inline size_t wire_check_round(cake_slice_t bytes)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    cake__paxos_making_t making = {.ballot = {1, 1}, .is_base_chosen = true, .wall_ms = 1000};
    cake__register_item_t item;
    cake__letter_t letters[CAKE__ROUND_CHANGES_MAX];
    cake__paxos_change_t *changes[CAKE__ROUND_CHANGES_MAX];
    size_t count = 0, noted = 0;
    if (!cake__get_register_item(&reader, &item) || !cake__paxos_row_read(item.row, &making.base))
        return 0;
    uint64_t greatest = making.base.top;
    for (; count < CAKE__ROUND_CHANGES_MAX && cake__get_letter(&reader, &letters[count]); count++) {
        changes[count] = &letters[count].change;
        greatest = cake__max_u64(greatest, changes[count]->since);
    }
    cake__buf_t out;
    cake__paxos_row_t made;
    cake__buf_init(&out, cake__alloc_or_default(NULL));
    cake__paxos_row_make(&making, changes, count, &out);
    const bool is_read = cake__paxos_row_read(cake__buf_slice(&out), &made);
    CAKE_ASSERT(is_read || greatest + count >= 2 * CAKE__PAXOS_CLOCK);
    for (size_t i = 0; i < count; i++)
        noted += changes[i]->is_noted;
    CAKE_ASSERT(made.top >= making.base.top + noted);
    CAKE_ASSERT(noted > 0 || (made.version == making.base.version && cake__slice_equal(made.value, making.base.value)));
    cake__buf_free(&out);
    return noted;
}

#endif
