/* identity.c makes the groups a holder of the cluster's identity. */
#include "group/identity.h"

#include "group/replica.h"

#define KEY "uuid"

typedef struct {
    cake_work_t work;
    cake_groups_t *groups;
    cake__buf_t bytes;
    uint64_t version;
    int err;
} identity_write_t;

int cake__wal_read_identity(cake_storage_t *storage, cake__identity_t *out)
{
    cake_doc_t *doc = NULL;
    int err = storage->ops->get(storage, cake__slice_str(CAKE__CLUSTER_META), cake__slice_str(KEY), &doc);
    if (err == 0)
        err = cake__identity_decode(cake_doc_value(doc), out);
    cake_doc_free(doc);
    return err;
}

int cake__wal_write_identity(cake_storage_t *storage, cake_slice_t encoded)
{
    const cake_write_t write = cake__group_row_write(CAKE__CLUSTER_META, cake__slice_str(KEY), encoded);
    return storage->ops->write(storage, &(cake_batch_t){.writes = &write, .write_count = 1});
}

static void run_write(void *arg)
{
    identity_write_t *write = arg;
    write->err = write->bytes.err != 0
                     ? write->bytes.err
                     : cake__wal_write_identity(write->groups->wal->storage, cake__buf_slice(&write->bytes));
}

static void on_written(void *arg)
{
    identity_write_t *write = arg;
    cake_groups_t *groups = write->groups;
    groups->pending--;
    cake__identity_saved(groups->node, CAKE__HOLDER_GROUPS, write->version, write->err);
    cake__buf_free(&write->bytes);
    cake__free(groups->alloc, write);
}

/* The deletions of abandoned groups must be durable first, or a restart would bring those groups into the new cluster.
 * Their row is the first one of a new storage ID. */
static int save(void *holder)
{
    cake_groups_t *groups = holder;
    if (!cake__wal_has_identity(groups->wal) && cake__uuid_is_set(&cake__identity(groups->node)->abandoned))
        return CAKE_EBUSY;
    identity_write_t *write = cake__calloc(groups->alloc, 1, sizeof *write);
    if (write == NULL)
        return CAKE_ENOMEM;
    write->work = (cake_work_t){.run = run_write, .done = on_written, .arg = write};
    write->groups = groups;
    cake__buf_init(&write->bytes, groups->alloc);
    write->version = cake__identity_snapshot(groups->node, &write->bytes);
    groups->pending++;
    groups->env->ops->lane_submit(groups->wal->lane, &write->work);
    return 0;
}

static int abandon(void *holder)
{
    cake_groups_t *groups = holder;
    groups->now_ns = cake__now_ns(groups->env);
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        while (group->id != 0) { /* A namesake may take the place of a discarded group. */
            const int err = cake__group_discard(group);
            if (err != 0)
                return err;
        }
    }
    cake__wal_renew_identity(groups, NULL);
    cake__groups_schedule_turn(groups);
    return 0;
}

/* The library creates only the group of the Redis databases by itself. */
static bool has_writes(void *holder)
{
    const cake_groups_t *groups = holder;
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        const cake__group_replica_t *replica = group->replica;
        if (group->id != 0 && strncmp(group->name, CAKE__EXECUTED_KINDS, strlen(CAKE__EXECUTED_KINDS)) != 0)
            return true;
        if (replica != NULL && replica->phase == CAKE__MACHINE_IDLE && replica->machine.command_count > 0)
            return true;
    }
    return false;
}

/* The replicas of an upgraded node are not loaded yet, and may hold anything. */
int cake__groups_load_identity(cake_groups_t *groups)
{
    static const cake__holder_ops_t ops = {.kind = CAKE__HOLDER_GROUPS,
                                           .extension = CAKE__GROUPS,
                                           .name = "group storage",
                                           .save = save,
                                           .abandon = abandon,
                                           .has_writes = has_writes};
    cake__identity_t stored;
    const int err = cake__wal_read_identity(groups->wal->storage, &stored);
    if (err != 0 && err != CAKE_ENOTFOUND)
        return err;
    return cake__identity_load(groups->node, &ops, err == 0 ? &stored : NULL, err != 0 && groups->stats.replicas > 0);
}
