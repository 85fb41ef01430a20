/* placement.c implements placement.h.
 *
 * A node is eligible for a shard if the keyspace has a free quota in its data center, and if the shard fits on its
 * disk. The replicas of a shard are spread over machines first, and over data centers second. Among equally good nodes,
 * each node gets a share of every keyspace that is proportional to its capacity. */
#include "store/sharding/placement.h"

#include "node/domain.h"
#include "store/sharding/placement_private.h"

#define MOVES_PER_ROUND    16u
#define BALANCE_HYSTERESIS 0.98 /* Disks that differ by less than 2% cause no moves. */

/* ---- Loads ------------------------------------------------------------------------------------------------------- */

/* A node whose capacity is unknown counts as an average node. */
static void weigh_hosts(const cake__placement_t *placement)
{
    host_t *hosts = placement->hosts, *end = hosts + placement->host_count;
    double sum = 0, known = 0;
    for (host_t *host = hosts; host < end; host++) {
        host->weight = host->report == NULL ? 0 : (double)host->report->capacity_bytes;
        host->total_load = host->incoming = 0;
        host->promised_bytes = 0;
        sum += host->weight;
        known += host->weight > 0;
    }
    for (host_t *host = hosts; host < end; host++)
        host->weight = host->weight > 0 ? host->weight : known > 0 ? sum / known : 1;
    for (size_t number = 0; number < placement->plan->layout_count; number++) {
        const cake__layout_t *layout = &placement->plan->layouts[number];
        const cake__members_t holders = intended(layout);
        const cake__members_t copying = layout->phase == CAKE__SHARD_COPYING ? newcomers(layout) : 0;
        const cake__shard_bulk_t bulk = copying != 0 ? bulk_of(placement, layout) : (cake__shard_bulk_t){0};
        for (unsigned i = 0; i < layout->count; i++) {
            host_t *host = host_at(placement, layout, i);
            host->total_load += cake__members_have(holders, i);
            host->incoming += cake__members_have(copying, i);
            host->promised_bytes += cake__members_have(copying, i) ? bytes_left(placement, layout, &bulk, host) : 0;
        }
    }
}

static void count_loads(const cake__placement_t *placement, const cake__planned_keyspace_t *keyspace)
{
    for (size_t i = 0; i < placement->host_count; i++)
        placement->hosts[i].load = 0;
    for (unsigned shard = 0; shard < keyspace->shard_count; shard++) {
        const cake__layout_t *layout = &placement->plan->layouts[keyspace->first + shard];
        const cake__members_t holders = intended(layout);
        for (unsigned i = 0; i < layout->count; i++)
            host_at(placement, layout, i)->load += cake__members_have(holders, i);
    }
}

/* These nodes are chosen for a shard. */
typedef struct {
    host_t *hosts[CAKE__MEMBERS_MAX];
    unsigned count;
} choice_t;

static bool is_chosen(const choice_t *choice, const host_t *host)
{
    bool is = false;
    for (unsigned i = 0; i < choice->count; i++)
        is |= choice->hosts[i] == host;
    return is;
}

static cake__domain_t domain_of(const host_t *host)
{
    return (cake__domain_t){host->zone, host->report == NULL ? 0 : host->report->machine};
}

/* Returns how many failures the host has in common with the other chosen nodes. */
static unsigned overlap_of(const choice_t *choice, const host_t *host)
{
    unsigned cost = 0;
    for (unsigned i = 0; i < choice->count; i++)
        cost += choice->hosts[i] == host ? 0 : cake__domain_overlap(domain_of(choice->hosts[i]), domain_of(host));
    return cost;
}

static bool is_emptier(const host_t *host, const host_t *other)
{
    const double own = (host->load + 1) / host->weight, others = (other->load + 1) / other->weight;
    if (own < others * BALANCE_HYSTERESIS || others < own * BALANCE_HYSTERESIS)
        return own < others;
    return host->load != other->load ? host->load < other->load
                                     : host->total_load / host->weight < other->total_load / other->weight;
}

