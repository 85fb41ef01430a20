/* A listener on a Unix socket owns its file, and never harms another file. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "uv/socket_file.h"

typedef struct {
    char dir[32], path[64];
    char logged[256]; /* The buffer holds the last message of the log. */
    cake_log_t log;
    cake__socket_file_t file;
    int socket;
} fixture_t;

static void keep_message(void *arg, cake_log_level_t level, const char *message)
{
    fixture_t *fixture = arg;
    snprintf(fixture->logged, sizeof fixture->logged, "%s", message);
}

static int set_up(void **state)
{
    fixture_t *fixture = *state = calloc(1, sizeof *fixture);
    strcpy(fixture->dir, "/tmp/datacake-socket-XXXXXX");
    assert_non_null(mkdtemp(fixture->dir));
    snprintf(fixture->path, sizeof fixture->path, "%s/socket", fixture->dir);
    fixture->log = (cake_log_t){keep_message, fixture, CAKE_LOG_WARN};
    fixture->socket = -1;
    return 0;
}

static int tear_down(void **state)
{
    fixture_t *fixture = *state;
    if (fixture->socket >= 0)
        close(fixture->socket);
    unlink(fixture->path);
    const int err = rmdir(fixture->dir);
    free(fixture);
    return err;
}

static int listen_on(fixture_t *fixture, const char *path)
{
    return cake__socket_file_listen(&fixture->file, path, 0660, 8, &fixture->log, &fixture->socket);
}

static bool can_connect(const char *path)
{
    struct sockaddr_un addr = {.sun_family = AF_UNIX};
    snprintf(addr.sun_path, sizeof addr.sun_path, "%s", path);
    const int client = socket(AF_UNIX, SOCK_STREAM, 0);
    const bool is_connected = connect(client, (const struct sockaddr *)&addr, sizeof addr) == 0;
    close(client);
    return is_connected;
}

static void the_file_has_its_mode_and_is_removed(void **state)
{
    fixture_t *fixture = *state;
    struct stat status;
    assert_int_equal(listen_on(fixture, fixture->path), 0);
    assert_int_equal(stat(fixture->path, &status), 0);
    assert_int_equal(status.st_mode, S_IFSOCK | 0660);
    assert_true(can_connect(fixture->path));
    cake__socket_file_remove(&fixture->file);
    assert_int_equal(access(fixture->path, F_OK), -1);
}

static void a_socket_in_use_is_left_alone(void **state)
{
    fixture_t *fixture = *state;
    assert_int_equal(listen_on(fixture, fixture->path), 0);
    assert_int_equal(listen_on(fixture, fixture->path), CAKE_EADDRINUSE);
    assert_non_null(strstr(fixture->logged, "another process listens on it"));
    cake__socket_file_remove(&fixture->file);
    assert_true(can_connect(fixture->path));
}

static void a_stale_socket_is_replaced(void **state)
{
    fixture_t *fixture = *state;
    assert_int_equal(listen_on(fixture, fixture->path), 0);
    close(fixture->socket);
    assert_false(can_connect(fixture->path));
    assert_int_equal(listen_on(fixture, fixture->path), 0);
    assert_true(can_connect(fixture->path));
}

static void the_socket_of_a_successor_is_not_removed(void **state)
{
    fixture_t *fixture = *state;
    assert_int_equal(listen_on(fixture, fixture->path), 0);
    fixture_t first = *fixture;
    assert_int_equal(unlink(fixture->path), 0);
    assert_int_equal(listen_on(fixture, fixture->path), 0);
    cake__socket_file_remove(&first.file);
    close(first.socket);
    assert_true(can_connect(fixture->path));
}

static void other_files_and_bad_paths_are_refused(void **state)
{
    fixture_t *fixture = *state;
    char path[CAKE_UNIX_PATH_MAX + 2];
    struct stat status;
    assert_int_equal(fclose(fopen(fixture->path, "w")), 0);
    assert_int_equal(listen_on(fixture, fixture->path), CAKE_EINVAL);
    assert_true(stat(fixture->path, &status) == 0 && S_ISREG(status.st_mode));
    assert_int_equal(listen_on(fixture, fixture->dir), CAKE_EINVAL);
    assert_int_equal(listen_on(fixture, ""), CAKE_EINVAL);
    snprintf(path, sizeof path, "%s/missing/socket", fixture->dir);
    assert_int_equal(listen_on(fixture, path), CAKE_EIO);

    const size_t dir_len = strlen(fixture->dir);
    memset(path + dir_len + 1, 'x', sizeof path - dir_len - 2);
    path[CAKE_UNIX_PATH_MAX + 1] = '\0';
    assert_int_equal(listen_on(fixture, path), CAKE_EINVAL);
    path[CAKE_UNIX_PATH_MAX] = '\0';
    assert_int_equal(listen_on(fixture, path), 0);
    cake__socket_file_remove(&fixture->file);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(the_file_has_its_mode_and_is_removed, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_socket_in_use_is_left_alone, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_stale_socket_is_replaced, set_up, tear_down),
        cmocka_unit_test_setup_teardown(the_socket_of_a_successor_is_not_removed, set_up, tear_down),
        cmocka_unit_test_setup_teardown(other_files_and_bad_paths_are_refused, set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
