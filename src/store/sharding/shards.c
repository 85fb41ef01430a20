/* shards.c maps keys and names to shards, and derives this node's role in each shard. */
#include "store/sharding/shards.h"

#include <stdarg.h>
#include <stdio.h>

#include "base/slot.h"
#include "crdt/replica.h"
#include "store/documents/keyspace.h"
#include "store/documents/lease.h"
#include "store/replicas/majority.h"
#include "store/replicas/peers.h"
#include "store/sharding/lineage.h"

#define STRING_KIND 'k' /* Like a lease or a collection tombstone, this record has a letter before its key. */

/* A record is FF, its kind, its key with FF after each zero byte, and two zero bytes (types/encoding/record.h). */
unsigned cake__record_slot(cake_slice_t key)
{
    const uint8_t *bytes = key.data;
    uint8_t owner[CAKE_KEY_MAX];
    size_t len = 0;
    if (!cake__may_be_collected(key) || key.len > CAKE_KEY_MAX)
        return cake__slot_of(key);
    const bool has_letter = bytes[1] == CAKE__WIPE_KIND || bytes[1] == CAKE__LEASE_KIND || bytes[1] == STRING_KIND;
    for (size_t at = has_letter ? 3 : 2; at + 1 < key.len; at += bytes[at] == 0 ? 2 : 1) {
        if (bytes[at] == 0 && bytes[at + 1] == 0)
            return cake__slot_of(cake__slice(owner, len));
        owner[len++] = bytes[at];
    }
    return cake__slot_of(key);
}

unsigned cake__first_slot(unsigned index, unsigned shard_count)
{
    return (index * CAKE__SLOTS + shard_count - 1) / shard_count;
}

cake__store_shard_t *cake__shard_of_slot(cake__sharded_t *keyspace, unsigned slot)
{
    return &keyspace->shards[slot * keyspace->definition.shard_count / CAKE__SLOTS];
}

cake__store_shard_t *cake__shard_named(cake_store_t *store, cake_slice_t name)
{
    const cake__held_t *held = cake__is_shard_keyspace(name) ? cake__keyspace_get(store, name) : NULL;
    return held == NULL ? NULL : held->shard;
}

const char *cake__shard_say(const cake__store_shard_t *shard, char out[CAKE__SHARD_TEXT_MAX], const char *format, ...)
{
    const int len = snprintf(out, CAKE__SHARD_TEXT_MAX, "shard %u of keyspace %s: ", shard->index,
                             shard->keyspace->definition.name);
    va_list args;
    va_start(args, format);
    (void)vsnprintf(out + len, CAKE__SHARD_TEXT_MAX - (size_t)len, format, args);
    va_end(args);
    return out;
}

const char *cake__shard_say_closed(const cake__store_shard_t *shard, char out[CAKE__SHARD_TEXT_MAX])
{
    if (!cake__layout_is_deleted(&shard->layout))
        return cake__shard_say(shard, out,
                               "its data is not loaded yet; let datacake restore --shards or datacake keyspace copy "
                               "finish, or run it again");
    return cake__shard_say(
        shard, out, "the keyspace was deleted%s",
        shard->keyspace->is_removed
            ? ""
            : ", and its name is reserved until every node has erased its copies or has been removed");
}

const char *cake__members_text(const cake__layout_t *layout, cake__members_t members, char out[CAKE__MEMBERS_TEXT_MAX])
{
    const char *separator = " ";
    size_t len = (size_t)snprintf(out, CAKE__MEMBERS_TEXT_MAX, cake__members_count(members) == 1 ? "node" : "nodes");
    for (unsigned i = 0; i < layout->count; i++) {
        if (!cake__members_have(members, i))
            continue;
        len += (size_t)snprintf(out + len, CAKE__MEMBERS_TEXT_MAX - len, "%s%u", separator, layout->members[i].node_id);
        separator = ", ";
    }
    return out;
}

/* ---- The log ----------------------------------------------------------------------------------------------------- */

/* Returns the voters of one layout that are not among these members of the other layout. */
static cake__members_t voters_outside(const cake__layout_t *layout, const cake__layout_t *other,
                                      cake__members_t members)
{
    cake__members_t outside = 0;
    for (unsigned i = 0; i < layout->count; i++)
        outside |= (cake__layout_find(other, layout->members[i].node_id) & members) == 0 ? 1u << i : 0;
    return outside & cake__layout_voters(layout);
}

static void log_shard(const cake__store_shard_t *shard, cake_log_level_t level, const char *event, const char *nodes,
                      const char *effect)
{
    char text[CAKE__SHARD_TEXT_MAX];
    cake__log(shard->store->log, level, "%s", cake__shard_say(shard, text, "%s %s%s", event, nodes, effect));
}

