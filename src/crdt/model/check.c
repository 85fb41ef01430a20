/* check.c: the invariants of the model, held against the full history of writes. */
#include <stdlib.h>

#include "crdt/model/world.h"

write_t *find_write(world_t *world, cake_dot_t dot)
{
    for (size_t i = world->history_count; i-- > 0;) {
        const cake_dot_t *held = &world->history[i].record.dot;
        if (held->seq == dot.seq && held->actor == dot.actor)
            return &world->history[i];
    }
    return NULL;
}

void register_write(world_t *world, node_t *node, const cake_record_t *record, cake_hlc_t version, uint64_t value)
{
    if (find_write(world, record->dot) != NULL)
        violate(world, "I0: node %u used a dot twice", node->id);
    if (world->history_count == world->history_capacity) {
        world->history_capacity = world->history_capacity == 0 ? 256 : world->history_capacity * 2;
        world->history = must(realloc(world->history, world->history_capacity * sizeof *world->history));
    }
    world->history[world->history_count++] = (write_t){.record = *record,
                                                       .version = version,
                                                       .value = value,
                                                       .owner = node->id,
                                                       .owner_boot = node->boot,
                                                       .is_tracked = true};
}

/* A replica told the writer that this write is durable there. At enough of them the client gets its answer. */
void count_durable(world_t *world, node_t *writer, uint32_t holder, cake_dot_t dot)
{
    write_t *write = find_write(world, dot);
    if (write == NULL || !write->is_tracked || write->owner != writer->id || write->owner_boot != writer->boot)
        return;
    write->holders |= 1u << holder;
    if ((uint32_t)__builtin_popcount(write->holders) < world->level)
        return;
    write->is_tracked = false;
    write->is_acknowledged = true;
    /* A holder may have lost its disk while its answer was on the way. */
    write->acknowledged_by = write->holders & write->promised;
    world->counts[COUNT_ACKNOWLEDGED]++;
}

/* What a set answers for each key of the run. */
typedef struct answers {
    bool has_record[KEYS_MAX];
    cake_record_t records[KEYS_MAX];
} answers_t;

/* The latest version wins, and of one version the latest write. */
static bool is_greater(const write_t *a, const write_t *b)
{
    const cake_record_t *left = &a->record, *right = &b->record;
    if (a->version != b->version)
        return a->version > b->version;
    if (left->hlc != right->hlc)
        return left->hlc > right->hlc;
    return left->dot.actor != right->dot.actor ? left->dot.actor > right->dot.actor : left->dot.seq > right->dot.seq;
}

static void check_writes_seen(world_t *world, const node_t *node, const cake__summary_t *summary,
                              const answers_t *answers)
{
    const write_t *greatest[KEYS_MAX] = {NULL};
    for (size_t i = 0; i < world->history_count; i++) {
        const write_t *write = &world->history[i];
        uint32_t key = key_of_id(&write->record.id);
        bool is_seen = cake__context_contains(&summary->context, write->record.dot);
        if (!is_seen && (write->promised >> node->id & 1) != 0)
            violate(world, "I4: node %u acknowledged a write and lost it", node->id);
        if (is_seen && (greatest[key] == NULL || is_greater(write, greatest[key])))
            greatest[key] = write;
    }
    cake_hlc_t cleared = greatest[CLEARING] == NULL ? 0 : greatest[CLEARING]->version;
    if (cleared != 0 && !answers->has_record[CLEARING])
        violate(world, "node %u dropped a clearing", node->id);
    for (uint32_t key = 0; key < KEYS_MAX; key++) {
        const cake_record_t *top = greatest[key] == NULL ? NULL : &greatest[key]->record;
        cake_record_t record = answers->records[key];
        bool has_record = answers->has_record[key];
        if (has_record && !cake__context_contains(&summary->context, record.dot))
            violate(world, "I2: node %u holds a record that is not in C", node->id);
        if (has_record && record.hlc > cake_clock_last(&node->clock))
            violate(world, "I3: the clock of node %u is below a record", node->id);
        if (top == NULL)
            continue;
        if (has_record && !cake__dot_equal(record.dot, top->dot))
            violate(world, "I1: node %u holds less than it has seen of key %u", node->id, key);
        bool is_cleared = greatest[key]->version <= cleared;
        if (has_record && is_cleared && !record.is_tombstone)
            violate(world, "node %u shows key %u, which was cleared", node->id, key);
        if (has_record && !is_cleared && record.is_tombstone && !top->is_tombstone && !greatest[key]->is_over)
            violate(world, "node %u took key %u, which is newer than the clearing", node->id, key);
        if (!has_record && !top->is_tombstone && !greatest[key]->is_over && !is_cleared)
            violate(world, "I1: node %u lost key %u", node->id, key);
        if (!has_record && top->dot.seq > cake__summary_dropped(summary, top->dot.actor))
            violate(world, "I1: node %u dropped a tombstone of key %u that is not in G", node->id, key);
        if (!has_record && greatest[key]->version > summary->horizon)
            violate(world, "I2: node %u dropped a tombstone of key %u above H", node->id, key);
    }
}

