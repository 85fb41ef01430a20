/* Tests that the fast path for scores accepts the same texts as strtod, and returns the same bits. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>

#include "base/random.h"
#include "resp/commands/args.h"

#define TEXT_MAX 22u

static void assert_like_strtod(const char *text)
{
    char *end;
    double parsed;
    const double expected = strtod(text, &end);
    const bool is_number = end != text && *end == '\0';
    if (cake__parse_double(cake__slice_str(text), &parsed) != is_number)
        fail_msg("only one of the two parsers accepts \"%s\"", text);
    if (is_number)
        assert_memory_equal(&parsed, &expected, sizeof parsed);
}

static void unusual_scores_are_parsed_like_strtod(void **state)
{
    static const char *const texts[] = {"", "-", ".", "-.", "1.", ".5", "-0", "1.2.3", "1-", "--1", "+1", "1e3", "007"};
    for (size_t i = 0; i < CAKE_COUNT_OF(texts); i++)
        assert_like_strtod(texts[i]);
    assert_like_strtod("9007199254740993");     /* This is the first integer that a double cannot represent. */
    assert_like_strtod("18446744073709551617"); /* This is 1 in 64 bits. */
}

static void random_decimals_are_rounded_like_strtod(void **state)
{
    cake__random_t random;
    cake__random_init(&random, 1);
    for (size_t trial = 0; trial < 100000; trial++) {
        char text[TEXT_MAX + 1] = "";
        const size_t len = 1 + cake__random_u64(&random) % TEXT_MAX;
        for (size_t i = 0; i < len; i++)
            text[i] = (char)('0' + cake__random_u64(&random) % 10);
        if (trial % 2 == 0)
            text[0] = '-';
        if (trial % 3 != 0)
            text[cake__random_u64(&random) % len] = '.';
        assert_like_strtod(text);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(unusual_scores_are_parsed_like_strtod),
        cmocka_unit_test(random_decimals_are_rounded_like_strtod),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
