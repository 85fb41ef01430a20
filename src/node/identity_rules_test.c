/* These tests check the encodings of identities, and that two clusters always draw matching conclusions. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>

#include "base/random.h"
#include "node/identity_rules.h"

#define ROUNDS 20000

static bool draw_flag(cake__random_t *random)
{
    return cake__random_below(random, 2) == 0;
}

/* Few distinct values make related identities likely. */
static cake__uuid_t draw_uuid(cake__random_t *random, uint64_t choices)
{
    return cake__uuid_make(1 + cake__random_below(random, choices), 7);
}

static void draw_card(cake__random_t *random, cake__card_t *card)
{
    cake__identity_t *identity = &card->identity;
    *card = (cake__card_t){.node_id = (uint16_t)(1 + cake__random_below(random, 3)), .has_storage = true};
    card->is_stored = draw_flag(random);
    card->has_majority = draw_flag(random);
    card->is_alone = draw_flag(random);
    card->is_empty = card->is_alone && card->has_majority && draw_flag(random);
    card->recognition = (cake__recognition_t)cake__random_below(random, 3);
    assert_int_equal(cake_addr_parse(draw_flag(random) ? "10.0.0.1:7000" : "[fd00::1]:7000", &card->addr), 0);
    const cake__uuid_t root = draw_uuid(random, 3);
    cake__identity_init(identity, &root);
    identity->has_writes = draw_flag(random);
    const cake__uuid_t alias = draw_uuid(random, 3);
    if (cake__random_below(random, 4) == 0 && !cake__uuid_equal(&alias, &root))
        identity->alias = alias;
    if (cake__random_below(random, 5) == 0) {
        const cake__uuid_t restored = cake__uuid_make(10, cake__random_below(random, UINT32_MAX));
        cake__identity_fork(identity, &restored);
    }
    if (draw_flag(random)) {
        identity->uuid = cake__uuid_make(20, cake__random_below(random, UINT32_MAX));
        identity->era += 1 + (uint32_t)cake__random_below(random, 2);
        identity->has_writes = true;
        identity->overruled = cake__random_below(random, 4) == 0 ? draw_uuid(random, 3) : identity->overruled;
        for (uint64_t left = 1 + cake__random_below(random, 2); left > 0; left--)
            identity->survivors[identity->survivor_count++] = (uint16_t)(1 + cake__random_below(random, 3));
    }
    if (cake__random_below(random, 6) == 0) {
        identity->stop = draw_flag(random) ? CAKE__MEET_SUPERSEDED : CAKE__MEET_LOST_DISK;
        identity->rival = (cake__rival_t){.uuid = root, .family = root, .era = 3, .node_id = 2, .addr = card->addr};
    }
}

static void encode(const cake__card_t *card, cake__buf_t *out)
{
    cake__buf_clear(out);
    cake__card_encode(card, out);
    assert_int_equal(out->err, 0);
}

/* The copy has exactly the size of the input, so that a sanitizer notices a read past its end. */
static bool decode_copy(const cake__buf_t *bytes, size_t len, cake__card_t *out)
{
    void *copy = cake__memdup(&cake__libc_alloc, bytes->data, len);
    const bool is_valid = cake__card_decode(cake__slice(copy, len), out);
    cake__free(&cake__libc_alloc, copy);
    return is_valid;
}

