/* What the log says, and how often. */
#include "common/output.h"
#include "common/log.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

/* What standard error gets while run() does, up to 64 KiB: no more than a pipe holds. */
static char written[65536];

static void take_standard_error(void (*run)(log_t *log), log_t *log)
{
    int ends[2], kept = dup(STDERR_FILENO);
    assert_int_equal(pipe(ends), 0);
    assert_true(dup2(ends[1], STDERR_FILENO) >= 0);
    run(log);
    assert_true(dup2(kept, STDERR_FILENO) >= 0);
    close(kept);
    close(ends[1]);
    size_t len = 0;
    for (ssize_t got; (got = read(ends[0], written + len, sizeof(written) - 1 - len)) > 0;)
        len += (size_t)got;
    written[len] = 0;
    close(ends[0]);
}

static unsigned count_of(const char *text)
{
    unsigned count = 0;
    for (const char *at = written; (at = strstr(at, text)) != NULL; at++)
        count++;
    return count;
}

static void fail_often(log_t *log)
{
    for (unsigned i = 0; i < 300; i++) {
        log_line(log, CAKE_LOG_ERROR, "the storage refused %u rows", i);
        log_line(log, CAKE_LOG_WARN, "lane-%03u: no space", i % 2);
        if (i % 10 == 0)
            log_line(log, CAKE_LOG_INFO, "node %u is alive", i);
    }
    log_line(log, CAKE_LOG_ERROR, "something else");
}

static void warnings_that_repeat_are_said_ten_times(void **state)
{
    (void)state;
    for (unsigned is_json = 0; is_json < 2; is_json++) {
        log_t log = LOG_INIT;
        log.is_json = is_json != 0;
        take_standard_error(fail_often, &log);
        assert_int_equal(count_of("the storage refused"), 10);
        assert_int_equal(count_of(": no space"), 10);
        assert_int_equal(count_of("similar messages are suppressed"), 2);
        assert_int_equal(count_of("is alive"), 30);
        assert_int_equal(count_of("something else"), 1);
    }
}

/* As of a container's log that is not collected any more: the loop of a node must not wait for it. */
static void a_reader_that_stands_still_holds_nobody_up(void **state)
{
    (void)state;
    static const char filling[4096];
    log_t log = LOG_INIT;
    int ends[2], kept = dup(STDERR_FILENO);
    assert_int_equal(pipe2(ends, O_NONBLOCK), 0);
    while (write(ends[1], filling, sizeof(filling)) > 0)
        continue;
    assert_int_equal(fcntl(ends[1], F_SETFL, 0), 0);
    assert_int_equal(fcntl(ends[0], F_SETFL, 0), 0);
    assert_true(dup2(ends[1], STDERR_FILENO) >= 0);
    output_begin();
    alarm(30);
    for (unsigned i = 0; i < 10000; i++) /* more than may wait */
        log_line(&log, CAKE_LOG_INFO, "nobody reads this");
    alarm(0);
    for (size_t len = 0; count_of("nobody reads this") == 0; written[len] = 0) {
        ssize_t got = read(ends[0], written, sizeof(written) - 1);
        assert_true(got > 0);
        len = (size_t)got;
    }
    assert_true(dup2(kept, STDERR_FILENO) >= 0);
    close(kept);
    close(ends[0]);
    close(ends[1]);
}

static void start_with_errors(log_t *log)
{
    atomic_store(&log->keeps_errors, true);
    log_line(log, CAKE_LOG_ERROR, "the group is split");
    for (unsigned i = 0; i < LOG_HELD_MAX + 2; i++)
        log_line(log, CAKE_LOG_ERROR, "row %u is damaged", i);
}

static void errors_of_a_successful_start_are_logged(void **state)
{
    (void)state;
    log_t log = LOG_INIT;
    take_standard_error(start_with_errors, &log);
    assert_string_equal(written, "");
    take_standard_error(log_release_errors, &log);
    assert_int_equal(count_of("the group is split"), 1);
    assert_int_equal(count_of("row 0 is damaged"), 1);
    assert_int_equal(count_of(" 3 further errors"), 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(warnings_that_repeat_are_said_ten_times),
                                       cmocka_unit_test(errors_of_a_successful_start_are_logged),
                                       cmocka_unit_test(a_reader_that_stands_still_holds_nobody_up)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
