/* replica_set.c is the replica set (common/replica_set.h) of a shard. levels.h has its rules. */
#include "store/documents/keyspace.h"
#include "store/documents/stamps.h"
#include "store/reading/read_at.h"
#include "store/replicas/peers.h"
#include "store/sharding/levels.h"
#include "store/sharding/poll.h"
#include "store/writing/write.h"

/* ---- Writes ------------------------------------------------------------------------------------------------------ */

static int write_choose(cake__write_call_t *write, cake_result_t *result)
{
    write->chosen = write->shard->own;
    const int err = cake__shard_choose(write->shard, write->level, &write->chosen, result);
    write->selected_count = cake__members_count(write->chosen & ~write->shard->own);
    return err;
}

/* Just before a move ends, every write leaves immediately, so that the next voters are hardly behind. */
static bool write_wants(const cake__write_call_t *write, uint16_t node_id)
{
    const cake__layout_t *layout = &write->shard->layout;
    return write->has_lost_peer || layout->phase == CAKE__SHARD_JOINT || !cake__shard_is_local(write->shard) ||
           (write->chosen & cake__layout_find(layout, node_id)) != 0;
}

/* A replica whose stamps are far ahead of the write counts only if half of the replicas have nothing that new, as in
 * other keyspaces (documents/stamps.h). */
static cake__members_t counted_members(const cake__write_call_t *write)
{
    const cake__store_shard_t *shard = write->shard;
    cake__members_t counted = shard->own, outrun = 0;
    for (unsigned i = 0; i < shard->layout.count; i++) {
        const cake__peer_t *peer = cake__members_have(write->responded, i) ? cake__shard_peer(shard, i) : NULL;
        if (peer == NULL || !cake__shard_counts_peer(peer))
            continue;
        const bool is_outrun = cake__stamps_outrun(write->store, peer->newest, write->stamp, write->stamped_ns);
        *(is_outrun ? &outrun : &counted) |= 1u << i;
    }
    const cake__members_t current = cake__layout_with(&shard->layout, CAKE__MEMBER_CURRENT);
    const unsigned vouching = cake__members_count(counted & cake__layout_voters(&shard->layout));
    return 2 * vouching >= cake__members_count(current) ? counted | outrun : counted;
}

static bool write_is_reached(cake__write_call_t *write)
{
    const cake__store_shard_t *shard = write->shard;
    const cake__members_t counted = counted_members(write);
    if ((write->responded & ~counted) != 0)
        cake__write_lost_peer(write);
    return cake__shard_suffices(shard, write->level, counted);
}

static bool write_add(cake__write_call_t *write, uint16_t node_id)
{
    write->responded |= cake__layout_find(&write->shard->layout, node_id);
    return true;
}

static void write_remove(cake__write_call_t *write, uint16_t node_id)
{
    write->responded &= ~cake__layout_find(&write->shard->layout, node_id);
}

static void write_count(const cake__write_call_t *write, cake_result_t *result)
{
    result->responses =
        write->level == CAKE_NONE ? 0 : cake__members_count(write->responded) + (write->level > CAKE_THREE);
    result->required = cake__shard_required(write->shard, write->level);
    if (result->err == CAKE_ECONSISTENCY) /* A replica that is still copying the shard responds, but does not count. */
        result->responses = cake__shard_counted(write->shard, write->level, counted_members(write));
}

static void write_explain(const cake__write_call_t *write, cake_result_t *result, char text[CAKE__SHARD_TEXT_MAX])
{
    result->message = cake__shard_explain(write->shard, write->level, result, text);
}

static const cake__write_quorum_t write_quorum = {
    .choose = write_choose,
    .wants = write_wants,
    .add = write_add,
    .remove = write_remove,
    .is_reached = write_is_reached,
    .count = write_count,
    .explain = write_explain,
};

/* ---- Reads ------------------------------------------------------------------------------------------------------- */

/* Returns this node and the members of the shard that have answered, or those that have not failed. */
static cake__members_t asked_members(const cake__read_at_t *read, bool has_answered)
{
    cake__members_t members = read->shard->own;
    for (size_t i = 1; i < read->asked_count; i++) {
        if (has_answered ? read->asked[i].has_answered : !read->asked[i].has_failed)
            members |= 1u << read->asked[i].place;
    }
    return members;
}

/* Returns whether the members are still those from which the round has chosen. This node stops being one without a new
 * epoch if its disk or its lineage changes. */
static bool has_same_members(const cake__read_at_t *read)
{
    return read->epoch == read->shard->layout.epoch && read->shard->own != 0;
}

