/* plan.c implements plan.h. */
#include "store/sharding/plan.h"

enum { FIRST_FORMAT = 1, HISTORY_FORMAT, COUNTS_FORMAT };

#define HAS_LOAD 0x80u
#define ALL_FLAGS                                                                                                      \
    (CAKE__MEMBER_CURRENT | CAKE__MEMBER_NEXT | CAKE__MEMBER_LOST | CAKE__MEMBER_OVERDUE | CAKE__MEMBER_SET_ASIDE |    \
     CAKE__MEMBER_CONFIRMED)

unsigned cake__keyspace_quota(const cake__planned_keyspace_t *keyspace, uint32_t zone)
{
    for (unsigned i = 0; i < keyspace->quota_count; i++) {
        if (keyspace->quotas[i].zone == zone)
            return keyspace->quotas[i].replicas;
    }
    return keyspace->quota_count == 0 ? keyspace->replicas : 0;
}

bool cake__keyspace_has_counts(const cake__planned_keyspace_t *keyspace, const cake__planned_keyspace_t *counts)
{
    bool has = keyspace->replicas == counts->replicas && keyspace->quota_count == counts->quota_count;
    for (unsigned i = 0; i < counts->quota_count; i++)
        has &= cake__keyspace_quota(keyspace, counts->quotas[i].zone) == counts->quotas[i].replicas;
    return has;
}

void cake__keyspace_set_counts(cake__planned_keyspace_t *keyspace, const cake__planned_keyspace_t *counts)
{
    keyspace->replicas = counts->replicas;
    keyspace->quota_count = counts->quota_count;
    memcpy(keyspace->quotas, counts->quotas, sizeof keyspace->quotas);
}

bool cake__keyspace_add_quota(cake__planned_keyspace_t *keyspace, cake_slice_t data_center, uint64_t replicas)
{
    const unsigned others = keyspace->quota_count == 0 ? 0 : keyspace->replicas;
    if (keyspace->quota_count == CAKE__QUOTAS_MAX || !cake__is_name(data_center, CAKE__QUOTA_NAME_MAX) ||
        replicas == 0 || replicas > CAKE__SHARD_REPLICAS_MAX || others + replicas > CAKE__QUOTA_REPLICAS_MAX)
        return false;
    cake__quota_t quota = {.replicas = (unsigned)replicas};
    memcpy(quota.data_center, data_center.data, data_center.len);
    quota.zone = cake__zone_of(quota.data_center);
    if (others != 0 && cake__keyspace_quota(keyspace, quota.zone) != 0)
        return false;
    keyspace->quotas[keyspace->quota_count++] = quota;
    keyspace->replicas = others + quota.replicas;
    return true;
}

void cake__store_plan_free(cake__store_plan_t *plan, const cake_alloc_t *alloc)
{
    cake__free(alloc, plan->keyspaces);
    cake__free(alloc, plan->layouts);
    *plan = (cake__store_plan_t){0};
}

cake__planned_keyspace_t *cake__store_plan_find(const cake__store_plan_t *plan, const char *name)
{
    for (size_t i = 0; i < plan->keyspace_count; i++) {
        if (strcmp(plan->keyspaces[i].name, name) == 0)
            return &plan->keyspaces[i];
    }
    return NULL;
}

static int check_keyspace(const cake__store_plan_t *plan, const cake__planned_keyspace_t *keyspace)
{
    if (!cake__is_name(cake__slice_str(keyspace->name), CAKE__SHARDED_NAME_MAX) || keyspace->replicas == 0 ||
        keyspace->replicas > CAKE__QUOTA_REPLICAS_MAX || keyspace->shard_count == 0 ||
        keyspace->shard_count > CAKE__KEYSPACE_SHARDS_MAX)
        return CAKE_EINVAL;
    if (cake__store_plan_find(plan, keyspace->name) != NULL)
        return CAKE_EDUPLICATE;
    const bool fits = plan->keyspace_count < CAKE__PLAN_KEYSPACES_MAX &&
                      plan->layout_count + keyspace->shard_count <= CAKE__PLAN_SHARDS_MAX;
    return fits ? 0 : CAKE_ETOOBIG;
}

