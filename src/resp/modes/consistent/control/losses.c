/* losses.c reports lost buckets to the operator, and opens them when a recovery has been confirmed. */
#include "cluster/health/health.h"
#include "cluster/operations/loss_list.h"
#include "cluster/operations/sentence.h"
#include "group/inventory/inventory.h"
#include "node/features.h"
#include "resp/modes/consistent/control/control.h"
#include "store/frontend.h"

#include <inttypes.h>
#include <stdio.h>

#define SURVEY_MS    3000u /* A recovery waits this long for the responses of the shards. */
#define RECORDING_MS 5000u /* A recovery waits this long for a planner of version 0.4.0, which records no loss. */
#define SETTLING_MS  5000u /* A settlement that takes longer is a finding. */
#define LISTED_KEYS  3u

static bool has_passed(const cake__consistent_t *consistent, uint64_t since_ns, uint64_t delay_ms)
{
    return cake__now_ns(consistent->store->env) >= since_ns + delay_ms * CAKE_NS_PER_MS;
}

/* ---- Surveys ----------------------------------------------------------------------------------------------------- */

static bool has_leader(const cake__shard_t *shard)
{
    return shard->holdings.leader_ns >= shard->consistent->sharding.owners->roll.started_ns;
}

/* A recovery erases the replicas of a shard if all of them are damaged. */
static bool has_intact_replica(const cake__shard_t *shard)
{
    return shard->holdings.intact_ns >= shard->consistent->sharding.owners->roll.started_ns;
}

static bool has_responded(const cake__shard_t *shard)
{
    return shard->holdings.claimed_ns >= shard->consistent->sharding.owners->roll.started_ns;
}

static void on_transactions(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    cake__shard_t *shard = arg;
    shard->consistent->sharding.owners->listing_count--;
    if (err == 0 && verdict->refusal == CAKE__ACCEPTED)
        cake__put_bytes(&shard->holdings.transactions, verdict->data.data, verdict->data.len);
}

static void list_transactions(cake__shard_t *shard)
{
    const cake__envelope_t envelope = {CAKE__VERB_LIST_TRANSACTIONS};
    cake__buf_free(&shard->holdings.transactions);
    if (has_leader(shard) && cake__node_understands(shard->consistent->store->node,
                                                    cake__executor_leader(&shard->executor), CAKE__FEATURE_OWNERS))
        shard->consistent->sharding.owners->listing_count +=
            cake__shard_call(shard, &envelope, on_transactions, shard) == 0;
}

static void note_gone(cake__shard_t *shard)
{
    cake__owners_t *owners = shard->consistent->sharding.owners;
    owners->is_any_shard_gone = true;
    shard->holdings.gone_ns = owners->roll.started_ns;
    shard->holdings.gone_group_id = shard->executor.group == NULL ? 0 : shard->executor.group->id;
}

static bool survey(void *arg, uint64_t since_ns)
{
    cake__consistent_t *consistent = arg;
    cake__owners_t *owners = consistent->sharding.owners;
    const cake__owners_roll_t *roll = &owners->roll;
    if (roll->started_ns < since_ns || !roll->is_for_recovery)
        cake__owners_call_roll(consistent, true);
    if (roll->fanout != NULL || roll->started_ns < since_ns || !roll->is_for_recovery)
        return false;
    const bool is_first = owners->surveyed_ns != roll->started_ns;
    bool is_complete = true;
    owners->surveyed_ns = roll->started_ns;
    owners->is_any_shard_gone = false;
    cake__shards_open_known(consistent);
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (!has_intact_replica(shard))
            note_gone(shard);
        if (is_first)
            list_transactions(shard);
        if (!has_leader(shard) ||
            (has_responded(shard) && shard->holdings.claimed_ns > consistent->sharding.learned_ns))
            continue;
        is_complete &= has_responded(shard);
        cake__shard_survey(shard, NULL);
    }
    return (is_complete && owners->listing_count == 0) || has_passed(consistent, roll->ended_ns, SURVEY_MS);
}

