/* registers.c: the start and the end of a node's registers. */
#include "node/identity.h"
#include "register/calls.h"
#include "register/cleanups.h"
#include "register/controller.h"
#include "register/shard_planner.h"
#include "store/store.h"
#include "types/api/service.h"

#define LOOK_AGAIN_MS 1u /* while they stop: whether all has ended */

/* One allocation for all that registers.h points to. */
typedef struct house {
    cake_registers_t registers;
    cake__register_calls_t calls;
    cake__links_t links;
    cake__serving_t serving;
    cake__cleanups_t cleanups;
    cake__controller_t controller;
    cake__shard_planner_t shard_planner;

    bool has_begun; /* something of it is on the loop, and has to end there */
    bool owns_storage, is_closed;
    cake_timer_t ending;
    cake_event_fn stopped;
    void *stopped_arg;
} house_t;

typedef struct running {
    cake_registers_t *registers;
    cake__loop_fn fn;
    void *arg;
} running_t;

static int run_unless_stopping(void *arg)
{
    const running_t *running = arg;
    return running->registers->is_stopping ? CAKE_ECLOSED : running->fn(running->arg);
}

int cake__registers_run(cake_registers_t *registers, cake__loop_fn fn, void *arg)
{
    int err = cake__callers_enter(&registers->callers);
    if (err != 0)
        return err;
    err = cake__run_on_loop(registers->env, run_unless_stopping, &(running_t){registers, fn, arg});
    cake__callers_leave(&registers->callers);
    return err;
}

/* ---- the end ----------------------------------------------------------------------------------------------------- */

static void free_house(house_t *house)
{
    cake__acceptor_disk_free(&house->serving.disk);
    cake__buf_free(&house->serving.writer.batch.acceptor_status);
    cake__links_free(&house->registers);
    cake__free(house->registers.alloc, house);
}

/* First all calls end, and all that they have begun; then the storage and its lanes. */
static void end_when_quiet(void *arg)
{
    house_t *house = arg;
    cake_registers_t *registers = &house->registers;
    const bool is_alone = cake__callers_shut(&registers->callers);
    cake__register_calls_stop(registers);
    if (is_alone && registers->pending == 0 && !house->is_closed) {
        house->is_closed = true;
        cake__locks_free(registers);
        cake__serving_close(registers, house->owns_storage);
    }
    if (!is_alone || registers->pending > 0) {
        cake__timer_arm_ms(registers->env, &house->ending, LOOK_AGAIN_MS);
        return;
    }
    const cake_event_fn stopped = house->stopped;
    void *stopped_arg = house->stopped_arg;
    free_house(house);
    stopped(stopped_arg);
}

/* What it has published stays: a node that comes to form a set has to know that there is one. */
static void stop(cake_node_t *node, void *arg, cake_event_fn stopped, void *stopped_arg)
{
    house_t *house = arg;
    cake_registers_t *registers = &house->registers;
    house->stopped = stopped;
    house->stopped_arg = stopped_arg;
    house->ending = CAKE_TIMER_INIT(end_when_quiet, house);
    registers->is_stopping = true;
    (void)cake__callers_shut(&registers->callers);
    cake__controller_stop(registers);
    cake__shard_planner_stop(registers);
    cake__cleanups_reset(registers);
    cake__register_calls_stop(registers);
    cake__links_reset(registers);
    cake__serving_stop(registers);
    if (house->owns_storage)
        cake__exchanges_stop(registers);
    cake__timer_arm_ms(registers->env, &house->ending, 0);
}

int cake_registers_close(cake_registers_t *registers)
{
    return registers == NULL ? 0 : cake_node_remove_extension(registers->node, CAKE__REGISTERS);
}

/* ---- the start --------------------------------------------------------------------------------------------------- */

typedef struct opening {
    house_t *house;
    cake_env_t *env;
    cake_gate_t gate;
    int err;
} opening_t;

