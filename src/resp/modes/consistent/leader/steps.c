/* steps.c divides a command on keys of several shards into commands on one key each. See host.h.
 *
 * A change of a copy is valid only for the exact value that the host has seen, so each such command on the same key
 * needs another round. Steps name no old value, and an owner runs any number of them in one round. They cause the same
 * keyspace events as their command, and no step fails after another one has written. */
#include "resp/modes/consistent/leader/runner.h"
#include "resp/protocol/reply_reader.h"

typedef struct {
    cake__resp_call_t *call;
    cake__buf_t reply; /* The latest step has this reply, in RESP2. */
    bool is_guess;     /* The host has invented that reply. */
} steps_t;

static steps_t begin_steps(cake__resp_call_t *call)
{
    return (steps_t){call, {.alloc = cake__runner_of(call)->context.alloc}, false};
}

/* The argument may be NULL. Returns false if the reply is an error. */
static bool run_step(steps_t *steps, const char *name, cake_slice_t key, const cake_slice_t *argument)
{
    const cake_slice_t argv[] = {cake__slice_str(name), key, argument == NULL ? key : *argument};
    cake__resp_call_t step = *steps->call;
    step.command = cake__command_find(&step.caller->runtime->table, argv[0]);
    step.argv = argv;
    step.argc = argument == NULL ? 2 : 3;
    step.reply = (cake__reply_t){&steps->reply, 2};
    cake__buf_clear(&steps->reply);
    if (step.txn->err == 0)
        steps->is_guess = !cake__host_run_step(&step);
    cake__txn_fail(step.txn, steps->reply.err);
    return step.txn->err == 0 && !cake__reply_is_error(cake__buf_slice(&steps->reply));
}

static cake__reader_t read_reply(const steps_t *steps)
{
    return cake__reader(steps->reply.data, steps->reply.len);
}

static int64_t number_of(const steps_t *steps)
{
    cake__reader_t reader = read_reply(steps);
    return cake__reply_take_number(&reader);
}

/* Further calls depend on the latest reply, so a prepare after a guess would be wasted. */
static void doubt_guess(const steps_t *steps)
{
    cake__host_of(cake__runner_of(steps->call))->report.is_doubtful |= steps->is_guess;
}

static void reply_with_error(const steps_t *steps)
{
    if (steps->call->txn->err != 0)
        cake__reply_null(&steps->call->reply);
    else
        cake__put_bytes(steps->call->reply.out, steps->reply.data, steps->reply.len);
}

/* ---- The commands ------------------------------------------------------------------------------------------------ */

/* DEL, UNLINK, EXISTS and TOUCH accept a key of any type. */
static void sum_keys(cake__resp_call_t *call)
{
    steps_t steps = begin_steps(call);
    int64_t sum = 0;
    for (size_t i = 1; i < call->argc && run_step(&steps, call->command->name, call->argv[i], NULL); i++)
        sum += number_of(&steps);
    cake__reply_integer(&call->reply, sum);
    cake__buf_free(&steps.reply);
}

/* The push precedes the pop, because the destination may have another type. */
static void move_element(cake__resp_call_t *call)
{
    const bool from_right = call->argc == 3 || cake__arg_is(call->argv[3], "right");
    const bool to_right = call->argc > 3 && cake__arg_is(call->argv[4], "right");
    const cake_slice_t index = cake__slice_str(from_right ? "-1" : "0");
    steps_t peek = begin_steps(call), write = begin_steps(call);
    const bool has_peeked = run_step(&peek, "lindex", call->argv[1], &index);
    cake__reader_t reader = read_reply(&peek);
    const cake_slice_t element = has_peeked ? cake__reply_take_bulk(&reader) : cake__slice(NULL, 0);
    doubt_guess(&peek);
    if (!has_peeked) {
        reply_with_error(&peek);
    } else if (element.data == NULL) {
        cake__reply_null(&call->reply);
    } else if (!run_step(&write, to_right ? "rpush" : "lpush", call->argv[2], &element)) {
        reply_with_error(&write);
    } else {
        (void)run_step(&write, from_right ? "rpop" : "lpop", call->argv[1], NULL);
        cake__reply_bulk(&call->reply, element);
    }
    cake__buf_free(&peek.reply);
    cake__buf_free(&write.reply);
}

/* The type of the destination does not matter if the source is missing. */
static void move_member(cake__resp_call_t *call)
{
    steps_t source = begin_steps(call), target = begin_steps(call);
    const bool target_fits = run_step(&target, "scard", call->argv[2], NULL);
    const bool source_fits = target_fits ? run_step(&source, "srem", call->argv[1], &call->argv[3])
                                         : run_step(&source, "scard", call->argv[1], NULL);
    if (cake__host_is_foreign(cake__runner_of(call), call->argv[2]))
        doubt_guess(&source);
    if (!source_fits)
        reply_with_error(&source);
    else if (number_of(&source) == 0)
        cake__reply_integer(&call->reply, 0);
    else if (!target_fits || !run_step(&target, "sadd", call->argv[2], &call->argv[3]))
        reply_with_error(&target);
    else
        cake__reply_integer(&call->reply, 1);
    cake__buf_free(&source.reply);
    cake__buf_free(&target.reply);
}

static bool has_foreign_key(const cake__resp_call_t *call)
{
    for (size_t at = 0; (at = cake__next_key(call, at)) != 0;) {
        if (cake__host_is_foreign(cake__runner_of(call), call->argv[at]))
            return true;
    }
    return false;
}

static bool is_list_end(cake_slice_t argument)
{
    return cake__arg_is(argument, "left") || cake__arg_is(argument, "right");
}

/* LMOVE rejects a wrong direction before it uses a key. */
void cake__steps_admit(cake__resp_call_t *call)
{
    const char *name = call->command->name;
    void (*run)(cake__resp_call_t * call) = NULL;
    if (call->command->spread == SPREAD_SUM)
        run = sum_keys;
    else if (strcmp(name, "rpoplpush") == 0 ||
             (strcmp(name, "lmove") == 0 && is_list_end(call->argv[3]) && is_list_end(call->argv[4])))
        run = move_element;
    else if (strcmp(name, "smove") == 0)
        run = move_member;
    if (run != NULL && has_foreign_key(call))
        call->substitute = run;
}
