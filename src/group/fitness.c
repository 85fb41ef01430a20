#include "group/fitness.h"

#include "group/replica.h"

cake__fitness_t cake__groups_fitness(cake_groups_t *groups)
{
    cake__fitness_t fitness = {.wal_err = groups->wal->failure};
    if (fitness.wal_err == CAKE_ENOSPC)
        fitness.full_disk = "the write-ahead log";
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        const cake__group_replica_t *replica = cake__group_active(group);
        if (replica != NULL && replica->failure != 0 && replica->machine.kind != NULL) {
            fitness.stopped_group = group->name;
            fitness.stopped_err = replica->failure;
        }
    }
    return fitness;
}
