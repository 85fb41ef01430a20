/* omitted_groups.c compares the groups that the registers of a backup name with the replicas in that backup. */
#include "cluster/backup/restore.h"

#include "cluster/group_list.h"
#include "group/group.h"
#include "group/log/chunks.h"
#include "group/log/stored.h"
#include "group/log/wal.h"
#include "register/archive.h"

typedef struct {
    cake__list_t link;
    uint64_t id; /* The ID is 0 if the log has given up the replica. */
    char name[];
} copied_group_t;

typedef struct {
    cake__group_list_t copied;
    const cake__copied_groups_t *groups;
} comparison_t;

/* Returns the ID of the group, or 0 for a deleted group and for a value that is no descriptor. */
static uint64_t read_name(cake_slice_t value, char name[CAKE_GROUP_NAME_MAX + 1])
{
    cake__group_descriptor_t descriptor;
    if (!cake__group_descriptor_decode(value, &descriptor))
        return 0;
    snprintf(name, CAKE_GROUP_NAME_MAX + 1, "%.*s", (int)descriptor.name.len, (const char *)descriptor.name.data);
    return descriptor.id;
}

static int note_group(comparison_t *comparison, cake_slice_t descriptor, bool has_replica)
{
    char name[CAKE_GROUP_NAME_MAX + 1];
    const uint64_t id = read_name(descriptor, name);
    if (id == 0 || cake__is_shard_name(name))
        return 0;
    copied_group_t *group = cake__group_list_get(&comparison->copied, name);
    if (group == NULL)
        return CAKE_ENOMEM;
    group->id = has_replica ? id : 0;
    return 0;
}

static int note_snapshot(void *comparison, const cake__manifest_t *manifest)
{
    return note_group(comparison, manifest->descriptor, true);
}

/* The files of a node have a log, and a young group has no snapshot yet. */
static int note_record(void *arg, const cake__stored_record_t *record)
{
    comparison_t *comparison = arg;
    if (record->kind == CAKE__WAL_MEMBER)
        return note_group(comparison, record->descriptor, record->origin != 0);
    if (record->kind != CAKE__WAL_DELETION)
        return 0;
    CAKE_LIST_FOR_EACH(link, &comparison->copied.entries)
    {
        copied_group_t *group = CAKE_CONTAINER_OF(link, copied_group_t, link);
        group->id = group->id == record->group_id ? 0 : group->id;
    }
    return 0;
}

static void compare_register(cake_slice_t value, void *arg)
{
    const comparison_t *comparison = arg;
    char name[CAKE_GROUP_NAME_MAX + 1];
    if (read_name(value, name) == 0 || cake__is_shard_name(name))
        return;
    const copied_group_t *group = cake__map_get(&comparison->copied.by_name, cake__slice_str(name));
    if (group == NULL || group->id == 0)
        comparison->groups->on_omitted(name, comparison->groups->arg);
}

int cake__find_omitted_groups(cake__copied_groups_t *groups)
{
    comparison_t comparison = {.groups = groups};
    CAKE__GROUP_LIST_INIT(&comparison.copied, &cake__libc_alloc, copied_group_t);
    int err = groups->snapshots == NULL
                  ? 0
                  : cake__chunks_visit(&(cake__snapshot_disk_t){.storage = groups->snapshots},
                                       (cake__chunks_visitor_t){note_snapshot, NULL, &comparison});
    if (err == 0 && groups->wal != NULL)
        err = cake__wal_visit_stored(groups->wal, note_record, &comparison);
    CAKE_LIST_FOR_EACH(link, &comparison.copied.entries)
    {
        const copied_group_t *group = CAKE_CONTAINER_OF(link, copied_group_t, link);
        const bool is_database = strcmp(group->name, CAKE__DATABASE_GROUP) == 0;
        groups->has_database |= group->id != 0 && is_database;
        groups->program_count += group->id != 0 && !is_database;
    }
    if (err == 0)
        err = cake__registers_list_stored(groups->registers, CAKE__GROUPS, compare_register, &comparison);
    cake__group_list_free(&comparison.copied);
    return err;
}
