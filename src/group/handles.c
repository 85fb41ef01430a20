/* handles.c manages the struct that represents a group on this node. The struct is also the program's handle. */
#include "group/inventory/inventory.h"
#include "group/replica.h"

#define DEFAULT_REPLICAS 3u
#define LINGER_NS        (5000 * CAKE_NS_PER_MS) /* A struct remembers its latest lookup for at least this long. */

static void on_timer(void *group)
{
    cake__group_touch(group);
}

/* Two groups can have the same name if the registers have lost data. The name then belongs to the first one. */
static cake_group_t *add_group(cake_groups_t *groups, cake_slice_t name)
{
    cake_group_t *group = cake__calloc(groups->alloc, 1, sizeof *group + name.len + 1);
    if (group == NULL)
        return NULL;
    memcpy(group->name, name.data, name.len);
    cake_group_t *first = cake__map_get(&groups->by_name, name);
    if (first != NULL) {
        group->namesake = first->namesake;
        first->namesake = group;
    } else if (cake__map_put(&groups->by_name, cake__slice(group->name, name.len), group) != 0) {
        cake__free(groups->alloc, group);
        return NULL;
    }
    group->groups = groups;
    group->is_shard = cake__is_shard_name(group->name);
    group->timer = CAKE_TIMER_INIT(on_timer, group);
    cake__list_init(&group->client.arrivals);
    cake__list_init(&group->touched_link);
    cake__list_init(&group->wal_link);
    cake__list_init(&group->check_link);
    cake__list_init(&group->link);
    cake__list_push_back(&groups->all, &group->link);
    cake__group_touch(group);
    return group;
}

void cake__group_free(cake_group_t *group)
{
    const cake_alloc_t *alloc = group->groups->alloc;
    cake__free(alloc, group->client.calls);
    cake__free(alloc, group->descriptor);
    cake__free(alloc, group);
}

static int set_kind(cake_group_t *group, cake_slice_t kind)
{
    cake_groups_t *groups = group->groups;
    char *name = cake__map_get(&groups->kind_names, kind);
    if (name == NULL) {
        name = cake__calloc(groups->alloc, 1, kind.len + 1);
        if (name == NULL ||
            cake__map_put(&groups->kind_names, cake__slice(memcpy(name, kind.data, kind.len), kind.len), name) != 0) {
            cake__free(groups->alloc, name);
            return CAKE_ENOMEM;
        }
    }
    group->has_kind_conflict |= group->min_replicas != 0 && group->kind != name;
    group->kind = name;
    return 0;
}

int cake__group_learn(cake_groups_t *groups, cake_slice_t descriptor, cake_group_t **out)
{
    cake__group_descriptor_t decoded;
    if (!cake__group_descriptor_decode(descriptor, &decoded) || decoded.id == 0)
        return CAKE_ECORRUPT;
    if ((*out = cake__map_get_u64(&groups->by_id, decoded.id)) != NULL)
        return 0;
    cake_group_t *group = *out = cake__map_get(&groups->by_name, decoded.name);
    if (group != NULL && group->id != 0 && cake__group_describe(group).incarnation != decoded.incarnation)
        return CAKE_ECONFLICT;
    if (group == NULL || group->id != 0)
        group = add_group(groups, decoded.name);
    uint8_t *copy = group == NULL ? NULL : cake__memdup(groups->alloc, descriptor.data, descriptor.len);
    if (copy == NULL || set_kind(group, decoded.kind) != 0 ||
        cake__map_put_u64(&groups->by_id, decoded.id, group) != 0) {
        cake__free(groups->alloc, copy);
        return CAKE_ENOMEM;
    }
    group->id = decoded.id;
    group->descriptor = copy;
    group->descriptor_len = (uint32_t)descriptor.len;
    group->replicas = decoded.replicas;
    cake__group_client_reconnect(group, 0);
    if (group->is_shard && group->executor != NULL) {
        group->executor->feed.listen_ns = 0;
        cake__group_touch(group);
    }
    if (groups->inventory->is_rescued) /* The descriptor may come from a node that does not write it back. */
        cake__inventory_check(group);
    *out = group;
    return 0;
}

