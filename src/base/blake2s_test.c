#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <cmocka.h>

#include "base/blake2s.h"

#define LENGTHS 300u

static void assert_digest(cake_slice_t input, const char *expected)
{
    uint8_t digest[CAKE__BLAKE2S_BYTES];
    cake__blake2s(input, digest);
    assert_memory_equal(digest, expected, sizeof digest);
}

static void the_example_of_the_rfc_has_its_digest(void **state)
{
    assert_digest(cake__slice_str("abc"), "\x50\x8c\x5e\x8c\x32\x7c\x14\xe2\xe1\xa7\x2b\xa3\x4e\xeb\x45\x2f"
                                          "\x37\x45\x8b\x20\x9e\xd6\x3a\x29\x4d\x99\x9b\x4c\x86\x67\x59\x82");
}

/* Python's hashlib.blake2s has computed the expected digest of all digests. */
static void every_length_up_to_several_blocks_has_its_digest(void **state)
{
    uint8_t input[LENGTHS], digests[LENGTHS][CAKE__BLAKE2S_BYTES];
    for (size_t len = 0; len < LENGTHS; len++) {
        input[len] = (uint8_t)(len * 7 + 1);
        cake__blake2s(cake__slice(len == 0 ? NULL : input, len), digests[len]);
    }
    assert_digest(cake__slice(digests, sizeof digests),
                  "\x4e\x28\x91\xac\x17\x2d\x3d\xff\xdb\xf4\x95\x28\x8d\xdf\xa6\x45"
                  "\x77\x8b\x98\xd9\x13\x86\xc2\xb6\xdd\x77\xf2\xd5\xfc\x0a\xa5\x32");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_example_of_the_rfc_has_its_digest),
        cmocka_unit_test(every_length_up_to_several_blocks_has_its_digest),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
