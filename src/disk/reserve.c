#include "disk/reserve.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

bool cake__reserve_hold(cake__reserve_t *reserve)
{
    if (reserve->is_held)
        return true;
    int fd = open(reserve->path, O_RDWR | O_CREAT | O_CLOEXEC, CAKE__FILE_MODE);
    int number = fd < 0 ? errno : cake__file_reserve(fd, 0, reserve->bytes != 0 ? reserve->bytes : CAKE__RESERVE_BYTES);
    if (fd >= 0)
        close(fd);
    reserve->is_held = number != ENOSPC && number != EDQUOT;
    if (number != 0)
        (void)unlink(reserve->path);
    return reserve->is_held;
}

static int path_of(const char *dir, unsigned lane, char out[CAKE__PATH_MAX])
{
    char name[32];
    snprintf(name, sizeof name, "reserve-%03u", lane);
    return cake__path_join(out, dir, name);
}

int cake__reserve_open(cake__reserve_t *reserve, const char *dir, unsigned lane)
{
    int err = path_of(dir, lane, reserve->path);
    if (err == 0)
        (void)cake__reserve_hold(reserve);
    return err;
}

bool cake__reserve_give_up(cake__reserve_t *reserve)
{
    bool was_there = unlink(reserve->path) == 0;
    reserve->is_held = false;
    return was_there;
}

bool cake__reserves_give_up(const char *dir)
{
    char path[CAKE__PATH_MAX];
    bool was_there = false;
    for (unsigned i = 0; i < CAKE_STORAGE_LANES_MAX; i++)
        was_there |= path_of(dir, i, path) == 0 && unlink(path) == 0;
    return was_there;
}

bool cake__batch_only_removes(const cake_batch_t *batch)
{
    for (size_t i = 0; i < batch->write_count; i++) {
        if (batch->writes[i].kind == CAKE_WRITE_PUT)
            return false;
    }
    return true;
}
