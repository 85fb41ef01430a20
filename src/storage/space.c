#include "storage/space.h"

static int keep_answer(void *space, cake_slice_t name, cake_slice_t value)
{
    if (cake__space_is_asked(name) && value.len == sizeof(cake__space_t))
        memcpy(space, value.data, value.len);
    return 0;
}

static int ask_lane(cake_storage_t *storage, unsigned lane, cake__space_t *space)
{
    *space = (cake__space_t){.total_bytes = 0};
    const int err = storage->ops->metas(storage, lane, cake__slice_str(CAKE__SPACE_META), keep_answer, space);
    space->path[sizeof space->path - 1] = '\0';
    return err == 0 && space->total_bytes == 0 ? CAKE_ENOTFOUND : err;
}

int cake__storage_space(cake_storage_t *storage, cake__space_t *space)
{
    return ask_lane(storage, 0, space);
}

int cake__storage_space_of_all_lanes(cake_storage_t *storage, cake__space_t *space)
{
    const bool may_read_all = (storage->ops->flags & CAKE_STORAGE_CONCURRENT_READS) != 0;
    const int err = ask_lane(storage, 0, space);
    for (unsigned lane = 1; err == 0 && may_read_all && lane < storage->ops->lanes(storage); lane++) {
        cake__space_t further;
        if (ask_lane(storage, lane, &further) != 0)
            continue;
        space->held_bytes += further.held_bytes;
        space->reusable_bytes += further.reusable_bytes;
    }
    return err;
}
