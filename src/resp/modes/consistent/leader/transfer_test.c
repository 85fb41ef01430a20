/* These tests send large values from the shard of node 2 to that of node 3. Node 1 coordinates. */
#include "resp/modes/consistent/routes_test.h"
#include "resp/modes/consistent/routing/route_parts.h"
#include "types/dataset/checksum.h"

#define BUDGET 256u /* A piece has 2,048 bytes, or 32 members. */

typedef struct {
    site_t site;
    test_key_t from, to;
    uint16_t source, target;
} scene_t;

typedef struct {
    cake__consistent_t *consistent;
    char line[256];
    cake_post_t post;
    cake__routing_t *route;
    bool is_done;
    char reply[64];
} command_t;

static void keep_reply(int err, cake_slice_t bytes, void *arg)
{
    command_t *command = arg;
    cake__item_result_t result = {0};
    assert_true(err != 0 || cake__item_result_decode(bytes, &result));
    cake__reader_t replies = cake__reader(result.replies.data, result.replies.len);
    append_text(command->reply, sizeof command->reply, err != 0 ? S("failed") : cake__get_string(&replies, SIZE_MAX),
                0);
    command->is_done = true;
    cake__route_release(command->route);
}

static void route_line(void *arg)
{
    command_t *command = arg;
    const cake__item_t item = {CAKE__ITEM_COMMANDS, .protocol = 2, .count = 1, .body = S(command->line)};
    const cake__route_caller_t caller = {.fn = keep_reply, .arg = command};
    assert_int_equal(cake__route_start(command->consistent, &item, &caller, &command->route), 0);
}

/* The words FROM and TO stand for the two keys. */
static void start_command(const scene_t *scene, command_t *command, const char *text)
{
    *command = (command_t){consistent_of(&scene->site, 1), .post = {.fn = route_line, .arg = command}};
    size_t len = 0;
    for (size_t word; *text != 0; text += word + (text[word] == ' ')) {
        word = strcspn(text, " ");
        const cake_slice_t name = cake__slice(text, word);
        const cake_slice_t arg = cake__slice_equal(name, S("FROM")) ? S(scene->from.text)
                                 : cake__slice_equal(name, S("TO")) ? S(scene->to.text)
                                                                    : name;
        len += (size_t)snprintf(command->line + len, sizeof command->line - len, "%.*s ", (int)arg.len,
                                (const char *)arg.data);
    }
    (void)snprintf(command->line + len, sizeof command->line - len, "\r\n");
    command->consistent->store->env->ops->post(command->consistent->store->env, &command->post);
}

static const char *finish_command(scene_t *scene, const command_t *command)
{
    for (unsigned ms = 0; !command->is_done; ms++) {
        assert_true(ms < 120000);
        wait_ms(&scene->site.test, 1);
    }
    return command->reply;
}

static void expect(scene_t *scene, const char *text, const char *reply)
{
    command_t command;
    start_command(scene, &command, text);
    assert_string_equal(finish_command(scene, &command), reply);
}

static void lower_budgets(const scene_t *scene)
{
    for (int id = 1; id <= NODES; id++) {
        CAKE__SHARDS_FOR_EACH(shard, &consistent_of(&scene->site, id)->sharding)
        shard->runner->loop_budget = BUDGET;
    }
}

static void open_scene(scene_t *scene)
{
    open_shards(&scene->site);
    scene->from = key_on(&scene->site, 2, 0);
    scene->to = key_on(&scene->site, 3, 0);
    scene->source = shard_led_by(&scene->site, 2, 1)->number;
    scene->target = shard_led_by(&scene->site, 3, 1)->number;
    lower_budgets(scene);
}

static const cake__dataset_t *dataset_of(scene_t *scene, uint16_t shard, int id)
{
    const cake__executor_t *executor = &cake__shards_find(consistent_of(&scene->site, id), shard)->executor;
    while (executor->is_busy || cake__executor_state(executor) == NULL)
        wait_ms(&scene->site.test, 1);
    return cake__executor_state(executor);
}

