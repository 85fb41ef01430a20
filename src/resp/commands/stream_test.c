/* Tests of how stream commands use a dataset: the bytes that they log, their budget, and the validation of rows. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "resp/commands/stream.h"

#include "resp/server.h"
#include "types/dataset/dump.h"

#define KEY cake__slice_str("s")

typedef struct {
    cake__resp_server_t server;
    cake__resp_client_t client;
    cake__direct_t direct;
    cake__txn_t txn;
    cake__buf_t out;
    cake__resp_call_t call;
} stream_fixture_t;

/* Runs a command without committing it, and returns the error of the transaction. */
static int run_line(stream_fixture_t *fixture, const char *line)
{
    cake_slice_t words[16];
    cake__resp_call_t call = fixture->call;
    for (call.words = words; *line != '\0'; line += strspn(line, " ")) {
        words[call.count] = cake__slice(line, strcspn(line, " "));
        line += words[call.count++].len;
    }
    cake__buf_clear(&fixture->out);
    cake__effect_writer_truncate(&fixture->direct.effects, 0);
    cake__command_find(&fixture->server.table, words[0])->run(&call);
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
    cake__commands_init(&fixture->server.table);
    fixture->client.server = &fixture->server;
    fixture->direct = (cake__direct_t){cake__dataset_new(alloc), .effects.bytes.alloc = alloc, .budget = SIZE_MAX};
    fixture->txn = (cake__txn_t){.alloc = alloc, .direct = &fixture->direct, .now_ms = 1700000000000};
    fixture->out.alloc = alloc;
    fixture->call =
        (cake__resp_call_t){&fixture->client, &fixture->txn, .reply = {&fixture->out, 2}, .is_consistent = true};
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

static bool can_be_restored(stream_fixture_t *fixture)
{
    cake__reader_t effects;
    cake__dump_write(cake__direct_find(&fixture->txn, KEY), &fixture->out);
    assert_int_equal(cake__dump_open(cake__buf_slice(&fixture->out), &effects), 0);
    return cake__stream_check(fixture->txn.alloc, effects) == 0;
}

/* Some changes of a row give another valid stream, on which the commands must then work. */
static bool check_changed_row(stream_fixture_t *fixture, cake_slice_t old_name, cake_slice_t name, cake_slice_t value)
{
    static const char *const lines[] = {"XINFO STREAM s FULL", "XAUTOCLAIM s g c 0 -", "XGROUP DESTROY s g",
                                        "XGROUP DESTROY s h", "XTRIM s MAXLEN 0"};
    cake__direct_remove(&fixture->txn, CAKE__KEY_STREAM, KEY, old_name);
    cake__direct_put(&fixture->txn, CAKE__KEY_STREAM, KEY, name, value, 0);
    const bool is_valid = can_be_restored(fixture);
    for (size_t i = 0; is_valid && i < CAKE_COUNT_OF(lines); i++) {
        assert_int_equal(run_line(fixture, lines[i]), 0);
        assert_true(can_be_restored(fixture));
    }
    roll_back(fixture);
    return is_valid;
}

static void validation_rejects_the_rows_that_commands_cannot_use(void **state)
{
    stream_fixture_t *fixture = *state;
    assert_int_equal(run_line(fixture, "XTRIM s MAXLEN 2"), 0);
    cake__dataset_commit(fixture->direct.dataset);
    const cake__order_t *rows = cake__direct_order(&fixture->txn, CAKE__KEY_STREAM, KEY);
    for (size_t rank = 0; rank < rows->count; rank++) {
        const cake__scored_t row = cake__order_at(rows, rank);
        uint8_t bytes[64], name_copy[64]; /* A rollback may free the page of the row. */
        const cake_slice_t old_name = cake__slice(memcpy(name_copy, row.name.data, row.name.len), row.name.len);
        const cake_slice_t name = cake__slice(bytes, old_name.len);
        const cake_slice_t value = cake__slice(bytes + name.len, row.value.len);
        memcpy(bytes, old_name.data, name.len);
        memcpy(bytes + name.len, row.value.data, value.len);
        assert_true(check_changed_row(fixture, old_name, name, value));
        assert_false(check_changed_row(fixture, old_name, cake__slice(bytes, 0), value));
        for (size_t bit = 0; bit < 8 * (name.len + value.len); bit++) {
            bytes[bit / 8] ^= (uint8_t)(1u << bit % 8);
            (void)check_changed_row(fixture, old_name, name, value);
            bytes[bit / 8] ^= (uint8_t)(1u << bit % 8);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(xadd_logs_only_its_entry, set_up, tear_down),
        cmocka_unit_test_setup_teardown(the_budget_that_a_command_uses_depends_on_its_result, set_up, tear_down),
        cmocka_unit_test_setup_teardown(validation_rejects_the_rows_that_commands_cannot_use, set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
