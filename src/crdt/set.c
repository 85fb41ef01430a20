/* set.c: the set between changes: its making, loading, reading, and the verdict and stability rules that both
 * changes and immediate operations follow. */
#include "crdt/set.h"

#include "crdt/stored.h"
#include "hlc/classes.h"

/* ---- create and destroy ------------------------------------------------------------------------------------------ */

int cake_orswot_new(const cake_orswot_config_t *given, cake_orswot_t **out)
{
    cake_orswot_config_t config;
    if (out == NULL)
        return CAKE_EINVAL;
    *out = NULL;
    if (given == NULL || cake__options_copy(&config, sizeof config, given) != 0 || config.actor == 0)
        return CAKE_EINVAL;
    const cake_alloc_t *alloc = cake__alloc_or_default(config.alloc);
    cake_orswot_t *set = cake__calloc(alloc, 1, sizeof *set);
    if (set == NULL)
        return CAKE_ENOMEM;
    set->alloc = alloc;
    set->actor = config.actor;
    set->is_joined = config.is_joined;
    cake_clock_init(&set->own_clock, 0, 0);
    set->clock = config.clock != NULL ? config.clock : &set->own_clock;
    cake__table_init(&set->table, alloc, config.seed != 0 ? config.seed : config.actor);
    cake__summary_init(&set->summary, alloc);
    set->many_runs = CAKE__MANY_RUNS;
    set->first_runs = CAKE__CONTEXT_RUNS_FIRST;
    set->most_runs = CAKE__CONTEXT_RUNS_MAX;
    cake__list_init(&set->inbound);
    set->repair = CAKE__REPAIR_LIMITS;
    *out = set;
    return 0;
}

void cake_orswot_free(cake_orswot_t *set)
{
    if (set == NULL)
        return;
    CAKE_ASSERT(set->change == NULL && cake__list_is_empty(&set->inbound));
    cake__loading_free(set);
    cake__burial_free(set);
    cake__table_free(&set->table);
    cake__summary_free(&set->summary);
    cake__spare_free(&set->spare);
    cake__stored_free(&set->stored);
    cake__free(set->alloc, set);
}

/* ---- loading (rule 6); records: loading.c ------------------------------------------------------------------------ */

int cake__orswot_load_summary(cake_orswot_t *set, const cake__summary_t *summary)
{
    CAKE_ASSERT(set->change == NULL);
    int err = cake__context_join(&set->summary.context, &summary->context);
    if (err == 0)
        err = cake__limits_join(&set->summary.dropped, &summary->dropped);
    if (err != 0)
        return err;
    cake__summary_prune(&set->summary);
    set->summary.horizon = cake__max_u64(set->summary.horizon, summary->horizon);
    cake_clock_advance(set->clock, summary->horizon);
    return cake__orswot_finish_loading(set);
}

void cake__orswot_set_joined(cake_orswot_t *set, bool is_joined)
{
    set->is_joined = is_joined;
}

void cake__orswot_set_owner(cake_orswot_t *set, const cake__set_owner_t *owner, void *arg)
{
    set->owner = owner;
    set->owner_arg = arg;
}

bool cake__orswot_may_be_taken(const cake_orswot_t *set, const void *tag)
{
    return tag != NULL && set->owner != NULL && set->owner->may_be_taken(tag);
}

bool cake__orswot_has_expired(const cake_orswot_t *set, const void *tag)
{
    return tag != NULL && set->owner != NULL && set->owner->has_expired(set->owner_arg, tag);
}

void cake__orswot_take_actor(cake_orswot_t *set, uint64_t actor)
{
    CAKE_ASSERT(actor != 0 && set->change == NULL);
    set->actor = actor;
    set->last_seq = 0;
}

/* ---- reading ----------------------------------------------------------------------------------------------------- */

const cake__summary_t *cake__orswot_summary(const cake_orswot_t *set)
{
    return &set->summary;
}

uint64_t cake__orswot_epoch(const cake_orswot_t *set)
{
    return set->epoch;
}

bool cake__orswot_is_joined(const cake_orswot_t *set)
{
    return set->is_joined;
}

bool cake_orswot_get(const cake_orswot_t *set, const cake_id_t *id, cake_record_t *out)
{
    return cake__table_get(&set->table, id, out);
}