/* Returns 0 for a missing key. */
static uint64_t checksum_of(scene_t *scene, uint16_t shard, int id, const test_key_t *key)
{
    const cake__object_t *object = cake__dataset_find(dataset_of(scene, shard, id), 0, S(key->text));
    return object == NULL ? 0 : cake__checksum_value(object);
}

static size_t count_staged(scene_t *scene)
{
    return cake__records_count(dataset_of(scene, scene->target, 3), CAKE__STAGED_RECORDS);
}

/* Returns once the target has the first piece. */
static void start_transfer(scene_t *scene, command_t *command, const char *text)
{
    start_command(scene, command, text);
    while (count_staged(scene) == 0) {
        assert_false(command->is_done);
        wait_ms(&scene->site.test, 1);
    }
}

/* The string has 40 pieces, which need several seconds. */
static void open_slow_scene(scene_t *scene)
{
    open_scene(scene);
    expect(scene, "SETRANGE FROM 79999 x", ":80000");
    move_nodes_apart(&scene->site);
}

static void fill_source(scene_t *scene, const char *arguments)
{
    char text[256];
    (void)snprintf(text, sizeof text, "EVAL \"for i=1,300 do redis.call(%s) end\" 1 FROM", arguments);
    expect(scene, text, "$-1");
}

static void every_type_arrives_with_its_ttls(void **state)
{
    static const char *const fills[] = {"'APPEND',KEYS[1],i..'abcdefghijklmnopqrstuvwxyz'",
                                        "'RPUSH',KEYS[1],i",
                                        "'RPUSH',KEYS[1],string.rep('x',i%100==0 and 20000 or 1)",
                                        "'SADD',KEYS[1],i",
                                        "'ZADD',KEYS[1],-i,i",
                                        "'HSET',KEYS[1],-i,i",
                                        "'HSETEX',KEYS[1],'EX',9000+i,'FIELDS',1,i,i",
                                        "'XADD',KEYS[1],i,'f',i"};
    scene_t scene;
    command_t command;
    open_scene(&scene);
    for (size_t i = 0; i < CAKE_COUNT_OF(fills); i++) {
        fill_source(&scene, fills[i]);
        expect(&scene, "EXPIRE FROM 9000", ":1");
        const uint64_t checksum = checksum_of(&scene, scene.source, 2, &scene.from);
        start_transfer(&scene, &command, i % 2 == 0 ? "RENAME FROM TO" : "COPY FROM TO REPLACE");
        assert_string_equal(finish_command(&scene, &command), i % 2 == 0 ? "+OK" : ":1");
        expect(&scene, "DEL FROM", i % 2 == 0 ? ":0" : ":1");
        for (int id = 1; id <= NODES; id++) {
            wait_ms(&scene.site.test, 300);
            assert_int_equal(checksum_of(&scene, scene.target, id, &scene.to), checksum);
        }
        assert_int_equal(count_staged(&scene), 0);
    }
    test_close(&scene.site.test);
}

static void only_the_writes_of_the_source_key_wait(void **state)
{
    scene_t scene;
    command_t rename, append;
    open_slow_scene(&scene);
    start_transfer(&scene, &rename, "RENAME FROM TO");
    start_command(&scene, &append, "APPEND FROM y");
    expect(&scene, "STRLEN FROM", ":80000");
    expect(&scene, "DBSIZE", ":1");
    expect(&scene, "SET TO old", "+OK");
    assert_false(rename.is_done || append.is_done);
    assert_string_equal(finish_command(&scene, &rename), "+OK");
    assert_string_equal(finish_command(&scene, &append), ":1");
    expect(&scene, "STRLEN TO", ":80000");
    test_close(&scene.site.test);
}

