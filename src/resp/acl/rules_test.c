/* Tests the rules of ACL SETUSER, and what they allow. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "resp/acl/table_test.h"
#include "sim/env/failing_alloc.h"

#define PASSWORD_HASH "5e884898da28047151d0e56f8dc6292773603d0d6aabbdd62a11ef721d1542d8" /* The text is "password". */

static bool try_user(editor_t *editor, const char *line)
{
    return edit_users(editor, CAKE__ACL_SET_USER, cake__slice_str(line));
}

static void set_user(editor_t *editor, const char *line)
{
    if (!try_user(editor, line))
        fail_msg("%s: %s", line, editor->outcome.error);
}

static void assert_refused(editor_t *editor, const char *line, const char *reason)
{
    if (try_user(editor, line) || strstr(editor->outcome.error, reason) == NULL)
        fail_msg("%s gets \"%s\", without \"%s\"", line, editor->outcome.error, reason);
}

static const cake__acl_user_t *user_u(const editor_t *editor)
{
    return cake__acl_find(editor->set, cake__slice_str("u"));
}

static cake__acl_reason_t reason_for(const cake__acl_user_t *user, const char *command)
{
    line_t line;
    split_line(cake__slice_str(command), &line);
    return cake__acl_check(user->permissions, cake__command_find(all_commands(), line.words[0]), line.words, line.count)
        .reason;
}

static void rules_have_a_canonical_form(void **state)
{
    static const char *const cases[][2] = {
        {"u", "user u off resetchannels -@all"},
        {"u ON >password >password allkeys allchannels allcommands", "user u on #" PASSWORD_HASH " ~* &* +@all"},
        {"u #" PASSWORD_HASH " >other <password <other", "user u off resetchannels -@all"},
        {"u >password nopass sanitize-payload", "user u off nopass resetchannels -@all"},
        {"u nopass >password !" PASSWORD_HASH, "user u off resetchannels -@all"},
        {"u +GET +@hash -get +config|get +set -config", "user u off resetchannels -@all +@hash -get +set -config"},
        {"u +get +getex -get +@all -debug -cluster|reset", "user u off resetchannels +@all -debug -cluster|reset"},
        {"u %R~a %W~b %w~a ~b %RW~c ~c &x &x", "user u off ~a ~b ~c &x -@all"},
        {"u ~a %R~* %W~* &a &*", "user u off ~* &* -@all"},
        {"u ~* resetkeys ~a &* resetchannels", "user u off ~a resetchannels -@all"},
        {"u (+get ~a) ( +set )",
         "user u off resetchannels -@all (~a resetchannels -@all +get) (resetchannels -@all +set)"},
        {"u (+set ~f(x)) ~g(x) (&c))",
         "user u off ~g(x) resetchannels -@all (~f(x) resetchannels -@all +set) (&c) -@all)"},
        {"u +@all -acl|save -commandlog|get -vadd -@array",
         "user u off resetchannels +@all -acl|save -commandlog|get -vadd"},
        {"u (+get) clearselectors", "user u off resetchannels -@all"},
        {"u on >a ~* &* +@all (+get) reset", "user u off resetchannels -@all"},
    };
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++) {
        editor_t editor = {.alloc = &cake__libc_alloc};
        cake__buf_t text = {.alloc = editor.alloc};
        set_user(&editor, cases[i][0]);
        cake__acl_put_line(&text, user_u(&editor));
        cake__put_u8(&text, 0);
        assert_string_equal(text.data, cases[i][1]);
        assert_true(listing_recreates(user_u(&editor)));
        cake__buf_free(&text);
        cake__acl_set_release(editor.set);
    }
}

