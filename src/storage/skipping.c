#include "storage/skipping.h"

int cake__skipping_row(void *arg, const cake_row_t *row)
{
    cake__skipping_t *skipping = arg;
    skipping->key.len = 0;
    return skipping->fn(skipping->arg, row);
}

const cake_slice_t *cake_scan_skip_key(cake_row_fn fn, void *arg)
{
    if (fn != cake__skipping_row)
        return NULL;
    cake__skipping_t *skipping = arg;
    skipping->is_supported = true;
    return &skipping->key;
}
