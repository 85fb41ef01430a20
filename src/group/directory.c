/* directory.c maps names to groups. A register under the group's name holds its descriptor. The register is written
 * once, with compare-and-set, so nodes that create a group concurrently agree on its ID and first members. */
#include "group/replica.h"

#define DEFAULT_REPLICAS 3u
#define WARNING_MS       5000u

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
    if (cake__map_get(&groups->by_name, name) == NULL &&
        cake__map_put(&groups->by_name, cake__slice(group->name, name.len), group) != 0) {
        cake__free(groups->alloc, group);
        return NULL;
    }
    group->groups = groups;
    group->timer = CAKE_TIMER_INIT(on_timer, group);
    for (size_t kind = 0; kind < CAKE__GROUP_REQUEST_KINDS; kind++)
        cake__list_init(&group->client.queues[kind].calls);
    cake__list_init(&group->touched_link);
    cake__list_init(&group->wal_link);
    cake__list_init(&group->link);
    cake__list_push_back(&groups->all, &group->link);
    return group;
}

void cake__group_free(cake_group_t *group)
{
    const cake_alloc_t *alloc = group->groups->alloc;
    cake__free(alloc, group->descriptor);
    cake__free(alloc, group->kind);
    cake__free(alloc, group);
}

static int set_kind(cake_group_t *group, cake_slice_t kind)
{
    char *copy = cake__calloc(group->groups->alloc, 1, kind.len + 1);
    if (copy == NULL)
        return CAKE_ENOMEM;
    memcpy(copy, kind.data, kind.len);
    group->has_kind_conflict |= group->kind != NULL && strcmp(group->kind, copy) != 0;
    cake__free(group->groups->alloc, group->kind);
    group->kind = copy;
    return 0;
}

int cake__group_learn(cake_groups_t *groups, cake_slice_t descriptor, cake_group_t **out)
{
    cake__group_descriptor_t decoded;
    if (!cake__group_descriptor_decode(descriptor, &decoded))
        return CAKE_ECORRUPT;
    if ((*out = cake__map_get_u64(&groups->by_id, decoded.id)) != NULL)
        return 0;
    cake_group_t *group = cake__map_get(&groups->by_name, decoded.name);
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
    group->client.search_ns = 0;
    *out = group;
    return 0;
}

cake__raft_config_t cake__group_first_config(const cake_group_t *group)
{
    cake__group_descriptor_t decoded;
    const bool is_valid =
        cake__group_descriptor_decode(cake__slice(group->descriptor, group->descriptor_len), &decoded);
    CAKE_ASSERT(is_valid);
    return decoded.config;
}

/* ---- Resolving and creating -------------------------------------------------------------------------------------- */

static void call_register(cake_group_t *group, cake_register_request_t request, cake_register_fn fn)
{
    cake_groups_t *groups = group->groups;
    request.size = sizeof request;
    request.keyspace = CAKE__GROUPS;
    request.key = cake_key_str(group->name);
    group->is_resolving = groups->phase == CAKE__GROUPS_RUNNING &&
                          cake_register_async(groups->options.registers, &request, fn, group) == 0;
    groups->pending += group->is_resolving;
}

static void finish_register_call(cake_group_t *group)
{
    group->is_resolving = false;
    group->groups->pending--;
    cake__group_touch(group);
}

/* A caller sees only CAKE_ENOTENOUGHNODES, so the log gives the cause. Delays just after the start are normal. */
static void explain_delay(const cake_group_t *group, const char *cause)
{
    cake_groups_t *groups = group->groups;
    if (groups->now_ns < cake__max_u64(groups->warning_ns, groups->start_ns + WARNING_MS * CAKE_NS_PER_MS))
        return;
    groups->warning_ns = cake__groups_after_ms(groups, WARNING_MS);
    cake__log(groups->node->log, CAKE_LOG_WARN, "cannot find or create group \"%s\" yet: %s", group->name, cause);
}

static void on_created(const cake_register_result_t *result, void *group)
{
    finish_register_call(group);
    if (result->err == 0 || result->err == CAKE_ECONFLICT)
        cake__group_resolve(group);
}

static void create_group(cake_group_t *group)
{
    cake__buf_t value = {.alloc = group->groups->alloc};
    cake__group_descriptor_t descriptor = {.id = cake__draw_u64(group->groups->env) | 1,
                                           .name = cake__slice_str(group->name),
                                           .kind = cake__slice_str(group->kind),
                                           .replicas = group->replicas};
    if (!cake__group_place(group, descriptor.id, &descriptor.config)) {
        explain_delay(group, "fewer than min_replicas nodes are up and have its kind of state machine");
        return;
    }
    cake__group_descriptor_encode(&descriptor, &value);
    const cake_register_request_t request = {
        .verb = CAKE_REGISTER_PUT, .condition = CAKE_REGISTER_IF_VERSION, .value = cake__buf_slice(&value)};
    if (value.err == 0)
        call_register(group, request, on_created);
    cake__buf_free(&value);
}

static void on_resolved(const cake_register_result_t *result, void *arg)
{
    cake_group_t *group = arg, *learned;
    finish_register_call(group);
    if (result->err == 0 && cake__group_learn(group->groups, cake_doc_value(result->doc), &learned) == CAKE_ECORRUPT)
        cake__group_client_fail(group, CAKE_ECONFLICT);
    else if (result->err == CAKE_ENOTFOUND && group->id == 0 && group->min_replicas == 0)
        cake__group_client_fail(group, CAKE_ENOTFOUND);
    else if (result->err == CAKE_ENOTFOUND && group->id == 0)
        create_group(group);
    else if (result->err != 0 && group->id == 0)
        explain_delay(group, result->message);
    cake_doc_free(result->doc);
}

void cake__group_resolve(cake_group_t *group)
{
    call_register(group, (cake_register_request_t){.verb = CAKE_REGISTER_GET}, on_resolved);
}

/* ---- Opening ----------------------------------------------------------------------------------------------------- */

typedef struct {
    cake_groups_t *groups;
    const char *name;
    const char *kind;
    cake_group_options_t options;
    cake_group_t *group;
} group_opening_t;

static int open_group(void *arg)
{
    group_opening_t *opening = arg;
    const cake_slice_t name = cake__slice_str(opening->name);
    cake_group_t *group = cake__map_get(&opening->groups->by_name, name);
    if (group == NULL && (group = add_group(opening->groups, name)) == NULL)
        return CAKE_ENOMEM;
    if (opening->kind != NULL) {
        if (group->kind != NULL && strcmp(group->kind, opening->kind) != 0)
            return CAKE_ECONFLICT;
        if (group->kind == NULL && set_kind(group, cake__slice_str(opening->kind)) != 0)
            return CAKE_ENOMEM;
        if (group->id == 0)
            group->replicas = (uint8_t)opening->options.replicas;
        group->min_replicas = (uint8_t)opening->options.min_replicas;
        group->has_kind_conflict = false;
    }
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
