/* Random heads, items, answers, letters and rows: whole, cut short, and with bytes that were changed. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/random.h"
#include "register/wire_test.h"

#define TRIES (2000u / CAKE_TEST_PART)

static cake__random_t dice;

static unsigned below(uint64_t bound)
{
    return (unsigned)cake__random_below(&dice, bound);
}

static uint64_t draw_number(void)
{
    const uint64_t bits = cake__random_u64(&dice);
    return bits >> (2 + below(62));
}

static cake__paxos_change_t draw_change(void)
{
    static const char *const values[] = {"", "7", "-0", "007", "text", "9223372036854775807", "-9223372036854775808"};
    cake__paxos_change_t change = {.verb = below(CAKE__PAXOS_VERBS)};
    change.condition = below(CAKE__PAXOS_CONDITIONS);
    change.twins = below(CAKE__TWINS_KINDS);
    change.value = cake__slice_str(values[below(CAKE_COUNT_OF(values))]);
    change.number = (int64_t)cake__random_u64(&dice);
    change.ttl_ms = below(3);
    change.keeps_lease = below(2) == 0;
    change.since = draw_number();
    cake__store_le(change.id, draw_number(), 8);
    return change;
}

static void put_item(cake__buf_t *out, cake__item_kind_t kind)
{
    cake__paxos_change_t drawn[] = {draw_change(), draw_change()}, *changes[] = {&drawn[0], &drawn[1]};
    const cake__paxos_making_t making = {.base.is_deleted = true, .ballot = {1 + draw_number(), 1}};
    cake__buf_t row;
    cake__buf_init(&row, out->alloc);
    if (kind == CAKE__ITEM_ACCEPT || kind == CAKE__ITEM_COPY)
        cake__paxos_row_make(&making, changes, 2, &row);
    cake__put_register_item(
        out, &(cake__register_item_t){kind, cake__slice("a\0b", 3), {draw_number(), 2}, cake__buf_slice(&row)});
    cake__buf_free(&row);
}

static void put_head(cake__buf_t *out)
{
    const cake__voter_entry_t voter_entries[] = {{1, 11, 1}, {2, 12, 1}, {3, 13, 1}};
    const cake__configuration_t first = {.set = 9, .epoch = 1, .old = 1, .count = 1, .voters = {voter_entries[0]}};
    cake__register_head_t head = {1, 2, {3, 4, 5}, 6, {7, 8, 9}, 10, draw_number(), true, {0}};
    if (below(4) != 0)
        head.configuration = cake__configuration_joint(&first, voter_entries, 1 + below(3));
    cake__put_register_head(out, &head);
}

static void put_part(cake__buf_t *out, wire_part_t part)
{
    if (part == WIRE_HEAD) {
        put_head(out);
    } else if (part == WIRE_ITEM) {
        put_item(out, below(CAKE__ITEM_KINDS));
    } else if (part == WIRE_ANSWER) {
        cake__put_register_answer(out, &(cake__register_answer_t){CAKE__SAYS_YES, draw_number(), 5, {"row", 3}});
    } else {
        cake__letter_t letter = {.ticket = 1, .name = {"a\0b", 3}, .timeout_ms = 5, .change = draw_change()};
        letter.is_result = below(4) == 0;
        letter.change.outcome = (cake__paxos_outcome_t){CAKE_ECONFLICT, draw_number(), -3};
        cake__put_letter(out, &letter);
    }
}

static void damage(cake__buf_t *bytes)
{
    const unsigned at = below(bytes->len);
    bytes->data[at] = (uint8_t)(below(2) == 0 ? below(256) : 255 * below(2));
}

static void what_is_written_is_read_and_no_part_of_it(void **state)
{
    cake__buf_t bytes, again;
    cake__buf_init(&bytes, cake__alloc_or_default(NULL));
    cake__buf_init(&again, bytes.alloc);
    for (unsigned i = 0; i < TRIES; i++) {
        const wire_part_t part = i % WIRE_PARTS;
        cake__buf_clear(&bytes);
        cake__buf_clear(&again);
        put_part(&bytes, part);
        cake__reader_t reader = cake__reader(bytes.data, bytes.len);
        assert_true(wire_copy(part, &reader, &again));
        assert_int_equal(again.len, bytes.len);
        assert_memory_equal(again.data, bytes.data, bytes.len);
        for (size_t len = 0; len < bytes.len; len++)
            assert_false(wire_check_part(part, cake__slice(bytes.data, len)));
        for (unsigned n = 0; n < 10; n++) {
            damage(&bytes);
            (void)wire_check_part(part, cake__buf_slice(&bytes));
        }
    }
    cake__buf_free(&bytes);
    cake__buf_free(&again);
}

static void any_row_that_is_taken_can_be_changed(void **state)
{
    size_t noted = 0;
    cake__buf_t bytes;
    cake__buf_init(&bytes, cake__alloc_or_default(NULL));
    for (unsigned i = 0; i < TRIES; i++) {
        cake__buf_clear(&bytes);
        put_item(&bytes, CAKE__ITEM_ACCEPT);
        for (unsigned n = below(8); n > 0; n--)
            put_part(&bytes, WIRE_LETTER);
        for (unsigned n = 0; n < 10; n++) {
            noted += wire_check_round(cake__buf_slice(&bytes));
            damage(&bytes);
        }
    }
    assert_true(noted > TRIES);
    cake__buf_free(&bytes);
}

/* The count of a history is one byte. Young ids that callers have given fill it, and each is found or in doubt. */
static void a_full_history_makes_no_change_twice(void **state)
{
    cake__paxos_change_t round[CAKE__ROUND_CHANGES_MAX], *changes[CAKE__ROUND_CHANGES_MAX];
    cake__paxos_making_t making = {.base.is_deleted = true, .ballot = {1, 1}};
    cake__buf_t rows[2];
    unsigned found = 0;
    cake__buf_init(&rows[0], cake__alloc_or_default(NULL));
    cake__buf_init(&rows[1], rows[0].alloc);
    for (unsigned turn = 0; turn < 12; turn++) {
        const unsigned first = turn % 6 * CAKE__ROUND_CHANGES_MAX;
        for (unsigned i = 0; i < CAKE__ROUND_CHANGES_MAX; i++) {
            round[i] = (cake__paxos_change_t){
                .verb = CAKE__PAXOS_ADD, .number = 1, .since = first + i, .twins = CAKE__TWINS_GIVEN};
            cake__store_le(round[i].id, first + i, 8);
            changes[i] = &round[i];
        }
        cake__buf_clear(&rows[turn % 2]);
        cake__paxos_row_make(&making, changes, CAKE__ROUND_CHANGES_MAX, &rows[turn % 2]);
        assert_true(cake__paxos_row_read(cake__buf_slice(&rows[turn % 2]), &making.base));
        for (unsigned i = 0; i < CAKE__ROUND_CHANGES_MAX; i++) {
            if (turn >= 6 && round[i].outcome.err == CAKE_EUNCERTAIN)
                continue;
            assert_int_equal(round[i].outcome.number, first + i + 1);
            found += turn >= 6;
        }
    }
    assert_int_equal(found, CAKE__HISTORY_MAX);
    assert_true(cake__slice_equal(making.base.value, cake__slice_str("384")));
    cake__buf_free(&rows[0]);
    cake__buf_free(&rows[1]);
}