/* This struct says which nodes are eligible for a shard. */
typedef struct {
    const cake__placement_t *placement;
    const cake__layout_t *layout;
    const cake__planned_keyspace_t *keyspace; /* If this is NULL, the search ignores the quotas. */
    cake__shard_bulk_t bulk;                  /* If this is zeroed, the search ignores the disks. */
    bool is_forced;                           /* An operator or a lost disk requires the move. */
    bool needs_service;                       /* The node must run a shard service on the keyspace. */
    host_t **crowded; /* Unless this is NULL, it receives a node that lacks only the room for the shard. */
} search_t;

static unsigned count_in_zone(const search_t *search, const choice_t *choice, uint32_t zone)
{
    unsigned count = 0;
    for (unsigned i = 0; i < choice->count; i++)
        count += search->keyspace->quota_count == 0 || choice->hosts[i]->zone == zone;
    return count;
}

static bool builds_states(const host_t *host, const cake__planned_keyspace_t *keyspace)
{
    CAKE_ASSERT(keyspace != NULL);
    const cake__service_report_t services = cake__survey_services(host->report, keyspace->first);
    return services.has_service && !services.declines;
}

static bool is_eligible(const search_t *search, const choice_t *choice, host_t *host)
{
    const cake__layout_t *layout = search->layout;
    if (!accepts_shards(host) || is_chosen(choice, host) || !has_room_for(layout, host) ||
        may_be_outdated(search->placement, layout, host))
        return false;
    if (search->keyspace != NULL &&
        count_in_zone(search, choice, host->zone) >= cake__keyspace_quota(search->keyspace, host->zone))
        return false;
    if (search->needs_service && !builds_states(host, search->keyspace))
        return false;
    const bool is_voter = (cake__layout_find(layout, host->node_id) & cake__layout_voters(layout)) != 0;
    const uint64_t bytes = is_voter ? 0 : bytes_left(search->placement, layout, &search->bulk, host);
    const bool fits = cake__disk_fits(&host->report->room, host->promised_bytes, bytes, search->is_forced);
    if (!fits && search->crowded != NULL)
        *search->crowded = host;
    return fits;
}

/* Returns the best further node for the shard, or NULL. */
static host_t *find_target(const search_t *search, const choice_t *choice)
{
    const cake__placement_t *placement = search->placement;
    host_t *best = NULL;
    unsigned least = 0;
    for (host_t *host = placement->hosts; host < placement->hosts + placement->host_count; host++) {
        if (!is_eligible(search, choice, host))
            continue;
        const unsigned overlap = overlap_of(choice, host);
        if (best == NULL || overlap < least || (overlap == least && is_emptier(host, best))) {
            best = host;
            least = overlap;
        }
    }
    return best;
}

/* Gives a layout without members as many of its replicas as the nodes allow. A shard must be somewhere, so it ignores
 * the quotas if none of their data centers has a node, as after a restore at another site. */
static void choose_replicas(const cake__placement_t *placement, cake__layout_t *layout,
                            const cake__planned_keyspace_t *keyspace)
{
    choice_t choice = {0};
    search_t search = {.placement = placement, .layout = layout, .keyspace = keyspace};
    CAKE_ASSERT(layout->count == 0 && layout->phase == CAKE__SHARD_STABLE);
    layout->epoch = placement->plan->version;
    if (find_target(&search, &choice) == NULL && keyspace->created != placement->plan->version)
        search.keyspace = NULL;
    for (host_t *host; choice.count < keyspace->replicas && (host = find_target(&search, &choice)) != NULL;) {
        choice.hosts[choice.count++] = host;
        host->load++;
        host->total_load++;
        layout->members[add_member(layout, host)].flags = CAKE__MEMBER_CURRENT;
    }
}

/* Returns false if a shard gets fewer than `least` replicas. */
static bool place_replicas(const cake__placement_t *placement, const cake__planned_keyspace_t *keyspace, unsigned least)
{
    weigh_hosts(placement);
    count_loads(placement, keyspace);
    for (unsigned shard = 0; shard < keyspace->shard_count; shard++) {
        cake__layout_t *layout = &placement->plan->layouts[keyspace->first + shard];
        choose_replicas(placement, layout, keyspace);
        if (layout->count < least)
            return false;
    }
    return true;
}