cake__group_descriptor_t cake__group_describe(const cake_group_t *group)
{
    cake__group_descriptor_t decoded;
    const bool is_valid =
        cake__group_descriptor_decode(cake__slice(group->descriptor, group->descriptor_len), &decoded);
    CAKE_ASSERT(is_valid);
    return decoded;
}

/* ---- Discarding -------------------------------------------------------------------------------------------------- */

static void forget_unused_kind(cake_group_t *group)
{
    if (group->id == 0 && group->min_replicas == 0)
        group->kind = NULL;
}

/* Leaves a struct that only stands for its name. */
static void clear_identity(cake_group_t *group)
{
    cake__list_remove(&group->wal_link);
    cake__list_remove(&group->check_link);
    group->descriptor = NULL;
    group->id = group->member = group->member_row = group->confirmed_ns = 0;
    group->is_member_dirty = group->is_copy_due = group->is_split = group->is_doubted = group->has_no_rival = false;
    group->naming = CAKE__NAMING_OWN;
    group->empty_counts = 0;
    group->tally.is_counted = false;
    if (group->lookup == CAKE__LOOKUP_RUNNING)
        group->lookup = CAKE__LOOKUP_OUTDATED;
    if (group->is_shard) /* A late call must not create a deleted shard again. */
        group->min_replicas = 0;
    forget_unused_kind(group);
    cake__group_client_reset(group);
    cake__group_touch(group);
}

/* The program's handles point to the first struct with a name, so the surviving group of a split moves into it. The
 * state machine may still use the name in the old struct, which therefore stays until the groups close. */
static void move_group(cake_group_t *from, cake_group_t *to)
{
    (void)cake__map_put_u64(&to->groups->by_id, from->id, to); /* Replacing an entry cannot fail. */
    to->id = from->id;
    to->descriptor = from->descriptor;
    to->descriptor_len = from->descriptor_len;
    to->has_kind_conflict = to->min_replicas != 0 && to->kind != from->kind;
    to->kind = from->kind;
    to->replicas = from->replicas;
    to->member = from->member;
    to->member_row = from->member_row;
    to->is_member_dirty = from->is_member_dirty;
    to->is_copy_due = from->is_copy_due;
    to->is_split = from->is_split;
    to->replica = from->replica;
    if (to->replica != NULL) {
        to->replica->group = to;
        from->references++;
    }
    if (cake__list_is_linked(&from->wal_link))
        cake__list_insert_before(&from->wal_link, &to->wal_link);
    from->replica = NULL;
    clear_identity(from);
    cake__inventory_check(to);
    cake__group_doubt(to);
}

int cake__group_discard(cake_group_t *group)
{
    cake_groups_t *groups = group->groups;
    if (group->member != 0 && groups->phase != CAKE__GROUPS_LOADING && !cake__wal_note_deletion(groups, group->id))
        return CAKE_ENOMEM;
    if (group->replica != NULL)
        cake__replica_retire(group->replica);
    (void)cake__map_remove_u64(&groups->by_id, group->id);
    cake__free(groups->alloc, group->descriptor);
    clear_identity(group);
    for (cake_group_t *next = group->namesake; next != NULL && group->id == 0; next = next->namesake) {
        if (next->id != 0)
            move_group(next, group);
    }
    return 0;
}

static bool is_in_use(const cake_group_t *group)
{
    return group->replica != NULL || group->references > 0 || group->member != 0 || group->client.calls != NULL ||
           group->lookup != CAKE__LOOKUP_IDLE || cake__list_is_linked(&group->touched_link) ||
           group->namesake != NULL || cake__group_is_lost(group);
}

