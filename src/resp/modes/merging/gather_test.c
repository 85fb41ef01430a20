/* These tests join replies that no healthy shard would send. sharded_keyspace_test.c tests the real replies. */
#include "resp/modes/merging/merging.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/* One part has the two replies of a command like EXISTS. */
static void assert_sum(const char *replies, const char *expected)
{
    cake__resp_context_t context = {.alloc = &cake__libc_alloc};
    cake__scatter_part_t part = {.replies.alloc = context.alloc, .replied = 2};
    cake__scatter_piece_t pieces[] = {{.part = &part, .position = 0}, {.part = &part, .position = 1}};
    cake__scatter_t scatter = {.context = &context, .pieces = pieces, .count = 2, .reply_bytes = strlen(replies)};
    cake__buf_t out = {.alloc = context.alloc};
    cake__resp_call_t call = {.command = &(cake__command_t){.spread = SPREAD_SUM}, .reply = {&out, 2}};
    cake__put_bytes(&part.replies, replies, strlen(replies));
    cake__gather_replies(&scatter, &call, scatter.count);
    cake__put_u8(&out, 0);
    assert_string_equal((const char *)out.data, expected);
    cake__buf_free(&part.replies);
    cake__buf_free(&out);
}

static void a_sum_that_overflows_is_an_error(void **state)
{
    assert_sum(":9223372036854775806\r\n:1\r\n", ":9223372036854775807\r\n");
    assert_sum(":9223372036854775807\r\n:1\r\n", "-ERR a shard has replied with an impossible count\r\n");
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_sum_that_overflows_is_an_error)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