bool cake__place_keyspace(const cake__placement_t *placement)
{
    const cake__store_plan_t *plan = placement->plan;
    const cake__planned_keyspace_t *keyspace = &plan->keyspaces[plan->keyspace_count - 1];
    /* A node that has missed a deletion may still have copies of an earlier keyspace with this name. */
    for (size_t number = keyspace->first; number < plan->layout_count && plan->renumbered != 0; number++)
        plan->layouts[number].lineage = plan->version;
    return place_replicas(placement, keyspace, keyspace->replicas);
}

bool cake__keyspace_is_erased(const cake__placement_t *placement, const cake__planned_keyspace_t *keyspace)
{
    for (size_t number = keyspace->first; number < keyspace->first + keyspace->shard_count; number++) {
        const cake__layout_t *layout = &placement->plan->layouts[number];
        if (layout->count != 0)
            return false;
        for (const host_t *host = placement->hosts; host < placement->hosts + placement->host_count; host++) {
            if (host->report != NULL &&
                (host->report->stored_version < layout->epoch || copy_on(placement, layout, host) != NULL))
                return false;
        }
    }
    return true;
}

bool cake__place_again(const cake__placement_t *placement, const cake__planned_keyspace_t *keyspace)
{
    bool has_host = false;
    for (size_t i = 0; i < placement->host_count; i++)
        has_host |= accepts_shards(&placement->hosts[i]);
    return has_host && cake__keyspace_is_erased(placement, keyspace) && place_replicas(placement, keyspace, 1);
}

static void report_successor(const cake__placement_t *placement, const cake__planned_keyspace_t *keyspace,
                             size_t number, cake__successor_fn fn, void *arg)
{
    const cake__layout_t *layout = &placement->plan->layouts[number];
    const search_t search = {.placement = placement, .layout = layout, .keyspace = keyspace};
    choice_t choice = {0};
    for (unsigned i = 0; i < layout->count; i++) {
        if (cake__members_have(intended(layout), i) && host_at(placement, layout, i)->intent == CAKE__HOST_STAYS)
            choice.hosts[choice.count++] = host_at(placement, layout, i);
    }
    host_t *successor = find_target(&search, &choice);
    if (successor == NULL)
        return;
    successor->load++;
    successor->total_load++;
    successor->intent = CAKE__HOST_LEAVES; /* The second search must skip the successor, but not use up its quota. */
    const bool is_only = find_target(&search, &choice) == NULL;
    successor->intent = CAKE__HOST_STAYS;
    fn(number, successor->node_id, is_only, arg);
}

void cake__place_successors(const cake__placement_t *placement, uint16_t node_id, cake__successor_fn fn, void *arg)
{
    const cake__store_plan_t *plan = placement->plan;
    for (size_t i = 0; i < placement->host_count; i++) {
        if (placement->hosts[i].node_id == node_id)
            placement->hosts[i].intent = CAKE__HOST_LEAVES;
    }
    weigh_hosts(placement);
    for (size_t i = 0; i < plan->keyspace_count; i++) {
        const cake__planned_keyspace_t *keyspace = &plan->keyspaces[i];
        count_loads(placement, keyspace);
        for (size_t number = keyspace->first; number < keyspace->first + keyspace->shard_count; number++) {
            if ((cake__layout_find(&plan->layouts[number], node_id) & intended(&plan->layouts[number])) != 0)
                report_successor(placement, keyspace, number, fn, arg);
        }
    }
}

/* ---- Starting moves ---------------------------------------------------------------------------------------------- */

/* The only replica in a data center would block its own replacement. A successor in the same data center shows that
 * the node is down, and that its data center is not just cut off and still using its local quorums. */