/* Only the members log the ordinary changes, so that a log does not grow with the whole cluster. */
void cake__shard_log_change(const cake__store_shard_t *shard, const cake__layout_t *next)
{
    const cake__layout_t *layout = &shard->layout;
    const cake__members_t lost = cake__layout_with(next, CAKE__MEMBER_LOST), voters = cake__layout_voters(next);
    const bool waits = !cake__keyspace_tolerates_loss(&shard->keyspace->definition) && cake__layout_is_lost(next);
    const bool has_new_loss = lost != 0 && voters_outside(layout, next, ~lost) != 0;
    char nodes[CAKE__MEMBERS_TEXT_MAX];
    if (has_new_loss && voters == 0)
        log_shard(shard, CAKE_LOG_ERROR,
                  "no replica counts anymore, because of a new disk, a new data center or a removal of",
                  cake__members_text(next, lost, nodes),
                  waits
                      ? "; the shard is lost until these nodes have their data again, or you run datacake recover"
                      : "; the shard continues with any copy that these nodes still have, and is otherwise empty until "
                        "you restore a backup");
    else if (next->lineage != layout->lineage && next->loss_ms != 0)
        log_shard(shard, CAKE_LOG_WARN, "the loss was confirmed, and the shard continues empty on",
                  cake__members_text(next, voters, nodes), "");
    else if (has_new_loss && waits)
        log_shard(shard, CAKE_LOG_ERROR,
                  "most replicas are lost, because of a new disk, a new data center or a removal of",
                  cake__members_text(next, lost, nodes),
                  "; quorum requests fail until these nodes have their data again, or you run datacake recover");
    else if (next->loss_ms > layout->loss_ms && lost != 0)
        log_shard(shard, CAKE_LOG_WARN, "the shard continues, but may lack writes that were only on",
                  cake__members_text(next, lost, nodes), "");
    else if (cake__layout_find(next, shard->store->node->id) == 0)
        return;
    else if (has_new_loss)
        log_shard(shard, CAKE_LOG_WARN, "the replica on", cake__members_text(next, lost, nodes),
                  " no longer counts, because the node has another disk or data center, or was removed");
    else if (layout->phase == CAKE__SHARD_STABLE && next->phase != CAKE__SHARD_STABLE)
        log_shard(shard, CAKE_LOG_INFO, "moving to",
                  cake__members_text(next, cake__layout_with(next, CAKE__MEMBER_NEXT), nodes), "");
    else if (voters_outside(next, layout, cake__layout_voters(layout)) != 0 ||
             voters_outside(layout, next, voters) != 0)
        log_shard(shard, CAKE_LOG_INFO, "the replicas are now on", cake__members_text(next, voters, nodes), "");
    else if (layout->phase != CAKE__SHARD_STABLE && next->phase == CAKE__SHARD_STABLE)
        log_shard(shard, CAKE_LOG_INFO, "the move has ended, and the replicas stay on",
                  cake__members_text(next, voters, nodes), "");
}

/* ---- Roles ------------------------------------------------------------------------------------------------------- */

/* The causal length changes by less than a step while the node keeps its disk (majority.h). */
uint32_t cake__own_disk(const cake_store_t *store)
{
    const uint32_t disk = store->settling->own_length / CAKE__DISK_STEP;
    const bool is_stored = store->settling->own_stored / CAKE__DISK_STEP == disk;
    return store->is_joined && !store->is_alone && store->settling->is_claimed && is_stored ? disk + 1 : 0;
}

cake__peer_t *cake__shard_peer(const cake__store_shard_t *shard, unsigned position)
{
    return cake__peer_find(shard->store, shard->layout.members[position].node_id);
}

cake__members_t cake__shard_live_members(const cake__store_shard_t *shard)
{
    cake__members_t live = shard->own;
    for (unsigned i = 0; i < shard->layout.count; i++) {
        const cake__peer_t *peer = cake__shard_peer(shard, i);
        live |= peer != NULL && (peer->status == CAKE_ALIVE || peer->status == CAKE_SUSPECT) ? 1u << i : 0;
    }
    return live & ~cake__layout_with(&shard->layout, CAKE__MEMBER_SET_ASIDE);
}

/* The causal length shows a new disk only late in a join. Shards are placed only on nodes that have joined, so a node
 * that is still joining has a new disk too. */
cake__members_t cake__shard_replaced_members(const cake__store_shard_t *shard)
{
    const cake_store_t *store = shard->store;
    const bool knows_own_disk = store->sharding->disk != 0 || !store->is_joined;
    cake__members_t replaced = knows_own_disk ? cake__layout_find(&shard->layout, store->node->id) & ~shard->own : 0;
    for (unsigned i = 0; i < shard->layout.count; i++) {
        const cake__peer_t *peer = cake__shard_peer(shard, i);
        if (peer != NULL && (peer->length / CAKE__DISK_STEP + 1 > shard->layout.members[i].disk ||
                             (peer->actor != 0 && !peer->is_joined)))
            replaced |= 1u << i;
    }
    return replaced;
}

