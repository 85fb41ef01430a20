/* These tests drive the queues without a server, so that they can choose any order of attempts, results and signals. */
#include "resp/blocking/waiters.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#include "base/random.h"

#define WORKERS 8u
#define KEYS    2u

typedef enum stage { UNBLOCKED, SLEEPING, DUE, SENT, ANSWERED } stage_t;

typedef struct {
    cake__waiter_t waiter;
    stage_t stage;
    size_t first_key;
    size_t key_count;
    uint64_t most;
    bool is_stuck;       /* The worker never makes another attempt. */
    uint64_t seen_count; /* The latest attempt has seen this many changes. */
    char reply[32];      /* The reply is empty if the attempt has found nothing. */
} worker_t;

typedef struct {
    cake__waiters_t waiters;
    worker_t workers[WORKERS];
    uint64_t lengths[KEYS];
    cake__signal_t changes[256];
    uint64_t change_count;
    uint64_t signaled_count;
    uint64_t now_ns;
} model_t;

static const cake_slice_t keys[KEYS] = {{"a", 1}, {"b", 1}};

static void wake_worker(cake__waiter_t *waiter)
{
    CAKE_CONTAINER_OF(waiter, worker_t, waiter)->stage = DUE;
}

static void open_model(model_t *model)
{
    *model = (model_t){.now_ns = 0};
    cake__waiters_init(&model->waiters, &cake__libc_alloc, wake_worker);
    for (worker_t *worker = model->workers; worker < model->workers + WORKERS; worker++) {
        *worker = (worker_t){.key_count = 1, .most = 1};
        cake__waiter_init(&worker->waiter);
    }
}

static void leave(model_t *model, worker_t *worker, const char *reply)
{
    cake__waiter_leave(&model->waiters, &worker->waiter, cake__slice_str(reply));
    worker->stage = UNBLOCKED;
}

static void close_model(model_t *model)
{
    for (size_t i = 0; i < WORKERS; i++)
        leave(model, &model->workers[i], "");
    cake__waiters_free(&model->waiters);
}

static void push(model_t *model, size_t key, uint64_t count, cake__signal_type_t type)
{
    model->lengths[key] += count;
    model->changes[model->change_count++] = (cake__signal_t){type, 0, keys[key], CAKE__KEY_LIST, .count = count};
}

static void signal_change(model_t *model)
{
    if (model->signaled_count < model->change_count)
        cake__waiters_signal(&model->waiters, &model->changes[model->signaled_count++]);
}

static void dispatch(model_t *model)
{
    (void)cake__waiters_dispatch(&model->waiters, model->now_ns += 5000000);
}

static void run_attempt(model_t *model, worker_t *worker)
{
    worker->reply[0] = '\0';
    worker->seen_count = model->change_count;
    for (size_t key = worker->first_key; key < worker->first_key + worker->key_count; key++) {
        if (model->lengths[key] == 0)
            continue;
        model->lengths[key] -= cake__min_u64(model->lengths[key], worker->most);
        (void)snprintf(worker->reply, sizeof worker->reply, "*2\r\n$1\r\n%c\r\n$1\r\nx\r\n", (char)('a' + key));
        return;
    }
}

static void take_result(model_t *model, worker_t *worker)
{
    const cake__wait_t wait = {CAKE__KEY_LIST, keys + worker->first_key, worker->key_count, .most = worker->most};
    worker->stage = SLEEPING;
    if (worker->reply[0] != '\0')
        leave(model, worker, worker->reply);
    else if (worker->waiter.state != CAKE__WAITER_IDLE)
        cake__waiter_sleep(&model->waiters, &worker->waiter);
    else
        assert_true(
            cake__waiter_join(&model->waiters, &worker->waiter, 0, &wait, model->signaled_count > worker->seen_count));
}