static void mark_overdue_members(const cake__placement_t *placement, cake__layout_t *layout)
{
    const cake__members_t leaving = cake__layout_voters(layout) & ~intended(layout);
    for (unsigned i = 0; i < layout->count; i++) {
        const host_t *host = host_at(placement, layout, i);
        bool has_successor = false;
        for (unsigned k = 0; k < layout->count; k++)
            has_successor |= cake__members_have(newcomers(layout), k) && layout->members[k].zone == host->zone;
        if (cake__members_have(leaving, i) &&
            (host->intent >= CAKE__HOST_FORGOTTEN || (host->is_overdue && has_successor)))
            layout->members[i].flags |= CAKE__MEMBER_OVERDUE;
    }
}

/* Starts a move to the chosen nodes, unless it would change nothing, could not finish, or must wait for other
 * copies. */
static bool start_move(const cake__placement_t *placement, cake__layout_t *layout, const choice_t *choice)
{
    CAKE_ASSERT(layout->phase == CAKE__SHARD_STABLE);
    cake__layout_t next = *layout;
    next.phase = CAKE__SHARD_COPYING;
    for (unsigned i = 0; i < choice->count; i++) {
        const host_t *host = choice->hosts[i];
        const cake__members_t voter = cake__layout_find(layout, host->node_id) & cake__layout_voters(layout);
        if (voter == 0 && (host->incoming >= CAKE__COPIES_PER_NODE || !has_room_for(&next, host)))
            return false;
        next.members[voter != 0 ? (unsigned)__builtin_ctz(voter) : add_member(&next, host)].flags |= CAKE__MEMBER_NEXT;
    }
    mark_overdue_members(placement, &next);
    const bool is_same = newcomers(&next) == 0 && intended(&next) == cake__layout_with(&next, CAKE__MEMBER_CURRENT);
    if (choice->count == 0 || is_same || !can_finish(&next, responsive(placement, &next, 0)))
        return false;
    const cake__shard_bulk_t bulk = bulk_of(placement, layout);
    for (unsigned i = 0; i < next.count; i++) {
        host_t *host = host_at(placement, &next, i);
        const unsigned before = cake__members_have(intended(layout), i), after = cake__members_have(intended(&next), i);
        host->load += after - before;
        host->total_load += after - before;
        host->incoming += after > before;
        host->promised_bytes += after > before ? bytes_left(placement, layout, &bulk, host) : 0;
    }
    next.epoch = placement->plan->version;
    *layout = next;
    return true;
}

/* Returns whether the shard should rather give up its replica on the first host than that on the second one. */
static bool is_worse(const choice_t *choice, const host_t *host, const host_t *other)
{
    if ((host->report == NULL) != (other->report == NULL))
        return host->report == NULL;
    const unsigned overlap = overlap_of(choice, host), others = overlap_of(choice, other);
    return overlap != others ? overlap > others : host->load / host->weight > other->load / other->weight;
}

/* Removes the worst hosts until the choice exceeds no quota. */
static void remove_surplus(const search_t *search, choice_t *choice)
{
    for (;;) {
        unsigned worst = choice->count;
        for (unsigned i = 0; i < choice->count; i++) {
            const host_t *host = choice->hosts[i];
            if (count_in_zone(search, choice, host->zone) > cake__keyspace_quota(search->keyspace, host->zone) &&
                (worst == choice->count || is_worse(choice, host, choice->hosts[worst])))
                worst = i;
        }
        if (worst == choice->count)
            return;
        choice->hosts[worst] = choice->hosts[--choice->count];
    }
}

/* Adds the voters with this intent, until the choice has `limit` hosts. */
static void keep_voters(const search_t *search, cake__host_intent_t intent, unsigned limit, choice_t *choice)
{
    const cake__members_t voters = cake__layout_voters(search->layout);
    for (unsigned i = 0; i < search->layout->count && choice->count < limit; i++) {
        host_t *host = host_at(search->placement, search->layout, i);
        if (cake__members_have(voters, i) && host->intent == intent && !is_chosen(choice, host))
            choice->hosts[choice->count++] = host;
    }
}

/* A shard with states of a service prefers a node that can build them. It insists on such a node if it has all its
 * replicas, and gives up those states in a drain that no operator has confirmed. */
