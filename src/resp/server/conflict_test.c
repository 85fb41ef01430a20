/* A step whose write meets a conflict is repeated as a whole. A commit for each command would overload a slow disk. */
#include "resp/server/scene_test.h"

#define COMMANDS 50

/* Rejects one batch with disk->err. The step sees the same error as after a concurrent change of a document. */
static int reject_once(cake_storage_t *storage, const cake_batch_t *batch)
{
    refusing_t *disk = (refusing_t *)(uintptr_t)storage->ops;
    const int err = write_or_refuse(storage, batch);
    if (err != 0)
        disk->err = 0;
    return err;
}

static void one_conflict_does_not_split_a_pipeline_into_single_commits(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    const cake_store_t *store = scene->cluster.members[1].store;
    assert_answer(client, "INCR n", ":1\r\n");
    const uint64_t writes = store->stats.writes;
    scene->storages[1].ops.write = reject_once;
    scene->storages[1].err = CAKE_ECONFLICT;
    say_often(client, "INCR n\r\n", COMMANDS);
    scene_pass(scene, 1000);
    assert_int_equal(scene->storages[1].err, 0);
    assert_in_range(store->stats.writes - writes, 1, COMMANDS / 10);
    assert_answer(scene_client(scene, 1), "GET n", "$2\r\n51\r\n");
}

int main(void)
{
    const struct CMUnitTest tests[] = {ON_BOTH(one_conflict_does_not_split_a_pipeline_into_single_commits)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