static bool is_owned(const cake__shard_t *shard, unsigned db, unsigned bucket)
{
    const cake__sharding_t *sharding = &shard->consistent->sharding;
    return (sharding->scattered_dbs >> db & 1) != 0 && cake__bucket_owner(&sharding->maps, db, bucket) == shard->number;
}

/* A rescued home group can lack buckets even if it is the only owner of their database, as after a missed swap. */
static bool is_lost(const cake__shard_t *shard, unsigned db, unsigned bucket)
{
    if (!has_intact_replica(shard))
        return is_owned(shard, db, bucket);
    return has_responded(shard) && shard->holdings.lost_buckets > 0 && cake__shard_lacks(shard, db, bucket);
}

static bool is_disputed(const cake__shard_t *shard, unsigned db, unsigned bucket)
{
    return has_responded(shard) && cake__bucket_is_disputed(shard, &shard->holdings.claims, db, bucket);
}

/* A shard that has not responded may have lost any of its buckets. Even an intact shard that is only electing a leader
 * may have moved buckets to a shard that is gone, before this node's map had that move. */
static bool is_unverified(const cake__shard_t *shard, unsigned db, unsigned bucket)
{
    const cake__sharding_t *sharding = &shard->consistent->sharding;
    const bool may_have_lost = has_leader(shard) || (has_intact_replica(shard) && sharding->owners->is_any_shard_gone);
    return may_have_lost && !has_responded(shard) && is_owned(shard, db, bucket);
}

static bool has_buckets(const cake__shard_t *shard, cake__bucket_test_fn matches)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const bool has_map = shard->consistent->sharding.maps.dbs[db] != NULL || shard->holdings.claims.dbs[db] != NULL;
        for (unsigned bucket = 0; has_map && bucket < CAKE__BUCKETS; bucket++) {
            if (matches(shard, db, bucket))
                return true;
        }
    }
    return false;
}

static cake__shard_damage_t assess(void *arg)
{
    const cake__consistent_t *consistent = arg;
    cake__shard_damage_t damage = {.silent = consistent->sharding.owners->roll.silent};
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        const bool has_losses = has_buckets(shard, is_lost);
        damage.unresponsive += has_buckets(shard, is_unverified);
        if (!has_intact_replica(shard))
            damage.without_replica += has_losses;
        else
            damage.to_repair += has_losses || has_buckets(shard, is_disputed);
    }
    return damage;
}

/* ---- The listing ------------------------------------------------------------------------------------------------- */

/* Ends the sentence with the hash slots of the matching buckets. Without such buckets, the sentence is dropped. */
static void list_slots(cake__sentence_t *sentence, const cake__shard_t *shard, cake__bucket_test_fn matches)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        char prefix[sizeof "database 15, slots "];
        (void)snprintf(prefix, sizeof prefix, "database %u, slots ", db);
        for (unsigned first = 0, end; first < CAKE__BUCKETS; first = end + 1) {
            for (end = first; end < CAKE__BUCKETS && matches(shard, db, end);)
                end++;
            if (end == first)
                continue;
            cake__sentence_add(sentence, "%s%u-%u", prefix, first * CAKE__SLOTS_PER_BUCKET,
                               end * CAKE__SLOTS_PER_BUCKET - 1);
            prefix[0] = 0;
        }
    }
    cake__sentence_end(sentence, ".");
}

static void list_key(cake__sentence_t *sentence, unsigned db, cake_slice_t key)
{
    char text[48] = "";
    const uint8_t *bytes = key.data;
    for (size_t i = 0; i < key.len && i + 1 < sizeof text; i++)
        text[i] = (char)(bytes[i] >= ' ' && bytes[i] <= '~' ? bytes[i] : '?');
    cake__sentence_add(sentence, "\"%s\" in db%u", text, db);
}

/* Counts the transactions whose decider has no leader, and adds the first of their keys to the optional list. Only a
 * shard with a leader knows its transactions. A prepared one is aborted if its decider has lost the decision. */
