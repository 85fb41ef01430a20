/* bootstrap.c: see bootstrap.h. */
#include "register/bootstrap.h"

#include "register/keeper.h"
#include "register/view.h"

#define LONG_TICKS        (CAKE__PATIENCE_TICKS / 2)
#define SHORT_TICKS       20u
#define SINGLE_NODE_TICKS 14u /* The first request of a single node waits for these, within its default timeout. */
#define SHORT_TICK_MIN_MS 100u

typedef enum bootstrap_wait { WAIT_FOR_MISSING_NODE, WAIT_LONG, WAIT_SHORT } bootstrap_wait_t;

/* Returns which wait applies, and restarts both waits if the members have changed. */
static bootstrap_wait_t members_check(cake_registers_t *registers)
{
    cake__bootstrap_t *bootstrap = &registers->keeper->bootstrap;
    bootstrap_wait_t wait = bootstrap->is_on_one_machine && registers->options.store != NULL ? WAIT_SHORT : WAIT_LONG;
    uint64_t hash = 0;
    for (size_t i = 0; i < registers->node->told_count; i++) {
        const cake_member_t *member = &registers->node->told[i].member;
        cake__stance_t stance;
        if (member->status != CAKE_ALIVE)
            continue;
        const bool has_registers = cake__stance_of(registers, member->node_id, &stance);
        hash += cake__mix64(member->generation ^ cake__mix64(2u * member->node_id + has_registers));
        if (!has_registers)
            wait = WAIT_LONG;
    }
    if (cake__somebody_is_missing(registers, NULL))
        wait = WAIT_FOR_MISSING_NODE;
    if (wait == WAIT_FOR_MISSING_NODE || hash != bootstrap->members_hash)
        bootstrap->long_ticks = bootstrap->short_ticks = 0;
    bootstrap->members_hash = hash;
    return wait;
}

static uint64_t short_tick_ms(const cake_registers_t *registers)
{
    return cake__max_u64(SHORT_TICK_MIN_MS, registers->options.patience_ms / CAKE__PATIENCE_TICKS / 10);
}

/* The first tick only marks the beginning of a wait, so a wait of n ticks is over after n + 1 of them. */
static uint64_t ticks_left(unsigned seen, unsigned length)
{
    return seen > length ? 0 : length + 1 - seen;
}

static uint64_t short_ticks_left(const cake_registers_t *registers)
{
    const bool is_single = registers->node->told_count <= 1;
    return ticks_left(registers->keeper->bootstrap.short_ticks, is_single ? SINGLE_NODE_TICKS : SHORT_TICKS);
}

static bool is_needed(const cake_registers_t *registers)
{
    return cake__configuration(registers)->set == 0 && !registers->options.is_manual;
}

static void on_short_tick(void *arg)
{
    cake_registers_t *registers = arg;
    cake__keeper_t *keeper = registers->keeper;
    if (!is_needed(registers) || members_check(registers) != WAIT_SHORT || short_ticks_left(registers) == 0)
        return;
    keeper->bootstrap.short_ticks++;
    if (short_ticks_left(registers) > 0)
        cake__bootstrap_wake(registers);
    else if (!keeper->step.is_armed)
        cake__timer_arm_ms(registers->env, &keeper->step, 0);
}

void cake__bootstrap_init(cake_registers_t *registers)
{
    registers->keeper->bootstrap.timer = CAKE_TIMER_INIT(on_short_tick, registers);
    registers->keeper->bootstrap.is_on_one_machine = cake__addr_is_loopback(&registers->node->listen_addr);
}

void cake__bootstrap_wake(cake_registers_t *registers)
{
    cake_timer_t *timer = &registers->keeper->bootstrap.timer;
    if (is_needed(registers) && !timer->is_armed)
        cake__timer_arm_ms(registers->env, timer, short_tick_ms(registers));
}

void cake__bootstrap_tick(cake_registers_t *registers)
{
    cake__bootstrap_t *bootstrap = &registers->keeper->bootstrap;
    if (!is_needed(registers))
        return;
    const bootstrap_wait_t wait = members_check(registers);
    if (wait != WAIT_FOR_MISSING_NODE && bootstrap->long_ticks <= LONG_TICKS)
        bootstrap->long_ticks++;
    if (wait == WAIT_SHORT && short_ticks_left(registers) > 0)
        cake__bootstrap_wake(registers);
}

uint64_t cake__bootstrap_wait_ms(cake_registers_t *registers)
{
    const bootstrap_wait_t wait = members_check(registers);
    const uint64_t long_ms =
        ticks_left(registers->keeper->bootstrap.long_ticks, LONG_TICKS) * cake__keeper_tick_ms(registers);
    return wait != WAIT_SHORT ? long_ms
                              : cake__min_u64(long_ms, short_ticks_left(registers) * short_tick_ms(registers));
}