static void bad_rules_are_refused(void **state)
{
    static const char *const cases[][2] = {
        {"u on bogus", "modifier 'bogus': Syntax error"},
        {"u +flushal", "Unknown command"},
        {"u -@json", "Unknown command"},
        {"u +", "Unknown command"},
        {"u +config|bogus", "Unknown command"},
        {"u +config|get|save", "first-arg of a subcommand"},
        {"u -select|1", "allowed but not denied"},
        {"u %X~a", "Syntax error"},
        {"u %~a", "Syntax error"},
        {"u %R", "Syntax error"},
        {"u ~a\tb", "Syntax error"},
        {"u ~* ~a", "Try 'resetkeys'"},
        {"u &* &a", "Try 'resetchannels'"},
        {"u <hunter", "'(redacted)': The password you are trying to remove"},
        {"u #abc", "'(redacted)': The password hash must be"},
        {"u (>hunter)", "'(...)': Syntax error"},
        {"u (+get", "Unmatched parenthesis"},
        {"u (", "Unmatched parenthesis"},
        {"u skip-sanitize-payload", "always checks"},
        {"u >1 >2 >3 >4 >5 >6 >7 >8 >9", "at most 8 passwords"},
        {"a\tb", "can't contain spaces"},
        {"\xff", "UTF-8"},
    };
    editor_t editor = {.alloc = &cake__libc_alloc};
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++)
        assert_refused(&editor, cases[i][0], cases[i][1]);
}

static void permissions_follow_redis(void **state)
{
    enum { OK = CAKE__ACL_ALLOWED, COMMAND, BAD_KEY, CHANNEL };
    static const struct {
        const char *rules, *command;
        int reason;
    } cases[] = {
        {"u", "AUTH a b", OK},
        {"u", "PING", COMMAND},
        {"u +get ~*", "GETEX k", COMMAND},
        {"u +@all -@dangerous ~*", "FLUSHALL", COMMAND},
        {"u +@all -@dangerous +keys", "KEYS *", OK},
        {"u +@all -@admin", "ACL SETUSER u", COMMAND},
        {"u +@all -@admin", "ACL WHOAMI", OK},
        {"u +config -config|set", "CONFIG SET a b", COMMAND},
        {"u +config -config|set", "config GET a", OK},
        {"u +select|1", "SELECT 1", OK},
        {"u +select|1", "SELECT 10", COMMAND},
        {"u +@all ~a*", "MSET a1 b b1 a", BAD_KEY},
        {"u +@all ~a*", "MSET a1 b a2 b", OK},
        {"u +@all %W~k", "SET k v", OK},
        {"u +@all %W~k", "SET k v GET", BAD_KEY},
        {"u +@all %W~k", "STRLEN k", OK},
        {"u +@all %R~k", "DEL k", BAD_KEY},
        {"u +@all %R~k* %W~k", "INCR k", BAD_KEY},
        {"u +@all %R~a %W~b", "COPY a b", OK},
        {"u +@all %R~a %W~b", "COPY b a", BAD_KEY},
        {"u +@all ~a", "EVAL x 2 a b", BAD_KEY},
        {"u +@all ~a", "XREAD STREAMS a b 0 0", BAD_KEY},
        {"u +@all ~a", "OBJECT ENCODING b", BAD_KEY},
        {"u +@all ~a", "MEMORY USAGE b", BAD_KEY},
        {"u +@all ~a", "XINFO STREAM b", BAD_KEY},
        {"u +@all ~a", "XGROUP CREATE b g 0", BAD_KEY},
        {"u +@all ~a", "SORT a STORE b", BAD_KEY},
        {"u +@all ~a*", "SORT a BY nosort GET #", OK},
        {"u +@all ~a*", "SORT a GET a*", BAD_KEY},
        {"u +@all %R~*", "SORT_RO a BY b*", OK},
        {"u +@all &a*", "SPUBLISH a1 b", OK},
        {"u +@all &a* ~*", "PUBLISH b a", CHANNEL},
        {"u +@all &a*", "SUBSCRIBE a b", CHANNEL},
        {"u +@all &a*", "PSUBSCRIBE a*", OK},
        {"u +@all &a?", "PSUBSCRIBE a*", CHANNEL},
        {"u +get ~a (+set ~b)", "SET b v", OK},
        {"u +get ~a (+set ~b)", "SET a v", BAD_KEY},
        {"u (+mget ~a) (+mget ~b)", "MGET a b", BAD_KEY},
    };
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++) {
        editor_t editor = {.alloc = &cake__libc_alloc};
        set_user(&editor, cases[i].rules);
        if ((int)reason_for(user_u(&editor), cases[i].command) != cases[i].reason)
            fail_msg("%s: %s", cases[i].rules, cases[i].command);
        cake__acl_set_release(editor.set);
    }
}