static size_t count_waiting_transactions(const cake__consistent_t *consistent, cake__sentence_t *keys)
{
    size_t count = 0;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        const cake__buf_t *prepared = &shard->holdings.transactions;
        for (cake__reader_t reader = cake__reader(prepared->data, prepared->len); cake__reader_left(&reader) > 0;) {
            const cake__shard_t *decider = cake__shards_find(consistent, cake__get_u16(&reader));
            const unsigned db = cake__get_u8(&reader);
            const cake_slice_t key = cake__get_string(&reader, SIZE_MAX);
            if (reader.err == 0 && decider != NULL && !has_leader(decider) && count++ < LISTED_KEYS && keys != NULL)
                list_key(keys, db, key);
        }
    }
    return count;
}

static void describe_transactions(const cake__consistent_t *consistent, cake__operation_t *operation)
{
    cake__sentence_t sentence;
    cake__sentence_begin(&sentence, operation,
                         "Recent transactions with keys in these shards could remain half applied: ");
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (!has_leader(shard) && cake__shards_own_buckets(consistent, shard->number))
            cake__sentence_add(&sentence, "%u", shard->number);
    }
    cake__sentence_end(&sentence, ".");
    cake__sentence_begin(&sentence, operation,
                         "Transactions that wait for those shards, and could be undone elsewhere: %zu. They lock keys "
                         "such as ",
                         count_waiting_transactions(consistent, NULL));
    (void)count_waiting_transactions(consistent, &sentence);
    cake__sentence_end(&sentence, ".");
}

static void describe(void *arg, cake__operation_t *operation)
{
    const cake__consistent_t *consistent = arg;
    bool has_disputes = false;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        cake__sentence_t slots;
        char size[64] = "unknown";
        if (shard->holdings.bytes != 0)
            (void)snprintf(size, sizeof size, "%" PRIu64 " keys, %" PRIu64 " bytes", shard->holdings.keys,
                           shard->holdings.bytes);
        cake__sentence_begin(&slots, operation,
                             "Shard %u is lost (last known size: %s). These keys would be gone: ", shard->number, size);
        list_slots(&slots, shard, is_lost);
        cake__sentence_begin(
            &slots, operation,
            "Shard %u does not respond. If it has lost any of these keys, they would be gone: ", shard->number);
        list_slots(&slots, shard, is_unverified);
        cake__sentence_begin(&slots, operation, "Shard %u has a second copy of ", cake__shard_own_number(shard));
        list_slots(&slots, shard, is_disputed);
        has_disputes |= slots.count > 0;
        if (slots.count > 0)
            cake__loss_list_add(operation, CAKE__LOSS_SECOND_COPY, "", shard->number);
        if (has_buckets(shard, is_lost) || has_buckets(shard, is_unverified))
            cake__loss_list_add(operation, CAKE__LOSS_DATABASE_KEYS, "", shard->number);
    }
    if (has_disputes)
        cake__operation_say(operation, 0,
                            "Keys that only a second copy has would return, even if a client has deleted them since. "
                            "All other keys would keep their current values, and the second copies would be deleted.");
    if (consistent->sharding.scattered_dbs != 0)
        describe_transactions(consistent, operation);
}

/* ---- Repairs ----------------------------------------------------------------------------------------------------- */

bool cake__shard_revive_buckets(cake__shard_t *source, cake__bucket_test_fn is_gone)
{
    cake__consistent_t *consistent = source->consistent;
    cake__bucket_maps_t *known = &consistent->sharding.maps;
    bool has_revived = false;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        cake__bucket_map_t *map = known->dbs[db];
        for (unsigned bucket = 0; map != NULL && bucket < CAKE__BUCKETS; bucket++) {
            const cake__shard_t *owner = cake__shards_find(consistent, map->owners[bucket]);
            if (owner == NULL || !cake__shard_claims(source, db, bucket) || !is_gone(owner, db, bucket) ||
                cake__bucket_lineage(&source->holdings.claims, db, bucket) != cake__bucket_lineage(known, db, bucket) ||
                cake__epoch_after(map->epochs[bucket]) < map->epochs[bucket])
                continue;
            CAKE_ASSERT(owner != source);
            map->owners[bucket] = source->number;
            map->epochs[bucket] = cake__epoch_after(map->epochs[bucket]);
            has_revived = true;
        }
    }
    if (has_revived)
        cake__shards_learn_maps(consistent, cake__slice(NULL, 0));
    return has_revived;
}

