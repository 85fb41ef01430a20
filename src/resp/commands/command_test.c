/* Tests what the rows say about the keys, flags and ACL categories of commands. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "resp/server/server.h"
#include "resp/commands/registry.h"

static cake__command_table_t table;

/* The arguments of the result are valid until the next call. */
static cake__resp_call_t call_of(const char *line)
{
    static cake_slice_t argv[16];
    cake__resp_call_t call = {.argv = argv};
    for (; *line != '\0'; line += strspn(line, " ")) {
        argv[call.argc] = cake__slice(line, strcspn(line, " "));
        line += argv[call.argc++].len;
    }
    call.command = cake__command_find(&table, argv[0]);
    return call;
}

static unsigned flags_of(const char *line)
{
    const cake__resp_call_t call = call_of(line);
    return cake__call_flags(&call);
}

static unsigned key_flags_of(const char *line, size_t position)
{
    const cake__resp_call_t call = call_of(line);
    return cake__command_key_flags(call.command, call.argv, call.argc, position);
}

static unsigned categories_of(const char *line)
{
    const cake__resp_call_t call = call_of(line);
    return cake__command_categories(cake__command_resolve(call.command, call.argv, call.argc));
}

static void each_command_finds_its_keys(void **state)
{
    static const char *const lines[] = {"get K",
                                        "mset K v K v",
                                        "msetex 2 K v K v ex 1",
                                        "msetex 2 a v b",
                                        "blpop K K 0",
                                        "bitop and K K K",
                                        "zunionstore K 2 K K weights 1 2",
                                        "zunion 1 K withscores",
                                        "blmpop 0 2 K K left",
                                        "sintercard 9 a",
                                        "object encoding K",
                                        "object help",
                                        "xread count 1 block 0 streams K K 0 $",
                                        "xreadgroup group streams streams noack streams K >",
                                        "xread streams a b 0",
                                        "xgroup create K g $",
                                        "xinfo help",
                                        "sort K by store store K",
                                        "georadius K 0 0 1 m storedist K",
                                        "eval s 1 K a",
                                        "keys *"};
    for (size_t i = 0; i < CAKE_COUNT_OF(lines); i++) {
        const cake__resp_call_t call = call_of(lines[i]);
        size_t key = 0;
        for (size_t at = 1; at < call.argc; at++) {
            if (*(const char *)call.argv[at].data == 'K')
                assert_int_equal(key = cake__next_key(&call, key), at);
        }
        assert_int_equal(cake__next_key(&call, key), 0);
    }
}

static void options_change_the_flags(void **state)
{
    const unsigned of_set = CMD_BLIND | CMD_VALIDATED | CMD_IGNORES_VALUE;
    assert_int_equal(flags_of("set k get") & of_set, CMD_BLIND | CMD_IGNORES_VALUE);
    assert_int_equal(flags_of("set k v ex 1") & of_set, CMD_BLIND | CMD_IGNORES_VALUE);
    assert_int_equal(flags_of("set k v ex 1 nx") & of_set, CMD_VALIDATED | CMD_IGNORES_VALUE);
    assert_int_equal(flags_of("set k v get") & of_set, CMD_VALIDATED);
    assert_int_equal(flags_of("msetex 2 k v get nx px 1") & of_set, CMD_BLIND | CMD_IGNORES_VALUE);
    assert_int_equal(flags_of("msetex 1 k ex xx") & of_set, CMD_VALIDATED | CMD_IGNORES_VALUE);
    assert_int_equal(flags_of("delex k") & of_set, CMD_BLIND | CMD_IGNORES_VALUE);
    assert_int_equal(flags_of("delex k ifne v") & of_set, CMD_VALIDATED);
    assert_true((flags_of("expire k 1") & ~flags_of("expire k 1 gt") & CMD_IGNORES_VALUE) != 0);
    assert_true((flags_of("georadius k 0 0 1 m store d") & ~flags_of("georadius k 0 0 1 m asc") & CMD_WRITE) != 0);
    assert_true((flags_of("xread block 0 streams k $") & ~flags_of("xread streams a block 0 0") & CMD_BLOCKING) != 0);
}