static int start(cake_node_t *node, void *arg)
{
    house_t *house = arg;
    cake_registers_t *registers = &house->registers;
    house->has_begun = true;
    if (registers->options.store != NULL)
        cake__node_extension_use(node, CAKE__REGISTERS, CAKE__STORE_EXTENSION);
    int err = cake__controller_start(registers);
    if (err == 0 && registers->options.store != NULL) /* The store cannot start this service of a higher layer. */
        err = cake__types_serve(registers->options.store);
    if (err == 0)
        err = cake__serving_start(registers);
    if (err == 0)
        err = cake__exchanges_start(registers); /* last, since requests come from now on */
    house->owns_storage = err == 0;
    return err;
}

static void on_opened(void *arg)
{
    opening_t *opening = arg;
    opening->env->ops->gate_open(opening->env, &opening->gate);
}

/* A start that has failed half way is undone in the same turn of the loop. */
static int open_on_loop(void *arg)
{
    static const cake_extension_t extension = {CAKE__REGISTERS, start, stop};
    opening_t *opening = arg;
    house_t *house = opening->house;
    opening->err = cake_node_add_extension(house->registers.node, &extension, house);
    if (opening->err != 0 && !house->has_begun)
        return opening->err;
    if (opening->err != 0)
        stop(house->registers.node, house, on_opened, opening);
    else
        on_opened(opening);
    return 0;
}

static house_t *make_house(cake_node_t *node, const cake_registers_options_t *options)
{
    cake_env_t *env = node->env;
    house_t *house = cake__calloc(&env->alloc, 1, sizeof *house);
    if (house == NULL)
        return NULL;
    cake_registers_t *registers = &house->registers;
    *registers = (cake_registers_t){.node = node,
                                    .env = env,
                                    .alloc = &env->alloc,
                                    .options = *options,
                                    .callers.is_here = cake__here(env),
                                    .run = cake__draw_u64(env) | 1,
                                    .calls = &house->calls,
                                    .links = &house->links,
                                    .serving = &house->serving,
                                    .cleanups = &house->cleanups,
                                    .controller = &house->controller,
                                    .shard_planner = &house->shard_planner};
    registers->options.timeout_ms =
        cake__min_u64(options->timeout_ms != 0 ? options->timeout_ms : 2000, CAKE__TIME_MAX_MS);
    registers->has_patience = options->patience_ms != 0;
    registers->options.patience_ms =
        cake__min_u64(options->patience_ms != 0 ? options->patience_ms : 60000, CAKE__TIME_MAX_MS);
    cake__register_calls_init(registers);
    cake__links_init(registers);
    cake__list_init(&registers->locks);
    cake__cleanups_init(registers);
    return house;
}

static int open_registers(cake_node_t *node, cake_storage_t *storage, const cake_registers_options_t *options,
                          cake_registers_t **out)
{
    opening_t opening = {.house = make_house(node, options), .env = node->env};
    if (opening.house == NULL)
        return CAKE_ENOMEM;
    int err = cake__serving_load(&opening.house->registers, storage);
    if (err == 0)
        err = cake__run_and_wait(node->env, open_on_loop, &opening, &opening.gate);
    if (err != 0)
        free_house(opening.house);
    else if ((err = opening.err) == 0)
        *out = &opening.house->registers;
    if (err != 0)
        cake__identity_unload(node, CAKE__HOLDER_REGISTERS);
    return err;
}

int cake_registers_open(cake_node_t *node, cake_storage_t *storage, const cake_registers_options_t *options,
                        cake_registers_t **out)
{
    cake_registers_options_t chosen = CAKE_REGISTERS_OPTIONS_INIT;
    if (out == NULL)
        return CAKE_EINVAL;
    *out = NULL;
    if (node == NULL || storage == NULL ||
        (options != NULL && cake__options_copy(&chosen, sizeof chosen, options) != 0))
        return CAKE_EINVAL;
    if (storage->ops->version == 0 || storage->ops->version > CAKE_STORAGE_VERSION)
        return CAKE_EVERSION;
    if (storage->ops->lanes(storage) != 1)
        return CAKE_EINVAL;
    int err = cake__node_hold(node);
    if (err != 0)
        return err;
    err = node->env->ops->on_loop(node->env) ? CAKE_EDEADLK : open_registers(node, storage, &chosen, out);
    cake__node_release(node);
    return err;
}