/* Returns whether the shard and this node disagree on a bucket that one of them gives to the shard. */
static bool is_outdated(const cake__shard_t *shard)
{
    const cake__bucket_maps_t *known = &shard->consistent->sharding.maps;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        for (unsigned bucket = 0; known->dbs[db] != NULL && bucket < CAKE__BUCKETS; bucket++) {
            if (known->dbs[db]->epochs[bucket] > cake__bucket_epoch(&shard->holdings.claims, db, bucket) &&
                (known->dbs[db]->owners[bucket] == shard->number || cake__shard_claims(shard, db, bucket)))
                return true;
        }
    }
    return false;
}

/* A new home group has opened its buckets automatically, while it settled. */
static bool has_replaced_home(const cake__shard_t *shard, const cake__operation_t *operation)
{
    return shard->number == CAKE__HOME && shard->holdings.gone_ns >= operation->started_ns &&
           shard->holdings.gone_group_id != shard->executor.group->id;
}

/* Returns whether the shard is in order, and all nodes can know of its loss. */
static bool open_shard(cake__shard_t *shard, cake__operation_t *operation)
{
    cake__consistent_t *consistent = shard->consistent;
    const bool has_losses = has_buckets(shard, is_lost), is_replaced = has_replaced_home(shard, operation);
    const bool is_listed = shard->holdings.listed_ns >= operation->started_ns;
    if (is_replaced || (has_losses && !is_listed)) {
        cake__sentence_t slots;
        cake__sentence_begin(&slots, operation, "Shard %u has lost these keys: ", shard->number);
        list_slots(&slots, shard, is_replaced ? is_owned : is_lost);
        shard->holdings.gone_ns = 0;
    }
    if (has_losses)
        shard->holdings.listed_ns = cake__now_ns(consistent->store->env);
    if (is_outdated(shard)) {
        cake__shard_reconcile(shard, has_losses ? 0 : CAKE__KEEPS_LOSSES);
        return false;
    }
    const cake__shard_loss_t loss = {.number = shard->number, .time_ms = shard->report.loss_ms};
    return cake__owners_count_lost(consistent, shard->number) == 0 &&
           (!is_listed || cake__plan_has_loss(&consistent->sharding.plan, loss) ||
            has_passed(consistent, shard->holdings.listed_ns, RECORDING_MS));
}

static bool takes_part(const cake__shard_t *shard)
{
    return !cake__shard_is_outside(shard) &&
           (cake__shard_has_replica(shard) || cake__shards_own_buckets(shard->consistent, shard->number));
}

/* A source may still give a bucket away until its sealed move has ended, so it revives no bucket before that. The
 * recovery also waits until each shard has repeated any SWAPDB that it has missed, or its keys would count as lost. */
static bool await_shards(cake__consistent_t *consistent, cake__operation_t *operation)
{
    if (!cake__owners_are_current(consistent)) {
        cake__operation_wait(operation, "waiting for the home group to learn the shards from all live nodes");
        return false;
    }
    const bool has_losses = assess(consistent).to_repair > 0;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (takes_part(shard) &&
            (!cake__shard_has_replica(shard) || !has_responded(shard) || shard->report.is_unsettled ||
             (has_losses && shard->report.is_sealed) || cake__shard_repeats_swaps(shard, &shard->holdings.claims))) {
            cake__operation_wait(operation, "waiting for shard %u", shard->number);
            return false;
        }
    }
    return true;
}

