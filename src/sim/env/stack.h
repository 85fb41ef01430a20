/* stack.h gives a simulated thread a stack of its own, so that it can wait while the world continues. */
#ifndef CAKE_SIM_ENV_STACK_H
#define CAKE_SIM_ENV_STACK_H

#include <datacake/env.h>

typedef struct cake__sim_stack cake__sim_stack_t;

cake__sim_stack_t *cake__sim_stack_new(void);
/* A function that is suspended on the stack never continues. NULL is ignored. */
void cake__sim_stack_free(cake__sim_stack_t *stack);

/* Starts fn(arg) on the stack, or continues it if it is suspended. Returns whether the function has returned. */
bool cake__sim_stack_run(cake__sim_stack_t *stack, cake_event_fn fn, void *arg);
/* The function on the stack calls this one to return from cake__sim_stack_run. */
void cake__sim_stack_suspend(cake__sim_stack_t *stack);

#endif
