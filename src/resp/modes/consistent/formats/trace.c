#include "resp/modes/consistent/formats/trace.h"

bool cake__trace_next(cake__resp_context_t *context, cake__reader_t *trace, cake__traced_t *out)
{
    if (cake__reader_left(trace) == 0)
        return false;
    out->is_rejected = cake__get_u8(trace) != 0;
    out->error = cake__get_string(trace, CAKE__TRACE_ERROR_BYTES);
    out->count = (size_t)cake__get_varint(trace);
    out->args = *trace;
    out->name = cake__get_string(trace, SIZE_MAX);
    out->slot = cake__command_slot_find(&context->runtime.table, out->name);
    for (size_t i = 1; i < out->count && trace->err == 0; i++)
        (void)cake__get_string(trace, SIZE_MAX);
    return trace->err == 0 && out->count > 0;
}

cake_slice_t *cake__traced_arguments(const cake_alloc_t *alloc, const cake__traced_t *traced)
{
    cake_slice_t *all = cake__calloc(alloc, traced->count, sizeof *all);
    cake__reader_t args = traced->args;
    for (size_t i = 0; all != NULL && i < traced->count; i++)
        all[i] = cake__get_string(&args, SIZE_MAX);
    return all;
}