static bool do_members_agree(const cake__read_at_t *read)
{
    bool all = has_same_members(read);
    for (size_t i = 1; i < read->asked_count; i++)
        all &= !read->asked[i].has_answered ||
               cake__shard_counts_peer(cake__peer_find(read->store, read->asked[i].node_id));
    return all;
}

/* Adds members of the shard to the asked nodes, unless they are among them. */
static void add_members(cake__read_at_t *read, cake__members_t members)
{
    const cake__layout_t *layout = &read->shard->layout;
    for (unsigned i = 0; i < layout->count; i++) {
        if (cake__members_have(members & ~read->shard->own, i) &&
            !cake__read_at_find_asked(read, layout->members[i].node_id))
            read->asked[read->asked_count++] = (struct asked){.node_id = layout->members[i].node_id, .place = i};
    }
}

/* Asks all remaining members of the shard, after one has failed or is slow. */
static void ask_all_members(cake__read_at_t *read)
{
    const cake__store_shard_t *shard = read->shard;
    const bool is_current = has_same_members(read);
    const size_t first = read->asked_count;
    if (is_current)
        add_members(read, cake__layout_counted(&shard->layout) & cake__shard_live_members(shard));
    for (size_t i = first; i < read->asked_count; i++)
        read->asked[i].has_failed = cake__read_at_ask(read, i) != 0;
    if (read->again_timer.is_armed ||
        (is_current && cake__shard_suffices(shard, read->level, asked_members(read, false))))
        return;
    if (!is_current || read->is_early)
        cake__read_at_ask_again(read);
    else
        cake__read_at_finish(read, read->is_drifted ? CAKE_EDRIFT : CAKE_ECONSISTENCY);
}

static int choose_members(cake__read_at_t *read, cake_result_t *result)
{
    cake__members_t chosen = read->shard->own;
    int err = cake__shard_is_local(read->shard) ? cake__shard_choose(read->shard, read->level, &chosen, result)
                                                : CAKE_ENOTJOINED;
    if (err == 0 && read->asked == NULL)
        read->asked = cake__calloc(read->store->alloc, CAKE__MEMBERS_MAX + 1, sizeof *read->asked);
    if (err != 0 || read->asked == NULL)
        return err != 0 ? err : CAKE_ENOMEM;
    read->epoch = read->shard->layout.epoch;
    read->is_early = false;
    read->asked_count = 1;
    read->round++;
    add_members(read, chosen);
    read->required = (uint32_t)read->asked_count;
    return 0;
}

/* After a change of the members, the responses do not agree, and the read starts again. */
static bool read_has_enough(const cake__read_at_t *read)
{
    return !has_same_members(read) || cake__shard_suffices(read->shard, read->level, asked_members(read, true));
}

static void read_replace(cake__read_at_t *read, size_t index)
{
    ask_all_members(read);
}

static void read_explain(const cake__read_at_t *read, cake_result_t *result, char text[CAKE__SHARD_TEXT_MAX])
{
    result->required = cake__shard_required(read->shard, read->level);
    result->message = cake__shard_explain(read->shard, read->level, result, text);
}

static const cake__read_quorum_t read_quorum = {
    .choose = choose_members,
    .has_enough = read_has_enough,
    .is_valid = do_members_agree,
    .replace = read_replace,
    .widen = ask_all_members,
    .explain = read_explain,
};

/* ---- The members ------------------------------------------------------------------------------------------------- */

static bool receives(const cake__held_t *keyspace)
{
    return cake__shard_receives(keyspace->shard);
}

/* A load writes old versions, which a purge would hold off. */
static bool may_purge(const cake__held_t *keyspace)
{
    return cake__shard_receives(keyspace->shard) && keyspace->shard->layout.load == 0;
}

static bool is_member(const cake__held_t *keyspace, const cake__peer_t *peer)
{
    return cake__layout_find(&keyspace->shard->layout, peer->node_id) != 0;
}

static bool sends_to(const cake__held_t *keyspace, const cake__peer_t *peer)
{
    return cake__shard_sends_to(keyspace->shard, peer->node_id);
}

static bool catch_up(cake__held_t *keyspace, cake__peer_t *peer, uint64_t since_ns)
{
    return cake__shard_has_caught_up(keyspace->shard, peer->node_id, since_ns);
}

const cake__replica_set_t cake__shard_members = {
    .receives = receives,
    .may_purge = may_purge,
    .is_replica = is_member,
    .awaits = is_member,
    .sends_to = sends_to,
    .catch_up = catch_up,
    .on_declined = cake__polls_follow_declined,
    .write = &write_quorum,
    .read = &read_quorum,
};