/* The dots that the disk has: stored.h. */
static bool has_all_stored(const node_t *node, const cake__context_t *context)
{
    cake__context_t stored;
    cake__context_init(&stored, &cake__libc_alloc);
    must_be_ok(cake__context_copy(&stored, &node->image.summary.context));
    must_be_ok(cake__context_join(&stored, &node->image.later));
    for (uint32_t key = 0; key < KEYS_MAX; key++) {
        if (node->image.has_record[key])
            must_be_ok(cake__context_add(&stored, node->image.records[key].dot));
    }
    bool is_equal = cake__context_equal(&stored, context);
    cake__context_free(&stored);
    return is_equal;
}

/* What a spare comes to is C, and its hash, too (added.h). */
static void check_spare(world_t *world, node_t *node, const cake__context_t *context)
{
    const cake__spare_t *spare = node->set->spare;
    cake__context_t made;
    if (spare == NULL)
        return;
    cake__context_init(&made, &cake__libc_alloc);
    must_be_ok(cake__context_copy(&made, &spare->context));
    must_be_ok(cake__added_apply(&spare->lacks, &made));
    bool is_equal = made.count == context->count && cake__context_equal(&made, context) &&
                    cake__context_hash(&made) == cake__context_hash(context);
    cake__context_free(&made);
    if (!is_equal)
        violate(world, "the spare context of node %u is another one", node->id);
}

/* Memory is what the disk would give back: replica.h promises it. */
static void check_image(world_t *world, node_t *node, const cake__summary_t *summary, const answers_t *answers)
{
    bool is_equal = has_all_stored(node, &summary->context) && summary->horizon == node->image.summary.horizon;
    for (uint32_t key = 0; key < KEYS_MAX && is_equal; key++) {
        cake_record_t record = answers->records[key];
        bool has_record = answers->has_record[key];
        const cake_record_t *stored = &node->image.records[key];
        is_equal = has_record == node->image.has_record[key] &&
                   (!has_record || (record.hlc == stored->hlc && record.dot.seq == stored->dot.seq &&
                                    record.dot.actor == stored->dot.actor));
    }
    if (!is_equal)
        violate(world, "memory and disk of node %u differ", node->id);
}

/* What a node holds of a key; seq 0: nothing, or something that is over. */
static cake_dot_t shown(world_t *world, const node_t *node, uint32_t key)
{
    cake_id_t id = id_of_key(key);
    cake_record_t record;
    bool is_shown = cake_orswot_get(node->set, &id, &record) && !record.is_tombstone;
    return is_shown && !find_write(world, record.dot)->is_over ? record.dot : (cake_dot_t){0, 0};
}

bool show_the_same(world_t *world, const node_t *a, const node_t *b)
{
    bool is_equal = true;
    for (uint32_t key = 0; key < KEYS_MAX && is_equal; key++)
        is_equal = cake__dot_equal(shown(world, a, key), shown(world, b, key));
    return is_equal;
}