/* The struct before this one in the chain of namesakes may have waited for it. */
static void release_name(cake_group_t *group)
{
    cake_group_t *previous = cake__map_get(&group->groups->by_name, cake__slice_str(group->name));
    if (previous == group) {
        (void)cake__map_remove(&group->groups->by_name, cake__slice_str(group->name));
        return;
    }
    while (previous->namesake != group)
        previous = previous->namesake;
    previous->namesake = NULL;
    cake__group_touch(previous);
}

void cake__group_collect(cake_group_t *group)
{
    cake_groups_t *groups = group->groups;
    if (is_in_use(group) || (group->id != 0 && !cake__group_is_due(group, group->lookup_ns + LINGER_NS)))
        return;
    release_name(group);
    (void)cake__map_remove_u64(&groups->by_id, group->id);
    groups->env->ops->timer_cancel(groups->env, &group->timer);
    cake__list_remove(&group->check_link);
    cake__list_remove(&group->link);
    cake__group_free(group);
}

/* ---- Opening and closing ----------------------------------------------------------------------------------------- */

typedef struct {
    cake_groups_t *groups;
    const char *name;
    const char *kind;
    cake_group_options_t options;
    bool has_count;
    cake_group_t *group;
} group_opening_t;

static int open_group(void *arg)
{
    group_opening_t *opening = arg;
    const cake_slice_t name = cake__slice_str(opening->name);
    cake_group_t *group = cake__map_get(&opening->groups->by_name, name);
    if (group == NULL && (group = add_group(opening->groups, name)) == NULL)
        return CAKE_ENOMEM;
    if (group->references == 0) { /* The options of closed handles no longer apply. */
        group->min_replicas = 0;
        group->has_kind_conflict = false;
        forget_unused_kind(group);
    }
    if (opening->kind != NULL) {
        if (group->kind != NULL && strcmp(group->kind, opening->kind) != 0)
            return CAKE_ECONFLICT;
        if (group->kind == NULL && set_kind(group, cake__slice_str(opening->kind)) != 0)
            return CAKE_ENOMEM;
        group->has_count_option = opening->has_count;
        group->opened_replicas = (uint8_t)opening->options.replicas;
        group->min_replicas = (uint8_t)opening->options.min_replicas;
        group->has_kind_conflict = false;
    }
    group->references++;
    opening->group = group;
    return 0;
}

int cake_group_open(cake_groups_t *groups, const char *name, const char *kind, const cake_group_options_t *options,
                    cake_group_t **group)
{
    group_opening_t opening = {.groups = groups, .name = name, .kind = kind};
    cake_group_options_t *chosen = &opening.options;
    if (group == NULL)
        return CAKE_EINVAL;
    *group = NULL;
    if (options != NULL && cake__options_copy(chosen, sizeof *chosen, options) != 0)
        return CAKE_EINVAL;
    opening.has_count = chosen->replicas != 0;
    if (chosen->replicas == 0)
        chosen->replicas = DEFAULT_REPLICAS;
    if (chosen->min_replicas == 0)
        chosen->min_replicas = chosen->replicas / 2 + 1;
    if (chosen->replicas > CAKE_GROUP_REPLICAS_MAX || chosen->min_replicas > chosen->replicas ||
        !cake__is_name(cake_slice_str(name), CAKE_GROUP_NAME_MAX) ||
        (kind != NULL && !cake__is_name(cake__slice_str(kind), CAKE_GROUP_NAME_MAX)))
        return CAKE_EINVAL;
    const int err = cake__groups_run(groups, open_group, &opening);
    *group = opening.group;
    return err;
}

static int close_group(void *arg)
{
    cake_group_t *group = arg;
    CAKE_ASSERT(group->references > 0);
    group->references--;
    cake__group_touch(group);
    return 0;
}

void cake_group_close(cake_group_t *group)
{
    if (group != NULL)
        (void)cake__groups_run(group->groups, close_group, group); /* Closing groups free all handles themselves. */
}
