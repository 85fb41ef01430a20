/* Tests that a sealed ring opens with either of its passwords, and with nothing else. */
#include "server/options/passwords.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static password_ring_t ring_of(const char *password)
{
    password_ring_t ring = {1};
    assert_true(credential_derive(password, &ring.credentials[0]));
    return ring;
}

static void only_its_passwords_open_a_ring(void **state)
{
    password_ring_t previous = ring_of("previous"), next = ring_of("next"), stranger = ring_of("stranger");
    const password_ring_t both = {2, 0, {previous.credentials[0], next.credentials[0]}}, unchanged = stranger;
    text_t sealed = TEXT_INIT(0);
    assert_true(ring_seal(&both, &sealed));
    assert_true(ring_follow(&previous, sealed.data) && ring_follow(&next, sealed.data));
    assert_memory_equal(&previous, &both, sizeof both);
    assert_memory_equal(&next, &both, sizeof both);
    assert_false(ring_follow(&stranger, sealed.data));
    assert_memory_equal(&stranger, &unchanged, sizeof stranger);
    text_free(&sealed);
}

static void a_damaged_seal_changes_nothing(void **state)
{
    const password_ring_t original = ring_of("password");
    password_ring_t ring = original;
    text_t sealed = TEXT_INIT(0);
    assert_true(ring_seal(&ring, &sealed));
    for (size_t i = 0; i + 4 < sealed.len; i++) {
        const char kept = sealed.data[i];
        sealed.data[i] = kept == 'A' ? 'B' : 'A';
        assert_false(ring_follow(&ring, sealed.data));
        sealed.data[i] = '\0';
        assert_false(ring_follow(&ring, sealed.data));
        sealed.data[i] = kept;
    }
    assert_memory_equal(&ring, &original, sizeof ring);
    text_free(&sealed);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_its_passwords_open_a_ring),
        cmocka_unit_test(a_damaged_seal_changes_nothing),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
