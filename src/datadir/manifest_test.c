/* These tests read manifests that this version would not write. */
#include "datadir/manifest.h"

#include "datadir/digest.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

static void on_error(const char *message, void *arg)
{
    fail_msg("%s", message);
}

static void write_manifest(const char *dir, const char *json)
{
    char hex[CAKE__DIGEST_LEN + 1], line[CAKE__DIGEST_LEN + 32];
    cake__digest_t digest = cake__digest_begin();
    cake__digest_add(&digest, json, strlen(json));
    assert_true(cake__digest_end(&digest, hex));
    (void)snprintf(line, sizeof line, "%s  " CAKE__MANIFEST_INFO "\n", hex);
    assert_int_equal(cake__datadir_write_file(dir, CAKE__MANIFEST_INFO, json), 0);
    assert_int_equal(cake__datadir_write_file(dir, CAKE__MANIFEST_CHECKSUMS, line), 0);
}

/* A restore prints only whole lines, so it would not mention that the backup is partial. */
static void a_warning_that_is_too_long_stays_a_line(void **state)
{
    char dir[] = "/tmp/datacake-manifest-XXXXXX", json[2 * CAKE__BACKUP_WARNING_MAX];
    cake__backup_info_t info;
    assert_non_null(mkdtemp(dir));
    (void)snprintf(json, sizeof json,
                   "{\"node_id\":1,\"created\":\"\",\"keyspaces\":0,\"documents\":0,\"warnings\":[\"%-*s\",\"next\"]}",
                   (int)CAKE__BACKUP_WARNING_MAX, "node 2 was down");
    write_manifest(dir, json);
    const int err = cake__manifest_check(&(cake__reporter_t){.on_error = on_error}, dir, "", &info);
    cake__datadir_remove_tree(dir);
    assert_int_equal(err, 0);
    assert_memory_equal(info.warnings, "node 2 was down", strlen("node 2 was down"));
    assert_string_equal(info.warnings + sizeof info.warnings - 3, " \n");
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_warning_that_is_too_long_stays_a_line)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
