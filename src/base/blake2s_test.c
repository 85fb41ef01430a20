#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/blake2s.h"

static void the_example_of_rfc_7693_matches(void **state)
{
    (void)state;
    static const char expected[] = "\x50\x8c\x5e\x8c\x32\x7c\x14\xe2\xe1\xa7\x2b\xa3\x4e\xeb\x45\x2f"
                                   "\x37\x45\x8b\x20\x9e\xd6\x3a\x29\x4d\x99\x9b\x4c\x86\x67\x59\x82";
    uint8_t digest[CAKE__BLAKE2S_BYTES];
    cake__blake2s(cake__slice_str("abc"), digest);
    assert_memory_equal(digest, expected, sizeof digest);
}

/* The expected digest was computed in the same way with Python's hashlib. */
static void messages_of_every_length_match_another_implementation(void **state)
{
    (void)state;
    static const char expected[] = "\x5b\xb8\xf7\xa6\x41\x1e\x01\x42\x65\x06\x0e\x32\xf7\xa2\xe6\x27"
                                   "\x57\xbd\x1a\x69\x65\x91\xac\xdc\x99\x1c\x7e\x29\x49\x17\xbd\x5d";
    uint8_t message[600], chain[2 * CAKE__BLAKE2S_BYTES] = {0};
    for (size_t i = 0; i < sizeof message; i++)
        message[i] = (uint8_t)(i * 7 + 1);
    for (size_t len = 0; len <= sizeof message; len++) {
        cake__blake2s(cake__slice(message, len), chain + CAKE__BLAKE2S_BYTES);
        cake__blake2s(cake__slice(chain, sizeof chain), chain);
    }
    assert_memory_equal(chain, expected, CAKE__BLAKE2S_BYTES);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_example_of_rfc_7693_matches),
        cmocka_unit_test(messages_of_every_length_match_another_implementation),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