static void cards_survive_encoding_and_damage_is_contained(void **state)
{
    cake__random_t random;
    cake__random_init(&random, 1);
    cake__card_t card, decoded;
    cake__buf_t bytes, again;
    cake__buf_init(&bytes, &cake__libc_alloc);
    cake__buf_init(&again, &cake__libc_alloc);
    for (int round = 0; round < ROUNDS; round++) {
        draw_card(&random, &card);
        encode(&card, &bytes);
        assert_true(decode_copy(&bytes, bytes.len, &decoded));
        encode(&decoded, &again);
        assert_true(cake__slice_equal(cake__buf_slice(&bytes), cake__buf_slice(&again)));
        assert_int_equal(decoded.identity.stop, card.identity.stop);
        assert_false(decode_copy(&bytes, 1 + cake__random_below(&random, bytes.len - 1), &decoded));
        bytes.data[cake__random_below(&random, bytes.len)] = (uint8_t)cake__random_below(&random, 256);
        if (decode_copy(&bytes, bytes.len, &decoded)) {
            assert_true(cake__uuid_is_set(&decoded.identity.uuid));
            assert_in_range(decoded.identity.survivor_count, 0, CAKE__SURVIVORS_MAX);
            (void)cake__identity_judge(&card, &decoded);
        }
    }
    cake__buf_free(&bytes);
    cake__buf_free(&again);
}

static void only_the_exact_text_of_a_uuid_parses(void **state)
{
    cake__random_t random;
    cake__random_init(&random, 2);
    char text[CAKE__UUID_TEXT_BYTES];
    cake__uuid_t parsed, uuid = cake__uuid_make(UINT64_C(0x0123456789ab), UINT64_MAX);
    cake__uuid_format(&uuid, text);
    assert_memory_equal(text, "01234567-89ab-7", 15);
    assert_string_equal(text + 18, "-bfff-ffffffffffff");
    for (int round = 0; round < ROUNDS; round++) {
        uuid = cake__uuid_make(cake__random_below(&random, UINT64_C(1) << 48), cake__random_below(&random, UINT64_MAX));
        cake__uuid_format(&uuid, text);
        assert_true(cake__uuid_parse(cake__slice_str(text), &parsed) && cake__uuid_equal(&parsed, &uuid));
        assert_false(cake__uuid_parse(cake__slice(text, cake__random_below(&random, sizeof text - 1)), &parsed));
        text[cake__random_below(&random, sizeof text - 1)] ^= (char)(1 + cake__random_below(&random, 127));
        assert_false(cake__uuid_parse(cake__slice(text, sizeof text - 1), &parsed) && cake__uuid_equal(&parsed, &uuid));
    }
}

static bool yields(cake__ruling_t ruling)
{
    return ruling == CAKE__MEET_FOLLOWS || ruling == CAKE__MEET_ADOPTS || ruling == CAKE__MEET_SUPERSEDED ||
           ruling == CAKE__MEET_LOST_DISK;
}

static void at_most_one_cluster_yields_and_no_write_is_abandoned(void **state)
{
    cake__random_t random;
    cake__random_init(&random, 3);
    cake__card_t first, second;
    unsigned seen = 0;
    for (int round = 0; round < ROUNDS; round++) {
        draw_card(&random, &first);
        draw_card(&random, &second);
        const cake__ruling_t ruling = cake__identity_judge(&first, &second);
        const cake__ruling_t opposite = cake__identity_judge(&second, &first);
        const bool has_stopped = cake__has_stopped(&first.identity) || cake__has_stopped(&second.identity);
        seen |= 1u << ruling;
        assert_true(has_stopped || !yields(ruling) || !yields(opposite));
        assert_int_equal(ruling == CAKE__MEET_RESTORED, opposite == CAKE__MEET_RESTORED);
        assert_int_equal(ruling == CAKE__MEET_SEPARATE, opposite == CAKE__MEET_SEPARATE);
        assert_int_equal(ruling == CAKE__MEET_FOLLOWS || ruling == CAKE__MEET_ADOPTS, opposite == CAKE__MEET_LEADS);
        assert_false(ruling == CAKE__MEET_ADOPTS && (first.identity.has_writes || has_stopped));
        assert_false(ruling == CAKE__MEET_LOST_DISK && !has_stopped && !first.identity.has_writes);
    }
    assert_int_equal(seen, (1u << (CAKE__MEET_SEPARATE + 1)) - 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(cards_survive_encoding_and_damage_is_contained),
        cmocka_unit_test(only_the_exact_text_of_a_uuid_parses),
        cmocka_unit_test(at_most_one_cluster_yields_and_no_write_is_abandoned),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