static void a_selector_in_one_argument_takes_no_later_rule(void **state)
{
    const cake_slice_t words[] = {cake__slice_str("u"), cake__slice_str("(+get ~a)"), cake__slice_str("+set)")};
    const cake__acl_edit_t edit = {CAKE__ACL_SET_USER, words, CAKE_COUNT_OF(words), .commands = all_commands()};
    cake__buf_t bytes = {.alloc = &cake__libc_alloc};
    cake__acl_outcome_t outcome;
    assert_false(cake__acl_apply(NULL, &edit, 1, 0, &bytes, &outcome));
    assert_non_null(strstr(outcome.error, "'+set)': Unknown command"));
    cake__buf_free(&bytes);
}

static void the_last_administrator_stays(void **state)
{
    static const char *const locks[] = {"default off", "default resetpass", "default -acl|setuser", "default -@admin"};
    editor_t editor = {.alloc = &cake__libc_alloc};
    for (size_t i = 0; i < CAKE_COUNT_OF(locks); i++)
        assert_refused(&editor, locks[i], "last administrator");
    set_user(&editor, "u on >secret (+acl)");
    set_user(&editor, "default off");
    assert_false(edit_users(&editor, CAKE__ACL_DELETE_USERS, cake__slice_str("v u")));
    editor.edit.has_file = true;
    assert_refused(&editor, "default on", "requires a password");
    editor.edit.has_file_admin = true;
    assert_false(edit_users(&editor, CAKE__ACL_DELETE_USERS, cake__slice_str("u default")));
    assert_true(edit_users(&editor, CAKE__ACL_DELETE_USERS, cake__slice_str("v u u")));
    assert_int_equal(editor.outcome.changed, 1);
    cake__acl_set_release(editor.set);
}

static void sizes_are_limited(void **state)
{
    static char line[CAKE__ACL_PERMISSIONS_MAX + 16];
    editor_t editor = {.alloc = &cake__libc_alloc};
    (void)snprintf(line, sizeof line, "u ~%0*d", (int)CAKE__ACL_PERMISSIONS_MAX, 0);
    assert_refused(&editor, line, "at most 8192 bytes");
    (void)snprintf(line, sizeof line, "u >%0513d", 0);
    assert_refused(&editor, line, "at most 512 bytes");
    for (int width = 1; width <= 8000; width += 7999) {
        int count = 0;
        do
            (void)snprintf(line, sizeof line, "u%d ~%0*d", count++, width, 0);
        while (try_user(&editor, line));
        assert_non_null(strstr(editor.outcome.error, width == 1 ? "maximum of 1000 users" : "at most 512 KiB"));
    }
    cake__acl_set_release(editor.set);
}

/* A node accepts the password "old" at the time login_ms, and then hears of these changes, which happened at 1000. */
static bool login_survives(uint64_t login_ms, const char *first, const char *second)
{
    editor_t editor = {.alloc = &cake__libc_alloc, .now_ms = 1000};
    cake__acl_login_t login = {login_ms};
    assert_int_equal(cake__acl_digest(cake__slice_str("old"), login.digest), 0);
    set_user(&editor, "u on >old >spare");
    cake__acl_set_t *old_set = cake__acl_set_retain(editor.set);
    const cake__acl_user_t *old = user_u(&editor);
    assert_true(edit_users(&editor, first == NULL ? CAKE__ACL_DELETE_USERS : CAKE__ACL_SET_USER,
                           cake__slice_str(first == NULL ? "u" : first)));
    set_user(&editor, second);
    const bool survives = cake__acl_renew(editor.set, old, &login) != NULL;
    cake__acl_set_release(old_set);
    cake__acl_set_release(editor.set);
    return survives;
}

