/* Tests that RESTORE accepts only the rows that the stream commands would write. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "resp/commands/stream.h"

#define ROW(row_name, row_value)                                                                                       \
    {                                                                                                                  \
        CAKE__EFFECT_PUT, .name = {row_name, sizeof row_name - 1}, .value = {row_value, sizeof row_value - 1},         \
                          .kind = CAKE__KEY_STREAM                                                                     \
    }

/* Consumer 2 of group 1 has the pending entry 5-0. */
static const cake__effect_t rows[] = {
    ROW("\x00", "\0\0\0\0\0\2"),       ROW("\x10g", "\1\5\0\2"),    ROW("\x21\1c", "\2\7\7"),      ROW("\x31\2", "c"),
    ROW("\x41\1\xf1\5\xf0", "\2\7\1"), ROW("\x51\2\xf1\5\xf0", ""), ROW("\xf1\5\xf0", "\2\1f\1v"),
};

/* Checks the rows with one of them replaced, or left out if the replacement is NULL. */
static int check_with(size_t index, const cake__effect_t *replacement)
{
    cake__effect_writer_t writer = {.bytes.alloc = &cake__libc_alloc};
    for (size_t i = 0; i < CAKE_COUNT_OF(rows); i++) {
        if (i != index || replacement != NULL)
            cake__effect_write(&writer, i == index ? replacement : &rows[i]);
    }
    const int err = cake__stream_check(&cake__libc_alloc, cake__reader(writer.bytes.data, writer.bytes.len));
    cake__buf_free(&writer.bytes);
    return err;
}

static void only_an_entry_may_be_missing(void **state)
{
    assert_int_equal(check_with(0, &rows[0]), 0);
    for (size_t i = 0; i < CAKE_COUNT_OF(rows); i++)
        assert_int_equal(check_with(i, NULL), i + 1 == CAKE_COUNT_OF(rows) ? 0 : CAKE_EPARSE);
}

static void a_forged_row_is_rejected(void **state)
{
    static const cake__effect_t forged[] = {
        ROW("\x00", "\0\0\0\0\0\1"),       /* The next group would get the number of the consumer. */
        ROW("\x10g", "\1\5\0"),            /* A number is missing. */
        ROW("\x21\1c", "\1\7\7"),          /* The consumer has the number of its group. */
        ROW("\x31\2", "other"),            /* The name differs from that in the consumer's row. */
        ROW("\x41\1\xf1\5\xf0", "\3\7\1"), /* The owner does not exist. */
        ROW("\x51\2\xf1\6\xf0", ""),       /* The entry is not pending. */
        ROW("\xf1\5\xf0", "\4\1f\1v"),     /* The reply would announce more fields than it has. */
    };
    for (size_t i = 0; i < CAKE_COUNT_OF(forged); i++)
        assert_int_equal(check_with(i, &forged[i]), CAKE_EPARSE);
    assert_int_equal(check_with(6, &(cake__effect_t)ROW("\xf2\0\5\xf0", "\2\1f\1v")), CAKE_EPARSE);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_an_entry_may_be_missing),
        cmocka_unit_test(a_forged_row_is_rejected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