bool cake__shard_receives(const cake__store_shard_t *shard)
{
    return (shard->own & cake__layout_receivers(&shard->layout)) != 0 && !shard->held->is_erasing;
}

bool cake__shard_is_voter(const cake__store_shard_t *shard)
{
    return cake__shard_receives(shard) && (shard->own & cake__layout_voters(&shard->layout)) != 0;
}

bool cake__shard_is_lost(const cake__store_shard_t *shard)
{
    return !cake__keyspace_tolerates_loss(&shard->keyspace->definition) && cake__layout_is_lost(&shard->layout);
}

static bool has_other_copy(const cake__store_shard_t *shard, cake__members_t voters)
{
    for (unsigned i = 0; i < shard->layout.count; i++) {
        const cake__peer_t *peer = cake__members_have(voters, i) ? cake__shard_peer(shard, i) : NULL;
        if (peer != NULL && peer->is_replica && peer->length / CAKE__DISK_STEP + 1 <= shard->layout.members[i].disk)
            return true;
    }
    return (voters & shard->own) != 0;
}

bool cake__peer_has_last_copy(const cake__peer_t *peer)
{
    const cake__store_sharding_t *sharding = peer->store->sharding;
    for (size_t number = 0; number < sharding->shard_count; number++) {
        const cake__store_shard_t *shard = sharding->shards[number];
        const cake__members_t voters = cake__layout_voters(&shard->layout);
        const cake__members_t member = cake__layout_find(&shard->layout, peer->node_id);
        if ((voters & member) != 0 && !has_other_copy(shard, voters & ~member))
            return true;
    }
    return false;
}

bool cake__shard_has_copy(const cake__store_shard_t *shard)
{
    const cake__held_t *held = shard->held;
    return held->is_erasing || held->pull != NULL || cake__orswot_is_joined(held->set) ||
           !cake__context_is_empty(cake__keyspace_context(held));
}

uint64_t cake__shard_changes(const cake_store_t *store)
{
    return store->documents->shard_changes;
}

static bool is_steady(const cake__store_shard_t *shard)
{
    return shard->layout.phase == CAKE__SHARD_STABLE && shard->copy_state == CAKE__COPY_CURRENT &&
           (cake__shard_is_local(shard) ? !shard->held->is_erasing
                                        : !cake__shard_receives(shard) && !cake__shard_has_copy(shard));
}

bool cake__shards_are_steady(cake_store_t *store)
{
    cake__store_sharding_t *sharding = store->sharding;
    if (sharding->steady_changes == cake__shard_changes(store))
        return true;
    for (size_t number = 0; number < sharding->shard_count; number++) {
        if (!is_steady(sharding->shards[number]))
            return false;
    }
    sharding->steady_changes = cake__shard_changes(store);
    return true;
}

size_t cake__shards_held(const cake_store_t *store)
{
    size_t count = 0;
    for (size_t number = 0; number < store->sharding->shard_count; number++) {
        const cake__store_shard_t *shard = store->sharding->shards[number];
        count += cake__layout_find(&shard->layout, store->node->id) != 0 ||
                 (cake__shard_has_copy(shard) && shard->copy_state == CAKE__COPY_CURRENT);
    }
    return count;
}

void cake__shards_listen(cake_store_t *store, cake__shard_listener_t *listener)
{
    cake__list_init(&listener->link);
    cake__list_push_back(&store->sharding->listeners, &listener->link);
}

/* A member counts only after it has caught up, so its copy is joined even if no session was necessary. */
void cake__shard_take_role(cake__store_shard_t *shard)
{
    const cake__store_sharding_t *sharding = shard->store->sharding;
    const cake__layout_t *layout = &shard->layout;
    const cake__members_t listed = cake__layout_find(layout, shard->store->node->id);
    const bool has_disk = listed != 0 && layout->members[__builtin_ctz(listed)].disk == sharding->disk;
    shard->own = has_disk && cake__shard_has_lineage(shard) ? listed : 0;
    shard->store->documents->shard_changes++;

    const bool receives = cake__shard_receives(shard);
    CAKE_ASSERT(cake__members_count(shard->own) <= 1 && layout->epoch <= sharding->version);
    if (!receives)
        cake__wants_free(shard->held);
    else if ((shard->own & cake__layout_counted(layout)) != 0)
        cake__orswot_set_joined(shard->held->set, true);
    if (cake__shard_is_voter(shard) && layout->load == 0)
        atomic_fetch_and(&shard->pins, ~CAKE__SHARD_CLOSED);
    else
        atomic_fetch_or(&shard->pins, CAKE__SHARD_CLOSED);

    CAKE_LIST_FOR_EACH_SAFE(link, &shard->store->sharding->listeners)
    {
        cake__shard_listener_t *listener = CAKE_CONTAINER_OF(link, cake__shard_listener_t, link);
        listener->changed(listener, shard);
    }
}
