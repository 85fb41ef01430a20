/* conf_test.c tests the syntax of redis.conf, with examples and with seeded random files. */
#include "redis_server/conf.h"

#include <setjmp.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

#define SEEDS       3000u
#define COUNT_OF(a) (sizeof(a) / sizeof((a)[0]))

/* The copy has the exact size, so that a sanitizer sees any read past the end. */
static int parse(redis_conf_t *conf, const char *text)
{
    char *copy = strdup(text);
    assert_non_null(copy);
    const int err = redis_conf_read_text(conf, "f", copy);
    free(copy);
    return err;
}

static void check_value(const char *text, setting_t setting, const char *value)
{
    redis_conf_t conf = {0};
    if (parse(&conf, text) != 0)
        fail_msg("%s: %s", text, conf.message);
    assert_string_equal(redis_conf_get(&conf, setting, ""), value);
    redis_conf_free(&conf);
}

static void check_error(const char *text, const char *part)
{
    redis_conf_t conf = {0};
    assert_int_equal(parse(&conf, text), CAKE_EPARSE);
    if (strstr(conf.message, part) == NULL || strstr(conf.message, "hunter2") != NULL)
        fail_msg("%s: %s", text, conf.message);
    redis_conf_free(&conf);
}

static void values_mean_what_they_mean_in_redis(void **state)
{
    directive_t maxmemory;
    assert_true(directive_find("MaxMemory", &maxmemory));
    check_value("# it's a comment\n\n\tPORT  1\r\nport 2 # it's the last", SETTING_PORT, "2");
    check_value("requirepass #a", SETTING_REQUIREPASS, "#a");
    check_value("requirepass a\\n#b", SETTING_REQUIREPASS, "a\\n#b");
    check_value("requirepass \"a \\\"\\x41\\xg\\t\"", SETTING_REQUIREPASS, "a \"Axg\t");
    check_value("requirepass 'a\\'\\n'", SETTING_REQUIREPASS, "a'\\n");
    check_value("requirepass a\nrequirepass \"\"", SETTING_REQUIREPASS, "");
    check_value("maxmemory 2GB", maxmemory.setting, "2048");
    check_value("maxmemory 1g", maxmemory.setting, "954");
    check_value("maxmemory 1", maxmemory.setting, "1");
    check_value("protected-mode NO", SETTING_PROTECTED_MODE, "no");
    check_value("bind a\nbind b  c", SETTING_BIND, "b c");
    check_value("join a\njoin b c", SETTING_JOIN, "a b c");
    check_value("rename-command KEYS ''\nrename-command get GET\nrename-command a b", SETTING_DENIALS, "-KEYS -a");
    check_value("replicaof NO ONE\ncluster-enabled no\naclfile ''", SETTING_PORT, "");
}

static void errors_name_the_line_and_hide_passwords(void **state)
{
    check_error("\n\nrequirepass \"hunter2", "f:3: a value has unbalanced quotes");
    check_error("requirepass 'a'hunter2", "closing quote");
    check_error("requirepass \"hunter2\\x00\"", "zero byte");
    check_error("requirepass a hunter2", "only one value");
    check_error("requirepass\nhunter2", "f:1: requirepass requires a value");
    check_error("hunter2", "not a directive");
    check_error("requirepass=hunter2 x", "not a directive");
    check_error("user >hunter2", "requires a name");
    check_error("user a \"on\\nuser b >hunter2\"", "line break");
    check_error("rename-command a", "its new name");
    check_error("port 65536", "from 0 to 65535");
    check_error("maxmemory 1.5gb", "a size");
    check_error("maxmemory 99999999999999999999999gb", "a size");
    check_error("protected-mode n", "yes no");
}

static void ignored_directives_are_named_once(void **state)
{
    redis_conf_t conf = {0};
    assert_int_equal(parse(&conf, "save 1 1\nhz 10\nSAVE ''\ntimeout 0\ndaemonize yes\npidfile a"), 0);
    assert_string_equal(conf.without_effect.data, "save, hz, ");
    assert_string_equal(conf.unsupported.data, "daemonize, pidfile, ");
    assert_int_equal(parse(&conf, "maxmemory 1gb\nport 1\nport 1\nmaxmemory 2gb\ntimeout 5\njoin a\njoin b"), 0);
    assert_string_equal(conf.repeated.data, "maxmemory, timeout, ");
    redis_conf_free(&conf);
}

