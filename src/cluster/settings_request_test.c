/* Tests the decoders of settings_request.h with seeded random bytes. */
#include "cluster/settings_request_test.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#define TRIES 20000u

/* Zero bytes separate the fields, so each try draws how frequent they are. */
static void any_bytes_are_refused_or_decoded_without_loss(void **state)
{
    uint8_t bytes[REQUEST_TEXT + 4];
    unsigned seed = 1, decoded = 0, malformed = 0;
    for (unsigned i = 0; i < TRIES; i++) {
        const size_t len = (size_t)rand_r(&seed) % (sizeof bytes + 1);
        const int rarity = 1 + rand_r(&seed) % 40;
        for (size_t k = 0; k < len; k++)
            bytes[k] = rand_r(&seed) % rarity == 0 ? 0 : (uint8_t)rand_r(&seed);
        const int err = check_request(cake__slice(bytes, len));
        check_reply(cake__slice(bytes, len));
        decoded += err == 0;
        malformed += err == CAKE_EPARSE;
    }
    assert_true(decoded > TRIES / 10 && malformed > TRIES / 10);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(any_bytes_are_refused_or_decoded_without_loss)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
