#include "storage/space.h"

static int keep_answer(void *space, cake_slice_t name, cake_slice_t value)
{
    if (cake__space_is_asked(name) && value.len == sizeof(cake__space_t))
        memcpy(space, value.data, value.len);
    return 0;
}

int cake__storage_space(cake_storage_t *storage, cake__space_t *space)
{
    *space = (cake__space_t){.total_bytes = 0};
    const int err = storage->ops->metas(storage, 0, cake__slice_str(CAKE__SPACE_META), keep_answer, space);
    space->path[sizeof space->path - 1] = '\0';
    return err == 0 && space->total_bytes == 0 ? CAKE_ENOTFOUND : err;
}