static void an_existing_destination_needs_no_transfer(void **state)
{
    scene_t scene;
    command_t rename;
    open_slow_scene(&scene);
    expect(&scene, "SET TO old", "+OK");
    start_command(&scene, &rename, "RENAMENX FROM TO");
    for (; !rename.is_done; wait_ms(&scene.site.test, 1))
        assert_int_equal(count_staged(&scene), 0);
    assert_string_equal(rename.reply, ":0");

    expect(&scene, "DEL TO", ":1");
    start_transfer(&scene, &rename, "RENAMENX FROM TO");
    expect(&scene, "SET TO new", "+OK");
    assert_string_equal(finish_command(&scene, &rename), ":0");
    expect(&scene, "STRLEN TO", ":3");
    expect(&scene, "STRLEN FROM", ":80000");
    assert_int_equal(count_staged(&scene), 0);
    test_close(&scene.site.test);
}

/* The write gets past the hold, as it would after an election. It changes a part that has already been sent. */
static void a_write_after_the_last_piece_is_not_lost(void **state)
{
    scene_t scene;
    command_t rename;
    open_slow_scene(&scene);
    cake__shard_t *source = shard_led_by(&scene.site, 2, 2);
    char write[64];
    start_transfer(&scene, &rename, "RENAME FROM TO");
    while (!rename.route->stream.is_last_round)
        wait_ms(&scene.site.test, 1);
    source->runner->shard_state.transfers.held_until_ns = 0;
    (void)snprintf(write, sizeof write, "SETRANGE %s 0 y\r\n", scene.from.text);
    assert_int_equal(call_shard(&scene.site, source, (cake__envelope_t){CAKE__VERB_RUN}, write).refusal,
                     CAKE__ACCEPTED);
    assert_string_equal(finish_command(&scene, &rename), "+OK");
    expect(&scene, "GETRANGE TO 0 0", "$1y");
    test_close(&scene.site.test);
}

/* The coordinator skips the remaining pieces. */
static void an_incomplete_copy_is_never_adopted(void **state)
{
    scene_t scene;
    command_t rename;
    open_slow_scene(&scene);
    start_transfer(&scene, &rename, "RENAME FROM TO");
    rename.route->stream.is_last_round = true;
    assert_string_equal(finish_command(&scene, &rename), "+OK");
    expect(&scene, "STRLEN TO", ":80000");
    test_close(&scene.site.test);
}

static void a_key_that_expires_on_its_way_replaces_nothing(void **state)
{
    scene_t scene;
    command_t rename;
    open_slow_scene(&scene);
    expect(&scene, "SET TO old", "+OK");
    expect(&scene, "PEXPIRE FROM 1000", ":1");
    start_transfer(&scene, &rename, "RENAME FROM TO");
    assert_string_equal(finish_command(&scene, &rename), "-ERR no such key");
    expect(&scene, "GET TO", "$3old");
    assert_int_equal(count_staged(&scene), 0);
    test_close(&scene.site.test);
}

static void expiring_fields_do_not_restart_a_transfer(void **state)
{
    scene_t scene;
    command_t rename, read;
    open_scene(&scene);
    move_nodes_apart(&scene.site);
    fill_source(&scene, "'HSETEX',KEYS[1],'PX',50*i,'FIELDS',1,i,i");
    start_transfer(&scene, &rename, "RENAME FROM TO");
    start_command(&scene, &read, "HGET FROM 1");
    for (; !rename.is_done; wait_ms(&scene.site.test, 1))
        assert_int_equal(rename.route->stream.count, 1);
    assert_string_equal(finish_command(&scene, &read), "$-1");
    expect(&scene, "HGET TO 1", "$-1");
    expect(&scene, "HGET TO 300", "$3300");
    test_close(&scene.site.test);
}

static void a_full_target_rejects_the_value(void **state)
{
    scene_t scene;
    open_slow_scene(&scene);
    cake__shard_t *target = shard_led_by(&scene.site, 3, 3);
    target->runner->defaults[CAKE__SETTING_MAX_MEMORY] = 40000;
    command_t rename;
    start_transfer(&scene, &rename, "RENAME FROM TO");
    for (; !rename.is_done; wait_ms(&scene.site.test, 1))
        assert_true(cake__dataset_bytes(dataset_of(&scene, scene.target, 3)) < 41000);
    assert_string_equal(rename.reply, "-OOM command not allowed when used memor");
    expect(&scene, "APPEND FROM y", ":80001");
    assert_int_equal(count_staged(&scene), 0);
    test_close(&scene.site.test);
}