static void the_last_value_of_the_port_comes_last(void **state)
{
    redis_conf_t conf = {0};
    assert_int_equal(parse(&conf, "lua-time-limit 1\nbusy-reply-threshold 2\nLUA-time-limit 3"), 0);
    assert_int_equal(conf.port_value_count, 2);
    assert_string_equal(conf.port_values[0].text, "2");
    assert_string_equal(conf.port_values[1].text, "3");
    redis_conf_free(&conf);
}

static void a_file_cannot_include_itself(void **state)
{
    char path[] = "/tmp/datacake-conf-XXXXXX", text[64];
    const int file = mkstemp(path);
    assert_true(file >= 0 && dprintf(file, "include %s\n", path) > 0);
    close(file);
    (void)snprintf(text, sizeof text, "include %s", path);
    check_error(text, "nested too deeply");
    unlink(path);
    check_error(text, "f:1: cannot read");
    (void)snprintf(text, sizeof text, "include %s*", path);
    check_value(text, SETTING_PORT, "");
}

static unsigned draw(uint64_t *random, size_t bound)
{
    *random = *random * UINT64_C(6364136223846793005) + UINT64_C(1442695040888963407);
    return (unsigned)((*random >> 33) % bound);
}

static void every_quoted_value_is_read_back(void **state)
{
    for (uint64_t seed = 0; seed < SEEDS; seed++) {
        uint64_t random = seed;
        char value[24] = "";
        text_t text = TEXT_INIT(0);
        text_add(&text, "requirepass \"");
        for (unsigned i = 0, len = draw(&random, sizeof value); i < len; i++) {
            const unsigned byte = 1 + draw(&random, UINT8_MAX);
            value[i] = (char)byte;
            if (byte == '\n' || draw(&random, 4) == 0)
                text_printf(&text, "\\x%02x", byte);
            else
                text_printf(&text, "%s%c", byte == '"' || byte == '\\' ? "\\" : "", (int)byte);
        }
        text_add(&text, draw(&random, 2) == 0 ? "\"" : "\" # \"\nport 1");
        check_value(text.data, SETTING_REQUIREPASS, value);
        text_free(&text);
    }
}

static void random_files_are_read_or_refused_in_one_line(void **state)
{
    static const char *const names[] = {"port ",     "bind ", "maxmemory ", "requirepass ", "save ",
                                        "loglevel ", "join ", "timeout ",   "user ",        ""};
    static const char *const pieces[] = {" ", "\t", "\"", "'",  "\\", "\\x", "\\n",   "#",        "=",    "0",
                                         "1", "99", "gb", "no", ",",  "%s",  "debug", "\xc2\xa0", "\xc2", "\"\\n\""};
    unsigned accepted = 0;
    for (uint64_t seed = 0; seed < SEEDS; seed++) {
        uint64_t random = seed;
        redis_conf_t conf = {0};
        text_t text = TEXT_INIT(0);
        for (unsigned lines = 1 + draw(&random, 3); lines > 0; lines--) {
            text_printf(&text, "\n%s", names[draw(&random, COUNT_OF(names))]);
            for (unsigned count = draw(&random, 5); count > 0; count--)
                text_add(&text, pieces[draw(&random, COUNT_OF(pieces))]);
        }
        const int err = parse(&conf, text.data);
        const bool is_one_line = strncmp(conf.message, "f:", 2) == 0 && strchr(conf.message, '\n') == NULL;
        if (err != 0 && (err != CAKE_EPARSE || !is_one_line))
            fail_msg("seed %u: %s", (unsigned)seed, conf.message);
        accepted += err == 0;
        redis_conf_free(&conf);
        text_free(&text);
    }
    assert_in_range(accepted, SEEDS / 20, SEEDS - SEEDS / 20);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(values_mean_what_they_mean_in_redis),
        cmocka_unit_test(errors_name_the_line_and_hide_passwords),
        cmocka_unit_test(ignored_directives_are_named_once),
        cmocka_unit_test(the_last_value_of_the_port_comes_last),
        cmocka_unit_test(a_file_cannot_include_itself),
        cmocka_unit_test(every_quoted_value_is_read_back),
        cmocka_unit_test(random_files_are_read_or_refused_in_one_line),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