void check_node(world_t *world, node_t *node)
{
    const cake__summary_t *summary = cake__orswot_summary(node->set);
    cake_hlc_t clock = cake_clock_last(&node->clock);
    answers_t answers;
    for (uint32_t key = 0; key < KEYS_MAX; key++) {
        cake_id_t id = id_of_key(key);
        answers.has_record[key] = cake_orswot_get(node->set, &id, &answers.records[key]);
    }
    check_writes_seen(world, node, summary, &answers);
    check_image(world, node, summary, &answers);
    check_spare(world, node, &summary->context);
    if (summary->horizon > clock)
        violate(world, "I3: the clock of node %u is below H", node->id);
    if (clock > (node->highest_wall_ms + MAX_DRIFT_MS + RESERVE_MS + 1) << 16)
        violate(world, "I3: the clock of node %u was dragged too far ahead", node->id);
    if (!cake__context_covers(&summary->context, &node->promised_context))
        violate(world, "I4: node %u lost part of an acknowledged context", node->id);
    for (uint32_t i = 0; i < world->node_count; i++) {
        const node_t *other = &world->nodes[i];
        if (other == node || other->is_gone)
            continue;
        if (cake__context_equal(&cake__orswot_summary(other->set)->context, &summary->context) &&
            !show_the_same(world, other, node))
            violate(world, "theorem: nodes %u and %u have equal contexts and different live sets", node->id, i);
    }
}

/* What nobody had dropped anything above when it was written is not to be lost to an old record. A repair takes the
 * stamps right above H; it may need some. */
static void check_reissue(world_t *world, const node_t *node, const cake_record_t *made)
{
    cake_hlc_t horizon = cake__change_summary(node->change)->horizon;
    for (uint32_t i = 0; i < world->node_count; i++) {
        if (!world->nodes[i].is_gone)
            horizon = cake__max_u64(horizon, cake__orswot_summary(world->nodes[i].set)->horizon);
    }
    for (size_t i = 0; i < world->history_count; i++) {
        const write_t *write = &world->history[i];
        bool is_later = cake_hlc_unix_ms(write->version) > cake_hlc_unix_ms(horizon) + 1;
        if (is_later && write->version < made->hlc && key_of_id(&write->record.id) == key_of_id(&made->id))
            violate(world, "I5: a repair of node %u lets an old record win over a later write", node->id);
    }
}

/* Something must have ended the document that the extension's writer did not know of. */
static void check_deleted_again(world_t *world, const node_t *node, const cake_record_t *extension)
{
    const write_t *extending = find_write(world, extension->dot), *base = find_write(world, extending->lineage.dot);
    for (size_t i = 0; base != NULL && i < world->history_count; i++) {
        const write_t *write = &world->history[i];
        uint32_t key = key_of_id(&write->record.id);
        bool is_earlier_end =
            write->is_over && extending->lineage.earliest_ms != CAKE__NO_DEADLINE && write->version == base->version;
        bool is_end = (write->record.is_tombstone || write->is_over) && write->record.hlc != UINT64_MAX;
        bool is_above = is_greater(write, base) || (key == CLEARING && write->version == base->version);
        if ((key == key_of_id(&extension->id) || key == CLEARING) && is_above && is_end && !is_earlier_end)
            return;
    }
    violate(world, "node %u deleted an extension of what was not deleted", node->id);
}

void check_doubts(world_t *world, node_t *node, size_t first, const cake__context_t *seen)
{
    size_t count;
    const cake__reissue_t *reissues = cake__change_reissues(node->change, &count);
    for (size_t i = first; i < count; i++) {
        cake__lineage_t lineage = lineage_of(world, node, reissues[i].old.dot);
        if (!reissues[i].made.is_tombstone && lineage.earliest_ms == CAKE__NO_DEADLINE &&
            cake__context_contains(seen, lineage.dot))
            violate(world, "I5: node %u wrote anew an extension of what was seen deleted", node->id);
    }
}

void check_reissues(world_t *world, node_t *node)
{
    size_t count;
    const cake__reissue_t *reissues = cake__change_reissues(node->change, &count);
    for (size_t i = 0; i < count; i++) {
        world->counts[reissues[i].made.is_tombstone ? COUNT_DELETED_AGAIN : COUNT_REISSUES]++;
        if (reissues[i].made.is_tombstone)
            check_deleted_again(world, node, &reissues[i].old);
        else
            check_reissue(world, node, &reissues[i].made);
        if (is_strict(world))
            violate(world, "strict run: node %u reissued a write", node->id);
        if (!reissues[i].made.is_tombstone && cake__table_clears(&node->set->table, &reissues[i].old))
            violate(world, "node %u wrote anew what was cleared", node->id);
        if (reissues[i].came_from_sender && reissues[i].dot_was_seen)
            violate(world, "I5: node %u reissued a write whose fate it knew", node->id);
    }
}
