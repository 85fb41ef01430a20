/* repair.c: see repair.h. */
#include "register/repair.h"

#include "register/controller.h"

#define PAUSE_MIN_MS 2000u
#define PAUSE_MAX_MS 300000u
#define PERIOD_MS    3600000u

static cake__voters_t own_voter_bit(const cake_registers_t *registers)
{
    const int own = cake__own_voter(registers);
    return own < 0 ? 0 : 1u << own;
}

void cake__repair_reset(cake_registers_t *registers)
{
    cake__repair_t *repair = &registers->controller->repair;
    repair->lagging = own_voter_bit(registers);
    repair->ended_ns = cake__now_ns(registers->env);
    repair->pause_ms = PAUSE_MIN_MS;
    repair->is_running = false;
}

void cake__repair_suspect(cake_registers_t *registers, cake__voters_t voters)
{
    registers->controller->repair.lagging |= voters;
}

void cake__repair_request(cake_registers_t *registers)
{
    cake__controller_t *controller = registers->controller;
    controller->repair.is_requested = true;
    if (!controller->step.is_armed)
        cake__timer_arm_ms(registers->env, &controller->step, 0);
}

/* The pause doubles while passes follow each other directly, for example because an acceptor's disk is full. */
static void pass_begin_if_due(cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    cake__controller_t *controller = registers->controller;
    cake__repair_t *repair = &controller->repair;
    const uint64_t idle_ms = (cake__now_ns(registers->env) - repair->ended_ns) / CAKE_NS_PER_MS;
    if (idle_ms >= PERIOD_MS)
        repair->lagging |= own_voter_bit(registers);
    const bool is_due = !registers->is_repair_disabled && configuration->count >= 2 && idle_ms >= repair->pause_ms &&
                        (repair->lagging & controller->alive) != 0;
    if (!(is_due || repair->is_requested) || !cake__is_quorum(configuration, controller->alive))
        return;
    if (is_due)
        repair->pause_ms =
            idle_ms > 2 * repair->pause_ms ? PAUSE_MIN_MS : cake__min_u64(2 * repair->pause_ms, PAUSE_MAX_MS);
    repair->current = (cake__repair_pass_t){
        .number = repair->current.number + 1, .epoch = configuration->epoch, .listed = cake__all_voters(configuration)};
    repair->is_requested = false;
    repair->lagging = 0;
    repair->is_running = true;
    controller->moving = (cake__moving_t){.epoch = configuration->epoch};
}

void cake__repair_step(cake_registers_t *registers)
{
    cake__controller_t *controller = registers->controller;
    if (!controller->repair.is_running)
        pass_begin_if_due(registers);
    controller->is_busy = controller->repair.is_running;
    if (controller->is_busy)
        cake__moving_page(registers);
}

void cake__repair_page_ended(cake_registers_t *registers, bool has_succeeded)
{
    const cake__moving_t *moving = &registers->controller->moving;
    const cake__voters_t all = cake__all_voters(cake__configuration(registers));
    cake__repair_t *repair = &registers->controller->repair;
    if (!repair->is_running)
        return;
    repair->lagging |= has_succeeded ? all & ~moving->listed : all;
    repair->is_running = has_succeeded && !moving->is_done;
    repair->current.listed &= moving->listed;
    if (has_succeeded && moving->is_done)
        repair->completed = repair->current;
    repair->ended_ns = cake__now_ns(registers->env);
}
