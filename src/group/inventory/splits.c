/* splits.c compares the groups of this node with the replicas that a census has found (inventory.h).
 *
 *   finding                                                       result
 *   Replicas of two groups have one name and incarnation.         Both groups are *split* until an operator keeps one.
 *   The register has a later incarnation, but the group works.    The group is split too, because a deletion would have
 *                                                                 stopped a majority. Another group has been deleted.
 *   The register names another group, which has no replicas.      The group takes the register back.
 *   No member has a replica.                                      The group is *lost* until an operator deletes it.
 *
 * The register cannot settle a split, because it often names the newer and empty group. Each replica stores the
 * split in the log (wal.h), and only an operator or a census that has reached all members can end it. */
#include "group/inventory/inventory.h"
#include "group/replica.h"

#include <inttypes.h>

#define LOOKUPS_MAX 4096u /* The end of a census reads at most this many registers again. */

#define NAMESAKES_FOR_EACH(group, groups, name)                                                                        \
    for (cake_group_t *group = cake__map_get(&(groups)->by_name, cake__slice_str(name)); (group) != NULL;              \
         (group) = (group)->namesake)

void cake__group_doubt(cake_group_t *group)
{
    group->is_doubted = true;
    group->groups->inventory->is_census_wanted = true;
}

static void report_split(const cake_group_t *group)
{
    cake__log(group->groups->node->log, CAKE_LOG_ERROR,
              "group \"%s\" is split: its name has been given to two groups, and this node knows the one with ID "
              "%016" PRIx64 "; both keep their data and reject writes; compare them with: datacake recover",
              group->name, group->id);
}

static void set_split(cake_group_t *group, bool is_split)
{
    if (group->is_split == is_split)
        return;
    if (is_split)
        report_split(group);
    group->is_split = is_split;
    group->is_member_dirty |= group->replica != NULL;
    cake__group_touch(group);
}

void cake__splits_resume(cake_groups_t *groups)
{
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        if (group->is_split) {
            report_split(group);
            cake__group_doubt(group);
        }
    }
}

/* A running census is older than the register's value, and could take a recently deleted group for a working one. */
void cake__group_set_naming(cake_group_t *group, cake__group_naming_t naming)
{
    group->tally.is_counted &= naming == group->naming;
    group->naming = naming;
    if (naming != CAKE__NAMING_OWN)
        cake__group_doubt(group);
    if (naming == CAKE__NAMING_RIVAL && group->replica != NULL)
        set_split(group, true);
}

bool cake__group_may_be_alive(const cake_group_t *group)
{
    const cake__group_replica_t *replica = group->is_split ? group->replica : cake__group_active(group);
    return replica != NULL && !replica->raft.config.is_deleted;
}

/* ---- Counting ---------------------------------------------------------------------------------------------------- */

bool cake__splits_begin(cake_groups_t *groups)
{
    bool is_disputed = false;
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        group->tally = (cake__group_tally_t){.is_counted = group->id != 0};
        is_disputed |= group->is_split || group->naming == CAKE__NAMING_EARLIER;
    }
    return is_disputed;
}

static cake__raft_set_t members_on(const cake_group_t *group, uint16_t node_id)
{
    cake__raft_set_t members = 0;
    for (unsigned i = 0; group->replica != NULL && i < group->replica->raft.config.count; i++) {
        if (cake__raft_node_of(group->replica->raft.config.members[i].id) == node_id)
            members |= cake__raft_bit(i);
    }
    return members;
}

/* A replica with an earlier incarnation has normally just missed a deletion, unless its node has found otherwise. */
static void count_replica(cake_group_t *group, uint16_t node_id, const cake_group_state_t *replica)
{
    const uint64_t incarnation =
        replica->id == group->id ? replica->incarnation : cake__group_describe(group).incarnation;
    const bool is_own = replica->id == group->id || (replica->id == 0 && replica->incarnation == incarnation);
    cake__group_tally_t *tally = &group->tally;
    tally->has_unknown |= replica->id == 0 && !(is_own && group->naming == CAKE__NAMING_EARLIER);
    tally->has_replica |= is_own;
    if (replica->err == CAKE_ENOTFOUND) /* The replica has logged its deletion. */
        return;
    if (is_own)
        tally->holders |= members_on(group, node_id);
    else if (replica->incarnation > incarnation)
        tally->has_successor = true;
    else
        tally->has_rival |= replica->incarnation == incarnation || replica->is_split;
}

