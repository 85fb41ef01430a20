/* check_absence.c implements the checker "absence" for catastrophes (catastrophe.h).
 *
 * A read may miss an acknowledged write only if that write was sent before the strike, and its unit has lost the
 * majority. The operator must have confirmed that loss, and the confirmed list must have named a unit that has lost all
 * its replicas, and every such shard of a keyspace. A settled write survives with any intact replica. A lost write of
 * the database never returns. */
#include "sim/workloads/catastrophe.h"

#include "group/replica.h"
#include "resp/modes/consistent/leader/runner.h"

#include <stdlib.h>

/* ---- Observing the units ----------------------------------------------------------------------------------------- */

static void note_voters(cake__observed_unit_t *unit, uint64_t voters, uint64_t victims)
{
    if (voters == 0)
        return;
    if (unit->voters == 0)
        unit->voters = voters;
    unit->holders |= voters;
    unit->has_other_voters |= voters != unit->voters;
    unit->may_lose_majority |= 2 * __builtin_popcountll(voters & victims) >= __builtin_popcountll(voters);
}

static uint64_t nodes_of(const cake__raft_config_t *config, unsigned positions)
{
    uint64_t nodes = 0;
    for (unsigned i = 0; i < config->count; i++)
        nodes |= (positions & cake__raft_bit(i)) != 0 ? cake__node_bit(cake__raft_node_of(config->members[i].id)) : 0;
    return nodes;
}

static void observe_replica(cake__catastrophe_t *catastrophe, const cake__shard_t *shard)
{
    const uint64_t victims = catastrophe->gone | catastrophe->erased | catastrophe->damaged;
    const cake__raft_config_t *config = &shard->executor.group->replica->raft.config;
    CAKE_ASSERT(shard->number < CAKE__UNITS_MAX);
    cake__observed_unit_t *unit = &catastrophe->database_units[shard->number];
    unit->holders |= nodes_of(config, ~0u);
    note_voters(unit, nodes_of(config, config->old_voters), victims);
    note_voters(unit, nodes_of(config, config->new_voters), victims);
}

/* The map of a leader names the next owner of each bucket that its shard has given away. */
static void observe_leader(cake__catastrophe_t *catastrophe, const cake__shard_t *shard, bool is_first)
{
    const cake__shard_state_t *shard_state = &shard->runner->shard_state;
    const cake__move_t *move = &shard_state->outflow.move;
    const cake__prepared_t *seal = shard_state->bucket_lock; /* A short move can reach its seal between two looks. */
    for (unsigned i = 0; i < CAKE__DATABASE_WITNESSES; i++) {
        cake__witness_key_t *witness = &catastrophe->witnesses[i];
        const unsigned bucket = cake__bucket_of(cake__slice_str(witness->key));
        const uint32_t epoch = shard_state->maps.dbs[0] != NULL ? shard_state->maps.dbs[0]->epochs[bucket] : 0;
        const uint64_t owner = UINT64_C(1) << cake__bucket_owner(&shard_state->maps, 0, bucket);
        if (is_first && epoch >= witness->epoch) {
            witness->epoch = epoch;
            witness->units = owner;
        } else if (!is_first && epoch > witness->epoch) {
            witness->units |= owner;
            witness->has_moved = true;
        }
        if (move->id != 0 && move->db == 0 && cake__bucket_set_has(&move->buckets, bucket)) {
            witness->units |= UINT64_C(1) << shard->mover.target;
            witness->has_moved = true;
        }
        if (seal != NULL && seal->db == 0 && cake__bucket_set_has(&seal->buckets, bucket)) {
            witness->units |= UINT64_C(1) << seal->decider;
            witness->has_moved = true;
        }
    }
}

static void observe_database(cake__catastrophe_t *catastrophe, bool is_first)
{
    const cake__consistent_run_t *database = catastrophe->run->database;
    const cake__shard_t *leaders[CAKE__LEADERS_MAX];
    CAKE__MEMBERS_FOR_EACH(node, catastrophe->trial)
    {
        if (node->state != CAKE__IS_UP || database->ports[node->id - 1] == NULL)
            continue;
        CAKE__SHARDS_FOR_EACH(shard, &database->ports[node->id - 1]->consistent.sharding)
        {
            if (shard->executor.group->replica != NULL)
                observe_replica(catastrophe, shard);
        }
    }
    for (unsigned i = 0; is_first && i < CAKE__DATABASE_WITNESSES; i++)
        catastrophe->witnesses[i].units = UINT64_C(1) << CAKE__HOME;
    for (size_t i = cake__list_leaders(database, leaders); i-- > 0;)
        observe_leader(catastrophe, leaders[i], is_first);
}

static uint64_t nodes_with(const cake__layout_t *layout, unsigned flags)
{
    uint64_t nodes = 0;
    for (unsigned i = 0; i < layout->count; i++)
        nodes |= flags == 0 || (layout->members[i].flags & flags) != 0 ? cake__node_bit(layout->members[i].node_id) : 0;
    return nodes;
}

