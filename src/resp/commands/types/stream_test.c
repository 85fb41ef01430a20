/* Tests of how stream commands use a dataset: the bytes that they log, their budget, and the validation of dumps. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "resp/commands/types/stream.h"

#include "rdb/rdb.h"
#include "resp/commands/dump.h"
#include "resp/commands/registry.h"

#define STREAM_KEY cake__slice_str("s")

typedef struct {
    cake__runtime_t runtime;
    cake__caller_t caller;
    cake__direct_t direct;
    cake__txn_t txn;
    cake__buf_t out;
    cake__resp_call_t call;
} stream_fixture_t;

static bool wants_no_events(const cake__resp_call_t *call, char class)
{
    return false;
}

static void ignore_event(cake__resp_call_t *call, char class, const char *event, cake_slice_t key)
{
}

static bool allow_subcommand(cake__resp_call_t *call, const cake__command_t *subcommand)
{
    return true;
}

static uint64_t no_entry_limit(const cake__resp_call_t *call)
{
    return 0;
}

static const cake__caller_ops_t caller_ops = {.wants_events = wants_no_events,
                                              .notify = ignore_event,
                                              .may_run_subcommand = allow_subcommand,
                                              .stream_node_entries = no_entry_limit};

/* Runs a command without committing it, and returns the error of the transaction. */
static int run_line(stream_fixture_t *fixture, const char *line)
{
    cake_slice_t words[16];
    cake__resp_call_t call = fixture->call;
    for (call.argv = words; *line != '\0'; line += strspn(line, " ")) {
        words[call.argc] = cake__slice(line, strcspn(line, " "));
        line += words[call.argc++].len;
    }
    cake__buf_clear(&fixture->out);
    cake__effect_writer_truncate(&fixture->direct.effects, 0);
    call.command = cake__command_find(&fixture->runtime.table, words[0]);
    call.command->run(&call);
    return fixture->txn.err;
}

static void roll_back(stream_fixture_t *fixture)
{
    cake__dataset_roll_back(fixture->direct.dataset);
    fixture->direct.budget = SIZE_MAX;
    fixture->txn.err = 0;
}

/* The stream has 200 entries and two groups. Three consumers have pending entries. */
static int set_up(void **state)
{
    const cake_alloc_t *alloc = &cake__libc_alloc;
    stream_fixture_t *fixture = *state = cake__calloc(alloc, 1, sizeof *fixture);
    cake__command_table_add(&fixture->runtime.table, cake__data_commands);
    fixture->caller = (cake__caller_t){.ops = &caller_ops, .runtime = &fixture->runtime};
    fixture->direct = (cake__direct_t){cake__dataset_new(alloc), .effects.bytes.alloc = alloc, .budget = SIZE_MAX};
    fixture->txn = (cake__txn_t){.alloc = alloc, .now_ms = 1700000000000};
    cake__direct_attach(&fixture->txn, &fixture->direct);
    fixture->out.alloc = alloc;
    fixture->call = (cake__resp_call_t){
        .reply = {&fixture->out, 2}, .txn = &fixture->txn, .caller = &fixture->caller, .db.has_dataset = true};
    for (int i = 0; i < 200; i++)
        (void)run_line(fixture, "XADD s * f v");
    (void)run_line(fixture, "XGROUP CREATE s g 0");
    (void)run_line(fixture, "XGROUP CREATE s h 0");
    (void)run_line(fixture, "XREADGROUP GROUP g a COUNT 2 STREAMS s >");
    (void)run_line(fixture, "XREADGROUP GROUP g b COUNT 1 STREAMS s >");
    (void)run_line(fixture, "XREADGROUP GROUP h a COUNT 1 STREAMS s >");
    cake__dataset_commit(fixture->direct.dataset);
    return fixture->txn.err;
}

static int tear_down(void **state)
{
    stream_fixture_t *fixture = *state;
    cake__dataset_free(fixture->direct.dataset);
    cake__buf_free(&fixture->direct.effects.bytes);
    cake__buf_free(&fixture->out);
    cake__free(&cake__libc_alloc, fixture);
    return 0;
}

static void xadd_logs_only_its_entry(void **state)
{
    stream_fixture_t *fixture = *state;
    assert_int_equal(run_line(fixture, "XADD s MAXLEN ~ 150 * f v"), 0);
    assert_in_range(fixture->direct.effects.bytes.len, 1, 24);
}