int cake__store_plan_add(cake__store_plan_t *plan, const cake_alloc_t *alloc, const cake__planned_keyspace_t *keyspace)
{
    const int err = check_keyspace(plan, keyspace);
    if (err != 0)
        return err;
    cake__planned_keyspace_t *keyspaces =
        cake__realloc(alloc, plan->keyspaces, (plan->keyspace_count + 1) * sizeof *keyspaces);
    if (keyspaces == NULL)
        return CAKE_ENOMEM;
    plan->keyspaces = keyspaces;
    cake__layout_t *layouts =
        cake__realloc(alloc, plan->layouts, (plan->layout_count + keyspace->shard_count) * sizeof *layouts);
    if (layouts == NULL)
        return CAKE_ENOMEM;
    plan->layouts = layouts;
    memset(layouts + plan->layout_count, 0, keyspace->shard_count * sizeof *layouts);
    keyspaces[plan->keyspace_count] = *keyspace;
    keyspaces[plan->keyspace_count++].first = (unsigned)plan->layout_count;
    plan->layout_count += keyspace->shard_count;
    return 0;
}

void cake__store_plan_remove(cake__store_plan_t *plan, cake__planned_keyspace_t *keyspace)
{
    const unsigned first = keyspace->first, count = keyspace->shard_count;
    plan->layout_count -= count;
    memmove(plan->layouts + first, plan->layouts + first + count, (plan->layout_count - first) * sizeof *plan->layouts);
    for (plan->keyspace_count--; keyspace < plan->keyspaces + plan->keyspace_count; keyspace++) {
        *keyspace = keyspace[1];
        keyspace->first -= count;
    }
    plan->renumbered = plan->version;
}

static void put_layout(cake__buf_t *out, const cake__layout_t *layout)
{
    cake__put_varint(out, layout->epoch);
    cake__put_u8(out, (uint8_t)(layout->phase | (layout->load != 0 ? HAS_LOAD : 0)));
    if (layout->load != 0)
        cake__put_varint(out, layout->load);
    cake__put_u8(out, (uint8_t)layout->count);
    for (unsigned i = 0; i < layout->count; i++) {
        cake__put_u16(out, layout->members[i].node_id);
        cake__put_u8(out, layout->members[i].flags);
        cake__put_u32(out, layout->members[i].disk);
        cake__put_u32(out, layout->members[i].zone);
    }
}

static uint8_t lowest_format(const cake__store_plan_t *plan)
{
    bool has_counts = plan->renumbered != 0, has_history = plan->closure.epoch != 0;
    for (size_t i = 0; i < plan->keyspace_count; i++)
        has_counts |= plan->keyspaces[i].is_resizing || plan->keyspaces[i].quota_count > 0;
    for (size_t number = 0; number < plan->layout_count; number++)
        has_history |= plan->layouts[number].lineage != 0 || plan->layouts[number].loss_ms != 0;
    return has_counts ? COUNTS_FORMAT : has_history ? HISTORY_FORMAT : FIRST_FORMAT;
}

static void put_counts(cake__buf_t *out, const cake__store_plan_t *plan)
{
    cake__put_varint(out, plan->renumbered);
    for (size_t i = 0; i < plan->keyspace_count; i++) {
        const cake__planned_keyspace_t *keyspace = &plan->keyspaces[i];
        cake__put_u8(out, keyspace->is_resizing);
        cake__put_u8(out, (uint8_t)keyspace->quota_count);
        for (unsigned k = 0; k < keyspace->quota_count; k++) {
            cake__put_string(out, cake__slice_str(keyspace->quotas[k].data_center));
            cake__put_u8(out, (uint8_t)keyspace->quotas[k].replicas);
        }
    }
}