static host_t *find_successor(search_t *search, const choice_t *choice)
{
    const cake__layout_t *layout = search->layout;
    const cake__members_t live = cake__layout_voters(layout) & responsive(search->placement, layout, 0);
    bool insists = false;
    for (unsigned i = 0; i < layout->count; i++) {
        const host_t *host = host_at(search->placement, layout, i);
        const cake__service_report_t services = services_on(search->placement, layout, host);
        search->needs_service |= services.has_service;
        insists |= cake__members_have(live, i) && services.has_states && host->intent == CAKE__HOST_LEAVES;
    }
    insists &= cake__members_count(live) >= search->keyspace->replicas;
    host_t *target = search->needs_service ? find_target(search, choice) : NULL;
    search->needs_service = false;
    return target != NULL || insists ? target : find_target(search, choice);
}

/* A layout that is nearly full gets only some of its new replicas, and the rest in its next move. */
static void add_targets(search_t *search, choice_t *choice)
{
    const cake__layout_t *layout = search->layout;
    host_t *crowded = NULL, *host;
    unsigned members = layout->count;
    search->bulk = bulk_of(search->placement, layout);
    search->crowded = &crowded;
    search->is_forced = cake__layout_with(layout, CAKE__MEMBER_LOST) != 0;
    for (unsigned i = 0; i < layout->count; i++) {
        host = host_at(search->placement, layout, i);
        search->is_forced |= layout->members[i].flags != 0 && host->intent != CAKE__HOST_STAYS && host->report != NULL;
    }
    while (choice->count < search->keyspace->replicas && (host = find_successor(search, choice)) != NULL &&
           (members += cake__layout_find(layout, host->node_id) == 0) <= CAKE__MEMBERS_MAX)
        choice->hosts[choice->count++] = host;
    if (choice->count < search->keyspace->replicas && crowded != NULL)
        crowded->lacks_room = true;
    search->crowded = NULL;
}

/* Replaces the lost and leaving replicas, adds the missing ones and removes the surplus. A replica outside the quotas
 * stays until another one replaces it. A lost replica without a successor is dropped only if its node is gone for good
 * or cannot take the shard, because a smaller set would acknowledge writes with fewer copies. */
static bool repair_shard(const cake__placement_t *placement, cake__layout_t *layout,
                         const cake__planned_keyspace_t *keyspace)
{
    search_t search = {.placement = placement, .layout = layout, .keyspace = keyspace};
    const unsigned replicas = keyspace->replicas;
    const unsigned current = cake__members_count(cake__layout_with(layout, CAKE__MEMBER_CURRENT));
    choice_t choice = {0};
    keep_voters(&search, CAKE__HOST_STAYS, CAKE__MEMBERS_MAX, &choice);
    if (layout->count == 0 || (placement->is_paused && keyspace->is_resizing && choice.count == current))
        return false;
    remove_surplus(&search, &choice);
    if (choice.count == replicas && current == replicas)
        return false;
    add_targets(&search, &choice);
    if (choice.count < replicas)
        keep_voters(&search, CAKE__HOST_STAYS, current > replicas ? current : replicas, &choice);
    keep_voters(&search, CAKE__HOST_LEAVES, replicas, &choice);
    unsigned required = 0;
    for (unsigned i = 0; i < layout->count; i++)
        required +=
            (layout->members[i].flags & (CAKE__MEMBER_CURRENT | CAKE__MEMBER_SET_ASIDE)) == CAKE__MEMBER_CURRENT &&
            host_at(placement, layout, i)->intent < CAKE__HOST_MAY_END;
    return (choice.count >= required || choice.count == replicas) && start_move(placement, layout, &choice);
}

/* ---- Lost shards ------------------------------------------------------------------------------------------------- */

/* A lost shard continues automatically if its keyspace tolerates that, or if most of its replicas have their copies
 * again. Such a copy may come from a snapshot of the disk, and is known to be complete only if its node has merely
 * changed its data center. While a voter survives, all replicas need copies, because a canceled repair leaves a partial
 * copy. */