static void advance(model_t *model, worker_t *worker)
{
    if (worker->stage == DUE && worker->is_stuck) {
        cake__waiter_stall(&model->waiters, &worker->waiter);
    } else if (worker->stage == DUE) {
        cake__waiter_begin_attempt(&worker->waiter);
        worker->stage = SENT;
    } else if (worker->stage == SENT) {
        run_attempt(model, worker);
        worker->stage = ANSWERED;
    } else if (worker->stage == ANSWERED) {
        take_result(model, worker);
    }
}

static void settle(model_t *model)
{
    while (model->signaled_count < model->change_count)
        signal_change(model);
    for (size_t i = 0; i < 6 * WORKERS; i++) {
        dispatch(model);
        for (size_t j = 0; j < WORKERS; j++)
            advance(model, &model->workers[j]);
    }
}

static void a_round_does_not_pass_an_attempt_that_may_find_nothing(void **state)
{
    model_t model;
    worker_t *first = &model.workers[0], *second = &model.workers[1];
    open_model(&model);
    first->stage = second->stage = DUE;
    settle(&model);
    push(&model, 0, 1, CAKE__SIGNAL_ELEMENTS);
    signal_change(&model);
    dispatch(&model);
    model.lengths[0] = 0;
    advance(&model, first);
    advance(&model, first);
    push(&model, 0, 1, CAKE__SIGNAL_ELEMENTS);
    signal_change(&model);
    dispatch(&model);
    settle(&model);
    assert_int_equal(first->stage, UNBLOCKED);
    assert_int_equal(second->stage, SLEEPING);
    close_model(&model);
}

static void take_random_step(model_t *model, cake__random_t *random)
{
    worker_t *worker = &model->workers[cake__random_below(random, WORKERS)];
    const size_t key = (size_t)cake__random_below(random, KEYS);
    const uint64_t choice = cake__random_below(random, 40), count = 1 + cake__random_below(random, 3);
    if (choice < 2)
        push(model, key, count, choice == 0 && count == 3 ? CAKE__SIGNAL_REPLACED : CAKE__SIGNAL_ELEMENTS);
    else if (choice == 2) /* A client of another node pops. */
        model->lengths[key] -= model->lengths[key] > 0;
    else if (choice == 3)
        leave(model, worker, count == 1 ? "" : count == 2 ? "-UNCERTAIN \r\n" : "*-1\r\n");
    else if (choice == 4)
        cake__waiter_set_ranks(&worker->waiter, cake__slice_str("\2\1"));
    else if (choice == 5 && worker->stage == SLEEPING)
        worker->is_stuck = count == 1;
    else if (choice == 6)
        cake__waiters_expect(&model->waiters, 0, keys[key]);
    else if (choice < 10)
        signal_change(model);
    else if (choice < 15)
        dispatch(model);
    else if (worker->stage != UNBLOCKED)
        advance(model, worker);
    else
        *worker = (worker_t){.stage = DUE, .first_key = key, .key_count = key == 0 ? 1 + choice % 2 : 1, .most = count};
    if (worker->waiter.state == CAKE__WAITER_IDLE)
        cake__waiter_init(&worker->waiter);
}

static void no_history_leaves_a_sleeper_beside_an_element(void **state)
{
    for (uint64_t seed = 0; seed < 5000; seed++) {
        model_t model;
        cake__random_t random;
        cake__random_init(&random, seed);
        open_model(&model);
        for (uint64_t left = cake__random_below(&random, CAKE_COUNT_OF(model.changes)); left > 0; left--)
            take_random_step(&model, &random);
        settle(&model);
        for (const worker_t *worker = model.workers; worker < model.workers + WORKERS; worker++) {
            assert_true(worker->stage <= SLEEPING || worker->is_stuck);
            for (size_t i = 0; worker->stage == SLEEPING && i < worker->key_count; i++)
                assert_int_equal(model.lengths[worker->first_key + i], 0);
        }
        close_model(&model);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_round_does_not_pass_an_attempt_that_may_find_nothing),
        cmocka_unit_test(no_history_leaves_a_sleeper_beside_an_element),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
