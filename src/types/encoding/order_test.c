#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "base/random.h"
#include "types/encoding/order.h"

#define MEMBERS 5000

static int by_place(const void *a, const void *b)
{
    const cake__scored_t *left = *(cake__scored_t *const *)a, *right = *(cake__scored_t *const *)b;
    int names = memcmp(left->name.data, right->name.data, 4);
    return left->score != right->score ? (left->score > right->score) - (left->score < right->score) : names;
}

/* Whatever comes and goes, the order is that of a sorted array. */
static void the_order_is_that_of_the_scores(void **state)
{
    static cake__scored_t members[MEMBERS];
    static uint32_t names[MEMBERS];
    static cake__scored_t *sorted[MEMBERS];
    cake__order_t order = {.alloc = &cake__libc_alloc};
    cake__random_t random;
    (void)state;
    cake__random_init(&random, 1);
    for (uint32_t step = 0; step < 60000; step++) {
        uint32_t i = (uint32_t)cake__random_below(&random, MEMBERS);
        cake__scored_t *member = &members[i];
        bool is_there = member->name.len > 0;
        if (is_there)
            cake__order_remove(&order, member);
        names[i] = i;
        member->name = cake__slice(&names[i], is_there && step % 3 == 0 ? 0 : 4);
        member->score = cake__random_below(&random, 100);
        if (member->name.len > 0)
            assert_int_equal(cake__order_add(&order, member), 0);
        if (step % 5000 != 4999)
            continue;
        size_t count = 0;
        for (uint32_t k = 0; k < MEMBERS; k++) {
            if (members[k].name.len > 0)
                sorted[count++] = &members[k];
        }
        qsort(sorted, count, sizeof(void *), by_place);
        assert_int_equal(order.count, count);
        cake__order_walk_t up = cake__order_from(&order, count / 3, false), down = cake__order_from(&order, 7, true);
        for (size_t k = count / 3; k < count; k++)
            assert_ptr_equal(cake__order_next(&up), sorted[k]);
        for (size_t k = count - 7; k > 0; k--)
            assert_ptr_equal(cake__order_next(&down), sorted[k - 1]);
        assert_null(cake__order_next(&up));
        assert_null(cake__order_next(&down));
        for (size_t k = 0; k < count; k += 97)
            assert_int_equal(cake__order_place(&order, sorted[k]->score, sorted[k]->name), k);
    }
    while (order.count > 0) { /* Removing from the middle empties whole blocks. */
        cake__order_walk_t middle = cake__order_from(&order, order.count / 2, false);
        const cake__scored_t *member = cake__order_next(&middle);
        assert_ptr_equal(member, sorted[order.count / 2]);
        memmove(sorted + order.count / 2, sorted + order.count / 2 + 1, (order.count - 1) / 2 * sizeof(void *));
        cake__order_remove(&order, member);
    }
    cake__order_free(&order);
}

static void scores_sort_as_numbers(void **state)
{
    static const double scores[] = {-INFINITY, -1e300, -2, -1.5, -1e-300, 0, 1e-300, 1, 1.5, 1e300, INFINITY};
    uint64_t before = 0, now, zero;
    (void)state;
    for (size_t i = 0; i < CAKE_COUNT_OF(scores); i++) {
        assert_true(cake__score_sortable(scores[i], &now));
        assert_true(now > before);
        assert_true(cake__score_of(now) == scores[i]);
        before = now;
    }
    assert_true(cake__score_sortable(0, &zero) && cake__score_sortable(-0.0, &now) && zero == now);
    assert_false(cake__score_sortable(NAN, &now));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_order_is_that_of_the_scores),
        cmocka_unit_test(scores_sort_as_numbers),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
