/* identity.c makes the groups a holder of the cluster's identity. */
#include "group/inventory/identity.h"

#include "group/replica.h"
#include "register/voters.h"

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

static bool is_client_write(const cake_group_t *group, const cake__raft_entry_t *entry)
{
    const cake_group_t *database = group->is_shard ? cake__groups_database(group->groups) : NULL;
    const cake__executor_t *executor =
        group->executor == NULL && database != NULL ? database->executor : group->executor;
    cake__group_request_t request;
    cake__group_outcome_t outcome;
    uint64_t time_ms;
    if (!cake__group_entry_decode(entry, &request, &time_ms))
        return false;
    if (request.kind != CAKE__GROUP_EXECUTE)
        return request.kind == CAKE__GROUP_SUBMIT;
    return executor != NULL && cake__group_outcome_decode(request.items, &outcome) &&
           (executor->is_client_write == NULL || executor->is_client_write(outcome.effects));
}

/* Only the group of the Redis databases and its shards are created automatically. A snapshot may hold anything. */
static bool has_new_write(const cake_group_t *group)
{
    if (group->id != 0 && !group->is_shard && strcmp(group->name, CAKE__DATABASE_GROUP) != 0)
        return true;
    if (group->replica == NULL)
        return false;
    const cake__raft_log_t *log = &group->replica->raft.log;
    for (uint64_t index = log->last; index > cake__max_u64(log->base, log->stable); index--) {
        if (is_client_write(group, cake__raft_log_at(log, index)))
            return true;
    }
    return group->replica->file.id != 0;
}

void cake__groups_note_writes(cake_groups_t *groups)
{
    const cake__identity_t *identity = cake__identity(groups->node);
    if (identity == NULL || identity->has_writes)
        return;
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        if (has_new_write(group)) {
            cake__identity_note_write(groups->node);
            return;
        }
    }
}

/* The replicas of an upgraded node are not loaded yet, and may hold anything. */
int cake__groups_load_identity(cake_groups_t *groups)
{
    static const cake__holder_ops_t ops = {.kind = CAKE__HOLDER_GROUPS,
                                           .extension = CAKE__GROUPS,
                                           .name = "group storage",
                                           .save = save,
                                           .abandon = abandon};
    cake__identity_t stored;
    const int err = cake__wal_read_identity(groups->wal->storage, &stored);
    if (err != 0 && err != CAKE_ENOTFOUND)
        return err;
    return cake__identity_load(groups->node, &ops, err == 0 ? &stored : NULL, err != 0 && groups->stats.replicas > 0);
}
