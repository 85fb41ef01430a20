/* check_shards.c implements the checker "shards" for the workload of sharded.h. */
#include "sim/sharded.h"

#include "group/group.h"

const cake__object_t *cake__find_in_shards(const cake__consistent_run_t *run, unsigned db, cake_slice_t key)
{
    CAKE__MEMBERS_FOR_EACH(node, run->trial)
    {
        CAKE__GROUPS_FOR_EACH(group, node->group_host->groups)
        {
            const cake__dataset_t *dataset = cake__dataset_of_group(group);
            const cake__object_t *object = dataset != NULL ? cake__dataset_find(dataset, db, key) : NULL;
            if (object != NULL)
                return object;
        }
    }
    return NULL;
}

void cake__check_owners(cake__consistent_run_t *run)
{
}

bool cake__are_shards_settled(cake__trial_t *trial, char *why, size_t size)
{
    return cake__are_groups_recovered(trial, why, size);
}
