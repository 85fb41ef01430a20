/* storage.c implements storage.h. generate.py compiles it after glue.c, in the same translation unit. */
#include <datacake/backup.h>
#include <datacake/storage.h>

#include "storage.h"

unsigned python_storage_lanes(cake_storage_t *storage)
{
    (void)storage;
    return 1;
}

unsigned python_storage_lane_of(cake_storage_t *storage, cake_slice_t keyspace)
{
    (void)storage;
    (void)keyspace;
    return 0;
}
