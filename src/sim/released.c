/* released.c: for programs that were built for 0.1, whose results end before the figures of registers. */
#include "sim/sim.h"

#define RESULT_BYTES offsetof(cake_sim_result_t, register_calls)

CAKE_API int cake__sim_run_0_1(uint64_t seed, const cake_sim_options_t *options, void *out) CAKE_SYMBOL("cake_sim_run");
CAKE_API unsigned cake__sim_shrink_0_1(uint64_t seed, cake_sim_options_t *options, void *out, unsigned runs_max)
    CAKE_SYMBOL("cake_sim_shrink");
CAKE_API int cake__sim_draw_svg_0_1(uint64_t seed, const cake_sim_options_t *options, FILE *file, void *out)
    CAKE_SYMBOL("cake_sim_draw_svg");

/* What a call does not fill stays as the program had it. */
static cake_sim_result_t *widen(const void *theirs, cake_sim_result_t *ours)
{
    *ours = (cake_sim_result_t){0};
    return theirs == NULL ? NULL : memcpy(ours, theirs, RESULT_BYTES);
}

static void narrow(const cake_sim_result_t *ours, void *theirs)
{
    if (theirs != NULL)
        memcpy(theirs, ours, RESULT_BYTES);
}

int cake__sim_run_0_1(uint64_t seed, const cake_sim_options_t *options, void *out)
{
    cake_sim_result_t result;
    int err = cake_sim_run(seed, options, widen(out, &result));
    narrow(&result, out);
    return err;
}

unsigned cake__sim_shrink_0_1(uint64_t seed, cake_sim_options_t *options, void *out, unsigned runs_max)
{
    cake_sim_result_t result;
    unsigned runs = cake_sim_shrink(seed, options, widen(out, &result), runs_max);
    narrow(&result, out);
    return runs;
}

int cake__sim_draw_svg_0_1(uint64_t seed, const cake_sim_options_t *options, FILE *file, void *out)
{
    cake_sim_result_t result;
    int err = cake_sim_draw_svg(seed, options, file, widen(out, &result));
    narrow(&result, out);
    return err;
}
