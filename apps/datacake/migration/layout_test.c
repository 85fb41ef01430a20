/* These tests check the parser of CLUSTER NODES with examples and with damaged input. They open no connections. */
#include "migration/layout.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#define FIRST   "aa 127.0.0.2:7001@17001,one.example myself,master - 0 0 1 connected 0-99 16383"
#define SECOND  "bb ::1:7002@17002,,shard-id=9f master - 0 17 2 connected 100-16382"
#define REPLICA "cc :7003@17003 slave aa 0 17 1 connected"

static layout_t layout;

static bool parse(const char *text, bool uses_tls)
{
    const redis_address_t asked = {.host = "127.0.0.1", .uses_tls = uses_tls};
    return layout_parse(text, &asked, &layout, &(problem_t){0});
}

static uint64_t digest_of(const char *text)
{
    assert_true(parse(text, false));
    return layout.digest;
}

static void each_slot_has_its_primary(void **state)
{
    assert_true(parse(REPLICA "\n" FIRST "\n" SECOND "\n", false));
    assert_int_equal(layout.primary_count, 2);
    assert_int_equal(layout.owned_slots, LAYOUT_SLOTS);
    assert_true(layout.owners[99] == 0 && layout.owners[100] == 1 && layout.owners[16383] == 0);
    assert_true(!layout.nodes[0].has_slots && !layout.has_open_slot && layout.nodes[2].port == 7002);
    assert_string_equal(layout.nodes[0].host, "127.0.0.1");
    assert_string_equal(layout.nodes[1].host, "127.0.0.2");
    assert_string_equal(layout.nodes[2].host, "::1");

    assert_true(parse(FIRST " [5->-bb]\n" SECOND, true) && layout.has_open_slot);
    assert_string_equal(layout.nodes[0].host, "one.example");
    assert_string_equal(layout.nodes[1].host, "::1");
}

static void the_digest_changes_only_with_the_owners(void **state)
{
    const uint64_t digest = digest_of(FIRST "\n" SECOND);
    assert_true(digest ==
                digest_of("bb ::1:7002@17002 myself,master - 5 6 2 connected 100-16382\n" REPLICA "\n" FIRST));
    assert_true(digest != digest_of(FIRST "\ndd ::1:7002@17002 master - 0 17 2 connected 100-16382"));
    assert_true(digest != digest_of(FIRST "\nbb ::1:7002@17002 master - 0 17 3 connected 100-16382"));
    assert_true(digest != digest_of(FIRST "\nbb ::1:7002@17002 master - 0 17 2 connected 101-16382"));
}

static void bad_layouts_are_rejected(void **state)
{
    static const char *const texts[] = {"OK",
                                        REPLICA " 16384",
                                        REPLICA " 9-3",
                                        REPLICA " x",
                                        FIRST "\n" FIRST,
                                        "cc 7003@17003 slave aa 0 17 1 connected",
                                        REPLICA " 1--2",
                                        "cc ::1:65536@1 slave aa 0 17 1 connected"};
    static char many[(LAYOUT_NODES_MAX + 1) * 64];
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
        assert_false(parse(texts[i], false));
    for (unsigned i = 0, len = 0; i <= PRIMARIES_MAX; i++)
        len += (unsigned)snprintf(many + len, sizeof(many) - len, REPLICA " %u\n", i);
    assert_false(parse(many, false));
    for (unsigned i = 0, len = 0; i <= LAYOUT_NODES_MAX; i++)
        len += (unsigned)snprintf(many + len, sizeof(many) - len, REPLICA "\n");
    assert_false(parse(many, false));
}

static void a_damaged_layout_never_names_an_unknown_owner(void **state)
{
    static const char intact[] = FIRST "\n" SECOND "\n" REPLICA "\n", bytes[] = " \n-:@,[9";
    for (size_t i = 0; i < sizeof(intact) - 1; i++) {
        for (size_t k = 0; k < sizeof(bytes); k++) {
            char text[sizeof(intact)];
            memcpy(text, intact, sizeof(text));
            text[i] = bytes[k];
            if (!parse(text, k % 2 == 0) || layout.owned_slots < LAYOUT_SLOTS)
                continue;
            for (unsigned slot = 0; slot < LAYOUT_SLOTS; slot++)
                assert_true(layout.owners[slot] < layout.primary_count);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_slot_has_its_primary),
        cmocka_unit_test(the_digest_changes_only_with_the_owners),
        cmocka_unit_test(bad_layouts_are_rejected),
        cmocka_unit_test(a_damaged_layout_never_names_an_unknown_owner),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
