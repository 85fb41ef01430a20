/* value_limit.h guards the option max_value_bytes, which the server can change while any thread checks a write. */
#ifndef CAKE_STORE_VALUE_LIMIT_H
#define CAKE_STORE_VALUE_LIMIT_H

#include "store/store.h"

static inline size_t cake__store_value_limit(const cake_store_t *store)
{
    return __atomic_load_n(&store->options.max_value_bytes, __ATOMIC_RELAXED);
}

static inline void cake__store_set_value_limit(cake_store_t *store, size_t bytes)
{
    __atomic_store_n(&store->options.max_value_bytes, bytes, __ATOMIC_RELAXED);
}

#endif