static void changes_without_ids_put_no_given_one_in_doubt(void **state)
{
    cake__paxos_making_t making = {.base.is_deleted = true, .ballot = {1, 1}};
    cake__buf_t rows[2];
    cake__buf_init(&rows[0], cake__alloc_or_default(NULL));
    cake__buf_init(&rows[1], rows[0].alloc);
    for (uint8_t i = 1; i <= 20; i++) {
        cake__paxos_change_t change = {.verb = CAKE__PAXOS_ADD, .number = 1, .id = {i}}, *changes[] = {&change};
        change.twins = i == 20 ? CAKE__TWINS_GIVEN : CAKE__TWINS_NONE;
        cake__buf_clear(&rows[i % 2]);
        cake__paxos_row_make(&making, changes, 1, &rows[i % 2]);
        assert_true(cake__paxos_row_read(cake__buf_slice(&rows[i % 2]), &making.base));
        assert_int_equal(change.outcome.number, i);
    }
    cake__buf_free(&rows[0]);
    cake__buf_free(&rows[1]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(what_is_written_is_read_and_no_part_of_it),
                                       cmocka_unit_test(any_row_that_is_taken_can_be_changed),
                                       cmocka_unit_test(a_full_history_makes_no_change_twice),
                                       cmocka_unit_test(changes_without_ids_put_no_given_one_in_doubt)};
    cake__random_init(&dice, 1);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