static bool resume_shard(const cake__placement_t *placement, cake__layout_t *layout,
                         const cake__planned_keyspace_t *keyspace)
{
    const cake__members_t current = cake__layout_with(layout, CAKE__MEMBER_CURRENT);
    const cake__members_t voters = cake__layout_voters(layout);
    unsigned copies = 0, complete = 0;
    for (unsigned i = 0; i < layout->count; i++) {
        const host_t *host = host_at(placement, layout, i);
        const bool has_copy = cake__members_have(current, i) && has_usable_copy(placement, layout, host);
        copies += has_copy;
        complete += cake__members_have(voters, i) || (has_copy && host->zone != layout->members[i].zone);
    }
    const bool is_complete = 2 * complete > cake__members_count(current);
    const bool has_copies = 2 * copies > cake__members_count(current) &&
                            (voters == 0 || is_complete || copies == cake__members_count(current));
    if (!(has_copies || cake__keyspace_tolerates_loss(keyspace)) || !repair_shard(placement, layout, keyspace))
        return false;
    if (!is_complete && placement->now_ms != 0)
        layout->loss_ms = placement->now_ms;
    return true;
}

/* The plan keeps the confirmation, because the repair may have to wait for a survivor or for other copies. */
static void confirm_lost_replicas(const cake__placement_t *placement, cake__layout_t *layout)
{
    for (unsigned i = 0; i < layout->count; i++)
        layout->members[i].flags |= (layout->members[i].flags & CAKE__MEMBER_LOST) != 0 ? CAKE__MEMBER_CONFIRMED : 0;
    layout->loss_ms = placement->now_ms;
    layout->epoch = placement->plan->version;
}

/* A copy on a node that the layout does not list yet counts too, and the shard then waits for that node to be added. */
bool cake__place_lost_shard(const cake__placement_t *placement, const cake__planned_keyspace_t *keyspace,
                            unsigned index)
{
    cake__layout_t *layout = &placement->plan->layouts[keyspace->first + index];
    const cake__layout_t lost = *layout;
    bool has_copy = cake__layout_voters(layout) != 0, has_stray_copy = false;
    CAKE_ASSERT(index < keyspace->shard_count && cake__layout_is_lost(layout));
    if (has_copy && placement->now_ms != 0) {
        confirm_lost_replicas(placement, layout);
        return true;
    }
    for (const host_t *host = placement->hosts; host < placement->hosts + placement->host_count; host++) {
        const bool is_usable = has_usable_copy(placement, layout, host);
        has_copy |= is_usable;
        has_stray_copy |= is_usable && cake__layout_find(layout, host->node_id) == 0 && has_room_for(layout, host);
    }
    weigh_hosts(placement);
    count_loads(placement, keyspace);
    if (has_copy && (has_stray_copy || !repair_shard(placement, layout, keyspace)))
        return false;
    if (!has_copy) {
        layout->count = 0;
        choose_replicas(placement, layout, keyspace);
        if (layout->count == 0) {
            *layout = lost;
            return false;
        }
        if (placement->now_ms != 0 || layout->lineage != 0)
            layout->lineage = placement->plan->version;
    }
    layout->loss_ms = cake__max_u64(layout->loss_ms, placement->now_ms);
    return true;
}

/* ---- Balance ----------------------------------------------------------------------------------------------------- */

/* This move would replace one replica of a shard. */
typedef struct {
    cake__layout_t *layout;
    choice_t choice;
    unsigned gain; /* The overlap of the replicas would fall by this much. */
    double relief; /* This is the relative load of the source, minus that of the target after the move. */
} exchange_t;