static void put_histories(cake__buf_t *out, const cake__store_plan_t *plan)
{
    cake__put_varint(out, plan->closure.epoch);
    if (plan->closure.epoch != 0)
        cake__put_string(out, cake__slice_str(plan->closure.name));
    for (size_t number = 0; number < plan->layout_count; number++) {
        cake__put_varint(out, plan->layouts[number].lineage);
        cake__put_varint(out, plan->layouts[number].loss_ms);
    }
}

void cake__store_plan_encode(const cake__store_plan_t *plan, cake__buf_t *out)
{
    const uint8_t format = lowest_format(plan);
    cake__put_u8(out, format);
    cake__put_varint(out, plan->version);
    cake__put_varint(out, plan->keyspace_count);
    for (size_t i = 0; i < plan->keyspace_count; i++) {
        const cake__planned_keyspace_t *keyspace = &plan->keyspaces[i];
        cake__put_string(out, cake__slice_str(keyspace->name));
        cake__put_varint(out, keyspace->created);
        cake__put_u8(out, (uint8_t)keyspace->replicas);
        cake__put_varint(out, keyspace->shard_count);
        for (unsigned shard = 0; shard < keyspace->shard_count; shard++)
            put_layout(out, &plan->layouts[keyspace->first + shard]);
    }
    if (format >= HISTORY_FORMAT)
        put_histories(out, plan);
    if (format >= COUNTS_FORMAT)
        put_counts(out, plan);
}

bool cake__layout_lacks_quorum(const cake__layout_t *layout, cake__members_t survivors)
{
    const cake__members_t current = cake__layout_with(layout, CAKE__MEMBER_CURRENT);
    return 2 * cake__members_count(current & ~survivors) > cake__members_count(current);
}

bool cake__layout_needs_confirmation(const cake__layout_t *layout, cake__members_t survivors)
{
    const cake__members_t lost = cake__layout_with(layout, CAKE__MEMBER_CURRENT) & ~survivors;
    if (survivors == 0)
        return layout->count > 0;
    return cake__layout_lacks_quorum(layout, survivors) &&
           (lost & ~cake__layout_with(layout, CAKE__MEMBER_CONFIRMED)) != 0;
}

bool cake__layout_is_valid(const cake__layout_t *layout, uint64_t version)
{
    for (unsigned i = 0; i < layout->count; i++) {
        const cake__shard_member_t *member = &layout->members[i];
        if (member->node_id == 0 || member->flags > ALL_FLAGS || cake__layout_find(layout, member->node_id) != 1u << i)
            return false;
    }
    const bool has_next = cake__layout_with(layout, CAKE__MEMBER_NEXT) != 0;
    const bool has_replicas = cake__layout_with(layout, CAKE__MEMBER_CURRENT) != 0;
    return layout->epoch != 0 && layout->epoch <= version && layout->lineage <= layout->epoch &&
           (has_replicas ? !cake__layout_is_deleted(layout) : layout->count == 0 && layout->load != 0) &&
           has_next == (layout->phase != CAKE__SHARD_STABLE);
}

static bool get_layout(cake__reader_t *reader, uint64_t version, cake__layout_t *layout)
{
    layout->epoch = cake__get_varint(reader);
    const unsigned state = cake__get_u8(reader), phase = state & ~HAS_LOAD;
    layout->load = state != phase ? cake__get_varint(reader) : 0;
    const uint8_t count = cake__get_u8(reader);
    if (phase > CAKE__SHARD_JOINT || count > CAKE__MEMBERS_MAX)
        return false;
    layout->phase = (cake__move_phase_t)phase;
    while (layout->count < count) {
        cake__shard_member_t member = {.node_id = cake__get_u16(reader)};
        member.flags = cake__get_u8(reader);
        member.disk = cake__get_u32(reader);
        member.zone = cake__get_u32(reader);
        layout->members[layout->count++] = member;
    }
    return cake__layout_is_valid(layout, version);
}