static bool repair(void *arg, cake__operation_t *operation)
{
    cake__consistent_t *consistent = arg;
    bool is_done = true;
    if (consistent->sharding.by_number.count == 0)
        return true;
    if (!await_shards(consistent, operation))
        return false;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (takes_part(shard) && cake__shard_revive_buckets(shard, is_lost))
            cake__operation_say(operation, 0, "Shard %u continues with keys that it had begun to give away.",
                                shard->number);
    }
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    is_done &= !takes_part(shard) || open_shard(shard, operation);
    if (!is_done)
        cake__operation_wait(operation, "giving each bucket its owner");
    return is_done && cake__disputes_resolve(consistent, operation);
}

/* ---- Health ------------------------------------------------------------------------------------------------------ */

static void check_losses(const cake__consistent_t *consistent, cake__assessment_t *assessment)
{
    const cake__shard_plan_t *plan = &consistent->sharding.plan;
    for (const cake__shard_loss_t *loss = plan->losses; loss < plan->losses + plan->loss_count; loss++) {
        if (cake__health_shows_loss(assessment->node, loss->time_ms))
            cake__assessment_report(
                assessment, (cake__problem_t){"database_loss_confirmed", CAKE_SEVERITY_WARNING},
                "Shard %u of the Redis databases has lost the keys of %" PRIu64
                " hash slots in a recovery within the last 24 hours.\n"
                "Write the keys again, or restore a backup. This finding ends a day after the recovery.",
                loss->number, (uint64_t)loss->buckets * CAKE__SLOTS_PER_BUCKET);
    }
}

/* Only the leader of a shard knows that the shard is unsettled. */
static void check_settlement(const cake__shard_t *shard, cake__assessment_t *assessment)
{
    const uint16_t silent = shard->consistent->sharding.owners->roll.silent;
    char cause[48] = "another shard";
    if (shard->holdings.unsettled_ms == 0 || !has_passed(shard->consistent, shard->holdings.noticed_ns, SETTLING_MS))
        return;
    if (silent != 0)
        (void)snprintf(cause, sizeof cause, "node %u", silent);
    cake__assessment_report(assessment, (cake__problem_t){"database_shard_unsettled", CAKE_SEVERITY_CRITICAL},
                            "Shard %u of the Redis databases is new or recovered, and serves no keys until %s has "
                            "reported its buckets.\n"
                            "Check the nodes and their network. If nodes are permanently lost, run: datacake recover",
                            cake__shard_own_number(shard), cause);
}

static void check(void *arg, cake__assessment_t *assessment)
{
    const cake__consistent_t *consistent = arg;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        const cake__shard_state_t *shard_state =
            cake__owners_are_current(consistent) ? cake__shard_state_of(shard) : NULL;
        const unsigned disputed = shard_state == NULL ? 0 : cake__count_disputed(shard, &shard_state->maps);
        if (cake__owners_have_lost(consistent, shard->number) && cake__shards_own_buckets(consistent, shard->number))
            cake__assessment_report(assessment, (cake__problem_t){"database_shard_lost", CAKE_SEVERITY_CRITICAL},
                                    "Shard %u of the Redis databases is lost, so commands on its keys fail.\n"
                                    "Restore a backup, or list the lost hash slots with: datacake recover",
                                    shard->number);
        check_settlement(shard, assessment);
        if (disputed > 0)
            cake__assessment_report(
                assessment, (cake__problem_t){"database_shard_disputed", CAKE_SEVERITY_CRITICAL},
                "Shard %u of the Redis databases has keys of %u hash slots that an earlier recovery has "
                "given to other shards, so clients cannot see those keys.\n"
                "To bring the keys back, run: datacake recover",
                cake__shard_own_number(shard), disputed * CAKE__SLOTS_PER_BUCKET);
    }
    check_losses(consistent, assessment);
}

const cake__shard_port_ops_t cake__shard_port_ops = {survey, assess, describe, repair, check};
