#include "resp/modes/consistent/leader/claims.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "base/bytes.h"

enum { CLAIMANTS = 12, KEYS = 4 };

/* A claimant's number is its rank by age. Three claimants share each millisecond. */
static cake__claimant_t claimant_of(unsigned rank)
{
    return (cake__claimant_t){.ticket = 100 - rank / 3 * 10 + rank % 3, .begun_ms = rank / 3};
}

typedef struct {
    bool is_open[CLAIMANTS];
    bool has_key[CLAIMANTS][KEYS][2];
} expected_t;

static void check_key(const cake__claims_t *claims, const expected_t *expected, unsigned key)
{
    bool has_claim = false, has_pin = false, is_preceded = false;
    for (unsigned rank = 0; rank < CLAIMANTS; rank++) {
        const cake__claimant_t claimant = claimant_of(rank);
        assert_false(cake__claims_hold_key(claims, &claimant, key, CAKE__YIELDS_TO_NONE));
        assert_int_equal(cake__claims_hold_key(claims, &claimant, key, CAKE__YIELDS_TO_PINS), has_pin);
        assert_int_equal(cake__claims_hold_key(claims, &claimant, key, CAKE__YIELDS_TO_ALL), has_pin || has_claim);
        assert_int_equal(cake__claims_precede(claims, &claimant), is_preceded);
        has_claim |= expected->has_key[rank][key][0];
        has_pin |= expected->has_key[rank][key][1];
        is_preceded |= expected->is_open[rank];
    }
}

static void a_claimant_yields_exactly_to_the_older_claims(void **state)
{
    cake__claims_t claims;
    expected_t expected = {0};
    cake__claims_init(&claims, &cake__libc_alloc);
    for (uint64_t step = 0; step < 5000; step++) {
        const uint64_t draw = cake__mix64(step + 1);
        const unsigned rank = (unsigned)(draw % CLAIMANTS), key = (unsigned)(draw >> 16) % KEYS;
        const bool pins = (draw >> 24 & 1) != 0;
        const cake__claimant_t claimant = claimant_of(rank);
        expected.is_open[rank] = (draw >> 32) % 3 != 0;
        if (expected.is_open[rank]) {
            cake__claims_add_key(&claims, cake__claims_open(&claims, &claimant, 1), key, pins);
            expected.has_key[rank][key][pins] = true;
        } else {
            cake__claims_end(&claims, claimant.ticket);
            memset(expected.has_key[rank], 0, sizeof expected.has_key[rank]);
        }
        size_t count = 0;
        for (unsigned i = 0; i < KEYS * CLAIMANTS; i++)
            count += (size_t)expected.has_key[i / KEYS][i % KEYS][0] + expected.has_key[i / KEYS][i % KEYS][1];
        assert_int_equal(claims.key_count, count);
        for (unsigned i = 0; i < KEYS; i++)
            check_key(&claims, &expected, i);
    }
    cake__claims_clear(&claims);
}

static void a_claim_expires_unless_it_is_renewed(void **state)
{
    const cake__claimant_t first = claimant_of(0), second = claimant_of(1);
    cake__claims_t claims;
    cake__claims_init(&claims, &cake__libc_alloc);
    assert_non_null(cake__claims_open(&claims, &first, 10));
    assert_non_null(cake__claims_open(&claims, &second, 10));
    assert_non_null(cake__claims_open(&claims, &second, 20));
    cake__claims_expire(&claims, 10);
    assert_null(cake__claims_find(&claims, first.ticket));
    assert_non_null(cake__claims_find(&claims, second.ticket));
    assert_true(claims.has_changed);
    cake__claims_expire(&claims, 20);
    assert_null(cake__claims_find(&claims, second.ticket));
    cake__claims_clear(&claims);
}

static void the_claims_and_their_keys_are_limited(void **state)
{
    cake__claims_t claims;
    cake__claims_init(&claims, &cake__libc_alloc);
    for (uint64_t ticket = 1; ticket <= 5000; ticket++) {
        cake__claim_t *claim = cake__claims_open(&claims, &(cake__claimant_t){.ticket = ticket}, 1);
        for (uint64_t key = 0; claim != NULL && key < 70; key++)
            cake__claims_add_key(&claims, claim, key, false);
    }
    assert_int_equal(claims.by_ticket.count, 4096);
    assert_int_equal(claims.key_count, 1u << 18);
    cake__claims_clear(&claims);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_claimant_yields_exactly_to_the_older_claims),
        cmocka_unit_test(a_claim_expires_unless_it_is_renewed),
        cmocka_unit_test(the_claims_and_their_keys_are_limited),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