/* A shard first lets its former replicas erase their copies, except for those that have been down for long. */
static void consider_exchanges(const cake__placement_t *placement, const cake__planned_keyspace_t *keyspace,
                               cake__layout_t *layout, exchange_t *best)
{
    choice_t all = {0};
    for (unsigned i = 0; i < layout->count; i++) {
        host_t *host = host_at(placement, layout, i);
        if (layout->members[i].flags == 0 && host->is_overdue)
            continue;
        if (layout->members[i].flags != CAKE__MEMBER_CURRENT || host->report == NULL ||
            host->intent != CAKE__HOST_STAYS)
            return;
        all.hosts[all.count++] = host;
    }
    search_t search = {placement, layout, keyspace, bulk_of(placement, layout)};
    for (unsigned i = 0; i < all.count; i++) {
        const host_t *source = all.hosts[i];
        choice_t others = all;
        others.hosts[i] = others.hosts[--others.count];
        search.needs_service = services_on(placement, layout, source).has_service;
        host_t *target = find_target(&search, &others);
        if (target != NULL && keyspace->quota_count > 0 && target->zone != source->zone)
            continue; /* The target's quota is still unfilled, and the source's data center needs its replica. */
        if (target == NULL || target == source || target->incoming >= CAKE__COPIES_PER_NODE ||
            overlap_of(&others, target) > overlap_of(&others, source))
            continue;
        const unsigned gain = overlap_of(&others, source) - overlap_of(&others, target);
        const double relief = source->load / source->weight * BALANCE_HYSTERESIS - (target->load + 1) / target->weight;
        if (gain > best->gain || (gain == best->gain && relief > best->relief)) {
            others.hosts[others.count++] = target;
            *best = (exchange_t){layout, others, gain, relief};
        }
    }
}

/* Only a shard whose replicas are all up is moved for balance. */
static bool balance_keyspace(const cake__placement_t *placement, const cake__planned_keyspace_t *keyspace)
{
    exchange_t best = {0};
    for (unsigned shard = 0; shard < keyspace->shard_count; shard++)
        consider_exchanges(placement, keyspace, &placement->plan->layouts[keyspace->first + shard], &best);
    return best.layout != NULL && start_move(placement, best.layout, &best.choice);
}

static bool has_counts(const cake__layout_t *layout, const cake__planned_keyspace_t *keyspace)
{
    const cake__members_t current = cake__layout_with(layout, CAKE__MEMBER_CURRENT);
    bool has = layout->phase == CAKE__SHARD_STABLE && cake__members_count(current) == keyspace->replicas;
    for (const cake__quota_t *quota = keyspace->quotas; quota < keyspace->quotas + keyspace->quota_count; quota++)
        has &= cake__members_count(current & cake__layout_in_zone(layout, quota->zone)) == quota->replicas;
    return has;
}

/* Returns whether the plan has changed. */
static bool repair_keyspace(const cake__placement_t *placement, cake__planned_keyspace_t *keyspace)
{
    bool has_changed = false, is_resized = keyspace->is_resizing;
    count_loads(placement, keyspace);
    for (unsigned shard = 0; shard < keyspace->shard_count; shard++) {
        cake__layout_t *layout = &placement->plan->layouts[keyspace->first + shard];
        if (cake__layout_is_lost(layout))
            has_changed |= resume_shard(placement, layout, keyspace);
        else if (layout->phase == CAKE__SHARD_STABLE)
            has_changed |= repair_shard(placement, layout, keyspace);
        is_resized = is_resized && has_counts(layout, keyspace);
    }
    keyspace->is_resizing &= !is_resized;
    return has_changed || is_resized;
}

bool cake__place_shards(const cake__placement_t *placement)
{
    cake__store_plan_t *plan = placement->plan;
    const cake__planned_keyspace_t *end = plan->keyspace_count == 0 ? NULL : plan->keyspaces + plan->keyspace_count;
    bool has_changed = false;
    for (size_t number = 0; number < plan->layout_count; number++) {
        if (cake__layout_follow_reports(placement, &plan->layouts[number])) {
            plan->layouts[number].epoch = plan->version;
            has_changed = true;
        }
    }
    weigh_hosts(placement);
    for (size_t i = 0; i < plan->keyspace_count; i++)
        has_changed |= repair_keyspace(placement, &plan->keyspaces[i]);
    if (placement->is_paused || (placement->is_balanced && !has_changed))
        return has_changed;
    unsigned moves = 0;
    for (const cake__planned_keyspace_t *keyspace = plan->keyspaces; keyspace < end; keyspace++) {
        count_loads(placement, keyspace);
        while (moves < MOVES_PER_ROUND && balance_keyspace(placement, keyspace))
            moves++;
    }
    return has_changed || moves > 0;
}
