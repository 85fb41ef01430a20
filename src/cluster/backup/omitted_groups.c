/* omitted_groups.c compares the groups that the registers of a backup name with the snapshots of that backup. */
#include "cluster/backup/restore.h"

#include "cluster/group_list.h"
#include "group/group.h"
#include "group/log/chunks.h"
#include "register/archive.h"

typedef struct {
    cake__list_t link;
    char name[];
} copied_group_t;

typedef struct {
    cake__group_list_t copied;
    void (*on_group)(const char *name, void *arg);
    void *arg;
} comparison_t;

/* Returns false for a deleted group, and for a value that is no descriptor. */
static bool read_name(cake_slice_t value, char name[CAKE_GROUP_NAME_MAX + 1])
{
    cake__group_descriptor_t descriptor;
    if (!cake__group_descriptor_decode(value, &descriptor) || descriptor.id == 0)
        return false;
    snprintf(name, CAKE_GROUP_NAME_MAX + 1, "%.*s", (int)descriptor.name.len, (const char *)descriptor.name.data);
    return true;
}

static int note_snapshot(void *arg, const cake__manifest_t *manifest)
{
    comparison_t *comparison = arg;
    char name[CAKE_GROUP_NAME_MAX + 1];
    if (!read_name(manifest->descriptor, name))
        return 0;
    return cake__group_list_get(&comparison->copied, name) != NULL ? 0 : CAKE_ENOMEM;
}

static void compare_register(cake_slice_t value, void *arg)
{
    const comparison_t *comparison = arg;
    char name[CAKE_GROUP_NAME_MAX + 1];
    if (read_name(value, name) && !cake__is_shard_name(name) &&
        cake__map_get(&comparison->copied.by_name, cake__slice_str(name)) == NULL)
        comparison->on_group(name, comparison->arg);
}

int cake__find_omitted_groups(cake_storage_t *registers, cake_storage_t *snapshots,
                              void (*on_group)(const char *name, void *arg), void *arg)
{
    comparison_t comparison = {.on_group = on_group, .arg = arg};
    CAKE__GROUP_LIST_INIT(&comparison.copied, &cake__libc_alloc, copied_group_t);
    int err = snapshots == NULL ? 0
                                : cake__chunks_visit(&(cake__snapshot_disk_t){.storage = snapshots},
                                                     (cake__chunks_visitor_t){note_snapshot, NULL, &comparison});
    if (err == 0)
        err = cake__registers_list_stored(registers, CAKE__GROUPS, compare_register, &comparison);
    cake__group_list_free(&comparison.copied);
    return err;
}

typedef struct {
    uint64_t programs;
    bool has_database;
} group_count_t;

static int count_snapshot(void *arg, const cake__manifest_t *manifest)
{
    group_count_t *count = arg;
    char name[CAKE_GROUP_NAME_MAX + 1];
    if (!read_name(manifest->descriptor, name) || cake__is_shard_name(name))
        return 0;
    if (strcmp(name, CAKE__DATABASE_GROUP) == 0)
        count->has_database = true;
    else
        count->programs++;
    return 0;
}

int cake__count_program_groups(cake_storage_t *snapshots, uint64_t *count, bool *are_alone)
{
    group_count_t found = {0};
    const int err = cake__chunks_visit(&(cake__snapshot_disk_t){.storage = snapshots},
                                       (cake__chunks_visitor_t){count_snapshot, NULL, &found});
    *count = found.programs;
    *are_alone = found.programs > 0 && !found.has_database;
    return err;
}
