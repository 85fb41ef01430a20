/* Promises of reading keys. */
#include "resp/server/scene_test.h"

#define HELD_MAX 8u

static struct {
    int (*get)(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_doc_t **doc);
    const cake__txn_t *txn;
    size_t most;
} held;

static int get_and_count(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_doc_t **doc)
{
    held.most = (size_t)cake__max_u64(held.most, held.txn->read_count);
    return held.get(storage, keyspace, key, doc);
}

/* Each document that is read is a copy: a short command could take any memory by naming a long value often. */
static void a_command_does_not_keep_the_values_that_it_is_done_with(void **state)
{
    static const char *const lines[][2] = {
        {"EXISTS", " k"},         {"MGET", " k"},        {"BITOP OR to", " k"}, {"HMGET h", " f"},
        {"LPOS l none", ""},      {"LRANGE l 0 -1", ""}, {"SINTER s", " s"},    {"SORT l BY * GET h*->f", ""},
        {"HRANDFIELD h -50", ""}, {"HDEL many", " %zu"}, {"DEL", " %zu"}};
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    assert_answer(client,
                  "SET k v\r\nHSET h f v\r\nSADD s m\r\nEVAL \"for i = 0, 49 do redis.call('set', i, 1) "
                  "redis.call('rpush', 'l', i) redis.call('hset', 'many', i, 1) end\" 0",
                  OK ":1\r\n:1\r\n" NIL);
    assert_answer(client, "LLEN l", ":50\r\n");
    held.txn = &scene_server(scene, 1)->context.txn;
    held.get = scene->storages[1].ops.get;
    scene->storages[1].ops.get = get_and_count;
    for (size_t i = 0; i < CAKE_COUNT_OF(lines); i++) {
        char line[512];
        size_t len = (size_t)snprintf(line, sizeof line, "%s", lines[i][0]);
        for (size_t k = 0; k < 50; k++)
            len +=
                (size_t)(strchr(lines[i][1], '%') != NULL ? snprintf(line + len, sizeof line - len, " %zu", k)
                                                          : snprintf(line + len, sizeof line - len, "%s", lines[i][1]));
        held.most = 0;
        assert_contains(client, line, "\r\n");
        if (held.most > HELD_MAX)
            fail_msg("%s keeps %zu documents", lines[i][0], held.most);
    }
    scene->storages[1].ops.get = held.get;
}

int main(void)
{
    const struct CMUnitTest tests[] = {IN_MEMORY(a_command_does_not_keep_the_values_that_it_is_done_with)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