void cake__splits_count(cake_groups_t *groups, uint16_t node_id, const cake_group_state_t *replica)
{
    NAMESAKES_FOR_EACH(group, groups, replica->name)
    {
        if (group->tally.is_counted)
            count_replica(group, node_id, replica);
    }
}

/* ---- Concluding -------------------------------------------------------------------------------------------------- */

/* Returns whether a voter still has its disk, but no longer has the group. */
static bool has_voter_left(const cake_group_t *group)
{
    const cake__raft_config_t *config = &group->replica->raft.config;
    const cake__raft_set_t others = cake__raft_config_voters(config) & (cake__raft_set_t)~group->tally.holders;
    for (unsigned i = 0; i < config->count; i++) {
        const cake__group_peer_t *peer = cake__replica_peer(group->replica, config->members[i].id);
        if ((others & cake__raft_bit(i)) && peer != NULL && peer->position.storage == config->members[i].storage &&
            cake__census_has_heard(group->groups, peer->node_id))
            return true;
    }
    return false;
}

/* Returns whether a voter is up but has not reported its replicas, however long it takes to open its groups. */
static bool has_silent_voter(const cake_group_t *group)
{
    const cake__raft_config_t *config = &group->replica->raft.config;
    for (unsigned i = 0; i < config->count; i++) {
        const uint16_t node_id = cake__raft_node_of(config->members[i].id);
        const cake_member_t *member = cake__node_told(group->groups->node, node_id);
        if ((cake__raft_config_voters(config) & cake__raft_bit(i)) && member != NULL && cake__member_is_live(member) &&
            !cake__census_has_heard(group->groups, node_id))
            return true;
    }
    return false;
}

/* The group waits while too few of its voters respond to tell a deletion from a split. */
static void conclude_later(cake_group_t *group, bool is_complete)
{
    const cake__group_replica_t *replica = group->replica;
    if (!cake__group_may_be_alive(group)) {
        (void)cake__group_discard(group);
        return;
    }
    if (cake__raft_config_is_quorum(&replica->raft.config, group->tally.holders)) {
        if (replica->raft.leader != 0)
            set_split(group, true);
    } else if (!group->is_split && ((is_complete && !has_silent_voter(group)) || has_voter_left(group))) {
        (void)cake__group_discard(group);
    }
}

static void conclude_without_replicas(cake_group_t *group, bool is_complete)
{
    if (group->naming != CAKE__NAMING_OWN && (is_complete || group->tally.has_rival)) {
        (void)cake__group_discard(group);
    } else if (!is_complete || group->tally.has_rival || group->tally.has_successor) {
        group->empty_counts = 0;
    } else if (!cake__group_is_lost(group) && ++group->empty_counts == CAKE__GROUP_LOST_COUNTS) {
        set_split(group, false);
        cake__log(group->groups->node->log, CAKE_LOG_ERROR,
                  "group \"%s\" is lost, because no member has a replica of it; restore a backup, or start again with "
                  "an empty group by running: datacake recover",
                  group->name);
    }
}

/* A complete inventory has made every node compare its groups with the registers, so members may be down then. */
static void note_absence_of_rivals(cake_group_t *group, bool is_complete)
{
    const cake__inventory_t *inventory = group->groups->inventory;
    const cake__group_tally_t *tally = &group->tally;
    if (group->has_no_rival || tally->has_rival || tally->has_successor ||
        (!is_complete && inventory->stage == CAKE__INVENTORY_NEEDED))
        return;
    group->has_no_rival = true;
    if (inventory->is_rescued && group->is_doubted && group->replica == NULL)
        cake__group_locate(group, NULL);
}

/* A node of version 0.3.0 discards its replica when it reads a later incarnation, so the register waits for it. */
static void conclude_with_replicas(cake_group_t *group, bool is_complete)
{
    const cake__group_tally_t *tally = &group->tally;
    const bool is_alone = !tally->has_rival && !tally->has_successor && !tally->has_unknown;
    group->empty_counts = 0;
    if (tally->has_rival)
        set_split(group, true);
    if (group->naming == CAKE__NAMING_OWN) {
        if (is_alone && is_complete && group->confirmed_ns != 0) /* After a restart, the register may be unread. */
            set_split(group, false);
        group->is_doubted = group->is_split || tally->has_successor;
    } else if (group->replica != NULL && is_alone &&
               (is_complete || (group->naming == CAKE__NAMING_EARLIER && !group->is_split))) {
        group->naming = CAKE__NAMING_RECLAIMED;
    }
}

