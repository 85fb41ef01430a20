/* These tests check which replies count as those of node 2. */
#include "common/author.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static bool is_node_2(int id, const char *cluster_id, const char *uuid)
{
    json_t *asker = json_pack("{s:i,s:s,s:s}", "id", 1, "cluster_id", "shop", "cluster_uuid", "ours");
    json_t *author = json_pack("{s:i,s:s*,s:s*}", "id", id, "cluster_id", cluster_id, "cluster_uuid", uuid);
    const bool is_expected = author_is(author, 2, asker);
    json_decref(author);
    json_decref(asker);
    return is_expected;
}

static void an_author_needs_the_right_id_and_cluster(void **state)
{
    assert_true(is_node_2(2, "shop", "ours"));
    assert_false(is_node_2(1, "shop", "ours"));
    assert_false(is_node_2(2, "shop", "theirs"));
    assert_false(author_is(NULL, 2, NULL));
}

static void without_a_uuid_the_cluster_id_decides(void **state)
{
    assert_true(is_node_2(2, "shop", NULL));
    assert_false(is_node_2(2, "other", NULL));
    assert_false(is_node_2(2, NULL, NULL));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_author_needs_the_right_id_and_cluster),
        cmocka_unit_test(without_a_uuid_the_cluster_id_decides),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