/* The table counts it as live. */
static bool get_clearing(const cake_orswot_t *set, cake_record_t *out)
{
    const cake_id_t id = cake__clearing_id();
    return set->table.cleared_below != 0 && cake__table_get(&set->table, &id, out);
}

size_t cake_orswot_live(const cake_orswot_t *set)
{
    cake_record_t clearing;
    return (size_t)set->table.live - get_clearing(set, &clearing);
}

size_t cake_orswot_tombstones(const cake_orswot_t *set)
{
    return (size_t)set->table.tombstones;
}

uint64_t cake_orswot_fingerprint(const cake_orswot_t *set)
{
    cake_record_t clearing;
    uint64_t own = get_clearing(set, &clearing) ? cake__fingerprint_of(cake__id_pair(&clearing.id), clearing.dot) : 0;
    return set->table.fingerprint - own;
}

bool cake__orswot_expire(cake_orswot_t *set, const cake_id_t *id, cake_hlc_t hlc)
{
    cake_record_t record;
    CAKE_ASSERT(set->loading == NULL);
    uint32_t slot = cake__table_find(&set->table, id);
    if (slot == CAKE__SLOT_NONE)
        return false;
    cake__table_read(&set->table, slot, &record);
    return record.hlc == hlc && !cake__id_clears(id) && cake__table_bury(&set->table, slot);
}

cake_hlc_t cake__orswot_oldest_tombstone(const cake_orswot_t *set)
{
    cake_hlc_t oldest = 0;
    for (uint32_t i = 0; i < set->table.shard_count; i++) {
        cake_hlc_t hlc = cake__shard_oldest_tombstone(&set->table, &set->table.shards[i]);
        if (hlc != 0 && (oldest == 0 || hlc < oldest))
            oldest = hlc;
    }
    return oldest;
}

bool cake__orswot_has_old_tombstones(cake_orswot_t *set)
{
    cake__table_t *table = &set->table;
    for (uint32_t i = 0; i < table->shard_count; i++) {
        cake__shard_t *shard = &table->shards[i];
        cake_id_t id;
        cake__sweep_t sweep = {.newest = UINT64_MAX, .limit = 1, .ids = &id};
        sweep.last = shard->tombstones == 0 ? 0 : cake__summary_dropped(&set->summary, shard->actor);
        if (sweep.last > 0)
            cake__table_sweep(table, shard, &sweep);
        if (sweep.count > 0)
            return true;
    }
    return false;
}

/* ---- rules 1 and 2 ----------------------------------------------------------------------------------------------- */

bool cake__dot_is_valid(cake_dot_t dot)
{
    return dot.seq >= 1 && dot.seq <= CAKE_SEQ_MAX;
}

/* Within one actor it agrees with the order of seq. */
bool cake__beats(const cake_record_t *operation, const cake_record_t *current)
{
    if (current != NULL && cake__version_hlc(operation) != cake__version_hlc(current))
        return cake__version_hlc(operation) > cake__version_hlc(current);
    if (current == NULL || operation->hlc != current->hlc)
        return current == NULL || operation->hlc > current->hlc;
    if (operation->dot.actor != current->dot.actor)
        return operation->dot.actor > current->dot.actor;
    return operation->dot.seq > current->dot.seq;
}

bool cake__orswot_is_too_far_ahead(const cake_orswot_t *set, uint64_t wall_ms, cake_hlc_t hlc)
{
    return cake_clock_is_too_far_ahead(set->clock, wall_ms, hlc);
}

int cake__orswot_next_hlc(cake_orswot_t *set, uint64_t wall_ms, cake_hlc_t *out)
{
    /* Changes are made by stores, where a stamp has to name one write among all replicas. */
    return set->change != NULL ? cake__clock_now_of(set->clock, wall_ms, set->actor, out)
                               : cake_clock_now(set->clock, wall_ms, out);
}

cake_hlc_t cake__orswot_floor(const cake_orswot_t *set)
{
    cake_hlc_t floor = 0;
    CAKE_LIST_FOR_EACH(node, &set->inbound)
    {
        floor = cake__max_u64(floor, cake__receiver_floor(node));
    }
    return floor;
}

/* Nothing that was dropped is above what is held (I1). Extensions need that, since their versions may be old. */
static bool is_below_dropped(const cake__summary_t *summary, const cake_record_t *operation,
                             const cake_record_t *current)
{
    bool is_extension = cake__since(operation) != 0;
    return (current == NULL || !is_extension) && cake__version_hlc(operation) <= summary->horizon;
}