static void a_login_ends_if_its_password_was_already_revoked(void **state)
{
    assert_true(login_survives(1000, "u >new", "u <old"));
    assert_false(login_survives(1001, "u >new", "u <old"));
    assert_false(login_survives(1001, "u >new", "u off"));
    assert_true(login_survives(1001, "u >new", "u <spare"));
    assert_false(login_survives(999, "u <old", "u <spare"));
    assert_false(login_survives(999, NULL, "u on >old"));
}

/* The model keeps one flag for each command, as Redis does. */
static void random_command_rules_match_a_model(void **state)
{
    static const char *const commands[] = {"get k",          "getex k",  "hset k f v", "config get a",
                                           "config set a b", "flushall", "client id"};
    static const struct {
        const char *target;
        unsigned commands; /* Bit N stands for commands[N]. */
    } targets[] = {{"@all", 127},  {"get", 1},     {"getex", 2},      {"@string", 3},     {"@hash", 4},
                   {"@write", 38}, {"config", 24}, {"config|get", 8}, {"config|set", 16}, {"@dangerous", 56},
                   {"client", 64}, {"@fast", 7},   {"client|id", 64}, {"@admin", 24}};
    cake__random_t random;
    cake__random_init(&random, 1);
    editor_t editor = {.alloc = &cake__libc_alloc};
    unsigned allowed = 0;
    set_user(&editor, "u ~k");
    for (int step = 0; step < 3000; step++) {
        const size_t index = (size_t)cake__random_below(&random, CAKE_COUNT_OF(targets));
        const bool grants = cake__random_below(&random, 2) == 0, is_bad = cake__random_below(&random, 8) == 0;
        char line[64];
        (void)snprintf(line, sizeof line, "u %c%s%s", grants ? '+' : '-', targets[index].target, is_bad ? " bad" : "");
        assert_int_equal(try_user(&editor, line), !is_bad);
        if (!is_bad)
            allowed = grants ? allowed | targets[index].commands : allowed & ~targets[index].commands;
        for (size_t i = 0; i < CAKE_COUNT_OF(commands); i++)
            assert_int_equal(reason_for(user_u(&editor), commands[i]) == CAKE__ACL_ALLOWED, allowed >> i & 1);
        assert_true(listing_recreates(user_u(&editor)));
    }
    cake__acl_set_release(editor.set);
}

static void edit_without_memory(const cake_alloc_t *alloc, void *arg)
{
    editor_t editor = {.alloc = &cake__libc_alloc};
    set_user(&editor, "u +@all ~a (+get ~b)");
    editor.alloc = alloc;
    if (try_user(&editor, "u -set resetkeys ~c &d (+del ~e)")) {
        assert_int_equal(reason_for(user_u(&editor), "set c v"), CAKE__ACL_DENIED_COMMAND);
        assert_int_equal(reason_for(user_u(&editor), "get b"), CAKE__ACL_ALLOWED);
        assert_int_equal(reason_for(user_u(&editor), "del e"), CAKE__ACL_ALLOWED);
        assert_int_equal(reason_for(user_u(&editor), "publish d m"), CAKE__ACL_ALLOWED);
    } else {
        assert_string_equal(editor.outcome.error, "OOM out of memory");
    }
    cake__acl_set_release(editor.set);
}

static void a_failed_allocation_drops_no_rule(void **state)
{
    assert_true(cake__fail_each_alloc(edit_without_memory, NULL) > 5);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(rules_have_a_canonical_form),
        cmocka_unit_test(bad_rules_are_refused),
        cmocka_unit_test(permissions_follow_redis),
        cmocka_unit_test(a_selector_in_one_argument_takes_no_later_rule),
        cmocka_unit_test(the_last_administrator_stays),
        cmocka_unit_test(sizes_are_limited),
        cmocka_unit_test(a_login_ends_if_its_password_was_already_revoked),
        cmocka_unit_test(random_command_rules_match_a_model),
        cmocka_unit_test(a_failed_allocation_drops_no_rule),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