static void the_budget_that_a_command_uses_depends_on_its_result(void **state)
{
    static const struct {
        const char *line;
        int err;
    } cases[] = {{"XRANGE s - +", CAKE__PAUSED},
                 {"XREVRANGE s + - COUNT 5", 0},
                 {"XREAD STREAMS s 0", CAKE__PAUSED},
                 {"XINFO STREAM s", 0},
                 {"XINFO STREAM s FULL COUNT 0", CAKE__PAUSED},
                 {"XREADGROUP GROUP g c NOACK STREAMS s >", CAKE__PAUSED},
                 {"XREADGROUP GROUP g c COUNT 2 STREAMS s >", 0},
                 {"XTRIM s MINID 1700000000000-2", 0},
                 {"XTRIM s MAXLEN 0", CAKE__PAUSED}};
    stream_fixture_t *fixture = *state;
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++) {
        fixture->direct.budget = 50;
        assert_int_equal(run_line(fixture, cases[i].line), cases[i].err);
        roll_back(fixture);
    }
}

/* Some changes of a dump give another valid stream, on which the commands must then work. */
static bool restore_and_use(stream_fixture_t *fixture, cake_slice_t dump)
{
    static const char *const lines[] = {"XINFO STREAM s FULL", "XAUTOCLAIM s g c 0 -", "XGROUP DESTROY s g",
                                        "XGROUP DESTROY s h", "XTRIM s MAXLEN 0"};
    bool is_valid = cake__dump_check(&fixture->call, dump);
    if (is_valid && cake__direct_delete(&fixture->txn, STREAM_KEY))
        cake__dump_restore(&fixture->call, STREAM_KEY, dump);
    is_valid &= fixture->txn.err == 0;
    for (size_t i = 0; is_valid && i < CAKE_COUNT_OF(lines); i++) {
        cake__buf_t again = {.alloc = fixture->txn.alloc};
        assert_int_equal(run_line(fixture, lines[i]), 0);
        cake__dump_write(&fixture->call, cake__direct_find(&fixture->txn, STREAM_KEY), &again);
        assert_true(cake__dump_check(&fixture->call, cake__buf_slice(&again)));
        cake__buf_free(&again);
    }
    roll_back(fixture);
    return is_valid;
}

static void restore_rejects_the_streams_that_commands_cannot_use(void **state)
{
    stream_fixture_t *fixture = *state;
    cake__buf_t dump = {.alloc = fixture->txn.alloc};
    assert_int_equal(run_line(fixture, "XGROUP CREATE s f 0"), 0);
    assert_int_equal(run_line(fixture, "XGROUP CREATECONSUMER s g c"), 0);
    assert_int_equal(run_line(fixture, "XTRIM s MAXLEN 2"), 0);
    cake__dataset_commit(fixture->direct.dataset);
    cake__dump_write(&fixture->call, cake__direct_find(&fixture->txn, STREAM_KEY), &dump);
    assert_true(restore_and_use(fixture, cake__buf_slice(&dump)));
    const size_t value_len = dump.len - 10;
    for (size_t bit = 8; bit < 8 * value_len; bit++) {
        dump.len = value_len;
        dump.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
        cake__rdb_dump_seal(&dump, CAKE__RDB_VERSION_REDIS_7_0);
        (void)restore_and_use(fixture, cake__buf_slice(&dump));
        dump.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
    }
    cake__buf_free(&dump);
}

/* The string claims 64,000 bytes. Its first instruction is invalid, so any expansion ends with an error reply. */
static void restore_spends_its_budget_before_it_expands_a_string(void **state)
{
    static const uint8_t header[] = {CAKE__RDB_AS_STRING, CAKE__RDB_LZF, 0x43, 0xe8, 0x80, 0, 0, 0xfa, 0};
    stream_fixture_t *fixture = *state;
    cake__buf_t dump = {.alloc = fixture->txn.alloc};
    cake__put_bytes(&dump, header, sizeof header);
    for (int i = 0; i < 1000; i++)
        cake__put_u8(&dump, 0xff);
    cake__rdb_dump_seal(&dump, CAKE__RDB_VERSION_REDIS_7_0);
    fixture->direct.budget = 50;
    assert_false(cake__dump_check(&fixture->call, cake__buf_slice(&dump)));
    assert_int_equal(fixture->txn.err, CAKE__PAUSED);
    roll_back(fixture);
    assert_false(cake__dump_check(&fixture->call, cake__buf_slice(&dump)));
    assert_int_equal(fixture->txn.err, 0);
    cake__buf_free(&dump);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(xadd_logs_only_its_entry, set_up, tear_down),
        cmocka_unit_test_setup_teardown(the_budget_that_a_command_uses_depends_on_its_result, set_up, tear_down),
        cmocka_unit_test_setup_teardown(restore_rejects_the_streams_that_commands_cannot_use, set_up, tear_down),
        cmocka_unit_test_setup_teardown(restore_spends_its_budget_before_it_expands_a_string, set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