static void observe_store(cake__catastrophe_t *catastrophe)
{
    const uint64_t victims = catastrophe->gone | catastrophe->erased;
    const cake__observed_space_t *space = cake__witness_space(catastrophe->trial);
    const unsigned count = space != NULL ? space->shard_count : 1;
    uint64_t members = 0;
    CAKE__MEMBERS_FOR_EACH(node, catastrophe->trial)
    {
        members |= cake__node_bit(node->id);
    }
    if (space == NULL)
        note_voters(catastrophe->store_units, members, victims);
    for (unsigned i = 0; space != NULL && i < count; i++) {
        const cake__layout_t *layout = &space->shards[i].layout;
        catastrophe->store_units[i].holders |= nodes_with(layout, 0);
        note_voters(&catastrophe->store_units[i], nodes_with(layout, CAKE__MEMBER_CURRENT), victims);
        note_voters(&catastrophe->store_units[i], nodes_with(layout, CAKE__MEMBER_NEXT), victims);
    }
    for (unsigned i = CAKE__DATABASE_WITNESSES; i < CAKE__WITNESSES; i++)
        catastrophe->witnesses[i].units = UINT64_C(1) << catastrophe->witnesses[i].slot * count / CAKE__SLOTS;
}

void cake__observe_units(cake__catastrophe_t *catastrophe)
{
    if (catastrophe->strike_tick != 0)
        return;
    observe_database(catastrophe, catastrophe->witnesses[0].units == 0);
    observe_store(catastrophe);
}

static const cake__observed_unit_t *unit_of(const cake__catastrophe_t *catastrophe, unsigned witness, uint64_t units)
{
    return &(cake__is_database_witness(witness) ? catastrophe->database_units
                                                : catastrophe->store_units)[__builtin_ctzll(units)];
}

bool cake__has_kept_majority(const cake__catastrophe_t *catastrophe, unsigned witness)
{
    for (uint64_t units = catastrophe->witnesses[witness].units; units != 0; units &= units - 1) {
        if (unit_of(catastrophe, witness, units)->may_lose_majority)
            return false;
    }
    return true;
}

/* ---- What the operator has confirmed ----------------------------------------------------------------------------- */

static const char *listings_of(const cake__catastrophe_t *catastrophe)
{
    return catastrophe->listings.len > 0 ? (const char *)catastrophe->listings.data : "";
}

/* Returns whether a list such as "3, 5-9" has the number, and moves the cursor to the end of that list. */
static bool read_list(const char **at, unsigned number)
{
    bool is_named = false;
    while (**at >= '0' && **at <= '9') {
        char *end;
        const unsigned long first = strtoul(*at, &end, 10), last = *end == '-' ? strtoul(end + 1, &end, 10) : first;
        is_named |= first <= number && number <= last;
        *at = strncmp(end, ", ", 2) == 0 ? end + 2 : end;
    }
    return is_named;
}

/* Returns the text after the next occurrence of the phrase, or NULL. */
static const char *find_after(const char *text, const char *phrase)
{
    const char *at = strstr(text, phrase);
    return at != NULL ? at + strlen(phrase) : NULL;
}

/* Returns whether a confirmed list covers the slot. If the registers have no majority, `recover` may describe the home
 * group only in general. */
static bool is_slot_listed(const cake__catastrophe_t *catastrophe, unsigned slot, unsigned shard)
{
    const char *listings = listings_of(catastrophe);
    for (const char *at = listings; (at = find_after(at, "would be gone: database 0, slots ")) != NULL;) {
        if (read_list(&at, slot))
            return true;
    }
    return shard == CAKE__HOME && (strstr(listings, "\"" CAKE_REDIS_GROUP "\" has no replica") != NULL ||
                                   strstr(listings, "any consistent database or group without a replica") != NULL);
}

/* A log that loses its last rows can bring back a replica that its node had erased. The list then names a rescue from
 * that replica, and says that all later writes would be lost. */
static bool is_rescue_from_damaged_log_listed(const cake__catastrophe_t *catastrophe, unsigned shard)
{
    char phrase[64] = CAKE_REDIS_GROUP "\" would continue from node ";
    if (shard != CAKE__HOME)
        (void)snprintf(phrase, sizeof phrase, ".%u\" would continue from node ", shard);
    const char *at = find_after(listings_of(catastrophe), phrase);
    return at != NULL && (catastrophe->damaged & cake__node_bit((uint16_t)strtoul(at, NULL, 10))) != 0;
}

/* The function searches for a line such as "The last copy of shards 0, 2-5 of keyspace witness would be lost". */
static bool is_shard_listed(const cake__catastrophe_t *catastrophe, const char *loss, unsigned index)
{
    static const char tail[] = " of keyspace " CAKE__WITNESS_KEYSPACE;
    for (const char *at = listings_of(catastrophe); (at = find_after(at, loss)) != NULL;) {
        at += strspn(at, "s ");
        const bool is_named = read_list(&at, index);
        if (strncmp(at, tail, strlen(tail)) == 0 && is_named)
            return true;
    }
    return false;
}