static void the_lock_of_a_backup_deletes_the_staged_keys(void **state)
{
    scene_t scene;
    command_t rename;
    open_slow_scene(&scene);
    cake__shard_t *target = shard_led_by(&scene.site, 3, 3);
    const cake__envelope_t lock = {CAKE__VERB_PREPARE, CAKE__LOCKS_ALL, .id = 7, .patience_ms = 60000};
    start_transfer(&scene, &rename, "RENAME FROM TO");
    assert_int_equal(call_shard(&scene.site, target, lock, "").refusal, CAKE__ACCEPTED);
    for (unsigned ms = 0; ms < 1000; ms++, wait_ms(&scene.site.test, 1))
        assert_int_equal(count_staged(&scene), 0);
    assert_true(call_shard(&scene.site, target, (cake__envelope_t){CAKE__VERB_ABORT, .id = 7}, "").held_locks);
    assert_string_equal(finish_command(&scene, &rename), "+OK");
    expect(&scene, "STRLEN TO", ":80000");
    test_close(&scene.site.test);
}

/* Returns whether the command had ended before the crash. */
static bool crash_during_rename(int id, unsigned ms)
{
    scene_t scene;
    command_t rename;
    open_scene(&scene);
    expect(&scene, "SETRANGE FROM 4999 x", ":5000");
    const uint64_t checksum = checksum_of(&scene, scene.source, 2, &scene.from);
    move_nodes_apart(&scene.site);
    start_command(&scene, &rename, "RENAME FROM TO");
    wait_ms(&scene.site.test, ms);
    const bool had_ended = rename.is_done;
    crash_node(&scene.site.test, id);
    wait_ms(&scene.site.test, 12000);

    const int survivor = id % NODES + 1;
    const uint64_t from = checksum_of(&scene, scene.source, survivor, &scene.from);
    const uint64_t to = checksum_of(&scene, scene.target, survivor, &scene.to);
    assert_true((from == checksum && to == 0) || (from == 0 && to == checksum));
    if (id != 1 || had_ended) {
        assert_string_equal(rename.reply, "+OK");
        assert_int_equal(to, checksum);
    }
    assert_int_equal(cake__records_count(dataset_of(&scene, scene.target, survivor), CAKE__STAGED_RECORDS), 0);
    if (id == 1) {
        char write[64];
        (void)snprintf(write, sizeof write, "DEL %s\r\n", scene.from.text);
        cake__shard_t *source = cake__shards_find(consistent_of(&scene.site, 2), scene.source);
        assert_int_equal(call_shard(&scene.site, source, (cake__envelope_t){CAKE__VERB_RUN}, write).refusal,
                         CAKE__ACCEPTED);
    }
    test_close(&scene.site.test);
    return had_ended;
}

/* Each step of the protocol takes two round trips. */
static void any_node_may_crash_at_any_step(void **state)
{
    for (int id = 1; id <= NODES; id++) {
        for (unsigned ms = ROUND_TRIP_MS; !crash_during_rename(id, ms); ms += 3 * ROUND_TRIP_MS / 2) {
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_type_arrives_with_its_ttls),
        cmocka_unit_test(only_the_writes_of_the_source_key_wait),
        cmocka_unit_test(an_existing_destination_needs_no_transfer),
        cmocka_unit_test(a_write_after_the_last_piece_is_not_lost),
        cmocka_unit_test(an_incomplete_copy_is_never_adopted),
        cmocka_unit_test(a_key_that_expires_on_its_way_replaces_nothing),
        cmocka_unit_test(expiring_fields_do_not_restart_a_transfer),
        cmocka_unit_test(a_full_target_rejects_the_value),
        cmocka_unit_test(the_lock_of_a_backup_deletes_the_staged_keys),
        cmocka_unit_test(any_node_may_crash_at_any_step),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