static void conclude(cake_group_t *group, bool is_complete)
{
    if (group->naming == CAKE__NAMING_OWN)
        note_absence_of_rivals(group, is_complete);
    if (group->naming == CAKE__NAMING_LATER)
        conclude_later(group, is_complete);
    else if (group->tally.has_replica || group->replica != NULL)
        conclude_with_replicas(group, is_complete);
    else if (group->is_doubted)
        conclude_without_replicas(group, is_complete);
}

void cake__splits_conclude(cake_groups_t *groups, bool is_complete)
{
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        if (group->tally.is_counted)
            conclude(group, is_complete);
        group->tally.is_counted = false;
        if (!group->is_doubted)
            continue;
        groups->inventory->is_census_wanted = true;
        if (groups->lookup_count < LOOKUPS_MAX)
            cake__group_look_up(group);
    }
}

/* ---- The operator's decisions ------------------------------------------------------------------------------------ */

typedef struct {
    cake_group_t *group; /* This is the first group with the name. */
    uint64_t id;
    cake__buf_t value; /* The register needs this value, unless it is empty. */
} decision_t;

static int describe_kept(void *arg)
{
    decision_t *decision = arg;
    NAMESAKES_FOR_EACH(group, decision->group->groups, decision->group->name)
    {
        if (group->id == decision->id && group->replica != NULL)
            cake__put_bytes(&decision->value, group->descriptor, group->descriptor_len);
    }
    return decision->value.err;
}

/* A discard can move the next group into the same struct. */
static int discard_others(void *arg)
{
    const decision_t *decision = arg;
    NAMESAKES_FOR_EACH(group, decision->group->groups, decision->group->name)
    {
        while (group->id != 0 && group->id != decision->id) {
            cake__log(group->groups->node->log, CAKE_LOG_WARN,
                      "discarding the group \"%s\" with ID %016" PRIx64 ", because an operator keeps ID %016" PRIx64,
                      group->name, group->id, decision->id);
            if (cake__group_discard(group) != 0)
                return CAKE_ENOMEM;
        }
        group->naming = CAKE__NAMING_OWN;
        set_split(group, false);
        group->tally.is_counted = false;
        if (group->lookup == CAKE__LOOKUP_RUNNING)
            group->lookup = CAKE__LOOKUP_OUTDATED;
    }
    return 0;
}

/* The register changes first, so that the remaining replicas of a discarded group cannot invite this node again. */
int cake__group_keep(cake_group_t *group, uint64_t id)
{
    cake_groups_t *groups = group->groups;
    decision_t decision = {.group = group, .id = id, .value.alloc = groups->alloc};
    int err = cake__groups_run(groups, describe_kept, &decision);
    if (err == 0 && decision.value.len > 0)
        err = cake_register_put(groups->options.registers, CAKE__GROUPS, cake_key_str(group->name), decision.value.data,
                                decision.value.len, NULL);
    cake__buf_free(&decision.value);
    return err != 0 ? err : cake__groups_run(groups, discard_others, &decision);
}

static int describe_tombstone(void *arg)
{
    decision_t *decision = arg;
    if (!cake__group_is_lost(decision->group))
        return CAKE_EUNAVAILABLE;
    const cake__group_descriptor_t tombstone = {.incarnation = cake__group_describe(decision->group).incarnation + 1};
    decision->id = decision->group->id;
    cake__group_descriptor_encode(&tombstone, &decision->value);
    return decision->value.err;
}

static int replace_lost_descriptor(void *arg, const cake_doc_t *present, cake_slice_t *next)
{
    const decision_t *decision = arg;
    cake__group_descriptor_t stored;
    if (present != NULL &&
        (!cake__group_descriptor_decode(cake_doc_value(present), &stored) || stored.id != decision->id))
        return CAKE_ENOTFOUND;
    *next = cake__buf_slice(&decision->value);
    return 0;
}

int cake__group_delete_lost(cake_group_t *group)
{
    cake_groups_t *groups = group->groups;
    decision_t decision = {.group = group, .value.alloc = groups->alloc};
    int err = cake__groups_run(groups, describe_tombstone, &decision);
    if (err == 0)
        err = cake_register_update(groups->options.registers, CAKE__GROUPS, cake_key_str(group->name),
                                   replace_lost_descriptor, &decision, NULL);
    cake__buf_free(&decision.value);
    if (err == 0)
        (void)cake__group_check_deletion(group); /* After a failure, the next census discards the group. */
    return err;
}