/* ---- Reads ------------------------------------------------------------------------------------------------------- */

/* Returns why the first unit of the set must still have the write, or NULL if the write may be lost. */
static const char *find_obligation(const cake__testimony_t *write, unsigned witness, uint64_t units)
{
    const cake__catastrophe_t *catastrophe = write->catastrophe;
    const cake__observed_unit_t *unit = unit_of(catastrophe, witness, units);
    const cake__observed_space_t *space = cake__witness_space(catastrophe->trial);
    const bool is_in_database = cake__is_database_witness(witness);
    const uint64_t destroyed = catastrophe->gone | catastrophe->erased;
    const uint64_t intact = unit->voters & ~destroyed & ~(is_in_database ? catastrophe->damaged : 0);
    if (!unit->may_lose_majority)
        return "its replicas have kept their majority";
    if (write->sent_tick < catastrophe->settled_tick && intact != 0 && !unit->has_other_voters &&
        !catastrophe->witnesses[witness].has_moved)
        return "an intact replica has the write";
    if (!is_in_database && space != NULL && space->fewest_replicas == 1)
        return NULL;
    /* An ordinary keyspace refills an empty disk automatically from the replicas that remain. */
    if (!is_in_database && space == NULL && (unit->holders & ~destroyed) != 0 &&
        (unit->holders & catastrophe->erased) != 0)
        return NULL;
    if (catastrophe->listings.len == 0)
        return "the operator has confirmed no loss";
    const unsigned shard = (unsigned)__builtin_ctzll(units);
    if (!is_in_database && space != NULL && is_shard_listed(catastrophe, "majority of shard", shard))
        return NULL;
    if ((is_in_database || space == NULL) && (unit->holders & ~destroyed) != 0)
        return NULL;
    if (is_in_database && is_rescue_from_damaged_log_listed(catastrophe, shard))
        return NULL;
    const bool is_listed = is_in_database ? is_slot_listed(catastrophe, catastrophe->witnesses[witness].slot, shard)
                                          : is_shard_listed(catastrophe, "last copy of shard", shard);
    return is_listed ? NULL : "the confirmed list has not named its lost shard";
}

/* A transaction can remain half applied if any of its shards has lost the majority. */
static const char *judge_absence(const cake__testimony_t *write, unsigned witness)
{
    const cake__catastrophe_t *catastrophe = write->catastrophe;
    const unsigned partner = write->witnesses[write->witnesses[0] == witness];
    const char *obligation = NULL;
    if (catastrophe->strike_tick == 0)
        return "no disk was lost";
    if (write->sent_tick > catastrophe->strike_tick)
        return "the write came after the catastrophe";
    if (partner != witness && !cake__has_kept_majority(catastrophe, partner) && catastrophe->listings.len > 0)
        return NULL;
    for (uint64_t units = catastrophe->witnesses[witness].units; units != 0; units &= units - 1) {
        if ((obligation = find_obligation(write, witness, units)) == NULL)
            break;
    }
    return obligation;
}

static void note_lost_shard(cake__catastrophe_t *catastrophe, unsigned witness)
{
    const cake__witness_key_t *key = &catastrophe->witnesses[witness];
    if (key->has_moved ||
        (unit_of(catastrophe, witness, key->units)->holders & ~catastrophe->gone & ~catastrophe->erased) != 0)
        return;
    catastrophe->has_lost_shard |= !cake__is_database_witness(witness) || key->units != UINT64_C(1) << CAKE__HOME;
}

void cake__check_presence(const cake__testimony_t *read, cake__testimony_t *write, bool is_found)
{
    cake__catastrophe_t *catastrophe = read->catastrophe;
    const unsigned witness = read->witnesses[0], side = write->witnesses[0] != witness;
    const bool is_in_database = cake__is_database_witness(witness);
    const char *key = catastrophe->witnesses[witness].key;
    uint32_t *known_tick = &write->known_ticks[side], *missed_tick = &write->missed_ticks[side];
    if (is_found && is_in_database && *missed_tick != 0 && *missed_tick < read->sent_tick)
        cake__violation(catastrophe->trial, "absence",
                        "request %u on node %u finds write %u to %s, which an earlier read has reported as missing",
                        (unsigned)read->number, read->node->id, (unsigned)write->number, key);
    if (is_found && is_in_database && *known_tick == 0)
        *known_tick = ++catastrophe->ticks;
    if (is_found || *known_tick == 0 || *known_tick > read->sent_tick)
        return;
    const char *obligation = judge_absence(write, witness);
    if (obligation != NULL)
        cake__violation(catastrophe->trial, "absence",
                        "request %u on node %u misses write %u to %s in shard %d of the %s, although %s",
                        (unsigned)read->number, read->node->id, (unsigned)write->number, key,
                        __builtin_ctzll(catastrophe->witnesses[witness].units | UINT64_C(1) << 63),
                        is_in_database ? "database" : "store", obligation);
    if (*missed_tick == 0)
        *missed_tick = ++catastrophe->ticks;
    note_lost_shard(catastrophe, witness);
}
