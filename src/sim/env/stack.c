#include "sim/env/stack.h"

#include <locale.h>
#include <sys/mman.h>
#include <ucontext.h>

#include "sim/env/world.h"

#define STACK_BYTES (8u << 20) /* A real thread has the same size. */
#define GUARD_BYTES (64u << 10)

/* The sanitizers have to know of each change of the stack. These symbols are NULL in other builds. */
/* NOLINTBEGIN(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp,readability-identifier-naming) */
__attribute__((weak)) void __sanitizer_start_switch_fiber(void **fake_stack, const void *bottom, size_t size);
__attribute__((weak)) void __sanitizer_finish_switch_fiber(void *fake_stack, const void **bottom, size_t *size);
__attribute__((weak)) void __asan_unpoison_memory_region(const volatile void *bytes, size_t size);
__attribute__((weak)) void *__tsan_get_current_fiber(void);
__attribute__((weak)) void *__tsan_create_fiber(unsigned flags);
__attribute__((weak)) void __tsan_destroy_fiber(void *fiber);
__attribute__((weak)) void __tsan_switch_to_fiber(void *fiber, unsigned flags);
/* NOLINTEND(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp,readability-identifier-naming) */

/* A side is a thread of control: either the function on the stack, or its caller. */
typedef struct {
    ucontext_t context;
    const void *bottom;
    size_t size;
    void *fake_stack;
    void *fiber;
} side_t;

struct cake__sim_stack {
    side_t own, caller;
    uint8_t *mapping;
    cake_event_fn fn; /* This function is running or suspended, unless the pointer is NULL. */
    void *arg;
};

/* makecontext passes only integers, so the pointer travels in two halves. */
typedef union {
    cake__sim_stack_t *stack;
    unsigned halves[2];
} argument_t;

static void arrive(const side_t *here, side_t *origin)
{
    if (__sanitizer_finish_switch_fiber != NULL)
        __sanitizer_finish_switch_fiber(here->fake_stack, &origin->bottom, &origin->size);
}

/* Each side keeps its own locale. AddressSanitizer would warn about swapcontext. */
static void change_sides(side_t *from, side_t *to)
{
    const locale_t locale = uselocale(LC_GLOBAL_LOCALE);
    volatile bool has_left = false;
    (void)getcontext(&from->context);
    if (!has_left) {
        has_left = true;
        if (__sanitizer_start_switch_fiber != NULL)
            __sanitizer_start_switch_fiber(&from->fake_stack, to->bottom, to->size);
        if (__tsan_switch_to_fiber != NULL)
            __tsan_switch_to_fiber(to->fiber, 0);
        (void)setcontext(&to->context);
    }
    arrive(from, to);
    (void)uselocale(locale);
}

static void run_functions(unsigned first, unsigned second)
{
    cake__sim_stack_t *stack = (argument_t){.halves = {first, second}}.stack;
    arrive(&stack->own, &stack->caller);
    for (;;) {
        stack->fn(stack->arg);
        stack->fn = NULL;
        cake__sim_stack_suspend(stack);
    }
}

static void init_context(cake__sim_stack_t *stack)
{
    ucontext_t *context = &stack->own.context;
    argument_t argument = {.halves = {0}};
    argument.stack = stack;
    (void)getcontext(context);
    context->uc_stack = (stack_t){.ss_sp = stack->mapping + GUARD_BYTES, .ss_size = STACK_BYTES};
    makecontext(context, (void (*)(void))run_functions, 2, argument.halves[0], argument.halves[1]);
}

cake__sim_stack_t *cake__sim_stack_new(void)
{
    cake__sim_stack_t *stack = cake__sim_must(cake__calloc(&cake__libc_alloc, 1, sizeof *stack));
    void *mapping = mmap(NULL, GUARD_BYTES + STACK_BYTES, PROT_READ | PROT_WRITE,
                         MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE | MAP_STACK, -1, 0);
    stack->mapping = cake__sim_must(mapping == MAP_FAILED ? NULL : mapping);
    (void)mprotect(stack->mapping, GUARD_BYTES, PROT_NONE);
    stack->own.bottom = stack->mapping + GUARD_BYTES;
    stack->own.size = STACK_BYTES;
    stack->own.fiber = __tsan_create_fiber != NULL ? __tsan_create_fiber(0) : NULL;
    init_context(stack);
    return stack;
}

void cake__sim_stack_free(cake__sim_stack_t *stack)
{
    if (stack == NULL)
        return;
    if (__tsan_destroy_fiber != NULL)
        __tsan_destroy_fiber(stack->own.fiber);
    if (__asan_unpoison_memory_region != NULL)
        __asan_unpoison_memory_region(stack->own.bottom, stack->own.size);
    (void)munmap(stack->mapping, GUARD_BYTES + STACK_BYTES);
    cake__free(&cake__libc_alloc, stack);
}

bool cake__sim_stack_run(cake__sim_stack_t *stack, cake_event_fn fn, void *arg)
{
    CAKE_ASSERT(stack->fn == NULL || (stack->fn == fn && stack->arg == arg));
    stack->fn = fn;
    stack->arg = arg;
    stack->caller.fiber = __tsan_get_current_fiber != NULL ? __tsan_get_current_fiber() : NULL;
    change_sides(&stack->caller, &stack->own);
    return stack->fn == NULL;
}

void cake__sim_stack_suspend(cake__sim_stack_t *stack)
{
    change_sides(&stack->own, &stack->caller);
}