cake_verdict_t cake__orswot_verdict(const cake_orswot_t *set, uint64_t wall_ms, const cake__summary_t *summary,
                                    const cake_record_t *operation, const cake_record_t *current, cake_source_t source)
{
    if (cake__context_contains(&summary->context, operation->dot))
        return CAKE_VERDICT_SEEN;
    if (cake__orswot_is_too_far_ahead(set, wall_ms, operation->hlc))
        return CAKE_VERDICT_TOO_FAR_AHEAD;
    if (source != CAKE_SOURCE_SYNC) {
        if (!set->is_joined)
            return CAKE_VERDICT_HELD;
        if (is_below_dropped(summary, operation, current) || cake__version_hlc(operation) <= cake__orswot_floor(set))
            return CAKE_VERDICT_BELOW_HORIZON;
    }
    return cake__beats(operation, current) ? CAKE_VERDICT_NEWER : CAKE_VERDICT_OLDER;
}

/* ---- rule 4: stability ------------------------------------------------------------------------------------------- */

/* The greatest seq up to which all dots of C of this actor are known to every peer. */
static uint64_t stable_seq(const cake__context_t *context, uint64_t actor, const cake__purge_t *policy)
{
    cake__actor_dots_t spare, theirs;
    const cake__actor_dots_t *dots = cake__context_view(context, actor, &spare);
    uint64_t stable = UINT64_MAX;
    CAKE_ASSERT(dots != NULL); /* I2: every record's dot is in C */
    for (size_t i = 0; i < policy->peer_count; i++) {
        cake__run_t gap;
        if (policy->peers[i] != NULL &&
            cake__actor_dots_gap(dots, cake__context_view(policy->peers[i], actor, &theirs), 1, &gap))
            stable = cake__min_u64(stable, gap.first - 1);
    }
    return stable;
}

/* Returns the greatest seq below which the actor has no gap that may still be filled. */
static uint64_t gapless_seq(const cake__context_t *context, uint64_t actor, const cake__context_t *final_gaps)
{
    const uint64_t base = cake__context_base(context, actor);
    const uint64_t final = final_gaps == NULL ? 0 : cake__context_highest(final_gaps, actor);
    cake__actor_dots_t spare;
    cake__run_t run;
    if (final <= base || !cake__actor_dots_gap(cake__context_view(context, actor, &spare), NULL, final, &run))
        return base;
    return run.first == final ? run.last : final;
}

bool cake__orswot_has_open_gaps(const cake_orswot_t *set, const cake__context_t *final_gaps)
{
    const cake__context_t *context = &set->summary.context;
    for (uint32_t i = 0; i < set->table.shard_count; i++) {
        const cake__shard_t *shard = &set->table.shards[i];
        if (shard->tombstones > 0 &&
            gapless_seq(context, shard->actor, final_gaps) < cake__context_highest(context, shard->actor))
            return true;
    }
    return false;
}

/* The newest stamp of that age; false when nothing can be so old. */
static bool newest_of_age(uint64_t wall_ms, uint64_t age_ms, cake_hlc_t *newest)
{
    if (age_ms > wall_ms)
        return false;
    *newest = cake_hlc_from_parts(wall_ms - age_ms, UINT16_MAX);
    return true;
}

uint32_t cake__stable_sweeps(const cake__context_t *context, uint64_t actor, const cake__purge_t *policy,
                             uint64_t wall_ms, cake__sweep_t sweeps[2])
{
    uint64_t stable = stable_seq(context, actor, policy), base = gapless_seq(context, actor, policy->final_gaps);
    uint32_t count = 0;
    cake_hlc_t newest;
    if (stable == 0 || !newest_of_age(wall_ms, policy->min_age_ms, &newest))
        return 0;
    /* A hole that filled later would enter G after the fact: it holds up what is above it, for a while. */
    uint64_t without_holes = cake__min_u64(stable, base);
    if (without_holes > 0)
        sweeps[count++] = (cake__sweep_t){.last = without_holes, .newest = newest, .stops_early = true};
    if (stable > without_holes &&
        newest_of_age(wall_ms, cake__max_u64(policy->min_age_ms, policy->hole_age_ms), &newest))
        sweeps[count++] = (cake__sweep_t){.last = stable, .newest = newest, .stops_early = true};
    return count;
}