static int get_keyspace(cake__reader_t *reader, const cake_alloc_t *alloc, cake__store_plan_t *plan)
{
    const cake_slice_t name = cake__get_string(reader, CAKE__SHARDED_NAME_MAX);
    cake__planned_keyspace_t keyspace = {.created = cake__get_varint(reader)};
    keyspace.replicas = cake__get_u8(reader);
    keyspace.shard_count = (unsigned)cake__min_u64(cake__get_varint(reader), CAKE__KEYSPACE_SHARDS_MAX + 1);
    if (reader->err != 0 || !cake__is_name(name, CAKE__SHARDED_NAME_MAX))
        return CAKE_EPARSE;
    memcpy(keyspace.name, name.data, name.len);
    const int err = cake__store_plan_add(plan, alloc, &keyspace);
    if (err != 0)
        return err == CAKE_ENOMEM ? err : CAKE_EPARSE;
    for (size_t number = plan->layout_count - keyspace.shard_count; number < plan->layout_count; number++) {
        if (!get_layout(reader, plan->version, &plan->layouts[number]))
            return CAKE_EPARSE;
    }
    return 0;
}

static bool get_histories(cake__reader_t *reader, cake__store_plan_t *plan)
{
    plan->closure.epoch = cake__get_varint(reader);
    if (plan->closure.epoch != 0) {
        const cake_slice_t name = cake__get_string(reader, CAKE__SHARDED_NAME_MAX);
        if (reader->err != 0 || !cake__is_name(name, CAKE__SHARDED_NAME_MAX) || plan->closure.epoch > plan->version)
            return false;
        memcpy(plan->closure.name, name.data, name.len);
    }
    for (size_t number = 0; number < plan->layout_count; number++) {
        cake__layout_t *layout = &plan->layouts[number];
        layout->lineage = cake__get_varint(reader);
        layout->loss_ms = cake__get_varint(reader);
        if (!cake__layout_is_valid(layout, plan->version))
            return false;
    }
    return true;
}

static bool get_counts(cake__reader_t *reader, cake__store_plan_t *plan)
{
    plan->renumbered = cake__get_varint(reader);
    for (size_t i = 0; i < plan->keyspace_count; i++) {
        cake__planned_keyspace_t *keyspace = &plan->keyspaces[i];
        const unsigned replicas = keyspace->replicas;
        keyspace->is_resizing = cake__get_u8(reader) != 0;
        for (unsigned left = cake__get_u8(reader); left > 0; left--) {
            const cake_slice_t data_center = cake__get_string(reader, CAKE__QUOTA_NAME_MAX);
            if (!cake__keyspace_add_quota(keyspace, data_center, cake__get_u8(reader)))
                return false;
        }
        if (keyspace->replicas != replicas)
            return false;
    }
    return plan->renumbered <= plan->version;
}

int cake__store_plan_decode(cake_slice_t bytes, const cake_alloc_t *alloc, cake__store_plan_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    *out = (cake__store_plan_t){0};
    if (bytes.len == 0)
        return 0;
    const uint8_t format = cake__get_u8(&reader);
    if (format < FIRST_FORMAT || format > COUNTS_FORMAT)
        return CAKE_EVERSION;
    out->version = cake__get_varint(&reader);
    int err = 0;
    for (uint64_t left = cake__get_varint(&reader); err == 0 && left > 0; left--)
        err = get_keyspace(&reader, alloc, out);
    if (err == 0 && ((format >= HISTORY_FORMAT && !get_histories(&reader, out)) ||
                     (format >= COUNTS_FORMAT && !get_counts(&reader, out)) || !cake__reader_done(&reader)))
        err = CAKE_EPARSE;
    if (err != 0)
        cake__store_plan_free(out, alloc);
    return err;
}

uint64_t cake__store_plan_version(cake_slice_t bytes)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    (void)cake__get_u8(&reader);
    return cake__get_varint(&reader);
}
