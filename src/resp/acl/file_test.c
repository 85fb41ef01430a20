/* Tests the reader of ACL files, with examples, failing allocations and seeded random files. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "resp/acl/file.h"
#include "resp/acl/table_test.h"
#include "sim/env/failing_alloc.h"

#define SEEDS 1000u

static cake__acl_set_t *parse(const char *text, const cake_alloc_t *alloc, cake__acl_outcome_t *outcome)
{
    const cake__acl_file_t file = {text, "-flushall", ">secret", cake__server_commands};
    return cake__acl_file_parse(&file, alloc, outcome);
}

static bool may_run(const cake__acl_user_t *user, const char *command)
{
    const cake_slice_t name = cake__slice_str(command);
    return cake__acl_check(user->permissions, cake__command_find(all_commands(), name), &name, 1).reason ==
           CAKE__ACL_ALLOWED;
}

static void check_default(const char *text, bool accepts_password, bool may_ping)
{
    cake__acl_outcome_t outcome;
    uint8_t digest[CAKE__ACL_DIGEST_LEN];
    cake__acl_set_t *set = parse(text, &cake__libc_alloc, &outcome);
    assert_non_null(set);
    const cake__acl_user_t *user = cake__acl_find(set, cake__slice_str(CAKE__ACL_DEFAULT));
    assert_int_equal(cake__acl_digest(cake__slice_str("secret"), digest), 0);
    assert_int_equal(cake__acl_accepts(user, digest), accepts_password);
    assert_int_equal(may_run(user, "ping"), may_ping);
    assert_false(user->needs_no_password || may_run(user, "flushall"));
    cake__acl_set_release(set);
}

static void the_default_user_gets_the_password_and_keeps_its_limits(void **state)
{
    check_default("# user default off\r\n\n", true, true);
    check_default("user default on nopass +get", true, false);
    check_default("user default nopass +@all", false, true);
    check_default("user default on >other (+@all)", false, true);
}

/* Composes the default user of a node that has only denials, for a replicated user with these rules. */
static void check_composed(const char *rules, bool may_ping, bool may_echo)
{
    static const cake__acl_file_t file = {"", "-flushall", NULL, cake__server_commands};
    const cake__acl_file_t other = {rules, NULL, NULL, cake__server_commands};
    const cake_slice_t name = cake__slice_str(CAKE__ACL_DEFAULT);
    cake__acl_outcome_t outcome;
    cake__acl_composed_t composed;
    cake__acl_set_t *configured = cake__acl_file_parse(&file, &cake__libc_alloc, &outcome);
    cake__acl_set_t *replicated = cake__acl_file_parse(&other, &cake__libc_alloc, &outcome);
    assert_true(configured != NULL && replicated != NULL);
    cake__acl_compose(cake__acl_find(configured, name), cake__acl_find(replicated, name), &composed);
    assert_false(composed.user.is_unrestricted || may_run(&composed.user, "flushall"));
    assert_int_equal(may_run(&composed.user, "ping"), may_ping);
    assert_int_equal(may_run(&composed.user, "echo"), may_echo);
    cake__acl_set_release(configured);
    cake__acl_set_release(replicated);
}

static void a_selector_that_has_no_room_for_the_denials_grants_nothing(void **state)
{
    char rules[CAKE__ACL_PERMISSIONS_MAX + 64];
    const int limit = (int)CAKE__ACL_PERMISSIONS_MAX;
    (void)snprintf(rules, sizeof rules, "user default +ping (+@all ~%0*d)", limit - 44, 0);
    check_composed(rules, true, true); /* The composed permissions have exactly the greatest size. */
    (void)snprintf(rules, sizeof rules, "user default +ping (+@all ~%0*d)", limit - 43, 0);
    check_composed(rules, true, false);
    (void)snprintf(rules, sizeof rules, "user default +@all ~%0*d", limit - 10, 0);
    check_composed(rules, false, false);
}

static void errors_name_the_place_and_hide_passwords(void **state)
{
    static const char *const cases[][2] = {{"\nhunter2", "line 2"},
                                           {"user >hunter2 on", "line 1"},
                                           {"user a hunter2", "user a: Error"},
                                           {"user a\nuser a", "defined twice"},
                                           {"user a +nothing", "'+nothing'"}};
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++) {
        cake__acl_outcome_t outcome;
        assert_null(parse(cases[i][0], &cake__libc_alloc, &outcome));
        if (strstr(outcome.error, cases[i][1]) == NULL || strstr(outcome.error, "hunter2") != NULL)
            fail_msg("%s: %s", cases[i][0], outcome.error);
    }
}

static void parse_two_users(const cake_alloc_t *alloc, void *arg)
{
    cake__acl_outcome_t outcome;
    cake__acl_set_t *set = parse("user a on >x (~k +get)\nuser b", alloc, &outcome);
    assert_true(set != NULL ? set->count == 3 : strstr(outcome.error, "out of memory") != NULL);
    cake__acl_set_release(set);
}

static void every_allocation_may_fail(void **state)
{
    assert_true(cake__fail_each_alloc(parse_two_users, NULL) > 0);
}

static void no_random_file_lifts_a_denial(void **state)
{
    static const char *const pieces[] = {"\nuser a", "\nuser b", "\nuser default", " on",        " nopass",
                                         " +@all",   " (+@all)", " reset",         " +flushall", " (+@all",
                                         " ~*)",     " >x",      "\t allkeys",     "\n#",        "\r",
                                         " +@write", "\n",       " \xff"};
    unsigned accepted = 0;
    for (uint64_t seed = 0; seed < SEEDS; seed++) {
        cake__buf_t text = {.alloc = &cake__libc_alloc};
        cake__acl_outcome_t outcome;
        for (uint64_t i = 0; i < 1 + seed % 8; i++)
            cake__put_text(&text, "%s", pieces[cake__mix64(8 * seed + i) % (i == 0 ? 3 : CAKE_COUNT_OF(pieces))]);
        cake__put_u8(&text, 0);
        cake__acl_set_t *set = parse((const char *)text.data, text.alloc, &outcome);
        for (size_t i = 0; i < cake__acl_count(set); i++) {
            if (may_run(&set->users[i], "flushall"))
                fail_msg("seed %u: %s", (unsigned)seed, (const char *)text.data);
        }
        accepted += set != NULL;
        cake__acl_set_release(set);
        cake__buf_free(&text);
    }
    assert_in_range(accepted, SEEDS / 10, SEEDS - SEEDS / 10);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_default_user_gets_the_password_and_keeps_its_limits),
        cmocka_unit_test(a_selector_that_has_no_room_for_the_denials_grants_nothing),
        cmocka_unit_test(errors_name_the_place_and_hide_passwords),
        cmocka_unit_test(every_allocation_may_fail),
        cmocka_unit_test(no_random_file_lifts_a_denial),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