static void each_key_has_its_own_access(void **state)
{
    assert_int_equal(key_flags_of("zunionstore d 2 a b", 1), KEY_OW | KEY_UPDATE);
    assert_int_equal(key_flags_of("zunionstore d 2 a b", 4), KEY_RO | KEY_ACCESS);
    assert_int_equal(key_flags_of("sort a store d", 3), KEY_OW | KEY_UPDATE);
    assert_int_equal(key_flags_of("set k v", 1), KEY_OW | KEY_UPDATE);
    assert_int_equal(key_flags_of("set k v get", 1), KEY_RW | KEY_ACCESS | KEY_UPDATE);
    assert_int_equal(key_flags_of("msetex 2 j v k v", 4), KEY_OW | KEY_UPDATE);
    assert_int_equal(key_flags_of("delex k", 1), KEY_RM | KEY_DELETE);
    assert_int_equal(key_flags_of("delex k ifeq v", 1), KEY_RW | KEY_ACCESS | KEY_DELETE);
    assert_int_equal(key_flags_of("xgroup destroy k g", 2), KEY_RW | KEY_DELETE);
}

static void the_categories_are_those_of_redis(void **state)
{
    assert_int_equal(categories_of("get"), ACL_READ | ACL_STRING | ACL_FAST);
    assert_int_equal(categories_of("blpop"), ACL_WRITE | ACL_LIST | ACL_SLOW | ACL_BLOCKING);
    assert_int_equal(categories_of("georadius"), ACL_WRITE | ACL_GEO | ACL_SLOW);
    assert_int_equal(categories_of("client"), ACL_SLOW);
    assert_int_equal(categories_of("client kill"), ACL_ADMIN | ACL_CONNECTION | ACL_SLOW | ACL_DANGEROUS);
    assert_int_equal(categories_of("function load"), ACL_WRITE | ACL_SCRIPTING | ACL_SLOW);
    assert_int_equal(categories_of("xinfo stream"), ACL_READ | ACL_STREAM | ACL_SLOW);
}

static void check_row(const cake__command_t *row)
{
    assert_true(row->group == GROUP_UNSUPPORTED || (row->syntax != NULL && row->summary != NULL));
    for (size_t i = 0; i < CAKE__KEY_SPECS_MAX; i++) {
        const bool writes_key = (row->keys[i].flags & (KEY_RW | KEY_OW | KEY_RM)) != 0;
        assert_true(!writes_key || cake__may_write(row));
        assert_true(row->keys[i].search != CAKE__KEYS_BY_KEYWORD || row->find_key != NULL);
    }
    assert_true(row->refine_flags == NULL || row->arity < 0);
    for (const cake__command_t *subcommand = row->subcommands; subcommand != NULL && subcommand->name != NULL;
         subcommand++) {
        check_row(subcommand);
        assert_true((strcmp(subcommand->name, "help") == 0) == (subcommand[1].name == NULL));
    }
}

/* A command on data without one of these flags would escape the tracking of reads, and the checks of writes. */
static void every_row_is_complete(void **state)
{
    for (size_t i = 0; i < CAKE__COMMAND_SLOTS; i++) {
        const cake__command_t *row = table.slots[i].command;
        if (row == NULL)
            continue;
        const unsigned kinds =
            row->flags & (CMD_WRITE | CMD_READONLY | CMD_WATCH | CMD_INDIRECT | CMD_NO_DATA | CMD_ON_LOOP);
        if (__builtin_popcount(kinds) != 1)
            fail_msg("%s needs exactly one flag for its use of data", row->name);
        check_row(row);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_command_finds_its_keys), cmocka_unit_test(options_change_the_flags),
        cmocka_unit_test(each_key_has_its_own_access), cmocka_unit_test(the_categories_are_those_of_redis),
        cmocka_unit_test(every_row_is_complete),
    };
    cake__command_table_add(&table, cake__data_commands);
    cake__command_table_add(&table, cake__server_commands);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
